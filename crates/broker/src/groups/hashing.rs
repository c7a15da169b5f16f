//! Groups whose members name an attribute: all events with one value of it go to one member, in order, as long as the members stay.
//!
//! Each member draws a number for each value, by a hash, and the highest has it. So if a member comes or goes, only what it has or had
//! changes hands.

use enroute_filter::{Event, ValueRef};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// What an event says of the attribute; one without it counts as having a value of its own.
pub(super) fn hash_key(event: &Event, attribute: &str) -> u64 {
    let hash = |class: u64, bytes: &[u8]| xxh3_64_with_seed(bytes, class);
    match event.get(attribute) {
        None => 0,
        Some(ValueRef::Bool(value)) => hash(1, &[value.into()]),
        // 1 and 1.0 are one number.
        Some(ValueRef::Int(value)) => hash(2, &(value as f64).to_le_bytes()),
        Some(ValueRef::Float(value)) => hash(2, &value.to_le_bytes()),
        Some(ValueRef::String(value)) => hash(3, value.as_bytes()),
        Some(ValueRef::Time(value)) => hash(4, &value.0.to_le_bytes()),
    }
}

/// A number for a group, the same at all brokers.
pub(super) fn hash_group(group: &str) -> u64 {
    xxh3_64(group.as_bytes())
}

/// The highest number that so many members at one place draw for a value.
pub(super) fn highest_score(key: u64, place: u64, members: u32) -> u64 {
    let draw = |member: u32| {
        let mut bytes = [0; 20];
        bytes[..8].copy_from_slice(&key.to_le_bytes());
        bytes[8..16].copy_from_slice(&place.to_le_bytes());
        bytes[16..].copy_from_slice(&member.to_le_bytes());
        xxh3_64(&bytes)
    };
    (0..members).map(draw).max().unwrap_or(0)
}
