//! Members of queue groups.

use super::consumer::{Consumer, Received, StartRequest};
use crate::{Client, ClientError, Delivery, Subscribed};
use enroute_filter::Filter;
use enroute_protocol::{Command, MemberOptions, Position};
use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

/// The options of a member of a queue group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupOptions(MemberOptions);

impl GroupOptions {
    /// Returns the defaults: 16 events in flight and no partition key.
    pub fn new() -> GroupOptions {
        GroupOptions::default()
    }

    /// Sets the maximum number of unacknowledged events of this member. Use 1 for slow jobs.
    #[must_use]
    pub fn max_in_flight(mut self, events: u16) -> GroupOptions {
        self.0.at_once = events;
        self
    }

    /// Sets the partition key. Events with the same value of this attribute go to the same member, in order. All
    /// members must use the same key.
    #[must_use]
    pub fn key(mut self, attribute: &str) -> GroupOptions {
        self.0.by = Some(attribute.into());
        self
    }
}

impl From<MemberOptions> for GroupOptions {
    fn from(sharing: MemberOptions) -> GroupOptions {
        GroupOptions(sharing)
    }
}

/// A member of a queue group, returned by [`Client::join_group`]. It implements [`Stream`]. Dropping it leaves the
/// group, and its buffered events go to other members.
#[derive(Debug)]
pub struct Member {
    in_flight: InFlight,
    consumer: Consumer,
}

/// An event that only this member has received. Dropping it acknowledges it, which makes room for the next one.
#[derive(Debug)]
pub struct GroupMessage {
    at: Position,
    delivery: Delivery,
    in_flight: InFlight,
    client: Client,
    name: Arc<str>,
}

/// The positions of the messages that the application holds.
type InFlight = Arc<Mutex<BTreeSet<Position>>>;

impl Client {
    /// Joins a queue group. Members can be connected to any brokers, and each event goes to one of the members whose
    /// filter matches it. Delivery is at-most-once; [`Client::consume_shared`] offers at-least-once delivery.
    ///
    /// ```no_run
    /// # async fn example(client: enroute_session::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// use enroute_session::GroupOptions;
    ///
    /// let options = GroupOptions::new().max_in_flight(1);
    /// let mut images = client.join_group("resize", "kind = 'image'".parse()?, options).await?;
    /// while let Some(image) = images.next().await {
    ///     println!("{:?}", image.event); // The next event arrives when this one is dropped.
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Client::subscribe`].
    pub async fn join_group(&self, name: &str, filter: Filter, options: GroupOptions) -> Result<Member, ClientError> {
        self.group(name, filter, options.0).await
    }

    /// Old name of [`Client::join_group`]. [`MemberOptions`] is the old form of [`GroupOptions`].
    ///
    /// # Errors
    /// As [`Client::subscribe`].
    pub async fn group(&self, name: &str, filter: Filter, sharing: MemberOptions) -> Result<Member, ClientError> {
        let command = Command::Join { name: name.into(), filter, sharing };
        let consumer =
            Consumer::start(self.clone(), name.into(), StartRequest::Command(command), |state| state.shared = true)
                .await?;
        Ok(Member { in_flight: InFlight::default(), consumer })
    }
}

impl Member {
    /// Waits for the next event. Returns `None` when the membership has [ended](Member::ended). This method is cancel
    /// safe.
    pub async fn next(&mut self) -> Option<GroupMessage> {
        StreamExt::next(self).await
    }

    /// Returns the next event if it has already arrived.
    pub fn try_next(&mut self) -> Option<GroupMessage> {
        let received = self.consumer.try_recv()?;
        Some(self.accept(received))
    }

    fn accept(&mut self, Received { at, delivery, .. }: Received) -> GroupMessage {
        self.in_flight.lock().insert(at);
        let (client, name) = (self.consumer.client.clone(), self.consumer.name.clone());
        GroupMessage { at, delivery, in_flight: self.in_flight.clone(), client, name }
    }

    /// How far the subscription had propagated when the member joined.
    pub fn subscribed(&self) -> &Subscribed {
        &self.consumer.subscribed
    }

    /// The reason why the membership has ended, if it has. Buffered events can still be read.
    pub fn ended(&self) -> Option<ClientError> {
        self.consumer.queue.close_reason()
    }
}

impl Stream for Member {
    type Item = GroupMessage;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<GroupMessage>> {
        self.consumer.poll_recv(context).map(|received| Some(self.accept(received?)))
    }
}

impl Drop for Member {
    /// Acknowledges the messages that the application holds, because it will finish them. The broker gives the
    /// remaining ones to other members when this one leaves.
    fn drop(&mut self) {
        for at in std::mem::take(&mut *self.in_flight.lock()) {
            self.consumer.acknowledge_nowait(at);
        }
    }
}

impl Deref for GroupMessage {
    type Target = Delivery;

    fn deref(&self) -> &Delivery {
        &self.delivery
    }
}

impl Drop for GroupMessage {
    fn drop(&mut self) {
        if self.in_flight.lock().remove(&self.at) {
            self.client.command_nowait(Command::Acknowledge { name: self.name.clone(), upto: self.at });
        }
    }
}
