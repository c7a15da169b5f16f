//! A session whose broker is in the same process.

use crate::in_process::{Accepted, BrokerQueue, DirectInbox, Inlet, Taken, TypedRequest};
use crate::{Client, Options};
use enroute_filter::{Event, Limits};
use enroute_types::{BrokerId, RequestId};
use enroute_wire::{CLIENT_VERSIONS, ServerHello, ShortText};
use std::convert::Infallible;
use std::future::{pending, ready};
use std::task::{Context, Poll};

/// A broker that takes no request and sends nothing.
struct Stalled;

impl Inlet for Stalled {
    fn submit(&mut self, requests: &mut Vec<(RequestId, TypedRequest)>) -> impl Future<Output = ()> + Send {
        let is_done = requests.is_empty();
        std::future::poll_fn(move |_| if is_done { Poll::Ready(()) } else { Poll::Pending })
    }

    fn changed(&mut self) -> impl Future<Output = ()> + Send {
        pending()
    }

    fn say_goodbye(&mut self) {}
}

impl BrokerQueue for Stalled {
    fn poll_take(&self, _: &Context<'_>) -> Poll<Option<Taken>> {
        Poll::Pending
    }

    fn attach(&self, _: DirectInbox) {}

    fn add_credit(&self, _: u32) {}

    fn watch_broker(&self) -> impl Future<Output = Infallible> + Send {
        pending()
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_ends_although_its_broker_takes_no_request() {
    let connect = || {
        let (limits, software) = (Limits::default(), ShortText::clip("a test"));
        let hello =
            ServerHello { version: CLIENT_VERSIONS.max, broker: BrokerId(1), max_requests: 8, limits, software };
        ready(Ok(Accepted { hello, inlet: Stalled, queue: Stalled }))
    };
    for is_dropped in [false, true] {
        let client = Client::start_in_process(connect, Options::default()).await.unwrap();
        let publication = client.publish_nowait(Event::builder().build().unwrap()).await.unwrap();
        if !is_dropped {
            client.close().await;
        }
        drop(client);
        assert!(publication.await.is_err());
    }
}
