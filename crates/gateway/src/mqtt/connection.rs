//! The packet loop of an established connection.

use super::incoming::Incoming;
use super::message;
use super::outgoing::Origin;
use super::packet::{Disconnect, Malformed, Packet, Publish, PublishProperties, QoS, Reason, ack_2};
use super::registry::{Claim, Key};
use super::service::Service;
use super::session::{Cause, QueuedEvent, Session};
use super::subscribe::SubscribeOutcome;
use super::subscription::Subscription;
use super::wire::Wire;
use crate::access::{Caller, REVOKED, ended_by_rules};
use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use std::collections::HashMap;
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Maximum SUBSCRIBE and UNSUBSCRIBE packets awaiting their acknowledgement.
const MAX_PENDING_SUBSCRIBES: usize = 64;
/// Maximum topic aliases towards a client. The client may allow fewer.
const MAX_OUTBOUND_ALIASES: u16 = 32;
/// The timeout used when keep-alive is disabled.
const NO_TIMEOUT: Duration = Duration::from_secs(365 * 86_400);

/// A connected client.
pub(super) struct Connection {
    /// The client's name in the broker's status and in logs.
    pub(super) software: String,
    pub(super) key: Key,
    /// Whether the session outlasts the connection.
    pub(super) is_persistent: bool,
    pub(super) wire: Wire,
    pub(super) service: Arc<Service>,
    pub(super) caller: Caller,
    pub(super) device: crate::devices::Device,
    pub(super) system: super::system::SystemFeed,
    pub(super) session: Session,
    pub(super) incoming: Incoming,
    pub(super) aliases: Aliases,
    /// SUBSCRIBE and UNSUBSCRIBE requests that the broker has not answered yet.
    pub(super) pending: FuturesUnordered<BoxFuture<'static, SubscribeOutcome>>,
    /// One and a half times the keep-alive interval, if the client set one.
    pub(super) idle_timeout: Option<Duration>,
}

/// The topic aliases assigned towards the client.
#[derive(Debug, Default)]
pub(super) struct Aliases {
    numbers: HashMap<String, NonZeroU16>,
    limit: u16,
}

/// The reason why a connection ended.
#[derive(Debug)]
pub(super) enum CloseReason {
    /// The client sent DISCONNECT.
    Disconnected(Disconnect),
    Lost(std::io::Error),
    Violation(Malformed),
    /// Another connection claimed the same client id.
    TakenOver,
    Stopping,
}

impl From<Malformed> for CloseReason {
    fn from(malformed: Malformed) -> CloseReason {
        CloseReason::Violation(malformed)
    }
}

impl Connection {
    /// Exchanges packets until the connection ends.
    pub(super) async fn run(&mut self, claim: &Claim) -> CloseReason {
        let stopping = self.service.app.stopping();
        let revoked = self.caller.revoked().clone();
        let mut last_read = Instant::now();
        let mut silence = std::pin::pin!(sleep_until(last_read + self.idle_timeout.unwrap_or(NO_TIMEOUT)));
        loop {
            // Checked first, because the branches below are biased towards traffic.
            if revoked.is_cancelled() {
                return Malformed::new(Reason::NotAuthorized, REVOKED).into();
            }
            if let Err(end) = self.process_ready().await {
                return end;
            }
            let (reads, sends, client) = (self.can_read(), self.has_room(), self.session.client.clone());
            tokio::select! {
                biased;
                result = self.wire.transfer(reads) => match result {
                    Ok(is_read) => if is_read { last_read = Instant::now() },
                    Err(error) => return CloseReason::Lost(error),
                },
                answer = self.incoming.acknowledgement() => match answer {
                    Ok(packet) => self.put(packet),
                    Err(error) => return Malformed::new(Reason::ServerBusy, error).into(),
                },
                Some(outcome) = self.pending.next(), if !self.pending.is_empty() => self.on_subscribe_outcome(outcome),
                queued = self.session.next(), if sends => match queued {
                    Some(queued) => self.send(queued),
                    None => return CloseReason::Stopping,
                },
                publish = self.system.next(), if sends => self.put(publish.into()),
                () = &mut silence => {
                    let until = last_read + self.idle_timeout.unwrap_or(NO_TIMEOUT);
                    if until <= Instant::now() {
                        return Malformed::new(Reason::KeepAliveTimeout, "keep-alive timeout").into();
                    }
                    silence.as_mut().reset(until);
                }
                error = ended_by_rules(client) => return Malformed::new(Reason::NotAuthorized, error).into(),
                () = revoked.cancelled() => {}
                () = claim.is_claimed() => return CloseReason::TakenOver,
                () = stopping.cancelled() => return CloseReason::Stopping,
            }
        }
    }

    /// Returns whether a subscription with this QoS is backed by a durable subscription.
    pub(super) fn is_durable(&self, qos: QoS) -> bool {
        self.is_persistent && qos > QoS::AtMostOnce && self.service.supports_durable
    }

    /// Processes the packets, receipts and events that are already available.
    async fn process_ready(&mut self) -> Result<(), CloseReason> {
        while self.can_read() {
            let Some(packet) = self.wire.take()? else { break };
            self.on_packet(packet).await?;
        }
        while let Some(answer) = self.incoming.acknowledgement().now_or_never() {
            let packet = answer.map_err(|error| Malformed::new(Reason::ServerBusy, error))?;
            self.put(packet);
        }
        while self.has_room() {
            let Some(queued) = self.session.try_next() else { break };
            self.send(queued);
        }
        Ok(())
    }

    /// Returns whether more packets may be read. Not reading applies backpressure to the client.
    fn can_read(&self) -> bool {
        !self.wire.is_backlogged() && !self.incoming.is_full() && self.pending.len() < MAX_PENDING_SUBSCRIBES
    }

    fn has_room(&self) -> bool {
        !self.wire.is_full() && self.session.outgoing.has_room()
    }

    async fn on_packet(&mut self, packet: Packet) -> Result<(), CloseReason> {
        match packet {
            Packet::Publish(publish) => {
                self.device.count_received(publish.payload.len());
                self.incoming.publish(*publish, &self.software, &self.caller, &self.service).await?
            }
            Packet::PublishAck(ack) => self.acknowledged(ack.packet_id),
            Packet::PublishReceived(ack) if ack.reason_code as u8 >= 0x80 => self.acknowledged(ack.packet_id),
            Packet::PublishReceived(ack) => {
                self.session.outgoing.received(ack.packet_id);
                self.put(Packet::PublishRelease(ack_2(ack.packet_id)));
            }
            Packet::PublishRelease(ack) => {
                self.incoming.received.remove(&ack.packet_id);
                self.put(Packet::PublishComplete(ack_2(ack.packet_id)));
            }
            Packet::PublishComplete(ack) => self.acknowledged(ack.packet_id),
            Packet::Subscribe(subscribe) => self.subscribe(subscribe).await?,
            Packet::Unsubscribe(unsubscribe) => self.unsubscribe(unsubscribe),
            Packet::PingRequest => self.put(Packet::PingResponse),
            Packet::Disconnect(disconnect) => return Err(CloseReason::Disconnected(disconnect)),
            _ => return Err(Malformed::new(Reason::ProtocolError, "unexpected packet type").into()),
        }
        Ok(())
    }

    fn acknowledged(&mut self, id: NonZeroU16) {
        let origin = self.session.outgoing.acknowledged(id);
        self.session.acknowledged(origin);
    }

    /// Queues a control packet. One that exceeds the client's maximum packet size is dropped.
    pub(super) fn put(&mut self, packet: Packet) {
        if let Err(error) = self.wire.put(packet) {
            tracing::debug!(caller = %self.caller, ?error, "a packet exceeds the client's maximum packet size");
        }
    }

    /// Sends an event, unless it no longer applies to this client.
    fn send(&mut self, queued: QueuedEvent) {
        let queued = self.session.split_by_subscription(queued);
        let origin = match queued.cause {
            Cause::Stored(origin) => Some(origin),
            Cause::New(_) | Cause::Retained(_) => None,
        };
        if !self.try_send(&queued, origin) {
            self.session.acknowledged(origin);
        }
    }

    /// Returns whether the message now awaits an acknowledgement.
    fn try_send(&mut self, queued: &QueuedEvent, origin: Option<Origin>) -> bool {
        if !self.caller.may_read(&queued.event) {
            return false;
        }
        let own = self.incoming.converter.client;
        let is_wanted = |subscription: &&Subscription| {
            !subscription.options.no_local || !own.is_some_and(|own| message::is_from(&queued.event, own))
        };
        let subscriptions = &self.session.subscriptions;
        let mut matching = match &queued.cause {
            Cause::New(names) => names.iter().filter_map(|name| subscriptions.named(name)).filter(is_wanted).collect(),
            Cause::Retained(number) | Cause::Stored((number, _)) => {
                subscriptions.get(*number).into_iter().filter(is_wanted).collect::<Vec<_>>()
            }
        };
        matching.sort_by_key(|subscription| std::cmp::Reverse(subscription.options.qos));
        let Some(first) = matching.first() else { return false };
        let (topic, id) = first.delivery_key();
        let Some(mut publish) = message::publish(&queued.event, topic) else { return false };
        publish.qos = publish.qos.min(first.options.qos);
        let is_as_published = matching.iter().any(|subscription| subscription.options.retain_as_published);
        publish.retain = matches!(queued.cause, Cause::Retained(_)) || publish.retain && is_as_published;
        if let Some(properties) = &mut publish.properties {
            properties.subscription_ids = id.into_iter().collect();
        }
        self.session.outgoing.send(&mut publish, origin);
        self.aliases.shorten(&mut publish);
        self.device.count_sent(publish.payload.len());
        let (qos, topic) = (publish.qos, publish.topic.clone());
        if self.wire.put(publish.into()).is_ok() {
            return qos > QoS::AtMostOnce;
        }
        // The message exceeds the client's maximum packet size, so MQTT requires treating it as delivered.
        self.service.app.devices().count_dropped(1);
        self.aliases.numbers.remove(&*topic);
        if qos > QoS::AtMostOnce {
            self.session.outgoing.unsend();
        }
        false
    }
}

impl Aliases {
    pub(super) fn new(limit: u16) -> Aliases {
        Aliases { numbers: HashMap::new(), limit: limit.min(MAX_OUTBOUND_ALIASES) }
    }

    /// Replaces the topic with its alias, or assigns a new alias if one is free.
    fn shorten(&mut self, publish: &mut Publish) {
        if self.limit == 0 {
            return;
        }
        let Some(PublishProperties { topic_alias, .. }) = &mut publish.properties else { return };
        if let Some(number) = self.numbers.get(&*publish.topic) {
            *topic_alias = Some(*number);
            publish.topic = Default::default();
        } else if self.numbers.len() < usize::from(self.limit) {
            *topic_alias = NonZeroU16::new(self.numbers.len() as u16 + 1);
            self.numbers.extend(topic_alias.map(|number| (publish.topic.to_string(), number)));
        }
    }
}
