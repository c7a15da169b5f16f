//! Large inputs of one kind: long strings, long lists of one shape, large sets, and wide or deep disjunctions.

use crate::checked::CheckedIndex;
use enroute_filter::{Comparison, Conjunction, Constraint, Event, Filter, Limit, Limits, Test, Value};
use enroute_testkit::Random;

/// Inserts a new subscription for one of seven owners.
fn insert(checked: &mut CheckedIndex, id: u64, filter: &Filter) {
    assert!(checked.insert(id, id % 7, filter));
}

fn event(value: &Value) -> Event {
    Event::builder().attribute("a", value.clone()).build().expect("not too long")
}

#[test]
fn strings_as_long_as_events_may_be() {
    let mut checked = CheckedIndex::default();
    let long = "lorem ".repeat(10_900);
    let texts = [long.clone(), format!("{long}a"), format!("{long}b"), format!("b{long}")];
    let tests = |text: &str| {
        use Comparison::{Eq, Ge, Gt, Le, Lt, Ne};
        let comparisons = [Eq, Ne, Lt, Le, Gt, Ge].map(|comparison| Test::compare(comparison, text));
        let others =
            [Test::prefix(text), Test::suffix(&text[text.len() - 9..]), Test::contains("m a"), Test::contains("mb")];
        comparisons.into_iter().chain(others)
    };
    let tests: Vec<Test> = texts.iter().flat_map(|text| tests(text)).collect();
    for (id, test) in (0..).zip(&tests) {
        insert(
            &mut checked,
            id,
            &Conjunction::new([Constraint::new("a", test.clone())]).expect("none is empty").into(),
        );
    }
    let matches: usize = texts.iter().map(|text| checked.matches(&event(&Value::from(text.as_str()))).len()).sum();
    assert!(matches > tests.len(), "{matches}");
    assert!((0..tests.len() as u64).step_by(2).all(|id| checked.remove(id)));
    for text in &texts {
        assert!(!checked.matches(&event(&Value::from(text.as_str()))).is_empty());
    }
}

/// The entries under one symbol grow beyond one block of columns, and then shrink again.
#[test]
fn thousands_of_one_shape_under_one_key() {
    let mut random = Random(5);
    let mut checked = CheckedIndex::default();
    let quote = |random: &mut Random| {
        let event = Event::builder().attribute("symbol", "X").attribute("price", random.below(1_000) as i64);
        event.attribute("lot", random.below(50) as i64).build().expect("short")
    };
    let filter = |random: &mut Random| {
        let price = random.below(1_000) as i64;
        let constraints = [
            Constraint::compare("symbol", Comparison::Eq, "X"),
            Constraint::new("price", Test::between(price, price + 100)),
            Constraint::compare("lot", Comparison::Ge, random.below(50) as i64),
        ];
        Conjunction::new(constraints).expect("none is empty").into()
    };
    let mut live: Vec<u64> = Vec::new();
    let mut next = 0;
    for most in [300, 3_300, 1_000, 2_100, 1_030, 3] {
        while live.len() < most {
            insert(&mut checked, next, &filter(&mut random));
            live.push(next);
            next += 1;
        }
        while live.len() > most {
            assert!(checked.remove(live.swap_remove(random.below(live.len() as u64) as usize)));
        }
        // Other symbols are far more frequent, so the symbol becomes the key rather than the price.
        for number in 0..2_000 {
            let event = Event::builder().attribute("symbol", format!("Y{number}")).attribute("price", number);
            let event = event.attribute("lot", 50).build().expect("short");
            checked.observe(&event);
        }
        let matches: usize = (0..40).map(|_| checked.matches(&quote(&mut random)).len()).sum();
        assert!(most < 100 || matches > most, "{matches} of {most}");
    }
}

/// Each entry joins an existing group, and reaches a little beyond all earlier entries.
#[test]
fn a_gate_widens_with_its_group() {
    let mut checked = CheckedIndex::default();
    let quote = |checked: &mut CheckedIndex, id: u64, symbol: &str, price: Test| {
        let constraints = [Constraint::compare("symbol", Comparison::Eq, symbol), Constraint::new("price", price)];
        insert(checked, id, &Conjunction::new(constraints).expect("none is empty").into());
    };
    // Many symbols make the symbol the best key, and the bounds show the distribution of prices.
    for id in 1_000..1_600 {
        quote(&mut checked, id, &format!("Y{id}"), Test::compare(Comparison::Ge, (id * 7_919 % 10_000) as i64));
    }
    for id in 0..200 {
        // The ranges move up, and then down.
        let step = 40 * (id as i64 % 100 + 1);
        let (low, high, newest) = if id < 100 { (step - 300, step, step) } else { (-step, 300 - step, -step) };
        quote(&mut checked, id, "X", Test::between(5_000 + low, 5_000 + high));
        let event = Event::builder().attribute("symbol", "X").attribute("price", 5_000 + newest);
        assert!(!checked.matches(&event.build().expect("short")).is_empty());
    }
}

/// Entries on new attributes reuse the indexes of removed entries, in tiles that had no bitmaps for those attributes.
#[test]
fn thousands_in_bitmaps_while_attributes_come_and_go() {
    const SUBSCRIPTIONS: u64 = 9_000;
    const LATE: u64 = 600;
    let mut random = Random(10);
    let mut checked = CheckedIndex::default();
    // With wide ranges on half of eight attributes, no key is selective and no shape is frequent.
    let wide = |kind: &str, random: &mut Random| {
        let constraints = (0..8).filter_map(|number| {
            let start = random.below(400) as i64;
            let range = Test::between(start, start + 600);
            (random.below(2) == 0).then(|| Constraint::new(format!("{kind}{number}"), range))
        });
        Filter::from(Conjunction::new(constraints.collect::<Vec<_>>()).expect("none is empty"))
    };
    let point = |random: &mut Random| {
        let point = (0..8).fold(Event::builder(), |event, number| {
            let event = event.attribute(format!("early{number}"), random.below(1_000) as i64);
            event.attribute(format!("late{number}"), random.below(1_000) as i64)
        });
        point.build().expect("short")
    };
    let mut early: Vec<u64> = (0..SUBSCRIPTIONS).collect();
    for &id in &early {
        insert(&mut checked, id, &wide("early", &mut random));
    }
    // Some filters on the late attributes stay, so that the statistics know that all events have them.
    for id in SUBSCRIPTIONS..SUBSCRIPTIONS + 20 {
        insert(&mut checked, id, &wide("late", &mut random));
    }
    for _ in 0..2_000 {
        checked.observe(&point(&mut random));
    }
    let mut next = SUBSCRIPTIONS + 20;
    let mut matches = 0;
    // In some rounds, the late filters arrive after all others have been reposted.
    for _ in 0..16 {
        for id in next..next + LATE {
            insert(&mut checked, id, &wide("late", &mut random));
        }
        for step in 0..LATE {
            assert!(checked.remove(early.swap_remove(random.below(early.len() as u64) as usize)));
            if step % 100 == 0 {
                matches += checked.matches(&point(&mut random)).len();
            }
        }
        assert!((next..next + LATE).all(|id| checked.remove(id)));
        next += LATE;
        for id in next..next + LATE {
            insert(&mut checked, id, &wide("early", &mut random));
            early.push(id);
        }
        next += LATE;
    }
    assert!(matches > 10_000, "{matches}");
}

#[test]
fn sets_of_more_words_than_a_mask_has_bits() {
    let mut random = Random(6);
    let mut checked = CheckedIndex::default();
    let word = |number: u64| Value::from(format!("w{number}").as_str());
    let filter = |id: u64, random: &mut Random| {
        let values: Vec<Value> = match id % 3 {
            // Large sets from a large domain use codes beyond the range of any mask.
            0 => (0..200).map(|_| word(random.below(400))).collect(),
            1 => (0..2 + random.below(8)).map(|_| word(random.below(400))).collect(),
            _ => (0..150).map(|_| Value::Int(random.below(400) as i64)).collect(),
        };
        let values = values.iter().map(Value::as_ref);
        let test = if random.below(4) == 0 { Test::none_of(values) } else { Test::one_of(values) };
        Filter::from(Conjunction::new([Constraint::new("a", test)]).expect("none is empty"))
    };
    for id in 0..400 {
        insert(&mut checked, id, &filter(id, &mut random));
    }
    let mut matches = 0;
    for round in 0..400 {
        matches += checked.matches(&event(&word(random.below(401)))).len();
        matches += checked.matches(&event(&Value::Int(random.below(401) as i64))).len();
        // Codes are freed and reassigned to other strings.
        assert!(checked.remove(round));
        if round % 4 > 0 {
            insert(&mut checked, 400 + round, &filter(round, &mut random));
        }
    }
    assert!(matches > 20_000, "{matches}");
}

#[test]
fn as_many_conjunctions_as_a_filter_may_have() {
    let mut random = Random(7);
    let mut checked = CheckedIndex::default();
    let most = Limits::default().maximum(Limit::Conjunctions) as i64;
    for id in 0..60 {
        let count = [most, 129, 128, 2][id as usize % 4];
        let conjunctions = (0..count).map(|number| {
            let constraints = [
                Constraint::compare("a", Comparison::Eq, number * 3 + random.below(3) as i64),
                // This constraint differs between conjunctions, so that none of them merge.
                Constraint::compare(format!("b{}", number % 30), Comparison::Ge, number),
            ];
            Conjunction::new(constraints).expect("none is empty")
        });
        let filter = Filter::any_of(conjunctions.collect::<Vec<_>>(), &Limits::default()).expect("as many as may be");
        assert_eq!(filter.conjunctions().len(), count as usize);
        insert(&mut checked, id, &filter);
    }
    let mut matches = 0;
    for round in 0..200 {
        let event = (0..30)
            .fold(Event::builder().attribute("a", random.below(3 * most as u64) as i64), |event, number| {
                event.attribute(format!("b{number}"), random.below(400) as i64)
            });
        matches += checked.matches(&event.build().expect("short")).len();
        if round % 4 == 0 && round / 4 < 40 {
            assert!(checked.remove(round / 4));
        }
    }
    assert!(matches > 500, "{matches}");
}

#[test]
fn disjunctions_as_deep_as_a_filter_may_be() {
    let mut checked = CheckedIndex::default();
    // The levels alternate between AND and OR, so that nothing can be flattened.
    let deep = |levels: usize| {
        let start = "a = 0".to_owned();
        (1..=levels).fold(start, |text, level| {
            let operator = if level % 2 == 0 { "AND" } else { "OR" };
            format!("({text}) {operator} b{} >= {level}", level % 20)
        })
    };
    for (id, levels) in (0..).zip([0, 1, 2, 7, 20, 40, 63]) {
        insert(
            &mut checked,
            id,
            &Filter::parse(&deep(levels)).unwrap_or_else(|error| panic!("{levels} levels: {error}")),
        );
    }
    // In a conjunction of disjunctions, an event must satisfy every factor.
    let factors = "(a = 1 OR b1 = 1) AND (a = 2 OR b2 = 1) AND (a = 3 OR b3 = 1) AND (a = 4 OR b4 = 1)";
    insert(&mut checked, 100, &Filter::parse(factors).unwrap());
    insert(
        &mut checked,
        101,
        &Filter::parse("NOT ((a = 1 AND b1 = 1) OR (a = 2 AND NOT (b2 = 1 OR b3 = 1)))").unwrap(),
    );
    insert(&mut checked, 102, &Filter::always());
    insert(&mut checked, 103, &Filter::never());
    let mut random = Random(8);
    let mut matches = 0;
    for _ in 0..500 {
        let event = (0..20).fold(Event::builder().attribute("a", random.below(5) as i64), |event, number| {
            if random.below(5) == 0 { event } else { event.attribute(format!("b{number}"), random.below(70) as i64) }
        });
        matches += checked.matches(&event.build().expect("short")).len();
    }
    assert!(matches > 1_000, "{matches}");
    assert!((0..7).chain(100..104).all(|id| checked.remove(id)));
    assert!(checked.index.is_empty());
}
