//! The age of a plain delivery.
//!
//! It has a frame of its own, which directly precedes the delivery and needs no credit. Deliveries without an age thus
//! keep their layout and their fast path. [`Kind`] is exhaustive, so the frame is of the kind [`Kind::Delivery`]:
//!
//! | bytes | field |
//! | --- | --- |
//! | 24 | event id |
//! | 2 | `0x81 0x00`, which is not a valid number of names |
//! | 8 | age in microseconds |
//!
//! Every durable event has this frame. If its age is unknown, the id is all zeros, which no event has.
//!
//! A durable delivery always has an age. Its highest bit says that the rest is only the measured part of an
//! unknown age.

use crate::event::{EVENT_ID_SIZE, put_event_id, read_event_id};
use crate::frame::frame_length;
use crate::layout::Reader;
use crate::{Frame, Kind, WireError};
use bytes::{BufMut, BytesMut};
use enroute_types::EventId;
use std::time::Duration;

const KIND: Kind = Kind::Delivery;
const MARKER: [u8; 2] = [0x81, 0x00];
const UNKNOWN: Duration = Duration::from_micros(1 << 63);

/// Appends the age of the delivery that follows.
pub fn encode_age(id: EventId, age: Duration, out: &mut BytesMut) {
    out.put_slice(&frame_length(EVENT_ID_SIZE + MARKER.len() + size_of::<u64>()));
    out.put_u8(KIND as u8);
    put_event_id(out, id);
    out.put_slice(&MARKER);
    out.put_u64_le(u64::try_from(age.as_micros()).unwrap_or(u64::MAX));
}

/// Appends the mark of a durable event whose age is unknown.
pub fn encode_unknown_age(out: &mut BytesMut) {
    encode_age(EventId { origin: enroute_types::BrokerId(0), incarnation: 0, sequence: 0 }, Duration::ZERO, out);
}

/// Reads the age of the delivery that follows, or returns `None` for any other frame.
///
/// # Errors
/// The content violates its layout.
#[inline]
pub fn decode_age(frame: &Frame) -> Result<Option<(EventId, Duration)>, WireError> {
    if frame.kind != KIND || !frame.content.get(EVENT_ID_SIZE..).is_some_and(|rest| rest.starts_with(&MARKER)) {
        return Ok(None);
    }
    let mut reader = Reader::new(KIND, frame.content.clone());
    let id = read_event_id(&mut reader)?;
    reader.skip(MARKER.len(), "marker")?;
    let age = Duration::from_micros(reader.u64("age")?);
    reader.finish().map(|()| Some((id, age)))
}

/// The age field of a durable delivery whose age is unknown.
pub fn mark_unknown_age(measured: Duration) -> Duration {
    measured.saturating_add(UNKNOWN)
}

/// The inverse of [`mark_unknown_age`]. Returns `None` for a field without the mark.
pub fn read_unknown_age(field: Duration) -> Option<Duration> {
    field.checked_sub(UNKNOWN)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FrameReader, ServerFrame, Traffic};
    use enroute_types::BrokerId;

    #[test]
    fn an_age_is_read_back_and_never_passes_for_a_delivery() {
        let (id, age) = (EventId { origin: BrokerId(1), incarnation: 2, sequence: 3 }, Duration::from_hours(72));
        let mut bytes = BytesMut::new();
        encode_age(id, age, &mut bytes);
        let frame = FrameReader::with_bytes(Traffic::ToClient, bytes).next_frame().unwrap().unwrap();
        assert_eq!(decode_age(&frame), Ok(Some((id, age))));
        assert!(decode_age(&Frame { kind: KIND, content: frame.content.slice(..30) }).is_err());
        assert!(ServerFrame::decode(frame).is_err());
    }
}
