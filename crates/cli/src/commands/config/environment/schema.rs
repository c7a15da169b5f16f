//! Lists the settings and their types by observing the code that deserializes them.
//!
//! A derived `Deserialize` tells its deserializer the field names of a struct and the type that it wants for each
//! field. [`Probe`] records that and aborts. No second list exists that a new setting could be missing from.

use super::super::PathSettings;
use enroute_node::{NodeConfig, Settings};
use serde::de::value::MapDeserializer;
use serde::de::{DeserializeOwned, Deserializer, Error, IntoDeserializer, Visitor};
use std::fmt;

/// The type of a setting, as far as it decides how a variable is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Type {
    Boolean,
    Integer,
    Float,
    Text,
    /// A number or a text, such as a size.
    Quantity,
    List,
    /// A table whose keys the user chooses.
    Map,
}

#[derive(Clone, Debug)]
pub(super) struct Setting {
    /// The enclosing tables, then the name.
    pub(super) path: Vec<&'static str>,
    pub(super) value_type: Type,
}

/// Every setting of a configuration file.
pub(super) fn settings() -> Vec<Setting> {
    // The type that holds the access rules is private to the node.
    let mut settings = vec![Setting { path: vec!["access", "rule"], value_type: Type::List }];
    collect::<NodeConfig>(Vec::new(), &mut settings);
    collect::<Settings>(Vec::new(), &mut settings);
    collect::<PathSettings>(Vec::new(), &mut settings);
    collect::<crate::commands::tables::Config>(Vec::new(), &mut settings);
    collect::<crate::commands::replicas::Config>(Vec::new(), &mut settings);
    #[cfg(feature = "gateway")]
    collect::<crate::commands::gateway::Config>(Vec::new(), &mut settings);
    settings
}

fn collect<T: DeserializeOwned>(path: Vec<&'static str>, settings: &mut Vec<Setting>) {
    match T::deserialize(Probe(&path)) {
        Err(Found::Value(value_type)) => settings.push(Setting { path, value_type }),
        Err(Found::Table(names)) => {
            for name in names {
                collect::<T>([&path[..], &[*name]].concat(), settings);
            }
        }
        Ok(_) | Err(Found::Nothing) => {}
    }
}

/// The result of a probe. It is an error, because only an error can end deserialization without a value.
#[derive(Debug)]
enum Found {
    Value(Type),
    Table(&'static [&'static str]),
    Nothing,
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl std::error::Error for Found {}

impl Error for Found {
    fn custom<T: fmt::Display>(_: T) -> Found {
        Found::Nothing
    }
}

/// A deserializer that follows a path of field names, and reports what is requested at its end.
struct Probe<'a>(&'a [&'static str]);

impl<'a> IntoDeserializer<'_, Found> for Probe<'a> {
    type Deserializer = Probe<'a>;

    fn into_deserializer(self) -> Probe<'a> {
        self
    }
}

macro_rules! report {
    ($value_type:ident: $($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Found> {
            Err(Found::Value(Type::$value_type))
        }
    )*};
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Found;

    report!(Boolean: deserialize_bool);
    report!(Integer: deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64);
    report!(Integer: deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64);
    report!(Float: deserialize_f32 deserialize_f64);
    report!(Text: deserialize_str deserialize_string);
    report!(List: deserialize_seq);
    report!(Map: deserialize_map);
    report!(Quantity: deserialize_any);

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Found> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Found> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Found> {
        let Some((name, rest)) = self.0.split_first() else { return Err(Found::Table(names)) };
        visitor.visit_map(MapDeserializer::new(std::iter::once((*name, Probe(rest)))))
    }

    serde::forward_to_deserialize_any! {
        char bytes byte_buf unit unit_struct tuple tuple_struct enum identifier ignored_any
    }
}
