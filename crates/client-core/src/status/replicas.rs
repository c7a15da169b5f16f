//! The roles and the lag of the replicas that act as one broker.

use enroute_types::Problem;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The state of a replica set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ReplicaSetStatus {
    /// The address of the replica that runs the broker, if there is one.
    pub leader: Option<String>,
    /// One entry for each address of the set.
    pub replicas: Vec<ReplicaStatus>,
    /// The problems of the set and of its replicas. The broker's health includes them.
    pub problems: Vec<Problem>,
}

/// The state of one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ReplicaStatus {
    /// The address at which the other replicas reach it.
    pub address: String,
    /// Its id in hexadecimal. A replica that loses its data gets a new one.
    pub id: Option<String>,
    /// Its part in the set.
    pub role: ReplicaRole,
    /// Whether it is a voter that has caught up with a leader.
    pub ready: bool,
    /// Its Raft term, which grows with each election.
    pub term: u64,
    /// The index of the last Raft entry that it has applied.
    pub applied: u64,
    /// The number of Raft entries that the leader has and this replica lacks, if that is known.
    pub lag: Option<u64>,
    /// The version of its program.
    pub version: Option<String>,
    /// The cause of its first problem, if it has one.
    pub problem: Option<String>,
    /// The median duration of its last five syncs, in microseconds.
    pub sync_us: Option<u64>,
    /// Its current election timeout, in milliseconds.
    pub election_timeout_ms: Option<u64>,
}

/// The part that a replica plays in its set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ReplicaRole {
    /// It runs the broker.
    Leader,
    /// It votes, stores the leader's entries, and proxies connections to the leader.
    Follower,
    /// It is asking the others to elect it.
    Candidate,
    /// It is copying the state, and does not vote yet.
    Learner,
    /// It is waiting for the set to form, or to be added to it.
    Joining,
    /// Its data is damaged, so it neither leads nor votes.
    Damaged,
    /// It does not respond.
    #[default]
    Unreachable,
    /// A role of a later release.
    #[serde(other)]
    Unknown,
}

impl ReplicaSetStatus {
    /// The number of replicas that are ready.
    pub fn ready(&self) -> usize {
        self.replicas.iter().filter(|replica| replica.ready).count()
    }
}

impl ReplicaStatus {
    /// Describes a replica of which only the address and the role are known.
    pub fn new(address: impl Into<String>, role: ReplicaRole) -> ReplicaStatus {
        ReplicaStatus { address: address.into(), role, ..ReplicaStatus::default() }
    }
}

impl fmt::Display for ReplicaRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ReplicaRole::Leader => "leader",
            ReplicaRole::Follower => "follower",
            ReplicaRole::Candidate => "candidate",
            ReplicaRole::Learner => "learner",
            ReplicaRole::Joining => "joining",
            ReplicaRole::Damaged => "damaged",
            ReplicaRole::Unreachable => "unreachable",
            ReplicaRole::Unknown => "unknown",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_role_of_a_later_release_is_read() {
        let replica: ReplicaStatus = serde_json::from_str(r#"{"role":"witness","new":1}"#).unwrap();
        assert_eq!(replica.role, ReplicaRole::Unknown);
    }
}
