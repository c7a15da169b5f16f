//! The errors of the log.

use crate::Position;
use std::io;
use std::path::PathBuf;

/// An error in opening, writing or reading a log.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The log is already open, in this or another process.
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
    /// Stored data was lost or corrupted. The log has not been changed.
    #[error("{} is damaged at byte {offset}: {}", .file.display(), .cure)]
    Damaged {
        /// The segment.
        file: PathBuf,
        /// The offset of the damage in the file.
        offset: u64,
        /// A description of the damage, with a hint where there is one.
        cure: String,
    },
    /// Some entries are unreadable. Reading can resume after them.
    #[error("{} is damaged at byte {offset}: entries up to {}.{} are lost", .file.display(), .upto.life, .upto.number)]
    Unreadable {
        /// The segment.
        file: PathBuf,
        /// The offset of the damage in the file.
        offset: u64,
        /// The position after which to resume.
        upto: Position,
    },
    /// The disk is full. Nothing is lost, and the same call succeeds when there is space.
    #[error("the disk that holds {} is full; writing resumes when there is free space", .dir.display())]
    Full {
        /// The log's directory.
        dir: PathBuf,
    },
    /// A write or a sync has failed. The log rejects all writes until it is reopened.
    #[error("a write failed, and the log accepts no more until the broker is restarted: {reason}")]
    Failed {
        /// The error of the operating system.
        reason: String,
    },
    /// A file or directory cannot be used.
    #[error("cannot {action} {}: {source}", .path.display())]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error of the operating system.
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
        /// Its length.
        bytes: usize,
    },
    /// A segment cannot begin while entries are uncommitted, because it would be unclear whether its checkpoint
    /// includes them.
    #[error("a segment cannot begin while entries are uncommitted")]
    NotCommitted,
}

impl Error {
    /// Returns a function for `map_err` that builds an [`Error::Io`].
    pub(crate) fn io(action: &'static str, path: &std::path::Path) -> impl FnOnce(io::Error) -> Error {
        let path = path.to_owned();
        move |source| Error::Io { action, path, source }
    }
}
