//! K-index: S. E. Whang, C. Brower, J. Shanmugasundaram et al., *Indexing Boolean Expressions*, PVLDB 2(1), 2009.
//!
//! A conjunction consists of `in` and `not in` sets of values, and K is its number of `in` sets. For each K there is a
//! sorted posting list per (attribute, value). An entry names a conjunction and says whether the value is `in` or `not
//! in`; `not in` sorts first. Matching goes from the largest K down to 0, and takes the lists of the event's values.
//! For K = 0 it adds the list Z of all conjunctions without `in`, and treats K as 1. It skips a K with fewer than K
//! lists, and otherwise repeats these steps:
//!
//! 1. Sort the lists by their current entries. Stop if the K-th list is exhausted.
//! 2. If the first and the K-th list are at different conjunctions, no earlier conjunction can match, so the first K
//!    lists skip to that of the K-th.
//! 3. Otherwise report the conjunction, unless its first entry is a `not in`, and advance all lists that are at it.
//!
//! The paper enumerates ranges, which suits only small domains. We enumerate up to 64 cells of codes (sixteen per power
//! of two for numbers) and verify the candidates. Longer ranges and absence are left to verification entirely. So is
//! the presence of a `not in` attribute, which the paper does not require.

use crate::index::coded::{CodedEvent, Kind, Predicate};
use crate::index::slab::grow_to;
use crate::index::{Conjunctions, Index, Precision};
use std::collections::HashMap;

/// Posting lists by (attribute, value) and K.
#[derive(Debug, Default)]
pub(crate) struct KIndex {
    lists: HashMap<Key, Vec<List>>,
    /// The conjunctions without `in`.
    without_in: Vec<Entry>,
}

/// The sorted entries for one K.
#[derive(Clone, Debug)]
struct List {
    k: u32,
    entries: Vec<Entry>,
}

/// A value of a slot, or a cell of values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Key {
    slot: u32,
    is_cell: bool,
    value: u64,
}

/// A conjunction number and its `in` flag, packed so that entries sort in list order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry(u32);

impl Entry {
    fn new(conjunction: u32, is_in: bool) -> Entry {
        Entry(conjunction << 1 | u32::from(is_in))
    }

    fn conjunction(self) -> u32 {
        self.0 >> 1
    }

    fn is_in(self) -> bool {
        self.0 & 1 == 1
    }
}

/// Number of low bits of a code that vary within a cell.
const CELL_BITS: u32 = 48;
const MAX_CELLS: u64 = 64;

impl Predicate {
    /// Number of cells that the interval overlaps.
    fn cells(&self) -> u64 {
        (self.high >> CELL_BITS) - (self.low >> CELL_BITS) + 1
    }

    /// The predicate's posting keys, and whether they are `in` rather than `not in`.
    fn keys(&self, points: &[u64]) -> (Vec<Key>, bool) {
        let slot = self.slot;
        let exact = |value| Key { slot, is_cell: false, value };
        match self.kind {
            Kind::In if self.low == self.high => (vec![exact(self.low)], true),
            Kind::In => {
                let cells = self.low >> CELL_BITS..=self.high >> CELL_BITS;
                (cells.map(|value| Key { slot, is_cell: true, value }).collect(), true)
            }
            Kind::NotIn => (vec![exact(self.low)], false),
            Kind::Points => (self.points(points).iter().copied().map(exact).collect(), true),
            Kind::NotPoints => (self.points(points).iter().copied().map(exact).collect(), false),
            Kind::Absent => (Vec::new(), false),
        }
    }
}

impl KIndex {
    /// A conjunction's K and all its postings.
    fn postings(number: u32, conjunctions: &Conjunctions) -> (u32, Vec<(Key, bool)>) {
        let coded = conjunctions.coded(number);
        let (mut k, mut postings) = (0, Vec::new());
        for predicate in &coded.predicates {
            let (keys, is_in) = predicate.keys(&coded.points);
            k += u32::from(is_in);
            postings.extend(keys.into_iter().map(|key| (key, is_in)));
        }
        (k, postings)
    }
}

fn insert(entries: &mut Vec<Entry>, entry: Entry) {
    let position = entries.partition_point(|&other| other < entry);
    entries.insert(position, entry);
}

fn remove(entries: &mut Vec<Entry>, entry: Entry) {
    if let Ok(position) = entries.binary_search(&entry) {
        entries.remove(position);
    }
}

/// Skips the entries of all conjunctions before `conjunction`.
fn skip_to(list: &[Entry], conjunction: u32) -> &[Entry] {
    // Galloping search, because the target is usually close.
    let mut bound = 1;
    while bound < list.len() && list[bound].conjunction() < conjunction {
        bound *= 2;
    }
    let near = &list[..list.len().min(bound + 1)];
    &list[near.partition_point(|entry| entry.conjunction() < conjunction)..]
}

/// Sort key of a list: its current entry, with exhausted lists last.
fn order(list: &[Entry]) -> (bool, Option<&Entry>) {
    (list.is_empty(), list.first())
}

/// Restores the order after the first `moved` lists have advanced.
fn sort_first(lists: &mut [&[Entry]], moved: usize) {
    for index in (0..moved).rev() {
        let mut position = index;
        while position + 1 < lists.len() && order(lists[position + 1]) < order(lists[position]) {
            lists.swap(position, position + 1);
            position += 1;
        }
    }
}

/// Finds the conjunctions that are in at least K lists with `in`, and in none with `not in`.
fn conjunctions_in(lists: &mut [&[Entry]], k: usize, found: &mut Vec<u32>) {
    if lists.len() < k {
        return;
    }
    lists.sort_unstable_by(|a, b| order(a).cmp(&order(b)));
    while let Some(kth) = lists[k - 1].first() {
        let (first, next) = (lists[0][0], kth.conjunction());
        if first.conjunction() != next {
            for list in &mut lists[..k] {
                *list = skip_to(list, next);
            }
            sort_first(lists, k);
            continue;
        }
        if first.is_in() {
            found.push(next);
        }
        let at_it =
            lists.iter().take_while(|list| list.first().is_some_and(|entry| entry.conjunction() == next)).count();
        for list in &mut lists[..at_it] {
            *list = skip_to(list, next + 1);
        }
        sort_first(lists, at_it);
    }
}

impl Index for KIndex {
    const NAME: &'static str = "k-index";

    fn precision(predicate: &Predicate) -> Precision {
        match predicate.kind {
            Kind::Points => Precision::Exact,
            Kind::In if predicate.low == predicate.high => Precision::Exact,
            Kind::In if predicate.cells() <= MAX_CELLS => Precision::Approximate,
            Kind::NotPoints => Precision::Approximate,
            Kind::NotIn if predicate.low == predicate.high => Precision::Approximate,
            Kind::In | Kind::NotIn | Kind::Absent => Precision::Unsupported,
        }
    }

    fn insert(&mut self, number: u32, conjunctions: &Conjunctions) {
        let (k, postings) = Self::postings(number, conjunctions);
        for (key, is_in) in postings {
            let lists = self.lists.entry(key).or_default();
            let position = lists.partition_point(|list| list.k < k);
            if lists.get(position).is_none_or(|list| list.k != k) {
                lists.insert(position, List { k, entries: Vec::new() });
            }
            insert(&mut lists[position].entries, Entry::new(number, is_in));
        }
        if k == 0 {
            insert(&mut self.without_in, Entry::new(number, true));
        }
    }

    fn remove(&mut self, number: u32, conjunctions: &Conjunctions) {
        let (k, postings) = Self::postings(number, conjunctions);
        for (key, is_in) in postings {
            if let Some(lists) = self.lists.get_mut(&key) {
                if let Some(list) = lists.iter_mut().find(|list| list.k == k) {
                    remove(&mut list.entries, Entry::new(number, is_in));
                }
                lists.retain(|list| !list.entries.is_empty());
                if lists.is_empty() {
                    self.lists.remove(&key);
                }
            }
        }
        if k == 0 {
            remove(&mut self.without_in, Entry::new(number, true));
        }
    }

    fn find(&mut self, event: &CodedEvent, _: &Conjunctions, found: &mut Vec<u32>) {
        let mut by_k: Vec<Vec<&[Entry]>> = vec![Vec::new()];
        for &(slot, value) in &event.seen {
            for key in [Key { slot, is_cell: false, value }, Key { slot, is_cell: true, value: value >> CELL_BITS }] {
                for list in self.lists.get(&key).into_iter().flatten() {
                    grow_to(&mut by_k, list.k).push(&list.entries);
                }
            }
        }
        by_k[0].push(&self.without_in);
        for (k, mut lists) in by_k.into_iter().enumerate().rev() {
            conjunctions_in(&mut lists, k.max(1), found);
        }
    }

    fn memory_usage(&self) -> usize {
        let list = |list: &List| list.entries.capacity() * size_of::<Entry>() + size_of::<List>();
        self.lists.values().flatten().map(list).sum::<usize>()
            + self.lists.capacity() * size_of::<(Key, Vec<List>)>()
            + self.without_in.capacity() * size_of::<Entry>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Engine;
    use crate::index::Indexed;
    use crate::samples::{engine, found};
    use enroute_filter::Event;
    use enroute_matcher::SubscriptionId;

    #[test]
    fn the_example_of_the_paper() {
        let mut engine: Indexed<KIndex> = engine(&[
            (1, "age = 3 and state = 'NY'"),
            (2, "age = 3 and gender = 'F'"),
            (3, "age = 3 and gender = 'M' and state <> 'CA'"),
            (4, "state = 'CA' and gender = 'M'"),
            (5, "age in (3, 4)"),
            (6, "state not in ('CA', 'NY')"),
        ]);
        let ks: Vec<u32> = (0..6).map(|number| KIndex::postings(number, &engine.conjunctions).0).collect();
        assert_eq!(ks, [2, 2, 2, 2, 1, 0]);
        let event = |age: i64, state: &str| {
            let builder = Event::builder().attribute("age", age).attribute("state", state);
            builder.attribute("gender", "M").build().unwrap()
        };
        assert_eq!(found(&mut engine, &event(3, "CA")), [4, 5]);
        assert_eq!(found(&mut engine, &event(4, "TX")), [5, 6]);
        assert_eq!(found(&mut engine, &event(3, "TX")), [3, 5, 6]);
        assert!((1..6).all(|id| engine.remove(SubscriptionId(id))));
        // Only c6 remains, in the lists of its two values and in Z.
        assert_eq!((engine.index.lists.len(), engine.index.without_in.len()), (2, 1));
    }

    #[test]
    fn short_ranges_are_enumerated() {
        let mut engine: Indexed<KIndex> =
            engine(&[(1, "a between 20 and 40"), (2, "a >= 20"), (3, "a between 3 and 5")]);
        let ks: Vec<u32> = (0..3).map(|number| KIndex::postings(number, &engine.conjunctions).0).collect();
        assert_eq!(ks, [1, 0, 1]);
        let event = |a: f64| Event::builder().attribute("a", a).build().unwrap();
        assert_eq!(found(&mut engine, &event(40.0)), [1, 2]);
        assert_eq!(found(&mut engine, &event(40.01)), [2]);
        assert_eq!(found(&mut engine, &event(3.5)), [3]);
    }
}
