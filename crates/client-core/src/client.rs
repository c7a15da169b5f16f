//! The application's handle to a session.

use crate::connection::Transport;
use crate::connection::failover::{DialTarget, Failover};
use crate::connection::notices::Notices;
use crate::connection::request::{Request, unless_refused};
use crate::connection::request_queue::{RequestQueue, session_ended};
use crate::connection::stream::Stream;
use crate::connection::task::{SessionState, SessionTask};
use crate::consume::gaps::Gaps;
use crate::consume::home::{ConsumerSessions, HomeConnector};
use crate::consume::inbox::{Arrival, Inbox};
use crate::consume::queue::SubscriptionQueue;
use crate::in_process::{Accepted, BrokerQueue, Inlet};
use crate::memory::Account;
use crate::publish::offline_buffer::OfflineBuffer;
use crate::rate::Rate;
use crate::{ClientError, ConnectionStatus, NodeStatus, Notice, Options, Publisher, Settings};
use enroute_filter::{Comparison, Conjunction, Constraint, Event, Filter};
use enroute_types::{BrokerId, Command, EventId, Gap, Home, Receipt, Refusal, Reply, Trace};
use futures::TryFutureExt;
use futures::stream::{BoxStream, StreamExt, unfold};
use std::fmt;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{oneshot, watch};

/// A session with a broker. Clones share the session. It ends when the last clone is dropped, and the broker then
/// removes its subscriptions and advertisements, except for durable subscriptions.
#[derive(Clone)]
pub struct Client {
    pub(crate) shared: Arc<Shared>,
    /// Connects to other brokers, if the session is over a network.
    pub(crate) redirector: Option<Redirector>,
    pub(crate) home_connector: Option<HomeConnector>,
    /// Whether the session has several addresses to reconnect to.
    pub(crate) fails_over: bool,
}

/// Opens a session with another broker, using the same settings as the current session.
pub type Redirector = Arc<dyn Fn(Home) -> ConnectFuture + Send + Sync>;
/// A future that resolves to a new session.
pub type ConnectFuture = Pin<Box<dyn Future<Output = Result<Client, ClientError>> + Send>>;

pub(crate) struct Shared {
    pub(crate) requests: Arc<RequestQueue>,
    pub(crate) inbox: Arc<Inbox>,
    notices: Arc<Notices>,
    pub(crate) gaps: Arc<Gaps>,
    pub(crate) consumers: ConsumerSessions,
    status: watch::Receiver<ConnectionStatus>,
    losses: watch::Receiver<u64>,
    /// The number of [traces](Client::trace) so far, which makes the names of their advertisements unique.
    traces: AtomicU64,
    /// The account of a broker in this process.
    memory: OnceLock<Arc<Account>>,
    pub(crate) confinement: OnceLock<Confinement>,
    /// The rate that a broker in this process applies to the session.
    rate: OnceLock<Arc<Rate>>,
}

/// Returns the warning for an event that can never leave a broker in this process.
pub(crate) type Confinement = Box<dyn Fn(&Event) -> Option<String> + Send + Sync>;

impl Drop for Shared {
    fn drop(&mut self) {
        self.requests.abandon();
    }
}

/// How far a subscription or an advertisement had propagated when the broker confirmed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subscribed {
    /// It is active at all reachable brokers, so no event that is published from now on is missed.
    InForce {
        /// The number of other brokers.
        brokers: u32,
    },
    /// It exists, but some brokers did not confirm it in time. It keeps propagating to them.
    Partial {
        /// The brokers that have not confirmed. The list is empty before the session's first connection.
        missing: Vec<BrokerId>,
    },
}

/// A received event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The event's id.
    pub id: EventId,
    /// The event.
    pub event: Event,
    /// The names of this client's matching subscriptions, sorted.
    pub subscriptions: Arc<[Arc<str>]>,
}

impl Delivery {
    /// Whether the publisher is waiting for a [reply](Client::reply).
    pub fn is_request(&self) -> bool {
        self.id.is_request()
    }
}

impl Client {
    /// Starts a session over the stream that `connect` returns. The stream must signal its end, as a pipe does. With
    /// [`Options::reconnect`], `connect` is called again for each new connection. The session runs on the current tokio
    /// runtime.
    ///
    /// # Errors
    /// Any error of `connect`, [`ClientError::HelloRefused`], [`ClientError::Protocol`] or
    /// [`ClientError::Disconnected`].
    #[doc(hidden)]
    pub async fn start<C, F, S>(mut connect: C, options: Options) -> Result<Client, ClientError>
    where
        C: FnMut() -> F + Send + 'static,
        F: Future<Output = Result<S, ClientError>> + Send + 'static,
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let brokers = Failover::new(1, false, move |_| connect().map_ok(Stream::new));
        let (client, task) = Client::new(brokers, options, Settings::default());
        task.start().await.map(|()| client)
    }

    /// Like [`Client::start`], for a broker in this process. Only `enroute-node` uses it, and it may change.
    ///
    /// # Errors
    /// Any error of `connect`.
    #[doc(hidden)]
    pub async fn start_in_process<C, F, I, Q>(mut connect: C, options: Options) -> Result<Client, ClientError>
    where
        C: FnMut() -> F + Send + 'static,
        F: Future<Output = Result<Accepted<I, Q>, ClientError>> + Send + 'static,
        I: Inlet,
        Q: BrokerQueue,
    {
        let (client, task) = Client::new(Failover::new(1, false, move |_| connect()), options, Settings::default());
        client.shared.requests.set_local();
        task.start().await.map(|()| client)
    }

    /// Like [`Client::start`], for one of several brokers on a network. The session tries them in turn, and after a
    /// lost connection it starts with the next one. Each side treats about 14 s without a heartbeat as a lost
    /// connection.
    ///
    /// # Errors
    /// As [`Client::start`], if no broker accepts the session and [`Settings::offline`] is not set.
    #[doc(hidden)]
    pub async fn start_remote<C, F, S>(
        brokers: usize,
        mut connect: C,
        options: Options,
        settings: Settings,
    ) -> Result<Client, ClientError>
    where
        C: FnMut(DialTarget) -> F + Send + 'static,
        F: Future<Output = Result<S, ClientError>> + Send + 'static,
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let connect = move |target| connect(target).map_ok(Stream::new);
        let offline = settings.offline;
        let fails_over = brokers > 1 && (options.reconnect || offline);
        let (mut client, task) = Client::new(Failover::new(brokers, true, connect), options, settings);
        client.fails_over = fails_over;
        if offline {
            task.spawn(None)
        } else {
            task.start().await?
        }
        Ok(client)
    }

    fn new<C, F, T>(mut brokers: Failover<C>, mut options: Options, settings: Settings) -> (Client, SessionTask<C>)
    where
        C: FnMut(DialTarget) -> F + Send + 'static,
        F: Future<Output = Result<T, ClientError>> + Send + 'static,
        T: Transport,
    {
        options.reconnect |= settings.offline;
        brokers.invitation = settings.invitation;
        brokers.invitation_file = settings.invitation_file;
        brokers.replicas = settings.replicas;
        (brokers.liveness.interval, brokers.liveness.progress) = (settings.keep_alive, settings.progress);
        let (requests, notices) = (Arc::<RequestQueue>::default(), Arc::<Notices>::default());
        let inbox = Arc::new(Inbox::new(options.delivery_window));
        let (status_sender, status) = watch::channel(ConnectionStatus::new());
        let (losses_sender, losses) = watch::channel(0);
        let status_sender = Arc::new(status_sender);
        let gaps = Arc::new(Gaps::new(&status_sender));
        let session = SessionState {
            requests: Arc::clone(&requests),
            inbox: Arc::clone(&inbox),
            notices: Arc::clone(&notices),
            gaps: Arc::clone(&gaps),
            status: status_sender,
            losses: losses_sender,
            offline: OfflineBuffer::new(settings.waiting_publications),
            reason: session_ended(),
        };
        let shared = Arc::new(Shared {
            requests,
            inbox,
            notices,
            gaps,
            consumers: ConsumerSessions::default(),
            status,
            losses,
            traces: AtomicU64::new(0),
            memory: OnceLock::new(),
            confinement: OnceLock::new(),
            rate: OnceLock::new(),
        });
        (Client::from_shared(shared), SessionTask::new(brokers, options, session))
    }

    pub(crate) fn from_shared(shared: Arc<Shared>) -> Client {
        Client { shared, redirector: None, home_connector: None, fails_over: false }
    }

    /// The memory account of a broker in this process, which `enroute-node` sets. It may change.
    #[doc(hidden)]
    pub fn memory(&self) -> &OnceLock<Arc<Account>> {
        &self.shared.memory
    }

    /// The rate that a broker in this process applies to the session, which `enroute-node` sets. It may change.
    #[doc(hidden)]
    pub fn rate(&self) -> &OnceLock<Arc<Rate>> {
        &self.shared.rate
    }

    /// Leaves events in the queue of a broker in this process until they are about to be read, so that its limits apply
    /// to them. Call this before the first subscription. Only the gateway uses it, and it may change.
    #[doc(hidden)]
    pub fn narrow_window(&self) {
        self.shared.inbox.narrow();
    }

    /// Calls a function at the session's first loss, so that no task has to wait for that. Only the gateway uses it, and it
    /// may change.
    #[doc(hidden)]
    pub fn on_first_loss(&self, call: impl FnOnce() + Send + 'static) {
        self.shared.inbox.on_first_loss(Box::new(call));
    }

    /// Sets the function that opens sessions with other brokers. `enroute-client` calls this.
    #[must_use]
    #[doc(hidden)]
    pub fn with_redirector(self, redirector: Redirector) -> Client {
        Client { redirector: Some(redirector), ..self }
    }

    /// The id of the current or most recent broker. It is 0 before the first connection; see [`Client::connection`].
    pub fn broker(&self) -> BrokerId {
        self.shared.status.borrow().broker.unwrap_or(BrokerId(0))
    }

    /// Returns a watch channel with the state of the connection.
    ///
    /// ```no_run
    /// # async fn example(client: enroute_client_core::Client) {
    /// let mut connection = client.connection();
    /// while connection.changed().await.is_ok() {
    ///     let connection = connection.borrow_and_update();
    ///     println!("{:?}, last error: {:?}", connection.state(), connection.last_error());
    /// }
    /// # }
    /// ```
    pub fn connection(&self) -> watch::Receiver<ConnectionStatus> {
        self.shared.status.clone()
    }

    /// Waits until the session is connected, and returns the broker's id. Use it before retrying an operation that
    /// failed with a lost connection.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`] if the session has ended.
    pub async fn connected(&self) -> Result<BrokerId, ClientError> {
        let mut status = self.connection();
        let connected = status.wait_for(ConnectionStatus::is_connected).await.is_ok();
        if connected { Ok(self.broker()) } else { Err(self.shared.requests.reason()) }
    }

    /// Returns a watch channel with the total number of events that brokers have dropped because this client reads too
    /// slowly. The channel closes when the session ends.
    #[doc(hidden)]
    pub fn lost(&self) -> watch::Receiver<u64> {
        self.shared.losses.clone()
    }

    /// Waits for the next gap: a range of reliable or durable events that may have matched a subscription and cannot be
    /// delivered. This includes the gaps of consumers that were redirected to another broker. Returns `None` when the
    /// session has ended. This method is cancel safe.
    ///
    /// No gap is dropped. Once 4,096 are unread, a new one widens the last gap of the same broker.
    pub async fn next_gap(&self) -> Option<Gap> {
        self.shared.gaps.recv().await
    }

    /// Returns the results of [`Client::next_gap`] as a stream. It does not keep the session alive.
    #[doc(hidden)]
    pub fn gap_stream(&self) -> BoxStream<'static, Gap> {
        self.shared.gaps.clone().into_stream()
    }

    /// Returns the next [gap](Client::next_gap) if it has already been reported.
    #[doc(hidden)]
    pub fn try_next_gap(&self) -> Option<Gap> {
        self.shared.gaps.lock().items.pop_front()
    }

    /// Creates or replaces a subscription whose events arrive through [`Client::next`]. Returns when it is active at
    /// all reachable brokers, or after 10 s. [`Client::consumer`] gives a subscription its own stream.
    ///
    /// # Errors
    /// [`ClientError::Refused`], [`ClientError::Disconnected`], [`ClientError::Unsendable`].
    pub async fn subscribe(&self, name: &str, filter: Filter) -> Result<Subscribed, ClientError> {
        self.shared.inbox.open_subscription(name);
        Subscribed::from_reply(self.command(Command::Subscribe { name: name.into(), filter }).await?)
    }

    /// Returns an idempotent producer, which stores each durable event exactly once; see [`Publisher`]. A session has
    /// one producer at a time, so the later events of its previous one fail with `TakenOver`.
    ///
    /// # Errors
    /// As [`Client::subscribe`]. A broker without a data directory refuses.
    pub async fn publisher(&self, name: &str) -> Result<Publisher, ClientError> {
        Publisher::begin(self.clone(), name.into()).await
    }

    /// Removes a subscription. Events that are already in transit may still arrive.
    ///
    /// # Errors
    /// As [`Client::subscribe`]. The broker refuses an unknown name.
    pub async fn unsubscribe(&self, name: &str) -> Result<(), ClientError> {
        // Look the stream up now, because a newer one may take its name before the reply arrives.
        let stream = self.shared.inbox.stream(name);
        let withdrawn = expect_withdrawn(self.command(Command::Unsubscribe { name: name.into() }).await?);
        if let Some(queue) = stream {
            self.shared.inbox.end_stream(&queue, ClientError::disconnected("the client has unsubscribed"));
        }
        withdrawn
    }

    /// The effective filter of a confirmed subscription, if the broker's access rules have narrowed the requested one.
    pub fn narrowed(&self, name: &str) -> Option<Filter> {
        self.shared.consumers.get(name).as_ref().unwrap_or(self).shared.requests.active.narrowed(name)
    }

    /// Makes the broker reload its access rules, and returns their number.
    ///
    /// # Errors
    /// [`ClientError::Refused`] if this client lacks the admin right, or if the rules are invalid. The old rules then
    /// stay.
    pub async fn reload_access(&self) -> Result<u32, ClientError> {
        match self.command(Command::ReloadAccess).await? {
            Reply::Reloaded { rules } => Ok(rules),
            reply => Err(unexpected(reply)),
        }
    }

    /// Waits for the next event. Returns `None` when the session has ended. This method is cancel safe.
    pub async fn next(&self) -> Option<Delivery> {
        Some(self.shared.inbox.next().await?.delivery)
    }

    /// Like [`Client::next`], with the event's age. Only the C library uses it, and it may change.
    #[doc(hidden)]
    pub async fn next_message(&self) -> Option<crate::consumer::Message> {
        self.shared.inbox.next().await.map(crate::consumer::Message::plain)
    }

    /// Returns the results of [`Client::next`] as a stream. Like a clone of the client, it keeps the session alive and
    /// competes with other readers for each event.
    #[doc(hidden)]
    pub fn event_stream(&self) -> BoxStream<'static, Delivery> {
        self.shared.inbox.mailbox.allow_streams();
        unfold(self.clone(), async |client| Some((client.next().await?, client))).fuse().boxed()
    }

    /// Like [`Client::event_stream`], with the events' ages.
    pub(crate) fn arrivals(&self) -> BoxStream<'static, Arrival> {
        self.shared.inbox.mailbox.allow_streams();
        unfold(self.clone(), async |client| Some((client.shared.inbox.next().await?, client))).fuse().boxed()
    }

    /// Returns the next event if it has already arrived.
    #[doc(hidden)]
    pub fn try_next(&self) -> Option<Delivery> {
        Some(self.shared.inbox.try_next()?.delivery)
    }

    /// Waits for the next notice about the connection. Returns `None` when the session has ended. Only the latest 1,024
    /// unread notices are kept. This method is cancel safe.
    pub async fn next_notice(&self) -> Option<Notice> {
        self.shared.notices.recv().await
    }

    /// Returns the results of [`Client::next_notice`] as a stream. It does not keep the session alive.
    #[doc(hidden)]
    pub fn notice_stream(&self) -> BoxStream<'static, Notice> {
        self.shared.notices.clone().into_stream()
    }

    /// Returns the broker's status.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`], [`ClientError::Protocol`].
    pub async fn status(&self) -> Result<NodeStatus, ClientError> {
        read_status(&self.status_json().await?)
    }

    /// Returns the broker's status as JSON, which can have more fields than [`NodeStatus`].
    ///
    /// # Errors
    /// [`ClientError::Disconnected`].
    #[doc(hidden)]
    pub async fn status_json(&self) -> Result<String, ClientError> {
        self.query(None).await
    }

    /// Shows how the broker would route an event, and why, without publishing it.
    ///
    /// Brokers announce only the filters that are relevant to advertised events, so this call advertises the event
    /// while it runs. Use a client that publishes nothing. If the client may not publish the event, the trace knows only
    /// the filters that other advertisements have attracted, and is not [`complete`](Trace::complete).
    ///
    /// # Errors
    /// As [`Client::advertise`], and [`ClientError::Refused`] without the admin right.
    pub async fn trace(&self, event: Event) -> Result<Trace, ClientError> {
        self.trace_with_denial(event).await.map(|(trace, _)| trace)
    }

    /// Like [`Client::trace`], but also returns the reason if the client may not publish the event. Only this project's
    /// programs use it, and it may change.
    ///
    /// # Errors
    /// As [`Client::trace`].
    #[doc(hidden)]
    pub async fn trace_with_denial(&self, event: Event) -> Result<(Trace, Option<Refusal>), ClientError> {
        // Filters do not see the markers of the values that they read from the payload.
        let attributes = event.attributes().filter(|(name, _)| !name.contains(Event::HIDDEN));
        let constraints = attributes.map(|(name, value)| Constraint::compare(name, Comparison::Eq, value));
        let filter = Conjunction::new(constraints).map_or_else(Filter::always, Filter::from);
        let number = self.shared.traces.fetch_add(1, Ordering::Relaxed);
        let advertisement = AdvertisementGuard { client: self, name: format!("trace {number}") };
        let denial = match self.advertise(&advertisement.name, filter).await {
            Ok(_) => None,
            Err(ClientError::Refused(denial @ Refusal::NotPermitted(_))) => Some(denial),
            Err(error) => return Err(error),
        };
        let mut trace = read_trace(&self.query(Some(event)).await?)?;
        trace.complete &= denial.is_none();
        Ok((trace, denial))
    }

    async fn query(&self, event: Option<Event>) -> Result<String, ClientError> {
        self.call(|answer| Request::Status { event, answer }).await
    }

    /// Ends the session for all clones, and the sessions of its durable consumers. It sends queued requests and waits
    /// up to 12 s for their replies. Dropping the last clone ends the session without waiting.
    pub async fn close(&self) {
        self.shared.consumers.close().await;
        self.close_session().await;
    }

    pub(crate) async fn close_session(&self) {
        for command in self.inbox().durable.leave_commands() {
            self.command_nowait(command);
        }
        let (sender, done) = oneshot::channel();
        self.shared.requests.begin_close();
        if self.shared.requests.put(Request::Close { done: sender }).await.is_ok() {
            // The sender is dropped when the session has ended.
            let _ = done.await;
        }
    }

    /// Creates a subscription whose deliveries go to `queue`.
    pub(crate) async fn subscribe_stream(
        &self,
        filter: Filter,
        queue: &Arc<SubscriptionQueue>,
    ) -> Result<Subscribed, ClientError> {
        let (sender, answer) = oneshot::channel();
        let command = Command::Subscribe { name: queue.name.clone(), filter };
        let open = || self.shared.inbox.open_stream(queue.clone());
        self.shared.requests.put_with(Request::Command { command: Box::new(command), answer: sender }, open).await?;
        Subscribed::from_reply(answer.await.map_err(|_| self.shared.requests.reason())??)
    }

    /// Unsubscribes without waiting, unless a newer subscription has taken the queue's name.
    pub(crate) fn unsubscribe_stream(&self, queue: &Arc<SubscriptionQueue>) {
        if self.shared.inbox.drop_stream(queue) {
            self.command_nowait(Command::Unsubscribe { name: queue.name.clone() });
        }
    }

    /// Sends a command and ignores the reply.
    pub(crate) fn command_nowait(&self, command: Command) {
        self.shared.requests.put_now(Request::Command { command: Box::new(command), answer: oneshot::channel().0 });
    }

    /// Sends a command immediately, and returns a future for the reply.
    pub(crate) fn command_pipelined(
        &self,
        command: Command,
    ) -> impl Future<Output = Result<Reply, ClientError>> + Send + use<> {
        let (sender, answer) = oneshot::channel();
        self.shared.requests.put_now(Request::Command { command: Box::new(command), answer: sender });
        let requests = self.shared.requests.clone();
        async move { answer.await.map_err(|_| requests.reason())? }
    }

    /// Like [`Client::command_pipelined`], and a refusal is an error.
    pub(crate) fn execute_pipelined(
        &self,
        command: Command,
    ) -> impl Future<Output = Result<Reply, ClientError>> + Send + use<> {
        let reply = self.command_pipelined(command);
        async move { unless_refused(reply.await?) }
    }

    pub(crate) fn inbox(&self) -> &Inbox {
        &self.shared.inbox
    }

    pub(crate) async fn command(&self, command: Command) -> Result<Reply, ClientError> {
        self.call(|answer| Request::Command { command: Box::new(command), answer }).await
    }

    /// Sends a command and waits for the reply. A refusal is an error.
    ///
    /// # Errors
    /// [`ClientError::Refused`], [`ClientError::Disconnected`], [`ClientError::Unsendable`].
    #[doc(hidden)]
    pub async fn execute(&self, command: Command) -> Result<Reply, ClientError> {
        unless_refused(self.command(command).await?)
    }

    /// Queues a request, and waits for its reply.
    pub(crate) async fn call<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<Result<T, ClientError>>) -> Request,
    ) -> Result<T, ClientError> {
        let (sender, answer) = oneshot::channel();
        self.shared.requests.put(request(sender)).await?;
        answer.await.map_err(|_| self.shared.requests.reason())?
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("connection", &*self.shared.status.borrow()).finish_non_exhaustive()
    }
}

pub(crate) fn expect_stored(reply: Reply) -> Result<(), ClientError> {
    match reply {
        Reply::Stored => Ok(()),
        reply => Err(unexpected(reply)),
    }
}

pub(crate) fn expect_receipt(reply: Reply) -> Result<Receipt, ClientError> {
    match reply {
        Reply::Published(receipt) => Ok(receipt),
        reply => Err(unexpected(reply)),
    }
}

// Parsing is in separate functions, because the body of an async function is compiled again in every program that calls
// it.

fn read_status(text: &str) -> Result<NodeStatus, ClientError> {
    serde_json::from_str(text).map_err(ClientError::protocol)
}

fn read_trace(text: &str) -> Result<Trace, ClientError> {
    serde_json::from_str(text).map_err(ClientError::protocol)
}

/// Removes an advertisement when dropped, without waiting for the reply.
struct AdvertisementGuard<'c> {
    client: &'c Client,
    name: String,
}

impl Drop for AdvertisementGuard<'_> {
    fn drop(&mut self) {
        self.client.command_nowait(Command::Unadvertise { name: self.name.as_str().into() });
    }
}

impl Subscribed {
    pub(crate) fn from_reply(reply: Reply) -> Result<Subscribed, ClientError> {
        match reply {
            Reply::InForce { brokers } => Ok(Subscribed::InForce { brokers }),
            Reply::Partial { missing } => Ok(Subscribed::Partial { missing }),
            reply => Err(unexpected(reply)),
        }
    }
}

pub(crate) fn expect_withdrawn(reply: Reply) -> Result<(), ClientError> {
    match reply {
        Reply::Withdrawn => Ok(()),
        reply => Err(unexpected(reply)),
    }
}

pub(crate) fn unexpected(reply: Reply) -> ClientError {
    match reply {
        Reply::Refused(refusal) => refusal.into(),
        reply => ClientError::protocol(format!("unexpected reply: {reply:?}")),
    }
}
