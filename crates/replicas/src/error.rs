//! The errors of a replica.

use enroute_node::NodeError;
use std::io;
use std::path::{Path, PathBuf};

/// An error in starting, running or administering a replica.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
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
    /// Stored data was lost or corrupted. The replica must not vote or lead with it.
    #[error("{} is damaged: {reason}", .path.display())]
    Damaged {
        /// The damaged file.
        path: PathBuf,
        /// A description of the damage.
        reason: String,
    },
    /// The data directory is intact, but cannot be used in this way. It has not been changed.
    #[error("cannot use {}: {reason}; {hint}", .path.display())]
    Directory {
        /// The data directory.
        path: PathBuf,
        /// Why it is refused.
        reason: String,
        /// The remedy for the operator.
        hint: String,
    },
    /// The set file is invalid, or the set cannot do what was asked.
    #[error("{0}")]
    Set(String),
    /// The broker, or its data directory, reported an error.
    #[error(transparent)]
    Node(#[from] NodeError),
}

impl Error {
    /// Returns a function for `map_err` that builds an [`Error::Io`].
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
        move |source| Error::Io { action, path: path.to_owned(), source }
    }

    /// An error in reading stored data. A sector that the disk cannot read is damage.
    pub(crate) fn read(path: &Path, source: io::Error) -> Error {
        const EIO: i32 = 5;
        match cfg!(unix) && source.raw_os_error() == Some(EIO) {
            true => Error::damaged(path, source),
            false => Error::io("read", path)(source),
        }
    }

    pub(crate) fn refused(path: &Path, reason: impl Into<String>, hint: &str) -> Error {
        Error::Directory { path: path.to_owned(), reason: reason.into(), hint: hint.into() }
    }

    pub(crate) fn damaged(path: &Path, reason: impl ToString) -> Error {
        Error::Damaged { path: path.to_owned(), reason: reason.to_string() }
    }
}

impl From<enroute_log::Error> for Error {
    fn from(error: enroute_log::Error) -> Error {
        use enroute_log::Error as Log;
        match error {
            Log::Damaged { file, offset, cure } => Error::damaged(&file, format!("{cure} (at byte {offset})")),
            Log::Unreadable { file, offset, .. } => {
                Error::damaged(&file, format!("a write is unreadable (at byte {offset})"))
            }
            Log::NewerFormat { file, version, known } => {
                let reason = format!("it has format {version}, but this release reads formats up to {known}");
                Error::refused(&file, reason, "use a newer release")
            }
            Log::Io { action: "read", path, source } => Error::read(&path, source),
            Log::Io { action, path, source } => Error::Io { action, path, source },
            Log::Full { dir } => Error::io("write to", &dir)(io::ErrorKind::StorageFull.into()),
            error => Error::Node(error.into()),
        }
    }
}

/// openraft's storage traits report errors as [`io::Error`].
impl From<Error> for io::Error {
    fn from(error: Error) -> io::Error {
        io::Error::other(error)
    }
}

/// Whether an operation has failed for lack of memory or file descriptors, and can be repeated.
pub(crate) fn is_transient(error: &io::Error) -> bool {
    /// `ENFILE` and `EMFILE`, which have these numbers on Linux, macOS and the BSDs.
    const OUT_OF_DESCRIPTORS: [i32; 2] = [23, 24];
    error.kind() == io::ErrorKind::OutOfMemory
        || error.raw_os_error().is_some_and(|code| OUT_OF_DESCRIPTORS.contains(&code))
}
