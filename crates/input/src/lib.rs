//! The reader of records that `enroute pub`, the HTTP gateway and netsim share. This crate is internal to Enroute, and
//! its API may change in any release.
//!
//! A [`Splitter`] does no I/O, so it serves blocking and asynchronous callers alike. It finds the same records however
//! the input is divided into chunks, and holds only one record and one chunk.

#![doc(hidden)]

mod decoder;
mod elements;
#[cfg(feature = "files")]
pub mod files;
mod gunzip;
mod objects;
mod window;

pub use decoder::{Decoder, NotText};
pub use elements::array_name;
pub use gunzip::Gunzip;

use elements::Elements;
use objects::Objects;
use std::ops::Range;
use std::task::Poll;
use window::{Position, Window};

/// Splits text into records, and continues after invalid ones.
pub struct Splitter {
    window: Window,
    layout: Layout,
}

enum Layout {
    Objects(Objects),
    Elements(Elements),
}

/// The place of a record in a splitter's buffer. It is valid until more input is added.
pub struct Found {
    start: Position,
    range: Range<usize>,
    flaw: Option<Flaw>,
    /// Whether the input ends inside the record.
    pub is_cut_off: bool,
}

/// The text of one event.
pub struct Record<'a> {
    /// The first line, counted from 1.
    pub line: u64,
    /// The byte offset within that line.
    pub column: usize,
    /// The record as JSON, which is not validated yet.
    pub json: Result<&'a str, Flaw>,
    /// The record as it appears in the input, or its beginning if it is too long.
    pub original: &'a [u8],
}

/// The reason why a record cannot be passed to a JSON parser.
#[derive(Debug, thiserror::Error)]
pub enum Flaw {
    /// The record exceeds the splitter's limit.
    #[error("the record is too long")]
    TooLong,
    /// The record has a byte that is not UTF-8.
    #[error("the record is not UTF-8")]
    NotUtf8,
    /// The text up to this line follows an invalid object of several lines.
    #[error("skipped the text up to line {0}, which may belong to the preceding invalid object")]
    Remainder(u64),
    /// The input ends inside an array of records.
    #[error("the array is not closed: the input may be truncated")]
    OpenArray,
    /// A document lacks the array of this name.
    #[error("the document that ends here has no array {0:?}")]
    NoArray(String),
}

/// A document whose structure is broken. It ends the input, because nothing shows which later objects are elements.
#[derive(Debug, thiserror::Error)]
#[error("line {line}, column {}: {reason}", .column + 1)]
pub struct BrokenDocument {
    /// The line of the error, counted from 1.
    pub line: u64,
    column: usize,
    reason: &'static str,
}

impl Splitter {
    /// The records are the objects of the input, or else the elements of the arrays with the dotted name `each`.
    pub fn new(each: Option<&str>, max_record_bytes: usize) -> Splitter {
        let layout = match each {
            Some(name) => Layout::Elements(Elements::new(name)),
            None => Layout::Objects(Objects::default()),
        };
        Splitter { window: Window::new(max_record_bytes), layout }
    }

    /// Finds the next record, or `None` at the end. If the result is pending, append input to [`Splitter::buffer`] or
    /// call [`Splitter::finish`].
    pub fn find(&mut self) -> Result<Poll<Option<Found>>, BrokenDocument> {
        match &mut self.layout {
            Layout::Objects(objects) => Ok(objects.find(&mut self.window)),
            Layout::Elements(elements) => elements.find(&mut self.window),
        }
    }

    /// Returns the record that [`Splitter::find`] has just found.
    #[inline]
    pub fn record(&self, found: Found) -> Record<'_> {
        let original = self.window.get(found.range);
        let json = found.flaw.map_or_else(|| str::from_utf8(original).map_err(|_| Flaw::NotUtf8), Err);
        Record { line: found.start.line, column: found.start.column, json, original }
    }

    /// Returns the buffer to which the next chunk must be appended. Call this only after a pending result.
    pub fn buffer(&mut self) -> &mut Vec<u8> {
        self.window.compact()
    }

    /// Marks the end of the input.
    pub fn finish(&mut self) {
        self.window.is_finished = true;
    }

    /// The line on which the unfinished record starts, or else the current one.
    pub fn line(&self) -> u64 {
        self.window.record_start().line
    }
}

impl Found {
    fn without_text(start: Position, flaw: Flaw) -> Found {
        Found { start, range: 0..0, flaw: Some(flaw), is_cut_off: false }
    }
}

#[cfg(test)]
mod tests;
