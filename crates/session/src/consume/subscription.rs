//! Subscriptions that have their own stream of events.

use super::queue::SubscriptionQueue;
use crate::{Client, ClientError, Delivery, Subscribed};
use enroute_filter::Filter;
use futures::Stream;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

const DEFAULT_CAPACITY: usize = 1_024;

/// The events of one subscription, returned by [`Client::subscription`]. Dropping it unsubscribes.
///
/// It implements [`Stream`]. When the stream ends, [`Subscription::ended`] returns the reason. Like a [`Client`], it
/// keeps the session alive.
#[must_use = "dropping it unsubscribes"]
pub struct Subscription {
    client: Client,
    queue: Arc<SubscriptionQueue>,
    subscribed: Subscribed,
    /// The session's number of lost connections when the subscription was created.
    interruptions: u64,
}

/// The overflow policy of a subscription's buffer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum WhenFull {
    /// Drop the oldest event, and count it.
    #[default]
    DropOldest,
    /// Drop the new event, and count it.
    DropNewest,
    /// Apply backpressure. Buffered events count against the session's delivery window. When that is full, all
    /// subscriptions of the session wait, and the broker applies its [`SlowSubscriber`](crate::SlowSubscriber) policy.
    HoldUp,
}

/// A builder for a subscription, returned by [`Client::subscription`]. Await it to subscribe.
#[must_use = "nothing is subscribed to until this is awaited"]
pub struct Subscribe {
    client: Client,
    name: Arc<str>,
    filter: Filter,
    capacity: usize,
    when_full: WhenFull,
    /// Set by the first poll.
    subscribing: Option<Subscribing>,
}

type Subscribing = Pin<Box<dyn Future<Output = Result<Subscription, ClientError>> + Send>>;

impl Subscribe {
    pub(crate) fn new(client: Client, name: Arc<str>, filter: Filter) -> Subscribe {
        Subscribe {
            client,
            name,
            filter,
            capacity: DEFAULT_CAPACITY,
            when_full: WhenFull::default(),
            subscribing: None,
        }
    }

    /// Sets the most events to buffer. It does not apply with [`WhenFull::HoldUp`]. Default: 1,024.
    pub fn capacity(mut self, events: usize) -> Subscribe {
        self.capacity = events;
        self
    }

    /// Sets the overflow policy. Default: [`WhenFull::DropOldest`].
    ///
    /// ```no_run
    /// # async fn example(client: enroute_session::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// use enroute_session::WhenFull;
    ///
    /// // In a burst of orders, keep the earliest.
    /// let orders = client.subscription("orders", "kind = 'order'".parse()?).capacity(50);
    /// let mut orders = orders.when_full(WhenFull::DropNewest).await?;
    /// # Ok(())
    /// # }
    /// ```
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
            let queue = Arc::new(SubscriptionQueue::new(name.clone(), *capacity, *when_full));
            Box::pin(Subscription::start(client.clone(), filter.clone(), queue))
        };
        subscribing.get_or_insert_with(start).as_mut().poll(context)
    }
}

impl Subscription {
    /// If this future is dropped, dropping the subscription unsubscribes.
    async fn start(client: Client, filter: Filter, queue: Arc<SubscriptionQueue>) -> Result<Subscription, ClientError> {
        let interruptions = client.connection().borrow().interruptions();
        let subscribed = Subscribed::Partial { missing: Vec::new() };
        let mut subscription = Subscription { client, queue, subscribed, interruptions };
        subscription.subscribed = subscription.client.subscribe_stream(filter, &subscription.queue).await?;
        Ok(subscription)
    }

    /// Waits for the next event. Returns `None` when the subscription has ended. This method is cancel safe.
    pub async fn next(&mut self) -> Option<Delivery> {
        poll_fn(|context| self.poll(context)).await
    }

    /// Returns the next event if it has already arrived.
    pub fn try_next(&mut self) -> Option<Delivery> {
        let next = self.queue.mailbox.lock().items.pop_front();
        self.release_credit(next.is_some());
        next
    }

    /// The subscription's name. Calling [`Client::subscribe`] with it changes the filter and keeps this stream.
    pub fn name(&self) -> &str {
        &self.queue.name
    }

    /// How far the subscription had propagated when it was created.
    pub fn subscribed(&self) -> &Subscribed {
        &self.subscribed
    }

    /// The number of events dropped because the buffer was full. [`Client::lost`] counts those that the broker dropped.
    pub fn lost(&self) -> u64 {
        self.queue.mailbox.lock().state
    }

    /// The number of lost connections since the subscription was created. Events published while disconnected are
    /// missed.
    pub fn interruptions(&self) -> u64 {
        self.client.connection().borrow().interruptions() - self.interruptions
    }

    /// The reason why the subscription has ended, if it has: the session ended, the broker refused to restore it, or
    /// another subscription took its name. Buffered events can still be read.
    pub fn ended(&self) -> Option<ClientError> {
        self.queue.mailbox.close_reason()
    }

    /// Unsubscribes and waits for the broker's confirmation. Dropping the subscription does not wait.
    ///
    /// # Errors
    /// As [`Client::unsubscribe`]. The subscription ends even then.
    pub async fn close(self) -> Result<(), ClientError> {
        if self.queue.mailbox.close_reason().is_some() {
            return Ok(());
        }
        self.client.unsubscribe(self.name()).await
    }

    fn poll(&self, context: &Context<'_>) -> Poll<Option<Delivery>> {
        let next = self.queue.mailbox.lock().poll_recv(context);
        self.release_credit(matches!(next, Poll::Ready(Some(_))));
        next
    }

    fn release_credit(&self, has_read: bool) {
        if has_read && self.queue.applies_backpressure() {
            self.client.inbox().release(1);
        }
    }
}

impl Stream for Subscription {
    type Item = Delivery;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Delivery>> {
        self.poll(context)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.client.unsubscribe_stream(&self.queue);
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
