//! Filters over arrays, and the other tests that are expressions.

use crate::checked::CheckedIndex;
use enroute_filter::{Event, Filter};
use enroute_matcher::{Enindex, Scratch, answer_all};
use enroute_testkit::documents::{random_event, random_filter, widened};
use enroute_testkit::{Random, seed};

fn parse(text: &str) -> Filter {
    Filter::parse(text).unwrap_or_else(|error| panic!("{}", error.render(text)))
}

/// Each size takes another path: a scan of all rows, the sparse case, and keys with computed attributes and groups.
#[test]
fn the_index_agrees_with_the_scan_while_filters_come_and_go() {
    let seed = seed(48);
    let mut random = Random(seed);
    for (size, rounds) in [(1, 600), (8, 100), (60, 30), (700, 6), (6_000, 2)] {
        let (mut checked, mut matches, mut pairs) = (CheckedIndex::default(), 0, 0);
        for _ in 0..rounds {
            for id in 0..size {
                if random.below(3) > 0 {
                    checked.insert(id, random.below(9), &random_filter(&mut random));
                } else {
                    checked.remove(id);
                }
            }
            for _ in 0..12 {
                matches += checked.matches(&random_event(&mut random)).len();
                pairs += checked.index.len();
            }
        }
        assert!((5..50).contains(&(matches * 100 / pairs)), "seed {seed}: {matches} of {pairs}");
        for id in 0..size {
            checked.remove(id);
        }
        assert_eq!(checked.index.memory_usage(), Enindex::new().memory_usage());
    }
}

#[test]
fn threads_agree_with_the_scan() {
    let mut random = Random(seed(49));
    let mut checked = CheckedIndex::default();
    for id in 0..500 {
        checked.insert(id, id % 50, &random_filter(&mut random));
    }
    let events: Vec<Event> = (0..200).map(|_| random_event(&mut random)).collect();
    let mut scratches = vec![Scratch::default(); 4];
    let ids = answer_all(&events, &mut scratches, |event, scratch, out| {
        checked.index.matches(event, scratch, out);
        out.sort_unstable();
    });
    let owners =
        answer_all(&events, &mut scratches, |event, scratch, out| checked.index.interested(event, scratch, out));
    assert_eq!(
        ids,
        answer_all(&events, &mut scratches, |event, scratch, out| checked.naive.matches(event, scratch, out))
    );
    let expected =
        answer_all(&events, &mut scratches, |event, scratch, out| checked.naive.interested(event, scratch, out));
    assert_eq!(owners, expected);
}

/// Each case has a filter and an array, in which `#` stands for a number.
#[test]
fn an_event_tests_few_of_many_filters_on_one_array() {
    for (filter, array) in [
        ("'user-#' IN tags", r#"["user-#","user-#","other"]"#),
        ("# IN tags", "[#,#.0,-1]"),
        ("900719925474099# IN tags", "[900719925474099#]"),
        ("kind = 'k' AND 'all' IN tags AND 'user-#' IN tags", r#"["user-#","all"]"#),
        ("ANY(t IN tags WHERE t IN ('a-#', 'b-#'))", r#"["b-#"]"#),
        ("ANY(t IN tags WHERE t.sku = 'A#' AND t.qty > 1)", r#"[{"sku":"A#","qty":2}]"#),
        ("ANY(t IN tags WHERE t.id = 7#)", r#"[{"id":7#}]"#),
        ("kind = 'k' AND tags[0] = 'user-#'", r#"["user-#"]"#),
    ] {
        let with = |text: &str, id: u64| text.replace('#', &(1_000 + id).to_string());
        let mut checked = CheckedIndex::default();
        for id in 0..2_000 {
            checked.insert(id, id, &parse(&with(filter, id)));
        }
        let mut scratch = Scratch::default();
        for id in (0..2_000).step_by(20) {
            let event = Event::builder().attribute("kind", "k").attribute("tags[]", with(array, id)).build().unwrap();
            let mut found = Vec::new();
            checked.index.matches(&event, &mut scratch, &mut found);
            assert_eq!(found.iter().map(|found| found.0).collect::<Vec<_>>(), [id], "{filter}");
        }
        assert!(scratch.tested() < 50, "{filter}: {}", scratch.tested());
    }
}

#[test]
fn tests_that_need_no_attribute_match_an_empty_event() {
    let empty = Event::builder().build().unwrap();
    let mut checked = CheckedIndex::default();
    checked.insert(1_000, 0, &parse("kept = 1"));
    // The second round reuses the slots that the first has released.
    for _ in 0..2 {
        for id in 0..100 {
            checked.insert(id, id, &parse(&format!("COALESCE(a, {id}) < 3 AND NOT EXISTS after.*")));
        }
        assert_eq!(checked.matches(&empty), [0, 1, 2]);
        for id in 0..100 {
            checked.remove(id);
        }
        checked.insert(1_001, 0, &parse("b IS NOT NULL OR c IS NOT NULL OR d IS NOT NULL"));
        assert_eq!(checked.matches(&empty), [0; 0]);
    }
}

#[test]
fn a_large_document_has_the_matches_of_a_small_one() {
    let mut random = Random(seed(50));
    for (size, events) in [(3, 40), (700, 40)].into_iter().chain([(1, 4); 40]) {
        let mut checked = CheckedIndex::default();
        for id in 0..size {
            checked.insert(id, id % 9, &random_filter(&mut random));
        }
        for _ in 0..events {
            let small = random_event(&mut random).to_document();
            // This member sorts first, so all others lie beyond the offsets of an ordinary event.
            let large = format!(r#"{{"!":"{}",{}"#, "x".repeat(70_000), &widened(&small)[1..]);
            let [expected, found] = [&small, &large].map(|text| checked.matches(&Event::from_document(text).unwrap()));
            assert_eq!(found, expected, "{small}");
        }
    }
}

#[test]
fn a_long_text_is_the_value_of_a_message() {
    let mut checked = CheckedIndex::default();
    let text = format!("{} disk full", "x".repeat(300));
    let message = Event::builder().attribute("topic.l1", "log").payload(text).build().unwrap();
    for (id, filter) in
        (0..).zip(["value CONTAINS WORD 'full'", "COALESCE(value, '') SUFFIX 'full'", "LENGTH(value) > 300"])
    {
        checked.insert(id, id, &parse(filter));
        assert_eq!(checked.matches(&message), [id], "{filter}");
        checked.remove(id);
    }
}
