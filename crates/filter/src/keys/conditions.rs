//! The conditions of a conjunction that can serve as its key.

use super::{Body, cells, entries, literals, searches};
use crate::formula::{number_or_time, points};
use crate::{Class, Conjunction, Constraint, FormulaTest, Test, ValueSet};
use std::fmt::{Display, from_fn};

/// Returns the conditions by which an index can find a conjunction. The choice among them depends on the events.
pub fn describe_keys(conjunction: &Conjunction) -> Vec<String> {
    let mut all = Vec::new();
    for entry in &*entries(std::slice::from_ref(conjunction)) {
        any_key(entry, &mut |key| {
            all.extend(Some(key.to_string()).filter(|key| !all.contains(key)));
            false
        });
    }
    all
}

/// Returns whether a conjunction has an expression or a pattern but no key, so that it is evaluated for nearly every
/// event with its attributes.
pub fn is_scanned(conjunction: &Conjunction) -> bool {
    let lacks_key = |it: &Conjunction| (!it.formulas().is_empty() || it.has_patterns()) && !has_key(it);
    entries(std::slice::from_ref(conjunction)).iter().any(lacks_key)
}

pub(super) fn has_key(conjunction: &Conjunction) -> bool {
    any_key(conjunction, &mut |_| true)
}

/// Offers the keys to `accept` until it returns true.
fn any_key(conjunction: &Conjunction, accept: &mut dyn FnMut(&dyn Display) -> bool) -> bool {
    let is_key = |constraint: &&Constraint| is_selective(constraint.test());
    conjunction.constraints().iter().filter(is_key).any(|key| accept(key))
        || conjunction.formulas().iter().any(|test| {
            if let Some(body) = Body::indexed(test) {
                return accept(&from_fn(|f| body.indexed_part().as_ref().unwrap_or(test).fmt(f)));
            }
            if test.membership().is_some() || is_computed_key(test) || !searches([test]).0.is_empty() {
                return accept(test);
            }
            test.bounds().iter().filter(is_key).any(|key| accept(key))
                || test.derived_bounds().iter().filter(|it| is_computed_key(it)).any(|key| accept(key))
        })
}

/// Adds a bound to tests that must all hold. An index takes one test for each formula, so the bound narrows an existing
/// test of its formula. It is dropped if they contradict each other, or if one has patterns, which could multiply.
pub fn add_bound(tests: &mut Vec<FormulaTest>, bound: FormulaTest) {
    let Some(known) = tests.iter_mut().find(|it| it.formula() == bound.formula()) else { return tests.push(bound) };
    let has_patterns = known.values().has_patterns() || bound.values().has_patterns();
    if !has_patterns && let Some(both) = known.and(&bound) {
        *known = both;
    }
}

/// Returns whether a test selects by a value that other filters can share, such as `UPPER(name)` or `price * quantity`.
pub fn is_computed_key(test: &FormulaTest) -> bool {
    let formula = test.formula();
    (formula.is_without_constants() || is_computed_equality(test))
        && formula.class() != Some(Class::Bool)
        && (has_upper_end(test.values()) || is_selective(&Test::In(test.values().clone())))
}

/// Recognises most [selective](is_selective) sets without computing a complement.
fn has_upper_end(set: &ValueSet) -> bool {
    !set.has_patterns()
        && (set.strings().intervals().last().is_some_and(|(_, end)| end.is_some())
            || set.numbers().intervals().last().is_some_and(|(_, last)| last.to_f64_rounded() < f64::MAX))
}

/// Returns whether a test lists the values of an expression, as `COALESCE(a, b) = 1` does, and has no bounds.
pub fn is_computed_equality(test: &FormulaTest) -> bool {
    test.formula().class() != Some(Class::Bool) && points(test.values()).is_some() && test.bounds().is_empty()
}

/// Returns whether a test asks for more than a type or the exclusion of some values.
fn is_selective(test: &Test) -> bool {
    let Test::In(set) = test else { return false };
    if set.has_patterns() {
        return literals(set).is_some() || cells(set).is_some();
    }
    let excludes_points = || matches!(test.complement(), Test::In(rest) if !rest.is_empty() && points(&rest).is_some());
    !test.is_any() && (points(set).is_some() || (*test != number_or_time() && !excludes_points()))
}

#[cfg(test)]
#[cfg(not(enroute_small))]
mod tests {
    use super::*;
    use crate::Filter;

    #[test]
    fn keys_are_the_selective_constraints_and_bounds() {
        let cases: [(&str, &[&str], bool); 17] = [
            ("a = 1 AND b > 2 AND c <> 3 AND d", &["a = 1", "b > 2", "d = TRUE"], false),
            ("a <> 1", &[], false),
            ("a NOT CONTAINS 'x'", &[], true),
            ("a - b > c AND d <> 'x'", &[], true),
            ("a * b > 5", &["a * b > 5"], false),
            ("'x' IN tags", &["'x' IN tags"], false),
            ("a ILIKE '%Word%'", &["CASEFOLD(a) CONTAINS 'word'"], false),
            ("a NOT ILIKE '%Word%'", &[], true),
            (r"a MATCHES '.*\bword\b.*'", &[r"a MATCHES '.*\bword\b.*'"], false),
            ("COALESCE(a, '') = 'x'", &["a = 'x'"], false),
            ("ANY(s IN a WHERE s ILIKE 'X')", &["ANY(x IN a WHERE CASEFOLD(x) = 'x')"], false),
            ("ANY(s IN a WHERE s > 5)", &["ANY(x IN a WHERE x > 5)"], false),
            ("ANY(s IN a WHERE s.k = 1 AND s.v > s.w)", &["ANY(x IN a WHERE x.k = 1)"], false),
            ("ANY(s IN a WHERE s.k = 1 OR s.v > s.w)", &[], true),
            ("ALL(s IN a WHERE s > 5)", &[], true),
            ("a MATCHES '[0-9]+'", &[], true),
            (
                "IN_POLYGON(y, p[0], 'POLYGON((1 0, 9 0, 9 4, 1 0))')",
                &["y BETWEEN 0 AND 4", "p[0] BETWEEN 1 AND 9"],
                false,
            ),
        ];
        for (text, keys, scanned) in cases {
            let filter = Filter::parse(text).unwrap();
            assert_eq!(describe_keys(&filter.conjunctions()[0]), keys, "{text}");
            assert_eq!(is_scanned(&filter.conjunctions()[0]), scanned, "{text}");
        }
    }
}
