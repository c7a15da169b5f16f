//! The only consumer of a durable subscription.

use crate::consume::consumer::{Came, Opening, Taking};
use crate::{Client, ClientError, Delivery, DurableHandle, Subscribed};
use enroute_filter::Filter;
use enroute_protocol::{BrokerId, Command, EventId, Gap, Position};
use std::collections::VecDeque;
use std::future::Future;
use std::sync::Arc;

/// The only consumer of a durable subscription, returned by [`Client::durable`] and [`DurableHandle::consume`].
///
/// Delivery is at-least-once: the broker stores events until they are acknowledged, and redelivers unacknowledged ones
/// to the next consumer. Up to 4,096 events or 16 MiB are in flight. Dropping the consumer leaves the subscription in
/// place.
#[derive(Debug)]
pub struct DurableSubscription {
    taking: Taking,
    /// The events that the application has received and not acknowledged.
    taken: VecDeque<(BrokerId, Position, EventId)>,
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
    ///     orders.ack(&delivery).await?;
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
        opening: Opening,
    ) -> Result<DurableSubscription, ClientError> {
        let taking = Taking::begin(client, name, opening, |_| {}).await?;
        Ok(DurableSubscription { taking, taken: VecDeque::new() })
    }

    /// Waits for the next event. Returns `None` when the consumer has [ended](DurableSubscription::ended). This method
    /// is cancel safe.
    pub async fn next(&mut self) -> Option<Delivery> {
        let came = self.taking.next().await?;
        Some(self.take(came))
    }

    /// Returns the next event if it has already arrived.
    pub fn try_next(&mut self) -> Option<Delivery> {
        let came = self.taking.try_next()?;
        Some(self.take(came))
    }

    fn take(&mut self, Came { broker, at, delivery, .. }: Came) -> Delivery {
        self.taken.push_back((broker, at, delivery.id));
        delivery
    }

    /// Acknowledges an event and all earlier ones. Once this returns, none of them is redelivered. It waits for the
    /// broker's disk, so acknowledge only the last event of a batch if throughput matters.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`] if the connection was lost; call it again after the reconnect.
    /// [`ClientError::Refused`] if another consumer has taken over.
    pub async fn ack(&mut self, delivery: &Delivery) -> Result<(), ClientError> {
        let Some((place, upto)) = self.place_of(delivery.id) else { return Ok(()) };
        let Taking { client, name, .. } = &self.taking;
        crate::client::stored(client.command(Command::Acknowledge { name: name.clone(), upto }).await?)?;
        self.taken.drain(..=place);
        Ok(())
    }

    /// Acknowledges an event and all earlier ones immediately, and returns a future for the broker's confirmation. You
    /// can keep reading meanwhile. While the future is polled, it repeats the acknowledgement after a reconnect.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`] if the session has ended, and [`ClientError::Refused`] if the consumer has ended.
    pub fn ack_pipelined(&mut self, event: EventId) -> impl Future<Output = Result<(), ClientError>> + Send + use<> {
        let confirmation = self.place_of(event).map(|(place, upto)| {
            let broker = self.taken[place].0;
            self.taken.drain(..=place);
            self.taking.acknowledge(broker, upto)
        });
        async move {
            match confirmation {
                Some(confirmation) => confirmation.await,
                None => Ok(()),
            }
        }
    }

    /// Acknowledges an event and all earlier ones without a confirmation. They are redelivered if the connection or the
    /// broker fails at that moment. Returns false if no unacknowledged event has this id.
    pub fn ack_nowait(&mut self, event: EventId) -> bool {
        let Some((place, upto)) = self.place_of(event) else { return false };
        let Taking { client, name, .. } = &self.taking;
        client.command_now(Command::Acknowledge { name: name.clone(), upto });
        self.taken.drain(..=place);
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

    /// The index of an event in `taken`, and its position in the log of the current broker.
    fn place_of(&mut self, event: EventId) -> Option<(usize, Position)> {
        let present = self.taking.client.broker();
        self.taken.retain(|(broker, ..)| *broker == present);
        let place = self.taken.iter().position(|(_, _, id)| *id == event)?;
        Some((place, self.taken[place].1))
    }

    /// Returns the gaps that the broker has reported since the last call. A gap is a range of lost events that may have
    /// matched. Brokers report gaps per session, so some may concern another subscription of the same session.
    pub fn take_gaps(&mut self) -> Vec<Gap> {
        self.taking.take_gaps()
    }

    /// The number of events that have arrived and that [`next`](DurableSubscription::next) has not returned yet.
    pub fn buffered(&self) -> usize {
        self.taking.buffered()
    }

    /// The session with the subscription's home, for its connection state and notices.
    pub fn client(&self) -> &Client {
        &self.taking.client
    }

    /// The subscription's name.
    pub fn name(&self) -> &str {
        &self.taking.name
    }

    /// How far the subscription had propagated when the consumer attached.
    pub fn subscribed(&self) -> &Subscribed {
        &self.taking.answer
    }

    /// The reason why the consumer has ended, if it has. Buffered events can still be read.
    pub fn ended(&self) -> Option<ClientError> {
        self.taking.ended()
    }
}
