//! Members of queue groups.

use super::{Next, parts};
use crate::consumer::{AckHandle, Consumer};
use crate::{Client, ClientError, Delivery, Subscribed};
use enroute_filter::Filter;
use enroute_protocol::MemberOptions;
use futures::{Stream, StreamExt};
use std::ops::Deref;
use std::pin::Pin;
use std::task::{Context, Poll};

/// The options of a member of a queue group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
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
#[doc(hidden)]
pub struct Member {
    consumer: Consumer,
}

/// An event that only this member has received. Dropping it acknowledges it, which makes room for the next one.
#[derive(Debug)]
#[doc(hidden)]
pub struct GroupMessage {
    delivery: Delivery,
    /// Taken when the message is dropped.
    handle: Option<AckHandle>,
}

impl Client {
    /// Joins a queue group. Members can be connected to any brokers, and each event goes to one of the members whose
    /// filter matches it. Delivery is at-most-once; [`Client::consume_shared`] offers at-least-once delivery.
    ///
    /// # Errors
    /// As [`Client::subscribe`].
    #[doc(hidden)]
    pub async fn join_group(&self, name: &str, filter: Filter, options: GroupOptions) -> Result<Member, ClientError> {
        self.group(name, filter, options.0).await
    }

    /// Old name of [`Client::join_group`]. [`MemberOptions`] is the old form of [`GroupOptions`].
    ///
    /// # Errors
    /// As [`Client::subscribe`].
    #[doc(hidden)]
    pub async fn group(&self, name: &str, filter: Filter, sharing: MemberOptions) -> Result<Member, ClientError> {
        let mut builder = self.consumer(filter).group(name).max_in_flight(sharing.at_once.max(1));
        if let Some(key) = &sharing.by {
            builder = builder.key(key);
        }
        Ok(Member { consumer: builder.ignore_losses().await? })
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
        GroupMessage::of(self.consumer.try_next())
    }

    /// How far the subscription had propagated when the member joined.
    pub fn subscribed(&self) -> &Subscribed {
        self.consumer.subscribed()
    }

    /// The reason why the membership has ended, if it has. Buffered events can still be read.
    pub fn ended(&self) -> Option<ClientError> {
        self.consumer.ended()
    }
}

impl Stream for Member {
    type Item = GroupMessage;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<GroupMessage>> {
        self.consumer.poll_next_unpin(context).map(GroupMessage::of)
    }
}

impl GroupMessage {
    fn of(next: Next) -> Option<GroupMessage> {
        parts(next).map(|(delivery, handle)| GroupMessage { delivery, handle: Some(handle) })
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
        if let Some(handle) = self.handle.take() {
            handle.ack_nowait();
        }
    }
}
