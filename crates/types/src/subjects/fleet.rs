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
    /// It has stopped cleanly, and is still expected: for seven days, or for a longer `retention_age`.
    Asleep,
    /// It has vanished without a goodbye, or has slept for longer than it is expected.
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
    /// Its name. It is empty if the broker has none.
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
    /// Its peer id. That of a leaf is known once it has connected directly to a hub.
    pub peer_id: Option<String>,
    /// Whether the hubs admit it. `None` if it has no known invitation, and is neither refused nor revoked.
    pub standing: Option<Standing>,
    /// The invitation that a leaf has last presented.
    pub invitation: Option<FleetInvitation>,
    /// The last time that a hub has refused this leaf. It may have been admitted since.
    pub last_refusal: Option<FleetRefusal>,
    /// The least number of reliable and durable events that a leaf had yet to send, when it last had contact.
    pub backlog: Option<u64>,
    /// The time at which that number last changed, in seconds since 1970.
    pub backlog_at: Option<u64>,
    /// The age of a site's last durable event in the answering hub's archive.
    pub last_event_seconds: Option<u64>,
    /// The site's last report to its hub.
    #[serde(flatten)]
    pub report: SiteReport,
    /// Whether the site has yet to move to the latest list of hubs that was signed for it.
    pub has_pending_hubs: bool,
}

/// A site's report to its hub. It is empty unless that hub has the setting `site_reports`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct SiteReport {
    /// Its release, such as `0.2.0`.
    pub version: Option<String>,
    /// `healthy` or `degraded`. A site of release 0.1.7 does not report this.
    pub health: Option<String>,
    /// The kinds of at most eight of its problems. Those about its uplink are left out.
    pub problems: Vec<String>,
}

/// Whether the hubs admit a broker. The first of revoked, expired, refused and expiring that applies is given.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Standing {
    /// Its invitation, or a renewal that waits for it, is valid for at least 14 more days.
    Valid,
    /// Its invitation expires within 14 days.
    Expiring,
    /// Its invitation has expired.
    Expired,
    /// Its invitation is revoked.
    Revoked,
    /// Its last attempt to connect was refused.
    Refused,
    /// A standing that this release does not know.
    #[default]
    #[serde(other)]
    Unknown,
}

impl fmt::Display for Standing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Standing::Valid => "valid",
            Standing::Expiring => "expiring",
            Standing::Expired => "expired",
            Standing::Revoked => "revoked",
            Standing::Refused => "refused",
            Standing::Unknown => "unknown",
        })
    }
}

/// The invitation of a leaf. Times are seconds since 1970, and texts are cut after 512 bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct FleetInvitation {
    /// The time of issue.
    pub issued_at: u64,
    /// The last second in which it is valid.
    pub expires_at: u64,
    /// The same for a renewal that waits for the leaf at the answering hub.
    pub renewed_until: Option<u64>,
    /// The team that it names.
    pub team: Option<String>,
    /// The filter of the events that it lets the leaf publish, or `None` for all. An access rule may permit fewer.
    pub publish: Option<String>,
    /// The same for the events that the leaf may receive.
    pub subscribe: Option<String>,
}

/// A hub's refusal of a leaf.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct FleetRefusal {
    /// The time in seconds since 1970. A refusal that keeps recurring updates it once an hour.
    pub at: u64,
    /// The broker id of the hub.
    pub hub: String,
    /// The reason that the leaf was given.
    pub reason: String,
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
    /// The number whose [standing](Standing) is `expiring`. This and the next five fields omit retired brokers.
    pub expiring: u64,
    /// The number whose standing is `expired`.
    pub expired: u64,
    /// The number whose standing is `revoked`.
    pub revoked: u64,
    /// The number whose standing is `refused`.
    pub refused: u64,
    /// The earliest expiry of a leaf's invitation that is neither revoked nor renewed, in seconds since 1970.
    pub next_expiry: Option<u64>,
    /// The sum of the leaves' last known backlogs.
    pub backlog: u64,
    /// At most 200 of the brokers: first the overdue ones, then those asleep, and then those online. In each state,
    /// those whose standing or health needs attention come first.
    pub brokers: Vec<FleetBroker>,
}
