//! Writes a report as CSV files, one per table, for pandas and spreadsheets.

use crate::{ClientLine, Delays, LinkLine, Report};
use std::fs::File;
use std::io;
use std::path::Path;

/// Writes a report's files into a directory. It creates the directory if needed, and replaces earlier files.
///
/// # Errors
/// If a file cannot be written.
pub fn write(report: &Report, folder: &Path) -> io::Result<()> {
    std::fs::create_dir_all(folder)?;
    let table = |name: &str| Table::new(&folder.join(name));
    run(report, table("run.csv")?)?;
    clients(report, table("clients.csv")?)?;
    links(report, table("links.csv")?)?;
    load(report, table("load.csv")?)?;
    brokers(report, table("brokers.csv")?)?;
    times(report, folder)
}

/// A CSV file whose first row names the columns.
struct Table(csv::Writer<File>);

impl Table {
    fn new(path: &Path) -> io::Result<Table> {
        Ok(Table(csv::Writer::from_writer(File::create(path)?)))
    }

    fn row<const N: usize>(&mut self, cells: [&dyn ToString; N]) -> io::Result<()> {
        self.0.write_record(cells.map(|cell| as_text(cell.to_string()))).map_err(io::Error::other)
    }

    fn end(mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Prefixes an apostrophe to a cell that a spreadsheet would evaluate as a formula. Names come from scenarios and imported
/// files. No number in a report is negative, so numbers are unaffected.
fn as_text(cell: String) -> String {
    let is_formula = cell.starts_with(['\t', '\r']) || cell.trim_start().starts_with(['=', '+', '-', '@']);
    if is_formula { format!("'{cell}") } else { cell }
}

fn run(report: &Report, mut table: Table) -> io::Result<()> {
    let Delays { deliveries, mean_us, p50_us, p90_us, p99_us, max_us } = report.delays;
    let (total, control) = (&report.total, report.control.values().map(|count| count.bytes).sum::<u64>());
    table.row([&"what", &"value"])?;
    let rows: [(&str, &dyn ToString); 24] = [
        ("name", &report.name),
        ("seed", &report.seed),
        ("brokers", &report.brokers),
        ("links", &report.links.len()),
        ("time_us", &report.virtual_time_us),
        ("publications", &report.publications),
        ("expected", &total.expected),
        ("received", &total.received),
        ("also", &total.optional),
        ("lost", &total.lost()),
        ("twice", &total.duplicates),
        ("missed", &total.missed),
        ("wrong", &total.wrong),
        ("events_over_links", &report.events.messages),
        ("event_bytes", &report.events.bytes),
        ("control_bytes", &control),
        ("deliveries", &deliveries),
        ("delay_mean_us", &mean_us),
        ("delay_p50_us", &p50_us),
        ("delay_p90_us", &p90_us),
        ("delay_p99_us", &p99_us),
        ("delay_max_us", &max_us),
        ("flooding", &report.flooding),
        ("complaints", &report.complaints.len()),
    ];
    rows.into_iter().try_for_each(|(what, value)| table.row([&what, value]))?;
    table.end()
}

fn clients(report: &Report, mut table: Table) -> io::Result<()> {
    table.row([
        &"client",
        &"broker",
        &"expected",
        &"received",
        &"also",
        &"twice",
        &"lost",
        &"missed",
        &"wrong",
        &"dropped",
        &"delay_p50_us",
        &"delay_p90_us",
        &"delay_p99_us",
        &"delay_max_us",
    ])?;
    for ClientLine { client, broker, dropped, verdict, delays } in &report.clients {
        table.row([
            client,
            broker,
            &verdict.expected,
            &verdict.received,
            &verdict.optional,
            &verdict.duplicates,
            &verdict.lost(),
            &verdict.missed,
            &verdict.wrong,
            dropped,
            &delays.p50_us,
            &delays.p90_us,
            &delays.p99_us,
            &delays.max_us,
        ])?;
    }
    table.end()
}

fn links(report: &Report, mut table: Table) -> io::Result<()> {
    table.row([
        &"from",
        &"to",
        &"delay_us",
        &"bandwidth",
        &"events_there",
        &"events_back",
        &"useless",
        &"event_bytes",
        &"control_messages",
        &"control_bytes",
        &"dropped",
        &"longest_wait_us",
    ])?;
    for LinkLine { ends: [from, to], delay_us, bandwidth, tally, .. } in &report.links {
        let bandwidth = bandwidth.map_or_else(String::new, |bandwidth| bandwidth.to_string());
        table.row([
            from,
            to,
            delay_us,
            &bandwidth,
            &tally.events[0],
            &tally.events[1],
            &tally.useless,
            &tally.event_bytes,
            &tally.control.messages,
            &tally.control.bytes,
            &tally.dropped,
            &tally.longest_wait_us,
        ])?;
    }
    table.end()
}

/// Writes a row for each link, direction and interval with traffic.
fn load(report: &Report, mut table: Table) -> io::Result<()> {
    table.row([&"time_us", &"from", &"to", &"bytes", &"bytes_a_second"])?;
    let span = report.load_span_us.max(1);
    for LinkLine { ends: [from, to], load, .. } in &report.links {
        for (place, bytes) in load.iter().enumerate() {
            for ([from, to], &bytes) in [[from, to], [to, from]].into_iter().zip(bytes).filter(|(_, bytes)| **bytes > 0)
            {
                let rate = (bytes as f64 * 1e6 / span as f64).round();
                table.row([&(place as u64 * span), from, to, &bytes, &rate])?;
            }
        }
    }
    table.end()
}

fn brokers(report: &Report, mut table: Table) -> io::Result<()> {
    table.row([
        &"broker",
        &"subscriptions",
        &"distinct",
        &"roots",
        &"interest_held",
        &"announced",
        &"busy_us",
        &"longest_wait_us",
    ])?;
    for line in &report.tables {
        table.row([
            &line.broker,
            &line.subscriptions,
            &line.forest_nodes,
            &line.forest_roots,
            &line.interest,
            &line.announced,
            &line.busy_us,
            &line.longest_wait_us,
        ])?;
    }
    table.end()
}

/// Writes the steps, faults, convergence times and latencies.
fn times(report: &Report, folder: &Path) -> io::Result<()> {
    let mut table = Table::new(&folder.join("steps.csv"))?;
    table.row([&"step", &"time_us", &"what"])?;
    report.steps.iter().try_for_each(|it| table.row([&it.step, &it.at_us, &it.what]))?;
    table.end()?;
    let mut table = Table::new(&folder.join("faults.csv"))?;
    table.row([&"time_us", &"what", &"lost", &"outage_us", &"slowest_us"])?;
    report
        .incidents
        .iter()
        .try_for_each(|it| table.row([&it.at_us, &it.what, &it.lost, &it.outage_us, &it.slowest_us]))?;
    table.end()?;
    let mut table = Table::new(&folder.join("settles.csv"))?;
    table.row([&"step", &"took_us", &"control_bytes", &"expected", &"lost"])?;
    report
        .settles
        .iter()
        .try_for_each(|it| table.row([&it.step, &it.took_us, &it.control.bytes, &it.expected, &it.lost]))?;
    table.end()?;
    let mut table = Table::new(&folder.join("delays.csv"))?;
    table.row([&"delay_us", &"deliveries"])?;
    report.delay_counts.iter().try_for_each(|(delay, count)| table.row([delay, count]))?;
    table.end()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_look_like_formulas_stay_text() {
        let folder = std::env::temp_dir().join(format!("netsim-export-{}", std::process::id()));
        let client = ClientLine { client: " @SUM(A1)".into(), broker: "b-1".into(), ..ClientLine::default() };
        write(&Report { name: "=1+1".into(), clients: vec![client], ..Report::default() }, &folder).unwrap();
        let [run, clients] = ["run.csv", "clients.csv"].map(|name| std::fs::read_to_string(folder.join(name)).unwrap());
        std::fs::remove_dir_all(&folder).unwrap();
        assert!(run.contains("\nname,'=1+1\nseed,0\n"), "{run}");
        assert!(clients.contains("\n' @SUM(A1),b-1,0,"), "{clients}");
    }
}
