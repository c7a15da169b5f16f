//! Queue groups and request-reply.

use super::*;
use crate::RequestError;
use enroute_types::Purpose;

impl Broker {
    /// Confirms the next request, and returns its token.
    pub(super) async fn next_request_token(&mut self) -> u64 {
        let frame = self.next_request().await;
        let ClientFrame::PublishAs { request, purpose: Purpose::Request(token), .. } = frame else {
            panic!("{frame:?}")
        };
        self.answer(request, 1, 1).await;
        token
    }

    pub(super) async fn reply_to(&mut self, token: u64, event: &[u8]) {
        let to = EventId::of_request(BrokerId(1), token);
        self.send(&ServerFrame::Answer { to, event: event.to_vec().into() }).await;
    }
}

#[tokio::test]
async fn a_member_keeps_the_events_that_it_has_read_and_leaves_the_rest_to_others() {
    let (client, mut broker, _streams) = start(Options::default(), 8).await;
    let mut member = subscribe(everything(&client).group("all"), &mut broker).await;
    for number in 1..=4 {
        broker.deliver_at((1, number), number).await;
    }
    let first = message(&mut member).await;
    let second = message(&mut member).await;
    let third = message(&mut member).await;
    assert_eq!(second.id.sequence, 2);
    second.ack_nowait().unwrap();
    assert_eq!(broker.confirm().await, acknowledge(2));
    drop(member);
    assert_eq!([broker.confirm().await, broker.confirm().await], [acknowledge(1), acknowledge(3)]);
    assert_eq!(broker.confirm().await, Command::Unsubscribe { name: "all".into() });
    first.ack_nowait().unwrap();
    drop(third);
    let (status, frame) = (client.status_json(), broker.next());
    tokio::select! {
        frame = frame => assert!(matches!(frame, ClientFrame::StatusRequest { .. }), "{frame:?}"),
        status = status => panic!("{status:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_ends_with_a_reply_or_an_error() {
    let (client, mut broker, _streams) = start(Options::default(), 8).await;
    let timeout = Duration::from_secs(2);
    let answered = async {
        let token = broker.next_request_token().await;
        broker.reply_to(token + 1, event().as_bytes()).await;
        broker.reply_to(token, event().as_bytes()).await;
        let token = broker.next_request_token().await;
        broker.reply_to(token, &[]).await;
        broker.next_request_token().await;
    };
    let replies = async {
        assert_eq!(client.request(event(), timeout).await, Ok(event()));
        assert_eq!(client.request(event(), timeout).await, Err(RequestError::Nobody));
        assert_eq!(client.request(event(), timeout).await, Err(RequestError::TimedOut));
    };
    tokio::join!(replies, answered);
    let mut answers = tokio::join!(client.request_all(event()), broker.next_request_token()).0.unwrap();
    drop(broker);
    assert!(matches!(answers.next().await, Err(ClientError::Disconnected { .. })));
}
