//! The status that a broker reports about itself.

use serde::{Deserialize, Serialize};

/// The value of [`Status::scope`] for a broker without publishers.
pub const NO_PUBLISHERS: &str = "nobody";

/// A snapshot of a broker's state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Status {
    /// Its id in hexadecimal.
    pub id: String,
    /// Its peer id.
    pub peer_id: String,
    /// Its incarnation.
    pub incarnation: u64,
    /// Whether it still counts as starting.
    pub starting: bool,
    /// Whether the subscriptions of all reachable brokers are synchronized with this one.
    pub complete: bool,
    /// One entry for each link.
    pub links: Vec<LinkStatus>,
    /// One entry for each known broker, itself included.
    pub brokers: Vec<BrokerStatus>,
    /// The number of other reachable brokers whose link state is unsigned.
    #[serde(default)]
    pub unsigned: u64,
    /// Clients connected.
    pub clients: u64,
    /// One entry for each leaf broker below.
    pub leaves: Vec<LeafStatus>,
    /// The state of a leaf broker's uplink, or `None` for a core broker.
    pub uplink: Option<UplinkStatus>,
    /// Subscriptions of all clients.
    pub subscriptions: u64,
    /// Distinct conjunctions in the covering forest of the clients' subscriptions.
    pub forest_nodes: u64,
    /// The roots of the forest over those conjunctions and the interest of the leaves below.
    pub forest_roots: u64,
    /// Filters that are announced: the roots, or fewer if they are merged.
    pub announced: u64,
    /// The merging settings, or `None` if the roots are announced unchanged.
    pub merging: Option<MergingStatus>,
    /// Statistics for the attributes that most roots constrain, most frequent first.
    pub predicates: Vec<PredicateStatus>,
    /// The roots that cover the most subscriptions of this broker's clients, largest first. Empty if there are too many
    /// subscriptions to scan.
    #[serde(default)]
    pub roots: Vec<RootStatus>,
    /// Advertisements of all clients.
    pub advertisements: u64,
    /// This broker's scope: [`NO_PUBLISHERS`], "anything", or the filters.
    pub scope: String,
    /// Publications that wait until subscriptions are synchronized.
    pub waiting_publications: u64,
    /// Events that wait for a route.
    pub parked_events: u64,
    /// The state of reliable delivery.
    #[serde(default)]
    pub reliable: ReliableStatus,
    /// The state of durable storage.
    #[serde(default)]
    pub durable: DurableStatus,
    /// The queue groups that have members here, in name order.
    #[serde(default)]
    pub groups: Vec<GroupStatus>,
    /// Counts since the broker started.
    pub counters: Counters,
}

/// The state of reliable delivery, both for events published here and for those fetched from other brokers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReliableStatus {
    /// Events that are retained for other brokers.
    pub kept: u64,
    /// Their size in bytes.
    pub kept_bytes: u64,
    /// Brokers that have yet to acknowledge some of them.
    pub behind: u64,
    /// Reachable brokers from which this one is fetching events.
    pub asking: u64,
}

/// The state of the storage of a broker with a data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DurableStatus {
    /// The error that has stopped the storage, if any.
    pub failed: Option<String>,
    /// Whether the disk is full, so that durable events wait for space.
    pub is_disk_full: bool,
    /// Bytes of events that wait for the disk.
    pub unstored_bytes: u64,
    /// The durable subscriptions in name order, at most the first 1,000.
    pub subscriptions: Vec<DurableSubscriptionStatus>,
}

/// The part of a queue group that is at this broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupStatus {
    /// Its name.
    pub name: String,
    /// Its members here and at the leaf brokers below.
    pub members: u64,
    /// Events that are delivered to members here and not yet acknowledged.
    pub in_hand: u64,
    /// Events that wait for a member with capacity.
    pub waiting: u64,
    /// Events that members here have acknowledged since the group was created here. Its growth is their throughput.
    pub done: u64,
}

/// A durable subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DurableSubscriptionStatus {
    /// Its name.
    pub name: String,
    /// Its filter.
    pub filter: String,
    /// The backlog: events that no consumer has acknowledged.
    pub waiting: u64,
    /// The age of the oldest of them, in seconds of the broker's running time.
    pub oldest_seconds: Option<u64>,
    /// Whether a consumer is attached.
    pub taken: bool,
    /// The number of attached consumers.
    pub takers: u64,
    /// Events that are delivered and not yet acknowledged.
    pub in_hand: u64,
    /// Events that wait for redelivery, because a consumer rejected them or disconnected.
    pub again: u64,
    /// Events that were acknowledged in the last full minute.
    pub per_minute: u64,
    /// Events that have become dead letters since the broker started.
    pub given_up: u64,
}

/// The settings for merging roots before they are announced. The resulting rate of false positives is
/// [`Counters::unwanted`] divided by [`Counters::arrived`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MergingStatus {
    /// Whether roots that differ in only one attribute are merged.
    pub perfect: bool,
    /// The budget for announcing more than subscribers want, or `None` if that is disabled.
    pub imperfect: Option<ImperfectStatus>,
}

/// The budget of imperfect merging, and its use.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ImperfectStatus {
    /// The most filters to announce.
    pub filters: u64,
    /// The largest acceptable share of false positives, from 0 to 1.
    pub false_interest: f64,
    /// The share of sampled events that match an announced filter but no subscription, or `None` before any has
    /// arrived.
    pub estimate: Option<f64>,
}

/// The predicates that the roots have on one attribute, as a forest ordered by covering.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PredicateStatus {
    /// The attribute.
    pub attribute: String,
    /// The number of roots that constrain it.
    pub roots: u64,
    /// The number of distinct predicates, or `None` if there are too many to scan.
    pub predicates: Option<u64>,
    /// The depth of the forest, or `None` if there are too many predicates to scan.
    pub depth: Option<u64>,
}

/// A root of the covering forest, and the subscriptions that it covers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootStatus {
    /// The root's filter, truncated if it is long.
    pub filter: String,
    /// The number of subscriptions with this filter or a narrower one.
    pub subscriptions: u64,
    /// One of the narrower filters, if there is any.
    pub example: Option<String>,
}

/// A link as this end sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkStatus {
    /// The link number, assigned by the driver.
    pub link: u64,
    /// The broker at the other end, in hexadecimal.
    pub neighbour: String,
    /// Its peer id.
    pub peer_id: String,
    /// The cost that this end reports.
    pub cost: u32,
    /// The shortest round trip of the last minute, in microseconds; none if none has been measured.
    pub round_trip_us: Option<u64>,
    /// Whether both directions are in sync, so that it carries events.
    pub in_sync: bool,
    /// Control messages sent.
    pub control_sent: u64,
    /// Control messages received.
    pub control_received: u64,
    /// Events sent.
    pub events_sent: u64,
    /// Events received.
    pub events_received: u64,
}

/// A leaf broker below, as its parent sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeafStatus {
    /// The link number, assigned by the driver.
    pub link: u64,
    /// Its id in hexadecimal.
    pub id: String,
    /// Its peer id.
    pub peer_id: String,
    /// Its scope, as in [`Status::scope`].
    pub scope: String,
    /// Filters it has announced.
    pub interest: u64,
    /// Filters of other brokers that were announced to the leaf, so that it can suppress unwanted events.
    pub told: u64,
    /// Control messages sent.
    pub control_sent: u64,
    /// Control messages received.
    pub control_received: u64,
    /// Events sent.
    pub events_sent: u64,
    /// Events received.
    pub events_received: u64,
}

/// The state of a leaf broker's uplink.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UplinkStatus {
    /// The number of the link to the parent, or `None` without an uplink.
    pub link: Option<u64>,
    /// The parent's peer id.
    pub peer_id: Option<String>,
    /// The ids of the brokers on the path to the core in hexadecimal, starting with the parent. Empty if there is no
    /// path.
    pub path: Vec<String>,
    /// Filters announced to the parent.
    pub announced: u64,
    /// Filters of other brokers that the parent has announced.
    pub interest: u64,
    /// Events that wait for an uplink.
    pub kept_events: u64,
    /// Control messages sent to the current parent.
    pub control_sent: u64,
    /// Control messages received from it.
    pub control_received: u64,
    /// Events sent to it.
    pub events_sent: u64,
    /// Events received from it.
    pub events_received: u64,
}

/// A broker in this broker's view of the network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerStatus {
    /// Its id in hexadecimal.
    pub id: String,
    /// Its peer id.
    pub peer_id: String,
    /// Whether there is a path to it.
    pub reachable: bool,
    /// The first hop of the path, in hexadecimal. `None` for this broker itself and for unreachable ones.
    pub next_hop: Option<String>,
    /// The last hop before it on the path, in hexadecimal. `None` for this broker itself and for unreachable ones.
    #[serde(default)]
    pub parent: Option<String>,
    /// Sum of the link costs on the path.
    pub distance: u64,
    /// Its neighbours, in hexadecimal.
    pub neighbours: Vec<String>,
    /// Its addresses.
    pub addresses: Vec<String>,
    /// Its scope, as in [`Status::scope`].
    pub scope: String,
    /// Filters it has announced here.
    pub interest: u64,
    /// Filters announced to it.
    pub announced: u64,
}

/// A broker's counters since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    /// Events published by this broker's clients.
    pub published: u64,
    /// Events delivered to this broker's clients. An event counts once for each client.
    pub delivered: u64,
    /// Events that reached this broker as a destination.
    pub arrived: u64,
    /// Arrived events that matched no subscription, because of imperfect merging or because the subscriber had left.
    pub unwanted: u64,
    /// Copies of events sent to neighbours.
    pub forwarded: u64,
    /// Events dropped because no route was found in time. This counter and the next two count each destination.
    pub lost_no_path: u64,
    /// Events dropped at their hop limit.
    pub lost_hop_limit: u64,
    /// Events dropped because a buffer was full.
    pub lost_overflow: u64,
    /// Publications that were sent before the subscriptions of all reachable brokers were known.
    pub published_incomplete: u64,
    /// Control messages that were retransmitted because they were not acknowledged.
    pub resent: u64,
    /// Events that a leaf broker did not send to its parent, because they had no subscriber beyond it.
    pub quenched: u64,
    /// Duplicate events from a leaf or an uplink that were dropped.
    pub seen_again: u64,
    /// Stale events that were dropped: from a leaf or parent that is not attached, or in the name of a leaf that is
    /// attached elsewhere.
    pub strays: u64,
    /// Events dropped from the offline buffer of an uplink because it was full.
    pub lost_kept: u64,
    /// Events for a leaf that were still queued when its link failed.
    pub lost_with_leaf: u64,
    /// Full syncs of the interest that were sent because a digest did not match.
    pub resyncs: u64,
    /// Gaps: ranges of another broker's reliable events that were no longer available.
    #[serde(default)]
    pub gaps: u64,
    /// Events that matched a queue group, but that no member accepted.
    #[serde(default)]
    pub lost_shares: u64,
    /// Events that were in flight when a member of a queue group lost its connection.
    #[serde(default)]
    pub lost_with_member: u64,
    /// Events of shared durable subscriptions that became dead letters.
    #[serde(default)]
    pub given_up: u64,
    /// Events that were dropped because their origin is not permitted to publish them.
    #[serde(default)]
    pub not_permitted: u64,
}
