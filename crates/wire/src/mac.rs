//! Authentication of routed control messages. They are too frequent for signatures, so each has a MAC that only its
//! destination can verify.
//!
//! Each broker announces a public key in its link state, from which any two brokers derive a shared secret. The source
//! uses it to compute a MAC over [the message](mac_input). In a frame, the MACs follow the batch, one per message.

use crate::{Kind, WireError, codec};
use bytes::BytesMut;
use enroute_types::{ControlBatch, InterestPart, LinkState, MAX_BATCH_MESSAGES, Routed};
use sha2::{Digest, Sha256};

/// The domain separator at the start of every MAC input.
const DOMAIN: &[u8] = b"enroute-letter-2";
/// The maximum size of the MACs in one frame.
pub(crate) const MAX_MACS_SIZE: usize = 17 * MAX_BATCH_MESSAGES + 9;

/// Returns the bytes that a message's MAC covers: both broker incarnations and the body, in which a hash replaces the
/// interest part.
pub fn mac_input(message: &Routed, hash: impl FnOnce(&std::sync::Arc<InterestPart>) -> [u8; 32]) -> Vec<u8> {
    let fields = (message.source, message.destination, message.body.clone().map(|part| hash(&part)));
    let mut input = BytesMut::from(DOMAIN);
    codec::put(&mut input, Kind::Signed, &fields).expect("numbers, and a path that has been read");
    input.into()
}

/// The SHA-256 hash of an interest part.
pub fn hash_of_part(part: &InterestPart) -> [u8; 32] {
    let mut bytes = BytesMut::with_capacity(part.size());
    codec::put(&mut bytes, Kind::Signed, part).expect("it has been read, or is to be written");
    Sha256::digest(&bytes).into()
}

/// Whether the destination should accept a message, given the link state that it holds of the source. If the message
/// has a MAC and the source has a key, `is_valid` decides. Otherwise the message is refused.
pub fn verify_mac(
    message: &Routed,
    source: Option<&LinkState>,
    is_valid: impl FnOnce(&[u8; 32], &[u8; 16]) -> bool,
) -> bool {
    // The broker ignores messages from any other incarnation anyway.
    let Some(source) = source.filter(|source| source.version.incarnation == message.source.incarnation) else {
        return true;
    };
    match (&source.letter_key, &message.mac) {
        (Some(key), Some(mac)) => is_valid(key, mac),
        _ => false,
    }
}

/// Whether any message in the batch has a MAC.
pub(crate) fn has_macs(batch: &ControlBatch) -> bool {
    batch.0.iter().any(|message| message.mac.is_some())
}

fn macs(batch: &ControlBatch) -> Vec<Option<[u8; 16]>> {
    batch.0.iter().map(|message| message.mac).collect()
}

pub(crate) fn put(batch: &ControlBatch, out: &mut BytesMut) -> Result<(), WireError> {
    codec::put(out, Kind::Signed, batch)?;
    codec::put(out, Kind::Signed, &macs(batch))
}

pub(crate) fn size(batch: &ControlBatch) -> usize {
    codec::size(batch) + codec::size(&macs(batch))
}

pub(crate) fn read(content: &[u8]) -> Result<ControlBatch, WireError> {
    let (mut batch, macs) = codec::read_first::<ControlBatch>(Kind::Signed, content)?;
    let macs: Vec<Option<[u8; 16]>> = codec::read(Kind::Signed, macs)?;
    if macs.len() != batch.0.len() {
        let what = "a code is missing, or is of no letter".into();
        return Err(WireError::Malformed { kind: Kind::Signed, what });
    }
    for (message, mac) in batch.0.iter_mut().zip(macs) {
        message.mac = mac;
    }
    Ok(batch)
}
