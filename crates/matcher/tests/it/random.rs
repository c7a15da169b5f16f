//! The index agrees with the naive scan after any sequence of insertions and removals.

use crate::checked::CheckedIndex;
use crate::inputs;
use enroute_filter::{Event, Filter};
use enroute_matcher::{Enindex, NaiveScan};
use enroute_testkit::size;
use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};
use std::cell::Cell;
use std::collections::BTreeSet;

#[derive(Clone, Debug)]
enum Operation {
    Insert(u64, u64, Filter),
    Remove(u64),
    Match(Event),
}

const OPERATIONS: usize = 400;

fn operation() -> impl Strategy<Value = Operation> {
    let id = || 0..60_u64;
    prop_oneof![
        4 => (id(), 0..6_u64, inputs::filter()).prop_map(|(id, owner, filter)| Operation::Insert(id, owner, filter)),
        2 => id().prop_map(Operation::Remove),
        6 => inputs::event().prop_map(Operation::Match),
    ]
}

#[test]
fn all_engines_agree_with_the_naive_scan() {
    let (events, matches) = (Cell::new(0), Cell::new(0));
    let operations = proptest::collection::vec(operation(), OPERATIONS);
    let config =
        Config { cases: size(75, 300), failure_persistence: None, max_shrink_iters: 20_000, ..Config::default() };
    let result = TestRunner::new(config).run(&operations, |operations| {
        let (mut checked, mut present) = (CheckedIndex::default(), BTreeSet::new());
        for operation in &operations {
            match operation {
                Operation::Insert(id, owner, filter) => {
                    prop_assert_eq!(checked.insert(*id, *owner, filter), present.insert(*id));
                }
                Operation::Remove(id) => prop_assert_eq!(checked.remove(*id), present.remove(id)),
                Operation::Match(event) => {
                    events.set(events.get() + present.len());
                    matches.set(matches.get() + checked.matches(event).len());
                }
            }
            prop_assert_eq!(checked.index.len(), present.len());
        }
        prop_assert!(present.iter().all(|id| checked.remove(*id)));
        prop_assert_eq!(checked.index.memory_usage(), Enindex::new().memory_usage());
        prop_assert_eq!(checked.naive.memory_usage(), NaiveScan::new().memory_usage());
        Ok(())
    });
    result.unwrap_or_else(|error| panic!("{error}"));
    let share = matches.get() * 100 / events.get();
    assert!((3..50).contains(&share), "the inputs are to match now and then: {share} %");
}

#[test]
fn a_formula_is_exact_where_floats_begin_to_round() {
    let largest = 1_i64 << 53;
    let event = Event::builder().attribute("a", largest).attribute("c", largest).build().unwrap();
    let mut checked = CheckedIndex::default();
    for (id, text) in (0..).zip(["a + 1 <> c", "a + 1 = c", "a - 1 = c - 1", "a * 2 = c + c", "a + 1 > c"]) {
        checked.insert(id, 0, &text.parse().unwrap());
    }
    assert_eq!(checked.matches(&event), [0, 2, 3, 4]);
}

#[test]
fn a_removed_id_can_be_reused_with_another_filter() {
    let event = Event::builder().attribute("a", 1).build().unwrap();
    let (mut checked, id, mut owners) = (CheckedIndex::default(), u64::MAX, Vec::new());
    for filter in [Filter::always(), Filter::never(), Filter::always()] {
        assert!(checked.insert(id, 3, &filter) && !checked.insert(id, 4, &Filter::never()));
        assert_eq!(checked.matches(&event).is_empty(), filter == Filter::never());
        checked.index.interested(&event, &mut checked.scratch, &mut owners);
        assert!(owners.iter().all(|owner| owner.0 == 3));
        assert!(checked.remove(id) && !checked.remove(id));
    }
}
