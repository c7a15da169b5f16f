//! The state of MQTT that brokers share: the places of stored [`sessions`], and the map of [`retained`] messages.
//!
//! The stored parts of both are in [`journal`](crate::journal) and [`durable`](crate::durable), because they share the
//! order and the checkpoint of the log. The MQTT protocol itself is in the gateway.

pub(crate) mod retained;
pub(crate) mod sessions;
