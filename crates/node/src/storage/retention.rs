//! Decides when to start a segment and when the oldest one is due for deletion.
//!
//! Ages are measured in running time, so a clock that jumps deletes nothing. Neither does a suspend, because a site
//! has to upload its events when it wakes.

use super::from_log;
use crate::Settings;
use enroute_broker::Position;
use enroute_log::{Log, SegmentInfo};
use std::collections::VecDeque;
use std::time::Duration;

/// A segment spans at most this fraction of either limit. Retention deletes whole segments, so this bounds both how
/// long an event outlives the age limit and how far a full log stays below the size limit.
const SEGMENTS_PER_LIMIT: u32 = 8;
const MIB: u64 = 1 << 20;
/// A segment takes at most this fraction of the file system and of the memory limit. A repair reads a whole one.
const SEGMENTS_PER_DEVICE: u64 = 16;
/// A leaf may run on a small device without knowing it. Its segments are larger only to keep their number down.
const LEAF_SEGMENT_BYTES: u64 = 2 * MIB;
const MAX_LEAF_SEGMENTS: u64 = 2_048;

/// The retention limits.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    bytes: u64,
    age: Duration,
    max_segment_bytes: u64,
    /// Whether delivered events are deleted early when the disk is nearly full, as at a leaf.
    pub(super) yields_to_disk: bool,
}

/// The oldest segment, which exceeds a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Due {
    /// Its last position.
    pub upto: Position,
    /// Whether the log exceeds the size limit, and not only the age limit.
    pub is_over_size: bool,
}

impl Limits {
    /// Takes the limits from a node's settings.
    pub fn new(settings: &Settings) -> Limits {
        let max_segment_bytes = enroute_log::Settings::default().segment_bytes;
        Limits { bytes: settings.log_bytes, age: settings.max_age(), max_segment_bytes, yields_to_disk: false }
    }

    /// Adapts the limits to the broker's role, and to the sizes of its disk and its memory, as far as those are known.
    pub(super) fn on_device(self, is_leaf: bool, sizes: [Option<u64>; 2]) -> Limits {
        let of_leaf = is_leaf.then_some(LEAF_SEGMENT_BYTES.max(self.bytes / MAX_LEAF_SEGMENTS));
        let bounds = sizes.into_iter().flatten().map(|size| size / SEGMENTS_PER_DEVICE).chain(of_leaf);
        Limits { max_segment_bytes: bounds.fold(self.max_segment_bytes, u64::min), yields_to_disk: is_leaf, ..self }
    }

    /// The segment size that suits these limits.
    pub fn log_settings(self) -> enroute_log::Settings {
        let bytes = (self.bytes / u64::from(SEGMENTS_PER_LIMIT)).min(self.max_segment_bytes);
        enroute_log::Settings { segment_bytes: (bytes / MIB).max(1) * MIB }
    }

    /// Whether the last segment is large or old enough for a new one to begin.
    pub fn is_segment_due(self, log: &Log, running: Duration) -> bool {
        log.wants_checkpoint() || self.is_active_segment_old(log, running)
    }

    /// Whether the last segment spans enough time to be sealed, which lets retention delete it later.
    fn is_active_segment_old(self, log: &Log, running: Duration) -> bool {
        log.active_since().is_some_and(|since| running.saturating_sub(since) >= self.age / SEGMENTS_PER_LIMIT)
    }

    /// The bytes by which the log exceeds the size limit.
    pub(super) fn excess(self, log: &Log) -> u64 {
        log.used_bytes().saturating_sub(self.bytes)
    }

    /// The oldest segment, if it exceeds a limit.
    pub fn due(self, log: &Log, running: Duration) -> Option<Due> {
        let part = log.oldest_segment()?;
        let is_over_size = log.used_bytes() > self.bytes;
        let upto = end_of(part);
        (is_over_size || running.saturating_sub(part.running) >= self.age).then_some(Due { upto, is_over_size })
    }
}

/// The last position of a segment.
pub(super) fn end_of(part: SegmentInfo) -> Position {
    from_log(enroute_log::Position { number: part.before.number - 1, ..part.before })
}

/// The suspends of this run, which are part of the running time.
#[derive(Debug, Default)]
pub(super) struct Suspends {
    total: Duration,
    /// Oldest first. Those within the span of one segment are merged.
    periods: VecDeque<Period>,
}

#[derive(Debug)]
struct Period {
    /// The running times at which its first and its last suspend were noticed.
    first: Duration,
    last: Duration,
    suspended: Duration,
}

impl Suspends {
    /// Notes the total length of all suspends up to a running time.
    pub(super) fn update(&mut self, total: Duration, running: Duration, limits: Limits) {
        let suspended = total.saturating_sub(std::mem::replace(&mut self.total, total));
        match self.periods.back_mut() {
            _ if suspended.is_zero() => {}
            Some(period) if running.saturating_sub(period.first) < limits.age / SEGMENTS_PER_LIMIT => {
                (period.last, period.suspended) = (running, period.suspended + suspended);
            }
            _ => self.periods.push_back(Period { first: running, last: running, suspended }),
        }
    }

    /// The time for which the machine was suspended after a running time, or a little more. Forgets earlier suspends.
    pub(super) fn since(&mut self, running: Duration) -> Duration {
        while self.periods.pop_front_if(|period| period.last < running).is_some() {}
        self.periods.iter().map(|period| period.suspended).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits(hours: u64) -> Limits {
        Limits { bytes: MIB, age: Duration::from_hours(hours), ..Limits::new(&Settings::default()) }
    }

    #[test]
    fn segments_fit_the_role_the_disk_and_the_memory() {
        let segment = |is_leaf, mib: [Option<u64>; 2]| {
            let limits = Limits::new(&Settings::default()).on_device(is_leaf, mib.map(|mib| Some(mib? * MIB)));
            limits.log_settings().segment_bytes / MIB
        };
        let core = [[None, None], [Some(8), None], [Some(100_000), Some(72)]].map(|sizes| segment(false, sizes));
        assert_eq!((core, segment(true, [Some(100_000), None])), ([64, 1, 4], 2));
    }

    #[test]
    fn only_the_suspends_after_a_segment_s_end_prolong_its_life() {
        let (limits, hours) = (limits(80), Duration::from_hours);
        let mut suspends = Suspends::default();
        for (total, running) in [(0, 1), (100, 102), (101, 104), (101, 150), (131, 200)] {
            suspends.update(hours(total), hours(running), limits);
        }
        assert_eq!([1, 103, 105, 201].map(|end| suspends.since(hours(end))), [131, 131, 30, 0].map(hours));
    }

    #[test]
    fn limits_apply_to_stored_bytes_and_to_running_time() {
        let dir = enroute_testkit::TempDir::new("retention");
        let (limits, hours) = (limits(8), Duration::from_hours);
        let (mut log, _) = Log::open(&dir, limits.log_settings()).unwrap();
        let store = |log: &mut Log, number, running| {
            log.append(enroute_log::Position { life: 1, number }, &vec![0; 600_000]).unwrap();
            log.commit(0, running).unwrap();
        };
        assert!(!limits.is_active_segment_old(&log, hours(100)), "an empty segment is never sealed");
        store(&mut log, 1, hours(2));
        assert_eq!([2, 3].map(|now| limits.is_active_segment_old(&log, hours(now))), [false, true]);
        log.begin_segment(b"").unwrap();
        let upto = Position { incarnation: 1, number: 1 };
        assert_eq!(limits.due(&log, hours(9)), None, "reserved space does not count");
        assert_eq!(limits.due(&log, hours(10)), Some(Due { upto, is_over_size: false }));
        store(&mut log, 2, hours(3));
        assert_eq!(limits.due(&log, hours(3)), Some(Due { upto, is_over_size: true }));
    }
}
