//! The file that links the gateway tokens of a fleet's clients to their keys, so that one revocation ends both.
//!
//! It is separate from a hub's settings, because it is equal at all hubs.

use crate::failure::{Context, Failure};
use crate::input::read_text;
use enroute_gateway::{TokenHash, User};
use enroute_node::{Node, PeerId};
use serde::{Deserialize, Deserializer};
use std::fmt;
use std::path::Path;

/// The name of the file, beside a hub's configuration file and beside the network key.
pub(crate) const TOKENS_FILE: &str = "fleet-tokens.toml";

/// The contents of [`TOKENS_FILE`].
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClientTokens {
    /// In the order of their creation.
    pub(crate) clients: Vec<ClientToken>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClientToken {
    /// The name of the gateway user.
    pub(crate) name: String,
    pub(crate) token: TokenHash,
    #[serde(deserialize_with = "peer_id")]
    pub(crate) peer: PeerId,
    /// Whether the token is newer than the hubs' settings, so that this entry also admits it.
    pub(crate) is_replacement: bool,
}

fn peer_id<'de, D: Deserializer<'de>>(from: D) -> Result<PeerId, D::Error> {
    String::deserialize(from)?.parse().map_err(|_| serde::de::Error::custom("expected a peer id"))
}

impl ClientTokens {
    /// Reads the file in a directory, if it exists. A damaged one is an error, because it may link a revoked token.
    pub(crate) fn read(directory: &Path) -> Result<Option<ClientTokens>, Failure> {
        let file = directory.join(TOKENS_FILE);
        if !file.try_exists().context(format!("cannot read {}", file.display()))? {
            return Ok(None);
        }
        let text = read_text(&file)?;
        toml::from_str(&text).map(Some).map_err(|error| {
            Failure::new(format!("in {}", file.display()))
                .showing(super::describe_without_values(&error, &text))
                .hint("restore it: each hub and the network key's directory have a copy")
        })
    }

    /// Gives each replacement the rights of the configured user of its name.
    pub(super) fn add_replacements(&self, users: &mut Vec<User>) {
        for client in self.clients.iter().filter(|client| client.is_replacement) {
            match users.iter().find(|user| user.name == client.name).cloned() {
                _ if users.iter().any(|user| user.token == client.token) => {}
                Some(mut user) => {
                    user.token = client.token;
                    users.push(user);
                }
                None => {
                    tracing::warn!(user = ?client.name, "a token in {TOKENS_FILE} is refused: no gateway user has its name")
                }
            }
        }
    }

    /// The tokens whose keys have ever been revoked.
    pub(super) fn revoked_at(&self, node: &Node) -> Vec<TokenHash> {
        let revocations = if self.clients.is_empty() { Vec::new() } else { node.revocations() };
        let is_revoked = |peer: String| revocations.iter().any(|revocation| revocation.peer == peer);
        self.clients.iter().filter(|client| is_revoked(client.peer.to_string())).map(|client| client.token).collect()
    }
}

impl fmt::Display for ClientTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "# Written by `enroute fleet`. A hub that has this file beside its settings refuses each token")?;
        writeln!(f, "# whose peer is revoked, and accepts a replacement for the gateway user of the same name.")?;
        for ClientToken { name, token, peer, is_replacement } in &self.clients {
            writeln!(f, "\n[[clients]]\nname = {}", toml::Value::from(name.as_str()))?;
            writeln!(f, "token = \"{token}\"\npeer = \"{peer}\"\nis_replacement = {is_replacement}")?;
        }
        Ok(())
    }
}
