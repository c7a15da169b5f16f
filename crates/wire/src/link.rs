//! The frames that only the two ends of a link see: probes, their acknowledgements, compressed blocks, and those
//! between a hub and its site.
//!
//! Each broker appends its [`LinkFeatures`] to its [`DataHello`]. Every broker announces probes, and every dialler
//! announces renewals. A link carries compressed blocks only if both brokers have announced them.
//!
//! | kind | stream | content |
//! | --- | --- | --- |
//! | `0x08` acknowledgement | control | the number of probes, four bytes; flags, one byte: bit 0, the receiver is behind |
//! | `0x09` renewal | control | an invitation |
//! | `0x0a` storage | control | flags, one byte: bit 0, the hub can store |
//! | `0x0b` report | control | a JSON object |
//! | `0x0c` hubs | control | the hub's time in seconds since 1970, eight bytes; a signed list of hubs |
//! | `0x0d` request for the status | control | none |
//! | `0x0e` status | control | flags, one byte: bit 0, this is the last part; a part of a JSON object |
//! | `0x12` probe | data | none |
//! | `0x13` compressed block | data | the next part of a DEFLATE stream that contains event frames |

use crate::frame::{PREFIX_SIZE, frame_length, put_fields};
use crate::{DataHello, Frame, FrameReader, Kind, Traffic, WireError};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use enroute_types::MAX_INVITATION;

const ACK: u8 = 0x08;
const RENEWAL: u8 = 0x09;
const STORAGE: u8 = 0x0a;
const REPORT: u8 = 0x0b;
const HUBS: u8 = 0x0c;
const ASK_STATUS: u8 = 0x0d;
const STATUS: u8 = 0x0e;
const PROBE: u8 = 0x12;
const COMPRESSED: u8 = 0x13;

/// The most bytes that one compressed block may expand to.
pub const MAX_BLOCK_BYTES: usize = 64 << 10;
/// The size limit of a compressed block. Incompressible data grows a little.
const MAX_COMPRESSED_BYTES: usize = 2 * MAX_BLOCK_BYTES;
/// The size limit of a site's report.
const MAX_REPORT_BYTES: usize = 1 << 10;
/// The size of the fields of a [`DataHello`].
const DATA_HELLO_SIZE: usize = 16;

/// A set of optional features of a link. Unknown bits are ignored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkFeatures(u8);

impl LinkFeatures {
    /// The broker acknowledges probes.
    pub const PROBES: LinkFeatures = LinkFeatures(1);
    /// The broker permits compression in both directions.
    pub const COMPRESSION: LinkFeatures = LinkFeatures(2);
    /// The broker asks for compression however fast the link is.
    pub const ALWAYS_COMPRESS: LinkFeatures = LinkFeatures(4);
    /// The dialler accepts a renewal of its invitation.
    pub const RENEWALS: LinkFeatures = LinkFeatures(8);
    /// The dialler accepts [`LinkFrame::Storage`]. The acceptor has an archive that can store events.
    pub const STORAGE: LinkFeatures = LinkFeatures(16);
    /// The dialler reports its health and takes orders. The acceptor is a hub that passes both on.
    pub const SITE_CONTROL: LinkFeatures = LinkFeatures(32);

    /// The features that follow the fields of a [`DataHello`] in its frame.
    pub fn of_data_hello(frame: &Frame) -> LinkFeatures {
        LinkFeatures(frame.content.get(DATA_HELLO_SIZE).copied().unwrap_or_default())
    }

    /// Appends the frame of a [`DataHello`] that announces these features.
    ///
    /// # Errors
    /// None at present, because the frame is far below its size limit.
    pub fn encode_data_hello(self, hello: DataHello, out: &mut BytesMut) -> Result<(), WireError> {
        put_fields(out, Kind::DataHello, |out| {
            hello.put(out);
            out.put_u8(self.0);
        })
    }

    /// The union of both sets.
    pub const fn with(self, other: LinkFeatures) -> LinkFeatures {
        LinkFeatures(self.0 | other.0)
    }

    /// Whether the set has all features of `other`.
    pub const fn contains(self, other: LinkFeatures) -> bool {
        self.0 & other.0 == other.0
    }
}

/// A frame that only the two ends of a link see. Its kind is not a [`Kind`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LinkFrame {
    /// Asks for an acknowledgement when everything before it has been read.
    Probe,
    /// Acknowledges the oldest unacknowledged probes.
    Ack {
        /// The number of probes.
        probes: u32,
        /// Whether the receiver reads more slowly than the link delivers.
        is_behind: bool,
    },
    /// Compressed event frames, which expand to at most [`MAX_BLOCK_BYTES`]. An event may span several blocks.
    Compressed(Bytes),
    /// A later invitation of either end, from a parent. The leaf returns its own when it has stored it.
    Renewal(Bytes),
    /// A hub tells a leaf that its archive has ceased to store events, or has resumed.
    Storage {
        /// Whether it can store now.
        can_store: bool,
    },
    /// A site tells its hub the kinds of its problems, and which list of hubs it follows.
    Report(Bytes),
    /// A hub hands a site a list of hubs.
    Hubs {
        /// The hub's time in seconds since 1970, because the site's clock may be wrong.
        now: u64,
        /// The signed list.
        list: Bytes,
    },
    /// A hub asks a site for its status.
    AskStatus,
    /// A part of the answer.
    Status {
        /// Whether the answer is complete.
        is_last: bool,
        /// At most [`LinkFrame::MAX_STATUS_PART`] bytes.
        part: Bytes,
    },
}

impl LinkFrame {
    /// The size limit of a part of a status.
    pub const MAX_STATUS_PART: usize = 4 << 10;

    /// Appends the frame.
    pub fn encode(&self, out: &mut BytesMut) {
        let mut put = |kind: u8, content: &[u8]| {
            out.put_slice(&frame_length(content.len()));
            out.put_u8(kind);
            out.put_slice(content);
        };
        match self {
            LinkFrame::Probe => put(PROBE, &[]),
            LinkFrame::Ack { probes, is_behind } => {
                let [a, b, c, d] = probes.to_le_bytes();
                put(ACK, &[a, b, c, d, u8::from(*is_behind)]);
            }
            LinkFrame::Compressed(block) => put(COMPRESSED, block),
            LinkFrame::Renewal(invitation) => put(RENEWAL, invitation),
            LinkFrame::Storage { can_store } => put(STORAGE, &[u8::from(*can_store)]),
            LinkFrame::Report(report) => put(REPORT, report),
            LinkFrame::Hubs { now, list } => put(HUBS, &[&now.to_le_bytes()[..], list].concat()),
            LinkFrame::AskStatus => put(ASK_STATUS, &[]),
            LinkFrame::Status { is_last, part } => put(STATUS, &[&[u8::from(*is_last)][..], part].concat()),
        }
    }
}

impl FrameReader {
    /// Returns the next frame if it is a complete [`LinkFrame`]. Call it after [`FrameReader::next_frame`] has failed
    /// with [`WireError::UnknownKind`], so that ordinary frames pay nothing for it.
    ///
    /// # Errors
    /// The frame is not a link frame of this stream, or its length is wrong.
    pub fn next_link_frame(&mut self) -> Result<Option<LinkFrame>, WireError> {
        let (traffic, bytes) = self.unread();
        let Some(&[a, b, c, d, kind]) = bytes.first_chunk() else { return Ok(None) };
        let length = (u32::from_le_bytes([a, b, c, d]) as usize).checked_sub(1).ok_or(WireError::EmptyFrame)?;
        let (lengths, reported_kind) = match (kind, traffic) {
            (ACK, Traffic::Control) => (5..=5, Kind::Message),
            (RENEWAL, Traffic::Control) => (1..=MAX_INVITATION, Kind::Message),
            (STORAGE, Traffic::Control) => (1..=1, Kind::Message),
            (REPORT, Traffic::Control) => (1..=MAX_REPORT_BYTES, Kind::Message),
            (HUBS, Traffic::Control) => (9..=8 + MAX_INVITATION, Kind::Message),
            (ASK_STATUS, Traffic::Control) => (0..=0, Kind::Message),
            (STATUS, Traffic::Control) => (1..=1 + LinkFrame::MAX_STATUS_PART, Kind::Message),
            (PROBE, Traffic::Data) => (0..=0, Kind::Event),
            (COMPRESSED, Traffic::Data) => (1..=MAX_COMPRESSED_BYTES, Kind::Event),
            _ => return Err(WireError::UnknownKind { kind, traffic }),
        };
        if !lengths.contains(&length) {
            let what = format!("a link frame of kind {kind:#04x} cannot have {length} bytes");
            return Err(WireError::Malformed { kind: reported_kind, what });
        }
        if bytes.len() < PREFIX_SIZE + length {
            return Ok(None);
        }
        let content = self.take(length, length);
        Ok(Some(match (kind, &content[..]) {
            (ACK, &[a, b, c, d, flags]) => {
                LinkFrame::Ack { probes: u32::from_le_bytes([a, b, c, d]), is_behind: flags & 1 != 0 }
            }
            (STORAGE, &[flags]) => LinkFrame::Storage { can_store: flags & 1 != 0 },
            (PROBE, _) => LinkFrame::Probe,
            (RENEWAL, _) => LinkFrame::Renewal(content),
            (REPORT, _) => LinkFrame::Report(content),
            (HUBS, mut fields) => LinkFrame::Hubs { now: fields.get_u64_le(), list: content.slice(8..) },
            (ASK_STATUS, _) => LinkFrame::AskStatus,
            (STATUS, &[flags, ..]) => LinkFrame::Status { is_last: flags & 1 != 0, part: content.slice(1..) },
            _ => LinkFrame::Compressed(content),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DataFrame;
    use enroute_types::BrokerId;

    fn reader(traffic: Traffic, bytes: &[u8]) -> FrameReader {
        let mut reader = FrameReader::new(traffic);
        reader.push(bytes);
        reader
    }

    #[test]
    fn link_frames_keep_their_encodings_and_their_streams() {
        let cases: [(LinkFrame, Traffic, &[u8]); 9] = [
            (LinkFrame::Report(Bytes::from_static(b"{}")), Traffic::Control, &[3, 0, 0, 0, 0x0b, b'{', b'}']),
            (
                LinkFrame::Hubs { now: 258, list: Bytes::from_static(b"a") },
                Traffic::Control,
                &[10, 0, 0, 0, 0x0c, 2, 1, 0, 0, 0, 0, 0, 0, b'a'],
            ),
            (LinkFrame::AskStatus, Traffic::Control, &[1, 0, 0, 0, 0x0d]),
            (
                LinkFrame::Status { is_last: true, part: Bytes::from_static(b"a") },
                Traffic::Control,
                &[3, 0, 0, 0, 0x0e, 1, b'a'],
            ),
            (LinkFrame::Storage { can_store: true }, Traffic::Control, &[2, 0, 0, 0, 0x0a, 1]),
            (LinkFrame::Renewal(Bytes::from_static(b"ab")), Traffic::Control, &[3, 0, 0, 0, 0x09, b'a', b'b']),
            (LinkFrame::Probe, Traffic::Data, &[1, 0, 0, 0, 0x12]),
            (LinkFrame::Ack { probes: 3, is_behind: true }, Traffic::Control, &[6, 0, 0, 0, 8, 3, 0, 0, 0, 1]),
            (LinkFrame::Compressed(Bytes::from_static(b"z")), Traffic::Data, &[2, 0, 0, 0, 0x13, b'z']),
        ];
        for (frame, traffic, bytes) in cases {
            let mut encoded = BytesMut::new();
            frame.encode(&mut encoded);
            assert_eq!(encoded, bytes);
            assert!(matches!(reader(traffic, bytes).next_frame(), Err(WireError::UnknownKind { .. })));
            assert_eq!(reader(traffic, bytes).next_link_frame(), Ok(Some(frame)));
            assert_eq!(reader(traffic, &bytes[..bytes.len() - 1]).next_link_frame(), Ok(None));
            assert!(reader(Traffic::FromClient, bytes).next_link_frame().is_err());
        }
    }

    #[test]
    fn a_wrong_length_is_refused_before_the_content_arrives() {
        for bytes in [[2, 0, 0, 0, PROBE], [1, 0, 0, 0, COMPRESSED], [0, 0, 0, 1, COMPRESSED], [0, 0, 0, 0, PROBE]] {
            assert!(reader(Traffic::Data, &bytes).next_link_frame().is_err(), "{bytes:?}");
        }
    }

    #[test]
    fn features_are_an_optional_suffix_of_the_data_hello() {
        let hello = DataHello { dialled_by: BrokerId(1), dial: 2 };
        let features = LinkFeatures::PROBES.with(LinkFeatures::COMPRESSION);
        let (mut new, mut old) = (BytesMut::new(), BytesMut::new());
        features.encode_data_hello(hello, &mut new).unwrap();
        DataFrame::Hello(hello).encode(&mut old).unwrap();
        for (bytes, expected) in [(new, features), (old, LinkFeatures::default())] {
            let frame = reader(Traffic::Data, &bytes).next_frame().unwrap().unwrap();
            assert_eq!(LinkFeatures::of_data_hello(&frame), expected);
            assert_eq!(DataFrame::decode(frame), Ok(DataFrame::Hello(hello)));
        }
    }
}
