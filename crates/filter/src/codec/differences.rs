//! Keeps filters with `a - b` in encoding 2.
//!
//! In its bytes, both attributes have the constraint "any number", although they may also be times. A filter has one
//! encoding, which stored filters and signed invitations depend on, so encoding 2 writes "any number or
//! time" as "any number" for these attributes, and reads it back accordingly. A filter for which that would lose
//! information, such as `a - b > 60 AND a > TIMESTAMP '…'`, takes encoding 3.

use crate::formula::number_or_time;
use crate::{Class, Conjunction, Constraint, Filter, Test, ValueSet};
use enroute_collections::Order;

/// Returns the conjunctions as encoding 2 writes them, or `None` if it cannot represent them.
pub(super) fn narrow(conjunctions: &[Conjunction]) -> Option<Vec<Conjunction>> {
    let (numbers, both) = (Test::In(ValueSet::all_of(Class::Number)), number_or_time());
    let narrow_one = |conjunction| {
        replace_operand_tests(conjunction, |test| match test {
            _ if *test == both => Some(numbers.clone()),
            _ => (*test != numbers && numbers.covers(test)).then(|| test.clone()),
        })
    };
    let mut narrowed: Vec<_> = conjunctions.iter().map(narrow_one).collect::<Option<_>>()?;
    narrowed.order();
    // Encoding 2 has no filter in which narrowing has let one conjunction absorb another.
    Filter::from_canonical(narrowed.clone()).map(|_| narrowed)
}

/// Reverses [`narrow`] for one conjunction.
pub(super) fn widen(conjunction: Conjunction) -> Conjunction {
    if !conjunction.formulas().iter().any(|test| test.formula().subtracts_attributes()) {
        return conjunction;
    }
    let numbers = Test::In(ValueSet::all_of(Class::Number));
    let widen_test = |test: &Test| Some(if *test == numbers { number_or_time() } else { test.clone() });
    replace_operand_tests(&conjunction, widen_test).unwrap_or(conjunction)
}

/// Replaces the tests of the attributes that the formulas allow to be either numbers or times.
fn replace_operand_tests(conjunction: &Conjunction, replace: impl Fn(&Test) -> Option<Test>) -> Option<Conjunction> {
    let (mut operands, both) = (conjunction.implied(), number_or_time());
    operands.retain(|implied| *implied.test() == both);
    let constraints = conjunction.constraints().iter().map(|constraint| {
        let attribute = constraint.attribute();
        match operands.binary_search_by(|operand| operand.attribute().cmp(attribute)) {
            Ok(_) => Some(Constraint::new(attribute.clone(), replace(constraint.test())?)),
            Err(_) => Some(constraint.clone()),
        }
    });
    Some(Conjunction::from_sorted(constraints.collect::<Option<_>>()?).with_formulas(conjunction.formulas().to_vec()))
}
