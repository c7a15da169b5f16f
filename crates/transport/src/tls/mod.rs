//! libp2p's TLS 1.3, preferring AES-GCM on CPUs with AES instructions.
//!
//! It follows <https://github.com/libp2p/specs/blob/master/tls/tls.md>. libp2p's own `tls::Config` always prefers
//! ChaCha20-Poly1305, which is several times slower on such CPUs.

mod certificate;
#[cfg(test)]
mod fault_tests;
mod same_key;
mod socket;
mod stream;
#[cfg(test)]
mod tests;

pub use certificate::{BadCertificate, NoCertificate};
use futures::future::{BoxFuture, FutureExt};
use futures::io::{AsyncRead, AsyncWrite};
use libp2p::PeerId;
use libp2p::core::UpgradeInfo;
use libp2p::core::upgrade::{InboundConnectionUpgrade, OutboundConnectionUpgrade};
use libp2p::identity::Keypair;
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::ring::cipher_suite::{
    TLS13_AES_128_GCM_SHA256, TLS13_AES_256_GCM_SHA384, TLS13_CHACHA20_POLY1305_SHA256,
};
use rustls::crypto::ring::sign::any_ecdsa_type;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, CommonState, DigitallySignedStruct, DistinguishedName, OtherError, ServerConfig,
    SignatureScheme, SupportedCipherSuite,
};
pub use same_key::SameKeyTls;
use std::io;
use std::iter::{Once, once};
use std::net::Ipv4Addr;
use std::sync::Arc;
pub(crate) use stream::Stream;

/// libp2p's protocol id for TLS.
pub(crate) const NAME: &str = "/tls/1.0.0";
/// The ALPN protocol name.
const ALPN_PROTOCOL: &[u8] = b"libp2p";
/// A placeholder that is never sent, because peers are identified by their keys.
const SERVER_NAME: Ipv4Addr = Ipv4Addr::UNSPECIFIED;

/// A failure to set up TLS.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// No certificate could be generated for the local key.
    #[error("cannot generate a certificate: {0}")]
    Certificate(#[from] NoCertificate),
    /// rustls rejected the configuration.
    #[error("cannot set up TLS: {0}")]
    Setup(#[from] rustls::Error),
    /// The handshake failed.
    #[error("TLS handshake failed: {0}")]
    Handshake(#[from] io::Error),
    /// The peer's certificate does not establish its identity.
    #[error("invalid peer certificate: {0}")]
    Peer(#[from] BadCertificate),
}

/// Whether the CPU has instructions for AES and for GCM's carry-less multiplication.
pub(crate) fn has_aes() -> bool {
    #[cfg(any(target_arch = "x86", target_arch = "x86_64"))]
    return std::arch::is_x86_feature_detected!("aes") && std::arch::is_x86_feature_detected!("pclmulqdq");
    #[cfg(target_arch = "aarch64")]
    return std::arch::is_aarch64_feature_detected!("aes") && std::arch::is_aarch64_feature_detected!("pmull");
    #[cfg(not(any(target_arch = "x86", target_arch = "x86_64", target_arch = "aarch64")))]
    return false;
}

/// An upgrade of a connection to TLS 1.3.
#[derive(Clone)]
pub(crate) struct Config {
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

impl Config {
    /// Creates the configuration for the local identity `keypair`, on a CPU with or without AES instructions.
    ///
    /// If both CPUs have them, the client's preference applies. If either lacks them, both use ChaCha20-Poly1305.
    pub(crate) fn new(keypair: &Keypair, has_aes: bool) -> Result<Config, TlsError> {
        let suites = if has_aes {
            [TLS13_AES_128_GCM_SHA256, TLS13_AES_256_GCM_SHA384, TLS13_CHACHA20_POLY1305_SHA256]
        } else {
            [TLS13_CHACHA20_POLY1305_SHA256, TLS13_AES_128_GCM_SHA256, TLS13_AES_256_GCM_SHA384]
        };
        let (certificate, key) = certificate::generate(keypair)?;
        let certified = CertifiedKey::new(vec![certificate], any_ecdsa_type(&key)?);
        Config::with(&suites, !has_aes, certified)
    }

    /// Offers these cipher suites in order. With `prefer_own_order`, a server ignores the client's order.
    fn with(
        suites: &[SupportedCipherSuite],
        prefer_own_order: bool,
        certified: CertifiedKey,
    ) -> Result<Config, TlsError> {
        let provider = Arc::new(CryptoProvider { cipher_suites: suites.to_vec(), ..enroute_crypto::provider() });
        let certified = Arc::new(SingleCertAndKey::from(certified));
        let verifier = Arc::new(Verifier(provider.signature_verification_algorithms));
        let versions = &[&rustls::version::TLS13];

        let mut client = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(versions)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&verifier) as _)
            .with_client_cert_resolver(Arc::clone(&certified) as _);
        client.alpn_protocols = vec![ALPN_PROTOCOL.to_vec()];
        client.enable_sni = false;
        // Both sides authenticate on every connection.
        client.resumption = Resumption::disabled();

        let mut server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(versions)?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(certified);
        server.alpn_protocols = vec![ALPN_PROTOCOL.to_vec()];
        server.ignore_client_order = prefer_own_order;
        server.send_tls13_tickets = 0;
        server.session_storage = Arc::new(NoServerSessionStorage {});
        Ok(Config { client: Arc::new(client), server: Arc::new(server) })
    }

    async fn upgrade<S: AsyncRead + AsyncWrite + Unpin>(
        self,
        stream: S,
        is_client: bool,
    ) -> Result<(PeerId, Stream<S>), TlsError> {
        let stream = Stream::open(stream, self, is_client).await?;
        Ok((peer_of(stream.state())?, stream))
    }
}

impl UpgradeInfo for Config {
    type Info = &'static str;
    type InfoIter = Once<Self::Info>;

    fn protocol_info(&self) -> Self::InfoIter {
        once(NAME)
    }
}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> InboundConnectionUpgrade<S> for Config {
    type Output = (PeerId, Stream<S>);
    type Error = TlsError;
    type Future = BoxFuture<'static, Result<Self::Output, TlsError>>;

    fn upgrade_inbound(self, stream: S, _: Self::Info) -> Self::Future {
        self.upgrade(stream, false).boxed()
    }
}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> OutboundConnectionUpgrade<S> for Config {
    type Output = (PeerId, Stream<S>);
    type Error = TlsError;
    type Future = BoxFuture<'static, Result<Self::Output, TlsError>>;

    fn upgrade_outbound(self, stream: S, _: Self::Info) -> Self::Future {
        self.upgrade(stream, true).boxed()
    }
}

/// The authenticated peer id, after the handshake.
fn peer_of(state: &CommonState) -> Result<PeerId, TlsError> {
    match state.peer_certificates() {
        Some([certificate]) => Ok(certificate::peer(certificate)?),
        _ => Err(rustls::Error::NoCertificatesPresented.into()),
    }
}

/// The methods that the client and server verifier traits have in common.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            Err(rustls::Error::General("only TLS 1.3 is supported".into()))
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            let key = certificate::connection_key(certificate).map_err(refused)?;
            verify_tls13_signature_with_raw_key(message, &key, signed, &self.0)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.0.supported_schemes()
        }
    };
}

/// Accepts exactly one self-signed certificate whose key is signed by the peer's identity key.
#[derive(Debug)]
struct Verifier(WebPkiSupportedAlgorithms);

impl Verifier {
    fn check(
        &self,
        certificate: &CertificateDer<'_>,
        more: &[CertificateDer<'_>],
        at: UnixTime,
    ) -> Result<(), rustls::Error> {
        if !more.is_empty() {
            return Err(rustls::Error::General("more than one certificate".into()));
        }
        certificate::check(certificate, &self.0, at).map_err(refused)
    }
}

fn refused(error: impl std::error::Error + Send + Sync + 'static) -> rustls::Error {
    rustls::Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(error))))
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        more: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.check(certificate, more, now).map(|()| ServerCertVerified::assertion())
    }

    verify_signatures!();
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        more: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.check(certificate, more, now).map(|()| ClientCertVerified::assertion())
    }

    verify_signatures!();
}
