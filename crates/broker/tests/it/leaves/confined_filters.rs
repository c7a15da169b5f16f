//! The filters that a leaf with a restricted invitation shows, and those that its parent passes on for it.

use crate::support::*;
use enroute_broker::*;
use enroute_types::*;
use std::sync::Arc;
use std::time::Duration;

/// Two core brokers, and a site below the first that may receive `x >= 100`.
fn network() -> (World, [BrokerId; 3]) {
    let mut world = World::new();
    let [hub, other] = ["hub", "other"].map(|name| world.start_with_log(name));
    world.link(hub, other);
    let site = world.start_leaf_with_log("site");
    let bound = Arc::new(Bound { publish: parse("x > 0"), subscribe: parse("x >= 100") });
    world.input(site, Input::Confined(Some(Arc::clone(&bound))));
    world.attach(site, hub);
    world.input(hub, Input::LeafBound { link: world.newest_link(), bound });
    world.advertise(other, "x > 0");
    world.advance(SETTLE_TIME);
    (world, [hub, other, site])
}

/// Whether a core broker would send each of these events to the other one.
fn wanted(world: &mut World, at: BrokerId, values: [i64; 2]) -> [bool; 2] {
    values.map(|x| world.trace(at, x).brokers[0].verdict.wants)
}

#[test]
fn a_site_shows_only_the_filters_of_its_own_clients() {
    let (mut world, [hub, _, site]) = network();
    let lower = world.start_leaf("lower");
    world.attach(lower, site);
    world.advertise(site, "x > 0");
    world.advertise(lower, "secret = 1");
    world.await_subscribe(hub, 2, "s", "x = 7 OR secret = 2");
    world.await_subscribe(lower, 2, "s", "x = 7 OR secret = 3");
    world.await_subscribe(site, 2, "s", "x = 8");
    world.advance(SETTLE_TIME);
    let reports = |world: &mut World| {
        let missing = world.broker(site).trace(&event("secret", 0), Time::default());
        format!("{:?} {missing:?} {:?} {:?}", world.trace(site, 7), world.status(site), world.broker(site).status_ext())
    };
    let text = reports(&mut world);
    assert!(text.contains("x = 8") && !text.contains("x = 7") && !text.contains("secret"), "{text}");
    let trace = world.trace(site, 7);
    assert!(trace.parent.unwrap().verdict.wants && trace.leaves[0].verdict.wants);
    world.input(site, Input::Confined(None));
    assert!(reports(&mut world).contains("secret = 1"), "any other leaf shows them");
}

#[test]
fn a_hub_passes_on_only_the_part_of_a_filter_that_its_site_may_receive() {
    let (mut world, [hub, other, site]) = network();
    world.await_subscribe(site, 2, "s", "x > 0");
    assert_eq!(wanted(&mut world, other, [99, 100]), [false, true]);
    for x in [99, 100] {
        world.publish_in(Mode::Reliable, other, x);
    }
    world.advance(SETTLE_TIME);
    assert_eq!((world.values(site, 2), world.gaps(site, 2)), (vec![100], &[][..]));
    world.cut(site, hub);
    world.advance(SETTLE_TIME);
    assert_eq!(wanted(&mut world, other, [99, 100]), [false, false]);
}

#[test]
fn the_filter_of_a_replay_is_narrowed_too() {
    let (mut world, [_, other, site]) = network();
    let replay = Command::Replay { name: "r".into(), filter: parse("x > 0"), since: Duration::ZERO, after: Vec::new() };
    world.command(site, 2, replay);
    world.advance(SECOND);
    assert_eq!(wanted(&mut world, other, [99, 100]), [false, true]);
    world.disconnect(site, 2);
    world.advance(SETTLE_TIME);
    assert_eq!(wanted(&mut world, other, [99, 100]), [false, false]);
}

#[test]
fn a_site_is_sent_the_filter_that_another_leaf_shares_with_it() {
    let (mut world, [hub, _, site]) = network();
    let sibling = world.start_leaf("sibling");
    world.attach(sibling, hub);
    for leaf in [site, sibling] {
        world.advertise(leaf, "x > 0");
    }
    world.await_subscribe(site, 2, "s", "x > 0");
    world.advance(SETTLE_TIME);
    let goes_up = |world: &mut World, leaf| [99, 100].map(|x| world.trace(leaf, x).parent.unwrap().verdict.wants);
    assert_eq!([goes_up(&mut world, site), goes_up(&mut world, sibling)], [[false, false], [false, true]]);
    world.await_subscribe(sibling, 2, "s", "x > 0");
    world.advance(SETTLE_TIME);
    assert_eq!([goes_up(&mut world, site), goes_up(&mut world, sibling)], [[true, true], [false, true]]);
}

#[test]
fn a_site_is_sent_only_the_filters_that_its_invitation_can_satisfy() {
    let (mut world, [hub, other, site]) = network();
    let link = world.newest_link();
    world.advertise(site, "TRUE");
    world.await_subscribe(hub, 2, "s", "x = -1");
    world.await_subscribe(other, 2, "s", "x = -2 OR x = 2");
    world.advance(SETTLE_TIME);
    assert_eq!(world.status(hub).leaves[0].told, 1);
    let bound = Arc::new(Bound { publish: parse("x > -2"), subscribe: parse("x >= 100") });
    world.input(hub, Input::LeafBound { link, bound });
    world.advance(SECOND);
    assert_eq!(world.status(hub).leaves[0].told, 2);
    world.publish_in(Mode::BestEffort, site, -1);
    world.advance(SECOND);
    assert_eq!(world.values(hub, 2), [-1]);
}
