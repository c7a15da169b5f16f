//! The oracle's rule for acknowledged events that a log has lost.
//!
//! An acknowledged durable event must reach each subscriber whose subscription was active before it was published. The
//! oracle accepts its absence only if a log really lost it, through retention, damage or a restore, and the subscriber
//! was notified of a gap that covers it. A gap never excuses an event that the logs have always had,
//! unless a clone of its source has run at the same time. Under the
//! retention policy `refuse`, retention excuses nothing for a durable subscription of the same broker.
//!
//! # What no broker can know
//!
//! A plain copy of a data directory looks exactly like the directory of a broker that crashed when the copy was made.
//! After a restore from such a copy, the only evidence of the later events is the position of a reader that received
//! one of them. The oracle therefore exempts exactly these cases:
//!
//! 1. The event was lost by restoring a plain copy, and the subscriber had not received an earlier event that the same
//!    restore lost. A delivery does not count if the subscriber's own broker has since lost its record of it. This
//!    includes every subscriber at the restored broker.
//! 2. A restore or a lost tail took the creation, or the last filter change, of a durable subscription with it. The
//!    subscription's guarantee then starts again when a client attaches.
//!
//! A broker also cannot tell a long downtime from a wall clock that was set forward meanwhile, nor an old data
//! directory from a clock that was set back:
//!
//! 3. A replay by time need not deliver an event that is outside its window after adding the forward steps of its
//!    source's clock. No wall clock excuses anything for a durable subscription.
//! 4. A restored broker whose clock is behind picks its incarnation at random. It could pick one that it has used
//!    before, and then give old ids to new events. The simulator lets it start below its earlier incarnations, but
//!    never with the same number. Such a broker does not know the higher incarnations either, so their events count as
//!    lost by a plain restore. Once it hears of one, it must assume a clone, and may report the events that it has
//!    stored since the restore as a gap.
//!
//! A restore or a lost tail also takes acknowledgements and producers' sequence numbers with it. The oracle accepts a
//! redelivery only if its acknowledgement was in the lost part of the log, and lets a producer resume after the last
//! event that the log still has.

use crate::oracle::reliable::{ReliableEvent, ReliableOracle};
use crate::world::storage::segments::Segments;
use enroute_broker::{BrokerId, EventId, Gap, LogEntry, Position};
use enroute_filter::Event;
use std::collections::{BTreeMap, BTreeSet};

/// The reason why a log has lost an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// Retention under the policy `evict`, damage, or a restore from `enroute backup`.
    Detectable,
    /// Retention under the policy `refuse`.
    Released,
    /// A restore from a plain copy, at this moment of the oracle.
    PlainRestore(u64),
}

/// The entries that a broker's log has lost at any time. An entry stays here even if a later restore brings it back.
#[derive(Debug, Default)]
pub(crate) struct Losses(BTreeMap<Position, (LogEntry, Cause)>);

impl Losses {
    /// Records lost entries. An entry that a plain restore has hidden before keeps that cause, because readers may have
    /// passed its position meanwhile.
    pub(crate) fn add(&mut self, entries: impl IntoIterator<Item = LogEntry>, cause: Cause) {
        for entry in entries {
            let hidden = self.cause(entry.at).filter(|known| matches!(known, Cause::PlainRestore(_)));
            self.0.insert(entry.at, (entry, hidden.unwrap_or(cause)));
        }
    }

    /// Changes the cause of the losses after a position, because a restore has replaced the log's record of them.
    pub(crate) fn reassign_after(&mut self, after: Position, cause: Cause) {
        for (entry, known) in self.0.values_mut() {
            if entry.at > after && !matches!(known, Cause::PlainRestore(_)) {
                *known = cause;
            }
        }
    }

    fn cause(&self, at: Position) -> Option<Cause> {
        self.0.get(&at).map(|(_, cause)| *cause)
    }
}

/// The reason why a subscriber may lack an acknowledged event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Excuse {
    /// It was notified of a gap that covers the event.
    Reported,
    /// No broker can know of the loss.
    Undetectable,
}

/// The oracle's view of a broker's log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Log<'a> {
    pub(crate) broker: BrokerId,
    pub(crate) segments: &'a Segments,
    pub(crate) losses: &'a Losses,
    /// Whether a clone has run under the same identity, so that readers may have followed another log.
    pub(crate) has_clone: bool,
    /// The broker's ended incarnations that were below one which others may know. It cannot tell that from a clone.
    pub(crate) superseded: &'a BTreeSet<u64>,
    /// The incarnation with which the broker has started, if that was below an earlier one.
    pub(crate) regressed: Option<u64>,
    /// The current incarnation, if the broker is a leaf.
    pub(crate) leaf_incarnation: Option<u64>,
}

/// Whether a log entry stores an event. The payload makes each simulated event unique.
pub(crate) fn stores(entry: &[u8], event: &Event) -> bool {
    entry.ends_with(event.as_bytes())
}

/// The name of the subscription for which an entry was fetched by a backfill. No other subscription reads that entry.
fn backfilled_for(entry: &[u8]) -> Option<&[u8]> {
    /// The first byte of such an entry. The name follows, after its length.
    const BACKFILLED_TAG: u8 = 15;
    match entry {
        [BACKFILLED_TAG, length, rest @ ..] => rest.get(..usize::from(*length)),
        _ => None,
    }
}

/// Whether a gap includes a position in the log of a broker.
pub(crate) fn covers(gap: &Gap, broker: BrokerId, at: Position) -> bool {
    gap.until.origin == broker && Position::from(gap.after) < at && at <= Position::from(gap.until)
}

impl Log<'_> {
    /// The reason why this log has lost a durable event that was published at its broker.
    pub(crate) fn lost(&self, event: &ReliableEvent) -> Option<Cause> {
        self.losses.cause(event.id.filter(|_| event.is_durable)?.into())
    }

    /// Whether an event belongs to an earlier incarnation of a leaf. Other brokers learn of its end only from the
    /// leaf's next reliable event.
    pub(crate) fn has_ended(&self, id: EventId) -> bool {
        self.leaf_incarnation.is_some_and(|incarnation| incarnation != id.incarnation)
    }

    /// The excuse for an event that was published at this log's broker. `received` takes a publication's number.
    pub(crate) fn excuse(
        &self,
        event: &ReliableEvent,
        gaps: &[Gap],
        reliable: &ReliableOracle,
        received: impl Fn(usize) -> bool,
    ) -> Option<Excuse> {
        let may_be_cloned = self.has_clone || event.id.is_some_and(|id| self.superseded.contains(&id.incarnation));
        let cause = self.lost(event).or(may_be_cloned.then_some(Cause::Detectable))?;
        if gaps.iter().any(|gap| event.is_in(gap)) {
            return Some(Excuse::Reported);
        }
        let is_evidence = |(number, other): (usize, &ReliableEvent)| {
            let is_earlier = other.id.map(Position::from) < event.id.map(Position::from);
            let is_same_loss = other.host == event.host && self.lost(other) == Some(cause);
            is_earlier && is_same_loss && received(number) && !self.has_regressed_between(other, event)
        };
        let is_undetectable = matches!(cause, Cause::PlainRestore(_)) && !reliable.acknowledged().any(is_evidence);
        is_undetectable.then_some(Excuse::Undetectable)
    }

    /// Whether the broker has gone back to an incarnation between those of two lost events. The gap that the earlier
    /// event reveals ends at that incarnation, so it cannot cover the later one (rule 4).
    fn has_regressed_between(&self, earlier: &ReliableEvent, later: &ReliableEvent) -> bool {
        let Some((earlier, later)) = earlier.id.zip(later.id) else { return false };
        let mut incarnations = self.superseded.iter().chain(&self.regressed);
        incarnations.any(|&incarnation| earlier.incarnation < incarnation && incarnation < later.incarnation)
    }

    /// Whether a gap in this log excuses an event for one of the broker's own durable subscriptions. The gap must cover
    /// a lost entry with the event. If the source has lost the event, any lost entry may have been the record of that.
    pub(crate) fn reports(&self, event: &ReliableEvent, is_lost_at_source: bool, gaps: &[Gap]) -> bool {
        self.losses.0.values().any(|(entry, cause)| {
            let is_relevant = is_lost_at_source || *cause != Cause::Released && stores(&entry.bytes, &event.event);
            is_relevant && gaps.iter().any(|gap| covers(gap, self.broker, entry.at))
        })
    }

    /// Whether the log has a readable entry from which a durable subscription can get an event.
    pub(crate) fn has_for(&self, event: &Event, name: &str) -> bool {
        let is_for_other = |entry: &[u8]| backfilled_for(entry).is_some_and(|owner| owner != name.as_bytes());
        self.segments.readable().any(|entry| stores(&entry.bytes, event) && !is_for_other(&entry.bytes))
    }

    /// Whether the log has a readable entry with an event.
    pub(crate) fn has(&self, event: &Event) -> bool {
        self.segments.readable().any(|entry| stores(&entry.bytes, event))
    }
}
