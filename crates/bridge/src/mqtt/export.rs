//! Publishes to an MQTT broker.

use super::Mqtt;
use super::connection::{Connection, RESPONSE_TIMEOUT};
use crate::export::{Destination, Outcome};
use crate::failure::{Context, Failure};
use crate::message::Outgoing;
use crate::template::Template;
use bytes::BytesMut;
use rmqtt_codec::types::{Publish, QoS};
use rmqtt_codec::v5::{Codec, Connect, Packet, PublishAck, PublishAckReason, PublishProperties};
use std::collections::HashMap;
use std::num::NonZeroU16;
use tokio::time::timeout;
use tokio_util::codec::Encoder;

pub(crate) struct Exporter<'a> {
    connection: Connection,
    topic: &'a Template,
}

impl Mqtt {
    /// The session is clean, because the durable subscription already keeps the unconfirmed events.
    pub(crate) async fn exporter<'a>(&self, topic: &'a Template) -> Result<Exporter<'a>, Failure> {
        let client_id = format!("{}-export", self.client_id).into();
        let connection = Connection::open(self, Connect { client_id, clean_start: true, ..Connect::default() }).await?;
        if connection.connack.max_qos == QoS::AtMostOnce {
            return Err(Failure::permanent("the MQTT server does not support QoS 1"));
        }
        Ok(Exporter { connection, topic })
    }
}

impl Destination for Exporter<'_> {
    async fn send(&mut self, batch: &[&Outgoing]) -> Vec<Outcome> {
        let mut outcomes = vec![None; batch.len()];
        let window = self.connection.connack.receive_max.get().into();
        let mut lost = Failure::temporary("the message was not sent");
        for (messages, outcomes) in batch.chunks(window).zip(outcomes.chunks_mut(window)) {
            if let Err(failure) = self.send_window(messages, outcomes).await {
                // The server works in order, so it has objected to the first unconfirmed message.
                if let Some(culprit) = outcomes.iter_mut().find(|outcome| outcome.is_none() && failure.is_permanent) {
                    *culprit = Some(Outcome::Rejected(failure.to_string()));
                }
                lost = failure;
                break;
            }
        }
        outcomes.into_iter().map(|outcome| outcome.unwrap_or_else(|| Outcome::unavailable(lost.clone()))).collect()
    }
}

impl Exporter<'_> {
    /// Sends as many messages as the server accepts at a time, and waits for all their acknowledgements.
    async fn send_window(&mut self, messages: &[&Outgoing], outcomes: &mut [Option<Outcome>]) -> Result<(), Failure> {
        let (mut packets, mut unconfirmed) = (Vec::new(), HashMap::new());
        for ((message, outcome), id) in messages.iter().zip(outcomes).zip((1..=u16::MAX).filter_map(NonZeroU16::new)) {
            match self.packet(message, id) {
                Ok(packet) => {
                    packets.push(packet);
                    unconfirmed.insert(id, outcome);
                }
                Err(reason) => *outcome = Some(Outcome::Rejected(reason)),
            }
        }
        // If writing fails, the reader has the cause, and the acknowledgements that preceded it.
        let _ = self.connection.send(packets).await;
        while !unconfirmed.is_empty() {
            let next = timeout(RESPONSE_TIMEOUT, self.connection.next()).await;
            if let Packet::PublishAck(ack) = next.context("the MQTT server sent no PUBACK")??
                && let Some(outcome) = unconfirmed.remove(&ack.packet_id)
            {
                *outcome = Some(outcome_of(&ack));
            }
        }
        Ok(())
    }

    fn packet(&self, message: &Outgoing, id: NonZeroU16) -> Result<Packet, String> {
        let user_properties = message.headers.iter().map(|(name, value)| ((*name).into(), value.as_str().into()));
        let packet = Packet::Publish(Box::new(Publish {
            dup: false,
            retain: false,
            qos: QoS::AtLeastOnce,
            topic: self.topic.render(&message.event)?.into(),
            packet_id: Some(id),
            payload: message.body.clone(),
            properties: Some(PublishProperties { user_properties: user_properties.collect(), ..Default::default() }),
        }));
        // The server would close the connection for an oversized packet, again after every reconnect.
        let mut encoded = BytesMut::new();
        Codec::new(0, 0).encode(packet.clone(), &mut encoded).map_err(|error| error.to_string())?;
        match self.connection.connack.max_packet_size {
            Some(limit) if encoded.len() > limit as usize => {
                Err(format!("it exceeds the server's limit of {limit} bytes"))
            }
            _ => Ok(packet),
        }
    }
}

fn outcome_of(ack: &PublishAck) -> Outcome {
    let refusal = || Failure::temporary(format_args!("the MQTT server refused the message: {:?}", ack.reason_code));
    match ack.reason_code {
        PublishAckReason::Success | PublishAckReason::NoMatchingSubscribers => Outcome::Delivered,
        PublishAckReason::TopicNameInvalid | PublishAckReason::PayloadFormatInvalid => {
            Outcome::Rejected(refusal().to_string())
        }
        PublishAckReason::QuotaExceeded => Outcome::unavailable(refusal()),
        _ => Outcome::Failed(refusal()),
    }
}
