//! The effects of leases, and the flow of events between a leaf and its parent.

use crate::support::peers::{
    LINK, arrival, attach, core_with_fake_leaf, data, frame, full_interest, held, join_mute, leaf_with_fake_parent,
    link_fake, link_mute, modified, mute_link_state, send, send_on,
};
use crate::support::{SECOND, World, event, parse};
use enroute_broker::*;
use enroute_types::*;
use std::time::Duration;

/// The link of a second leaf.
const SECOND_LINK: LinkId = LinkId(501);

const LEASE: LeafMessage = LeafMessage::Lease { number: 1, lasts_us: 2_000_000 };

/// Attaches a fake leaf that may publish anything.
fn attach_publisher(world: &mut World, broker: BrokerId, link: LinkId, name: &str) {
    link_fake(world, broker, link, name, Role::Leaf);
    assert!(send_on(world, broker, link, attach(1)).contains("path to the core"));
    send_on(world, broker, link, LeafMessage::Scope { version: 1, scope: Scope::Anything });
    send_on(world, broker, link, held(1));
}

/// A leaf between a fake parent, which has granted it a lease, and a fake leaf that publishes.
fn middle_leaf() -> (World, BrokerId) {
    let (mut world, middle) = leaf_with_fake_parent();
    attach_publisher(&mut world, middle, SECOND_LINK, "below");
    send(&mut world, middle, LeafMessage::Interest(full_interest(1, 1, &["x = 2"])));
    send_on(&mut world, middle, SECOND_LINK, held(2));
    assert_eq!(send(&mut world, middle, LEASE), "");
    (world, middle)
}

/// A leaf below a fake parent, with a publisher and a lease. The parent's interest is `x = 2`.
fn leased() -> (World, BrokerId) {
    let (mut world, leaf) = leaf_with_fake_parent();
    world.publish(leaf, 1, event("x", 1));
    send(&mut world, leaf, LeafMessage::Interest(full_interest(1, 1, &["x = 2"])));
    send(&mut world, leaf, LEASE);
    assert_eq!(world.interested(leaf, 1), Interested::No);
    (world, leaf)
}

/// A lease is granted while the view is complete. It is revoked when a broker appears whose interest is unknown.
#[test]
fn a_lease_requires_a_complete_view() {
    let mut world = World::new();
    let core = world.start("core");
    attach_publisher(&mut world, core, SECOND_LINK, "second");
    let renew = |world: &mut World, number| send_on(world, core, SECOND_LINK, LeafMessage::Renew { number });
    assert!(renew(&mut world, 1).contains("lease 1"));
    world.start_recording();
    let (mute, link) = link_mute(&mut world, core);
    let said = world.take_recording();
    assert_eq!(said.matches("no lease until the next").count(), 1, "{said}");
    let state = mute_link_state(&world, mute, core);
    world.input(core, Input::Message { link, message: state });
    assert_eq!(renew(&mut world, 2), "");
    let said = world.outputs_of(core, Input::LinkDown { link, unsent: vec![] });
    assert!(said.contains("lease 2"), "{said}");
}

/// A leaf stops relying on the parent's interest when the lease is revoked, the uplink is lost or its scope changes.
#[test]
fn a_lease_ends_on_revocation_link_loss_or_scope_change() {
    let parts: [(&str, Input); 3] = [
        ("revoked", Input::Message { link: LINK, message: Message::Leaf(LeafMessage::Revoke) }),
        ("no uplink", Input::LinkDown { link: LINK, unsent: vec![] }),
        (
            "a wider scope",
            Input::Command {
                client: ClientId(2),
                request: RequestId(99),
                command: Command::Advertise { name: "wide".into(), filter: parse("y = 1") },
            },
        ),
    ];
    for (what, input) in parts {
        let (mut world, leaf) = leaf_with_fake_parent();
        let narrow = parse("x >= 0");
        world.command(leaf, 1, Command::Advertise { name: "narrow".into(), filter: narrow });
        send(&mut world, leaf, LeafMessage::Interest(full_interest(1, 1, &["x = 2"])));
        send(&mut world, leaf, LEASE);
        assert_eq!(world.interested(leaf, 1), Interested::No, "{what}");
        world.input(leaf, input);
        assert_eq!(world.interested(leaf, 1), Interested::Unknown, "{what}");
    }
    // A lease also does not count while the parent's interest refers to an earlier scope.
    let (mut world, leaf) = leaf_with_fake_parent();
    world.publish(leaf, 1, event("x", 1));
    send(&mut world, leaf, LeafMessage::Interest(full_interest(1, 0, &["x = 2"])));
    send(&mut world, leaf, LEASE);
    assert_eq!(world.interested(leaf, 1), Interested::Unknown);
}

/// A leaf drops the parent's interest when its last publisher has gone. It ignores updates that were in flight, even
/// after a client publishes again. Updates for the current scope must still match their digest.
#[test]
fn a_leaf_without_publishers_ignores_stale_interest_updates() {
    let change = |version, scope_version| {
        let digest = Digest(1);
        LeafMessage::Interest(modified(full_interest(version, scope_version, &["x = 3"]), |part| {
            (part.whole, part.digest) = (false, digest)
        }))
    };
    let (mut world, leaf) = leased();
    world.disconnect(leaf, 1);
    world.start_recording();
    let narrowing = world.config.narrowing;
    world.advance(narrowing + SECOND);
    let said = world.take_recording();
    assert!(said.contains("scope 2: none"), "{said}");
    assert_eq!(send(&mut world, leaf, change(2, 1)), "");
    world.publish(leaf, 2, event("x", 1));
    assert_eq!(send(&mut world, leaf, change(3, 1)), "");
    assert_eq!(send(&mut world, leaf, LeafMessage::Interest(full_interest(4, 1, &["x = 4"]))), "");
    assert_eq!(world.status(leaf).uplink.expect("a leaf broker").interest, 0);
    let again = send(&mut world, leaf, LeafMessage::Interest(full_interest(1, 3, &["x = 2"])));
    assert!(again.contains("interest 1 is held"), "{again}");
    let wrong = send(&mut world, leaf, change(2, 3));
    assert!(wrong.contains("closes the link") && wrong.contains("violation"), "{wrong}");
}

/// A step with a wrong digest ends the attachment. The next parent's interest is applied as a difference to the stored
/// one, so the filters that the wrong step stored must take effect.
#[test]
fn a_wrong_digest_leaves_no_stored_but_inactive_filter() {
    let (mut world, leaf) = leased();
    let filter = parse("x = 1");
    world.broker(leaf).watch(WatchId(1), filter);
    let gone = full_interest(1, 1, &["x = 2"]).part.added.clone();
    let wrong = modified(full_interest(2, 1, &["x = 1"]), |part| {
        (part.whole, part.removed, part.digest) = (false, gone, Digest(1));
    });
    let said = send(&mut world, leaf, LeafMessage::Interest(wrong));
    assert!(said.contains("closes the link") && said.contains("violation"), "{said}");
    link_fake(&mut world, leaf, LINK, "second", Role::Parent);
    send(&mut world, leaf, LeafMessage::Path(vec![BrokerId::of_peer("second")]));
    send(&mut world, leaf, LeafMessage::Interest(full_interest(1, 1, &["x = 1"])));
    send(&mut world, leaf, LeafMessage::Lease { number: 2, lasts_us: 2_000_000 });
    assert_eq!([1, 2].map(|value| world.interested(leaf, value)), [Interested::Yes, Interested::No]);
    let watched = world.broker(leaf).take_watched();
    assert_eq!(watched, [(WatchId(1), Interested::Yes)]);
    let said =
        world.outputs_of(leaf, Input::Publish { client: ClientId(1), request: RequestId(99), event: event("x", 1) });
    assert!(said.contains("for second"), "{said}");
}

/// Without a lease the stored interest is not trusted, so an event goes up after its timeout whether or not it matches.
#[test]
fn without_a_lease_no_event_is_suppressed() {
    let (mut world, leaf) = leased();
    let said = |world: &mut World| {
        world.start_recording();
        world.publish(leaf, 1, event("x", 1));
        world.advance(Duration::from_secs(6));
        world.take_recording()
    };
    world.advance(Duration::from_secs(2));
    let unquenched = said(&mut world);
    assert!(unquenched.contains("event leaf/2 for parent") && unquenched.contains("view incomplete"), "{unquenched}");
}

/// The leases that a leaf grants end with its own, whenever they are requested.
#[test]
fn a_lease_does_not_outlast_the_grantors_own() {
    let (mut world, middle) = middle_leaf();
    world.advance(Duration::from_millis(1_200));
    let said = send_on(&mut world, middle, SECOND_LINK, LeafMessage::Renew { number: 1 });
    assert!(said.contains("lease 1, 800 ms"), "{said}");
    world.advance(Duration::from_millis(800));
    assert_eq!(send_on(&mut world, middle, SECOND_LINK, LeafMessage::Renew { number: 2 }), "");
}

/// An interest is acknowledged to the parent, a core broker or another leaf only after all leased leaves below have it.
#[test]
fn acknowledgements_wait_for_the_leaves_below() {
    let (mut world, middle) = middle_leaf();
    assert!(send_on(&mut world, middle, SECOND_LINK, LeafMessage::Renew { number: 1 }).contains("lease 1"));
    let more = full_interest(2, 1, &["x = 3"]);
    let digest = full_interest(2, 1, &["x = 2", "x = 3"]).part.digest;
    let said = send(
        &mut world,
        middle,
        LeafMessage::Interest(modified(more, |part| (part.whole, part.digest) = (false, digest))),
    );
    assert!(said.contains("interest 3 for scope 1: +[x = 3]") && !said.contains("is held"), "{said}");
    let said = send_on(&mut world, middle, SECOND_LINK, held(3));
    assert!(said.contains("interest 2 is held"), "{said}");

    let (mut world, core) = core_with_fake_leaf();
    send(&mut world, core, LeafMessage::Scope { version: 1, scope: Scope::Anything });
    send(&mut world, core, held(1));
    let other = world.start("other");
    world.link(core, other);
    world.run();
    world.advance(SECOND);
    assert!(send(&mut world, core, LeafMessage::Renew { number: 1 }).contains("lease 1"));
    let request = world.subscribe(other, 1, "s", "x = 1");
    world.run();
    assert_eq!(world.reply(other, 1, request), None);
    send(&mut world, core, held(2));
    world.run();
    assert_eq!(world.reply(other, 1, request), Some(&Reply::InForce { brokers: 1 }));

    attach_publisher(&mut world, core, SECOND_LINK, "second");
    send(&mut world, core, LeafMessage::Renew { number: 2 });
    let said = send_on(&mut world, core, SECOND_LINK, LeafMessage::Interest(full_interest(1, 0, &["y = 1"])));
    assert!(said.contains("+[y = 1]") && !said.contains("is held"), "{said}");
    assert!(send(&mut world, core, held(3)).contains("interest 1 is held"));
}

/// Filters that only the leaf itself has are not announced to it, in a full sync or in an update.
#[test]
fn a_leaf_is_not_sent_its_own_interest() {
    let (mut world, core) = core_with_fake_leaf();
    send(&mut world, core, LeafMessage::Interest(full_interest(1, 0, &["x = 1", "x = 2"])));
    world.subscribe(core, 1, "s", "x = 2");
    let said = send(&mut world, core, LeafMessage::Scope { version: 1, scope: Scope::Anything });
    assert!(said.contains("whole interest 1 for scope 1: +[x = 2] -[]"), "{said}");
    let all = full_interest(2, 0, &["x = 1", "x = 2", "x = 3"]);
    let more = modified(full_interest(2, 0, &["x = 3"]), |part| (part.whole, part.digest) = (false, all.part.digest));
    let said = send(&mut world, core, LeafMessage::Interest(more));
    assert!(!said.contains("x = 3"), "{said}");
}

/// An event from a leaf is delivered once and is not sent back. A second copy is recognised as a duplicate.
#[test]
fn an_event_from_a_leaf_is_delivered_once_and_not_sent_back() {
    let (mut world, core) = core_with_fake_leaf();
    send(&mut world, core, LeafMessage::Interest(full_interest(1, 0, &["x = 1"])));
    world.subscribe(core, 1, "s", "x = 1");
    let said = world.outputs_of(core, arrival(frame("leaf", "core", &event("x", 1))));
    assert_eq!(said, "core delivers event leaf/1 to client 1: s");
    assert_eq!(world.outputs_of(core, arrival(frame("leaf", "core", &event("x", 1)))), "");
    assert_eq!(world.status(core).counters.seen_again, 1);
}

/// An event from the parent is delivered once, and not at all if it was published at this leaf.
#[test]
fn events_from_the_parent_are_deduplicated() {
    let (mut world, leaf) = leased();
    world.subscribe(leaf, 2, "s", "x = 1");
    let other = |sequence| {
        let mut frame = frame("far", "leaf", &event("x", 1));
        frame.id.sequence = sequence;
        arrival(frame)
    };
    assert_eq!(world.outputs_of(leaf, other(1)), "leaf delivers event far/1 to client 2: s");
    assert_eq!(world.outputs_of(leaf, other(1)), "");
    let mut own = frame("leaf", "leaf", &event("x", 1));
    own.id.incarnation = world.brokers[&leaf].incarnation();
    assert_eq!(world.outputs_of(leaf, arrival(own)), "");
    assert_eq!(world.outputs_of(leaf, other(2)), "leaf delivers event far/2 to client 2: s");
}

/// An event that came from above and arrives again from below is forwarded up but not delivered again. It is dropped at
/// the hop limit.
#[test]
fn a_duplicate_from_below_is_forwarded_but_not_delivered() {
    let (mut world, middle) = leaf_with_fake_parent();
    attach_publisher(&mut world, middle, SECOND_LINK, "below");
    world.subscribe(middle, 1, "s", "x = 2");
    send(&mut world, middle, LeafMessage::Interest(full_interest(1, 1, &["x = 2"])));
    send(&mut world, middle, LEASE);
    let from_above = frame("far", "leaf", &event("x", 2));
    assert!(world.outputs_of(middle, arrival(from_above.clone())).contains("leaf delivers event far/1"));
    let from_below =
        |hop_limit| Input::Event { link: SECOND_LINK, frame: EventFrame { hop_limit, ..from_above.clone() } };
    assert_eq!(world.outputs_of(middle, from_below(3)), "leaf -> nowhere: event far/1 for parent, 2 hops");
    assert_eq!(world.outputs_of(middle, from_below(0)), "");
    assert_eq!(world.status(middle).counters.lost_hop_limit, 1);
}

/// Buffered events go up once there is a lease, and only if they match.
#[test]
fn buffered_events_wait_for_a_lease() {
    let (mut world, leaf) = leaf_with_fake_parent();
    world.input(leaf, Input::LinkDown { link: LINK, unsent: vec![] });
    for value in 1..=2 {
        world.publish(leaf, 1, event("x", value));
    }
    link_fake(&mut world, leaf, LINK, "parent", Role::Parent);
    let said = send(&mut world, leaf, LeafMessage::Path(vec![BrokerId::of_peer("parent")]));
    assert!(said.contains("question 1 for a lease") && !said.contains("event"), "{said}");
    send(&mut world, leaf, LeafMessage::Interest(full_interest(1, 1, &["x = 2"])));
    assert_eq!(send(&mut world, leaf, LEASE), "leaf -> nowhere: event leaf/2 for parent, 31 hops");
}

/// An event that a leaf sent over its old link before it moved is still delivered.
#[test]
fn events_sent_before_a_failover_are_delivered() {
    let (mut world, core) = core_with_fake_leaf();
    world.subscribe(core, 1, "s", "x = 1");
    link_fake(&mut world, core, SECOND_LINK, "leaf", Role::Leaf);
    let moved = LeafMessage::Attach(Attach { epoch: 2, previous: vec![core], table: 100 });
    assert!(send_on(&mut world, core, SECOND_LINK, moved).contains("attached elsewhere by now"));
    let said = world.outputs_of(core, arrival(frame("leaf", "core", &event("x", 1))));
    assert_eq!(said, "core delivers event leaf/1 to client 1: s");
}

/// No other leaf may send events in the name of an attached leaf, unless that leaf had another parent in this
/// incarnation.
#[test]
fn a_leaf_that_never_moved_cannot_be_spoofed() {
    for (previous, incarnation, said) in [
        (vec![], 1, ""),
        (vec![], 2, "core delivers event leaf/1 to client 1: s"),
        (vec![BrokerId::of_peer("second")], 1, "core delivers event leaf/1 to client 1: s"),
    ] {
        let (mut world, core) = core_with_fake_leaf();
        world.subscribe(core, 1, "s", "x = 1");
        if !previous.is_empty() {
            world.input(core, Input::LinkDown { link: LINK, unsent: vec![] });
            link_fake(&mut world, core, LINK, "leaf", Role::Leaf);
            send(&mut world, core, LeafMessage::Attach(Attach { epoch: 2, previous, table: 100 }));
        }
        link_fake(&mut world, core, SECOND_LINK, "second", Role::Leaf);
        send_on(&mut world, core, SECOND_LINK, attach(1));
        let mut claimed = frame("leaf", "core", &event("x", 1));
        claimed.id.incarnation = incarnation;
        assert_eq!(world.outputs_of(core, Input::Event { link: SECOND_LINK, frame: claimed }), said);
        let own = world.outputs_of(core, arrival(frame("leaf", "core", &event("x", 1))));
        assert_eq!(own.is_empty(), incarnation == 1 && !said.is_empty(), "{own}");
    }
}

/// A leaf's scope is part of its parent's. After the leaf has left, it expires like any other scope.
#[test]
fn the_scope_of_a_leaf_expires_after_it_leaves() {
    let (mut world, core) = core_with_fake_leaf();
    let scope = |world: &mut World| world.status(core).scope;
    send(&mut world, core, LeafMessage::Scope { version: 1, scope: Scope::Anything });
    assert_eq!(scope(&mut world), "anything");
    world.input(core, Input::LinkDown { link: LINK, unsent: vec![] });
    world.advance(Duration::from_secs(601));
    assert_eq!(scope(&mut world), NO_PUBLISHERS);
}

/// A core broker with a leased leaf that publishes, and a fake core neighbour on the returned link.
fn core_with_leaf_and_neighbour() -> (World, BrokerId, BrokerId, LinkId) {
    let mut world = World::new();
    let core = world.start("core");
    attach_publisher(&mut world, core, SECOND_LINK, "second");
    assert!(send_on(&mut world, core, SECOND_LINK, LeafMessage::Renew { number: 1 }).contains("lease 1"));
    let (mute, link) = join_mute(&mut world, core);
    (world, core, mute, link)
}

/// While a leaf has not acknowledged an update, any number of control messages from a broker share one deferred
/// acknowledgement.
#[test]
fn acknowledgements_that_wait_for_a_leaf_do_not_pile_up() {
    let (mut world, core, mute, link) = core_with_leaf_and_neighbour();
    let letter = |epoch, sequence, payload| data(mute, core, epoch, sequence, payload);
    let interest = letter(1, 1, Payload::Interest(full_interest(1, 1, &["x = 2"])));
    let more = (2..1_000).map(|sequence| letter(1, sequence, Payload::Resync { version: 1 }));
    // The same holds if the sender keeps restarting its channel.
    let anew = (2..20).map(|epoch| letter(epoch, 1, Payload::Resync { version: 1 }));
    let letters = ControlBatch([interest].into_iter().chain(more).chain(anew).collect());
    let said = world.outputs_of(core, Input::Message { link, message: Message::Routed(letters) });
    assert!(said.contains("x = 2") && !said.contains("got "), "{said}");
    let said = send_on(&mut world, core, SECOND_LINK, held(2));
    assert_eq!((said.matches("got ").count(), said.matches("got 19:1").count()), (1, 1), "{said}");
    // If each message changes the interest, a bounded number of cumulative acknowledgements is deferred.
    for sequence in 2..100 {
        let filter = format!("x = {sequence}");
        let letter = letter(19, sequence, Payload::Interest(full_interest(1, sequence, &[&filter])));
        world.input(core, Input::Message { link, message: Message::Routed(ControlBatch(vec![letter])) });
    }
    world.start_recording();
    for step in 3..=11 {
        world.input(core, Input::Message { link: SECOND_LINK, message: Message::Leaf(held(step)) });
    }
    world.advance(Duration::from_millis(5));
    let said = world.take_recording();
    assert_eq!((said.matches("got 19:").count(), said.contains("got 19:99")), (16, true), "{said}");
}

/// A retransmission neither delays nor duplicates the deferred acknowledgement of the original.
#[test]
fn a_retransmission_does_not_delay_the_acknowledgement() {
    let (mut world, core, mute, link) = core_with_leaf_and_neighbour();
    let letter = data(mute, core, 1, 1, Payload::Interest(full_interest(1, 1, &["x = 2"])));
    let say = || Input::Message { link, message: Message::Routed(ControlBatch(vec![letter.clone()])) };
    world.input(core, say());
    world.subscribe(core, 1, "s", "x = 7");
    world.input(core, say());
    let acknowledged = [2, 3].map(|step| send_on(&mut world, core, SECOND_LINK, held(step)).matches("got 1:1").count());
    assert_eq!(acknowledged, [1, 0]);
}

#[test]
fn a_leaf_that_keeps_responding_cannot_hold_up_an_acknowledgement_for_long() {
    let mut world = World::new();
    let core = world.start("core");
    attach_publisher(&mut world, core, SECOND_LINK, "second");
    world.input(core, Input::RoundTrip { link: SECOND_LINK, took: 30 * SECOND });
    assert!(send_on(&mut world, core, SECOND_LINK, LeafMessage::Renew { number: 3_600 << 32 }).contains("lease"));
    let (mute, link) = join_mute(&mut world, core);
    let update = data(mute, core, 1, 1, Payload::Interest(full_interest(1, 1, &["x = 2"])));
    world.input(core, Input::Message { link, message: Message::Routed(ControlBatch(vec![update])) });
    let is_acknowledged_after = |world: &mut World, seconds| {
        world.start_recording();
        for _ in 0..seconds {
            world.input(core, Input::Message { link: SECOND_LINK, message: Message::Leaf(held(1)) });
            world.advance(SECOND);
        }
        world.take_recording().contains("got 1:1")
    };
    assert_eq!([15, 10].map(|seconds| is_acknowledged_after(&mut world, seconds)), [false, true]);
}
