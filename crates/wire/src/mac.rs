//! Proofs that letters are from their sources, for their destinations alone: there are too many letters to sign them.
//!
//! Each broker tells a key in its link state, and with it two brokers have a secret. With that the source makes a code of
//! [what it says](mac_input), which stands behind the letters of a frame, one for each.

use crate::{Kind, WireError, codec};
use bytes::BytesMut;
use enroute_protocol::{
    BrokerIncarnation, ControlBatch, InterestPart, LinkState, MAX_BATCH_MESSAGES, Routed, RoutedBody,
};
use sha2::{Digest, Sha256};

/// What every code covers first.
const DOMAIN: &[u8] = b"enroute-letter-2";
/// The most that the codes take in a frame.
pub(crate) const MACS: usize = 17 * MAX_BATCH_MESSAGES + 9;

/// What a letter's code covers: both lives, and all that is said, with a hash in place of what is said of an interest.
pub fn mac_input(letter: &Routed, hash: impl FnOnce(&std::sync::Arc<InterestPart>) -> [u8; 32]) -> Vec<u8> {
    let said: (BrokerIncarnation, BrokerIncarnation, RoutedBody<[u8; 32]>) =
        (letter.source, letter.destination, letter.body.clone().map(|part| hash(&part)));
    let mut words = BytesMut::from(DOMAIN);
    codec::put(&mut words, Kind::Signed, &said).expect("numbers, and a path that has been read");
    words.into()
}

/// The hash of a part of an interest.
pub fn hash_of_part(part: &InterestPart) -> [u8; 32] {
    let mut bytes = BytesMut::with_capacity(part.size());
    codec::put(&mut bytes, Kind::Signed, part).expect("it has been read, or is to be written");
    Sha256::digest(&bytes).into()
}

/// Whether a letter may be heard by its destination, which holds this link state of its source. Where everything must be signed, a letter
/// must have a code; one that it has must be right.
pub fn verify_mac(
    letter: &Routed,
    source: Option<&LinkState>,
    all_signed: bool,
    is_right: impl FnOnce(&[u8; 32], &[u8; 16]) -> bool,
) -> bool {
    // Of another life than the present one nothing is heard anyway.
    let Some(source) = source.filter(|source| source.version.incarnation == letter.source.incarnation) else {
        return true;
    };
    match (&source.letter_key, &letter.mac) {
        (Some(key), Some(mac)) => is_right(key, mac),
        (Some(_) | None, Some(_) | None) => !all_signed,
    }
}

/// Whether some have a code.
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
    letters.0.iter_mut().zip(codes).for_each(|(letter, code)| letter.mac = code);
    Ok(letters)
}
