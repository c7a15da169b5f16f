//! Verifies client certificates.
//!
//! rustls verifies certificates of version 3. It refuses version 1, which `openssl x509 -req` issued by default before
//! OpenSSL 3.2, so many devices have one. Such a certificate has no extensions, and is accepted if it is within its
//! validity period and a configured authority has signed it directly.
//!
//! rustls lets every trusted certificate sign others. A device's own certificate among them must admit only that
//! device, so any other client needs a chain to a certificate that is marked as an authority. rustls also
//! ignores the dates of a trusted certificate. Here an authority counts only within its validity period, as in OpenSSL.
//!
//! Revocation lists are checked here for both versions. Their signatures are not, because they come from the operator.

use super::x509::{Certificate, RevocationList};
use super::{certificate_error, read_pem};
use crate::config::{CertificateName, Listener};
use crate::error::GatewayError;
use parking_lot::Mutex;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use sha2::{Digest, Sha256};
use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The authorities of one listener, and the certificates that they have revoked.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    standard: Arc<dyn ClientCertVerifier>,
    /// The certificates that may sign others.
    issuers: Vec<CertificateDer<'static>>,
    current: Mutex<CurrentIssuers>,
    provider: Arc<CryptoProvider>,
    algorithms: WebPkiSupportedAlgorithms,
    authorities: Vec<CertificateDer<'static>>,
    /// Identifies the set of authorities.
    digest: [u8; 32],
    /// The revocations by issuer, if there is a file of them.
    revocations: Option<HashMap<Vec<u8>, Revocations>>,
    is_required: bool,
}

/// The issuers that were valid at the latest handshake.
#[derive(Debug, Default)]
struct CurrentIssuers {
    indices: Vec<usize>,
    /// It trusts only those, and is `None` if there are none.
    verifier: Option<Arc<dyn ClientCertVerifier>>,
}

#[derive(Debug, Default)]
struct Revocations {
    serials: HashSet<Vec<u8>>,
    next_update: Option<Duration>,
}

/// A client's verified certificate chain.
#[derive(Debug)]
pub(crate) struct ClientCertificate {
    leaf: CertificateDer<'static>,
    intermediates: Vec<CertificateDer<'static>>,
    /// The digest of the authorities against which it was verified.
    authorities: [u8; 32],
}

impl ClientCertificate {
    /// Returns the user name, unless it is empty or contains control characters.
    pub(crate) fn name(&self, part: CertificateName) -> Option<String> {
        let certificate = Certificate::parse(&self.leaf)?;
        let name = match part {
            CertificateName::CommonName => certificate.common_name(),
            CertificateName::Subject => certificate.subject_name(),
        };
        name.filter(|name| !name.is_empty() && !name.contains(char::is_control))
    }
}

impl ClientVerifier {
    pub(super) fn load(
        path: &Path,
        listener: &Listener,
        provider: &Arc<CryptoProvider>,
    ) -> Result<ClientVerifier, GatewayError> {
        let mut roots = RootCertStore::empty();
        let mut issuers = Vec::new();
        let mut digest = Sha256::new();
        let authorities = read_authorities(path)?;
        for authority in &authorities {
            roots.add(authority.clone()).map_err(|error| certificate_error(path, error))?;
            if Certificate::parse(authority).is_some_and(|it| it.is_authority()) {
                issuers.push(authority.clone());
            }
            digest.update(authority);
        }
        Ok(ClientVerifier {
            standard: verifier(roots, provider)
                .ok_or_else(|| certificate_error(path, "no PEM certificate was found"))?,
            issuers,
            current: Mutex::default(),
            provider: Arc::clone(provider),
            algorithms: provider.signature_verification_algorithms,
            authorities,
            digest: digest.finalize().into(),
            revocations: listener.client_crl.as_deref().map(read_revocations).transpose()?,
            is_required: listener.requires_certificate(),
        })
    }

    /// Wraps the chain of a client that has completed the handshake.
    pub(super) fn verified(&self, chain: &[CertificateDer<'static>]) -> Option<ClientCertificate> {
        let (leaf, intermediates) = chain.split_first()?;
        Some(ClientCertificate { leaf: leaf.clone(), intermediates: intermediates.to_vec(), authorities: self.digest })
    }

    /// Returns whether a client whose handshake may have preceded a reload is still accepted.
    pub(super) fn accepts(&self, certificate: Option<&ClientCertificate>) -> bool {
        let Some(ClientCertificate { leaf, intermediates, authorities }) = certificate else {
            return !self.is_required;
        };
        if *authorities == self.digest {
            return !self.is_revoked(leaf, intermediates);
        }
        self.verify_client_cert(leaf, intermediates, UnixTime::now()).is_ok()
    }

    fn is_revoked(&self, leaf: &CertificateDer<'_>, intermediates: &[CertificateDer<'_>]) -> bool {
        let Some(revocations) = &self.revocations else { return false };
        let mut chain =
            std::iter::once(&**leaf).chain(intermediates.iter().map(|it| &**it)).filter_map(Certificate::parse);
        chain.any(|it| revocations.get(it.issuer).is_some_and(|revoked| revoked.serials.contains(it.serial)))
    }

    /// Requires a current revocation list of the certificate's issuer, as OpenSSL does.
    fn check_list(&self, certificate: &Certificate<'_>, now: Duration) -> Result<(), CertificateError> {
        let Some(revocations) = &self.revocations else { return Ok(()) };
        let list = revocations.get(certificate.issuer).ok_or(CertificateError::UnknownRevocationStatus)?;
        if list.next_update.is_some_and(|due| due < now) {
            Err(CertificateError::ExpiredRevocationList)
        } else {
            Ok(())
        }
    }

    /// Returns a verifier that trusts the issuers which are valid now, if there are any.
    fn issuers_at(&self, now: Duration) -> Option<Arc<dyn ClientCertVerifier>> {
        let is_valid = |index: &usize| Certificate::parse(&self.issuers[*index]).is_some_and(|it| it.is_valid_at(now));
        let indices: Vec<usize> = (0..self.issuers.len()).filter(is_valid).collect();
        let mut current = self.current.lock();
        if current.indices != indices {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(indices.iter().map(|index| self.issuers[*index].clone()));
            *current = CurrentIssuers { indices, verifier: verifier(roots, &self.provider) };
        }
        current.verifier.clone()
    }

    fn check_v1(&self, certificate: &Certificate<'_>, now: Duration) -> Result<(), CertificateError> {
        let mut authorities = self.issuers.iter().filter_map(|issuer| Certificate::parse(issuer));
        if !authorities.any(|it| it.is_valid_at(now) && certificate.is_signed_by(&it, self.algorithms.all)) {
            return Err(CertificateError::UnknownIssuer);
        }
        if certificate.is_valid_at(now) { Ok(()) } else { Err(CertificateError::Expired) }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.standard.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let (certificate, since_epoch) = (parse(leaf)?, Duration::from_secs(now.as_secs()));
        if certificate.is_v1 {
            self.check_v1(&certificate, since_epoch)?;
        } else if self.authorities.iter().any(|trusted| trusted[..] == leaf[..]) {
            self.standard.verify_client_cert(leaf, intermediates, now)?;
        } else {
            let issuers = self.issuers_at(since_epoch).ok_or(CertificateError::UnknownIssuer)?;
            issuers.verify_client_cert(leaf, intermediates, now)?;
        }
        self.check_list(&certificate, since_epoch)?;
        if self.is_revoked(leaf, intermediates) {
            return Err(CertificateError::Revoked.into());
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let certificate = parse(leaf)?;
        if !certificate.is_v1 {
            return self.standard.verify_tls12_signature(message, leaf, signed);
        }
        let mut of_scheme = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        if of_scheme.any(|(_, algorithms)| certificate.verifies(message, signed.signature(), algorithms)) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &parse(leaf)?.public_key.into(), signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}

fn verifier(roots: RootCertStore, provider: &Arc<CryptoProvider>) -> Option<Arc<dyn ClientCertVerifier>> {
    WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(provider)).build().ok()
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Result<Certificate<'a>, CertificateError> {
    Certificate::parse(certificate).ok_or(CertificateError::BadEncoding)
}

/// Reads a file, or those files of a directory that OpenSSL would trust: the `HASH.N` links of `openssl rehash`.
pub(super) fn read_authorities(path: &Path) -> Result<Vec<CertificateDer<'static>>, GatewayError> {
    if !path.is_dir() {
        return read_pem(path);
    }
    let entries = path.read_dir().and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut files: Vec<PathBuf> = entries.map_err(|error| certificate_error(path, error))?;
    files.retain(|file| file.extension().and_then(|it| it.to_str()).is_some_and(|it| it.parse::<u32>().is_ok()));
    if files.is_empty() {
        return Err(certificate_error(path, "the directory has no hashed certificates; run `openssl rehash` on it"));
    }
    files.sort();
    Ok(files.iter().map(|file| read_pem(file)).collect::<Result<Vec<_>, _>>()?.concat())
}

fn read_revocations(file: &Path) -> Result<HashMap<Vec<u8>, Revocations>, GatewayError> {
    let mut by_issuer = HashMap::<_, Revocations>::new();
    for list in read_pem::<CertificateRevocationListDer<'static>>(file)? {
        let list = RevocationList::parse(&list).ok_or_else(|| certificate_error(file, "invalid revocation list"))?;
        let revocations = by_issuer.entry(list.issuer.to_vec()).or_default();
        revocations.serials.extend(list.serials.into_iter().map(<[u8]>::to_vec));
        revocations.next_update = revocations.next_update.max(list.next_update);
    }
    if by_issuer.is_empty() {
        return Err(certificate_error(file, "the file contains no PEM revocation list"));
    }
    Ok(by_issuer)
}
