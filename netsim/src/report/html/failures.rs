//! The page for `fail-each`.

use super::map::draw_map;
use super::{begin, escape, heading, list, tiles};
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
        ("longest outage without a partition", ms(outage), "until traffic is rerouted".into()),
        ("p99 latency without a failure", ms(whole.delays.p99_us), "from publisher to client".into()),
        ("worst p99 latency", ms(longest(|it| it.delays.p99_us)), "with one failure".into()),
    ];
    tiles(&mut page, &figures);
    let wrong: Vec<String> = failures.failures.iter().flat_map(|failure| &failure.complaints).cloned().collect();
    list(&mut page, "wrong", &wrong);
    heading(
        &mut page,
        "Critical links",
        "Wider and redder links lose more events when the link or one of its brokers fails.",
    );
    let mut lost: BTreeMap<&[String], &Failure> = BTreeMap::new();
    lost.extend(failures.failures.iter().map(|failure| (&failure.what[..], failure)));
    draw_map(&mut page, whole, &|line| {
        let ends = line.ends.iter().filter_map(|end| lost.get(std::slice::from_ref(end)));
        let worst = lost.get(&line.ends[..]).into_iter().chain(ends).max_by_key(|failure| failure.lost);
        worst.map_or((0.0, String::new()), |failure| (failure.lost as f64, format!("{} events lost", failure.lost)))
    });
    heading(
        &mut page,
        "All failures",
        "The worst is first. An outage is the time during which published events missed a subscriber.",
    );
    table(&mut page, failures);
    page + "</body></html>\n"
}

fn table(page: &mut String, failures: &Failures) {
    page.push_str(
        "<table><tr><th>failure</th><th>isolates</th><th>lost</th><th>outage (ms)</th>\
         <th>p50 (ms)</th><th>p99 (ms)</th><th>max (ms)</th></tr>\n",
    );
    let delays = failures.whole.delays;
    let nothing = Failure { what: vec!["none".into()], delays, ..Failure::default() };
    for failure in [&nothing].into_iter().chain(&failures.failures).take(MAX_ROWS + 1) {
        let more = failure.cut_off.len().saturating_sub(3);
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        let off = failure.cut_off.iter().take(3).map(String::as_str).collect::<Vec<_>>().join(", ") + &more;
        let times =
            [failure.outage_us, failure.delays.p50_us, failure.delays.p99_us, failure.delays.max_us].map(milliseconds);
        let cells = [escape(&failure.name()), escape(&off), failure.lost.to_string()].into_iter().chain(times);
        let cells: String = cells.map(|cell| format!("<td>{cell}</td>")).collect();
        let _ = writeln!(page, "<tr>{cells}</tr>");
    }
    page.push_str("</table>\n");
    if let more @ 1.. = failures.failures.len().saturating_sub(MAX_ROWS) {
        let _ = writeln!(page, "<p class=\"note\">and {more} more (use --json to list them)</p>");
    }
}
