//! Keys from whole values, for the predicates that codes and buckets cannot tell apart.
//!
//! Long numbers and strings with a common prefix share one code, and the buckets of a list span all values between its
//! ends. Such a predicate can be keyed by its [`Cell`]s instead. With one cell, that is the
//! entry's key. With several, the key is the predicate's set, and each of the cells leads to that key. An entry is thus
//! still in exactly one list.

use super::Lists;
use super::keys::{self, RatedPredicate};
use crate::engine::predicates::codes::{number_of, time_of};
use crate::engine::predicates::sets::Sets;
use crate::engine::predicates::slots::Aspect;
use crate::engine::rows::{Kind, Predicate};
use crate::engine::statistics::Histogram;
use enroute_collections::Multimap;
use enroute_filter::keys::{Cell, Grids, cells};
use enroute_filter::{Test, ValueRef};
use smallvec::SmallVec;

/// A range of more codes is left to the histogram. These are about 1 % of a number, or 20 hours.
const MAX_NARROW_CODES: u32 = 1 << 14;
/// A set has its own list and test, whose cache misses cost as much as this many entries of one list.
const ROWS_PER_SET: usize = 12;
/// The distance between the positions of events that are next to each other.
const POSITION_STEP: u16 = 2;

/// Returns whether a predicate's codes and positions may admit far more values than the predicate does.
pub(crate) fn is_coarse(rated: &RatedPredicate, histogram: &Histogram) -> bool {
    let (first, last) = (rated.predicate.first(), rated.predicate.last());
    let codes = last.wrapping_sub(first);
    match rated.predicate.kind {
        Kind::Test => true,
        Kind::Edges => codes <= 1 || rated.positions[1] <= POSITION_STEP,
        // Each code has only one value with the implied low.
        Kind::Keys if codes == 0 => false,
        Kind::Keys | Kind::KeysWithLows => codes <= 1 || codes <= MAX_NARROW_CODES && histogram.is_beyond(first, last),
        Kind::Codes
        | Kind::Outside
        | Kind::NotCodes
        | Kind::Mask
        | Kind::WideMask
        | Kind::Absent
        | Kind::Formula
        | Kind::Outline
        | Kind::Search
        | Kind::Element => false,
    }
}

/// The key that the cells of a predicate offer.
pub(crate) struct CellKey {
    pub(crate) key: u64,
    slot: u32,
    cells: SmallVec<Cell, 1>,
}

impl CellKey {
    /// Returns the key of a [coarse](is_coarse) predicate, or `None` if it is too wide for cells.
    pub(crate) fn of(predicate: &Predicate, aspect: Aspect, sets: &Sets) -> Option<CellKey> {
        let (first, last) = predicate.keys();
        let cell = match predicate.test() {
            Some(test) => return CellKey::of_set(predicate.slot, test, sets),
            None if aspect == Aspect::Time => Cell::around_times(time_of(first), time_of(last))?,
            None => Cell::around_numbers(number_of(first), number_of(last))?,
        };
        Some(CellKey { key: keys::cell(predicate.slot, cell), slot: predicate.slot, cells: SmallVec::from([cell]) })
    }

    fn of_set(slot: u32, test: u32, sets: &Sets) -> Option<CellKey> {
        let Test::In(set) = sets[test].constraint.test() else { return None };
        let cells = cells(set)?;
        let key = if let [cell] = cells[..] { keys::cell(slot, cell) } else { keys::set(slot, test) };
        Some(CellKey { key, slot, cells: cells.into() })
    }

    fn keys_of_cells(&self) -> impl Iterator<Item = u64> {
        self.cells.iter().map(|&cell| keys::cell(self.slot, cell))
    }
}

/// The entries that an event meets if it has a key's most popular cell.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    pub(crate) entries: usize,
    pub(crate) sets: usize,
}

impl Load {
    /// Returns the length of a single list that would cost as much.
    pub(crate) fn rows(self) -> usize {
        self.entries + ROWS_PER_SET * self.sets
    }

    /// The same without the first set, which may be the entry's own.
    pub(crate) fn further_rows(self) -> usize {
        Load { sets: self.sets.saturating_sub(1), ..self }.rows()
    }
}

/// Leads from the cells of a value to the keys of entries.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cells {
    /// For each cell, the sets with several cells that include it and that are the key of some entry.
    sets: Multimap<u32>,
    /// Whether any entry has ever been posted under cells.
    pub(crate) is_used: bool,
}

impl Cells {
    /// Counts the entries that have this key, and the sets that would have its most popular cell if it were used.
    pub(crate) fn load(&self, key: &CellKey, lists: &Lists) -> Load {
        let entries = lists.len_of(key.key);
        let sets = key.keys_of_cells().map(|cell| self.sets.get(cell).len()).max().unwrap_or(0);
        Load { entries, sets: sets + usize::from(entries == 0 && key.cells.len() > 1) }
    }

    /// Lets events find a key. Call this before an entry is posted under it.
    pub(crate) fn insert(&mut self, key: &CellKey, grids: &mut Grids, lists: &Lists) {
        self.is_used = true;
        for cell in &key.cells {
            grids.insert(cell.grid);
        }
        if let Some((_, test)) = keys::as_set(key.key).filter(|_| lists.len_of(key.key) == 0) {
            for cell in key.keys_of_cells() {
                self.sets.insert(cell, test);
            }
        }
    }

    /// Forgets a key if it is that of a set without entries. Call this after an entry is removed from under it.
    pub(crate) fn remove(&mut self, key: u64, sets: &Sets, lists: &Lists) {
        if let Some((slot, test)) = keys::as_set(key).filter(|_| lists.len_of(key) == 0) {
            for cell in CellKey::of_set(slot, test, sets).iter().flat_map(CellKey::keys_of_cells) {
                self.sets.remove(cell, |other| *other == test);
            }
        }
    }

    /// Adds the keys that a slot's value has in these grids to `out`. They may repeat.
    pub(crate) fn add_keys(&self, slot: u32, grids: &Grids, value: ValueRef<'_>, out: &mut Vec<u64>) {
        for cell in grids.cells_of(value).map(|cell| keys::cell(slot, cell)) {
            out.push(cell);
            out.extend(self.sets.get(cell).iter().map(|&test| keys::set(slot, test)));
        }
    }

    pub(crate) fn memory_usage(&self) -> usize {
        self.sets.memory_usage()
    }
}
