//! Encodes attributes that are already sorted, without comparing or validating them again.

use super::{CLASS_BOOL, CLASS_FLOAT, CLASS_INT, CLASS_STRING, CLASS_TIME, ENTRY_BYTES, HEADER_BYTES, Header};
use super::{Event, EventError, RawText, RawValue};
use crate::{Limit, LimitExceeded, Limits};
use std::cmp::Ordering;

/// Fills the buffer of one event. The caller guarantees that the names are valid and strictly ascending, and pushes
/// exactly the attributes that it has announced.
pub(crate) struct SortedEncoder {
    bytes: Vec<u8>,
    next_entry: usize,
    text_start: usize,
    text_end: usize,
}

impl SortedEncoder {
    /// Starts an event of `count` attributes, whose names and strings have `text` bytes, and `payload` bytes of payload.
    pub(crate) fn new(count: usize, text: usize, payload: usize, limits: &Limits) -> Result<Self, LimitExceeded> {
        limits.check(Limit::Attributes, count)?;
        limits.check(Limit::Payload, payload)?;
        limits.check(Limit::AttributeData, count * ENTRY_BYTES + text)?;
        let text_start = HEADER_BYTES + count * ENTRY_BYTES;
        let mut bytes = vec![0; text_start + text + payload];
        bytes[..HEADER_BYTES].copy_from_slice(&Header { count, text, payload }.to_bytes());
        Ok(SortedEncoder { bytes, next_entry: HEADER_BYTES, text_start, text_end: text_start })
    }

    /// Appends an attribute. The casts cannot truncate, because the limits bound the offset and the length.
    #[inline(always)]
    pub(crate) fn push(&mut self, name: RawText<'_>, value: RawValue<'_>) {
        let start = (self.text_end - self.text_start) as u16;
        self.push_text(name);
        let (class, word) = match value {
            RawValue::Bool(value) => (CLASS_BOOL, value as u64),
            RawValue::Int(value) => (CLASS_INT, value as u64),
            RawValue::Float(value) => (CLASS_FLOAT, value.to_bits()),
            RawValue::Time(value) => (CLASS_TIME, value.0 as u64),
            RawValue::String(value) => {
                self.push_text(value);
                (CLASS_STRING, value.length() as u64)
            }
        };
        let entry = &mut self.bytes[self.next_entry..self.next_entry + ENTRY_BYTES];
        let [low, high] = start.to_le_bytes();
        entry[..4].copy_from_slice(&[low, high, name.length() as u8, class]);
        entry[4..].copy_from_slice(&word.to_le_bytes());
        self.next_entry += ENTRY_BYTES;
    }

    #[inline(always)]
    fn push_text(&mut self, text: RawText<'_>) {
        let rest = &mut self.bytes[self.text_end..];
        match (text.padded(), rest.first_chunk_mut()) {
            // The next text or the payload overwrites the padding.
            (Some(from), Some(to)) => *to = *from,
            _ => rest[..text.length()].copy_from_slice(text.as_bytes()),
        }
        self.text_end += text.length();
    }

    pub(crate) fn finish(mut self, payload: &[u8]) -> Event {
        self.bytes[self.text_end..].copy_from_slice(payload);
        Event { bytes: self.bytes.into() }
    }
}

impl Event {
    /// Returns an event with the attributes of both events and the given payload, within the default limits. This is
    /// much faster than a builder. The [shape](Event::SHAPE) of a document is not updated.
    ///
    /// ```
    /// # use enroute_filter::Event;
    /// let site = Event::builder().attribute("site", "roof").build()?;
    /// let reading = Event::builder().attribute("celsius", 21).build()?;
    /// assert_eq!(site.merged(&reading, b"")?.to_json(), r#"{"celsius":21,"site":"roof"}"#);
    /// # Ok::<(), enroute_filter::EventError>(())
    /// ```
    ///
    /// # Errors
    /// Returns [`EventError::DuplicateAttribute`] or [`EventError::Limit`].
    pub fn merged(&self, other: &Event, payload: &[u8]) -> Result<Event, EventError> {
        let (count, text) = (self.attribute_count() + other.attribute_count(), self.text().len() + other.text().len());
        let mut encoder = SortedEncoder::new(count, text, payload.len(), &Limits::default())?;
        let (mut left, mut right) = (self.raw_attributes(), other.raw_attributes());
        loop {
            let order = match (left.get(0), right.get(0)) {
                (Some(left), Some(right)) => left.name().as_bytes().cmp(right.name().as_bytes()),
                (Some(_), None) => Ordering::Less,
                (None, _) => Ordering::Greater,
            };
            let Some((name, value)) = (if order.is_lt() { left.next() } else { right.next() }) else {
                return Ok(encoder.finish(payload));
            };
            if order.is_eq() {
                return Err(EventError::DuplicateAttribute(name.to_str().to_owned()));
            }
            encoder.push(name, value);
        }
    }

    /// Returns all names and strings, concatenated.
    pub(crate) fn text(&self) -> &[u8] {
        self.parts().1
    }
}
