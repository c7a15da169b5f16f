//! Consumers as streams. `StreamExt` is in scope here, and must not change the meaning of inherent methods.

use super::*;
use enroute_types::Gap;
use futures::{Stream, StreamExt};

/// Cancels a wait for the next item, and another one after `produce` has made the item arrive. Then returns the item.
async fn next_after_cancelling<S: Stream + Send + Unpin>(stream: &mut S, produce: impl Future) -> S::Item {
    assert!(stream.next().now_or_never().is_none());
    let mut cancelled = stream.next();
    assert!((&mut cancelled).now_or_never().is_none());
    produce.await;
    // Time is paused, so this returns when the session's task has nothing left to do.
    let _ = tokio::time::timeout(Duration::from_secs(1), std::future::pending::<()>()).await;
    drop(cancelled);
    stream.next().now_or_never().flatten().expect("the item has arrived")
}

/// Checks that a stream is cancel safe, wakes its task, and ends with the session.
async fn check<S: Stream + Send + Unpin>(
    mut stream: S,
    mut broker: Broker,
    sequence: fn(&S::Item) -> u64,
    produce: impl AsyncFn(&mut Broker, u64),
) {
    let first = next_after_cancelling(&mut stream, produce(&mut broker, 1)).await;
    let (second, ()) = tokio::join!(stream.next(), produce(&mut broker, 2));
    assert_eq!((sequence(&first), second.as_ref().map(sequence)), (1, Some(2)));
    drop(broker);
    assert!(stream.next().await.is_none() && stream.next().await.is_none());
}

/// Like [`check`], for a consumer, whose last item says why it has ended.
async fn check_consumer(consumer: Consumer, broker: Broker, produce: impl AsyncFn(&mut Broker, u64)) {
    let messages = consumer.filter(|next| ready(!matches!(next, Err(ConsumerError::Ended(_)))));
    check(messages, broker, |it| it.as_ref().unwrap().id.sequence, produce).await;
}

#[tokio::test(start_paused = true)]
async fn acknowledging_consumers_are_streams() {
    let deliver = async |broker: &mut Broker, number| broker.deliver_at((1, number), number).await;
    let (client, mut broker, _) = start(Options::default(), 8).await;
    let durable = attach(everything(&client), &mut broker).await;
    check_consumer(durable, broker, deliver).await;

    let (client, mut broker, _) = start(Options::default(), 8).await;
    let shared = attach(everything(&client).shared(), &mut broker).await;
    check_consumer(shared, broker, deliver).await;

    let (client, mut broker, _) = start(Options::default(), 8).await;
    let member = subscribe(everything(&client).group("all"), &mut broker).await;
    check_consumer(member, broker, deliver).await;

    let (client, mut broker, _) = start(Options::default(), 8).await;
    let replay = subscribe(everything(&client).name("all").since(Duration::ZERO), &mut broker).await;
    check_consumer(replay, broker, deliver).await;
}

#[tokio::test(start_paused = true)]
async fn subscriptions_and_gaps_are_streams() {
    let deliver = async |broker: &mut Broker, number| broker.deliver(number, &["all"]).await;
    let (client, mut broker, _) = start(Options::default(), 8).await;
    let plain = subscribe(everything(&client).name("all"), &mut broker).await;
    check_consumer(plain, broker, deliver).await;

    let (client, broker, _) = start(Options::default(), 8).await;
    check(client.event_stream(), broker, |it| it.id.sequence, deliver).await;

    let (client, broker, _) = start(Options::default(), 8).await;
    let gap = |number| ServerFrame::Gap(Gap::unreachable(receipt(number).id));
    check(client.gap_stream(), broker, |it| it.after.sequence, async |broker, n| broker.send(&gap(n)).await).await;
}

#[tokio::test(start_paused = true)]
async fn replies_and_notices_are_streams() {
    let (client, mut broker, _) = start(Options::default(), 8).await;
    let (replies, token) = tokio::join!(client.request_all(event()), broker.next_request_token());
    let (mut replies, mut notices, reply) = (replies.unwrap(), client.notice_stream(), event());
    assert_eq!(next_after_cancelling(&mut replies, broker.reply_to(token, reply.as_bytes())).await, Ok(event()));
    broker.reply_to(token, reply.as_bytes()).await;
    assert_eq!(replies.next().await, Ok(Some(event())), "the inherent method keeps its type");
    let notice = next_after_cancelling(&mut notices, async { drop(broker) }).await;
    assert!(matches!((notice, notices.next().await), (Notice::Disconnected { .. }, None)));
    assert!(matches!(replies.collect::<Vec<_>>().await[..], [Err(ClientError::Disconnected { .. })]));
}

#[tokio::test(start_paused = true)]
async fn competing_readers_are_all_woken_even_beside_an_idle_stream() {
    let (client, mut broker, _) = start(Options::default(), 8).await;
    for has_idle_stream in [false, true] {
        let mut stream = has_idle_stream.then(|| client.event_stream());
        assert!(stream.as_mut().and_then(|stream| stream.next().now_or_never()).is_none());
        let readers = [client.clone(), client.clone()].map(|client| tokio::spawn(async move { client.next().await }));
        tokio::task::yield_now().await;
        for sequence in [1, 2] {
            broker.deliver(sequence, &[]).await;
        }
        let all = tokio::time::timeout(Duration::from_secs(1), futures::future::join_all(readers)).await;
        assert!(all.expect("no reader is left waiting").into_iter().all(|read| read.unwrap().is_some()));
    }
}

/// These types have been released as unwind safe.
const _: fn(&Publication, &crate::PendingPublications) = |a, b| drop(std::panic::catch_unwind(|| (a, b)));
