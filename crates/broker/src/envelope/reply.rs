//! Replies to requests. The frame's id is that of the request with a higher sequence, which gives the kind.

use super::reserved::reply_kind::{ANSWER, GROUP_RESPONDERS, RESPONDERS};
use crate::EventId;
use bytes::Bytes;

/// The content of a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u64)]
pub(crate) enum ReplyKind {
    /// A responder's event.
    Answer = ANSWER,
    /// A [`ResponderCount`] of the subscribers at one broker.
    Responders = RESPONDERS,
    /// A [`ResponderCount`] of one group.
    GroupResponders = GROUP_RESPONDERS,
}

/// A message on its way back to a requester.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ReplyMessage {
    pub(crate) request: EventId,
    pub(crate) kind: ReplyKind,
    pub(crate) body: Bytes,
}

impl ReplyMessage {
    /// The id of the frame that carries this message.
    pub(crate) fn frame_id(&self) -> EventId {
        EventId { sequence: self.request.sequence + self.kind as u64, ..self.request }
    }
}

/// The request and the kind of reply that a frame id names, or `None` for the id of an event.
#[inline]
pub(super) fn read_id(id: EventId) -> Option<(EventId, ReplyKind)> {
    let request = EventId::of_request(id.origin, id.incarnation);
    let kind = match id.sequence.checked_sub(request.sequence)? {
        ANSWER => ReplyKind::Answer,
        RESPONDERS => ReplyKind::Responders,
        GROUP_RESPONDERS => ReplyKind::GroupResponders,
        _ => return None,
    };
    Some((request, kind))
}

/// Whether a frame with this id carries a reply to a request instead of an event.
pub fn is_about_request(id: EventId) -> bool {
    read_id(id).is_some()
}

/// The report of one broker or group on the recipients of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ResponderCount {
    /// The number of recipients that may reply.
    pub(crate) responders: u32,
    /// The sum of the ids to which the reporter forwarded the request, minus its own id.
    pub(crate) outstanding: u64,
}

impl ResponderCount {
    /// `forwarded` is the sum of the ids to which `reporter` has forwarded the request.
    pub(crate) fn new(reporter: u64, responders: usize, forwarded: u64) -> ResponderCount {
        ResponderCount {
            responders: u32::try_from(responders).unwrap_or(u32::MAX),
            outstanding: forwarded.wrapping_sub(reporter),
        }
    }

    pub(crate) fn to_bytes(self) -> Bytes {
        [&self.responders.to_le_bytes()[..], &self.outstanding.to_le_bytes()].concat().into()
    }

    pub(crate) fn read(body: &[u8]) -> Option<ResponderCount> {
        let (responders, rest) = body.split_first_chunk()?;
        Some(ResponderCount {
            responders: u32::from_le_bytes(*responders),
            outstanding: u64::from_le_bytes(*rest.first_chunk()?),
        })
    }
}
