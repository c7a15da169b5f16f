//! A clean stop of a source of reliable events is a gap only for those who may lack one.

use crate::support::{DELAY, HOUR, SECOND, SETTLE_TIME, World};
use enroute_broker::*;
use enroute_types::*;

const PLAIN: u64 = 1;
const DURABLE: u64 = 2;

/// A source and a reader, whose durable subscription has just received an event.
fn pair() -> (World, BrokerId, BrokerId) {
    let mut world = World::new();
    let [source, reader] = ["source", "reader"].map(|name| world.start_with_log(name));
    world.link(source, reader);
    world.subscribe_durably(reader, DURABLE);
    for (x, time) in [(1, SETTLE_TIME), (2, 2 * DELAY)] {
        world.publish_in(Mode::Reliable, source, x);
        world.advance(time);
    }
    assert_eq!(world.consumed(reader, DURABLE), [1, 2]);
    (world, source, reader)
}

/// Starts the reader and then the source. Returns whether a plain subscriber, a durable one and the counter show a gap.
fn gaps_after_restart(world: &mut World) -> [bool; 3] {
    let reader = world.start("reader");
    world.await_subscribe(reader, PLAIN, "all", "x > 0");
    world.subscribe_durably(reader, DURABLE);
    world.advance(SECOND);
    let source = world.start("source");
    world.link(source, reader);
    world.advance(SETTLE_TIME);
    world.publish_in(Mode::Reliable, source, 9);
    world.advance(HOUR);
    assert_eq!(world.values(reader, PLAIN), [9]);
    let [plain, durable] = [PLAIN, DURABLE].map(|client| !world.gaps(reader, client).is_empty());
    [plain, durable, world.status(reader).counters.gaps > 0]
}

#[test]
fn brokers_that_stop_in_any_order_report_no_gap() {
    // After an hour, the remaining broker has forgotten the other one.
    for (is_reader_first, pause) in [(false, SECOND), (false, HOUR), (true, SECOND), (true, HOUR)] {
        let (mut world, source, reader) = pair();
        for broker in if is_reader_first { [reader, source] } else { [source, reader] } {
            world.stop(broker);
            world.advance(pause);
        }
        assert_eq!(gaps_after_restart(&mut world), [false; 3], "{is_reader_first} {pause:?}");
    }
}

#[test]
fn a_new_stream_does_not_overtake_the_goodbye_of_the_last_one() {
    for mode in [Mode::Reliable, Mode::Durable] {
        let (mut world, source, reader) = pair();
        world.stop(reader);
        world.stop(source);
        // On a fast link, a prompt arrives before the roster.
        world.delay = DELAY / 100;
        world.start("source");
        world.publish_in(mode, source, 3);
        world.start("reader");
        world.subscribe_durably(reader, DURABLE);
        world.link(source, reader);
        world.advance(2 * SECOND);
        assert_eq!(world.consumed(reader, DURABLE), [1, 2, 3], "{mode:?}");
        world.advance(HOUR);
        assert_eq!(world.gaps(reader, DURABLE), [], "{mode:?}");
    }
}

#[test]
fn an_event_after_the_goodbye_of_a_reader_is_a_gap() {
    for pause in [SECOND, HOUR] {
        let (mut world, source, reader) = pair();
        world.stop(reader);
        world.advance(pause);
        world.publish_in(Mode::Reliable, source, 3);
        world.stop(source);
        assert_eq!(gaps_after_restart(&mut world), [true; 3], "{pause:?}");
    }
}

#[test]
fn an_event_that_crosses_the_goodbye_of_a_reader_is_a_gap() {
    let (mut world, source, reader) = pair();
    world.publish_in(Mode::Reliable, source, 3);
    world.stop(reader);
    world.stop(source);
    assert_eq!(gaps_after_restart(&mut world), [true; 3]);
}

#[test]
fn a_broker_that_joins_after_the_restart_of_a_lone_source_has_no_gap() {
    let mut world = World::new();
    let source = world.start_with_log("source");
    world.publish_in(Mode::Reliable, source, 1);
    world.stop(source);
    world.start("source");
    world.advance(SETTLE_TIME);
    let reader = world.start_with_log("reader");
    world.advance(SECOND);
    world.await_subscribe(reader, PLAIN, "all", "x > 0");
    world.subscribe_durably(reader, DURABLE);
    world.link(source, reader);
    world.advance(HOUR);
    assert_eq!([PLAIN, DURABLE].map(|client| world.gaps(reader, client).len()), [0, 0]);
    assert_eq!(world.status(reader).counters.gaps, 0);
}
