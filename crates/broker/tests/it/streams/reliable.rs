//! Reliable events in fixed scenarios. `netsim explore` covers random ones.

use crate::support::{SETTLE_TIME, World, event};
use enroute_broker::*;
use enroute_filter::{Event, Limit};
use enroute_types::*;
use std::time::Duration;

fn publish(world: &mut World, broker: BrokerId, value: i64) {
    world.publish_in(Mode::Reliable, broker, value);
}

/// A line of three brokers. A subscriber at the far end has received the first event.
fn line_with_subscriber() -> (World, Vec<BrokerId>) {
    let mut world = World::new();
    world.config.stream_bytes = 4_096;
    let line = world.line(3);
    world.await_subscribe(line[2], 1, "s", "x > 0");
    publish(&mut world, line[0], 1);
    world.advance(SETTLE_TIME);
    assert_eq!(world.values(line[2], 1), [1]);
    (world, line)
}

#[test]
fn events_lost_with_a_link_are_fetched_in_order() {
    let (mut world, line) = line_with_subscriber();
    publish(&mut world, line[0], 2);
    publish(&mut world, line[0], 0);
    publish(&mut world, line[0], 3);
    world.cut(line[0], line[1]);
    publish(&mut world, line[0], 4);
    world.link(line[0], line[2]);
    publish(&mut world, line[0], 5);
    world.advance(SETTLE_TIME);
    assert_eq!(world.values(line[2], 1), [1, 2, 3, 4, 5]);
    let status = world.status(line[0]).reliable;
    assert_eq!((status.kept, status.behind, status.asking), (6, 0, 0));
}

#[test]
fn a_reader_that_has_forgotten_a_source_waits_for_its_scope() {
    let (mut world, line) = line_with_subscriber();
    // Only the reader notices the outage, so the source keeps its old filters.
    world.lose(line[2], line[1]);
    world.advance(world.config.grace + SETTLE_TIME);
    world.await_subscribe(line[2], 1, "t", "x < 0");
    publish(&mut world, line[0], -1);
    publish(&mut world, line[0], 2);
    world.scope_delay = SETTLE_TIME;
    world.link(line[2], line[0]);
    world.advance(3 * SETTLE_TIME);
    assert_eq!(world.values(line[2], 1), [1, -1, 2]);
}

#[test]
fn the_loss_of_the_last_event_is_detected() {
    let (mut world, line) = line_with_subscriber();
    publish(&mut world, line[0], 2);
    // The link stays up. Only the messages in flight are lost.
    world.drop_all_in_flight();
    world.advance(SETTLE_TIME);
    assert_eq!(world.values(line[2], 1), [1, 2]);
}

#[test]
fn a_fetch_does_not_overtake_a_new_filter() {
    let (mut world, line) = line_with_subscriber();
    world.cut(line[1], line[2]);
    world.await_subscribe(line[2], 2, "negative", "x < 0");
    world.advance(Duration::from_secs(1));
    publish(&mut world, line[0], -1);
    world.control_delay = Duration::from_millis(300);
    world.link(line[0], line[2]);
    world.advance(SETTLE_TIME);
    assert_eq!(world.values(line[2], 2), [-1]);
}

#[test]
fn no_position_from_older_filters_skips_the_events_of_an_outage() {
    for tenths in 0..20 {
        let (mut world, line) = line_with_subscriber();
        for _ in 0..9 {
            publish(&mut world, line[0], 0);
        }
        world.cut(line[1], line[2]);
        world.await_subscribe(line[2], 2, "negative", "x < 0");
        publish(&mut world, line[0], -1);
        world.control_delay = Duration::from_millis(300);
        world.link(line[1], line[2]);
        world.advance(tenths * Duration::from_millis(100));
        // These make the source advance its idle readers.
        for _ in 0..20 {
            publish(&mut world, line[0], 0);
        }
        world.advance(SETTLE_TIME);
        assert_eq!(world.values(line[2], 2), [-1], "{tenths}");
    }
}

#[test]
fn an_event_in_a_widened_scope_reaches_a_reader_that_has_not_answered_yet() {
    let mut world = World::new();
    let line = world.line(2);
    world.advertise(line[0], "x > 0");
    world.await_subscribe(line[1], 1, "positive", "x = 1");
    world.await_subscribe(line[1], 1, "negative", "x = -1");
    world.publish_as(line[0], 1, Purpose::Event(Mode::Reliable), event("x", 1));
    world.advance(SETTLE_TIME);
    world.control_delay = Duration::from_secs(4);
    world.advertise(line[0], "x < 0");
    world.publish_as(line[0], 1, Purpose::Event(Mode::Reliable), event("x", -1));
    world.advance(3 * SETTLE_TIME);
    assert_eq!(world.values(line[1], 1), [1, -1]);
}

#[test]
fn a_subscription_gets_nothing_that_is_older() {
    let (mut world, line) = line_with_subscriber();
    world.cut(line[1], line[2]);
    publish(&mut world, line[0], 2);
    world.advance(SETTLE_TIME);
    world.await_subscribe(line[2], 2, "new", "x > 0");
    publish(&mut world, line[0], 3);
    world.link(line[1], line[2]);
    world.advance(SETTLE_TIME);
    assert_eq!((world.values(line[2], 1), world.values(line[2], 2)), (vec![1, 2, 3], vec![3]));
}

#[test]
fn evicted_events_are_reported_as_a_gap() {
    let (mut world, line) = line_with_subscriber();
    world.cut(line[1], line[2]);
    let size = event("x", 1).as_bytes().len() as i64;
    let kept = world.config.stream_bytes as i64 / size;
    for value in 2..kept + 12 {
        publish(&mut world, line[0], value);
    }
    world.link(line[1], line[2]);
    world.advance(SETTLE_TIME);
    let got = world.values(line[2], 1);
    assert_eq!((got[0], got[1], got.len() as i64), (1, 12, 1 + kept));
    let gaps = world.gaps(line[2], 1);
    assert_eq!((gaps.len(), gaps[0].after.sequence, gaps[0].until.sequence), (1, 1, 11));
    assert_eq!(world.status(line[2]).counters.gaps, 1);
}

#[test]
fn a_publisher_waits_for_readers_within_reach_but_not_for_long() {
    let (mut world, line) = line_with_subscriber();
    let size = event("x", 1).as_bytes().len();
    let kept = world.config.stream_bytes / size;
    // The link drops all traffic, and neither end notices.
    world.mute(line[1], line[2]);
    for value in 2..=kept as i64 {
        publish(&mut world, line[0], value);
    }
    // The broker in the middle wants no event, and acknowledges its position only when it is reminded.
    world.advance(SETTLE_TIME);
    let before = world.now;
    publish(&mut world, line[0], 1 + kept as i64);
    assert!(world.now.since(before) < Duration::from_millis(10), "the first event has been taken");
    publish(&mut world, line[0], 2 + kept as i64);
    let waited = world.now.since(before);
    assert!(waited >= world.config.publish_wait && waited < 2 * world.config.publish_wait, "{waited:?}");
    let before = world.now;
    for value in 3..kept as i64 {
        publish(&mut world, line[0], value + kept as i64);
    }
    assert!(world.now.since(before) < Duration::from_millis(10), "no publisher is blocked twice");
}

#[test]
fn a_restart_of_the_source_is_reported_as_a_gap() {
    let (mut world, line) = line_with_subscriber();
    world.kill(line[0]);
    let again = world.start("b0");
    assert_eq!(again, line[0]);
    world.link(line[0], line[1]);
    world.advance(SETTLE_TIME);
    let gaps = world.gaps(line[2], 1);
    assert_eq!((gaps.len(), gaps[0].after.sequence, gaps[0].until.sequence), (1, 1, 0));
    publish(&mut world, line[0], 2);
    world.advance(SETTLE_TIME);
    assert_eq!(world.values(line[2], 1), [1, 2]);
}

#[test]
fn an_event_that_leaves_no_room_for_the_stream_header_is_refused() {
    let (mut world, line) = line_with_subscriber();
    let text = "x".repeat(Limit::AttributeData.default_maximum() - 13);
    let payload = vec![0; Limit::Payload.default_maximum()];
    let event = Event::builder().attribute("a", text).payload(payload).build().expect("the largest event");
    let request = world.publish_as(line[0], 1, Purpose::Event(Mode::Reliable), event);
    let reply = world.answer(line[0], 1, request);
    assert!(matches!(reply, Reply::Refused(Refusal::Limit { .. })), "{reply:?}");
}
