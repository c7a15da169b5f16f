//! Raft's values as replicas send them.
//!
//! openraft's own types change between its releases. These copies fix the bytes: bincode writes fields and numbers
//! variants in the order of their declaration, so that order must never change.

use crate::machine::Command;
use crate::types::{self, Member, ReplicaId};
use openraft::EntryPayload;
use openraft::impls::leader_id_adv::LeaderId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Serialize, Deserialize)]
pub(crate) struct Vote {
    term: u64,
    pub(crate) replica: ReplicaId,
    /// Whether a majority has granted it.
    committed: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct LogId {
    term: u64,
    leader: ReplicaId,
    index: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Entry {
    id: LogId,
    payload: Payload,
}

#[derive(Serialize, Deserialize)]
enum Payload {
    Blank,
    Command(Command),
    Membership(Membership),
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(into = "MembershipFields", try_from = "MembershipFields")]
struct Membership(openraft::Membership<ReplicaId, Member>);

#[derive(Serialize, Deserialize)]
struct MembershipFields {
    /// One set of voters, or two during a change.
    voters: Vec<BTreeSet<ReplicaId>>,
    members: BTreeMap<ReplicaId, Member>,
}

/// The encoding of a [`types::SnapshotMeta`], for `#[serde(with)]`.
pub(crate) mod snapshot_meta {
    use super::{LogId, Membership};
    use crate::types::{SnapshotMeta, StoredMembership};
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    #[derive(Serialize, Deserialize)]
    struct Fields {
        last: Option<LogId>,
        membership_entry: Option<LogId>,
        membership: Membership,
        /// Always empty.
        name: String,
    }

    pub(crate) fn serialize<S: Serializer>(meta: &SnapshotMeta, serializer: S) -> Result<S::Ok, S::Error> {
        let fields = Fields {
            last: meta.last_log_id.map(Into::into),
            membership_entry: meta.last_membership.log_id().map(Into::into),
            membership: Membership(meta.last_membership.membership().clone()),
            name: String::new(),
        };
        fields.serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SnapshotMeta, D::Error> {
        let Fields { last, membership_entry, membership, .. } = Fields::deserialize(deserializer)?;
        let last_membership = StoredMembership::new(membership_entry.map(Into::into), membership.0);
        Ok(SnapshotMeta { last_log_id: last.map(Into::into), last_membership })
    }
}

impl From<types::Vote> for Vote {
    fn from(types::Vote { leader_id, committed }: types::Vote) -> Vote {
        Vote { term: leader_id.term, replica: leader_id.node_id, committed }
    }
}

impl From<Vote> for types::Vote {
    fn from(Vote { term, replica, committed }: Vote) -> types::Vote {
        types::Vote { leader_id: LeaderId { term, node_id: replica }, committed }
    }
}

impl From<types::LogId> for LogId {
    fn from(types::LogId { leader_id, index }: types::LogId) -> LogId {
        LogId { term: leader_id.term, leader: leader_id.node_id, index }
    }
}

impl From<LogId> for types::LogId {
    fn from(LogId { term, leader, index }: LogId) -> types::LogId {
        types::LogId { leader_id: LeaderId { term, node_id: leader }, index }
    }
}

impl From<types::Entry> for Entry {
    fn from(entry: types::Entry) -> Entry {
        let payload = match entry.payload {
            EntryPayload::Blank => Payload::Blank,
            EntryPayload::Normal(command) => Payload::Command(command),
            EntryPayload::Membership(membership) => Payload::Membership(Membership(membership)),
        };
        Entry { id: entry.log_id.into(), payload }
    }
}

impl From<Entry> for types::Entry {
    fn from(entry: Entry) -> types::Entry {
        let payload = match entry.payload {
            Payload::Blank => EntryPayload::Blank,
            Payload::Command(command) => EntryPayload::Normal(command),
            Payload::Membership(membership) => EntryPayload::Membership(membership.0),
        };
        types::Entry { log_id: entry.id.into(), payload }
    }
}

impl From<Membership> for MembershipFields {
    fn from(Membership(membership): Membership) -> MembershipFields {
        let members = membership.nodes().map(|(id, member)| (*id, member.clone())).collect();
        MembershipFields { voters: membership.get_joint_config().clone(), members }
    }
}

impl TryFrom<MembershipFields> for Membership {
    type Error = String;

    fn try_from(MembershipFields { voters, members }: MembershipFields) -> Result<Membership, String> {
        // The membership before the first entry is empty, which the constructor refuses.
        if voters.is_empty() && members.is_empty() {
            return Ok(Membership(openraft::Membership::default()));
        }
        openraft::Membership::new(voters, members).map(Membership).map_err(|error| error.to_string())
    }
}
