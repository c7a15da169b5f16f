//! The advertisements of Enroute's own clients.

use crate::support::{SETTLE_TIME, World, durable_subscription, event, parse};
use enroute_broker::*;
use enroute_filter::Event;
use enroute_types::attribute::{REVOCATION, REVOCATION_LIST, REVOCATION_RECIPIENT, internal_only};
use enroute_types::*;

const INTERNAL: u64 = 7;
const ALERTS: u64 = 20;

fn advertise_revocations(world: &mut World, broker: BrokerId) {
    let filter = internal_only(parse("enroute.revocation IS NOT NULL OR enroute.revocations IS NOT NULL"));
    world.command(broker, INTERNAL, Command::Advertise { name: "revocations".into(), filter });
    world.advance(SETTLE_TIME);
}

/// Two brokers. The second has alerts for Oslo, and subscribes to revocations.
fn network() -> (World, [BrokerId; 2]) {
    let mut world = World::new();
    let line = world.line(2);
    for n in 0..ALERTS {
        world.subscribe(line[1], 2, &n.to_string(), &format!("city = 'Oslo' AND item = {n}"));
    }
    world.subscribe(line[1], INTERNAL, "revocations", "enroute.revocation IS NOT NULL");
    advertise_revocations(&mut world, line[0]);
    (world, [line[0], line[1]])
}

fn held(world: &mut World, broker: BrokerId) -> u64 {
    world.advance(SETTLE_TIME);
    world.status(broker).brokers.iter().map(|it| it.interest).sum()
}

fn revocation_for_oslo() -> Event {
    Event::builder().attribute(REVOCATION, "").attribute("city", "Oslo").attribute("item", 1).build().expect("an event")
}

#[test]
fn only_beside_another_advertisement_do_they_keep_filters_away() {
    let (mut world, [bergen, _]) = network();
    assert_eq!(held(&mut world, bergen), ALERTS + 1);
    world.advertise(bergen, "city = 'Bergen'");
    assert_eq!(held(&mut world, bergen), 1);
    world.command(bergen, 1, Command::Unadvertise { name: "city = 'Bergen'".into() });
    assert_eq!(held(&mut world, bergen), ALERTS + 1);
}

#[test]
fn revocations_and_their_group_still_get_their_events() {
    let (mut world, [bergen, oslo]) = network();
    world.advertise(bergen, "city = 'Bergen' AND enroute.revocation IS NULL AND enroute.revocations IS NULL");
    let (filter, sharing) = (parse("enroute.revocations IS NOT NULL"), MemberOptions::default());
    world.await_command(oslo, 8, Command::Join { name: REVOCATION_LIST.into(), filter, sharing });
    world.advance(SETTLE_TIME);
    for attribute in [REVOCATION, REVOCATION_LIST] {
        world.await_publish(bergen, INTERNAL, Event::builder().attribute(attribute, "").build().expect("an event"));
    }
    world.advance(SETTLE_TIME);
    assert_eq!(world.deliveries(oslo, INTERNAL).len(), 1);
    assert_eq!(world.inboxes[&(oslo, ClientId(8))].durable.len(), 1);
}

#[test]
fn a_revocation_with_an_ordinary_attribute_is_outside_them() {
    let (mut world, [bergen, oslo]) = network();
    world.advertise(bergen, "city = 'Bergen'");
    world.advance(SETTLE_TIME);
    let now = world.now;
    assert!(!world.broker(bergen).trace(&revocation_for_oslo(), now).complete);
    assert_eq!(world.await_publish(bergen, INTERNAL, revocation_for_oslo()), Reply::Refused(Refusal::NotAdvertised));
    world.await_publish(bergen, 3, revocation_for_oslo());
    world.advance(SETTLE_TIME);
    assert_eq!(world.deliveries(oslo, 2).len(), 1);
}

#[test]
fn the_dead_letters_of_an_earlier_release_are_not_internal() {
    let (mut world, [bergen, _]) = network();
    world.advertise(bergen, "enroute.internal_only IS NULL AND enroute.table IS NULL");
    world.advertise(bergen, "city = 'Bergen'");
    assert_eq!(held(&mut world, bergen), ALERTS + 1);
}

#[test]
fn a_leaf_that_keeps_unwanted_events_downloads_no_ordinary_filter_in_advance() {
    for (keep_unwanted_local, expected) in [(false, ALERTS + 1), (true, 1)] {
        let (mut world, [hub, _]) = network();
        world.config.keep_unwanted_local = keep_unwanted_local;
        let leaf = world.start_leaf_with_log("site");
        world.attach(leaf, hub);
        advertise_revocations(&mut world, leaf);
        assert_eq!(world.status(hub).leaves[0].told, expected);
        assert_eq!(held(&mut world, hub), ALERTS + 1);
    }
}

#[test]
fn requests_for_revocations_reach_only_the_subscriptions_that_name_them() {
    let mut world = World::new();
    let [hub, asker] = ["hub", "asker"].map(|name| world.start_with_log(name));
    world.link(asker, hub);
    let join = |name: &str, filter| Command::Join { name: name.into(), filter, sharing: MemberOptions::default() };
    world.await_subscribe(hub, 1, "all", "TRUE");
    world.await_command(hub, 2, durable_subscription("all", "TRUE"));
    world.await_command(hub, 3, join("all", parse("TRUE")));
    world.await_subscribe(hub, INTERNAL, "own", "enroute.revocations_for = 'hub'");
    world.await_command(hub, 8, join(REVOCATION_LIST, parse("enroute.revocations IS NOT NULL")));
    world.advance(SETTLE_TIME);
    let [list, exchange] = [REVOCATION_LIST, REVOCATION_RECIPIENT].map(|it| Event::builder().attribute(it, "hub"));
    for (token, request) in (1..).zip([list.build().unwrap(), exchange.build().unwrap(), event("x", 1)]) {
        world.publish_as(asker, 1, Purpose::Request(token), request);
    }
    world.advance(SETTLE_TIME);
    assert_eq!([world.values(hub, 1), world.consumed(hub, 2), world.consumed(hub, 3)], [[1], [1], [1]]);
    assert_eq!(world.deliveries(hub, INTERNAL).len(), 1);
    assert_eq!(world.inboxes[&(hub, ClientId(8))].durable.len(), 1);
}

#[test]
fn a_leaf_downloads_the_filter_for_comparing_revocations_only_of_its_parent() {
    let mut world = World::new();
    let hub = world.start("hub");
    let [site, other] = ["site", "other"].map(|name| world.start_leaf(name));
    for (broker, name) in [(hub, "hub"), (other, "other")] {
        world.subscribe(broker, INTERNAL, "own", &format!("enroute.revocations_for = '{name}'"));
    }
    world.attach(site, hub);
    world.attach(other, hub);
    world.advertise(site, "TRUE");
    world.advance(SETTLE_TIME);
    assert_eq!(world.status(site).uplink.unwrap().interest, 1);
    world.await_publish(site, INTERNAL, Event::builder().attribute(REVOCATION_RECIPIENT, "hub").build().unwrap());
    world.advance(SETTLE_TIME);
    assert_eq!(world.deliveries(hub, INTERNAL).len(), 1);
}
