//! Turns `ANY(i IN items WHERE i.price > t)` into a threshold on the greatest price.
//!
//! Such an [`Extreme`] is a computed attribute, and is indexed like a [formula](crate::engine::predicates::formulas)
//! without constants. Usually it is an input of an outline, so that the filters of one tenant share a row. It is then
//! computed only when the rest of a row has matched, and only as far as that row's constants need. If entries have no
//! other useful key, it has a slot, and is computed for every event with the array.

use super::matching::{FEW_BODIES, has_literals};
use crate::engine::event::evaluator::Evaluator;
use crate::engine::predicates::formulas::NAME_BYTES;
use crate::engine::predicates::sets::Sets;
use crate::engine::predicates::slots::Slots;
use crate::engine::subscribers::variants::Span;
use crate::engine::text::Searches;
use enroute_collections::{Directory, Pages};
use enroute_filter::keys::{self, Body, Extreme, Threshold, Walk};
use enroute_filter::{Event, FormulaTest, Number};
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::hash::BuildHasher;

/// Each extreme takes a pass over the elements, so more of them would be slower than the index of the bodies.
const MAX_EXTREMES_PER_ARRAY: usize = FEW_BODIES;
/// An extreme is popular if it has this many of the recent thresholds, and one in this many.
const POPULARITY: usize = 8;
/// The counts of the thresholds are halved when their sum reaches this.
const RECENT_THRESHOLDS: usize = 256;
/// Before the thresholds can show which extremes are popular, an array gets this many at their first use. Their
/// bodies could otherwise become keys, and cost every event for as long as their filters last.
const EARLY_EXTREMES: usize = 6;

/// The extremes in use.
#[derive(Debug, Default)]
pub(crate) struct Extremes {
    all: Pages<Option<Stored>>,
    by_extreme: Directory,
    /// Their numbers for the attribute of each array.
    by_array: BTreeMap<u32, Vec<u32>>,
    recent: Recent,
    /// The number of predicates on their slots.
    pub(crate) keys: usize,
}

#[derive(Debug)]
struct Stored {
    extreme: Extreme,
    hash: u32,
    /// Its own number in [`Slots`], and that of its array.
    attribute: u32,
    array: u32,
    /// The searches for the literals without which no element passes.
    searches: SmallVec<u32, 2>,
    /// Includes the constants of the predicates on its slot.
    keys: Span,
}

/// Counts the thresholds of the latest filters, by the hashes of their extremes. A collision affects only speed.
#[derive(Debug, Default)]
struct Recent {
    counts: BTreeMap<u32, Count>,
    total: usize,
}

#[derive(Debug, Default)]
struct Count {
    thresholds: usize,
    last_limit: Option<Number>,
}

impl Recent {
    /// Counts a threshold unless it repeats the previous one, because equal tests are evaluated only once anyway.
    /// Returns the count of its extreme.
    fn add(&mut self, hash: u32, limit: Number) -> usize {
        if self.total >= RECENT_THRESHOLDS {
            self.counts.values_mut().for_each(|count| count.thresholds /= 2);
            self.counts.retain(|_, count| count.thresholds > 0);
            self.total /= 2;
        }
        let count = self.counts.entry(hash).or_default();
        if count.last_limit.replace(limit) != Some(limit) {
            count.thresholds += 1;
            self.total += 1;
        }
        count.thresholds
    }

    fn is_early(&self) -> bool {
        self.total < POPULARITY * POPULARITY
    }

    fn is_popular(&self, count: usize) -> bool {
        count >= POPULARITY.max(self.total / POPULARITY)
    }
}

impl Extremes {
    /// Chooses among the [thresholds](FormulaTest::thresholds) of a test, and returns one with the number of its
    /// extreme, whose attribute the caller must use.
    pub(crate) fn choose(
        &mut self,
        test: &FormulaTest,
        thresholds: Vec<Threshold>,
        needs_popular: bool,
        searches: &mut Searches,
        slots: &mut Slots,
    ) -> Option<(u32, Threshold)> {
        let counted = thresholds.into_iter().map(|threshold| {
            // The order of results depends on the counts, and must be the same in every run.
            let hash = foldhash::quality::FixedState::default().hash_one(threshold.extreme()) as u32;
            (self.recent.add(hash, threshold.limit()), hash, threshold)
        });
        let (count, hash, threshold) = counted.max_by_key(|(count, ..)| *count)?;
        let is_popular = self.recent.is_popular(count);
        if needs_popular && !is_popular {
            return None;
        }
        let extreme = threshold.extreme();
        if let Some(number) = self.by_extreme.find(hash, |number| self.get(number).extreme == *extreme) {
            return Some((number, threshold));
        }
        let array = slots.attribute_number((&**extreme.array()).into());
        let others = array.map_or(0, |array| self.of_array(array).len());
        let is_due = is_popular && others < MAX_EXTREMES_PER_ARRAY || self.recent.is_early() && others < EARLY_EXTREMES;
        is_due.then(|| (self.insert(test, threshold.extreme(), hash, searches, slots), threshold))
    }

    fn insert(
        &mut self,
        test: &FormulaTest,
        extreme: &Extreme,
        hash: u32,
        searches: &mut Searches,
        slots: &mut Slots,
    ) -> u32 {
        let number = self.all.insert(None);
        let attribute = slots.acquire_attribute(&format!("{number:e>NAME_BYTES$}").into());
        slots.attribute_mut(attribute).extreme = Some(number);
        let array = slots.acquire_attribute(extreme.array());
        // An extreme finds the spelling of its values faster by itself. Without such values, any text will do.
        let is_spelled_anywhere = Body::of(test).is_some_and(|body| body.is_spelled_in(""));
        let searches = keys::searches(is_spelled_anywhere.then_some(test))
            .0
            .into_iter()
            .map(|it| searches.acquire(it, array, slots))
            .collect();
        let keys = Span::default();
        self.all[number] = Some(Stored { extreme: extreme.clone(), hash, attribute, array, searches, keys });
        self.by_extreme.insert(hash, number);
        self.by_array.entry(array).or_default().push(number);
        number
    }

    /// Notes a new predicate on the slot of an extreme, with the constants of its outline.
    pub(crate) fn add_key(&mut self, number: u32, constants: Vec<f64>, slots: &mut Slots) {
        self.keys += 1;
        let stored = self.all[number].as_mut().expect("an extreme in use");
        stored.keys = constants.into_iter().fold(stored.keys, Span::including);
        slots.attribute_mut(stored.array).is_source = true;
    }

    /// Notes that such a predicate has been released.
    pub(crate) fn remove_key(&mut self, number: u32, searches: &mut Searches, slots: &mut Slots) {
        self.keys -= 1;
        self.remove_if_unused(number, searches, slots);
    }

    /// Removes an extreme if no slot and no outline has its attribute any longer.
    pub(crate) fn remove_if_unused(&mut self, number: u32, searches: &mut Searches, slots: &mut Slots) {
        let is_unused = |it: &mut Stored| slots.attribute_at(it.attribute).has_one_user();
        let Some(stored) = self.all[number].take_if(is_unused) else { return };
        self.all.vacate(number);
        self.by_extreme.remove(stored.hash, number);
        let others = self.by_array.entry(stored.array).or_default();
        others.retain(|other| *other != number);
        if others.is_empty() {
            self.by_array.remove(&stored.array);
        }
        stored.searches.iter().for_each(|search| searches.release(*search));
        slots.release_attribute(stored.attribute);
        slots.release_attribute(stored.array);
    }

    /// Returns the span of the constants that the slot of an extreme is compared with.
    pub(crate) fn keys_of(&self, number: u32) -> Span {
        self.get(number).keys
    }

    /// Returns the numbers of the extremes of the array in this attribute.
    pub(crate) fn of_array(&self, array: u32) -> &[u32] {
        self.by_array.get(&array).map_or(&[], |all| all)
    }

    /// Returns the computed attribute of an extreme.
    pub(crate) fn attribute(&self, number: u32) -> u32 {
        self.get(number).attribute
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        cfg!(enroute_small) || self.by_array.is_empty()
    }

    pub(crate) fn memory_usage(&self) -> usize {
        // An estimate of the heap memory of an extreme with one further condition.
        const EXTREME_BYTES: usize = 256;
        self.all.memory_usage()
            + self.all.len() * EXTREME_BYTES
            + self.by_extreme.memory_usage()
            + self.recent.counts.len() * size_of::<(u32, Count)>()
    }

    fn get(&self, number: u32) -> &Stored {
        self.all[number].as_ref().expect("an extreme in use")
    }
}

/// The progress of the extremes for the current event.
#[derive(Clone, Debug, Default)]
pub(crate) struct Walks {
    by_number: Vec<Option<Walk>>,
    started: Vec<u32>,
}

impl Walks {
    pub(super) fn clear(&mut self) {
        for number in self.started.drain(..) {
            self.by_number[number as usize] = None;
        }
    }

    fn get(&self, number: u32) -> Option<&Walk> {
        self.by_number.get(number as usize)?.as_ref()
    }

    fn set(&mut self, number: u32, walk: Walk) {
        self.by_number.resize(self.by_number.len().max(number as usize + 1), None);
        if self.by_number[number as usize].replace(walk).is_none() {
            self.started.push(number);
        }
    }
}

/// Computes an extreme far enough to compare it with these constants. Returns the value, which outlines can then read.
#[inline]
pub(crate) fn read_extreme(number: u32, span: Span, event: &Event, sets: &Sets, evaluator: &mut Evaluator) -> Number {
    match evaluator.quantifiers.walks.get(number) {
        Some(walk) if sets.extremes.get(number).extreme.is_decided(walk, &span.range()) => walk.value(),
        _ => advance(number, span, event, sets, evaluator),
    }
}

#[inline(never)]
fn advance(number: u32, span: Span, event: &Event, sets: &Sets, evaluator: &mut Evaluator) -> Number {
    let Stored { extreme, attribute, searches, .. } = sets.extremes.get(number);
    let mut walk = match evaluator.quantifiers().walks.get(number).copied() {
        Some(walk) => walk,
        None if has_literals(searches, extreme.array(), event, sets, evaluator) => {
            evaluator.quantifiers.count_evaluation();
            extreme.start()
        }
        None => extreme.failed(),
    };
    let Evaluator { arrays, quantifiers: results, meter, inputs, .. } = evaluator;
    let left = meter.left_outside_indexes(sets.quantifiers.max_steps(meter));
    meter.spent += extreme.advance(&mut walk, event, arrays, &span.range(), left);
    results.walks.set(number, walk);
    inputs.set_number(*attribute, walk.value());
    walk.value()
}
