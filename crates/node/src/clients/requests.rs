//! Reads a remote client's frames, and passes its requests to its [`Intake`].

use super::intake::{COMMAND_WEIGHT, ConnectionEnd, Intake, stopped, unreadable};
use crate::channels::event_loop::ClientRequest;
use crate::frames::FramedReader;
use crate::queues::batches::new_batch;
use crate::queues::long_filters::LONG_COMMAND_BYTES;
use bytes::Bytes;
use enroute_client_core::{IdleTimeout, KEEP_ALIVE_RANGE};
use enroute_types::{Command, Purpose, Refusal, RejectionKind, RequestId};
use enroute_wire::{ClientFrame, Frame, FrameReader, Kind, NOTIFICATION};
use std::convert::Infallible;
use std::time::Duration;
use tokio::io::AsyncRead;
use tokio::sync::{Semaphore, watch};

/// A replicated broker expects heartbeats no more often than this. Its clients ask for a shorter interval to notice its
/// silence, which must not make a short stall of their own fatal.
const MIN_REPLICATED_INTERVAL: Duration = Duration::from_secs(5);

/// The most window slots that the reader reserves at a time.
const WINDOW_RESERVATION: usize = 128;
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

/// The inbound half of a client's connection.
pub(super) struct RequestReader<'a> {
    intake: Box<Intake>,
    window: Window<'a>,
    /// The heartbeat interval that the client has requested.
    interval: &'a watch::Sender<Duration>,
    /// The attachments for the next command, by number, and the size of all that were sent.
    attachments: Vec<(u64, Bytes)>,
    attached_bytes: usize,
}

impl<'a> RequestReader<'a> {
    pub(super) fn new(
        intake: Box<Intake>,
        window: &'a Semaphore,
        interval: &'a watch::Sender<Duration>,
    ) -> RequestReader<'a> {
        let window = Window { open: window, reserved: 0 };
        RequestReader { intake, window, interval, attachments: Vec::new(), attached_bytes: 0 }
    }

    /// Reads requests until the connection ends, and returns the reason.
    pub(super) async fn run<R: AsyncRead + Unpin>(
        mut self,
        frames: &mut FramedReader<R>,
        idle_timeout: &mut IdleTimeout,
    ) -> Result<Infallible, ConnectionEnd> {
        let reads = frames.reads();
        let mut intervals = self.interval.subscribe();
        loop {
            if intervals.has_changed().unwrap_or(false) {
                let is_replicated = enroute_types::is_replicated(self.intake.context.local.start_nonce);
                let least = if is_replicated { MIN_REPLICATED_INTERVAL } else { Duration::ZERO };
                idle_timeout.set_interval(least.max(*intervals.borrow_and_update()));
            }
            self.intake.apply_new_rules().await?;
            let first = tokio::select! {
                biased;
                next = frames.next() => next?.ok_or_else(|| ConnectionEnd::Gone("the client closed the connection".into()))?,
                () = self.intake.authorizer.changed() => continue,
                () = idle_timeout.expired(&reads) => return Err(ConnectionEnd::Gone("heartbeat timeout".into())),
            };
            // The requests before a bad frame still reach the core.
            let mut batch = Vec::new();
            // Boxed, so that an idle client does not keep its memory.
            let filled = Box::pin(self.fill(&mut batch, first, frames)).await;
            self.intake.submit(batch).await?;
            filled?;
            self.intake.authorizer.rights.rate_limiter.throttle().await;
        }
    }

    /// Fills a batch from `frame` and from the frames after it that can be read without waiting.
    async fn fill<R: AsyncRead + Unpin>(
        &mut self,
        batch: &mut Vec<ClientRequest>,
        mut frame: Frame,
        frames: &mut FramedReader<R>,
    ) -> Result<(), ConnectionEnd> {
        let (limit, max_bytes) = self.intake.batch_limits();
        *batch = new_batch(frames.buffered(), limit);
        let mut bytes = 0;
        loop {
            if !matches!(frame.kind, Kind::Credit | Kind::KeepAlive) {
                self.intake.finish_recheck().await?;
            }
            let is_command = frame.kind == Kind::Request;
            bytes += frame.size() * if is_command { COMMAND_WEIGHT } else { 1 };
            let decoded = if is_command && frame.size() > LONG_COMMAND_BYTES {
                self.intake.submit(std::mem::take(batch)).await?;
                self.intake.context.long_filters.wait_for_turn(frame.size()).await;
                // A long filter, or a batch of filters, takes milliseconds to read.
                tokio::task::spawn_blocking(move || ClientFrame::decode(frame)).await.map_err(stopped)?
            } else {
                ClientFrame::decode(frame)
            };
            self.on_frame(decoded.map_err(unreadable)?, batch).await?;
            bytes += self.read_publications(frames.buffered(), batch, limit)?;
            // A full window opens only when the requests in this batch have been answered.
            if batch.len() >= limit || bytes >= max_bytes || !self.window.is_open() {
                return Ok(());
            }
            let Some(next) = frames.next_ready()? else { return Ok(()) };
            frame = next;
        }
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
            && !self.intake.authorizer.is_rechecking()
            && self.window.reserved > 0
            && let Some((request, event)) = frames.next_publication()
        {
            self.window.reserved -= 1;
            let event = self.intake.decode_event(event)?;
            if let Some(request) = self.intake.authorizer.publish(request, Purpose::default(), event) {
                batch.push(request);
            }
        }
        Ok(before - frames.pending())
    }

    /// Handles one frame, which may add a request to the batch.
    async fn on_frame(&mut self, frame: ClientFrame, batch: &mut Vec<ClientRequest>) -> Result<(), ConnectionEnd> {
        match frame {
            ClientFrame::PublishAs { request: NOTIFICATION, purpose: Purpose::Numbered(number), event } => {
                self.attached_bytes += event.len().max(MAX_ATTACHED_BYTES / MAX_ATTACHMENTS);
                if self.attached_bytes <= MAX_ATTACHED_BYTES {
                    self.attachments.push((number, Bytes::copy_from_slice(&event)));
                }
                return Ok(());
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
            ClientFrame::Request { request, command } => return self.on_command(request, command, batch).await,
            ClientFrame::Unsupported { request, reason } => {
                self.take_attachments();
                let message = format!("this broker does not support the request, and may need an upgrade: {reason}");
                self.intake.authorizer.refuse(request, RejectionKind::Unsupported.refusal(message));
                return Ok(());
            }
            ClientFrame::HeartbeatInterval(interval) => {
                self.interval.send_replace(interval.clamp(*KEEP_ALIVE_RANGE.start(), *KEEP_ALIVE_RANGE.end()));
                return Ok(());
            }
            ClientFrame::StatusRequest { request } => return self.intake.diagnose(request, None).await,
            ClientFrame::Trace { request, event } => return self.intake.diagnose(request, Some(event)).await,
            ClientFrame::Credit { deliveries } => {
                self.intake.entry.outbox.add_credit(deliveries);
                return Ok(());
            }
            ClientFrame::KeepAlive => return Ok(()),
            ClientFrame::Goodbye(goodbye) => {
                return Err(ConnectionEnd::Gone(format!("the client said goodbye: {goodbye}")));
            }
            ClientFrame::Hello(_) => return Err(unreadable("a second hello")),
        };
        let event = self.intake.decode_event(event)?;
        batch.extend(self.intake.authorizer.publish(request, purpose, event));
        Ok(())
    }

    /// Completes a command with its attachments, and passes it on.
    async fn on_command(
        &mut self,
        request: RequestId,
        mut command: Command,
        batch: &mut Vec<ClientRequest>,
    ) -> Result<(), ConnectionEnd> {
        let Some(attachments) = self.take_attachments() else {
            let what = "bytes of one change of a session".into();
            self.intake.authorizer.refuse(request, Refusal::Limit { what, limit: MAX_ATTACHED_BYTES as u64 });
            return Ok(());
        };
        for (number, bytes) in attachments {
            self.attach(&mut command, number, bytes)?;
        }
        self.intake.command(request, command, batch).await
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
            *event = Some(self.intake.decode_event(bytes)?);
            return Ok(());
        }
        let Command::Session { command, .. } = command else { return Err(misplaced()) };
        let change = command.change_mut().ok_or_else(misplaced)?;
        match usize::try_from(number).unwrap_or(usize::MAX).checked_sub(1) {
            None => change.publish = Some(self.intake.decode_event(bytes)?),
            Some(index) => change.put.get_mut(index).ok_or_else(misplaced)?.1.value = bytes,
        }
        Ok(())
    }
}
