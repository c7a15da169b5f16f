//! Decides which committed entries take effect. This needs no disk, so a receipt does not wait for the event log.

use super::entry::{Command, Outcome};
use crate::types::{Entry, SnapshotMeta, StoredMembership};
use openraft::EntryPayload;

/// The current tenure, and the number of its last applied batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// The index of the Raft entry that began the tenure, or `None` before the first one.
    pub(super) tenure: Option<u64>,
    pub(super) number: u64,
}

/// The part of the state machine that Raft sees.
#[derive(Clone, Debug)]
pub(super) struct Sequencer {
    pub(super) meta: SnapshotMeta,
    pub(super) progress: Progress,
    /// Whether a checkpoint is incomplete.
    pub(super) expects_parts: bool,
}

impl Sequencer {
    pub(super) fn new(meta: SnapshotMeta, progress: Progress) -> Sequencer {
        Sequencer { meta, progress, expects_parts: false }
    }

    /// Returns the outcome of an entry, and its command if that takes effect.
    pub(super) fn admit(&mut self, entry: Entry) -> (Outcome, Option<Command>) {
        let (outcome, command) = self.advance(entry);
        match &command {
            Some(Command::Batch(batch)) => self.expects_parts = batch.expects_parts().unwrap_or(self.expects_parts),
            Some(Command::Begin { .. }) => self.expects_parts = false,
            Some(Command::Unread) | None => {}
        }
        (outcome, command)
    }

    fn advance(&mut self, entry: Entry) -> (Outcome, Option<Command>) {
        self.meta.last_log_id = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Blank => (Outcome::Internal, None),
            EntryPayload::Normal(Command::Unread) => unreachable!("the machine reads a command before it applies it"),
            EntryPayload::Membership(membership) => {
                self.meta.last_membership = StoredMembership::new(Some(entry.log_id), membership);
                (Outcome::Internal, None)
            }
            EntryPayload::Normal(begin @ Command::Begin { .. }) => {
                let tenure = entry.log_id.index;
                self.progress = Progress { tenure: Some(tenure), number: 0 };
                (Outcome::Begun { tenure }, Some(begin))
            }
            EntryPayload::Normal(Command::Batch(batch)) if Some(batch.header.tenure) != self.progress.tenure => {
                (Outcome::Superseded, None)
            }
            EntryPayload::Normal(Command::Batch(batch)) => {
                let is_next = batch.header.number == self.progress.number + 1;
                self.progress.number += u64::from(is_next);
                (Outcome::AppliedUpto(self.progress.number), is_next.then_some(Command::Batch(batch)))
            }
        }
    }
}
