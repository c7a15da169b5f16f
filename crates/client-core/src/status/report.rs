//! The complete status of a broker: the released [`NodeStatus`] and the members that were added beside it.

use crate::status::health::Health;
use crate::{Client, ClientError, ClientStatus, NodeStatus, ReplicaSetStatus, Resources};
use enroute_filter::Event;
use enroute_types::software::Software;
use enroute_types::{MqttStatus, StatusExt};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Everything that a broker reports about itself, including its health.
///
/// It serializes to the object that `enroute status --json` prints. That object has the fields of [`NodeStatus`] at its
/// top level.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct StatusReport {
    /// The topology, clients, queues and counters.
    #[serde(flatten)]
    pub status: NodeStatus,
    /// Whether the broker is healthy, and its problems if it is not.
    pub health: Health,
    /// Further counters and the state of the durable subscriptions. Every broker reports them.
    pub extension: Option<StatusExt>,
    /// The events dropped from full queues.
    pub dropped: DroppedEvents,
    /// The round trip and the rates of each link, by [`LinkQueueStatus::link`](crate::LinkQueueStatus::link).
    pub link_traffic: BTreeMap<u64, LinkTraffic>,
    /// The network addresses of remote clients, by [`ClientStatus::client`].
    pub client_addresses: BTreeMap<u64, String>,
    /// The display names of the clients, by [`ClientStatus::client`].
    pub client_names: BTreeMap<u64, String>,
    /// The MQTT server and its clients, or `None` if the broker does not serve MQTT.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mqtt: Option<MqttStatus>,
    /// The compression of each link, by [`LinkQueueStatus::link`](crate::LinkQueueStatus::link).
    pub link_compression: BTreeMap<u64, LinkCompression>,
    /// The CPU time, memory and disk space. Every broker reports them.
    pub resources: Option<Resources>,
    /// The roles and the lag of the replicas, or `None` if the broker is not replicated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicas: Option<ReplicaSetStatus>,
    /// A line for people, if the broker has fewer than `min_links` links because it cannot dial the others. It does not
    /// affect the health.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dial_warning: Option<String>,
}

/// The compression of a link between brokers. The byte counts cover only the events that were compressed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct LinkCompression {
    /// The mode that the two brokers have negotiated: `auto`, `on` or `off`.
    pub mode: String,
    /// Whether this broker would compress a burst of events now.
    pub active: bool,
    /// Bytes of events sent, before compression.
    pub sent_bytes: u64,
    /// The same events, after compression.
    pub sent_compressed_bytes: u64,
    /// Bytes of events received, after decompression.
    pub received_bytes: u64,
    /// The same events, before decompression.
    pub received_compressed_bytes: u64,
}

/// Events dropped from full queues since the broker started, including those of connections that have closed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct DroppedEvents {
    /// Events dropped for slow clients.
    pub clients: u64,
    /// Events dropped for slow links.
    pub links: u64,
}

/// The measurements of a link between brokers. Bytes include encryption but not TCP/IP headers. Over QUIC they are those
/// of the messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct LinkTraffic {
    /// The last round trip in microseconds, including any wait behind data in transit.
    pub round_trip_us: Option<u64>,
    /// The heartbeat interval that the two brokers have agreed on, in milliseconds.
    pub keep_alive_ms: u64,
    /// The bytes that the connection has sent.
    pub sent_bytes: u64,
    /// The bytes that the connection has received.
    pub received_bytes: u64,
    /// The sending rate, averaged over five seconds.
    pub sent_bytes_per_second: u64,
    /// The receiving rate, averaged over five seconds.
    pub received_bytes_per_second: u64,
    /// The time for which the link's event queue has not been empty.
    pub saturated_seconds: u64,
    /// Whether that queue has grown within five seconds.
    pub is_backlog_growing: bool,
}

/// The members of the status JSON that [`NodeStatus`] does not have.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Additions {
    health: Health,
    extension: Option<StatusExt>,
    dropped: DroppedEvents,
    link_traffic: BTreeMap<u64, LinkTraffic>,
    client_addresses: BTreeMap<u64, String>,
    mqtt: Option<MqttStatus>,
    link_compression: BTreeMap<u64, LinkCompression>,
    resources: Option<Resources>,
    replicas: Option<ReplicaSetStatus>,
    dial_warning: Option<String>,
}

impl StatusReport {
    /// Parses the result of [`Client::status_json`].
    ///
    /// # Errors
    /// [`ClientError::Protocol`] if the text is not a broker's status.
    pub fn from_json(json: &str) -> Result<StatusReport, ClientError> {
        let status: NodeStatus = serde_json::from_str(json).map_err(ClientError::protocol)?;
        let additions: Additions = serde_json::from_str(json).map_err(ClientError::protocol)?;
        Ok(StatusReport {
            health: additions.health,
            extension: additions.extension,
            dropped: additions.dropped,
            client_addresses: additions.client_addresses,
            link_compression: additions.link_compression,
            link_traffic: additions.link_traffic,
            mqtt: additions.mqtt,
            resources: additions.resources,
            replicas: additions.replicas,
            dial_warning: additions.dial_warning,
            ..StatusReport::from(status)
        })
    }

    /// Returns the broker-wide metrics by name: those of [`NodeStatus::metrics`], the extension's counters,
    /// `dropped_for_clients`, `dropped_for_links`, `durable_subscriptions`, `delayed_sources`, `scanned_filters`,
    /// `widened_filters`, `unmerged_filters`, `remote_filter_bytes`, `summarised_brokers`, and `healthy`, which is 1 or 0.
    pub fn metrics(&self) -> BTreeMap<String, u64> {
        let mut metrics = self.status.metrics();
        metrics.insert("healthy".into(), self.health.is_healthy().into());
        metrics.insert("dropped_for_clients".into(), self.dropped.clients);
        metrics.insert("dropped_for_links".into(), self.dropped.links);
        if let Some(extension) = &self.extension {
            metrics.extend(counters_by_name(&extension.counters));
            metrics.insert("durable_subscriptions".into(), extension.durable_subscriptions);
            metrics.insert("delayed_sources".into(), extension.delayed_sources);
            metrics.insert("scanned_filters".into(), extension.scanned_filters);
            metrics.insert("widened_filters".into(), extension.widened_filters);
            metrics.insert("unmerged_filters".into(), extension.unmerged_filters);
            metrics.insert("remote_filter_bytes".into(), extension.remote_filter_bytes);
            metrics.insert("summarised_brokers".into(), extension.summarised_brokers);
            // `NodeStatus` lists at most 1,000 subscriptions, so its sum can be too small.
            metrics.insert("durable_waiting".into(), extension.durable_waiting + extension.sessions_waiting);
        }
        metrics
    }
}

impl From<NodeStatus> for StatusReport {
    /// Wraps a status and names its clients. The other fields have their defaults.
    fn from(status: NodeStatus) -> StatusReport {
        let mut client_names = BTreeMap::new();
        for client in &status.clients {
            client_names.insert(client.client, client.name().to_owned());
        }
        StatusReport { status, client_names, ..StatusReport::default() }
    }
}

impl ClientStatus {
    /// Returns the client's display name.
    ///
    /// A client whose software is `enroute 0.2.0 as billing` is named `billing`. Any other client is named by its
    /// software, which for gateway clients includes the user and the MQTT client id.
    pub fn name(&self) -> &str {
        Software::parse_client(&self.software).name.unwrap_or(&self.software)
    }
}

impl Client {
    /// Returns the broker's status and health.
    ///
    /// ```no_run
    /// # async fn example(client: enroute_client_core::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// for problem in client.status_report().await?.health.problems {
    ///     eprintln!("{}: {} ({})", problem.kind, problem.cause, problem.remedy);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Client::status`].
    pub async fn status_report(&self) -> Result<StatusReport, ClientError> {
        StatusReport::from_json(&self.status_json().await?)
    }
}

/// Returns the fields of a struct of counters.
pub(crate) fn counters_by_name(counters: &impl Serialize) -> BTreeMap<String, u64> {
    let event = Event::from_serialize(counters).ok();
    let fields = event.iter().flat_map(Event::attributes);
    fields.filter_map(|(name, value)| Some((name.to_owned(), value.as_i64()?.try_into().ok()?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_types::Problem;

    fn client(client: u64, software: &str) -> ClientStatus {
        ClientStatus { client, software: software.into(), ..ClientStatus::default() }
    }

    #[test]
    fn a_report_is_read_as_a_whole_and_as_a_status() {
        let clients = vec![client(7, "enroute 0.2.0 as billing"), client(8, "mqtt5 this as that")];
        let mut report = StatusReport::from(NodeStatus { clients, ..NodeStatus::default() });
        report.health = Health::new(vec![Problem::new("from_a_later_release", "a cause", "a remedy")]);
        report.extension = Some(StatusExt::default());
        report.dropped.links = 3;
        report.replicas = Some(ReplicaSetStatus { leader: Some("a:7441".into()), ..ReplicaSetStatus::default() });
        report.resources = Some(Resources { memory_bytes: Some(1 << 20), ..Resources::default() });
        report.client_addresses.insert(7, "192.0.2.1:4000".into());
        assert_eq!(report.client_names.values().collect::<Vec<_>>(), ["billing", "mqtt5 this as that"]);

        let json = serde_json::to_string(&report).unwrap();
        assert!(json.contains(r#""health":{"state":"degraded","problems":[{"kind":"#), "{json}");
        assert_eq!(StatusReport::from_json(&json).unwrap(), report);
        assert_eq!(serde_json::from_str::<NodeStatus>(&json).unwrap(), report.status);
    }
}
