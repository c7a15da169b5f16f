//! Publishing: plain events, advertisements, idempotent producers and request-reply.

pub(crate) mod advertising;
pub(crate) mod batch;
pub(crate) mod claim;
pub(crate) mod keyed;
pub(crate) mod offline_buffer;
pub(crate) mod producer;
pub(crate) mod receipts;
pub(crate) mod request_reply;
mod upload;

use crate::client::{Confinement, expect_withdrawn};
use crate::connection::request::Request;
use crate::connection::request_queue::{RequestQueue, session_ended};
use crate::conversion::topics::{NO_LEVELS, lacks_levels};
use crate::{Advertising, Client, ClientError, PendingPublications, Subscribed};
use enroute_filter::{Event, Filter};
use enroute_types::{Command, Mode, Purpose, Receipt};
use receipts::Ticket;
use std::fmt;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Once};
use std::task::{Context, Poll};
use tokio::sync::oneshot;

/// A publication in progress. Await it for the broker's receipt, or drop it if you do not need one.
pub struct Publication {
    requests: Arc<RequestQueue>,
    /// `None` once the receipt has been returned.
    ticket: Option<Ticket>,
    pub(crate) sequenced: Option<Box<producer::Sequenced>>,
}

impl Client {
    /// Declares which events this client will publish, replacing any advertisement of the same name. A client with
    /// advertisements may publish only events that match one of them.
    ///
    /// # Errors
    /// As [`Client::subscribe`].
    pub async fn advertise(&self, name: &str, filter: Filter) -> Result<Subscribed, ClientError> {
        Subscribed::from_reply(self.command(Command::Advertise { name: name.into(), filter }).await?)
    }

    /// Like [`Client::advertise`], but does not wait for the advertisement to propagate. The broker holds back events
    /// that are published before it has.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`] if the session has ended.
    #[doc(hidden)]
    pub async fn advertise_nowait(&self, name: &str, filter: Filter) -> Result<Advertising, ClientError> {
        let (sender, answer) = oneshot::channel();
        let command = Command::Advertise { name: name.into(), filter };
        self.shared.requests.put(Request::Command { command: Box::new(command), answer: sender }).await?;
        Ok(Advertising::new(Arc::clone(&self.shared.requests), answer))
    }

    /// Removes an advertisement.
    ///
    /// # Errors
    /// As [`Client::unsubscribe`].
    pub async fn unadvertise(&self, name: &str) -> Result<(), ClientError> {
        expect_withdrawn(self.command(Command::Unadvertise { name: name.into() }).await?)
    }

    /// Publishes an event with at-most-once delivery. Returns when the broker has forwarded it to all subscribers.
    ///
    /// # Errors
    /// As [`Client::subscribe`]. The broker refuses an event that matches none of this client's advertisements.
    pub async fn publish(&self, event: Event) -> Result<Receipt, ClientError> {
        self.publish_nowait(event).await?.await
    }

    /// Like [`Client::publish`], with a delivery guarantee: `client.publish_as(Mode::Reliable, event)`.
    ///
    /// # Errors
    /// As [`Client::publish`].
    pub async fn publish_as(&self, mode: Mode, event: Event) -> Result<Receipt, ClientError> {
        self.publish_as_nowait(mode, event).await?.await
    }

    /// Queues an event without waiting for its receipt. Events are published in the order of the calls. The call waits
    /// while too many receipts are outstanding, which applies backpressure to a loop.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`] if the session has ended.
    pub async fn publish_nowait(&self, event: Event) -> Result<Publication, ClientError> {
        self.publish_as_nowait(Mode::BestEffort, event).await
    }

    /// Like [`Client::publish_nowait`], with a delivery guarantee.
    ///
    /// # Errors
    /// As [`Client::publish_nowait`].
    pub async fn publish_as_nowait(&self, mode: Mode, event: Event) -> Result<Publication, ClientError> {
        self.publish_for(Purpose::Event(mode), None, event).await
    }

    pub(crate) async fn publish_for(
        &self,
        purpose: Purpose,
        claim: Option<&Arc<claim::Claim>>,
        event: Event,
    ) -> Result<Publication, ClientError> {
        warn_of_hidden_values(&event);
        warn_of_missing_levels(purpose, &event);
        let ticket = match self.shared.requests.try_publish(purpose, claim, event) {
            Ok(ticket) => ticket,
            // The slow path is boxed, because this future is created and moved for every event.
            Err(event) => Box::pin(self.shared.requests.publish(purpose, claim, event)).await?,
        };
        Ok(Publication { requests: Arc::clone(&self.shared.requests), ticket: Some(ticket), sequenced: None })
    }

    /// A warning if this is a client of an embedded broker, and the broker's invitation does not permit the event.
    ///
    /// The broker accepts such an event and delivers it locally, but it never reaches another broker. Other clients get
    /// no warning, because the broker refuses their event.
    pub fn confinement_warning(&self, event: &Event) -> Option<String> {
        self.shared.confinement.get()?(event)
    }

    /// Sets the source of [`Client::confinement_warning`]. Only `enroute-node` uses it, and it may change.
    #[doc(hidden)]
    pub fn set_confinement(&self, confinement: Confinement) {
        self.shared.confinement.get_or_init(|| confinement);
    }

    /// Returns a handle to wait for this session's outstanding publications. It does not keep the session alive.
    #[doc(hidden)]
    pub fn pending_publications(&self) -> PendingPublications {
        PendingPublications::to(&self.shared.requests)
    }
}

/// Logs the first event of the process that has hidden values, and then ever fewer of them.
#[inline]
fn warn_of_hidden_values(event: &Event) {
    static EVENTS: AtomicUsize = AtomicUsize::new(0);
    if event.has_hidden_values() {
        let events = EVENTS.fetch_add(1, Ordering::Relaxed).wrapping_add(1);
        if events.is_power_of_two() {
            tracing::warn!(events, "{}", event.hidden_warning().unwrap_or_default());
        }
    }
}

/// Logs the first event of the process whose topic has no levels. Only the first best-effort events are examined,
/// because the lookup would slow down a fast publisher.
#[inline]
fn warn_of_missing_levels(purpose: Purpose, event: &Event) {
    static UNEXAMINED: AtomicUsize = AtomicUsize::new(10_000);
    static WARNING: Once = Once::new();
    let is_examined = purpose != Purpose::Event(Mode::BestEffort)
        || UNEXAMINED.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok();
    if is_examined && lacks_levels(event) {
        WARNING.call_once(|| tracing::warn!("{NO_LEVELS}; publish it as a message to that topic"));
    }
}

impl Publication {
    /// Makes only a failure wake the task that has just polled this publication. Only the gateway uses it, and it may
    /// change.
    #[doc(hidden)]
    pub fn wake_only_on_failure(&self) {
        if let Some(ticket) = self.ticket {
            self.requests.watch(ticket);
        }
    }
}

impl Future for Publication {
    type Output = Result<Receipt, ClientError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(ticket) = self.ticket else { return Poll::Ready(Err(session_ended())) };
        let answer = self.requests.poll(ticket, context);
        if let Poll::Ready(result) = &answer {
            self.ticket = None;
            if let Some(sequenced) = self.sequenced.take() {
                sequenced.observe(result);
            }
        }
        answer
    }
}

impl Drop for Publication {
    fn drop(&mut self) {
        if let Some(sequenced) = self.sequenced.take() {
            let (requests, ticket) = (self.requests.clone(), self.ticket.take());
            sequenced.adopt(Publication { requests, ticket, sequenced: None });
        } else if let Some(ticket) = self.ticket {
            self.requests.drop_ticket(ticket);
        }
    }
}

impl fmt::Debug for Publication {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Publication").field("ticket", &self.ticket).finish_non_exhaustive()
    }
}
