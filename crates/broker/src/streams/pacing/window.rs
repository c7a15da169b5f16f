//! The send window towards one broker: the number of bytes that may be in the network at a time.
//!
//! The sender inserts a probe after each quarter of the window, and the receiver echoes it. An echo frees the bytes
//! before its probe and measures the round trip. The shortest round trip is the **base**, and any excess is time spent
//! in queues. The rule for the window resembles that of FAST TCP: the bytes in flight are scaled by the ratio of the
//! target round trip to the measured one, and a constant is added, which makes senders share a link.

use crate::Time;
use std::collections::VecDeque;
use std::time::Duration;

/// The fewest bytes between two probes, which limits their overhead to about 5 %. Also the constant of the rule.
const MIN_PROBE_SPACING: u64 = 2 << 10;
const MAX_PROBE_SPACING: u64 = 256 << 10;
const MIN_WINDOW: u64 = 2 * MIN_PROBE_SPACING;
const INITIAL_WINDOW: u64 = 4 * MIN_PROBE_SPACING;
const MAX_WINDOW: u64 = 16 << 20;
/// The factor by which messages that other readers get anyway may exceed a window. Another reader's window can grow
/// fourfold with one echo, just before the same echo of this reader arrives.
const OVERDRAFT: u64 = 6;
/// The time that events may spend in queues, in addition to half of the base.
const QUEUEING_ALLOWANCE: Duration = Duration::from_millis(150);
/// The base of a window that has collapsed is measured again after this long, and after at least 20 round trips.
const BASE_LIFETIME: Duration = Duration::from_secs(10);
const MIN_PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_PROBE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    /// The next probe precedes all events, so it measures the base.
    #[default]
    Measuring,
    Open,
    /// Nothing is sent until all probes have been echoed.
    Draining,
}

#[derive(Clone, Copy, Debug)]
enum Purpose {
    Base,
    /// Measures the round trip with this many bytes in flight.
    Load(u64),
    /// Replaces probes that may have been lost.
    Retry,
}

#[derive(Clone, Copy, Debug)]
struct Probe {
    number: u64,
    sent_at: Time,
    /// The bytes that were sent before it.
    upto: u64,
    purpose: Purpose,
}

/// A measured round trip.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) round_trip: Duration,
    pub(super) measured_at: Time,
}

/// See the [module documentation](self).
#[derive(Debug)]
pub(super) struct SendWindow {
    phase: Phase,
    /// The results of the rule for the last echoes. The largest counts, so one delayed echo has no effect.
    estimates: [u64; 4],
    /// The bytes that have been sent, those before the last probe, and those before the last echoed one.
    sent: u64,
    probed: u64,
    confirmed: u64,
    probes: VecDeque<Probe>,
    base: Option<Sample>,
    latest: Option<Sample>,
    /// The number of timeouts since the last echo.
    timeouts: u32,
}

impl Default for SendWindow {
    fn default() -> SendWindow {
        SendWindow {
            phase: Phase::Measuring,
            estimates: [INITIAL_WINDOW; 4],
            sent: 0,
            probed: 0,
            confirmed: 0,
            probes: VecDeque::new(),
            base: None,
            latest: None,
            timeouts: 0,
        }
    }
}

impl SendWindow {
    /// Whether the confirmed bytes, the open probes and the sent bytes are in this order.
    pub(super) fn is_consistent(&self) -> bool {
        let probes = self.probes.iter().map(|probe| probe.upto);
        [self.confirmed].into_iter().chain(probes).chain([self.probed, self.sent]).is_sorted()
    }

    fn limit(&self) -> u64 {
        self.estimates.into_iter().fold(MIN_WINDOW, u64::max)
    }

    /// Whether another message may be sent. It may be larger than the room that is left.
    ///
    /// A message that fills the window alone may be followed by a second one. Otherwise only one link of the path
    /// would be busy at a time.
    pub(super) fn has_room(&self) -> bool {
        let is_one_message = self.probes.len() == 1 && self.probed == self.sent;
        self.phase != Phase::Draining && (self.sent - self.confirmed < self.limit() || is_one_message)
    }

    /// Whether a message may be sent that crosses the first link in any case.
    pub(super) fn can_overdraw(&self) -> bool {
        self.has_room() || self.phase != Phase::Draining && (self.sent - self.confirmed) / OVERDRAFT < self.limit()
    }

    /// Admits any number of bytes, for a sender that will handle no further echo.
    pub(super) fn remove_limit(&mut self) {
        (self.phase, self.estimates) = (Phase::Open, [u64::MAX; 4]);
    }

    pub(super) fn on_sent(&mut self, bytes: usize) {
        self.sent += bytes as u64;
    }

    /// Whether a probe has to precede the next message.
    pub(super) fn needs_base(&self) -> bool {
        self.phase == Phase::Measuring
    }

    pub(super) fn needs_probe(&self) -> bool {
        self.sent - self.probed >= (self.limit() / 4).clamp(MIN_PROBE_SPACING, MAX_PROBE_SPACING)
    }

    pub(super) fn has_probes(&self) -> bool {
        !self.probes.is_empty()
    }

    pub(super) fn latest(&self) -> Option<Sample> {
        self.latest
    }

    pub(super) fn on_probe_sent(&mut self, number: u64, now: Time) {
        let purpose = match self.phase {
            _ if self.timeouts > 0 => Purpose::Retry,
            Phase::Measuring => Purpose::Base,
            Phase::Open | Phase::Draining => Purpose::Load(self.sent - self.confirmed),
        };
        if self.phase == Phase::Measuring {
            self.phase = Phase::Open;
        }
        self.probed = self.sent;
        self.probes.push_back(Probe { number, sent_at: now, upto: self.sent, purpose });
    }

    /// The time without an echo after which another probe is sent. No event is sent again because of it.
    pub(super) fn timeout(&self, at_least: Duration) -> Duration {
        let measured = self.latest.map_or(Duration::ZERO, |it| 2 * it.round_trip);
        let first = measured.max(at_least).max(MIN_PROBE_TIMEOUT);
        first.saturating_mul(1 << self.timeouts.min(5)).min(MAX_PROBE_TIMEOUT)
    }

    pub(super) fn on_timeout(&mut self) {
        self.timeouts += 1;
    }

    /// Handles an echo, which stands for those of all earlier probes too.
    pub(super) fn on_echo(&mut self, number: u64, now: Time) {
        let Some(place) = self.probes.iter().position(|probe| probe.number == number) else { return };
        let Some(probe) = self.probes.drain(..=place).next_back() else { return };
        let round_trip = now.since(probe.sent_at);
        let sample = Sample { round_trip, measured_at: now };
        (self.confirmed, self.latest, self.timeouts) = (probe.upto, Some(sample), 0);
        let known = self.base.filter(|base| base.round_trip < round_trip && !matches!(probe.purpose, Purpose::Base));
        let Sample { round_trip: base, measured_at } = *self.base.insert(known.unwrap_or(sample));
        if let Purpose::Load(in_flight) = probe.purpose {
            let is_delayed = self.adapt(in_flight, round_trip, base);
            // A path that has become longer, or is loaded by others, would otherwise keep the window at its minimum.
            if is_delayed && self.limit() <= INITIAL_WINDOW && now.since(measured_at) > BASE_LIFETIME.max(20 * base) {
                self.phase = Phase::Draining;
            }
        }
        if self.phase == Phase::Draining && self.probes.is_empty() {
            self.phase = Phase::Measuring;
        }
    }

    /// Applies the rule, and returns whether the round trip exceeds the target.
    fn adapt(&mut self, in_flight: u64, round_trip: Duration, base: Duration) -> bool {
        let allowance = base / 2 + QUEUEING_ALLOWANCE;
        let queueing = round_trip - base;
        let scaled = u128::from(in_flight) * (base + allowance).as_micros() / round_trip.as_micros().max(1);
        let mut estimate = scaled.min(4 * u128::from(in_flight)) as u64;
        if queueing < allowance / 4 {
            estimate = estimate.max(2 * in_flight);
        }
        estimate += MIN_PROBE_SPACING;
        // Few bytes in flight say nothing about the path, unless even those are delayed.
        if queueing <= allowance {
            estimate = estimate.max(self.limit());
        }
        self.estimates.rotate_left(1);
        self.estimates[3] = estimate.min(MAX_WINDOW);
        queueing > allowance
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MESSAGE_BYTES: u64 = 700;

    /// A sender that always has more, on a link with a rate in bytes per second.
    #[derive(Default)]
    struct Path {
        window: SendWindow,
        now: Time,
        /// The time at which the link has sent all that is queued.
        free_at: Time,
        echoes: VecDeque<(Time, u64)>,
        probes: u64,
    }

    impl Path {
        fn probe(&mut self, round_trip: Duration) {
            self.probes += 1;
            self.window.on_probe_sent(self.probes, self.now);
            self.echoes.push_back((self.free_at.max(self.now) + round_trip, self.probes));
        }

        /// Returns the share of the rate that is used, and the longest time that a message is queued.
        fn run(&mut self, rate: u64, round_trip: Duration, span: Duration) -> (f64, Duration) {
            let (end, confirmed, mut longest) = (self.now + span, self.window.confirmed, Duration::ZERO);
            while self.now < end {
                while self.window.has_room() {
                    if self.window.needs_base() {
                        self.probe(round_trip);
                    }
                    longest = longest.max(self.free_at.since(self.now));
                    self.free_at = self.free_at.max(self.now) + Duration::from_micros(MESSAGE_BYTES * 1_000_000 / rate);
                    self.window.on_sent(MESSAGE_BYTES as usize);
                    if self.window.needs_probe() {
                        self.probe(round_trip);
                    }
                }
                let (at, number) = self.echoes.pop_front().expect("a full window has a probe");
                self.now = at;
                self.window.on_echo(number, at);
                if self.window.needs_probe() {
                    self.probe(round_trip);
                }
            }
            ((self.window.confirmed - confirmed) as f64 / rate as f64 / span.as_secs_f64(), longest)
        }
    }

    #[test]
    fn the_window_fills_a_link_and_keeps_its_queue_short() {
        for rate in [2_000, 8_000, 32_000, 125_000, 1_250_000] {
            for round_trip in [1, 100, 600, 3_000].map(Duration::from_millis) {
                let mut path = Path::default();
                path.run(rate, round_trip, Duration::from_secs(2) + 15 * round_trip);
                let (used, queued) = path.run(rate, round_trip, Duration::from_secs(200));
                let limit = round_trip + 2 * QUEUEING_ALLOWANCE + Duration::from_millis(INITIAL_WINDOW * 1_000 / rate);
                assert!(used > 0.9 && queued < limit, "{rate} B/s, {round_trip:?}: {used:.2} used, {queued:?} queued");
            }
        }
    }

    #[test]
    fn the_window_admits_two_messages_of_any_size() {
        let mut window = SendWindow::default();
        window.on_probe_sent(0, Time::default());
        window.on_echo(0, Time::default());
        for number in 1..=2 {
            assert!(window.has_room());
            window.on_sent(100_000);
            window.on_probe_sent(number, Time::default());
        }
        assert!(!window.has_room());
    }

    #[test]
    fn the_window_recovers_when_the_path_becomes_longer() {
        let (mut path, minute) = (Path::default(), Duration::from_secs(60));
        path.run(125_000, Duration::from_millis(100), minute);
        path.run(125_000, Duration::from_millis(3_500), 2 * minute);
        let (used, _) = path.run(125_000, Duration::from_millis(3_500), minute);
        assert!(used > 0.9, "{used:.2}");
    }
}
