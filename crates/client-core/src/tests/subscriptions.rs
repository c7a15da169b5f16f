//! Subscriptions that have their own streams.

use super::*;
use crate::WhenFull;

impl Broker {
    /// Confirms the next command, and returns it.
    pub(super) async fn confirm(&mut self) -> Command {
        let (request, command) = self.next_command().await;
        let reply = match command {
            Command::Subscribe { .. } | Command::Advertise { .. } | Command::Join { .. } | Command::Replay { .. } => {
                Reply::InForce { brokers: 0 }
            }
            Command::Unsubscribe { .. } | Command::Unadvertise { .. } => Reply::Withdrawn,
            Command::Acknowledge { .. } | Command::Refuse { .. } | Command::Forget { .. } => Reply::Stored,
            Command::ReloadAccess => Reply::Reloaded { rules: 0 },
            Command::FindDurable { .. } => Reply::Home(None),
            _ => panic!("{command:?}"),
        };
        self.send(&ServerFrame::Reply { request, reply }).await;
        command
    }

    /// Delivers an event as soon as the session has granted credit.
    pub(super) async fn deliver(&mut self, sequence: u64, names: &[&str]) {
        self.use_credit().await;
        self.send(&ServerFrame::Delivery(delivery(sequence, names, &event()))).await;
    }

    /// As [`Broker::deliver`], for the subscription with handle 0, which `name` defines.
    async fn deliver_by_handle(&mut self, name: Option<&str>) {
        let (mut handles, mut bytes) = (enroute_types::Handles::default(), BytesMut::new());
        handles.matching.push(0);
        handles.definitions.extend(name.map(|name| (0, name.into())));
        enroute_wire::encode_handle_delivery(receipt(1).id, event().as_bytes(), &handles, &mut bytes).unwrap();
        self.use_credit().await;
        self.stream.write_all(&bytes).await.unwrap();
    }

    async fn use_credit(&mut self) {
        while self.credit == 0 {
            let frame = self.next().await;
            assert!(matches!(frame, ClientFrame::Credit { .. } | ClientFrame::KeepAlive), "{frame:?}");
        }
        self.credit -= 1;
    }
}

fn unsubscribe(name: &str) -> Command {
    Command::Unsubscribe { name: name.into() }
}

/// Starts a plain consumer. If it may drop events, it buffers two.
async fn subscription(client: &Client, broker: &mut Broker, name: &str, when_full: WhenFull) -> Consumer {
    let builder = everything(client).name(name).when_full(when_full).ignore_losses();
    subscribe(if when_full == WhenFull::HoldUp { builder } else { builder.capacity(2) }, broker).await
}

async fn take(consumer: &mut Consumer, count: usize) -> Vec<u64> {
    let mut taken = Vec::new();
    for _ in 0..count {
        taken.push(message(consumer).await.id.sequence);
    }
    taken
}

#[tokio::test]
async fn each_subscription_has_its_own_events_and_loss_count() {
    let (client, mut broker, _streams) = start(Options::default(), 8).await;
    let mut old = subscription(&client, &mut broker, "old", WhenFull::DropNewest).await;
    let mut new = subscription(&client, &mut broker, "new", WhenFull::DropOldest).await;
    let subscribing = client.subscribe("rest", Filter::always());
    tokio::join!(subscribing, broker.confirm()).0.unwrap();
    for sequence in 1..=4 {
        broker.deliver(sequence, &["new", "old"]).await;
    }
    broker.deliver(5, &["old", "rest"]).await;
    assert_eq!(client.next().await.map(|delivery| delivery.id.sequence), Some(5));
    assert_eq!(client.try_next(), None);
    assert_eq!((take(&mut old, 2).await, old.dropped()), (vec![1, 2], 3));
    assert_eq!((take(&mut new, 2).await, new.dropped()), (vec![3, 4], 2));
    assert!(old.try_next().is_none() && old.ended().is_none());
}

#[tokio::test]
async fn dropping_unsubscribes_unless_the_name_was_reused() {
    let (client, mut broker, _streams) = start(Options::default(), 8).await;
    let mut first = subscription(&client, &mut broker, "a", WhenFull::DropOldest).await;
    broker.deliver(1, &["a"]).await;
    assert_eq!(take(&mut first, 1).await, [1]);
    let mut second = subscription(&client, &mut broker, "a", WhenFull::DropOldest).await;
    assert!(end_of(&mut first).await.to_string().contains("newer"));
    drop(first);
    broker.deliver(2, &["a"]).await;
    assert_eq!(take(&mut second, 1).await, [2]);
    let _other = subscription(&client, &mut broker, "b", WhenFull::DropOldest).await;
    drop(second);
    assert_eq!(broker.confirm().await, unsubscribe("a"));
    let (closed, command) = tokio::join!(client.unsubscribe("b"), broker.confirm());
    assert_eq!((closed, command), (Ok(()), unsubscribe("b")));
    // A late reply to an unsubscribe does not affect a newer subscription of that name, and buffered events stay
    // readable.
    let mut old = subscription(&client, &mut broker, "d", WhenFull::DropOldest).await;
    broker.deliver(3, &["d"]).await;
    let mut withdrawing = Box::pin(client.unsubscribe("d"));
    let request = tokio::select! {
        _ = &mut withdrawing => panic!("no reply was sent"),
        (request, _) = broker.next_command() => request,
    };
    let mut new = subscription(&client, &mut broker, "d", WhenFull::DropOldest).await;
    broker.send(&ServerFrame::Reply { request, reply: Reply::Withdrawn }).await;
    assert_eq!(withdrawing.await, Ok(()));
    broker.deliver(4, &["d"]).await;
    assert_eq!(take(&mut old, 1).await, [3]);
    end_of(&mut old).await;
    assert_eq!((take(&mut new, 1).await, new.ended()), (vec![4], None));
    drop((old, new));
    assert_eq!(broker.confirm().await, unsubscribe("d"));
    // Cancelling before the reply also unsubscribes.
    let mut asking = everything(&client).name("c").into_future();
    tokio::select! {
        _ = &mut asking => panic!("no reply was sent"),
        _ = broker.next_command() => {}
    }
    drop(asking);
    assert_eq!(broker.confirm().await, unsubscribe("c"));
}

#[tokio::test]
async fn unread_events_cause_backpressure_only_on_request() {
    let options = Options { delivery_window: 4, ..Options::default() };
    let (client, mut broker, _streams) = start(options, 8).await;
    let mut lossy = subscription(&client, &mut broker, "lossy", WhenFull::DropOldest).await;
    for sequence in 0..20 {
        // Late events of a removed subscription are discarded.
        broker.deliver(sequence, &[["lossy", "gone"][sequence as usize % 2]]).await;
    }
    assert_eq!(take(&mut lossy, 1).await.len(), 1);
    drop(lossy);
    while broker.next_command().await.1 != unsubscribe("lossy") {}
    let (client, mut broker, _streams) = start(Options { delivery_window: 2, ..Options::default() }, 8).await;
    let mut whole = subscription(&client, &mut broker, "whole", WhenFull::HoldUp).await;
    for sequence in 0..10 {
        broker.deliver(sequence, &["whole"]).await;
        broker.deliver(sequence + 100, &["whole"]).await;
        assert_eq!((whole.dropped(), broker.credit), (0, 0));
        assert_eq!(take(&mut whole, 2).await, [sequence, sequence + 100]);
    }
}

#[tokio::test(start_paused = true)]
async fn subscriptions_survive_a_reconnect_and_end_with_the_session_or_a_refusal() {
    let (client, mut broker, mut streams) = start_remote().await;
    let mut kept = subscription(&client, &mut broker, "kept", WhenFull::DropOldest).await;
    let mut refused = subscription(&client, &mut broker, "refused", WhenFull::DropOldest).await;
    broker.deliver(1, &["kept"]).await;
    drop(broker);
    let mut broker = Broker::accept(streams.recv().await.unwrap(), 4).await;
    broker.confirm().await;
    let (request, _) = broker.next_command().await;
    let reply = Reply::Refused(Refusal::Limit { what: "names".into(), limit: 1 });
    broker.send(&ServerFrame::Reply { request, reply }).await;
    assert!(matches!(end_of(&mut refused).await, ClientError::Refused(_)));
    broker.deliver(2, &["kept"]).await;
    assert_eq!(take(&mut kept, 2).await, [1, 2]);
    assert_eq!(client.connection().borrow().interruptions(), 1);
    broker.deliver(3, &["kept"]).await;
    let closing = async {
        while !matches!(broker.next().await, ClientFrame::Goodbye(_)) {}
        drop(broker);
    };
    tokio::join!(client.close(), closing);
    assert_eq!(take(&mut kept, 1).await, [3], "what came before the end is still given");
    assert!(matches!(end_of(&mut kept).await, ClientError::Disconnected { .. }));
}

#[tokio::test(start_paused = true)]
async fn handles_do_not_outlive_their_connection() {
    let (client, mut broker, mut streams) = start(reconnecting(), 8).await;
    let mut stream = subscription(&client, &mut broker, "a", WhenFull::DropOldest).await;
    for name in [Some("a"), None] {
        broker.deliver_by_handle(name).await;
        assert_eq!(take(&mut stream, 1).await, [1]);
    }
    drop(broker);
    // The session ends a connection that uses the handle without defining it again.
    let mut broker = Broker::accept(streams.recv().await.unwrap(), 8).await;
    broker.confirm().await;
    broker.deliver_by_handle(None).await;
    let mut status = client.connection();
    let is_refusal = |error: &ClientError| error.to_string().contains("handle 0 is not defined");
    status.wait_for(|status| status.last_error().is_some_and(is_refusal)).await.unwrap();
    assert!(stream.try_next().is_none());
}

#[tokio::test]
async fn an_age_belongs_only_to_the_delivery_that_follows_it() {
    let (client, mut broker, _streams) = start(Options::default(), 4).await;
    let subscribing = client.consumer(Filter::always()).name("a").into_future();
    let mut consumer = tokio::join!(subscribing, broker.confirm()).0.unwrap();
    let (age, mut bytes) = (Duration::from_hours(72), BytesMut::new());
    enroute_wire::encode_age(receipt(2).id, age, &mut bytes);
    broker.deliver(1, &["a"]).await;
    broker.stream.write_all(&bytes).await.unwrap();
    broker.deliver(2, &["a"]).await;
    broker.deliver(3, &["a"]).await;
    for hours in [None, Some(72), None] {
        assert_eq!(consumer.next().await.unwrap().unwrap().age().map(|age| age.as_secs() / 3_600), hours);
    }
}
