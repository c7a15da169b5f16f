//! Constraints: the test that a filter applies to one attribute.

use crate::pattern::{Pattern, PatternError};
use crate::pool::SharedConstraint;
use crate::set::{StringSet, prefix_interval};
use crate::{Comparison, ValueRef, ValueSet};
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// A test of one attribute. Cloning is cheap.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Constraint(pub(crate) SharedConstraint);

impl Hash for Constraint {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.attribute(), self.test()).hash(state);
    }
}

impl fmt::Debug for Constraint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Constraint").field("attribute", self.attribute()).field("test", self.test()).finish()
    }
}

/// The condition that a [`Constraint`] puts on an attribute's value.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Test {
    /// `IS NULL`: the attribute must be absent.
    Absent,
    /// `IS NOT NULL`: the attribute must be present. This is the only test that NaN passes.
    Present,
    /// The attribute must have a value in this set. Nothing passes if the set is empty.
    In(ValueSet),
}

impl Constraint {
    /// Creates a constraint that applies `test` to `attribute`.
    pub fn new(attribute: impl Into<Arc<str>>, test: Test) -> Constraint {
        Constraint(SharedConstraint::new(attribute.into(), test))
    }

    /// Creates a comparison such as `delay >= 60`. See [`ValueSet::compare`].
    pub fn compare<'a>(
        attribute: impl Into<Arc<str>>,
        comparison: Comparison,
        operand: impl Into<ValueRef<'a>>,
    ) -> Constraint {
        Constraint::new(attribute, Test::compare(comparison, operand))
    }

    /// Returns the attribute's name.
    #[inline]
    pub fn attribute(&self) -> &Arc<str> {
        &self.0.attribute
    }

    /// Returns the test that the attribute must pass.
    #[inline]
    pub fn test(&self) -> &Test {
        &self.0.test
    }

    /// Returns whether a value passes. `None` means that the attribute is absent.
    pub fn matches(&self, value: Option<ValueRef<'_>>) -> bool {
        self.test().matches(value)
    }
}

impl Test {
    /// Creates a comparison with `operand`. See [`ValueSet::compare`].
    pub fn compare<'a>(comparison: Comparison, operand: impl Into<ValueRef<'a>>) -> Test {
        Test::In(ValueSet::compare(comparison, operand.into()))
    }

    /// `IN`: the value equals one of `values`, which may be of different types. NaN equals nothing.
    pub fn one_of<'a>(values: impl IntoIterator<Item = ValueRef<'a>>) -> Test {
        Test::In(ValueSet::one_of(values))
    }

    /// `NOT IN`: the value differs from all of `values`. Nothing passes if they include NaN or several types, because
    /// no value is comparable with all of them. If the list is empty, every present value passes.
    pub fn none_of<'a>(values: impl IntoIterator<Item = ValueRef<'a>>) -> Test {
        let values: Vec<_> = values.into_iter().collect();
        let Some(first) = values.first() else { return Test::Present };
        let comparable = values.iter().all(|value| {
            let is_nan = matches!(value, ValueRef::Float(float) if float.is_nan());
            value.class() == first.class() && !is_nan
        });
        let listed = ValueSet::one_of(values.iter().copied());
        Test::In(if comparable { listed.complement_within(first.class()) } else { ValueSet::none() })
    }

    /// `BETWEEN`: the value is at least `low` and at most `high`. Nothing passes if the bounds have different types or
    /// are in descending order.
    pub fn between<'a>(low: impl Into<ValueRef<'a>>, high: impl Into<ValueRef<'a>>) -> Test {
        let from_low = ValueSet::compare(Comparison::Ge, low.into());
        Test::In(from_low.intersection(&ValueSet::compare(Comparison::Le, high.into())))
    }

    /// `NOT BETWEEN`: the value is less than `low` or greater than `high`.
    pub fn not_between<'a>(low: impl Into<ValueRef<'a>>, high: impl Into<ValueRef<'a>>) -> Test {
        let below = ValueSet::compare(Comparison::Lt, low.into());
        Test::In(below.union(&ValueSet::compare(Comparison::Gt, high.into())))
    }

    /// `PREFIX`: strings that start with `prefix`.
    pub fn prefix(prefix: &str) -> Test {
        Test::strings(prefix_interval(prefix))
    }

    /// `SUFFIX`: strings that end with `suffix`.
    pub fn suffix(suffix: &str) -> Test {
        Test::strings(Pattern::suffix(suffix))
    }

    /// `CONTAINS`: strings that contain `part`.
    pub fn contains(part: &str) -> Test {
        Test::strings(Pattern::contains(part))
    }

    /// `LIKE`: `%` matches any run of characters and `_` matches one character. After `escape`, these two and `escape`
    /// itself match literally.
    ///
    /// # Errors
    /// Fails if `escape` precedes any other character. An `escape` of `%` or `_` acts as a wildcard there instead.
    pub fn like(pattern: &str, escape: Option<char>) -> Result<Test, PatternError> {
        Ok(Test::strings(Pattern::like(pattern, escape)?))
    }

    fn strings(strings: impl Into<StringSet>) -> Test {
        Test::In(ValueSet::from(strings.into()))
    }

    /// Negates the test of a single comparison. Absent and present swap, and a set becomes the other values of its
    /// type. A set that is empty or has several types cannot come from one comparison, so nothing passes its
    /// complement.
    pub fn complement(&self) -> Test {
        let set = match self {
            Test::Absent => return Test::Present,
            Test::Present => return Test::Absent,
            Test::In(set) => set,
        };
        let mut classes = set.classes();
        match (classes.next(), classes.next()) {
            (Some(class), None) => Test::In(set.complement_within(class)),
            (None, _) | (Some(_), Some(_)) => Test::In(ValueSet::none()),
        }
    }

    /// Returns whether no value passes.
    pub fn is_never(&self) -> bool {
        match self {
            Test::Absent | Test::Present => false,
            Test::In(set) => set.is_empty(),
        }
    }

    /// Returns whether the test accepts every present value, or every value of one type.
    pub(crate) fn is_any(&self) -> bool {
        match self {
            Test::Absent => false,
            Test::Present => true,
            Test::In(set) => set.classes().next().is_some_and(|class| *set == ValueSet::all_of(class)),
        }
    }

    /// Returns whether the test has a pattern. Without patterns, [`covers`](Test::covers) and
    /// [`overlaps`](Test::overlaps) are exact.
    pub fn has_patterns(&self) -> bool {
        match self {
            Test::Absent | Test::Present => false,
            Test::In(set) => set.has_patterns(),
        }
    }

    /// Returns whether a value passes. `None` means that the attribute is absent.
    pub fn matches(&self, value: Option<ValueRef<'_>>) -> bool {
        match self {
            Test::Absent => value.is_none(),
            Test::Present => value.is_some(),
            Test::In(set) => value.is_some_and(|value| set.contains(value)),
        }
    }

    /// Returns whether every value that passes `other` also passes `self`, or `false` if patterns leave this undecided.
    pub fn covers(&self, other: &Test) -> bool {
        match (self, other) {
            (Test::Absent, Test::Absent) | (Test::Present, Test::Present | Test::In(_)) => true,
            (Test::In(mine), Test::In(theirs)) => mine.covers(theirs),
            // NaN is present but belongs to no set.
            (Test::Absent, Test::Present) | (Test::In(_), Test::Present) | (Test::Present, Test::Absent) => false,
            (Test::Absent, Test::In(set)) => set.is_empty(),
            (Test::In(_), Test::Absent) => false,
        }
    }

    /// Returns whether some value passes both tests, or `true` if patterns leave this undecided.
    pub fn overlaps(&self, other: &Test) -> bool {
        match (self, other) {
            (Test::Absent, Test::Absent) | (Test::Present, Test::Present) => true,
            (Test::Present, Test::In(set)) | (Test::In(set), Test::Present) => !set.is_empty(),
            (Test::In(mine), Test::In(theirs)) => mine.overlaps(theirs),
            (Test::Absent, Test::Present | Test::In(_)) | (Test::Present | Test::In(_), Test::Absent) => false,
        }
    }

    /// Returns the AND of both tests, or `None` if no value passes both.
    pub fn intersection(&self, other: &Test) -> Option<Test> {
        let both = match (self, other) {
            (same, other) if same == other => same.clone(),
            (Test::Absent, Test::Absent) => Test::Absent,
            (Test::Present, both) | (both, Test::Present) if *both != Test::Absent => both.clone(),
            (Test::In(mine), Test::In(theirs)) => Test::In(mine.intersection(theirs)),
            (Test::Absent, Test::Present | Test::In(_)) | (Test::Present | Test::In(_), _) => return None,
        };
        (!both.is_never()).then_some(both)
    }

    /// Returns the OR of both tests, or `None` if a single test cannot express it, as with [`Test::Absent`] and a set.
    pub fn union(&self, other: &Test) -> Option<Test> {
        Test::union_of(&[self, other])
    }

    /// Returns the OR of some tests, or `None` if a single test cannot express it, as with [`Test::Absent`] and a set.
    /// Nothing passes the union of no tests.
    pub fn union_of(tests: &[&Test]) -> Option<Test> {
        let mut sets = Vec::with_capacity(tests.len());
        let (mut absent, mut present) = (false, false);
        for test in tests {
            match test {
                Test::Absent => absent = true,
                Test::Present => present = true,
                Test::In(set) => sets.push(set),
            }
        }
        match (absent, present) {
            (true, true) => None,
            (true, false) => sets.is_empty().then_some(Test::Absent),
            (false, true) => Some(Test::Present),
            (false, false) => Some(Test::In(ValueSet::union_of(&sets))),
        }
    }
}
