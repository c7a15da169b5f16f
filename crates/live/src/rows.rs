//! The rows of a table, indexed by key and by the time of their last update.

use crate::Key;
use enroute_filter::Event;
use enroute_protocol::EventId;
use enroute_tables::{Directory, Pages};
use std::collections::BTreeMap;
use std::ops::RangeBounds;

/// The memory of a row besides its event and key: the slot, both indexes, and the allocator's rounding.
const ROW_OVERHEAD: usize = 160;
/// A stamp has this many low bits to order the updates within one millisecond.
const SEQUENCE_BITS: u32 = 20;

/// The position of an update. Stamps are unique and ascending, and their high bits are the table's connected time in
/// milliseconds. So both "changed since" and "silent since" are ranges of one index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Stamp(u64);

impl Stamp {
    /// The least stamp of a millisecond.
    pub(crate) fn at(clock: u64) -> Stamp {
        Stamp(clock << SEQUENCE_BITS)
    }

    pub(crate) fn clock(self) -> u64 {
        self.0 >> SEQUENCE_BITS
    }
}

/// The latest event of a key.
#[derive(Debug)]
pub(crate) struct StoredRow {
    pub(crate) key: Key,
    pub(crate) event: Event,
    pub(crate) id: EventId,
    /// The estimated time of publication, in milliseconds since the table's start.
    pub(crate) published: i64,
    pub(crate) stamp: Stamp,
}

impl StoredRow {
    fn bytes(&self) -> usize {
        self.key.0.len() + self.event.as_bytes().len() + ROW_OVERHEAD
    }
}

/// All rows. No insertion moves them all, so intake never pauses while the table grows.
#[derive(Debug, Default)]
pub(crate) struct Rows {
    slots: Pages<Option<StoredRow>>,
    by_key: Directory,
    by_stamp: BTreeMap<Stamp, u32>,
    /// Greater than the stamps of all rows.
    next_stamp: Stamp,
    bytes: usize,
}

impl Rows {
    pub(crate) fn len(&self) -> usize {
        self.by_stamp.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn next_stamp(&self) -> Stamp {
        self.next_stamp
    }

    /// Returns the slot and the row of an encoded key.
    pub(crate) fn find(&self, key: &[u8]) -> Option<(u32, &StoredRow)> {
        let has_key = |slot: u32| self.slots[slot].as_ref().is_some_and(|row| *row.key.0 == *key);
        let slot = self.by_key.find(self.by_key.hash(key), has_key)?;
        Some((slot, self.slots[slot].as_ref()?))
    }

    /// Returns the rows in a range of stamps, least recently updated first.
    pub(crate) fn range(&self, stamps: impl RangeBounds<Stamp>) -> impl Iterator<Item = &StoredRow> {
        self.by_stamp.range(stamps).filter_map(|(_, slot)| self.slots[*slot].as_ref())
    }

    /// Stores a row in the slot that its key has, or in a new one. Its stamp is raised above all earlier ones.
    pub(crate) fn put(&mut self, slot: Option<u32>, mut row: StoredRow) {
        row.stamp = row.stamp.max(self.next_stamp);
        self.next_stamp = Stamp(row.stamp.0 + 1);
        self.bytes += row.bytes();
        let slot = slot.unwrap_or_else(|| {
            let slot = self.slots.insert(None);
            self.by_key.insert(self.by_key.hash(&*row.key.0), slot);
            slot
        });
        self.by_stamp.insert(row.stamp, slot);
        if let Some(old) = self.slots[slot].replace(row) {
            self.by_stamp.remove(&old.stamp);
            self.bytes -= old.bytes();
        }
    }

    /// Removes the row with a stamp, and returns its key.
    pub(crate) fn remove(&mut self, stamp: Stamp) -> Option<Key> {
        let slot = self.by_stamp.remove(&stamp)?;
        let row = self.slots[slot].take()?;
        self.slots.vacate(slot);
        self.by_key.remove(self.by_key.hash(&*row.key.0), slot);
        self.bytes -= row.bytes();
        Some(row.key)
    }
}
