//! Operations on one durable subscription at its home.

use super::attached::{Attached, Kind};
use crate::client::{Shared, expect_stored, unexpected};
use crate::{Client, ClientError, Subscribed};
use enroute_filter::{Event, Filter};
use enroute_types::{
    Attachment, Command, ConsumerLimits, DurableCommand, DurableInfo, DurableOptions, EventId, FilterChange, Reply,
    StartPosition,
};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The name of a durable subscription and a session with its home. The subscription need not exist yet.
///
/// ```no_run
/// # async fn example(client: enroute_client_core::Client) -> Result<(), Box<dyn std::error::Error>> {
/// # use enroute_client_core::{DurableOptions, StartPosition};
/// let orders = client.durable_handle("orders").await?;
/// let mut options = DurableOptions::default();
/// options.max_attempts = Some(5);
/// orders.create("kind = 'order'".parse()?, StartPosition::Start, options).await?;
/// println!("{} events are waiting", orders.show().await?.waiting);
/// let mut consumer = orders.consumer(None).shared().await?;
/// # Ok(())
/// # }
/// ```
///
/// Every method fails with [`ClientError::Disconnected`] if the connection is lost, and with [`ClientError::Refused`]
/// if the broker refuses.
#[derive(Clone, Debug)]
pub struct DurableHandle {
    home: Client,
    /// The session that the application used to get this handle.
    origin: Weak<Shared>,
    name: Arc<str>,
    force: bool,
    prefetch: Option<u16>,
}

/// An unacknowledged event, as [`DurableHandle::peek`] returns it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WaitingEvent {
    /// The event's id.
    pub id: EventId,
    /// The time since it was published.
    pub age: Duration,
    /// The event.
    pub event: Event,
    /// The names of the filters that matched it, if it waits in a [filter set](crate::filter_set).
    pub matched: Vec<Arc<str>>,
}

impl Client {
    /// Finds the home of a durable subscription, and returns a handle to manage or consume it. If no broker stores the
    /// name, the handle refers to this client's broker.
    ///
    /// # Errors
    /// [`ClientError::Refused`] if several brokers store the name, or if the network cannot reach its home.
    /// [`ClientError::Unreachable`] if this client cannot. A client in its broker's process reaches no other broker.
    pub async fn durable_handle(&self, name: &str) -> Result<DurableHandle, ClientError> {
        let home = self.session_at(name, self.find_durable(name).await?).await?;
        Ok(DurableHandle::new(self, home, name))
    }

    /// Returns a handle for a durable subscription at this client's broker, without looking for its home. If another
    /// broker stores the same name, creating the subscription here makes every event arrive twice.
    ///
    /// # Errors
    /// [`ClientError::Unreachable`] if the broker is unreachable.
    #[doc(hidden)]
    pub async fn durable_handle_here(&self, name: &str) -> Result<DurableHandle, ClientError> {
        Ok(DurableHandle::new(self, self.session_at(name, None).await?, name))
    }
}

impl DurableHandle {
    pub(crate) fn new(origin: &Client, home: Client, name: &str) -> DurableHandle {
        DurableHandle { home, origin: Arc::downgrade(&origin.shared), name: name.into(), force: false, prefetch: None }
    }

    /// Overrides the refusals that protect events and consumers. A forced change of the filter or the ordering key may
    /// discard waiting events, and a forced [`seek`](DurableHandle::seek) ends the attached consumers.
    #[must_use]
    pub fn force(mut self, force: bool) -> DurableHandle {
        self.force = force;
        self
    }

    /// Limits the unacknowledged events that the broker sends to a consumer that is not shared, which are 4,096 by
    /// default. Replies wait behind those events, so a consumer that needs few finishes sooner on a slow link.
    #[must_use]
    #[doc(hidden)]
    pub fn prefetch(mut self, events: u16) -> DurableHandle {
        self.prefetch = Some(events);
        self
    }

    /// The subscription's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The session with the subscription's home.
    pub fn client(&self) -> &Client {
        &self.home
    }

    /// Creates the subscription without consuming it. If it exists with the same filter and options, nothing changes.
    /// If it exists with others, the broker refuses with
    /// [`AlreadyExists`](enroute_types::RejectionKind::AlreadyExists).
    pub async fn create(
        &self,
        filter: Filter,
        start: StartPosition,
        options: DurableOptions,
    ) -> Result<Subscribed, ClientError> {
        Subscribed::from_reply(self.send(DurableCommand::Create { filter, start, options }).await?)
    }

    /// Returns the subscription's configuration and state.
    pub async fn show(&self) -> Result<DurableInfo, ClientError> {
        match self.send(DurableCommand::Show).await? {
            Reply::Durable(info) => Ok(*info),
            reply => Err(unexpected(reply)),
        }
    }

    /// Changes the filter, if one is given, and the options that are set. Without [`force`](DurableHandle::force), the
    /// broker refuses a change that would discard events with
    /// [`FilterChange`](enroute_types::RejectionKind::FilterChange).
    pub async fn update(&self, filter: Option<Filter>, options: DurableOptions) -> Result<Subscribed, ClientError> {
        Subscribed::from_reply(self.send(DurableCommand::Update { filter, options, change: self.change() }).await?)
    }

    /// Moves the subscription to another position. Without [`force`](DurableHandle::force), the broker refuses with
    /// [`InUse`](enroute_types::RejectionKind::InUse) while a consumer is attached.
    pub async fn seek(&self, to: StartPosition) -> Result<(), ClientError> {
        expect_stored(self.send(DurableCommand::Seek { to, force: self.force }).await?)
    }

    /// Returns the oldest unacknowledged events without consuming them: at most `limit`, 1,000 events or 1 MiB.
    pub async fn peek(&self, limit: u32) -> Result<Vec<WaitingEvent>, ClientError> {
        let events = match self.send(DurableCommand::Peek { limit }).await? {
            Reply::Events(events) => events,
            reply => return Err(unexpected(reply)),
        };
        let limits = self.home.connection().borrow().limits.clone();
        let decoded = events.into_iter().map(|peeked| {
            let event = Event::from_bytes(peeked.event, &limits).map_err(ClientError::protocol)?;
            Ok(WaitingEvent { id: peeked.id, age: peeked.age, event, matched: peeked.matched })
        });
        decoded.collect()
    }

    /// Discards the backlog, and returns the number of discarded events.
    pub async fn purge(&self) -> Result<u64, ClientError> {
        count(self.send(DurableCommand::Purge).await?)
    }

    /// Discards the subscription's dead letters, and returns their number.
    pub async fn purge_dead_letters(&self) -> Result<u64, ClientError> {
        count(self.send(DurableCommand::PurgeDeadLetters).await?)
    }

    /// Appends the subscription's dead letters to its backlog, and returns their number.
    pub async fn redeliver_dead_letters(&self) -> Result<u64, ClientError> {
        count(self.send(DurableCommand::RedeliverDeadLetters).await?)
    }

    /// Deletes the subscription and its backlog, and ends the consumers of other sessions. A consumer in this handle's
    /// session receives nothing more but does not end, so drop it.
    pub async fn delete(&self) -> Result<(), ClientError> {
        expect_stored(self.home.command(Command::Forget { name: self.name.clone() }).await?)
    }

    /// Prepares a consumer. If it has a separate session, the application's session sees its gaps and closes it.
    pub(crate) fn attached(&self, kind: Kind) -> Attached {
        if let Some(origin) = self.origin.upgrade().filter(|origin| !Arc::ptr_eq(origin, &self.home.shared)) {
            self.home.shared.gaps.forward_to(&origin.gaps);
            origin.consumers.add(self.name.clone(), &self.home);
        }
        Attached::new(self.home.clone(), self.name.clone(), kind)
    }

    /// The request that attaches a consumer.
    pub(crate) fn start_request(
        &self,
        filter: Option<Filter>,
        shared: Option<ConsumerLimits>,
        key: Option<Arc<str>>,
    ) -> Command {
        let mut attachment = Attachment::default();
        attachment.must_exist = filter.is_none();
        attachment.filter = filter;
        attachment.max_in_flight = self.prefetch.filter(|_| shared.is_none());
        attachment.shared = shared;
        attachment.key = key;
        attachment.change = self.change();
        self.command(DurableCommand::Attach(attachment))
    }

    fn change(&self) -> FilterChange {
        if self.force { FilterChange::Force } else { FilterChange::Safe }
    }

    fn command(&self, command: DurableCommand) -> Command {
        Command::Durable { name: self.name.clone(), command }
    }

    async fn send(&self, command: DurableCommand) -> Result<Reply, ClientError> {
        self.home.execute(self.command(command)).await
    }
}

pub(crate) fn count(response: Reply) -> Result<u64, ClientError> {
    match response {
        Reply::Count(count) => Ok(count),
        reply => Err(unexpected(reply)),
    }
}
