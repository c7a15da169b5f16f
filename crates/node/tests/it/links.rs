//! Links between nodes: setup, teardown and forwarding.

use crate::raw::{RawPeer, encode_control, frames_to_the_end, hello_of, next_frame, refused_hello};
use crate::support::{
    address, assert_delivers, can_reach, client, directory, event, filter, linked, linked_to, listening, loopback,
    plain, refusal_of, start, take, until, within, without_peer_id,
};
use enroute_node::{Node, NodeConfig, StopReason, Subscribed};
use enroute_types::{BrokerId, Role};
use enroute_wire::{
    BROKER_PROTOCOL, BROKER_VERSIONS, ControlFrame, FrameReader, Hello, HelloAck, RefusalCode, ShortText, Traffic,
    VersionRange,
};
use futures::{AsyncWriteExt, StreamExt};
use libp2p::identity::Keypair;
use libp2p::multiaddr::Protocol;
use libp2p::swarm::SwarmEvent;
use libp2p::{Multiaddr, PeerId, StreamProtocol, SwarmBuilder, noise, tcp, yamux};
use libp2p_stream::IncomingStreams;

#[tokio::test]
async fn two_nodes_link_publish_and_subscribe() {
    let a = listening().await;
    let b = linked_to(&a).await;
    linked(&a, &[&b]).await;
    let (subscriber, publisher) = (client(&a).await, client(&b).await);
    within("advertise", publisher.advertise("all", filter("n >= 0"))).await.unwrap();
    let answer = within("subscribe", subscriber.subscribe("big", filter("n >= 10"))).await.unwrap();
    assert_eq!(answer, Subscribed::InForce { brokers: 1 });
    for (n, destinations) in [(5, 0), (10, 1), (11, 1)] {
        let receipt = within("publish", publisher.publish(event(n))).await.unwrap();
        assert_eq!((receipt.destinations, receipt.complete, receipt.id.origin), (destinations, true, b.id()));
    }
    assert_eq!(take(&subscriber, 2).await, [10, 11]);
    let status = b.status().await.unwrap();
    assert_eq!(status.link_queues.len(), 1);
    assert_eq!((status.link_queues[0].events_sent, status.link_queues[0].events_dropped), (2, 0));
    assert_eq!(status.link_queues[0].neighbour, a.id().to_string());
    assert!(status.link_queues[0].dialled && status.peers[0].linked);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_events_in_order_over_two_links() {
    let a = listening().await;
    let b = linked_to(&a).await;
    let c = linked_to(&b).await;
    linked(&b, &[&a, &c]).await;
    can_reach(&a, &[&c]).await;
    can_reach(&c, &[&a]).await;
    let (subscriber, publisher) = (client(&c).await, client(&a).await);
    within("advertise", publisher.advertise("all", filter("n >= 0"))).await.unwrap();
    within("subscribe", subscriber.subscribe("all", filter("n >= 0"))).await.unwrap();
    let mut receipts = Vec::new();
    for n in 0..1_000 {
        receipts.push(within("room", publisher.publish_nowait(event(n))).await.unwrap());
    }
    for receipt in receipts {
        assert_eq!(within("a receipt", receipt).await.unwrap().destinations, 1);
    }
    assert_eq!(take(&subscriber, 1_000).await, (0..1_000).collect::<Vec<_>>());
    assert!(subscriber.try_next().is_none());
}

#[tokio::test]
async fn a_peer_may_start_later_and_come_back_without_its_address_changing() {
    let data_dir = directory("restart");
    let start_at = |listen| start(Node::builder().listen(listen).data_dir(&data_dir));
    // The first run only finds a free port and creates the key.
    let first = start_at(loopback()).await;
    let (address, id) = (address(&first), first.id());
    within("shutdown", first.shutdown()).await;

    let dialler = start(Node::builder().peer(address.clone())).await;
    until(&dialler, "a failed dial", |status| status.peers[0].last_error.is_some()).await;
    let subscriber = client(&dialler).await;
    let mut incarnation = first.status().await.map_or(0, |status| status.broker.incarnation);
    for life in 1..=3 {
        let node = start_at(without_peer_id(&address)).await;
        assert_eq!(node.id(), id, "the key is kept");
        let status = linked(&node, &[&dialler]).await;
        assert!(status.broker.incarnation > incarnation, "each life is later than all before");
        incarnation = status.broker.incarnation;
        linked(&dialler, &[&node]).await;
        assert_delivers(&client(&node).await, &subscriber, life).await;
        within("shutdown", node.shutdown()).await;
        until(&dialler, "the loss", |status| status.broker.links.is_empty()).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_that_dial_each_other_end_with_one_link() {
    for round in 0..5 {
        let (a, b) = (listening().await, listening().await);
        let (to_b, to_a) = (address(&b), address(&a));
        // With and without a peer id. Without one, neither broker knows which peer it dials.
        let (to_b, to_a) = if round % 2 == 0 { (to_b, to_a) } else { (without_peer_id(&to_b), without_peer_id(&to_a)) };
        let (from_a, from_b) = tokio::join!(a.connect(to_b), b.connect(to_a));
        from_a.unwrap();
        from_b.unwrap();
        until(&a, "the dial of a", |status| status.peers[0].linked).await;
        until(&b, "the dial of b", |status| status.peers[0].linked).await;
        let (of_a, of_b) = (linked(&a, &[&b]).await, linked(&b, &[&a]).await);
        assert_eq!((of_a.broker.links.len(), of_b.broker.links.len()), (1, 1));
        assert_delivers(&client(&a).await, &client(&b).await, round).await;
    }
}

#[tokio::test]
async fn a_node_does_not_link_to_itself() {
    let node = listening().await;
    node.connect(address(&node)).await.unwrap();
    node.connect(without_peer_id(&address(&node))).await.unwrap();
    let status = until(&node, "both known for oneself", |status| {
        status.peers.len() == 2 && status.peers.iter().all(|peer| peer.oneself)
    });
    assert!(status.await.broker.links.is_empty());
}

#[tokio::test]
async fn brokers_are_found_by_name() {
    let a = listening().await;
    let by_name = |host: Protocol<'static>| address(&a).replace(0, |_| Some(host)).expect("it has a host");
    let named = by_name(Protocol::Dns4("localhost".into()));
    let b = start(Node::builder().mesh(false).peer(without_peer_id(&named))).await;
    linked(&a, &[&b]).await;
    let remote = within("connect", enroute_client::connect(named)).await.unwrap();
    assert_delivers(&remote, &client(&b).await, 1).await;

    // One address of the name leads to the broker, which is enough.
    let either = by_name(Protocol::Dns("localhost".into()));
    within("connect", enroute_client::connect(either)).await.unwrap();
    // Names under .invalid never resolve.
    let nobody = by_name(Protocol::Dns("broker.invalid".into()));
    let error = within("connect", enroute_client::connect(nobody)).await.expect_err("no broker listens").to_string();
    assert!(error.contains("cannot resolve 'broker.invalid'"), "{error}");
}

#[tokio::test]
async fn an_unlisted_broker_is_refused_with_a_reason() {
    let outsider = enroute_node::Keypair::generate_ed25519();
    let friend = enroute_node::Keypair::generate_ed25519();
    let closed = start(Node::builder().listen(loopback()).allow(friend.public().to_peer_id())).await;
    let refused = start(Node::builder().peer(address(&closed)).keypair(outsider)).await;
    let their_view = until(&refused, "the refusal", |status| {
        status.peers[0].last_error.as_ref().is_some_and(|error| error.contains("allow-list"))
    });
    assert!(their_view.await.broker.links.is_empty());
    let our_view = until(&closed, "the refusal", |status| !status.refused.is_empty()).await;
    assert_eq!(our_view.refused[0].peer_id, refused.peer_id().to_string());
    assert!(our_view.refused[0].reason.contains("allow-list"), "{:?}", our_view.refused);

    let welcome = start(Node::builder().peer(address(&closed)).keypair(friend)).await;
    linked(&closed, &[&welcome]).await;
}

#[tokio::test]
async fn the_dialler_applies_its_own_allow_list() {
    let outsider = listening().await;
    let node =
        start(Node::builder().peer(without_peer_id(&address(&outsider))).allow(enroute_node::PeerId::random())).await;
    let status = until(&node, "the refusal", |status| status.peers[0].last_error.is_some()).await;
    assert!(status.peers[0].last_error.as_ref().unwrap().contains("not on the allow-list"), "{:?}", status.peers);
    assert!(status.broker.links.is_empty());
}

#[tokio::test]
async fn shutting_down_ends_every_task() {
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let before = tasks();
    let a = start(Node::builder().listen(loopback())).await;
    let b = start(Node::builder().listen(loopback()).peer(address(&a))).await;
    linked(&a, &[&b]).await;
    let local = client(&a).await;
    let remote = within("connect", enroute_client::connect(address(&a))).await.unwrap();
    within("subscribe", remote.subscribe("all", filter("TRUE"))).await.unwrap();
    within("shutdown", async { tokio::join!(a.shutdown(), b.shutdown()) }).await;
    assert_eq!(within("stopped", a.stopped()).await, StopReason::Shutdown);
    assert!(a.status().await.is_err());
    assert!(within("the end", local.next()).await.is_none());
    assert!(within("the end", remote.next()).await.is_none());
    assert!(within("an answer", local.publish(event(1))).await.is_err());
    drop((a, b, local, remote));
    // The tasks of libp2p end when they are next polled.
    within("no tasks", async {
        while tasks() > before {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_shutdown_is_announced_to_the_neighbour() {
    let a = listening().await;
    let b = linked_to(&a).await;
    linked(&b, &[&a]).await;
    within("shutdown", a.shutdown()).await;
    let status = until(&b, "the loss", |status| !status.peers[0].linked).await;
    let error = status.peers[0].last_error.clone().unwrap_or_default();
    assert!(error.contains("shutting down") || error.contains("refused"), "{error}");
    assert!(status.broker.links.is_empty());
}

#[tokio::test]
async fn the_offline_buffer_keeps_to_its_limit() {
    let config = NodeConfig { kept_events: 2, ..NodeConfig::default() };
    let nobody = "/memory/1".parse().unwrap();
    let leaf = start(Node::builder().config(config).leaf([nobody])).await;
    let publisher = client(&leaf).await;
    for n in 0..5 {
        within("publish", publisher.publish(event(n))).await.unwrap();
    }
    let status = leaf.status().await.unwrap().broker;
    assert_eq!((status.uplink.unwrap().kept_events, status.counters.lost_kept), (2, 3));
}

/// Makes a hello that of a broker named `van`, in a release that speaks only the second protocol.
pub(crate) fn of_release(release: &str, role: Role, hello: Hello) -> Hello {
    let software = ShortText::clip(format!("enroute-node {release} on van"));
    Hello { versions: VersionRange { min: 1, max: 2 }, software, role, ..hello }
}

async fn reports_an_old_broker(node: &Node) -> bool {
    let problems = node.status_report().await.unwrap().health.problems;
    problems.iter().any(|problem| problem.kind == "broker_too_old" && problem.cause.contains("van"))
}

#[tokio::test]
async fn an_old_dialler_is_refused_and_reported_until_it_is_upgraded() {
    for role in [Role::Core, Role::Leaf] {
        let node = listening().await;
        let key = Keypair::generate_ed25519();
        let mut old = RawPeer::connect_as(key.clone(), address(&node)).await;
        let hello = of_release("0.1.6", role, hello_of(&old, BROKER_VERSIONS));
        let refused = refused_hello(&mut old, hello).await;
        assert_eq!(refused.code, RefusalCode::Version);
        for part in ["release 0.1.6", env!("CARGO_PKG_VERSION"), "upgrade the broker van", "0.1.7 or later"] {
            assert!(refused.text.as_str().contains(part), "{refused:?}");
        }
        let status = refusal_of(&node, old.id).await;
        assert_eq!(status.refused[0].reason, refused.text.as_str());
        assert!(status.link_queues.is_empty() && reports_an_old_broker(&node).await);
        drop(old);

        let upgraded = plain().keypair(key);
        let upgraded = if role == Role::Leaf { upgraded.leaf([address(&node)]) } else { upgraded.peer(address(&node)) };
        let _upgraded = start(upgraded).await;
        until(&node, "the link", |status| status.link_queues.len() == 1).await;
        assert!(!reports_an_old_broker(&node).await);
    }
}

#[tokio::test]
async fn a_dialler_of_the_first_protocol_is_told_to_upgrade() {
    let node = listening().await;
    let mut old = RawPeer::connect(address(&node)).await;
    let hello = hello_of(&old, VersionRange { min: 1, max: 1 });
    let refused = refused_hello(&mut old, hello).await;
    assert!(refused.code == RefusalCode::Version && refused.text.as_str().contains("0.1.7 or later"), "{refused:?}");
}

#[tokio::test]
async fn the_oldest_supported_release_is_accepted_in_its_own_version() {
    let node = listening().await;
    let mut peer = RawPeer::connect(address(&node)).await;
    let hello = of_release("0.1.7", Role::Core, hello_of(&peer, BROKER_VERSIONS));
    let mut control = peer.open(BROKER_PROTOCOL, &encode_control(&ControlFrame::Hello(hello))).await;
    let answer = next_frame(&mut control, &mut FrameReader::new(Traffic::Control)).await;
    // The decoder of this release would expect the highest version that it has in common with the node.
    assert_eq!((answer.kind, &answer.content[..2]), (enroute_wire::Kind::HelloAck, &2u16.to_le_bytes()[..]));
}

/// Listens for control streams, without any of a broker's logic.
async fn raw_listener() -> (PeerId, Multiaddr, IncomingStreams) {
    let builder = SwarmBuilder::with_new_identity().with_tokio();
    let builder = builder.with_tcp(tcp::Config::default(), noise::Config::new, yamux::Config::default).unwrap();
    let mut swarm = builder.with_behaviour(|_| libp2p_stream::Behaviour::new()).unwrap().build();
    let streams = swarm.behaviour().new_control().accept(StreamProtocol::new(BROKER_PROTOCOL)).unwrap();
    swarm.listen_on(loopback()).unwrap();
    let SwarmEvent::NewListenAddr { address, .. } = swarm.select_next_some().await else { panic!("it cannot listen") };
    let id = *swarm.local_peer_id();
    tokio::spawn(swarm.for_each(|_| async {}));
    (id, address, streams)
}

#[tokio::test]
async fn an_old_broker_that_is_dialled_is_refused_before_the_data_stream() {
    for role in [Role::Core, Role::Parent] {
        let (id, old, mut streams) = raw_listener().await;
        let node = start(if role == Role::Parent { plain().leaf([old]) } else { plain().peer(old) }).await;
        let (_, mut control) = within("a dial", streams.next()).await.unwrap();
        let frame = next_frame(&mut control, &mut FrameReader::new(Traffic::Control)).await;
        let Ok(ControlFrame::Hello(hello)) = ControlFrame::decode(&frame) else { panic!("{frame:?}") };
        let hello = of_release("0.1.5", role, Hello { broker: BrokerId::of_peer(&id.to_string()), ..hello });
        control.write_all(&encode_control(&ControlFrame::HelloAck(HelloAck { version: 2, hello }))).await.unwrap();
        control.flush().await.unwrap();

        let frames = frames_to_the_end(&mut control, Traffic::Control).await;
        let Ok(ControlFrame::HelloRefused(refused)) = ControlFrame::decode(&frames[0]) else { panic!("{frames:?}") };
        assert!(refused.code == RefusalCode::Version && refused.text.as_str().contains("0.1.5"), "{refused:?}");
        assert!(refusal_of(&node, id).await.link_queues.is_empty() && reports_an_old_broker(&node).await);
    }
}
