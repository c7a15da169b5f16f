//! Keeps the commands of committed entries out of memory until they are applied.
//!
//! openraft reads all entries that it has to apply before it applies the first, and limits only how many it reads ahead.
//! After a restart, or behind a slow event log, that can be hundreds of megabytes. It therefore gets each command as a
//! placeholder, and the state machine reads the originals, one piece at a time.

use super::RaftLog;
use crate::machine::Command;
use crate::types::Entry;
use openraft::EntryPayload;
use std::io;

/// Replaces the command of an entry with [`Command::Unread`].
pub(super) fn without_command(mut entry: Entry) -> Entry {
    if let EntryPayload::Normal(command) = &mut entry.payload {
        *command = Command::Unread;
    }
    entry
}

/// Reads the originals of a sequence of entries.
pub(crate) struct Originals<'a> {
    log: &'a RaftLog,
    /// The rest of the last read.
    ahead: std::vec::IntoIter<Entry>,
}

impl RaftLog {
    pub(crate) fn originals(&self) -> Originals<'_> {
        Originals { log: self, ahead: Default::default() }
    }
}

impl Originals<'_> {
    /// Returns the entry with its command.
    pub(crate) async fn restore(&mut self, entry: Entry) -> io::Result<Entry> {
        let EntryPayload::Normal(Command::Unread) = entry.payload else { return Ok(entry) };
        // A read may include entries that are not committed yet, so the index alone does not identify an entry.
        let is_original = |read: &Entry| read.log_id == entry.log_id;
        if let Some(original) = self.ahead.find(is_original) {
            return Ok(original);
        }
        self.ahead = self.log.read(entry.log_id.index..u64::MAX).await?.into_iter();
        let missing = || io::Error::other(format!("the Raft log lacks the committed entry {}", entry.log_id));
        self.ahead.find(is_original).ok_or_else(missing)
    }
}
