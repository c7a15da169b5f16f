//! Evaluates the expression tests of other brokers and leaves, within limits that do not depend on their good conduct.
//!
//! A test that exceeds a limit counts as passed. The event is then forwarded, and the subscriber's broker applies the
//! exact filter, so the limits cost traffic and never lose an event. Work is counted in the steps of
//! [`FormulaTest::cost`], which are an upper estimate of about 10 ns each.
//!
//! 1. A test whose cost does not depend on the event, such as `a > b + 30`, goes into a matcher, which evaluates many
//!    similar tests together. These tests cost at most [`MAX_INDEXED_STEPS`] in all. A polygon does not, because its
//!    bounding box already selects the candidates.
//! 2. Every other test is evaluated only if the rest of its conjunction matches. It is charged for the strings and
//!    arrays that it reads, up to [`MAX_STEPS_PER_EVENT`] for all tests.
//! 3. The tests of rule 2 weigh at most [`MAX_HELD_WEIGHT`], which limits the memory of compiled regular expressions.
//! 4. Up to [`MAX_SIMPLE_VALUES`] values such as `LOWER(text)` or `point[0]` are computed at most once per event. A test
//!    of such a value, or a bound that another test implies for it, then costs what a constraint on an attribute does,
//!    and goes into a matcher. The other tests of its conjunction fall under rule 2.
//! 5. A conjunction whose only test is `'text' IN array` goes into a matcher, which looks up each element once.

use crate::envelope::{and_tests, as_written, has_tests, marked_tests, plain_part};
use enroute_filter::{ArrayCache, Conjunction, Constraint, Event, Filter, Formula, FormulaTest, Value, ValueRef};
use enroute_matcher::{Enindex, Owner, Scratch, SubscriptionId};
use enroute_tables::Pages;
use std::collections::BTreeMap;
use std::sync::Arc;

const MAX_INDEXED_STEPS: u64 = 250_000;
const MAX_STEPS_PER_EVENT: u64 = 1_000_000;
/// Enough for about 100,000 array tests, or 2,000 of the largest regular expressions.
const MAX_HELD_WEIGHT: u64 = 1 << 30;
/// A matcher indexes this many computed values.
const MAX_SIMPLE_VALUES: usize = 16;
/// The weight of the tests that are decoded for one replay or trace.
const MAX_REQUEST_WEIGHT: u64 = 1 << 26;
/// The steps that are charged for reaching a test, apart from evaluating it.
const STEPS_PER_TEST: u64 = 10;

/// A test with its cost, which takes longer to estimate than many tests take to evaluate.
#[derive(Debug, PartialEq, Eq)]
struct CostedTest {
    test: FormulaTest,
    /// The cost without any input.
    fixed: u64,
    /// The cost for 1 KiB of input, which also grows with the memory that the test takes.
    weight: u64,
}

impl CostedTest {
    fn new(test: FormulaTest) -> CostedTest {
        CostedTest { fixed: test.cost(0), weight: test.cost(1 << 10), test }
    }

    /// Whether the test is of the kind that rule 1 describes.
    fn suits_matcher(&self) -> bool {
        self.weight == self.fixed && (self.test.outline().is_some() || self.test.bounds().is_empty())
    }

    /// The steps for measuring the test's input in an event, and those for evaluating it.
    fn steps_for(&self, event: &Event) -> (u64, u64) {
        if self.weight == self.fixed {
            return (0, self.fixed);
        }
        let event = event.expanded();
        let length = |name: &Arc<str>| match event.get(name) {
            Some(ValueRef::String(text)) => text.len(),
            _ => 0,
        };
        let attributes = self.test.formula().attributes();
        let (names, bytes) = attributes.fold((0, 0), |(n, bytes), name| (n + 1, bytes + length(name)));
        // `EXISTS a.*` names no attribute, and may read all of them.
        let bytes = if names == 0 { event.as_bytes().len() - event.payload().len() } else { bytes };
        (names, self.fixed + (self.weight - self.fixed).saturating_mul(bytes as u64).div_ceil(1 << 10))
    }
}

/// Takes tests until they have used up `room`. The remaining ones are not decoded.
fn take_within(mut tests: impl Iterator<Item = FormulaTest>, room: &mut u64) -> Vec<CostedTest> {
    let mut taken = Vec::new();
    while *room > 0
        && let Some(test) = tests.next().map(CostedTest::new)
    {
        *room = room.saturating_sub(test.weight);
        taken.push(test);
    }
    taken
}

/// A peer can also send a test without a mark, so both forms count.
fn all_tests(conjunction: &Conjunction) -> impl Iterator<Item = FormulaTest> {
    conjunction.formulas().iter().cloned().chain(marked_tests(conjunction))
}

/// The work that is left for one event.
struct Evaluation<'a> {
    event: &'a Event,
    steps: u64,
    arrays: ArrayCache,
}

impl<'a> Evaluation<'a> {
    fn new(event: &'a Event) -> Evaluation<'a> {
        Evaluation { event, steps: MAX_STEPS_PER_EVENT, arrays: ArrayCache::default() }
    }

    /// Charges one evaluation of a test. Returns false if too little is left for it.
    fn charge(&mut self, test: &CostedTest) -> bool {
        if self.steps < STEPS_PER_TEST {
            return false;
        }
        let (measuring, cost) = test.steps_for(self.event);
        // Finding the cost is work too, even if the test is then skipped.
        self.steps = self.steps.saturating_sub(STEPS_PER_TEST + measuring);
        let left = self.steps.checked_sub(cost);
        self.steps = left.unwrap_or(self.steps);
        left.is_some()
    }

    /// Returns false if the event is known to fail one of the tests.
    fn may_pass(&mut self, tests: &[CostedTest]) -> bool {
        tests.iter().all(|it| !self.charge(it) || it.test.matches_with(self.event, &mut self.arrays))
    }
}

/// A matcher for the filters of peers that have expression tests. It takes no memory while there are none.
#[derive(Default)]
pub(crate) struct PeerIndex(Option<Box<Contents>>);

#[derive(Default)]
struct Contents {
    /// The conjunctions without and with simple values. In one matcher, the tests of rule 1 could take all places for
    /// computed values, and a simple value would then be computed for each of its tests.
    matchers: [(Enindex, Scratch); 2],
    values: SimpleValues,
    candidates: Vec<SubscriptionId>,
    /// The conjunctions, by their ids in the matcher.
    entries: Pages<Option<Entry>>,
    /// The conjunctions of each filter.
    filters: BTreeMap<SubscriptionId, Vec<SubscriptionId>>,
    indexed_steps: u64,
    held_weight: u64,
    /// The number of entries that are widened.
    widened: usize,
    /// The number of entries of each owner.
    owners: BTreeMap<Owner, usize>,
}

struct Entry {
    owner: Owner,
    /// The simple values that it is indexed by.
    values: Vec<Formula>,
    /// The cost of its tests under rule 1.
    indexed_steps: u64,
    /// Its tests under rule 2.
    tests: Vec<CostedTest>,
    /// Whether rule 3 has cost it a test.
    is_widened: bool,
}

impl Contents {
    fn insert(&mut self, owner: Owner, conjunction: &Conjunction) -> SubscriptionId {
        let mut plain = plain_part(conjunction);
        // Decoding compiles regular expressions. That is wasted if there is no room, and their literals are known.
        let is_widened = self.held_weight >= MAX_HELD_WEIGHT && plain.has_patterns() && has_tests(conjunction);
        let mut tests: Vec<FormulaTest> = if is_widened { Vec::new() } else { all_tests(conjunction).collect() };
        if matches!(&tests[..], [only] if matches!(only.membership(), Some((_, Value::String(_))))) {
            plain = as_written(&plain, std::mem::take(&mut tests));
        }
        let (mut indexed, values) = self.values.acquire(&tests);
        let mut entry = Entry { owner, values, indexed_steps: 0, tests: Vec::new(), is_widened };
        for costed in tests.into_iter().map(CostedTest::new) {
            let weight = costed.weight;
            if entry.values.is_empty() && self.indexed_steps + weight <= MAX_INDEXED_STEPS && costed.suits_matcher() {
                self.indexed_steps += weight;
                entry.indexed_steps += weight;
                indexed.push(costed.test);
            } else if self.held_weight < MAX_HELD_WEIGHT && !indexed.contains(&costed.test) {
                self.held_weight += weight;
                // Most entries have one test, and room for four would double their memory.
                entry.tests.reserve_exact(1);
                entry.tests.push(costed);
            } else {
                entry.is_widened |= !indexed.contains(&costed.test);
            }
        }
        self.widened += usize::from(entry.is_widened);
        *self.owners.entry(owner).or_default() += 1;
        let id = SubscriptionId(self.entries.insert(None).into());
        self.matcher_of(&entry).insert(id, owner, &and_tests(plain, indexed).into());
        self.entries[id.0 as u32] = Some(entry);
        id
    }

    fn remove(&mut self, id: SubscriptionId) {
        if let Some(entry) = self.entries[id.0 as u32].take() {
            self.entries.vacate(id.0 as u32);
            self.matcher_of(&entry).remove(id);
            self.values.release(&entry.values);
            self.widened -= usize::from(entry.is_widened);
            uncount(&mut self.owners, &entry.owner);
            self.indexed_steps -= entry.indexed_steps;
            self.held_weight -= entry.tests.iter().map(|test| test.weight).sum::<u64>();
        }
    }

    fn matcher_of(&mut self, entry: &Entry) -> &mut Enindex {
        &mut self.matchers[usize::from(!entry.values.is_empty())].0
    }

    fn add_owners(&mut self, event: &Event, owners: &mut Vec<Owner>) {
        let mut evaluation = Evaluation::new(event);
        // One match for each owner is enough, however many candidates are left.
        let mut missing = self.owners.len() - owners.iter().filter(|it| self.owners.contains_key(it)).count();
        for (matcher, scratch) in self.matchers.iter_mut().filter(|(matcher, _)| !matcher.is_empty()) {
            if missing == 0 {
                return;
            }
            matcher.matches(event, scratch, &mut self.candidates);
            for entry in self.candidates.iter().filter_map(|id| self.entries[id.0 as u32].as_ref()) {
                if let Err(place) = owners.binary_search(&entry.owner)
                    && evaluation.may_pass(&entry.tests)
                {
                    owners.insert(place, entry.owner);
                    missing -= 1;
                    if missing == 0 {
                        return;
                    }
                }
            }
        }
    }
}

/// The simple values of rule 4, each with the number of conjunctions that are indexed by it.
#[derive(Default)]
struct SimpleValues(BTreeMap<Formula, usize>);

impl SimpleValues {
    /// Returns one bound for each simple value that the tests read and that is within the limit, and counts its use.
    /// Also returns those values, which all conjunctions share.
    fn acquire(&mut self, tests: &[FormulaTest]) -> (Vec<FormulaTest>, Vec<Formula>) {
        let (mut bounds, mut values) = (Vec::new(), Vec::new());
        for bound in tests.iter().flat_map(FormulaTest::simple_bounds) {
            let has_room = self.0.len() < MAX_SIMPLE_VALUES || self.0.contains_key(bound.formula());
            if has_room && !values.contains(bound.formula()) {
                let uses = self.0.entry(bound.formula().clone());
                values.push(uses.key().clone());
                *uses.or_default() += 1;
                bounds.push(bound);
            }
        }
        (bounds, values)
    }

    fn release(&mut self, values: &[Formula]) {
        for value in values {
            uncount(&mut self.0, value);
        }
    }
}

fn uncount<K: Ord + Clone>(counts: &mut BTreeMap<K, usize>, key: &K) {
    match counts.get_mut(key) {
        Some(uses @ 2..) => *uses -= 1,
        Some(_) | None => _ = counts.remove(key),
    }
}

impl PeerIndex {
    /// The number of filters.
    pub(crate) fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |contents| contents.filters.len())
    }

    /// The number of conjunctions whose tests were not all kept.
    pub(crate) fn widened(&self) -> usize {
        self.0.as_ref().map_or(0, |contents| contents.widened)
    }

    /// Adds a filter under a new id.
    pub(crate) fn insert(&mut self, id: SubscriptionId, owner: Owner, conjunctions: &[Conjunction]) {
        let contents = self.0.get_or_insert_default();
        let entries = conjunctions.iter().map(|conjunction| contents.insert(owner, conjunction)).collect();
        contents.filters.insert(id, entries);
    }

    /// Removes a filter, if it is here.
    pub(crate) fn remove(&mut self, id: SubscriptionId) {
        let Some(contents) = &mut self.0 else { return };
        for entry in contents.filters.remove(&id).unwrap_or_default() {
            contents.remove(entry);
        }
        if contents.filters.is_empty() {
            self.0 = None;
        }
    }

    /// Adds the owners of the filters that may match an event to a sorted list of distinct owners.
    #[inline]
    pub(crate) fn add_owners(&mut self, event: &Event, owners: &mut Vec<Owner>) {
        if let Some(contents) = &mut self.0 {
            contents.add_owners(event, owners);
        }
    }
}

/// The filter of one replay or feed that a peer has requested.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct PeerFilter {
    /// The filter as it was requested.
    pub(crate) requested: Arc<Filter>,
    /// For each conjunction, the part that is always evaluated and the tests that count against the limit.
    conjunctions: Vec<(Conjunction, Vec<CostedTest>)>,
}

impl PeerFilter {
    pub(crate) fn new(requested: Arc<Filter>) -> PeerFilter {
        let mut room = MAX_REQUEST_WEIGHT;
        let split = |conjunction: &Conjunction| {
            if !has_tests(conjunction) {
                (conjunction.clone(), Vec::new())
            } else if conjunction.encoding() < 3 {
                // Release 0.1.1 does not match the response again, so the tests that it can send must be exact. The
                // limits of a filter bound their cost.
                let exact = and_tests(plain_part(conjunction), conjunction.formulas().iter().cloned());
                (exact, take_within(marked_tests(conjunction), &mut room))
            } else {
                (plain_part(conjunction), take_within(all_tests(conjunction), &mut room))
            }
        };
        let conjunctions = requested.conjunctions().iter().map(split).collect();
        PeerFilter { requested, conjunctions }
    }

    /// A filter of this broker, which is evaluated without limits.
    pub(crate) fn exact(filter: &Arc<Filter>) -> PeerFilter {
        let conjunctions = filter.conjunctions().iter().map(|conjunction| (conjunction.clone(), Vec::new())).collect();
        PeerFilter { requested: filter.clone(), conjunctions }
    }

    /// For each conjunction, constraints that all its matches satisfy. They include the bounds of its tests.
    pub(crate) fn necessary_constraints(&self) -> impl Iterator<Item = Vec<Constraint>> {
        self.conjunctions.iter().map(|(exact, tests)| {
            let bounds = exact.formulas().iter().chain(tests.iter().map(|it| &it.test)).flat_map(FormulaTest::bounds);
            exact.constraints().iter().cloned().chain(bounds).collect()
        })
    }

    /// Returns false if the event is known not to match.
    pub(crate) fn may_match(&self, event: &Event) -> bool {
        let mut evaluation = Evaluation::new(event);
        self.conjunctions.iter().any(|(exact, tests)| exact.matches(event) && evaluation.may_pass(tests))
    }
}

/// Restores the tests of announced conjunctions for the trace of one event.
pub(crate) struct TestRestorer<'a> {
    evaluation: Evaluation<'a>,
    room: u64,
}

impl<'a> TestRestorer<'a> {
    pub(crate) fn new(event: &'a Event) -> TestRestorer<'a> {
        TestRestorer { evaluation: Evaluation::new(event), room: MAX_REQUEST_WEIGHT }
    }

    /// Returns the conjunction without marks, and with those of its tests that the limits allow to be evaluated.
    pub(crate) fn restore(&mut self, announced: Conjunction) -> Conjunction {
        if !has_tests(&announced) {
            return announced;
        }
        let tests = take_within(all_tests(&announced), &mut self.room);
        as_written(&announced, tests.into_iter().filter(|it| self.evaluation.charge(it)).map(|it| it.test).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::envelope::{for_request, with_marks};
    use enroute_testkit::{Random, clustered, seed};

    fn conjunction(text: &str) -> Conjunction {
        Filter::parse(text).expect("a filter").conjunctions()[0].clone()
    }

    /// An index in which each conjunction has its position as id and owner.
    fn index_of(conjunctions: impl IntoIterator<Item = Conjunction>) -> PeerIndex {
        let mut index = PeerIndex::default();
        for (number, conjunction) in (0..).zip(conjunctions) {
            index.insert(SubscriptionId(number), Owner(number), &[conjunction]);
        }
        index
    }

    fn owners(index: &mut PeerIndex, event: &Event) -> Vec<Owner> {
        let mut owners = Vec::new();
        index.add_owners(event, &mut owners);
        owners
    }

    fn text_event(letters: usize) -> Event {
        Event::builder().attribute("text", "a".repeat(letters)).build().expect("an event")
    }

    #[test]
    fn tests_beyond_the_work_for_one_event_count_as_passed_with_or_without_marks() {
        let exact: Vec<_> = (0..200).map(|number| conjunction(&format!("LOWER(UPPER(text)) = 'b{number}'"))).collect();
        for mut index in [index_of(exact.iter().map(with_marks)), index_of(exact.clone())] {
            assert_eq!(owners(&mut index, &text_event(10)), []);
            let evaluated = 200 - owners(&mut index, &text_event(60_000)).len() as u64;
            assert!(evaluated > 0 && evaluated * exact[0].formulas()[0].cost(60_000) <= MAX_STEPS_PER_EVENT);
        }
    }

    #[test]
    fn an_expensive_test_does_not_widen_cheap_ones() {
        let texts = ["text MATCHES '(a|b)*c[a-z]{30}'", "LOWER(UPPER(text)) = 'b'"];
        let mut index = index_of(texts.map(|text| with_marks(&conjunction(text))));
        assert_eq!(owners(&mut index, &text_event(10)), []);
        assert_eq!(owners(&mut index, &text_event(60_000)), [Owner(0)]);
    }

    #[test]
    fn the_matcher_takes_a_limited_number_of_steps_and_the_rest_stays_exact() {
        let sum = " + a * b".repeat(100);
        let mut index = index_of((1..=700).map(|number| with_marks(&conjunction(&format!("a{sum} > {number}")))));
        let contents = index.0.as_ref().expect("there are filters");
        assert!(contents.indexed_steps <= MAX_INDEXED_STEPS && contents.held_weight > 0);
        let event = Event::builder().attribute("a", 690).attribute("b", 0).build().expect("an event");
        assert_eq!(owners(&mut index, &event), (0..689).map(Owner).collect::<Vec<_>>());
        for number in 1..700 {
            index.remove(SubscriptionId(number));
        }
        assert_eq!(index.0.as_ref().map(|contents| (contents.held_weight, contents.entries.len())), Some((0, 1)));
    }

    #[test]
    fn tests_beyond_the_held_weight_are_not_kept() {
        let marked = with_marks(&conjunction("LOWER(UPPER(text)) = 'b'"));
        let mut index = index_of([marked.clone()]);
        index.0.as_mut().expect("there is a filter").held_weight = MAX_HELD_WEIGHT;
        index.insert(SubscriptionId(1), Owner(1), &[marked]);
        assert_eq!(owners(&mut index, &text_event(1)), [Owner(1)]);
        assert_eq!(index.widened(), 1);
        index.remove(SubscriptionId(1));
        assert_eq!(index.widened(), 0);
    }

    #[test]
    fn tests_of_simple_values_are_not_charged_one_by_one() {
        for shape in ["text ILIKE '%W#X%'", "text MATCHES '(?i).*w#x.*'"] {
            let marked = |number: u64| with_marks(&conjunction(&shape.replace('#', &number.to_string())));
            let mut index = index_of((0..500).map(marked));
            let event = Event::builder().attribute("text", "a".repeat(60_000) + "w77X").build().expect("an event");
            assert_eq!(owners(&mut index, &event), [Owner(77)], "{shape}");
        }
    }

    #[test]
    fn memberships_are_exact_without_being_held() {
        let mut index = index_of((0..50).map(|number| with_marks(&conjunction(&format!("'u{number}' IN tags")))));
        let event = Event::builder().attribute("tags[]", r#"["u7",["u8"]]"#).build().expect("an event");
        assert_eq!(owners(&mut index, &event), [Owner(7)]);
        assert_eq!(index.0.map(|contents| contents.held_weight), Some(0));
    }

    #[test]
    fn simple_values_are_limited_and_the_rest_stays_exact() {
        let mut index = index_of((0..40).map(|number| with_marks(&conjunction(&format!("a[{}] = 1", number / 2)))));
        let values = |index: &PeerIndex| index.0.as_ref().map(|contents| contents.values.0.len());
        assert_eq!(values(&index), Some(MAX_SIMPLE_VALUES));
        let event = Event::builder().attribute("a[]", format!("[1,{}1]", "0,".repeat(18))).build().expect("an event");
        assert_eq!(owners(&mut index, &event), [0, 1, 38, 39].map(Owner));
        for number in 1..40 {
            index.remove(SubscriptionId(number));
        }
        assert_eq!((values(&index), owners(&mut index, &event)), (Some(1), vec![Owner(0)]));
    }

    #[test]
    fn within_the_limits_the_index_agrees_with_the_filters() {
        let random = &mut Random(seed(1));
        let all: Vec<_> = (0..500).flat_map(|_| clustered::expression(random).conjunctions().to_vec()).collect();
        let mut index = index_of(all.iter().map(with_marks));
        for event in (0..200).map(|_| clustered::document(random)) {
            let matching = (0..).zip(&all).filter(|(_, it)| it.matches(&event)).map(|(number, _)| Owner(number));
            assert_eq!(owners(&mut index, &event), matching.collect::<Vec<_>>(), "{event:?}");
        }
    }

    #[test]
    fn a_request_is_widened_only_in_tests_that_its_sender_matches_again() {
        let request = |text: &str| PeerFilter::new(for_request(&Filter::parse(text).expect("a filter")).into());
        let new = request("text MATCHES '(a|b)*c[a-z]{30}'");
        assert!(!new.may_match(&text_event(10)) && new.may_match(&text_event(60_000)));
        let old = request(&format!("LENGTH(text){} = 1", " + LENGTH(LOWER(text))".repeat(20)));
        assert!(!old.may_match(&text_event(60_000)));
    }
}
