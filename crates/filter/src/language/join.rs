//! Joins the alternatives that an OR has for one value into a single test, which does not multiply under AND.

use super::condition::Condition;
use super::expression::Operator;
use crate::formula::{Check, CheckKind, Formula, MAX_REGEX_BYTES, Step, words};
use crate::pattern::Like;
use crate::{Pattern, Symbol};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The tests that may result.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    /// One small regular expression for each OR. Stored filters have this form, so it must not change.
    Encoding3,
    /// Any regular expressions, and lists of words.
    Encoding4,
}

/// The alternatives that can be joined.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Patterns,
    Words,
}

/// Returns whether any alternatives were joined.
pub(super) fn alternatives(condition: &mut Condition, target: Target) -> bool {
    let mut has_joined = false;
    match condition {
        Condition::Not(inner) | Condition::Quantified { body: inner, .. } => has_joined = alternatives(inner, target),
        Condition::And(parts) => parts.iter_mut().for_each(|part| has_joined |= alternatives(part, target)),
        Condition::Or(parts) => {
            let (mut rest, mut groups) = (std::mem::take(parts), BTreeMap::<_, (usize, Vec<_>)>::new());
            let mut results = Vec::new();
            while let Some(mut part) = rest.pop() {
                match part {
                    Condition::Or(inner) if target == Target::Encoding4 => rest.extend(inner),
                    _ if let Some(key) = subject(&part) => {
                        groups.entry(key).or_insert((results.len(), Vec::new())).1.push(part);
                        results.push(Vec::new());
                    }
                    _ => {
                        has_joined |= alternatives(&mut part, target);
                        results.push(vec![part]);
                    }
                }
            }
            for ((kind, subject), (place, mut group)) in groups {
                group.reverse();
                results[place] = joined(kind, &subject, &group, target).inspect(|_| has_joined = true).unwrap_or(group);
            }
            parts.extend(results.into_iter().flatten());
        }
        _ => {}
    }
    has_joined
}

/// Returns the value that an alternative tests, if it can be joined with others.
fn subject(condition: &Condition) -> Option<(Kind, Vec<Step>)> {
    match condition {
        Condition::Constraint { attribute, .. } => {
            pattern(condition).map(|_| (Kind::Patterns, vec![Step::Attribute(attribute.as_str().into())]))
        }
        Condition::Computed { formula, .. } => pattern(condition).map(|_| (Kind::Patterns, formula.steps().to_vec())),
        _ => word_test(condition).map(|(subject, _)| (Kind::Words, subject.to_vec())),
    }
}

fn word_test(condition: &Condition) -> Option<(&[Step], &Check)> {
    let Condition::Holds(formula) = condition else { return None };
    let [subject @ .., Step::Check(check)] = formula.steps() else { return None };
    (check.kind == CheckKind::Words).then_some((subject, check))
}

fn pattern(condition: &Condition) -> Option<Vec<Symbol>> {
    let (Condition::Constraint { operator, .. } | Condition::Computed { operator, .. }) = condition else {
        return None;
    };
    let like = match operator {
        Operator::Like { pattern, escape } => Pattern::like(pattern, *escape).ok()?,
        Operator::Suffix(suffix) => Pattern::suffix(suffix),
        Operator::Contains(part) => Pattern::contains(part),
        _ => return None,
    };
    if let Like::Pattern(pattern) = like { Some(pattern.symbols()) } else { None }
}

fn joined(kind: Kind, subject: &[Step], group: &[Condition], target: Target) -> Option<Vec<Condition>> {
    let (kind, literals) = match kind {
        _ if group.len() < 2 => return None,
        Kind::Patterns => (CheckKind::Matches, regexes(&Vec::from_iter(group.iter().filter_map(pattern)), target)),
        Kind::Words => {
            let terms = group.iter().filter_map(word_test).flat_map(|(_, check)| check.text.split(words::SEPARATOR));
            (CheckKind::Words, vec![words::literal(terms)])
        }
    };
    let test = |literal: &String| {
        let check =
            Check::new(kind, literal).ok().filter(|it| target == Target::Encoding4 || !it.needs_encoding_4())?;
        Formula::new([subject, &[Step::Check(Arc::new(check))]].concat()).ok().map(Condition::Holds)
    };
    literals.iter().map(test).collect()
}

/// Returns as few regular expressions for the patterns as the limit on their length allows.
fn regexes(patterns: &[Vec<Symbol>], target: Target) -> Vec<String> {
    let is_open = |end: fn(&[Symbol]) -> Option<&Symbol>| patterns.iter().all(|it| end(it) == Some(&Symbol::Many));
    let open = match [is_open(<[_]>::first), is_open(<[_]>::last)] {
        [start, end] if target == Target::Encoding3 => [start && end; 2],
        open => open,
    };
    let symbol = |symbol: &Symbol| match symbol {
        Symbol::Char(character) => regex_lite::escape(&character.to_string()),
        Symbol::One => ".".to_owned(),
        Symbol::Many => ".*".to_owned(),
    };
    let [before, after] = open.map(|is_open| if is_open { ".*" } else { "" });
    let whole = |list: &str| format!("(?s){before}(?:{list}){after}");
    let (room, mut lists) = (MAX_REGEX_BYTES - whole("|").len(), Vec::<String>::new());
    for symbols in patterns {
        let next: String =
            symbols[usize::from(open[0])..symbols.len() - usize::from(open[1])].iter().map(symbol).collect();
        match lists.last_mut() {
            Some(list) if list.len() + next.len() <= room => list.extend(["|", &next]),
            Some(_) | None => lists.push(next),
        }
    }
    lists.iter().map(|list| whole(list)).collect()
}
