//! Publications during a change of scope.

use crate::support::peers::{LINK, core_with_fake_leaf, frame, join_mute};
use crate::support::{DELAY, SECOND, SETTLE_TIME, World, event, parse};
use enroute_broker::*;
use enroute_types::*;
use std::time::Duration;

/// Whether a publication's receipt reports a complete view, or `None` if there is no receipt yet.
fn receipt(world: &World, broker: BrokerId, request: u64) -> Option<bool> {
    let complete = |reply: &Reply| matches!(reply, Reply::Published(receipt) if receipt.complete);
    world.reply(broker, 1, request).map(complete)
}

/// An event within the acknowledged scope is published immediately, with a complete view. An event outside it waits,
/// and later events queue behind that one.
#[test]
fn events_within_the_announced_scope_do_not_wait_for_the_next_one() {
    let mut world = World::new();
    let line = world.line(2);
    let (here, there) = (line[0], line[1]);
    world.subscribe(there, 1, "s", "x >= 0 OR y >= 0");
    world.advertise(here, "x >= 0");
    world.advance(3 * DELAY);
    let wider = world.advertise(here, "y >= 0");
    let within = world.publish(here, 1, event("x", 1));
    assert_eq!(receipt(&world, here, within), Some(true));
    let beyond = [world.publish(here, 1, event("y", 2)), world.publish(here, 1, event("x", 3))];
    world.advance(DELAY);
    assert_eq!(beyond.map(|request| receipt(&world, here, request)), [None, None]);
    assert!(!world.status(here).complete && world.reply(here, 1, wider).is_none());
    let pause = world.config.scope_pause;
    world.advance(pause);
    assert_eq!(beyond.map(|request| receipt(&world, here, request)), [Some(true), Some(true)]);
    world.run();
    let values = world.deliveries(there, 1).iter().map(|(_, event, _)| event.get("x").or(event.get("y")));
    assert_eq!(values.collect::<Vec<_>>(), [1, 2, 3].map(|value| Some(value.into())));
}

/// A pending change of scope does not make publications wait again for an overdue broker.
#[test]
fn an_overdue_broker_is_not_awaited_while_the_scope_changes() {
    let mut world = World::new();
    let core = world.start("core");
    join_mute(&mut world, core);
    world.advertise(core, "x >= 0");
    let first = world.publish(core, 1, event("x", 1));
    let (wait, pause) = (world.config.publish_wait, world.config.scope_pause);
    world.advance(wait - Duration::from_millis(1));
    assert_eq!(receipt(&world, core, first), None);
    world.advance(Duration::from_millis(1));
    assert_eq!(receipt(&world, core, first), Some(false));
    for attribute in ["y", "z"] {
        world.advertise(core, &format!("{attribute} >= 0"));
        let within = world.publish(core, 1, event("x", 1));
        assert_eq!(receipt(&world, core, within), Some(false), "{attribute}");
    }
    let beyond = world.publish(core, 1, event("z", 1));
    assert_eq!(receipt(&world, core, beyond), None);
    world.advance(pause);
    assert_eq!(receipt(&world, core, beyond), Some(false));
}

/// An event that a leaf has buffered for long can arrive while the scope is empty. It does not wait, and the brokers
/// that were not asked for their interest do not become overdue.
#[test]
fn a_broker_that_was_not_asked_is_not_overdue() {
    let (mut world, core) = core_with_fake_leaf();
    let other = world.start("other");
    world.link(core, other);
    world.run();
    world.await_subscribe(core, 2, "s", "x >= 0");
    let up = EventFrame { hop_limit: 31, ..frame("leaf", "core", &event("x", 1)) };
    world.input(core, Input::Event { link: LINK, frame: up });
    assert_eq!(world.deliveries(core, 2).len(), 1);
    let wait = world.config.publish_wait;
    world.advance(2 * wait);
    world.subscribe(other, 1, "s", "x >= 0");
    world.advance(3 * DELAY);
    let request = world.publish(core, 1, event("x", 2));
    assert_eq!(receipt(&world, core, request), None);
    world.advance(3 * DELAY);
    assert_eq!(receipt(&world, core, request), Some(true));
    assert_eq!(world.deliveries(other, 1).len(), 1);
}

/// A client that only traces an event advertises it without publishing. Such advertisements must not accumulate.
#[test]
fn an_advertisement_that_is_withdrawn_unused_leaves_the_scope_at_once() {
    let mut world = World::new();
    let line = world.line(2);
    for (number, publishes, scope) in [(1, false, NO_PUBLISHERS), (2, false, NO_PUBLISHERS), (3, true, "x = 3")] {
        world.advertise(line[0], &format!("x = {number}"));
        if publishes {
            world.publish(line[0], 1, event("x", number));
        }
        world.command(line[0], 1, Command::Unadvertise { name: format!("x = {number}").into() });
        world.advance(SECOND);
        assert_eq!(world.status(line[0]).scope, scope);
        let there = world.status(line[1]).brokers.into_iter().find(|broker| broker.id == line[0].to_string());
        assert_eq!(there.expect("it is known").scope, scope);
    }
}

/// A leaf keeps its scope while it buffers events, even after their publisher has left, so that remote brokers still
/// announce their interest.
#[test]
fn a_leaf_does_not_narrow_its_scope_while_it_buffers_events() {
    let mut world = World::new();
    world.config.narrowing = Duration::from_secs(10);
    let line = world.line(2);
    let leaf = world.start_leaf("leaf");
    world.await_subscribe(line[1], 1, "s", "x >= 0");
    world.publish(leaf, 1, event("x", 1));
    world.disconnect(leaf, 1);
    world.advance(Duration::from_secs(60));
    world.attach(leaf, line[0]);
    world.advance(SECOND);
    assert_eq!(world.deliveries(line[1], 1).len(), 1);
    let asked = |world: &mut World| world.status(line[1]).brokers.iter().map(|broker| broker.announced).sum::<u64>();
    assert_eq!(asked(&mut world), 1);
    world.advance(Duration::from_secs(60));
    assert_eq!(asked(&mut world), 0);
}

#[test]
fn an_advertisement_outlasts_a_dead_letter_and_a_restart() {
    let mut world = World::new();
    let (here, there) = (world.start_with_log("here"), world.start("there"));
    world.link(here, there);
    world.subscribe(there, 1, "s", "x = -1 OR enroute.failed = 'd'");
    world.advertise(here, "x >= 0");
    world.advance(SETTLE_TIME);
    let shared = Some(ConsumerLimits::default());
    world.await_command(here, 2, Command::SubscribeDurably { name: "d".into(), filter: parse("x = 5"), shared });
    world.publish_as(here, 1, Purpose::Event(Mode::Durable), event("x", 5));
    world.advance(SECOND);
    let (at, _) = world.inboxes[&(here, ClientId(2))].durable[0];
    for _ in 0..16 {
        world.command(here, 2, Command::Refuse { name: "d".into(), at, reason: "failed".into() });
        world.advance(120 * SECOND);
    }
    assert_eq!(world.deliveries(there, 1).len(), 1, "the dead letter arrives");
    assert_eq!(world.broker(here).interest_held_and_told()[0], 1, "`x = -1` is not fetched");
    world.kill(here);
    world.start_with_log("here");
    world.link(here, there);
    world.advance(SETTLE_TIME);
    assert_eq!(world.broker(here).interest_held_and_told()[0], 1, "after the restart");
}
