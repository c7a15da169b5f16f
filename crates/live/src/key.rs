//! The keys of rows.

use enroute_filter::{Event, Formula, Number, Timestamp, Value, ValueRef};
use triomphe::ThinArc;

const BOOL: u8 = 0;
const INT: u8 = 1;
const FLOAT: u8 = 2;
const STRING: u8 = 3;
const TIME: u8 = 4;
/// The key of a cleared topic's tombstone, which no row can have.
const TOPIC: u8 = 5;
/// The key that holds a stored table's definition, which no row can have either.
pub(crate) const DEFINITION: u8 = 6;

/// The longest key that is computed or read from a payload. Readers may receive the key as an attribute.
const MAX_DERIVED_BYTES: usize = 32 << 10;

/// The value of a key attribute, encoded as a type byte and the value's bytes. Values that are equal in a filter, such
/// as 7 and 7.0, are the same key. A number that filters see rounded is the string of its digits.
///
/// It is one shared pointer, since tables and readers hold millions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(pub(crate) ThinArc<(), u8>);

impl Key {
    /// Returns the key for a value, or `None` for NaN.
    pub fn new(value: ValueRef<'_>) -> Option<Key> {
        let mut bytes = Vec::new();
        encode(value, &mut bytes)?;
        Some(Key::encoded(&bytes))
    }

    /// Wraps the result of [`encode`].
    pub(crate) fn encoded(bytes: &[u8]) -> Key {
        Key(ThinArc::from_header_and_slice((), bytes))
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0.slice
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Key> {
        Key::new(decode(bytes)?)
    }

    /// Returns the key's value.
    pub fn to_value(&self) -> Value {
        // Every constructor encodes a value, so the fallback is unreachable.
        decode(self.as_bytes()).map_or(Value::Bool(false), ValueRef::to_value)
    }
}

/// Replaces the contents of `out` with the bytes of a key. Returns `None` for NaN.
pub(crate) fn encode(value: ValueRef<'_>, out: &mut Vec<u8>) -> Option<()> {
    let (kind, bytes): (u8, &[u8]) = match normalise(value)? {
        ValueRef::Bool(value) => (BOOL, &[value.into()]),
        ValueRef::Int(value) => (INT, &value.to_be_bytes()),
        ValueRef::Float(value) => (FLOAT, &value.to_be_bytes()),
        ValueRef::String(value) => (STRING, value.as_bytes()),
        ValueRef::Time(value) => (TIME, &value.0.to_be_bytes()),
    };
    out.clear();
    out.push(kind);
    out.extend_from_slice(bytes);
    Some(())
}

/// Encodes an event's key: the value of the expressions if there are any, and otherwise that of the attribute.
pub(crate) fn read(event: &Event, attribute: &str, expressions: &[Formula], out: &mut Vec<u8>) -> Option<()> {
    match expressions {
        [] => match event.get(attribute) {
            Some(ValueRef::Float(_)) | None => event.read_key(attribute, |value| encode(value, out))??,
            Some(value) => return encode(value, out),
        },
        [expression] => encode(expression.evaluate_key(event)?.as_ref(), out)?,
        // Every client can use a string as a key, so several values become the text of a JSON array.
        _ => {
            out.clear();
            out.push(STRING);
            for (index, expression) in expressions.iter().enumerate() {
                out.push(if index == 0 { b'[' } else { b',' });
                serde_json::to_writer(&mut *out, &normalise(expression.evaluate_key(event)?.as_ref())?).ok()?;
            }
            out.push(b']');
        }
    }
    (out.len() - 1 <= MAX_DERIVED_BYTES).then_some(())
}

pub(crate) fn of_topic(topic: &str) -> Vec<u8> {
    [&[TOPIC], topic.as_bytes()].concat()
}

/// The inverse of [`of_topic`].
pub(crate) fn to_topic(key: &Key) -> Option<&str> {
    std::str::from_utf8(key.as_bytes().strip_prefix(&[TOPIC])?).ok()
}

fn decode(bytes: &[u8]) -> Option<ValueRef<'_>> {
    Some(match bytes.split_first()? {
        (&BOOL, &[value]) => ValueRef::Bool(value != 0),
        (&INT, value) => ValueRef::Int(i64::from_be_bytes(value.try_into().ok()?)),
        (&FLOAT, value) => ValueRef::Float(f64::from_be_bytes(value.try_into().ok()?)),
        (&STRING, value) => ValueRef::String(std::str::from_utf8(value).ok()?),
        (&TIME, value) => ValueRef::Time(Timestamp(i64::from_be_bytes(value.try_into().ok()?))),
        _ => return None,
    })
}

/// Turns a whole float into an integer. Returns `None` for NaN, which is neither equal to itself nor ordered.
pub(crate) fn normalise(value: ValueRef<'_>) -> Option<ValueRef<'_>> {
    match value {
        ValueRef::Float(float) => Some(Number::from_f64(float)?.to_value()),
        value => Some(value),
    }
}
