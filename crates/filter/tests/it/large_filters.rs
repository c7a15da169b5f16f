//! Filters near the limits, which must survive every form in which they are shown, sent or stored.

use enroute_filter::{Bindings, Event, Filter, Limit, Limits};
use proptest::prelude::*;

fn joined(count: usize, separator: &str, part: impl Fn(usize) -> String) -> String {
    format!("({})", Vec::from_iter((0..count).map(part)).join(separator))
}

/// Returns the printed form.
fn assert_survives(filter: &Filter) -> String {
    let (text, json) = (filter.to_string(), serde_json::to_string(filter).unwrap());
    assert!(serde_json::from_str::<Filter>(&json).is_ok_and(|read| read == *filter), "{text:.300}");
    assert!(json.len() < 3 * Limit::FilterBytes.default_maximum(), "it must fit into a request");
    assert!(Filter::from_bytes(&filter.to_bytes()).is_ok_and(|read| read == *filter), "{text:.300}");
    text
}

/// Returns a filter of one of several shapes, each of which reaches a different limit as `size` grows.
fn grown(shape: usize, size: usize, name: &str, filler: &str) -> Option<Filter> {
    let mut bindings = Bindings::new();
    bindings.bind("long", filler.repeat(size));
    let text = match shape {
        0 => joined(size, " AND ", |group| joined(4, " OR ", |it| format!("{name}{} ILIKE '%{group}.{it}%'", it % 2))),
        1 => joined(size, " AND ", |it| format!("({name}{it} IN (1, '{filler}') OR {name} MATCHES '{it}+')")),
        2 => joined(size, " AND ", |it| format!("{name} NOT CONTAINS '{it}{filler}{it}'")),
        3 => format!("{name} <> :long AND {name} - b > 1 OR LOWER({name}) SUFFIX :long"),
        4 => format!(
            "c AND ({}{name}{} IN (1, 2) OR d)",
            "ABS(2 * +".repeat(size.min(3)) + &"ABS(".repeat(size),
            ")".repeat(size + size.min(3))
        ),
        5 => format!("{} NOT BETWEEN 1 AND 2", joined(size, " + ", |_| name.to_owned())),
        6 => {
            format!("ANY(i IN {name} WHERE {})", joined(size, " OR ", |it| format!("i.{name} MATCHES '{it}{filler}'")))
        }
        _ => {
            bindings.bind_list("list", (0..size).map(|it| format!("{it}{filler}")));
            format!("(a OR b OR c OR d) AND {name} IN :list AND text CONTAINS WORD :list")
        }
    };
    bindings.parse(&text).ok()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(6))]

    #[test]
    fn the_largest_filter_of_each_shape_is_read_back(name in "n(x{0,9}|x{200,240})", filler in "[aé\" \u{1}]{1,9}") {
        for shape in 0..8 {
            // The step doubles until a limit is exceeded, and then halves.
            let (mut size, mut step, mut is_growing, mut largest) = (0, 1, true, None);
            while step > 0 {
                match grown(shape, size + step, &name, &filler) {
                    Some(filter) => (size, largest) = (size + step, Some(filter)),
                    None => is_growing = false,
                }
                step = if is_growing { step * 2 } else { step / 2 };
            }
            assert_survives(&largest.expect("the smallest size is accepted"));
        }
    }
}

#[test]
fn a_search_in_two_fields_is_printed_legibly() {
    for terms in [3, 20] {
        let either = |group, it| format!("(title ILIKE '%term {group} {it}x%' OR body ILIKE '%term {group} {it}x%')");
        let filter = Filter::parse(&joined(3, " AND ", |group| joined(terms, " OR ", |it| either(group, it)))).unwrap();
        assert!(assert_survives(&filter).contains("term 2 1x"));
        let event = |body| Event::builder().attribute("title", "Term 0 1x\nterm 2 0x").attribute("body", body).build();
        assert!(filter.matches(&event("TERM 1 2x").unwrap()) && !filter.matches(&event("term 2 2x").unwrap()));
    }
}

#[test]
fn a_list_of_domains_may_exceed_the_limit_on_patterns() {
    for (count, encoding) in [(512, 1), (1_000, 4)] {
        let filter = joined(count, " OR ", |it| format!("host = 'h{it}.org' OR host SUFFIX '.h{it}.org'"));
        let filter = Filter::parse(&filter).unwrap();
        assert_survives(&filter);
        let matches = |host| filter.matches(&Event::builder().attribute("host", host).build().unwrap());
        assert_eq!(
            (filter.encoding(), ["h7.org", "a.h511.org", "ah7.org"].map(matches)),
            (encoding, [true, true, false])
        );
    }
}

#[test]
fn the_encoded_form_is_checked_like_any_other() {
    let filter = Filter::parse(&format!(
        "{} AND n IN {}",
        joined(6, " OR ", |it| format!("a{it}")),
        joined(999, ",", |it| it.to_string())
    ));
    let text = assert_survives(&filter.unwrap());
    assert!(text.starts_with("ENCODED '"));
    assert!(format!("{:#}", Filter::parse(&text).unwrap()).starts_with("(a0 = TRUE AND n IN (0, 1, 2"));
    assert_eq!(Bindings::new().explain(&text).unwrap().mentioned.len(), 7);
    let error = Filter::parse_with(&text, &Limits::default().lowered(Limit::Conjunctions, 5)).unwrap_err();
    assert_eq!(error.kind.name(), "limit_conjunctions");
    assert!(["ENCODED ''", "ENCODED '010'", "ENCODED 'é'", "ENCODED '09'"].iter().all(|it| Filter::parse(it).is_err()));
    assert!(Filter::parse("ENCODED = '01' AND word CONTAINS 'a' AND WORD").is_ok());
}

#[test]
fn filters_that_encoding_3_could_hold_keep_their_form() {
    let encoding = |text: &str| Filter::parse(text).unwrap().encoding();
    let regexes = |count| joined(count, " AND ", |it| format!("a NOT MATCHES '{it}'"));
    let groups = |long| {
        joined(3, " AND ", |at| {
            joined(6, " OR ", |it| format!("a CONTAINS '{at}{it}{}'", "x".repeat(if at < long { 50 } else { 1 })))
        })
    };
    let long = |bytes| format!("a MATCHES '{}'", "x".repeat(bytes));
    assert_eq!([&regexes(16), &groups(1), &long(256), "a MATCHES '.{1,280}'"].map(encoding), [3; 4]);
    assert_eq!(
        [&regexes(17), &groups(3), &long(257), "a MATCHES 'x.{1,280}'", "a CONTAINS WORD 'x'"].map(encoding),
        [4; 5]
    );
}

#[test]
fn a_long_text_cannot_repeat_an_expensive_product() {
    let product = joined(6, " AND ", |it| format!("(a{it} OR b{it})"));
    let text = joined(200, " AND ", |_| product.clone());
    assert_eq!(Filter::parse(&text).unwrap().conjunctions()[0].formulas().len(), 6);
    let error = Bindings::new().parse_multiplied(&text, &Limits::default()).unwrap_err();
    assert_eq!(error.kind.name(), "limit_conjunctions");
}
