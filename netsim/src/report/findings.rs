//! A report together with the [usage](super::usage) of its links, as the programs print it.

use super::print::{MAX_ROWS, table};
use super::usage::{Basis, LinkUsage};
use super::verdict::FurtherLosses;
use super::{export, html, listed_links};
use crate::oracle::unjudged::Unjudged;
use crate::{Extended, LinkLine, Report, World};
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};
use std::path::Path;
use std::{fmt, io};

/// All figures of a run. Only this project's programs use this type, and it may change.
#[derive(Clone, Debug)]
pub struct Findings {
    extended: Extended<Report>,
    /// The time to which the rates refer. Real brokers have no rates.
    basis: Option<Basis>,
    /// In the order of the report's links.
    usage: Vec<LinkUsage>,
    /// The deliveries that were lost before the first `settle` and the first fault.
    early_losses: u64,
    unjudged: Unjudged,
}

/// An entry of a released report with further fields.
#[derive(Serialize)]
pub(crate) struct Joined<A, B> {
    #[serde(flatten)]
    released: A,
    #[serde(flatten)]
    further: B,
}

pub(crate) fn join<'a, A, B>(released: &'a [A], further: &'a [B]) -> Vec<Joined<&'a A, &'a B>> {
    released.iter().zip(further).map(|(released, further)| Joined { released, further }).collect()
}

impl Findings {
    pub(crate) fn of(report: Report, mut world: World) -> Findings {
        let mut record = world.metrics.usage.take().unwrap_or_default();
        let usage = listed_links(&world).map(|(link, edge)| {
            let usage = record.of(link, edge, world.now, report.load_span_us);
            match world.net.transport.compression {
                Some(_) => usage,
                None => LinkUsage { wire_bytes: None, month_bytes_with_headers: None, ..usage },
            }
        });
        let usage = usage.collect();
        let early_losses = world.metrics.early_losses.unwrap_or(0);
        let unjudged = world.unjudged();
        Findings { usage, early_losses, unjudged, basis: Some(record.basis()), extended: Extended::of(report, world) }
    }

    /// The findings of real brokers, with the bytes that each end of each link has sent.
    pub fn measured(report: Report, wire_bytes: Vec<[u64; 2]>) -> Findings {
        let usage = wire_bytes.into_iter().map(|bytes| LinkUsage { wire_bytes: Some(bytes), ..LinkUsage::default() });
        Findings {
            extended: Extended { report, ..Extended::default() },
            basis: None,
            usage: usage.collect(),
            early_losses: 0,
            unjudged: Unjudged::default(),
        }
    }

    /// Sets the number of deliveries that real brokers have lost before the first `settle` and the first fault.
    #[must_use]
    pub fn with_early_losses(self, early_losses: u64) -> Findings {
        Findings { early_losses, ..self }
    }

    /// Notes that clients of real brokers were disconnected, with the publications and deliveries that they have left out.
    #[must_use]
    pub fn with_disconnects(self, skipped: u64, while_disconnected: u64) -> Findings {
        Findings { unjudged: Unjudged { skipped, while_disconnected, may_lack_more: true, ..self.unjudged }, ..self }
    }

    /// A warning if the scenario lacks a first `settle`, and has lost deliveries for that reason.
    pub fn warning(&self) -> Option<String> {
        self.report().early_loss_warning(self.early_losses)
    }

    /// The released part.
    pub fn report(&self) -> &Report {
        &self.extended.report
    }

    /// See [`Report::is_good`].
    pub fn is_good(&self) -> bool {
        self.report().is_good()
    }

    /// Renders them as an HTML page.
    pub fn page(&self) -> String {
        html::render(self.report(), Some(self))
    }

    /// Writes them as CSV files.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn export(&self, folder: &Path) -> io::Result<()> {
        export::write(self.report(), folder).and_then(|()| export::usage(self, folder))
    }

    pub(super) fn links(&self) -> impl Iterator<Item = (&LinkLine, &LinkUsage)> {
        self.report().links.iter().zip(&self.usage)
    }

    /// As [`Report::overloaded`], with the events that wait for a link outside its queue.
    pub(super) fn overloaded(&self) -> Vec<String> {
        self.report().overloaded_with(|link| self.usage.get(link)?.overload)
    }

    /// A sentence that says what the figures refer to.
    pub(super) fn basis(&self) -> String {
        let bytes = match self.usage.iter().any(|it| it.wire_bytes.is_some()) {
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
    pub(super) fn table(&self) -> (Vec<&'static str>, Vec<Vec<String>>) {
        type Column = (&'static str, fn(&LinkUsage) -> Option<String>);
        let columns: [Column; 6] = [
            ("whole run", |it| it.wire_bytes.map(|[there, back]| size(there + back))),
            ("utilisation", |it| it.max_utilisation().map(percent)),
            ("max backlog", |it| it.max_backlog.map(|events| events.to_string())),
            ("drain (s)", |it| it.drain_us.map(|time| format!("{:.1}", time as f64 / 1e6))),
            ("30 days", |it| it.month_bytes.map(size)),
            ("with TCP/IP", |it| it.month_bytes_with_headers.map(size)),
        ];
        let columns = Vec::from_iter(columns.iter().filter(|(_, cell)| self.usage.iter().any(|it| cell(it).is_some())));
        let mut links: Vec<_> = self.links().collect();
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

/// The report with the usage of its links in their places.
struct Merged<'a>(&'a Findings);

impl fmt::Display for Merged<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.report().write(f, &self.0.overloaded(), |f| match self.0.table() {
            (_, rows) if rows.is_empty() => Ok(()),
            (head, rows) => writeln!(f, "\n{}", self.0.basis()).and_then(|()| table(f, &head, &rows)),
        })
    }
}

impl Serialize for Merged<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        // The pattern proves that no field of the report is forgotten.
        macro_rules! entries {
            ($($field:ident)*) => {
                let Report { links: _, $($field),* } = self.0.report();
                $(map.serialize_entry(stringify!($field), $field)?;)*
            };
        }
        entries!(
            real name seed brokers virtual_time_us publications refused unanswered unjudged partial total delays
            delay_counts incidents steps places clients load_span_us events calm_publications calm_crossings
            calm_shortest calm_shared_tree stretch flooding seconds control tables settles closes complaints
        );
        map.serialize_entry("workload_us", &self.0.basis.map(|basis| basis.length().as_micros() as u64))?;
        map.serialize_entry("overloaded", &self.0.overloaded())?;
        map.serialize_entry("links", &join(&self.0.report().links, &self.0.usage))?;
        map.end()
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let further = FurtherLosses {
            early: self.early_losses,
            undetectable: self.extended.undetectable,
            unjudged: self.unjudged,
        };
        self.report().write_verdict(f, further)?;
        self.extended.with(Merged(self)).fmt(f)
    }
}

impl Serialize for Findings {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.extended.with(Merged(self)).serialize(serializer)
    }
}
