use super::postings::shapes;
use super::predicates::slots;
use super::*;
use crate::checked::CheckedIndex;
use enroute_filter::{Comparison, Conjunction, Constraint, EventBuilder, Test, Value};

fn equal(name: &str, value: i64) -> Constraint {
    Constraint::compare(name, Comparison::Eq, value)
}

fn filter(constraints: impl IntoIterator<Item = Constraint>) -> Filter {
    Conjunction::new(constraints).unwrap().into()
}

fn event<'a>(attributes: impl IntoIterator<Item = (&'a str, i64)>) -> Event {
    let builder = attributes.into_iter().fold(Event::builder(), |event, (name, value)| event.attribute(name, value));
    builder.build().unwrap()
}

/// Returns the number of entries that are posted under a numeric equality on this attribute.
fn posted(engine: &Enindex, name: &str) -> u32 {
    let attribute = engine.slots.attribute_number(name.into()).unwrap();
    let slot = engine.slots.attribute_at(attribute).slot(slots::Aspect::Number);
    engine.slots[slot].equalities
}

#[test]
fn keys_follow_the_events() {
    let (mut engine, mut scratch, mut found) = (Enindex::new(), Scratch::default(), Vec::new());
    let insert = |engine: &mut Enindex, number: i64| {
        let filter = filter([equal("a", number % 100), equal("b", number / 100 % 100)]);
        engine.insert(SubscriptionId(number as u64), Owner(0), &filter);
    };
    for number in 0..2_000 {
        insert(&mut engine, number);
    }
    // First b is rare, then a.
    for (rare, frequent) in [("b", "a"), ("a", "b")] {
        for number in 0..40_000 {
            let event = event([(frequent, 7)].into_iter().chain((number % 50 == 0).then_some((rare, 3))));
            engine.matches(&event, &mut scratch, &mut found);
            assert!(found.is_empty() == (number % 50 != 0));
        }
        let start = engine.len() as i64;
        for number in start..start + 4_000 {
            insert(&mut engine, number);
        }
        assert!(posted(&engine, rare) > 20 * posted(&engine, frequent), "{rare}: {}", posted(&engine, rare));
    }
}

#[test]
fn a_large_index_starts_a_generation_only_if_its_filters_change() {
    let generations = |later_values: i64| {
        let mut engine = Enindex::new();
        for number in 0..40_000 {
            let first = if number < 8_000 { 0 } else { later_values };
            let value = first + (hash_number(hash_number(number, 1), 2) % 100_000) as i64;
            engine.insert(SubscriptionId(number), Owner(0), &filter([equal("a", value)]));
        }
        engine.generations.current
    };
    assert_eq!((generations(0), generations(1_000_000)), (4, 5));
}

#[test]
fn a_popular_filter_does_not_dominate_the_histogram() {
    let mut engine = Enindex::new();
    for number in 0..40_000 {
        let value = if number % 30 == 0 { (hash_number(number, 1) % 100_000) as i64 } else { 7 };
        engine.insert(SubscriptionId(number), Owner(0), &filter([equal("a", value)]));
    }
    let attribute = engine.slots.attribute_number("a".into()).unwrap();
    let slot = &engine.slots[engine.slots.attribute_at(attribute).slot(slots::Aspect::Number)];
    let different: std::collections::BTreeSet<&u32> = slot.operands.codes().iter().collect();
    assert!(different.len() > 200, "{}", different.len());
}

#[test]
fn the_name_cache_follows_reused_attribute_numbers() {
    let long = "a name that is longer than what is remembered";
    let event = event([("a", 1), ("b", 2), (long, 3), ("c", 4)]);
    let filters = [equal("a", 1), equal("b", 2), equal(long, 3), equal("c", 4)].map(|constraint| filter([constraint]));
    let (mut engines, mut scratch, mut found) = ([Enindex::new(), Enindex::new()], Scratch::default(), Vec::new());
    // Attribute numbers are reused, and differ between the two indexes, which share one name cache.
    for (round, kept) in [[0, 1], [2, 3], [1, 0], [3, 2], [1, 2], [0, 3]].into_iter().enumerate() {
        for (engine, first) in engines.iter_mut().zip([0, 1]) {
            for place in [first, 1 - first] {
                let id = SubscriptionId((10 * round + kept[place]) as u64);
                assert!(engine.insert(id, Owner(0), &filters[kept[place]]));
            }
            engine.matches(&event, &mut scratch, &mut found);
            found.sort_unstable();
            let mut expected = kept.map(|filter| SubscriptionId((10 * round + filter) as u64));
            expected.sort_unstable();
            assert_eq!(found, expected, "round {round}");
            // One subscription stays until the next round, so that the index is never empty.
            assert!(engine.insert(SubscriptionId(1_000 + round as u64), Owner(0), &filter([equal("z", 0)])));
            assert!(expected.iter().all(|&id| engine.remove(id)));
            assert!(round == 0 || engine.remove(SubscriptionId(999 + round as u64)));
        }
    }
}

#[test]
fn a_refused_insert_leaves_no_trace() {
    let mut engine = Enindex::new();
    // After this many, the next insertion starts a generation.
    for number in 0..256 {
        assert!(engine.insert(SubscriptionId(number), Owner(0), &filter([equal("a", number as i64)])));
    }
    let before = format!("{engine:?}");
    assert!(!engine.insert(SubscriptionId(7), Owner(1), &filter([equal("b", 1)])));
    assert_eq!(format!("{engine:?}"), before);
}

#[test]
fn equal_filters_are_one_entry() {
    let mut engine = Enindex::new();
    for number in 0..1_000 {
        engine.insert(SubscriptionId(number), Owner(number % 7), &filter([equal("a", 1), equal("b", 2)]));
    }
    assert_eq!(engine.row_count, 1);
    let (mut scratch, mut owners) = (Scratch::default(), Vec::new());
    engine.interested(&event([("a", 1), ("b", 2)]), &mut scratch, &mut owners);
    assert_eq!(owners.len(), 7);
}

#[test]
fn huge_conjunctions_are_rows_of_their_own_pages() {
    let (mut engine, mut scratch, mut found) = (Enindex::new(), Scratch::default(), Vec::new());
    let huge = |from: i64| {
        let at_least = |number: i64| Constraint::compare(format!("x{number}"), Comparison::Gt, number);
        filter((from..from + 6_000).map(at_least))
    };
    let small = filter([equal("x1", 7)]);
    for round in 0..3 {
        for (id, filter) in [(0, huge(0)), (1, small.clone()), (2, huge(0)), (3, huge(1))] {
            assert!(engine.insert(SubscriptionId(id), Owner(id), &filter));
        }
        assert_eq!(engine.row_count, 3);
        engine.matches(&event([("x1", 7), ("x2", round)]), &mut scratch, &mut found);
        assert_eq!(found, [SubscriptionId(1)]);
        let pages = engine.rows.memory_usage();
        for id in [3, 0, 2] {
            assert!(engine.remove(SubscriptionId(id)));
        }
        assert!(engine.rows.memory_usage() < pages / 2);
        assert!(engine.remove(SubscriptionId(1)));
    }
}

#[test]
fn many_patterns_cost_one_walk() {
    let mut checked = CheckedIndex::default();
    // Numbers in base 26 are about as diverse as words.
    let word = |number: u64| -> String {
        (0..5).map(|place| char::from(b'a' + (number / 26_u64.pow(place) * 7 % 26) as u8)).collect()
    };
    for number in 0..12_000_u64 {
        let test = match number % 3 {
            0 => Test::contains(&word(number)),
            1 => Test::suffix(&word(number)),
            _ => Test::like(&format!("%{}_x%", word(number)), None).unwrap(),
        };
        checked.insert(number, 0, &filter([Constraint::new("text", test)]));
    }
    for number in (0..12_000).step_by(101) {
        let text = format!("xx{}yx zz{}", word(number), word(number + 1));
        let event = Event::builder().attribute("text", text.as_str()).build().unwrap();
        let found = checked.matches(&event);
        checked.observe(&event);
        assert!(!found.is_empty() || number % 3 == 1, "{text}");
        assert!(checked.scratch.counts.tested <= found.len(), "only matching rows are tested");
    }
    let full = checked.index.memory_usage();
    assert!((1..12_000).all(|id| checked.remove(id)));
    assert!(checked.index.memory_usage() < full);
}

#[test]
fn churn_keeps_memory_level() {
    let mut engine = Enindex::new();
    let nth = |number: u64| {
        let number = number as i64;
        let low = number * 7_919 % 1_000;
        let range = Test::between(low, low + 1 + number % 50);
        filter([equal(&format!("a{}", number % 40), number * 31 % 500), Constraint::new("b", range)])
    };
    let mut peak = 0;
    for number in 0..60_000_u64 {
        engine.insert(SubscriptionId(number), Owner(number % 100), &nth(number));
        if number >= 3_000 {
            engine.remove(SubscriptionId(number - 3_000));
        }
        if number % 1_000 == 999 {
            match number {
                0..20_000 => peak = peak.max(engine.memory_usage()),
                _ => assert!(engine.memory_usage() < peak * 11 / 10, "{} after {number}", engine.memory_usage()),
            }
        }
    }
}

#[test]
fn groups_of_many_blocks_agree_with_a_scan() {
    let mut checked = CheckedIndex::default();
    let nth = |number: i64| {
        // A third each are lower bounds, upper bounds and narrow ranges. Some bounds are equal, and some events hit
        // them.
        let bound = number * 7_919 % 3_001 / 2;
        let price = match number % 3 {
            0 => Constraint::compare("price", Comparison::Ge, bound),
            1 => Constraint::compare("price", Comparison::Le, bound),
            _ => Constraint::new("price", Test::between(bound, bound + 40)),
        };
        let mut constraints = vec![equal("symbol", 7), price];
        if number % 2 == 0 {
            constraints.push(Constraint::compare("volume", Comparison::Gt, number % 100));
        }
        filter(constraints)
    };
    let compare = |checked: &mut CheckedIndex| {
        for price in [0, 1, 399, 400, 750, 1_111, 1_500, 1_501] {
            checked.matches(&event([("symbol", 7), ("price", price), ("volume", price % 90)]));
        }
    };
    for number in 0..15_000 {
        checked.insert(number, number % 9, &nth(number as i64));
        if number == 300 {
            // Symbols turn out to be better keys than prices.
            for other in 0..4_000 {
                checked.observe(&event([("symbol", 10 + other % 500), ("price", other * 13 % 1_500), ("volume", 1)]));
            }
        }
    }
    compare(&mut checked);
    assert!((0..15_000).filter(|number| number % 5 > 0).all(|id| checked.remove(id)));
    compare(&mut checked);
    assert!((15_000..25_000).all(|id| checked.insert(id, 0, &nth(id as i64))));
    compare(&mut checked);
}

/// Rare keys have ungrouped entries, others a loose group, and the most frequent also tight groups. Values hit the ends
/// of ranges, or are missing.
#[test]
fn ranges_agree_with_a_scan_in_lists_of_any_length() {
    let draw = |number: u64, what: u64, below: u64| (hash_number(hash_number(number, what), 1) % below) as i64;
    let bounded = |name: &str, number: u64, what: u64| {
        let (low, width) = (draw(number, what, 600), draw(number, what + 1, 500));
        match draw(number, what + 2, 7) {
            0 => Some(Constraint::compare(name, Comparison::Ge, low)),
            1 => Some(Constraint::compare(name, Comparison::Lt, low)),
            2 => Some(Constraint::new(name, Test::between(low, low + width))),
            3 => Some(Constraint::new(name, Test::not_between(low / 9, low / 9 + width))),
            4 => Some(Constraint::compare(name, Comparison::Ne, low)),
            5 => Some(Constraint::new(name, Test::Absent)),
            _ => None,
        }
    };
    let mut checked = CheckedIndex::default();
    for number in 0..6_000 {
        let key = equal("key", draw(number, 0, 2 << draw(number, 1, 9)));
        let filter = filter([Some(key), bounded("a", number, 10), bounded("b", number, 20)].into_iter().flatten());
        assert!(checked.insert(number, number % 1_500, &filter));
        assert!(number % 4 != 3 || checked.remove(number / 2));
        let value = |name, what| (draw(number, what, 5) > 0).then(|| (name, draw(number, what + 1, 700)));
        let key = ("key", draw(number, 2, 2 << draw(number, 3, 9)));
        checked.matches(&event([Some(key), value("a", 30), value("b", 40)].into_iter().flatten()));
    }
    assert!(checked.index.lists.has_groups);
}

/// Builds an index in which all the conditions are posted under `key = 7`.
fn with_one_list(conditions: impl Iterator<Item = String>) -> CheckedIndex {
    let mut checked = CheckedIndex::default();
    let others = (0..600).map(|number| format!("key = {}", 100 + number));
    for (text, number) in others.chain(conditions.map(|text| format!("key = 7 AND {text}"))).zip(0..) {
        assert!(checked.insert(number, 0, &text.parse().unwrap()));
    }
    checked
}

#[test]
fn two_formulas_on_one_attribute_are_not_taken_for_a_range_and_a_formula() {
    let first = (0..24).map(|number| format!("x BETWEEN {number} AND 100 AND a = b"));
    let mut checked = with_one_list(first.chain(["a = b AND a = c".into()]));
    assert!(checked.index.lists.has_groups);
    assert_eq!(checked.matches(&event([("key", 7), ("x", 5), ("a", 1), ("b", 1), ("c", 1)])).len(), 7);
}

#[test]
fn rare_ends_of_ranges_get_no_groups_of_their_own() {
    let range = |number: u64, place: u64| {
        let bound = hash_number(hash_number(number, place), 1) % 3_000;
        format!("x{place} {} {}", [">=", "<=", "BETWEEN 1 AND"][bound as usize % 3], 5 + bound)
    };
    let six = |number| (0..6).map(|place| range(number, place)).collect::<Vec<_>>().join(" AND ");
    let engine = with_one_list((0..1_000).map(six)).index;
    assert!((1..20).contains(&engine.lists.group_count()), "{}", engine.lists.group_count());
}

#[test]
fn a_list_with_all_the_groups_it_can_have_takes_further_shapes() {
    let (mut lists, mut rows) = (Lists::new(1), Rows::default());
    let histogram = statistics::Histogram::new(1, 1.0, vec![1, 2, 3], &[]);
    let predicate = Predicate { slot: 1, kind: rows::Kind::Codes, words: [1, 2, 0, 0] };
    for number in 0..2_100 * 14 {
        let rated = keys::RatedPredicate::new(predicate, slots::Aspect::Order, 2 + number / 14, &histogram, 1.0);
        let shape = shapes::Shape::new([(rated, 0.5)].into_iter());
        let row = rows.insert(&mut [0; rows::HEADER]);
        for row in lists.insert(7, row, &shape, &mut rows, 0) {
            lists.remove(row, &mut rows);
            assert!(lists.insert(7, row, &shape, &mut rows, 0).is_empty(), "an entry is reposted only once");
        }
    }
    assert_eq!(lists.group_count(), 2_048);
}

#[test]
fn a_late_and_rare_attribute_gets_a_histogram() {
    let (mut engine, mut scratch, mut found) = (Enindex::new(), Scratch::default(), Vec::new());
    let names: Vec<String> = (0..20).map(|number| format!("a{number}")).collect();
    let event = |number: i64| {
        let names = names.iter().map(String::as_str).chain((number % 25 == 0).then_some("late"));
        event(names.zip(0..).map(|(name, place)| (name, (number * 104_729 + place * 31) % 10_000)))
    };
    for number in 0..12_000 {
        // After the first third, one new filter in ten uses another attribute.
        let name = if number > 4_000 && number % 10 == 0 { "late" } else { &names[number as usize % 20] };
        let low = number * 7_919 % 10_000;
        let filter = filter([Constraint::new(name, Test::between(low, low + 10))]);
        engine.insert(SubscriptionId(number as u64), Owner(0), &filter);
        if number >= 4_000 {
            assert!(engine.remove(SubscriptionId(number as u64 - 4_000)));
        }
        for number in 4 * number..4 * number + 4 {
            engine.matches(&event(number), &mut scratch, &mut found);
        }
    }
    let mut tested = 0;
    for number in 0..100 {
        engine.matches(&event(25 * number), &mut scratch, &mut found);
        tested += scratch.counts.tested;
    }
    assert!(tested < 6_000, "400 entries are about the late attribute, and events test {tested} / 100");
}

#[test]
fn sampling_sees_every_phase_of_periodic_events() {
    let (mut engine, mut scratch, mut found) = (Enindex::new(), Scratch::default(), Vec::new());
    engine.insert(SubscriptionId(0), Owner(0), &filter([equal("a", 1)]));
    let turn = 4 * i64::from(Observations::SAMPLING_INTERVAL);
    for number in 0..64 * turn {
        engine.matches(&event([("a", number % turn)]), &mut scratch, &mut found);
    }
    let observations = engine.observations.get_mut().unwrap();
    let seen: std::collections::BTreeSet<u32> = observations.slots[1].sample.codes().iter().copied().collect();
    assert_eq!(seen.len(), turn as usize);
    let expected = 64 * turn / i64::from(Observations::SAMPLING_INTERVAL);
    assert!((observations.events as i64 - expected).abs() < expected / 4, "{}", observations.events);
}

#[test]
fn subscribers_of_a_shared_row_can_be_removed_in_any_order() {
    const COUNT: u64 = 2_000;
    let mut checked = CheckedIndex::default();
    for number in 0..COUNT {
        let constant = number / 4;
        let text = match number % 4 {
            0 => "a = 1".to_owned(),
            1 => "a = 1 OR b = 2".to_owned(),
            2 => format!("a = 1 AND b * 3 > c + {constant}"),
            _ => format!("a = 1 AND (b * 3 > c + {constant} OR b * 3 > c + {})", constant + 7),
        };
        assert!(checked.insert(number, number % 9, &Filter::parse(&text).unwrap()));
    }
    assert_eq!(checked.index.row_count, 3);
    for step in 0..COUNT {
        if step % 97 == 0 || step + 80 > COUNT {
            checked.matches(&event([("a", 1), ("b", 100), ("c", 9)]));
            checked.matches(&event([("a", 0), ("b", 2)]));
        }
        // Removes each subscription once, in a scrambled order.
        assert!(checked.remove(step * 1_237 % COUNT));
    }
    assert!(checked.index.is_empty());
}

#[test]
fn prefetching_subscriptions_changes_no_result() {
    let mut checked = CheckedIndex::default();
    // There are short and long strings, whose keys have one entry, a list, one block or several blocks.
    let word = |number: u64| format!("{}{}", "w".repeat(number.trailing_zeros() as usize), number.trailing_zeros());
    let numbered = |number: u64| {
        let text = format!("word = '{}' AND size BETWEEN {} AND {}", word(number), number % 977, number % 977 + 700);
        (SubscriptionId(number), Filter::parse(&text).unwrap())
    };
    let all: Vec<_> = (1..6_000).map(numbered).collect();
    for some in all.chunks(32) {
        checked.index.prefetch_subscriptions(some.iter().map(|(id, filter)| (*id, filter)));
        assert!(some.iter().all(|(id, filter)| checked.insert(id.0, 0, filter)));
    }
    for number in (0..12).map(|zeros| 1 << zeros) {
        let event = Event::builder().attribute("word", word(number)).attribute("size", 690).build().unwrap();
        assert!(!checked.matches(&event).is_empty(), "{event:?}");
    }
}

/// The ranges are wide and start anywhere. Some filters occur twice, and a third are removed again.
#[test]
fn partitioned_bitmaps_agree_with_a_scan() {
    let mut checked = CheckedIndex::default();
    let names: Vec<String> = (0..12).map(|number| format!("d{number}")).collect();
    let drawn = |number: u64, name: u64| (hash_number(number, name << 32) % 1_000) as i64;
    // Some ids are too large for an owner tag.
    let id = |number: u64| number | (number % 7 / 6) << 40;
    for number in 0..9_000 {
        let range = |(place, name): (u64, &String)| {
            let start = drawn(number % 8_500, place);
            (start < 500).then(|| Constraint::new(&**name, Test::between(start, start + 400 + start % 3 * 100)))
        };
        let mut filter = filter((0..).zip(&names).filter_map(range));
        if number % 11 < 3 {
            let formula = Filter::parse(&format!("d0 + d1 > {}", 700 + number % 600)).unwrap();
            filter = filter.and(&formula, &Default::default()).unwrap();
        }
        checked.insert(id(number), 0, &filter);
    }
    assert!((0..9_000).step_by(3).map(id).all(|id| checked.remove(id)));
    assert!(checked.index.dense.iter().map(Dense::len).sum::<usize>() > 3_000);
    let mut total = 0;
    for number in 10_000..10_200 {
        let values = (0..).zip(&names).map(|(place, name)| (&**name, drawn(number, place)));
        let event = event(values.filter(|(_, value)| value % 10 != 0));
        total += checked.matches(&event).len();
    }
    assert!(total > 5_000, "{total}");
}

/// Events lie at and next to the ends of ranges. Some ranges are open-ended, some numbers share keys, and some entries
/// have more ranges than a record has positions for.
#[test]
fn dense_records_agree_with_a_scan_at_range_bounds() {
    let mut checked = CheckedIndex::default();
    let drawn = |number: u64, name: u64| hash_number(hash_number(number, name), 7) % 1_000;
    let value = |name: u64, number: u64| match name % 4 {
        0 => Value::from(number as i64),
        1 => Value::from(1.0 + number as f64 / 1e7),
        2 => Value::from(format!("w{number:04}")),
        _ => Value::from(if name == 3 { (1 << 60) + number as i64 } else { number as i64 / 100 }),
    };
    for number in 0..7_000 {
        let range = |name: u64| {
            let (start, kind) = (drawn(number, name) / 3, drawn(number, name + 50) % 10);
            let (low, high) = (value(name, start), value(name, start + 666));
            let has_range = kind <= 2 + number % 8 || name == 0;
            let name = format!("d{name}");
            has_range.then(|| match kind % 3 {
                0 => Constraint::compare(name, Comparison::Gt, &low),
                1 => Constraint::compare(name, Comparison::Lt, &high),
                _ => Constraint::new(name, Test::between(&low, &high)),
            })
        };
        let filter = filter((0..14).filter_map(range));
        checked.insert(number, 0, &filter);
    }
    assert!((0..7_000).step_by(5).all(|id| checked.remove(id)));
    assert!(checked.index.dense.iter().map(Dense::len).sum::<usize>() > 2_000);
    let mut total = 0;
    for number in 10_000..10_300 {
        let names = (0..14).filter(|&name| name != number % 30 && (name != 3 || number % 2 == 0));
        let with = |event: EventBuilder, name| event.attribute(format!("d{name}"), value(name, drawn(number, name)));
        let event = names.fold(Event::builder(), with).build().unwrap();
        total += checked.matches(&event).len();
    }
    assert!(total > 50_000, "{total}");
}

/// Lists are short and long, under strings and numbers. Events have known and unknown names, and some have more than
/// 64.
#[test]
#[cfg(not(enroute_small))]
fn prefetching_events_changes_no_result() {
    let mut checked = CheckedIndex::default();
    for number in 0..3_000_u64 {
        let (key, low) = (number.isqrt(), number % 89);
        let key = [format!("word = 'w{key}'"), format!("n{} = {key}", key % 9)][number as usize % 2].clone();
        let filter = Filter::parse(&format!("{key} AND size BETWEEN {low} AND {}", low + 9)).unwrap();
        checked.insert(number, 0, &filter);
    }
    let event = |number: i64| {
        let others = (0..[0, 5, 140][number as usize % 3]).map(|other| format!("a{other}"));
        let event = others.fold(Event::builder(), |event, name| event.attribute(name, 1));
        let event = event.attribute("word", format!("w{}", number % 60)).attribute("size", number % 97);
        event.attribute(format!("n{}", number % 61 % 9), number % 61).build().unwrap()
    };
    let (events, mut total) = (Vec::from_iter((0..640).map(event)), 0);
    for events in events.chunks(32) {
        assert!(checked.index.should_prefetch_events(&checked.scratch));
        checked.index.prefetch_events(&Vec::from_iter(events), &mut checked.scratch);
        total += events.iter().map(|event| checked.matches(event).len()).sum::<usize>();
    }
    assert!(total > 2_000, "{total}");
}

/// Attribute numbers are reused, and no event resembles the previous one.
#[test]
fn the_name_filter_follows_added_and_removed_attributes() {
    let names: Vec<String> = (0..40).map(|number| format!("name {number}")).collect();
    let (mut engine, mut scratch, mut found) = (Enindex::new(), Scratch::default(), Vec::new());
    for newest in 0..names.len() {
        engine.insert(SubscriptionId(newest as u64), Owner(0), &filter([equal(&names[newest], 1)]));
        let oldest = newest.saturating_sub(5);
        assert!(oldest == 0 || engine.remove(SubscriptionId(oldest as u64 - 1)));
        for (number, name) in names.iter().enumerate() {
            engine.matches(&event([(&**name, 1)]), &mut scratch, &mut found);
            let expected = (oldest..=newest).contains(&number).then_some(SubscriptionId(number as u64));
            assert_eq!(found, Vec::from_iter(expected), "{name} after {newest}");
        }
    }
    assert_eq!(engine.slots.has_name_filter(), !cfg!(enroute_small));
}

/// Each filter uses a few columns of a wide table, and events have all of them.
#[test]
fn an_event_with_all_attributes_skips_the_sparse_path() {
    let (mut engine, mut scratch, mut found) = (Enindex::new(), Scratch::default(), Vec::new());
    let names: Vec<String> = (0..100).map(|number| format!("c{number}")).collect();
    for number in 0..500 {
        let filter = filter([0, 7, 31].map(|step| equal(&names[(number + step) % 100], number as i64)));
        engine.insert(SubscriptionId(number as u64), Owner(0), &filter);
    }
    assert_eq!(engine.guards.len(), 500);
    engine.matches(&event(names.iter().map(|name| (&**name, 77))), &mut scratch, &mut found);
    assert_eq!(found, [SubscriptionId(77)]);
    assert!(scratch.counts.tested <= 1, "{}", scratch.counts.tested);
}

#[test]
fn attributes_are_found_wherever_the_last_event_had_them() {
    let (mut engine, mut scratch, mut found) = (Enindex::new(), Scratch::default(), Vec::new());
    let filter = filter([equal("b", 1), equal("d", 1)]);
    engine.insert(SubscriptionId(1), Owner(0), &filter);
    // Every subset of five attributes follows every other.
    for choice in (0..32).flat_map(|first| (0..32).flat_map(move |second| [first, second])) {
        let names = ["a", "b", "c", "d", "e"].into_iter().enumerate().filter(|(place, _)| choice >> place & 1 == 1);
        let event = event(names.map(|(_, name)| (name, 1)));
        engine.matches(&event, &mut scratch, &mut found);
        assert_eq!(found.len(), usize::from(filter.matches(&event)), "{event:?}");
    }
}
