//! Idempotency keys, across crashes, checkpoints and time.

use crate::support::{SECOND, World};
use enroute_broker::*;
use enroute_filter::Event;
use enroute_types::*;
use std::time::Duration;

const PUBLISHER: u64 = 1;
const CONSUMER: u64 = 2;

fn keyed(owner: &str, x: i64, fingerprint: u64) -> Command {
    let event = Event::builder().attribute("x", x).build().unwrap();
    let mut keyed = KeyedEvent::new(&format!("key-{x}"), fingerprint, event);
    keyed.owner = owner.to_owned();
    Command::PublishOnce(keyed)
}

/// Returns the event's id, and whether the broker already had it.
fn publish(world: &mut World, broker: BrokerId, command: Command) -> (EventId, bool) {
    match world.call(broker, PUBLISHER, command) {
        Reply::Duplicate(id) => (id, true),
        Reply::Published(receipt) => (receipt.id, false),
        other => panic!("{other:?}"),
    }
}

fn send(world: &mut World, broker: BrokerId, request: u64, command: Command) {
    let (client, request) = (ClientId(PUBLISHER), RequestId(request));
    world.input(broker, Input::Command { client, request, command });
}

#[test]
fn retries_across_crashes_deliver_each_event_once() {
    let mut world = World::new();
    let (source, home) = (world.start_with_log("source"), world.start_with_log("home"));
    world.link(source, home);
    world.advance(3 * SECOND);
    world.subscribe_durably(home, CONSUMER);
    let mut ids = Vec::new();
    // The simulated log takes a checkpoint every 50 entries, so keys come back from both.
    for x in 1..=120 {
        send(&mut world, source, (1 << 40) + x as u64, keyed("", x, 0));
        if x % 7 < 2 {
            // The crash comes before or after the write.
            world.advance(if x % 7 == 0 { Duration::ZERO } else { SECOND });
            world.kill(source);
            world.start("source");
            world.link(source, home);
        }
        let (id, is_duplicate) = publish(&mut world, source, keyed("", x, 0));
        assert_eq!(is_duplicate, x % 7 != 0, "{x}");
        ids.push(id);
    }
    for (x, id) in (1..).zip(ids) {
        assert_eq!(publish(&mut world, source, keyed("", x, 0)), (id, true));
    }
    world.advance(30 * SECOND);
    assert_eq!(world.consumed(home, CONSUMER), (1..=120).collect::<Vec<_>>());
}

#[test]
fn a_duplicate_is_confirmed_only_when_the_original_is_stored() {
    let mut world = World::new();
    let broker = world.start_with_log("a");
    world.disks.get_mut(&broker).unwrap().is_full = true;
    for request in [1, 2] {
        send(&mut world, broker, request, keyed("", 1, 0));
    }
    world.advance(SECOND);
    let inbox = world.inboxes.entry((broker, ClientId(PUBLISHER))).or_default();
    assert!(inbox.replies.is_empty());
}

#[test]
fn a_key_belongs_to_one_owner_and_content_for_ten_minutes_of_running_time() {
    let mut world = World::new();
    let broker = world.start_with_log("a");
    let (first, _) = publish(&mut world, broker, keyed("ann", 1, 7));
    assert!(!publish(&mut world, broker, keyed("bob", 1, 8)).1);
    let Reply::Refused(refusal) = world.call(broker, PUBLISHER, keyed("ann", 1, 8)) else { panic!("accepted") };
    assert_eq!(refusal.rejection().unwrap().kind, RejectionKind::KeyReused);

    world.kill(broker);
    world.advance(3_600 * SECOND);
    world.start("a");
    world.advance(590 * SECOND);
    assert_eq!(publish(&mut world, broker, keyed("ann", 1, 7)), (first, true));
    world.advance(20 * SECOND);
    assert!(!publish(&mut world, broker, keyed("ann", 1, 8)).1);
}

#[test]
fn a_suspend_uses_none_of_the_lifetime_of_a_key() {
    for crashes in [false, true] {
        let mut world = World::new();
        let broker = world.start_with_log("a");
        let (first, _) = publish(&mut world, broker, keyed("ann", 1, 7));
        world.suspend(broker, 3_600 * SECOND);
        world.advance(SECOND);
        if crashes {
            // This entry records the running time after the suspend.
            publish(&mut world, broker, keyed("ann", 2, 7));
            world.kill(broker);
            world.start("a");
        }
        world.advance(590 * SECOND);
        assert_eq!(publish(&mut world, broker, keyed("ann", 1, 7)), (first, true));
        world.advance(20 * SECOND);
        assert!(!publish(&mut world, broker, keyed("ann", 1, 7)).1);
    }
}

#[test]
fn a_busy_owner_loses_only_its_own_keys_also_across_a_restart() {
    let mut world = World::new();
    world.config.key_bytes = Some(4_000);
    let broker = world.start_with_log("a");
    let (order, _) = publish(&mut world, broker, keyed("shop", 0, 0));
    for x in 1..=130 {
        publish(&mut world, broker, keyed("import", x, 0));
    }
    assert_eq!(world.broker(broker).status_ext().counters.idempotency_keys_evicted, 110);
    for _ in 0..2 {
        assert_eq!(world.broker(broker).stored_memory().keys, 4_000);
        assert_eq!(publish(&mut world, broker, keyed("shop", 0, 0)), (order, true));
        assert!((111..=130).all(|x| publish(&mut world, broker, keyed("import", x, 0)).1));
        world.kill(broker);
        world.start("a");
    }
    assert!(!publish(&mut world, broker, keyed("import", 110, 0)).1);
}

#[test]
fn a_changed_limit_applies_at_once_and_a_restart_keeps_what_fits() {
    let mut world = World::new();
    world.config.key_bytes = Some(4_000);
    let broker = world.start_with_log("a");
    world.broker(broker).set_key_bytes(40_000);
    for x in 1..=130 {
        publish(&mut world, broker, keyed("shop", x, 0));
    }
    world.kill(broker);
    world.config.key_bytes = Some(40_000);
    world.start("a");
    assert!((1..=130).all(|x| publish(&mut world, broker, keyed("shop", x, 0)).1));
    world.broker(broker).set_key_bytes(4_000);
    assert_eq!(world.broker(broker).status_ext().counters.idempotency_keys_evicted, 107);
    assert_eq!([108, 107].map(|x| publish(&mut world, broker, keyed("shop", x, 0)).1), [true, false]);
}

#[test]
fn the_cache_of_tiny_events_leaves_the_memory_to_their_keys() {
    let mut world = World::new();
    world.config.durable_cache_bytes = Some(1_280);
    let broker = world.start_with_log("a");
    publish(&mut world, broker, keyed("shop", 1, 0));
    let event_bytes = world.broker(broker).stored_memory().durable_cache;
    for x in 2..=30 {
        publish(&mut world, broker, keyed("shop", x, 0));
    }
    assert_eq!(world.broker(broker).stored_memory().durable_cache, 10 * event_bytes);
}

/// The key of an import whose name is its number.
fn imported(x: i64) -> Command {
    let Command::PublishOnce(mut keyed) = keyed(&format!("import {x}"), x, 0) else { unreachable!() };
    keyed.former_owner = Some("".into());
    Command::PublishOnce(keyed)
}

#[test]
fn invented_imports_displace_no_other_owner_and_their_keys_are_recognised_after_a_restart() {
    let mut world = World::new();
    world.config.key_bytes = Some(40_000);
    let broker = world.start_with_log("a");
    for x in 1..=60 {
        publish(&mut world, broker, keyed("shop", x, 0));
    }
    for x in 1..=300 {
        assert_eq!([0, 1].map(|_| publish(&mut world, broker, imported(x)).1), [false, true]);
    }
    assert!((1..=60).all(|x| publish(&mut world, broker, keyed("shop", x, 0)).1));
    // Recovery replays the entries after the checkpoint into a full table, and each run adds new names.
    for last in [340, 380, 420] {
        for x in last - 39..=last {
            publish(&mut world, broker, imported(x));
        }
        world.kill(broker);
        world.start("a");
        assert!((1..=60).all(|x| publish(&mut world, broker, keyed("shop", x, 0)).1), "{last}");
        assert!(publish(&mut world, broker, imported(last)).1, "{last}");
    }
}

#[test]
fn a_key_is_found_under_the_name_of_its_import() {
    let mut world = World::new();
    let broker = world.start_with_log("a");
    // Release 0.1.5 stored it so.
    let (first, _) = publish(&mut world, broker, keyed("import 1", 1, 0));
    assert_eq!(publish(&mut world, broker, imported(1)), (first, true));
}

#[test]
fn a_key_is_found_under_its_former_owner() {
    let mut world = World::new();
    let broker = world.start_with_log("a");
    let (first, _) = publish(&mut world, broker, keyed("", 1, 0));
    let Command::PublishOnce(mut moved) = keyed("import", 1, 0) else { unreachable!() };
    moved.former_owner = Some("".into());
    assert_eq!(publish(&mut world, broker, Command::PublishOnce(moved)), (first, true));
}
