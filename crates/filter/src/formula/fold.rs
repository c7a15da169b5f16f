//! Constant folding, which brings formulas into canonical form.

use super::eval::StackValue;
use super::{Constant, Formula, Operation, Step, class_of};
use crate::{Class, LimitExceeded, Number, ValueRef};
use enroute_collections::Order;

/// The result of folding a formula's constants.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Folded {
    /// Unknown for every event, as after a division by zero.
    Unknown,
    Constant(Constant),
    /// A formula whose value depends on the event.
    Open(Formula),
}

impl Formula {
    /// Evaluates constant subexpressions and sorts the two attributes of a sum or product.
    ///
    /// # Errors
    /// As [`Formula::new`].
    pub(crate) fn folded(&self) -> Result<Folded, LimitExceeded> {
        let mut results = Vec::new();
        for step in self.steps() {
            let operands = results.split_off(results.len() - step.arity());
            results.push(fold(step, operands));
        }
        match results.pop().flatten() {
            Some(steps) => match &steps[..] {
                [Step::Constant(constant)] => Ok(Folded::Constant(constant.clone())),
                _ => Formula::new(steps).map(Folded::Open),
            },
            None => Ok(Folded::Unknown),
        }
    }

    /// Validates untrusted steps. Returns `None` unless they are a formula in canonical form.
    pub(crate) fn from_canonical(steps: Vec<Step>) -> Option<Formula> {
        let height = steps.iter().try_fold(0_usize, |height, step| Some(height.checked_sub(step.arity())? + 1))?;
        let is_condition = |step: &Step| !matches!(step, Step::Constant(_)) && step.class() == Some(Class::Bool);
        if height != 1 || steps.iter().rev().skip(1).any(is_condition) {
            return None;
        }
        let formula = Formula::new(steps).ok()?;
        let is_reduced = formula.negated().is_none() && formula.strip_unary_plus().is_none();
        // Folding also verifies the types of the operands.
        (is_reduced
            && !formula.is_constant()
            && formula.as_attribute().is_none()
            && formula.folded().ok()? == Folded::Open(formula.clone()))
        .then_some(formula)
    }

    /// Returns the boolean formula that compares this formula with `other`.
    ///
    /// # Errors
    /// As [`Formula::new`].
    pub(crate) fn compared_with(&self, operation: Operation, other: &Formula) -> Result<Formula, LimitExceeded> {
        let mut operands = [self, other];
        if operation.commutes() {
            operands.order();
        }
        let steps = operands.iter().flat_map(|formula| formula.steps()).cloned();
        Formula::new(steps.chain([Step::Apply(operation)]).collect())
    }

    /// Returns `x` if this formula is `-x`.
    pub(crate) fn negated(&self) -> Option<Formula> {
        match self.steps() {
            [steps @ .., Step::Apply(Operation::Negate)] => Some(Formula { steps: steps.into() }),
            _ => None,
        }
    }

    /// Returns `x` if this formula is `x + 0`, which is how unary plus is represented.
    pub(crate) fn strip_unary_plus(&self) -> Option<Formula> {
        let zero = Constant::Number(Number::from(0));
        match self.steps() {
            [steps @ .., Step::Constant(constant), Step::Apply(Operation::Add)] if *constant == zero => {
                Some(Formula { steps: steps.into() })
            }
            _ => None,
        }
    }

    /// Returns the attribute if the formula consists of nothing else.
    pub(crate) fn as_attribute(&self) -> Option<&std::sync::Arc<str>> {
        if let [Step::Attribute(name)] = self.steps() { Some(name) } else { None }
    }
}

/// Applies a step to folded operands. `None` stands for a value that is unknown for every event.
fn fold(mut step: &Step, operands: Vec<Option<Vec<Step>>>) -> Option<Vec<Step>> {
    if operands.is_empty() {
        return Some(vec![step.clone()]);
    }
    let is_constant = |operand: &Vec<Step>| matches!(operand[..], [Step::Constant(_)]);
    let mut known: Vec<Vec<Step>> = operands.into_iter().flatten().collect();
    match step {
        Step::Apply(Operation::Coalesce) if known.len() < 2 || is_constant(&known[0]) => {
            return known.into_iter().next();
        }
        Step::Apply(Operation::Same | Operation::Missing) if known.is_empty() => {
            return Some(vec![Step::Constant(Constant::Bool(true))]);
        }
        Step::Apply(Operation::Same) if known.len() == 1 => step = &Step::Apply(Operation::Missing),
        _ if known.len() < step.arity() => return None,
        _ => {}
    }
    let classes = || known.iter().filter_map(|operand| class_of(operand));
    if step.operand_class(classes().next()).is_some_and(|needed| classes().any(|class| class != needed)) {
        return None;
    }
    if let Some(constants) = constants(&known) {
        let values: Vec<_> = constants.into_iter().map(StackValue::of).collect();
        let result = match step {
            Step::Apply(operation) => Constant::of(&operation.apply(&values)?.as_ref().to_value())?,
            Step::Check(check) => Constant::Bool(check.apply(&values)?),
            _ => return None,
        };
        // Infinity has no literal.
        if !result.is_infinite() {
            return Some(vec![Step::Constant(result)]);
        }
    }
    match step {
        Step::Apply(Operation::Same) if known.iter().any(is_constant) => known.order_by_key(is_constant),
        // Longer operands keep their order, because swapping them could need a deeper stack.
        Step::Apply(operation) if operation.commutes() && known.iter().all(|operand| operand.len() == 1) => {
            known.order()
        }
        _ => {}
    }
    // The first operand may be long, so extend it in place.
    let mut steps = known.remove(0);
    steps.extend(known.into_iter().flatten());
    steps.push(step.clone());
    Some(steps)
}

/// The operands' values, if all are constant.
fn constants(operands: &[Vec<Step>]) -> Option<Vec<ValueRef<'_>>> {
    let constants = operands.iter().map(|operand| match &operand[..] {
        [Step::Constant(constant)] => Some(constant.as_ref()),
        _ => None,
    });
    constants.collect()
}

impl Operation {
    fn commutes(self) -> bool {
        matches!(self, Operation::Add | Operation::Multiply | Operation::Equal | Operation::Same)
    }
}
