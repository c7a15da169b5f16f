//! A broker's identity, timeouts and limits.

use crate::BrokerId;
use bytes::Bytes;
use enroute_covering::MergingConfig;
use enroute_filter::Limits;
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

/// The timeouts and limits of the core. The defaults suit most networks. Tests and simulations reduce them.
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
        }
    }
}
