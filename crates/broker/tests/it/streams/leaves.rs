//! Reliable and durable events that are published at leaf brokers.

use crate::support::{SETTLE_TIME, World, parse};
use enroute_broker::*;
use enroute_types::*;
use std::time::Duration;

/// Two core brokers, each with a plain and a durable subscription, and a leaf below the first.
fn site() -> (World, [BrokerId; 2], BrokerId) {
    let mut world = World::new();
    let core = ["a", "b"].map(|name| world.start_with_log(name));
    world.link(core[0], core[1]);
    let leaf = world.start_leaf_with_log("leaf");
    world.attach(leaf, core[0]);
    world.advance(SETTLE_TIME);
    for broker in core {
        world.await_subscribe(broker, 1, "s", "x > 0");
        world.subscribe_durably(broker, 2);
    }
    (world, core, leaf)
}

#[test]
fn events_of_an_offline_leaf_arrive_later_once_and_in_order() {
    for mode in [Mode::Reliable, Mode::Durable] {
        let (mut world, core, leaf) = site();
        world.publish_in(mode, leaf, 1);
        world.advance(SETTLE_TIME);
        assert_eq!(core.map(|broker| world.values(broker, 1)), [[1], [1]]);
        world.cut(leaf, core[0]);
        for value in 2..=4 {
            world.publish_in(mode, leaf, value);
        }
        world.publish_in(mode, leaf, 0);
        world.advance(SETTLE_TIME);
        world.attach(leaf, core[1]);
        world.publish_in(mode, leaf, 5);
        world.advance(SETTLE_TIME);
        assert_eq!(core.map(|broker| world.values(broker, 1)), [[1, 2, 3, 4, 5], [1, 2, 3, 4, 5]], "{mode:?}");
        assert_eq!(core.map(|broker| world.consumed(broker, 2)), [[1, 2, 3, 4, 5], [1, 2, 3, 4, 5]], "{mode:?}");
        assert_eq!(world.gaps(core[0], 1), []);
    }
}

#[test]
fn events_lost_on_the_uplink_are_fetched_again() {
    let (mut world, core, leaf) = site();
    world.publish_in(Mode::Durable, leaf, 1);
    world.advance(SETTLE_TIME);
    // The link stays up although the event is lost.
    world.publish_in(Mode::Durable, leaf, 2);
    world.drop_all_in_flight();
    world.publish_in(Mode::Durable, leaf, 3);
    world.advance(SETTLE_TIME);
    assert_eq!(core.map(|broker| world.values(broker, 1)), [[1, 2, 3], [1, 2, 3]]);
}

#[test]
fn a_restarted_leaf_resumes_from_its_log() {
    let (mut world, core, leaf) = site();
    world.publish_in(Mode::Durable, leaf, 1);
    world.advance(SETTLE_TIME);
    world.cut(leaf, core[0]);
    world.publish_in(Mode::Durable, leaf, 2);
    world.kill(leaf);
    world.start_leaf_with_log("leaf");
    world.attach(leaf, core[0]);
    world.advance(SETTLE_TIME);
    world.publish_in(Mode::Durable, leaf, 3);
    world.advance(SETTLE_TIME);
    assert_eq!(core.map(|broker| world.values(broker, 1)), [[1, 2, 3], [1, 2, 3]]);
}

#[test]
fn events_of_a_nested_leaf_reach_its_parent_and_the_core() {
    let (mut world, core, middle) = site();
    world.await_subscribe(middle, 1, "s", "x > 0");
    let leaf = world.start_leaf_with_log("below");
    world.attach(leaf, middle);
    world.advance(SETTLE_TIME);
    world.publish_in(Mode::Durable, leaf, 1);
    world.advance(SETTLE_TIME);
    world.cut(middle, core[0]);
    world.publish_in(Mode::Durable, leaf, 2);
    world.attach(middle, core[1]);
    world.advance(SETTLE_TIME);
    world.publish_in(Mode::Durable, leaf, 3);
    world.advance(SETTLE_TIME);
    assert_eq!([core[0], core[1], middle].map(|broker| world.values(broker, 1)), [[1, 2, 3], [1, 2, 3], [1, 2, 3]]);
}

#[test]
fn core_brokers_replay_the_events_of_a_leaf() {
    let (mut world, core, leaf) = site();
    for value in 1..=3 {
        world.publish_in(Mode::Durable, leaf, value);
    }
    world.advance(SETTLE_TIME);
    for broker in core {
        let filter = parse("x > 1");
        let (name, since) = ("past".into(), Duration::from_secs(60));
        world.command(broker, 2, Command::Replay { name, filter, since, after: vec![] });
    }
    world.advance(SETTLE_TIME);
    assert_eq!(core.map(|broker| world.consumed(broker, 2)), [[1, 2, 3, 2, 3], [1, 2, 3, 2, 3]]);
}

#[test]
fn a_durable_subscription_at_an_offline_leaf_misses_nothing() {
    let (mut world, core, leaf) = site();
    world.subscribe_durably(leaf, 2);
    world.publish_in(Mode::Durable, core[0], 1);
    world.publish_in(Mode::Durable, core[1], 2);
    world.advance(SETTLE_TIME);
    world.cut(leaf, core[0]);
    world.publish_in(Mode::Durable, core[0], 3);
    world.publish_in(Mode::Durable, core[0], 0);
    world.publish_in(Mode::Durable, leaf, 4);
    world.publish_in(Mode::Durable, core[0], 5);
    world.advance(SETTLE_TIME);
    assert_eq!(world.consumed(leaf, 2), [1, 2, 4]);
    world.attach(leaf, core[1]);
    world.advance(SETTLE_TIME);
    assert_eq!(world.consumed(leaf, 2), [1, 2, 4, 3, 5]);
    world.kill(leaf);
    world.publish_in(Mode::Durable, core[1], 6);
    world.start_leaf_with_log("leaf");
    world.attach(leaf, core[1]);
    world.subscribe_durably(leaf, 2);
    world.publish_in(Mode::Durable, core[1], 7);
    world.advance(SETTLE_TIME);
    assert_eq!(world.consumed(leaf, 2), [1, 2, 4, 3, 5, 6, 7], "nothing was acknowledged");
}

#[test]
fn a_feed_misses_nothing_when_its_request_could_overtake_the_interest() {
    for is_nested in [false, true] {
        let mut world = World::new();
        let [source, hub] = ["source", "hub"].map(|name| world.start_with_log(name));
        world.link(source, hub);
        let site = world.start_leaf_with_log("site");
        world.attach(site, source);
        world.advance(SETTLE_TIME);
        let home = if is_nested { world.start_leaf_with_log("device") } else { site };
        if is_nested {
            world.attach(home, site);
        }
        world.advance(SETTLE_TIME);
        world.subscribe_durably(home, 2);
        world.publish_in(Mode::Durable, source, 1);
        world.advance(SETTLE_TIME);

        // In the nested case, the site's first announcement to the hub lacks the device's filter.
        world.cut(site, source);
        world.cut(home, site);
        world.advance(SETTLE_TIME);
        world.control_delay = Duration::from_millis(200);
        world.attach(site, hub);
        if is_nested {
            world.advance(SETTLE_TIME);
            world.attach(home, site);
        }
        for value in 2..=40 {
            world.advance(Duration::from_millis(50));
            world.publish_in(Mode::Durable, source, value);
        }
        world.advance(SETTLE_TIME);
        assert_eq!(world.consumed(home, 2), Vec::from_iter(1..=40), "nested: {is_nested}");
    }
}

#[test]
fn events_lost_from_a_feed_are_fetched_again() {
    let (mut world, core, leaf) = site();
    world.subscribe_durably(leaf, 2);
    world.publish_in(Mode::Durable, core[1], 1);
    world.advance(SETTLE_TIME);
    world.publish_in(Mode::Durable, core[0], 2);
    world.drop_all_in_flight();
    world.publish_in(Mode::Durable, core[0], 3);
    world.advance(SETTLE_TIME);
    assert_eq!(world.consumed(leaf, 2), [1, 2, 3]);
}

#[test]
fn a_durable_subscription_at_a_leaf_gets_the_events_of_lower_leaves() {
    let (mut world, core, site) = site();
    world.subscribe_durably(site, 2);
    let device = world.start_leaf_with_log("device");
    world.attach(device, site);
    world.advance(SETTLE_TIME);
    world.publish_in(Mode::Durable, device, 1);
    world.advance(SETTLE_TIME);
    world.cut(site, core[0]);
    world.publish_in(Mode::Durable, device, 2);
    world.attach(site, core[1]);
    world.advance(SETTLE_TIME);
    world.publish_in(Mode::Durable, device, 3);
    world.advance(SETTLE_TIME);
    assert_eq!([site, core[0], core[1]].map(|broker| world.consumed(broker, 2)), [[1, 2, 3], [1, 2, 3], [1, 2, 3]]);
}

#[test]
fn readers_stop_fetching_when_every_fetch_needs_a_slow_round_trip_to_the_leaf() {
    for delay_ms in (100..400).step_by(15) {
        let (mut world, core, leaf) = site();
        world.publish_in(Mode::Durable, leaf, 1);
        world.advance(SETTLE_TIME);
        world.cut(leaf, core[0]);
        world.publish_in(Mode::Durable, leaf, 2);
        world.subscribe_durably(leaf, 2);
        world.advance(2 * world.config.stream_age);
        // The gap ends after the last event, at a position that only the leaf can validate.
        let disk = world.disks.get_mut(&leaf).expect("a log");
        disk.released = disk.end();
        world.delay = Duration::from_millis(delay_ms);
        world.attach(leaf, core[0]);
        world.advance(3 * SETTLE_TIME);
        assert_eq!(core.map(|broker| world.gaps(broker, 2).is_empty()), [false; 2]);
        world.cut(core[0], core[1]);
        world.link(core[0], core[1]);
        world.advance(3 * SETTLE_TIME);
        world.crossings.clear();
        world.advance(SETTLE_TIME);
        assert_eq!(world.crossings.len(), 0, "{delay_ms} ms");
    }
}

#[test]
fn a_backfill_at_a_leaf_ends_when_its_source_returns_without_a_matching_event() {
    let (mut world, core, leaf) = site();
    world.subscribe_durably(leaf, 2);
    world.publish_in(Mode::Durable, core[1], 1);
    world.advance(SETTLE_TIME);
    world.cut(core[0], core[1]);
    let (filter, options) = (parse("x = 7"), DurableOptions::default());
    let command = DurableCommand::Create { filter, start: StartPosition::Start, options };
    let command = Command::Durable { name: "sevens".into(), command };
    world.input(leaf, Input::Command { client: ClientId(3), request: RequestId(1), command });
    // After a restart, the backfill no longer knows that the event is older than its request.
    world.advance(Duration::from_millis(9));
    world.kill(leaf);
    world.start_leaf_with_log("leaf");
    world.attach(leaf, core[0]);
    world.advance(3 * SETTLE_TIME);
    let is_running = |world: &mut World| world.broker(leaf).has_replay(ClientId(u64::MAX), &"sevens".into());
    assert!(is_running(&mut world), "the backfill waits for the source");
    world.link(core[0], core[1]);
    world.advance(SETTLE_TIME);
    assert!(!is_running(&mut world));
}

#[test]
fn a_backfill_at_a_leaf_that_has_never_had_a_parent_waits_for_one() {
    for restarts in [false, true] {
        let (mut world, core, _) = site();
        world.publish_in(Mode::Durable, core[1], 1);
        let leaf = world.start_leaf_with_log("new");
        let (filter, options) = (parse("x > 0"), DurableOptions::default());
        let command = DurableCommand::Create { filter, start: StartPosition::Start, options };
        let command = Command::Durable { name: "all".into(), command };
        let (client, request) = (ClientId(3), RequestId(1));
        world.input(leaf, Input::Command { client, request, command });
        world.advance(3 * SETTLE_TIME);
        if restarts {
            world.kill(leaf);
            world.start_leaf_with_log("new");
            world.advance(3 * SETTLE_TIME);
        }
        world.subscribe_durably(leaf, 2);
        assert_eq!(world.gaps(leaf, 2).first().map(|gap| gap.is_unreachable()), Some(true));
        world.attach(leaf, core[0]);
        world.advance(SETTLE_TIME);
        world.publish_in(Mode::Durable, core[1], 2);
        world.advance(SETTLE_TIME);
        assert_eq!(world.consumed(leaf, 2), [1, 2], "restarts: {restarts}");
    }
}
