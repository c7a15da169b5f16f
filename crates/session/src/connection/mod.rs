//! A session's connections to its broker.
//!
//! The [`task`] opens one [`Connection`] after another. Handles put requests into the [`request_queue`], the [`writer`]
//! sends them, and they are [`in_flight`] until the [`reader`] has their replies.

pub(crate) mod active;
pub(crate) mod direct_write;
pub(crate) mod failover;
pub(crate) mod in_flight;
pub(crate) mod keepalive;
pub(crate) mod notices;
pub(crate) mod request;
pub(crate) mod request_queue;
pub(crate) mod state;
pub(crate) mod task;

use crate::connection::in_flight::{InFlight, Window};
use crate::connection::request_queue::RequestQueue;
use crate::connection::task::{Outgoing, Request, SessionState, Waiter};
use crate::consume::inbox::Inbox;
use crate::publish::batch::PublishBatch;
use crate::publish::receipts::Ticket;
use crate::{ClientError, Delivery, IdleTimeout, Keepalive, Options};
use bytes::{Bytes, BytesMut};
use enroute_filter::{Event, Limits};
use enroute_protocol::{BrokerId, EventId, Purpose, Receipt, Refusal, Reply, RequestId};
use enroute_wire::{
    CLIENT_VERSIONS, ClientFrame, ClientHello, FrameReader, Goodbye, Kind, MAX_V1_ATTRIBUTES, NOTIFICATION, Names,
    ServerFrame, ServerHello, ShortText, Traffic, WireError, can_encode, check_command, encode_command_ext,
    encode_publish, encode_publish_as, supports_extensions, supports_keepalive, supports_reliable, supports_traces,
};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::oneshot;

/// The time limit for the broker's hello.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The time for which a closing session waits for outstanding replies.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(12);
/// The bounds of the read size. It starts small, because a process may have thousands of idle sessions, and doubles
/// whenever a read fills the buffer.
const MIN_READ_BYTES: usize = 4 << 10;
const MAX_READ_BYTES: usize = 64 << 10;
/// While reads have at least this size, deliveries are batched across reads, up to the maximum number.
const LARGE_READ_BYTES: usize = MAX_READ_BYTES / 8;
const MAX_BATCHED_DELIVERIES: usize = 1_024;
/// The buffer is written when it reaches this size. With the frame that crosses the threshold, it usually still fits
/// into one encryption pass.
const WRITE_THRESHOLD: usize = 60 << 10;

/// A stream whose handshake is complete.
pub(crate) struct Connection<S> {
    stream: S,
    frames: FrameReader,
    hello: ServerHello,
    /// Whether the stream can fail silently, so that only missing heartbeats reveal it.
    needs_heartbeats: bool,
}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> Connection<S> {
    /// Performs the handshake.
    pub(crate) async fn open(
        mut stream: S,
        needs_heartbeats: bool,
        options: &Options,
        invitation: Option<&str>,
    ) -> Result<Connection<S>, ClientError> {
        let mut frames = FrameReader::new(Traffic::ToClient);
        let hello =
            tokio::time::timeout(HANDSHAKE_TIMEOUT, exchange_hellos(&mut stream, &mut frames, options, invitation));
        match hello.await {
            Ok(hello) => Ok(Connection { hello: hello?, stream, frames, needs_heartbeats }),
            Err(_) => Err(ClientError::protocol("the handshake timed out")),
        }
    }

    pub(crate) fn broker(&self) -> BrokerId {
        self.hello.broker
    }

    pub(crate) fn has_extensions(&self) -> bool {
        supports_extensions(self.hello.version)
    }

    pub(crate) fn limits(&self) -> &Limits {
        &self.hello.limits
    }

    /// The hello has the broker's name after the name of its software.
    pub(crate) fn broker_name(&self) -> Option<String> {
        let software = self.hello.software.to_string();
        software.split_once(" on ").map(|(_, name)| name.to_owned()).filter(|name| !name.is_empty())
    }

    /// Runs until the connection fails, or returns `Ok` when the session is closed. The unsent requests in `pending` go
    /// first.
    pub(crate) async fn run(
        self,
        session: &SessionState,
        pending: &Arc<InFlight>,
        mut on_reply: impl FnMut(Waiter, ServerFrame),
    ) -> Result<(), ClientError> {
        let (requests, inbox) = (&*session.requests, &*session.inbox);
        inbox.reset_credit();
        let limits = self.hello.limits.clone();
        let (reader, writer) = tokio::io::split(self.stream);
        let keeps_alive = supports_keepalive(self.hello.version);
        let keepalive = Keepalive::new(keeps_alive);
        let version = self.hello.version;
        let mut output = Writer { writer, version, buffer: BytesMut::new(), keepalive, closing: None };
        let idle = IdleTimeout::new(keeps_alive && self.needs_heartbeats);
        let broker = self.hello.broker;
        let incoming =
            Reader { broker, frames: self.frames, names: Names::default(), limits: &limits, session, pending };
        let mut reading = std::pin::pin!(incoming.read(reader, idle, inbox, &mut on_reply));
        let shared = (Arc::clone(&session.requests), Arc::clone(pending), Arc::clone(&session.inbox));
        let writing = async move { output.run(&shared.0, &shared.1, &shared.2).await.map(|()| output) };
        let mut output = tokio::select! {
            output = requests.writing.run(writing) => output?,
            error = &mut reading => return Err(error),
        };
        // The session is closing. Wait for the outstanding replies, send a goodbye, and let the broker close the
        // stream.
        let settled = async {
            tokio::select! {
                () = pending.settled() => {}
                _ = &mut reading => return,
            }
            let goodbye = output.put(&ClientFrame::Goodbye(Goodbye::ShuttingDown));
            if goodbye.is_ok() && output.flush().await.is_ok() && output.writer.shutdown().await.is_ok() {
                reading.await;
            }
        };
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, settled).await;
        Ok(())
    }

    pub(crate) fn max_requests(&self) -> usize {
        (self.hello.max_requests as usize).clamp(1, 1 << 20)
    }
}

async fn exchange_hellos<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    frames: &mut FrameReader,
    options: &Options,
    invitation: Option<&str>,
) -> Result<ServerHello, ClientError> {
    let mut out = BytesMut::new();
    let hello = ClientHello {
        versions: CLIENT_VERSIONS,
        slow_subscriber: options.slow_subscriber,
        software: ShortText::clip(&*options.software),
        invitation: invitation.map(|line| Bytes::copy_from_slice(line.trim().as_bytes())),
    };
    ClientFrame::Hello(hello).encode(&mut out).map_err(ClientError::Unsendable)?;
    stream.write_all(&out).await.map_err(lost)?;
    stream.flush().await.map_err(lost)?;
    loop {
        if let Some(frame) = frames.next_frame().map_err(ClientError::protocol)? {
            let kind = frame.kind;
            return match ServerFrame::decode(frame).map_err(ClientError::protocol)? {
                ServerFrame::Hello(hello) => Ok(hello),
                ServerFrame::HelloRefused(refused) => Err(ClientError::HelloRefused(refused)),
                ServerFrame::Goodbye(goodbye) => Err(ClientError::disconnected(format!("the broker says: {goodbye}"))),
                ServerFrame::Reply { .. }
                | ServerFrame::Receipts { .. }
                | ServerFrame::Status { .. }
                | ServerFrame::Delivery(_)
                | ServerFrame::Lost { .. }
                | ServerFrame::Gap(_)
                | ServerFrame::DurableDelivery { .. }
                | ServerFrame::Answer { .. }
                | ServerFrame::TakenOver(_)
                | ServerFrame::CaughtUp(_)
                | ServerFrame::Judged { .. }
                | ServerFrame::KeepAlive => Err(ClientError::protocol(format!("a {kind} frame before the hello"))),
            };
        }
        let count = stream.read(frames.room(MIN_READ_BYTES)).await.map_err(lost)?;
        if count == 0 {
            return Err(ClientError::disconnected("the broker closed the connection during the handshake"));
        }
        frames.filled(count);
    }
}

/// The receiving half of a connection.
struct Reader<'a> {
    broker: BrokerId,
    frames: FrameReader,
    names: Names,
    limits: &'a Limits,
    session: &'a SessionState,
    pending: &'a InFlight,
}

/// Received items that are passed on together.
#[derive(Default)]
struct ReadBatch {
    deliveries: Vec<Delivery>,
    /// The tickets that one frame of receipts resolves, each with its index in the frame.
    tickets: Vec<(Ticket, u32)>,
}

impl ReadBatch {
    #[inline(always)]
    fn deliver(&mut self, delivery: enroute_protocol::Delivery, limits: &Limits) -> Result<(), ClientError> {
        let event = Event::from_bytes(delivery.event, limits).map_err(ClientError::protocol)?;
        self.deliveries.push(Delivery { id: delivery.id, event, subscriptions: delivery.subscriptions });
        Ok(())
    }
}

impl Reader<'_> {
    /// Dispatches frames until the stream ends, fails or times out.
    async fn read<S: AsyncRead>(
        mut self,
        mut reader: ReadHalf<S>,
        mut idle: IdleTimeout,
        inbox: &Inbox,
        on_reply: &mut impl FnMut(Waiter, ServerFrame),
    ) -> ClientError {
        let (mut batch, reads, mut chunk) = (ReadBatch::default(), AtomicU64::new(0), MIN_READ_BYTES);
        let mut last_read = Ok(0);
        loop {
            let taken = last_read.and_then(|count| self.dispatch_frames(&mut batch, on_reply).map(|()| count));
            // After a large read, more data is probably ready, and batching it wakes the application's thread only
            // once. Without cooperative budget the task would yield at the `select!`, and could be dropped with the
            // batch.
            let batches = matches!(taken, Ok(LARGE_READ_BYTES..))
                && (1..MAX_BATCHED_DELIVERIES).contains(&batch.deliveries.len())
                && tokio::task::coop::has_budget_remaining();
            if !batches && !inbox.push(&mut batch.deliveries) {
                return ClientError::protocol("more events than the client has granted credit for");
            }
            if let Err(error) = taken {
                return error;
            }
            let room = self.frames.room(chunk);
            let most = room.len();
            last_read = tokio::select! {
                biased;
                read = reader.read(room) => match read {
                    Ok(0) => Err(ClientError::disconnected("the broker closed the connection")),
                    read => read.map_err(lost),
                },
                () = std::future::ready(()), if batches => Ok(0),
                () = idle.expired(&reads) => {
                    Err(ClientError::disconnected("the connection timed out: no heartbeat from the broker"))
                }
            };
            if let Ok(count @ 1..) = last_read {
                if count == most {
                    chunk = (2 * chunk).min(MAX_READ_BYTES);
                }
                self.frames.filled(count);
                reads.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Resolves the receipts of consecutive publications.
    fn on_receipts(
        &self,
        (first, count, receipt): (RequestId, u32, Receipt),
        tickets: &mut Vec<(Ticket, u32)>,
        on_reply: &mut impl FnMut(Waiter, ServerFrame),
    ) -> Result<(), ClientError> {
        let nth = |place: u32| {
            let id = EventId { sequence: receipt.id.sequence.wrapping_add(place.into()), ..receipt.id };
            Receipt { id, ..receipt }
        };
        let answered = self.pending.answered(first, count, |request, waiter| {
            let place = (request.0 - first.0) as u32;
            match waiter {
                Waiter::Publish { ticket, .. } => tickets.push((ticket, place)),
                waiter => {
                    on_reply(waiter, ServerFrame::Reply { request, reply: Reply::Published(nth(place)) });
                }
            }
        });
        self.session.requests.answer(tickets.drain(..).map(|(ticket, place)| (ticket, Ok(nth(place)))));
        answered
    }

    /// Dispatches all complete frames. Deliveries are only added to `batch`.
    fn dispatch_frames(
        &mut self,
        batch: &mut ReadBatch,
        on_reply: &mut impl FnMut(Waiter, ServerFrame),
    ) -> Result<(), ClientError> {
        while let Some(frame) = self.frames.next_frame().map_err(ClientError::protocol)? {
            match ServerFrame::decode_sharing(frame, &mut self.names).map_err(ClientError::protocol)? {
                ServerFrame::Delivery(delivery) => {
                    batch.deliver(delivery, self.limits)?;
                    while let Some(delivery) = self.frames.next_delivery(&self.names) {
                        batch.deliver(delivery, self.limits)?;
                    }
                }
                ServerFrame::Receipts { first, count, receipt } => {
                    self.on_receipts((first, count, receipt), &mut batch.tickets, on_reply)?;
                }
                ServerFrame::Status { request: NOTIFICATION, .. } => {}
                frame @ (ServerFrame::Reply { request, .. } | ServerFrame::Status { request, .. }) => {
                    let mut answered = None;
                    self.pending.answered(request, 1, |_, waiter| answered = Some(waiter))?;
                    if let Some(waiter) = answered {
                        on_reply(waiter, frame);
                    }
                }
                ServerFrame::Lost { events } => self.session.on_lost(events),
                ServerFrame::Gap(gap) => self.session.on_gap(gap),
                ServerFrame::DurableDelivery {
                    at,
                    delivery: enroute_protocol::Delivery { id, event, subscriptions },
                    durable,
                    age,
                    tries,
                } => {
                    let event = Event::from_bytes(event, self.limits).map_err(ClientError::protocol)?;
                    self.session.inbox.durable.push(
                        (self.broker, at),
                        Delivery { id, event, subscriptions },
                        (durable, age, tries),
                    );
                }
                ServerFrame::Answer { to, event } if event.is_empty() => self.session.inbox.replies.end(to),
                ServerFrame::Answer { to, event } => {
                    let event = Event::from_bytes(event, self.limits).map_err(ClientError::protocol)?;
                    self.session.inbox.replies.answer(to, event);
                }
                ServerFrame::CaughtUp(name) => self.session.inbox.durable.caught_up(&name),
                ServerFrame::TakenOver(name) => {
                    self.session.requests.active.remove_consumer(&name);
                    self.session.inbox.durable.end(&name, Refusal::TakenOver { name: name.clone() }.into());
                }
                ServerFrame::Judged { name, left, again } => self.session.on_access_change(name, left, again),
                ServerFrame::KeepAlive => {}
                ServerFrame::Goodbye(goodbye) => {
                    return Err(ClientError::disconnected(format!("the broker says: {goodbye}")));
                }
                ServerFrame::Hello(_) | ServerFrame::HelloRefused(_) => {
                    return Err(ClientError::protocol("a second hello"));
                }
            }
        }
        Ok(())
    }
}

/// The sending half of a connection.
struct Writer<S> {
    writer: WriteHalf<S>,
    /// The negotiated protocol version.
    version: u16,
    buffer: BytesMut,
    keepalive: Keepalive,
    /// Dropping it notifies [`Client::close`](crate::Client::close) that the session has ended.
    closing: Option<oneshot::Sender<()>>,
}

/// The reason why encoding requests has stopped.
enum Progress {
    /// All requests are in the buffer.
    Done,
    /// The buffer has enough for a write.
    BufferFull,
    /// The broker accepts no more requests until it has replied to some.
    WindowFull,
    /// The session is closing.
    Close(oneshot::Sender<()>),
}

impl<S: AsyncWrite> Writer<S> {
    /// Sends credit, heartbeats and requests. Returns `Ok` when the session is closing.
    async fn run(&mut self, requests: &RequestQueue, pending: &InFlight, inbox: &Inbox) -> Result<(), ClientError> {
        let mut taken = VecDeque::new();
        loop {
            loop {
                let progress = self.put_requests(requests, pending);
                self.flush().await?;
                match progress {
                    Progress::Done => break,
                    Progress::BufferFull => {}
                    // Keep granting credit, because the broker may not reply until its queued deliveries have left.
                    Progress::WindowFull => tokio::select! {
                        () = pending.room() => {}
                        frame = self.next_control_frame(inbox) => self.put(&frame)?,
                    },
                    Progress::Close(done) => {
                        self.closing = Some(done);
                        return Ok(());
                    }
                }
            }
            tokio::select! {
                frame = self.next_control_frame(inbox) => self.put(&frame)?,
                any = requests.take(&mut taken) => {
                    if !any {
                        return Ok(());
                    }
                    // `unsent` is empty here, so swapping loses nothing.
                    std::mem::swap(&mut pending.lock().unsent, &mut taken);
                }
            }
        }
    }

    /// Waits until credit or a heartbeat is due. Cancel safe.
    async fn next_control_frame(&mut self, inbox: &Inbox) -> ClientFrame {
        tokio::select! {
            deliveries = inbox.grant() => ClientFrame::Credit { deliveries },
            () = self.keepalive.due() => ClientFrame::KeepAlive,
        }
    }

    /// Encodes as many requests as the buffer and the window allow.
    fn put_requests(&mut self, requests: &RequestQueue, pending: &InFlight) -> Progress {
        let mut sent = pending.lock();
        while let Some(request) = sent.unsent.pop_front() {
            if self.buffer.len() >= WRITE_THRESHOLD || !pending.has_room(&sent) {
                sent.unsent.push_front(request);
                return if pending.has_room(&sent) { Progress::BufferFull } else { Progress::WindowFull };
            }
            if let Request::Batch(mut batch) = request {
                self.put_batch(&mut batch, pending, &mut sent);
                if !batch.is_empty() {
                    sent.unsent.push_front(Request::Batch(batch));
                }
                continue;
            }
            let number = sent.next();
            let encoded = match &request {
                Request::Publish(Outgoing { purpose, event, .. }) => check_publication(*purpose, event, self.version)
                    .and_then(|()| encode_publish_as(number, *purpose, event.as_bytes(), &mut self.buffer)),
                Request::Command { command, .. } | Request::Restore { command } => {
                    let frame = || ClientFrame::Request { request: number, command: (**command).clone() };
                    check_command(self.version, command).and_then(|()| frame().encode(&mut self.buffer))
                }
                Request::Extension { command, .. } | Request::Reattach { command }
                    if supports_extensions(self.version) =>
                {
                    encode_command_ext(number, command, &mut self.buffer)
                }
                Request::Extension { .. } | Request::Reattach { .. } => {
                    Err(WireError::Older { what: "this operation" })
                }
                Request::Status { event: None, .. } => {
                    ClientFrame::StatusRequest { request: number }.encode(&mut self.buffer)
                }
                Request::Status { event: Some(event), .. } if supports_traces(self.version) => {
                    ClientFrame::Trace { request: number, event: event.as_bytes().clone() }.encode(&mut self.buffer)
                }
                Request::Status { event: Some(_), .. } => Err(WireError::Older { what: "traces" }),
                Request::Close { .. } | Request::Batch(_) => Ok(()),
            };
            match (request, encoded) {
                (Request::Close { done }, _) => return Progress::Close(done),
                (request, Ok(())) => request.into_waiter().into_iter().for_each(|waiter| sent.push(waiter)),
                (request, Err(error)) => {
                    if let Request::Command { command, .. } | Request::Restore { command } = &request {
                        requests.active.refused(command);
                    }
                    let waiter = request.into_waiter();
                    waiter.into_iter().for_each(|waiter| waiter.fail(requests, ClientError::Unsendable(error.clone())));
                }
            }
        }
        Progress::Done
    }

    /// Encodes as many publications of a batch as the buffer and the window allow.
    fn put_batch(&mut self, batch: &mut PublishBatch, pending: &InFlight, sent: &mut Window) {
        while self.buffer.len() < WRITE_THRESHOLD
            && pending.has_room(sent)
            && let Some((ticket, event)) = batch.pop()
        {
            encode_publish(sent.next(), event, &mut self.buffer).expect("a short event fits into a frame");
            sent.push(Waiter::Publish { ticket, again: None });
        }
    }

    fn put(&mut self, frame: &ClientFrame) -> Result<(), ClientError> {
        frame.encode(&mut self.buffer).map_err(ClientError::Unsendable)
    }

    async fn flush(&mut self) -> Result<(), ClientError> {
        if !self.buffer.is_empty() {
            self.writer.write_all(&self.buffer).await.map_err(lost)?;
            self.buffer.clear();
            self.writer.flush().await.map_err(lost)?;
        }
        Ok(())
    }
}

/// Rejects a publication that would make an older broker close the connection: one with a delivery guarantee or with
/// too many attributes.
#[inline]
fn check_publication(purpose: Purpose, event: &Event, version: u16) -> Result<(), WireError> {
    if purpose != Purpose::default() && !supports_reliable(version) {
        return Err(WireError::Older { what: "reliable events or requests" });
    }
    if can_encode(version, event.as_bytes()) {
        return Ok(());
    }
    let (kind, what) = (Kind::Publish, "attributes to a broker of an older version");
    Err(WireError::TooMany { kind, what, found: event.attribute_count() as u64, limit: MAX_V1_ATTRIBUTES.into() })
}

fn lost(error: std::io::Error) -> ClientError {
    ClientError::disconnected(format!("lost the connection to the broker: {error}"))
}
