//! The use of a broker's log. Bookkeeping alone reserves no space, and needs no writable disk.

use super::{Recovery, from_log};
use crate::platform::is_writable;
use enroute_broker::{LOG_FORMAT, LogEntry, Recovered};
use enroute_log::{Error, LogFiles};
use enroute_types::Position;
use std::io::ErrorKind;
use std::path::Path;

/// The core begins a log of this format only for the data of clients.
const FORMAT_WITHOUT_BOOKKEEPING: u32 = 1;

#[derive(Debug)]
pub(super) enum Usage {
    /// The log has data of clients.
    Data,
    /// The log has only bookkeeping, or does not exist yet.
    Bookkeeping,
    /// There is no log, and the disk was read-only at the start.
    ReadOnly,
    /// A log of bookkeeping could not be opened for writing. The core has not read it, so this run must not extend it.
    Skipped { newest: Position, cause: Error },
}

impl Usage {
    pub(super) fn of(recovered: &Recovery) -> Usage {
        if recovered.is_bookkeeping() { Usage::Bookkeeping } else { Usage::Data }
    }

    /// The usage of a data directory without a log.
    pub(super) fn without_log(data_dir: &Path) -> Usage {
        if is_writable(data_dir) { Usage::Bookkeeping } else { Usage::ReadOnly }
    }

    /// Skips a log that has failed to open, if it is read-only and has only bookkeeping.
    pub(super) fn skip(files: &LogFiles, cause: Error) -> Result<Usage, Error> {
        let is_read_only = matches!(&cause, Error::Io { source, .. } if is_denied(source.kind()));
        let Some((found, newest)) = is_read_only.then(|| files.inspect().ok()).flatten() else { return Err(cause) };
        for entry in found.after_checkpoint {
            if !LogEntry::is_bookkeeping(&entry?.bytes) {
                return Err(cause);
            }
        }
        let recovered = Recovered { checkpoint: found.checkpoint.into(), ..Recovered::default() };
        if !recovered.is_bookkeeping() {
            return Err(cause);
        }
        tracing::warn!(%cause, "the log is read-only and has no events or subscriptions, so the broker runs without it");
        Ok(Usage::Skipped { newest: from_log(newest), cause })
    }

    /// The format that is reported to the core while no log is open.
    pub(super) fn initial_format(&self) -> u32 {
        match self {
            Usage::Data | Usage::Bookkeeping => LOG_FORMAT,
            Usage::ReadOnly | Usage::Skipped { .. } => FORMAT_WITHOUT_BOOKKEEPING,
        }
    }
}

fn is_denied(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::ReadOnlyFilesystem | ErrorKind::PermissionDenied)
}
