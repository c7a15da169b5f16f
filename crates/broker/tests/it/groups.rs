//! Queue groups in fixed scenarios. `netsim explore` covers random ones.

use crate::support::{Inbox, SECOND, World, event, parse, with_leaves};
use enroute_broker::*;
use enroute_filter::{Event, Filter};
use enroute_types::*;
use std::collections::BTreeMap;
use std::time::Duration;

/// The values delivered to each member, in order.
fn values_by_member(world: &World) -> BTreeMap<u64, Vec<i64>> {
    let members = world.inboxes.iter().filter(|(_, inbox)| !inbox.durable.is_empty());
    members.map(|(&(broker, client), _)| (client.0, world.consumed(broker, client.0))).collect()
}

/// Makes all members acknowledge their deliveries.
fn acknowledge(world: &mut World) {
    let all = |(key, inbox): (&(BrokerId, ClientId), &Inbox)| {
        inbox.durable.iter().rev().take(16).map(|(at, _)| (*key, *at)).collect::<Vec<_>>()
    };
    let all: Vec<_> = world.inboxes.iter().flat_map(all).collect();
    for ((broker, client), upto) in all {
        world.command(broker, client.0, Command::Acknowledge { name: "jobs".into(), upto });
    }
}

/// Publishes these numbers while the members keep acknowledging.
fn work(world: &mut World, broker: BrokerId, numbers: std::ops::RangeInclusive<i64>) {
    for number in numbers {
        world.publish(broker, 100, event("x", number));
        world.advance(Duration::from_millis(5));
        acknowledge(world);
    }
    for _ in 0..20 {
        world.advance(SECOND);
        acknowledge(world);
    }
}

/// Asserts that each number was delivered to exactly one member.
fn assert_each_once(world: &World, numbers: std::ops::RangeInclusive<i64>) {
    let mut all: Vec<i64> = values_by_member(world).into_values().flatten().collect();
    all.sort_unstable();
    assert_eq!(all, numbers.collect::<Vec<_>>());
}

#[test]
fn each_event_goes_to_one_member_across_brokers() {
    let mut world = World::new();
    let line = world.line(4);
    for (client, broker) in [(1, line[0]), (2, line[2]), (3, line[2]), (4, line[3])] {
        world.join(broker, client, 16, None);
    }
    world.await_subscribe(line[3], 9, "all", "x > 0");
    work(&mut world, line[1], 1..=400);
    assert_each_once(&world, 1..=400);
    let each: Vec<usize> = values_by_member(&world).values().map(Vec::len).collect();
    assert!(each.iter().all(|count| (95..=105).contains(count)), "{each:?}");
    assert_eq!(world.deliveries(line[3], 9).len(), 400, "who is in no group gets all");
    let status = world.status(line[2]);
    let group = &status.groups[0];
    assert_eq!((group.members, group.in_hand, status.counters.lost_shares), (2, 0, 0));
    let here: usize = each[..].iter().take(2).sum();
    assert!(group.done.abs_diff(here as u64) <= 20, "{} done, of {each:?}", group.done);
}

#[test]
fn near_members_are_preferred_and_far_ones_get_the_overflow() {
    let mut world = World::new();
    let [near, here, far] = ["near", "here", "far"].map(|name| world.start(name));
    world.link_with_cost(here, near, 2);
    world.link_with_cost(here, far, 64);
    world.run();
    world.join(near, 1, 4, None);
    world.join(far, 2, 4, None);
    work(&mut world, here, 1..=20);
    assert_eq!(values_by_member(&world), [(1, (1..=20).collect())].into());
    // The near member stops acknowledging.
    for number in 21..=30 {
        world.publish(here, 100, event("x", number));
    }
    world.advance(SECOND);
    assert_eq!(values_by_member(&world).values().map(Vec::len).collect::<Vec<_>>(), [24, 4]);
    work(&mut world, here, 31..=31);
    assert_each_once(&world, 1..=31);
}

#[test]
fn unacknowledged_events_are_reassigned_after_a_leave_but_not_after_a_disconnect() {
    let mut world = World::new();
    let line = world.line(2);
    world.join(line[0], 1, 4, None);
    for number in 1..=6 {
        world.publish(line[1], 100, event("x", number));
    }
    world.advance(Duration::from_millis(50));
    assert_eq!(values_by_member(&world)[&1], [1, 2, 3, 4]);
    world.join(line[1], 2, 16, None);
    world.unsubscribe(line[0], 1, "jobs");
    work(&mut world, line[1], 7..=7);
    let mut second = values_by_member(&world)[&2].clone();
    second.sort_unstable();
    assert_eq!(second, (1..=7).collect::<Vec<_>>());

    world.publish(line[1], 100, event("x", 8));
    world.advance(Duration::from_millis(50));
    world.disconnect(line[1], 2);
    world.join(line[0], 3, 16, None);
    work(&mut world, line[1], 9..=9);
    assert_eq!(values_by_member(&world)[&3], [9]);
    assert_eq!(world.status(line[1]).counters.lost_with_member, 1);
}

#[test]
fn the_queue_of_a_sole_member_moves_to_its_successor_at_any_broker() {
    let mut world = World::new();
    let line = world.line(3);
    for (client, next) in [(1, line[2]), (2, line[0]), (3, line[1])] {
        let last = world.inboxes.keys().find(|(_, member)| member.0 == client - 1).copied();
        if client == 1 {
            world.join(next, client, 4, None);
            for number in 1..=20 {
                world.publish(line[1], 100, event("x", number));
            }
            world.advance(SECOND);
            continue;
        }
        let (broker, member) = last.expect("it has joined");
        world.unsubscribe(broker, member.0, "jobs");
        world.advance(SECOND);
        world.join(next, client, 4, None);
        world.advance(Duration::from_millis(100));
        assert_eq!(values_by_member(&world)[&client].len(), 4, "member {client} begins at once");
    }
    work(&mut world, line[1], 21..=21);
    let mut last = values_by_member(&world)[&3].clone();
    last.sort_unstable();
    assert_eq!(last, (1..=21).collect::<Vec<_>>());
}

#[test]
fn a_returning_publisher_learns_the_current_members() {
    let mut world = World::new();
    let line = world.line(3);
    world.join(line[2], 1, 16, None);
    work(&mut world, line[0], 1..=1);
    // Without publishers, the broker drops the interest of the others.
    world.disconnect(line[0], 100);
    world.advance(Duration::from_secs(600));
    assert_eq!(world.status(line[0]).scope, NO_PUBLISHERS);
    work(&mut world, line[0], 2..=2);
    world.unsubscribe(line[2], 1, "jobs");
    world.join(line[1], 2, 16, None);
    world.crossings.clear();
    work(&mut world, line[0], 3..=20);
    assert_eq!(values_by_member(&world)[&2], (3..=20).collect::<Vec<_>>());
    assert!(world.crossings.iter().all(|(_, to, _)| *to != line[2]), "that broker has no subscriptions");
}

#[test]
fn members_at_leaf_brokers_get_an_equal_share() {
    let (mut world, [left, a, b, right, below]) = with_leaves();
    for (client, broker) in (1..).zip([left, a, right, below, below]) {
        world.join(broker, client, 16, None);
    }
    work(&mut world, b, 1..=200);
    work(&mut world, left, 201..=400);
    work(&mut world, below, 401..=500);
    assert_each_once(&world, 1..=500);
    let each: Vec<usize> = values_by_member(&world).values().map(Vec::len).collect();
    assert!(each.iter().all(|count| (90..=110).contains(count)), "{each:?}");
}

#[test]
fn the_events_of_one_key_go_to_one_member_in_order() {
    let mut world = World::new();
    let line = world.line(3);
    for (client, broker) in (1..).zip([line[0], line[1], line[1], line[2]]) {
        world.join(broker, client, 2, Some("key"));
    }
    for number in 1..=400 {
        world.publish(line[0], 100, keyed_event(number));
        if number % 4 == 0 {
            world.advance(Duration::from_millis(20));
            acknowledge(&mut world);
        }
    }
    for _ in 0..200 {
        world.advance(Duration::from_millis(100));
        acknowledge(&mut world);
    }
    assert_each_once(&world, 1..=400);
    let mut owners: BTreeMap<i64, u64> = BTreeMap::new();
    for (client, numbers) in values_by_member(&world) {
        for key in 0..20 {
            let of_key: Vec<i64> = numbers.iter().copied().filter(|number| number % 20 == key).collect();
            assert!(of_key.is_sorted(), "{of_key:?}");
            if !of_key.is_empty() {
                assert_eq!(owners.insert(key, client), None, "two members have key {key}");
            }
        }
    }
    assert_eq!(values_by_member(&world).len(), 4, "each has some keys");
}

#[test]
fn a_group_answers_a_request_once() {
    let mut world = World::new();
    let line = world.line(3);
    for (client, broker) in (1..).zip([line[0], line[2], line[2]]) {
        world.join(broker, client, 16, None);
    }
    world.publish(line[1], 100, event("z", 0));
    world.advance(SECOND);
    world.publish_as(line[1], 100, Purpose::Request(7), event("x", 5));
    world.advance(SECOND);
    assert_each_once(&world, 5..=5);
    let (&(broker, client), inbox) = world.inboxes.iter().find(|(_, inbox)| !inbox.durable.is_empty()).unwrap();
    let id = inbox.durable[0].1.id;
    world.publish_as(broker, client.0, Purpose::Answer(id), event("y", 6));
    world.advance(SECOND);
    let answers = &world.inboxes[&(line[1], ClientId(100))].answers;
    assert_eq!(answers[..], [(7, Some(event("y", 6))), (7, None)]);
}

#[test]
fn clients_cannot_use_the_reserved_group_marker() {
    let mut world = World::new();
    let broker = world.start("a");
    let filter = parse("`\u{1}group\u{1}e5\u{1}1\u{1}\u{1}jobs` is not null");
    assert_eq!(
        world.await_command(broker, 1, Command::Subscribe { name: "s".into(), filter }),
        Reply::Refused(Refusal::Reserved)
    );
    let (filter, sharing) = (Filter::always(), MemberOptions::default());
    assert_eq!(
        world.await_command(broker, 1, Command::Join { name: "a\u{1}b".into(), filter, sharing }),
        Reply::Refused(Refusal::Reserved)
    );
}

fn keyed_event(number: i64) -> Event {
    Event::builder().attribute("x", number).attribute("key", number % 20).build().unwrap()
}

/// Repeatedly acknowledges all deliveries of these members, so that they drain their queues.
fn drain(world: &mut World, members: &[(BrokerId, u64)], acknowledged: &mut BTreeMap<u64, usize>) {
    for _ in 0..30 {
        for &(broker, client) in members {
            let done = acknowledged.entry(client).or_default();
            let Some(inbox) = world.inboxes.get(&(broker, ClientId(client))) else { continue };
            let positions: Vec<_> = inbox.durable[*done..].iter().map(|(at, _)| *at).collect();
            *done += positions.len();
            for upto in positions {
                world.command(broker, client, Command::Acknowledge { name: "jobs".into(), upto });
            }
        }
        world.advance(Duration::from_millis(50));
    }
}

/// Two core brokers, a leaf below each, and a leaf below the second leaf.
fn tree() -> (World, Vec<BrokerId>) {
    let mut world = World::new();
    let mut brokers = world.line(2);
    for (name, parent) in [("left", 0), ("right", 1), ("below", 3)] {
        let leaf = world.start_leaf(name);
        world.attach(leaf, brokers[parent]);
        world.advance(SECOND);
        brokers.push(leaf);
    }
    (world, brokers)
}

fn assert_in_key_order(numbers: &[i64], case: &str) {
    for key in 0..20 {
        let of_key: Vec<i64> = numbers.iter().copied().filter(|number| number % 20 == key).collect();
        assert!(of_key.is_sorted(), "{case}: {of_key:?}");
    }
}

#[test]
fn a_replacement_gets_each_key_in_order_wherever_the_two_members_are() {
    let placements = (0..5).flat_map(|old| (0..5).map(move |new| (old, new)));
    // The longer stall exceeds the time for which a broker queues assignments.
    for ((old, new), stall) in placements.flat_map(|placement| [(placement, 0), (placement, 6)]) {
        let case = format!("from broker {old} to broker {new} after {stall} s");
        let (mut world, brokers) = tree();
        let (publisher, old, new) = (brokers[0], brokers[old], brokers[new]);
        let mut acknowledged = BTreeMap::new();
        world.join(old, 1, 16, Some("key"));
        for number in 1..=60 {
            world.publish(publisher, 100, keyed_event(number));
        }
        world.advance(Duration::from_millis(50));
        world.join(new, 2, 16, Some("key"));
        for number in 61..=120 {
            world.publish(publisher, 100, keyed_event(number));
        }
        drain(&mut world, &[(new, 2)], &mut acknowledged);
        world.advance(SECOND * stall);
        world.unsubscribe(old, 1, "jobs");
        // These events are in flight while the earlier ones are returned.
        for number in 121..=160 {
            world.publish(publisher, 100, keyed_event(number));
        }
        drain(&mut world, &[(new, 2)], &mut acknowledged);
        let mut numbers = values_by_member(&world).remove(&2).unwrap_or_default();
        assert_in_key_order(&numbers, &case);
        numbers.sort_unstable();
        assert_eq!(numbers, (1..=160).collect::<Vec<_>>(), "{case}");
    }
}

#[test]
fn a_key_moves_when_its_member_has_drained_it_or_has_stalled_for_too_long() {
    for (new, is_stalled) in [(0, false), (1, false), (2, false), (0, true), (1, true)] {
        let (mut world, brokers) = tree();
        let (publisher, old, new) = (brokers[0], brokers[1], brokers[new]);
        let mut acknowledged = BTreeMap::new();
        world.join(old, 1, 64, Some("key"));
        // The first member holds the keys 0 to 9.
        for number in 20..30 {
            world.publish(publisher, 100, keyed_event(number));
        }
        world.advance(Duration::from_millis(50));
        world.join(new, 2, 64, Some("key"));
        for number in 40..60 {
            world.publish(publisher, 100, keyed_event(number));
        }
        world.advance(SECOND);
        let early = values_by_member(&world).remove(&2).unwrap_or_default();
        assert!(!early.is_empty() && early.iter().all(|number| number % 20 >= 10), "{early:?}");
        match is_stalled {
            true => world.advance(SECOND * 31),
            false => drain(&mut world, &[(old, 1)], &mut acknowledged),
        }
        assert!(values_by_member(&world)[&2].iter().any(|number| number % 20 < 10), "no key has moved");
        assert_eq!(values_by_member(&world).values().map(Vec::len).sum::<usize>(), 30);
    }
}

#[test]
fn keyed_events_that_no_member_takes_are_counted_as_lost() {
    let mut world = World::new();
    let line = world.line(2);
    world.join(line[1], 1, 1, Some("key"));
    for number in 1..=5 {
        world.publish(line[0], 100, keyed_event(number * 20));
    }
    world.advance(SECOND * 10);
    let waiting = |world: &mut World| -> u64 {
        line.iter().flat_map(|broker| world.status(*broker).groups).map(|group| group.waiting).sum()
    };
    assert_eq!(waiting(&mut world), 4);
    world.advance(SECOND * 60);
    assert_eq!((waiting(&mut world), world.status(line[0]).counters.lost_shares), (0, 4));
}
