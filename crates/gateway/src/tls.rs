//! Optional TLS for HTTP and MQTT connections.

use crate::config::GatewayConfig;
use crate::server::GatewayError;
use enroute_filter::Timestamp;
use rustls::ServerConfig;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

/// Time limit for the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Warnings start this long before a certificate expires.
const EXPIRY_WARNING_PERIOD: Duration = Duration::from_secs(14 * 24 * 60 * 60);

/// A connection over any transport.
pub(crate) trait Bytestream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Bytestream for S {}

/// Encrypts connections if there is a certificate.
#[derive(Clone)]
pub(crate) struct Tls(Option<Arc<Identity>>);

struct Identity {
    acceptor: TlsAcceptor,
    file: PathBuf,
    certificate: CertificateDer<'static>,
}

impl Tls {
    /// Loads the certificate. One that has expired or soon will is accepted with a warning in the log.
    pub(crate) fn of(config: &GatewayConfig) -> Result<Tls, GatewayError> {
        let Some((file, certificate, server)) = read(config)? else { return Ok(Tls(None)) };
        if let Some(warning) = expiry_warning(file, &certificate, Timestamp::now()) {
            tracing::warn!("{warning}");
        }
        let acceptor = TlsAcceptor::from(Arc::new(server));
        Ok(Tls(Some(Arc::new(Identity { acceptor, file: file.to_owned(), certificate }))))
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    /// A warning if the loaded certificate has expired or soon will. Its file may already hold a newer one.
    pub(crate) fn warning(&self) -> Option<String> {
        let Identity { file, certificate, .. } = self.0.as_deref()?;
        expiry_warning(file, certificate, Timestamp::now())
    }

    /// Performs the handshake if TLS is enabled. Returns `None` if it fails.
    pub(crate) async fn accept(&self, stream: TcpStream) -> Option<Box<dyn Bytestream>> {
        let Some(Identity { acceptor, .. }) = self.0.as_deref() else { return Some(Box::new(stream)) };
        match timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await {
            Ok(Ok(stream)) => Some(Box::new(stream)),
            Ok(Err(error)) => {
                tracing::debug!(%error, "the TLS handshake failed");
                None
            }
            Err(_) => None,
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
        Ok(read(self)?.and_then(|(file, certificate, _)| expiry_warning(file, &certificate, Timestamp::now())))
    }
}

/// Loads the configured certificate, and returns its path, the leaf certificate and the server configuration.
fn read(config: &GatewayConfig) -> Result<Option<(&Path, CertificateDer<'static>, ServerConfig)>, GatewayError> {
    let (certificate, key) = match (&config.certificate, &config.key) {
        (Some(certificate), Some(key)) => (certificate, key),
        (None, None) => return Ok(None),
        (Some(file), None) | (None, Some(file)) => {
            return Err(certificate_error(file, "set both `certificate` and `key`, or neither"));
        }
    };
    let chain = CertificateDer::pem_file_iter(certificate).and_then(Iterator::collect);
    let chain: Vec<_> = chain.map_err(|error| certificate_error(certificate, error))?;
    let Some(first) = chain.first().cloned() else {
        return Err(certificate_error(certificate, "the file contains no PEM certificate"));
    };
    let secret = PrivateKeyDer::from_pem_file(key).map_err(|error| match error {
        pem::Error::NoItemsFound | pem::Error::Base64Decode(_) => {
            certificate_error(key, "the file contains no unencrypted PEM private key")
        }
        error => certificate_error(key, error),
    })?;
    let provider = Arc::new(enroute_crypto::provider());
    if provider.key_provider.load_private_key(secret.clone_key()).is_err() {
        return Err(certificate_error(
            key,
            "the key must be RSA (2,048, 3,072 or 4,096 bits), P-256 or P-384 (with its public key), or Ed25519",
        ));
    }
    let versions = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let versions = versions.map_err(|error| certificate_error(certificate, error))?;
    let server = versions.with_no_client_auth().with_single_cert(chain, secret);
    let server = server.map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => {
            let key = key.display();
            certificate_error(certificate, format!("the first certificate does not match the key in {key}"))
        }
        rustls::Error::InvalidCertificate(_) => {
            certificate_error(certificate, "the first certificate is not an X.509 v3 certificate")
        }
        error => certificate_error(certificate, error),
    })?;
    Ok(Some((certificate, first, server)))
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
        let directory = std::env::temp_dir().join(format!("enroute-gateway-check-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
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
        fs::remove_dir_all(directory).unwrap();
    }
}
