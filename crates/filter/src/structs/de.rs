//! Deserialises the values of an event into structs.

use super::ConvertError;
use crate::json::{Shown, array};
use crate::{Event, ValueRef};
use serde::de::value::{BorrowedStrDeserializer, MapAccessDeserializer, StrDeserializer};
use serde::de::{DeserializeSeed, Deserializer, MapAccess, Visitor};
use serde::forward_to_deserialize_any;

/// The names and strings of an event's attributes. A struct can borrow these, but not the values from the payload.
#[derive(Clone, Copy)]
pub(super) struct Source<'de>(pub(super) &'de str);

impl<'de> Source<'de> {
    fn borrow(self, part: &str) -> Option<&'de str> {
        let start = part.as_ptr().addr().checked_sub(self.0.as_ptr().addr())?;
        self.0.get(start..start + part.len())
    }
}

/// The sorted attributes of one nested object. Their names start with the object's name and a dot.
#[derive(Clone, Copy)]
struct Group<'v> {
    attributes: &'v [(&'v str, Shown<'v>)],
    /// Length of that common prefix.
    prefix: usize,
}

/// The value of a field, or the whole event.
pub(super) struct Field<'v, 'de> {
    content: Content<'v>,
    source: Source<'de>,
}

#[derive(Clone, Copy)]
enum Content<'v> {
    Value(ValueRef<'v>),
    /// The text of an array, or of a value that no attribute holds.
    Json(&'v str),
    Object(Group<'v>),
}

impl<'v, 'de> Field<'v, 'de> {
    /// Returns the root object of an event with these attributes.
    pub(super) fn event(attributes: &'v [(&'v str, Shown<'v>)], source: Source<'de>) -> Field<'v, 'de> {
        Field { content: Content::Object(Group { attributes, prefix: 0 }), source }
    }
}

impl<'v> Group<'v> {
    fn has(&self, name: &str) -> bool {
        self.attributes.binary_search_by(|(full, _)| full[self.prefix..].cmp(name)).is_ok()
    }

    /// Returns an attribute as a field with its full name. An array stays a string if the struct asks for it by the
    /// name of its attribute, or if another attribute has the array's name.
    fn field(&self, full: &'v str, value: Shown<'v>, fields: &[&str]) -> (&'v str, Content<'v>) {
        let value = match value {
            Shown::Attribute(value) => value,
            Shown::Json(json) => return (full, Content::Json(json)),
        };
        if let Some((name, text)) = full.strip_suffix(Event::ARRAY_SUFFIX).zip(value.as_str())
            && !fields.contains(&&full[self.prefix..])
            && !self.has(&name[self.prefix..])
            && array::checked(text).is_some()
        {
            return (name, Content::Json(text));
        }
        (full, Content::Value(value))
    }

    /// Returns the first field in `rest` as its full name, its value and the number of attributes it spans. The names
    /// in a struct's `fields` may contain dots.
    fn first_of(&self, rest: &'v [(&'v str, Shown<'v>)], fields: &[&str]) -> Option<(&'v str, Content<'v>, usize)> {
        let &(full, value) = rest.first()?;
        let (full, field) = self.field(full, value, fields);
        let name = &full[self.prefix..];
        let is_object = |field: &&&str| name.strip_prefix(**field).is_some_and(|more| more.starts_with('.'));
        let object = fields.iter().find(is_object).map(|field| field.len()).or_else(|| name.find('.'));
        match object.map(|length| &name[..length]) {
            Some(object)
                if !fields.contains(&name) && !self.has(object) && !self.has(&array::attribute_name(object)) =>
            {
                let prefix = self.prefix + object.len() + 1;
                let is_in = |(other, _): &&(&str, Shown<'_>)| other.get(..prefix) == full.get(..prefix);
                let count = rest.iter().take_while(is_in).count();
                Some((&full[..prefix - 1], Content::Object(Group { attributes: &rest[..count], prefix }), count))
            }
            Some(_) | None => Some((full, field, 1)),
        }
    }
}

/// Returns a deserialiser that lends no part of the text.
fn copying(json: &str) -> serde_json::Deserializer<serde_json::de::IoRead<&[u8]>> {
    serde_json::Deserializer::from_reader(json.as_bytes())
}

macro_rules! integers {
    ($($method:ident)*) => {$(
        /// Also accepts whole floats such as `3.0`.
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ConvertError> {
            match self.content {
                Content::Value(value) if let Some(integer) = value.as_i64() => visitor.visit_i64(integer),
                Content::Json(text) => copying(text).$method(visitor).map_err(ConvertError::from_json),
                Content::Value(_) | Content::Object(_) => self.deserialize_any(visitor),
            }
        }
    )*};
}

impl<'de> Deserializer<'de> for Field<'_, 'de> {
    type Error = ConvertError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ConvertError> {
        match self.content {
            Content::Value(ValueRef::Bool(value)) => visitor.visit_bool(value),
            Content::Value(ValueRef::Int(value)) => visitor.visit_i64(value),
            Content::Value(ValueRef::Float(value)) => visitor.visit_f64(value),
            Content::Value(ValueRef::String(value)) if let Some(value) = self.source.borrow(value) => {
                visitor.visit_borrowed_str(value)
            }
            Content::Value(ValueRef::String(value)) => visitor.visit_str(value),
            Content::Value(ValueRef::Time(value)) => visitor.visit_string(value.to_string()),
            Content::Json(text) if let Some(text) = self.source.borrow(text) => {
                serde_json::Deserializer::from_str(text).deserialize_any(visitor).map_err(ConvertError::from_json)
            }
            Content::Json(text) => copying(text).deserialize_any(visitor).map_err(ConvertError::from_json),
            Content::Object(group) => visitor.visit_map(Fields::of(group, self.source, &[])),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ConvertError> {
        match self.content {
            Content::Value(_) | Content::Json(_) => self.deserialize_any(visitor),
            Content::Object(group) => visitor.visit_map(Fields::of(group, self.source, fields)),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ConvertError> {
        match self.content {
            Content::Value(ValueRef::String(variant)) => visitor.visit_enum(StrDeserializer::new(variant)),
            Content::Value(_) | Content::Json(_) => Err(ConvertError::new("expected the name of a variant")),
            Content::Object(group) => {
                visitor.visit_enum(MapAccessDeserializer::new(Fields::of(group, self.source, &[])))
            }
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, ConvertError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ConvertError> {
        visitor.visit_some(self)
    }

    integers! {
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
    }

    forward_to_deserialize_any! {
        bool f32 f64 char str string bytes byte_buf unit unit_struct seq tuple tuple_struct map identifier ignored_any
    }
}

/// Iterates over the fields of an object.
struct Fields<'v, 'de> {
    group: Group<'v>,
    source: Source<'de>,
    rest: &'v [(&'v str, Shown<'v>)],
    fields: &'static [&'static str],
    /// The full name and the value that belong to the last key.
    next: Option<(&'v str, Content<'v>)>,
}

impl<'v, 'de> Fields<'v, 'de> {
    fn of(group: Group<'v>, source: Source<'de>, fields: &'static [&'static str]) -> Fields<'v, 'de> {
        Fields { group, source, rest: group.attributes, fields, next: None }
    }
}

impl<'de> MapAccess<'de> for Fields<'_, 'de> {
    type Error = ConvertError;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, ConvertError> {
        let Some((name, member, count)) = self.group.first_of(self.rest, self.fields) else { return Ok(None) };
        self.rest = &self.rest[count..];
        self.next = Some((name, member));
        let key = &name[self.group.prefix..];
        match self.source.borrow(key) {
            Some(key) => seed.deserialize(BorrowedStrDeserializer::new(key)).map(Some),
            None => seed.deserialize(StrDeserializer::new(key)).map(Some),
        }
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, ConvertError> {
        let Some((name, member)) = self.next.take() else {
            return Err(ConvertError::new("a value is asked for before its name"));
        };
        seed.deserialize(Field { content: member, source: self.source }).map_err(|error| error.of(name))
    }
}
