//! The MQTT clients of a broker's gateway.

use serde::{Deserialize, Serialize};

/// The state of a broker's MQTT server. The counts of traffic start with the broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct MqttStatus {
    /// Clients that are connected to this broker.
    pub connected: u64,
    /// The largest number of clients that have been connected at the same time.
    pub peak_connected: u64,
    /// Sessions that this broker stores for clients that are not connected to any broker.
    pub disconnected: u64,
    /// The subscriptions of the connected clients and of those sessions.
    pub subscriptions: u64,
    /// Messages that wait in the sessions which this broker stores.
    pub backlog: u64,
    /// Retained messages.
    pub retained: u64,
    /// Accepted CONNECT packets.
    pub connections_accepted: u64,
    /// CONNECT packets that were refused for their credentials or a limit.
    pub connections_refused: u64,
    /// PUBLISH packets from clients.
    pub messages_received: u64,
    /// PUBLISH packets to clients.
    pub messages_sent: u64,
    /// Messages that were dropped instead of being delivered to a client.
    pub messages_dropped: u64,
    /// The bytes of the payloads from clients.
    pub payload_bytes_received: u64,
    /// The bytes of the payloads to clients.
    pub payload_bytes_sent: u64,
    /// The bytes of all packets from clients.
    pub bytes_received: u64,
    /// The bytes of all packets to clients.
    pub bytes_sent: u64,
    /// The devices, those with the largest backlog first. The list is limited to 1,000.
    pub devices: Vec<DeviceInfo>,
    /// The number of devices that this list omits.
    pub devices_left_out: u64,
}

/// An MQTT client that is connected to a broker, or whose session the broker stores.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct DeviceInfo {
    /// The client id. One of more than 256 bytes is truncated, as are user names and topic filters.
    pub client_id: String,
    /// The user's name, or `None` for an anonymous client.
    pub user: Option<String>,
    /// The connection, if the client is connected to this broker.
    pub connection: Option<DeviceConnection>,
    /// The id of another broker to which the client is connected.
    pub connected_at: Option<String>,
    /// The time since the client disconnected, if it is not connected to any broker.
    pub disconnected_seconds: Option<u64>,
    /// Whether the session outlasts the connection.
    pub persistent: bool,
    /// The first 100 subscriptions.
    pub subscriptions: Vec<DeviceSubscription>,
    /// The number of all subscriptions.
    pub subscription_count: u64,
    /// Messages that the client has not acknowledged. Those that wait at another broker are listed there.
    pub backlog: u64,
    /// Messages that were dropped from the session's queue.
    pub dropped: u64,
}

/// The connection of an MQTT client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct DeviceConnection {
    /// The client's IP address and port.
    pub address: String,
    /// `mqtt`, `mqtts`, `ws` or `wss`.
    pub transport: String,
    /// `3.1`, `3.1.1` or `5`.
    pub version: String,
    /// The time since the client connected.
    pub seconds: u64,
    /// The keep-alive interval, or 0 if there is none.
    pub keep_alive_seconds: u16,
    /// Messages from the client.
    pub received: u64,
    /// Messages to the client.
    pub sent: u64,
    /// Messages that were sent and are not yet acknowledged.
    pub in_flight: u64,
}

/// A subscription of an MQTT client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct DeviceSubscription {
    /// The topic filter.
    pub topic: String,
    /// The granted QoS.
    pub qos: u8,
}

/// One page of devices, in the order of their client ids.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct DevicePage {
    /// The devices.
    pub devices: Vec<DeviceInfo>,
    /// The position at which the next page starts, or `None` after the last page.
    pub next: Option<String>,
}
