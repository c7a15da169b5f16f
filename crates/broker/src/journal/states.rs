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

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct States {
    by_name: BTreeMap<Arc<str>, BTreeMap<u64, Bytes>>,
    bytes: usize,
}

/// The numbers of each subscription's blocks.
type Numbers = Vec<(Arc<str>, Vec<u64>)>;

impl States {
    /// Restores the states from their [numbers](States::numbers) and [blocks](States::blocks).
    pub(super) fn from_blocks<'a>(numbers: Numbers, mut blocks: impl Iterator<Item = &'a [u8]>) -> Option<States> {
        let mut states = States::default();
        for (name, numbers) in numbers {
            for number in numbers {
                let block = Bytes::copy_from_slice(blocks.next()?);
                states.apply(&StateRecord { name: name.clone(), number, keep_from: 0, block });
            }
        }
        Some(states)
    }

    pub(super) fn numbers(&self) -> Numbers {
        self.by_name.iter().map(|(name, blocks)| (name.clone(), blocks.keys().copied().collect())).collect()
    }

    pub(super) fn blocks(&self) -> impl Iterator<Item = &Bytes> {
        self.by_name.values().flat_map(BTreeMap::values)
    }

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

    pub(super) fn remove_block(&mut self, name: &str, number: u64) {
        let Some(blocks) = self.by_name.get_mut(name) else { return };
        self.bytes -= blocks.remove(&number).map_or(0, |block| block.len());
        if blocks.is_empty() {
            self.by_name.remove(name);
        }
    }

    pub(crate) fn of(&self, name: &str) -> Option<&BTreeMap<u64, Bytes>> {
        self.by_name.get(name)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}
