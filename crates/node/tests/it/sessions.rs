//! The lifetime of sessions: heartbeats, runtimes, shutdown and reconnection.

use crate::raw::{RawPeer, client_hello, encode_client};
use crate::support::{
    address, assert_delivers, client, event, fast_forward, filter, linked, linked_to, listening, start, take, until,
    within, without_peer_id,
};
use enroute_client::{Builder, Notice};
use enroute_node::Node;
use enroute_wire::{CLIENT_PROTOCOL, CLIENT_VERSIONS};
use std::time::Duration;

#[tokio::test]
async fn a_silent_client_is_disconnected_and_an_idle_one_is_not() {
    let node = listening().await;
    let idle = Builder::new(address(&node)).runtime(tokio::runtime::Handle::current()).reconnect(false);
    let idle = within("connect", idle.connect()).await.unwrap();
    let mut silent = RawPeer::connect(address(&node)).await;
    let _stream = silent.open(CLIENT_PROTOCOL, &encode_client(&[client_hello(CLIENT_VERSIONS)])).await;
    until(&node, "both clients", |status| status.clients.len() == 2).await;
    fast_forward(&node, Duration::from_secs(18)).await;
    until(&node, "the silent client's end", |status| status.clients.len() == 1).await;
    assert_delivers(&idle, &idle, 1).await;
}

/// The session, which also sends the heartbeats, keeps running while the runtime that created it stands still.
#[tokio::test]
async fn an_application_may_keep_its_own_thread_busy() {
    let node = listening().await;
    let address = address(&node);
    let application = tokio::task::spawn_blocking(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        (runtime.block_on(enroute_client::connect(address)).unwrap(), runtime)
    });
    let (client, stalled_runtime) = within("the application", application).await.unwrap();
    assert_delivers(&client, &client, 1).await;
    stalled_runtime.shutdown_background();
}

/// With two threads, the node may insert filters into the matcher in parallel with the core.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thousands_of_concurrent_subscriptions_are_active_when_acknowledged() {
    let node = listening().await;
    let client = client(&node).await;
    let subscribe = async |n: i64| client.subscribe(&n.to_string(), filter(&format!("n = {n}"))).await.unwrap();
    within("all answers", futures::future::join_all((0..5_000).map(subscribe))).await;
    for n in (0..=5_000).rev() {
        client.publish_nowait(event(n)).await.unwrap();
    }
    assert_eq!(take(&client, 5_000).await, Vec::from_iter((0..5_000).rev()));
}

#[tokio::test]
async fn a_session_runs_on_the_runtime_that_is_named() {
    let node = listening().await;
    let named = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let builder = Builder::new(address(&node)).runtime(named.handle().clone());
    let client = within("connect", builder.clone().connect()).await.unwrap();
    assert_delivers(&client, &client, 1).await;
    named.shutdown_background();
    until(&node, "its end", |status| status.clients.is_empty()).await;
    assert!(within("subscribe", client.subscribe("late", filter("TRUE"))).await.is_err());
    assert!(within("the last delivery", client.next()).await.is_none());
    let error = within("connect", builder.connect()).await.unwrap_err();
    assert!(error.to_string().contains("runtime"), "{error}");
}

#[tokio::test]
async fn a_shutdown_flushes_pending_publications() {
    let there = listening().await;
    let here = linked_to(&there).await;
    linked(&here, &[&there]).await;
    let subscriber = client(&there).await;
    within("subscribe", subscriber.subscribe("all", filter("TRUE"))).await.unwrap();
    let publisher = client(&here).await;
    for n in 0..2_000 {
        drop(within("room", publisher.publish_nowait(event(n))).await.unwrap());
    }
    within("shutdown", here.shutdown()).await;
    assert_eq!(take(&subscriber, 2_000).await, (0..2_000).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_changed_broker_identity_is_reported_or_accepted() {
    let node = listening().await;
    let (named, place) = (address(&node), without_peer_id(&address(&node)));
    let strict = within("connect", Builder::new(named).reconnect(true).connect()).await.unwrap();
    let easy = within("connect", Builder::new(place.clone()).reconnect(true).connect()).await.unwrap();
    within("shutdown", node.shutdown()).await;
    let other = start(Node::builder().listen(place)).await;
    while !matches!(within("the return", easy.next_notice()).await, Some(Notice::Reconnected { .. })) {}
    assert_eq!(easy.broker(), other.id());
    let told = async {
        while let Some(Notice::Disconnected { reason }) = strict.next_notice().await {
            if reason.contains("another broker") {
                return reason;
            }
        }
        panic!("it connects to a broker that it was not to");
    };
    let reason = within("the reason", told).await;
    assert!(reason.contains(&other.peer_id().to_string()), "{reason}");
}
