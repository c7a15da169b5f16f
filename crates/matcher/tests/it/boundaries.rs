//! Boundary values: integers that no `f64` represents, infinities, zeros, the first and last times, and strings that
//! differ only at the end. Every operator is tested with every pair of them.

use crate::checked::CheckedIndex;
use enroute_filter::{Comparison, Conjunction, Constraint, Event, Filter, Test, Timestamp, Value};

const COMPARISONS: [Comparison; 6] =
    [Comparison::Eq, Comparison::Ne, Comparison::Lt, Comparison::Le, Comparison::Gt, Comparison::Ge];

pub(crate) fn numbers() -> Vec<Value> {
    const FLOATS: i64 = 1 << 53;
    let ints = [
        FLOATS - 1,
        FLOATS,
        FLOATS + 1,
        FLOATS + 2,
        FLOATS + 3,
        -FLOATS - 1,
        -FLOATS,
        // These are two neighbouring `f64` values, 1,024 apart, and integers between them.
        i64::MAX - 1_023,
        i64::MAX - 1_022,
        i64::MAX - 511,
        i64::MAX - 1,
        i64::MAX,
        i64::MIN,
        i64::MIN + 1,
        -1,
        0,
        1,
    ];
    let large = FLOATS as f64;
    let floats = [
        f64::NEG_INFINITY,
        f64::MIN,
        i64::MIN as f64,
        (i64::MIN as f64).next_down(),
        -large,
        -1.0,
        -f64::MIN_POSITIVE,
        -0.0,
        0.0,
        5e-324,
        1.0_f64.next_down(),
        1.0,
        1.0_f64.next_up(),
        large.next_down(),
        large,
        large.next_up(),
        i64::MAX as f64,
        (i64::MAX as f64).next_down(),
        f64::MAX,
        f64::INFINITY,
    ];
    ints.into_iter().map(Value::Int).chain(floats.into_iter().map(Value::Float)).collect()
}

pub(crate) fn times() -> Vec<Value> {
    // Codes are the upper 32 bits.
    let nanoseconds = [i64::MIN, i64::MIN + 1, i64::MIN + (1 << 32), -1, 0, 1, (1 << 32) - 1, 1 << 32, i64::MAX];
    nanoseconds.into_iter().map(|time| Value::Time(Timestamp(time))).collect()
}

fn strings() -> Vec<Value> {
    let long = "x".repeat(1_000);
    let ends = ["", "\0", "\u{1}"].map(|end| format!("{long}{end}"));
    let short = [
        "",
        "\0",
        "\0\0",
        "\0\0\0\0",
        "\0\0\0\u{1}",
        "a",
        "a\0",
        "ab",
        "abc",
        "abcd",
        "abcd\0",
        "abcde",
        "abce",
        "b",
        "\u{d7ff}",
        "\u{e000}",
        "\u{ffff}",
        "\u{10000}",
        "\u{10ffff}",
        "\u{10ffff}\u{10ffff}",
    ];
    short.into_iter().map(Value::from).chain(ends.into_iter().map(Value::String)).collect()
}

/// Returns every operator with every operand or pair of operands, and the complements.
fn tests(values: &[Value]) -> Vec<Test> {
    let mut tests = vec![Test::Present, Test::Absent];
    for value in values {
        tests.extend(COMPARISONS.map(|comparison| Test::compare(comparison, value)));
        for other in values {
            tests.push(Test::between(value, other));
            tests.push(Test::not_between(value, other));
            tests.push(Test::one_of([value.as_ref(), other.as_ref()]));
            tests.push(Test::none_of([value.as_ref(), other.as_ref()]));
        }
        if let Value::String(text) = value {
            tests.extend([Test::prefix(text), Test::suffix(text), Test::contains(text)]);
            tests.extend([Test::prefix(text).complement(), Test::contains(text).complement()]);
        }
    }
    tests
}

fn event(value: &Value) -> Event {
    Event::builder().attribute("a", value.clone()).build().expect("short")
}

/// Inserts every test into one index, and matches every value.
fn every_test_meets_every_value(values: &[Value]) {
    let tests = tests(values);
    let mut checked = CheckedIndex::default();
    let filter =
        |test: &Test| Conjunction::new([Constraint::new("a", test.clone())]).map_or_else(Filter::never, Filter::from);
    let filters: Vec<Filter> = tests.iter().map(filter).collect();
    // The second round uses histograms built from the operands and events of the first.
    for round in 0..2 {
        for (id, filter) in (round * filters.len() as u64..).zip(&filters) {
            assert!(checked.insert(id, 0, filter));
        }
        for value in values.iter().chain(&[Value::Float(f64::NAN), Value::Bool(true)]) {
            checked.matches(&event(value));
        }
    }
}

#[test]
fn boundary_numbers() {
    every_test_meets_every_value(&numbers());
}

#[test]
fn boundary_times() {
    every_test_meets_every_value(&times());
}

#[test]
fn boundary_strings() {
    every_test_meets_every_value(&strings());
}

#[test]
fn boundary_names() {
    // Names of up to 16 bytes are compared by their head alone. These differ only in trailing zeros, or after 8 or 16
    // bytes.
    let (eight, sixteen) = ("abcdefgh", "0123456789abcdef");
    let names = ["a".to_owned(), "a\0".into(), "a\0\0".into(), "\0".into(), "\0\0".into(), "é".into(), "éé".into()];
    let longer = [eight, sixteen].into_iter().flat_map(|name| {
        let cut = name[..name.len() - 1].to_owned();
        [format!("{cut}\0"), cut, name.to_owned(), format!("{name}\0"), format!("{name}y"), format!("{name}z")]
    });
    let names: Vec<String> = names.into_iter().chain(longer).collect();
    let mut checked = CheckedIndex::default();
    let event = |name: &str| Event::builder().attribute(name, 1).payload(b"payload".as_slice()).build().expect("short");
    for (id, name) in (0..).zip(&names) {
        assert!(checked.matches(&event(name)).is_empty(), "{name:?} is not there yet");
        let present = Constraint::new(name.as_str(), Test::Present);
        assert!(checked.insert(id, 1, &Conjunction::new([present]).expect("not empty").into()));
    }
    for (id, name) in (0..).zip(&names) {
        assert_eq!(checked.matches(&event(name)), [id], "{name:?}");
        assert!(checked.remove(id));
        assert!(checked.matches(&event(name)).is_empty(), "{name:?} is no longer there");
    }
}
