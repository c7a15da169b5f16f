//! An orderly stop, and the fixed costs of links.

use crate::support::{DELAY, SECOND, SETTLE_TIME, World, event, parse};
use enroute_broker::*;
use enroute_types::*;
use std::sync::Arc;
use std::time::Duration;

/// The next hop from one broker to another.
fn next_hop(world: &mut World, from: BrokerId, to: BrokerId) -> BrokerId {
    world.broker(from).route_to(to).expect("a route").0
}

/// `a` reaches `c` through `near`, or at a higher cost through `far`.
fn diamond() -> (World, [BrokerId; 4]) {
    let mut world = World::new();
    let [a, near, far, c] = ["a", "near", "far", "c"].map(|name| world.start(name));
    for (middle, cost) in [(near, 1), (far, 500)] {
        world.link_with_cost(a, middle, cost);
        world.link_with_cost(c, middle, cost);
    }
    world.run();
    (world, [a, near, far, c])
}

/// Lets a broker leave while another publishes every millisecond. Returns the time that it took.
fn leave(world: &mut World, broker: BrokerId, publisher: BrokerId, published: &mut i64) -> Duration {
    let began = world.now;
    world.input(broker, Input::Leaving);
    while !world.broker(broker).has_left() {
        *published += 1;
        world.publish(publisher, 1, event("x", *published));
        world.advance(Duration::from_millis(1));
    }
    world.kill(broker);
    world.now.since(began)
}

#[test]
fn a_leaving_broker_is_bypassed_and_leaves_no_subscription_behind() {
    let (mut world, [a, near, far, c]) = diamond();
    world.await_subscribe(c, 1, "s", "x > 0");
    world.await_subscribe(near, 1, "s", "x > 0");
    world.await_publish(a, 1, event("x", 1));
    world.run();
    world.disconnect(near, 1);
    let mut published = 1;
    assert!(leave(&mut world, near, a, &mut published) < 4 * SECOND);
    assert_eq!(next_hop(&mut world, a, c), far);
    world.await_publish(a, 1, event("x", published + 1));
    world.advance(120 * SECOND);
    let mut values = world.values(c, 1);
    values.sort_unstable();
    assert_eq!(values, Vec::from_iter(1..=published + 1));
    assert_eq!(world.status(a).counters.lost_no_path, 0);
}

#[test]
fn a_leaving_broker_waits_for_the_events_that_its_withdrawal_has_overtaken() {
    let mut world = World::new();
    let line = world.line(3);
    world.await_subscribe(line[2], 1, "s", "x > 0");
    world.await_publish(line[0], 1, event("x", 1));
    world.slow_down(line[0], line[1], 1_000, 2 * DELAY);
    for x in 2..2_000 {
        world.publish(line[0], 1, event("x", x));
    }
    world.disconnect(line[2], 1);
    leave(&mut world, line[2], line[0], &mut 0);
    world.advance(120 * SECOND);
    assert_eq!(world.status(line[1]).counters.lost_no_path, 0);
}

#[test]
fn the_subscriptions_of_a_leaf_whose_link_is_still_draining_are_withdrawn() {
    let mut world = World::new();
    let (line, leaf) = (world.line(2), world.start_leaf("leaf"));
    world.attach(leaf, line[1]);
    world.await_subscribe(leaf, 1, "s", "x > 0");
    world.await_publish(line[0], 1, event("x", 1));
    leave(&mut world, line[1], line[0], &mut 1);
    world.await_publish(line[0], 1, event("x", 1));
    world.advance(120 * SECOND);
    assert_eq!(world.status(line[0]).counters.lost_no_path, 0);
}

#[test]
fn a_broker_on_the_only_path_leaves_after_five_seconds() {
    let mut world = World::new();
    let line = world.line(3);
    world.await_subscribe(line[2], 1, "s", "x > 0");
    world.await_publish(line[0], 1, event("x", 1));
    assert_eq!(leave(&mut world, line[1], line[0], &mut 1).as_secs(), 5);
}

#[test]
fn a_subscription_does_not_wait_for_a_publisher_that_has_left() {
    let (mut world, [a, near, ..]) = diamond();
    world.advertise(near, "x > 0");
    world.run();
    leave(&mut world, near, a, &mut 0);
    world.advance(10 * DELAY);
    let began = world.now;
    world.await_subscribe(a, 2, "s", "x > 0");
    assert!(world.now.since(began) < SECOND, "{:?}", world.now.since(began));
}

#[test]
fn a_leaving_broker_keeps_its_routes_whichever_end_lists_a_fixed_cost() {
    for is_own in [true, false] {
        let (mut world, [a, near, far, c]) = diamond();
        let [end, peer] = if is_own { [a, near] } else { [near, a] };
        world.input(end, Input::FixedCosts([(peer, 2_000)].into()));
        world.advance(5 * SECOND);
        world.input(a, Input::Leaving);
        for _ in 0..100 {
            assert_eq!([next_hop(&mut world, a, c), next_hop(&mut world, c, a)], [far; 2], "{is_own}");
            world.advance(2 * DELAY);
        }
    }
}

#[test]
fn the_fixed_costs_of_its_neighbours_do_not_prolong_the_stop_of_a_broker() {
    for middle in ["a", "b", "c"] {
        let mut world = World::new();
        let ends = ["left", "right"].map(|name| world.start(name));
        let middle = world.start(middle);
        for end in ends {
            world.link(end, middle);
            world.input(end, Input::FixedCosts([(middle, MAX_FIXED_COST)].into()));
        }
        world.advance(SETTLE_TIME);
        world.input(middle, Input::Leaving);
        world.advance(SECOND);
        assert!(world.broker(middle).has_left());
    }
}

#[test]
fn a_leaving_broker_keeps_its_routes_to_another_region_while_other_routes_avoid_it() {
    // The ids decide which end of a link lists its surcharge, and which link is active.
    for names in [["a", "b", "c", "d"], ["c", "d", "a", "b"], ["a", "c", "d", "b"], ["d", "b", "c", "a"]] {
        for leaver in 0..4 {
            let mut world = World::new();
            let brokers = [0, 1, 2, 3].map(|place| {
                world.config.placement.region = Some(["eu", "us"][place / 2].into());
                world.start(names[place])
            });
            for (a, b, cost) in [(0, 1, 1), (2, 3, 9), (0, 2, 20), (1, 3, 21), (0, 3, 22), (1, 2, 23)] {
                world.link_with_cost(brokers[a], brokers[b], cost);
            }
            world.advance(SETTLE_TIME);
            let leaver = brokers[leaver];
            let others = Vec::from_iter(brokers.into_iter().filter(|it| *it != leaver));
            let routes = |world: &mut World| Vec::from_iter(others.iter().map(|to| next_hop(world, leaver, *to)));
            let before = routes(&mut world);
            world.input(leaver, Input::Leaving);
            world.advance(4 * SECOND);
            assert_eq!(routes(&mut world), before, "{names:?}");
            for (from, to) in others.iter().flat_map(|from| others.iter().map(move |to| (*from, *to))) {
                assert!(from == to || next_hop(&mut world, from, to) != leaver, "{names:?}");
            }
        }
    }
}

/// A line whose first broker begins to leave while its reliable events need about ten seconds to cross the last link.
fn leaving_with_a_backlog() -> (World, Vec<BrokerId>) {
    let mut world = World::new();
    let line = world.line(3);
    world.await_subscribe(line[2], 1, "s", "x > 0");
    world.publish_in(Mode::Reliable, line[0], 1);
    world.advance(SETTLE_TIME);
    world.slow_down(line[1], line[2], 16, 2 * DELAY);
    for x in 2..=300 {
        world.publish_in(Mode::Reliable, line[0], x);
    }
    world.start_recording();
    world.input(line[0], Input::Leaving);
    (world, line)
}

#[test]
fn a_leaving_broker_waits_until_its_reliable_events_are_acknowledged() {
    let (mut world, line) = leaving_with_a_backlog();
    world.advance(6 * SECOND);
    world.drop_frames_in_flight();
    let has_left = (0..600).any(|_| {
        world.advance(SECOND / 10);
        world.broker(line[0]).has_left()
    });
    world.stop(line[0]);
    assert!(has_left && !world.take_recording().contains("not acknowledged"));
    assert_eq!(world.values(line[2], 1), Vec::from_iter(1..=300));
}

#[test]
fn a_broker_that_stops_before_its_reliable_events_are_acknowledged_names_the_reader() {
    let (mut world, line) = leaving_with_a_backlog();
    world.advance(SECOND);
    world.stop(line[0]);
    assert!(world.take_recording().contains(&format!("broker {} has not acknowledged", line[2])));
}

#[test]
fn a_leaving_broker_does_not_wait_for_an_unreachable_reader() {
    let (mut world, line) = leaving_with_a_backlog();
    world.cut(line[1], line[2]);
    world.advance(SECOND);
    assert!(world.broker(line[0]).has_left());
}

#[test]
fn a_fixed_cost_moves_the_routes_of_both_directions_until_it_is_removed() {
    let (mut world, [a, near, far, c]) = diamond();
    for (costs, expected) in [(vec![(near, 2_000)], far), (vec![], near)] {
        world.input(a, Input::FixedCosts(costs.into_iter().collect()));
        world.advance(5 * SECOND);
        assert_eq!([next_hop(&mut world, a, c), next_hop(&mut world, c, a)], [expected; 2]);
    }
}

#[test]
fn the_highest_fixed_cost_draws_no_traffic_through_a_restricted_broker() {
    let (mut world, [a, near, far, c]) = diamond();
    let bound = Arc::new(Bound { publish: parse("x = 1"), subscribe: parse("x = 1") });
    for broker in [a, near, far, c] {
        world.input(broker, Input::Bound { broker: near, bound: Some(bound.clone()) });
    }
    for broker in [a, c] {
        world.input(broker, Input::FixedCosts([(far, MAX_FIXED_COST)].into()));
    }
    world.advance(5 * SECOND);
    assert_eq!(next_hop(&mut world, a, c), far);
}

#[test]
fn a_fixed_cost_does_not_delay_the_repetition_of_a_lost_event() {
    let recovery_time = |cost: u32| {
        let mut world = World::new();
        let line = world.line(2);
        world.input(line[0], Input::FixedCosts([(line[1], cost)].into()));
        world.await_subscribe(line[1], 1, "s", "x > 0");
        world.publish_in(Mode::Reliable, line[0], 1);
        world.advance(10 * SECOND);
        world.publish_in(Mode::Reliable, line[0], 2);
        world.drop_frames_in_flight();
        (1..600).find(|_| {
            world.advance(SECOND / 10);
            world.values(line[1], 1) == [1, 2]
        })
    };
    assert!(recovery_time(1).is_some_and(|tenths| tenths > 1));
    assert_eq!(recovery_time(MAX_FIXED_COST), recovery_time(1));
}
