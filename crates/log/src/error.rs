//! What can go wrong, and what to do.

use crate::Position;
use std::io;
use std::path::PathBuf;

/// Why a log does not open, store or read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Another process has the log open, or this one has it twice.
    #[error("the log {} is in use by another process; stop that process first", .dir.display())]
    InUse {
        /// The log's directory.
        dir: PathBuf,
    },
    /// A newer program wrote this log.
    #[error("{} has format {version}, but this release reads formats up to {known}; use a newer release", .file.display())]
    NewerFormat {
        /// The segment.
        file: PathBuf,
        /// Its format.
        version: u32,
        /// The newest format that this program reads.
        known: u32,
    },
    /// The disk has lost or changed what it had stored. Nothing was changed.
    #[error("{} is damaged at byte {offset}: {}", .file.display(), .cure)]
    Damaged {
        /// The segment.
        file: PathBuf,
        /// Where in it.
        offset: u64,
        /// What to do.
        cure: String,
    },
    /// Some entries cannot be read any more. Reading goes on behind them.
    #[error("{} is damaged at byte {offset}: entries up to {}.{} are lost", .file.display(), .upto.life, .upto.number)]
    Unreadable {
        /// The segment.
        file: PathBuf,
        /// Where in it.
        offset: u64,
        /// To read on, ask for what is behind this position.
        upto: Position,
    },
    /// There is no room. Nothing is lost: the same call succeeds when there is.
    #[error("the disk that holds {} is full; writing resumes when there is free space", .dir.display())]
    Full {
        /// The log's directory.
        dir: PathBuf,
    },
    /// Storing failed, and the log takes nothing more until it is opened anew.
    #[error("a write failed, and the log accepts no more until the broker is restarted: {reason}")]
    Failed {
        /// What the system said.
        reason: String,
    },
    /// A file or directory cannot be used.
    #[error("cannot {action} {}: {source}", .path.display())]
    Io {
        /// What was tried.
        action: &'static str,
        /// With which file or directory.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// Positions must ascend.
    #[error("an entry at {}.{} cannot follow the entry at {}.{}, because positions must ascend", .position.life, .position.number, .last.life, .last.number)]
    NotAscending {
        /// The position of the refused entry.
        position: Position,
        /// The newest position before it.
        last: Position,
    },
    /// An entry or a checkpoint is too long.
    #[error("an entry or checkpoint of {bytes} bytes exceeds the limit of {} bytes", crate::format::MAX_ENTRY_BYTES)]
    TooLong {
        /// How long it is.
        bytes: usize,
    },
    /// A segment cannot begin while entries wait for a commit, since the checkpoint would or would not count them.
    #[error("a segment cannot begin while entries are uncommitted")]
    NotCommitted,
}

impl Error {
    /// For `map_err`: an [`Error::Io`] that says what was tried.
    pub(crate) fn io(action: &'static str, path: &std::path::Path) -> impl FnOnce(io::Error) -> Error {
        let path = path.to_owned();
        move |source| Error::Io { action, path, source }
    }
}
