//! Estimates the work of evaluating a formula test, so that a broker can bound what the filters of others cause.

use super::check::Compiled;
use super::predicate::Requirement;
use super::{FormulaTest, Operation, Quantifier, Step};
use crate::{Class, Conjunction, Test};

/// The most elements that a KiB of an array can hold, as in `[0,0,0]`.
const MAX_ELEMENTS_PER_KIB: u64 = 512;
/// The bytes of a compiled regular expression for which building its automaton takes one step.
const REGEX_BYTES_PER_STEP: u64 = 4;
/// The steps for adding a state to an automaton, apart from its width. Each byte of text may need a new one.
const NEW_STATE: u64 = 12;

// Steps per KiB of attribute data.
const READ_STRING: u64 = 8;
const SCAN_STRING: u64 = 256;
const FIND_WORDS: u64 = 4_000;
const SPLIT_ARRAY: u64 = 2_000;
const FLATTEN_ARRAY: u64 = 10_000;

/// A number of steps that is linear in the size of the event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Cost {
    fixed: u64,
    per_kib: u64,
}

impl Cost {
    fn steps(self, bytes: usize) -> u64 {
        self.fixed + self.per_kib.saturating_mul(bytes as u64).div_ceil(1024)
    }
}

/// The work of a quantifier, apart from parsing its array.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct ElementCost {
    search: Cost,
    body: Cost,
}

impl ElementCost {
    pub(super) fn of(quantifier: &Quantifier) -> ElementCost {
        ElementCost {
            search: Cost { fixed: 0, per_kib: quantifier.needles.len() as u64 * SCAN_STRING },
            body: quantifier.body.conjunctions().iter().map(of_conjunction).sum(),
        }
    }

    /// Returns the steps for finding the needles in an array of this length.
    pub(super) fn of_search(self, bytes: usize) -> u64 {
        self.search.steps(bytes)
    }

    /// Returns the steps for evaluating the body on an element of this length.
    pub(super) fn of_element(self, bytes: usize) -> u64 {
        self.body.steps(bytes)
    }
}

impl std::iter::Sum for Cost {
    fn sum<I: Iterator<Item = Cost>>(costs: I) -> Cost {
        costs.fold(Cost::default(), |sum, cost| Cost {
            fixed: sum.fixed + cost.fixed,
            per_kib: sum.per_kib + cost.per_kib,
        })
    }
}

impl FormulaTest {
    /// Estimates the worst-case work of one evaluation for an event with `attribute_bytes` of attribute data. The unit
    /// is one arithmetic step, which takes roughly 10 ns. The result is linear in `attribute_bytes`, and independent of
    /// it for arithmetic on numbers.
    pub fn cost(&self, attribute_bytes: usize) -> u64 {
        of_test(self).steps(attribute_bytes)
    }
}

fn of_test(test: &FormulaTest) -> Cost {
    let formula = test.formula();
    let is_numeric = |requirement: Requirement| {
        matches!(requirement, Requirement::Class(Class::Number | Class::Time) | Requirement::NumberOrTime)
    };
    let numeric = formula.requirements().into_iter().filter(|(_, requirement)| is_numeric(*requirement)).count();
    let strings = (formula.attributes().count() - numeric) as u64;
    let patterns = test.values().strings().pattern_count() as u64;
    let reading = Cost { fixed: patterns, per_kib: strings * READ_STRING + patterns * SCAN_STRING };
    formula.steps().iter().map(of_step).chain([reading]).sum()
}

fn of_step(step: &Step) -> Cost {
    let (fixed, per_kib) = match step {
        Step::Apply(Operation::Distance) => (10, 0),
        Step::Apply(Operation::Length | Operation::Coalesce) => (1, READ_STRING),
        Step::Apply(
            Operation::Lower | Operation::Upper | Operation::Casefold | Operation::ToNumber | Operation::ToInteger,
        )
        | Step::Below(_) => (4, SCAN_STRING),
        Step::Attribute(_) | Step::Constant(_) | Step::Apply(_) => (1, 0),
        Step::Check(check) => match &check.compiled {
            Compiled::Regex(regex) => {
                (regex.bytes as u64 / REGEX_BYTES_PER_STEP, (NEW_STATE + regex.width as u64) * 1024)
            }
            Compiled::Words(_) => (10 + check.text.len() as u64 / 8, FIND_WORDS),
            Compiled::Block { .. } => (4, 0),
            Compiled::Area(_) => (check.points().len() as u64, 0),
            Compiled::Polygon(polygon) => (polygon.points.len() as u64, 0),
        },
        Step::Nested(nested) => return nested.body.conjunctions().iter().map(of_conjunction).sum(),
        Step::Size(_) => (10, SPLIT_ARRAY),
        Step::Index(index) => (30 * index.path.len() as u64, FLATTEN_ARRAY + SPLIT_ARRAY * index.path.len() as u64),
        Step::Quantifier(quantifier) => {
            let ElementCost { search, body } = ElementCost::of(quantifier);
            (10, search.per_kib + FLATTEN_ARRAY + body.fixed * MAX_ELEMENTS_PER_KIB + body.per_kib)
        }
    };
    Cost { fixed, per_kib }
}

fn of_conjunction(conjunction: &Conjunction) -> Cost {
    let constraints = conjunction.constraints().iter().map(|constraint| {
        let patterns = if let Test::In(set) = constraint.test() { set.strings().pattern_count() as u64 } else { 0 };
        Cost { fixed: 1 + patterns, per_kib: READ_STRING + patterns * SCAN_STRING }
    });
    constraints.chain(conjunction.formulas().iter().map(of_test)).sum()
}
