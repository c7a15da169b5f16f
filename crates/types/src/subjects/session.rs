//! Stored sessions: state and one ordered queue under a name that is unique in the network. The MQTT gateway keeps
//! each client's session in one.
//!
//! A session lives at its **home**, the broker where it was created. A client at any broker opens it and becomes its
//! **holder**. The client chooses a **handle**, a number that identifies the open session on its connection.

use crate::{BrokerId, Refusal};
use bytes::Bytes;
use enroute_filter::{Event, Filter};
use serde::{Deserialize, Deserializer, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// An operation on the session with a handle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[non_exhaustive]
pub enum SessionCommand {
    /// Claims a name in the whole network. The reply is [`Reply::Session`](crate::Reply::Session).
    Open {
        /// The session.
        name: Arc<str>,
        /// The options.
        options: OpenSession,
        /// The client's wall clock in milliseconds since 1970. It orders claims that a partition has separated.
        clock_ms: u64,
    },
    /// Changes the session. The reply is `Stored`.
    Update(SessionChange),
    /// Changes the session and gives it up. The reply is `Stored`.
    Release(SessionChange),
    /// Publishes the change's event and deletes the session. The reply is `Stored`.
    Delete(SessionChange),
    /// Reports that the application has taken this many more deliveries. The reply is `Stored`.
    Credit(u32),
}

impl SessionCommand {
    /// The deliveries that a broker sends ahead of the client's credit. It also stops at [`Self::WINDOW_BYTES`].
    pub const WINDOW: u32 = 256;
    /// As [`Self::WINDOW`], for each holder of a shared session. A busy holder should not hoard events.
    pub const SHARED_WINDOW: u32 = 8;
    /// The bytes of events that a broker sends ahead of the client's credit.
    pub const WINDOW_BYTES: usize = 1 << 20;

    /// The change in the command, if it has one.
    pub fn change_mut(&mut self) -> Option<&mut SessionChange> {
        match self {
            SessionCommand::Open { options, .. } => Some(&mut options.change),
            SessionCommand::Update(change) | SessionCommand::Release(change) | SessionCommand::Delete(change) => {
                Some(change)
            }
            SessionCommand::Credit(_) => None,
        }
    }
}

/// The options for opening a session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct OpenSession {
    /// The treatment of an existing session.
    pub mode: OpenMode,
    /// Whether to start a new session if the home of the existing one is unreachable. The old session ends when its
    /// home returns. Otherwise the broker waits for 10 s and then refuses.
    pub fresh_if_unreachable: bool,
    /// A change that is applied together with the opening. It cannot publish or adopt.
    pub change: SessionChange,
}

/// The treatment of an existing session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum OpenMode {
    /// Takes a persistent session from its holder, or else creates a session.
    #[default]
    Resume,
    /// Ends any existing session and creates one.
    Clean,
    /// As `Resume`, but joins the other holders. Each event goes to one of them.
    Shared,
    /// Opens a session at its home if it has no holder and no later claim exists. Nothing is delivered, and the
    /// session's idle time keeps running.
    Maintain,
    /// Opens or creates the session at this broker if it has no holder, without asking the network. A session that is
    /// created loses against any other of its name, which inherits its subscriptions and its queue. Nothing is delivered.
    Import,
}

/// An atomic change of a session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct SessionChange {
    /// The entries to add or replace, by key.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub put: Vec<(Arc<str>, SessionEntry)>,
    /// The keys to remove, before `put` is applied.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub remove: Vec<Arc<str>>,
    /// The sequence numbers of the events to remove from the queue.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ack: Vec<u64>,
    /// An event to publish durably at the session's home. It travels in a frame of its own.
    #[serde(skip)]
    pub publish: Option<Event>,
    /// Whether the session can be resumed. A new session cannot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub is_persistent: Option<bool>,
    /// Sets or clears the time without a holder after which the session is reported as due. The deletion of an expired
    /// session sets it only if an operator's limit has chosen that time, and not the client.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    pub alarm: Option<Option<Duration>>,
    /// The most events in the queue. Further ones are dropped and counted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_queued: Option<u32>,
    /// In a release, the highest sequence number that the holder has passed on. Later events are not marked as
    /// redeliveries.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sent: Option<u64>,
    /// Durable subscriptions at the home whose backlogs move into the queue. They are deleted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub adopt: Vec<Arc<str>>,
    /// The most subscriptions that the session may have after `put`. The broker lowers it to the access rule's limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_subscriptions: Option<u64>,
}

/// Keeps a `null` apart from an absent field.
fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Option<Duration>>, D::Error> {
    Option::deserialize(from).map(Some)
}

/// A part of a session's state, which may be a subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct SessionEntry {
    /// Data that the broker does not read.
    pub value: Bytes,
    /// The events to deliver.
    pub filter: Option<Filter>,
    /// Whether matching events are stored until they are acknowledged, if they are durable or have the attribute
    /// `mqtt.qos`. Other matching events are delivered only while the session has a holder.
    pub is_queued: bool,
}

impl SessionEntry {
    /// An entry without a filter.
    pub fn value(value: impl Into<Bytes>) -> SessionEntry {
        SessionEntry { value: value.into(), filter: None, is_queued: false }
    }

    /// An entry with a filter.
    pub fn subscription(value: impl Into<Bytes>, filter: Filter, is_queued: bool) -> SessionEntry {
        SessionEntry { value: value.into(), filter: Some(filter), is_queued }
    }
}

/// A session as it was when it was opened.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct SessionState {
    /// Whether an existing session was opened.
    pub is_present: bool,
    /// The values before the opening's change. For a new session, those of the session that it has ended, if any.
    pub entries: Vec<(Arc<str>, Bytes)>,
    /// The time for which it had no holder, including its home's downtime.
    pub idle: Duration,
    /// The broker that stores it.
    pub home: BrokerId,
    /// The number of events in its queue.
    pub backlog: u64,
    /// The number of events that limits or retention have ever taken from it.
    pub lost: u64,
}

impl Default for SessionState {
    fn default() -> SessionState {
        let (entries, idle) = Default::default();
        SessionState { is_present: false, entries, idle, home: BrokerId(0), backlog: 0, lost: 0 }
    }
}

/// A session in a listing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct SessionInfo {
    /// Its name.
    pub name: Arc<str>,
    /// Whether it can be resumed.
    pub is_persistent: bool,
    /// The broker of one of its holders.
    pub holder: Option<BrokerId>,
    /// The time for which it has had no holder.
    pub idle: Duration,
    /// The number of events in its queue.
    pub backlog: u64,
    /// The number of events that limits or retention have ever taken from it.
    pub lost: u64,
    /// Its values. One of more than 1 KiB is shown as empty.
    pub entries: Vec<(Arc<str>, Bytes)>,
}

/// One page of the sessions whose home is a broker, in name order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct SessionPage {
    /// The sessions.
    pub sessions: Vec<SessionInfo>,
    /// The name after which the next page starts, or `None` if this is the last.
    pub next: Option<Arc<str>>,
}

/// A message about sessions that the broker sends unasked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SessionNotice {
    /// Another client claims the session, and waits briefly for its release.
    TakenOver {
        /// The session.
        handle: u64,
        /// Whether the claim ends the session instead of resuming it.
        is_clean: bool,
    },
    /// The client no longer holds the session.
    Ended {
        /// The session.
        handle: u64,
        /// The cause.
        reason: Refusal,
    },
    /// The alarms of these sessions have expired. See [`Command::WatchSessions`](crate::Command::WatchSessions).
    Due(Vec<Arc<str>>),
}

/// The flags of a session's delivery.
///
/// Such a delivery is a durable delivery without subscription names. Its position has the handle as the incarnation and
/// the sequence number, or 0 for an event that is not stored, as the number. These flags replace its delivery attempts.
pub mod session_delivery {
    /// A holder may have received the event before.
    pub const REDELIVERY: u8 = 1;
    /// The client's access rule forbids the event, which has been replaced by an empty one.
    pub const WITHHELD: u8 = 2;
}
