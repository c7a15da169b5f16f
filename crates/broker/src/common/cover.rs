//! One filter of limited size that covers any number of conjunctions.
//!
//! If their union is too large, the attributes with the most distinct tests are widened first: strings to shorter and
//! shorter prefixes, and numbers to their range. Tests that many conjunctions share, such as that of a site, remain.

use enroute_filter::{Class, Conjunction, Constraint, Filter, Limit, Limits, Test, ValueSet};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The size limit for the filters of one request.
pub(crate) const MAX_COVER_BYTES: usize = 32 << 10;
/// The most conjunctions that are joined, which can take quadratic time.
const MAX_JOINED: usize = 1_024;
/// The number of values or intervals that an attribute keeps in each round of widening.
const TESTS_PER_ROUND: [usize; 4] = [128, 16, 4, 1];
const MAX_PREFIX_BYTES: usize = 128;

/// Returns a filter of at most `max_bytes` that matches every event of these conjunctions.
pub(crate) fn cover<'a>(conjunctions: impl IntoIterator<Item = &'a Conjunction>, max_bytes: usize) -> Filter {
    let join = |all: &BTreeSet<Conjunction>, most: usize| {
        let union = (all.len() <= most).then(|| Filter::any_of(all.iter().cloned(), &Limits::default()));
        union?.ok().filter(|filter| filter.to_bytes().len() <= max_bytes)
    };
    let mut all: BTreeSet<Conjunction> = conjunctions.into_iter().cloned().collect();
    if let Some(filter) = join(&all, MAX_JOINED) {
        return filter;
    }
    for most in TESTS_PER_ROUND {
        all = widen(&all, most);
        // Widening merges similar conjunctions, so joining cannot reduce their number much further.
        if let Some(filter) = join(&all, Limit::Conjunctions.default_maximum()) {
            return filter;
        }
    }
    join(&[common_part(&all)].into(), 1).unwrap_or_else(Filter::always)
}

/// Drops the expressions, and widens the attributes that have more than `most` values or intervals.
fn widen(all: &BTreeSet<Conjunction>, most: usize) -> BTreeSet<Conjunction> {
    let plain: Vec<Conjunction> = all.iter().map(Conjunction::without_formulas).collect();
    let mut sets: BTreeMap<&Arc<str>, BTreeSet<&ValueSet>> = BTreeMap::new();
    for constraint in plain.iter().flat_map(Conjunction::constraints) {
        if let Test::In(set) = constraint.test() {
            sets.entry(constraint.attribute()).or_default().insert(set);
        }
    }
    let size = |set: &&ValueSet| (stems(set).count() + set.numbers().intervals().len()).max(1);
    let is_diverse = |sets: &BTreeSet<&ValueSet>| sets.iter().map(size).sum::<usize>() > most;
    let diverse = sets.iter().filter(|(_, sets)| is_diverse(sets));
    let wider: BTreeMap<_, Test> = diverse.map(|(attribute, sets)| (*attribute, wider_test(sets, most))).collect();
    let replace = |constraint: &Constraint| match (constraint.test(), wider.get(constraint.attribute())) {
        (Test::In(_), Some(_)) => Constraint::new(constraint.attribute().clone(), Test::Present),
        _ => constraint.clone(),
    };
    // Duplicates are removed before the wider tests, which may be long, are filled in.
    let shape =
        |it: &Conjunction| it.constraints().iter().map(|it| (replace(it), matches!(it.test(), Test::In(_)))).collect();
    let shapes: BTreeSet<Vec<(Constraint, bool)>> = plain.iter().map(shape).collect();
    let fill = |(constraint, has_values): (Constraint, bool)| match wider.get(constraint.attribute()) {
        Some(test) if has_values => Constraint::new(constraint.attribute().clone(), test.clone()),
        _ => constraint,
    };
    shapes
        .into_iter()
        .map(|it| Conjunction::new(it.into_iter().map(fill)).unwrap_or_else(Conjunction::always))
        .collect()
}

/// A test that accepts the values of all sets, with at most `most` prefixes and one range of numbers.
fn wider_test(sets: &BTreeSet<&ValueSet>, most: usize) -> Test {
    let mut prefixes: Vec<&str> = sets.iter().flat_map(|set| stems(set)).collect();
    prefixes.sort_unstable();
    let longest = prefixes.iter().map(|it| it.len()).max().unwrap_or(0);
    for length in (0..=longest.min(MAX_PREFIX_BYTES)).rev() {
        for prefix in &mut prefixes {
            *prefix = &prefix[..prefix.floor_char_boundary(length)];
        }
        prefixes.dedup();
        if prefixes.len() <= most {
            break;
        }
    }
    let numbers = sets.iter().flat_map(|set| set.numbers().intervals());
    let range = numbers.reduce(|(low, high), (from, to)| (low.min(from), high.max(to)));
    let mut tests: Vec<Test> = prefixes.into_iter().map(Test::prefix).collect();
    tests.extend(range.map(|(low, high)| Test::between(low.to_value(), high.to_value())));
    let has_others = sets.iter().flat_map(|set| set.classes()).any(|it| !matches!(it, Class::String | Class::Number));
    Test::union_of(&tests.iter().collect::<Vec<_>>()).filter(|_| !has_others).unwrap_or(Test::Present)
}

/// Each string of a set starts with one of these.
fn stems(set: &ValueSet) -> impl Iterator<Item = &str> {
    let strings = set.strings();
    strings.intervals().chain(strings.terms().iter().flat_map(|term| term.within())).map(|(low, high)| {
        let high = high.unwrap_or_default().as_bytes();
        let common = low.bytes().zip(high).take_while(|(a, b)| a == *b).count();
        // The interval of a prefix ends at that prefix with its last character incremented.
        let is_prefix = matches!((&low.as_bytes()[common..], &high[common..]), ([a], [b]) if a + 1 == *b);
        if is_prefix { low } else { &low[..low.floor_char_boundary(common)] }
    })
}

/// The constraints that all conjunctions have.
fn common_part(all: &BTreeSet<Conjunction>) -> Conjunction {
    let is_common = |it: &&Constraint| all.iter().all(|other| other.test(it.attribute()) == Some(it.test()));
    let common = all.first().into_iter().flat_map(Conjunction::constraints).filter(is_common);
    Conjunction::new(common.cloned()).unwrap_or_else(Conjunction::always)
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_covering::{filter_covers, filter_overlaps};

    #[test]
    fn a_cover_includes_every_filter_and_excludes_unrelated_events() {
        let cases = [
            ("topic = 'alarms/#/set' OR topic PREFIX 'zones/é#/'", "topic = 'weather/radar'"),
            ("topic LIKE 'site/7/#/%/set'", "topic = 'site/8/1/a/set'"),
            ("a = # AND b = #.5", "a = -1"),
            ("site = 'x' AND a * b > #", "site = 'y'"),
            ("site = 'x' AND c# IS NULL", "site = 'y'"),
            ("site = 'x' AND (a = # OR a = TRUE OR a > 'z#')", "site = 'y'"),
        ];
        for (shape, unrelated) in cases {
            let parse = |n: usize| Filter::parse(&shape.replace('#', &n.to_string())).unwrap();
            let filters: Vec<Filter> = (0..300).map(parse).collect();
            for max_bytes in [200, MAX_COVER_BYTES] {
                let cover = cover(filters.iter().flat_map(Filter::conjunctions), max_bytes);
                assert!(cover.to_bytes().len() <= max_bytes, "{shape}");
                assert!(filters.iter().step_by(7).all(|filter| filter_covers(&cover, filter)), "{shape}: {cover}");
                assert!(!filter_overlaps(&cover, &Filter::parse(unrelated).unwrap()), "{shape}: {cover}");
            }
        }
    }
}
