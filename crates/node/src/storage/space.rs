//! Divides the free disk space into room for events and a reserve.
//!
//! The reserve is for acknowledgements, the records of retention, the next checkpoint and the small files.

use super::LOG_DIRECTORY;
use super::retention::Limits;
use crate::platform::disk_usage;
use enroute_log::Log;
use enroute_session::DiskUsage;
use std::path::Path;

/// The reserve is half a segment, which is at most 32 MiB, but no more than this fraction of the disk.
const RESERVES_PER_DISK: u64 = 8;
const MIN_RESERVE_BYTES: u64 = 256 << 10;
/// More room than all unstored events can take. The core is not told about changes above it.
pub const AMPLE_BYTES: u64 = 1 << 30;

/// One measurement of the log's file system.
#[derive(Clone, Copy, Debug)]
pub(super) struct Space {
    available: u64,
    reserve: u64,
    limits: Limits,
}

impl Space {
    /// Returns `None` if the system does not tell, in which case only a failed write reveals a full disk.
    pub(super) fn measure(data_dir: &Path, log: Option<&Log>, limits: Limits) -> Option<Space> {
        let disk = file_system(data_dir).filter(|disk| disk.size_bytes > 0)?;
        let base = (limits.log_settings().segment_bytes / 2).min(disk.size_bytes / RESERVES_PER_DISK);
        let reserve = base.max(MIN_RESERVE_BYTES) + log.map_or(0, Log::checkpoint_bytes);
        Some(Space { available: disk.available_bytes, reserve, limits })
    }

    /// Whether a whole segment can be allocated in advance without touching the reserve.
    pub(super) fn fits_segment(self) -> bool {
        self.available >= self.reserve + self.limits.log_settings().segment_bytes
    }

    /// Whether events would reach the reserve before another two segments are full.
    pub(super) fn is_scarce(room: u64, limits: Limits) -> bool {
        room < 2 * limits.log_settings().segment_bytes
    }

    /// The room for events. It includes what the last segment has allocated, and what retention is about to delete.
    pub(super) fn room(self, log: Option<&Log>) -> u64 {
        let in_log = log.map_or(0, |log| log.unused_bytes() + self.limits.excess(log));
        self.available.saturating_add(in_log).saturating_sub(self.reserve).min(AMPLE_BYTES)
    }
}

/// The size and the free space of the log's file system.
pub fn file_system(data_dir: &Path) -> Option<DiskUsage> {
    // The log's directory can be on another file system. It does not exist until the broker stores something.
    disk_usage(&data_dir.join(LOG_DIRECTORY)).or_else(|| disk_usage(data_dir))
}
