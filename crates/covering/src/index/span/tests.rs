use super::*;
use crate::domain::{mixed_tests, number_tests, pattern_tests, single};
use enroute_filter::{Comparison, ValueRef};

#[test]
fn a_covering_test_is_within_the_searched_keys() {
    let long = "x".repeat(2 * MAX_STRING);
    let mut tests = [number_tests(), mixed_tests(), pattern_tests()].concat();
    for beginning in ["", "a common", "a common beginning", &long] {
        for string in ["", "a", "b", "\0", "é"].map(|end| format!("{beginning}{end}")) {
            let comparisons = [Comparison::Eq, Comparison::Ge, Comparison::Lt];
            tests.extend(comparisons.map(|comparison| Test::compare(comparison, &*string)));
            tests.push(Test::between(&*string, &*format!("{string}bc")));
            tests.push(Test::prefix(&string));
            let list = [beginning, &string, "a", "b"].map(ValueRef::String);
            tests.extend((2..=4).map(|count| Test::one_of(list[..count].iter().copied())));
            tests.extend((1..=4).map(|count| Test::none_of(list[..count].iter().copied())));
        }
    }
    for low in [-1e300, -70_000.0, -3.0, 0.0, 0.1, 17.0, 1e18] {
        tests.extend([0.0, 0.1, 5.0, 90_000.0, 1e30].map(|width| Test::between(low, low + width)));
    }
    for low in (0..8).map(|step| 100.0 + f64::from(step) / 16.0) {
        tests.extend([0.0, 0.1, 0.3, 3.0].map(|width| Test::between(low, low + width)));
    }
    for count in [1, 2, 3, 64, 65, 66] {
        tests.push(Test::one_of((0..count).map(|number| ValueRef::Int(i64::MAX - 2 * number))));
        tests.push(Test::none_of((0..count).map(ValueRef::Int)));
        tests.push(Test::none_of((0..count).map(|number| ValueRef::Time(Timestamp(2 * number)))));
        tests.push(Test::one_of((0..count).map(|number| ValueRef::Time(Timestamp(2 * number)))));
    }
    // Patterns may leave so little of an interval that this list covers it.
    tests.push(Test::one_of(["a", "b"].map(ValueRef::String)));
    tests.retain(|test| !test.is_never());
    let contains = |keys: Option<Keys>, key: Code| keys.is_some_and(|(first, last)| first <= key && key <= last);
    let (mut covering, mut in_a_cell) = (0, 0);
    for upper in &tests {
        for lower in
            tests.iter().filter(|lower| crate::covers(&single("a", upper.clone()), &single("a", (*lower).clone())))
        {
            let (outer, inner) = (Span::of(upper), Span::of(lower));
            let (outer_group, inner_group) = (outer.group, inner.group);
            assert!(outer.compact(upper).may_contain(inner.compact(lower)), "{upper:?} and {lower:?}");
            let ((low, high), (first, last)) = (outer.places(outer.compact(upper)), inner.places(inner.compact(lower)));
            assert!(low < first || low == first && high >= last, "the wider is first: {upper:?} and {lower:?}");
            let cells: Vec<u32> = outer.compact(upper).cells().collect();
            let same = |cell: &u32| inner.compact(lower).cells().any(|other| other == *cell);
            assert!(cells.iter().all(same), "{upper:?} and {lower:?}");
            in_a_cell += usize::from(!cells.is_empty() && outer_group.kind != Kind::Point);
            assert!(contains(inner.keys_of_covering(outer_group), outer.key()), "{upper:?} and {lower:?}");
            assert!(contains(outer.keys_of_covered(inner_group), inner.key()), "{upper:?} and {lower:?}");
            covering += 1;
        }
    }
    assert!(covering > 1_000 && in_a_cell > 100, "{covering}, {in_a_cell}");
    let mut ordered: Vec<_> = tests
        .iter()
        .map(|test| (Span::of(test), test))
        .map(|(span, test)| (span.group, span.key(), span.compact(test).rank()))
        .collect();
    ordered.sort_by(|a, b| (a.0, &a.1).cmp(&(b.0, &b.1)));
    assert!(ordered.is_sorted_by_key(|(_, _, rank)| *rank));
}
