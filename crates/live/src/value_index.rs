//! Finds the rows that may match a filter, through the attributes that it tests for equality.

use crate::key_map::KeyMap;
use crate::rows::StoredRow;
use crate::{Key, key};
use enroute_filter::{Conjunction, Event, Filter, Test, ValueRef};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64;

/// The most indexed attributes of a table. A further one replaces the least recently used.
const MAX_INDEXES: usize = 8;
/// The memory of an entry, including the free space of its tree.
const ENTRY_BYTES: usize = 20;
/// Testing this many rows is too cheap to be worth another index.
const FEW_ROWS: usize = 32;

/// The indexes of a table. Each is built for the first filter that needs it.
#[derive(Debug, Default)]
pub(crate) struct ValueIndexes {
    by_attribute: BTreeMap<Arc<str>, Index>,
    max_bytes: usize,
    /// The number of the current search.
    search: u64,
    /// The encoding of the current value.
    buffer: Vec<u8>,
    /// Whether a row has had a payload. Its key may then have more digits than the number that filters see.
    has_payloads: bool,
}

#[derive(Debug)]
struct Index {
    /// The value's hash and the slot of each row that has the attribute.
    entries: BTreeSet<(u32, u32)>,
    last_search: u64,
}

/// An attribute, and all the values that a conjunction allows for it.
struct Equality<'a> {
    attribute: &'a Arc<str>,
    values: Vec<Key>,
}

impl ValueIndexes {
    pub(crate) fn bytes(&self) -> usize {
        self.by_attribute.values().map(|index| index.entries.len() * ENTRY_BYTES).sum()
    }

    /// Sets the limit on memory, and drops the least recently used indexes beyond it.
    pub(crate) fn limit_to(&mut self, max_bytes: usize) {
        self.max_bytes = max_bytes;
        while self.bytes() > max_bytes && self.drop_unused_since(u64::MAX) {}
    }

    /// Records that a slot has got, changed or lost its row.
    pub(crate) fn update(&mut self, slot: u32, old: Option<&Event>, new: Option<&Event>) {
        self.has_payloads |= new.is_some_and(|row| !row.payload().is_empty());
        for (attribute, index) in &mut self.by_attribute {
            let [old, new] = [old, new].map(|row| hash_in(row?, attribute, &mut self.buffer));
            if old != new {
                if let Some(hash) = old {
                    index.entries.remove(&(hash, slot));
                }
                index.entries.extend(new.map(|hash| (hash, slot)));
            }
        }
    }

    /// Returns slots that include all matching rows, with repeats, or `None` if every row has to be tested.
    pub(crate) fn search(&mut self, filter: &Filter, key: &str, rows: &KeyMap<StoredRow>) -> Option<Vec<u32>> {
        let alternatives: Vec<_> = filter.conjunctions().iter().map(equalities).collect();
        if rows.len() <= FEW_ROWS || alternatives.iter().any(Vec::is_empty) {
            return None;
        }
        self.search += 1;
        let mut slots = Vec::new();
        for equalities in &alternatives {
            match equalities.iter().find(|it| **it.attribute == *key && !self.has_payloads) {
                Some(keys) => slots.extend(keys.values.iter().filter_map(|key| Some(rows.find(key.as_bytes())?.0))),
                None => slots.extend(self.search_alternative(equalities, rows)?),
            }
            if slots.len() > rows.len() {
                return None;
            }
        }
        Some(slots)
    }

    /// Adds indexes until one of them leaves few rows.
    fn search_alternative(&mut self, equalities: &[Equality<'_>], rows: &KeyMap<StoredRow>) -> Option<Vec<u32>> {
        for equality in equalities {
            if let Some(index) = self.by_attribute.get_mut(equality.attribute) {
                index.last_search = self.search;
            }
        }
        loop {
            let slots = self.fewest_slots(equalities);
            let is_enough = slots.as_ref().is_some_and(|slots| slots.len() <= FEW_ROWS);
            match equalities.iter().find(|it| !self.by_attribute.contains_key(it.attribute)) {
                Some(next) if !is_enough && self.make_room(rows.len() * ENTRY_BYTES) => {
                    self.build(next.attribute, rows)
                }
                _ => return slots,
            }
        }
    }

    /// Returns the slots of the most selective index. They are read in step, so a long list costs no more than that.
    fn fewest_slots(&self, equalities: &[Equality<'_>]) -> Option<Vec<u32>> {
        let lists = equalities.iter().filter_map(|it| Some(self.by_attribute.get(it.attribute)?.slots(&it.values)));
        let mut lists: Vec<_> = lists.map(|unread| (unread, Vec::new())).collect();
        while !lists.is_empty() {
            for (unread, slots) in &mut lists {
                let Some(slot) = unread.next() else { return Some(std::mem::take(slots)) };
                slots.push(slot);
            }
        }
        None
    }

    /// Returns whether another index fits, after dropping those that the current search does not use if necessary.
    fn make_room(&mut self, bytes: usize) -> bool {
        while self.by_attribute.len() >= MAX_INDEXES || self.bytes() + bytes > self.max_bytes {
            if bytes > self.max_bytes || !self.drop_unused_since(self.search) {
                return false;
            }
        }
        true
    }

    /// Drops the least recently used index, unless the search with this number or a later one has used it.
    fn drop_unused_since(&mut self, search: u64) -> bool {
        let unused = self.by_attribute.iter().filter(|(_, index)| index.last_search < search);
        let oldest = unused.min_by_key(|(_, index)| index.last_search).map(|(attribute, _)| attribute.clone());
        oldest.is_some_and(|attribute| self.by_attribute.remove(&attribute).is_some())
    }

    fn build(&mut self, attribute: &Arc<str>, rows: &KeyMap<StoredRow>) {
        let entries =
            rows.slots().filter_map(|(slot, row)| Some((hash_in(&row.event, attribute, &mut self.buffer)?, slot)));
        let index = Index { entries: entries.collect(), last_search: self.search };
        self.by_attribute.insert(attribute.clone(), index);
    }
}

impl Index {
    fn slots(&self, values: &[Key]) -> impl Iterator<Item = u32> {
        let hashes = values.iter().map(|value| hash(value.as_bytes()));
        hashes.flat_map(|hash| self.entries.range((hash, 0)..=(hash, u32::MAX))).map(|(_, slot)| *slot)
    }
}

fn hash(encoded: &[u8]) -> u32 {
    xxh3_64(encoded) as u32
}

fn hash_in(row: &Event, attribute: &str, buffer: &mut Vec<u8>) -> Option<u32> {
    key::encode(row.expanded_at(attribute).get(attribute)?, buffer)?;
    Some(hash(buffer))
}

fn equalities(conjunction: &Conjunction) -> Vec<Equality<'_>> {
    let constraints = conjunction.constraints().iter();
    constraints
        .filter_map(|it| Some(Equality { attribute: it.attribute(), values: listed_values(it.test())? }))
        .collect()
}

/// Returns the values that pass a test, unless it has a range or a pattern.
fn listed_values(test: &Test) -> Option<Vec<Key>> {
    let Test::In(set) = test else { return None };
    if set.has_patterns() {
        return None;
    }
    let bools = [false, true].into_iter().filter(|it| set.bools().contains(*it)).map(|it| Key::new(ValueRef::Bool(it)));
    let numbers = set.numbers().intervals().map(|(first, last)| Key::new(first.to_value()).filter(|_| first == last));
    let times = set.times().intervals().map(|(first, last)| Key::new(ValueRef::Time(first)).filter(|_| first == last));
    // The end of a string's interval is exclusive, and the next string is one NUL longer.
    let strings = set.strings().intervals().map(|(first, end)| {
        let last = end?.strip_suffix('\0')?;
        Key::new(ValueRef::String(first)).filter(|_| first == last)
    });
    bools.chain(numbers).chain(times).chain(strings).collect()
}
