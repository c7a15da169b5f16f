//! A full sync that takes many messages, with changes and failures while it runs.

use crate::support::{SECOND, World, event};
use enroute_broker::*;
use enroute_filter::Event;
use std::time::Duration;

/// Enough long filters to fill the window of messages in flight twice.
const FILTERS: i64 = 70;
/// The length of a filter's string. Two such filters fit in one message.
const LONG: usize = 15_000;

fn long(n: i64) -> String {
    format!("n = {n} AND text = '{}'", "x".repeat(LONG))
}

fn wanted(n: i64) -> Event {
    Event::builder().attribute("n", n).attribute("text", "x".repeat(LONG)).build().expect("an event")
}

/// Two linked brokers. The second has the long filters.
fn with_long_filters() -> (World, BrokerId, BrokerId) {
    let mut world = World::new();
    let brokers = world.line(2);
    for n in 0..FILTERS {
        world.subscribe(brokers[1], 2, &n.to_string(), &long(n));
    }
    world.run();
    (world, brokers[0], brokers[1])
}

#[test]
fn a_full_sync_survives_an_interruption_at_any_point() {
    let held = |world: &World, by: BrokerId| world.brokers[&by].interest_held_and_told()[0] as i64;
    let mut broken_off = 0;
    for later in 0..4 {
        let (mut world, a, b) = with_long_filters();
        world.advertise(a, "n >= 40");
        world.advance(SECOND);
        // The wider scope starts a full sync, and the interest changes during it.
        world.advertise(a, "n >= 0");
        while held(&world, a) == 30 {
            world.advance(Duration::from_millis(1));
        }
        world.advance(Duration::from_millis(10 * later));
        broken_off += usize::from(held(&world, a) < FILTERS);
        world.unsubscribe(b, 2, "69");
        world.cut(a, b);
        world.link(a, b);
        world.advance(Duration::from_secs(2));
        assert_eq!(held(&world, a), FILTERS - 1);
        for n in 0..FILTERS {
            world.publish(a, 1, wanted(n));
        }
        world.run();
        assert_eq!(world.deliveries(b, 2).len() as i64, FILTERS - 1, "{later}");
    }
    assert!(broken_off > 0, "never in the middle");
}

#[test]
fn no_event_is_missed_during_a_full_sync() {
    let (mut world, a, b) = with_long_filters();
    world.advertise(a, "n >= 40");
    world.advance(SECOND);
    world.advertise(a, "n >= 0");
    for moment in 1..=20 {
        world.advance(Duration::from_millis(1));
        world.publish(a, 1, wanted(moment));
    }
    world.run();
    assert_eq!(world.deliveries(b, 2).len(), 20);
    world.publish(a, 1, event("n", 1));
    world.run();
    assert_eq!(world.deliveries(b, 2).len(), 20);
}
