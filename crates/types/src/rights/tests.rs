use super::*;
use enroute_filter::{JsonEvents, JsonReader, PayloadFields, Timestamp, Value};

fn filter(text: &str) -> Filter {
    Filter::parse(text).unwrap()
}

fn document(text: &str) -> Event {
    Event::from_document(&text.replace("LONG", &"x".repeat(70_000))).unwrap()
}

#[test]
fn no_value_counts_as_absent() {
    for (permission, text, is_permitted) in [
        ("card IS NULL", r#"{"cards":{"n":1},"card":null}"#, true),
        ("card IS NULL", r#"{"notes":"LONG"}"#, true),
        ("user.ssn IS NULL", r#"{"user":{"notes":"LONG"}}"#, true),
        ("'secret' NOT IN tags", r#"{"tags":["LONG"]}"#, true),
        ("'secret' NOT IN tags", r#"{"tags":["LONG","secret"]}"#, false),
        ("card IS NULL", r#"{"notes":"LONG","card":1e999}"#, false),
        ("card IS NULL", r#"{"card":["1"]}"#, false),
        ("card IS NULL", r#"{"card":{"n":1}}"#, false),
        ("card IS NULL", r#"{"card":"LONG"}"#, false),
        ("card IS NULL", r#"{"card":{"n":["LONG"]}}"#, false),
        ("card IS NULL", r#"{"card":1e999}"#, false),
        ("card IS DISTINCT FROM 1", r#"{"card":{"n":1}}"#, false),
        ("COALESCE(card, '') = ''", r#"{"card":"LONG"}"#, false),
        ("NOT EXISTS card.*", r#"{"card":{"n":"LONG"}}"#, false),
        ("a.b IS NULL", r#"{"a.b":1,"a":{"b":2}}"#, false),
        ("a.b IS NULL", r#"{"a":[{"b":"LONG"}]}"#, false),
        ("card IS NULL OR EXISTS card.*", r#"{"card":{"n":1}}"#, true),
        ("card IS NULL AND card.n = 1", r#"{"card":{"n":1}}"#, true),
        ("ALL(i IN items WHERE i.card IS NULL)", r#"{"items":[{"n":1}]}"#, true),
        ("ALL(i IN items WHERE i.card IS NULL)", r#"{"items":[{"card":[1]}]}"#, false),
        ("NOT ANY(i IN items WHERE i.card IS NOT NULL)", r#"{"items":[{"card":{"n":1}}]}"#, false),
        ("COALESCE(items[0].card, 0) = 0", r#"{"n":1}"#, true),
        ("COALESCE(items[0].card, 0) = 0", r#"{"items":[]}"#, true),
        ("COALESCE(items[0].card, 0) = 0", r#"{"items":[{"n":1},{"card":1}]}"#, true),
        ("COALESCE(items[0].card, 0) = 0", r#"{"items":[{"card":[1]}]}"#, false),
        ("COALESCE(items[0].card, 0) = 0", r#"{"items":[{"card":{"n":1}}]}"#, false),
        ("COALESCE(items[0].card, 0) = 0", r#"{"items":[{"card":1e999}]}"#, false),
        ("items[0].card = 1", r#"{"items":[{"card":1},{"card":[1]}]}"#, true),
        ("items[0] IS DISTINCT FROM 1", r#"{"items":[{"n":1}]}"#, false),
        ("COALESCE(a[0].b[0].c, 0) = 0", r#"{"a":[{"b":[{"c":0}]}]}"#, true),
        ("COALESCE(a[0].b[0].c, 0) = 0", r#"{"a":[{"b":[{"c":[1]}]}]}"#, false),
        ("ALL(i IN a WHERE i.b[0].c IS DISTINCT FROM 1)", r#"{"a":[{"b":[{"c":[1]}]}]}"#, false),
    ] {
        let (event, readable) = (document(text), guard_read(&filter(permission)));
        let results = [readable.matches(&event), may_publish(&guard_publish(&filter(permission)), &event)];
        assert_eq!(results, [is_permitted; 2], "{permission} with {text}");
        assert_eq!(filter(&readable.to_string()), readable);
    }
}

#[test]
fn a_dead_letter_is_guarded_like_its_original() {
    let readable = guard_read(&filter("card IS NULL"));
    for (text, may_read) in [(r#"{"n":"LONG"}"#, true), (r#"{"card":{"n":1}}"#, false), (r#"{"card":"LONG"}"#, false)] {
        let mut letter = Event::builder().attribute("enroute.failed", "jobs");
        for (name, value) in document(text).attributes() {
            letter = letter.attribute([ORIGINAL_PREFIX, name].concat(), value.to_value());
        }
        assert_eq!(readable.matches(&letter.build().unwrap()), may_read, "{text}");
    }
}

#[test]
fn guards_are_recognised() {
    for text in ["card IS NULL", "ALL(i IN items WHERE i.card IS NULL)", "ANY(i IN items WHERE i.card IS NULL)"] {
        assert!(!is_guarded(&guard_arrays(&filter(text))) && is_guarded(&guard_read(&filter(text))), "{text}");
    }
}

#[test]
fn a_body_does_not_contradict_the_topic_of_its_message() {
    let permission = guard_publish(&filter("topic PREFIX 's7/'"));
    let event = Event::builder().attribute("topic", "s7/a").payload(r#"{"topic":"news"}"#);
    assert!(!may_publish(&permission, &event.clone().build().unwrap()));
    assert!(may_publish(&permission, &event.attribute("topic.l1", "s7").build().unwrap()));
}

#[test]
fn a_body_does_not_contradict_a_subject_or_the_type_of_a_cloud_event() {
    for (tested, others, is_permitted) in [
        ("type", &["specversion", "id", "source"][..], true),
        ("type", &["id", "source"], false),
        ("site", &["specversion", "id", "source", "type"], false),
        ("subject", &["subject.l1"], true),
        ("subject", &[], false),
    ] {
        let event = Event::builder().attribute(tested, "a").payload(format!(r#"{{"{tested}":"b"}}"#));
        let event = others.iter().fold(event, |event, name| event.attribute(*name, "a")).build().unwrap();
        let permission = guard_publish(&filter(&format!("{tested} = 'a'")));
        assert_eq!(may_publish(&permission, &event), is_permitted, "{event:?}");
    }
}

#[test]
fn topics_and_required_values_need_no_guard() {
    for text in ["TRUE", "site = 1", "'a' IN tags", "'a' NOT IN tags", "topic.l1 = 'a' AND topic.l2 IS NULL"] {
        let permission = guard_arrays(&filter(text));
        assert_eq!(guard_unseen(&permission), permission);
    }
}

#[test]
fn a_payload_cannot_contradict_a_tested_attribute() {
    let attributes: [(&str, Value); 4] =
        [("site", "north".into()), ("n", 7.into()), ("at", Timestamp(0).into()), ("topic.l1", "a".into())];
    let attributes = attributes.map(|(name, value)| (name.to_owned(), value));
    for (permission, payload, is_permitted) in [
        ("site = 'north'", "site=south", true),
        ("site = 'north'", r#"{"site":"north","n":8,"t":1,"t":2}"#, true),
        ("site = 'north'", r#"{"site":"north"} {"site":"north"} {"cut":"#, true),
        ("site = 'north'", r#"{"site":"south"}"#, false),
        ("site = 'north'", r#"{"s\u0069te":"south","\ud83d":NaN}"#, false),
        ("site = 'north'", r#"{"site":"north","site":"south"}"#, false),
        ("site = 'north'", r#"{"site":"north"} {"site":"south"}"#, false),
        ("site = 'north'", r#"{"site":"south",}"#, false),
        ("site = 'north'", r#"{"site":["south"]}"#, false),
        ("site = 'north'", r#"{"site":{"name":"south"}}"#, false),
        ("site IN ('north', 'east')", r#"{"site":"east"}"#, true),
        ("LOWER(site) = 'north'", r#"{"site":"south"}"#, false),
        ("n = 7", r#"{"n":"7"}"#, true),
        ("n = 7", r#"{"n":7.0}"#, true),
        ("at < TIMESTAMP '2000-01-01T00:00:00Z'", r#"{"at":"1970-01-01T00:00:00Z"}"#, true),
        ("at < TIMESTAMP '2000-01-01T00:00:00Z'", r#"{"at":1357020000}"#, false),
        ("card IS NULL", r#"{"card":{"n":1}}"#, false),
        ("card IS NULL", r#"{"card":Infinity}"#, false),
        ("user.ssn IS NULL", r#"{"user":{"name":"Ann"}}"#, true),
        ("user.ssn IS NULL", r#"{"user":{"ssn":1}}"#, false),
        ("user.ssn IS NULL", r#"{"user":[{"ssn":1}]}"#, false),
        ("topic.l1 = 'a'", r#"{"topic":["b"]}"#, true),
    ] {
        // A gateway copies the fields to the attributes, and other publishers need not.
        for fields in [PayloadFields::read(payload.as_bytes()).unwrap_or_default(), PayloadFields::default()] {
            let (event, _) =
                fields.into_event(&attributes, &|_| false, payload.as_bytes(), &Limits::default()).unwrap();
            assert_eq!(
                may_publish(&guard_publish(&filter(permission)), &event),
                is_permitted,
                "{permission}: {payload}"
            );
        }
    }
}

const NO_CARDS: &str = "ALL(i IN items WHERE i.card IS NULL)";

/// Builds an event as a gateway does.
fn message(properties: &[(&str, &str)], body: &str) -> Event {
    let attributes: Vec<_> = properties.iter().map(|&(name, value)| (name.to_owned(), Value::from(value))).collect();
    let fields = PayloadFields::read(body.as_bytes()).unwrap();
    fields.into_event(&attributes, &|_| false, body.as_bytes(), &Limits::default()).unwrap().0
}

fn may_read_and_publish(permission: &str, event: &Event) -> [bool; 2] {
    [guard_read(&filter(permission)).matches(event), may_publish(&guard_publish(&filter(permission)), event)]
}

#[test]
fn rights_fail_closed_on_unreadable_members_of_elements() {
    for (permission, items, is_permitted) in [
        (NO_CARDS, r#"[{"card":null,"n":4.2e1,"t":1,"t":2}]"#, true),
        (NO_CARDS, r#"[{"card":"4111","card":null}]"#, false),
        (NO_CARDS, r#"[{"card":"4111","c\u0061rd":null}]"#, false),
        (NO_CARDS, r#"[{"card":1e999}]"#, false),
        (NO_CARDS, r#"[{"card":{"n":1e999}}]"#, false),
        (NO_CARDS, r#"[{"card":4.111e3}]"#, false),
        (NO_CARDS, r#"[{"card":"\u0034"}]"#, false),
        ("ALL(i IN items WHERE i IS NULL)", "[1e999]", false),
        ("ALL(i IN items WHERE COALESCE(i.card, 0) = 0)", r#"[{"card":1e999}]"#, false),
        ("ALL(i IN items WHERE ALL(p IN i.parts WHERE p.card IS NULL))", r#"[{"parts":[{"card":1e999}]}]"#, false),
        ("ALL(i IN items WHERE i.user.ssn IS NULL)", r#"[{"user":{"ssn":1},"user":{}}]"#, false),
        ("ANY(i IN items WHERE i.site = 'north')", r#"[{"site":"north","site":"north"}]"#, true),
        ("ANY(i IN items WHERE i.site = 'north')", r#"[{"site":"south","site":"north"}]"#, false),
        ("items[0].site = 'north'", r#"[{"site":"south","site":"north"}]"#, false),
    ] {
        let text = format!(r#"{{"items":{items}}}"#);
        let events = [
            Event::builder().attribute("items[]", items).build().unwrap(),
            document(&text),
            document(&format!(r#"{{"items":{items},"notes":"LONG"}}"#)),
            message(&[], &text),
        ];
        let results = events.map(|event| may_read_and_publish(permission, &event));
        assert_eq!(results, [[is_permitted; 2]; 4], "{permission} with {items}");
    }
}

#[test]
fn a_number_that_becomes_null_in_an_array_is_hidden() {
    let mut reader = JsonEvents::new(JsonReader::default());
    for (card, is_hidden) in [("NaN", false), ("Infinity", true), ("1e999", true)] {
        let text = format!(r#"{{"items":[{{"n":NaN,"card":{card}}}]}}"#);
        for event in [message(&[], &text), reader.read_as(&text, false, Some(text.as_bytes())).unwrap().event] {
            assert_eq!(event.has_hidden_values(), is_hidden, "{card}");
            assert_eq!(may_read_and_publish(NO_CARDS, &event), [!is_hidden; 2], "{card}");
            assert!(filter(NO_CARDS).matches(&event));
        }
    }
}

#[test]
fn a_body_cannot_make_its_message_a_cloud_event() {
    for body in [
        r#"{"id":"d2","specversion":1,"source":1,"type":1}"#,
        r#"{"id":"d2","specversion":"1.0","source":"/a","type":"t"}"#,
    ] {
        assert!(!may_publish(&guard_publish(&filter("id = 'd1'")), &message(&[("id", "d1")], body)), "{body}");
    }
    let envelope = [("specversion", "1.0"), ("id", "1"), ("source", "/a"), ("type", "com.order")];
    for body in [r#"{"type":"rush","id":7}"#, r#"{"type":"rush","id":"1"}"#] {
        assert!(may_publish(&guard_publish(&filter("type = 'com.order'")), &message(&envelope, body)), "{body}");
    }
}

#[test]
fn a_permission_that_no_guard_can_narrow_permits_nothing() {
    let nested = filter(&Vec::from_iter((0..9).map(|it| format!("(a{it} <> 1 OR a{it} IS NULL)"))).join(" AND "));
    assert_eq!([guard_read(&nested), guard_publish(&nested)], [Filter::never(), Filter::never()]);
}
