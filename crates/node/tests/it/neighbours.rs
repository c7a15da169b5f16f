//! Nodes that choose their own neighbours. `enroute-cli` tests this with processes and crashes.

use crate::support::{
    address, assert_delivers, client, configured, directory, linked_to, listening, loopback, start, unresponsive,
    until, within,
};
use enroute_node::{LinkReason, Node, NodeConfig};
use enroute_testkit::TempDir;

/// Starts a node with at most one configured peer.
async fn member(min_links: usize, max_links: usize, peer: Option<&Node>) -> Node {
    let peers = peer.map(address).into_iter().collect();
    let config = NodeConfig { min_links, max_links, peers, listen: vec![loopback()], ..NodeConfig::default() };
    start(Node::builder().config(config)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_know_one_address_link_up_within_their_bounds() {
    let hub = member(2, 3, None).await;
    let mut nodes = vec![];
    for _ in 0..6 {
        nodes.push(member(2, 3, Some(&hub)).await);
    }
    nodes.push(hub);
    let all_well = async {
        loop {
            let mut well = 0;
            for node in &nodes {
                let status = node.status().await.unwrap().broker;
                let reachable = status.brokers.iter().filter(|broker| broker.reachable).count();
                let links = status.links.iter().filter(|link| link.in_sync).count();
                well += usize::from(reachable == nodes.len() && links >= 2 && status.links.len() <= 3);
            }
            if well == nodes.len() {
                return;
            }
            tokio::task::yield_now().await;
        }
    };
    within("a mesh within bounds", all_well).await;
    let status = nodes[0].status().await.unwrap();
    assert_eq!(status.peers.len(), 1, "{:?}", status.peers);
    let chosen = |reason| matches!(reason, LinkReason::Chosen | LinkReason::ChosenFar);
    let mut reasons = Vec::new();
    for node in &nodes {
        reasons.extend(node.status().await.unwrap().link_queues.iter().map(|queue| queue.reason));
    }
    assert!(reasons.iter().any(|reason| chosen(*reason)), "{reasons:?}");
    assert!(reasons.contains(&LinkReason::Accepted), "{reasons:?}");
    assert_delivers(&client(&nodes[0]).await, &client(&nodes[5]).await, 1).await;
}

#[tokio::test]
async fn without_a_mesh_there_are_only_the_links_that_were_named() {
    let middle = listening().await;

    let (left, right) = (linked_to(&middle).await, linked_to(&middle).await);
    let all =
        |node| until(node, "all three", |status| status.broker.brokers.iter().filter(|it| it.reachable).count() == 3);
    let (of_left, of_right) = (all(&left).await, all(&right).await);
    assert_eq!((of_left.broker.links.len(), of_right.broker.links.len()), (1, 1));
    assert_eq!((of_left.link_queues[0].reason, of_left.members.len()), (LinkReason::Configured, 0));
}

#[tokio::test]
async fn announced_addresses_propagate_and_round_trips_are_measured() {
    let (_listener, announced) = unresponsive();
    let config = NodeConfig { announce: vec![announced.clone()], ..NodeConfig::default() };
    let node = configured(config).await;
    let other = member(3, 8, Some(&node)).await;
    let expected = format!("{announced}/p2p/{}", node.peer_id());
    until(&other, "the address", |status| {
        let entry = status.broker.brokers.iter().find(|broker| broker.id == node.id().to_string());
        entry.is_some_and(|broker| broker.addresses == [&*expected])
    })
    .await;
    for end in [&node, &other] {
        until(end, "a round trip", |status| status.broker.links.iter().any(|link| link.round_trip_us.is_some())).await;
    }
}

#[tokio::test]
async fn a_damaged_file_of_members_does_no_harm() {
    let data_dir = directory("damaged-members");
    std::fs::create_dir_all(&data_dir).unwrap();
    std::fs::write(data_dir.join("members"), b"\xff\x00 nonsense\n/ip4/127.0.0.1/tcp/1\n").unwrap();
    let node = start(Node::builder().listen(loopback()).data_dir(&data_dir)).await;
    let other = member(3, 8, Some(&node)).await;
    let status = until(&node, "a member", |status| !status.members.is_empty()).await;
    assert_eq!(status.members[0].peer_id, other.peer_id().to_string());
    within("the file", async {
        while !std::fs::read_to_string(data_dir.join("members"))
            .is_ok_and(|it| it.contains(&other.peer_id().to_string()))
        {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

async fn has_problem(node: &Node, kind: &str) -> bool {
    node.status_ext().await.unwrap().problems.iter().any(|problem| problem.kind == kind)
}

/// A data directory that remembers a broker, and has stored that one as its peer.
async fn directory_that_knows(other: &Node, name: &str) -> TempDir {
    let dir = TempDir::new(name);
    let node = start(Node::builder().listen(loopback()).data_dir(&*dir).peer(address(other))).await;
    until(&node, "a member", |_| dir.join("members").exists()).await;
    node.shutdown().await;
    dir
}

#[tokio::test]
async fn a_restored_backup_dials_nobody_and_has_a_problem_until_it_has_a_link() {
    let other = listening().await;
    let original = directory_that_knows(&other, "original").await;
    let copy = TempDir::new("restored");
    enroute_node::backup(&*original, copy.join("data")).unwrap();
    let restored = || Node::builder().listen(loopback()).data_dir(copy.join("data"));
    for _ in 0..2 {
        let node = start(restored()).await;
        assert!(node.status().await.unwrap().members.is_empty() && has_problem(&node, "not_rejoined").await);
        node.shutdown().await;
    }

    let alone = start(restored().mesh(false)).await;
    assert!(!has_problem(&alone, "not_rejoined").await);
    alone.shutdown().await;

    let node = start(restored().peer(address(&other))).await;
    let has_lines = |name: &str| std::fs::metadata(copy.join("data").join(name)).unwrap().len() > 0;
    until(&node, "the files", |_| has_lines("members") && !has_lines("members.discarded")).await;
    assert!(!has_problem(&node, "not_rejoined").await);
    node.shutdown().await;
    let node = start(restored()).await;
    within("the remembered broker", node.joined(1)).await.unwrap();
}

#[tokio::test]
async fn the_backup_of_a_lone_broker_asks_for_no_peer() {
    let scratch = TempDir::new("lone");
    start(Node::builder().data_dir(scratch.join("data"))).await.shutdown().await;
    enroute_node::backup(scratch.join("data"), scratch.join("copy")).unwrap();
    assert!(!has_problem(&start(Node::builder().data_dir(scratch.join("copy"))).await, "not_rejoined").await);
}

#[tokio::test]
async fn a_broker_that_starts_with_another_peer_forgets_its_network() {
    let (first, second) = (listening().await, listening().await);
    let dir = directory_that_knows(&first, "moved").await;
    let moved = start(Node::builder().listen(loopback()).data_dir(&*dir).peer(address(&second))).await;
    let members = until(&moved, "a member", |status| !status.members.is_empty()).await.members;
    assert_eq!(Vec::from_iter(members.into_iter().map(|it| it.peer_id)), [second.peer_id().to_string()]);
}
