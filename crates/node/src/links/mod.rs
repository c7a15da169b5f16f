//! Links to other brokers, and the libp2p swarm that carries them and the connections of clients.
//!
//! A link has a control stream and a data stream, each with a reader task and a writer task. This file runs those tasks
//! and handles the end of the link.

pub(crate) mod acceptors;
pub(crate) mod connection_limit;
mod event_writer;
pub(crate) mod handshake;
pub(crate) mod listen;
mod renewal;
mod site_control;
pub(crate) mod steering;
mod storage;
pub(crate) mod swarm;
pub(crate) mod transport;

use crate::channels::event_loop::{ControlInput, CoreHandle, Traffic};
use crate::channels::swarm::{DialTarget, LinkLoss, SwarmCommand};
use crate::endpoints::compression::CompressionState;
use crate::endpoints::link::{Counts, Link, add};
use crate::endpoints::liveness::Liveness;
use crate::endpoints::ping::Pinger;
use crate::frames::{FramedReader, ReadError, write};
use crate::invitation::Invitation;
use crate::links::event_writer::write_events;
use crate::links::handshake::{Established, FramedStream};
use crate::links::steering::Steering;
use crate::local::LocalBroker;
use crate::membership::renewals::Renewals;
use crate::membership::roster;
use crate::neighbours::{id_of, link_limits};
use crate::queues::batches::{BatchSizer, MAX_PENDING_BATCHES, new_batch};
use crate::queues::control_queue::ControlQueue;
use crate::queues::event_queue::EventQueue;
use crate::security::access::{Access, LeafGate};
use crate::security::admission::Admission;
use crate::security::refusals::Refusals;
use crate::security::signatures::{RecordCheck, RecordVerifier};
use crate::sites::Sites;
use crate::status::StatusReporter;
use crate::status::health::HealthTracker;
use crate::tasks::Tasks;
use bytes::BytesMut;
use enroute_broker::{Lane, event_of, is_housekeeping, is_recoverable};
use enroute_link::window::Window;
use enroute_types::{CloseReason, ControlBatch, Message, Role};
use enroute_wire::{ControlFrame, DataFrame, Goodbye, ShortText, WireError};
use libp2p::PeerId;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

/// The time for which a link drains during a graceful close, beyond two round trips. A shutdown may take longer.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// A link that ends sooner than this counts as a failed attempt, because the neighbour may have refused it.
const MIN_STABLE_TIME: Duration = Duration::from_secs(5);
/// A batch of control messages above this size is split, because the core may take long for it.
const SPLIT_THRESHOLD_BYTES: usize = 8 << 10;

/// The handles and the state that the tasks of all links share.
pub(crate) struct LinkContext {
    pub(crate) local: Arc<LocalBroker>,
    pub(crate) tasks: Arc<Tasks>,
    pub(crate) core: CoreHandle,
    pub(crate) swarm: mpsc::Sender<SwarmCommand>,
    pub(crate) access: Arc<Access>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) renewals: Arc<Renewals>,
    pub(crate) records: RecordVerifier,
    pub(crate) refusals: Arc<Refusals>,
    pub(crate) health: Arc<HealthTracker>,
    pub(crate) status: Arc<StatusReporter>,
    pub(crate) sites: Arc<Sites>,
    pub(crate) steering: Arc<Steering>,
    pub(crate) lost_at_shutdown: Arc<AtomicU64>,
    /// The number of links to core brokers.
    pub(crate) core_links: AtomicUsize,
    /// The number of those that did not count against `max_links` at the last decision.
    pub(crate) uncounted_links: AtomicUsize,
}

impl LinkContext {
    /// Whether the broker has reached `max_links`.
    fn is_full(&self) -> bool {
        let all = self.core_links.load(Ordering::Relaxed);
        let uncounted = self.uncounted_links.load(Ordering::Relaxed);
        link_limits(&self.local).is_some_and(|limits| all >= limits.max + uncounted)
    }

    async fn gate_for(&self, leaf: PeerId, invitation: Option<&Invitation>) -> LeafGate {
        let gate = LeafGate::new(self.access.clone(), self.local.limits.clone(), leaf.to_string(), invitation);
        let has_been_hub = |answer| ControlInput::HasBeenHub { broker: id_of(&leaf), answer };
        let is_former_hub =
            invitation.is_some_and(Invitation::is_for_hub) && self.core.query(has_been_hub).await == Some(true);
        gate.with_roles(is_former_hub, self.local.controls_sites())
    }
}

/// The reason why one of a link's tasks has ended.
enum TaskEnd {
    /// This broker has closed the link, and everything is written.
    Drained,
    /// The neighbour has closed the data stream.
    EventsEnded,
    /// The neighbour has closed the link gracefully.
    Goodbye(Goodbye),
    /// The connection has failed.
    Broken(String),
    /// The neighbour has sent an invalid frame.
    Unreadable(WireError),
    /// The neighbour has forwarded a record with an invalid signature.
    Forged(String),
    /// The heartbeat timeout has expired.
    Silent,
}

/// Runs a link from the end of its handshake until it closes. `target` is present if this broker dialled.
pub(crate) async fn run(context: Arc<LinkContext>, mut established: Established, target: Option<DialTarget>) {
    let activity = established.activity();
    let neighbour = established.neighbour();
    let Established { peer, hello, round_trip, features, control, data, connection, .. } = established;
    let invitation = hello.invitation;
    let dialled = target.is_some();
    let is_demanded = !dialled && !hello.spare;
    context.admission.queue_revocation_exchange(peer);
    let config = &context.local.config;
    let presented = context.admission.verified(&peer, invitation.as_ref());
    let gate = if neighbour.role == Role::Leaf { Some(context.gate_for(peer, presented.as_ref()).await) } else { None };
    let keep_alive = config.keep_alive_with(neighbour.role, hello.keep_alive_ms);
    let is_core = neighbour.role == Role::Core;
    let bound = context.admission.bound_update(&peer, invitation.as_ref()).filter(|_| is_core);
    let (renewals, received_renewals) = mpsc::channel(renewal::CAPACITY);
    let (site_frames, received_site_frames) = mpsc::channel(site_control::CAPACITY);
    let link = Arc::new(Link {
        id: context.local.next_link(),
        neighbour,
        software: hello.software.to_string(),
        dialled,
        liveness: Liveness::new(keep_alive, round_trip, activity),
        control: ControlQueue::new(config.link_control_bytes),
        events: EventQueue::new(config.full_link, config.link_queue_events, config.link_queue_bytes),
        window: Window::default().into(),
        compression: CompressionState::new(context.local.settings.compression().negotiate(features)),
        gate,
        renewals,
        site_frames,
        can_hub_store: watch::Sender::new(true),
        counts: Counts::default(),
        batch_sizer: BatchSizer::default(),
        goodbye: OnceLock::new(),
    });
    let _tracked = context.health.track_link(&link);
    let span = tracing::info_span!("link", id = link.id.0, neighbour = link.neighbour_name());
    async {
        if let Some(bound) = bound {
            let _ = context.core.control.send(ControlInput::Bound(bound)).await;
        }
        if context.core.control.send(ControlInput::LinkUp(Arc::clone(&link))).await.is_err() {
            return;
        }
        let role = link.neighbour.role;
        let neighbour = link.neighbour.broker;
        if role == Role::Leaf {
            roster::admitted(&context.core, link.id, presented.as_ref()).await;
        }
        let report_round_trip = |took| context.core.control.send(ControlInput::RoundTrip { neighbour, took });
        let _ = report_round_trip(round_trip).await;
        let core_links = usize::from(role == Role::Core);
        context.core_links.fetch_add(core_links, Ordering::Relaxed);
        if role != Role::Leaf {
            // The swarm task outlives this one.
            let _ = context.swarm.send(SwarmCommand::LinkUp { peer, target, is_demanded }).await;
        }
        tracing::info!(%peer, dialled, "{} up", link_kind(role));
        let up = Instant::now();
        let is_open = context.tasks.open_links.token();
        let (mut loss, reason) = tokio::select! {
            ended = serve(&context, &link, control, data) => ended,
            never = link.measure_round_trips(Pinger::new(connection), report_round_trip) => match never {},
            never = renewal::serve(&context, &link, peer, received_renewals, presented.clone()) => match never {},
            never = site_control::serve(&context, &link, features, presented.as_ref(), received_site_frames) => match never {},
            never = storage::serve(&context, &link, peer, features) => match never {},
            () = shutdown_deadline(&context) => (LinkLoss::Stable, "the shutdown timeout has expired".into()),
        };
        report_backlog(&context, &link, &reason);
        drop(is_open);
        if role == Role::Parent && link.goodbye.get() == Some(&renewal::goodbye()) {
            loss = LinkLoss::Renewed;
        } else if loss == LinkLoss::Stable && up.elapsed() < MIN_STABLE_TIME {
            loss = LinkLoss::Brief;
        }
        if loss == LinkLoss::IdentityConflict {
            context.health.on_identity_in_use();
        }
        if is_failure(link.goodbye.get(), role) && !link.has_just_woken() {
            context.health.record_link_failure(&link, &reason);
        }
        context.core_links.fetch_sub(core_links, Ordering::Relaxed);
        tracing::info!(%peer, reason, "{} down", link_kind(role));
        let _ = context.core.traffic.send(Traffic::LinkEnded(link.id)).await;
        // A leaf broker is never dialled. It reconnects by itself.
        if role != Role::Leaf {
            let _ = context.swarm.send(SwarmCommand::LinkDown { peer, reason, loss }).await;
        }
    }
    .instrument(span)
    .await;
}

async fn shutdown_deadline(context: &Arc<LinkContext>) {
    let elapsed = context.tasks.stopping_since().await.elapsed();
    let remaining = context.local.settings.shutdown_timeout().saturating_sub(elapsed);
    tokio::time::sleep(remaining).await; // sleep: the deadline for draining
}

/// Reports the events that a link which has ended may have lost. Queued ones are rerouted, except at a shutdown.
fn report_backlog(context: &Arc<LinkContext>, link: &Link, reason: &str) {
    let end = if link.neighbour.role == Role::Core { &context.tasks.closing } else { &context.tasks.stopping };
    if !end.is_cancelled() {
        if link.may_lose_events() && !link.is_to_stopped_leaf() {
            context.health.record_lost_link(link, reason);
        }
    } else if link.has_backlog() {
        let unsent = link.events.take_unsent();
        let volatile = unsent.iter().filter(|frame| Lane::of(frame) == Lane::Reliable || !is_recoverable(frame));
        let lost = volatile.filter(|frame| event_of(&frame.event, &context.local.limits).is_some()).count() as u64;
        context.lost_at_shutdown.fetch_add(lost, Ordering::Relaxed);
        tracing::warn!(
            unsent_events = lost,
            reason,
            "the broker is stopping with a backlog on this link, so best-effort and reliable events that are unsent or \
             in transit are lost; raise `shutdown_timeout` or publish durable events"
        );
    }
}

/// Whether the end of a link counts towards flapping. Links that the brokers give up while they arrange the mesh do
/// not.
fn is_failure(goodbye: Option<&Goodbye>, neighbour: Role) -> bool {
    match goodbye {
        None | Some(Goodbye::Silent | Goodbye::TooSlow | Goodbye::Unreadable(_)) => true,
        // A leaf may be embedded in a program that runs briefly and often.
        Some(Goodbye::ShuttingDown) => neighbour != Role::Leaf,
        Some(Goodbye::Closed(reason)) => matches!(reason, CloseReason::Violation(_) | CloseReason::OldIncarnation),
        Some(Goodbye::Other(_)) => false,
    }
}

/// The term for a link in the log, by the neighbour's role.
fn link_kind(neighbour: Role) -> &'static str {
    match neighbour {
        Role::Core => "link",
        Role::Leaf => "leaf link",
        Role::Parent => "uplink",
    }
}

/// Runs the four tasks of a link, and returns how and why it ended.
async fn serve(
    context: &Arc<LinkContext>,
    link: &Arc<Link>,
    control: FramedStream,
    data: FramedStream,
) -> (LinkLoss, String) {
    let (control, control_writer) = control.for_link(link).split();
    let (data, data_writer) = data.for_link(link).split();
    let mut readers = JoinSet::new();
    let mut writers = JoinSet::new();
    readers.spawn(read_control(Arc::clone(context), Arc::clone(link), control).in_current_span());
    let closing = CancellationToken::new();
    readers.spawn(read_events(Arc::clone(context), Arc::clone(link), data, closing.clone()).in_current_span());
    writers.spawn(write_control(Arc::clone(link), control_writer).in_current_span());
    writers.spawn(write_events(Arc::clone(link), data_writer).in_current_span());
    let first = tokio::select! {
        Some(end) = readers.join_next() => end,
        Some(end) = writers.join_next() => end,
        () = link.silence() => Ok(TaskEnd::Silent),
    };
    closing.cancel();
    let first = first.unwrap_or_else(|error| TaskEnd::Broken(format!("a task failed: {error}")));
    let ended = match first {
        TaskEnd::Drained => {
            // The other writer is still draining, and the neighbour's last frames are still read.
            drain(context, &mut writers, &mut readers, link).await;
            (LinkLoss::Stable, "closed by this broker".into())
        }
        TaskEnd::EventsEnded => {
            let goodbye = drain(context, &mut readers, &mut writers, link).await;
            goodbye
                .as_ref()
                .map_or((LinkLoss::Stable, "the neighbour closed the data stream".into()), closed_by_neighbour)
        }
        TaskEnd::Goodbye(goodbye) => {
            drain(context, &mut readers, &mut writers, link).await;
            closed_by_neighbour(&goodbye)
        }
        TaskEnd::Broken(reason) => (LinkLoss::Stable, reason),
        TaskEnd::Unreadable(error) => {
            close_for_violation(
                context,
                link,
                Goodbye::Unreadable(ShortText::clip(error.to_string())),
                error.to_string(),
            );
            drain(context, &mut writers, &mut readers, link).await;
            (LinkLoss::Stable, error.to_string())
        }
        TaskEnd::Forged(reason) => {
            close_for_violation(context, link, Goodbye::Closed(CloseReason::Violation(reason.clone())), reason.clone());
            drain(context, &mut writers, &mut readers, link).await;
            (LinkLoss::Stable, reason)
        }
        TaskEnd::Silent => {
            link.close(Goodbye::Silent);
            (LinkLoss::Silent, "heartbeat timeout: no data for three keep_alive intervals".into())
        }
    };
    readers.shutdown().await;
    writers.shutdown().await;
    ended
}

/// Closes a link because the neighbour has sent an invalid message.
fn close_for_violation(context: &Arc<LinkContext>, link: &Link, goodbye: Goodbye, reason: String) {
    let peer_id = link.neighbour.peer_id.to_string();
    tracing::warn!(%peer_id, reason, "closing the link: the neighbour sent an invalid message");
    context.refusals.record(peer_id, reason);
    link.close(goodbye);
}

/// Waits until both directions end, so that queued frames are written and the neighbour's last ones are read. It gives
/// up after [`DRAIN_TIMEOUT`], unless the broker is stopping and a backlog remains. Returns the neighbour's goodbye.
async fn drain(
    context: &Arc<LinkContext>,
    first: &mut JoinSet<TaskEnd>,
    second: &mut JoinSet<TaskEnd>,
    link: &Link,
) -> Option<Goodbye> {
    let is_stopping = context.tasks.stopping.is_cancelled();
    link.send_goodbye(match is_stopping {
        true => Goodbye::ShuttingDown,
        false => Goodbye::Other(ShortText::clip("closed by the other side")),
    });
    let mut goodbye = None;
    let both = async {
        for tasks in [first, second] {
            while let Some(end) = tasks.join_next().await {
                if let Ok(TaskEnd::Goodbye(words)) = end {
                    goodbye = Some(words);
                }
            }
        }
    };
    let timeout = async {
        loop {
            tokio::time::sleep(DRAIN_TIMEOUT + 2 * link.liveness.round_trip()).await; // sleep: the time for draining
            if !is_stopping || !link.has_backlog() {
                break;
            }
        }
    };
    tokio::select! {
        () = both => {}
        () = timeout => tracing::debug!("timed out draining the link"),
        () = link.silence(), if is_stopping => tracing::debug!("the link died while it drained"),
    }
    goodbye
}

fn closed_by_neighbour(goodbye: &Goodbye) -> (LinkLoss, String) {
    let is_shut_out = matches!(goodbye, Goodbye::Closed(CloseReason::OldIncarnation));
    let loss = if is_shut_out { LinkLoss::IdentityConflict } else { LinkLoss::Stable };
    (loss, format!("closed by the neighbour: {goodbye}"))
}

/// Splits a large batch into single messages, so that the core can handle events between them.
fn split_large_batch(message: Message, size: usize) -> Vec<Message> {
    match message {
        Message::Routed(ControlBatch(batch)) if size > SPLIT_THRESHOLD_BYTES => {
            batch.into_iter().map(|message| Message::Routed(ControlBatch(vec![message]))).collect()
        }
        message => vec![message],
    }
}

async fn read_control<R: AsyncRead + Unpin>(
    context: Arc<LinkContext>,
    link: Arc<Link>,
    mut frames: FramedReader<R>,
) -> TaskEnd {
    loop {
        let frame = match frames.next().await {
            Ok(Some(frame)) => frame,
            Ok(None) => return TaskEnd::Broken("the neighbour closed the stream unexpectedly".into()),
            Err(error) => return failed(error),
        };
        link.liveness.on_control_frame();
        add(&link.counts.control_bytes_received, frame.size() as u64);
        match ControlFrame::decode(&frame) {
            Ok(ControlFrame::Message(message)) => {
                add(&link.counts.control_received, 1);
                tracing::trace!(?message, "control");
                let verdict = context.records.verify_record(&message);
                if verdict != RecordCheck::Accepted {
                    context.refusals.count_records(1);
                }
                let inputs: Vec<ControlInput> = match verdict {
                    RecordCheck::Accepted => {
                        let bound = context.records.bound_update(&message).map(ControlInput::Bound);
                        let messages = split_large_batch(message, frame.size()).into_iter();
                        let messages = messages.map(|message| ControlInput::Message { link: link.id, message });
                        bound.into_iter().chain(messages).collect()
                    }
                    RecordCheck::Outsider(broker) => vec![ControlInput::Outsider(broker)],
                    RecordCheck::Unverified(reason) => {
                        context.refusals.record(link.neighbour.peer_id.to_string(), reason.into());
                        continue;
                    }
                    RecordCheck::Forged(reason) => return TaskEnd::Forged(reason),
                };
                for input in inputs {
                    if context.core.control.send(input).await.is_err() {
                        return TaskEnd::Drained;
                    }
                }
            }
            Ok(ControlFrame::KeepAlive) => {}
            Ok(ControlFrame::Goodbye(goodbye)) => {
                link.goodbye.get_or_init(|| goodbye.clone());
                link.confirm_all();
                return TaskEnd::Goodbye(goodbye);
            }
            Ok(ControlFrame::Hello(_) | ControlFrame::HelloAck(_) | ControlFrame::HelloRefused(_)) => {
                return TaskEnd::Broken("the neighbour repeated its handshake".into());
            }
            Err(error) => return TaskEnd::Unreadable(error),
        }
    }
}

/// A leaf's rate applies until the link is `closing`. Little time is left then, and the leaf relies on the arrival of what
/// it has written.
async fn read_events<R: AsyncRead + Unpin>(
    context: Arc<LinkContext>,
    link: Arc<Link>,
    mut frames: FramedReader<R>,
    closing: CancellationToken,
) -> TaskEnd {
    let permits = Arc::new(Semaphore::new(MAX_PENDING_BATCHES));
    loop {
        let mut next = match frames.next().await {
            Ok(Some(frame)) => Some(frame),
            // The reason arrives on the control stream.
            Ok(None) => return TaskEnd::EventsEnded,
            Err(error) => return failed(error),
        };
        let (limit, max_bytes) = link.batch_sizer.get(&context.local.config);
        let limit = link.gate.as_ref().map_or(limit, |gate| gate.batch(limit));
        let mut batch = new_batch(frames.buffered(), limit);
        let mut bytes = 0;
        let mut end = None;
        while let Some(frame) = next.take() {
            bytes += frame.size() as u64;
            match DataFrame::decode(frame) {
                Ok(DataFrame::Event(event)) => batch.push(event),
                Ok(DataFrame::Hello(_)) => {
                    end = Some(TaskEnd::Broken("the neighbour repeated its data handshake".into()))
                }
                Err(error) => end = Some(TaskEnd::Unreadable(error)),
            }
            if end.is_none() {
                let frames = frames.buffered();
                let room = limit - batch.len();
                let before = frames.pending();
                batch.extend(std::iter::from_fn(|| frames.next_event()).take(room));
                bytes += (before - frames.pending()) as u64;
            }
            if batch.len() < limit && bytes < max_bytes as u64 && end.is_none() {
                match frames.next_ready() {
                    Ok(frame) => next = frame,
                    Err(error) => end = Some(failed(error)),
                }
            }
        }
        add(&link.counts.events_received, batch.iter().filter(|it| !is_housekeeping(&it.event)).count() as u64);
        add(&link.counts.event_bytes_received, bytes);
        let paused_until = link.gate.as_ref().and_then(|gate| gate.filter_inbound(&mut batch, link.id.0));
        let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { return TaskEnd::Drained };
        if context.core.traffic.send(Traffic::Events { link: link.id, frames: batch, permit }).await.is_err() {
            return TaskEnd::Drained;
        }
        if let Some(end) = end {
            return end;
        }
        if let Some(until) = paused_until {
            closing.run_until_cancelled(tokio::time::sleep_until(until)).await; // sleep: enforces the leaf's rate
        }
    }
}

async fn write_control<W: AsyncWrite + Unpin>(link: Arc<Link>, mut writer: W) -> TaskEnd {
    let mut heartbeat = BytesMut::new();
    if let Err(error) = ControlFrame::KeepAlive.encode(&mut heartbeat) {
        return TaskEnd::Broken(error.to_string());
    }
    let mut sent_at = Instant::now();
    loop {
        // Any control message also serves as a heartbeat.
        let bytes = match tokio::time::timeout_at(link.heartbeat_due(sent_at), link.control.take()).await {
            Ok(Some(bytes)) => bytes,
            Ok(None) => break,
            Err(_) if link.heartbeat_due(sent_at) > Instant::now() => continue,
            Err(_) => heartbeat.clone(),
        };
        sent_at = Instant::now();
        if let Err(error) = write(&mut writer, &bytes).await {
            return TaskEnd::Broken(error.to_string());
        }
        add(&link.counts.control_bytes_sent, bytes.len() as u64);
    }
    finish(writer).await
}

async fn finish<W: AsyncWrite + Unpin>(mut writer: W) -> TaskEnd {
    match writer.shutdown().await {
        Ok(()) => TaskEnd::Drained,
        Err(error) => TaskEnd::Broken(error.to_string()),
    }
}

fn failed(error: ReadError) -> TaskEnd {
    match error {
        ReadError::Wire(error) => TaskEnd::Unreadable(error),
        ReadError::Io(_) | ReadError::Truncated => TaskEnd::Broken(error.to_string()),
    }
}
