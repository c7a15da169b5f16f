//! The replays, the feed and the relays of one broker share the frames of their events.

use crate::support::*;
use enroute_broker::*;
use enroute_filter::Limits;
use enroute_types::*;
use std::ops::RangeInclusive;
use std::time::Duration;

const EVENT_BYTES: usize = 2_000;
const PAGES: RangeInclusive<u64> = 10..=29;

fn publish(world: &mut World, source: BrokerId, values: RangeInclusive<i64>, interval: Duration) {
    for x in values {
        let event = event("x", x).with_payload(&[7; EVENT_BYTES], &Limits::default()).unwrap();
        world.publish_as(source, 9, Purpose::Event(Mode::Durable), event);
        world.advance(interval);
    }
    world.advance(SETTLE_TIME);
}

fn open_page(world: &mut World, broker: BrokerId, page: u64, filter: &str) {
    let command = Command::Replay { name: "past".into(), filter: parse(filter), since: HOUR, after: vec![] };
    world.command(broker, page, command);
}

/// The copies of some events that a broker has sent or received during an action, with all other frames.
fn copies(world: &mut World, broker: BrokerId, events: usize, action: impl FnOnce(&mut World)) -> f64 {
    let before = world.frame_bytes[&broker];
    action(world);
    (world.frame_bytes[&broker] - before) as f64 / (events * EVENT_BYTES) as f64
}

/// Returns the copies of a new event at the last of some nested leaves, which has 20 pages and two other subscribers.
fn copies_of_new_events(depth: usize, is_archived: bool) -> f64 {
    let mut world = World::new();
    world.config.archive = is_archived.then(ArchiveConfig::default);
    let hub = world.start_with_log("hub");
    let site = world.start_leaf_with_log("site");
    world.attach(site, hub);
    let mut leaf = hub;
    for level in 0..depth {
        let child = world.start_leaf_with_log(&format!("leaf{level}"));
        world.attach(child, leaf);
        world.advance(SETTLE_TIME);
        leaf = child;
    }
    world.await_subscribe(leaf, 2, "all", "x > 0");
    world.subscribe_durably(leaf, 3);
    PAGES.for_each(|page| open_page(&mut world, leaf, page, "x > 0"));
    publish(&mut world, site, 1..=1, SECOND);
    let copies = copies(&mut world, leaf, 50, |world| publish(world, site, 2..=51, SECOND / 10));
    assert_eq!(world.values(leaf, 2), Vec::from_iter(1..=51));
    for client in PAGES.chain([3]) {
        assert_eq!(world.consumed(leaf, client), Vec::from_iter(1..=51), "client {client}");
    }
    copies
}

#[test]
fn the_readers_at_a_leaf_cost_one_copy_of_a_new_event() {
    for (depth, is_archived) in [(1, false), (1, true), (2, false), (2, true)] {
        let copies = copies_of_new_events(depth, is_archived);
        assert!((1.0..1.2).contains(&copies), "depth {depth}, archived {is_archived}: {copies}");
    }
}

/// No filter is known at the source before, and each page has other predecessors.
#[test]
fn pages_with_different_filters_share_a_history_on_a_narrow_link() {
    for is_leaf in [false, true] {
        let mut world = World::new();
        let source = world.start_with_log("source");
        let reader = if is_leaf { world.start_leaf_with_log("reader") } else { world.start_with_log("reader") };
        world.slow_down(source, reader, 1_000, SECOND / 10);
        if is_leaf {
            world.attach(reader, source)
        } else {
            world.link(reader, source)
        }
        publish(&mut world, source, 1..=200, SECOND / 100);
        let copies = copies(&mut world, reader, 200, |world| {
            PAGES.for_each(|page| open_page(world, reader, page, &format!("x % {page} > 3")));
            publish(world, source, 201..=210, SECOND);
        });
        assert!(copies < 1.3, "at a leaf: {is_leaf}, {copies} copies");
        for page in PAGES {
            let expected = Vec::from_iter((1..=210).filter(|x| x % page as i64 > 3));
            assert_eq!((world.consumed(reader, page), world.gaps(reader, page)), (expected, &[][..]));
        }
    }
}
