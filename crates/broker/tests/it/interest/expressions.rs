//! Expression tests are evaluated at the publisher's broker, for every kind of subscription and in every direction.

use crate::support::{HOUR, SECOND, SETTLE_TIME, World, durable_subscription, parse};
use enroute_broker::*;
use enroute_filter::Event;
use enroute_types::*;

const EVENTS: i64 = 200;
const MATCHING: [i64; 2] = [199, 200];

/// Filters that match the last two events of [`publish_all`], although their constraints match all.
fn filters() -> [String; 4] {
    [
        "x > y + 198".into(),
        "ANY(n IN list WHERE n > 198)".into(),
        "end - start > 198".into(),
        format!("text MATCHES '[1]9[9]|200|{}'", "z".repeat(200)),
    ]
}

fn event(x: i64) -> Event {
    let times = [("start", 0), ("end", x * 1_000_000_000)];
    let event =
        times.iter().fold(Event::builder(), |it, (name, at)| it.attribute(*name, enroute_filter::Timestamp(*at)));
    let event = event.attribute("list[]", format!("[{x}]").as_str()).attribute("text", x.to_string().as_str());
    event.attribute("x", x).attribute("y", 0).build().expect("an event")
}

/// A chain of a leaf, two core brokers and a leaf, all with logs.
fn chain() -> (World, [BrokerId; 4]) {
    let mut world = World::new();
    let left = world.start_leaf_with_log("left");
    let [a, b] = ["a", "b"].map(|name| world.start_with_log(name));
    let right = world.start_leaf_with_log("right");
    world.link(a, b);
    world.attach(left, a);
    world.attach(right, b);
    world.advance(SETTLE_TIME);
    (world, [left, a, b, right])
}

fn publish_all(world: &mut World, broker: BrokerId, mode: Mode) {
    for x in 1..=EVENTS {
        let request = world.publish_as(broker, 9, Purpose::Event(mode), event(x));
        assert!(matches!(world.answer(broker, 9, request), Reply::Published(_)));
    }
    world.advance(SECOND);
}

/// The event frames that have come from core brokers and parents, including those of control messages. Frames from
/// leaves do not count, because a leaf uploads all its reliable and durable events.
fn frames(world: &mut World, brokers: &[BrokerId]) -> u64 {
    let received = |status: Status| {
        let links = status.links.iter().map(|link| link.events_received);
        links.chain(status.uplink.iter().map(|uplink| uplink.events_received)).sum::<u64>()
    };
    brokers.iter().map(|broker| received(world.status(*broker))).sum()
}

/// Runs a case for each filter, with the publisher and the subscriber at core brokers and at leaves. The case returns
/// the values that arrived, and far fewer frames than events may have crossed links.
fn for_all_places(sources: &[usize], case: impl Fn(&mut World, BrokerId, BrokerId, &str) -> Vec<i64>) {
    for filter in filters() {
        for (from, to) in sources.iter().flat_map(|from| [(*from, 2), (*from, 3)]) {
            let (mut world, brokers) = chain();
            let values = case(&mut world, brokers[from], brokers[to], &filter);
            assert_eq!(values, MATCHING, "{filter} from {from} to {to}");
            let frames = frames(&mut world, &brokers);
            assert!(frames < EVENTS as u64 / 2, "{frames} frames for {filter} from {from} to {to}");
        }
    }
}

#[test]
fn only_matching_events_travel_to_a_subscription() {
    for mode in [Mode::default(), Mode::Reliable, Mode::Durable] {
        for_all_places(&[0, 1], |world, from, to, filter| {
            world.await_subscribe(to, 1, "s", filter);
            publish_all(world, from, mode);
            world.values(to, 1)
        });
    }
}

#[test]
fn only_matching_events_travel_to_a_durable_subscription() {
    for_all_places(&[0, 1], |world, from, to, filter| {
        world.await_command(to, 1, durable_subscription("d", filter));
        publish_all(world, from, Mode::Durable);
        world.consumed(to, 1)
    });
}

#[test]
fn only_matching_events_travel_to_a_replay() {
    for_all_places(&[0, 1], |world, from, to, filter| {
        publish_all(world, from, Mode::Durable);
        world.command(to, 1, Command::Replay { name: "r".into(), filter: parse(filter), since: HOUR, after: vec![] });
        world.advance(SETTLE_TIME);
        world.consumed(to, 1)
    });
}

#[test]
fn only_matching_events_travel_to_a_group() {
    for_all_places(&[0, 1], |world, from, to, filter| {
        let sharing = MemberOptions { at_once: 16, by: None };
        world.await_command(to, 1, Command::Join { name: "g".into(), filter: parse(filter), sharing });
        publish_all(world, from, Mode::default());
        world.consumed(to, 1)
    });
}

#[test]
fn a_publishing_leaf_evaluates_the_tests_of_others() {
    for filter in filters() {
        let (mut world, [leaf, parent, _, to]) = chain();
        world.await_subscribe(to, 1, "s", &filter);
        let before = world.status(parent).leaves[0].events_received;
        publish_all(&mut world, leaf, Mode::default());
        let received = world.status(parent).leaves[0].events_received - before;
        assert_eq!((world.values(to, 1), received), (MATCHING.to_vec(), 2));
    }
}

#[test]
fn a_parent_evaluates_the_tests_of_its_leaf() {
    let (mut world, [_, _, parent, leaf]) = chain();
    world.await_subscribe(leaf, 1, "s", &filters()[1]);
    publish_all(&mut world, parent, Mode::default());
    assert_eq!((world.values(leaf, 1), frames(&mut world, &[leaf])), (MATCHING.to_vec(), 2));
}

#[test]
fn a_test_beyond_the_limit_of_work_is_applied_by_the_subscribers_broker() {
    let filter = "text MATCHES '(a|b)*c[a-z]{30}'";
    for to in [2, 3] {
        let (mut world, brokers) = chain();
        let (from, to) = (brokers[1], brokers[to]);
        world.await_subscribe(to, 1, "s", filter);
        world.await_command(to, 2, durable_subscription("d", filter));
        for (x, middle) in [(1, "d"), (2, "c")] {
            let text = format!("{}{middle}{}", "a".repeat(60_000), "z".repeat(30));
            let event = Event::builder().attribute("x", x).attribute("text", text.as_str()).build().expect("an event");
            let request = world.publish_as(from, 9, Purpose::Event(Mode::Durable), event.clone());
            world.answer(from, 9, request);
            world.advance(SECOND);
            let now = world.now;
            assert_eq!(world.broker(from).interested(&event, now), Interested::Yes);
        }
        world.command(to, 3, Command::Replay { name: "r".into(), filter: parse(filter), since: HOUR, after: vec![] });
        world.advance(SETTLE_TIME);
        assert_eq!([world.values(to, 1), world.consumed(to, 2), world.consumed(to, 3)], [[2]; 3]);
    }
}

/// Subscribes to `count` keywords. The last one matches `event(count)`, and none matches `event(0)`.
fn subscribe_keywords(world: &mut World, broker: BrokerId, count: i64) {
    for number in 1..=count {
        world.subscribe(broker, 1, &number.to_string(), &format!("text ILIKE '{number}'"));
    }
    world.advance(SETTLE_TIME);
}

fn prunes(world: &mut World, broker: BrokerId) -> bool {
    let now = world.now;
    world.broker(broker).interested(&event(0), now) == Interested::No
}

#[test]
fn any_number_of_tests_reach_a_publisher() {
    for publishes_first in [true, false] {
        let (mut world, brokers @ [from, .., to]) = chain();
        if publishes_first {
            world.await_publish(from, 9, event(0));
        }
        subscribe_keywords(&mut world, to, 1_100);
        world.await_publish(from, 9, event(1_100));
        world.advance(SETTLE_TIME);
        assert_eq!((world.values(to, 1), prunes(&mut world, from)), (vec![1_100], true));
        assert_eq!(world.broker(to).status_ext().widened_filters, 0);
        world.disconnect(to, 1);
        world.advance(SETTLE_TIME);
        assert!(prunes(&mut world, from));
        for broker in brokers {
            assert_eq!(world.broker(broker).status_ext().widened_filters, 0);
            assert_eq!(world.status(broker).counters.resyncs, 0);
        }
    }
}

#[test]
fn a_full_sync_has_all_tests() {
    // The larger sync is sent in chunks.
    for count in [1_100, 12_000] {
        let (mut world, [_, new, to, _]) = chain();
        let late = world.start_with_log("late");
        world.await_publish(late, 9, event(0));
        subscribe_keywords(&mut world, to, count);
        world.await_publish(new, 9, event(0));
        assert!(prunes(&mut world, new), "the first sync has all tests");
        world.link(late, to);
        world.advance(SETTLE_TIME);
        for from in [new, late] {
            world.await_publish(from, 9, event(count));
        }
        world.advance(SETTLE_TIME);
        assert_eq!(world.values(to, 1), [count; 2]);
        assert_eq!([new, late].map(|from| prunes(&mut world, from)), [true, true]);
        assert_eq!(world.broker(to).status_ext().widened_filters, 0);
        assert_eq!(world.status(to).counters.resyncs, 0);
    }
}

#[test]
fn the_status_counts_conjunctions_without_a_key() {
    let (mut world, [_, broker, ..]) = chain();
    world.await_subscribe(broker, 1, "s", "a MATCHES '[0-9]+' OR b MATCHES 'id-[0-9]+' OR c > d");
    assert_eq!(world.broker(broker).status_ext().scanned_filters, 2);
    world.unsubscribe(broker, 1, "s");
    assert_eq!(world.broker(broker).status_ext().scanned_filters, 0);
}

#[test]
fn traces_and_the_status_show_tests_instead_of_marks() {
    let (mut world, brokers) = chain();
    let [left, a, b, right] = brokers;
    world.await_publish(left, 9, event(0));
    world.await_subscribe(right, 1, "s", "x > y + 198");
    world.advance(SECOND);
    let (now, text) = (world.now, parse("x > y + 198").to_string());
    let [at_leaf, at_core, at_parent] = [left, a, b].map(|broker| world.broker(broker).trace(&event(1), now));
    let remote = at_core.brokers.iter().find(|it| it.id == b.to_string());
    for trace in [at_leaf.parent.as_ref(), remote, at_parent.leaves.first()] {
        let expected = Verdict { wants: false, filter: Some(text.clone()), fails: vec![text.clone()] };
        assert_eq!(trace.map(|it| &it.verdict), Some(&expected));
    }
    assert_eq!(world.status(right).roots[0].filter, text);
    for broker in brokers {
        let status = format!("{:?}", world.status(broker));
        assert!(!status.contains("\\u{1}"), "{status}");
    }
}
