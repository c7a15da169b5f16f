//! Reading, while the log's owner writes.

use crate::format::{Head, Stamp};
use crate::segment::{Mark, Segment, Walk, mark_place, path};
use crate::{Error, Position};
use bytes::Bytes;
use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// From where to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum After {
    /// Entries behind a position.
    Position(Position),
    /// Entries since the first commit at which the running time had come so far.
    Ran(Duration),
    /// Entries since the first commit at which the clock had come so far, in milliseconds since 1970. Where the clock was set back, another
    /// commit near it may be taken.
    Moment(u64),
}

/// What was appended, and when it was committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its place.
    pub position: Position,
    /// The clock of the commit, in milliseconds since 1970.
    pub clock: u64,
    /// The running time of the commit, in whole milliseconds.
    pub running: Duration,
    /// What was appended. It keeps up to 1 MiB of its neighbours in memory.
    pub bytes: Bytes,
}

/// What one reading found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Found {
    /// In order. Empty only at the end.
    pub entries: Vec<Entry>,
    /// Whether these are all. If not, read on behind the last.
    pub end: bool,
    /// Set if some of what was asked for has been forgotten: the position up to which all has.
    pub lost: Option<Position>,
}

/// Reads what is stored, from any thread. Clones are cheap.
#[derive(Clone, Debug)]
pub struct Reader {
    dir: PathBuf,
    table: Arc<Mutex<Table>>,
}

/// What writer and readers know of the log.
#[derive(Debug)]
pub(crate) struct Table {
    /// At least one.
    pub(crate) segments: VecDeque<Segment>,
    /// The position up to which all is stored.
    pub(crate) newest: Position,
}

/// Where to begin in which segment, and how far to read there.
struct Place {
    number: u64,
    seed: u32,
    mark: Mark,
    upto: Position,
    is_last: bool,
    lost: Option<Position>,
}

impl Reader {
    pub(crate) fn new(dir: PathBuf, table: Table) -> Reader {
        Reader { dir, table: Arc::new(Mutex::new(table)) }
    }

    pub(crate) fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads entries until they take `max_bytes` of memory, or up to 1 MiB and one entry more. What is being committed is not there yet.
    ///
    /// # Errors
    /// [`Error::Unreadable`] where the disk has lost entries; [`Error::Io`].
    pub fn read(&self, mut after: After, max_bytes: usize) -> Result<Found, Error> {
        let mut lost = None;
        loop {
            let place = self.table().place(&after);
            // More may have been forgotten since the last look.
            lost = place.lost.or(lost);
            let found = match self.read_segment(&place, &after, max_bytes) {
                // It has been forgotten in between, and perhaps written over.
                Err(_) if self.table().segments[0].number > place.number => continue,
                found => found?,
            };
            if found.end || !found.entries.is_empty() {
                return Ok(Found { lost, ..found });
            }
            after = After::Position(place.upto);
        }
    }

    /// All entries from a place on, up to what is stored when the end is reached. It passes over what has been forgotten, and ends at the
    /// first error.
    pub fn entries(&self, after: After) -> Entries {
        Entries { reader: self.clone(), after, found: Vec::new().into_iter(), end: false }
    }

    fn read_segment(&self, place: &Place, after: &After, max_bytes: usize) -> Result<Found, Error> {
        let mut walk = Walk::new(path(&self.dir, place.number), place.seed, &place.mark, place.upto)?;
        let (mut found, mut marks, mut bytes) = (Found::default(), vec![place.mark], 0);
        while walk.reached < place.upto && (bytes < max_bytes || found.entries.is_empty()) {
            match walk.next(|head| !found.entries.is_empty() || after.wants(head)) {
                Ok(write) => {
                    mark_place(&mut marks, write.mark);
                    let wanted = write.entries.into_iter().filter(|entry| after.is_before(entry));
                    found.entries.extend(wanted.inspect(|entry| bytes += size_of::<Entry>() + entry.bytes.len()));
                }
                Err(error) if found.entries.is_empty() => return Err(error),
                // What was found comes first. The next reading begins at the damage, and tells.
                Err(_) => break,
            }
        }
        found.end = place.is_last && walk.reached >= place.upto;
        self.table().remember(place.number, marks);
        Ok(found)
    }
}

impl Table {
    pub(crate) fn last(&mut self) -> &mut Segment {
        self.segments.back_mut().expect("a log has a segment")
    }

    fn place(&self, after: &After) -> Place {
        let first = &self.segments[0];
        let lost = (first.number > 1 && !after.is_behind(first.beginning())).then_some(first.beginning().stored);
        let index = self.segments.partition_point(|segment| after.is_behind(segment.beginning())).saturating_sub(1);
        let (segment, next) = (&self.segments[index], self.segments.get(index + 1));
        let mark = segment.marks.partition_point(|mark| after.is_behind(&mark.stamp)).saturating_sub(1);
        Place {
            number: segment.number,
            seed: segment.seed,
            mark: segment.marks[mark],
            upto: next.map_or(self.newest, |next| next.beginning().stored),
            is_last: next.is_none(),
            lost,
        }
    }

    /// Keeps some of the places that a reading came by, so that others find theirs sooner.
    fn remember(&mut self, number: u64, marks: Vec<Mark>) {
        let first = self.segments[0].number;
        let segment = number.checked_sub(first).and_then(|index| self.segments.get_mut(index as usize));
        if let Some(segment) = segment {
            for mark in marks {
                mark_place(&mut segment.marks, mark);
            }
        }
    }
}

impl After {
    /// Whether nothing that stands before such a place is asked for.
    fn is_behind(&self, place: &Stamp) -> bool {
        match self {
            After::Position(position) => place.stored <= *position,
            After::Ran(running) => u128::from(place.running) < running.as_millis(),
            After::Moment(clock) => place.clock < *clock,
        }
    }

    /// Whether some of a write is asked for.
    fn wants(&self, head: &Head) -> bool {
        match self {
            After::Position(position) => *position < head.last,
            After::Ran(running) => running.as_millis() <= u128::from(head.stamp.running),
            After::Moment(clock) => *clock <= head.stamp.clock,
        }
    }

    /// Whether an entry of such a write is asked for.
    fn is_before(&self, entry: &Entry) -> bool {
        !matches!(self, After::Position(position) if entry.position <= *position)
    }
}

/// Entries from a place on, read 1 MiB at a time.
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
