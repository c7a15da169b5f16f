//! Covering, overlap and merging never lose an event, whatever expressions the filters have.

use enroute_covering::{Budget, Forest, Kind, Merging, MergingConfig, filter_covers, filter_overlaps, relation};
use enroute_filter::{Conjunction, Constraint, Event, Filter, FormulaTest, Test};
use enroute_testkit::documents::{random_event, random_filter};
use enroute_testkit::{Random, seed};
use std::collections::BTreeMap;

fn events(random: &mut Random) -> Vec<Event> {
    (0..128).map(|_| random_event(random)).collect()
}

/// Returns one bit for each event that matches.
fn matching(events: &[Event], matches: impl Fn(&Event) -> bool) -> u128 {
    events.iter().fold(0, |bits, event| bits << 1 | u128::from(matches(event)))
}

#[test]
fn no_event_contradicts_a_relation() {
    let mut random = Random(seed(48));
    let events = events(&mut random);
    let filters: Vec<Filter> = (0..150).map(|_| random_filter(&mut random)).collect();
    let all: Vec<_> = filters.iter().map(|filter| (filter, matching(&events, |event| filter.matches(event)))).collect();
    let (mut covering, mut disjoint) = (0, 0);
    for (index, &(f, of_f)) in all.iter().enumerate() {
        for &(g, of_g) in &all[..index] {
            let (covers, is_covered, overlaps) = (of_g & !of_f == 0, of_f & !of_g == 0, of_f & of_g != 0);
            assert!(covers || !filter_covers(f, g), "{f} and {g}");
            assert!(!overlaps || filter_overlaps(f, g), "{f} and {g}");
            let kind = relation(f, g).kind;
            let is_possible = match kind {
                Kind::Equal => covers && is_covered,
                Kind::Covers => covers,
                Kind::Covered => is_covered,
                Kind::Disjoint => !overlaps,
                Kind::Overlaps => true,
            };
            assert!(is_possible, "{f} and {g}: {kind:?}");
            covering += usize::from(matches!(kind, Kind::Covers | Kind::Covered) && of_f != 0 && of_g != 0);
            disjoint += usize::from(kind == Kind::Disjoint && of_f != 0 && of_g != 0);
        }
    }
    assert!(covering > 10 && disjoint > 10, "{covering} and {disjoint}");
}

/// Imitates the marks of brokers: a test travels as the absence of an attribute that is named after it.
#[derive(Default)]
struct Marks(BTreeMap<String, FormulaTest>);

impl Marks {
    /// Replaces the tests by the constraints that they imply and by marks.
    fn mark(&mut self, conjunction: &Conjunction) -> Conjunction {
        let mut constraints = conjunction.without_formulas().constraints().to_vec();
        for test in conjunction.formulas() {
            let known = self.0.iter().find(|(_, other)| *other == test).map(|(name, _)| name.clone());
            let name = known.unwrap_or_else(|| format!("\u{1}test\u{1}{}", self.0.len()));
            constraints.push(Constraint::new(name.as_str(), Test::Absent));
            self.0.insert(name, test.clone());
        }
        Conjunction::new(constraints).expect("a mark contradicts nothing")
    }

    /// Matches as a broker that turns marks back into tests.
    fn matches(&self, conjunction: &Conjunction, event: &Event) -> bool {
        let mut tests = conjunction.constraints().iter().filter_map(|constraint| self.0.get(&**constraint.attribute()));
        conjunction.matches(event) && tests.all(|test| test.matches(event))
    }
}

/// Adds and removes conjunctions, and compares the events that they match with those that the announced ones match.
fn check_merging(config: MergingConfig, is_marked: bool) {
    let mut random = Random(seed(49));
    let events = events(&mut random);
    let (mut marks, mut merged) = (Marks::default(), 0);
    for _ in 0..40 {
        // Each conjunction has siblings that differ in one constraint. That is rarely true, so that a lost event shows.
        let mut pool = Vec::new();
        while pool.len() < 18 {
            for conjunction in random_filter(&mut random).conjunctions() {
                for text in ["a = 1 AND s = 'a'", "a = 2 AND s = 'a'", "a = 2 AND s PREFIX '1'"] {
                    let filter = Filter::parse(text).expect("a filter");
                    pool.extend(conjunction.and(&filter.conjunctions()[0]));
                }
                pool.extend((random.below(3) == 0).then(|| conjunction.clone()));
            }
        }
        let wanted: Vec<u128> = pool.iter().map(|one| matching(&events, |event| one.matches(event))).collect();
        if is_marked {
            pool = pool.iter().map(|conjunction| marks.mark(conjunction)).collect();
        }
        let (mut forest, mut merging, mut present) = (Forest::new(), Merging::new(config), vec![false; pool.len()]);
        for event in &events[..32] {
            merging.observe(event);
        }
        for _ in 0..30 {
            let index = random.below(pool.len() as u64) as usize;
            present[index] = !present[index];
            let change = if present[index] { Forest::insert } else { Forest::remove };
            merging.apply(&change(&mut forest, index as u64, &pool[index]));
            let wanted =
                wanted.iter().zip(&present).filter(|(_, present)| **present).fold(0, |all, (one, _)| all | one);
            let announced: Vec<&Conjunction> = merging.announced().collect();
            let found = matching(&events, |event| announced.iter().any(|one| marks.matches(one, event)));
            assert_eq!(wanted & !found, 0, "events are lost: {announced:?}");
            assert!(config.imperfect.is_some() || found == wanted, "unwanted events match: {announced:?}");
            merged += forest.root_count() - announced.len();
        }
    }
    assert!(merged > 100, "{merged}");
}

#[test]
fn perfect_merging_keeps_the_meaning_of_expressions_and_marks() {
    for is_marked in [false, true] {
        check_merging(MergingConfig { perfect: true, imperfect: None }, is_marked);
    }
}

#[test]
fn imperfect_merging_only_widens_expressions_and_marks() {
    let imperfect = Some(Budget { filters: 3, false_interest: 0.5 });
    for is_marked in [false, true] {
        check_merging(MergingConfig { perfect: is_marked, imperfect }, is_marked);
    }
}

#[test]
fn an_expression_without_constraints_is_not_mistaken_for_true() {
    let texts = ["EXISTS a.* AND b = 1", "c = 1", "EXISTS a.*", "COALESCE(d, 0) > 1", "COALESCE(d, 0) > 0", "TRUE"];
    let all = texts.map(|text| Filter::parse(text).expect("a filter").conjunctions()[0].clone());
    let mut forest = Forest::new();
    let assert_roots = |forest: &Forest, expected: &[usize]| {
        let mut expected: Vec<&Conjunction> = expected.iter().map(|&index| &all[index]).collect();
        expected.sort_unstable();
        assert_eq!(forest.roots().collect::<Vec<_>>(), expected);
    };
    for conjunction in &all {
        forest.insert(1, conjunction);
    }
    assert_roots(&forest, &[5]);
    for (removed, roots) in [(5, [1, 2, 4]), (4, [1, 2, 3]), (2, [0, 1, 3])] {
        forest.remove(1, &all[removed]);
        assert_roots(&forest, &roots);
    }
}
