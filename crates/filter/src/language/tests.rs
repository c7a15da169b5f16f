//! Tests random filters with formulas against the reference evaluator.

use super::*;
use crate::{Conjunction, Constants, Event, Number, OutlineScratch, Value, ValueRef};
use proptest::prelude::*;
use proptest::sample::select;

const NAMES: [&str; 3] = ["a", "b", "[c d]"];

fn name() -> BoxedStrategy<String> {
    select(&NAMES[..]).prop_map(str::to_owned).boxed()
}

/// Generates numeric expressions.
fn number() -> BoxedStrategy<String> {
    let literal = select(&["0", "1", "2", "-1", "0.5", "3", "9007199254740993", "9223372036854775807", "1e300"][..]);
    let leaf = prop_oneof![3 => name(), 2 => literal.prop_map(str::to_owned)];
    let leaf = prop_oneof![8 => leaf, 1 => string().prop_map(|text| format!("LENGTH({text})"))];
    let reckoned = leaf.prop_recursive(3, 6, 2, |inner| {
        let two = (inner.clone(), select(&["+", "-", "*", "/", "%"][..]), inner.clone());
        prop_oneof![
            6 => two.prop_map(|(left, operation, right)| format!("({left} {operation} {right})")),
            1 => inner.clone().prop_map(|operand| format!("-{operand}")),
            1 => inner.clone().prop_map(|operand| format!("+ {operand}")),
            1 => inner.prop_map(|operand| format!("abs({operand})")),
        ]
    });
    reckoned.boxed()
}

/// Generates string expressions.
fn string() -> BoxedStrategy<String> {
    let leaf = prop_oneof![3 => name(), 1 => select(&["'a'", "'B'", "''"][..]).prop_map(str::to_owned)];
    let lower = leaf.clone().prop_map(|text| format!("LOWER({text})"));
    let upper = leaf.clone().prop_map(|text| format!("upper({text})"));
    prop_oneof![2 => leaf, 1 => lower, 1 => upper].boxed()
}

fn predicate() -> BoxedStrategy<String> {
    let comparison = || select(&["=", "<>", "<", "<=", ">", ">="][..]);
    let operand = || prop_oneof![4 => number(), 1 => string()];
    let not = || select(&["", "NOT "][..]);
    let text = select(&["LIKE 'a%'", "LIKE '_'", "PREFIX 'A'", "SUFFIX 'b'", "CONTAINS 'a'"][..]);
    prop_oneof![
        6 => (operand(), comparison(), operand()).prop_map(|(left, sign, right)| format!("{left} {sign} {right}")),
        1 => (operand(), not(), operand(), operand()).prop_map(|(one, not, a, b)| format!("{one} {not}IN ({a}, {b}, 1, 'a')")),
        1 => (operand(), not(), operand(), operand()).prop_map(|(one, not, a, b)| format!("{one} {not}BETWEEN {a} AND {b}")),
        1 => (string(), not(), text).prop_map(|(one, not, text)| format!("{one} {not}{text}")),
        1 => (name(), not()).prop_map(|(name, not)| format!("{name} IS {not}NULL")),
        1 => name(),
    ]
    .boxed()
}

/// Generates filters.
fn filter() -> BoxedStrategy<String> {
    let joined = predicate().prop_recursive(3, 6, 3, |inner| {
        let several = proptest::collection::vec(inner.clone(), 2..4);
        prop_oneof![
            (several, select(&[" AND ", " OR "][..])).prop_map(|(parts, word)| format!("({})", parts.join(word))),
            inner.prop_map(|operand| format!("NOT ({operand})")),
        ]
    });
    joined.boxed()
}

fn event() -> impl Strategy<Value = Event> {
    let numbers = [0.0, 0.5, 2.5, -3.0, 1e300, f64::NAN, f64::INFINITY].map(Value::Float).into_iter();
    let whole = [0, 1, 2, -1, 3, i64::MAX, i64::MIN, 9_007_199_254_740_993].map(Value::Int);
    let others = [Value::from("a"), Value::from("A"), Value::from("ab"), Value::from(""), Value::Bool(true)];
    crate::samples::event(["a", "b", "c d"], numbers.chain(whole).chain(others).collect(), 0.95)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(10_000))]

    #[test]
    fn formulas_agree_with_the_reference(text in filter(), events in proptest::collection::vec(event(), 30)) {
        let condition = parse_condition(&text, &[], &Limits::default()).map_err(|error| TestCaseError::fail(format!("{text}: {error}")))?;
        let Ok(filter) = Filter::parse(&text) else { return Err(TestCaseError::reject("too large")) };
        let wider = filter.conjunctions().iter().map(Conjunction::without_formulas);
        let wider = Filter::any_of(wider, &Limits::default()).expect("no larger than the filter");
        for event in events {
            let truth = condition.evaluate(&event) == Some(true);
            prop_assert_eq!(filter.matches(&event), truth, "{} as {} on {:?}", text, filter, event);
            prop_assert!(!truth || wider.matches(&event), "{} without formulas: {} on {:?}", text, wider, event);
        }
    }

    #[test]
    fn batch_evaluation_agrees_with_single_tests(text in filter(), events in proptest::collection::vec(event(), 10)) {
        let Ok(filter) = Filter::parse(&text) else { return Err(TestCaseError::reject("too large")) };
        for test in filter.conjunctions().iter().flat_map(Conjunction::formulas) {
            let Some((outline, constants)) = test.outline() else { continue };
            let attributes: Vec<_> = outline.attributes().collect();
            for (event, count) in events.iter().flat_map(|event| [1, 2, 5, 20, 70].map(|count| (event, count))) {
                let number_of = |place: usize| match event.get(attributes[place])? {
                    ValueRef::Int(int) => Some(Number::from(int)),
                    ValueRef::Float(float) => Number::from_f64(float),
                    _ => None,
                };
                let columns: Vec<f64> = constants.iter().flat_map(|constant| vec![*constant; count + 1]).collect();
                let largest = constants.iter().copied().filter(|constant| constant.is_finite()).fold(0.0, |a: f64, b| a.max(b.abs()));
                let expected = if test.matches(event) { count } else { 0 };
                for alike in [0, 1, u64::MAX] {
                    let mut passing = 0;
                    let constants = Constants { columns: &columns, room: count + 1, count, largest, alike };
                    let room = &mut OutlineScratch::default();
                    outline.passing(number_of, constants, room, |_, bits| passing += bits.count_ones() as usize);
                    prop_assert_eq!(passing, expected, "{} of {} on {:?}", count, test, event);
                }
            }
        }
    }

    #[test]
    fn formulas_can_be_written_and_sent(text in filter()) {
        let Ok(filter) = Filter::parse(&text) else { return Err(TestCaseError::reject("too large")) };
        let written = filter.to_string();
        prop_assert_eq!(Filter::parse(&written), Ok(filter.clone()), "{} as {}", text, written);
        prop_assert_eq!(Filter::from_bytes(&filter.to_bytes()), Ok(filter), "{} as {}", text, written);
        // Nested ORs are printed without parentheses and parse back as one, so compare after one round trip.
        let written = |text: &str| parse_condition(text, &[], &Limits::default()).map(|condition| condition.to_string());
        let once = written(&text).expect("a filter");
        prop_assert_eq!(written(&once), Ok(once), "{}", text);
    }
}

/// Samples a global grid and a dense grid around the reference point.
#[test]
fn distances_agree_with_the_reference() {
    let places =
        (-18..=18).flat_map(|north| (-18..=18).map(move |east| (f64::from(north) * 5.0, f64::from(east) * 20.0)));
    let near = (-20..=20)
        .flat_map(|north| (-20..=20).map(move |east| (40.6 + f64::from(north) / 20.0, -73.8 + f64::from(east) / 20.0)));
    for (latitude, longitude) in places.chain(near).chain([(40.6, 286.2), (91.0, 0.0), (0.0, f64::INFINITY)]) {
        let event = Event::builder().attribute("lat", latitude).attribute("lon", longitude).build().unwrap();
        for text in ["DISTANCE(lat, lon, 40.6, -73.8) < 50.5", "distance(lat, lon, -90, 0) BETWEEN 100 AND 20001.5"] {
            let condition = parse_condition(text, &[], &Limits::default()).unwrap();
            let truth = condition.evaluate(&event) == Some(true);
            assert_eq!(Filter::parse(text).unwrap().matches(&event), truth, "{text} at {latitude} {longitude}");
        }
    }
    let of = |text: &str| Filter::parse(text).unwrap();
    let new_york_to_paris = "DISTANCE(40.71, -74.01, 48.86, 2.35) BETWEEN 5830 AND 5845";
    assert_eq!(of(new_york_to_paris), Filter::always());
    let near = of("DISTANCE(lat, lon, 40.6, -73.8) < 50");
    let elsewhere = Event::builder().attribute("lat", 41.1).attribute("lon", -73.8).build().unwrap();
    assert!(!near.conjunctions()[0].without_formulas().matches(&elsewhere), "the index narrows it down");
}

#[test]
fn a_float_zero_equals_its_own_sum() {
    let event = Event::builder().attribute("a", 0.0).build().unwrap();
    let text = "NOT (a = (a + a))";
    assert_eq!(parse_condition(text, &[], &Limits::default()).unwrap().evaluate(&event), Some(false));
    assert!(!Filter::parse(text).unwrap().matches(&event));
}

#[test]
fn formulas_have_limits() {
    let sum = |count: usize| vec!["a"; count].join(" + ");
    assert!(Filter::parse(&format!("{} > 1", sum(400))).is_ok());
    let nested = |depth: usize| format!("{}a{} > 1", "a + (".repeat(depth), ")".repeat(depth));
    assert!(Filter::parse(&nested(15)).is_ok());
    assert_eq!(Filter::parse(&nested(16)).unwrap_err().kind.name(), "limit_nesting");
    assert_eq!(Filter::parse(&"abs(".repeat(100)).unwrap_err().kind.name(), "limit_nesting");
    // A short text whose formulas are repeated many times in disjunctive normal form.
    let factors: Vec<String> = (0..7).map(|n| format!("(x{n} OR y{n} + {} > {n})", sum(10))).collect();
    let error = Filter::parse(&factors.join(" AND ")).unwrap_err();
    assert_eq!(error.kind.name(), "limit_tokens");
    assert!(error.message().contains("fewer expressions"), "{}", error.message());
}
