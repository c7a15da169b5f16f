//! Tests with enough subscriptions that lists, trees and blocks split and shrink again.

use enroute_baselines::{Engine, all};
use enroute_filter::{Comparison, Conjunction, Constraint, Event, Filter, Test, Value};
use enroute_matcher::SubscriptionId;
use enroute_testkit::Random;

const SUBSCRIPTIONS: u64 = 4_000;
const ATTRIBUTES: u64 = 9;
const EVENTS: u64 = 150;

/// Generates filters and events.
struct Inputs(Random);

impl Inputs {
    /// An integer, float or word, depending on the attribute.
    fn value(&mut self, attribute: u64) -> Value {
        match attribute % 3 {
            0 => Value::Int(self.0.below(200) as i64 - 50),
            1 => Value::Float(self.0.below(4_000) as f64 / 100.0 - 5.0),
            _ => {
                let letters = (0..2 + self.0.below(8)).map(|_| char::from(b'a' + self.0.below(3) as u8));
                Value::String(letters.collect())
            }
        }
    }

    fn test(&mut self, attribute: u64) -> Test {
        let (one, other) = (self.value(attribute), self.value(attribute));
        match self.0.below(8) {
            0 | 1 => Test::compare(Comparison::Ge, &one),
            2 | 3 => Test::compare(Comparison::Le, &one),
            4 => Test::between(&one, &other),
            5 => Test::compare(Comparison::Ne, &one),
            6 => Test::one_of([one.as_ref(), other.as_ref()]),
            _ => match &one {
                Value::String(string) => Test::prefix(&string[..2]),
                _ => Test::compare(Comparison::Eq, &one),
            },
        }
    }

    fn filter(&mut self) -> Filter {
        let constraints = (0..2 + self.0.below(3)).map(|_| {
            let attribute = self.0.below(ATTRIBUTES);
            Constraint::new(format!("a{attribute}"), self.test(attribute))
        });
        Conjunction::new(constraints.collect::<Vec<_>>()).map_or_else(Filter::never, Filter::from)
    }

    fn event(&mut self) -> Event {
        let mut builder = Event::builder();
        for attribute in 0..ATTRIBUTES {
            if self.0.below(4) > 0 {
                builder = builder.attribute(format!("a{attribute}"), self.value(attribute));
            }
        }
        builder.build().unwrap()
    }
}

#[test]
fn all_systems_agree_on_thousands() {
    let mut inputs = Inputs(Random(2_013));
    let mut engines = all();
    let mut filters: Vec<Filter> = Vec::new();
    for id in 0..SUBSCRIPTIONS {
        // Every eighth filter is a duplicate.
        let filter = if id % 8 == 7 { filters[inputs.0.below(id) as usize].clone() } else { inputs.filter() };
        filters.push(filter.clone());
        for engine in &mut engines {
            assert!(engine.insert(SubscriptionId(id), &filter));
        }
    }
    let full = compare(&mut engines, &mut inputs);
    assert!(full > EVENTS as usize * 50, "{full}");
    let sizes: Vec<usize> = engines.iter().map(|engine| engine.memory_usage()).collect();
    for id in (0..SUBSCRIPTIONS).filter(|id| id % 10 > 0) {
        for engine in &mut engines {
            assert!(engine.remove(SubscriptionId(id)), "{}", engine.name());
        }
    }
    let few = compare(&mut engines, &mut inputs);
    assert!((full / 20..full / 5).contains(&few), "{few} of {full}");
    // Reinsert in reverse order, so that conjunctions get other numbers than before.
    for id in (0..SUBSCRIPTIONS).rev().filter(|id| id % 10 > 0) {
        for engine in &mut engines {
            assert!(engine.insert(SubscriptionId(id), &filters[id as usize]));
        }
    }
    compare(&mut engines, &mut inputs);
    for (engine, size) in engines.iter().zip(sizes) {
        assert!(engine.memory_usage() < 2 * size, "{}: {} after {size}", engine.name(), engine.memory_usage());
    }
}

/// Checks that all engines agree on random events, and returns the number of matches.
fn compare(engines: &mut [Box<dyn Engine>], inputs: &mut Inputs) -> usize {
    let (mut expected, mut found, mut matches) = (Vec::new(), Vec::new(), 0);
    for _ in 0..EVENTS {
        let event = inputs.event();
        engines[0].matches(&event, &mut expected);
        expected.sort_unstable();
        matches += expected.len();
        for engine in &mut engines[1..] {
            engine.matches(&event, &mut found);
            found.sort_unstable();
            assert_eq!(found, expected, "{} on {event:?}", engine.name());
        }
    }
    matches
}
