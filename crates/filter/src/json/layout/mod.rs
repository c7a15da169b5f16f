//! The fast path for a stream of records that repeat their keys (docs/design/events-and-filters.md#reading-json).
//!
//! The general path parses, flattens, checks and sorts the keys of every record. This path does that once for each
//! key. It predicts the next key from the previous record, confirms it with one comparison, and places the value by the
//! key's rank among all names. Keys may be missing or in any order.
//!
//! The general path defines the result. This path accepts a record only if that result is an event without a warning
//! or a payload, and declines all others, so it has no errors of its own.

mod keys;
#[cfg(test)]
mod tests;

use super::array::{Canonical, push_json};
use super::tokens::{any_value, peek, plain_number, plain_string_end};
use super::{Flattener, JsonReader, Leaf, Strictness, Target};
use crate::event::SortedEncoder;
use crate::{Event, Limit, RawText, RawValue, Timestamp, ValueRef};
use keys::{KeyId, Keys, MAX_KEYS, ROOT, SHAPE};
use std::fmt::Write;

/// Longer records take the general path, which bounds the buffers here.
const MAX_RECORD_BYTES: usize = 64 << 10;
/// The number of records at the start that take the general path. Learning the keys of so few would not pay.
const INITIAL_PAUSE: u32 = 4;
/// The number of records that take the general path for each wasted attempt, if attempts keep failing.
const PAUSE_PER_FAILURE: u32 = 256;

/// Decides when the fast path is tried, so that input which does not suit it pays almost nothing.
#[derive(Clone, Debug)]
pub(super) struct FastPath {
    layout: Option<Box<Layout>>,
    /// The number of records until the next attempt.
    pause: u32,
    /// The number of consecutive attempts that were declined.
    declined: u32,
}

impl FastPath {
    pub(super) fn new() -> FastPath {
        FastPath { layout: None, pause: INITIAL_PAUSE, declined: 0 }
    }

    /// Reads a record, or returns `None` if the general path must. Every call must pass the same `reader`.
    pub(super) fn read(&mut self, reader: &JsonReader, text: &str, target: Target) -> Option<Event> {
        if text.len() > MAX_RECORD_BYTES {
            return None;
        }
        if self.pause > 0 {
            self.pause -= 1;
            return None;
        }
        let layout = self.layout.get_or_insert_with(|| Box::new(Layout::new()));
        let event = layout.read(reader, text, target);
        if event.is_some() {
            self.declined = 0;
        } else if layout.keys.len() == MAX_KEYS {
            // The keys keep changing. Starting again later adapts to a stream that has settled on other keys.
            self.pause = (layout.learning_records + 1) * PAUSE_PER_FAILURE;
            self.layout = None;
        } else {
            self.pause = self.declined;
            self.declined = PAUSE_PER_FAILURE.min(self.declined + 1);
        }
        event
    }
}

/// The known keys, and the buffers for one record.
#[derive(Clone, Debug)]
struct Layout {
    keys: Keys,
    /// The number of records that have added keys.
    learning_records: u32,
    /// The record's members in their order.
    members: Vec<(KeyId, Value)>,
    /// The record's strings that differ from their text: those with escapes, arrays and the shape.
    strings: String,
    /// For each rank that the record uses, the index in `members`.
    by_rank: [u16; MAX_KEYS],
}

/// The value of a member. Strings are ranges, so that the buffers can outlive the record.
#[derive(Clone, Copy, Debug)]
enum Value {
    Bool(bool),
    Int(i64),
    Float(f64),
    Time(Timestamp),
    /// The offset and length of a string in the record's text.
    Plain(u32, u32),
    /// The offset and length of a string in [`Layout::strings`].
    Stored(u32, u32),
    Null,
    /// The start of an object.
    Open,
    Close,
    /// An array, whose attribute is the next member.
    Array,
}

/// A set of ranks.
#[derive(Default)]
struct Ranks([u64; MAX_KEYS / 64]);

impl Ranks {
    /// Returns whether the rank is new.
    #[inline(always)]
    fn insert(&mut self, rank: u16) -> bool {
        let (word, bit) = (&mut self.0[usize::from(rank / 64)], 1 << (rank % 64));
        let is_new = *word & bit == 0;
        *word |= bit;
        is_new
    }

    /// Returns the number of lower ranks in the set.
    fn position(&self, rank: u16) -> u32 {
        let index = usize::from(rank / 64);
        let before: u32 = self.0[..index].iter().map(|word| word.count_ones()).sum();
        before + (self.0[index] & ((1 << (rank % 64)) - 1)).count_ones()
    }
}

impl Layout {
    fn new() -> Layout {
        let (members, strings) = Default::default();
        Layout { keys: Keys::new(), learning_records: 0, members, strings, by_rank: [0; MAX_KEYS] }
    }

    fn read(&mut self, reader: &JsonReader, text: &str, target: Target) -> Option<Event> {
        self.members.clear();
        self.strings.clear();
        let (b'{', start) = peek(text.as_bytes(), 0)? else { return None };
        let end = self.object(reader, text, start, ROOT, 1)?;
        if peek(text.as_bytes(), end).is_some() {
            return None;
        }
        self.learning_records += u32::from(self.keys.update_ranks());
        self.encode(reader, text, target)
    }

    /// Collects the members of the object whose brace is at `start`, and returns the offset of its end.
    fn object(&mut self, reader: &JsonReader, text: &str, start: usize, parent: KeyId, depth: usize) -> Option<usize> {
        reader.limits.check(Limit::Nesting, depth).ok()?;
        let bytes = text.as_bytes();
        let (first, mut at) = peek(bytes, start + 1)?;
        if first == b'}' {
            return Some(at + 1);
        }
        let mut id = ROOT;
        loop {
            id = match self.keys.predict(parent, id, &bytes[at..]) {
                Some(id) => id,
                None => self.keys.learn(parent, id, key_text(text, at)?, reader)?,
            };
            let key = self.keys.get(id);
            let (b':', colon) = peek(bytes, at + key.written.len())? else { return None };
            let (first, start) = peek(bytes, colon + 1)?;
            let common = match first {
                _ if key.is_time => None,
                b'-' | b'0'..=b'9' => match plain_number(text, start) {
                    Some((ValueRef::Int(int), end)) => Some((Value::Int(int), end)),
                    Some((ValueRef::Float(float), end)) => Some((Value::Float(float), end)),
                    Some(_) | None => None,
                },
                b'"' => plain_string_end(bytes, start + 1)
                    .map(|end| (Value::Plain(start as u32 + 1, (end - start - 1) as u32), end + 1)),
                _ => None,
            };
            let end = match common {
                Some((value, end)) => {
                    self.members.push((id, value));
                    end
                }
                None => self.other_value(reader, text, start, id, depth)?,
            };
            match peek(bytes, end)? {
                (b',', comma) => at = peek(bytes, comma + 1)?.1,
                (b'}', brace) => return Some(brace + 1),
                _ => return None,
            }
        }
    }

    /// Collects a value that is not a plain number or string, and returns the offset of its end.
    #[inline(never)]
    fn other_value(&mut self, reader: &JsonReader, text: &str, at: usize, id: KeyId, depth: usize) -> Option<usize> {
        let key = self.keys.get(id);
        let (id, value, end) = match text.as_bytes()[at..] {
            [b'n', b'u', b'l', b'l', ..] => (id, Value::Null, at + 4),
            [b't', b'r', b'u', b'e', ..] if !key.is_time => (id, Value::Bool(true), at + 4),
            [b'f', b'a', b'l', b's', b'e', ..] if !key.is_time => (id, Value::Bool(false), at + 5),
            [b'{', ..] => {
                self.members.push((id, Value::Open));
                (id, Value::Close, self.object(reader, text, at, id, depth + 1)?)
            }
            [b'[', ..] => {
                let raw = any_value(text, at)?;
                let array = Canonical::new(raw, depth, &reader.limits, None)
                    .ok()
                    .filter(|it| !it.is_altered() && !it.is_rounded())?;
                self.members.push((id, Value::Array));
                (self.keys.array_of(id, reader)?, self.store(&array.text), at + raw.len())
            }
            _ => {
                let (raw, mut walk) =
                    (any_value(text, at)?, Flattener::new(reader, None, Strictness::Lenient, Target::Event));
                let leaf = walk.leaf(key.name(), raw).ok()?;
                let value = match leaf.filter(|_| walk.fields.warnings.is_empty() && !walk.fields.needs_payload)? {
                    Leaf::Bool(value) => Value::Bool(value),
                    Leaf::Int(value) => Value::Int(value),
                    Leaf::Float(value) => Value::Float(value),
                    Leaf::Time(value) => Value::Time(value),
                    Leaf::String(value) => self.store(&value),
                };
                (id, value, at + raw.len())
            }
        };
        self.members.push((id, value));
        Some(end)
    }

    fn store(&mut self, string: &str) -> Value {
        self.strings.push_str(string);
        Value::Stored((self.strings.len() - string.len()) as u32, string.len() as u32)
    }

    /// Encodes the members, unless two have the same name or the event exceeds a limit.
    fn encode(&mut self, reader: &JsonReader, text: &str, target: Target) -> Option<Event> {
        let mut used = Ranks::default();
        let mut attributes = Ranks::default();
        let mut count = 0;
        let mut text_bytes = 0;
        for (index, &(id, value)) in self.members.iter().enumerate() {
            let key = self.keys.get(id);
            let string_bytes = match value {
                Value::Close => continue,
                _ if !used.insert(key.rank) => return None,
                Value::Null | Value::Open | Value::Array => continue,
                Value::Plain(_, length) | Value::Stored(_, length) => length as usize,
                Value::Bool(_) | Value::Int(_) | Value::Float(_) | Value::Time(_) => 0,
            };
            attributes.insert(key.rank);
            self.by_rank[usize::from(key.rank)] = index as u16;
            (count, text_bytes) = (count + 1, text_bytes + key.raw_name().length() + string_bytes);
        }
        if target == Target::Document {
            reader.limits.check(Limit::AttributeName, Event::SHAPE.len()).ok()?;
            let (rank, start) = (Some(self.keys.get(SHAPE).rank).filter(|it| used.insert(*it))?, self.strings.len());
            self.store_shape(&attributes)?;
            let length = self.strings.len() - start;
            attributes.insert(rank);
            self.by_rank[usize::from(rank)] = self.members.len() as u16;
            self.members.push((SHAPE, Value::Stored(start as u32, length as u32)));
            (count, text_bytes) = (count + 1, text_bytes + Event::SHAPE.len() + length);
        }

        let mut encoder = SortedEncoder::new(count, text_bytes, 0, &reader.limits).ok()?;
        for (index, mut word) in attributes.0.into_iter().enumerate().take(self.keys.len().div_ceil(64)) {
            while word != 0 {
                let (id, value) = self.members[usize::from(self.by_rank[64 * index + word.trailing_zeros() as usize])];
                let value = match value {
                    Value::Bool(value) => RawValue::Bool(value),
                    Value::Int(value) => RawValue::Int(value),
                    Value::Float(value) => RawValue::Float(value),
                    Value::Time(value) => RawValue::Time(value),
                    Value::Plain(start, length) => string(text, start, length),
                    Value::Stored(start, length) => string(&self.strings, start, length),
                    Value::Null | Value::Open | Value::Close | Value::Array => return None,
                };
                encoder.push(self.keys.get(id).raw_name(), value);
                word &= word - 1;
            }
        }
        Some(encoder.finish(&[]))
    }

    /// Appends the record's [shape](super::shape) to the strings.
    fn store_shape(&mut self, attributes: &Ranks) -> Option<()> {
        let (shape, mut separator) = (&mut self.strings, "");
        shape.push('[');
        for &(id, value) in &self.members {
            let key = self.keys.get(id);
            match value {
                Value::Array => continue,
                Value::Close => shape.push(']'),
                Value::Null | Value::Open => {
                    shape.extend([separator, if matches!(value, Value::Open) { "[" } else { "" }]);
                    match key.written.contains('\\') {
                        true => push_json(shape, &serde_json::from_str::<String>(&key.written).ok()?),
                        false => shape.push_str(&key.written),
                    }
                }
                _ => write!(shape, "{separator}{}", attributes.position(key.rank)).ok()?,
            }
            separator = ",";
        }
        shape.push(']');
        Some(())
    }
}

#[inline(always)]
fn string(text: &str, start: u32, length: u32) -> RawValue<'_> {
    RawValue::String(RawText::prefix(&text.as_bytes()[start as usize..], length as usize))
}

/// Returns the key that starts at `at`, with its quotes.
fn key_text(text: &str, at: usize) -> Option<&str> {
    if text.as_bytes()[at] != b'"' {
        return None;
    }
    plain_string_end(text.as_bytes(), at + 1).map_or_else(|| any_value(text, at), |end| text.get(at..=end))
}
