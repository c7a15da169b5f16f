//! Formats a report as text tables.

use crate::{Count, Delays, Incident, LinkLine, LinkTally, Report, Settle, TableLine, Verdict};
use std::fmt;

/// The most rows per table. The JSON report has all.
pub(super) const MAX_ROWS: usize = 40;
/// From this latency on, the unit is the second.
const LONG_DELAY_US: u64 = 100_000_000;

/// A table with its heading.
pub(super) struct Table {
    pub(super) heading: &'static str,
    pub(super) head: Vec<&'static str>,
    pub(super) rows: Vec<Vec<String>>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_verdict(f)?;
        let links = self.links.len();
        writeln!(f, "{}: {} brokers, {links} links, seed {}", self.name, self.brokers, self.seed)?;
        let time = if self.real { "real processes" } else { "virtual time" };
        writeln!(f, "{:.3} s of {time}", self.virtual_time_us as f64 / 1e6)?;
        for settle in &self.settles {
            let Settle { step, took_us, control, expected, lost } = settle;
            let at = self.steps.iter().find(|moment| moment.step == *step).filter(|moment| moment.what == "end");
            let at = at.map_or_else(|| format!("step {step}"), |_| "the end".to_owned());
            write!(f, "  converged at {at} after {:.3} s", *took_us as f64 / 1e6)?;
            writeln!(f, "; {} control bytes; {lost} of {expected} deliveries lost", control.bytes)?;
        }
        self.write_clients(f)?;
        self.write_incidents(f)?;
        self.write_links(f)?;
        self.write_usage(f)?;
        for Table { heading, head, rows } in self.site_table().into_iter().chain(self.log_tables()) {
            writeln!(f, "\n{heading}")?;
            table(f, &head, &rows)?;
        }
        self.write_control(f)?;
        self.write_tables(f)?;
        if !self.overloaded.is_empty() {
            writeln!(f, "\noverloaded: {}", self.overloaded.len())?;
            self.overloaded.iter().take(MAX_ROWS).try_for_each(|line| writeln!(f, "  {line}"))?;
        }
        writeln!(f, "\nviolations: {}", self.violations())?;
        self.complaints.iter().try_for_each(|complaint| writeln!(f, "  {complaint}"))?;
        self.coverage.fmt(f)
    }
}

impl Report {
    /// The comparison with the shortest paths. It is `None` if no event crossed a link of a converged network.
    pub(crate) fn path_comparison(&self) -> Option<String> {
        let Report { calm_publications, calm_crossings, calm_shortest, calm_shared_tree, .. } = self;
        (calm_crossings + calm_shortest > 0).then(|| {
            format!(
                "{calm_publications} events in the converged network crossed {calm_crossings} links \
                 (shortest paths: {calm_shortest}, one shared tree: {calm_shared_tree})"
            )
        })
    }

    fn write_clients(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let asked = self.publications;
        let refused = self.refused;
        let unanswered = self.unanswered;
        writeln!(f, "\n{asked} publications ({refused} refused, {unanswered} unacknowledged)")?;
        if self.unjudged > 0 {
            writeln!(f, "  {} are still in flight and are not counted in the table", self.unjudged)?;
        }
        let head =
            ["client", "broker", "expected", "received", "optional", "duplicates", "lost", "missed", "unexpected"];
        let cells = |name: &str, broker: &str, verdict: &Verdict| {
            let numbers = [
                verdict.expected,
                verdict.received,
                verdict.optional,
                verdict.duplicates,
                verdict.lost(),
                verdict.missed,
                verdict.wrong,
            ];
            [name.to_owned(), broker.to_owned()].into_iter().chain(numbers.map(|number| number.to_string())).collect()
        };
        let mut lines: Vec<Vec<String>> =
            self.clients.iter().map(|line| cells(&line.client, &line.broker, &line.verdict)).collect();
        shorten(&mut lines, head.len());
        lines.push(cells("total", "", &self.total));
        table(f, &head, &lines)?;
        let Delays { deliveries, p50_us, p90_us, p99_us, max_us, .. } = self.delays;
        if deliveries > 0 {
            let (unit, unit_us) = if max_us < LONG_DELAY_US { ("ms", 1e3) } else { ("s", 1e6) };
            let [p50, p90, p99, max] = [p50_us, p90_us, p99_us, max_us].map(|it| format!("{:.1}", it as f64 / unit_us));
            writeln!(f, "  latency of {deliveries} deliveries: p50 {p50}, p90 {p90}, p99 {p99}, max {max} {unit}")?;
        }
        Ok(())
    }

    /// Writes the faults that lost events.
    fn write_incidents(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cells = |it: &Incident| {
            let at = milliseconds(it.at_us);
            let outage = milliseconds(it.outage_us);
            let slowest = milliseconds(it.slowest_us);
            vec![it.what.clone(), at, it.lost.to_string(), outage, slowest]
        };
        let mut lines: Vec<Vec<String>> = self.incidents.iter().filter(|it| it.lost > 0).map(cells).collect();
        if lines.is_empty() {
            return Ok(());
        }
        let head = ["fault", "time (ms)", "lost", "outage (ms)", "max latency (ms)"];
        shorten(&mut lines, head.len());
        writeln!(f)?;
        table(f, &head, &lines)
    }

    fn write_links(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "\nevents crossed links {} times ({} bytes)", self.events.messages, self.events.bytes)?;
        if self.real {
            writeln!(f, "  real brokers count the acknowledgements and other messages of their streams as events")?;
        }
        if let Some(comparison) = self.path_comparison() {
            writeln!(f, "  {comparison}")?;
            writeln!(
                f,
                "  that tree has its root at the first broker, whereas that of `compare` has it at the centre"
            )?;
        }
        if let Some(flooding) = Some(self.flooding).filter(|&flooding| flooding > 0) {
            writeln!(f, "  flooding the best-effort events would have crossed links {flooding} times")?;
        }
        let head = ["link", "forward", "reverse", "wasted", "event bytes", "control messages", "control bytes"];
        let cells = |line: &LinkLine| {
            let LinkTally { events, useless, event_bytes, control, .. } = line.tally;
            let numbers = [events[0], events[1], useless, event_bytes, control.messages, control.bytes];
            let numbers = numbers.map(|number| number.to_string()).into_iter().enumerate();
            // Real brokers do not report wasted crossings.
            let numbers = numbers.map(|(place, number)| if self.real && place == 2 { "-".to_owned() } else { number });
            [line.ends.join(" - ")].into_iter().chain(numbers).collect()
        };
        let mut links: Vec<&LinkLine> = self.links.iter().collect();
        if links.len() > MAX_ROWS {
            links.sort_by_key(|line| std::cmp::Reverse((line.tally.event_bytes, line.tally.control.bytes)));
            writeln!(f, "  the {MAX_ROWS} links with the most event traffic:")?;
        }
        let mut lines: Vec<Vec<String>> = links.into_iter().map(cells).collect();
        shorten(&mut lines, head.len());
        table(f, &head, &lines)
    }

    fn write_usage(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (head, rows) = self.usage_table();
        if rows.is_empty() {
            return Ok(());
        }
        writeln!(f, "\n{}", self.usage_heading())?;
        table(f, &head, &rows)
    }

    fn write_control(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let total = Count::sum(self.control.values());
        let cells = |(kind, count): (&&str, &Count)| {
            vec![kind.to_string(), count.messages.to_string(), count.bytes.to_string()]
        };
        let lines: Vec<_> = self.control.iter().chain([(&"total", &total)]).map(cells).collect();
        writeln!(f)?;
        table(f, &["control message", "count", "bytes"], &lines)?;
        self.closes.iter().try_for_each(|(reason, count)| writeln!(f, "  closed {count} times: {reason}"))
    }

    fn write_tables(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let head = ["broker", "subscriptions", "distinct filters", "top-level", "remote filters", "announced"];
        let cells = |line: &TableLine| {
            let numbers = [line.subscriptions, line.forest_nodes, line.forest_roots, line.interest, line.announced];
            [line.broker.clone()].into_iter().chain(numbers.map(|number| number.to_string())).collect()
        };
        let mut lines: Vec<Vec<String>> = self.tables.iter().map(cells).collect();
        shorten(&mut lines, head.len());
        writeln!(f)?;
        table(f, &head, &lines)
    }
}

pub(crate) fn milliseconds(microseconds: u64) -> String {
    format!("{:.1}", microseconds as f64 / 1e3)
}

fn shorten(lines: &mut Vec<Vec<String>>, columns: usize) {
    if lines.len() > MAX_ROWS {
        lines.truncate(MAX_ROWS);
        lines.push(vec!["…".to_owned(); columns]);
    }
}

/// Writes a table with a left-aligned first column and right-aligned other columns.
pub(crate) fn table(f: &mut fmt::Formatter<'_>, head: &[&str], lines: &[Vec<String>]) -> fmt::Result {
    let head: Vec<String> = head.iter().map(|&cell| cell.to_owned()).collect();
    let width = |column: usize| {
        let cells = lines.iter().chain([&head]).filter_map(|line| line.get(column));
        cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..head.len()).map(width).collect();
    for line in [&head].into_iter().chain(lines) {
        for (column, (cell, &width)) in line.iter().zip(&widths).enumerate() {
            match column {
                0 => write!(f, "  {cell:<width$}")?,
                _ => write!(f, "  {cell:>width$}")?,
            }
        }
        writeln!(f)?;
    }
    Ok(())
}
