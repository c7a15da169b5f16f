//! Finds names that parse as attributes but were probably meant as something else: an unquoted string, an SQL
//! function, or a timestamp in arithmetic. Events have no schema, so these checks can only go by names and usage.

use super::strings::reads_as_number;
use crate::formula::{Formula, Operation, Step, array_name};
use crate::language::condition::Condition;
use crate::language::expression::Operator;
use crate::language::lexer::{Lexer, TokenKind};
use crate::language::parser;
use crate::language::print::{attribute as named, string_literal};
use crate::{Bindings, Class, Comparison, Limits, Value};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

/// SQL functions without parentheses that read the clock.
const CLOCK_FUNCTIONS: [&str; 9] = [
    "CURRENT_TIMESTAMP",
    "CURRENT_DATE",
    "CURRENT_TIME",
    "LOCALTIMESTAMP",
    "LOCALTIME",
    "SYSDATE",
    "SYSTIMESTAMP",
    "NOW",
    "TODAY",
];

/// SQL functions without parentheses that name the user.
const USER_FUNCTIONS: [&str; 4] = ["CURRENT_USER", "CURRENT_ROLE", "SESSION_USER", "SYSTEM_USER"];

/// Words that end the name of a timestamp, as in `created_at` or `endTime`.
const TIME_SUFFIXES: [&str; 6] = ["time", "timestamp", "ts", "date", "datetime", "at"];

/// Words that name a timestamp only on their own: `sent` does, but `bytes_sent` does not.
const TIME_NAMES: &str = "start started begin began end ended stop stopped finish finished completed created made \
    updated modified opened closed sent received arrival arrived departure departed placed ordered shipped delivered \
    scheduled due deadline expires expiry since until when t0 t1 t2";

/// Facts about each attribute, collected from the whole filter.
pub(super) struct Usage<'e> {
    /// Names written in brackets or backticks.
    quoted: BTreeSet<Cow<'e, str>>,
    /// Attributes that have a constraint of their own, with the type of its literal if there is one.
    constrained: BTreeMap<&'e str, Option<Class>>,
}

impl<'e> Usage<'e> {
    pub(super) fn new(text: &'e str, limits: &'e Limits) -> Usage<'e> {
        let mut quoted = BTreeSet::new();
        if let Ok(mut lexer) = Lexer::new(text, limits) {
            while let Some(token) = lexer.next_token().ok().filter(|token| token.kind != TokenKind::End) {
                if let TokenKind::Attribute(name) = token.kind
                    && text[token.span].starts_with(['[', '`'])
                {
                    quoted.insert(name);
                }
            }
        }
        Usage { quoted, constrained: BTreeMap::new() }
    }

    pub(super) fn record(&mut self, attribute: &'e str, operator: &Operator) {
        let class = match operator {
            Operator::Compare(_, value) | Operator::Between(value, _) => Some(value.class()),
            _ => None,
        };
        let known = self.constrained.entry(attribute).or_default();
        *known = known.or(class);
    }

    fn may_be_timestamp(&self, attribute: &str) -> bool {
        if let Some(Some(class)) = self.constrained.get(attribute) {
            return *class == Class::Time;
        }
        match &words(attribute.rsplit('.').next().unwrap_or(attribute))[..] {
            [only] if TIME_NAMES.split_whitespace().any(|name| name == only) => true,
            [.., last] => TIME_SUFFIXES.contains(&last.trim_end_matches(|digit: char| digit.is_ascii_digit())),
            [] => false,
        }
    }
}

/// Returns the warnings about the attributes of one comparison.
pub(super) fn check(condition: &Condition, usage: &Usage<'_>, limits: &Limits) -> Vec<String> {
    let formulas = match condition {
        Condition::Constraint { attribute, operator } if let Some(array) = array_name(attribute) => {
            return array_as_value(array, operator).into_iter().collect();
        }
        // `current_user = 'ann'` is an ordinary constraint. Only capitals suggest a function here.
        Condition::Constraint { attribute, .. } if !attribute.contains(char::is_lowercase) => {
            return sql_name(attribute, usage).into_iter().collect();
        }
        Condition::Computed { formula, .. } | Condition::Holds(formula) => vec![formula],
        Condition::Compared { left, right, .. } => vec![left, right],
        _ => return Vec::new(),
    };
    let names = formulas.iter().flat_map(|formula| formula.attributes());
    let mut messages: Vec<String> = names.filter_map(|name| sql_name(name, usage)).collect();
    if let (true, Condition::Compared { left, comparison, right }) = (messages.is_empty(), condition) {
        messages.extend(unquoted_string(left, *comparison, right, usage, limits));
    }
    messages.extend(formulas.iter().filter_map(|formula| timestamp_arithmetic(formula, usage)));
    messages
}

/// Checks for `tags[] = 'rush'`, which compares the JSON text of the whole array.
fn array_as_value(array: &str, operator: &Operator) -> Option<String> {
    let Operator::Compare(Comparison::Eq | Comparison::Ne, Value::String(text)) = operator else { return None };
    let (array, value) = (named(array), string_literal(text));
    (!text.starts_with('[')).then(|| {
        format!("{array}[] is the JSON text of the whole array; to look for an element, write {value} IN {array}")
    })
}

/// Checks for the names that mean something else in SQL.
fn sql_name(name: &str, usage: &Usage<'_>) -> Option<String> {
    if usage.quoted.contains(name) {
        return None;
    }
    sql_function(name).or_else(|| sql_placeholder(name))
}

/// Checks for `$1`, which is a parameter in PostgreSQL.
fn sql_placeholder(name: &str) -> Option<String> {
    name.strip_prefix('$')?.parse::<u32>().ok()?;
    Some(format!(
        "{name} is read as an attribute, not as a parameter: parameters have names, such as :limit; if it is an \
         attribute, write [{name}]"
    ))
}

fn sql_function(name: &str) -> Option<String> {
    let is_in = |functions: &[&str]| functions.iter().any(|function| function.eq_ignore_ascii_case(name));
    let advice = if is_in(&CLOCK_FUNCTIONS) {
        "filters cannot read the clock, so use a TIMESTAMP literal or a parameter"
    } else if is_in(&USER_FUNCTIONS) {
        "filters do not know the user, so use a string or a parameter"
    } else {
        return None;
    };
    Some(format!("{name} is read as an attribute, not as a function: {advice}; if it is an attribute, write [{name}]"))
}

/// Checks for `dest = SFO`, which compares two attributes.
fn unquoted_string(
    left: &Formula,
    comparison: Comparison,
    right: &Formula,
    usage: &Usage<'_>,
    limits: &Limits,
) -> Option<String> {
    let (left, right): (&str, &str) = (left.as_attribute()?, right.as_attribute()?);
    let is_in = match comparison {
        Comparison::Eq => "IN",
        Comparison::Ne => "NOT IN",
        _ => return None,
    };
    let (subject, other) = (named(left), named(right));
    let list = format!("{subject} {is_in} ({})", right.split(',').map(as_literal).collect::<Vec<_>>().join(", "));
    let advice = if right.contains(',') && parser::parse(&list, &Bindings::new(), limits).is_ok() {
        format!("for a list of values, write {list}")
    } else if usage.constrained.contains_key(right) || are_related(left, right) {
        return None;
    } else {
        format!("if that is a string, write {}", string_literal(right))
    };
    Some(format!("{subject} is compared with the attribute {other}; {advice}"))
}

/// Whether two names share a word, as `before.status` and `after.status` or `price` and `old_price` do. A constant in
/// capitals, as in `status = STATUS_OK`, does not count.
fn are_related(left: &str, right: &str) -> bool {
    let is_constant = !right.contains(char::is_lowercase) && left.contains(char::is_lowercase);
    let others = words(right);
    !is_constant && words(left).iter().any(|word| others.contains(word))
}

/// Checks for `created_at + 60` and `end_time - 60`, which are unknown for every event with timestamps there.
fn timestamp_arithmetic(formula: &Formula, usage: &Usage<'_>) -> Option<String> {
    // For each intermediate result, the step that produced it.
    let mut results: Vec<&Step> = Vec::new();
    for step in formula.steps() {
        let operands = results.split_off(results.len() - step.arity());
        let is_shift = match step {
            // A sum such as `queue_time + run_time` adds durations.
            Step::Apply(Operation::Add) => {
                operands.iter().any(|operand| !matches!(operand, Step::Attribute(name) if usage.may_be_timestamp(name)))
            }
            Step::Apply(Operation::Subtract) => operands.iter().any(|operand| operand.class() == Some(Class::Number)),
            _ => false,
        };
        for operand in operands {
            if let Step::Attribute(name) = operand
                && is_shift
                && usage.may_be_timestamp(name)
            {
                return Some(format!(
                    "a number cannot be added to or subtracted from a time, so this never matches if {} is a \
                     timestamp or a date string; compare the difference of two timestamps with seconds, as in \
                     end - start > 60",
                    named(name)
                ));
            }
        }
        results.push(step);
    }
    None
}

/// Splits a name into lowercase words at punctuation and at camel-case boundaries.
fn words(name: &str) -> Vec<String> {
    let mut spaced = String::with_capacity(name.len());
    let mut follows_lowercase = false;
    for character in name.chars() {
        if follows_lowercase && character.is_uppercase() {
            spaced.push(' ');
        }
        follows_lowercase = character.is_lowercase();
        spaced.push(if character.is_alphanumeric() { character } else { ' ' });
    }
    spaced.split_whitespace().map(str::to_lowercase).collect()
}

/// Keeps a number or a quoted string as it is, and quotes any other word.
fn as_literal(word: &str) -> String {
    let word = word.trim();
    if word.starts_with(['\'', '"']) || reads_as_number(word) { word.to_owned() } else { string_literal(word) }
}
