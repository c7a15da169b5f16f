//! The reasons for which a broker closes a link.

use crate::BrokerId;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The reason for closing a link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum CloseReason {
    /// The peer violated the protocol.
    #[error("protocol violation: {0}")]
    Violation(String),
    /// Another connection to the same broker is kept.
    #[error("a second connection to the same broker; the other one is kept")]
    Duplicate,
    /// The broker has connected to itself.
    #[error("a connection to oneself")]
    Oneself,
    /// The peer's broker id is already in use by another broker.
    #[error("broker id {id} belongs to peer {held_by}, so peer {refused} is refused: give one of them a new key")]
    IdClash {
        /// The id that both peers have.
        id: BrokerId,
        /// The peer that already holds the id.
        held_by: Arc<str>,
        /// The peer that is refused.
        refused: Arc<str>,
    },
    /// The peer's incarnation is older than one that is already known.
    #[error("an incarnation older than one already known")]
    OldIncarnation,
    /// The parent of a leaf broker has no path to the core.
    #[error("no path to a core broker; try another uplink, or later")]
    NoPath,
    /// The parent's path to the core leads through the leaf itself.
    #[error("the path to the core leads back through the leaf; try another uplink")]
    Cycle,
    /// The leaf broker has since attached to another parent.
    #[error("the leaf is attached elsewhere by now")]
    Moved,
    /// The parent has reached its limit of leaf brokers.
    #[error("no room for another leaf: the limit of {limit} is reached")]
    Full {
        /// The maximum number of leaves.
        limit: u64,
    },
    /// A leaf broker has moved to a higher incarnation, which only a new link can state.
    #[error("the leaf reconnects with a higher incarnation, so that it is archived again")]
    NewIncarnation,
}
