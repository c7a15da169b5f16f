//! The subscriptions of a leaf broker get the events of an outage afterwards, or a gap.

use super::statements::without_plain_feeds;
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

const MODES: [Mode; 2] = [Mode::Reliable, Mode::Durable];

/// What a leaf's subscriber has got since the first three events: the values, and the sources of its gaps.
fn outcome(world: &World, leaf: BrokerId) -> (Vec<i64>, Vec<BrokerId>) {
    (world.values(leaf, 1)[3..].to_vec(), world.gaps(leaf, 1).iter().map(|gap| gap.until.origin).collect())
}

#[test]
fn the_events_of_an_outage_arrive_unless_their_source_has_evicted_them() {
    for mode in MODES {
        for (source, parent, outage) in [(0, 0, SECOND), (1, 0, SECOND), (2, 1, SECOND), (1, 1, HOUR)] {
            let (mut world, sources, leaves) = network(mode);
            world.cut(leaves[0], sources[0]);
            world.publish_in(mode, sources[source], 2);
            world.advance(outage);
            world.attach(leaves[0], sources[parent]);
            world.advance(SECOND);
            if outage == HOUR {
                world.attach(leaves[1], leaves[0]);
            }
            world.advance(SETTLE_TIME);
            let is_evicted = mode == Mode::Reliable && outage == HOUR;
            let expected = if is_evicted { (vec![], vec![sources[source]]) } else { (vec![2], vec![]) };
            for leaf in leaves {
                assert_eq!(outcome(&world, leaf), expected, "{mode:?} from source {source} after {outage:?}");
            }
        }
    }
}

#[test]
fn an_old_backlog_that_passes_during_an_outage_arrives() {
    for mode in MODES {
        let (mut world, [a, b, sensor], [site, _]) = network(mode);
        world.cut(sensor, b);
        world.publish_in(mode, sensor, 2);
        world.advance(120 * SECOND);
        world.cut(site, a);
        world.attach(sensor, b);
        world.advance(SETTLE_TIME);
        world.attach(site, a);
        world.advance(SETTLE_TIME);
        assert_eq!(outcome(&world, site), (vec![2], vec![]), "{mode:?}");
    }
}

#[test]
fn an_event_that_still_waits_at_the_parent_leaf_arrives() {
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
    assert_eq!(outcome(&world, device), (vec![2], vec![]));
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
    assert_eq!((&world.values(leaf, 1)[3..], world.gaps(leaf, 1).len()), (&[3, 2][..], 0));
}

#[test]
fn a_reliable_run_that_ends_during_an_outage_is_one_gap_unless_the_leaf_has_all_of_it() {
    for (source, is_clean, is_missed) in
        [1, 2].into_iter().flat_map(|it| [(it, true, true), (it, true, false), (it, false, true)])
    {
        let (mut world, sources @ [a, ..], [site, _]) = network(Mode::Reliable);
        world.cut(site, a);
        if is_missed {
            world.publish_in(Mode::Reliable, sources[source], 2);
            world.advance(SETTLE_TIME);
        }
        if is_clean {
            world.stop(sources[source]);
        } else {
            world.kill(sources[source]);
            let restarted = if source == 1 { world.start_with_log("b") } else { world.start_leaf_with_log("sensor") };
            if source == 1 { world.link(restarted, a) } else { world.attach(restarted, sources[1]) }
        }
        for _ in 0..2 {
            world.advance(SETTLE_TIME);
            world.attach(site, a);
            world.advance(SETTLE_TIME);
            let expected = Vec::from_iter(is_missed.then_some(sources[source]));
            assert_eq!(outcome(&world, site), (vec![], expected), "{source} {is_clean} {is_missed}");
            world.cut(site, a);
        }
    }
}

#[test]
fn a_source_that_comes_and_goes_during_an_outage_is_a_gap_for_the_subscriptions_of_that_time() {
    let (mut world, [a, b, _], [site, _]) = network(Mode::Reliable);
    world.cut(site, a);
    let visitor = world.start_leaf_with_log("visitor");
    world.attach(visitor, b);
    world.publish_in(Mode::Reliable, visitor, 2);
    world.advance(SETTLE_TIME);
    world.stop(visitor);
    world.advance(SETTLE_TIME);
    world.subscribe(site, 2, "s", "x > 0");
    world.attach(site, a);
    world.advance(SETTLE_TIME);
    assert_eq!((outcome(&world, site), world.gaps(site, 2)), ((vec![], vec![visitor]), &[][..]));
}

#[test]
fn a_hub_that_stops_cleanly_leaves_no_gap() {
    let (mut world, [a, b, _], [site, _]) = network(Mode::Reliable);
    world.publish_in(Mode::Reliable, a, 2);
    world.publish_in(Mode::Reliable, a, 0);
    world.input(a, Input::Leaving);
    world.stop(a);
    world.attach(site, b);
    world.advance(HOUR);
    assert_eq!(outcome(&world, site), (vec![2], vec![]));
}

#[test]
fn a_durable_subscription_gets_the_reliable_events_of_a_stop() {
    let (mut world, [a, ..], [site, _]) = network(Mode::Reliable);
    world.subscribe_durably(site, 2);
    world.advance(SETTLE_TIME);
    world.stop(site);
    world.publish_in(Mode::Reliable, a, 2);
    world.advance(10 * SECOND);
    world.start_leaf_with_log("site");
    world.attach(site, a);
    world.subscribe_durably(site, 2);
    world.advance(SETTLE_TIME);
    assert_eq!((world.consumed(site, 2), world.gaps(site, 2)), (vec![2], &[][..]));
}

#[test]
fn on_a_path_without_a_reliable_feed_an_outage_is_a_gap_only_for_reliable_events() {
    for mode in MODES {
        let (mut world, [a, ..], leaves @ [site, _]) = network(mode);
        world.tampering.insert([site, a], without_plain_feeds);
        world.cut(site, a);
        world.publish_in(mode, a, 2);
        world.attach(site, a);
        world.advance(SETTLE_TIME);
        world.publish_in(mode, a, 3);
        world.advance(SETTLE_TIME);
        let expected = if mode == Mode::Reliable { (vec![3], vec![a]) } else { (vec![2, 3], vec![]) };
        assert_eq!(leaves.map(|leaf| outcome(&world, leaf)), [expected.clone(), expected], "{mode:?}");
    }
}
