//! How a session is connected, for whoever wants to follow it.

use crate::ClientError;
use enroute_filter::Limits;
use enroute_protocol::{BrokerId, Gap};

/// How a session is connected, and what it has lost; see [`Client::connection`](crate::Client::connection).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionStatus {
    pub(crate) state: ConnectionState,
    pub(crate) broker: Option<BrokerId>,
    pub(crate) broker_name: Option<String>,
    pub(crate) last_error: Option<ClientError>,
    pub(crate) interruptions: u64,
    pub(crate) lost: u64,
    pub(crate) unpublished: u64,
    pub(crate) gaps: u64,
    pub(crate) last_gap: Option<Gap>,
    /// Whether the broker understands extension commands.
    pub(crate) has_extensions: bool,
    /// The broker's limits on events.
    pub(crate) limits: Limits,
}

/// Whether a session has a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConnectionState {
    /// There is none just now. One is looked for.
    Connecting,
    /// There is one.
    Connected,
    /// The session is over.
    Closed,
}

impl ConnectionStatus {
    pub(crate) fn new(state: ConnectionState) -> ConnectionStatus {
        let (broker, last_error, last_gap) = (None, None, None);
        ConnectionStatus {
            state,
            broker,
            broker_name: None,
            last_error,
            interruptions: 0,
            lost: 0,
            unpublished: 0,
            gaps: 0,
            last_gap,
            has_extensions: false,
            limits: Limits::default(),
        }
    }

    /// Whether there is a connection, or will be one.
    pub fn state(&self) -> ConnectionState {
        self.state
    }

    /// Whether there is one now.
    pub fn is_connected(&self) -> bool {
        self.state == ConnectionState::Connected
    }

    /// The broker that the session is, or was last, connected to.
    pub fn broker(&self) -> Option<BrokerId> {
        self.broker
    }

    /// What people call that broker, if it has told a name.
    pub fn broker_name(&self) -> Option<&str> {
        self.broker_name.as_deref()
    }

    /// Why the last connection ended, or why there was none at the last try. It stays when there is a connection again.
    pub fn last_error(&self) -> Option<&ClientError> {
        self.last_error.as_ref()
    }

    /// How often the connection was lost and another one looked for.
    pub fn interruptions(&self) -> u64 {
        self.interruptions
    }

    /// Events that were dropped because this client takes them too slowly, as [`Client::lost`](crate::Client::lost) counts them.
    pub fn lost(&self) -> u64 {
        self.lost
    }

    /// How often reliable events could not be had any more that may have been for this client.
    pub fn gaps(&self) -> u64 {
        self.gaps
    }

    /// Which events they were the last time.
    pub fn last_gap(&self) -> Option<Gap> {
        self.last_gap
    }

    /// Publications that failed for want of a connection, or because too many waited for one.
    pub fn unpublished(&self) -> u64 {
        self.unpublished
    }
}
