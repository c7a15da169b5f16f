//! The map from topics to retained messages, as the log records it. It applies records and makes no decisions.

use super::super::pieces::Pieces;
use super::index::{LevelIndex, Step, terms};
use super::message::{expiry, is_deletion, retained_topic, without_payload};
use super::notes::{Dependent, Horizon, Note};
use super::tombstones::Tombstones;
use crate::common::time_to_live;
use crate::envelope::{ChangeCursor, Forgotten, PositionKind};
use crate::{BrokerId, Position, RetainedPage, Time};
use bytes::Bytes;
use enroute_filter::{Event, Limits};
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::{fmt, iter};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A lookup returns a page after this many bytes of events or steps in the index, so that it never blocks the core.
const PAGE_BYTES: usize = 256 << 10;
const PAGE_STEPS: usize = 2_048;
/// The most brokers whose cursors are kept. A broker without one is offered all entries again.
const MAX_CURSORS: usize = 65_536;
/// The key of the cursor that stands for all discarded ones. Earlier releases keep it like that of an absent broker.
const FORMER_PEERS: BrokerId = BrokerId(0);
/// The approximate memory of a message beyond its event, its topic and its terms, and that of a term or an expiry.
const MESSAGE_OVERHEAD: usize = 300;
const TERM_BYTES: usize = 34;
/// The same for the mark of a shared message.
const SHARED_BYTES: usize = 16;
/// A second copy of a shorter message costs less than the search for the first.
const MIN_REUSED_BYTES: usize = 1 << 10;
/// The largest event of a small message. It has room for a payload of 1 KiB with its topic and attributes.
const MAX_SMALL_BYTES: usize = 2 << 10;

/// A change of the map. Released variants never change, and new ones are added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RetainedRecord {
    /// The entry's event is now the message or the tombstone of its topic, unless it is a [`Note`].
    Put { version: u64, changed: Position },
    /// A topic was removed without a tombstone. The entry's event, if it has one, is a [`Note`].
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

impl Progress {
    /// Whether another broker may have copied from this map, or this map from another.
    pub(crate) fn has_had_peers(&self) -> bool {
        !self.cursors.is_empty()
    }

    /// The horizon of a checkpoint that has no note of it.
    fn default_horizon(&self) -> Horizon {
        let peers = self.cursors.keys().filter(|peer| **peer != FORMER_PEERS);
        Horizon { dependents: peers.map(|peer| (*peer, Dependent::Unknown)).collect(), ..Horizon::default() }
    }

    pub(crate) fn note_former_peer(&mut self) {
        self.cursors.insert(FORMER_PEERS, ChangeCursor::default());
    }
}

/// The expiry of a message, and its slot.
pub(crate) type ExpiryKey = (u64, u64);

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

impl MapEntry {
    /// Returns the record that remains when a map drops this tombstone. The version is capped at `now`, because a later
    /// one would cover messages that are yet to be published.
    pub(crate) fn as_forgotten(&self, now: u64) -> Forgotten {
        Forgotten { version: self.version.min(now), at: self.changed }
    }

    /// The fields that a checkpoint has.
    pub(super) fn stored(&self) -> (u64, Position, &Bytes) {
        (self.version, self.changed, self.event.as_bytes())
    }
}

pub(crate) fn fingerprint(version: u64, event: &Event) -> u64 {
    xxh3_64_with_seed(event.as_bytes(), version)
}

/// See the [module documentation](self).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RetainedMap {
    pub(crate) progress: Progress,
    pub(crate) horizon: Horizon,
    head: Position,
    /// The messages by slot. A topic keeps its slot, also as a tombstone, so a lookup that is read in pages finds it exactly once.
    entries: BTreeMap<u64, MapEntry>,
    last_slot: u64,
    by_topic: BTreeMap<Box<str>, u64>,
    by_change: BTreeMap<Position, u64>,
    by_fingerprint: BTreeMap<u64, u64>,
    /// At a leaf, the fingerprints of the messages that a parent has had.
    shared: BTreeSet<u64>,
    levels: LevelIndex,
    /// The messages that expire, each with the time since which this run has had it.
    expiring: BTreeMap<ExpiryKey, Time>,
    /// The other fields have no tombstones, except for `bytes` and `digest`.
    tombstones: Tombstones,
    /// The size of the messages' events and topics.
    message_bytes: usize,
    /// The estimated memory of the [small](RetainedMap::is_small) messages.
    small_memory: usize,
    bytes: usize,
    digest: u64,
}

impl RetainedMap {
    /// The place before the first change.
    pub(crate) const START: Position = Position { incarnation: 0, number: 0 };

    pub(crate) fn apply(&mut self, record: &RetainedRecord, event: Option<&Event>) {
        match record {
            RetainedRecord::Put { version, changed } => {
                if let Some(event) = event {
                    self.put(*version, *changed, event);
                }
            }
            RetainedRecord::Removed { topic } => {
                self.remove(topic);
                if let Some(note) = event {
                    self.apply_note(note);
                }
            }
            RetainedRecord::Synced { peer, cursor } => *self.cursor_mut(*peer) = *cursor,
            RetainedRecord::Read(sources) => self.progress.sources = sources.clone(),
            RetainedRecord::Incomplete => self.progress.is_incomplete = true,
            RetainedRecord::Restarted => {
                // The peers stay known, because they may still have copies.
                let cursors = self.progress.cursors.keys().map(|peer| (*peer, ChangeCursor::default())).collect();
                self.progress = Progress { cursors, ..Progress::default() };
                self.horizon.checked = None;
            }
        }
    }

    fn apply_note(&mut self, event: &Event) {
        match Note::of(event) {
            Some(Note::Horizon(horizon)) => self.horizon = horizon,
            Some(Note::AllShared) => self.shared = self.by_fingerprint.keys().copied().collect(),
            Some(Note::Shared(shared)) => {
                self.shared.extend(shared.into_iter().filter(|it| self.by_fingerprint.contains_key(it)))
            }
            Some(Note::Forgotten(forgotten)) => self.forget(forgotten),
            Some(Note::Checked(checked)) => self.horizon.checked = Some(checked),
            Some(Note::Removal) => self.horizon.has_removed = true,
            Some(Note::Began(time)) => self.horizon.began = time,
            Some(Note::Peer(peer, dependent)) => {
                self.cursor_mut(peer);
                match dependent {
                    Some(dependent) => self.horizon.dependents.insert(peer, dependent),
                    None => self.horizon.dependents.remove(&peer),
                };
            }
            None => {}
        }
    }

    fn forget(&mut self, forgotten: Forgotten) {
        self.horizon.forgotten = self.horizon.forgotten.union(forgotten);
        self.head = self.head.max(forgotten.at);
    }

    /// The cursor in a peer's changes. A new peer is a dependent until a note says otherwise.
    fn cursor_mut(&mut self, peer: BrokerId) -> &mut ChangeCursor {
        if !self.progress.cursors.contains_key(&peer) {
            if self.progress.cursors.len() >= MAX_CURSORS
                && let Some((&oldest, _)) = self.progress.cursors.iter().min_by_key(|(_, cursor)| cursor.at)
            {
                self.forget_peer(oldest);
            }
            self.horizon.dependents.insert(peer, Dependent::Unknown);
        }
        self.progress.cursors.entry(peer).or_default()
    }

    pub(crate) fn forget_peer(&mut self, peer: BrokerId) {
        self.progress.cursors.remove(&peer);
        self.horizon.dependents.remove(&peer);
    }

    fn put(&mut self, version: u64, changed: Position, event: &Event) {
        let Some(topic) = retained_topic(event) else { return self.apply_note(event) };
        let was_indexed = self.by_topic.contains_key(topic);
        let slot = self.clear_slot(topic).unwrap_or_else(|| {
            self.last_slot += 1;
            self.last_slot
        });
        let fingerprint = fingerprint(version, event);
        self.head = self.head.max(changed);
        self.bytes += event.as_bytes().len();
        self.digest = self.digest.wrapping_add(fingerprint);
        if is_deletion(event) {
            self.unindex(topic);
            return self.tombstones.insert(
                slot,
                topic,
                &MapEntry { version, fingerprint, changed, event: event.clone() },
            );
        }
        if !was_indexed {
            self.by_topic.insert(topic.into(), slot);
            self.levels.insert(topic, slot);
        }
        self.expiring.extend(expiry(event, version).map(|expiry| ((expiry, slot), Time(0))));
        self.by_change.insert(changed, slot);
        self.by_fingerprint.insert(fingerprint, slot);
        self.message_bytes += event.as_bytes().len() + topic.len();
        self.small_memory += memory_if_small(topic, event);
        self.entries.insert(slot, MapEntry { version, fingerprint, changed, event: event.unshared() });
    }

    fn remove(&mut self, topic: &str) {
        self.clear_slot(topic);
        self.unindex(topic);
    }

    /// Removes a topic's entry from everything but the indexes of the messages' topics, and returns its slot.
    fn clear_slot(&mut self, topic: &str) -> Option<u64> {
        let (slot, entry) = self.take_message(topic).or_else(|| self.tombstones.remove(topic))?;
        self.bytes -= entry.event.as_bytes().len();
        self.digest = self.digest.wrapping_sub(entry.fingerprint);
        Some(slot)
    }

    fn take_message(&mut self, topic: &str) -> Option<(u64, MapEntry)> {
        let slot = *self.by_topic.get(topic)?;
        let entry = self.entries.remove(&slot)?;
        self.by_change.remove(&entry.changed);
        self.by_fingerprint.remove(&entry.fingerprint);
        self.shared.remove(&entry.fingerprint);
        if let Some(expiry) = expiry(&entry.event, entry.version) {
            self.expiring.remove(&(expiry, slot));
        }
        self.message_bytes -= entry.event.as_bytes().len() + topic.len();
        self.small_memory -= memory_if_small(topic, &entry.event);
        Some((slot, entry))
    }

    fn unindex(&mut self, topic: &str) {
        if let Some(slot) = self.by_topic.remove(topic) {
            self.levels.remove(topic, slot);
        }
    }

    /// Records when a topic's message has arrived, if it expires.
    pub(crate) fn note_arrival(&mut self, topic: &str, now: Time) {
        if !self.expiring.is_empty()
            && let Some(&slot) = self.by_topic.get(topic)
            && let Some(expiry) = expiry(&self.entries[&slot].event, self.entries[&slot].version)
        {
            self.expiring.insert((expiry, slot), now);
        }
    }

    /// Turns expired messages into tombstones, if `is_due` accepts the time of their arrival and their seconds to live.
    /// Their versions and their places among the changes stay. Returns the key at which the next page starts.
    pub(crate) fn drop_payloads(
        &mut self,
        from: ExpiryKey,
        now: u64,
        is_due: impl Fn(Time, f64) -> bool,
    ) -> Option<ExpiryKey> {
        let expired = self.expiring.range(from..).take_while(|((expiry, _), _)| *expiry < now);
        let mut expired = expired.map(|(key, arrived)| (*key, *arrived));
        let (page, next): (Vec<_>, _) = (expired.by_ref().take(PAGE_STEPS).collect(), expired.next());
        for ((_, slot), arrived) in page {
            let MapEntry { version, changed, ref event, .. } = self.entries[&slot];
            // Rights may test the fields that only the payload of a large document has.
            if time_to_live(event).is_some_and(|seconds| is_due(arrived, seconds)) && !event.is_expandable() {
                self.put(version, changed, &without_payload(event));
            }
        }
        next.map(|(key, _)| key)
    }

    /// Forgets one page of tombstones in their order of arrival, while they are due. Returns whether there may be more.
    pub(crate) fn drop_tombstones(&mut self, now: u64, is_due: impl Fn(&MapEntry) -> bool) -> bool {
        let oldest = self.tombstones.changes_after(RetainedMap::START).take_while(is_due);
        let page: Vec<MapEntry> = oldest.take(PAGE_STEPS).collect();
        for entry in &page {
            if let Some(topic) = retained_topic(&entry.event) {
                self.remove(topic);
            }
            self.forget(entry.as_forgotten(now));
        }
        page.len() == PAGE_STEPS
    }

    pub(crate) fn first_tombstone(&self) -> Option<MapEntry> {
        self.tombstones.changes_after(RetainedMap::START).next()
    }

    /// The tombstone that arrived first, if the events of all tombstones exceed a size.
    pub(crate) fn tombstone_beyond(&self, bytes: usize) -> Option<MapEntry> {
        (self.tombstones.event_bytes() > bytes).then(|| self.first_tombstone())?
    }

    pub(crate) fn get(&self, topic: &str) -> Option<Cow<'_, MapEntry>> {
        let message = self.by_topic.get(topic).and_then(|slot| self.entries.get(slot));
        message.map(Cow::Borrowed).or_else(|| self.tombstones.get(topic).map(Cow::Owned))
    }

    /// Replaces a copy of a large message with a reference to the map's, so that caches and queues add no memory.
    #[inline]
    pub(crate) fn share_memory_with(&self, copy: &mut Event) {
        if copy.as_bytes().len() >= MIN_REUSED_BYTES
            && let Some(entry) = retained_topic(copy).and_then(|topic| self.get(topic))
            && entry.event.as_bytes() == copy.as_bytes()
        {
            *copy = entry.event.clone();
        }
    }

    pub(crate) fn with_fingerprint(&self, fingerprint: u64) -> Option<Cow<'_, MapEntry>> {
        let message = self.by_fingerprint.get(&fingerprint).and_then(|slot| self.entries.get(slot));
        message.map(Cow::Borrowed).or_else(|| self.tombstones.with_fingerprint(fingerprint).map(Cow::Owned))
    }

    pub(crate) fn has_message(&self, fingerprint: u64) -> bool {
        self.by_fingerprint.contains_key(&fingerprint)
    }

    /// Whether this is the fingerprint of a message that a parent has had.
    pub(crate) fn is_shared(&self, fingerprint: u64) -> bool {
        self.shared.contains(&fingerprint)
    }

    /// The same for a message with at most this version.
    pub(crate) fn is_shared_upto(&self, fingerprint: u64, version: u64) -> bool {
        self.is_shared(fingerprint) && self.with_fingerprint(fingerprint).is_some_and(|it| it.version <= version)
    }

    /// As [`RetainedMap::changes_after`], without the tombstones.
    pub(crate) fn messages_after(&self, after: Position) -> impl Iterator<Item = &MapEntry> {
        let slots = self.by_change.range((Bound::Excluded(after), Bound::Unbounded));
        slots.filter_map(|(_, slot)| self.entries.get(slot))
    }

    /// The entries that have changed after a position, in the order of their last changes.
    pub(crate) fn changes_after(&self, after: Position) -> impl Iterator<Item = Cow<'_, MapEntry>> {
        let mut messages = self.messages_after(after).peekable();
        let mut tombstones = self.tombstones.changes_after(after).peekable();
        iter::from_fn(move || {
            let tombstone = tombstones.next_if(|it| messages.peek().is_none_or(|message| it.changed < message.changed));
            tombstone.map(Cow::Owned).or_else(|| messages.next().map(Cow::Borrowed))
        })
    }

    /// Whether an entry that has not expired has changed after a position.
    pub(crate) fn has_unexpired_change(&self, after: Position, now: u64) -> bool {
        self.changes_after(after).any(|it| expiry(&it.event, it.version).is_none_or(|expiry| now <= expiry))
    }

    /// The position of the latest change.
    pub(crate) fn head(&self) -> Position {
        self.head
    }

    /// Whether the map has ever had an entry.
    pub(crate) fn has_changed(&self) -> bool {
        self.head.is_set()
    }

    /// A number that is equal for two maps with the same entries.
    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    /// The number of entries, including tombstones.
    pub(crate) fn len(&self) -> usize {
        self.entries.len() + self.tombstones.len()
    }

    /// The size of the events of all entries.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// An estimate of the memory of the entries and their indexes.
    pub(crate) fn memory(&self) -> usize {
        let indexes =
            MESSAGE_OVERHEAD * self.entries.len() + TERM_BYTES * (self.levels.len() + 2 * self.expiring.len());
        self.message_bytes + indexes + SHARED_BYTES * self.shared.len() + self.tombstones.memory()
    }

    /// Whether a message may use the [reserve](crate::MemoryReserve).
    pub(crate) fn is_small(event: &Event) -> bool {
        event.as_bytes().len() <= MAX_SMALL_BYTES
    }

    pub(crate) fn small_memory(&self) -> usize {
        self.small_memory
    }

    /// Whether a checkpoint has nothing to record.
    pub(crate) fn is_unused(&self) -> bool {
        !self.has_changed() && self.progress == Progress::default()
    }

    /// The number of tombstones. An expired message serves as one.
    pub(crate) fn tombstone_count(&self, now: u64) -> usize {
        self.tombstones.len() + self.expiring.range(..(now, 0)).count()
    }

    /// The expired messages in the order of their expiry, and then the tombstones in the order of their arrival.
    pub(crate) fn evictable(&self, now: u64) -> impl Iterator<Item = Cow<'_, MapEntry>> {
        let expired = self.expiring.range(..(now, 0)).filter_map(|((_, slot), _)| self.entries.get(slot));
        expired.map(Cow::Borrowed).chain(self.tombstones.changes_after(RetainedMap::START).map(Cow::Owned))
    }

    /// Visits the entries for a topic filter from a slot on, including tombstones, until `visit` returns false or a page
    /// of steps is over. Returns the slot at which to continue.
    pub(crate) fn visit(&self, pattern: &str, mut from: u64, mut visit: impl FnMut(&MapEntry) -> bool) -> Option<u64> {
        let terms = terms(pattern);
        let mut deleted = Step::SkipTo(from);
        for _ in 0..PAGE_STEPS {
            if deleted == Step::SkipTo(from) || deleted.slot().is_some_and(|slot| slot < from) {
                deleted = self.tombstones.step(pattern, &terms, from);
            }
            let live = self.levels.step(&terms, from);
            from = live.slot().into_iter().chain(deleted.slot()).min()?;
            let entry = match Step::Found(from) {
                found if found == live => Cow::Borrowed(&self.entries[&from]),
                found if found == deleted => Cow::Owned(self.tombstones.at_slot(from)),
                _ => continue,
            };
            from += 1;
            if !visit(&entry) {
                break;
            }
        }
        Some(from)
    }

    /// Returns the unexpired messages that `is_wanted` accepts, from a slot on.
    pub(crate) fn find(&self, pattern: &str, from: u64, now: u64, is_wanted: impl Fn(&Event) -> bool) -> RetainedPage {
        let terms = terms(pattern);
        let mut page = RetainedPage::default();
        let mut bytes = 0;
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

/// A checkpoint has the progress, the head and a list of the entries and the notes. The indexes are rebuilt.
impl RetainedMap {
    pub(in super::super) fn encode<'a>(&'a self, pieces: &mut Pieces<'a>) {
        let has_horizon = self.horizon != self.progress.default_horizon();
        let all_shared = (!self.shared.is_empty()).then_some(Note::AllShared);
        let notes = [all_shared, has_horizon.then(|| Note::Horizon(self.horizon.clone()))];
        pieces.encode(&(&self.progress, self.head, self.len() + notes.iter().flatten().count()));
        for (are_shared, note) in [true, false].into_iter().zip(notes) {
            for entry in self.entries.values().filter(|entry| self.is_shared(entry.fingerprint) == are_shared) {
                pieces.encode_sharing(&entry.stored(), iter::once(entry.event.as_bytes()));
            }
            if let Some(note) = note {
                pieces.encode(&(0_u64, RetainedMap::START, note.to_event().as_bytes()));
            }
        }
        self.tombstones.blocks().for_each(|block| pieces.defer(block));
    }
}

impl<'de> Deserialize<'de> for RetainedMap {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<RetainedMap, D::Error> {
        let (progress, head, Entries { mut map, has_horizon }): (Progress, _, _) = Deserialize::deserialize(from)?;
        if !has_horizon {
            map.horizon = progress.default_horizon();
        }
        Ok(RetainedMap { progress, head, ..map })
    }
}

/// Puts the entries of a checkpoint into a map one by one, so that the tombstones are never all unpacked.
#[derive(Default)]
struct Entries {
    map: RetainedMap,
    has_horizon: bool,
}

impl<'de> Deserialize<'de> for Entries {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Entries, D::Error> {
        from.deserialize_seq(Entries::default())
    }
}

impl<'de> Visitor<'de> for Entries {
    type Value = Entries;

    fn expecting(&self, to: &mut fmt::Formatter) -> fmt::Result {
        to.write_str("a list of retained messages")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut entries: A) -> Result<Entries, A::Error> {
        while let Some((version, changed, event)) = entries.next_element()? {
            let event = Event::from_bytes(event, &Limits::default()).map_err(A::Error::custom)?;
            self.has_horizon |= Position::is_unset(&changed) && matches!(Note::of(&event), Some(Note::Horizon(_)));
            self.map.put(version, changed, &event);
        }
        Ok(self)
    }
}

fn memory_if_small(topic: &str, event: &Event) -> usize {
    if RetainedMap::is_small(event) { event.as_bytes().len() + topic.len() + MESSAGE_OVERHEAD } else { 0 }
}
