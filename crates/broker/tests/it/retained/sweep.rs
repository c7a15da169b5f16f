//! Tombstones and expired payloads go away only when no older message can return, and no live one is lost.

use super::*;

const WEEK: Duration = Duration::from_secs(7 * 86_400);
const PAYLOAD_BYTES: u64 = 10_000;

impl World {
    fn map_status(&mut self, broker: BrokerId) -> RetainedStatus {
        self.broker(broker).status_ext().retained
    }

    /// Lets retention delete everything that a broker has logged so far, and waits for the next sweep.
    fn pass_horizon(&mut self, broker: BrokerId) {
        self.advance(CONVERGENCE_TIME);
        self.turn_log_over(broker);
        self.advance(CONVERGENCE_TIME);
    }

    fn retain_for(&mut self, broker: BrokerId, topic: &str, lifetime: Duration) {
        self.advance(Duration::from_micros(1));
        let event = undated(topic, &"x".repeat(PAYLOAD_BYTES as usize)).attribute("mqtt.at", self.now.0 as i64);
        self.publish_retained(broker, event.attribute("enroute.ttl", lifetime.as_secs() as i64));
    }

    fn step_clock(&mut self, broker: BrokerId, ahead: Duration) {
        let now = self.now;
        self.broker(broker).set_wall_clock(now.since(Time(0)) + ahead, now);
    }
}

#[test]
fn a_single_broker_drops_a_tombstone_after_its_first_week_once_retention_has_passed_it() {
    let mut world = World::new();
    let a = world.start_gateway("a");
    for (topic, payload) in [("kept", "1"), ("early", "2"), ("early", "")] {
        world.retain(a, topic, payload);
    }
    world.step_clock(a, 100 * WEEK);
    world.pass_horizon(a);
    assert_eq!(world.map_status(a).tombstones, 1);
    world.retain(a, "late", "3");
    world.publish_as(a, 1, Purpose::Event(Mode::BestEffort), undated("late", "").build().expect("an event"));
    world.advance(WEEK);
    assert_eq!(world.map_status(a).tombstones, 1, "the log still has the message of the later one");

    // This entry records the running time.
    world.retain(a, "kept", "3");
    // A new run cannot tell where the log has the changes of the previous one.
    world.kill(a);
    world.start_gateway("a");
    world.retain(a, "kept", "4");
    world.advance(CONVERGENCE_TIME);
    assert_ne!(world.map_status(a).tombstones, 0);
    world.pass_horizon(a);
    assert_eq!(world.map_status(a).tombstones, 0);

    let b = world.start_gateway("b");
    world.link(a, b);
    world.advance(CONVERGENCE_TIME);
    assert_eq!([a, b].map(|broker| world.retained(broker)), [contents(&[("kept", "4")]), contents(&[("kept", "4")])]);
}

#[test]
fn a_site_with_or_without_a_log_revives_nothing_after_weeks() {
    for (has_log, keeps_log_format_1) in [(true, false), (false, false), (true, true)] {
        let mut world = World::new();
        world.keeps_log_format_1 = keeps_log_format_1;
        let site = if has_log { world.start_leaf_with_log("site") } else { world.start_leaf("site") };
        world.keep(site);
        let hub = world.start_gateway("hub");
        world.attach(site, hub);
        world.retain(hub, "deleted", "1");
        world.advance(CONVERGENCE_TIME);
        assert_eq!(world.retained(site).len(), 1);
        world.cut(site, hub);
        world.retain(hub, "deleted", "");
        world.retain(site, "offline", "2");
        world.advance(WEEK + 48 * HOUR);
        world.pass_horizon(hub);
        world.kill(hub);
        world.start_gateway("hub");
        world.retain(hub, "kept", "3");
        world.pass_horizon(hub);
        // The site only ever has short connections.
        for _ in 0..3 {
            world.attach(site, hub);
            world.advance(SECOND / 2);
            world.cut(site, hub);
            world.advance(HOUR);
        }
        for broker in [hub, site] {
            assert_eq!(
                world.retained(broker),
                contents(&[("kept", "3"), ("offline", "2")]),
                "{has_log} {keeps_log_format_1}"
            );
        }
    }
}

#[test]
fn a_network_drops_a_tombstone_after_a_week_once_every_core_broker_has_it() {
    let mut world = World::new();
    let (a, b, site) = (world.start_gateway("a"), world.start_gateway("b"), world.start_leaf_with_log("site"));
    world.keep(site);
    world.link(a, b);
    world.attach(site, a);
    for topic in ["early", "late"] {
        world.retain(a, topic, "1");
    }
    world.retain(a, "early", "");
    world.advance(CONVERGENCE_TIME);
    let tombstones_after = |world: &mut World, span| {
        for broker in [a, b, site] {
            world.pass_horizon(broker);
        }
        world.advance(span);
        [a, b, site].map(|broker| world.map_status(broker).tombstones)
    };
    assert_eq!(tombstones_after(&mut world, WEEK - 4 * HOUR), [1; 3]);
    assert_eq!(tombstones_after(&mut world, 6 * HOUR), [0; 3]);

    world.cut(a, b);
    world.retain(a, "late", "");
    assert_eq!(tombstones_after(&mut world, WEEK + HOUR), [1, 0, 0]);
    world.link(a, b);
    assert_eq!(tombstones_after(&mut world, 2 * HOUR), [0; 3]);
    assert_eq!([a, b, site].map(|broker| world.retained(broker).len()), [0; 3]);
    assert_eq!(world.frames_in(2 * HOUR), 0);
}

#[test]
fn a_site_keeps_its_own_deletion_until_its_parent_has_it() {
    let mut world = World::new();
    let (hub, site) = (world.start_gateway("hub"), world.start_leaf("site"));
    world.keep(site);
    world.attach(site, hub);
    world.retain(hub, "t", "1");
    world.advance(CONVERGENCE_TIME);
    world.cut(site, hub);
    world.retain(site, "t", "");
    world.advance(WEEK + HOUR);
    world.attach(site, hub);
    world.advance(2 * HOUR);
    assert_eq!((world.retained(hub).len(), world.map_status(site).tombstones), (0, 0));
}

#[test]
fn an_expired_message_loses_its_payload_and_still_replaces_an_older_one() {
    let mut world = World::new();
    let (a, absent) = (world.start_gateway("a"), world.start_gateway("absent"));
    world.retain(absent, "t", "older");
    world.retain_for(a, "t", HOUR);
    assert!(world.map_status(a).memory_bytes > PAYLOAD_BYTES);
    world.advance(2 * HOUR);
    let status = world.map_status(a);
    assert!(status.tombstones == 1 && status.bytes.max(status.memory_bytes) < PAYLOAD_BYTES / 10, "{status:?}");
    world.turn_log_over(a);
    assert!(world.disks[&a].checkpoint.len() < PAYLOAD_BYTES as usize / 10);
    world.link(a, absent);
    world.advance(CONVERGENCE_TIME);
    assert_eq!([a, absent].map(|broker| world.retained(broker).len()), [0, 0]);
    assert_eq!(world.frames_in(HOUR), 0);
}

#[test]
fn a_payload_does_not_return_from_a_broker_that_still_has_it() {
    let mut world = World::new();
    let (a, behind) = (world.start_gateway("a"), world.start_gateway("behind"));
    world.link(a, behind);
    world.advance(SECOND);
    for number in 0..8 {
        world.retain_for(a, &format!("t/{number}"), HOUR);
    }
    world.advance(SECOND);
    world.kill(behind);
    world.advance(2 * HOUR);
    world.start_gateway("behind");
    assert!(world.map_status(behind).bytes > 8 * PAYLOAD_BYTES);
    world.link(a, behind);
    world.advance(CONVERGENCE_TIME);
    assert!(world.map_status(a).bytes < PAYLOAD_BYTES);
    assert_eq!(world.frames_in(2 * HOUR), 0);
    assert!(world.map_status(behind).bytes < PAYLOAD_BYTES);
}

#[test]
fn a_step_of_the_wall_clock_frees_no_live_message() {
    let mut world = World::new();
    let a = world.start_gateway("a");
    world.advance(WEEK);
    world.retain(a, "lasting", "1");
    world.retain_for(a, "expiring", 24 * HOUR);
    for restarts in [false, true] {
        if restarts {
            world.kill(a);
            world.start_gateway("a");
        }
        world.step_clock(a, 100 * WEEK);
        world.pass_horizon(a);
        world.step_clock(a, Duration::ZERO);
        assert_eq!(world.retained(a).len(), 2);
    }
}

#[test]
fn a_late_replay_does_not_revive_an_expired_message_that_states_no_time() {
    let mut world = World::new();
    let source = world.start_with_log("source");
    let (a, b) = (world.start_gateway("a"), world.start_gateway("b"));
    world.link(source, a);
    world.advance(CONVERGENCE_TIME);
    world.publish_retained(source, undated("t", "1").attribute("enroute.ttl", 60));
    world.advance(SECOND);
    world.cut(source, a);
    world.link(a, b);
    world.advance(HOUR);
    let swept = world.map_status(b);
    assert_eq!((swept.messages, swept.tombstones), (0, 1));
    world.link(source, b);
    for _ in 0..30 {
        world.advance(SECOND);
        assert_eq!(world.map_status(b), swept);
    }
    world.cut(source, b);
    world.publish_retained(source, undated("t", "2").attribute("enroute.ttl", 60));
    world.advance(SECOND);
    world.link(source, b);
    world.advance(10 * SECOND);
    assert_eq!(world.retained(b), contents(&[("t", "2")]), "a later message has the same attributes");
}
