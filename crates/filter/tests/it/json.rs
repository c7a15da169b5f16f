//! Conversion between events and JSON.

use enroute_filter::{
    Event, JsonError, JsonEvents, JsonReader, JsonWarning, Limit, LimitExceeded, Limits, Timestamp, Value, ValueRef,
};
use enroute_testkit::size;
use proptest::prelude::*;

fn read(text: &str) -> Result<Event, JsonError> {
    JsonReader::default().read(text)
}

#[track_caller]
fn attributes(text: &str, expected: &[(&str, Value)]) {
    let event = read(text).unwrap();
    let found: Vec<_> = event.attributes().map(|(name, value)| (name, value.to_value())).collect();
    assert_eq!(found, expected, "{text}");
}

#[track_caller]
fn refused(text: &str, message: &str) {
    let error = read(text).unwrap_err().to_string();
    assert!(error.contains(message), "{text}: {error}");
}

#[test]
fn scalars_become_attributes() {
    attributes("{}", &[]);
    attributes(
        " {\"s\" : \"x\", \"i\":-7 , \"f\":1.5,\n\"t\":true,\"u\":false,\"n\":null}\r\n",
        &[
            ("f", Value::Float(1.5)),
            ("i", Value::Int(-7)),
            ("s", Value::from("x")),
            ("t", Value::Bool(true)),
            ("u", Value::Bool(false)),
        ],
    );
}

#[test]
fn objects_flatten_to_dotted_names() {
    attributes(
        r#"{"a":{"b":{"c":1},"d":2},"a.e":3,"x":{},"":{"y":4}}"#,
        &[(".y", Value::Int(4)), ("a.b.c", Value::Int(1)), ("a.d", Value::Int(2)), ("a.e", Value::Int(3))],
    );
}

#[test]
fn arrays_are_stored_in_one_spelling() {
    let text = r#"{"a": [1, [2e0, -0, -0.0], {"z": "\u00e9\/\u000a", "\u0061": null}], "b": {"c": [ ]}, "d": 1}"#;
    let a = r#"[1,[2.0,0,-0.0],{"z":"é/\n","a":null}]"#;
    attributes(text, &[("a[]", Value::from(a)), ("b.c[]", Value::from("[]")), ("d", Value::Int(1))]);
    let event = JsonReader { strict: true, ..JsonReader::default() }.read(text).unwrap();
    assert_eq!(event.to_json(), format!(r#"{{"a":{a},"b.c":[],"d":1}}"#));
    let large = r#"{"a":[18446744073709551615,-123456789012345678901234567890]}"#;
    assert_eq!(read(large).unwrap().to_json(), large);
}

#[test]
fn arrays_never_displace_scalars() {
    let (string, long) = ("s".repeat(40_000), "l".repeat(30_000));
    let many: String = (0..1_023).map(|n| format!(r#""n{n}":0,"#)).collect();
    for (scalars, array) in [
        (format!(r#""s":"{string}","#), format!(r#"["{long}"]"#)),
        (many, "[1,2]".to_owned()),
        (r#""long[]":"text","#.to_owned(), "[]".to_owned()),
    ] {
        let text = format!(r#"{{{scalars}"long":{array},"short":[]}}"#);
        let expected = read(&format!(r#"{{{scalars}"short":[]}}"#)).unwrap();
        let event = read(&text).unwrap();
        assert!(event.array("long").is_none() && event.payload() == text);
        assert!(expected.attributes().all(|(name, value)| event.expanded().get(name) == Some(value)));
        let error = JsonReader { strict: true, ..JsonReader::default() }.read(&text).unwrap_err();
        assert!(error.to_string().contains("\"long\""), "{error}");
    }
}

#[test]
fn a_string_that_is_not_an_array_is_printed_as_a_string() {
    let deep = "[".repeat(20_000) + &"]".repeat(20_000);
    for text in ["", "text", "[1", "[1]]", "{}", "[1e999]", r#"["\ud83d"]"#, &deep] {
        let event = Event::builder().attribute("x[]", text).build().unwrap();
        let expected = serde_json::json!({ "x[]": text }).to_string();
        assert_eq!((event.to_json(), event.to_document(), event.array("x")), (expected.clone(), expected, None));
    }
    let event = Event::builder().attribute("x", 1).attribute("x[]", "[2]").attribute("y[]", "[\n3 ]").build().unwrap();
    assert_eq!(event.to_json(), r#"{"x":1,"x[]":"[2]","y":[3]}"#);
}

#[test]
fn numbers_keep_their_value() {
    attributes(
        r#"{"a":9223372036854775807,"b":-9223372036854775808,"c":-0,"d":1e2,"e":9223372036854775808.0,"f":0.1,"g":1e-400}"#,
        &[
            ("a", Value::Int(i64::MAX)),
            ("b", Value::Int(i64::MIN)),
            ("c", Value::Int(0)),
            ("d", Value::Float(100.0)),
            ("e", Value::Float(9_223_372_036_854_775_808.0)),
            ("f", Value::Float(0.1)),
            ("g", Value::Float(0.0)),
        ],
    );
    for text in ["9223372036854775808", "-9223372036854775809", "18446744073709551616"] {
        let result = read(&format!("{{\"x\":{{\"y\":{text}}}}}"));
        let Err(JsonError::IntegerOutOfRange { attribute, number }) = result else { panic!("{text}: {result:?}") };
        assert_eq!((attribute.as_str(), number.as_str()), ("x.y", text));
    }
    refused(r#"{"x":1e400}"#, "\"x\": number 1e400 is out of range");
    refused(&format!("{{\"x\":{}}}", "9".repeat(100_000)), "999… does not fit in 64 bits");
    for text in ["01", "1.", ".5", "+1", "1e", "NaN", "Infinity", "0x1", "-"] {
        refused(&format!("{{\"x\":{text}}}"), "not a JSON object");
    }
    refused("{\"x\":{\"y\":NaN}}", "\"x.y\" is NaN");
}

#[test]
fn two_members_of_one_name_are_refused() {
    for (text, name) in [
        (r#"{"a":1,"a":1}"#, "a"),
        (r#"{"a.b":1,"a":{"b":2}}"#, "a.b"),
        (r#"{"a":null,"a":1}"#, "a"),
        (r#"{"a":1,"b":2,"a":[]}"#, "a"),
        (r#"{"a":{"b":1},"a":{"c":1}}"#, "a"),
        (r#"{"a":1,"\u0061":2}"#, "a"),
    ] {
        assert!(matches!(read(text), Err(JsonError::Duplicate(found)) if found == name), "{text}");
    }
}

#[test]
fn strings_are_unescaped() {
    attributes(
        r#"{"a":"\"\\\/\b\f\n\r\t\u00e9\ud83d\ude80é","\u0062":"","c":"\u0000"}"#,
        &[("a", Value::from("\"\\/\u{8}\u{c}\n\r\té\u{1F680}é")), ("b", Value::from("")), ("c", Value::from("\0"))],
    );
    for text in [r#""\ud83d""#, r#""\ude80""#, r#""\ud83dx""#, r#""\x41""#, r#""\u12"#, "\"a\nb\"", "'a'", r#""a"#] {
        refused(&format!("{{\"x\":{text}}}"), "not a JSON object");
    }
}

#[test]
fn non_objects_are_rejected() {
    for text in [
        "",
        " ",
        "1",
        "null",
        "[]",
        "\"a\"",
        "{",
        "}",
        "{}{}",
        "{} x",
        "{\"a\"}",
        "{\"a\":}",
        "{\"a\":1,}",
        "{a:1}",
        "\u{feff}{}",
    ] {
        refused(text, "not a JSON object");
    }
    refused("[1]", "expected a JSON object");
    refused("kind=x", r#"expected an object such as {"a":1} at line 1 column 1"#);
    for text in ["{\"a\":\n x}", "{\"a\":\ntru}"] {
        refused(text, r#"expected a value ("text", a number, true, false, null, {…} or […]) at line 2 column "#);
    }
    refused("{\"\":1}", "empty name");
    refused(r#"{"x":[NaN]}"#, "not a finite number");
}

#[test]
fn times_are_read_where_asked() {
    let reader = JsonReader { times: vec!["t".to_owned(), "a.t".to_owned()], ..JsonReader::default() };
    let event = reader
        .read(r#"{"t":"1970-01-01T00:00:01Z","a":{"t":"1970-01-01T01:00:00+01:00"},"u":"1970-01-01T00:00:01Z"}"#)
        .unwrap();
    assert_eq!(event.get("t"), Some(ValueRef::Time(Timestamp(1_000_000_000))));
    assert_eq!(event.get("a.t"), Some(ValueRef::Time(Timestamp(0))));
    assert_eq!(event.get("u"), Some(ValueRef::String("1970-01-01T00:00:01Z")));
    assert_eq!(reader.read(r#"{"t":5}"#).unwrap().get("t"), Some(ValueRef::Int(5)));
    assert!(matches!(reader.read(r#"{"t":"today"}"#), Err(JsonError::Time { attribute, .. }) if attribute == "t"));
}

#[test]
fn limits_hold() {
    let nested = |depth: usize| format!("{}1{}", "{\"a\":".repeat(depth), "}".repeat(depth));
    assert!(read(&nested(64)).is_ok());
    for depth in [65, 100_000] {
        let Err(JsonError::Limit(excess)) = read(&nested(depth)) else { panic!("{depth}") };
        assert_eq!(excess, LimitExceeded { limit: Limit::Nesting, found: 65, maximum: 64 });
    }
    // Truncated input, and deeply nested arrays.
    assert!(read(&"{\"a\":".repeat(100_000)).is_err());
    assert!(read(&format!("{{\"a\":{}", "[".repeat(100_000))).is_err());
    let arrays = |depth: usize| format!("{{\"a\":{}{}}}", "[".repeat(depth), "]".repeat(depth));
    assert_eq!(read(&arrays(63)).unwrap().to_json(), arrays(63));
    refused(&arrays(64), "limit nesting");
    refused(&arrays(100_000), "limit nesting");

    let limits = Limits::default().lowered(Limit::Attributes, 1).lowered(Limit::AttributeName, 3);
    let reader = JsonReader { limits, ..JsonReader::default() };
    let limit = |text| match reader.read(text) {
        Err(JsonError::Limit(excess)) => Some(excess.limit),
        _ => None,
    };
    assert_eq!(limit(r#"{"a":{"b":1}}"#), None);
    assert_eq!(limit(r#"{"a":{"bc":1}}"#), Some(Limit::AttributeName));
    assert_eq!(limit(r#"{"a":1,"b":2}"#), Some(Limit::Attributes));
    refused(&format!("{{\"a\":\"{}\"}}", "x".repeat(1 << 19)), "attribute_data");
    refused(&format!("{{\"a\":\"{}\"}}", "x".repeat(1 << 20)), "limit payload");
}

#[test]
fn json_out_is_one_flat_object() {
    let event = Event::builder()
        .attribute("t", Timestamp(1_500_000_000))
        .attribute("s", "a\"\\\n\u{1F680}")
        .attribute("i", -5_i64)
        .attribute("f", 0.1)
        .attribute("whole", 5.0)
        .attribute("large", 1e300)
        .attribute("nan", f64::NAN)
        .attribute("infinite", f64::INFINITY)
        .attribute("a.b", true)
        .payload(&b"not shown"[..])
        .build()
        .unwrap();
    let expected = r#"{"a.b":true,"f":0.1,"i":-5,"infinite":null,"large":1e+300,"nan":null,"s":"a\"\\\n🚀","t":"1970-01-01T00:00:01.5Z","whole":5.0}"#;
    assert_eq!(event.to_json(), expected);
    assert_eq!(Event::builder().build().unwrap().to_json(), "{}");
}

fn value() -> impl Strategy<Value = Value> {
    prop_oneof![
        any::<bool>().prop_map(Value::Bool),
        any::<i64>().prop_map(Value::Int),
        any::<f64>().prop_filter("JSON knows finite numbers only", |float| float.is_finite()).prop_map(Value::Float),
        any::<String>().prop_map(Value::String),
        any::<i64>().prop_map(|ns| Value::Time(Timestamp(ns))),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(size(600, 3_000)))]

    #[test]
    fn json_round_trips(values in proptest::collection::btree_map("\\PC{1,9}|[a-c]\\.[a-c]", value(), 0..6)) {
        let is_time = |value: &Value| matches!(value, Value::Time(_));
        let times = values.iter().filter(|(_, value)| is_time(value)).map(|(name, _)| name.clone()).collect();
        let builder = values.into_iter().fold(Event::builder(), |builder, (name, value)| builder.attribute(name, value));
        let event = builder.build().unwrap();
        let reader = JsonReader { times, ..JsonReader::default() };
        prop_assert_eq!(reader.read(&event.to_json()).unwrap(), event);
    }

    #[test]
    fn any_text_is_an_event_or_an_error(text in "[{}\\[\\],:\"\\\\a.\\-0-9eu ]{0,40}") {
        if let Ok(event) = read(&text) {
            prop_assert_eq!(read(&event.to_json()).unwrap(), event);
        }
        if let Ok(event) = read(&format!("{{\"a\":{text}}}")) {
            prop_assert_eq!(read(&event.to_json()).unwrap(), event);
        }
    }
}

/// Reads a text leniently, and returns the event as JSON with the warnings.
#[track_caller]
fn repaired(times: &[&str], text: &str) -> (String, Vec<String>) {
    let times = times.iter().map(|time| time.to_string()).collect();
    let read = JsonEvents::new(JsonReader { times, ..JsonReader::default() }).read(text).unwrap();
    (read.event.to_json(), read.warnings.iter().map(JsonWarning::to_string).collect())
}

#[test]
fn unrepresentable_values_only_warn() {
    let in_payload = |cause: &str| {
        format!(r#"filters cannot see the exact value of "x": {cause}; the whole document is sent as the payload"#)
    };
    for (text, event, warning) in [
        (r#"{"a":1,"x":NaN}"#, r#"{"a":1}"#, r#""x" is NaN and was dropped: JSON numbers must be finite"#),
        (
            r#"{"o":{"x":-Infinity},"s":"é NaN"}"#,
            r#"{"s":"é NaN"}"#,
            r#""o.x" is -Infinity and was dropped: JSON numbers must be finite"#,
        ),
        (r#"{"x":1e999}"#, r#"{"x":"1e999"}"#, &*in_payload("the number is out of range")),
        (
            r#"{"x":18446744073709551615}"#,
            r#"{"x":18446744073709551615}"#,
            &in_payload("it does not fit in 64 bits and is rounded"),
        ),
        (r#"{"x":"cut \ud83d"}"#, "{\"x\":\"cut \u{FFFD}\"}", &in_payload("it contains an unpaired surrogate")),
        (
            r#"{"x":[1,NaN],"a":1}"#,
            r#"{"a":1,"x":[1,null]}"#,
            r#""x" contains NaN, which was replaced with null: JSON numbers must be finite"#,
        ),
        (
            r#"{"t":"2013-01-01T06:00:00"}"#,
            r#"{"t":"2013-01-01T06:00:00"}"#,
            r#""t" is 2013-01-01T06:00:00, which was not read as a timestamp: a time needs a zone: Z, or an offset like +01:00"#,
        ),
        (
            r#"{"t":"9999-12-31T23:59:59Z"}"#,
            r#"{"t":"2262-04-11T23:47:16.854775807Z"}"#,
            r#""t": time 9999-12-31T23:59:59Z is out of range and is read as 2262-04-11T23:47:16.854775807Z"#,
        ),
        (
            r#"{"t":20130101}"#,
            r#"{"t":20130101}"#,
            r#""t" is 20130101, which was not read as a timestamp: not an RFC 3339 time; expected something like 2013-01-01T06:00:00Z"#,
        ),
    ] {
        assert_eq!(repaired(&["t"], text), (event.to_owned(), vec![warning.to_owned()]), "{text}");
        let strict = JsonReader { times: vec!["t".to_owned()], strict: true, ..JsonReader::default() };
        if !text.contains("20130101") {
            let error = JsonEvents::new(strict).read(text).unwrap_err().to_string();
            assert!(error.contains(warning.split('"').nth(1).unwrap()), "{text}: {error}");
        }
    }
    let long = format!("{{\"a\":1,\"{}\":2,\"body\":\"{}\"}}", "n".repeat(300), "b".repeat(70_000));
    let (event, warnings) = repaired(&[], &long);
    let parse = |json: &str| serde_json::from_str::<serde_json::Value>(json).unwrap();
    assert_eq!(parse(&event), parse(&long));
    assert!(matches!(&warnings[..], [only] if only.contains("nnn…\": the name is too long")), "{warnings:?}");
}

#[test]
fn only_a_record_with_a_rounded_number_needs_its_text() {
    let whole = ["1.10", "1e3", "0.1", "0.30000000000000004", "[0.10000000000000001,18446744073709551557]"];
    let rounded = ["12345678901234567.89", "1.000000000000000001", "1e-400", r#"[{"y":1.000000000000000001}]"#];
    for strict in [false, true] {
        let mut events = JsonEvents::new(JsonReader { strict, ..JsonReader::default() });
        // The later rounds take the fast path.
        for number in whole.iter().chain(&rounded).cycle().take(90) {
            let text = format!(r#"{{"x":{number}}}"#);
            for read in [events.read(&text).unwrap(), events.read_document(&text).unwrap()] {
                assert_eq!(
                    (read.event.payload().is_empty(), read.warnings),
                    (whole.contains(number), vec![]),
                    "{text}"
                );
                assert!(whole.contains(number) || [read.event.to_json(), read.event.to_document()] == [&*text; 2]);
            }
        }
    }
}

#[test]
fn a_reader_can_require_times() {
    let reader = JsonReader { times: vec!["t".to_owned()], requires_times: true, ..JsonReader::default() };
    let accepts = |value: &str| JsonEvents::new(reader.clone()).read(&format!(r#"{{"t":{value}}}"#)).is_ok();
    assert!(["null", r#""""#, "1357020000", r#""9999-12-31T23:59:59Z""#].into_iter().all(accepts));
    assert!(!["20260101", r#""2026-01-01T10:00:00""#, r#""noon""#, "true"].into_iter().any(accepts));
}

#[test]
fn times_may_count_from_the_epoch() {
    let time = |text: &str| repaired(&["t"], &format!("{{\"t\":{text}}}"));
    for text in
        ["1357020000", "1357020000.0", "1357020000000", "1357020000000000000", "\"1357020000\"", "\"1357020000000\""]
    {
        assert_eq!(time(text), (r#"{"t":"2013-01-01T06:00:00Z"}"#.to_owned(), vec![]), "{text}");
    }
    assert_eq!(time("\"2013\"").1.len(), 1);
    assert_eq!(
        time("true").1,
        [
            "\"t\" is true, which was not read as a timestamp: not an RFC 3339 time; expected something like 2013-01-01T06:00:00Z"
        ]
    );
    assert_eq!(time("null").1, [""; 0]);
}

#[test]
fn warnings_are_not_repeated() {
    let times = ["here", "text", "nowhere"].map(str::to_owned).to_vec();
    let mut events = JsonEvents::new(JsonReader { times, ..JsonReader::default() });
    let text = r#"{"here":0,"text":"noon","a":NaN,"b":NaN}"#;
    assert_eq!(events.read(text).unwrap().warnings.len(), 3);
    let again = events.read(text).unwrap();
    assert_eq!(again.warnings, []);
    assert_eq!(
        events.unread_times(),
        [JsonWarning::TimeNever("text".to_owned()), JsonWarning::TimeNowhere("nowhere".to_owned())]
    );
    // Memory must not grow when every event has a different attribute name.
    let warnings = (0..1_000).flat_map(|n| events.read(&format!("{{\"a{n}\":NaN}}")).unwrap().warnings);
    let warnings: Vec<_> = warnings.collect();
    assert_eq!((warnings.len(), warnings.last()), (98, Some(&JsonWarning::More)));
}
