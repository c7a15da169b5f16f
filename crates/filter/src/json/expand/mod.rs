//! Gives filters the values that only the payload has: the fields of a large document, and a long text.
//!
//! The **expansion** of a [marked](super::hidden) event has its attributes and the other fields of its marked members,
//! under the names that they would have in a small event. It keeps only the markers of values that remain hidden. That
//! of a message with a long text has the text as `value`.
//!
//! 1. An attribute takes precedence over the payload.
//! 2. The payload supplies no [metadata](is_metadata), which brokers and gateways read from the attributes alone.
//! 3. The expansion depends only on the event's bytes, so all brokers agree on it.
//! 4. A filter gets only the part that it [reads](Read), and the rest of the payload is skipped.

mod additions;
mod cache;
mod marks;
mod wanted;

pub(super) use additions::Additions;
pub(super) use marks::{Marks, attribute};
pub use wanted::Read;

use super::PayloadFields;
use super::hidden::is_marker;
use super::payload::{has_first_key, without_suffix};
use crate::{Event, Value};
use std::borrow::Cow;
use wanted::Wanted;

/// A shorter event has room for all fields among its attributes, so it is never searched for markers.
const MIN_EXPANDED_BYTES: usize = 8 << 10;
/// Looking up a name takes about as long as parsing this many bytes.
const BYTES_PER_NAME: usize = 8;
/// The attributes that show a message from MQTT, from a bridge, or with a CloudEvent's data.
const SIGNS_OF_MESSAGE: [&str; 3] = ["topic.l1", "enroute.via", "specversion"];

impl Event {
    /// Returns the whole event as filters see it. The result may exceed the limits, and must not be sent or stored. It
    /// has only the attributes if the names and strings exceed 8 MiB. This is internal to Enroute's crates.
    #[doc(hidden)]
    #[inline]
    pub fn expanded(&self) -> Cow<'_, Event> {
        let whole = self.may_have_expansion().then(|| self.whole_expansion()).flatten();
        whole.map_or(Cow::Borrowed(self), Cow::Owned)
    }

    /// Returns an event that agrees with the expansion about these attributes and objects. This is internal to
    /// Enroute's crates.
    #[doc(hidden)]
    #[inline]
    pub fn expanded_for<'n>(&self, reads: impl IntoIterator<Item = Read<'n>>) -> Cow<'_, Event> {
        let part = self.may_have_expansion().then(|| self.partial_expansion(&mut reads.into_iter())).flatten();
        part.map_or(Cow::Borrowed(self), Cow::Owned)
    }

    /// The same for one attribute. This is internal to Enroute's crates.
    #[doc(hidden)]
    #[inline]
    pub fn expanded_at(&self, name: &str) -> Cow<'_, Event> {
        self.expanded_for([Read::Attribute(name)])
    }

    /// Returns whether a filter may have to parse the payload as JSON. This is internal to Enroute's crates.
    #[doc(hidden)]
    #[inline]
    pub fn is_expandable(&self) -> bool {
        self.as_bytes().len() >= MIN_EXPANDED_BYTES && marks::field_prefix(self).is_some()
    }

    /// Returns false if the lengths alone show that the event is its own expansion. This is internal to Enroute's crates.
    #[doc(hidden)]
    #[inline]
    pub fn may_have_expansion(&self) -> bool {
        self.payload_bytes().len() > PayloadFields::MAX_VALUE_BYTES || self.as_bytes().len() >= MIN_EXPANDED_BYTES
    }

    /// Returns [markers](Event::hidden_marker) for all names on which the expansion may differ from the attributes.
    /// [`Event::HIDDEN`] stands for any name. This is internal to Enroute's crates.
    #[doc(hidden)]
    pub fn unsettled_markers(&self) -> Vec<&str> {
        match Marks::of_large(self) {
            Some(marks) => marks.markers(),
            None if self.may_have_long_value() => vec!["enroute.hidden.value"],
            None => Vec::new(),
        }
    }

    /// Returns whether the payload never supplies an attribute. This is internal to Enroute's crates.
    #[doc(hidden)]
    pub fn is_metadata(name: &str) -> bool {
        is_metadata(name)
    }

    /// Returns whether the expansion is known to agree with the event about an attribute.
    pub(crate) fn is_settled(&self, name: &str) -> bool {
        !is_marker(name.as_bytes()) && (is_metadata(name) || self.get(name).is_some())
    }

    /// Returns the text of a message that is too long for an attribute. `prefix` is that of the message's attributes.
    pub(super) fn long_text(&self, prefix: &str) -> Option<Value> {
        let text = self.may_have_long_text(prefix).then(|| PayloadFields::text(self.payload_bytes()))??;
        let text = PayloadFields::of_json(text, &|_| false).err()?;
        (!text.is_empty() && !text.contains('\0')).then(|| PayloadFields::scalar(&text))
    }

    fn may_have_long_text(&self, prefix: &str) -> bool {
        let has = |name: &str| attribute(self, prefix, name).is_some();
        let Some(start) = self.payload_bytes().get(..=PayloadFields::MAX_VALUE_BYTES) else { return false };
        let is_json = || match start[0] {
            b'{' => start.utf8_chunks().next().is_some_and(|chunk| has_first_key(chunk.valid())),
            first => first == b'[' && has("value[]"),
        };
        SIGNS_OF_MESSAGE.into_iter().any(has) && !is_json()
    }

    fn may_have_long_value(&self) -> bool {
        self.may_have_long_text("") && ["value", "value[]"].into_iter().all(|name| self.get(name).is_none())
    }

    fn whole_expansion(&self) -> Option<Event> {
        if self.is_expandable() {
            cache::whole(self).or_else(|| Event::oversized(&mut Vec::from_iter(self.attributes())))
        } else {
            self.may_have_long_value().then(|| cache::whole(self)).flatten()
        }
    }

    #[inline(never)]
    fn partial_expansion<'n>(&self, mut reads: &mut dyn Iterator<Item = Read<'n>>) -> Option<Event> {
        let Some(marks) = Marks::of_large(self) else {
            let reads_text = (&mut reads).any(|read| read == Read::Attribute(PayloadFields::VALUE));
            return reads_text.then(|| self.whole_expansion()).flatten();
        };
        let mut wanted = Wanted::new(self, &marks);
        let mut reads = reads.peekable();
        wanted.extend(reads.by_ref().take(self.as_bytes().len() / BYTES_PER_NAME));
        if reads.peek().is_some()
            && let Some(whole) = cache::whole(self)
        {
            return Some(whole);
        }
        wanted.extend(reads);
        if wanted.is_empty() { None } else { wanted.expand() }
    }
}

/// Returns whether a name is that of an address, of one of its levels, or of an instruction to brokers.
#[inline]
pub(super) fn is_metadata(name: &str) -> bool {
    let is_level = |prefix| name.strip_prefix(prefix).is_some_and(|rest| without_suffix(rest).parse::<u8>().is_ok());
    match name.as_bytes().first() {
        Some(b't') => name == "topic" || is_level("topic.l"),
        Some(b's') => is_level("subject.l"),
        Some(b'e') => name.starts_with("enroute."),
        Some(b'm') => name.starts_with("mqtt."),
        Some(b' '..=b'~') => false,
        Some(_) | None => name.starts_with(char::is_control),
    }
}

/// The result has no payload, so it is its own expansion. Returns `None` if the payload supplies nothing, or too much.
fn expand_whole(event: &Event) -> Option<Event> {
    let Some(marks) = Marks::of_large(event) else {
        let text = event.long_text("")?;
        return Event::oversized(&mut Vec::from_iter(
            event.attributes().chain([(PayloadFields::VALUE, text.as_ref())]),
        ));
    };
    let payload = PayloadFields::read_members(event.payload_bytes(), &|name| marks.covers(name))?;
    Additions::of(event, marks.prefix, &payload)?.encode(event, true)
}
