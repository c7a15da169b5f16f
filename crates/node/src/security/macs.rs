//! Message authentication codes (MACs) for routed control messages. The event loop adds them to outbound messages, and
//! verifies inbound ones before the core sees them. A MAC costs about 1 µs, and the key exchange about 50 µs for each
//! incarnation of another broker.

use crate::local::LocalBroker;
use enroute_broker::Broker;
use enroute_types::{ControlBatch, InterestPart, Routed};
use enroute_wire::{hash_of_part, mac_input, verify_mac};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use x25519_dalek::{X25519_BASEPOINT_BYTES, x25519};

/// The size of the cache of shared secrets, which is cleared when it is full.
const MAX_CACHED_SECRETS: usize = 1 << 16;
/// The number of cached hashes. An interest is usually sent to many brokers, in at most this many parts.
const MAX_CACHED_HASHES: usize = 16;

/// The X25519 public key of a secret.
pub(crate) fn public_key(secret: &[u8; 32]) -> [u8; 32] {
    x25519(*secret, X25519_BASEPOINT_BYTES)
}

/// Computes and verifies MACs.
pub(crate) struct MacKeys {
    local: Arc<LocalBroker>,
    /// This run's X25519 secret.
    secret: [u8; 32],
    /// The secrets shared with other brokers, by their public keys.
    secrets: BTreeMap<[u8; 32], [u8; 32]>,
    hashes: VecDeque<(Weak<InterestPart>, [u8; 32])>,
}

impl MacKeys {
    pub(crate) fn new(local: Arc<LocalBroker>, secret: [u8; 32]) -> MacKeys {
        MacKeys { local, secret, secrets: BTreeMap::new(), hashes: VecDeque::new() }
    }

    /// Adds a MAC to each of this broker's messages whose destination has published a key.
    pub(crate) fn authenticate(&mut self, batch: &mut ControlBatch, broker: &Broker) {
        for message in &mut batch.0 {
            if message.is_written_by(self.local.broker) {
                let key = broker.link_state(message.destination.broker).and_then(|record| record.letter_key);
                message.mac = key
                    .map(|key| self.mac(message, &key).finalize().into_bytes()[..16].try_into().expect("it is longer"));
            }
        }
    }

    /// Removes the messages for this broker that fail authentication, and returns their number.
    pub(crate) fn remove_forged(&mut self, batch: &mut ControlBatch, broker: &Broker) -> usize {
        let me = self.local.broker;
        let count = batch.0.len();
        batch.0.retain(|message| {
            if message.destination.broker != me {
                return true;
            }
            let source = broker.link_state(message.source.broker).map(|record| &**record);
            let is_right = |key: &[u8; 32], mac: &[u8; 16]| self.mac(message, key).verify_truncated_left(mac).is_ok();
            verify_mac(message, source, is_right)
        });
        count - batch.0.len()
    }

    fn mac(&mut self, message: &Routed, key: &[u8; 32]) -> Hmac<Sha256> {
        if self.secrets.len() >= MAX_CACHED_SECRETS {
            self.secrets.clear();
        }
        let own = &self.secret;
        let secret = *self.secrets.entry(*key).or_insert_with(|| x25519(*own, *key));
        let mut mac = Hmac::<Sha256>::new_from_slice(&secret).expect("a key may have any length");
        mac.update(&mac_input(message, |part| self.hash(part)));
        mac
    }

    fn hash(&mut self, part: &Arc<InterestPart>) -> [u8; 32] {
        let known = self.hashes.iter().find(|(known, _)| std::ptr::eq(known.as_ptr(), Arc::as_ptr(part)));
        if let Some((_, hash)) = known {
            return *hash;
        }
        let hash = hash_of_part(part);
        self.hashes.truncate(MAX_CACHED_HASHES - 1);
        self.hashes.push_front((Arc::downgrade(part), hash));
        hash
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_brokers_have_one_secret_and_a_third_has_another() {
        let [one, other, third] = [[1; 32], [2; 32], [3; 32]];
        assert_eq!(x25519(one, public_key(&other)), x25519(other, public_key(&one)));
        assert_ne!(x25519(one, public_key(&other)), x25519(third, public_key(&other)));
    }
}
