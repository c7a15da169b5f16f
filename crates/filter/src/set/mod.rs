//! Sets of values, with one part per type. A constraint accepts the values of one such set.

mod intervals;
mod strings;

use crate::{Class, Number, Timestamp, ValueRef};
pub(crate) use intervals::{DiscreteOrder, Interval, Intervals};
use std::cmp::Ordering;
pub(crate) use strings::prefix_interval;
pub use strings::{StringSet, StringTerm};

/// A comparison operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Comparison {
    /// `=`
    Eq,
    /// `<>`
    Ne,
    /// `<`
    Lt,
    /// `<=`
    Le,
    /// `>`
    Gt,
    /// `>=`
    Ge,
}

impl Comparison {
    /// Returns the operator that gives the opposite result for two comparable values.
    pub fn negated(self) -> Comparison {
        match self {
            Comparison::Eq => Comparison::Ne,
            Comparison::Ne => Comparison::Eq,
            Comparison::Lt => Comparison::Ge,
            Comparison::Le => Comparison::Gt,
            Comparison::Gt => Comparison::Le,
            Comparison::Ge => Comparison::Lt,
        }
    }

    /// Returns the equivalent operator for swapped operands.
    pub fn flipped(self) -> Comparison {
        match self {
            Comparison::Eq => Comparison::Eq,
            Comparison::Ne => Comparison::Ne,
            Comparison::Lt => Comparison::Gt,
            Comparison::Le => Comparison::Ge,
            Comparison::Gt => Comparison::Lt,
            Comparison::Ge => Comparison::Le,
        }
    }
}

/// A set of booleans.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct BoolSet {
    has_false: bool,
    has_true: bool,
}

/// A set of numbers, stored as sorted, non-adjacent closed intervals. It never contains NaN.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct NumberSet(pub(crate) Intervals<Number>);

/// A set of timestamps, stored as sorted, non-adjacent closed intervals.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TimeSet(pub(crate) Intervals<Timestamp>);

/// A set of values, with one part per type. Equal sets without patterns have the same representation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ValueSet(Parts);

/// Nearly all sets have values of one type and reserve no space for the others, because a broker holds millions.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Parts {
    /// Also represents the empty set.
    Bools(BoolSet),
    Numbers(NumberSet),
    Times(TimeSet),
    Strings(StringSet),
    /// Values of at least two types.
    Several(Box<(BoolSet, NumberSet, TimeSet, StringSet)>),
}

static NO_NUMBERS: NumberSet = NumberSet(Intervals::none());
static NO_TIMES: TimeSet = TimeSet(Intervals::none());
static NO_STRINGS: StringSet = StringSet::none();

impl PartialOrd for ValueSet {
    fn partial_cmp(&self, other: &ValueSet) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Compares type by type. The wire format of filters relies on this order.
impl Ord for ValueSet {
    fn cmp(&self, other: &ValueSet) -> Ordering {
        self.parts().cmp(&other.parts())
    }
}

impl DiscreteOrder for Number {
    fn least() -> Number {
        Number::MIN
    }
    fn successor(&self) -> Option<Number> {
        Number::successor(*self)
    }
}

impl DiscreteOrder for Timestamp {
    fn least() -> Timestamp {
        Timestamp(i64::MIN)
    }
    fn successor(&self) -> Option<Timestamp> {
        self.0.checked_add(1).map(Timestamp)
    }
}

impl BoolSet {
    pub(crate) fn from_membership(has_false: bool, has_true: bool) -> BoolSet {
        BoolSet { has_false, has_true }
    }

    /// Returns whether `value` is in the set.
    pub fn contains(self, value: bool) -> bool {
        if value { self.has_true } else { self.has_false }
    }

    /// Returns whether the set is empty.
    pub fn is_empty(self) -> bool {
        self == BoolSet::default()
    }

    fn combine(self, other: BoolSet, rule: impl Fn(bool, bool) -> bool) -> BoolSet {
        BoolSet { has_false: rule(self.has_false, other.has_false), has_true: rule(self.has_true, other.has_true) }
    }
}

impl NumberSet {
    /// Returns whether `number` is in the set, using binary search.
    pub fn contains(&self, number: Number) -> bool {
        self.0.contains(&number)
    }

    /// Returns whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Iterates over the intervals in ascending order. Both bounds are inclusive.
    pub fn intervals(&self) -> impl DoubleEndedIterator<Item = (Number, Number)> + ExactSizeIterator {
        self.0.iter().map(|interval| {
            let last = interval.end.map_or(Some(Number::MAX), Number::predecessor);
            (interval.start, last.unwrap_or(interval.start))
        })
    }
}

impl NumberSet {
    /// Returns the numbers whose negations are in the set.
    pub(crate) fn negated(&self) -> NumberSet {
        let negated = self.intervals().rev().map(|(first, last)| (last.negated(), first.negated()));
        NumberSet(Intervals::merged(negated.flat_map(|(first, last)| Intervals::closed(first, &last)).collect()))
    }
}

impl TimeSet {
    /// Returns whether `time` is in the set, using binary search.
    pub fn contains(&self, time: Timestamp) -> bool {
        self.0.contains(&time)
    }

    /// Returns whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Iterates over the intervals in ascending order. Both bounds are inclusive.
    pub fn intervals(&self) -> impl DoubleEndedIterator<Item = (Timestamp, Timestamp)> + ExactSizeIterator {
        self.0.iter().map(|interval| {
            let last = interval.end.map_or(i64::MAX, |end| end.0.saturating_sub(1));
            (interval.start, Timestamp(last))
        })
    }
}

impl From<BoolSet> for ValueSet {
    fn from(bools: BoolSet) -> ValueSet {
        ValueSet(Parts::Bools(bools))
    }
}

impl From<NumberSet> for ValueSet {
    fn from(numbers: NumberSet) -> ValueSet {
        if numbers.is_empty() { ValueSet::none() } else { ValueSet(Parts::Numbers(numbers)) }
    }
}

impl From<TimeSet> for ValueSet {
    fn from(times: TimeSet) -> ValueSet {
        if times.is_empty() { ValueSet::none() } else { ValueSet(Parts::Times(times)) }
    }
}

impl From<StringSet> for ValueSet {
    fn from(strings: StringSet) -> ValueSet {
        if strings.is_empty() { ValueSet::none() } else { ValueSet(Parts::Strings(strings)) }
    }
}

impl ValueSet {
    /// Returns the empty set.
    pub fn none() -> ValueSet {
        BoolSet::default().into()
    }

    /// Returns the union of the four parts.
    pub(crate) fn from_parts(bools: BoolSet, numbers: NumberSet, times: TimeSet, strings: StringSet) -> ValueSet {
        match (bools.is_empty(), numbers.is_empty(), times.is_empty(), strings.is_empty()) {
            (_, true, true, true) => bools.into(),
            (true, false, true, true) => numbers.into(),
            (true, true, false, true) => times.into(),
            (true, true, true, false) => strings.into(),
            _ => ValueSet(Parts::Several(Box::new((bools, numbers, times, strings)))),
        }
    }

    /// Returns the set of all values of a type.
    pub fn all_of(class: Class) -> ValueSet {
        match class {
            Class::Bool => BoolSet::from_membership(true, true).into(),
            Class::Number => NumberSet(Intervals::all()).into(),
            Class::Time => TimeSet(Intervals::all()).into(),
            Class::String => StringSet::from(Intervals::all()).into(),
        }
    }

    /// Returns the values of the operand's type for which the comparison is true. The set is empty if `operand` is NaN,
    /// or if it is a boolean and the comparison needs an order.
    pub fn compare(comparison: Comparison, operand: ValueRef<'_>) -> ValueSet {
        let number = |number| NumberSet(compare_on(comparison, number)).into();
        match operand {
            ValueRef::Bool(bool) => match comparison {
                Comparison::Eq => BoolSet::from_membership(!bool, bool).into(),
                Comparison::Ne => BoolSet::from_membership(bool, !bool).into(),
                Comparison::Lt | Comparison::Le | Comparison::Gt | Comparison::Ge => ValueSet::none(),
            },
            ValueRef::Int(int) => number(Number::from(int)),
            ValueRef::Float(float) => Number::from_f64(float).map_or_else(ValueSet::none, number),
            ValueRef::Time(time) => TimeSet(compare_on(comparison, time)).into(),
            ValueRef::String(string) => StringSet::from(compare_on(comparison, Box::from(string))).into(),
        }
    }

    /// Returns the set of these values, which may be of different types. NaN is ignored.
    pub fn one_of<'a>(values: impl IntoIterator<Item = ValueRef<'a>>) -> ValueSet {
        let mut bools = BoolSet::default();
        let mut numbers = Vec::new();
        let mut times = Vec::new();
        let mut strings = Vec::new();
        for value in values {
            match value {
                ValueRef::Bool(true) => bools.has_true = true,
                ValueRef::Bool(false) => bools.has_false = true,
                ValueRef::Int(int) => numbers.push(Number::from(int)),
                ValueRef::Float(float) => numbers.extend(Number::from_f64(float)),
                ValueRef::Time(time) => times.push(time),
                ValueRef::String(string) => strings.push(Box::from(string)),
            }
        }
        ValueSet::from_parts(
            bools,
            NumberSet(Intervals::points(numbers)),
            TimeSet(Intervals::points(times)),
            StringSet::from(Intervals::points(strings)),
        )
    }

    fn parts(&self) -> (BoolSet, &NumberSet, &TimeSet, &StringSet) {
        (self.bools(), self.numbers(), self.times(), self.strings())
    }

    /// Returns the booleans in the set.
    pub fn bools(&self) -> BoolSet {
        match &self.0 {
            Parts::Bools(bools) => *bools,
            Parts::Several(parts) => parts.0,
            Parts::Numbers(_) | Parts::Times(_) | Parts::Strings(_) => BoolSet::default(),
        }
    }

    /// Returns the numbers in the set.
    pub fn numbers(&self) -> &NumberSet {
        match &self.0 {
            Parts::Numbers(numbers) => numbers,
            Parts::Several(parts) => &parts.1,
            Parts::Bools(_) | Parts::Times(_) | Parts::Strings(_) => &NO_NUMBERS,
        }
    }

    /// Returns the timestamps in the set.
    pub fn times(&self) -> &TimeSet {
        match &self.0 {
            Parts::Times(times) => times,
            Parts::Several(parts) => &parts.2,
            Parts::Bools(_) | Parts::Numbers(_) | Parts::Strings(_) => &NO_TIMES,
        }
    }

    /// Returns the strings in the set.
    pub fn strings(&self) -> &StringSet {
        match &self.0 {
            Parts::Strings(strings) => strings,
            Parts::Several(parts) => &parts.3,
            Parts::Bools(_) | Parts::Numbers(_) | Parts::Times(_) => &NO_STRINGS,
        }
    }

    /// Iterates over the types that have values in the set, in ascending order.
    #[inline]
    pub fn classes(&self) -> impl Iterator<Item = Class> {
        [
            (Class::Bool, self.bools().is_empty()),
            (Class::Number, self.numbers().is_empty()),
            (Class::String, self.strings().is_empty()),
            (Class::Time, self.times().is_empty()),
        ]
        .into_iter()
        .filter_map(|(class, is_empty)| (!is_empty).then_some(class))
    }

    /// Returns whether the set is described with patterns. Without patterns, all queries on it are exact.
    pub fn has_patterns(&self) -> bool {
        !self.strings().terms().is_empty()
    }

    /// Returns whether the set is empty. With patterns it may return `false` even though no string matches.
    pub fn is_empty(&self) -> bool {
        self.classes().next().is_none()
    }

    /// Returns whether `value` is in the set. No set contains NaN.
    pub fn contains(&self, value: ValueRef<'_>) -> bool {
        match value {
            ValueRef::Bool(bool) => self.bools().contains(bool),
            ValueRef::Int(int) => self.numbers().contains(Number::from(int)),
            ValueRef::Float(float) => Number::from_f64(float).is_some_and(|number| self.numbers().contains(number)),
            ValueRef::Time(time) => self.times().contains(time),
            ValueRef::String(string) => self.strings().contains(string),
        }
    }

    /// Returns whether `other` is a subset of this set, or `false` if patterns leave this undecided.
    pub fn covers(&self, other: &ValueSet) -> bool {
        self.covers_apart_from_strings(other) && self.strings().covers(other.strings())
    }

    /// Returns whether this set contains every boolean, number and timestamp of `other`.
    pub fn covers_apart_from_strings(&self, other: &ValueSet) -> bool {
        self.bools().combine(other.bools(), |mine, theirs| mine && theirs) == other.bools()
            && self.numbers().0.covers(&other.numbers().0)
            && self.times().0.covers(&other.times().0)
    }

    /// Returns whether the sets share a value, or `true` if patterns leave this undecided.
    pub fn overlaps(&self, other: &ValueSet) -> bool {
        self.overlaps_apart_from_strings(other) || self.strings().overlaps(other.strings())
    }

    /// Returns whether the sets share a boolean, number or timestamp.
    pub fn overlaps_apart_from_strings(&self, other: &ValueSet) -> bool {
        !self.bools().combine(other.bools(), |mine, theirs| mine && theirs).is_empty()
            || self.numbers().0.overlaps(&other.numbers().0)
            || self.times().0.overlaps(&other.times().0)
    }

    /// Returns the union of two sets.
    pub fn union(&self, other: &ValueSet) -> ValueSet {
        ValueSet::union_of(&[self, other])
    }

    /// Returns the union of several sets. This sorts their intervals and compares their patterns pairwise.
    pub fn union_of(sets: &[&ValueSet]) -> ValueSet {
        let no_bools = BoolSet::default();
        ValueSet::from_parts(
            sets.iter().fold(no_bools, |all, set| all.combine(set.bools(), |all, one| all || one)),
            NumberSet(Intervals::union(sets.iter().map(|set| &set.numbers().0))),
            TimeSet(Intervals::union(sets.iter().map(|set| &set.times().0))),
            StringSet::union(sets.iter().map(|set| set.strings())),
        )
    }

    /// Returns the intersection of two sets.
    pub fn intersection(&self, other: &ValueSet) -> ValueSet {
        ValueSet::from_parts(
            self.bools().combine(other.bools(), |mine, theirs| mine && theirs),
            NumberSet(self.numbers().0.intersection(&other.numbers().0)),
            TimeSet(self.times().0.intersection(&other.times().0)),
            self.strings().intersection(other.strings()),
        )
    }

    /// Returns the values of type `class` that are not in the set. Pattern terms multiply, so the result can be large.
    pub fn complement_within(&self, class: Class) -> ValueSet {
        match class {
            Class::Bool => self.bools().combine(BoolSet::default(), |mine, _| !mine).into(),
            Class::Number => NumberSet(self.numbers().0.complement()).into(),
            Class::Time => TimeSet(self.times().0.complement()).into(),
            Class::String => self.strings().complement().into(),
        }
    }
}

/// Returns the points for which the comparison with `operand` is true.
fn compare_on<P: DiscreteOrder>(comparison: Comparison, operand: P) -> Intervals<P> {
    match comparison {
        Comparison::Eq => Intervals::points([operand]),
        Comparison::Ne => Intervals::points([operand]).complement(),
        Comparison::Lt => Intervals::half_open(P::least(), operand),
        Comparison::Le => Intervals::closed(P::least(), &operand),
        Comparison::Gt => Intervals::closed(P::least(), &operand).complement(),
        Comparison::Ge => Intervals::from_start(operand),
    }
}

#[cfg(test)]
mod tests;
