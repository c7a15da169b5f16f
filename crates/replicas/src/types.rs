//! The types with which this crate instantiates openraft.

use crate::machine::{Command, Outcome};
use openraft::type_config::alias;
use serde::{Deserialize, Serialize};
use std::fmt;

openraft::declare_raft_types!(
    /// The type configuration of a replica set.
    pub(crate) Types:
        D = Command,
        R = Outcome,
        NodeId = ReplicaId,
        Node = Member,
);

pub(crate) type LogId = alias::LogIdOf<Types>;
pub(crate) type Vote = alias::VoteOf<Types>;
pub(crate) type Entry = alias::EntryOf<Types>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<Types>;
pub(crate) type SnapshotData = crate::store::SnapshotFiles;
pub(crate) type Snapshot = alias::SnapshotOf<Types, SnapshotData>;

/// The id of a replica. It is random and is stored with the replica's data, so a replica that loses its data, and with
/// it the votes that it has cast, cannot return under the same id.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReplicaId(pub(crate) u64);

impl From<u64> for ReplicaId {
    fn from(id: u64) -> ReplicaId {
        ReplicaId(id)
    }
}

impl fmt::Display for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The id of a log's last entry, in the order in which elections prefer logs. Unlike a [`LogId`], it has a fixed encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LogEnd {
    term: u64,
    leader: ReplicaId,
    index: u64,
}

impl LogEnd {
    /// The end of a log that may be longer than any other.
    pub(crate) const UNKNOWN: LogEnd = LogEnd { term: u64::MAX, leader: ReplicaId(0), index: 0 };
}

impl From<LogId> for LogEnd {
    fn from(id: LogId) -> LogEnd {
        LogEnd { term: id.leader_id.term, leader: id.leader_id.node_id, index: id.index }
    }
}

/// A replica's entry in the membership. It is stored in the Raft log, so a change needs a new format version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    /// The `host:port` at which the other replicas reach it.
    pub(crate) address: String,
}
