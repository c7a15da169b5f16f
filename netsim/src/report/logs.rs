//! The figures that a planner needs of each log: its growth, and the time that it holds.
//!
//! The growth counts everything that a broker stores from the first publication on, at the size that a real log gives
//! it. Like the rate of a link, it is divided by the [period](super::period) of the workload.

use super::print::{MAX_ROWS, Table};
use super::usage::{Basis, HOURS_PER_MONTH};
use super::usage_table::size;
use crate::world::storage::retention::{Retention, SEGMENTS_PER_LIMIT};
use crate::{Report, World};
use serde::Serialize;

/// The default of the setting `retention_size`.
pub(crate) const DEFAULT_RETENTION_BYTES: u64 = 4 << 30;
/// The largest segment of a real log with little stored state.
const MAX_SEGMENT_BYTES: u64 = 64 << 20;
/// A leaf has segments of this size, unless its log would need too many of them.
const LEAF_SEGMENT_BYTES: u64 = 2 << 20;
const MAX_LEAF_SEGMENTS: u64 = 2_048;

/// The figures of one broker's log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LogLine {
    /// The broker's name.
    pub broker: String,
    /// Whether it is a leaf.
    pub leaf: bool,
    /// The bytes that it has stored since the first publication.
    pub growth_bytes: u64,
    /// The growth in 30 days of the same workload, before retention.
    pub month_bytes: Option<u64>,
    /// Its size limit. A limit in segments has no such figure.
    pub retention_bytes: Option<u64>,
    /// The seconds of the workload that fit within that limit, and at a hub within its age limit. At a leaf, this is the
    /// longest outage without a loss.
    pub holds_s: Option<u64>,
}

impl World {
    /// Begins to measure the growth of the logs, if the run measures usage and has not begun that yet.
    pub(crate) fn mark_logs(&mut self) {
        if let Some(usage) = &mut self.metrics.usage {
            usage.log_marks.get_or_insert_with(|| self.hosts.iter().map(|host| host.disk.stored_bytes).collect());
        }
    }

    /// The line of each broker with a log, if the scenario has leaves. `marks` has the bytes before the workload.
    pub(super) fn log_lines(&self, marks: &[u64], basis: Basis) -> Vec<LogLine> {
        if self.net.leaves.is_empty() {
            return Vec::new();
        }
        let logs = self.hosts.iter().zip(marks).enumerate().filter(|(_, (host, _))| !host.profile.no_log);
        let lines = logs.map(|(number, (host, mark))| {
            let growth_bytes = host.disk.stored_bytes - mark;
            let rate = basis.has_month().then(|| growth_bytes as f64 / basis.length().as_secs_f64());
            let retention_bytes = size_limit(&host.disk.retention);
            let leaf = self.net.is_leaf(number);
            let by_size = retention_bytes.zip(rate).and_then(|(limit, rate)| seconds_held(limit, rate, leaf));
            // The age limit spares the events that a leaf has yet to upload.
            let by_age = host.disk.retention.max_age.filter(|_| !leaf).map_or(u64::MAX, |age| age.as_secs());
            LogLine {
                broker: host.name.to_string(),
                leaf,
                growth_bytes,
                month_bytes: rate.map(|rate| (rate * HOURS_PER_MONTH * 3_600.0) as u64),
                retention_bytes,
                holds_s: by_size.map(|seconds| seconds.min(by_age)),
            }
        });
        lines.collect()
    }
}

fn size_limit(retention: &Retention) -> Option<u64> {
    let counts_segments = retention.max_segments.or(retention.disk_segments).is_some();
    (!counts_segments).then(|| retention.max_bytes.map_or(DEFAULT_RETENTION_BYTES, u64::from))
}

/// Retention deletes whole segments, so a full log holds one segment less than its limit.
fn seconds_held(limit: u64, bytes_per_second: f64, is_leaf: bool) -> Option<u64> {
    let segment = if is_leaf { LEAF_SEGMENT_BYTES.max(limit / MAX_LEAF_SEGMENTS) } else { MAX_SEGMENT_BYTES };
    let room = limit - segment.min(limit / SEGMENTS_PER_LIMIT);
    (bytes_per_second > 0.0).then(|| (room as f64 / bytes_per_second) as u64)
}

impl Report {
    /// The tables of the hubs and of the sites, each with the logs first that fill soonest.
    pub(super) fn log_tables(&self) -> impl Iterator<Item = Table> {
        let hubs = self.log_table(false, "logs of the hubs, from the first publication on", ["hub", "history held"]);
        let sites = self.log_table(true, "logs of the sites, from the first publication on", ["site", "outage held"]);
        [hubs, sites].into_iter().filter(|table| !table.rows.is_empty())
    }

    fn log_table(&self, leaf: bool, heading: &'static str, [role, held]: [&'static str; 2]) -> Table {
        type Column = (&'static str, fn(&LogLine) -> Option<String>);
        let columns: [Column; 5] = [
            (role, |it| Some(it.broker.clone())),
            ("growth", |it| Some(size(it.growth_bytes))),
            ("30 days", |it| it.month_bytes.map(size)),
            ("size limit", |it| it.retention_bytes.map(size)),
            (held, |it| it.holds_s.map(time)),
        ];
        let mut lines = Vec::from_iter(self.logs.iter().filter(|line| line.leaf == leaf));
        lines.sort_by_key(|line| (line.holds_s.unwrap_or(u64::MAX), std::cmp::Reverse(line.growth_bytes)));
        let columns = Vec::from_iter(columns.iter().filter(|(_, cell)| lines.iter().any(|line| cell(line).is_some())));
        let row = |line: &&LogLine| columns.iter().map(|(_, cell)| cell(line).unwrap_or_else(|| "-".into())).collect();
        let mut rows: Vec<Vec<String>> = lines.iter().take(MAX_ROWS).map(row).collect();
        if lines.len() > MAX_ROWS {
            rows.push(vec!["…".to_owned(); columns.len()]);
        }
        Table { heading, head: columns.iter().map(|(title, _)| *title).collect(), rows }
    }
}

/// Formats seconds with a suitable unit.
pub(crate) fn time(seconds: u64) -> String {
    let units = [("years", 365 * 86_400), ("days", 86_400), ("hours", 3_600), ("min", 60)];
    let unit = units.into_iter().find(|(_, length)| seconds >= 2 * length);
    unit.map_or_else(
        || format!("{seconds} s"),
        |(unit, length)| format!("{:.1} {unit}", seconds as f64 / length as f64),
    )
}
