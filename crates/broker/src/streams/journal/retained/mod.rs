//! The retained messages in the ledger.

mod index;
mod map;
mod message;

pub(crate) use map::{RetainedMap, RetainedRecord, SourcePositions, fingerprint};
pub(crate) use message::{
    hidden_from_maps, is_deletion, old_retained_filter, retained_filter, retained_topic, stated_time,
};
