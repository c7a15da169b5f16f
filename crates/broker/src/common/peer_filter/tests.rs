use super::*;
use crate::envelope::{for_request, with_marks};
use enroute_testkit::{Random, clustered, seed};

fn conjunction(text: &str) -> Conjunction {
    Filter::parse(text).expect("a filter").conjunctions()[0].clone()
}

/// An index in which each conjunction has its position as id and owner.
fn index_of(conjunctions: impl IntoIterator<Item = Conjunction>) -> PeerIndex {
    let mut index = PeerIndex::default();
    for (number, conjunction) in (0..).zip(conjunctions) {
        index.insert(SubscriptionId(number), Owner(number), &[conjunction]);
    }
    index
}

fn owners(index: &mut PeerIndex, event: &Event) -> Vec<Owner> {
    let mut owners = Vec::new();
    index.add_owners(event, &mut owners);
    owners
}

fn text_event(letters: usize) -> Event {
    Event::builder().attribute("text", "a".repeat(letters)).build().expect("an event")
}

#[test]
fn tests_beyond_the_work_for_one_event_count_as_passed_with_or_without_marks() {
    let exact: Vec<_> = (0..200).map(|number| conjunction(&format!("LOWER(UPPER(text)) = 'b{number}'"))).collect();
    for mut index in [index_of(exact.iter().map(with_marks)), index_of(exact.clone())] {
        assert_eq!(owners(&mut index, &text_event(10)), []);
        let evaluated = 200 - owners(&mut index, &text_event(60_000)).len() as u64;
        assert!(evaluated > 0 && evaluated * exact[0].formulas()[0].cost(60_000) <= MAX_STEPS_PER_EVENT);
    }
}

#[test]
fn an_expensive_test_does_not_widen_cheap_ones() {
    let texts = ["text MATCHES '(a|b)*c[a-z]{30}'", "LOWER(UPPER(text)) = 'b'"];
    let mut index = index_of(texts.map(|text| with_marks(&conjunction(text))));
    assert_eq!(owners(&mut index, &text_event(10)), []);
    assert_eq!(index.untested(), 0);
    assert_eq!(owners(&mut index, &text_event(60_000)), [Owner(0)]);
    assert_eq!(index.emptied().untested(), 1);
}

#[test]
fn only_the_survivors_of_all_literals_are_charged() {
    for shape in [
        r"text MATCHES '(?is).*\bcommon\w*.*' AND text MATCHES '(?is).*\b(w#x\W+y|other)\b.*'",
        "text MATCHES '[-[:alnum:] ]+ w#x [a-z]'",
        "text CONTAINS WORD 'common' AND text CONTAINS WORD ('w#x y', 'other*') AND text NOT CONTAINS WORD 'no'",
    ] {
        let mut index = index_of((0..200).map(|it| with_marks(&conjunction(&shape.replace('#', &it.to_string())))));
        let event = Event::builder().attribute("text", "common ".repeat(300) + "w5x w77x y").build().expect("an event");
        assert_eq!((owners(&mut index, &event), index.untested()), (vec![Owner(77)], 0), "{shape}");
    }
}

#[test]
fn the_matcher_takes_a_limited_number_of_steps_and_the_rest_stays_exact() {
    let sum = " + a * b".repeat(100);
    let mut index = index_of((1..=700).map(|number| with_marks(&conjunction(&format!("a{sum} > {number}")))));
    let contents = index.contents.as_ref().expect("there are filters");
    assert!(contents.indexed_steps <= MAX_INDEXED_STEPS && contents.held_weight > 0);
    let event = Event::builder().attribute("a", 690).attribute("b", 0).build().expect("an event");
    assert_eq!(owners(&mut index, &event), (0..689).map(Owner).collect::<Vec<_>>());
    for number in 1..700 {
        index.remove(SubscriptionId(number));
    }
    assert_eq!(index.contents.as_ref().map(|contents| (contents.held_weight, contents.entries.len())), Some((0, 1)));
}

#[test]
fn tests_beyond_the_held_weight_are_not_kept() {
    let marked = with_marks(&conjunction("LOWER(UPPER(text)) = 'b'"));
    let mut index = index_of([marked.clone()]);
    index.contents.as_mut().expect("there is a filter").held_weight = MAX_HELD_WEIGHT;
    index.insert(SubscriptionId(1), Owner(1), &[marked]);
    assert_eq!(owners(&mut index, &text_event(1)), [Owner(1)]);
    assert_eq!(index.widened(), 1);
    index.remove(SubscriptionId(1));
    assert_eq!(index.widened(), 0);
}

#[test]
fn a_filter_beyond_the_held_weight_keeps_its_keys() {
    let marked = with_marks(&conjunction(r"'a' IN tags AND a - b = 7 AND text MATCHES '.*bridge \d+.*'"));
    let mut index = index_of([marked.clone()]);
    index.contents.as_mut().expect("there is a filter").held_weight = MAX_HELD_WEIGHT;
    index.insert(SubscriptionId(1), Owner(1), &[marked]);
    for (tag, a, expected) in [("a", 7, 2), ("a", 8, 0), ("b", 7, 0)] {
        let json = format!(r#"{{"tags":["{tag}"],"a":{a},"b":0,"text":"bridge 1"}}"#);
        assert_eq!(owners(&mut index, &Event::from_document(&json).expect("an event")).len(), expected, "{json}");
    }
}

#[test]
fn tests_of_simple_values_are_not_charged_one_by_one() {
    for shape in ["text ILIKE '%W#X%'", "text MATCHES '(?i).*w#x.*'"] {
        let marked = |number: u64| with_marks(&conjunction(&shape.replace('#', &number.to_string())));
        let mut index = index_of((0..500).map(marked));
        let event = Event::builder().attribute("text", "a".repeat(60_000) + "w77X").build().expect("an event");
        assert_eq!(owners(&mut index, &event), [Owner(77)], "{shape}");
    }
}

#[test]
fn memberships_are_exact_without_being_held() {
    let mut index = index_of((0..50).map(|number| with_marks(&conjunction(&format!("'u{number}' IN tags")))));
    let event = Event::builder().attribute("tags[]", r#"["u7",["u8"]]"#).build().expect("an event");
    assert_eq!(owners(&mut index, &event), [Owner(7)]);
    assert_eq!(index.contents.map(|contents| contents.held_weight), Some(0));
}

#[test]
fn simple_values_are_limited_and_the_rest_stays_exact() {
    let mut index = index_of((0..40).map(|number| with_marks(&conjunction(&format!("a[{}] = 1", number / 2)))));
    let values = |index: &PeerIndex| index.contents.as_ref().map(|contents| contents.values.uses.len());
    assert_eq!(values(&index), Some(MAX_SIMPLE_VALUES));
    let event = Event::builder().attribute("a[]", format!("[1,{}1]", "0,".repeat(18))).build().expect("an event");
    assert_eq!(owners(&mut index, &event), [0, 1, 38, 39].map(Owner));
    for number in 1..40 {
        index.remove(SubscriptionId(number));
    }
    assert_eq!((values(&index), owners(&mut index, &event)), (Some(1), vec![Owner(0)]));
}

#[test]
fn within_the_limits_the_index_agrees_with_the_filters() {
    let random = &mut Random(seed(1));
    let all: Vec<_> = (0..500).flat_map(|_| clustered::expression(random).conjunctions().to_vec()).collect();
    let mut index = index_of(all.iter().map(with_marks));
    for event in (0..200).map(|_| clustered::document(random)) {
        let matching = (0..).zip(&all).filter(|(_, it)| it.matches(&event)).map(|(number, _)| Owner(number));
        assert_eq!(owners(&mut index, &event), matching.collect::<Vec<_>>(), "{event:?}");
    }
}

#[test]
fn a_request_is_widened_only_in_tests_that_its_sender_matches_again() {
    let request = |text: &str| PeerFilter::new(for_request(&Filter::parse(text).expect("a filter")).into());
    let new = request("text MATCHES '(a|b)*c[a-z]{30}'");
    assert!(!new.may_match(&text_event(10)) && new.may_match(&text_event(60_000)));
    let old = request(&format!("LENGTH(text){} = 1", " + LENGTH(LOWER(text))".repeat(20)));
    assert!(!old.may_match(&text_event(60_000)));
}

#[test]
fn lists_for_arrays_and_values_of_many_attributes_are_exact_without_being_held() {
    let list = Vec::from_iter((0..17).map(|it| format!("'v#.{it}'"))).join(", ");
    let any = format!("ANY(s IN tags WHERE s IN ({list}))");
    let event = Event::from_document(r#"{"tags":["v37.16",37],"a37":"x","n":37}"#).expect("an event");
    for shape in [&any, "a# ILIKE 'X'", "UPPER(a#) = 'X'", "COALESCE(n, b) = #", "# IN tags AND 'v#.16' IN tags"] {
        let mut index = index_of((0..40).map(|it| with_marks(&conjunction(&shape.replace('#', &it.to_string())))));
        assert_eq!(owners(&mut index, &event), [Owner(37)], "{shape}");
        assert_eq!(index.contents.map(|contents| contents.held_weight), Some(0), "{shape}");
    }
}

#[test]
fn nested_filters_travel_as_marks_and_are_found_by_their_alternatives() {
    let exceptions = Vec::from_iter((0..9).map(|it| format!("(b{it} <> 1 OR b{it} IS NULL)"))).join(" AND ");
    let marked = [0, 1].map(|it| with_marks(&conjunction(&format!("(a = {it} OR t ILIKE '%w{it}') AND {exceptions}"))));
    assert_eq!(marked[0].encoding(), 1);
    let mut index = index_of(marked);
    for (json, expected) in
        [(r#"{"a":1}"#, &[Owner(1)][..]), (r#"{"t":"W0"}"#, &[Owner(0)]), (r#"{"a":1,"b8":1}"#, &[])]
    {
        assert_eq!(owners(&mut index, &Event::from_document(json).expect("an event")), expected);
        assert_eq!(index.contents.as_ref().map(|contents| contents.candidates.len()), Some(1));
    }
}

#[test]
fn values_that_every_event_has_share_one_limit() {
    let mut index = index_of((0..40).map(|it| with_marks(&conjunction(&format!("COALESCE(a{it}, text) = 'x'")))));
    assert_eq!(index.contents.as_ref().map(|contents| contents.values.uses.len()), Some(MAX_SIMPLE_VALUES));
    let event = Event::from_document(r#"{"a3":"x","a37":"x","text":"y"}"#).expect("an event");
    assert_eq!(owners(&mut index, &event), [3, 37].map(Owner));
}

#[test]
fn the_entries_of_a_nested_filter_are_charged_until_it_is_removed() {
    let alternatives = Vec::from_iter((0..9).map(|it| format!("(a{it} = 1 OR b{it} = 1)"))).join(" AND ");
    let mut index = index_of(["a > b", &alternatives].map(|text| with_marks(&conjunction(text))));
    let held = |index: &PeerIndex| index.contents.as_ref().expect("there is a filter").held_weight;
    assert!(held(&index) > 16 * ENTRY_WEIGHT, "{}", held(&index));
    index.remove(SubscriptionId(1));
    assert_eq!(held(&index), held(&index_of([conjunction("a > b")])));
}

#[test]
fn a_test_with_a_key_is_marked_however_many_exceptions_precede_it() {
    let exceptions = Vec::from_iter((0..70).map(|it| format!("(b{it} <> 1 OR b{it} IS NULL)"))).join(" AND ");
    let mut index = index_of([with_marks(&conjunction(&format!("{exceptions} AND (y = 1 OR z = 1)")))]);
    for (json, expected) in [(r#"{"z":1}"#, &[Owner(0)][..]), (r#"{"z":2}"#, &[])] {
        assert_eq!(owners(&mut index, &Event::from_document(json).expect("an event")), expected);
    }
}

fn metrics(count: usize, members: impl Fn(usize) -> String) -> Event {
    let elements = Vec::from_iter((0..count).map(|it| format!("{{{}}}", members(it)))).join(",");
    Event::from_document(&format!(r#"{{"site":1,"a":[{elements}]}}"#)).expect("an event")
}

#[test]
fn alerts_on_an_array_are_charged_for_each_element() {
    let event = metrics(1_000, |it| format!(r#""name":"t{it}","value":{}"#, if it == 77 { 501 } else { 9 }));
    for shape in [
        "ANY(m IN a WHERE m.name = 't#' AND m.value > 500)",
        "site = 1 AND ANY(m IN a WHERE m.name ILIKE 'T#' AND ABS(m.value) > 500)",
    ] {
        let mut index = index_of((0..1_000).map(|it| with_marks(&conjunction(&shape.replace('#', &it.to_string())))));
        assert_eq!((owners(&mut index, &event), index.untested()), (vec![Owner(77)], 0), "{shape}");
    }
}

#[test]
fn bodies_beyond_the_work_for_one_event_count_as_passed() {
    let alert = |it| conjunction(&format!("ANY(m IN a WHERE m.k = 1 AND m.t MATCHES '[a-z]*[0-9]{{{it}}}')"));
    let mut index = index_of((1..=40).map(|it| with_marks(&alert(it))));
    let event = |count| metrics(count, |_| format!(r#""k":1,"t":"{}""#, "a".repeat(30)));
    assert_eq!((owners(&mut index, &event(1)).len(), index.untested()), (0, 0));
    assert_eq!((owners(&mut index, &event(1_000)).len(), index.untested()), (40, 1));
}

#[test]
fn the_narrower_of_two_address_blocks_selects_the_candidates() {
    let rule = |it| conjunction(&format!("IN_CIDR(a, '2001:db8::/32') AND IN_CIDR(a, '2001:db8:{it}::/48')"));
    let mut index = index_of((0..100).map(|it| with_marks(&rule(it))));
    let event = Event::from_document(r#"{"a":"2001:db8:77::1"}"#).expect("an event");
    assert_eq!(owners(&mut index, &event), [Owner(77)]);
    assert_eq!(index.contents.map(|contents| contents.candidates.len()), Some(1));
}
