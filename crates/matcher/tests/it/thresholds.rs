//! Thresholds whose attribute has values that the index has not seen.

use crate::boundaries::{numbers, times};
use crate::checked::CheckedIndex;
use enroute_filter::{Comparison, Conjunction, Constraint, Event, Filter, Test, Timestamp, Value};
use enroute_testkit::{Random, seed, size};

const ALERTS: u64 = 5_000;
/// Testing a tenth of the alerts would exceed this.
const MAX_WORK: usize = ALERTS as usize / 10;

fn request(latency: f64) -> Event {
    Event::builder().attribute("service", "api").attribute("latency", latency).attribute("n", 1).build().unwrap()
}

/// Adds alerts whose thresholds run from 1,000 to 6,000. `place` gives the order.
fn add_alerts(checked: &mut CheckedIndex, test: &str, ids: std::ops::Range<u64>, place: fn(u64) -> u64) {
    for id in ids {
        let text = format!("service = 'api' AND {}", test.replace('#', &(1_000 + place(id)).to_string()));
        checked.insert(id, 0, &Filter::parse(&text).unwrap());
    }
}

fn scrambled(id: u64) -> u64 {
    id * 1_237 % ALERTS
}

fn assert_cheap(checked: &mut CheckedIndex, latency: f64, context: &str) {
    checked.matches(&request(latency));
    let work = checked.index.work(&checked.scratch);
    assert!(work < MAX_WORK, "{work} at {latency} for {context}");
}

#[test]
fn values_may_move_towards_the_thresholds() {
    for (test, sign) in [("latency > #", 1.0), ("latency < -#", -1.0), ("latency NOT BETWEEN -# AND #", 1.0)] {
        // The second is a counter that has always been zero.
        for usual in [100.0, 0.0] {
            let mut checked = CheckedIndex::default();
            add_alerts(&mut checked, test, 0..100, scrambled);
            for number in 0..2_000 {
                checked.observe(&request(sign * usual * (1.0 + f64::from(number % 997) / 997.0)));
            }
            add_alerts(&mut checked, test, 100..ALERTS, scrambled);
            for latency in [1.0, 218.0, 990.0, 1_010.0] {
                assert_cheap(&mut checked, sign * latency, test);
            }
        }
    }
}

#[test]
fn alerts_may_arrive_sorted_before_any_event() {
    let orders: [fn(u64) -> u64; 2] = [|id| id, |id| ALERTS - id];
    for place in orders {
        let mut checked = CheckedIndex::default();
        add_alerts(&mut checked, "latency > #", 0..ALERTS, place);
        assert_cheap(&mut checked, 150.0, &format!("an order from {}", place(0)));
    }
}

#[test]
fn alerts_may_be_a_small_part_of_the_index() {
    let mut checked = CheckedIndex::default();
    // With so many, neither growth nor the drift of one attribute renews the histograms.
    for id in ALERTS..20_000 + ALERTS {
        checked.insert(
            id,
            0,
            &Conjunction::new([Constraint::compare("id", Comparison::Eq, id as i64)]).unwrap().into(),
        );
    }
    add_alerts(&mut checked, "latency > #", 0..MAX_WORK as u64 * 2, scrambled);
    assert_cheap(&mut checked, 150.0, "a new attribute");
}

#[test]
fn thresholds_on_a_ratio_are_indexed_beside_other_tests() {
    // The first alerts are the variants of one row, and the others have a row each.
    for (test, count) in [("latency / n > #", 5 * ALERTS), ("latency / n > # AND n <> #", ALERTS)] {
        let mut checked = CheckedIndex::default();
        add_alerts(&mut checked, test, 0..count, |id| id);
        assert_cheap(&mut checked, 1_010.0, test);
        let highest = request(999_999.0);
        assert_eq!(checked.matches(&highest).len() as u64, count);
        assert!((1..count).all(|id| checked.remove(id)));
        assert_eq!(checked.matches(&highest), [0]);
    }
}

#[test]
fn thresholds_on_many_different_ratios_stay_together() {
    let mut checked = CheckedIndex::default();
    let mut event = Event::builder().attribute("kind", "disk").attribute("total", 10);
    for part in 0..200 {
        event = event.attribute(format!("part_{part}"), 5);
        for threshold in 0..20 {
            let text = format!("kind = 'disk' AND total / part_{part} > {}", 100 + threshold);
            checked.insert(20 * part + threshold, 0, &Filter::parse(&text).unwrap());
        }
    }
    checked.matches(&event.build().unwrap());
    let work = checked.index.work(&checked.scratch);
    assert!(work < 1_000, "{work}");
}

/// Numbers or times around a level that drifts and sometimes jumps.
struct Walk {
    random: Random,
    is_time: bool,
    extremes: Vec<Value>,
    level: f64,
}

impl Walk {
    fn advance(&mut self) {
        self.level *= 1.002;
        if self.random.below(300) == 0 {
            self.level = *self.random.pick(&[0.0, 1e-300, 1.0, -150.0, 1.8e18, 9.2e18, -9.2e18, 1e300, -1e300]);
        }
    }

    /// Returns a value of up to `factor` times the level, or an extreme one.
    fn value(&mut self, factor: f64) -> Value {
        let number = self.level * (1.0 + (factor - 1.0) * self.random.below(1_000) as f64 / 1_000.0);
        match self.random.below(20) {
            0 => self.random.pick(&self.extremes).clone(),
            _ if self.is_time => Value::Time(Timestamp(number as i64)),
            1..10 => Value::Int(number as i64),
            _ => Value::Float(number),
        }
    }

    fn filter(&mut self) -> Filter {
        let factor = *self.random.pick(&[0.1, 1.1, 50.0]);
        let first = self.value(factor);
        let second = self.value(factor);
        let test = match self.random.below(8) {
            0 => Test::between(first.as_ref(), second.as_ref()),
            1 => Test::not_between(first.as_ref(), second.as_ref()),
            _ => {
                let comparisons = [Comparison::Lt, Comparison::Le, Comparison::Gt, Comparison::Ge];
                Test::compare(*self.random.pick(&comparisons), first.as_ref())
            }
        };
        let site = Constraint::compare("site", Comparison::Eq, self.random.below(2) as i64);
        let constraints = [Constraint::new("value", test), site].into_iter().take(1 + self.random.below(2) as usize);
        Conjunction::new(constraints).map_or_else(|| self.filter(), Filter::from)
    }
}

#[test]
fn the_index_agrees_with_a_scan_while_values_and_filters_change() {
    for (is_time, extremes) in [(false, numbers()), (true, times())] {
        let mut walk = Walk { random: Random(seed(1)), is_time, extremes, level: 100.0 };
        let mut checked = CheckedIndex::default();
        for round in 0..size(4_000, 60_000) {
            walk.advance();
            let id = walk.random.below(1_500);
            checked.remove(id);
            checked.insert(id, id % 7, &walk.filter());
            let event = Event::builder().attribute("site", 1).attribute("value", walk.value(1.2)).build().unwrap();
            if round % 4 == 0 {
                checked.matches(&event);
            } else {
                checked.observe(&event);
            }
        }
    }
}
