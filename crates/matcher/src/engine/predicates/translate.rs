//! Translates constraints into the predicates of rows.
//!
//! | the constraint allows | predicate |
//! | --- | --- |
//! | absence, presence | `Absent`, or the code 1 in the presence slot |
//! | bools | a range of bool codes |
//! | one interval of numbers or times | a range of keys |
//! | all numbers or times except an interval | `Outside` a range of keys |
//! | one string | its dictionary code |
//! | several strings or numbers with dictionary codes up to 128 | a mask of those codes |
//! | all strings except one | `NotCodes` with its dictionary code |
//! | one interval of strings | a range of order codes, with a test at the edges if four bytes do not decide |
//! | patterns with literals | `Search` with the number of their [search](crate::engine::text) |
//! | arrays with one given element | `Element` with its dictionary code |
//! | arrays with an element that matches a filter | `Search` with the number of their [quantifier](crate::engine::quantifiers) |
//! | arrays with a threshold that filters vary | an outline or a range of keys, on their [extreme](crate::engine::quantifiers::Extremes) |
//! | anything else | the range of codes that may pass, and a test |
//!
//! [`super::formulas`] describes the translation of formulas.

use super::codes::{Key, code_of, implied_low, is_least_of_code, string_code};
use super::elements::{self, TextBuffer};
use super::formulas::{Evaluation, Promotion};
use super::sets::Sets;
use super::slots::{Aspect, Attribute, Slot, Slots};
use crate::engine::PerPredicate;
use crate::engine::quantifiers::QUANTIFIER;
use crate::engine::rows::{Kind, Predicate};
use enroute_filter::keys::{
    Body, Search, Searched, Threshold, add_bound, is_computed_equality, is_computed_key, searches,
};
use enroute_filter::{Class, Conjunction, Constraint, Event, FormulaTest, Outline, Test, ValueSet};
use smallvec::SmallVec;
use std::sync::Arc;

/// The most values in a set that becomes a mask.
const MAX_MASK_VALUES: usize = 128;

/// How much an entry needs keys from its formulas.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    /// The index is small enough to test all its rows.
    Little,
    Usual,
    /// The entry's other tests would leave too many candidates.
    Crowded,
}

/// A test that is compared with an extreme.
struct Chosen {
    /// Its place among the tests of its conjunction.
    place: usize,
    extreme: u32,
    threshold: Threshold,
}

/// Creates predicates from constraints, and releases the slots, codes and tests that they use.
pub(crate) struct Translator<'a> {
    pub(crate) slots: &'a mut Slots,
    pub(crate) sets: &'a mut Sets,
}

impl Translator<'_> {
    /// Returns the predicate for a constraint, and adds a reference to everything that it uses.
    pub(crate) fn acquire(&mut self, constraint: &Constraint) -> Predicate {
        let set = match constraint.test() {
            Test::Absent => return self.codes(constraint, Aspect::Present, Kind::Absent, 0, 0),
            Test::Present => return self.codes(constraint, Aspect::Present, Kind::Codes, 1, 1),
            Test::In(set) => set,
        };
        let mut classes = set.classes();
        let predicate = match (classes.next(), classes.next()) {
            (Some(Class::Bool), None) => {
                let first = if set.bools().contains(false) { 1 } else { 2 };
                let last = if set.bools().contains(true) { 2 } else { 1 };
                Some(self.codes(constraint, Aspect::Bool, Kind::Codes, first, last))
            }
            (Some(Class::Number), None) => {
                let intervals = set.numbers().intervals();
                let keys = intervals.map(|(first, last)| (Key::of_number(first), Key::of_number(last)));
                self.keys(constraint, Aspect::Number, keys)
            }
            (Some(Class::Time), None) => {
                let intervals = set.times().intervals();
                let keys = intervals.map(|(first, last)| (Key::of_time(first), Key::of_time(last)));
                self.keys(constraint, Aspect::Time, keys)
            }
            (Some(Class::String), None) => Some(self.strings(constraint, set)),
            (None, _) | (Some(_), Some(_)) => None,
        };
        predicate.unwrap_or_else(|| self.tested(constraint, Aspect::Present, 1, 1))
    }

    /// Returns the predicates of a conjunction, and the constants of its outline. The types that its formulas
    /// imply are omitted, unless the entry would have nothing else to be found by.
    pub(crate) fn acquire_all(
        &mut self,
        conjunction: &Conjunction,
        further: &[Search],
        need: Need,
    ) -> (PerPredicate<Predicate>, Vec<f64>) {
        if conjunction.formulas().is_empty() && further.is_empty() {
            return (conjunction.constraints().iter().map(|constraint| self.acquire(constraint)).collect(), Vec::new());
        }
        let bodies: PerPredicate<Option<Body<'_>>> = conjunction.formulas().iter().map(Body::indexed).collect();
        let thresholds = self.thresholds(conjunction, &bodies, further, need);
        let others = conjunction.formulas().iter().zip(bodies).enumerate();
        let others = others.filter(|(place, _)| thresholds.iter().all(|it| it.place != *place)).map(|(_, it)| it);
        let (mut predicates, formulas) = self.acquire_indexed(conjunction, others, further);
        let mut outline = Outline::default();
        let mut constants = Vec::new();
        for Chosen { extreme, threshold, .. } in thresholds {
            let name = Arc::clone(&self.slots.attribute_at(self.sets.extremes.attribute(extreme)).name);
            let (part, more) = threshold.outline(Arc::clone(&name));
            // Another formula is cheaper as the key, because it parses no array.
            if predicates.is_empty() && formulas.is_empty() || need == Need::Crowded {
                predicates.push(self.acquire(&threshold.constraint(name)));
                self.sets.extremes.add_key(extreme, more, self.slots);
            } else {
                outline.and(part);
                constants.extend(more);
            }
        }
        let is_alone = predicates.is_empty();
        let mut tests = Vec::new();
        for test in &formulas {
            let promotion = match is_condition(test) {
                true if !predicates.is_empty() => Promotion::Never,
                true => Promotion::WhenShared,
                false if (need != Need::Little || is_alone && test.is_on_simple_value()) && is_computed_key(test) => {
                    Promotion::Early
                }
                // A test that only excludes some strings would cost every event, and rule out few entries.
                false if !is_alone && test.values().classes().eq([Class::String]) && test.is_on_simple_value() => {
                    Promotion::Never
                }
                // The bound is the key, and costs only the events that have its attribute.
                false if test.formula().required_attribute().is_none() && !test.bounds().is_empty() => Promotion::Never,
                false if need == Need::Crowded && test.formula().is_without_constants() => Promotion::Early,
                false => Promotion::WhenShared,
            };
            let is_key = (is_alone || need == Need::Crowded) && test.formula().is_without_constants()
                || is_computed_equality(test) && self.sets.formulas.is_promoted(test, promotion);
            if !is_key && let Some((part, more)) = test.outline() {
                outline.and(part);
                constants.extend(more);
                continue;
            }
            match self.sets.formulas.acquire(test, promotion, self.slots) {
                Evaluation::Attribute(name) => {
                    predicates.push(self.acquire(&Constraint::new(name, Test::In(test.values().clone()))));
                }
                Evaluation::Test(number) => {
                    let slot = self.sets.formulas.acquire_slot(test.formula(), self.slots);
                    tests.push(Predicate { slot, kind: Kind::Formula, words: [1, 1, number, 0] });
                }
            }
        }
        if predicates.is_empty() {
            predicates = conjunction.constraints().iter().map(|constraint| self.acquire(constraint)).collect();
        }
        if !constants.is_empty() {
            let number = self.sets.formulas.acquire_outline(&outline, self.slots);
            tests.push(Predicate { slot: 0, kind: Kind::Outline, words: [1, 1, number, 0] });
        }
        predicates.extend(tests);
        (predicates, constants)
    }

    /// Returns the tests of a conjunction that become thresholds on extremes. `bodies` has each test's indexed body.
    fn thresholds(
        &mut self,
        conjunction: &Conjunction,
        bodies: &[Option<Body<'_>>],
        further: &[Search],
        need: Need,
    ) -> Vec<Chosen> {
        let tests = conjunction.formulas();
        let is_on_array = |constraint: &Constraint| constraint.attribute().ends_with(Event::ARRAY_SUFFIX);
        if !conjunction.constraints().iter().any(is_on_array) {
            return Vec::new();
        }
        let has_only_arrays = further.is_empty() && conjunction.constraints().iter().all(is_on_array);
        // Without a better key, the body is the key. Its index serves all conditions on the elements in one pass.
        let has_conditions = |body: Body<'_>| body.filter().conjunctions().iter().any(|it| it.constraints().len() > 1);
        if let [Some(only)] = *bodies
            && (has_only_arrays || need == Need::Crowded && has_conditions(only))
        {
            return Vec::new();
        }
        let offers: SmallVec<Vec<Threshold>, 2> = tests.iter().map(FormulaTest::thresholds).collect();
        // Beside a test on another array, such a body is often the rarest key, which its extreme could not be.
        let arrays = conjunction.constraints().iter().filter(|it| is_on_array(it)).count();
        if arrays > 1 && offers.iter().any(Vec::is_empty) && bodies.iter().flatten().copied().any(has_conditions) {
            return Vec::new();
        }
        let may_be_key = need == Need::Crowded || has_only_arrays && offers.iter().all(|it| !it.is_empty());
        // As keys, many different bodies are served better by their index. The work of a key is charged to no filter, so
        // it must be shared.
        let needs_popular = may_be_key && (has_only_arrays || tests.len() > 1 && bodies.iter().any(Option::is_some));
        let Sets { extremes, searches, .. } = self.sets;
        let mut all = Vec::<Chosen>::new();
        for (place, offered) in offers.into_iter().enumerate() {
            // An entry takes one test for each attribute.
            if let Some((extreme, threshold)) =
                extremes.choose(&tests[place], offered, needs_popular, searches, self.slots)
                && all.iter().all(|other| other.extreme != extreme)
            {
                all.push(Chosen { place, extreme, threshold });
            }
        }
        all
    }

    /// Returns the predicates of a conjunction's constraints, and of the memberships and searches among its `own_tests`.
    /// Each of those comes with its indexed body. Also returns the tests that remain.
    fn acquire_indexed<'t>(
        &mut self,
        conjunction: &Conjunction,
        own_tests: impl Iterator<Item = (&'t FormulaTest, Option<Body<'t>>)>,
        further: &[Search],
    ) -> (PerPredicate<Predicate>, Vec<FormulaTest>) {
        let mut predicates = PerPredicate::new();
        let mut arrays = Vec::new();
        let mut formulas = Vec::new();
        let mut undecided = Vec::new();
        let mut tests = PerPredicate::new();
        for (test, body) in own_tests {
            match body {
                Some(body) => predicates.push(self.quantifier(test, body.array())),
                None => tests.push(test),
            }
        }
        let (own_searches, searched) = searches(tests.iter().copied());
        for (test, searched) in tests.into_iter().zip(searched) {
            match searched {
                Searched::Fully => {}
                Searched::Partly => undecided.push(test),
                Searched::No if let Some((array, predicate)) = self.element(test) => {
                    arrays.push(array);
                    predicates.push(predicate);
                }
                Searched::No => formulas.push(test),
            }
        }
        // A membership is a better key than the substrings that other tests imply for its array.
        let bounds = formulas.iter().flat_map(|test| test.bounds());
        let bounds: Vec<_> = bounds.filter(|bound| is_key(bound) && !arrays.contains(&bound.attribute())).collect();
        let is_bounded = |constraint: &&Constraint| bounds.iter().any(|it| it.attribute() == constraint.attribute());
        let mut has_bounded = false;
        for constraint in conjunction.own_constraints() {
            if is_bounded(&constraint) { has_bounded = true } else { predicates.push(self.acquire(constraint)) }
        }
        // Bounds have to be intersected only where an attribute has several conditions.
        let is_repeated = |at: usize| bounds[..at].iter().any(|it| it.attribute() == bounds[at].attribute());
        if !has_bounded && !(0..bounds.len()).any(is_repeated) {
            predicates.extend(bounds.iter().map(|it| self.acquire(it)));
        } else {
            predicates
                .extend(conjunction.with_bounds().constraints().iter().filter(is_bounded).map(|it| self.acquire(it)));
        }
        for search in own_searches.into_iter().chain(further.iter().cloned()) {
            let predicate = self.search(search);
            // A constraint may have given the same search.
            if predicates.contains(&predicate) { _ = self.release(&predicate) } else { predicates.push(predicate) }
        }
        let mut remaining = with_derived_bounds(&formulas);
        remaining.extend(undecided.into_iter().cloned());
        (predicates, remaining)
    }

    fn search(&mut self, search: Search) -> Predicate {
        let slot = self.slots.acquire(&search.attribute, Aspect::Present);
        let number = self.sets.searches.acquire(search, self.slots[slot].attribute, self.slots);
        Predicate { slot, kind: Kind::Search, words: [1, 1, number, 0] }
    }

    fn quantifier(&mut self, test: &FormulaTest, array: &Arc<str>) -> Predicate {
        let slot = self.slots.acquire(array, Aspect::Present);
        let Sets { quantifiers, searches, .. } = self.sets;
        let number = quantifiers.acquire(test, self.slots[slot].attribute, searches, self.slots);
        Predicate { slot, kind: Kind::Search, words: [1, 1, number | QUANTIFIER, 0] }
    }

    /// Returns the array and the predicate of a membership test. Returns `None` and changes nothing for other tests.
    fn element<'t>(&mut self, test: &'t FormulaTest) -> Option<(&'t Arc<str>, Predicate)> {
        let (array, value) = test.membership()?;
        let mut buffer = TextBuffer::default();
        let text = elements::text_of(value.as_ref(), &mut buffer)?;
        let slot = self.slots.acquire(array, Aspect::Element);
        let code = self.slots.acquire_word(slot, text);
        Some((array, Predicate { slot, kind: Kind::Element, words: [code, code, 0, 0] }))
    }

    fn codes(&mut self, constraint: &Constraint, aspect: Aspect, kind: Kind, first: u32, last: u32) -> Predicate {
        let slot = self.slots.acquire(constraint.attribute(), aspect);
        Predicate { slot, kind, words: [first, last, 0, 0] }
    }

    /// Returns a predicate that needs a full test, because codes alone cannot decide it.
    fn tested(&mut self, constraint: &Constraint, aspect: Aspect, first: u32, last: u32) -> Predicate {
        let slot = self.slots.acquire(constraint.attribute(), aspect);
        let test = self.sets.acquire(constraint, self.slots);
        Predicate { slot, kind: Kind::Test, words: [first, last, test, 0] }
    }

    fn keys(
        &mut self,
        constraint: &Constraint,
        aspect: Aspect,
        intervals: impl ExactSizeIterator<Item = (Key, Key)>,
    ) -> Option<Predicate> {
        let intervals: SmallVec<(Key, Key), 2> = intervals.collect();
        let (least, greatest) = (intervals[0].0, intervals[intervals.len() - 1].1);
        // The earliest time has no exact key, but as a lower bound it excludes nothing.
        let starts_exactly = least.is_exact || is_least_time(constraint);
        let is_exact =
            |&(first, last): &(Key, Key)| (first.is_exact || first == least && starts_exactly) && last.is_exact;
        if let [(first, last)] = intervals[..]
            && intervals.iter().all(is_exact)
        {
            return Some(self.interval(constraint, aspect, if first.is_exact { first.bits } else { 0 }, last.bits));
        }
        let is_number = |&(first, last): &(Key, Key)| first == last && first.is_exact && aspect == Aspect::Number;
        if intervals.len() <= MAX_MASK_VALUES && intervals.iter().all(is_number) {
            let words = intervals.iter().map(|(key, _)| key.bits.to_le_bytes());
            if let Some(predicate) = self.words(constraint, Aspect::Numeral, words) {
                return Some(predicate);
            }
        }
        if intervals.len() > 2 || !intervals.iter().all(is_exact) || !is_whole_line(constraint) {
            return Some(self.tested(constraint, aspect, code_of(least.bits), code_of(greatest.bits)));
        }
        let slot = self.slots.acquire(constraint.attribute(), aspect);
        let (up_to, from) = (intervals[0].1.bits, intervals[1].0.bits);
        let words = [code_of(up_to), code_of(from), up_to as u32, from as u32];
        Some(Predicate { slot, kind: Kind::Outside, words })
    }

    fn interval(&mut self, constraint: &Constraint, aspect: Aspect, first: u64, last: u64) -> Predicate {
        let slot = self.slots.acquire(constraint.attribute(), aspect);
        let is_implied = |key: u64| key as u32 == implied_low(code_of(key));
        let kind = if is_implied(first) && is_implied(last) { Kind::Keys } else { Kind::KeysWithLows };
        let lows = if kind == Kind::Keys { [0, 0] } else { [first as u32, last as u32] };
        Predicate { slot, kind, words: [code_of(first), code_of(last), lows[0], lows[1]] }
    }

    fn strings(&mut self, constraint: &Constraint, set: &ValueSet) -> Predicate {
        if set.has_patterns() {
            if let Some(search) = Search::of_constraint(constraint.attribute(), set) {
                return self.search(search);
            }
            return self.tested(constraint, Aspect::Order, 1, u32::MAX);
        }
        let is_point = |(first, end): (&str, Option<&str>)| {
            end.is_some_and(|end| end.strip_prefix(first).is_some_and(|rest| rest == "\0"))
        };
        let intervals = set.strings().intervals();
        if intervals.len() <= MAX_MASK_VALUES && set.strings().intervals().all(is_point) {
            let words = set.strings().intervals().map(|(first, _)| first.as_bytes());
            if let Some(predicate) = self.words(constraint, Aspect::Word, words) {
                return predicate;
            }
        }
        let mut intervals = set.strings().intervals();
        match (intervals.next(), intervals.next(), intervals.next()) {
            (Some((first, end)), None, None) => self.string_interval(constraint, first, end),
            (Some(("", Some(hole))), Some((after, None)), None) if is_point((hole, Some(after))) => {
                let slot = self.slots.acquire(constraint.attribute(), Aspect::Word);
                let code = self.slots.acquire_word(slot, hole.as_bytes());
                Predicate { slot, kind: Kind::NotCodes, words: [code, code, 0, 0] }
            }
            (first, ..) => {
                let first = first.map_or(1, |(first, _)| string_code(first));
                let last = set.strings().intervals().last().and_then(|(_, end)| end);
                self.tested(constraint, Aspect::Order, first, last.map_or(u32::MAX, string_code))
            }
        }
    }

    fn string_interval(&mut self, constraint: &Constraint, first: &str, end: Option<&str>) -> Predicate {
        let first_code = string_code(first);
        let is_first_sharp = is_least_of_code(first);
        let (last_code, is_last_sharp) = match end {
            None => (u32::MAX, true),
            Some(end) if is_least_of_code(end) => (string_code(end) - 1, true),
            Some(end) => (string_code(end), false),
        };
        if is_first_sharp && is_last_sharp {
            return self.codes(constraint, Aspect::Order, Kind::Codes, first_code, last_code);
        }
        Predicate { kind: Kind::Edges, ..self.tested(constraint, Aspect::Order, first_code, last_code) }
    }

    /// Returns a predicate for a set of dictionary values. Returns `None` and changes nothing if their codes do not fit
    /// in a mask.
    fn words(
        &mut self,
        constraint: &Constraint,
        aspect: Aspect,
        words: impl Iterator<Item = impl AsRef<[u8]>>,
    ) -> Option<Predicate> {
        let slot = self.slots.acquire(constraint.attribute(), aspect);
        let codes: SmallVec<u32, 8> = words.map(|word| self.slots.acquire_word(slot, word.as_ref())).collect();
        if let [code] = codes[..] {
            return Some(Predicate { slot, kind: Kind::Codes, words: [code, code, 0, 0] });
        }
        let greatest = codes.iter().copied().max().unwrap_or(0);
        if greatest <= 128 {
            let mut words = [0; 4];
            for code in &codes {
                words[(code - 1) as usize / 32] |= 1 << ((code - 1) % 32);
            }
            let kind = if greatest <= 64 { Kind::Mask } else { Kind::WideMask };
            return Some(Predicate { slot, kind, words });
        }
        for &code in &codes {
            self.slots.release_word(slot, code);
        }
        self.slots.release(slot);
        None
    }

    /// Drops the references that a predicate holds. Returns its slot if that is now unused.
    pub(crate) fn release(&mut self, predicate: &Predicate) -> Option<u32> {
        if predicate.kind == Kind::Outline {
            let Sets { formulas, extremes, searches, .. } = self.sets;
            formulas.release_outline(predicate.words[2], self.slots, |it, slots| {
                extremes.remove_if_unused(it, searches, slots)
            });
            return None;
        }
        let Slot { attribute, aspect, .. } = self.slots[predicate.slot];
        let slot = predicate.slot;
        if matches!(aspect, Aspect::Word | Aspect::Numeral | Aspect::Element) {
            match predicate.kind {
                Kind::Codes | Kind::NotCodes | Kind::Element => self.slots.release_word(slot, predicate.first()),
                Kind::Mask | Kind::WideMask => {
                    for code in predicate.codes() {
                        self.slots.release_word(slot, code);
                    }
                }
                Kind::Keys
                | Kind::KeysWithLows
                | Kind::Outside
                | Kind::Edges
                | Kind::Test
                | Kind::Absent
                | Kind::Formula
                | Kind::Search
                | Kind::Outline => {}
            }
        }
        if predicate.kind == Kind::Search {
            self.sets.release_search(predicate.words[2]);
        }
        let Attribute { formula, extreme, .. } = *self.slots.attribute_at(attribute);
        let is_last = self.slots.release(slot);
        if is_last {
            self.sets.formulas.forget_slot(slot);
        }
        if predicate.kind == Kind::Formula {
            self.sets.formulas.release_test(predicate.words[2], self.slots);
        } else if let Some(formula) = formula {
            self.sets.formulas.release(formula, self.slots);
        }
        if let Some(test) = predicate.test() {
            self.sets.release(test, self.slots);
        }
        if let Some(extreme) = extreme {
            self.sets.extremes.remove_key(extreme, &mut self.sets.searches, self.slots);
        }
        is_last.then_some(slot)
    }
}

/// Returns whether a bound that a formula implies can serve as a key. The intervals of a longitude cannot, because
/// together they span all numbers.
fn is_key(bound: &Constraint) -> bool {
    !is_whole_line(bound)
}

/// Returns the bounds that tests imply for computed values, and then the tests. Each formula occurs once.
fn with_derived_bounds(tests: &[&FormulaTest]) -> Vec<FormulaTest> {
    let mut all: Vec<FormulaTest> = tests.iter().copied().cloned().collect();
    for bound in tests.iter().flat_map(|test| test.derived_bounds()) {
        add_bound(&mut all, bound);
    }
    all.rotate_left(tests.len());
    all
}

/// Returns whether the test is a truth value computed from an array or with a literal, such as a regular expression. As
/// an attribute, it would cost every event much and narrow down little.
fn is_condition(test: &FormulaTest) -> bool {
    let reads_array = test.formula().attributes().any(|name| name.ends_with("[]"));
    test.values().classes().eq([Class::Bool]) && (reads_array || !test.formula().is_without_constants())
}

/// Returns whether a set of times starts at the earliest possible time.
fn is_least_time(constraint: &Constraint) -> bool {
    match constraint.test() {
        Test::Absent | Test::Present => false,
        Test::In(set) => set.times().intervals().next().is_some_and(|(first, _)| first.0 == i64::MIN),
    }
}

/// Returns whether a set of numbers or times includes both the least and the greatest value of its type.
fn is_whole_line(constraint: &Constraint) -> bool {
    let Test::In(set) = constraint.test() else { return false };
    let mut numbers = set.numbers().intervals();
    let mut times = set.times().intervals();
    match (numbers.next(), numbers.last(), times.next(), times.last()) {
        (Some((first, _)), Some((_, last)), None, None) => {
            (first, last) == (enroute_filter::Number::MIN, enroute_filter::Number::MAX)
        }
        (None, None, Some((first, _)), Some((_, last))) => first.0 == i64::MIN && last.0 == i64::MAX,
        _ => false,
    }
}
