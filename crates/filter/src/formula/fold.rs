//! Constant folding, which brings formulas into canonical form.

use super::eval::StackValue;
use super::{Constant, Formula, Operation, Step};
use crate::{Class, LimitExceeded, Number, ValueRef};
use enroute_tables::Order;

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
        let mut results: Vec<Vec<Step>> = Vec::new();
        for step in self.steps() {
            let Step::Apply(operation) = step else {
                results.push(vec![step.clone()]);
                continue;
            };
            let mut taken = results.split_off(results.len() - operation.arity());
            if let Some(constants) = constants(&taken) {
                let values: Option<Vec<_>> = constants.iter().map(|constant| StackValue::of(*constant)).collect();
                let result = values.and_then(|values| Constant::of(&operation.apply(&values)?.as_ref().to_value()));
                let Some(result) = result else { return Ok(Folded::Unknown) };
                // Infinity has no literal.
                if !result.is_infinite() {
                    results.push(vec![Step::Constant(result)]);
                    continue;
                }
            }
            // Longer operands keep their order, because swapping them could need a deeper stack.
            if operation.commutes() && taken.iter().all(|operand| operand.len() == 1) {
                taken.order();
            }
            // The first operand may be long, so extend it in place.
            let mut steps = taken.remove(0);
            steps.extend(taken.into_iter().flatten());
            steps.push(Step::Apply(*operation));
            results.push(steps);
        }
        match results.pop() {
            Some(steps) => match &steps[..] {
                [Step::Constant(constant)] => Ok(Folded::Constant(constant.clone())),
                _ => Formula::new(steps).map(Folded::Open),
            },
            None => Ok(Folded::Unknown),
        }
    }

    /// Validates untrusted steps. Returns `None` unless they are a formula in canonical form.
    pub(crate) fn from_canonical(steps: Vec<Step>) -> Option<Formula> {
        let mut results: Vec<Option<Class>> = Vec::new();
        for (index, step) in steps.iter().enumerate() {
            let class = match step {
                Step::Attribute(_) => None,
                Step::Constant(constant) => Some(constant.as_ref().class()),
                Step::Apply(operation) => {
                    let taken = results.split_off(results.len().checked_sub(operation.arity())?);
                    let class = operation.operand_class().or_else(|| taken.iter().find_map(|class| *class));
                    let is_last = index + 1 == steps.len();
                    if !taken.iter().all(|taken| taken.is_none() || *taken == class)
                        || (operation.result_class() == Class::Bool && !is_last)
                    {
                        return None;
                    }
                    Some(operation.result_class())
                }
            };
            results.push(class);
        }
        if results.len() != 1 {
            return None;
        }
        let formula = Formula::new(steps).ok()?;
        let is_reduced = formula.negated().is_none() && formula.strip_unary_plus().is_none();
        (is_reduced
            && formula.attributes().next().is_some()
            && formula.class().is_some()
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
        matches!(self, Operation::Add | Operation::Multiply | Operation::Equal)
    }
}
