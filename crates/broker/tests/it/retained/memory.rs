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
