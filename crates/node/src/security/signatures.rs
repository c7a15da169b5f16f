//! Signs this broker's routing records, and verifies those of other brokers before the core sees them.

use crate::local::LocalBroker;
use crate::security::admission::{Admission, BoundUpdate};
use crate::security::refusals::Refusals;
use bytes::Bytes;
use enroute_types::{BrokerId, LinkState, Message, Placement, Role, ScopeRecord};
use enroute_wire::{Claim, SIGNATURE, VerifyError, WireError, check_record, seal_placed_link_state, seal_scope};
use libp2p::PeerId;
use libp2p::identity::{Keypair, PublicKey};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The size of the cache of verified signatures, which is cleared when it is full.
const MAX_VERIFIED_RECORDS: usize = 1 << 17;

/// Signs this broker's routing records.
pub(crate) struct Signer {
    keypair: Keypair,
    broker: BrokerId,
    peer_id: Arc<str>,
    placement: Placement,
    /// The last signed records, cached because many links carry the same one.
    link_state: Option<Arc<LinkState>>,
    scope: Option<Arc<ScopeRecord>>,
}

impl Signer {
    pub(crate) fn new(keypair: Keypair, placement: Placement) -> Signer {
        let peer_id: Arc<str> = keypair.public().to_peer_id().to_string().into();
        Signer { keypair, broker: BrokerId::of_peer(&peer_id), peer_id, placement, link_state: None, scope: None }
    }

    /// Signs an outbound message if it is one of this broker's records. Each version is signed once.
    pub(crate) fn sign_if_own(&mut self, message: Message) -> Message {
        let Signer { keypair, broker, peer_id, placement, link_state, scope } = self;
        match message {
            Message::LinkState(record) if record.origin == *broker => {
                if link_state.as_ref().is_none_or(|last| last.version != record.version) {
                    *link_state =
                        unless_failed(seal_placed_link_state(&record, placement, |payload| sign(keypair, payload)));
                }
                Message::LinkState(link_state.clone().unwrap_or(record))
            }
            Message::Scope(record) if record.origin == *broker => {
                if scope.as_ref().is_none_or(|last| last.version != record.version) {
                    *scope = unless_failed(seal_scope(&record, peer_id, |payload| sign(keypair, payload)));
                }
                Message::Scope(scope.clone().unwrap_or(record))
            }
            other => other,
        }
    }
}

fn sign(keypair: &Keypair, payload: &[u8]) -> [u8; SIGNATURE] {
    let signature = keypair.sign(payload).ok().and_then(|signature| signature.try_into().ok());
    signature.expect("a broker's key is an ed25519 key, which can sign anything")
}

fn unless_failed<T>(sealed: Result<T, WireError>) -> Option<Arc<T>> {
    sealed.inspect_err(|error| tracing::error!(%error, "cannot sign a routing record")).ok().map(Arc::new)
}

/// The result of verifying a message from a neighbour.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum RecordCheck {
    /// The core may handle it.
    Accepted,
    /// It is dropped, but the link stays, because the neighbour may be honest.
    Unverified(&'static str),
    /// Its origin is not admitted to this network.
    Outsider(BrokerId),
    /// Its signature is invalid, which the neighbour should have detected.
    Forged(String),
}

/// The last valid signature for each broker and kind of record. Most records arrive over several links.
#[derive(Default)]
struct VerifiedRecords(Mutex<BTreeMap<(BrokerId, bool), Bytes>>);

impl VerifiedRecords {
    fn contains(&self, key: (BrokerId, bool), seal: &Bytes) -> bool {
        self.0.lock().get(&key) == Some(seal)
    }

    fn insert(&self, key: (BrokerId, bool), seal: Bytes) {
        let mut seals = self.0.lock();
        if seals.len() >= MAX_VERIFIED_RECORDS {
            seals.clear();
        }
        seals.insert(key, seal);
    }
}

/// Verifies the routing records that arrive on all links.
pub(crate) struct RecordVerifier {
    local: Arc<LocalBroker>,
    admission: Arc<Admission>,
    refusals: Arc<Refusals>,
    verified_records: VerifiedRecords,
}

impl RecordVerifier {
    pub(crate) fn new(local: Arc<LocalBroker>, admission: Arc<Admission>, refusals: Arc<Refusals>) -> RecordVerifier {
        RecordVerifier { local, admission, refusals, verified_records: VerifiedRecords::default() }
    }

    /// Verifies a message from a neighbour. A signature takes about 50 µs, so this runs on the link's own task.
    pub(crate) fn verify_record(&self, message: &Message) -> RecordCheck {
        let (key, seal) = match message {
            Message::LinkState(record) => ((record.origin, false), &record.seal),
            Message::Scope(record) => ((record.origin, true), &record.seal),
            Message::Offer { .. } | Message::Synced | Message::SyncedAck | Message::Routed(_) | Message::Leaf(_) => {
                return RecordCheck::Accepted;
            }
        };
        let is_known = seal.as_ref().is_some_and(|seal| self.verified_records.contains(key, seal));
        match check_record(message, |claim| is_known || is_signed(claim)) {
            Ok(()) => {}
            Err(VerifyError::Unsigned) => return RecordCheck::Unverified("forwards unsigned records"),
            Err(VerifyError::Forged) => {
                return RecordCheck::Forged(format!("a record of broker {} with an invalid signature", key.0));
            }
        }
        if let Some(seal) = seal.as_ref().filter(|_| !is_known) {
            self.verified_records.insert(key, seal.clone());
        }
        match message {
            Message::LinkState(record) => self.verify_origin(record),
            _ => RecordCheck::Accepted,
        }
    }

    fn verify_origin(&self, record: &LinkState) -> RecordCheck {
        let Ok(peer) = record.peer_id.parse::<PeerId>() else {
            return RecordCheck::Unverified("forwards records of brokers without a valid peer id");
        };
        if peer == self.local.peer || self.admission.admit_now(&peer, record.invitation.as_ref(), Role::Core).is_ok() {
            return RecordCheck::Accepted;
        }
        self.refusals.record(peer.to_string(), "the broker is not admitted to this network".into());
        RecordCheck::Outsider(BrokerId::of_peer(&record.peer_id))
    }

    /// The change to its origin's filters that an accepted message implies.
    pub(crate) fn bound_update(&self, message: &Message) -> Option<BoundUpdate> {
        let Message::LinkState(record) = message else { return None };
        let presented = record.invitation.as_ref().filter(|_| record.origin != self.local.broker)?;
        self.admission.bound_update(&record.peer_id.parse().ok()?, Some(presented))
    }
}

/// Whether a record is signed by the key in its origin's peer id. Only the canonical form of a peer id counts, because
/// other forms would let one key have any broker id.
fn is_signed(claim: &Claim) -> bool {
    let Ok(peer) = claim.peer_id.parse::<PeerId>() else { return false };
    PublicKey::try_decode_protobuf(peer.as_ref().digest())
        .is_ok_and(|key| key.to_peer_id().to_string() == *claim.peer_id && key.verify(&claim.signed, &claim.signature))
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_types::{Scope, Version};
    use libp2p::identity::Keypair;

    /// A link state and a scope, signed with this key.
    fn records(keypair: &Keypair) -> [Message; 2] {
        let peer_id: Arc<str> = keypair.public().to_peer_id().to_string().into();
        let (origin, version) = (BrokerId::of_peer(&peer_id), Version { incarnation: 1, sequence: 1 });
        let links = LinkState {
            origin,
            peer_id: peer_id.clone(),
            start_nonce: 1,
            version,
            starting: false,
            addresses: vec![],
            links: vec![],
            invitation: None,
            letter_key: None,
            seal: None,
        };
        let scope = ScopeRecord { origin, version, scope: Scope::Anything, seal: None };
        let sign = |payload: &[u8]| keypair.sign(payload).unwrap().try_into().unwrap();
        [
            Message::LinkState(enroute_wire::seal_link_state(&links, sign).unwrap().into()),
            Message::Scope(seal_scope(&scope, &peer_id, sign).unwrap().into()),
        ]
    }

    #[test]
    fn a_signature_covers_the_record_and_its_origin() {
        for message in records(&Keypair::generate_ed25519()) {
            let claim = Claim::of(&message).expect("it is signed");
            assert!(is_signed(&claim));
            let other = Keypair::generate_ed25519().public().to_peer_id().to_string().into();
            assert!(!is_signed(&Claim { peer_id: other, ..claim.clone() }));
            assert!(!is_signed(&Claim { peer_id: "invalid".into(), ..claim.clone() }));
            for place in [0, claim.signed.len() - 1] {
                let mut signed = claim.signed.clone();
                signed[place] ^= 1;
                assert!(!is_signed(&Claim { signed, ..claim.clone() }));
            }
        }
    }

    #[test]
    fn one_key_has_one_id() {
        let keypair = Keypair::generate_ed25519();
        let [message, _] = records(&keypair);
        let claim = Claim::of(&message).expect("it is signed");
        // libp2p decodes the same key when an unknown field follows it.
        let key = [&keypair.public().encode_protobuf()[..], &[0x18, 1]].concat();
        let padded = PeerId::from_bytes(&[&[0, key.len() as u8][..], &key].concat()).expect("a peer id");
        assert!(PublicKey::try_decode_protobuf(padded.as_ref().digest()).is_ok());
        assert!(!is_signed(&Claim { peer_id: padded.to_string().into(), ..claim }));
    }
}
