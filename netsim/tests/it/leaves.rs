//! Leaves give the same guarantees as core brokers, when converged and during failovers.

use crate::{
    REPLY_TIMEOUT, check_with_faults, check_without_faults, filter, network_with_leaves, numbered, run_clean, settle,
};
use enroute_testkit::size;
use enroute_types::Reply;

use enroute_netsim::{Chaos, Leaves, LinkSettings, Shape, World, seeded};
use rand::RngExt;
use std::time::Duration;

/// A ring of core brokers, and leaves in one of several arrangements.
fn world(seed: u64) -> World {
    let leaves = Leaves { count: 6, depth: 1 + seed as usize % 3, uplinks: 2, anywhere: seed % 4 == 3 };
    let link = match seed % 3 {
        0 => LinkSettings::default(),
        1 => LinkSettings { jitter_us: 5_000, ..LinkSettings::default() },
        _ => LinkSettings { bandwidth: Some(50_000), detection_us: [0, 2_000_000], ..LinkSettings::default() },
    };
    let uplinks = leaves.uplinks(4, &mut seeded(seed, "leaves"));
    network_with_leaves(Shape::Ring, 4, uplinks, seed, link)
}

#[test]
fn without_faults_events_arrive_once_and_waste_no_bytes() {
    for seed in 0..size(6, 12) {
        check_without_faults(world(seed), seed);
    }
}

#[test]
fn faults_cause_no_duplicates_and_only_explained_losses() {
    let chaos = Chaos { actions: 500, gap_us: 60_000, cut: 8, heal: 10, ..Chaos::default() };
    for seed in 100..size(106, 112) {
        check_with_faults(world(seed), seed, &chaos);
    }
}

/// Subscribes, and publishes at another broker as soon as the subscription is confirmed.
fn subscribe_then_publish(world: &mut World, seed: u64, (reader, writer): (usize, usize), number: i64) {
    let before = world.verdict(reader);
    let ticket = world.subscribe(reader, &format!("s{number}"), filter(&format!("n = {number}"))).expect("it is up");
    let reply = world.await_answer(ticket, REPLY_TIMEOUT).expect("an answer");
    assert!(matches!(reply, Some(Reply::InForce { .. })), "seed {seed}: {reply:?}");
    world.publish(writer, &numbered(number));
    settle(world, seed);
    let after = world.verdict(reader);
    assert_eq!(after.received, before.received + 1, "seed {seed}, from {writer} to {reader}: {after:?}");
}

/// The lowest of three levels of leaves has two uplinks, which are cut in turn. A subscription that is confirmed
/// afterwards gets the first event, whether the subscriber or the publisher is on that leaf, and whether or not it had
/// a lease.
#[test]
fn a_reconnected_leaf_misses_nothing_after_a_confirmation() {
    for seed in 0..6 {
        let uplinks = vec![vec![0], vec![2], vec![3, 4], vec![1]];
        let mut world = network_with_leaves(Shape::Line, 3, uplinks, seed, LinkSettings::default());
        let (low, side) = (5, 6);
        let links = [3, 4].map(|parent| world.link_between(low, parent).expect("a link"));
        let mut number = 0;
        for round in 0..8 {
            world.heal(links[round % 2]);
            world.cut(links[1 - round % 2]);
            world.run_for(Duration::from_millis(50 + 400 * round as u64));
            for (reader, writer) in [(low, 1), (side, low), (2, low), (low, side)] {
                number += 1;
                subscribe_then_publish(&mut world, seed, (reader, writer), number);
            }
        }
        assert_eq!(world.total().lost(), 0, "seed {seed}");
    }
}

/// An offline leaf forwards its buffered events later, once and in order. Its local clients need not wait.
#[test]
fn an_offline_leaf_buffers_its_events() {
    for seed in 0..4 {
        let mut world = network_with_leaves(Shape::Line, 2, vec![vec![0]], seed, LinkSettings::default());
        for reader in 0..3 {
            world.subscribe(reader, "all", filter("n >= 0"));
        }
        settle(&mut world, seed);
        world.cut(world.link_between(2, 0).expect("a link"));
        world.run_for(Duration::from_secs(1));
        for number in 0..50 {
            world.publish(2, &numbered(number));
        }
        world.run_for(Duration::from_secs(20));
        world.heal_all();
        settle(&mut world, seed);
        for reader in 0..3 {
            assert_eq!(world.verdict(reader).received, 50, "seed {seed}, client {reader}");
        }
    }
}

/// An event's lifetime includes its wait in a leaf. It is not lost if its subscriber leaves meanwhile or crashes with
/// that leaf.
#[test]
fn an_event_lives_while_it_waits() {
    for crash in [true, false] {
        let link = LinkSettings { delay_us: [10_000, 10_000], jitter_us: 0, ..LinkSettings::default() };
        let mut world = network_with_leaves(Shape::Line, 1, vec![vec![0], vec![1]], 1, link);
        let (middle, low) = (1, 2);
        world.advertise(low, "n", filter("n >= 0"));
        world.subscribe(middle, "all", filter("n >= 0"));
        settle(&mut world, 1);
        world.publish(low, &numbered(1));
        settle(&mut world, 1);
        // After widening its scope, the leaf needs a new lease, which takes longer than the event.
        world.advertise(middle, "m", filter("m = 1"));
        world.publish(low, &numbered(2));
        world.run_for(Duration::from_millis(15));
        if crash {
            world.crash(middle);
            world.run_for(Duration::from_secs(1));
            world.start(middle);
        } else {
            world.unsubscribe(middle, "all");
        }
        settle(&mut world, 1);
        let verdict = world.verdict(middle);
        assert_eq!((verdict.received, verdict.optional), (1, 0), "crash: {crash}: the event did not wait");
    }
}

#[test]
fn a_proxy_stops_fetching_the_stream_of_an_earlier_incarnation() {
    crate::run_file("testdata", "leaf-restarts-on-new-path.toml");
}

/// The site may exchange only the events with `a = 1`. Every client subscribes to all events, and publishes both kinds.
#[test]
fn a_confined_leaf_keeps_its_other_events_local_under_faults() {
    let brokers = ["b00", "b01", "site", "other"];
    let clients = brokers.map(|it| format!("{{ name = 'at-{it}', broker = '{it}', subscribe = {{ all = 'a > 0' }} }}"));
    for seed in 0..size(6, 12) {
        let (mut random, mut steps) = (seeded(seed, "confined"), String::new());
        for _ in 0..60 {
            let (broker, hub) = (brokers[random.random_range(0..4)], brokers[random.random_range(0..2)]);
            let (a, mode) =
                (random.random_range(1..=2), ["best-effort", "reliable", "durable"][random.random_range(0..3)]);
            let publish = |at| {
                format!(
                    "{{ do = 'publish', client = 'at-{at}', event = '{{\"a\": {a}}}', mode = '{mode}', count = 3 }},"
                )
            };
            steps += &match random.random_range(0..12) {
                0 => format!("{{ do = 'cut', link = ['site', '{hub}'] }},"),
                1 => "{ do = 'heal-all' }, { do = 'settle' },".into(),
                2 => format!("{{ do = 'crash', broker = '{broker}' }}, {{ do = 'restart', broker = '{broker}' }},"),
                3 | 4 => format!("{{ do = 'wait', ms = {} }},", [10, 2_000, 100_000][random.random_range(0..3)]),
                5..=8 => publish("site"),
                _ => publish(broker),
            };
        }
        let text = format!(
            "topology = {{ shape = 'line', brokers = 2 }}\n\
             leaf = [{{ name = 'site', uplinks = ['b00', 'b01'] }}, {{ name = 'other', uplinks = ['b01'] }}]\n\
             bound = [{{ broker = 'site', publish = 'a = 1', subscribe = 'a = 1' }}]\nclient = [{}]\n\
             step = [{{ do = 'settle' }}, {steps} {{ do = 'heal-all' }}, {{ do = 'settle' }}]",
            clients.join(", ")
        );
        assert!(run_clean(&text, seed).total.received > 0);
    }
}
