//! A client's connection: the handshake, a reader for requests, and a writer for replies and deliveries.

mod authorizer;
mod devices;
pub(crate) mod diagnostics;
mod in_process;
mod operations;
mod requests;

use crate::channels::event_loop::{ControlInput, CoreHandle, Traffic};
use crate::clients::authorizer::ClientAuthorizer;
use crate::clock::unix_seconds;
use crate::endpoints::client::ClientEntry;
use crate::frames::{FramedReader, ReadError, send_and_close, write};
use crate::invitation::Invitation;
use crate::local::LocalBroker;
use crate::membership::expiry;
use crate::membership::revocations::Revocations;
use crate::queues::batches::MAX_PENDING_BATCHES;
use crate::queues::long_filters::LongFilters;
use crate::queues::outbox::{Budget, Outbox, Reporters, WriteBatch};
use crate::security::access::{Access, Principal, Rights};
use crate::security::admission::Admission;
use crate::security::refusals::Refusals;
use crate::sites::Sites;
use crate::status::StatusReporter;
use crate::status::health::HealthTracker;
use crate::tasks::Tasks;
use bytes::BytesMut;
use enroute_client_core::descriptors::{self, BUDGET};
use enroute_client_core::memory::Account;
use enroute_client_core::rate::Rate;
use enroute_client_core::{Client, ClientError, IdleTimeout, Keepalive, Options, ProgressCounter, SlowSubscriber};
use enroute_transport::ConnectionMeter;
use enroute_wire::{
    CLIENT_VERSIONS, ClientFrame, ClientHello, Goodbye, HelloRefused, RefusalCode, ReplicaHello, ServerFrame,
    ServerHello, ShortText, refuse_old_client,
};
use futures::FutureExt;
use requests::{ConnectionEnd, RequestReader};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, WriteHalf};
use tokio::sync::{Semaphore, oneshot, watch};
use tracing::Instrument;

/// The timeout for a client's hello.
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for each step of closing a client's connection.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// The heartbeat interval that a replicated broker suggests, so that its clients notice a silent leader within 3 s.
const FAILOVER_KEEP_ALIVE: Duration = Duration::from_secs(1);
/// The most unanswered requests of one client.
const MAX_REQUESTS: usize = 8_192;

/// The handles and the state that the tasks of all clients share.
pub(crate) struct ClientContext {
    pub(crate) local: Arc<LocalBroker>,
    pub(crate) tasks: Arc<Tasks>,
    pub(crate) core: CoreHandle,
    pub(crate) access: Arc<Access>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) revocations: Arc<Revocations>,
    pub(crate) refusals: Arc<Refusals>,
    pub(crate) health: Arc<HealthTracker>,
    pub(crate) status: Arc<StatusReporter>,
    pub(crate) sites: Arc<Sites>,
    pub(crate) long_filters: Arc<LongFilters>,
    pub(crate) max_clients: usize,
    /// The number of admitted clients.
    pub(crate) clients: AtomicUsize,
    pub(crate) budget: Arc<Budget>,
    pub(crate) reporters: Arc<Reporters>,
    pub(crate) account: Arc<Account>,
    /// Held while a status or trace request is being answered.
    pub(crate) diagnostics_lock: tokio::sync::Mutex<()>,
}

/// Where a client runs.
pub(crate) enum Location {
    /// The meter is `None` if the transport has no byte stream.
    Remote(Option<ConnectionMeter>),
    InProcess(in_process::QueueSender, Arc<Rate>),
}

/// Starts a session in the same process. Its requests go through a pipe that buffers this many bytes.
pub(crate) async fn connect(
    context: Arc<ClientContext>,
    principal: Principal,
    pipe_bytes: usize,
    options: Options,
) -> Result<Client, ClientError> {
    let account = Arc::clone(&context.account);
    let confined = (principal == Principal::Own).then(|| Arc::clone(&context.local));
    let rate = Arc::<Rate>::default();
    let shared_rate = Arc::clone(&rate);
    let connect = move || {
        let (near, far) = tokio::io::duplex(pipe_bytes);
        let (sender, queue) = oneshot::channel();
        let location = Location::InProcess(sender, Arc::clone(&shared_rate));
        context.tasks.spawn(serve(context.clone(), principal.clone(), far, location));
        (near, queue)
    };
    let client = Client::start_in_process(connect, options).await?;
    client.memory().get_or_init(|| account);
    client.rate().get_or_init(|| rate);
    if let Some(local) = confined {
        client.set_confinement(Box::new(move |event| local.strands(event).then(|| local.stranding_warning())));
    }
    Ok(client)
}

/// Serves one client, from the handshake until its stream closes.
pub(crate) fn serve<S: AsyncRead + AsyncWrite + Send + Unpin>(
    context: Arc<ClientContext>,
    principal: Principal,
    stream: S,
    location: Location,
) -> impl Future<Output = ()> {
    // Each step is boxed, so that an admitted client does not keep the memory of its handshake.
    let admitting = Box::pin(admit(context, principal, stream, location));
    async move {
        let Some(running) = admitting.await else { return };
        running.await;
    }
}

/// Reads the hello. If the client is admitted, returns the future that serves it and then releases its slot.
async fn admit<S: AsyncRead + AsyncWrite + Send + Unpin>(
    context: Arc<ClientContext>,
    mut principal: Principal,
    stream: S,
    location: Location,
) -> Option<impl Future<Output = ()>> {
    let peer_id = principal.peer_id().to_owned();
    let mut frames = FramedReader::new(stream, enroute_wire::Traffic::FromClient);
    let (hello, invitation) =
        match tokio::time::timeout(HELLO_TIMEOUT, read_hello(&context, &mut principal, &mut frames)).await {
            Ok(Ok(hello)) => hello,
            Ok(Err(Some(refused))) => {
                // An overloaded broker refuses many clients, and an old client keeps reconnecting.
                let is_due = match refused.code {
                    RefusalCode::Busy => context.refusals.overload_log.is_due(),
                    RefusalCode::Version => context.refusals.client_version_log.is_due(),
                    _ => true,
                };
                if is_due {
                    tracing::warn!(%peer_id, reason = %refused.text, "client refused");
                }
                context.refusals.record(peer_id, refused.text.to_string());
                let mut bytes = BytesMut::new();
                if ServerFrame::HelloRefused(refused).encode(&mut bytes).is_ok() {
                    send_and_close(frames.get_mut(), &bytes).await;
                }
                return None;
            }
            Ok(Err(None)) => {
                tracing::debug!(%peer_id, "a client disconnected before the handshake");
                return None;
            }
            Err(_) => {
                tracing::debug!(%peer_id, "the handshake of a client timed out");
                return None;
            }
        };
    let config = &context.local.config;
    let mut rights =
        Rights::new(context.access.subscribe(), principal, invitation.as_ref().and_then(Invitation::filters));
    if let Location::InProcess(_, rate) = &location {
        rights.rate_limiter.share(rate);
    }
    let limits = rights.permit.limits();
    let policy = match hello.slow_subscriber.unwrap_or(config.slow_subscriber) {
        SlowSubscriber::PushBack if !limits.push_back.unwrap_or(context.local.settings.allow_push_back) => {
            SlowSubscriber::DropOldest
        }
        policy => policy,
    };
    let bytes = limits.bytes.unwrap_or(config.client_queue_bytes);
    let outbox = Outbox::new(policy, config.client_queue_events, bytes);
    let id = context.local.next_client();
    let postpones = hello.slow_subscriber.is_none() && policy == SlowSubscriber::DropOldest;
    let outbox = outbox.with_budget(&context.budget).with_reporters(id, &context.reporters, postpones);
    let entry = Arc::new(ClientEntry::new(id, outbox, peer_id, hello.software.to_string()));
    let span = tracing::info_span!("client", id = entry.id.0);
    let expires = invitation.map(|invitation| invitation.until);
    let authorizer = Box::new(ClientAuthorizer::new(&context, &entry, rights));
    let running = run(Arc::clone(&context), entry, authorizer, frames, expires, location).instrument(span);
    Some(Box::pin(running.map(move |()| {
        context.clients.fetch_sub(1, Ordering::AcqRel);
    })))
}

/// Reads and validates the hello. An admitted client holds a client slot. `Err(None)` means that the client is gone.
async fn read_hello<S: AsyncRead + Unpin>(
    context: &Arc<ClientContext>,
    principal: &mut Principal,
    frames: &mut FramedReader<S>,
) -> Result<(ClientHello, Option<Invitation>), Option<HelloRefused>> {
    let frame = match frames.hello().await {
        Ok(Some(frame)) => frame,
        Err(ReadError::Wire(error)) => return Err(Some((&error).into())),
        Ok(None) | Err(ReadError::Io(_) | ReadError::Truncated) => return Err(None),
    };
    if let Some(refused) = refuse_old_client(&frame) {
        return Err(Some(refused));
    }
    let kind = frame.kind;
    let hello = match ClientFrame::decode(frame) {
        Ok(ClientFrame::Hello(hello)) => hello,
        Ok(_) => {
            let text = format!("a {kind} frame before the hello");
            return Err(Some(HelloRefused::new(RefusalCode::Unreadable, text)));
        }
        Err(error) => return Err(Some((&error).into())),
    };
    if context.tasks.stopping.is_cancelled() {
        return Err(Some(HelloRefused::new(RefusalCode::ShuttingDown, "the broker is shutting down")));
    }
    let mut invitation = None;
    if let Principal::Peer(peer_id, team) = &mut *principal {
        let is_required = context.local.settings.require_client_invitation == Some(true);
        invitation = context
            .admission
            .admit_client(peer_id, hello.invitation.as_ref(), is_required, unix_seconds())
            .map_err(|error| Some(HelloRefused::new(RefusalCode::NotAllowed, error)))?;
        *team = invitation.as_ref().and_then(|invitation| invitation.team.clone());
    }
    if !principal.peer_id().is_empty() && !BUDGET.admits(descriptors::Kind::Client) {
        let text = "this broker accepts no more clients, because it has reached its limit of open files";
        return Err(Some(HelloRefused::new(RefusalCode::Busy, text)));
    }
    let limit = context.max_clients;
    let place = |clients: usize| (clients < limit).then_some(clients + 1);
    if context.clients.try_update(Ordering::AcqRel, Ordering::Acquire, place).is_err() {
        let text = format!("this broker has reached its limit of {limit} clients");
        return Err(Some(HelloRefused::new(RefusalCode::Busy, text)));
    }
    Ok((hello, invitation))
}

/// Serves an admitted client.
async fn run<S: AsyncRead + AsyncWrite + Send + Unpin>(
    context: Arc<ClientContext>,
    entry: Arc<ClientEntry>,
    authorizer: Box<ClientAuthorizer>,
    frames: FramedReader<S>,
    expires: Option<u64>,
    location: Location,
) {
    let context = &context;
    let entry = &entry;
    let _tracked = context.health.track_client(entry);
    let (meter, session) = match location {
        Location::Remote(meter) => (meter, None),
        Location::InProcess(session, _) => (None, Some(session)),
    };
    let is_remote = session.is_none();
    let (mut frames, mut writer) = frames.split();
    // The events of a session in this process are in memory already, and a gateway's carries the requests of many.
    if is_remote {
        frames.take_turns(&context.account);
    }
    if !greet(context, is_remote, &mut writer).await {
        return;
    }
    if context.core.control.send(ControlInput::ClientConnected(Arc::clone(entry))).await.is_err() {
        return;
    }
    tracing::info!(peer_id = %entry.peer_id, software = %entry.software, "client connected");
    let window = Arc::new(Semaphore::new(MAX_REQUESTS));
    // An in-process client cannot vanish silently, and sends no heartbeats.
    let mut idle_timeout = IdleTimeout::new(is_remote);
    if let Some(meter) = meter.clone() {
        // A connection that carries bytes is alive.
        idle_timeout.count_progress(ProgressCounter::new(move || Some(meter.progress())));
    }
    let (interval, mut output) = match session {
        Some(session) => (None, in_process::lend_outbox(entry, Arc::clone(&window), session).map(Ok).boxed()),
        None => {
            let (interval, intervals) = watch::channel(Duration::ZERO);
            (Some(interval), write_all(entry, writer, intervals, meter, &window).boxed())
        }
    };
    let permits = Arc::new(Semaphore::new(MAX_PENDING_BATCHES));
    let mut input = Box::pin(
        RequestReader::new(context, entry, authorizer, &window, &permits, interval.as_ref())
            .run(&mut frames, &mut idle_timeout),
    );
    let end = tokio::select! {
        Err(end) = &mut input => end,
        never = end_at_expiry(entry, expires) => match never {},
        written = &mut output => match written {
            Ok(()) => {
                // Wait for the client to close the stream. If the connection went first, the client could miss the
                // goodbye.
                let _ = tokio::time::timeout(STEP_TIMEOUT, &mut input).await;
                ConnectionEnd::Gone("the broker closed the connection".into())
            }
            Err(reason) => ConnectionEnd::Gone(reason),
        },
    };
    drop(input);
    drop(frames);
    match end {
        ConnectionEnd::Gone(reason) => tracing::info!(reason, "client disconnected"),
        ConnectionEnd::Unreadable(reason) => {
            tracing::warn!(reason, "the client sent an invalid frame");
            context.refusals.record(entry.peer_id.clone(), reason.clone());
            entry.outbox.finish(Goodbye::Unreadable(ShortText::clip(reason)));
            // It no longer matters whether the client receives the goodbye.
            let _ = tokio::time::timeout(STEP_TIMEOUT, output).await;
        }
    }
    entry.outbox.close();
    let _ = context.core.traffic.send(Traffic::ClientEnded(entry.id)).await;
    // The client keeps its slot until the core has handled all of its requests.
    let _ = permits.acquire_many(MAX_PENDING_BATCHES as u32).await;
}

/// Sends the broker's hello. Returns whether that has worked.
async fn greet<S: AsyncWrite>(context: &ClientContext, is_remote: bool, writer: &mut WriteHalf<S>) -> bool {
    let hello = ServerHello {
        version: CLIENT_VERSIONS.max,
        broker: context.local.broker,
        max_requests: MAX_REQUESTS as u32,
        limits: context.local.limits.clone(),
        software: context.local.software.clone(),
    };
    let mut bytes = BytesMut::new();
    let encoded = if is_remote && enroute_types::is_replicated(context.local.start_nonce) {
        ReplicaHello::new(FAILOVER_KEEP_ALIVE, context.local.announced_addresses()).encode(&hello, &mut bytes)
    } else {
        ServerFrame::Hello(hello).encode(&mut bytes)
    };
    encoded.is_ok() && write(writer, &bytes).await.is_ok()
}

/// Says goodbye to the client when its invitation expires, which ends the writer and with it the connection.
async fn end_at_expiry(entry: &ClientEntry, expires: Option<u64>) -> std::convert::Infallible {
    if let Some(until) = expires {
        expiry::passed(until).await;
        tracing::warn!(peer_id = %entry.peer_id, "disconnecting a client whose invitation has expired");
        entry.dismiss("the client's invitation has expired");
    }
    std::future::pending().await
}

/// Writes the client's outbox, up to and including the goodbye. `intervals` has the heartbeat intervals that the
/// client requests. An error is the reason for an earlier end.
async fn write_all<S: AsyncWrite>(
    entry: &ClientEntry,
    mut writer: WriteHalf<S>,
    mut intervals: watch::Receiver<Duration>,
    meter: Option<ConnectionMeter>,
    window: &Semaphore,
) -> Result<(), String> {
    let mut keepalive = Keepalive::new(true);
    let mut heartbeat = BytesMut::new();
    ServerFrame::KeepAlive.encode(&mut heartbeat).map_err(|error| error.to_string())?;
    loop {
        let taken = tokio::select! {
            biased;
            taken = entry.outbox.take() => taken,
            Ok(()) = intervals.changed() => {
                keepalive.set_interval(*intervals.borrow_and_update());
                if let Some(meter) = &meter {
                    meter.set_quiet();
                }
                continue;
            }
            () = keepalive.due() => Ok(Some(WriteBatch { replies: heartbeat.clone(), ..WriteBatch::default() })),
        };
        let batch = match taken {
            Ok(Some(batch)) => batch,
            Ok(None) => break,
            Err(error) => {
                tracing::error!(%error, "cannot encode a frame for this client");
                return Err(error.to_string());
            }
        };
        write_batch(&mut writer, &batch).await.map_err(|error| error.to_string())?;
        window.add_permits(batch.answered);
    }
    // The connection ends whether or not this succeeds.
    let _ = tokio::time::timeout(STEP_TIMEOUT, writer.shutdown()).await;
    Ok(())
}

async fn write_batch<S: AsyncWrite>(writer: &mut WriteHalf<S>, batch: &WriteBatch) -> std::io::Result<()> {
    if !batch.replies.is_empty() {
        writer.write_all(&batch.replies).await?;
    }
    write(writer, &batch.deliveries).await
}
