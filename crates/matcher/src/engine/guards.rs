//! The sparse case: few entries over many attributes, of which an event has few.
//!
//! To find an event's cells and look up its keys would take longer than all else. So such an entry has the paper's key attribute: it
//! stands with the slot that events have least often. Its *guards* are the next two. Its row is tested if an event has all three.

use super::keys::Weighed;
use super::reading::Reading;

/// With more entries in an engine, keys pay.
const MOST_ENTRIES: usize = 4_096;
/// The most entries of a slot.
const MOST_OF_SLOT: usize = 32;
/// An entry is guarded if at most this share of the events has its three slots.
const SELDOM: f32 = 0.002;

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

    /// Takes in one of so many `entries` if it is sparse, and says with which slot. Of the first ones little is known: `is_new` says
    /// whether they are the first to use a slot.
    pub(super) fn insert(
        &mut self,
        row: u32,
        weighed: &[Weighed],
        entries: usize,
        is_new: impl Fn(u32) -> bool,
    ) -> Option<u32> {
        if entries > MOST_ENTRIES {
            return None;
        }
        let needed = weighed.iter().filter(|it| !it.is_absence() && it.predicate.slot != 0);
        let mut needed: Vec<(f32, u32)> = needed.map(|it| (it.present, it.predicate.slot)).collect();
        needed.sort_by(|a, b| a.0.total_cmp(&b.0));
        let [(a, slot), (b, first), (c, second), ..] = needed[..] else { return None };
        let is_full = self.by_slot.get(slot as usize).is_some_and(|others| others.len() >= MOST_OF_SLOT);
        if is_full || (a * b * c > SELDOM && !is_new(slot)) {
            return None;
        }
        self.by_slot.resize_with(self.by_slot.len().max(slot as usize + 1), Vec::new);
        self.by_slot[slot as usize].push(Guarded { row, guards: [first, second] });
        self.count += 1;
        Some(slot)
    }

    pub(super) fn remove(&mut self, row: u32, slot: u32) {
        self.by_slot[slot as usize].retain(|guarded| guarded.row != row);
        self.count -= 1;
        if self.count == 0 {
            *self = Guards::default();
        }
    }

    /// Appends the rows of which the event has all three slots.
    #[inline(always)]
    pub(super) fn candidates(&self, reading: &mut Reading) {
        for entries in reading.present.iter().filter_map(|&slot| self.by_slot.get(slot as usize)) {
            for &Guarded { row, guards: [first, second] } in entries {
                if (reading.keys[first as usize] != 0) & (reading.keys[second as usize] != 0) {
                    reading.candidates.push(row);
                }
            }
        }
    }

    pub(super) fn memory_usage(&self) -> usize {
        let entries: usize = self.by_slot.iter().map(Vec::capacity).sum();
        self.by_slot.capacity() * size_of::<Vec<Guarded>>() + entries * size_of::<Guarded>()
    }
}
