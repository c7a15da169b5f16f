//! The gateway's options, configuration and lifecycle in `enroute run`.

pub(crate) mod client_tokens;
#[cfg(feature = "replicas")]
pub(crate) mod standby;

use crate::failure::{Context, Failure};
use crate::output::tell;
use clap::Args;
use client_tokens::ClientTokens;
use enroute_client_core::{Client, ClientError, Options};
use enroute_gateway::{Behalf, Gateway, GatewayConfig, GatewayError, Listener, parse_address, parse_mqtt_address};
use enroute_node::Node;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::Deserialize;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Weak};

#[derive(Args)]
pub(crate) struct GatewayOptions {
    /// Also serve HTTP and the dashboard, on 127.0.0.1:7480 if no address is given
    #[arg(long, value_name = "ADDRESS", num_args = 0..=1, default_missing_value = DEFAULT, value_parser = parse_address)]
    http: Option<SocketAddr>,
    /// Also serve MQTT, on 127.0.0.1:1883 if no address is given
    #[arg(long, value_name = "ADDRESS", num_args = 0..=1, default_missing_value = DEFAULT_MQTT, value_parser = parse_mqtt_address)]
    mqtt: Option<SocketAddr>,
}

/// [`enroute_gateway::DEFAULT_ADDRESS`] as text.
const DEFAULT: &str = "127.0.0.1:7480";
/// [`enroute_gateway::DEFAULT_MQTT_ADDRESS`] as text.
const DEFAULT_MQTT: &str = "127.0.0.1:1883";

/// The `[gateway]` table of the configuration file.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Config {
    pub(crate) gateway: GatewayConfig,
    #[serde(skip)]
    tokens: ClientTokens,
}

impl Config {
    /// Parses this table, and ignores the rest of the text.
    pub(crate) fn read(text: &str) -> Result<Config, String> {
        toml::from_str(text).map_err(|error| describe_without_values(&error, text))
    }

    /// The settings that differ from `other` and that a reload cannot apply.
    pub(crate) fn changes_needing_restart(&self, other: &Config) -> Vec<&'static str> {
        let (old, new) = (&self.gateway, &other.gateway);
        let sockets = |config: &GatewayConfig| {
            let mut sockets: Vec<_> = config.listeners.iter().map(|it| (it.address, it.scheme())).collect();
            sockets.sort_unstable();
            sockets
        };
        let changes = [
            ("gateway.listeners", sockets(old) != sockets(new)),
            ("gateway.http", old.http != new.http),
            ("gateway.mqtt", old.mqtt != new.mqtt),
            ("gateway.advertise", old.advertise != new.advertise),
            ("gateway.certificate", old.certificate.is_some() != new.certificate.is_some()),
        ];
        changes.into_iter().filter_map(|(name, has_changed)| has_changed.then_some(name)).collect()
    }

    /// Resolves relative paths against `directory`.
    pub(crate) fn resolve_paths(&mut self, directory: &Path) {
        for file in self.gateway.paths_mut() {
            *file = directory.join(&*file);
        }
    }

    /// Applies the tokens of a fleet's clients, if the configuration file's directory has them.
    pub(crate) fn read_client_tokens(&mut self, directory: &Path) -> Result<(), Failure> {
        self.tokens = ClientTokens::read(directory)?.unwrap_or_default();
        self.tokens.add_replacements(&mut self.gateway.users);
        Ok(())
    }

    /// The gateway's settings, with the tokens that this node knows to be revoked.
    fn for_node(&self, node: &Node) -> GatewayConfig {
        let mut config = self.gateway.clone();
        config.revoked_tokens = self.tokens.revoked_at(node);
        config
    }

    /// Fails if the gateway would not start, and warns if its certificate has expired or soon will.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        if self.gateway.http.is_none() && !self.gateway.serves_mqtt() {
            return Ok(());
        }
        self.gateway.check_certificate().context("cannot use the gateway's certificate")?;
        if let Some(warning) = self.gateway.check_files().context("cannot use the gateway's settings")? {
            tell(format_args!("warning: {warning}"));
        }
        let listeners = self.gateway.listeners.iter().filter(|listener| self.gateway.is_listener_open(listener));
        let main = self.main_addresses().filter(|(_, address)| self.gateway.is_open(*address));
        match main.chain(listeners.map(|listener| ("listeners", listener.address))).next() {
            Some((name, address)) => Err(Failure::new(format!(
                "`{name}` accepts remote connections on {address}, but the gateway has no users"
            ))
            .hint(
                "append the output of `enroute token NAME` to the file, set ENROUTE_RUN_TOKEN_FILE, or set \
                   anonymous = true under [gateway]",
            )),
            None => Ok(()),
        }
    }

    /// Returns each listen address with the name of its setting.
    pub(crate) fn listen_addresses(&self) -> impl Iterator<Item = (&'static str, SocketAddr)> {
        self.main_addresses().chain(self.gateway.listeners.iter().map(|listener| ("listeners", listener.address)))
    }

    /// Whether any listener asks clients who they are.
    pub(crate) fn has_users(&self) -> bool {
        let gateway = &self.gateway;
        let has_own_users = |listener: &Listener| listener.password_file.is_some() || listener.client_ca.is_some();
        !gateway.users.is_empty()
            || !gateway.issuers.is_empty()
            || gateway.password_file.is_some()
            || gateway.listeners.iter().any(has_own_users)
    }

    fn main_addresses(&self) -> impl Iterator<Item = (&'static str, SocketAddr)> {
        let of = |name, address: Option<SocketAddr>| address.map(|address| (name, address));
        [of("http", self.gateway.http), of("mqtt", self.gateway.mqtt)].into_iter().flatten()
    }

    pub(crate) fn serves_mqtt(&self) -> bool {
        self.gateway.serves_mqtt()
    }

    /// Applies the command-line overrides.
    pub(crate) fn with(mut self, options: &GatewayOptions) -> Config {
        self.gateway.http = options.http.or(self.gateway.http);
        self.gateway.mqtt = options.mqtt.or(self.gateway.mqtt);
        self
    }

    /// Starts the gateway if it has a listen address.
    pub(crate) async fn start(self, node: &Arc<Node>) -> Result<Running, Failure> {
        if self.gateway.http.is_none() && !self.gateway.serves_mqtt() {
            return Ok(Running(None));
        }
        let secure = self.scheme_suffix();
        let started = Gateway::start(self.for_node(node), connector(node)).await;
        Running::new(started, node, secure, Arc::new(Mutex::new(self.tokens)))
    }

    fn scheme_suffix(&self) -> &'static str {
        if self.gateway.certificate.is_some() { "s" } else { "" }
    }
}

/// Returns the function with which the gateway connects to the broker.
fn connector(node: &Arc<Node>) -> impl Fn(Behalf, Options) -> BoxFuture<'static, Result<Client, ClientError>> + use<> {
    let broker = Arc::clone(node);
    move |behalf, options| {
        let node = Arc::clone(&broker);
        Box::pin(async move {
            match behalf {
                Behalf::User(name) => node.client_for(Some(&name), options).await,
                Behalf::Anybody => node.client_for(None, options).await,
                _ => node.client_with(options).await,
            }
        })
    }
}

/// Describes an error by its place, without the line or the value. Either could be a token, and errors are logged.
fn describe_without_values(error: &toml::de::Error, text: &str) -> String {
    let message = match error.message().rsplit_once(", expected ") {
        Some((_, expected)) if error.message().starts_with("invalid type") => format!("expected {expected}"),
        _ => error.message().to_owned(),
    };
    let Some(before) = error.span().and_then(|span| text.get(..span.start)) else { return message };
    let line = before.matches('\n').count() + 1;
    let column = before.chars().rev().take_while(|character| *character != '\n').count() + 1;
    format!("line {line}, column {column}: {message}")
}

/// The gateway, if it is enabled.
pub(crate) struct Running(Option<Arc<Enabled>>);

struct Enabled {
    gateway: Gateway,
    /// The suffix of its URL schemes, which is "s" with TLS.
    secure: &'static str,
    node: Arc<Node>,
    /// Locked during a reload, so that the new users miss no revocation.
    tokens: Arc<Mutex<ClientTokens>>,
}

/// Ends the token of each client that the network revokes, for as long as the gateway exists.
async fn enforce_revocations(enabled: Weak<Enabled>, mut changes: tokio::sync::watch::Receiver<()>) {
    // A revocation may have arrived while the gateway was starting.
    changes.mark_changed();
    while changes.changed().await.is_ok() {
        let Some(enabled) = enabled.upgrade() else { return };
        let revoked = enabled.tokens.lock().revoked_at(&enabled.node);
        enabled.gateway.revoke_tokens(&revoked);
    }
}

impl Running {
    fn new(
        started: Result<Gateway, GatewayError>,
        node: &Arc<Node>,
        secure: &'static str,
        tokens: Arc<Mutex<ClientTokens>>,
    ) -> Result<Running, Failure> {
        let gateway = started.context("cannot start the gateway")?;
        if let Some(devices) = gateway.devices() {
            node.report_devices(devices);
        }
        node.report_gateway_problems(gateway.problem_source());
        let enabled = Arc::new(Enabled { gateway, secure, node: Arc::clone(node), tokens });
        tokio::spawn(enforce_revocations(Arc::downgrade(&enabled), node.watch_revocations()));
        Ok(Running(Some(enabled)))
    }

    /// Returns the lines that announce the gateway's addresses on standard output.
    pub(crate) fn announcements(&self) -> Vec<String> {
        let Some(Enabled { gateway, secure, .. }) = self.0.as_deref() else { return Vec::new() };
        let http = gateway.http_address().map(|address| format!("gateway http{secure}://{address}"));
        let mqtt = gateway.mqtt_address().map(|address| format!("gateway mqtt{secure}://{address}"));
        let listeners = gateway.listeners().iter().map(|(scheme, address)| format!("gateway {scheme}://{address}"));
        http.into_iter().chain(mqtt).chain(listeners).collect()
    }

    /// Applies the settings that can change without a restart. On an error, nothing changes.
    pub(crate) fn reload(&self, config: &Config) -> Result<(), String> {
        let Some(Enabled { gateway, node, tokens, .. }) = self.0.as_deref() else { return Ok(()) };
        let mut tokens = tokens.lock();
        gateway.reload(&config.for_node(node)).map_err(|error| error.to_string())?;
        *tokens = config.tokens.clone();
        Ok(())
    }

    pub(crate) fn certificate_warning(&self) -> Option<String> {
        self.0.as_ref()?.gateway.certificate_warning()
    }

    pub(crate) fn has_certificate(&self) -> bool {
        self.0.as_deref().is_some_and(|Enabled { gateway, secure, .. }| {
            !secure.is_empty() || gateway.listeners().iter().any(|(scheme, _)| matches!(*scheme, "mqtts" | "wss"))
        })
    }

    pub(crate) async fn shutdown(&self) {
        if let Some(Enabled { gateway, .. }) = self.0.as_deref() {
            gateway.shutdown().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_names_the_place_and_never_the_token() {
        for (text, place) in [
            ("[[gateway.users]]\nname = 'ann'\ntoken = 'secret4711'", "line 3, column 9"),
            ("[[gateway.users]]\nname = 'ann'\ntoken = 4711", "line 3, column 9"),
            ("[[gateway.users]]\npassword = 'secret4711'", "line 2, column 1"),
            ("[gateway]\nusers = ['ann:secret4711']", "line 2"),
        ] {
            let error = Config::read(text).unwrap_err();
            assert!(error.contains(place) && !error.contains("4711"), "{error}");
        }
    }

    #[test]
    fn the_defaults_are_those_of_the_gateway() {
        assert_eq!(parse_address(DEFAULT), Ok(enroute_gateway::DEFAULT_ADDRESS));
        assert_eq!(parse_mqtt_address(DEFAULT_MQTT), Ok(enroute_gateway::DEFAULT_MQTT_ADDRESS));
    }
}
