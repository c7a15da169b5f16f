//! What a filter amounts to, and where it may not say what was meant.

use super::condition::Condition;
use super::cure::as_time;
use super::expression::Operator;
use super::lower::lower;
use super::print::{attribute as named, string_literal};
use super::{ParseError, canonical, parse_condition, slips};
use crate::formula::{Formula, contradict_each_other};
use crate::{Comparison, Filter, Limits, Value};
use serde::Serialize;
use std::collections::BTreeSet;

/// What a filter amounts to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Explanation {
    /// The canonical form as text.
    pub canonical: String,
    /// The attributes that every event that matches has, sorted.
    pub required: Vec<String>,
    /// The attributes that the text names, sorted.
    pub mentioned: Vec<String>,
    /// Where the filter may not say what was meant, each once: in the order of the text, then where quotes may be missing.
    pub warnings: Vec<Warning>,
}

/// A hint that a filter may not say what was meant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Warning {
    /// What the hint is about.
    pub kind: WarningKind,
    /// The same for people, with what to write instead.
    pub message: String,
}

/// The kinds of [`Warning`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum WarningKind {
    /// A negation skips events without the attribute.
    SkipsAbsent,
    /// A part of the filter, or the whole, is true of no event, or of none that is likely.
    NeverTrue,
    /// The filter matches every event.
    AlwaysTrue,
    /// A string that reads like a time is compared as a string.
    LooksLikeTime,
    /// A string that reads like a number is ordered as a string.
    LooksLikeNumber,
}

impl WarningKind {
    /// Whether a filter with this warning may match less than was meant.
    pub fn may_miss(self) -> bool {
        match self {
            WarningKind::NeverTrue | WarningKind::LooksLikeTime | WarningKind::LooksLikeNumber => true,
            WarningKind::SkipsAbsent | WarningKind::AlwaysTrue => false,
        }
    }
}

impl Explanation {
    /// Explains a filter's text.
    ///
    /// # Errors
    /// As those of [`Filter::parse_with`].
    pub fn of(text: &str, limits: &Limits) -> Result<Explanation, ParseError> {
        Explanation::of_bound(text, [], limits)
    }

    /// Explains a filter's text with parameters; see [`Filter::parse_bound`].
    ///
    /// # Errors
    /// As those of [`Filter::parse_bound`].
    pub fn of_bound<'p>(
        text: &str,
        parameters: impl IntoIterator<Item = (&'p str, Value)>,
        limits: &Limits,
    ) -> Result<Explanation, ParseError> {
        let parameters: Vec<_> = parameters.into_iter().collect();
        let condition = parse_condition(text, &parameters, limits)?;
        let filter = canonical(&condition, text, limits)?;
        let mut review =
            Review { limits, mentioned: BTreeSet::new(), null_tested: BTreeSet::new(), warnings: Vec::new() };
        review.names(&condition);
        review.part(&condition, false);
        let has_said_so = review.warnings.iter().any(|warning| warning.kind == WarningKind::NeverTrue);
        if is_impossible(&filter) && !has_said_so {
            review.warn(WarningKind::NeverTrue, "the filter matches no event".to_owned());
        }
        if filter == Filter::always() {
            review.warn(WarningKind::AlwaysTrue, "the filter matches every event".to_owned());
        }
        for message in slips::find(text, limits) {
            review.warn(WarningKind::NeverTrue, message);
        }
        Ok(Explanation {
            canonical: filter.to_string(),
            required: filter.required_attributes().iter().map(|attribute| attribute.to_string()).collect(),
            mentioned: review.mentioned.into_iter().map(str::to_owned).collect(),
            warnings: review.warnings,
        })
    }
}

/// A walk through a syntax tree.
struct Review<'e> {
    limits: &'e Limits,
    mentioned: BTreeSet<&'e str>,
    /// Attributes under IS NULL or IS NOT NULL: their absence was thought of.
    null_tested: BTreeSet<&'e str>,
    warnings: Vec<Warning>,
}

impl<'e> Review<'e> {
    fn warn(&mut self, kind: WarningKind, message: String) {
        let warning = Warning { kind, message };
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    fn names(&mut self, condition: &'e Condition) {
        match condition {
            Condition::Constant(_) => {}
            Condition::Not(operand) => self.names(operand),
            Condition::And(operands) | Condition::Or(operands) => {
                operands.iter().for_each(|operand| self.names(operand));
            }
            Condition::Constraint { attribute, operator } => {
                self.mentioned.insert(attribute);
                if *operator == Operator::IsNull {
                    self.null_tested.insert(attribute);
                }
            }
            Condition::Reckoned { formula, .. } => self.mentioned.extend(formula.attributes().map(|name| &**name)),
            Condition::Compared { left, right, .. } => {
                self.mentioned.extend(left.attributes().chain(right.attributes()).map(|name| &**name));
            }
        }
    }

    /// Reviews a part of the filter, under an odd number of NOTs if `negated`. Returns whether it is never true; the smallest
    /// such part is what the warning shows.
    fn part(&mut self, condition: &'e Condition, negated: bool) -> bool {
        match (condition, negated) {
            (Condition::Constant(value), _) => *value == negated,
            (Condition::Not(operand), _) => self.part(operand, !negated),
            (Condition::And(operands), false) | (Condition::Or(operands), true) => {
                let never = operands.iter().filter(|operand| self.part(operand, negated)).count();
                never > 0 || self.is_never(condition, negated)
            }
            (Condition::Or(operands), false) | (Condition::And(operands), true) => {
                operands.iter().filter(|operand| self.part(operand, negated)).count() == operands.len()
            }
            (Condition::Constraint { attribute, operator }, _) => {
                if is_negation(operator, negated) {
                    self.skips(attribute);
                }
                self.literals(attribute, operator);
                self.is_never(condition, negated)
            }
            (Condition::Reckoned { formula, operator }, _) => {
                if is_negation(operator, negated) {
                    formula.attributes().for_each(|attribute| self.skips(attribute));
                }
                self.is_never(condition, negated)
            }
            (Condition::Compared { left, comparison, right }, _) => {
                self.compared(left, *comparison, right);
                self.is_never(condition, negated)
            }
        }
    }

    /// Warns if a part is never true.
    fn is_never(&mut self, part: &Condition, negated: bool) -> bool {
        // The whole was lowered without passing a limit, hence so is each part.
        let is_never = lower(part, negated, self.limits).is_ok_and(|filter| is_impossible(&filter));
        if is_never {
            let part = if negated { Condition::Not(Box::new(part.clone())) } else { part.clone() };
            self.warn(WarningKind::NeverTrue, format!("this is never true: {part}"));
        }
        is_never
    }

    /// Warns that events without an attribute are skipped, unless that was thought of.
    fn skips(&mut self, attribute: &str) {
        if !self.null_tested.contains(attribute) {
            let name = named(attribute);
            self.warn(
                WarningKind::SkipsAbsent,
                format!("the negation skips events without {name}; to have those too, add: OR {name} IS NULL"),
            );
        }
    }

    /// A string without quotes is an attribute, which nobody may have meant.
    fn compared(&mut self, left: &Formula, comparison: Comparison, right: &Formula) {
        if let (Some(left), Comparison::Eq | Comparison::Ne, Some(right)) =
            (left.as_attribute(), comparison, right.as_attribute())
        {
            let (left, name, string) = (named(left), named(right), string_literal(right));
            let list = format!("{left} IN ({})", right.split(',').map(as_literal).collect::<Vec<_>>().join(", "));
            let meant = match right.contains(',') && Filter::parse(&list).is_ok() {
                true => format!("for one of several values, write {list}"),
                false => format!("if that is a string, write {string}"),
            };
            let message = format!("{left} is compared with the attribute {name}; {meant}");
            self.warn(WarningKind::NeverTrue, message);
        }
    }

    fn like(&mut self, attribute: &str, pattern: &str) {
        if pattern.contains("\\%") || pattern.contains("\\_") {
            let (name, pattern) = (named(attribute), string_literal(pattern));
            let message =
                format!("in patterns \\ is only a backslash, unless you say so: {name} LIKE {pattern} ESCAPE '\\'");
            self.warn(WarningKind::NeverTrue, message);
        }
        if let Some(meant) = with_percent(pattern) {
            let name = named(attribute);
            let message = format!("in patterns * is only a star, and % stands for any text: {name} LIKE {meant}");
            self.warn(WarningKind::NeverTrue, message);
        }
    }

    fn literals(&mut self, attribute: &str, operator: &Operator) {
        let (operands, ordered) = match operator {
            Operator::Compare(Comparison::Eq | Comparison::Ne, operand) => (vec![operand], false),
            Operator::Compare(_, operand) => (vec![operand], true),
            Operator::In(operands) => (operands.iter().collect(), false),
            Operator::Between(low, high) => (vec![low, high], true),
            Operator::Like { pattern, escape: None } => return self.like(attribute, pattern),
            Operator::IsNull
            | Operator::Like { .. }
            | Operator::Prefix(_)
            | Operator::Suffix(_)
            | Operator::Contains(_) => return,
        };
        let name = named(attribute);
        for operand in operands {
            let Value::String(string) = operand else { continue };
            let literal = string_literal(string);
            if let Some(time) = as_time(string) {
                let message = format!("{name} is compared with the string {literal}; if it is a time, write {time}");
                self.warn(WarningKind::LooksLikeTime, message);
            } else if !ordered && string.len() > 1 && string.ends_with(['*', '%']) {
                let pattern = string_literal(&string.replace('*', "%"));
                let message = format!(
                    "{name} is compared with {literal} to the letter; for a pattern, write {name} LIKE {pattern}"
                );
                self.warn(WarningKind::NeverTrue, message);
            } else if let Some(truth) = ["TRUE", "FALSE"].iter().find(|truth| truth.eq_ignore_ascii_case(string)) {
                let message =
                    format!("{name} is compared with the string {literal}; if it is true or false, write {truth}");
                self.warn(WarningKind::NeverTrue, message);
            } else if ordered && reads_as_number(string) {
                self.warn(
                    WarningKind::LooksLikeNumber,
                    format!("{name} is ordered as a string, character by character; if it is a number, leave out the quotes of {literal}"),
                );
            }
        }
    }
}

/// Whether nothing can match, as far as values and comparisons of single attributes and formulas show.
fn is_impossible(filter: &Filter) -> bool {
    filter.conjunctions().iter().all(|conjunction| contradict_each_other(conjunction.formulas()))
}

/// Whether events that lack the attribute are skipped, though the words may promise otherwise.
fn is_negation(operator: &Operator, negated: bool) -> bool {
    match operator {
        Operator::IsNull => false,
        Operator::Compare(Comparison::Ne, _) => !negated,
        Operator::Compare(Comparison::Eq | Comparison::Lt | Comparison::Le | Comparison::Gt | Comparison::Ge, _)
        | Operator::In(_)
        | Operator::Between(_, _)
        | Operator::Like { .. }
        | Operator::Prefix(_)
        | Operator::Suffix(_)
        | Operator::Contains(_) => negated,
    }
}

/// How a pattern is written that has the wildcards of file names.
fn with_percent(pattern: &str) -> Option<String> {
    let is_meant = pattern.contains('*') && !pattern.contains(['%', '_']);
    is_meant.then(|| string_literal(&pattern.replace('*', "%")))
}

/// A number or a string as it is, and any other word as a string.
fn as_literal(word: &str) -> String {
    let word = word.trim();
    if word.starts_with('\'') || reads_as_number(word) { word.to_owned() } else { string_literal(word) }
}

/// Digits, that is: not the words that floats may be written as, too.
fn reads_as_number(string: &str) -> bool {
    string.contains(|character: char| character.is_ascii_digit()) && string.trim().parse::<f64>().is_ok()
}
