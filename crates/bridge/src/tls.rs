//! TLS settings for connections to other systems.

use crate::failure::{Context, Failure};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use serde::Deserialize;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(crate) const HINT: &str = "check the host name, `tls.ca_file`, and whether the server needs `tls.certificate`";

/// The `tls` table of a bridge.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TlsSettings {
    ca_file: Option<PathBuf>,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
}

impl TlsSettings {
    /// Reads the files, whose paths are relative to `directory`.
    pub(crate) fn load(self, directory: &Path) -> Result<ClientConfig, Failure> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(match &self.ca_file {
            Some(file) => read_certificates(&directory.join(file))?,
            None => rustls_native_certs::load_native_certs().certs,
        });
        if roots.is_empty() {
            return Err(Failure::permanent("found no CA certificates").hint("set `tls.ca_file`"));
        }
        let builder = builder()?.with_root_certificates(roots);
        match (self.certificate, self.key) {
            (Some(certificate), Some(key)) => {
                let (chain, file) = (read_certificates(&directory.join(certificate))?, directory.join(key));
                let key = PrivateKeyDer::from_pem_slice(&read_pem(&file)?);
                let key = key.context(format_args!("{} has no private key", file.display()))?;
                builder.with_client_auth_cert(chain, key).context("cannot use the client certificate")
            }
            (None, None) => Ok(builder.with_no_client_auth()),
            _ => Err(Failure::permanent("`tls.certificate` and `tls.key` need each other")),
        }
    }
}

/// A configuration that trusts no server, for a client that needs one although its URL is plaintext.
pub(crate) fn unused() -> Result<ClientConfig, Failure> {
    Ok(builder()?.with_root_certificates(RootCertStore::empty()).with_no_client_auth())
}

/// Returns whether an I/O error comes from TLS, and not from the network below it.
pub(crate) fn is_tls_error(error: &std::io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<rustls::Error>())
}

/// Selects the cryptography for async-nats, which sets up TLS by itself if a server demands it at a `nats://` URL.
/// rustls would panic there in a build that has two providers, as one of the whole workspace can.
pub(crate) fn install_provider() {
    enroute_crypto::provider();
}

fn builder() -> Result<rustls::ConfigBuilder<ClientConfig, rustls::WantsVerifier>, Failure> {
    let provider = Arc::new(enroute_crypto::provider());
    ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().context("cannot set up TLS")
}

fn read_pem(file: &Path) -> Result<Vec<u8>, Failure> {
    crate::config::read_text(file).map(String::into_bytes)
}

fn read_certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, Failure> {
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read_pem(file)?).collect();
    let certificates = certificates.ok().filter(|certificates| !certificates.is_empty());
    certificates.ok_or_else(|| Failure::permanent(format_args!("{} has no certificates in PEM format", file.display())))
}
