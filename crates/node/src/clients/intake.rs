//! Authorizes a client's requests, and passes them to the event loop in batches. Remote clients and those in this process
//! share it.

use crate::channels::event_loop::{ClientRequest, Traffic};
use crate::clients::authorizer::{Authorized, ClientAuthorizer};
use crate::clients::{ClientContext, devices, diagnostics, operations};
use crate::endpoints::client::ClientEntry;
use crate::frames::ReadError;
use crate::queues::batches::MAX_PENDING_BATCHES;
use crate::security::access::Rights;
use bytes::Bytes;
use enroute_filter::Event;
use enroute_types::{ClientId, Command, RequestId, SetCommand};
use enroute_wire::{Goodbye, ShortText};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

/// The cost of a command for the core, relative to an event of the same size.
pub(super) const COMMAND_WEIGHT: usize = 8;

/// The reason why reading from a client has stopped.
pub(super) enum ConnectionEnd {
    /// The client said goodbye, closed its stream or timed out, or the broker has stopped.
    Gone(String),
    /// The client sent an invalid frame.
    Unreadable(String),
}

impl ConnectionEnd {
    /// The last frame for the client, if the broker ends the connection for this reason.
    pub(super) fn goodbye(&self) -> Goodbye {
        match self {
            ConnectionEnd::Gone(_) => Goodbye::ShuttingDown,
            ConnectionEnd::Unreadable(reason) => Goodbye::Unreadable(ShortText::clip(reason.as_str())),
        }
    }
}

impl From<ReadError> for ConnectionEnd {
    fn from(error: ReadError) -> ConnectionEnd {
        match error {
            ReadError::Wire(error) => unreadable(error),
            ReadError::Io(_) | ReadError::Truncated => ConnectionEnd::Gone(error.to_string()),
        }
    }
}

pub(super) fn unreadable(error: impl ToString) -> ConnectionEnd {
    ConnectionEnd::Unreadable(error.to_string())
}

pub(super) fn stopped<E>(_: E) -> ConnectionEnd {
    ConnectionEnd::Gone("the broker has stopped".into())
}

/// The way of one client's requests into the core.
pub(super) struct Intake {
    pub(super) context: Arc<ClientContext>,
    pub(super) entry: Arc<ClientEntry>,
    pub(super) authorizer: ClientAuthorizer,
    /// One permit for each batch that may wait for the core.
    pub(super) permits: Arc<Semaphore>,
}

impl Intake {
    pub(super) fn new(context: Arc<ClientContext>, entry: Arc<ClientEntry>, rights: Rights) -> Intake {
        let authorizer = ClientAuthorizer::new(&context, &entry, rights);
        Intake { context, entry, authorizer, permits: Arc::new(Semaphore::new(MAX_PENDING_BATCHES)) }
    }

    /// The limits on the length and the bytes of the next batch.
    pub(super) fn batch_limits(&self) -> (usize, usize) {
        let (length, bytes) = self.entry.batch_sizer.get(&self.context.local.config);
        (self.authorizer.rights.rate_limiter.batch(length), bytes)
    }

    #[inline(always)]
    pub(super) fn decode_event(&self, event: Bytes) -> Result<Event, ConnectionEnd> {
        Event::from_bytes(event, &self.context.local.limits).map_err(unreadable)
    }

    /// Authorizes a command. It joins the batch, follows the batch alone, or is answered without the core.
    pub(super) async fn command(
        &mut self,
        request: RequestId,
        command: Command,
        batch: &mut Vec<ClientRequest>,
    ) -> Result<(), ConnectionEnd> {
        match &command {
            // Like credit, this must not wait for the event loop, where the client's own queue may block it.
            Command::Acknowledge { name, upto } => self.entry.outbox.acknowledge_replay(name, upto.number),
            Command::ListDevices { .. } | Command::Status => {
                if self.authorizer.status(request) {
                    let permit = Arc::clone(&self.entry.status).acquire_owned().await.map_err(stopped)?;
                    let status = self.context.status.clone();
                    let entry = self.entry.clone();
                    self.context.tasks.spawn(devices::answer(status, entry, request, command, permit));
                }
                return Ok(());
            }
            Command::SiteStatus { .. } | Command::ApplyOrders(_) | Command::AcceptLosses { .. } => {
                if self.authorizer.command(request, command.clone()).is_some() {
                    let answer = operations::answer(self.context.clone(), self.entry.clone(), request, command);
                    self.context.tasks.spawn_until_stopped(answer);
                }
                return Ok(());
            }
            _ => {}
        }
        match self.authorizer.command(request, command) {
            Some(Authorized::Request(request)) => batch.push(request),
            Some(Authorized::Sole(request)) => {
                // Earlier requests go first.
                self.submit(std::mem::take(batch)).await?;
                if let Command::FilterSet { command, .. } = &request.command
                    && let SetCommand::Put(put) = &**command
                {
                    self.context.long_filters.wait_to_put(put.filters.len()).await;
                }
                if let Some(name) = &request.unless_set {
                    // The event loop refuses the request itself, because the set may appear after this answer.
                    for set in Box::pin(self.find_sets(vec![name.clone()])).await? {
                        self.authorizer.deny_set(&set);
                    }
                }
                self.send(|client, permit| Traffic::Command { client, request, permit }).await?;
            }
            None => {}
        }
        Ok(())
    }

    /// Spawns the reply to a status request, or to a trace request if there is an event.
    pub(super) async fn diagnose(&mut self, request: RequestId, event: Option<Bytes>) -> Result<(), ConnectionEnd> {
        if self.authorizer.status(request) {
            let event = event.map(|event| self.decode_event(event)).transpose()?;
            // A client that sends such requests and never reads gets one queued reply, not one per request.
            let permit = Arc::clone(&self.entry.status).acquire_owned().await.map_err(stopped)?;
            self.context.tasks.spawn(diagnostics::answer(
                self.context.clone(),
                self.entry.clone(),
                request,
                event,
                permit,
            ));
        }
        Ok(())
    }

    /// Checks the remaining subscriptions against reloaded access rules, which precedes any further request.
    pub(super) async fn finish_recheck(&mut self) -> Result<(), ConnectionEnd> {
        while self.authorizer.is_rechecking() {
            crate::tasks::yield_now().await;
            self.apply_new_rules().await?;
        }
        Ok(())
    }

    /// Checks some subscriptions against reloaded access rules, and sends the resulting commands to the core.
    pub(super) async fn apply_new_rules(&mut self) -> Result<(), ConnectionEnd> {
        let mut unowned = Vec::new();
        let mut commands = self.authorizer.recheck_subscriptions(&mut unowned);
        if !unowned.is_empty() {
            for set in Box::pin(self.find_sets(unowned)).await? {
                commands.extend(self.authorizer.detach_from_set(&set));
            }
        }
        if commands.is_empty() { Ok(()) } else { Box::pin(self.submit(commands)).await }
    }

    async fn find_sets(&mut self, names: Vec<Arc<str>>) -> Result<Vec<Arc<str>>, ConnectionEnd> {
        let (reply, sets) = oneshot::channel();
        self.send(|client, _| Traffic::FindSets { client, names, reply }).await?;
        // A broker that is stopping does not answer.
        Ok(sets.await.unwrap_or_default())
    }

    /// Passes a batch to the event loop, unless it is empty.
    pub(super) async fn submit(&mut self, requests: Vec<ClientRequest>) -> Result<(), ConnectionEnd> {
        if requests.is_empty() {
            return Ok(());
        }
        self.send(|client, permit| Traffic::Requests { client, requests, permit }).await
    }

    async fn send(
        &mut self,
        traffic: impl FnOnce(ClientId, OwnedSemaphorePermit) -> Traffic,
    ) -> Result<(), ConnectionEnd> {
        if !self.authorizer.revocations.is_empty() {
            let events = std::mem::take(&mut self.authorizer.revocations);
            // Boxed, so that the rare wait does not enlarge every client's task.
            if !Box::pin(self.context.revocations.prepare(events)).await {
                return Err(stopped(()));
            }
        }
        let permit = Arc::clone(&self.permits).acquire_owned().await.map_err(stopped)?;
        self.context.core.traffic.send(traffic(self.entry.id, permit)).await.map_err(stopped)
    }
}
