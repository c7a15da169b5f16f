//! A broker's health. Every view of it (`status`, `top`, the dashboard, the metrics) shows the result of this module.

mod conditions;
mod monitor;
#[cfg(test)]
mod tests;

pub use monitor::{HealthMonitor, QueueKind};

use enroute_types::Problem;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Whether a broker is healthy, and its problems if it is not.
///
/// A condition, such as a full disk, is a problem for as long as it holds. A loss of events is a problem until none has
/// been lost for an hour.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Health {
    /// The overall state.
    pub state: HealthState,
    /// The problems, each with its kind, cause and remedy. Several can have the same kind.
    pub problems: Vec<Problem>,
}

/// The overall state of a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum HealthState {
    /// The broker has no problem.
    #[default]
    Healthy,
    /// The broker has at least one problem. A state of a later release is also read as this one.
    #[serde(other)]
    Degraded,
}

impl Health {
    /// The values of [`Problem::kind`] that this release reports. Later releases may add more.
    pub const KINDS: &[&str] = &[
        "archive_inactive",
        "archive_recommended",
        "archive_shortens_retention",
        "backlog_at_risk",
        "broker_too_old",
        "broker_unreachable",
        "certificate_expiring",
        "client_id_conflict",
        "client_limit",
        "connects_delayed",
        "consumer_stalled",
        "dead_letters",
        "disk_full",
        "disk_stalled",
        "duplicate_key",
        "events_evicted",
        "events_lost",
        "gap",
        "identity_in_use",
        "invitation_expiring",
        "invitation_revoked",
        "key_file_invalid",
        "lag_growing",
        "leaf_not_archived",
        "link_flapping",
        "link_lost",
        "link_saturated",
        "log_damaged",
        "log_full",
        "log_gap",
        "log_unreadable",
        "log_unwritable",
        "memory_full",
        "memory_low",
        "new_hubs_unreachable",
        "no_uplink",
        "not_rejoined",
        "open_file_limit",
        "peer_unreachable",
        "producer_limit",
        "publications_waiting",
        "region_unreachable",
        "reload_failed",
        "renewals_unusable",
        "replica_catching_up",
        "replica_damaged",
        "replica_disk_full",
        "replica_disk_stalled",
        "replica_diverged",
        "replica_no_leader",
        "replica_not_formed",
        "replica_settings_differ",
        "replica_too_old",
        "replica_unreachable",
        "restart_needed",
        "retained_full",
        "retained_unwanted",
        "retention_failed",
        "revocations_damaged",
        "rows_evicted",
        "session_expired",
        "session_messages_dropped",
        "site_invitation_expiring",
        "slow_client",
        "slow_link",
        "starting",
        "storage_failed",
        "table_change_unconfirmed",
        "tables_shorten_retention",
        "two_homes",
        "uplink_backlog",
    ];

    /// Returns the health of a broker that has these problems.
    pub fn new(problems: Vec<Problem>) -> Health {
        let state = if problems.is_empty() { HealthState::Healthy } else { HealthState::Degraded };
        Health { state, problems }
    }

    /// Returns whether the broker has no problem.
    pub fn is_healthy(&self) -> bool {
        self.state == HealthState::Healthy
    }
}

impl fmt::Display for HealthState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            HealthState::Healthy => "healthy",
            HealthState::Degraded => "degraded",
        })
    }
}

/// The most brokers or clients that one problem names.
const MAX_NAMED: usize = 3;

/// Joins the first few items, and counts the rest.
fn list(items: &[String]) -> String {
    let named = items[..items.len().min(MAX_NAMED)].join(", ");
    match items.len().saturating_sub(MAX_NAMED) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// Formats a count with its noun: `1 event`, `2 events`.
fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
