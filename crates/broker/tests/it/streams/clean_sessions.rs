//! Plain subscriptions at a leaf that get the MQTT messages of an outage.

use crate::support::*;
use enroute_broker::*;
use enroute_filter::{Event, EventBuilder};
use enroute_types::*;

const VALVE: u64 = 2;

/// A hub and a leaf with one such subscription, which has received message 1.
fn site() -> (World, BrokerId, BrokerId) {
    let mut world = World::new();
    (world.config.retained.is_wanted_only, world.config.retained.is_kept_from_start) = (true, true);
    let (hub, leaf) = (world.start_with_log("hub"), world.start_leaf_with_log("leaf"));
    world.attach(leaf, hub);
    subscribe(&mut world, leaf, VALVE, "x > 0");
    world.advance(SETTLE_TIME);
    send(&mut world, hub, [1]);
    world.advance(SECOND);
    (world, hub, leaf)
}

pub(super) fn subscribe(world: &mut World, leaf: BrokerId, client: u64, filter: &str) {
    assert_eq!(world.call(leaf, client, Command::FollowRetained), Reply::Stored);
    world.subscribe(leaf, client, "s", filter);
    assert_eq!(world.call(leaf, client, Command::RetrieveMissed { name: "s".into() }), Reply::Stored);
}

fn publish(world: &mut World, broker: BrokerId, event: EventBuilder) {
    let request = world.publish_as(broker, 9, Purpose::Event(Mode::Durable), event.build().unwrap());
    assert!(matches!(world.answer(broker, 9, request), Reply::Published(_)));
}

pub(super) fn send(world: &mut World, broker: BrokerId, values: impl IntoIterator<Item = i64>) {
    for x in values {
        publish(world, broker, Event::builder().attribute("x", x).attribute("mqtt.qos", 1));
    }
}

fn assert_complete(world: &mut World, leaf: BrokerId, last: i64) {
    world.advance(SETTLE_TIME);
    assert_eq!((world.values(leaf, VALVE), world.gaps(leaf, VALVE)), ((1..=last).collect(), &[][..]));
}

#[test]
fn each_subscription_gets_the_messages_since_its_start() {
    let (mut world, hub, leaf) = site();
    world.await_subscribe(leaf, 3, "s", "x > 0");
    world.cut(leaf, hub);
    send(&mut world, hub, [2]);
    world.advance(SETTLE_TIME);
    subscribe(&mut world, leaf, 4, "x > 0");
    world.advance(SECOND);
    send(&mut world, hub, [3]);
    world.attach(leaf, hub);
    assert_complete(&mut world, leaf, 3);
    assert_eq!((world.values(leaf, 3), world.gaps(leaf, 3).len(), world.values(leaf, 4)), (vec![2, 3], 0, vec![3]));
}

#[test]
fn messages_arrive_once_and_in_order_wherever_the_uplink_breaks_again() {
    for steps in 1..30 {
        let (mut world, hub, leaf) = site();
        for x in 2..100 {
            if (x - 2) % steps == 0 {
                world.lose(leaf, hub);
                world.cut(leaf, hub);
                world.attach(leaf, hub);
            }
            send(&mut world, hub, [x]);
            world.advance(DELAY);
        }
        assert_complete(&mut world, leaf, 99);
    }
}

#[test]
fn clients_that_come_and_go_do_not_stall_the_feed() {
    let (mut world, hub, leaf) = site();
    world.subscribe_durably(leaf, 3);
    world.cut(leaf, hub);
    send(&mut world, hub, 2..=20);
    world.delay = SECOND / 2;
    world.attach(leaf, hub);
    for client in 100..250 {
        subscribe(&mut world, leaf, client, &format!("y = {client}"));
        world.advance(SECOND / 10);
        world.disconnect(leaf, client);
    }
    assert_eq!((world.values(leaf, VALVE).len(), world.consumed(leaf, 3).len()), (20, 19));
}

#[test]
fn a_change_of_qos_drops_no_message() {
    let (mut world, hub, leaf) = site();
    world.cut(leaf, hub);
    world.attach(leaf, hub);
    for x in 2..=40 {
        send(&mut world, hub, [x]);
        world.advance(DELAY);
        // The gateway replaces the subscription, and asks for missed messages only with QoS 1 or 2.
        match x % 2 {
            0 => _ = world.subscribe(leaf, VALVE, "s", "x > 0"),
            _ => subscribe(&mut world, leaf, VALVE, "x > 0"),
        }
    }
    assert_complete(&mut world, leaf, 40);
}

#[test]
fn a_hung_disk_delays_neither_subscribing_nor_any_message() {
    let (mut world, hub, leaf) = site();
    world.disks.get_mut(&leaf).unwrap().is_full = true;
    let unstored = world.publish_as(leaf, 9, Purpose::Event(Mode::Durable), event("y", 0));
    subscribe(&mut world, leaf, 3, "x > 0");
    world.cut(leaf, hub);
    world.publish_in(Mode::BestEffort, leaf, 2);
    send(&mut world, hub, [3]);
    world.attach(leaf, hub);
    assert_complete(&mut world, leaf, 3);
    assert_eq!((world.values(leaf, 3), world.reply(leaf, 9, unstored)), (vec![2, 3], None));
}

#[test]
fn messages_that_retention_has_deleted_are_a_gap() {
    let (mut world, hub, leaf) = site();
    world.cut(leaf, hub);
    send(&mut world, hub, [2]);
    let upto = world.disks[&hub].end();
    world.input(hub, Input::Stored { upto, is_full: true });
    world.input(hub, Input::RetentionDue { upto, is_over_size: true, keeping: Keeping::default() });
    send(&mut world, hub, [3]);
    world.kill(hub);
    world.start_with_log("hub");
    world.attach(leaf, hub);
    world.advance(2 * SETTLE_TIME);
    assert_eq!(world.values(leaf, VALVE), [1, 3]);
    assert_eq!(world.gaps(leaf, VALVE).last().map(|gap| gap.after.origin), Some(hub));
}

/// A site that has received message 2, and has missed message 3 of a van that is now absent.
fn site_and_absent_van() -> (World, BrokerId, BrokerId, BrokerId) {
    let (mut world, hub, leaf) = site();
    let van = world.start_leaf_with_log("van");
    world.attach(van, hub);
    world.await_subscribe(hub, 5, "s", "x > 0");
    world.cut(leaf, hub);
    send(&mut world, hub, [2]);
    send(&mut world, van, [3]);
    world.advance(SETTLE_TIME);
    world.cut(van, hub);
    world.attach(leaf, hub);
    assert_complete(&mut world, leaf, 2);
    (world, hub, leaf, van)
}

#[test]
fn durable_events_without_a_qos_arrive_in_order() {
    let (mut world, hub, leaf) = site();
    world.cut(leaf, hub);
    world.publish_in(Mode::Durable, hub, 2);
    world.attach(leaf, hub);
    for x in 3..=20 {
        world.publish_in(Mode::Durable, hub, x);
        world.advance(DELAY);
    }
    assert_complete(&mut world, leaf, 20);
}

#[test]
fn no_message_is_overtaken_during_a_brief_return() {
    for steps in 1..16 {
        let (mut world, hub, leaf, van) = site_and_absent_van();
        send(&mut world, van, [4]);
        world.attach(van, hub);
        world.advance(steps * DELAY);
        world.lose(van, hub);
        world.cut(van, hub);
        world.advance(12 * SETTLE_TIME);
        world.cut(leaf, hub);
        world.attach(leaf, hub);
        world.attach(van, hub);
        world.advance(4 * SETTLE_TIME);
        assert_complete(&mut world, leaf, 4);
    }
}

#[test]
fn an_absent_site_is_one_gap_when_it_is_no_longer_expected() {
    let (mut world, hub, leaf, _) = site_and_absent_van();
    for (hours, gaps) in [(7 * 24 - 1, 0), (2, 1), (0, 1)] {
        world.advance(hours * HOUR);
        world.cut(leaf, hub);
        world.attach(leaf, hub);
        world.advance(SETTLE_TIME);
        assert_eq!(world.gaps(leaf, VALVE).len(), gaps);
    }
}

#[test]
fn the_messages_of_an_absent_site_follow_when_it_returns() {
    let (mut world, hub, leaf, van) = site_and_absent_van();
    send(&mut world, van, [4]);
    world.attach(van, hub);
    assert_complete(&mut world, leaf, 4);
}

#[test]
fn a_new_leaf_and_a_lower_leaf_get_the_messages_too() {
    let (mut world, hub, leaf) = site();
    let lower = world.start_leaf("lower");
    subscribe(&mut world, lower, VALVE, "x > 0");
    world.advance(SECOND);
    send(&mut world, hub, [2]);
    world.advance(SECOND);
    world.attach(lower, leaf);
    world.advance(SETTLE_TIME);
    world.cut(leaf, hub);
    send(&mut world, leaf, [3]);
    send(&mut world, hub, [4]);
    world.advance(SECOND);
    world.attach(leaf, hub);
    assert_complete(&mut world, leaf, 4);
    // Events of different sources have no order.
    assert_eq!((world.values(lower, VALVE), world.gaps(lower, VALVE)), (vec![2, 4, 3], &[][..]));
}

#[test]
fn the_latest_retained_message_comes_last() {
    for last_qos in [1, 0] {
        let (mut world, hub, leaf) = site();
        world.demand(leaf, VALVE, Command::FindRetained(RetainedQuery::new(parse("x > 0"), Some("t"))));
        world.cut(leaf, hub);
        for (x, qos) in [(2, 1), (3, last_qos)] {
            let event = Event::builder().attribute("x", x).attribute("topic", "t").attribute("topic.l1", "t");
            let event = event.attribute("mqtt.retain", true).attribute("mqtt.at", world.now.0 as i64).payload("on");
            publish(&mut world, hub, if qos > 0 { event.attribute("mqtt.qos", qos) } else { event });
            world.advance(SECOND);
        }
        world.attach(leaf, hub);
        world.advance(SETTLE_TIME);
        assert_eq!(world.values(leaf, VALVE), [1, 2, 3]);
    }
}
