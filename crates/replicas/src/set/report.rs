//! The messages that replicas, and the operator's commands, exchange outside Raft.
//!
//! They are JSON, and unknown fields are ignored, so that replicas of different releases understand each other.

use crate::lineage::Lineage;
use crate::types::{LogEnd, ReplicaId};
use enroute_client_core::ReplicaRole;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// A request to a replica. The answer is always its [`Report`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Request {
    /// The id of the sender's set. A replica of another set only answers.
    pub(super) set: u64,
    /// The address that a replica has dialled. From it, a replica that cannot reach itself learns its own address.
    pub(super) dialled: Option<String>,
    /// Asks a leader to move a replica. The request lapses unless it is repeated.
    pub(super) relocate: Option<Move>,
    pub(super) stopped: Option<Stopped>,
}

/// A replica's notice that it has shut down. It lets the last replica know that its own log is complete.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Stopped {
    pub(super) id: ReplicaId,
    pub(super) process: u64,
    pub(super) log_end: Option<LogEnd>,
}

/// The replacement of the voter at one address by the replica at another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Move {
    pub(super) old: String,
    pub(super) new: String,
}

/// How far a replica has seen its set form.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Stage {
    /// It has no Raft state and no log.
    Empty,
    /// It has no Raft state, and holds the log of a converted broker.
    Converted,
    /// It has Raft state, but knows no membership in which the founder can be outvoted.
    Forming { founder: ReplicaId },
    /// It may hold acknowledged data. This is also assumed of a replica that cannot read its state.
    #[default]
    Formed,
}

/// A replica's description of itself.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Report {
    pub(super) set: u64,
    /// The addresses in its set file.
    pub(super) listed: BTreeSet<String>,
    /// Random for each process, to tell apart two that run on copies of one directory.
    pub(super) process: u64,
    /// `None` while its directory is closed.
    pub(super) id: Option<ReplicaId>,
    pub(super) version: String,
    /// The newest format of entries that it reads.
    pub(super) entry_format: u32,
    /// The newest encoding of filters that it reads. Without this field, a leader of release 0.1.7 refuses filters.
    pub(super) filter_encoding: u8,
    /// Whether it reads the rare kinds of log entries. Without this field, a leader of release 0.1.7 omits them.
    pub(super) reads_rare_kinds: bool,
    /// Whether it reads the entries with which retention carries waiting events. Release 0.1.7 does not.
    pub(super) reads_bundles: bool,
    /// Its wall clock, in Unix milliseconds.
    pub(super) clock: u64,
    /// When the report arrived here.
    #[serde(skip)]
    pub(super) received: Option<Instant>,
    /// The time that the request and this answer took.
    #[serde(skip)]
    pub(super) round_trip: Duration,
    pub(super) stage: Stage,
    pub(super) role: ReplicaRole,
    pub(super) ready: bool,
    pub(super) term: u64,
    pub(super) applied: u64,
    /// The end of its Raft log.
    pub(super) log_end: Option<LogEnd>,
    /// The lineage of its event log, while its directory is open.
    pub(super) lineage: Lineage,
    /// The lineage of a log that it has closed because the others' logs diverge from it.
    pub(super) outvoted: Option<Lineage>,
    /// Another replica's outvoted log, for which this one has stored a gap.
    pub(super) recorded: Option<Lineage>,
    /// The voters of its latest membership, by address. During a change, these are the voters that will remain.
    pub(super) voters: BTreeMap<String, ReplicaId>,
    /// The index of the entry that holds that membership.
    pub(super) membership_index: u64,
    /// Present if it leads, and a majority has recently confirmed that.
    pub(super) leadership: Option<Leadership>,
    pub(super) damage: Option<String>,
    pub(super) disk_full: bool,
    /// Whether an operation on its disk has exceeded the time limit, and is still unfinished.
    pub(super) disk_stalled: bool,
    /// The age of the oldest unfinished operation on its disk.
    pub(super) disk_wait: Duration,
    /// The typical duration of a sync.
    pub(super) sync_latency: Option<Duration>,
    /// The bytes of events that its disk can take above the reserve, if that is known and not ample.
    pub(super) room: Option<u64>,
    pub(super) election_timeout: Option<Duration>,
    /// Whether it is shutting down, and so should not be made the leader.
    pub(super) stopping: bool,
    /// A checksum of each setting that must be equal on all replicas.
    pub(super) settings: BTreeMap<String, u32>,
}

/// The part of a report that only a leader has.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Leadership {
    /// The voters and learners that respond and have caught up, including the leader.
    pub(super) in_sync: BTreeSet<ReplicaId>,
    /// The number of entries that each member lacks.
    pub(super) lag: Vec<(ReplicaId, u64)>,
    /// The members that receive less than the log grows.
    pub(super) too_slow: BTreeSet<ReplicaId>,
    /// Whether the membership is committed, and no change of voters is in progress.
    pub(super) settled: bool,
}

/// The reports of the replicas that have answered, by the address that was dialled.
pub(super) type Reports = BTreeMap<String, Report>;

impl Report {
    /// Whether it can store entries, and will go on doing so.
    pub(super) fn is_working(&self) -> bool {
        self.id.is_some() && !self.disk_full && !self.disk_stalled && !self.stopping
    }

    /// The address under which this replica votes.
    pub(super) fn voter_address(&self) -> Option<&String> {
        self.voters.iter().find(|(_, id)| Some(**id) == self.id).map(|(address, _)| address)
    }
}

/// Returns the leader with the latest term, because a deposed one may not have noticed yet.
pub(super) fn leader(reports: &Reports) -> Option<(&String, &Report)> {
    reports.iter().filter(|(_, report)| report.leadership.is_some()).max_by_key(|(_, report)| report.term)
}

/// Returns the current addresses of a set: those of the latest membership that any of the replicas knows, or those of
/// the set file until the set has formed.
pub(super) fn current_addresses<'a>(file: &[String], reports: impl IntoIterator<Item = &'a Report>) -> Vec<String> {
    let formed = reports.into_iter().filter(|report| report.stage == Stage::Formed && !report.voters.is_empty());
    let Some(latest) = formed.max_by_key(|report| (report.leadership.is_some(), report.membership_index)) else {
        return file.to_vec();
    };
    let mut addresses: Vec<String> = latest.voters.keys().cloned().collect();
    addresses.sort_by_key(|address| file.iter().position(|listed| listed == address).unwrap_or(file.len()));
    addresses
}
