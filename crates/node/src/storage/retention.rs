//! Decides when to start a segment and when the oldest one is due for deletion.
//!
//! Ages are measured in running time, so a clock that jumps deletes nothing.

use super::from_log;
use crate::Settings;
use enroute_broker::Position;
use enroute_log::Log;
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

#[cfg(test)]
mod tests {
    use super::*;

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
