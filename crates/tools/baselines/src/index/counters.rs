//! The counters of the counting algorithms.

use crate::index::slab::grow_to;

/// Counts the true predicates of each conjunction, and reports the conjunctions that have all of theirs.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    /// For each conjunction, the number of true predicates that a match needs. Zero for unused numbers.
    pub(crate) counts: Vec<u16>,
    /// Working copy of `counts`, which equals it between events.
    pub(crate) left: Vec<u16>,
    /// The conjunctions without predicates, which match every event.
    pub(crate) always: Vec<u32>,
}

impl Counters {
    pub(crate) fn insert(&mut self, number: u32, count: u16) {
        *grow_to(&mut self.counts, number) = count;
        *grow_to(&mut self.left, number) = count;
        if count == 0 {
            self.always.push(number);
        }
    }

    pub(crate) fn remove(&mut self, number: u32) {
        self.left[number as usize] = 0;
        if std::mem::take(&mut self.counts[number as usize]) == 0 {
            self.always.retain(|&other| other != number);
        }
    }

    /// Counts one true predicate for each conjunction in `hits`, and appends the completed ones to `found`.
    pub(crate) fn count(&mut self, hits: &[u32], found: &mut Vec<u32>) {
        for &conjunction in hits {
            let left = &mut self.left[conjunction as usize];
            *left -= 1;
            if *left == 0 {
                found.push(conjunction);
            }
        }
    }

    pub(crate) fn reset(&mut self) {
        self.left.copy_from_slice(&self.counts);
    }

    pub(crate) fn memory_usage(&self) -> usize {
        (self.counts.capacity() + self.left.capacity()) * size_of::<u16>() + self.always.capacity() * size_of::<u32>()
    }
}
