//! Conversion between events and Rust structs, through serde.
//!
//! Fields become attributes, nested structs are flattened to dotted names, and `None` means absent. A list, tuple or
//! set becomes an array attribute, with its elements as serde_json writes them. Only a [`Timestamp`](crate::Timestamp)
//! outside lists becomes a timestamp attribute.

mod de;
mod list;
mod ser;

use crate::json::array;
use crate::{Event, EventBuilder, EventError, JsonEvents, JsonReader, Limits, Timestamp, Value};
use de::{Field, Source};
use list::JsonText;
use serde::de::{Deserialize, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::ser::Serialize;
use std::fmt::{self, Display};

/// The error returned when a conversion between an event and a Rust value fails.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConvertError {
    /// The affected attribute, or an empty string if the error concerns the whole value.
    pub attribute: String,
    /// The cause.
    pub reason: String,
}

impl ConvertError {
    fn new(reason: impl Display) -> ConvertError {
        ConvertError { attribute: String::new(), reason: reason.to_string() }
    }

    /// Converts an error about the inside of an array. Its position would refer to a text that the caller never sees.
    fn from_json(error: serde_json::Error) -> ConvertError {
        ConvertError::new(crate::json::without_position(&error))
    }

    /// Sets the affected attribute, unless a more deeply nested call has already done so.
    fn of(mut self, attribute: &str) -> ConvertError {
        if self.attribute.is_empty() {
            attribute.clone_into(&mut self.attribute);
        }
        self
    }
}

impl Display for ConvertError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.attribute.is_empty() {
            write!(f, "{:?}: ", self.attribute)?;
        }
        f.write_str(&self.reason)
    }
}

impl std::error::Error for ConvertError {}

impl serde::ser::Error for ConvertError {
    fn custom<T: Display>(reason: T) -> ConvertError {
        ConvertError::new(reason)
    }
}

impl serde::de::Error for ConvertError {
    fn custom<T: Display>(reason: T) -> ConvertError {
        ConvertError::new(reason)
    }
}

impl From<EventError> for ConvertError {
    fn from(error: EventError) -> ConvertError {
        ConvertError::new(error)
    }
}

impl Event {
    /// Creates an event from the fields of a struct or the entries of a map. Nested values are
    /// flattened to dotted names. An enum is represented by the name of its variant, and the variant's fields are
    /// nested under that name. A list, tuple or set becomes an [array](Event::array), in which NaN and infinities are
    /// null.
    ///
    /// If attributes cannot hold the value, as with a long text or an integer beyond `i64`, its JSON becomes the payload.
    /// Filters and [`Event::deserialize`] read it from there.
    ///
    /// ```
    /// use enroute_filter::{Event, Timestamp};
    /// use serde::{Deserialize, Serialize};
    ///
    /// #[derive(Debug, PartialEq, Serialize, Deserialize)]
    /// struct Reading {
    ///     sensor: String,
    ///     wind: Wind,
    ///     at: Timestamp,
    ///     note: Option<String>,
    ///     tags: Vec<String>,
    /// }
    ///
    /// #[derive(Debug, PartialEq, Serialize, Deserialize)]
    /// struct Wind {
    ///     gust: f32,
    /// }
    ///
    /// let at = "2013-01-01T06:00:00Z".parse()?;
    /// let tags = vec!["roof".to_owned()];
    /// let reading = Reading { sensor: "s1".into(), wind: Wind { gust: 41.3 }, at, note: None, tags };
    /// let event = Event::from_serialize(&reading)?;
    /// assert_eq!(event.to_json(), r#"{"at":"2013-01-01T06:00:00Z","sensor":"s1","tags":["roof"],"wind.gust":41.3}"#);
    /// assert_eq!(event.deserialize::<Reading>()?, reading);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Fails if a field is a byte array, or the value has more than 1 MiB of JSON.
    pub fn from_serialize<T: Serialize + ?Sized>(value: &T) -> Result<Event, ConvertError> {
        let mut collected = Collected::default();
        value.serialize(Slot::root(&mut collected))?;
        let attributes = &collected.event.attributes;
        let mut borrowed = Vec::from_iter(attributes.iter().map(|(name, value)| (name.as_str(), value.as_ref())));
        match Event::encode(&mut borrowed, &[], &Limits::default()) {
            Ok(event) if collected.overflow.is_none() => return Ok(event),
            Ok(_) | Err(EventError::Limit(_)) => {}
            Err(error) => return Err(error.into()),
        }
        let times =
            attributes.iter().filter(|(_, value)| matches!(value, Value::Time(_))).map(|(name, _)| name.clone());
        let mut reader = JsonEvents::new(JsonReader { times: times.collect(), ..JsonReader::default() });
        let json = serde_json::to_string(value).map_err(ConvertError::from_json)?;
        Ok(reader.read(&json).map_err(ConvertError::new)?.event)
    }

    /// Deserialises the values that [`Event::to_json`] shows into a struct or another map-like type, ignoring unknown
    /// ones. A nested struct counts as missing if the event has none of its fields, so give it `#[serde(default)]` if
    /// all are optional. A string that only the payload has cannot be borrowed.
    ///
    /// # Errors
    /// Returns a [`ConvertError`] that names the missing or mistyped attribute.
    pub fn deserialize<'e, T: Deserialize<'e>>(&'e self) -> Result<T, ConvertError> {
        let supplement = self.supplement();
        let source = Source(str::from_utf8(self.text()).unwrap_or_default());
        T::deserialize(Field::event(&self.shown(&supplement), source))
    }
}

/// Human-readable formats are read as a nested or flat map, in which strings are never converted to timestamps (use
/// [`JsonReader`](crate::JsonReader) for that). Other formats are read as the event's wire encoding.
impl<'de> Deserialize<'de> for Event {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Event, D::Error> {
        if deserializer.is_human_readable() {
            deserializer.deserialize_map(EventVisitor)
        } else {
            deserializer.deserialize_byte_buf(EventVisitor)
        }
    }
}

struct EventVisitor;

impl<'de> Visitor<'de> for EventVisitor {
    type Value = Event;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an event: a map of attributes, or its bytes")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Event, A::Error> {
        let mut collected = Collected::default();
        Slot::root(&mut collected).visit_map(map)?;
        match collected.overflow {
            Some(value) => Err(serde::de::Error::custom(format!("{value} does not fit in a signed 64-bit integer"))),
            None => collected.event.build().map_err(serde::de::Error::custom),
        }
    }

    fn visit_bytes<E: serde::de::Error>(self, bytes: &[u8]) -> Result<Event, E> {
        self.visit_byte_buf(bytes.to_vec())
    }

    fn visit_byte_buf<E: serde::de::Error>(self, bytes: Vec<u8>) -> Result<Event, E> {
        Event::from_bytes(bytes.into(), &Limits::default()).map_err(E::custom)
    }
}

#[derive(Default)]
struct Collected {
    event: EventBuilder,
    /// The first integer that no attribute can hold.
    overflow: Option<String>,
}

/// The destination of a value: a named attribute, or the event itself.
struct Slot<'a> {
    name: Option<String>,
    collected: &'a mut Collected,
    /// Whether an integer is a [`Timestamp`].
    is_time: bool,
}

impl<'a> Slot<'a> {
    fn root(collected: &'a mut Collected) -> Slot<'a> {
        Slot { name: None, collected, is_time: false }
    }

    /// Returns the slot of a nested field.
    fn field(&mut self, key: &str) -> Slot<'_> {
        let name = self.name.as_ref().map_or_else(|| key.to_owned(), |name| format!("{name}.{key}"));
        Slot { name: Some(name), collected: self.collected, is_time: false }
    }

    fn put<E: serde::de::Error>(self, value: impl Into<Value>) -> Result<(), E> {
        let name = self.name.ok_or_else(|| E::custom("only a struct or a map can be converted to an event"))?;
        self.collected.event.attributes.push((name, value.into()));
        Ok(())
    }

    /// Stores the JSON text of a list.
    fn put_array<E: serde::de::Error>(mut self, json: &str) -> Result<(), E> {
        self.name = self.name.as_deref().map(array::attribute_name);
        self.put(array::canonical(json).map_err(E::custom)?)
    }

    fn put_integer<E: serde::de::Error>(self, value: impl TryInto<i64> + Copy + Display) -> Result<(), E> {
        let integer = value.try_into().unwrap_or_else(|_| {
            self.collected.overflow.get_or_insert_with(|| value.to_string());
            i64::MAX
        });
        if self.is_time { self.put(Timestamp(integer)) } else { self.put(integer) }
    }
}

impl<'de> DeserializeSeed<'de> for Slot<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Slot<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "one value for the attribute {:?}", self.name.as_deref().unwrap_or_default())
    }

    fn visit_bool<E: serde::de::Error>(self, value: bool) -> Result<(), E> {
        self.put(value)
    }

    fn visit_i64<E: serde::de::Error>(self, value: i64) -> Result<(), E> {
        self.put_integer(value)
    }

    fn visit_u64<E: serde::de::Error>(self, value: u64) -> Result<(), E> {
        self.put_integer(value)
    }

    fn visit_f64<E: serde::de::Error>(self, value: f64) -> Result<(), E> {
        self.put(value)
    }

    fn visit_str<E: serde::de::Error>(self, value: &str) -> Result<(), E> {
        self.put(value)
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_none<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, elements: A) -> Result<(), A::Error> {
        let mut json = String::new();
        JsonText { text: &mut json, depth: 1 }.visit_seq(elements)?;
        self.put_array(&json)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<(), A::Error> {
        while let Some(key) = map.next_key::<String>()? {
            map.next_value_seed(self.field(&key))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
