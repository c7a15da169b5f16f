//! The bincode encoding of the signals that have more content than numbers.

use bincode::config::{Configuration, Limit, LittleEndian, Varint};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The most memory that a decoder may claim.
pub(crate) const MAX_CLAIM: usize = 32 << 20;
const CONFIGURATION: Configuration<LittleEndian, Varint, Limit<MAX_CLAIM>> =
    bincode::config::standard().with_limit::<MAX_CLAIM>();

pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    bincode::serde::encode_to_vec(value, CONFIGURATION).expect("writing to memory cannot fail")
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    Some(decode_first(bytes)?.0)
}

/// Decodes the value at the start of `bytes`, and returns the rest with it.
pub(super) fn decode_first<T: DeserializeOwned>(bytes: &[u8]) -> Option<(T, &[u8])> {
    let (value, used) = bincode::serde::decode_from_slice(bytes, CONFIGURATION).ok()?;
    Some((value, &bytes[used..]))
}
