//! The timing of heartbeats and pings, and the detection of a dead link.
//!
//! 1. A link is alive while it carries bytes, even if they complete no frame. It is dead after three keep-alive
//!    intervals and two round trips without any.
//! 2. Each broker sends a heartbeat when it has sent no control message for an interval. With long intervals the brokers
//!    take turns, so that one packet crosses the link in each interval.
//! 3. A ping measures the round trip, and confirms that all earlier bytes have arrived. A link whose interval is longer
//!    than the default is **quiet**: it is pinged only after traffic.

use crate::Moment;
use std::ops::RangeInclusive;
use std::time::Duration;

/// The valid keep-alive intervals in milliseconds.
pub const KEEP_ALIVE_MS: RangeInclusive<u64> = 50..=60_000;
/// The default keep-alive interval in milliseconds.
pub const DEFAULT_KEEP_ALIVE_MS: u64 = 1_000;
/// From this keep-alive interval, the brokers take turns. A shorter one leaves too little time for a late heartbeat.
pub const LONG_KEEP_ALIVE: Duration = Duration::from_secs(30);
/// The longest interval between two checks for silence.
pub const CHECK_INTERVAL: Duration = Duration::from_millis(DEFAULT_KEEP_ALIVE_MS);
/// The interval at which a broker decides whether to send a ping.
pub const PING_PAUSE: Duration = Duration::from_secs(5);
/// Any link is pinged when it has carried this many bytes. That costs at most 2 %.
pub const PING_AFTER_BYTES: u64 = 16 << 10;
/// The interval between pings on a link that is not quiet.
const PING_INTERVAL: Duration = Duration::from_secs(15);
const MAX_MISSED_HEARTBEATS: u32 = 3;

/// The interval of the metered link profile, which replaces only the default one.
pub fn metered_ms(configured_ms: u64) -> u64 {
    if configured_ms == DEFAULT_KEEP_ALIVE_MS { *KEEP_ALIVE_MS.end() } else { configured_ms }
}

/// The keep-alive intervals at one end of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeepAlive {
    /// The interval at which this broker expects heartbeats.
    pub expected: Duration,
    /// The shorter of that interval and the neighbour's, which both brokers use for sending.
    pub heartbeat: Duration,
}

impl KeepAlive {
    /// Combines the intervals of both brokers. A parent adopts a leaf's longer interval, because only the leaf knows what
    /// its uplink costs.
    pub fn new(own: Duration, neighbours: Duration, is_parent: bool) -> KeepAlive {
        let expected = if is_parent { neighbours.max(own) } else { own };
        KeepAlive { expected, heartbeat: expected.min(neighbours) }
    }

    /// The time of the next heartbeat, given the last control messages in both directions.
    pub fn heartbeat_due<T: Moment>(self, has_dialled: bool, sent_at: T, heard_at: T) -> T {
        if self.heartbeat < LONG_KEEP_ALIVE {
            return sent_at + self.heartbeat;
        }
        // This is before the dialler's next turn, and after a leaf's lease request, whose response replaces it.
        let latest = sent_at + self.heartbeat * 197 / 100;
        if has_dialled { latest.min(sent_at.max(heard_at) + self.heartbeat) } else { latest }
    }

    /// Whether the link is pinged only after traffic.
    pub fn is_quiet(self) -> bool {
        self.heartbeat > CHECK_INTERVAL
    }

    /// Whether a ping is due, given the time and the bytes in each direction since the last one.
    pub fn is_ping_due(self, elapsed: Duration, bytes: [u64; 2]) -> bool {
        bytes.iter().any(|bytes| *bytes >= PING_AFTER_BYTES) || !self.is_quiet() && elapsed >= PING_INTERVAL
    }

    /// The interval between two checks for silence.
    pub fn check_period(self) -> Duration {
        self.expected.min(CHECK_INTERVAL)
    }

    /// The silence after which the link is dead.
    pub fn timeout(self, round_trip: Duration) -> Duration {
        // Whole checks only, so that the round trip of a fast link adds none.
        let period = self.check_period();
        self.expected * MAX_MISSED_HEARTBEATS + period * (2 * round_trip).div_duration_f64(period) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which the dialler and the other broker send their heartbeats on an idle link.
    fn heartbeats(interval_seconds: u64, until_seconds: u64) -> [Vec<u64>; 2] {
        let (interval, start) = (Duration::from_secs(interval_seconds), Duration::ZERO);
        let keep_alive = KeepAlive { expected: interval, heartbeat: interval };
        let (mut sent_at, mut times) = ([start; 2], [Vec::new(), Vec::new()]);
        loop {
            let due = [0, 1].map(|side| keep_alive.heartbeat_due(side == 0, sent_at[side], sent_at[1 - side]));
            let side = usize::from(due[1] < due[0]);
            if due[side] > start + Duration::from_secs(until_seconds) {
                return times;
            }
            sent_at[side] = due[side];
            times[side].push((due[side] - start).as_secs());
        }
    }

    #[test]
    fn the_brokers_take_turns_only_with_a_long_interval() {
        assert_eq!(heartbeats(2, 6), [[2, 4, 6], [2, 4, 6]]);
        assert_eq!(heartbeats(60, 360), [[60, 178, 296], [118, 236, 354]]);
    }
}
