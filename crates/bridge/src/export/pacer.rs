//! Finds the rate that a destination permits.
//!
//! A smaller window alone cannot do that: on a fast link, one request at a time still exceeds most rate limits, and
//! every refusal may cost a whole `Retry-After`.

use crate::route::MAX_RETRY_DELAY;
use std::time::Duration;
use tokio::time::Instant;

pub(super) const MIN_PAUSE: Duration = Duration::from_millis(10);
/// A refusal that follows no other within this time is no sign of a rate limit.
const MEMORY: Duration = Duration::from_secs(120);
/// Repeated refusals count as one pause up to this length. Beyond it, they are more likely an outage than a limit.
const MAX_PROBED_PAUSE: Duration = Duration::from_secs(1);
/// A burst allowance delays a refusal, so the rate from this much earlier counts as the refused one.
const RECENT: Duration = Duration::from_secs(2);
/// The longest time that a pace takes to return to the refused rate.
const MAX_RECOVERY: Duration = Duration::from_secs(20);
/// The lateness of a timer that the following messages may make up for.
const TIMER_SLACK: Duration = Duration::from_millis(2);

/// Decides when the next message may be sent. It imposes no limit until the destination refuses a message.
pub(super) struct Pacer {
    /// The end of the interval after the last message.
    next: Instant,
    /// The end of the latest pause.
    paused: Instant,
    run: Run,
    pace: Option<Pace>,
    /// The time of the first message after the last refusal.
    resumed: Option<Instant>,
    /// The first refusal or failure since the last progress.
    stalled: Option<Instant>,
}

/// The messages between two pauses.
struct Run {
    start: Instant,
    /// The number that were sent and not refused.
    accepted: u32,
    first_refusal: Option<Instant>,
}

impl Run {
    fn new(start: Instant) -> Run {
        Run { start, accepted: 0, first_refusal: None }
    }
}

/// The rate after a run that was refused. The limit lies between that run's rates with and without its pause, so the
/// pace starts at their geometric mean. It returns to the refused rate, and then grows ever faster, in case the limit
/// is gone.
struct Pace {
    /// The interval at which the run was refused.
    refused: Duration,
    /// The length of the run.
    sending: Duration,
    pause: Duration,
}

impl Pace {
    fn interval(&self, elapsed: Duration) -> Duration {
        let slowdown = (self.sending + self.pause).div_duration_f64(self.sending).sqrt();
        // The more a refusal costs, the later the next one is risked.
        let recovery = (self.pause * 15).min(MAX_RECOVERY);
        let progress = elapsed.div_duration_f64(recovery);
        let factor = slowdown.powf((1.0 - progress).max(0.0)) / (progress.powi(3) / 10.0).exp2();
        // Refusals that have nothing to do with the rate must not lower it without end.
        self.refused.mul_f64(factor).min(recovery).min(MAX_RETRY_DELAY)
    }
}

impl Pacer {
    pub(super) fn new(now: Instant) -> Pacer {
        Pacer { next: now, paused: now, run: Run::new(now), pace: None, resumed: None, stalled: None }
    }

    /// The earliest time for the next message.
    pub(super) fn next(&self) -> Instant {
        self.next.max(self.paused)
    }

    pub(super) fn sent(&mut self, now: Instant) {
        if let Some(refusal) = self.run.first_refusal {
            if self.resumed.is_none_or(|resumed| refusal - resumed > MEMORY) {
                self.pace = None;
            } else if self.run.accepted > 0 {
                self.pace = Some(self.pace_after(refusal));
            } else if let Some(pace) = self.pace.as_mut().filter(|pace| pace.pause < MAX_PROBED_PAUSE) {
                pace.pause += self.paused - self.run.start;
            }
            (self.run, self.resumed) = (Run::new(now), Some(now));
        }
        self.run.accepted = self.run.accepted.saturating_add(1);
        if let (Some(pace), Some(resumed)) = (&self.pace, self.resumed) {
            self.next = now + pace.interval(now - resumed).saturating_sub((now - self.next()).min(TIMER_SLACK));
        }
    }

    fn pace_after(&self, refusal: Instant) -> Pace {
        let sending = (refusal - self.run.start).max(Duration::from_millis(1));
        // The average understates the rate that a long run had reached.
        let recent = self.pace.as_ref().map_or(Duration::MAX, |pace| pace.interval(sending.saturating_sub(RECENT)));
        Pace { refused: (sending / self.run.accepted).min(recent), sending, pause: self.paused - refusal }
    }

    /// Takes back the message that was sent at `sent`, so that it does not count towards the rate.
    pub(super) fn refund(&mut self, sent: Instant, now: Instant) {
        if sent >= self.run.start {
            self.run.accepted = self.run.accepted.saturating_sub(1);
            self.next = now;
        }
    }

    /// Records that the destination was too busy for the message that was sent at `sent`.
    pub(super) fn refused(&mut self, sent: Instant, now: Instant) {
        self.refund(sent, now);
        if sent >= self.run.start {
            self.run.first_refusal.get_or_insert(now);
        }
        self.back_off(now);
    }

    /// Pauses for a quarter of the time without progress, which limits the time that is wasted after a recovery.
    pub(super) fn back_off(&mut self, now: Instant) {
        let stalled = now - *self.stalled.get_or_insert(now);
        self.pause_until(now + (stalled / 4).clamp(MIN_PAUSE, MAX_RETRY_DELAY));
    }

    pub(super) fn pause_until(&mut self, end: Instant) {
        self.paused = self.paused.max(end);
    }

    pub(super) fn progressed(&mut self) {
        self.stalled = None;
    }

    /// Records that there was nothing to send until now. That time says nothing about the limit.
    pub(super) fn was_idle(&mut self, now: Instant) {
        if self.run.first_refusal.is_none() && self.next() <= now {
            self.run = Run::new(now);
        }
    }
}
