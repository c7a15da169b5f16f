//! The table with the [usage](super::usage) of the links.

use super::print::{MAX_ROWS, Table};
use super::usage::{Basis, LinkUsage};
use crate::{LinkLine, Report};
use std::collections::BTreeMap;

impl Report {
    /// The links whose usage was measured.
    pub(super) fn link_usage(&self) -> impl Iterator<Item = (&LinkLine, &LinkUsage)> {
        self.links.iter().filter_map(|line| Some((line, line.usage.as_ref()?)))
    }

    /// A sentence that says what the figures refer to.
    pub(super) fn usage_heading(&self) -> String {
        let bytes = match self.link_usage().any(|(_, it)| it.wire_bytes.is_some()) {
            true => "bytes on the wire",
            false if matches!(self.basis, Some(Basis::Cycles { .. })) => {
                "uncompressed frames, without the cost of connecting (set links.compression for the bytes on the wire)"
            }
            false => "uncompressed frames (set links.compression for the bytes on the wire)",
        };
        let sentence = match self.basis {
            Some(Basis::Cycles { period, .. }) => {
                format!(
                    "usage in a workload of {:.1} s, including its repeated outages, in {bytes}",
                    period.as_secs_f64()
                )
            }
            Some(Basis::Workload { period, waited }) if !waited.is_zero() => {
                let [period, waited] = [period, waited].map(|time| time.as_secs_f64());
                format!(
                    "usage in a workload of {period:.1} s, without {waited:.1} s of waiting for repairs, in {bytes}"
                )
            }
            Some(Basis::Workload { period, .. } | Basis::Idle(period)) => {
                format!("usage in a workload of {:.1} s, in {bytes}", period.as_secs_f64())
            }
            Some(Basis::Burst(_)) => format!("usage while each link carries a burst, in {bytes}"),
            None => format!("usage in {bytes}"),
        };
        match self.basis {
            Some(basis) if !basis.has_month() => format!(
                "{sentence}; there is no month, because the workload takes less than a second (add `gap_us` or a `wait`)"
            ),
            _ => sentence,
        }
    }

    /// The headings and the rows of the fullest links. A column without any figure is left out.
    pub(super) fn usage_table(&self) -> (Vec<&'static str>, Vec<Vec<String>>) {
        type Column = (&'static str, fn(&LinkUsage) -> Option<String>);
        let columns: [Column; 6] = [
            ("whole run", |it| it.wire_bytes.map(|[there, back]| size(there + back))),
            ("utilisation", |it| it.max_utilisation().map(percent)),
            ("max backlog", |it| it.max_backlog.map(|events| events.to_string())),
            ("drain (s)", |it| it.drain_us.map(|time| format!("{:.1}", time as f64 / 1e6))),
            ("30 days", |it| it.month_bytes.map(size)),
            ("with TCP/IP", |it| it.month_bytes_with_headers.map(size)),
        ];
        let columns =
            Vec::from_iter(columns.iter().filter(|(_, cell)| self.link_usage().any(|(_, it)| cell(it).is_some())));
        let mut links: Vec<_> = self.link_usage().collect();
        let fullness = |it: &LinkUsage| (it.max_utilisation().map(f64::to_bits), it.month_bytes, it.wire_bytes);
        links.sort_by_key(|(_, usage)| std::cmp::Reverse(fullness(usage)));
        let row = |(line, usage): (&LinkLine, &LinkUsage)| {
            let cells = columns.iter().map(|(_, cell)| cell(usage).unwrap_or_else(|| "-".into()));
            [line.ends.join(" - ")].into_iter().chain(cells).collect()
        };
        let first = if links.len() > MAX_ROWS { "fullest links" } else { "link" };
        let head = [first].into_iter().chain(columns.iter().map(|(title, _)| *title)).collect();
        (head, links.into_iter().take(MAX_ROWS).map(row).collect())
    }

    /// The month of each site, the largest first. There is no such table unless a site has several uplinks.
    pub(super) fn site_table(&self) -> Option<Table> {
        let mut sites: BTreeMap<&str, Vec<[u64; 2]>> = BTreeMap::new();
        for (line, usage) in self.link_usage().filter(|(line, _)| line.uplink) {
            let month = usage.month_bytes.map(|bytes| [bytes, usage.month_bytes_with_headers.unwrap_or(0)]);
            sites.entry(&line.ends[0]).or_default().extend(month);
        }
        sites.values().find(|uplinks| uplinks.len() > 1)?;
        let total = |uplinks: &[[u64; 2]]| [0, 1].map(|column| uplinks.iter().map(|it| it[column]).sum::<u64>());
        let mut totals = Vec::from_iter(sites.iter().map(|(site, uplinks)| (*site, total(uplinks))));
        totals.sort_by_key(|(_, month)| std::cmp::Reverse(*month));
        let mut head = vec![if totals.len() > MAX_ROWS { "busiest sites" } else { "site" }, "30 days"];
        head.extend(totals.iter().any(|(_, month)| month[1] > 0).then_some("with TCP/IP"));
        let row = |(site, month): &(&str, [u64; 2])| {
            std::iter::once((*site).to_owned()).chain(month.map(size)).take(head.len()).collect()
        };
        let rows = totals.iter().take(MAX_ROWS).map(row).collect();
        Some(Table { heading: "usage of each site, over all its uplinks", head, rows })
    }
}

pub(super) fn percent(share: f64) -> String {
    format!("{:.1} %", 100.0 * share)
}

/// Formats bytes with a suitable unit.
pub(super) fn size(bytes: u64) -> String {
    let units = [("TB", 1e12), ("GB", 1e9), ("MB", 1e6), ("kB", 1e3)];
    let unit = units.into_iter().find(|(_, size)| bytes as f64 >= *size);
    unit.map_or_else(|| format!("{bytes} B"), |(unit, size)| format!("{:.1} {unit}", bytes as f64 / size))
}
