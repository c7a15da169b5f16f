//! The tombstones of the map, packed into about a tenth of the memory of a message.
//!
//! A tombstone is restored bit for bit whenever it is read, so peers, rights and checkpoints see its original event.
//! The tombstones of neighbouring slots form a **block**, which a checkpoint shares until it has been written.

use super::super::entry::{encode, encoded_len};
use super::index::{Step, has_wildcard, is_candidate, terms};
use super::map::{MapEntry, RetainedMap, fingerprint};
use super::packed::{Packed, pack};
use crate::Position;
use crate::common::Deferred;
use bytes::Bytes;
use enroute_collections::{Directory, Pages, hash_number};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

const BLOCK_SLOTS: u32 = 64;
/// One step of a search skips at most this many blocks.
const STEP_BLOCKS: usize = 256;
/// The index of changes has one list for this many consecutive positions.
const LIST_CHANGES: u64 = 4_096;
/// The approximate memory of an entry in one of the trees.
const TREE_ENTRY_BYTES: usize = 80;

/// A tombstone's number is that of its block times [`BLOCK_SLOTS`], plus its offset.
type Number = u32;

#[derive(Clone, Copy, Debug)]
struct Header {
    version: u64,
    changed: Position,
    /// The end of its packed event in the block.
    end: u32,
    /// Its slot, relative to the block.
    offset: u8,
}

#[derive(Clone, Debug, Default)]
struct Block {
    first_slot: u64,
    /// In the order of their slots.
    headers: Vec<Header>,
    packed: Vec<u8>,
    /// A Bloom filter of the terms of the topics.
    terms: [u64; 16],
    /// The size of the entries in a checkpoint.
    encoded_bytes: usize,
}

/// The bits of a term in a Bloom filter, each as a word and a mask.
fn bits(term: u64) -> [(usize, u64); 3] {
    let hash = hash_number(term, 0);
    [0, 10, 20].map(|shift| ((hash >> (shift + 6)) as usize % 16, 1 << ((hash >> shift) % 64)))
}

impl Block {
    /// The index of the tombstone with an offset, or of the next one.
    fn index_of(&self, offset: u64) -> usize {
        self.headers.partition_point(|header| u64::from(header.offset) < offset)
    }

    fn start(&self, index: usize) -> usize {
        index.checked_sub(1).map_or(0, |previous| self.headers[previous].end as usize)
    }

    fn range(&self, index: usize) -> Range<usize> {
        self.start(index)..self.headers[index].end as usize
    }

    fn slot(&self, index: usize) -> u64 {
        self.first_slot + u64::from(self.headers[index].offset)
    }

    fn packed(&self, index: usize) -> Packed<'_> {
        Packed::new(&self.packed[self.range(index)])
    }

    fn entry(&self, index: usize) -> MapEntry {
        let Header { version, changed, .. } = self.headers[index];
        let event = self.packed(index).event(version);
        MapEntry { version, fingerprint: fingerprint(version, &event), changed, event }
    }

    fn insert(&mut self, offset: u8, topic: &str, entry: &MapEntry) {
        let (index, packed) = (self.index_of(offset.into()), pack(topic, entry.version, &entry.event));
        let start = self.start(index);
        self.packed.splice(start..start, packed.iter().copied());
        self.headers
            .insert(index, Header { version: entry.version, changed: entry.changed, end: start as u32, offset });
        self.headers[index..].iter_mut().for_each(|header| header.end += packed.len() as u32);
        if self.headers.len() == BLOCK_SLOTS as usize {
            self.packed.shrink_to_fit();
        }
        for (word, mask) in terms(topic).into_iter().flat_map(bits) {
            self.terms[word] |= mask;
        }
        self.encoded_bytes += encoded_len(&entry.stored());
    }

    fn remove(&mut self, index: usize) -> MapEntry {
        let (entry, range) = (self.entry(index), self.range(index));
        self.headers.remove(index);
        self.headers[index..].iter_mut().for_each(|header| header.end -= range.len() as u32);
        self.packed.drain(range);
        if self.packed.len() < self.packed.capacity() / 4 {
            self.packed.shrink_to_fit();
            self.headers.shrink_to_fit();
        }
        self.encoded_bytes -= encoded_len(&entry.stored());
        entry
    }

    fn memory(&self) -> usize {
        size_of::<Block>() + self.headers.capacity() * size_of::<Header>() + self.packed.capacity()
    }
}

impl Deferred for Block {
    fn size(&self) -> usize {
        self.encoded_bytes
    }

    fn encode(&self) -> Bytes {
        let mut bytes = Vec::with_capacity(self.encoded_bytes);
        (0..self.headers.len()).for_each(|index| encode(&self.entry(index).stored(), &mut bytes));
        debug_assert_eq!(bytes.len(), self.encoded_bytes);
        bytes.into()
    }
}

/// The key of a position's list in the index of changes, and its key in that list.
fn change_key(at: Position) -> (Position, u16) {
    (Position { number: at.number / LIST_CHANGES, ..at }, (at.number % LIST_CHANGES) as u16)
}

/// See the [module documentation](self).
#[derive(Clone, Debug, Default)]
pub(super) struct Tombstones {
    blocks: Pages<Arc<Block>>,
    /// The numbers of the blocks, by their first slots.
    by_slot: BTreeMap<u64, u32>,
    by_topic: Directory,
    by_fingerprint: Directory,
    by_change: BTreeMap<Position, Vec<(u16, Number)>>,
    len: usize,
    /// The size of the unpacked events.
    event_bytes: usize,
    /// The memory of the blocks and of the lists of changes.
    allocated: usize,
}

fn first_slot(slot: u64) -> u64 {
    slot - slot % u64::from(BLOCK_SLOTS)
}

impl Tombstones {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn event_bytes(&self) -> usize {
        self.event_bytes
    }

    pub(super) fn memory(&self) -> usize {
        let trees = TREE_ENTRY_BYTES * (self.by_slot.len() + self.by_change.len());
        self.allocated + trees + self.by_topic.memory_usage() + self.by_fingerprint.memory_usage()
    }

    /// Adds the tombstone of a topic that has none.
    pub(super) fn insert(&mut self, slot: u64, topic: &str, entry: &MapEntry) {
        let first_slot = first_slot(slot);
        let block = *self.by_slot.entry(first_slot).or_insert_with(|| {
            self.allocated += size_of::<Block>();
            self.blocks.insert(Arc::new(Block { first_slot, ..Block::default() }))
        });
        let offset = (slot - first_slot) as u8;
        self.change_block(block, |block| block.insert(offset, topic, entry));
        let number = block * BLOCK_SLOTS + u32::from(offset);
        self.by_topic.insert(self.by_topic.hash(topic), number);
        self.by_fingerprint.insert(self.by_fingerprint.hash(entry.fingerprint), number);
        self.change_list(entry.changed, |list, key| {
            list.insert(list.partition_point(|it| *it < (key, number)), (key, number))
        });
        self.len += 1;
        self.event_bytes += entry.event.as_bytes().len();
    }

    /// Removes a topic's tombstone, and returns it with its slot.
    pub(super) fn remove(&mut self, topic: &str) -> Option<(u64, MapEntry)> {
        let number = self.number_of(topic)?;
        let (slot, index) = self.read(number, |block, index| (block.slot(index), index));
        let block = number / BLOCK_SLOTS;
        let entry = self.change_block(block, |block| block.remove(index));
        if self.blocks[block].headers.is_empty() {
            self.allocated -= self.blocks[block].memory();
            self.by_slot.remove(&first_slot(slot));
            self.blocks.vacate(block);
        }
        self.by_topic.remove(self.by_topic.hash(topic), number);
        self.by_fingerprint.remove(self.by_fingerprint.hash(entry.fingerprint), number);
        self.change_list(entry.changed, |list, key| _ = list.remove(list.partition_point(|it| *it < (key, number))));
        self.len -= 1;
        self.event_bytes -= entry.event.as_bytes().len();
        if self.len == 0 {
            // The tables never shrink by themselves.
            *self = Tombstones::default();
        }
        Some((slot, entry))
    }

    fn change_block<T>(&mut self, block: u32, change: impl FnOnce(&mut Block) -> T) -> T {
        let before = self.blocks[block].memory();
        let result = change(Arc::make_mut(&mut self.blocks[block]));
        self.allocated = self.allocated + self.blocks[block].memory() - before;
        result
    }

    fn change_list(&mut self, at: Position, change: impl FnOnce(&mut Vec<(u16, Number)>, u16)) {
        let (list_key, key) = change_key(at);
        let list = self.by_change.entry(list_key).or_default();
        self.allocated -= list.capacity() * size_of::<(u16, Number)>();
        change(list, key);
        if list.is_empty() {
            self.by_change.remove(&list_key);
            return;
        }
        if list.len() < list.capacity() / 4 {
            list.shrink_to_fit();
        }
        self.allocated += list.capacity() * size_of::<(u16, Number)>();
    }

    fn read<'a, T>(&'a self, number: Number, read: impl FnOnce(&'a Block, usize) -> T) -> T {
        let block = &self.blocks[number / BLOCK_SLOTS];
        read(block, block.index_of((number % BLOCK_SLOTS).into()))
    }

    fn number_of(&self, topic: &str) -> Option<Number> {
        self.by_topic.find(self.by_topic.hash(topic), |number| self.read(number, Block::packed).topic == topic)
    }

    pub(super) fn get(&self, topic: &str) -> Option<MapEntry> {
        Some(self.read(self.number_of(topic)?, Block::entry))
    }

    pub(super) fn at_slot(&self, slot: u64) -> MapEntry {
        self.read(self.by_slot[&first_slot(slot)] * BLOCK_SLOTS + (slot - first_slot(slot)) as u32, Block::entry)
    }

    pub(super) fn with_fingerprint(&self, fingerprint: u64) -> Option<MapEntry> {
        let mut found = None;
        self.by_fingerprint.find(self.by_fingerprint.hash(fingerprint), |number| {
            found = Some(self.read(number, Block::entry)).filter(|entry| entry.fingerprint == fingerprint);
            found.is_some()
        });
        found
    }

    /// The tombstones that have changed after a position, in that order.
    pub(super) fn changes_after(&self, after: Position) -> impl Iterator<Item = MapEntry> {
        let (first_list, key) = change_key(after);
        let lists = self.by_change.range(first_list..).flat_map(move |(list_key, list)| {
            &list[if *list_key == first_list { list.partition_point(|it| it.0 <= key) } else { 0 }..]
        });
        lists.map(|(_, number)| self.read(*number, Block::entry))
    }

    /// Looks for the first tombstone for a topic filter at or after a slot. It reads the topics of at most one block.
    pub(super) fn step(&self, pattern: &str, terms: &[u64], from: u64) -> Step {
        if !has_wildcard(pattern) {
            let slot = self.number_of(pattern).map(|number| self.read(number, Block::slot));
            return slot.filter(|slot| *slot >= from).map_or(Step::End, Step::Found);
        }
        let mut blocks = self.by_slot.range(first_slot(from)..).map(|(_, block)| &self.blocks[*block]);
        let may_match = |block: &&Arc<Block>| {
            terms.iter().flat_map(|term| bits(*term)).all(|(word, mask)| block.terms[word] & mask != 0)
        };
        if let Some(block) = blocks.by_ref().take(STEP_BLOCKS).find(may_match) {
            let mut indexes = block.index_of(from.saturating_sub(block.first_slot))..block.headers.len();
            if let Some(index) = indexes.find(|index| is_candidate(pattern, block.packed(*index).topic)) {
                return Step::Found(block.slot(index));
            }
        }
        blocks.next().map_or(Step::End, |block| Step::SkipTo(block.first_slot))
    }

    /// The parts of a checkpoint that list the tombstones.
    pub(super) fn blocks(&self) -> impl Iterator<Item = Arc<dyn Deferred>> {
        self.by_slot.values().map(|block| self.blocks[*block].clone() as _)
    }
}

impl PartialEq for Tombstones {
    fn eq(&self, other: &Tombstones) -> bool {
        self.changes_after(RetainedMap::START).eq(other.changes_after(RetainedMap::START))
    }
}

impl Eq for Tombstones {}
