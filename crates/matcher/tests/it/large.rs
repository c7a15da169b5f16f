//! Compares the index with the naive scan on thousands of subscriptions.

use crate::checked::CheckedIndex;
use crate::workloads::{BOXES, QUOTES, SPARSE, Workload, ZIPF};
use enroute_matcher::Enindex;
use enroute_testkit::Random;

/// Some ids are too large for an owner tag, and some of those look like the tag of a group or a row.
fn id_of(number: u64) -> u64 {
    number | [1 << 32, 0, 1 << 30, 0, 1 << 31, 0, 1 << 29][number as usize % 7]
}

/// Inserts, removes and matches on both engines, and returns the number of matches.
fn compare(workload: Workload, count: u64) -> usize {
    let (mut random, mut checked, mut total) = (Random(count), CheckedIndex::default(), 0);
    for step in 0..3 * count {
        let id = id_of(random.below(count));
        if step < count || random.below(2) == 0 {
            checked.insert(id, id % 500, &(workload.filter)(&mut random));
        } else {
            checked.remove(id);
        }
        if step % (count / 60) == 0 {
            total += checked.matches(&(workload.event)(&mut random)).len();
        }
    }
    for id in 0..count {
        checked.remove(id_of(id));
    }
    assert_eq!(checked.index.memory_usage(), Enindex::new().memory_usage());
    total
}

#[test]
fn frequent_shapes() {
    assert!(compare(QUOTES, 6_000) > 20_000);
}

#[test]
fn wide_ranges_on_few_attributes() {
    assert!(compare(BOXES, 9_000) > 2_000);
}

#[test]
fn many_attributes() {
    let found = compare(ZIPF, 9_000);
    assert!(found > 150, "{found}");
}

#[test]
fn few_of_many_attributes() {
    let found = [120, 1_500, 9_000].map(|count| compare(SPARSE, count));
    assert!(found[0] > 0 && found[1] > 100, "{found:?}");
}
