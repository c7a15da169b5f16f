//! The settings of an issuer of JSON Web Tokens.

use serde::Deserialize;
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::PathBuf;

/// An issuer of JSON Web Tokens (JWTs), and the rights of its users.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Issuer {
    /// The first part of its users' names, which have the form `NAME:SUB`. Default: `jwt`.
    #[serde(default = "default_name")]
    pub name: String,
    /// The required value of the claim `iss`.
    pub issuer: String,
    /// The value that the claim `aud` must have or contain.
    pub audience: String,
    /// The only accepted signature algorithm, such as `ES256`.
    pub algorithm: String,
    /// A file with public keys in PEM format or as a JWK set. For HMAC, it has one secret per line.
    pub key_file: PathBuf,
    /// The events that a user may publish. A parameter such as `:sub` is the claim of that name. Default: none.
    #[serde(default = "no_events")]
    pub publish: String,
    /// The events that a user may receive, with the same parameters. Default: none.
    #[serde(default = "no_events")]
    pub subscribe: String,
    /// For a parameter, the name or the JSON pointer of its claim. Default: the parameter's name.
    #[serde(default)]
    pub claims: BTreeMap<String, String>,
    /// Maximum streams, consumers and MQTT connections of one user, together. Default: 200.
    #[serde(default = "default_max_streams")]
    pub max_streams: NonZeroUsize,
    /// Maximum size of each private table of a live query, in bytes. Default: 1 MiB.
    #[serde(default = "default_max_table_size", deserialize_with = "enroute_session::units::size")]
    pub max_table_size: usize,
    /// Maximum durable subscriptions of one user, which are named `USER:1`, `USER:2` and so on. Above 0, a user may
    /// also have one persistent MQTT session, whose client id is its subject. Default: 0.
    #[serde(default)]
    pub max_queues: u16,
    /// Whether users may read the status, the metrics and traces, without other users' entries. Default: false.
    #[serde(default)]
    pub monitor: bool,
}

fn default_name() -> String {
    "jwt".to_owned()
}

fn no_events() -> String {
    "FALSE".to_owned()
}

fn default_max_streams() -> NonZeroUsize {
    const { NonZeroUsize::new(200).unwrap() }
}

fn default_max_table_size() -> usize {
    1 << 20
}
