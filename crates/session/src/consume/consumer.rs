//! The common part of all consumers that acknowledge events: durable subscriptions, queue groups and replays.

use super::gaps::push_gap;
use super::handle::subscribed;
use crate::client::expect_stored;
use crate::mailbox::Mailbox;
use crate::{Client, ClientError, Delivery, Subscribed};
use enroute_filter::Filter;
use enroute_protocol::{BrokerId, Command, CommandExt, EventId, Gap, Position};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::Instant;

/// The queues of a session's consumers, by name. The broker's limit on unacknowledged events bounds their size.
#[derive(Default)]
pub(crate) struct ConsumerQueues(Mutex<HashMap<Arc<str>, Arc<ConsumerQueue>>>);

type ConsumerQueue = Mailbox<Received, State>;

/// An event that a consumer has received.
#[derive(Debug)]
pub(crate) struct Received {
    /// The broker that delivered it, and that `at` refers to.
    pub(crate) broker: BrokerId,
    pub(crate) at: Position,
    /// The number of earlier deliveries.
    pub(crate) tries: u8,
    pub(crate) delivery: Delivery,
    pub(crate) is_durable: bool,
    /// Whether it arrived before the replay had caught up.
    is_past: bool,
    /// The time of publication, or `None` if that is before this machine's clock started.
    published: Option<Instant>,
}

impl Received {
    pub(crate) fn new(
        broker: BrokerId,
        at: Position,
        delivery: Delivery,
        is_durable: bool,
        age: Duration,
        tries: u8,
    ) -> Self {
        Received { broker, at, tries, delivery, is_durable, is_past: false, published: Instant::now().checked_sub(age) }
    }

    /// The delivery, and the time since its publication.
    pub(crate) fn with_age(self) -> (Delivery, Duration) {
        (self.delivery, self.published.map_or(Duration::MAX, |published| published.elapsed()))
    }

    /// Events of one origin arrive in order. Those of different origins are compared by their time of publication.
    pub(crate) fn is_newer_than(&self, earlier: &Received) -> bool {
        self.delivery.id.origin == earlier.delivery.id.origin || self.published > earlier.published
    }
}

/// A consumer's state for deduplication and for resuming after a reconnect.
#[derive(Debug, Default)]
pub(crate) struct State {
    /// Whether the events are shared with other consumers. Positions can then arrive out of order.
    pub(crate) shared: bool,
    /// The messages of a shared durable subscription that the application holds. After a reconnect, the broker
    /// redelivers them and all buffered ones, possibly to other consumers.
    pub(crate) in_flight: Option<BTreeSet<(BrokerId, Position)>>,
    /// Set for a replay.
    pub(crate) past: Option<ReplayState>,
    /// The position of the last received event. Events up to it are duplicates when a reconnect redelivers them.
    last_received: Option<(BrokerId, Position)>,
    /// The last acknowledgement that the broker has confirmed.
    confirmed: Option<Position>,
    pub(crate) gaps: VecDeque<Gap>,
}

impl State {
    pub(crate) fn is_caught_up(&self) -> bool {
        self.past.as_ref().is_some_and(|past| past.is_caught_up)
    }
}

/// The point at which a replay resumes after a reconnect.
#[derive(Debug)]
pub(crate) struct ReplayState {
    pub(crate) filter: Filter,
    /// The maximum age of the first event at the time `started`.
    pub(crate) since: Duration,
    pub(crate) started: Instant,
    /// The last durable event of each origin, as received or as given by the application.
    pub(crate) last: BTreeMap<BrokerId, EventId>,
    pub(crate) is_caught_up: bool,
}

impl ReplayState {
    pub(crate) fn command(&self, name: &Arc<str>, now: Instant) -> Command {
        let (since, after) = (self.since.saturating_add(now - self.started), self.last.values().copied().collect());
        Command::Replay { name: name.clone(), filter: self.filter.clone(), since, after }
    }
}

impl ConsumerQueues {
    /// Passes an event to its consumer, unless it is a duplicate.
    pub(crate) fn push(&self, mut received: Received) {
        let Some(queue) = received.delivery.subscriptions.first().and_then(|name| self.get(name)) else { return };
        let (broker, at, id) = (received.broker, received.at, received.delivery.id);
        let mut contents = queue.lock();
        if let Some(in_flight) = &contents.state.in_flight {
            if in_flight.contains(&(broker, at)) {
                return;
            }
            // After an ack timeout, the broker can redeliver an event that is still buffered here.
            if let Some(same) = contents.items.iter_mut().find(|it| (it.broker, it.at) == (broker, at)) {
                same.tries = received.tries;
                return;
            }
        }
        let state = &mut contents.state;
        // A seek or a restore has moved the subscription back, so this is not a duplicate to be skipped.
        if state.confirmed.take_if(|confirmed| at <= *confirmed).is_some() {
            state.last_received = None;
        }
        if state.shared || state.last_received.is_none_or(|(from, last)| from != broker || last < at) {
            state.last_received = Some((broker, at));
            if let Some(past) = state.past.as_mut().filter(|_| received.is_durable) {
                past.last.insert(id.origin, id);
            }
            received.is_past = !state.is_caught_up();
            contents.items.push_back(received);
            queue.wake(contents);
        }
    }

    /// Records that a replay has received its whole history.
    pub(crate) fn caught_up(&self, name: &str) {
        let Some(queue) = self.get(name) else { return };
        let mut contents = queue.lock();
        if let Some(past) = &mut contents.state.past {
            past.is_caught_up = true;
        }
        queue.wake(contents);
    }

    /// Records that the broker has stored an acknowledgement.
    pub(crate) fn confirm(&self, name: &str, upto: Position) {
        if let Some(queue) = self.get(name) {
            queue.lock().state.confirmed = Some(upto);
        }
    }

    /// Reports a gap to every consumer and replay, because the broker does not say which one it concerns.
    pub(crate) fn report_gap(&self, gap: Gap) {
        for queue in self.0.lock().values() {
            push_gap(&mut queue.lock().state.gaps, gap);
        }
    }

    /// Prepares the queues for a new connection, and returns the commands that resume the replays.
    pub(crate) fn restore_commands(&self) -> Vec<Command> {
        let restore = |(name, queue): (&Arc<str>, &Arc<ConsumerQueue>)| {
            let mut contents = queue.lock();
            if contents.state.in_flight.is_some() {
                contents.items.clear();
            }
            let command = contents.state.past.as_ref()?.command(name, Instant::now());
            // A replay's positions start again on each connection.
            contents.state.last_received = None;
            Some(command)
        };
        self.0.lock().iter().filter_map(restore).collect()
    }

    pub(crate) fn end(&self, name: &str, reason: ClientError) {
        let ended = self.0.lock().remove(name);
        if let Some(queue) = ended {
            queue.close(&reason);
        }
    }

    pub(crate) fn end_all(&self, reason: &ClientError) {
        let all = std::mem::take(&mut *self.0.lock());
        for queue in all.into_values() {
            queue.close(reason);
        }
    }

    /// Removes a queue. Returns false if it had already been removed or replaced.
    fn remove(&self, name: &str, queue: &Arc<ConsumerQueue>) -> bool {
        let mut all = self.0.lock();
        all.get(name).is_some_and(|current| Arc::ptr_eq(current, queue)) && all.remove(name).is_some()
    }

    fn get(&self, name: &str) -> Option<Arc<ConsumerQueue>> {
        self.0.lock().get(name).cloned()
    }
}

/// The receiving end of a consumer's queue. Dropping it unsubscribes.
#[derive(Debug)]
pub(crate) struct Consumer {
    pub(crate) client: Client,
    pub(crate) name: Arc<str>,
    pub(crate) queue: Arc<ConsumerQueue>,
    /// The propagation state when the consumer started.
    pub(crate) subscribed: Subscribed,
}

/// The request that starts the deliveries.
pub(crate) enum StartRequest {
    Command(Command),
    Extension(CommandExt),
}

impl Consumer {
    /// Starts a consumer, replacing any of the same name. `init` sets up its state before the first event can arrive.
    pub(crate) async fn start(
        client: Client,
        name: Arc<str>,
        request: StartRequest,
        init: impl FnOnce(&mut State),
    ) -> Result<Consumer, ClientError> {
        let queue = Arc::<ConsumerQueue>::default();
        init(&mut queue.lock().state);
        let older = client.inbox().durable.0.lock().insert(name.clone(), queue.clone());
        if let Some(older) = older {
            older.close(&ClientError::disconnected("this session has attached to the subscription again"));
        }
        let mut consumer = Consumer { client, name, queue, subscribed: Subscribed::Partial { missing: Vec::new() } };
        consumer.subscribed = match request {
            StartRequest::Command(command) => Subscribed::from_reply(consumer.client.command(command).await?)?,
            StartRequest::Extension(command) => subscribed(consumer.client.command_ext(command).await?)?,
        };
        Ok(consumer)
    }

    pub(crate) fn poll_recv(&self, context: &Context<'_>) -> Poll<Option<Received>> {
        self.queue.lock().poll_recv(context)
    }

    pub(crate) fn try_recv(&self) -> Option<Received> {
        self.queue.lock().items.pop_front()
    }

    /// Waits for the next event that arrived before the replay had caught up. Cancel safe.
    pub(crate) async fn recv_past(&self) -> Option<Received> {
        poll_fn(|context| {
            let mut contents = self.queue.lock();
            let has_past = contents.items.front().map_or(!contents.state.is_caught_up(), |next| next.is_past);
            if has_past { contents.poll_recv(context) } else { Poll::Ready(None) }
        })
        .await
    }

    /// Sends an acknowledgement now. The future waits for the confirmation, and resends after each reconnect.
    pub(crate) fn acknowledge(
        &self,
        broker: BrokerId,
        upto: Position,
    ) -> impl Future<Output = Result<(), ClientError>> + Send + use<> {
        let (client, command) = (self.client.clone(), Command::Acknowledge { name: self.name.clone(), upto });
        let mut reply = client.command_pipelined(command.clone());
        async move {
            loop {
                let result = reply.await.and_then(expect_stored);
                match &result {
                    Err(ClientError::Disconnected { .. }) if client.connected().await? == broker => {
                        reply = client.command_pipelined(command.clone());
                    }
                    _ => return result,
                }
            }
        }
    }

    /// Sends an acknowledgement, and ignores the confirmation.
    pub(crate) fn acknowledge_nowait(&self, upto: Position) {
        self.client.command_nowait(Command::Acknowledge { name: self.name.clone(), upto });
    }

    pub(crate) fn take_gaps(&self) -> Vec<Gap> {
        std::mem::take(&mut self.queue.lock().state.gaps).into()
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        if self.client.inbox().durable.remove(&self.name, &self.queue) {
            self.client.command_nowait(Command::Unsubscribe { name: self.name.clone() });
        }
    }
}
