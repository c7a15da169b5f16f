//! The limit on the memory of other brokers' filters, and the filters that a change of scope transfers.

use crate::support::{DELAY, SECOND, World, event, parse};
use enroute_broker::*;
use enroute_types::*;

fn with_filters(count: i64, limit: Option<usize>) -> (World, [BrokerId; 2]) {
    with_publisher(Role::Core, count, limit)
}

/// A publisher with a limit, and a broker with one subscription for each even `x` below twice a number.
fn with_publisher(role: Role, count: i64, limit: Option<usize>) -> (World, [BrokerId; 2]) {
    let mut world = World::new();
    let holder = world.start("holder");
    world.config.remote_filter_bytes = limit;
    let publisher = if role == Role::Leaf { world.start_leaf("publisher") } else { world.start("publisher") };
    if role == Role::Leaf {
        world.attach(publisher, holder)
    } else {
        world.link(publisher, holder)
    }
    for x in (0..count).map(|number| 2 * number) {
        world.subscribe(holder, 1, &format!("s{x}"), &format!("x = {x} AND kind IS NULL"));
    }
    world.run();
    (world, [publisher, holder])
}

fn filters_sent(transcript: &str) -> usize {
    transcript.lines().filter(|line| line.contains("interest")).map(|line| line.matches("x = ").count()).sum()
}

#[test]
fn a_summary_loses_no_event_and_ends_only_when_there_is_room() {
    for role in [Role::Core, Role::Leaf] {
        let (mut world, [publisher, holder]) = with_publisher(role, 200, Some(20_000));
        for x in 0..400 {
            world.await_publish(publisher, 1, event("x", x));
        }
        world.run();
        assert_eq!(world.values(holder, 1), Vec::from_iter((0..400).step_by(2)));
        let status = world.broker(publisher).status_ext();
        assert!(status.summarised_brokers == 1 && status.remote_filter_bytes <= 20_000, "{status:?}");

        world.start_recording();
        world.await_subscribe(holder, 2, "new", "y = 1");
        world.await_publish(publisher, 1, event("y", 1));
        world.advance(600 * SECOND);
        assert_eq!((world.deliveries(holder, 2).len(), filters_sent(&world.take_recording())), (1, 0));

        for x in (4..400).step_by(2) {
            world.unsubscribe(holder, 1, &format!("s{x}"));
        }
        world.advance(10 * SECOND);
        assert_eq!(world.broker(publisher).status_ext().summarised_brokers, 0);
        assert_eq!([2, 3].map(|x| world.interested(publisher, x)), [Interested::Yes, Interested::No]);
    }
}

#[test]
fn a_queue_group_of_a_summarised_broker_gets_each_event_once() {
    let (mut world, [publisher, holder]) = with_filters(200, Some(20_000));
    world.join(holder, 2, 100, None);
    for x in 1..=50 {
        world.await_publish(publisher, 1, event("x", x));
    }
    world.advance(SECOND);
    assert_eq!(world.broker(publisher).status_ext().summarised_brokers, 1);
    assert_eq!(world.consumed(holder, 2), Vec::from_iter(1..=50));
}

#[test]
fn a_change_of_scope_sends_only_the_difference() {
    for role in [Role::Core, Role::Leaf] {
        let (mut world, [publisher, holder]) = with_publisher(role, 200, None);
        let mut change = |advertise: &str| {
            world.start_recording();
            world.advertise(publisher, advertise);
            world.advance(SECOND);
            filters_sent(&world.take_recording())
        };
        assert_eq!(["x < 300", "x = 1001", "x >= 300 AND x < 310"].map(&mut change), [150, 0, 5]);
        world.await_publish(publisher, 1, event("x", 308));
        world.run();
        assert_eq!(world.values(holder, 1), [308]);
    }
}

#[test]
fn a_new_advertisement_delays_no_event_of_an_earlier_one() {
    for mode in [Mode::BestEffort, Mode::Reliable] {
        let (mut world, [publisher, holder]) = with_filters(20, None);
        world.advertise(publisher, "x >= 0");
        world.publish_in(mode, publisher, 0);
        world.advance(SECOND);
        world.advertise(publisher, "y >= 0");
        for (count, x) in (2..).zip([2, 4, 6, 8]) {
            world.publish_as(publisher, 1, Purpose::Event(mode), event("x", x));
            world.advance(DELAY);
            assert_eq!(world.values(holder, 1).len(), count, "{mode:?}");
        }
    }
}

#[test]
fn a_large_difference_is_complete_when_its_advertisement_is_answered() {
    for role in [Role::Core, Role::Leaf] {
        let (mut world, [publisher, _]) = with_publisher(role, 9_000, None);
        world.advertise(publisher, "x < 10");
        world.advance(SECOND);
        let wider = world.advertise(publisher, "x >= 10");
        world.answer(publisher, 1, wider);
        assert!((0..18_000).step_by(2).all(|x| world.interested(publisher, x) == Interested::Yes));
        assert!((1..18_000).step_by(2).all(|x| world.interested(publisher, x) == Interested::No));
    }
}

#[test]
fn a_difference_that_takes_longer_than_publications_wait_loses_no_event() {
    let (mut world, [publisher, holder]) = with_filters(9_000, None);
    world.advertise(publisher, "x < 10");
    world.advance(SECOND);
    world.slow_down(publisher, holder, 64, 2 * SECOND);
    world.advertise(publisher, "x >= 10");
    let values = Vec::from_iter((10..18_000).step_by(202));
    for &x in &values {
        world.publish(publisher, 1, event("x", x));
    }
    world.advance(120 * SECOND);
    assert_eq!(world.values(holder, 1), values);
}

#[test]
fn an_event_that_waits_for_a_new_scope_delays_only_its_own_client() {
    let (mut world, [publisher, holder]) = with_filters(20, None);
    world.advertise(publisher, "x < 10");
    world.advance(SECOND);
    for (client, x) in [(2, 20), (2, 2), (1, 4)] {
        world.publish(publisher, client, event("x", x));
    }
    // This may be the same program after a reconnect.
    world.disconnect(publisher, 2);
    world.command(publisher, 3, Command::Advertise { name: "low".into(), filter: parse("x < 10") });
    world.publish(publisher, 3, event("x", 6));
    world.advance(DELAY);
    assert_eq!(world.values(holder, 1), [4]);
    world.advance(SECOND);
    assert_eq!(world.values(holder, 1), [4, 20, 2, 6]);
}

#[test]
fn the_summaries_of_many_origins_fit_into_the_share() {
    let (mut world, [publisher, first]) = with_filters(0, Some(20_000));
    let holders = Vec::from_iter((0..12).map(|number| world.start(&format!("holder-{number}"))));
    for &holder in &holders {
        world.link(holder, first);
        for x in 0..12 {
            world.subscribe(holder, 1, &format!("s{x}"), &format!("x = {x} AND y{x} IS NULL"));
        }
    }
    world.advance(SECOND);
    world.await_publish(publisher, 1, event("x", 7));
    world.advance(SECOND);
    assert!(holders.iter().all(|holder| world.values(*holder, 1) == [7]));
    assert!(world.broker(publisher).status_ext().remote_filter_bytes <= 20_000);
}
