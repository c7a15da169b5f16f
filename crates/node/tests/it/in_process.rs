//! Nodes and clients in one process, connected without sockets.

use crate::support::{assert_delivers, client, event, filter, message, start, within};
use enroute_client::Builder;
use enroute_node::{Interested, Multiaddr, Node};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Instrument, Metadata, Subscriber};
use tracing_core::span::Current;

#[tokio::test]
async fn a_client_may_start_before_its_broker() {
    let address: Multiaddr = "/memory/7440".parse().unwrap();
    let connecting = Builder::new(address.clone()).retry_initial_connect(true).waiting_publications(10).connect();
    let client = within("no broker", connecting).await.unwrap();
    let mut all = within("subscribe", client.consumer(filter("TRUE")).name("all")).await.unwrap();
    drop(within("room", client.publish_nowait(event(1))).await.unwrap());
    assert!(!client.connection().borrow().is_connected());
    let node = start(Node::builder().listen(address)).await;
    assert_eq!(message(&mut all).await.event, event(1));
    assert_eq!(client.connection().borrow().broker(), Some(node.id()));
}

/// The window has 8,192 requests.
#[tokio::test]
async fn receipts_that_wake_no_task_still_open_the_window() {
    let node = start(Node::builder()).await;
    let (publisher, reader) = (node.client().await.unwrap(), node.client().await.unwrap());
    let mut all = within("subscribe", reader.consumer(filter("TRUE")).name("all")).await.unwrap();
    for number in 0..8_500 {
        let mut publication = publisher.publish_nowait(event(number)).await.unwrap();
        let early = futures::FutureExt::now_or_never(&mut publication);
        publication.wake_only_on_failure();
        let delivery = message(&mut all).await;
        let receipt = match early {
            Some(receipt) => receipt,
            None => within("the receipt", publication).await,
        };
        assert_eq!(receipt.unwrap().id, delivery.id);
    }
}

#[tokio::test]
async fn concurrent_advertisements_each_learn_their_interest() {
    let site = Node::builder().listen("/memory/0".parse().unwrap()).start().await.unwrap();
    let gateway = Node::builder().leaf(site.addresses()).start().await.unwrap();
    let mut advertisements = Vec::new();
    for number in 0..20 {
        let filter = filter(&format!("n = {number}"));
        advertisements.push(within("advertise", gateway.advertise_nowait(filter)).await.unwrap());
    }
    within("the uplink", gateway.joined(1)).await.unwrap();
    let office = client(&site).await;
    let mut some = within("subscribe", office.consumer(filter("n = 7")).name("some")).await.unwrap();
    for (number, advertisement) in advertisements.into_iter().enumerate() {
        let wanted = if number == 7 { Interested::Yes } else { Interested::No };
        let mut interest = advertisement.interest();
        within("interest", interest.wait_for(|interest| *interest == wanted)).await.unwrap();
        within("publish", advertisement.publish(event(number as i64))).await.unwrap();
        within("close", advertisement.close()).await;
    }
    assert_eq!(message(&mut some).await.event, event(7));
    assert_eq!(site.metrics().await.unwrap()["subscriptions"], 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn embedded_subscribers_share_each_event_and_receive_bursts_in_order() {
    let node = start(Node::builder()).await;
    let [publisher, by_name, by_handles] = [(); 3].map(|()| node.client());
    let (publisher, by_name, by_handles) = tokio::try_join!(publisher, by_name, by_handles).unwrap();
    for (subscriber, name) in [(&by_name, "a"), (&by_handles, "c"), (&by_handles, "b")] {
        within("subscribe", subscriber.subscribe(name, filter("TRUE"))).await.unwrap();
    }
    for burst in [1, 3, 5, 3_000, 1] {
        for number in 0..burst {
            drop(within("room", publisher.publish_nowait(event(number))).await.unwrap());
        }
        for number in 0..burst {
            let one = within("an event", by_name.next()).await.unwrap();
            let other = within("an event", by_handles.next()).await.unwrap();
            assert_eq!(one.event, event(number));
            assert_eq!((one.id, one.event.as_bytes().as_ptr()), (other.id, other.event.as_bytes().as_ptr()));
            assert_eq!([one.subscriptions.concat(), other.subscriptions.concat()], ["a", "bc"]);
        }
    }
}

#[test]
fn a_session_on_a_runtime_that_never_runs_holds_up_neither_events_nor_the_shutdown() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (running, blocked) = (runtime(), runtime());
    let node = running.block_on(start(Node::builder()));
    let idle = blocked.block_on(client(&node));
    running.block_on(async {
        let other = client(&node).await;
        assert_delivers(&other, &other, 1).await;
        tokio::time::pause();
        node.shutdown().await;
    });
    assert!(blocked.block_on(within("the end", idle.publish(event(2)))).is_err());
}

/// A tracing subscriber that records events outside a span called "mine".
#[derive(Default)]
struct Log {
    spans: Mutex<Vec<Span>>,
    /// The ids of the entered spans.
    entered: Mutex<Vec<u64>>,
    outside: Mutex<Vec<String>>,
    inside: AtomicU64,
}

#[derive(Clone, Copy)]
struct Span {
    metadata: &'static Metadata<'static>,
    /// Whether it is the span "mine" or a descendant.
    is_mine: bool,
}

impl Log {
    fn current(&self) -> Option<(u64, Span)> {
        let id = *self.entered.lock().unwrap().last()?;
        Some((id, self.spans.lock().unwrap()[id as usize - 1]))
    }

    fn is_inside(&self) -> bool {
        self.current().is_some_and(|(_, span)| span.is_mine)
    }
}

impl Subscriber for Log {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("enroute") || metadata.name() == "mine"
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        let metadata = span.metadata();
        let is_mine = metadata.name() == "mine" || self.is_inside();
        let mut spans = self.spans.lock().unwrap();
        spans.push(Span { metadata, is_mine });
        Id::from_u64(spans.len() as u64)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        if self.is_inside() {
            self.inside.fetch_add(1, Ordering::Relaxed);
        } else {
            let metadata = event.metadata();
            self.outside.lock().unwrap().push(format!("{}:{:?}", metadata.target(), metadata.line()));
        }
    }

    fn enter(&self, span: &Id) {
        self.entered.lock().unwrap().push(span.into_u64());
    }

    fn exit(&self, span: &Id) {
        let mut entered = self.entered.lock().unwrap();
        if let Some(last) = entered.iter().rposition(|id| *id == span.into_u64()) {
            entered.remove(last);
        }
    }

    fn current_span(&self) -> Current {
        self.current().map_or_else(Current::none, |(id, span)| Current::new(Id::from_u64(id), span.metadata))
    }
}

/// The runtime has one thread, so that the thread-local subscriber sees all events.
#[tokio::test]
async fn nodes_log_within_their_callers_span() {
    let log = Arc::new(Log::default());
    let _guard = tracing::subscriber::set_default(Arc::clone(&log));
    async {
        let site = Node::builder().listen("/memory/0".parse().unwrap()).start().await.unwrap();
        let other = Node::builder().peer(site.addresses()[0].clone()).start().await.unwrap();
        within("the link", other.joined(1)).await.unwrap();
        let client = client(&other).await;
        within("publish", client.publish(event(1))).await.unwrap();
        other.shutdown().await;
        site.shutdown().await;
    }
    .instrument(tracing::info_span!("mine"))
    .await;
    assert_eq!(*log.outside.lock().unwrap(), [""; 0]);
    assert!(log.inside.load(Ordering::Relaxed) > 5);
}

#[tokio::test]
async fn a_small_node_is_a_leaf_like_any_other_and_nothing_else() {
    let site = Node::builder().listen("/memory/0".parse().unwrap()).start().await.unwrap();
    let leaf = || Node::builder().leaf(site.addresses());
    let small = within("start", leaf().start_small()).await.unwrap();
    let (above, below) = (site.client().await.unwrap(), small.client().await.unwrap());
    for (number, from, to) in [(1, &above, &below), (2, &below, &above)] {
        let mut all = within("subscribe", to.consumer(filter("TRUE")).name("all")).await.unwrap();
        within("publish", from.publish(event(number))).await.unwrap();
        assert_eq!(message(&mut all).await.event, event(number));
    }
    for other in [Node::builder(), leaf().listen("/memory/0".parse().unwrap()), leaf().data_dir("never made")] {
        assert!(other.start_small().await.unwrap_err().to_string().contains("call `start`"));
    }
}
