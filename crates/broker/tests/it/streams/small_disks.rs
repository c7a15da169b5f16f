//! A leaf whose disk is nearly full deletes the events that its hub has, and no others.

use super::eviction::seal;
use crate::support::*;
use enroute_broker::*;
use enroute_types::*;
use std::ops::RangeInclusive;

fn site() -> (World, [BrokerId; 2]) {
    let mut world = World::new();
    let (hub, leaf) = (world.start_with_log("hub"), world.start_leaf_with_log("leaf"));
    world.attach(leaf, hub);
    world.await_subscribe(hub, 1, "s", "x > 0");
    world.advance(SECOND);
    (world, [hub, leaf])
}

/// Returns the end of the log.
fn publish(world: &mut World, leaf: BrokerId, values: RangeInclusive<i64>) -> Position {
    for x in values {
        world.publish_in(Mode::Durable, leaf, x);
    }
    world.disks[&leaf].end()
}

fn releases(world: &mut World, leaf: BrokerId, upto: Position) -> bool {
    world.input(leaf, Input::RoomNeeded { upto, keeping: Keeping::default() });
    world.advance(SECOND);
    world.disks[&leaf].released == upto
}

#[test]
fn a_leaf_that_restarts_offline_knows_what_its_hub_has() {
    for has_checkpoint in [false, true] {
        let (mut world, [hub, leaf]) = site();
        let delivered = publish(&mut world, leaf, 1..=100);
        world.advance(60 * SECOND);
        publish(&mut world, leaf, 101..=1_500);
        world.advance(SECOND);
        world.cut(leaf, hub);
        let unsent = publish(&mut world, leaf, 1_501..=1_501);
        if has_checkpoint {
            seal(&mut world, leaf);
        }
        world.kill(leaf);
        world.start_leaf_with_log("leaf");
        assert_eq!([delivered, unsent].map(|upto| releases(&mut world, leaf, upto)), [true, false]);
        world.attach(leaf, hub);
        world.advance(10 * SECOND);
        assert_eq!(world.values(hub, 1), Vec::from_iter(1..=1_501));
    }
}

#[test]
fn a_leaf_keeps_the_events_that_it_has_pushed_into_a_dead_link() {
    let (mut world, [hub, leaf]) = site();
    publish(&mut world, leaf, 1..=1);
    world.advance(60 * SECOND);
    world.mute(leaf, hub);
    let pushed = publish(&mut world, leaf, 2..=4);
    assert!(!releases(&mut world, leaf, pushed));
    world.cut(leaf, hub);
    assert!(!releases(&mut world, leaf, pushed));
    world.attach(leaf, hub);
    world.advance(60 * SECOND);
    assert_eq!(world.values(hub, 1), [1, 2, 3, 4]);
    assert!(releases(&mut world, leaf, pushed));
}

#[test]
fn a_backlog_does_not_expire_on_a_silent_link() {
    // The link dies at each step of the attachment, the offer and the fetch.
    for steps in 0..12 {
        let (mut world, [hub, leaf]) = site();
        publish(&mut world, leaf, 1..=1);
        world.advance(60 * SECOND);
        world.cut(leaf, hub);
        let backlog = publish(&mut world, leaf, 2..=4);
        world.kill(leaf);
        world.start_leaf_with_log("leaf");
        world.attach(leaf, hub);
        world.advance(steps * DELAY);
        world.mute(leaf, hub);
        world.advance(180 * SECOND);
        let has_arrived = world.values(hub, 1) == [1, 2, 3, 4];
        assert!(has_arrived || !releases(&mut world, leaf, backlog), "after {steps} steps");
    }
}

#[test]
fn a_slow_catch_up_keeps_its_backlog() {
    let (mut world, [hub, leaf]) = site();
    publish(&mut world, leaf, 1..=1);
    world.advance(60 * SECOND);
    world.cut(leaf, hub);
    let backlog = publish(&mut world, leaf, 2..=3_000);
    world.kill(leaf);
    world.start_leaf_with_log("leaf");
    world.slow_down(leaf, hub, 8, SECOND / 5);
    world.attach(leaf, hub);
    assert!((0..1_000).position(|_| releases(&mut world, leaf, backlog)) > Some(60));
    assert_eq!(world.values(hub, 1), Vec::from_iter(1..=3_000));
}
