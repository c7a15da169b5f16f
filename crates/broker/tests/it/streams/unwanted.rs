//! A leaf broker that keeps the durable events that no subscriber wants in its own log.

use crate::support::{HOUR, SECOND, SETTLE_TIME, World, durable_subscription, replay_command};
use enroute_broker::*;
use enroute_types::*;

/// Two core brokers, and a leaf below the first. The second has a durable subscription for `x >= 100`.
fn site() -> (World, [BrokerId; 2], BrokerId) {
    let mut world = World::new();
    world.config.keep_unwanted_local = true;
    let core = ["a", "b"].map(|name| world.start_with_log(name));
    world.link(core[0], core[1]);
    let leaf = world.start_leaf_with_log("leaf");
    world.attach(leaf, core[0]);
    world.advance(SETTLE_TIME);
    world.await_command(core[1], 4, durable_subscription("large", "x >= 100"));
    world.publish_in(Mode::Durable, leaf, 100);
    world.advance(SETTLE_TIME);
    (world, core, leaf)
}

fn publish(world: &mut World, leaf: BrokerId, values: impl IntoIterator<Item = i64>) {
    for value in values {
        world.publish_in(Mode::Durable, leaf, value);
    }
    world.advance(SETTLE_TIME);
}

fn frames_from(world: &World, leaf: BrokerId) -> usize {
    world.crossings.iter().filter(|(from, ..)| *from == leaf).count()
}

#[test]
fn unwanted_events_stay_at_the_leaf_until_a_replay_fetches_them() {
    let (mut world, core, leaf) = site();
    world.crossings.clear();
    publish(&mut world, leaf, [1, 2, 101, 3]);
    assert_eq!((frames_from(&world, leaf), world.consumed(core[1], 4)), (1, vec![100, 101]));
    for broker in core {
        world.command(broker, 3, replay_command(HOUR, vec![]));
    }
    world.advance(SETTLE_TIME);
    publish(&mut world, leaf, [4]);
    for broker in core {
        assert_eq!((world.consumed(broker, 3), world.gaps(broker, 3)), (vec![100, 1, 2, 101, 3, 4], &[][..]));
    }
}

#[test]
fn the_unwanted_part_of_a_backlog_stays_at_the_leaf() {
    for outage in [SECOND, HOUR] {
        let (mut world, core, leaf) = site();
        world.cut(leaf, core[0]);
        publish(&mut world, leaf, (1..=90).chain([101]).chain(1..=90));
        world.advance(outage);
        world.crossings.clear();
        world.attach(leaf, core[0]);
        world.advance(SETTLE_TIME);
        assert_eq!(world.consumed(core[1], 4), [100, 101]);
        assert!(world.gaps(core[1], 4).iter().all(|gap| gap.is_unreachable()));
        assert!(frames_from(&world, leaf) < 20, "{} frames", frames_from(&world, leaf));
    }
}

#[test]
fn a_durable_subscription_gets_the_events_that_were_skipped_while_its_broker_was_away() {
    let (mut world, core, leaf) = site();
    world.cut(core[0], core[1]);
    world.subscribe_durably(core[1], 2);
    world.advance(2 * world.config.grace);
    world.crossings.clear();
    publish(&mut world, leaf, [1, 101]);
    assert_eq!(frames_from(&world, leaf), 0, "the interest of the absent broker has been purged");
    world.link(core[0], core[1]);
    world.advance(SETTLE_TIME);
    publish(&mut world, leaf, [2]);
    assert_eq!((world.consumed(core[1], 2), world.consumed(core[1], 4)), (vec![1, 101, 2], vec![100, 101]));
}

#[test]
fn deleting_skipped_events_causes_no_gap() {
    let (mut world, core, leaf) = site();
    publish(&mut world, leaf, [1, 2]);
    let upto = world.disks[&leaf].end();
    world.input(leaf, Input::RetentionDue { upto, is_over_size: false, keeping: Keeping::default() });
    world.advance(HOUR / 3);
    assert_eq!(world.disks[&leaf].released, upto);
    world.cut(leaf, core[0]);
    publish(&mut world, leaf, [101]);
    world.attach(leaf, core[0]);
    world.advance(SETTLE_TIME);
    assert_eq!((world.consumed(core[1], 4), world.gaps(core[1], 4)), (vec![100, 101], &[][..]));
}
