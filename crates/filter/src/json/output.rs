//! Writes an event as JSON: flat, or as a document.

use super::array::{self, Parsed, push_json};
use super::shape;
use crate::{Event, ValueRef};
use serde::ser::{Serialize, SerializeMap, Serializer};
use serde_json::value::RawValue;

impl Event {
    /// Serialises the attributes as one flat JSON object. Arrays are JSON arrays under their dotted names, and the
    /// [shape](Event::SHAPE) is omitted. Timestamps use RFC 3339, floats use the shortest form that round-trips, and
    /// NaN and infinities become null.
    pub fn to_json(&self) -> String {
        // A map of JSON values under string keys always serialises.
        serde_json::to_string(self).unwrap_or_default()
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
            self.write_nested(&self.visible_attributes(), "", &mut document);
            document
        })
    }

    /// Returns the attributes without the shape.
    pub(crate) fn visible_attributes(&self) -> Vec<(&str, ValueRef<'_>)> {
        self.attributes().filter(|(name, _)| !shape::is_shape(self, name)).collect()
    }

    /// Returns the name and text of the array that an attribute holds. An array whose name is also that of another
    /// attribute stays a string, because the output would have the key twice.
    pub(crate) fn as_array<'e>(&self, name: &'e str, value: ValueRef<'_>) -> Option<(&'e str, String)> {
        let name = name.strip_suffix(Event::ARRAY_SUFFIX).filter(|name| self.get(name).is_none())?;
        Some((name, array::checked(value.as_str()?)?))
    }

    /// Writes sorted attributes, whose names start with `prefix`, as an object. The length of names bounds the depth.
    fn write_nested(&self, mut attributes: &[(&str, ValueRef<'_>)], prefix: &str, out: &mut String) {
        out.push('{');
        while let Some(&(name, value)) = attributes.first() {
            let is_free = |object: &&str| self.get(object).or(self.get(&array::attribute_name(object))).is_none();
            let object = name[prefix.len()..].find('.').map(|dot| &name[..prefix.len() + dot]).filter(is_free);
            let mut count = 1;
            if let Some(object) = object {
                let inner = &name[..=object.len()];
                count = attributes.iter().take_while(|(name, _)| name.starts_with(inner)).count();
                push_key(out, &object[prefix.len()..]);
                // A dead letter has the shape of its original under a prefix.
                match shape::restore(self, inner) {
                    Some(original) => out.push_str(&original),
                    None => self.write_nested(&attributes[..count], inner, out),
                }
            } else if let Some((name, text)) = self.as_array(name, value) {
                push_key(out, &name[prefix.len()..]);
                out.push_str(&text);
            } else {
                push_key(out, &name[prefix.len()..]);
                push_json(out, &value);
            }
            attributes = &attributes[count..];
        }
        out.push('}');
    }
}

/// Starts a member of the object that is open at the end of `out`.
pub(super) fn push_key(out: &mut String, key: &str) {
    if !out.ends_with('{') {
        out.push(',');
    }
    push_json(out, key);
    out.push(':');
}

/// Removes the white space from a JSON object. Returns `None` for any other bytes.
fn compact_object(bytes: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(bytes).ok()?.trim_start_matches('\u{feff}');
    let json = serde_json::from_str::<&RawValue>(text).ok()?.get();
    json.starts_with('{').then(|| array::tokens(json).collect())
}

/// Serialises the attributes as a flat map without the payload, like [`Event::to_json`]. Binary formats get the event's
/// wire encoding.
impl Serialize for Event {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if !serializer.is_human_readable() {
            return serializer.serialize_bytes(self.as_bytes());
        }
        let attributes = self.visible_attributes();
        let mut map = serializer.serialize_map(Some(attributes.len()))?;
        for (name, value) in attributes {
            match self.as_array(name, value) {
                Some((name, text)) => map.serialize_entry(name, &Parsed(&text))?,
                None => map.serialize_entry(name, &value)?,
            }
        }
        map.end()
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
