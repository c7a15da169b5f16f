use super::*;

const ORDER: &str = r#"{
    "id": 7, "name": "a", "tags": ["a", "rush"], "none": [], "grid": [[1]], "odd key": ["a"],
    "items": [{"code": "X", "sku": "A", "qty": 2, "opts": ["red"]}, {"sku": "B"}],
    "after": {"id": 1, "state": "new"}, "page": {"rows": [1]}, "order": {"lines": [{"n": 1}]}
}"#;

fn hints(text: &str) -> Vec<Hint> {
    Filter::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"));
    Hint::find(text, [], &Event::from_document(ORDER).unwrap())
}

#[test]
fn replacements_fit_the_sample() {
    let mut wrong = Vec::new();
    for (text, replacement) in [
        ("tags = 'a'", "'a' IN tags"),
        ("none = 'a'", "'a' IN none"),
        ("`odd key` = 'a'", "'a' IN `odd key`"),
        ("tags <> 'b'", "'b' NOT IN tags"),
        ("NOT tags = 'b'", "'b' NOT IN tags"),
        ("tags IN ('a', 'b')", "ANY(x IN tags WHERE x IN ('a', 'b'))"),
        ("tags NOT IN ('a', 'b')", "ALL(x IN tags WHERE x NOT IN ('a', 'b'))"),
        ("tags CONTAINS 'rush'", "'rush' IN tags"),
        ("tags NOT CONTAINS 'slow'", "'slow' NOT IN tags"),
        ("tags CONTAINS 'us'", "ANY(x IN tags WHERE x CONTAINS 'us')"),
        ("tags ILIKE 'R%'", "ANY(x IN tags WHERE x ILIKE 'R%')"),
        ("tags MATCHES 'r.*'", "ANY(x IN tags WHERE x MATCHES 'r.*')"),
        ("tags = name", "tags[0] = name"),
        ("LENGTH(tags) > 1", "SIZE(tags) > 1"),
        ("tags.length > 1", "SIZE(tags) > 1"),
        ("tags IS NULL", "tags[] IS NULL"),
        ("EXISTS tags", "tags[] IS NOT NULL"),
        ("EXISTS items.*", "items[] IS NOT NULL"),
        ("items.sku = 'A'", "ANY(x IN items WHERE x.sku = 'A')"),
        ("items.sku IS NOT NULL", "ANY(x IN items WHERE x.sku IS NOT NULL)"),
        ("`items.0.sku` = 'A'", "items[0].sku = 'A'"),
        ("order.lines.n * 2 > 1", "ANY(x IN order.lines WHERE x.n * 2 > 1)"),
        ("items.opts = 'red'", "ANY(x IN items WHERE 'red' IN x.opts)"),
        ("'red' IN items.opts", "ANY(x IN items WHERE 'red' IN x.opts)"),
        ("items = 'B'", "ANY(x IN items WHERE x.sku = 'B')"),
        ("'B' IN items", "ANY(x IN items WHERE x.sku = 'B')"),
        ("1 IN grid", "ANY(x IN grid WHERE 1 IN x)"),
        ("ANY(i IN items WHERE i.qty > 1 AND i.opts = 'red')", "ANY(i IN items WHERE i.qty > 1 AND 'red' IN i.opts)"),
        ("after IS NULL", "NOT EXISTS after.*"),
        ("after IS NULL AND after.id = 1", "NOT EXISTS after.*"),
        ("after IS NOT NULL", "EXISTS after.*"),
        ("EXISTS after OR after.id = 2", "EXISTS after.*"),
        ("after = 'old'", "after.state = 'old'"),
        ("'a' IN name", "name = 'a'"),
        ("'a' NOT IN name", "name <> 'a'"),
        ("name[0] = 'a'", "name = 'a'"),
        ("name[] IS NULL", "name IS NULL"),
        ("SIZE(name) = 1", "LENGTH(name) = 1"),
        ("EXISTS name.*", "name IS NOT NULL"),
        ("NOT EXISTS name.*", "name IS NULL"),
        ("ANY(a IN after WHERE a.id = 1)", "after.id = 1"),
        ("1 IN page", "1 IN page.rows"),
        ("SIZE(page) > 0", "SIZE(page.rows) > 0"),
        ("tags = 'a' AND SIZE(tags) > 1", "'a' IN tags"),
    ] {
        let found: Vec<_> = hints(text).into_iter().map(|hint| hint.replacement).collect();
        if found != [Some(Filter::parse(replacement).unwrap().to_string())] {
            wrong.push(format!("{text}: {found:?}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn filters_that_fit_get_no_hint() {
    for text in [
        "id = 8 AND 'b' IN tags AND SIZE(none) > 0 AND items[0].sku = 'B'",
        "missing = 1 OR missing IS NULL OR 1 IN missing OR EXISTS missing.* OR after.missing = 1",
        "ANY(i IN items WHERE i.qty > 5 AND i.missing IS NULL)",
        "tags = 'b' OR 'b' IN tags",
        "name = 'b' OR 'b' IN name",
        "after.id = 2 OR ANY(a IN after WHERE a.id = 2)",
        "items.sku = 'C' OR ANY(i IN items WHERE i.sku = 'C')",
        "tags IS NULL AND tags[] IS NULL",
        "after IS NULL AND NOT EXISTS after.*",
        "COALESCE(tags, tags[0]) = 'a'",
    ] {
        assert_eq!(hints(text), [], "{text}");
    }
}

#[test]
fn messages_give_the_effect_the_cause_and_the_replacement() {
    let messages =
        |text| hints(text).iter().map(|hint| hint.to_string().replace(" in events of this shape", "")).collect();
    let expected: [(&str, &[&str]); 4] = [
        (
            "tags = 'a' AND tags = 'b'",
            &[
                "tags = 'a' is never true, because tags is an array. Try: 'a' IN tags",
                "tags = 'b' is never true, because tags is an array. Try: 'b' IN tags",
            ],
        ),
        ("after IS NULL", &["after IS NULL is always true, because after is an object. Try: NOT EXISTS after.*"]),
        ("SIZE(id) > 1", &["SIZE(id) > 1 is never true, because id is a number, not an array"]),
        (
            "'A' IN items",
            &["'A' IN items is never true, because each element of items is an object. \
               Try: ANY(x IN items WHERE x.sku = 'A')"],
        ),
    ];
    for (text, expected) in expected {
        let found: Vec<String> = messages(text);
        assert_eq!(found, expected);
    }
}

#[test]
fn parameters_are_bound() {
    let event = Event::from_document(ORDER).unwrap();
    assert_eq!(Hint::find("tags = :tag", [("tag", "a".into())], &event)[0].condition, "tags = 'a'");
    assert_eq!(Hint::find("tags = :tag", [], &event), []);
}

#[test]
fn values_of_another_type_are_named() {
    let json =
        r#"{"price":"21.5","n":"2","zip":94107,"on":"true","ok":true,"day":"2013-01-01","p":["1"],"mixed":["a",1]}"#;
    let event = Event::from_document(json).unwrap();
    for (text, end) in [
        ("price > 20", "price is a string, not a number. Try: CAST(price AS DOUBLE) > 20"),
        ("n * price > 20", "Try: CAST(n AS DOUBLE) * CAST(price AS DOUBLE) > 20"),
        ("price < zip", "Try: CAST(price AS DOUBLE) < zip"),
        ("p[0] > 0", "Try: CAST(p[0] AS DOUBLE) > 0"),
        ("1 IN p", "each element of p is a string, not a number. Try: ANY(x IN p WHERE CAST(x AS DOUBLE) = 1)"),
        ("zip = '94107'", "zip is a number, not a string. Try: zip = 94107"),
        ("zip <> '10001'", "Try: zip <> 10001"),
        ("zip PREFIX '94'", "zip is a number, not a string"),
        ("on = TRUE", "on is a string, not a boolean. Try: on = 'true'"),
        ("ok = 'true'", "Try: ok = TRUE"),
        ("day > 5", "day is a string, not a number"),
        ("day > TIMESTAMP '2012-01-01T00:00:00Z'", "as `--time day` does)"),
    ] {
        let hints = Hint::find(text, [], &event);
        assert!(hints.len() == 1 && hints[0].message.ends_with(end), "{text}: {hints:?}");
        assert!(hints[0].replacement.iter().all(|it| Filter::parse(it).unwrap().matches(&event)), "{text}");
    }
    for text in ["zip = 1 OR zip = '1'", "price > 30 OR CAST(price AS INT) > 30", "2 IN mixed", "n = price", "no > 1"] {
        assert_eq!(Hint::find(text, [], &event), [], "{text}");
    }
}
