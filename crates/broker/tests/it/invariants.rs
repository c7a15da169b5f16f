//! The protocol's guarantees on small networks. The simulator checks them on large and random ones.

use crate::support::peers::{data, join_mute, link_mute, link_state, mute_link_state, neighbour};
use crate::support::{DELAY, SECOND, World, event, identity, parse};
use enroute_broker::*;
use enroute_types::*;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

fn received(world: &World, broker: BrokerId, client: u64) -> Vec<u64> {
    world.deliveries(broker, client).iter().map(|(id, _, _)| id.sequence).collect()
}

#[test]
fn an_event_published_right_after_the_confirmation_is_delivered() {
    let mut world = World::new();
    let line = world.line(6);
    let (near, far) = (line[0], line[5]);
    for round in 0..200 {
        assert!(matches!(
            world.await_subscribe(near, 1, &format!("s{round}"), &format!("x = {round}")),
            Reply::InForce { .. }
        ));
        world.publish(far, 1, event("x", round));
    }
    world.advance(Duration::from_secs(10));
    assert_eq!(received(&world, near, 1).len(), 200);
}

#[test]
fn a_covered_subscription_waits_for_its_covering_filter_to_propagate() {
    let mut world = World::new();
    let line = world.line(6);
    let (near, far) = (line[0], line[5]);
    world.await_publish(far, 9, event("y", 0));
    for round in 0..200 {
        let wide = world.subscribe(near, 1, "wide", &format!("x >= {round}"));
        let narrow = world.subscribe(near, 2, "narrow", &format!("x = {round}"));
        assert!(world.reply(near, 2, narrow).is_none(), "answered before the covering filter is active");
        world.answer(near, 2, narrow);
        world.publish(far, 9, event("x", round));
        world.run();
        assert_eq!(world.deliveries(near, 2).last().map(|(_, event, _)| event.get("x")), Some(Some(round.into())));
        world.answer(near, 1, wide);
        world.unsubscribe(near, 1, "wide");
        world.run();
    }
}

/// An unacknowledged control message is resent after `resend`. The delay then doubles up to `resend_max`.
#[test]
fn control_messages_are_retransmitted_with_exponential_backoff() {
    let mut world = World::new();
    let line = world.line(2);
    world.await_publish(line[1], 1, event("x", 0));
    world.run();
    world.lose(line[1], line[0]);
    world.subscribe(line[0], 1, "s", "x = 1");
    let begun = world.now;
    let resent_before = |at: u64| {
        world.advance((begun + Duration::from_millis(at - 1)).since(world.now));
        let before = world.status(line[0]).counters.resent;
        world.advance(Duration::from_millis(1));
        (before, world.status(line[0]).counters.resent)
    };
    let resent = [500, 1_500, 3_500, 7_500, 12_500].map(resent_before);
    assert_eq!(resent, [(0, 1), (1, 2), (2, 3), (3, 4), (4, 5)]);
}

#[test]
fn nothing_is_left_when_all_have_unsubscribed() {
    let mut world = World::new();
    let line = world.line(3);
    world.await_publish(line[2], 1, event("x", 0));
    for number in 0..2_000 {
        world.subscribe(line[0], 1, &format!("s{number}"), &format!("x >= {number} AND y = {number}"));
        world.subscribe(line[1], 1, &format!("s{number}"), &format!("x >= {number} AND y = {}", number % 50));
        if number % 100 == 0 {
            world.run();
        }
    }
    world.run();
    let interest = |world: &mut World, at: BrokerId| -> u64 {
        world.brokers.get_mut(&at).map_or(0, |broker| broker.status().brokers.iter().map(|it| it.interest).sum())
    };
    assert_eq!(interest(&mut world, line[2]), 2_050);
    for number in 0..2_000 {
        world.command(line[0], 1, Command::Unsubscribe { name: format!("s{number}").into() });
    }
    world.disconnect(line[1], 1);
    world.run();
    assert_eq!(interest(&mut world, line[2]), 0);
    for &broker in &line {
        let status = world.status(broker);
        assert_eq!((status.subscriptions, status.forest_nodes, status.forest_roots), (0, 0, 0));
        assert!(status.brokers.iter().all(|it| it.announced == 0));
    }
    assert!(world.notices.is_empty(), "{:?}", world.notices);
}

#[test]
fn events_go_only_where_they_are_wanted_and_by_the_shortest_paths() {
    let mut world = World::new();
    let ring: Vec<BrokerId> = (0..6).map(|index| world.start(&format!("b{index}"))).collect();
    for index in 0..6 {
        world.link(ring[index], ring[(index + 1) % 6]);
    }
    world.run();
    world.advance(SECOND);
    for (index, filter) in [(1, "x > 0"), (2, "x > 1"), (5, "x > 2")] {
        world.await_subscribe(ring[index], 1, "s", filter);
    }
    for (value, wanted) in [(0, 0), (1, 1), (2, 2), (3, 3)] {
        world.await_publish(ring[0], 1, event("x", value));
        world.run();
        world.crossings.clear();
        let request = world.publish(ring[0], 1, event("x", value));
        world.run();
        assert!(matches!(world.reply(ring[0], 1, request), Some(Reply::Published(receipt)) if receipt.complete));
        assert_eq!(world.crossings.len(), wanted, "crossings for x = {value}");
    }
    for (index, count) in [(1, 6), (2, 4), (5, 2), (3, 0), (4, 0)] {
        assert_eq!(received(&world, ring[index], 1).len(), count);
    }
}

#[test]
fn restarting_any_position_of_a_chain_heals_both_directions() {
    for position in 0..5 {
        let mut world = World::new();
        let line = world.line(5);
        let ends = [line[0], line[4]];
        for end in ends {
            world.publish(end, 7, event("warm", 0));
            world.subscribe(end, 1, "s", "x > 0");
        }
        world.run();
        world.kill(line[position]);
        world.start(&format!("b{position}"));
        for other in [position.wrapping_sub(1), position + 1] {
            if let Some(&other) = line.get(other) {
                world.link(line[position], other);
            }
        }
        world.run();
        world.advance(Duration::from_secs(3));
        if ends.contains(&line[position]) {
            world.await_subscribe(line[position], 1, "s", "x > 0");
        }
        for (from, to) in [(ends[0], ends[1]), (ends[1], ends[0])] {
            let before = received(&world, to, 1).len();
            world.await_publish(from, 1, event("x", 1));
            world.run();
            assert_eq!(received(&world, to, 1).len(), before + 1, "position {position}");
        }
    }
}

#[test]
fn a_partition_that_heals_equals_a_fresh_network() {
    // All tables, without versions and counters.
    let tables = |world: &mut World| -> Vec<(String, Vec<BrokerStatus>)> {
        world.brokers.values_mut().map(|broker| broker.status()).map(|status| (status.scope, status.brokers)).collect()
    };
    let populate = |world: &mut World, line: &[BrokerId]| {
        for (index, &broker) in line.iter().enumerate() {
            world.subscribe(broker, 1, "s", &format!("x > {index}"));
            let filter = parse(&format!("x < {}", index * 3));
            world.command(broker, 1, Command::Advertise { name: "a".into(), filter });
        }
    };
    let mut fresh = World::new();
    let line = fresh.line(4);
    populate(&mut fresh, &line);
    fresh.advance(Duration::from_secs(30));
    for away in [SECOND, Duration::from_secs(100)] {
        for late in [false, true] {
            let mut world = World::new();
            let line = world.line(4);
            if !late {
                populate(&mut world, &line);
                world.run();
            }
            world.cut(line[1], line[2]);
            world.advance(away);
            if late {
                populate(&mut world, &line);
            }
            world.link(line[2], line[1]);
            world.advance(Duration::from_secs(30));
            assert_eq!(tables(&mut world), tables(&mut fresh), "away for {away:?}, late {late}");
        }
    }
}

#[test]
fn neighbours_that_forget_each_other_at_different_moments_agree_again() {
    let mut world = World::new();
    let line = world.line(3);
    for &broker in &line {
        world.publish(broker, 1, event("warm", 0));
        world.subscribe(broker, 2, "s", "x > 0");
    }
    world.run();
    // The middle broker loses its left neighbour 30 seconds before its right one. Each broker purges by its own clock.
    world.cut(line[0], line[1]);
    world.advance(Duration::from_secs(30));
    world.cut(line[1], line[2]);
    world.advance(Duration::from_secs(40));
    world.link(line[2], line[1]);
    world.link(line[0], line[1]);
    world.advance(Duration::from_secs(5));
    for (round, &from) in line.iter().enumerate() {
        world.publish(from, 1, event("x", 1));
        world.run();
        for &to in &line {
            assert_eq!(received(&world, to, 2).len(), round + 1);
        }
    }
}

#[test]
fn an_old_incarnation_never_overwrites_a_new_one() {
    let mut world = World::new();
    let line = world.line(3);
    let (left, middle) = (line[0], line[1]);
    world.kill(left);
    world.start("b0");
    world.link(left, middle);
    world.run();
    let old = Arc::new(LinkState { version: Version { incarnation: 1, sequence: 1_000 }, ..link_state("b0") });
    world.link(line[2], middle);
    let link = LinkId(1_000_000);
    let neighbour = Neighbour { dial: 99, ..neighbour("b0", Role::Core) };
    let closed = world.outputs_of(middle, Input::LinkUp { link, neighbour });
    assert!(closed.contains("incarnation older"), "{closed}");
    let known = world.status(middle);
    assert!(!known.links.is_empty());
    for link in known.links.iter().map(|it| LinkId(it.link)) {
        world.input(middle, Input::Message { link, message: Message::LinkState(old.clone()) });
    }
    let after = world.status(middle);
    assert_eq!(known.brokers, after.brokers);
}

#[test]
fn control_messages_of_earlier_incarnations_are_ignored() {
    let is_acknowledged = |(source, destination)| {
        let mut world = World::new();
        let broker = world.line(1)[0];
        let (mute, link) = join_mute(&mut world, broker);
        let mut routed = data(mute, broker, 1, 1, Payload::Resync { version: 1 });
        (routed.source.incarnation, routed.destination.incarnation) = (source, destination);
        world.start_recording();
        world.input(broker, Input::Message { link, message: Message::Routed(ControlBatch(vec![routed])) });
        world.advance(SECOND);
        world.take_recording().contains("got 1:1")
    };
    assert_eq!([(1, 1), (0, 1), (1, 0)].map(is_acknowledged), [true, false, false]);
}

#[test]
fn a_publication_waits_for_a_neighbour_whose_end_of_the_link_is_not_listed_yet() {
    let mut world = World::new();
    let line = world.line(1);
    let (mute, link) = link_mute(&mut world, line[0]);
    let request = world.publish(line[0], 1, event("x", 1));
    assert!(world.reply(line[0], 1, request).is_none(), "published without the neighbour");
    let message = mute_link_state(&world, mute, line[0]);
    world.input(line[0], Input::Message { link, message });
    assert!(world.reply(line[0], 1, request).is_none(), "published before the neighbour said what it wants");
    assert!(matches!(world.answer(line[0], 1, request), Reply::Published(receipt) if !receipt.complete));
}

#[test]
fn a_publication_waits_for_a_silent_broker_until_the_timeout() {
    let mut world = World::new();
    let line = world.line(2);
    join_mute(&mut world, line[0]);
    world.subscribe(line[1], 1, "s", "TRUE");
    let start = world.now;
    let first = world.publish(line[0], 1, event("x", 1));
    let reply = world.answer(line[0], 1, first);
    assert!(matches!(reply, Reply::Published(receipt) if !receipt.complete), "{reply:?}");
    let waited = world.now.since(start);
    assert!(waited >= world.config.publish_wait && waited < world.config.publish_wait + 2 * DELAY, "{waited:?}");
    // The second publication does not wait for the silent broker.
    let second = world.publish(line[0], 1, event("x", 2));
    assert!(matches!(world.reply(line[0], 1, second), Some(Reply::Published(receipt)) if !receipt.complete));
    world.run();
    assert_eq!(received(&world, line[1], 1), [1, 2]);
}

#[test]
fn limits_are_enforced_and_named_in_the_refusal() {
    let mut world = World::new();
    world.config.names_per_client = 3;
    world.config.waiting_publications = 2;
    world.config.clients = 2;
    let broker = world.start("b0");
    for number in 0..4 {
        let request = world.subscribe(broker, 1, &format!("s{number}"), "x = 1");
        let refused = matches!(world.reply(broker, 1, request), Some(Reply::Refused(Refusal::Limit { limit: 3, .. })));
        assert_eq!(refused, number == 3);
    }
    // Replacing a subscription does not count as a new name.
    let request = world.subscribe(broker, 1, "s0", "x = 2");
    assert!(matches!(world.reply(broker, 1, request), Some(Reply::InForce { .. })));
    assert_eq!(world.broker(broker).status_ext().problems, []);
    world.subscribe(broker, 2, "s", "x = 1");
    assert_eq!(world.broker(broker).status_ext().problems[0].kind, "client_limit");
    let request = world.subscribe(broker, 3, "s", "x = 1");
    assert!(matches!(world.reply(broker, 3, request), Some(Reply::Refused(Refusal::Limit { limit: 2, .. }))));
}

#[test]
fn long_filters_are_bounded_in_bytes_and_those_withdrawn_do_not_count() {
    let mut world = World::new();
    let broker = world.start("b0");
    let is_taken = |world: &mut World, client, number: usize| {
        let filter = format!("x = '{number}{}'", "x".repeat(16_000));
        let request = world.subscribe(broker, client, &format!("s{number}"), &filter);
        !matches!(world.reply(broker, client, request), Some(Reply::Refused(Refusal::Limit { .. })))
    };
    let taken = (0..3_000).take_while(|&number| is_taken(&mut world, 1, number)).count();
    assert!((2_100..2_160).contains(&taken), "{taken} of 16 kB, where 32 MiB may be");
    assert!(is_taken(&mut world, 1, 0), "one takes the place of another");
    assert!(is_taken(&mut world, 2, 0), "others have a bound of their own");
    world.unsubscribe(broker, 1, "s1");
    assert!(is_taken(&mut world, 1, taken) && !is_taken(&mut world, 1, taken + 1));
    world.disconnect(broker, 1);
    assert!(is_taken(&mut world, 1, taken + 1));
}

#[test]
fn transit_holds_no_interest_and_copies_are_disjoint() {
    let mut world = World::new();
    let line = world.line(4);
    world.await_publish(line[0], 1, event("warm", 0));
    for &broker in &line[1..] {
        world.await_subscribe(broker, 1, "s", "x > 0");
    }
    for &transit in &line[1..3] {
        let status = world.status(transit);
        assert!(status.brokers.iter().all(|it| it.interest == 0));
    }
    world.crossings.clear();
    world.publish(line[0], 1, event("x", 1));
    world.run();
    let distinct: BTreeSet<_> = world.crossings.iter().collect();
    assert_eq!((world.crossings.len(), distinct.len()), (3, 3));
}

#[test]
fn parked_events_find_the_new_path_and_are_lost_without_one() {
    let mut world = World::new();
    let line = world.line(3);
    world.await_publish(line[0], 1, event("warm", 0));
    world.await_subscribe(line[2], 1, "s", "x > 0");
    world.cut(line[1], line[2]);
    world.publish(line[0], 1, event("x", 1));
    world.link(line[0], line[2]);
    world.run();
    assert_eq!(received(&world, line[2], 1).len(), 1);
    world.cut(line[0], line[2]);
    let receipt = world.await_publish(line[0], 1, event("x", 2));
    assert!(matches!(receipt, Reply::Published(receipt) if receipt.destinations == 0), "{receipt:?}");
    world.advance(Duration::from_secs(2));
    let status = world.status(line[0]);
    assert_eq!((status.counters.lost_no_path, status.parked_events), (1, 0));
    assert_eq!(received(&world, line[2], 1).len(), 1);
}

#[test]
fn a_parked_copy_has_only_the_destinations_without_a_path() {
    let mut world = World::new();
    let line = world.line(3);
    world.await_publish(line[1], 1, event("warm", 0));
    for end in [line[0], line[2]] {
        world.await_subscribe(end, 1, "s", "x > 0");
    }
    world.cut(line[1], line[2]);
    world.crossings.clear();
    world.publish(line[1], 1, event("x", 1));
    assert_eq!(world.status(line[1]).parked_events, 1);
    world.link(line[1], line[2]);
    world.run();
    let copies = |end| world.crossings.iter().filter(|(_, to, _)| *to == end).count();
    assert_eq!([line[0], line[2]].map(copies), [1, 1]);
}

#[test]
fn destinations_count_towards_the_limit_for_parked_bytes() {
    let mut world = World::new();
    world.config.waiting_bytes = 64 << 10;
    let pair = world.line(2);
    let status = world.status(pair[1]);
    let (origin, link) = (pair[0], LinkId(status.links[0].link));
    // The destinations are unknown, and the events alone are far below the limit for parked bytes.
    let destinations: Vec<BrokerId> = (1..=2_000).map(BrokerId).collect();
    for sequence in 1..=10 {
        let id = EventId { origin, incarnation: 1, sequence };
        let event = event("x", 1).as_bytes().clone();
        let frame = EventFrame { hop_limit: 16, destinations: destinations.clone().into(), id, event };
        world.input(pair[1], Input::Event { link, frame });
    }
    let status = world.status(pair[1]);
    assert_eq!((status.parked_events, status.counters.lost_overflow), (4, 6 * 2_000));
    world.advance(Duration::from_secs(2));
    let status = world.status(pair[1]);
    assert_eq!((status.parked_events, status.counters.lost_no_path), (0, 4 * 2_000));
}

#[test]
fn the_scope_narrows_late() {
    let mut world = World::new();
    let line = world.line(2);
    world.publish(line[0], 1, event("x", 0));
    world.subscribe(line[1], 1, "s", "x > 0");
    world.run();
    let scope = |world: &mut World| world.status(line[0]).scope;
    assert_eq!(scope(&mut world), "anything");
    world.disconnect(line[0], 1);
    world.advance(Duration::from_secs(599));
    assert_eq!(scope(&mut world), "anything");
    world.advance(Duration::from_secs(2));
    assert_eq!(scope(&mut world), NO_PUBLISHERS);
    let status = world.status(line[1]);
    assert!(status.brokers.iter().all(|it| it.announced == 0));
}

#[test]
fn a_confirmed_subscription_at_a_new_broker_misses_no_event() {
    for publisher in 0..2 {
        let mut world = World::new();
        let line = world.line(2);
        let newcomer = world.start_as(identity("newcomer", 1), world.config.clone());
        world.link(newcomer, line[1]);
        world.input(newcomer, Input::PeersTried);
        let request = world.subscribe(newcomer, 1, "s", "x = 1");
        // Publish right after the reply, while the newcomer's link state may still be in flight to the publisher.
        world.answer(newcomer, 1, request);
        world.publish(line[publisher], 1, event("x", 1));
        world.advance(Duration::from_secs(10));
        assert_eq!(received(&world, newcomer, 1).len(), 1, "published at {publisher}");
        assert!(world.status(line[publisher]).complete);
    }
}

/// The client's filters are removed incrementally, so that other clients do not wait.
#[test]
fn a_disconnected_client_gets_no_events_and_leaves_no_state() {
    let mut world = World::new();
    let line = world.line(2);
    let count = 5_000;
    for number in 0..count {
        world.subscribe(line[0], 1, &format!("s{number}"), &format!("x >= {number}"));
    }
    world.run();
    world.disconnect(line[0], 1);
    assert!(world.status(line[0]).forest_nodes > count / 2, "all at once");
    world.publish(line[0], 2, event("x", count as i64));
    world.publish(line[1], 2, event("x", count as i64));
    world.run();
    assert!(received(&world, line[0], 1).is_empty());
    let status = world.status(line[0]);
    assert_eq!([status.forest_nodes, status.forest_roots, status.subscriptions], [0; 3]);
    assert!(world.status(line[1]).brokers.iter().all(|broker| broker.interest == 0));
}
