//! Operations on one durable subscription at its home.

use super::attached::{Attached, Kind, StartRequest};
use super::listing::info_from_status;
use crate::client::{Shared, expect_stored, unexpected};
use crate::{Client, ClientError, Response, Subscribed};
use enroute_filter::{Event, Filter};
use enroute_protocol::{
    Attachment, Command, CommandExt, ConsumerLimits, DurableCommand, DurableInfo, DurableOptions, EventId,
    FilterChange, Refusal, RejectionKind, ReplyExt, StartPosition,
};
use enroute_wire::WireError;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The name of a durable subscription and a session with its home. The subscription need not exist yet.
///
/// ```no_run
/// # async fn example(client: enroute_session::Client) -> Result<(), Box<dyn std::error::Error>> {
/// # use enroute_session::{DurableOptions, StartPosition};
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
/// Every method fails with [`ClientError::Disconnected`] if the connection is lost, with [`ClientError::Refused`] if
/// the broker refuses, and with [`ClientError::Unsendable`] if the broker is too old for the operation.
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

    /// Limits the unacknowledged events that the broker sends to [`consume`](DurableHandle::consume), which are 4,096
    /// by default. Replies wait behind those events, so a consumer that needs few finishes sooner on a slow link.
    /// Brokers of release 0.1.1 keep the default.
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
    /// If it exists with others, the broker refuses with [`RejectionKind::AlreadyExists`].
    pub async fn create(
        &self,
        filter: Filter,
        start: StartPosition,
        options: DurableOptions,
    ) -> Result<Subscribed, ClientError> {
        if self.home.has_extensions() || start != StartPosition::End || options != DurableOptions::default() {
            return subscribed(self.send(DurableCommand::Create { filter, start, options }).await?);
        }
        // An older broker creates a subscription only for a consumer.
        match self.show().await {
            Ok(info) if info.filter == format!("{filter:#}") => Ok(Subscribed::InForce { brokers: 0 }),
            Ok(info) => {
                let message = format!("'{}' exists with the filter {}", self.name, info.filter);
                Err(RejectionKind::AlreadyExists.refusal(message).into())
            }
            Err(ClientError::Refused(Refusal::UnknownName { .. })) => {
                let request = self.subscribe_durably(filter, None);
                Attached::new(self.home.clone(), self.name.clone(), Kind::Exclusive).start(request).await
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the subscription's configuration and state.
    pub async fn show(&self) -> Result<DurableInfo, ClientError> {
        if !self.home.has_extensions() {
            return info_from_status(&self.home, &self.name).await;
        }
        match self.send(DurableCommand::Show).await? {
            Response::Data(ReplyExt::Durable(info)) => Ok(*info),
            response => Err(mismatch(response)),
        }
    }

    /// Changes the filter, if one is given, and the options that are set. Without [`force`](DurableHandle::force), the
    /// broker refuses a change that would discard events with [`RejectionKind::FilterChange`].
    pub async fn update(&self, filter: Option<Filter>, options: DurableOptions) -> Result<Subscribed, ClientError> {
        subscribed(self.send(DurableCommand::Update { filter, options, change: self.change() }).await?)
    }

    /// Moves the subscription to another position. Without [`force`](DurableHandle::force), the broker refuses with
    /// [`RejectionKind::InUse`] while a consumer is attached.
    pub async fn seek(&self, to: StartPosition) -> Result<(), ClientError> {
        match self.send(DurableCommand::Seek { to, force: self.force }).await? {
            Response::Reply(reply) => expect_stored(reply),
            response => Err(mismatch(response)),
        }
    }

    /// Returns the oldest unacknowledged events without consuming them: at most `limit`, 1,000 events or 1 MiB.
    pub async fn peek(&self, limit: u32) -> Result<Vec<WaitingEvent>, ClientError> {
        let events = match self.send(DurableCommand::Peek { limit }).await? {
            Response::Data(ReplyExt::Events(events)) => events,
            response => return Err(mismatch(response)),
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

    /// Appends the subscription's dead letters to its backlog, and returns their number.
    pub async fn redeliver_dead_letters(&self) -> Result<u64, ClientError> {
        count(self.send(DurableCommand::RedeliverDeadLetters).await?)
    }

    /// Deletes the subscription and its backlog, and ends the consumers of other sessions. A consumer in this handle's
    /// session receives nothing more but does not end, so drop it.
    pub async fn delete(&self) -> Result<(), ClientError> {
        // `Forget` is the same operation, and brokers of every release know it.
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

    pub(crate) fn subscribe_durably(&self, filter: Filter, shared: Option<ConsumerLimits>) -> StartRequest {
        StartRequest::Command(Command::SubscribeDurably { name: self.name.clone(), filter, shared })
    }

    /// The request that attaches a consumer.
    pub(crate) async fn start_request(
        &self,
        filter: Option<Filter>,
        shared: Option<ConsumerLimits>,
        key: Option<Arc<str>>,
    ) -> Result<StartRequest, ClientError> {
        if self.home.has_extensions() {
            let mut attachment = Attachment::default();
            attachment.must_exist = filter.is_none();
            attachment.filter = filter;
            attachment.max_in_flight = self.prefetch.filter(|_| shared.is_none());
            attachment.shared = shared;
            attachment.key = key;
            attachment.change = self.change();
            return Ok(StartRequest::Extension(self.command(DurableCommand::Attach(attachment))));
        }
        if key.is_some() {
            return Err(ClientError::Unsendable(WireError::Older { what: "ordering keys of durable subscriptions" }));
        }
        Ok(self.subscribe_durably(self.filter_for_older_broker(filter).await?, shared))
    }

    /// An older broker needs a filter and accepts any change of it, so the client does the checking.
    async fn filter_for_older_broker(&self, filter: Option<Filter>) -> Result<Filter, ClientError> {
        let parse = |info: &DurableInfo| info.filter.parse::<Filter>().map_err(ClientError::protocol);
        let Some(filter) = filter else { return parse(&self.show().await?) };
        // The lookup fails for a new subscription, and for a client that may not read the status.
        if !self.force
            && let Ok(info) = self.show().await
            && (info.waiting > 0 || info.consumers > 0)
            && info.filter != format!("{filter:#}")
            && !parse(&info).is_ok_and(|current| covers(&filter, &current))
        {
            let message = format!("'{}' has the filter {}; changing it may discard events", self.name, info.filter);
            return Err(RejectionKind::FilterChange.refusal(message).into());
        }
        Ok(filter)
    }

    fn change(&self) -> FilterChange {
        if self.force { FilterChange::Force } else { FilterChange::Safe }
    }

    fn command(&self, command: DurableCommand) -> CommandExt {
        CommandExt::Durable { name: self.name.clone(), command }
    }

    async fn send(&self, command: DurableCommand) -> Result<Response, ClientError> {
        self.home.command_ext(self.command(command)).await
    }
}

pub(crate) fn covers(wider: &Filter, narrower: &Filter) -> bool {
    narrower.conjunctions().iter().all(|part| wider.conjunctions().iter().any(|wide| wide.covers(part)))
}

pub(crate) fn subscribed(response: Response) -> Result<Subscribed, ClientError> {
    match response {
        Response::Reply(reply) => Subscribed::from_reply(reply),
        response => Err(mismatch(response)),
    }
}

pub(crate) fn count(response: Response) -> Result<u64, ClientError> {
    match response {
        Response::Data(ReplyExt::Count(count)) => Ok(count),
        response => Err(mismatch(response)),
    }
}

pub(crate) fn mismatch(response: Response) -> ClientError {
    match response {
        Response::Reply(reply) => unexpected(reply),
        Response::Data(data) => ClientError::protocol(format!("unexpected reply: {data:?}")),
    }
}
