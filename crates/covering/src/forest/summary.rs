//! Summaries of a forest's roots and predicates, for monitoring.

use crate::budget::interval_count;
use crate::index::span::{Code, Span};
use crate::relation::pattern::size;
use enroute_collections::Order;
use enroute_filter::{Conjunction, Test};
use std::cmp::Ordering;
use std::sync::Arc;

/// A summary of the predicates that the roots of a [`Forest`](crate::Forest) have on one attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PredicateSummary {
    /// The attribute's name.
    pub attribute: Arc<str>,
    /// The number of roots that constrain the attribute.
    pub users: usize,
    /// The shape of the predicates, or `None` if there are too many to examine.
    pub shape: Option<PredicateShape>,
}

/// A root of a [`Forest`](crate::Forest) and the conjunctions that it represents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RootSummary {
    /// The root.
    pub conjunction: Conjunction,
    /// The number of owners of the root and of the conjunctions below it. An owner counts once per conjunction.
    pub owners: usize,
    /// One of the conjunctions that the root covers, if there are any.
    pub example: Option<Conjunction>,
}

/// The size and depth of the covering order of one attribute's predicates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PredicateShape {
    /// The number of distinct predicates.
    pub predicates: usize,
    /// The length of the longest covering chain. For example, `>= 1`, `>= 2`, `BETWEEN 3 AND 5`, `= 4` has depth 4. A
    /// set with gaps counts as its enclosing interval.
    pub depth: usize,
}

/// For the sorting budget, a test counts once more for every this many bytes.
const BYTES_PER_WEIGHT: usize = 256;

/// Returns the cost of sorting a test, which is 1 for nearly all.
fn weight(test: &Test) -> usize {
    let Test::In(set) = test else { return 1 };
    1 + (size(set.strings()) + 16 * interval_count(set)) / BYTES_PER_WEIGHT
}

impl PredicateShape {
    /// Computes the shape of one attribute's tests and subtracts their [`weight`] from `left`. Returns `None` if they
    /// weigh more than that.
    pub(crate) fn within<'a>(left: &mut usize, tests: impl Iterator<Item = &'a Test>) -> Option<PredicateShape> {
        let mut rest = *left;
        let mut weighed = Vec::new();
        for test in tests {
            rest = rest.checked_sub(weight(test))?;
            weighed.push(test);
        }
        *left = rest;
        Some(PredicateShape::of(weighed))
    }

    fn of(mut tests: Vec<&Test>) -> PredicateShape {
        tests.order();
        tests.dedup();
        PredicateShape { predicates: tests.len(), depth: depth(&tests) }
    }
}

/// Returns the length of the longest chain of distinct spans in which each contains the next.
fn depth(tests: &[&Test]) -> usize {
    let mut spans: Vec<Span> = tests.iter().map(|test| Span::of(test)).collect();
    spans.order_by(Span::wider_first);
    spans.dedup_by(|next, last| next.wider_first(last) == Ordering::Equal);
    // In this order, a span contains exactly the later spans on its axis that end no later. So chains are the
    // non-increasing subsequences of the high ends. `ends[n]` is the highest end of any chain of length n + 1.
    let above = usize::from(spans.first().is_some_and(Span::is_mixed));
    let axes = spans[above..].chunk_by(|a, b| a.is_on_axis_of(b));
    let deepest = axes.map(|line| {
        let mut ends: Vec<Code> = Vec::new();
        for (_, high) in line.iter().map(Span::ends) {
            let length = ends.partition_point(|end| *end >= high);
            match ends.get_mut(length) {
                Some(end) => *end = high,
                None => ends.push(high),
            }
        }
        ends.len()
    });
    above + deepest.max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_filter::Comparison;

    fn shape(tests: &[Test]) -> (usize, usize) {
        let shape = PredicateShape::of(tests.iter().collect());
        (shape.predicates, shape.depth)
    }

    #[test]
    fn equal_predicates_count_once_and_nested_ones_are_deep() {
        let at_least = |least: i64| Test::compare(Comparison::Ge, least);
        let one = Test::compare(Comparison::Eq, 1);
        assert_eq!(shape(&[one.clone(), one.clone()]), (1, 1));
        assert_eq!(shape(&[at_least(3), at_least(2), at_least(3)]), (2, 2));
        let nested = [at_least(1), at_least(2), Test::between(3, 5), Test::compare(Comparison::Eq, 4)];
        assert_eq!(shape(&nested), (4, 4));
        let apart = [Test::between(1, 2), Test::between(3, 4), Test::compare(Comparison::Eq, "a"), Test::Absent];
        assert_eq!(shape(&apart), (4, 1));
        let below_any =
            [Test::Present, Test::between(1, 9), Test::between(2, 3), Test::between(3, 12), Test::prefix("a")];
        assert_eq!(shape(&below_any), (5, 3));
        assert_eq!(shape(&[]), (0, 0));
    }
}
