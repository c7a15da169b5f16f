//! Thresholds inside quantifiers, as thresholds on one number of the whole array.
//!
//! `ANY(i IN items WHERE i.new AND i.price > 5)` holds exactly if the greatest price of the new items exceeds 5. That
//! [`Extreme`] does not depend on the 5, so an index can compute it once for all such tests. It is never encoded.
//!
//! Each element has a *score*, which passes the threshold exactly if the element matches the body. That is the compared
//! number, or an infinity if the rest of the body decides. `ANY` takes the best score, and `ALL` the worst.

use super::array::{Quantifier, Quantity, has_needle};
use super::cost::ElementCost;
use super::eval::StackValue;
use super::outline::MAX_EXACT_INTEGER;
use super::{ArrayCache, Formula, FormulaTest, Outline, Step};
use crate::{Class, Conjunction, Constraint, Event, Number, Test, ValueSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The most comparisons of one body that are offered as its threshold.
const MAX_THRESHOLDS: usize = 4;

/// A test on an array, as a comparison of an [`Extreme`] with a finite number.
#[derive(Clone, Debug)]
pub struct Threshold {
    extreme: Extreme,
    range: HalfLine,
}

/// The greatest or least score among the elements of an array. It stands for a quantifier without its threshold.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Extreme {
    quantity: Quantity,
    array: Arc<str>,
    needles: Vec<String>,
    operand: Operand,
    /// Whether the numbers above the threshold pass.
    is_upward: bool,
    /// The other conditions in the threshold's alternative of the body.
    rest: Conjunction,
    /// The other alternatives.
    alternatives: Vec<Conjunction>,
    cost: ElementCost,
}

/// The value of an element that is compared with the threshold.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Operand {
    Member(Arc<str>),
    Formula(Formula),
    Inner(Box<Extreme>),
}

/// All numbers on one side of a limit.
#[derive(Clone, Debug)]
struct HalfLine {
    values: ValueSet,
    limit: Number,
    is_upward: bool,
}

/// The progress of computing an [`Extreme`] for one event.
#[derive(Clone, Copy, Debug)]
pub struct Walk {
    /// The extreme of the elements so far.
    value: Number,
    /// The position of the next element, or `None` if the value is final.
    next: Option<usize>,
}

impl FormulaTest {
    /// Returns the ways to read a quantifier as a threshold. Each passes the same events as this test.
    ///
    /// This method is internal to Enroute.
    #[doc(hidden)]
    pub fn thresholds(&self) -> Vec<Threshold> {
        let Some(quantifier) = self.formula().as_quantifier().filter(|_| !cfg!(enroute_small)) else {
            return Vec::new();
        };
        let alternatives = quantifier.body.conjunctions().iter().enumerate();
        let all = alternatives.flat_map(|(place, conjunction)| {
            comparisons(conjunction).map(move |(operand, range, rest)| Threshold {
                extreme: Extreme::new(quantifier, place, operand, range.is_upward, rest),
                range,
            })
        });
        all.take(MAX_THRESHOLDS).collect()
    }
}

/// Returns each comparison of a conjunction with a threshold, together with the other conditions.
fn comparisons(conjunction: &Conjunction) -> impl Iterator<Item = (Operand, HalfLine, Conjunction)> {
    let constraints = conjunction.constraints();
    let tests = conjunction.formulas();
    let on_members = constraints.iter().enumerate().filter_map(move |(place, constraint)| {
        let Test::In(values) = constraint.test() else { return None };
        let range = HalfLine::of(values)?;
        let rest = Conjunction::from_sorted(without(constraints, place)).with_formulas(tests.to_vec());
        Some((Operand::Member(Arc::clone(constraint.attribute())), range, rest))
    });
    let on_formulas = tests.iter().enumerate().flat_map(move |(place, test)| {
        let own = HalfLine::of(test.values()).map(|range| (Operand::Formula(test.formula().clone()), range));
        let inner = test.thresholds().into_iter().map(|it| (Operand::Inner(Box::new(it.extreme)), it.range));
        let rest = move || conjunction.clone().with_formulas(without(tests, place));
        own.into_iter().chain(inner).map(move |(operand, range)| (operand, range, rest()))
    });
    on_members.chain(on_formulas)
}

fn without<T: Clone>(all: &[T], place: usize) -> Vec<T> {
    [&all[..place], &all[place + 1..]].concat()
}

impl HalfLine {
    /// Returns `None` for other sets, and for a limit that an [`Outline`] may not hold exactly.
    fn of(values: &ValueSet) -> Option<HalfLine> {
        let mut intervals = values.numbers().intervals();
        let (Some((least, greatest)), None) = (intervals.next(), intervals.next()) else { return None };
        let is_upward = greatest == Number::MAX;
        let limit = if is_upward { least } else { greatest };
        let is_threshold = (is_upward || least == Number::MIN)
            && limit.to_f64_rounded().abs() < MAX_EXACT_INTEGER
            && values.classes().eq([Class::Number]);
        is_threshold.then(|| HalfLine { values: values.clone(), limit, is_upward })
    }
}

impl Threshold {
    /// Returns the number that is compared.
    pub fn extreme(&self) -> &Extreme {
        &self.extreme
    }

    /// Returns the last number that passes.
    pub fn limit(&self) -> Number {
        self.range.limit
    }

    /// Returns the test as a constraint on an attribute that holds the extreme.
    pub fn constraint(&self, attribute: Arc<str>) -> Constraint {
        Constraint::new(attribute, Test::In(self.range.values.clone()))
    }

    /// Like [`Threshold::constraint`], but returns an [outline](FormulaTest::outline) and its constant.
    pub fn outline(&self, attribute: Arc<str>) -> (Outline, Vec<f64>) {
        let test = FormulaTest::new(Formula { steps: [Step::Attribute(attribute)].into() }, &self.range.values);
        test.and_then(|test| test.outline()).expect("the limit of a half-line is exact as a float")
    }
}

impl Extreme {
    fn new(quantifier: &Quantifier, place: usize, operand: Operand, is_upward: bool, rest: Conjunction) -> Extreme {
        Extreme {
            quantity: quantifier.quantity,
            array: Arc::clone(&quantifier.array),
            needles: quantifier.needles.clone(),
            operand,
            is_upward,
            rest,
            alternatives: without(quantifier.body.conjunctions(), place),
            cost: ElementCost::of(quantifier),
        }
    }

    /// Returns the attribute that holds the array.
    pub fn array(&self) -> &Arc<str> {
        &self.array
    }

    /// Returns a walk that has read no element.
    pub fn start(&self) -> Walk {
        Walk { value: self.infinity(self.quantity == Quantity::All), next: Some(0) }
    }

    /// Returns the finished walk of an array that passes no threshold.
    pub fn failed(&self) -> Walk {
        Walk { value: self.infinity(false), next: None }
    }

    /// Returns whether further elements cannot change the result of any [outline](Threshold::outline) whose constant is
    /// in this range.
    #[inline]
    pub fn is_decided(&self, walk: &Walk, constants: &RangeInclusive<f64>) -> bool {
        // An outline asks only whether the value is less than its constant.
        let value = || walk.value.to_f64_rounded();
        walk.next.is_none()
            || if self.is_maximum() { value() >= *constants.end() } else { value() < *constants.start() }
    }

    /// Reads elements until the walk [is decided](Extreme::is_decided), and returns the [steps](FormulaTest::cost) that
    /// this took, apart from parsing. The event must be [expanded](Event::expanded). If the steps would exceed
    /// `max_steps`, the walk ends with a value that passes every threshold.
    pub fn advance(
        &self,
        walk: &mut Walk,
        event: &Event,
        cache: &mut ArrayCache,
        constants: &RangeInclusive<f64>,
        max_steps: u64,
    ) -> u64 {
        let Some(first) = walk.next else { return 0 };
        let text = event.get(&self.array).and_then(|it| it.as_str()).unwrap_or_default();
        let mut steps = if first == 0 { self.cost.of_search(text.len()) } else { 0 };
        let may_pass = first > 0 || has_needle(&self.needles, text);
        let Some(elements) = may_pass.then(|| cache.elements(event, &self.array, text)).flatten() else {
            *walk = self.failed();
            return steps;
        };
        for (place, element) in elements.iter_mut().enumerate().skip(first) {
            let cost = self.cost.of_element(element.len());
            if steps + cost > max_steps {
                walk.value = self.infinity(true);
                break;
            }
            steps += cost;
            let score = element.open(text).map_or(self.infinity(false), |(event, cache)| self.score(event, cache));
            walk.value = if self.is_maximum() { walk.value.max(score) } else { walk.value.min(score) };
            if self.is_decided(walk, constants) {
                walk.next = Some(place + 1);
                return steps;
            }
        }
        walk.next = None;
        steps
    }

    fn score(&self, element: &Event, cache: &mut ArrayCache) -> Number {
        if self.alternatives.iter().any(|it| it.matches_with(element, cache)) {
            return self.infinity(true);
        }
        let number = match &self.operand {
            _ if !self.rest.matches_with(element, cache) => None,
            Operand::Member(name) => element.get(name).and_then(|value| StackValue::of(value).number()),
            Operand::Formula(formula) => formula.evaluate_borrowed(element, cache).and_then(|value| value.number()),
            Operand::Inner(inner) => {
                // The cost of the outer element includes its arrays.
                let mut walk = inner.start();
                inner.advance(&mut walk, element, cache, &(f64::NEG_INFINITY..=f64::INFINITY), u64::MAX);
                Some(walk.value)
            }
        };
        number.unwrap_or(self.infinity(false))
    }

    fn is_maximum(&self) -> bool {
        self.is_upward == (self.quantity == Quantity::Any)
    }

    /// Returns the score that passes every threshold, or the one that passes none.
    fn infinity(&self, passes: bool) -> Number {
        if passes == self.is_upward { Number::MAX } else { Number::MIN }
    }
}

impl Walk {
    /// Returns the extreme of the elements that have been read.
    pub fn value(&self) -> Number {
        self.value
    }
}
