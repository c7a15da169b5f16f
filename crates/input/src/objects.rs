//! Splits input into JSON objects: one per line, spanning several lines, in an array, or concatenated.

use crate::window::{Position, Window};
use crate::{Flaw, Found};
use enroute_filter::JsonScanner;
use memchr::memchr;
use std::ops::Range;
use std::task::Poll;

/// Finds JSON records and resynchronises after malformed ones.
#[derive(Default)]
pub(crate) struct Objects {
    scanner: JsonScanner,
    state: State,
    /// The position and the first byte of the current record.
    start: Position,
    first: u8,
    /// The column in which the next object must start. After a broken multi-line object, only the column distinguishes
    /// the next record from a nested object.
    column: Option<usize>,
    /// The start column of the last object, if it spanned several lines.
    tall: Option<usize>,
}

#[derive(Clone, Default)]
enum State {
    #[default]
    BetweenRecords,
    InRecord,
    /// After the byte that has broken a record. The rest of the line belongs to that record.
    InBrokenLine,
    /// In text that may belong to an invalid object, which started in this column.
    InRemainder(usize),
    /// Each line of this range is a record, although the lines were scanned as part of a truncated one.
    Swallowed(Range<usize>),
}

impl Objects {
    /// Text that is not an object is one record up to the line end.
    pub(crate) fn find(&mut self, window: &mut Window) -> Poll<Option<Found>> {
        loop {
            let found = match self.state.clone() {
                State::Swallowed(lines) => Some(self.first_line(lines, window)),
                _ if window.is_too_long() => window.take_record(),
                _ if window.needs_input() => return Poll::Pending,
                State::BetweenRecords => {
                    let Some(&first) = window.rest().first() else { return Poll::Ready(self.end_input(window)) };
                    self.skip_or_start(first, window);
                    continue;
                }
                State::InRecord => self.scan_record(window),
                State::InBrokenLine => {
                    if consume_until(memchr(b'\n', window.rest()), window) {
                        self.end_record(window)
                    } else {
                        None
                    }
                }
                State::InRemainder(column) => self.skip_remainder(column, window),
            };
            if found.is_some() {
                return Poll::Ready(found);
            }
        }
    }

    /// Skips a separator, or starts a record with this byte.
    fn skip_or_start(&mut self, first: u8, window: &mut Window) {
        // Concatenating files leaves byte-order marks between records. No object starts with these bytes.
        if self.scanner.skip_separator(first) || matches!(first, 0xef | 0xbb | 0xbf) {
            return window.consume(1);
        }
        (self.start, self.first) = (window.position, first);
        self.state = match self.column.take() {
            Some(column) if first != b'{' || !is_aligned(self.start.column, column) => State::InRemainder(column),
            _ => {
                self.scanner.start_record();
                window.start_record();
                State::InRecord
            }
        };
    }

    fn scan_record(&mut self, window: &mut Window) -> Option<Found> {
        let end = match self.first {
            b'{' | b'[' => self.scanner.find_end(window.rest()),
            _ => other_end(window.rest(), self.scanner.in_array()),
        };
        if !consume_until(end, window) {
            return None;
        }
        let tall = (window.position.line > self.start.line).then_some(self.start.column);
        if self.first == b'{' {
            self.tall = tall;
        } else {
            // The previous multi-line object may have been closed too early.
            self.column = self.tall;
        }
        if self.scanner.is_broken() {
            self.column = tall;
            if !window.is_line_start {
                self.state = State::InBrokenLine;
                return None;
            }
        }
        self.end_record(window)
    }

    fn end_record(&mut self, window: &mut Window) -> Option<Found> {
        self.state = State::BetweenRecords;
        let found = window.take_record()?;
        if self.scanner.is_open()
            && self.first == b'{'
            && found.flaw.is_none()
            && has_swallowed(window.get(found.range.clone()), self.start.column)
        {
            self.tall = None;
            return Some(self.first_line(found.range, window));
        }
        Some(Found { is_cut_off: self.scanner.is_open() && !self.scanner.is_broken(), ..found })
    }

    /// Returns the first of these lines that is not blank as a record.
    fn first_line(&mut self, lines: Range<usize>, window: &Window) -> Found {
        let all = window.get(lines.clone());
        let (blanks, rest) = all.split_at(indent(all));
        let Position { line, column } = &mut self.start;
        for &blank in blanks {
            (*line, *column) = if blank == b'\n' { (*line + 1, 0) } else { (*line, *column + 1) };
        }
        let (text, rest) = rest.split_at(memchr(b'\n', rest).unwrap_or(rest.len()));
        let has_more = indent(rest) < rest.len();
        self.state = if has_more { State::Swallowed(lines.end - rest.len()..lines.end) } else { State::BetweenRecords };
        let text = text.trim_ascii_end();
        let text = text.strip_suffix(b",").filter(|object| object.ends_with(b"}")).unwrap_or(text);
        let offset = lines.start + blanks.len();
        Found { start: self.start, range: offset..offset + text.len(), flaw: None, is_cut_off: false }
    }

    /// Advances towards the next line that starts an object aligned with this column, or closes the enclosing array.
    fn skip_remainder(&mut self, column: usize, window: &mut Window) -> Option<Found> {
        let at = window.position.column;
        match (window.rest().first(), window.is_line_start) {
            (None, _) => {}
            (Some(b'{'), true) if is_aligned(at, column) => {}
            (Some(b']'), true) if at < column && self.scanner.in_array() => {}
            (Some(first), _) => {
                let end = if first.is_ascii_whitespace() { Some(1) } else { memchr(b'\n', window.rest()) };
                consume_until(end, window);
                return None;
            }
        }
        self.state = State::BetweenRecords;
        let last_line = window.position.line - u64::from(window.is_line_start);
        Some(Found::without_text(self.start, Flaw::Remainder(last_line)))
    }

    fn end_input(&mut self, window: &Window) -> Option<Found> {
        std::mem::take(&mut self.scanner).in_array().then(|| Found::without_text(window.position, Flaw::OpenArray))
    }
}

/// Consumes the input up to `end`, or else all of it. Returns whether that end or the end of the input is reached.
fn consume_until(end: Option<usize>, window: &mut Window) -> bool {
    window.consume(end.unwrap_or(window.rest().len()));
    end.is_some() || window.is_finished
}

/// Returns whether an object in column `at` follows one that started in `column`, instead of being nested in it. The
/// first column always counts, because one indented fragment would otherwise hide all later lines of a log.
fn is_aligned(at: usize, column: usize) -> bool {
    at == column || at == 0
}

/// Returns whether an unclosed object is really a line truncated before a value, followed by further records. In that
/// case each further line starts an aligned object, or plain text follows the first of them.
fn has_swallowed(object: &[u8], column: usize) -> bool {
    let mut lines =
        object.split(|&byte| byte == b'\n').map(<[u8]>::trim_ascii_end).filter(|line| indent(line) < line.len());
    let (Some(first), Some(second)) = (lines.next(), lines.next()) else { return false };
    // Elements of a nested array belong to the object even if they are not indented.
    let is_list = first.contains(&b'[') && !first.ends_with(b":") && second.ends_with(b"},");
    let starts_record = |line: &[u8]| is_aligned(indent(line), column) && line[indent(line)] == b'{';
    let precedes_text =
        second.ends_with(b"}") && lines.clone().next().is_some_and(|line| line[0].is_ascii_alphanumeric());
    !is_list && starts_record(second) && (precedes_text || lines.all(starts_record))
}

/// Returns the number of leading separator bytes.
fn indent(text: &[u8]) -> usize {
    text.iter().take_while(|&&byte| byte.is_ascii_whitespace() || byte == JsonScanner::RECORD_SEPARATOR).count()
}

/// Finds the end of a record that is not an object.
fn other_end(bytes: &[u8], in_array: bool) -> Option<usize> {
    bytes.iter().position(|&byte| byte == b'\n' || (in_array && matches!(byte, b',' | b']')))
}
