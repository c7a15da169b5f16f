//! The control stream between two brokers.

use crate::frame::{PREFIX_SIZE, put_fields, put_frame};
use crate::layout::Reader;
use crate::{Frame, Hello, HelloAck, HelloRefused, Kind, MAX_TEXT, ShortText, Traffic, WireError, codec, signed};
use bytes::{Bytes, BytesMut};
use enroute_types::{CloseReason, MAX_ADDRESSES, MAX_BATCH_BYTES, MAX_INVITATION, Message};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The maximum size in bytes of a control message, a client's command, or a reply.
pub const MAX_CONTROL: usize = 1024 * 1024;

/// A full batch must fit into a frame with the message's kind and the lengths of its three lists.
const _: () = assert!(MAX_BATCH_BYTES + 1 + 3 * 9 <= MAX_CONTROL);

/// A frame of the control stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ControlFrame {
    /// The first frame from the broker that dialled.
    Hello(Hello),
    /// The first frame from the other broker, if it accepts the link.
    HelloAck(HelloAck),
    /// The only frame from the other broker, if it refuses the link.
    HelloRefused(HelloRefused),
    /// A control message.
    Message(Message),
    /// A heartbeat.
    KeepAlive,
    /// The last frame.
    Goodbye(Goodbye),
}

impl ControlFrame {
    /// Decodes a frame.
    ///
    /// # Errors
    /// The content violates its layout or limits, or a control stream may not carry this kind of frame.
    pub fn decode(frame: &Frame) -> Result<ControlFrame, WireError> {
        let mut reader = Reader::new(frame.kind, frame.content.clone());
        match frame.kind {
            Kind::Hello => Ok(ControlFrame::Hello(Hello::read(&mut reader)?)),
            Kind::HelloAck => Ok(ControlFrame::HelloAck(HelloAck::read(&mut reader)?)),
            Kind::HelloRefused => Ok(ControlFrame::HelloRefused(HelloRefused::read(&mut reader)?)),
            Kind::Message | Kind::Signed => {
                let message = if frame.kind == Kind::Signed {
                    signed::read(frame)?
                } else {
                    codec::read(frame.kind, &frame.content)?
                };
                check_texts(&message).map(|()| ControlFrame::Message(message))
            }
            Kind::KeepAlive => reader.finish().map(|()| ControlFrame::KeepAlive),
            Kind::Goodbye => Ok(ControlFrame::Goodbye(Goodbye::read(&frame.content)?)),
            _ => Err(frame.misplaced(Traffic::Control)),
        }
    }

    /// Appends the frame.
    ///
    /// # Errors
    /// A message exceeds the limits. `out` is unchanged then.
    pub fn encode(&self, out: &mut BytesMut) -> Result<(), WireError> {
        match self {
            ControlFrame::Hello(hello) => put_fields(out, Kind::Hello, |out| hello.put(out)),
            ControlFrame::HelloAck(ack) => put_fields(out, Kind::HelloAck, |out| ack.put(out)),
            ControlFrame::HelloRefused(refused) => put_fields(out, Kind::HelloRefused, |out| refused.put(out)),
            ControlFrame::Message(message) => encode_message(message, out),
            ControlFrame::KeepAlive => put_frame(out, Kind::KeepAlive, |_| Ok(())),
            ControlFrame::Goodbye(goodbye) => goodbye.put_frame(out),
        }
    }
}

/// Appends a control message as a frame, with its signature if it has one.
///
/// # Errors
/// The message exceeds the limits. `out` is unchanged then.
pub fn encode_message(message: &Message, out: &mut BytesMut) -> Result<(), WireError> {
    check_texts(message)?;
    match signed::is_signed(message) {
        true => put_frame(out, Kind::Signed, |out| signed::put(message, out)),
        false => put_frame(out, Kind::Message, |out| codec::put(out, Kind::Message, message)),
    }
}

/// The size in bytes of the frame that [`encode_message`] appends.
pub fn message_size(message: &Message) -> usize {
    PREFIX_SIZE + if signed::is_signed(message) { signed::size(message) } else { codec::size(message) }
}

/// Link states are flooded through the whole network, so their texts are limited at the first hop.
fn check_texts(message: &Message) -> Result<(), WireError> {
    let Message::LinkState(state) = message else { return Ok(()) };
    let kind = Kind::Message;
    check_text(kind, "peer id", &state.peer_id)?;
    if state.addresses.len() > MAX_ADDRESSES {
        let (found, limit) = (state.addresses.len() as u64, MAX_ADDRESSES as u64);
        return Err(WireError::TooMany { kind, what: "addresses", found, limit });
    }
    if let Some(found) = state.invitation.as_ref().map(Bytes::len).filter(|&found| found > MAX_INVITATION) {
        return Err(WireError::TextTooLong { kind, what: "invitation", found, limit: MAX_INVITATION });
    }
    state.addresses.iter().try_for_each(|address| check_text(kind, "address", address))
}

pub(crate) fn check_text(kind: Kind, what: &'static str, text: &str) -> Result<(), WireError> {
    if text.len() <= MAX_TEXT {
        Ok(())
    } else {
        Err(WireError::TextTooLong { kind, what, found: text.len(), limit: MAX_TEXT })
    }
}

/// The reason why the sender closes a stream, to a broker or to a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Goodbye {
    /// The sender is shutting down or has finished.
    #[error("it is shutting down")]
    ShuttingDown,
    /// The sender's broker core has closed the link.
    #[error(transparent)]
    Closed(CloseReason),
    /// The sender could not decode a frame.
    #[error("it could not read what was sent: {0}")]
    Unreadable(ShortText),
    /// The sender has received nothing for too long.
    #[error("it heard nothing for too long")]
    Silent,
    /// The queue for the receiver overflowed: with control messages for a broker, or with deliveries for a client whose
    /// policy is to be disconnected.
    #[error("too much was waiting to be sent")]
    TooSlow,
    /// Any other reason.
    #[error("{0}")]
    Other(ShortText),
}

impl Goodbye {
    /// Appends the frame; texts that are too long are clipped.
    pub(crate) fn put_frame(&self, out: &mut BytesMut) -> Result<(), WireError> {
        put_frame(out, Kind::Goodbye, |out| codec::put(out, Kind::Goodbye, &self.clipped()))
    }

    /// Reads the content of the frame.
    pub(crate) fn read(content: &[u8]) -> Result<Goodbye, WireError> {
        codec::read::<Goodbye>(Kind::Goodbye, content).map(|goodbye| goodbye.clipped())
    }

    /// Returns a copy whose texts keep to the rules of [`ShortText`].
    fn clipped(&self) -> Goodbye {
        let clip = |text: &str| ShortText::clip(text).to_string();
        match self {
            Goodbye::Closed(CloseReason::Violation(text)) => Goodbye::Closed(CloseReason::Violation(clip(text))),
            Goodbye::Closed(CloseReason::IdClash { id, held_by, refused }) => {
                let (held_by, refused) = (Arc::from(clip(held_by)), Arc::from(clip(refused)));
                Goodbye::Closed(CloseReason::IdClash { id: *id, held_by, refused })
            }
            _ => self.clone(),
        }
    }
}
