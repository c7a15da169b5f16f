//! The status of a broker, as `Client::status` returns it and as JSON on the wire.

use crate::status::report::counters_by_name;
use enroute_types::Status;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A snapshot of a broker's topology, clients, queues and counters.
///
/// [`StatusReport`](crate::StatusReport) adds the broker's health.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The software's name and version, followed by " on " and the broker's name.
    pub software: String,
    /// The listen addresses, each ending in the peer id.
    pub addresses: Vec<String>,
    /// The topology, subscriptions and counters.
    pub broker: Status,
    /// The queue and traffic of each link, sorted by link number.
    pub link_queues: Vec<LinkQueueStatus>,
    /// The software and name of current and former neighbours, by broker id.
    #[serde(default)]
    pub past_neighbours: BTreeMap<String, String>,
    /// The connected clients, sorted by client number.
    pub clients: Vec<ClientStatus>,
    /// The configured peers or uplinks, in configuration order.
    pub peers: Vec<PeerStatus>,
    /// The brokers that this one dials to rejoin the network after a restart.
    #[serde(default)]
    pub members: Vec<MemberStatus>,
    /// The most recently refused brokers and clients, oldest first.
    pub refused: Vec<RefusedStatus>,
    /// Routing records and control messages that were rejected as unsigned, forged or from outside the network.
    #[serde(default)]
    pub refused_records: u64,
    /// The number of access rules, and the requests that they have denied.
    #[serde(default)]
    pub access: AccessStatus,
    /// List entries that were omitted to keep the status within its size limit. The counts still include them.
    #[serde(default)]
    pub left_out: u64,
}

impl NodeStatus {
    /// Returns the broker-wide metrics by name, for export to a monitoring system.
    ///
    /// The fields of [`Counters`](enroute_types::Counters) and the `refused_*` values only grow. `dropped` counts
    /// the events dropped for clients and links that are still connected. The other values describe the current state.
    /// [`StatusReport::metrics`](crate::StatusReport::metrics) adds the health and further counters.
    ///
    /// ```no_run
    /// # async fn example(client: enroute_client_core::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// for (name, value) in client.status().await?.metrics() {
    ///     println!("enroute_{name} {value}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn metrics(&self) -> BTreeMap<String, u64> {
        let status = &self.broker;
        let durable = &status.durable;
        let mut metrics = counters_by_name(&status.counters);
        let (clients, links) = (self.clients.iter(), self.link_queues.iter());
        let waiting = clients.clone().map(|it| it.waiting).chain(links.clone().map(|it| it.events_waiting));
        let dropped = clients.map(|it| it.dropped).chain(links.map(|it| it.events_dropped));
        let now = [
            ("brokers", status.brokers.iter().filter(|broker| broker.reachable).count() as u64),
            ("links", status.links.len() as u64),
            ("clients", status.clients),
            ("subscriptions", status.subscriptions),
            ("waiting_publications", status.waiting_publications),
            ("parked_events", status.parked_events),
            ("waiting_events", waiting.sum()),
            ("dropped", dropped.sum()),
            ("durable_waiting", durable.subscriptions.iter().map(|subscription| subscription.waiting).sum()),
            ("durable_unstored_bytes", durable.unstored_bytes),
            ("unsigned_brokers", status.unsigned),
            ("refused_records", self.refused_records),
            ("durable_failed", u64::from(durable.failed.is_some())),
            ("refused_publications", self.access.refused_publications),
            ("refused_subscriptions", self.access.refused_subscriptions),
            ("refused_others", self.access.refused_others),
        ];
        metrics.extend(now.map(|(name, value)| (name.to_owned(), value)));
        metrics
    }
}

/// The number of access rules, and the requests that they have denied since the broker started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessStatus {
    /// The number of access rules. With none, every client has every right.
    pub rules: u64,
    /// Events that were denied.
    pub refused_publications: u64,
    /// Subscriptions that were denied, or ended by a change of the rules.
    pub refused_subscriptions: u64,
    /// Status and admin requests that were denied.
    pub refused_others: u64,
}

/// The queue and traffic of a link to another broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkQueueStatus {
    /// The link number, as in [`LinkStatus::link`](enroute_types::LinkStatus::link).
    pub link: u64,
    /// The neighbour's broker id, in hexadecimal.
    pub neighbour: String,
    /// Its peer id.
    pub peer_id: String,
    /// Name and version of its software.
    pub software: String,
    /// Whether this broker opened the connection.
    pub dialled: bool,
    /// The link's origin. An uplink is `configured` at the leaf and `accepted` at the parent.
    #[serde(default)]
    pub reason: LinkReason,
    /// Control messages sent.
    pub control_sent: u64,
    /// Bytes of control messages sent, including heartbeats.
    pub control_bytes_sent: u64,
    /// Control messages received.
    pub control_received: u64,
    /// Bytes of control messages received, including heartbeats.
    pub control_bytes_received: u64,
    /// Bytes of control messages waiting to be sent.
    pub control_bytes_waiting: u64,
    /// Events sent.
    pub events_sent: u64,
    /// Bytes of events sent, headers included.
    pub event_bytes_sent: u64,
    /// Events received.
    pub events_received: u64,
    /// Bytes of events received, headers included.
    pub event_bytes_received: u64,
    /// Events waiting to be sent.
    pub events_waiting: u64,
    /// Events dropped because the queue was full, or because they have more attributes than an old neighbour accepts.
    pub events_dropped: u64,
}

/// The origin of a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LinkReason {
    /// The neighbour opened the link.
    #[default]
    Accepted,
    /// The link leads to a configured peer.
    Configured,
    /// This broker chose the neighbour for its short round trip.
    Chosen,
    /// This broker chose the neighbour at random, because some long links keep routes across the network short.
    ChosenFar,
}

/// A broker that this one remembers across restarts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    /// Its peer id.
    pub peer_id: String,
    /// The addresses that it announced.
    pub addresses: Vec<String>,
    /// Whether there is a route to it.
    pub reachable: bool,
    /// The error of the last connection attempt, if one failed recently.
    pub last_error: Option<String>,
}

/// The queue and traffic of a connected client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientStatus {
    /// The client number, which is unique until the broker restarts.
    pub client: u64,
    /// Its peer id. Empty for a client in the broker's process, such as a gateway client.
    pub peer_id: String,
    /// Name and version of its software.
    pub software: String,
    /// The policy for a full queue: `drop_oldest`, `drop_newest`, `disconnect` or `push_back` (backpressure).
    pub slow_subscriber: String,
    /// Events written to its connection.
    pub delivered: u64,
    /// Events dropped because the queue was full.
    pub dropped: u64,
    /// Events in its queue.
    pub waiting: u64,
    /// Bytes of events in its queue.
    pub waiting_bytes: u64,
}

/// A configured peer or uplink.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStatus {
    /// The configured address.
    pub address: String,
    /// The peer id at that address, if known.
    pub peer_id: Option<String>,
    /// Whether there is a link to it, opened by either side.
    pub linked: bool,
    /// Whether the address leads to this broker itself. It is still dialled from time to time.
    pub oneself: bool,
    /// The reason why the last attempt failed or the last link ended.
    pub last_error: Option<String>,
}

/// A broker or client that was refused, or disconnected for sending invalid data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedStatus {
    /// Its peer id.
    pub peer_id: String,
    /// The reason.
    pub reason: String,
}
