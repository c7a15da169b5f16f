//! How much a change of a forest may do at a time, so that nobody else waits long.

use crate::relation::pattern::{sets_with_patterns, size};
use enroute_filter::{Conjunction, Constraint, Test, ValueSet};
use std::cell::Cell;

/// Steps that one change of a forest may spend on patterns: some milliseconds, in which tens of thousands are compared.
const MAX_PATTERN_STEPS: usize = 1 << 17;

/// Intervals that one change of a forest may read of long sets that are much alike: some milliseconds, too.
const MAX_VALUES: usize = 1 << 16;

/// Sets of so few intervals are compared in any case.
const SMALL_SET_INTERVALS: usize = 16;

/// Values of a long set that are tried before it is read as a whole.
const SAMPLES: usize = 4;

/// Looking for these takes as long as reading so many.
const SAMPLING_COST: usize = 64;

/// Steps that comparing two patterns takes, roughly.
pub(crate) const COMPARISON_COST: usize = 4;

/// So many bytes that a pattern is compared with are one step more.
const BYTES_PER_STEP: usize = 4;

/// What one change may spend on moving conjunctions, in hundredths of a microsecond: some milliseconds. Small in tests, which otherwise
/// would never see it reached.
const MAX_MOVES: usize = if cfg!(test) { 300 } else { 1 << 17 };

/// What it takes to move a conjunction, and each of its constraints as much again.
const CONSTRAINT_COST: usize = 100;

/// What one change of a forest may still spend: on comparing patterns, on comparing long sets of values, and on moving conjunctions.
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
    /// For two conjunctions alone: their values are compared, however many there are.
    pub(crate) fn for_pair() -> WorkBudget {
        WorkBudget { values: Cell::new(usize::MAX), ..WorkBudget::default() }
    }

    #[cfg(test)]
    pub(crate) fn with_steps(steps: usize) -> WorkBudget {
        WorkBudget { patterns: Cell::new(steps), ..WorkBudget::default() }
    }

    /// What is left for patterns, in steps of a search.
    pub(crate) fn steps_left(&self) -> usize {
        self.patterns.get()
    }

    /// Takes off steps of a search, and says whether there were as many.
    pub(crate) fn take_steps(&self, steps: usize) -> bool {
        spend(&self.patterns, steps)
    }

    /// Whether one more conjunction may become a root, or stop being one.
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

    /// Whether any may.
    pub(crate) fn may_move_more(&self) -> bool {
        self.moves.get() > 0
    }

    /// Looks at something that may have to be moved.
    pub(crate) fn charge_visit(&self) {
        spend(&self.moves, 1);
    }

    /// Whether the first of two tests may equal or cover the second, as far as a glance tells, and they may still be read for that.
    pub(crate) fn charge_values(&self, f: &Test, g: &Test) -> bool {
        let (Test::In(f), Test::In(g)) = (f, g) else { return true };
        if f.has_patterns() && g.has_patterns() {
            return spend(&self.patterns, size(f.strings()).min(size(g.strings())) / BYTES_PER_STEP);
        }
        let values = interval_count(f).min(interval_count(g));
        values <= SMALL_SET_INTERVALS
            || (spend(&self.values, SAMPLING_COST) && !lacks_a_sample(f, g) && spend(&self.values, values))
    }

    /// Whether two tests may still be compared.
    pub(crate) fn charge_patterns(&self, f: &Test, g: &Test) -> bool {
        let Some((f, g)) = sets_with_patterns(f, g) else { return true };
        let [f_terms, g_terms] = [f, g].map(|set| set.strings().terms().len().max(1));
        let bytes = g_terms * size(f.strings()) + f_terms * size(g.strings());
        spend(&self.patterns, COMPARISON_COST * f_terms * g_terms + bytes / BYTES_PER_STEP)
    }
}

/// Takes off what something costs, and says whether there was as much.
fn spend(left: &Cell<usize>, steps: usize) -> bool {
    let rest = left.get().checked_sub(steps);
    left.set(rest.unwrap_or(0));
    rest.is_some()
}

/// How many intervals a set has.
pub(crate) fn interval_count(set: &ValueSet) -> usize {
    set.numbers().intervals().len() + set.times().intervals().len() + set.strings().intervals().len()
}

/// Whether one of some values of `g` is not in `f`: mostly so if `f` does not cover it.
fn lacks_a_sample(f: &ValueSet, g: &ValueSet) -> bool {
    fn samples<V>(mut values: impl ExactSizeIterator<Item = V>) -> impl Iterator<Item = V> {
        let step = (values.len() / SAMPLES).max(1);
        std::iter::from_fn(move || values.nth(step - 1))
    }
    samples(g.numbers().intervals()).any(|(first, _)| !f.numbers().contains(first))
        || samples(g.times().intervals()).any(|(first, _)| !f.times().contains(first))
        || samples(g.strings().intervals()).any(|(first, _)| !f.strings().contains(first))
}
