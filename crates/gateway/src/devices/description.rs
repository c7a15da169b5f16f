//! Describes the connected clients for the operator.

use super::{Devices, Entry};
use enroute_types::{DeviceConnection, DeviceInfo, DeviceSubscription, MqttStatus};
use std::sync::atomic::Ordering;

/// The most subscriptions that the description of one device lists.
const MAX_LISTED_SUBSCRIPTIONS: usize = 100;

/// Starts the description of a device.
pub(crate) fn describe<'a>(
    client_id: &str,
    user: Option<&str>,
    subscriptions: impl ExactSizeIterator<Item = (&'a str, u8)>,
) -> DeviceInfo {
    let mut device = DeviceInfo::default();
    (device.client_id, device.user) = (client_id.to_owned(), user.map(str::to_owned));
    device.subscription_count = subscriptions.len() as u64;
    for (topic, qos) in subscriptions.take(MAX_LISTED_SUBSCRIPTIONS) {
        let mut subscription = DeviceSubscription::default();
        (subscription.topic, subscription.qos) = (topic.to_owned(), qos);
        device.subscriptions.push(subscription);
    }
    device
}

impl Entry {
    fn describe(&self) -> DeviceInfo {
        let mut connection = DeviceConnection::default();
        (connection.address, connection.transport) = (self.peer.address.to_string(), self.peer.scheme.to_owned());
        connection.version = match self.version {
            3 => "3.1".to_owned(),
            4 => "3.1.1".to_owned(),
            other => other.to_string(),
        };
        (connection.seconds, connection.keep_alive_seconds) = (self.since.elapsed().as_secs(), self.keep_alive);
        (connection.received, connection.sent) = (self.received.get(), self.sent.get());
        connection.in_flight = self.in_flight.load(Ordering::Relaxed) as u64;
        let subscriptions = self.subscriptions.lock();
        let subscriptions = subscriptions.iter().map(|(topic, qos)| (topic.as_str(), *qos));
        let mut device = describe(&self.client_id, self.caller.name(), subscriptions);
        (device.persistent, device.backlog) = (self.is_persistent, connection.in_flight);
        device.connection = Some(connection);
        device
    }
}

impl Devices {
    /// Describes the clients that are connected now. The iterator does the work, so another thread can run it.
    pub(crate) fn describe_all(&self) -> impl Iterator<Item = DeviceInfo> + use<> {
        self.entries().into_iter().map(|entry| entry.describe())
    }

    /// Adds the figures that need no listing.
    pub(crate) fn add_counts(&self, status: &mut MqttStatus) {
        let (registry, counters) = (self.registry.lock(), &self.counters);
        (status.connected, status.peak_connected) = (registry.entries.len() as u64, registry.peak as u64);
        (status.connections_accepted, status.connections_refused) = (counters.accepted.get(), counters.refused.get());
        let (received, sent) = (&counters.received, &counters.sent);
        (status.messages_received, status.messages_sent) = (received.messages.get(), sent.messages.get());
        (status.bytes_received, status.bytes_sent) = (received.bytes.get(), sent.bytes.get());
        status.payload_bytes_received = received.payload_bytes.get();
        status.payload_bytes_sent = sent.payload_bytes.get();
        status.messages_dropped += counters.dropped.get();
    }
}
