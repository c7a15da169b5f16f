//! The replicated state machine.

use serde::{Deserialize, Serialize};

/// The payload of a Raft entry.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Command;

impl std::fmt::Display for Command {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("command")
    }
}

/// The result of applying a [`Command`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Outcome;

/// Applies entries to a stopped replica's files.
pub(crate) fn replay(
    _: &crate::store::StateFiles,
    mut entries: impl Iterator<Item = Result<crate::types::Entry, crate::Error>>,
) -> Result<(), crate::Error> {
    entries.try_for_each(|entry| entry.map(drop))
}
