//! The send window of a link's data stream, which also tells whether the link is the bottleneck.
//!
//! Sockets, proxies and modems accept many seconds' worth of a slow link's data, so a blocked write comes too late to
//! reorder or compress anything. The writer therefore sends a probe after each block of events, and the neighbour
//! acknowledges it when it has read that far. The window limits the bytes that are not acknowledged yet.
//!
//! 1. The **base** is the shortest round trip of a probe. The **horizon** is the base plus the permitted queueing delay.
//! 2. Each acknowledgement gives a delivery rate. The window grows to what that rate carries within the horizon.
//! 3. The window shrinks only when all probes have been late for a while, so jitter does not reduce it.
//! 4. If probes are late even at the smallest window, the path has changed. The link drains, and measures a new base.
//!    A saturated link also does that about once a minute, because its queue would hide a shorter round trip.
//! 5. Whole writes can keep a window above its smallest size, and a longer path then looks like a full link. So late probes
//!    also cause a **check**: the link drains, and an empty probe shows whether the base has risen. If it has not, the
//!    link is full, and there is no further check until its rate changes.
//! 6. After a check, the base may include the time to send one large event, up to a limit. The line would otherwise be idle
//!    for a round trip after each, and TCP would never find its rate.
//! 7. The link is **slow** from the moment that events wait for a distant acknowledgement. It is fast again when it has
//!    shown a high rate, or when one of the two brokers turns out to be the bottleneck.

use crate::Moment;
use std::collections::VecDeque;
use std::time::Duration;

/// The smallest block. The headers of the transport and of DEFLATE add about 5 % to it.
const MIN_BLOCK_BYTES: u64 = 2 << 10;
const BLOCKS_PER_WINDOW: u64 = 8;
const MIN_WINDOW: u64 = 2 * MIN_BLOCK_BYTES;
const MAX_WINDOW: u64 = 32 << 20;
/// The permitted queueing delay is half the base, and at least this.
const MIN_QUEUE_DELAY: Duration = Duration::from_millis(60);
/// The most that the window can be, as a multiple of the bytes that one probe has measured.
const MAX_GAIN: f64 = 2.0 * BLOCKS_PER_WINDOW as f64;
/// While probes meet no queue, the window grows by this factor in each round trip.
const STARTUP_GAIN: f64 = 2.5;
/// The rate in bytes per second that is assumed for the first window, which matters on distant links.
const INITIAL_RATE: f64 = 8_000.0;
/// From this rate in bytes per second, compression would cost more time than it saves.
const FAST_RATE: f64 = 5_000_000.0;
/// Events that wait for a probe with at least this round trip show that the link is slow.
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(20);
/// A probe that returns within this time shows that the link is near and has no queue.
const FAST_ROUND_TRIP: Duration = Duration::from_millis(2);
/// The writer is the bottleneck if it has sent this many windows of a backlog without waiting.
const WRITER_BOUND_WINDOWS: u64 = 4;
/// Traffic far below a large window is still probed at this interval, in case the link has become slower.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// A base is valid for this time, and for at least this many horizons, so that measuring it costs little throughput.
const BASE_LIFETIME: Duration = Duration::from_secs(60);
const BASE_LIFETIME_HORIZONS: u32 = 30;
/// Checks are at least this many horizons apart, because each leaves the link idle for two round trips.
const CHECK_SPACING_HORIZONS: u32 = 10;
/// A full link is checked again after this many horizons, if its rate has changed by this factor. Losses alone can do that.
const FULL_CHECK_SPACING_HORIZONS: u32 = 60;
const RATE_CHANGE: f64 = 1.25;
/// The limit of rule 6, in round trips of the empty link.
const MAX_BASE_ROUND_TRIPS: u32 = 4;

/// The size and the treatment of the next write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allowance {
    /// The number of bytes on the wire to aim for.
    pub bytes: usize,
    /// Whether the link is the bottleneck.
    pub is_slow: bool,
}

/// An unacknowledged probe.
#[derive(Debug)]
struct Probe<T> {
    /// The bytes between the previous probe and this one, and the time when the first of them was sent.
    block: u64,
    block_started: T,
    sent_at: T,
    /// The unacknowledged bytes when it was sent, and the time that sending them had taken.
    in_flight: u64,
    sending_time: Duration,
    /// Whether no other probe was in flight when it was sent.
    is_alone: bool,
}

/// See rule 5. Rates are in bytes per second.
#[derive(Clone, Copy, Debug)]
enum Check<T> {
    Never,
    /// The link drains, or the empty probe is in flight.
    Running {
        rate: f64,
        has_large_events: bool,
    },
    /// It has a rate if the link was full.
    Done {
        at: T,
        rate: Option<f64>,
    },
}

/// The state of one direction of a link. It has no clock of its own.
#[derive(Debug)]
pub struct Window<T> {
    size: u64,
    in_flight: u64,
    probes: VecDeque<Probe<T>>,
    /// The bytes since the last probe, and the time when the first of them was sent.
    unprobed: Option<(u64, T)>,
    /// `None` while it is being measured.
    base: Option<Duration>,
    base_measured_at: Option<T>,
    late_since: Option<T>,
    check: Check<T>,
    /// Whether events are waiting for an acknowledgement.
    is_blocked: bool,
    is_slow: bool,
    /// The bytes of a backlog that have been sent since the writer last waited.
    sent_without_waiting: u64,
}

impl<T> Default for Window<T> {
    fn default() -> Window<T> {
        Window {
            size: MIN_WINDOW,
            in_flight: 0,
            probes: VecDeque::new(),
            unprobed: None,
            base: None,
            base_measured_at: None,
            late_since: None,
            check: Check::Never,
            is_blocked: false,
            is_slow: false,
            sent_without_waiting: 0,
        }
    }
}

impl<T: Moment> Window<T> {
    /// The allowance of the next write.
    pub fn allowance(&self) -> Allowance {
        Allowance { bytes: self.block_size() as usize, is_slow: self.is_slow }
    }

    /// Whether waiting events may be sent now. If not, a probe is in flight whose acknowledgement may change that.
    pub fn try_send(&mut self) -> bool {
        self.is_blocked = !self.probes.is_empty() && (self.in_flight >= self.size || self.is_measuring());
        if self.is_blocked {
            self.sent_without_waiting = 0;
        }
        !self.is_blocked
    }

    /// Whether the next write must have no events, because their time on a slow line would count as delay.
    pub fn needs_empty_probe(&self) -> bool {
        matches!(self.check, Check::Running { .. }) && self.probes.is_empty()
    }

    /// Records a write, after which more events may be waiting. Returns whether a probe must follow it.
    pub fn on_write(&mut self, bytes: usize, has_backlog: bool, now: T) -> bool {
        let bytes = bytes as u64;
        self.in_flight += bytes;
        self.sent_without_waiting = if has_backlog { self.sent_without_waiting + bytes } else { 0 };
        if self.sent_without_waiting > WRITER_BOUND_WINDOWS * self.size {
            self.is_slow = false;
        }
        let (before, block_started) = self.unprobed.take().unwrap_or((0, now));
        let block = before + bytes;
        // A write ends with a whole event, so it is usually somewhat smaller than its allowance.
        let is_due = block >= self.block_size() * 3 / 4
            || block >= MIN_BLOCK_BYTES && now - block_started >= PROBE_INTERVAL
            || self.is_measuring();
        if !is_due {
            self.unprobed = Some((block, block_started));
            return false;
        }
        let sending_time = now - self.probes.front().map_or(block_started, |oldest| oldest.block_started);
        let (in_flight, is_alone) = (self.in_flight, self.probes.is_empty());
        self.probes.push_back(Probe { block, block_started, sent_at: now, in_flight, sending_time, is_alone });
        true
    }

    /// Handles the acknowledgement of the oldest probe. Returns false if there is none.
    pub fn on_ack(&mut self, is_receiver_behind: bool, now: T) -> bool {
        let Some(probe) = self.probes.pop_front() else { return false };
        self.in_flight -= probe.block;
        let round_trip = now - probe.sent_at;
        if let Check::Running { rate, has_large_events } = self.check
            && probe.is_alone
        {
            self.finish_check(rate, has_large_events, round_trip, now);
            return true;
        }
        let base = match self.base {
            Some(base) => base.min(round_trip),
            None if probe.is_alone => {
                self.base_measured_at = Some(now);
                round_trip
            }
            None => return true,
        };
        self.base = Some(base);
        let horizon = base + MIN_QUEUE_DELAY.max(base / 2);
        // Only the probe at the start of the link follows no events.
        let is_first = probe.block == 0;
        if is_first {
            self.size = self.size.max((base.as_secs_f64() * INITIAL_RATE) as u64);
        } else {
            self.resize(&probe, base, horizon, now);
        }
        let lifetime = BASE_LIFETIME.max(BASE_LIFETIME_HORIZONS * horizon);
        if self.is_blocked && self.base_measured_at.is_some_and(|at| now - at > lifetime) {
            self.base = None;
        }
        let is_fast = self.size as f64 >= FAST_RATE * horizon.as_secs_f64();
        if is_fast || is_receiver_behind || round_trip < FAST_ROUND_TRIP {
            self.is_slow = false;
        } else if (self.is_blocked || is_first) && round_trip >= SLOW_ROUND_TRIP {
            self.is_slow = true;
        }
        true
    }

    fn resize(&mut self, probe: &Probe<T>, base: Duration, horizon: Duration, now: T) {
        let round_trip = now - probe.sent_at;
        let has_met_queue = is_above(base, round_trip);
        let span = if has_met_queue { horizon } else { horizon.max(base.mul_f64(STARTUP_GAIN)) };
        let elapsed = round_trip.max(probe.sending_time).max(Duration::from_micros(1));
        let gain = span.div_duration_f64(elapsed).min(MAX_GAIN);
        let measured = ((probe.in_flight as f64 * gain) as u64).clamp(MIN_WINDOW, MAX_WINDOW);
        self.size = self.size.max(measured);
        if round_trip <= horizon {
            self.late_since = None;
        } else if now - *self.late_since.get_or_insert(now) >= 2 * horizon {
            if self.size == MIN_WINDOW {
                self.base = None;
            } else if self.is_blocked {
                self.check_if_due(probe, horizon, now);
            }
            self.size = measured;
            self.late_since = None;
        }
    }

    fn check_if_due(&mut self, probe: &Probe<T>, horizon: Duration, now: T) {
        let rate = probe.in_flight as f64 / (now - probe.sent_at).as_secs_f64();
        let is_due = match self.check {
            Check::Never => true,
            Check::Running { .. } => false,
            Check::Done { at, rate: None } => now - at >= CHECK_SPACING_HORIZONS * horizon,
            Check::Done { at, rate: Some(full) } => {
                now - at >= FULL_CHECK_SPACING_HORIZONS * horizon && rate.max(full) > RATE_CHANGE * rate.min(full)
            }
        };
        if is_due {
            self.check = Check::Running { rate, has_large_events: probe.block > 2 * self.block_size() };
        }
    }

    fn finish_check(&mut self, rate: f64, has_large_events: bool, round_trip: Duration, now: T) {
        let is_full = self.base.is_some_and(|base| !is_above(base, round_trip));
        self.check = Check::Done { at: now, rate: is_full.then_some(rate) };
        // The next write crosses an empty link, and lowers the base to its own round trip.
        let longest = if has_large_events { MAX_BASE_ROUND_TRIPS * round_trip } else { round_trip };
        self.base = self.base.map(|base| base.max(longest));
        self.late_since = None;
    }

    /// Whether the next probe has to cross an empty link.
    fn is_measuring(&self) -> bool {
        self.base.is_none() || matches!(self.check, Check::Running { .. })
    }

    fn block_size(&self) -> u64 {
        // The time to send a large block would count towards the base.
        if self.base.is_none() { MIN_BLOCK_BYTES } else { MIN_BLOCK_BYTES.max(self.size / BLOCKS_PER_WINDOW) }
    }
}

/// Whether a round trip exceeds the base by more than jitter.
fn is_above(base: Duration, round_trip: Duration) -> bool {
    round_trip > base + base / 8
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A link with an unlimited buffer, in virtual time, whose writer always has events.
    struct Path {
        window: Window<Duration>,
        now: Duration,
        /// The time when the link has sent all that it was given.
        free_at: Duration,
        acks: VecDeque<Duration>,
        event_bytes: usize,
        checks: u32,
    }

    impl Path {
        fn new(round_trip: Duration) -> Path {
            let now = Duration::ZERO;
            let mut window = Window::default();
            assert!(window.on_write(0, false, now), "a link starts with a probe");
            Path { window, now, free_at: now, acks: [now + round_trip].into(), event_bytes: 1, checks: 0 }
        }

        /// Returns the share of the link's rate that was used, and the mean queueing delay, in the second half of the time.
        fn saturate(&mut self, bits_per_second: f64, round_trip: Duration, time: Duration) -> (f64, Duration) {
            let (half, end) = (self.now + time / 2, self.now + time);
            let (mut busy, mut queued, mut writes) = (Duration::ZERO, Duration::ZERO, 0);
            while self.now < end {
                while self.window.try_send() {
                    let is_empty = self.window.needs_empty_probe();
                    self.checks += u32::from(is_empty);
                    let events = if is_empty { 0 } else { (self.window.allowance().bytes / self.event_bytes).max(1) };
                    let bytes = events * self.event_bytes;
                    let sending_time = Duration::from_secs_f64(bytes as f64 * 8.0 / bits_per_second);
                    if self.now >= half {
                        busy += sending_time;
                        queued += self.free_at.saturating_sub(self.now);
                        writes += 1;
                    }
                    self.free_at = self.free_at.max(self.now) + sending_time;
                    if self.window.on_write(bytes, true, self.now) {
                        self.acks.push_back(self.free_at + round_trip);
                    }
                }
                self.now = self.now.max(self.acks.pop_front().expect("a blocked window has a probe in flight"));
                assert!(self.window.on_ack(false, self.now));
            }
            (busy.div_duration_f64(time / 2), queued / writes)
        }
    }

    fn millis(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn the_window_fills_a_link_and_keeps_its_queue_short() {
        for (rate, round_trip, max_queue, is_slow) in [
            (16e3, 100, 3_000, true),
            (64e3, 100, 800, true),
            (256e3, 3_000, 3_000, true),
            (1e6, 0, 100, true),
            (1e6, 100, 110, true),
            (10e6, 600, 600, true),
            (100e6, 0, 100, false),
            (1e9, 50, 100, false),
        ] {
            let mut path = Path::new(millis(round_trip));
            let (used, queue) = path.saturate(rate, millis(round_trip), Duration::from_secs(120));
            assert!(used > 0.9 && queue <= millis(max_queue), "{rate} bit/s, {round_trip} ms: {used}, {queue:?}");
            assert_eq!(path.window.allowance().is_slow, is_slow, "{rate} bit/s, {round_trip} ms");
        }
    }

    #[test]
    fn the_window_follows_a_link_that_changes() {
        let mut path = Path::new(millis(100));
        for (rate, round_trip, max_queue) in [(1e6, 100, 110), (1e6, 3_500, 3_500), (64e3, 100, 800), (5e6, 50, 110)] {
            let (used, queue) = path.saturate(rate, millis(round_trip), Duration::from_secs(400));
            assert!(used > 0.9 && queue <= millis(max_queue), "{rate} bit/s, {round_trip} ms: {used}, {queue:?}");
        }
    }

    #[test]
    fn the_window_finds_a_longer_round_trip_with_events_of_any_size() {
        for event_bytes in [100, 1_000, 3_000, 20_000, 50_000, 250_000] {
            for (before, after) in [(10, 80), (10, 110), (10, 210), (10, 610), (100, 170), (100, 400)] {
                let mut path = Path { event_bytes, ..Path::new(millis(before)) };
                // The first rise meets an idle link, and the second a full one.
                for rise in 1..=2 {
                    let (used, _) = path.saturate(100e6, millis(after), millis(50 * after));
                    assert!(used > 0.75, "{event_bytes} bytes, rise {rise} from {before} to {after} ms: {used}");
                    path.saturate(100e6, millis(before), Duration::from_secs(12));
                }
            }
        }
    }

    #[test]
    fn large_events_fill_a_slow_link_with_few_checks() {
        for event_bytes in [100, 12_000, 20_000, 200_000] {
            let mut path = Path { event_bytes, ..Path::new(millis(100)) };
            let (used, queue) = path.saturate(1e6, millis(100), Duration::from_secs(50));
            assert!(used > 0.85 && queue < millis(600), "{event_bytes} bytes: {used}, {queue:?}");
            assert!(path.checks <= 3, "{event_bytes} bytes: {} checks", path.checks);
        }
    }

    #[test]
    fn light_traffic_is_rarely_probed_and_does_not_open_the_window() {
        let mut path = Path::new(Duration::ZERO);
        assert!(path.window.on_ack(false, path.now));
        assert!(!path.window.on_ack(false, path.now), "no probe is in flight");
        let mut probes = 0;
        for _ in 0..1_000 {
            path.now += millis(1_000);
            assert!(path.window.try_send());
            if path.window.on_write(50, false, path.now) {
                probes += 1;
                assert!(path.window.on_ack(false, path.now + millis(5)));
            }
        }
        assert!((20..40).contains(&probes), "{probes}");
        assert_eq!(path.window.size, MIN_WINDOW);
    }

    #[test]
    fn a_link_is_not_slow_if_a_broker_is_the_bottleneck() {
        let slow_path = || {
            let mut path = Path::new(millis(100));
            path.saturate(1e6, millis(100), Duration::from_secs(5));
            assert!(path.window.is_slow);
            path
        };
        let mut receiver = slow_path();
        receiver.window.on_ack(true, receiver.acks[0]);
        assert!(!receiver.window.is_slow);
        let mut writer = slow_path();
        for _ in 0..100 {
            writer.window.on_write(2_000, true, writer.now);
        }
        assert!(!writer.window.is_slow);
    }
}
