//! The TLS connection to a proxy, and the certificates that it trusts.

use super::{Duplex, MAX_SENT_BYTES};
use futures_rustls::TlsConnector;
use futures_rustls::client::TlsStream;
use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::fs::File;
use std::io::{self, Read};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

/// Larger than any bundle of public CAs.
const MAX_FILE_BYTES: u64 = 4 << 20;
/// The first byte of a certificate in DER.
const DER_SEQUENCE: u8 = 0x30;

/// The system's CAs. A system without any, such as an empty container, gets Mozilla's.
static SYSTEM_ROOTS: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() {
        roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
    }
    Arc::new(roots)
});

/// The certificates in a file, or else those of the system.
#[derive(Clone)]
pub(super) struct Trust {
    pub(super) ca_file: Option<PathBuf>,
}

impl Trust {
    /// Starts TLS with the host of an address. Each call reads the file again, so a new CA needs no restart.
    pub(super) async fn connect<S: Duplex>(self, address: &Multiaddr, stream: S) -> io::Result<TlsStream<S>> {
        let name = match address.iter().next() {
            Some(Protocol::Ip4(ip)) => ServerName::from(IpAddr::from(ip)),
            Some(Protocol::Ip6(ip)) => ServerName::from(IpAddr::from(ip)),
            Some(Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name)) => {
                ServerName::try_from(name.into_owned()).map_err(io::Error::other)?
            }
            _ => return Err(io::Error::other(format!("'{address}' has no host"))),
        };
        let config = tokio::task::spawn_blocking(move || self.config()).await??;
        TlsConnector::from(Arc::new(config)).connect(name, stream).await.map_err(describe)
    }

    fn config(&self) -> io::Result<ClientConfig> {
        let (roots, listed) = match &self.ca_file {
            Some(path) => read_ca_file(path).map(|(roots, listed)| (Arc::new(roots), listed))?,
            None => (SYSTEM_ROOTS.clone(), Vec::new()),
        };
        let mut provider = enroute_crypto::provider();
        // The connection inside has its own key exchange, and a second hybrid one would cost 2 kB.
        provider.kx_groups.retain(|group| group.name() != rustls::NamedGroup::X25519MLKEM768);
        let provider = Arc::new(provider);
        let chains = WebPkiServerVerifier::builder_with_provider(roots, provider.clone()).build();
        let verifier = Verifier { chains: chains.map_err(io::Error::other)?, listed };
        let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let builder = builder.map_err(io::Error::other)?.dangerous();
        let mut config = builder.with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth();
        config.max_fragment_size = Some(MAX_SENT_BYTES);
        Ok(config)
    }
}

/// Reads the certificates of a file in PEM, or one in DER.
pub(crate) fn read_ca_file(path: &Path) -> io::Result<(RootCertStore, Vec<CertificateDer<'static>>)> {
    let failed = |reason: String| io::Error::other(format!("cannot use the CA file {}: {reason}", path.display()));
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes));
    if read.map_err(|error| failed(error.to_string()))? as u64 > MAX_FILE_BYTES {
        return Err(failed("it is larger than 4 MiB".into()));
    }
    let text = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes);
    let listed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text).collect();
    let mut listed = listed.map_err(|error| failed(format!("it is not valid PEM ({error})")))?;
    if listed.is_empty() && bytes.first() == Some(&DER_SEQUENCE) {
        listed.push(bytes.into());
    }
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(listed.iter().cloned());
    if roots.is_empty() {
        return Err(failed("it has no valid certificate; expected -----BEGIN CERTIFICATE----- in UTF-8".into()));
    }
    Ok((roots, listed))
}

fn describe(error: io::Error) -> io::Error {
    let hint = match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::Other(_))) => {
            "; for a private CA or a self-signed certificate, set --ca-file or `ca_file`"
        }
        Some(Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        )) => "; the certificate must list the host as a subject alternative name",
        Some(Error::InvalidMessage(_)) => "; if the server has no TLS, use ws:// instead of wss://",
        _ => "",
    };
    io::Error::other(format!("TLS with the proxy failed: {error}{hint}"))
}

/// The usual verification, which also accepts a self-signed certificate from the CA file.
#[derive(Debug)]
struct Verifier {
    chains: Arc<WebPkiServerVerifier>,
    listed: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.chains.verify_server_cert(certificate, intermediates, name, ocsp, now) {
            // `openssl req -x509` marks a certificate as a CA, which webpki refuses for a server. By then it has
            // checked the dates, but not the name.
            Err(Error::InvalidCertificate(CertificateError::Other(_)))
                if self.listed.iter().any(|listed| listed.as_ref() == certificate.as_ref()) =>
            {
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}
