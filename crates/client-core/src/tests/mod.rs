//! Tests of a session over in-memory pipes, against a scripted broker.

use crate::connection::request_queue::session_ended;
use crate::consumer::{Consumer, ConsumerBuilder, ConsumerError, Message};
use crate::{Client, ClientError, DialTarget, Notice, Options, Publication, Settings, Subscribed};
use bytes::BytesMut;
use enroute_filter::{Event, Filter, Limits};
use enroute_types::{BrokerId, Command, EventId, Position, Receipt, Refusal, Reply, RequestId};
use enroute_wire::{
    CLIENT_VERSIONS, ClientFrame, Frame, FrameReader, Goodbye, HelloRefused, RefusalCode, ServerFrame, ServerHello,
    ShortText, Traffic,
};
use futures::FutureExt;
use std::future::{Ready, ready};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc;

/// The broker's ends of a session's connections.
type Streams = mpsc::UnboundedReceiver<DuplexStream>;

/// The broker's end of a connection.
struct Broker {
    stream: DuplexStream,
    frames: FrameReader,
    /// The session's unused credit.
    credit: u32,
}

impl Broker {
    /// Accepts a session that may have `max_requests` outstanding.
    async fn accept(stream: DuplexStream, max_requests: u32) -> Broker {
        Broker::accept_as(BrokerId(1), stream, max_requests).await
    }

    async fn accept_as(id: BrokerId, stream: DuplexStream, max_requests: u32) -> Broker {
        let mut broker = Broker { stream, frames: FrameReader::new(Traffic::FromClient), credit: 0 };
        assert!(matches!(broker.next().await, ClientFrame::Hello(_)));
        let version = CLIENT_VERSIONS.max;
        let (limits, software) = (Limits::default(), ShortText::clip("a test"));
        broker.send(&ServerFrame::Hello(ServerHello { version, broker: id, max_requests, limits, software })).await;
        broker
    }

    async fn next_frame(&mut self) -> Frame {
        loop {
            if let Some(frame) = self.frames.next_frame().unwrap() {
                return frame;
            }
            let count = self.stream.read(self.frames.room(4096)).await.unwrap();
            assert!(count > 0, "the session has gone");
            self.frames.filled(count);
        }
    }

    async fn next(&mut self) -> ClientFrame {
        let frame = ClientFrame::decode(self.next_frame().await).unwrap();
        if let ClientFrame::Credit { deliveries } = frame {
            self.credit += deliveries;
        }
        frame
    }

    /// The next frame other than credit or a heartbeat.
    async fn next_request(&mut self) -> ClientFrame {
        loop {
            match self.next().await {
                ClientFrame::Credit { .. } | ClientFrame::KeepAlive => {}
                frame => return frame,
            }
        }
    }

    async fn next_command(&mut self) -> (RequestId, Command) {
        match self.next_request().await {
            ClientFrame::Request { request, command } => (request, command),
            frame => panic!("{frame:?}"),
        }
    }

    async fn next_publication(&mut self) -> RequestId {
        match self.next_request().await {
            ClientFrame::Publish { request, .. } => request,
            frame => panic!("{frame:?}"),
        }
    }

    async fn send(&mut self, frame: &ServerFrame) {
        let mut bytes = BytesMut::new();
        frame.encode(&mut bytes).unwrap();
        self.stream.write_all(&bytes).await.unwrap();
    }

    async fn answer(&mut self, first: RequestId, count: u32, sequence: u64) {
        self.send(&ServerFrame::Receipts { first, count, receipt: receipt(sequence) }).await;
    }
}

fn receipt(sequence: u64) -> Receipt {
    let id = EventId { origin: BrokerId(1), incarnation: 1, sequence };
    Receipt { id, destinations: 0, complete: true }
}

fn event() -> Event {
    Event::builder().build().unwrap()
}

fn delivery(sequence: u64, names: &[&str], event: &Event) -> enroute_types::Delivery {
    let subscriptions = names.iter().map(|&name| name.into()).collect();
    enroute_types::Delivery { id: receipt(sequence).id, event: event.as_bytes().clone(), subscriptions }
}

fn acknowledge(number: u64) -> Command {
    Command::Acknowledge { name: "all".into(), upto: Position { incarnation: 1, number } }
}

fn reconnecting() -> Options {
    Options { reconnect: true, ..Options::default() }
}

/// A function that opens a pipe for each connection, and the receiver of the other ends.
fn pipes() -> (impl Fn() -> Ready<Result<DuplexStream, ClientError>>, Streams) {
    let (sender, streams) = mpsc::unbounded_channel();
    let connect = move || {
        let (near, far) = tokio::io::duplex(1 << 16);
        ready(sender.send(far).map(|()| near).map_err(|_| session_ended()))
    };
    (connect, streams)
}

/// Starts a session, and returns it with its broker and its later connections.
async fn start(options: Options, max_requests: u32) -> (Client, Broker, Streams) {
    let (connect, mut streams) = pipes();
    let accept = async { Broker::accept(streams.recv().await.unwrap(), max_requests).await };
    let (client, broker) = tokio::join!(Client::start(connect, options), accept);
    (client.unwrap(), broker, streams)
}

/// Starts a plain consumer, a replay or a member of a group.
async fn subscribe(builder: ConsumerBuilder, broker: &mut Broker) -> Consumer {
    tokio::join!(builder.into_future(), broker.confirm()).0.unwrap()
}

/// Starts a consumer of the durable subscription `all`, which is at this broker.
async fn attach(builder: ConsumerBuilder, broker: &mut Broker) -> Consumer {
    let answers = async {
        assert_eq!(broker.confirm().await, Command::FindDurable { name: "all".into() });
        broker.answer_attachment(Reply::InForce { brokers: 0 }).await
    };
    tokio::join!(builder.durable("all").into_future(), answers).0.unwrap()
}

fn everything(client: &Client) -> ConsumerBuilder {
    client.consumer(Filter::always())
}

/// Waits for a consumer's next item, which must be a message.
async fn message(consumer: &mut Consumer) -> Message {
    consumer.next().await.expect("the consumer runs").expect("a message")
}

/// Waits for a consumer's next item, which must be its end, and returns the reason.
async fn end_of(consumer: &mut Consumer) -> ClientError {
    match consumer.next().await {
        Some(Err(ConsumerError::Ended(reason))) => reason,
        other => panic!("the consumer has not ended: {other:?}"),
    }
}

async fn publish(client: &Client, count: usize) -> Vec<Publication> {
    let mut publications = Vec::new();
    for _ in 0..count {
        publications.push(client.publish_nowait(event()).await.unwrap());
    }
    publications
}

/// The test does not yield between publishing and reading the broker's end, so the session's task cannot run in
/// between.
#[tokio::test]
async fn single_events_are_written_without_the_session_task() {
    let (client, mut broker, _streams) = start(Options::default(), 8).await;
    let mut left_at_once = Vec::new();
    for (round, count) in (0..).zip([1, 1, 1, 3, 3, 1, 1]) {
        let publications = publish(&client, count).await;
        let first = broker.next_publication().now_or_never();
        left_at_once.push(first.is_some());
        let mut requests = Vec::from_iter(first);
        while requests.len() < count {
            requests.push(broker.next_publication().await);
        }
        broker.answer(requests[0], count as u32, 10 * round).await;
        for (sequence, publication) in (10 * round..).zip(publications) {
            assert_eq!(publication.await, Ok(receipt(sequence)));
        }
    }
    assert_eq!(left_at_once, [false, true, true, true, false, false, true]);
}

#[tokio::test]
async fn the_task_finishes_a_large_write_and_ends_on_a_write_error() {
    let (client, mut broker, _streams) = start(Options::default(), 8).await;
    for sequence in 1..=3 {
        let publication = client.publish_nowait(Event::builder().payload(vec![7; 300_000]).build().unwrap()).await;
        let request = broker.next_publication().await;
        broker.answer(request, 1, sequence).await;
        assert_eq!(publication.unwrap().await, Ok(receipt(sequence)));
    }
    drop(broker);
    assert!(matches!(client.publish(event()).await, Err(ClientError::Disconnected { .. })));
}

#[tokio::test]
async fn a_large_read_is_delivered_even_if_the_stream_pauses_or_ends() {
    let (client, mut broker, _streams) = start(Options::default(), 8).await;
    assert!(matches!(broker.next().await, ClientFrame::Credit { .. }));
    let mut bytes = BytesMut::new();
    for sequence in 0..60 {
        let event = Event::builder().payload(vec![0; 900]).build().unwrap();
        ServerFrame::Delivery(delivery(sequence, &[], &event)).encode(&mut bytes).unwrap();
    }
    for is_last in [false, false, true] {
        broker.stream.write_all(&bytes).await.unwrap();
        if is_last {
            broker.stream.shutdown().await.unwrap();
        }
        for sequence in 0..60 {
            assert_eq!(client.next().await.unwrap().id.sequence, sequence);
        }
    }
    assert!(client.next().await.is_none());
}

#[tokio::test]
async fn credit_is_sent_while_the_request_window_is_full() {
    let options = Options { delivery_window: 2, ..Options::default() };
    let (client, mut broker, _streams) = start(options, 1).await;
    let publications = publish(&client, 2).await;
    let (mut credit, mut first) = (0, None);
    while credit == 0 || first.is_none() {
        match broker.next().await {
            ClientFrame::Credit { deliveries } => credit += deliveries,
            ClientFrame::Publish { request, .. } => assert!(first.replace(request).is_none(), "it takes one at a time"),
            frame => panic!("{frame:?}"),
        }
    }
    for sequence in 0..2 {
        broker.send(&ServerFrame::Delivery(delivery(sequence, &[], &event()))).await;
        assert_eq!(client.next().await.map(|delivery| delivery.id), Some(receipt(sequence).id));
    }
    assert!(matches!(broker.next().await, ClientFrame::Credit { .. }), "though the first is not answered");
    broker.answer(first.unwrap(), 1, 7).await;
    let second = broker.next_publication().await;
    broker.answer(second, 1, 8).await;
    for (publication, sequence) in publications.into_iter().zip([7, 8]) {
        assert_eq!(publication.await, Ok(receipt(sequence)));
    }
}

#[tokio::test(start_paused = true)]
async fn every_publication_is_answered_once_or_fails_over_many_connections() {
    let (client, mut broker, mut streams) = start(reconnecting(), 4).await;
    for round in 0..20u64 {
        let answered = (round % 5) as usize;
        // Some have receipts, some are sent, some wait for the window, and some wait for the session's task.
        let mut publications = publish(&client, 12).await;
        let dropped = publications.split_off(10);
        for sequence in 0..answered as u64 {
            let request = broker.next_publication().await;
            broker.answer(request, 1, 100 * round + sequence).await;
        }
        drop(dropped);
        let (answered_ones, rest) = publications.split_at_mut(answered);
        for (publication, sequence) in answered_ones.iter_mut().zip(0..) {
            assert_eq!(publication.await, Ok(receipt(100 * round + sequence)), "round {round}");
        }
        drop(broker);
        for publication in rest {
            assert!(matches!(publication.await, Err(ClientError::Disconnected { .. })), "round {round}");
        }
        let meanwhile = client.publish(event()).await;
        assert!(matches!(meanwhile, Err(ClientError::Disconnected { .. })), "there is no connection");
        broker = Broker::accept(streams.recv().await.unwrap(), 4).await;
        // Publications fail until the session has read the hello.
        while !matches!(client.next_notice().await, Some(Notice::Reconnected { .. })) {}
    }
    let publications = publish(&client, 3).await;
    drop(client);
    for sequence in 0..3 {
        let request = broker.next_publication().await;
        broker.answer(request, 1, sequence).await;
    }
    for (publication, sequence) in publications.into_iter().zip(0..) {
        assert_eq!(publication.await, Ok(receipt(sequence)), "what was handed over is sent though the session is over");
    }
}

#[tokio::test(start_paused = true)]
async fn brokers_are_tried_in_turn_after_a_loss_the_next_one_first() {
    let (sender, mut tried) = mpsc::unbounded_channel();
    let connect = move |DialTarget { broker, .. }: DialTarget| {
        let (near, far) = tokio::io::duplex(1 << 16);
        let unreachable = ClientError::Unreachable { address: broker.to_string(), reason: "gone".into() };
        let result = if broker == 0 { Err(unreachable) } else { Ok(near) };
        sender.send((broker, far)).unwrap();
        std::future::ready(result)
    };
    let accept = async {
        assert_eq!(tried.recv().await.unwrap().0, 0);
        let (broker, stream) = tried.recv().await.unwrap();
        (broker, Broker::accept(stream, 4).await)
    };
    let (client, (first, broker)) =
        tokio::join!(Client::start_remote(3, connect, reconnecting(), Settings::default()), accept);
    let client = client.unwrap();
    drop(broker);
    let mut places = vec![first];
    for _ in 0..3 {
        let (place, stream) = tried.recv().await.unwrap();
        places.push(place);
        if place != 0 {
            drop(Broker::accept(stream, 4).await);
        }
    }
    assert_eq!(places, [1, 2, 0, 1]);
    drop(client);
}

#[tokio::test]
async fn the_error_names_every_unreachable_broker() {
    let connect = |DialTarget { broker, .. }: DialTarget| {
        let error = ClientError::Unreachable { address: format!("b{broker}"), reason: "refused".into() };
        std::future::ready(Err::<DuplexStream, _>(error))
    };
    let error = Client::start_remote(2, connect, Options::default(), Settings::default()).await.err().unwrap();
    assert!(error.to_string().contains("b0 or b1: refused ("), "{error}");
}

/// Like [`start`], for a reconnecting session over a network.
async fn start_remote() -> (Client, Broker, Streams) {
    let (pipe, mut streams) = pipes();
    let (connect, options) = (move |_| pipe(), reconnecting());
    let accept = async { Broker::accept(streams.recv().await.unwrap(), 8).await };
    let (client, broker) = tokio::join!(Client::start_remote(1, connect, options, Settings::default()), accept);
    (client.unwrap(), broker, streams)
}

#[tokio::test(start_paused = true)]
async fn only_a_broker_without_heartbeats_times_out() {
    let (client, mut broker, mut streams) = start_remote().await;
    let mut heartbeats = 0;
    for _ in 0..20 {
        tokio::time::sleep(Duration::from_secs(5)).await; // sleep: the time is virtual
        broker.send(&ServerFrame::KeepAlive).await;
        heartbeats += u32::from(matches!(broker.next().await, ClientFrame::KeepAlive));
    }
    assert!(heartbeats >= 19, "the application takes nothing, and yet heartbeats are sent: {heartbeats}");
    let silent = tokio::time::Instant::now();
    let notice = client.next_notice().await;
    assert!(matches!(&notice, Some(Notice::Disconnected { reason }) if reason.contains("no heartbeat")), "{notice:?}");
    assert!((10..=14).contains(&silent.elapsed().as_secs()), "{:?}", silent.elapsed());
    let _broker = Broker::accept(streams.recv().await.unwrap(), 4).await;
    assert_eq!(client.next_notice().await, Some(Notice::Reconnected { broker: BrokerId(1) }));
}

#[tokio::test(start_paused = true)]
async fn subscription_changes_while_disconnected_apply_on_reconnect() {
    let (client, mut broker, mut streams) = start_remote().await;
    for name in ["kept", "withdrawn"] {
        let subscribing = client.subscribe(name, Filter::always());
        let answer = async {
            let (request, _) = broker.next_command().await;
            broker.send(&ServerFrame::Reply { request, reply: Reply::InForce { brokers: 0 } }).await;
        };
        assert_eq!(tokio::join!(subscribing, answer).0, Ok(Subscribed::InForce { brokers: 0 }));
    }
    // The reply to this subscription is lost.
    let subscribing = client.subscribe("asked", Filter::always());
    let loss = async {
        broker.next_command().await;
        drop(broker);
    };
    let follows = Ok(Subscribed::Partial { missing: vec![BrokerId(1)] });
    assert_eq!(tokio::join!(subscribing, loss).0, follows);
    assert_eq!(client.subscribe("added", Filter::always()).await, follows);
    assert_eq!(client.unsubscribe("withdrawn").await, Ok(()));
    let mut broker = Broker::accept(streams.recv().await.unwrap(), 4).await;
    let mut placed = Vec::new();
    for refuse in [false, true, false] {
        let (request, command) = broker.next_command().await;
        let Command::Subscribe { name, .. } = command else { panic!("{command:?}") };
        let refused = Reply::Refused(Refusal::Limit { what: "names".into(), limit: 1 });
        let reply = if refuse { refused } else { Reply::InForce { brokers: 0 } };
        broker.send(&ServerFrame::Reply { request, reply }).await;
        placed.push(name);
    }
    assert_eq!(placed, ["added".into(), "asked".into(), "kept".into()]);
    assert_eq!(client.connected().await, Ok(BrokerId(1)));
    drop(broker);
    let mut broker = Broker::accept(streams.recv().await.unwrap(), 4).await;
    for expected in ["added", "kept"] {
        let (_, command) = broker.next_command().await;
        assert!(matches!(&command, Command::Subscribe { name, .. } if **name == *expected), "{command:?}");
    }
}

#[tokio::test]
async fn an_unsubscribe_counts_even_if_its_reply_comes_first() {
    let (client, mut broker, mut streams) = start_remote().await;
    let (placing, withdrawing) = (client.subscribe("late", Filter::always()), client.unsubscribe("late"));
    let answers = async {
        let (first, _) = broker.next_command().await;
        let (second, _) = broker.next_command().await;
        broker.send(&ServerFrame::Reply { request: second, reply: Reply::Withdrawn }).await;
        broker.send(&ServerFrame::Reply { request: first, reply: Reply::InForce { brokers: 1 } }).await;
    };
    let (placed, withdrawn, ()) = tokio::join!(placing, withdrawing, answers);
    assert!(placed.is_ok() && withdrawn.is_ok());
    drop(broker);
    let mut broker = Broker::accept(streams.recv().await.unwrap(), 4).await;
    let publication = async { client.connected().await.map(drop).and(client.publish_nowait(event()).await.map(drop)) };
    let (published, _) = tokio::join!(publication, broker.next_publication());
    published.unwrap();
}

#[tokio::test(start_paused = true)]
async fn losses_are_reported_until_the_session_ends() {
    let (client, mut broker, _streams) = start_remote().await;
    let mut lost = client.lost();
    broker.send(&ServerFrame::Lost { events: 3 }).await;
    lost.wait_for(|lost| *lost == 3).await.unwrap();
    drop(client);
    assert!(lost.changed().await.is_err(), "it ends with the session");
}

#[tokio::test]
async fn a_broker_that_is_too_old_is_reported_with_the_remedy() {
    let (connect, mut streams) = pipes();
    let refuse = async {
        let stream = streams.recv().await.unwrap();
        let mut broker = Broker { stream, frames: FrameReader::new(Traffic::FromClient), credit: 0 };
        broker.next_frame().await;
        let text = "no common protocol version: this side speaks 7, the other 1 to 6; upgrade the older of the two";
        broker.send(&ServerFrame::HelloRefused(HelloRefused::new(RefusalCode::Version, text))).await;
    };
    let error = tokio::join!(Client::start(connect, Options::default()), refuse).0.unwrap_err();
    let text = error.to_string();
    assert!(text.contains("the broker is too old") && text.ends_with("upgrade it to 0.1.7 or later"), "{text}");
    assert_eq!(error.hint(), None);
}

#[tokio::test(start_paused = true)]
async fn a_wrong_peer_id_is_reported_once() {
    let (pipe, mut streams) = pipes();
    let mut tries = 0;
    let connect = move |_| {
        tries += 1;
        let other = ClientError::Address { address: "here".into(), reason: "another broker answers".into() };
        if (2..9).contains(&tries) { ready(Err(other)) } else { pipe() }
    };
    let accept = async { Broker::accept(streams.recv().await.unwrap(), 4).await };
    let (client, broker) = tokio::join!(Client::start_remote(1, connect, reconnecting(), Settings::default()), accept);
    let client = client.unwrap();
    drop(broker);
    let _broker = Broker::accept(streams.recv().await.unwrap(), 4).await;
    let mut reasons = Vec::new();
    while let Some(Notice::Disconnected { reason }) = client.next_notice().await {
        reasons.push(reason);
    }
    assert_eq!(reasons.len(), 2, "{reasons:?}");
    assert!(reasons[1].contains("another broker answers"), "{reasons:?}");
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_ends_before_the_hello_is_answered_is_opened_again() {
    let (sender, mut streams) = mpsc::unbounded_channel();
    let connect = move |place: DialTarget| {
        let (near, far) = tokio::io::duplex(1 << 16);
        std::future::ready(sender.send((place.again, far)).map(|()| near).map_err(|_| session_ended()))
    };
    let accept = async {
        for again in [false, true, true] {
            let (opened_again, stream) = streams.recv().await.unwrap();
            assert_eq!(opened_again, again);
            drop(stream);
        }
        Broker::accept(streams.recv().await.unwrap().1, 4).await
    };
    let (client, mut broker) =
        tokio::join!(Client::start_remote(1, connect, Options::default(), Settings::default()), accept);
    let client = client.unwrap();
    broker.send(&ServerFrame::Goodbye(Goodbye::ShuttingDown)).await;
    assert!(matches!(client.next_notice().await, Some(Notice::Disconnected { .. })));
    assert_eq!(client.next_notice().await, None);
    let error = client.publish(event()).await.unwrap_err().to_string();
    assert!(error.contains("shutting down"), "a later request gets the reason too: {error}");
}

mod batches;
mod durable;
mod groups;
mod in_process;
mod offline;
mod producers;
mod shared;
mod streams;
mod subscriptions;
