//! The options of a consumer, and the kind of subscription that they select.

use super::{Consumer, ResumeToken, WhenFull};
use crate::consume::attached::{Attached, Kind};
use crate::consume::queue::SubscriptionQueue;
use crate::filter_set::FilterSet;
use crate::{Client, ClientError, DurableHandle};
use enroute_filter::Filter;
use enroute_types::{Command, ConsumerLimits, DurableOptions, EventId, MemberOptions, RejectionKind, StartPosition};
use futures::future::BoxFuture;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const DEFAULT_CAPACITY: usize = 1_024;

/// The options of a [`Consumer`]. Await the builder to subscribe.
///
/// | kind | selected by | further options |
/// | --- | --- | --- |
/// | plain | default | `name`, `capacity`, `when_full` |
/// | durable | [`durable`](Self::durable) | `since`, `max_in_flight` |
/// | shared | `durable` and [`shared`](Self::shared) | `since`, `max_in_flight`, `key`, `ack_wait` |
/// | group | [`group`](Self::group) | `max_in_flight`, `key` |
/// | replay | [`since`](Self::since) or [`resume`](Self::resume) | `name`, `after` |
///
/// The consumer is returned when its subscription is active at all reachable brokers, or after 10 s; see
/// [`Consumer::subscribed`]. It replaces an earlier consumer of the same kind and name in the same session, so give
/// each worker its own connection, or pass one consumer's messages to several tasks.
///
/// # Errors
/// [`ClientError::Refused`] if an option would have no effect, or if the broker refuses. Only a plain consumer can
/// start while the client is disconnected; for the others, wait for [`Client::connected`].
#[derive(Clone, Debug)]
#[must_use = "nothing is subscribed to until this is awaited"]
pub struct ConsumerBuilder {
    target: Target,
    options: Options,
}

#[derive(Clone, Debug)]
enum Target {
    Client(Client, Filter),
    Durable(DurableHandle, Option<Filter>),
    Set(FilterSet),
}

#[derive(Clone, Debug, Default)]
struct Options {
    name: Option<Arc<str>>,
    durable: Option<Arc<str>>,
    is_shared: bool,
    group: Option<Arc<str>>,
    since: Option<Duration>,
    resume: Option<ResumeToken>,
    after: Vec<EventId>,
    max_in_flight: Option<u16>,
    ack_wait: Option<Duration>,
    key: Option<Arc<str>>,
    capacity: Option<usize>,
    when_full: Option<WhenFull>,
    ignores_losses: bool,
}

impl Client {
    /// Returns a builder for a consumer of the events that match a filter. Await it to subscribe. Without options, the
    /// consumer receives the events that are published while it is connected. A client can have thousands of these.
    ///
    /// ```no_run
    /// # async fn example(client: enroute_client_core::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut images = client.consumer("kind = 'image'".parse()?).group("resize").await?;
    /// while let Some(message) = images.next().await {
    ///     let message = message?;
    ///     println!("{}", message.event().to_json());
    ///     message.ack().await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn consumer(&self, filter: Filter) -> ConsumerBuilder {
        ConsumerBuilder { target: Target::Client(self.clone(), filter), options: Options::default() }
    }
}

impl DurableHandle {
    /// Returns a builder for a consumer of this subscription. With a filter, it creates the subscription or changes its
    /// filter as [`update`](DurableHandle::update) does. Without one, the subscription must exist.
    pub fn consumer(&self, filter: Option<Filter>) -> ConsumerBuilder {
        let target = Target::Durable(self.clone(), filter);
        ConsumerBuilder { target, options: Options::default() }.durable(self.name())
    }
}

impl ConsumerBuilder {
    pub(crate) fn for_set(set: FilterSet) -> ConsumerBuilder {
        let options = Options { durable: Some(set.name().into()), is_shared: true, ..Options::default() };
        ConsumerBuilder { target: Target::Set(set), options }
    }

    /// Consumes the durable subscription of this name, creating it if needed. From its creation on, the broker stores
    /// matching events until they are acknowledged, so delivery is at-least-once. The broker needs a data directory.
    ///
    /// Unless it is [shared](Self::shared), this consumer replaces all others, and receives and acknowledges events in
    /// order. It connects to the subscription's home, the broker that stores it, and never fails over to another.
    ///
    /// A filter may widen that of an existing subscription. Any other change needs [`DurableHandle::update`] or
    /// [`DurableHandle::force`].
    pub fn durable(mut self, name: &str) -> Self {
        self.options.durable = Some(name.into());
        self
    }

    /// Shares the durable subscription with any other consumers. Each event goes to one of them, and is redelivered if
    /// that one fails. Messages can be acknowledged in any order, and can be [rejected](super::Message::nack).
    pub fn shared(mut self) -> Self {
        self.options.is_shared = true;
        self
    }

    /// Joins the queue group of this name. Each event goes to one of the members whose filter matches it, at any
    /// broker. Nothing is stored, so delivery is at-most-once. Acknowledging a message makes room for the next one.
    pub fn group(mut self, name: &str) -> Self {
        self.options.group = Some(name.into());
        self
    }

    /// Replays the [durable](crate::Mode::Durable) events that were published within this time before now, and then
    /// delivers new events. No durable event is lost while the consumer is slow or its client reconnects.
    ///
    /// With [`durable`](Self::durable), this is the start of a subscription that the consumer creates. One that exists
    /// keeps its position.
    pub fn since(mut self, age: Duration) -> Self {
        self.options.since = Some(age);
        self
    }

    /// Like [`since`](Self::since), from a position of [`Consumer::resume_token`] or [`ResumeToken::at`]. A position in
    /// the future is refused, because it means that the clock is wrong.
    pub fn resume(mut self, token: ResumeToken) -> Self {
        self.options.resume = Some(token);
        self
    }

    /// For each of these events, starts the replay of that event's broker just after it.
    pub fn after(mut self, events: impl IntoIterator<Item = EventId>) -> Self {
        self.options.after.extend(events);
        self
    }

    /// Limits the unacknowledged messages. Use 1 for slow jobs. The default is 16 for shared consumers and groups.
    /// Otherwise it is 4,096, which is also the broker's limit for every durable consumer.
    pub fn max_in_flight(mut self, messages: u16) -> Self {
        self.options.max_in_flight = Some(messages);
        self
    }

    /// Sets the ack timeout. If a shared consumer holds messages and settles none for this long, the broker redelivers
    /// them to other consumers, and pauses this one until it responds. Default: none.
    pub fn ack_wait(mut self, timeout: Duration) -> Self {
        self.options.ack_wait = Some(timeout);
        self
    }

    /// Keeps the events with the same value of this attribute in order. A shared subscription delivers them one at a
    /// time, and remembers its key. A group gives them to the same member, and all members must use the same key.
    pub fn key(mut self, attribute: &str) -> Self {
        self.options.key = Some(attribute.into());
        self
    }

    /// Names a plain subscription or a replay. Calling [`Client::subscribe`] with the name of a plain subscription
    /// changes its filter. Default: a unique name.
    pub fn name(mut self, name: &str) -> Self {
        self.options.name = Some(name.into());
        self
    }

    /// Sets the most events that a plain consumer buffers. Default: 1,024.
    pub fn capacity(mut self, events: usize) -> Self {
        self.options.capacity = Some(events);
        self
    }

    /// Sets the overflow policy of a plain consumer. Default: [`WhenFull::KeepDurable`].
    pub fn when_full(mut self, policy: WhenFull) -> Self {
        self.options.when_full = Some(policy);
        self
    }

    /// Makes [`Ended`](super::ConsumerError::Ended) the consumer's only error. Use this if losses do not matter, or if
    /// you watch [`Client::next_gap`] and [`Client::connection`] instead.
    pub fn ignore_losses(mut self) -> Self {
        self.options.ignores_losses = true;
        self
    }

    async fn start(self) -> Result<Consumer, ClientError> {
        let ConsumerBuilder { target, options } = self;
        options.check()?;
        match (target, &options.durable, &options.group) {
            (Target::Durable(handle, _), Some(name), _) if **name != *handle.name() => {
                Err(ClientError::invalid("durable() names another subscription than the handle"))
            }
            (Target::Set(set), Some(name), _) if **name != *set.name() => {
                Err(ClientError::invalid("durable() names another subscription than the filter set"))
            }
            (Target::Set(set), ..) => {
                set.create(None, DurableOptions::default()).await?;
                options.attach(set.queue().clone(), None).await
            }
            (Target::Durable(handle, filter), ..) => options.attach(handle, filter).await,
            (Target::Client(client, filter), Some(name), _) => {
                options.attach(client.durable_handle(name).await?, Some(filter)).await
            }
            (Target::Client(client, filter), _, Some(name)) => options.join(client, name.clone(), filter).await,
            (Target::Client(client, filter), ..) => options.subscribe(client, filter).await,
        }
    }
}

impl IntoFuture for ConsumerBuilder {
    type Output = Result<Consumer, ClientError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.start())
    }
}

impl Options {
    /// Checks that every option has an effect.
    fn check(&self) -> Result<(), ClientError> {
        let durable = self.durable.is_some();
        let group = self.group.is_some();
        let shared = self.is_shared;
        let replay = self.since.is_some() || self.resume.is_some();
        let has_buffer = self.capacity.is_some() || self.when_full.is_some();
        let conflicts = [
            (durable && group, "durable() cannot be combined with group(): use durable() and shared()"),
            (durable && self.resume.is_some(), "durable() cannot be combined with resume(): use DurableHandle::seek"),
            (group && replay, "group() cannot be combined with since() or resume(), because a group stores nothing"),
            (self.since.is_some() && self.resume.is_some(), "since() cannot be combined with resume()"),
            (shared && !durable, "shared() needs durable()"),
            (!self.after.is_empty() && !replay, "after() needs since() or resume()"),
            (!self.after.is_empty() && durable, "after() cannot be combined with durable(): use DurableHandle::seek"),
            (self.ack_wait.is_some() && !shared, "ack_wait() needs durable() and shared()"),
            (self.key.is_some() && !shared && !group, "key() needs shared() or group()"),
            (self.max_in_flight.is_some() && !durable && !group, "max_in_flight() needs durable() or group()"),
            (self.name.is_some() && (durable || group), "name() has no effect: durable() or group() sets the name"),
            (
                has_buffer && (durable || group || replay),
                "capacity() and when_full() need a plain consumer, because no other kind drops buffered events",
            ),
            (
                self.capacity.is_some() && self.when_full == Some(WhenFull::HoldUp),
                "capacity() has no effect with WhenFull::HoldUp, which uses the client's delivery window",
            ),
            (self.max_in_flight == Some(0), "max_in_flight() must be at least 1"),
            (self.capacity == Some(0), "capacity() must be at least 1"),
        ];
        let conflict = conflicts.into_iter().find(|(applies, _)| *applies);
        conflict.map_or(Ok(()), |(_, message)| Err(ClientError::invalid(message)))
    }

    async fn attach(&self, mut handle: DurableHandle, filter: Option<Filter>) -> Result<Consumer, ClientError> {
        if let Some(age) = self.since {
            let needs_filter = || ClientError::invalid("since() needs the filter of a new durable subscription");
            let filter = filter.clone().ok_or_else(needs_filter)?;
            match handle.create(filter, StartPosition::Ago(age), DurableOptions::default()).await {
                Err(ClientError::Refused(it))
                    if it.rejection().is_some_and(|it| it.kind == RejectionKind::AlreadyExists) => {}
                created => drop(created?),
            }
        }
        if let Some(messages) = self.max_in_flight.filter(|_| !self.is_shared) {
            handle = handle.prefetch(messages);
        }
        let at_once = self.max_in_flight.unwrap_or(ConsumerLimits::default().at_once);
        let limits = self.is_shared.then_some(ConsumerLimits { at_once, within: self.ack_wait });
        let request = handle.start_request(filter, limits, self.key.clone());
        let kind = if self.is_shared { Kind::Shared } else { Kind::Exclusive };
        Consumer::attach(handle.attached(kind), request, !self.ignores_losses).await
    }

    async fn join(&self, client: Client, name: Arc<str>, filter: Filter) -> Result<Consumer, ClientError> {
        let max_in_flight = self.max_in_flight.unwrap_or(MemberOptions::default().at_once);
        let sharing = MemberOptions { at_once: max_in_flight, by: self.key.clone() };
        let request = Command::Join { name: name.clone(), filter, sharing };
        let attached = Attached::new(client, name, Kind::Group { max_in_flight });
        Consumer::attach(attached, request, !self.ignores_losses).await
    }

    async fn subscribe(&self, client: Client, filter: Filter) -> Result<Consumer, ClientError> {
        let (name, reports_losses) = (self.name.clone().unwrap_or_else(unique_name), !self.ignores_losses);
        if let Some(start) = self.replay_start()? {
            return Consumer::replay(client, name, filter, start, reports_losses).await;
        }
        let (capacity, when_full) = (self.capacity.unwrap_or(DEFAULT_CAPACITY), self.when_full.unwrap_or_default());
        Consumer::plain(client, filter, SubscriptionQueue::new(name, capacity, when_full, reports_losses)).await
    }

    /// The maximum age of a replay's first event, and its position.
    fn replay_start(&self) -> Result<Option<(Duration, ResumeToken)>, ClientError> {
        let Some(token) = self.since.map(ResumeToken::ago).or_else(|| self.resume.clone()) else { return Ok(None) };
        let in_future = || ClientError::invalid("the replay starts in the future: check the clock");
        let since = self.since.or_else(|| token.age()).ok_or_else(in_future)?;
        Ok(Some((since, self.after.iter().copied().fold(token, ResumeToken::after))))
    }
}

fn unique_name() -> Arc<str> {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    format!("enroute.consumer.{}", NEXT.fetch_add(1, Ordering::Relaxed)).into()
}
