//! Reads JSON records from a file or pipe.

use super::records::Record;
use super::{MAX_RECORD_BYTES, NOT_UTF8, Reader, Text};
use crate::{Flaw, Splitter};
use std::io;
use std::task::Poll;

/// The advice for a document that is too large for one event.
pub const EACH_HINT: &str = "--each publishes the elements of an array in it as separate events";

pub(super) struct JsonRecords {
    text: Text,
    splitter: Splitter,
    /// The name of the array whose elements are the records.
    each: Option<String>,
}

impl JsonRecords {
    pub(super) fn new(reader: Reader, each: Option<String>) -> JsonRecords {
        JsonRecords { text: Text::new(reader), splitter: Splitter::new(each.as_deref(), MAX_RECORD_BYTES), each }
    }

    pub(super) fn empty_reason(&self) -> String {
        match &self.each {
            Some(name) => format!("the input has no elements in {name:?}"),
            None => "the input has no records".to_owned(),
        }
    }

    /// See [`Records::next`](super::records::Records::next).
    pub(super) fn next(&mut self, before_wait: &mut dyn FnMut()) -> io::Result<Option<Record<'_>>> {
        let found = loop {
            match self.splitter.find().map_err(|broken| io::Error::new(io::ErrorKind::InvalidData, broken))? {
                Poll::Ready(Some(found)) => break found,
                Poll::Ready(None) => return Ok(None),
                Poll::Pending => self.read(before_wait)?,
            }
        };
        let crate::Record { line, column, json, original } = self.splitter.record(found);
        let json = json.map_err(|flaw| self.describe(&flaw));
        Ok(Some(Record { line, column, json, original, warnings: Vec::new() }))
    }

    fn read(&mut self, before_wait: &mut dyn FnMut()) -> io::Result<()> {
        let chunk = self.text.fill_buf(before_wait)?;
        self.splitter.buffer().extend_from_slice(chunk);
        match chunk.len() {
            0 => self.splitter.finish(),
            length => self.text.consume(length),
        }
        Ok(())
    }

    fn describe(&self, flaw: &Flaw) -> String {
        let limit = MAX_RECORD_BYTES >> 20;
        match flaw {
            Flaw::TooLong if self.each.is_some() => format!("the element is longer than {limit} MiB"),
            Flaw::TooLong => format!("the object is longer than {limit} MiB; {EACH_HINT}"),
            Flaw::NotUtf8 => NOT_UTF8.to_owned(),
            Flaw::NoArray(_) => format!("{flaw}; check --each"),
            Flaw::Remainder(_) | Flaw::OpenArray => flaw.to_string(),
        }
    }
}
