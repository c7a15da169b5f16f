//! Status that [`Status`](crate::Status) and [`Counters`](crate::Counters) have no field for.

use super::{DurableInfo, FleetStatus, RetainedStatus};
use serde::{Deserialize, Serialize};

/// The extension of [`Status`](crate::Status).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct StatusExt {
    /// Counts since the broker started.
    pub counters: CountersExt,
    /// The number of durable subscriptions at this broker.
    pub durable_subscriptions: u64,
    /// The sum of their backlogs.
    pub durable_waiting: u64,
    /// The sum of their dead letters.
    pub durable_dead_letters: u64,
    /// The durable subscriptions in name order. Of more than 1,000, those with dead letters or the largest backlogs.
    pub durable: Vec<DurableInfo>,
    /// The number of unreachable or congested brokers whose events some subscriber here still waits for.
    pub delayed_sources: u64,
    /// The number of stored sessions whose home is this broker.
    pub sessions: u64,
    /// The sum of their backlogs.
    pub sessions_waiting: u64,
    /// The same as [`Status::starting`](crate::Status::starting), for probes that avoid the whole status.
    pub starting: bool,
    /// The same as [`Status::complete`](crate::Status::complete).
    pub ready: bool,
    /// The conjunctions of subscriptions that have an expression or a pattern, but no key for the index.
    pub scanned_filters: u64,
    /// The conjunctions that this broker announces or matches without their expression tests, because of a limit.
    pub widened_filters: u64,
    /// The estimated memory of the filters that other brokers have announced to this one, in bytes.
    pub remote_filter_bytes: u64,
    /// The brokers whose filters exceed this broker's memory limit. They are sent some events that they do not want.
    pub summarised_brokers: u64,
    /// The number of announced filters beyond `merge_filters`, which merging has been unable to remove.
    pub unmerged_filters: u64,
    /// The regions of the core brokers, in name order. It is empty if no broker has one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub regions: Vec<RegionStatus>,
    /// The subscription whose tests of strings and arrays have cost the most, if any had to be evaluated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub most_expensive: Option<ExpensiveSubscription>,
    /// The map of retained messages. It is all zeros if this broker keeps none.
    pub retained: RetainedStatus,
    /// The brokers of the network, and whether they are online.
    pub fleet: FleetStatus,
    /// The last five topics of the events that a leaf's invitation has [kept local](CountersExt::kept_local), latest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub local_topics: Vec<String>,
    /// The conditions that make the broker degraded.
    pub problems: Vec<Problem>,
    /// The sources of the last hour's lost events, latest first, as problems name them. Only this project's driver
    /// reads it, and it may change.
    #[doc(hidden)]
    #[serde(skip)]
    pub sources_of_losses: Vec<String>,
}

/// The extension of [`Counters`](crate::Counters).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct CountersExt {
    /// Unacknowledged events that retention deleted. An event counts once for each durable subscription.
    pub evicted: u64,
    /// Events that expired before a durable subscription could deliver them.
    pub expired: u64,
    /// Events that an operator discarded by a purge or a forced filter change.
    pub discarded: u64,
    /// Ranges of this broker's own log that are lost through damage or a restore.
    pub log_gaps: u64,
    /// Durable events that were refused because the log was full of unacknowledged events, or the disk nearly full.
    pub refused_log_full: u64,
    /// Events that stored sessions lost to a limit, to retention or to a conflict. An event counts once per session.
    pub session_dropped: u64,
    /// Events from this broker's clients whose JSON payload has a value that filters cannot see.
    pub with_hidden_values: u64,
    /// The [gaps](crate::Counters::gaps) that reported an unreachable source. Its events arrive if it returns.
    pub source_outages: u64,
    /// Messages of streams, sessions and lookups that were dropped for lack of a route. They are repeated, and not lost.
    pub unrouted_messages: u64,
    /// Events that counted as matching another broker's filter, because its tests exceeded the work for one event.
    pub forwarded_untested: u64,
    /// Events that were waiting in stored sessions when those expired. An event counts once per session.
    pub session_expired: u64,
    /// Idempotency keys that were forgotten early for lack of room. A retry with such a key is stored again.
    pub idempotency_keys_evicted: u64,
    /// Rows that stored tables evicted because they were full.
    pub stored_rows_evicted: u64,
    /// Events that a leaf did not send to its parent, because its invitation does not let it publish them.
    pub kept_local: u64,
}

/// A region, as one broker sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct RegionStatus {
    /// The value of its brokers' setting `region`.
    pub name: String,
    /// Whether this broker is in it.
    pub is_own: bool,
    /// The ids of its reachable brokers.
    pub brokers: Vec<String>,
    /// The link that carries the traffic to it: the id of a broker in this broker's region, and of one in that region.
    pub active_link: Option<[String; 2]>,
    /// The number of further links between the two regions.
    pub standby_links: u64,
    /// The bytes that this broker has sent over its own links to that region since it started. It is 0 for its own region.
    pub sent_bytes: u64,
    /// The bytes that it has received over those links.
    pub received_bytes: u64,
}

/// A subscription with tests that the index cannot decide.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ExpensiveSubscription {
    /// Its description for an operator, such as `filter 'ann/17' of the set 'alerts'`.
    pub name: String,
    /// The start of its filter's text.
    pub filter: String,
    /// The estimated worst-case work on its tests so far. It ranks filters, and is not a time.
    pub steps: u64,
}

/// A condition that makes a broker degraded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Problem {
    /// A stable identifier in snake case, such as `disk_full`. Metrics use it as a label.
    pub kind: String,
    /// The condition, as a sentence for an operator.
    pub cause: String,
    /// The action that ends it.
    pub remedy: String,
}

impl Problem {
    /// Describes a condition.
    pub fn new(kind: &str, cause: impl Into<String>, remedy: impl Into<String>) -> Problem {
        Problem { kind: kind.to_owned(), cause: cause.into(), remedy: remedy.into() }
    }
}
