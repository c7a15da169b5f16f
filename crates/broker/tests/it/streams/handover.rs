//! Readers that change from one way of delivery to another: backfills, relays and feeds.

use super::clean_sessions::{send, subscribe};
use crate::support::*;
use enroute_broker::*;
use enroute_types::*;

const READER: u64 = 2;
const ADMIN: u64 = 3;

fn hub_and_site(has_archive: bool) -> (World, BrokerId, BrokerId) {
    let mut world = World::new();
    world.config.archive = has_archive.then(ArchiveConfig::default);
    let hub = world.start_with_log("hub");
    let site = leaf_of(&mut world, "site", hub);
    (world, hub, site)
}

fn leaf_of(world: &mut World, name: &str, parent: BrokerId) -> BrokerId {
    let leaf = world.start_leaf_with_log(name);
    world.attach(leaf, parent);
    world.advance(SETTLE_TIME);
    leaf
}

/// Runs a test with the hub and with its site as the home, with and without an archive.
fn at_each_home(test: impl Fn(World, BrokerId, BrokerId)) {
    for (has_archive, is_at_hub) in [(false, true), (false, false), (true, true), (true, false)] {
        println!("archive: {has_archive}, at the hub: {is_at_hub}");
        let (world, hub, site) = hub_and_site(has_archive);
        test(world, hub, if is_at_hub { hub } else { site });
    }
}

fn create(world: &mut World, home: BrokerId, start: StartPosition) {
    let command = DurableCommand::Create { filter: parse("x > 0"), start, options: DurableOptions::default() };
    let reply = world.call(home, ADMIN, Command::Durable { name: "all".into(), command });
    assert!(matches!(reply, Reply::InForce { .. } | Reply::Partial { .. }), "{reply:?}");
    world.subscribe_durably(home, READER);
}

/// The sources of the losses of history. A retirement also has a gap for the events that no broker has seen.
fn losses(world: &World, home: BrokerId) -> Vec<BrokerId> {
    let bounded = world.gaps(home, READER).iter().filter(|gap| !gap.is_unreachable() && !gap.is_dismissed());
    bounded.map(|gap| gap.until.origin).collect()
}

/// Retires a broker, and returns whether it was drained.
fn retire(world: &mut World, hub: BrokerId, broker: BrokerId) -> bool {
    match world.call(hub, ADMIN, Command::RetireBroker { broker: broker.to_string().into(), force: true }) {
        Reply::Fleet(retired) => retired[0].is_drained,
        other => panic!("{other:?}"),
    }
}

/// A van that has published event 1 and has left. The home has read past that event for another subscription.
fn absent_van(world: &mut World, hub: BrokerId, home: BrokerId) -> BrokerId {
    world.await_command(home, ADMIN, durable_subscription("other", "x > 0"));
    let van = leaf_of(world, "van", hub);
    send(world, van, [1]);
    world.advance(SETTLE_TIME);
    world.cut(van, hub);
    world.advance(SETTLE_TIME);
    van
}

#[test]
fn a_backfill_at_a_leaf_keeps_the_events_that_are_published_meanwhile() {
    for has_archive in [false, true] {
        let (mut world, hub, site) = hub_and_site(has_archive);
        send(&mut world, hub, 1..=400);
        world.advance(10 * SETTLE_TIME);
        world.slow_down(hub, site, 32, SECOND / 20);
        create(&mut world, site, StartPosition::Start);
        for x in 401..=500 {
            send(&mut world, hub, [x]);
            world.advance(SECOND / 5);
        }
        world.advance(5 * SETTLE_TIME);
        assert_eq!((world.consumed(site, READER), world.gaps(site, READER)), ((1..=500).collect(), &[][..]));
    }
}

#[test]
fn the_history_of_an_absent_source_follows_when_it_returns() {
    at_each_home(|mut world, hub, home| {
        let van = absent_van(&mut world, hub, home);
        send(&mut world, van, [2]);
        world.advance(HOUR);
        create(&mut world, home, StartPosition::Start);
        world.advance(HOUR);
        world.attach(van, hub);
        send(&mut world, van, [3]);
        world.advance(SETTLE_TIME);
        assert_eq!((world.consumed(home, READER), losses(&world, home)), (vec![1, 2, 3], vec![]));
    });
}

#[test]
fn a_source_that_is_met_later_brings_the_history_that_was_asked_for() {
    for (start, expected) in [(StartPosition::Start, vec![1, 2]), (StartPosition::Ago(HOUR), vec![2])] {
        at_each_home(|mut world, hub, home| {
            let other = world.start_with_log("other");
            send(&mut world, other, [1]);
            world.advance(2 * HOUR);
            send(&mut world, other, [2]);
            world.advance(HOUR / 2);
            create(&mut world, home, start);
            world.advance(HOUR);
            world.link(other, hub);
            world.advance(SETTLE_TIME);
            assert_eq!((&world.consumed(home, READER), world.gaps(home, READER)), (&expected, &[][..]));
        });
    }
}

#[test]
fn a_source_that_the_new_hub_of_a_leaf_has_never_met_stays_owed() {
    for has_archive in [false, true] {
        let (mut world, hub, site) = hub_and_site(has_archive);
        let van = absent_van(&mut world, hub, site);
        let other = world.start_with_log("other");
        world.cut(site, hub);
        world.attach(site, other);
        create(&mut world, site, StartPosition::Start);
        world.advance(10 * SETTLE_TIME);
        world.link(other, hub);
        world.attach(van, hub);
        world.advance(2 * SETTLE_TIME);
        assert_eq!((world.consumed(site, READER), losses(&world, site)), (vec![1], vec![]));
    }
}

#[test]
fn an_owed_source_that_is_retired_is_a_loss_unless_the_archive_has_its_events() {
    at_each_home(|mut world, hub, home| {
        let van = absent_van(&mut world, hub, home);
        create(&mut world, home, StartPosition::Start);
        world.advance(SETTLE_TIME);
        assert_eq!(losses(&world, home), []);
        retire(&mut world, hub, van);
        world.advance(SETTLE_TIME);
        let expected = if world.config.archive.is_some() { (vec![1], vec![]) } else { (vec![], vec![van]) };
        assert_eq!((world.consumed(home, READER), losses(&world, home)), expected);
    });
}

#[test]
fn a_stopped_source_is_not_drained_while_a_backfill_waits_for_it() {
    at_each_home(|mut world, hub, home| {
        let van = absent_van(&mut world, hub, home);
        world.attach(van, hub);
        world.advance(SETTLE_TIME);
        world.stop(van);
        create(&mut world, home, StartPosition::Start);
        world.advance(SETTLE_TIME);
        assert_eq!(retire(&mut world, hub, van), world.config.archive.is_some());
    });
}

#[test]
fn a_late_relay_keeps_the_order_of_a_replay() {
    let (mut world, hub, site) = hub_and_site(false);
    world.await_subscribe(site, ADMIN, "s", "x > 0");
    send(&mut world, hub, [1]);
    world.advance(SECOND);
    world.delay = 6 * SECOND;
    world.command(site, READER, replay_command(HOUR, Vec::new()));
    send(&mut world, hub, [2]);
    world.advance(5 * SETTLE_TIME);
    assert_eq!(world.consumed(site, READER), [1, 2]);
}

#[test]
fn a_leaf_that_starts_offline_gets_the_events_of_that_time() {
    let (mut world, hub, van) = hub_and_site(false);
    let leaf = world.start_leaf_with_log("leaf");
    world.await_subscribe(leaf, ADMIN, "s", "x > 0");
    subscribe(&mut world, leaf, READER, "x > 0");
    world.await_subscribe(hub, ADMIN, "s", "x > 0");
    send(&mut world, van, [1]);
    world.advance(SETTLE_TIME);
    world.cut(van, hub);
    world.attach(leaf, hub);
    world.advance(HOUR);
    world.attach(van, hub);
    world.advance(2 * SETTLE_TIME);
    assert_eq!((world.values(leaf, READER), world.gaps(leaf, READER)), (vec![1], &[][..]));
    assert_eq!((world.values(leaf, ADMIN), world.gaps(leaf, ADMIN)), (vec![1], &[][..]));
}

#[test]
fn a_lower_leaf_gets_the_messages_that_its_parent_has_yet_to_upload() {
    for keeps_local in [false, true] {
        let (mut world, hub, _) = hub_and_site(false);
        world.config.keep_unwanted_local = keeps_local;
        let plant = leaf_of(&mut world, "plant", hub);
        let machine = leaf_of(&mut world, "machine", plant);
        subscribe(&mut world, machine, READER, "x > 0");
        world.advance(SETTLE_TIME);
        world.cut(plant, hub);
        world.advance(SETTLE_TIME);
        send(&mut world, plant, 1..=600);
        world.slow_down(hub, plant, 32, SECOND / 20);
        world.attach(plant, hub);
        world.advance(SECOND);
        world.attach(machine, plant);
        for x in 601..=650 {
            send(&mut world, plant, [x]);
            world.advance(SECOND / 2);
        }
        world.advance(2 * SETTLE_TIME);
        assert_eq!((world.values(machine, READER), world.gaps(machine, READER)), ((1..=650).collect(), &[][..]));
    }
}

#[test]
fn the_messages_of_a_lower_leaf_stay_in_order_across_its_restart() {
    let (mut world, hub, site) = hub_and_site(false);
    let [machine, sibling] = ["machine", "sibling"].map(|name| leaf_of(&mut world, name, site));
    for leaf in [site, sibling] {
        subscribe(&mut world, leaf, READER, "x > 0");
    }
    world.advance(HOUR);
    send(&mut world, machine, [1]);
    world.advance(SECOND);
    world.cut(machine, site);
    send(&mut world, machine, [2]);
    world.kill(machine);
    world.start_leaf_with_log("machine");
    send(&mut world, machine, [3]);
    world.attach(machine, site);
    world.advance(SETTLE_TIME);
    send(&mut world, hub, [4]);
    world.advance(SETTLE_TIME);
    assert_eq!([site, sibling].map(|leaf| world.values(leaf, READER)), [[1, 2, 3, 4]; 2]);
}

#[test]
fn a_message_that_was_uploaded_during_the_outage_arrives_however_old_it_is() {
    let (mut world, hub, site) = hub_and_site(false);
    let van = leaf_of(&mut world, "van", hub);
    subscribe(&mut world, site, READER, "x > 0");
    world.advance(SECOND);
    send(&mut world, van, [1]);
    world.advance(SECOND);
    world.cut(van, hub);
    send(&mut world, van, [2]);
    world.advance(HOUR);
    world.cut(site, hub);
    world.attach(van, hub);
    world.advance(30 * SECOND);
    world.attach(site, hub);
    world.advance(SETTLE_TIME);
    assert_eq!((world.values(site, READER), world.gaps(site, READER)), (vec![1, 2], &[][..]));
}
