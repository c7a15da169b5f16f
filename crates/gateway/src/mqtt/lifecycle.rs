//! The lifecycle of a connection: CONNECT, authentication, session takeover, the will and session expiry.

use super::connection::{Aliases, CloseReason, Connection};
use super::incoming::{Incoming, MAX_INBOUND_ALIASES, RECEIVE_MAXIMUM};
use super::packet::{
    Connect, ConnectAck, ConnectAckReason, Disconnect, MAX_PACKET_BYTES, Malformed, Packet, Publish, Reason,
    will_to_publish,
};
use super::registry::{Claim, Key};
use super::service::Service;
use super::session::Session;
use super::subscribe::place;
use super::wire::Wire;
use crate::access::{Caller, Peer};
use crate::auth::{Denied, Login};
use crate::devices::Device;
use enroute_filter::Filter;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};

/// Time limits for receiving CONNECT, and for flushing the last packets on close.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum session expiry interval in seconds. It equals the broker's default retention.
const MAX_SESSION_EXPIRY: u32 = 7 * 86_400;

/// The CONNECT settings that take effect after the connection ends.
struct Teardown {
    will: Option<Publish>,
    will_delay: u32,
    /// The session expiry interval in seconds.
    expiry: u32,
}

/// Serves one client.
pub(super) async fn serve(service: Arc<Service>, mut wire: Wire, address: Peer) {
    let connect = match timeout(CONNECT_TIMEOUT, read_connect(&mut wire)).await {
        Ok(Ok(connect)) => connect,
        Ok(Err(malformed)) => {
            tracing::debug!(%address, %malformed, "refused an MQTT connection: invalid CONNECT");
            return refuse(wire, malformed.refusal, &malformed.detail).await;
        }
        Err(_) => return,
    };
    wire.codec.limit_output(connect.max_packet_size.map_or(0, |limit| limit.get()));
    if connect.auth_method.is_some() {
        return refuse(wire, ConnectAckReason::BadAuthenticationMethod, "enhanced authentication is not supported")
            .await;
    }
    let id = if connect.client_id.is_empty() {
        format!("{:016x}", rand::random::<u64>())
    } else {
        connect.client_id.to_string()
    };
    let login = Login {
        client_id: &id,
        user: connect.username.as_deref(),
        password: connect.password.as_deref(),
        version: if wire.codec.is_5() { 5 } else { 4 },
        keep_alive: connect.keep_alive,
        is_persistent: connect.session_expiry_interval_secs > 0,
    };
    let device = match service.app.devices().admit(&service.policy, &address, login).await {
        Ok(device) => device,
        Err(denied) => {
            let reason = match denied {
                Denied::BadCredentials(_) => ConnectAckReason::BadUserNameOrPassword,
                Denied::NotAuthorized(_) => ConnectAckReason::NotAuthorized,
                Denied::BadClientId(_) => ConnectAckReason::ClientIdentifierNotValid,
                Denied::Busy(_) => ConnectAckReason::ServerBusy,
            };
            return refuse(wire, reason, denied.detail()).await;
        }
    };
    let key: Key = (device.caller().name().map(str::to_owned), device.client_id().to_owned());
    let Some(claim) = service.sessions.claim(key).await else {
        return refuse(wire, ConnectAckReason::QuotaExceeded, "too many sessions").await;
    };
    run_session(service, wire, *connect, device, claim).await;
}

/// Reads the first packet, which must be CONNECT.
async fn read_connect(wire: &mut Wire) -> Result<Box<Connect>, Malformed> {
    loop {
        match wire.take()? {
            Some(Packet::Connect(connect)) => return Ok(connect),
            Some(_) => return Err(Malformed::new(Reason::ProtocolError, "the first packet is not CONNECT")),
            None => drop(wire.transfer(true).await.map_err(|error| Malformed::new(Reason::UnspecifiedError, error))?),
        }
    }
}

async fn refuse(mut wire: Wire, reason: ConnectAckReason, detail: &str) {
    let plain = ConnectAck { reason_code: reason, ..ConnectAck::default() };
    if wire.put(ConnectAck { reason_string: Some(detail.into()), ..plain.clone() }.into()).is_err() {
        // The reason string exceeds the client's maximum packet size. If the bare CONNACK does too, just close.
        let _ = wire.put(plain.into());
    }
    let _ = timeout(CLOSE_TIMEOUT, wire.finish()).await;
}

/// Serves an authenticated client, and then keeps its session until it expires.
async fn run_session(service: Arc<Service>, wire: Wire, connect: Connect, device: Device, mut claim: Claim) {
    let caller = device.caller().clone();
    let (mut session, is_present) = match claim.take() {
        Some(session) if !connect.clean_start => (session, true),
        left => {
            if let Some(left) = left {
                end(&service, left, &caller).await;
            }
            (Session::default(), false)
        }
    };
    // The client reconnected within the will delay, which cancels the will.
    session.will = None;
    let mut teardown = Teardown {
        expiry: connect.session_expiry_interval_secs.min(MAX_SESSION_EXPIRY),
        will_delay: connect.last_will.as_ref().and_then(|will| will.will_delay_interval_sec).unwrap_or_default(),
        will: connect.last_will.clone().map(will_to_publish),
    };
    let mut connection = Connection {
        software: format!("mqtt{} {} {caller}", if wire.codec.is_5() { "5" } else { "3" }, claim.key().1),
        key: claim.key().clone(),
        is_persistent: teardown.expiry > 0,
        wire,
        service: Arc::clone(&service),
        caller: caller.clone(),
        device,
        system: super::system::SystemFeed::new(service.app.clone(), caller.clone()),
        incoming: Incoming::new(std::mem::take(&mut session.received)),
        session,
        aliases: Aliases::new(connect.topic_alias_max),
        pending: FuturesUnordered::new(),
        idle_timeout: (connect.keep_alive > 0).then(|| Duration::from_secs(connect.keep_alive.into()) * 3 / 2),
    };
    connection.resume().await;
    connection.send_connack(&connect, is_present, &teardown);
    drop(connect);
    let reason = connection.run(&claim).await;
    let session = connection.finish(reason, &mut teardown).await;
    suspend(&service, session, teardown, &caller, claim).await;
}

impl Connection {
    /// Restores the subscriptions of a resumed session at the broker.
    async fn resume(&mut self) {
        if self.session.client.is_none() && !self.session.subscriptions.is_empty() {
            self.session.client = self.service.client(&self.caller, &self.software).await.ok();
        }
        let patterns = self.session.subscriptions.iter().map(|(_, it)| (it.pattern.clone(), it.options.qos.value()));
        self.device.set_subscriptions(patterns.collect());
        let Some(client) = self.session.client.clone() else { return };
        let pending = self.session.subscriptions.iter_mut().map(|(number, subscription)| {
            // The user's rights may have been reloaded while the client was away.
            let selection = &mut subscription.selection;
            selection.filter =
                self.caller.authorize_filter(selection.requested.clone()).unwrap_or_else(|_| Filter::never());
            let (client, name) = (client.clone(), subscription.place());
            async move { (place(client, number, &subscription.selection.filter, name).await, subscription) }
        });
        for (attachment, subscription) in join_all(pending).await {
            match (attachment, &mut subscription.consumer) {
                (Ok(attachment), Some(consumer)) => consumer.attachment = attachment,
                (Ok(_), None) => {}
                (Err(error), _) => {
                    tracing::warn!(caller = %self.caller, %error, "cannot resume an MQTT subscription")
                }
            }
        }
    }

    /// Sends CONNACK and retransmits the unacknowledged messages.
    fn send_connack(&mut self, connect: &Connect, is_present: bool, teardown: &Teardown) {
        let is_other = teardown.expiry != connect.session_expiry_interval_secs;
        self.put(Packet::from(ConnectAck {
            session_present: is_present,
            session_expiry_interval_secs: is_other.then_some(teardown.expiry),
            receive_max: NonZeroU16::new(RECEIVE_MAXIMUM).unwrap_or(NonZeroU16::MAX),
            max_packet_size: Some(MAX_PACKET_BYTES as u32),
            assigned_client_id: connect.client_id.is_empty().then(|| self.key.1.as_str().into()),
            topic_alias_max: MAX_INBOUND_ALIASES,
            ..ConnectAck::default()
        }));
        for packet in self.session.outgoing.begin(connect.receive_max) {
            self.put(packet);
        }
    }

    /// Closes the connection, with DISCONNECT if the server ends it. Updates `teardown` and returns the session.
    async fn finish(mut self, reason: CloseReason, teardown: &mut Teardown) -> Session {
        let reason = match reason {
            CloseReason::Disconnected(Disconnect { reason_code, session_expiry_interval_secs, .. }) => {
                if reason_code == Reason::NormalDisconnection {
                    teardown.will = None;
                }
                if let Some(expiry) = session_expiry_interval_secs.filter(|_| teardown.expiry > 0) {
                    teardown.expiry = expiry.min(MAX_SESSION_EXPIRY);
                }
                None
            }
            CloseReason::Lost(error) => {
                tracing::debug!(caller = %self.caller, %error, "lost an MQTT connection");
                None
            }
            CloseReason::Violation(malformed) => {
                if malformed.reason == Reason::NotAuthorized {
                    self.session.discard_retained();
                }
                tracing::debug!(caller = %self.caller, %malformed, "disconnecting an MQTT client");
                Some((malformed.reason, Some(malformed.detail.into())))
            }
            CloseReason::TakenOver => Some((Reason::SessionTakenOver, None)),
            CloseReason::Stopping => {
                teardown.will = None;
                Some((Reason::ServerShuttingDown, None))
            }
        };
        if let Some((reason, reason_string)) = reason {
            self.put(Packet::Disconnect(Disconnect { reason_string, ..Disconnect::new(reason) }));
        }
        let mut wire = self.wire;
        // The timeout covers a client that has stopped reading.
        let goodbye = async move { drop(timeout(CLOSE_TIMEOUT, wire.finish()).await) };
        if self.service.app.stopping().is_cancelled() {
            goodbye.await;
        } else {
            // The client may have reconnected already, and must not wait for its old connection to close.
            tokio::spawn(goodbye);
        }
        self.session.received = self.incoming.received;
        self.session
    }
}

/// Keeps a disconnected session until the client returns or it expires, and publishes the will after its delay.
async fn suspend(service: &Service, mut session: Session, teardown: Teardown, caller: &Caller, claim: Claim) {
    let gone = Instant::now();
    let after = |seconds: u32| gone + Duration::from_secs(seconds.into());
    let stopping = service.app.stopping();
    if teardown.expiry > 0 {
        session.suspend(service.supports_durable).await;
    }
    session.will = teardown.will.map(Box::new);
    if session.will.is_some() {
        let is_time = sleep_until(after(teardown.will_delay.min(teardown.expiry)));
        tokio::select! {
            biased;
            () = is_time => publish_will(service, &mut session, caller).await,
            () = claim.is_claimed() => {}
            () = stopping.cancelled() => return,
        }
    }
    if teardown.expiry > 0 {
        tokio::select! {
            biased;
            () = claim.is_claimed() => return claim.leave(session),
            () = sleep_until(after(teardown.expiry)) => {}
            () = stopping.cancelled() => return,
        }
    }
    end(service, session, caller).await;
}

/// Ends a session permanently.
async fn end(service: &Service, mut session: Session, caller: &Caller) {
    publish_will(service, &mut session, caller).await;
    service.delete(&session).await;
}

async fn publish_will(service: &Service, session: &mut Session, caller: &Caller) {
    if let Some(will) = session.will.take() {
        service.publish_will(&will, caller).await;
    }
}
