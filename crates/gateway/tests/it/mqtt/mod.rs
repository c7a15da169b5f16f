//! Tests with MQTT clients.

pub(crate) mod client;
mod hostile;
mod messages;
mod rights;
mod sessions;
mod subscriptions;
mod transports;
