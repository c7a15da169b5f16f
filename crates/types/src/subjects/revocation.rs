//! Revocations in a closed network.

use serde::{Deserialize, Serialize};

/// A revocation that a broker enforces.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct RevocationInfo {
    /// The peer id of the revoked broker or client.
    pub peer: String,
    /// The network whose key signed the revocation.
    pub network: String,
    /// The time of the revocation, in seconds since 1970. Invitations issued up to and including it are invalid.
    pub revoked_at: u64,
}
