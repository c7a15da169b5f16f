//! Finds string literals that were probably meant as something else: a timestamp, a number, a boolean, or a pattern
//! with the wildcards of MQTT, NATS or the shell.

use super::{Warning, WarningKind};
use crate::language::condition::Condition;
use crate::language::expression::Operator;
use crate::language::print::{attribute as named, string_literal};
use crate::language::suggest::as_time;
use crate::topic::{LevelTest, level_name, level_tests};
use crate::{Comparison, Value};

/// A string with wildcards that filters do not have.
struct Wildcards {
    /// Completes the sentence "… is matched literally, because".
    reason: &'static str,
    /// The alternatives that together match what the author meant. Empty if no filter does.
    meant: Vec<Condition>,
}

/// Returns the warnings about the strings of one constraint, which is directly preceded by `NOT` if `has_not`.
pub(super) fn check(attribute: &str, operator: &Operator, has_not: bool) -> Vec<Warning> {
    let (operands, is_ordered) = match operator {
        Operator::Compare(Comparison::Eq | Comparison::Ne, operand) => (vec![operand], false),
        Operator::Compare(_, operand) => (vec![operand], true),
        Operator::In(operands) => (operands.iter().collect(), false),
        Operator::Between(low, high) => (vec![low, high], true),
        Operator::Like { pattern, escape: None } => {
            let found = like_wildcards(attribute, pattern);
            return found.map(|found| wildcard_warning(pattern, found, has_not)).into_iter().collect();
        }
        Operator::Prefix(prefix) => {
            let found = mqtt_wildcards(attribute, prefix).map(|found| Wildcards { meant: Vec::new(), ..found });
            return found.map(|found| wildcard_warning(prefix, found, has_not)).into_iter().collect();
        }
        Operator::IsNull | Operator::Like { .. } | Operator::Suffix(_) | Operator::Contains(_) => return Vec::new(),
    };
    let mut warnings: Vec<Warning> =
        operands.iter().filter_map(|operand| other_type(attribute, operand, is_ordered)).collect();
    if !is_ordered {
        let is_negated = has_not != matches!(operator, Operator::Compare(Comparison::Ne, _));
        warnings.extend(equality_with_wildcards(attribute, &operands, is_negated));
    }
    warnings
}

/// Checks for a string that reads like a value of another type.
fn other_type(attribute: &str, operand: &Value, is_ordered: bool) -> Option<Warning> {
    let Value::String(string) = operand else { return None };
    let (kind, advice) = if let Some(time) = as_time(string) {
        (WarningKind::LooksLikeTime, format!("if it is a timestamp, write {time}"))
    } else if !is_ordered && ["TRUE", "FALSE"].iter().any(|truth| truth.eq_ignore_ascii_case(string)) {
        (WarningKind::NeverTrue, format!("if it is a boolean, write {}", string.to_ascii_uppercase()))
    } else if is_ordered && reads_as_number(string) {
        (WarningKind::LooksLikeNumber, format!("if it is a number, write {}", string.trim()))
    } else {
        return None;
    };
    let message = format!("{} is compared with the string {}; {advice}", named(attribute), string_literal(string));
    Some(Warning { kind, message })
}

/// Checks `=`, `<>` and `IN`. The suggestion replaces the whole comparison, so it keeps the other values of a list.
fn equality_with_wildcards(attribute: &str, operands: &[&Value], is_negated: bool) -> Option<Warning> {
    let mut first = None;
    let mut meant = Vec::new();
    let mut plain = Vec::new();
    let mut is_expressible = true;
    for &operand in operands {
        if let Value::String(string) = operand
            && let Some(found) = mqtt_wildcards(attribute, string).or_else(|| other_wildcards(attribute, string))
        {
            first = first.or(Some((string, found.reason)));
            is_expressible &= !found.meant.is_empty();
            meant.extend(found.meant);
        } else {
            plain.push(operand.clone());
        }
    }
    let (string, reason) = first?;
    if !plain.is_empty() {
        meant.push(constraint(attribute, Operator::In(plain)));
    }
    if !is_expressible {
        meant.clear();
    }
    Some(wildcard_warning(string, Wildcards { reason, meant }, is_negated))
}

fn wildcard_warning(string: &str, Wildcards { reason, mut meant }: Wildcards, is_negated: bool) -> Warning {
    let mut message = format!("{} is matched literally, because {reason}", string_literal(string));
    let replacement = if meant.len() > 1 { Some(Condition::Or(meant)) } else { meant.pop() };
    match replacement {
        Some(replacement) if is_negated => message += &format!("; write {}", not(replacement)),
        Some(replacement @ (Condition::Or(_) | Condition::And(_))) => message += &format!("; write ({replacement})"),
        Some(replacement) => message += &format!("; write {replacement}"),
        None => message += "; LIKE has the wildcards % and _",
    }
    Warning { kind: WarningKind::NeverTrue, message }
}

/// Returns the condition on a topic's levels that an MQTT topic filter stands for, unless a wildcard is misplaced.
pub(in crate::language) fn topic_condition(pattern: &str) -> Option<Condition> {
    let mut all = Vec::new();
    for (index, level) in level_tests(pattern)?.into_iter().enumerate() {
        let test = |operator| constraint(&level_name(index), operator);
        match level {
            LevelTest::Equals(text) => all.push(test(Operator::Compare(Comparison::Eq, text.into()))),
            LevelTest::Present => all.push(not(test(Operator::IsNull))),
            // The first test is redundant, but the negation would draw a warning without it.
            LevelTest::NotReserved => all.extend([Operator::IsNull, Operator::Prefix("$".into())].map(test).map(not)),
            LevelTest::Absent => all.push(test(Operator::IsNull)),
        }
    }
    if all.len() > 1 { Some(Condition::And(all)) } else { all.pop() }
}

/// Returns the condition on the attribute `subject` that a NATS subject stands for. It is wider if that has both kinds
/// of wildcard.
pub(in crate::language) fn subject_condition(text: &str) -> Condition {
    let pattern = like("subject", star_pattern(text).replace('>', "%"));
    if text.ends_with('>') {
        pattern
    } else if text.contains('*') {
        Condition::And(vec![pattern, not(like("subject", format!("%{}", ".%".repeat(text.split('.').count()))))])
    } else {
        constraint("subject", Operator::Compare(Comparison::Eq, text.into()))
    }
}

/// Recognises an MQTT topic filter: `+` as a whole level, or `#` as the last one.
fn mqtt_wildcards(attribute: &str, string: &str) -> Option<Wildcards> {
    let mut levels: Vec<&str> = string.split('/').collect();
    let is_topic = attribute.to_lowercase().ends_with("topic") || (levels.len() > 1 && !string.contains("://"));
    let is_open = levels.pop_if(|level| *level == "#").is_some();
    let has_plus = levels.contains(&"+");
    if !is_topic || !(is_open || has_plus) {
        return None;
    }
    let equals = |attribute: &str, text: &str| constraint(attribute, Operator::Compare(Comparison::Eq, text.into()));
    let meant = match (has_plus, is_open) {
        // Other attributes have no levels, and need patterns.
        _ if attribute == "topic" => Vec::from_iter(topic_condition(string)),
        (false, _) if levels.is_empty() => vec![not(constraint(attribute, Operator::IsNull))],
        (false, _) => {
            let parent = levels.join("/");
            vec![equals(attribute, &parent), constraint(attribute, Operator::Prefix(format!("{parent}/")))]
        }
        // `%` also matches slashes, so the second pattern rules out additional levels.
        (true, false) => {
            let parts: Vec<String> =
                levels.iter().map(|&level| if level == "+" { "%".to_owned() } else { escaped(level) }).collect();
            let deeper = format!("%{}", "/%".repeat(levels.len()));
            vec![Condition::And(vec![like(attribute, parts.join("/")), not(like(attribute, deeper))])]
        }
        // No LIKE pattern expresses this case.
        (true, true) => Vec::new(),
    };
    Some(Wildcards { reason: "the MQTT wildcards + and # have no meaning in filters", meant })
}

/// Recognises the wildcards of NATS, the shell and LIKE in a string that is tested for equality.
fn other_wildcards(attribute: &str, string: &str) -> Option<Wildcards> {
    let has_star = string.ends_with('*') || ["*.", "/*/"].iter().any(|part| string.contains(part));
    let pattern = if let Some(parent) = string.strip_suffix(".>") {
        format!("{}.%", star_pattern(parent))
    } else if string.len() > 1 && has_star {
        star_pattern(string)
    } else if string.len() > 1 && string.ends_with('%') {
        string.replace('\\', "\\\\")
    } else {
        return None;
    };
    Some(Wildcards { reason: "= and IN have no wildcards", meant: vec![like(attribute, pattern)] })
}

/// Recognises foreign wildcards and escapes in a LIKE pattern that has no ESCAPE clause.
fn like_wildcards(attribute: &str, pattern: &str) -> Option<Wildcards> {
    if pattern.contains("\\%") || pattern.contains("\\_") {
        let meant = vec![like(attribute, with_valid_escapes(pattern))];
        Some(Wildcards { reason: "LIKE has no escape character unless ESCAPE names one", meant })
    } else if pattern.contains('%') {
        None
    } else if pattern.contains('*') {
        let meant = vec![like(attribute, star_pattern(pattern))];
        Some(Wildcards { reason: "LIKE uses % for any text, not *", meant })
    } else {
        mqtt_wildcards(attribute, pattern)
    }
}

/// Doubles each backslash that escapes nothing, which would be an error under `ESCAPE '\'`.
fn with_valid_escapes(pattern: &str) -> String {
    let mut valid = String::with_capacity(pattern.len());
    let mut characters = pattern.chars().peekable();
    while let Some(character) = characters.next() {
        valid.push(character);
        if character == '\\' {
            valid.push(characters.next_if(|next| matches!(next, '%' | '_' | '\\')).unwrap_or('\\'));
        }
    }
    valid
}

/// Converts a text in which only `*` is a wildcard to a pattern for [`like`].
fn star_pattern(text: &str) -> String {
    escaped(text).replace('*', "%")
}

fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\").replace('%', "\\%").replace('_', "\\_")
}

/// Builds a LIKE constraint from a pattern whose escape character is the backslash.
fn like(attribute: &str, pattern: String) -> Condition {
    let escape = pattern.contains('\\').then_some('\\');
    constraint(attribute, Operator::Like { pattern, escape })
}

fn constraint(attribute: &str, operator: Operator) -> Condition {
    Condition::Constraint { attribute: attribute.to_owned(), operator }
}

fn not(condition: Condition) -> Condition {
    Condition::Not(Box::new(condition))
}

/// Whether the string is a number in digits, as opposed to a word such as `inf` that also parses as a float.
pub(super) fn reads_as_number(string: &str) -> bool {
    string.contains(|character: char| character.is_ascii_digit()) && string.trim().parse::<f64>().is_ok()
}
