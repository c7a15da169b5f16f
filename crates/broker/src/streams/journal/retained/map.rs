//! The map from topics to retained messages, as the log records it. It applies records and makes no decisions.

use super::index::{LevelIndex, Step, terms};
use super::message::{expiry, is_deletion, retained_topic};
use crate::envelope::ChangeCursor;
use crate::{BrokerId, Position, RetainedPage};
use bytes::Bytes;
use enroute_filter::{Event, Limits};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A lookup returns a page after this many bytes of events or steps in the index, so that it never blocks the core.
const PAGE_BYTES: usize = 256 << 10;
const PAGE_STEPS: usize = 2_048;
/// The most brokers whose cursors are kept. A broker without one is offered all entries again.
const MAX_CURSORS: usize = 65_536;

/// A change of the map. Released variants never change, and new ones are added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RetainedRecord {
    /// The entry's event is now the message or the tombstone of its topic.
    Put { version: u64, changed: Position },
    /// A topic was removed without a tombstone.
    Removed { topic: String },
    /// This map has another broker's changes up to a cursor.
    Synced { peer: BrokerId, cursor: ChangeCursor },
    /// This map has the durable events of these sources.
    Read(SourcePositions),
    /// A message could not be stored, although the cursors and positions pass it.
    Incomplete,
    /// All cursors and positions are void, so everything is compared again.
    Restarted,
}

/// The positions up to which the streams of durable events have been read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SourcePositions {
    pub(crate) after: BTreeMap<BrokerId, Position>,
    /// The last incarnation in which the map caught up with this broker's own log. It has all events of that one.
    pub(crate) caught_up_in: Option<u64>,
}

/// How far the map has followed other brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    pub(crate) cursors: BTreeMap<BrokerId, ChangeCursor>,
    pub(crate) sources: SourcePositions,
    pub(crate) is_incomplete: bool,
}

/// The message or the tombstone of one topic. A tombstone keeps its event, because rights test its attributes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MapEntry {
    /// Of two entries for a topic, the one with the higher version wins, and then the one with the higher fingerprint.
    pub(crate) version: u64,
    pub(crate) fingerprint: u64,
    /// Its place among the changes of this broker's map.
    pub(crate) changed: Position,
    pub(crate) event: Event,
}

pub(crate) fn fingerprint(version: u64, event: &Event) -> u64 {
    xxh3_64_with_seed(event.as_bytes(), version)
}

/// See the [module documentation](self).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RetainedMap {
    pub(crate) progress: Progress,
    head: Position,
    /// The entries by slot. A topic keeps its slot, so a lookup that is read in pages finds it exactly once.
    entries: BTreeMap<u64, MapEntry>,
    last_slot: u64,
    by_topic: BTreeMap<Box<str>, u64>,
    by_change: BTreeMap<Position, u64>,
    by_fingerprint: BTreeMap<u64, u64>,
    /// Has no tombstones.
    levels: LevelIndex,
    /// Has only the tombstones.
    deleted_levels: LevelIndex,
    /// The slots of tombstones, each after its version.
    tombstones: BTreeSet<(u64, u64)>,
    /// The slots of messages that expire, each after that time.
    expiring: BTreeSet<(u64, u64)>,
    bytes: usize,
    digest: u64,
}

impl RetainedMap {
    pub(crate) fn apply(&mut self, record: &RetainedRecord, event: Option<&Event>) {
        match record {
            RetainedRecord::Put { version, changed } => {
                if let Some(event) = event {
                    self.put(*version, *changed, event.unshared());
                }
            }
            RetainedRecord::Removed { topic } => {
                if let Some(slot) = self.by_topic.remove(topic.as_str()) {
                    self.clear_slot(slot);
                    self.levels.remove(topic, slot);
                    self.deleted_levels.remove(topic, slot);
                }
            }
            RetainedRecord::Synced { peer, cursor } => {
                self.progress.cursors.insert(*peer, *cursor);
                if self.progress.cursors.len() > MAX_CURSORS {
                    let oldest = self.progress.cursors.iter().filter(|(other, _)| *other != peer);
                    let oldest = oldest.min_by_key(|(_, cursor)| cursor.at).map(|(other, _)| *other);
                    self.progress.cursors.retain(|other, _| Some(*other) != oldest);
                }
            }
            RetainedRecord::Read(sources) => self.progress.sources = sources.clone(),
            RetainedRecord::Incomplete => self.progress.is_incomplete = true,
            RetainedRecord::Restarted => self.progress = Progress::default(),
        }
    }

    fn put(&mut self, version: u64, changed: Position, event: Event) {
        let Some(topic) = retained_topic(&event) else { return };
        let slot = self.by_topic.get(topic).copied().unwrap_or_else(|| {
            self.last_slot += 1;
            self.by_topic.insert(topic.into(), self.last_slot);
            self.last_slot
        });
        let was_indexed = self.clear_slot(slot).is_some_and(|previous| !is_deletion(&previous.event));
        if is_deletion(&event) {
            self.levels.remove(topic, slot);
            self.deleted_levels.insert(topic, slot);
            self.tombstones.insert((version, slot));
        } else {
            if !was_indexed {
                self.deleted_levels.remove(topic, slot);
                self.levels.insert(topic, slot);
            }
            self.expiring.extend(expiry(&event, version).map(|expiry| (expiry, slot)));
        }
        let fingerprint = fingerprint(version, &event);
        self.by_change.insert(changed, slot);
        self.by_fingerprint.insert(fingerprint, slot);
        self.head = self.head.max(changed);
        self.bytes += event.as_bytes().len();
        self.digest = self.digest.wrapping_add(fingerprint);
        self.entries.insert(slot, MapEntry { version, fingerprint, changed, event });
    }

    /// Removes a slot's entry from everything but the indexes of topics.
    fn clear_slot(&mut self, slot: u64) -> Option<MapEntry> {
        let entry = self.entries.remove(&slot)?;
        self.by_change.remove(&entry.changed);
        self.by_fingerprint.remove(&entry.fingerprint);
        self.tombstones.remove(&(entry.version, slot));
        if let Some(expiry) = expiry(&entry.event, entry.version) {
            self.expiring.remove(&(expiry, slot));
        }
        self.bytes -= entry.event.as_bytes().len();
        self.digest = self.digest.wrapping_sub(entry.fingerprint);
        Some(entry)
    }

    pub(crate) fn get(&self, topic: &str) -> Option<&MapEntry> {
        self.entries.get(self.by_topic.get(topic)?)
    }

    pub(crate) fn with_fingerprint(&self, fingerprint: u64) -> Option<&MapEntry> {
        self.entries.get(self.by_fingerprint.get(&fingerprint)?)
    }

    /// The entries that have changed after a position, in the order of their last changes.
    pub(crate) fn changes_after(&self, after: Position) -> impl Iterator<Item = &MapEntry> {
        let slots = self.by_change.range((Bound::Excluded(after), Bound::Unbounded));
        slots.filter_map(|(_, slot)| self.entries.get(slot))
    }

    /// Whether an entry that has not expired has changed after a position.
    pub(crate) fn has_unexpired_change(&self, after: Position, now: u64) -> bool {
        self.changes_after(after).any(|it| expiry(&it.event, it.version).is_none_or(|expiry| now <= expiry))
    }

    /// The position of the latest change.
    pub(crate) fn head(&self) -> Position {
        self.head
    }

    /// A number that is equal for two maps with the same entries.
    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    /// The number of entries, including tombstones.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The events of all entries, in the order of a checkpoint.
    pub(crate) fn encoded_events(&self) -> impl Iterator<Item = &Bytes> {
        self.entries.values().map(|entry| entry.event.as_bytes())
    }

    /// Whether a checkpoint has nothing to record.
    pub(crate) fn is_unused(&self) -> bool {
        self.head == Position::default() && self.progress == Progress::default()
    }

    /// The number of tombstones. An expired message serves as one.
    pub(crate) fn tombstone_count(&self, now: u64) -> usize {
        self.tombstones.len() + self.expiring.range(..(now, 0)).count()
    }

    /// The expired messages and then the tombstones, each oldest first.
    pub(crate) fn evictable(&self, now: u64) -> impl Iterator<Item = &MapEntry> {
        self.expiring.range(..(now, 0)).chain(&self.tombstones).filter_map(|(_, slot)| self.entries.get(slot))
    }

    /// Visits the entries for a topic filter from a slot on, including tombstones, until `visit` returns false or a page
    /// of steps is over. Returns the slot at which to continue.
    pub(crate) fn visit(&self, pattern: &str, mut from: u64, mut visit: impl FnMut(&MapEntry) -> bool) -> Option<u64> {
        let terms = terms(pattern);
        for _ in 0..PAGE_STEPS {
            let steps = [&self.levels, &self.deleted_levels].map(|index| match index.step(&terms, from) {
                Step::Found(slot) => Some((slot, true)),
                Step::SkipTo(slot) => Some((slot, false)),
                Step::End => None,
            });
            let (slot, is_found) = steps.into_iter().flatten().min()?;
            from = slot + u64::from(is_found);
            if is_found && !visit(&self.entries[&slot]) {
                break;
            }
        }
        Some(from)
    }

    /// Returns the unexpired messages that `is_wanted` accepts, from a slot on.
    pub(crate) fn find(&self, pattern: &str, from: u64, now: u64, is_wanted: impl Fn(&Event) -> bool) -> RetainedPage {
        let (terms, mut page, mut bytes) = (terms(pattern), RetainedPage::default(), 0);
        page.next = Some(from);
        for _ in 0..PAGE_STEPS {
            let Some(from) = page.next.filter(|_| bytes < PAGE_BYTES) else { break };
            page.next = match self.levels.step(&terms, from) {
                Step::Found(slot) => {
                    let MapEntry { event, version, .. } = &self.entries[&slot];
                    if expiry(event, *version).is_none_or(|expiry| now <= expiry) && is_wanted(event) {
                        bytes += event.as_bytes().len();
                        page.events.push(event.as_bytes().clone());
                    } else if event.is_expandable() {
                        // The filter may have parsed its payload.
                        bytes += event.as_bytes().len();
                    }
                    Some(slot + 1)
                }
                Step::SkipTo(slot) => Some(slot),
                Step::End => None,
            };
        }
        page
    }
}

/// A checkpoint has the progress, the head and the entries. The indexes are rebuilt.
impl Serialize for RetainedMap {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let entries: Vec<_> = self.entries.values().map(|it| (it.version, it.changed, it.event.as_bytes())).collect();
        (&self.progress, self.head, entries).serialize(to)
    }
}

impl<'de> Deserialize<'de> for RetainedMap {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<RetainedMap, D::Error> {
        let (progress, head, entries): (_, _, Vec<(u64, Position, Bytes)>) = Deserialize::deserialize(from)?;
        let mut map = RetainedMap { progress, head, ..RetainedMap::default() };
        for (version, changed, event) in entries {
            map.put(version, changed, Event::from_bytes(event, &Limits::default()).map_err(D::Error::custom)?);
        }
        Ok(map)
    }
}
