//! The end of a connection: DISCONNECT, the will, and the release of the session.

use super::connection::{CloseReason, Connection};
use super::lifecycle::limit_expiry;
use super::packet::{Disconnect, Packet, QoS, Reason};
use super::service::Service;
use super::session::Session;
use super::shared;
use super::stored::{self, ClientEntry, seconds};
use super::will::Will;
use crate::access::Caller;
use enroute_client_core::{ClientError, SessionChange};
use enroute_types::Refusal;
use futures::FutureExt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Time limit for each last step: storing the session, and flushing the last packets.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for the requests in progress. It is below the time for which a new connection waits for this one.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

impl Connection {
    /// Closes the connection, with DISCONNECT if the server ends it, and gives up the session.
    pub(super) async fn close(mut self: Box<Connection>, reason: CloseReason) {
        let is_held = !matches!(reason, CloseReason::SessionLost(_));
        let is_discarded = matches!(reason, CloseReason::TakenOver { is_clean: true });
        let disconnect = self.note_reason(reason);
        self.owner.expiry = limit_expiry(self.owner.expiry, &self.service.policy.get().limits);
        if is_held {
            let _ = timeout(DRAIN_TIMEOUT, self.drain()).await;
        }
        if let Some(disconnect) = disconnect.clone() {
            self.put(Packet::Disconnect(disconnect));
        }
        if let Some(will) = &mut self.will {
            will.sender = self.incoming.converter.client;
            will.silence = self.service.sessions.will_age(self.last_read.elapsed());
        }
        let ends = self.owner.expiry == 0 || is_discarded;
        let change = if is_held { Some(self.last_change(ends)) } else { None };
        let Connection { mut wire, service, owner, will, caller, session, device, feed, .. } = *self;
        drop((device, feed));
        let release = Departure { service, session, owner, caller, ends }.complete(will, change).boxed();
        // The timeout covers a client that has stopped reading.
        let goodbye = async move { drop(timeout(CLOSE_TIMEOUT, wire.finish()).await) }.boxed();
        if disconnect.is_some() {
            // After a takeover, the old connection must end before the new one is accepted.
            tokio::join!(biased; goodbye, release);
        } else {
            release.await;
            goodbye.await;
        }
    }

    /// Completes the requests in progress. The client's messages must precede its will, and those of its next
    /// connection.
    async fn drain(&mut self) {
        while let Some(acknowledgement) = self.incoming.drain().await {
            self.put(acknowledgement);
        }
        self.outgoing.drain().await;
    }

    /// Returns the state that the next connection needs. A session that ends leaves its groups instead.
    fn last_change(&mut self, ends: bool) -> SessionChange {
        if ends {
            for (_, queue) in self.shares.drain() {
                shared::leave(&self.service, queue, &self.owner.session_name());
            }
            return SessionChange::default();
        }
        let mut change = std::mem::take(&mut self.outgoing).suspend();
        for (number, subscribed_at) in self.feed.awaiting_retained() {
            let subscription = self.subscriptions.get(number).filter(|it| it.qos() > QoS::AtMostOnce);
            change.put.extend(subscription.map(|it| stored::retained_entry(&it.pattern, subscribed_at)));
        }
        change
    }

    /// Applies the client's DISCONNECT, or returns the one to send.
    fn note_reason(&mut self, reason: CloseReason) -> Option<Disconnect> {
        let (reason, detail) = match reason {
            CloseReason::Disconnected(Disconnect { reason_code, session_expiry_interval_secs, .. }) => {
                if reason_code == Reason::NormalDisconnection {
                    self.will = None;
                }
                self.note_complete();
                self.owner.expiry = session_expiry_interval_secs.unwrap_or(self.owner.expiry);
                return None;
            }
            CloseReason::Lost(error) => {
                tracing::debug!(caller = %self.caller, %error, "lost an MQTT connection");
                return None;
            }
            CloseReason::Violation(malformed) => {
                tracing::debug!(caller = %self.caller, %malformed, "disconnecting an MQTT client");
                (malformed.reason, Some(malformed.detail))
            }
            CloseReason::TakenOver { .. }
            | CloseReason::SessionLost(ClientError::Refused(Refusal::TakenOver { .. })) => {
                (Reason::SessionTakenOver, None)
            }
            CloseReason::SessionLost(error) => {
                tracing::info!(client = self.software, %error, "an MQTT client has lost its session");
                (Reason::UnspecifiedError, Some(error.to_string()))
            }
            CloseReason::Stopping => (Reason::ServerShuttingDown, None),
        };
        Some(Disconnect { reason_string: detail.map(Into::into), ..Disconnect::new(reason) })
    }
}

/// A session whose connection has ended.
struct Departure {
    service: Arc<Service>,
    session: Arc<Session>,
    owner: ClientEntry,
    caller: Caller,
    /// Whether the session ends with the connection.
    ends: bool,
}

impl Departure {
    /// Gives up the session. `change` is `None` if the connection has lost it already.
    async fn complete(self, will: Option<Box<Will>>, change: Option<SessionChange>) {
        let Some(change) = change else { return };
        if let Ok(Err(error)) = timeout(CLOSE_TIMEOUT, self.release(will, change)).await {
            tracing::debug!(caller = %self.caller, %error, "cannot release an MQTT session");
        }
    }

    /// Publishes the will if it is due, and stores or deletes the session.
    ///
    /// Each write fails if another connection has the session by now. A will is published only with or after one, so it
    /// cannot report a connected client as gone.
    async fn release(&self, will: Option<Box<Will>>, mut change: SessionChange) -> Result<(), ClientError> {
        let will = will.and_then(|will| Some((will.authorized_event(&self.caller)?, will)));
        change.put.push(self.owner.entry());
        if let Some((_, will)) = will.as_ref().filter(|(_, will)| will.delay > 0 && !self.ends) {
            change.alarm = Some(Some(will.due_after(self.owner.expiry)));
            return self.session.release(change).await;
        }
        let mut removal = SessionChange::default();
        stored::remove_will(&mut removal);
        stored::remove_will(&mut change);
        change.alarm = Some(Some(seconds(self.owner.expiry)));
        let Some((event, will)) = will else { return self.finish(change).await };
        // An atomic change publishes durably, which a plain QoS 0 message must not be.
        let is_durable = will.publish.qos > QoS::AtMostOnce || will.publish.retain;
        if is_durable && self.service.app.advertises() {
            // An atomic change also bypasses advertisements. The will stays stored until it is published instead, so a
            // crash can repeat it but not lose it. The empty change still checks that the session is held.
            removal.remove.clear();
        } else if is_durable {
            let mut with_will = change.clone();
            with_will.publish = Some(event.clone());
            match self.finish(with_will).await {
                Err(ClientError::Refused(_)) => {}
                result => return result,
            }
        }
        match self.session.update(removal).await {
            Ok(()) | Err(ClientError::Refused(Refusal::StorageFailed { .. })) => {}
            Err(error) => return Err(error),
        }
        let publisher = self.service.app.sessions(&self.caller).await?.publisher.clone();
        self.service.publish_will(&publisher, &self.session, &will, event).await;
        self.finish(change).await
    }

    async fn finish(&self, change: SessionChange) -> Result<(), ClientError> {
        if !self.ends {
            return self.session.release(change).await;
        }
        let mut last = SessionChange::default();
        last.publish = change.publish;
        self.session.delete(last).await
    }
}
