//! A broker's log, without faults or retention.

use super::clock::WallClock;
use crate::world::storage::{ENTRY_HEADER_BYTES, WRITE_HEADER_BYTES};
use bytes::Bytes;
use enroute_broker::{After, Fetched, LogEntry, ReadFilter, Recovered, SummaryBuilder};
use enroute_types::{Position, Time};
use std::time::Duration;

/// The number of entries that one summary covers.
const BLOCK_ENTRIES: usize = 256;

#[derive(Default)]
pub(super) struct Log {
    entries: Vec<LogEntry>,
    /// The summaries of the complete blocks.
    summaries: Vec<Vec<u8>>,
    unwritten: Vec<LogEntry>,
    /// The wall clock of the current run, and the time that a clock showed at the last write.
    clock: WallClock,
    written_at: Duration,
    /// The broker's start, and its running time before that.
    began: (Time, Duration),
    /// The size that a real log would have.
    pub(super) bytes: u64,
}

impl Log {
    pub(super) fn recover(&mut self, clock: WallClock, now: Time) -> Recovered {
        self.unwritten.clear();
        let (stored, ran) = self.entries.last().map(|entry| (entry.at, entry.ran)).unwrap_or_default();
        (self.began, self.clock) = ((now, ran), clock);
        let away = clock.downtime(self.written_at, now);
        Recovered { checkpoint: Bytes::new(), entries: self.entries.clone(), stored, ran, away }
    }

    /// Queues an entry, and returns whether it is the first of a write.
    pub(super) fn append(&mut self, at: Position, bytes: Bytes, now: Time) -> bool {
        self.unwritten.push(LogEntry { at, ran: self.began.1 + now.since(self.began.0), bytes });
        self.unwritten.len() == 1
    }

    /// Stores the queued entries, and returns the position of the last.
    pub(super) fn write(&mut self, now: Time) -> Option<Position> {
        let upto = self.unwritten.last()?.at;
        let sizes = self.unwritten.iter().map(|entry| ENTRY_HEADER_BYTES + entry.bytes.len() as u64);
        self.bytes += WRITE_HEADER_BYTES + sizes.sum::<u64>();
        self.entries.append(&mut self.unwritten);
        for block in self.entries.as_chunks::<BLOCK_ENTRIES>().0.iter().skip(self.summaries.len()) {
            let mut summary = SummaryBuilder::default();
            for entry in block {
                summary.add(&entry.bytes);
            }
            self.summaries.push(summary.finish());
        }
        self.written_at = self.clock.read(now);
        Some(upto)
    }

    /// Reads about `max_bytes`. A filtered read keeps its first and last entry, which show the range.
    pub(super) fn read(&self, after: After, max_bytes: usize, filter: Option<&ReadFilter>) -> Fetched {
        let start = self.entries.partition_point(|entry| match after {
            After::Position(position) => entry.at <= position,
            After::Ran(ran) => entry.ran < ran.since(Time(0)),
        });
        let blocks = filter.map(ReadFilter::for_blocks);
        let mut entries = Vec::new();
        let mut bytes = 0;
        let (mut index, last) = (start, self.entries.len().saturating_sub(1));
        while let Some(entry) = self.entries.get(index).filter(|_| bytes < max_bytes.max(1)) {
            if index == start || index == last || filter.is_none_or(|filter| filter.needs(&entry.bytes)) {
                bytes += entry.bytes.len();
                entries.push(entry.clone());
            }
            let summary = self.summaries.get(index / BLOCK_ENTRIES).filter(|_| index.is_multiple_of(BLOCK_ENTRIES));
            let can_skip = blocks.as_ref().zip(summary).is_some_and(|(blocks, summary)| !blocks.may_need(summary));
            index = if can_skip { last.min(index + BLOCK_ENTRIES) } else { index + 1 };
        }
        Fetched { entries, end: index == self.entries.len(), lost: None }
    }
}
