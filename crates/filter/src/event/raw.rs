//! Access to attributes as raw bytes, for indexes that read many events and can skip UTF-8 validation.

use super::{CLASS_BOOL, CLASS_FLOAT, CLASS_INT, CLASS_TIME, ENTRY_BYTES, Entry};
use crate::Timestamp;

/// The attributes of an event, sorted by name; see [`Event::raw_attributes`](crate::Event::raw_attributes).
#[derive(Clone, Debug)]
pub struct RawAttributes<'a> {
    pub(super) table: std::slice::Iter<'a, [u8; ENTRY_BYTES]>,
    /// The event's bytes, starting at the first name.
    pub(super) text: &'a [u8],
}

/// An attribute whose value is decoded on demand. See [`RawAttributes::lazily`].
#[derive(Clone, Copy, Debug)]
pub struct RawAttribute<'a> {
    entry: &'a [u8; ENTRY_BYTES],
    /// The event's bytes, starting at this attribute's name.
    rest: &'a [u8],
}

/// A [`ValueRef`](crate::ValueRef) that holds a string as bytes rather than as a `str`.
#[derive(Clone, Copy, Debug)]
pub enum RawValue<'a> {
    /// See [`Value::Bool`](crate::Value::Bool).
    Bool(bool),
    /// See [`Value::Int`](crate::Value::Int).
    Int(i64),
    /// See [`Value::Float`](crate::Value::Float).
    Float(f64),
    /// See [`Value::String`](crate::Value::String).
    String(RawText<'a>),
    /// See [`Value::Time`](crate::Value::Time).
    Time(Timestamp),
}

/// A name or string together with the bytes that follow it in memory, so that its start can be read in a single load.
#[derive(Clone, Copy, Debug)]
pub struct RawText<'a> {
    rest: &'a [u8],
    length: usize,
}

impl<'a> RawText<'a> {
    /// The size of the result of [`RawText::padded`].
    pub(crate) const PADDED_BYTES: usize = 16;

    /// Returns the first `length` bytes of `rest`, which must be UTF-8.
    #[inline(always)]
    pub(crate) fn prefix(rest: &'a [u8], length: usize) -> RawText<'a> {
        RawText { rest, length }
    }

    /// Returns a short text followed by arbitrary bytes. Copying a fixed size takes one move instead of a call.
    #[inline(always)]
    pub(crate) fn padded(self) -> Option<&'a [u8; RawText::PADDED_BYTES]> {
        self.rest.first_chunk().filter(|_| self.length <= RawText::PADDED_BYTES)
    }

    /// Returns the UTF-8 bytes.
    #[inline]
    pub fn as_bytes(self) -> &'a [u8] {
        self.rest.get(..self.length).unwrap_or_default()
    }

    /// Returns the text as a `str`. This validates the bytes again, in linear time.
    pub fn to_str(self) -> &'a str {
        super::utf8(self.as_bytes())
    }

    /// Returns the length in bytes.
    #[inline]
    pub fn length(self) -> usize {
        self.length
    }

    /// Returns the first 16 bytes as a little-endian number, padded with zeros.
    #[inline]
    pub fn head(self) -> u128 {
        const BYTES: usize = size_of::<u128>();
        /// For each length, the mask that selects that many bytes.
        const MASKS: [u128; BYTES + 1] = {
            let mut masks = [u128::MAX; BYTES + 1];
            let mut length = 0;
            while length < BYTES {
                masks[length] = (1 << (8 * length)) - 1;
                length += 1;
            }
            masks
        };
        let Some(bytes) = self.rest.first_chunk::<BYTES>() else {
            let mut bytes = [0; BYTES];
            bytes.iter_mut().zip(self.as_bytes()).for_each(|(to, from)| *to = *from);
            return u128::from_le_bytes(bytes);
        };
        u128::from_le_bytes(*bytes) & MASKS[self.length.min(BYTES)]
    }
}

impl<'a> From<&'a str> for RawText<'a> {
    fn from(text: &'a str) -> RawText<'a> {
        RawText { rest: text.as_bytes(), length: text.len() }
    }
}

impl<'a> RawAttributes<'a> {
    /// Returns the attribute at an index among the remaining ones.
    #[inline]
    pub fn get(&self, place: usize) -> Option<RawAttribute<'a>> {
        Some(RawAttribute::new(self.table.as_slice().get(place)?, self.text))
    }

    /// Iterates over the attributes without decoding their values.
    #[inline]
    pub fn lazily(self) -> impl ExactSizeIterator<Item = RawAttribute<'a>> {
        let RawAttributes { table, text } = self;
        table.map(move |entry| RawAttribute::new(entry, text))
    }
}

impl<'a> RawAttribute<'a> {
    #[inline]
    fn new(entry: &'a [u8; ENTRY_BYTES], text: &'a [u8]) -> RawAttribute<'a> {
        RawAttribute { entry, rest: text.get(Entry(entry).start()..).unwrap_or_default() }
    }

    /// Returns the attribute's name.
    #[inline]
    pub fn name(self) -> RawText<'a> {
        RawText { rest: self.rest, length: Entry(self.entry).name_length() }
    }

    /// Decodes the attribute's value.
    #[inline]
    pub fn value(self) -> RawValue<'a> {
        let entry = Entry(self.entry);
        let word = entry.word();
        match entry.class() {
            CLASS_BOOL => RawValue::Bool(word != 0),
            CLASS_INT => RawValue::Int(word as i64),
            CLASS_FLOAT => RawValue::Float(f64::from_bits(word)),
            CLASS_TIME => RawValue::Time(Timestamp(word as i64)),
            // Validation on construction leaves only the string type. The string follows the name.
            _ => {
                let rest = self.rest.get(entry.name_length()..).unwrap_or_default();
                RawValue::String(RawText { rest, length: word as usize })
            }
        }
    }
}

impl<'a> Iterator for RawAttributes<'a> {
    type Item = (RawText<'a>, RawValue<'a>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let attribute = RawAttribute::new(self.table.next()?, self.text);
        Some((attribute.name(), attribute.value()))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.table.size_hint()
    }
}

impl ExactSizeIterator for RawAttributes<'_> {}
