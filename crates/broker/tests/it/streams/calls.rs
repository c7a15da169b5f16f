//! The answer to a device's call: whom it waits for, what `sync` adds, and what follows a reset.

use super::eviction::{evict, seal};
use super::upload::{Reads, Site, start_core};
use super::wakes::{CALLER, assert_fails, begin_call, call, end_call, send_command};
use crate::support::*;
use enroute_broker::*;
use enroute_types::*;
use std::time::Duration;

fn sync(site: &mut Site, meanwhile: impl FnOnce(&mut Site)) -> Result<Synced, Refusal> {
    let request = site.world.command(site.leaf, CALLER, Command::Sync { timeout_ms: 10_000 });
    meanwhile(site);
    site.world.advance(11 * SECOND);
    match site.world.reply(site.leaf, CALLER, request) {
        Some(Reply::Synced(synced)) => Ok(*synced),
        Some(Reply::Refused(refusal)) => Err(refusal.clone()),
        other => panic!("{other:?}"),
    }
}

fn hang_disk(site: &mut Site, broker: BrokerId, hangs: bool) {
    site.world.disks.get_mut(&broker).expect("a log").is_full = hangs;
    if !hangs {
        site.world.complete_writes(broker);
    }
}

fn has_problem(site: &mut Site, broker: BrokerId, kind: &str) -> bool {
    site.world.input(broker, Input::Timer);
    site.world.broker(broker).status_ext().problems.iter().any(|it| it.kind == kind)
}

/// The values that a new replay at a hub gets while the leaf is switched off.
fn archived(site: &mut Site, hub: BrokerId, client: u64) -> Vec<i64> {
    site.world.kill(site.leaf);
    site.world.await_command(hub, client, replay_command(HOUR, Vec::new()));
    site.world.advance(20 * SECOND);
    site.world.consumed(hub, client)
}

/// Gives the leaf an empty log, and an incarnation below the earlier ones.
fn reset(site: &mut Site) {
    site.world.kill(site.leaf);
    site.world.disks.remove(&site.leaf);
    site.world.incarnations.insert(site.leaf, 10);
    site.restart_offline();
}

#[test]
fn the_first_call_after_a_reset_fails_and_the_site_is_archived_again() {
    let mut site = Site::new(RetentionPolicy::Evict, Reads::Archive);
    let other = site.add_core("other", Reads::Archive);
    reset(&mut site);
    site.world.publish_in(Mode::Durable, site.leaf, 2);
    let request = begin_call(&mut site.world, site.leaf, 600);
    site.connect();
    site.world.advance(2 * 60 * SECOND);
    let hub = site.hub;
    assert!(site.world.broker(site.leaf).incarnation() > 101 && has_problem(&mut site, hub, "leaf_not_archived"));
    site.connect();
    assert_fails(end_call(&mut site.world, site.leaf, request).0, RejectionKind::UploadLost, "reset");
    site.world.publish_in(Mode::Durable, site.leaf, 3);
    assert_eq!(call(&mut site, 30).0, Ok(()));
    assert!(!has_problem(&mut site, hub, "leaf_not_archived") && !has_problem(&mut site, other, "leaf_not_archived"));
    for hub in [hub, other] {
        assert_eq!(archived(&mut site, hub, 9), [1, 3]);
    }
}

#[test]
fn a_reset_fails_one_call_although_the_site_loses_its_power_and_meets_a_stalled_hub() {
    let mut site = Site::new(RetentionPolicy::Evict, Reads::Archive);
    let stalled = site.add_core("stalled", Reads::Archive);
    site.world.advance(SETTLE_TIME);
    reset(&mut site);
    site.world.publish_in(Mode::Durable, site.leaf, 2);
    site.world.attach(site.leaf, stalled);
    site.world.advance(SECOND);
    hang_disk(&mut site, stalled, true);
    site.world.advance(60 * SECOND);
    site.restart_offline();
    site.connect();
    site.world.advance(60 * SECOND);
    site.restart_offline();
    site.connect();
    assert_fails(call(&mut site, 60).0, RejectionKind::UploadLost, "reset");
    site.restart_offline();
    site.world.attach(site.leaf, stalled);
    site.world.advance(60 * SECOND);
    assert!(!has_problem(&mut site, stalled, "leaf_not_archived"));
    site.restart_offline();
    site.connect();
    assert_eq!(call(&mut site, 60).0, Ok(()));
}

#[test]
fn a_call_waits_for_a_second_archive_only_while_that_can_store() {
    let mut site = Site::new(RetentionPolicy::Evict, Reads::Archive);
    let other = site.add_core("other", Reads::Archive);
    hang_disk(&mut site, other, true);
    site.world.publish_in(Mode::Durable, site.leaf, 2);
    assert_fails(call(&mut site, 2).0, RejectionKind::NotUploaded, "broker other");
    assert_eq!(call(&mut site, 10).0, Ok(()));
    assert!(has_problem(&mut site, other, "disk_stalled"));
    assert_eq!(site.world.broker(other).can_archive(), Some(false));
    let upto = site.publish(3..=4);
    assert!(matches!(call(&mut site, 10), (Ok(()), took) if took < SECOND));
    site.world.input(site.leaf, Input::RoomNeeded { upto, keeping: Keeping::default() });
    site.world.advance(SECOND);
    assert!(site.world.disks[&site.leaf].released < upto, "the stalled hub may still fetch those events");
    hang_disk(&mut site, other, false);
    site.world.advance(5 * SECOND);
    assert!(!has_problem(&mut site, other, "disk_stalled"));
    assert_eq!(archived(&mut site, other, 9), [1, 2, 3, 4]);
}

#[test]
fn a_call_does_not_wait_for_a_third_archive_unless_the_leaf_refuses() {
    for policy in [RetentionPolicy::Evict, RetentionPolicy::Refuse] {
        let mut site = Site::new(policy, Reads::Archive);
        site.add_core("second", Reads::Archive);
        let third = site.add_core("third", Reads::Archive);
        hang_disk(&mut site, third, true);
        site.world.publish_in(Mode::Durable, site.leaf, 2);
        match call(&mut site, 20) {
            (result, took) if policy == RetentionPolicy::Evict => assert!(result.is_ok() && took < SECOND, "{took:?}"),
            (result, _) => assert_fails(result, RejectionKind::NotUploaded, "broker third"),
        }
    }
}

#[test]
fn a_call_waits_for_a_stalled_home_without_an_archive_and_names_a_stalled_hub() {
    let mut site = Site::new(RetentionPolicy::Evict, Reads::Archive);
    site.add_core("other", Reads::Archive);
    let home = site.add_core("home", Reads::Durably);
    for (x, (broker, name)) in (2..).zip([(home, "broker home"), (site.hub, "broker hub")]) {
        hang_disk(&mut site, broker, true);
        site.world.publish_in(Mode::Durable, site.leaf, x);
        assert_fails(call(&mut site, 20).0, RejectionKind::NotUploaded, name);
        hang_disk(&mut site, broker, false);
        assert_eq!(call(&mut site, 20).0, Ok(()));
    }
}

#[test]
fn a_sync_counts_the_commands_of_an_absence_and_needs_a_live_path() {
    let mut site = Site::new(RetentionPolicy::Evict, Reads::Archive);
    site.world.await_command(site.leaf, 2, durable_subscription("commands", "y > 0"));
    site.restart_offline();
    (1..=3).for_each(|y| send_command(&mut site, y));
    assert_fails(sync(&mut site, |_| {}).map(drop), RejectionKind::NotUploaded, "not connected");
    assert_eq!(sync(&mut site, Site::connect), Ok(Synced { waiting: 3, delayed_sources: 0 }));
    send_command(&mut site, 4);
    assert_eq!(sync(&mut site, |_| {}), Ok(Synced { waiting: 4, delayed_sources: 0 }));
    site.world.mute(site.leaf, site.hub);
    assert_fails(sync(&mut site, |_| {}).map(drop), RejectionKind::NotSynced, "has not answered");
}

#[test]
fn a_replay_that_resumes_asks_no_archived_leaf() {
    let mut site = Site::new(RetentionPolicy::Evict, Reads::Archive);
    site.publish(2..=5);
    site.world.advance(SECOND);
    let first = site.world.deliveries(site.hub, 1)[0].0;
    // A leaf that answers nothing would hold up a replay that needs it.
    site.world.mute(site.leaf, site.hub);
    site.world.command(site.hub, 9, replay_command(HOUR, vec![first]));
    site.world.advance(Duration::from_millis(500));
    assert_eq!(site.world.consumed(site.hub, 9), [2, 3, 4, 5]);
}

#[test]
fn a_replay_finds_its_position_in_an_archive_that_has_lost_older_entries() {
    let mut site = Site::new(RetentionPolicy::Evict, Reads::Archive);
    let old = seal(&mut site.world, site.hub);
    evict(&mut site.world, site.hub, old);
    for x in 2..=5 {
        site.world.publish_in(Mode::Durable, site.leaf, x);
        site.world.advance(60 * SECOND);
    }
    let second = site.world.deliveries(site.hub, 1)[1].0;
    site.world.stop(site.hub);
    site.hub = start_core(&mut site.world, "hub", Reads::Archive);
    site.connect();
    site.world.advance(20 * SECOND);
    site.world.mute(site.leaf, site.hub);
    site.world.command(site.hub, 9, replay_command(Duration::ZERO, vec![second]));
    site.world.advance(Duration::from_millis(500));
    assert_eq!((site.world.consumed(site.hub, 9), site.world.gaps(site.hub, 9).len()), (vec![3, 4, 5], 0));
}

#[test]
fn a_sync_fails_while_its_hub_cannot_copy_the_commands_of_another() {
    let mut site = Site::new(RetentionPolicy::Evict, Reads::Archive);
    let other = site.add_core("other", Reads::Archive);
    let backend = site.world.start_leaf_with_log("backend");
    site.world.attach(backend, other);
    site.world.await_command(site.leaf, 2, durable_subscription("commands", "x > 100"));
    site.world.advance(20 * SECOND);
    assert_eq!(sync(&mut site, |_| {}), Ok(Synced { waiting: 0, delayed_sources: 0 }));
    let hub = site.hub;
    hang_disk(&mut site, hub, true);
    site.world.publish_in(Mode::Durable, backend, 101);
    site.world.advance(20 * SECOND);
    assert!(sync(&mut site, |_| {}).is_err());
    let synced = sync(&mut site, |site| hang_disk(site, hub, false));
    assert_eq!(synced, Ok(Synced { waiting: 1, delayed_sources: 0 }));
}

#[test]
fn a_sync_counts_an_absent_hub_whose_archive_may_have_commands() {
    for (has_published, is_clean) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut site = Site::new(RetentionPolicy::Evict, Reads::Archive);
        let other = site.add_core("other", Reads::Archive);
        site.world.await_command(site.leaf, 2, durable_subscription("commands", "x > 100"));
        site.world.advance(SETTLE_TIME);
        assert_eq!(sync(&mut site, |_| {}), Ok(Synced { waiting: 0, delayed_sources: 0 }));
        site.restart_offline();
        if has_published {
            site.world.publish_in(Mode::Durable, other, 101);
        }
        if is_clean {
            site.world.stop(other)
        } else {
            site.world.kill(other)
        };
        site.world.advance(SECOND);
        assert_eq!(sync(&mut site, Site::connect), Ok(Synced { waiting: 0, delayed_sources: 1 }));
        let other = start_core(&mut site.world, "other", Reads::Archive);
        site.world.link(other, site.hub);
        site.world.advance(SETTLE_TIME);
        assert_eq!(sync(&mut site, |_| {}), Ok(Synced { waiting: has_published.into(), delayed_sources: 0 }));
    }
}
