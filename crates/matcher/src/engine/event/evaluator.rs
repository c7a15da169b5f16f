//! Evaluates searches and tests on formulas for the candidates that need them.

use crate::engine::predicates::formulas::StoredTest;
use crate::engine::text::TextScratch;
use enroute_filter::{ArrayCache, Event, Formula, Value};

/// The most values of formulas that are kept for one event. Each may be as long as an attribute.
const MAX_VALUES: usize = 32;

/// Remembers what has been evaluated for the current event, so that each array is parsed and each test is evaluated at
/// most once, however many entries share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Evaluator {
    arrays: ArrayCache,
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

impl Evaluator {
    /// Forgets the previous event.
    #[inline]
    pub(super) fn begin(&mut self) {
        if self.is_used {
            self.clear();
        }
    }

    #[inline(never)]
    fn clear(&mut self) {
        self.arrays.clear();
        self.text.clear();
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

    /// Returns what is known about the strings of the current event.
    pub(super) fn text(&mut self) -> &mut TextScratch {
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
        let StoredTest { test, formula, steps_per_kib } = stored;
        if *steps_per_kib > 0 && !self.values.iter().any(|(other, _)| other == formula) {
            let bytes: usize =
                test.formula().attributes().filter_map(|name| event.get(name)?.as_str()).map(str::len).sum();
            self.charges
                .extend((bytes > 0).then(|| (self.row, steps_per_kib.saturating_mul(bytes as u64).div_ceil(1 << 10))));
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
