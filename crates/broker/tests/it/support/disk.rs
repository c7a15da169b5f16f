//! A simulated log.

use bytes::Bytes;
use enroute_broker::{After, Fetched, LogEntry, ReadFilter, Recovered};
use enroute_types::{Position, Time};
use std::time::Duration;

/// A broker's log.
#[derive(Clone, Default)]
pub(crate) struct Disk {
    pub(crate) checkpoint: Bytes,
    /// The number of entries that the checkpoint covers.
    pub(super) counted: usize,
    pub(super) entries: Vec<LogEntry>,
    /// The number of entries that survive a crash.
    pub(super) stored: usize,
    /// The broker's start time, and its total running time before that start.
    pub(super) began: (Time, Duration),
    /// The time of the last completed write.
    pub(super) written: Time,
    /// The position up to which retention has deleted the entries.
    pub(crate) released: Position,
    /// The number of entries that reads have returned.
    pub(crate) entries_read: std::cell::Cell<usize>,
    /// Whether writes block because the disk is full.
    pub(crate) is_full: bool,
    /// The downtime that a wrong clock measures at the next start.
    pub(crate) measured_downtime: Option<Duration>,
}

impl Disk {
    /// Returns the state that a starting broker recovers.
    pub(super) fn recover(&mut self, now: Time) -> Recovered {
        self.entries.truncate(self.stored);
        let last = self.entries.last();
        self.began = (now, last.map_or(Duration::ZERO, |entry| entry.ran));
        Recovered {
            checkpoint: self.checkpoint.clone(),
            entries: self.entries[self.counted..].to_vec(),
            stored: last.map_or(Position::default(), |entry| entry.at),
            ran: last.map_or(Duration::ZERO, |entry| entry.ran),
            away: self.measured_downtime.take().unwrap_or(now.since(self.written)),
        }
    }

    /// Loses the last entries, as a crash before their commit does.
    pub(crate) fn lose_last(&mut self, entries: usize) {
        self.stored -= entries;
    }

    /// The position of the last stored entry.
    pub(crate) fn end(&self) -> Position {
        self.entries[..self.stored].last().map(|entry| entry.at).unwrap_or_default()
    }

    pub(super) fn read(&self, after: After, bytes: usize, filter: Option<ReadFilter>) -> Fetched {
        let behind = |entry: &&LogEntry| match after {
            After::Position(position) => entry.at > position,
            After::Ran(ran) => entry.ran >= ran.since(Time(0)),
        };
        let (mut entries, mut read) = (Vec::new(), 0);
        let is_lost = self.entries.iter().any(|entry| entry.at <= self.released && behind(&entry));
        for entry in self.entries[..self.stored].iter().filter(behind).filter(|entry| entry.at > self.released) {
            if read < bytes {
                read += entry.bytes.len();
                entries.push(entry.clone());
            }
        }
        self.entries_read.set(self.entries_read.get() + entries.len());
        if let Some(filter) = filter {
            let ends = [entries.first(), entries.last()].map(|entry| entry.map(|entry| entry.at));
            entries.retain(|entry| ends.contains(&Some(entry.at)) || filter.needs(&entry.bytes));
        }
        let (last, lost) = (self.entries[..self.stored].last().map(|entry| entry.at), is_lost.then_some(self.released));
        Fetched { end: entries.is_empty() || entries.last().map(|entry| entry.at) == last, entries, lost }
    }
}
