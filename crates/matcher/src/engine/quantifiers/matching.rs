//! Matches the elements of an event's arrays against the indexed bodies.

use super::extremes::Walks;
use super::{Bodies, IndexId, POSTED, QUANTIFIER, Stored};
use crate::engine::event::evaluator::{Evaluator, Meter};
use crate::engine::predicates::sets::Sets;
use crate::engine::text::Counters;
use crate::{Scratch, SubscriptionId};
use enroute_filter::{Event, ValueRef};
use smallvec::SmallVec;

/// Searching an array for the bodies' literals is faster than flattening it. That comes first if there are at most this
/// many bodies, and one more for each [`BYTES_PER_BODY`] of the array.
const MAX_SEARCHED_BODIES: usize = 32;
const BYTES_PER_BODY: usize = 32;
/// Evaluating this many bodies on an element takes about as long as a lookup in their index.
pub(super) const FEW_BODIES: usize = 10;
/// For candidates, an event evaluates those few one by one before it uses their index, and further ones until they have
/// read this many bytes for each body in the index. Neither way then costs much more than the better one would have.
const EVALUATED_BYTES_PER_BODY: usize = 4;
/// The steps that are charged for each unit of an index's [work](crate::Enindex::work), and for each row that it tests.
const STEPS_PER_WORK: usize = 2;
const STEPS_PER_ROW: usize = 8;
/// The bytes that one step searches for the spelling of a body's values.
const SEARCHED_BYTES_PER_STEP: usize = 16;

/// The results of the quantifiers for the current event.
#[derive(Clone, Debug, Default)]
pub(crate) struct Results {
    decided: Counters,
    passed: Counters,
    /// The indexes that have been used. Their undecided tests have failed.
    matched: Vec<IndexId>,
    /// The number of bodies that were evaluated for candidates.
    evaluations: usize,
    pub(super) walks: Walks,
    /// See [`crate::Enindex::work`].
    pub(crate) work: usize,
    /// The buffers for matching an element.
    scratch: Option<Box<Scratch>>,
    found: Vec<SubscriptionId>,
}

impl Results {
    pub(crate) fn clear(&mut self) {
        self.decided.clear();
        self.passed.clear();
        self.matched.clear();
        self.walks.clear();
        self.evaluations = 0;
        self.work = 0;
    }

    /// Counts a pass over an array for an extreme like the evaluation of a body.
    pub(super) fn count_evaluation(&mut self) {
        self.evaluations += 1;
        self.work += 4;
    }

    /// Evaluates a test, unless it has a result already.
    fn decide(&mut self, number: u32, passes: impl FnOnce() -> bool) {
        if self.decided.add(number) == 1 && passes() {
            self.passed.add(number);
        }
    }
}

/// Evaluates quantifiers for one event.
pub(crate) struct Reader<'a> {
    sets: &'a Sets,
    event: &'a Event,
    evaluator: &'a mut Evaluator,
    max_steps: u64,
}

impl<'a> Reader<'a> {
    #[inline(never)]
    pub(crate) fn new(sets: &'a Sets, event: &'a Event, evaluator: &'a mut Evaluator) -> Reader<'a> {
        let results = evaluator.quantifiers();
        results.decided.reserve(sets.quantifiers.tests.bound());
        results.passed.reserve(sets.quantifiers.tests.bound());
        let max_steps = sets.quantifiers.max_steps(&evaluator.meter);
        Reader { sets, event, evaluator, max_steps }
    }

    /// Adds the posted tests that the array in this attribute passes to the passed searches.
    #[inline(never)]
    pub(crate) fn read(&mut self, attribute: u32) {
        let first = self.evaluator.quantifiers.passed.used.len();
        self.match_index((attribute, POSTED));
        let Evaluator { text, quantifiers, .. } = self.evaluator;
        text.passed.extend(quantifiers.passed.used[first..].iter().map(|number| number | QUANTIFIER));
    }

    /// Returns whether the event passes a test of a candidate.
    #[inline(never)]
    pub(crate) fn passes(&mut self, number: u32) -> bool {
        let stored = self.sets.quantifiers.get(number);
        let results = &self.evaluator.quantifiers;
        let unused = stored.index.filter(|index| index.1 != POSTED && !results.matched.contains(index));
        if !results.decided.has(number)
            && let Some(index) = unused
            && self.has_literals(stored)
        {
            let bytes = EVALUATED_BYTES_PER_BODY * self.sets.quantifiers.indexes[&index].numbers.len();
            let most = FEW_BODIES + bytes / self.array_of(stored).len().max(1);
            if self.evaluator.quantifiers.evaluations >= most || !self.evaluate_each(&[number]) {
                self.match_index(index);
            }
            self.evaluator.quantifiers.evaluations += 1;
        }
        self.evaluator.quantifiers.passed.has(number)
    }

    /// Decides tests without their index. Returns `false` if that could take too many steps.
    fn evaluate_each(&mut self, numbers: &[u32]) -> bool {
        let tests = &self.sets.quantifiers;
        let bytes = numbers.first().map_or(0, |number| self.array_of(tests.get(*number)).len());
        let steps: u64 = numbers.iter().map(|number| tests.get(*number).cost.steps(bytes)).sum();
        let Evaluator { arrays, quantifiers: results, meter, charges, row, .. } = self.evaluator;
        if steps > meter.left_outside_indexes(self.max_steps) {
            return false;
        }
        meter.spent += steps;
        for &number in numbers {
            let stored = tests.get(number);
            charges.push((*stored.keyed.first().unwrap_or(row), stored.cost.steps(bytes)));
            results.work += 4;
            results.decide(number, || stored.test.matches_with(self.event, arrays));
        }
        true
    }

    /// Decides all tests in an index.
    fn match_index(&mut self, id: IndexId) {
        let tests = &self.sets.quantifiers;
        let Some(bodies) = tests.indexes.get(&id) else { return };
        let Some(any) = bodies.numbers.first().map(|number| tests.get(*number)) else { return };
        self.evaluator.quantifiers.matched.push(id);
        let mut open = bodies.numbers.len();
        if open <= MAX_SEARCHED_BODIES + self.array_of(any).len() / BYTES_PER_BODY {
            let numbers: SmallVec<u32, FEW_BODIES> =
                bodies.numbers.iter().copied().filter(|it| self.is_open(*it)).collect();
            open = numbers.len();
            if id.1 == POSTED && open <= FEW_BODIES && self.evaluate_each(&numbers) {
                return;
            }
        }
        if self.match_elements(bodies, any, open) {
            return;
        }
        for &number in &bodies.numbers {
            if self.is_open(number) {
                self.evaluator.quantifiers.decide(number, || true);
            }
        }
    }

    /// Matches the elements of the array that `any` of the bodies reads, until `open` more tests are decided. Returns
    /// `false` if the steps run out first.
    fn match_elements(&mut self, bodies: &Bodies, any: &Stored, open: usize) -> bool {
        let tests = &self.sets.quantifiers;
        let array = self.array_of(any);
        let Evaluator { arrays, quantifiers: results, meter, .. } = self.evaluator;
        let goal = results.decided.used.len() + open;
        for (place, element) in arrays.flattened(self.event, any.body().array()) {
            let Some(left) = self.max_steps.checked_sub(meter.spent) else { return false };
            let scratch = results.scratch.get_or_insert_default();
            scratch.evaluator.meter = Meter { limit: Some(left), spent: 0 };
            bodies.index.matches(element, scratch, &mut results.found);
            let work = bodies.index.work(scratch) + results.found.len() / 4;
            results.work += work;
            meter.spent += scratch.evaluator.meter.spent;
            meter.spent += (STEPS_PER_WORK * work + STEPS_PER_ROW * scratch.counts.tested) as u64;
            if meter.spent > self.max_steps {
                return false;
            }
            while let Some(SubscriptionId(number)) = results.found.pop() {
                results.decide(number as u32, || {
                    let body = tests.get(number as u32).body();
                    // The element itself has the spelling, unless the publisher has written the array's text.
                    [&array[place.clone()], array].into_iter().any(|text| {
                        meter.spent += (text.len() / SEARCHED_BYTES_PER_STEP) as u64;
                        meter.spent > self.max_steps || body.is_spelled_in(text)
                    })
                });
            }
            if results.decided.used.len() >= goal {
                break;
            }
        }
        true
    }

    /// Returns whether a test is undecided and may pass.
    fn is_open(&mut self, number: u32) -> bool {
        !self.evaluator.quantifiers.decided.has(number) && self.has_literals(self.sets.quantifiers.get(number))
    }

    fn has_literals(&mut self, stored: &Stored) -> bool {
        has_literals(&stored.searches, stored.body().array(), self.event, self.sets, self.evaluator)
    }

    fn array_of(&self, stored: &Stored) -> &'a str {
        self.event.get(stored.body().array()).and_then(ValueRef::as_str).unwrap_or_default()
    }
}

/// Returns whether the array in an attribute passes these searches.
#[inline]
pub(super) fn has_literals(
    searches: &[u32],
    array: &str,
    event: &Event,
    sets: &Sets,
    evaluator: &mut Evaluator,
) -> bool {
    let text = || event.get(array)?.as_str();
    searches.iter().all(|search| sets.searches.passes(*search, text, evaluator.text()))
}
