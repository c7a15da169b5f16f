//! The markers of an event, which show the members of its payload that its attributes may lack.

use super::MIN_EXPANDED_BYTES;
use crate::json::hidden::{is_marker, marked_member};
use crate::json::shape::DEAD_LETTER_PREFIX;
use crate::{Event, ValueRef};

const DEAD_LETTER_MARKER: &str = "failed.enroute.hidden";
/// A renamed field has this marker, whatever its name in the payload is.
const RENAMED_MARKER: &str = "enroute.hidden.payload";

pub(in crate::json) struct Marks<'e> {
    /// The prefix that the payload's fields have as attributes.
    pub(in crate::json) prefix: &'static str,
    /// The markers, or `None` if any member may be lacking.
    markers: Option<Vec<&'e str>>,
}

impl<'e> Marks<'e> {
    /// Returns `None` if the event has no marker.
    pub(in crate::json) fn of(event: &'e Event) -> Option<Marks<'e>> {
        let prefix = field_prefix(event)?;
        let markers: Vec<&str> = event
            .attributes_from(Event::HIDDEN)
            .map(|(name, _)| name.to_str())
            .filter(|name| is_marker(name.as_bytes()))
            .collect();
        // A dead letter may have lost attributes to the length of its prefix.
        let is_general = !prefix.is_empty() || markers.iter().any(|it| [Event::HIDDEN, RENAMED_MARKER].contains(it));
        Some(Marks { prefix, markers: (!is_general).then_some(markers) })
    }

    /// Returns `None` unless the event is [expandable](Event::is_expandable).
    pub(in crate::json) fn of_large(event: &'e Event) -> Option<Marks<'e>> {
        (event.as_bytes().len() >= MIN_EXPANDED_BYTES).then(|| Marks::of(event)).flatten()
    }

    /// Returns whether the attributes may lack the field that has this name in the payload.
    pub(in crate::json) fn covers(&self, name: &str) -> bool {
        self.markers.as_ref().is_none_or(|markers| {
            let member = marked_member(name);
            markers.iter().any(|marker| marker.get(Event::HIDDEN.len() + 1..) == Some(member))
        })
    }

    pub(super) fn markers(self) -> Vec<&'e str> {
        self.markers.unwrap_or_else(|| vec![Event::HIDDEN])
    }
}

/// Returns the prefix that the payload's fields have as attributes, if the event is marked.
pub(super) fn field_prefix(event: &Event) -> Option<&'static str> {
    let has_marker = |start| event.has_payload() && event.attributes_from(start).next().is_some();
    if has_marker(Event::HIDDEN) { Some("") } else { has_marker(DEAD_LETTER_MARKER).then_some(DEAD_LETTER_PREFIX) }
}

/// Returns the attribute that has a name after a prefix.
pub(in crate::json) fn attribute<'e>(event: &'e Event, prefix: &str, name: &str) -> Option<ValueRef<'e>> {
    if prefix.is_empty() { event.get(name) } else { event.get(&[prefix, name].concat()) }
}
