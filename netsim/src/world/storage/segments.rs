//! The contents of a broker's log: its segments, and the gaps that a repair or a backup has recorded.

use bytes::Bytes;
use enroute_broker::{After, Fetched, LogEntry, ReadFilter, SummaryBuilder};
use enroute_types::{Position, Time};
use std::time::Duration;

/// A segment with this many entries is full.
const SEGMENT_ENTRIES: usize = 10;
/// The number of entries that a stored summary covers.
const SUMMARISED_ENTRIES: usize = 256;

/// The state of a segment's file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum State {
    #[default]
    Intact,
    /// Retention has deleted it.
    Deleted,
    /// It is missing or corrupt.
    Unreadable,
}

/// One file of the log. The simulator keeps the entries of a lost segment, because the oracle needs them.
#[derive(Clone, Debug, Default)]
struct Segment {
    /// The broker's state before the first entry.
    checkpoint: Bytes,
    entries: Vec<LogEntry>,
    /// The summaries of its complete blocks of entries.
    summaries: Vec<Vec<u8>>,
    /// The size of its entries.
    bytes: u64,
    /// Whether a position or a running time goes back within it, as after a start with a slow clock.
    is_unordered: bool,
    state: State,
}

/// The log files of a data directory.
#[derive(Clone, Debug)]
pub(crate) struct Segments {
    /// Oldest first. The last one is always intact.
    segments: Vec<Segment>,
    /// The recorded gaps. A lost tail has no end until the broker has started again.
    gaps: Vec<(Position, Option<Position>)>,
}

impl Default for Segments {
    fn default() -> Segments {
        Segments { segments: vec![Segment::default()], gaps: Vec::new() }
    }
}

impl Segments {
    fn newest(&self) -> &Segment {
        self.segments.last().expect("a log has a segment")
    }

    /// All entries in order, including those of deleted and unreadable segments.
    pub(crate) fn entries(&self) -> impl DoubleEndedIterator<Item = &LogEntry> {
        self.segments.iter().flat_map(|segment| &segment.entries)
    }

    /// The entries that can be read.
    pub(crate) fn readable(&self) -> impl Iterator<Item = &LogEntry> {
        self.segments.iter().filter(|it| it.state == State::Intact).flat_map(|segment| &segment.entries)
    }

    /// The position of the last entry.
    pub(crate) fn stored(&self) -> Position {
        self.entries().next_back().map_or(Position::default(), |entry| entry.at)
    }

    /// The last position that retention has deleted.
    pub(crate) fn released_upto(&self) -> Option<Position> {
        let deleted = self.segments.iter().rfind(|segment| segment.state == State::Deleted);
        deleted.and_then(|segment| segment.entries.last()).map(|entry| entry.at)
    }

    /// Whether the first entry after a position, which this log may have lost, shows when that happened.
    pub(crate) fn ascends_past(&self, at: Position) -> bool {
        at < self.stored()
    }

    /// The end of the last recorded gap that begins before a position. With a slow clock, that end can be the lower one.
    pub(crate) fn end_of_gap_before(&self, at: Position) -> Option<Position> {
        self.gaps.iter().filter(|(after, _)| *after < at).max()?.1
    }

    /// Whether a recorded gap includes one position, and ends before another.
    pub(crate) fn has_gap_only_for(&self, at: Position, later: Position) -> bool {
        self.gaps.iter().any(|(after, until)| *after < at && until.is_some_and(|until| at <= until && until < later))
    }

    /// Whether this log has a run that began after one position and no later than another.
    pub(crate) fn has_started_between(&self, after: Position, until: Position) -> bool {
        self.entries()
            .any(|entry| after.incarnation < entry.at.incarnation && entry.at.incarnation <= until.incarnation)
    }

    /// Whether this log has the run that began at a position.
    pub(crate) fn has_started_at(&self, start: Position) -> bool {
        self.entries().any(|entry| entry.at.incarnation == start.incarnation)
    }

    /// Whether the next start finds that the tail is lost.
    pub(crate) fn has_unreported_tail(&self) -> bool {
        self.gaps.iter().any(|(_, until)| until.is_none())
    }

    /// The last checkpoint and the entries after it.
    pub(crate) fn recovery(&self) -> (Bytes, Vec<LogEntry>) {
        (self.newest().checkpoint.clone(), self.newest().entries.clone())
    }

    /// Whether the newest segment has reached this size or, without one, its number of entries.
    pub(crate) fn is_full(&self, bytes: Option<u64>) -> bool {
        bytes.map_or(self.newest().entries.len() >= SEGMENT_ENTRIES, |bytes| self.newest().bytes >= bytes)
    }

    /// The size of the entries that retention has not deleted.
    pub(crate) fn bytes(&self) -> u64 {
        self.segments.iter().filter(|segment| segment.state != State::Deleted).map(|segment| segment.bytes).sum()
    }

    pub(crate) fn append(&mut self, entry: LogEntry) {
        let newest = self.segments.last_mut().expect("a log has a segment");
        newest.bytes += entry.bytes.len() as u64;
        newest.is_unordered |= newest.entries.last().is_some_and(|last| last.at > entry.at || last.ran > entry.ran);
        newest.entries.push(entry);
        if let Some(block) = newest.entries.as_chunks::<SUMMARISED_ENTRIES>().0.get(newest.summaries.len()) {
            let mut summary = SummaryBuilder::default();
            for entry in block {
                summary.add(&entry.bytes);
            }
            newest.summaries.push(summary.finish());
        }
    }

    pub(crate) fn begin_segment(&mut self, checkpoint: Bytes) {
        self.segments.push(Segment { checkpoint, ..Segment::default() });
    }

    /// The last entry of each segment that is closed and not deleted.
    pub(crate) fn closed(&self) -> impl Iterator<Item = &LogEntry> {
        let closed = self.segments[..self.segments.len() - 1].iter();
        closed.filter(|segment| segment.state != State::Deleted).filter_map(|segment| segment.entries.last())
    }

    /// Deletes the closed segments that end at or before a position, and returns the entries that were readable.
    pub(crate) fn release(&mut self, upto: Position) -> Vec<LogEntry> {
        let (closed, mut deleted) = (self.segments.len() - 1, Vec::new());
        for segment in &mut self.segments[..closed] {
            let is_released = segment.entries.last().is_some_and(|last| last.at <= upto);
            if is_released && std::mem::replace(&mut segment.state, State::Deleted) == State::Intact {
                deleted.extend(segment.entries.iter().cloned());
            }
        }
        deleted
    }

    /// Destroys the middle one of the intact closed segments, and returns its entries.
    pub(crate) fn destroy_closed(&mut self, is_repaired: bool) -> Vec<LogEntry> {
        let closed = 0..self.segments.len() - 1;
        let intact: Vec<usize> = closed.filter(|&index| self.segments[index].state == State::Intact).collect();
        let Some(&index) = intact.get(intact.len() / 2) else { return Vec::new() };
        self.segments[index].state = State::Unreadable;
        let end = |segment: &Segment| segment.entries.last().map(|entry| entry.at);
        if is_repaired {
            let after = self.segments[..index].last().and_then(end).unwrap_or_default();
            self.gaps.push((after, end(&self.segments[index])));
        }
        self.segments[index].entries.clone()
    }

    /// Removes the later half of the newest segment, and returns those entries.
    pub(crate) fn truncate(&mut self) -> Vec<LogEntry> {
        let newest = self.segments.last_mut().expect("a log has a segment");
        let removed = newest.entries.split_off(newest.entries.len() / 2);
        newest.summaries.truncate(newest.entries.len() / SUMMARISED_ENTRIES);
        newest.bytes -= removed.iter().map(|entry| entry.bytes.len() as u64).sum::<u64>();
        removed
    }

    /// Removes the newest segment if the broker can start from the one before it, and returns its entries.
    pub(crate) fn remove_newest(&mut self) -> Vec<LogEntry> {
        let can_recover = self.segments.iter().nth_back(1).is_some_and(|segment| segment.state == State::Intact);
        self.segments.pop_if(|_| can_recover).map(|segment| segment.entries).unwrap_or_default()
    }

    /// Records that entries after the last one may be lost.
    pub(crate) fn mark_lost_tail(&mut self) {
        let stored = self.stored();
        // A gap that starts later was recorded in the lost part, and the new one includes it.
        self.gaps.retain(|(after, _)| *after < stored);
        self.gaps.push((stored, None));
    }

    pub(crate) fn has_lost_tail(&self) -> bool {
        self.gaps.iter().any(|(_, until)| until.is_none_or(|until| until.number == 0))
    }

    /// The recorded gaps, for a broker that starts with this incarnation.
    pub(crate) fn gaps(&mut self, incarnation: u64) -> Vec<[Position; 2]> {
        let start = Position { incarnation, number: 0 };
        self.gaps.iter_mut().map(|(after, until)| [*after, *until.get_or_insert(start)]).collect()
    }

    /// Reads about `max_bytes`, and at most to the end of one segment. It omits the blocks that a filter does not need,
    /// apart from the first and the last entry, which show the range.
    pub(crate) fn read(&self, after: After, max_bytes: usize, filter: Option<&ReadFilter>) -> Fetched {
        let is_requested = |entry: &&LogEntry| match after {
            After::Position(position) => entry.at > position,
            After::Ran(ran) => entry.ran.as_millis() >= ran.since(Time(0)).as_millis(),
        };
        let mut entries = Vec::new();
        let mut lost = None;
        let mut bytes = 0;
        for segment in &self.segments {
            let Some(last) = segment.entries.last().filter(is_requested) else { continue };
            if segment.state != State::Intact {
                lost = Some(last.at);
                continue;
            }
            let first = if segment.is_unordered { 0 } else { segment.entries.partition_point(|it| !is_requested(&it)) };
            let requested = segment.entries.iter().enumerate().skip(first).filter(|(_, entry)| is_requested(entry));
            let wanted = requested.take_while(|(_, entry)| {
                let has_room = bytes < max_bytes;
                bytes += entry.bytes.len();
                has_room
            });
            let wanted = Vec::from_iter(wanted.map(|(index, _)| index));
            let blocks = filter.map(ReadFilter::for_blocks);
            for block in wanted.chunk_by(|a, b| a / SUMMARISED_ENTRIES == b / SUMMARISED_ENTRIES) {
                let summary = segment.summaries.get(block[0] / SUMMARISED_ENTRIES);
                let is_needed = blocks.as_ref().zip(summary).is_none_or(|(blocks, summary)| blocks.may_need(summary));
                let is_kept = |index: &&usize| is_needed || [wanted.first(), wanted.last()].contains(&Some(*index));
                entries.extend(block.iter().filter(is_kept).map(|index| segment.entries[*index].clone()));
            }
            break;
        }
        let end = entries.last().is_none_or(|entry| entry.at == self.stored());
        Fetched { entries, end, lost }
    }

    /// The broker's total running time when it stored the last entry.
    pub(crate) fn ran(&self) -> Duration {
        self.entries().next_back().map_or(Duration::ZERO, |entry| entry.ran)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(number: u64) -> Position {
        Position { incarnation: 1, number }
    }

    /// Three closed segments and an open one, with 40 entries that were stored a millisecond apart.
    fn log() -> Segments {
        let mut log = Segments::default();
        for number in 1..=40 {
            if log.is_full(None) {
                log.begin_segment(Bytes::new());
            }
            let ran = Duration::from_millis(number);
            log.append(LogEntry { at: position(number), ran, bytes: Bytes::from_static(b"entry") });
        }
        log
    }

    /// The first entry, the number of entries, whether the log ends there, and the end of the lost range.
    fn read(log: &Segments, after: After) -> (u64, usize, bool, Option<u64>) {
        let Fetched { entries, end, lost } = log.read(after, 1 << 20, None);
        (entries.first().map_or(0, |entry| entry.at.number), entries.len(), end, lost.map(|lost| lost.number))
    }

    #[test]
    fn a_read_ends_with_its_segment() {
        let log = log();
        assert_eq!(read(&log, After::Position(position(3))), (4, 7, false, None));
        assert_eq!(read(&log, After::Position(position(30))), (31, 10, true, None));
        assert_eq!(read(&log, After::Position(position(40))), (0, 0, true, None));
        assert_eq!(read(&log, After::Ran(Time(35_000))), (35, 6, true, None));
        assert_eq!(log.read(After::Position(position(0)), 12, None).entries.len(), 3);
    }

    #[test]
    fn a_read_reports_the_segments_that_it_skips() {
        let mut log = log();
        assert_eq!(log.destroy_closed(true).len(), 10);
        assert_eq!(log.gaps(2), [[position(10), position(20)]]);
        assert_eq!(read(&log, After::Position(position(10))), (21, 10, false, Some(20)));
        assert_eq!(log.release(position(29)).len(), 10);
        assert_eq!(read(&log, After::Ran(Time(0))), (21, 10, false, Some(20)));
        assert_eq!(read(&log, After::Position(position(20))), (21, 10, false, None));
    }

    #[test]
    fn a_lost_tail_ends_at_the_first_start_after_it() {
        let mut log = log();
        assert_eq!((log.truncate().len(), log.remove_newest().len()), (5, 5));
        log.mark_lost_tail();
        let gap = [position(30), Position { incarnation: 2, number: 0 }];
        assert_eq!((log.gaps(2), log.gaps(3)), (vec![gap], vec![gap]));
    }
}
