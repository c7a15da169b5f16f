//! The packet loop of an established connection.

use super::incoming::Incoming;
use super::message;
use super::outgoing::Origin;
use super::packet::{Disconnect, Malformed, Packet, Publish, PublishProperties, QoS, Reason, ack_2};
use super::registry::{Claim, Key};
use super::service::Service;
use super::session::{Came, Session, Why};
use super::subscribe::Placed;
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
const PLACING: usize = 64;
/// Maximum topic aliases towards a client. The client may allow fewer.
const ALIASES: u16 = 32;
/// The timeout used when keep-alive is disabled.
const FOR_EVER: Duration = Duration::from_secs(365 * 86_400);

/// A connected client.
pub(super) struct Connection {
    /// The client's name in the broker's status and in logs.
    pub(super) software: String,
    pub(super) key: Key,
    /// Whether the session outlasts the connection.
    pub(super) is_kept: bool,
    pub(super) wire: Wire,
    pub(super) service: Arc<Service>,
    pub(super) caller: Caller,
    pub(super) session: Session,
    pub(super) incoming: Incoming,
    pub(super) aliases: Aliases,
    /// SUBSCRIBE and UNSUBSCRIBE requests that the broker has not answered yet.
    pub(super) placing: FuturesUnordered<BoxFuture<'static, Placed>>,
    /// One and a half times the keep-alive interval, if the client set one.
    pub(super) patience: Option<Duration>,
}

/// The topic aliases assigned towards the client.
#[derive(Debug, Default)]
pub(super) struct Aliases {
    numbers: HashMap<String, NonZeroU16>,
    most: u16,
}

/// The reason why a connection ended.
#[derive(Debug)]
pub(super) enum End {
    /// The client sent DISCONNECT.
    Left(Disconnect),
    Lost(std::io::Error),
    Wrong(Malformed),
    /// Another connection claimed the same client id.
    TakenOver,
    Stopping,
}

impl From<Malformed> for End {
    fn from(malformed: Malformed) -> End {
        End::Wrong(malformed)
    }
}

impl Connection {
    /// Exchanges packets until the connection ends.
    pub(super) async fn run(&mut self, claim: &Claim) -> End {
        let stopping = self.service.app.stopping();
        let revoked = self.caller.revoked().clone();
        let mut heard = Instant::now();
        let mut silence = std::pin::pin!(sleep_until(heard + self.patience.unwrap_or(FOR_EVER)));
        loop {
            // Checked first, because the branches below are biased towards traffic.
            if revoked.is_cancelled() {
                return Malformed::new(Reason::NotAuthorized, REVOKED).into();
            }
            if let Err(end) = self.take_all().await {
                return end;
            }
            let (reads, sends, client) = (self.listens(), self.has_room(), self.session.client.clone());
            tokio::select! {
                biased;
                result = self.wire.go(reads) => match result {
                    Ok(is_read) => if is_read { heard = Instant::now() },
                    Err(error) => return End::Lost(error),
                },
                answer = self.incoming.acknowledgement() => match answer {
                    Ok(packet) => self.put(packet),
                    Err(error) => return Malformed::new(Reason::ServerBusy, error).into(),
                },
                Some(placed) = self.placing.next(), if !self.placing.is_empty() => self.placed(placed),
                came = self.session.next(), if sends => match came {
                    Some(came) => self.send(came),
                    None => return End::Stopping,
                },
                () = &mut silence => {
                    let until = heard + self.patience.unwrap_or(FOR_EVER);
                    if until <= Instant::now() {
                        return Malformed::new(Reason::KeepAliveTimeout, "keep-alive timeout").into();
                    }
                    silence.as_mut().reset(until);
                }
                error = ended_by_rules(client) => return Malformed::new(Reason::NotAuthorized, error).into(),
                () = revoked.cancelled() => {}
                () = claim.is_claimed() => return End::TakenOver,
                () = stopping.cancelled() => return End::Stopping,
            }
        }
    }

    /// Returns whether a subscription with this QoS is backed by a durable subscription.
    pub(super) fn gathers(&self, qos: QoS) -> bool {
        self.is_kept && qos > QoS::AtMostOnce && self.service.gathers
    }

    /// Processes the packets, receipts and events that are already available.
    async fn take_all(&mut self) -> Result<(), End> {
        while self.listens() {
            let Some(packet) = self.wire.take()? else { break };
            self.on_packet(packet).await?;
        }
        while let Some(answer) = self.incoming.acknowledgement().now_or_never() {
            let packet = answer.map_err(|error| Malformed::new(Reason::ServerBusy, error))?;
            self.put(packet);
        }
        while self.has_room() {
            let Some(came) = self.session.try_next() else { break };
            self.send(came);
        }
        Ok(())
    }

    /// Returns whether more packets may be read. Not reading applies backpressure to the client.
    fn listens(&self) -> bool {
        !self.wire.is_choked() && !self.incoming.is_full() && self.placing.len() < PLACING
    }

    fn has_room(&self) -> bool {
        !self.wire.is_full() && self.session.outgoing.has_room()
    }

    async fn on_packet(&mut self, packet: Packet) -> Result<(), End> {
        match packet {
            Packet::Publish(publish) => {
                self.incoming.publish(*publish, &self.software, &self.caller, &self.service).await?
            }
            Packet::PublishAck(ack) => self.done(ack.packet_id),
            Packet::PublishReceived(ack) if ack.reason_code as u8 >= 0x80 => self.done(ack.packet_id),
            Packet::PublishReceived(ack) => {
                self.session.outgoing.received(ack.packet_id);
                self.put(Packet::PublishRelease(ack_2(ack.packet_id)));
            }
            Packet::PublishRelease(ack) => {
                self.incoming.received.remove(&ack.packet_id);
                self.put(Packet::PublishComplete(ack_2(ack.packet_id)));
            }
            Packet::PublishComplete(ack) => self.done(ack.packet_id),
            Packet::Subscribe(subscribe) => self.subscribe(subscribe).await?,
            Packet::Unsubscribe(unsubscribe) => self.unsubscribe(unsubscribe),
            Packet::PingRequest => self.put(Packet::PingResponse),
            Packet::Disconnect(disconnect) => return Err(End::Left(disconnect)),
            _ => return Err(Malformed::new(Reason::ProtocolError, "unexpected packet type").into()),
        }
        Ok(())
    }

    fn done(&mut self, id: NonZeroU16) {
        let origin = self.session.outgoing.done(id);
        self.session.done(origin);
    }

    /// Queues a control packet. One that exceeds the client's maximum packet size is dropped.
    pub(super) fn put(&mut self, packet: Packet) {
        if let Err(error) = self.wire.put(packet) {
            tracing::debug!(caller = %self.caller, ?error, "a packet exceeds the client's maximum packet size");
        }
    }

    /// Sends an event, unless it no longer applies to this client.
    fn send(&mut self, came: Came) {
        let came = self.session.keep_apart(came);
        let origin = match came.why {
            Why::Stored(origin) => Some(origin),
            Why::New(_) | Why::Retained(_) => None,
        };
        if !self.try_send(&came, origin) {
            self.session.done(origin);
        }
    }

    /// Returns whether the message now awaits an acknowledgement.
    fn try_send(&mut self, came: &Came, origin: Option<Origin>) -> bool {
        if !self.caller.may_read(&came.event) {
            return false;
        }
        let own = self.incoming.writer.client;
        let is_wanted = |subscription: &&Subscription| {
            !subscription.options.no_local || !own.is_some_and(|own| message::is_from(&came.event, own))
        };
        let subscriptions = &self.session.subscriptions;
        let mut matching = match &came.why {
            Why::New(names) => names.iter().filter_map(|name| subscriptions.named(name)).filter(is_wanted).collect(),
            Why::Retained(number) | Why::Stored((number, _)) => {
                subscriptions.get(*number).into_iter().filter(is_wanted).collect::<Vec<_>>()
            }
        };
        matching.sort_by_key(|subscription| std::cmp::Reverse(subscription.options.qos));
        let Some(first) = matching.first() else { return false };
        let (topic, id) = first.face();
        let Some(mut publish) = message::publish(&came.event, topic) else { return false };
        publish.qos = publish.qos.min(first.options.qos);
        let is_as_published = matching.iter().any(|subscription| subscription.options.retain_as_published);
        publish.retain = matches!(came.why, Why::Retained(_)) || publish.retain && is_as_published;
        if let Some(properties) = &mut publish.properties {
            properties.subscription_ids = id.into_iter().collect();
        }
        self.session.outgoing.send(&mut publish, origin);
        self.aliases.shorten(&mut publish);
        let (qos, topic) = (publish.qos, publish.topic.clone());
        if self.wire.put(publish.into()).is_ok() {
            return qos > QoS::AtMostOnce;
        }
        // The message exceeds the client's maximum packet size, so MQTT requires treating it as delivered.
        self.aliases.numbers.remove(&*topic);
        if qos > QoS::AtMostOnce {
            self.session.outgoing.unsend();
        }
        false
    }
}

impl Aliases {
    pub(super) fn new(most: u16) -> Aliases {
        Aliases { numbers: HashMap::new(), most: most.min(ALIASES) }
    }

    /// Replaces the topic with its alias, or assigns a new alias if one is free.
    fn shorten(&mut self, publish: &mut Publish) {
        if self.most == 0 {
            return;
        }
        let Some(PublishProperties { topic_alias, .. }) = &mut publish.properties else { return };
        if let Some(number) = self.numbers.get(&*publish.topic) {
            *topic_alias = Some(*number);
            publish.topic = Default::default();
        } else if self.numbers.len() < usize::from(self.most) {
            *topic_alias = NonZeroU16::new(self.numbers.len() as u16 + 1);
            self.numbers.extend(topic_alias.map(|number| (publish.topic.to_string(), number)));
        }
    }
}
