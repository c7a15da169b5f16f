//! A new event crosses a link once, however many readers are behind it.

use crate::support::{SECOND, World, event, parse};
use enroute_types::*;

/// Publishes 1 to 20 to three readers behind one link. Returns the number of frames with those events on that link.
fn copies(filters: [&str; 3], mode: Mode) -> usize {
    let mut world = World::new();
    let source = world.start_with_log("source");
    let entry = world.start("entry");
    world.link(entry, source);
    let readers = ["r1", "r2", "r3"].map(|name| world.start(name));
    for (reader, filter) in readers.into_iter().zip(filters) {
        world.link(reader, entry);
        world.await_subscribe(reader, 1, "s", filter);
    }
    world.publish_in(mode, source, -1);
    world.advance(SECOND);
    world.crossings.clear();
    for x in 1..=20 {
        world.publish_in(mode, source, x);
    }
    world.advance(10 * SECOND);
    for (reader, filter) in readers.into_iter().zip(filters) {
        let wanted = (1..=20).filter(|x| parse(filter).matches(&event("x", *x)));
        assert_eq!((world.values(reader, 1), world.gaps(reader, 1)), (wanted.collect(), &[][..]), "{filter}");
    }
    let ids: Vec<EventId> = world.deliveries(readers[0], 1).iter().map(|(id, ..)| *id).collect();
    world.crossings.iter().filter(|(from, _, id)| *from == source && ids.contains(id)).count()
}

const DIFFERENT: [&str; 3] = ["x > 0", "x IN (2, 4, 6, 8, 10)", "x IN (3, 6, 9, 12)"];

#[test]
fn readers_with_equal_or_different_filters_share_one_copy() {
    for mode in [Mode::Reliable, Mode::Durable] {
        assert_eq!([["x > 0"; 3], DIFFERENT].map(|filters| copies(filters, mode)), [20, 20]);
    }
}
