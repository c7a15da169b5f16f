//! Hashing for groups with an ordering key. All events with one value of the key go to one member, as long as the
//! members stay the same.
//!
//! This is rendezvous hashing: each member gets a score for each value, and the highest score owns it. When a member
//! joins or leaves, only its own values move.

use enroute_filter::{Event, ValueRef};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The hash of an event's value of an attribute. All events without the attribute assignment one hash.
pub(super) fn hash_key(event: &Event, attribute: &str) -> u64 {
    let hash = |class: u64, bytes: &[u8]| xxh3_64_with_seed(bytes, class);
    match event.expanded().get(attribute) {
        None => 0,
        Some(ValueRef::Bool(value)) => hash(1, &[value.into()]),
        // 1 and 1.0 hash alike.
        Some(ValueRef::Int(value)) => hash(2, &(value as f64).to_le_bytes()),
        Some(ValueRef::Float(value)) => hash(2, &value.to_le_bytes()),
        Some(ValueRef::String(value)) => hash(3, value.as_bytes()),
        Some(ValueRef::Time(value)) => hash(4, &value.0.to_le_bytes()),
    }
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
