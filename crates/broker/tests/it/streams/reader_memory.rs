//! Readers that are behind hold one share of memory together, and each gets all its events.

use crate::support::*;
use enroute_broker::*;
use enroute_filter::Limits;
use enroute_types::*;
use std::ops::Range;
use std::time::Duration;

const SHARE: usize = 256 << 10;
const READERS: u64 = 20;
const EVENTS: i64 = 100;
const EVENT_BYTES: usize = 4_000;
/// Each reader has a minimum of 16 KiB for its deliveries and for what is read for it, and one event may exceed that.
const BOUND: usize = SHARE + READERS as usize * 2 * ((16 << 10) + EVENT_BYTES);
const _: () = assert!(READERS as usize * EVENTS as usize * EVENT_BYTES > 5 * BOUND);

fn limited_world() -> World {
    let mut world = World::new();
    world.config.reader_bytes = Some(SHARE);
    world.config.durable_cache_bytes = Some(0);
    world
}

/// The values of `x` in a reader's events. No two readers share any.
fn backlog(reader: u64) -> Range<i64> {
    reader as i64 * EVENTS..(reader as i64 + 1) * EVENTS
}

fn filter(reader: u64) -> enroute_filter::Filter {
    parse(&format!("x >= {} AND x < {}", backlog(reader).start, backlog(reader).end))
}

fn publish_backlogs(world: &mut World, source: BrokerId) {
    for x in (0..READERS).flat_map(backlog) {
        let event = event("x", x).with_payload(&[7; EVENT_BYTES], &Limits::default()).unwrap();
        let request = world.publish_as(source, 99, Purpose::Event(Mode::Durable), event);
        world.answer(source, 99, request);
    }
}

fn start_replays(world: &mut World, broker: BrokerId) {
    for reader in 0..READERS {
        let since = Duration::from_secs(3_600);
        world.command(
            broker,
            reader,
            Command::Replay { name: "past".into(), filter: filter(reader), since, after: vec![] },
        );
    }
}

/// Lets some readers take their deliveries until they have all. None acknowledges any.
fn drain(world: &mut World, broker: BrokerId, readers: Range<u64>) {
    for _ in 0..100 * EVENTS {
        if readers.clone().all(|reader| world.consumed(broker, reader).len() >= EVENTS as usize) {
            break;
        }
        for reader in readers.clone() {
            world.take_deliveries(broker, reader);
        }
        world.advance(Duration::from_millis(100));
    }
    for reader in readers {
        assert_eq!(world.consumed(broker, reader), Vec::from_iter(backlog(reader)), "reader {reader}");
        assert_eq!(world.gaps(broker, reader), []);
        world.take_deliveries(broker, reader);
    }
}

/// All readers stall, then the last one reads beside the others, and then they follow.
fn check_catch_up(world: &mut World, broker: BrokerId) {
    world.advance(10 * SECOND);
    assert!(world.broker(broker).stored_memory().readers > SHARE / 2);
    drain(world, broker, READERS - 1..READERS);
    drain(world, broker, 0..READERS - 1);
    world.advance(SETTLE_TIME);
    for (id, peak) in &world.peak_reader_bytes {
        assert!(*peak <= BOUND, "{} held {peak} bytes", world.names[id]);
    }
    for core in world.brokers.values() {
        assert_eq!(core.stored_memory().readers, 0);
    }
}

#[test]
fn replays_of_the_own_log() {
    let mut world = limited_world();
    let broker = world.start_with_log("home");
    publish_backlogs(&mut world, broker);
    start_replays(&mut world, broker);
    check_catch_up(&mut world, broker);
}

#[test]
fn sole_and_shared_consumers() {
    let mut world = limited_world();
    let broker = world.start_with_log("home");
    let attach = |reader: u64| Command::SubscribeDurably {
        name: format!("t{reader}").into(),
        filter: filter(reader),
        shared: reader.is_multiple_of(2).then_some(ConsumerLimits { at_once: u16::MAX, within: None }),
    };
    for reader in 0..READERS {
        world.await_command(broker, reader, attach(reader));
        world.disconnect(broker, reader);
    }
    publish_backlogs(&mut world, broker);
    for reader in 0..READERS {
        world.command(broker, reader, attach(reader));
    }
    world.advance(10 * SECOND);
    drain(&mut world, broker, READERS - 1..READERS);
    drain(&mut world, broker, 0..READERS - 1);
    // A shared subscription also has a minimum for its open events.
    assert!(world.peak_reader_bytes[&broker] <= BOUND + READERS as usize / 2 * (16 << 10));
}

#[test]
fn replays_that_stall_while_they_are_live() {
    let mut world = limited_world();
    let broker = world.start_with_log("home");
    start_replays(&mut world, broker);
    world.advance(SETTLE_TIME);
    publish_backlogs(&mut world, broker);
    check_catch_up(&mut world, broker);
}

#[test]
fn replays_of_another_broker_behind_a_slow_link() {
    let mut world = limited_world();
    let [source, broker] = ["source", "reader"].map(|name| world.start_with_log(name));
    world.link(source, broker);
    world.advance(SETTLE_TIME);
    publish_backlogs(&mut world, source);
    world.slow_down(source, broker, 8_000, Duration::from_millis(20));
    let bytes_before = world.frame_bytes[&broker];
    start_replays(&mut world, broker);
    check_catch_up(&mut world, broker);
    let received = world.frame_bytes[&broker] - bytes_before;
    assert!(received < READERS as usize * EVENTS as usize * EVENT_BYTES * 11 / 10, "{received}");
}

#[test]
fn replays_at_a_leaf_behind_a_slow_uplink() {
    let mut world = limited_world();
    let hub = world.start_with_log("hub");
    let leaf = world.start_leaf_with_log("leaf");
    world.attach(leaf, hub);
    world.advance(SETTLE_TIME);
    publish_backlogs(&mut world, hub);
    world.slow_down(hub, leaf, 8_000, Duration::from_millis(20));
    start_replays(&mut world, leaf);
    check_catch_up(&mut world, leaf);
}

#[test]
fn a_relay_that_pauses_reports_an_absent_source_once() {
    let mut world = limited_world();
    let [hub, absent] = ["hub", "absent"].map(|name| world.start_with_log(name));
    let leaf = world.start_leaf_with_log("leaf");
    world.link(hub, absent);
    world.attach(leaf, hub);
    world.advance(SETTLE_TIME);
    world.publish_in(Mode::Durable, absent, -1);
    world.advance(SETTLE_TIME);
    world.kill(absent);
    world.advance(10 * SETTLE_TIME);
    let since = Duration::from_secs(3_600);
    world.command(leaf, 0, Command::Replay { name: "past".into(), filter: parse("x >= 0"), since, after: vec![] });
    world.advance(10 * SETTLE_TIME);
    assert_eq!(world.gaps(leaf, 0).len(), 1);
    publish_backlogs(&mut world, hub);
    for _ in 0..100 {
        world.take_deliveries(leaf, 0);
        world.advance(SECOND);
    }
    assert!(world.consumed(leaf, 0).len() * EVENT_BYTES > 4 * SHARE);
    assert_eq!(world.gaps(leaf, 0).len(), 1);
}
