//! The lists inside a record, which convert each element to JSON as soon as it is decoded.
//!
//! An element may have two bytes, and a tree of decoded elements would take fifty times the size of the record.

use super::messages::{AnyValue, KeyValue, Kind};
use bytes::{Buf, BufMut};
use data_encoding::BASE64;
use prost::encoding::{DecodeContext, WireType, message};
use prost::{DecodeError, Message};
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;

/// The elements of an array, as JSON with commas between them.
pub(super) type Elements = List<AnyValue>;
/// Keys with their values. Each pair is a sized key, a tag and a sized value.
pub(super) type Pairs = List<KeyValue>;

/// The tags of a pair's value.
const ABSENT: u8 = 0;
const JSON: u8 = 1;
const MAP: u8 = 2;

/// A list of `E` in one buffer.
#[derive(Debug, Default)]
pub(super) struct List<E>(Vec<u8>, PhantomData<E>);

/// A message that a [`List`] can hold.
pub(super) trait Element: Message + Default {
    fn append_to(self, list: &mut Vec<u8>);
}

/// The value of a pair.
pub(super) enum Value<'p> {
    Absent,
    Json(&'p [u8]),
    Map(PairReader<'p>),
}

/// Iterates over [`Pairs`], in their order.
#[derive(Clone, Default)]
pub(super) struct PairReader<'p>(&'p [u8]);

impl Element for AnyValue {
    fn append_to(self, list: &mut Vec<u8>) {
        if !list.is_empty() {
            list.push(b',');
        }
        match self.kind {
            Some(kind) => write_kind(kind, list),
            None => list.extend_from_slice(b"null"),
        }
    }
}

impl Element for KeyValue {
    fn append_to(self, list: &mut Vec<u8>) {
        append_pair(&self.key, self.value.and_then(|value| value.kind), list);
    }
}

impl Pairs {
    pub(super) fn of<const N: usize>(pairs: [(&str, Option<Kind>); N]) -> Pairs {
        let mut list = Pairs::default();
        for (key, value) in pairs {
            append_pair(key, value, &mut list.0);
        }
        list
    }

    /// An absent list is empty.
    pub(super) fn read(list: Option<&Pairs>) -> PairReader<'_> {
        list.map(|list| PairReader(&list.0)).unwrap_or_default()
    }
}

/// A map stays a list of pairs, because it may become dotted names instead of an object.
fn append_pair(key: &str, value: Option<Kind>, list: &mut Vec<u8>) {
    append_sized(list, |list| list.extend_from_slice(key.as_bytes()));
    match value {
        None => {
            list.push(ABSENT);
            append_sized(list, |_| {});
        }
        Some(Kind::Map(map)) => {
            list.push(MAP);
            append_sized(list, |list| list.extend_from_slice(Pairs::read(map.values.as_ref()).0));
        }
        Some(kind) => {
            list.push(JSON);
            append_sized(list, |list| write_kind(kind, list));
        }
    }
}

/// Appends what `write` appends, after its length. The limit on a record keeps that far below 4 GiB.
fn append_sized(list: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let header = list.len();
    list.put_u32_le(0);
    let start = list.len();
    write(list);
    let length = (list.len() - start) as u32;
    list[header..start].copy_from_slice(&length.to_le_bytes());
}

impl<'p> Iterator for PairReader<'p> {
    type Item = (&'p str, Value<'p>);

    fn next(&mut self) -> Option<Self::Item> {
        let key = str::from_utf8(self.take_sized()?).ok()?;
        let tag = *self.0.split_off_first()?;
        let bytes = self.take_sized()?;
        let value = match tag {
            JSON => Value::Json(bytes),
            MAP => Value::Map(PairReader(bytes)),
            _ => Value::Absent,
        };
        Some((key, value))
    }
}

impl<'p> PairReader<'p> {
    fn take_sized(&mut self) -> Option<&'p [u8]> {
        let length = self.0.try_get_u32_le().ok()?;
        self.0.split_off(..length as usize)
    }

    /// Writes the pairs as an object with sorted keys. The last value of a repeated key wins.
    pub(super) fn write_object(self, json: &mut Vec<u8>) {
        let mut members = BTreeMap::new();
        members.extend(self);
        write_object(members, json, |value, json| match value {
            Value::Absent => json.extend_from_slice(b"null"),
            Value::Json(text) => json.extend_from_slice(text),
            Value::Map(pairs) => pairs.write_object(json),
        });
    }
}

pub(super) fn write_object<K: AsRef<str>, V>(
    members: BTreeMap<K, V>,
    json: &mut Vec<u8>,
    write_value: fn(V, &mut Vec<u8>),
) {
    json.push(b'{');
    for (index, (key, value)) in members.into_iter().enumerate() {
        if index > 0 {
            json.push(b',');
        }
        write_scalar(key.as_ref(), json);
        json.push(b':');
        write_value(value, json);
    }
    json.push(b'}');
}

fn write_kind(kind: Kind, json: &mut Vec<u8>) {
    match kind {
        Kind::Text(text) => write_scalar(String::from_utf8_lossy(&text), json),
        Kind::Bool(value) => write_scalar(value, json),
        Kind::Int(value) => write_scalar(value, json),
        Kind::Double(value) if value.is_nan() => write_scalar("NaN", json),
        Kind::Double(f64::INFINITY) => write_scalar("Infinity", json),
        Kind::Double(f64::NEG_INFINITY) => write_scalar("-Infinity", json),
        Kind::Double(value) => write_scalar(value, json),
        Kind::Array(array) => {
            json.push(b'[');
            json.extend_from_slice(&array.values.unwrap_or_default().0);
            json.push(b']');
        }
        Kind::Map(map) => Pairs::read(map.values.as_ref()).write_object(json),
        Kind::Binary(bytes) => write_scalar(BASE64.encode(&bytes), json),
    }
}

fn write_scalar(value: impl Serialize, json: &mut Vec<u8>) {
    // A scalar always serialises.
    let _ = serde_json::to_writer(json, &value);
}

/// A message declares its list as a `oneof`, because `prost` then calls these functions instead of filling a vector.
impl<E: Element> List<E> {
    pub(super) fn merge(
        list: &mut Option<List<E>>,
        _tag: u32,
        wire_type: WireType,
        input: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        let mut element = E::default();
        message::merge(wire_type, &mut element, input, context)?;
        element.append_to(&mut list.get_or_insert_default().0);
        Ok(())
    }

    /// The gateway only decodes records.
    pub(super) fn encode(&self, _output: &mut impl BufMut) {}

    pub(super) fn encoded_len(&self) -> usize {
        0
    }
}

impl<'de, E: Element + Deserialize<'de>> Deserialize<'de> for List<E> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<List<E>, D::Error> {
        from.deserialize_seq(List::<E>::default())
    }
}

impl<'de, E: Element + Deserialize<'de>> Visitor<'de> for List<E> {
    type Value = List<E>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a sequence")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut elements: A) -> Result<List<E>, A::Error> {
        while let Some(element) = elements.next_element::<E>()? {
            element.append_to(&mut self.0);
        }
        Ok(self)
    }
}
