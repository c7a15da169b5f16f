//! Fast paths for the three kinds of frame that make up nearly all traffic. They decode in place and in one step.
//!
//! Each function returns `None` and consumes nothing unless the next frame is complete, of its kind and in its usual
//! form. All other frames are left to [`FrameReader::next_frame`] and the general decoders, which also report errors.

use crate::event::{EVENT_ID_SIZE, HEADER_START};
use crate::layout::split_varint;
use crate::{FrameReader, Kind, MAX_EVENT, Names};
use bytes::Bytes;
use enroute_types::{BrokerId, Delivery, EventFrame, EventId, RequestId};
use smallvec::SmallVec;

impl FrameReader {
    /// Returns the next frame if it is a best-effort publication. The event is not validated.
    #[inline(always)]
    pub fn next_publication(&mut self) -> Option<(RequestId, Bytes)> {
        let content = self.peek(Kind::Publish, MAX_EVENT)?;
        let (request, event) = content.split_first_chunk()?;
        Some((RequestId(u64::from_le_bytes(*request)), self.take(content.len(), event.len())))
    }

    /// Returns the next frame if it is an event with one destination. The event is not validated.
    #[inline(always)]
    pub fn next_event(&mut self) -> Option<EventFrame> {
        let content = self.peek(Kind::Event, MAX_EVENT)?;
        let &[low, high, 1, ref rest @ ..] = content.strip_prefix(&HEADER_START)? else { return None };
        let (destination, [0, rest @ ..]) = split_varint(rest)? else { return None };
        let (id, event) = split_event_id(rest)?;
        let event = self.take(content.len(), event.len());
        let destinations = SmallVec::inline([BrokerId(destination)]);
        Some(EventFrame { hop_limit: u16::from_le_bytes([low, high]), destinations, id, event })
    }

    /// Returns the next frame if it is a delivery with the same names as the previous one. The event is not validated.
    #[inline(always)]
    pub fn next_delivery(&mut self, names: &Names) -> Option<Delivery> {
        let content = self.peek(Kind::Delivery, MAX_EVENT)?;
        let (id, rest) = split_event_id(content)?;
        let (subscriptions, event) = names.split_latest(rest)?;
        Some(Delivery { id, subscriptions, event: self.take(content.len(), event.len()) })
    }
}

#[inline(always)]
fn split_event_id(bytes: &[u8]) -> Option<(EventId, &[u8])> {
    let (id, rest) = bytes.split_first_chunk::<EVENT_ID_SIZE>()?;
    let word = |place: usize| u64::from_le_bytes(id.as_chunks().0[place]);
    Some((EventId { origin: BrokerId(word(0)), incarnation: word(1), sequence: word(2) }, rest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClientFrame, DataFrame, Frame, ServerFrame, Traffic, WireError};
    use bytes::BytesMut;
    use std::fmt::Debug;

    const ID: EventId = EventId { origin: BrokerId(7), incarnation: 8, sequence: 9 };
    const EVENT: Bytes = Bytes::from_static(b"event");

    /// Checks that the fast path accepts `frame`. If any byte is changed, the frame is truncated or the stream is
    /// another one, the fast path must agree with the general decoder or decline.
    fn agree<T: Debug + PartialEq>(
        traffic: Traffic,
        frame: &[u8],
        fast_path: impl Fn(&mut FrameReader) -> Option<T>,
        decode: fn(Frame) -> Result<T, WireError>,
    ) {
        let is_read = |traffic, bytes: &[u8]| {
            let [mut quick, mut slow] = [traffic; 2].map(FrameReader::new);
            quick.push(bytes);
            slow.push(bytes);
            let read = fast_path(&mut quick);
            if read.is_some() {
                assert_eq!(read, decode(slow.next_frame().unwrap().unwrap()).ok(), "{bytes:?}");
            }
            assert_eq!(quick.pending(), slow.pending(), "{bytes:?}");
            read.is_some()
        };
        assert!(is_read(traffic, frame) && !is_read(Traffic::Control, frame));
        for place in 0..frame.len() {
            assert!(!is_read(traffic, &frame[..place]));
            let mut changed = frame.repeat(2);
            for byte in 0..=u8::MAX {
                changed[place] = byte;
                is_read(traffic, &changed);
            }
        }
    }

    #[test]
    fn publications_are_read_as_the_decoder_reads_them() {
        let (frame, mut bytes) = (|(request, event)| ClientFrame::Publish { request, event }, BytesMut::new());
        frame((RequestId(300), EVENT)).encode(&mut bytes).unwrap();
        agree(Traffic::FromClient, &bytes, |frames| frames.next_publication().map(frame), ClientFrame::decode);
    }

    #[test]
    fn events_are_read_as_the_decoder_reads_them() {
        for destination in [0, 300, 1 << 62, u64::MAX] {
            let (destinations, mut bytes) = (SmallVec::from(&[BrokerId(destination)]), BytesMut::new());
            DataFrame::Event(EventFrame { hop_limit: 258, destinations, id: ID, event: EVENT })
                .encode(&mut bytes)
                .unwrap();
            agree(Traffic::Data, &bytes, |frames| frames.next_event().map(DataFrame::Event), DataFrame::decode);
        }
    }

    #[test]
    fn deliveries_are_read_as_the_decoder_reads_them() {
        let (subscriptions, mut bytes) = (["a".into(), "bc".into()].into(), BytesMut::new());
        ServerFrame::Delivery(Delivery { id: ID, subscriptions, event: EVENT }).encode(&mut bytes).unwrap();
        let (mut names, mut first) = (Names::default(), FrameReader::new(Traffic::ToClient));
        first.push(&bytes);
        ServerFrame::decode_sharing(first.next_frame().unwrap().unwrap(), &mut names).unwrap();
        let fast_path = |frames: &mut FrameReader| frames.next_delivery(&names).map(ServerFrame::Delivery);
        agree(Traffic::ToClient, &bytes, fast_path, ServerFrame::decode);
    }
}
