//! The state of each link and client, which its tasks share with the event loop and the status.

pub(crate) mod activity;
pub(crate) mod client;
pub(crate) mod compression;
pub(crate) mod connection;
pub(crate) mod link;
pub(crate) mod liveness;
pub(crate) mod ping;
