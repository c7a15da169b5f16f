//! Finds the elements of an array inside JSON documents of any size.

use crate::window::{Position, Window};
use crate::{BrokenDocument, Flaw, Found};
use enroute_filter::{JsonBoundary, JsonSelector};
use std::task::Poll;

pub(crate) struct Elements {
    name: String,
    selector: JsonSelector,
}

impl Elements {
    pub(crate) fn new(name: &str) -> Elements {
        Elements { name: name.to_owned(), selector: JsonSelector::new(name) }
    }

    pub(crate) fn find(&mut self, window: &mut Window) -> Result<Poll<Option<Found>>, BrokenDocument> {
        let broken = |Position { line, column }, reason| Err(BrokenDocument { line, column, reason });
        while !window.rest().is_empty() {
            let (count, boundary) = self.selector.scan(window.rest()).unzip();
            window.consume(count.unwrap_or(window.rest().len()));
            let found = match boundary {
                Some(JsonBoundary::Start) => {
                    window.start_record();
                    None
                }
                Some(JsonBoundary::End) => window.take_record(),
                Some(JsonBoundary::NoArray) => {
                    Some(Found::without_text(window.position, Flaw::NoArray(self.name.clone())))
                }
                Some(JsonBoundary::Invalid(reason)) => return broken(window.position, reason),
                _ if window.is_too_long() => window.take_record(),
                _ => None,
            };
            if found.is_some() {
                return Ok(Poll::Ready(found));
            }
        }
        match (window.is_finished, self.selector.is_open()) {
            (false, _) => Ok(Poll::Pending),
            (true, false) => Ok(Poll::Ready(None)),
            (true, true) => broken(window.position, "the document is not closed: the input may be truncated"),
        }
    }
}

/// Parses the dotted name of an array, which may also be written as in jq (`.features[]`) or JSONPath.
pub fn array_name(text: &str) -> Result<String, String> {
    let name = text.strip_prefix("$.").or(text.strip_prefix('.')).unwrap_or(text).replace("[]", "").replace("[*]", "");
    if name.is_empty() {
        return Err("expected the name of an array, such as features; a top-level array needs no name".to_owned());
    }
    Ok(name)
}
