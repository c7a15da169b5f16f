//! Signed link states and scopes, and the frame that also carries control batches with [MACs](crate::mac).
//!
//! A record's seal is the origin's signature followed by the exact bytes that were signed, its body. Brokers forward
//! the seal unchanged, even if the body has fields that they do not know. The signature covers [`DOMAIN`], a byte for
//! the kind of record, and the body.
//!
//! The body of a link state is its fields, with those of later releases at the end. The body of a scope has only a
//! digest of the filters. A broker without space for the filters can therefore omit them and keep the signature valid;
//! the scope then means "anything".

use crate::layout::{Reader, put_varint, varint_size};
use crate::{Frame, Kind, MAX_CONTROL, WireError, codec, mac};
use bytes::{BufMut, Bytes, BytesMut};
use enroute_types::{AnnouncedFilter, BrokerId, LinkState, Message, Placement, Scope, ScopeRecord, Version};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::sync::Arc;

/// The domain separator at the start of everything signed, so that a signature cannot be reused for another purpose.
const DOMAIN: &[u8] = b"enroute-record-2";
/// The size of a signature in bytes.
pub const SIGNATURE: usize = 64;

const LINK_STATE: u8 = 1;
const SCOPE: u8 = 2;
const CONTROL_BATCH: u8 = 3;

const NOBODY: u8 = 0;
const ANYTHING: u8 = 1;
const FILTERS: u8 = 2;

/// The signed body of a scope.
#[derive(Debug, Serialize, Deserialize)]
struct ScopeBody {
    /// The origin's peer id, from which its broker id is derived.
    peer_id: Arc<str>,
    version: Version,
    /// `NOBODY`, `ANYTHING` or `FILTERS`. A value from a later release is read as `ANYTHING`.
    shape: u8,
    /// The digest of the filters.
    digest: [u8; 32],
}

/// A record's unverified signature, with the alleged signer and the signed bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The peer whose key must have signed.
    pub peer_id: Arc<str>,
    /// The bytes that the signature must cover.
    pub signed: Vec<u8>,
    /// The signature.
    pub signature: Bytes,
}

impl Claim {
    /// Extracts the claim from a record's seal. Returns `None` for unsigned records and for other messages.
    pub fn of(message: &Message) -> Option<Claim> {
        let (kind, seal, peer_id) = match message {
            Message::LinkState(record) => (LINK_STATE, record.seal.as_ref()?, record.peer_id.clone()),
            Message::Scope(record) => {
                let seal = record.seal.as_ref()?;
                (SCOPE, seal, codec::read_first::<ScopeBody>(Kind::Signed, seal.get(SIGNATURE..)?).ok()?.0.peer_id)
            }
            _ => return None,
        };
        let (signature, body) = (seal.get(..SIGNATURE)?, seal.get(SIGNATURE..)?);
        Some(Claim { peer_id, signed: signed(kind, body), signature: seal.slice_ref(signature) })
    }
}

/// The reason for rejecting a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VerifyError {
    /// The record has no signature.
    Unsigned,
    /// The signature is not that of the record's origin.
    Forged,
}

/// Verifies a record that a neighbour has forwarded. Other messages always pass.
///
/// # Errors
/// The record is forged or unsigned.
pub fn check_record(message: &Message, is_signed: impl FnOnce(&Claim) -> bool) -> Result<(), VerifyError> {
    let seal = match message {
        Message::LinkState(record) => &record.seal,
        Message::Scope(record) => &record.seal,
        _ => return Ok(()),
    };
    match (seal, Claim::of(message)) {
        (None, _) => Err(VerifyError::Unsigned),
        (Some(_), Some(claim)) if is_signed(&claim) => Ok(()),
        (Some(_), _) => Err(VerifyError::Forged),
    }
}

fn signed(kind: u8, body: &[u8]) -> Vec<u8> {
    [DOMAIN, &[kind], body].concat()
}

fn seal(kind: u8, body: &[u8], sign: impl FnOnce(&[u8]) -> [u8; SIGNATURE]) -> Bytes {
    [&sign(&signed(kind, body))[..], body].concat().into()
}

/// Signs this broker's link state.
///
/// # Errors
/// The record exceeds the limits.
pub fn seal_link_state(
    record: &LinkState,
    sign: impl FnOnce(&[u8]) -> [u8; SIGNATURE],
) -> Result<LinkState, WireError> {
    seal_placed_link_state(record, &Placement::default(), sign)
}

/// As [`seal_link_state`], with the broker's placement.
///
/// # Errors
/// The record exceeds the limits.
pub fn seal_placed_link_state(
    record: &LinkState,
    placement: &Placement,
    sign: impl FnOnce(&[u8]) -> [u8; SIGNATURE],
) -> Result<LinkState, WireError> {
    let mut body = BytesMut::new();
    codec::put(&mut body, Kind::Signed, record)?;
    codec::put(&mut body, Kind::Signed, &record.invitation)?;
    codec::put(&mut body, Kind::Signed, &record.letter_key)?;
    if *placement != Placement::default() {
        codec::put(&mut body, Kind::Signed, &Some(placement))?;
    }
    Ok(LinkState { seal: Some(seal(LINK_STATE, &body, sign)), ..record.clone() })
}

/// The placement in a signed link state, if it has a valid one.
pub fn placement_of(record: &LinkState) -> Option<Placement> {
    let (_, rest) = read_released_fields(body(record.seal.as_ref()?).ok()?).ok()?;
    // Later releases may append further fields.
    let (placement, _) = read_optional::<Placement>(rest).ok()?;
    placement.filter(|it| it.region.as_deref().is_none_or(Placement::is_region_name))
}

/// Signs the scope of the broker with this peer id.
///
/// # Errors
/// The record exceeds the limits.
pub fn seal_scope(
    record: &ScopeRecord,
    peer_id: &Arc<str>,
    sign: impl FnOnce(&[u8]) -> [u8; SIGNATURE],
) -> Result<ScopeRecord, WireError> {
    let (shape, digest) = match &record.scope {
        Scope::Nobody => (NOBODY, [0; 32]),
        Scope::Anything => (ANYTHING, [0; 32]),
        Scope::Filters(filters) => (FILTERS, digest(filters)),
    };
    let mut body = BytesMut::new();
    let scope = ScopeBody { peer_id: peer_id.clone(), version: record.version, shape, digest };
    codec::put(&mut body, Kind::Signed, &scope)?;
    Ok(ScopeRecord { seal: Some(seal(SCOPE, &body, sign)), ..record.clone() })
}

fn digest(filters: &[AnnouncedFilter]) -> [u8; 32] {
    let mut hash = Sha256::new();
    for AnnouncedFilter(bytes) in filters {
        hash.update((bytes.len() as u64).to_le_bytes());
        hash.update(bytes);
    }
    hash.finalize().into()
}

/// Whether a message has a seal or MACs, and therefore needs [`put`].
pub(crate) fn is_signed(message: &Message) -> bool {
    match message {
        Message::LinkState(record) => record.seal.is_some(),
        Message::Scope(record) => record.seal.is_some(),
        Message::Routed(batch) => mac::has_macs(batch),
        Message::Offer { .. } | Message::Synced | Message::SyncedAck | Message::Leaf(_) => false,
    }
}

/// Appends the content of a frame, for a message that [is signed](is_signed).
pub(crate) fn put(message: &Message, out: &mut BytesMut) -> Result<(), WireError> {
    match message {
        Message::LinkState(record) => {
            out.put_u8(LINK_STATE);
            out.put_slice(record.seal.as_deref().unwrap_or_default());
        }
        Message::Scope(record) => {
            out.put_u8(SCOPE);
            put_varint(out, record.seal.as_ref().map_or(0, Bytes::len) as u64);
            out.put_slice(record.seal.as_deref().unwrap_or_default());
            if let Scope::Filters(filters) = &record.scope {
                codec::put(out, Kind::Signed, filters)?;
            }
        }
        Message::Routed(batch) => {
            out.put_u8(CONTROL_BATCH);
            mac::put(batch, out)?;
        }
        Message::Offer { .. } | Message::Synced | Message::SyncedAck | Message::Leaf(_) => {}
    }
    Ok(())
}

/// The number of bytes that [`put`] appends.
pub(crate) fn size(message: &Message) -> usize {
    match message {
        Message::LinkState(record) => 1 + record.seal.as_ref().map_or(0, Bytes::len),
        Message::Scope(record) => {
            let seal = record.seal.as_ref().map_or(0, Bytes::len);
            let filters = if let Scope::Filters(filters) = &record.scope { codec::size(filters) } else { 0 };
            1 + varint_size(seal as u64) + seal + filters
        }
        Message::Routed(batch) => 1 + mac::size(batch),
        Message::Offer { .. } | Message::Synced | Message::SyncedAck | Message::Leaf(_) => 0,
    }
}

/// Decodes the content of a frame without verifying the signature.
pub(crate) fn read(frame: &Frame) -> Result<Message, WireError> {
    let mut reader = Reader::new(frame.kind, frame.content.clone());
    match reader.u8("kind of what is signed")? {
        // The seal is copied because it is held for a long time, and a slice would keep the read buffer alive.
        LINK_STATE => read_link_state(Bytes::copy_from_slice(&reader.rest())),
        SCOPE => {
            let length = reader.count("bytes of a seal", MAX_CONTROL)?;
            let seal = Bytes::copy_from_slice(&reader.bytes(length, "seal")?);
            read_scope(seal, &reader.rest())
        }
        CONTROL_BATCH => mac::read(&reader.rest()).map(Message::Routed),
        kind => Err(reader.malformed(format!("unknown kind of signed message {kind}"))),
    }
}

fn body(seal: &Bytes) -> Result<&[u8], WireError> {
    seal.get(SIGNATURE..).ok_or(WireError::Truncated { kind: Kind::Signed, what: "signature" })
}

fn read_link_state(seal: Bytes) -> Result<Message, WireError> {
    let (record, _) = read_released_fields(body(&seal)?)?;
    Ok(Message::LinkState(Arc::new(LinkState { seal: Some(seal), ..record })))
}

/// Reads the part of a body that [`LinkState`] has fields for, and returns the rest too.
fn read_released_fields(body: &[u8]) -> Result<(LinkState, &[u8]), WireError> {
    let (record, rest) = codec::read_first::<LinkState>(Kind::Signed, body)?;
    let (invitation, rest) = read_optional(rest)?;
    let (letter_key, rest) = read_optional(rest)?;
    Ok((LinkState { invitation, letter_key, ..record }, rest))
}

/// Reads a field before which a body may end.
fn read_optional<T: for<'a> Deserialize<'a>>(body: &[u8]) -> Result<(Option<T>, &[u8]), WireError> {
    if body.is_empty() { Ok((None, body)) } else { codec::read_first(Kind::Signed, body) }
}

fn read_scope(seal: Bytes, filters: &[u8]) -> Result<Message, WireError> {
    let (fields, _) = codec::read_first::<ScopeBody>(Kind::Signed, body(&seal)?)?;
    let malformed = |what: &str| WireError::Malformed { kind: Kind::Signed, what: what.into() };
    let scope = match fields.shape {
        FILTERS if !filters.is_empty() => {
            let filters: Vec<AnnouncedFilter> = codec::read(Kind::Signed, filters)?;
            if digest(&filters) != fields.digest {
                return Err(malformed("the filters of a scope are not those that its origin has signed"));
            }
            Scope::Filters(filters)
        }
        _ if !filters.is_empty() => return Err(malformed("a scope with filters that its origin has not signed")),
        NOBODY => Scope::Nobody,
        _ => Scope::Anything,
    };
    let origin = BrokerId::of_peer(&fields.peer_id);
    Ok(Message::Scope(Arc::new(ScopeRecord { origin, version: fields.version, scope, seal: Some(seal) })))
}
