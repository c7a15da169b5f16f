//! The kinds of readers in a scenario.

use serde::{Deserialize, Serialize};

/// The way in which a [reader](crate::Step::StartReader) receives events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum ReaderKind {
    /// The only consumer of a durable subscription.
    Durable,
    /// A stored table, which saves its rows before it acknowledges their events.
    Table,
    /// A replay with a resume token.
    Replay,
    /// A replay with the shorter token of server-sent events.
    Browser,
    /// A subscription that is not stored.
    Plain,
    /// A QoS 1 subscription of a clean MQTT session.
    CleanSession,
}

impl ReaderKind {
    /// Whether the broker stores its position.
    pub(crate) fn is_stored(self) -> bool {
        matches!(self, ReaderKind::Durable | ReaderKind::Table)
    }

    /// Whether it continues where its last connection has ended.
    pub(crate) fn has_position(self) -> bool {
        !matches!(self, ReaderKind::Plain | ReaderKind::CleanSession)
    }

    /// Its name in violations.
    pub(crate) fn noun(self) -> &'static str {
        match self {
            ReaderKind::Durable => "consumer",
            ReaderKind::Table => "table",
            ReaderKind::Replay => "replay",
            ReaderKind::Browser => "browser",
            ReaderKind::Plain => "subscriber",
            ReaderKind::CleanSession => "session",
        }
    }
}
