//! Works out how many bytes of events a leader's core may accept.

use super::Members;
use crate::store::{Disk, Monitor};
use enroute_node::replication::AMPLE_BYTES;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Copies of waiting events may take this much of the reserves, because they make room in turn.
const SPARE_BYTES: u64 = 256 << 10;

pub(super) struct Room {
    monitor: Monitor,
    /// Has a permit for each byte that the worker's queue can still take.
    queue: Arc<Semaphore>,
    queue_bytes: usize,
    /// The room that the core knows of.
    reported: u64,
}

impl Room {
    pub(super) fn new(disk: &Disk, queue: Arc<Semaphore>) -> Room {
        Room { monitor: disk.monitor.clone(), queue, queue_bytes: disk.limits.queued_bytes, reported: AMPLE_BYTES }
    }

    /// Returns the room on the disks of the leader and of one follower, unless that is ample as before.
    pub(super) fn update(&mut self, members: Members) -> Option<u64> {
        let queued = (self.queue_bytes - self.queue.available_permits()) as u64;
        let own = self.monitor.space().map(|space| space.room().saturating_sub(queued));
        let room = own.into_iter().chain(members.room).fold(AMPLE_BYTES, u64::min);
        (std::mem::replace(&mut self.reported, room).min(room) < AMPLE_BYTES).then_some(room)
    }

    /// The room for copies of waiting events, unless it is ample.
    pub(super) fn for_copies(&self) -> Option<u64> {
        (self.reported < AMPLE_BYTES).then_some(self.reported + SPARE_BYTES)
    }

    /// Whether a majority can store a prefix that may be discarded. The reserve is only enough for one whole checkpoint.
    pub(super) fn fits_prefix(&self, bytes: usize) -> bool {
        bytes as u64 <= self.reported
    }

    /// Whether both logs of the leader together can grow by this much for a checkpoint.
    pub(super) fn fits_checkpoint(&self, bytes: usize) -> bool {
        self.monitor.space().is_none_or(|space| space.fits_checkpoint(bytes))
    }
}
