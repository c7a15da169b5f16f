//! The time that control messages lose on links with a limited bandwidth.
//!
//! A new publisher waits for the subscriptions of the other brokers, and a slow link can make that wait time out. Its
//! receipts then say so. In a converged network, the oracle accepts such a receipt only if the links explain it, and
//! judges all other publications as strictly as before.

use crate::World;
use crate::wire::Volume;
use enroute_types::Time;
use std::time::Duration;

/// A message that occupies its link for this long is part of a download, and not of a loop of messages.
const LONG_TRANSFER: Duration = Duration::from_secs(1);

/// The delays since the network last converged.
#[derive(Debug, Default)]
pub(crate) struct ControlDelay {
    /// The longest wait of a publisher, and the part of it that the round trips leave.
    timeout: Duration,
    margin: Duration,
    /// The time in which at least one control message was held up, and the end of that time.
    total: Duration,
    until: Time,
    /// The arrival of the last long transfer.
    pub(crate) last_download: Time,
}

impl ControlDelay {
    pub(crate) fn restart(&mut self, timeout: Duration, margin: Duration) {
        *self = ControlDelay { timeout, margin, ..ControlDelay::default() };
    }

    /// Half of the margin suffices, because a download in several parts takes further round trips. A wait that has begun
    /// after the last delay is not explained.
    pub(super) fn explains_timeout(&self, now: Time) -> bool {
        !self.total.is_zero() && 2 * self.total >= self.margin && now.since(self.until) <= self.timeout
    }

    fn add(&mut self, now: Time, held_until: Time) {
        self.total += held_until.since(self.until.max(now));
        self.until = self.until.max(held_until);
    }
}

impl World {
    /// Records the delay of the control message that one side of a connection has just sent.
    pub(crate) fn note_control_delay(&mut self, connection: u64, side: usize, bytes: u64) {
        let Some(connection) = self.net.connections.get(&connection) else { return };
        let edge = &self.net.edges[connection.edge];
        let bandwidth @ Some(_) = edge.impairments.bandwidth.or(edge.bandwidth) else { return };
        let arrival = connection.ends[side].control.last_arrival();
        let delay = &mut self.oracle.control_delay;
        delay.add(self.now, Time(arrival.0.saturating_sub(edge.delay)));
        if Volume::new(bytes, 0).at(bandwidth).time >= LONG_TRANSFER {
            delay.last_download = delay.last_download.max(arrival);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_delays_since_the_last_convergence_explain_a_timeout() {
        let mut delay = ControlDelay::default();
        delay.restart(Duration::from_micros(200), Duration::from_micros(100));
        for _ in 0..10 {
            delay.add(Time(0), Time(30));
        }
        assert!(!delay.explains_timeout(Time(30)), "simultaneous delays count once");
        delay.add(Time(500), Time(520));
        assert!(delay.explains_timeout(Time(720)));
        assert!(!delay.explains_timeout(Time(721)));
        delay.restart(Duration::from_micros(200), Duration::from_micros(100));
        assert!(!delay.explains_timeout(Time(720)));
    }
}
