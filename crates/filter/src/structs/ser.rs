//! Serialises structs into attributes.

use super::list::List;
use super::{Collected, ConvertError, Slot};
use crate::Value;
use crate::timestamp::NEWTYPE_NAME;
use serde::ser::{Serialize, SerializeMap, SerializeStruct, SerializeStructVariant, Serializer};

impl Slot<'_> {
    /// Serialises a nested field.
    fn put_field<T: Serialize + ?Sized>(&mut self, key: &str, value: &T) -> Result<(), ConvertError> {
        value.serialize(self.field(key)).map_err(|error| error.of(self.field(key).name.as_deref().unwrap_or_default()))
    }
}

fn refuse<T>(reason: &str) -> Result<T, ConvertError> {
    Err(ConvertError::new(reason))
}

macro_rules! scalars {
    ($($put:ident: $($method:ident $type:ty),*;)*) => {$($(
        fn $method(self, value: $type) -> Result<(), ConvertError> {
            self.$put(value)
        }
    )*)*};
}

impl<'a> Serializer for Slot<'a> {
    type Ok = ();
    type Error = ConvertError;
    type SerializeSeq = List<'a>;
    type SerializeTuple = List<'a>;
    type SerializeTupleStruct = List<'a>;
    type SerializeTupleVariant = List<'a>;
    type SerializeMap = Fields<'a>;
    type SerializeStruct = Fields<'a>;
    type SerializeStructVariant = Fields<'a>;

    scalars! {
        put: serialize_bool bool, serialize_f32 f32, serialize_f64 f64, serialize_str &str;
        put_integer: serialize_i8 i8, serialize_i16 i16, serialize_i32 i32, serialize_i64 i64, serialize_i128 i128, serialize_u8 u8,
            serialize_u16 u16, serialize_u32 u32, serialize_u64 u64, serialize_u128 u128;
    }

    fn is_human_readable(&self) -> bool {
        !self.is_time
    }

    fn serialize_char(self, value: char) -> Result<(), ConvertError> {
        self.put(value.to_string())
    }

    fn serialize_bytes(self, _: &[u8]) -> Result<(), ConvertError> {
        refuse("bytes cannot be an attribute; omit them with #[serde(skip)] and send them as the payload")
    }

    fn serialize_none(self) -> Result<(), ConvertError> {
        Ok(())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), ConvertError> {
        value.serialize(self)
    }

    fn serialize_unit(self) -> Result<(), ConvertError> {
        Ok(())
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<(), ConvertError> {
        Ok(())
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result<(), ConvertError> {
        self.put(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        mut self,
        name: &'static str,
        value: &T,
    ) -> Result<(), ConvertError> {
        self.is_time = name == NEWTYPE_NAME;
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        mut self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<(), ConvertError> {
        self.put_field(variant, value)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self::SerializeSeq, ConvertError> {
        Ok(List::new(self))
    }

    fn serialize_tuple(self, _: usize) -> Result<Self::SerializeTuple, ConvertError> {
        Ok(List::new(self))
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Self::SerializeTupleStruct, ConvertError> {
        Ok(List::new(self))
    }

    fn serialize_tuple_variant(
        mut self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Self::SerializeTupleVariant, ConvertError> {
        self.name = self.field(variant).name;
        Ok(List::new(self))
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Fields<'a>, ConvertError> {
        Ok(Fields { object: self, key: String::new() })
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Fields<'a>, ConvertError> {
        self.serialize_map(None)
    }

    fn serialize_struct_variant(
        mut self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Fields<'a>, ConvertError> {
        self.name = self.field(variant).name;
        self.serialize_map(None)
    }
}

/// Serialises the fields of a struct or map.
pub(super) struct Fields<'a> {
    object: Slot<'a>,
    /// The key of the next map value.
    key: String,
}

impl SerializeMap for Fields<'_> {
    type Ok = ();
    type Error = ConvertError;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), ConvertError> {
        let mut named = Collected::default();
        key.serialize(Slot::root(&mut named).field("key"))?;
        let Some((_, Value::String(key))) = named.event.attributes.pop() else {
            return refuse("map keys must be strings");
        };
        self.key = key;
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), ConvertError> {
        self.object.put_field(&self.key, value)
    }

    fn end(self) -> Result<(), ConvertError> {
        Ok(())
    }
}

impl SerializeStruct for Fields<'_> {
    type Ok = ();
    type Error = ConvertError;

    fn serialize_field<T: Serialize + ?Sized>(&mut self, key: &'static str, value: &T) -> Result<(), ConvertError> {
        self.object.put_field(key, value)
    }

    fn end(self) -> Result<(), ConvertError> {
        Ok(())
    }
}

impl SerializeStructVariant for Fields<'_> {
    type Ok = ();
    type Error = ConvertError;

    fn serialize_field<T: Serialize + ?Sized>(&mut self, key: &'static str, value: &T) -> Result<(), ConvertError> {
        SerializeStruct::serialize_field(self, key, value)
    }

    fn end(self) -> Result<(), ConvertError> {
        Ok(())
    }
}
