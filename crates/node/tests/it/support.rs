//! Shared fixtures.

use enroute_client::Builder;
use enroute_filter::{Event, Filter};
use enroute_node::consumer::{Consumer, ConsumerError, Message};
use enroute_node::{
    AccessRules, Client, ClientError, Multiaddr, Node, NodeBuilder, NodeConfig, NodeStatus, PeerId, SlowSubscriber,
};
use enroute_testkit::TempDir;
use parking_lot::Mutex;
use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

/// Longer than any successful step takes, even on a busy machine.
const DEADLINE: Duration = Duration::from_secs(60);

pub(crate) async fn within<T>(what: &str, future: impl IntoFuture<Output = T>) -> T {
    match tokio::time::timeout(DEADLINE, future.into_future()).await {
        Ok(value) => value,
        Err(_) => panic!("{what}: not within {DEADLINE:?}"),
    }
}

/// Waits for a consumer's next item, which must be a message.
pub(crate) async fn message(consumer: &mut Consumer) -> Message {
    within("a message", consumer.next()).await.expect("the consumer runs").expect("a message")
}

/// Waits for a consumer's next item, which must be its end, and returns the reason.
pub(crate) async fn end_of(consumer: &mut Consumer) -> ClientError {
    match within("the end", consumer.next()).await {
        Some(Err(ConsumerError::Ended(reason))) => reason,
        other => panic!("the consumer has not ended: {other:?}"),
    }
}

/// Polls the status until it meets a condition.
pub(crate) async fn until(node: &Node, what: &str, condition: impl Fn(&NodeStatus) -> bool) -> NodeStatus {
    let mut last = NodeStatus::default();
    let met = tokio::time::timeout(DEADLINE, async {
        loop {
            last = node.status().await.expect("the node runs");
            if condition(&last) {
                return;
            }
            tokio::task::yield_now().await;
        }
    });
    if met.await.is_err() {
        panic!("{what}: not within {DEADLINE:?}; the status is {last:#?}");
    }
    last
}

pub(crate) fn loopback() -> Multiaddr {
    "/ip4/127.0.0.1/tcp/0".parse().expect("an address")
}

/// A builder for a node that listens on the loopback interface and has only the links that the test configures.
pub(crate) fn plain() -> NodeBuilder {
    Node::builder().listen(loopback()).mesh(false)
}

pub(crate) async fn start(builder: NodeBuilder) -> Node {
    within("start", builder.start()).await.expect("a node")
}

/// Starts a node with this configuration that listens on the loopback interface.
pub(crate) async fn configured(config: NodeConfig) -> Node {
    start(Node::builder().config(config).listen(loopback())).await
}

/// Starts a [`plain`] node.
pub(crate) async fn listening() -> Node {
    start(plain()).await
}

pub(crate) async fn linked_to(other: &Node) -> Node {
    start(plain().peer(address(other))).await
}

pub(crate) fn address(node: &Node) -> Multiaddr {
    node.addresses().first().expect("it listens").clone()
}

/// A node's address without its peer id, so that the dialler does not know which broker it reaches.
pub(crate) fn without_peer_id(address: &Multiaddr) -> Multiaddr {
    address.iter().take(2).collect()
}

/// A loopback address at which connections are never served, for as long as the listener lives.
pub(crate) fn unresponsive() -> (TcpListener, Multiaddr) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = format!("/ip4/127.0.0.1/tcp/{}", listener.local_addr().expect("it is bound").port());
    (listener, address.parse().expect("an address"))
}

/// Advances tokio's clock in small steps, between which the tasks of this runtime run. It needs a single-threaded
/// runtime.
pub(crate) async fn fast_forward(node: &Node, duration: Duration) {
    const STEP: Duration = Duration::from_millis(50);
    tokio::time::pause();
    for _ in 0..duration.as_millis() / STEP.as_millis() {
        tokio::time::advance(STEP).await;
        node.status().await.expect("the node runs");
    }
    tokio::time::resume();
}

/// Waits until a node lists a peer as refused.
pub(crate) async fn refusal_of(node: &Node, peer: PeerId) -> NodeStatus {
    until(node, "the refusal", |status| status.refused.iter().any(|refused| refused.peer_id == peer.to_string())).await
}

/// Waits until a node has exactly these links, they carry events, and the neighbours know it too.
pub(crate) async fn linked(node: &Node, neighbours: &[&Node]) -> NodeStatus {
    let mut expected: Vec<String> = neighbours.iter().map(|node| node.id().to_string()).collect();
    expected.sort();
    let status = until(node, "links", |status| {
        let mut links: Vec<&String> =
            status.broker.links.iter().filter(|link| link.in_sync).map(|link| &link.neighbour).collect();
        links.sort();
        links == expected.iter().collect::<Vec<_>>() && status.broker.links.len() == expected.len()
    });
    let status = status.await;
    for neighbour in neighbours {
        can_reach(neighbour, &[node]).await;
    }
    can_reach(node, neighbours).await;
    status
}

/// Waits until a node has a path to each of these.
pub(crate) async fn can_reach(node: &Node, others: &[&Node]) {
    until(node, "paths", |status| {
        let reachable = |id: String| status.broker.brokers.iter().any(|broker| broker.id == id && broker.reachable);
        others.iter().all(|other| reachable(other.id().to_string()))
    })
    .await;
}

pub(crate) async fn client(node: &Node) -> Client {
    within("client", node.client()).await.expect("a client")
}

pub(crate) fn filter(text: &str) -> Filter {
    text.parse().expect("a filter")
}

pub(crate) fn event(n: i64) -> Event {
    Event::builder().attribute("n", n).build().expect("an event")
}

pub(crate) fn event_with_payload(n: i64, bytes: usize) -> Event {
    Event::builder().attribute("n", n).payload(vec![0; bytes]).build().expect("an event")
}

pub(crate) fn now() -> u64 {
    UNIX_EPOCH.elapsed().expect("it is later than 1970").as_secs()
}

/// Connects a client that subscribes to everything and has room for four deliveries.
pub(crate) async fn stalled(node: &Node, policy: SlowSubscriber) -> Client {
    let builder = Builder::new(address(node)).delivery_window(4).slow_subscriber(policy);
    let client = within("connect", builder.connect()).await.unwrap();
    within("subscribe", client.subscribe("all", filter("TRUE"))).await.unwrap();
    client
}

/// Access rules that a test can replace.
pub(crate) struct Rules(Arc<Mutex<String>>);

impl Rules {
    pub(crate) fn new(rules: &str) -> Rules {
        Rules(Arc::new(Mutex::new(rules.to_owned())))
    }

    pub(crate) fn set(&self, rules: &str) {
        *self.0.lock() = rules.to_owned();
    }

    /// Starts a node that enforces these rules, with a data directory of this name.
    pub(crate) async fn node(&self, name: &str) -> Node {
        start(self.apply_to(Node::builder().listen(loopback()).data_dir(directory(name)))).await
    }

    pub(crate) fn apply_to(&self, builder: NodeBuilder) -> NodeBuilder {
        let rules = self.0.clone();
        builder.access(move || AccessRules::from_toml(&rules.lock()).map_err(|error| error.to_string()))
    }
}

/// The numbers of the next events, in the order in which they come.
pub(crate) async fn take(client: &Client, count: usize) -> Vec<i64> {
    let mut numbers = Vec::new();
    while numbers.len() < count {
        let delivery = within("a delivery", client.next()).await.expect("the session lives");
        numbers.push(number(&delivery.event));
    }
    numbers
}

pub(crate) fn number(event: &Event) -> i64 {
    match event.get("n") {
        Some(enroute_filter::ValueRef::Int(n)) => n,
        other => panic!("no number but {other:?}"),
    }
}

/// A path for a data directory, which does not exist yet and is removed when the test ends.
pub(crate) fn directory(name: &str) -> PathBuf {
    TempDir::for_test(name).join("data")
}

/// Checks that an event from one client reaches another.
pub(crate) async fn assert_delivers(publisher: &Client, subscriber: &Client, n: i64) {
    let filter = filter(&format!("n = {n}"));
    within("subscribe", subscriber.subscribe("check", filter)).await.expect("subscribed");
    let receipt = within("publish", publisher.publish(event(n))).await.expect("published");
    let delivery = within("a delivery", subscriber.next()).await.expect("the session lives");
    assert_eq!((delivery.id, number(&delivery.event)), (receipt.id, n));
    assert_eq!(delivery.subscriptions[..], ["check".into()]);
}
