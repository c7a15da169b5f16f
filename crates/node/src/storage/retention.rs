//! Decides when to start a segment and when the oldest one is due for deletion.
//!
//! Ages are measured in running time, so a clock that jumps deletes nothing. Neither does a suspend, because a site
//! has to upload its events when it wakes.

use super::from_log;
use crate::Settings;
use enroute_broker::Position;
use enroute_log::Log;
use std::collections::VecDeque;
use std::time::Duration;

/// A segment spans at most this fraction of either limit. Retention deletes whole segments, so this bounds both how
/// long an event outlives the age limit and how far a full log stays below the size limit.
const SEGMENTS_PER_LIMIT: u32 = 8;
const MIB: u64 = 1 << 20;

/// The retention limits.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    bytes: u64,
    age: Duration,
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
        Limits { bytes: settings.log_bytes, age: settings.max_age() }
    }

    /// The segment size that suits these limits.
    pub fn log_settings(self) -> enroute_log::Settings {
        let largest = enroute_log::Settings::default().segment_bytes;
        enroute_log::Settings {
            segment_bytes: (self.bytes / u64::from(SEGMENTS_PER_LIMIT) / MIB * MIB).clamp(MIB, largest),
        }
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
        let upto = from_log(enroute_log::Position { number: part.before.number - 1, ..part.before });
        (is_over_size || running.saturating_sub(part.running) >= self.age).then_some(Due { upto, is_over_size })
    }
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

    #[test]
    fn only_the_suspends_after_a_segment_s_end_prolong_its_life() {
        let (limits, hours) = (Limits { bytes: MIB, age: Duration::from_hours(80) }, Duration::from_hours);
        let mut suspends = Suspends::default();
        for (total, running) in [(0, 1), (100, 102), (101, 104), (101, 150), (131, 200)] {
            suspends.update(hours(total), hours(running), limits);
        }
        assert_eq!([1, 103, 105, 201].map(|end| suspends.since(hours(end))), [131, 131, 30, 0].map(hours));
    }

    #[test]
    fn limits_apply_to_stored_bytes_and_to_running_time() {
        let dir = enroute_testkit::TempDir::new("retention");
        let (limits, hours) = (Limits { bytes: MIB, age: Duration::from_hours(8) }, Duration::from_hours);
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
