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
//!    Further conjunctions lose only those tests, and keep the keys that the other rules give them.
//! 4. For each attribute, up to [`MAX_SIMPLE_VALUES`] values such as `UPPER(text)` or `point[0]` are computed at most
//!    once per event. A test of such a value, or a bound that another test implies for it, then costs what a constraint
//!    on an attribute does, and goes into a matcher. The other tests of its conjunction fall under rule 2. Values that
//!    require no attribute, such as `COALESCE(a, b)`, are computed for every event, so they share one such limit.
//! 5. `value IN array` goes into a matcher, which looks up each element once.
//! 6. The [searches] of tests on text and arrays go into a matcher, which reads each form of a text once. A test that
//!    they decide needs nothing else. One that they only narrow down falls under rule 2.
//! 7. The alternatives of a nested filter become [entries] of their own if they have keys. Their size counts
//!    under rule 3.
//! 8. The [body](Body) of an `ANY` goes into a matcher if it has keys. The matcher charges for the work that each
//!    element causes, up to [`MAX_ELEMENT_STEPS`]. The tests that it lets pass fall under rule 2.

use super::{Batch, Matcher};
use crate::envelope::{and_tests, as_written, has_tests, marked_tests, plain_part, without_implied};
use enroute_collections::Pages;
use enroute_filter::keys::{Body, Searched, add_bound, entries, searches};
use enroute_filter::{ArrayCache, Conjunction, Constraint, Event, Filter, Formula, FormulaTest, ValueRef};
use enroute_matcher::{Enindex, Owner, SubscriptionId};
use std::collections::BTreeMap;
use std::sync::Arc;

const MAX_INDEXED_STEPS: u64 = 250_000;
const MAX_STEPS_PER_EVENT: u64 = 1_000_000;
/// For each of the two matchers.
const MAX_ELEMENT_STEPS: u64 = 1_000_000;
/// Enough for about 100,000 array tests, or 256 MiB of compiled regular expressions.
const MAX_HELD_WEIGHT: u64 = 1 << 30;
/// Scales the fixed cost of a test on strings to an estimate of its memory.
const FIXED_WEIGHT: u64 = 16;
/// The weight of an entry of rule 7, and the further weight for each byte of its encoding.
const ENTRY_WEIGHT: u64 = 2_048;
const BYTE_WEIGHT: u64 = 4;
/// A matcher indexes this many computed values of one attribute from their first use.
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
    /// The further cost for each KiB of input.
    per_kib: u64,
    /// A measure of both its cost and its memory.
    weight: u64,
}

impl CostedTest {
    fn new(test: FormulaTest) -> CostedTest {
        let (fixed, for_one_kib) = (test.cost(0), test.cost(1 << 10));
        let per_kib = for_one_kib - fixed;
        CostedTest {
            fixed,
            per_kib,
            weight: if per_kib == 0 { fixed } else { for_one_kib.max(FIXED_WEIGHT * fixed) },
            test,
        }
    }

    /// Whether the test is of the kind that rule 1 describes.
    fn suits_matcher(&self) -> bool {
        self.per_kib == 0 && !self.test.is_nested() && (self.test.outline().is_some() || self.test.bounds().is_empty())
    }

    /// The steps for measuring the test's input in an event, and those for evaluating it.
    fn steps_for(&self, event: &Event) -> (u64, u64) {
        if self.per_kib == 0 {
            return (0, self.fixed);
        }
        let event = event.expanded_for(self.test.formula().reads());
        let length = |name: &Arc<str>| match event.get(name) {
            Some(ValueRef::String(text)) => text.len(),
            _ => 0,
        };
        let attributes = self.test.formula().attributes();
        let (names, bytes) = attributes.fold((0, 0), |(n, bytes), name| (n + 1, bytes + length(name)));
        // `EXISTS a.*` names no attribute, and may read all of them.
        let bytes = if names == 0 { event.as_bytes().len() - event.payload().len() } else { bytes };
        (names, self.fixed + self.per_kib.saturating_mul(bytes as u64).div_ceil(1 << 10))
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
    /// Whether a conjunction has passed although one of its tests was skipped.
    has_passed_untested: bool,
}

impl<'a> Evaluation<'a> {
    fn new(event: &'a Event) -> Evaluation<'a> {
        Evaluation { event, steps: MAX_STEPS_PER_EVENT, arrays: ArrayCache::default(), has_passed_untested: false }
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
        let mut has_skipped = false;
        for it in tests {
            if !self.charge(it) {
                has_skipped = true;
            } else if !it.test.matches_with(self.event, &mut self.arrays) {
                return false;
            }
        }
        self.has_passed_untested |= has_skipped;
        true
    }
}

/// A matcher for the filters of peers that have expression tests. It takes no memory while there are none.
#[derive(Default)]
pub(crate) struct PeerIndex {
    contents: Option<Box<Contents>>,
    untested: u64,
}

#[derive(Default)]
struct Contents {
    /// The conjunctions without and with simple values. In one matcher, the tests of rule 1 could take all places for
    /// computed values, and a simple value would then be computed for each of its tests.
    matchers: [Matcher<SubscriptionId>; 2],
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
    /// Its own weight under rule 7.
    weight: u64,
    /// Whether rule 3 has cost it a test.
    is_widened: bool,
}

impl Contents {
    fn insert(&mut self, owner: Owner, conjunction: &Conjunction) -> Vec<SubscriptionId> {
        let plain = plain_part(conjunction);
        let tests: Vec<FormulaTest> = all_tests(conjunction).collect();
        if self.held_weight >= MAX_HELD_WEIGHT || !tests.iter().any(FormulaTest::is_nested) {
            return vec![self.insert_entry(owner, plain, tests, 0)];
        }
        let insert = |it: &Conjunction| {
            let weight = ENTRY_WEIGHT + BYTE_WEIGHT * it.to_bytes().len() as u64;
            self.insert_entry(owner, plain_part(&it.with_bounds()), it.formulas().to_vec(), weight)
        };
        entries(&[as_written(&plain, tests)]).iter().map(insert).collect()
    }

    fn insert_entry(
        &mut self,
        owner: Owner,
        mut plain: Conjunction,
        mut tests: Vec<FormulaTest>,
        weight: u64,
    ) -> SubscriptionId {
        let memberships: Vec<FormulaTest> = tests.extract_if(.., |test| test.membership().is_some()).collect();
        let has_room = self.held_weight < MAX_HELD_WEIGHT;
        let quantifiers = Vec::from_iter(tests.extract_if(.., |test| has_room && Body::indexed(test).is_some()));
        let (searches, searched) = searches(&tests);
        let those = |kind: Searched| tests.iter().zip(&searched).filter(move |it| *it.1 == kind).map(|it| it.0.clone());
        if !(searches.is_empty() && memberships.is_empty() && quantifiers.is_empty()) && plain.has_patterns() {
            // The patterns that the tests imply would repeat the searches.
            plain = without_implied(
                &plain,
                those(Searched::Partly)
                    .chain(those(Searched::Fully))
                    .chain(memberships.iter().chain(&quantifiers).cloned()),
            );
        }
        let (mut indexed, values) = self.values.acquire(those(Searched::No));
        indexed.extend(memberships);
        let mut entry = Entry { owner, values, indexed_steps: 0, tests: Vec::new(), weight, is_widened: false };
        self.held_weight += weight;
        for costed in those(Searched::No).chain(those(Searched::Partly)).map(CostedTest::new) {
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
        entry.tests.reserve_exact(quantifiers.len());
        for costed in quantifiers.into_iter().map(CostedTest::new) {
            self.held_weight += costed.weight;
            indexed.push(costed.test.clone());
            entry.tests.push(costed);
        }
        self.widened += usize::from(entry.is_widened);
        *self.owners.entry(owner).or_default() += 1;
        let id = SubscriptionId(self.entries.insert(None).into());
        let matcher = self.matcher_of(&entry);
        matcher.limit_array_steps(MAX_ELEMENT_STEPS);
        matcher.insert_with_searches(id, owner, &and_tests(plain, indexed).into(), &searches);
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
            self.held_weight -= entry.weight + entry.tests.iter().map(|test| test.weight).sum::<u64>();
        }
    }

    fn matcher_of(&mut self, entry: &Entry) -> &mut Enindex {
        self.matchers[usize::from(!entry.values.is_empty())].engine_mut()
    }

    fn add_owners(&mut self, evaluation: &mut Evaluation<'_>, owners: &mut Vec<Owner>) {
        // One match for each owner is enough, however many candidates are left.
        let mut missing = self.owners.len() - owners.iter().filter(|it| self.owners.contains_key(it)).count();
        for matcher in self.matchers.iter_mut().filter(|matcher| !matcher.engine().is_empty()) {
            if missing == 0 {
                return;
            }
            matcher.find(evaluation.event, &mut self.candidates);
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

/// The simple values of rule 4.
#[derive(Default)]
struct SimpleValues {
    /// The number of conjunctions that are indexed by each.
    uses: BTreeMap<Formula, usize>,
    /// Their number for each required attribute.
    counts: BTreeMap<Option<Arc<str>>, usize>,
}

impl SimpleValues {
    /// Returns one bound for each simple value that the tests read and that is within the limit, and counts its use.
    /// Also returns those values, which all conjunctions share.
    fn acquire(&mut self, tests: impl Iterator<Item = FormulaTest>) -> (Vec<FormulaTest>, Vec<Formula>) {
        let (mut bounds, mut values) = (Vec::new(), Vec::new());
        for bound in tests.flat_map(|test| test.simple_bounds()) {
            let is_new = !self.uses.contains_key(bound.formula());
            let count = self.counts.entry(bound.formula().required_attribute().cloned()).or_default();
            if values.contains(bound.formula()) {
                add_bound(&mut bounds, bound);
            } else if *count < MAX_SIMPLE_VALUES || !is_new {
                *count += usize::from(is_new);
                let uses = self.uses.entry(bound.formula().clone());
                values.push(uses.key().clone());
                *uses.or_default() += 1;
                bounds.push(bound);
            }
        }
        (bounds, values)
    }

    fn release(&mut self, values: &[Formula]) {
        for value in values {
            uncount(&mut self.uses, value);
            if !self.uses.contains_key(value) {
                uncount(&mut self.counts, &value.required_attribute().cloned());
            }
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
        self.contents.as_ref().map_or(0, |contents| contents.filters.len())
    }

    /// The number of conjunctions whose tests were not all kept.
    pub(crate) fn widened(&self) -> usize {
        self.contents.as_ref().map_or(0, |contents| contents.widened)
    }

    /// The number of events for which an owner was added without all its tests, because of rule 2.
    pub(crate) fn untested(&self) -> u64 {
        self.untested
    }

    /// Returns an index without filters that continues this one's count.
    pub(crate) fn emptied(&self) -> PeerIndex {
        PeerIndex { contents: None, untested: self.untested }
    }

    /// Adds a filter under a new id.
    pub(crate) fn insert(&mut self, id: SubscriptionId, owner: Owner, conjunctions: &[Conjunction]) {
        let contents = self.contents.get_or_insert_default();
        let entries = conjunctions.iter().flat_map(|conjunction| contents.insert(owner, conjunction)).collect();
        contents.filters.insert(id, entries);
    }

    /// Removes a filter, if it is here.
    pub(crate) fn remove(&mut self, id: SubscriptionId) {
        let Some(contents) = &mut self.contents else { return };
        for entry in contents.filters.remove(&id).unwrap_or_default() {
            contents.remove(entry);
        }
        if contents.filters.is_empty() {
            self.contents = None;
        }
    }

    /// Finds the candidates of a batch. The tests of rule 2 stay on the core's thread.
    pub(crate) fn match_batch(&mut self, batch: &mut Batch) {
        for matcher in self.contents.iter_mut().flat_map(|contents| &mut contents.matchers) {
            matcher.match_batch(batch);
        }
    }

    /// Adds the owners of the filters that may match an event to a sorted list of distinct owners.
    #[inline]
    pub(crate) fn add_owners(&mut self, event: &Event, owners: &mut Vec<Owner>) {
        if let Some(contents) = &mut self.contents {
            let mut evaluation = Evaluation::new(event);
            contents.add_owners(&mut evaluation, owners);
            self.untested += u64::from(evaluation.has_passed_untested);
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
                // These tests travel without marks, and are evaluated exactly. The limits of a filter bound their cost.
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
mod tests;
