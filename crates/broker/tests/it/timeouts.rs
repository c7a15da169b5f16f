//! Timeouts and leases follow the round trip and the keep-alive interval.

use crate::support::{SECOND, World, event};
use enroute_broker::*;
use enroute_types::*;
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);

/// Reports the round trip of every link at both ends, as a driver does.
fn measure(world: &mut World) {
    let took = 2 * world.delay;
    for broker in world.brokers.keys().copied().collect::<Vec<_>>() {
        for link in (1..=10).map(LinkId) {
            world.input(broker, Input::RoundTrip { link, took });
        }
    }
}

/// A core broker and a chain of leaves with these keep-alive intervals in seconds. The last leaf publishes.
fn chain(round_trip: Duration, keep_alives: &[u32]) -> (World, Vec<BrokerId>) {
    let mut world = World::new();
    world.delay = round_trip / 2;
    let mut brokers = vec![world.start("core")];
    for (index, &seconds) in keep_alives.iter().enumerate() {
        world.config.keep_alive = seconds * SECOND;
        brokers.push(world.start_leaf(&format!("leaf{index}")));
        world.attach(brokers[index + 1], brokers[index]);
        measure(&mut world);
        world.advance(2 * round_trip);
    }
    world.publish(brokers[keep_alives.len()], 1, event("z", 0));
    world.advance(5 * MINUTE);
    (world, brokers)
}

/// Asserts that a leaf can suppress an unwanted event throughout ten minutes.
fn assert_stays_leased(world: &mut World, leaf: BrokerId, case: &str) {
    for step in 0..2_400 {
        assert_eq!(world.interested(leaf, 1), Interested::No, "{case}, step {step}");
        world.advance(SECOND / 4);
    }
}

#[test]
fn a_lease_never_lapses_whatever_the_round_trips_and_keep_alives() {
    for milliseconds in [20, 700, 3_000] {
        for keep_alives in [&[1][..], &[5], &[60], &[1, 60], &[60, 1], &[60, 60], &[1, 1, 1]] {
            let (mut world, brokers) = chain(Duration::from_millis(milliseconds), keep_alives);
            assert_stays_leased(&mut world, brokers[keep_alives.len()], &format!("{milliseconds} ms, {keep_alives:?}"));
        }
    }
}

#[test]
fn a_lease_follows_a_round_trip_that_the_driver_has_not_reported() {
    let (mut world, brokers) = chain(SECOND / 10, &[1]);
    world.delay = 2 * SECOND;
    world.advance(20 * SECOND);
    assert_stays_leased(&mut world, brokers[1], "4 s");
}

#[test]
fn an_idle_leaf_renews_its_lease_once_in_four_keep_alives() {
    for keep_alives in [&[60][..], &[1, 60]] {
        let (mut world, brokers) = chain(SECOND / 10, keep_alives);
        let mut messages = |wait| {
            world.advance(wait);
            let uplink = world.status(brokers[keep_alives.len()]).uplink.expect("a leaf");
            uplink.control_sent + uplink.control_received
        };
        let before = messages(Duration::ZERO);
        let in_an_hour = messages(60 * MINUTE) - before;
        assert!((30..=32).contains(&in_an_hour), "{keep_alives:?}: {in_an_hour}");
    }
}

#[test]
fn a_long_lease_that_was_revoked_is_granted_again_without_delay() {
    let (mut world, brokers) = chain(SECOND / 10, &[60]);
    let other = world.start("other");
    world.start_recording();
    world.link(other, brokers[0]);
    world.advance(2 * SECOND);
    assert!(world.take_recording().contains("no lease until the next"));
    assert_eq!(world.interested(brokers[1], 1), Interested::No);
}

#[test]
fn a_failed_leaf_with_a_long_lease_does_not_block_other_brokers() {
    let (mut world, brokers) = chain(SECOND / 10, &[60]);
    let other = world.start("other");
    world.link(other, brokers[0]);
    world.advance(2 * SECOND);
    world.mute(brokers[0], brokers[1]);
    for value in 1..=40 {
        world.subscribe(other, 1, &format!("s{value}"), &format!("x = {value}"));
    }
    world.advance(15 * SECOND);
    assert_eq!(world.interested(brokers[0], 40), Interested::Yes);
}

#[test]
fn subscriptions_are_confirmed_across_distant_links_without_retransmissions() {
    let mut world = World::new();
    world.delay = Duration::from_millis(1_500);
    let line: Vec<BrokerId> = (0..5).map(|index| world.start(&format!("b{index}"))).collect();
    for pair in line.windows(2) {
        world.link(pair[0], pair[1]);
    }
    measure(&mut world);
    world.advance(MINUTE);
    let receipt = world.await_publish(line[0], 1, event("x", 1));
    assert!(matches!(receipt, Reply::Published(Receipt { complete: true, .. })), "{receipt:?}");
    assert_eq!(world.await_subscribe(line[4], 1, "s", "x = 1"), Reply::InForce { brokers: 1 });
    for broker in line {
        let counters = world.status(broker).counters;
        assert_eq!((counters.resent, counters.resyncs), (0, 0));
    }
}

/// Two core brokers, of which the second has many subscriptions. The first starts to publish, which requests them.
fn before_a_large_full_sync() -> (World, BrokerId, BrokerId) {
    let mut world = World::new();
    let line = world.line(2);
    for value in 1..=200 {
        world.await_subscribe(line[1], 1, &format!("s{value}"), &format!("x = {value}"));
    }
    world.publish(line[0], 1, event("z", 0));
    (world, line[0], line[1])
}

#[test]
fn a_large_update_that_is_only_delayed_is_not_sent_again() {
    let (mut world, publisher, subscriber) = before_a_large_full_sync();
    world.delay = 40 * SECOND;
    world.advance(5 * MINUTE);
    assert_eq!(world.interested(publisher, 200), Interested::Yes);
    let counters = world.status(subscriber).counters;
    assert_eq!((counters.resent, counters.resyncs), (0, 0));
}

#[test]
fn a_probe_reveals_the_loss_of_a_large_update() {
    let (mut world, publisher, subscriber) = before_a_large_full_sync();
    world.advance(SECOND);
    let many: Vec<String> = (0..50).map(|value| format!("attribute{value} = 1")).collect();
    world.subscribe(subscriber, 1, "many", &format!("x = 300 OR {}", many.join(" OR ")));
    world.drop_all_in_flight();
    world.start_recording();
    world.advance(SECOND);
    assert!(world.take_recording().contains("got 1:1"));
    assert_eq!(world.interested(publisher, 300), Interested::Yes);
    assert_eq!(world.status(subscriber).counters.resent, 1);
}

#[test]
fn a_request_waits_for_the_leaf_to_attach_and_holds_up_no_event() {
    for offline in [Duration::ZERO, MINUTE] {
        let mut world = World::new();
        let (core, leaf) = (world.start("core"), world.start_leaf("leaf"));
        world.await_subscribe(core, 3, "s", "x = 1");
        world.await_subscribe(leaf, 2, "s", "x = 2");
        world.advance(offline);
        world.publish_as(leaf, 1, Purpose::Request(7), event("x", 1));
        world.publish(leaf, 1, event("x", 2));
        world.advance(SECOND);
        assert_eq!(world.values(leaf, 2), [2]);
        world.delay = Duration::from_millis(1_500);
        world.attach(leaf, core);
        measure(&mut world);
        world.advance(15 * SECOND);
        let [(request, ..)] = world.deliveries(core, 3) else { panic!("the request has not arrived once") };
        let request = *request;
        world.publish_as(core, 3, Purpose::Answer(request), event("y", 1));
        world.advance(2 * SECOND);
        assert_eq!(world.inboxes[&(leaf, ClientId(1))].answers.first(), Some(&(7, Some(event("y", 1)))));
    }
}

#[test]
fn a_broker_that_is_still_joining_over_a_distant_link_confirms_nothing() {
    let mut world = World::new();
    let [near, far] = ["near", "far"].map(BrokerId::of_peer);
    world.slow_down(near, far, 1_000, 3 * SECOND);
    world.start("far");
    world.start_as(crate::support::identity("near", 1), Config::default());
    let request = world.advertise(near, "x > 0");
    world.link(near, far);
    world.input(near, Input::PeersTried);
    assert_eq!(world.answer(near, 1, request), Reply::InForce { brokers: 1 });
    assert!(world.status(near).complete);
}
