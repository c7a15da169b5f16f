//! Subscriptions that have their own stream of events.

use super::delivery;
use crate::consumer::{Consumer, WhenFull};
use crate::{Client, ClientError, Delivery, Subscribed};
use enroute_filter::Filter;
use futures::{Stream, StreamExt};
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

/// The events of one subscription, returned by [`Client::subscription`]. Dropping it unsubscribes.
///
/// It implements [`Stream`]. When the stream ends, [`Subscription::ended`] returns the reason. Like a [`Client`], it
/// keeps the session alive.
#[must_use = "dropping it unsubscribes"]
#[doc(hidden)]
pub struct Subscription {
    consumer: Consumer,
    /// The session's number of lost connections when the subscription was created.
    interruptions: u64,
}

/// A builder for a subscription, returned by [`Client::subscription`]. Await it to subscribe.
#[must_use = "nothing is subscribed to until this is awaited"]
#[doc(hidden)]
pub struct Subscribe {
    client: Client,
    name: Arc<str>,
    filter: Filter,
    capacity: Option<usize>,
    when_full: WhenFull,
    /// Set by the first poll.
    subscribing: Option<Subscribing>,
}

type Subscribing = Pin<Box<dyn Future<Output = Result<Subscription, ClientError>> + Send>>;

impl Client {
    /// Creates or replaces a subscription that has its own stream of events. See [`Client::consumer`].
    #[doc(hidden)]
    pub fn subscription(&self, name: &str, filter: Filter) -> Subscribe {
        let (client, name) = (self.clone(), name.into());
        Subscribe { client, name, filter, capacity: None, when_full: WhenFull::default(), subscribing: None }
    }
}

impl Subscribe {
    /// Sets the most events to buffer. It does not apply with [`WhenFull::HoldUp`]. Default: 1,024.
    pub fn capacity(mut self, events: usize) -> Subscribe {
        self.capacity = Some(events.max(1));
        self
    }

    /// Sets the overflow policy. Default: [`WhenFull::DropOldest`].
    pub fn when_full(mut self, when_full: WhenFull) -> Subscribe {
        self.when_full = when_full;
        self
    }
}

impl Future for Subscribe {
    type Output = Result<Subscription, ClientError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Subscribe { client, name, filter, capacity, when_full, subscribing } = &mut *self;
        let start = || -> Subscribing {
            let mut builder = client.consumer(filter.clone()).name(name).when_full(*when_full).ignore_losses();
            if let Some(events) = capacity.filter(|_| *when_full != WhenFull::HoldUp) {
                builder = builder.capacity(events);
            }
            let interruptions = client.connection().borrow().interruptions();
            Box::pin(async move { Ok(Subscription { consumer: builder.await?, interruptions }) })
        };
        subscribing.get_or_insert_with(start).as_mut().poll(context)
    }
}

impl Subscription {
    /// Waits for the next event. Returns `None` when the subscription has ended. This method is cancel safe.
    pub async fn next(&mut self) -> Option<Delivery> {
        delivery(self.consumer.next().await)
    }

    /// Returns the next event if it has already arrived.
    pub fn try_next(&mut self) -> Option<Delivery> {
        delivery(self.consumer.try_next())
    }

    /// The subscription's name. Calling [`Client::subscribe`] with it changes the filter and keeps this stream.
    pub fn name(&self) -> &str {
        self.consumer.name()
    }

    /// How far the subscription had propagated when it was created.
    pub fn subscribed(&self) -> &Subscribed {
        self.consumer.subscribed()
    }

    /// The number of events dropped because the buffer was full. [`Client::lost`] counts those that the broker dropped.
    pub fn lost(&self) -> u64 {
        self.consumer.dropped()
    }

    /// The number of lost connections since the subscription was created. Events published while disconnected are
    /// missed.
    pub fn interruptions(&self) -> u64 {
        self.consumer.client().connection().borrow().interruptions() - self.interruptions
    }

    /// The reason why the subscription has ended, if it has: the session ended, the broker refused to restore it, or
    /// another subscription took its name. Buffered events can still be read.
    pub fn ended(&self) -> Option<ClientError> {
        self.consumer.ended()
    }

    /// Unsubscribes and waits for the broker's confirmation. Dropping the subscription does not wait.
    ///
    /// # Errors
    /// As [`Client::unsubscribe`]. The subscription ends even then.
    pub async fn close(self) -> Result<(), ClientError> {
        if self.consumer.ended().is_some() {
            return Ok(());
        }
        self.consumer.client().unsubscribe(self.name()).await
    }
}

impl Stream for Subscription {
    type Item = Delivery;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Delivery>> {
        self.consumer.poll_next_unpin(context).map(delivery)
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").field("name", &self.name()).field("lost", &self.lost()).finish_non_exhaustive()
    }
}

impl fmt::Debug for Subscribe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscribe").field("name", &self.name).field("filter", &self.filter).finish_non_exhaustive()
    }
}
