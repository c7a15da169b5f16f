//! Tests of arrays, patterns, places and times: their truth values, bounds, limits and costs.

use enroute_filter::{ArrayCache, Event, Filter, FormulaTest, JsonReader};

fn parse(text: &str) -> Filter {
    Filter::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn only_test(text: &str) -> FormulaTest {
    parse(text).conjunctions()[0].formulas()[0].clone()
}

#[test]
fn the_table_of_truth_values() {
    let reader = JsonReader { times: vec!["start".to_owned(), "end".to_owned()], ..JsonReader::default() };
    for line in include_str!("../../testdata/matches.txt").lines().filter(|line| !line.starts_with('#')) {
        let [text, document, expected] = line.split(" | ").collect::<Vec<_>>()[..] else { panic!("{line}") };
        let event = reader.read(document).unwrap();
        for (filter, value) in [(parse(text), "true"), (parse(&format!("NOT ({text})")), "false")] {
            assert_eq!(filter.matches(&event), expected == value, "{line}");
            assert!(expected != value || filter.without_new_tests_or_differences().matches(&event), "{line}");
        }
    }
}

#[test]
fn tests_imply_bounds() {
    for (text, bounds) in [
        ("'rush' IN tags", r#"tags[] CONTAINS '"rush"'"#),
        ("1 IN a AND 2 IN a", "a[] CONTAINS '1' AND a[] CONTAINS '2'"),
        ("ANY(i IN a WHERE i.n.sku = 'A' AND i.q = 5)", r#"a[] CONTAINS 'sku":"A"'"#),
        (
            "ANY(i IN a WHERE i.q IN (1, 2) OR TRUE IN i.t)",
            r#"a[] CONTAINS 'q":1' OR a[] CONTAINS 'q":2' OR a[] CONTAINS 'true'"#,
        ),
        ("ANY(i IN a WHERE i.q = 1 OR i.r > 1)", "a[] LIKE '%'"),
        ("0 IN a AND 'b' NOT IN a", "a[] LIKE '%'"),
        ("IN_CIDR(ip, '192.168.4.0/22')", "ip PREFIX '192.168.'"),
        ("NOT IN_CIDR(ip, '192.168.4.0/22')", "ip LIKE '%'"),
        ("IN_POLYGON(y, x, 'POLYGON((1 0, 9 0, 9 4, 1 0))')", "x BETWEEN 1 AND 9 AND y BETWEEN 0 AND 4"),
        ("COALESCE(a, 0) < 1 AND b IS DISTINCT FROM 1 AND EXISTS c.*", "TRUE"),
    ] {
        assert_eq!(Filter::from(parse(text).conjunctions()[0].without_formulas()), parse(bounds), "{text}");
        assert_eq!(parse(text).without_new_tests(), parse(bounds), "{text}");
    }
}

#[test]
fn a_distance_bounds_both_coordinates() {
    let admits = |text: &str, latitude: f64, longitude: f64| {
        let event = Event::builder().attribute("lat", latitude).attribute("lon", longitude).build().unwrap();
        parse(text).conjunctions()[0].without_formulas().matches(&event)
    };
    for text in ["DISTANCE(lat, lon, 40.6, -73.8) < 50", "DISTANCE(40.6, -73.8, lat, lon) < 50"] {
        assert!(admits(text, 40.6, -74.3) && admits(text, 40.6, 286.2));
        assert!(!admits(text, 40.6, -74.5) && !admits(text, 40.6, 180.0) && !admits(text, 41.1, -73.8));
    }
    let fiji = "DISTANCE(lat, lon, -17, 179.9) < 50";
    assert!(admits(fiji, -17.0, -179.9) && !admits(fiji, -17.0, -179.0));
    assert!(admits("DISTANCE(lat, lon, 89.9, 0) < 50", 89.9, 180.0));
}

/// The alternatives of several quantifiers multiply, which must not make an announcement undecodable.
#[test]
fn bounds_stay_within_the_limits() {
    let any = |first: usize| {
        let values: Vec<_> = (first..first + 16).map(|number| format!("'v{number}'")).collect();
        format!("ANY(t IN tags WHERE t IN ({}))", values.join(", "))
    };
    let filter = parse(&[0, 100, 200, 300].map(any).join(" AND "));
    let bounds = Filter::from(filter.conjunctions()[0].without_formulas());
    assert!(bounds.conjunctions()[0].has_patterns());
    assert_eq!(Filter::from_bytes(&bounds.to_bytes()), Ok(bounds));
}

/// Any publisher can set an array attribute, and the evaluator, the bounds and the index must agree on its meaning.
#[test]
fn arrays_that_are_not_compact_have_one_meaning() {
    for text in [r#"[ "a" , 42 ]"#, r#"["\u0061",4.2e1,142]"#, r#"["a",42"#, r#"["\ud800",1e999,42.0]"#] {
        let event = Event::builder().attribute("t[]", text).build().unwrap();
        for test in ["'a' IN t", "42 IN t"].map(only_test) {
            let (attribute, value) = test.membership().unwrap();
            let mut is_found = false;
            ArrayCache::default().for_each_scalar(&event, attribute, |scalar| {
                is_found |= scalar == value.as_ref() || scalar.as_i64().is_some_and(|int| value == int.into());
            });
            assert_eq!(test.matches(&event), is_found, "{test} on {text}");
            assert!(!is_found || test.bounds().iter().all(|bound| bound.matches(event.get(attribute))));
        }
    }
}

#[test]
fn deeply_nested_elements_are_unknown() {
    let filter = parse("ANY(i IN a WHERE i.k IS NULL) OR a[0][0][0] = 1");
    let objects = format!("[{}1{}]", r#"{"":"#.repeat(10_000), "}".repeat(10_000));
    let arrays = "[".repeat(30_000) + &"]".repeat(30_000);
    let event = |text: &str| Event::builder().attribute("a[]", text).build().unwrap();
    assert!(!filter.matches(&event(&objects)));
    assert!(filter.matches(&event(&arrays)), "an inner array is not parsed until a test reads it");
}

#[test]
fn limits_are_stated_in_the_refusal() {
    let quantifiers = |depth: usize| format!("{}x{}", "ANY(x IN x WHERE ".repeat(depth), ")".repeat(depth));
    let indexes = |count: usize| format!("a{} = 1", "[0]".repeat(count));
    let regexes = |count: usize| (0..count).map(|n| format!("a MATCHES '{n}'")).collect::<Vec<_>>().join(" OR ");
    let regex = |length: usize| format!("a MATCHES '{}'", "a".repeat(length));
    let repeated = |count: usize| format!("a MATCHES '(?:a{{20}}){{{count}}}'");
    let large =
        |count| Vec::from_iter((0..count).map(|n| format!("a MATCHES '{n}{}'", "x".repeat(3_000)))).join(" OR ");
    // Small nodes cannot compute widths, so they do not limit them.
    #[cfg(not(enroute_small))]
    let wide = |count| Vec::from_iter((0..count).map(|n| format!("a MATCHES '.*{n}.{{1000}}'"))).join(" OR ");
    let groups = |count: usize| format!("a MATCHES 'x{{3000}}{}'", "(a)".repeat(count));
    let words =
        |count| format!("a CONTAINS WORD ({})", Vec::from_iter((0..count).map(|n| format!("'{n:08}'"))).join(","));
    let polygon = |points: usize| {
        let zigzag: String = (1..points).map(|number| ["1 1, ", "0 0, "][number % 2]).collect();
        format!("IN_POLYGON(y, x, 'POLYGON(({zigzag}0 0))')")
    };
    for (within, beyond, message) in [
        (quantifiers(8), quantifiers(9), "9 levels of nesting, at most 8"),
        (indexes(8), indexes(9), "9 levels of nesting, at most 8"),
        (regexes(64), regexes(65), "at most 64 allowed: expected fewer regular expressions"),
        (regex(4_096), regex(4_097), "at most 4096 bytes, not 4097"),
        (large(8), large(9), "smaller when compiled"),
        #[cfg(not(enroute_small))]
        (wide(5), wide(6), "steps of regular expressions for each byte"),
        (groups(64), groups(65), "at most 64 capturing groups"),
        (words(3_641), words(3_642), "words of at most 32768 bytes"),
        (repeated(400), repeated(1_000_000), "compiles to at most 262144 bytes"),
        (polygon(256), polygon(257), "at most 256 points around one latitude (simplify"),
    ] {
        assert_eq!(Filter::from_bytes(&parse(&within).to_bytes()), Ok(parse(&within)));
        let error = Filter::parse(&beyond).unwrap_err().message();
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn errors_name_the_form_that_works() {
    for (text, advice) in [
        (r"a MATCHES '\p{L}+'", "[[:alpha:][:^ascii:]]"),
        ("a MATCHES 'x.{1,28000}'", "LENGTH(name)"),
        ("a CONTAINS WORD '*ing'", "* only directly after the last word"),
        ("a CONTAINS WORD ('a', '--')", "CONTAINS finds other text"),
        ("a CONTAINS WORD flood", "`flood`: expected a word or phrase in quotes"),
        ("a CONTAINS WORDS ('a', 'b')", "expected WORD"),
        ("'a' = ANY(tags)", "'value' IN array"),
        ("items[*].sku = 'A'", "ANY(i IN array WHERE"),
        ("ANY(i IN items WHERE qty > 5)", "such as i.qty"),
        ("tags[0] IS NULL", "use SIZE"),
        ("after.* IS NULL", "NOT EXISTS"),
        ("name ~ 'a'", "MATCHES"),
        ("dest IN ['a', 'b']", "Try: dest IN ('a', 'b')"),
    ] {
        let error = Filter::parse(text).unwrap_err().message();
        assert!(error.contains(advice), "{text}: {error}");
    }
}

#[test]
fn parameters_work_in_the_new_tests() {
    let text = ":v IN tags AND ANY(i IN a WHERE i.k = :v) AND IN_CIDR(ip, :v) AND b MATCHES :v AND COALESCE(c, :v) = d";
    let bound = Filter::parse_bound(text, [("v", "::1".into())]).unwrap();
    assert_eq!(bound, parse(&text.replace(":v", "'::1'")));
}

/// A backtracking matcher would never finish.
#[test]
fn regular_expressions_take_linear_time() {
    let event = Event::builder().attribute("a", "a".repeat(20_000)).build().unwrap();
    assert!(!parse("a MATCHES '(a+)+b'").matches(&event));
}

#[test]
fn costs_reflect_the_work() {
    let sum = only_test("a > b + 30");
    assert_eq!((sum.cost(0), sum.cost(65_536)), (5, 5));
    let texts = ["a < b", "LOWER(a) = 'x'", "SIZE(a) > 1", "1 IN a", "a MATCHES 'a'", "a MATCHES 'a{200}'"];
    assert!(texts.map(|text| only_test(text).cost(1024)).is_sorted_by(|cheap, dear| cheap < dear));
}
