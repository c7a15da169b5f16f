//! The part of the input that is in memory, and the position of the scan in it.

use crate::{Flaw, Found};
use memchr::{memchr_iter, memrchr};
use std::ops::Range;

#[derive(Clone, Copy, Default)]
pub(crate) struct Position {
    pub(crate) line: u64,
    pub(crate) column: usize,
}

pub(crate) struct Window {
    bytes: Vec<u8>,
    /// The number of bytes that have been scanned.
    scanned: usize,
    /// The offset and position of the current record, unless it has been reported as too long.
    record: Option<(usize, Position)>,
    max_record_bytes: usize,
    pub(crate) position: Position,
    /// Whether the scanned part of the current line is all whitespace.
    pub(crate) is_line_start: bool,
    pub(crate) is_finished: bool,
}

impl Window {
    pub(crate) fn new(max_record_bytes: usize) -> Window {
        Window {
            bytes: Vec::new(),
            scanned: 0,
            record: None,
            max_record_bytes,
            position: Position { line: 1, column: 0 },
            is_line_start: true,
            is_finished: false,
        }
    }

    #[inline]
    pub(crate) fn get(&self, range: Range<usize>) -> &[u8] {
        &self.bytes[range]
    }

    /// The bytes that have not been scanned.
    pub(crate) fn rest(&self) -> &[u8] {
        &self.bytes[self.scanned..]
    }

    pub(crate) fn needs_input(&self) -> bool {
        self.rest().is_empty() && !self.is_finished
    }

    pub(crate) fn consume(&mut self, count: usize) {
        let mut passed = &self.bytes[self.scanned..][..count];
        // Separators are consumed one by one, and are not worth a search.
        let last_break = if let [byte] = passed { (*byte == b'\n').then_some(0) } else { memrchr(b'\n', passed) };
        if let Some(end) = last_break {
            let earlier = if end == 0 { 0 } else { memchr_iter(b'\n', &passed[..end]).count() };
            self.position = Position { line: self.position.line + 1 + earlier as u64, column: 0 };
            self.is_line_start = true;
            passed = &passed[end + 1..];
        }
        self.position.column += passed.len();
        self.is_line_start &= passed.trim_ascii_start().is_empty();
        self.scanned += count;
    }

    pub(crate) fn start_record(&mut self) {
        self.record = Some((self.scanned, self.position));
    }

    pub(crate) fn record_start(&self) -> Position {
        self.record.map_or(self.position, |(_, start)| start)
    }

    /// Ends the current record, and returns it unless it has already been reported.
    pub(crate) fn take_record(&mut self) -> Option<Found> {
        let flaw = self.is_too_long().then_some(Flaw::TooLong);
        self.record.take().map(|(offset, start)| Found { start, range: offset..self.scanned, flaw, is_cut_off: false })
    }

    /// Whether the current record exceeds the limit. It must then be taken without waiting for its end.
    pub(crate) fn is_too_long(&self) -> bool {
        self.record.is_some_and(|(offset, _)| self.scanned - offset > self.max_record_bytes)
    }

    /// Removes the bytes that are no longer needed, and returns the others.
    pub(crate) fn compact(&mut self) -> &mut Vec<u8> {
        let unneeded = self.record.as_mut().map_or(self.scanned, |(offset, _)| std::mem::take(offset));
        self.bytes.drain(..unneeded);
        self.scanned -= unneeded;
        &mut self.bytes
    }
}
