//! The page for `fail-each`.

use super::map::draw_map;
use super::{begin, heading, list, table, tiles};
use crate::experiment::fail_each::HEAD;
use crate::report::print::milliseconds;
use crate::{Failure, Failures};
use std::collections::BTreeMap;
use std::fmt::Write;

/// The most rows in the table. The JSON report has all.
const MAX_ROWS: usize = 200;

/// Renders the results of `fail-each` as an HTML page.
pub fn page(failures: &Failures) -> String {
    let (runs, whole) = (failures.failures.len(), &failures.whole);
    let parting = failures.failures.iter().filter(|failure| !failure.cut_off.is_empty()).count();
    let verdict = match parting {
        0 => "no single failure partitions the network".to_owned(),
        some => format!("{some} of {runs} failures partition the network"),
    };
    let mut page = begin(&failures.name, &verdict);
    let _ = writeln!(
        page,
        "<p>{} brokers, {} links, seed {}. Each of the {runs} runs has one failure under traffic.</p>",
        whole.brokers,
        whole.links.len(),
        failures.seed
    );
    let longest = |of: fn(&Failure) -> u64| failures.failures.iter().map(of).max().unwrap_or(0);
    let outage = failures.failures.iter().filter(|failure| failure.cut_off.is_empty());
    let outage = outage.map(|failure| failure.outage_us).max().unwrap_or(0);
    let ms = |microseconds| format!("{} ms", milliseconds(microseconds));
    let figures = [
        ("failures that partition the network", parting.to_string(), format!("of {runs}")),
        ("longest outage without a partition", ms(outage), "during which events were lost".into()),
        ("p99 latency without a failure", ms(whole.delays.p99_us), "from publisher to client".into()),
        ("worst p99 latency", ms(longest(|it| it.delays.p99_us)), "with one failure".into()),
    ];
    tiles(&mut page, &figures);
    let wrong: Vec<String> = failures.failures.iter().flat_map(|failure| &failure.complaints).cloned().collect();
    list(&mut page, "wrong", &wrong);
    let note = "Wider and redder links cost more deliveries when the link or one of its brokers fails.";
    heading(&mut page, "Critical links", note);
    let of_failure = BTreeMap::from_iter(failures.failures.iter().map(|failure| (&failure.what[..], failure)));
    let weights = whole.links.iter().map(|line| {
        let failed = [&line.ends[..], &line.ends[..1], &line.ends[1..]];
        let harm = |failure: &&Failure| failure.missing + failure.late;
        let worst = failed.iter().filter_map(|what| of_failure.get(what)).map(harm).max().unwrap_or(0);
        (worst as f64, format!("{worst} deliveries missing or late"))
    });
    draw_map(&mut page, whole, &weights.collect::<Vec<_>>());
    let note = "The worst is first. Deliveries are missing or late against the run without a failure. An outage is \
                the time during which events were lost on their way to a connected subscriber.";
    heading(&mut page, "All failures", note);
    table(&mut page, "failures", &HEAD, &failures.rows().take(MAX_ROWS + 1).collect::<Vec<_>>());
    if let more @ 1.. = runs.saturating_sub(MAX_ROWS) {
        let _ = writeln!(page, "<p class=\"note\">and {more} more (use --json to list them)</p>");
    }
    page + "</body></html>\n"
}
