//! Certificates in which the identity key of a broker or client signs the key for TLS:
//! <https://github.com/libp2p/specs/blob/master/tls/tls.md>.
//!
//! A certificate is self-signed. An extension contains the owner's identity key and signature.

use der::asn1::{AnyRef, BitStringRef, GeneralizedTime, ObjectIdentifier};
use der::{Decode, Encode, Sequence};
use libp2p::PeerId;
use libp2p::identity::{Keypair, PublicKey, SigningError};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, KeyPair};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer,
    UnixTime, alg_id,
};
use std::time::Duration;

/// The OID of the extension that identifies the owner.
const PUBLIC_KEY_EXTENSION: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.4.1.53594.1.1");
/// The prefix that is added to the TLS key before the owner signs it.
const SIGNING_PREFIX: &[u8] = b"libp2p-tls-handshake:";
/// Valid from 1975 to 4096, to tolerate wrong clocks.
const VALIDITY: [Duration; 2] = [Duration::from_secs(157_766_400), Duration::from_secs(67_090_118_400)];

/// A failure to generate a certificate.
#[derive(Debug, thiserror::Error)]
pub enum NoCertificate {
    /// The system's random number generator failed.
    #[error("the system gives no random numbers for a key")]
    Key(#[from] ring::error::Unspecified),
    /// The identity key could not sign.
    #[error("cannot sign with the local key: {0}")]
    Signature(#[from] SigningError),
    /// DER encoding failed.
    #[error("it cannot be written: {0}")]
    Form(#[from] der::Error),
}

/// The reason for rejecting a peer's certificate.
#[derive(Debug, thiserror::Error)]
pub enum BadCertificate {
    /// The certificate is malformed.
    #[error("it has not the form of a certificate: {0}")]
    Form(#[from] der::Error),
    /// The certificate is not yet valid, or has expired.
    #[error("it is not valid at this time; are the clocks right?")]
    Time,
    /// The owner's extension is missing, invalid or duplicated.
    #[error("it does not say whose it is")]
    Owner,
    /// The certificate has an unknown critical extension, so it must not be trusted.
    #[error("it has an unknown extension that is critical")]
    Extension,
    /// The signature algorithm is unknown or weak.
    #[error("its signature is of an unknown or weak kind")]
    Algorithm,
    /// A signature is wrong, so the certificate was altered or forged.
    #[error("its signatures are wrong")]
    Signature,
}

#[derive(Sequence)]
struct Certificate<'a> {
    content: AnyRef<'a>,
    algorithm: AnyRef<'a>,
    signature: BitStringRef<'a>,
}

#[derive(Sequence)]
struct TbsCertificate<'a> {
    #[asn1(context_specific = "0", tag_mode = "EXPLICIT")]
    version: u8,
    serial: AnyRef<'a>,
    algorithm: AnyRef<'a>,
    issuer: AnyRef<'a>,
    validity: Validity<'a>,
    subject: AnyRef<'a>,
    key: AnyRef<'a>,
    #[asn1(context_specific = "1", tag_mode = "IMPLICIT", optional = "true")]
    issuer_unique_id: Option<BitStringRef<'a>>,
    #[asn1(context_specific = "2", tag_mode = "IMPLICIT", optional = "true")]
    subject_unique_id: Option<BitStringRef<'a>>,
    #[asn1(context_specific = "3", tag_mode = "EXPLICIT")]
    extensions: Vec<Extension<'a>>,
}

#[derive(Sequence)]
struct Validity<'a> {
    not_before: AnyRef<'a>,
    not_after: AnyRef<'a>,
}

#[derive(Sequence)]
struct SubjectPublicKeyInfo<'a> {
    algorithm: AnyRef<'a>,
    key: BitStringRef<'a>,
}

#[derive(Sequence)]
struct Extension<'a> {
    /// Some OIDs have arcs that are too large for `ObjectIdentifier`.
    id: AnyRef<'a>,
    #[asn1(default = "Default::default")]
    critical: bool,
    #[asn1(type = "OCTET STRING")]
    value: &'a [u8],
}

#[derive(Sequence)]
struct SignedKey<'a> {
    #[asn1(type = "OCTET STRING")]
    key: &'a [u8],
    #[asn1(type = "OCTET STRING")]
    signature: &'a [u8],
}

/// Generates a TLS key and a certificate in which `owner` signs that key.
pub(crate) fn generate(owner: &Keypair) -> Result<(CertificateDer<'static>, PrivateKeyDer<'static>), NoCertificate> {
    let random = SystemRandom::new();
    let pkcs8 = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &random)?;
    let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, pkcs8.as_ref(), &random)
        .map_err(|_| ring::error::Unspecified)?;

    let algorithm = sequence(&alg_id::ECDSA_P256)?;
    let key =
        SubjectPublicKeyInfo { algorithm, key: BitStringRef::from_bytes(pair.public_key().as_ref())? }.to_der()?;
    let signature = owner.sign(&[SIGNING_PREFIX, &key].concat())?;
    let signed_key = SignedKey { key: &owner.public().encode_protobuf(), signature: &signature }.to_der()?;
    let [not_before, not_after] = VALIDITY.map(|time| GeneralizedTime::from_unix_duration(time)?.to_der());
    let (not_before, not_after) = (not_before?, not_after?);
    let extension = PUBLIC_KEY_EXTENSION.to_der()?;
    let content = TbsCertificate {
        version: 2,
        serial: AnyRef::from_der(&[2, 1, 1])?,
        algorithm: sequence(&alg_id::ECDSA_SHA256)?,
        issuer: sequence(&[])?,
        validity: Validity { not_before: AnyRef::from_der(&not_before)?, not_after: AnyRef::from_der(&not_after)? },
        subject: sequence(&[])?,
        key: AnyRef::from_der(&key)?,
        issuer_unique_id: None,
        subject_unique_id: None,
        extensions: vec![Extension { id: AnyRef::from_der(&extension)?, critical: true, value: &signed_key }],
    };
    let content = content.to_der()?;
    let signature = pair.sign(&random, &content)?;
    let certificate = Certificate {
        content: AnyRef::from_der(&content)?,
        algorithm: sequence(&alg_id::ECDSA_SHA256)?,
        signature: BitStringRef::from_bytes(signature.as_ref())?,
    };
    Ok((certificate.to_der()?.into(), PrivatePkcs8KeyDer::from(pkcs8.as_ref().to_vec()).into()))
}

fn sequence(content: &[u8]) -> der::Result<AnyRef<'_>> {
    AnyRef::new(der::Tag::Sequence, content)
}

/// Verifies a certificate's validity period, its self-signature and its owner's signature.
pub(crate) fn check(
    certificate: &CertificateDer<'_>,
    algorithms: &WebPkiSupportedAlgorithms,
    at: UnixTime,
) -> Result<(), BadCertificate> {
    let Certificate { content: signed, algorithm, signature } = Certificate::from_der(certificate)?;
    let content: TbsCertificate<'_> = signed.decode_as()?;
    if !enroute_crypto::validity(certificate)?.contains(&Duration::from_secs(at.as_secs())) {
        return Err(BadCertificate::Time);
    }

    let key: SubjectPublicKeyInfo<'_> = content.key.decode_as()?;
    let is_meant = |known: &&&dyn SignatureVerificationAlgorithm| {
        *known.signature_alg_id() == *algorithm.value() && *known.public_key_alg_id() == *key.algorithm.value()
    };
    let known = algorithms.all.iter().find(is_meant).filter(|_| algorithm == content.algorithm);
    let known = known.ok_or(BadCertificate::Algorithm)?;
    let (Some(key), Some(signature)) = (key.key.as_bytes(), signature.as_bytes()) else {
        return Err(BadCertificate::Signature);
    };
    known.verify_signature(key, &signed.to_der()?, signature).map_err(|_| BadCertificate::Signature)?;

    let owner = owner(&content.extensions)?;
    let signed_key = [SIGNING_PREFIX, &content.key.to_der()?].concat();
    if !public_key(&owner)?.verify(&signed_key, owner.signature) {
        return Err(BadCertificate::Signature);
    }
    Ok(())
}

/// The TLS public key of a verified certificate.
pub(crate) fn connection_key(
    certificate: &CertificateDer<'_>,
) -> Result<SubjectPublicKeyInfoDer<'static>, BadCertificate> {
    let content: TbsCertificate<'_> = Certificate::from_der(certificate)?.content.decode_as()?;
    Ok(content.key.to_der()?.into())
}

/// The owner of a verified certificate.
pub(crate) fn peer(certificate: &CertificateDer<'_>) -> Result<PeerId, BadCertificate> {
    let content: TbsCertificate<'_> = Certificate::from_der(certificate)?.content.decode_as()?;
    Ok(public_key(&owner(&content.extensions)?)?.to_peer_id())
}

fn owner<'a>(extensions: &[Extension<'a>]) -> Result<SignedKey<'a>, BadCertificate> {
    let is_owner_extension = |extension: &&Extension<'_>| extension.id.value() == PUBLIC_KEY_EXTENSION.as_bytes();
    if extensions.iter().any(|extension| extension.critical && !is_owner_extension(&extension)) {
        return Err(BadCertificate::Extension);
    }
    let mut owners = extensions.iter().filter(is_owner_extension);
    match (owners.next(), owners.next()) {
        (Some(owner), None) => Ok(SignedKey::from_der(owner.value)?),
        _ => Err(BadCertificate::Owner),
    }
}

fn public_key(owner: &SignedKey<'_>) -> Result<PublicKey, BadCertificate> {
    PublicKey::try_decode_protobuf(owner.key).map_err(|_| BadCertificate::Owner)
}

#[cfg(test)]
mod tests;
