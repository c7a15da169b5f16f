//! Sessions that start before a broker is reachable.

use super::*;
use crate::ConnectionState;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Starts an offline session. It can connect once the returned flag is set.
pub(super) async fn start_offline(waiting: usize) -> (Client, Arc<AtomicBool>, Streams) {
    let (pipe, streams) = pipes();
    let is_up = Arc::new(AtomicBool::new(false));
    let there = Arc::clone(&is_up);
    let connect = move |_| {
        let unreachable = ClientError::Unreachable { address: "here".into(), reason: "no listener".into() };
        if there.load(Ordering::Relaxed) { pipe() } else { ready(Err(unreachable)) }
    };
    let settings = Settings { offline: true, waiting_publications: waiting, ..Settings::default() };
    let client = Client::start_remote(2, connect, Options::default(), settings).await.expect("no broker is needed");
    (client, is_up, streams)
}

fn numbered(number: i64) -> Event {
    Event::builder().attribute("n", number).build().unwrap()
}

/// Confirms the next request, and returns a short description of it.
async fn next_description(broker: &mut Broker) -> String {
    match broker.next_request().await {
        ClientFrame::Publish { request, event } => {
            broker.answer(request, 1, 1).await;
            Event::from_bytes(event, &Limits::default()).unwrap().to_json()
        }
        ClientFrame::Request { request, command } => {
            broker.send(&ServerFrame::Reply { request, reply: Reply::InForce { brokers: 0 } }).await;
            format!("{command:?}").split_once(", filter").unwrap().0.into()
        }
        frame => panic!("{frame:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn offline_requests_are_sent_on_the_first_connection() {
    let (client, is_up, mut streams) = start_offline(2).await;
    let mut connection = client.connection();
    let connecting = connection.wait_for(|status| status.last_error().is_some()).await.unwrap().clone();
    assert_eq!((connecting.state(), connecting.broker()), (ConnectionState::Connecting, None));
    assert_eq!(client.subscribe("a", Filter::always()).await, Ok(Subscribed::Partial { missing: vec![] }));
    assert_eq!(client.subscribe("b", Filter::always()).await, Ok(Subscribed::Partial { missing: vec![] }));
    assert_eq!(client.unsubscribe("a").await, Ok(()));
    let mut publications = Vec::new();
    for number in 1..=3 {
        publications.push(client.publish_nowait(numbered(number)).await.unwrap());
    }
    assert!(publications.remove(0).await.is_err(), "the oldest has to go");
    is_up.store(true, Ordering::Relaxed);
    let mut broker = Broker::accept(streams.recv().await.unwrap(), 4).await;
    let expected = [r#"Subscribe { name: "b""#, r#"{"n":2}"#, r#"{"n":3}"#];
    for expected in expected {
        assert_eq!(next_description(&mut broker).await, expected);
    }
    for publication in publications {
        assert_eq!(publication.await, Ok(receipt(1)));
    }
    let connected = client.connection().borrow().clone();
    assert_eq!((connected.state(), connected.broker()), (ConnectionState::Connected, Some(BrokerId(1))));
    assert_eq!((connected.unpublished(), connected.lost()), (1, 0));
    assert!(connected.last_error().is_some_and(|error| error.to_string().contains("no listener")));
    drop(client);
    while !matches!(broker.next().await, ClientFrame::Goodbye(_)) {}
    drop(broker);
    connection.wait_for(|status| status.state() == ConnectionState::Closed).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn closing_flushes_the_offline_buffer() {
    for says_so in [true, false] {
        let (client, is_up, mut streams) = start_offline(10).await;
        let publication = client.publish_nowait(numbered(1)).await.unwrap();
        let closing = tokio::spawn(async move {
            if says_so {
                client.close().await;
            }
        });
        tokio::task::yield_now().await;
        is_up.store(true, Ordering::Relaxed);
        let mut broker = Broker::accept(streams.recv().await.unwrap(), 4).await;
        assert_eq!(next_description(&mut broker).await, r#"{"n":1}"#);
        assert_eq!(publication.await, Ok(receipt(1)));
        while !matches!(broker.next().await, ClientFrame::Goodbye(_)) {}
        drop(broker);
        closing.await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_without_a_broker_can_be_closed() {
    let (client, _is_there, _streams) = start_offline(0).await;
    assert!(client.publish(numbered(1)).await.is_err(), "nothing may wait");
    assert_eq!(client.connection().borrow().unpublished(), 1);
    client.close().await;
    let (client, _is_there, _streams) = start_offline(1).await;
    let publication = client.publish_nowait(numbered(1)).await.unwrap();
    client.close().await;
    assert!(publication.await.is_err());
    assert!(client.connected().await.is_err());
}
