//! Reliable and durable events that are published at leaf brokers.

use crate::world::{World, event};
use enroute_broker::*;
use enroute_filter::{Event, Filter, Limits, ValueRef};
use std::time::Duration;

/// Longer than the longest pause between two attempts at anything.
const LATER: Duration = Duration::from_secs(12);

fn publish(world: &mut World, broker: BrokerId, mode: Mode, value: i64) {
    let request = world.publish_as(broker, 9, Purpose::Event(mode), event("x", value));
    let reply = world.answer(broker, 9, request);
    assert!(matches!(reply, Reply::Published(_)), "{reply:?}");
}

fn value(event: &Event) -> i64 {
    match event.get("x") {
        Some(ValueRef::Int(value)) => value,
        other => panic!("{other:?}"),
    }
}

/// What a subscriber has got, in order.
fn got(world: &World, broker: BrokerId) -> Vec<i64> {
    world.deliveries(broker, 1).iter().map(|(_, event, _)| value(event)).collect()
}

/// What a durable subscription has brought a client, in order.
fn gathered(world: &World, broker: BrokerId) -> Vec<i64> {
    let durable = world.inboxes.get(&(broker, ClientId(2))).map_or(&[][..], |inbox| &inbox.durable);
    let read = |bytes| value(&Event::from_bytes(bytes, &Limits::default()).expect("an event"));
    durable.iter().map(|(_, delivery)| read(delivery.event.clone())).collect()
}

/// Two core brokers, each with a plain and a durable subscription, and a leaf below the first.
fn site() -> (World, [BrokerId; 2], BrokerId) {
    let mut world = World::new();
    let core = ["a", "b"].map(|name| world.start_with_log(name));
    world.link(core[0], core[1]);
    let leaf = world.start_leaf_with_log("leaf");
    world.attach(leaf, core[0]);
    world.advance(LATER);
    for broker in core {
        let request = world.subscribe(broker, 1, "s", "x > 0");
        world.answer(broker, 1, request);
        let filter = Filter::parse("x > 0").expect("a filter");
        let request = world.command(broker, 2, Command::SubscribeDurably { name: "all".into(), filter, shared: None });
        world.answer(broker, 2, request);
    }
    (world, core, leaf)
}

#[test]
fn what_is_published_while_a_leaf_is_offline_comes_later_once_and_in_order() {
    for mode in [Mode::Reliable, Mode::Durable] {
        let (mut world, core, leaf) = site();
        publish(&mut world, leaf, mode, 1);
        world.advance(LATER);
        assert_eq!(core.map(|broker| got(&world, broker)), [[1], [1]]);
        world.cut(leaf, core[0]);
        (2..=4).for_each(|value| publish(&mut world, leaf, mode, value));
        publish(&mut world, leaf, mode, 0);
        world.advance(LATER);
        world.attach(leaf, core[1]);
        publish(&mut world, leaf, mode, 5);
        world.advance(LATER);
        assert_eq!(core.map(|broker| got(&world, broker)), [[1, 2, 3, 4, 5], [1, 2, 3, 4, 5]], "{mode:?}");
        assert_eq!(core.map(|broker| gathered(&world, broker)), [[1, 2, 3, 4, 5], [1, 2, 3, 4, 5]], "{mode:?}");
        assert_eq!(world.gaps(core[0], 1), []);
    }
}

#[test]
fn events_that_are_lost_on_the_way_up_come_again() {
    let (mut world, core, leaf) = site();
    publish(&mut world, leaf, Mode::Durable, 1);
    world.advance(LATER);
    // The link stays up although the event is lost.
    publish(&mut world, leaf, Mode::Durable, 2);
    world.lose_travelling();
    publish(&mut world, leaf, Mode::Durable, 3);
    world.advance(LATER);
    assert_eq!(core.map(|broker| got(&world, broker)), [[1, 2, 3], [1, 2, 3]]);
}

#[test]
fn a_leaf_that_starts_again_goes_on_from_its_log() {
    let (mut world, core, leaf) = site();
    publish(&mut world, leaf, Mode::Durable, 1);
    world.advance(LATER);
    world.cut(leaf, core[0]);
    publish(&mut world, leaf, Mode::Durable, 2);
    world.kill(leaf);
    world.start_leaf_with_log("leaf");
    world.attach(leaf, core[0]);
    world.advance(LATER);
    publish(&mut world, leaf, Mode::Durable, 3);
    world.advance(LATER);
    assert_eq!(core.map(|broker| got(&world, broker)), [[1, 2, 3], [1, 2, 3]]);
}

#[test]
fn a_leaf_below_a_leaf_is_heard_in_the_core_and_on_the_way() {
    let (mut world, core, middle) = site();
    let request = world.subscribe(middle, 1, "s", "x > 0");
    world.answer(middle, 1, request);
    let leaf = world.start_leaf_with_log("below");
    world.attach(leaf, middle);
    world.advance(LATER);
    publish(&mut world, leaf, Mode::Durable, 1);
    world.advance(LATER);
    world.cut(middle, core[0]);
    publish(&mut world, leaf, Mode::Durable, 2);
    world.attach(middle, core[1]);
    world.advance(LATER);
    publish(&mut world, leaf, Mode::Durable, 3);
    world.advance(LATER);
    assert_eq!([core[0], core[1], middle].map(|broker| got(&world, broker)), [[1, 2, 3], [1, 2, 3], [1, 2, 3]]);
}

#[test]
fn the_past_of_a_leaf_can_be_had_in_the_core() {
    let (mut world, core, leaf) = site();
    (1..=3).for_each(|value| publish(&mut world, leaf, Mode::Durable, value));
    world.advance(LATER);
    for broker in core {
        let filter = Filter::parse("x > 1").expect("a filter");
        let (name, since) = ("past".into(), Duration::from_secs(60));
        world.command(broker, 2, Command::Replay { name, filter, since, after: vec![] });
    }
    world.advance(LATER);
    assert_eq!(core.map(|broker| gathered(&world, broker)), [[1, 2, 3, 2, 3], [1, 2, 3, 2, 3]]);
}

/// A durable subscription at a leaf broker.
fn gather(world: &mut World, leaf: BrokerId) {
    let filter = Filter::parse("x > 0").expect("a filter");
    let request = world.command(leaf, 2, Command::SubscribeDurably { name: "all".into(), filter, shared: None });
    world.answer(leaf, 2, request);
}

#[test]
fn a_durable_subscription_at_a_leaf_misses_nothing_while_that_is_offline() {
    let (mut world, core, leaf) = site();
    gather(&mut world, leaf);
    publish(&mut world, core[0], Mode::Durable, 1);
    publish(&mut world, core[1], Mode::Durable, 2);
    world.advance(LATER);
    world.cut(leaf, core[0]);
    publish(&mut world, core[0], Mode::Durable, 3);
    publish(&mut world, core[0], Mode::Durable, 0);
    publish(&mut world, leaf, Mode::Durable, 4);
    publish(&mut world, core[0], Mode::Durable, 5);
    world.advance(LATER);
    assert_eq!(gathered(&world, leaf), [1, 2, 4]);
    world.attach(leaf, core[1]);
    world.advance(LATER);
    assert_eq!(gathered(&world, leaf), [1, 2, 4, 3, 5]);
    world.kill(leaf);
    publish(&mut world, core[1], Mode::Durable, 6);
    world.start_leaf_with_log("leaf");
    world.attach(leaf, core[1]);
    gather(&mut world, leaf);
    publish(&mut world, core[1], Mode::Durable, 7);
    world.advance(LATER);
    assert_eq!(gathered(&world, leaf), [1, 2, 4, 3, 5, 6, 7], "nothing was acknowledged");
}

#[test]
fn what_falls_out_of_a_feed_comes_again() {
    let (mut world, core, leaf) = site();
    gather(&mut world, leaf);
    publish(&mut world, core[1], Mode::Durable, 1);
    world.advance(LATER);
    publish(&mut world, core[0], Mode::Durable, 2);
    world.lose_travelling();
    publish(&mut world, core[0], Mode::Durable, 3);
    world.advance(LATER);
    assert_eq!(gathered(&world, leaf), [1, 2, 3]);
}

#[test]
fn a_durable_subscription_at_a_leaf_gets_what_is_published_below_it() {
    let (mut world, core, site) = site();
    gather(&mut world, site);
    let device = world.start_leaf_with_log("device");
    world.attach(device, site);
    world.advance(LATER);
    publish(&mut world, device, Mode::Durable, 1);
    world.advance(LATER);
    world.cut(site, core[0]);
    publish(&mut world, device, Mode::Durable, 2);
    world.attach(site, core[1]);
    world.advance(LATER);
    publish(&mut world, device, Mode::Durable, 3);
    world.advance(LATER);
    assert_eq!([site, core[0], core[1]].map(|broker| gathered(&world, broker)), [[1, 2, 3], [1, 2, 3], [1, 2, 3]]);
}

#[test]
fn readers_stop_fetching_when_every_fetch_needs_a_slow_round_trip_to_the_leaf() {
    for delay_ms in (100..400).step_by(15) {
        let (mut world, core, leaf) = site();
        publish(&mut world, leaf, Mode::Durable, 1);
        world.advance(LATER);
        world.cut(leaf, core[0]);
        publish(&mut world, leaf, Mode::Durable, 2);
        gather(&mut world, leaf);
        world.advance(2 * world.config.stream_age);
        // The gap ends after the last event, at a position that only the leaf can validate.
        let disk = world.disks.get_mut(&leaf).expect("a log");
        disk.released = disk.end();
        world.delay = Duration::from_millis(delay_ms);
        world.attach(leaf, core[0]);
        world.advance(3 * LATER);
        assert_eq!(core.map(|broker| world.gaps(broker, 2).is_empty()), [false; 2]);
        world.cut(core[0], core[1]);
        world.link(core[0], core[1]);
        world.advance(3 * LATER);
        world.crossings.clear();
        world.advance(LATER);
        assert_eq!(world.crossings.len(), 0, "{delay_ms} ms");
    }
}

#[test]
fn a_backfill_at_a_leaf_ends_when_its_source_returns_without_a_matching_event() {
    let (mut world, core, leaf) = site();
    gather(&mut world, leaf);
    publish(&mut world, core[1], Mode::Durable, 1);
    world.advance(LATER);
    let filters = world.status(core[0]).forest_nodes;
    world.cut(core[0], core[1]);
    let (filter, options) = (Filter::parse("x = 7").expect("a filter"), DurableOptions::default());
    let command = DurableCommand::Create { filter, start: StartPosition::Start, options };
    let command = CommandExt::Durable { name: "sevens".into(), command };
    world.input_ext(leaf, InputExt::Command { client: ClientId(3), request: RequestId(1), command, readable: None });
    // After a restart, the backfill no longer knows that the event is older than its request.
    world.advance(Duration::from_millis(9));
    world.kill(leaf);
    world.start_leaf_with_log("leaf");
    world.attach(leaf, core[0]);
    world.advance(3 * LATER);
    assert_eq!(world.status(core[0]).forest_nodes, filters + 1, "the relay waits for the source");
    world.link(core[0], core[1]);
    world.advance(LATER);
    assert_eq!(world.status(core[0]).forest_nodes, filters);
}
