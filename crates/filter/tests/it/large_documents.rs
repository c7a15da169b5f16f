//! Filters read the fields that do not fit in the attributes from the payload.

use enroute_filter::{Event, Filter, JsonEvents, JsonReader, Limit, Limits, PayloadFields, Value};

fn matches(filter: &str, event: &Event) -> bool {
    Filter::parse(filter).unwrap().matches(event)
}

fn with_readings(count: usize, members: &str) -> String {
    format!("{{{}{members}}}", (0..count).map(|n| format!(r#""r{n}":1,"#)).collect::<String>())
}

fn message(text: &str) -> Event {
    let own = [("topic", "a"), ("topic.l1", "a"), ("site", "north")].map(|(name, it)| (name.into(), Value::from(it)));
    let (fields, is_reserved) =
        (PayloadFields::read(text.as_bytes()).unwrap(), |name: &str| name.starts_with("topic.l"));
    let (event, warning) = fields.into_event(&own, &is_reserved, text.as_bytes(), &Limits::default()).unwrap();
    assert_eq!(warning.is_some(), event.has_hidden_values());
    event
}

#[test]
fn the_size_of_a_document_changes_no_answer() {
    for (readings, length) in [(0, 1), (1_100, 1), (0, 70_000), (40_000, 1), (0, 520_000)] {
        let text = "x".repeat(length);
        let element = with_readings(readings, &format!(r#""lines": ["{text}", "l\u0061st"], "level": 3"#));
        let members = format!(r#""device": "plc-7", "user": {{"notes": "{text}end"}}, "logs": [{element}]"#);
        let text = with_readings(readings, &members);
        for event in [
            Event::from_document(&text).unwrap(),
            message(&text),
            JsonEvents::new(JsonReader::default()).read(&text).unwrap().event,
        ] {
            assert_eq!(event.hidden_warning(), None);
            for filter in [
                "device = 'plc-7' AND other IS NULL",
                "user.notes SUFFIX 'end' AND user.notes ILIKE '%XEN%'",
                "EXISTS user.* AND NOT EXISTS use.*",
                "SIZE(logs) = 1 AND logs[0].lines[-1] = 'last'",
                "ANY(l IN logs WHERE l.level = 3 AND 'last' IN l.lines)",
                "enroute.hidden IS NULL AND NOT EXISTS enroute.hidden.*",
            ] {
                let answers = [matches(filter, &event), matches(&format!("NOT ({filter})"), &event)];
                assert_eq!(answers, [true, false], "{filter} with {readings} and {length}");
            }
        }
    }
}

#[test]
fn the_widest_document_is_read() {
    let text = with_readings(96_000, r#""zone":1"#);
    assert!(text.len() > Limit::Payload.default_maximum() - 5_000);
    assert!(matches("r95999 + zone = 2", &Event::from_document(&text).unwrap()));
}

#[test]
fn a_timestamp_keeps_its_type_and_the_released_digest() {
    let text = with_readings(1_100, r#""created_at":"2013-01-01T00:00:00Z""#);
    let mut reader = JsonEvents::new(JsonReader { times: vec!["created_at".into()], ..JsonReader::default() });
    let read = reader.read_document(&text).unwrap();
    assert!(read.warnings.is_empty() && matches("created_at = TIMESTAMP '2013-01-01T00:00:00Z'", &read.event));
    let released = (0..1_024).fold(Event::builder(), |all, n| all.attribute(format!("r{n}"), 1));
    assert_eq!(read.event.without_markers(), released.payload(text).build().unwrap());
}

#[test]
fn the_payload_replaces_neither_an_attribute_nor_a_level() {
    for (members, filter) in [
        (r#""site":"LONG""#, "payload.site PREFIX 'x'"),
        (r#""site":["LONG"]"#, "site[] IS NULL AND SIZE(payload.site) = 1"),
        (r#""site":"north","topic.l2":"b""#, "payload.site = 'north' AND payload.topic.l2 = 'b'"),
        (r#""topic.l2":"LONG""#, "enroute.hidden = TRUE"),
    ] {
        let event = message(&with_readings(1_100, &members.replace("LONG", &"x".repeat(70_000))));
        assert!(matches(&format!("site = 'north' AND COALESCE(topic.l2, 0) = 0 AND {filter}"), &event), "{members}");
    }
}

#[test]
fn what_cannot_be_read_stays_marked() {
    let text = format!(r#"{{"notes":"{}","mass":1e999,"t":1,"t":2}}"#, "x".repeat(70_000));
    assert!(message(&text).hidden_warning().unwrap().ends_with(r#": "mass", "t""#));
    // A publisher can claim that everything is readable.
    let claim =
        |payload: &str| Event::builder().attribute(Event::HIDDEN, false).payload(payload.to_owned()).build().unwrap();
    for event in [message(&text), claim(&text)] {
        assert!(matches(
            "notes PREFIX 'x' AND t IS NULL AND enroute.hidden.t = TRUE AND enroute.hidden.mass = TRUE",
            &event
        ));
    }
    for broken in [&text[1..], &text[..60_000], &text.repeat(2)] {
        assert!(matches("notes IS NULL AND enroute.hidden IS NOT NULL", &claim(broken)));
    }
    let long_names = format!(r#"{{"{}":{}}}"#, "n".repeat(240), with_readings(40_000, r#""z":1"#));
    assert!(Event::from_document(&long_names).unwrap().has_hidden_values());
}

#[test]
fn only_a_marked_payload_is_read() {
    let original = Event::from_document(&format!(r#"{{"notes":"{}"}}"#, "x".repeat(70_000))).unwrap();
    assert!(matches("notes IS NULL", &original.without_markers()));
    let letter = original
        .attributes()
        .fold(Event::builder(), |all, (name, value)| all.attribute(format!("failed.{name}"), value.to_value()));
    assert!(matches("notes IS NULL AND failed.notes PREFIX 'x'", &letter.payload(original.payload()).build().unwrap()));
}
