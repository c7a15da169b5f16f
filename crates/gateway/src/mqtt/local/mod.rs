//! Sessions and retained messages in the gateway's memory, for a gateway that may not store them at its broker.
//!
//! An application can run the gateway in front of a remote broker without the admin right. A session then ends with the
//! gateway, and its client id is unique only there. Its QoS 1 and 2 messages wait in durable subscriptions, which
//! [`super::migrate`] converts once a gateway has that right.

mod queue;
mod retained;

pub(super) use retained::RetainedCopy;

use crate::app::App;
use crate::mqtt::feed::Arrival;
use crate::mqtt::stored::{ClientEntry, SUBSCRIPTION};
use bytes::Bytes;
use enroute_client_core::{
    Client, ClientError, Mode, OpenMode, OpenSession, SessionChange, SessionEvent, SessionState,
};
use enroute_filter::Event;
use enroute_types::Refusal;
use futures::future::{BoxFuture, poll_fn};
use parking_lot::Mutex;
use queue::{Queue, Source};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::sync::{OwnedMutexGuard, mpsc, watch};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

/// Maximum sessions, connected or not.
const MAX_SESSIONS: usize = 100_000;
/// A session that stays due is reported again after this time.
const ALARM_INTERVAL: Duration = Duration::from_secs(10);

/// All sessions of a gateway.
pub(super) struct LocalSessions {
    records: Mutex<HashMap<Arc<str>, Arc<Record>>>,
    /// Whether the broker has durable subscriptions.
    has_log: bool,
    pub(super) retained: Arc<RetainedCopy>,
    alarms: mpsc::UnboundedSender<Arc<str>>,
    due: tokio::sync::Mutex<mpsc::UnboundedReceiver<Arc<str>>>,
}

/// The session of one name.
#[derive(Default)]
struct Record {
    /// Locked by the holder.
    turn: Arc<tokio::sync::Mutex<()>>,
    /// Each claim that waits for the turn sets this to whether it is a clean start.
    claim: watch::Sender<Option<bool>>,
    /// Orders the changes that wait for the broker.
    changing: tokio::sync::Mutex<()>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    is_persistent: bool,
    entries: BTreeMap<Arc<str>, Bytes>,
    alarm: Option<Duration>,
    released_at: Option<Instant>,
    /// The task that reports the session as due.
    timer: Option<AbortOnDropHandle<()>>,
    queue: Queue,
}

/// An open session.
pub(super) struct LocalSession {
    holder: Arc<Holder>,
    /// The session as it was when it was opened.
    pub(super) opened: SessionState,
}

/// Dropping it releases the session.
struct Holder {
    sessions: Arc<LocalSessions>,
    name: Arc<str>,
    record: Arc<Record>,
    client: Client,
    owner: ClientEntry,
    is_clean: bool,
    /// `None` before the claim has succeeded, and after the release.
    turn: Mutex<Option<OwnedMutexGuard<()>>>,
}

/// The step that follows a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Then {
    Keep,
    Release,
    Delete,
}

impl LocalSessions {
    pub(super) async fn start(app: &App, has_log: bool) -> Result<LocalSessions, ClientError> {
        let retained = RetainedCopy::start(app).await?;
        let (alarms, due) = mpsc::unbounded_channel();
        Ok(LocalSessions { records: Mutex::default(), has_log, retained, alarms, due: due.into() })
    }

    /// Publishes a message that has to last. If it is retained, the next subscription here sees it.
    pub(super) async fn publish(&self, client: &Client, event: Event) -> Result<(), ClientError> {
        let mode = if self.has_log { Mode::Durable } else { Mode::BestEffort };
        client.publish_as(mode, event.clone()).await?;
        self.retained.put(&event);
        Ok(())
    }

    /// Takes a session from its holder, or creates it.
    pub(super) async fn open(
        self: &Arc<Self>,
        client: &Client,
        owner: &ClientEntry,
        options: OpenSession,
    ) -> Result<LocalSession, ClientError> {
        let is_clean = options.mode == OpenMode::Clean;
        let holder = self.holder(client, &owner.session_name(), owner.clone(), is_clean)?;
        let Record { turn, claim, state, .. } = &*holder.record;
        let mut waiting = std::pin::pin!(Arc::clone(turn).lock_owned());
        let mut claims = claim.subscribe();
        let turn = loop {
            claim.send_if_modified(|claim| claim.replace(is_clean).is_none());
            tokio::select! {
                biased;
                turn = &mut waiting => break turn,
                // An earlier claim has got the turn.
                () = async { drop(claims.wait_for(Option::is_none).await) } => {}
            }
        };
        claim.send_replace(None);
        *holder.turn.lock() = Some(turn);
        let mut opened = holder.snapshot();
        opened.is_present = !is_clean && state.lock().is_persistent;
        if !opened.is_present {
            holder.clear().await;
        }
        match holder.resume().await {
            // As after a restart, the backlogs stay at the broker, and the client has to subscribe again.
            Err(ClientError::Refused(refusal)) => {
                tracing::warn!(session = &*holder.name, %refusal, "cannot resume the subscriptions of an MQTT session");
                *state.lock() = State::default();
                opened.is_present = false;
            }
            result => result?,
        }
        {
            let mut state = state.lock();
            (state.released_at, state.timer) = (None, None);
        }
        holder.commit(options.change);
        Ok(LocalSession { holder, opened })
    }

    /// Opens a session that has no holder. Its idle time keeps running.
    pub(super) fn maintain(self: &Arc<Self>, client: &Client, name: &str) -> Result<LocalSession, ClientError> {
        let holder = self.holder(client, name, ClientEntry::default(), false)?;
        let turn = Arc::clone(&holder.record.turn).try_lock_owned().map_err(|_| holder.taken_over())?;
        *holder.turn.lock() = Some(turn);
        Ok(LocalSession { opened: holder.snapshot(), holder })
    }

    /// Waits until a session has had no holder for the time of its alarm.
    pub(super) async fn due(&self) -> Vec<Arc<str>> {
        self.due.lock().await.recv().await.into_iter().collect()
    }

    fn holder(
        self: &Arc<Self>,
        client: &Client,
        name: &str,
        owner: ClientEntry,
        is_clean: bool,
    ) -> Result<Arc<Holder>, ClientError> {
        let mut records = self.records.lock();
        if records.len() >= MAX_SESSIONS && !records.contains_key(name) {
            return Err(Refusal::Limit { what: "sessions of this gateway".into(), limit: MAX_SESSIONS as u64 }.into());
        }
        let name = Arc::<str>::from(name);
        let record = Arc::clone(records.entry(Arc::clone(&name)).or_default());
        Ok(Arc::new(Holder {
            sessions: Arc::clone(self),
            name,
            record,
            client: client.clone(),
            owner,
            is_clean,
            turn: Mutex::default(),
        }))
    }
}

impl LocalSession {
    /// Applies a change. Only one that publishes, deletes or concerns a subscription needs its future to be polled.
    pub(super) fn change(&self, change: SessionChange, then: Then) -> BoxFuture<'static, Result<(), ClientError>> {
        let holder = Arc::clone(&self.holder);
        let keys = change.put.iter().map(|(key, _)| key).chain(&change.remove);
        if then == Then::Keep && change.publish.is_none() && keys.into_iter().all(|key| pattern(key).is_none()) {
            return Box::pin(std::future::ready(holder.check().map(|()| holder.commit(change))));
        }
        Box::pin(async move {
            let _order = holder.record.changing.lock().await;
            holder.check()?;
            holder.update_broker(&change).await?;
            holder.commit(change);
            if then == Then::Delete {
                holder.clear().await;
            }
            if then != Then::Keep {
                holder.release();
            }
            Ok(())
        })
    }

    /// Waits for the next event. Cancel safe.
    pub(super) async fn next(&self) -> Arrival {
        poll_fn(|context| self.holder.record.state.lock().queue.poll_next(context)).await
    }

    /// Waits until another connection claims the session, or a backlog ends. Cancel safe.
    pub(super) async fn interrupted(&self) -> SessionEvent {
        let Record { claim, state, .. } = &*self.holder.record;
        let claimed = async { claim.subscribe().wait_for(Option::is_some).await.is_ok_and(|it| *it == Some(true)) };
        // The end of a backlog wakes the task through `next`.
        let ended = poll_fn(|_| state.lock().queue.ended().map_or(Poll::Pending, Poll::Ready));
        tokio::select! {
            biased;
            is_clean = claimed => SessionEvent::TakenOver { is_clean },
            error = ended => SessionEvent::Ended(error),
        }
    }
}

/// Returns the topic filter in the key of a subscription.
fn pattern(key: &str) -> Option<&str> {
    key.strip_prefix(SUBSCRIPTION)?.strip_prefix('/')
}

impl Holder {
    fn taken_over(&self) -> ClientError {
        Refusal::TakenOver { name: Arc::clone(&self.name) }.into()
    }

    fn check(&self) -> Result<(), ClientError> {
        if self.turn.lock().is_some() { Ok(()) } else { Err(self.taken_over()) }
    }

    fn snapshot(&self) -> SessionState {
        let (state, mut snapshot) = (self.record.state.lock(), SessionState::default());
        snapshot.entries = state.entries.clone().into_iter().collect();
        snapshot.idle = state.released_at.map(|at| at.elapsed()).unwrap_or_default();
        snapshot
    }

    /// Restores the subscriptions that have ended since the last connection.
    async fn resume(&self) -> Result<(), ClientError> {
        let suspended = self.record.state.lock().queue.suspended();
        for source in suspended {
            let resumed = source.resume(&self.client).await?;
            self.record.state.lock().queue.resume(resumed);
        }
        Ok(())
    }

    /// Publishes the change's event, and creates and deletes its subscriptions.
    async fn update_broker(&self, change: &SessionChange) -> Result<(), ClientError> {
        if let Some(event) = &change.publish {
            self.sessions.publish(&self.client, event.clone()).await?;
        }
        for key in &change.remove {
            let source = self.record.state.lock().queue.remove(key);
            Source::delete(source).await;
        }
        for (key, entry) in &change.put {
            let Some((pattern, filter)) = pattern(key).zip(entry.filter.as_ref()) else { continue };
            if self.record.state.lock().queue.has(key, filter, entry.is_queued) {
                continue;
            }
            let (name, previous) =
                (self.owner.name().encode_subscription(pattern), self.record.state.lock().queue.remove(key));
            let is_durable = entry.is_queued && self.sessions.has_log;
            match previous {
                // The gateway may have restarted since it created a subscription of this name.
                None if is_durable && self.is_clean => drop(self.client.delete_durable(&name).await),
                previous if is_durable => drop(previous),
                previous => Source::delete(previous).await,
            }
            let source = Source::create(&self.client, &name, filter, entry.is_queued, is_durable).await?;
            self.record.state.lock().queue.insert(Arc::clone(key), source);
        }
        Ok(())
    }

    fn commit(&self, change: SessionChange) {
        let mut state = self.record.state.lock();
        for key in &change.remove {
            state.entries.remove(key);
        }
        state.entries.extend(change.put.into_iter().map(|(key, entry)| (key, entry.value)));
        state.queue.acknowledge(&change.ack);
        state.is_persistent = change.is_persistent.unwrap_or(state.is_persistent);
        state.alarm = change.alarm.unwrap_or(state.alarm);
    }

    /// Deletes the session with its subscriptions.
    async fn clear(&self) {
        let State { queue, .. } = std::mem::take(&mut *self.record.state.lock());
        for source in queue.into_sources() {
            Source::delete(Some(source)).await;
        }
    }

    fn release(&self) {
        let Some(_turn) = self.turn.lock().take() else { return };
        let mut state = self.record.state.lock();
        state.queue.suspend();
        let released_at = *state.released_at.get_or_insert_with(Instant::now);
        let Some((alarm, runtime)) = state.alarm.zip(tokio::runtime::Handle::try_current().ok()) else { return };
        let (alarms, name) = (self.sessions.alarms.clone(), Arc::clone(&self.name));
        // A session that is still due after it has been reported must not be reported again immediately.
        let has_failed = state.timer.is_some() && released_at.elapsed() >= alarm;
        let due_at = if has_failed { Instant::now() + ALARM_INTERVAL } else { released_at + alarm };
        state.timer = Some(AbortOnDropHandle::new(runtime.spawn(async move {
            tokio::time::sleep_until(due_at).await; // sleep: the session's alarm
            drop(alarms.send(name));
        })));
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        self.release();
        let mut records = self.sessions.records.lock();
        let is_kept = self.record.state.lock().alarm.is_some();
        if !is_kept && Arc::strong_count(&self.record) == 2 {
            records.remove(&self.name);
        }
    }
}
