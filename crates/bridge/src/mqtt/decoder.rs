//! Reads packets, and confines the effect of an invalid PUBLISH to its own message.

use bytes::{Buf, BytesMut};
use rmqtt_codec::error::DecodeError;
use rmqtt_codec::v5::{Codec, Packet};
use std::num::NonZeroU16;
use tokio_util::codec::Decoder;

const PUBLISH: u8 = 3;
const QOS_BITS: u8 = 0b110;
const MAX_LENGTH_BYTES: usize = 4;

pub(super) enum Received {
    Packet(Packet),
    /// Servers forward properties without validating them, and resend the message until it is acknowledged.
    InvalidPublish {
        topic: String,
        id: Option<NonZeroU16>,
        reason: String,
    },
}

/// There is no size limit, because a server would silently discard the messages that exceed it.
pub(super) struct PacketDecoder;

impl Decoder for PacketDecoder {
    type Item = Received;
    type Error = DecodeError;

    fn decode(&mut self, buffer: &mut BytesMut) -> Result<Option<Received>, DecodeError> {
        let Some(last) = buffer.iter().skip(1).take(MAX_LENGTH_BYTES).position(|byte| byte & 0x80 == 0) else {
            return if buffer.len() > MAX_LENGTH_BYTES { Err(DecodeError::MalformedPacket) } else { Ok(None) };
        };
        let header = last + 2;
        let length = buffer[1..header].iter().rfold(0, |length, byte| length << 7 | usize::from(byte & 0x7f));
        if buffer.len() < header + length {
            return Ok(None);
        }
        let mut frame = buffer.split_to(header + length);
        let publish = identify_publish(frame[0], &frame[header..]);
        match (Codec::new(0, 0).decode(&mut frame), publish) {
            (Err(error), Some((topic, id))) => {
                Ok(Some(Received::InvalidPublish { topic, id, reason: format!("invalid PUBLISH packet: {error}") }))
            }
            (result, _) => Ok(result?.map(|(packet, _)| Received::Packet(packet))),
        }
    }
}

/// Returns the topic and the packet id of a PUBLISH.
fn identify_publish(first_byte: u8, mut body: &[u8]) -> Option<(String, Option<NonZeroU16>)> {
    let length = body.try_get_u16().ok().filter(|_| first_byte >> 4 == PUBLISH)?;
    let (topic, mut rest) = body.split_at_checked(length.into())?;
    let id = if first_byte & QOS_BITS == 0 { None } else { Some(NonZeroU16::new(rest.try_get_u16().ok()?)?) };
    Some((String::from_utf8_lossy(topic).into_owned(), id))
}
