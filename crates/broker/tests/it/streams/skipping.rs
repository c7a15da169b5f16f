//! Reads from the log that omit the events which their reader does not want.

use super::durable::{acknowledge_all, replay};
use crate::support::{HOUR, SECOND, SETTLE_TIME, World, event, parse};
use enroute_broker::*;
use enroute_types::*;

fn publish_all(world: &mut World, broker: BrokerId, values: impl IntoIterator<Item = i64>) {
    for value in values {
        world.publish_as(broker, 1, Purpose::Event(Mode::Durable), event("x", value));
    }
    world.advance(SECOND);
}

/// A broker with many events in memory, of which the replay's filter matches three.
fn with_rare_matches() -> (World, BrokerId) {
    let mut world = World::new();
    let broker = world.start_with_log("home");
    world.advance(SETTLE_TIME);
    publish_all(&mut world, broker, (0..10_000).map(|n| if [5_000, 5_001, 9_999].contains(&n) { n } else { 0 }));
    (world, broker)
}

fn assert_replay_is_complete(world: &mut World, broker: BrokerId) {
    replay(world, broker, 7, HOUR, vec![]);
    world.advance(SETTLE_TIME);
    acknowledge_all(world, broker, 7);
    assert_eq!((world.consumed(broker, 7), world.gaps(broker, 7)), (vec![5_000, 5_001, 9_999], &[][..]));
}

#[test]
fn a_replay_with_rare_matches_lets_the_log_skip_events_that_are_in_memory() {
    let (mut world, broker) = with_rare_matches();
    assert_replay_is_complete(&mut world, broker);
    assert!(world.disks[&broker].entries_read.get() > 0);
}

#[test]
fn events_in_memory_are_replayed_without_a_gap_after_the_log_has_lost_them() {
    let (mut world, broker) = with_rare_matches();
    let disk = world.disks.get_mut(&broker).unwrap();
    disk.released = disk.end();
    assert_replay_is_complete(&mut world, broker);
}

#[test]
fn events_in_memory_are_replayed_while_the_log_cannot_be_read() {
    let (mut world, broker) = with_rare_matches();
    world.unreadable.insert(broker, 0);
    assert_replay_is_complete(&mut world, broker);
    assert_eq!(world.unreadable[&broker], 0, "the only read was optional");
}

#[test]
fn a_wider_filter_applies_to_the_events_that_were_omitted_from_an_earlier_read() {
    let mut world = World::new();
    let broker = world.start_with_log("home");
    let attach = |world: &mut World, client, filter| {
        let shared = Some(ConsumerLimits { at_once: 1, within: None });
        world.command(broker, client, Command::SubscribeDurably { name: "all".into(), filter: parse(filter), shared });
        world.advance(SECOND);
    };
    attach(&mut world, 2, "x > 0");
    world.disconnect(broker, 2);
    publish_all(&mut world, broker, (1..=20).chain([-1, 21]));
    attach(&mut world, 3, "x > 0");
    attach(&mut world, 4, "x > -5");
    for _ in 0..22 {
        let &(upto, _) = world.inboxes[&(broker, ClientId(4))].durable.last().unwrap();
        world.await_command(broker, 4, Command::Acknowledge { name: "all".into(), upto });
    }
    assert!(world.consumed(broker, 4).ends_with(&[20, -1, 21]), "{:?}", world.consumed(broker, 4));
}
