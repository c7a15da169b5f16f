//! Hashing for groups with an ordering key. All events with one value of the key go to one member, as long as the
//! members stay the same.
//!
//! This is rendezvous hashing: each member gets a score for each value, and the highest score owns it. When a member
//! joins or leaves, only its own values move.

use enroute_filter::{Event, ValueRef};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The hash of an event's value of an attribute. All events without the attribute share one hash.
pub(super) fn hash_key(event: &Event, attribute: &str) -> u64 {
    let hash = |class: u64, bytes: &[u8]| xxh3_64_with_seed(bytes, class);
    let of_value = |value: ValueRef<'_>| match value {
        ValueRef::Bool(value) => hash(1, &[value.into()]),
        // 1 and 1.0 hash alike.
        ValueRef::Int(value) if value as f64 as i128 == value.into() => hash(2, &(value as f64).to_le_bytes()),
        ValueRef::Int(value) => hash(5, &value.to_le_bytes()),
        ValueRef::Float(value) => hash(2, &value.to_le_bytes()),
        ValueRef::String(value) => hash(3, value.as_bytes()),
        ValueRef::Time(value) => hash(4, &value.0.to_le_bytes()),
    };
    event.read_key(attribute, of_value).unwrap_or(0)
}

/// The hash of a group's name, which is the same at all brokers.
pub(super) fn hash_group(group: &str) -> u64 {
    xxh3_64(group.as_bytes())
}

/// The highest score for a key among this many members at one location.
pub(super) fn highest_score(key: u64, place: u64, members: u32) -> u64 {
    (0..members).map(|member| score(key, place, member)).max().unwrap_or(0)
}

/// The score for a key of one member at a location.
#[inline]
pub(super) fn score(key: u64, place: u64, member: u32) -> u64 {
    let mut bytes = [0; 20];
    bytes[..8].copy_from_slice(&key.to_le_bytes());
    bytes[8..16].copy_from_slice(&place.to_le_bytes());
    bytes[16..].copy_from_slice(&member.to_le_bytes());
    xxh3_64(&bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn only_equal_numbers_are_one_key() {
        let hash = |id: &str| hash_key(&Event::from_document(&format!(r#"{{"id":{id}}}"#)).unwrap(), "id");
        let ids = "1 1.000000000000000001 9007199254740992 9007199254740993 18446744073709551557 18446744073709551558";
        assert_eq!(BTreeSet::from_iter(ids.split(' ').map(hash)).len(), 6);
        assert_eq!(hash("1"), hash("1.0"));
    }
}
