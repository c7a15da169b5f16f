//! The indexes of the bodies of `ANY`, against a scan on random arrays.

use crate::checked::CheckedIndex;
use enroute_filter::{Event, Filter};
use enroute_matcher::{Enindex, Owner, Scratch, SubscriptionId};
use enroute_testkit::{Random, seed, size};

pub(crate) fn pick(random: &mut Random, list: &str) -> String {
    random.pick(&Vec::from_iter(list.split(';'))).replace('#', &random.below(8).to_string())
}

/// Returns a quantifier with up to `depth` others inside each other.
fn quantifier(random: &mut Random, array: &str, depth: u64) -> String {
    let tests = "@.k = 'n#';@.k = 'n#';@.v > #;@.v <= #;@.v = #;@ > #;@.k IN ('n#', 'n1');@.v IS NULL;@ IS NULL;@.o.v < #\
        ;@.k ILIKE 'N#';@.k MATCHES 'n[0-#]';@.v * 2 > #;@.v > @.o.v;# IN @.a;@.a[0] > #;COALESCE(@.v, 3) = #;SIZE(@.a) > 1";
    let variable = format!("e{depth}");
    let mut body = String::new();
    for place in 0..=random.below(3) {
        if place > 0 {
            body += &pick(random, " AND ; AND ; AND ; OR ; AND NOT ");
        }
        let inner = pick(random, "@;@.a").replace('@', &variable);
        body += &match random.below(5) {
            0 if depth > 0 => quantifier(random, &inner, depth - 1),
            _ => pick(random, tests).replace('@', &variable),
        };
    }
    format!("{}({variable} IN {array} WHERE {body})", pick(random, "ANY;ANY;ANY;ANY;ANY;NOT ALL;NOT ANY;ALL"))
}

fn filter(random: &mut Random) -> Filter {
    let shape = pick(random, "A;A;B;t = # AND A;t = # AND u = 1 AND A;A AND B;A OR B;A AND A");
    let expand = |word| match word {
        "A" | "B" => quantifier(random, &word.to_lowercase(), 2),
        _ => word.to_owned(),
    };
    Filter::parse(&Vec::from_iter(shape.split(' ').map(expand)).join(" ")).unwrap()
}

pub(crate) fn array(random: &mut Random, depth: u64) -> String {
    let count = random.below(3 + 2 * depth);
    let element = |_| match random.below(6) {
        0 if depth > 0 => array(random, depth - 1),
        0 | 1 => pick(random, r#"#;#.5;null;{};"n#";true"#),
        _ => {
            let name = pick(random, r#""k":"n#";"k":"n#";"k":"n#";"k": "n#";"\u006b":"n#";"k":null;"z":"n#""#);
            let value = pick(random, r#""v":#;"v":#;"v":#.0;"v":null;"v":"1";"v":#,"v":2;"v":3,"o":{"v":#};"o.v":#"#);
            let inner = if depth > 0 { array(random, depth - 1) } else { "null".to_owned() };
            format!(r#"{{{name},{value},"a":{inner}}}"#)
        }
    };
    format!("[{}]", Vec::from_iter((0..count).map(element)).join(","))
}

fn event(random: &mut Random) -> Event {
    let event = Event::builder().attribute("t", random.below(8) as i64).attribute("u", 1);
    let event = event.attribute("a[]", array(random, 2));
    let event = match random.below(8) {
        0 => event,
        1 => event.attribute("b[]", 7),
        2 => event.attribute("b[]", array(random, 1) + "]"),
        _ => event.attribute("b[]", array(random, 1)),
    };
    event.build().unwrap()
}

#[test]
fn indexed_bodies_agree_with_a_scan_while_filters_change() {
    let random = &mut Random(seed(1));
    for most in [3, 40, 700] {
        let mut checked = CheckedIndex::default();
        let mut matches = 0;
        for round in 0..size(1_500, 15_000) {
            let id = random.below(most);
            checked.remove(id);
            checked.insert(id, id % 7, &filter(random));
            if most < 100 || round % 5 == 0 {
                matches += checked.matches(&event(random)).len();
            }
        }
        assert!(matches > 500, "{matches}");
    }
}

#[test]
fn a_limit_on_the_steps_only_adds_matches() {
    let random = &mut Random(seed(1));
    let filters = Vec::from_iter((0..200).map(|_| filter(random)));
    let mut index = Enindex::new();
    for (id, filter) in (0..).zip(&filters) {
        index.insert(SubscriptionId(id), Owner(0), filter);
    }
    let mut scratch = Scratch::default();
    let mut found = Vec::new();
    let mut added = 0;
    for round in 0..size(500, 5_000) {
        let event = event(random);
        index.limit_array_steps(random.below(1 << (round % 18)));
        index.matches(&event, &mut scratch, &mut found);
        let expected = Vec::from_iter((0..200).filter(|id| filters[*id as usize].matches(&event)));
        assert!(expected.iter().all(|id| found.contains(&SubscriptionId(*id))), "{event:?}");
        added += found.len() - expected.len();
    }
    // Small nodes have no index of arrays, whose steps this limits.
    assert_eq!(added > 0, !cfg!(enroute_small));
}

#[test]
fn an_expensive_body_is_named() {
    for count in [2, 100] {
        let mut checked = CheckedIndex::default();
        for id in 0..count {
            let test = if id == 1 { "m.t MATCHES '.*[0-9]'".to_owned() } else { format!("m.v > {id}") };
            checked.insert(id, 0, &Filter::parse(&format!("ANY(m IN a WHERE m.k = 1 AND {test})")).unwrap());
        }
        checked.observe(&Event::from_document(r#"{"a":[{"k":1,"v":0,"t":"text"}]}"#).unwrap());
        assert_eq!(checked.index.costliest().map(|(id, _)| id), Some(SubscriptionId(1)));
    }
}
