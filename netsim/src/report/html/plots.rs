//! Bar and line charts.

use super::axes::{self, Tick, linear_ticks, round_numbers};
use super::escape;
use crate::Report;
use crate::report::print::milliseconds;
use crate::report::usage_table::size;
use std::fmt::Write;

/// The widths of a plot and of its bar labels, in pixels.
pub(super) const WIDTH: f64 = 1040.0;
const LABEL_WIDTH: f64 = 260.0;
/// The width of the longest bar, which leaves room for its figures.
const BAR_WIDTH: f64 = WIDTH - LABEL_WIDTH - 190.0;

/// A labelled bar with stacked values.
pub(super) struct Row {
    label: String,
    values: Vec<u64>,
    note: String,
}

impl Row {
    pub(super) fn new(label: String, values: Vec<u64>) -> Row {
        Row { label, values, note: String::new() }
    }

    /// Adds text after the numbers.
    pub(super) fn note(self, note: String) -> Row {
        Row { note, ..self }
    }
}

/// The most characters in a bar's label.
const MAX_LABEL_CHARS: usize = 38;

/// Draws at most `most` horizontal bars over an axis with a title.
pub(super) fn bars(page: &mut String, mut rows: Vec<Row>, most: usize, title: &str) {
    let left_out = rows.len().saturating_sub(most);
    rows.truncate(most);
    if rows.is_empty() {
        page.push_str("<p>none</p>\n");
        return;
    }
    let largest = rows.iter().map(|row| row.values.iter().sum::<u64>()).max().unwrap_or(0).max(1) as f64;
    let bottom = 20.0 * rows.len() as f64 + 4.0;
    let _ = write!(page, "<svg viewBox=\"0 0 {WIDTH} {}\">", bottom + axes::HEIGHT);
    let ticks = whole_ticks(largest, |value| LABEL_WIDTH + value / largest * BAR_WIDTH);
    axes::horizontal(page, [LABEL_WIDTH, LABEL_WIDTH + BAR_WIDTH], bottom, &ticks, title);
    for (number, row) in rows.iter().enumerate() {
        let (top, label) = (20 * number, short(&row.label));
        let _ = write!(
            page,
            "<text x=\"{}\" y=\"{}\" text-anchor=\"end\">{}</text>",
            LABEL_WIDTH - 10.0,
            top + 15,
            escape(&label)
        );
        let mut x = LABEL_WIDTH;
        for (series, &value) in row.values.iter().enumerate() {
            let width = value as f64 / largest * BAR_WIDTH;
            let _ = write!(
                page,
                "<rect class=\"b{series}\" x=\"{x:.1}\" y=\"{}\" width=\"{width:.1}\" height=\"15\"/>",
                top + 3
            );
            x += width;
        }
        let numbers: Vec<String> = row.values.iter().map(|&value| grouped(value)).collect();
        let numbers = format!("{} {}", numbers.join(" / "), row.note);
        let _ = write!(page, "<text x=\"{:.1}\" y=\"{}\">{}</text>", x + 7.0, top + 15, escape(numbers.trim()));
    }
    page.push_str("</svg>\n");
    if left_out > 0 {
        let _ = writeln!(page, "<p class=\"note\">and {left_out} more (use --json or --csv to list them)</p>");
    }
}

/// The ticks of an axis of counts. `place` gives the coordinate of a value.
pub(super) fn whole_ticks(max: f64, place: impl Fn(f64) -> f64) -> Vec<Tick> {
    linear_ticks(max).into_iter().map(|value| (place(value), grouped(value as u64))).collect()
}

fn short(label: &str) -> String {
    match label.char_indices().nth(MAX_LABEL_CHARS) {
        Some((end, _)) => format!("{}…", &label[..end]),
        None => label.to_owned(),
    }
}

/// Formats `1234567` as `1,234,567`.
pub(super) fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let comma = |(place, digit): (usize, char)| {
        let comma = place > 0 && (digits.len() - place).is_multiple_of(3);
        comma.then_some(',').into_iter().chain([digit])
    };
    digits.chars().enumerate().flat_map(comma).collect()
}

/// The most steps that get a label.
const MAX_LABELS: usize = 24;

/// Draws the traffic per second, with steps and faults.
pub(super) fn over_time(page: &mut String, report: &Report) {
    let (left, top, bottom) = (90.0, 28.0, 216.0);
    let height = bottom + axes::HEIGHT + 14.0 + 16.0 * report.steps.len().clamp(1, 5) as f64;
    let end = (report.virtual_time_us as f64 / 1e6).max(report.seconds.len() as f64).max(1.0);
    let at = |seconds: f64| left + seconds / end * (WIDTH - left - 30.0);
    let most = report.seconds.iter().flatten().copied().max().unwrap_or(0).max(1) as f64;
    let _ = write!(
        page,
        "<p class=\"key\"><span><i class=\"b0\"></i>control</span><span><i class=\"b3\"></i>events</span></p><svg viewBox=\"0 0 {WIDTH} {height}\">"
    );
    outages(page, report, &at, [top, bottom]);
    for (series, colour) in [(0, 0), (1, 3)] {
        let point = |(second, bytes): (usize, &[u64; 2])| {
            let y = bottom - bytes[series] as f64 / most * (bottom - top);
            format!("{:.1},{y:.1}", at(second as f64 + 0.5))
        };
        let points: Vec<String> = report.seconds.iter().enumerate().map(point).collect();
        let _ = write!(page, "<polyline class=\"l{colour}\" points=\"{}\"/>", points.join(" "));
    }
    axes::horizontal(page, [left, at(end)], bottom, &whole_ticks(end, at), "time (s)");
    let tick = |bytes: f64| (bottom - bytes / most * (bottom - top), format!("{}/s", size(bytes as u64)));
    axes::vertical(page, left, [top, bottom], &linear_ticks(most).into_iter().map(tick).collect::<Vec<_>>(), "traffic");
    steps(page, report, &at, bottom + axes::HEIGHT);
    page.push_str("</svg>\n");
}

/// Shades the outage after each fault.
pub(super) fn outages(page: &mut String, report: &Report, at: &dyn Fn(f64) -> f64, [top, bottom]: [f64; 2]) {
    for incident in &report.incidents {
        let from = at(incident.at_us as f64 / 1e6);
        let width = at((incident.at_us + incident.outage_us) as f64 / 1e6) - from;
        let title = format!("{} at {} ms: {} lost", incident.what, milliseconds(incident.at_us), incident.lost);
        let _ = write!(
            page,
            "<g><title>{}</title><rect class=\"fault\" x=\"{from:.1}\" y=\"{top}\" width=\"{width:.1}\" height=\"{}\"/>\
             <line class=\"faultline\" x1=\"{from:.1}\" y1=\"{top}\" x2=\"{from:.1}\" y2=\"{bottom}\"/></g>",
            escape(&title),
            bottom - top
        );
    }
}

/// Marks the steps below the axis, with labels where there is room.
fn steps(page: &mut String, report: &Report, at: &dyn Fn(f64) -> f64, bottom: f64) {
    let mut free = [0.0; 5];
    for (number, step) in report.steps.iter().enumerate() {
        let x = at(step.at_us as f64 / 1e6);
        let title = escape(&format!("step {}, {}, at {} ms", step.step, step.what, milliseconds(step.at_us)));
        let _ = write!(
            page,
            "<g><title>{title}</title><line class=\"mark\" x1=\"{x:.1}\" y1=\"{bottom}\" x2=\"{x:.1}\" y2=\"{}\"/>",
            bottom + 8.0
        );
        // Use the first row that has room.
        let row = free.iter().position(|&end| end < x).filter(|_| number < MAX_LABELS);
        if let Some(row) = row {
            free[row] = x + 9.0 + 7.0 * step.what.len() as f64;
            let _ = write!(
                page,
                "<text x=\"{x:.1}\" y=\"{}\">{}</text>",
                bottom + 22.0 + 16.0 * row as f64,
                escape(&step.what)
            );
        }
        page.push_str("</g>");
    }
}

/// Draws the latency histogram. Each bucket is 25 % wider than the previous one.
pub(super) fn delays(page: &mut String, report: &Report) {
    let column = |delay: u64| (((delay.max(1)) as f64).ln() / 1.25_f64.ln()).floor() as i64;
    let mut columns = std::collections::BTreeMap::<i64, u64>::new();
    for (&delay, &count) in &report.delay_counts {
        *columns.entry(column(delay)).or_default() += count;
    }
    let (Some((&first, _)), Some((&last, _))) = (columns.first_key_value(), columns.last_key_value()) else {
        return page.push_str("<p>No latencies were measured.</p>\n");
    };
    let (left, top, bottom) = (90.0, 28.0, 216.0);
    let width = ((WIDTH - left - 30.0) / (last - first + 1) as f64).min(60.0);
    let most = columns.values().copied().max().unwrap_or(1) as f64;
    let at = |delay: u64| left + ((delay.max(1) as f64).ln() / 1.25_f64.ln() - first as f64) * width;
    let _ = write!(page, "<svg viewBox=\"0 0 {WIDTH} {}\">", bottom + axes::HEIGHT);
    let right = left + (last - first + 1) as f64 * width;
    let tick = |delay_us: f64| (at(delay_us as u64), (delay_us / 1e3).to_string());
    let mut ticks: Vec<Tick> = round_numbers().map(tick).filter(|(x, _)| (left..=right).contains(x)).collect();
    if ticks.is_empty() {
        ticks.push(tick(report.delays.p50_us as f64));
    }
    axes::horizontal(page, [left, right], bottom, &ticks, "latency (ms, logarithmic)");
    let ticks = whole_ticks(most, |count| bottom - count / most * (bottom - top));
    axes::vertical(page, left, [top, bottom], &ticks, "deliveries");
    for (&column, &count) in &columns {
        let (x, height) = (left + (column - first) as f64 * width, count as f64 / most * (bottom - top));
        let from = milliseconds(1.25_f64.powi(column as i32) as u64);
        let _ = write!(
            page,
            "<rect class=\"b1\" x=\"{x:.1}\" y=\"{:.1}\" width=\"{:.1}\" height=\"{height:.1}\"><title>from {from} ms: {}</title></rect>",
            bottom - height,
            width * 0.92,
            grouped(count)
        );
    }
    let marks = [
        ("p50", report.delays.p50_us),
        ("p90", report.delays.p90_us),
        ("p99", report.delays.p99_us),
        ("max", report.delays.max_us),
    ];
    for (row, (name, delay)) in marks.into_iter().enumerate() {
        let (x, y) = (at(delay), 12.0 + 15.0 * row as f64);
        let anchor = if x > WIDTH - 150.0 { "end" } else { "start" };
        let _ = write!(
            page,
            "<line class=\"faultline\" x1=\"{x:.1}\" y1=\"{y}\" x2=\"{x:.1}\" y2=\"{bottom}\"/>\
             <text class=\"halo\" x=\"{x:.1}\" y=\"{y}\" dx=\"{}\" text-anchor=\"{anchor}\">{name} {} ms</text>",
            if anchor == "end" { -5 } else { 5 },
            milliseconds(delay)
        );
    }
    page.push_str("</svg>\n");
}
