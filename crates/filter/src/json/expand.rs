//! Gives filters the fields of a large document that only its payload has.
//!
//! The **expansion** of a [marked](super::hidden) event has its attributes and the other fields of its payload, under
//! the names that they would have in a small event. It keeps only the markers of values that remain hidden.
//!
//! 1. An attribute takes precedence over the payload.
//! 2. The payload supplies no [metadata](is_metadata), which brokers and gateways read from the attributes alone.
//! 3. The expansion depends only on the event's bytes, so all brokers agree on it.

use super::PayloadFields;
use super::hidden::{MAX_MARKERS, is_marker};
use super::payload::without_suffix;
use super::shape::DEAD_LETTER_PREFIX;
use crate::{Event, Limit, ValueRef};
use enroute_collections::Order;
use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::BTreeSet;

/// A shorter event has room for all fields among its attributes, so it is never searched for markers.
const MIN_EXPANDED_BYTES: usize = 8 << 10;
/// Beside the latest expansion, a thread keeps this many earlier ones, within [`MAX_CACHED_BYTES`].
const MAX_CACHED: usize = 7;
const MAX_CACHED_BYTES: usize = 4 << 20;
const DEAD_LETTER_MARKER: &str = "failed.enroute.hidden";

thread_local! {
    /// Events with their expansions, the latest last. Rights and several indexes test an event in turn.
    static RECENT: RefCell<Vec<(Event, Event)>> = const { RefCell::new(Vec::new()) };
}

impl Event {
    /// Returns the event as filters see it. The result may exceed the limits, and must not be sent or stored. This is
    /// internal to Enroute's crates.
    #[doc(hidden)]
    #[inline]
    pub fn expanded(&self) -> Cow<'_, Event> {
        if self.is_expandable() { Cow::Owned(cached(self)) } else { Cow::Borrowed(self) }
    }

    /// Returns whether a filter may have to parse the payload. This is internal to Enroute's crates.
    #[doc(hidden)]
    #[inline]
    pub fn is_expandable(&self) -> bool {
        self.as_bytes().len() >= MIN_EXPANDED_BYTES && field_prefix(self).is_some()
    }

    /// Returns whether the expansion is known to agree with the event about an attribute.
    pub(crate) fn is_settled(&self, name: &str) -> bool {
        !is_marker(name.as_bytes()) && (is_metadata(name) || self.get(name).is_some())
    }
}

/// Returns whether a name is that of an address, of one of its levels, or of an instruction to brokers.
pub(super) fn is_metadata(name: &str) -> bool {
    let is_level = |prefix| name.strip_prefix(prefix).is_some_and(|rest| without_suffix(rest).parse::<u8>().is_ok());
    name == "topic"
        || ["topic.l", "subject.l"].into_iter().any(is_level)
        || ["enroute.", "mqtt."].iter().any(|prefix| name.starts_with(prefix))
        || name.starts_with(char::is_control)
}

/// Returns the prefix that the payload's fields have as attributes, if the event is marked.
fn field_prefix(event: &Event) -> Option<&'static str> {
    let has_marker = |start| event.has_payload() && event.attributes_from(start).next().is_some();
    if has_marker(Event::HIDDEN) { Some("") } else { has_marker(DEAD_LETTER_MARKER).then_some(DEAD_LETTER_PREFIX) }
}

#[cold]
fn cached(event: &Event) -> Event {
    let look_up = |recent: &RefCell<Vec<(Event, Event)>>| {
        let mut recent = recent.borrow_mut();
        // The log and the queues copy an event, so its address may have changed.
        let same_address = recent.iter().rposition(|(it, _)| std::ptr::eq(&it.as_bytes()[..], &event.as_bytes()[..]));
        let expansion = match same_address.or_else(|| recent.iter().rposition(|(it, _)| it == event)) {
            Some(index) => recent.remove(index).1,
            None => expand(event),
        };
        let size = |(event, expansion): &(Event, Event)| event.as_bytes().len() + expansion.as_bytes().len();
        while recent.len() > MAX_CACHED || recent.iter().map(size).sum::<usize>() > MAX_CACHED_BYTES {
            recent.remove(0);
        }
        recent.push((event.clone(), expansion.clone()));
        expansion
    };
    // A thread that exits may have lost its storage.
    RECENT.try_with(look_up).unwrap_or_else(|_| expand(event))
}

/// The result has no payload, so it is its own expansion. If the payload is unreadable, it keeps all markers.
fn expand(event: &Event) -> Event {
    let attributes_only = || Event::oversized(&mut Vec::from_iter(event.attributes()));
    with_fields(event).or_else(attributes_only).unwrap_or_else(|| event.clone())
}

fn with_fields(event: &Event) -> Option<Event> {
    let (prefix, payload) = (field_prefix(event)?, PayloadFields::read(&event.payload())?);
    let attribute = |name: &str| if prefix.is_empty() { event.get(name) } else { event.get(&[prefix, name].concat()) };
    let (has_unknown, has_topic) = (payload.has_unknown(), attribute("topic.l1").is_some());
    let PayloadFields { values, mut hidden, scalars, objects: 1, .. } = payload else { return None };

    let mut fields = Vec::with_capacity(values.len());
    for (index, (mut name, value)) in values.into_iter().enumerate() {
        let own = attribute(&name);
        // A reader may have converted the field to a timestamp.
        if own == Some(value.as_ref()) || matches!(own, Some(ValueRef::Time(_))) || is_metadata(&name) {
            continue;
        }
        let array = name.strip_suffix(Event::ARRAY_SUFFIX);
        let poses_as_array = array.is_some() && index < scalars;
        if own.or_else(|| attribute(array?)).is_some() || has_topic && name.starts_with("topic.l") {
            name.insert_str(0, PayloadFields::RENAMED);
            if attribute(&name).is_some() {
                continue;
            }
        }
        if poses_as_array || name.is_empty() || prefix.len() + name.len() > Limit::AttributeName.default_maximum() {
            hidden.push(name);
        } else {
            name.insert_str(0, prefix);
            fields.push((name, value));
        }
    }

    fields.order_by(|a, b| a.0.cmp(&b.0));
    let (mut attributes, mut markers) = (Vec::with_capacity(fields.len()), BTreeSet::new());
    for same_name in fields.chunk_by(|a, b| a.0 == b.0) {
        let (name, value) = &same_name[0];
        if same_name[1..].iter().all(|(_, other)| other == value) {
            attributes.push((name.as_str(), value.as_ref()));
        } else {
            hidden.push(name[prefix.len()..].to_owned());
        }
    }
    for name in hidden.iter().filter(|name| !name.is_empty() && attribute(name).is_none()) {
        if markers.len() <= MAX_MARKERS {
            markers.insert([prefix, &Event::hidden_marker(name)].concat());
        }
    }
    if has_unknown || markers.len() > MAX_MARKERS {
        markers.insert([prefix, Event::HIDDEN].concat());
    }
    let is_resolved = |name: &str, value| value == ValueRef::Bool(false) && is_marker(name.as_bytes());
    attributes.extend(event.attributes().filter(|&(name, value)| !is_resolved(name, value) && !markers.contains(name)));
    attributes.extend(markers.iter().map(|marker| (marker.as_str(), ValueRef::Bool(true))));
    Event::oversized(&mut attributes)
}
