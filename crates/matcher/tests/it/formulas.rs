//! Many formulas that differ in one constant, by which the index sorts them.

use crate::checked::CheckedIndex;
use enroute_filter::{Event, Filter, Value};
use enroute_testkit::{Random, seed};

/// Enough subscriptions that the index uses binary search.
const SUBSCRIPTIONS: u64 = 300;

/// The constant appears as a bound, negated, in a division, and in ways that give no order.
const FORMULAS: [&str; 11] = [
    "a * b > :k",
    "a - b < :k",
    "b * :k <= a + 7",
    "(:k - a) * b > 10",
    ":k / a > b",
    "a / :k > b",
    "a + b <> :k",
    "ABS(a - :k) < 3",
    "-:k + a > b AND a * 2 < b + 900",
    "a + b BETWEEN 3 AND :k",
    // In later rounds, a second constant differs too.
    "a * OTHER > b + :k",
];

fn number(random: &mut Random) -> Value {
    match random.below(12) {
        0 => Value::Int(i64::MAX),
        1 => Value::Float(1e300),
        2 => Value::Float(-1e300),
        3 => Value::Float(0.1),
        4 => Value::Int(0),
        _ => Value::Int(random.below(60) as i64 - 30),
    }
}

#[test]
fn variants_still_match_after_they_lose_their_order() {
    // Slightly more variants than the index keeps sorted.
    const TOO_MANY: u64 = 4_200;
    let (mut checked, mut random) = (CheckedIndex::default(), Random(seed(8)));
    for (before, after) in [(0, TOO_MANY), (TOO_MANY, 100)] {
        for id in before..after {
            let filter = Filter::parse(&format!("a * 2 > b + {}", random.below(TOO_MANY))).unwrap();
            checked.insert(id, id % 7, &filter);
        }
        for id in after..before {
            checked.remove(id);
        }
        for _ in 0..5 {
            let a = random.below(TOO_MANY) as i64;
            let event = Event::builder().attribute("a", a).attribute("b", 3).build().unwrap();
            checked.matches(&event);
        }
    }
}

#[test]
fn formulas_that_differ_in_one_constant_match_separately() {
    let mut random = Random(seed(7));
    for formula in FORMULAS {
        let (mut checked, mut matches) = (CheckedIndex::default(), 0);
        for round in 0..12 {
            let formula = formula.replace("OTHER", if round < 6 { "2" } else { "3" });
            let filter = |k: Value| Filter::parse_bound(&format!("kind = 'x' AND {formula}"), [("k", k)]).unwrap();
            for id in 0..SUBSCRIPTIONS {
                if random.below(3) > 0 {
                    checked.insert(id, random.below(9), &filter(number(&mut random)));
                } else if round % 3 > 0 {
                    checked.remove(id);
                }
            }
            for _ in 0..30 {
                let event = Event::builder().attribute("kind", "x").attribute("a", number(&mut random));
                let event = event.attribute("b", number(&mut random)).build().unwrap();
                matches += checked.matches(&event).len();
            }
        }
        assert!(matches > 1_000, "{formula}: {matches}");
    }
}
