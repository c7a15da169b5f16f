//! The errors of starting and reloading a gateway.

use enroute_client_core::ClientError;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

/// The reason why a gateway cannot start or reload.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum GatewayError {
    /// The gateway cannot listen on an address.
    #[error(
        "cannot listen on {address}: {reason} (check whether another program uses the port; port 0 picks a free one)"
    )]
    #[non_exhaustive]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The operating system's error.
        reason: io::Error,
    },
    /// Remote clients could connect without a token, and `anonymous` is not set.
    #[error(
        "{address} accepts remote connections, but the gateway has no users: append the output of \
         `enroute token NAME` to the configuration, or set anonymous = true under [gateway]"
    )]
    #[non_exhaustive]
    Open {
        /// The address.
        address: SocketAddr,
    },
    /// A certificate or its key cannot be used.
    #[error("{}: {reason}", .file.display())]
    #[non_exhaustive]
    Certificate {
        /// The file.
        file: PathBuf,
        /// The cause.
        reason: String,
    },
    /// A user or an issuer is invalid, for example because two users have the same token.
    #[error("{0}")]
    Users(String),
    /// A password file, an ACL file or an issuer's key file cannot be used.
    #[error("{}: {reason}", .file.display())]
    #[non_exhaustive]
    File {
        /// The file.
        file: PathBuf,
        /// The cause.
        reason: String,
    },
    /// The settings of a listener contradict each other.
    #[error("the listener on {address}: {reason}")]
    #[non_exhaustive]
    Listener {
        /// The listener's address.
        address: SocketAddr,
        /// The cause.
        reason: String,
    },
    /// The gateway cannot connect to its broker.
    #[error(transparent)]
    Client(#[from] ClientError),
}
