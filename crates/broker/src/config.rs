//! A broker's identity and configuration.

use crate::{BrokerId, Placement};
use bytes::Bytes;
use enroute_covering::MergingConfig;
use enroute_filter::Limits;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// A broker's identity in its current incarnation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The hash of the peer id.
    pub id: BrokerId,
    /// The peer id in text form.
    pub peer_id: Arc<str>,
    /// Higher than in any earlier run. The driver stores it before the first handshake.
    pub incarnation: u64,
    /// A random number for this run, made with [`start_nonce`](crate::start_nonce).
    pub start_nonce: u64,
    /// The multiaddresses at which the broker can be dialled. They are flooded to all brokers, and
    /// [`Input::Addresses`](crate::Input::Addresses) changes them.
    pub addresses: Vec<String>,
    /// The credential that admits the broker to a closed network. The core floods it without reading it. It has at most
    /// [`MAX_INVITATION`](crate::MAX_INVITATION) bytes.
    pub invitation: Option<Bytes>,
    /// This run's public key for authenticating [control messages](crate::Routed). The core floods it without reading
    /// it.
    pub letter_key: Option<[u8; 32]>,
}

/// The settings, timeouts and limits of the core. The defaults suit most networks. Tests and simulations reduce them.
///
/// Most timeouts are minimums, which grow with the [measured round trips](crate::Input::RoundTrip).
///
/// Some timeouts depend on each other:
///
/// - `narrowing` must exceed `publish_wait`, or a scope could shrink while a publication waits.
/// - `grace` must exceed `unreachable`, which must exceed the time to detect a dead link. Otherwise a broker could be
///   purged while confirmations still depend on it.
/// - `publish_wait` must exceed `scope_pause`, or an advertisement could be confirmed and an event published before the
///   scope has been announced.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// Whether this is a leaf broker, which has one uplink at a time and no other links to core brokers.
    pub leaf: bool,
    /// Whether link costs follow measured round trips. Otherwise the driver sets them, and with equal costs the paths
    /// have the fewest hops.
    pub measured: bool,
    /// How the roots of the covering forest are merged into fewer announced filters.
    pub merging: MergingConfig,
    /// The maximum duration of the start phase.
    pub starting: Duration,
    /// How long the state of an unreachable broker is kept.
    pub grace: Duration,
    /// The longest time that a publication waits for a complete view of the other brokers' interest.
    pub publish_wait: Duration,
    /// The longest time until a subscription or advertisement is confirmed.
    pub subscribe_wait: Duration,
    /// Confirmations stop waiting for a broker that has been unreachable for this long. It must exceed the time to
    /// detect a dead link.
    pub unreachable: Duration,
    /// The longest time that an event waits for a next hop.
    pub park: Duration,
    /// The delay before an unused part of the scope is withdrawn.
    pub narrowing: Duration,
    /// The minimum interval between two floods of this broker's link state. Changes within it are coalesced.
    pub coalesce: Duration,
    /// The minimum interval between two announcements of this broker's scope, each of which all other brokers must
    /// answer.
    pub scope_pause: Duration,
    /// How long routed control messages are collected into one batch on a busy link.
    pub gather: Duration,
    /// The initial retransmission delay of control messages. It doubles up to [`Config::resend_max`].
    pub resend: Duration,
    /// The maximum retransmission delay of control messages.
    pub resend_max: Duration,
    /// How long a leaf stays with a parent that has lost its path to the core. Also how long a subscription at a leaf
    /// waits for an uplink.
    pub path_wait: Duration,
    /// How long a leaf may rely on the interest that its parent has announced, unless it asks for longer.
    pub lease: Duration,
    /// How long the parent honours a lease after it has handled the request. It must exceed `lease` by more than the
    /// clocks drift apart in that time.
    pub lease_margin: Duration,
    /// How long the ids of events from leaves and uplinks are remembered for deduplication. It must exceed the time
    /// that an event can wait in transit.
    pub seen: Duration,
    /// The maximum number of waiting publications.
    pub waiting_publications: usize,
    /// The maximum bytes of events that wait for a complete view. The same limit applies separately to parked events,
    /// including their destinations.
    pub waiting_bytes: usize,
    /// The maximum bytes of reliable events that are retained for readers. At the limit, publishers wait for the
    /// reachable readers for at most [`Config::publish_wait`].
    pub stream_bytes: usize,
    /// The minimum retention time of reliable events, as long as they fit.
    pub stream_age: Duration,
    /// The maximum number of events that a leaf buffers without an uplink. At the limit, the oldest are dropped.
    pub kept_events: usize,
    /// The maximum bytes in that buffer.
    pub kept_bytes: usize,
    /// The maximum number of subscriptions and advertisements per client.
    pub names_per_client: usize,
    /// The maximum number of connected clients.
    pub clients: usize,
    /// The maximum number of links to core brokers.
    pub links: usize,
    /// The maximum number of attached leaf brokers.
    pub leaves: usize,
    /// The maximum number of remote filters that a leaf stores. Above that, its parent announces one filter that
    /// matches everything.
    pub leaf_table: u32,
    /// The maximum number of known brokers.
    pub brokers: usize,
    /// The maximum number of filters that one core broker or leaf may announce to this broker.
    pub filters_per_broker: usize,
    /// The limits for events from neighbours.
    pub limits: Limits,
    /// The treatment of unacknowledged events when the log reaches a retention limit.
    pub retention: RetentionPolicy,
    /// The size limit of the log, if it has one. It limits the filter sets, which every checkpoint holds.
    pub retention_size: Option<u64>,
    /// The age limit of the log's history, if it has one. An absent source is expected for that long, and for at least seven
    /// days.
    pub history_age: Option<Duration>,
    /// The age at which the driver erases waiting events too, if it does. The broker reports a backlog that nears it.
    pub retention_age: Option<Duration>,
    /// The map of retained messages.
    pub retained: RetainedConfig,
    /// Whether a leaf broker keeps the durable events that no other broker wants in its log, instead of sending them
    /// upstream. Replays and durable subscriptions still fetch them from there.
    pub keep_unwanted_local: bool,
    /// Whether a broker without a working log declares its reliable stream at its start, so that it accepts its first
    /// reliable event while it is cut off. Its crash is then a gap even without such an event.
    pub declares_reliable: bool,
    /// The heartbeat interval of a leaf's uplink. If it exceeds half of [`Config::lease`], the
    /// leaf asks for leases of five intervals, and renews them just before every fourth heartbeat.
    pub keep_alive: Duration,
    /// The circumstances of this start.
    pub run: RunConfig,
    /// The brokers with which a leaf broker shares its MQTT client ids.
    pub client_ids: ClientIds,
    /// The broker's name in the roster.
    pub name: String,
    /// Makes a core broker with a log keep a copy of the durable events of all leaves.
    pub archive: Option<ArchiveConfig>,
    /// A monotonic clock that outlasts the process: its id, which is not 0, and its reading at time 0. With it, the
    /// filters of sets keep their ages across a restart.
    pub boot_clock: Option<(u64, Duration)>,
    /// Replaces the limit on the events that wait for the holders of stored sessions without being stored.
    pub passing_bytes: Option<usize>,
    /// The most bytes of events that the tombstones of retained messages may have.
    pub tombstone_bytes: Option<usize>,
    /// The most bytes of its latest durable events that a broker keeps in memory, so that readers need not wait for the
    /// log. Default: [`Config::stream_bytes`].
    pub durable_cache_bytes: Option<usize>,
    /// The estimated memory that the filters of other brokers may take.
    pub remote_filter_bytes: Option<usize>,
    /// The estimated memory that idempotency keys may take.
    pub key_bytes: Option<usize>,
    /// The memory that readers may hold ahead of their receivers, or `usize::MAX` if it is only counted. The driver
    /// must then answer each [`Token`](crate::output::Output::Token).
    pub reader_bytes: Option<usize>,
    /// The placement that the driver adds to this broker's link state.
    pub placement: Placement,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            leaf: false,
            measured: true,
            merging: MergingConfig::default(),
            starting: Duration::from_secs(2),
            grace: Duration::from_secs(60),
            publish_wait: Duration::from_secs(5),
            subscribe_wait: Duration::from_secs(10),
            unreachable: Duration::from_secs(4),
            park: Duration::from_secs(1),
            narrowing: Duration::from_secs(600),
            coalesce: Duration::from_millis(20),
            scope_pause: Duration::from_millis(50),
            gather: Duration::from_millis(2),
            resend: Duration::from_millis(500),
            resend_max: Duration::from_secs(5),
            path_wait: Duration::from_secs(2),
            lease: Duration::from_secs(2),
            lease_margin: Duration::from_secs(3),
            seen: Duration::from_secs(60),
            waiting_publications: 65_536,
            waiting_bytes: 64 << 20,
            stream_bytes: 64 << 20,
            stream_age: Duration::from_secs(600),
            kept_events: 65_536,
            kept_bytes: 16 << 20,
            names_per_client: 1 << 20,
            clients: 65_536,
            links: 1_024,
            leaves: 16_384,
            leaf_table: 65_536,
            brokers: 65_536,
            filters_per_broker: 4 << 20,
            limits: Limits::default(),
            retention: RetentionPolicy::default(),
            retention_size: None,
            history_age: None,
            retention_age: None,
            retained: RetainedConfig::default(),
            keep_unwanted_local: false,
            declares_reliable: false,
            keep_alive: Duration::ZERO,
            run: RunConfig::default(),
            client_ids: ClientIds::default(),
            name: String::new(),
            archive: None,
            boot_clock: None,
            passing_bytes: None,
            tombstone_bytes: None,
            durable_cache_bytes: None,
            remote_filter_bytes: None,
            key_bytes: None,
            reader_bytes: None,
            placement: Placement::default(),
        }
    }
}

/// The retention limits of a log with an archive. Health compares them with the archive's growth.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ArchiveConfig {
    /// The size limit, in bytes.
    pub retention_size: u64,
    /// The age limit.
    pub history_age: Duration,
}

/// The brokers among which an MQTT client id has one session and one connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ClientIds {
    /// All brokers. A client can resume its session anywhere.
    #[default]
    Network,
    /// This leaf broker and the leaves below it. Connecting never uses the uplink.
    Site,
}

/// The facts about a start that only the driver knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RunConfig {
    /// A random number that identifies the run.
    pub random: u64,
    /// Whether the wall clock is not set, or is behind an incarnation that the broker has had.
    pub is_clock_behind: bool,
    /// Whether the end of the log is known to be lost, as after a restore.
    pub is_restored: bool,
    /// Whether the wall clock was not set at the last stop or at this start, or has gone back in between.
    pub is_downtime_unknown: bool,
}

/// The treatment of unacknowledged events when the log reaches a retention limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RetentionPolicy {
    /// Delete them, count them, and report a gap to their consumers.
    #[default]
    Evict,
    /// Keep them. While the log exceeds its size limit, the broker refuses durable events.
    Refuse,
}

/// The settings of the map of retained messages. Tombstones count towards both limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RetainedConfig {
    /// The most topics. Default: 1,000,000.
    pub max_messages: usize,
    /// The most bytes of their events. Default: 256 MiB.
    pub max_bytes: usize,
    /// Whether a broker with a log keeps the map from its recovery on, before a client asks for it. Retention then
    /// waits until the map has the retained messages in that log. Default: false.
    pub is_kept_from_start: bool,
    /// Whether a leaf copies only the messages that its clients subscribe to or look up. With
    /// [`Config::keep_unwanted_local`], those that no client wants also leave it only every ten minutes. A core
    /// broker ignores this. Default: false.
    pub is_wanted_only: bool,
}

impl Default for RetainedConfig {
    fn default() -> RetainedConfig {
        RetainedConfig {
            max_messages: 1_000_000,
            max_bytes: 256 << 20,
            is_kept_from_start: false,
            is_wanted_only: false,
        }
    }
}
