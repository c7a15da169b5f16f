//! Heartbeats, the detection of a dead link, and the measurement of a link's round trip and rates.
//!
//! The rules are those of [`enroute_link::keep_alive`].

use crate::endpoints::activity::{Activity, LinkBytes};
use crate::endpoints::link::Link;
use crate::endpoints::ping::Pinger;
use crate::run_clock::{MIN_SUSPEND, RunClock};
use enroute_client_core::LinkTraffic;
use enroute_link::keep_alive::{CHECK_INTERVAL, KeepAlive, PING_AFTER_BYTES, PING_PAUSE};
use enroute_types::Role;
use parking_lot::Mutex;
use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

/// The most that a slow round trip counts for timeouts, so that a neighbour cannot stretch them at will.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(30);
/// Fewer unconfirmed bytes than [`PING_AFTER_BYTES`] cross a link of 16 kbit/s within this time.
const TRANSIT_TIME: Duration = Duration::from_secs(10);
/// Fewer unconfirmed bytes than this are not a backlog.
const MIN_BACKLOG_BYTES: u64 = 4 << 10;
/// The time over which rates are averaged.
const RATE_INTERVAL: Duration = Duration::from_secs(5);

/// See the [module documentation](self).
pub(crate) struct Liveness {
    keep_alive: KeepAlive,
    activity: Activity,
    /// The bytes that the connection had carried before this link.
    earlier_bytes: LinkBytes,
    clock: RunClock,
    state: Mutex<State>,
}

struct State {
    /// The arrival time of the last control frame.
    heard_at: Instant,
    /// The connection's progress at the last check, and the length of the checks since it has last changed.
    progress: u64,
    silence: Duration,
    suspends: Suspends,
    round_trip: Duration,
    /// The sent bytes that are known to have arrived.
    confirmed: u64,
    /// The number of best-effort events among them.
    confirmed_best_effort: u64,
    /// The number of events sent until the last check.
    events_sent: u64,
    /// The time of the last check at which that number had grown.
    events_sent_at: Instant,
    /// The time since which every check has found events in the queue.
    queued_since: Option<Instant>,
    /// The start of the current rate interval.
    sample: Sample,
    /// The bytes per second in both directions, and whether the queue has grown, in the last interval.
    rates: LinkBytes,
    is_growing: bool,
}

/// The bytes that a link had carried at one time, and the number of its queued events.
#[derive(Clone, Copy)]
struct Sample {
    at: Instant,
    bytes: LinkBytes,
    queued: usize,
}

/// The suspends of the machine that a link has noticed.
#[derive(Default)]
struct Suspends {
    total: Duration,
    woke_at: Option<Instant>,
}

impl Suspends {
    /// Takes the total length of the suspends so far, and returns the new part of it.
    fn update(&mut self, total: Duration, now: Instant) -> Duration {
        let length = total - std::mem::replace(&mut self.total, total);
        if length >= MIN_SUSPEND {
            self.woke_at = Some(now);
        }
        length
    }

    fn has_woken_within(&self, window: Duration, now: Instant) -> bool {
        self.woke_at.is_some_and(|at| now - at <= window)
    }
}

impl State {
    fn record_check(&mut self, progress: u64, period: Duration) {
        self.silence = if progress == self.progress { self.silence + period } else { Duration::ZERO };
        self.progress = progress;
    }
}

impl Liveness {
    pub(crate) fn new(keep_alive: KeepAlive, round_trip: Duration, activity: Activity) -> Liveness {
        if keep_alive.is_quiet() {
            activity.set_quiet();
        }
        let now = Instant::now();
        let bytes = activity.bytes().unwrap_or_default();
        let state = State {
            heard_at: now,
            progress: u64::MAX,
            silence: Duration::ZERO,
            suspends: Suspends::default(),
            round_trip,
            confirmed: bytes.sent,
            confirmed_best_effort: 0,
            events_sent: 0,
            events_sent_at: now,
            queued_since: None,
            sample: Sample { at: now, bytes, queued: 0 },
            rates: LinkBytes::default(),
            is_growing: false,
        };
        Liveness { keep_alive, activity, earlier_bytes: bytes, clock: RunClock::start(), state: Mutex::new(state) }
    }

    pub(crate) fn on_control_frame(&self) {
        self.state.lock().heard_at = Instant::now();
    }

    /// The last measured round trip, for timeouts.
    pub(crate) fn round_trip(&self) -> Duration {
        self.state.lock().round_trip.min(MAX_ROUND_TRIP)
    }
}

impl Link {
    /// The time of the next heartbeat, if this broker sent its last control message at `sent_at`.
    pub(crate) fn heartbeat_due(&self, sent_at: Instant) -> Instant {
        self.liveness.keep_alive.heartbeat_due(self.dialled, sent_at, self.liveness.state.lock().heard_at)
    }

    /// The bytes sent and received, on the wire if they are known.
    fn bytes(&self) -> LinkBytes {
        let counts = &self.counts;
        let get = |count: &AtomicU64| count.load(Ordering::Relaxed);
        self.liveness.activity.bytes().unwrap_or_else(|| LinkBytes {
            sent: get(&counts.control_bytes_sent) + get(&counts.event_bytes_sent),
            received: get(&counts.control_bytes_received) + get(&counts.event_bytes_received),
        })
    }

    /// The same since the end of this link's handshake.
    pub(crate) fn own_bytes(&self) -> LinkBytes {
        self.bytes() - self.liveness.earlier_bytes
    }

    /// Records that the neighbour needs nothing more of what has been sent.
    pub(crate) fn confirm_all(&self) {
        self.confirm(self.bytes().sent, self.events.best_effort_written());
    }

    fn confirm(&self, bytes: u64, best_effort: u64) {
        let mut state = self.liveness.state.lock();
        state.confirmed = state.confirmed.max(bytes);
        state.confirmed_best_effort = state.confirmed_best_effort.max(best_effort);
    }

    /// Whether more than a few events have been sent that may not have arrived yet.
    fn has_events_in_transit(&self) -> bool {
        let sent = self.counts.events_sent.load(Ordering::Relaxed);
        let state = self.liveness.state.lock();
        let unconfirmed = self.bytes().sent.saturating_sub(state.confirmed);
        let is_recent = sent > state.events_sent || state.events_sent_at.elapsed() < TRANSIT_TIME;
        sent > 0 && unconfirmed >= if is_recent { MIN_BACKLOG_BYTES } else { PING_AFTER_BYTES }
    }

    /// Whether some of the events in transit are best-effort events.
    pub(crate) fn may_lose_events(&self) -> bool {
        let written = self.events.best_effort_written();
        self.has_events_in_transit() && written > self.liveness.state.lock().confirmed_best_effort
    }

    /// Whether events are queued or in transit.
    pub(crate) fn has_backlog(&self) -> bool {
        self.events.waiting() > 0 || self.has_events_in_transit()
    }

    pub(crate) fn traffic(&self) -> LinkTraffic {
        let state = self.liveness.state.lock();
        let mut traffic = LinkTraffic::default();
        let bytes = self.bytes();
        traffic.sent_bytes = bytes.sent;
        traffic.received_bytes = bytes.received;
        traffic.sent_bytes_per_second = state.rates.sent;
        traffic.received_bytes_per_second = state.rates.received;
        traffic.round_trip_us = Some(state.round_trip.as_micros() as u64);
        traffic.keep_alive_ms = self.liveness.keep_alive.heartbeat.as_millis() as u64;
        traffic.saturated_seconds = state.queued_since.map_or(0, |since| since.elapsed().as_secs());
        traffic.is_backlog_growing = state.is_growing;
        traffic
    }

    /// Returns when the link has carried nothing for too long. It counts checks instead of elapsed time, so that a pause
    /// of this process is not mistaken for the neighbour's silence. This method is cancel safe.
    ///
    /// On an uplink, a suspend of the machine counts too. The parent has counted that time, and its goodbye never
    /// arrives if the leaf wakes with another address.
    pub(crate) async fn silence(&self) {
        let Liveness { keep_alive, activity, state, .. } = &self.liveness;
        let period = keep_alive.check_period();
        let mut checks = interval(period);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        checks.tick().await;
        loop {
            let suspended = self.take_suspend();
            state.lock().record_check(activity.progress(), period + suspended);
            let silence = state.lock().silence;
            if silence.max(suspended) >= keep_alive.timeout(self.liveness.round_trip()) {
                return;
            }
            self.sample_traffic();
            checks.tick().await;
        }
    }

    /// The time for which the machine of an uplink has been suspended since the last call.
    fn take_suspend(&self) -> Duration {
        if self.neighbour.role != Role::Parent {
            return Duration::ZERO;
        }
        self.liveness.state.lock().suspends.update(self.liveness.clock.suspended(), Instant::now())
    }

    /// Whether this is an uplink that a suspend may have ended. After the wake, its end can arrive as the parent's
    /// goodbye, as a reset, or as a silence of up to the timeout.
    pub(crate) fn has_just_woken(&self) -> bool {
        self.take_suspend();
        let keep_alive = self.liveness.keep_alive;
        let window = keep_alive.timeout(self.liveness.round_trip()) + keep_alive.check_period();
        self.liveness.state.lock().suspends.has_woken_within(window, Instant::now())
    }

    fn sample_traffic(&self) {
        let now = Instant::now();
        let bytes = self.bytes();
        let queued = self.events.waiting();
        let sent = self.counts.events_sent.load(Ordering::Relaxed);
        let mut state = self.liveness.state.lock();
        if sent > state.events_sent {
            state.events_sent = sent;
            state.events_sent_at = now;
        }
        state.queued_since = (queued > 0).then(|| state.queued_since.unwrap_or(now));
        let before = state.sample;
        let elapsed = now - before.at;
        if elapsed >= RATE_INTERVAL {
            let carried = bytes - before.bytes;
            let rate = |bytes: u64| (bytes as f64 / elapsed.as_secs_f64()) as u64;
            state.rates = LinkBytes { sent: rate(carried.sent), received: rate(carried.received) };
            state.sample = Sample { at: now, bytes, queued };
            state.is_growing = queued > before.queued;
        }
    }

    /// Measures the round trip for as long as the link lasts, and passes each result to `report`.
    pub(crate) async fn measure_round_trips<F: Future>(
        &self,
        pinger: Pinger,
        report: impl Fn(Duration) -> F,
    ) -> Infallible {
        loop {
            let bytes = self.bytes();
            if let Err(error) = self.ping(&pinger, &report).await {
                tracing::debug!(%error, "a ping has failed");
            }
            let answered_at = Instant::now();
            loop {
                tokio::time::sleep(PING_PAUSE).await; // sleep: the pause between pings
                let carried = self.bytes() - bytes;
                if self.liveness.keep_alive.is_ping_due(answered_at.elapsed(), [carried.sent, carried.received]) {
                    break;
                }
            }
        }
    }

    /// Measures one round trip. While the ping waits behind a backlog, its age is reported too, so that the core's
    /// timeouts grow before they expire.
    async fn ping<F: Future>(&self, pinger: &Pinger, report: impl Fn(Duration) -> F) -> std::io::Result<()> {
        let best_effort = self.events.best_effort_written();
        let bytes = self.bytes();
        let sent_at = Instant::now();
        let mut ping = std::pin::pin!(pinger.ping());
        let mut wait = self.liveness.round_trip().max(CHECK_INTERVAL) * 2;
        loop {
            match timeout(wait, &mut ping).await {
                Ok(result) => break result?,
                // A dead link is not a slow one.
                Err(_) if self.liveness.state.lock().silence > 2 * CHECK_INTERVAL => {}
                Err(_) => _ = report(sent_at.elapsed()).await,
            }
            wait = sent_at.elapsed();
        }
        let took = sent_at.elapsed();
        self.liveness.activity.on_answer();
        self.liveness.state.lock().round_trip = took;
        self.confirm(bytes.sent, best_effort);
        report(took).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_real_suspend_excuses_the_end_of_a_link_and_only_for_a_while() {
        let second = Duration::from_secs(1);
        let start = Instant::now();
        let mut suspends = Suspends::default();
        assert_eq!(suspends.update(second / 100, start), second / 100);
        assert!(!suspends.has_woken_within(4 * second, start));
        assert_eq!(suspends.update(600 * second + second / 100, start + second), 600 * second);
        assert_eq!(suspends.update(600 * second + second / 100, start + 2 * second), Duration::ZERO);
        assert!(suspends.has_woken_within(4 * second, start + 5 * second));
        assert!(!suspends.has_woken_within(4 * second, start + 6 * second));
    }
}
