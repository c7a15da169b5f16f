//! The sparse case: few entries over many attributes, of which each event has few.
//!
//! Finding the event's buckets and looking up its keys would then dominate the cost. So each entry is also listed under
//! its rarest slot, like the key attribute of the paper. Its next two rarest slots are its *guards*, and its row is
//! tested if the event has all three. If that leaves more than a few rows, matching falls back to the keys.

use super::PerPredicate;
use super::event::EventState;
use super::postings::keys::RatedPredicate;
use super::rows::Predicate;

/// In a larger index, looking up keys is faster.
const MAX_ENTRIES: usize = 4_096;
const MAX_SLOT_ENTRIES: usize = 32;

/// An entry's row, and two more slots that every matching event has.
#[derive(Clone, Copy, Debug)]
struct Guarded {
    row: u32,
    guards: [u32; 2],
}

/// The entries of a small index, by their rarest slot.
#[derive(Clone, Debug, Default)]
pub(super) struct Guards {
    by_slot: Vec<Vec<Guarded>>,
    count: usize,
}

impl Guards {
    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// Adds an entry, if it requires some value and its slot has room. `entries` is the size of the index.
    pub(super) fn insert(&mut self, row: u32, rated: &[RatedPredicate], entries: usize) {
        if entries > MAX_ENTRIES {
            *self = Guards::default();
            return;
        }
        // Keeps the three rarest slots.
        let mut needed = PerPredicate::<&RatedPredicate>::new();
        for it in rated.iter().filter(|it| !it.is_absence() && it.predicate.slot != 0) {
            needed.insert(needed.partition_point(|other| other.present <= it.present), it);
            needed.truncate(3);
        }
        // Slot 0 always has a value.
        let [slot, first, second] = [0, 1, 2].map(|index| needed.get(index).map_or(0, |it| it.predicate.slot));
        self.by_slot.resize_with(self.by_slot.len().max(slot as usize + 1), Vec::new);
        let others = &mut self.by_slot[slot as usize];
        if slot != 0 && others.len() < MAX_SLOT_ENTRIES {
            others.push(Guarded { row, guards: [first, second] });
            self.count += 1;
        }
    }

    /// Removes the entry with these predicates, if it is present.
    pub(super) fn remove(&mut self, row: u32, predicates: impl Iterator<Item = Predicate>) {
        if self.count == 0 {
            return;
        }
        for predicate in predicates {
            if let Some(entries) = self.by_slot.get_mut(predicate.slot as usize) {
                self.count -= entries.extract_if(.., |guarded| guarded.row == row).count();
            }
        }
    }

    /// Collects the rows whose three slots the event has. Returns `false` and leaves no candidates if there are more
    /// than `most`.
    #[inline(always)]
    pub(super) fn find_few(&self, most: usize, state: &mut EventState) -> bool {
        for entries in state.present.iter().filter_map(|&slot| self.by_slot.get(slot as usize)) {
            for &Guarded { row, guards: [first, second] } in entries {
                if (state.keys[first as usize] != 0) & (state.keys[second as usize] != 0) {
                    state.candidates.push(row);
                }
            }
            if state.candidates.len() > most {
                state.candidates.clear();
                return false;
            }
        }
        true
    }

    pub(super) fn memory_usage(&self) -> usize {
        let entries: usize = self.by_slot.iter().map(Vec::capacity).sum();
        self.by_slot.capacity() * size_of::<Vec<Guarded>>() + entries * size_of::<Guarded>()
    }
}
