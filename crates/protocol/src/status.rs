//! What a broker says of itself when asked: plain numbers for people and programs.

use serde::{Deserialize, Serialize};

/// The value of [`Status::scope`] for a broker without publishers.
pub const NO_PUBLISHERS: &str = "nobody";

/// A picture of a broker's state.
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
    /// Whether every reachable broker has said what it wants of what is published here.
    pub complete: bool,
    /// One entry for each link.
    pub links: Vec<LinkStatus>,
    /// One entry for each known broker, itself included.
    pub brokers: Vec<BrokerStatus>,
    /// Other brokers within reach of which this one holds a link state that nobody has signed.
    #[serde(default)]
    pub unsigned: u64,
    /// Clients connected.
    pub clients: u64,
    /// One entry for each leaf broker below.
    pub leaves: Vec<LeafStatus>,
    /// Of a leaf broker: how it stands with the world above; none for a core broker.
    pub uplink: Option<UplinkStatus>,
    /// Subscriptions of all clients.
    pub subscriptions: u64,
    /// Distinct conjunctions in the covering forest of the clients' subscriptions.
    pub forest_nodes: u64,
    /// Roots over these and what the leaves below want.
    pub forest_roots: u64,
    /// Filters that are announced: the roots, or fewer if they are merged.
    pub announced: u64,
    /// How the roots are merged; none if they are announced as they are.
    pub merging: Option<MergingStatus>,
    /// What the roots say of their attributes, for those of which most roots speak, these first.
    pub predicates: Vec<PredicateStatus>,
    /// The roots of the clients' subscriptions that stand for most of them, these first; none if there are too many to look
    /// through.
    #[serde(default)]
    pub roots: Vec<RootStatus>,
    /// Advertisements of all clients.
    pub advertisements: u64,
    /// The own scope: "nobody", "anything" or the filters.
    pub scope: String,
    /// Publications waiting for a complete view.
    pub waiting_publications: u64,
    /// Events parked for want of a next hop.
    pub parked_events: u64,
    /// How reliable events stand.
    #[serde(default)]
    pub reliable: ReliableStatus,
    /// What is stored.
    #[serde(default)]
    pub durable: DurableStatus,
    /// The groups that have members here, in order of their names.
    #[serde(default)]
    pub groups: Vec<GroupStatus>,
    /// What has been counted since the start.
    pub counters: Counters,
}

/// How reliable events stand: those published here, and what this broker reads of others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReliableStatus {
    /// Events that are kept for other brokers.
    pub kept: u64,
    /// Their bytes.
    pub kept_bytes: u64,
    /// Brokers that have still to take some of them.
    pub behind: u64,
    /// Brokers within reach whose events this one is asking for.
    pub asking: u64,
}

/// What a broker stores, if it has a data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DurableStatus {
    /// Why it stores nothing more.
    pub failed: Option<String>,
    /// Whether the disk is full, and durable events wait for room.
    pub is_disk_full: bool,
    /// Bytes of events that wait for the disk.
    pub unstored_bytes: u64,
    /// The durable subscriptions, in order of their names; of very many the first thousand.
    pub subscriptions: Vec<DurableSubscriptionStatus>,
}

/// A group, as far as its members are at this broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupStatus {
    /// Its name.
    pub name: String,
    /// Its members here and at the leaf brokers below.
    pub members: u64,
    /// Events that members here have and have not acknowledged.
    pub in_hand: u64,
    /// Events that wait for a member to have room.
    pub waiting: u64,
    /// Events that members here have acknowledged since the group began here: how much that grows is their pace.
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
    /// Events that no client has acknowledged.
    pub waiting: u64,
    /// For how long the first of them has waited, in seconds on which the broker ran.
    pub oldest_seconds: Option<u64>,
    /// Whether a client takes them.
    pub taken: bool,
    /// How many clients do.
    pub takers: u64,
    /// Events that they have and have not acknowledged.
    pub in_hand: u64,
    /// Events that were refused, or whose taker has gone, and that wait for another try.
    pub again: u64,
    /// Events that were acknowledged in the last full minute.
    pub per_minute: u64,
    /// Events that nobody could deal with, and that were set aside since the broker started.
    pub given_up: u64,
}

/// How the roots are merged before they are announced. How much of what comes matches what is announced though nobody
/// wants it is [`Counters::unwanted`] of [`Counters::arrived`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MergingStatus {
    /// Whether those that differ in one attribute become one.
    pub perfect: bool,
    /// What may be announced beyond what is wanted; none if nothing may.
    pub imperfect: Option<ImperfectStatus>,
}

/// The budget of imperfect merging, and what is used of it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ImperfectStatus {
    /// The most filters to announce.
    pub filters: u64,
    /// The greatest share of false interest, from 0 to 1.
    pub false_interest: f64,
    /// The share of a sample of the events matched here that match what is announced though nobody wants them; none
    /// before any came.
    pub estimate: Option<f64>,
}

/// What the roots say of one attribute, as a forest of predicates ordered by covering.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PredicateStatus {
    /// The attribute.
    pub attribute: String,
    /// Roots that speak of it.
    pub roots: u64,
    /// Different things they say; none if that is too much to look through.
    pub predicates: Option<u64>,
    /// Predicates that stand one below the other at most, likewise.
    pub depth: Option<u64>,
}

/// A root of the covering forest, and what it stands for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootStatus {
    /// What it matches; of a long one the beginning.
    pub filter: String,
    /// Subscriptions that say this or something narrower.
    pub subscriptions: u64,
    /// Something narrower that is subscribed to, if there is any.
    pub example: Option<String>,
}

/// A link as this end sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkStatus {
    /// The driver's number of the link.
    pub link: u64,
    /// The broker at the other end, in hexadecimal.
    pub neighbour: String,
    /// Its peer id.
    pub peer_id: String,
    /// What this end says it costs.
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
    /// The driver's number of the link.
    pub link: u64,
    /// Its id in hexadecimal.
    pub id: String,
    /// Its peer id.
    pub peer_id: String,
    /// Its scope, as in [`Status::scope`].
    pub scope: String,
    /// Filters it has announced.
    pub interest: u64,
    /// Filters of others that it has been told, to know what it need not send.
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

/// How a leaf broker stands with the world above.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UplinkStatus {
    /// The driver's number of the link to the parent; none without an uplink.
    pub link: Option<u64>,
    /// The parent's peer id.
    pub peer_id: Option<String>,
    /// The brokers on the way to the core, in hexadecimal, the parent first; empty while there is none.
    pub path: Vec<String>,
    /// Filters that the parent has been told.
    pub announced: u64,
    /// Filters of others that the parent has told.
    pub interest: u64,
    /// Events that wait for an uplink.
    pub kept_events: u64,
    /// Control messages sent to the present parent.
    pub control_sent: u64,
    /// Control messages received from it.
    pub control_received: u64,
    /// Events sent to it.
    pub events_sent: u64,
    /// Events received from it.
    pub events_received: u64,
}

/// What is known of a broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerStatus {
    /// Its id in hexadecimal.
    pub id: String,
    /// Its peer id.
    pub peer_id: String,
    /// Whether there is a path to it.
    pub reachable: bool,
    /// The neighbour on the path, in hexadecimal; none for oneself and the unreachable.
    pub next_hop: Option<String>,
    /// The last broker before it on the path, in hexadecimal; none likewise.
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

/// What a broker counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    /// Events published by own clients.
    pub published: u64,
    /// Events handed to own clients (each client counts).
    pub delivered: u64,
    /// Events that reached this broker as a destination.
    pub arrived: u64,
    /// Of these, those that nobody wants: false interest of imperfect merging, or subscribers that are gone.
    pub unwanted: u64,
    /// Copies of events sent to neighbours.
    pub forwarded: u64,
    /// Events dropped because no path was found in time (each destination counts, here and in the next two).
    pub lost_no_path: u64,
    /// Events dropped at their hop limit.
    pub lost_hop_limit: u64,
    /// Events dropped because too much was waiting.
    pub lost_overflow: u64,
    /// Publications that went out before all reachable brokers had said what they want.
    pub published_incomplete: u64,
    /// Control messages sent again for want of an acknowledgement.
    pub resent: u64,
    /// Events that a leaf broker did not send up, since nobody beyond wants them.
    pub quenched: u64,
    /// Events that came from a leaf or uplink once more and were dropped.
    pub seen_again: u64,
    /// Events that came over a link to a leaf or parent that is not attached, or under the name of a leaf that hangs
    /// elsewhere, and were dropped.
    pub strays: u64,
    /// Events that were kept for an uplink and dropped since there were too many.
    pub lost_kept: u64,
    /// Events for a leaf that had not gone out when its link died.
    pub lost_with_leaf: u64,
    /// Interests sent whole because a digest did not come out right.
    pub resyncs: u64,
    /// Times that reliable events of another broker could not be had any more.
    #[serde(default)]
    pub gaps: u64,
    /// Events that no member of a group took, though some wanted them.
    #[serde(default)]
    pub lost_shares: u64,
    /// Events that members of groups had in hand when their connections were lost.
    #[serde(default)]
    pub lost_with_member: u64,
    /// Events of shared durable subscriptions that nobody could deal with, and that were set aside.
    #[serde(default)]
    pub given_up: u64,
    /// Events of other brokers that these may not publish, and that were dropped.
    #[serde(default)]
    pub not_permitted: u64,
}
