//! The errors of a node.

use libp2p::Multiaddr;
use std::io;
use std::path::PathBuf;

/// An error in starting, configuring or using a node.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The node cannot listen on an address.
    #[error(
        "cannot listen on {address}: {reason} (check that no other program uses the address, that it belongs to this \
         machine, and that it has a port)"
    )]
    Listen {
        /// The address.
        address: Multiaddr,
        /// The error of the operating system or the transport.
        reason: String,
    },
    /// Another process has locked the data directory.
    #[error("the data directory {} is in use by another process: stop that process, or choose another directory", .path.display())]
    DataDirInUse {
        /// The directory.
        path: PathBuf,
    },
    /// A file of the data directory cannot be read or written.
    #[error("cannot {action} {}: {source}", .path.display())]
    DataDir {
        /// The operation that failed.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// A file of the data directory is damaged.
    #[error("{} is damaged: {reason}", .path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// A description of the damage.
        reason: String,
    },
    /// Both a key and a data directory with another key were given.
    #[error("the given key belongs to {given}, but the key in {} belongs to {stored}: use only one of them", .path.display())]
    TwoKeys {
        /// The directory.
        path: PathBuf,
        /// The peer id of the key that was given.
        given: String,
        /// The peer id of the stored key.
        stored: String,
    },
    /// The configuration is invalid.
    #[error("invalid configuration: {0}")]
    Config(String),
    /// The transports cannot be set up.
    #[error("cannot set up the transports: {0}")]
    Transport(String),
    /// The node has stopped.
    #[error("the node has stopped")]
    Stopped,
}

/// Converts an error in opening the log of durable events.
impl From<enroute_log::Error> for NodeError {
    fn from(error: enroute_log::Error) -> NodeError {
        match error {
            enroute_log::Error::Damaged { file, offset, cure: hint } => {
                NodeError::Damaged { path: file, reason: format!("at byte {offset}: {hint}") }
            }
            enroute_log::Error::Io { action, path, source } => NodeError::DataDir { action, path, source },
            enroute_log::Error::InUse { dir } => NodeError::DataDirInUse { path: dir },
            error => NodeError::DataDir { action: "open", path: "log".into(), source: io::Error::other(error) },
        }
    }
}
