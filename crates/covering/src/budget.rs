//! Limits the work of one change to a forest, so that it never blocks the broker for long.

use crate::relation::pattern::{sets_with_patterns, size};
use enroute_filter::{Conjunction, Constraint, Test, ValueSet};
use std::cell::Cell;

/// Steps that one change may spend on patterns: a few milliseconds, enough for tens of thousands of comparisons.
const MAX_PATTERN_STEPS: usize = 1 << 17;

/// Intervals that one change may read from large, similar sets. This also takes a few milliseconds.
const MAX_VALUES: usize = 1 << 16;

/// Sets with at most this many intervals are always compared.
const SMALL_SET_INTERVALS: usize = 16;

/// The number of values of a large set that are spot-checked before the whole set is read.
const SAMPLES: usize = 4;

/// The cost of that spot check, in intervals.
const SAMPLING_COST: usize = 64;

/// The approximate cost of comparing two patterns, in steps.
pub(crate) const COMPARISON_COST: usize = 4;

/// Comparing a pattern costs one extra step per this many bytes.
const BYTES_PER_STEP: usize = 4;

/// The budget of one change for moving conjunctions, in units of 10 ns: a few milliseconds. It is small in tests, so
/// that they reach it.
const MAX_MOVES: usize = if cfg!(test) { 300 } else { 1 << 17 };

/// The cost of moving a conjunction, and the additional cost of each of its constraints.
const CONSTRAINT_COST: usize = 100;

/// The work that one change may still spend on comparing patterns, comparing large value sets and moving conjunctions.
#[derive(Clone, Debug)]
pub(crate) struct WorkBudget {
    patterns: Cell<usize>,
    values: Cell<usize>,
    moves: Cell<usize>,
}

impl Default for WorkBudget {
    fn default() -> WorkBudget {
        WorkBudget {
            patterns: Cell::new(MAX_PATTERN_STEPS),
            values: Cell::new(MAX_VALUES),
            moves: Cell::new(MAX_MOVES),
        }
    }
}

impl WorkBudget {
    /// Returns the budget for comparing a single pair of conjunctions, which does not limit the number of values.
    pub(crate) fn for_pair() -> WorkBudget {
        WorkBudget { values: Cell::new(usize::MAX), ..WorkBudget::default() }
    }

    #[cfg(test)]
    pub(crate) fn with_steps(steps: usize) -> WorkBudget {
        WorkBudget { patterns: Cell::new(steps), ..WorkBudget::default() }
    }

    /// Returns the search steps that remain for patterns.
    pub(crate) fn steps_left(&self) -> usize {
        self.patterns.get()
    }

    /// Charges search steps, and returns whether the budget covered them.
    pub(crate) fn take_steps(&self, steps: usize) -> bool {
        spend(&self.patterns, steps)
    }

    /// Returns whether one more conjunction may become a root or stop being one, and charges for the move.
    pub(crate) fn may_move(&self, conjunction: &Conjunction) -> bool {
        let may = self.may_move_more();
        let constraint = |it: &Constraint| match it.test() {
            Test::Absent | Test::Present => CONSTRAINT_COST,
            Test::In(set) if set.has_patterns() => CONSTRAINT_COST + size(set.strings()) / 2,
            Test::In(set) => CONSTRAINT_COST + size(set.strings()) / 6,
        };
        if may {
            spend(&self.moves, CONSTRAINT_COST + conjunction.constraints().iter().map(constraint).sum::<usize>());
        }
        may
    }

    pub(crate) fn may_move_more(&self) -> bool {
        self.moves.get() > 0
    }

    /// Charges for visiting a node that may have to move.
    pub(crate) fn charge_visit(&self) {
        spend(&self.moves, 1);
    }

    /// Charges for finding covered roots that then stay in place.
    pub(crate) fn charge_comparisons(&self, roots: usize) {
        spend(&self.moves, roots * CONSTRAINT_COST / 4);
    }

    /// Charges for reading two tests. Returns `false` if the budget is exhausted, or if a spot check shows that `f`
    /// cannot cover `g`.
    pub(crate) fn charge_values(&self, f: &Test, g: &Test) -> bool {
        let (Test::In(f), Test::In(g)) = (f, g) else { return true };
        if f.has_patterns() && g.has_patterns() {
            return spend(&self.patterns, size(f.strings()).min(size(g.strings())) / BYTES_PER_STEP);
        }
        let values = interval_count(f).min(interval_count(g));
        values <= SMALL_SET_INTERVALS
            || (spend(&self.values, SAMPLING_COST) && !lacks_a_sample(f, g) && spend(&self.values, values))
    }

    /// Charges for comparing the patterns of two tests, and returns whether the budget covered it.
    pub(crate) fn charge_patterns(&self, f: &Test, g: &Test) -> bool {
        let Some((f, g)) = sets_with_patterns(f, g) else { return true };
        let [f_terms, g_terms] = [f, g].map(|set| set.strings().terms().len().max(1));
        let bytes = g_terms * size(f.strings()) + f_terms * size(g.strings());
        spend(&self.patterns, COMPARISON_COST * f_terms * g_terms + bytes / BYTES_PER_STEP)
    }
}

/// Subtracts a cost, and returns whether enough was left.
fn spend(left: &Cell<usize>, steps: usize) -> bool {
    let rest = left.get().checked_sub(steps);
    left.set(rest.unwrap_or(0));
    rest.is_some()
}

pub(crate) fn interval_count(set: &ValueSet) -> usize {
    set.numbers().intervals().len() + set.times().intervals().len() + set.strings().intervals().len()
}

/// Returns whether a sampled value of `g` is missing from `f`, which is likely if `f` does not cover `g`.
fn lacks_a_sample(f: &ValueSet, g: &ValueSet) -> bool {
    fn samples<V>(mut values: impl ExactSizeIterator<Item = V>) -> impl Iterator<Item = V> {
        let step = (values.len() / SAMPLES).max(1);
        std::iter::from_fn(move || values.nth(step - 1))
    }
    samples(g.numbers().intervals()).any(|(first, _)| !f.numbers().contains(first))
        || samples(g.times().intervals()).any(|(first, _)| !f.times().contains(first))
        || samples(g.strings().intervals()).any(|(first, _)| !f.strings().contains(first))
}
