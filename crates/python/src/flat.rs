//! Encodes a dict of scalars, the commonest kind of event, in the layouts of `event/mod.rs` and `json/shape.rs` in
//! `enroute-filter`.
//!
//! `EventBuilder` would allocate every name and string, which takes longer than all the rest of publishing. The layouts
//! are part of the protocol and cannot change, and `Event::from_bytes` validates the result.

use crate::encode::scalar;
use enroute_client::filter::Limit;
use enroute_client::{Event, Limits, ValueRef};
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyString};

const LAYOUT_VERSION: u8 = 1;
const HEADER_BYTES: usize = 12;
const ENTRY_BYTES: usize = 12;

struct Attribute<'a> {
    /// The first eight bytes of the name, which decide most comparisons.
    head: u64,
    name: &'a str,
    value: ValueRef<'a>,
    /// The index in the dict.
    member: usize,
}

/// Returns the event that the dict's JSON text would give. Returns `None` if the dict is not flat or is invalid.
pub(crate) fn event(dict: &Bound<'_, PyDict>) -> Option<Event> {
    let limits = Limits::default();
    limits.check(Limit::Attributes, dict.len()).ok()?;
    let items: Vec<_> = dict.iter().collect();
    let mut attributes = Vec::with_capacity(items.len() + 1);
    // For each member its key, and for an attribute also its position among the sorted names.
    let mut members = Vec::with_capacity(items.len());
    for (member, (key, value)) in items.iter().enumerate() {
        let name = key.cast::<PyString>().ok()?.to_str().ok().filter(|name| !name.ends_with(Event::ARRAY_SUFFIX))?;
        members.push((name, None));
        if !value.is_none() {
            attributes.push(Attribute { head: head(name), name, value: scalar(value).ok()??, member });
        }
    }
    attributes.sort_unstable_by_key(|attribute| (attribute.head, attribute.name));
    for (position, attribute) in attributes.iter().enumerate() {
        members[attribute.member].1 = Some(position);
    }
    let shape = shape(&members)?;
    let place = attributes.partition_point(|attribute| attribute.name < Event::SHAPE);
    attributes.insert(place, Attribute { head: 0, name: Event::SHAPE, value: ValueRef::String(&shape), member: 0 });
    Event::from_bytes(layout(&attributes, &limits)?.into(), &limits).ok()
}

fn head(name: &str) -> u64 {
    name.bytes().zip((0..8).rev()).fold(0, |head, (byte, place)| head | u64::from(byte) << (8 * place))
}

fn shape(members: &[(&str, Option<usize>)]) -> Option<String> {
    let mut shape = String::with_capacity(2 + 3 * members.len());
    shape.push('[');
    for (key, position) in members {
        if shape.len() > 1 {
            shape.push(',');
        }
        match position {
            Some(position) => push_number(&mut shape, *position),
            None => shape.push_str(&serde_json::to_string(key).ok()?),
        }
    }
    shape.push(']');
    Some(shape)
}

fn push_number(text: &mut String, number: usize) {
    if number >= 10 {
        push_number(text, number / 10);
    }
    text.push(char::from(b'0' + (number % 10) as u8));
}

/// Writes the header, the table and the text of attributes that are sorted by name.
fn layout(attributes: &[Attribute<'_>], limits: &Limits) -> Option<Vec<u8>> {
    let text_bytes = |attribute: &Attribute<'_>| attribute.name.len() + attribute.value.as_str().map_or(0, str::len);
    let (table, text) = (attributes.len() * ENTRY_BYTES, attributes.iter().map(text_bytes).sum::<usize>());
    limits.check(Limit::AttributeData, table + text).ok()?;
    let mut bytes = Vec::with_capacity(HEADER_BYTES + table + text);
    bytes.extend_from_slice(&[LAYOUT_VERSION, 0]);
    bytes.extend_from_slice(&u16::try_from(attributes.len()).ok()?.to_le_bytes());
    bytes.extend_from_slice(&u32::try_from(text).ok()?.to_le_bytes());
    // The length of the payload.
    bytes.extend_from_slice(&0_u32.to_le_bytes());
    let mut offset = 0;
    for attribute in attributes {
        let (class, word) = match attribute.value {
            ValueRef::Bool(flag) => (0, u64::from(flag)),
            ValueRef::Int(int) => (1, int.cast_unsigned()),
            ValueRef::Float(float) => (2, float.to_bits()),
            ValueRef::String(string) => (3, string.len() as u64),
            ValueRef::Time(time) => (4, time.0.cast_unsigned()),
        };
        bytes.extend_from_slice(&u16::try_from(offset).ok()?.to_le_bytes());
        bytes.extend_from_slice(&[u8::try_from(attribute.name.len()).ok()?, class]);
        bytes.extend_from_slice(&word.to_le_bytes());
        offset += text_bytes(attribute);
    }
    for attribute in attributes {
        bytes.extend_from_slice(attribute.name.as_bytes());
        if let ValueRef::String(string) = attribute.value {
            bytes.extend_from_slice(string.as_bytes());
        }
    }
    Some(bytes)
}
