//! The retained messages in the ledger.

mod index;
mod map;
mod message;

pub(crate) use map::{RetainedMap, RetainedRecord, SourcePositions, fingerprint};
pub(crate) use message::{is_deletion, retained_filter, retained_topic, stated_time};
