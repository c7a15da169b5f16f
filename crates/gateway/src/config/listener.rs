//! The settings of one MQTT listener.

use super::parse_mqtt_address;
use serde::{Deserialize, Deserializer};
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;

/// An additional address for MQTT clients, with its own transport and authentication.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Listener {
    /// The address, such as `0.0.0.0:8883`.
    #[serde(deserialize_with = "address")]
    pub address: SocketAddr,
    /// Whether clients connect over WebSocket, at any path. Default: false.
    #[serde(default)]
    pub websocket: bool,
    /// The origins whose pages may connect over WebSocket, or `*` for all. Default: those of the gateway.
    #[serde(default, deserialize_with = "origins")]
    pub origins: Option<Vec<String>>,
    /// A PEM file with the TLS certificate chain. Default: none, even if the gateway has one.
    pub certificate: Option<PathBuf>,
    /// A PEM file with the certificate's private key.
    pub key: Option<PathBuf>,
    /// A PEM file, or a directory of them, with authorities that complete the chain in `certificate`. Default: none.
    pub issuers: Option<PathBuf>,
    /// Whether to refuse TLS 1.2. Default: false.
    #[serde(default)]
    pub require_tls13: bool,
    /// A PEM file, or a directory of them, with the authorities that sign client certificates. Default: none.
    pub client_ca: Option<PathBuf>,
    /// Whether clients may connect without a certificate although `client_ca` is set. Default: false.
    #[serde(default)]
    pub client_certificate_optional: bool,
    /// A PEM file with the certificate revocation lists of those authorities. Default: none.
    pub client_crl: Option<PathBuf>,
    /// The part of a client's certificate that is its user name. Default: none.
    pub user_from_certificate: Option<CertificateName>,
    /// Whether to serve clients without credentials. Default: as for the gateway.
    pub anonymous: Option<bool>,
    /// Whether the ACL file applies the user name that an anonymous client states, unverified. Default: false.
    #[serde(default)]
    pub trust_user_names: bool,
    /// A password file in Mosquitto's format. Default: that of the gateway.
    pub password_file: Option<PathBuf>,
    /// An ACL file in Mosquitto's format. Default: that of the gateway.
    pub acl_file: Option<PathBuf>,
    /// Whether the user name replaces the client id. Clients without one are refused. Default: false.
    #[serde(default)]
    pub client_id_from_user: bool,
    /// A prefix that every client id must have. Default: none.
    pub client_id_prefix: Option<String>,
    /// Maximum connected clients on this listener. Default: only the gateway's limit applies.
    pub max_connections: Option<NonZeroUsize>,
}

/// The part of a client certificate that names its user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum CertificateName {
    /// The subject's common name (CN).
    CommonName,
    /// The whole subject in the form of RFC 2253, such as `CN=pump7,O=Example`.
    Subject,
}

impl Listener {
    /// Returns a plain listener that takes all other settings from its gateway.
    pub fn new(address: SocketAddr) -> Listener {
        Listener {
            address,
            websocket: false,
            origins: None,
            certificate: None,
            key: None,
            issuers: None,
            require_tls13: false,
            client_ca: None,
            client_certificate_optional: false,
            client_crl: None,
            user_from_certificate: None,
            anonymous: None,
            trust_user_names: false,
            password_file: None,
            acl_file: None,
            client_id_from_user: false,
            client_id_prefix: None,
            max_connections: None,
        }
    }

    /// Returns the URL scheme: `mqtt`, `mqtts`, `ws` or `wss`.
    pub fn scheme(&self) -> &'static str {
        match (self.websocket, self.certificate.is_some()) {
            (false, false) => "mqtt",
            (false, true) => "mqtts",
            (true, false) => "ws",
            (true, true) => "wss",
        }
    }

    pub(crate) fn requires_certificate(&self) -> bool {
        self.client_ca.is_some() && !self.client_certificate_optional
    }

    /// Refuses settings that would have no effect.
    pub(crate) fn check(&self) -> Result<(), String> {
        let (has_tls, has_ca) = (self.certificate.is_some(), self.client_ca.is_some());
        let dependencies = [
            ("origins", self.origins.is_some(), "websocket", self.websocket),
            ("issuers", self.issuers.is_some(), "certificate", has_tls),
            ("require_tls13", self.require_tls13, "certificate", has_tls),
            ("client_ca", has_ca, "certificate", has_tls),
            ("client_certificate_optional", self.client_certificate_optional, "client_ca", has_ca),
            ("client_crl", self.client_crl.is_some(), "client_ca", has_ca),
            ("user_from_certificate", self.user_from_certificate.is_some(), "client_ca", has_ca),
            ("trust_user_names", self.trust_user_names, "anonymous = true", self.anonymous == Some(true)),
        ];
        match dependencies.into_iter().find(|(_, is_set, _, is_met)| *is_set && !is_met) {
            Some((setting, _, needed, _)) => Err(format!("`{setting}` needs `{needed}`")),
            None => Ok(()),
        }
    }
}

fn address<'de, D: Deserializer<'de>>(from: D) -> Result<SocketAddr, D::Error> {
    parse_mqtt_address(&String::deserialize(from)?).map_err(serde::de::Error::custom)
}

fn origins<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Vec<String>>, D::Error> {
    super::origins(from).map(Some)
}
