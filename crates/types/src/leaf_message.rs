//! Messages between a leaf broker and its parent.

use crate::{BrokerId, Interest, Scope};
use serde::{Deserialize, Serialize};

/// The maximum number of brokers on the path from a leaf to the core, which limits how deeply leaves can nest.
pub const MAX_PATH: usize = 16;

/// A message between a leaf broker and its parent. The link delivers these in order and without loss until it fails.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeafMessage {
    /// The leaf's first message, which asks the parent to accept it.
    Attach(Attach),
    /// The parent's path to the core, from the parent itself to the core broker, or empty if it has none. The parent
    /// sends it in response to [`LeafMessage::Attach`] and whenever it changes.
    Path(Vec<BrokerId>),
    /// From the leaf: the interest of the leaf and of all leaves below it. From the parent: the interest of all other
    /// brokers in the events that the leaf may publish.
    Interest(Interest),
    /// Acknowledges that the sender, and all affected brokers beyond it, have applied an interest update.
    Held {
        /// The version of the update.
        step: u64,
        /// The number of brokers beyond the sender at which the update is active. A leaf does not report this.
        brokers: u32,
        /// The brokers beyond the sender that did not acknowledge the update in time.
        missing: Vec<BrokerId>,
    },
    /// From the leaf: the events that its clients and the leaves below it may publish.
    Scope {
        /// The version of the leaf's scope.
        version: u64,
        /// The scope.
        scope: Scope,
    },
    /// From the leaf: a request for a lease on its copy of the other brokers' interest.
    Renew {
        /// The sequence number of the request.
        number: u64,
    },
    /// From the parent: the leaf's copy of the interest is complete. Until the lease expires, the parent confirms no
    /// subscription before the leaf has it.
    Lease {
        /// The sequence number of the [`LeafMessage::Renew`] that this answers.
        number: u64,
        /// The duration in microseconds, measured from when the leaf sent its request.
        lasts_us: u64,
    },
    /// From the parent: the leaf must not rely on its copy of the interest until the next lease.
    Revoke,
    /// Notifies a leaf's old parent that the leaf has moved.
    Detach(Detach),
}

/// A leaf broker's request to attach to a parent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attach {
    /// The number of this attachment within the leaf's incarnation. A later attachment supersedes all earlier ones.
    pub epoch: u64,
    /// The path of the previous attachment, starting with the old parent. Empty if there was none.
    pub previous: Vec<BrokerId>,
    /// The maximum number of other brokers' filters that the leaf can hold. If there are more, the parent announces a
    /// filter that matches everything instead.
    pub table: u32,
}

/// Announces that a leaf has a new parent. It travels along the old path to the old parent, and each broker that still
/// lists the leaf below it removes the leaf.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Detach {
    /// The leaf.
    pub leaf: BrokerId,
    /// The leaf's incarnation.
    pub incarnation: u64,
    /// The number of its current attachment.
    pub epoch: u64,
    /// The old path, from the old parent to its core broker.
    pub path: Vec<BrokerId>,
}
