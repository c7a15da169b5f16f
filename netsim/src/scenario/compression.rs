//! The field `links.compression`.
//!
//! [`LinkSettings`] is a released exhaustive type, so it cannot grow. Like an [extension step](crate::compat), the
//! field therefore travels in a released list: as an entry of `each` whose first end has a reserved name.

use crate::{LinkPlan, LinkSettings};
use serde::de::value::{self, MapAccessDeserializer, StringDeserializer};
use serde::de::{DeserializeSeed, Error, MapAccess};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

const CARRIER: &str = "\0compression";

/// The brokers' setting `compression`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Compression {
    /// While the link is the bottleneck, and always at a metered broker.
    Auto,
    /// Always.
    On,
    /// Never.
    Off,
}

impl Compression {
    /// Its name in a scenario and in a broker's configuration.
    pub fn name(self) -> &'static str {
        match self {
            Compression::Auto => "auto",
            Compression::On => "on",
            Compression::Off => "off",
        }
    }
}

impl LinkSettings {
    /// The field `compression`, which selects the count of the bytes on the wire.
    #[doc(hidden)]
    pub fn compression(&self) -> Option<Compression> {
        let carrier = self.each.iter().find(|plan| plan.ends[0] == CARRIER)?;
        [Compression::Auto, Compression::On, Compression::Off].into_iter().find(|it| it.name() == carrier.ends[1])
    }

    /// The entries of `each` that are links.
    pub(crate) fn listed(&self) -> impl Iterator<Item = &LinkPlan> {
        self.each.iter().filter(|plan| plan.ends[0] != CARRIER)
    }
}

/// A table that is read without its field `compression`.
struct Without<A> {
    table: A,
    compression: Option<Compression>,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Without<A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, A::Error> {
        match self.table.next_key_seed(Key(seed))? {
            Some(Err(unused)) => {
                self.compression = Some(self.table.next_value()?);
                self.next_key_seed(unused)
            }
            key => Ok(key.and_then(Result::ok)),
        }
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.table.next_value_seed(seed)
    }
}

/// Reads a key, or returns the unused seed for `compression`. The error of an unknown key then keeps its line.
struct Key<K>(K);

impl<'de, K: DeserializeSeed<'de>> DeserializeSeed<'de> for Key<K> {
    type Value = Result<K::Value, K>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        match String::deserialize(deserializer)? {
            key if key == "compression" => Ok(Err(self.0)),
            key => match self.0.deserialize(StringDeserializer::<value::Error>::new(key)) {
                Ok(field) => Ok(Ok(field)),
                Err(unknown) => Err(D::Error::custom(format_args!("{unknown}, `compression`"))),
            },
        }
    }
}

/// Reads the table `links`.
pub(super) fn read_links<'de, A: MapAccess<'de>>(table: A) -> Result<LinkSettings, A::Error> {
    let mut table = Without { table, compression: None };
    let mut links = LinkSettings::deserialize(MapAccessDeserializer::new(&mut table))?;
    links.each.extend(table.compression.map(|it| LinkPlan::from([CARRIER, it.name()].map(str::to_owned))));
    Ok(links)
}

/// Writes the table `links`.
pub(super) fn write_links<S: Serializer>(links: &LinkSettings, serializer: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Written {
        compression: Compression,
        #[serde(flatten)]
        released: LinkSettings,
    }
    let Some(compression) = links.compression() else { return links.serialize(serializer) };
    let released = LinkSettings { each: links.listed().cloned().collect(), ..links.clone() };
    Written { compression, released }.serialize(serializer)
}
