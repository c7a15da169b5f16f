//! The rustls crypto provider for Enroute: ring, plus the hybrid key exchange X25519MLKEM768. [`validity`] reads a
//! certificate's validity period.
//!
//! ring has no ML-KEM. With X25519 alone, a future quantum computer could decrypt traffic that is recorded today. Keys
//! from [`X25519MLKEM768`] stay secret as long as either algorithm is unbroken:
//! <https://datatracker.ietf.org/doc/draft-ietf-tls-ecdhe-mlkem/>.

mod validity;

use ml_kem::MlKem768;
use ml_kem::kem::{Decapsulate, Encapsulate, Kem, KeyExport};
use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::crypto::{ActiveKeyExchange, CompletedKeyExchange, CryptoProvider, SharedSecret, SupportedKxGroup};
use rustls::ffdhe_groups::FfdheGroup;
use rustls::{Error, NamedGroup, PeerMisbehaved, ProtocolVersion};
pub use validity::validity;

type DecapsulationKey = <MlKem768 as Kem>::DecapsulationKey;
type EncapsulationKey = <MlKem768 as Kem>::EncapsulationKey;

/// Length of the ML-KEM key at the start of a client's key share. The X25519 key follows.
const ENCAPSULATION_KEY_LEN: usize = 1184;
/// Length of the ML-KEM ciphertext at the start of a server's key share. The X25519 key follows.
const CIPHERTEXT_LEN: usize = 1088;

/// Returns ring's provider with [`X25519MLKEM768`] as the preferred key exchange.
///
/// Also installs it as the process default, unless there is one already. Other libraries may enable rustls's aws-lc
/// backend, and with two backends and no default, rustls panics.
pub fn provider() -> CryptoProvider {
    #[allow(deprecated, reason = "rustls 0.23.48 deprecates it for lacking the key exchange that is added here")]
    let ring = rustls::crypto::ring::default_provider();
    // rustls would put P-384, the slowest, ahead of X25519.
    let provider = CryptoProvider { kx_groups: vec![X25519MLKEM768, X25519, SECP256R1, SECP384R1], ..ring };
    // This fails if the program has installed its own provider, which then stays.
    let _ = provider.clone().install_default();
    provider
}

/// The hybrid of X25519 and ML-KEM-768. It is available only in TLS 1.3.
pub static X25519MLKEM768: &dyn SupportedKxGroup = &Hybrid;

#[derive(Debug)]
struct Hybrid;

impl SupportedKxGroup for Hybrid {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let classical = X25519.start()?;
        let (private, public) = MlKem768::generate_keypair();
        let share = [&public.to_bytes(), classical.pub_key()].concat();
        Ok(Box::new(ClientKeyExchange { private, classical, share }))
    }

    fn start_and_complete(&self, share: &[u8]) -> Result<CompletedKeyExchange, Error> {
        let (key, classical) = split(share, ENCAPSULATION_KEY_LEN)?;
        let key = key.try_into().ok().and_then(|key| EncapsulationKey::new(key).ok()).ok_or(INVALID_KEY_SHARE)?;
        let classical = X25519.start_and_complete(classical)?;
        let (ciphertext, secret) = key.encapsulate();
        Ok(CompletedKeyExchange {
            group: self.name(),
            pub_key: [&ciphertext[..], &classical.pub_key].concat(),
            secret: join(&secret, &classical.secret),
        })
    }

    fn ffdhe_group(&self) -> Option<FfdheGroup<'static>> {
        None
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::X25519MLKEM768
    }

    fn usable_for_version(&self, version: ProtocolVersion) -> bool {
        version == ProtocolVersion::TLSv1_3
    }
}

/// The client's state while it waits for the server's key share.
struct ClientKeyExchange {
    private: DecapsulationKey,
    classical: Box<dyn ActiveKeyExchange>,
    share: Vec<u8>,
}

impl ActiveKeyExchange for ClientKeyExchange {
    fn complete(self: Box<Self>, answer: &[u8]) -> Result<SharedSecret, Error> {
        let (ciphertext, classical) = split(answer, CIPHERTEXT_LEN)?;
        let secret = self.private.decapsulate_slice(ciphertext).map_err(|_| INVALID_KEY_SHARE)?;
        Ok(join(&secret, &self.classical.complete(classical)?))
    }

    /// Offers the X25519 share separately too, so that a server without ML-KEM needs no HelloRetryRequest.
    fn hybrid_component(&self) -> Option<(NamedGroup, &[u8])> {
        Some((self.classical.group(), self.classical.pub_key()))
    }

    fn complete_hybrid_component(self: Box<Self>, answer: &[u8]) -> Result<SharedSecret, Error> {
        self.classical.complete(answer)
    }

    fn pub_key(&self) -> &[u8] {
        &self.share
    }

    fn ffdhe_group(&self) -> Option<FfdheGroup<'static>> {
        None
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::X25519MLKEM768
    }
}

const INVALID_KEY_SHARE: Error = Error::PeerMisbehaved(PeerMisbehaved::InvalidKeyShare);

/// Splits a key share into its ML-KEM and X25519 parts. X25519 checks the length of its part.
fn split(share: &[u8], at: usize) -> Result<(&[u8], &[u8]), Error> {
    share.split_at_checked(at).ok_or(INVALID_KEY_SHARE)
}

fn join(post_quantum: &[u8], classical: &SharedSecret) -> SharedSecret {
    [post_quantum, classical.secret_bytes()].concat().into()
}

#[cfg(test)]
mod tests;
