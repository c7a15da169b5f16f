//! The settings of an issuer of JSON Web Tokens.

use serde::Deserialize;
use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroUsize;
use std::path::PathBuf;

/// An issuer of JSON Web Tokens (JWTs), and the rights of its users.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Issuer {
    /// The first part of its users' names, which have the form `NAME:SUB`. Default: `jwt`.
    #[serde(default = "default_name")]
    pub name: String,
    /// The required value of the claim `iss`.
    pub issuer: String,
    /// The value that the claim `aud`, or the one that `audience_claim` names, must have or contain.
    pub audience: String,
    /// The claim that has the audience, such as `client_id` in the access tokens of Cognito. Default: `aud`.
    #[serde(default)]
    pub audience_claim: Option<String>,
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
    /// The parameters whose claims a token may lack. Their tests are then unknown, and grant nothing. Default: none.
    #[serde(default)]
    pub optional_claims: Vec<String>,
    /// Further claims that identify a user. With `["tenant"]`, names have the form `NAME:TENANT:SUB`. Default: none.
    #[serde(default)]
    pub user_claims: Vec<String>,
    /// Maximum streams, consumers and MQTT connections of one user, together. Default: 200.
    #[serde(default = "default_max_streams")]
    pub max_streams: NonZeroUsize,
    /// Maximum size of each private table of a live query, in bytes. Default: 1 MiB.
    #[serde(default = "default_max_table_size", deserialize_with = "enroute_client_core::units::size")]
    pub max_table_size: usize,
    /// Maximum durable subscriptions of one user, which are named `USER:1`, `USER:2` and so on. Above 0, a user may
    /// also have one persistent MQTT session, whose client id is its subject. Default: 0.
    #[serde(default)]
    pub max_queues: u16,
    /// Whether users may read the status, the metrics and traces, without other users' entries. Default: false.
    #[serde(default)]
    pub monitor: bool,
}

/// Replicas compare their settings by this text, so it must not change. It omits some fields unless they are set.
impl fmt::Debug for Issuer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = f.debug_struct("Issuer");
        text.field("name", &self.name).field("issuer", &self.issuer).field("audience", &self.audience);
        text.field("algorithm", &self.algorithm).field("key_file", &self.key_file);
        text.field("publish", &self.publish).field("subscribe", &self.subscribe).field("claims", &self.claims);
        text.field("max_streams", &self.max_streams).field("max_table_size", &self.max_table_size);
        text.field("max_queues", &self.max_queues).field("monitor", &self.monitor);
        if let Some(claim) = &self.audience_claim {
            text.field("audience_claim", claim);
        }
        for (name, claims) in [("optional_claims", &self.optional_claims), ("user_claims", &self.user_claims)] {
            if !claims.is_empty() {
                text.field(name, claims);
            }
        }
        text.finish()
    }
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
