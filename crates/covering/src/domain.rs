//! Test domains that are small enough for covering to occur, with events that distinguish all their filters.

use enroute_collections::Order;
use enroute_filter::{
    Class, Comparison, Conjunction, Constraint, Event, Filter, Limits, Number, Test, Timestamp, Value, ValueRef,
    ValueSet,
};
use proptest::prelude::*;
use std::sync::Arc;

pub(crate) const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];
const STRINGS: [&str; 4] = ["", "a", "ab", "b"];
const COMPARISONS: [Comparison; 6] =
    [Comparison::Eq, Comparison::Ne, Comparison::Lt, Comparison::Le, Comparison::Gt, Comparison::Ge];

/// Returns tests on the numbers 0 to 3, and presence tests.
pub(crate) fn number_tests() -> Vec<Test> {
    let mut tests = vec![Test::Absent, Test::Present, Test::In(ValueSet::all_of(Class::Number))];
    for value in 0..4 {
        tests.extend(COMPARISONS.map(|comparison| Test::compare(comparison, value)));
        tests.extend((value + 1..4).map(|high| Test::between(value, high)));
        tests.extend((value + 1..4).map(|other| Test::one_of([value.into(), other.into()])));
        tests.extend((value + 1..4).map(|other| Test::none_of([value.into(), other.into()])));
        tests.extend((value + 1..4).map(|high| Test::not_between(value, high)));
    }
    distinct(tests)
}

/// Returns tests without patterns on a few values of every type.
pub(crate) fn mixed_tests() -> Vec<Test> {
    let mut tests = vec![Test::Absent, Test::Present];
    tests.extend(
        [Class::Bool, Class::Number, Class::String, Class::Time].map(|class| Test::In(ValueSet::all_of(class))),
    );
    for value in values() {
        tests.extend(COMPARISONS.map(|comparison| Test::compare(comparison, &value)));
    }
    tests.extend(STRINGS.map(Test::prefix));
    tests.extend(STRINGS.map(|prefix| Test::prefix(prefix).complement()));
    tests.push(Test::one_of([ValueRef::Int(1), ValueRef::String("a"), ValueRef::Bool(true)]));
    tests.push(Test::one_of([ValueRef::Int(1), ValueRef::String("a")]));
    tests.push(Test::one_of([ValueRef::String("a"), ValueRef::String("b")]));
    tests.push(Test::between(0, 1));
    tests.push(Test::between("a", "b"));
    distinct(tests)
}

/// Returns tests with patterns, their complements, and their unions with string sets.
pub(crate) fn pattern_tests() -> Vec<Test> {
    let like = |pattern| Test::like(pattern, None).expect("has no escape");
    let mut tests = vec![Test::suffix("b"), Test::suffix("ab"), Test::contains("a"), Test::contains("ab")];
    tests.extend(["a%b", "%a%b", "_", "_b", "a_", "%a%b%", "__%", "ab_%"].map(like));
    tests.extend(tests.clone().iter().map(Test::complement));
    let unions: Vec<Test> = tests
        .iter()
        .flat_map(|test| {
            [Test::prefix("a"), Test::compare(Comparison::Ne, "ab"), tests[2].clone()].map(|set| set.union(test))
        })
        .flatten()
        .collect();
    let intersections: Vec<Test> = tests.iter().filter_map(|test| test.intersection(&Test::prefix("a"))).collect();
    tests.extend(unions);
    tests.extend(intersections);
    distinct(tests)
}

fn distinct(mut tests: Vec<Test>) -> Vec<Test> {
    tests.retain(|test| !test.is_never());
    tests.order();
    tests.dedup();
    tests
}

fn values() -> Vec<Value> {
    let scalars = [Value::from(true), Value::from(1), Value::from(2.5), Value::from(Timestamp(7))];
    scalars.into_iter().chain(STRINGS.map(Value::from)).collect()
}

/// Returns values at and next to every bound of the number tests. `None` stands for an absent attribute.
pub(crate) fn number_points() -> Vec<Option<Value>> {
    let mut points = vec![None, Some(Value::Float(f64::NAN)), Some(Value::from("a"))];
    for value in 0..4 {
        points.extend(beside_number(Number::from(value)));
    }
    points
}

/// Returns values at and next to every bound of the mixed tests, and strings that distinguish the patterns.
pub(crate) fn mixed_points() -> Vec<Option<Value>> {
    let mut points = vec![None, Some(Value::Float(f64::NAN)), Some(Value::Bool(false)), Some(Value::Bool(true))];
    points.extend([0.0, 1.0, 2.5].into_iter().filter_map(Number::from_f64).flat_map(beside_number));
    points.extend([6, 7, 8].map(|time| Some(Value::Time(Timestamp(time)))));
    points.extend(STRINGS.map(|string| Some(Value::from(string))));
    points.extend(STRINGS.map(|string| Some(Value::from(format!("{string}\0")))));
    points.extend(["c", "ac", "abc", "ba", "bb", "bab", "aab", "aba", "é"].map(|string| Some(Value::from(string))));
    points
}

fn beside_number(number: Number) -> [Option<Value>; 3] {
    [number.predecessor(), Some(number), number.successor()].map(|near| near.map(|near| near.to_value().to_value()))
}

/// Returns one event for each combination of points on the first `names` attributes.
pub(crate) fn events(points: &[Option<Value>], names: usize) -> Vec<Event> {
    let mut builders = vec![Event::builder()];
    for name in &NAMES[..names] {
        let with_point = |builder: &enroute_filter::EventBuilder| {
            let builder = builder.clone();
            let event = move |point: &Option<Value>| match point {
                Some(value) => builder.clone().attribute(*name, value.clone()),
                None => builder.clone(),
            };
            points.iter().map(event).collect::<Vec<_>>()
        };
        builders = builders.iter().flat_map(with_point).collect();
    }
    builders.into_iter().map(|builder| builder.build().expect("is small")).collect()
}

/// Generates conjunctions of tests on some of the first `names` attributes.
pub(crate) fn conjunction(tests: Vec<Test>, names: usize) -> impl Strategy<Value = Conjunction> {
    let test = proptest::option::of(proptest::sample::select(tests));
    proptest::collection::vec(test, names).prop_map(|tests| {
        let named = NAMES.iter().zip(tests).filter_map(|(name, test)| Some(Constraint::new(*name, test?)));
        Conjunction::new(named).expect("each attribute has one test, and something passes it")
    })
}

/// An owner, an index into a pool of conjunctions, and whether the step is an insertion.
pub(crate) type Step = (u64, usize, bool);

/// Generates a pool of conjunctions, and random insertions and removals that end with the removal of everything.
pub(crate) fn workload(
    tests: Vec<Test>,
    names: usize,
    owners: u64,
) -> impl Strategy<Value = (Vec<Conjunction>, Vec<Step>)> {
    let pool = proptest::collection::vec(conjunction(tests, names), 1..24);
    let step = (0..owners, any::<prop::sample::Index>(), proptest::bool::weighted(0.6));
    (pool, proptest::collection::vec(step, 0..80)).prop_map(move |(pool, steps)| {
        let len = pool.len();
        let steps = steps.into_iter().map(|(owner, index, is_insert)| (owner, index.index(len), is_insert));
        let removals = (0..owners).flat_map(|owner| (0..len).map(move |index| (owner, index, false)));
        (pool, steps.chain(removals).collect())
    })
}

/// Generates disjunctions of up to three such conjunctions.
pub(crate) fn filter(tests: Vec<Test>, names: usize) -> impl Strategy<Value = Filter> {
    proptest::collection::vec(conjunction(tests, names), 0..=3)
        .prop_map(|conjunctions| Filter::any_of(conjunctions, &Limits::default()).expect("is small"))
}

/// Parses a filter that consists of one conjunction.
pub(crate) fn parsed(text: &str) -> Conjunction {
    let filter = Filter::parse(text).unwrap_or_else(|error| panic!("{}", error.render(text)));
    let [conjunction] = filter.conjunctions() else { panic!("{text} is not a single conjunction") };
    conjunction.clone()
}

/// Builds a conjunction of one constraint.
pub(crate) fn single(name: &str, test: Test) -> Conjunction {
    Conjunction::new([Constraint::new(Arc::from(name), test)]).expect("satisfiable")
}
