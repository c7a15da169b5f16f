//! The options of a session.

use crate::{ProgressCounter, ReplicaAddresses};
use enroute_wire::SlowSubscriber;
use std::time::Duration;

/// The options of a session.
#[derive(Clone, Debug)]
pub struct Options {
    /// The broker's policy when this client reads too slowly. `None` selects the broker's default.
    pub slow_subscriber: Option<SlowSubscriber>,
    /// Whether to reconnect after a lost connection and restore subscriptions and advertisements. Default: false.
    pub reconnect: bool,
    /// The most events that the session buffers for the application. Default: 4,096.
    pub delivery_window: usize,
    /// The name and version of the software, as reported to the broker.
    pub software: String,
}

impl Default for Options {
    fn default() -> Options {
        let software = concat!("enroute-client ", env!("CARGO_PKG_VERSION")).to_owned();
        Options { slow_subscriber: None, reconnect: false, delivery_window: 4_096, software }
    }
}

/// Further options of a session. Unlike [`Options`], this struct can gain fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Settings {
    /// Whether the session starts without a connection and keeps retrying. Implies reconnecting. Default: false.
    pub offline: bool,
    /// The most publications that are buffered while disconnected. Default: 0, so they fail.
    pub waiting_publications: usize,
    /// The invitation that identifies this client's team to the broker. Default: none.
    pub invitation: Option<String>,
    /// The file from which the invitation was taken by default, which a refusal names. Only this project's client sets
    /// it, and it may change.
    #[doc(hidden)]
    pub invitation_file: Option<&'static str>,
    /// The heartbeat interval of both directions, which is limited to [`KEEP_ALIVE_RANGE`](crate::KEEP_ALIVE_RANGE).
    /// Default: 5 s, or 1 s if the session reconnects to a replicated broker.
    pub keep_alive: Option<Duration>,
    /// The progress of the current connection, which counts like a heartbeat. Default: none.
    pub progress: Option<ProgressCounter>,
    /// Where the session stores the addresses of its broker's replicas, for its connector. Default: nowhere.
    pub replicas: Option<ReplicaAddresses>,
}
