//! The gaps that a log stores keep their meaning.

use super::eviction::{evict, seal};
use crate::support::*;
use enroute_broker::*;
use enroute_types::*;

#[test]
fn an_unacknowledged_gap_outlasts_its_segment() {
    let mut world = World::new();
    let [source, home] = [world.start("source"), world.start_with_log("home")];
    world.link(source, home);
    world.subscribe_durably(home, 1);
    world.disconnect(home, 1);
    world.publish_in(Mode::Reliable, source, -1);
    world.advance(SETTLE_TIME);
    world.kill(source);
    world.start("source");
    world.link(source, home);
    let upto = seal(&mut world, home);
    evict(&mut world, home, upto);
    world.subscribe_durably(home, 2);
    world.advance(SECOND);
    assert_eq!(Vec::from_iter(world.gaps(home, 2).iter().map(|gap| gap.until.origin)), [source]);
    assert_eq!(world.status(home).counters.gaps, 1);
}

#[test]
fn the_gap_of_each_restore_has_an_open_end() {
    let mut world = World::new();
    let [source, home] = ["source", "home"].map(|name| world.start_with_log(name));
    world.link(source, home);
    world.subscribe_durably(home, 1);
    world.publish_in(Mode::Durable, source, 1);
    world.config.run.is_restored = true;
    for restores in 1..=2 {
        world.advance(SETTLE_TIME);
        world.kill(source);
        let after = world.disks[&source].end();
        world.start("source");
        let until = Position { incarnation: world.incarnations[&source], number: 0 };
        world.input(source, Input::LogGap { after, until });
        world.link(source, home);
        world.publish_in(Mode::Durable, source, 1 + restores as i64);
        world.advance(SETTLE_TIME);
        let ends = Vec::from_iter(world.gaps(home, 1).iter().map(|gap| gap.until.incarnation));
        assert_eq!(ends, vec![Gap::OPEN_INCARNATION; restores]);
    }
    assert_eq!(world.consumed(home, 1), [1, 2, 3]);
}
