//! Stored sessions: state and one ordered queue under a name that is unique in the network.

use crate::client::unexpected;
use crate::memory::{IDLE_CAPACITY, Untaken};
use crate::{Client, ClientError};
use enroute_filter::Event;
use enroute_types::session_delivery::{REDELIVERY, WITHHELD};
use enroute_types::{
    Command, EventId, OpenMode, OpenSession, Position, RejectionKind, Reply, SessionChange, SessionCommand,
    SessionNotice, SessionPage, SessionState,
};
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::{Notify, oneshot};

/// The client grants credit when the application has taken this fraction of the window.
const GRANTS_PER_WINDOW: u32 = 4;

/// An event of a stored session.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SessionMessage {
    /// The number to acknowledge, which stays the same across restarts and holders. It is `None` if the event is not
    /// stored.
    pub sequence: Option<u64>,
    /// The event's id.
    pub id: EventId,
    /// The event.
    pub event: Event,
    /// The time since it was published, as far as the broker knows.
    pub age: Duration,
    /// Whether it was published durably.
    pub is_durable: bool,
    /// Whether a holder may have received it before.
    pub is_redelivery: bool,
}

/// The result of [`StoredSession::next`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionEvent {
    /// The next event of the queue.
    Message(SessionMessage),
    /// Another client claims the session. Changes still succeed until the release, for which it waits at most 2 s.
    TakenOver {
        /// Whether the claim ends the session instead of resuming it.
        is_clean: bool,
    },
    /// This client no longer holds the session. Every further call returns this too.
    Ended(ClientError),
}

/// The deliveries and notices of one open session.
#[derive(Debug, Default)]
struct Slot {
    state: Mutex<SlotState>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct SlotState {
    messages: VecDeque<Waiting>,
    taken_over: Option<bool>,
    ended: Option<ClientError>,
    /// The number and size of the messages that were taken since the last credit.
    taken: u32,
    taken_bytes: usize,
}

#[derive(Debug)]
struct Waiting {
    message: SessionMessage,
    /// Whether the access rule withholds it.
    is_withheld: bool,
    _untaken: Option<Untaken>,
}

impl Slot {
    fn change(&self, change: impl FnOnce(&mut SlotState)) {
        change(&mut self.state.lock());
        self.changed.notify_waiters();
    }
}

impl SlotState {
    fn interruption(&mut self) -> Option<SessionEvent> {
        let taken_over = self.taken_over.take().map(|is_clean| SessionEvent::TakenOver { is_clean });
        taken_over.or_else(|| self.ended.clone().map(SessionEvent::Ended))
    }
}

/// Routes a connection's deliveries and notices to its stored sessions.
#[derive(Debug, Default)]
pub(crate) struct SessionRouter(Mutex<Routes>);

#[derive(Debug, Default)]
struct Routes {
    last_handle: u64,
    slots: HashMap<u64, Arc<Slot>>,
    watchers: Vec<Watcher>,
}

/// A caller of [`Client::due_sessions`].
type Watcher = oneshot::Sender<Result<Vec<Arc<str>>, ClientError>>;

impl SessionRouter {
    fn slot(&self, handle: u64) -> Option<Arc<Slot>> {
        self.0.lock().slots.get(&handle).cloned()
    }

    /// Routes a delivery. [`enroute_types::session_delivery`] describes `at` and `flags`.
    pub(crate) fn deliver(
        &self,
        at: Position,
        delivery: crate::Delivery,
        is_durable: bool,
        age: Duration,
        flags: u8,
        untaken: Option<Untaken>,
    ) {
        let Some(slot) = self.slot(at.incarnation) else { return };
        let (sequence, is_redelivery) = (Some(at.number).filter(|number| *number > 0), flags & REDELIVERY != 0);
        let message =
            SessionMessage { sequence, id: delivery.id, event: delivery.event, age, is_durable, is_redelivery };
        let waiting = Waiting { message, is_withheld: flags & WITHHELD != 0, _untaken: untaken };
        slot.change(|state| state.messages.push_back(waiting));
    }

    pub(crate) fn on_notice(&self, notice: SessionNotice) {
        match notice {
            SessionNotice::TakenOver { handle, is_clean } => {
                if let Some(slot) = self.slot(handle) {
                    slot.change(|state| state.taken_over = Some(is_clean));
                }
            }
            SessionNotice::Ended { handle, reason } => {
                if let Some(slot) = self.slot(handle) {
                    slot.change(|state| state.ended = Some(reason.into()));
                }
            }
            SessionNotice::Due(names) => {
                for watcher in std::mem::take(&mut self.0.lock().watchers) {
                    let _ = watcher.send(Ok(names.clone()));
                }
            }
            _ => {}
        }
    }

    /// Ends all sessions, because the connection that held them is gone.
    pub(crate) fn end_all(&self, reason: &ClientError) {
        let mut routes = self.0.lock();
        for (_, slot) in routes.slots.drain() {
            slot.change(|state| _ = state.ended.get_or_insert_with(|| reason.clone()));
        }
        for watcher in routes.watchers.drain(..) {
            let _ = watcher.send(Err(reason.clone()));
        }
    }
}

/// A stored session that this client holds. Dropping it releases the session.
///
/// Changes are sent in the order of the calls, whether or not their futures are polled. They fail once another client
/// has taken the session over.
#[derive(Debug)]
pub struct StoredSession {
    client: Client,
    handle: u64,
    is_shared: bool,
    slot: Arc<Slot>,
    state: SessionState,
}

impl Client {
    /// Opens the stored session of this name, wherever in the network it lives, or creates it at this client's broker.
    ///
    /// If the home's disk is full, an existing session opens after 2 s, with a state that a crash may still take back.
    /// An empty [update](StoredSession::update) waits until that state is stored.
    ///
    /// # Errors
    /// [`RejectionKind::HomeUnreachable`](enroute_types::RejectionKind::HomeUnreachable) after 10 s without the
    /// session's home, or another refusal. [`OpenMode::Maintain`] is refused if its conditions do not hold.
    #[doc(hidden)]
    pub async fn open_session(&self, name: &str, options: OpenSession) -> Result<StoredSession, ClientError> {
        let slot = Arc::<Slot>::default();
        let handle = {
            let mut routes = self.sessions().0.lock();
            routes.last_handle += 1;
            let handle = routes.last_handle;
            routes.slots.insert(handle, Arc::clone(&slot));
            handle
        };
        let is_shared = options.mode == OpenMode::Shared;
        let (client, state) = (self.clone(), SessionState::default());
        // If this future is dropped, so is the session, which withdraws the claim.
        let mut session = StoredSession { client, handle, is_shared, slot, state };
        let clock_ms = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_millis() as u64);
        let command = SessionCommand::Open { name: name.into(), options, clock_ms };
        match self.execute(Command::Session { handle, command: Box::new(command) }).await? {
            Reply::Session(state) => session.state = *state,
            other => return Err(unexpected(other)),
        }
        Ok(session)
    }

    /// Waits until some sessions of this broker have had no holder for the time of their alarm, and returns their
    /// names. A session that stays due is reported again after 10 s.
    ///
    /// # Errors
    /// The client is not an admin, or the connection is lost.
    #[doc(hidden)]
    pub async fn due_sessions(&self) -> Result<Vec<Arc<str>>, ClientError> {
        let (watcher, names) = oneshot::channel();
        {
            let mut routes = self.sessions().0.lock();
            routes.watchers.retain(|watcher| !watcher.is_closed());
            routes.watchers.push(watcher);
        }
        self.execute(Command::WatchSessions).await?;
        names.await.map_err(|_| self.shared.requests.reason())?
    }

    /// Lists the sessions whose home is this client's broker, starting after a name.
    ///
    /// # Errors
    /// The client is not an admin, or the connection is lost.
    #[doc(hidden)]
    pub async fn list_sessions(&self, after: Option<&str>) -> Result<SessionPage, ClientError> {
        match self.execute(Command::ListSessions { after: after.map(Arc::from) }).await? {
            Reply::SessionPage(page) => Ok(page),
            other => Err(unexpected(other)),
        }
    }

    fn sessions(&self) -> &SessionRouter {
        &self.shared.inbox.sessions
    }
}

impl StoredSession {
    /// The session as it was when it was opened.
    pub fn state(&self) -> &SessionState {
        &self.state
    }

    /// As [`StoredSession::state`], and frees its memory.
    pub fn take_state(&mut self) -> SessionState {
        std::mem::take(&mut self.state)
    }

    /// Changes the session atomically. The future resolves when the change is stored and new filters are active.
    pub fn update(&self, change: SessionChange) -> impl Future<Output = Result<(), ClientError>> + Send + use<> {
        self.send(SessionCommand::Update(change))
    }

    /// Applies a last change and gives the session up. It is deleted unless it is persistent or has an alarm.
    pub fn release(&self, change: SessionChange) -> impl Future<Output = Result<(), ClientError>> + Send + use<> {
        self.send(SessionCommand::Release(change))
    }

    /// Publishes the change's event and deletes the session, atomically.
    pub fn delete(&self, change: SessionChange) -> impl Future<Output = Result<(), ClientError>> + Send + use<> {
        self.send(SessionCommand::Delete(change))
    }

    /// Waits for the next event. A takeover or the end comes before any waiting message. Cancel safe.
    ///
    /// An event that this client's access rule no longer permits is skipped. In a shared session it is left to the
    /// other holders instead, and the session ends for this one with [`RejectionKind::NotOwner`].
    pub async fn next(&self) -> SessionEvent {
        self.wait(|| self.try_next()).await
    }

    /// As [`StoredSession::next`], without waiting.
    pub fn try_next(&self) -> Option<SessionEvent> {
        let window = if self.is_shared { SessionCommand::SHARED_WINDOW } else { SessionCommand::WINDOW };
        loop {
            let mut state = self.slot.state.lock();
            if let Some(interruption) = state.interruption() {
                return Some(interruption);
            }
            let Waiting { message, is_withheld, .. } = state.messages.pop_front()?;
            if state.messages.is_empty() {
                state.messages.shrink_to(IDLE_CAPACITY);
            }
            if is_withheld && self.is_shared {
                drop(state);
                let reason = "the shared session has events that this client's access rule does not permit";
                self.slot.change(|state| state.ended = Some(RejectionKind::NotOwner.refusal(reason).into()));
                drop(self.release(SessionChange::default()));
                continue;
            }
            state.taken += 1;
            state.taken_bytes += message.event.as_bytes().len();
            // The broker has counted a withheld event at its real size, which is unknown here.
            if is_withheld
                || state.taken >= window / GRANTS_PER_WINDOW
                || state.taken_bytes >= SessionCommand::WINDOW_BYTES / GRANTS_PER_WINDOW as usize
            {
                state.taken_bytes = 0;
                drop(self.send(SessionCommand::Credit(std::mem::take(&mut state.taken))));
            }
            drop(state);
            if !is_withheld {
                return Some(SessionEvent::Message(message));
            }
            let mut skip = SessionChange::default();
            skip.ack.extend(message.sequence);
            drop(self.update(skip));
        }
    }

    /// Waits for a takeover or the end, and takes no message. Cancel safe.
    pub async fn interrupted(&self) -> SessionEvent {
        self.wait(|| self.slot.state.lock().interruption()).await
    }

    async fn wait(&self, poll: impl Fn() -> Option<SessionEvent>) -> SessionEvent {
        loop {
            // Register before checking, so that no notification is missed.
            let changed = self.slot.changed.notified();
            if let Some(event) = poll() {
                return event;
            }
            changed.await;
        }
    }

    fn send(&self, command: SessionCommand) -> impl Future<Output = Result<(), ClientError>> + Send + use<> {
        let reply = self.client.execute_pipelined(Command::Session { handle: self.handle, command: Box::new(command) });
        async move {
            match reply.await? {
                Reply::Stored => Ok(()),
                other => Err(unexpected(other)),
            }
        }
    }
}

impl Drop for StoredSession {
    fn drop(&mut self) {
        self.client.sessions().0.lock().slots.remove(&self.handle);
        // A last change that the broker refuses does not release the session, so this is sent in any case.
        drop(self.release(SessionChange::default()));
    }
}
