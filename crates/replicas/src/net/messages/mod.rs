//! The binary messages between replicas, and their conversion from and to openraft's.
//!
//! Their bytes are those of protocol 1, and `tests.rs` pins them. A reader ignores whatever follows a message in its
//! frame, so a later release can append an optional part. Any other change needs a new protocol version. What replicas
//! merely need to know about each other belongs in their reports, which are JSON.

#[cfg(test)]
mod tests;

use crate::types::{self, ReplicaId, Types};
use crate::wire::{Entry, LogId, Vote};
use openraft::raft;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    Append(Append),
    Vote(VoteRequest),
    PreVote(VoteRequest),
    TransferLeader(Transfer),
}

impl Request {
    /// The leader or candidate that has sent it.
    pub(super) fn sender(&self) -> ReplicaId {
        match self {
            Request::Append(append) => append.vote.replica,
            Request::Vote(request) | Request::PreVote(request) => request.vote.replica,
            Request::TransferLeader(transfer) => transfer.leader.replica,
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) enum Response {
    Append(Appended),
    Vote(VoteResponse),
    TransferLeader(Result<(), TransferRefusal>),
}

/// Entries for a follower. A heartbeat has none.
#[derive(Serialize, Deserialize)]
pub(super) struct Append {
    vote: Vote,
    previous: Option<LogId>,
    entries: Vec<Entry>,
    committed: Option<LogId>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Appended {
    All,
    Upto(Option<LogId>),
    /// The follower lacks the previous entry.
    Conflict,
    HigherVote(Vote),
}

#[derive(Serialize, Deserialize)]
pub(super) struct VoteRequest {
    vote: Vote,
    last: Option<LogId>,
    /// Whether the leader has asked for this election.
    pub(super) is_transfer: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) struct VoteResponse {
    vote: Vote,
    is_granted: bool,
    last: Option<LogId>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Transfer {
    leader: Vote,
    successor: ReplicaId,
    last: Option<LogId>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum TransferRefusal {
    VoteChanged { expected: Vote, actual: Vote },
    LogNotSynced { expected: Option<LogId>, actual: Option<LogId> },
}

/// A message of a snapshot's receiver. The sender begins with its vote and an [`Offer`](crate::store::Offer).
#[derive(Serialize, Deserialize)]
pub(super) enum Progress {
    Busy,
    /// The number and length of each segment to send.
    Missing(Vec<(u64, u64)>),
    /// The receiver's vote.
    Installed(Vote),
    Failed(String),
}

fn convert<A, B: From<A>>(value: Option<A>) -> Option<B> {
    value.map(B::from)
}

impl From<raft::AppendEntriesRequest<Types>> for Append {
    fn from(request: raft::AppendEntriesRequest<Types>) -> Append {
        Append {
            vote: request.vote.into(),
            previous: convert(request.prev_log_id),
            entries: request.entries.into_iter().map(Into::into).collect(),
            committed: convert(request.leader_commit),
        }
    }
}

impl From<Append> for raft::AppendEntriesRequest<Types> {
    fn from(Append { vote, previous, entries, committed }: Append) -> Self {
        let entries = entries.into_iter().map(Into::into).collect();
        Self { vote: vote.into(), prev_log_id: convert(previous), entries, leader_commit: convert(committed) }
    }
}

impl From<raft::AppendResult<Types>> for Appended {
    fn from(result: raft::AppendResult<Types>) -> Appended {
        match result {
            // Raft accepts all entries of a request, or none.
            Ok(_) => Appended::All,
            // Without the hint, the leader finds the end of the common entries by bisection.
            Err(raft::AppendError::Conflict { log_id: _, hint: _ }) => Appended::Conflict,
            Err(raft::AppendError::HigherVote(vote)) => Appended::HigherVote(vote.into()),
        }
    }
}

impl Appended {
    /// The result of a request whose entries follow `previous` and end with `last`. Returns `None` if that request cannot
    /// have this response.
    pub(super) fn into_result(
        self,
        previous: Option<types::LogId>,
        last: Option<types::LogId>,
    ) -> Option<raft::AppendResult<Types>> {
        Some(match self {
            Appended::All => Ok(last),
            Appended::Upto(accepted) => Ok(convert(accepted)),
            Appended::Conflict => Err(raft::AppendError::Conflict { log_id: previous?, hint: None }),
            Appended::HigherVote(vote) => Err(raft::AppendError::HigherVote(vote.into())),
        })
    }
}

impl From<raft::VoteRequest<Types>> for VoteRequest {
    fn from(request: raft::VoteRequest<Types>) -> VoteRequest {
        let raft::VoteRequest { vote, last_log_id, leadership_transfer_from } = request;
        VoteRequest { vote: vote.into(), last: convert(last_log_id), is_transfer: leadership_transfer_from.is_some() }
    }
}

impl VoteRequest {
    /// The request for a voter whose current vote is `own`.
    ///
    /// Raft lets a transfer end only the lease of the leader that has asked for it, but the message does not name that
    /// leader. A successor stands for the term after its leader's, and a term can have several leaders. A transfer
    /// therefore ends the lease of any leader of the preceding term.
    pub(super) fn for_voter(self, own: types::Vote) -> raft::VoteRequest<Types> {
        let vote = types::Vote::from(self.vote);
        let is_next_term = vote.leader_id.term.checked_sub(1) == Some(own.leader_id.term);
        let leadership_transfer_from = (self.is_transfer && is_next_term).then_some(own);
        raft::VoteRequest { vote, last_log_id: convert(self.last), leadership_transfer_from }
    }
}

impl From<raft::VoteResponse<Types>> for VoteResponse {
    fn from(raft::VoteResponse { vote, vote_granted, last_log_id }: raft::VoteResponse<Types>) -> VoteResponse {
        VoteResponse { vote: vote.into(), is_granted: vote_granted, last: convert(last_log_id) }
    }
}

impl From<VoteResponse> for raft::VoteResponse<Types> {
    fn from(VoteResponse { vote, is_granted, last }: VoteResponse) -> Self {
        Self { vote: vote.into(), vote_granted: is_granted, last_log_id: convert(last) }
    }
}

impl From<raft::TransferLeaderRequest<Types>> for Transfer {
    fn from(request: raft::TransferLeaderRequest<Types>) -> Transfer {
        let last = convert(request.last_log_id().copied());
        Transfer { leader: (*request.from_leader()).into(), successor: *request.to_node_id(), last }
    }
}

impl From<Transfer> for raft::TransferLeaderRequest<Types> {
    fn from(Transfer { leader, successor, last }: Transfer) -> Self {
        Self::new(leader.into(), successor, convert(last))
    }
}

impl From<raft::TransferLeaderError<Types>> for TransferRefusal {
    fn from(error: raft::TransferLeaderError<Types>) -> TransferRefusal {
        match error {
            raft::TransferLeaderError::VoteChanged { expected, actual } => {
                TransferRefusal::VoteChanged { expected: expected.into(), actual: actual.into() }
            }
            raft::TransferLeaderError::LogNotFlushed { expected, actual } => {
                TransferRefusal::LogNotSynced { expected: convert(expected), actual: convert(actual) }
            }
        }
    }
}

impl From<TransferRefusal> for raft::TransferLeaderError<Types> {
    fn from(refusal: TransferRefusal) -> Self {
        match refusal {
            TransferRefusal::VoteChanged { expected, actual } => {
                Self::VoteChanged { expected: expected.into(), actual: actual.into() }
            }
            TransferRefusal::LogNotSynced { expected, actual } => {
                Self::LogNotFlushed { expected: convert(expected), actual: convert(actual) }
            }
        }
    }
}
