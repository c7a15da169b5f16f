//! Every kind of consumer, through the crate `enroute` and against a real broker.

mod site;

use enroute::connection::Notice;
use enroute::consumer::{Consumer, ConsumerError, Message, ResumeToken, WhenFull};
use enroute::{Client, Event, Filter, ValueRef};
use site::{Fault, Site};
use std::fmt::{Debug, Display};
use std::process::Stdio;
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncBufReadExt, BufReader};

const HOUR: Duration = Duration::from_secs(3_600);
const FAULTS: [Fault; 2] = [Fault::CutConnection, Fault::Restart];

async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), future).await.expect("timed out")
}

async fn start() -> (Site, Client) {
    let site = Site::start().await;
    let client = site.connect().await;
    (site, client)
}

fn all() -> Filter {
    "n > 0".parse().unwrap()
}

fn number(event: &Event) -> i64 {
    event.get("n").and_then(ValueRef::as_i64).unwrap()
}

/// Returns the next message, which must have this number.
async fn expect(consumer: &mut Consumer, n: i64) -> Message {
    let message = soon(consumer.next()).await.unwrap().unwrap();
    assert_eq!(number(message.event()), n);
    message
}

async fn expect_error(consumer: &mut Consumer) -> ConsumerError {
    soon(consumer.next()).await.unwrap().unwrap_err()
}

#[track_caller]
fn assert_fails(result: Result<impl Debug, impl Display>, cause: &str) {
    let message = result.unwrap_err().to_string();
    assert!(message.contains(cause), "{message:?} does not contain {cause:?}");
}

async fn resubscribed(client: &Client) {
    while !matches!(soon(client.next_notice()).await.unwrap(), Notice::Resubscribed { .. }) {}
}

#[tokio::test]
async fn an_option_without_an_effect_is_refused_with_the_cause() {
    let (_site, client) = start().await;
    let (plain, handle) = (|| client.consumer(all()), client.durable_handle("d").await.unwrap());
    let event = client.publish(Event::builder().build().unwrap()).await.unwrap().id;
    let cases = [
        (plain().shared(), "shared() needs durable()"),
        (plain().durable("d").group("g"), "combined with group()"),
        (plain().durable("d").resume(ResumeToken::ago(HOUR)), "DurableHandle::seek"),
        (plain().durable("d").since(HOUR).after([event]), "DurableHandle::seek"),
        (handle.consumer(None).since(HOUR), "needs the filter"),
        (plain().group("g").resume(ResumeToken::ago(HOUR)), "a group stores nothing"),
        (plain().since(HOUR).resume(ResumeToken::ago(HOUR)), "combined with resume()"),
        (plain().resume(ResumeToken::at(SystemTime::now() + HOUR)), "in the future"),
        (plain().after([event]), "after() needs"),
        (plain().durable("d").ack_wait(HOUR), "ack_wait() needs"),
        (plain().durable("d").key("k"), "key() needs"),
        (plain().since(HOUR).max_in_flight(1), "max_in_flight() needs"),
        (plain().group("g").max_in_flight(0), "max_in_flight() must"),
        (plain().group("g").name("n"), "name() has no effect"),
        (plain().since(HOUR).capacity(1), "need a plain consumer"),
        (plain().when_full(WhenFull::HoldUp).capacity(1), "capacity() has no effect"),
        (plain().capacity(0), "capacity() must"),
        (handle.consumer(Some(all())).group("g"), "combined with group()"),
        (handle.consumer(Some(all())).durable("other"), "another subscription"),
    ];
    for (builder, cause) in cases {
        assert_fails(builder.await, cause);
    }
    assert!(handle.consumer(None).await.is_err(), "no refused builder has created the subscription");
    assert_fails(plain().await.unwrap().next_past().await.unwrap(), "has a history");
}

#[tokio::test]
async fn a_plain_consumer_reports_drops_and_its_end() {
    let (site, client) = start().await;
    let mut small = client.consumer(all()).capacity(2).when_full(WhenFull::DropOldest).await.unwrap();
    let mut quiet = client.consumer(all()).capacity(2).when_full(WhenFull::DropOldest).ignore_losses().await.unwrap();
    let mut last = client.consumer("n = 0".parse().unwrap()).await.unwrap();
    site.publish([1, 2, 3, 4, 5, 0]).await;
    expect(&mut last, 0).await;
    client.close().await;
    expect(&mut quiet, 4).await;
    assert_eq!(expect_error(&mut small).await, ConsumerError::Dropped(3));
    expect(&mut small, 4).await.ack().await.unwrap();
    assert_fails(expect(&mut small, 5).await.nack("no"), "shared()");
    assert!(matches!(expect_error(&mut small).await, ConsumerError::Ended(_)));
    assert!(small.next().await.is_none());
}

#[tokio::test]
async fn plain_consumers_and_groups_report_an_interruption_and_continue() {
    let (mut site, client) = start().await;
    for builder in [client.consumer(all()), client.consumer(all()).group("g").max_in_flight(1)] {
        let mut consumer = builder.await.unwrap();
        for fault in FAULTS {
            site.inject(fault).await;
            assert_eq!(expect_error(&mut consumer).await, ConsumerError::Interrupted);
            resubscribed(&client).await;
            site.publish(1..=2).await;
            expect(&mut consumer, 1).await.ack_nowait().unwrap();
            expect(&mut consumer, 2).await.ack().await.unwrap();
            // The broker has the acknowledgements before the next fault.
            client.status().await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_member_that_drops_its_messages_ends_and_leaves_them_to_another() {
    let (site, client) = start().await;
    let mut careless = client.consumer(all()).group("g").max_in_flight(2).await.unwrap();
    site.publish(1..=2).await;
    drop(expect(&mut careless, 1).await);
    assert_eq!(careless.ended(), None);
    assert_fails(expect(&mut careless, 2).await.ack_cumulative().await, "for each message");
    assert_fails(soon(careless.next()).await.unwrap(), "need ack()");
    let mut other = site.connect().await.consumer(all()).group("g").await.unwrap();
    drop(careless);
    expect(&mut other, 1).await;
    expect(&mut other, 2).await;
}

#[tokio::test]
async fn only_a_cumulative_acknowledgement_covers_a_dropped_message() {
    let (site, client) = start().await;
    let builder = client.consumer(all()).durable("d");
    let mut first = builder.clone().await.unwrap();
    site.publish(1..=5).await;
    expect(&mut first, 1).await.ack().await.unwrap();
    drop(expect(&mut first, 2).await);
    assert_fails(expect(&mut first, 3).await.ack().await, "an earlier message");
    assert_fails(expect(&mut first, 4).await.ack_nowait(), "an earlier message");
    let late = expect(&mut first, 5).await;
    drop(first);
    assert_fails(late.ack_cumulative().await, "consumer is closed");

    let mut second = builder.await.unwrap();
    drop(expect(&mut second, 2).await);
    expect(&mut second, 3).await.ack_cumulative().await.unwrap();
    expect(&mut second, 4).await.ack().await.unwrap();
    assert_fails(expect(&mut second, 5).await.nack("no"), "shared()");

    let mut third = site.connect().await.durable_handle("d").await.unwrap().consumer(None).await.unwrap();
    expect(&mut third, 5).await;
    assert!(matches!(expect_error(&mut second).await, ConsumerError::Ended(_)));
}

#[tokio::test]
async fn a_shared_consumer_gets_rejected_and_dropped_messages_again_in_the_order_of_their_key() {
    let (site, client) = start().await;
    let mut consumer = client.consumer(all()).durable("d").shared().key("odd").await.unwrap();
    site.publish([1, 3, 2]).await;
    let first = expect(&mut consumer, 1).await;
    expect(&mut consumer, 2).await.ack().await.unwrap();
    first.nack("not yet").unwrap();
    drop(expect(&mut consumer, 1).await);
    let third_attempt = expect(&mut consumer, 1).await;
    assert_eq!(third_attempt.redeliveries(), 2);
    third_attempt.ack_nowait().unwrap();
    expect(&mut consumer, 3).await;
}

#[tokio::test]
async fn the_ack_timeout_gives_a_held_message_to_another_consumer() {
    let (site, client) = start().await;
    let mut stuck = client.consumer(all()).durable("d").shared().ack_wait(Duration::from_millis(100)).await.unwrap();
    site.publish([1]).await;
    let _held = expect(&mut stuck, 1).await;
    expect(&mut site.connect().await.consumer(all()).durable("d").shared().await.unwrap(), 1).await;
}

#[tokio::test]
async fn durable_consumers_acknowledge_across_faults_and_keep_their_limit() {
    let (mut site, client) = start().await;
    for builder in [client.consumer(all()).durable("only"), client.consumer(all()).durable("shared").shared()] {
        let mut consumer = builder.max_in_flight(1).await.unwrap();
        let handle = client.durable_handle(consumer.name()).await.unwrap();
        for fault in FAULTS {
            site.publish([1]).await;
            let held = expect(&mut consumer, 1).await;
            site.inject(fault).await;
            soon(held.ack()).await.unwrap();
            site.publish(2..=3).await;
            let second = expect(&mut consumer, 2).await;
            assert_eq!((handle.show().await.unwrap().waiting, consumer.buffered_len()), (2, 0), "{fault:?}");
            second.ack().await.unwrap();
            expect(&mut consumer, 3).await.ack().await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_replay_continues_across_faults_and_resumes_from_its_token() {
    let (mut site, client) = start().await;
    site.publish(1..=3).await;
    let mut replay = client.consumer(all()).since(HOUR).await.unwrap();
    let newest = soon(replay.newest_by("odd")).await.unwrap();
    assert_eq!(newest.iter().map(|delivery| number(&delivery.event)).collect::<Vec<_>>(), [2, 3]);
    let token = replay.resume_token().unwrap().clone();
    for (n, fault) in (4..).zip(FAULTS) {
        site.inject(fault).await;
        site.publish([n]).await;
        expect(&mut replay, n).await;
    }
    let (mut resumed, mut past) = (client.consumer(all()).resume(token).await.unwrap(), Vec::new());
    while let Some(message) = soon(resumed.next_past()).await {
        past.push(number(message.unwrap().event()));
    }
    assert_eq!(past, [4, 5]);
    site.publish([6]).await;
    expect(&mut resumed, 6).await;
}

#[tokio::test]
async fn a_gap_wakes_a_waiting_consumer_and_makes_a_history_incomplete() {
    let (mut site, client) = start().await;
    let mut durable = client.consumer(all()).durable("d").await.unwrap();
    site.publish([1]).await;
    expect(&mut durable, 1).await.ack().await.unwrap();
    // In its own task, only the gap can wake the consumer.
    let waiting = tokio::spawn(async move { durable.next().await });
    site.inject(Fault::Restore).await;
    assert!(matches!(soon(waiting).await.unwrap(), Some(Err(ConsumerError::Gap(_)))));

    let client = site.connect().await;
    let mut plain = client.consumer(all()).await.unwrap();
    let mut replay = client.consumer(all()).since(HOUR).await.unwrap();
    let incomplete = soon(replay.newest_by("odd")).await.unwrap_err();
    assert_eq!((incomplete.newest.len(), incomplete.ended), (1, None));
    assert_eq!(expect_error(&mut plain).await, ConsumerError::Gap(incomplete.gaps[0]));
    site.publish([2]).await;
    expect(&mut replay, 2).await;
}

/// `worker.rs` is the program on the front page of the crate `enroute`.
#[tokio::test]
async fn the_worker_acknowledges_rejects_and_survives_a_gap() {
    let (mut site, client) = start().await;
    let (orders, mut options) =
        (client.durable_handle("orders").await.unwrap(), enroute::admin::DurableOptions::default());
    options.max_attempts = Some(1);
    orders.create("kind = 'order'".parse().unwrap(), enroute::admin::StartPosition::End, options).await.unwrap();
    let mut worker = tokio::process::Command::new(env!("CARGO_BIN_EXE_worker"));
    worker.arg(&site.address).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut worker = worker.spawn().unwrap();
    let mut output = BufReader::new(worker.stdout.take().unwrap()).lines();
    let mut errors = BufReader::new(worker.stderr.take().unwrap()).lines();

    site.store(r#"{"kind":"order"}"#).await;
    site.store(r#"{"kind":"order","city":"Oslo"}"#).await;
    assert_eq!(soon(output.next_line()).await.unwrap().unwrap(), "shipped to Oslo");
    soon(async { while orders.show().await.unwrap().waiting > 0 {} }).await;
    assert_eq!(orders.show().await.unwrap().dead_letters, 1);

    // Entries are stored in order, so the backup has the acknowledgement.
    site.publish([1]).await;
    site.inject(Fault::Restore).await;
    assert!(soon(errors.next_line()).await.unwrap().unwrap().starts_with("orders may be missing"));
    site.store(r#"{"kind":"order","city":"Rome"}"#).await;
    assert_eq!(soon(output.next_line()).await.unwrap().unwrap(), "shipped to Rome");

    site.node.client().await.unwrap().delete_durable("orders").await.unwrap();
    assert!(!soon(worker.wait()).await.unwrap().success(), "the end of the subscription is not a silent exit");
}
