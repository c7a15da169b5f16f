//! The fields of JSON payloads, and the markers of those that filters cannot see.

use enroute_filter::{Event, JsonEvents, JsonReader, Limits, PayloadFields};
use proptest::prelude::*;

fn read(payload: &[u8]) -> (Event, Option<String>) {
    PayloadFields::read(payload).unwrap_or_default().into_event(&[], &|_| false, payload, &Limits::default()).unwrap()
}

fn markers(event: &Event) -> Vec<&str> {
    event.attributes().filter_map(|(name, _)| name.strip_prefix(Event::HIDDEN)).collect()
}

#[test]
fn a_bad_field_costs_no_other_its_attribute() {
    let deep = format!(r#"{{"k":1,"d":{}1{}}}"#, r#"{"a":"#.repeat(500), "}".repeat(500));
    let cases: [(&[u8], &str, &[&str]); 12] = [
        (br#"{"k":1,"t":2,"t":2}"#, r#"{"k":1,"t":2}"#, &[]),
        (br#"{"k":1,"t":2,"t":null}"#, r#"{"k":1}"#, &[".t"]),
        (br#"{"a.b":1,"a":{"b":2,"c":3}}"#, r#"{"a.c":3}"#, &[".a"]),
        (b"\xef\xbb\xbf{\"k\":1}\r\n\0\0", r#"{"k":1}"#, &[]),
        (b"{\"unit\":\"\xb0C\"}", r#"{"unit":"°C"}"#, &[]),
        (br#"{"k":1,"\ud83d":null,"n":NaN}"#, r#"{"k":1}"#, &[]),
        (br#"{"k":1,"i":-inf,"n":1e999}"#, r#"{"k":1}"#, &[".i", ".n"]),
        (deep.as_bytes(), r#"{"k":1}"#, &[".d"]),
        (b"{\"k\":1}\0rest", r#"{"k":1}"#, &[""]),
        (br#"{"k":1}{"n":2}"#, "{}", &[""]),
        (br#"{"k":1,"#, "{}", &[""]),
        (b"{\xff\x01", "{}", &[]),
    ];
    for (payload, json, marked) in cases {
        let (event, warning) = read(payload);
        let expected = (json, marked, marked.is_empty());
        let event = event.with_payload(&[], &Limits::default()).unwrap();
        assert_eq!((&*event.to_json(), &*markers(&event), warning.is_none()), expected, "{}", payload.escape_ascii());
    }
}

#[test]
fn every_field_is_an_attribute_or_is_marked() {
    let near_the_limit = (32_730..32_750).map(|length| (2, length));
    for (count, length) in
        [(40, 2_000), (400, 500), (1_023, 0), (1_024, 0), (1_100, 0)].into_iter().chain(near_the_limit)
    {
        let members: String = (0..count).map(|n| format!(r#""r{n}":"{}","#, "x".repeat(length))).collect();
        let text = format!(r#"{{{members}"device":"plc-7"}}"#);
        assert!(read(text.as_bytes()).0.get("device").is_some(), "{count} of {length}");
        let flat = JsonEvents::new(JsonReader::default()).read(&text).unwrap().event;
        for event in [read(text.as_bytes()).0, Event::from_document(&text).unwrap(), flat] {
            let has = |name: &str| event.get(name).is_some();
            let missing: Vec<_> = (0..count).map(|n| format!("r{n}")).filter(|name| !has(name)).collect();
            assert!((has("device") && missing.is_empty()) == markers(&event).is_empty(), "{count} of {length}");
            assert!(missing.iter().all(|name| has(Event::HIDDEN) || has(&Event::hidden_marker(name))));
            assert!(count > 40 || !has(Event::HIDDEN), "{count} of {length}");
        }
    }
}

#[test]
fn a_wide_document_keeps_its_shortest_fields() {
    let name = |n: usize| format!("reading_{n:011b}").replace('0', "a").replace('1', "b");
    for count in [1_024, 1_100] {
        let members: String = (0..count).map(|n| format!(r#""{}":1,"#, name(n))).collect();
        let text = format!(r#"{{{members}"co2":5}}"#);
        let event = Event::from_document(&text).unwrap();
        assert!(event.get("co2").is_some());
        let released = (0..1_023).fold(Event::builder().attribute("co2", 5), |all, n| all.attribute(name(n), 1));
        assert_eq!(event.without_markers(), released.payload(text).build().unwrap());
    }
}

#[test]
fn output_has_a_long_text_unless_filters_take_it_for_a_document() {
    let message = |attribute: &str, payload: &str| {
        let event = Event::builder().attribute("topic.l1", "a").attribute(attribute, false).payload(payload.to_owned());
        serde_json::from_str::<serde_json::Value>(&event.build().unwrap().to_json()).unwrap()
    };
    for text in ["", "[", "{\""].map(|start| start.to_owned() + &"x".repeat(9_000)) {
        assert!(message("other", &text)["value"] == text && message("value", &text)["payload.value"] == text);
        assert_eq!(message("enroute.hidden.other", &text), serde_json::json!({"topic.l1": "a"}));
    }
    let unnamed = JsonEvents::new(JsonReader::default()).read(r#"{"":1,"a":2}"#).unwrap().event;
    assert_eq!(unnamed.to_json(), r#"{"":1,"a":2}"#);
}

proptest! {
    #[test]
    fn any_payload_gives_an_event(text in r#"\{("(a|é|a\.a|a\[\]|enroute\.hidden|\\ud83d|)":(1|NaN|\[1\]|\{"a":2\})?,?){0,4}\}?["\\é]?"#) {
        prop_assert_eq!(read(text.as_bytes()).0.payload(), text);
    }
}
