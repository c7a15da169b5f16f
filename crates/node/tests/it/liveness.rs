//! Links and clients on connections that are thin, idle or dead. The tests advance the clock themselves.

use crate::raw::RawPeer;
use crate::support::{
    address, assert_delivers, client, event, event_with_payload, fast_forward, filter, linked, listening, loopback,
    start, take, until, within,
};
use enroute_client::Builder;
use enroute_node::{Client, Compression, LinkProfile, Mode, Multiaddr, Node, Settings};
use libp2p::identity::Keypair;
use libp2p::multiaddr::Protocol;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

const SECOND: Duration = Duration::from_secs(1);
const UNLIMITED: u32 = 1 << 28;

/// A proxy that passes as many bytes as the test allows.
struct Valve {
    /// The bytes that may still pass towards the node, and away from it.
    allowed: [Semaphore; 2],
    connections: AtomicUsize,
    bytes: AtomicUsize,
}

impl Valve {
    /// Starts an open valve in front of a node, and returns its address.
    async fn before(node: &Node) -> (Arc<Valve>, Multiaddr) {
        let mut parts: Vec<Protocol> = address(node).iter().map(Protocol::acquire).collect();
        let Protocol::Tcp(port) = parts[1] else { panic!("not over TCP: {parts:?}") };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        parts[1] = Protocol::Tcp(listener.local_addr().unwrap().port());
        let allowed = [UNLIMITED as usize; 2].map(Semaphore::new);
        let valve = Arc::new(Valve { allowed, connections: 0.into(), bytes: 0.into() });
        let shared = Arc::clone(&valve);
        tokio::spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                let Ok(far) = TcpStream::connect(("127.0.0.1", port)).await else { continue };
                near.set_nodelay(true).and(far.set_nodelay(true)).unwrap();
                shared.connections.fetch_add(1, Ordering::Relaxed);
                let (near, far) = (near.into_split(), far.into_split());
                tokio::spawn(Arc::clone(&shared).pass(0, near.0, far.1));
                tokio::spawn(Arc::clone(&shared).pass(1, far.0, near.1));
            }
        });
        (valve, parts.into_iter().collect())
    }

    async fn pass(self: Arc<Valve>, direction: usize, mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
        let (mut buffer, allowed) = (vec![0; 4_096], &self.allowed[direction]);
        while let Ok(count @ 1..) = from.read(&mut buffer).await {
            self.bytes.fetch_add(count, Ordering::Relaxed);
            let mut rest = &buffer[..count];
            while !rest.is_empty() {
                allowed.acquire().await.unwrap().forget();
                let Some(piece) = rest.split_off(..1 + allowed.forget_permits(rest.len() - 1)) else { return };
                if to.write_all(piece).await.is_err() {
                    return;
                }
            }
        }
    }

    fn close(&self, direction: usize) {
        self.allowed[direction].forget_permits(usize::MAX);
    }

    fn open(&self, direction: usize) {
        self.allowed[direction].add_permits(UNLIMITED as usize);
    }

    /// Passes a few bytes each second, which complete no TLS record.
    async fn trickle(&self, direction: usize, seconds: u32, node: &Node) {
        for _ in 0..seconds {
            self.allowed[direction].add_permits(10);
            fast_forward(node, SECOND).await;
        }
    }
}

/// A leaf behind a valve, with a publisher, and its parent with a subscriber.
struct Uplink {
    hub: Node,
    leaf: Node,
    valve: Arc<Valve>,
    publisher: Client,
    subscriber: Client,
}

impl Uplink {
    async fn new(link_profile: LinkProfile) -> Uplink {
        let (hub, mut settings) = (listening().await, Settings::default());
        (settings.link_profile, settings.compression) = (link_profile, Some(Compression::Off));
        let (valve, parent) = Valve::before(&hub).await;
        let leaf = start(Node::builder().settings(settings).leaf([parent])).await;
        let (publisher, subscriber) = (client(&leaf).await, client(&hub).await);
        within("subscribe", subscriber.subscribe("all", filter("n > 0"))).await.unwrap();
        assert_delivers(&publisher, &subscriber, 0).await;
        Uplink { hub, leaf, valve, publisher, subscriber }
    }

    /// Closes the way up, and publishes events that exceed every window.
    async fn with_backlog() -> Uplink {
        let uplink = Uplink::new(LinkProfile::Standard).await;
        uplink.valve.close(0);
        for n in 1..=40 {
            within("publish", uplink.publisher.publish(event_with_payload(n, 30_000))).await.unwrap();
        }
        uplink
    }

    async fn has_problem(&self, kind: &str) -> bool {
        self.leaf.status_report().await.unwrap().health.problems.iter().any(|problem| problem.kind == kind)
    }
}

#[tokio::test]
async fn a_link_that_carries_bytes_stays_up_and_is_reported_as_saturated() {
    let uplink = Uplink::with_backlog().await;
    uplink.valve.trickle(0, 80, &uplink.hub).await;
    assert!(uplink.has_problem("link_saturated").await);
    uplink.valve.open(0);
    assert_eq!(take(&uplink.subscriber, 40).await, Vec::from_iter(1..=40));
    assert!(!uplink.has_problem("link_saturated").await);
    assert_eq!(uplink.valve.connections.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn a_link_that_dies_with_events_in_transit_is_reported() {
    let uplink = Uplink::with_backlog().await;
    uplink.valve.close(1);
    fast_forward(&uplink.hub, 5 * SECOND).await;
    until(&uplink.leaf, "the link's end", |status| status.link_queues.is_empty()).await;
    assert!(uplink.has_problem("link_lost").await);
}

#[tokio::test]
async fn a_link_uses_only_the_connection_that_was_dialled_for_it() {
    let key = Keypair::generate_ed25519();
    let dialler = listening().await;
    let acceptor = start(Node::builder().keypair(key.clone()).listen(loopback())).await;
    // A stream on any of these connections would fail the handshake, and cause another dial.
    let _others = futures::future::join_all((0..8).map(|_| RawPeer::connect_as(key.clone(), address(&dialler)))).await;
    let (valve, address) = Valve::before(&acceptor).await;
    dialler.connect(address).await.unwrap();
    linked(&dialler, &[&acceptor]).await;
    assert_eq!(valve.connections.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn a_shutdown_waits_for_the_backlog() {
    let Uplink { hub, leaf, valve, subscriber, .. } = Uplink::with_backlog().await;
    let link = async {
        valve.trickle(0, 20, &hub).await;
        valve.open(0);
    };
    within("shutdown", futures::future::join(leaf.shutdown(), link)).await;
    assert_eq!(take(&subscriber, 40).await, Vec::from_iter(1..=40));
    assert_eq!(leaf.lost_at_shutdown(), 0);
}

#[tokio::test]
async fn a_broker_stops_listening_while_it_still_sends_its_backlog() {
    let Uplink { hub, leaf: _leaf, valve, publisher: at_leaf, subscriber: at_hub } =
        Uplink::new(LinkProfile::Metered).await;
    let Some(Protocol::Tcp(port)) = address(&hub).iter().nth(1).map(Protocol::acquire) else { panic!("not over TCP") };
    within("subscribe", at_leaf.subscribe("down", filter("n < 0"))).await.unwrap();
    valve.close(1);
    for n in -40..0 {
        within("publish", at_hub.publish(event_with_payload(n, 30_000))).await.unwrap();
    }
    let link = async {
        while TcpStream::connect(("127.0.0.1", port)).await.is_ok() {}
        valve.open(1);
    };
    within("shutdown", futures::future::join(hub.shutdown(), link)).await;
    assert_eq!(take(&at_leaf, 40).await, Vec::from_iter(-40..0));
}

#[tokio::test]
async fn a_leaf_that_stops_with_events_queued_for_it_raises_no_alarm() {
    let Uplink { hub, leaf, valve, publisher: at_leaf, subscriber: at_hub } = Uplink::new(LinkProfile::Metered).await;
    within("subscribe", at_leaf.subscribe("down", filter("n < 0"))).await.unwrap();
    valve.close(1);
    for n in -400..0 {
        within("publish", at_hub.publish(event_with_payload(n, 30_000))).await.unwrap();
    }
    futures::future::join(leaf.shutdown(), fast_forward(&hub, 40 * SECOND)).await;
    until(&hub, "the link's end", |status| status.link_queues.is_empty()).await;
    assert_eq!(hub.status_report().await.unwrap().health.problems, []);
}

#[tokio::test]
async fn a_shutdown_counts_the_backlog_that_it_cannot_send() {
    let Uplink { hub, leaf, .. } = Uplink::with_backlog().await;
    futures::future::join(leaf.shutdown(), fast_forward(&hub, 40 * SECOND)).await;
    assert!((1..=40).contains(&leaf.lost_at_shutdown()), "{}", leaf.lost_at_shutdown());
}

#[tokio::test]
async fn a_shutdown_sends_the_reliable_events_that_wait_for_a_window() {
    let Uplink { hub, leaf, valve, publisher, subscriber } = Uplink::new(LinkProfile::Metered).await;
    within("publish", publisher.publish_as(Mode::Reliable, event(1))).await.unwrap();
    assert_eq!(take(&subscriber, 1).await, [1]);
    valve.close(0);
    for n in 2..=40 {
        within("publish", publisher.publish_as(Mode::Reliable, event_with_payload(n, 30_000))).await.unwrap();
    }
    drop(publisher);
    let link = async {
        valve.trickle(0, 5, &hub).await;
        valve.open(0);
    };
    within("shutdown", futures::future::join(leaf.shutdown(), link)).await;
    assert_eq!(take(&subscriber, 39).await, Vec::from_iter(2..=40));
}

#[tokio::test]
async fn the_metered_profile_at_the_leaf_alone_makes_an_idle_link_quiet() {
    let Uplink { hub, leaf, valve, publisher, subscriber } = Uplink::new(LinkProfile::Metered).await;
    fast_forward(&hub, 10 * SECOND).await;
    let before = valve.bytes.load(Ordering::Relaxed);
    fast_forward(&hub, 360 * SECOND).await;
    // A lease renewal with its response, and five heartbeats.
    let bytes = valve.bytes.load(Ordering::Relaxed) - before;
    assert!((200..=400).contains(&bytes), "{bytes}");
    assert_delivers(&publisher, &subscriber, -1).await;
    assert_eq!(valve.connections.load(Ordering::Relaxed), 1);
    for node in [&hub, &leaf] {
        let links = node.status_report().await.unwrap().link_traffic;
        let [link] = Vec::from_iter(links.values())[..] else { panic!("{links:?}") };
        assert!(link.keep_alive_ms == 60_000 && link.round_trip_us.is_some(), "{link:?}");
    }
}

#[tokio::test]
async fn a_client_chooses_its_keep_alive_and_stays_while_bytes_flow() {
    let hub = listening().await;
    let (valve, address) = Valve::before(&hub).await;
    let builder = Builder::new(address).runtime(tokio::runtime::Handle::current()).keep_alive(20 * SECOND);
    let (subscriber, publisher) = (within("connect", builder.connect()).await.unwrap(), client(&hub).await);
    within("subscribe", subscriber.subscribe("all", filter("n > 0"))).await.unwrap();
    fast_forward(&hub, 10 * SECOND).await;
    let before = valve.bytes.load(Ordering::Relaxed);
    fast_forward(&hub, 60 * SECOND).await;
    // Three heartbeats in each direction.
    let bytes = valve.bytes.load(Ordering::Relaxed) - before;
    assert!((150..=300).contains(&bytes), "{bytes}");
    valve.close(1);
    for event in [event_with_payload(1, 30_000), event(2)] {
        within("publish", publisher.publish(event)).await.unwrap();
    }
    valve.trickle(1, 90, &hub).await;
    valve.open(1);
    assert_eq!(take(&subscriber, 2).await, [1, 2]);
}
