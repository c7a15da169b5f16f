//! The states that consumers keep with their durable subscriptions. Each is a queue of numbered, opaque blocks.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Adds a block to a subscription's state, and deletes the blocks before `keep_from`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StateRecord {
    pub(crate) name: Arc<str>,
    pub(crate) number: u64,
    pub(crate) keep_from: u64,
    pub(crate) block: Bytes,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct States {
    by_name: BTreeMap<Arc<str>, BTreeMap<u64, Bytes>>,
    bytes: usize,
}

impl States {
    /// A repeated record changes nothing.
    pub(super) fn apply(&mut self, record: &StateRecord) {
        let blocks = self.by_name.entry(record.name.clone()).or_default();
        self.bytes += record.block.len();
        self.bytes -= blocks.insert(record.number, record.block.clone()).map_or(0, |old| old.len());
        while let Some(oldest) = blocks.first_entry().filter(|oldest| *oldest.key() < record.keep_from) {
            self.bytes -= oldest.remove().len();
        }
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.bytes -= self.by_name.remove(name).map_or(0, |blocks| blocks.values().map(Bytes::len).sum());
    }

    pub(crate) fn of(&self, name: &str) -> Option<&BTreeMap<u64, Bytes>> {
        self.by_name.get(name)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}
