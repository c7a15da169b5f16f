//! A restricted broker that ignores its restriction, among brokers that enforce it.

use crate::streams::durable::replay;
use crate::support::{HOUR, SETTLE_TIME, World, durable_subscription, event, parse};
use enroute_broker::*;
use enroute_types::*;
use std::sync::Arc;
use std::time::Duration;

const MODES: [Mode; 3] = [Mode::BestEffort, Mode::Reliable, Mode::Durable];

/// Makes all other brokers enforce these publish and subscribe filters for `broker`.
fn bind(world: &mut World, broker: BrokerId, [publish, subscribe]: [&str; 2]) {
    let bound = Arc::new(Bound { publish: parse(publish), subscribe: parse(subscribe) });
    let others: Vec<BrokerId> = world.brokers.keys().copied().filter(|other| *other != broker).collect();
    for other in others {
        world.input(other, Input::Bound { broker, bound: Some(bound.clone()) });
    }
}

/// Three brokers in a line, each with a subscriber to all events. The last one may publish values up to 9 and receive
/// 10 to 19, but ignores that restriction.
fn line() -> (World, [BrokerId; 3]) {
    let mut world = World::new();
    let line = ["b0", "b1", "liar"].map(|name| world.start_with_log(name));
    bind(&mut world, line[2], ["x < 10", "x >= 10 AND x < 20"]);
    for pair in line.windows(2) {
        world.link(pair[0], pair[1]);
    }
    world.advance(SETTLE_TIME);
    for broker in line {
        world.await_subscribe(broker, 1, "all", "TRUE");
        let durable = durable_subscription("all", "TRUE");
        world.await_command(broker, 2, durable);
    }
    (world, line)
}

fn publish(world: &mut World, broker: BrokerId, mode: Mode, values: &[i64]) {
    for &value in values {
        world.publish_in(mode, broker, value);
    }
    world.advance(SETTLE_TIME);
}

/// The values delivered to a broker's plain subscription and to its durable one.
fn received(world: &World, broker: BrokerId) -> [Vec<i64>; 2] {
    [world.values(broker, 1), world.consumed(broker, 2)]
}

/// Asserts that no broker fetches events or sends reminders any more.
fn assert_converged(world: &mut World) {
    let before = world.crossings.len();
    world.advance(10 * SETTLE_TIME);
    assert_eq!(world.crossings.len(), before);
    for broker in world.brokers.keys().copied().collect::<Vec<_>>() {
        let reliable = world.status(broker).reliable;
        assert_eq!((reliable.asking, reliable.behind), (0, 0), "{reliable:?}");
    }
}

#[test]
fn a_restricted_broker_receives_only_permitted_events() {
    for mode in MODES {
        let (mut world, line) = line();
        publish(&mut world, line[0], mode, &[5, 15, 25, 16, 26]);
        assert_eq!(received(&world, line[1]), [[5, 15, 25, 16, 26]; 2], "{mode:?}");
        assert_eq!(received(&world, line[2]), [[15, 16]; 2], "{mode:?}");
        assert_converged(&mut world);
    }
}

#[test]
fn only_permitted_events_of_a_restricted_broker_are_delivered() {
    for mode in MODES {
        let (mut world, line) = line();
        publish(&mut world, line[2], mode, &[5, 15, 6, 16, 25]);
        for honest in [line[0], line[1]] {
            assert_eq!(received(&world, honest), [[5, 6]; 2], "{mode:?}");
            assert_eq!(world.status(honest).counters.not_permitted, 3, "{mode:?}");
        }
        assert_eq!(received(&world, line[2]), [[5, 15, 6, 16, 25]; 2], "its own clients are its own affair");
        assert_converged(&mut world);
    }
}

#[test]
fn restrictions_apply_to_replays() {
    let (mut world, line) = line();
    for broker in line {
        publish(&mut world, broker, Mode::Durable, &[5, 15, 25]);
    }
    for (broker, expected) in [(line[1], vec![5, 5, 5, 15, 15, 25, 25]), (line[2], vec![5, 15, 15, 15, 25])] {
        replay(&mut world, broker, 7, HOUR, vec![]);
        world.advance(SETTLE_TIME);
        let mut past = world.consumed(broker, 7);
        past.sort_unstable();
        assert_eq!(past, expected);
        assert_eq!(world.inboxes[&(broker, ClientId(7))].caught_up.len(), 1);
    }
    assert_converged(&mut world);
}

#[test]
fn restrictions_apply_to_groups() {
    let (mut world, line) = line();
    for broker in line {
        let sharing = MemberOptions { at_once: 100, by: None };
        let join = Command::Join { name: "jobs".into(), filter: parse("TRUE"), sharing };
        world.await_command(broker, 3, join);
    }
    publish(&mut world, line[0], Mode::BestEffort, &[15, 25, 16, 26, 17, 27, 18, 28, 19, 29]);
    let shares = line.map(|broker| world.consumed(broker, 3));
    assert_eq!(shares.iter().map(Vec::len).sum::<usize>(), 10);
    assert!(!shares[2].is_empty() && shares[2].iter().all(|value| *value < 20), "{shares:?}");
    publish(&mut world, line[2], Mode::BestEffort, &[5, 15, 25, 35, 45, 55, 65, 75]);
    for (broker, before) in [line[0], line[1]].into_iter().zip(shares) {
        assert!(world.consumed(broker, 3)[before.len()..].iter().all(|value| *value < 10));
    }
}

#[test]
fn restrictions_apply_to_requests() {
    let (mut world, line) = line();
    world.publish_as(line[2], 4, Purpose::Request(0x7000_0000_0000_0007), event("x", 15));
    world.advance(Duration::from_millis(200));
    assert_eq!([line[0], line[1]].map(|broker| received(&world, broker)[0].len()), [0, 0]);
    // The local subscriber may still reply. After that, the requester learns that no more replies follow.
    let (id, ..) = world.deliveries(line[2], 1)[0];
    world.publish_as(line[2], 1, Purpose::Answer(id), event("y", 1));
    world.unsubscribe(line[2], 2, "all");
    world.advance(SETTLE_TIME);
    assert!(!world.inboxes[&(line[2], ClientId(4))].answers.is_empty());
}

#[test]
fn a_restriction_shows_in_traces_and_can_be_lifted() {
    let (mut world, line) = line();
    let trace = world.trace(line[0], 5);
    let verdict = &trace.brokers.iter().find(|it| it.id == line[2].to_string()).expect("it is listed").verdict;
    assert!(!verdict.wants && verdict.filter.as_deref() == Some("x >= 10 AND x < 20"), "{verdict:?}");
    for honest in [line[0], line[1]] {
        world.input(honest, Input::Bound { broker: line[2], bound: None });
    }
    publish(&mut world, line[0], Mode::BestEffort, &[5]);
    publish(&mut world, line[2], Mode::BestEffort, &[25]);
    assert_eq!(line.map(|broker| received(&world, broker)[0].clone()), [[5, 25]; 3]);
}

#[test]
fn routes_avoid_a_restricted_broker_if_possible() {
    let mut world = World::new();
    let square = ["a", "bound", "c", "d"].map(|name| world.start(name));
    let [a, bound, c, d] = square;
    for (from, to) in [(a, bound), (bound, c)] {
        world.link(from, to);
    }
    // This path costs more, but wins once the other one leads through a restricted broker.
    world.link_with_cost(c, d, 100);
    world.link_with_cost(d, a, 100);
    world.advance(SETTLE_TIME);
    world.await_subscribe(c, 1, "all", "TRUE");
    let way = |world: &mut World| {
        world.crossings.clear();
        publish(world, a, Mode::BestEffort, &[1]);
        world.crossings.iter().map(|(_, to, _)| *to).collect::<Vec<_>>()
    };
    assert_eq!(way(&mut world), [bound, c]);
    bind(&mut world, bound, ["TRUE", "FALSE"]);
    world.advance(SETTLE_TIME);
    assert_eq!(way(&mut world), [d, c]);
    world.kill(d);
    world.advance(SETTLE_TIME);
    assert_eq!(way(&mut world), [bound, c]);
}
