//! Reads a client's frames, authorizes its requests, and passes them to the event loop in batches.

use super::ClientEntry;
use crate::clients::diagnostics;
use crate::clients::long_filters::LONG;
use crate::context::Shared;
use crate::event_loop::batches::batch_for;
use crate::event_loop::{ClientRequest, Traffic};
use crate::links::frames::{Frames, FramesError};
use crate::security::access::{Authorized, Door};
use bytes::Bytes;
use enroute_broker::{ClientId, Purpose, RejectionKind, RequestId};
use enroute_filter::Event;
use enroute_session::Silence;
use enroute_wire::{ClientFrame, ClientFrameExt, Frame, FrameReader, Kind, supports_extensions};
use std::convert::Infallible;
use std::sync::Arc;
use tokio::io::AsyncRead;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// So many of these the reader takes at a time.
const AT_A_TIME: usize = 128;
/// By how much longer a command takes the core than an event of as many bytes.
const COMMAND_WEIGHT: usize = 8;

/// How many more requests a client may have unanswered. Only its reader takes of them, and so takes many at a time.
struct Window<'a> {
    open: &'a Semaphore,
    at_hand: usize,
}

impl Window<'_> {
    /// Takes one, which is given back when the answer is written; waits for it if need be.
    async fn take(&mut self) -> Result<(), End> {
        if self.at_hand == 0 {
            let many = self.open.available_permits().clamp(1, AT_A_TIME);
            self.open.acquire_many(many as u32).await.map_err(stopped)?.forget();
            self.at_hand = many;
        }
        self.at_hand -= 1;
        Ok(())
    }

    fn is_open(&self) -> bool {
        self.at_hand > 0 || self.open.available_permits() > 0
    }
}

/// Why nothing more is read from a client.
pub(super) enum End {
    /// It has said goodbye, closed its stream, or is gone.
    Gone(String),
    /// It has sent what cannot be read.
    Unreadable(String),
}

impl From<FramesError> for End {
    fn from(error: FramesError) -> End {
        match error {
            FramesError::Wire(error) => unreadable(error),
            FramesError::Io(_) | FramesError::BrokenOff => End::Gone(error.to_string()),
        }
    }
}

fn unreadable(error: impl ToString) -> End {
    End::Unreadable(error.to_string())
}

fn stopped<E>(_: E) -> End {
    End::Gone("the broker has stopped".into())
}

/// The inbound half of a client's connection.
pub(super) struct RequestReader<'a> {
    context: &'a Shared,
    entry: &'a Arc<ClientEntry>,
    door: Door,
    window: Window<'a>,
    /// One permit for each batch that may wait for the core.
    permits: &'a Arc<Semaphore>,
}

impl<'a> RequestReader<'a> {
    pub(super) fn new(
        context: &'a Shared,
        entry: &'a Arc<ClientEntry>,
        door: Door,
        window: &'a Semaphore,
        permits: &'a Arc<Semaphore>,
    ) -> RequestReader<'a> {
        RequestReader { context, entry, door, window: Window { open: window, at_hand: 0 }, permits }
    }

    /// Reads requests until the connection ends, and returns the reason.
    pub(super) async fn run<R: AsyncRead + Unpin>(
        mut self,
        mut frames: Frames<R>,
        mut silence: Silence,
    ) -> Result<Infallible, End> {
        let reads = frames.reads();
        loop {
            self.apply_new_rules().await?;
            let first = tokio::select! {
                biased;
                next = frames.next() => next?.ok_or_else(|| End::Gone("the client closed the connection".into()))?,
                () = self.door.changed() => continue,
                () = silence.is_too_long(&reads) => return Err(End::Gone("heartbeat timeout".into())),
            };
            // The requests before a bad frame still reach the core.
            let mut batch = Vec::new();
            let filled = self.fill(&mut batch, first, &mut frames).await;
            self.submit(batch).await?;
            filled?;
            self.door.pace.keep().await;
        }
    }

    /// Fills a batch from `frame` and from the frames after it that can be read without waiting.
    async fn fill<R: AsyncRead + Unpin>(
        &mut self,
        batch: &mut Vec<ClientRequest>,
        mut frame: Frame,
        frames: &mut Frames<R>,
    ) -> Result<(), End> {
        let (most, most_bytes) = self.entry.batch_length.get(&self.context.config);
        let most = self.door.pace.batch(most);
        *batch = batch_for(frames.at_hand(), most);
        let mut bytes = 0;
        loop {
            while self.door.is_judging() && !matches!(frame.kind, Kind::Credit | Kind::KeepAlive) {
                tokio::task::yield_now().await;
                self.apply_new_rules().await?;
            }
            if frame.kind == Kind::Request && frame.size() > LONG {
                self.submit(std::mem::take(batch)).await?;
                self.context.long_filters.turn(frame.size()).await;
            }
            bytes += frame.size() * if frame.kind == Kind::Request { COMMAND_WEIGHT } else { 1 };
            let authorized = match ClientFrameExt::decode(&frame).map_err(unreadable)? {
                Some(frame) if supports_extensions(self.door.version) => self.on_extension(frame).await?,
                _ => self.on_frame(frame).await?,
            };
            match authorized {
                Some(Authorized::Request(request)) => batch.push(request),
                Some(Authorized::Extension(request)) => {
                    // Earlier requests go first.
                    self.submit(std::mem::take(batch)).await?;
                    self.send(|client, permit| Traffic::Extension { client, request, permit }).await?;
                }
                None => {}
            }
            bytes += self.read_publications(frames.at_hand(), batch, most)?;
            // A full window opens only when the requests in this batch have been answered.
            if batch.len() >= most || bytes >= most_bytes || !self.window.is_open() {
                return Ok(());
            }
            let Some(next) = frames.next_ready()? else { return Ok(()) };
            frame = next;
        }
    }

    /// Checks some subscriptions against reloaded access rules, and sends the resulting commands to the core.
    async fn apply_new_rules(&mut self) -> Result<(), End> {
        let commands = self.door.follow();
        self.submit(commands).await
    }

    /// Passes a batch to the event loop, unless it is empty.
    async fn submit(&mut self, requests: Vec<ClientRequest>) -> Result<(), End> {
        if requests.is_empty() {
            return Ok(());
        }
        self.send(|client, permit| Traffic::Requests { client, requests, permit }).await
    }

    async fn send(&mut self, traffic: impl FnOnce(ClientId, OwnedSemaphorePermit) -> Traffic) -> Result<(), End> {
        let permit = Arc::clone(self.permits).acquire_owned().await.map_err(stopped)?;
        self.context.traffic.send(traffic(self.entry.id, permit)).await.map_err(stopped)
    }

    /// The fast path for a run of plain publications in the read buffer. Returns the number of bytes consumed.
    fn read_publications(
        &mut self,
        frames: &mut FrameReader,
        batch: &mut Vec<ClientRequest>,
        most: usize,
    ) -> Result<usize, End> {
        let before = frames.pending();
        while batch.len() < most
            && !self.door.is_judging()
            && self.window.at_hand > 0
            && let Some((request, event)) = frames.next_publication()
        {
            self.window.at_hand -= 1;
            if let Some(request) = self.door.publish(request, Purpose::default(), self.decode_event(event)?) {
                batch.push(request);
            }
        }
        Ok(before - frames.pending())
    }

    #[inline(always)]
    fn decode_event(&self, event: Bytes) -> Result<Event, End> {
        Event::from_bytes(event, &self.context.limits).map_err(unreadable)
    }

    /// Handles one frame, and returns the request for the core if there is one.
    async fn on_frame(&mut self, frame: Frame) -> Result<Option<Authorized>, End> {
        let frame = ClientFrame::decode(frame).map_err(unreadable)?;
        match frame {
            ClientFrame::Hello(_) | ClientFrame::Credit { .. } | ClientFrame::KeepAlive | ClientFrame::Goodbye(_) => {}
            _ => self.window.take().await?,
        }
        let (request, purpose, event) = match frame {
            ClientFrame::Publish { request, event } => (request, Purpose::default(), event),
            ClientFrame::PublishAs { request, purpose, event } => (request, purpose, event),
            ClientFrame::Request { request, command } => return Ok(self.door.command(request, command)),
            ClientFrame::StatusRequest { request } => return self.diagnose(request, None).await.map(|()| None),
            ClientFrame::Trace { request, event } => return self.diagnose(request, Some(event)).await.map(|()| None),
            ClientFrame::Credit { deliveries } => {
                self.entry.outbox.add_credit(deliveries);
                return Ok(None);
            }
            ClientFrame::KeepAlive => return Ok(None),
            ClientFrame::Goodbye(goodbye) => return Err(End::Gone(format!("the client said goodbye: {goodbye}"))),
            ClientFrame::Hello(_) => return Err(unreadable("a second hello")),
        };
        Ok(self.door.publish(request, purpose, self.decode_event(event)?).map(Authorized::Request))
    }

    /// Authorizes an extension frame, and returns the request for the core if there is one.
    async fn on_extension(&mut self, frame: ClientFrameExt) -> Result<Option<Authorized>, End> {
        self.window.take().await?;
        match frame {
            ClientFrameExt::Command { request, command } => Ok(self.door.command_ext(request, command)),
            ClientFrameExt::Unsupported { request, reason } => {
                let message = format!("this broker does not support the request, and may need an upgrade: {reason}");
                self.door.refuse(request, RejectionKind::Unsupported.refusal(message));
                Ok(None)
            }
            _ => Err(unreadable("an unknown extension frame")),
        }
    }

    /// Spawns the reply to a status request, or to a trace request if there is an event.
    async fn diagnose(&mut self, request: RequestId, event: Option<Bytes>) -> Result<(), End> {
        if self.door.status(request) {
            let event = event.map(|event| self.decode_event(event)).transpose()?;
            // A client that sends such requests and never reads gets one queued reply, not one per request.
            let permit = Arc::clone(&self.entry.status).acquire_owned().await.map_err(stopped)?;
            self.context.spawn(diagnostics::answer(self.context.clone(), self.entry.clone(), request, event, permit));
        }
        Ok(())
    }
}
