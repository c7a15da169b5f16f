//! Delivery when clocks are wrong or stand still. netsim plays suspends and wrong clocks under random faults.

use crate::support::{HOUR, SECOND, SETTLE_TIME, World, event};
use enroute_broker::*;
use enroute_filter::Event;
use enroute_types::*;

#[test]
fn a_machine_whose_clocks_have_stood_still_gets_the_events_of_its_pause() {
    let choices = [(false, false), (false, true), (true, false), (true, true)];
    for ((is_leaf, has_read_before), is_set) in choices.into_iter().flat_map(|it| [(it, true), (it, false)]) {
        let mut world = World::new();
        let source = world.start_with_log("source");
        let reader = if is_leaf { world.start_leaf_with_log("reader") } else { world.start_with_log("reader") };
        let connect = if is_leaf { World::attach } else { World::link };
        world.set_clock(source, 0);
        world.set_clock(reader, 0);
        connect(&mut world, reader, source);
        world.advance(60 * SECOND);
        world.subscribe_durably(reader, 1);
        world.publish_in(Mode::Durable, source, i64::from(has_read_before));
        world.advance(SETTLE_TIME);
        world.cut(reader, source);
        world.publish_in(Mode::Durable, source, 2);
        world.pause(reader, HOUR);
        // Otherwise only the time of the source shows the pause.
        if is_set {
            world.set_clock(reader, 0);
        }
        connect(&mut world, reader, source);
        world.advance(SETTLE_TIME);
        let expected = if has_read_before { &[1, 2][..] } else { &[2] };
        assert_eq!(world.consumed(reader, 1), expected, "leaf: {is_leaf}, set: {is_set}");
    }
}

#[test]
fn a_reflashed_site_with_a_slow_clock_delivers_its_offline_runs() {
    let mut world = World::new();
    let hub = world.start_with_log("hub");
    world.subscribe_durably(hub, 1);
    world.incarnations.insert(BrokerId::of_peer("site"), 1_000);
    let site = world.start_leaf_with_log("site");
    world.attach(site, hub);
    world.publish_in(Mode::Durable, site, 1);
    world.advance(SETTLE_TIME);
    world.kill(site);
    world.disks.remove(&site);
    world.incarnations.insert(site, 10);
    for x in [2, 3] {
        world.start_leaf_with_log("site");
        world.publish_in(Mode::Durable, site, x);
        world.kill(site);
    }
    world.incarnations.insert(site, 2_000);
    world.start_leaf_with_log("site");
    world.attach(site, hub);
    world.publish_in(Mode::Durable, site, 4);
    world.advance(SETTLE_TIME);
    assert_eq!(world.consumed(hub, 1), [1, 2, 3, 4]);
    assert_eq!(world.gaps(hub, 1).len(), 1, "the old log may have had more");
}

#[test]
fn an_mqtt_message_expires_in_the_buffer_of_an_offline_leaf() {
    let mut world = World::new();
    let (hub, site) = (world.start("hub"), world.start_leaf("site"));
    world.await_subscribe(hub, 1, "all", "x > 0");
    let expiring = |x, ttl| Event::builder().attribute("x", x).attribute("enroute.ttl", ttl);
    for event in [expiring(1, 5).attribute("mqtt.at", 0), expiring(2, 500).attribute("mqtt.at", 0), expiring(3, 5)] {
        world.publish(site, 2, event.build().unwrap());
    }
    world.publish(site, 2, event("x", 4));
    world.advance(60 * SECOND);
    world.attach(site, hub);
    world.advance(SETTLE_TIME);
    assert_eq!(world.values(hub, 1), [2, 3, 4]);
    assert_eq!(world.broker(site).status_ext().counters.expired, 1);
}

#[test]
fn reliable_events_outlast_a_suspend_but_not_the_same_time_awake() {
    for (is_suspended, values, gaps) in [(true, &[1, 2][..], 0), (false, &[1], 1)] {
        let mut world = World::new();
        let (hub, leaf) = (world.start_with_log("hub"), world.start_leaf_with_log("leaf"));
        world.attach(leaf, hub);
        world.await_subscribe(hub, 1, "all", "x > 0");
        world.publish_in(Mode::Reliable, leaf, 1);
        world.advance(SETTLE_TIME);
        world.cut(leaf, hub);
        world.publish_in(Mode::Reliable, leaf, 2);
        if is_suspended {
            world.suspend(leaf, HOUR)
        } else {
            world.advance(HOUR)
        }
        world.advance(SECOND);
        world.attach(leaf, hub);
        world.advance(SETTLE_TIME);
        let losses = world.gaps(hub, 1).iter().filter(|gap| !gap.is_unreachable()).count();
        assert_eq!((&world.values(hub, 1)[..], losses), (values, gaps));
    }
}

#[test]
fn a_durable_event_leaves_the_memory_after_a_long_suspend() {
    let mut world = World::new();
    let broker = world.start_with_log("a");
    world.publish_in(Mode::Durable, broker, 1);
    assert!(world.broker(broker).stored_memory().durable_cache > 0);
    world.suspend(broker, 86_400 * SECOND);
    world.advance(SECOND);
    assert_eq!(world.broker(broker).stored_memory().durable_cache, 0);
}
