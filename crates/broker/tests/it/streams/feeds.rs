//! The speed and the cost of a leaf's feeds, and the events that no feed brings.

use crate::support::*;
use enroute_broker::*;
use enroute_filter::Event;
use enroute_types::*;
use std::sync::Arc;
use std::time::Duration;

const MODES: [Mode; 2] = [Mode::Reliable, Mode::Durable];
const EVENT_BYTES: usize = 2_000;

/// A hub, and a leaf with a plain subscriber on an uplink with this round trip.
fn site(round_trip: Duration) -> (World, BrokerId, BrokerId) {
    let mut world = World::new();
    let (hub, leaf) = (world.start_with_log("hub"), world.start_leaf("leaf"));
    world.slow_down(leaf, hub, 1_000_000, round_trip);
    world.attach(leaf, hub);
    world.advance(SETTLE_TIME);
    world.await_subscribe(leaf, 1, "s", "x > 0");
    world.advance(SETTLE_TIME);
    (world, hub, leaf)
}

fn burst(world: &mut World, broker: BrokerId, mode: Mode, events: impl Iterator<Item = Event>) {
    for event in events {
        world.publish_as(broker, 9, Purpose::Event(mode), event);
    }
}

fn large(x: i64) -> Event {
    Event::builder().attribute("x", x).payload(vec![7; EVENT_BYTES]).build().expect("an event")
}

#[test]
fn a_burst_beyond_the_window_arrives_whole() {
    for mode in MODES {
        let (mut world, hub, leaf) = site(SECOND * 6 / 10);
        world.publish_in(mode, hub, 0);
        burst(&mut world, hub, mode, (1..=70_000).map(|x| event("x", x)));
        world.advance(5 * SECOND);
        assert!(world.values(leaf, 1).into_iter().eq(1..=70_000), "{mode:?}: {}", world.values(leaf, 1).len());
    }
}

#[test]
fn ten_new_filters_a_second_delay_the_events_only_at_first() {
    for mode in MODES {
        let (mut world, hub, leaf) = site(SECOND * 6 / 10);
        for step in 1..=200 {
            world.subscribe(leaf, 2, &step.to_string(), &format!("y = {step}"));
            burst(&mut world, hub, mode, [event("x", step)].into_iter());
            world.advance(SECOND / 10);
            let missing = step - world.values(leaf, 1).len() as i64;
            assert!(missing <= if step < 100 { 50 } else { 10 }, "{mode:?}: {missing} at step {step}");
        }
        world.advance(SETTLE_TIME);
        burst(&mut world, hub, mode, [event("y", 200)].into_iter());
        world.advance(SETTLE_TIME);
        assert_eq!((world.values(leaf, 1).len(), world.deliveries(leaf, 2).len()), (200, 1));
    }
}

#[test]
fn a_covered_filter_needs_no_request() {
    let (mut world, hub, leaf) = site(SECOND);
    let before = world.frame_bytes[&hub];
    world.await_subscribe(leaf, 2, "s", "x > 5");
    world.advance(SETTLE_TIME);
    assert_eq!(world.frame_bytes[&hub], before);
}

#[test]
fn a_replaced_filter_gets_no_past_and_loses_no_event_of_an_outage() {
    for mode in MODES {
        let (mut world, hub, leaf) = site(SECOND / 10);
        world.publish_in(mode, hub, 1);
        world.publish_in(mode, hub, -1);
        world.advance(100 * SECOND);
        world.await_subscribe(leaf, 1, "s", "x <> 0");
        world.advance(SETTLE_TIME);
        world.cut(leaf, hub);
        world.publish_in(mode, hub, 2);
        for step in 0..20 {
            world.advance(SECOND);
            world.subscribe(leaf, 1, "s", &format!("x > -{step}"));
        }
        world.attach(leaf, hub);
        world.advance(SETTLE_TIME);
        assert_eq!(world.values(leaf, 1), [1, 2], "{mode:?}");
    }
}

#[test]
fn an_uplink_carries_one_copy_for_its_leaf_and_two_for_eight_lower_ones() {
    for (mode, (lower_leaves, most)) in MODES.into_iter().flat_map(|mode| [(mode, (0, 1.1)), (mode, (8, 2.2))]) {
        let (mut world, hub, leaf) = site(SECOND / 10);
        world.slow_down(leaf, hub, 2_000, SECOND / 10);
        let lower = Vec::from_iter((0..lower_leaves).map(|number| world.start_leaf(&format!("lower{number}"))));
        for &below in &lower {
            world.attach(below, leaf);
            world.await_subscribe(below, 1, "s", "x > 0");
        }
        world.publish_in(mode, hub, 1);
        world.advance(SETTLE_TIME);
        let measured = Vec::from_iter([hub].into_iter().chain(lower.first().copied()));
        let before = Vec::from_iter(measured.iter().map(|it| world.frame_bytes[it]));
        burst(&mut world, hub, mode, (2..=500).map(large));
        world.advance(6 * SETTLE_TIME);
        for ((broker, before), most) in measured.iter().zip(before).zip([most, 1.1]) {
            let copies = (world.frame_bytes[broker] - before) as f64 / (499 * EVENT_BYTES) as f64;
            assert!(copies < most, "{mode:?} with {lower_leaves}: {copies}");
        }
        assert!(lower.iter().chain([&leaf]).all(|it| world.values(*it, 1).into_iter().eq(1..=500)));
    }
}

#[test]
fn the_eviction_of_unwanted_events_is_no_gap_after_a_cut() {
    let (mut world, hub, leaf) = site(SECOND / 10);
    // The hub reads some of those events itself, so their sources never advance it.
    world.await_subscribe(hub, 1, "s", "x < -25");
    let sources = Vec::from_iter((0..50).map(|number| world.start_leaf(&format!("source{number}"))));
    for source in &sources {
        world.attach(*source, hub);
    }
    for minute in 0..40 {
        for (&source, number) in sources.iter().chain([&hub]).zip(0..) {
            world.publish_in(Mode::Reliable, source, -number);
        }
        let is_cut = minute % 13 == 12;
        if is_cut {
            world.cut(leaf, hub);
        }
        world.advance(60 * SECOND);
        if is_cut {
            world.attach(leaf, hub);
        }
    }
    world.advance(SETTLE_TIME);
    assert_eq!(world.gaps(leaf, 1), []);
}

#[test]
fn the_deletion_of_unwanted_events_is_no_gap_after_a_cut() {
    let (mut world, hub, leaf) = site(SECOND / 10);
    world.publish_in(Mode::Durable, hub, -1);
    world.publish_in(Mode::Durable, hub, -2);
    let upto = world.disks[&hub].end();
    world.input(hub, Input::Stored { upto, is_full: true });
    world.advance(SETTLE_TIME);
    world.input(hub, Input::RetentionDue { upto, is_over_size: true, keeping: Keeping::default() });
    world.kill(hub);
    world.start_with_log("hub");
    world.attach(leaf, hub);
    world.advance(SETTLE_TIME);
    assert_eq!(world.gaps(leaf, 1), []);
}

#[test]
fn a_local_event_reaches_all_levels_of_its_site_once() {
    for mode in MODES {
        let (mut world, hub, top) = site(SECOND / 10);
        let bound = Some(Arc::new(Bound { publish: parse("x >= 100"), subscribe: parse("x > 0") }));
        world.input(top, Input::KeepForbiddenLocal(bound.clone()));
        world.input(top, Input::Confined(bound));
        let [middle, bottom, beside] = ["middle", "bottom", "beside"].map(|name| world.start_leaf_with_log(name));
        for (leaf, parent) in [(middle, top), (bottom, middle), (beside, middle)] {
            world.attach(leaf, parent);
            world.await_subscribe(leaf, 1, "s", "x > 0");
        }
        world.await_subscribe(hub, 1, "s", "x > 0");
        for x in [1, 100, 2] {
            world.publish_in(mode, bottom, x);
            world.advance(SETTLE_TIME);
        }
        assert_eq!([top, middle, bottom, beside].map(|leaf| world.values(leaf, 1)), [[1, 100, 2]; 4], "{mode:?}");
        assert_eq!(world.values(hub, 1), [100]);
    }
}

#[test]
fn a_leaf_that_has_seen_a_lost_run_of_its_hub_reveals_it_to_the_others() {
    let (mut world, hub, witness) = site(SECOND / 10);
    let other = world.start_leaf("other");
    world.attach(other, hub);
    world.await_subscribe(other, 1, "s", "x > 0");
    world.publish_in(Mode::Durable, hub, 1);
    world.advance(SETTLE_TIME);
    world.stop(hub);
    let snapshot = world.disks[&hub].clone();
    world.start_with_log("hub");
    world.attach(witness, hub);
    world.publish_in(Mode::Durable, hub, 2);
    world.advance(SETTLE_TIME);
    world.kill(hub);
    world.disks.insert(hub, snapshot);
    world.start_with_log("hub");
    for leaf in [other, witness] {
        world.attach(leaf, hub);
        world.advance(SETTLE_TIME);
    }
    world.publish_in(Mode::Durable, hub, 3);
    world.advance(SETTLE_TIME);
    assert_eq!([other, witness].map(|leaf| world.values(leaf, 1)), [vec![1, 3], vec![1, 2, 3]]);
    assert!([other, witness].iter().all(|leaf| !world.gaps(*leaf, 1).is_empty()));
}

#[test]
fn a_replay_of_the_past_reports_an_absent_member_that_has_never_published() {
    for (has_log, is_clean, gaps) in [(true, false, 1), (true, true, 0), (false, false, 0)] {
        let (mut world, hub, _) = site(SECOND / 10);
        let member = if has_log { world.start_leaf_with_log("member") } else { world.start_leaf("member") };
        world.attach(member, hub);
        world.advance(SETTLE_TIME);
        if is_clean {
            world.stop(member)
        } else {
            world.cut(member, hub)
        }
        world.command(hub, 2, replay_command(HOUR, Vec::new()));
        world.advance(SETTLE_TIME);
        assert_eq!(world.gaps(hub, 2).len(), gaps, "log: {has_log}, clean: {is_clean}");
    }
}
