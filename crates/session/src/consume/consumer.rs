//! What has come for subscriptions that lose nothing: durable ones, and those that begin in the past.

use crate::client::expect_stored;
use crate::consume::gaps::GapList;
use crate::consume::handle::subscribed;
use crate::{Client, ClientError, Delivery, Subscribed};
use enroute_filter::Filter;
use enroute_protocol::{BrokerId, Command, CommandExt, EventId, Gap, Position};
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// What has come for durable subscriptions, by their names. The broker sends no more than it lets be unacknowledged.
#[derive(Default)]
pub(crate) struct ConsumerQueues(Mutex<HashMap<Arc<str>, Arc<ConsumerQueue>>>);

/// What waits for one of them.
#[derive(Debug, Default)]
pub(crate) struct ConsumerQueue {
    state: Mutex<State>,
    changed: Notify,
}

/// An event that has come.
#[derive(Debug)]
pub(crate) struct Received {
    /// Whose position it is.
    pub(crate) broker: BrokerId,
    pub(crate) at: Position,
    /// How often it was handed over before.
    pub(crate) tries: u8,
    pub(crate) delivery: Delivery,
    pub(crate) is_durable: bool,
    /// Whether it arrived before the replay had caught up.
    is_past: bool,
    /// None if that was before this machine started.
    published: Option<Instant>,
}

impl Received {
    /// Of one broker the order says that; of two, the time.
    pub(crate) fn is_newer_than(&self, earlier: &Received) -> bool {
        self.delivery.id.origin == earlier.delivery.id.origin || self.published > earlier.published
    }
}

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) waiting: VecDeque<Received>,
    /// Whether other clients get some of the events: then one may come again that another client has not dealt with.
    pub(crate) shared: bool,
    /// What the application has of a shared durable subscription, with its broker. That comes again on a new connection, as does all that
    /// waits; other clients may get it first.
    pub(crate) in_flight: Option<BTreeSet<(BrokerId, Position)>>,
    /// Set if they begin in the past and end with the session.
    pub(crate) past: Option<ReplayState>,
    /// All up to here has come, from this broker. What comes again on a new connection is no news.
    reached: Option<(BrokerId, Position)>,
    /// The last acknowledgement that the broker has confirmed.
    confirmed: Option<Position>,
    pub(crate) gaps: GapList,
    end: Option<ClientError>,
}

impl State {
    pub(crate) fn is_caught_up(&self) -> bool {
        self.past.as_ref().is_some_and(|past| past.is_caught_up)
    }
}

/// From where a subscription goes on when it is placed again.
#[derive(Debug)]
pub(crate) struct ReplayState {
    pub(crate) filter: Filter,
    /// How far it reached back when it was placed.
    pub(crate) since: Duration,
    pub(crate) placed: Instant,
    /// The last durable event that has come from each broker, or that was known before.
    pub(crate) last: BTreeMap<BrokerId, EventId>,
    pub(crate) is_caught_up: bool,
}

impl ReplayState {
    pub(crate) fn command(&self, name: &Arc<str>) -> Command {
        Command::Replay {
            name: name.clone(),
            filter: self.filter.clone(),
            since: self.since.saturating_add(self.placed.elapsed()),
            after: self.last.values().copied().collect(),
        }
    }
}

impl ConsumerQueue {
    fn end(&self, reason: &ClientError) {
        self.lock().end.get_or_insert_with(|| reason.clone());
        self.changed.notify_one();
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ConsumerQueues {
    /// Takes in a delivery from a broker, with its position there.
    pub(crate) fn push(
        &self,
        (broker, at): (BrokerId, Position),
        delivery: Delivery,
        (durable, age, tries): (bool, Duration, u8),
    ) {
        let waiting = delivery.subscriptions.first().and_then(|name| self.lock().get(name).cloned());
        let Some(waiting) = waiting else { return };
        let mut state = waiting.lock();
        if state.in_flight.as_ref().is_some_and(|in_flight| in_flight.contains(&(broker, at))) {
            return;
        }
        // What the broker has taken back and given again before it was begun.
        if state.in_flight.is_some()
            && let Some(same) = state.waiting.iter_mut().find(|received| (received.broker, received.at) == (broker, at))
        {
            same.tries = tries;
            return;
        }
        // A seek or a restore has moved the subscription back, so this is not a duplicate to be skipped.
        if state.confirmed.take_if(|confirmed| at <= *confirmed).is_some() {
            state.reached = None;
        }
        if state.shared || state.reached.is_none_or(|(from, reached)| from != broker || reached < at) {
            state.reached = Some((broker, at));
            if let Some(past) = &mut state.past
                && durable
            {
                past.last.insert(delivery.id.origin, delivery.id);
            }
            let (is_past, published) = (!state.is_caught_up(), Instant::now().checked_sub(age));
            state.waiting.push_back(Received { broker, at, tries, delivery, is_durable: durable, is_past, published });
            drop(state);
            waiting.changed.notify_one();
        }
    }

    /// All has come that was published before a subscription was placed.
    pub(crate) fn caught_up(&self, name: &str) {
        let waiting = self.lock().get(name).cloned();
        let Some(waiting) = waiting else { return };
        if let Some(past) = &mut waiting.lock().past {
            past.is_caught_up = true;
        }
        waiting.changed.notify_one();
    }

    /// Records that the broker has stored an acknowledgement.
    pub(crate) fn confirm(&self, name: &str, upto: Position) {
        if let Some(waiting) = self.lock().get(name) {
            waiting.lock().confirmed = Some(upto);
        }
    }

    /// Reports a gap to every consumer and replay, because the broker does not say which one it concerns.
    pub(crate) fn report_gap(&self, gap: Gap) {
        for waiting in self.lock().values() {
            waiting.lock().gaps.push(gap);
        }
    }

    /// What is to be placed again on a new connection, besides durable subscriptions.
    pub(crate) fn restore_commands(&self) -> Vec<Command> {
        let index = |(name, waiting): (&Arc<str>, &Arc<ConsumerQueue>)| {
            let mut state = waiting.lock();
            if state.in_flight.is_some() {
                state.waiting.clear();
            }
            let command = state.past.as_ref()?.command(name);
            // The new connection counts anew.
            state.reached = None;
            Some(command)
        };
        self.lock().iter().filter_map(index).collect()
    }

    /// Nothing more will come for one of them.
    pub(crate) fn end(&self, name: &str, reason: ClientError) {
        let ended = self.lock().remove(name);
        ended.into_iter().for_each(|waiting| waiting.end(&reason));
    }

    pub(crate) fn end_all(&self, reason: &ClientError) {
        let all = std::mem::take(&mut *self.lock());
        all.into_values().for_each(|waiting| waiting.end(reason));
    }

    /// Closes one of them, if it has not been opened anew.
    fn close(&self, name: &str, waiting: &Arc<ConsumerQueue>) -> bool {
        let mut all = self.lock();
        let is_current = all.get(name).is_some_and(|current| Arc::ptr_eq(current, waiting));
        if is_current {
            all.remove(name);
        }
        is_current
    }

    fn open(&self, name: Arc<str>) -> Arc<ConsumerQueue> {
        let waiting = Arc::<ConsumerQueue>::default();
        let older = self.lock().insert(name, waiting.clone());
        let reason = ClientError::disconnected("this session has attached to the subscription again");
        older.into_iter().for_each(|older| older.end(&reason));
        waiting
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Arc<str>, Arc<ConsumerQueue>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A subscription whose events come this way; the broker is told when it is dropped.
#[derive(Debug)]
pub(crate) struct Consumer {
    pub(crate) client: Client,
    pub(crate) name: Arc<str>,
    pub(crate) waiting: Arc<ConsumerQueue>,
    /// How far it had got when it was made.
    pub(crate) subscribed: Subscribed,
}

/// The request that starts the deliveries.
pub(crate) enum StartRequest {
    Command(Command),
    Extension(CommandExt),
}

impl Consumer {
    /// Places a subscription. `begin` is done before anything comes.
    pub(crate) async fn begin(
        client: Client,
        name: Arc<str>,
        request: StartRequest,
        begin: impl FnOnce(&mut State),
    ) -> Result<Consumer, ClientError> {
        let waiting = client.inbox().durable.open(name.clone());
        begin(&mut waiting.lock());
        let partial = Subscribed::Partial { missing: Vec::new() };
        let mut consumer = Consumer { client, name, waiting, subscribed: partial };
        consumer.subscribed = match request {
            StartRequest::Command(command) => Subscribed::from_reply(consumer.client.command(command).await?)?,
            StartRequest::Extension(command) => subscribed(consumer.client.command_ext(command).await?)?,
        };
        Ok(consumer)
    }

    /// Waits for the next event; none when there will be no more. Cancelling the wait loses nothing.
    pub(crate) async fn next(&self) -> Option<Received> {
        loop {
            {
                let mut state = self.waiting.lock();
                if !state.waiting.is_empty() || state.end.is_some() {
                    return state.waiting.pop_front();
                }
            }
            self.waiting.changed.notified().await;
        }
    }

    pub(crate) fn try_next(&self) -> Option<Received> {
        self.waiting.lock().waiting.pop_front()
    }

    /// Waits for the next event that arrived before the replay had caught up. Cancel safe.
    pub(crate) async fn next_past(&self) -> Option<Received> {
        loop {
            {
                let mut state = self.waiting.lock();
                if state.waiting.front().is_some_and(|received| received.is_past) {
                    return state.waiting.pop_front();
                }
                if state.is_caught_up() || state.end.is_some() {
                    return None;
                }
            }
            self.waiting.changed.notified().await;
        }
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

    pub(crate) fn take_gaps(&self) -> Vec<Gap> {
        std::mem::take(&mut self.waiting.lock().gaps.0).into()
    }

    pub(crate) fn buffered(&self) -> usize {
        self.waiting.lock().waiting.len()
    }

    pub(crate) fn ended(&self) -> Option<ClientError> {
        self.waiting.lock().end.clone()
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        if self.client.inbox().durable.close(&self.name, &self.waiting) {
            self.client.command_nowait(Command::Unsubscribe { name: self.name.clone() });
        }
    }
}
