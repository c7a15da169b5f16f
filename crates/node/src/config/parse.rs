//! Addresses, peer ids and other values in the forms that people write.

use crate::NodeConfig;
use enroute_client_core::SlowSubscriber;
use enroute_transport::{AddressError, parse_address, parse_peer_id};
use libp2p::{Multiaddr, PeerId};
use serde::de::value::{SeqAccessDeserializer, StrDeserializer};
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::marker::PhantomData;

pub(crate) fn addresses<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Multiaddr>, D::Error> {
    Ok(from.deserialize_seq(OneOrMore::<Parsed<Multiaddr>>(PhantomData))?.into_iter().map(|parsed| parsed.0).collect())
}

pub(crate) fn listen<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Multiaddr>, D::Error> {
    Ok(from.deserialize_seq(OneOrMore::<Listen>(PhantomData))?.into_iter().map(|listen| listen.0).collect())
}

pub(crate) fn peer_ids<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<PeerId>, D::Error> {
    Ok(Vec::<Parsed<PeerId>>::deserialize(from)?.into_iter().map(|parsed| parsed.0).collect())
}

/// The names that a file has for the policies for slow subscribers.
#[derive(Serialize, Deserialize)]
#[serde(remote = "SlowSubscriber", rename_all = "snake_case")]
pub(crate) enum SlowSubscriberNames {
    DropOldest,
    DropNewest,
    Disconnect,
    #[serde(rename = "block")]
    PushBack,
}

/// Writes a number of milliseconds with the unit that a file needs.
pub(crate) fn write_milliseconds<S: Serializer>(milliseconds: &u64, to: S) -> Result<S::Ok, S::Error> {
    if to.is_human_readable() {
        to.serialize_str(&format!("{milliseconds}ms"))
    } else {
        to.serialize_u64(*milliseconds)
    }
}

/// Reads a list of addresses, or a single one without brackets. TOML offers a string even if a list is asked for.
struct OneOrMore<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for OneOrMore<T> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an address in quotes, or a list of them")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Vec<T>, E> {
        Ok(vec![T::deserialize(StrDeserializer::<E>::new(text))?])
    }

    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<Vec<T>, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(list))
    }
}

/// One element of a list, parsed separately so that an error points at it.
struct Parsed<T>(T);

impl<'de> Deserialize<'de> for Parsed<Multiaddr> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        read(from, parse_address)
    }
}

impl<'de> Deserialize<'de> for Parsed<PeerId> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        read(from, parse_peer_id)
    }
}

/// An address to listen on.
struct Listen(Multiaddr);

impl<'de> Deserialize<'de> for Listen {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        read(from, NodeConfig::parse_listen).map(|parsed| Listen(parsed.0))
    }
}

fn read<'de, D: Deserializer<'de>, T>(
    from: D,
    parse: fn(&str) -> Result<T, AddressError>,
) -> Result<Parsed<T>, D::Error> {
    parse(&String::deserialize(from)?).map(Parsed).map_err(D::Error::custom)
}
