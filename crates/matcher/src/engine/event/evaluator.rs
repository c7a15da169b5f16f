//! Evaluates searches and tests on formulas for the candidates that need them.

use crate::engine::predicates::formulas::StoredTest;
use crate::engine::predicates::inputs::InputValues;
use crate::engine::quantifiers::Results;
use crate::engine::text::TextScratch;
use enroute_filter::{ArrayCache, Event, Formula, FormulaTest, Value};

/// The most values of formulas that are kept for one event. Each may be as long as an attribute.
const MAX_VALUES: usize = 32;

/// Remembers what has been evaluated for the current event, so that each array is parsed and each test is evaluated at
/// most once, however many entries share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Evaluator {
    /// Changes must follow a call of [`Evaluator::arrays`] or [`Evaluator::quantifiers`].
    pub(crate) arrays: ArrayCache,
    pub(crate) quantifiers: Results,
    pub(crate) meter: Meter,
    pub(in crate::engine) inputs: InputValues,
    /// Changes must go through [`Evaluator::text`].
    pub(crate) text: TextScratch,
    /// The result of each test, by its number.
    results: Vec<Option<bool>>,
    /// The numbers of the tests that have a result.
    pub(crate) evaluated: Vec<u32>,
    /// The values of the first formulas that are not conditions, each with its number. Many tests may share one.
    values: Vec<(u32, Option<Value>)>,
    /// The row that is being tested.
    pub(crate) row: u32,
    /// The row and the estimated steps of each test that has read a string or an array.
    pub(crate) charges: Vec<(u32, u64)>,
    /// Whether anything may be remembered.
    is_used: bool,
}

/// Counts the [steps](FormulaTest::cost) that an event causes in the bodies of quantifiers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Meter {
    /// The steps that are allowed, if the event is itself an element. Beyond them, its results are meaningless.
    pub(crate) limit: Option<u64>,
    pub(crate) spent: u64,
}

impl Meter {
    /// Charges for a formula on an element, and returns whether it may be evaluated. Other events have no limit.
    #[inline]
    pub(super) fn allows(&mut self, cost: Cost, formula: &Formula, event: &Event) -> bool {
        let Some(limit) = self.limit else { return true };
        if self.spent <= limit {
            self.spent += cost.steps(input_bytes(formula, event));
        }
        self.spent <= limit
    }

    /// Returns the steps that are left for evaluating bodies. That is charged for its worst case, so half of all steps
    /// are reserved for their indexes.
    pub(crate) fn left_outside_indexes(&self, max_steps: u64) -> u64 {
        (max_steps / 2).saturating_sub(self.spent)
    }
}

/// The result of [`FormulaTest::cost`], which takes longer to compute than many tests take to evaluate.
#[derive(Clone, Copy, Debug, PartialEq, Hash)]
pub(crate) struct Cost {
    fixed: u64,
    /// The further steps for each KiB of strings and arrays.
    per_kib: u64,
}

impl Cost {
    pub(crate) fn of(test: &FormulaTest) -> Cost {
        let fixed = test.cost(0);
        Cost { fixed, per_kib: test.cost(1 << 10) - fixed }
    }

    pub(crate) fn steps(self, bytes: usize) -> u64 {
        self.fixed + self.reading(bytes)
    }

    fn reading(self, bytes: usize) -> u64 {
        self.per_kib.saturating_mul(bytes as u64).div_ceil(1 << 10)
    }
}

/// Returns the length of the strings and arrays that a formula reads.
fn input_bytes(formula: &Formula, event: &Event) -> usize {
    formula.attributes().filter_map(|name| event.get(name)?.as_str()).map(str::len).sum()
}

impl Evaluator {
    /// Forgets the previous event.
    #[inline]
    pub(super) fn begin(&mut self) {
        self.inputs.clear();
        if self.is_used {
            self.clear();
        }
    }

    #[inline(never)]
    fn clear(&mut self) {
        self.arrays.clear();
        self.text.clear();
        self.quantifiers.clear();
        self.meter.spent = 0;
        self.values.clear();
        self.charges.clear();
        for number in self.evaluated.drain(..) {
            self.results[number as usize] = None;
        }
        self.is_used = false;
    }

    /// Returns the parsed arrays of the current event.
    pub(super) fn arrays(&mut self) -> &mut ArrayCache {
        self.is_used = true;
        &mut self.arrays
    }

    /// Returns what is known about the quantifiers for the current event.
    pub(crate) fn quantifiers(&mut self) -> &mut Results {
        self.is_used = true;
        &mut self.quantifiers
    }

    /// Returns what is known about the strings of the current event.
    pub(crate) fn text(&mut self) -> &mut TextScratch {
        self.is_used = true;
        &mut self.text
    }

    /// Calls `read` with the value of the formula that has this number.
    fn with_value<T>(
        &mut self,
        number: u32,
        formula: &Formula,
        event: &Event,
        read: impl FnOnce(Option<&Value>) -> T,
    ) -> T {
        if let Some((_, value)) = self.values.iter().find(|(other, _)| *other == number) {
            return read(value.as_ref());
        }
        let value = formula.evaluate_with(event, self.arrays());
        let result = read(value.as_ref());
        if self.values.len() < MAX_VALUES && !matches!(value, Some(Value::Bool(_))) {
            self.values.push((number, value));
        }
        result
    }

    /// Returns whether the event passes the test with this number.
    #[cold]
    pub(super) fn passes(&mut self, number: u32, stored: &StoredTest, event: &Event) -> bool {
        if let Some(&Some(result)) = self.results.get(number as usize) {
            return result;
        }
        let StoredTest { test, formula, cost } = stored;
        if !self.meter.allows(*cost, test.formula(), event) {
            return false;
        }
        if cost.per_kib > 0 && !self.values.iter().any(|(other, _)| other == formula) {
            let bytes = input_bytes(test.formula(), event);
            self.charges.extend((bytes > 0).then(|| (self.row, cost.reading(bytes))));
        }
        let result = self.with_value(*formula, test.formula(), event, |value| {
            value.is_some_and(|value| test.values().contains(value.as_ref()))
        });
        self.results.resize(self.results.len().max(number as usize + 1), None);
        self.results[number as usize] = Some(result);
        self.evaluated.push(number);
        result
    }
}
