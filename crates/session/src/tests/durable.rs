//! Durable publications and subscriptions over several connections.

use super::*;
use crate::{Delivery, ResumeToken};
use enroute_protocol::{Attachment, CommandExt, DurableCommand, Gap, Home, RejectionKind};
use enroute_wire::ClientFrameExt;
use std::sync::Arc;

impl Broker {
    /// The next numbered publication.
    /// Answers the attachment that follows a reconnect.
    pub(super) async fn reattach(&mut self, reply: Reply) -> Attachment {
        loop {
            let frame = self.next_frame().await;
            if let Some(ClientFrameExt::Command { request, command }) = ClientFrameExt::decode(&frame).unwrap() {
                let CommandExt::Durable { command: DurableCommand::Attach(attachment), .. } = command else {
                    panic!("{command:?}")
                };
                self.send(&ServerFrame::Reply { request, reply }).await;
                return attachment;
            }
            assert!(matches!(ClientFrame::decode(frame), Ok(ClientFrame::Credit { .. } | ClientFrame::KeepAlive)));
        }
    }

    pub(super) async fn deliver_at(&mut self, at: (u64, u64), sequence: u64) {
        let (at, delivery) = (Position { incarnation: at.0, number: at.1 }, delivery(sequence, &["all"], &event()));
        let (durable, age) = (sequence < 100, Duration::ZERO);
        self.send(&ServerFrame::DurableDelivery { at, delivery, durable, age, tries: 0 }).await;
    }
}

fn sequence(delivery: Option<Delivery>) -> u64 {
    delivery.expect("an event").id.sequence
}

#[tokio::test(start_paused = true)]
async fn redeliveries_after_a_reconnect_are_deduplicated() {
    let (client, mut broker, mut streams) = start(reconnecting(), 4).await;
    let mut all = tokio::join!(client.durable("all", Filter::always()), broker.confirm()).0.unwrap();
    broker.deliver_at((1, 5), 1).await;
    broker.deliver_at((1, 6), 2).await;
    let first = all.next().await.unwrap();
    assert_eq!(sequence(all.next().await), 2);
    drop(broker);
    let mut broker = Broker::accept(streams.recv().await.unwrap(), 4).await;
    broker.reattach(Reply::InForce { brokers: 0 }).await;
    broker.deliver_at((1, 5), 1).await;
    broker.deliver_at((1, 6), 2).await;
    broker.deliver_at((2, 1), 3).await;
    assert_eq!(sequence(all.next().await), 3);
    let (acknowledged, command) = tokio::join!(all.acknowledge(&first), broker.confirm());
    acknowledged.unwrap();
    assert_eq!(command, Command::Acknowledge { name: "all".into(), upto: Position { incarnation: 1, number: 5 } });
    broker.send(&ServerFrame::TakenOver("all".into())).await;
    assert_eq!(all.next().await, None);
    assert_eq!(all.ended(), Some(Refusal::TakenOver { name: "all".into() }.into()));
}

#[tokio::test(start_paused = true)]
async fn a_consumer_ends_instead_of_attaching_at_another_broker() {
    let (client, mut broker, mut streams) = start(reconnecting(), 4).await;
    let mut all = tokio::join!(client.durable("all", Filter::always()), broker.confirm()).0.unwrap();
    broker.deliver_at((9, 5), 1).await;
    let first = all.next().await.unwrap();
    drop(broker);
    let mut broker = Broker::accept_as(BrokerId(2), CLIENT_VERSIONS.max, streams.recv().await.unwrap(), 4).await;
    assert_eq!(all.next().await, None);
    let Some(ClientError::Refused(refusal)) = all.ended() else { panic!("{:?}", all.ended()) };
    assert_eq!(refusal.rejection().map(|it| it.kind), Some(RejectionKind::HomeUnreachable));
    // Neither an attachment nor this acknowledgement reaches the other broker.
    assert_eq!(all.ack(&first).await, Ok(()));
    assert_eq!(tokio::join!(client.reload_access(), broker.confirm()).1, Command::ReloadAccess);
}

#[tokio::test(start_paused = true)]
async fn a_reconnect_neither_reverts_a_filter_nor_recreates_a_subscription() {
    let (client, mut broker, mut streams) = start(reconnecting(), 4).await;
    let mut all = tokio::join!(client.durable("all", Filter::always()), broker.confirm()).0.unwrap();
    drop(broker);
    let mut broker = Broker::accept(streams.recv().await.unwrap(), 4).await;
    let deleted = Refusal::UnknownName { name: "all".into() };
    let attachment = broker.reattach(Reply::Refused(deleted.clone())).await;
    assert_eq!((attachment.filter, attachment.must_exist), (None, true));
    assert_eq!((all.next().await, all.ended()), (None, Some(deleted.into())));
}

#[tokio::test(start_paused = true)]
async fn acknowledged_events_are_delivered_again_if_the_subscription_was_moved_back() {
    let (client, mut broker, mut streams) = start(reconnecting(), 4).await;
    let mut all = tokio::join!(client.durable("all", Filter::always()), broker.confirm()).0.unwrap();
    broker.deliver_at((1, 5), 1).await;
    let first = all.next().await.unwrap();
    assert_eq!(tokio::join!(all.ack_pipelined(first.id), broker.confirm()).0, Ok(()));
    drop(broker);
    let mut broker = Broker::accept(streams.recv().await.unwrap(), 4).await;
    broker.reattach(Reply::InForce { brokers: 0 }).await;
    broker.deliver_at((1, 5), 1).await;
    broker.deliver_at((1, 6), 2).await;
    assert_eq!(sequence(all.next().await), 1);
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
        home.confirm().await
    };
    let mut all = tokio::join!(client.durable("all", Filter::always()), redirect).0.unwrap();
    let gaps = [1, 5].map(|after| Gap { after: receipt(after).id, until: receipt(after + 2).id });
    for gap in gaps {
        home.send(&ServerFrame::Gap(gap)).await;
    }
    assert_eq!([client.next_gap().await, client.next_gap().await], gaps.map(Some));
    assert_eq!((all.take_gaps(), client.connection().borrow().gaps()), (gaps.to_vec(), 2));
}

#[tokio::test]
async fn a_replay_reports_its_gaps_and_its_token_covers_only_what_was_read() {
    let (client, mut broker, _streams) = start(Options::default(), 4).await;
    let start = ResumeToken::at(std::time::UNIX_EPOCH);
    let mut replay = tokio::join!(client.resume("all", Filter::always(), &start), broker.confirm()).0.unwrap();
    let gap = Gap::unreachable(EventId { origin: BrokerId(9), incarnation: 0, sequence: 0 });
    broker.deliver_at((9, 1), 1).await;
    broker.deliver_at((9, 2), 2).await;
    broker.send(&ServerFrame::Gap(gap)).await;
    broker.send(&ServerFrame::CaughtUp("all".into())).await;
    broker.deliver_at((9, 3), 3).await;
    assert_eq!(sequence(replay.next_past().await), 1);
    assert_eq!(*replay.resume_token(), start.after(receipt(1).id));
    assert_eq!(replay.try_newest_by("symbol").await.unwrap_err().gaps, [gap]);
    assert_eq!((replay.next_past().await, sequence(replay.next().await)), (None, 3));
}

#[tokio::test(start_paused = true)]
async fn a_replay_resumes_after_its_last_durable_event() {
    let (client, mut broker, mut streams) = start(reconnecting(), 4).await;
    let replay = client.replay("all", Filter::always(), Duration::from_secs(60), None);
    let mut replay = tokio::join!(replay, broker.confirm()).0.unwrap();
    broker.deliver_at((9, 1), 1).await;
    broker.deliver_at((9, 2), 2).await;
    // This event is not durable, so older durable events may still follow it.
    broker.deliver_at((9, 3), 100).await;
    assert_eq!(sequence(replay.next().await), 1);
    drop(broker);
    let mut broker = Broker::accept(streams.recv().await.unwrap(), 4).await;
    let Command::Replay { since, after, .. } = broker.confirm().await else { panic!("another command") };
    assert_eq!((since >= Duration::from_secs(60), after), (true, vec![receipt(2).id]));
    // Positions start again on the new connection.
    broker.deliver_at((3, 1), 3).await;
    broker.send(&ServerFrame::CaughtUp("all".into())).await;
    assert_eq!(sequence(replay.next().await), 2);
    assert_eq!((sequence(replay.next().await), sequence(replay.next().await)), (100, 3));
}

#[tokio::test]
async fn newest_by_returns_the_last_value_of_each_key() {
    let (client, mut broker, _streams) = start(Options::default(), 4).await;
    let replay = client.replay("all", Filter::always(), Duration::from_secs(60), None);
    let mut replay = tokio::join!(replay, broker.confirm()).0.unwrap();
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
    let newest: Vec<u64> = replay.newest_by("symbol").await.iter().map(|delivery| delivery.id.sequence).collect();
    assert_eq!(newest, [1, 2]);
    assert_eq!(sequence(replay.next().await), 5);
}
