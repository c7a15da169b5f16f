//! Evaluates tests on formulas for the candidates that need them.

use enroute_filter::{ArrayCache, Event, FormulaTest};

/// Remembers what has been evaluated for the current event, so that each array is parsed and each test is evaluated at
/// most once, however many entries share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Evaluator {
    arrays: ArrayCache,
    /// The result of each test, by its number.
    results: Vec<Option<bool>>,
    /// The numbers of the tests that have a result.
    evaluated: Vec<u32>,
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

    /// Returns whether the event passes the test with this number.
    #[cold]
    pub(super) fn passes(&mut self, number: u32, test: &FormulaTest, event: &Event) -> bool {
        if let Some(&Some(result)) = self.results.get(number as usize) {
            return result;
        }
        let result = test.matches_with(event, self.arrays());
        self.results.resize(self.results.len().max(number as usize + 1), None);
        self.results[number as usize] = Some(result);
        self.evaluated.push(number);
        result
    }
}
