//! Idempotent producers across reconnections.

use super::*;
use enroute_types::{Command, ProducerClaim, ProducerInfo, Purpose, Reply, chain_digest};
use enroute_wire::{ClientFrame, ServerFrame};

const TOKEN: Position = Position { incarnation: 1, number: 3 };

fn stored(last: u64, digest: Option<u64>) -> ProducerInfo {
    let mut info = ProducerInfo::default();
    (info.last, info.digest) = (last, digest);
    info
}

fn taken_over() -> Refusal {
    Refusal::TakenOver { name: "meter".into() }
}

impl Broker {
    async fn next_numbered(&mut self) -> (RequestId, u64) {
        match self.next_request().await {
            ClientFrame::PublishAs { request, purpose: Purpose::Numbered(number), .. } => (request, number),
            frame => panic!("{frame:?}"),
        }
    }

    async fn describe(&mut self, stored: ProducerInfo) {
        let (request, Command::DescribeProducer { .. }) = self.next_command().await else { panic!("no lookup") };
        self.send(&ServerFrame::Reply { request, reply: Reply::Producer(Some(stored)) }).await;
    }

    /// Grants a claim, and returns the token that the client has presented.
    async fn grant(&mut self, stored: ProducerInfo) -> Option<Position> {
        let (request, Command::ClaimProducer { token, .. }) = self.next_command().await else { panic!("no claim") };
        let mut granted = Box::<ProducerClaim>::default();
        (granted.token, granted.stored) = (Some(TOKEN), stored);
        self.send(&ServerFrame::Reply { request, reply: Reply::ProducerClaim(granted) }).await;
        token
    }

    async fn refuse_claim(&mut self, refusal: Refusal) {
        let (request, Command::ClaimProducer { .. }) = self.next_command().await else { panic!("no claim") };
        self.send(&ServerFrame::Reply { request, reply: Reply::Refused(refusal) }).await;
    }

    /// Checks that the client has sent nothing further, and still publishes plain events.
    async fn expect_silence(&mut self, client: &Client) {
        drop(client.publish_nowait(event()).await.unwrap());
        self.next_publication().await;
    }

    async fn reconnect(self, streams: &mut Streams) -> Broker {
        drop(self);
        Broker::accept(streams.recv().await.unwrap(), 4).await
    }
}

#[tokio::test(start_paused = true)]
async fn numbered_events_are_published_again_in_order_until_they_are_answered() {
    let (client, mut broker, mut streams) = start(reconnecting(), 2).await;
    let mut publisher = tokio::join!(client.publisher("meter"), broker.grant(stored(7, None))).0.unwrap();
    assert_eq!(publisher.last(), 7);
    let mut publications = Vec::new();
    for _ in 0..4 {
        publications.push(publisher.publish_nowait(event()).await.unwrap());
    }
    let (request, number) = broker.next_numbered().await;
    assert_eq!(number, 8);
    broker.answer(request, 1, 1).await;
    assert_eq!(publications.remove(0).await, Ok(receipt(1)));
    assert_eq!(broker.next_numbered().await.1, 9);
    drop(broker);
    let mut broker = Broker::accept(streams.recv().await.unwrap(), 2).await;
    broker.describe(stored(9, None)).await;
    assert_eq!(broker.grant(stored(9, None)).await, Some(TOKEN));
    for (expected, publication) in (9..).zip(publications) {
        let (request, number) = broker.next_numbered().await;
        assert_eq!(number, expected);
        broker.answer(request, 1, number).await;
        assert_eq!(publication.await, Ok(receipt(number)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_producer_that_was_refused_never_claims_again() {
    for is_connected in [true, false] {
        let (client, mut broker, mut streams) = start(reconnecting(), 4).await;
        let mut publisher = tokio::join!(client.publisher("meter"), broker.grant(stored(0, None))).0.unwrap();
        let publication = publisher.publish_nowait(event()).await.unwrap();
        let (request, _) = broker.next_numbered().await;
        if is_connected {
            broker.send(&ServerFrame::Reply { request, reply: Reply::Refused(taken_over()) }).await;
        } else {
            broker = broker.reconnect(&mut streams).await;
            broker.describe(stored(0, None)).await;
            broker.refuse_claim(taken_over()).await;
        }
        assert_eq!(publication.await, Err(taken_over().into()));
        let mut broker = broker.reconnect(&mut streams).await;
        assert_eq!(publisher.publish(event()).await, Err(taken_over().into()));
        broker.expect_silence(&client).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_claim_is_restored_only_at_a_broker_without_foreign_events() {
    let own = chain_digest(5, event().as_bytes());
    for (last, digest, is_own) in [(7, 5, true), (8, own, true), (7, 6, false), (8, 6, false), (9, own, false)] {
        let (client, mut broker, mut streams) = start(reconnecting(), 4).await;
        let claimed = tokio::join!(client.publisher("meter"), broker.grant(stored(7, Some(5))));
        let publication = claimed.0.unwrap().publish_nowait(event()).await.unwrap();
        broker.next_numbered().await;
        let mut broker = broker.reconnect(&mut streams).await;
        broker.describe(stored(last, Some(digest))).await;
        if is_own {
            broker.grant(stored(last, Some(digest))).await;
            assert_eq!(broker.next_numbered().await.1, 8);
        } else {
            assert_eq!(publication.await, Err(taken_over().into()));
            broker.expect_silence(&client).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_without_a_digest_must_not_have_more_events_than_were_sent() {
    let (client, mut broker, mut streams) = start(reconnecting(), 4).await;
    let mut publisher = tokio::join!(client.publisher("meter"), broker.grant(stored(7, None))).0.unwrap();
    let mut broker = broker.reconnect(&mut streams).await;
    assert_eq!(tokio::join!(publisher.publish(event()), broker.describe(stored(8, None))).0, Err(taken_over().into()));
    broker.expect_silence(&client).await;
}

#[tokio::test(start_paused = true)]
async fn a_failover_does_not_continue_after_foreign_events() {
    let (client, mut broker, mut streams) = start(reconnecting(), 4).await;
    let mut publisher = tokio::join!(client.publisher("meter"), broker.grant(stored(7, None))).0.unwrap();
    publisher.allow_failover();
    let publication = publisher.publish_nowait(event()).await.unwrap();
    broker.next_numbered().await;
    drop(broker);
    let mut other = Broker::accept_as(BrokerId(2), streams.recv().await.unwrap(), 4).await;
    other.describe(stored(8, None)).await;
    assert_eq!(publication.await, Err(taken_over().into()));
}

#[tokio::test(start_paused = true)]
async fn a_second_producer_replaces_the_first_only_when_its_claim_is_granted() {
    let (client, mut broker, mut streams) = start(reconnecting(), 4).await;
    let mut first = tokio::join!(client.publisher("meter"), broker.grant(stored(0, None))).0.unwrap();
    let cut = async {
        broker.next_command().await;
        broker.expect_silence(&client).await;
        broker.reconnect(&mut streams).await
    };
    let (second, mut broker) = tokio::join!(client.publisher("other"), cut);
    assert!(matches!(second, Err(ClientError::Disconnected { .. })));
    let _unanswered = first.publish_nowait(event()).await.unwrap();
    broker.describe(stored(0, None)).await;
    assert_eq!(broker.grant(stored(0, None)).await, Some(TOKEN));
    assert_eq!(broker.next_numbered().await.1, 1);

    let second = client.publisher("other");
    let (second, racing, token) = tokio::join!(second, first.publish(event()), broker.grant(stored(5, None)));
    assert_eq!((second.unwrap().last(), racing, token), (5, Err(taken_over().into()), None));
    broker.expect_silence(&client).await;
}
