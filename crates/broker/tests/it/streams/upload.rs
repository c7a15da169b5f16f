//! A leaf deletes its durable events only when other brokers have stored them, and learns of that in time.

use super::eviction::seal;
use crate::support::*;
use enroute_broker::*;
use enroute_types::*;
use std::ops::RangeInclusive;

const MINUTE: std::time::Duration = std::time::Duration::from_secs(60);

/// A hub, and a leaf whose first event has arrived there.
pub(super) struct Site {
    pub(super) world: World,
    pub(super) hub: BrokerId,
    pub(super) leaf: BrokerId,
    pub(super) policy: RetentionPolicy,
}

/// The way in which a core broker reads the leaf's events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reads {
    Durably,
    Archive,
    Plainly,
}

pub(super) fn start_core(world: &mut World, name: &str, reads: Reads) -> BrokerId {
    world.config.name = name.into();
    world.config.archive = (reads == Reads::Archive).then(ArchiveConfig::default);
    let broker = world.start_with_log(name);
    world.config.archive = None;
    match reads {
        Reads::Durably => world.await_command(broker, 1, durable_subscription(name, "x > 0")),
        Reads::Archive | Reads::Plainly => world.await_subscribe(broker, 1, "s", "x > 0"),
    };
    broker
}

impl Site {
    pub(super) fn new(policy: RetentionPolicy, reads: Reads) -> Site {
        Site::in_world(World::new(), policy, reads)
    }

    pub(super) fn in_world(mut world: World, policy: RetentionPolicy, reads: Reads) -> Site {
        let hub = start_core(&mut world, "hub", reads);
        let mut site = Site { world, hub, leaf: BrokerId::of_peer("leaf"), policy };
        // This leaves room for a clock that goes back.
        site.world.incarnations.insert(site.leaf, 100);
        site.restart_offline();
        site.connect();
        site.publish(1..=1);
        site.world.advance(MINUTE);
        site
    }

    /// Switches the leaf off without a clean stop, and on again.
    pub(super) fn restart_offline(&mut self) {
        self.world.kill(self.leaf);
        self.world.config.name = "leaf".into();
        self.world.config.retention = self.policy;
        self.world.start_leaf_with_log("leaf");
        self.world.config.retention = RetentionPolicy::Evict;
    }

    pub(super) fn connect(&mut self) {
        self.world.attach(self.leaf, self.hub);
    }

    pub(super) fn add_core(&mut self, name: &str, reads: Reads) -> BrokerId {
        let broker = start_core(&mut self.world, name, reads);
        self.world.link(broker, self.hub);
        self.world.advance(SETTLE_TIME);
        broker
    }

    /// Publishes a segment, and returns its end.
    pub(super) fn publish(&mut self, values: RangeInclusive<i64>) -> Position {
        for x in values {
            self.world.publish_in(Mode::Durable, self.leaf, x);
        }
        seal(&mut self.world, self.leaf)
    }

    /// Reminds the leaf for some seconds that a segment exceeds its size limit, as its driver does.
    pub(super) fn releases_within(&mut self, seconds: u64, upto: Position) -> bool {
        (0..seconds).any(|_| {
            self.world.input(self.leaf, Input::RetentionDue { upto, is_over_size: true, keeping: Keeping::default() });
            self.world.advance(SECOND);
            self.world.disks[&self.leaf].released == upto
        })
    }

    pub(super) fn set_room(&mut self, broker: BrokerId, bytes: u64) {
        self.world.input(broker, Input::DiskRoom { bytes });
    }

    /// The cause and the remedy of a problem of the leaf.
    pub(super) fn problem(&mut self, kind: &str) -> Option<String> {
        self.world.input(self.leaf, Input::Timer);
        let problems = self.world.broker(self.leaf).status_ext().problems;
        problems.into_iter().find(|it| it.kind == kind).map(|it| format!("{}: {}", it.cause, it.remedy))
    }

    pub(super) fn assert_problem(&mut self, kind: &str, text: &str) {
        let problem = self.problem(kind);
        assert!(problem.as_ref().is_some_and(|it| it.contains(text)), "{problem:?} lacks {text:?}");
    }

    /// Asserts that a broker's durable subscription has exactly these events, and no gap.
    pub(super) fn assert_consumed(&self, broker: BrokerId, values: RangeInclusive<i64>) {
        assert_eq!(self.world.consumed(broker, 1), Vec::from_iter(values));
        assert_eq!(self.world.gaps(broker, 1), []);
    }
}

#[test]
fn a_full_hub_holds_its_leaf_back_and_is_named() {
    for reads in [Reads::Durably, Reads::Archive] {
        let mut site = Site::new(RetentionPolicy::Refuse, reads);
        site.set_room(site.hub, 0);
        let upto = site.publish(2..=5);
        assert!(!site.releases_within(120, upto), "{reads:?}");
        let cause = format!("broker hub ({}) has not stored", site.hub);
        site.assert_problem("log_full", &cause);
        site.assert_problem("uplink_backlog", &cause);
        site.set_room(site.hub, 1 << 30);
        assert!(site.releases_within(10, upto), "{reads:?}");
        assert_eq!(site.problem("log_full").or(site.problem("uplink_backlog")), None);
        if reads == Reads::Durably {
            site.assert_consumed(site.hub, 1..=5);
        }
    }
}

#[test]
fn an_eviction_that_a_full_hub_has_caused_raises_the_alarm() {
    let mut site = Site::new(RetentionPolicy::Evict, Reads::Durably);
    site.set_room(site.hub, 0);
    let upto = site.publish(2..=5);
    site.world.advance(5 * SECOND);
    assert!(site.releases_within(1, upto));
    site.assert_problem("events_evicted", &format!("broker hub ({}) has not stored", site.hub));
}

#[test]
fn a_full_partition_waits_for_a_full_hub_under_either_policy() {
    for policy in [RetentionPolicy::Evict, RetentionPolicy::Refuse] {
        let mut site = Site::new(policy, Reads::Durably);
        site.set_room(site.hub, 0);
        let upto = site.publish(2..=5);
        site.world.advance(5 * SECOND);
        assert_eq!(site.problem("uplink_backlog"), None);
        site.set_room(site.leaf, 0);
        site.assert_problem("uplink_backlog", &format!("broker hub ({}) has not stored", site.hub));
        site.world.advance(2 * MINUTE);
        site.world.input(site.leaf, Input::RoomNeeded { upto, keeping: Keeping::default() });
        site.world.advance(SECOND);
        assert_ne!(site.world.disks[&site.leaf].released, upto);
    }
}

#[test]
fn a_hub_answers_only_after_its_commit() {
    let mut site = Site::new(RetentionPolicy::Refuse, Reads::Durably);
    site.world.disks.get_mut(&site.hub).expect("a log").is_full = true;
    let upto = site.publish(2..=5);
    assert!(!site.releases_within(60, upto));
    site.world.kill(site.hub);
    site.world.disks.get_mut(&site.hub).expect("a log").is_full = false;
    site.restart_offline();
    start_core(&mut site.world, "hub", Reads::Durably);
    site.connect();
    assert!(site.releases_within(5, upto));
    site.assert_consumed(site.hub, 1..=5);
}

#[test]
fn a_hub_with_a_failed_log_answers_only_if_it_would_store_nothing() {
    for reads in [Reads::Durably, Reads::Archive, Reads::Plainly] {
        let mut site = Site::new(RetentionPolicy::Refuse, reads);
        site.world.input(site.hub, Input::StorageFailed { reason: "broken".into() });
        let upto = site.publish(2..=5);
        assert_eq!(site.releases_within(60, upto), reads == Reads::Plainly, "{reads:?}");
    }
}

#[test]
fn a_hub_that_crashes_after_its_answer_reports_no_gap() {
    let mut site = Site::new(RetentionPolicy::Refuse, Reads::Durably);
    // No entry at the hub shows that it has read these, because they match nothing.
    let upto = site.publish(-5..=-1);
    assert!(site.releases_within(2, upto));
    site.world.kill(site.hub);
    site.restart_offline();
    start_core(&mut site.world, "hub", Reads::Durably);
    site.connect();
    site.publish(2..=2);
    site.assert_consumed(site.hub, 1..=2);
}

#[test]
fn a_leaf_waits_for_an_archive_that_is_behind_the_cursor() {
    let mut site = Site::new(RetentionPolicy::Refuse, Reads::Plainly);
    site.world.kill(site.hub);
    site.world.disks.remove(&site.hub);
    let upto = site.publish(2..=500);
    // The cursor of the new hub skips events of this age, but its archive fetches them.
    site.world.advance(HOUR);
    site.publish(501..=501);
    site.world.slow_down(site.leaf, site.hub, 8, SECOND / 5);
    start_core(&mut site.world, "hub", Reads::Archive);
    site.restart_offline();
    site.connect();
    assert!(site.releases_within(300, upto));
    site.world.kill(site.leaf);
    site.world.command(site.hub, 2, replay_command(24 * HOUR, Vec::new()));
    site.world.advance(SETTLE_TIME);
    assert!(site.world.consumed(site.hub, 2).starts_with(&Vec::from_iter(1..=500)));
}

#[test]
fn a_brief_connection_frees_the_log_for_one_entry() {
    for policy in [RetentionPolicy::Refuse, RetentionPolicy::Evict] {
        let mut site = Site::new(policy, Reads::Durably);
        site.restart_offline();
        for wake in 1..=5 {
            let upto = site.publish(wake * 10 - 8..=wake * 10 + 1);
            site.restart_offline();
            site.world.advance(SECOND);
            site.connect();
            site.world.advance(SECOND / 2);
            let recorded = site.world.disks[&site.leaf].end();
            site.world.advance(5 * SECOND);
            assert_eq!(site.world.disks[&site.leaf].end(), recorded);
            site.restart_offline();
            assert!(site.releases_within(1, upto), "at wake {wake}");
        }
        assert_eq!(site.problem("events_evicted"), None);
        site.assert_consumed(site.hub, 1..=51);
    }
}

#[test]
fn a_leaf_that_is_switched_off_during_an_upload_remembers_the_stored_segments() {
    let mut site = Site::new(RetentionPolicy::Refuse, Reads::Durably);
    site.restart_offline();
    let first = site.publish(2..=40);
    let last = site.publish(41..=1_000);
    site.restart_offline();
    site.world.slow_down(site.leaf, site.hub, 16, SECOND / 5);
    site.connect();
    site.world.advance(10 * SECOND);
    site.restart_offline();
    assert!(site.releases_within(1, first));
    assert!(!site.releases_within(1, last));
}

#[test]
fn a_refusing_leaf_waits_for_an_absent_home_until_it_returns_or_is_retired() {
    for returns in [true, false] {
        let mut site = Site::new(RetentionPolicy::Refuse, Reads::Archive);
        let home = site.add_core("home", Reads::Durably);
        site.world.stop(home);
        site.world.advance(HOUR);
        let upto = site.publish(2..=5);
        assert!(!site.releases_within(120, upto));
        site.assert_problem("log_full", &format!("broker home ({home}) is absent"));
        site.assert_problem("uplink_backlog", "enroute fleet retire");
        if returns {
            site.add_core("home", Reads::Durably);
            assert!(site.releases_within(1, upto));
            assert!(site.world.consumed(home, 1).ends_with(&[2, 3, 4, 5]));
            assert_eq!(site.world.gaps(home, 1), []);
        } else {
            site.world.demand(site.hub, 2, Command::RetireBroker { broker: "home".into(), force: true });
            assert!(site.releases_within(65, upto));
        }
    }
}

#[test]
fn other_absent_brokers_are_not_awaited() {
    for (policy, reads) in [(RetentionPolicy::Evict, Reads::Durably), (RetentionPolicy::Refuse, Reads::Plainly)] {
        let mut site = Site::new(policy, Reads::Durably);
        let other = site.add_core("other", reads);
        site.world.kill(other);
        site.world.advance(HOUR);
        let upto = site.publish(2..=5);
        site.world.advance(SECOND);
        assert!(site.releases_within(1, upto));
        assert_eq!(site.problem("events_evicted"), None);
    }
}

#[test]
fn a_broker_that_has_deleted_its_subscription_is_not_awaited() {
    let mut site = Site::new(RetentionPolicy::Refuse, Reads::Durably);
    let home = site.add_core("home", Reads::Durably);
    site.world.disconnect(home, 1);
    site.world.await_command(home, 2, Command::Forget { name: "home".into() });
    site.world.advance(SECOND);
    site.world.kill(home);
    site.world.advance(HOUR);
    let upto = site.publish(2..=5);
    assert!(site.releases_within(2, upto));
}

#[test]
fn a_lower_leaf_does_not_take_a_silent_hub_for_one_that_echoes_nothing() {
    // The link above the middle leaf dies at each step of the lower leaf's attachment.
    for steps in 0..10 {
        let mut site = Site::new(RetentionPolicy::Refuse, Reads::Durably);
        let middle = site.world.start_leaf("middle");
        site.world.attach(middle, site.hub);
        site.world.advance(SECOND);
        site.world.cut(site.leaf, site.hub);
        site.world.attach(site.leaf, middle);
        site.world.advance(SETTLE_TIME);
        site.world.cut(site.leaf, middle);
        site.world.attach(site.leaf, middle);
        site.world.advance(steps * DELAY / 2);
        site.world.mute(middle, site.hub);
        let upto = site.publish(2..=5);
        assert!(!site.releases_within(120, upto), "after {steps} steps");
    }
}

#[test]
fn a_full_broker_behind_the_hub_holds_a_lower_leaf_back() {
    let mut site = Site::new(RetentionPolicy::Refuse, Reads::Plainly);
    let home = site.add_core("home", Reads::Durably);
    let middle = site.world.start_leaf("middle");
    site.world.attach(middle, site.hub);
    site.world.advance(SECOND);
    site.restart_offline();
    site.world.attach(site.leaf, middle);
    site.world.advance(SETTLE_TIME);
    site.set_room(home, 0);
    let upto = site.publish(2..=5);
    assert!(!site.releases_within(120, upto));
    site.assert_problem("log_full", &format!("broker home ({home}) has not stored"));
    site.set_room(home, 1 << 30);
    assert!(site.releases_within(10, upto));
    assert!(site.world.consumed(home, 1).ends_with(&[2, 3, 4, 5]));
}

#[test]
fn the_lower_answer_of_a_restored_hub_protects_what_remains() {
    let mut site = Site::new(RetentionPolicy::Refuse, Reads::Durably);
    let backup = site.world.disks[&site.hub].clone();
    let upto = site.publish(2..=500);
    site.world.advance(SECOND);
    site.world.kill(site.hub);
    site.world.disks.insert(site.hub, backup);
    site.world.slow_down(site.leaf, site.hub, 8, SECOND / 5);
    start_core(&mut site.world, "hub", Reads::Durably);
    site.restart_offline();
    site.connect();
    site.world.advance(15 * SECOND);
    site.restart_offline();
    assert!(!site.releases_within(1, upto));
}

#[test]
fn a_leaf_waits_for_a_replay_until_that_stalls() {
    let mut site = Site::new(RetentionPolicy::Refuse, Reads::Plainly);
    let upto = site.publish(2..=6_000);
    site.restart_offline();
    site.connect();
    site.world.advance(SETTLE_TIME);
    // The client acknowledges nothing, so the replay stops when its window is full.
    site.world.command(site.hub, 2, replay_command(24 * HOUR, Vec::new()));
    site.world.advance(5 * SECOND);
    assert!(!site.releases_within(20, upto));
    assert!(site.releases_within(60, upto));
}

#[test]
fn a_reset_leaf_uploads_in_its_first_connection() {
    let mut site = Site::new(RetentionPolicy::Refuse, Reads::Durably);
    let home = site.add_core("home", Reads::Durably);
    site.publish(2..=2);
    site.world.kill(site.leaf);
    site.world.disks.remove(&site.leaf);
    site.world.incarnations.insert(site.leaf, 10);
    site.restart_offline();
    let upto = site.publish(3..=4);
    site.connect();
    assert!(site.releases_within(3, upto));
    for broker in [site.hub, home] {
        assert!(site.world.consumed(broker, 1).ends_with(&[2, 3, 4]));
    }
}

#[test]
fn an_idle_link_carries_no_question() {
    let mut site = Site::new(RetentionPolicy::Refuse, Reads::Durably);
    site.world.advance(HOUR);
    let before = site.world.frame_bytes[&site.leaf];
    site.world.advance(12 * HOUR);
    assert_eq!(site.world.frame_bytes[&site.leaf], before);
}
