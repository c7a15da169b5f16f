//! Requests and replies in fixed scenarios. `netsim explore` covers random ones.

use crate::support::{Inbox, SECOND, World, event, int, parse, with_leaves};
use enroute_broker::*;
use enroute_types::*;
use std::time::Duration;

const TOKEN: u64 = 0x7000_0000_0000_0007;
/// Longer than any message is in flight.
const SOON: Duration = Duration::from_millis(200);

/// Publishes an event, so that the other brokers announce their interest to `broker`.
fn publish_first(world: &mut World, broker: BrokerId) {
    world.publish(broker, 1, event("z", 0));
    world.advance(SECOND);
}

fn ask(world: &mut World, broker: BrokerId, value: i64) {
    world.publish_as(broker, 1, Purpose::Request(TOKEN), event("x", value));
}

/// The values of the replies that the requester has received. `None` marks the end of the replies.
fn answers(world: &World, broker: BrokerId) -> Vec<Option<i64>> {
    let value = |event| int(event, "y");
    let inbox = world.inboxes.get(&(broker, ClientId(1)));
    let answers = inbox.into_iter().flat_map(|inbox| &inbox.answers);
    answers.map(|(token, event)| (assert_eq!(*token, TOKEN), event.as_ref().map(value)).1).collect()
}

/// Makes each client that has received a request reply once. Returns the number of replies with a destination.
fn answer_all(world: &mut World) -> usize {
    let got = |(&(broker, client), inbox): (&(BrokerId, ClientId), &Inbox)| {
        let last = inbox.deliveries.last()?;
        Some((broker, client, last.0))
    };
    let got: Vec<(BrokerId, ClientId, EventId)> = world.inboxes.iter().filter_map(got).collect();
    assert!(got.iter().all(|(_, _, id)| id.is_request()));
    let answer = |&(broker, client, id): &(BrokerId, ClientId, EventId)| {
        let request = world.publish_as(broker, client.0, Purpose::Answer(id), event("y", client.0 as i64));
        matches!(world.answer(broker, client.0, request), Reply::Published(receipt) if receipt.destinations == 1)
    };
    let answered = got.iter().map(answer).filter(|answered| *answered).count();
    world.advance(SOON);
    answered
}

#[test]
fn a_request_ends_when_all_responders_have_replied() {
    let mut world = World::new();
    let line = world.line(3);
    for (broker, client) in [(line[0], 2), (line[2], 3), (line[2], 4)] {
        world.await_subscribe(broker, client, "s", "x > 0");
    }
    publish_first(&mut world, line[0]);
    ask(&mut world, line[0], 1);
    world.advance(SOON);
    assert_eq!(answers(&world, line[0]), []);
    assert_eq!(answer_all(&mut world), 3);
    assert_eq!(answers(&world, line[0]), [Some(2), Some(3), Some(4), None]);
    assert_eq!(answer_all(&mut world), 2, "the asker's own broker knows that the request has ended");
    assert_eq!(answers(&world, line[0]).len(), 4);
}

#[test]
fn a_request_without_responders_ends_immediately() {
    let mut world = World::new();
    let line = world.line(2);
    world.await_subscribe(line[1], 3, "s", "x > 0");
    publish_first(&mut world, line[0]);
    ask(&mut world, line[0], 0);
    assert_eq!(answers(&world, line[0]), [None]);
}

#[test]
fn a_request_ends_when_remote_brokers_report_no_responders() {
    let mut world = World::new();
    let line = world.line(3);
    world.await_subscribe(line[2], 3, "s", "x > 0");
    publish_first(&mut world, line[0]);
    // The requester's broker does not know yet that the subscription has ended.
    let unsubscribe = Command::Unsubscribe { name: "s".into() };
    world.command(line[2], 3, unsubscribe);
    ask(&mut world, line[0], 1);
    assert_eq!(answers(&world, line[0]), []);
    world.advance(SOON);
    assert_eq!(answers(&world, line[0]), [None]);
}

#[test]
fn leaf_brokers_send_requests_and_replies() {
    for asker in [0, 1, 4] {
        let (mut world, brokers) = with_leaves();
        for (client, broker) in (10..).zip(brokers) {
            world.await_subscribe(broker, client, "s", "x > 0");
        }
        publish_first(&mut world, brokers[asker]);
        ask(&mut world, brokers[asker], 1);
        world.advance(SOON);
        assert_eq!(answer_all(&mut world), 5, "asked at {asker}");
        let mut answers = answers(&world, brokers[asker]);
        assert_eq!(answers.pop(), Some(None), "asked at {asker}");
        answers.sort_unstable();
        assert_eq!(answers, (10..15).map(Some).collect::<Vec<_>>(), "asked at {asker}");
    }
}

#[test]
fn an_offline_leaf_does_not_report_no_responders() {
    let (mut world, brokers) = with_leaves();
    world.cut(brokers[0], brokers[1]);
    world.advance(Duration::from_secs(10));
    ask(&mut world, brokers[0], 1);
    world.advance(Duration::from_secs(10));
    assert_eq!(answers(&world, brokers[0]), []);
}

/// Makes a client reply to a request.
fn answer_as(world: &mut World, (broker, client): (BrokerId, u64), id: EventId) {
    world.publish_as(broker, client, Purpose::Answer(id), event("y", client as i64));
    world.advance(SOON);
}

fn join(world: &mut World, broker: BrokerId, client: u64) {
    let (filter, sharing) = (parse("x > 0"), MemberOptions { at_once: 1, by: None });
    world.command(broker, client, Command::Join { name: "jobs".into(), filter, sharing });
}

#[test]
fn a_request_ends_if_the_last_group_member_is_not_replaced() {
    let mut world = World::new();
    let line = world.line(3);
    join(&mut world, line[2], 9);
    publish_first(&mut world, line[0]);
    world.unsubscribe(line[2], 9, "jobs");
    ask(&mut world, line[0], 1);
    world.advance(SOON);
    assert_eq!(answers(&world, line[0]), [], "another member may join");
    world.advance(Duration::from_secs(60));
    assert_eq!(answers(&world, line[0]), [None]);
}

#[test]
fn a_member_of_a_group_is_waited_for_wherever_it_is() {
    for (asker, member) in [(0, 0), (4, 4), (4, 3), (3, 4), (0, 4), (1, 0), (1, 1)] {
        let (mut world, brokers) = with_leaves();
        world.await_subscribe(brokers[2], 3, "s", "x > 0");
        join(&mut world, brokers[member], 9);
        publish_first(&mut world, brokers[asker]);
        ask(&mut world, brokers[asker], 1);
        world.advance(SOON);
        let id = world.deliveries(brokers[2], 3)[0].0;
        assert_eq!(world.inboxes[&(brokers[member], ClientId(9))].durable[0].1.id, id);
        answer_as(&mut world, (brokers[2], 3), id);
        assert_eq!(answers(&world, brokers[asker]), [Some(3)], "asked at {asker}, member at {member}");
        answer_as(&mut world, (brokers[member], 9), id);
        assert_eq!(answers(&world, brokers[asker]), [Some(3), Some(9), None], "asked at {asker}, member at {member}");
    }
}
