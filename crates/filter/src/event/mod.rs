//! Events: attributes and a payload in one immutable buffer, which is also the wire encoding.
//!
//! The publisher encodes an event once. Each broker on the route validates the bytes once ([`Event::from_bytes`]),
//! keeps them unchanged and reads them in place. A given set of attributes and payload has exactly one encoding.
//!
//! # Layout, version 1
//!
//! All integers are little-endian.
//!
//! | bytes | content |
//! | --- | --- |
//! | 1 | version: 1 |
//! | 1 | zero |
//! | 2 | number of attributes, n |
//! | 4 | length of the text, t |
//! | 4 | length of the payload, p |
//! | 12 n | the table: one entry per attribute, strictly ascending by name |
//! | t | the text, UTF-8: each attribute's name, followed by its value if that is a string |
//! | p | the payload |
//!
//! A table entry:
//!
//! | bytes | content |
//! | --- | --- |
//! | 2 | offset of the name in the text, which must equal the end of the previous attribute |
//! | 1 | length of the name, at least 1 |
//! | 1 | type of the value: 0 bool, 1 integer, 2 float, 3 string, 4 time |
//! | 8 | the value, by type: 0 or 1; i64; bits of the f64; length of the string; i64 nanoseconds since the epoch |
//!
//! Entries have a fixed size, which allows binary search for one attribute and a linear scan of all. Offsets fit in two
//! bytes because the table and the text together are at most 64 KiB.

use crate::{Limit, LimitExceeded, Limits, Timestamp, Value, ValueRef};
use bytes::Bytes;
use enroute_collections::Order;
use std::cmp::Ordering;
use std::fmt;

mod oversized;
mod raw;
mod sorted;
#[cfg(test)]
mod tests;

pub use raw::{RawAttribute, RawAttributes, RawText, RawValue};
pub(crate) use sorted::SortedEncoder;

const VERSION: u8 = 1;
const HEADER_BYTES: usize = 12;
/// Size of a table entry, which is an attribute's overhead in addition to its name and string.
pub(crate) const ENTRY_BYTES: usize = 12;

/// An event with more attributes than this is wide; see [`Event::is_wide`].
const WIDE_THRESHOLD: usize = 256;

const CLASS_BOOL: u8 = 0;
const CLASS_INT: u8 = 1;
const CLASS_FLOAT: u8 = 2;
const CLASS_STRING: u8 = 3;
const CLASS_TIME: u8 = 4;

/// A published message: typed attributes and an opaque payload in one immutable, validated buffer. Cloning is cheap.
///
/// Two events are equal if their bytes are equal, so values are compared bit by bit.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Event {
    bytes: Bytes,
}

/// Builds an event from attributes and a payload. See [`Event::builder`].
#[derive(Clone, Debug, Default)]
pub struct EventBuilder {
    pub(crate) attributes: Vec<(String, Value)>,
    payload: Bytes,
    /// The number of attributes that were copied from an event with a shape.
    shaped: Option<usize>,
}

/// The error returned when an event cannot be built or decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EventError {
    /// An attribute was set twice.
    #[error("attribute {0:?} is set twice")]
    DuplicateAttribute(String),
    /// An attribute name is empty.
    #[error("an attribute has an empty name")]
    EmptyName,
    /// The event exceeds a limit.
    #[error(transparent)]
    Limit(#[from] LimitExceeded),
    /// The bytes are not a valid encoded event.
    #[error("malformed event: {0}")]
    Malformed(&'static str),
}

impl Event {
    /// Returns a builder for an empty event.
    pub fn builder() -> EventBuilder {
        EventBuilder::default()
    }

    /// Validates untrusted bytes against the event layout and `limits`, and keeps them without copying. This takes
    /// linear time in the attribute data and does not allocate.
    ///
    /// # Errors
    /// Returns [`EventError::Malformed`] or [`EventError::Limit`].
    #[inline(always)]
    pub fn from_bytes(bytes: Bytes, limits: &Limits) -> Result<Event, EventError> {
        check(&bytes, limits)?;
        Ok(Event { bytes })
    }

    /// Creates an event from borrowed attributes in any order, which it sorts in place. Unlike a builder, this allocates
    /// only the event.
    ///
    /// # Errors
    /// See [`EventBuilder::build`].
    pub fn from_attributes(
        attributes: &mut [(&str, ValueRef<'_>)],
        payload: &[u8],
        limits: &Limits,
    ) -> Result<Event, EventError> {
        Event::encode(attributes, payload, limits)
    }

    /// Searches the names and strings of an encoding without validating it, to rule an event out before decoding it. The
    /// first byte of `needle` should be rare.
    #[inline]
    pub fn peek_for_text(bytes: &[u8], needle: &str) -> bool {
        let Some((header, rest)) = bytes.split_first_chunk() else { return false };
        let Header { count, text, .. } = Header::read(header);
        let text = rest.get(count * ENTRY_BYTES..).and_then(|rest| rest.get(..text)).unwrap_or_default();
        let is_at = |start: usize| text[start..].starts_with(needle.as_bytes());
        needle.bytes().next().is_none_or(|first| memchr::memchr_iter(first, text).any(is_at))
    }

    /// Returns the wire encoding.
    pub fn as_bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Copies the event into its own allocation. A decoded event may be a slice of a much larger read buffer, and would
    /// keep that whole buffer alive.
    #[must_use]
    pub fn unshared(&self) -> Event {
        Event { bytes: Bytes::copy_from_slice(&self.bytes) }
    }

    /// Returns the value of an attribute, if present. The cost is logarithmic in the number of attributes.
    pub fn get(&self, name: &str) -> Option<ValueRef<'_>> {
        let (table, text) = self.parts();
        let (mut low, mut high) = (0, table.len());
        while low < high {
            let middle = (low + high) / 2;
            let entry = Entry(&table[middle]);
            match text.get(entry.name()).unwrap_or_default().cmp(name.as_bytes()) {
                Ordering::Less => low = middle + 1,
                Ordering::Greater => high = middle,
                Ordering::Equal => {
                    return Some(entry.value(|range| utf8(text.get(range).unwrap_or_default())));
                }
            }
        }
        None
    }

    /// Iterates over the attributes, sorted by name in byte order.
    pub fn attributes(&self) -> Attributes<'_> {
        let (table, text) = self.parts();
        // Validating the whole text once is cheaper than validating each name and string.
        Attributes { table: table.iter(), text: utf8(text) }
    }

    /// Iterates over the attributes, sorted by name, without revalidating their strings. This is meant for indexes.
    #[inline]
    pub fn raw_attributes(&self) -> RawAttributes<'_> {
        let table = self.parts().0;
        let text = self.bytes.get(HEADER_BYTES + table.len() * ENTRY_BYTES..).unwrap_or_default();
        RawAttributes { table: table.iter(), text }
    }

    /// Iterates over the attributes whose names start with a prefix.
    pub(crate) fn attributes_from(&self, prefix: &str) -> impl Iterator<Item = (RawText<'_>, RawValue<'_>)> {
        let (table, text) = self.parts();
        let prefix = prefix.as_bytes();
        // The first byte usually decides, which saves a call of `memcmp`.
        let is_before = |name: &[u8]| name.first().cmp(&prefix.first()).then_with(|| name.cmp(prefix)).is_lt();
        let first = table.partition_point(|entry| is_before(text.get(Entry(entry).name()).unwrap_or_default()));
        let rest = RawAttributes { table: table[first..].iter(), text };
        rest.take_while(move |(name, _)| name.as_bytes().starts_with(prefix))
    }

    /// Returns whether the name of some attribute starts with this name and a dot.
    pub(crate) fn has_attribute_below(&self, name: &str) -> bool {
        let mut next_bytes =
            self.attributes_from(name).filter_map(|(attribute, _)| attribute.as_bytes().get(name.len()));
        next_bytes.find(|byte| **byte >= b'.') == Some(&b'.')
    }

    #[inline]
    pub(crate) fn payload_bytes(&self) -> &[u8] {
        let length = self.bytes.first_chunk().map_or(0, |header| Header::read(header).payload);
        self.bytes.get(self.bytes.len().wrapping_sub(length)..).unwrap_or_default()
    }

    #[inline]
    pub(crate) fn has_payload(&self) -> bool {
        self.bytes.first_chunk().is_some_and(|header| Header::read(header).payload > 0)
    }

    /// Returns the number of attributes.
    pub fn attribute_count(&self) -> usize {
        self.parts().0.len()
    }

    /// Returns whether the event has more than 256 attributes. Some brokers and clients reject such an event and close
    /// the session or link that carries it.
    #[inline]
    pub fn is_wide(&self) -> bool {
        self.attribute_count() > WIDE_THRESHOLD
    }

    /// Returns the payload, which shares the event's memory.
    pub fn payload(&self) -> Bytes {
        let (table, text) = self.parts();
        self.bytes.slice(HEADER_BYTES + table.len() * ENTRY_BYTES + text.len()..)
    }

    /// Returns a copy with the same attributes and a different payload. Use it to publish many events that differ only
    /// in their payloads.
    ///
    /// # Errors
    /// Returns [`EventError::Limit`] if the payload is too long.
    pub fn with_payload(&self, payload: &[u8], limits: &Limits) -> Result<Event, EventError> {
        limits.check(Limit::Payload, payload.len())?;
        let (table, text) = self.parts();
        let header = Header { count: table.len(), text: text.len(), payload: payload.len() };
        let mut bytes = Vec::with_capacity(HEADER_BYTES + table.len() * ENTRY_BYTES + text.len() + payload.len());
        bytes.extend_from_slice(&header.to_bytes());
        bytes.extend_from_slice(table.as_flattened());
        bytes.extend_from_slice(text);
        bytes.extend_from_slice(payload);
        Ok(Event { bytes: bytes.into() })
    }

    /// Returns a builder that starts with this event's attributes and payload. Attributes that are added to a
    /// [document](Event::from_document) become its last members.
    pub fn to_builder(&self) -> EventBuilder {
        let attributes = self.attributes().map(|(name, value)| (name.to_owned(), value.to_value())).collect();
        EventBuilder { attributes, payload: self.payload(), shaped: self.has_shape().then(|| self.attribute_count()) }
    }

    /// Returns the table and the text. The bytes were validated on construction, so the fallbacks are unreachable.
    #[inline]
    fn parts(&self) -> (&[[u8; ENTRY_BYTES]], &[u8]) {
        let Some((header, rest)) = self.bytes.split_first_chunk::<HEADER_BYTES>() else { return (&[], &[]) };
        let header = Header::read(header);
        let Some((table, rest)) = rest.split_at_checked(header.count * ENTRY_BYTES) else { return (&[], &[]) };
        (table.as_chunks::<ENTRY_BYTES>().0, rest.get(..header.text).unwrap_or_default())
    }

    /// Encodes attributes given in any order. Sorts `attributes` in place.
    pub(crate) fn encode(
        attributes: &mut [(&str, ValueRef<'_>)],
        payload: &[u8],
        limits: &Limits,
    ) -> Result<Event, EventError> {
        limits.check(Limit::Attributes, attributes.len())?;
        limits.check(Limit::Payload, payload.len())?;
        attributes.order_by_key(|&(name, _)| name);
        let mut text = 0;
        for (name, value) in attributes.iter() {
            limits.check(Limit::AttributeName, name.len())?;
            if name.is_empty() {
                return Err(EventError::EmptyName);
            }
            text += name.len() + if let ValueRef::String(string) = value { string.len() } else { 0 };
        }
        limits.check(Limit::AttributeData, attributes.len() * ENTRY_BYTES + text)?;
        if let Some(pair) = attributes.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            return Err(EventError::DuplicateAttribute(pair[0].0.to_owned()));
        }

        let mut bytes = Vec::with_capacity(HEADER_BYTES + attributes.len() * ENTRY_BYTES + text + payload.len());
        bytes.extend_from_slice(&Header { count: attributes.len(), text, payload: payload.len() }.to_bytes());
        let mut start = 0;
        for (name, value) in attributes.iter() {
            bytes.extend_from_slice(&entry(start, name, value));
            start += name.len() + if let ValueRef::String(string) = value { string.len() } else { 0 };
        }
        for (name, value) in attributes.iter() {
            bytes.extend_from_slice(name.as_bytes());
            if let ValueRef::String(string) = value {
                bytes.extend_from_slice(string.as_bytes());
            }
        }
        bytes.extend_from_slice(payload);
        Ok(Event { bytes: bytes.into() })
    }
}

impl fmt::Debug for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut map = f.debug_map();
        map.entries(self.attributes());
        let payload = self.payload().len();
        if payload > 0 {
            map.entry(&"payload bytes", &payload);
        }
        map.finish()
    }
}

impl EventBuilder {
    /// Sets an attribute. If a name is set twice, [`EventBuilder::build`] fails.
    #[must_use]
    pub fn attribute(mut self, name: impl Into<String>, value: impl Into<Value>) -> Self {
        self.attributes.push((name.into(), value.into()));
        self
    }

    /// Sets the payload.
    #[must_use]
    pub fn payload(mut self, payload: impl Into<Bytes>) -> Self {
        self.payload = payload.into();
        self
    }

    /// Encodes the event within the default limits.
    ///
    /// # Errors
    /// Returns [`EventError::DuplicateAttribute`], [`EventError::EmptyName`] or [`EventError::Limit`].
    pub fn build(self) -> Result<Event, EventError> {
        self.build_with(&Limits::default())
    }

    /// Encodes the event within the given limits.
    ///
    /// # Errors
    /// See [`EventBuilder::build`].
    pub fn build_with(mut self, limits: &Limits) -> Result<Event, EventError> {
        if let Some(copied) = self.shaped.filter(|copied| *copied < self.attributes.len()) {
            limits.check(Limit::Attributes, self.attributes.len())?;
            crate::json::extend_shape(&mut self.attributes, copied);
        }
        let mut attributes: Vec<_> =
            self.attributes.iter().map(|(name, value)| (name.as_str(), value.as_ref())).collect();
        Event::encode(&mut attributes, &self.payload, limits)
    }
}

/// An iterator over the attributes of an event, sorted by name. See [`Event::attributes`].
#[derive(Clone, Debug)]
pub struct Attributes<'a> {
    table: std::slice::Iter<'a, [u8; ENTRY_BYTES]>,
    text: &'a str,
}

impl<'a> Iterator for Attributes<'a> {
    type Item = (&'a str, ValueRef<'a>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let entry = Entry(self.table.next()?);
        let text = self.text;
        let name = text.get(entry.name()).unwrap_or_default();
        Some((name, entry.value(|range| text.get(range).unwrap_or_default())))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.table.size_hint()
    }
}

impl ExactSizeIterator for Attributes<'_> {}

/// The lengths at the start of an encoded event.
struct Header {
    count: usize,
    text: usize,
    payload: usize,
}

impl Header {
    fn read(bytes: &[u8; HEADER_BYTES]) -> Header {
        let [_, c2, c0, c1, t0, t1, t2, t3, p0, p1, p2, p3] = *bytes;
        Header {
            count: u32::from_le_bytes([c0, c1, c2, 0]) as usize,
            text: u32::from_le_bytes([t0, t1, t2, t3]) as usize,
            payload: u32::from_le_bytes([p0, p1, p2, p3]) as usize,
        }
    }

    /// The casts cannot truncate, because the limits bound all three lengths.
    fn to_bytes(&self) -> [u8; HEADER_BYTES] {
        let [c0, c1, c2, _] = (self.count as u32).to_le_bytes();
        let [t0, t1, t2, t3] = (self.text as u32).to_le_bytes();
        let [p0, p1, p2, p3] = (self.payload as u32).to_le_bytes();
        [VERSION, c2, c0, c1, t0, t1, t2, t3, p0, p1, p2, p3]
    }
}

/// One entry of the table.
struct Entry<'a>(&'a [u8; ENTRY_BYTES]);

impl Entry<'_> {
    /// Returns the offset of the name in the text.
    #[inline]
    fn start(&self) -> usize {
        if self.0[3] & oversized::FAR != 0 {
            std::hint::cold_path();
            return oversized::far_start(self.near_start(), self.0[3]);
        }
        self.near_start()
    }

    #[inline]
    fn near_start(&self) -> usize {
        u16::from_le_bytes([self.0[0], self.0[1]]) as usize
    }

    fn name(&self) -> std::ops::Range<usize> {
        self.start()..self.start() + self.name_length()
    }

    #[inline]
    fn name_length(&self) -> usize {
        self.0[2] as usize
    }

    #[inline]
    fn class(&self) -> u8 {
        self.0[3] & oversized::CLASS_MASK
    }

    #[inline]
    fn word(&self) -> u64 {
        let [.., a, b, c, d, e, f, g, h] = *self.0;
        u64::from_le_bytes([a, b, c, d, e, f, g, h])
    }

    /// Decodes the value. `string` resolves a range of the text.
    #[inline]
    fn value<'t>(&self, string: impl FnOnce(std::ops::Range<usize>) -> &'t str) -> ValueRef<'t> {
        let word = self.word();
        match self.class() {
            CLASS_BOOL => ValueRef::Bool(word != 0),
            CLASS_INT => ValueRef::Int(word as i64),
            CLASS_FLOAT => ValueRef::Float(f64::from_bits(word)),
            CLASS_TIME => ValueRef::Time(Timestamp(word as i64)),
            // Validation on construction leaves only the string type.
            _ => {
                let start = self.name().end;
                ValueRef::String(string(start..start.saturating_add(word as usize)))
            }
        }
    }
}

/// Encodes a table entry. The casts cannot truncate, because the limits bound the offset and the length.
fn entry(start: usize, name: &str, value: &ValueRef<'_>) -> [u8; ENTRY_BYTES] {
    let (class, word) = match *value {
        ValueRef::Bool(value) => (CLASS_BOOL, value as u64),
        ValueRef::Int(value) => (CLASS_INT, value as u64),
        ValueRef::Float(value) => (CLASS_FLOAT, value.to_bits()),
        ValueRef::String(value) => (CLASS_STRING, value.len() as u64),
        ValueRef::Time(value) => (CLASS_TIME, value.0 as u64),
    };
    let [s0, s1] = (start as u16).to_le_bytes();
    let [a, b, c, d, e, f, g, h] = word.to_le_bytes();
    [s0, s1, name.len() as u8, class, a, b, c, d, e, f, g, h]
}

/// Validates bytes against the layout in the module documentation.
fn check(bytes: &[u8], limits: &Limits) -> Result<(), EventError> {
    let malformed = |what| Err(EventError::Malformed(what));
    let Some((header, rest)) = bytes.split_first_chunk::<HEADER_BYTES>() else { return malformed("header cut short") };
    if header[0] != VERSION {
        return malformed("unknown version");
    }
    if header[1] != 0 {
        return malformed("reserved byte is not zero");
    }
    let Header { count, text, payload } = Header::read(header);
    limits.check(Limit::Attributes, count)?;
    limits.check(Limit::AttributeData, (count * ENTRY_BYTES).saturating_add(text))?;
    limits.check(Limit::Payload, payload)?;
    if rest.len() != count * ENTRY_BYTES + text + payload {
        return malformed("lengths do not add up");
    }
    let (table, rest) = rest.split_at(count * ENTRY_BYTES);
    check_table(table, text, rest, limits)
}

/// Validates the attributes. The first `text` bytes of `rest`, which follows the table, hold their names and strings.
fn check_table(table: &[u8], text: usize, rest: &[u8], limits: &Limits) -> Result<(), EventError> {
    let text = &rest[..text];
    if is_ascii(text) {
        return check_entries(table, text, rest, limits, |end| end <= text.len());
    }
    let characters = std::str::from_utf8(text).map_err(|_| EventError::Malformed("text is not UTF-8"))?;
    check_entries(table, text, rest, limits, |end| characters.is_char_boundary(end))
}

/// Like `<[u8]>::is_ascii`, but faster on short inputs.
#[inline(always)]
fn is_ascii(text: &[u8]) -> bool {
    let Some(last) = text.last_chunk::<16>() else { return text.is_ascii() };
    let all = text.as_chunks().0.iter().fold(u128::from_ne_bytes(*last), |all, part| all | u128::from_ne_bytes(*part));
    all & u128::from_ne_bytes([0x80; 16]) == 0
}

/// Validates the table entries. `is_boundary` returns whether a name or string may end at an offset in the text.
#[inline(always)]
fn check_entries(
    table: &[u8],
    text: &[u8],
    rest: &[u8],
    limits: &Limits,
    is_boundary: impl Fn(usize) -> bool,
) -> Result<(), EventError> {
    let malformed = |what| {
        std::hint::cold_path();
        Err(EventError::Malformed(what))
    };
    let (mut end, longest) = (0, limits.maximum(Limit::AttributeName));
    let (mut before, mut head_before): (&[u8], u64) = (&[], 0);
    for entry in table.as_chunks::<ENTRY_BYTES>().0 {
        let entry = Entry(entry);
        // The bits that an oversized event adds to the type make it unknown here.
        let (name, class) = (entry.near_start()..entry.near_start() + entry.name_length(), entry.0[3]);
        if entry.name_length() > longest {
            std::hint::cold_path();
            limits.check(Limit::AttributeName, name.len())?;
        }
        if name.start != end {
            return malformed("a name does not start where the attribute before ends");
        }
        end = name.end;
        if !is_boundary(end) {
            return malformed("a name reaches beyond the text or cuts a character");
        }
        // Comparing the first name with "" also rejects an empty name. The first eight bytes usually decide the order.
        let (name, head) = (&text[name.clone()], head(&rest[name.start..], name.len()));
        if head <= head_before && name <= before {
            return malformed("names are empty, unsorted or repeated");
        }
        (before, head_before) = (name, head);
        if matches!(class, CLASS_INT | CLASS_FLOAT) {
            continue;
        }
        match (class, entry.word()) {
            (CLASS_BOOL, 0 | 1) | (CLASS_TIME, _) => {}
            (CLASS_STRING, length) if length <= text.len() as u64 => {
                end += length as usize;
                if !is_boundary(end) {
                    return malformed("a string reaches beyond the text or cuts a character");
                }
            }
            (CLASS_BOOL, _) => return malformed("a bool is neither 0 nor 1"),
            (CLASS_STRING, _) => return malformed("a string reaches beyond the text"),
            (_, _) => return malformed("unknown class of value"),
        }
    }
    if end != text.len() { malformed("text that belongs to no attribute") } else { Ok(()) }
}

/// Returns the first eight bytes of a name, zero-padded, as an integer that sorts like the name. `from` may extend
/// beyond the name.
#[inline]
fn head(from: &[u8], length: usize) -> u64 {
    const BYTES: usize = size_of::<u64>();
    let Some(bytes) = from.first_chunk::<BYTES>() else {
        let mut bytes = [0; BYTES];
        bytes.iter_mut().zip(&from[..length.min(from.len())]).for_each(|(to, from)| *to = *from);
        return u64::from_be_bytes(bytes);
    };
    let bits = u64::from_be_bytes(*bytes);
    if length >= BYTES { bits } else { bits & !(u64::MAX >> (8 * length)) }
}

/// Converts bytes that are known to be UTF-8.
fn utf8(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap_or_default()
}
