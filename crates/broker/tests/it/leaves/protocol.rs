//! The protocol between a leaf and its parent, and how each validates the other's messages.

use crate::support::peers::{
    LINK, arrival, attach, core_with_fake_leaf, frame, full_interest, held, join_mute, leaf_with_fake_parent,
    link_fake, message, modified, neighbour, send,
};
use crate::support::{SECOND, World, event};
use enroute_broker::*;
use enroute_types::*;
use std::time::Duration;

/// Any protocol violation closes the leaf's link and removes all its state.
#[test]
fn messages_from_a_leaf_are_validated() {
    let long = vec![BrokerId(1); MAX_PATH + 1];
    let detach = Detach { leaf: BrokerId(1), incarnation: 1, epoch: 1, path: long.clone() };
    let unreadable = AnnouncedFilter(vec![0xff; 4].into());
    let digest = Digest::default().with(&unreadable);
    let garbled = modified(full_interest(2, 0, &[]), |part| (part.added, part.digest) = (vec![unreadable], digest));
    let held = held(u64::MAX);
    let long_attach = LeafMessage::Attach(Attach { epoch: 2, previous: long, table: 1 });
    let scope = || LeafMessage::Scope { version: 1, scope: Scope::Anything };
    let spoilt = EventFrame { event: vec![9, 9, 9].into(), ..frame("leaf", "core", &event("x", 1)) };
    let wrong: [(&str, Vec<Input>); 14] = [
        ("attaches twice", vec![message(attach(2))]),
        ("attaches twice, from far", vec![message(long_attach)]),
        ("path", vec![message(LeafMessage::Path(vec![BrokerId(1)]))]),
        ("lease", vec![message(LeafMessage::Lease { number: 1, lasts_us: 1 })]),
        ("revoke", vec![message(LeafMessage::Revoke)]),
        ("long detach", vec![message(LeafMessage::Detach(detach))]),
        (
            "digest",
            vec![message(LeafMessage::Interest(modified(full_interest(2, 0, &["x = 1"]), |part| {
                part.digest = Digest(1)
            })))],
        ),
        ("filter", vec![message(LeafMessage::Interest(garbled))]),
        ("old scope", vec![message(scope()), message(scope())]),
        ("core talk", vec![message(held), Input::Message { link: LINK, message: Message::Synced }]),
        ("unreadable event", vec![arrival(spoilt)]),
        ("event for another", vec![arrival(frame("leaf", "other", &event("x", 1)))]),
        ("event of the core", vec![arrival(frame("core", "core", &event("x", 1)))]),
        (
            "event to none",
            vec![arrival(EventFrame { destinations: Default::default(), ..frame("leaf", "core", &event("x", 1)) })],
        ),
    ];
    for (what, inputs) in wrong {
        let (mut world, core) = core_with_fake_leaf();
        send(&mut world, core, LeafMessage::Interest(full_interest(1, 0, &["x > 1", "y = 1"])));
        assert_eq!(world.status(core).forest_roots, 2, "{what}");
        let last = inputs.into_iter().map(|input| world.outputs_of(core, input)).last().unwrap_or_default();
        assert!(last.contains("closes the link") && last.contains("violation"), "{what}: {last}");
        let status = world.status(core);
        assert_eq!((status.leaves.len(), status.forest_roots), (0, 0), "{what}");
        // Later messages on the closed link have no effect.
        for input in [message(attach(3)), arrival(frame("leaf", "core", &event("x", 1)))] {
            assert_eq!(world.outputs_of(core, input), "", "{what}");
        }
    }
}

#[test]
fn a_leaf_must_attach_before_it_sends_anything() {
    for early in
        [message(LeafMessage::Renew { number: 1 }), message(LeafMessage::Interest(full_interest(1, 0, &["x = 1"])))]
    {
        let mut world = World::new();
        let core = world.start("core");
        link_fake(&mut world, core, LINK, "leaf", Role::Leaf);
        let stray = arrival(frame("leaf", "core", &event("x", 1)));
        assert_eq!(world.outputs_of(core, stray), "");
        assert_eq!(world.status(core).counters.strays, 1);
        assert!(world.outputs_of(core, early).contains("violation"));
    }
}

#[test]
fn messages_from_a_parent_are_validated() {
    let path = |names: &[&str]| message(LeafMessage::Path(names.iter().map(|name| BrokerId::of_peer(name)).collect()));
    let wrong: [(&str, Vec<Input>); 9] = [
        ("attach", vec![message(attach(1))]),
        ("renew", vec![message(LeafMessage::Renew { number: 1 })]),
        ("scope", vec![message(LeafMessage::Scope { version: 1, scope: Scope::Anything })]),
        ("another's path", vec![path(&["other"])]),
        ("a long path", vec![message(LeafMessage::Path(vec![BrokerId::of_peer("parent"); MAX_PATH + 1]))]),
        (
            "digest",
            vec![message(LeafMessage::Interest(modified(full_interest(1, 0, &["x = 1"]), |part| {
                part.digest = Digest(1)
            })))],
        ),
        ("core talk", vec![Input::Message { link: LINK, message: Message::SyncedAck }]),
        ("event for another", vec![arrival(frame("far", "other", &event("x", 1)))]),
        (
            "unreadable event",
            vec![arrival(EventFrame { event: vec![1].into(), ..frame("far", "leaf", &event("x", 1)) })],
        ),
    ];
    for (what, inputs) in wrong {
        let (mut world, leaf) = leaf_with_fake_parent();
        let last = inputs.into_iter().map(|input| world.outputs_of(leaf, input)).last().unwrap_or_default();
        assert!(last.contains("closes the link") && last.contains("violation"), "{what}: {last}");
        let uplink = world.status(leaf).uplink.expect("a leaf broker");
        assert_eq!((uplink.link, uplink.path.len()), (None, 0), "{what}");
    }
    // The interest exceeds the leaf's table.
    let mut world = World::new();
    world.config.leaf_table = 2;
    let leaf = world.start_leaf("leaf");
    link_fake(&mut world, leaf, LINK, "parent", Role::Parent);
    world.outputs_of(leaf, path(&["parent"]));
    let interest = LeafMessage::Interest(full_interest(1, 0, &["x = 1", "x = 2", "x = 3"]));
    assert!(send(&mut world, leaf, interest).contains("violation"));
}

#[test]
fn unsuitable_parents_and_leaves_are_refused() {
    let (mut world, leaf) = leaf_with_fake_parent();
    let cycle = ["parent", "leaf", "core"].map(BrokerId::of_peer).to_vec();
    assert!(send(&mut world, leaf, LeafMessage::Path(cycle)).contains("leads back through the leaf"));
    for (role, name, reason) in [
        (Role::Core, "core", "connects only to its parent"),
        (Role::Parent, "leaf", "a connection to oneself"),
        (Role::Leaf, "leaf", "a connection to oneself"),
    ] {
        let neighbour = neighbour(name, role);
        let said = world.outputs_of(leaf, Input::LinkUp { link: LinkId(501), neighbour });
        assert!(said.contains(reason), "{said}");
    }
    let mut world = World::new();
    world.config.leaves = 1;
    let core = world.start("core");
    link_fake(&mut world, core, LINK, "leaf", Role::Leaf);
    let second = Input::LinkUp { link: LinkId(501), neighbour: neighbour("second", Role::Leaf) };
    assert!(world.outputs_of(core, second).contains("no room for another leaf"));
    let parent = Input::LinkUp { link: LinkId(502), neighbour: neighbour("parent", Role::Parent) };
    assert!(world.outputs_of(core, parent).contains("a core broker has no uplink"));
}

/// A broker on the parent's own path cannot attach below it.
#[test]
fn a_leaf_that_would_form_a_cycle_is_refused() {
    let (mut world, leaf) = leaf_with_fake_parent();
    let below = LinkId(501);
    let path = ["parent", "upper", "core"].map(BrokerId::of_peer).to_vec();
    send(&mut world, leaf, LeafMessage::Path(path));
    for (name, answer) in [("upper", "leads back through the leaf"), ("other", "path to the core")] {
        link_fake(&mut world, leaf, below, name, Role::Leaf);
        let said = world.outputs_of(leaf, Input::Message { link: below, message: Message::Leaf(attach(1)) });
        assert!(said.contains(answer), "{said}");
    }
}

/// Changes that were held back because too many steps were in flight must be announced before the next lease.
#[test]
fn no_lease_is_granted_while_announcements_are_pending() {
    let (mut world, core) = core_with_fake_leaf();
    send(&mut world, core, LeafMessage::Scope { version: 1, scope: Scope::Anything });
    for number in 0..10 {
        world.subscribe(core, 1, &format!("s{number}"), &format!("x = {number}"));
    }
    assert_eq!(send(&mut world, core, LeafMessage::Renew { number: 1 }), "");
    let said = send(&mut world, core, held(8));
    let told = said.find("interest 9 for scope 1").expect("the rest is announced");
    assert!(said.find("lease 1").expect("a lease") > told, "{said}");
}

/// The later of two attachments of a leaf wins, in either order of arrival.
#[test]
fn the_later_attachment_stays() {
    for (second_epoch, stays) in [(2, LinkId(501)), (1, LINK)] {
        let (mut world, core) = core_with_fake_leaf();
        link_fake(&mut world, core, LinkId(501), "leaf", Role::Leaf);
        let input = Input::Message { link: LinkId(501), message: Message::Leaf(attach(second_epoch)) };
        assert!(world.outputs_of(core, input).contains("attached elsewhere by now"));
        let status = world.status(core);
        assert_eq!(status.leaves.iter().map(|leaf| leaf.link).collect::<Vec<_>>(), [stays.0]);
    }
    // A `Detach` from another link has no effect unless it is newer than the current attachment.
    for (epoch, left) in [(1, 1), (2, 0)] {
        let (mut world, core) = core_with_fake_leaf();
        link_fake(&mut world, core, LinkId(501), "other", Role::Leaf);
        world.input(core, Input::Message { link: LinkId(501), message: Message::Leaf(attach(7)) });
        let path = vec![core];
        let detach = Detach { leaf: BrokerId::of_peer("leaf"), incarnation: 1, epoch, path };
        world.input(core, Input::Message { link: LinkId(501), message: Message::Leaf(LeafMessage::Detach(detach)) });
        let status = world.status(core);
        assert_eq!(status.leaves.iter().filter(|leaf| leaf.link == LINK.0).count(), left);
    }
}

/// The number of unacknowledged steps from a leaf is limited.
#[test]
fn a_leaf_with_too_many_unacknowledged_steps_is_disconnected() {
    let (mut world, core) = core_with_fake_leaf();
    // This publisher never acknowledges, so no step completes.
    let other = world.start("other");
    world.link(core, other);
    world.run();
    world.publish(other, 1, event("x", 1));
    world.run();
    world.lose(core, other);
    let mut said = String::new();
    let mut step = 0;
    while !said.contains("violation") && step < 100 {
        step += 1;
        said = send(&mut world, core, LeafMessage::Interest(full_interest(step, 0, &[&format!("x = {step}")])));
    }
    assert!((64..80).contains(&step), "closed after {step} steps");
}

/// If the parent is slow to acknowledge, the leaf announces the accumulated changes in one step after a delay.
#[test]
fn accumulated_changes_are_announced_after_a_delay() {
    let (mut world, leaf) = leaf_with_fake_parent();
    for number in 0..10 {
        world.subscribe(leaf, 1, &format!("s{number}"), &format!("x = {number}"));
    }
    let mut said = |span| {
        world.start_recording();
        world.advance(Duration::from_millis(span));
        world.take_recording()
    };
    assert_eq!(said(249), "");
    let gathered = said(1);
    assert!(gathered.contains("interest 9 for scope 0: +[x = 7; x = 8; x = 9] -[]"), "{gathered}");
    assert_eq!(said(1_000), "");
}

/// The parent confirms a subscription when the leaf has acknowledged it or the leaf's lease has expired.
#[test]
fn a_subscription_waits_for_a_quenched_leaf_as_long_as_its_lease() {
    let (mut world, core) = core_with_fake_leaf();
    send(&mut world, core, LeafMessage::Scope { version: 1, scope: Scope::Anything });
    send(&mut world, core, held(1));
    assert!(send(&mut world, core, LeafMessage::Renew { number: 1 }).contains("lease 1, 2000 ms"));
    let first = world.subscribe(core, 1, "first", "x = 1");
    assert!(world.reply(core, 1, first).is_none());
    send(&mut world, core, held(2));
    assert_eq!(world.reply(core, 1, first), Some(&Reply::InForce { brokers: 0 }));
    let second = world.subscribe(core, 1, "second", "x = 2");
    world.advance(Duration::from_millis(2_900));
    assert!(world.reply(core, 1, second).is_none());
    world.advance(Duration::from_millis(200));
    assert_eq!(world.reply(core, 1, second), Some(&Reply::InForce { brokers: 0 }));
}

/// A leaf that renews its lease without acknowledging delays a subscription for longer, but not forever.
#[test]
fn a_leaf_that_never_acknowledges_delays_subscriptions_for_a_limited_time() {
    let (mut world, core) = core_with_fake_leaf();
    send(&mut world, core, LeafMessage::Scope { version: 1, scope: Scope::Anything });
    send(&mut world, core, held(1));
    send(&mut world, core, LeafMessage::Renew { number: 1 });
    let request = world.subscribe(core, 1, "s", "x = 1");
    for number in 2..18 {
        world.advance(Duration::from_millis(500));
        send(&mut world, core, LeafMessage::Renew { number });
    }
    assert_eq!(world.reply(core, 1, request), None);
    world.advance(Duration::from_millis(500));
    assert_eq!(world.reply(core, 1, request), Some(&Reply::InForce { brokers: 0 }));
}

/// Events that were still unsent when the leaf closed its uplink go up over the next one, in order.
#[test]
fn unsent_events_of_a_closed_uplink_are_kept() {
    let (mut world, leaf) = leaf_with_fake_parent();
    send(&mut world, leaf, LeafMessage::Path(vec![]));
    world.advance(Duration::from_secs(3));
    let up = |sequence| {
        let mut up = EventFrame { hop_limit: 31, ..frame("leaf", "parent", &event("x", 1)) };
        up.id.sequence = sequence;
        up
    };
    let down = EventFrame { hop_limit: 0, ..frame("leaf", "below", &event("x", 2)) };
    world.input(leaf, Input::LinkDown { link: LINK, unsent: vec![up(1), down, up(2)] });
    let kept = |world: &mut World| world.status(leaf).uplink.expect("a leaf").kept_events;
    assert_eq!(kept(&mut world), 2);
    let core = world.start("core");
    world.await_subscribe(core, 1, "s", "TRUE");
    world.attach(leaf, core);
    world.advance(Duration::from_secs(6));
    let sequences: Vec<u64> = world.deliveries(core, 1).iter().map(|(id, _, _)| id.sequence).collect();
    assert_eq!((sequences, kept(&mut world)), (vec![1, 2], 0));
}

/// A lease runs from the time of the request, for the granted duration.
#[test]
fn a_lease_runs_from_its_request() {
    let (mut world, leaf) = leaf_with_fake_parent();
    let publish = |world: &mut World| {
        let request = world.publish(leaf, 1, event("x", 1));
        world.reply(leaf, 1, request).cloned()
    };
    assert_eq!(publish(&mut world), None, "it waits for a lease");
    send(&mut world, leaf, LeafMessage::Interest(full_interest(1, 1, &["x = 2"])));
    world.advance(Duration::from_millis(400));
    let said = send(&mut world, leaf, LeafMessage::Lease { number: 1, lasts_us: 2_000_000 });
    assert!(said.contains("published 1, 0 destinations"), "{said}");
    assert_eq!((world.interested(leaf, 1), world.interested(leaf, 2)), (Interested::No, Interested::Yes));
    world.advance(Duration::from_millis(1_599));
    assert_eq!(world.interested(leaf, 1), Interested::No);
    world.advance(Duration::from_millis(1));
    assert_eq!(world.interested(leaf, 1), Interested::Unknown);
    // A repeated grant and a grant that was never requested have no effect.
    send(&mut world, leaf, LeafMessage::Lease { number: 1, lasts_us: 2_000_000 });
    send(&mut world, leaf, LeafMessage::Lease { number: 99, lasts_us: 2_000_000 });
    assert_eq!(world.interested(leaf, 1), Interested::Unknown);
    // Local subscriptions count without the parent.
    let request = world.subscribe(leaf, 2, "own", "x = 1");
    assert_eq!(world.interested(leaf, 1), Interested::Yes);
    assert!(world.reply(leaf, 2, request).is_none());
}

/// The previous parent's interest may be out of date.
#[test]
fn a_new_parent_must_announce_its_interest_before_its_lease_counts() {
    let (mut world, leaf) = leaf_with_fake_parent();
    world.publish(leaf, 1, event("x", 1));
    send(&mut world, leaf, LeafMessage::Interest(full_interest(1, 1, &["x = 2"])));
    send(&mut world, leaf, LeafMessage::Lease { number: 1, lasts_us: 2_000_000 });
    assert_eq!(world.interested(leaf, 1), Interested::No);
    world.input(leaf, Input::LinkDown { link: LINK, unsent: vec![] });
    link_fake(&mut world, leaf, LINK, "second", Role::Parent);
    send(&mut world, leaf, LeafMessage::Path(vec![BrokerId::of_peer("second")]));
    let lease = |number| LeafMessage::Lease { number, lasts_us: 2_000_000 };
    send(&mut world, leaf, lease(2));
    assert_eq!(world.interested(leaf, 1), Interested::Unknown);
    send(&mut world, leaf, LeafMessage::Interest(full_interest(1, 1, &["x = 1"])));
    world.advance(SECOND);
    send(&mut world, leaf, lease(3));
    assert_eq!(world.interested(leaf, 1), Interested::Yes);
}

#[test]
fn a_leaf_whose_table_overflows_is_sent_a_match_all_filter() {
    let mut world = World::new();
    world.config.leaf_table = 3;
    let core = world.start("core");
    let leaf = world.start_leaf("leaf");
    world.attach(leaf, core);
    world.run();
    world.await_publish(leaf, 1, event("x", 0));
    let told = |world: &mut World| world.status(core).leaves[0].told;
    for number in 1..=6 {
        assert_eq!(
            world.await_subscribe(core, 1, &format!("s{number}"), &format!("x = {number}")),
            Reply::InForce { brokers: 0 }
        );
        assert_eq!(told(&mut world), if number <= 3 { number as u64 } else { 1 });
        assert!(
            matches!(world.await_publish(leaf, 1, event("x", number)), Reply::Published(receipt) if receipt.destinations == 1)
        );
    }
    world.run();
    assert_eq!(world.deliveries(core, 1).len(), 6);
    assert!(world.notices.is_empty());
}

#[test]
fn a_full_offline_buffer_drops_its_oldest_events() {
    let mut world = World::new();
    world.config.kept_events = 10;
    let core = world.start("core");
    let leaf = world.start_leaf("leaf");
    for number in 0..25 {
        let Reply::Published(receipt) = world.await_publish(leaf, 1, event("x", number)) else {
            panic!("not published")
        };
        assert!(!receipt.complete);
    }
    world.await_subscribe(core, 1, "s", "x >= 0");
    world.attach(leaf, core);
    world.advance(SECOND);
    let values: Vec<_> = world.deliveries(core, 1).iter().map(|(id, _, _)| id.sequence).collect();
    assert_eq!(values, (16..=25).collect::<Vec<u64>>());
    let status = world.status(leaf);
    assert_eq!((status.counters.lost_kept, status.uplink.expect("a leaf").kept_events), (15, 0));
}

/// Two nested leaves swap places. Events that the former upper leaf has buffered then go up through the other.
#[test]
fn buffered_events_go_up_after_two_leaves_swap_places() {
    let mut world = World::new();
    let core = world.start("core");
    let (upper, lower) = (world.start_leaf("upper"), world.start_leaf("lower"));
    world.await_subscribe(core, 1, "s", "TRUE");
    world.attach(upper, core);
    world.run();
    world.attach(lower, upper);
    world.run();
    for leaf in [upper, lower] {
        world.await_publish(leaf, 1, event("x", 0));
        world.subscribe(leaf, 2, "s", "TRUE");
    }
    world.run();
    world.cut(upper, core);
    for value in 1..=3 {
        world.publish(lower, 1, event("x", value));
        world.run();
    }
    world.cut(upper, lower);
    world.attach(lower, core);
    world.run();
    world.attach(upper, lower);
    world.advance(SECOND);
    assert_eq!(world.deliveries(core, 1).len(), 5);
    // The upper leaf's client also received the first event from the lower leaf.
    assert_eq!([upper, lower].map(|leaf| world.deliveries(leaf, 2).len()), [4, 3], "nothing comes twice");
}

/// If a core broker does not acknowledge, the leaf gets a partial confirmation in time and does not reuse it for the
/// next subscription.
#[test]
fn a_partial_confirmation_reaches_a_leaf_and_is_not_reused() {
    let mut world = World::new();
    let core = world.start("core");
    let (mute, link) = join_mute(&mut world, core);
    let record = ScopeRecord {
        origin: mute,
        version: Version { incarnation: 1, sequence: 1 },
        scope: Scope::Anything,
        seal: None,
    };
    world.input(core, Input::Message { link, message: Message::Scope(record.into()) });
    let leaf = world.start_leaf("leaf");
    world.attach(leaf, core);
    world.run();
    for name in ["first", "covered by the first"] {
        assert_eq!(world.await_subscribe(leaf, 1, name, "x = 1"), Reply::Partial { missing: vec![mute] });
    }
    world.input(core, Input::LinkDown { link, unsent: vec![] });
    world.advance(world.config.unreachable);
    assert_eq!(world.await_subscribe(leaf, 1, "third", "x = 1"), Reply::InForce { brokers: 1 });
}

/// A subscription waits for an uplink until two seconds after the last one was lost. After that it gets a partial
/// confirmation immediately, at lower leaves too. With a new uplink, confirmations are complete again.
#[test]
fn an_offline_leaf_confirms_partially_after_a_timeout() {
    let mut world = World::new();
    let core = world.start("core");
    let (upper, lower) = (world.start_leaf("upper"), world.start_leaf("lower"));
    let early = world.subscribe(upper, 1, "early", "x = 1");
    world.advance(Duration::from_millis(1_900));
    assert_eq!(world.reply(upper, 1, early), None);
    world.attach(upper, core);
    world.run();
    assert_eq!(world.reply(upper, 1, early), Some(&Reply::InForce { brokers: 1 }));
    world.attach(lower, upper);
    world.run();
    world.cut(upper, core);
    world.run();
    let own = world.subscribe(upper, 1, "own", "x = 2");
    let below = world.subscribe(lower, 1, "below", "x = 3");
    world.advance(Duration::from_millis(1_000));
    // A parent without a path does not restart the timeout.
    let lonely = world.start_leaf("lonely");
    world.attach(upper, lonely);
    world.advance(Duration::from_millis(900));
    assert_eq!((world.reply(upper, 1, own), world.reply(lower, 1, below)), (None, None));
    world.advance(Duration::from_millis(200));
    assert_eq!(world.reply(upper, 1, own), Some(&Reply::Partial { missing: vec![upper] }));
    assert!(matches!(world.reply(lower, 1, below), Some(Reply::Partial { .. })), "{:?}", world.reply(lower, 1, below));
    let late = world.subscribe(upper, 1, "late", "x = 4");
    assert_eq!(world.reply(upper, 1, late), Some(&Reply::Partial { missing: vec![upper] }));
    world.attach(upper, core);
    world.run();
    let again = world.subscribe(upper, 1, "again", "x = 4");
    world.run();
    assert_eq!(world.reply(upper, 1, again), Some(&Reply::InForce { brokers: 1 }));
}
