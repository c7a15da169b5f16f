//! The packet loop of an established connection.

use super::delivery::Aliases;
use super::feed::Feed;
use super::holding::{self, Holding};
use super::incoming::Incoming;
use super::outgoing::Outgoing;
use super::packet::{Disconnect, Malformed, Packet, Reason};
use super::service::Service;
use super::session::Session;
use super::stored::ClientEntry;
use super::subscribe::Outcome;
use super::subscription::Subscriptions;
use super::system::SystemFeed;
use super::will::Will;
use super::wire::Wire;
use crate::access::{Caller, ended_by_rules};
use crate::devices::Device;
use enroute_client_core::{ClientError, SessionEvent};
use enroute_types::{QUEUED_MESSAGES, Refusal};
use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Maximum SUBSCRIBE and UNSUBSCRIBE packets awaiting their acknowledgement.
const MAX_PENDING_SUBSCRIBES: usize = 64;
/// Maximum events that are delivered before the connection's other work gets a turn.
const MAX_EVENTS_PER_TURN: usize = 4_096;
/// The time that a client gets for its last messages, once its queue at the broker has lost one and is empty.
const CLOSING_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout used when keep-alive is disabled.
const NO_TIMEOUT: Duration = Duration::from_secs(365 * 86_400);

/// A connected client.
pub(super) struct Connection {
    /// The client's name in the broker's status and in logs.
    pub(super) software: String,
    pub(super) owner: ClientEntry,
    pub(super) will: Option<Box<Will>>,
    pub(super) wire: Wire,
    pub(super) service: Arc<Service>,
    pub(super) device: Device,
    pub(super) caller: Caller,
    /// The claim on the client id, and the session's state.
    pub(super) session: Arc<Session>,
    /// Whether the subscriptions and unacknowledged messages are in the stored session.
    pub(super) is_stored: bool,
    /// Whether the client has asked to discard any earlier session.
    pub(super) is_clean_start: bool,
    /// Whether the session may lack subscriptions that the client believes it to have.
    pub(super) is_incomplete: bool,
    /// Whether the gateway's broker is the session's home.
    pub(super) is_at_home: bool,
    pub(super) subscriptions: Subscriptions,
    /// The queues of which the stored session is a member, by topic filter.
    pub(super) shares: HashMap<String, String>,
    pub(super) feed: Feed,
    pub(super) system: SystemFeed,
    pub(super) incoming: Incoming,
    pub(super) outgoing: Outgoing,
    pub(super) holding: Holding,
    pub(super) aliases: Aliases,
    /// SUBSCRIBE and UNSUBSCRIBE requests that the broker has not answered yet.
    pub(super) pending: FuturesUnordered<BoxFuture<'static, Outcome>>,
    /// The time at which the latest of these requests arrived.
    pub(super) last_request: Instant,
    /// The time at which the client was last heard.
    pub(super) last_read: Instant,
    /// One and a half times the keep-alive interval, if there is one.
    pub(super) idle_timeout: Option<Duration>,
    /// The time of CONNECT, and an upper bound on the queued events from before it.
    pub(super) since: Instant,
    pub(super) offline_backlog: u64,
    /// The time since which events may have waited for this client, until none is left.
    pub(super) held_up_since: Option<Instant>,
    /// Set if the client's queue has dropped a message with QoS 1 or 2, which MQTT can report only by disconnecting.
    pub(super) closes_by: Option<Instant>,
}

/// The reason why a connection ended.
#[derive(Debug)]
pub(super) enum CloseReason {
    /// The client sent DISCONNECT.
    Disconnected(Disconnect),
    Lost(std::io::Error),
    Violation(Malformed),
    /// Another connection claims the same client id, and waits for the session.
    TakenOver {
        is_clean: bool,
    },
    /// The stored session can no longer be used, for example because its home is unreachable.
    SessionLost(ClientError),
    Stopping,
}

impl From<Malformed> for CloseReason {
    fn from(malformed: Malformed) -> CloseReason {
        CloseReason::Violation(malformed)
    }
}

/// Converts an interruption of the stored session.
impl From<SessionEvent> for CloseReason {
    fn from(event: SessionEvent) -> CloseReason {
        match event {
            SessionEvent::TakenOver { is_clean } => CloseReason::TakenOver { is_clean },
            SessionEvent::Ended(error) => CloseReason::SessionLost(error),
            SessionEvent::Message(_) => CloseReason::Stopping,
        }
    }
}

impl Connection {
    /// Exchanges packets until the connection ends.
    pub(super) async fn run(&mut self) -> CloseReason {
        let Err(reason) = self.exchange().await;
        // A client that reconnects at once may have sent DISCONNECT here, which discards its will.
        if matches!(reason, CloseReason::TakenOver { .. } | CloseReason::Stopping) {
            self.wire.stop_waiting();
            let _ = self.wire.transfer(true).now_or_never();
            if let Err(CloseReason::Disconnected(disconnect)) = Box::pin(self.process_packets()).await {
                return CloseReason::Disconnected(disconnect);
            }
        }
        reason
    }

    async fn exchange(&mut self) -> Result<std::convert::Infallible, CloseReason> {
        // Checking the gateway's own token would take a lock that all connections share.
        let (stopping, revoked) = (self.service.app.stopping().child_token(), self.caller.revoked().clone());
        let idle_timeout = self.idle_timeout.unwrap_or(NO_TIMEOUT);
        let mut silence = std::pin::pin!(sleep_until(self.last_read + idle_timeout));
        loop {
            // These are checked first, because the branches below are biased towards traffic.
            if revoked.is_cancelled() {
                return Err(Malformed::new(Reason::NotAuthorized, self.caller.revocation()).into());
            }
            if stopping.is_cancelled() {
                return Err(CloseReason::Stopping);
            }
            if let Some(interruption) = self.session.interrupted().now_or_never() {
                return Err(interruption.into());
            }
            self.process_ready().await?;
            if self.closes_by.is_some_and(|deadline| self.has_delivered_all() || deadline <= Instant::now()) {
                let detail = "the client is too slow, and has lost a message with QoS 1 or 2";
                tracing::warn!(client = self.software, "disconnecting an MQTT client: {detail}");
                return Err(Malformed::new(Reason::QuotaExceeded, detail).into());
            }
            let reads = self.can_read();
            let sends = self.has_room();
            let client = self.feed.client.clone();
            let is_wire_full = self.wire.is_full();
            let may_wait_for_memory = !sends && !is_wire_full && self.outgoing.has_room();
            let is_held_up = (!reads || self.wire.awaits_turn()) && !self.wire.is_backlogged();
            self.holding.update(self.wire.buffered() + self.outgoing.bytes(), self.wire.traffic(), is_held_up);
            tokio::select! {
                biased;
                is_read = self.wire.transfer(reads) => if is_read.map_err(CloseReason::Lost)? {
                    self.last_read = Instant::now();
                },
                answer = self.incoming.progress() => if let Some(answer) = answer? {
                    self.put(answer);
                },
                release = self.outgoing.written() => self.on_written(release)?,
                Some(outcome) = self.pending.next(), if !self.pending.is_empty() => self.on_outcome(outcome)?,
                publish = self.system.next(&self.service.app, &self.caller), if !is_wire_full => self.send(publish),
                // Other connections do not announce that they have freed memory.
                () = holding::next_check(), if may_wait_for_memory => {}
                arrival = self.feed.next(), if sends => self.deliver(arrival?),
                () = &mut silence => {
                    // The client is not silent if the gateway has stopped reading because it waits for the broker.
                    if is_held_up {
                        self.last_read = Instant::now();
                    }
                    if self.last_read + idle_timeout <= Instant::now() {
                        return Err(Malformed::new(Reason::KeepAliveTimeout, "keep-alive timeout").into());
                    }
                    silence.as_mut().reset(self.last_read + idle_timeout);
                }
                () = self.holding.stalled() => {
                    let detail = "the client has stalled, and the broker is near its memory_limit";
                    tracing::warn!(client = self.software, "disconnecting an MQTT client: {detail}");
                    return Err(Malformed::new(Reason::QuotaExceeded, detail).into());
                }
                () = until(self.closes_by) => {}
                error = ended_by_rules(client) => match error {
                    ClientError::Refused(Refusal::Limit { what, .. }) if what == QUEUED_MESSAGES => {
                        self.closes_by = Some(Instant::now() + CLOSING_TIMEOUT);
                        self.held_up_since.get_or_insert_with(Instant::now);
                    }
                    error => return Err(Malformed::new(Reason::NotAuthorized, error).into()),
                },
                interruption = self.session.interrupted() => return Err(interruption.into()),
                () = revoked.cancelled() => {}
                () = stopping.cancelled() => {}
            }
        }
    }

    /// Processes the packets, receipts and events that are already available.
    async fn process_ready(&mut self) -> Result<(), CloseReason> {
        loop {
            self.process_packets().await?;
            let was_paused = !self.can_read();
            while let Some(answer) = self.incoming.acknowledgement().now_or_never() {
                self.put(answer?);
            }
            while let Some(Some(outcome)) = self.pending.next().now_or_never() {
                self.on_outcome(outcome)?;
            }
            // Packets that were left in the buffer would otherwise wait for the next read.
            if !was_paused || !self.can_read() {
                break;
            }
        }
        while let Some(release) = self.outgoing.written().now_or_never() {
            self.on_written(release)?;
        }
        self.send_queued();
        for _ in 0..MAX_EVENTS_PER_TURN {
            if !self.has_room() {
                self.held_up_since.get_or_insert_with(Instant::now);
                break;
            }
            let Some(arrival) = self.feed.try_next() else {
                self.held_up_since = None;
                break;
            };
            self.deliver(arrival?);
        }
        self.outgoing.flush();
        self.device.update_counts(self.outgoing.in_flight());
        Ok(())
    }

    async fn process_packets(&mut self) -> Result<(), CloseReason> {
        while self.can_read() {
            let is_publish = self.wire.is_at_publish();
            let packet = self.wire.take();
            if is_publish && let Err(malformed) = &packet {
                self.service.refusals.add_blocking(&self.software, "", &malformed.detail);
            }
            let Some(packet) = packet? else { break };
            self.on_packet(packet).await?;
        }
        Ok(())
    }

    /// Returns whether more packets may be read. Not reading applies backpressure to the client.
    fn can_read(&self) -> bool {
        !self.wire.is_backlogged() && !self.incoming.is_full() && self.pending.len() < MAX_PENDING_SUBSCRIBES
    }

    /// Returns whether no event waits, and the client has acknowledged all messages.
    fn has_delivered_all(&self) -> bool {
        self.held_up_since.is_none() && self.outgoing.is_drained() && self.outgoing.in_flight() == 0
    }

    fn has_room(&self) -> bool {
        !self.wire.is_full() && self.outgoing.has_room() && !self.waits_for_memory()
    }

    fn waits_for_memory(&self) -> bool {
        self.outgoing.can_leave_rest_queued()
            && self.holding.shrunk_window().is_some_and(|window| self.outgoing.bytes() >= window)
    }

    async fn on_packet(&mut self, packet: Packet) -> Result<(), CloseReason> {
        match packet {
            Packet::Publish(mut publish) => {
                self.device.count_received(publish.payload.len());
                if !self.pending.is_empty() {
                    Box::pin(self.await_recent()).await?;
                }
                self.incoming.publish(&mut publish, self.wire.lease.take()).await?;
            }
            Packet::PublishAck(ack) => self.outgoing.on_acknowledged(ack.packet_id),
            Packet::PublishReceived(ack) if ack.reason_code as u8 >= 0x80 => {
                self.outgoing.on_acknowledged(ack.packet_id);
            }
            Packet::PublishReceived(ack) => {
                if let Some(release) = self.outgoing.on_received(ack.packet_id) {
                    self.put(release);
                }
            }
            Packet::PublishRelease(ack) => self.incoming.release(ack.packet_id),
            Packet::PublishComplete(ack) => self.outgoing.on_acknowledged(ack.packet_id),
            // These futures are boxed, because every connection would otherwise reserve their size.
            Packet::Subscribe(subscribe) => Box::pin(self.subscribe(subscribe)).await?,
            Packet::Unsubscribe(unsubscribe) => Box::pin(self.unsubscribe(unsubscribe)).await?,
            Packet::PingRequest => self.put(Packet::PingResponse),
            Packet::Disconnect(disconnect) => {
                if self.owner.expiry == 0 && disconnect.session_expiry_interval_secs.is_some_and(|expiry| expiry > 0) {
                    let detail = "DISCONNECT cannot set a session expiry if CONNECT had none";
                    return Err(Malformed::new(Reason::ProtocolError, detail).into());
                }
                // An error must not turn a normal disconnect into one that publishes the will.
                let _ = Box::pin(self.await_recent()).await;
                return Err(CloseReason::Disconnected(disconnect));
            }
            _ => return Err(Malformed::new(Reason::ProtocolError, "unexpected packet type").into()),
        }
        Ok(())
    }

    fn on_written(&mut self, release: Result<Option<Packet>, ClientError>) -> Result<(), CloseReason> {
        if let Some(release) = release.map_err(|error| Malformed::new(Reason::ServerBusy, error))? {
            self.put(release);
        }
        Ok(())
    }

    /// Queues a control packet. One that exceeds the client's maximum packet size is dropped.
    pub(super) fn put(&mut self, packet: Packet) {
        if let Err(error) = self.wire.put(packet) {
            tracing::debug!(caller = %self.caller, ?error, "a packet exceeds the client's maximum packet size");
        }
    }
}

/// Waits for a deadline, if there is one. The timer is boxed, because every connection would otherwise reserve its size.
async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => Box::pin(sleep_until(deadline)).await,
        None => std::future::pending().await,
    }
}
