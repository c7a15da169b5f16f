//! A device wakes, publishes, learns that its events are stored, and stops.

use super::eviction::{keeping, turn_log};
use super::upload::{Reads, Site, start_core};
use crate::support::*;
use enroute_broker::*;
use enroute_types::*;
use std::time::Duration;

const POLICIES: [RetentionPolicy; 2] = [RetentionPolicy::Evict, RetentionPolicy::Refuse];
pub(super) const CALLER: u64 = 7;
const STEP: Duration = Duration::from_millis(10);

pub(super) fn begin_call(world: &mut World, broker: BrokerId, seconds: u64) -> u64 {
    world.command(broker, CALLER, Command::WaitUploaded { timeout_ms: 1_000 * seconds })
}

/// Advances the time until a call has ended, and returns its result and the time that this took.
pub(super) fn end_call(world: &mut World, broker: BrokerId, request: u64) -> (Result<(), Refusal>, Duration) {
    let began = world.now;
    while world.reply(broker, CALLER, request).is_none() {
        assert!(world.now.since(began) < HOUR, "the call does not end");
        world.advance(STEP);
    }
    let result = match world.reply(broker, CALLER, request) {
        Some(Reply::Stored) => Ok(()),
        Some(Reply::Refused(refusal)) => Err(refusal.clone()),
        other => panic!("{other:?}"),
    };
    (result, world.now.since(began))
}

pub(super) fn call(site: &mut Site, seconds: u64) -> (Result<(), Refusal>, Duration) {
    let request = begin_call(&mut site.world, site.leaf, seconds);
    end_call(&mut site.world, site.leaf, request)
}

#[track_caller]
pub(super) fn assert_fails(result: Result<(), Refusal>, kind: RejectionKind, text: &str) {
    let rejection = result.expect_err("the call fails").rejection().expect("a rejection");
    assert!(rejection.kind == kind && rejection.message.contains(text), "{rejection:?} lacks {text:?}");
}

/// Lets a broker leave and stop, and returns the time that this took.
fn leave(world: &mut World, broker: BrokerId, meanwhile: impl FnOnce(&mut World)) -> Duration {
    let began = world.now;
    world.disconnect(broker, 1);
    world.input(broker, Input::Leaving);
    meanwhile(world);
    while !world.broker(broker).has_left() {
        world.advance(STEP);
    }
    let took = world.now.since(began);
    world.stop(broker);
    world.advance(SECOND);
    took
}

/// Starts the leaf again, with its first dial under way.
fn wake(site: &mut Site) {
    site.world.is_dialling = true;
    site.restart_offline();
}

pub(super) fn send_command(site: &mut Site, y: i64) {
    let request = site.world.publish_as(site.hub, 3, Purpose::Event(Mode::Durable), event("y", y));
    site.world.answer(site.hub, 3, request);
}

fn finish_dial(world: &mut World, leaf: BrokerId, hub: BrokerId) {
    world.advance(SECOND);
    world.attach(leaf, hub);
    world.input(leaf, Input::PeersTried);
}

#[test]
fn a_call_ends_when_the_backend_has_the_events_and_needs_no_second_question() {
    for policy in POLICIES {
        let mut site = Site::new(policy, Reads::Archive);
        let home = site.add_core("home", Reads::Durably);
        for x in 2..=4 {
            site.restart_offline();
            site.world.publish_in(Mode::Durable, site.leaf, x);
            let request = begin_call(&mut site.world, site.leaf, 30);
            site.connect();
            let (result, took) = end_call(&mut site.world, site.leaf, request);
            assert!(result.is_ok() && took < SECOND, "{policy:?}: {result:?} after {took:?}");
            assert_eq!(site.world.consumed(home, 1).last(), Some(&x));
        }
        site.world.publish_in(Mode::Durable, site.leaf, 5);
        assert!(matches!(call(&mut site, 30), (Ok(()), took) if took < SECOND));
        site.world.cut(site.leaf, site.hub);
        assert_eq!(call(&mut site, 30), (Ok(()), Duration::ZERO), "nothing is new");
    }
}

#[test]
fn a_call_names_a_full_hub_and_a_missing_uplink() {
    for policy in POLICIES {
        let mut site = Site::new(policy, Reads::Durably);
        site.set_room(site.hub, 0);
        site.world.publish_in(Mode::Durable, site.leaf, 2);
        let (result, took) = call(&mut site, 10);
        assert_fails(result, RejectionKind::NotUploaded, &format!("broker hub ({}) has not stored", site.hub));
        assert_eq!(took, 10 * SECOND);
        site.world.cut(site.leaf, site.hub);
        assert_fails(call(&mut site, 10).0, RejectionKind::NotUploaded, "not connected to a hub");
        site.set_room(site.hub, 1 << 30);
        site.connect();
        assert_eq!(call(&mut site, 10).0, Ok(()));
        site.assert_consumed(site.hub, 1..=2);
    }
}

#[test]
fn a_call_waits_for_an_absent_home_although_the_position_under_evict_does_not() {
    for policy in POLICIES {
        // The answer to the leaf's own question arrives before the call, or crosses the question of the call.
        for head_start in (0..40).map(|steps| steps * DELAY / 2) {
            let mut site = Site::new(policy, Reads::Archive);
            let home = site.add_core("home", Reads::Durably);
            site.world.stop(home);
            site.world.advance(HOUR);
            site.world.publish_in(Mode::Durable, site.leaf, 2);
            site.restart_offline();
            site.connect();
            site.world.advance(head_start);
            assert_fails(call(&mut site, 5).0, RejectionKind::NotUploaded, &format!("broker home ({home}) is absent"));
            site.world.advance(SETTLE_TIME);
            assert_eq!(site.problem("uplink_backlog").is_some(), policy == RetentionPolicy::Refuse);
            let request = begin_call(&mut site.world, site.leaf, 600);
            site.add_core("home", Reads::Durably);
            assert_eq!(end_call(&mut site.world, site.leaf, request).0, Ok(()));
            assert_eq!(site.world.consumed(home, 1).last(), Some(&2));
        }
    }
}

#[test]
fn a_call_that_waits_for_an_absent_home_does_not_hold_the_position_under_evict() {
    let mut site = Site::new(RetentionPolicy::Evict, Reads::Archive);
    let home = site.add_core("home", Reads::Durably);
    site.world.stop(home);
    site.world.advance(HOUR);
    site.restart_offline();
    let upto = site.publish(2..=5);
    let request = begin_call(&mut site.world, site.leaf, 600);
    site.connect();
    site.world.advance(10 * SECOND);
    assert_eq!(site.problem("uplink_backlog"), None);
    assert!(site.releases_within(1, upto));
    assert_eq!(site.problem("events_evicted"), None);
    assert_fails(end_call(&mut site.world, site.leaf, request).0, RejectionKind::NotUploaded, "is absent");
}

#[test]
fn a_call_that_has_ended_costs_no_traffic() {
    let mut site = Site::new(RetentionPolicy::Evict, Reads::Archive);
    let home = site.add_core("home", Reads::Durably);
    site.world.stop(home);
    site.world.advance(HOUR);
    site.world.publish_in(Mode::Durable, site.leaf, 2);
    begin_call(&mut site.world, site.leaf, 86_400);
    let sent_in_ten_minutes = |site: &mut Site| {
        site.world.advance(SETTLE_TIME);
        let before = site.world.frame_bytes[&site.leaf];
        site.world.advance(HOUR / 6);
        site.world.frame_bytes[&site.leaf] - before
    };
    assert!(sent_in_ten_minutes(&mut site) > 0);
    site.world.disconnect(site.leaf, CALLER);
    assert_eq!(sent_in_ten_minutes(&mut site), 0);
}

#[test]
fn a_call_fails_without_waiting_where_nothing_can_confirm() {
    let mut world = World::new();
    let core = world.start_with_log("core");
    let request = begin_call(&mut world, core, 600);
    assert_fails(end_call(&mut world, core, request).0, RejectionKind::InvalidArgument, "core broker");
    let leaf = world.start_leaf("leaf");
    let request = begin_call(&mut world, leaf, 600);
    assert_eq!(end_call(&mut world, leaf, request).0, Err(Refusal::NothingStored));
    let idle = world.start_leaf_with_log("idle");
    let request = begin_call(&mut world, idle, 600);
    assert_eq!(end_call(&mut world, idle, request).0, Ok(()), "it has nothing to upload");
}

#[test]
fn the_backlog_of_a_restart_is_a_problem_until_it_is_stored() {
    for policy in POLICIES {
        let mut site = Site::new(policy, Reads::Durably);
        site.world.cut(site.leaf, site.hub);
        site.publish(2..=200);
        site.restart_offline();
        site.assert_problem("uplink_backlog", "not connected to a hub");
        site.connect();
        site.world.slow_down(site.leaf, site.hub, 64, SECOND / 2);
        let has_cleared = (0..6_000).any(|_| {
            site.world.advance(STEP);
            site.problem("uplink_backlog").is_none()
        });
        assert!(has_cleared);
        site.assert_consumed(site.hub, 1..=200);
    }
}

#[test]
fn a_connected_site_raises_no_problem_for_a_reading() {
    let mut world = World::new();
    let hub = start_core(&mut world, "hub", Reads::Durably);
    let mut site = Site { world, hub, leaf: BrokerId::of_peer("leaf"), policy: RetentionPolicy::Evict };
    for x in [10, 20, 30] {
        site.restart_offline();
        site.connect();
        site.world.advance(SETTLE_TIME);
        for x in x..x + 3 {
            site.world.publish_as(site.leaf, 1, Purpose::Event(Mode::Durable), event("x", x));
            for _ in 0..700 {
                assert_eq!(site.problem("uplink_backlog"), None, "{x}");
                site.world.advance(STEP);
            }
        }
    }
}

#[test]
fn a_waking_leaf_finds_its_subscription_at_once_and_shows_that_it_catches_up() {
    let mut site = Site::new(RetentionPolicy::Evict, Reads::Plainly);
    site.world.await_command(site.leaf, 2, durable_subscription("commands", "y > 0"));
    send_command(&mut site, 1);
    site.world.advance(SETTLE_TIME);
    site.world.stop(site.leaf);
    for y in 2..=100 {
        send_command(&mut site, y);
    }
    wake(&mut site);
    let request = site.world.command(site.leaf, 2, Command::FindDurable { name: "commands".into() });
    assert_eq!(site.world.reply(site.leaf, 2, request), Some(&Reply::Home(None)));
    let request = site.world.command(site.leaf, 2, durable_subscription("commands", "y > 0"));
    assert_eq!(site.world.reply(site.leaf, 2, request), Some(&Reply::Partial { missing: vec![site.leaf] }));
    site.world.disconnect(site.leaf, 2);
    let request = site.world.command(site.leaf, 4, durable_subscription("new", "z > 0"));
    site.world.advance(STEP);
    assert_eq!(site.world.reply(site.leaf, 4, request), None, "a new subscription waits for the uplink");
    let commands = |site: &mut Site| site.world.broker(site.leaf).status_ext().durable.remove(0);
    assert!(commands(&mut site).is_catching_up);
    finish_dial(&mut site.world, site.leaf, site.hub);
    site.world.slow_down(site.leaf, site.hub, 64, SECOND / 5);
    let has_caught_up = (0..6_000).any(|_| {
        site.world.advance(STEP);
        !commands(&mut site).is_catching_up
    });
    assert!(has_caught_up && commands(&mut site).waiting == 100, "{:?}", commands(&mut site));
}

#[test]
fn a_leaf_catches_up_from_a_wake_or_a_lost_uplink_until_it_has_its_commands() {
    for is_nested in [false, true] {
        for has_restarted in [false, true] {
            let mut site = Site::new(RetentionPolicy::Evict, Reads::Plainly);
            let mut parent = site.hub;
            if is_nested {
                parent = site.world.start_leaf("middle");
                site.world.slow_down(parent, site.hub, 1_000, 3 * SECOND);
                site.world.attach(parent, site.hub);
            }
            site.world.await_command(site.leaf, 2, durable_subscription("commands", "y > 0"));
            site.world.disconnect(site.leaf, 2);
            site.world.advance(SETTLE_TIME);
            site.world.cut(site.leaf, site.hub);
            send_command(&mut site, 1);
            if has_restarted {
                wake(&mut site);
            }
            let mut has_caught_up = false;
            for step in 0..6_000 {
                if step == 50 {
                    site.world.attach(site.leaf, parent);
                    site.world.input(site.leaf, Input::PeersTried);
                }
                site.world.advance(STEP);
                let commands = site.world.broker(site.leaf).status_ext().durable.remove(0);
                has_caught_up = !commands.is_catching_up;
                assert!(!has_caught_up || commands.waiting == 1, "{is_nested}, {has_restarted}: step {step}");
            }
            assert!(has_caught_up);
        }
    }
}

#[test]
fn a_stop_just_after_the_offer_sends_a_burst_of_its_run() {
    for head_start in (0..20).map(|steps| steps * SECOND / 10) {
        let mut site = Site::new(RetentionPolicy::Evict, Reads::Durably);
        site.world.stop(site.leaf);
        wake(&mut site);
        for x in 2..=300 {
            site.world.publish_as(site.leaf, 1, Purpose::Event(Mode::Durable), event("x", x));
        }
        site.world.advance(STEP);
        site.world.slow_down(site.leaf, site.hub, 100, SECOND / 5);
        site.connect();
        site.world.input(site.leaf, Input::PeersTried);
        site.world.advance(head_start);
        leave(&mut site.world, site.leaf, |_| ());
        assert_eq!(site.world.consumed(site.hub, 1).len(), 300, "{head_start:?}");
    }
}

#[test]
fn a_stop_waits_for_the_fetch_of_a_distant_backend() {
    let mut site = Site::new(RetentionPolicy::Evict, Reads::Plainly);
    let home = site.add_core("home", Reads::Durably);
    site.world.slow_down(site.hub, home, 10_000, 3 * SECOND / 2);
    site.world.stop(site.leaf);
    for x in 2..=4 {
        site.world.advance(SETTLE_TIME);
        wake(&mut site);
        site.world.publish_as(site.leaf, 1, Purpose::Event(Mode::Durable), event("x", x));
        site.world.advance(STEP);
        let (leaf, hub) = (site.leaf, site.hub);
        leave(&mut site.world, leaf, |world| finish_dial(world, leaf, hub));
        site.world.advance(SETTLE_TIME);
        assert_eq!(site.world.consumed(home, 1).last(), Some(&x));
    }
}

#[test]
fn a_stop_finishes_the_first_dial_and_sends_the_events_of_its_run() {
    for mode in [Mode::Reliable, Mode::Durable] {
        let mut site = Site::new(RetentionPolicy::Evict, Reads::Plainly);
        let home = site.add_core("home", Reads::Durably);
        site.world.slow_down(site.hub, home, 10_000, SECOND / 5);
        site.world.stop(site.leaf);
        for x in 2..=4 {
            wake(&mut site);
            site.world.publish_as(site.leaf, 1, Purpose::Event(mode), event("x", x));
            site.world.advance(STEP);
            assert!(site.world.broker(site.leaf).needs_first_dial());
            let (leaf, hub) = (site.leaf, site.hub);
            assert!(leave(&mut site.world, leaf, |world| finish_dial(world, leaf, hub)) < 3 * SECOND);
            assert_eq!(site.world.consumed(home, 1).last(), Some(&x), "{mode:?}");
        }
        assert_eq!(site.world.gaps(home, 1), [], "{mode:?}");
    }
}

#[test]
fn a_core_broker_that_stops_before_it_has_joined_stays_until_its_peers_have_fetched() {
    for mode in [Mode::Reliable, Mode::Durable] {
        let mut world = World::new();
        let near = start_core(&mut world, "near", Reads::Plainly);
        let far = start_core(&mut world, "far", Reads::Durably);
        world.link(near, far);
        world.advance(SETTLE_TIME);
        for x in 1..=3 {
            world.is_dialling = true;
            let sensor = world.start_with_log("sensor");
            world.publish_as(sensor, 1, Purpose::Event(mode), event("x", x));
            world.advance(STEP);
            let took = leave(&mut world, sensor, |world| {
                world.advance(3 * SECOND);
                world.link(sensor, near);
                world.input(sensor, Input::PeersTried);
            });
            assert!(took < 5 * SECOND, "{mode:?}: {took:?}");
            assert_eq!(world.consumed(far, 1), Vec::from_iter(1..=x), "{mode:?}");
            assert_eq!(world.values(near, 1), Vec::from_iter(1..=x), "{mode:?}");
        }
    }
}

#[test]
fn a_stop_waits_at_most_five_seconds_and_only_for_what_it_can_send() {
    let mut site = Site::new(RetentionPolicy::Refuse, Reads::Durably);
    let leaf = site.leaf;
    site.world.publish_in(Mode::Durable, leaf, 2);
    assert!(!site.world.broker(leaf).has_events_to_send(), "a connected leaf has pushed its event");
    site.world.cut(leaf, site.hub);
    site.publish(3..=2_000);
    assert!(!site.world.broker(leaf).has_events_to_send(), "its first dial is over");

    wake(&mut site);
    assert_eq!(leave(&mut site.world, leaf, |_| ()), Duration::ZERO, "the events are of an earlier run");
    for (has_dial_failed, time) in [(true, STEP), (false, 5 * SECOND)] {
        wake(&mut site);
        site.world.publish_as(leaf, 1, Purpose::Event(Mode::Durable), event("x", 1));
        site.world.advance(STEP);
        let dial = |world: &mut World| {
            if has_dial_failed {
                world.input(leaf, Input::PeersTried);
            }
        };
        assert_eq!(leave(&mut site.world, leaf, dial), time);
    }

    site.restart_offline();
    site.connect();
    site.world.slow_down(leaf, site.hub, 16, SECOND / 5);
    site.world.advance(3 * SECOND);
    site.world.publish_as(leaf, 1, Purpose::Event(Mode::Durable), event("x", 1));
    site.world.advance(STEP);
    assert!(leave(&mut site.world, leaf, |_| ()) < SECOND, "it was uploading a backlog");
}

#[test]
fn unsent_events_outlive_their_segments_and_arrive() {
    for policy in POLICIES {
        let mut site = Site::new(policy, Reads::Durably);
        for round in 0..3 {
            site.restart_offline();
            site.publish(2 + 3 * round..=4 + 3 * round);
            turn_log(&mut site.world, site.leaf, keeping(1 << 20));
        }
        assert_eq!(site.problem("events_evicted"), None);
        site.restart_offline();
        site.connect();
        assert_eq!(call(&mut site, 30).0, Ok(()));
        site.assert_consumed(site.hub, 1..=10);
    }
}

#[test]
fn one_call_fails_after_unsent_events_were_deleted() {
    let mut site = Site::new(RetentionPolicy::Evict, Reads::Durably);
    assert_eq!(call(&mut site, 30).0, Ok(()));
    site.restart_offline();
    // Each event counts for its size and the rest of its entry, and 200 of them fit.
    let budget = 200 * (32 + event("x", 200).as_bytes().len() as u64);
    for values in [2..=151, 152..=301] {
        site.publish(values);
        turn_log(&mut site.world, site.leaf, keeping(budget));
    }
    site.restart_offline();
    site.connect();
    assert_fails(call(&mut site, 30).0, RejectionKind::UploadLost, "its retention has deleted");
    site.restart_offline();
    site.connect();
    assert_eq!(site.world.consumed(site.hub, 1), Vec::from_iter([1].into_iter().chain(152..=301)));
    assert_eq!((site.world.gaps(site.hub, 1).len(), call(&mut site, 30).0), (1, Ok(())));
}
