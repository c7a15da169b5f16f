//! The rows of a table, indexed by key, by the order of their updates, by the time of their last event, by topic,
//! and by the values that readers ask for.

use crate::Key;
use crate::key_map::KeyMap;
use crate::retained::{self, FROM_MAP, retained_topic, stated_time};
use crate::value_index::ValueIndexes;
use enroute_collections::{Directory, prefetch, prefetch_all};
use enroute_filter::{Event, Filter};
use enroute_types::EventId;
use std::collections::{BTreeSet, VecDeque};

/// The memory of a row besides its event and key: the slot, the index, the log, and the allocator's rounding.
const ROW_OVERHEAD: usize = 160;

/// The position of an update. Stamps are unique and ascending.
pub(crate) type Stamp = u64;

/// The latest event of a key.
#[derive(Clone, Debug)]
pub(crate) struct StoredRow {
    pub(crate) event: Event,
    pub(crate) id: EventId,
    /// The estimated time of publication, in milliseconds since the table's start.
    pub(crate) published: i64,
    /// The table's connected time at the publication of the key's last event, even if that was outranked.
    pub(crate) heard: i64,
    pub(crate) stamp: Stamp,
    /// The number of the stored block that has this state of the row, or 0.
    pub(crate) block: u64,
}

impl StoredRow {
    /// This is exact for the events of one broker, and otherwise an estimate.
    pub(crate) fn is_published_after(&self, other: &StoredRow) -> bool {
        if self.id.origin == other.id.origin {
            self.id > other.id
        } else if other.id.origin == FROM_MAP
            && let Some(time) = stated_time(&self.event)
        {
            time >= other.id.sequence
        } else {
            self.published >= other.published
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Rows {
    by_key: KeyMap<StoredRow>,
    /// The stamp and the slot of each update, in order. An entry is outdated if its row has another stamp. Leaving it
    /// in place makes an update several times cheaper than in a tree.
    log: VecDeque<(Stamp, u32)>,
    /// Each row's `heard` and slot. It exists only once silence or expiry needs it.
    by_time: Option<BTreeSet<(i64, u32)>>,
    /// The slot of each topic's latest row. A retained message takes precedence over those of other keys.
    by_topic: Directory,
    /// The topic's hash and the slot of each retained row that `by_topic` lacks, because its topic has several keys.
    superseded: BTreeSet<(u32, u32)>,
    pub(crate) by_value: ValueIndexes,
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

    /// The size of the keys and events alone.
    pub(crate) fn content_bytes(&self) -> usize {
        self.bytes - self.len() * ROW_OVERHEAD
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

    /// Returns the keys that were updated from a stamp on, in that order.
    pub(crate) fn updated_from(&self, stamp: Stamp) -> impl Iterator<Item = &Key> {
        let entries = self.log.range(self.log.partition_point(|(other, _)| *other < stamp)..);
        entries.filter_map(|entry| Some(&current(&self.by_key, *entry)?.0))
    }

    /// Returns keys that include all rows which match a filter, or `None` if no index narrows them down.
    pub(crate) fn candidates(&mut self, filter: &Filter, key_attribute: &str) -> Option<Vec<Key>> {
        let slots = self.by_value.search(filter, key_attribute, &self.by_key)?;
        Some(self.in_update_order(slots))
    }

    /// Returns the key of each of these slots once, in the order of their updates.
    pub(crate) fn in_update_order(&self, slots: Vec<u32>) -> Vec<Key> {
        let rows = slots.into_iter().filter_map(|slot| self.by_key.at(slot).as_ref());
        let mut keys: Vec<_> = rows.map(|(key, row)| (row.stamp, key)).collect();
        keys.sort_unstable_by_key(|(stamp, _)| *stamp);
        keys.dedup_by_key(|(stamp, _)| *stamp);
        keys.into_iter().map(|(_, key)| key.clone()).collect()
    }

    pub(crate) fn index_times(&mut self) {
        self.by_time.get_or_insert_with(|| self.by_key.slots().map(|(slot, row)| (row.heard, slot)).collect());
    }

    /// Returns the rows that were last heard after a time, oldest first. It needs [`Rows::index_times`].
    pub(crate) fn heard_after(&self, time: i64) -> impl Iterator<Item = &(Key, StoredRow)> {
        let entries = self.by_time.iter().flat_map(move |times| times.range((time, u32::MAX)..));
        entries.filter_map(|(_, slot)| self.by_key.at(*slot).as_ref())
    }

    /// Returns the keys of a topic's latest row and of all its retained ones. Some may belong to other topics.
    pub(crate) fn keys_of_topic(&self, topic: &str) -> Vec<Key> {
        let hash = self.by_topic.hash(topic);
        let slots = self.superseded.range((hash, 0)..=(hash, u32::MAX)).map(|(_, slot)| *slot);
        let slots = slots.chain(self.find_topic(topic).map(|(slot, _)| slot));
        slots.filter_map(|slot| Some(self.by_key.at(slot).as_ref()?.0.clone())).collect()
    }

    fn find_topic(&self, topic: &str) -> Option<(u32, &(Key, StoredRow))> {
        let has_topic =
            |slot| self.by_key.at(slot).as_ref().is_some_and(|it| retained::topic(&it.1.event) == Some(topic));
        let slot = self.by_topic.find(self.by_topic.hash(topic), has_topic)?;
        Some((slot, self.by_key.at(slot).as_ref()?))
    }

    /// The caller may change only [`StoredRow::block`].
    pub(crate) fn get_mut(&mut self, key: &Key) -> Option<&mut StoredRow> {
        self.by_key.get_mut(key.as_bytes())
    }

    /// Orders the updates by the times of their events. No view may have listed any.
    pub(crate) fn order_by_time(&mut self) {
        let mut slots: Vec<_> = self.by_key.slots().map(|(slot, row)| (row.heard, slot)).collect();
        slots.sort_unstable();
        self.log.clear();
        for (_, slot) in slots {
            self.stamp(slot);
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &(Key, StoredRow)> {
        self.by_key.iter()
    }

    /// Stores a row in the slot that its encoded key has, or in a new one, and returns the key.
    pub(crate) fn put(&mut self, key: &[u8], slot: Option<u32>, row: StoredRow) -> Option<&Key> {
        let (slot, old) = match slot {
            Some(slot) => {
                let old = self.by_key.replace(slot, row)?;
                self.unindex(slot, &old);
                (slot, Some(old.event))
            }
            None => {
                self.bytes += key.len() + ROW_OVERHEAD;
                (self.by_key.add(Key::encoded(key), row), None)
            }
        };
        self.stamp(slot);
        let (key, row) = self.by_key.at(slot).as_ref()?;
        self.bytes += row.event.as_bytes().len();
        self.by_value.update(slot, old.as_ref(), Some(&row.event));
        if let Some(times) = &mut self.by_time {
            times.insert((row.heard, slot));
        }
        if let Some(topic) = retained::topic(&row.event) {
            let hash = self.by_topic.hash(topic);
            let is_retained = |row: &StoredRow| retained_topic(&row.event).is_some();
            match self.find_topic(topic) {
                Some((_, (_, other)))
                    if (is_retained(row), row.is_published_after(other)) <= (is_retained(other), false) =>
                {
                    self.superseded.extend(is_retained(row).then_some((hash, slot)));
                    return Some(key);
                }
                Some((other_slot, (_, other))) => {
                    let entry = is_retained(other).then_some((hash, other_slot));
                    self.superseded.extend(entry);
                    self.by_topic.remove(hash, other_slot);
                }
                None => {}
            }
            self.by_topic.insert(hash, slot);
        }
        Some(key)
    }

    fn stamp(&mut self, slot: u32) {
        if let Some(row) = self.by_key.at_mut(slot) {
            row.stamp = self.next_stamp;
        }
        if self.log.len() >= 2 * self.by_key.len() {
            self.log.retain(|entry| current(&self.by_key, *entry).is_some());
        }
        self.log.push_back((self.next_stamp, slot));
        self.next_stamp += 1;
    }

    fn unindex(&mut self, slot: u32, row: &StoredRow) {
        self.bytes -= row.event.as_bytes().len();
        if let Some(times) = &mut self.by_time {
            times.remove(&(row.heard, slot));
        }
        if let Some(topic) = retained::topic(&row.event) {
            let hash = self.by_topic.hash(topic);
            self.by_topic.remove(hash, slot);
            self.superseded.remove(&(hash, slot));
        }
    }

    /// Returns the least recently updated key.
    pub(crate) fn oldest(&mut self) -> Option<Key> {
        while self.log.pop_front_if(|entry| current(&self.by_key, *entry).is_none()).is_some() {}
        Some(current(&self.by_key, *self.log.front()?)?.0.clone())
    }

    /// Removes the row of an encoded key, and returns the key if it had one.
    pub(crate) fn remove(&mut self, key: &[u8]) -> Option<Key> {
        let slot = self.by_key.find(key)?.0;
        let (key, row) = self.by_key.take(slot)?;
        self.bytes -= key.as_bytes().len() + ROW_OVERHEAD;
        self.unindex(slot, &row);
        self.by_value.update(slot, Some(&row.event), None);
        Some(key)
    }
}
