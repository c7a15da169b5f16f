//! Filters whose ORs are too many to be multiplied out.

#[cfg(not(enroute_small))]
use enroute_filter::keys::{describe_keys, is_scanned};
use enroute_filter::{Bindings, Event, Filter, FormulaTest, Limit, Limits};

fn all(count: usize, part: &str) -> String {
    Vec::from_iter((0..count).map(|it| part.replace('#', &it.to_string()))).join(" AND ")
}

const EXCEPTION: &str = "NOT (parent ILIKE '%/p#' AND command ILIKE '%c#;%')";
const OPTIONAL: &str = "(a# <> 1 OR a# IS NULL)";

#[test]
fn only_filters_that_were_refused_are_nested() {
    for (part, most) in [(EXCEPTION, 6), (OPTIONAL, 8)] {
        assert!(Filter::parse(&all(most, part)).unwrap().encoding() <= 3);
        assert_eq!(Filter::parse(&all(most + 1, part)).unwrap().encoding(), 5);
        assert!(Bindings::new().parse_multiplied(&all(most + 1, part), &Limits::default()).is_err());
    }
}

#[test]
fn nested_filters_match_and_are_read_back() {
    let in_array = format!("ANY(i IN items WHERE {})", all(9, &OPTIONAL.replace('a', "i.a")));
    for (text, passing, failing) in [
        (all(100, EXCEPTION), r#"{"parent":"/P7","command":"c8;"}"#, r#"{"parent":"/P7","command":"c7;"}"#),
        (all(10, EXCEPTION), r#"{"parent":"/other"}"#, r#"{"parent":"/p7"}"#),
        (all(12, "NOT (a CONTAINS 'x#;' AND a CONTAINS 'y#;')"), r#"{"a":"x1;y2;"}"#, r#"{"a":"x2;y2;"}"#),
        (all(9, OPTIONAL), "{}", r#"{"a3":"text"}"#),
        (in_array, r#"{"items":[{"a1":1},{"a1":2}]}"#, r#"{"items":[{"a1":1}]}"#),
    ] {
        let filter = Filter::parse(&text).unwrap();
        let [passing, failing] = [passing, failing].map(|json| Event::from_document(json).unwrap());
        assert!(filter.encoding() == 5 && filter.matches(&passing) && !filter.matches(&failing), "{text}");
        assert!(filter.without_new_tests().matches(&passing));
        assert_eq!(Filter::parse(&format!("{filter:#}")).as_ref(), Ok(&filter));
        assert_eq!(Filter::from_bytes(&filter.to_bytes()).as_ref(), Ok(&filter));
        let test = &filter.conjunctions()[0].formulas()[0];
        assert_eq!(FormulaTest::from_bytes(&test.to_bytes()).as_ref(), Ok(test));
        // As text, one OR alone would be multiplied out.
        let part = Filter::from(enroute_filter::Conjunction::from_test(test.clone()).unwrap());
        assert_eq!(Filter::parse(&part.to_string()), Ok(part));
    }
}

#[test]
fn the_parser_and_the_decoder_limit_the_depth_alike() {
    let deep = |depth| (1..depth).fold(all(9, OPTIONAL), |inner, it| format!("b{it} AND (c{it} OR {inner})"));
    assert!(Filter::from_bytes(&Filter::parse(&deep(8)).unwrap().to_bytes()).is_ok());
    assert_eq!(Filter::parse(&deep(9)).unwrap_err().kind.name(), "limit_conjunctions");
    let endless = [vec![5], [1, 0, 1, 1, 96].repeat(10_000)].concat();
    assert_eq!(Filter::from_bytes(&endless).unwrap_err().0, "filters are nested too deeply");
}

#[test]
#[cfg(not(enroute_small))]
fn alternatives_keep_their_keys() {
    for (selection, keys) in [("x = 1 OR y SUFFIX '.exe'", &["x = 1", "y SUFFIX '.exe'"][..]), ("x = 1 OR y <> 2", &[])]
    {
        let filter = Filter::parse(&format!("({selection}) AND {}", all(10, EXCEPTION))).unwrap();
        assert_eq!(describe_keys(&filter.conjunctions()[0]), keys);
        assert_eq!(is_scanned(&filter.conjunctions()[0]), keys.is_empty());
    }
}

#[test]
fn the_attributes_that_all_alternatives_require_are_bounds() {
    let selection = "x = 1 AND y = 1 AND z PREFIX '11.' OR x = 2 AND IN_CIDR(z, '10.0.0.0/8')";
    let filter = Filter::parse(&format!("({selection}) AND {}", all(9, OPTIONAL))).unwrap();
    assert_eq!(Ok(filter.without_new_tests()), Filter::parse("x IN (1, 2) AND (z PREFIX '10.' OR z PREFIX '11.')"));
}

#[test]
fn the_encoded_form_evades_no_limit() {
    for text in [all(9, OPTIONAL), format!("ANY(i IN items WHERE {})", all(9, &OPTIONAL.replace('a', "i.a")))] {
        let digits = Vec::from_iter(Filter::parse(&text).unwrap().to_bytes().iter().map(|it| format!("{it:02x}")));
        let text = format!("ENCODED '{}'", digits.concat());
        let error = Filter::parse_with(&text, &Limits::default().lowered(Limit::Conjunctions, 100)).unwrap_err();
        assert_eq!(error.kind.name(), "limit_conjunctions");
        let error = Bindings::new().parse_multiplied(&text, &Limits::default()).unwrap_err();
        assert!(error.message().contains("fewer exceptions"), "{error}");
    }
}
