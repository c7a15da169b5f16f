//! Gaps for the plain subscriptions of a leaf broker, which get no events while the leaf has no path.

use crate::support::{HOUR, SECOND, SETTLE_TIME, World, event};
use enroute_broker::*;
use enroute_types::*;

/// Two core brokers and a leaf of the second, which all publish. A leaf of the first has a leaf of its own, and both
/// have subscribers that have received three events.
fn network(mode: Mode) -> (World, [BrokerId; 3], [BrokerId; 2]) {
    let mut world = World::new();
    let [a, b] = ["a", "b"].map(|name| world.start_with_log(name));
    let [sensor, site, device] = ["sensor", "site", "device"].map(|name| world.start_leaf_with_log(name));
    world.link(a, b);
    world.attach(sensor, b);
    world.attach(site, a);
    world.advance(SECOND);
    world.attach(device, site);
    world.advance(SETTLE_TIME);
    for leaf in [site, device] {
        world.await_subscribe(leaf, 1, "s", "x > 0");
    }
    for source in [a, b, sensor] {
        world.publish_in(mode, source, 1);
    }
    world.advance(2 * SECOND);
    assert_eq!([site, device].map(|leaf| world.values(leaf, 1).len()), [3, 3]);
    (world, [a, b, sensor], [site, device])
}

#[test]
fn events_that_a_leaf_misses_while_it_reconnects_are_reported_as_a_gap() {
    for mode in [Mode::Reliable, Mode::Durable] {
        for (source, parent, outage) in [(0, 0, SECOND), (1, 0, SECOND), (2, 1, SECOND), (1, 1, HOUR)] {
            let (mut world, sources, leaves) = network(mode);
            world.cut(leaves[0], sources[0]);
            let request = world.publish_as(sources[source], 9, Purpose::Event(mode), event("x", 2));
            let Reply::Published(Receipt { id, .. }) = world.answer(sources[source], 9, request) else { panic!() };
            world.advance(outage);
            world.attach(leaves[0], sources[parent]);
            world.advance(SECOND);
            if outage == HOUR {
                world.attach(leaves[1], leaves[0]);
            }
            world.advance(SETTLE_TIME);
            for leaf in leaves {
                let covers = |gap: &Gap| gap.after < id && id <= gap.until && gap.until.origin == id.origin;
                assert!(world.gaps(leaf, 1).iter().any(covers), "{mode:?} from source {source} after {outage:?}");
                assert!(world.status(leaf).counters.gaps > 0);
            }
        }
    }
}

#[test]
fn an_old_backlog_that_passes_during_an_outage_is_a_gap_if_it_matches() {
    for (mode, value) in [(Mode::Reliable, 0), (Mode::Reliable, 2), (Mode::Durable, 0), (Mode::Durable, 2)] {
        let (mut world, [a, b, sensor], [site, _]) = network(mode);
        world.cut(sensor, b);
        world.publish_in(mode, sensor, value);
        world.advance(120 * SECOND);
        world.cut(site, a);
        world.attach(sensor, b);
        world.advance(SETTLE_TIME);
        world.attach(site, a);
        world.advance(SETTLE_TIME);
        let sources: Vec<_> = world.gaps(site, 1).iter().map(|gap| gap.until.origin).collect();
        assert_eq!(sources, Vec::from_iter((value > 0).then_some(sensor)), "{mode:?}");
    }
}

#[test]
fn an_audit_finds_an_event_that_still_waits_at_the_parent_leaf() {
    let (mut world, [core, ..], [site, device]) = network(Mode::Durable);
    world.publish_in(Mode::Durable, site, 0);
    world.advance(SETTLE_TIME);
    world.slow_down(site, core, 64, SECOND / 10);
    world.cut(device, site);
    for value in std::iter::repeat_n(0, 2_000).chain([2]) {
        world.publish_as(site, 9, Purpose::Event(Mode::Durable), event("x", value));
    }
    world.advance(SECOND);
    world.attach(device, site);
    world.advance(10 * SETTLE_TIME);
    assert_eq!(world.gaps(device, 1).iter().map(|gap| gap.until.origin).collect::<Vec<_>>(), [site]);
}

#[test]
fn a_leaf_that_has_missed_no_matching_event_reports_no_gap() {
    for mode in [Mode::Reliable, Mode::Durable] {
        let (mut world, sources, leaves) = network(mode);
        for _ in 0..2 {
            world.cut(leaves[0], sources[0]);
            for source in sources {
                world.publish_in(mode, source, 0);
            }
            world.attach(leaves[0], sources[0]);
            world.advance(3 * SETTLE_TIME);
        }
        assert_eq!(leaves.map(|leaf| world.gaps(leaf, 1).len()), [0, 0], "{mode:?}");
    }
}

#[test]
fn a_gap_of_the_core_broker_reaches_the_subscribers_of_its_leaves() {
    let (mut world, [core, source, _], [leaf, below]) = network(Mode::Reliable);
    world.await_subscribe(core, 1, "s", "x > 0");
    world.kill(source);
    world.start_with_log("b");
    world.link(source, core);
    world.advance(SETTLE_TIME);
    assert_eq!(world.gaps(core, 1).len(), 1);
    assert_eq!([world.gaps(leaf, 1), world.gaps(below, 1)], [world.gaps(core, 1); 2]);
}

/// Publishes a reliable event that is lost between the core brokers, and after `others` unwanted events a best-effort
/// one that overtakes it.
fn overtake_reliable_event(world: &mut World, source: BrokerId, others: usize) {
    world.publish_in(Mode::Reliable, source, 2);
    world.drop_frames_in_flight();
    for _ in 0..others {
        world.publish(source, 9, event("x", 0));
    }
    world.publish(source, 9, event("x", 3));
    world.run();
}

#[test]
fn a_reliable_event_arrives_however_many_events_have_overtaken_it() {
    let (mut world, [_, source, _], leaves) = network(Mode::Reliable);
    overtake_reliable_event(&mut world, source, 66_000);
    world.advance(SETTLE_TIME);
    for leaf in leaves {
        assert_eq!(world.values(leaf, 1)[3..], [3, 2]);
    }
}

#[test]
fn a_later_best_effort_event_does_not_hide_a_missed_reliable_one() {
    let (mut world, [core, source, _], [leaf, _]) = network(Mode::Reliable);
    overtake_reliable_event(&mut world, source, 0);
    world.cut(leaf, core);
    world.advance(SETTLE_TIME);
    world.attach(leaf, core);
    world.advance(SETTLE_TIME);
    assert_eq!((&world.values(leaf, 1)[3..], world.gaps(leaf, 1).len()), (&[3][..], 1));
}

/// Cuts a leaf off while a source publishes some values.
fn miss(world: &mut World, [leaf, hub]: [BrokerId; 2], source: BrokerId, values: &[i64]) {
    world.cut(leaf, hub);
    for value in values {
        world.publish_in(Mode::Durable, source, *value);
    }
    world.advance(SECOND);
    world.attach(leaf, hub);
    world.advance(30 * SECOND);
}

/// A leaf whose last audit is provisional, because it has moved to the other hub.
fn moved_leaf() -> (World, [BrokerId; 3], [BrokerId; 2]) {
    let (mut world, sources @ [a, b, _], [site, _]) = network(Mode::Durable);
    world.cut(site, a);
    world.attach(site, b);
    world.advance(SETTLE_TIME);
    (world, sources, [site, b])
}

#[test]
fn a_later_audit_reports_only_the_events_that_have_had_no_gap() {
    for source in 0..3 {
        let (mut world, sources, link @ [site, _]) = moved_leaf();
        let counts = [&[2][..], &[], &[3]].map(|values| {
            miss(&mut world, link, sources[source], values);
            world.status(site).counters.gaps
        });
        assert_eq!(counts, [1, 1, 2], "source {source}");
    }
}

#[test]
fn an_audit_applies_a_filter_only_to_the_events_since_its_subscription() {
    let (mut world, [source, ..], link @ [site, _]) = moved_leaf();
    world.publish_in(Mode::Durable, source, -1);
    world.advance(30 * SECOND);
    world.await_subscribe(site, 2, "s", "x < 0");
    let counts = [&[][..], &[-2]].map(|values| {
        miss(&mut world, link, source, values);
        world.status(site).counters.gaps
    });
    assert_eq!(counts, [0, 1]);
}
