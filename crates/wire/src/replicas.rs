//! The fields that a replicated broker appends to its [`ServerHello`]. Older clients skip them.

use crate::frame::put_fields;
use crate::layout::{Reader, put_text};
use crate::{Frame, Kind, MAX_TEXT, ServerHello, ShortText, WireError};
use bytes::{BufMut, BytesMut};
use std::time::Duration;

/// The most addresses in a hello. This many of the greatest length still fit into [`MAX_HELLO`](crate::MAX_HELLO).
const MAX_ADDRESSES: usize = (crate::MAX_HELLO - 512 - MAX_TEXT) / (MAX_TEXT + 2);

/// The hints that let a client notice a silent leader quickly, and find its successor.
///
/// Layout: the heartbeat interval in milliseconds, four bytes; the number of addresses, one byte; for each address, its
/// length in two bytes and its text.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplicaHello {
    /// The heartbeat interval that the client should request, unless its application has chosen one.
    pub keep_alive: Duration,
    /// The addresses of the replicas, each with the broker's peer id.
    pub addresses: Vec<String>,
}

impl ReplicaHello {
    /// Creates the fields, without the addresses that do not fit.
    pub fn new(keep_alive: Duration, mut addresses: Vec<String>) -> ReplicaHello {
        addresses.retain(|address| address.len() <= MAX_TEXT);
        addresses.truncate(MAX_ADDRESSES);
        ReplicaHello { keep_alive, addresses }
    }

    /// Appends the frame of `hello` with these fields.
    ///
    /// # Errors
    /// If the frame is too large.
    pub fn encode(&self, hello: &ServerHello, out: &mut BytesMut) -> Result<(), WireError> {
        put_fields(out, Kind::ServerHello, |out| {
            hello.put(out);
            out.put_u32_le(u32::try_from(self.keep_alive.as_millis()).unwrap_or(u32::MAX));
            out.put_u8(self.addresses.len().min(MAX_ADDRESSES) as u8);
            for address in self.addresses.iter().take(MAX_ADDRESSES) {
                put_text(out, &ShortText::clip(&**address));
            }
        })
    }

    /// Reads the fields from the frame of a [`ServerHello`]. Returns `None` if the broker is not replicated.
    ///
    /// # Errors
    /// If the frame is malformed.
    pub fn decode(frame: &Frame) -> Result<Option<ReplicaHello>, WireError> {
        let mut reader = Reader::new(frame.kind, frame.content.clone());
        ServerHello::read(&mut reader)?;
        if reader.is_empty() {
            return Ok(None);
        }
        let keep_alive = Duration::from_millis(reader.u32("keep-alive")?.into());
        let mut addresses = Vec::new();
        for _ in 0..reader.u8("number of addresses")? {
            addresses.push(reader.text("address")?.to_string());
        }
        Ok(Some(ReplicaHello::new(keep_alive, addresses)).filter(|hello| !hello.keep_alive.is_zero()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CLIENT_VERSIONS, FrameReader, ServerFrame, Traffic};
    use enroute_types::BrokerId;

    fn frame(bytes: &[u8]) -> Frame {
        let mut frames = FrameReader::new(Traffic::ToClient);
        frames.room(bytes.len())[..bytes.len()].copy_from_slice(bytes);
        frames.filled(bytes.len());
        frames.next_frame().unwrap().unwrap()
    }

    #[test]
    fn the_largest_extension_fits_and_is_skipped_by_the_released_decoder() {
        let (version, software) = (CLIENT_VERSIONS.max, ShortText::clip("s".repeat(MAX_TEXT)));
        let hello = ServerHello { version, broker: BrokerId(7), max_requests: 1, limits: Default::default(), software };
        let replicas = ReplicaHello::new(Duration::from_secs(1), vec!["a".repeat(MAX_TEXT); 100]);
        assert!(replicas.addresses.len() >= 6);
        let (mut plain, mut extended) = (BytesMut::new(), BytesMut::new());
        ServerFrame::Hello(hello.clone()).encode(&mut plain).unwrap();
        replicas.encode(&hello, &mut extended).unwrap();
        assert_eq!(ReplicaHello::decode(&frame(&plain)), Ok(None));
        assert_eq!(ReplicaHello::decode(&frame(&extended)), Ok(Some(replicas)));
        assert_eq!(ServerFrame::decode(frame(&extended)), Ok(ServerFrame::Hello(hello)));
    }
}
