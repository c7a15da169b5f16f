//! Deliveries that list their subscriptions by [handle](Handles).
//!
//! [`Kind`] is exhaustive, so they are frames of the kind [`Kind::Delivery`]:
//!
//! | bytes | field |
//! | --- | --- |
//! | 24 | event id |
//! | 2 | `0x80 0x00`, which is not a valid number of names |
//! | 4 | size of the definitions in bytes |
//! | | each definition: handle, four bytes; length of the name, varint; text |
//! | 4 | number of handles |
//! | 4 each | handles |
//! | | the event |
//!
//! A frame without handles has no event and needs no credit. It carries the definitions of a dropped delivery.

use crate::control::check_text;
use crate::event::{EVENT_ID_SIZE, check_event, put_event_id, read_event_bytes, read_event_id};
use crate::frame::{PREFIX_SIZE, frame_length, put_frame};
use crate::layout::{Reader, put_varint};
use crate::{Frame, Kind, MAX_NAME_BYTES, WireError};
use bytes::{BufMut, Bytes, BytesMut};
use enroute_types::{EventId, Handles};
use std::sync::Arc;

const KIND: Kind = Kind::Delivery;
const HANDLES_MARKER: [u8; 2] = [0x80, 0x00];
/// The size of a handle, of the number of handles, and of the size of the definitions.
const WORD_SIZE: usize = size_of::<u32>();
/// The size of the content before the definitions.
const HEADER_SIZE: usize = EVENT_ID_SIZE + HANDLES_MARKER.len() + WORD_SIZE;

/// A decoded delivery with handles.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HandleDelivery {
    /// The event's id.
    pub id: EventId,
    /// The definitions that apply from this delivery on.
    pub definitions: Vec<(u32, Arc<str>)>,
    /// The encoded event, not yet validated. It is empty if the frame has only definitions.
    pub event: Bytes,
    handles: Bytes,
}

impl HandleDelivery {
    /// Reads a frame, or returns `None` if it is for [`ServerFrame::decode`](crate::ServerFrame::decode).
    ///
    /// # Errors
    /// The content violates its layout or limits.
    pub fn decode(frame: &Frame) -> Result<Option<HandleDelivery>, WireError> {
        if frame.kind != KIND || !has_marker(&frame.content) {
            return Ok(None);
        }
        let mut reader = Reader::new(KIND, frame.content.clone());
        let id = read_event_id(&mut reader)?;
        reader.skip(HANDLES_MARKER.len(), "marker")?;
        let size = reader.u32("size of the definitions")? as usize;
        let definitions = read_definitions(Reader::new(KIND, reader.bytes(size, "definitions")?))?;
        let count = reader.u32("number of handles")? as usize;
        let handles = reader.bytes(count.saturating_mul(WORD_SIZE), "handles")?;
        let event = if count == 0 { reader.finish().map(|()| Bytes::new())? } else { read_event_bytes(KIND, reader)? };
        Ok(Some(HandleDelivery { id, definitions, event, handles }))
    }

    /// The handles of the matching subscriptions.
    pub fn handles(&self) -> impl ExactSizeIterator<Item = u32> {
        self.handles.as_chunks().0.iter().map(|handle| u32::from_le_bytes(*handle))
    }
}

fn has_marker(content: &[u8]) -> bool {
    content.get(EVENT_ID_SIZE..).is_some_and(|rest| rest.starts_with(&HANDLES_MARKER))
}

fn read_definitions(mut reader: Reader) -> Result<Vec<(u32, Arc<str>)>, WireError> {
    let mut definitions = Vec::new();
    while !reader.is_empty() {
        let handle = reader.u32("handle")?;
        let length = reader.count("bytes of a name", MAX_NAME_BYTES)?;
        let name = str::from_utf8(&reader.peek()[..length]).map_err(|_| reader.malformed("a name is not UTF-8"))?;
        definitions.push((handle, name.into()));
        reader.skip(length, "name")?;
    }
    Ok(definitions)
}

/// The size of a delivery's frame. The real frame has one more byte for each long name.
pub fn handle_delivery_size(event: &[u8], handles: &Handles) -> usize {
    let definitions: usize = handles.definitions.iter().map(|(_, name)| WORD_SIZE + 1 + name.len()).sum();
    PREFIX_SIZE + HEADER_SIZE + definitions + WORD_SIZE * (1 + handles.matching.len()) + event.len()
}

/// Appends the frame of a delivery with at least one handle.
///
/// # Errors
/// The event, a name or the frame exceeds the limits. `out` is unchanged then.
pub fn encode_handle_delivery(
    id: EventId,
    event: &[u8],
    handles: &Handles,
    out: &mut BytesMut,
) -> Result<(), WireError> {
    put_frame(out, KIND, |out| {
        check_event(KIND, event)?;
        put_event_id(out, id);
        out.put_slice(&HANDLES_MARKER);
        out.put_u32_le(0);
        let start = out.len();
        for (handle, name) in &handles.definitions {
            check_text(KIND, "name", name)?;
            out.put_u32_le(*handle);
            put_varint(out, name.len() as u64);
            out.put_slice(name.as_bytes());
        }
        // A size or count beyond 32 bits fails the check of the frame's length.
        let size = (out.len() - start) as u32;
        out[start - WORD_SIZE..start].copy_from_slice(&size.to_le_bytes());
        out.put_u32_le(handles.matching.len() as u32);
        let start = out.len();
        out.resize(start + WORD_SIZE * handles.matching.len(), 0);
        for (place, handle) in out[start..].as_chunks_mut().0.iter_mut().zip(handles.matching.iter()) {
            *place = handle.to_le_bytes();
        }
        out.put_slice(event);
        Ok(())
    })
}

/// Appends a frame with only the definitions of an encoded frame, if that is a delivery which has any. A broker that
/// drops a queued delivery must send this in its place.
pub fn keep_definitions(frame: &[u8], out: &mut BytesMut) {
    let Some(([.., kind], content)) = frame.split_first_chunk::<PREFIX_SIZE>() else { return };
    if *kind != KIND as u8 || !has_marker(content) {
        return;
    }
    let size = content.get(..HEADER_SIZE).and_then(<[u8]>::last_chunk).map_or(0, |size| u32::from_le_bytes(*size));
    if let Some(kept) = content.get(..HEADER_SIZE.saturating_add(size as usize)).filter(|_| size > 0) {
        out.put_slice(&frame_length(kept.len() + WORD_SIZE));
        out.put_u8(KIND as u8);
        out.put_slice(kept);
        out.put_u32_le(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FrameReader, ServerFrame, Traffic, encode_delivery};
    use enroute_types::{BrokerId, Delivery};

    const ID: EventId = EventId { origin: BrokerId(0), incarnation: 0, sequence: 0 };

    fn encoded(matching: &[u32], definitions: &[(u32, &str)]) -> BytesMut {
        let (mut handles, mut out) = (Handles::default(), BytesMut::new());
        handles.matching = matching.into();
        handles.definitions = definitions.iter().map(|&(handle, name)| (handle, name.into())).collect();
        encode_handle_delivery(ID, b"event", &handles, &mut out).unwrap();
        assert_eq!(out.len(), handle_delivery_size(b"event", &handles));
        out
    }

    fn read(bytes: &[u8]) -> Frame {
        let mut frames = FrameReader::new(Traffic::ToClient);
        frames.push(bytes);
        let frame = frames.next_frame().unwrap().unwrap();
        assert_eq!(frames.pending(), 0);
        frame
    }

    #[test]
    fn a_delivery_has_the_documented_bytes() {
        let frame = read(&encoded(&[258, 1], &[(1, "ab")]));
        let definitions = b"\x80\x00\x07\0\0\0\x01\0\0\0\x02ab";
        assert_eq!(
            frame.content[EVENT_ID_SIZE..],
            [&definitions[..], b"\x02\0\0\0\x02\x01\0\0\x01\0\0\0event"].concat()
        );
        let delivery = HandleDelivery::decode(&frame).unwrap().unwrap();
        assert_eq!(Vec::from_iter(delivery.handles()), [258, 1]);
        assert_eq!((delivery.definitions, &delivery.event[..]), (vec![(1, "ab".into())], &b"event"[..]));
        assert!(ServerFrame::decode(frame).is_err(), "it cannot be mistaken for a delivery with names");
    }

    #[test]
    fn a_million_names_that_fit_a_delivery_also_fit_as_definitions() {
        const COUNT: usize = 1 << 20;
        let (mut handles, name) = (Handles::default(), Arc::from("x".repeat(crate::MAX_DELIVERY_NAMES / COUNT - 1)));
        handles.matching.resize(COUNT, 0);
        handles.definitions.resize(COUNT, (0, name));
        assert!(handle_delivery_size(&vec![0; crate::MAX_EVENT], &handles) <= KIND.max_content());
    }

    #[test]
    fn only_definitions_are_kept_of_a_dropped_frame() {
        let (mut kept, mut with_names) = (BytesMut::new(), BytesMut::new());
        let subscriptions = vec![Arc::from(""); 128].into();
        encode_delivery(&Delivery { id: ID, event: Bytes::from_static(b"e"), subscriptions }, &mut with_names).unwrap();
        assert_eq!(HandleDelivery::decode(&read(&with_names)), Ok(None));
        for frame in [with_names, encoded(&[1, 2], &[]), encoded(&[1, 2], &[(2, "b")])] {
            keep_definitions(&frame, &mut kept);
        }
        let delivery = HandleDelivery::decode(&read(&kept)).unwrap().unwrap();
        assert_eq!((delivery.handles().len(), delivery.event.len()), (0, 0));
        assert_eq!(delivery.definitions, [(2, "b".into())]);
    }

    #[test]
    fn a_damaged_frame_is_refused_or_decoded_within_its_size() {
        let content = read(&encoded(&[0, 1], &[(0, "é"), (1, "b")])).content.to_vec();
        let decode = |content: &[u8]| HandleDelivery::decode(&Frame { kind: KIND, content: content.to_vec().into() });
        for place in EVENT_ID_SIZE + HANDLES_MARKER.len()..content.len() - b"event".len() {
            assert!(decode(&content[..place]).is_err(), "cut at {place}");
            let mut changed = content.clone();
            for byte in 0..=u8::MAX {
                changed[place] = byte;
                if let Ok(Some(delivery)) = decode(&changed) {
                    assert!(WORD_SIZE * (delivery.handles().len() + delivery.definitions.len()) < content.len());
                }
            }
        }
    }
}
