//! Posting lists: the entries under each key.
//!
//! A key with one entry has no list, and stores the entry in the key table itself. In longer lists, entries with a
//! frequent shape form groups (see [`columns`]). The rest are [`ungrouped`].

mod blocks;
pub(super) mod cells;
mod columns;
mod gates;
pub(super) mod keys;
mod scans;
pub(super) mod shapes;
mod ungrouped;

use super::event::EventState;
use super::rows::{Header, Rows};
use super::subscribers::owner_tag::OwnerTag;
use columns::Group;
use enroute_collections::{Flat, Item, Pages, hash_number, prefetch, prefetch_all};
use keys::{ALWAYS, passes};
use scans::BlockScans;
use shapes::{Form, Shape};
use std::mem::size_of;
use ungrouped::{UNKNOWN_SHAPE, Ungrouped, UngroupedEntry};

/// A flag for an entry that is stored in the key table.
const INLINE: u32 = 1 << 31;

/// A flag for a candidate row that is known to match.
pub(super) const CERTAIN: u32 = 1 << 31;
/// A flag for an index into a group: 11 bits select the group, and 20 the entry in it.
const GROUPED: u32 = 1 << 31;
const GROUP_BITS: u32 = 11;
const INDEX_BITS: u32 = 20;
/// From this length on, all words of a list's entries are known, so a gate can be chosen.
const MIN_GATED_LEN: usize = 4;
/// Longer lists keep their gate, because choosing one walks all entries.
const MAX_GATED_LEN: usize = 4_096;
/// Shorter lists have no groups.
const MIN_GROUPED_LEN: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq)]
struct Posting {
    key: u64,
    /// A row with [`INLINE`], or the number of a list.
    list: u32,
    /// The first bucket word of the inline row, or the list's gate. See [`gates`].
    word: u32,
}

impl Item for Posting {
    const VACANT: Posting = Posting { key: u64::MAX, list: u32::MAX, word: 0 };
}

/// The entries under one key. The struct fits in one cache line.
#[derive(Clone, Debug, Default)]
#[repr(align(64))]
struct List {
    key: u64,
    ungrouped: Ungrouped,
    groups: Vec<Group>,
    grouped: u32,
    inserts_since_gate: u32,
}

impl List {
    fn len(&self) -> usize {
        self.ungrouped.len() + self.grouped as usize
    }

    /// Returns the list's gate after an insertion. It is chosen again periodically, and otherwise widened.
    fn gate(&mut self, gate: u32, entry: &UngroupedEntry) -> u32 {
        self.inserts_since_gate += 1;
        let due = if gate == ALWAYS { self.len() / 16 } else { self.len() };
        let may_choose = (MIN_GATED_LEN..=MAX_GATED_LEN).contains(&self.len()) && self.grouped == 0;
        if !may_choose || (self.inserts_since_gate as usize) < due {
            return gates::widened(gate, &entry.words);
        }
        self.inserts_since_gate = 0;
        // Starts from the newest entry, because older ones may use the views of the previous generation.
        gates::around((0..self.ungrouped.len()).rev().map(|index| self.ungrouped.words(index)))
    }

    /// Returns the group for an entry, or else the form of the group that it waits for while ungrouped. The first
    /// entries on the same slots share a loose group.
    fn group_for(&self, shape: &Shape) -> Result<usize, Form> {
        let group_of = |form| self.groups.iter().position(|group| group.is_of(shape, form) && group.has_room());
        match group_of(Form::Tight).ok_or_else(|| group_of(Form::Loose)) {
            Ok(tight) => Ok(tight),
            Err(Some(loose)) if !self.groups[loose].is_large() => Ok(loose),
            Err(Some(_)) => Err(Form::Tight),
            Err(None) => Err(Form::Loose),
        }
    }

    /// Adds a group and returns its index, unless the list has the maximum number.
    fn add(&mut self, group: Group) -> Option<usize> {
        if let Some(empty) = self.groups.iter().position(|group| group.len() == 0) {
            self.groups[empty] = group;
            return Some(empty);
        }
        if self.groups.len() >= 1 << GROUP_BITS {
            return None;
        }
        self.groups.push(group);
        Some(self.groups.len() - 1)
    }
}

/// All posting lists.
#[derive(Clone, Debug, Default)]
pub(super) struct Lists {
    postings: Flat<Posting>,
    lists: Pages<List>,
    /// Whether any list has ever had a group.
    pub(super) has_groups: bool,
    secret: u64,
}

impl Lists {
    pub(super) fn new(secret: u64) -> Lists {
        Lists { secret, ..Lists::default() }
    }

    #[inline]
    fn hash(&self, key: u64) -> u64 {
        hash_number(key, self.secret)
    }

    /// Posts an entry under `key`, and writes its index into its row. Returns the rows that the caller must repost,
    /// because they now have a group or because their words are incomplete.
    pub(super) fn insert(&mut self, key: u64, row: u32, shape: &Shape, rows: &mut Rows, row_count: usize) -> Vec<u32> {
        let hash = self.hash(key);
        let secret = self.secret;
        let tag = OwnerTag::of(row, rows.header(row));
        let mut entry = UngroupedEntry {
            row,
            words: shape.words(),
            positions: shape.positions(),
            tag,
            shape: shape.hash(Form::Loose),
        };
        let Some(posting) = self.postings.find_mut(hash, |posting| posting.key == key) else {
            rows.header_mut(row).set_index(0);
            let posting = Posting { key, list: row | INLINE, word: entry.words[0] };
            self.postings.insert(hash, posting, |posting| hash_number(posting.key, secret));
            return Vec::new();
        };
        if posting.list & INLINE != 0 {
            // The inline entry's other words stay unknown until the list is long enough for a gate.
            let words = std::array::from_fn(|index| if index == 0 { posting.word } else { ALWAYS });
            let row = posting.list & !INLINE;
            let first =
                UngroupedEntry { row, words, positions: None, tag: OwnerTag(row | CERTAIN), shape: UNKNOWN_SHAPE };
            posting.list = self.lists.insert(List { key, ..List::default() });
            self.lists[posting.list].ungrouped.push(&first);
            rows.header_mut(first.row).set_list(posting.list);
        }
        rows.header_mut(row).set_list(posting.list);
        let list = &mut self.lists[posting.list];
        let mut group = None;
        let mut others = Vec::new();
        if list.len() >= MIN_GROUPED_LEN && !shape.is_empty() {
            group = list.group_for(shape).map(Some).unwrap_or_else(|form| {
                entry.shape = shape.hash(form);
                let frequent = list.ungrouped.rows_of_shape(entry.shape, min_group_len(row_count))?;
                let group = list.add(Group::new(shape, form))?;
                others = frequent;
                self.has_groups = true;
                Some(group)
            });
        }
        let Some(group) = group else {
            rows.header_mut(row).set_index(list.ungrouped.len() as u32);
            list.ungrouped.push(&entry);
            posting.word = list.gate(posting.word, &entry);
            return Vec::from_iter(list.ungrouped.incomplete_row().filter(|_| list.len() == MIN_GATED_LEN));
        };
        let group_bits = GROUPED | (group as u32) << INDEX_BITS;
        list.groups[group].push(row, tag, shape, |row, index| {
            rows.header_mut(row).set_index(group_bits | index as u32);
        });
        list.grouped += 1;
        posting.word = list.gate(posting.word, &entry);
        others
    }

    /// Returns the number of entries under a key.
    pub(super) fn len_of(&self, key: u64) -> usize {
        let posting = self.postings.find(self.hash(key), |posting| posting.key == key);
        posting.map_or(0, |posting| if posting.list & INLINE == 0 { self.lists[posting.list].len() } else { 1 })
    }

    /// Returns the number of entries in the lists that an event has scanned.
    pub(super) fn scanned(&self, state: &EventState) -> usize {
        state.lists.iter().map(|(number, _)| self.lists[*number].len()).sum()
    }

    /// Returns the key under which the row with this header is posted.
    pub(super) fn key(&self, header: Header<'_>) -> u64 {
        header.list().map_or(header.key(), |list| self.lists[list].key)
    }

    /// Updates the owner tag of the entry with this header.
    pub(super) fn set_tag(&mut self, header: Header<'_>, tag: OwnerTag) {
        let Some(number) = header.list() else { return };
        let list = &mut self.lists[number];
        let index = header.index();
        if index & GROUPED != 0 {
            let group = (index >> INDEX_BITS & ((1 << GROUP_BITS) - 1)) as usize;
            list.groups[group].set_tag((index & ((1 << INDEX_BITS) - 1)) as usize, tag);
        } else {
            list.ungrouped.set_tag(index as usize, tag);
        }
    }

    /// Removes an entry from its list. Another entry of the list or group moves into its place.
    pub(super) fn remove(&mut self, row: u32, rows: &mut Rows) {
        let header = rows.header(row);
        let Some(number) = header.list() else { return self.remove_posting(header.key()) };
        let index = header.index();
        let list = &mut self.lists[number];
        let key = list.key;
        if index & GROUPED != 0 {
            let group = (index >> INDEX_BITS & ((1 << GROUP_BITS) - 1)) as usize;
            let moved = list.groups[group].swap_remove((index & ((1 << INDEX_BITS) - 1)) as usize);
            if let Some(moved) = moved {
                rows.header_mut(moved).set_index(index);
            }
            list.grouped -= 1;
            if list.grouped == 0 {
                list.groups = Vec::new();
            }
        } else if let Some(moved) = list.ungrouped.swap_remove(index as usize) {
            rows.header_mut(moved).set_index(index);
        }
        match (list.ungrouped.len(), list.grouped) {
            (0, 0) => self.remove_posting(key),
            (1, 0) => {
                let row = list.ungrouped.row(0);
                let word = list.ungrouped.first_word(0);
                rows.header_mut(row).set_key(key);
                let hash = self.hash(key);
                let posting = self.postings.find_mut(hash, |posting| posting.key == key);
                *posting.expect("every list has a key") = Posting { key, list: row | INLINE, word };
            }
            _ => return,
        }
        self.lists[number] = List::default();
        self.lists.vacate(number);
    }

    fn remove_posting(&mut self, key: u64) {
        let hash = self.hash(key);
        let secret = self.secret;
        self.postings.remove(hash, |posting| posting.key == key, |posting| hash_number(posting.key, secret));
    }

    /// Prefetches one of the event's keys, and queues it for [`Lists::scan`].
    #[inline]
    pub(super) fn queue_key(&self, key: u64, is_key_exact: bool, state: &mut EventState) {
        let hash = self.hash(key);
        self.postings.prefetch(hash);
        state.pending_keys.push((hash, key, is_key_exact));
    }

    /// Looks up the queued keys, and collects the ungrouped entries that the event may match. [`Lists::scan_groups`]
    /// handles the rest.
    #[inline(always)]
    pub(super) fn scan(&self, state: &mut EventState) {
        for index in 0..state.pending_keys.len() {
            let (hash, key, is_key_exact) = state.pending_keys[index];
            let Some(posting) = self.postings.find(hash, |posting| posting.key == key) else { continue };
            if !passes(posting.word, &state.buckets) {
                continue;
            }
            if posting.list & INLINE == 0 {
                prefetch(&self.lists[posting.list]);
                state.lists.push((posting.list, is_key_exact));
            } else {
                state.candidates.push(posting.list & !INLINE);
            }
        }
        for &(number, _) in &state.lists {
            let list = &self.lists[number];
            list.ungrouped.prefetch();
            if state.is_memory_bound {
                prefetch_all(&list.groups);
            }
        }
        self.scan_ungrouped(state);
    }

    /// Each stage runs over all lists and prefetches for the next, so that the cache misses overlap.
    #[inline(always)]
    fn scan_ungrouped(&self, state: &mut EventState) {
        let mut indexes = std::mem::take(&mut state.indexes);
        let mut ungrouped = std::mem::take(&mut state.ungrouped);
        indexes.clear();
        for &(number, is_key_exact) in &state.lists {
            let list = &self.lists[number];
            let before = indexes.len();
            if state.is_memory_bound {
                list.groups.iter().filter(|group| group.may_match(state)).for_each(Group::prefetch);
            }
            if list.ungrouped.len() > 0 {
                list.ungrouped.filter_first(&state.buckets, &mut indexes);
            }
            if indexes.len() > before {
                ungrouped.push((number, is_key_exact && !state.has_inexact, before..indexes.len()));
            }
        }
        for (number, _, range) in &mut ungrouped {
            range.end =
                range.start + self.lists[*number].ungrouped.filter_second(&state.buckets, &mut indexes[range.clone()]);
        }
        for (number, is_key_exact, range) in &ungrouped {
            self.lists[*number].ungrouped.evaluate(&indexes[range.clone()], *is_key_exact, state);
        }
        state.indexes = indexes;
        state.ungrouped = ungrouped;
    }

    /// Collects the grouped entries that the event may match, in the lists that [`Lists::scan`] found.
    #[inline(always)]
    pub(super) fn scan_groups(&self, state: &mut EventState) {
        let mut scans = BlockScans::new();
        for which in 0..state.lists.len() {
            let (number, is_key_exact) = state.lists[which];
            for group in &self.lists[number].groups {
                group.scan(is_key_exact, &mut scans, state);
            }
        }
        scans.finish(state);
    }

    /// Prefetches the memory that posting under these keys will touch. Each stage runs for all keys before the next.
    pub(super) fn prefetch_inserts(&self, keys: &[u64]) {
        let lists = self.prefetch_lists(keys);
        for list in lists.iter().filter(|list| list.grouped == 0) {
            list.ungrouped.prefetch_end();
        }
        prefetch_groups(&lists).for_each(Group::prefetch_end);
    }

    /// Like [`Lists::prefetch_inserts`], but for scanning the lists.
    pub(super) fn prefetch_scans(&self, keys: &[u64]) {
        let lists = self.prefetch_lists(keys);
        for list in &lists {
            list.ungrouped.prefetch();
        }
        prefetch_groups(&lists).for_each(Group::prefetch_columns);
    }

    /// Finds and prefetches the lists under the keys.
    fn prefetch_lists(&self, keys: &[u64]) -> Vec<&List> {
        for &key in keys {
            self.postings.prefetch(self.hash(key));
        }
        let postings = keys.iter().filter_map(|&key| self.postings.find(self.hash(key), |posting| posting.key == key));
        let mut lists = Vec::with_capacity(keys.len());
        lists.extend(postings.filter(|posting| posting.list & INLINE == 0).map(|posting| &self.lists[posting.list]));
        for list in &lists {
            prefetch::<List>(list);
        }
        lists
    }

    /// Prefetches the list or key of the entry with this header, before its removal.
    pub(super) fn prefetch(&self, header: Header<'_>) {
        if let Some(list) = header.list() {
            prefetch(&self.lists[list]);
        } else {
            self.postings.prefetch(self.hash(header.key()));
        }
    }

    /// Prefetches the entry itself within its list. Call this some time after [`Lists::prefetch`].
    pub(super) fn prefetch_entry(&self, header: Header<'_>) {
        if let Some(list) = header.list()
            && header.index() & GROUPED == 0
        {
            self.lists[list].ungrouped.prefetch_entry(header.index() as usize);
        }
    }

    #[cfg(test)]
    pub(super) fn group_count(&self) -> usize {
        self.lists.iter().map(|list| list.groups.len()).sum()
    }

    pub(super) fn memory_usage(&self) -> usize {
        let list = |list: &List| {
            list.ungrouped.memory_usage()
                + list.groups.capacity() * size_of::<Group>()
                + list.groups.iter().map(Group::memory_usage).sum::<usize>()
        };
        self.postings.memory_usage() + self.lists.memory_usage() + self.lists.iter().map(list).sum::<usize>()
    }
}

/// Prefetches and returns the groups of the lists that have few. With many groups, it is not yet known which will be
/// needed.
fn prefetch_groups<'a>(lists: &[&'a List]) -> impl Iterator<Item = &'a Group> {
    let groups = || lists.iter().filter(|list| list.groups.len() <= 2).map(|list| &list.groups);
    for groups in groups() {
        prefetch_all(groups);
    }
    groups().flatten().for_each(Group::prefetch);
    groups().flatten()
}

/// Returns how many entries of one shape make a group. In a large index, scanning a group has several cache misses, so
/// it takes more entries to pay off.
fn min_group_len(row_count: usize) -> usize {
    (row_count / 1_024).clamp(12, 32)
}
