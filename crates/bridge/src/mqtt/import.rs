//! Subscribes at an MQTT broker, with a persistent session.

use super::Mqtt;
use super::connection::{Connection, RESPONSE_TIMEOUT};
use super::copies::{Copies, subscription_id};
use super::decoder::Received;
use crate::failure::{Failure, log};
use crate::import::{MAX_BATCH, Source};
use crate::message::{Addressing, Incoming};
use crate::template::is_mqtt_text;
use bytes::Bytes;
use enroute_client_core::conversion::MessageOptions;
use rmqtt_codec::types::QoS;
use rmqtt_codec::v5::{
    Connect, Packet, PublishAck, RetainHandling, Subscribe, SubscribeAckReason, SubscriptionOptions,
};
use std::collections::BTreeMap;
use std::num::NonZeroU16;

pub(crate) struct Importer<'a> {
    connection: Connection,
    topics: &'a [String],
    keeps_retain: bool,
    copies: Copies,
    /// The messages that `receive` has yet to return.
    received: Vec<Incoming>,
    unacknowledged: Vec<NonZeroU16>,
    /// How many of those `receive` has already returned or skipped.
    returned: usize,
}

impl Mqtt {
    pub(crate) async fn importer<'a>(&self, topics: &'a [String]) -> Result<Importer<'a>, Failure> {
        let connect = Connect {
            client_id: format!("{}-import", self.client_id).into(),
            clean_start: false,
            session_expiry_interval_secs: u32::MAX,
            receive_max: NonZeroU16::new(MAX_BATCH),
            ..Connect::default()
        };
        let connection = Connection::open(self, connect).await?;
        let label = format!("{} import", self.name);
        if !connection.connack.session_present {
            log(&label, "the MQTT server has started a new session, so only retained and new messages will arrive");
        }
        let (activity, ping_interval) = (connection.activity.clone(), connection.ping_interval);
        // The session's messages may precede SUBACK, so the wait continues while more than pings arrive.
        let timeout = async {
            tokio::time::sleep(RESPONSE_TIMEOUT).await; // sleep: the timeout
            activity.silence(ping_interval * 2 / 3).await;
        };
        let mut importer = Importer {
            connection,
            topics,
            keeps_retain: self.imports_retain,
            copies: Copies::default(),
            received: Vec::new(),
            unacknowledged: Vec::new(),
            returned: 0,
        };
        let granted = tokio::select! {
            granted = importer.subscribe() => granted?,
            () = timeout => return Err(Failure::temporary("the MQTT server sent no SUBACK")),
        };
        for (topic, reason) in topics.iter().zip(granted) {
            match reason {
                SubscribeAckReason::GrantedQos1 | SubscribeAckReason::GrantedQos2 => {}
                SubscribeAckReason::GrantedQos0 => {
                    log(&label, format_args!("warning: {topic} has only QoS 0, so messages may be lost"));
                }
                _ => return Err(Failure::permanent(format_args!("cannot subscribe to {topic}: {reason:?}"))),
            }
        }
        Ok(importer)
    }
}

impl Importer<'_> {
    async fn subscribe(&mut self) -> Result<Vec<SubscribeAckReason>, Failure> {
        // Without this retain handling, every reconnect would import the retained messages again.
        let retain_handling = RetainHandling::AtSubscribeNew;
        let options = SubscriptionOptions {
            qos: QoS::AtLeastOnce,
            retain_handling,
            retain_as_published: self.keeps_retain,
            ..SubscriptionOptions::default()
        };
        let has_ids = self.connection.connack.subscription_identifiers_available;
        // A packet has only one subscription identifier.
        for (topic, packet_id) in self.topics.iter().zip((1..=u16::MAX).filter_map(NonZeroU16::new)) {
            let (id, topic_filters) =
                (subscription_id(topic).filter(|_| has_ids), vec![(topic.as_str().into(), options)]);
            self.connection.send(Packet::Subscribe(Subscribe {
                packet_id,
                id,
                user_properties: Vec::new(),
                topic_filters,
            }));
        }
        let mut granted = BTreeMap::new();
        while granted.len() < self.topics.len() {
            match self.connection.next().await? {
                Received::Packet(Packet::SubscribeAck(ack)) => _ = granted.insert(ack.packet_id, ack.status),
                packet => self.accept(packet),
            }
        }
        Ok(granted.into_values().flatten().collect())
    }

    fn accept(&mut self, received: Received) {
        let mut options = MessageOptions::default();
        let (id, address, properties, payload, defect) = match received {
            Received::Packet(Packet::Publish(it)) if self.copies.is_copy(&it) => {
                return self.unacknowledged.extend(it.packet_id);
            }
            Received::Packet(Packet::Publish(it)) => {
                (options.qos, options.is_retained) = (it.qos.value(), it.retain && self.keeps_retain);
                options.expiry =
                    it.properties.as_ref().filter(|_| options.is_retained).and_then(|it| it.message_expiry_interval);
                (it.packet_id, it.topic.to_string(), it.properties, it.payload, None)
            }
            Received::InvalidPublish { topic, id, reason } => (id, topic, None, Bytes::new(), Some(reason)),
            Received::Packet(_) => return,
        };
        self.unacknowledged.extend(id);
        // The session keeps the subscriptions of earlier configurations, and MQTT has no way to list them.
        if self.topics.iter().any(|filter| matches(filter, &address)) {
            let properties = properties.unwrap_or_default().user_properties;
            let headers = properties.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
            self.received.push(Incoming {
                addressing: Addressing::Topic,
                address,
                headers,
                metadata: Vec::new(),
                payload,
                prefix_bytes: 0,
                options,
                defect,
                key: None,
            });
        }
    }
}

impl Source for Importer<'_> {
    async fn receive(&mut self) -> Result<Vec<Incoming>, Failure> {
        while self.received.is_empty() && self.unacknowledged.len() == self.returned {
            let packet = self.connection.next().await?;
            self.accept(packet);
        }
        while self.received.len() < MAX_BATCH.into()
            && let Some(packet) = self.connection.try_next()?
        {
            self.accept(packet);
        }
        self.returned = self.unacknowledged.len();
        Ok(std::mem::take(&mut self.received))
    }

    async fn acknowledge(&mut self) -> Result<(), Failure> {
        self.returned = 0;
        for packet_id in self.unacknowledged.drain(..) {
            self.connection.send(Packet::PublishAck(PublishAck { packet_id, ..PublishAck::default() }));
        }
        self.connection.flush().await
    }
}

pub(super) fn is_topic_filter(filter: &str) -> bool {
    let start = if filter == "#" { "" } else { filter.strip_suffix("/#").unwrap_or(filter) };
    is_mqtt_text(filter) && start.split('/').all(|level| level == "+" || !level.contains(['+', '#']))
}

/// Matches a topic as in section 4.7 of MQTT 5, after the prefix of a shared subscription.
fn matches(filter: &str, topic: &str) -> bool {
    let shared = filter.strip_prefix("$share/").and_then(|rest| Some(rest.split_once('/')?.1));
    let (mut filter, mut topic) =
        (shared.or(filter.strip_prefix("$queue/")).unwrap_or(filter).split('/'), topic.split('/'));
    loop {
        match (filter.next(), topic.next()) {
            (Some("#"), _) | (None, None) => return true,
            (Some(expected), Some(level)) if expected == "+" || expected == level => {}
            _ => return false,
        }
    }
}
