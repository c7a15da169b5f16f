//! Framing: the kinds of frames, the streams that carry them, their size limits, and splitting a byte stream into
//! frames.

use crate::client::RECEIPTS_SIZE;
use crate::event::EVENT_ID_SIZE;
use crate::{MAX_CONTROL, MAX_DELIVERY_NAMES, MAX_EVENT, MAX_HELLO, MAX_NAME_BYTES, MAX_STATUS, WireError, event, mac};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::fmt;

/// The size of a frame's length and kind, which precede its content.
pub(crate) const PREFIX_SIZE: usize = 5;

/// A client copies content up to this size out of the read buffer. An application may hold an event for a long time,
/// and a slice would keep the whole buffer alive. For larger content, the copy costs more than sharing wastes. Brokers
/// never copy here, because they forward or decode each frame immediately.
const MAX_COPIED_BYTES: usize = 16 * 1024;

/// The kind and direction of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    /// Control messages between brokers.
    Control,
    /// Events between brokers.
    Data,
    /// From a client to its broker.
    FromClient,
    /// From a broker to its client.
    ToClient,
}

impl fmt::Display for Traffic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Traffic::Control => "broker control",
            Traffic::Data => "broker data",
            Traffic::FromClient => "client-to-broker",
            Traffic::ToClient => "broker-to-client",
        })
    }
}

/// The kind of a frame. The discriminants are the bytes on the wire. [`LinkFrame`](crate::LinkFrame)s use further ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// [`Hello`](crate::Hello).
    Hello = 0x01,
    /// [`HelloAck`](crate::HelloAck).
    HelloAck = 0x02,
    /// [`HelloRefused`](crate::HelloRefused), to a broker or a client.
    HelloRefused = 0x03,
    /// [`Goodbye`](crate::Goodbye), from either end of any stream but data.
    Goodbye = 0x04,
    /// A heartbeat.
    KeepAlive = 0x05,
    /// A [`Message`](enroute_types::Message).
    Message = 0x06,
    /// A [`Message`](enroute_types::Message) with its origin's signature or MACs.
    Signed = 0x07,
    /// [`DataHello`](crate::DataHello).
    DataHello = 0x10,
    /// An [`EventFrame`](enroute_types::EventFrame).
    Event = 0x11,
    /// [`ClientHello`](crate::ClientHello).
    ClientHello = 0x20,
    /// [`ServerHello`](crate::ServerHello).
    ServerHello = 0x21,
    /// A [`Command`](enroute_types::Command) with the number of the request.
    Request = 0x22,
    /// An event to publish, with the number of the request.
    Publish = 0x23,
    /// A request for the broker's status.
    StatusRequest = 0x24,
    /// A [`Reply`](enroute_types::Reply).
    Reply = 0x25,
    /// The broker's status.
    Status = 0x26,
    /// A [`Delivery`](enroute_types::Delivery).
    Delivery = 0x27,
    /// Credit for further deliveries.
    Credit = 0x28,
    /// The receipts of consecutive publications.
    Receipts = 0x29,
    /// The number of events dropped for a slow client.
    Lost = 0x2a,
    /// An event to publish with a [`Purpose`](enroute_types::Purpose), and the number of the request.
    PublishAs = 0x2b,
    /// Reliable events that a client may have missed.
    Gap = 0x2c,
    /// An event of a durable subscription, which the client must acknowledge.
    DurableDelivery = 0x2d,
    /// Another client has taken over a durable subscription.
    TakenOver = 0x2e,
    /// A replay has delivered all events from the past.
    CaughtUp = 0x2f,
    /// A subscriber's reply to a client's request.
    Answer = 0x30,
    /// An event whose route a client asks for.
    Trace = 0x31,
    /// The access rules have narrowed or ended a client's subscription.
    Judged = 0x32,
}

impl Kind {
    /// Every kind.
    pub const ALL: [Kind; 28] = [
        Kind::Hello,
        Kind::HelloAck,
        Kind::HelloRefused,
        Kind::Goodbye,
        Kind::KeepAlive,
        Kind::Message,
        Kind::Signed,
        Kind::DataHello,
        Kind::Event,
        Kind::ClientHello,
        Kind::ServerHello,
        Kind::Request,
        Kind::Publish,
        Kind::StatusRequest,
        Kind::Reply,
        Kind::Status,
        Kind::Delivery,
        Kind::Credit,
        Kind::Receipts,
        Kind::Lost,
        Kind::PublishAs,
        Kind::Gap,
        Kind::DurableDelivery,
        Kind::TakenOver,
        Kind::CaughtUp,
        Kind::Answer,
        Kind::Trace,
        Kind::Judged,
    ];

    fn from_byte(byte: u8) -> Option<Kind> {
        static BY_BYTE: [Option<Kind>; 256] = {
            let (mut kinds, mut place) = ([None; 256], 0);
            while place < Kind::ALL.len() {
                kinds[Kind::ALL[place] as usize] = Some(Kind::ALL[place]);
                place += 1;
            }
            kinds
        };
        BY_BYTE[usize::from(byte)]
    }

    /// The streams that may carry this kind of frame.
    #[inline]
    pub const fn places(self) -> &'static [Traffic] {
        self.properties().1
    }

    /// The maximum size of the content in bytes.
    pub const fn max_content(self) -> usize {
        self.properties().2
    }

    /// The display name, the allowed streams and the maximum content size.
    #[inline(always)]
    const fn properties(self) -> (&'static str, &'static [Traffic], usize) {
        use Traffic::{Control, Data, FromClient, ToClient};
        const DELIVERY: usize = EVENT_ID_SIZE + MAX_DELIVERY_NAMES + MAX_EVENT;
        match self {
            Kind::Hello => ("hello", &[Control], MAX_HELLO),
            Kind::HelloAck => ("hello acknowledgement", &[Control], MAX_HELLO),
            Kind::HelloRefused => ("hello refusal", &[Control, ToClient], MAX_HELLO),
            Kind::Goodbye => ("goodbye", &[Control, FromClient, ToClient], MAX_HELLO),
            Kind::KeepAlive => ("keep-alive", &[Control, FromClient, ToClient], 0),
            Kind::Message => ("control message", &[Control], MAX_CONTROL),
            Kind::Signed => ("signed message", &[Control], MAX_CONTROL + mac::MAX_MACS_SIZE),
            Kind::DataHello => ("data hello", &[Data], MAX_HELLO),
            Kind::Event => ("event", &[Data], event::MAX_HEADER + MAX_EVENT),
            Kind::ClientHello => ("client hello", &[FromClient], MAX_HELLO),
            Kind::ServerHello => ("server hello", &[ToClient], MAX_HELLO),
            Kind::Request => ("request", &[FromClient], MAX_CONTROL),
            Kind::Publish => ("publish", &[FromClient], 8 + MAX_EVENT),
            Kind::StatusRequest => ("status request", &[FromClient], 8),
            Kind::Reply => ("reply", &[ToClient], MAX_CONTROL),
            Kind::Status => ("status", &[ToClient], MAX_STATUS),
            // Defining a handle takes eight bytes more than listing its name. This leaves room for two million.
            Kind::Delivery => ("delivery", &[ToClient], DELIVERY + MAX_DELIVERY_NAMES),
            Kind::Credit => ("credit", &[FromClient], 4),
            Kind::Receipts => ("receipts", &[ToClient], RECEIPTS_SIZE),
            Kind::Lost => ("lost events", &[ToClient], 8),
            Kind::PublishAs => ("publish with a promise", &[FromClient], 9 + EVENT_ID_SIZE + MAX_EVENT),
            Kind::Gap => ("gap", &[ToClient], 2 * EVENT_ID_SIZE),
            Kind::DurableDelivery => ("durable delivery", &[ToClient], 26 + DELIVERY),
            Kind::TakenOver => ("taken-over subscription", &[ToClient], MAX_NAME_BYTES),
            Kind::CaughtUp => ("caught-up subscription", &[ToClient], MAX_NAME_BYTES),
            Kind::Answer => ("answer", &[ToClient], EVENT_ID_SIZE + MAX_EVENT),
            Kind::Trace => ("trace", &[FromClient], 8 + MAX_EVENT),
            Kind::Judged => ("judged subscription", &[ToClient], MAX_CONTROL),
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.properties().0)
    }
}

/// A frame with a valid kind and length, whose content is not decoded yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// Its kind.
    pub kind: Kind,
    /// Its content.
    pub content: Bytes,
}

impl Frame {
    /// Its size on the wire, in bytes.
    pub fn size(&self) -> usize {
        PREFIX_SIZE + self.content.len()
    }

    /// The error for a kind that a stream does not carry.
    pub(crate) fn misplaced(&self, traffic: Traffic) -> WireError {
        WireError::Misplaced { kind: self.kind, traffic }
    }
}

/// Splits one direction of a stream into frames, however the bytes arrive.
///
/// Take all complete frames before you read more. The reader then never holds more than one read plus twice the largest
/// frame that the stream allows.
#[derive(Debug)]
pub struct FrameReader {
    traffic: Traffic,
    /// The bytes that have been read and not consumed.
    buffer: BytesMut,
    /// The space for the next read, adjacent to the end of `buffer`.
    room: BytesMut,
}

impl FrameReader {
    /// A reader at the beginning of a stream.
    pub fn new(traffic: Traffic) -> FrameReader {
        FrameReader { traffic, buffer: BytesMut::new(), room: BytesMut::new() }
    }

    /// A reader that starts with these bytes, without copying them.
    pub fn with_bytes(traffic: Traffic, bytes: BytesMut) -> FrameReader {
        FrameReader { buffer: bytes, ..FrameReader::new(traffic) }
    }

    /// Returns a buffer to read into. It has `size` bytes, or fewer if a useful part of the previous buffer is left.
    /// Report the number of bytes read with [`FrameReader::filled`].
    pub fn room(&mut self, size: usize) -> &mut [u8] {
        // The room that doubling has made for a long frame stays until that frame is taken.
        let (min_free, max_free) = (size / 8, size.saturating_mul(4).max(self.buffer.len()));
        if self.room.len() <= min_free || self.room.len() > max_free {
            let read = self.buffer.len();
            // Doubling ensures that a long frame is copied at most twice in total.
            let more = size.max(read).max(1);
            if std::mem::take(&mut self.room).len() > max_free {
                self.buffer = BytesMut::from(&self.buffer[..]);
            }
            // This reuses memory that no frame refers to any more.
            self.buffer.reserve(more);
            self.buffer.resize(read + more, 0);
            self.room = self.buffer.split_off(read);
        }
        let size = size.clamp(1, self.room.len());
        &mut self.room[..size]
    }

    /// Records that `count` bytes have been read into the buffer from [`FrameReader::room`].
    pub fn filled(&mut self, count: usize) {
        // The two buffers are adjacent, so nothing is copied.
        self.buffer.unsplit(self.room.split_to(count));
    }

    /// Appends received bytes.
    pub fn push(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let room = self.room(bytes.len());
            let count = room.len();
            room.copy_from_slice(&bytes[..count]);
            self.filled(count);
            bytes = &bytes[count..];
        }
    }

    /// Returns the next frame if it is complete.
    ///
    /// # Errors
    /// The kind is unknown or not allowed on this stream, or the frame is too long. This is reported as soon as the
    /// length and the kind have arrived. An error is final: every further call returns it again.
    pub fn next_frame(&mut self) -> Result<Option<Frame>, WireError> {
        let Some(prefix) = self.buffer.first_chunk::<4>() else { return Ok(None) };
        let length = u32::from_le_bytes(*prefix) as usize;
        let Some(content_length) = length.checked_sub(1) else { return Err(WireError::EmptyFrame) };
        let Some(&byte) = self.buffer.get(4) else { return Ok(None) };
        let Some(kind) = Kind::from_byte(byte) else {
            return Err(WireError::UnknownKind { kind: byte, traffic: self.traffic });
        };
        if !kind.places().contains(&self.traffic) {
            return Err(WireError::Misplaced { kind, traffic: self.traffic });
        }
        check_length(kind, content_length)?;
        if self.buffer.len() < PREFIX_SIZE + content_length {
            return Ok(None);
        }
        Ok(Some(Frame { kind, content: self.take(content_length, content_length) }))
    }

    /// Returns the content of the next frame if it is complete, of this kind, allowed on this stream and within
    /// `max_length`.
    #[inline(always)]
    pub(crate) fn peek(&self, kind: Kind, max_length: usize) -> Option<&[u8]> {
        let (length, rest) = self.buffer.split_first_chunk()?;
        let (&byte, content) = rest.get(..u32::from_le_bytes(*length) as usize)?.split_first()?;
        (byte == kind as u8 && content.len() <= max_length && kind.places().contains(&self.traffic)).then_some(content)
    }

    /// The kind and the size of the next frame, which may be incomplete or invalid. Only `enroute-node` uses it, and it
    /// may change.
    pub fn announced(&self) -> Option<(Kind, usize)> {
        let (length, rest) = self.buffer.split_first_chunk()?;
        Some((Kind::from_byte(*rest.first()?)?, (u32::from_le_bytes(*length) as usize).saturating_add(4)))
    }

    /// Gives up the memory that a large frame has needed. Only `enroute-node` uses it, and it may change.
    pub fn shrink(&mut self) {
        (self.buffer, self.room) = (BytesMut::from(&self.buffer[..]), BytesMut::new());
    }

    /// The kind of the stream, and its unconsumed bytes.
    pub(crate) fn unread(&self) -> (Traffic, &[u8]) {
        (self.traffic, &self.buffer)
    }

    /// Consumes a frame with `length` bytes of content, and returns the `last` bytes of it.
    #[inline(always)]
    pub(crate) fn take(&mut self, length: usize, last: usize) -> Bytes {
        let (start, end) = (PREFIX_SIZE + length - last, PREFIX_SIZE + length);
        if self.traffic == Traffic::ToClient && last <= MAX_COPIED_BYTES {
            let bytes = Box::<[u8]>::from(&self.buffer[start..end]).into();
            self.buffer.advance(end);
            return bytes;
        }
        let mut bytes = self.buffer.split_to(end).freeze();
        bytes.advance(start);
        bytes
    }

    /// The number of unconsumed bytes. If any are left at the end of a stream, the stream ended in the middle of a
    /// frame.
    pub fn pending(&self) -> usize {
        self.buffer.len()
    }
}

/// The size of the first frame in the non-empty `bytes`, or their length if that is less.
pub fn first_frame_size(bytes: &[u8]) -> usize {
    let length = bytes.first_chunk::<4>().map_or(usize::MAX, |prefix| u32::from_le_bytes(*prefix) as usize);
    length.saturating_add(4).min(bytes.len())
}

/// Appends a frame whose content `fill` writes. After an error, `out` is unchanged.
#[inline(always)]
pub(crate) fn put_frame(
    out: &mut BytesMut,
    kind: Kind,
    fill: impl FnOnce(&mut BytesMut) -> Result<(), WireError>,
) -> Result<(), WireError> {
    let start = out.len();
    out.put_slice(&[0, 0, 0, 0, kind as u8]);
    let filled = fill(out).and_then(|()| check_length(kind, out.len() - start - PREFIX_SIZE));
    match filled {
        Ok(()) => {
            let length = frame_length(out.len() - start - PREFIX_SIZE);
            out[start..start + 4].copy_from_slice(&length);
        }
        Err(_) => out.truncate(start),
    }
    filled
}

/// Like [`put_frame`], for content whose encoding cannot fail.
#[inline(always)]
pub(crate) fn put_fields(out: &mut BytesMut, kind: Kind, fill: impl FnOnce(&mut BytesMut)) -> Result<(), WireError> {
    put_frame(out, kind, |out| {
        fill(out);
        Ok(())
    })
}

/// The first four bytes of a frame.
pub(crate) fn frame_length(content_length: usize) -> [u8; 4] {
    u32::try_from(content_length + 1).expect("limits of content are far below 4 GiB").to_le_bytes()
}

#[inline]
pub(crate) fn check_length(kind: Kind, found: usize) -> Result<(), WireError> {
    let limit = kind.max_content();
    if found <= limit { Ok(()) } else { Err(WireError::TooLong { kind, found, limit }) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_buffer_for_a_long_frame_moves_only_when_it_doubles() {
        let (mut frames, mut addresses) = (FrameReader::new(Traffic::Data), Vec::new());
        while frames.pending() < 256 << 10 {
            let count = frames.room(1 << 10).len();
            frames.filled(count);
            addresses.push(frames.buffer.as_ptr());
        }
        addresses.dedup();
        assert!(addresses.len() <= 9, "{} buffers", addresses.len());
    }
}
