//! Random filters and events, on domains small enough that they often match.

use enroute_filter::{Comparison, Conjunction, Constraint, Event, Filter, Limits, Test, Timestamp, Value};
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use std::collections::BTreeMap;

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Generates values of all types, mostly small numbers so that ranges match.
fn value() -> impl Strategy<Value = Value> {
    let floats = vec![1.0, 1.5, 1.0_f64.next_up(), 1.0_f64.next_down(), -0.0, f64::INFINITY, f64::NEG_INFINITY];
    prop_oneof![
        8 => (0..4_i64).prop_map(Value::Int),
        2 => select(floats).prop_map(Value::Float),
        // The first two differ by one, but round to the same `f64`.
        1 => select(vec![1 << 53, (1 << 53) + 1, i64::MIN, i64::MAX]).prop_map(Value::Int),
        1 => any::<bool>().prop_map(Value::Bool),
        3 => select(vec!["", "a", "ab", "abc", "b", "a\0", "\u{10ffff}", "é"]).prop_map(Value::from),
        1 => select(vec![0, 1, 2, i64::MIN, i64::MAX]).prop_map(|time| Value::Time(Timestamp(time))),
    ]
}

fn test() -> impl Strategy<Value = Test> {
    use Comparison::{Eq, Ge, Gt, Le, Lt, Ne};
    let comparison = select(vec![Eq, Ne, Lt, Le, Gt, Ge]);
    let values = |count| proptest::collection::vec(value(), count);
    let text = || select(vec!["", "a", "b", "ab", "c", "\u{10ffff}"]);
    prop_oneof![
        8 => (comparison, value()).prop_map(|(comparison, value)| Test::compare(comparison, &value)),
        3 => (value(), value()).prop_map(|(low, high)| Test::between(&low, &high)),
        1 => (value(), value()).prop_map(|(low, high)| Test::not_between(&low, &high)),
        3 => values(1..4).prop_map(|values| Test::one_of(values.iter().map(Value::as_ref))),
        1 => values(9..20).prop_map(|values| Test::one_of(values.iter().map(Value::as_ref))),
        1 => values(1..3).prop_map(|values| Test::none_of(values.iter().map(Value::as_ref))),
        1 => text().prop_map(Test::prefix),
        1 => text().prop_map(Test::suffix),
        1 => text().prop_map(Test::contains),
        1 => select(vec!["a_%", "_", "%b%", "a%c"]).prop_map(|pattern| Test::like(pattern, None).unwrap()),
        1 => Just(Test::Present),
        2 => Just(Test::Absent),
    ]
}

fn constraint() -> impl Strategy<Value = Constraint> {
    (select(&NAMES[..]), test()).prop_map(|(name, test)| Constraint::new(name, test))
}

fn conjunction(constraints: Vec<Constraint>) -> Filter {
    Conjunction::new(constraints).map_or_else(Filter::never, Filter::from)
}

/// Tests on formulas, some of which share a formula.
const FORMULAS: [&str; 11] = [
    "a + b < c",
    "a < b",
    "a >= b",
    "a = c OR c <> d",
    "a + b > 2",
    "a + b <= 2",
    "a + b IN (1, 2, 4)",
    "a * 2 - e < c",
    "LOWER(b) = 'a' OR LENGTH(b) = 2",
    "NOT (c / d > 1 AND a < b)",
    "-a % 3 = -1 AND a + 0 > -b",
];

/// Formulas with parameters, so that many filters differ only in their constants.
const OUTLINES: [&str; 8] = [
    "a * :k > b + :l",
    "b * :k <= :l",
    "a - c BETWEEN :k AND :l",
    "a + :k <> c",
    "a / :k = b OR a % :k = :l",
    "ABS(a - :k) < :l AND b + :k > a",
    "DISTANCE(a, b, :k, :l) < 100",
    "(a + :k) * (b + :l) = c * 2 AND e = 1",
];

fn outline() -> impl Strategy<Value = Filter> {
    let whole = [0, 1, 2, 3, -1, 1 << 52, (1 << 53) + 1, i64::MAX].map(Value::Int);
    let constant = select([&whole[..], &[0.5, 1e300].map(Value::Float)].concat());
    (select(&OUTLINES[..]), constant.clone(), constant)
        .prop_map(|(outline, k, l)| Filter::parse_bound(outline, [("k", k), ("l", l)]).unwrap())
}

/// Generates filters, some of them with formulas.
pub(crate) fn filter() -> impl Strategy<Value = Filter> {
    let formulas = prop_oneof![select(&FORMULAS[..]).prop_map(|text| Filter::parse(text).unwrap()), outline()];
    let both = |(plain, formula): (Filter, Filter)| plain.and(&formula, &Limits::default()).unwrap();
    prop_oneof![8 => plain_filter(), 1 => formulas.clone(), 3 => (plain_filter(), formulas).prop_map(both)]
}

/// Generates conjunctions, disjunctions of conjunctions, conjunctions of disjunctions, TRUE and FALSE.
fn plain_filter() -> impl Strategy<Value = Filter> {
    let limits = Limits::default();
    let constraints = |most| proptest::collection::vec(constraint(), 1..=most);
    let all = |filters: Vec<Filter>| {
        filters.iter().fold(Filter::always(), |all, one| all.and(one, &Limits::default()).unwrap())
    };
    prop_oneof![
        6 => constraints(4).prop_map(conjunction),
        3 => proptest::collection::vec(constraints(3), 1..4).prop_map(move |disjunction| {
            Filter::any_of(disjunction.into_iter().filter_map(Conjunction::new), &limits).unwrap()
        }),
        3 => proptest::collection::vec(constraints(3), 1..4).prop_map(move |factors| {
            let any = |factor: Vec<Constraint>| {
                let single = factor.into_iter().filter_map(|one| Conjunction::new([one]));
                Filter::any_of(single, &Limits::default()).unwrap()
            };
            all(factors.into_iter().map(any).collect())
        }),
        1 => select(vec![Filter::always(), Filter::never()]),
    ]
}

/// Generates events with some of the names, an occasional NaN, and a name that no filter uses.
pub(crate) fn event() -> impl Strategy<Value = Event> {
    let value = || prop_oneof![20 => value(), 1 => Just(Value::Float(f64::NAN))];
    let names = subsequence([&NAMES[..], &["unknown"]].concat(), 0..=6);
    let event = names.prop_flat_map(move |names| {
        let values = proptest::collection::vec(value(), names.len());
        values.prop_map(move |values| names.iter().copied().zip(values).collect::<BTreeMap<_, _>>())
    });
    event.prop_map(|attributes| {
        let set = |builder: enroute_filter::EventBuilder, (name, value): (&str, Value)| builder.attribute(name, value);
        attributes.into_iter().fold(Event::builder(), set).build().unwrap()
    })
}
