//! Invalid input from untrusted peers ends their connection with a reason, and the node keeps working.

use crate::raw::{
    RawPeer, client_hello, encode_client, encode_control, frames_to_the_end, goodbyes, hello_of, link_in, refused_hello,
};
use crate::support::{
    address, assert_delivers, client, configured, fast_forward, linked, linked_to, listening, refusal_of, until,
};
use enroute_node::NodeConfig;
use enroute_types::{BrokerId, RequestId};
use enroute_wire::{
    BROKER_PROTOCOL, BROKER_VERSIONS, CLIENT_PROTOCOL, CLIENT_VERSIONS, ClientFrame, ControlFrame, EVENT_PROTOCOL,
    Goodbye, Hello, RefusalCode, ServerFrame, Traffic, VersionRange,
};
use futures::AsyncWriteExt;
use std::time::Duration;

/// Reproducible random bytes.
fn garbage(seed: u64) -> Vec<u8> {
    let mut random = enroute_testkit::Random(seed);
    (0..4_096).map(|_| random.below(256) as u8).collect()
}

#[tokio::test]
async fn garbage_instead_of_a_hello() {
    let node = listening().await;
    for protocol in [BROKER_PROTOCOL, EVENT_PROTOCOL, CLIENT_PROTOCOL] {
        for seed in 0..10 {
            let mut peer = RawPeer::connect(address(&node)).await;
            let mut stream = peer.open(protocol, &garbage(seed)).await;
            let traffic = if protocol == CLIENT_PROTOCOL { Traffic::ToClient } else { Traffic::Control };
            let frames = frames_to_the_end(&mut stream, traffic).await;
            assert!(frames.len() <= 1, "{frames:?}");
            refusal_of(&node, peer.id).await;
        }
    }
    assert_delivers(&client(&node).await, &client(&node).await, 1).await;
}

#[tokio::test]
async fn garbage_on_the_streams_of_a_link() {
    let node = listening().await;
    let neighbour = linked_to(&node).await;
    for on_control in [true, false] {
        let mut peer = RawPeer::connect(address(&node)).await;
        let (mut control, mut data) = link_in(&mut peer, BROKER_VERSIONS).await;
        let broken = if on_control { &mut control } else { &mut data };
        let _ = broken.write_all(&garbage(7)).await;
        let _ = broken.flush().await;
        let goodbyes = goodbyes(&mut control).await;
        assert!(matches!(goodbyes[..], [Goodbye::Unreadable(_)]), "{goodbyes:?}");
        refusal_of(&node, peer.id).await;
        // The peer keeps its streams open, so the link ends only when draining times out.
        fast_forward(&node, Duration::from_secs(3)).await;
        linked(&node, &[&neighbour]).await;
    }
    assert_delivers(&client(&node).await, &client(&neighbour).await, 1).await;
}

#[tokio::test]
async fn garbage_from_a_client() {
    let node = listening().await;
    let bad_event = encode_client(&[ClientFrame::Publish { request: RequestId(1), event: vec![9; 50].into() }]);
    for bytes in [garbage(3), bad_event.to_vec()] {
        let mut peer = RawPeer::connect(address(&node)).await;
        let hello = encode_client(&[client_hello(CLIENT_VERSIONS)]);
        let mut stream = peer.open(CLIENT_PROTOCOL, &[&hello[..], &bytes].concat()).await;
        let frames = frames_to_the_end(&mut stream, Traffic::ToClient).await;
        let last = ServerFrame::decode(frames.last().expect("a hello and a goodbye").clone()).unwrap();
        assert!(matches!(last, ServerFrame::Goodbye(Goodbye::Unreadable(_))), "{last:?}");
        until(&node, "its end", |status| status.clients.is_empty() && !status.refused.is_empty()).await;
    }
    assert_delivers(&client(&node).await, &client(&node).await, 1).await;
}

#[tokio::test]
async fn an_unknown_version_is_refused_and_both_ranges_are_named() {
    let node = listening().await;
    let newer = VersionRange { min: 98, max: 99 };
    let mut peer = RawPeer::connect(address(&node)).await;
    let hello = hello_of(&peer, newer);
    let refused = refused_hello(&mut peer, hello).await;
    let text = refused.text.as_str();
    assert!(refused.code == RefusalCode::Version && text.contains("98 to 99") && text.contains("2 to 3"), "{text}");

    let mut stream = peer.open(CLIENT_PROTOCOL, &encode_client(&[client_hello(newer)])).await;
    let frames = frames_to_the_end(&mut stream, Traffic::ToClient).await;
    let ServerFrame::HelloRefused(refused) = ServerFrame::decode(frames[0].clone()).unwrap() else {
        panic!("{frames:?}")
    };
    assert_eq!(refused.code, RefusalCode::Version);
    // The two protocols have different versions, so the reasons differ.
    let status = until(&node, "both refusals", |status| status.refused.len() == 2).await;
    assert!(status.refused.iter().all(|refused| refused.reason.contains("98 to 99")), "{:?}", status.refused);
}

#[tokio::test]
async fn an_old_client_is_refused_and_both_sides_learn_the_remedy() {
    let node = listening().await;
    let mut peer = RawPeer::connect(address(&node)).await;
    let hello = client_hello(VersionRange { min: 1, max: CLIENT_VERSIONS.min - 1 });
    let mut stream = peer.open(CLIENT_PROTOCOL, &encode_client(&[hello])).await;
    let frames = frames_to_the_end(&mut stream, Traffic::ToClient).await;
    let Ok(ServerFrame::HelloRefused(refused)) = ServerFrame::decode(frames[0].clone()) else { panic!("{frames:?}") };
    let text = refused.text.as_str();
    assert_eq!(refused.code, RefusalCode::Version);
    assert!(text.contains("(a test) is too old") && text.contains("upgrade it"), "{text}");
    let status = refusal_of(&node, peer.id).await;
    assert_eq!((&*status.refused[0].reason, status.clients.len()), (text, 0));
}

#[tokio::test]
async fn a_broker_cannot_call_itself_by_another_name() {
    let node = listening().await;
    let mut peer = RawPeer::connect(address(&node)).await;
    let hello = Hello { broker: BrokerId(7), dialled_by: BrokerId(7), ..hello_of(&peer, BROKER_VERSIONS) };
    let refused = refused_hello(&mut peer, hello).await;
    assert!(refused.text.as_str().contains("claims the broker id"), "{}", refused.text);
}

#[tokio::test]
async fn a_silent_neighbour_is_disconnected() {
    let config = NodeConfig { keep_alive_ms: 50, ..NodeConfig::default() };
    let node = configured(config).await;
    let mut peer = RawPeer::connect(address(&node)).await;
    let _streams = link_in(&mut peer, BROKER_VERSIONS).await;
    // The link may come and go between two polls.
    until(&node, "the link's end", |status| status.past_neighbours.len() == 1 && status.broker.links.is_empty()).await;
}

#[tokio::test]
async fn quiet_links_stay() {
    let a = listening().await;
    let b = linked_to(&a).await;
    let before = linked(&a, &[&b]).await.link_queues.remove(0);
    fast_forward(&a, 30 * Duration::from_millis(NodeConfig::default().keep_alive_ms)).await;
    let after = a.status().await.unwrap().link_queues.remove(0);
    assert_eq!(after.link, before.link, "the same link as before");
    let heartbeats = 20 * encode_control(&ControlFrame::KeepAlive).len() as u64;
    assert!(after.control_bytes_received >= before.control_bytes_received + heartbeats, "{after:?}");
}

#[tokio::test]
async fn unread_status_replies_do_not_affect_other_clients() {
    let node = listening().await;
    let mut peer = RawPeer::connect(address(&node)).await;
    let requests = (0..5_000).map(|request| ClientFrame::StatusRequest { request: RequestId(request) });
    let frames = Vec::from_iter([client_hello(CLIENT_VERSIONS)].into_iter().chain(requests));
    let _deaf = peer.open(CLIENT_PROTOCOL, &encode_client(&frames)).await;
    until(&node, "the client", |status| status.clients.len() == 1).await;
    assert_delivers(&client(&node).await, &client(&node).await, 1).await;
}
