//! Writes lists as the JSON text of array attributes.

use super::{ConvertError, Slot};
use crate::json::array::push_json;
use crate::{Limit, Limits};
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde::ser::{Serialize, SerializeSeq, SerializeTuple, SerializeTupleStruct, SerializeTupleVariant};
use std::fmt;

/// Serialises the elements of a list or tuple.
pub(super) struct List<'a> {
    slot: Slot<'a>,
    /// The elements so far, separated by commas.
    elements: String,
}

impl<'a> List<'a> {
    pub(super) fn new(slot: Slot<'a>) -> List<'a> {
        List { slot, elements: String::new() }
    }

    fn push<T: Serialize + ?Sized>(&mut self, element: &T) -> Result<(), ConvertError> {
        if !self.elements.is_empty() {
            self.elements.push(',');
        }
        self.elements.push_str(&serde_json::to_string(element).map_err(ConvertError::from_json)?);
        Limits::default().check(Limit::Payload, self.elements.len()).map_err(ConvertError::new)
    }
}

macro_rules! lists {
    ($($list:ident $method:ident),*) => {$(
        impl $list for List<'_> {
            type Ok = ();
            type Error = ConvertError;

            fn $method<T: Serialize + ?Sized>(&mut self, element: &T) -> Result<(), ConvertError> {
                self.push(element)
            }

            fn end(self) -> Result<(), ConvertError> {
                self.slot.put_array(&format!("[{}]", self.elements))
            }
        }
    )*};
}

lists! {
    SerializeSeq serialize_element, SerializeTuple serialize_element,
    SerializeTupleStruct serialize_field, SerializeTupleVariant serialize_field
}

/// Appends a deserialised value to a text as JSON. Unlike `serde_json::Value`, it keeps the order of keys.
pub(super) struct JsonText<'a> {
    pub(super) text: &'a mut String,
    /// The number of enclosing lists and maps.
    pub(super) depth: usize,
}

impl JsonText<'_> {
    fn open<E: Error>(&mut self, bracket: char) -> Result<(), E> {
        self.depth += 1;
        self.text.push(bracket);
        Limits::default().check(Limit::Nesting, self.depth).map_err(E::custom)
    }

    fn inner(&mut self) -> JsonText<'_> {
        JsonText { text: self.text, depth: self.depth }
    }

    /// Replaces the comma after the last member, if there is one.
    fn close(self, bracket: char) {
        if self.text.ends_with(',') {
            self.text.pop();
        }
        self.text.push(bracket);
    }
}

impl<'de> DeserializeSeed<'de> for JsonText<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

macro_rules! scalars {
    ($($method:ident $type:ty),*) => {$(
        fn $method<E>(self, value: $type) -> Result<(), E> {
            push_json(self.text, &value);
            Ok(())
        }
    )*};
}

impl<'de> Visitor<'de> for JsonText<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value that JSON can represent")
    }

    scalars!(visit_bool bool, visit_i64 i64, visit_u64 u64, visit_f64 f64, visit_str &str);

    fn visit_unit<E>(self) -> Result<(), E> {
        self.text.push_str("null");
        Ok(())
    }

    fn visit_none<E: Error>(self) -> Result<(), E> {
        self.visit_unit()
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut elements: A) -> Result<(), A::Error> {
        self.open('[')?;
        while elements.next_element_seed(self.inner())?.is_some() {
            self.text.push(',');
        }
        self.close(']');
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<(), A::Error> {
        self.open('{')?;
        while let Some(key) = map.next_key::<String>()? {
            push_json(self.text, &key);
            self.text.push(':');
            map.next_value_seed(self.inner())?;
            self.text.push(',');
        }
        self.close('}');
        Ok(())
    }
}
