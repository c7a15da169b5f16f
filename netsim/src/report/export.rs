//! Writes a report as CSV files, one per table, for pandas and spreadsheets.

use crate::{ClientLine, Delays, LinkLine, LinkTally, LogLine, Report, TableLine, Verdict};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

/// Writes a report's files into a directory. It creates the directory if needed, and replaces earlier files.
///
/// # Errors
/// If a file cannot be written.
pub fn write(report: &Report, folder: &Path) -> io::Result<()> {
    std::fs::create_dir_all(folder)?;
    summary(report, folder)?;
    clients(report, folder)?;
    links(report, folder)?;
    load(report, folder)?;
    brokers(report, folder)?;
    times(report, folder)?;
    logs(report, folder)?;
    usage(report, folder)
}

/// Writes a CSV file. `head` has the column names, separated by commas.
pub(crate) fn table(path: PathBuf, head: &str, rows: impl IntoIterator<Item = Vec<String>>) -> io::Result<()> {
    let mut file = csv::Writer::from_writer(File::create(path)?);
    file.write_record(head.split(','))?;
    for row in rows {
        file.write_record(row.into_iter().map(as_text))?;
    }
    file.flush()
}

fn cells(values: &[&dyn ToString]) -> Vec<String> {
    values.iter().map(|value| value.to_string()).collect()
}

fn cell(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

/// Prefixes an apostrophe to a cell that a spreadsheet would evaluate as a formula. Names come from scenarios and
/// imported files. No number in a report is negative, so numbers are unaffected.
fn as_text(cell: String) -> String {
    let is_formula = cell.starts_with(['\t', '\r']) || cell.trim_start().starts_with(['=', '+', '-', '@']);
    if is_formula { format!("'{cell}") } else { cell }
}

fn summary(report: &Report, folder: &Path) -> io::Result<()> {
    let Delays { deliveries, mean_us, p50_us, p90_us, p99_us, max_us } = report.delays;
    let total = &report.total;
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
        ("control_bytes", &report.control_bytes()),
        ("deliveries", &deliveries),
        ("delay_mean_us", &mean_us),
        ("delay_p50_us", &p50_us),
        ("delay_p90_us", &p90_us),
        ("delay_p99_us", &p99_us),
        ("delay_max_us", &max_us),
        ("flooding", &report.flooding),
        ("complaints", &report.complaints.len()),
    ];
    table(folder.join("run.csv"), "what,value", rows.map(|(what, value)| cells(&[&what, value])))
}

fn clients(report: &Report, folder: &Path) -> io::Result<()> {
    let head = "client,broker,expected,received,also,twice,lost,missed,wrong,dropped,\
                delay_p50_us,delay_p90_us,delay_p99_us,delay_max_us";
    let row = |ClientLine { client, broker, dropped, verdict, delays }: &ClientLine| {
        let Verdict { expected, received, optional, duplicates, missed, wrong, .. } = verdict;
        let counts = cells(&[expected, received, optional, duplicates, &verdict.lost(), missed, wrong, dropped]);
        let latencies = cells(&[&delays.p50_us, &delays.p90_us, &delays.p99_us, &delays.max_us]);
        [cells(&[client, broker]), counts, latencies].concat()
    };
    table(folder.join("clients.csv"), head, report.clients.iter().map(row))
}

fn links(report: &Report, folder: &Path) -> io::Result<()> {
    let head = "from,to,delay_us,bandwidth,events_there,events_back,useless,event_bytes,\
                control_messages,control_bytes,dropped,longest_wait_us";
    let row = |LinkLine { ends: [from, to], delay_us, bandwidth, tally, .. }: &LinkLine| {
        let bandwidth = bandwidth.map_or_else(String::new, |bandwidth| bandwidth.to_string());
        let LinkTally { events: [there, back], useless, event_bytes, control, dropped, longest_wait_us } = tally;
        let traffic = cells(&[there, back, useless, event_bytes, &control.messages, &control.bytes]);
        [cells(&[from, to, delay_us, &bandwidth]), traffic, cells(&[dropped, longest_wait_us])].concat()
    };
    table(folder.join("links.csv"), head, report.links.iter().map(row))
}

fn brokers(report: &Report, folder: &Path) -> io::Result<()> {
    let head = "broker,subscriptions,distinct,roots,interest_held,announced,busy_us,longest_wait_us";
    let row = |line: &TableLine| {
        let TableLine { broker, subscriptions, forest_nodes, forest_roots, interest, announced, .. } = line;
        let filters = cells(&[broker, subscriptions, forest_nodes, forest_roots, interest, announced]);
        [filters, cells(&[&line.busy_us, &line.longest_wait_us])].concat()
    };
    table(folder.join("brokers.csv"), head, report.tables.iter().map(row))
}

fn logs(report: &Report, folder: &Path) -> io::Result<()> {
    let row = |line: &LogLine| {
        let rates = [line.month_bytes, line.retention_bytes, line.holds_s].map(cell);
        [&cells(&[&line.broker, &line.leaf, &line.growth_bytes])[..], &rates].concat()
    };
    let head = "broker,leaf,growth_bytes,month_bytes,retention_bytes,holds_s";
    table(folder.join("logs.csv"), head, report.logs.iter().map(row))
}

/// Writes a row for each link, direction and interval with traffic.
fn load(report: &Report, folder: &Path) -> io::Result<()> {
    let (span, mut rows) = (report.load_span_us.max(1), Vec::new());
    for LinkLine { ends: [from, to], load, .. } in &report.links {
        for (interval, bytes) in (0u64..).zip(load) {
            for ([from, to], &bytes) in [[from, to], [to, from]].into_iter().zip(bytes).filter(|it| *it.1 > 0) {
                let rate = (bytes as f64 * 1e6 / span as f64).round();
                rows.push(cells(&[&(interval * span), from, to, &bytes, &rate]));
            }
        }
    }
    table(folder.join("load.csv"), "time_us,from,to,bytes,bytes_a_second", rows)
}

/// Writes the usage of each link, and a row for each direction and interval with a backlog.
fn usage(report: &Report, folder: &Path) -> io::Result<()> {
    let span = report.load_span_us;
    let mut links = Vec::new();
    let mut backlogs = Vec::new();
    for (LinkLine { ends: [from, to], .. }, it) in report.link_usage() {
        let bytes = [0, 1].map(|side| cell(it.wire_bytes.map(|pair| pair[side])));
        let shares = [0, 1].map(|side| cell(it.utilisation.map(|pair| pair[side])));
        let others = [it.max_backlog, it.drain_us, it.month_bytes, it.month_bytes_with_headers].map(cell);
        links.push([&cells(&[from, to])[..], &bytes, &shares, &others].concat());
        for (interval, events) in (0u64..).zip(&it.backlog) {
            let directions = [[from, to], [to, from]].into_iter().zip(events).filter(|it| *it.1 > 0);
            backlogs.extend(directions.map(|([from, to], events)| cells(&[&(interval * span), from, to, events])));
        }
    }
    let head = "from,to,wire_bytes_there,wire_bytes_back,utilisation_there,utilisation_back,\
                max_backlog,drain_us,month_bytes,month_bytes_with_headers";
    table(folder.join("usage.csv"), head, links)?;
    table(folder.join("backlog.csv"), "time_us,from,to,events", backlogs)
}

/// Writes the steps, faults, convergence times and latencies.
fn times(report: &Report, folder: &Path) -> io::Result<()> {
    let steps = report.steps.iter().map(|it| cells(&[&it.step, &it.at_us, &it.what]));
    table(folder.join("steps.csv"), "step,time_us,what", steps)?;
    let faults =
        report.incidents.iter().map(|it| cells(&[&it.at_us, &it.what, &it.lost, &it.outage_us, &it.slowest_us]));
    table(folder.join("faults.csv"), "time_us,what,lost,outage_us,slowest_us", faults)?;
    let settles =
        report.settles.iter().map(|it| cells(&[&it.step, &it.took_us, &it.control.bytes, &it.expected, &it.lost]));
    table(folder.join("settles.csv"), "step,took_us,control_bytes,expected,lost", settles)?;
    let delays = report.delay_counts.iter().map(|(delay, count)| cells(&[delay, count]));
    table(folder.join("delays.csv"), "delay_us,deliveries", delays)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_look_like_formulas_stay_text() {
        let parent = enroute_testkit::TempDir::new("export");
        let folder = parent.join("report");
        let client = ClientLine { client: " @SUM(A1)".into(), broker: "b-1".into(), ..ClientLine::default() };
        write(&Report { name: "=1+1".into(), clients: vec![client], ..Report::default() }, &folder).unwrap();
        let [run, clients] = ["run.csv", "clients.csv"].map(|name| std::fs::read_to_string(folder.join(name)).unwrap());
        assert!(run.contains("\nname,'=1+1\nseed,0\n"), "{run}");
        assert!(clients.contains("\n' @SUM(A1),b-1,0,"), "{clients}");
    }
}
