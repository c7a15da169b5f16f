//! A client's connection: the hello, its requests one way, answers and deliveries the other.

use crate::access::{Authorized, Door, Whose};
use crate::batches::{BATCHES, BatchLength, batch_for};
use crate::clock::unix_milliseconds;
use crate::context::Shared;
use crate::event_loop::{ClientRequest, ControlInput, ExtensionRequest, Traffic};
use crate::expiry;
use crate::frames::{Frames, FramesError, write};
use crate::handshake::send_last;
use crate::invitation::Invitation;
use crate::long_filters::LONG;
use crate::outbox::{Batch, Outbox};
use crate::questions;
use bytes::Bytes;
use bytes::BytesMut;
use enroute_broker::{ClientId, Purpose, RejectionKind, RequestId};
use enroute_filter::Event;
use enroute_session::{ClientStatus, SignsOfLife, Silence, SlowSubscriber};
use enroute_wire::{
    CLIENT_VERSIONS, ClientFrame, ClientFrameExt, ClientHello, Frame, FrameReader, Goodbye, HelloRefused, Kind,
    RefusalCode, ServerFrame, ServerHello, ShortText, keeps_alive, supports_extensions,
};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, WriteHalf};
use tokio::sync::Semaphore;
use tracing::Instrument;

/// How long a client may take to say hello, and to take its last words.
const STEP: Duration = Duration::from_secs(5);
/// Requests of one client that may be unanswered.
const MAX_REQUESTS: usize = 8_192;
/// So many of these the reader takes at a time.
const AT_A_TIME: usize = 128;
/// By how much longer a command takes the core than an event of as many bytes.
const COMMAND_WEIGHT: usize = 8;

/// What the event loop holds of a client.
pub(crate) struct ClientEntry {
    pub(crate) id: ClientId,
    pub(crate) outbox: Outbox,
    pub(crate) peer_id: String,
    pub(crate) batch_length: BatchLength,
    software: String,
    /// One permit: a status is far longer than the request for it.
    status: Arc<Semaphore>,
}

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
            self.open.acquire_many(many as u32).await.map_err(|_| End::Gone("over".into()))?.forget();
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
enum End {
    /// It has said goodbye, closed its stream, or is gone.
    Gone(String),
    /// It has sent what cannot be read.
    Unreadable(String),
}

impl ClientEntry {
    pub(crate) fn new(id: ClientId, outbox: Outbox, peer_id: String, software: String) -> ClientEntry {
        ClientEntry {
            id,
            outbox,
            peer_id,
            batch_length: BatchLength::default(),
            software,
            status: Arc::new(Semaphore::new(1)),
        }
    }

    pub(crate) fn status(&self) -> ClientStatus {
        let counts = self.outbox.counts();
        let slow_subscriber = match self.outbox.policy() {
            SlowSubscriber::DropOldest => "drop_oldest",
            SlowSubscriber::DropNewest => "drop_newest",
            SlowSubscriber::Disconnect => "disconnect",
            SlowSubscriber::PushBack => "push_back",
        };
        ClientStatus {
            client: self.id.0,
            peer_id: self.peer_id.clone(),
            software: self.software.clone(),
            slow_subscriber: slow_subscriber.into(),
            delivered: counts.delivered,
            dropped: counts.dropped,
            waiting: counts.waiting as u64,
            waiting_bytes: counts.waiting_bytes as u64,
        }
    }
}

/// Serves a client over a stream, from its hello to its end.
pub(crate) async fn serve<S: AsyncRead + AsyncWrite + Unpin>(context: Shared, mut whose: Whose, stream: S) {
    let peer_id = whose.peer_id().to_owned();
    let mut frames = Frames::new(stream, enroute_wire::Traffic::FromClient);
    let (hello, invitation) = match tokio::time::timeout(STEP, read_hello(&context, &mut whose, &mut frames)).await {
        Ok(Ok(hello)) => hello,
        Ok(Err(Some(refused))) => {
            // Where there is no room for one there is none for a crowd.
            if refused.code != RefusalCode::Busy || context.crowding.is_due() {
                tracing::warn!(%peer_id, reason = %refused.text, "client refused");
            }
            context.note_refusal(peer_id, refused.text.to_string());
            let mut bytes = BytesMut::new();
            if ServerFrame::HelloRefused(refused).encode(&mut bytes).is_ok() {
                send_last(frames.get_mut(), &bytes).await;
            }
            return;
        }
        Ok(Err(None)) => return tracing::debug!(%peer_id, "a client disconnected before the handshake"),
        Err(_) => return tracing::debug!(%peer_id, "the handshake of a client timed out"),
    };
    // It has been compared when the hello was read.
    let version = CLIENT_VERSIONS.highest_common(hello.versions).unwrap_or(CLIENT_VERSIONS.min);
    // The place was taken by `read_hello`.
    let config = &context.config;
    let rules = context.access.follow();
    let bounds = rules.borrow().permit_of(&whose).bounds();
    let policy = match hello.slow_subscriber.unwrap_or(config.slow_subscriber) {
        SlowSubscriber::PushBack if !bounds.push_back.unwrap_or(context.settings.allow_push_back) => {
            SlowSubscriber::DropOldest
        }
        policy => policy,
    };
    let bytes = bounds.bytes.unwrap_or(config.client_queue_bytes);
    let outbox = Outbox::new(version, policy, config.client_queue_events, bytes);
    let outbox = outbox.among(&context.waiting);
    let entry = Arc::new(ClientEntry::new(context.next_client(), outbox, peer_id, hello.software.to_string()));
    let _tracked = context.health.track_client(&entry);
    let span = tracing::info_span!("client", id = entry.id.0);
    let (bound, expires) = invitation.map(|invitation| (invitation.filters(), invitation.until)).unzip();
    let door = Door::new(&context, &entry, version, whose, bound.flatten(), rules);
    // In a box, as these futures stand in the task several times otherwise, and there may be ten thousand.
    Box::pin(run(&context, &entry, door, frames, expires)).instrument(span).await;
    context.clients.fetch_sub(1, Ordering::AcqRel);
}

/// Reads and judges the hello; a client that is let in has taken a place. No refusal if there is nobody to tell.
async fn read_hello<S: AsyncRead + Unpin>(
    context: &Shared,
    whose: &mut Whose,
    frames: &mut Frames<S>,
) -> Result<(ClientHello, Option<Invitation>), Option<HelloRefused>> {
    let frame = match frames.hello().await {
        Ok(Some(frame)) => frame,
        Err(FramesError::Wire(error)) => return Err(Some((&error).into())),
        Ok(None) | Err(FramesError::Io(_) | FramesError::BrokenOff) => return Err(None),
    };
    let kind = frame.kind;
    let hello = match ClientFrame::decode(frame) {
        Ok(ClientFrame::Hello(hello)) => hello,
        Ok(_) => {
            let text = format!("a {kind} frame before the hello");
            return Err(Some(HelloRefused::new(RefusalCode::Unreadable, text)));
        }
        Err(error) => return Err(Some((&error).into())),
    };
    if context.stopping.is_cancelled() {
        return Err(Some(HelloRefused::new(RefusalCode::ShuttingDown, "the broker is shutting down")));
    }
    let mut invitation = None;
    if let Whose::Peer(peer_id, team) = &mut *whose {
        let is_required = context.settings.require_client_invitation == Some(true);
        invitation = context
            .admission
            .admit_client(peer_id, hello.invitation.as_ref(), is_required, unix_milliseconds() / 1_000)
            .map_err(|error| Some(HelloRefused::new(RefusalCode::NotAllowed, error)))?;
        *team = invitation.as_ref().and_then(|invitation| invitation.team.clone());
    }
    if !whose.peer_id().is_empty() && context.is_crowded() {
        let text = "this broker accepts no more clients, because it has reached its limit of open files";
        return Err(Some(HelloRefused::new(RefusalCode::Busy, text)));
    }
    let limit = context.max_clients;
    let place = |clients: usize| (clients < limit).then_some(clients + 1);
    if context.clients.fetch_update(Ordering::AcqRel, Ordering::Acquire, place).is_err() {
        return Err(Some(HelloRefused::new(
            RefusalCode::Busy,
            format!("this broker has reached its limit of {limit} clients"),
        )));
    }
    Ok((hello, invitation))
}

/// Serves a client that has been let in, in a version that both sides speak.
async fn run<S: AsyncRead + AsyncWrite + Unpin>(
    context: &Shared,
    entry: &Arc<ClientEntry>,
    door: Door,
    frames: Frames<S>,
    expires: Option<u64>,
) {
    let version = door.version;
    let (frames, mut writer) = frames.split();
    let hello = ServerFrame::Hello(ServerHello {
        version,
        broker: context.broker,
        max_requests: MAX_REQUESTS as u32,
        limits: context.limits.clone(),
        software: context.software.clone(),
    });
    let mut bytes = BytesMut::new();
    if hello.encode(&mut bytes).is_err() || write(&mut writer, &bytes).await.is_err() {
        return;
    }
    if context.control.send(ControlInput::ClientConnected(Arc::clone(entry))).await.is_err() {
        return;
    }
    tracing::info!(peer_id = %entry.peer_id, software = %entry.software, "client connected");
    let window = Semaphore::new(MAX_REQUESTS);
    let keeps_alive = keeps_alive(version);
    // In this process nobody goes without a word, and the application may hold up whoever says something.
    let silence = Silence::new(keeps_alive && !entry.peer_id.is_empty());
    let mut output = Box::pin(write_all(entry, writer, SignsOfLife::new(keeps_alive), &window));
    let permits = Arc::new(Semaphore::new(BATCHES));
    let mut input = Box::pin(read(context, entry, door, frames, silence, (&window, &permits)));
    let end = tokio::select! {
        end = &mut input => end,
        never = end_at_expiry(entry, expires) => match never {},
        told = &mut output => match told {
            Ok(()) => {
                // Its last words are lost if the connection goes before the client has them, and then it closes the stream.
                let _ = tokio::time::timeout(STEP, &mut input).await;
                End::Gone("the broker closed the connection".into())
            }
            Err(reason) => End::Gone(reason),
        },
    };
    drop(input);
    match end {
        End::Gone(reason) => tracing::info!(reason, "client disconnected"),
        End::Unreadable(reason) => {
            tracing::warn!(reason, "the client sent an invalid frame");
            context.note_refusal(entry.peer_id.clone(), reason.clone());
            entry.outbox.finish(Goodbye::Unreadable(ShortText::clip(reason)));
            // Whether the client still listens makes no difference any more.
            let _ = tokio::time::timeout(STEP, output).await;
        }
    }
    entry.outbox.close();
    let _ = context.traffic.send(Traffic::ClientEnded(entry.id)).await;
    // It keeps its place until the core is through with its requests.
    let _ = permits.acquire_many(BATCHES as u32).await;
}

/// Says goodbye to the client when its invitation expires, which ends the writer and with it the connection.
async fn end_at_expiry(entry: &ClientEntry, expires: Option<u64>) -> std::convert::Infallible {
    if let Some(until) = expires {
        expiry::passed(until).await;
        tracing::warn!(peer_id = %entry.peer_id, "disconnecting a client whose invitation has expired");
        entry.outbox.finish(Goodbye::Other(ShortText::clip("the client's invitation has expired")));
    }
    std::future::pending().await
}

/// Takes in requests until the client ends.
async fn read<R: AsyncRead + Unpin>(
    context: &Shared,
    entry: &Arc<ClientEntry>,
    mut door: Door,
    mut frames: Frames<R>,
    mut silence: Silence,
    (window, permits): (&Semaphore, &Arc<Semaphore>),
) -> End {
    let reads = frames.reads();
    let mut window = Window { open: window, at_hand: 0 };
    loop {
        let withdrawn = door.follow();
        if let Some(end) = hand_over(context, entry, permits, withdrawn).await {
            return end;
        }
        let next = tokio::select! {
            biased;
            next = frames.next() => next,
            () = door.changed() => continue,
            () = silence.is_too_long(&reads) => return End::Gone("heartbeat timeout".into()),
        };
        let mut next = match next {
            Ok(Some(frame)) => Some(frame),
            Ok(None) => return End::Gone("the client closed the connection".into()),
            Err(error) => return failed(error),
        };
        let (most, most_bytes) = entry.batch_length.get(&context.config);
        let most = door.pace.batch(most);
        let (mut batch, mut bytes, mut end) = (batch_for(frames.at_hand(), most), 0, None);
        while let Some(frame) = next.take() {
            if door.is_judging()
                && !matches!(frame.kind, Kind::Credit | Kind::KeepAlive)
                && let Some(end) = finish_judging(context, entry, permits, &mut door).await
            {
                return end;
            }
            if frame.kind == Kind::Request && frame.size() > LONG {
                if let Some(end) = hand_over(context, entry, permits, std::mem::take(&mut batch)).await {
                    return end;
                }
                context.long_filters.turn(frame.size()).await;
            }
            bytes += frame.size() * if frame.kind == Kind::Request { COMMAND_WEIGHT } else { 1 };
            let taken = match ClientFrameExt::decode(&frame) {
                Ok(Some(frame)) if supports_extensions(door.version) => {
                    take_in_extension(&mut door, frame, &mut window).await
                }
                Ok(_) => take_in(context, entry, &mut door, frame, &mut window).await,
                Err(error) => Err(End::Unreadable(error.to_string())),
            };
            let taken = match taken {
                Ok(Some(Authorized::Extension(request))) => {
                    // Earlier requests go first.
                    if let Some(end) = hand_over(context, entry, permits, std::mem::take(&mut batch)).await {
                        return end;
                    }
                    hand_over_extension(context, entry, permits, request).await
                }
                Ok(Some(Authorized::Request(request))) => {
                    batch.push(request);
                    Ok(())
                }
                Ok(None) => Ok(()),
                Err(end) => Err(end),
            };
            let taken =
                taken.and_then(|()| take_in_flood(context, &mut door, frames.at_hand(), &mut window, &mut batch, most));
            match taken {
                Ok(more) => bytes += more,
                Err(reason) => end = Some(reason),
            }
            // A full window opens only when what is in the batch is answered.
            let has_room = batch.len() < most && bytes < most_bytes;
            if end.is_none() && has_room && window.is_open() {
                match frames.next_ready() {
                    Ok(frame) => next = frame,
                    Err(error) => end = Some(failed(error)),
                }
            }
        }
        if let Some(end) = hand_over(context, entry, permits, batch).await.or(end) {
            return end;
        }
        door.pace.keep().await;
    }
}

/// Holds all subscriptions to the new rules. Gives the end if the event loop is over.
async fn finish_judging(
    context: &Shared,
    entry: &ClientEntry,
    permits: &Arc<Semaphore>,
    door: &mut Door,
) -> Option<End> {
    while door.is_judging() {
        tokio::task::yield_now().await;
        if let Some(end) = hand_over(context, entry, permits, door.follow()).await {
            return Some(end);
        }
    }
    None
}

/// Hands requests to the event loop, if there are any. Gives the end if that is over.
async fn hand_over(
    context: &Shared,
    entry: &ClientEntry,
    permits: &Arc<Semaphore>,
    requests: Vec<ClientRequest>,
) -> Option<End> {
    if requests.is_empty() {
        return None;
    }
    let Ok(permit) = Arc::clone(permits).acquire_owned().await else { return Some(End::Gone("over".into())) };
    let sent = context.traffic.send(Traffic::Requests { client: entry.id, requests, permit }).await;
    sent.err().map(|_| End::Gone("the broker has stopped".into()))
}

fn failed(error: FramesError) -> End {
    match error {
        FramesError::Wire(error) => End::Unreadable(error.to_string()),
        FramesError::Io(_) | FramesError::BrokenOff => End::Gone(error.to_string()),
    }
}

/// Takes in the plain publications that come next and need no wait, until the batch has `most`. Gives their bytes.
fn take_in_flood(
    context: &Shared,
    door: &mut Door,
    frames: &mut FrameReader,
    window: &mut Window<'_>,
    batch: &mut Vec<ClientRequest>,
    most: usize,
) -> Result<usize, End> {
    let before = frames.pending();
    while batch.len() < most
        && !door.is_judging()
        && window.at_hand > 0
        && let Some((request, event)) = frames.next_publication()
    {
        window.at_hand -= 1;
        if let Some(request) = read_publication(context, door, request, Purpose::default(), event)? {
            batch.push(request);
        }
    }
    Ok(before - frames.pending())
}

#[inline(always)]
fn read_publication(
    context: &Shared,
    door: &mut Door,
    request: RequestId,
    purpose: Purpose,
    event: Bytes,
) -> Result<Option<ClientRequest>, End> {
    match Event::from_bytes(event, &context.limits) {
        Ok(event) => Ok(door.publish(request, purpose, event)),
        Err(error) => Err(End::Unreadable(error.to_string())),
    }
}

/// One frame; what is for the core is returned.
async fn take_in(
    context: &Shared,
    entry: &Arc<ClientEntry>,
    door: &mut Door,
    frame: Frame,
    window: &mut Window<'_>,
) -> Result<Option<Authorized>, End> {
    let frame = ClientFrame::decode(frame).map_err(|error| End::Unreadable(error.to_string()))?;
    match frame {
        ClientFrame::Request { .. }
        | ClientFrame::Publish { .. }
        | ClientFrame::PublishAs { .. }
        | ClientFrame::StatusRequest { .. }
        | ClientFrame::Trace { .. } => {
            window.take().await?;
        }
        ClientFrame::Hello(_) | ClientFrame::Credit { .. } | ClientFrame::KeepAlive | ClientFrame::Goodbye(_) => {}
    }
    match frame {
        ClientFrame::Request { request, command } => Ok(door.command(request, command)),
        ClientFrame::Publish { request, event } => {
            read_publication(context, door, request, Purpose::default(), event).map(|it| it.map(Authorized::Request))
        }
        ClientFrame::PublishAs { request, purpose, event } => {
            read_publication(context, door, request, purpose, event).map(|it| it.map(Authorized::Request))
        }
        ClientFrame::StatusRequest { request } | ClientFrame::Trace { request, .. } if !door.status(request) => {
            Ok(None)
        }
        ClientFrame::StatusRequest { request } => say(context, entry, request, None).await,
        ClientFrame::Trace { request, event } => match Event::from_bytes(event, &context.limits) {
            Ok(event) => say(context, entry, request, Some(event)).await,
            Err(error) => Err(End::Unreadable(error.to_string())),
        },
        ClientFrame::Credit { deliveries } => {
            entry.outbox.add_credit(deliveries);
            Ok(None)
        }
        ClientFrame::KeepAlive => Ok(None),
        ClientFrame::Goodbye(goodbye) => Err(End::Gone(format!("the client said goodbye: {goodbye}"))),
        ClientFrame::Hello(_) => Err(End::Unreadable("a second hello".into())),
    }
}

/// Authorizes an extension frame, and returns the request for the core if there is one.
async fn take_in_extension(
    door: &mut Door,
    frame: ClientFrameExt,
    window: &mut Window<'_>,
) -> Result<Option<Authorized>, End> {
    window.take().await?;
    match frame {
        ClientFrameExt::Command { request, command } => Ok(door.command_ext(request, command)),
        ClientFrameExt::Unsupported { request, reason } => {
            let message = format!("this broker does not support the request, and may need an upgrade: {reason}");
            door.refuse(request, RejectionKind::Unsupported.refusal(message));
            Ok(None)
        }
        _ => Err(End::Unreadable("an unknown extension frame".into())),
    }
}

/// Passes an extension command to the event loop.
async fn hand_over_extension(
    context: &Shared,
    entry: &ClientEntry,
    permits: &Arc<Semaphore>,
    request: Box<ExtensionRequest>,
) -> Result<(), End> {
    let stopped = || End::Gone("the broker has stopped".into());
    let permit = Arc::clone(permits).acquire_owned().await.map_err(|_| stopped())?;
    context.traffic.send(Traffic::Extension { client: entry.id, request, permit }).await.map_err(|_| stopped())
}

/// Says how the broker is; or where an event would go, if there is one.
async fn say(
    context: &Shared,
    entry: &Arc<ClientEntry>,
    request: RequestId,
    event: Option<Event>,
) -> Result<Option<Authorized>, End> {
    // A client that asks and does not read has one answer waiting here, not one for each request.
    let one = Arc::clone(&entry.status).acquire_owned().await.map_err(|_| End::Gone("over".into()))?;
    context.spawn(questions::answer(Arc::clone(context), Arc::clone(entry), request, event, one));
    Ok(None)
}

/// Sends what waits for the client until it has been told to go; the error says why it ends before.
async fn write_all<S: AsyncWrite>(
    entry: &ClientEntry,
    mut writer: WriteHalf<S>,
    mut signs: SignsOfLife,
    window: &Semaphore,
) -> Result<(), String> {
    let mut sign = BytesMut::new();
    ServerFrame::KeepAlive.encode(&mut sign).map_err(|error| error.to_string())?;
    loop {
        let taken = tokio::select! {
            biased;
            taken = entry.outbox.take() => taken,
            () = signs.due() => Ok(Some(Batch { answers: sign.clone(), ..Batch::default() })),
        };
        let batch = match taken {
            Ok(Some(batch)) => batch,
            Ok(None) => break,
            Err(error) => {
                tracing::error!(%error, "cannot encode a frame for this client");
                return Err(error.to_string());
            }
        };
        if let Err(error) = write_batch(&mut writer, &batch).await {
            return Err(error.to_string());
        }
        window.add_permits(batch.answered);
    }
    // It is over either way.
    let _ = tokio::time::timeout(STEP, writer.shutdown()).await;
    Ok(())
}

async fn write_batch<S: AsyncWrite>(writer: &mut WriteHalf<S>, batch: &Batch) -> std::io::Result<()> {
    if !batch.answers.is_empty() {
        writer.write_all(&batch.answers).await?;
    }
    write(writer, &batch.deliveries).await
}
