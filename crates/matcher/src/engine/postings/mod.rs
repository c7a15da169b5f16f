//! Subscription lists: the entries under each key.
//!
//! A key with one entry has no list: the entry stands in the table of keys itself. In longer lists, entries of a shape that is
//! frequent there stand in groups of their own: see [`columns`]. For the others see [`ungrouped`].

mod blocks;
mod columns;
mod gates;
pub(super) mod keys;
mod scans;
pub(super) mod shapes;
mod ungrouped;

use super::event::EventState;
use super::rows::{self, HEADER, LISTED, Rows};
use super::subscribers::owner_tag::OwnerTag;
use columns::Group;
use enroute_tables::{Flat, Item, Pages, hash_number, prefetch, prefetch_all};
use keys::{ALWAYS, passes};
use scans::BlockScans;
use shapes::{Form, Shape};
use std::mem::size_of;
use ungrouped::{UNKNOWN_SHAPE, Ungrouped, UngroupedEntry};

/// Marks an entry that stands in the table of keys.
const INLINE: u32 = 1 << 31;

/// Marks candidates that match without further test.
pub(super) const CERTAIN: u32 = 1 << 31;
/// Marks places in groups: 11 bits for the group, 20 for the place in it.
const GROUPED: u32 = 1 << 31;
const GROUP_BITS: u32 = 11;
const INDEX_BITS: u32 = 20;
/// Of lists of this length all is known that a gate is chosen by.
const MIN_GATED_LEN: usize = 4;
/// In longer lists no gate is chosen anew, for which all entries would have to be walked through.
const MAX_GATED_LEN: usize = 4_096;
/// Lists have groups from this length on.
const MIN_GROUPED_LEN: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq)]
struct Posting {
    key: u64,
    /// A row with [`INLINE`], or the number of a list.
    list: u32,
    /// The first word of the row that stands here, or the list's gate: see [`gates`].
    word: u32,
}

impl Item for Posting {
    const VACANT: Posting = Posting { key: u64::MAX, list: u32::MAX, word: 0 };
}

/// The entries under one key; in one cache line.
#[derive(Clone, Debug, Default)]
#[repr(align(64))]
struct List {
    key: u64,
    ungrouped: Ungrouped,
    groups: Vec<Group>,
    grouped: u32,
    /// Entries that came since the gate was chosen.
    inserts_since_gate: u32,
}

impl List {
    fn len(&self) -> usize {
        self.ungrouped.len() + self.grouped as usize
    }

    /// The list's gate when an entry has come: chosen anew now and then, else widened.
    fn gate(&mut self, gate: u32, entry: &UngroupedEntry) -> u32 {
        self.inserts_since_gate += 1;
        let due = if gate == ALWAYS { self.len() / 16 } else { self.len() };
        let may_choose = (MIN_GATED_LEN..=MAX_GATED_LEN).contains(&self.len()) && self.grouped == 0;
        if !may_choose || (self.inserts_since_gate as usize) < due {
            return gates::widened(gate, &entry.words);
        }
        self.inserts_since_gate = 0;
        // From the last one on: in the middle of a generation those before may have been placed in the one before.
        gates::around((0..self.ungrouped.len()).rev().map(|index| self.ungrouped.words(index)))
    }

    /// The group for an entry; or else the form of the group that it waits for, among the singles. The first entries on the same slots
    /// share a loose group.
    fn group_for(&self, shape: &Shape) -> Result<usize, Form> {
        let group_of = |form| self.groups.iter().position(|group| group.is_of(shape, form) && group.has_room());
        match group_of(Form::Tight).ok_or_else(|| group_of(Form::Loose)) {
            Ok(tight) => Ok(tight),
            Err(Some(loose)) if !self.groups[loose].is_large() => Ok(loose),
            Err(Some(_)) => Err(Form::Tight),
            Err(None) => Err(Form::Loose),
        }
    }

    /// Adds a group, if there may be one more. Says its place.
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

/// All subscription lists.
#[derive(Clone, Debug, Default)]
pub(super) struct Lists {
    postings: Flat<Posting>,
    lists: Pages<List>,
    /// Whether some list has or had a group.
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

    /// Posts an entry under the key that stands in its row, and writes its place there. Says the rows that are to be posted once more,
    /// as there is a group for them now, or as more is to be known of them.
    pub(super) fn insert(&mut self, key: u64, row: u32, shape: &Shape, rows: &mut Rows, row_count: usize) -> Vec<u32> {
        let (hash, secret) = (self.hash(key), self.secret);
        let tag = OwnerTag::of(row, rows.header_mut(row));
        let mut entry = UngroupedEntry {
            row,
            words: shape.words(),
            positions: shape.positions(),
            tag,
            shape: shape.hash(Form::Loose),
        };
        let Some(posting) = self.postings.find_mut(hash, |posting| posting.key == key) else {
            rows.header_mut(row)[4] = 0;
            let posting = Posting { key, list: row | INLINE, word: entry.words[0] };
            self.postings.insert(hash, posting, |posting| hash_number(posting.key, secret));
            return Vec::new();
        };
        if posting.list & INLINE != 0 {
            // The rest of its words stays unknown until there are enough entries to choose a gate for.
            let words = std::array::from_fn(|index| if index == 0 { posting.word } else { ALWAYS });
            let row = posting.list & !INLINE;
            let first =
                UngroupedEntry { row, words, positions: None, tag: OwnerTag(row | CERTAIN), shape: UNKNOWN_SHAPE };
            posting.list = self.lists.insert(List { key, ..List::default() });
            self.lists[posting.list].ungrouped.push(&first);
            set_list(rows.header_mut(first.row), posting.list);
        }
        set_list(rows.header_mut(row), posting.list);
        let list = &mut self.lists[posting.list];
        let (mut group, mut others) = (None, Vec::new());
        if list.len() >= MIN_GROUPED_LEN && !shape.is_empty() {
            group = list.group_for(shape).map(Some).unwrap_or_else(|form| {
                entry.shape = shape.hash(form);
                let frequent = list.ungrouped.rows_of_shape(entry.shape, min_group_len(row_count))?;
                let group = list.add(Group::new(shape, form))?;
                (others, self.has_groups) = (frequent, true);
                Some(group)
            });
        }
        let Some(group) = group else {
            rows.header_mut(row)[4] = list.ungrouped.len() as u32;
            list.ungrouped.push(&entry);
            posting.word = list.gate(posting.word, &entry);
            return if list.len() == MIN_GATED_LEN {
                list.ungrouped.incomplete_row().into_iter().collect()
            } else {
                Vec::new()
            };
        };
        let group_bits = GROUPED | (group as u32) << INDEX_BITS;
        list.groups[group].push(row, tag, shape, |row, index| {
            rows.header_mut(row)[4] = group_bits | index as u32;
        });
        list.grouped += 1;
        posting.word = list.gate(posting.word, &entry);
        others
    }

    /// The key under which a row with this header is posted.
    pub(super) fn key(&self, header: &[u32; HEADER]) -> u64 {
        if header[5] & LISTED != 0 { self.lists[header[2]].key } else { rows::key(header) }
    }

    /// Notes whose the entry with this header is.
    pub(super) fn set_tag(&mut self, header: &[u32; HEADER], tag: OwnerTag) {
        if header[5] & LISTED == 0 {
            return;
        }
        let (list, index) = (&mut self.lists[header[2]], header[4]);
        if index & GROUPED != 0 {
            let group = (index >> INDEX_BITS & ((1 << GROUP_BITS) - 1)) as usize;
            list.groups[group].set_tag((index & ((1 << INDEX_BITS) - 1)) as usize, tag);
        } else {
            list.ungrouped.set_tag(index as usize, tag);
        }
    }

    /// Takes an entry out of its list: the last of the list, or of its group, takes its place.
    pub(super) fn remove(&mut self, row: u32, rows: &mut Rows) {
        let header = *rows.header_mut(row);
        if header[5] & LISTED == 0 {
            return self.remove_posting(rows::key(&header));
        }
        let (number, index) = (header[2], header[4]);
        let list = &mut self.lists[number];
        let key = list.key;
        if index & GROUPED != 0 {
            let group = (index >> INDEX_BITS & ((1 << GROUP_BITS) - 1)) as usize;
            let moved = list.groups[group].swap_remove((index & ((1 << INDEX_BITS) - 1)) as usize);
            if let Some(moved) = moved {
                rows.header_mut(moved)[4] = index;
            }
            list.grouped -= 1;
            if list.grouped == 0 {
                list.groups = Vec::new();
            }
        } else if let Some(moved) = list.ungrouped.swap_remove(index as usize) {
            rows.header_mut(moved)[4] = index;
        }
        match (list.ungrouped.len(), list.grouped) {
            (0, 0) => self.remove_posting(key),
            (1, 0) => {
                let (row, word) = (list.ungrouped.row(0), list.ungrouped.first_word(0));
                rows::set_key(rows.header_mut(row), key);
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
        let (hash, secret) = (self.hash(key), self.secret);
        self.postings.remove(hash, |posting| posting.key == key, |posting| hash_number(posting.key, secret));
    }

    /// Notes a key of the event, to be looked up with all others ([`Lists::scan`]), when what that needs has come from memory.
    #[inline]
    pub(super) fn queue_key(&self, key: u64, is_key_exact: bool, state: &mut EventState) {
        let hash = self.hash(key);
        self.postings.prefetch(hash);
        state.pending_keys.push((hash, key, is_key_exact));
    }

    /// Notes the entries under the noted keys that the event may match, but for those in groups: see [`Lists::scan_groups`].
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

    /// Each step is taken in all lists before the next one, for which it asks the memory.
    #[inline(always)]
    fn scan_ungrouped(&self, state: &mut EventState) {
        let (mut indexes, mut ungrouped) = (std::mem::take(&mut state.indexes), std::mem::take(&mut state.ungrouped));
        indexes.clear();
        for &(number, is_key_exact) in &state.lists {
            let (list, before) = (&self.lists[number], indexes.len());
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
        (state.indexes, state.ungrouped) = (indexes, ungrouped);
    }

    /// Notes the entries that the event may match in the groups of the lists that were [scanned](Lists::scan).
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

    /// Asks the processor for what posting under these keys will need. Each step is taken for all keys before the next one.
    pub(super) fn prefetch_inserts(&self, keys: &[u64]) {
        let lists = self.prefetch_lists(keys);
        for list in lists.iter().filter(|list| list.grouped == 0) {
            list.ungrouped.prefetch_end();
        }
        prefetch_groups(&lists).for_each(Group::prefetch_end);
    }

    /// As [`Lists::prefetch_inserts`], for scanning the lists.
    pub(super) fn prefetch_scans(&self, keys: &[u64]) {
        let lists = self.prefetch_lists(keys);
        for list in &lists {
            list.ungrouped.prefetch();
        }
        prefetch_groups(&lists).for_each(Group::prefetch_columns);
    }

    /// The lists under some keys, which the processor is asked for.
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

    /// Asks the processor for what removing the entry with this header will need.
    pub(super) fn prefetch(&self, header: &[u32]) {
        if header[5] & LISTED != 0 {
            prefetch(&self.lists[header[2]]);
        } else {
            self.postings.prefetch(self.hash(rows::key(header)));
        }
    }

    /// Asks the processor for what stands in the list of the entry with this header, once the list itself is at hand.
    pub(super) fn prefetch_entry(&self, header: &[u32]) {
        if header[5] & LISTED != 0 && header[4] & GROUPED == 0 {
            self.lists[header[2]].ungrouped.prefetch_entry(header[4] as usize);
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

/// The groups of those lists that have few: of many, nobody knows yet which will be needed. The processor is asked for them and their blocks.
fn prefetch_groups<'a>(lists: &[&'a List]) -> impl Iterator<Item = &'a Group> {
    let groups = || lists.iter().filter(|list| list.groups.len() <= 2).map(|list| &list.groups);
    for groups in groups() {
        prefetch_all(groups);
    }
    groups().flatten().for_each(Group::prefetch);
    groups().flatten()
}

/// So many entries of a shape make a group. In a large engine a visit waits for memory several times, which pays only for more of them.
fn min_group_len(row_count: usize) -> usize {
    (row_count / 1_024).clamp(12, 32)
}

/// Notes the list of a row in its header.
fn set_list(header: &mut [u32; HEADER], list: u32) {
    header[2] = list;
    header[5] |= LISTED;
}
