//! Shared durable subscriptions, across reconnects.

use super::*;
use crate::consumer::Retry;

fn refuse(number: u64, reason: &str) -> Command {
    Command::Refuse { name: "all".into(), at: Position { incarnation: 1, number }, reason: reason.into() }
}

#[tokio::test]
async fn each_message_is_acked_or_nacked_separately() {
    let (client, mut broker, _streams) = start(Options::default(), 8).await;
    let mut all = attach(everything(&client).shared(), &mut broker).await;
    for number in 1..=4 {
        broker.deliver_at((1, number), number).await;
    }
    let (first, second, third) = (message(&mut all).await, message(&mut all).await, message(&mut all).await);
    assert_eq!((second.id.sequence, second.redeliveries()), (2, 0));
    let (done, command) = tokio::join!(second.ack(), broker.confirm());
    assert_eq!((done, command), (Ok(()), acknowledge(2)));
    third.nack("out of paper").unwrap();
    assert_eq!(broker.confirm().await, refuse(3, "out of paper"));
    // The consumer unsubscribes only when its last message is settled.
    drop(all);
    drop(first);
    assert_eq!(broker.confirm().await, refuse(1, "the consumer dropped the message"));
    assert_eq!(broker.confirm().await, Command::Unsubscribe { name: "all".into() });
}

#[tokio::test]
async fn reading_continues_while_acks_are_unconfirmed() {
    let (client, mut broker, _streams) = start(Options::default(), 8).await;
    let mut all = attach(everything(&client).shared(), &mut broker).await;
    for number in 1..=3 {
        broker.deliver_at((1, number), number).await;
        message(&mut all).await.ack_nowait().unwrap();
        assert_eq!(broker.next_command().await.1, acknowledge(number));
    }
    drop(all);
    assert_eq!(broker.next_command().await.1, Command::Unsubscribe { name: "all".into() });
}

#[tokio::test(start_paused = true)]
async fn a_message_in_flight_is_not_repeated_after_a_reconnect() {
    let (client, mut broker, mut streams) = start(reconnecting(), 8).await;
    let mut all = attach(everything(&client).shared(), &mut broker).await;
    for number in 1..=3 {
        broker.deliver_at((1, number), number).await;
    }
    let first = message(&mut all).await;
    let second = message(&mut all).await.ack();
    assert_eq!(broker.next_command().await.1, acknowledge(2));
    drop(broker);
    let mut broker = Broker::accept(streams.recv().await.unwrap(), 8).await;
    broker.answer_attachment(Reply::InForce { brokers: 0 }).await;
    // An unconfirmed acknowledgement is repeated.
    let (done, command) = tokio::join!(second, broker.confirm());
    assert_eq!((done, command), (Ok(()), acknowledge(2)));
    // Another consumer has received event 3 in the meantime. This one still holds event 1.
    broker.deliver_at((1, 1), 1).await;
    broker.deliver_at((1, 4), 4).await;
    assert_eq!(message(&mut all).await.id.sequence, 4);
    assert_eq!(broker.confirm().await, refuse(4, "the consumer dropped the message"));
    assert_eq!(tokio::join!(first.ack(), broker.confirm()), (Ok(()), acknowledge(1)));
}

/// After an ack timeout, the broker may redeliver an event to the client that still buffers it.
#[tokio::test]
async fn a_redelivery_of_a_buffered_message_is_deduplicated() {
    let (client, mut broker, _streams) = start(Options::default(), 8).await;
    let mut all = attach(everything(&client).shared(), &mut broker).await;
    for number in [1, 2, 2, 3] {
        broker.deliver_at((1, number), number).await;
    }
    let tasks = [message(&mut all).await, message(&mut all).await, message(&mut all).await];
    assert_eq!(tasks.map(|task| task.id.sequence), [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn an_impossible_retry_is_an_error_and_an_ordinary_rejection() {
    let (client, mut broker, _streams) = start(reconnecting(), 8).await;
    let handle = tokio::join!(client.durable_handle("all"), broker.confirm()).0.unwrap();
    let subscribing = handle.consumer(None).shared().into_future();
    let mut all = tokio::join!(subscribing, broker.answer_attachment(Reply::InForce { brokers: 0 })).0.unwrap();
    broker.deliver_at((1, 1), 1).await;
    let error = message(&mut all).await.nack_with("busy", Retry::After(2 * Retry::MAX_DELAY)).unwrap_err();
    assert!(error.to_string().contains("24 hours"), "{error}");
    assert_eq!(broker.confirm().await, refuse(1, "busy"));
}
