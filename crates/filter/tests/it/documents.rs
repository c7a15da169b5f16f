//! Documents: JSON objects that subscribers restore whole.

use enroute_filter::{Event, EventBuilder, JsonEvent, JsonEvents, JsonReader, ValueRef};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::Value as Json;

fn read(text: &str) -> JsonEvent {
    JsonEvents::new(JsonReader { times: vec!["t".to_owned()], ..JsonReader::default() }).read_document(text).unwrap()
}

fn names(event: &Event) -> Vec<&str> {
    event.attributes().map(|(name, _)| name).filter(|name| !name.starts_with(Event::HIDDEN)).collect()
}

#[test]
fn the_encoding_is_stable() {
    let event = Event::from_document(r#"{"tags":["a"],"c":{"n":1,"x":null}}"#).unwrap();
    let expected = Event::builder().attribute("c.n", 1).attribute("tags[]", r#"["a"]"#);
    assert_eq!(event, expected.attribute("enroute.shape", r#"[1,["c",0,"x"]]"#).build().unwrap());
    assert_eq!(event.to_json(), r#"{"c.n":1,"tags":["a"]}"#);
}

#[test]
fn the_shape_restores_a_document() {
    let deep = format!("{}null{}", r#"{"a":"#.repeat(64), "}".repeat(64));
    for text in [
        "{}",
        r#"{"z":null,"y":{},"x":[],"w":{"v":{}},"u":[{},[],null]}"#,
        r#"{"a.b":1,"a":{"c":2,"b":null,"":3},"":{"":{}},"a.d":{"e":4}}"#,
        r#"{"":[1],"a":[{"k":1,"k":2,"k[]":3}]}"#,
        r#"{"f":-0.0,"g":1.0,"h":1e+300,"i":-9223372036854775808,"j":[123456789012345678901234567890]}"#,
        r#"{"{":"{","enroute":{"ttl":5,"shape":[1]},"failed":{"enroute.shape":"[]"}}"#,
        &deep,
    ] {
        let event = Event::from_document(text).unwrap();
        assert!(event.has_shape() && event.payload().is_empty(), "{text}");
        assert_eq!(event.to_document(), text);
    }
    let event = Event::from_document("\u{feff}{\r\n \"b\" : \"\\u00e9\",\r\n \"a\" : [ 1E2 ]\r\n}\r\n").unwrap();
    assert_eq!(event.to_document(), r#"{"b":"é","a":[100.0]}"#);
}

#[test]
fn the_payload_keeps_what_attributes_would_lose() {
    let (long_name, long) = ("n".repeat(254), "x".repeat(70_000));
    for (members, visible, hidden) in [
        (r#""n":18446744073709551615"#.to_owned(), &["k", "n"][..], "n"),
        (r#""n":1e999"#.to_owned(), &["k"], "n"),
        (r#""n":[1e999]"#.to_owned(), &["k", "n[]"], "n"),
        (r#""s":"\ud83d""#.to_owned(), &["k", "s"], "s"),
        (r#""s":["\ud83d"]"#.to_owned(), &["k", "s[]"], "s"),
        (r#""":1"#.to_owned(), &["k"], ""),
        (r#""x[]":"[1]""#.to_owned(), &["k"], "x[]"),
        (r#""a.b":1,"a":{"b":2}"#.to_owned(), &["k"], "a.b"),
        (r#""enroute":{"shape":"[0]"}"#.to_owned(), &["k"], "enroute.shape"),
        (r#""t":"9999-01-01T00:00:00Z""#.to_owned(), &["k", "t"], "t"),
        (format!(r#""{long_name}":[]"#), &["k"], &format!("{}…", &long_name[..40])),
        (format!(r#""a":["{long}"],"b":"{}","topic":"{long}""#, &long[..60_000]), &["b", "k"], "topic"),
    ] {
        let text = format!(r#"{{{members},"k":true}}"#);
        let JsonEvent { event, warnings, .. } = read(&text);
        assert_eq!(names(&event), visible, "{text}");
        assert_eq!(warnings.iter().map(|warning| warning.attribute()).collect::<Vec<_>>(), [hidden]);
        assert_eq!((event.to_document(), event.payload()), (text.clone(), text.clone().into()));
        let strict = JsonReader { times: vec!["t".to_owned()], strict: true, ..JsonReader::default() };
        assert!(JsonEvents::new(strict).read_document(&text).is_err(), "{text}");
    }
}

#[test]
fn the_payload_is_used_if_there_is_no_place_for_the_shape() {
    let own = read(r#"{"enroute.shape":"round","n":null}"#);
    assert_eq!((own.event.to_json().as_str(), own.warnings), (r#"{"enroute.shape":"round"}"#, vec![]));
    assert_eq!(own.event.to_document(), r#"{"enroute.shape":"round","n":null}"#);
    for (count, attributes) in [(1_023, 1_024), (1_024, 1_024), (5_000, 1_024)] {
        let text = format!("{{{}}}", (0..count).map(|n| format!(r#""n{n}":{n}"#)).collect::<Vec<_>>().join(","));
        let event = Event::from_document(&text).unwrap();
        assert_eq!((event.attribute_count(), event.has_shape()), (attributes, count == 1_023));
        assert_eq!(event.to_document(), text);
    }
}

#[test]
fn non_finite_numbers_become_null_and_times_rfc_3339() {
    let document = read(r#"{"t":1357020000,"x":NaN,"a":[-Infinity]}"#).event.to_document();
    assert_eq!(document, r#"{"t":"2013-01-01T06:00:00Z","x":null,"a":[null]}"#);
    assert_eq!(read(r#"{"x":NaN,"":"NaN"}"#).event.to_document(), r#"{"x":null,"":"NaN"}"#);
}

#[test]
fn invalid_and_oversized_documents_are_refused() {
    let deep = format!("{{\"a\":{}{}}}", "[".repeat(100_000), "]".repeat(100_000));
    let large = format!("{{\"a\":\"{}\"}}", "x".repeat(1 << 20));
    for (text, name) in [
        ("1", "event_syntax"),
        ("[{}]", "event_syntax"),
        (r#"{"a":NaN}"#, "event_syntax"),
        (r#"{"a":{"b":null,"b":null}}"#, "event_duplicate"),
        (&deep, "limit_nesting"),
        (&large, "limit_payload"),
    ] {
        assert_eq!(Event::from_document(text).unwrap_err().name(), name);
    }
    // White space does not count.
    assert_eq!(Event::from_document(&format!("{{\"\":{}1}}", " ".repeat(2 << 20))).unwrap().payload(), r#"{"":1}"#);
}

#[test]
fn any_event_has_a_document() {
    let event = Event::builder().attribute("a", 1).attribute("a.b", 2).attribute("c.d.e", 3).attribute("c.f[]", "[4]");
    let event = event.attribute("c.f.g", 5).attribute("c-", f64::NAN);
    let nested = r#"{"a":1,"a.b":2,"c-":null,"c":{"d":{"e":3},"f.g":5,"f":[4]}}"#;
    for (payload, expected) in [("", nested), ("[1]", nested), ("{", nested), ("{ \"p\":\n\"a b\" }", r#"{"p":"a b"}"#)]
    {
        assert_eq!(event.clone().payload(payload).build().unwrap().to_document(), expected);
    }
}

#[test]
fn a_shape_that_contradicts_the_attributes_is_an_ordinary_string() {
    let deep = r#"["a","#.repeat(10_000);
    for shape in ["[]", "[0,0]", "[0,1]", "[-1]", "[0.5]", r#"[0,"a"]"#, r#"[["b",0]]"#, "[0,[]]", "[0,null]", &deep] {
        let event = Event::builder().attribute("a", 1).attribute(Event::SHAPE, shape).build().unwrap();
        assert!(!event.has_shape(), "{shape}");
        assert_eq!(event.to_document(), serde_json::json!({"a": 1, "enroute": {"shape": shape}}).to_string());
    }
}

#[test]
fn added_attributes_join_the_document() {
    let event = Event::from_document(r#"{"z":{"y":1,"x":null},"note":null,"b":[]}"#).unwrap();
    let event = event.to_builder().attribute("enroute.ttl", 60).attribute("note", "n").build().unwrap();
    assert_eq!(event.to_document(), r#"{"z":{"y":1,"x":null},"b":[],"enroute.ttl":60,"note":"n"}"#);
    assert_eq!(event.get("enroute.ttl"), Some(ValueRef::Int(60)));
}

#[test]
fn a_dead_letter_contains_the_original_document() {
    let original = Event::from_document(r#"{"z":null,"a":[1]}"#).unwrap();
    let add = |event: EventBuilder, (name, value): (&str, ValueRef<'_>)| {
        event.attribute(format!("failed.{name}"), value.to_value())
    };
    let letter = original.attributes().fold(Event::builder().attribute("enroute.failed", "jobs"), add).build().unwrap();
    assert_eq!(letter.to_document(), r#"{"enroute":{"failed":"jobs"},"failed":{"z":null,"a":[1]}}"#);
    assert_eq!(letter.to_json(), r#"{"enroute.failed":"jobs","failed.a":[1]}"#);
}

/// Compact JSON objects with unsorted keys. The few keys often collide after flattening.
fn objects() -> impl Strategy<Value = String> {
    fn object(value: impl Strategy<Value = String>) -> impl Strategy<Value = String> {
        let keys = vec!["a", "b", "c", "a.b", "b.", "", "é\"", "a[]", "enroute", "shape", "enroute.shape"];
        let keys = proptest::sample::subsequence(keys, 0..4).prop_shuffle();
        (keys, proptest::collection::vec(value, 4)).prop_map(|(keys, values)| {
            let members = keys.into_iter().zip(values).map(|(key, value)| format!("{}:{value}", Json::from(key)));
            format!("{{{}}}", members.collect::<Vec<_>>().join(","))
        })
    }
    let scalar = prop_oneof![
        Just(Json::Null),
        any::<bool>().prop_map(Json::from),
        any::<i64>().prop_map(Json::from),
        any::<f64>().prop_map(Json::from),
        "[\\[\\]0\"\\\\\n é🚀]{0,3}".prop_map(Json::from),
    ];
    object(scalar.prop_map(|scalar| scalar.to_string()).prop_recursive(4, 24, 3, |inner| {
        let array = proptest::collection::vec(inner.clone(), 0..3).prop_map(|all| format!("[{}]", all.join(",")));
        prop_oneof![array, object(inner)]
    }))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn documents_round_trip(text in objects()) {
        let event = Event::from_document(&text).unwrap();
        prop_assert_eq!(&event.to_document(), &text);
        prop_assert_eq!(event.has_shape(), event.payload().is_empty());
        // Filters see the same attributes with and without the shape.
        if event.has_shape() && let Ok(flat) = JsonReader::default().read(&text) {
            prop_assert!(event.attributes().filter(|(name, _)| *name != Event::SHAPE).eq(flat.attributes()));
        }
    }

    #[test]
    fn flat_events_survive_both_outputs(text in objects()) {
        if let Ok(event) = JsonReader::default().read(&text) && !event.has_shape() && event.payload().is_empty() {
            for output in [event.to_json(), event.to_document()] {
                prop_assert_eq!(&JsonReader::default().read(&output).unwrap(), &event);
            }
        }
    }
}
