//! The replicas with which this one exchanges no message of Raft, because their releases are too old.

use crate::ReplicaId;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

/// A shared set of replicas. The hello of a connection names neither its sender nor a release, so the reports fill the
/// set, and each message is checked against it. A replica that falls silent stays in it.
#[derive(Clone, Default)]
pub(crate) struct Excluded(Arc<Mutex<BTreeSet<ReplicaId>>>);

impl Excluded {
    /// Returns false if the replica was excluded already.
    pub(crate) fn insert(&self, replica: ReplicaId) -> bool {
        self.0.lock().insert(replica)
    }

    pub(crate) fn remove(&self, replica: ReplicaId) {
        self.0.lock().remove(&replica);
    }

    /// Fails if the replica is excluded.
    pub(super) fn check(&self, replica: ReplicaId) -> io::Result<()> {
        if self.0.lock().contains(&replica) {
            return Err(io::Error::other(format!("the release of replica {replica} is too old")));
        }
        Ok(())
    }
}
