//! The results of `enroute-bench match`, as JSON and as a table.

use crate::measure::Run;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// The results for one workload.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// Number of subscriptions.
    pub subscriptions: usize,
    /// Number of further subscriptions that were skipped because an engine does not support them.
    pub passed_over: usize,
    /// Number of events. Slow engines matched fewer.
    pub events: usize,
    /// Number of timed rounds.
    pub rounds: usize,
    /// The results per engine, in the order of the plan.
    pub engines: Vec<EngineReport>,
}

/// The results for one engine.
#[derive(Clone, Debug, Default, Serialize)]
pub struct EngineReport {
    /// The engine's name.
    pub name: String,
    /// Number of subscriptions inserted before the build finished or timed out.
    pub inserted: usize,
    /// Mean insertion time.
    pub insert_nanoseconds: f64,
    /// Memory per subscription, as counted by the allocator.
    pub bytes_per_subscription: f64,
    /// The results of matching and removing, or `None` if the build timed out.
    pub matching: Option<Matching>,
    /// The slowest insertion of a build, in thread time.
    pub slowest_insert_microseconds: Option<f64>,
    /// The slowest removal during a build, in thread time.
    pub slowest_remove_microseconds: Option<f64>,
    /// Speed-up over the naive scan and over a-tree, if they were measured. It uses the minimum times of the events
    /// that both engines matched.
    pub times_faster_than: BTreeMap<String, f64>,
    /// Failed correctness checks.
    pub differences: Vec<String>,
}

/// An engine's results for matching and removing.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Matching {
    /// Number of events matched within the time limit.
    pub events: usize,
    /// Mean over the events of each event's minimum time.
    pub microseconds_minimum: f64,
    /// Mean over the events of each event's median time.
    pub microseconds_median: f64,
    /// The median of the events' median times.
    pub microseconds_percentile_50: f64,
    /// The 99th percentile of the events' median times.
    pub microseconds_percentile_99: f64,
    /// Mean number of matching subscriptions per event.
    pub matches_per_event: f64,
    /// Mean removal time.
    pub remove_nanoseconds: f64,
}

impl Report {
    /// Whether all engines returned correct results.
    pub fn is_right(&self) -> bool {
        self.engines.iter().all(|engine| engine.differences.is_empty())
    }

    /// The results of the engine with this name.
    pub fn engine(&self, name: &str) -> Option<&EngineReport> {
        self.engines.iter().find(|engine| engine.name == name)
    }
}

impl EngineReport {
    pub(crate) fn new(run: &Run, times_faster_than: BTreeMap<String, f64>) -> EngineReport {
        EngineReport {
            name: run.name.to_owned(),
            inserted: run.inserted,
            insert_nanoseconds: nanoseconds(run.inserting) / run.inserted.max(1) as f64,
            bytes_per_subscription: run.bytes as f64 / run.inserted.max(1) as f64,
            matching: run.is_complete.then(|| Matching::new(run)).flatten(),
            slowest_insert_microseconds: run.slowest.map(|[insert, _]| microseconds(insert)),
            slowest_remove_microseconds: run.slowest.map(|[_, remove]| microseconds(remove)),
            times_faster_than,
            differences: run.differences.clone(),
        }
    }

    /// See [`Matching::microseconds_minimum`].
    pub fn microseconds(&self) -> Option<f64> {
        self.matching.as_ref().map(|matching| matching.microseconds_minimum)
    }
}

impl Matching {
    fn new(run: &Run) -> Option<Matching> {
        let times = run.least_and_median_times();
        let events = times.len();
        let least: Duration = times.iter().map(|(least, _)| *least).sum();
        let medians = sorted(times.iter().map(|(_, median)| microseconds(*median)).collect());
        Some(Matching {
            events,
            microseconds_minimum: microseconds(least) / events.max(1) as f64,
            microseconds_median: medians.iter().sum::<f64>() / events.max(1) as f64,
            microseconds_percentile_50: percentile(&medians, 50)?,
            microseconds_percentile_99: percentile(&medians, 99)?,
            matches_per_event: run.matches as f64 / events.max(1) as f64,
            remove_nanoseconds: nanoseconds(run.removing) / run.removed.max(1) as f64,
        })
    }
}

pub(crate) fn microseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1e6
}

fn nanoseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1e9
}

fn sorted(mut numbers: Vec<f64>) -> Vec<f64> {
    numbers.sort_unstable_by(f64::total_cmp);
    numbers
}

/// The nearest-rank percentile of sorted numbers.
pub(crate) fn percentile(sorted: &[f64], percent: usize) -> Option<f64> {
    sorted.get((sorted.len() * percent).div_ceil(100).saturating_sub(1)).copied()
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} subscriptions, {} events, {} rounds", self.subscriptions, self.events, self.rounds)?;
        if self.passed_over > 0 {
            writeln!(f, "{} subscriptions were passed over, as a-tree cannot say them", self.passed_over)?;
        }
        let header = [
            "engine",
            "us/event",
            "median",
            "p50",
            "p99",
            "matches",
            "insert ns",
            "remove ns",
            "bytes/sub",
            "max ins us",
            "max rem us",
            "x naive",
            "x a-tree",
            "events",
            "results",
        ];
        let rows = std::iter::once(header.map(str::to_owned)).chain(self.engines.iter().map(row));
        let rows: Vec<[String; 15]> = rows.collect();
        let widths: Vec<usize> =
            (0..header.len()).map(|column| rows.iter().map(|row| row[column].len()).max().unwrap_or(0)).collect();
        for row in rows {
            let (name, figures) = row.split_first().expect("there are columns");
            write!(f, "{name:<width$}", width = widths[0])?;
            for (figure, width) in figures.iter().zip(&widths[1..]) {
                write!(f, "  {figure:>width$}")?;
            }
            writeln!(f)?;
        }
        writeln!(
            f,
            "us/event: the mean of each event's least time in the rounds; x: how many times faster, on the events both had time for"
        )?;
        for engine in &self.engines {
            for difference in engine.differences.iter().take(3) {
                writeln!(f, "{}: {difference}", engine.name)?;
            }
        }
        Ok(())
    }
}

fn row(engine: &EngineReport) -> [String; 15] {
    let matching = engine.matching.as_ref();
    let of = |figure: fn(&Matching) -> f64| matching.map_or("-".to_owned(), |matching| format_number(figure(matching)));
    let option = |figure: Option<f64>| figure.map_or("-".to_owned(), format_number);
    let than = |reference: &str| option(engine.times_faster_than.get(reference).copied());
    let results = match (matching, engine.differences.len()) {
        (None, 0) => format!("given up at {}", engine.inserted),
        (Some(_), 0) => "equal".to_owned(),
        (_, differences) => format!("{differences} DIFFER"),
    };
    [
        engine.name.clone(),
        of(|matching| matching.microseconds_minimum),
        of(|matching| matching.microseconds_median),
        of(|matching| matching.microseconds_percentile_50),
        of(|matching| matching.microseconds_percentile_99),
        of(|matching| matching.matches_per_event),
        format_number(engine.insert_nanoseconds),
        of(|matching| matching.remove_nanoseconds),
        format_number(engine.bytes_per_subscription),
        option(engine.slowest_insert_microseconds),
        option(engine.slowest_remove_microseconds),
        than("naive"),
        than("a-tree"),
        matching.map_or(0, |matching| matching.events).to_string(),
        results,
    ]
}

/// The median, which for an even count is the mean of the two middle values. Zero if there are none.
pub(crate) fn median(numbers: impl Iterator<Item = f64>) -> f64 {
    let numbers = sorted(numbers.collect());
    match numbers.len() {
        0 => 0.0,
        count => (numbers[(count - 1) / 2] + numbers[count / 2]) / 2.0,
    }
}

/// Right-aligns cells in columns of equal width.
pub(crate) fn columns<const N: usize>(width: usize, cells: [impl fmt::Display; N]) -> String {
    cells.map(|cell| format!("{cell:>width$}")).concat()
}

/// Writes the first few failed correctness checks.
pub(crate) fn write_differences(f: &mut fmt::Formatter<'_>, differences: &[String]) -> fmt::Result {
    differences.iter().take(3).try_for_each(|difference| writeln!(f, "{difference}"))
}

/// Formats a number with about three significant digits.
pub(crate) fn format_number(number: f64) -> String {
    let places = match number.abs() {
        0.0 => 0,
        size if size < 1.0 => 3,
        size if size < 10.0 => 2,
        size if size < 100.0 => 1,
        _ => 0,
    };
    format!("{number:.places$}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles() {
        let numbers: Vec<f64> = (1..=200).map(f64::from).collect();
        assert_eq!(percentile(&numbers, 50), Some(100.0));
        assert_eq!(percentile(&numbers, 99), Some(198.0));
        assert_eq!(percentile(&[7.0], 50), Some(7.0));
        assert_eq!(percentile(&[], 50), None);
    }

    #[test]
    fn numbers_are_short() {
        for (number, text) in [(0.0, "0"), (0.01234, "0.012"), (1.234, "1.23"), (12.34, "12.3"), (1234.5, "1234")] {
            assert_eq!(format_number(number), text);
        }
    }
}
