//! The state that a leader shares with its connections to the members, to notice and to limit those that fall behind.
//!
//! openraft purges no entry that it is about to send, and a snapshot keeps its files while it travels. A member on a slow
//! link would therefore fill the leader's disk. The leader cuts it off instead, and Raft begins again with the latest
//! snapshot. The member keeps the segments that it has received.

use crate::types::ReplicaId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use tokio::sync::watch;

#[derive(Default)]
pub(crate) struct Feeds {
    /// See [`Store::cutoff_index`](crate::store::Store::cutoff_index).
    cutoff: watch::Sender<Option<u64>>,
    delivered: Mutex<BTreeMap<ReplicaId, u64>>,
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

    pub(super) fn note_delivered(&self, member: ReplicaId, bytes: usize) {
        *self.delivered.lock().entry(member).or_default() += bytes as u64;
    }

    /// The bytes of entries and snapshots that each member has received since the last call.
    pub(crate) fn take_delivered(&self) -> BTreeMap<ReplicaId, u64> {
        std::mem::take(&mut self.delivered.lock())
    }
}
