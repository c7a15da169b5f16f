//! A broker that never responds delays the others only once.

use crate::support::peers::{link_state, neighbour};
use crate::support::{SECOND, World, event, identity};
use enroute_broker::*;
use enroute_types::*;
use std::sync::Arc;
use std::time::Duration;

const SILENT: &str = "mute";

/// Starts an incarnation of a fake broker that floods its link state and scope, and then stays silent.
fn start_silent_broker(world: &mut World, to: BrokerId, incarnation: u64) {
    let (broker, link) = (BrokerId::of_peer(SILENT), LinkId(500 + incarnation));
    let start_nonce = start_nonce(incarnation as u16);
    let version = Version { incarnation, sequence: 1 };
    let told_incarnation = world.brokers[&to].incarnation();
    let neighbour =
        Neighbour { incarnation, start_nonce, dial: incarnation, told_incarnation, ..neighbour(SILENT, Role::Core) };
    world.names.insert(broker, SILENT.into());
    world.input(to, Input::LinkUp { link, neighbour });
    let nonce = world.brokers[&to].link_nonce(broker).expect("a link");
    let links = vec![LinkEnd { neighbour: to, cost: 1, nonce }];
    let record = LinkState { start_nonce, version, links, ..link_state(SILENT) };
    for message in [
        Message::Offer { held: vec![], last: true },
        Message::Synced,
        Message::SyncedAck,
        Message::LinkState(Arc::new(record)),
        Message::Scope(Arc::new(ScopeRecord { origin: broker, version, scope: Scope::Anything, seal: None })),
    ] {
        world.input(to, Input::Message { link, message });
    }
}

/// Measures the latencies of a subscription and of a publication.
fn latencies(world: &mut World, broker: BrokerId, name: &str) -> [Duration; 2] {
    let start = world.now;
    world.await_subscribe(broker, 1, name, &format!("x = {}", start.0));
    let subscribed = world.now;
    world.await_publish(broker, 2, event("x", 1));
    [subscribed.since(start), world.now.since(subscribed)]
}

#[test]
fn a_broker_that_timed_out_is_not_awaited_in_later_incarnations() {
    let mut world = World::new();
    let line = world.line(2);
    start_silent_broker(&mut world, line[1], 1);
    world.run();
    let Config { subscribe_wait, publish_wait, .. } = world.config;
    let first = latencies(&mut world, line[0], "first");
    assert!(first[0] >= subscribe_wait && first[1] >= publish_wait, "{first:?}");
    let soon = Duration::from_millis(100);
    for life in 1..10 {
        if life > 1 {
            start_silent_broker(&mut world, line[1], life);
        }
        world.advance(soon);
        let next = latencies(&mut world, line[0], &format!("in life {life}"));
        assert!(next < [soon; 2], "{next:?} in life {life}");
    }
}

#[test]
fn a_silent_newcomer_delays_no_running_publisher() {
    let mut world = World::new();
    let line = world.line(2);
    world.await_publish(line[0], 2, event("x", 1));
    for to in [line[1], line[0]] {
        start_silent_broker(&mut world, to, 1);
        let start = world.now;
        let request = world.publish(line[0], 2, event("x", 1));
        assert!(
            matches!(world.answer(line[0], 2, request), Reply::Published(receipt) if receipt.complete == (to == line[1]))
        );
        assert_eq!(world.now, start);
        world.run();
    }
}

#[test]
fn repeated_restarts_do_not_extend_the_deadline() {
    let mut world = World::new();
    let line = world.line(2);
    let (mut held_up, mut waits) = (Duration::ZERO, 0);
    for life in 1..20 {
        start_silent_broker(&mut world, line[1], life);
        world.run();
        let end = world.now + Duration::from_secs(4);
        while world.now < end {
            let start = world.now;
            let request = world.publish(line[0], 1, event("x", 1));
            while world.reply(line[0], 1, request).is_none() && world.now < end {
                world.advance(Duration::from_millis(10));
            }
            if world.reply(line[0], 1, request).is_none() {
                // The silent broker leaves before the timeout, and publications continue.
                waits += 1;
            }
            held_up += world.now.since(start);
            world.advance(Duration::from_millis(100));
        }
        world.input(line[1], Input::LinkDown { link: LinkId(500 + life), unsent: vec![] });
        world.advance(Duration::from_millis(500));
    }
    assert!(held_up <= world.config.publish_wait + SECOND && waits <= 2, "{held_up:?}, {waits} times");
}

#[test]
fn a_broker_that_responds_is_awaited_again() {
    let mut world = World::new();
    let line = world.line(2);
    start_silent_broker(&mut world, line[1], 1);
    world.run();
    latencies(&mut world, line[0], "first");
    world.input(line[1], Input::LinkDown { link: LinkId(501), unsent: vec![] });
    // An honest broker with the same name and a later incarnation is waited for again after its first response.
    let honest = world.start_as(identity(SILENT, 2), world.config.clone());
    world.input(honest, Input::PeersTried);
    world.link(honest, line[1]);
    world.advance(SECOND);
    assert_eq!(world.await_subscribe(line[0], 1, "second", "x = 2"), Reply::InForce { brokers: 0 });
    assert!(matches!(world.await_publish(line[0], 2, event("x", 1)), Reply::Published(receipt) if receipt.complete));
}
