//! The only consumer of a durable subscription.

use super::consumer::{Consumer, Received, StartRequest};
use crate::{Client, ClientError, Delivery, DurableHandle, Subscribed};
use enroute_filter::Filter;
use enroute_protocol::{BrokerId, Command, EventId, Gap, Position};
use futures::future::OptionFuture;
use futures::{Stream, StreamExt};
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

/// The only consumer of a durable subscription, returned by [`Client::durable`] and [`DurableHandle::consume`]. It
/// implements [`Stream`].
///
/// Delivery is at-least-once: the broker stores events until they are acknowledged, and redelivers unacknowledged ones
/// to the next consumer. Up to 4,096 events or 16 MiB are in flight. Dropping the consumer leaves the subscription in
/// place.
#[derive(Debug)]
pub struct DurableSubscription {
    consumer: Consumer,
    /// The events that the application has received and not acknowledged.
    unacked: VecDeque<(BrokerId, Position, EventId)>,
}

impl Client {
    /// Attaches to a durable subscription as its only consumer, creating the subscription if needed. Delivery starts
    /// at the oldest unacknowledged event. The broker stores matching events while no consumer is connected.
    ///
    /// The consumer connects to the subscription's [home](Client::at_home_of) and never fails over to another broker.
    /// A client in its broker's process uses only that broker. [`Client::durable_handle`] offers more operations.
    ///
    /// ```no_run
    /// # async fn example(client: enroute_session::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut orders = client.durable("orders", "kind = 'order'".parse()?).await?;
    /// while let Some(delivery) = orders.next().await {
    ///     println!("{:?}", delivery.event);
    ///     orders.ack_nowait(delivery.id);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Client::subscribe`] and [`Client::at_home_of`]. The broker refuses if it has no data directory, or if the
    /// filter would discard waiting events; [`DurableHandle::force`] overrides the latter.
    pub async fn durable(&self, name: &str, filter: Filter) -> Result<DurableSubscription, ClientError> {
        let handle = DurableHandle::new(self, self.at_home_of(name).await?, name);
        DurableSubscription::begin(handle.consumer_session(), name.into(), handle.subscribe_durably(filter, None)).await
    }
}

impl DurableSubscription {
    pub(crate) async fn begin(
        client: Client,
        name: Arc<str>,
        request: StartRequest,
    ) -> Result<DurableSubscription, ClientError> {
        let consumer = Consumer::start(client, name, request, |_| {}).await?;
        Ok(DurableSubscription { consumer, unacked: VecDeque::new() })
    }

    /// Waits for the next event. Returns `None` when the consumer has [ended](DurableSubscription::ended). This method
    /// is cancel safe.
    pub async fn next(&mut self) -> Option<Delivery> {
        StreamExt::next(self).await
    }

    /// Returns the next event if it has already arrived.
    pub fn try_next(&mut self) -> Option<Delivery> {
        let received = self.consumer.try_recv()?;
        Some(self.accept(received))
    }

    fn accept(&mut self, Received { broker, at, delivery, .. }: Received) -> Delivery {
        self.unacked.push_back((broker, at, delivery.id));
        delivery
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
        let Consumer { client, name, .. } = &self.consumer;
        crate::client::expect_stored(client.command(Command::Acknowledge { name: name.clone(), upto }).await?)?;
        self.unacked.drain(..=index);
        Ok(())
    }

    /// Acknowledges an event and all earlier ones immediately, and returns a future for the broker's confirmation. You
    /// can keep reading meanwhile. While the future is polled, it repeats the acknowledgement after a reconnect.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`] if the session has ended, and [`ClientError::Refused`] if the consumer has ended.
    pub fn ack_pipelined(&mut self, event: EventId) -> impl Future<Output = Result<(), ClientError>> + Send + use<> {
        let confirmation = self.find(event).map(|(index, upto)| {
            let broker = self.unacked[index].0;
            self.unacked.drain(..=index);
            self.consumer.acknowledge(broker, upto)
        });
        async move { OptionFuture::from(confirmation).await.unwrap_or(Ok(())) }
    }

    /// Acknowledges an event and all earlier ones without a confirmation. They are redelivered if the connection or the
    /// broker fails at that moment. Returns false if no unacknowledged event has this id.
    pub fn ack_nowait(&mut self, event: EventId) -> bool {
        let Some((index, upto)) = self.find(event) else { return false };
        self.consumer.acknowledge_nowait(upto);
        self.unacked.drain(..=index);
        true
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
    fn find(&mut self, event: EventId) -> Option<(usize, Position)> {
        let present = self.consumer.client.broker();
        self.unacked.retain(|(broker, ..)| *broker == present);
        let index = self.unacked.iter().position(|(_, _, id)| *id == event)?;
        Some((index, self.unacked[index].1))
    }

    /// Returns the gaps that the broker has reported since the last call. A gap is a range of lost events that may have
    /// matched. Brokers report gaps per session, so some may concern another subscription of the same session.
    pub fn take_gaps(&mut self) -> Vec<Gap> {
        self.consumer.take_gaps()
    }

    /// The number of events that have arrived and that [`next`](DurableSubscription::next) has not returned yet.
    pub fn buffered_len(&self) -> usize {
        self.consumer.queue.lock().items.len()
    }

    /// The session with the subscription's home, for its connection state and notices.
    pub fn client(&self) -> &Client {
        &self.consumer.client
    }

    /// The subscription's name.
    pub fn name(&self) -> &str {
        &self.consumer.name
    }

    /// How far the subscription had propagated when the consumer attached.
    pub fn subscribed(&self) -> &Subscribed {
        &self.consumer.subscribed
    }

    /// The reason why the consumer has ended, if it has. Buffered events can still be read.
    pub fn ended(&self) -> Option<ClientError> {
        self.consumer.queue.close_reason()
    }
}

impl Stream for DurableSubscription {
    type Item = Delivery;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Delivery>> {
        self.consumer.poll_recv(context).map(|received| Some(self.accept(received?)))
    }
}
