//! A link that is far slower than the publisher, and a client that reads nothing at all.

use crate::raw::{RawPeer, client_hello, encode_client};
use crate::support::{
    address, assert_delivers, client, configured, event_with_payload, filter, linked, loopback, number, start, take,
    until, within,
};
use enroute_node::{Compression, FullLink, Multiaddr, Node, NodeConfig, NodeStatus, Settings, Subscribed};
use enroute_types::{Command, RequestId};
use enroute_wire::{CLIENT_PROTOCOL, CLIENT_VERSIONS, ClientFrame};
use libp2p::multiaddr::Protocol;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpSocket};
use tokio::time::Instant;

/// 1 Mbit/s.
const BYTES_PER_SECOND: u32 = 125_000;
/// The bytes that the proxy forwards at a time.
const CHUNK_BYTES: usize = 1_250;
/// The limit of client and link queues.
const QUEUE_EVENTS: usize = 100;
/// The number of the last event, far beyond those before it.
const LAST: i64 = 1 << 40;
const PAYLOAD_BYTES: usize = 1 << 10;

/// Starts a slow TCP proxy in front of a node, and returns its address.
pub(crate) async fn throttled(node: &Node) -> Multiaddr {
    let mut parts: Vec<Protocol> = address(node).iter().map(Protocol::acquire).collect();
    let Protocol::Tcp(port) = parts[1] else { panic!("not over TCP: {parts:?}") };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    parts[1] = Protocol::Tcp(listener.local_addr().unwrap().port());
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let socket = TcpSocket::new_v4().unwrap();
            // A slow link buffers little.
            socket.set_recv_buffer_size(16 << 10).unwrap();
            let far = socket.connect(([127, 0, 0, 1], port).into()).await.unwrap();
            let (near, far) = (near.into_split(), far.into_split());
            tokio::spawn(pass(near.0, far.1));
            tokio::spawn(pass(far.0, near.1));
        }
    });
    parts.into_iter().collect()
}

async fn pass(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
    let mut piece = [0; CHUNK_BYTES];
    let mut free = Instant::now();
    while let Ok(count @ 1..) = from.read(&mut piece).await {
        free = free.max(Instant::now()) + Duration::from_secs(1) * count as u32 / BYTES_PER_SECOND;
        if to.write_all(&piece[..count]).await.is_err() {
            return;
        }
        tokio::time::sleep_until(free).await; // sleep: the speed of the link
    }
}

/// The link numbers, which change when a link is re-established.
fn links(status: &NodeStatus) -> Vec<u64> {
    status.link_queues.iter().map(|link| link.link).collect()
}

#[tokio::test]
async fn a_throttled_link_bounds_its_queue_and_recovers() {
    let config = NodeConfig { link_queue_events: QUEUE_EVENTS, full_link: FullLink::Drop, ..NodeConfig::default() };
    // The payloads compress so well that only a fast machine could overload a link that compresses them.
    let mut settings = Settings::default();
    settings.compression = Some(Compression::Off);
    let near = start(Node::builder().config(config).settings(settings).listen(loopback())).await;
    let far = start(Node::builder().listen(loopback()).peer(throttled(&near).await)).await;
    let before = linked(&near, &[&far]).await;
    let (publisher, subscriber, other) = (client(&near).await, client(&far).await, client(&far).await);
    within("subscribe", subscriber.subscribe("all", filter("n >= 0"))).await.unwrap();
    let overload = async {
        for n in 0..i64::MAX {
            within("publish", publisher.publish(event_with_payload(n, PAYLOAD_BYTES))).await.unwrap();
        }
    };
    let control = async {
        until(&near, "drops", |status| status.link_queues[0].events_dropped > 2_000).await;
        // The result would be partial if the acknowledgement, which shares the connection with the events, took ten
        // seconds.
        let answer = within("subscribe", other.subscribe("none", filter("n = -2"))).await.unwrap();
        assert_eq!(answer, Subscribed::InForce { brokers: 1 });
        let status = near.status().await.unwrap();
        assert!(status.link_queues[0].events_waiting <= QUEUE_EVENTS as u64, "{status:?}");
    };
    tokio::select! {
        () = overload => unreachable!("it has no end"),
        () = control => {}
    }
    // Only the counted drops were lost, and the link is free for new events.
    until(&near, "an empty queue", |status| status.link_queues[0].events_waiting == 0).await;
    within("publish", publisher.publish(event_with_payload(LAST, PAYLOAD_BYTES))).await.unwrap();
    let mut numbers = Vec::new();
    while numbers.last() != Some(&LAST) {
        numbers.push(number(&within("a delivery", subscriber.next()).await.unwrap().event));
    }
    assert!(numbers.is_sorted_by(|a, b| a < b), "{numbers:?}");
    let status = near.status().await.unwrap();
    assert_eq!(status.link_queues[0].events_sent, numbers.len() as u64);
    assert_eq!(links(&status), links(&before), "the link is the one it was");
    assert_delivers(&publisher, &other, -1).await;
}

#[tokio::test]
async fn a_client_that_never_reads_costs_only_its_queue() {
    let config = NodeConfig { client_queue_events: QUEUE_EVENTS, ..NodeConfig::default() };
    let node = configured(config).await;
    let mut peer = RawPeer::connect(address(&node)).await;

    let command = Command::Subscribe { name: "all".into(), filter: filter("TRUE") };
    let frames = [
        client_hello(CLIENT_VERSIONS),
        ClientFrame::Request { request: RequestId(1), command },
        ClientFrame::Credit { deliveries: u32::MAX },
    ];
    let stream = peer.open(CLIENT_PROTOCOL, &encode_client(&frames)).await;
    until(&node, "its subscription", |status| status.broker.subscriptions == 1).await;
    let (publisher, busy) = (client(&node).await, client(&node).await);
    within("subscribe", busy.subscribe("all", filter("TRUE"))).await.unwrap();
    for n in 0..2_000 {
        within("publish", publisher.publish(event_with_payload(n, PAYLOAD_BYTES))).await.unwrap();
        assert_eq!(take(&busy, 1).await, [n]);
    }
    let status = node.status().await.unwrap();
    let silent = status.clients.iter().find(|client| client.dropped > 0).expect("more than its buffers take");
    assert!(silent.waiting <= QUEUE_EVENTS as u64, "{silent:?}");
    drop((stream, peer));
    until(&node, "its end", |status| status.clients.len() == 2 && status.broker.subscriptions == 1).await;
    assert_delivers(&publisher, &client(&node).await, -1).await;
}
