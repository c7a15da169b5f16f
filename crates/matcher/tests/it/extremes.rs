//! Thresholds inside quantifiers, which the index compares with an array's greatest or least value.

use crate::checked::CheckedIndex;
use crate::quantifiers::{array, pick};
use enroute_filter::{Event, Filter};
use enroute_matcher::{Enindex, Owner, Scratch, SubscriptionId};
use enroute_testkit::{Random, seed, size};

/// In these bodies, `@` is a value of the element, and `?` compares it with a threshold.
const BODIES: &str = "@ ?;@ ?;@ ?;e.k = 'n1' AND @ ?;e.k IN ('n1', 'n2', 'n3') AND @ ?;e.k <> 'n1' AND @ ?;e.k IS NULL AND @ ?\
    ;e.k = 'n1' OR @ ?;e.k MATCHES 'n[0-4]' AND @ ?;e.o.v >= 2 AND @ ?;@ ? AND e.o.v ?;@ ? AND @ ?;@ ? OR @ ?;NOT (@ ?)\
    ;@ ? OR @ = '1';@ ? OR e.v IS NULL;e.k = 'n#' AND @ ?;e.v <> # AND @ ?;e.v * e.v > 4 AND @ ?;ANY(f IN e.a WHERE f.v ?)\
    ;ALL(f IN e WHERE f ?);e.k = 'n1' AND ANY(f IN e.a WHERE f.k = 'n2' AND f.v ?);e.v = 3 AND NOT ANY(f IN e.a WHERE f ?)";
const VALUES: &str = "e;e;e.v;e.v;e.v;e.v;e.o.v;-e.v;e.v / e.o.v;e.v * 1e308;COALESCE(e.v, 3);SIZE(e.a);e.a[0]";
const NUMBERS: &str =
    "#;#;#;#;#.5;-#;0.1;1e300;-1e300;9007199254740991;9007199254740992;9007199254740993;-9007199254740991";

/// Returns a filter with `N` for its thresholds and `#` for other numbers, so that many filters can differ only in them.
fn template(random: &mut Random) -> String {
    let shapes = "A;t = # AND A;t = # AND A;t = # AND B;u = 1 AND A;u = 1 AND t <> #.# AND A;A AND B;A AND A;t = # AND A AND A\
        ;t = # AND (A OR B);t * u > # AND A;u = 1 AND t * 2 > u + # AND A;# IN b AND A";
    let shape = pick_open(random, shapes);
    let mut expand = |array: &str| {
        let quantity = pick_open(random, "ANY;ANY;ANY;ALL;NOT ANY;NOT ALL");
        let operator = pick_open(random, ">;>=;<;<=");
        let mut body = pick_open(random, BODIES);
        if random.below(2) == 0 {
            body = body.replace("@ ?", &format!("N {operator} @"));
        }
        let body = body.replace('@', &pick_open(random, VALUES)).replace('?', &format!("{operator} N"));
        format!("{quantity}(e IN {array} WHERE {body})")
    };
    let words = shape.split(' ').map(|word| match word.trim_matches(['(', ')']) {
        name @ ("A" | "B") => word.replace(name, &expand(&name.to_lowercase())),
        _ => word.to_owned(),
    });
    Vec::from_iter(words).join(" ")
}

/// Like [`pick`], but leaves each `#` in place.
fn pick_open(random: &mut Random, list: &str) -> String {
    random.pick(&Vec::from_iter(list.split(';'))).to_string()
}

fn filter(random: &mut Random, template: &str) -> Filter {
    let fill = |word: &str| {
        let word =
            if word.trim_matches(['(', ')']) == "N" { word.replace('N', &pick(random, NUMBERS)) } else { word.into() };
        String::from_iter(word.split_inclusive('#').map(|part| pick(random, part)))
    };
    let text = Vec::from_iter(template.split(' ').map(fill)).join(" ");
    Filter::parse(&text).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn numbers(random: &mut Random) -> String {
    let form =
        pick_open(random, r#"N;{"v":N};{"k":"n1","v":N,"o":{"v":2}};{"k":"n1","v":3,"a":[{"k":"n2","v":N}]};[N]"#);
    let count = *random.pick(&[0, 1, 1, 2, 3, 9]);
    let element = |_| match random.below(20) {
        0 => form
            .replace('N', &pick(random, r#"null;"7";NaN;1e999;4.2e1;-0.0;9223372036854775807;18446744073709551616"#)),
        _ => form.replace('N', &pick(random, NUMBERS)),
    };
    format!("[{}]", Vec::from_iter((0..count).map(element)).join(","))
}

fn event(random: &mut Random) -> Event {
    let mut event = Event::builder().attribute("t", random.below(8) as i64).attribute("u", 1);
    for name in ["a[]", "b[]"] {
        event = match random.below(16) {
            0 => event,
            1 => event.attribute(name, f64::NAN),
            2 => event.attribute(name, pick(random, r#"#;{"v":#};[#;"#)),
            3..9 => event.attribute(name, array(random, 2)),
            _ => event.attribute(name, numbers(random)),
        };
    }
    event.build().unwrap()
}

#[test]
fn thresholds_agree_with_a_scan_while_filters_change() {
    let random = &mut Random(seed(1));
    let mut matches = 0;
    for _ in 0..size(25, 600) {
        let mut checked = CheckedIndex::default();
        let most = *random.pick(&[6, 40, 400]);
        let mut templates = Vec::from_iter((0..=random.below(6)).map(|_| template(random)));
        for round in 0..600 {
            if round % 150 == 149 {
                templates[0] = template(random);
            }
            let id = random.below(most);
            checked.remove(id);
            let template = random.pick(&templates).clone();
            checked.insert(id, id % 7, &filter(random, &template));
            if round % (1 + most / 20) == 0 {
                matches += checked.matches(&event(random)).len();
            }
        }
    }
    assert!(matches > 5_000, "{matches}");
}

#[test]
fn a_limit_on_the_steps_only_adds_matches() {
    let random = &mut Random(seed(1));
    let mut added = 0;
    for _ in 0..size(40, 400) {
        let template = template(random);
        let filters = Vec::from_iter((0..40).map(|_| filter(random, &template)));
        let mut index = Enindex::new();
        for (id, filter) in (0..).zip(&filters) {
            index.insert(SubscriptionId(id), Owner(0), filter);
        }
        let mut scratch = Scratch::default();
        let mut found = Vec::new();
        for bits in 0..18 {
            let event = event(random);
            index.limit_array_steps(random.below(1 << bits));
            index.matches(&event, &mut scratch, &mut found);
            let expected = Vec::from_iter((0..40).filter(|id| filters[*id as usize].matches(&event)));
            assert!(expected.iter().all(|id| found.contains(&SubscriptionId(*id))), "{template} on {event:?}");
            added += found.len() - expected.len();
        }
    }
    // Small nodes have no index of arrays, whose steps this limits.
    assert_eq!(added > 0, !cfg!(enroute_small));
}

/// Returns an index of alerts for some shops, where `$` is the shop and `#` the threshold.
#[cfg(not(enroute_small))]
fn alerts(template: &str, shops: u64, count: u64) -> CheckedIndex {
    let mut checked = CheckedIndex::default();
    for id in 0..count {
        let text = template.replace('$', &(id % shops).to_string()).replace('#', &id.to_string());
        checked.insert(id, id, &Filter::parse(&text).unwrap());
    }
    checked
}

/// Returns the number of matches and the work.
#[cfg(not(enroute_small))]
fn measure(checked: &mut CheckedIndex, json: &str) -> (usize, usize) {
    let event = Event::from_document(json).unwrap();
    let matches = checked.matches(&event).len();
    checked.observe(&event);
    (matches, checked.index.work(&checked.scratch))
}

#[test]
#[cfg(not(enroute_small))]
fn the_thresholds_of_a_shop_are_not_tested_one_by_one() {
    let order = r#"{"shop":7,"tags":[7],"a":[{"k":"x","v":30,"all":[30]},{"k":"y","v":10,"all":[]}]}"#;
    for template in [
        "shop = $ AND ANY(i IN a WHERE i.v > #)",
        "shop = $ AND ANY(i IN a WHERE # <= i.v)",
        "shop = $ AND ANY(i IN a WHERE -i.v < -#)",
        "shop = $ AND ALL(i IN a WHERE i.v >= #)",
        "shop = $ AND NOT ANY(i IN a WHERE i.k = 'x' AND i.v < #)",
        "shop = $ AND ANY(i IN a WHERE i.k = 'x' AND i.v * 2 > #)",
        "shop = $ AND ANY(i IN a WHERE i.all[0] > 2 AND i.v > #)",
        "shop = $ AND ANY(i IN a WHERE ANY(v IN i.all WHERE v > #))",
        "$ IN tags AND ANY(i IN a WHERE i.v > #)",
    ] {
        let (matches, work) = measure(&mut alerts(template, 20, 1_000), order);
        assert!(matches > 0 && work < 50, "{matches} matches and {work} for {template}");
    }
}

#[test]
#[cfg(not(enroute_small))]
fn thresholds_in_two_quantifiers_are_not_tested_one_by_one() {
    let template = "ANY(i IN a WHERE i.k = 'x' AND i.v > $) AND ANY(i IN a WHERE i.k = 'y' AND i.v > #)";
    let (matches, work) = measure(&mut alerts(template, 20, 2_000), r#"{"a":[{"k":"x","v":30},{"k":"y","v":10}]}"#);
    assert!(matches == 10 && work < 200, "{matches} matches and {work}");
}

#[test]
#[cfg(not(enroute_small))]
fn the_array_of_a_shop_without_alerts_is_not_read() {
    for template in ["shop = $ AND ANY(i IN a WHERE i.v > #)", "shop = $ AND n <> # AND ANY(i IN a WHERE i.v > #)"] {
        let mut checked = alerts(template, 20, 1_000);
        let without_array = measure(&mut checked, r#"{"shop":99,"n":0}"#).1;
        let with_array = measure(&mut checked, r#"{"shop":99,"n":0,"a":[{"v":30}]}"#).1;
        // The presence of the array is one unit, and reading it four.
        assert!(with_array < without_array + 4, "{with_array} and {without_array} for {template}");
    }
}

#[test]
#[cfg(not(enroute_small))]
fn a_single_filter_is_charged_for_its_array() {
    let mut checked = alerts("ALL(i IN a WHERE i.s MATCHES '.*[0-9]' AND i.v > #)", 1, 1);
    assert_eq!(measure(&mut checked, r#"{"a":[{"s":"x1","v":30}]}"#).0, 1);
    assert!(checked.index.costliest().is_some());
}

#[test]
#[cfg(not(enroute_small))]
fn an_extreme_becomes_a_key_if_the_other_tests_are_common() {
    let order = r#"{"shop":0,"n":-1,"a":[{"v":4500},{"v":1}]}"#;
    for (template, most_work) in [
        ("shop = $ AND ANY(i IN a WHERE i.v < #)", 250),
        ("shop = $ AND n <> # AND ANY(i IN a WHERE i.v > 4000 + #)", 400),
    ] {
        let mut checked = alerts(template, 1, 5_000);
        assert!(measure(&mut checked, order).0 > 0);
        let (_, work) = measure(&mut checked, r#"{"shop":0,"n":-1,"a":[{"v":3999.5}]}"#);
        assert!(work < most_work, "{work} for {template}");
        assert!((0..4_990).all(|id| checked.remove(id)));
        measure(&mut checked, order);
    }
}

#[test]
#[cfg(not(enroute_small))]
fn a_threshold_reads_an_array_that_a_large_document_hides() {
    let mut checked = alerts("shop = $ AND ANY(i IN z WHERE i.v > #)", 2, 100);
    let members = String::from_iter((0..3_000).map(|it| format!(r#""m{it}":{it},"#)));
    assert_eq!(measure(&mut checked, &format!(r#"{{{members}"shop":1,"z":[{{"v":50}}]}}"#)).0, 25);
}
