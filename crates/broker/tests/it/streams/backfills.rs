//! A backfill stores each event once, and reports only those that are lost.

use crate::support::*;
use enroute_broker::*;
use enroute_types::*;

const READER: u64 = 2;
const ADMIN: u64 = 3;

fn create_from_start(world: &mut World, home: BrokerId) {
    let (filter, start) = (parse("x > 0"), StartPosition::Start);
    let command = DurableCommand::Create { filter, start, options: DurableOptions::default() };
    world.demand(home, ADMIN, Command::Durable { name: "all".into(), command });
    world.subscribe_durably(home, READER);
}

#[test]
fn a_hub_that_knows_less_of_a_source_than_its_leaf_does_not_retire_it() {
    let mut world = World::new();
    let plain = world.start_with_log("plain");
    world.config.archive = Some(ArchiveConfig::default());
    let archive = world.start_with_log("archive");
    let [site, van] = ["site", "van"].map(|name| world.start_leaf_with_log(name));
    world.attach(site, plain);
    world.await_command(site, ADMIN, durable_subscription("other", "x > 0"));
    for (hub, x) in [(archive, 1), (plain, 2)] {
        world.attach(van, hub);
        world.publish_in(Mode::Durable, van, x);
        world.advance(SETTLE_TIME);
        world.stop(van);
        world.start_leaf_with_log("van");
    }
    world.cut(site, plain);
    world.attach(site, archive);
    world.advance(SETTLE_TIME);
    create_from_start(&mut world, site);
    world.advance(10 * SETTLE_TIME);
    world.attach(van, archive);
    world.advance(10 * SETTLE_TIME);
    let losses = world.gaps(site, READER).iter().filter(|gap| !gap.is_unreachable());
    assert_eq!((world.consumed(site, READER), Vec::from_iter(losses)), (vec![1, 2], vec![]));
}

#[test]
fn a_second_restore_does_not_repeat_what_only_a_backfill_has_read() {
    let mut world = World::new();
    let [source, home] = ["source", "home"].map(|name| world.start_with_log(name));
    let restart = |world: &mut World, disk: Disk| {
        world.kill(source);
        world.disks.insert(source, disk);
        world.start("source");
        world.link(source, home);
        world.advance(SETTLE_TIME);
    };
    world.link(source, home);
    world.await_command(home, ADMIN, durable_subscription("other", "x < 0"));
    world.publish_in(Mode::Durable, source, -1);
    world.advance(SETTLE_TIME);
    let first = world.disks[&source].clone();
    restart(&mut world, first.clone());
    for x in [-2, 1, 2] {
        world.publish_in(Mode::Durable, source, x);
    }
    create_from_start(&mut world, home);
    world.advance(SECOND);
    let second = world.disks[&source].clone();
    restart(&mut world, first);
    restart(&mut world, second);
    assert_eq!(world.consumed(home, READER), [1, 2]);
}
