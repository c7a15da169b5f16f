//! The future of an advertisement.

use crate::connection::request_queue::RequestQueue;
use crate::{ClientError, Subscribed};
use enroute_types::Reply;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::sync::oneshot;

/// An advertisement in progress. Await it to learn when it has propagated, or drop it if you do not need to know.
pub struct Advertising {
    requests: Arc<RequestQueue>,
    answer: oneshot::Receiver<Result<Reply, ClientError>>,
}

impl Advertising {
    pub(crate) fn new(
        requests: Arc<RequestQueue>,
        answer: oneshot::Receiver<Result<Reply, ClientError>>,
    ) -> Advertising {
        Advertising { requests, answer }
    }
}

impl Future for Advertising {
    type Output = Result<Subscribed, ClientError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let answer = ready!(Pin::new(&mut self.answer).poll(context));
        Poll::Ready(answer.unwrap_or_else(|_| Err(self.requests.reason())).and_then(Subscribed::from_reply))
    }
}

impl fmt::Debug for Advertising {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Advertising").finish_non_exhaustive()
    }
}
