//! The gateway's configuration.

mod issuer;
mod limits;
mod listener;
mod user;

pub use issuer::Issuer;
pub use limits::{HttpLimits, MqttLimits};
pub use listener::{CertificateName, Listener};
pub(crate) use user::ReadRight;
pub use user::User;

use crate::token::TokenHash;
use enroute_filter::Filter;
use serde::{Deserialize, Deserializer};
use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

/// The default address for HTTP.
pub const DEFAULT_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7480);

/// The default address for MQTT.
pub const DEFAULT_MQTT_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 1883);
/// The index of the listener that stands for the gateway's own `http` and `mqtt` addresses.
pub(crate) const MAIN_LISTENER: usize = 0;

/// The configuration of a gateway. In TOML, every field is optional.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct GatewayConfig {
    /// The address for HTTP, such as `127.0.0.1:7480`. A gateway that is started without any address uses
    /// [`DEFAULT_ADDRESS`].
    #[serde(deserialize_with = "address")]
    pub http: Option<SocketAddr>,
    /// Serves MQTT at this address, such as `127.0.0.1:1883`. Default: none.
    #[serde(deserialize_with = "mqtt_address")]
    pub mqtt: Option<SocketAddr>,
    /// A PEM file with the TLS certificate chain for `http` and `mqtt`. Default: none.
    pub certificate: Option<PathBuf>,
    /// A PEM file with the certificate's private key.
    pub key: Option<PathBuf>,
    /// Host names that requests without a token may use, besides `localhost` and IP addresses. Default: none.
    pub hosts: Vec<String>,
    /// Origins that may make cross-origin requests, such as `https://example.org`, or `*` for all. Default: none.
    #[serde(deserialize_with = "origins")]
    pub origins: Vec<String>,
    /// Whether to serve clients without a token even if there are users or the address is not loopback. Default: false.
    pub anonymous: bool,
    /// The users. Default: none, so that all local clients are served.
    #[serde(deserialize_with = "users")]
    pub users: Vec<User>,
    /// The issuers of JSON Web Tokens, whose users need no entries. Default: none.
    pub issuers: Vec<Issuer>,
    /// A filter that all published events must match. The broker then needs only those filters of other brokers that
    /// overlap it. A reload does not change it. Default: none.
    pub advertise: Option<Filter>,
    /// MQTT topics that stand for filters. Default: none.
    pub views: Vec<View>,
    /// A password file in Mosquitto's format, with further users of MQTT. Default: none.
    pub password_file: Option<PathBuf>,
    /// An ACL file in Mosquitto's format, with the topics that each client may read and write. Default: none.
    pub acl_file: Option<PathBuf>,
    /// Further addresses for MQTT. Default: none.
    pub listeners: Vec<Listener>,
    /// The limits of the MQTT server.
    pub limits: MqttLimits,
    /// The limits of the HTTP server.
    pub http_limits: HttpLimits,
    /// The tokens of `users` that are refused. Only the `enroute` program uses it, and it may change.
    #[doc(hidden)]
    #[serde(skip)]
    pub revoked_tokens: Vec<TokenHash>,
}

/// A topic that stands for a filter, for MQTT clients that cannot send one.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct View {
    /// The topic to subscribe to. Matching events are delivered under it.
    pub topic: String,
    /// The events to deliver.
    pub filter: Filter,
}

impl GatewayConfig {
    /// Whether this address would accept remote clients without a token although `anonymous` is not set.
    pub fn is_open(&self, address: SocketAddr) -> bool {
        !address.ip().to_canonical().is_loopback() && !self.has_users_at(&Listener::new(address)) && !self.anonymous
    }

    /// Whether a listener would accept remote clients without credentials although `anonymous` is not set.
    pub fn is_listener_open(&self, listener: &Listener) -> bool {
        self.is_open(listener.address)
            && !self.has_users_at(listener)
            && !listener.requires_certificate()
            && listener.anonymous.is_none()
    }

    /// Whether MQTT is served at any address.
    pub fn serves_mqtt(&self) -> bool {
        self.mqtt.is_some() || !self.listeners.is_empty()
    }

    /// Returns the paths of all files that the configuration names.
    pub fn paths_mut(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let of_listeners = self.listeners.iter_mut().flat_map(|listener| {
            let Listener { certificate, key, issuers, client_ca, client_crl, password_file, acl_file, .. } = listener;
            [certificate, key, issuers, client_ca, client_crl, password_file, acl_file]
        });
        let own = [&mut self.certificate, &mut self.key, &mut self.password_file, &mut self.acl_file];
        own.into_iter().chain(of_listeners).flatten().chain(self.issuers.iter_mut().map(|issuer| &mut issuer.key_file))
    }

    /// Whether a listener has users that log in with a token or a password.
    pub(crate) fn has_users_at(&self, listener: &Listener) -> bool {
        self.has_tokens() || self.password_file.is_some() || listener.password_file.is_some()
    }

    pub(crate) fn has_tokens(&self) -> bool {
        !self.users.is_empty() || !self.issuers.is_empty()
    }
}

fn address<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<SocketAddr>, D::Error> {
    parse_address(&String::deserialize(deserializer)?).map(Some).map_err(serde::de::Error::custom)
}

fn mqtt_address<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<SocketAddr>, D::Error> {
    parse_mqtt_address(&String::deserialize(deserializer)?).map(Some).map_err(serde::de::Error::custom)
}

fn users<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<User>, D::Error> {
    let users = Vec::deserialize(deserializer)?;
    check_users(&users).map_err(serde::de::Error::custom)?;
    Ok(users)
}

/// Checks the rights of each user. The token alone identifies a caller, so two different entries cannot share one.
pub(crate) fn check_users(users: &[User]) -> Result<(), String> {
    let mut by_token = HashMap::new();
    for user in users {
        user.check_rights()?;
        if let Some(other) = by_token.insert(user.token, user).filter(|other| *other != user) {
            let (first, second) = (&other.name, &user.name);
            return Err(format!(
                "the users {first:?} and {second:?} have the same token; create one for each with `enroute token NAME`"
            ));
        }
    }
    Ok(())
}

/// Requires a scheme, because the `Origin` header always has one.
fn origins<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    let origins = Vec::<String>::deserialize(deserializer)?;
    match origins.iter().find(|origin| *origin != "*" && !origin.contains("://")) {
        Some(bare) => {
            let scheme = if bare.starts_with("localhost") || bare.starts_with("127.") { "http" } else { "https" };
            Err(serde::de::Error::custom(format!("'{bare}' is not a valid origin; write '{scheme}://{bare}'")))
        }
        None => Ok(origins),
    }
}

/// Parses a listening address: `0.0.0.0:7480`, `localhost:7480`, `[::1]:7480`, or just a port, which means loopback.
///
/// # Errors
/// A message that shows valid examples.
pub fn parse_address(text: &str) -> Result<SocketAddr, String> {
    parse(text, DEFAULT_ADDRESS)
}

/// As [`parse_address`], with MQTT's default port.
///
/// # Errors
/// As for [`parse_address`].
pub fn parse_mqtt_address(text: &str) -> Result<SocketAddr, String> {
    parse(text, DEFAULT_MQTT_ADDRESS)
}

fn parse(text: &str, default: SocketAddr) -> Result<SocketAddr, String> {
    let text = text.trim();
    if let Ok(address) = text.parse() {
        return Ok(address);
    }
    if let Ok(host) = text.trim_matches(['[', ']']).parse() {
        return Ok(SocketAddr::new(host, default.port()));
    }
    if let Ok(port) = text.strip_prefix("localhost").unwrap_or(text).trim_start_matches(':').parse() {
        return Ok(SocketAddr::new(default.ip(), port));
    }
    let port = default.port();
    Err(format!("'{text}' is not a valid address; use 127.0.0.1:{port} for local clients, or 0.0.0.0:{port} for all"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn public_addresses_need_users_or_anonymous() {
        let user = format!("[[users]]\nname = 'ann'\ntoken = '{}'", TokenHash::of("secret"));
        for (address, settings, is_open) in [
            ("0.0.0.0:7480", "", true),
            ("192.0.2.1:7480", "", true),
            ("[::]:7480", "", true),
            ("127.0.0.1:7480", "", false),
            ("[::1]:7480", "", false),
            ("[::ffff:127.0.0.1]:7480", "", false),
            ("0.0.0.0:7480", "anonymous = true", false),
            ("0.0.0.0:7480", &user, false),
        ] {
            let config: GatewayConfig = toml::from_str(settings).unwrap();
            assert_eq!(config.is_open(address.parse().unwrap()), is_open, "{address} {settings}");
        }
    }

    #[test]
    fn errors_do_not_echo_a_plaintext_token() {
        let error = toml::from_str::<GatewayConfig>("[[users]]\nname = 'ann'\ntoken = 'secret'").unwrap_err();
        assert!(error.message().contains("sha256:") && !error.message().contains("secret"), "{error}");
    }

    #[test]
    fn a_token_names_one_user_and_a_user_may_have_several() {
        let user = |name, token| format!("[[users]]\nname = '{name}'\ntoken = '{}'\n", TokenHash::of(token));
        let read = |text: String| toml::from_str::<GatewayConfig>(&text);
        assert!(read(user("ann", "old") + &user("ann", "new")).is_ok());
        for second in [user("bob", "same"), user("ann", "same") + "publish = 'n = 1'\nsubscribe = '*'"] {
            assert!(read(user("ann", "same") + &second).unwrap_err().message().contains("the same token"));
        }
    }

    #[test]
    fn a_site_has_a_scheme() {
        let read = |origins: &str| toml::from_str::<GatewayConfig>(&format!("origins = [{origins}]"));
        assert_eq!(read("'*', 'https://example.org'").unwrap().origins.len(), 2);
        assert!(read("'localhost:3000'").unwrap_err().message().contains("write 'http://localhost:3000'"));
        assert!(read("'example.org'").unwrap_err().message().contains("write 'https://example.org'"));
    }

    #[test]
    fn address_shorthands() {
        for (text, address) in [
            ("127.0.0.1:7480", "127.0.0.1:7480"),
            (" localhost:80 ", "127.0.0.1:80"),
            ("8080", "127.0.0.1:8080"),
            (":8080", "127.0.0.1:8080"),
            ("0.0.0.0", "0.0.0.0:7480"),
            ("[::1]:7480", "[::1]:7480"),
            ("::1", "[::1]:7480"),
            ("[::]", "[::]:7480"),
        ] {
            assert_eq!(parse_address(text), Ok(address.parse().unwrap()), "{text}");
        }
        for bad in ["", "localhost", "example.org:80", "99999", "http://127.0.0.1:7480", "127.0.0.1:x"] {
            assert!(parse_address(bad).is_err_and(|error| error.contains("0.0.0.0:7480")), "{bad}");
        }
    }
}
