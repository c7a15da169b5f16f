//! Detects contradictory comparisons of the same two formulas, such as `a < b AND b < a`.

use super::{FormulaTest, Operation, Step};
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Returns whether the tests leave no possible order for some pair of formulas, so that no event passes them all.
pub(crate) fn contradict_each_other(tests: &[FormulaTest]) -> bool {
    let mut allowed: BTreeMap<[&[Step]; 2], Vec<Ordering>> = BTreeMap::new();
    for (test, [first, second]) in tests.iter().filter_map(|test| Some((test, test.compared()?))) {
        let is_swapped = first > second;
        let orders = allowed.entry(if is_swapped { [second, first] } else { [first, second] });
        let orders = orders.or_insert_with(|| match first == second {
            true => vec![Ordering::Equal],
            false => vec![Ordering::Less, Ordering::Equal, Ordering::Greater],
        });
        orders.retain(|order| test.allows(if is_swapped { order.reverse() } else { *order }));
    }
    allowed.values().any(Vec::is_empty)
}

impl FormulaTest {
    /// Returns the two sides if this test is a comparison of formulas.
    pub(super) fn compared(&self) -> Option<[&[Step]; 2]> {
        let [steps @ .., Step::Apply(Operation::Equal | Operation::Less)] = self.formula().steps() else { return None };
        // Scan backwards until the steps yield exactly one value. The second operand starts there.
        let mut needed = 1;
        let start = steps.iter().rposition(|step| {
            needed = needed - 1 + step.arity();
            needed == 0
        });
        let (first, second) = steps.split_at(start?);
        Some([first, second])
    }

    /// Returns whether the test passes when its two sides are in this order.
    fn allows(&self, order: Ordering) -> bool {
        let is_equality = self.formula().steps().last() == Some(&Step::Apply(Operation::Equal));
        self.values().bools().contains(if is_equality { order.is_eq() } else { order.is_lt() })
    }
}
