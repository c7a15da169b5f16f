//! The retained messages in the ledger.

mod index;
mod map;
mod message;
mod notes;
mod packed;
#[cfg(test)]
mod tests;
mod tombstones;

pub(crate) use map::{ExpiryKey, RetainedMap, RetainedRecord, SourcePositions, fingerprint};
pub(crate) use message::{
    expiry, hidden_from_maps, is_deletion, retained_filter, retained_topic, stated_time, without_payload,
};
pub(crate) use notes::{Checked, Dependent, Note, ParentMap};
