//! The conditions in which a replica cannot store.

use crate::Error;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::watch;

/// Why a replica cannot store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Writes wait for free space, and the fault then clears.
    DiskFull,
    /// Stored data is lost. The replica has to start again with an empty directory.
    Damaged(String),
    /// The event log has entries that the leader's log lacks. This is damage that the set has to report as a gap.
    Diverged,
    /// A write or a sync has failed, and nothing more is written until the store is opened again.
    Failed(String),
}

/// The writers, each of which finds out by itself when the disk has space again.
#[derive(Clone, Copy)]
pub(super) enum Source {
    RaftLog,
    EventLog,
    Transfer,
}

/// Publishes the most serious fault.
#[derive(Clone, Default)]
pub(super) struct Faults {
    current: watch::Sender<Option<Fault>>,
    is_full: Arc<Mutex<[bool; 3]>>,
}

impl Faults {
    pub(super) fn subscribe(&self) -> watch::Receiver<Option<Fault>> {
        self.current.subscribe()
    }

    pub(super) fn set_full(&self, source: Source, is_full: bool) {
        let mut sources = self.is_full.lock();
        if std::mem::replace(&mut sources[source as usize], is_full) != is_full {
            let fault = sources.contains(&true).then_some(Fault::DiskFull);
            self.replace_if(fault, |old| matches!(old, None | Some(Fault::DiskFull)));
        }
    }

    /// Reports an error after which the replica cannot continue.
    pub(super) fn report(&self, error: &Error) {
        self.report_damage(error);
        self.replace_if(Some(Fault::Failed(error.to_string())), |old| matches!(old, None | Some(Fault::DiskFull)));
    }

    /// Reports an error only if it is damage. Others, such as a lack of file descriptors, may pass.
    pub(super) fn report_damage(&self, error: &Error) {
        if matches!(error, Error::Damaged { .. })
            && self.replace_if(Some(Fault::Damaged(error.to_string())), |old| {
                !matches!(old, Some(Fault::Damaged(_) | Fault::Diverged))
            })
        {
            tracing::error!("{error}");
        }
    }

    pub(super) fn report_divergence(&self) {
        self.replace_if(Some(Fault::Diverged), |_| true);
    }

    fn replace_if(&self, new: Option<Fault>, may_replace: fn(&Option<Fault>) -> bool) -> bool {
        self.current.send_if_modified(|old| {
            let is_changed = may_replace(old) && *old != new;
            if is_changed {
                *old = new;
            }
            is_changed
        })
    }
}
