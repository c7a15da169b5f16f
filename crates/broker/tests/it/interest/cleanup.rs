//! A departed client or broker receives no more events, and its filters are removed incrementally.

use crate::support::{SECOND, World, event};
use enroute_broker::*;
use std::time::Duration;

/// Several times the number of filters that one cleanup step removes.
const FILTERS: i64 = 900;

/// Runs a broker's pending cleanup steps and returns their number.
fn run_cleanup_steps(world: &mut World, broker: BrokerId) -> usize {
    let next = Duration::from_micros(1);
    let mut pieces = 1;
    while world.brokers[&broker].wake_at() == Some(world.now + next) {
        world.advance(next);
        pieces += 1;
    }
    pieces
}

/// A core broker with a publisher. That broker, its leaf and another core broker each have a client with many filters.
fn world_with_many_filters() -> (World, [BrokerId; 3]) {
    let mut world = World::new();
    let core = world.line(2);
    let leaf = world.start_leaf("leaf");
    world.attach(leaf, core[0]);
    world.advertise(core[0], "TRUE");
    world.advance(SECOND);
    let brokers = [core[0], leaf, core[1]];
    for broker in brokers {
        for n in 0..FILTERS {
            world.subscribe(broker, 2, &n.to_string(), &format!("n = {n}"));
        }
    }
    world.advance(SECOND);
    (world, brokers)
}

/// Publishes an event that matches at all brokers. Returns the numbers of local deliveries and of copies sent on links.
fn fan_out(world: &mut World, from: BrokerId) -> (usize, usize) {
    let (delivered, crossed) = (world.deliveries(from, 2).len(), world.crossings.len());
    world.publish(from, 1, event("n", FILTERS - 1));
    (world.deliveries(from, 2).len() - delivered, world.crossings.len() - crossed)
}

#[test]
fn a_departed_subscriber_gets_no_events_during_cleanup() {
    let (mut world, [core, leaf, other]) = world_with_many_filters();
    assert_eq!(fan_out(&mut world, core), (1, 2));

    world.disconnect(core, 2);
    assert_eq!(fan_out(&mut world, core), (0, 2));
    assert!(run_cleanup_steps(&mut world, core) > 2);

    world.cut(core, leaf);
    assert_eq!(fan_out(&mut world, core), (0, 1));
    assert!(run_cleanup_steps(&mut world, core) > 2);
    assert_eq!(world.status(core).forest_roots, 0);

    world.kill(other);
    while world.brokers[&core].interest_held_and_told()[0] > 0 {
        let next = world.brokers[&core].wake_at().expect("it is to be forgotten");
        world.advance(next.since(world.now));
    }
    assert_eq!(fan_out(&mut world, core), (0, 0));
    assert!(run_cleanup_steps(&mut world, core) > 2);
    let now = world.now;
    let nobody = world.brokers.get_mut(&core).map(|core| core.interested(&event("n", 1), now));
    assert_eq!(nobody, Some(Interested::No));
}

/// A broker that returns with the same filters during their cleanup still receives events.
#[test]
fn a_leaf_that_returns_during_cleanup_keeps_its_filters() {
    let (mut world, [core, leaf, _]) = world_with_many_filters();
    world.cut(core, leaf);
    world.attach(leaf, core);
    world.advance(SECOND);
    assert_eq!(fan_out(&mut world, core), (1, 2));
    assert_eq!(world.status(core).forest_roots, FILTERS as u64);
}

/// A filter that covers many others is announced immediately, and the covered ones are withdrawn incrementally. When it
/// is removed they return incrementally, and no event is missed meanwhile.
#[test]
fn a_filter_that_covers_many_is_added_and_removed_incrementally() {
    for above in ["TRUE", "n IS NOT NULL"] {
        let (mut world, [core, _, other]) = world_with_many_filters();
        let held = |world: &World| world.brokers[&core].interest_held_and_told()[0];
        assert_eq!(held(&world), FILTERS as u64);

        world.subscribe(other, 3, "above", above);
        assert!(held(&world) > 1);
        assert_eq!(fan_out(&mut world, core), (1, 2));
        assert!(run_cleanup_steps(&mut world, other) > 1);
        world.advance(SECOND);
        assert_eq!((held(&world), fan_out(&mut world, core)), (1, (1, 2)));

        world.unsubscribe(other, 3, "above");
        while world.brokers[&other].wake_at() == Some(world.now + Duration::from_micros(1)) {
            assert_eq!(fan_out(&mut world, core), (1, 2));
            world.advance(Duration::from_micros(1));
        }
        world.advance(SECOND);
        assert_eq!((held(&world), fan_out(&mut world, core)), (FILTERS as u64, (1, 2)));
    }
}

#[test]
fn a_filter_that_covers_over_a_thousand_replaces_them_only_if_it_lasts() {
    const MANY: u64 = 1_100;
    // The places are indexes into a core broker and its leaf.
    for (many_at, wide_at, wide, merges) in [
        (0, 0, "n >= 0", false),
        (0, 0, "TRUE", false),
        (0, 1, "n >= 0", false),
        (1, 0, "TRUE", false),
        (1, 1, "n >= 0", false),
        (0, 0, "n >= 0", true),
    ] {
        let mut world = World::new();
        world.config.merging.perfect = merges;
        let line = world.line(2);
        let places = [line[1], world.start_leaf("leaf")];
        world.attach(places[1], places[0]);
        world.advertise(line[0], "TRUE");
        for n in 0..MANY {
            world.subscribe(places[many_at], 2, &n.to_string(), &format!("n = {n} AND m = {n}"));
        }
        let held_after = |world: &mut World, seconds: u32| {
            world.advance(SECOND * seconds);
            world.brokers[&line[0]].interest_held_and_told()[0]
        };
        for (seconds, expected) in [(40, MANY + 1), (40, MANY + 1), (61, 1), (40, MANY + 1)] {
            assert_eq!(held_after(&mut world, 1), MANY);
            world.subscribe(places[wide_at], 3, "wide", wide);
            assert_eq!(held_after(&mut world, seconds), expected, "{wide} at {wide_at}, the others at {many_at}");
            world.unsubscribe(places[wide_at], 3, "wide");
        }
    }
}

/// A leaf and a client of its parent both subscribe to all events, beside many other filters. When one unsubscribes,
/// the other still receives events and the announced interest stays correct.
#[test]
fn two_match_all_subscriptions_are_independent() {
    let mut world = World::new();
    let core = world.line(1)[0];
    let [leaf, below] = ["leaf", "below"].map(|name| world.start_leaf(name));
    for (leaf, parent) in [(leaf, core), (below, leaf)] {
        world.attach(leaf, parent);
        world.advance(SECOND);
    }
    world.advertise(core, "TRUE");
    for n in 0..FILTERS {
        world.subscribe(leaf, 2, &n.to_string(), &format!("n = {n}"));
    }
    let mut want = |broker, client, wants| {
        match wants {
            true => world.subscribe(broker, client, "all", "TRUE"),
            false => world.unsubscribe(broker, client, "all"),
        };
        world.advance(SECOND);
        world.publish(core, 1, event("n", -1));
        world.advance(SECOND);
        [(leaf, 3), (below, 4)].map(|(broker, client)| world.deliveries(broker, client).len())
    };
    assert_eq!(want(below, 4, true), [0, 1]);
    assert_eq!(want(leaf, 3, true), [1, 2]);
    assert_eq!(want(below, 4, false), [2, 2]);
    assert_eq!(want(below, 4, true), [3, 3]);
    assert_eq!(want(leaf, 3, false), [3, 4]);
}

/// A replaced interest arrives in several steps, of which the first ones only add filters.
#[test]
fn a_leaf_with_a_small_table_survives_a_replaced_interest() {
    let mut world = World::new();
    world.config.leaf_table = 1_000;
    let core = world.line(1)[0];
    let leaf = world.start_leaf("leaf");
    world.attach(leaf, core);
    world.advertise(leaf, "TRUE");
    let link = world.status(core).leaves[0].link;
    for first in [0, 10_000] {
        for name in 0..20 {
            let one = |n: i64| format!("n = {n} AND s = '{n}{}'", "x".repeat(100));
            let filter: Vec<String> = (0..45).map(|n| one(first + 45 * name + n)).collect();
            world.subscribe(core, 2, &name.to_string(), &filter.join(" OR "));
        }
        world.advance(SECOND);
        let leaf = &world.status(core).leaves[0];
        assert_eq!((leaf.told, leaf.link), (900, link));
    }
}
