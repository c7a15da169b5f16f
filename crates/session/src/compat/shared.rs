//! One of several consumers of a durable subscription.

use super::{Next, parts};
use crate::consume::attached::Kind;
use crate::consumer::{AckHandle, Consumer, PublishTime};
use crate::{Client, ClientError, Delivery, DurableHandle, Subscribed};
use enroute_filter::Filter;
use enroute_protocol::{ConsumerLimits, Gap};
use futures::future::OptionFuture;
use futures::{Stream, StreamExt};
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// The options of a consumer that shares a durable subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct ConsumerOptions {
    limits: ConsumerLimits,
    key: Option<Arc<str>>,
}

impl ConsumerOptions {
    /// Returns the defaults: 16 events in flight, no ack timeout, and the subscription's current ordering key.
    pub fn new() -> ConsumerOptions {
        ConsumerOptions::default()
    }

    /// Sets the maximum number of unacknowledged events of this consumer. Use 1 for slow jobs.
    #[must_use]
    pub fn max_in_flight(mut self, events: u16) -> ConsumerOptions {
        self.limits.at_once = events;
        self
    }

    /// Sets the ack timeout. If the consumer holds events and neither acknowledges nor rejects any for this long, the
    /// broker redelivers them to other consumers, and pauses this one until it responds.
    #[must_use]
    pub fn ack_wait(mut self, timeout: Duration) -> ConsumerOptions {
        self.limits.within = Some(timeout);
        self
    }

    /// Sets the subscription's ordering key. Events with the same value of this attribute are delivered one at a time,
    /// in order.
    #[must_use]
    pub fn key(mut self, attribute: &str) -> ConsumerOptions {
        self.key = Some(attribute.into());
        self
    }
}

impl From<ConsumerLimits> for ConsumerOptions {
    fn from(limits: ConsumerLimits) -> ConsumerOptions {
        ConsumerOptions { limits, key: None }
    }
}

/// One of several consumers of a durable subscription, returned by [`Client::consume_shared`]. It implements
/// [`Stream`].
///
/// When it and all its messages are dropped, the broker redelivers its unacknowledged events to other consumers.
#[derive(Debug)]
#[doc(hidden)]
pub struct SharedSubscription {
    consumer: Consumer,
}

/// An event that this consumer must [`ack`](Message::ack) or [`nack`](Message::nack). Dropping it counts as a `nack`.
#[derive(Debug)]
#[must_use = "a message that is dropped is redelivered"]
#[doc(hidden)]
pub struct Message {
    published: Option<PublishTime>,
    delivery: Delivery,
    handle: AckHandle,
}

impl Client {
    /// Attaches to a durable subscription as one of several consumers, creating the subscription if needed. Each event
    /// goes to one consumer. If that consumer fails before it acknowledges, the event is redelivered to another.
    ///
    /// # Errors
    /// As [`Client::durable`].
    #[doc(hidden)]
    pub async fn consume_shared(
        &self,
        name: &str,
        filter: Filter,
        options: ConsumerOptions,
    ) -> Result<SharedSubscription, ClientError> {
        let handle = DurableHandle::new(self, self.at_home_of(name).await?, name);
        if options.key.is_some() {
            return handle.consume_shared(Some(filter), options).await;
        }
        let request = handle.subscribe_durably(filter, Some(options.limits));
        Ok(SharedSubscription { consumer: Consumer::attach(handle.attached(Kind::Shared), request, false).await? })
    }

    /// Old name of [`Client::consume_shared`]. [`ConsumerLimits`] is the old form of [`ConsumerOptions`].
    ///
    /// # Errors
    /// As [`Client::durable`].
    #[doc(hidden)]
    pub async fn durable_shared(
        &self,
        name: &str,
        filter: Filter,
        limits: ConsumerLimits,
    ) -> Result<SharedSubscription, ClientError> {
        self.consume_shared(name, filter, limits.into()).await
    }
}

impl DurableHandle {
    /// Attaches as one of several consumers. See [`DurableHandle::consumer`].
    #[doc(hidden)]
    pub async fn consume_shared(
        &self,
        filter: Option<Filter>,
        options: ConsumerOptions,
    ) -> Result<SharedSubscription, ClientError> {
        let request = self.start_request(filter, Some(options.limits), options.key).await?;
        Ok(SharedSubscription { consumer: Consumer::attach(self.attached(Kind::Shared), request, false).await? })
    }
}

impl SharedSubscription {
    /// Waits for the next event. Returns `None` when the consumer has [ended](SharedSubscription::ended). This method
    /// is cancel safe.
    pub async fn next(&mut self) -> Option<Message> {
        StreamExt::next(self).await
    }

    /// Returns the next event if it has already arrived.
    pub fn try_next(&mut self) -> Option<Message> {
        Message::of(self.consumer.try_next())
    }

    /// Returns the gaps since the last call. See [`take_gaps`](crate::DurableSubscription::take_gaps).
    pub fn take_gaps(&mut self) -> Vec<Gap> {
        self.consumer.take_gaps()
    }

    /// The number of events that have arrived and that [`next`](SharedSubscription::next) has not returned yet.
    pub fn buffered_len(&self) -> usize {
        self.consumer.buffered_len()
    }

    /// The session with the subscription's home, for its connection state and notices.
    pub fn client(&self) -> &Client {
        self.consumer.client()
    }

    /// How far the subscription had propagated when the consumer attached.
    pub fn subscribed(&self) -> &Subscribed {
        self.consumer.subscribed()
    }

    /// The reason why the consumer has ended, if it has. Buffered events can still be read.
    pub fn ended(&self) -> Option<ClientError> {
        self.consumer.ended()
    }
}

impl Stream for SharedSubscription {
    type Item = Message;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Message>> {
        self.consumer.poll_next_unpin(context).map(Message::of)
    }
}

impl Message {
    fn of(next: Next) -> Option<Message> {
        let published = next.as_ref()?.as_ref().ok()?.publish_time();
        parts(next).map(|(delivery, handle)| Message { published, delivery, handle })
    }

    /// As [`consumer::Message::age`](crate::consumer::Message::age).
    pub fn age(&self) -> Option<Duration> {
        self.published.map(PublishTime::age)
    }

    /// The number of earlier deliveries of this event, to any consumer. An earlier consumer may have processed it in
    /// part or in full. After a broker restart, the number is 1 even if there was no earlier delivery.
    pub fn redeliveries(&self) -> u8 {
        self.handle.redeliveries().unwrap_or(0)
    }

    /// Acknowledges the event immediately, and returns a future for the broker's confirmation that the event will not
    /// be redelivered. While the future is polled, it repeats the acknowledgement after a reconnect.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`] if the session has ended, and [`ClientError::Refused`] if the consumer has ended.
    /// The event may then be redelivered.
    pub fn ack(self) -> impl Future<Output = Result<(), ClientError>> + Send {
        let sent = self.handle.ack();
        async move { OptionFuture::from(sent?).await.unwrap_or(Ok(())) }
    }

    /// Acknowledges the event without a confirmation, which on a slow link would take a round trip behind the events in
    /// flight. The event is redelivered if the connection or the broker fails at that moment.
    pub fn ack_nowait(self) {
        self.handle.ack_nowait();
    }

    /// Rejects the event. The broker redelivers it after a backoff. After the subscription's maximum number of
    /// attempts, 16 by default, the event becomes a dead letter that carries the last reason.
    pub fn nack(self, reason: &str) {
        self.handle.nack(reason);
    }

    /// Leaves the event unprocessed without using up a delivery attempt, for a consumer that is about to stop. The
    /// event stays in flight until the consumer is dropped, and is then redelivered.
    pub fn release(self) {
        self.handle.release();
    }

    /// Old name of [`Message::redeliveries`].
    pub fn tries(&self) -> u8 {
        self.redeliveries()
    }

    /// Old name of [`Message::ack`].
    ///
    /// # Errors
    /// As [`Message::ack`].
    pub fn done(self) -> impl Future<Output = Result<(), ClientError>> + Send {
        self.ack()
    }

    /// Old name of [`Message::nack`].
    pub fn refuse(self, reason: &str) {
        self.nack(reason);
    }
}

impl Deref for Message {
    type Target = Delivery;

    fn deref(&self) -> &Delivery {
        &self.delivery
    }
}
