//! Authentication of routed control messages. They are too frequent for signatures, so each has a MAC that only its
//! destination can verify.
//!
//! Each broker announces a public key in its link state, from which any two brokers derive a shared secret. The source
//! uses it to compute a MAC over [the message](mac_input). In a frame, the MACs follow the batch, one per message.

use crate::{Kind, WireError, codec};
use bytes::BytesMut;
use enroute_protocol::{
    BrokerIncarnation, ControlBatch, InterestPart, LinkState, MAX_BATCH_MESSAGES, Routed, RoutedBody,
};
use sha2::{Digest, Sha256};

/// The domain separator at the start of every MAC input.
const DOMAIN: &[u8] = b"enroute-letter-2";
/// The maximum size of the MACs in one frame.
pub(crate) const MACS: usize = 17 * MAX_BATCH_MESSAGES + 9;

/// Returns the bytes that a message's MAC covers: both broker incarnations and the body, in which a hash replaces the
/// interest part.
pub fn mac_input(letter: &Routed, hash: impl FnOnce(&std::sync::Arc<InterestPart>) -> [u8; 32]) -> Vec<u8> {
    let said: (BrokerIncarnation, BrokerIncarnation, RoutedBody<[u8; 32]>) =
        (letter.source, letter.destination, letter.body.clone().map(|part| hash(&part)));
    let mut words = BytesMut::from(DOMAIN);
    codec::put(&mut words, Kind::Signed, &said).expect("numbers, and a path that has been read");
    words.into()
}

/// The SHA-256 hash of an interest part.
pub fn hash_of_part(part: &InterestPart) -> [u8; 32] {
    let mut bytes = BytesMut::with_capacity(part.size());
    codec::put(&mut bytes, Kind::Signed, part).expect("it has been read, or is to be written");
    Sha256::digest(&bytes).into()
}

/// Whether the destination should accept a message, given the link state that it holds of the source. If the message
/// has a MAC and the source has a key, `is_valid` decides. Otherwise the message is accepted unless `all_signed` is
/// set.
pub fn verify_mac(
    letter: &Routed,
    source: Option<&LinkState>,
    all_signed: bool,
    is_right: impl FnOnce(&[u8; 32], &[u8; 16]) -> bool,
) -> bool {
    // The broker ignores messages from any other incarnation anyway.
    let Some(source) = source.filter(|source| source.version.incarnation == letter.source.incarnation) else {
        return true;
    };
    match (&source.letter_key, &letter.mac) {
        (Some(key), Some(mac)) => is_right(key, mac),
        _ => !all_signed,
    }
}

/// Whether any message in the batch has a MAC.
pub(crate) fn have_codes(letters: &ControlBatch) -> bool {
    letters.0.iter().any(|letter| letter.mac.is_some())
}

fn codes(letters: &ControlBatch) -> Vec<Option<[u8; 16]>> {
    letters.0.iter().map(|letter| letter.mac).collect()
}

pub(crate) fn put(letters: &ControlBatch, out: &mut BytesMut) -> Result<(), WireError> {
    codec::put(out, Kind::Signed, letters)?;
    codec::put(out, Kind::Signed, &codes(letters))
}

pub(crate) fn size(letters: &ControlBatch) -> usize {
    codec::size(letters) + codec::size(&codes(letters))
}

pub(crate) fn read(content: &[u8]) -> Result<ControlBatch, WireError> {
    let (mut letters, codes) = codec::read_first::<ControlBatch>(Kind::Signed, content)?;
    let codes: Vec<Option<[u8; 16]>> = codec::read(Kind::Signed, codes)?;
    if codes.len() != letters.0.len() {
        let what = "a code is missing, or is of no letter".into();
        return Err(WireError::Malformed { kind: Kind::Signed, what });
    }
    for (letter, mac) in letters.0.iter_mut().zip(codes) {
        letter.mac = mac;
    }
    Ok(letters)
}
