//! A shortage of memory refuses new retained messages, and removes none.

use super::*;

const LIMIT: Option<u64> = Some(64 << 20);

fn is_refused(reply: Reply) -> bool {
    matches!(reply, Reply::Refused(refusal) if refusal.to_string().contains("memory_limit"))
}

#[test]
fn a_shortage_refuses_only_growth() {
    let mut world = World::new();
    let a = world.start_gateway("a");
    world.retain(a, "state", "online");
    world.retain(a, "old", "1");
    world.broker(a).set_reached_memory_limit(LIMIT);
    assert!(is_refused(world.try_retain(a, "new", "1")));
    assert!(is_refused(world.try_retain(a, "state", &"x".repeat(2_000))));
    world.retain(a, "state", "offline");
    world.retain(a, "old", "");
    let before = world.broker(a).status_ext().retained.tombstones;
    world.retain(a, "unknown", "");
    assert_eq!(world.broker(a).status_ext().retained.tombstones, before + 1, "another broker may have that topic");
    assert_eq!(world.retained(a), contents(&[("state", "offline")]));
    world.broker(a).set_reached_memory_limit(None);
    world.retain(a, "new", "1");
}

#[test]
fn the_reserve_admits_only_small_messages_and_they_are_counted() {
    let mut world = World::new();
    let a = world.start_gateway("a");
    world.retain(a, "picture", &"x".repeat(3_000));
    let mut reserve = MemoryReserve::default();
    reserve.admits_small_retained = true;
    world.broker(a).set_reached_memory_limit(LIMIT);
    world.broker(a).set_memory_reserve(reserve);
    assert_eq!(world.broker(a).stored_memory().small_retained, 0);
    world.retain(a, "state", &"x".repeat(1_024));
    assert!(world.broker(a).stored_memory().small_retained > 1_024);
    assert!(is_refused(world.try_retain(a, "state", &"x".repeat(3_000))));
    assert!(is_refused(world.try_retain(a, "new", &"x".repeat(3_000))));
    world.retain(a, "state", "");
    assert_eq!(world.broker(a).stored_memory().small_retained, 0);
}

#[test]
fn the_messages_and_deletions_of_other_brokers_are_stored_during_a_shortage() {
    let mut world = World::new();
    let (a, b) = (world.start_gateway("a"), world.start_gateway("b"));
    world.retain(a, "local", "1");
    world.retain(b, "copied", "2");
    world.broker(a).set_reached_memory_limit(LIMIT);
    world.link(a, b);
    world.advance(CONVERGENCE_TIME);
    let large = "x".repeat(2_000);
    for (topic, payload) in [("live", "3"), ("local", &large), ("copied", "")] {
        world.retain(b, topic, payload);
    }
    world.advance(CONVERGENCE_TIME);
    assert_eq!(world.retained(a), contents(&[("live", "3"), ("local", &large)]));
    assert_eq!(world.broker(a).status_ext().retained.dropped, 0);
}

impl World {
    fn clear_topics(&mut self, broker: BrokerId, prefix: &str, count: u64) {
        for number in 0..count {
            self.retain(broker, &format!("{prefix}/{number:04}"), "1");
            self.retain(broker, &format!("{prefix}/{number:04}"), "");
        }
    }

    /// The number of a broker's tombstones, and of those that it has evicted.
    fn tombstone_counts(&mut self, broker: BrokerId) -> (u64, u64) {
        let status = self.broker(broker).status_ext().retained;
        (status.tombstones, status.evicted_tombstones)
    }
}

#[test]
fn the_oldest_tombstones_give_way_at_their_own_limit_and_after_it_was_lowered() {
    let mut world = World::new();
    let a = world.start_gateway("a");
    world.clear_topics(a, "jobs", 600);
    let tombstone_size = world.broker(a).status_ext().retained.bytes as usize / 600;
    world.retain(a, "kept", &"x".repeat(100 * tombstone_size));
    world.kill(a);
    world.config.tombstone_bytes = Some(10 * tombstone_size + tombstone_size / 2);
    world.start_gateway("a");
    world.advance(CONVERGENCE_TIME);
    assert_eq!(world.tombstone_counts(a), (10, 590));
    world.clear_topics(a, "more", 3);
    assert_eq!(world.tombstone_counts(a), (10, 593));
    assert_eq!(world.retained(a).into_keys().collect::<Vec<_>>(), ["kept"]);
}

#[test]
fn two_brokers_that_are_full_of_different_tombstones_stop_exchanging_them() {
    for (tombstone_bytes, max_messages) in [(Some(2_000), 1_000), (None, 12)] {
        let mut world = World::new();
        (world.config.tombstone_bytes, world.config.retained.max_messages) = (tombstone_bytes, max_messages);
        let (a, b) = (world.start_gateway("a"), world.start_gateway("b"));
        world.retain(a, "deleted", "1");
        world.clear_topics(a, "first", 40);
        world.clear_topics(b, "second", 40);
        world.retain(b, "deleted", "");
        world.link(a, b);
        world.advance(CONVERGENCE_TIME);
        assert_eq!([a, b].map(|broker| world.retained(broker).len()), [0, 0]);
        assert_eq!(world.frames_in(HOUR), 0);
    }
}

#[test]
fn a_broker_that_evicts_a_recent_tombstone_still_copies_the_latest_of_a_peer() {
    let mut world = World::new();
    let (large, absent) = (world.start_gateway("large"), world.start_gateway("absent"));
    world.retain(absent, "jobs/0039", "1");
    world.clear_topics(large, "jobs", 40);
    world.turn_log_over(large);
    world.config.tombstone_bytes = Some(2_000);
    let small = world.start_gateway("small");
    world.retain(small, "recent", "");
    world.link(small, large);
    world.advance(CONVERGENCE_TIME);
    world.cut(small, large);
    world.link(small, absent);
    world.advance(CONVERGENCE_TIME);
    assert_eq!([small, absent].map(|broker| world.retained(broker).len()), [0, 0]);
}

#[test]
fn the_map_and_the_durable_stream_share_a_large_message() {
    let mut world = World::new();
    let a = world.start_gateway("a");
    world.subscribe(a, 2, "maps", "topic = 'map'");
    world.advance(SECOND);
    world.retain(a, "map", &"x".repeat(2_000));
    let reply = world.call(a, 1, Command::FindRetained(RetainedQuery::new(Filter::always(), None)));
    let Reply::Retained(page) = reply else { panic!("{reply:?}") };
    assert_eq!(world.deliveries(a, 2)[0].1.as_bytes().as_ptr(), page.events[0].as_ptr());
}
