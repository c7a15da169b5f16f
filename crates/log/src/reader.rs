//! Reads a log concurrently with its writer.

use crate::format::{Stamp, WriteHeader};
use crate::segment::{IndexEntry, Segment, WriteScanner, add_to_index, path};
use crate::{Error, Position};
use bytes::Bytes;
use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The start of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum After {
    /// The entries after a position.
    Position(Position),
    /// The entries from the first commit at or after this running time.
    Ran(Duration),
    /// The entries from the first commit at or after this time, in milliseconds since 1970. If the clock was set back,
    /// a nearby commit may be chosen instead.
    Moment(u64),
}

/// A committed entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its position.
    pub position: Position,
    /// The clock of the commit, in milliseconds since 1970.
    pub clock: u64,
    /// The running time of the commit, in whole milliseconds.
    pub running: Duration,
    /// Its content. It shares a buffer with its neighbours, and keeps up to 1 MiB of them in memory.
    pub bytes: Bytes,
}

/// The result of one read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadResult {
    /// The entries in order. The list is empty only at the end of the log.
    pub entries: Vec<Entry>,
    /// Whether the read reached the end of the log. If not, continue after the last entry.
    pub end: bool,
    /// The position up to which entries have been deleted, if that includes some of the requested ones.
    pub lost: Option<Position>,
}

/// Reads committed entries, from any thread. Clones are cheap.
#[derive(Clone, Debug)]
pub struct Reader {
    pub(crate) dir: PathBuf,
    table: Arc<Mutex<SegmentTable>>,
}

/// The state that the writer shares with the readers.
#[derive(Debug)]
pub(crate) struct SegmentTable {
    /// Never empty.
    pub(crate) segments: VecDeque<Segment>,
    /// The last committed position.
    pub(crate) newest: Position,
}

/// The segment to read, and the range within it.
pub(crate) struct ReadPlan {
    pub(crate) number: u64,
    pub(crate) seed: u32,
    pub(crate) index_entry: IndexEntry,
    pub(crate) upto: Position,
    pub(crate) is_last: bool,
    pub(crate) lost: Option<Position>,
}

impl Reader {
    pub(crate) fn new(dir: PathBuf, table: SegmentTable) -> Reader {
        Reader { dir, table: Arc::new(Mutex::new(table)) }
    }

    pub(crate) fn table(&self) -> MutexGuard<'_, SegmentTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads entries until they take `max_bytes` of memory. It may exceed that by up to 1 MiB and one entry. It does
    /// not see a commit in progress.
    ///
    /// # Errors
    /// [`Error::Unreadable`] if entries are damaged, [`Error::Io`].
    pub fn read(&self, after: After, max_bytes: usize) -> Result<ReadResult, Error> {
        self.read_segments(after, |plan, after| self.read_segment(plan, after, max_bytes))
    }

    /// Calls `read` for one segment after another, until it finds entries or the end of the log.
    pub(crate) fn read_segments(
        &self,
        mut after: After,
        read: impl Fn(&ReadPlan, &After) -> Result<ReadResult, Error>,
    ) -> Result<ReadResult, Error> {
        let mut lost = None;
        loop {
            let plan = self.table().plan_read(&after);
            // More segments may have been deleted since the last iteration.
            lost = plan.lost.or(lost);
            let found = match read(&plan, &after) {
                // The segment was deleted during the read, and may have been overwritten.
                Err(_) if self.table().segments[0].number > plan.number => continue,
                found => found?,
            };
            if found.end || !found.entries.is_empty() {
                return Ok(ReadResult { lost, ..found });
            }
            after = After::Position(plan.upto);
        }
    }

    /// Iterates over the entries from a starting point to the end of the log. It skips deleted entries, and ends after
    /// the first error.
    pub fn entries(&self, after: After) -> Entries {
        Entries { reader: self.clone(), after, found: Vec::new().into_iter(), end: false }
    }

    fn read_segment(&self, plan: &ReadPlan, after: &After, max_bytes: usize) -> Result<ReadResult, Error> {
        let mut scanner = WriteScanner::new(path(&self.dir, plan.number), plan.seed, &plan.index_entry, plan.upto)?;
        let mut found = ReadResult::default();
        let mut index = vec![plan.index_entry];
        let mut bytes = 0;
        while scanner.reached < plan.upto && (bytes < max_bytes || found.entries.is_empty()) {
            match scanner.next(|head| !found.entries.is_empty() || after.overlaps(head)) {
                Ok(write) => {
                    add_to_index(&mut index, write.index_entry);
                    let wanted = write.entries.into_iter().filter(|entry| after.includes(entry));
                    found.entries.extend(wanted.inspect(|entry| bytes += size_of::<Entry>() + entry.bytes.len()));
                }
                Err(error) if found.entries.is_empty() => return Err(error),
                // Return the intact entries first. The next read starts at the damage and reports it.
                Err(_) => break,
            }
        }
        found.end = plan.is_last && scanner.reached >= plan.upto;
        self.table().extend_index(plan.number, index);
        Ok(found)
    }
}

impl SegmentTable {
    pub(crate) fn last(&mut self) -> &mut Segment {
        self.segments.back_mut().expect("a log has a segment")
    }

    pub(crate) fn get(&self, number: u64) -> Option<&Segment> {
        self.segments.get(number.checked_sub(self.segments[0].number)? as usize)
    }

    pub(crate) fn plan_read(&self, after: &After) -> ReadPlan {
        let first = &self.segments[0];
        let lost = (first.number > 1 && !after.starts_after(first.beginning())).then_some(first.beginning().stored);
        let at = self.segments.partition_point(|segment| after.starts_after(segment.beginning())).saturating_sub(1);
        let (segment, next) = (&self.segments[at], self.segments.get(at + 1));
        let index_entry =
            segment.index.partition_point(|index_entry| after.starts_after(&index_entry.stamp)).saturating_sub(1);
        ReadPlan {
            number: segment.number,
            seed: segment.seed,
            index_entry: segment.index[index_entry],
            upto: next.map_or(self.newest, |next| next.beginning().stored),
            is_last: next.is_none(),
            lost,
        }
    }

    /// Adds offsets that a read has passed to a segment's index, which speeds up later reads.
    pub(crate) fn extend_index(&mut self, number: u64, index: Vec<IndexEntry>) {
        let first = self.segments[0].number;
        let segment = number.checked_sub(first).and_then(|at| self.segments.get_mut(at as usize));
        if let Some(segment) = segment {
            for index_entry in index {
                add_to_index(&mut segment.index, index_entry);
            }
        }
    }
}

impl After {
    /// Whether all requested entries follow this stamp.
    fn starts_after(&self, plan: &Stamp) -> bool {
        match self {
            After::Position(position) => plan.stored <= *position,
            After::Ran(running) => u128::from(plan.running) < running.as_millis(),
            After::Moment(clock) => plan.clock < *clock,
        }
    }

    /// Whether a write contains requested entries.
    pub(crate) fn overlaps(&self, head: &WriteHeader) -> bool {
        match self {
            After::Position(position) => *position < head.last,
            After::Ran(running) => running.as_millis() <= u128::from(head.stamp.running),
            After::Moment(clock) => *clock <= head.stamp.clock,
        }
    }

    /// Whether an entry of an overlapping write is requested.
    pub(crate) fn includes(&self, entry: &Entry) -> bool {
        !matches!(self, After::Position(position) if entry.position <= *position)
    }
}

/// An iterator over entries, which reads 1 MiB at a time.
#[derive(Debug)]
pub struct Entries {
    reader: Reader,
    after: After,
    found: std::vec::IntoIter<Entry>,
    end: bool,
}

impl Iterator for Entries {
    type Item = Result<Entry, Error>;

    fn next(&mut self) -> Option<Result<Entry, Error>> {
        if self.found.len() == 0 && !self.end {
            match self.reader.read(self.after, 1 << 20) {
                Ok(found) => {
                    self.end = found.end;
                    self.found = found.entries.into_iter();
                }
                Err(error) => {
                    self.end = true;
                    return Some(Err(error));
                }
            }
        }
        let entry = self.found.next()?;
        self.after = After::Position(entry.position);
        Some(Ok(entry))
    }
}
