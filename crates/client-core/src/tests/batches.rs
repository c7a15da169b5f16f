//! Batched publications.

use super::*;
use enroute_types::Mode;

/// Mostly short events, enough to fill several batches.
fn numbered(number: usize) -> Event {
    let payload = vec![7; if number % 50 == 49 { 2_000 } else { number * 37 % 900 }];
    Event::builder().attribute("n", number as i64).payload(payload).build().unwrap()
}

async fn publish_numbered(client: &Client, count: usize) -> Vec<Publication> {
    let mut publications = Vec::new();
    for number in 0..count {
        let mode = if number % 70 == 69 { Mode::Reliable } else { Mode::BestEffort };
        publications.push(client.publish_as_nowait(mode, numbered(number)).await.unwrap());
    }
    publications
}

/// Expects the publication of this event next, and returns its request number.
async fn expect(broker: &mut Broker, number: usize) -> RequestId {
    loop {
        let (request, event, is_reliable) = match broker.next().await {
            ClientFrame::Publish { request, event } => (request, event, false),
            ClientFrame::PublishAs { request, event, .. } => (request, event, true),
            _ => continue,
        };
        assert_eq!((&event, is_reliable), (numbered(number).as_bytes(), number % 70 == 69), "{number}");
        return request;
    }
}

#[tokio::test]
async fn batched_events_keep_their_order_and_receipts_in_a_small_window() {
    let (client, mut broker, _streams) = start(Options::default(), 6).await;
    let publications = publish_numbered(&client, 300).await;
    for first in (0..300).step_by(6) {
        let mut requests = Vec::new();
        for number in first..first + 6 {
            requests.push(expect(&mut broker, number).await);
        }
        // Some receipts overtake older ones.
        for (place, count) in [(2, 1), (0, 2), (3, 3)] {
            broker.answer(requests[place], count, (first + place) as u64).await;
        }
    }
    for (number, publication) in (0..).zip(publications) {
        assert_eq!(publication.await, Ok(receipt(number)));
    }
}

#[tokio::test(start_paused = true)]
async fn the_rest_of_a_batch_waits_for_the_next_connection() {
    let (client, is_up, mut streams) = offline::start_offline(1_000).await;
    is_up.store(true, std::sync::atomic::Ordering::Relaxed);
    let mut broker = Broker::accept(streams.recv().await.unwrap(), 20).await;
    client.connected().await.unwrap();
    let mut publications = publish_numbered(&client, 100).await.into_iter();
    for number in 0..20 {
        expect(&mut broker, number).await;
    }
    drop(broker);
    for publication in publications.by_ref().take(20) {
        assert!(publication.await.is_err(), "it may have arrived");
    }
    let mut broker = Broker::accept(streams.recv().await.unwrap(), 20).await;
    for (number, publication) in (20..).zip(publications) {
        let request = expect(&mut broker, number).await;
        broker.answer(request, 1, number as u64).await;
        assert_eq!(publication.await, Ok(receipt(number as u64)));
    }
}

#[tokio::test]
async fn a_whole_batch_fails_when_the_session_ends() {
    let (client, mut broker, _streams) = start(Options::default(), 20).await;
    let publications = publish_numbered(&client, 100).await;
    expect(&mut broker, 0).await;
    drop(broker);
    for publication in publications {
        assert!(matches!(publication.await, Err(ClientError::Disconnected { .. })));
    }
}
