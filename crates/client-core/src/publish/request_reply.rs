//! Request-reply.

use crate::{Client, ClientError, Delivery};
use enroute_filter::Event;
use enroute_types::{EventId, Purpose, Receipt};
use futures::Stream;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::mpsc;

/// The reason why a request got no reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// No subscriber received the request, or all that did have left without replying.
    #[error("no responders: no subscription matches this request")]
    Nobody,
    /// No reply arrived in time.
    #[error("the request timed out")]
    TimedOut,
    /// The request could not be sent, or the connection was lost.
    #[error(transparent)]
    Client(#[from] ClientError),
}

type Answer = Result<Event, ClientError>;

/// Routes replies to the waiting requests, by token.
#[derive(Default)]
pub(crate) struct ReplyRouter(Mutex<HashMap<u64, mpsc::UnboundedSender<Answer>>>);

impl ReplyRouter {
    /// Passes a reply to its request.
    pub(crate) fn answer(&self, to: EventId, event: Event) {
        if let Some(waiting) = self.0.lock().get(&to.incarnation) {
            // The requester may have stopped waiting.
            let _ = waiting.send(Ok(event));
        }
    }

    /// Ends a request's replies.
    pub(crate) fn end(&self, to: EventId) {
        self.0.lock().remove(&to.incarnation);
    }

    /// Fails all requests, because their connection is lost.
    pub(crate) fn end_all(&self, reason: &ClientError) {
        for waiting in std::mem::take(&mut *self.0.lock()).into_values() {
            let _ = waiting.send(Err(reason.clone()));
        }
    }
}

impl Client {
    /// Sends a request, which is an event that subscribers can reply to, and waits for the first reply.
    ///
    /// ```no_run
    /// # async fn example(client: enroute_client_core::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// use enroute_filter::Event;
    /// use std::time::Duration;
    ///
    /// let question = Event::builder().attribute("kind", "quote").attribute("symbol", "ACME").build()?;
    /// let quote = client.request(question, Duration::from_secs(2)).await?;
    /// println!("{:?}", quote.get("price"));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`RequestError::Nobody`] as soon as no subscriber can reply, [`RequestError::TimedOut`], or an error of
    /// [`Client::publish`].
    pub async fn request(&self, event: Event, timeout: Duration) -> Result<Event, RequestError> {
        let first = async { self.request_all(event).await?.next().await };
        match tokio::time::timeout(timeout, first).await {
            Ok(answer) => answer?.ok_or(RequestError::Nobody),
            Err(_) => Err(RequestError::TimedOut),
        }
    }

    /// Like [`Client::request`], but returns all replies. They end when every recipient has replied.
    ///
    /// # Errors
    /// As [`Client::publish`].
    pub async fn request_all(&self, event: Event) -> Result<Answers, ClientError> {
        Answers::ask(self, event).await
    }

    /// Replies to a [request](Delivery::is_request). If the receipt's `destinations` is 0, the requester is no longer
    /// waiting.
    ///
    /// # Errors
    /// As [`Client::publish`].
    pub async fn reply(&self, request: &Delivery, event: Event) -> Result<Receipt, ClientError> {
        self.publish_for(Purpose::Answer(request.id), None, event).await?.await
    }
}

/// The replies to a request, returned by [`Client::request_all`]. It implements [`Stream`].
#[derive(Debug)]
pub struct Answers {
    client: Client,
    token: u64,
    answers: mpsc::UnboundedReceiver<Answer>,
}

impl Answers {
    pub(crate) async fn ask(client: &Client, event: Event) -> Result<Answers, ClientError> {
        let token = rand::random();
        let (sender, answers) = mpsc::unbounded_channel();
        client.inbox().replies.0.lock().insert(token, sender);
        let replies = Answers { client: client.clone(), token, answers };
        client.publish_for(Purpose::Request(token), None, event).await?.await?;
        Ok(replies)
    }

    /// Waits for the next reply. Returns `None` when every recipient has replied. This method is cancel safe.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`] if the connection is lost. Later replies are lost with it.
    pub async fn next(&mut self) -> Result<Option<Event>, ClientError> {
        self.answers.recv().await.transpose()
    }
}

impl Stream for Answers {
    type Item = Result<Event, ClientError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.answers.poll_recv(context)
    }
}

impl Drop for Answers {
    fn drop(&mut self) {
        self.client.inbox().replies.0.lock().remove(&self.token);
    }
}
