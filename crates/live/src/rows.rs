//! The rows of a table, indexed by key and by the time of their last update.

use crate::Key;
use crate::key_map::KeyMap;
use enroute_filter::Event;
use enroute_protocol::EventId;
use enroute_tables::{prefetch, prefetch_all};
use std::collections::VecDeque;
use std::ops::Range;

/// The memory of a row besides its event and key: the slot, the index, the log, and the allocator's rounding.
const ROW_OVERHEAD: usize = 160;
/// A stamp has this many low bits to order the updates within one millisecond.
const SEQUENCE_BITS: u32 = 20;

/// The position of an update. Stamps are unique and ascending, and their high bits are the table's connected time in
/// milliseconds. So both "changed since" and "silent since" are ranges of one log.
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
    pub(crate) event: Event,
    pub(crate) id: EventId,
    /// The estimated time of publication, in milliseconds since the table's start.
    pub(crate) published: i64,
    pub(crate) stamp: Stamp,
}

#[derive(Debug, Default)]
pub(crate) struct Rows {
    by_key: KeyMap<StoredRow>,
    /// The stamp and the slot of each update, in order. An entry is outdated if its row has another stamp. Leaving it
    /// in place makes an update several times cheaper than in a tree.
    log: VecDeque<(Stamp, u32)>,
    /// Greater than the stamps of all rows.
    next_stamp: Stamp,
    bytes: usize,
}

/// Returns the row of a log entry, unless the entry is outdated.
fn current(rows: &KeyMap<StoredRow>, (stamp, slot): (Stamp, u32)) -> Option<&(Key, StoredRow)> {
    rows.at(slot).as_ref().filter(|(_, row)| row.stamp == stamp)
}

impl Rows {
    pub(crate) fn len(&self) -> usize {
        self.by_key.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn next_stamp(&self) -> Stamp {
        self.next_stamp
    }

    /// Returns the slot and the row of an encoded key.
    pub(crate) fn find(&self, key: &[u8]) -> Option<(u32, &StoredRow)> {
        self.by_key.find(key)
    }

    /// Starts to load an encoded key's part of the index, and returns the hash for [`Rows::prefetch_rows`].
    pub(crate) fn prefetch_key(&self, key: &[u8]) -> u32 {
        let hash = self.by_key.index.hash(key);
        self.by_key.index.prefetch(hash);
        hash
    }

    /// Starts to load the rows with these hashes. Each step waits for memory once for all of them.
    pub(crate) fn prefetch_rows(&self, hashes: &[u32]) {
        let slots = || hashes.iter().filter_map(|hash| Some(self.by_key.at(self.by_key.index.find(*hash, |_| true)?)));
        for slot in slots() {
            prefetch_all(std::slice::from_ref(slot));
        }
        for (key, row) in slots().flatten() {
            prefetch_all(row.event.as_bytes());
            prefetch(&key.0.header);
        }
    }

    /// Returns the keys that were last updated in a range of stamps, in that order.
    pub(crate) fn keys(&self, stamps: Range<Stamp>) -> impl Iterator<Item = &Key> {
        let entries = self.log.range(self.position(stamps.start)..).take_while(move |(stamp, _)| *stamp < stamps.end);
        entries.filter_map(|entry| Some(&current(&self.by_key, *entry)?.0))
    }

    /// Returns a lower bound for the stamps of the rows from a stamp on, or `None` if there are no such rows.
    pub(crate) fn first_from(&self, stamp: Stamp) -> Option<Stamp> {
        Some(self.log.get(self.position(stamp))?.0)
    }

    fn position(&self, stamp: Stamp) -> usize {
        self.log.partition_point(|(other, _)| *other < stamp)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &(Key, StoredRow)> {
        self.by_key.iter()
    }

    /// Stores a row in the slot that its encoded key has, or in a new one. Its stamp is raised above all earlier ones.
    pub(crate) fn put(&mut self, key: &[u8], slot: Option<u32>, mut row: StoredRow) {
        let stamp = row.stamp.max(self.next_stamp);
        (row.stamp, self.next_stamp) = (stamp, Stamp(stamp.0 + 1));
        self.bytes += row.event.as_bytes().len();
        let slot = match slot {
            Some(slot) => {
                self.bytes -= self.by_key.replace(slot, row).map_or(0, |old| old.event.as_bytes().len());
                slot
            }
            None => {
                self.bytes += key.len() + ROW_OVERHEAD;
                self.by_key.add(Key::encoded(key), row)
            }
        };
        if self.log.len() >= 2 * self.by_key.len() {
            self.log.retain(|entry| current(&self.by_key, *entry).is_some());
        }
        self.log.push_back((stamp, slot));
    }

    /// Returns the least recently updated key.
    pub(crate) fn oldest(&mut self) -> Option<Key> {
        while self.log.pop_front_if(|entry| current(&self.by_key, *entry).is_none()).is_some() {}
        Some(current(&self.by_key, *self.log.front()?)?.0.clone())
    }

    pub(crate) fn remove(&mut self, key: &Key) {
        if let Some(row) = self.by_key.remove(key) {
            self.bytes -= key.as_bytes().len() + row.event.as_bytes().len() + ROW_OVERHEAD;
        }
    }
}
