//! Walks a syntax tree and collects warnings.

use super::attributes::{self, Usage};
use super::{Warning, WarningKind, functions, strings};
use crate::formula::{Formula, Quantity, contradict_each_other};
use crate::language::condition::Condition;
use crate::language::expression::Operator;
use crate::language::lower::lower;
use crate::language::print::attribute as named;
use crate::{Comparison, Filter, Limits};
use std::collections::BTreeSet;

/// The longest condition, in bytes, that a warning about a negation quotes. There is one such warning per attribute.
const MAX_QUOTED_BYTES: usize = 200;

/// The findings about one filter.
pub(super) struct Review<'e> {
    text: &'e str,
    limits: &'e Limits,
    usage: Usage<'e>,
    /// Attributes under `IS NULL` or `IS NOT NULL`, whose absence the author has considered.
    null_tested: BTreeSet<&'e str>,
    /// The outermost `NOT` around the part that is being reviewed, as a warning quotes it.
    negation: Option<String>,
    pub(super) mentioned: BTreeSet<&'e str>,
    pub(super) warnings: Vec<Warning>,
}

impl<'e> Review<'e> {
    /// Reviews `condition`, which was parsed from `text`.
    pub(super) fn of(condition: &'e Condition, text: &'e str, limits: &'e Limits) -> Review<'e> {
        let mut review = Review::new(condition, text, limits);
        review.part(condition, false);
        review
    }

    fn new(condition: &'e Condition, text: &'e str, limits: &'e Limits) -> Review<'e> {
        let mut review = Review {
            text,
            limits,
            usage: Usage::new(text, limits),
            null_tested: BTreeSet::new(),
            negation: None,
            mentioned: BTreeSet::new(),
            warnings: Vec::new(),
        };
        review.collect_names(condition);
        review
    }

    pub(super) fn warn(&mut self, kind: WarningKind, message: String) {
        let warning = Warning { kind, message };
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    fn collect_names(&mut self, condition: &'e Condition) {
        match condition {
            Condition::Constant(_) => {}
            Condition::Not(operand) => self.collect_names(operand),
            Condition::And(operands) | Condition::Or(operands) => {
                for operand in operands {
                    self.collect_names(operand);
                }
            }
            Condition::Constraint { attribute, operator } => {
                self.mentioned.insert(attribute);
                self.usage.record(attribute, operator);
                if *operator == Operator::IsNull {
                    self.null_tested.insert(attribute);
                }
            }
            Condition::Computed { formula, .. } | Condition::Holds(formula) => {
                self.mentioned.extend(formula.attributes().map(|name| &**name));
            }
            Condition::Quantified { array, .. } => {
                self.mentioned.insert(array);
            }
            Condition::Compared { left, right, .. } => {
                self.mentioned.extend(left.attributes().chain(right.attributes()).map(|name| &**name));
            }
        }
    }

    /// Reviews a part of the filter, which is under an odd number of `NOT`s if `negated`. Returns whether the part is
    /// never true. The warning quotes the smallest such part.
    fn part(&mut self, condition: &'e Condition, negated: bool) -> bool {
        match (condition, negated) {
            (Condition::Constant(value), _) => *value == negated,
            (Condition::Not(operand), _) => {
                let outer = self.negation.clone();
                self.negation.get_or_insert_with(|| quoted(condition));
                let is_never = match **operand {
                    Condition::Constraint { .. } => self.comparison(operand, !negated, true),
                    _ => self.part(operand, !negated),
                };
                self.negation = outer;
                is_never
            }
            (Condition::And(operands), false) | (Condition::Or(operands), true) => {
                let never = operands.iter().filter(|operand| self.part(operand, negated)).count();
                never > 0 || self.is_never(condition, negated)
            }
            (Condition::Or(operands), false) | (Condition::And(operands), true) => {
                operands.iter().filter(|operand| self.part(operand, negated)).count() == operands.len()
            }
            (Condition::Quantified { quantity, array, body }, _) => {
                if negated {
                    self.skips(array, condition);
                }
                // The body has its own names. An element without a member is not an event that a negation skips.
                let mut inner = Review::new(body, self.text, self.limits);
                let is_body_never = inner.part(body, negated);
                for warning in inner.warnings.into_iter().filter(|warning| warning.kind != WarningKind::SkipsAbsent) {
                    self.warn(warning.kind, warning.message);
                }
                is_body_never && (*quantity == Quantity::Any) != negated
            }
            (
                Condition::Constraint { .. }
                | Condition::Computed { .. }
                | Condition::Compared { .. }
                | Condition::Holds(_),
                _,
            ) => self.comparison(condition, negated, false),
        }
    }

    /// Reviews a leaf of the tree. `has_own_not` is set for `NOT IN`, `NOT LIKE` and the like, so that a suggested
    /// replacement keeps that `NOT`.
    fn comparison(&mut self, condition: &'e Condition, negated: bool, has_own_not: bool) -> bool {
        match condition {
            Condition::Constraint { attribute, operator } => {
                if is_negation(operator, negated) {
                    self.skips(attribute, condition);
                }
                for Warning { kind, message } in strings::check(attribute, operator, has_own_not) {
                    self.warn(kind, message);
                }
            }
            Condition::Computed { formula, operator } if is_negation(operator, negated) => {
                self.skips_required(formula, condition);
            }
            Condition::Holds(formula) if negated => self.skips_required(formula, condition),
            _ => {}
        }
        for message in
            attributes::check(condition, &self.usage, self.limits).into_iter().chain(functions::check(condition))
        {
            self.warn(WarningKind::NeverTrue, message);
        }
        self.is_never(condition, negated)
    }

    /// Warns if a part is never true.
    fn is_never(&mut self, part: &Condition, negated: bool) -> bool {
        let is_never = lower(part, negated, self.limits).is_ok_and(|filter| is_impossible(&filter));
        if is_never {
            let part = if negated { Condition::Not(Box::new(part.clone())) } else { part.clone() };
            self.warn(WarningKind::NeverTrue, format!("this is never true: {part}"));
        }
        is_never
    }

    fn skips_required(&mut self, formula: &Formula, condition: &Condition) {
        for attribute in formula.required_attributes() {
            self.skips(attribute, condition);
        }
    }

    /// Warns that a negation does not match events without the attribute, unless the filter tests for its absence.
    fn skips(&mut self, attribute: &str, condition: &Condition) {
        if self.null_tested.contains(attribute) {
            return;
        }
        // The alternative must go outside every NOT, and needs parentheses in case an AND follows.
        let negation = self.negation.clone().unwrap_or_else(|| quoted(condition));
        let name = named(attribute);
        let message = format!(
            "the negation does not match events without {name}; to include them, write ({negation} OR {name} IS NULL)"
        );
        self.warn(WarningKind::SkipsAbsent, message);
    }
}

fn quoted(condition: &Condition) -> String {
    Some(condition.to_string()).filter(|text| text.len() <= MAX_QUOTED_BYTES).unwrap_or_else(|| "…".to_owned())
}

/// Whether no event can match, as far as the tests of single attributes and expressions show.
pub(super) fn is_impossible(filter: &Filter) -> bool {
    filter.conjunctions().iter().all(|conjunction| contradict_each_other(conjunction.formulas()))
}

/// Whether the comparison reads as a negation, which a reader may expect to match events without the attribute.
fn is_negation(operator: &Operator, negated: bool) -> bool {
    match operator {
        Operator::IsNull => false,
        Operator::Compare(Comparison::Ne, _) => !negated,
        _ => negated,
    }
}
