//! `--each`: reads the elements of an array inside JSON documents as records. Only one element is in memory at a time.

use super::records::Record;
use crate::input::{MAX_RECORD_BYTES, NOT_UTF8, Text};
use enroute_filter::{JsonBoundary, JsonSelector};
use std::io;

pub(super) const EACH_HINT: &str = "--each publishes the elements of an array in it as separate events";

pub(super) struct Elements {
    text: Text,
    name: String,
    selector: JsonSelector,
    /// The current element, truncated if it exceeds the limit.
    element: Vec<u8>,
}

impl Elements {
    pub(super) fn new(text: Text, name: &str) -> Elements {
        Elements { text, name: name.to_owned(), selector: JsonSelector::new(name), element: Vec::new() }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// See [`Records::next`](super::records::Records::next). A broken structure ends the input with an error, because
    /// nothing shows which later objects are elements.
    pub(super) fn next(&mut self, before_wait: &mut dyn FnMut()) -> io::Result<Option<Record<'_>>> {
        self.element.clear();
        let mut start = None;
        let json = loop {
            let available = self.text.fill_buf(before_wait)?;
            if available.is_empty() {
                let reason = "the document is not closed: the input may be truncated";
                return if self.selector.is_open() { Err(self.invalid(reason)) } else { Ok(None) };
            }
            let scanned = self.selector.scan(available);
            let count = scanned.map_or(available.len(), |(count, _)| count);
            if start.is_some() {
                let room = (MAX_RECORD_BYTES + 1).saturating_sub(self.element.len());
                self.element.extend_from_slice(&available[..count.min(room)]);
            }
            self.text.consume(count);
            match scanned.map(|(_, boundary)| boundary) {
                Some(JsonBoundary::Start) => start = Some((self.text.line, self.text.column)),
                Some(JsonBoundary::End) if self.element.len() > MAX_RECORD_BYTES => {
                    break Err(format!("the element is longer than {} MiB", MAX_RECORD_BYTES >> 20));
                }
                Some(JsonBoundary::End) => break std::str::from_utf8(&self.element).map_err(|_| NOT_UTF8.to_owned()),
                Some(JsonBoundary::NoArray) => {
                    break Err(format!("the document that ends here has no array {:?}; check --each", self.name));
                }
                Some(JsonBoundary::Invalid(reason)) => return Err(self.invalid(reason)),
                _ => {}
            }
        };
        let (line, column) = start.unwrap_or((self.text.line, self.text.column));
        Ok(Some(Record { line, column, json, original: &self.element, warnings: Vec::new() }))
    }

    fn invalid(&self, reason: &str) -> io::Error {
        let message = format!("line {}, column {}: {reason}", self.text.line, self.text.column + 1);
        io::Error::new(io::ErrorKind::InvalidData, message)
    }
}

/// Parses the value of `--each`: a dotted name, which may also be written as in jq (`.features[]`) or JSONPath.
pub(super) fn array_name(text: &str) -> Result<String, String> {
    let name = text.strip_prefix("$.").or(text.strip_prefix('.')).unwrap_or(text).replace("[]", "").replace("[*]", "");
    if name.is_empty() {
        return Err("expected the name of an array, such as features; a top-level array needs no --each".to_owned());
    }
    Ok(name)
}
