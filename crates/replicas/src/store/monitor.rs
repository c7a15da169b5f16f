//! Measurements of a replica's disk. The threads that use the disk record them, so reading them never blocks.

use crate::latency::Latency;
use parking_lot::Mutex;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A disk has stalled if an operation has taken this long, and as long as this many of its usual syncs.
const STALL_TIME: Duration = Duration::from_secs(4);
const STALL_SYNCS: u32 = 4;
/// The reserve has this size, but no more than this fraction of the disk. The next checkpoint is added to it.
const RESERVE_BYTES: u64 = 64 << 20;
const RESERVES_PER_DISK: u64 = 8;
/// With less than this above the reserve, the spare and preallocated segments of both logs could consume the reserve.
const SCARCE_BYTES: u64 = 256 << 20;

/// The two logs, and the reads of the event log. Each has a thread.
#[derive(Clone, Copy)]
pub(crate) enum LogKind {
    Raft,
    Events,
    EventReads,
}

/// The measurements. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Monitor(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The start of each log's unfinished operation.
    busy_since: [Option<Instant>; 3],
    syncs: Latency,
    space: Option<Space>,
}

/// An operation on the disk, which ends when this is dropped.
pub(crate) struct Operation(Monitor, LogKind);

/// The free space, and the part of it that events must leave for acknowledgements, retention and checkpoints.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Space {
    pub(crate) available: u64,
    pub(crate) reserve: u64,
}

impl Monitor {
    pub(crate) fn begin(&self, log: LogKind) -> Operation {
        self.0.lock().busy_since[log as usize] = Some(Instant::now());
        Operation(self.clone(), log)
    }

    /// The age of a log's unfinished operation.
    pub(crate) fn wait_of(&self, log: LogKind) -> Duration {
        self.0.lock().busy_since[log as usize].map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// The age of the oldest unfinished operation.
    pub(crate) fn wait(&self) -> Duration {
        self.wait_of(LogKind::Raft).max(self.wait_of(LogKind::Events)).max(self.wait_of(LogKind::EventReads))
    }

    /// The wait beyond which the disk has stalled.
    pub(crate) fn stall_limit(&self) -> Duration {
        STALL_TIME.max(STALL_SYNCS * self.sync_latency())
    }

    pub(super) fn record_sync(&self, duration: Duration) {
        self.0.lock().syncs.record(duration);
    }

    /// The typical duration of a commit of the Raft log.
    pub(crate) fn sync_latency(&self) -> Duration {
        self.0.lock().syncs.median()
    }

    /// Measures the free space for a log whose last checkpoint has this size. It blocks.
    pub(super) fn measure_space(&self, dir: &Path, checkpoint_bytes: u64) {
        let disk = enroute_node::replication::file_system(dir).filter(|disk| disk.size_bytes > 0);
        self.set_space(disk.map(|disk| Space {
            available: disk.available_bytes,
            reserve: RESERVE_BYTES.min(disk.size_bytes / RESERVES_PER_DISK) + 2 * checkpoint_bytes,
        }));
    }

    pub(crate) fn set_space(&self, space: Option<Space>) {
        self.0.lock().space = space;
    }

    /// Returns `None` if the system does not tell, in which case only a failed write reveals a full disk.
    pub(crate) fn space(&self) -> Option<Space> {
        self.0.lock().space
    }

    /// Whether the logs should keep no space that they can do without.
    pub(crate) fn is_space_scarce(&self) -> bool {
        self.space().is_some_and(|space| space.available < space.reserve + SCARCE_BYTES)
    }
}

impl Drop for Operation {
    fn drop(&mut self) {
        let Operation(Monitor(state), log) = self;
        state.lock().busy_since[*log as usize] = None;
    }
}

impl Space {
    /// The bytes of the Raft log that a member which is behind may hold back while space is scarce. A snapshot that is
    /// being sent can hold back as many in the event log.
    pub(super) fn allowance(self) -> u64 {
        self.room() / 2
    }

    /// The bytes of events that fit above the reserve. Each is written to both logs.
    pub(crate) fn room(self) -> u64 {
        self.available.saturating_sub(self.reserve) / 2
    }

    /// Whether a checkpoint can add this much to both logs together, and leave some of the reserve.
    pub(crate) fn fits_checkpoint(self, bytes: usize) -> bool {
        bytes as u64 <= self.available - self.available / 16
    }
}
