//! Members of queue groups.

use crate::consume::consumer::{Came, Opening, Taking};
use crate::{Client, ClientError, Delivery, Subscribed};
use enroute_filter::Filter;
use enroute_protocol::{Command, Position, Sharing};
use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The options of a member of a queue group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupOptions(Sharing);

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

impl From<Sharing> for GroupOptions {
    fn from(sharing: Sharing) -> GroupOptions {
        GroupOptions(sharing)
    }
}

/// A member of a queue group, returned by [`Client::join_group`]. Dropping it leaves the group, and its buffered events
/// go to other members.
#[derive(Debug)]
pub struct Member {
    in_hand: InHand,
    taking: Taking,
}

/// An event that only this member has received. Dropping it acknowledges it, which makes room for the next one.
#[derive(Debug)]
pub struct GroupMessage {
    at: Position,
    delivery: Delivery,
    in_hand: InHand,
    client: Client,
    name: Arc<str>,
}

/// What the application has taken and not dropped.
#[derive(Clone, Debug, Default)]
struct InHand(Arc<Mutex<BTreeSet<Position>>>);

impl InHand {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<Position>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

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

    /// Old name of [`Client::join_group`]. [`Sharing`] is the old form of [`GroupOptions`].
    ///
    /// # Errors
    /// As [`Client::subscribe`].
    pub async fn group(&self, name: &str, filter: Filter, sharing: Sharing) -> Result<Member, ClientError> {
        let command = Command::Join { name: name.into(), filter, sharing };
        let taking =
            Taking::begin(self.clone(), name.into(), Opening::Command(command), |state| state.shared = true).await?;
        Ok(Member { in_hand: InHand::default(), taking })
    }
}

impl Member {
    /// Waits for the next event. Returns `None` when the membership has [ended](Member::ended). This method is cancel
    /// safe.
    pub async fn next(&mut self) -> Option<GroupMessage> {
        let came = self.taking.next().await?;
        Some(self.take(came))
    }

    /// Returns the next event if it has already arrived.
    pub fn try_next(&mut self) -> Option<GroupMessage> {
        let came = self.taking.try_next()?;
        Some(self.take(came))
    }

    fn take(&mut self, Came { at, delivery, .. }: Came) -> GroupMessage {
        self.in_hand.lock().insert(at);
        let (client, name) = (self.taking.client.clone(), self.taking.name.clone());
        GroupMessage { at, delivery, in_hand: self.in_hand.clone(), client, name }
    }

    /// How far the subscription had propagated when the member joined.
    pub fn subscribed(&self) -> &Subscribed {
        &self.taking.answer
    }

    /// The reason why the membership has ended, if it has. Buffered events can still be read.
    pub fn ended(&self) -> Option<ClientError> {
        self.taking.ended()
    }
}

impl Drop for Member {
    /// What the application has in hand it will finish; all else is for others, as soon as the broker hears that this one leaves.
    fn drop(&mut self) {
        let Taking { client, name, .. } = &self.taking;
        for at in std::mem::take(&mut *self.in_hand.lock()) {
            client.command_now(Command::Acknowledge { name: name.clone(), upto: at });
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
        if self.in_hand.lock().remove(&self.at) {
            self.client.command_now(Command::Acknowledge { name: self.name.clone(), upto: self.at });
        }
    }
}
