use super::*;
use crate::domain::{Step, mixed_tests, number_tests, parsed, pattern_tests, single, workload};
use crate::{PredicateShape, PredicateSummary};
use enroute_filter::{Comparison, Constraint, Test};
use enroute_testkit::size;
use proptest::prelude::*;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

thread_local! {
    /// Counts comparisons of conjunctions, as a measure of cost that does not depend on the machine.
    pub(super) static COMPARISONS: Cell<u64> = const { Cell::new(0) };
}

/// Returns the number of comparisons that `work` makes.
fn comparisons(work: impl FnOnce()) -> u64 {
    let before = COMPARISONS.get();
    work();
    COMPARISONS.get() - before
}

/// The reference model: the owners of each conjunction.
#[derive(Default)]
struct Model(BTreeMap<Conjunction, BTreeSet<u64>>);

impl Model {
    /// Returns the maximal conjunctions, and the smallest of each set of equivalent ones.
    fn roots(&self) -> BTreeSet<Conjunction> {
        let is_root = |one: &&Conjunction| {
            !self.0.keys().any(|other| other != *one && dominates(other, one, &WorkBudget::default()))
        };
        self.0.keys().filter(is_root).cloned().collect()
    }

    fn insert(&mut self, owner: u64, conjunction: &Conjunction) {
        self.0.entry(conjunction.clone()).or_default().insert(owner);
    }

    fn remove(&mut self, owner: u64, conjunction: &Conjunction) {
        if let Some(owners) = self.0.get_mut(conjunction) {
            owners.remove(&owner);
            if owners.is_empty() {
                self.0.remove(conjunction);
            }
        }
    }
}

fn roots(forest: &Forest) -> BTreeSet<Conjunction> {
    forest.roots().cloned().collect()
}

fn insert_all(forest: &mut Forest, owner: u64, conjunctions: impl IntoIterator<Item = Conjunction>) {
    for conjunction in conjunctions {
        forest.insert(owner, &conjunction);
    }
}

/// Returns the change that the forest should report between two sets of roots.
fn change(before: &BTreeSet<Conjunction>, after: &BTreeSet<Conjunction>) -> RootChange {
    let list = |a: &BTreeSet<Conjunction>, b: &BTreeSet<Conjunction>| a.difference(b).cloned().map(Arc::new).collect();
    RootChange { added: list(after, before), removed: list(before, after) }
}

fn assert_invariants(forest: &Forest) {
    let nodes = &forest.nodes;
    let mut attached = 0;
    let mut trees: Vec<NodeId> = nodes.roots().collect();
    while let Some(parent) = trees.pop() {
        let conjunction = nodes.conjunction(parent);
        assert_eq!(nodes.find(conjunction, nodes.hash(conjunction)), Some(parent));
        attached += 1;
        for child in nodes.children(parent) {
            assert_eq!(nodes.parent(child), Some(parent));
            assert!(crate::covers(nodes.conjunction(parent), nodes.conjunction(child)));
            trees.push(child);
        }
    }
    assert_eq!(attached, nodes.len());
}

fn assert_is_as_new(forest: &Forest) {
    let memory = |forest: &Forest| format!("{:?} {:?}", forest.nodes.slots(), forest.index);
    assert_eq!(memory(forest), memory(&Forest::new()));
    assert!(forest.is_empty());
}

fn run(pool: &[Conjunction], steps: &[Step]) {
    let (mut forest, mut model) = (Forest::new(), Model::default());
    for (number, &(owner, index, is_insert)) in steps.iter().enumerate() {
        let (conjunction, before) = (&pool[index], roots(&forest));
        // The forest changes between the prefetch and the insertions that it is for.
        if number % 8 == 0 {
            forest.prefetch(&steps.iter().skip(number).take(6).map(|step| &pool[step.1]).collect::<Vec<_>>());
        }
        let reported = if is_insert {
            model.insert(owner, conjunction);
            forest.insert(owner, conjunction)
        } else {
            model.remove(owner, conjunction);
            forest.remove(owner, conjunction)
        };
        let after = model.roots();
        assert_eq!(roots(&forest), after);
        assert_eq!(reported, change(&before, &after));
        assert_eq!((forest.len(), forest.root_count()), (model.0.len(), after.len()));
        assert_eq!(forest.is_empty(), model.0.is_empty());
        assert_invariants(&forest);
    }
    assert_is_as_new(&forest);
}

/// Applies changes while earlier ones are unfinished. The final roots must be the same, and the announced roots must
/// cover everything at all times.
fn run_without_settling(pool: &[Conjunction], steps: &[Step]) {
    let (mut forest, mut model, mut announced) = (Forest::new(), Model::default(), BTreeSet::new());
    let mut announce = |forest: &Forest, model: &Model, change: RootChange| {
        assert!(change.added.iter().all(|root| announced.insert(Conjunction::clone(root))));
        assert!(change.removed.iter().all(|root| announced.remove(&**root)));
        assert_eq!((roots(forest), forest.root_count()), (announced.clone(), announced.len()));
        assert!(model.0.keys().all(|one| announced.iter().any(|root| crate::covers(root, one))));
    };
    for (number, &(owner, index, is_insert)) in steps.iter().enumerate() {
        let one = [(owner, &pool[index])];
        match is_insert {
            true => model.insert(owner, &pool[index]),
            false => model.remove(owner, &pool[index]),
        }
        let (wanted, unwanted) = one.split_at(usize::from(is_insert));
        let change = forest.change(wanted.iter().copied(), unwanted.iter().copied());
        announce(&forest, &model, change);
        if number % 7 == 0 {
            while !forest.is_settled() {
                let change = forest.settle();
                announce(&forest, &model, change);
            }
            assert_eq!(roots(&forest), model.roots());
            assert_invariants(&forest);
        }
    }
    while !forest.is_settled() {
        forest.settle();
    }
    assert_is_as_new(&forest);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: size(100, 400), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn roots_are_the_maxima_of_numbers((pool, steps) in workload(number_tests(), 3, 3)) {
        run(&pool, &steps);
        run_without_settling(&pool, &steps);
    }

    /// Uses one attribute more than the index can number.
    #[test]
    fn roots_are_the_maxima_on_too_many_attributes((pool, steps) in workload(number_tests(), 5, 3)) {
        run(&pool, &steps);
        run_without_settling(&pool, &steps);
    }

    #[test]
    fn roots_are_the_maxima_of_all_classes((pool, steps) in workload(mixed_tests(), 2, 3)) {
        run(&pool, &steps);
        run_without_settling(&pool, &steps);
    }

    #[test]
    fn roots_are_the_maxima_of_strings_and_patterns(
        (pool, steps) in workload([mixed_tests(), pattern_tests()].concat(), 1, 3),
    ) {
        run(&pool, &steps);
        run_without_settling(&pool, &steps);
    }
}

#[test]
fn equal_conjunctions_live_until_both_owners_are_gone() {
    let both = single("a", Test::compare(Comparison::Ge, 1));
    let mut forest = Forest::new();
    assert_eq!(forest.insert(1, &both).added, [Arc::new(both.clone())]);
    assert!(forest.insert(2, &both).is_empty());
    assert!(forest.insert(2, &both).is_empty());
    assert!(forest.remove(2, &both).is_empty());
    assert!(forest.remove(2, &both).is_empty(), "it is not theirs any more");
    assert_eq!(forest.len(), 1);
    assert_eq!(forest.remove(1, &both).removed, [Arc::new(both.clone())]);
    assert_is_as_new(&forest);
}

#[test]
fn removing_a_root_promotes_its_child() {
    let [wide, narrow, narrower] = [1, 2, 3].map(|least| single("a", Test::compare(Comparison::Ge, least)));
    let mut forest = Forest::new();
    for conjunction in [&narrower, &wide, &narrow] {
        forest.insert(7, conjunction);
    }
    assert_eq!((forest.len(), forest.root_count()), (3, 1));
    let change = forest.remove(7, &wide);
    assert_eq!(change, RootChange { added: vec![Arc::new(narrow)], removed: vec![Arc::new(wide)] });
}

/// The index takes no root with too many constraints, and no root at all when its records are full.
#[test]
fn unindexed_roots_are_scanned() {
    let bounded = |names: &[&str], least: i64| {
        let constraints = names.iter().map(|name| Constraint::compare(*name, Comparison::Ge, least));
        Conjunction::new(constraints).expect("satisfiable")
    };
    let (long, longer) = (bounded(&["a", "b", "c", "d"], 1), bounded(&["a", "b", "c", "d"], 2));
    for is_full in [false, true] {
        let (mut forest, mut model) = (Forest::new(), Model::default());
        if is_full {
            forest.index.fill();
        }
        for root in [&longer, &bounded(&["a"], 9), &bounded(&["b"], 9), &long, &bounded(&["a"], 2)] {
            forest.insert(1, root);
            model.insert(1, root);
            assert_eq!(roots(&forest), model.roots());
            assert_invariants(&forest);
        }
        let users: usize = forest.predicates().iter().map(|summary| summary.users).sum();
        assert_eq!(users, if is_full { 0 } else { 2 });
        for root in [&long, &bounded(&["a"], 2), &bounded(&["b"], 9), &longer, &bounded(&["a"], 9)] {
            forest.remove(1, root);
            model.remove(1, root);
            assert_eq!(roots(&forest), model.roots());
        }
        assert_is_as_new(&forest);
    }
}

#[test]
fn true_covers_all() {
    let constrained = single("a", Test::Absent);
    let mut forest = Forest::new();
    forest.insert(1, &constrained);
    let change = forest.insert(1, &Conjunction::always());
    assert_eq!(change.removed, [Arc::new(constrained.clone())]);
    assert_eq!(forest.remove(1, &Conjunction::always()).added, [Arc::new(constrained)]);
}

/// Long strings with a common prefix share a code, and integers beyond 2^53 share a float.
#[test]
fn values_with_equal_codes_stay_distinct() {
    let strings =
        ["", "1", "2"].map(|end| Test::compare(Comparison::Eq, format!("a long common beginning {end}").as_str()));
    let numbers = [0, 1, 2].map(|offset| Test::compare(Comparison::Eq, (1_i64 << 60) + offset));
    let above = Test::compare(Comparison::Gt, 1_i64 << 60);
    let mut forest = Forest::new();
    for test in strings.into_iter().chain(numbers) {
        forest.insert(1, &single("a", test));
    }
    assert_eq!(forest.root_count(), 6);
    assert_eq!(forest.insert(1, &single("a", above)).removed.len(), 2);
    assert_eq!(forest.root_count(), 5);
}

#[test]
fn predicates_of_the_roots_are_summarised() {
    let mut forest = Forest::new();
    for (index, least) in [(1, 1), (2, 2), (3, 2), (1, 3)] {
        forest.insert(1, &parsed(&format!("topic = {index} AND amount >= {least}")));
    }
    let summaries = |forest: &Forest| -> Vec<String> {
        let shape = |it: PredicateShape| format!("{} different, {} deep", it.predicates, it.depth);
        let summary = |it: &PredicateSummary| format!("{} {}: {:?}", it.attribute, it.users, it.shape.map(shape));
        forest.predicates().iter().map(summary).collect()
    };
    let both = ["amount 3: Some(\"2 different, 2 deep\")", "topic 3: Some(\"3 different, 1 deep\")"];
    assert_eq!(summaries(&forest), both);
    // One attribute has too many predicates to examine. The others are still summarised.
    insert_all(&mut forest, 1, (0..20).map(|value| single("name", Test::compare(Comparison::Eq, value))));
    assert_eq!(summaries(&forest), ["name 20: None", both[0], both[1]]);
}

/// Large sets use up the sorting budget sooner.
#[test]
fn long_sets_are_not_sorted() {
    let mut forest = Forest::new();
    let long = "x".repeat(600);
    forest.insert(1, &single("long", Test::compare(Comparison::Eq, &*long)));
    assert_eq!(forest.predicates()[0].shape, Some(PredicateShape { predicates: 1, depth: 1 }));
    for number in 0..6 {
        forest.insert(1, &single("long", Test::compare(Comparison::Eq, &*format!("{number}{long}"))));
    }
    assert_eq!(forest.predicates()[0].shape, None);
}

/// A batch has the same result as single changes, but a root that is added and removed again is not reported.
#[test]
fn several_conjunctions_change_as_one() {
    let at_least = |least: i64| single("a", Test::compare(Comparison::Ge, least));
    let [one, two, three] = [1, 2, 3].map(at_least);
    let mut forest = Forest::new();
    let change = forest.change([(1, &three), (1, &two), (2, &two), (2, &one)], []);
    assert_eq!(change, RootChange { added: vec![Arc::new(one.clone())], removed: vec![] });
    let change = forest.change([], [(2, &one), (2, &two), (1, &two)]);
    assert_eq!(change, RootChange { added: vec![Arc::new(three)], removed: vec![Arc::new(one)] });
}

/// Removes a chain from its top. Each removal promotes one root.
#[test]
fn a_chain_falls_link_by_link() {
    let links: Vec<Conjunction> = (0..2_000).map(|least| single("a", Test::compare(Comparison::Ge, least))).collect();
    let mut forest = Forest::new();
    for link in &links {
        forest.insert(1, link);
    }
    for pair in links.windows(2) {
        let change = forest.remove(1, &pair[0]);
        assert_eq!(change.added, [Arc::new(pair[1].clone())]);
    }
    assert_eq!(forest.len(), 1);
}

/// Adds and removes one conjunction that covers many unrelated ones.
#[test]
fn many_unrelated_below_one_cover() {
    let cover = single("kind", Test::compare(Comparison::Eq, "flight"));
    let below = |index: usize| {
        parsed(&format!("kind = 'flight' AND number = {} AND delay {} 60", index / 2, [">=", "<"][index % 2]))
    };
    let mut forest = Forest::new();
    for index in 0..2_000 {
        assert_eq!(forest.insert(1, &below(index)).added.len(), 1);
    }
    assert_eq!(forest.insert(2, &cover).removed.len(), 2_000);
    assert!(forest.insert(3, &below(2_000)).is_empty());
    assert_eq!(forest.remove(2, &cover).added.len(), 2_001);
    for index in (0..=2_000).rev() {
        let owner = if index == 2_000 { 3 } else { 1 };
        assert_eq!(forest.remove(owner, &below(index)).removed.len(), 1);
    }
    assert_is_as_new(&forest);
}

/// Removes several roots with many unrelated children, in a forest with many more roots.
#[test]
fn a_storm_of_removals_compares_each_child_with_few() {
    let topic = |index: i64| single("topic", Test::compare(Comparison::Eq, index));
    let below = |topic: i64, index: i64| parsed(&format!("topic = {topic} AND x BETWEEN {index} AND {index}.5"));
    let (topics, children) = (5, 500);
    let mut forest = Forest::new();
    for topic in 0..20 {
        insert_all(&mut forest, 1, (0..children).map(|index| below(topic, index)));
    }
    insert_all(&mut forest, 2, (0..topics).map(topic));
    let compared = comparisons(|| {
        for index in 0..topics {
            assert_eq!(forest.remove(2, &topic(index)).added.len(), children as usize);
        }
    });
    let moved = (topics * children) as u64;
    assert!(compared < 3 * moved, "{compared} comparisons for {moved} children");
}

/// No box covers another, although each overlaps many.
#[test]
fn boxes_are_compared_with_few_others() {
    let side = |start: i64| Test::between(start, start + 100);
    let mut forest = Forest::new();
    let compared = comparisons(|| {
        for index in 0..2_000 {
            let constraints =
                [Constraint::new("x", side(index * 7 % 1_000)), Constraint::new("y", side(index * 11 % 1_009))];
            forest.insert(1, &Conjunction::new(constraints).expect("satisfiable"));
        }
    });
    assert_eq!(forest.root_count(), 2_000);
    assert!(compared < 2_000, "{compared} comparisons");
}

/// No `<>` covers another, and each covers all single values but one.
#[test]
fn inequalities_are_compared_with_few_others() {
    let mut forest = Forest::new();
    let compared = comparisons(|| {
        insert_all(&mut forest, 1, (0..1_000).map(|value| single("a", Test::compare(Comparison::Ne, value))));
    });
    assert_eq!(forest.root_count(), 1_000);
    assert!(compared < 20_000, "{compared} comparisons");
    assert!(forest.insert(1, &single("a", Test::compare(Comparison::Eq, 500))).is_empty());
}

/// The patterns have few characters in common.
#[test]
fn patterns_are_compared_with_few_others() {
    let word =
        |index: usize| (0..5).map(|place| char::from(b'a' + (index * 7 / 3_usize.pow(place) % 23) as u8)).collect();
    let patterns: BTreeSet<String> = (0..400).map(word).collect();
    let mut forest = Forest::new();
    let compared = comparisons(|| {
        insert_all(&mut forest, 1, patterns.iter().map(|part| single("a", Test::contains(part))));
        insert_all(&mut forest, 1, patterns.iter().map(|part| single("a", Test::suffix(part))));
    });
    assert_eq!(forest.len(), 2 * patterns.len());
    assert_eq!(forest.root_count(), patterns.len(), "what ends with a part contains it");
    assert!(compared < 10_000, "{compared} comparisons of {} patterns", 2 * patterns.len());
}

#[test]
fn patterns_that_begin_alike_are_compared_with_few_others() {
    let like = |text: String| single("topic", Test::like(&text, None).unwrap());
    let mut forest = Forest::new();
    let compared = comparisons(|| {
        insert_all(&mut forest, 1, (1_000..2_000).map(|number| like(format!("sensors/%/c{number}"))));
    });
    assert_eq!(forest.root_count(), 1_000);
    assert!(compared < 50_000, "{compared} comparisons of 500,000 pairs");
    assert_eq!(forest.insert(1, &like("sensors/%/c15%".into())).removed.len(), 100);
}

/// A lookup gives up among very many lists, but a filter that covers them all still finds each one.
#[test]
fn a_lookup_limits_only_the_lists_that_it_rejects() {
    // A list has one of two values for each bit of its number, so no value is rare.
    let list = |number: u32, last: &str| {
        let values = Vec::from_iter((0..10).map(|bit| format!("'v{bit}-{}'", number >> bit & 1)));
        parsed(&format!("name IN ('a', {}{last})", values.join(", ")))
    };
    let mut forest = Forest::new();
    insert_all(&mut forest, 1, (0..1_024).map(|number| list(number, ", 'z'")));
    let is_covered = |number: &u32| forest.insert(2, &list(*number, "")).added.is_empty();
    let covered = (0..1_024).filter(is_covered).count();
    assert!((128..896).contains(&covered), "{covered}");
    forest.insert(3, &single("name", Test::between("a", "z")));
    while !forest.is_settled() {
        forest.settle();
    }
    assert_eq!(forest.root_count(), 1);
}

/// The children of a removed root have two bounds each. Reinserting them must not compare all pairs, and removing the
/// roots that replace it must be cheap too.
#[test]
fn children_with_two_bounds_are_compared_with_few() {
    let bounds = |x: i64, y: i64| parsed(&format!("x >= {x} AND y >= {y}"));
    let mut forest = Forest::new();
    forest.insert(1, &bounds(0, 0));
    insert_all(&mut forest, 1, (1..=2_000).map(|index| bounds(index, index * 977 % 2_003)));
    let mut leaving = bounds(0, 0);
    let compared = comparisons(|| {
        for _ in 0..100 {
            forest.remove(1, &leaving);
            leaving = forest.roots().next().expect("many are left").clone();
        }
    });
    assert!(compared < 20_000, "{compared} comparisons");
}

#[test]
fn the_largest_roots_count_their_descendants() {
    let least = |attribute, least: i64| single(attribute, Test::compare(Comparison::Ge, least));
    let mut forest = Forest::new();
    for (owner, conjunction) in [(1, least("a", 1)), (2, least("a", 2)), (3, least("a", 3)), (3, least("b", 1))] {
        forest.insert(owner, &conjunction);
    }
    forest.insert(4, &least("a", 3));
    let summary = |conjunction, owners, example| RootSummary { conjunction, owners, example };
    let largest = forest.largest_roots(1).expect("few");
    assert_eq!(largest, [summary(least("a", 1), 4, Some(least("a", 3)))]);
    assert_eq!(forest.largest_roots(9).expect("few")[1], summary(least("b", 1), 1, None));

    forest.insert(5, &Conjunction::always());
    let all = forest.largest_roots(9).expect("few");
    assert_eq!(
        all.iter().map(|root| (&root.conjunction, root.owners)).collect::<Vec<_>>(),
        [(&Conjunction::always(), 6)]
    );

    insert_all(
        &mut forest,
        1,
        (0..=MAX_SUMMARIZED_NODES as i64).map(|value| single("c", Test::compare(Comparison::Eq, value))),
    );
    assert_eq!(forest.largest_roots(9), None);
}

#[test]
fn lists_of_values_are_compared_with_few_others() {
    let value = |number: u64| format!("airport {}", enroute_collections::hash_number(number, 7) % 200);
    for is_negated in [false, true] {
        let mut forest = Forest::new();
        let compared = comparisons(|| {
            for owner in 0..2_000 {
                let values = [0, 1, 2, 3].map(|which| value(4 * owner + which));
                let values = values.iter().map(|value| value.as_str().into());
                let test = if is_negated { Test::none_of(values) } else { Test::one_of(values) };
                forest.insert(owner, &single("dest", test));
            }
        });
        assert!(forest.root_count() > 1_990, "{}", forest.root_count());
        // There are four million pairs.
        assert!(compared < 10_000, "{compared}");
    }
}

#[test]
fn keys_find_the_coverer_among_many_similar_roots() {
    const COUNT: u64 = 1_500;
    let cases = [
        ("a = 230584300921369#", "a = 230584300921369# AND b = 1"),
        ("a BETWEEN 35693803#00 AND 35693803#99", "a IN (35693803#07, 35693803#70)"),
        ("a IN ('a#', 'm#', 'z#')", "a IN ('m#', 'z#')"),
        ("a IN ('a#', 'z#') AND kind = 1", "a = 'z#' AND kind = 1"),
        ("a PREFIX 'uploads/customers/#/'", "a LIKE 'uploads/customers/#/%.png'"),
        ("a PREFIX 'backups/#/' OR a PREFIX 'uploads/#/'", "a PREFIX 'uploads/#/a'"),
        ("a CONTAINS 'user-#'", "a SUFFIX 'from user-#.'"),
        ("a SUFFIX '@tenant#.mail.example.com'", "a = 'ann@tenant#.mail.example.com'"),
    ];
    for (outer, inner) in cases {
        let all =
            |text: &'static str| (0..COUNT).map(move |n| parsed(&text.replace('#', &format!("{:04}", n * 7 % COUNT))));
        let mut forest = Forest::new();
        let compared = comparisons(|| insert_all(&mut forest, 1, all(outer).chain(all(inner))));
        assert_eq!(forest.root_count() as u64, COUNT, "{outer}");
        assert!(compared < 100 * COUNT, "{outer}: {compared}");
        for conjunction in all(inner).chain(all(outer)) {
            forest.remove(1, &conjunction);
        }
        assert_is_as_new(&forest);
    }
}
