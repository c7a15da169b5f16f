//! The state that a leader shares with its connections to the members, to notice and to limit those that fall behind.
//!
//! openraft purges no entry that it is about to send, and a snapshot keeps its files while it travels. A member on a slow
//! link would therefore fill the leader's disk. The leader cuts it off instead, and Raft begins again with the latest
//! snapshot. The member keeps the segments that it has received completely.

use crate::types::ReplicaId;
use futures::FutureExt;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use tokio::sync::watch;

#[derive(Default)]
pub(crate) struct Feeds {
    /// See [`Store::cutoff_index`](crate::store::Store::cutoff_index).
    cutoff: watch::Sender<Option<u64>>,
    delivered: Mutex<BTreeMap<ReplicaId, u64>>,
    /// The members whose snapshot was cut off. Each attempt may lose a partly received segment, so the delivered bytes
    /// do not show whether they make progress.
    cut_off_members: Mutex<BTreeSet<ReplicaId>>,
}

impl Feeds {
    /// Ends the transfers to the members that lack the entry at this index.
    pub(crate) fn set_cutoff(&self, index: Option<u64>) {
        self.cutoff.send_if_modified(|cutoff| std::mem::replace(cutoff, index) != index);
    }

    /// Runs a transfer whose receiver needs the Raft entries from `first_needed` on, unless it is cut off.
    pub(super) async fn until_cut_off<T>(
        &self,
        first_needed: u64,
        transfer: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        let mut cutoff = self.cutoff.subscribe();
        let is_cut_off = async { cutoff.wait_for(|cutoff| *cutoff >= Some(first_needed)).await.is_ok() };
        tokio::select! {
            biased;
            true = is_cut_off => Err(io::Error::other("the replica has fallen too far behind; its link or disk is too slow")),
            result = transfer => result,
        }
    }

    /// Runs the transfer of a snapshot as [`Feeds::until_cut_off`] does, and remembers a member that is cut off.
    pub(super) async fn send_snapshot<T>(
        &self,
        member: ReplicaId,
        first_needed: u64,
        transfer: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        // The outer error is the cutoff. The transfer's own errors say nothing about the member's speed.
        match self.until_cut_off(first_needed, transfer.map(Ok)).await {
            Ok(Ok(response)) => {
                self.cut_off_members.lock().remove(&member);
                Ok(response)
            }
            Ok(Err(error)) => Err(error),
            Err(error) => {
                self.cut_off_members.lock().insert(member);
                Err(error)
            }
        }
    }

    /// The members whose snapshot was cut off, and that have neither completed one nor caught up since.
    pub(crate) fn cut_off_members(&self) -> BTreeSet<ReplicaId> {
        self.cut_off_members.lock().clone()
    }

    /// Forgets that a member was cut off, unless it is still `behind`.
    pub(crate) fn forget_caught_up(&self, behind: &[ReplicaId]) {
        self.cut_off_members.lock().retain(|id| behind.contains(id));
    }

    pub(super) fn note_delivered(&self, member: ReplicaId, bytes: usize) {
        *self.delivered.lock().entry(member).or_default() += bytes as u64;
    }

    /// The bytes of entries and snapshots that each member has received since the last call.
    pub(crate) fn take_delivered(&self) -> BTreeMap<ReplicaId, u64> {
        std::mem::take(&mut self.delivered.lock())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, ready};

    const MEMBER: ReplicaId = ReplicaId(1);

    #[tokio::test]
    async fn a_member_stays_cut_off_until_a_snapshot_completes() {
        let feeds = Feeds::default();
        let broken = || ready(Err::<(), _>(io::Error::other("the connection broke")));
        feeds.set_cutoff(Some(10));
        assert!(feeds.send_snapshot(MEMBER, 11, broken()).await.is_err());
        assert!(feeds.cut_off_members().is_empty());

        assert!(feeds.send_snapshot::<()>(MEMBER, 10, pending()).await.is_err());
        assert!(feeds.cut_off_members().contains(&MEMBER));
        assert!(feeds.send_snapshot(MEMBER, 11, broken()).await.is_err());
        assert!(feeds.cut_off_members().contains(&MEMBER));

        feeds.send_snapshot(MEMBER, 11, ready(Ok(()))).await.unwrap();
        assert!(feeds.cut_off_members().is_empty());
    }

    #[tokio::test]
    async fn a_member_stays_cut_off_until_it_has_caught_up() {
        let feeds = Feeds::default();
        feeds.set_cutoff(Some(10));
        assert!(feeds.send_snapshot::<()>(MEMBER, 10, pending()).await.is_err());
        feeds.forget_caught_up(&[MEMBER]);
        assert!(feeds.cut_off_members().contains(&MEMBER));
        feeds.forget_caught_up(&[]);
        assert!(feeds.cut_off_members().is_empty());
    }
}
