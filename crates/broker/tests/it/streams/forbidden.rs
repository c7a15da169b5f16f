//! An acknowledged event that a hub's rule forbids is a gap.

use crate::support::*;
use enroute_broker::*;
use enroute_filter::Limits;
use enroute_types::*;
use std::sync::Arc;

/// The gate of a hub that lets its leaf publish only `x < 100`.
fn gate(frame: EventFrame) -> Option<EventFrame> {
    match event_of(&frame.event, &Limits::default()).is_some_and(|event| int(&event, "x") >= 100) {
        true => Some(EventFrame { event: forbidden_as_gap(&frame.event)?, ..frame }),
        false => Some(frame),
    }
}

/// A leaf and two core brokers, each of which has a durable subscriber as client 1.
fn site() -> (World, BrokerId, [BrokerId; 2]) {
    let mut world = World::new();
    let core = ["hub", "other"].map(|name| world.start_with_log(name));
    world.link(core[0], core[1]);
    let leaf = world.start_leaf_with_log("leaf");
    world.tampering.insert([leaf, core[0]], gate);
    world.attach(leaf, core[0]);
    for (broker, name) in core.into_iter().zip(["a", "b"]) {
        world.await_command(broker, 1, durable_subscription(name, "x > 0"));
    }
    (world, leaf, core)
}

fn assert_received(world: &mut World, core: [BrokerId; 2], values: &[i64], gaps: usize) {
    world.advance(SETTLE_TIME);
    for broker in core {
        assert_eq!((&world.consumed(broker, 1)[..], world.gaps(broker, 1).len()), (values, gaps));
    }
}

#[test]
fn a_forbidden_live_event_is_a_gap_without_a_later_event() {
    for mode in [Mode::Reliable, Mode::Durable] {
        let (mut world, leaf, core) = site();
        world.publish_in(mode, leaf, 1);
        assert_received(&mut world, core, &[1], 0);
        world.publish_in(mode, leaf, 100);
        assert_received(&mut world, core, &[1], 1);
        world.publish_in(mode, leaf, 2);
        assert_received(&mut world, core, &[1, 2], 1);
    }
}

#[test]
fn adjacent_forbidden_events_of_a_backlog_are_one_gap() {
    for mode in [Mode::Reliable, Mode::Durable] {
        let (mut world, leaf, core) = site();
        world.cut(leaf, core[0]);
        for x in [100, 101, 102, 1, 103, 104, 2, 105] {
            world.publish_in(mode, leaf, x);
        }
        world.attach(leaf, core[0]);
        assert_received(&mut world, core, &[1, 2], 3);
    }
}

#[test]
fn a_backlog_that_a_narrower_invitation_forbids_is_a_gap_although_its_filter_is_not_sent() {
    let mut world = World::new();
    let hub = world.start_with_log("hub");
    world.config.keep_unwanted_local = true;
    let leaf = world.start_leaf_with_log("leaf");
    world.tampering.insert([leaf, hub], gate);
    world.attach(leaf, hub);
    world.await_command(hub, 1, durable_subscription("a", "x >= 100"));
    world.publish_in(Mode::Durable, leaf, 1);
    world.advance(SETTLE_TIME);
    world.cut(leaf, hub);
    world.publish_in(Mode::Durable, leaf, 100);
    let bound = Arc::new(Bound { publish: parse("x < 100"), subscribe: parse("x < 100") });
    world.input(leaf, Input::Confined(Some(Arc::clone(&bound))));
    world.attach(leaf, hub);
    world.input(hub, Input::LeafBound { link: world.newest_link(), bound });
    world.advance(SETTLE_TIME);
    world.publish_in(Mode::Durable, leaf, 101);
    world.advance(SETTLE_TIME);
    assert_eq!((world.consumed(hub, 1).len(), world.gaps(hub, 1).len()), (0, 2));
}
