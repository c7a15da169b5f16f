//! The failover of a replicated broker: the fencing of its old leader, and the wait of the other brokers. A leader is
//! deposed by a log that stores nothing more.

use crate::support::peers::link_state;
use crate::support::{SECOND, World, durable_subscription, event, parse, replay_command};
use enroute_broker::output::Output;
use enroute_broker::*;
use enroute_types::*;
use std::sync::Arc;
use std::time::Duration;

const CONSUMER: u64 = 1;
const PRODUCER: u64 = 2;
const ASKER: u64 = 3;

/// The replicated broker "set", and its ordinary neighbour "other".
fn pair() -> (World, [BrokerId; 2]) {
    let mut world = World::new();
    world.config.retained.is_kept_from_start = true;
    let (set, other) = (world.start_replicated("set"), world.start_with_log("other"));
    world.link(set, other);
    world.advance(15 * SECOND);
    (world, [set, other])
}

fn find(world: &mut World, broker: BrokerId) -> u64 {
    world.command(broker, ASKER, Command::FindDurable { name: "all".into() })
}

fn home_in(reply: &Reply) -> Option<&str> {
    let Reply::Home(home) = reply else { panic!("{reply:?}") };
    home.as_ref().map(|home| &*home.peer_id)
}

/// A link state of a later run of "set".
fn successor(incarnation: u64, is_signed: bool) -> Message {
    let (version, seal) = (Version { incarnation, sequence: 1 }, is_signed.then(|| vec![1].into()));
    let start_nonce = replicated_start_nonce(777);
    Message::LinkState(Arc::new(LinkState { start_nonce, version, seal, ..link_state("set") }))
}

/// Builds the requests that a broker can answer from its ledger, none of which writes anything.
fn reads() -> Vec<Command> {
    let durable = |name: &str, command| Command::Durable { name: name.into(), command };
    let create = |filter| DurableCommand::Create {
        filter: parse(filter),
        start: StartPosition::End,
        options: DurableOptions::default(),
    };
    vec![
        Command::Publisher { name: "meter".into() },
        Command::Publisher { name: "unknown".into() },
        durable_subscription("all", "x > 0"),
        durable_subscription("all", "x > 100"),
        Command::Forget { name: "unknown".into() },
        Command::Acknowledge { name: "unknown".into(), upto: Position::default() },
        Command::FindDurable { name: "all".into() },
        Command::FindDurable { name: "unknown".into() },
        durable("all", DurableCommand::Show),
        durable("all", DurableCommand::Peek { limit: 1 }),
        durable("all", create("x > 0")),
        durable("all", create("x > 1")),
        durable("unknown", DurableCommand::Show),
        durable("unknown", DurableCommand::Attach(Attachment::default())),
        Command::ListDurable { after: None },
        Command::ListSessions { after: None },
        Command::DescribeProducer { name: "meter".into() },
        Command::DeleteProducer { name: "unknown".into() },
        Command::PublishOnce(KeyedEvent::new("key", 1, event("x", 2))),
        Command::PublishOnce(KeyedEvent::new("key", 2, event("x", 3))),
        Command::FindRetained(RetainedQuery::new(parse("x > 0"), None)),
    ]
}

/// Stores a subscription with a backlog, a producer's first event and an idempotency key.
fn fill(world: &mut World, broker: BrokerId) {
    world.subscribe_durably(broker, CONSUMER);
    world.disconnect(broker, CONSUMER);
    world.await_command(broker, PRODUCER, Command::Publisher { name: "meter".into() });
    world.publish_as(broker, PRODUCER, Purpose::Numbered(1), event("x", 1));
    world.call(broker, PRODUCER, Command::PublishOnce(KeyedEvent::new("key", 1, event("x", 2))));
    world.advance(SECOND);
}

#[test]
fn only_a_leader_that_can_commit_answers_from_its_ledger() {
    for read in reads() {
        for (is_replicated, can_commit) in [(true, true), (true, false), (false, false)] {
            let (mut world, [set, other]) = pair();
            let broker = if is_replicated { set } else { other };
            fill(&mut world, broker);
            world.disks.get_mut(&broker).unwrap().is_full = !can_commit;
            let (client, request) = (ClientId(ASKER), RequestId(1));
            world.input(broker, Input::Command { client, request, command: read.clone() });
            world.advance(15 * SECOND);
            let inbox = world.inboxes.entry((broker, client)).or_default();
            let replies = inbox.replies.len();
            assert_eq!(replies, usize::from(can_commit || !is_replicated), "{read:?}, {is_replicated}, {can_commit}");
            assert!(replies == 1 || inbox.durable.is_empty(), "a deposed leader delivers after {read:?}");
        }
    }
}

#[test]
fn a_deposed_leader_judges_no_sequence_number() {
    for number in [1, 3] {
        for is_deposed in [false, true] {
            let (mut world, [set, _]) = pair();
            fill(&mut world, set);
            world.disks.get_mut(&set).unwrap().is_full = is_deposed;
            let request = world.publish_as(set, PRODUCER, Purpose::Numbered(number), event("x", 1));
            world.advance(SECOND);
            assert_eq!(world.reply(set, PRODUCER, request).is_none(), is_deposed, "{number}");
        }
    }
}

#[test]
fn an_entry_from_before_a_request_is_no_fence_for_it() {
    let (mut world, [set, _]) = pair();
    let earlier = world.publish_as(set, PRODUCER, Purpose::Event(Mode::Durable), event("x", 1));
    // The entry is committed, but the leader freezes and is deposed before it hears that.
    world.disks.get_mut(&set).unwrap().is_full = true;
    let later = world.command(set, ASKER, Command::Publisher { name: "meter".into() });
    world.advance(SECOND);
    assert!(world.reply(set, PRODUCER, earlier).is_some() && world.reply(set, ASKER, later).is_none());
}

#[test]
fn a_batch_of_requests_shares_one_fence() {
    let (mut world, [set, _]) = pair();
    world.publish_in(Mode::Durable, set, 1);
    let ask = |request| {
        let command = Command::Forget { name: "unknown".into() };
        Input::Command { client: ClientId(ASKER), request: RequestId(request), command }
    };
    let (now, mut out) = (world.now, Vec::new());
    assert_eq!(world.broker(set).process_some((0..1_000).map(ask), now, &mut out), 1_000);
    let [Output::Append { at, entry }] = &out[..] else { panic!("{out:?}") };
    assert_eq!(entry[..], [2, 0], "an empty list of cursors");
    world.input(set, Input::Stored { upto: *at, is_full: false });
    assert_eq!(world.inboxes[&(set, ClientId(ASKER))].replies.len(), 1_000);
}

#[test]
fn a_failed_log_refuses_the_requests_that_need_a_fence() {
    let (mut world, [set, _]) = pair();
    world.input(set, Input::StorageFailed { reason: "broken".into() });
    let reply = world.call(set, ASKER, Command::ListDurable { after: None });
    assert!(matches!(reply, Reply::Refused(Refusal::StorageFailed { .. })), "{reply:?}");
}

#[test]
fn a_deposed_leader_does_not_report_the_events_of_its_successor_as_lost() {
    for is_deposed in [false, true] {
        let (mut world, [set, _]) = pair();
        fill(&mut world, set);
        world.disks.get_mut(&set).unwrap().is_full = is_deposed;
        let after = vec![EventId { origin: set, incarnation: 2, sequence: 5 }];
        world.command(set, ASKER, replay_command(Duration::ZERO, after));
        world.advance(SECOND);
        assert_eq!(world.gaps(set, ASKER).is_empty(), is_deposed);
    }
}

#[test]
fn a_replay_does_not_catch_up_with_a_deposed_leader() {
    for (is_deposed, is_local) in [(false, false), (false, true), (true, false), (true, true)] {
        let (mut world, [set, other]) = pair();
        fill(&mut world, set);
        world.disks.get_mut(&set).unwrap().is_full = is_deposed;
        let broker = if is_local { set } else { other };
        world.command(broker, ASKER, replay_command(60 * SECOND, Vec::new()));
        world.advance(15 * SECOND);
        let inbox = &world.inboxes[&(broker, ClientId(ASKER))];
        assert_eq!((inbox.durable.len(), inbox.caught_up.is_empty()), (2, is_deposed));
    }
}

#[test]
fn a_replay_reports_a_leaf_whose_leader_is_deposed() {
    for is_deposed in [false, true] {
        let mut world = World::new();
        world.replicated.insert(BrokerId::of_peer("set"));
        let (set, hub) = (world.start_leaf_with_log("set"), world.start_with_log("hub"));
        world.attach(set, hub);
        world.advance(15 * SECOND);
        fill(&mut world, set);
        world.disks.get_mut(&set).unwrap().is_full = is_deposed;
        world.command(hub, ASKER, replay_command(60 * SECOND, Vec::new()));
        world.advance(60 * SECOND);
        assert_eq!(world.gaps(hub, ASKER).iter().any(|gap| gap.is_unreachable()), is_deposed);
    }
}

#[test]
fn a_jump_waits_until_its_incarnation_is_stored() {
    for is_deposed in [false, true] {
        let (mut world, [set, other]) = pair();
        world.disks.get_mut(&set).unwrap().is_full = is_deposed;
        for heard in [10, 20] {
            world.input(set, Input::Message { link: LinkId(1), message: successor(heard, true) });
        }
        assert_eq!((world.incarnations[&set], world.broker(set).incarnation()), (11, 1));
        world.advance(30 * SECOND);
        let known = world.broker(other).link_state(set).unwrap().version.incarnation;
        assert_eq!([world.broker(set).incarnation(), known], [if is_deposed { 1 } else { 21 }; 2]);
        assert!(world.in_use.is_empty());
    }
}

#[test]
fn a_signed_record_of_the_successor_closes_the_link_to_the_old_leader() {
    for is_signed in [false, true] {
        let (mut world, [set, other]) = pair();
        let third = world.start("third");
        world.link(third, other);
        world.advance(SECOND);
        world.mute(set, other);
        world.input(other, Input::Message { link: LinkId(4), message: successor(2, is_signed) });
        assert_eq!(world.broker(other).link_nonce(set).is_none(), is_signed);
    }
}

/// Replaces the leader of "set" by a successor without links, at which a worker creates a subscription.
fn fail_over_and_subscribe(world: &mut World, set: BrokerId) {
    world.kill(set);
    world.start("set");
    world.subscribe_durably(set, CONSUMER);
}

#[test]
fn a_lookup_waits_for_the_successor() {
    for is_silent_first in [false, true] {
        let (mut world, [set, other]) = pair();
        world.mute(set, other);
        let early = is_silent_first.then(|| find(&mut world, other));
        world.advance(3 * SECOND);
        fail_over_and_subscribe(&mut world, set);
        let request = early.unwrap_or_else(|| find(&mut world, other));
        world.advance(5 * SECOND + SECOND / 2);
        world.link(set, other);
        world.advance(SECOND / 4);
        assert_eq!(world.reply(other, ASKER, request).map(home_in), Some(Some("set")));
    }
}

#[test]
fn a_lookup_waits_ten_seconds_for_a_replicated_broker_and_not_at_all_for_another() {
    let (mut world, [set, other]) = pair();
    world.cut(set, other);
    let cut_at = world.now;
    let [at_set, at_other] = [set, other].map(|broker| find(&mut world, broker));
    assert_eq!(home_in(&world.answer(set, ASKER, at_set)), None);
    assert!(world.now.since(cut_at) < SECOND);
    assert_eq!(home_in(&world.answer(other, ASKER, at_other)), None);
    assert_eq!(world.now.since(cut_at).as_secs(), 10);
    let late = find(&mut world, other);
    assert!(world.reply(other, ASKER, late).is_some());
}

#[test]
fn a_lookup_that_has_found_its_home_does_not_wait_for_a_failover() {
    let (mut world, [set, other]) = pair();
    let third = world.start("third");
    world.link(third, other);
    world.subscribe_durably(other, CONSUMER);
    world.advance(SECOND);
    world.kill(set);
    world.advance(SECOND);
    let request = find(&mut world, third);
    world.advance(SECOND / 4);
    assert_eq!(world.reply(third, ASKER, request).map(home_in), Some(Some("other")));
}

#[test]
fn a_name_that_the_old_leader_was_about_to_create_goes_to_its_successor() {
    let (mut world, [set, other]) = pair();
    let request = find(&mut world, set);
    assert_eq!(home_in(&world.answer(set, ASKER, request)), None);
    // That client creates the subscription when it has reconnected, without another lookup.
    world.kill(set);
    let request = find(&mut world, other);
    world.advance(3 * SECOND);
    world.start("set");
    world.link(set, other);
    assert_eq!(home_in(&world.answer(other, ASKER, request)), Some("set"));
}

#[test]
fn a_deposed_leader_answers_no_lookup() {
    let (mut world, [set, other]) = pair();
    world.disks.get_mut(&set).unwrap().is_full = true;
    let request = find(&mut world, other);
    world.advance(6 * SECOND);
    assert_eq!(world.reply(other, ASKER, request), None);
}

#[test]
fn a_successor_waits_for_the_homes_that_its_log_remembers() {
    let (mut world, [set, other]) = pair();
    world.subscribe_durably(other, CONSUMER);
    world.advance(SECOND);
    world.kill(set);
    world.start("set");
    let request = find(&mut world, set);
    world.advance(5 * SECOND);
    world.link(other, set);
    assert_eq!(home_in(&world.answer(set, ASKER, request)), Some("other"));
}

#[test]
fn a_successor_waits_for_the_whole_failover_of_another_home() {
    let mut world = World::new();
    let [set, home] = ["set", "home"].map(|name| world.start_replicated(name));
    world.link(set, home);
    world.subscribe_durably(home, CONSUMER);
    world.advance(8 * SECOND);
    world.kill(home);
    let request = find(&mut world, set);
    world.advance(7 * SECOND);
    world.start("home");
    world.link(set, home);
    assert_eq!(home_in(&world.answer(set, ASKER, request)), Some("home"));
}

#[test]
fn concurrent_lookups_agree_on_one_home_although_a_fence_delays_an_answer() {
    for first in ["a", "b", "c", "d"] {
        for lead_us in (0..30_000).step_by(500) {
            for is_set_first in [false, true] {
                let mut world = World::new();
                let (set, other, far) =
                    (world.start_replicated("set"), world.start_with_log(first), world.start("far"));
                // The answer of a distant broker keeps both lookups open.
                world.slow_down(far, other, 1_000, SECOND / 5);
                world.link(set, other);
                world.link(far, other);
                world.advance(2 * SECOND);
                let order = if is_set_first { [set, other] } else { [other, set] };
                let requests = order.map(|broker| {
                    let request = find(&mut world, broker);
                    world.advance(Duration::from_micros(lead_us));
                    (broker, request)
                });
                let homes = requests.map(|(broker, request)| {
                    home_in(&world.answer(broker, ASKER, request)).map_or(broker, BrokerId::of_peer)
                });
                assert_eq!(homes[0], homes[1], "{first}, {lead_us}, {is_set_first}");
            }
        }
    }
}
