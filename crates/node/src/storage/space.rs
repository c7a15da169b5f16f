//! Divides the free disk space into room for events and a reserve.
//!
//! The reserve is for acknowledgements, the records of retention, the next checkpoint and the small files.

use super::LOG_DIRECTORY;
use super::retention::Limits;
use crate::platform::disk_usage;
use enroute_client_core::DiskUsage;
use enroute_log::Log;
use std::path::Path;

/// The reserve is half a usual segment, which is at most 32 MiB, but no more than this fraction of the disk.
const RESERVES_PER_DISK: u64 = 8;
/// A segment that a large checkpoint has enlarged needs only this fraction, for its summaries. Half of it could leave
/// no room for a whole log on a disk that was chosen for usual segments.
const RESERVES_PER_ENLARGED_SEGMENT: u64 = 16;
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
        let reserve = base_reserve(limits, disk.size_bytes) + log.map_or(0, Log::checkpoint_bytes);
        Some(Space { available: disk.available_bytes, reserve, limits })
    }

    /// The space that the log has or could take.
    pub(super) fn capacity(self, log: &Log) -> u64 {
        self.available.saturating_add(log.bytes())
    }

    /// Whether a whole segment can be allocated in advance without touching the reserve.
    pub(super) fn fits_segment(self) -> bool {
        self.available >= self.reserve + self.limits.log_settings().segment_bytes
    }

    /// Whether events would reach the reserve before another two segments are full.
    pub(super) fn is_scarce(room: u64, limits: Limits) -> bool {
        room < 2 * limits.log_settings().segment_bytes
    }

    /// The room for copies of waiting events. They make room in turn, so they may take a quarter of the reserve.
    pub(super) fn room_for_copies(self, log: &Log) -> u64 {
        self.available.saturating_add(log.unused_bytes()).saturating_sub(self.reserve - self.reserve / 4)
    }

    /// The room for events. It includes what the last segment has allocated, and what retention is about to delete.
    pub(super) fn room(self, log: Option<&Log>) -> u64 {
        let in_log = log.map_or(0, |log| log.unused_bytes() + self.limits.excess(log));
        self.available.saturating_add(in_log).saturating_sub(self.reserve).min(AMPLE_BYTES)
    }
}

/// The reserve without the room for a checkpoint.
fn base_reserve(limits: Limits, disk_bytes: u64) -> u64 {
    let of_usual = limits.with_checkpoint(0, None).log_settings().segment_bytes / 2;
    let of_enlarged = limits.log_settings().segment_bytes / RESERVES_PER_ENLARGED_SEGMENT;
    of_usual.max(of_enlarged).min(disk_bytes / RESERVES_PER_DISK).max(MIN_RESERVE_BYTES)
}

/// The size and the free space of the log's file system.
pub fn file_system(data_dir: &Path) -> Option<DiskUsage> {
    // The log's directory can be on another file system. It does not exist until the broker stores something.
    disk_usage(&data_dir.join(LOG_DIRECTORY)).or_else(|| disk_usage(data_dir))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Settings;

    const MIB: u64 = 1 << 20;

    #[test]
    fn enlarged_segments_add_little_to_the_reserve() {
        let reserve_mib = |is_leaf, checkpoint_mib| {
            let limits = Limits::new(&Settings::default()).on_device(is_leaf, None, None);
            base_reserve(limits.with_checkpoint(checkpoint_mib * MIB, None), u64::MAX) / MIB
        };
        assert_eq!([0, 1, 100].map(|checkpoint| reserve_mib(true, checkpoint)), [1, 1, 4]);
        assert_eq!([0, 1, 100].map(|checkpoint| reserve_mib(false, checkpoint)), [32, 32, 32]);
    }
}
