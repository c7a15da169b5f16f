//! Tests with MQTT clients.

pub(crate) mod client;
mod documents;
mod fan_out;
mod hostile;
mod local;
mod memory;
mod messages;
mod recovery;
mod rights;
mod sessions;
mod slow_clients;
mod subscriptions;
mod transports;
