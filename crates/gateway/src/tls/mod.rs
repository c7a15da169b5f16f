//! Optional TLS for HTTP and MQTT connections.

mod chain;
mod clients;
mod x509;

pub(crate) use clients::ClientCertificate;
pub(crate) use x509::{public_key_bits, public_key_info};

use crate::config::{GatewayConfig, Listener, MAIN_LISTENER};
use crate::error::GatewayError;
use clients::ClientVerifier;
use enroute_filter::Timestamp;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ServerConfig, crypto::CryptoProvider};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

/// Time limit for the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Warnings start this long before a certificate expires.
const EXPIRY_WARNING_PERIOD: Duration = Duration::from_secs(14 * 24 * 60 * 60);

/// A connection over any transport.
pub trait Bytestream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Bytestream for S {}

/// Encrypts connections if there is a certificate.
#[derive(Clone)]
pub(crate) struct Tls(Option<Arc<Identity>>);

struct Identity {
    acceptor: TlsAcceptor,
    file: PathBuf,
    certificate: CertificateDer<'static>,
    clients: Option<Arc<ClientVerifier>>,
}

impl Tls {
    /// Loads a listener's certificate and the authorities of its clients. An expired certificate is accepted.
    pub(crate) fn load(listener: &Listener) -> Result<Tls, GatewayError> {
        let (file, key) = match (&listener.certificate, &listener.key) {
            (Some(certificate), Some(key)) => (certificate, key),
            (None, None) => return Ok(Tls(None)),
            (Some(file), None) | (None, Some(file)) => {
                return Err(certificate_error(file, "set both `certificate` and `key`, or neither"));
            }
        };
        let provider = Arc::new(enroute_crypto::provider());
        let mut certified = read_certified_key(file, key, &provider)?;
        if let Some(path) = &listener.issuers {
            let authorities = clients::read_authorities(path)?;
            if authorities.is_empty() {
                return Err(certificate_error(path, "the file contains no PEM certificate"));
            }
            chain::complete(&mut certified.cert, &authorities, &provider);
        }
        let certificate = certified.cert[0].clone();
        let clients = listener.client_ca.as_deref().map(|path| ClientVerifier::load(path, listener, &provider));
        let clients = clients.transpose()?.map(Arc::new);
        let versions: &[_] = if listener.require_tls13 { &[&TLS13] } else { &[&TLS13, &TLS12] };
        let builder = ServerConfig::builder_with_provider(provider).with_protocol_versions(versions);
        let builder = builder.map_err(|error| certificate_error(file, error))?;
        let builder = match clients.clone() {
            Some(clients) => builder.with_client_cert_verifier(clients),
            None => builder.with_no_client_auth(),
        };
        let acceptor = Arc::new(builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)))).into();
        Ok(Tls(Some(Arc::new(Identity { acceptor, file: file.clone(), certificate, clients }))))
    }

    /// Returns whether a client that is already connected with this certificate, or without one, is still accepted.
    pub(crate) fn accepts(&self, certificate: Option<&ClientCertificate>) -> bool {
        let clients = self.0.as_ref().and_then(|identity| identity.clients.as_ref());
        clients.is_none_or(|clients| clients.accepts(certificate))
    }

    /// A warning if the loaded certificate has expired or soon will. Its file may already hold a newer one.
    pub(crate) fn warning(&self) -> Option<String> {
        let Identity { file, certificate, .. } = self.0.as_deref()?;
        expiry_warning(file, certificate, Timestamp::now())
    }

    /// Performs the handshake if TLS is enabled, and also returns the client's certificate. Returns `None` if it fails.
    pub(crate) async fn accept(
        &self,
        stream: Box<dyn Bytestream>,
        address: SocketAddr,
    ) -> Option<(Box<dyn Bytestream>, Option<ClientCertificate>)> {
        let Some(Identity { acceptor, clients, .. }) = self.0.as_deref() else { return Some((stream, None)) };
        match timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await.ok()? {
            Ok(stream) => {
                let chain = stream.get_ref().1.peer_certificates();
                let certificate = clients.as_ref().zip(chain).and_then(|(clients, chain)| clients.verified(chain));
                Some((Box::new(stream), certificate))
            }
            Err(error) => {
                match error.get_ref().and_then(|cause| cause.downcast_ref()) {
                    Some(rustls::Error::InvalidCertificate(_) | rustls::Error::NoCertificatesPresented) => {
                        tracing::info!(%address, %error, "refused a client certificate");
                    }
                    _ => tracing::debug!(%address, %error, "the TLS handshake failed"),
                }
                None
            }
        }
    }
}

impl GatewayConfig {
    /// Loads the certificate and key as a starting gateway would. Returns a warning if the certificate has expired or
    /// expires within 14 days.
    ///
    /// # Errors
    /// [`GatewayError::Certificate`] if they cannot be used.
    pub fn check_certificate(&self) -> Result<Option<String>, GatewayError> {
        Ok(Tls::load(&self.all_listeners()[MAIN_LISTENER])?.warning())
    }
}

fn read_pem<T: PemObject>(file: &Path) -> Result<Vec<T>, GatewayError> {
    let text = std::fs::read(file).map_err(|error| certificate_error(file, pem::Error::Io(error)))?;
    let items = T::pem_slice_iter(text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&text));
    items.collect::<Result<_, _>>().map_err(|error| certificate_error(file, error))
}

/// Loads a certificate chain, which is not empty, with its key.
fn read_certified_key(certificate: &Path, key: &Path, provider: &CryptoProvider) -> Result<CertifiedKey, GatewayError> {
    let chain: Vec<CertificateDer<'static>> = read_pem(certificate)?;
    let first = chain.first().ok_or_else(|| certificate_error(certificate, "the file contains no PEM certificate"))?;
    let secret = PrivateKeyDer::from_pem_file(key).map_err(|error| match error {
        pem::Error::NoItemsFound | pem::Error::Base64Decode(_) => {
            certificate_error(key, "the file contains no unencrypted PEM private key")
        }
        error => certificate_error(key, error),
    })?;
    let Ok(secret) = provider.key_provider.load_private_key(secret) else {
        return Err(certificate_error(
            key,
            "the key must be RSA (2,048, 3,072 or 4,096 bits), P-256 or P-384 (with its public key), or Ed25519",
        ));
    };
    // rustls could compare the keys too, but it refuses certificates of version 1.
    let Some(first) = x509::Certificate::parse(first) else {
        return Err(certificate_error(certificate, "the first certificate is not an X.509 certificate"));
    };
    if secret.public_key().is_some_and(|public| public.as_ref() != first.public_key) {
        let reason = format!("the first certificate does not match the key in {}", key.display());
        return Err(certificate_error(certificate, reason));
    }
    Ok(CertifiedKey::new(chain, secret))
}

/// A warning if a certificate has expired or soon will.
fn expiry_warning(file: &Path, certificate: &CertificateDer<'_>, now: Timestamp) -> Option<String> {
    let reason = match enroute_crypto::validity(certificate) {
        Ok(valid) => {
            let end = Timestamp::from(UNIX_EPOCH + *valid.end());
            let is_soon = end < Timestamp(now.0 + EXPIRY_WARNING_PERIOD.as_nanos() as i64);
            is_soon.then(|| format!("the certificate {} at {end}", if end < now { "expired" } else { "expires" }))?
        }
        Err(error) => format!("cannot read the certificate's expiry date: {error}"),
    };
    Some(format!("{}: {reason}", file.display()))
}

fn certificate_error(file: &Path, reason: impl ToString) -> GatewayError {
    GatewayError::Certificate { file: file.to_owned(), reason: reason.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};
    use std::fs;

    #[test]
    fn a_certificate_is_checked_before_clients_see_it() {
        let directory = enroute_testkit::TempDir::new("certificates");
        let (certificate, key, other) =
            (directory.join("chain.pem"), directory.join("key.pem"), directory.join("other"));
        let check = |days: u64, key: &Path| {
            let pair = KeyPair::generate().unwrap();
            let mut made = CertificateParams::new(["localhost".to_owned()]).unwrap();
            let today = Duration::from_nanos(Timestamp::now().0 as u64);
            made.not_after = date_time_ymd(1970, 1, 1) + today + Duration::from_secs(days * 86_400);
            fs::write(&certificate, made.self_signed(&pair).unwrap().pem()).unwrap();
            fs::write(directory.join("key.pem"), pair.serialize_pem()).unwrap();
            let (certificate, key) = (Some(certificate.clone()), Some(key.to_owned()));
            let checked = GatewayConfig { certificate, key, ..GatewayConfig::default() }.check_certificate();
            checked.map_err(|error| error.to_string())
        };
        fs::write(&other, KeyPair::generate().unwrap().serialize_pem()).unwrap();
        assert_eq!(check(15, &key), Ok(None));
        assert!(check(13, &key).unwrap().unwrap().contains("chain.pem: the certificate expires at "));
        assert!(check(0, &key).unwrap().unwrap().contains("chain.pem: the certificate expired at "));
        for (days, key, reason) in [
            (15, &other, "chain.pem: the first certificate does not match the key in "),
            (15, &certificate, "chain.pem: the file contains no unencrypted "),
            (15, &directory.join("none"), "none: "),
        ] {
            let error = check(days, key).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
    }
}
