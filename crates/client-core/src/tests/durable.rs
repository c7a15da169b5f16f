//! Durable publications and subscriptions over several connections.

use super::*;
use crate::ResumeToken;
use enroute_types::{Attachment, Command, DurableCommand, Gap, Home, RejectionKind};
use std::sync::Arc;

impl Broker {
    /// Answers the next request, which must be an attachment, and returns it.
    pub(super) async fn answer_attachment(&mut self, reply: Reply) -> Attachment {
        let (request, command) = self.next_command().await;
        let Command::Durable { command: DurableCommand::Attach(attachment), .. } = command else {
            panic!("{command:?}")
        };
        self.send(&ServerFrame::Reply { request, reply }).await;
        attachment
    }

    pub(super) async fn deliver_at(&mut self, at: (u64, u64), sequence: u64) {
        let (at, delivery) = (Position { incarnation: at.0, number: at.1 }, delivery(sequence, &["all"], &event()));
        let (durable, age) = (sequence < 100, Duration::ZERO);
        self.send(&ServerFrame::DurableDelivery { at, delivery, durable, age, tries: 0 }).await;
    }
}

async fn next_sequence(consumer: &mut Consumer) -> u64 {
    message(consumer).await.id.sequence
}

#[tokio::test(start_paused = true)]
async fn redeliveries_after_a_reconnect_are_deduplicated() {
    let (client, mut broker, mut streams) = start(reconnecting(), 4).await;
    let mut all = attach(everything(&client), &mut broker).await;
    broker.deliver_at((1, 5), 1).await;
    broker.deliver_at((1, 6), 2).await;
    let first = message(&mut all).await;
    assert_eq!(next_sequence(&mut all).await, 2);
    drop(broker);
    let mut broker = Broker::accept(streams.recv().await.unwrap(), 4).await;
    broker.answer_attachment(Reply::InForce { brokers: 0 }).await;
    broker.deliver_at((1, 5), 1).await;
    broker.deliver_at((1, 6), 2).await;
    broker.deliver_at((2, 1), 3).await;
    assert_eq!(next_sequence(&mut all).await, 3);
    let (acknowledged, command) = tokio::join!(first.ack(), broker.confirm());
    acknowledged.unwrap();
    assert_eq!(command, Command::Acknowledge { name: "all".into(), upto: Position { incarnation: 1, number: 5 } });
    broker.send(&ServerFrame::TakenOver("all".into())).await;
    assert_eq!(end_of(&mut all).await, Refusal::TakenOver { name: "all".into() }.into());
}

#[tokio::test(start_paused = true)]
async fn a_consumer_ends_instead_of_attaching_at_another_broker() {
    let (client, mut broker, mut streams) = start(reconnecting(), 4).await;
    let mut all = attach(everything(&client), &mut broker).await;
    broker.deliver_at((9, 5), 1).await;
    let first = message(&mut all).await;
    drop(broker);
    let mut broker = Broker::accept_as(BrokerId(2), streams.recv().await.unwrap(), 4).await;
    let reason = end_of(&mut all).await;
    let ClientError::Refused(refusal) = &reason else { panic!("{reason:?}") };
    assert_eq!(refusal.rejection().map(|it| it.kind), Some(RejectionKind::HomeUnreachable));
    // Neither an attachment nor this acknowledgement reaches the other broker.
    assert_eq!(first.ack().await, Err(reason));
    assert_eq!(tokio::join!(client.reload_access(), broker.confirm()).1, Command::ReloadAccess);
}

#[tokio::test(start_paused = true)]
async fn a_reconnect_neither_reverts_a_filter_nor_recreates_a_subscription() {
    let (client, mut broker, mut streams) = start(reconnecting(), 4).await;
    let mut all = attach(everything(&client), &mut broker).await;
    drop(broker);
    let mut broker = Broker::accept(streams.recv().await.unwrap(), 4).await;
    let deleted = Refusal::UnknownName { name: "all".into() };
    let attachment = broker.answer_attachment(Reply::Refused(deleted.clone())).await;
    assert_eq!((attachment.filter, attachment.must_exist), (None, true));
    assert_eq!(end_of(&mut all).await, deleted.into());
}

#[tokio::test(start_paused = true)]
async fn acknowledged_events_are_delivered_again_if_the_subscription_was_moved_back() {
    let (client, mut broker, mut streams) = start(reconnecting(), 4).await;
    let mut all = attach(everything(&client), &mut broker).await;
    broker.deliver_at((1, 5), 1).await;
    let first = message(&mut all).await;
    assert_eq!(tokio::join!(first.ack(), broker.confirm()).0, Ok(()));
    drop(broker);
    let mut broker = Broker::accept(streams.recv().await.unwrap(), 4).await;
    broker.answer_attachment(Reply::InForce { brokers: 0 }).await;
    broker.deliver_at((1, 5), 1).await;
    broker.deliver_at((1, 6), 2).await;
    assert_eq!(next_sequence(&mut all).await, 1);
}

#[tokio::test]
async fn every_gap_of_a_redirected_consumer_reaches_the_application() {
    let (client, mut entry, _streams) = start(Options::default(), 4).await;
    let (at_home, mut home, _home_streams) = start(Options::default(), 4).await;
    let client = client.with_redirector(Arc::new(move |_| Box::pin(std::future::ready(Ok(at_home.clone())))));
    let redirect = async {
        let (request, _) = entry.next_command().await;
        let reply = Reply::Home(Some(Home { peer_id: "home".into(), addresses: Vec::new() }));
        entry.send(&ServerFrame::Reply { request, reply }).await;
        home.answer_attachment(Reply::InForce { brokers: 0 }).await
    };
    let mut all = tokio::join!(everything(&client).durable("all").into_future(), redirect).0.unwrap();
    let gaps = [1, 5].map(|after| Gap { after: receipt(after).id, until: receipt(after + 2).id });
    for gap in gaps {
        home.send(&ServerFrame::Gap(gap)).await;
    }
    assert_eq!([client.next_gap().await, client.next_gap().await], gaps.map(Some));
    assert_eq!(client.connection().borrow().gaps(), 2);
    for gap in gaps {
        assert_eq!(all.next().await.unwrap().unwrap_err(), ConsumerError::Gap(gap));
    }
}

#[tokio::test]
async fn a_replay_reports_its_gaps_and_its_token_covers_only_what_was_read() {
    let (client, mut broker, _streams) = start(Options::default(), 4).await;
    let start = ResumeToken::at(std::time::UNIX_EPOCH);
    // Otherwise the gap would overtake the first event.
    let replay = everything(&client).name("all").resume(start.clone()).ignore_losses();
    let mut replay = subscribe(replay, &mut broker).await;
    let gap = Gap::unreachable(EventId { origin: BrokerId(9), incarnation: 0, sequence: 0 });
    broker.deliver_at((9, 1), 1).await;
    broker.deliver_at((9, 2), 2).await;
    broker.send(&ServerFrame::Gap(gap)).await;
    broker.send(&ServerFrame::CaughtUp("all".into())).await;
    broker.deliver_at((9, 3), 3).await;
    assert_eq!(replay.next_past().await.unwrap().unwrap().id.sequence, 1);
    assert_eq!(replay.resume_token(), Some(&start.after(receipt(1).id)));
    assert_eq!(replay.newest_by("symbol").await.unwrap_err().gaps, [gap]);
    assert!(replay.next_past().await.is_none());
    assert_eq!(next_sequence(&mut replay).await, 3);
}

#[tokio::test(start_paused = true)]
async fn a_replay_resumes_after_its_last_durable_event() {
    let (client, mut broker, mut streams) = start(reconnecting(), 4).await;
    let replay = everything(&client).name("all").since(Duration::from_secs(60));
    let mut replay = subscribe(replay, &mut broker).await;
    broker.deliver_at((9, 1), 1).await;
    broker.deliver_at((9, 2), 2).await;
    // This event is not durable, so older durable events may still follow it.
    broker.deliver_at((9, 3), 100).await;
    assert_eq!(next_sequence(&mut replay).await, 1);
    drop(broker);
    let mut broker = Broker::accept(streams.recv().await.unwrap(), 4).await;
    let Command::Replay { since, after, .. } = broker.confirm().await else { panic!("another command") };
    assert_eq!((since >= Duration::from_secs(60), after), (true, vec![receipt(2).id]));
    // Positions start again on the new connection.
    broker.deliver_at((3, 1), 3).await;
    broker.send(&ServerFrame::CaughtUp("all".into())).await;
    assert_eq!(next_sequence(&mut replay).await, 2);
    assert_eq!((next_sequence(&mut replay).await, next_sequence(&mut replay).await), (100, 3));
}

#[tokio::test]
async fn newest_by_returns_the_last_value_of_each_key() {
    let (client, mut broker, _streams) = start(Options::default(), 4).await;
    let replay = everything(&client).name("all").since(Duration::from_secs(60));
    let mut replay = subscribe(replay, &mut broker).await;
    for (number, symbol) in (1..).zip(["a", "b", "a", "", "c"]) {
        let event = match symbol {
            "" => event(),
            symbol => Event::builder().attribute("symbol", symbol).build().unwrap(),
        };
        let mut delivery = delivery(number, &["all"], &event);
        // An event that arrives earlier from another broker may be the newer one.
        let (origin, age) = if number == 1 { (BrokerId(9), 10) } else { (BrokerId(1), 20) };
        delivery.id.origin = origin;
        let (at, age) = (Position { incarnation: 1, number }, Duration::from_secs(age));
        if symbol == "c" {
            broker.send(&ServerFrame::CaughtUp("all".into())).await;
        }
        broker.send(&ServerFrame::DurableDelivery { at, delivery, durable: true, tries: 0, age }).await;
    }
    let newest: Vec<u64> =
        replay.newest_by("symbol").await.unwrap().iter().map(|delivery| delivery.id.sequence).collect();
    assert_eq!(newest, [1, 2]);
    assert_eq!(next_sequence(&mut replay).await, 5);
}
