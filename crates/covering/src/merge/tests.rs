use super::*;
use crate::domain::{
    Step, events, mixed_points, mixed_tests, number_points, number_tests, parsed, pattern_tests, single, workload,
};
use crate::filter_covers;
use enroute_filter::{Comparison, Event, Filter, Limits, Test};
use enroute_testkit::size;
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::sync::LazyLock;

static NUMBER_EVENTS: LazyLock<Vec<Event>> = LazyLock::new(|| events(&number_points(), 2));
static MIXED_EVENTS: LazyLock<Vec<Event>> = LazyLock::new(|| events(&mixed_points(), 2));

const PERFECT: MergingConfig = MergingConfig { perfect: true, imperfect: None };

/// A forest, its merging, and the announced set as a receiver would rebuild it from the changes.
struct Announcing {
    forest: Forest,
    merging: Merging,
    announced: BTreeSet<Conjunction>,
}

impl Announcing {
    fn new(config: MergingConfig) -> Announcing {
        Announcing { forest: Forest::new(), merging: Merging::new(config), announced: BTreeSet::new() }
    }

    /// Returns the number of conjunctions that were announced or withdrawn.
    fn change(&mut self, conjunction: &Conjunction, is_insert: bool) -> usize {
        let roots = if is_insert { self.forest.insert(1, conjunction) } else { self.forest.remove(1, conjunction) };
        self.apply(&roots)
    }

    fn apply(&mut self, roots: &RootChange) -> usize {
        let change = self.merging.apply(roots);
        for added in &change.added {
            assert!(self.announced.insert(Conjunction::clone(added)), "{added:?} is announced already");
        }
        for removed in &change.removed {
            assert!(self.announced.remove(&**removed), "{removed:?} was never told");
        }
        assert!(self.merging.announced().eq(&self.announced));
        change.added.len() + change.removed.len()
    }

    /// Observes an event, and immediately applies any resulting change.
    fn observe(&mut self, event: &Event) {
        if self.merging.observe(event) {
            self.apply(&RootChange::default());
        }
    }

    fn observe_times(&mut self, times: usize, attributes: &[(&str, i64)]) {
        for _ in 0..times {
            self.observe(&event(attributes));
        }
    }

    fn insert(&mut self, text: &str) {
        self.change(&parsed(text), true);
    }

    fn insert_all(&mut self, texts: &[&str]) {
        for text in texts {
            self.insert(text);
        }
    }

    fn remove(&mut self, text: &str) {
        self.change(&parsed(text), false);
    }

    fn announces(&self, event: &Event) -> bool {
        self.announced.iter().any(|one| one.matches(event))
    }

    fn wants(&self, event: &Event) -> bool {
        self.forest.roots().any(|root| root.matches(event))
    }

    fn assert_announces(&self, expected: &[&str]) {
        let expected: BTreeSet<Conjunction> = expected.iter().map(|text| parsed(text)).collect();
        assert_eq!(self.announced, expected);
    }

    /// Returns the announced set that results from adding all roots in one change.
    fn afresh(&self, config: MergingConfig) -> BTreeSet<Conjunction> {
        let mut merging = Merging::new(config);
        let added = self.forest.roots().cloned().map(Arc::new).collect();
        merging.apply(&RootChange { added, removed: Vec::new() });
        merging.announced().cloned().collect()
    }
}

fn event(attributes: &[(&str, i64)]) -> Event {
    attributes
        .iter()
        .fold(Event::builder(), |event, &(name, value)| event.attribute(name, value))
        .build()
        .expect("is small")
}

fn run_perfectly(pool: &[Conjunction], steps: Vec<Step>, events: &[Event]) {
    let mut announcing = Announcing::new(PERFECT);
    for (_, index, is_insert) in steps {
        announcing.change(&pool[index], is_insert);
        for event in events {
            assert_eq!(announcing.announces(event), announcing.wants(event), "{event:?}");
        }
        assert!(announcing.announced.len() <= announcing.forest.root_count());
        assert_eq!(announcing.announced, announcing.afresh(PERFECT));
    }
    assert!(announcing.announced.is_empty());
    assert_eq!(format!("{:?}", announcing.merging.groups), format!("{:?}", Some(Groups::default())));
    assert!(announcing.merging.counts.is_empty() && announcing.merging.merged.is_empty());
}

/// Runs imperfect merging, alone or after perfect merging, and observes `seen` events before each step.
fn run_imperfectly(pool: &[Conjunction], steps: Vec<Step>, events: &[Event], config: MergingConfig, seen: usize) {
    let budget = config.imperfect.expect("is given");
    let mut announcing = Announcing::new(config);
    let mut observed = Vec::new();
    for (number, (_, index, is_insert)) in steps.into_iter().enumerate() {
        // Few enough events are observed that all of them stay in the samples.
        for offset in 0..seen {
            let event = &events[(37 * number + 101 * offset) % events.len()];
            if observed.len() < 200 {
                announcing.observe(event);
                observed.push(event);
            }
        }
        announcing.change(&pool[index], is_insert);
        assert!(events.iter().all(|event| announcing.announces(event) || !announcing.wants(event)));
        let share = |start: usize| {
            let half: Vec<_> = observed.iter().skip(start).step_by(2).collect();
            let unwanted = half.iter().filter(|event| announcing.announces(event) && !announcing.wants(event)).count();
            (!half.is_empty()).then(|| unwanted as f64 / half.len() as f64)
        };
        let (of_training, of_validation) = (share(0), share(1));
        assert_eq!(announcing.merging.false_interest(), of_validation);
        assert!([of_training, of_validation].iter().flatten().all(|&share| share <= budget.false_interest));
    }
    assert!(announcing.announced.is_empty());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: size(40, 200), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn perfect_merging_of_numbers_changes_nothing_of_what_matches((pool, steps) in workload(number_tests(), 2, 1)) {
        run_perfectly(&pool, steps, &NUMBER_EVENTS);
    }

    #[test]
    fn perfect_merging_of_all_classes_changes_nothing_of_what_matches(
        (pool, steps) in workload([mixed_tests(), pattern_tests()].concat(), 2, 1),
    ) {
        run_perfectly(&pool, steps, &MIXED_EVENTS);
    }

    #[test]
    fn imperfect_merging_covers_what_is_wanted_within_its_budget(
        (pool, steps) in workload([number_tests(), mixed_tests()].concat(), 2, 1),
        perfect: bool, filters in 0..6_usize, false_interest in 0.0..0.5, seen in 0..8_usize,
    ) {
        let config = MergingConfig { perfect, imperfect: Some(Budget { filters, false_interest }) };
        run_imperfectly(&pool, steps, &MIXED_EVENTS, config, seen);
    }
}

#[test]
fn conjunctions_that_differ_in_one_attribute_are_merged() {
    let mut announcing = Announcing::new(PERFECT);
    announcing.insert("dest = 'A' AND origin = 'X'");
    announcing.insert("dest = 'B' AND origin = 'X'");
    announcing.assert_announces(&["dest IN ('A', 'B') AND origin = 'X'"]);
    announcing.insert("dest = 'A' AND origin = 'Y'");
    announcing.assert_announces(&["dest IN ('A', 'B') AND origin = 'X'", "dest = 'A' AND origin = 'Y'"]);
    announcing.insert("dest = 'B' AND origin = 'Y'");
    announcing.assert_announces(&["dest IN ('A', 'B') AND origin IN ('X', 'Y')"]);
    announcing.remove("dest = 'A' AND origin = 'X'");
    announcing.assert_announces(&["dest = 'B' AND origin = 'X'", "dest IN ('A', 'B') AND origin = 'Y'"]);
}

#[test]
fn all_kinds_of_constraints_are_merged() {
    for (a, b, union) in [
        ("a BETWEEN 1 AND 3 AND b = 1", "a BETWEEN 2 AND 5 AND b = 1", "a BETWEEN 1 AND 5 AND b = 1"),
        ("a < 5 AND b = 1", "a >= 5 AND b = 1", "(a < 5 OR a >= 5) AND b = 1"),
        ("a <> 5 AND b = 1", "a = 5 AND b = 1", "(a < 5 OR a >= 5) AND b = 1"),
        ("a = 1 AND b = 1", "a = 'x' AND b = 1", "a IN (1, 'x') AND b = 1"),
        ("a PREFIX 'x' AND b = 1", "a SUFFIX 'y' AND b = 1", "(a PREFIX 'x' OR a SUFFIX 'y') AND b = 1"),
        ("a IS NULL AND b = 1", "a IS NOT NULL AND b = 1", "b = 1"),
    ] {
        let mut announcing = Announcing::new(PERFECT);
        announcing.insert(a);
        announcing.insert(b);
        announcing.assert_announces(&[union]);
        announcing.remove(a);
        announcing.assert_announces(&[b]);
    }
}

#[test]
fn absence_is_not_merged_with_values() {
    let mut announcing = Announcing::new(PERFECT);
    let (absent, one, two) = ("a IS NULL AND b = 1", "a = 1 AND b = 1", "a = 2 AND b = 1");
    announcing.insert_all(&[absent, one, two]);
    announcing.assert_announces(&[absent, "a IN (1, 2) AND b = 1"]);
}

#[test]
fn a_conjunction_covered_by_a_union_is_not_announced() {
    let mut announcing = Announcing::new(PERFECT);
    let hidden = "a BETWEEN 1 AND 4 AND b = 7";
    announcing.insert_all(&["a BETWEEN 1 AND 2 AND b >= 5", "a BETWEEN 2 AND 4 AND b >= 5", hidden]);
    announcing.assert_announces(&["a BETWEEN 1 AND 4 AND b >= 5"]);
    announcing.remove("a BETWEEN 2 AND 4 AND b >= 5");
    announcing.assert_announces(&["a BETWEEN 1 AND 2 AND b >= 5", hidden]);
}

/// Thousands of mergeable conjunctions form several unions of bounded size, so one change announces little.
#[test]
fn large_groups_are_divided() {
    let one = |index: i64| parsed(&format!("flight = {index} AND carrier = 7"));
    let mut announcing = Announcing::new(PERFECT);
    let mut announced = 0;
    for index in 0..2_000 {
        announced += announcing.change(&one(index), true);
        let largest = announcing.announced.iter().map(|one| one.to_bytes().len()).max().expect("something");
        assert!(largest <= perfect::MAX_GROUP, "{largest}");
    }
    assert!(announcing.announced.len() < 100, "{}", announcing.announced.len());
    assert!(announced < 5 * 2_000, "{announced}");
    let all = Filter::any_of(announcing.announced.iter().cloned(), &Limits::default()).expect("is small");
    assert!((0..2_000).all(|index| filter_covers(&all, &one(index).into())));
    for index in 0..2_000 {
        announcing.change(&one(index), false);
        assert!(!announcing.announced.iter().any(|announced| announced.covers(&one(index))));
    }
    assert!(announcing.announced.is_empty());
}

/// A conjunction that alone exceeds the size of a group passes through unchanged.
#[test]
fn large_conjunctions_are_left_alone() {
    let long = |letter: &str| single("a", Test::compare(Comparison::Eq, &*letter.repeat(perfect::MAX_GROUP)));
    let mut announcing = Announcing::new(PERFECT);
    let (x, y) = (long("x"), long("y"));
    announcing.change(&x, true);
    announcing.change(&y, true);
    assert_eq!(announcing.announced, BTreeSet::from([x, y]));
}

fn within(filters: usize, false_interest: f64) -> Announcing {
    Announcing::new(MergingConfig { perfect: false, imperfect: Some(Budget { filters, false_interest }) })
}

/// Four conjunctions, of which only the first two are similar.
const FOUR: [&str; 4] = ["a = 1 AND b = 1", "a = 2 AND b = 2", "c = 1 AND d = 1", "e = 1"];

#[test]
fn nothing_is_merged_on_no_evidence() {
    let mut announcing = within(3, 0.01);
    announcing.insert_all(&FOUR);
    announcing.assert_announces(&FOUR);
    assert_eq!(announcing.merging.false_interest(), None);
    announcing.observe_times(198, &[("e", 1)]);
    announcing.insert("e = 1 AND f = 1");
    announcing.assert_announces(&["a IN (1, 2) AND b IN (1, 2)", "c = 1 AND d = 1", "e = 1"]);
}

#[test]
fn new_events_trigger_merging_without_a_new_subscription() {
    let mut announcing = within(3, 0.1);
    announcing.insert_all(&FOUR);
    announcing.observe_times(15, &[("e", 1)]);
    announcing.assert_announces(&FOUR);
    // Ten validation events are enough for a limit of 0.1. The next check comes at 32 events in total.
    announcing.observe_times(32 - 15, &[("e", 1)]);
    announcing.assert_announces(&["a IN (1, 2) AND b IN (1, 2)", "c = 1 AND d = 1", "e = 1"]);
}

#[test]
fn hulls_that_match_unwanted_events_are_not_made() {
    let mut announcing = within(3, 0.1);
    announcing.observe_times(90, &[("a", 1), ("b", 2)]);
    announcing.insert_all(&FOUR);
    // The first two must not be merged, and the other pairs have nothing in common.
    assert!(!announcing.announces(&event(&[("a", 1), ("b", 2)])));
    assert_eq!(announcing.merging.false_interest(), Some(0.0));
    assert_eq!(announcing.announced.len(), 4);
}

/// Each hull of two neighbours matches a different unwanted event. The training events show which hulls are bad, and
/// only other events can show how many are.
#[test]
fn hulls_are_validated_with_other_events() {
    let mut announcing = within(10, 0.1);
    let unwanted = |index: i64| event(&[("a", index), ("b", index + 1)]);
    let (seen, others) = (0..4_000).partition::<Vec<i64>, _>(|index| index * 2_147_483_647 % 4 == 0);
    for index in seen {
        announcing.observe(&unwanted(index));
    }
    for value in 0..4_000 {
        announcing.insert(&format!("a = {value} AND b = {value}"));
    }
    let matched = others.iter().filter(|&&index| announcing.announces(&unwanted(index))).count();
    let share = matched as f64 / others.len() as f64;
    assert!((0.05..0.2).contains(&share), "{share}");
    assert!(announcing.announced.len() < 3_900, "{}", announcing.announced.len());
}

#[test]
fn a_hull_ends_when_half_of_its_parts_are_gone() {
    let mut announcing = within(1, 1.0);
    let parts = [1, 2, 3, 4].map(|value| format!("a = {value} AND b = {value}"));
    announcing.insert_all(&parts.each_ref().map(|text| &**text));
    announcing.assert_announces(&["a IN (1, 2, 3, 4) AND b IN (1, 2, 3, 4)"]);
    announcing.remove(&parts[0]);
    announcing.remove(&parts[1]);
    announcing.assert_announces(&["a IN (1, 2, 3, 4) AND b IN (1, 2, 3, 4)"]);
    announcing.remove(&parts[2]);
    announcing.assert_announces(&[&parts[3]]);
}

#[test]
fn a_hull_ends_when_it_exceeds_the_false_positive_limit() {
    let mut announcing = within(1, 0.25);
    announcing.observe_times(100, &[("a", 1), ("b", 1)]);
    let parts = ["a = 1 AND b = 1", "a = 2 AND b = 2"];
    announcing.insert_all(&parts);
    announcing.assert_announces(&["a IN (1, 2) AND b IN (1, 2)"]);
    announcing.observe_times(100, &[("a", 1), ("b", 2)]);
    // No root has changed since the hull was made.
    announcing.assert_announces(&parts);
    assert_eq!(announcing.merging.false_interest(), Some(0.0));
}

/// An ever-growing set in a hull becomes a presence test, and a hull with very many sets becomes TRUE.
#[test]
fn hulls_are_small_enough_to_announce() {
    for (long_attributes, expected) in [(1, Some(&Test::Present)), (3, None)] {
        let mut announcing = within(1, 1.0);
        for index in 0..200 {
            let long = format!("{index}").repeat(20);
            let text =
                (0..long_attributes).map(|attribute| format!("a{attribute} = '{long}' AND ")).collect::<String>();
            announcing.insert(&format!("{text}c = {index}"));
            let largest = announcing.announced.iter().map(|one| one.to_bytes().len()).max().expect("something");
            assert!(largest <= 2 * perfect::MAX_GROUP, "{largest}");
        }
        let [hull] = &announcing.announced.iter().collect::<Vec<_>>()[..] else { panic!("{:?}", announcing.announced) };
        assert_eq!(hull.test("a0"), expected);
        assert_eq!(hull.test("c").is_some(), expected.is_some());
    }
}

#[test]
fn the_sample_forgets_old_events() {
    let (old, new) = (event(&[("a", 1)]), event(&[("b", 1)]));
    let mut sample = sample::Sample::default();
    for _ in 0..1_000 {
        sample.observe(&old, |_| (0, 1));
    }
    for _ in 0..2_000_000 {
        sample.observe(&new, |_| (1, 1));
    }
    let left = sample.unwanted_announced().count();
    assert_eq!(sample.len(), sample::MAX_EVENTS);
    assert!(left < sample::MAX_EVENTS / 4, "{left}");
}
