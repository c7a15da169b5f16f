//! Reports as self-contained HTML pages with SVG charts.

mod axes;
mod failures;
mod layout;
mod map;
mod plots;
mod usage;

pub use failures::page as failures_page;

use crate::report::print::milliseconds;
use crate::{LinkLine, Report};
use plots::{Row, bars, delays, over_time};
use std::fmt::Write;

const STYLE: &str = include_str!("style.css");

/// Renders a report as an HTML page.
pub fn page(report: &Report) -> String {
    let verdict = if report.is_good() { "all checks passed" } else { "checks failed" };
    let mut page = begin(&report.name, verdict);
    let time = if report.real { "real time" } else { "virtual time" };
    let _ = writeln!(
        page,
        "<p>{} brokers, {} links, seed {}, {:.1} s of {time}. {} publications.</p>",
        report.brokers,
        report.links.len(),
        report.seed,
        report.virtual_time_us as f64 / 1e6,
        report.publications
    );
    tiles(&mut page, &summary(report));
    list(&mut page, "wrong", &report.complaints);
    list(&mut page, "overloaded", &report.overloaded);
    usage::network(&mut page, report);
    usage::links(&mut page, report);
    if let Some(sites) = report.site_table() {
        heading(&mut page, "Sites", &format!("The {}.", sites.heading));
        table(&mut page, "usage", &sites.head, &sites.rows);
    }
    for logs in report.log_tables() {
        heading(&mut page, "Logs", &format!("The {}.", logs.heading));
        table(&mut page, "usage", &logs.head, &logs.rows);
    }
    busiest(&mut page, report);
    heading(
        &mut page,
        "Traffic over time",
        "The uncompressed frames on all links. Red areas are outages after faults. The scenario's steps are below the axis.",
    );
    over_time(&mut page, report);
    heading(&mut page, "Latency", "The time from publication to delivery.");
    delays(&mut page, report);
    faults(&mut page, report);
    settles(&mut page, report);
    if !report.stretch.is_empty() {
        stretch(&mut page, report);
    }
    control(&mut page, report);
    tables(&mut page, report);
    page + "</body></html>\n"
}

/// The headline figures. A figure that the run did not measure is omitted rather than shown as 0.
fn summary(report: &Report) -> Vec<(&'static str, String, String)> {
    let total = &report.total;
    let delays = &report.delays;
    let mut tiles = Vec::new();
    if total.expected > 0 {
        let share = 100.0 * total.received as f64 / total.expected as f64;
        tiles.push(("delivered", format!("{share:.2} %"), format!("{} of {}", total.received, total.expected)));
    }
    let violations = format!("{} missed, {} duplicates, {} unexpected", total.missed, total.duplicates, total.wrong);
    tiles.push(("lost to faults", total.lost().to_string(), violations));
    if delays.deliveries > 0 {
        let [p50, p99, max] = [delays.p50_us, delays.p99_us, delays.max_us].map(milliseconds);
        tiles.push(("p50 latency", format!("{p50} ms"), "from publisher to client".into()));
        tiles.push(("p99 latency", format!("{p99} ms"), format!("max {max} ms")));
    }
    tiles
}

fn begin(name: &str, verdict: &str) -> String {
    let name = escape(name);
    format!(
        "<!DOCTYPE html>\n<html lang=\"en\"><head><meta charset=\"utf-8\"><meta name=\"viewport\" content=\"width=device-width\">\
         <title>{name}</title><style>{STYLE}</style></head><body>\n<h1>{name}: {verdict}</h1>\n"
    )
}

/// Writes the headline figures in large type.
fn tiles(page: &mut String, tiles: &[(&str, String, String)]) {
    page.push_str("<div class=\"tiles\">");
    for (what, number, more) in tiles {
        let _ = write!(page, "<div><p>{what}</p><b>{}</b><p>{}</p></div>", escape(number), escape(more));
    }
    page.push_str("</div>\n");
}

fn list(page: &mut String, class: &str, lines: &[String]) {
    if !lines.is_empty() {
        let items: String = lines.iter().map(|line| format!("<li>{}</li>", escape(line))).collect();
        let _ = writeln!(page, "<ul class=\"{class}\">{items}</ul>");
    }
}

fn table(page: &mut String, class: &str, head: &[&str], rows: &[Vec<String>]) {
    let head: String = head.iter().map(|cell| format!("<th>{cell}</th>")).collect();
    let _ = writeln!(page, "<table class=\"{class}\"><tr>{head}</tr>");
    for row in rows {
        let cells: String = row.iter().map(|cell| format!("<td>{}</td>", escape(cell))).collect();
        let _ = writeln!(page, "<tr>{cells}</tr>");
    }
    page.push_str("</table>\n");
}

fn heading(page: &mut String, title: &str, note: &str) {
    let _ = writeln!(page, "<h2>{title}</h2><p class=\"note\">{}</p>", escape(note));
}

/// Writes the legend of a bar chart.
fn key(page: &mut String, series: &[&str]) {
    let name = |(number, name): (usize, &&str)| format!("<span><i class=\"b{number}\"></i>{}</span>", escape(name));
    let names: String = series.iter().enumerate().map(name).collect();
    let _ = writeln!(page, "<p class=\"key\">{names}</p>");
}

fn busiest(page: &mut String, report: &Report) {
    heading(page, "Busiest links", "Events per link, in order of event bytes.");
    key(page, &["forward", "reverse", "wasted (included in the other two)"]);
    let mut links: Vec<&LinkLine> = report.links.iter().collect();
    links.sort_by_key(|line| std::cmp::Reverse((line.tally.event_bytes, line.tally.control.bytes)));
    let row = |line: &LinkLine| {
        let [there, back] = line.tally.events;
        Row::new(line.ends.join(" - "), vec![there, back, line.tally.useless])
    };
    bars(page, links.into_iter().map(row).collect(), 30, "events");
}

fn faults(page: &mut String, report: &Report) {
    let lost = report.incidents.iter().filter(|incident| incident.lost > 0);
    let row = |it: &crate::Incident| {
        let at = it.at_us as f64 / 1e6;
        Row::new(format!("{} at {at:.1} s", it.what), vec![it.outage_us / 1_000]).note(format!("ms, {} lost", it.lost))
    };
    let rows: Vec<Row> = lost.map(row).collect();
    if !rows.is_empty() {
        heading(page, "Outages", "The time after each fault during which published events missed a subscriber.");
        bars(page, rows, 30, "outage (ms)");
    }
}

fn settles(page: &mut String, report: &Report) {
    heading(page, "Convergence time", "The time until the last activity, for each settle step.");
    let row = |settle: &crate::Settle| Row::new(format!("step {}", settle.step), vec![settle.took_us / 1_000]);
    bars(page, report.settles.iter().map(row).collect(), 30, "time (ms)");
}

fn stretch(page: &mut String, report: &Report) {
    let comparison = report.path_comparison().unwrap_or_default();
    let note = format!("The cost of each event's path to each interested broker. {comparison}.");
    heading(page, "Path stretch", &note);
    let label = |percent: u64| format!("{}.{:02} times the shortest", percent / 100, percent % 100);
    let rows = report.stretch.iter().map(|(&percent, &paths)| Row::new(label(percent), vec![paths]));
    bars(page, rows.collect(), 30, "paths");
}

fn control(page: &mut String, report: &Report) {
    heading(page, "Control traffic", "Bytes per message type. The number of messages is in parentheses.");
    let row =
        |(kind, count): (&&str, &crate::Count)| Row::new(format!("{kind} ({})", count.messages), vec![count.bytes]);
    bars(page, report.control.iter().map(row).collect(), 30, "bytes");
}

fn tables(page: &mut String, report: &Report) {
    heading(page, "Routing tables", "Filters per broker.");
    key(page, &["subscriptions", "top-level filters", "remote filters", "announced"]);
    let row = |line: &crate::TableLine| {
        Row::new(line.broker.clone(), vec![line.subscriptions, line.forest_roots, line.interest, line.announced])
    };
    bars(page, report.tables.iter().map(row).collect(), 40, "filters");
}

/// Escapes user-supplied text for HTML.
fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;").replace('\'', "&#39;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Run, Scenario, fail_each};

    fn check(page: &str) {
        assert!(page.contains("a &lt;b&gt; &amp; c") && !page.contains("a <b>"), "{page}");
        assert!(!page.contains("http") && !page.contains("<script") && !page.contains("url("), "it loads something");
        for tag in ["svg", "h2", "p", "text", "ul", "span", "div", "title", "g", "table", "tr", "td"] {
            let open = page.matches(&format!("<{tag}>")).count() + page.matches(&format!("<{tag} ")).count();
            assert_eq!(open, page.matches(&format!("</{tag}>")).count(), "{tag} in {page}");
        }
        assert!(!page.contains("NaN") && !page.contains("inf\""), "{page}");
    }

    #[test]
    fn a_run_without_events_shows_no_figures_about_them() {
        let scenario = Scenario::parse("topology = { shape = 'ring', brokers = 3 }\nstep = []").expect("a scenario");
        let report = Run::new(scenario, 1).and_then(Run::run).expect("a good scenario");
        for text in [page(&report), report.to_string()] {
            for figure in ["shortest", "flooding", "p50", "delivered"] {
                assert!(!text.contains(figure), "{figure} in {text}");
            }
        }
    }

    #[test]
    fn pages_stand_alone_and_are_well_formed() {
        let text = "
            name = 'a <b> & c'
            topology = { names = ['<i>', 'b', 'c', 'd'], shape = 'ring' }
            links = { bandwidth = 2_000, compression = 'off' }
            clients_per_broker = 1
            subscriptions_per_client = 1
            step = [{ do = 'settle' }, { do = 'publish', count = 50, gap_us = 10000 }, { do = 'settle' }]";
        let scenario = Scenario::parse(text).expect("a scenario");
        let run = Run::new(scenario.clone(), 1).expect("a good scenario");
        let page = page(&run.run_with_usage().expect("a good scenario"));
        check(&page);
        assert!(page.matches("<rect").count() > 30 && page.contains("1.00 times the shortest"), "{page}");
        assert!(!page.contains("<i>&lt;") && page.contains("&lt;i&gt;"), "{page}");
        for title in ["time (s)", "latency (ms, logarithmic)", "deliveries", "events", "filters", "waiting"] {
            assert!(page.contains(&format!(">{title}</text>")), "no axis is titled {title}");
        }
        let failures = fail_each(scenario, 1, false, |_, _| {}).expect("a good scenario");
        check(&failures_page(&failures));
    }
}
