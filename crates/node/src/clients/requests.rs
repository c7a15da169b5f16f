//! Reads a client's frames, authorizes its requests, and passes them to the event loop in batches.

use crate::channels::event_loop::{ClientRequest, Traffic};
use crate::clients::authorizer::{Authorized, ClientAuthorizer};
use crate::clients::{ClientContext, diagnostics, operations};
use crate::endpoints::client::ClientEntry;
use crate::frames::{FramedReader, ReadError};
use crate::queues::batches::new_batch;
use crate::queues::long_filters::LONG_COMMAND_BYTES;
use bytes::Bytes;
use enroute_client_core::{IdleTimeout, KEEP_ALIVE_RANGE};
use enroute_filter::Event;
use enroute_types::{ClientId, Command, Purpose, Refusal, RejectionKind, RequestId, SetCommand};
use enroute_wire::{ClientFrame, Frame, FrameReader, Kind, NOTIFICATION};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncRead;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch};

/// A replicated broker expects heartbeats no more often than this. Its clients ask for a shorter interval to notice its
/// silence, which must not make a short stall of their own fatal.
const MIN_REPLICATED_INTERVAL: Duration = Duration::from_secs(5);

/// The most window slots that the reader reserves at a time.
const WINDOW_RESERVATION: usize = 128;
/// The cost of a command for the core, relative to an event of the same size.
const COMMAND_WEIGHT: usize = 8;
/// The most attachments of one command, and their bytes. Both exceed what a stored session can hold.
const MAX_ATTACHMENTS: usize = 4_096;
const MAX_ATTACHED_BYTES: usize = 5 << 20;

/// The flow-control window for a client's unanswered requests. Only the reader takes slots, so it reserves many at
/// once.
struct Window<'a> {
    open: &'a Semaphore,
    reserved: usize,
}

impl Window<'_> {
    /// Takes a slot, waiting if necessary. The writer returns it when it has sent the reply.
    async fn take(&mut self) -> Result<(), ConnectionEnd> {
        if self.reserved == 0 {
            let many = self.open.available_permits().clamp(1, WINDOW_RESERVATION);
            self.open.acquire_many(many as u32).await.map_err(stopped)?.forget();
            self.reserved = many;
        }
        self.reserved -= 1;
        Ok(())
    }

    fn is_open(&self) -> bool {
        self.reserved > 0 || self.open.available_permits() > 0
    }
}

/// The reason why reading from a client has stopped.
pub(super) enum ConnectionEnd {
    /// The client said goodbye, closed its stream or timed out, or the broker has stopped.
    Gone(String),
    /// The client sent an invalid frame.
    Unreadable(String),
}

impl From<ReadError> for ConnectionEnd {
    fn from(error: ReadError) -> ConnectionEnd {
        match error {
            ReadError::Wire(error) => unreadable(error),
            ReadError::Io(_) | ReadError::Truncated => ConnectionEnd::Gone(error.to_string()),
        }
    }
}

fn unreadable(error: impl ToString) -> ConnectionEnd {
    ConnectionEnd::Unreadable(error.to_string())
}

fn stopped<E>(_: E) -> ConnectionEnd {
    ConnectionEnd::Gone("the broker has stopped".into())
}

/// The inbound half of a client's connection.
pub(super) struct RequestReader<'a> {
    context: &'a Arc<ClientContext>,
    entry: &'a Arc<ClientEntry>,
    authorizer: Box<ClientAuthorizer>,
    window: Window<'a>,
    /// One permit for each batch that may wait for the core.
    permits: &'a Arc<Semaphore>,
    /// The heartbeat interval that the client has requested. A client in this process has no heartbeats.
    interval: Option<&'a watch::Sender<Duration>>,
    /// The attachments for the next command, by number, and the size of all that were sent.
    attachments: Vec<(u64, Bytes)>,
    attached_bytes: usize,
}

impl<'a> RequestReader<'a> {
    pub(super) fn new(
        context: &'a Arc<ClientContext>,
        entry: &'a Arc<ClientEntry>,
        authorizer: Box<ClientAuthorizer>,
        window: &'a Semaphore,
        permits: &'a Arc<Semaphore>,
        interval: Option<&'a watch::Sender<Duration>>,
    ) -> RequestReader<'a> {
        RequestReader {
            context,
            entry,
            authorizer,
            window: Window { open: window, reserved: 0 },
            permits,
            interval,
            attachments: Vec::new(),
            attached_bytes: 0,
        }
    }

    /// Reads requests until the connection ends, and returns the reason.
    pub(super) async fn run<R: AsyncRead + Unpin>(
        mut self,
        frames: &mut FramedReader<R>,
        idle_timeout: &mut IdleTimeout,
    ) -> Result<Infallible, ConnectionEnd> {
        let reads = frames.reads();
        let mut intervals = self.interval.map(watch::Sender::subscribe);
        loop {
            if let Some(intervals) = &mut intervals
                && intervals.has_changed().unwrap_or(false)
            {
                let is_replicated = enroute_types::is_replicated(self.context.local.start_nonce);
                let least = if is_replicated { MIN_REPLICATED_INTERVAL } else { Duration::ZERO };
                idle_timeout.set_interval(least.max(*intervals.borrow_and_update()));
            }
            self.apply_new_rules().await?;
            let first = tokio::select! {
                biased;
                next = frames.next() => next?.ok_or_else(|| ConnectionEnd::Gone("the client closed the connection".into()))?,
                () = self.authorizer.changed() => continue,
                () = idle_timeout.expired(&reads) => return Err(ConnectionEnd::Gone("heartbeat timeout".into())),
            };
            // The requests before a bad frame still reach the core.
            let mut batch = Vec::new();
            // Boxed, so that an idle client does not keep its memory.
            let filled = Box::pin(self.fill(&mut batch, first, frames)).await;
            self.submit(batch).await?;
            filled?;
            self.authorizer.rights.rate_limiter.throttle().await;
        }
    }

    /// Fills a batch from `frame` and from the frames after it that can be read without waiting.
    async fn fill<R: AsyncRead + Unpin>(
        &mut self,
        batch: &mut Vec<ClientRequest>,
        mut frame: Frame,
        frames: &mut FramedReader<R>,
    ) -> Result<(), ConnectionEnd> {
        let (limit, max_bytes) = self.entry.batch_sizer.get(&self.context.local.config);
        let limit = self.authorizer.rights.rate_limiter.batch(limit);
        *batch = new_batch(frames.buffered(), limit);
        let mut bytes = 0;
        loop {
            while self.authorizer.is_rechecking() && !matches!(frame.kind, Kind::Credit | Kind::KeepAlive) {
                tokio::task::yield_now().await;
                self.apply_new_rules().await?;
            }
            let is_command = frame.kind == Kind::Request;
            bytes += frame.size() * if is_command { COMMAND_WEIGHT } else { 1 };
            let decoded = if is_command && frame.size() > LONG_COMMAND_BYTES {
                self.submit(std::mem::take(batch)).await?;
                self.context.long_filters.wait_for_turn(frame.size()).await;
                // A long filter, or a batch of filters, takes milliseconds to read.
                tokio::task::spawn_blocking(move || ClientFrame::decode(frame)).await.map_err(stopped)?
            } else {
                ClientFrame::decode(frame)
            };
            match self.on_frame(decoded.map_err(unreadable)?).await? {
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
            bytes += self.read_publications(frames.buffered(), batch, limit)?;
            // A full window opens only when the requests in this batch have been answered.
            if batch.len() >= limit || bytes >= max_bytes || !self.window.is_open() {
                return Ok(());
            }
            let Some(next) = frames.next_ready()? else { return Ok(()) };
            frame = next;
        }
    }

    /// Checks some subscriptions against reloaded access rules, and sends the resulting commands to the core.
    async fn apply_new_rules(&mut self) -> Result<(), ConnectionEnd> {
        let mut unowned = Vec::new();
        let mut commands = self.authorizer.recheck_subscriptions(&mut unowned);
        if !unowned.is_empty() {
            for set in Box::pin(self.find_sets(unowned)).await? {
                commands.extend(self.authorizer.detach_from_set(&set));
            }
        }
        self.submit(commands).await
    }

    async fn find_sets(&mut self, names: Vec<Arc<str>>) -> Result<Vec<Arc<str>>, ConnectionEnd> {
        let (reply, sets) = oneshot::channel();
        self.send(|client, _| Traffic::FindSets { client, names, reply }).await?;
        // A broker that is stopping does not answer.
        Ok(sets.await.unwrap_or_default())
    }

    /// Passes a batch to the event loop, unless it is empty.
    async fn submit(&mut self, requests: Vec<ClientRequest>) -> Result<(), ConnectionEnd> {
        if requests.is_empty() {
            return Ok(());
        }
        self.send(|client, permit| Traffic::Requests { client, requests, permit }).await
    }

    async fn send(
        &mut self,
        traffic: impl FnOnce(ClientId, OwnedSemaphorePermit) -> Traffic,
    ) -> Result<(), ConnectionEnd> {
        if !self.authorizer.unreplicated.is_empty() {
            let events = std::mem::take(&mut self.authorizer.unreplicated);
            // Boxed, so that the rare wait does not enlarge every client's task.
            if !Box::pin(self.context.revocations.replicate(events)).await {
                return Err(stopped(()));
            }
        }
        let permit = Arc::clone(self.permits).acquire_owned().await.map_err(stopped)?;
        self.context.core.traffic.send(traffic(self.entry.id, permit)).await.map_err(stopped)
    }

    /// The fast path for a run of plain publications in the read buffer. Returns the number of bytes consumed.
    fn read_publications(
        &mut self,
        frames: &mut FrameReader,
        batch: &mut Vec<ClientRequest>,
        limit: usize,
    ) -> Result<usize, ConnectionEnd> {
        let before = frames.pending();
        while batch.len() < limit
            && !self.authorizer.is_rechecking()
            && self.window.reserved > 0
            && let Some((request, event)) = frames.next_publication()
        {
            self.window.reserved -= 1;
            if let Some(request) = self.authorizer.publish(request, Purpose::default(), self.decode_event(event)?) {
                batch.push(request);
            }
        }
        Ok(before - frames.pending())
    }

    #[inline(always)]
    fn decode_event(&self, event: Bytes) -> Result<Event, ConnectionEnd> {
        Event::from_bytes(event, &self.context.local.limits).map_err(unreadable)
    }

    /// Handles one frame, and returns the request for the core if there is one.
    async fn on_frame(&mut self, frame: ClientFrame) -> Result<Option<Authorized>, ConnectionEnd> {
        match frame {
            ClientFrame::PublishAs { request: NOTIFICATION, purpose: Purpose::Numbered(number), event } => {
                self.attached_bytes += event.len().max(MAX_ATTACHED_BYTES / MAX_ATTACHMENTS);
                if self.attached_bytes <= MAX_ATTACHED_BYTES {
                    self.attachments.push((number, Bytes::copy_from_slice(&event)));
                }
                return Ok(None);
            }
            ClientFrame::Hello(_)
            | ClientFrame::Credit { .. }
            | ClientFrame::KeepAlive
            | ClientFrame::HeartbeatInterval(_)
            | ClientFrame::Goodbye(_) => {}
            _ => self.window.take().await?,
        }
        let (request, purpose, event) = match frame {
            ClientFrame::Publish { request, event } => (request, Purpose::default(), event),
            ClientFrame::PublishAs { request, purpose, event } => (request, purpose, event),
            ClientFrame::Request { request, command } => return self.on_command(request, command).await,
            ClientFrame::Unsupported { request, reason } => {
                self.take_attachments();
                let message = format!("this broker does not support the request, and may need an upgrade: {reason}");
                self.authorizer.refuse(request, RejectionKind::Unsupported.refusal(message));
                return Ok(None);
            }
            ClientFrame::HeartbeatInterval(interval) => {
                if let Some(sender) = self.interval {
                    sender.send_replace(interval.clamp(*KEEP_ALIVE_RANGE.start(), *KEEP_ALIVE_RANGE.end()));
                }
                return Ok(None);
            }
            ClientFrame::StatusRequest { request } => return self.diagnose(request, None).await.map(|()| None),
            ClientFrame::Trace { request, event } => return self.diagnose(request, Some(event)).await.map(|()| None),
            ClientFrame::Credit { deliveries } => {
                self.entry.outbox.add_credit(deliveries);
                return Ok(None);
            }
            ClientFrame::KeepAlive => return Ok(None),
            ClientFrame::Goodbye(goodbye) => {
                return Err(ConnectionEnd::Gone(format!("the client said goodbye: {goodbye}")));
            }
            ClientFrame::Hello(_) => return Err(unreadable("a second hello")),
        };
        Ok(self.authorizer.publish(request, purpose, self.decode_event(event)?).map(Authorized::Request))
    }

    /// Authorizes a command, and returns the request for the core if there is one.
    async fn on_command(
        &mut self,
        request: RequestId,
        mut command: Command,
    ) -> Result<Option<Authorized>, ConnectionEnd> {
        let Some(attachments) = self.take_attachments() else {
            let what = "bytes of one change of a session".into();
            self.authorizer.refuse(request, Refusal::Limit { what, limit: MAX_ATTACHED_BYTES as u64 });
            return Ok(None);
        };
        for (number, bytes) in attachments {
            self.attach(&mut command, number, bytes)?;
        }
        match &command {
            // Like credit, this must not wait for the event loop, where the client's own queue may block it.
            Command::Acknowledge { name, upto } => self.entry.outbox.acknowledge_replay(name, upto.number),
            Command::ListDevices { .. } | Command::Status => {
                if self.authorizer.status(request) {
                    let permit = Arc::clone(&self.entry.status).acquire_owned().await.map_err(stopped)?;
                    let status = self.context.status.clone();
                    let entry = self.entry.clone();
                    self.context.tasks.spawn(super::devices::answer(status, entry, request, command, permit));
                }
                return Ok(None);
            }
            Command::SiteStatus { .. } | Command::ApplyOrders(_) | Command::AcceptLosses { .. } => {
                if self.authorizer.command(request, command.clone()).is_some() {
                    let answer = operations::answer(self.context.clone(), self.entry.clone(), request, command);
                    self.context.tasks.spawn_until_stopped(answer);
                }
                return Ok(None);
            }
            _ => {}
        }
        Ok(self.authorizer.command(request, command))
    }

    /// Takes the attachments since the last command. Returns `None` if they have exceeded the limit.
    fn take_attachments(&mut self) -> Option<Vec<(u64, Bytes)>> {
        let attachments = std::mem::take(&mut self.attachments);
        (std::mem::take(&mut self.attached_bytes) <= MAX_ATTACHED_BYTES).then_some(attachments)
    }

    /// Puts an attachment into its place in a command.
    fn attach(&self, command: &mut Command, number: u64, bytes: Bytes) -> Result<(), ConnectionEnd> {
        let misplaced = || unreadable("an attachment that its command has no place for");
        if let (Some(event), 0) = (command.event_mut(), number) {
            *event = Some(self.decode_event(bytes)?);
            return Ok(());
        }
        let Command::Session { command, .. } = command else { return Err(misplaced()) };
        let change = command.change_mut().ok_or_else(misplaced)?;
        match usize::try_from(number).unwrap_or(usize::MAX).checked_sub(1) {
            None => change.publish = Some(self.decode_event(bytes)?),
            Some(index) => change.put.get_mut(index).ok_or_else(misplaced)?.1.value = bytes,
        }
        Ok(())
    }

    /// Spawns the reply to a status request, or to a trace request if there is an event.
    async fn diagnose(&mut self, request: RequestId, event: Option<Bytes>) -> Result<(), ConnectionEnd> {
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
}
