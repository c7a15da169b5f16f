//! Decides when to start a segment and when the oldest one is due for deletion.
//!
//! Ages are measured in running time, so a clock that jumps deletes nothing. Neither does a suspend, because a site
//! has to upload its events when it wakes.

use super::from_log;
use crate::Settings;
use enroute_broker::{Erasure, Keeping, LOG_FORMAT};
use enroute_log::{Log, SegmentInfo};
use enroute_types::{Position, Time};
use std::collections::VecDeque;
use std::time::Duration;

/// A segment spans at most this fraction of either limit. Retention deletes whole segments, so this bounds both how
/// long an event outlives the age limit and how far a full log stays below the size limit.
const SEGMENTS_PER_LIMIT: u32 = 8;
const MIB: u64 = 1 << 20;
/// A segment takes at most this fraction of the file system and of the memory limit, unless its checkpoint is large.
const SEGMENTS_PER_DEVICE: u64 = 16;
/// A leaf may run on a small device without knowing it. Its segments are larger only to keep their number down.
const LEAF_SEGMENT_BYTES: u64 = 2 * MIB;
const MAX_LEAF_SEGMENTS: u64 = 2_048;
/// Each segment repeats the stored state, so it is this many times as large as its checkpoint if the limits allow.
const SEGMENT_BYTES_PER_CHECKPOINT_BYTE: u64 = 16;

/// The retention limits.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    bytes: u64,
    /// The age limit of the history.
    age: Duration,
    /// That of waiting events, which is never lower.
    erasure_age: Option<Duration>,
    /// The size that suits the role and the device.
    usual_segment_bytes: u64,
    /// The size that the last checkpoint asks for, as far as the disk has space.
    stateful_segment_bytes: u64,
    max_segment_bytes: u64,
    /// Whether delivered events are deleted early when the disk is nearly full, as at a leaf.
    pub(super) yields_to_disk: bool,
}

/// The oldest segment, which retention wants to delete.
#[derive(Clone, Copy, Debug)]
pub struct Due {
    /// Its last position.
    pub upto: Position,
    /// Whether the log exceeds the size limit, and not only the age limit.
    pub is_over_size: bool,
    segment_bytes: u64,
    /// The size of the log, and its limit.
    log_bytes: u64,
    max_bytes: u64,
    erasure: Erasure,
    /// Whether the log takes copies. That of a replica set may still have its first format.
    has_newest_format: bool,
}

/// Two requests are the same if they ask for one segment for one reason. The sizes change with every commit.
impl PartialEq for Due {
    fn eq(&self, other: &Due) -> bool {
        self.upto == other.upto && self.is_over_size == other.is_over_size
    }
}

impl Due {
    /// The terms for its waiting events. `room` is the space that their copies may take, if that is known.
    pub fn keeping(self, room: Option<u64>, may_copy: bool) -> Keeping {
        let may_copy = may_copy && self.has_newest_format;
        let room = room.unwrap_or(u64::MAX);
        let budget = self.max_bytes.min(self.log_bytes.saturating_add(room)) / 2;
        // Without copies, the segments with waiting events stay until the log exceeds its limit by the budget.
        let excess = self.log_bytes.saturating_sub(self.max_bytes);
        let is_exhausted = !may_copy && excess > budget;
        let budget = if is_exhausted { 0 } else { budget };
        Keeping { budget, room, segment_bytes: self.segment_bytes, excess, erasure: self.erasure, may_copy }
    }
}

impl Limits {
    /// Takes the limits from a node's settings.
    pub fn new(settings: &Settings) -> Limits {
        let max_segment_bytes = enroute_log::Settings::default().segment_bytes;
        Limits {
            bytes: settings.log_bytes,
            age: settings.max_age(),
            erasure_age: settings.retention_age,
            usual_segment_bytes: max_segment_bytes,
            stateful_segment_bytes: 0,
            max_segment_bytes,
            yields_to_disk: false,
        }
    }

    /// Adapts the limits to the broker's role, and to the sizes of its disk and its memory, as far as those are known.
    pub(super) fn on_device(self, is_leaf: bool, disk_bytes: Option<u64>, memory_bytes: Option<u64>) -> Limits {
        let of_leaf = is_leaf.then_some(LEAF_SEGMENT_BYTES.max(self.bytes / MAX_LEAF_SEGMENTS));
        let of_device = disk_bytes.into_iter().chain(memory_bytes).map(|size| size / SEGMENTS_PER_DEVICE);
        Limits {
            usual_segment_bytes: of_device.chain(of_leaf).fold(self.usual_segment_bytes, u64::min),
            // The summaries of a few segments stay in memory, and grow with them.
            max_segment_bytes: self.max_segment_bytes.min(memory_bytes.unwrap_or(u64::MAX)),
            yields_to_disk: is_leaf,
            ..self
        }
    }

    /// Adapts the limits to the size of the last checkpoint. `capacity` is the disk space that the log has or could
    /// take. It counts like the size limit, so that a full disk has several segments to delete.
    pub(super) fn with_checkpoint(self, checkpoint_bytes: u64, capacity: Option<u64>) -> Limits {
        let wanted = checkpoint_bytes * SEGMENT_BYTES_PER_CHECKPOINT_BYTE;
        let possible = capacity.unwrap_or(u64::MAX) / u64::from(SEGMENTS_PER_LIMIT);
        Limits { stateful_segment_bytes: wanted.min(possible), ..self }
    }

    /// The segment size that suits these limits.
    pub fn log_settings(self) -> enroute_log::Settings {
        let wanted = self.usual_segment_bytes.max(self.stateful_segment_bytes);
        let bytes = wanted.min(self.max_segment_bytes).min(self.bytes / u64::from(SEGMENTS_PER_LIMIT));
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
        self.due_of(log, log.oldest_segment()?, log.used_bytes(), running)
    }

    /// As [`Limits::due`], but as if the segments up to `released` were deleted already.
    pub fn due_after(self, log: &Log, released: Position, running: Duration) -> Option<Due> {
        let mut used_bytes = log.used_bytes();
        for part in log.sealed_segments() {
            if end_of(part) > released {
                return self.due_of(log, part, used_bytes, running);
            }
            used_bytes -= part.bytes;
        }
        None
    }

    /// The oldest segment, whether it exceeds a limit or not.
    pub(super) fn oldest(self, log: &Log, running: Duration) -> Option<Due> {
        Some(self.describe(log, log.oldest_segment()?, log.used_bytes(), running))
    }

    fn due_of(self, log: &Log, part: SegmentInfo, used_bytes: u64, running: Duration) -> Option<Due> {
        let due = self.describe(log, part, used_bytes, running);
        (due.is_over_size || running.saturating_sub(part.running) >= self.age).then_some(due)
    }

    fn describe(self, log: &Log, part: SegmentInfo, log_bytes: u64, running: Duration) -> Due {
        let erasure = match self.erasure_age.and_then(|age| running.checked_sub(age)) {
            Some(limit) if part.running <= limit => Erasure::Everything,
            Some(limit) => Erasure::Before(Time(0) + limit),
            None => Erasure::Nothing,
        };
        let is_over_size = log_bytes > self.bytes;
        Due {
            upto: end_of(part),
            is_over_size,
            segment_bytes: part.bytes,
            log_bytes,
            max_bytes: self.bytes,
            erasure,
            has_newest_format: log.format() >= LOG_FORMAT,
        }
    }
}

/// The last position of a segment.
fn end_of(part: SegmentInfo) -> Position {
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
                period.last = running;
                period.suspended += suspended;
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

    fn retaining(mib: u64) -> Limits {
        Limits { bytes: mib * MIB, ..Limits::new(&Settings::default()) }
    }

    fn segment_mib(limits: Limits) -> u64 {
        limits.log_settings().segment_bytes / MIB
    }

    #[test]
    fn segments_fit_the_role_the_disk_and_the_memory() {
        let segment = |is_leaf, mib: [Option<u64>; 2]| {
            let [disk, memory] = mib.map(|mib| Some(mib? * MIB));
            segment_mib(Limits::new(&Settings::default()).on_device(is_leaf, disk, memory))
        };
        let core = [[None, None], [Some(8), None], [Some(100_000), Some(72)]].map(|sizes| segment(false, sizes));
        assert_eq!((core, segment(true, [Some(100_000), None])), ([64, 1, 4], 2));
    }

    #[test]
    fn a_checkpoint_takes_a_small_part_of_its_segment() {
        let leaf = retaining(1_024).on_device(true, None, None);
        let sizes = [0, 128 << 10, MIB, 2 * MIB, 100 * MIB].map(|bytes| segment_mib(leaf.with_checkpoint(bytes, None)));
        assert_eq!(sizes, [2, 2, 16, 32, 64]);
        let core = retaining(1_024).on_device(false, None, Some(128 * MIB));
        assert_eq!([0, 5 * MIB].map(|bytes| segment_mib(core.with_checkpoint(bytes, None))), [8, 64]);
        assert_eq!(segment_mib(leaf.with_checkpoint(MIB, None).with_checkpoint(0, None)), 2, "the state has shrunk");
    }

    #[test]
    fn a_large_checkpoint_leaves_several_segments_in_the_log_and_on_the_disk() {
        let segment = |retention, capacity, memory| {
            let limits = retaining(retention).on_device(true, None, Some(memory * MIB));
            segment_mib(limits.with_checkpoint(5 * MIB, Some(capacity * MIB)))
        };
        assert_eq!(segment(128, 100_000, 1_024), 16);
        assert_eq!(segment(1_024, 40, 1_024), 5);
        assert_eq!(segment(1_024, 100_000, 32), 32);
        assert_eq!(segment(10, 16, 32), 1);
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
        let due = limits.due(&log, hours(10)).unwrap();
        assert_eq!((due.upto, due.is_over_size, due.erasure), (upto, false, Erasure::Nothing));
        store(&mut log, 2, hours(3));
        assert!(limits.due(&log, hours(3)).is_some_and(|due| due.upto == upto && due.is_over_size));
        let erasing = Limits { erasure_age: Some(hours(9)), ..limits };
        let erasures = [8, 10, 11].map(|now| erasing.due(&log, hours(now)).unwrap().erasure);
        assert_eq!(erasures, [Erasure::Nothing, Erasure::Before(Time(0) + hours(1)), Erasure::Everything]);
    }

    #[test]
    fn the_budget_is_half_of_the_limit_or_of_the_disk() {
        let due = |log_bytes| Due {
            upto: Position::default(),
            is_over_size: false,
            segment_bytes: 10,
            log_bytes,
            max_bytes: 100,
            erasure: Erasure::Nothing,
            has_newest_format: true,
        };
        assert_eq!([None, Some(500), Some(20)].map(|room| due(40).keeping(room, true).budget), [50, 50, 30]);
        assert_eq!([150, 151].map(|log_bytes| due(log_bytes).keeping(None, false).budget), [50, 0]);
        assert_eq!(Due { has_newest_format: false, ..due(151) }.keeping(None, true).budget, 0);
    }
}
