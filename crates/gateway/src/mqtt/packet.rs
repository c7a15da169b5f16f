//! Packet encoding and decoding, the only user of `rmqtt-codec`. The other modules work with MQTT 5 packets, and this
//! one translates 3.1.1 packets to and from them.

use super::layout::{ABOUT_WILL_FLAGS, WILL_FLAG, correct_3_1_flags, level_offset, raise_zero_expiry};
use bytes::BytesMut;
use enroute_filter::Limit;
use rmqtt_codec::error::DecodeError;
use rmqtt_codec::v3;
use rmqtt_codec::version::{ProtocolVersion, VersionCodec};
use std::num::NonZeroU16;
use tokio_util::codec::{Decoder, Encoder};

pub(super) use rmqtt_codec::error::EncodeError;
pub(super) use rmqtt_codec::types::{Publish, QoS};
pub(super) use rmqtt_codec::v5::{
    Connect, ConnectAck, ConnectAckReason, Disconnect, DisconnectReasonCode as Reason, LastWill, Packet, PublishAck,
    PublishAck2, PublishAck2Reason, PublishAckReason, PublishProperties, RetainHandling, Subscribe, SubscribeAck,
    SubscribeAckReason, SubscriptionOptions, Unsubscribe, UnsubscribeAck, UnsubscribeAckReason,
};

/// The first byte of a CONNECT packet.
const CONNECT: u8 = 0x10;
/// Maximum size of the first packet. It is small because the client is not authenticated yet.
const MAX_CONNECT_BYTES: usize = 64 << 10;
/// Maximum size of a message's payload, which is that of an event.
pub(super) const MAX_PAYLOAD_BYTES: usize = Limit::Payload.default_maximum();
/// Maximum size of later packets: the largest payload plus headers.
pub(super) const MAX_PACKET_BYTES: usize = MAX_PAYLOAD_BYTES + (64 << 10);
/// The size that CONNACK announces. Headers take at least 8 bytes, so the payload of such a packet always fits.
pub(super) const MAX_SAFE_PACKET_BYTES: usize = MAX_PAYLOAD_BYTES + 8;
/// Mosquitto sets this bit in the protocol level of a bridge.
const BRIDGE: u8 = 0x80;

/// A codec for the protocol version that CONNECT names.
#[derive(Debug)]
pub(super) enum Codec {
    /// Before the first packet.
    New,
    /// With the protocol level of CONNECT. The subscriptions of a bridge have No Local and Retain As Published.
    V3(v3::Codec, u8),
    V5(rmqtt_codec::v5::Codec),
}

/// An invalid or unexpected packet, or another reason to disconnect the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{detail}")]
pub(super) struct Malformed {
    pub(super) reason: Reason,
    /// The CONNACK reason to use if this was the first packet.
    pub(super) refusal: ConnectAckReason,
    pub(super) detail: String,
}

impl Malformed {
    pub(super) fn new(reason: Reason, detail: impl ToString) -> Malformed {
        Malformed { reason, refusal: ConnectAckReason::MalformedPacket, detail: detail.to_string() }
    }
}

impl Codec {
    /// Returns the protocol level: 3 for MQTT 3.1, 4 for 3.1.1, or 5.
    pub(super) fn level(&self) -> u8 {
        if let Codec::V3(_, level) = self { level & !BRIDGE } else { 5 }
    }

    /// Returns whether the client uses MQTT 5.
    pub(super) fn is_5(&self) -> bool {
        matches!(self, Codec::V5(_))
    }

    /// Removes and decodes the next packet, if it is complete. It never allocates based on the length in a header.
    pub(super) fn decode(
        &mut self,
        input: &mut BytesMut,
        configured: Option<usize>,
    ) -> Result<Option<Packet>, Malformed> {
        let limit = if matches!(self, Codec::New) { MAX_CONNECT_BYTES } else { MAX_PACKET_BYTES };
        let limit = configured.map_or(limit, |configured| configured.min(limit));
        let Some(length) = length(input, limit)? else { return Ok(None) };
        if input.len() < length {
            return Ok(None);
        }
        let mut packet = input.split_to(length);
        let level = match self {
            Codec::New => {
                level_offset(&packet).and_then(|offset| packet.get(offset)).map_or(0, |level| level & !BRIDGE)
            }
            Codec::V3(..) | Codec::V5(_) => self.level(),
        };
        if level == 3 {
            correct_3_1_flags(&mut packet);
        }
        let mut is_clean = None;
        if matches!(self, Codec::New) {
            let codec = Codec::of(&mut packet);
            if codec.is_err() && packet.first() == Some(&CONNECT) {
                // Reject an unknown protocol version in MQTT 5, the latest supported one.
                *self = Codec::V5(rmqtt_codec::v5::Codec::new(0, 0));
            }
            *self = codec?;
            is_clean = self.clean_start(&mut packet)?;
        }
        if self.is_5() {
            raise_zero_expiry(&mut packet);
        }
        let decoded = match self {
            Codec::V3(codec, level) => codec
                .decode(&mut packet)
                .map(|decoded| decoded.and_then(|(packet, _)| to_5(packet, *level & BRIDGE != 0))),
            Codec::V5(codec) => codec.decode(&mut packet).map(|decoded| decoded.map(|(packet, _)| packet)),
            Codec::New => Ok(None),
        };
        match decoded {
            Ok(Some(Packet::Connect(mut connect))) => {
                connect.clean_start = is_clean.unwrap_or(connect.clean_start);
                Ok(Some(Packet::Connect(connect)))
            }
            Ok(Some(packet)) => Ok(Some(packet)),
            Ok(None) => Err(Malformed::new(Reason::MalformedPacket, "malformed packet")),
            Err(error) => Err(malformed(&error)),
        }
    }

    fn of(first: &mut BytesMut) -> Result<Codec, Malformed> {
        let level = level_offset(first).and_then(|offset| first.get_mut(offset));
        let level = level.map_or(0, |level| match *level {
            bridge @ (0x83 | 0x84) => std::mem::replace(level, bridge & !BRIDGE),
            other => other,
        });
        match VersionCodec.decode(first) {
            Ok(Some(ProtocolVersion::MQTT3)) => Ok(Codec::V3(v3::Codec::new(0), level)),
            Ok(Some(ProtocolVersion::MQTT5)) => Ok(Codec::V5(rmqtt_codec::v5::Codec::new(0, 0))),
            Ok(None) => Err(Malformed::new(Reason::MalformedPacket, "the first packet is truncated")),
            Err(error) => Err(malformed(&error)),
        }
    }

    /// Returns the Clean Start flag of an MQTT 5 CONNECT and sets it in the bytes. Without it, the codec rejects
    /// clients that ask for an assigned id.
    fn clean_start(&self, first: &mut BytesMut) -> Result<Option<bool>, Malformed> {
        const CLEAN_START: u8 = 2;
        let Some(flags) = level_offset(first).and_then(|level| first.get_mut(level + 1)) else { return Ok(None) };
        if *flags & WILL_FLAG == 0 && *flags & ABOUT_WILL_FLAGS != 0 {
            return Err(Malformed::new(Reason::MalformedPacket, "will flags are set without a will"));
        }
        let is_clean = *flags & CLEAN_START != 0;
        if self.is_5() {
            *flags |= CLEAN_START;
        }
        Ok(self.is_5().then_some(is_clean))
    }

    /// Applies the client's maximum packet size.
    pub(super) fn limit_output(&mut self, limit: u32) {
        if let Codec::V5(codec) = self {
            codec.set_max_outbound_size(limit);
        }
    }

    /// Returns whether a packet of this size is within the client's maximum. It may deny that within a few bytes of it.
    pub(super) fn surely_allows(&self, bytes: usize) -> bool {
        let limit = if let Codec::V5(codec) = self { codec.max_outbound_size() as usize } else { 0 };
        limit == 0 || bytes <= limit
    }

    /// Appends a packet. For a 3.1.1 client, packets that only MQTT 5 has are skipped.
    ///
    /// # Errors
    /// Fails without appending anything if the packet is too large for the client or for MQTT.
    pub(super) fn encode(&mut self, packet: Packet, output: &mut BytesMut) -> Result<(), EncodeError> {
        let begin = output.len();
        let encoded = match self {
            Codec::V3(codec, _) => to_3(packet).map_or(Ok(()), |packet| codec.encode(packet, output)),
            Codec::V5(codec) => codec.encode(packet, output),
            Codec::New => Ok(()),
        };
        if encoded.is_err() {
            output.truncate(begin);
        }
        encoded
    }
}

/// Returns the length that the packet at the start of `input` announces, if its header is complete and valid.
pub(super) fn announced_length(input: &[u8]) -> Option<usize> {
    length(input, MAX_PACKET_BYTES).ok()?
}

/// Changes the length in the header of an encoded packet, so that it includes `more` bytes that follow it.
pub(super) fn lengthen(packet: &[u8], more: usize) -> BytesMut {
    let header = 2 + packet[1..].iter().take_while(|byte| *byte & 0x80 != 0).count();
    let (mut remaining, mut longer) = (packet.len() - header + more, BytesMut::from(&packet[..1]));
    while remaining >= 0x80 {
        longer.extend_from_slice(&[remaining as u8 | 0x80]);
        remaining >>= 7;
    }
    longer.extend_from_slice(&[remaining as u8]);
    longer.extend_from_slice(&packet[header..]);
    longer
}

/// Returns the total length of the packet at the start of `input`, or `None` if its header is incomplete.
fn length(input: &[u8], limit: usize) -> Result<Option<usize>, Malformed> {
    let mut length = 0;
    for place in 0..4 {
        let Some(byte) = input.get(place + 1) else { return Ok(None) };
        length |= usize::from(byte & 0x7f) << (7 * place);
        if byte & 0x80 == 0 {
            length += place + 2;
            if length > limit {
                let detail = format!("a packet of {length} bytes, at most {limit} allowed");
                return Err(Malformed::new(Reason::PacketTooLarge, detail));
            }
            return Ok(Some(length));
        }
    }
    Err(Malformed::new(Reason::MalformedPacket, "invalid remaining length"))
}

fn malformed(error: &DecodeError) -> Malformed {
    let reason = match error {
        DecodeError::InvalidTopicName => Reason::TopicNameInvalid,
        DecodeError::InvalidTopicFilter => Reason::ProtocolError,
        _ => Reason::MalformedPacket,
    };
    let refusal = match error {
        DecodeError::InvalidClientId => ConnectAckReason::ClientIdentifierNotValid,
        DecodeError::UnsupportedProtocolLevel | DecodeError::InvalidProtocol => {
            ConnectAckReason::UnsupportedProtocolVersion
        }
        _ => ConnectAckReason::MalformedPacket,
    };
    Malformed { refusal, ..Malformed::new(reason, error) }
}

/// Translates a 3.1.1 packet to MQTT 5. Returns `None` for packets that only servers send.
fn to_5(packet: v3::Packet, is_bridge: bool) -> Option<Packet> {
    Some(match packet {
        v3::Packet::Connect(connect) => connect_to_5(*connect).into(),
        v3::Packet::Publish(publish) => Packet::Publish(publish),
        v3::Packet::PublishAck { packet_id } => Packet::PublishAck(ack(packet_id, PublishAckReason::Success)),
        v3::Packet::PublishReceived { packet_id } => Packet::PublishReceived(ack(packet_id, PublishAckReason::Success)),
        v3::Packet::PublishRelease { packet_id } => Packet::PublishRelease(ack_2(packet_id)),
        v3::Packet::PublishComplete { packet_id } => Packet::PublishComplete(ack_2(packet_id)),
        v3::Packet::Subscribe { packet_id, topic_filters } => {
            let options = |qos| SubscriptionOptions {
                qos,
                no_local: is_bridge,
                retain_as_published: is_bridge,
                ..Default::default()
            };
            let topic_filters = topic_filters.into_iter().map(|(filter, qos)| (filter, options(qos))).collect();
            Packet::Subscribe(Subscribe { packet_id, id: None, user_properties: Vec::new(), topic_filters })
        }
        v3::Packet::Unsubscribe { packet_id, topic_filters } => {
            Packet::Unsubscribe(Unsubscribe { packet_id, user_properties: Vec::new(), topic_filters })
        }
        v3::Packet::PingRequest => Packet::PingRequest,
        v3::Packet::Disconnect => Packet::Disconnect(Disconnect::default()),
        _ => return None,
    })
}

fn connect_to_5(connect: v3::Connect) -> Connect {
    let last_will = connect.last_will.map(|will| LastWill {
        qos: will.qos,
        retain: will.retain,
        topic: will.topic,
        message: will.message,
        will_delay_interval_sec: None,
        correlation_data: None,
        message_expiry_interval: None,
        content_type: None,
        user_properties: Vec::new(),
        is_utf8_payload: None,
        response_topic: None,
    });
    Connect {
        clean_start: connect.clean_session,
        keep_alive: connect.keep_alive,
        // A 3.1.1 session without Clean Session never expires.
        session_expiry_interval_secs: if connect.clean_session { 0 } else { u32::MAX },
        client_id: connect.client_id,
        username: connect.username,
        password: connect.password,
        last_will,
        ..Connect::default()
    }
}

/// Translates an MQTT 5 packet to 3.1.1. Returns `None` if a 3.1.1 server never sends it.
fn to_3(packet: Packet) -> Option<v3::Packet> {
    Some(match packet {
        // MQTT 3.1.1 has no code for an invalid will, and requires closing the connection instead.
        Packet::ConnectAck(ack)
            if matches!(ack.reason_code, ConnectAckReason::TopicNameInvalid | ConnectAckReason::ProtocolError) =>
        {
            return None;
        }
        Packet::ConnectAck(ack) => v3::Packet::ConnectAck(v3::ConnectAck {
            session_present: ack.session_present,
            return_code: refusal_in_3(ack.reason_code),
        }),
        Packet::Publish(publish) => v3::Packet::Publish(publish),
        Packet::PublishAck(ack) => v3::Packet::PublishAck { packet_id: ack.packet_id },
        Packet::PublishReceived(ack) => v3::Packet::PublishReceived { packet_id: ack.packet_id },
        Packet::PublishRelease(ack) => v3::Packet::PublishRelease { packet_id: ack.packet_id },
        Packet::PublishComplete(ack) => v3::Packet::PublishComplete { packet_id: ack.packet_id },
        Packet::SubscribeAck(ack) => {
            let status = ack.status.into_iter().map(|reason| match reason {
                SubscribeAckReason::GrantedQos0 => v3::SubscribeReturnCode::Success(QoS::AtMostOnce),
                SubscribeAckReason::GrantedQos1 => v3::SubscribeReturnCode::Success(QoS::AtLeastOnce),
                SubscribeAckReason::GrantedQos2 => v3::SubscribeReturnCode::Success(QoS::ExactlyOnce),
                _ => v3::SubscribeReturnCode::Failure,
            });
            v3::Packet::SubscribeAck { packet_id: ack.packet_id, status: status.collect() }
        }
        Packet::UnsubscribeAck(ack) => v3::Packet::UnsubscribeAck { packet_id: ack.packet_id },
        Packet::PingResponse => v3::Packet::PingResponse,
        _ => return None,
    })
}

fn refusal_in_3(reason: ConnectAckReason) -> v3::ConnectAckReason {
    match reason {
        ConnectAckReason::Success => v3::ConnectAckReason::ConnectionAccepted,
        ConnectAckReason::UnsupportedProtocolVersion => v3::ConnectAckReason::UnacceptableProtocolVersion,
        ConnectAckReason::ClientIdentifierNotValid => v3::ConnectAckReason::IdentifierRejected,
        ConnectAckReason::BadUserNameOrPassword => v3::ConnectAckReason::BadUserNameOrPassword,
        ConnectAckReason::NotAuthorized => v3::ConnectAckReason::NotAuthorized,
        _ => v3::ConnectAckReason::ServiceUnavailable,
    }
}

/// Encodes a message for storage, as an MQTT 5 packet.
pub(super) fn encode_publish(publish: &Publish) -> BytesMut {
    let mut bytes = BytesMut::new();
    // Only a message that could not be sent either fails to encode, and it is then stored as nothing.
    let _ = Codec::V5(rmqtt_codec::v5::Codec::new(0, 0)).encode(publish.clone().into(), &mut bytes);
    bytes
}

/// Decodes the result of [`encode_publish`].
pub(super) fn decode_publish(bytes: &[u8]) -> Option<Publish> {
    match rmqtt_codec::v5::Codec::new(0, 0).decode(&mut BytesMut::from(bytes)) {
        Ok(Some((Packet::Publish(publish), _))) => Some(*publish),
        _ => None,
    }
}

/// PUBACK or PUBREC.
pub(super) fn ack(packet_id: NonZeroU16, reason_code: PublishAckReason) -> PublishAck {
    PublishAck { packet_id, reason_code, properties: Vec::new(), reason_string: None }
}

/// PUBREL or PUBCOMP.
pub(super) fn ack_2(packet_id: NonZeroU16) -> PublishAck2 {
    let reason_code = PublishAck2Reason::Success;
    PublishAck2 { packet_id, reason_code, properties: Vec::new(), reason_string: None }
}

/// Converts a will to the message that it publishes.
pub(super) fn will_to_publish(will: LastWill) -> Publish {
    let properties = PublishProperties {
        topic_alias: None,
        correlation_data: will.correlation_data,
        message_expiry_interval: will.message_expiry_interval,
        content_type: will.content_type,
        user_properties: will.user_properties,
        is_utf8_payload: will.is_utf8_payload.unwrap_or_default(),
        response_topic: will.response_topic,
        subscription_ids: Vec::new(),
    };
    Publish {
        dup: false,
        retain: will.retain,
        qos: will.qos,
        topic: will.topic,
        packet_id: None,
        payload: will.message,
        properties: Some(properties),
    }
}
