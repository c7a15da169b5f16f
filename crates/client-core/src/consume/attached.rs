//! The common part of all consumers that acknowledge events: durable subscriptions, queue groups and replays.

use super::losses::{Loss, Losses};
use crate::client::expect_stored;
use crate::consumer::PublishTime;
use crate::mailbox::Mailbox;
use crate::memory::Untaken;
use crate::{Client, ClientError, Delivery, Subscribed};
use enroute_filter::Filter;
use enroute_types::{BrokerId, Command, EventId, Nack, NameHash, Position, Retry, SetCommand};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// The queues of a session's consumers, by name. The broker's limit on unacknowledged events bounds their size.
#[derive(Default)]
pub(crate) struct ConsumerQueues(Mutex<HashMap<Arc<str>, Arc<ConsumerQueue>>>);

type ConsumerQueue = Mailbox<Received, State>;

/// The kind of subscription to which a consumer is attached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A durable subscription with one consumer.
    #[default]
    Exclusive,
    Shared,
    Group {
        max_in_flight: u16,
    },
    Replay,
}

impl Kind {
    pub(crate) fn is_durable(self) -> bool {
        matches!(self, Kind::Exclusive | Kind::Shared)
    }

    /// Whether other consumers get some of the events. Positions can then arrive out of order.
    pub(crate) fn shares_events(self) -> bool {
        matches!(self, Kind::Shared | Kind::Group { .. })
    }
}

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
    pub(crate) is_past: bool,
    /// The time of publication, or of its arrival if the broker knows no age.
    pub(crate) published: PublishTime,
    pub(crate) has_age: bool,
    /// The bookmark that has arrived before it.
    pub(crate) bookmark: Option<Box<Bookmark>>,
    pub(crate) untaken: Option<Untaken>,
}

/// A replay's positions in the archives of the hubs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Bookmark {
    pub(crate) ids: BTreeMap<BrokerId, EventId>,
    /// The origins whose last events those positions cover.
    pub(crate) covered: Vec<BrokerId>,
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
        let measured_part = enroute_wire::read_unknown_age(age);
        Received {
            broker,
            at,
            tries,
            delivery,
            is_durable,
            is_past: false,
            bookmark: None,
            untaken: None,
            published: PublishTime::ago(measured_part.unwrap_or(age)),
            has_age: measured_part.is_none() && (is_durable || !age.is_zero()),
        }
    }
}

/// A consumer's state for deduplication and for resuming after a reconnect.
#[derive(Debug, Default)]
pub(crate) struct State {
    kind: Kind,
    /// The messages of a shared subscription or a group that the application holds. After a reconnect, a shared
    /// subscription redelivers them and all buffered ones, possibly to other consumers.
    pub(crate) held: BTreeSet<(BrokerId, Position)>,
    /// The number of a group's messages that were dropped without an acknowledgement during this connection.
    abandoned: usize,
    /// Set for a replay.
    pub(crate) past: Option<ReplayState>,
    /// The position of the last received event. Events up to it are duplicates when a reconnect redelivers them.
    last_received: Option<(BrokerId, Position)>,
    /// The last acknowledgement that the broker has confirmed.
    confirmed: Option<Position>,
    pub(crate) losses: Losses,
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
    /// The last events of recent earlier runs. A restore that is undone must not repeat them.
    pub(crate) run_ends: VecDeque<EventId>,
    /// The origins that have had a gap, as every restore causes.
    pub(crate) with_gaps: BTreeSet<BrokerId>,
    /// The bookmark that has arrived after the last event.
    pub(crate) bookmark: Option<Box<Bookmark>>,
    pub(crate) is_caught_up: bool,
}

impl ReplayState {
    const MAX_RUN_ENDS: usize = 1_024;

    fn advance(&mut self, id: EventId) {
        let is_other_run =
            |last: &EventId| last.incarnation != id.incarnation || last.sequence >> 32 != id.sequence >> 32;
        self.run_ends.extend(self.last.insert(id.origin, id).filter(is_other_run));
        if self.run_ends.len() > Self::MAX_RUN_ENDS {
            self.run_ends.pop_front();
        }
    }

    pub(crate) fn command(&self, name: &Arc<str>, now: Instant) -> Command {
        let since = self.since.saturating_add(now - self.started);
        let after = self
            .run_ends
            .iter()
            .filter(|end| self.with_gaps.contains(&end.origin))
            .chain(self.last.values())
            .copied()
            .collect();
        Command::Replay { name: name.clone(), filter: self.filter.clone(), since, after }
    }
}

impl ConsumerQueues {
    /// Passes an event to its consumer, unless it is a duplicate.
    pub(crate) fn push(&self, mut received: Received) {
        let Some(queue) = received.delivery.subscriptions.first().and_then(|name| self.get(name)) else { return };
        let broker = received.broker;
        let at = received.at;
        let id = received.delivery.id;
        let mut contents = queue.lock();
        if contents.state.kind == Kind::Shared {
            if contents.state.held.contains(&(broker, at)) {
                return;
            }
            // After an ack timeout, the broker can redeliver an event that is still buffered here.
            if let Some(same) = contents.items.iter_mut().find(|it| (it.broker, it.at) == (broker, at)) {
                // The message of a set may have fewer names now.
                (same.tries, same.delivery) = (received.tries, received.delivery);
                return;
            }
        }
        let state = &mut contents.state;
        // A seek or a restore has moved the subscription back, so this is not a duplicate to be skipped.
        if state.confirmed.take_if(|confirmed| at <= *confirmed).is_some() {
            state.last_received = None;
        }
        if state.kind.shares_events() || state.last_received.is_none_or(|(from, last)| from != broker || last < at) {
            state.last_received = Some((broker, at));
            if let Some(past) = &mut state.past {
                received.bookmark = past.bookmark.take();
                if received.is_durable {
                    past.advance(id);
                }
            }
            received.is_past = !state.is_caught_up();
            contents.items.push_back(received);
            queue.wake(contents);
        }
    }

    /// Records a replay's positions in the archives. Its token gets them when the earlier events have been taken.
    pub(crate) fn bookmark(&self, name: &str, ids: &[EventId], covered: Vec<BrokerId>) {
        let Some(queue) = self.get(name) else { return };
        let mut contents = queue.lock();
        if let Some(past) = &mut contents.state.past {
            let (bookmark, ids) = (past.bookmark.get_or_insert_default(), ids.iter().map(|id| (id.origin, *id)));
            past.last.extend(ids.clone());
            bookmark.ids.extend(ids);
            bookmark.covered.extend(covered);
        }
        queue.wake(contents);
    }

    /// The number and size of the events that wait for replays, and that a broker in this process counts.
    pub(crate) fn untaken_by_replays(&self) -> (usize, usize) {
        let queues: Vec<_> = self.0.lock().values().cloned().collect();
        let (mut events, mut bytes) = (0, 0);
        for queue in queues {
            let contents = queue.lock();
            let is_replay = contents.state.kind == Kind::Replay;
            for received in contents.items.iter().filter(|it| is_replay && it.untaken.is_some()) {
                events += 1;
                bytes += received.delivery.event.as_bytes().len();
            }
        }
        (events, bytes)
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

    /// Reports a gap to every consumer, and a lost connection to the members of groups.
    pub(crate) fn report(&self, loss: Loss) {
        let queues: Vec<_> = self.0.lock().values().cloned().collect();
        for queue in queues {
            let mut contents = queue.lock();
            if let (Loss::Gap(gap), Some(past)) = (loss, &mut contents.state.past) {
                past.with_gaps.insert(gap.until.origin);
            }
            if matches!((loss, contents.state.kind), (Loss::Gap(_), _) | (Loss::Interrupted, Kind::Group { .. })) {
                contents.state.losses.add(loss);
                queue.wake(contents);
            }
        }
    }

    /// Prepares the queues for a new connection, and returns the commands that resume the replays.
    pub(crate) fn restore_commands(&self) -> Vec<Command> {
        let restore = |(name, queue): (&Arc<str>, &Arc<ConsumerQueue>)| {
            let mut contents = queue.lock();
            contents.state.abandoned = 0;
            if contents.state.kind == Kind::Shared {
                contents.items.clear();
            }
            let command = contents.state.past.as_ref()?.command(name, Instant::now());
            // A replay's positions start again on each connection.
            contents.state.last_received = None;
            Some(command)
        };
        self.0.lock().iter().filter_map(restore).collect()
    }

    /// The commands with which the shared consumers leave before their session closes. The messages that the application
    /// holds count as failed attempts. A mere disconnection would blame the oldest one, even if it was only prefetched.
    pub(crate) fn leave_commands(&self) -> Vec<Command> {
        let mut commands = Vec::new();
        for (name, queue) in self.0.lock().iter() {
            let state = &queue.lock().state;
            if state.kind == Kind::Shared {
                let reject =
                    |&(_, at): &_| Command::Refuse { name: name.clone(), at, reason: "its consumer closed".into() };
                commands.extend(state.held.iter().map(reject));
                commands.push(Command::Unsubscribe { name: name.clone() });
            }
        }
        commands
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

/// The state that a consumer shares with its messages. Dropping it unsubscribes.
#[derive(Debug)]
pub(crate) struct Attached {
    pub(crate) client: Client,
    pub(crate) name: Arc<str>,
    pub(crate) queue: Arc<ConsumerQueue>,
    pub(crate) kind: Kind,
    /// The number of messages that cumulative acknowledgements have covered.
    pub(crate) acked: AtomicU64,
    is_detached: AtomicBool,
}

/// Rejects a whole message, and ignores the confirmation. An ordinary rejection has a shorter command.
pub(crate) fn send_nack(client: &Client, name: Arc<str>, nack: Nack) {
    if nack.retry == Retry::Backoff {
        client.command_nowait(Command::Refuse { name, at: nack.at, reason: nack.reason.into() });
    } else {
        drop(client.execute_pipelined(Command::Nack { name, nack }));
    }
}

impl Attached {
    pub(crate) fn new(client: Client, name: Arc<str>, kind: Kind) -> Attached {
        let queue = Arc::<ConsumerQueue>::default();
        queue.lock().state.kind = kind;
        Attached { client, name, queue, kind, acked: AtomicU64::new(0), is_detached: AtomicBool::new(false) }
    }

    /// Starts the deliveries, replacing any consumer of the same name.
    pub(crate) async fn start(&self, request: Command) -> Result<Subscribed, ClientError> {
        let older = self.client.inbox().durable.0.lock().insert(self.name.clone(), self.queue.clone());
        if let Some(older) = older {
            older.close(&ClientError::disconnected("this session has attached to the subscription again"));
        }
        Subscribed::from_reply(self.client.command(request).await?)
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

    /// As [`Attached::acknowledge`], except for some names of a set's message. If the broker refuses that, the future
    /// rejects the whole message, which would otherwise stay in flight.
    pub(crate) fn fail_names(
        &self,
        broker: BrokerId,
        nack: Nack,
        names: Vec<NameHash>,
    ) -> impl Future<Output = Result<(), ClientError>> + Send + use<> {
        let (client, name) = (self.client.clone(), self.name.clone());
        let command = if nack.retry == Retry::Backoff {
            let command = Box::new(SetCommand::Fail { at: nack.at, names, reason: nack.reason.clone() });
            Command::FilterSet { name: name.clone(), command }
        } else {
            Command::Nack { name: name.clone(), nack: nack.clone().for_names(names) }
        };
        let mut reply = client.execute_pipelined(command.clone());
        async move {
            loop {
                match reply.await {
                    Ok(reply) => return expect_stored(reply),
                    Err(ClientError::Disconnected { .. }) if client.connected().await? == broker => {
                        reply = client.execute_pipelined(command.clone());
                    }
                    Err(error @ ClientError::Disconnected { .. }) => return Err(error),
                    Err(error) => {
                        // The names that have succeeded may be repeated, but must not become a dead letter early.
                        let retry = if nack.retry == Retry::Never { Retry::Backoff } else { nack.retry };
                        send_nack(&client, name, Nack::new(nack.at, &nack.reason, retry));
                        return Err(error);
                    }
                }
            }
        }
    }

    /// Sends an acknowledgement, and ignores the confirmation.
    pub(crate) fn acknowledge_nowait(&self, upto: Position) {
        self.client.command_nowait(Command::Acknowledge { name: self.name.clone(), upto });
    }

    /// Records that a message was dropped and stays in flight. A member without room for others would wait forever, so
    /// it ends instead.
    pub(crate) fn count_abandoned(&self) {
        let Kind::Group { max_in_flight } = self.kind else { return };
        let mut contents = self.queue.lock();
        contents.state.abandoned += 1;
        if contents.state.abandoned >= max_in_flight.into() {
            drop(contents);
            self.queue
                .close(&ClientError::invalid("all messages in flight were dropped: a group's messages need ack()"));
            self.detach();
        }
    }

    pub(crate) fn is_detached(&self) -> bool {
        self.is_detached.load(Ordering::Relaxed)
    }

    /// Unsubscribes. A group then gives the unacknowledged events to other members, so this first acknowledges those
    /// that the application is still processing.
    pub(crate) fn detach(&self) {
        self.is_detached.store(true, Ordering::Relaxed);
        if matches!(self.kind, Kind::Group { .. }) {
            let held = std::mem::take(&mut self.queue.lock().state.held);
            for (_, at) in held {
                self.acknowledge_nowait(at);
            }
        }
        if self.client.inbox().durable.remove(&self.name, &self.queue) {
            self.client.command_nowait(Command::Unsubscribe { name: self.name.clone() });
        }
    }
}

impl Drop for Attached {
    fn drop(&mut self) {
        self.detach();
    }
}
