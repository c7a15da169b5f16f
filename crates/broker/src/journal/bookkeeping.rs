//! Tells the broker's own bookkeeping, such as the roster and its runs, from the data that clients have asked it to store.
//!
//! A broker works without its bookkeeping, so a driver need not reserve space for it or insist on writing it.

use super::entry::{LogRecord, read_entry};
use super::ledger::Ledger;
use super::retained::RetainedRecord;
use crate::envelope::PositionKind;
use crate::{LogEntry, Recovered};
use bytes::Bytes;

impl LogEntry {
    /// Whether these are the bytes of an entry without data of clients.
    pub fn is_bookkeeping(bytes: &Bytes) -> bool {
        let (Some((record, None)) | Some((record @ LogRecord::Cursors(_), _))) = read_entry(bytes) else {
            return false;
        };
        matches!(
            record,
            LogRecord::Started { .. }
                | LogRecord::Run(_)
                | LogRecord::Roster(_)
                | LogRecord::ReliableEvents { .. }
                | LogRecord::Cursors(_)
                | LogRecord::Trail { .. }
                | LogRecord::UnknownAges(_)
                | LogRecord::SourceSeen { .. }
                | LogRecord::HomeSeen { .. }
                | LogRecord::RemoteHome(_)
                | LogRecord::Evicted { .. }
                | LogRecord::Retained(RetainedRecord::Synced { .. } | RetainedRecord::Read(_))
        )
    }
}

impl Recovered {
    /// Whether the log has no data of clients.
    pub fn is_bookkeeping(&self) -> bool {
        self.entries.iter().all(|entry| LogEntry::is_bookkeeping(&entry.bytes))
            && Ledger::from_checkpoint(&self.checkpoint).is_some_and(|ledger| ledger.is_bookkeeping())
    }
}

impl Ledger {
    pub(super) fn is_bookkeeping(&self) -> bool {
        !self.publishes
            && self.subscriptions.is_empty()
            && self.sessions.is_empty()
            && self.retained.head().is_unset()
            && self.archive.heads.is_empty()
    }
}
