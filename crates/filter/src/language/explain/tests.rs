use crate::{Event, Explanation, Filter, JsonReader, Limits, WarningKind};

fn warnings(text: &str) -> Vec<String> {
    let warnings = Explanation::of(text, &Limits::default()).expect(text).warnings;
    warnings.into_iter().filter(|warning| warning.kind.may_miss()).map(|warning| warning.message).collect()
}

/// Parses the suggestion of the first warning, and checks that it draws no warning itself.
fn suggestion(text: &str) -> Filter {
    let message = warnings(text).into_iter().next().unwrap_or_else(|| panic!("no warning for {text}"));
    let (_, suggested) = message.split_once(" write ").expect(&message);
    assert_eq!(warnings(suggested), Vec::<String>::new(), "{text} suggests {suggested}");
    Filter::parse(suggested).unwrap()
}

fn event(json: &str) -> Event {
    JsonReader::default().read(json).unwrap()
}

#[test]
fn suggestions_match_what_the_author_meant() {
    let cases: [(&str, &[&str], &[&str]); 15] = [
        ("s = 'a*'", &["a", "abc"], &["ba"]),
        ("s <> 'a*'", &["ba"], &["abc"]),
        ("NOT s <> 'a*'", &["abc"], &["ba"]),
        ("s = 'a_b*'", &["a_bc"], &["axbc"]),
        ("s = '*.log'", &["x.log"], &["x.logs"]),
        ("s = 'ab%'", &["abc"], &["b"]),
        ("s = 'orders.>'", &["orders.eu.new"], &["orders", "ordersx"]),
        ("s IN ('a*', 'b', 'c/#')", &["ax", "b", "c", "c/d"], &["bx", "cd"]),
        ("s NOT IN ('a*', 'b')", &["bx"], &["ax", "b"]),
        ("s LIKE 'a_*'", &["a_x"], &["abx"]),
        ("s NOT LIKE 'a*'", &["b"], &["ab"]),
        (r"s LIKE 'c:\10\%'", &[r"c:\10%"], &[r"c:\100"]),
        ("s LIKE 'a/+'", &["a/b"], &["a/b/c"]),
        ("s <> [SFO, LAX]", &["JFK"], &["SFO", "LAX"]),
        (r#"s = ["SFO", "LAX"]"#, &["SFO", "LAX"], &["JFK"]),
    ];
    for (text, matching, others) in cases {
        let filter = suggestion(text);
        for value in matching.iter().chain(others) {
            let event = Event::builder().attribute("s", *value).build().unwrap();
            assert_eq!(filter.matches(&event), matching.contains(value), "{text} suggests {filter}: {value}");
        }
    }
}

/// Section 4.7 of MQTT 5.
fn mqtt_matches(pattern: &[&str], topic: &[&str]) -> bool {
    match (pattern, topic) {
        (["#"], _) | ([], []) => true,
        ([wanted, pattern @ ..], [level, topic @ ..]) => {
            (*wanted == "+" || wanted == level) && mqtt_matches(pattern, topic)
        }
        _ => false,
    }
}

#[test]
fn suggestions_for_mqtt_wildcards_agree_with_mqtt() {
    let mut topics: Vec<Vec<&str>> = vec![Vec::new()];
    for index in 0..1 + 4 + 16 + 64 {
        for level in ["a", "b_", "bx", ""] {
            topics.push([&topics[index][..], &[level]].concat());
        }
    }
    for pattern in ["#", "+", "a/#", "a/+", "+/b_", "a/+/b_", "+/+", "/+", "+/#", "a/+/#", "+/b_/#", "a/b_/#"] {
        let filter = suggestion(&format!("topic = '{pattern}'"));
        let levels: Vec<&str> = pattern.split('/').collect();
        for topic in &topics[1..] {
            let mut event = Event::builder().attribute("topic", topic.join("/"));
            for (number, level) in (1..).zip(topic) {
                event = event.attribute(format!("topic.l{number}"), *level);
            }
            let matches = filter.matches(&event.build().unwrap());
            assert_eq!(matches, mqtt_matches(&levels, topic), "{pattern} suggests {filter}: {topic:?}");
        }
    }
}

#[test]
fn the_suggestion_for_a_negation_includes_absent_attributes_and_nothing_else() {
    for text in ["a <> 1", "NOT (a = 1 AND b = 2)", "a NOT IN (1, 3)", "NOT a + 1 = 2"] {
        let warning = Explanation::of(text, &Limits::default()).unwrap().warnings.remove(0);
        assert_eq!(warning.kind, WarningKind::SkipsAbsent);
        let (_, suggested) = warning.message.split_once(" write ").unwrap();
        let filter = Filter::parse(&format!("k = 1 AND {suggested}")).unwrap();
        for (json, expected) in [
            (r#"{"k":1,"b":2}"#, true),
            (r#"{"k":1,"a":2,"b":2}"#, true),
            (r#"{"k":1,"a":1,"b":2}"#, false),
            (r#"{"k":2,"b":2}"#, false),
        ] {
            assert_eq!(filter.matches(&event(json)), expected, "{suggested}: {json}");
        }
    }
}

#[test]
fn misleading_filters_draw_a_warning() {
    for (text, part) in [
        ("time > CURRENT_TIMESTAMP", "cannot read the clock"),
        ("day = current_date", "cannot read the clock"),
        ("n BETWEEN 1 AND now", "cannot read the clock"),
        ("SYSDATE > TIMESTAMP '2020-01-01T00:00:00Z'", "cannot read the clock"),
        ("price > $1", "not as a parameter"),
        ("city = $2", "$2"),
        ("owner = CURRENT_USER", "do not know the user"),
        ("topic PREFIX 'home/+/'", "MQTT"),
        ("channel = 'a/+/b/#'", "MQTT"),
        ("end_time - 60 > start_time", "end_time is a timestamp"),
        ("ABS(job.endedAt - 1) / 60 > 1", "job.endedAt is a timestamp"),
        ("ANY(j IN jobs WHERE j.finished > j.started + 1)", "x.started is a timestamp"),
        ("tags[] = 'rush'", "write 'rush' IN tags"),
        ("finished > started + 3600", "started is a timestamp"),
        ("a - 1 > 5 AND a > TIMESTAMP '2020-01-01T00:00:00Z' OR c", "a is a timestamp"),
        ("status = STATUS_OK", "'STATUS_OK'"),
        ("host = example.com", "'example.com'"),
    ] {
        let found = warnings(text);
        assert_eq!(found.iter().filter(|message| message.contains(part)).count(), 1, "{text}: {found:?}");
    }
}

#[test]
fn ordinary_filters_draw_no_warning() {
    for text in [
        "before.status <> after.status",
        "price <> oldPrice",
        "billing_country = shipping_country",
        "origin = dest AND dest IS NOT NULL",
        "current_user = 'ann'",
        "price > [$1] AND $price > 1",
        "time > [CURRENT_TIMESTAMP]",
        "topic = 'home/a/celsius'",
        "language IN ('C++', 'C#', 'C/C++', '+', '#')",
        "url = 'https://example.org/#'",
        "a > 'true'",
        "arr_delay - dep_delay > 10",
        "end_time - start_time > 60",
        "end_time - TIMESTAMP '2020-01-01T00:00:00Z' > 60",
        "COALESCE(a, 0) <> 1 AND b IS DISTINCT FROM 1 AND NOT EXISTS c.*",
        "tags[] IS NULL OR 'a' NOT IN tags",
        "bytes_sent - bytes_received > 0",
        "queue_time + run_time > 100",
        "end_ms - start_ms > 100",
        "end - start > 60 AND start > 0 AND end > 0",
    ] {
        assert_eq!(warnings(text), Vec::<String>::new(), "{text}");
    }
}

#[test]
fn swapped_coordinates_and_letters_beyond_ascii_draw_warnings() {
    let right = "'POLYGON((-122.3 47, -122 47, -122 48, -122.3 47))'";
    let swapped = "'MULTIPOLYGON(((47 -122.3, 47 -122, 48 -122, 47 -122.3)))'";
    for (text, expected) in [
        ("IN_POLYGON(lon, lat, RIGHT)", Some("swap the two arguments")),
        ("IN_POLYGON(g.coordinates[0], g.coordinates[1], RIGHT)", Some("swap the two arguments")),
        ("IN_POLYGON(lat, lon, SWAPPED)", Some("has the latitude -122.3")),
        ("1 + DISTANCE(pickupLng, pickup_lat, 47, 8) < 5", Some("swap the two arguments")),
        ("DISTANCE(lat, lon, -122.3, 47) < 5", Some("-122.3 is not a latitude")),
        (r"a MATCHES '.*\bМосква\b.*'", Some("for a whole word")),
        (r"a MATCHES 'Москв\w+'", Some("to add others")),
        ("a MATCHES '(?si)ärger'", Some("CASEFOLD")),
        ("IN_POLYGON(lat, lon, RIGHT) AND IN_POLYGON(y, x, SWAPPED) AND DISTANCE(lat, lon, 47, -122.3) < 5", None),
        (r"a MATCHES '(?i).*\bword\w' AND b MATCHES 'Москв[\w[:^ascii:]]\\b'", None),
    ] {
        let found = warnings(&text.replace("RIGHT", right).replace("SWAPPED", swapped));
        assert!(expected.map_or(found.is_empty(), |it| found.concat().contains(it)), "{text}: {found:?}");
    }
}
