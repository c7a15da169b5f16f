//! The sparse case: few entries over many attributes, of which an event has few.
//!
//! To find an event's cells and look up its keys would take longer than all else. So each entry also has the paper's key attribute: it
//! stands with the slot that events have least often. Its *guards* are the next two. Its row is tested if an event has all three.
//! Where that leaves more than a few rows, the event goes by its keys after all.

use super::PerPredicate;
use super::event::EventState;
use super::postings::keys::RatedPredicate;
use super::rows::Predicate;

/// With more entries in an engine, keys pay.
const MAX_ENTRIES: usize = 4_096;
/// The most entries of a slot.
const MAX_SLOT_ENTRIES: usize = 32;

/// An entry, and two more slots in which each of its matches has a value.
#[derive(Clone, Copy, Debug)]
struct Guarded {
    row: u32,
    guards: [u32; 2],
}

/// All guarded entries.
#[derive(Clone, Debug, Default)]
pub(super) struct Guards {
    by_slot: Vec<Vec<Guarded>>,
    count: usize,
}

impl Guards {
    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// Takes in one of so many `entries`, if there is room for it and it asks for any value.
    pub(super) fn insert(&mut self, row: u32, rated: &[RatedPredicate], entries: usize) {
        if entries > MAX_ENTRIES {
            *self = Guards::default();
            return;
        }
        // The three rarest.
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

    /// Forgets the entry with these predicates, if it is here.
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

    /// Makes candidates of the rows of which the event has all three slots. No, and there are none, if those are more than `most`.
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
