//! Generators for property tests. The domains are small so that filters overlap: a few values and their immediate
//! neighbours. Each generated test comes with a syntax tree whose direct evaluation is the oracle.

use crate::set::DiscreteOrder;
use crate::{Comparison, Event, Number, Operator, Test, Timestamp, Value, ValueRef};
use proptest::prelude::*;
use proptest::sample::select;

const COMPARISONS: [Comparison; 6] =
    [Comparison::Eq, Comparison::Ne, Comparison::Lt, Comparison::Le, Comparison::Gt, Comparison::Ge];

const PATTERNS: [&str; 10] = ["%a", "%b", "%ab", "%a%", "a%b", "_", "_%", "%_b", "__", "a%a%"];

/// A test of one attribute, as it might be written.
#[derive(Clone, Debug)]
pub(crate) enum Spelling {
    Absent,
    Present,
    Compare(Comparison, Value),
    OneOf(Vec<Value>),
    NoneOf(Vec<Value>),
    Between(Value, Value),
    NotBetween(Value, Value),
    Prefix(&'static str),
    Like(&'static str),
    NotLike(&'static str),
    And(Box<Spelling>, Box<Spelling>),
    Or(Box<Spelling>, Box<Spelling>),
}

impl Spelling {
    /// Builds the test with the set algebra. Returns `None` if it is never true or cannot be a single test.
    pub(crate) fn test(&self) -> Option<Test> {
        let test = match self {
            Spelling::Absent => Test::Absent,
            Spelling::Present => Test::Present,
            Spelling::Compare(comparison, value) => Test::compare(*comparison, value),
            Spelling::OneOf(values) => Test::one_of(values.iter().map(Value::as_ref)),
            Spelling::NoneOf(values) => Test::none_of(values.iter().map(Value::as_ref)),
            Spelling::Between(low, high) => Test::between(low, high),
            Spelling::NotBetween(low, high) => Test::not_between(low, high),
            Spelling::Prefix(prefix) => Test::prefix(prefix),
            Spelling::Like(pattern) => Test::like(pattern, None).unwrap(),
            Spelling::NotLike(pattern) => Test::like(pattern, None).unwrap().complement(),
            Spelling::And(a, b) => a.test()?.intersection(&b.test()?)?,
            Spelling::Or(a, b) => match (a.test(), b.test()) {
                (Some(a), Some(b)) => a.union(&b)?,
                (a, b) => a.or(b)?,
            },
        };
        (!test.is_never()).then_some(test)
    }

    /// Evaluates the tree with the reference evaluator, which shares no code with the set algebra.
    pub(crate) fn holds(&self, value: Option<ValueRef<'_>>) -> bool {
        let is =
            |comparison, operand: &Value| Operator::Compare(comparison, operand.clone()).evaluate(value) == Some(true);
        let fits = |pattern: &str| Operator::Like { pattern: pattern.to_owned(), escape: None }.evaluate(value);
        match self {
            Spelling::Absent => value.is_none(),
            Spelling::Present => value.is_some(),
            Spelling::Compare(comparison, operand) => is(*comparison, operand),
            Spelling::OneOf(operands) => operands.iter().any(|operand| is(Comparison::Eq, operand)),
            Spelling::NoneOf(operands) => value.is_some() && operands.iter().all(|operand| is(Comparison::Ne, operand)),
            Spelling::Between(low, high) => is(Comparison::Ge, low) && is(Comparison::Le, high),
            Spelling::NotBetween(low, high) => is(Comparison::Lt, low) || is(Comparison::Gt, high),
            Spelling::Prefix(prefix) => matches!(value, Some(ValueRef::String(string)) if string.starts_with(prefix)),
            Spelling::Like(pattern) => fits(pattern) == Some(true),
            Spelling::NotLike(pattern) => fits(pattern) == Some(false),
            Spelling::And(a, b) => a.holds(value) && b.holds(value),
            Spelling::Or(a, b) => a.holds(value) || b.holds(value),
        }
    }
}

fn operands() -> Vec<Value> {
    let numbers = [
        Value::Int(0),
        Value::Float(-0.0),
        Value::Int(1),
        Value::Float(1.5),
        Value::Int((1 << 53) + 1),
        Value::Float(9_007_199_254_740_992.0),
        Value::Int(i64::MAX),
        Value::Float(9_223_372_036_854_775_808.0),
        Value::Float(f64::INFINITY),
    ];
    let strings = ["", "a", "ab", "b", "\u{10ffff}"].map(Value::from);
    let times = [i64::MIN, 0, 7].map(|time| Value::Time(Timestamp(time)));
    let others = [Value::Bool(true), Value::Bool(false), Value::Float(f64::NAN)];
    numbers.into_iter().chain(strings).chain(times).chain(others).collect()
}

/// Returns the operands, their immediate neighbours and some strings that match the patterns: at least one value from
/// every region that the generated tests can distinguish. A number appears as both integer and float where possible.
pub(crate) fn candidates() -> Vec<Value> {
    let mut candidates = operands();
    for operand in operands() {
        match operand {
            Value::Int(_) | Value::Float(_) => {
                let number = match operand {
                    Value::Int(int) => Some(Number::from(int)),
                    Value::Float(float) => Number::from_f64(float),
                    _ => None,
                };
                let Some(number) = number else { continue };
                let around = [number.predecessor(), Some(number), number.successor()];
                for number in around.into_iter().flatten() {
                    candidates.push(number.to_value().to_value());
                    let float = number.to_f64_rounded();
                    candidates.extend((Number::from_f64(float) == Some(number)).then_some(Value::Float(float)));
                }
            }
            Value::Time(Timestamp(time)) => {
                candidates.extend([time.saturating_sub(1), time + 1].map(|time| Value::Time(Timestamp(time))));
            }
            Value::String(string) => candidates.push(Value::String(format!("{string}\0"))),
            Value::Bool(_) => {}
        }
    }
    candidates.push(Value::Float(f64::NEG_INFINITY));
    candidates.push(Value::Time(Timestamp(i64::MAX)));
    // The first strings after each prefix range, and a few more.
    candidates.extend(["ac", "c", "ba", "aa", "aab", "abb", "aba", "bab", "z", "zz"].map(Value::from));
    let least = Value::String(Box::<str>::least().into());
    assert!(candidates.contains(&least));
    candidates
}

/// Configures the number of cases, allowing for the roughly half of all spellings that are rejected.
pub(crate) fn cases(cases: u32) -> ProptestConfig {
    ProptestConfig { max_local_rejects: 100 * cases, ..ProptestConfig::with_cases(cases) }
}

/// Generates events in which each name is absent or has one of `values`.
pub(crate) fn event(names: [&'static str; 3], values: Vec<Value>, presence: f64) -> impl Strategy<Value = Event> {
    proptest::collection::vec(proptest::option::weighted(presence, select(values)), names.len()).prop_map(
        move |values| {
            let attributes = names.into_iter().zip(values).filter_map(|(name, value)| Some((name, value?)));
            attributes.fold(Event::builder(), |builder, (name, value)| builder.attribute(name, value)).build().unwrap()
        },
    )
}

fn operand() -> impl Strategy<Value = Value> + Clone {
    select(operands())
}

/// Generates single comparisons.
fn leaf(with_patterns: bool) -> BoxedStrategy<Spelling> {
    let values = proptest::collection::vec(operand(), 0..4);
    let leaf = prop_oneof![
        1 => Just(Spelling::Absent),
        1 => Just(Spelling::Present),
        4 => (select(&COMPARISONS[..]), operand()).prop_map(|(comparison, value)| Spelling::Compare(comparison, value)),
        1 => values.clone().prop_map(Spelling::OneOf),
        1 => values.prop_map(Spelling::NoneOf),
        1 => (operand(), operand()).prop_map(|(low, high)| Spelling::Between(low, high)),
        1 => (operand(), operand()).prop_map(|(low, high)| Spelling::NotBetween(low, high)),
        1 => select(&["", "a", "ab", "\u{10ffff}"][..]).prop_map(Spelling::Prefix),
    ];
    if with_patterns {
        let pattern = select(&PATTERNS[..]);
        prop_oneof![
            2 => leaf,
            1 => pattern.clone().prop_map(Spelling::Like),
            1 => pattern.prop_map(Spelling::NotLike),
        ]
        .boxed()
    } else {
        leaf.boxed()
    }
}

/// Generates combinations of a few comparisons of one attribute.
fn spelling(with_patterns: bool) -> impl Strategy<Value = Spelling> {
    leaf(with_patterns).prop_recursive(3, 6, 2, |inner| {
        (inner.clone(), inner, any::<bool>()).prop_map(|(a, b, both)| {
            let (a, b) = (Box::new(a), Box::new(b));
            if both { Spelling::And(a, b) } else { Spelling::Or(a, b) }
        })
    })
}

/// Generates a spelling with its test.
pub(crate) fn test(with_patterns: bool) -> impl Strategy<Value = (Spelling, Test)> {
    spelling(with_patterns).prop_filter_map("never true, or not one test", |spelling| {
        let test = spelling.test()?;
        // `Spelling::test` drops any part that is not a single test, such as "absent or in a set".
        let faithful = !contains_split_union(&spelling);
        faithful.then_some((spelling, test))
    })
}

fn contains_split_union(spelling: &Spelling) -> bool {
    match spelling {
        Spelling::Or(a, b) => {
            let split = matches!((a.test(), b.test()), (Some(a), Some(b)) if a.union(&b).is_none());
            split || contains_split_union(a) || contains_split_union(b)
        }
        Spelling::And(a, b) => contains_split_union(a) || contains_split_union(b),
        _ => false,
    }
}
