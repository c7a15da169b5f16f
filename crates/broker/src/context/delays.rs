//! The readers that have been notified of an unreachable source, and have not caught up with it yet.

use super::{Context, Timer};
use crate::envelope::{Inquiry, Origin, Stream};
use crate::{BrokerId, ClientId, EventId, Gap, Position, Problem, Time};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The shortest time between two checks. It grows by its own length for each [`DELAYS_PER_INTERVAL`].
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const DELAYS_PER_INTERVAL: usize = 1_000;
/// An outage keeps the broker degraded for at most this long, as a loss does.
const ALERT_TIME: Duration = Duration::from_secs(3_600);
/// The most sources of losses that are remembered.
const MAX_LOSSES: usize = 64;

/// A reader that can wait for a source. Each may depend on the earlier ones, so they are checked in this order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Waiter {
    /// The subscriptions that are created at a core broker during an outage. They get a gap only if it ends in a loss.
    Later,
    /// All durable subscriptions and stored sessions.
    Stored,
    /// The durable subscriptions that a source's bound has selected, or that have had its loss. The log records when its
    /// events have arrived.
    Selected,
    /// One durable subscription.
    Subscription(Arc<str>),
    Client(ClientId),
    /// The superseded sessions, which wait for the whole network.
    Transfers,
    /// A leaf broker that has asked about a feed or relay, or else about this broker's own cursor.
    Leaf(BrokerId, Option<Position>),
}

/// One reader's wait for one stream.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Delay {
    /// The start of its gap.
    pub(crate) after: Position,
    pub(crate) reported_at: Time,
    /// The entry of the log up to which a consumer needs its events, once they have all arrived.
    pub(crate) last_entry: Option<Position>,
    /// Whether it has begun on an earlier connection of its client.
    pub(crate) is_continued: bool,
}

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(crate) struct Delays {
    pub(crate) open: BTreeMap<Waiter, BTreeMap<Origin, Delay>>,
    /// The absences that have been counted as gaps, each with the time of that.
    pub(crate) outages: BTreeMap<Origin, Time>,
    /// The sources of the last losses that have been counted, oldest first, each with the time of its last one.
    losses: VecDeque<(BrokerId, Time)>,
    /// The streams with a new delay since the last check.
    pub(crate) renewed: BTreeSet<Origin>,
    next_check: Time,
}

impl Delays {
    pub(crate) fn note_loss(&mut self, source: BrokerId, now: Time) {
        self.losses.retain(|(known, _)| *known != source);
        if self.losses.len() == MAX_LOSSES {
            self.losses.pop_front();
        }
        self.losses.push_back((source, now));
    }

    /// The sources of the losses that keep the broker degraded, latest first.
    pub(crate) fn sources_of_losses(&self, now: Time) -> impl Iterator<Item = BrokerId> {
        self.losses.iter().rev().filter(move |(_, at)| now.since(*at) < ALERT_TIME).map(|(source, _)| *source)
    }

    pub(crate) fn of(&self, waiter: &Waiter) -> impl Iterator<Item = (&Origin, &Delay)> + use<'_> {
        self.open.get(waiter).into_iter().flatten()
    }

    pub(crate) fn has(&self, waiter: &Waiter, source: BrokerId) -> bool {
        Stream::ALL.into_iter().any(|stream| self.is_open(waiter, (source, stream)))
    }

    pub(crate) fn is_open(&self, waiter: &Waiter, origin: Origin) -> bool {
        self.open.get(waiter).is_some_and(|open| open.contains_key(&origin))
    }

    /// The durable subscriptions that have a delay of their own in a stream.
    pub(crate) fn subscriptions_awaiting(&self, origin: Origin) -> impl Iterator<Item = Arc<str>> {
        self.open.iter().filter(move |(_, open)| open.contains_key(&origin)).filter_map(|(waiter, _)| match waiter {
            Waiter::Subscription(name) => Some(name.clone()),
            _ => None,
        })
    }

    /// Whether a backfill, or the feed or relay of a leaf, waits for a source. This broker's cursor does not show that.
    pub(crate) fn needs_history_of(&self, source: BrokerId) -> bool {
        let mut readers =
            self.open.keys().filter(|it| matches!(it, Waiter::Subscription(_) | Waiter::Leaf(_, Some(_))));
        readers.any(|waiter| self.has(waiter, source))
    }

    pub(crate) fn remove(&mut self, waiter: &Waiter, origin: Origin) {
        if self.open.get_mut(waiter).is_some_and(|open| open.remove(&origin).is_some() && open.is_empty()) {
            self.open.remove(waiter);
        }
    }

    pub(crate) fn forget_client(&mut self, client: ClientId) {
        self.open.remove(&Waiter::Client(client));
    }

    /// Ends a client's delays of a source that is no longer expected, and returns a loss that includes their events.
    pub(crate) fn end_in_loss(&mut self, client: ClientId, mut after: EventId) -> Gap {
        let waiter = Waiter::Client(client);
        for origin in Stream::ALL.map(|stream| (after.origin, stream)) {
            if let Some(delay) = self.open.get(&waiter).and_then(|open| open.get(&origin)) {
                after =
                    after.min(EventId { incarnation: delay.after.incarnation, sequence: delay.after.number, ..after });
                self.remove(&waiter, origin);
            }
        }
        Gap::dismissed(after)
    }

    /// The streams whose delay has been reported to a reader that still waits.
    fn awaited(&self) -> BTreeSet<Origin> {
        let told = self.open.iter().filter(|(waiter, _)| !matches!(waiter, Waiter::Later | Waiter::Selected));
        told.flat_map(|(_, open)| open.keys()).copied().collect()
    }

    /// The number of their sources.
    pub(crate) fn count_sources(&self) -> usize {
        let sources = self.awaited().into_iter().filter(|origin| !Inquiry::is_about_network(*origin));
        sources.map(|(source, _)| source).collect::<BTreeSet<_>>().len()
    }

    /// Starts a check, and returns the delays to examine.
    pub(crate) fn begin_check(&mut self, now: Time) -> Vec<(Waiter, Origin, Delay)> {
        let all = self.open.iter().flat_map(|(waiter, open)| open.iter().map(|(at, it)| (waiter.clone(), *at, *it)));
        let all: Vec<_> = all.collect();
        self.next_check = now + CHECK_INTERVAL * (1 + (all.len() + self.outages.len()) / DELAYS_PER_INTERVAL) as u32;
        all
    }

    /// Forgets the outages that are over, so that the next one is counted again.
    pub(crate) fn end_outages(&mut self, is_given_up: impl Fn(&Origin) -> bool) {
        let awaited = self.awaited();
        self.outages.retain(|origin, _| awaited.contains(origin) || is_given_up(origin));
    }

    /// Describes the recent outages whose events some reader still lacks.
    pub(crate) fn problem(&self, now: Time) -> Option<Problem> {
        let awaited = self.awaited();
        let recent = self.outages.iter().filter(|(_, counted_at)| now.since(**counted_at) < ALERT_TIME);
        let lacking = recent.filter(|(origin, _)| awaited.contains(origin));
        let sources: BTreeSet<BrokerId> = lacking.map(|((source, _), _)| *source).collect();
        let first = sources.first()?;
        let more = if sources.len() > 1 { format!(" (and {} more)", sources.len() - 1) } else { String::new() };
        Some(Problem::new(
            "gap",
            format!("subscribers may lack reliable or durable events of broker {first}{more}, which is unreachable"),
            "reconnect that broker, and this clears when its events have arrived; if it is gone for good, retire it",
        ))
    }
}

impl Context {
    /// Records that a reader lacks the events of a stream after a position.
    pub(crate) fn begin_delay(&mut self, waiter: Waiter, origin: Origin, after: Position) {
        self.open_delay(waiter, origin, Delay { after, reported_at: self.now, last_entry: None, is_continued: false });
    }

    /// Records that a client has reconnected while it lacks the events after an id.
    pub(crate) fn continue_delay(&mut self, client: ClientId, after: EventId) {
        let delay = Delay { after: after.into(), reported_at: self.now, last_entry: None, is_continued: true };
        self.open_delay(Waiter::Client(client), (after.origin, Stream::Durable), delay);
    }

    fn open_delay(&mut self, waiter: Waiter, origin: Origin, delay: Delay) {
        self.delays.open.entry(waiter).or_default().insert(origin, delay);
        self.delays.renewed.insert(origin);
        self.check_delays_soon();
    }

    /// Schedules a check, because the current input may end a delay.
    #[inline]
    pub(crate) fn check_delays_soon(&mut self) {
        if !(self.delays.open.is_empty() && self.delays.outages.is_empty()) {
            let soon = self.now + Duration::from_micros(1);
            self.timers.start(Timer::CheckDelays, self.delays.next_check.max(soon));
        }
    }
}
