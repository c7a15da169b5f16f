//! Signatures and MACs. They are created and verified as in real brokers, but a hash of the signer's or the pair's
//! identity replaces the cryptography.

use crate::World;
use bytes::BytesMut;
use enroute_broker::Broker;
use enroute_types::{BrokerId, ControlBatch, LinkState, Message, Routed};
use enroute_wire::{
    Claim, ControlFrame, FrameReader, SIGNATURE, Traffic, check_record, encode_message, hash_of_part, mac_input,
    seal_link_state, seal_scope, verify_mac,
};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

/// The public key for MACs, which the simulation does not use.
pub(crate) const MAC_PUBLIC_KEY: [u8; 32] = [0; 32];

fn hash(what: impl Hash) -> [u8; 8] {
    let mut hasher = DefaultHasher::new();
    what.hash(&mut hasher);
    hasher.finish().to_le_bytes()
}

/// The signature of a peer over some bytes.
pub(crate) fn sign(peer_id: &str, words: &[u8]) -> [u8; SIGNATURE] {
    let mut signature = [0; SIGNATURE];
    signature[..8].copy_from_slice(&hash((peer_id, words)));
    signature
}

/// The MAC of a control message between two brokers, in either order.
pub(crate) fn compute_mac(routed: &Routed, one: BrokerId, other: BrokerId) -> [u8; 16] {
    let words = mac_input(routed, |part| hash_of_part(part));
    let mut code = [0; 16];
    code[..8].copy_from_slice(&hash((one.min(other), one.max(other), words)));
    code
}

/// Encodes and decodes a message, as a neighbour would read it.
fn read(message: &Message) -> Option<Message> {
    let (mut bytes, mut reader) = (BytesMut::new(), FrameReader::new(Traffic::Control));
    encode_message(message, &mut bytes).ok()?;
    reader.push(&bytes);
    match ControlFrame::decode(&reader.next_frame().ok()??).ok()? {
        ControlFrame::Message(message) => Some(message),
        _ => None,
    }
}

impl World {
    /// Adds signatures and MACs to the parts of an outgoing message that this broker wrote.
    pub(crate) fn signed(&self, host: usize, message: Message) -> Message {
        let (me, peer_id) = (self.hosts[host].id, &self.hosts[host].peer_id);
        let sign = |words: &[u8]| sign(peer_id, words);
        match message {
            _ if !self.settings.signed => message,
            Message::LinkState(record) if record.origin == me => Message::LinkState(self.signed_links(host, record)),
            Message::Scope(record) if record.origin == me => {
                Message::Scope(seal_scope(&record, peer_id, sign).map_or(record, Arc::new))
            }
            Message::Routed(ControlBatch(mut batch)) => {
                for routed in batch.iter_mut().filter(|routed| routed.is_written_by(me)) {
                    routed.mac = Some(compute_mac(routed, me, routed.destination.broker));
                }
                Message::Routed(ControlBatch(batch))
            }
            other => other,
        }
    }

    /// Signs a broker's own link state.
    pub(crate) fn signed_links(&self, host: usize, record: Arc<LinkState>) -> Arc<LinkState> {
        let sign = |words: &[u8]| sign(&self.hosts[host].peer_id, words);
        match self.settings.signed {
            true => seal_link_state(&record, sign).map_or(record, Arc::new),
            false => record,
        }
    }

    /// Removes the unauthenticated parts of an incoming message, if signatures are required.
    pub(crate) fn authenticate(&self, host: usize, message: Message) -> Option<Message> {
        self.authenticate_at(self.hosts[host].core.as_ref()?, message)
    }

    /// As [`World::authenticate`], for any core.
    pub(crate) fn authenticate_at(&self, core: &Broker, message: Message) -> Option<Message> {
        if !self.settings.signed {
            return Some(message);
        }
        let message = match message {
            Message::LinkState(_) | Message::Scope(_) => read(&message)?,
            other => other,
        };
        let is_signed = |claim: &Claim| claim.signature == sign(&claim.peer_id, &claim.signed)[..];
        check_record(&message, is_signed).ok()?;
        let Message::Routed(ControlBatch(mut batch)) = message else { return Some(message) };
        let me = core.id();
        batch.retain(|routed| {
            let source = core.link_state(routed.source.broker).map(|record| &**record);
            let is_right = |_: &[u8; 32], mac: &[u8; 16]| *mac == compute_mac(routed, me, routed.source.broker);
            routed.destination.broker != me || verify_mac(routed, source, is_right)
        });
        Some(Message::Routed(ControlBatch(batch)))
    }
}
