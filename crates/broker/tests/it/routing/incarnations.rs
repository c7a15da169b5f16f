//! Forged messages in a broker's name. Implausible ones are rejected, the broker supersedes the others, and it never
//! stops because of them.

use crate::support::peers::{data, full_interest, link_state, neighbour};
use crate::support::{SECOND, World, event, identity};
use enroute_broker::*;
use enroute_types::*;
use std::sync::Arc;
use std::time::Duration;

/// The highest plausible incarnation at the start of a test.
const LATEST: u64 = 1_000_000;

/// The second broker's end of the link in [`pair`].
const LINK: LinkId = LinkId(2);

/// Two synchronised brokers that know the highest plausible incarnation.
fn pair(world: &mut World) -> [BrokerId; 2] {
    let line = world.line(2);
    for broker in world.brokers.values_mut() {
        broker.set_latest_incarnation(LATEST, world.now);
    }
    [line[0], line[1]]
}

/// A forged link state and scope in the name of a broker.
fn forged(name: &str, incarnation: u64) -> [Message; 2] {
    let (origin, version) = (BrokerId::of_peer(name), Version { incarnation, sequence: 9 });
    let links = LinkState { start_nonce: start_nonce(777), version, ..link_state(name) };
    let scope = ScopeRecord { origin, version, scope: Scope::Nobody, seal: None };
    [Message::LinkState(Arc::new(links)), Message::Scope(Arc::new(scope))]
}

/// Whether an event from the first broker reaches a client of the second.
fn delivers(world: &mut World, [publisher, subscriber]: [BrokerId; 2]) -> bool {
    let answer = world.await_subscribe(subscriber, 1, "s", "x = 1");
    let before = world.deliveries(subscriber, 1).len();
    world.await_publish(publisher, 1, event("x", 1));
    world.run();
    matches!(answer, Reply::InForce { .. }) && world.deliveries(subscriber, 1).len() == before + 1
}

#[test]
fn an_implausible_incarnation_changes_nothing() {
    for incarnation in [u64::MAX, u64::MAX - 1, LATEST + 1_000_000] {
        let mut world = World::new();
        let pair = pair(&mut world);
        for message in forged("b1", incarnation).into_iter().chain(forged("b0", incarnation)) {
            world.input(pair[1], Input::Message { link: LINK, message });
        }
        world.run();
        assert_eq!(world.brokers[&pair[1]].incarnation(), 1);
        assert!(delivers(&mut world, pair), "after words of life {incarnation}");
    }
}

#[test]
fn the_highest_incarnation_is_implausible_even_without_a_clock() {
    let mut world = World::new();
    let line = world.line(2);
    for message in forged("b1", u64::MAX) {
        world.input(line[1], Input::Message { link: LINK, message });
    }
    assert_eq!(world.brokers[&line[1]].incarnation(), 1);
}

#[test]
fn a_record_from_a_fast_clock_is_accepted_later() {
    let mut world = World::new();
    let line = pair(&mut world);
    let id = world.start_as(identity("ahead", LATEST + 30_000), world.config.clone());
    // b0 accepts the record, but b1 does not yet.
    let now = world.now;
    world.broker(line[0]).set_latest_incarnation(2 * LATEST, now);
    world.link(id, line[0]);
    world.advance(SECOND);
    let knows = |world: &World| world.brokers[&line[1]].members().any(|(record, _)| record.origin == id);
    assert!(!knows(&world) && world.notices.len() == 1, "{:?}", world.notices);
    world.advance(Duration::from_secs(70));
    assert!(knows(&world));
}

#[test]
fn a_neighbour_with_an_implausible_incarnation_is_refused() {
    let mut world = World::new();
    let line = pair(&mut world);
    for role in [Role::Core, Role::Leaf] {
        let input =
            Input::LinkUp { link: LinkId(99), neighbour: Neighbour { incarnation: u64::MAX, ..neighbour("b9", role) } };
        let said = world.outputs_of(line[0], input);
        assert!(said.lines().count() == 1 && said.contains("violation") && said.contains("clock"), "{said}");
    }
}

#[test]
fn repeated_forgeries_are_superseded_and_never_stop_the_broker() {
    let mut world = World::new();
    let pair = pair(&mut world);
    for (jump, heard) in [10, 20, 30, 40].into_iter().enumerate() {
        for message in forged("b1", heard) {
            world.input(pair[1], Input::Message { link: LINK, message });
        }
        // The first two forgeries are superseded immediately. Later ones wait for a delay and are reported to the
        // driver.
        assert_eq!(world.brokers[&pair[1]].incarnation() > heard, jump < 2);
        assert_eq!(world.in_use.contains(&pair[1]), jump >= 2);
        world.advance(Duration::from_secs(11));
        assert_eq!(world.brokers[&pair[1]].incarnation(), heard + 1);
        assert_eq!(world.notices.len(), jump + 1);
        assert!(delivers(&mut world, pair), "after {heard}");
    }
}

#[test]
fn a_modified_echo_of_the_own_record_is_superseded() {
    let mut world = World::new();
    let pair = pair(&mut world);
    let (own, _) = world.brokers[&pair[1]].members().find(|(record, _)| record.origin == pair[1]).expect("its own");
    let own = LinkState::clone(own);
    world.input(pair[1], Input::Message { link: LINK, message: Message::LinkState(Arc::new(own.clone())) });
    assert_eq!(world.brokers[&pair[1]].incarnation(), 1, "an echo");
    let changed = LinkState { links: vec![], ..own };
    world.input(pair[1], Input::Message { link: LINK, message: Message::LinkState(Arc::new(changed)) });
    assert_eq!(world.brokers[&pair[1]].incarnation(), 2);
}

/// An empty interest is forged in a subscriber's name, with an epoch far ahead of the real channel's.
#[test]
fn a_forged_channel_epoch_does_not_silence_a_broker() {
    for epoch in [2, 1 << 63, u64::MAX] {
        let mut world = World::new();
        let [publisher, subscriber] = pair(&mut world);
        assert!(delivers(&mut world, [publisher, subscriber]));
        let payload = Payload::Interest(full_interest(9, 1, &[]));
        let message = Message::Routed(ControlBatch(vec![data(subscriber, publisher, epoch, 1, payload)]));
        world.input(publisher, Input::Message { link: LinkId(1), message });
        world.run();
        assert_eq!(world.brokers[&subscriber].incarnation(), 2);
        let before = world.deliveries(subscriber, 1).len();
        world.await_publish(publisher, 1, event("x", 1));
        world.run();
        assert_eq!(world.deliveries(subscriber, 1).len(), before + 1, "epoch {epoch}");
    }
}
