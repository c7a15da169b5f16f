//! The only consumer of a durable subscription.

use super::{Next, parts};
use crate::consume::attached::Kind;
use crate::consumer::{AckHandle, Consumer};
use crate::{Client, ClientError, Delivery, DurableHandle, Subscribed};
use enroute_filter::Filter;
use enroute_protocol::{Command, EventId, Gap, Position};
use futures::future::OptionFuture;
use futures::{Stream, StreamExt};
use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};

/// The only consumer of a durable subscription, returned by [`Client::durable`] and [`DurableHandle::consume`]. It
/// implements [`Stream`].
///
/// Delivery is at-least-once: the broker stores events until they are acknowledged, and redelivers unacknowledged ones
/// to the next consumer. Up to 4,096 events or 16 MiB are in flight. Dropping the consumer leaves the subscription in
/// place.
#[derive(Debug)]
#[doc(hidden)]
pub struct DurableSubscription {
    consumer: Consumer,
    /// The events that the application has received and not acknowledged.
    unacked: VecDeque<(EventId, AckHandle)>,
}

impl Client {
    /// Attaches to a durable subscription as its only consumer, creating the subscription if needed. Delivery starts
    /// at the oldest unacknowledged event. The broker stores matching events while no consumer is connected.
    ///
    /// The consumer connects to the subscription's [home](Client::at_home_of) and never fails over to another broker.
    /// A client in its broker's process uses only that broker. [`Client::durable_handle`] offers more operations.
    ///
    /// # Errors
    /// As [`Client::subscribe`] and [`Client::at_home_of`]. The broker refuses if it has no data directory, or if the
    /// filter would discard waiting events; [`DurableHandle::force`] overrides the latter.
    #[doc(hidden)]
    pub async fn durable(&self, name: &str, filter: Filter) -> Result<DurableSubscription, ClientError> {
        let handle = DurableHandle::new(self, self.at_home_of(name).await?, name);
        let request = handle.subscribe_durably(filter, None);
        Consumer::attach(handle.attached(Kind::Exclusive), request, false).await.map(DurableSubscription::new)
    }
}

impl DurableHandle {
    /// Attaches as the only consumer, replacing any others. See [`DurableHandle::consumer`].
    #[doc(hidden)]
    pub async fn consume(&self, filter: Option<Filter>) -> Result<DurableSubscription, ClientError> {
        self.consumer(filter).ignore_losses().await.map(DurableSubscription::new)
    }
}

impl DurableSubscription {
    fn new(consumer: Consumer) -> DurableSubscription {
        DurableSubscription { consumer, unacked: VecDeque::new() }
    }

    /// Waits for the next event. Returns `None` when the consumer has [ended](DurableSubscription::ended). This method
    /// is cancel safe.
    pub async fn next(&mut self) -> Option<Delivery> {
        StreamExt::next(self).await
    }

    /// Returns the next event if it has already arrived.
    pub fn try_next(&mut self) -> Option<Delivery> {
        let next = self.consumer.try_next();
        self.accept(next)
    }

    fn accept(&mut self, next: Next) -> Option<Delivery> {
        let (delivery, handle) = parts(next)?;
        self.unacked.push_back((delivery.id, handle));
        Some(delivery)
    }

    /// Acknowledges an event and all earlier ones. Once this returns, none of them is redelivered. It waits for the
    /// broker's disk and for the events in flight, which takes long on a slow link. To keep reading meanwhile, use
    /// [`ack_pipelined`](DurableSubscription::ack_pipelined) or [`ack_nowait`](DurableSubscription::ack_nowait).
    ///
    /// # Errors
    /// [`ClientError::Disconnected`] if the connection was lost; call it again after the reconnect.
    /// [`ClientError::Refused`] if another consumer has taken over.
    pub async fn ack(&mut self, delivery: &Delivery) -> Result<(), ClientError> {
        let Some((index, upto)) = self.find(delivery.id) else { return Ok(()) };
        // Unlike the handle, this fails with the connection, and can then be called again.
        let reply = self.client().command(Command::Acknowledge { name: self.name().into(), upto }).await?;
        crate::client::expect_stored(reply)?;
        self.unacked.drain(..=index);
        Ok(())
    }

    /// Acknowledges an event and all earlier ones immediately, and returns a future for the broker's confirmation. You
    /// can keep reading meanwhile. While the future is polled, it repeats the acknowledgement after a reconnect.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`] if the session has ended, and [`ClientError::Refused`] if the consumer has ended.
    pub fn ack_pipelined(&mut self, event: EventId) -> impl Future<Output = Result<(), ClientError>> + Send + use<> {
        let sent = self.take_upto(event).map_or(Ok(None), AckHandle::ack);
        async move { OptionFuture::from(sent?).await.unwrap_or(Ok(())) }
    }

    /// Acknowledges an event and all earlier ones without a confirmation. They are redelivered if the connection or the
    /// broker fails at that moment. Returns false if no unacknowledged event has this id.
    pub fn ack_nowait(&mut self, event: EventId) -> bool {
        self.take_upto(event).map(AckHandle::ack_nowait).is_some()
    }

    /// Old name of [`DurableSubscription::ack`].
    ///
    /// # Errors
    /// As [`DurableSubscription::ack`].
    pub async fn acknowledge(&mut self, delivery: &Delivery) -> Result<(), ClientError> {
        self.ack(delivery).await
    }

    /// Old name of [`DurableSubscription::ack_nowait`].
    pub fn acknowledge_nowait(&mut self, event: EventId) -> bool {
        self.ack_nowait(event)
    }

    /// The index of an event in `unacked`, and its position in the log of the current broker.
    fn find(&self, event: EventId) -> Option<(usize, Position)> {
        let index = self.unacked.iter().position(|(id, handle)| *id == event && handle.position().is_some())?;
        Some((index, self.unacked[index].1.position()?))
    }

    /// Forgets an event and all earlier ones, and returns its handle.
    fn take_upto(&mut self, event: EventId) -> Option<AckHandle> {
        let (index, _) = self.find(event)?;
        self.unacked.drain(..=index).next_back().map(|(_, handle)| handle)
    }

    /// Returns the gaps that the broker has reported since the last call. A gap is a range of lost events that may have
    /// matched. Brokers report gaps per session, so some may concern another subscription of the same session.
    pub fn take_gaps(&mut self) -> Vec<Gap> {
        self.consumer.take_gaps()
    }

    /// The number of events that have arrived and that [`next`](DurableSubscription::next) has not returned yet.
    pub fn buffered_len(&self) -> usize {
        self.consumer.buffered_len()
    }

    /// The session with the subscription's home, for its connection state and notices.
    pub fn client(&self) -> &Client {
        self.consumer.client()
    }

    /// The subscription's name.
    pub fn name(&self) -> &str {
        self.consumer.name()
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

impl Stream for DurableSubscription {
    type Item = Delivery;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Delivery>> {
        self.consumer.poll_next_unpin(context).map(|next| self.accept(next))
    }
}
