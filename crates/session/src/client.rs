//! The handle.

use crate::brokers::{Brokers, Place};
use crate::gaps::Gaps;
use crate::home::{ConsumerSessions, HomeConnector};
use crate::inbox::Inbox;
use crate::keeper::{Ends, Keeper, Request, Settings};
use crate::later::Later;
use crate::notices::Notices;
use crate::publisher::Publisher;
use crate::queue::Queue;
use crate::receipts::Ticket;
use crate::requests::{HandedOver, Requests, over};
use crate::{
    Advertising, ClientError, ConnectionState, ConnectionStatus, NodeStatus, Notice, Options, Response, Subscribe,
};
use enroute_filter::{Comparison, Conjunction, Constraint, Event, Filter};
use enroute_protocol::{BrokerId, Command, CommandExt, EventId, Gap, Home, Mode, Purpose, Receipt, Reply, Trace};
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{oneshot, watch};
use tracing::Instrument;

/// A session with a broker. Cloning gives another handle to the same session; it ends when the last one is dropped, and the
/// broker then forgets its subscriptions and advertisements.
#[derive(Clone)]
pub struct Client {
    pub(crate) shared: Arc<Shared>,
    /// Connects to other brokers, if the session is over a network.
    pub(crate) elsewhere: Option<Elsewhere>,
    pub(crate) home_connector: Option<HomeConnector>,
    /// Whether the session has several addresses to reconnect to.
    pub(crate) fails_over: bool,
}

/// Begins a session like another one with a broker that has a peer id, and may be dialled at some addresses.
pub type Elsewhere = Arc<dyn Fn(Home) -> Beginning + Send + Sync>;
/// A session that is being begun.
pub type Beginning = Pin<Box<dyn Future<Output = Result<Client, ClientError>> + Send>>;

pub(crate) struct Shared {
    requests: Arc<Requests>,
    inbox: Arc<Inbox>,
    notices: Arc<Notices>,
    pub(crate) gaps: Arc<Gaps>,
    pub(crate) consumers: ConsumerSessions,
    status: watch::Receiver<ConnectionStatus>,
    losses: watch::Receiver<u64>,
    /// How many events have been [traced](Client::trace).
    traces: AtomicU64,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.requests.abandon();
    }
}

/// How far a subscription or an advertisement has got when it is answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subscribed {
    /// It is in force everywhere: an event published from now on is not missed.
    InForce {
        /// At how many other brokers.
        brokers: u32,
    },
    /// It stands, but these brokers have not acknowledged in time; they will follow.
    Partial {
        /// Who is missing. Nobody is named before a session's first connection.
        missing: Vec<BrokerId>,
    },
}

/// An event, and why it came.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The event's id.
    pub id: EventId,
    /// The event.
    pub event: Event,
    /// Names of this client's subscriptions that match, sorted.
    pub subscriptions: Arc<[Arc<str>]>,
}

impl Delivery {
    /// Whether somebody waits for an [answer](Client::reply).
    pub fn is_request(&self) -> bool {
        self.id.is_request()
    }
}

/// A publication under way: await it for the receipt, or drop it if the receipt does not matter.
pub struct Publication {
    requests: Arc<Requests>,
    /// None when the receipt has been had.
    ticket: Option<Ticket>,
    pub(crate) sequenced: Option<Box<crate::publisher::Sequenced>>,
}

impl Client {
    /// Begins a session over the stream that `connect` gives, which must tell when it ends, as a pipe does; it is called again for each
    /// new connection if [`Options::reconnect`] says so. Must be called within a tokio runtime, on which the session's task then runs.
    ///
    /// # Errors
    /// What `connect` says, [`ClientError::HelloRefused`], [`ClientError::Protocol`], [`ClientError::Disconnected`].
    pub async fn start<C, F, S>(mut connect: C, options: Options) -> Result<Client, ClientError>
    where
        C: FnMut() -> F + Send + 'static,
        F: Future<Output = Result<S, ClientError>> + Send + 'static,
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let (client, mut keeper) =
            Client::new(Brokers::new(1, false, move |_| connect()), options, Settings::default());
        let connection = keeper.connect().await?;
        tokio::spawn(keeper.run(Some(connection)).in_current_span());
        Ok(client)
    }

    /// As [`Client::start`], with one of several brokers over a network; `connect` is told which. They are tried in turn until one
    /// takes the session in; after a loss the next one first. Streams may die without a word: a broker that has been silent for 14 s
    /// is taken for gone, and takes this session for gone when its task does not run for so long.
    ///
    /// # Errors
    /// As [`Client::start`], if none takes it in and the session may not begin [offline](Settings::offline).
    pub async fn start_remote<C, F, S>(
        brokers: usize,
        connect: C,
        options: Options,
        settings: Settings,
    ) -> Result<Client, ClientError>
    where
        C: FnMut(Place) -> F + Send + 'static,
        F: Future<Output = Result<S, ClientError>> + Send + 'static,
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let offline = settings.offline;
        let fails_over = brokers > 1 && (options.reconnect || offline);
        let (mut client, mut keeper) = Client::new(Brokers::new(brokers, true, connect), options, settings);
        client.fails_over = fails_over;
        let connection = if offline { None } else { Some(keeper.connect().await?) };
        tokio::spawn(keeper.run(connection).in_current_span());
        Ok(client)
    }

    fn new<C, F, S>(mut brokers: Brokers<C>, mut options: Options, settings: Settings) -> (Client, Keeper<C>)
    where
        C: FnMut(Place) -> F + Send + 'static,
        F: Future<Output = Result<S, ClientError>> + Send + 'static,
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        options.reconnect |= settings.offline;
        brokers.invitation = settings.invitation;
        let (requests, notices) = (Arc::<Requests>::default(), Arc::<Notices>::default());
        let inbox = Arc::new(Inbox::new(options.delivery_window));
        let (status_sender, status) = watch::channel(ConnectionStatus::new(ConnectionState::Connecting));
        let (losses_sender, losses) = watch::channel(0);
        let status_sender = Arc::new(status_sender);
        let gaps = Arc::new(Gaps::new(&status_sender));
        let ends = Ends {
            requests: Arc::clone(&requests),
            inbox: Arc::clone(&inbox),
            notices: Arc::clone(&notices),
            gaps: Arc::clone(&gaps),
            status: status_sender,
            losses: losses_sender,
            later: Later::new(settings.waiting_publications),
            reason: over(),
        };
        let (consumers, traces) = (ConsumerSessions::default(), AtomicU64::new(0));
        let shared = Arc::new(Shared { requests, inbox, notices, gaps, consumers, status, losses, traces });
        (Client::from_shared(shared), Keeper::new(brokers, options, ends))
    }

    pub(crate) fn from_shared(shared: Arc<Shared>) -> Client {
        Client { shared, elsewhere: None, home_connector: None, fails_over: false }
    }

    pub(crate) fn has_extensions(&self) -> bool {
        self.shared.status.borrow().has_extensions
    }

    /// Lets the session be sent on to other brokers, to which this connects.
    #[must_use]
    pub fn with_elsewhere(self, elsewhere: Elsewhere) -> Client {
        Client { elsewhere: Some(elsewhere), ..self }
    }

    /// The broker this client is, or was last, connected to. Before an offline session's first connection it is a broker of id 0, which
    /// does not exist; [`Client::connection`] tells that apart.
    pub fn broker(&self) -> BrokerId {
        self.shared.status.borrow().broker.unwrap_or(BrokerId(0))
    }

    /// How the session is connected, always the newest state of it. Follow it to be woken when that changes.
    ///
    /// ```no_run
    /// # async fn example(client: enroute_session::Client) {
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

    /// Waits until there is a connection, if there is none just now; to which broker. What has failed because the last one was lost can
    /// then be tried again.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`] if the session is over.
    pub async fn connected(&self) -> Result<BrokerId, ClientError> {
        let mut status = self.connection();
        let connected = status.wait_for(ConnectionStatus::is_connected).await.is_ok();
        if connected { Ok(self.broker()) } else { Err(self.shared.requests.reason()) }
    }

    /// How many events this client has not got because it takes them too slowly, over all its connections and as far as its brokers have
    /// told. Follow it to be woken when there are more; it ends with the session.
    pub fn lost(&self) -> watch::Receiver<u64> {
        self.shared.losses.clone()
    }

    /// Waits for the next gap: a range of reliable or durable events that may have matched a subscription and cannot be
    /// delivered. This includes the gaps of consumers that were redirected to another broker. Returns `None` when the
    /// session has ended. This method is cancel safe.
    ///
    /// No gap is dropped. Once 4,096 are unread, a new one widens the last gap of the same broker.
    pub async fn next_gap(&self) -> Option<Gap> {
        self.shared.gaps.next().await
    }

    /// Returns the next [gap](Client::next_gap) if it has already been reported.
    pub fn try_next_gap(&self) -> Option<Gap> {
        self.shared.gaps.try_next()
    }

    /// Places a subscription whose events come by [`Client::next`], among those of all others that are placed so.
    /// [`Client::subscription`] gives one a stream of its own. It replaces the one of that name, if there is one. Returns when it is in
    /// force, or when the wait for others (10 s) has run out.
    ///
    /// # Errors
    /// [`ClientError::Refused`], [`ClientError::Disconnected`], [`ClientError::Unsendable`].
    pub async fn subscribe(&self, name: &str, filter: Filter) -> Result<Subscribed, ClientError> {
        self.shared.inbox.expect(name);
        Subscribed::from_reply(self.command(Command::Subscribe { name: name.into(), filter }).await?)
    }

    /// Places a subscription whose events come as a stream of their own, and not by [`Client::next`]. It takes the place of one of the
    /// same name. Await it as it is, or say before how many events may wait and what happens then.
    ///
    /// ```no_run
    /// # async fn example(client: enroute_session::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut hot = client.subscription("ann/hot", "celsius > 30".parse()?).await?;
    /// while let Some(delivery) = hot.next().await {
    ///     println!("{:?}; {} lost so far", delivery.event, hot.lost());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// A thousand of them on one session are no burden: each costs its filter and its name.
    ///
    /// # Errors
    /// As [`Client::subscribe`].
    pub fn subscription(&self, name: &str, filter: Filter) -> Subscribe {
        Subscribe::new(self.clone(), name.into(), filter)
    }

    /// Publishes durable events under a name, each exactly once: see [`Publisher`]. A session has one at a time.
    ///
    /// # Errors
    /// As [`Client::subscribe`]; refused by a broker without a data directory.
    pub async fn publisher(&self, name: &str) -> Result<Publisher, ClientError> {
        Publisher::begin(self.clone(), name.into()).await
    }

    /// Withdraws a subscription. Events that were under way may still come.
    ///
    /// # Errors
    /// As [`Client::subscribe`]; refused if there is none of that name.
    pub async fn unsubscribe(&self, name: &str) -> Result<(), ClientError> {
        // There may be a newer one of its name before the answer comes.
        let stream = self.shared.inbox.stream(name);
        let withdrawn = withdrawn(self.command(Command::Unsubscribe { name: name.into() }).await?);
        if let Some(queue) = stream {
            self.shared.inbox.end_stream(&queue, ClientError::disconnected("the client has unsubscribed"));
        }
        withdrawn
    }

    /// The filter that a subscription has in place of the one that was asked for, if the broker's access rules let this client have only a
    /// part of it. Known when the subscription is answered.
    pub fn narrowed(&self, name: &str) -> Option<Filter> {
        self.shared.consumers.get(name).as_ref().unwrap_or(self).shared.requests.standing.narrowed(name)
    }

    /// Has the broker read its access rules again; how many there are then.
    ///
    /// # Errors
    /// [`ClientError::Refused`] if they are wrong, which changes nothing, or if this client may not ask for that.
    pub async fn reload_access(&self) -> Result<u32, ClientError> {
        match self.command(Command::ReloadAccess).await? {
            Reply::Reloaded { rules } => Ok(rules),
            reply => Err(unexpected(reply)),
        }
    }

    /// Says what will be published, or replaces what was said under that name. A client that has said so may publish nothing
    /// else.
    ///
    /// # Errors
    /// As [`Client::subscribe`].
    pub async fn advertise(&self, name: &str, filter: Filter) -> Result<Subscribed, ClientError> {
        Subscribed::from_reply(self.command(Command::Advertise { name: name.into(), filter }).await?)
    }

    /// As [`Client::advertise`], without waiting until the network is ready. What is published before that waits for it by itself.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`] if the session is over.
    pub async fn advertise_nowait(&self, name: &str, filter: Filter) -> Result<Advertising, ClientError> {
        let (sender, answer) = oneshot::channel();
        let command = Command::Advertise { name: name.into(), filter };
        self.hand_over(Request::Command { command: Box::new(command), answer: sender }).await?;
        Ok(Advertising::new(Arc::clone(&self.shared.requests), answer))
    }

    /// Withdraws an advertisement.
    ///
    /// # Errors
    /// As [`Client::unsubscribe`].
    pub async fn unadvertise(&self, name: &str) -> Result<(), ClientError> {
        withdrawn(self.command(Command::Unadvertise { name: name.into() }).await?)
    }

    /// Publishes an event; returns when it is on its way to all who want it.
    ///
    /// # Errors
    /// [`ClientError::Refused`] if it is outside this client's advertisements, else as [`Client::subscribe`].
    pub async fn publish(&self, event: Event) -> Result<Receipt, ClientError> {
        self.publish_nowait(event).await?.await
    }

    /// As [`Client::publish`], with a promise: `client.publish_as(Mode::Reliable, event)`.
    ///
    /// # Errors
    /// As [`Client::publish`]; and [`ClientError::Unsendable`] if the broker is too old for the promise.
    pub async fn publish_as(&self, mode: Mode, event: Event) -> Result<Receipt, ClientError> {
        self.publish_as_nowait(mode, event).await?.await
    }

    /// Hands over an event without waiting for its receipt. Waits only while too many receipts are outstanding already, which
    /// makes a loop over this run at the broker's pace. Events are published in the order they are handed over.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`] if the session is over.
    pub async fn publish_nowait(&self, event: Event) -> Result<Publication, ClientError> {
        self.publish_as_nowait(Mode::BestEffort, event).await
    }

    /// As [`Client::publish_nowait`], with a promise.
    ///
    /// # Errors
    /// As [`Client::publish_nowait`].
    pub async fn publish_as_nowait(&self, mode: Mode, event: Event) -> Result<Publication, ClientError> {
        self.publish_for(Purpose::Event(mode), event).await
    }

    pub(crate) async fn publish_for(&self, purpose: Purpose, event: Event) -> Result<Publication, ClientError> {
        let ticket = match self.shared.requests.try_publish(purpose, event) {
            Ok(ticket) => ticket,
            // In a box: this future is made and moved for each event.
            Err(event) => Box::pin(self.shared.requests.publish(purpose, event)).await?,
        };
        Ok(Publication { requests: Arc::clone(&self.shared.requests), ticket: Some(ticket), sequenced: None })
    }

    pub(crate) fn current_producer(&self) -> &crate::publisher::CurrentProducer {
        &self.shared.requests.producer
    }

    /// What has been and will be handed over to this session, to wait for its end without keeping the session.
    pub fn handed_over(&self) -> HandedOver {
        HandedOver::to(&self.shared.requests)
    }

    /// Waits for the next event; `None` when the session is over. Cancelling the wait loses nothing.
    pub async fn next(&self) -> Option<Delivery> {
        self.shared.inbox.next().await
    }

    /// The next event if it is here already.
    pub fn try_next(&self) -> Option<Delivery> {
        self.shared.inbox.try_next()
    }

    /// Waits for the next thing to know about the connection; `None` when the session is over. Old ones are dropped if nobody
    /// asks. Cancelling the wait loses nothing.
    pub async fn next_notice(&self) -> Option<Notice> {
        self.shared.notices.next().await
    }

    /// How the broker is.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`], [`ClientError::Protocol`].
    pub async fn status(&self) -> Result<NodeStatus, ClientError> {
        read_status(&self.status_json().await?)
    }

    /// As [`Client::status`], in the broker's own words: a newer broker may say more than [`NodeStatus`] holds.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`].
    pub async fn status_json(&self) -> Result<String, ClientError> {
        self.ask(None).await
    }

    /// Where an event would go if it were published at the broker now, and why not elsewhere. It is not sent.
    ///
    /// Others say only what they want of events that may be published. So this advertises such an event until there is an answer. The client
    /// should be one that publishes nothing.
    ///
    /// # Errors
    /// As [`Client::advertise`]; [`ClientError::Unsendable`] also if the broker is too old to say it.
    pub async fn trace(&self, event: Event) -> Result<Trace, ClientError> {
        let constraints = event.attributes().map(|(name, value)| Constraint::compare(name, Comparison::Eq, value));
        let filter = Conjunction::new(constraints).map_or_else(Filter::always, Filter::from);
        let number = self.shared.traces.fetch_add(1, Ordering::Relaxed);
        let advertisement = Unadvertising { client: self, name: format!("trace {number}") };
        self.advertise(&advertisement.name, filter).await?;
        read_trace(&self.ask(Some(event)).await?)
    }

    async fn ask(&self, event: Option<Event>) -> Result<String, ClientError> {
        let (sender, answer) = oneshot::channel();
        self.hand_over(Request::Status { event, answer: sender }).await?;
        answer.await.map_err(|_| self.shared.requests.reason())?
    }

    /// Ends the session: what was handed over is sent and answered (for which 12 s are left), the broker is told, and every
    /// handle is of no more use. Returns when that is done. Dropping the last handle does the same without the wait.
    pub async fn close(&self) {
        for consumer in self.shared.consumers.take() {
            consumer.close_session().await;
        }
        self.close_session().await;
    }

    async fn close_session(&self) {
        let (sender, done) = oneshot::channel();
        if self.hand_over(Request::Close { done: sender }).await.is_ok() {
            // Either way it is over.
            let _ = done.await;
        }
    }

    /// Places a subscription, whose deliveries go to a queue from then on.
    pub(crate) async fn place_stream(&self, filter: Filter, queue: &Arc<Queue>) -> Result<Subscribed, ClientError> {
        let (sender, answer) = oneshot::channel();
        let command = Command::Subscribe { name: queue.name().clone(), filter };
        let open = || self.shared.inbox.open_stream(queue.clone());
        self.shared.requests.put_with(Request::Command { command: Box::new(command), answer: sender }, open).await?;
        Subscribed::from_reply(answer.await.map_err(|_| self.shared.requests.reason())??)
    }

    /// Withdraws the subscription of a queue, without waiting for anything, if there is no newer one of its name.
    pub(crate) fn withdraw_stream(&self, queue: &Arc<Queue>) {
        if self.shared.inbox.drop_stream(queue) {
            self.command_now(Command::Unsubscribe { name: queue.name().clone() });
        }
    }

    /// Asks for something without waiting for anything.
    pub(crate) fn command_now(&self, command: Command) {
        self.shared.requests.put_now(Request::Command { command: Box::new(command), answer: oneshot::channel().0 });
    }

    /// Asks for something at once; the answer is for whoever awaits it.
    pub(crate) fn command_eagerly(
        &self,
        command: Command,
    ) -> impl Future<Output = Result<Reply, ClientError>> + Send + use<> {
        let (sender, answer) = oneshot::channel();
        self.shared.requests.put_now(Request::Command { command: Box::new(command), answer: sender });
        let requests = self.shared.requests.clone();
        async move { answer.await.map_err(|_| requests.reason())? }
    }

    pub(crate) fn inbox(&self) -> &Inbox {
        &self.shared.inbox
    }

    pub(crate) async fn command(&self, command: Command) -> Result<Reply, ClientError> {
        let (sender, answer) = oneshot::channel();
        self.hand_over(Request::Command { command: Box::new(command), answer: sender }).await?;
        answer.await.map_err(|_| self.shared.requests.reason())?
    }

    /// Sends an extension command and waits for the response. A refusal is an error. The command is not repeated on a
    /// new connection.
    ///
    /// # Errors
    /// [`ClientError::Refused`], [`ClientError::Disconnected`]; [`ClientError::Unsendable`] if the broker is too old.
    pub async fn command_ext(&self, command: CommandExt) -> Result<Response, ClientError> {
        let (sender, answer) = oneshot::channel();
        self.hand_over(Request::Extension { command: Box::new(command), answer: sender }).await?;
        answer.await.map_err(|_| self.shared.requests.reason())?
    }

    async fn hand_over(&self, request: Request) -> Result<(), ClientError> {
        self.shared.requests.put(request).await
    }
}

impl Future for Publication {
    type Output = Result<Receipt, ClientError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(ticket) = self.ticket else { return Poll::Ready(Err(over())) };
        let answer = self.requests.poll(ticket, context);
        if let Poll::Ready(result) = &answer {
            self.ticket = None;
            if let Some(sequenced) = self.sequenced.take() {
                sequenced.observe(result);
            }
        }
        answer
    }
}

impl Drop for Publication {
    fn drop(&mut self) {
        if let Some(sequenced) = self.sequenced.take() {
            sequenced.adopt(Publication {
                requests: self.requests.clone(),
                ticket: self.ticket.take(),
                sequenced: None,
            });
        }
        self.ticket.into_iter().for_each(|ticket| self.requests.drop_ticket(ticket));
    }
}

impl fmt::Debug for Publication {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Publication").field("ticket", &self.ticket).finish_non_exhaustive()
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("connection", &*self.shared.status.borrow()).finish_non_exhaustive()
    }
}

/// Whether something is done and stored.
pub(crate) fn stored(reply: Reply) -> Result<(), ClientError> {
    match reply {
        Reply::Stored => Ok(()),
        reply => Err(unexpected(reply)),
    }
}

/// The receipt that answers a publication.
pub(crate) fn receipt_of(reply: Reply) -> Result<Receipt, ClientError> {
    match reply {
        Reply::Published(receipt) => Ok(receipt),
        reply => Err(unexpected(reply)),
    }
}

// In functions of their own, as what stands in one that is async is compiled anew with each program that calls it.

fn read_status(text: &str) -> Result<NodeStatus, ClientError> {
    serde_json::from_str(text).map_err(ClientError::protocol)
}

/// Withdraws an advertisement when it is dropped, without waiting for the answer.
struct Unadvertising<'c> {
    client: &'c Client,
    name: String,
}

impl Drop for Unadvertising<'_> {
    fn drop(&mut self) {
        self.client.command_now(Command::Unadvertise { name: self.name.as_str().into() });
    }
}

fn read_trace(text: &str) -> Result<Trace, ClientError> {
    serde_json::from_str(text).map_err(ClientError::protocol)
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

fn withdrawn(reply: Reply) -> Result<(), ClientError> {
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
