use super::*;
use crate::Event;
use proptest::prelude::*;
use serde_json::{Value, json};

const CASES: &str = include_str!("../../../testdata/eventbridge.txt");

fn convert(pattern: &str) -> EventBridgeFilter {
    EventBridgeFilter::convert(pattern, None).unwrap_or_else(|error| panic!("{pattern}: {error}"))
}

fn matches(converted: &EventBridgeFilter, event: &str) -> bool {
    converted.filter.matches(&Event::from_document(event).unwrap())
}

#[test]
fn patterns_convert_as_the_table_says() {
    let (mut pattern, mut checked) = ("", 0);
    for line in CASES.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        match line.strip_prefix("  ").and_then(|rest| rest.split_once(' ')) {
            None => pattern = line,
            Some(("=", text)) => assert_eq!(convert(pattern).text, text),
            Some(("~", text)) => assert_eq!(EventBridgeFilter::convert(pattern, Some(&[])).unwrap().text, text),
            Some(("!", start)) => {
                let error = EventBridgeFilter::convert(pattern, None).unwrap_err().to_string();
                assert!(error.starts_with(start), "{pattern}: {error}");
            }
            Some((sign, event)) => {
                let converted = convert(pattern);
                assert_eq!(matches(&converted, event), sign == "+", "{pattern}\n{event}\n{}", converted.text);
                checked += 1;
            }
        }
    }
    assert!(checked > 80, "{checked}");
}

#[test]
fn only_the_named_paths_are_searched_as_arrays() {
    let pattern = r#"{"id": [1], "order": {"items": {"opts": ["red"]}}}"#;
    let converted = EventBridgeFilter::convert(pattern, Some(&["order.items[]", "opts"])).unwrap();
    assert_eq!(converted.text, "id = 1 AND (order.items.opts = 'red' OR ANY(x IN order.items WHERE x.opts = 'red'))");
    assert_eq!(converted.warnings, [r#"the pattern has no field "opts"; array paths start at its top level"#]);
}

fn object(fields: usize, value: impl Fn(usize) -> Value) -> String {
    Value::Object((0..fields).map(|index| (format!("f{index}"), value(index))).collect()).to_string()
}

#[test]
fn a_wide_pattern_needs_the_paths_of_its_arrays() {
    assert!(convert(&object(5, |_| json!(["a"]))).warnings.is_empty());
    let pattern = object(12, |_| json!(["a"]));
    let error = EventBridgeFilter::convert(&pattern, None).unwrap_err().to_string();
    assert!(error.contains("--arrays"), "{error}");
    let exact = EventBridgeFilter::convert(&pattern, Some(&["f1", "f2", "f3", "f4"])).unwrap();
    assert!(exact.warnings.is_empty());
    assert!(matches(&exact, &object(12, |index| if (1..5).contains(&index) { json!(["a"]) } else { json!("a") })));
}

#[test]
fn oversized_patterns_are_refused() {
    let choice = r#""$or": [{"a": {"b": [1]}}, {"a": {"c": [1]}}]"#;
    for (pattern, reason) in [
        (r#"{"a":"#.repeat(10_000), "recursion limit"),
        (format!(r#"{{"{}a": [1]}}"#, "a.".repeat(64)), "more than 64 levels"),
        (format!(r#"{{"{}": [1]}}"#, "a".repeat(256)), "longer than 255 bytes"),
        (" ".repeat(300_000), "longer than 262144 bytes"),
        (json!({"a": ["x".repeat(20_000)]}).to_string(), "longer than 16384 bytes"),
        (object(400, |_| json!([1])), "at most 1000"),
        (object(10_000, |_| json!([1])), "too many fields"),
        (format!("{{{}}}", [choice; 100].join(",")), "combinations of $or"),
    ] {
        let error = EventBridgeFilter::convert(&pattern, None).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
    let deep = format!(r#"{{"{}a": [1]}}"#, "a.".repeat(60));
    assert!(EventBridgeFilter::convert(&deep, None).is_err() && EventBridgeFilter::convert(&deep, Some(&[])).is_ok());
}

/// Evaluates a pattern without `{"exists": false}` directly on JSON.
fn reference(pattern: &Value, event: &Value) -> bool {
    match (pattern, event) {
        (_, Value::Array(elements)) => elements.iter().any(|element| reference(pattern, element)),
        (Value::Object(fields), _) => fields.iter().all(|(key, inner)| match key.as_str() {
            "$or" => inner.as_array().unwrap().iter().any(|alternative| reference(alternative, event)),
            _ => reference(inner, &event[key]),
        }),
        (_, Value::Null | Value::Object(_)) => false,
        _ => pattern.as_array().unwrap().iter().any(|value| match value.get("anything-but") {
            Some(excluded) => excluded != event,
            None => value == event,
        }),
    }
}

fn scalar() -> impl Strategy<Value = Value> {
    prop_oneof![Just(json!(1)), Just(json!("s"))]
}

fn patterns() -> impl Strategy<Value = Value> {
    let values =
        || prop_oneof![scalar().prop_map(|it| json!([it])), scalar().prop_map(|it| json!([{"anything-but": it}]))];
    let inner = prop_oneof![
        values(),
        (values(), values()).prop_map(|(a, b)| json!({"a": a, "b": b})),
        (values(), values()).prop_map(|(a, b)| json!({"$or": [{"a": a}, {"b": b}]})),
    ];
    (inner, values()).prop_map(|(a, b)| json!({"a": a, "b": b}))
}

fn events() -> impl Strategy<Value = Value> {
    fn or_array(value: BoxedStrategy<Value>) -> BoxedStrategy<Value> {
        prop_oneof![value.clone(), prop::collection::vec(value, 0..3).prop_map(Value::from)].boxed()
    }
    let leaf = or_array(prop_oneof![4 => scalar(), 1 => Just(json!(true)), 1 => Just(Value::Null)].boxed());
    let record = (leaf.clone(), leaf.clone()).prop_map(|(a, b)| json!({"a": a, "b": b}));
    (prop_oneof![leaf.clone(), or_array(record.boxed())], leaf).prop_map(|(a, b)| json!({"a": a, "b": b}))
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::with_cases(100) })]

    #[test]
    fn filters_agree_with_direct_evaluation(pattern in patterns(), events in prop::collection::vec(events(), 30)) {
        let converted = convert(&pattern.to_string());
        for event in events {
            prop_assert_eq!(matches(&converted, &event.to_string()), reference(&pattern, &event), "{}", event);
        }
    }
}

#[test]
fn anything_but_warns_that_it_misses_null() {
    let warnings = |pattern| EventBridgeFilter::convert(pattern, None).unwrap().warnings;
    let found = warnings(r#"{"a": {"b": [{"anything-but": 5}]}, "c": [1]}"#);
    assert!(matches!(&found[..], [only] if only.contains(r#"a null in "a.b""#)), "{found:?}");
    assert!(warnings(r#"{"a": [{"anything-but": "x"}, {"exists": false}]}"#).is_empty());
}
