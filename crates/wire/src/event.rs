//! The data stream between two brokers, which carries events.
//!
//! # Layout of an event frame's content, version 1
//!
//! | bytes | field |
//! | --- | --- |
//! | 1 | version: 1 |
//! | 1 | delivery mode: 0 best effort |
//! | 1 | flags: bit 0, each destination is followed by a slot; the other bits are zero |
//! | 2 | hop limit, little-endian |
//! | varint | number of destinations, at least 1 |
//! | for each | varint: its id minus the previous id, or minus zero for the first; strictly ascending |
//! | | if there are slots, varint: 0 for none, else 1 + the number of the source's last event to this destination. Slots are reserved for detecting gaps: they are skipped and never written |
//! | varint | length of the extensions |
//! | that many | extensions, skipped |
//! | 24 | the event's id: origin, incarnation, sequence, little-endian |
//! | the rest | the encoded [`enroute_filter::Event`], neither copied nor inspected |
//!
//! A forwarding broker writes a new header in front of the same event bytes. Broker ids are uniformly distributed, so
//! each of n destinations takes about 64 - log2(n) bits.

use crate::frame::{PREFIX_SIZE, frame_length};
use crate::layout::{Reader, put_varint, varint_size};
use crate::{DataHello, Frame, Kind, Traffic, WireError};
use bytes::{BufMut, Bytes, BytesMut};
use enroute_filter::Limit;
use enroute_types::{BrokerId, EventFrame, EventId};
use smallvec::SmallVec;

const VERSION: u8 = 1;
const BEST_EFFORT: u8 = 0;
const FLAG_SLOTS: u8 = 1;
/// The version, mode and flags of every frame that this crate writes.
pub(crate) const HEADER_START: [u8; 3] = [VERSION, BEST_EFFORT, 0];

/// The encoded size of an event id.
pub(crate) const EVENT_ID_SIZE: usize = 24;

/// The maximum number of destinations in one frame.
pub const MAX_DESTINATIONS: usize = 65_536;
/// The maximum size in bytes of a frame's extensions.
pub const MAX_EXTENSION: usize = 4 * 1024;
/// The maximum size in bytes of an encoded event: its header, attributes and payload.
pub const MAX_EVENT: usize = 12 + Limit::AttributeData.default_maximum() + Limit::Payload.default_maximum();
/// The maximum size of a frame's header. A destination and its slot are varints of at most ten bytes each.
pub(crate) const MAX_HEADER: usize = 64 + MAX_EXTENSION + 20 * MAX_DESTINATIONS;

/// A frame of the data stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataFrame {
    /// The first frame from the broker that opened the stream.
    Hello(DataHello),
    /// An event.
    Event(EventFrame),
}

impl DataFrame {
    /// Decodes a frame. The event shares the frame's memory and is not validated.
    ///
    /// # Errors
    /// The content violates its layout or limits, or a data stream may not carry this kind of frame.
    pub fn decode(frame: Frame) -> Result<DataFrame, WireError> {
        match frame.kind {
            Kind::DataHello => Ok(DataFrame::Hello(DataHello::read(&frame)?)),
            Kind::Event => Ok(DataFrame::Event(read_event(frame)?)),
            _ => Err(frame.misplaced(Traffic::Data)),
        }
    }

    /// Appends the frame.
    ///
    /// # Errors
    /// As [`encode_event_header`]. `out` is unchanged then.
    pub fn encode(&self, out: &mut BytesMut) -> Result<(), WireError> {
        match self {
            DataFrame::Hello(hello) => hello.put_frame(out),
            DataFrame::Event(frame) => encode_event_frame(frame, out),
        }
    }
}

/// Appends an event as a frame.
///
/// # Errors
/// As [`encode_event_header`]. `out` is unchanged then.
pub fn encode_event_frame(frame: &EventFrame, out: &mut BytesMut) -> Result<(), WireError> {
    encode_event_header(frame, out)?;
    out.extend_from_slice(&frame.event);
    Ok(())
}

/// Appends an event's frame without the event, for vectored writes. The caller must write the event's bytes next.
///
/// # Errors
/// The destinations are empty, too many or not strictly ascending, or the event is too long. `out` is unchanged then.
pub fn encode_event_header(frame: &EventFrame, out: &mut BytesMut) -> Result<(), WireError> {
    let kind = Kind::Event;
    check_destinations(&frame.destinations)?;
    check_event(kind, &frame.event)?;
    let start = out.len();
    let [version, mode, flags] = HEADER_START;
    out.put_slice(&[0, 0, 0, 0, kind as u8, version, mode, flags]);
    out.put_u16_le(frame.hop_limit);
    put_varint(out, frame.destinations.len() as u64);
    for difference in differences(&frame.destinations) {
        put_varint(out, difference);
    }
    put_varint(out, 0);
    put_event_id(out, frame.id);
    // The destinations and the event are within their limits, so the frame is within its limit too.
    let length = frame_length(out.len() - start - PREFIX_SIZE + frame.event.len());
    out[start..start + length.len()].copy_from_slice(&length);
    Ok(())
}

/// The size in bytes of the frame that [`encode_event_frame`] appends.
pub fn event_frame_size(frame: &EventFrame) -> usize {
    PREFIX_SIZE + header_size(frame) + frame.event.len()
}

fn header_size(frame: &EventFrame) -> usize {
    let destinations: usize = differences(&frame.destinations).map(varint_size).sum();
    5 + varint_size(frame.destinations.len() as u64) + destinations + 1 + EVENT_ID_SIZE
}

/// Delta-encodes the ids. The subtraction wraps unless they ascend, which [`check_destinations`] ensures.
fn differences(destinations: &[BrokerId]) -> impl Iterator<Item = u64> {
    let mut before = 0;
    destinations.iter().map(move |id| id.0.wrapping_sub(std::mem::replace(&mut before, id.0)))
}

fn check_destinations(destinations: &[BrokerId]) -> Result<(), WireError> {
    let kind = Kind::Event;
    let (found, limit) = (destinations.len() as u64, MAX_DESTINATIONS as u64);
    if found > limit {
        Err(WireError::TooMany { kind, what: "destinations", found, limit })
    } else if destinations.is_empty() {
        Err(WireError::Malformed { kind, what: "no destination".into() })
    } else if !destinations.is_sorted_by(|a, b| a < b) {
        Err(WireError::Malformed { kind, what: "destinations are not strictly ascending".into() })
    } else {
        Ok(())
    }
}

fn read_event(frame: Frame) -> Result<EventFrame, WireError> {
    let kind = frame.kind;
    let mut reader = Reader::new(kind, frame.content);
    let version = reader.u8("version")?;
    if version != VERSION {
        return Err(WireError::EventVersion { found: version, known: VERSION });
    }
    let mode = reader.u8("delivery mode")?;
    if mode != BEST_EFFORT {
        return Err(WireError::EventMode { found: mode, known: BEST_EFFORT });
    }
    let flags = reader.u8("flags")?;
    if flags & !FLAG_SLOTS != 0 {
        return Err(reader.malformed(format!("unknown flags {flags:#04x}")));
    }
    let hop_limit = reader.u16("hop limit")?;
    let destinations = read_destinations(&mut reader, flags & FLAG_SLOTS != 0)?;
    let extension = reader.count("bytes of extensions", MAX_EXTENSION)?;
    reader.skip(extension, "extensions")?;
    let id = read_event_id(&mut reader)?;
    let event = read_event_bytes(kind, reader)?;
    Ok(EventFrame { hop_limit, destinations, id, event })
}

fn read_destinations(reader: &mut Reader, slots: bool) -> Result<SmallVec<BrokerId, 2>, WireError> {
    let count = reader.count("destinations", MAX_DESTINATIONS)?;
    if count == 0 {
        return Err(reader.malformed("no destination"));
    }
    let mut destinations = SmallVec::with_capacity(count);
    let mut id = 0u64;
    for index in 0..count {
        let difference = reader.varint("destinations")?;
        if difference == 0 && index > 0 {
            return Err(reader.malformed("a destination stands twice"));
        }
        id = id.checked_add(difference).ok_or_else(|| reader.malformed("a destination exceeds 64 bits"))?;
        destinations.push(BrokerId(id));
        if slots {
            reader.varint("slot of a destination")?;
        }
    }
    Ok(destinations)
}

#[inline(always)]
pub(crate) fn put_event_id(out: &mut BytesMut, id: EventId) {
    out.put_slice([id.origin.0.to_le_bytes(), id.incarnation.to_le_bytes(), id.sequence.to_le_bytes()].as_flattened());
}

pub(crate) fn read_event_id(reader: &mut Reader) -> Result<EventId, WireError> {
    Ok(EventId {
        origin: BrokerId(reader.u64("event id")?),
        incarnation: reader.u64("event id")?,
        sequence: reader.u64("event id")?,
    })
}

/// Returns the rest of a frame as an event, checking only its length.
pub(crate) fn read_event_bytes(kind: Kind, reader: Reader) -> Result<Bytes, WireError> {
    let event = reader.rest();
    check_event(kind, &event)?;
    Ok(event)
}

pub(crate) fn check_event(kind: Kind, event: &[u8]) -> Result<(), WireError> {
    let (found, limit) = (event.len(), MAX_EVENT);
    if found <= limit { Ok(()) } else { Err(WireError::TooLong { kind, found, limit }) }
}
