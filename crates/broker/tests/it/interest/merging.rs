//! Merging announces fewer filters without changing the deliveries.

use crate::support::{World, int};
use enroute_broker::*;
use enroute_filter::Event;
use enroute_types::*;

fn point(d: i64, x: i64) -> Event {
    Event::builder().attribute("d", d).attribute("x", x).build().expect("a small event")
}

/// A broker's numbers of roots, of merged filters, and of filters announced to other brokers.
fn sizes(world: &mut World, broker: BrokerId) -> (u64, u64, u64) {
    let status = world.status(broker);
    let told: u64 = status.brokers.iter().map(|it| it.announced).sum();
    let told_up = status.uplink.as_ref().map_or(0, |uplink| uplink.announced);
    (status.forest_roots, status.announced, told + told_up)
}

fn subscribe(world: &mut World, broker: BrokerId, name: &str, filter: &str) {
    let reply = world.await_subscribe(broker, 1, name, filter);
    assert!(matches!(reply, Reply::InForce { .. }), "{reply:?}");
}

fn unsubscribe(world: &mut World, broker: BrokerId, name: &str) {
    world.unsubscribe(broker, 1, name);
    world.run();
}

/// Publishes all points at a broker; returns how many copies that put on links.
fn publish_all(world: &mut World, broker: BrokerId) -> usize {
    // A leaf requests its feeds after a new subscription.
    world.advance(std::time::Duration::from_secs(1));
    world.crossings.clear();
    for (d, x) in (0..4).flat_map(|d| (0..4).map(move |x| (d, x))) {
        world.await_publish(broker, 9, point(d, x));
    }
    world.run();
    world.crossings.len()
}

/// Removes and returns the points delivered to the client.
fn received(world: &mut World, broker: BrokerId) -> Vec<(i64, i64)> {
    let Some(inbox) = world.inboxes.get_mut(&(broker, ClientId(1))) else { return Vec::new() };
    inbox.deliveries.drain(..).map(|(_, event, _)| (int(&event, "d"), int(&event, "x"))).collect()
}

#[test]
fn perfect_merging_is_reversible_and_changes_no_delivery() {
    for at_leaf in [false, true] {
        let mut world = World::new();
        world.config.merging.perfect = true;
        let line = world.line(2);
        let reader = if at_leaf { world.start_leaf("leaf") } else { line[1] };
        if at_leaf {
            world.attach(reader, line[1]);
            world.run();
        }
        publish_all(&mut world, line[0]);

        for d in 1..4 {
            subscribe(&mut world, reader, &format!("d{d}"), &format!("d = {d} AND x >= 2"));
        }
        assert_eq!(sizes(&mut world, reader), (3, 1, 1));
        let held: u64 = world.status(line[0]).brokers.iter().map(|it| it.interest).sum();
        assert_eq!(held, 1);
        let hops = if at_leaf { 2 } else { 1 };
        assert_eq!(publish_all(&mut world, line[0]), 6 * hops);
        assert_eq!(received(&mut world, reader), [(1, 2), (1, 3), (2, 2), (2, 3), (3, 2), (3, 3)]);

        // Remove one value of the union, then add a filter that differs in another attribute.
        unsubscribe(&mut world, reader, "d2");
        assert_eq!(sizes(&mut world, reader), (2, 1, 1));
        assert_eq!(publish_all(&mut world, line[0]), 4 * hops);
        assert_eq!(received(&mut world, reader), [(1, 2), (1, 3), (3, 2), (3, 3)]);
        subscribe(&mut world, reader, "low", "d = 3 AND x < 1");
        assert_eq!(sizes(&mut world, reader), (3, 2, 2));
        assert_eq!(publish_all(&mut world, line[0]), 5 * hops);
        assert_eq!(received(&mut world, reader), [(1, 2), (1, 3), (3, 0), (3, 2), (3, 3)]);

        // A covered filter adds nothing, and a filter that covers all others replaces them.
        subscribe(&mut world, reader, "covered", "d = 1 AND x = 3");
        assert_eq!(sizes(&mut world, reader), (3, 2, 2));
        subscribe(&mut world, reader, "all", "d >= 0");
        assert_eq!(sizes(&mut world, reader), (1, 1, 1));
        for name in ["all", "d1", "d3", "low", "covered"] {
            unsubscribe(&mut world, reader, name);
        }
        assert_eq!(sizes(&mut world, reader), (0, 0, 0));
        assert_eq!(publish_all(&mut world, line[0]), 0);
        assert!(world.notices.is_empty(), "{:?}", world.notices);
    }
}

#[test]
fn imperfect_merging_adapts_to_the_observed_events() {
    let mut world = World::new();
    let budget = Budget { filters: 1, false_interest: 0.25 };
    world.config.merging.imperfect = Some(budget);
    let line = world.line(2);
    world.await_publish(line[0], 9, point(0, 0));
    subscribe(&mut world, line[1], "1", "d = 1 AND x = 1");
    subscribe(&mut world, line[1], "2", "d = 2 AND x = 2");
    // Nothing is merged before events have been sampled.
    assert_eq!(sizes(&mut world, line[1]), (2, 2, 2));
    assert_eq!(world.broker(line[1]).status_ext().unmerged_filters, 1);
    let publish = |world: &mut World, d: i64, x: i64| {
        world.await_publish(line[0], 9, point(d, x));
        world.run();
    };
    for _ in 0..40 {
        publish(&mut world, 1, 1);
    }
    // The samples alone trigger the merge, without a new subscription.
    assert_eq!(sizes(&mut world, line[1]), (2, 1, 1));
    let used = |world: &mut World| {
        let status = world.status(line[1]);
        let imperfect = status.merging.and_then(|merging| merging.imperfect).expect("it is configured");
        assert_eq!((imperfect.filters, imperfect.false_interest), (1, 0.25));
        (status.counters.arrived, status.counters.unwanted, imperfect.estimate)
    };
    assert_eq!(used(&mut world), (40, 0, Some(0.0)));
    assert_eq!(received(&mut world, line[1]).len(), 40);

    // False positives are counted but not delivered. The merge is undone when they exceed the budget.
    for _ in 0..5 {
        publish(&mut world, 1, 2);
    }
    let (arrived, unwanted, estimate) = used(&mut world);
    assert_eq!((arrived, unwanted), (45, 5));
    assert!(estimate.is_some_and(|share| share > 0.0 && share <= budget.false_interest), "{estimate:?}");
    for _ in 0..40 {
        publish(&mut world, 1, 2);
    }
    assert_eq!(sizes(&mut world, line[1]), (2, 2, 2));
    let (arrived, unwanted, estimate) = used(&mut world);
    assert!(arrived < 85 && unwanted == arrived - 40, "{arrived}, {unwanted}");
    assert_eq!(estimate, Some(0.0));
    for _ in 0..3 {
        publish(&mut world, 2, 2);
    }
    assert_eq!(received(&mut world, line[1]), [(2, 2); 3]);
}
