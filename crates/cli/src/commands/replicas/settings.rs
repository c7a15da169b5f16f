//! The settings of a replica, which are also options of `enroute run`.

use crate::failure::Failure;
use clap::Args;
use enroute_client_core::units;
use serde::{Deserialize, Deserializer, Serialize};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

/// The names of the settings in a configuration file.
pub(crate) const SETTINGS: &[&str] = &["replicas", "replica_listen", "replica_http", "replica_election_timeout"];

#[derive(Args, Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
#[group(id = "replica")]
pub(crate) struct Config {
    /// Run as one of the three replicas in this file from `enroute replicas new`. It needs --data-dir
    #[arg(long = "replicas", value_name = "FILE")]
    #[serde(rename = "replicas")]
    pub(crate) file: Option<PathBuf>,
    /// Accept the other replicas on this address [default: all interfaces, at the port in the file]
    #[arg(long, value_name = "ADDRESS", value_parser = parse_address)]
    #[serde(deserialize_with = "address")]
    pub(crate) replica_listen: Option<SocketAddr>,
    /// Serve this replica's own /healthz, /readyz and /metrics, on 127.0.0.1:7442 if no address is given
    #[arg(long, value_name = "ADDRESS", num_args = 0..=1, default_missing_value = "7442", value_parser = parse_address)]
    #[serde(deserialize_with = "address")]
    pub(crate) replica_http: Option<SocketAddr>,
    /// Use at least this election timeout, from 300ms to 10s. A failover takes about four times as long [default: 300ms]
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| check_timeout(crate::values::duration(text)?))]
    #[serde(deserialize_with = "timeout", serialize_with = "units::write_optional_duration")]
    pub(crate) replica_election_timeout: Option<Duration>,
}

impl Config {
    /// Takes the settings that are absent from `fallback`.
    pub(crate) fn or(self, fallback: Config) -> Config {
        Config {
            file: self.file.or(fallback.file),
            replica_listen: self.replica_listen.or(fallback.replica_listen),
            replica_http: self.replica_http.or(fallback.replica_http),
            replica_election_timeout: self.replica_election_timeout.or(fallback.replica_election_timeout),
        }
    }

    /// Returns whether the broker is replicated. It fails if it is not, but has a replica's settings.
    pub(crate) fn is_replicated(&self) -> Result<bool, Failure> {
        let timeout = self.replica_election_timeout.map(|_| "replica_election_timeout");
        match (&self.file, self.listen_addresses().map(|(name, _)| name).next().or(timeout)) {
            (None, Some(name)) => Err(Failure::new(format!("`{name}` applies only to a replica"))
                .hint("pass --replicas FILE or set `replicas`, or remove it")),
            (file, _) => Ok(file.is_some()),
        }
    }

    /// Returns each listen address with the name of its setting.
    pub(crate) fn listen_addresses(&self) -> impl Iterator<Item = (&'static str, SocketAddr)> {
        let addresses = [("replica_listen", self.replica_listen), ("replica_http", self.replica_http)];
        addresses.into_iter().filter_map(|(name, address)| Some((name, address?)))
    }
}

/// Parses `IP:PORT`, `localhost:PORT`, or a port alone, which means loopback.
fn parse_address(text: &str) -> Result<SocketAddr, String> {
    let text = text.trim();
    let port = text.strip_prefix("localhost:").unwrap_or(text);
    let address = text.parse().or_else(|_| port.parse().map(|port: u16| (Ipv4Addr::LOCALHOST, port).into()));
    address.map_err(|_| format!("'{text}' is not a valid address; write IP:PORT, with 0.0.0.0 for all interfaces"))
}

fn address<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<SocketAddr>, D::Error> {
    parse_address(&String::deserialize(deserializer)?).map(Some).map_err(serde::de::Error::custom)
}

fn check_timeout(timeout: Duration) -> Result<Duration, String> {
    let is_valid = (Duration::from_millis(300)..=Duration::from_secs(10)).contains(&timeout);
    is_valid
        .then_some(timeout)
        .ok_or_else(|| format!("the election timeout must be from 300ms to 10s, not {timeout:?}"))
}

fn timeout<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    units::optional_duration(deserializer)?.map(check_timeout).transpose().map_err(serde::de::Error::custom)
}
