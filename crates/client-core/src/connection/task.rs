//! The session's task, which connects, dispatches replies, and restores the subscriptions after a lost connection.

use super::failover::{DialTarget, Failover};
use super::in_flight::{Abandoned, InFlight};
use super::notices::Notices;
use super::request::{Request, Waiter, reply_in};
use super::request_queue::RequestQueue;
use super::{Connection, Transport};
use crate::client::expect_receipt;
use crate::consume::gaps::Gaps;
use crate::consume::inbox::Inbox;
use crate::consume::losses::Loss;
use crate::publish::offline_buffer::OfflineBuffer;
use crate::{ClientError, ConnectionState, ConnectionStatus, Notice, Options, Subscribed};
use enroute_filter::Filter;
use enroute_types::{BrokerId, Command, Gap, Refusal, RejectionKind, Reply};
use enroute_wire::{RefusalCode, ServerFrame};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::Instrument;

/// The bounds of the exponential backoff between connection attempts. It is reset after a connection that was stable.
const INITIAL_RETRY_DELAY: Duration = Duration::from_millis(50);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(2);
/// The upper bound after losing a replicated broker, whose successor is expected within seconds.
const MAX_FAILOVER_DELAY: Duration = Duration::from_millis(500);
const STABLE_CONNECTION_THRESHOLD: Duration = Duration::from_secs(10);
/// The time for which a closing session tries to reach a broker to send its buffered publications.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(12);

/// The session's task.
pub(crate) struct SessionTask<C> {
    brokers: Failover<C>,
    options: Options,
    session: SessionState,
}

/// The state that the task shares with the handles. Dropping it ends the session, however the task stops.
pub(crate) struct SessionState {
    pub(crate) requests: Arc<RequestQueue>,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) notices: Arc<Notices>,
    pub(crate) gaps: Arc<Gaps>,
    pub(crate) status: Arc<watch::Sender<ConnectionStatus>>,
    pub(crate) losses: watch::Sender<u64>,
    pub(crate) offline: OfflineBuffer,
    /// The reason that the handles see when the session has ended.
    pub(crate) reason: ClientError,
}

impl SessionState {
    fn connected_to<T: Transport>(&self, connection: &Connection<T>) {
        self.status.send_modify(|status| {
            status.state = ConnectionState::Connected;
            status.broker_name = connection.broker_name();
            status.broker = Some(connection.broker());
            status.limits = connection.limits().clone();
        });
    }

    /// Ends the durable consumers that cannot continue at `broker`. At any broker but their home, attaching would
    /// create a second subscription.
    fn end_stranded_consumers(&self, broker: BrokerId) {
        let Some(home) = self.status.borrow().broker.filter(|home| *home != broker) else { return };
        for name in self.requests.active.durable_consumers() {
            let message = format!("the home of '{name}' is broker {home}, but the client reconnected to {broker}");
            let error = ClientError::from(RejectionKind::HomeUnreachable.refusal(message));
            self.end_consumer(&name, error.clone());
            self.notices.push(Notice::Resubscribed { name, result: Err(error) });
        }
    }

    fn end_consumer(&self, name: &str, error: ClientError) {
        self.requests.active.remove_consumer(name);
        self.inbox.durable.end(name, error);
    }

    /// The broker has dropped deliveries.
    pub(crate) fn on_lost(&self, events: u64) {
        self.inbox.report(Loss::Dropped(events));
        self.losses.send_modify(|lost| *lost = lost.saturating_add(events));
        self.status.send_modify(|status| status.lost = status.lost.saturating_add(events));
    }

    /// Reports a gap to the consumers and to the application.
    pub(crate) fn on_gap(&self, gap: Gap) {
        // The receiver of the gap must find its source delayed.
        if gap.is_unreachable() {
            self.gaps.begin_delay(gap.after);
        }
        self.inbox.report(Loss::Gap(gap));
        self.gaps.report(gap);
        // In this order, a table never takes the source for complete.
        if gap.is_dismissed() {
            self.gaps.end_in_loss(gap.after.origin);
        }
    }

    /// Handles a subscription that the access rules have narrowed or ended. `again` means that it already existed;
    /// otherwise the reply to its command follows.
    pub(crate) fn on_access_change(&self, name: Arc<str>, left: Result<Filter, Refusal>, again: bool) {
        let result = match left {
            Ok(filter) => {
                self.requests.active.narrow(name.clone(), filter);
                // This wakes the tables of live queries, which drop the rows that they may no longer read.
                self.status.send_modify(|_| {});
                Ok(Subscribed::Partial { missing: Vec::new() })
            }
            Err(refusal) => {
                self.requests.active.end(&name);
                let error = ClientError::from(refusal);
                if let Some(queue) = self.inbox.stream(&name) {
                    self.inbox.end_stream(&queue, error.clone());
                }
                self.inbox.durable.end(&name, error.clone());
                Err(error)
            }
        };
        if again {
            self.notices.push(Notice::Resubscribed { name, result });
        }
    }

    /// Buffers or answers a request while there is no connection.
    pub(super) fn handle_offline(&self, request: Request, error: &ClientError) {
        match request {
            Request::Publish(outgoing) => {
                let dropped = self.offline.put(outgoing);
                self.status.send_if_modified(|status| {
                    status.unpublished += dropped.len() as u64;
                    !dropped.is_empty()
                });
                self.requests.answer(dropped.into_iter().map(|ticket| (ticket, Err(error.clone()))));
            }
            Request::Batch(batch) => {
                for outgoing in batch.unbatch() {
                    self.handle_offline(Request::Publish(outgoing), error);
                }
            }
            Request::Close { done } => self.offline.close(done),
            request => request.into_waiter().abandon(self, true, error),
        }
    }

    /// Handles requests while there is no connection. Returns when the session is closed and its buffered publications
    /// have had their time.
    async fn serve_offline(&self, error: &ClientError) {
        let mut taken = VecDeque::new();
        let mut is_closing = false;
        while !is_closing && self.requests.take(&mut taken).await {
            is_closing = taken.iter().any(|request| matches!(request, Request::Close { .. }));
            for request in taken.drain(..) {
                self.handle_offline(request, error);
            }
        }
        if !self.offline.is_empty() {
            tokio::time::sleep(FLUSH_TIMEOUT).await; // sleep: a broker may come until then
        }
    }
}

impl Drop for SessionState {
    fn drop(&mut self) {
        self.status.send_modify(|status| status.state = ConnectionState::Closed);
        self.requests.end(&self.reason);
        self.inbox.end(&self.reason);
        self.notices.close(&self.reason);
        self.gaps.close(&self.reason);
    }
}

impl<C, F, T> SessionTask<C>
where
    C: FnMut(DialTarget) -> F + Send + 'static,
    F: Future<Output = Result<T, ClientError>> + Send + 'static,
    T: Transport,
{
    pub(crate) fn new(brokers: Failover<C>, options: Options, session: SessionState) -> SessionTask<C> {
        SessionTask { brokers, options, session }
    }

    /// Opens the first connection, publishes its state to the handles, and spawns the task.
    pub(crate) async fn start(mut self) -> Result<(), ClientError> {
        let connection = self.brokers.connect(&self.options).await?;
        self.session.connected_to(&connection);
        self.spawn(Some(connection));
        Ok(())
    }

    pub(crate) fn spawn(self, connection: Option<Box<Connection<T>>>) {
        tokio::spawn(self.run(connection).in_current_span());
    }

    /// Runs the session until it ends, starting with `connection` if there is one.
    fn run(mut self, mut connection: Option<Box<Connection<T>>>) -> impl Future<Output = ()> {
        // Delay even the first reconnect, so that the clients of a failed broker do not all return together.
        let mut wait = if connection.is_some() { INITIAL_RETRY_DELAY } else { Duration::ZERO };
        let mut max_wait = MAX_RETRY_DELAY;
        let mut lost = ClientError::disconnected("no broker has been reached yet");
        // The future of an `async fn` would have room for `self` twice.
        async move {
            loop {
                let (current, first) = match connection.take() {
                    Some(connection) => (connection, VecDeque::new()),
                    None => {
                        // Boxed, so that the rare wait does not enlarge every session's task.
                        let Some(connection) = Box::pin(self.reconnect(&lost, &mut wait, max_wait)).await else {
                            break;
                        };
                        self.session.notices.push(Notice::Reconnected { broker: connection.broker() });
                        let mut first = self.session.requests.active.restore_requests();
                        let replays = self.session.inbox.durable.restore_commands();
                        first
                            .extend(replays.into_iter().map(|command| Request::Restore { command: Box::new(command) }));
                        first.extend(self.session.gaps.restore_request());
                        first.extend(self.session.offline.take());
                        (connection, first)
                    }
                };
                let (began, is_replicated) = (Instant::now(), current.is_replicated());
                let Err(error) = self.run_connection(current, first).await else { break };
                lost = error;
                max_wait = if is_replicated { MAX_FAILOVER_DELAY } else { MAX_RETRY_DELAY };
                wait = if began.elapsed() >= STABLE_CONNECTION_THRESHOLD {
                    INITIAL_RETRY_DELAY
                } else {
                    wait.min(max_wait)
                };
            }
        }
    }

    /// Runs one connection until it ends. Returns its error if the session should reconnect.
    async fn run_connection(
        &mut self,
        connection: Box<Connection<T>>,
        first: VecDeque<Request>,
    ) -> Result<(), ClientError> {
        let pending = Arc::new(InFlight::new(connection.max_requests(), first));
        let session = &self.session;
        let result = connection.run(session, &pending).await;
        let error = result.as_ref().err().cloned();
        let error = error.unwrap_or_else(|| ClientError::disconnected("the session was closed"));
        tracing::debug!(%error, "connection of a session ended");
        session.inbox.replies.end_all(&error);
        session.inbox.sessions.end_all(&error);
        let Abandoned { sent, unsent } = pending.abandoned();
        let is_closing = unsent.iter().any(|request| matches!(request, Request::Close { .. }));
        let reconnects = result.is_err() && self.options.reconnect && !is_closing;
        // Update the state before failing requests, so that their senders can wait for the next connection.
        session.status.send_modify(|status| {
            status.state = if reconnects { ConnectionState::Connecting } else { ConnectionState::Closed };
            status.interruptions += u64::from(reconnects);
            status.last_error = result.as_ref().err().cloned().or_else(|| status.last_error.take());
        });
        for waiter in sent {
            waiter.abandon(session, reconnects, &error);
        }
        if result.is_err() {
            session.notices.push(Notice::Disconnected { reason: error.to_string() });
        }
        if reconnects {
            session.inbox.report(Loss::Interrupted);
            for request in unsent {
                session.handle_offline(request, &error);
            }
            return Err(error);
        }
        // Dropping a `Close` request signals that the session has ended.
        for request in unsent.into_iter().flat_map(Request::unbatch).filter(|it| !matches!(it, Request::Close { .. })) {
            request.into_waiter().abandon(session, false, &error);
        }
        self.session.reason = error;
        Ok(())
    }

    /// Retries until there is a connection, or returns `None` when the session is closed.
    async fn reconnect(
        &mut self,
        lost: &ClientError,
        wait: &mut Duration,
        max_wait: Duration,
    ) -> Option<Box<Connection<T>>> {
        let SessionTask { brokers, options, session } = self;
        let mut serving = std::pin::pin!(session.serve_offline(lost));
        let mut reported = None;
        loop {
            let pause = jittered(*wait);
            *wait = (*wait * 2).clamp(INITIAL_RETRY_DELAY, max_wait);
            let attempt = async {
                tokio::time::sleep(pause).await; // sleep: before trying again
                let connection = brokers.connect(options).await?;
                session.requests.producer.admit(connection.broker()).map(|()| connection)
            };
            let error = tokio::select! {
                result = attempt => match result {
                    Ok(connection) => {
                        session.end_stranded_consumers(connection.broker());
                        session.connected_to(&connection);
                        return Some(connection);
                    }
                    Err(error) => error,
                },
                () = &mut serving => return None,
            };
            tracing::debug!(%error, "no connection yet");
            session.status.send_modify(|status| status.last_error = Some(error.clone()));
            if is_worth_reporting(&error) && reported.as_ref() != Some(&error) {
                session.notices.push(Notice::Disconnected { reason: error.to_string() });
                reported = Some(error);
            }
        }
    }
}

/// Randomizes half of a delay, to avoid a thundering herd.
fn jittered(wait: Duration) -> Duration {
    wait.mul_f64(0.5 + 0.5 * rand::random::<f64>())
}

/// Whether an error says more than that no broker is available: a peer has answered and rejected this client, perhaps
/// permanently.
fn is_worth_reporting(error: &ClientError) -> bool {
    match error {
        ClientError::Unreachable { .. } | ClientError::Disconnected { .. } => false,
        ClientError::HelloRefused(refused) => refused.code != RefusalCode::ShuttingDown,
        ClientError::Address { .. }
        | ClientError::Refused(_)
        | ClientError::Unsendable(_)
        | ClientError::Protocol { .. } => true,
    }
}

/// Records the effect of a reply, and passes it to its waiter.
pub(super) fn on_reply(waiter: Waiter, frame: ServerFrame, session: &SessionState) {
    let SessionState { requests, notices, inbox, .. } = session;
    match (waiter, frame) {
        (Waiter::Command { command, answer }, frame) => {
            let reply = match reply_in(frame) {
                Ok(reply) => reply,
                Err(error) => return Waiter::Command { command, answer }.fail(requests, error),
            };
            if lasting_refusal(&reply).is_some() {
                requests.active.refused(&command);
            }
            if let (Command::Acknowledge { name, upto }, Reply::Stored) = (&*command, &reply) {
                inbox.durable.confirm(name, *upto);
            }
            match answer {
                Some(answer) => drop(answer.send(Ok(reply))),
                None => on_restored(*command, reply, session),
            }
        }
        (Waiter::Publish { ticket, again }, ServerFrame::Reply { reply, .. }) => {
            if let (Some(claim), Reply::Refused(Refusal::TakenOver { .. })) = (again.and_then(|it| it.claim), &reply) {
                claim.end();
            }
            requests.answer([(ticket, expect_receipt(reply))]);
        }
        (Waiter::Status { answer }, ServerFrame::Status { json, .. }) => drop(answer.send(Ok(json))),
        (Waiter::Status { answer }, ServerFrame::Reply { reply: Reply::Refused(refusal), .. }) => {
            drop(answer.send(Err(refusal.into())));
        }
        (Waiter::Reattach { name }, ServerFrame::Reply { reply, .. }) => {
            if let Some(refusal) = lasting_refusal(&reply) {
                session.end_consumer(&name, refusal.clone().into());
            }
            notices.push(Notice::Resubscribed { name, result: Subscribed::from_reply(reply) });
        }
        (waiter, _) => waiter.fail(requests, ClientError::protocol("unexpected kind of reply")),
    }
}

/// Reports the result of restoring a subscription or an advertisement, and ends the reader of one that was refused.
fn on_restored(command: Command, reply: Reply, SessionState { inbox, notices, .. }: &SessionState) {
    let error = lasting_refusal(&reply).cloned().map(ClientError::from);
    let result = Subscribed::from_reply(reply);
    match command {
        Command::Subscribe { name, .. } => {
            if let Some((error, queue)) = error.zip(inbox.stream(&name)) {
                inbox.end_stream(&queue, error);
            }
            notices.push(Notice::Resubscribed { name, result });
        }
        Command::Join { name, .. } | Command::Replay { name, .. } => {
            if let Some(error) = error {
                inbox.durable.end(&name, error);
            }
            notices.push(Notice::Resubscribed { name, result });
        }
        Command::Advertise { name, .. } => notices.push(Notice::Readvertised { name, result }),
        _ => {}
    }
}

/// The refusal in a reply, unless the broker is only shutting down, in which case the next one will accept the command.
fn lasting_refusal(reply: &Reply) -> Option<&Refusal> {
    match reply {
        Reply::Refused(refusal) if *refusal != Refusal::ShuttingDown => Some(refusal),
        _ => None,
    }
}
