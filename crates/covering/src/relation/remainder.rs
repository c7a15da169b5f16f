//! Subtracts conjunctions from a conjunction, to decide whether they cover it together.
//!
//! A conjunction is a box: one set of values per attribute. Subtracting one box from another leaves at most one box per
//! attribute. For example, TRUE minus `a < 5 AND b < 5` leaves `a >= 5 or absent` and `a < 5 AND (b >= 5 or absent)`.
//! Each conjunction is subtracted in turn from the boxes that the previous ones left, until one box survives them all
//! or none remains.

use crate::relation::pattern::{Found, find_string};
use enroute_filter::{Class, Conjunction, Event, Test, Value, ValueSet};
use std::collections::BTreeMap;

/// The cost of a step with patterns, relative to other steps.
const PATTERN_STEP: usize = 64;

/// The most terms into which the patterns of one attribute may multiply.
const MAX_TERMS: usize = 64;

/// Subtracts conjunctions with a bounded number of steps, because the boxes can multiply exponentially.
pub(crate) struct Subtraction {
    steps_left: usize,
}

/// The result of a subtraction.
pub(crate) enum Remainder {
    Nothing,
    /// One box of the remainder.
    Something(Region),
    /// The subtraction ran out of steps.
    Unknown,
}

/// A box: the allowed values of each constrained attribute.
#[derive(Clone)]
pub(crate) struct Region(BTreeMap<Box<str>, Slot>);

/// The allowed values of one attribute, including absence.
#[derive(Clone)]
struct Slot {
    absent: bool,
    nan: bool,
    set: ValueSet,
}

impl Subtraction {
    /// Creates the budget for one decision, which is enough for any hand-written filter.
    pub(crate) fn new() -> Subtraction {
        Subtraction { steps_left: 4_096 }
    }

    /// Subtracts `others` from `conjunction`. The remainder is overestimated if there are too many patterns.
    pub(crate) fn remainder(&mut self, conjunction: &Conjunction, others: &[Conjunction]) -> Remainder {
        let region = Region::of(conjunction);
        if region.is_empty() { Remainder::Nothing } else { self.subtract(region, others) }
    }

    fn subtract(&mut self, mut region: Region, others: &[Conjunction]) -> Remainder {
        let Some((first, others)) = others.split_first() else { return Remainder::Something(region) };
        let tests: Vec<(&str, Slot)> =
            first.constraints().iter().map(|each| (&**each.attribute(), Slot::of(each.test()))).collect();
        let has_patterns = tests.iter().any(|(attribute, test)| {
            test.set.has_patterns() || region.0.get(*attribute).is_some_and(|slot| slot.set.has_patterns())
        });
        let Some(left) = self.steps_left.checked_sub(if has_patterns { PATTERN_STEP } else { 1 }) else {
            return Remainder::Unknown;
        };
        self.steps_left = left;
        let passes_by = |(attribute, test): &(&str, Slot)| {
            let slot = region.slot(attribute);
            slot.terms_without(test) > MAX_TERMS || slot.intersection(test).is_empty()
        };
        if tests.iter().any(passes_by) {
            return self.subtract(region, others);
        }
        for (attribute, test) in tests {
            let slot = region.slot(attribute);
            let outside = slot.difference(&test);
            if !outside.is_empty() {
                match self.subtract(region.with(attribute, outside), others) {
                    Remainder::Nothing => {}
                    left @ (Remainder::Something(_) | Remainder::Unknown) => return left,
                }
            }
            region = region.with(attribute, slot.intersection(&test));
        }
        Remainder::Nothing
    }
}

impl Region {
    pub(crate) fn of(conjunction: &Conjunction) -> Region {
        let slots = conjunction.constraints().iter();
        Region(slots.map(|constraint| (Box::from(&**constraint.attribute()), Slot::of(constraint.test()))).collect())
    }

    /// Returns whether the box contains no event. `false` may be wrong if the patterns are complex.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.values().any(Slot::is_empty)
    }

    fn slot(&self, attribute: &str) -> Slot {
        self.0.get(attribute).cloned().unwrap_or_else(Slot::anything)
    }

    fn with(&self, attribute: &str, slot: Slot) -> Region {
        let mut region = self.clone();
        region.0.insert(attribute.into(), slot);
        region
    }

    /// Returns an event in the box. With complex patterns the search may fail.
    pub(crate) fn example(&self) -> Option<Event> {
        let mut event = Event::builder();
        for (attribute, slot) in &self.0 {
            if !slot.absent {
                event = event.attribute(&**attribute, slot.example()?);
            }
        }
        event.build().ok()
    }
}

impl Slot {
    fn anything() -> Slot {
        Slot { absent: true, ..Slot::of(&Test::Present) }
    }

    fn of(test: &Test) -> Slot {
        match test {
            Test::Absent => Slot { absent: true, nan: false, set: ValueSet::none() },
            Test::Present => {
                let classes = [Class::Bool, Class::Number, Class::String, Class::Time].map(ValueSet::all_of);
                let set = classes.iter().fold(ValueSet::none(), |all, class| all.union(class));
                Slot { absent: false, nan: true, set }
            }
            Test::In(set) => Slot { absent: false, nan: false, set: set.clone() },
        }
    }

    /// `true` is always correct. `false` may be wrong if the patterns are complex.
    fn is_empty(&self) -> bool {
        if self.absent || self.nan || !self.set.has_patterns() {
            return !self.absent && !self.nan && self.set.is_empty();
        }
        self.set.classes().eq([Class::String]) && matches!(find_string(&[self.set.strings()], &[]), Found::Nothing)
    }

    /// Returns an upper bound on the number of terms in the [difference](Slot::difference).
    fn terms_without(&self, other: &Slot) -> usize {
        let of_complement = other
            .set
            .strings()
            .terms()
            .iter()
            .fold(1_usize, |product, term| product.saturating_mul(1 + term.all_of().len() + term.none_of().len()));
        of_complement.saturating_mul(1 + self.set.strings().terms().len())
    }

    fn intersection(&self, other: &Slot) -> Slot {
        Slot { absent: self.absent && other.absent, nan: self.nan && other.nan, set: self.set.intersection(&other.set) }
    }

    fn difference(&self, other: &Slot) -> Slot {
        let outside = self.set.classes().map(|class| self.set.intersection(&other.set.complement_within(class)));
        Slot {
            absent: self.absent && !other.absent,
            nan: self.nan && !other.nan,
            set: outside.fold(ValueSet::none(), |all, class| all.union(&class)),
        }
    }

    /// Returns one allowed value.
    fn example(&self) -> Option<Value> {
        let bools = [false, true].into_iter().filter(|&value| self.set.bools().contains(value)).map(Value::Bool);
        let numbers = self.set.numbers().intervals().map(|(first, _)| first.to_value().to_value());
        let times = self.set.times().intervals().map(|(first, _)| Value::Time(first));
        let strings =
            std::iter::once_with(|| find_string(&[self.set.strings()], &[])).filter_map(|found| match found {
                Found::String(string) => Some(Value::String(string)),
                Found::Nothing | Found::Undecided => None,
            });
        let nan = self.nan.then_some(Value::Float(f64::NAN));
        bools.chain(numbers).chain(times).chain(strings).chain(nan).next()
    }
}
