//! Parses the keys that verify an issuer's tokens.

use crate::tls::{public_key_bits, public_key_info};
use data_encoding::BASE64URL_NOPAD;
use der::Decode;
use der::asn1::UintRef;
use jsonwebtoken::{Algorithm, DecodingKey};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer};
use serde_json::Value;

/// A key, in a form that a reload can compare. It has no `Debug`, because it can be a secret.
#[derive(PartialEq, Eq)]
pub(super) enum Key {
    Secret(Vec<u8>),
    Rsa { modulus: Vec<u8>, exponent: Vec<u8> },
    Ecdsa(Vec<u8>),
    Ed25519(Vec<u8>),
}

/// A key with the id that its file gives it.
pub(super) struct ListedKey {
    pub(super) id: Option<String>,
    pub(super) key: Key,
}

/// The kind of key that an algorithm needs.
#[derive(Clone, Copy)]
enum Kind {
    /// A secret is at least as long as the hash (RFC 7518, section 3.2).
    Secret {
        min_bytes: usize,
    },
    Rsa,
    Ecdsa {
        point_bytes: usize,
    },
    Ed25519,
}

impl Kind {
    fn of(algorithm: Algorithm) -> Kind {
        use Algorithm::*;
        match algorithm {
            HS256 => Kind::Secret { min_bytes: 32 },
            HS384 => Kind::Secret { min_bytes: 48 },
            HS512 => Kind::Secret { min_bytes: 64 },
            RS256 | RS384 | RS512 | PS256 | PS384 | PS512 => Kind::Rsa,
            ES256 => Kind::Ecdsa { point_bytes: 65 },
            ES384 => Kind::Ecdsa { point_bytes: 97 },
            EdDSA => Kind::Ed25519,
        }
    }

    fn fits(self, key: &Key) -> bool {
        match (self, key) {
            (Kind::Secret { min_bytes }, Key::Secret(secret)) => secret.len() >= min_bytes,
            (Kind::Rsa, Key::Rsa { modulus, .. }) => (2_048..=8_192).contains(&(8 * modulus.len())),
            (Kind::Ecdsa { point_bytes }, Key::Ecdsa(point)) => point.len() == point_bytes,
            (Kind::Ed25519, Key::Ed25519(point)) => point.len() == 32,
            _ => false,
        }
    }
}

impl Key {
    pub(super) fn decoding_key(&self) -> DecodingKey {
        match self {
            Key::Secret(secret) => DecodingKey::from_secret(secret),
            Key::Rsa { modulus, exponent } => DecodingKey::from_rsa_raw_components(modulus, exponent),
            Key::Ecdsa(point) => DecodingKey::from_ec_der(point),
            Key::Ed25519(point) => DecodingKey::from_ed_der(point),
        }
    }

    fn of_pem(info: &[u8], kind: Kind) -> Option<Key> {
        let bits = public_key_bits(info)?;
        match kind {
            Kind::Secret { .. } => None,
            Kind::Rsa => {
                let numbers = Vec::<UintRef<'_>>::from_der(bits).ok()?;
                let [modulus, exponent] = &numbers[..] else { return None };
                Some(Key::Rsa { modulus: modulus.as_bytes().to_vec(), exponent: exponent.as_bytes().to_vec() })
            }
            Kind::Ecdsa { .. } => Some(Key::Ecdsa(bits.to_vec())),
            Kind::Ed25519 => Some(Key::Ed25519(bits.to_vec())),
        }
    }

    fn of_jwk(jwk: &Value) -> Option<Key> {
        const UNCOMPRESSED: u8 = 4;
        let field = |name: &str| BASE64URL_NOPAD.decode(jwk[name].as_str()?.as_bytes()).ok();
        match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
            ("oct", _) => field("k").map(Key::Secret),
            ("RSA", _) => {
                let modulus = field("n")?.into_iter().skip_while(|byte| *byte == 0).collect();
                Some(Key::Rsa { modulus, exponent: field("e")? })
            }
            ("EC", Some("P-256" | "P-384")) => {
                Some(Key::Ecdsa([vec![UNCOMPRESSED], field("x")?, field("y")?].concat()))
            }
            ("OKP", Some("Ed25519")) => field("x").map(Key::Ed25519),
            _ => None,
        }
    }
}

/// Parses a key file. The format follows from the content, so that a public key is never taken for a secret.
pub(super) fn parse(text: &str, algorithm: Algorithm, issuer: &str) -> Result<Vec<ListedKey>, String> {
    let (kind, text) = (Kind::of(algorithm), text.trim_start_matches('\u{feff}').trim());
    let unnamed = |key| ListedKey { id: None, key };
    let keys: Option<Vec<ListedKey>> = if text.starts_with('{') {
        let set: Value = serde_json::from_str(text).map_err(|error| format!("invalid JWK set: {error}"))?;
        set["keys"].as_array().map(|jwks| of_jwks(jwks, algorithm, issuer)).or_else(|| of_certificates(&set, kind))
    } else if text.contains("-----BEGIN") {
        let infos = SubjectPublicKeyInfoDer::pem_slice_iter(text.as_bytes());
        infos.map(|info| Key::of_pem(&info.ok()?, kind).map(unnamed)).collect()
    } else {
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        Some(lines.map(|line| unnamed(Key::Secret(line.into()))).collect())
    };
    keys.filter(|keys| !keys.is_empty() && keys.iter().all(|it| kind.fits(&it.key))).ok_or_else(|| {
        let keys = match kind {
            Kind::Secret { min_bytes } => {
                return format!("{algorithm:?} needs one secret of at least {min_bytes} bytes per line");
            }
            Kind::Rsa => "RSA keys of 2,048 to 8,192 bits",
            Kind::Ecdsa { .. } if algorithm == Algorithm::ES256 => "P-256 keys",
            Kind::Ecdsa { .. } => "P-384 keys",
            Kind::Ed25519 => "Ed25519 keys",
        };
        format!(
            "{algorithm:?} needs public {keys} of this issuer, as a JWK set or as `openssl pkey -pubout` prints them"
        )
    })
}

/// A provider's set also lists keys for other algorithms, for encryption, and for other issuers.
fn of_jwks(jwks: &[Value], algorithm: Algorithm, issuer: &str) -> Vec<ListedKey> {
    let is_meant = |jwk: &&Value| {
        let allows = |field: &str, value: &str| jwk.get(field).is_none_or(|stated| stated == value);
        let is_of_issuer = jwk["issuer"].as_str().is_none_or(|it| includes_issuer(it, issuer));
        allows("use", "sig") && allows("alg", &format!("{algorithm:?}")) && is_of_issuer
    };
    let read = |jwk: &Value| Some(ListedKey { id: jwk["kid"].as_str().map(str::to_owned), key: Key::of_jwk(jwk)? });
    jwks.iter().filter(is_meant).filter_map(read).filter(|it| Kind::of(algorithm).fits(&it.key)).collect()
}

/// Returns whether the `issuer` of a key includes a configured one. Entra ID marks the keys for all tenants with a
/// placeholder. Its tokens of version 1 have the same keys and tenant as those of version 2, but another host.
fn includes_issuer(stated: &str, issuer: &str) -> bool {
    let tenant = issuer.strip_prefix("https://sts.windows.net/").map(|rest| rest.trim_end_matches('/'));
    stated == issuer || stated.contains("{tenantid}") || tenant.is_some_and(|it| stated.split('/').nth(3) == Some(it))
}

/// Reads certificates by key id, as Firebase publishes them.
fn of_certificates(map: &Value, kind: Kind) -> Option<Vec<ListedKey>> {
    let read = |(id, pem): (&String, &Value)| {
        let certificate = CertificateDer::from_pem_slice(pem.as_str()?.as_bytes()).ok()?;
        Some(ListedKey { id: Some(id.clone()), key: Key::of_pem(public_key_info(&certificate)?, kind)? })
    };
    map.as_object()?.iter().map(read).collect()
}
