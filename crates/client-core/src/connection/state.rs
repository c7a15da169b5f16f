//! The observable state of a session's connection.

use crate::ClientError;
use enroute_filter::Limits;
use enroute_types::{BrokerId, Gap};
use std::collections::BTreeMap;

/// The state of a session's connection, and its losses. See [`Client::connection`](crate::Client::connection).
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
    /// The number of those gaps that have an end, and so are final.
    pub(crate) bounded_gaps: u64,
    pub(crate) delays: BTreeMap<BrokerId, SourceDelay>,
    /// The broker's limits on events.
    pub(crate) limits: Limits,
}

/// A source that has been reported as unreachable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SourceDelay {
    /// The number of sessions that wait for it: this one, and those of redirected consumers.
    pub(crate) sessions: usize,
    /// The number of gaps before its last one.
    pub(crate) earlier_gaps: u64,
    /// Whether a later gap has reported the delayed events as lost, so that no notice follows.
    pub(crate) is_lost: bool,
}

/// Whether a session has a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConnectionState {
    /// The session is trying to connect.
    Connecting,
    /// The session is connected.
    Connected,
    /// The session has ended.
    Closed,
}

impl ConnectionStatus {
    pub(crate) fn new() -> ConnectionStatus {
        ConnectionStatus {
            state: ConnectionState::Connecting,
            broker: None,
            broker_name: None,
            last_error: None,
            interruptions: 0,
            lost: 0,
            unpublished: 0,
            gaps: 0,
            last_gap: None,
            bounded_gaps: 0,
            delays: BTreeMap::new(),
            limits: Limits::default(),
        }
    }

    /// The state of the connection.
    pub fn state(&self) -> ConnectionState {
        self.state
    }

    /// Whether the session is connected now.
    pub fn is_connected(&self) -> bool {
        self.state == ConnectionState::Connected
    }

    /// The current or most recent broker.
    pub fn broker(&self) -> Option<BrokerId> {
        self.broker
    }

    /// That broker's name, if it has one.
    pub fn broker_name(&self) -> Option<&str> {
        self.broker_name.as_deref()
    }

    /// The error of the last lost connection or failed attempt. A reconnect does not clear it.
    pub fn last_error(&self) -> Option<&ClientError> {
        self.last_error.as_ref()
    }

    /// The number of lost connections that the session has tried to restore.
    pub fn interruptions(&self) -> u64 {
        self.interruptions
    }

    /// The number of events that brokers dropped because this client reads too slowly.
    pub fn lost(&self) -> u64 {
        self.lost
    }

    /// The number of gaps so far. [`Client::next_gap`](crate::Client::next_gap) returns each of them.
    pub fn gaps(&self) -> u64 {
        self.gaps
    }

    /// The most recent gap.
    pub fn last_gap(&self) -> Option<Gap> {
        self.last_gap
    }

    /// The sources that a gap has reported as [unreachable](Gap::is_unreachable), and that are not
    /// [complete](crate::Client::source_complete) again.
    pub fn delayed_sources(&self) -> impl Iterator<Item = BrokerId> {
        self.delays.keys().copied()
    }

    /// The number of publications that failed because the session was disconnected and could not buffer them.
    pub fn unpublished(&self) -> u64 {
        self.unpublished
    }
}
