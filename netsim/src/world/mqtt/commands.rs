//! The commands for stored sessions, as the real gateway forms them.

use enroute_filter::Filter;
use enroute_types::{Command, OpenMode, OpenSession, SessionChange, SessionCommand, SessionEntry};
use std::time::Duration;

/// A command for the only session of a connection.
pub(crate) fn in_session(command: SessionCommand) -> Command {
    Command::Session { handle: 1, command: Box::new(command) }
}

/// Claims a session. `clock` is the gateway's wall clock.
pub(crate) fn open(name: &str, mode: OpenMode, change: SessionChange, clock: Duration) -> SessionCommand {
    let mut options = OpenSession::default();
    (options.mode, options.change) = (mode, change);
    options.change.is_persistent = (mode != OpenMode::Maintain).then_some(mode != OpenMode::Clean);
    SessionCommand::Open { name: name.into(), options, clock_ms: clock.as_millis() as u64 }
}

/// Adds a subscription whose messages are queued.
pub(crate) fn subscribe(key: &str, filter: Filter) -> SessionCommand {
    let mut change = SessionChange::default();
    change.put.push((key.into(), SessionEntry::subscription("", filter, true)));
    SessionCommand::Update(change)
}

pub(crate) fn acknowledge(sequences: Vec<u64>) -> SessionCommand {
    let mut change = SessionChange::default();
    change.ack = sequences;
    SessionCommand::Update(change)
}
