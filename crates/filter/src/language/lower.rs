//! Lowers the syntax tree to the canonical form: pushes NOT down to the leaves, turns them into constraints, and
//! combines those.
//!
//! A constraint is true only if its attribute is present with the right type, and a test of a formula only if the
//! formula has a value. `NOT ANY(p)` becomes `ALL(NOT p)`, and the reverse. Once NOT appears only at the leaves,
//! UNKNOWN can therefore be treated as FALSE, and two-valued logic suffices.

use super::condition::Condition;
use super::expression::Operator;
use super::rewrite;
use crate::formula::{Constant, Folded, Formula, MAX_NESTED_DEPTH, Nested, Operation, Quantifier, Step};
use crate::{Comparison, Conjunction, Constraint, Filter, FormulaTest, LimitExceeded, Limits, Test, Value};
use crate::{Limit, ValueRef, ValueSet};

/// The length of a condition with up to this many tests limits its work well enough.
const MAX_UNCOUNTED_LEAVES: usize = 500;
/// The most conjunctions and patterns that the ANDs of a longer condition may add by multiplying.
const MAX_MULTIPLIED: usize = 20_000;

/// Limits the intermediate results of one condition, each of which may be as large as a whole filter.
struct Work<'a> {
    limits: &'a Limits,
    multiplied: usize,
    maximum: usize,
    alternatives: Alternatives,
}

/// The treatment of the alternatives in the operands of an AND.
#[derive(Clone, Copy)]
enum Alternatives {
    Multiply,
    Nest,
}

impl<'a> Work<'a> {
    fn new(condition: &Condition, limits: &'a Limits) -> Work<'a> {
        let maximum = if condition.leaf_count() <= MAX_UNCOUNTED_LEAVES { usize::MAX } else { MAX_MULTIPLIED };
        Work { limits, multiplied: 0, maximum, alternatives: Alternatives::Multiply }
    }

    fn count_product(&mut self, left: &Filter, right: &Filter) -> Result<(), LimitExceeded> {
        for (copied, other) in [(left, right), (right, left)] {
            let size: usize = copied.conjunctions().iter().map(|it| 1 + it.pattern_count()).sum();
            self.multiplied += size * other.conjunctions().len().saturating_sub(1);
        }
        let Work { multiplied: found, maximum, .. } = *self;
        if found <= maximum { Ok(()) } else { Err(LimitExceeded { limit: Limit::Conjunctions, found, maximum }) }
    }
}

/// Returns the filter that matches exactly when the condition, or its negation if `negated`, is TRUE.
pub(super) fn lower(condition: &Condition, negated: bool, limits: &Limits) -> Result<Filter, LimitExceeded> {
    lower_part(condition, negated, &mut Work::new(condition, limits))
}

/// Like [`lower`], but each OR under an AND becomes a [`Nested`] filter. Returns `None` if a limit is still exceeded.
pub(super) fn lower_nested(condition: &Condition, limits: &Limits) -> Option<Filter> {
    let mut work = Work { alternatives: Alternatives::Nest, ..Work::new(condition, limits) };
    lower_part(condition, false, &mut work).ok().filter(|filter| filter.nested_depth() <= MAX_NESTED_DEPTH)
}

fn lower_part(condition: &Condition, negated: bool, work: &mut Work<'_>) -> Result<Filter, LimitExceeded> {
    let limits = work.limits;
    match (condition, negated) {
        (Condition::Constant(value), _) => Ok(always_if(*value != negated)),
        (Condition::Not(operand), _) => lower_part(operand, !negated, work),
        (Condition::And(operands), false) | (Condition::Or(operands), true) => lower_all(operands, negated, work),
        (Condition::Or(operands), false) | (Condition::And(operands), true) => {
            let mut conjunctions = Vec::new();
            for operand in operands {
                conjunctions.extend_from_slice(lower_part(operand, negated, work)?.conjunctions());
            }
            Filter::any_of(conjunctions, limits)
        }
        (Condition::Constraint { attribute, operator }, _) => {
            let constraint = Constraint::new(attribute.as_str(), test(operator, negated));
            Filter::any_of(Conjunction::new([constraint]), limits)
        }
        (Condition::Computed { formula, operator }, _) => match (formula.folded()?, test(operator, negated)) {
            (Folded::Unknown, _) => Ok(Filter::never()),
            (Folded::Constant(constant), test) => Ok(always_if(test.matches(Some(constant.as_ref())))),
            (Folded::Open(formula), Test::In(values)) => Filter::any_of(apply_test(formula, values), limits),
            // The parser does not allow IS NULL on a formula.
            (Folded::Open(_), Test::Absent | Test::Present) => Ok(Filter::never()),
        },
        (Condition::Compared { left, comparison, right }, _) => {
            let comparison = if negated { comparison.negated() } else { *comparison };
            let conjunction = compared(left.folded()?, comparison, right.folded()?)?;
            Filter::any_of(conjunction, limits)
        }
        (Condition::Holds(formula), _) => match formula.folded()? {
            Folded::Unknown => Ok(Filter::never()),
            Folded::Constant(constant) => Ok(always_if(constant == Constant::Bool(!negated))),
            Folded::Open(formula) => match formula.steps() {
                [position @ .., Step::Check(check)] if let Some(area) = check.as_area() => {
                    lower_part(&rewrite::area(area, position, !negated)?, false, work)
                }
                _ => Filter::any_of(has_truth_value(formula, !negated)?, limits),
            },
        },
        (Condition::Quantified { quantity, array, body }, _) => {
            let quantity = if negated { quantity.dual() } else { *quantity };
            let quantifier = Quantifier::new(quantity, array.as_str().into(), lower_part(body, negated, work)?);
            Filter::any_of(quantifier.and_then(Quantifier::into_conjunction), limits)
        }
    }
}

/// Like [`lower`], but keeps only the alternatives that constrain `attribute`, so that no other can absorb them.
pub(super) fn alternatives_with(
    attribute: &str,
    condition: &Condition,
    negated: bool,
    limits: &Limits,
) -> Result<Filter, LimitExceeded> {
    let of_any = |operands: &[Condition]| {
        let mut conjunctions = Vec::new();
        for operand in operands {
            conjunctions.extend_from_slice(alternatives_with(attribute, operand, negated, limits)?.conjunctions());
        }
        Filter::any_of(conjunctions, limits)
    };
    match (condition, negated) {
        (Condition::Not(operand), _) => alternatives_with(attribute, operand, !negated, limits),
        (Condition::Or(operands), false) | (Condition::And(operands), true) => of_any(operands),
        (Condition::And(operands), false) | (Condition::Or(operands), true) => {
            of_any(operands)?.and(&lower(condition, negated, limits)?, limits)
        }
        _ => {
            let leaf = lower(condition, negated, limits)?;
            Filter::any_of(leaf.conjunctions().iter().filter(|it| it.test(attribute).is_some()).cloned(), limits)
        }
    }
}

/// Lowers the test that a boolean formula is `value`, to a constraint where one has the same meaning.
fn has_truth_value(formula: Formula, value: bool) -> Result<Option<Conjunction>, LimitExceeded> {
    Ok(match formula.steps() {
        [Step::Attribute(name), Step::Apply(Operation::Missing)] => {
            Conjunction::new([Constraint::new(name.clone(), if value { Test::Absent } else { Test::Present })])
        }
        [subject @ .., Step::Constant(constant), Step::Apply(Operation::Same)] if value => {
            apply_test(Formula::new(subject.to_vec())?, ValueSet::compare(Comparison::Eq, constant.as_ref()))
        }
        _ => apply_test(formula, ValueSet::compare(Comparison::Eq, ValueRef::Bool(value))),
    })
}

fn always_if(holds: bool) -> Filter {
    if holds { Filter::always() } else { Filter::never() }
}

/// Lowers a comparison of two folded formulas. Returns `None` if it is never true.
fn compared(left: Folded, comparison: Comparison, right: Folded) -> Result<Option<Conjunction>, LimitExceeded> {
    let with = |constant: &Constant, comparison| ValueSet::compare(comparison, constant.as_ref());
    Ok(match (left, right) {
        (Folded::Unknown, _) | (_, Folded::Unknown) => None,
        (Folded::Constant(left), Folded::Constant(right)) => {
            with(&right, comparison).contains(left.as_ref()).then(Conjunction::always)
        }
        (Folded::Open(formula), Folded::Constant(constant)) => apply_test(formula, with(&constant, comparison)),
        (Folded::Constant(constant), Folded::Open(formula)) => {
            apply_test(formula, with(&constant, comparison.flipped()))
        }
        (Folded::Open(left), Folded::Open(right)) => {
            let (first, operation, second, holds) = match comparison {
                Comparison::Eq => (left, Operation::Equal, right, true),
                Comparison::Ne => (left, Operation::Equal, right, false),
                Comparison::Lt => (left, Operation::Less, right, true),
                Comparison::Ge => (left, Operation::Less, right, false),
                Comparison::Gt => (right, Operation::Less, left, true),
                Comparison::Le => (right, Operation::Less, left, false),
            };
            let (has_class, other) = (first.class(), second.class());
            let is_possible = has_class.is_none() || other.is_none() || has_class == other;
            let formula = first.compared_with(operation, &second)?;
            apply_test(formula, ValueSet::compare(Comparison::Eq, ValueRef::Bool(holds))).filter(|_| is_possible)
        }
    })
}

/// Lowers the test that a formula has one of `values`. A bare or merely signed attribute becomes a constraint.
fn apply_test(formula: Formula, values: ValueSet) -> Option<Conjunction> {
    if let Some(attribute) = formula.as_attribute() {
        return Conjunction::new([Constraint::new(attribute.clone(), Test::In(values))]);
    }
    let numbers = || ValueSet::from(values.numbers().clone());
    if let Some(formula) = formula.strip_unary_plus() {
        return apply_test(formula, numbers());
    }
    if let Some(formula) = formula.negated() {
        return apply_test(formula, ValueSet::from(values.numbers().negated()));
    }
    Conjunction::from_test(FormulaTest::new(formula, &values)?)
}

/// Lowers the AND of the operands, or of their negations. It combines halves, because each AND compares the patterns of
/// an attribute pairwise, and adding operands one by one would take cubic time.
fn lower_all(operands: &[Condition], negated: bool, work: &mut Work<'_>) -> Result<Filter, LimitExceeded> {
    match operands {
        [] => Ok(Filter::always()),
        [operand] => lower_part(operand, negated, work),
        _ => {
            let (left, right) = operands.split_at(operands.len() / 2);
            let (left, right) = (lower_all(left, negated, work)?, lower_all(right, negated, work)?);
            let [left, right] = [left, right].map(|part| match work.alternatives {
                Alternatives::Nest if part.alternative_count() > 1 => Nested::new(part).into_conjunction().into(),
                Alternatives::Nest | Alternatives::Multiply => part,
            });
            work.count_product(&left, &right)?;
            left.and(&right, work.limits)
        }
    }
}

fn test(operator: &Operator, negated: bool) -> Test {
    let leaf = match operator {
        Operator::IsNull => Test::Absent,
        Operator::Compare(comparison, operand) => {
            let comparison = if negated { comparison.negated() } else { *comparison };
            return Test::compare(comparison, operand);
        }
        Operator::In(operands) => {
            let operands = operands.iter().map(Value::as_ref);
            return if negated { Test::none_of(operands) } else { Test::one_of(operands) };
        }
        Operator::Between(low, high) => {
            return if negated { Test::not_between(low, high) } else { Test::between(low, high) };
        }
        // The parser rejects stray escapes. One in a hand-built tree matches nothing.
        Operator::Like { pattern, escape } => match Test::like(pattern, *escape) {
            Ok(test) => test,
            Err(_) => return Test::one_of([]),
        },
        Operator::Prefix(prefix) => Test::prefix(prefix),
        Operator::Suffix(suffix) => Test::suffix(suffix),
        Operator::Contains(part) => Test::contains(part),
    };
    if negated { leaf.complement() } else { leaf }
}
