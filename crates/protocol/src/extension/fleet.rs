//! The brokers of a network, and whether they are online.

use serde::{Deserialize, Serialize};
use std::fmt;

/// Whether a broker is connected to the network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Presence {
    /// It is connected.
    Online,
    /// It has stopped cleanly, less than seven days ago.
    Asleep,
    /// It has vanished without a goodbye, or has slept for seven days.
    Overdue,
    /// An operator has declared that it will not return.
    Retired,
    /// A state that this release does not know.
    #[default]
    #[serde(other)]
    Unknown,
}

impl fmt::Display for Presence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Presence::Online => "online",
            Presence::Asleep => "asleep",
            Presence::Overdue => "overdue",
            Presence::Retired => "retired",
            Presence::Unknown => "unknown",
        })
    }
}

/// One broker in a core broker's roster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct FleetBroker {
    /// Its broker id, as 16 hexadecimal digits.
    pub id: String,
    /// Its name. It is empty if the broker has none, or its release is older than 0.1.3.
    pub name: String,
    /// For a leaf broker, the id of the core broker at the end of its last path.
    pub hub: Option<String>,
    /// Whether it is connected.
    pub state: Presence,
    /// The running time since the last contact, if it is absent and that time is known.
    pub absent_seconds: Option<u64>,
    /// Whether it has said goodbye, and the answering broker lacks none of its events up to that goodbye.
    pub is_drained: bool,
    /// The number of durable subscriptions that it had at its goodbye.
    pub durable_subscriptions: Option<u64>,
    /// Whether the answering broker has noticed two running leaves with this key.
    pub has_duplicate_key: bool,
}

/// A summary of a core broker's roster. It is all zeros at a leaf broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct FleetStatus {
    /// The number of brokers that are online, including this one.
    pub online: u64,
    /// The number that are asleep.
    pub asleep: u64,
    /// The number that are overdue.
    pub overdue: u64,
    /// The number that are retired.
    pub retired: u64,
    /// At most 200 of the brokers: first the overdue ones, then those asleep, and then those online.
    pub brokers: Vec<FleetBroker>,
}
