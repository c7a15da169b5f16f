//! The send window towards one broker: the number of bytes that may be in the network at a time.
//!
//! The sender inserts a probe after each quarter of the window, and the receiver echoes it. An echo frees the bytes
//! before its probe and measures the round trip. The shortest round trip is the **base**, and any excess is time spent
//! in queues. The rule for the window resembles that of FAST TCP: the bytes in flight are scaled by the ratio of the
//! target round trip to the measured one, and a constant is added, which makes senders share a link.
//!
//! A member of a [convoy](super::convoy) also counts the bytes that it has **ceded** to other members. Those may not
//! cross its own bottleneck, so a second account limits its own bytes to what its path has been seen to carry.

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
/// The overdraft admits this many messages of any size.
const OVERDRAFT_MESSAGES: usize = 4;
/// The time that events may spend in queues, in addition to half of the base.
const QUEUEING_ALLOWANCE: Duration = Duration::from_millis(150);
/// Above this base, the rule would at most double a window, and its ramp would delay a burst by seconds. The window of
/// a feed then grows fourfold while the path has no queue at all. Other windows must not, because the members of a convoy
/// can measure each other's queue as their base.
const LONG_PATH: Duration = Duration::from_millis(300);
/// The base of a window that has collapsed is measured again after this long, and after at least 20 round trips.
const BASE_LIFETIME: Duration = Duration::from_secs(10);
/// A window has collapsed if it holds no more than this many bytes, or this many messages.
const COLLAPSED_BYTES: u64 = 2 * INITIAL_WINDOW;
const COLLAPSED_MESSAGES: u64 = 6;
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
    /// Nothing is sent until the next echo.
    Held,
}

#[derive(Clone, Copy, Debug)]
enum Purpose {
    Base,
    /// Measures the round trip with bytes in flight.
    Load,
    /// Replaces probes that may have been lost.
    Retry,
}

#[derive(Clone, Copy, Debug)]
struct Probe {
    number: u64,
    sent_at: Time,
    total: Mark,
    own: Mark,
    purpose: Purpose,
}

/// A measured round trip.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) round_trip: Duration,
    pub(super) measured_at: Time,
}

/// The state of an account when a probe was sent.
#[derive(Clone, Copy, Debug)]
struct Mark {
    sent: u64,
    in_flight: u64,
}

/// A count of bytes, and the limit on those in flight.
#[derive(Debug)]
struct Account {
    /// The results of the rule for the last echoes. The largest counts, so one delayed echo has no effect.
    estimates: [u64; 4],
    /// The bytes that have been sent, those before the last probe, and those before the last echoed one.
    sent: u64,
    probed: u64,
    confirmed: u64,
}

impl Default for Account {
    fn default() -> Account {
        Account { estimates: [INITIAL_WINDOW; 4], sent: 0, probed: 0, confirmed: 0 }
    }
}

impl Account {
    fn limit(&self) -> u64 {
        self.estimates.into_iter().fold(MIN_WINDOW, u64::max)
    }

    fn is_below(&self, limits: u64) -> bool {
        (self.sent - self.confirmed) / limits < self.limit()
    }

    fn needs_probe(&self) -> bool {
        self.sent - self.probed >= (self.limit() / 4).clamp(MIN_PROBE_SPACING, MAX_PROBE_SPACING)
    }

    fn on_probe_sent(&mut self) -> Mark {
        self.probed = self.sent;
        Mark { sent: self.sent, in_flight: self.sent - self.confirmed }
    }

    /// Applies the rule.
    fn adapt(&mut self, in_flight: u64, round_trip: Duration, base: Duration, may_shrink: bool, serves_feed: bool) {
        let scaled = u128::from(in_flight) * (base + allowance(base)).as_micros() / round_trip.as_micros().max(1);
        let mut estimate = scaled.min(4 * u128::from(in_flight)) as u64;
        if serves_feed && base > LONG_PATH && round_trip - base < allowance(base) / 16 {
            estimate = 4 * in_flight;
        } else if round_trip - base < allowance(base) / 4 {
            estimate = estimate.max(2 * in_flight);
        }
        estimate += MIN_PROBE_SPACING;
        if !may_shrink {
            estimate = estimate.max(self.limit());
        }
        self.estimates.rotate_left(1);
        self.estimates[3] = estimate.min(MAX_WINDOW);
    }
}

/// The time that events may spend in queues.
fn allowance(base: Duration) -> Duration {
    base / 2 + QUEUEING_ALLOWANCE
}

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct SendWindow {
    phase: Phase,
    /// The receiver's own bytes, and those that it has ceded.
    total: Account,
    own: Account,
    probes: VecDeque<Probe>,
    base: Option<Sample>,
    latest: Option<Sample>,
    /// The number of timeouts since the last echo.
    timeouts: u32,
    last_message_bytes: u64,
    /// See [`LONG_PATH`].
    pub(super) serves_feed: bool,
}

impl SendWindow {
    /// Whether the confirmed bytes, the open probes and the sent bytes are in this order.
    pub(super) fn is_consistent(&self) -> bool {
        let probes = self.probes.iter().map(|probe| probe.total.sent);
        [self.total.confirmed].into_iter().chain(probes).chain([self.total.probed, self.total.sent]).is_sorted()
    }

    /// Whether the bytes in flight are below a multiple of the window.
    fn is_below(&self, windows: u64) -> bool {
        self.total.is_below(windows) && self.own.is_below(windows)
    }

    /// Whether another message may be sent. It may be larger than the room that is left.
    ///
    /// A message that fills the window alone may be followed by a second one. Otherwise only one link of the path
    /// would be busy at a time.
    pub(super) fn has_room(&self) -> bool {
        let is_one_message = self.probes.len() == 1 && self.total.probed == self.total.sent;
        matches!(self.phase, Phase::Measuring | Phase::Open) && (self.is_below(1) || is_one_message)
    }

    /// Whether a message may be sent that crosses the first link in any case.
    pub(super) fn can_overdraw(&self) -> bool {
        self.is_below(OVERDRAFT) || self.probes.len() < OVERDRAFT_MESSAGES
    }

    /// Closes the window until the next echo. A probe must be in flight.
    pub(super) fn hold(&mut self) {
        if self.phase == Phase::Open {
            self.phase = Phase::Held;
        }
    }

    /// Admits any number of bytes, for a sender that will handle no further echo.
    pub(super) fn remove_limit(&mut self) {
        self.phase = Phase::Open;
        self.total.estimates = [u64::MAX; 4];
        self.own.estimates = [u64::MAX; 4];
    }

    /// All bytes so far, including the ceded ones.
    pub(super) fn sent(&self) -> u64 {
        self.total.sent
    }

    pub(super) fn on_sent(&mut self, bytes: usize) {
        self.own.sent += bytes as u64;
        self.on_ceded(bytes);
    }

    pub(super) fn on_ceded(&mut self, bytes: usize) {
        self.total.sent += bytes as u64;
        self.last_message_bytes = bytes as u64;
        // The path cannot drain while the window of another reader keeps it busy.
        if self.phase == Phase::Draining {
            self.phase = Phase::Open;
        }
    }

    /// Whether a probe has to precede the next message.
    pub(super) fn needs_base(&self) -> bool {
        self.phase == Phase::Measuring
    }

    pub(super) fn needs_probe(&self) -> bool {
        self.total.needs_probe() || self.own.needs_probe()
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
            Phase::Open | Phase::Draining | Phase::Held => Purpose::Load,
        };
        if self.phase == Phase::Measuring {
            self.phase = Phase::Open;
        }
        let total = self.total.on_probe_sent();
        let own = self.own.on_probe_sent();
        self.probes.push_back(Probe { number, sent_at: now, total, own, purpose });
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
        self.total.confirmed = probe.total.sent;
        self.own.confirmed = probe.own.sent;
        self.latest = Some(sample);
        self.timeouts = 0;
        if self.phase == Phase::Held {
            self.phase = Phase::Open;
        }
        let known = self.base.filter(|base| base.round_trip < round_trip && !matches!(probe.purpose, Purpose::Base));
        let Sample { round_trip: base, measured_at } = *self.base.insert(known.unwrap_or(sample));
        if let Purpose::Load = probe.purpose {
            // Few bytes in flight say nothing about the path, unless even those are delayed.
            let is_delayed = round_trip - base > allowance(base);
            let has_ceded = probe.own.in_flight < probe.total.in_flight;
            self.total.adapt(probe.total.in_flight, round_trip, base, is_delayed, self.serves_feed);
            self.own.adapt(probe.own.in_flight, round_trip, base, is_delayed && !has_ceded, self.serves_feed);
            // A path that has become longer, or is loaded by others, would otherwise keep the window at its minimum.
            if is_delayed && self.has_collapsed() && now.since(measured_at) > BASE_LIFETIME.max(20 * base) {
                self.phase = Phase::Draining;
            }
        }
        if self.probes.is_empty() {
            self.end_drain();
        }
    }

    fn has_collapsed(&self) -> bool {
        self.total.limit() <= COLLAPSED_BYTES.max(COLLAPSED_MESSAGES * self.last_message_bytes)
    }

    /// Lets the next probe of a draining window measure the base.
    pub(super) fn end_drain(&mut self) {
        if self.phase == Phase::Draining {
            self.phase = Phase::Measuring;
        }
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
        /// The bytes by which each message exceeds [`MESSAGE_BYTES`].
        padding: u64,
    }

    impl Path {
        fn probe(&mut self, round_trip: Duration) {
            self.probes += 1;
            self.window.on_probe_sent(self.probes, self.now);
            self.echoes.push_back((self.free_at.max(self.now) + round_trip, self.probes));
        }

        /// Returns the share of the rate that is used, and the longest time that a message is queued.
        fn run(&mut self, rate: u64, round_trip: Duration, span: Duration) -> (f64, Duration) {
            let end = self.now + span;
            let confirmed = self.window.total.confirmed;
            let mut longest = Duration::ZERO;
            while self.now < end {
                while self.window.has_room() {
                    if self.window.needs_base() {
                        self.probe(round_trip);
                    }
                    longest = longest.max(self.free_at.since(self.now));
                    let bytes = MESSAGE_BYTES + self.padding;
                    self.free_at = self.free_at.max(self.now) + Duration::from_micros(bytes * 1_000_000 / rate);
                    self.window.on_sent(bytes as usize);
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
            ((self.window.total.confirmed - confirmed) as f64 / rate as f64 / span.as_secs_f64(), longest)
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
    fn ceded_bytes_do_not_open_the_window_for_a_burst_of_own_ones() {
        let mut window = SendWindow::default();
        for number in 0..10 {
            window.on_ceded(1 << 20);
            window.on_probe_sent(number, Time::default());
            window.on_echo(number, Time::default());
        }
        window.on_ceded(1 << 20);
        assert!(window.has_room());
        window.on_sent(INITIAL_WINDOW as usize);
        assert!(!window.has_room() && window.needs_probe());
    }

    #[test]
    fn the_window_finds_a_longer_round_trip_with_messages_of_any_size() {
        for padding in [0, 5_000, 20_000, 100_000] {
            for round_trip in [210, 610].map(Duration::from_millis) {
                let mut path = Path { padding, ..Path::default() };
                path.run(1_250_000, Duration::from_millis(10), Duration::from_secs(1));
                path.run(1_250_000, round_trip, Duration::from_secs(20));
                let (used, _) = path.run(1_250_000, round_trip, Duration::from_secs(60));
                assert!(used > 0.9, "{padding} bytes, {round_trip:?}: {used:.2}");
            }
        }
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
