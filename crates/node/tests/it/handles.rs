//! Deliveries that list their subscriptions by handle.

use crate::raw::{RawPeer, client_hello, encode_client, next_frame};
use crate::support::{address, client, configured, event, filter, listening, number, stalled, until, within};
use enroute_node::{NodeConfig, SlowSubscriber};
use enroute_types::{Command, RequestId};
use enroute_wire::{CLIENT_PROTOCOL, CLIENT_VERSIONS, ClientFrame, FrameReader, HandleDelivery, Kind, Traffic};

/// Each subscription takes the handle of its predecessor, whose deliveries are still queued or have been dropped.
#[tokio::test]
async fn names_stay_exact_while_handles_are_reused_and_deliveries_are_dropped() {
    const EVENTS: i64 = 50;
    let name = |n: i64| format!("from {}", n / 3 * 3);
    let policies = [SlowSubscriber::DropOldest, SlowSubscriber::DropNewest];
    // The events that the publisher also receives wait in the queue without being encoded.
    for (policy, shared) in
        policies.into_iter().flat_map(|it| ["n < 0", "TRUE", "n = 8 OR n > 44"].map(|shared| (it, shared)))
    {
        let node = configured(NodeConfig { client_queue_events: 10, ..NodeConfig::default() }).await;
        let (slow, publisher) = (stalled(&node, policy).await, client(&node).await);
        within("subscribe", publisher.subscribe("shared", filter(shared))).await.unwrap();
        for n in 0..EVENTS {
            if n % 3 == 0 {
                if n > 0 {
                    within("unsubscribe", slow.unsubscribe(&name(n - 1))).await.unwrap();
                }
                within("subscribe", slow.subscribe(&name(n), filter("TRUE"))).await.unwrap();
            }
            within("publish", publisher.publish(event(n))).await.unwrap();
        }
        let status = until(&node, "drops", |status| status.clients.iter().any(|client| client.dropped > 0)).await;
        let kept = EVENTS as u64 - status.clients.iter().map(|client| client.dropped).sum::<u64>();
        let check_next = async || {
            let delivery = within("a delivery", slow.next()).await.unwrap();
            let n = number(&delivery.event);
            assert_eq!(delivery.subscriptions[..], ["all".into(), name(n).into()], "{policy:?}, event {n}");
            n
        };
        for _ in 0..kept {
            check_next().await;
        }
        // With `DropNewest`, this is the first delivery of the last subscription that is not dropped.
        within("publish", publisher.publish(event(EVENTS))).await.unwrap();
        assert_eq!(check_next().await, EVENTS);
    }
}

#[tokio::test]
async fn a_delivery_for_several_subscriptions_defines_their_handles() {
    let node = listening().await;
    let subscribe = |request, name: &str| ClientFrame::Request {
        request: RequestId(request),
        command: Command::Subscribe { name: name.into(), filter: filter("TRUE") },
    };
    let frames = [
        client_hello(CLIENT_VERSIONS),
        ClientFrame::Credit { deliveries: 1 },
        subscribe(1, "b"),
        subscribe(2, "a"),
        ClientFrame::Publish { request: RequestId(3), event: event(1).as_bytes().clone() },
    ];
    let mut peer = RawPeer::connect(address(&node)).await;
    let mut stream = peer.open(CLIENT_PROTOCOL, &encode_client(&frames)).await;
    let mut reader = FrameReader::new(Traffic::ToClient);
    let frame = loop {
        let frame = next_frame(&mut stream, &mut reader).await;
        if frame.kind == Kind::Delivery {
            break frame;
        }
    };
    let mut definitions = HandleDelivery::decode(&frame).unwrap().unwrap().definitions;
    definitions.sort();
    assert_eq!(definitions, [(0, "b".into()), (1, "a".into())]);
}
