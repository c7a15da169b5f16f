//! The sliding window of an export: which event is sent when, and which is rejected. It has no I/O and no clock.

use super::pacer::{MIN_PAUSE, Pacer};
use super::{Outcome, Ticket};
use crate::route::{INITIAL_RETRY_DELAY, MAX_RETRY_DELAY};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The number of deliveries that enlarge a shrunken window by one.
const DELIVERIES_PER_SLOT: usize = 4;
/// An event that has been throttled this often lets later ones pass, because the limit may apply only to it.
const THROTTLES_BEFORE_DEFERRAL: u32 = 3;
/// The forbidden attempts after a success that are blamed on their events. They suffice to make one dead letter by
/// default. A longer run suggests that the server's rules have changed.
pub(super) const REFUSALS_PER_SUCCESS: u32 = 16;
/// The least time after which an attempt counts as hanging.
const MIN_OVERDUE: Duration = Duration::from_secs(1);

/// An event's place in the order of arrival.
type Sequence = u64;

struct Entry<T> {
    item: T,
    sequence: Sequence,
    /// The start of the first attempt that failed.
    failing_since: Option<Instant>,
    throttles: u32,
    /// The start of the latest attempt, if the event was deferred after it.
    deferred_since: Option<Instant>,
}

struct Attempt<T> {
    entry: Entry<T>,
    sent: Instant,
    /// The start of the latest attempt that was known to have succeeded when this one started.
    working_at: Option<Instant>,
}

impl<T> Attempt<T> {
    /// Returns whether the destination accepted another event between an earlier attempt and this one.
    fn follows_success_since(&self, earlier: Option<Instant>) -> bool {
        earlier.is_some() && earlier <= self.working_at
    }
}

/// An event that leaves the window.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Settled<T> {
    Delivered(T),
    Rejected(T, String),
}

/// The events that the broker has handed over. The oldest one that is ready is always sent first.
pub(super) struct Window<T> {
    ready: BTreeMap<Sequence, Entry<T>>,
    in_flight: BTreeMap<Ticket, Attempt<T>>,
    failed: Failed<T>,
    /// Throttled events that let others pass, by the time of their next attempt.
    deferred: BTreeMap<(Instant, Sequence), Entry<T>>,
    pacer: Pacer,
    max_in_flight: usize,
    /// The current size, multiplied by [`DELIVERIES_PER_SLOT`].
    credit: usize,
    round_trip: Duration,
    /// The start of the latest attempt that succeeded.
    working_at: Option<Instant>,
    /// How many more forbidden events are rejected without another success.
    refusals_left: u32,
    next_sequence: Sequence,
    next_ticket: Ticket,
}

/// The events that have failed, while it is unknown whether the fault is theirs or the destination's.
///
/// Each keeps its slot, and is retried as soon as a later attempt succeeds. Until then they share a timer, so that they
/// are still in order when an outage ends.
struct Failed<T> {
    entries: Vec<Entry<T>>,
    retry_at: Option<Instant>,
    delay: Duration,
    /// The slots during a retry. There are more than events, because only another event's success can settle them.
    slots: usize,
}

impl<T> Window<T> {
    pub(super) fn new(max_in_flight: usize, now: Instant) -> Window<T> {
        Window {
            ready: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            failed: Failed { entries: Vec::new(), retry_at: None, delay: INITIAL_RETRY_DELAY, slots: 0 },
            deferred: BTreeMap::new(),
            pacer: Pacer::new(now),
            max_in_flight,
            credit: max_in_flight * DELIVERIES_PER_SLOT,
            round_trip: Duration::ZERO,
            working_at: None,
            refusals_left: 0,
            next_sequence: 0,
            next_ticket: 0,
        }
    }

    pub(super) fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ready.len() + self.in_flight.len() + self.failed.entries.len() + self.deferred.len() == 0
    }

    pub(super) fn push(&mut self, item: T, now: Instant) {
        if self.ready.is_empty() {
            self.pacer.was_idle(now);
        }
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        self.ready.insert(sequence, Entry { item, sequence, failing_since: None, throttles: 0, deferred_since: None });
    }

    /// Advances the timers, and returns whether an attempt can start.
    pub(super) fn is_due(&mut self, now: Instant) -> bool {
        self.run_timers(now);
        self.next_start().is_some_and(|due| due <= now)
    }

    /// Starts the next attempt, if one is due. Call it until it returns `None`, and again at [`Window::deadline`].
    pub(super) fn start(&mut self, now: Instant) -> Option<(Ticket, &T)> {
        if !self.is_due(now) {
            return None;
        }
        let (_, entry) = self.ready.pop_first()?;
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.pacer.sent(now);
        let attempt = Attempt { entry, sent: now, working_at: self.working_at };
        Some((ticket, &self.in_flight.entry(ticket).or_insert(attempt).entry.item))
    }

    /// The time at which an attempt may become due without a new event or outcome.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let deferred = self.deferred.keys().next().map(|(due, _)| *due);
        [self.next_start(), self.failed.retry_at, deferred].into_iter().flatten().min()
    }

    /// Ends an attempt. Returns the event unless it will be retried.
    pub(super) fn finish(&mut self, ticket: Ticket, outcome: Outcome, now: Instant) -> Option<Settled<T>> {
        let mut attempt = self.in_flight.remove(&ticket)?;
        match outcome {
            Outcome::Delivered => {
                self.succeeded(attempt.sent, now);
                return Some(Settled::Delivered(attempt.entry.item));
            }
            Outcome::Rejected(reason) => {
                self.pacer.progressed();
                return Some(Settled::Rejected(attempt.entry.item, reason));
            }
            Outcome::Forbidden(failure) if self.refusals_left > 0 => {
                self.refusals_left -= 1;
                self.pacer.progressed();
                return Some(Settled::Rejected(attempt.entry.item, failure.to_string()));
            }
            Outcome::Forbidden(failure) | Outcome::Failed(failure)
                if attempt.follows_success_since(attempt.entry.failing_since) =>
            {
                return Some(Settled::Rejected(attempt.entry.item, failure.to_string()));
            }
            // An outage must not use up delivery attempts, so the event is retried here instead of being rejected.
            Outcome::Forbidden(_) | Outcome::Failed(_) => {
                attempt.entry.failing_since.get_or_insert(attempt.sent);
                self.failed.entries.push(attempt.entry);
            }
            Outcome::Throttled(_, retry_after) => self.throttled(attempt, retry_after, now),
            Outcome::BatchRefused(_) => {
                self.shrink(now);
                self.ready.insert(attempt.entry.sequence, attempt.entry);
            }
            Outcome::Unavailable(_) => {
                self.shrink(now);
                self.pacer.refused(attempt.sent, now);
                self.ready.insert(attempt.entry.sequence, attempt.entry);
            }
        }
        None
    }

    /// Ends all attempts after a lost connection. The window starts again with one slot, which isolates an event that
    /// makes the server disconnect.
    pub(super) fn restart(&mut self, now: Instant) {
        self.credit = DELIVERIES_PER_SLOT;
        self.pacer.pause_until(now + MIN_PAUSE);
        if !self.in_flight.is_empty() {
            // A failed event may have caused the disconnect, so an interrupted one has its turn before the next retry.
            (self.failed.slots, self.failed.retry_at) = (self.failed.slots.max(self.failed.entries.len() + 1), None);
        }
        for attempt in std::mem::take(&mut self.in_flight).into_values() {
            self.pacer.back_off(now);
            self.round_trip = self.round_trip.max(now - attempt.sent);
            self.ready.insert(attempt.entry.sequence, attempt.entry);
        }
    }

    /// Removes all events.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = T> {
        let in_flight = std::mem::take(&mut self.in_flight).into_values().map(|attempt| attempt.entry);
        let waiting = std::mem::take(&mut self.ready).into_values().chain(self.failed.entries.drain(..));
        in_flight.chain(waiting).chain(std::mem::take(&mut self.deferred).into_values()).map(|entry| entry.item)
    }

    fn size(&self) -> usize {
        self.credit / DELIVERIES_PER_SLOT
    }

    /// The time from which an attempt counts only towards `max_in_flight`, so that it cannot block a shrunken window.
    fn overdue_at(&self, attempt: &Attempt<T>) -> Instant {
        attempt.sent + (self.round_trip * 4).max(MIN_OVERDUE)
    }

    /// Returns whether an event is ready, and the failed events leave a slot for it.
    fn has_candidate(&self) -> bool {
        let failed = self.failed.entries.len();
        let has_slot = failed == 0 || failed + self.in_flight.len() < self.size().max(self.failed.slots);
        self.ready.values().next().is_some_and(|entry| has_slot || entry.failing_since.is_some())
    }

    fn next_start(&self) -> Option<Instant> {
        if !self.has_candidate() || self.in_flight.len() >= self.max_in_flight {
            return None;
        }
        let excess = self.in_flight.len().checked_sub(self.size());
        let blocking = excess.and_then(|excess| self.in_flight.values().nth(excess));
        blocking.map(|attempt| self.overdue_at(attempt)).max(Some(self.pacer.next()))
    }

    fn run_timers(&mut self, now: Instant) {
        while let Some(first) = self.deferred.first_entry().filter(|first| first.key().0 <= now) {
            self.ready.insert(first.key().1, first.remove());
        }
        if self.failed.retry_at.take_if(|due| *due <= now).is_some() {
            self.failed.slots = self.failed.entries.len() * 2 + self.in_flight.len();
            self.failed.delay = (self.failed.delay * 2).min(MAX_RETRY_DELAY);
            self.ready.extend(self.failed.entries.drain(..).map(|entry| (entry.sequence, entry)));
        }
        // The timer starts only when the other events have had their turn, so that slow failures cannot starve them.
        if !self.failed.entries.is_empty() && !self.has_candidate() {
            self.failed.retry_at.get_or_insert(now + self.failed.delay);
            self.failed.slots = 0;
        }
    }

    fn succeeded(&mut self, sent: Instant, now: Instant) {
        self.pacer.progressed();
        self.credit = (self.credit + 1).min(self.max_in_flight * DELIVERIES_PER_SLOT);
        self.round_trip = now - sent;
        self.refusals_left = REFUSALS_PER_SUCCESS;
        self.working_at = self.working_at.max(Some(sent));
        let earlier = self.failed.entries.extract_if(.., |entry| entry.failing_since <= self.working_at);
        self.ready.extend(earlier.map(|entry| (entry.sequence, entry)));
        self.failed.retry_at = None;
        self.failed.delay = INITIAL_RETRY_DELAY;
        self.failed.slots = 0;
    }

    fn throttled(&mut self, attempt: Attempt<T>, retry_after: Duration, now: Instant) {
        // An event that is throttled while others pass says nothing about the destination's capacity.
        if attempt.follows_success_since(attempt.entry.deferred_since) {
            self.pacer.refund(attempt.sent, now);
        } else {
            self.shrink(now);
            self.pacer.refused(attempt.sent, now);
        }
        self.pacer.pause_until(now + retry_after);
        let mut entry = attempt.entry;
        entry.throttles = entry.throttles.saturating_add(1);
        if entry.throttles < THROTTLES_BEFORE_DEFERRAL || self.max_in_flight == 1 {
            self.ready.insert(entry.sequence, entry);
        } else {
            let delay = (INITIAL_RETRY_DELAY * 2_u32.saturating_pow(entry.throttles)).min(MAX_RETRY_DELAY);
            entry.deferred_since = Some(attempt.sent);
            self.deferred.insert((now + retry_after + delay, entry.sequence), entry);
        }
    }

    /// Shrinks the window to the attempts that the destination is still working on.
    fn shrink(&mut self, now: Instant) {
        let overdue = self.in_flight.values().take_while(|attempt| self.overdue_at(attempt) <= now).count();
        self.credit = (self.in_flight.len() - overdue).clamp(1, self.size()) * DELIVERIES_PER_SLOT;
    }
}
