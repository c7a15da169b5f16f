//! Writes an event as JSON: flat, or as a document.

use super::array::{self, Parsed, push_json};
use super::hidden::is_marker;
use super::{Shown, shape};
use crate::{Event, Limit, RawText, RawValue as Scalar, ValueRef};
use serde::ser::{Serialize, SerializeMap, Serializer};
use serde_json::ser::{CompactFormatter, Formatter};
use serde_json::value::RawValue;
use std::fmt::Write;

/// An estimate of the punctuation and digits that a member needs besides its name and string.
const TYPICAL_MEMBER_BYTES: usize = 12;

impl Event {
    /// Serialises the attributes as one flat JSON object. Arrays are JSON arrays under their dotted names, and the
    /// [shape](Event::SHAPE) and the [markers](Event::HIDDEN) are omitted. Timestamps use RFC 3339, floats use the
    /// shortest form that round-trips, and NaN and infinities become null.
    ///
    /// The object also has what the publisher left to the payload: the other fields of a large document, the digits of a
    /// rounded number, and the text of a long message.
    pub fn to_json(&self) -> String {
        let mut json = Vec::new();
        self.write_json(&mut json);
        // Names and strings are UTF-8, and all else is ASCII.
        String::from_utf8(json).unwrap_or_default()
    }

    /// Appends the result of [`Event::to_json`] to a buffer. This is faster than serialising the event with serde_json,
    /// and gives the same bytes.
    pub fn write_json(&self, out: &mut Vec<u8>) {
        let supplement = self.supplement();
        if !supplement.is_empty() {
            // Its values are valid JSON, and writing to memory cannot fail.
            let _ = self.serialize_shown(&self.shown(&supplement), &mut serde_json::Serializer::new(out));
            return;
        }
        // One pass over all names and strings usually shows that each can be copied as it is.
        let is_plain = !needs_escapes(self.text());
        out.reserve(self.text().len() + TYPICAL_MEMBER_BYTES * self.attribute_count() + RawText::PADDED_BYTES);
        out.push(b'{');
        for (name, value) in self.raw_attributes() {
            if let Scalar::String(string) = value
                && (name.as_bytes().ends_with(b"[]") || name.as_bytes().ends_with(Event::SHAPE.as_bytes()))
                && self.write_structure(name.to_str(), string.to_str(), out)
            {
                continue;
            }
            if matches!(value, Scalar::Bool(_)) && is_marker(name.as_bytes()) {
                continue;
            }
            write_string(name, is_plain, out);
            out.push(b':');
            // Writing a scalar to memory cannot fail.
            match value {
                Scalar::String(value) => write_string(value, is_plain, out),
                Scalar::Int(value) => _ = CompactFormatter.write_i64(out, value),
                Scalar::Float(value) if value.is_finite() => _ = CompactFormatter.write_f64(out, value),
                Scalar::Float(_) => _ = CompactFormatter.write_null(out),
                Scalar::Bool(value) => _ = CompactFormatter.write_bool(out, value),
                Scalar::Time(value) => _ = serde_json::to_writer(&mut *out, &value),
            }
            out.push(b',');
        }
        out.pop_if(|last| *last == b',');
        out.push(b'}');
    }

    /// Writes an array as a member with its comma, or omits a shape. Returns `false` if the attribute is neither.
    fn write_structure(&self, name: &str, string: &str, out: &mut Vec<u8>) -> bool {
        let Some((name, text)) = self.as_array(name, ValueRef::String(string)) else {
            return shape::is_shape(self, name);
        };
        write_string(name.into(), false, out);
        out.push(b':');
        out.extend_from_slice(text.as_bytes());
        out.push(b',');
        true
    }

    /// Returns the event as a JSON object on one line. The result is the first of these that exists:
    ///
    /// 1. the document that the [shape](Event::SHAPE) describes;
    /// 2. the payload, if it is a JSON object;
    /// 3. the attributes, nested at the dots in their names unless the names collide.
    ///
    /// See [`Event::from_document`] for an example.
    pub fn to_document(&self) -> String {
        shape::restore(self, "").or_else(|| compact_object(&self.payload())).unwrap_or_else(|| {
            let mut document = String::new();
            let supplement = self.supplement();
            let all = self.shown(&supplement);
            self.write_nested(&all, &all, "", &mut document);
            document
        })
    }

    /// Returns the attributes without the shape and the markers.
    pub(crate) fn visible_attributes(&self) -> Vec<(&str, ValueRef<'_>)> {
        let marks = |name: &str, value| matches!(value, ValueRef::Bool(_)) && is_marker(name.as_bytes());
        self.attributes().filter(|&(name, value)| !shape::is_shape(self, name) && !marks(name, value)).collect()
    }

    /// Returns the name and text of the array that an attribute holds. An array whose name is also that of another
    /// attribute stays a string, because the output would have the key twice.
    pub(crate) fn as_array<'e>(&self, name: &'e str, value: ValueRef<'_>) -> Option<(&'e str, String)> {
        let name = name.strip_suffix(Event::ARRAY_SUFFIX).filter(|name| self.get(name).is_none())?;
        Some((name, array::checked(value.as_str()?)?))
    }

    /// Writes some of `all` values, whose names start with `prefix`, as an object. The length of names bounds the depth.
    fn write_nested(&self, all: &[Named<'_>], mut attributes: &[Named<'_>], prefix: &str, out: &mut String) {
        let has = |name: &str| all.binary_search_by_key(&name, |&(name, _)| name).is_ok();
        out.push('{');
        while let Some(&(name, value)) = attributes.first() {
            let is_free = |object: &&str| !has(object) && !has(&array::attribute_name(object));
            let dot = name[prefix.len()..].find('.').map(|dot| prefix.len() + dot);
            let object =
                dot.filter(|dot| *dot < Limit::AttributeName.default_maximum()).map(|dot| &name[..dot]).filter(is_free);
            let mut count = 1;
            if let Some(object) = object {
                let inner = &name[..=object.len()];
                count = attributes.iter().take_while(|(name, _)| name.starts_with(inner)).count();
                push_key(out, &object[prefix.len()..]);
                // A dead letter has the shape of its original under a prefix.
                match shape::restore(self, inner) {
                    Some(original) => out.push_str(&original),
                    None => self.write_nested(all, &attributes[..count], inner, out),
                }
            } else if let Shown::Attribute(value) = value
                && let Some((name, text)) = self.as_array(name, value)
            {
                push_key(out, &name[prefix.len()..]);
                out.push_str(&text);
            } else {
                push_key(out, &name[prefix.len()..]);
                match value {
                    Shown::Attribute(value) => push_value(out, value),
                    Shown::Json(json) => out.push_str(json),
                }
            }
            attributes = &attributes[count..];
        }
        out.push('}');
    }

    fn serialize_shown<S: Serializer>(&self, values: &[Named<'_>], serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(values.len()))?;
        for &(name, value) in values {
            match value {
                Shown::Json(json) => map.serialize_entry(name, &Parsed(json))?,
                Shown::Attribute(value) => match self.as_array(name, value) {
                    Some((name, text)) => map.serialize_entry(name, &Parsed(&text))?,
                    None => map.serialize_entry(name, &value)?,
                },
            }
        }
        map.end()
    }
}

type Named<'a> = (&'a str, Shown<'a>);

/// The loop has no early exit, so that the compiler can vectorise it.
fn needs_escapes(text: &[u8]) -> bool {
    text.iter().fold(false, |found, &byte| found | (byte < b' ') | (byte == b'"') | (byte == b'\\'))
}

/// Appends a JSON string. `is_plain` says that it is known to need no escapes.
#[inline(always)]
fn write_string(text: RawText<'_>, is_plain: bool, out: &mut Vec<u8>) {
    if !is_plain && needs_escapes(text.as_bytes()) {
        // Writing a string to memory cannot fail.
        let _ = serde_json::to_writer(out, text.to_str());
        return;
    }
    out.push(b'"');
    let end = out.len() + text.length();
    match text.padded() {
        Some(padded) => out.extend_from_slice(padded),
        None => out.extend_from_slice(text.as_bytes()),
    }
    out.truncate(end);
    out.push(b'"');
}

/// Starts a member of the object that is open at the end of `out`.
pub(super) fn push_key(out: &mut String, key: &str) {
    if !out.ends_with('{') {
        out.push(',');
    }
    push_value(out, ValueRef::String(key));
    out.push(':');
}

/// Appends a scalar as JSON. The most common ones need no temporary string.
pub(super) fn push_value(out: &mut String, value: ValueRef<'_>) {
    match value {
        ValueRef::String(text) if !needs_escapes(text.as_bytes()) => {
            out.push('"');
            out.push_str(text);
            out.push('"');
        }
        // Writing to a string cannot fail.
        ValueRef::Int(value) => _ = write!(out, "{value}"),
        _ => push_json(out, &value),
    }
}

/// Removes the white space from a JSON object. Returns `None` for any other bytes.
fn compact_object(bytes: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(bytes).ok()?.trim_start_matches('\u{feff}');
    let json = serde_json::from_str::<&RawValue>(text).ok()?.get();
    json.starts_with('{').then(|| array::tokens(json).collect())
}

/// Serialises the values as a flat map, like [`Event::to_json`]. Binary formats get the event's
/// wire encoding.
impl Serialize for Event {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if !serializer.is_human_readable() {
            return serializer.serialize_bytes(self.as_bytes());
        }
        self.serialize_shown(&self.shown(&self.supplement()), serializer)
    }
}

/// Serialises a bare scalar. A timestamp becomes an RFC 3339 string.
impl Serialize for ValueRef<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match *self {
            ValueRef::Bool(value) => serializer.serialize_bool(value),
            ValueRef::Int(value) => serializer.serialize_i64(value),
            ValueRef::Float(value) => serializer.serialize_f64(value),
            ValueRef::String(value) => serializer.serialize_str(value),
            ValueRef::Time(value) => value.serialize(serializer),
        }
    }
}
