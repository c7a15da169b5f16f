//! Thousands of `IN` lists on one attribute.

use enroute_covering::Forest;
use enroute_filter::{Conjunction, Constraint, Test};
use std::collections::BTreeSet;

/// A list from a small domain. It covers the shorter ones with the same number.
fn list(number: u64, length: u64) -> Conjunction {
    let value = |place| format!("airport {}", enroute_collections::hash_number(8 * number + place, 7) % 200);
    let values: Vec<String> = (0..length).map(value).collect();
    let test = Test::one_of(values.iter().map(|value| value.as_str().into()));
    Conjunction::new([Constraint::new("dest", test)]).expect("the list has values")
}

#[test]
fn lists_that_often_cover_each_other_leave_no_redundant_root() {
    let mut forest = Forest::new();
    for number in 0..4_500 {
        forest.insert(number, &list(number, 5));
        if number % 10 == 0 {
            forest.insert(number, &list(number / 2, 8));
        }
    }
    let roots: BTreeSet<&Conjunction> = forest.roots().collect();
    assert_eq!((0..2_250).step_by(5).filter(|number| roots.contains(&list(*number, 5))).count(), 0);
}
