//! A real node on the state machine.

use super::*;
use enroute_node::{Event, Mode, Node, PeerId, REVOCATION, Settings, revoke};
use futures::FutureExt;

pub(super) async fn start(rig: &Rig, settings: Settings) -> (Node, CancellationToken) {
    let halt = CancellationToken::new();
    let storage = rig.begin_with(NOW, halt.clone()).await;
    (Node::builder().keypair(key()).settings(settings).start_replicated(storage).await.unwrap(), halt)
}

#[tokio::test(start_paused = true)]
async fn a_node_can_be_halted_and_started_many_times_without_leaving_tasks() {
    let rig = Rig::new(1);
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let before = tasks();
    for tenure in 0..6 {
        let (node, halt) = start(&rig, Settings::default()).await;
        let client = node.client().await.unwrap();
        let event = Event::builder().attribute("n", tenure).build().unwrap();
        client.publish_as(Mode::Durable, event).await.unwrap();
        if tenure % 2 == 0 {
            let started = tokio::time::Instant::now();
            halt.cancel();
            node.stopped().await;
            assert!(started.elapsed() < Duration::from_millis(100) && node.failure().is_none());
        } else {
            node.shutdown().await;
            assert!(halt.is_cancelled(), "the node waits until its last batch is applied");
        }
    }
    pass(Duration::from_secs(60)).await;
    assert_eq!(tasks(), before);
    let mut tenures: Vec<u64> = rig.machine.read_all().await.iter().map(|(at, _)| at.incarnation - NOW).collect();
    tenures.dedup();
    assert_eq!(tenures, [0, 1, 2, 3, 4, 5]);
}

#[tokio::test(start_paused = true)]
async fn a_revocation_is_acknowledged_only_when_it_is_replicated() {
    let (rig, network) = (Rig::new(1), Keypair::generate_ed25519());
    let mut settings = Settings::default();
    settings.network = Some(network.public().to_peer_id().to_string());
    let (node, halt) = start(&rig, settings).await;
    let (client, peers) = (node.client().await.unwrap(), [PeerId::random(), PeerId::random()]);
    let revocation = |peer| Event::builder().attribute(REVOCATION, revoke(&network, peer, 1).unwrap()).build().unwrap();
    client.publish(revocation(peers[0])).await.unwrap();
    rig.expect([Fate::Hang]);
    let mut second = Box::pin(client.publish(revocation(peers[1])));
    assert!(tokio::time::timeout(Duration::from_millis(500), &mut second).await.is_err());
    rig.expect([Fate::Hang]);
    halt.cancel();
    node.stopped().await;
    assert!(!matches!(second.now_or_never(), Some(Ok(_))));
    rig.script.lock().fates.clear();

    // The successor also stays in its network, although its settings do not name one.
    let (successor, _halt) = start(&rig, Settings::default()).await;
    let revoked: Vec<_> = successor.revocations().into_iter().map(|revocation| revocation.peer).collect();
    assert_eq!(revoked, [peers[0].to_string()]);
}

#[tokio::test(start_paused = true)]
async fn a_successor_recovers_a_long_segment_without_holding_it_in_memory() {
    let rig = Rig::new(1);
    let (node, _halt) = start(&rig, Settings::default()).await;
    let client = node.client().await.unwrap();
    for _ in 0..12 {
        client.publish_as(Mode::Durable, Event::builder().payload(vec![7; 500_000]).build().unwrap()).await.unwrap();
    }
    drop(client.consumer("a = 1".parse().unwrap()).durable("last").await.unwrap());
    node.shutdown().await;

    let storage = rig.begin(NOW).await;
    assert!(storage.recovered.entries.iter().map(|entry| entry.bytes.len()).sum::<usize>() < 3_000_000);
    let successor = Node::builder().keypair(key()).start_replicated(storage).await.unwrap();
    assert_eq!(successor.status().await.unwrap().broker.durable.subscriptions.len(), 1);
}
