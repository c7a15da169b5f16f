//! The map of the links' load, the table of their usage, and their backlog over time.

use super::map::draw_map;
use super::plots::{WIDTH, outages, whole_ticks};
use super::{axes, heading, key, table};
use crate::Report;
use crate::report::usage_table::percent;
use std::cmp::Reverse;
use std::fmt::Write;

/// The most backlogs in the chart, which is the number of colours.
const MAX_BACKLOGS: usize = 4;

/// Draws the map by utilisation, or by volume if no link has a bandwidth.
pub(super) fn network(page: &mut String, report: &Report) {
    let shares = Vec::from_iter(report.link_usage().map(|(_, it)| it.max_utilisation()));
    let hint = "Hover over a link or broker for its figures.";
    if shares.iter().any(Option::is_some) {
        let scale = "Colour and width show a link's utilisation: grey is idle or unlimited, yellow 25 % and red full.";
        heading(page, "Network", &format!("{scale} {hint}"));
        let weigh = |share: Option<f64>| share.map_or((0.0, "unlimited".into()), |share| (share, percent(share)));
        draw_map(page, report, &Vec::from_iter(shares.into_iter().map(weigh)));
    } else {
        heading(page, "Network", &format!("Wider and redder links carried more event traffic. {hint}"));
        let bytes = report.links.iter().map(|line| line.tally.event_bytes);
        draw_map(page, report, &Vec::from_iter(bytes.map(|bytes| (bytes as f64, format!("{bytes} event bytes")))));
    }
}

pub(super) fn links(page: &mut String, report: &Report) {
    let (head, rows) = report.usage_table();
    heading(page, "Link usage", &format!("The {}. A backlog is counted in events.", report.usage_heading()));
    table(page, "usage", &head, &rows);
    let directions = report.link_usage().flat_map(|(line, usage)| {
        let name = |side: usize| format!("{} to {}", line.ends[side], line.ends[1 - side]);
        [0, 1].map(|side| (name(side), Vec::from_iter(usage.backlog.iter().map(|pair| pair[side]))))
    });
    let mut backlogs = Vec::from_iter(directions.filter(|(_, events)| events.iter().any(|it| *it > 0)));
    backlogs.sort_by_key(|(_, events)| Reverse(events.iter().sum::<u64>()));
    backlogs.truncate(MAX_BACKLOGS);
    if !backlogs.is_empty() {
        let note = "The events that wait for a link, in a queue or a log. Vertical lines are faults and repairs.";
        heading(page, "Largest backlogs", note);
        key(page, &Vec::from_iter(backlogs.iter().map(|(name, _)| name.as_str())));
        draw_backlogs(page, report, &backlogs);
    }
}

fn draw_backlogs(page: &mut String, report: &Report, backlogs: &[(String, Vec<u64>)]) {
    let (left, top, bottom) = (90.0, 28.0, 216.0);
    let (end, span) = ((report.virtual_time_us as f64 / 1e6).max(1.0), report.load_span_us as f64 / 1e6);
    let most = backlogs.iter().flat_map(|(_, events)| events).copied().max().unwrap_or(1) as f64;
    let x = |seconds: f64| left + seconds.min(end) / end * (WIDTH - left - 30.0);
    let y = |events: f64| bottom - events / most * (bottom - top);
    let _ = write!(page, "<svg viewBox=\"0 0 {WIDTH} {}\">", bottom + axes::HEIGHT);
    outages(page, report, &x, [top, bottom]);
    for (series, (_, events)) in backlogs.iter().enumerate() {
        let step = |(interval, &events): (usize, &u64)| {
            let (from, level) = (interval as f64 * span, y(events as f64));
            format!("{:.1},{level:.1} {:.1},{level:.1} ", x(from), x(from + span))
        };
        let points: String = events.iter().chain(&[0]).enumerate().map(step).collect();
        let _ = write!(page, "<polyline class=\"l{series}\" points=\"{points}\"/>");
    }
    axes::horizontal(page, [left, x(end)], bottom, &whole_ticks(end, x), "time (s)");
    axes::vertical(page, left, [top, bottom], &whole_ticks(most, y), "waiting");
    page.push_str("</svg>\n");
}
