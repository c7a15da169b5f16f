//! Runs a scenario with many seeds and parameter values, and reports means with confidence intervals.

use super::study::{Study, StudyOptions};
use crate::report::print::table;
use crate::scenario::error::ensure;
use crate::{Report, Run, Scenario, ScenarioError, read_text};
use serde::Serialize;
use std::fmt;
use std::path::Path;

/// The parameters of a sweep.
#[derive(Clone, Debug)]
pub struct Sweep {
    /// The number of consecutive seeds, starting with the scenario's.
    pub seeds: u64,
    /// Fields with their values, such as `topology.brokers=50,100`. Every combination is run. List entries are numbered
    /// from 0, as in `step.1.rate=10,20`.
    pub set: Vec<String>,
}

/// The results of a sweep.
#[derive(Clone, Debug, Serialize)]
pub struct Swept {
    /// The scenario's name.
    pub name: String,
    /// The number of runs per line.
    pub seeds: u64,
    /// A line for each combination of values.
    pub lines: Vec<SweptLine>,
}

/// The results for one combination of values.
#[derive(Clone, Debug, Serialize)]
pub struct SweptLine {
    /// Fields and their values.
    pub set: Vec<(String, String)>,
    /// The measurements.
    pub means: Vec<Mean>,
    /// The first violation of each failing seed.
    pub wrong: Vec<String>,
}

/// A mean over runs.
#[derive(Clone, Debug, Serialize)]
pub struct Mean {
    /// The name of the measurement.
    pub what: &'static str,
    /// The mean.
    pub mean: f64,
    /// The half-width of the 95 % confidence interval, or `None` for a single run.
    pub within: Option<f64>,
}

/// The measurements of one run.
pub(super) fn measures(report: &Report) -> [(&'static str, f64); 8] {
    let (total, publications) = (&report.total, report.publications.max(1) as f64);

    [
        ("deliveries", (total.received + total.optional) as f64),
        ("lost, %", 100.0 * total.lost() as f64 / total.expected.max(1) as f64),
        ("delay, half, ms", report.delays.p50_us as f64 / 1e3),
        ("delay, 99 %, ms", report.delays.p99_us as f64 / 1e3),
        ("links an event", report.events.messages as f64 / publications),
        ("event MB", report.events.bytes as f64 / 1e6),
        ("control MB", report.control_bytes() as f64 / 1e6),
        ("busiest link, MB", busiest(report) as f64 / 1e6),
    ]
}

/// The table heading of a measure. The JSON report keeps the released names, because scripts select by them.
pub(super) fn column_title(measure: &str) -> &str {
    match measure {
        "lost, %" => "lost (%)",
        "delay, half, ms" => "p50 (ms)",
        "delay, 99 %, ms" => "p99 (ms)",
        "links an event" => "links per event",
        "busiest link, MB" => "busiest link (MB)",
        other => other,
    }
}

fn busiest(report: &Report) -> u64 {
    report.links.iter().map(|line| line.tally.event_bytes + line.tally.control.bytes).max().unwrap_or(0)
}

/// The fields of one combination, with their values.
pub(super) type Values = Vec<(String, String)>;

/// A field and its values.
type Field = (String, Vec<toml::Value>);

/// The limit on runs per sweep.
const MAX_RUNS: u64 = 1_000_000;

impl Sweep {
    /// Runs every combination with every seed, on all CPU cores.
    ///
    /// # Errors
    /// If the scenario or a combination is invalid. This is checked before anything runs.
    pub fn run(&self, path: &Path, progress: impl Fn(usize, usize) + Sync) -> Result<Swept, ScenarioError> {
        Study::run(self, path, StudyOptions::default(), progress).map(|study| study.swept)
    }

    /// The scenario of each combination, with its fields and their values.
    pub(super) fn scenarios(&self, path: &Path) -> Result<Vec<(Values, Scenario)>, ScenarioError> {
        // Parse the unmodified file first, so that its errors name their lines.
        let plain = Scenario::read(path)?;
        let fields = self.set.iter().map(|set| field(set)).collect::<Result<Vec<Field>, _>>()?;
        let combinations = fields.iter().map(|(_, values)| values.len()).fold(1, usize::saturating_mul);
        let runs = self.seeds.max(1).saturating_mul(combinations as u64);
        ensure(runs <= MAX_RUNS, format!("the sweep exceeds the limit of {MAX_RUNS} runs"))?;
        if fields.is_empty() {
            return Ok(vec![(Vec::new(), plain)]);
        }
        let table: toml::Table = read_text(path)?.parse()?;
        let mut scenarios = Vec::new();
        for number in 0..combinations {
            let set = chosen(&fields, number);
            let named = set.iter().map(|(name, value)| (name.clone(), value.to_string())).collect::<Vec<_>>();
            let wrong = |error: ScenarioError| {
                let set: Vec<String> = named.iter().map(|(name, value)| format!("{name}={value}")).collect();
                ScenarioError::value(format!("with {}: {error}", set.join(" ")))
            };
            let mut table = table.clone();
            set.iter().try_for_each(|(name, value)| put(&mut table, name, value)).map_err(wrong)?;
            let scenario = crate::scenario::parse::from_table(&table).map_err(wrong)?;
            let scenario = Scenario { folder: plain.folder.clone(), name: plain.name.clone(), ..scenario };
            Run::new(scenario.clone(), scenario.seed).map_err(wrong)?;
            scenarios.push((named, scenario));
        }
        Ok(scenarios)
    }
}

/// Parses `a.b=1,2` as a field and its values.
fn field(text: &str) -> Result<Field, ScenarioError> {
    let (name, values) = text.split_once('=').filter(|(name, _)| !name.trim().is_empty()).ok_or_else(|| {
        ScenarioError::value(format!(
            "invalid --set '{text}': expected a field and values, such as topology.brokers=50,100"
        ))
    })?;
    let value = |text: &str| {
        let table = format!("value = {text}").parse::<toml::Table>().ok();
        table.and_then(|mut table| table.remove("value")).unwrap_or_else(|| toml::Value::from(text))
    };
    Ok((name.trim().to_owned(), split(values).into_iter().map(value).collect()))
}

/// Splits at the commas outside brackets and quotes.
fn split(text: &str) -> Vec<&str> {
    let mut depth = 0;
    let mut quoted = false;
    let mut start = 0;
    let mut parts = Vec::new();
    for (place, letter) in text.char_indices() {
        match letter {
            '"' => quoted = !quoted,
            '[' | '{' if !quoted => depth += 1,
            ']' | '}' if !quoted => depth -= 1,
            ',' if !quoted && depth == 0 => {
                parts.push(text[start..place].trim());
                start = place + 1;
            }
            _ => {}
        }
    }
    parts.push(text[start..].trim());
    parts
}

/// The values of one combination. The last field varies fastest.
fn chosen(fields: &[Field], mut number: usize) -> Vec<(String, toml::Value)> {
    let mut chosen = Vec::new();
    for (name, values) in fields.iter().rev() {
        chosen.push((name.clone(), values[number % values.len()].clone()));
        number /= values.len();
    }
    chosen.reverse();
    chosen
}

/// Sets the value at a path such as `step.1.rate`.
fn put(table: &mut toml::Table, name: &str, value: &toml::Value) -> Result<(), ScenarioError> {
    let nowhere =
        || ScenarioError::value(format!("the scenario has no field '{name}'; list entries are numbered from 0"));
    let (first, rest) = name.split_once('.').map_or((name, None), |(first, rest)| (first, Some(rest)));
    let Some(rest) = rest else {
        table.insert(first.to_owned(), value.clone());
        return Ok(());
    };
    let mut place = table.entry(first).or_insert_with(|| toml::Table::new().into());
    let mut rest = rest;
    while let toml::Value::Array(list) = place {
        let (number, more) = rest.split_once('.').unwrap_or((rest, ""));
        place = number.parse().ok().and_then(|number: usize| list.get_mut(number)).ok_or_else(nowhere)?;
        rest = more;
        if rest.is_empty() {
            *place = value.clone();
            return Ok(());
        }
    }
    put(place.as_table_mut().ok_or_else(nowhere)?, rest, value)
}

/// The 95 % quantiles of Student's t distribution, by degrees of freedom from 1.
const STUDENT_T_95: [f64; 30] = [
    12.706, 4.303, 3.182, 2.776, 2.571, 2.447, 2.365, 2.306, 2.262, 2.228, 2.201, 2.179, 2.160, 2.145, 2.131, 2.120,
    2.110, 2.101, 2.093, 2.086, 2.080, 2.074, 2.069, 2.064, 2.060, 2.056, 2.052, 2.048, 2.045, 2.042,
];

impl Mean {
    pub(super) fn of(what: &'static str, values: &[f64]) -> Mean {
        let count = values.len() as f64;
        let mean = values.iter().sum::<f64>() / count;
        let variance = values.iter().map(|value| (value - mean).powi(2)).sum::<f64>() / (count - 1.0).max(1.0);
        let student = values.len().checked_sub(2).map(|freedom| STUDENT_T_95.get(freedom).copied().unwrap_or(1.96));
        Mean { what, mean, within: student.map(|student| student * (variance / count).sqrt()) }
    }
}

impl fmt::Display for Mean {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = |number: f64| if number.abs() >= 100.0 { 0 } else { 2 };
        write!(f, "{:.*}", digits(self.mean), self.mean)?;
        self.within.map_or(Ok(()), |within| write!(f, " ± {:.*}", digits(self.mean), within))
    }
}

impl Swept {
    /// Whether no run had a violation.
    pub fn is_good(&self) -> bool {
        self.lines.iter().all(|line| line.wrong.is_empty())
    }
}

impl fmt::Display for Swept {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}: means of {} seeds, with 95 % confidence intervals\n", self.name, self.seeds)?;
        let Some(first) = self.lines.first() else { return Ok(()) };
        let fields = first.set.iter().map(|(name, _)| name.as_str());
        let head: Vec<&str> = fields.chain(first.means.iter().map(|mean| column_title(mean.what))).collect();
        let cells = |line: &SweptLine| {
            let values = line.set.iter().map(|(_, value)| value.clone());
            values.chain(line.means.iter().map(ToString::to_string)).collect::<Vec<String>>()
        };
        table(f, &head, &self.lines.iter().map(cells).collect::<Vec<_>>())?;
        self.write_violations(f)
    }
}

impl Swept {
    pub(super) fn write_violations(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let wrong: Vec<&String> = self.lines.iter().flat_map(|line| &line.wrong).collect();
        writeln!(f, "\nviolations: {}", wrong.len())?;
        wrong.into_iter().take(40).try_for_each(|wrong| writeln!(f, "  {wrong}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_split_and_put_where_names_lead() {
        let (name, values) = field("step.1.rate=10,[[0, 1], [5, 2]],\"a,b\"").expect("a field");
        assert_eq!((name.as_str(), values.len()), ("step.1.rate", 3));
        let mut table: toml::Table = "a = 1\nstep = [{}, { rate = 3 }]".parse().expect("TOML");
        put(&mut table, &name, &values[0]).expect("there");
        put(&mut table, "links.loss", &values[0]).expect("made");
        assert_eq!(table["step"][1]["rate"].as_integer(), Some(10));
        assert_eq!(table["links"]["loss"].as_integer(), Some(10));
        for wrong in ["step.7.rate", "a.b", "step.x"] {
            assert!(put(&mut table, wrong, &values[0]).is_err(), "{wrong}");
        }
        assert!(field("brokers").is_err());
    }

    #[test]
    fn every_combination_is_generated() {
        let fields = ["a=1,2", "b=3,4,5"].map(|text| field(text).expect("a field"));
        let all: Vec<String> = (0..6).map(|number| format!("{:?}", chosen(&fields, number))).collect();
        assert_eq!(all.iter().collect::<std::collections::BTreeSet<_>>().len(), 6);
    }

    #[test]
    fn intervals_are_students() {
        let mean = Mean::of("x", &[1.0, 2.0, 3.0]);
        assert_eq!(mean.to_string(), "2.00 ± 2.48");
        assert_eq!(Mean::of("x", &[250.0]).to_string(), "250");
    }
}
