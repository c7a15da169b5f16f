//! The errors of client operations.

use enroute_types::{Refusal, RejectionKind};
use enroute_wire::{HelloRefused, WireError};

/// The error of a client operation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// The address cannot be dialled, or the broker there has another peer id than the address names.
    #[error("cannot dial {address}: {reason}")]
    Address {
        /// The address.
        address: String,
        /// The problem.
        reason: String,
    },
    /// No broker is reachable at the address.
    #[error("cannot reach a broker at {address}: {reason} (is it running and listening there?)")]
    Unreachable {
        /// The address.
        address: String,
        /// The transport's error.
        reason: String,
    },
    /// The broker refused the connection.
    #[error("the broker refuses this client: {}", .0.text)]
    HelloRefused(HelloRefused),
    /// The broker refused a request, and nothing has changed.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The request was not sent, because it exceeds the protocol's limits.
    #[error("cannot send the request: {0}")]
    Unsendable(WireError),
    /// The connection is lost, or the session or subscription has ended. An unconfirmed request may or may not have
    /// taken effect.
    #[error("{reason}")]
    Disconnected {
        /// The cause.
        reason: String,
    },
    /// The broker violated the protocol.
    #[error("protocol violation by the broker: {reason}")]
    Protocol {
        /// The violation.
        reason: String,
    },
}

impl ClientError {
    pub(crate) fn disconnected(reason: impl Into<String>) -> ClientError {
        ClientError::Disconnected { reason: reason.into() }
    }

    /// The refusal of a call that cannot work with any broker.
    pub(crate) fn invalid(reason: impl std::fmt::Display) -> ClientError {
        RejectionKind::InvalidArgument.refusal(reason).into()
    }

    pub(crate) fn protocol(reason: impl ToString) -> ClientError {
        ClientError::Protocol { reason: reason.to_string() }
    }
}
