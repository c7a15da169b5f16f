//! Values and helpers that several tests share.

use bytes::BytesMut;
use enroute_broker::Identity;
use enroute_types::{
    AnnouncedFilter, BrokerId, ControlBatch, Digest, InterestPart, LinkState, Message, Role, Routed, Version,
};
use enroute_wire::{
    ControlFrame, Frame, FrameReader, Hello, Kind, ShortText, Traffic, VersionRange, WireError, encode_message,
};
use std::sync::Arc;

pub(crate) fn identity(peer_id: &str) -> Identity {
    let (id, peer_id, addresses) = (BrokerId::of_peer(peer_id), peer_id.into(), Vec::new());
    Identity { id, peer_id, incarnation: 1, start_nonce: 1, addresses, invitation: None, letter_key: None }
}

/// An unsigned link state without addresses or links.
pub(crate) fn link_state(peer_id: &str) -> LinkState {
    LinkState {
        origin: BrokerId::of_peer(peer_id),
        peer_id: peer_id.into(),
        start_nonce: 1,
        version: Version { incarnation: 1, sequence: 1 },
        starting: false,
        addresses: Vec::new(),
        links: Vec::new(),
        invitation: None,
        letter_key: None,
        seal: None,
    }
}

/// The hello of the golden file.
pub(crate) fn hello() -> Hello {
    Hello {
        versions: VersionRange { min: 1, max: 0x0203 },
        broker: BrokerId(0x0102030405060708),
        incarnation: 1_700_000_000_000,
        start_nonce: 0xfeedfacecafebeef,
        dialled_by: BrokerId(0x1112131415161718),
        dial: 3,
        software: ShortText::clip("enroute 0.1.0"),
        role: Role::Core,
        spare: false,
        keep_alive_ms: 1_000,
        invitation: None,
    }
}

/// A full sync with this many filters of this size.
pub(crate) fn part(filters: usize, bytes: usize, version: u64) -> Arc<InterestPart> {
    let (added, removed) = (vec![AnnouncedFilter(vec![7; bytes].into()); filters], Vec::new());
    Arc::new(InterestPart { version, whole: true, added, removed, last: true, digest: Digest(u128::MAX) })
}

/// The content of the frame for a batch.
pub(crate) fn encode_batch(messages: &[Routed]) -> Result<Vec<u8>, WireError> {
    let mut bytes = BytesMut::new();
    encode_message(&Message::Routed(ControlBatch(messages.to_vec())), &mut bytes)?;
    Ok(bytes[5..].to_vec())
}

pub(crate) fn decode_batch(content: Vec<u8>) -> Result<Vec<Routed>, WireError> {
    match ControlFrame::decode(&Frame { kind: Kind::Message, content: content.into() })? {
        ControlFrame::Message(Message::Routed(batch)) => Ok(batch.0),
        other => panic!("{other:?}"),
    }
}

pub(crate) fn unhex(text: &str) -> Vec<u8> {
    (0..text.len()).step_by(2).map(|start| u8::from_str_radix(&text[start..start + 2], 16).unwrap()).collect()
}

/// A reader that has received these bytes.
pub(crate) fn reader_with(traffic: Traffic, bytes: &[u8]) -> FrameReader {
    let mut reader = FrameReader::new(traffic);
    reader.push(bytes);
    reader
}
