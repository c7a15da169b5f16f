//! A leaf removes the messages whose deletions its parent has forgotten, and no others.

use super::*;

/// A hub that evicts every tombstone at once, and a site that has copied the topics `deleted` and `kept`.
fn hub_and_site(is_cache: bool) -> (World, BrokerId, BrokerId) {
    let mut world = World::new();
    world.config.tombstone_bytes = Some(0);
    let hub = world.start_gateway("hub");
    (world.config.tombstone_bytes, world.config.retained.is_wanted_only) = (None, is_cache);
    let site = world.start_leaf_with_log("site");
    world.keep(site);
    world.attach(site, hub);
    world.retain(hub, "deleted", "1");
    world.retain(hub, "kept", "2");
    world.advance(CONVERGENCE_TIME);
    assert_eq!(world.retained(site).len(), 2);
    (world, hub, site)
}

impl World {
    /// Publishes a retained message that no log keeps as an event, so that only the maps can pass it on later.
    fn retain_briefly(&mut self, broker: BrokerId, topic: &str, payload: &str) {
        self.advance(Duration::from_micros(1));
        let event = undated(topic, payload).attribute("mqtt.at", self.now.0 as i64);
        self.publish(broker, 1, event.build().expect("an event"));
        self.advance(SECOND / 10);
    }

    fn topics(&mut self, broker: BrokerId) -> Vec<String> {
        self.retained(broker).into_keys().collect()
    }
}

#[test]
fn a_checkpoint_keeps_what_is_forgotten_and_what_is_shared() {
    let (mut world, hub, site) = hub_and_site(false);
    world.cut(site, hub);
    world.retain_briefly(site, "offline", "3");
    world.retain(hub, "deleted", "");
    for broker in [hub, site] {
        world.turn_log_over(broker);
        world.kill(broker);
    }
    world.start_gateway("hub");
    world.start_leaf_with_log("site");
    world.keep(site);
    world.attach(site, hub);
    world.advance(SECOND);
    assert_eq!([hub, site].map(|broker| world.topics(broker)), [["kept", "offline"]; 2]);
    world.advance(CONVERGENCE_TIME);
    assert_eq!(world.frames_in(HOUR), 0);
}

#[test]
fn the_first_lookup_of_a_connected_cache_omits_a_deleted_message() {
    let (mut world, hub, site) = hub_and_site(true);
    world.retain(hub, "deleted", "");
    world.advance(CONVERGENCE_TIME);
    assert_eq!(world.topics(site), ["kept"]);
}

#[test]
fn a_message_that_the_parent_has_refused_stays() {
    let mut world = World::new();
    (world.config.tombstone_bytes, world.config.retained.max_bytes) = (Some(0), 1_000);
    let hub = world.start_gateway("hub");
    world.config = Config::default();
    let site = world.start_leaf_with_log("site");
    world.keep(site);
    world.attach(site, hub);
    world.retain(site, "large", &"x".repeat(2_000));
    world.advance(CONVERGENCE_TIME);
    world.cut(site, hub);
    world.retain(hub, "other", "");
    let other = world.start_gateway("other");
    world.link(hub, other);
    world.advance(SECOND);
    world.attach(site, other);
    world.advance(CONVERGENCE_TIME);
    assert_eq!([other, site].map(|broker| world.topics(broker)), [["large"]; 2]);
}

#[test]
fn a_message_that_a_crash_takes_from_the_parent_is_sent_again() {
    let (mut world, hub, site) = hub_and_site(false);
    world.cut(site, hub);
    world.retain_briefly(site, "offline", "3");
    world.retain(hub, "deleted", "");
    world.advance(SECOND);
    world.disks.get_mut(&hub).expect("a disk").is_full = true;
    world.attach(site, hub);
    world.advance(CONVERGENCE_TIME);
    assert_eq!(world.broker(hub).status_ext().retained.messages, 2);
    world.kill(hub);
    world.disks.get_mut(&hub).expect("a disk").is_full = false;
    world.config.tombstone_bytes = Some(0);
    world.start_gateway("hub");
    world.retain(hub, "later", "");
    world.attach(site, hub);
    world.advance(CONVERGENCE_TIME);
    assert_eq!([hub, site].map(|broker| world.topics(broker)), [["kept", "offline"]; 2]);
}

#[test]
fn a_message_that_only_a_leaf_without_a_log_has_had_stays() {
    let (mut world, hub, site) = hub_and_site(false);
    world.cut(site, hub);
    let relay = world.start_leaf("relay");
    world.keep(relay);
    world.attach(relay, hub);
    world.advance(SECOND);
    world.attach(site, relay);
    world.advance(CONVERGENCE_TIME);
    world.lose(hub, relay);
    world.retain_briefly(site, "offline", "3");
    world.advance(CONVERGENCE_TIME);
    assert_eq!(world.broker(relay).status_ext().retained.messages, 3);
    world.kill(relay);
    world.retain(hub, "deleted", "");
    world.attach(site, hub);
    world.advance(CONVERGENCE_TIME);
    assert_eq!([hub, site].map(|broker| world.topics(broker)), [["kept", "offline"]; 2]);
}

#[test]
fn a_parent_that_has_lost_its_map_counts_as_a_new_one() {
    let (mut world, hub, site) = hub_and_site(false);
    world.cut(site, hub);
    let start_parent = |world: &mut World| {
        let parent = world.start("parent");
        world.keep(parent);
        world.link(parent, hub);
        world.advance(CONVERGENCE_TIME);
        world.attach(site, parent);
        world.advance(CONVERGENCE_TIME);
        parent
    };
    let parent = start_parent(&mut world);
    world.kill(parent);
    world.retain(hub, "deleted", "");
    world.turn_log_over(hub);
    start_parent(&mut world);
    assert_eq!([hub, parent, site].map(|broker| world.topics(broker)), [["kept"]; 3]);
}

#[test]
fn a_site_repairs_a_restored_parent_with_messages_in_the_forgotten_range() {
    let (mut world, hub, site) = hub_and_site(false);
    world.cut(site, hub);
    world.retain_briefly(site, "offline", "3");
    world.retain(hub, "deleted", "");
    world.advance(SECOND);
    let backup = world.disks[&hub].clone();
    world.attach(site, hub);
    world.advance(CONVERGENCE_TIME);
    world.kill(hub);
    world.disks.insert(hub, backup);
    world.start_gateway("hub");
    world.attach(site, hub);
    world.advance(CONVERGENCE_TIME);
    assert_eq!([hub, site].map(|broker| world.topics(broker)), [["kept", "offline"]; 2]);
}

#[test]
fn a_live_message_that_a_cut_off_hub_lacks_returns() {
    let (mut world, hub, site) = hub_and_site(false);
    world.config.tombstone_bytes = Some(0);
    let island = world.start_gateway("island");
    world.retain(island, "other", "");
    world.cut(site, hub);
    world.attach(site, island);
    world.advance(CONVERGENCE_TIME);
    assert!(world.topics(site).is_empty());
    world.cut(site, island);
    world.attach(site, hub);
    world.advance(CONVERGENCE_TIME);
    assert_eq!(world.topics(site), ["deleted", "kept"]);
}

#[test]
fn a_check_has_pages_and_a_leaf_that_keeps_up_needs_none() {
    let (mut world, hub, site) = hub_and_site(false);
    let publish = |world: &mut World, step, payload| {
        for number in (0..5_000).step_by(step) {
            world.publish(hub, 1, undated(&format!("t/{number}"), payload).build().expect("an event"));
        }
        world.advance(CONVERGENCE_TIME);
    };
    publish(&mut world, 1, "1");
    world.cut(site, hub);
    publish(&mut world, 100, "");
    world.attach(site, hub);
    world.advance(CONVERGENCE_TIME);
    assert_eq!([hub, site].map(|broker| world.retained(broker).len()), [4_952; 2]);

    let before = world.frame_bytes[&site];
    world.cut(site, hub);
    world.retain(hub, "kept", "3");
    world.attach(site, hub);
    world.advance(CONVERGENCE_TIME);
    assert!(world.frame_bytes[&site] - before < 4_000, "{}", world.frame_bytes[&site] - before);
}

#[test]
fn an_eviction_at_the_share_warns_only_if_a_broker_may_keep_the_message() {
    let (mut world, hub, site) = hub_and_site(false);
    world.cut(site, hub);
    let warns = |world: &mut World| {
        world.start_recording();
        world.retain(hub, "deleted", "");
        world.take_recording().contains("share of memory_limit")
    };
    assert!(!warns(&mut world));
    assert_eq!(world.broker(hub).status_ext().retained.evicted_tombstones, 1);
    let other = world.start_gateway("other");
    world.link(hub, other);
    world.advance(CONVERGENCE_TIME);
    world.cut(hub, other);
    assert!(warns(&mut world));
}

#[test]
fn a_confirmation_that_a_link_has_dropped_is_repeated() {
    // Each run drops another step of the exchange, until one has no step left to drop.
    for dropped in 0.. {
        let (mut world, hub, site) = hub_and_site(true);
        world.retain(hub, "unwanted", "3");
        world.slow_down(site, hub, 1_000, SECOND / 2);
        world.retain_briefly(site, "own", "4");
        if (0..800).filter(|_| world.frames_in(SECOND / 10) > 0).nth(dropped).is_none() {
            return assert!(dropped >= 3, "a pull, a question and an answer take {dropped} steps");
        }
        world.drop_frames_in_flight();
        world.advance(CONVERGENCE_TIME);
        assert_eq!(world.frames_in(CONVERGENCE_TIME), 0);
        world.cut(site, hub);
        world.retain(hub, "own", "");
        world.attach(site, hub);
        world.advance(60 * SECOND);
        assert_eq!(world.topics(site), ["deleted", "kept", "unwanted"], "step {dropped}");
    }
}
