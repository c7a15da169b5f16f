//! REIN: S. Qian, J. Cao, Y. Zhu, M. Li, *REIN: A Fast Event Matching Approach for Content-Based Publish/Subscribe
//! Systems*, INFOCOM 2014.
//!
//! REIN searches for the conjunctions that do not match. Each attribute has buckets for the lower bounds of its
//! intervals and buckets for the upper bounds. A value marks every conjunction whose lower bound is above it: by
//! comparison in its own bucket, and wholesale in later buckets. It marks those whose upper bound is below it in the
//! same way. A missing attribute marks all its conjunctions. The unmarked conjunctions match.
//!
//! The paper leaves the number and domain of the buckets open. We use a [`SortedList`], whose sorted blocks split when
//! full and so have similar sizes. Every predicate is an interval, and an equality is an interval of one point. Sets of
//! points are indexed by their hull and exclusions by their whole type; both are verified. Absence is left to
//! verification.

use crate::index::code::{ABSENT, GREATEST};
use crate::index::coded::{CodedEvent, Kind, Predicate};
use crate::index::slab::grow_to;
use crate::index::sorted::SortedList;
use crate::index::{Conjunctions, Index, Precision};

/// Sorted interval bounds, and bitmaps of conjunctions.
#[derive(Debug, Default)]
pub(crate) struct Rein {
    /// Indexed by slot.
    bounds: Vec<Bounds>,
    /// Bitmap of the unused conjunction numbers.
    vacant: Vec<u64>,
    /// Copy of `vacant` in which matching also sets the conjunctions that fail.
    marked: Vec<u64>,
}

/// The intervals on one slot.
#[derive(Clone, Debug, Default)]
struct Bounds {
    /// The lower bounds of all conjunctions on this slot.
    lows: SortedList,
    /// The upper bounds of the conjunctions that have one.
    highs: SortedList,
}

const BITS: u32 = u64::BITS;

impl Index for Rein {
    const NAME: &'static str = "rein";

    fn precision(predicate: &Predicate) -> Precision {
        if predicate.kind == Kind::In { Precision::Exact } else { Precision::Unsupported }
    }

    fn insert(&mut self, number: u32, conjunctions: &Conjunctions) {
        for predicate in &conjunctions.coded(number).predicates {
            let bounds = grow_to(&mut self.bounds, predicate.slot);
            bounds.lows.insert(predicate.low, number);
            if predicate.high < GREATEST {
                bounds.highs.insert(predicate.high, number);
            }
        }
        let (word, bit) = (number / BITS, number % BITS);
        if self.vacant.len() <= word as usize {
            self.vacant.resize(word as usize + 1, u64::MAX);
        }
        self.vacant[word as usize] &= !(1 << bit);
    }

    fn remove(&mut self, number: u32, conjunctions: &Conjunctions) {
        for predicate in &conjunctions.coded(number).predicates {
            let bounds = &mut self.bounds[predicate.slot as usize];
            bounds.lows.remove(predicate.low, number);
            if predicate.high < GREATEST {
                bounds.highs.remove(predicate.high, number);
            }
        }
        self.vacant[(number / BITS) as usize] |= 1 << (number % BITS);
    }

    fn find(&mut self, event: &CodedEvent, _: &Conjunctions, found: &mut Vec<u32>) {
        let Rein { bounds, vacant, marked } = self;
        marked.clear();
        marked.extend_from_slice(vacant);
        let mut mark = |numbers: &[u32]| {
            for number in numbers {
                marked[(number / BITS) as usize] |= 1 << (number % BITS);
            }
        };
        for (slot, bounds) in bounds.iter().enumerate().filter(|(_, bounds)| !bounds.lows.is_empty()) {
            let value = event.value(slot as u32);
            if value == ABSENT {
                bounds.lows.all().for_each(&mut mark);
            } else {
                bounds.lows.at_least(value + 1).for_each(&mut mark);
                bounds.highs.below(value).for_each(&mut mark);
            }
        }
        for (word, &bits) in marked.iter().enumerate() {
            let mut unmarked = !bits;
            while unmarked != 0 {
                found.push(word as u32 * BITS + unmarked.trailing_zeros());
                unmarked &= unmarked - 1;
            }
        }
    }

    fn memory_usage(&self) -> usize {
        let bounds = |bounds: &Bounds| bounds.lows.memory_usage() + bounds.highs.memory_usage();
        self.bounds.iter().map(bounds).sum::<usize>()
            + self.bounds.capacity() * size_of::<Bounds>()
            + (self.vacant.capacity() + self.marked.capacity()) * size_of::<u64>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::{EVENTS, PAPER, engine, event, found};

    #[test]
    fn failing_conjunctions_are_marked() {
        let mut engine = engine::<Rein>(&PAPER);
        // Only s3 is unmarked. The higher bits belong to no conjunction.
        assert_eq!(found(&mut engine, &event(EVENTS[3].0)), [3]);
        assert_eq!(engine.index.marked, [!(1 << 2)]);
        assert_eq!(found(&mut engine, &event(EVENTS[0].0)), [0; 0]);
        assert_eq!(engine.index.marked, [u64::MAX]);
    }
}
