//! Publishes to an MQTT broker.

use super::Mqtt;
use super::connection::{Cause, Closed, Connection, RESPONSE_TIMEOUT};
use super::decoder::Received;
use crate::export::{Destination, Lost, Outcome, Ticket, Unconfirmed};
use crate::failure::Failure;
use crate::message::Outgoing;
use crate::template::Template;
use bytes::BytesMut;
use enroute_client_core::conversion::is_retained;
use rmqtt_codec::types::{Publish, QoS};
use rmqtt_codec::v5::{Codec, Connect, Packet, PublishAck, PublishAckReason, PublishProperties};
use std::collections::HashMap;
use std::num::NonZeroU16;
use tokio_util::codec::Encoder;

pub(crate) struct Exporter<'a> {
    connection: Connection,
    topic: &'a Template,
    keeps_retain: bool,
    unconfirmed: Unconfirmed<()>,
    /// The packet ids in use.
    tickets: HashMap<NonZeroU16, Ticket>,
    next_id: NonZeroU16,
    /// Whether the latest PUBACK forbade its message. Mosquitto 2.0.11 then closes the connection.
    follows_refusal: bool,
}

impl Mqtt {
    /// The session is clean, because the durable subscription already keeps the unconfirmed events.
    pub(crate) async fn exporter<'a>(&self, topic: &'a Template) -> Result<Exporter<'a>, Failure> {
        let client_id = format!("{}-export", self.client_id).into();
        let connection = Connection::open(self, Connect { client_id, clean_start: true, ..Connect::default() }).await?;
        if connection.connack.max_qos == QoS::AtMostOnce {
            return Err(Failure::permanent("the MQTT server does not support QoS 1"));
        }
        if self.exports_retain && !connection.connack.retain_available {
            return Err(
                Failure::permanent("the MQTT server does not support retained messages").hint("remove `export.retain`")
            );
        }
        Ok(Exporter {
            keeps_retain: self.exports_retain,
            connection,
            topic,
            unconfirmed: Unconfirmed::new(),
            tickets: HashMap::new(),
            next_id: NonZeroU16::MIN,
            follows_refusal: false,
        })
    }
}

impl Destination for Exporter<'_> {
    fn capacity(&self) -> usize {
        self.connection.connack.receive_max.get().into()
    }

    async fn send(&mut self, ticket: Ticket, message: &Outgoing) -> Result<(), String> {
        let id = self.unused_id();
        self.connection.send(self.packet(message, id)?);
        self.tickets.insert(id, ticket);
        self.unconfirmed.insert(ticket, (), message.body.len());
        Ok(())
    }

    async fn next(&mut self) -> Result<(Ticket, Outcome), Lost> {
        loop {
            self.connection.activity.set_upload_end(self.unconfirmed.arrival());
            let received = tokio::select! {
                biased;
                next = self.connection.next() => next.map_err(|closed| self.lost(closed))?,
                // Only a new connection frees the packet id and its share of the Receive Maximum.
                ticket = self.unconfirmed.expired(RESPONSE_TIMEOUT) => {
                    let failure = Failure::temporary("the MQTT server sent no PUBACK");
                    return Err(Lost { outcomes: vec![(ticket, Outcome::Failed(failure.clone()))], failure });
                }
            };
            if let Received::Packet(Packet::PublishAck(ack)) = received
                && let Some(ticket) = self.tickets.remove(&ack.packet_id)
            {
                self.unconfirmed.answer(ticket);
                self.follows_refusal = ack.reason_code == PublishAckReason::NotAuthorized;
                return Ok((ticket, outcome_of(&ack, self.topic)));
            }
        }
    }
}

impl Exporter<'_> {
    fn unused_id(&mut self) -> NonZeroU16 {
        loop {
            let id = self.next_id;
            self.next_id = id.checked_add(1).unwrap_or(NonZeroU16::MIN);
            if !self.tickets.contains_key(&id) {
                return id;
            }
        }
    }

    /// A server may disconnect before it acknowledges earlier messages, so only a sole message can be the known cause.
    fn lost(&self, Closed { failure, cause }: Closed) -> Lost {
        let outcome = match cause {
            Cause::InvalidPacket => Some(Outcome::Rejected(failure.to_string())),
            Cause::NotAuthorized => Some(Outcome::forbidden(failure.clone(), self.topic)),
            Cause::Unknown if self.follows_refusal => None,
            Cause::Unknown => Some(Outcome::Failed(failure.clone())),
            Cause::Outage => None,
        };
        Lost { failure, outcomes: Vec::from_iter(self.unconfirmed.sole().zip(outcome)) }
    }

    fn packet(&self, message: &Outgoing, id: NonZeroU16) -> Result<Packet, String> {
        let user_properties = message.headers.iter().map(|(name, value)| ((*name).into(), value.as_str().into()));
        let packet = Packet::Publish(Box::new(Publish {
            dup: false,
            retain: self.keeps_retain && is_retained(&message.event),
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

fn outcome_of(ack: &PublishAck, topic: &Template) -> Outcome {
    let refusal = || Failure::temporary(format_args!("the MQTT server refused the message: {:?}", ack.reason_code));
    match ack.reason_code {
        PublishAckReason::Success | PublishAckReason::NoMatchingSubscribers => Outcome::Delivered,
        PublishAckReason::TopicNameInvalid | PublishAckReason::PayloadFormatInvalid => {
            Outcome::Rejected(refusal().to_string())
        }
        PublishAckReason::QuotaExceeded => Outcome::Unavailable(refusal()),
        PublishAckReason::NotAuthorized => Outcome::forbidden(refusal(), topic),
        _ => Outcome::Failed(refusal()),
    }
}
