//! Shapes whose work must not grow with the number of filters, and the exactness of the keys that serve them.

use crate::checked::CheckedIndex;
#[cfg(not(enroute_small))]
use enroute_filter::keys::entries;
use enroute_filter::{Event, Filter};
use enroute_testkit::{Random, seed};

fn joined(count: usize, separator: &str, part: impl FnMut(usize) -> String) -> String {
    Vec::from_iter((0..count).map(part)).join(separator)
}

/// Checks that an event matches some of `count` filters, with little work.
fn assert_cheap(count: usize, filter: impl Fn(usize) -> String, json: &str) {
    let work = work_for(count, &filter, json);
    assert!(work < 60, "{work} for {}", filter(0));
}

fn work_for(count: usize, filter: impl Fn(usize) -> String, json: &str) -> usize {
    let mut checked = CheckedIndex::default();
    for number in 0..count {
        checked.insert(number as u64, number as u64, &Filter::parse(&filter(number)).unwrap());
    }
    let event = Event::from_document(json).unwrap();
    assert!(!checked.matches(&event).is_empty(), "{}", filter(0));
    checked.observe(&event);
    checked.index.work(&checked.scratch)
}

#[test]
fn the_words_of_other_tenants_cost_nothing() {
    let alert = |it| format!("kind = 'offer' AND tenant = 't{}' AND text CONTAINS WORD ('sale', 'w{it}')", it / 10);
    assert_cheap(2_000, alert, r#"{"kind":"offer","tenant":"t77","text":"For sale"}"#);
}

#[test]
#[cfg(not(enroute_small))]
fn long_lists_for_arrays_have_keys() {
    for (test, item, between) in [
        ("s IN (…)", "'v#'", ", "),
        ("s IN (…)", "#", ", "),
        ("LOWER(s) IN (…)", "'v#'", ", "),
        ("s.kind = 'electronics' AND s.id IN (…)", "#", ", "),
        ("…", "s.name PREFIX 'v#/'", " OR "),
    ] {
        let list = |number: usize| joined(17, between, |it| item.replace('#', &(17 * number + it).to_string()));
        let filter = |number| format!("ANY(s IN a WHERE {})", test.replace('…', &list(number)));
        assert_cheap(200, filter, r#"{"a":["v777",777,{"kind":"electronics","id":777,"name":"v777/a"}]}"#);
    }
}

#[test]
#[cfg(not(enroute_small))]
fn a_long_list_is_a_better_key_than_a_value_that_all_filters_share() {
    for (test, item) in [
        ("ANY(s IN a WHERE s.id IN (…) AND s.qty = 3)", "#"),
        ("t CONTAINS WORD (…) AND t CONTAINS WORD 'discount'", "'item#'"),
    ] {
        let list = |number: usize| joined(100, ", ", |it| item.replace('#', &(10_000 + 100 * number + it).to_string()));
        let json = r#"{"a":[{"id":10007,"qty":3}],"t":"A discount on item10007"}"#;
        let [few, many] = [20, 200].map(|count| work_for(count, |number| test.replace('…', &list(number)), json));
        assert!(many < 2 * few, "{few} and {many} for {test}");
    }
}

#[test]
fn computed_values_have_keys_on_any_number_of_attributes() {
    for test in ["@ ILIKE 'v#'", "LOWER(@) IN ('v#', 'w#')", "UPPER(@) = 'V#'", "b AND UPPER(@) PREFIX 'V#'"] {
        let filter = |it: usize| test.replace('@', &format!("a{}", it % 24)).replace('#', &it.to_string());
        assert_cheap(1_000, filter, r#"{"a22":"V22","a23":"other","b":true}"#);
    }
}

#[test]
#[cfg(not(enroute_small))]
fn a_rule_with_many_exceptions_has_the_keys_of_its_alternatives() {
    let exceptions = joined(16, " AND ", |it| format!("a NOT CONTAINS 'x{it};' AND (b{it} <> 1 OR b{it} IS NULL)"));
    let rule =
        |number| format!("({}) AND {exceptions}", joined(40, " OR ", |it| format!("a CONTAINS '-{number}.{it};'")));
    assert_cheap(18, rule, r#"{"a":"-7.7;","b0":2}"#);
}

fn element_test(random: &mut Random) -> String {
    let tests = r#"@ IN ('a', 'é"', '');@ IN (0, 12, 1.5);@ IN (TRUE, 'B');@ = 12;@ PREFIX 'a';@ SUFFIX 'b';@ ILIKE 'AB';@ <> 'a'
        ;@ NOT CONTAINS 'b';@ CONTAINS '12';@ CONTAINS WORD 'b';@ MATCHES '.*ab.*';12 IN @;ANY(t IN @ WHERE t.k IN (0, 'a'))
        ;IN_CIDR(@, '10.0.0.0/8');@[] CONTAINS '[12'"#;
    random.pick(&Vec::from_iter(tests.split(';'))).replace('@', random.pick::<&str>(&["s", "s", "s.k", "s.j.k"]))
}

fn element(random: &mut Random, depth: u64) -> String {
    let scalars = r#""a";"ab";"B";"a b";"é\"";"";"\u0061";"a\n";"10.0.0.1";0;-0.0;12;12.0;120e-1;1.2e1;1.5;true;null"#;
    match random.below(2 + depth) {
        0 | 1 => random.pick(&Vec::from_iter(scalars.split(';'))).to_string(),
        3 => format!("[{}]", joined(2, ",", |_| element(random, depth - 1))),
        _ => {
            let key = *random.pick(&[r#""k":"#, r#""k" : "#, r#""j":"#, r#""j.k":"#, r#""\u006b":"#]);
            format!("{{{key}{}}}", element(random, depth - 1))
        }
    }
}

fn quantifier(random: &mut Random) -> String {
    let (count, word) = (1 + random.below(2) as usize, *random.pick(&[" AND ", " OR "]));
    format!("ANY(s IN a WHERE {})", joined(count, word, |_| element_test(random)))
}

fn array_event(random: &mut Random) -> Event {
    let text = format!("[{}]", joined(random.below(7) as usize, ",", |_| element(random, 3)));
    let end = if random.below(10) == 0 { text.floor_char_boundary(text.len() / 2) } else { text.len() };
    Event::builder().attribute("a[]", &text[..end]).attribute("n", random.below(30) as i64).build().unwrap()
}

#[test]
fn searches_in_arrays_agree_with_a_scan() {
    let (random, mut checked, mut matches) = (&mut Random(seed(1)), CheckedIndex::default(), 0);
    for id in 0..1_000 {
        let other = match random.below(4) {
            0 => format!("AND n = {}", random.below(30)),
            1 => format!("{} {}", random.pick(&["AND", "OR"]), quantifier(random)),
            _ => String::new(),
        };
        checked.insert(id, id % 7, &Filter::parse(&format!("{} {other}", quantifier(random))).unwrap());
        checked.remove(id.wrapping_sub(150));
        matches += checked.matches(&array_event(random)).len();
    }
    assert!(matches > 3_000, "{matches}");
}

#[test]
fn nested_filters_agree_with_their_parts() {
    let (random, mut checked, mut rules) = (&mut Random(seed(1)), CheckedIndex::default(), Vec::new());
    for id in 0..12 {
        let part = |at| match at {
            0..3 => {
                format!("({} OR n > {} AND (n < 28 OR {}))", quantifier(random), random.below(20), quantifier(random))
            }
            _ => format!("(b{at} <> 1 OR b{at} IS NULL)"),
        };
        let parts = Vec::from_iter((0..12).map(part));
        checked.insert(id, id, &Filter::parse(&parts.join(" AND ")).unwrap());
        rules.push(Vec::from_iter(parts.iter().map(|part| Filter::parse(part).unwrap())));
    }
    for event in (0..200).map(|_| array_event(random)) {
        let expected = (0..12).filter(|id| rules[*id as usize].iter().all(|part| part.matches(&event)));
        assert_eq!(checked.matches(&event), Vec::from_iter(expected));
    }
    assert!((0..12).all(|id| checked.remove(id)));
}

#[test]
fn two_alternatives_may_become_the_same_entry() {
    let (mut checked, filter) =
        (CheckedIndex::default(), Filter::parse("a ILIKE 'ab' OR CASEFOLD(a) MATCHES 'ab'").unwrap());
    let event = Event::from_document(r#"{"a":"AB"}"#).unwrap();
    assert!((0..100).all(|id| checked.insert(id, id, &filter)));
    assert!((0..100).all(|id| checked.remove(id * 7 % 100) && checked.matches(&event).len() as u64 == 99 - id));
}

#[test]
fn common_values_in_many_lists_do_not_replace_a_tenant_as_the_key() {
    let folders = |it: usize| format!("(p PREFIX 'uploads/{}/' OR p PREFIX 'uploads/own{it}/')", it % 3);
    let filter = |it: usize| format!("COALESCE(t, '') IN ('a{0}', 'b{0}') AND {1}", it / 10, folders(it));
    assert_cheap(1_000, filter, r#"{"t":"a99","p":"uploads/1/a.png"}"#);
}

#[test]
fn values_that_no_filter_names_do_not_meet_the_latest_lists() {
    let filter = |it: usize| match it {
        0 => "t = 'x' OR u".to_owned(),
        _ => format!("t IN ('a{0}', 'b{0}') AND n <> {it}", it / 10),
    };
    assert_cheap(600, filter, r#"{"t":"other","n":0,"u":true}"#);
}

#[test]
fn few_values_are_computed_for_every_event() {
    let filter = |it| format!("id = {it} AND COALESCE(a{it}, body) = 'x'");
    let work = work_for(1_000, filter, r#"{"id":777,"body":"x"}"#);
    assert!(work < 150, "{work}");
}

#[test]
#[cfg(not(enroute_small))]
fn the_entries_of_a_nested_filter_are_linear_in_its_size() {
    let exceptions = joined(40, " AND ", |it| format!("(b{it} <> 1 OR b{it} IS NULL)"));
    for (count, expected) in [(30, 30), (120, 1)] {
        let alternatives = joined(count, " OR ", |it| format!("a{it} = 1"));
        let filter = Filter::parse(&format!("({alternatives}) AND {exceptions}")).unwrap();
        assert_eq!(entries(filter.conjunctions()).len(), expected);
    }
}

#[test]
fn a_prefix_stays_the_key_beside_a_common_search_and_a_common_element() {
    let filter =
        |it: usize| format!("t PREFIX 'tenant/{}/' AND 'x' IN tags AND s CONTAINS 'the' AND n <> {it}", it / 10);
    assert_cheap(1_000, filter, r#"{"t":"tenant/77/a","tags":["x"],"s":"the","n":0}"#);
}

#[test]
#[cfg(not(enroute_small))]
fn thresholds_in_an_array_have_keys() {
    let json = r#"{"k":0,"a":[{"name":"t0","v":1,"all":[1]},{"name":"t1","v":0},{"name":"other","v":9999}]}"#;
    for shape in [
        "ANY(m IN a WHERE m.name = 't@' AND m.v > #)",
        "k = @ AND ANY(m IN a WHERE m.name = 't0' AND m.v > #)",
        "ANY(m IN a WHERE m.name = 't1' AND m.v < 5) AND ANY(m IN a WHERE m.name = 't0' AND m.v > #)",
        "ANY(m IN a WHERE ANY(v IN m.all WHERE v > #))",
    ] {
        let filter = |it: usize| shape.replace('@', &(it % 3).to_string()).replace('#', &it.to_string());
        let work = work_for(2_000, filter, json);
        assert!(work < 150, "{work} for {shape}");
    }
}

#[test]
fn the_array_alerts_of_other_tenants_cost_nothing() {
    let alert = |it| format!("tenant = 't{}' AND ANY(m IN a WHERE m.name = 'load' AND m.v > {it})", it / 10);
    assert_cheap(2_000, alert, r#"{"tenant":"t77","a":[{"name":"load","v":9999}]}"#);
}

#[test]
fn a_body_with_a_common_value_is_not_the_key() {
    let filter = |it| format!("n >= {it} AND ANY(i IN a WHERE i.id IN (1, {}) AND i.qty = 3)", it + 2);
    let work = work_for(2_000, filter, r#"{"n":0,"a":[{"id":1,"qty":3}]}"#);
    assert!(work < 150, "{work}");
}

#[test]
fn bounds_on_one_computed_value_narrow_each_other() {
    let blocks = |it| format!("IN_CIDR(a, '2001:db8::/32') AND IN_CIDR(a, '2001:db8:{it}::/48')");
    assert_cheap(1_000, blocks, r#"{"a":"2001:db8:777::1"}"#);
    let area = |it| format!("p[0] > 0 AND p[1] > 0 AND DISTANCE(p[0], p[1], {}, {}) < 1", it / 30, it % 30);
    assert_cheap(1_000, area, r#"{"p":[7,7]}"#);
}

#[test]
fn a_shared_search_gets_new_keys() {
    let list = |group: usize| joined(100, ", ", |it| format!("'item{}'", 10_000 + 100 * group + it));
    let filter = |it| format!("t CONTAINS WORD ({}) AND t CONTAINS WORD 'discount' AND n <> {it}", list(it / 10));
    assert_cheap(500, filter, r#"{"t":"A discount on item10007","n":0}"#);
}
