//! The oracle's rule for acknowledged events that a log has lost.
//!
//! An acknowledged durable event must reach each subscriber whose subscription was active before it was published. The
//! oracle accepts its absence only if a log really lost it, through retention, damage or a restore, and the subscriber
//! was notified of a gap that covers it. A gap never excuses an event that the logs have always had,
//! unless a clone of its source has run at the same time, the source was retired before a backfill had read it, or
//! the rule of a leaf's parent has forbidden it.
//! Under the retention policy `refuse`, retention excuses nothing for a durable subscription of the same broker.
//!
//! The losses that no surviving process can know of are counted separately, as [undetectable](super::undetectable).
//!
//! A restore or a lost tail also takes acknowledgements and producers' sequence numbers with it. The oracle accepts a
//! redelivery only if its acknowledgement was in the lost part of the log, and lets a producer resume after the last
//! event that the log still has.

use super::archive::{ARCHIVED_TAG, archived_run, take_number};
use super::backlogs::Owner;
use super::bundles::{BUNDLE_TAG, CARRIED_TAG};
use super::undetectable::Undetectable;
use crate::oracle::history::number_of;
use crate::oracle::reliable::{ReliableEvent, ReliableOracle};
use crate::world::storage::segments::Segments;
use bytes::Bytes;
use enroute_broker::LogEntry;
use enroute_filter::{Event, Limits};
use enroute_types::{BrokerId, Gap, Position};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The first byte of the copy that a filter set queues after the event itself.
const SET_MESSAGE_TAG: u8 = 38;

/// The reason why a log has lost an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// Retention under the policy `evict`, without a budget.
    Evicted,
    /// Damage, or a restore from `enroute backup`.
    Detectable,
    /// Retention under the policy `refuse`, or with a budget. It takes nothing from an owner that was not trimmed.
    Released,
    /// A restore from a plain copy, at this moment of the oracle.
    PlainRestore(u64),
    /// A restore from `enroute backup`, after which the broker has started at this position, below the entry.
    AboveGap(Position),
}

impl Cause {
    /// The way in which it can hide a loss from the subscribers.
    pub(crate) fn concealment(self) -> Option<Undetectable> {
        match self {
            Cause::PlainRestore(_) => Some(Undetectable::PlainCopy),
            Cause::AboveGap(_) => Some(Undetectable::RunsAboveGap),
            Cause::Evicted | Cause::Detectable | Cause::Released => None,
        }
    }
}

/// The entries that a broker's log has lost at any time. An entry stays here even if a later restore brings it back.
#[derive(Debug, Default)]
pub(crate) struct Losses {
    entries: BTreeMap<Position, (LogEntry, Cause)>,
    /// Each convergence judges every missing event again, so the checks must not scan all losses.
    index: BTreeSet<(Subject, Position)>,
    /// The released entries that [bundles](super::bundles) have kept, since the last loss of another kind.
    carried: Vec<Position>,
    /// The position up to which retention has taken the entries of each owner.
    trimmed: BTreeMap<Owner, Position>,
}

/// A key of the index of lost entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    /// The last bytes of an entry, which has its event at the end.
    Ending(Option<[u8; 8]>),
    ArchiveOf(BrokerId),
    Gap,
}

impl Subject {
    fn ending(bytes: &[u8]) -> Subject {
        Subject::Ending(bytes.last_chunk().copied())
    }

    fn all_of(entry: &[u8]) -> impl Iterator<Item = Subject> {
        let archive = archived_run(entry).map(|(source, _)| Subject::ArchiveOf(source));
        [Some(Subject::ending(entry)), archive, records_gap(entry).then_some(Subject::Gap)].into_iter().flatten()
    }
}

impl Losses {
    /// Records lost entries. An entry that a plain restore has hidden before keeps that cause, because readers may have
    /// passed its position meanwhile.
    pub(crate) fn add(&mut self, entries: impl IntoIterator<Item = LogEntry>, cause: Cause) {
        for at in self.carried.extract_if(.., |_| cause != Cause::Released) {
            if let Some((_, known @ Cause::Released)) = self.entries.get_mut(&at) {
                *known = Cause::Evicted;
            }
        }
        for entry in entries {
            let hidden = self.cause(entry.at).filter(|known| matches!(known, Cause::PlainRestore(_)));
            if let Some((replaced, _)) = self.entries.get(&entry.at) {
                for subject in Subject::all_of(&replaced.bytes) {
                    self.index.remove(&(subject, entry.at));
                }
            }
            self.index.extend(Subject::all_of(&entry.bytes).map(|subject| (subject, entry.at)));
            self.entries.insert(entry.at, (entry, hidden.unwrap_or(cause)));
        }
    }

    pub(crate) fn note_carried(&mut self, positions: Vec<Position>) {
        self.carried.extend(positions);
    }

    pub(super) fn note_trimmed(&mut self, owner: Owner, upto: Position) {
        let trimmed = self.trimmed.entry(owner).or_default();
        *trimmed = upto.max(*trimmed);
    }

    /// Whether an owner has lost an entry, if it was waiting for that.
    pub(crate) fn has_taken(&self, owner: &Owner, at: Position) -> bool {
        self.cause(at).is_some_and(|cause| cause != Cause::Released) || Some(&at) <= self.trimmed.get(owner)
    }

    /// Changes the cause of the losses after a position, because a restore has replaced the log's record of them.
    pub(crate) fn reassign_after(&mut self, after: Position, cause: Cause) {
        for (entry, known) in self.entries.values_mut() {
            if entry.at > after && !matches!(known, Cause::PlainRestore(_)) {
                *known = cause;
            }
        }
    }

    /// The positions that are lost after a position.
    pub(crate) fn after(&self, after: Position) -> impl Iterator<Item = Position> {
        self.entries.keys().copied().filter(move |at| after < *at)
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &LogEntry> {
        self.entries.values().map(|(entry, _)| entry)
    }

    fn about(&self, subject: Subject) -> impl Iterator<Item = &LogEntry> {
        let keys = self.index.range((subject, Position::default())..).take_while(move |(it, _)| *it == subject);
        keys.map(|(_, at)| &self.entries[at].0)
    }

    /// The lost entries that end with an event.
    pub(super) fn with_event(&self, event: &Event) -> impl Iterator<Item = &LogEntry> {
        self.about(Subject::ending(event.as_bytes())).filter(|entry| ends_with(&entry.bytes, event))
    }

    /// The lost entries of the archive that concern a source.
    pub(super) fn of_archive(&self, source: BrokerId) -> impl Iterator<Item = &LogEntry> {
        self.about(Subject::ArchiveOf(source))
    }

    pub(crate) fn has(&self, at: Position) -> bool {
        self.entries.contains_key(&at)
    }

    /// Whether a fault rather than retention has taken an entry.
    pub(crate) fn is_damaged(&self, at: Position) -> bool {
        self.cause(at).is_some_and(|cause| !matches!(cause, Cause::Evicted | Cause::Released))
    }

    fn cause(&self, at: Position) -> Option<Cause> {
        self.entries.get(&at).map(|(_, cause)| *cause)
    }
}

/// The reason why a subscriber may lack an acknowledged event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Excuse {
    /// It was notified of a gap that covers the event.
    Reported,
    /// No broker can know of the loss.
    Undetectable(Undetectable),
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
    /// The lost events that have a witness.
    pub(crate) witnessed: &'a BTreeSet<usize>,
    /// The ended incarnations whose reliable events have left no evidence.
    pub(crate) unmarked: &'a BTreeSet<u64>,
    /// Whether its disk has ever hung, failed or gone back.
    pub(crate) has_disk_fault: bool,
    /// Whether retention carries its waiting entries.
    pub(crate) has_budget: bool,
}

/// Whether a log entry ends with an event. The number of its publication makes each simulated event unique.
pub(super) fn ends_with(entry: &[u8], event: &Event) -> bool {
    let bytes = &event.as_bytes()[..];
    let Some(tail) = entry.len().checked_sub(bytes.len()).map(|start| &entry[start..]) else { return false };
    // A leaf dates a retained message by its parent's clock, so the log can have it with another time.
    let is_redated = || {
        event.get("mqtt.retain").is_some()
            && Event::from_bytes(Bytes::copy_from_slice(tail), &Limits::default())
                .is_ok_and(|stored| number_of(&stored) == number_of(event))
    };
    tail == bytes || tail.last_chunk::<8>() == bytes.last_chunk() && is_redated()
}

/// Whether a log entry stores an event for subscribers.
pub(crate) fn stores(entry: &[u8], event: &Event) -> bool {
    /// The first byte of an entry of the map of retained messages, from which no subscriber gets the event.
    const RETAINED_TAG: u8 = 22;
    ends_with(entry, event) && !matches!(entry, [RETAINED_TAG | ARCHIVED_TAG | SET_MESSAGE_TAG | BUNDLE_TAG, ..])
}

/// The name of the subscription for which an entry was fetched by a backfill. No other subscription reads that entry.
fn backfilled_for(entry: &[u8]) -> Option<&[u8]> {
    const BACKFILLED_TAG: u8 = 15;
    subscription_in(entry, BACKFILLED_TAG)
}

/// The name of a subscription in an entry whose first byte is `tag`. The name follows, after its length.
fn subscription_in(entry: &[u8], tag: u8) -> Option<&[u8]> {
    match entry {
        [first, length, rest @ ..] if *first == tag => rest.get(..usize::from(*length)),
        _ => None,
    }
}

/// Whether a durable subscription can get an event from an entry.
fn stores_for(entry: &[u8], event: &Event, name: &str) -> bool {
    stores(entry, event) && backfilled_for(entry).is_none_or(|owner| owner == name.as_bytes())
}

/// Whether an entry records a gap. The first byte of an entry is its kind.
fn records_gap(entry: &[u8]) -> bool {
    const GAP_TAGS: [u8; 4] = [3, 13, 14, CARRIED_TAG];
    entry.first().is_some_and(|tag| GAP_TAGS.contains(tag))
}

fn names(entry: &[u8], broker: BrokerId) -> bool {
    entry.windows(8).any(|id| id == broker.0.to_le_bytes())
}

/// Whether a gap includes a position in the log of a broker.
pub(crate) fn covers(gap: &Gap, broker: BrokerId, at: Position) -> bool {
    gap.until.origin == broker && Position::from(gap.after) < at && at <= Position::from(gap.until)
}

impl Log<'_> {
    /// Whether the log has the record of an abandoned branch.
    pub(crate) fn records_branch(&self) -> bool {
        const ABANDONED_TAG: u8 = 28;
        self.segments.entries().any(|entry| entry.bytes.starts_with(&[ABANDONED_TAG]))
    }

    /// The reason why this log has lost a durable event that was published at its broker.
    pub(crate) fn lost(&self, event: &ReliableEvent) -> Option<Cause> {
        self.losses.cause(event.id.filter(|_| event.is_durable)?.into())
    }

    /// Whether retention has deleted an event, or the part of the log that reported its loss.
    pub(crate) fn has_retired(&self, event: &ReliableEvent) -> bool {
        let (Some(cause), Some(id)) = (self.lost(event), event.id) else { return false };
        let at = Position::from(id);
        let is_abandoned = !matches!(cause, Cause::PlainRestore(_)) && !self.has_position_of(event);
        let reported_at = self.segments.end_of_gap_before(at).filter(|_| is_abandoned).map_or(at, |end| end.min(at));
        let is_passed = |upto: Position| reported_at <= upto || !self.segments.ascends_past(at);
        matches!(cause, Cause::Evicted | Cause::Released) || self.segments.released_upto().is_some_and(is_passed)
    }

    /// The incarnations whose marker of reliable events a fault has taken from this log.
    pub(super) fn runs_with_lost_marker(&self) -> impl Iterator<Item = u64> {
        // The advertisements of the events can follow these bytes.
        const MARKER: [u8; 2] = [30, 0];
        let lost =
            self.losses.entries().filter(|entry| entry.bytes.starts_with(&MARKER) && self.losses.is_damaged(entry.at));
        lost.map(|entry| entry.at.incarnation)
    }

    /// Whether a reliable event belongs to an ended run that has left no evidence.
    pub(crate) fn lacks_marker(&self, event: &ReliableEvent) -> bool {
        event.id.is_some_and(|id| self.unmarked.contains(&id.incarnation))
    }

    /// Whether this log holds an event that it has read from the stream of another broker.
    pub(crate) fn has_read(&self, event: &Event) -> bool {
        const RECEIVED_TAGS: [u8; 2] = [1, 10];
        let is_received = |entry: &[u8]| entry.first().is_some_and(|tag| RECEIVED_TAGS.contains(tag));
        self.segments.readable().any(|entry| is_received(&entry.bytes) && stores(&entry.bytes, event))
    }

    /// Whether a restore has removed an event without a trace, and no later one has brought it back.
    pub(crate) fn has_forgotten(&self, event: &ReliableEvent) -> bool {
        self.lost(event).and_then(Cause::concealment).is_some() && !self.has_position_of(event)
    }

    /// Whether a restore from a plain copy has taken an entry with an event, and no witness has revealed that.
    pub(super) fn has_lost_to_plain_copy(&self, event: &Event) -> bool {
        let mut causes = self.losses.with_event(event).filter_map(|entry| self.losses.cause(entry.at));
        causes.any(|cause| matches!(cause, Cause::PlainRestore(_))) && !self.records_branch()
    }

    /// Whether an event was published to this copy of the log, even if retention or damage has taken it since.
    pub(crate) fn has_position_of(&self, event: &ReliableEvent) -> bool {
        event.id.is_some_and(|id| self.segments.entries().any(|entry| entry.at == id.into()))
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
        let cause = self.lost(event).or((may_be_cloned || event.is_forbidden).then_some(Cause::Detectable))?;
        if gaps.iter().any(|gap| event.is_in(gap)) {
            return Some(Excuse::Reported);
        }
        let at = Position::from(event.id.filter(|_| self.has_forgotten(event))?);
        let is_told_up_to =
            |end: Position| gaps.iter().any(|gap| gap.until.origin == self.broker && end <= gap.until.into());
        let is_evidence = |(number, other): (usize, &ReliableEvent)| {
            let Some(seen) = other.id.map(Position::from).filter(|_| other.host == event.host) else { return false };
            let has_witness = self.witnessed.contains(&number) || seen < at && received(number);
            // The gap that the witness reveals ends at the broker's next start.
            let is_beyond = || self.segments.has_started_between(seen, at) && is_told_up_to(seen);
            // A second restore can bring back the record of that loss, and the witness then reveals nothing.
            let is_news = || !is_beyond() && !self.segments.has_gap_only_for(seen, at);
            has_witness && self.lost(other) == Some(cause) && self.has_forgotten(other) && is_news()
        };
        let has_gap_of_restore = match cause {
            Cause::AboveGap(start) => is_told_up_to(start) || !self.segments.has_started_at(start),
            _ => true,
        };
        let loss = cause.concealment().filter(|_| has_gap_of_restore && !reliable.acknowledged().any(is_evidence));
        loss.map(Excuse::Undetectable)
    }

    /// Whether a gap in this log excuses an event for one of the broker's own durable subscriptions. The gap must cover
    /// a lost entry with the event or, if other brokers have lost the event, with the record of their gap.
    pub(crate) fn reports(&self, event: &ReliableEvent, owner: &Owner, lost_at: &[BrokerId], gaps: &[Gap]) -> bool {
        let is_covered = |entry: &&LogEntry| gaps.iter().any(|gap| covers(gap, self.broker, entry.at));
        let mut copies = self.losses.with_event(&event.event).filter(is_covered);
        let names_loser = |entry: &&LogEntry| lost_at.iter().any(|broker| names(&entry.bytes, *broker));
        let mut records = self.losses.about(Subject::Gap).filter(names_loser).filter(is_covered);
        copies.any(|entry| self.losses.has_taken(owner, entry.at) && stores(&entry.bytes, &event.event))
            || !lost_at.is_empty() && records.next().is_some()
    }

    /// Whether the log has a readable entry from which a durable subscription can get an event.
    pub(crate) fn has_for(&self, event: &Event, name: &str) -> bool {
        self.segments.readable().any(|entry| stores_for(&entry.bytes, event, name))
    }

    /// Whether the log has committed such an entry, even if it has lost that since.
    pub(super) fn has_committed_for(&self, event: &Event, name: &str) -> bool {
        self.committed().any(|entry| stores_for(&entry.bytes, event, name))
    }

    /// Every entry that the disk has ever had. Some occur twice.
    pub(super) fn committed(&self) -> impl Iterator<Item = &LogEntry> {
        self.segments.entries().rev().chain(self.losses.entries())
    }

    /// The entries which record that another broker has durable subscriptions.
    pub(super) fn records_of_home(&self, home: BrokerId) -> impl Iterator<Item = &LogEntry> {
        const HOME_SEEN_TAG: u8 = 25;
        let home_of = |entry: &LogEntry| take_number(&mut entry.bytes.strip_prefix(&[HOME_SEEN_TAG])?);
        self.segments.entries().filter(move |entry| home_of(entry) == Some(home.0))
    }

    /// Whether a subscription's backfill has stored an event.
    pub(crate) fn has_backfilled(&self, event: &Event, name: &str) -> bool {
        self.segments
            .readable()
            .any(|entry| stores(&entry.bytes, event) && backfilled_for(&entry.bytes) == Some(name.as_bytes()))
    }

    /// The number of a subscription's dead letters that retention has deleted.
    pub(crate) fn deleted_dead_letters(&self, name: &str) -> u64 {
        const DEAD_LETTER_TAG: u8 = 17;
        let owner = Owner::DeadLetters(name.into());
        let is_own = |entry: &&LogEntry| subscription_in(&entry.bytes, DEAD_LETTER_TAG) == Some(name.as_bytes());
        let own = self.segments.entries().filter(is_own).filter(|entry| !self.losses.is_damaged(entry.at));
        let is_deleted = |at| self.losses.has_taken(&owner, at) || !self.has_budget && self.losses.has(at);
        own.filter(|entry| is_deleted(entry.at)).count() as u64
    }

    /// Whether eviction or damage has taken an event from an owner. A lost tail does not count: it is fetched again.
    pub(crate) fn has_discarded(&self, event: &Event, owner: &Owner) -> bool {
        self.segments.entries().any(|entry| stores(&entry.bytes, event) && self.losses.has_taken(owner, entry.at))
    }

    /// Whether retention has taken a message with an event from a filter set.
    pub(crate) fn has_discarded_message(&self, event: &Event, set: &Arc<str>) -> bool {
        let owner = Owner::Subscription(set.clone());
        let mut messages = self.segments.entries().filter(|entry| entry.bytes.starts_with(&[SET_MESSAGE_TAG]));
        self.has_budget
            && messages.any(|entry| ends_with(&entry.bytes, event) && self.losses.has_taken(&owner, entry.at))
    }

    /// Whether a fault has taken any entry.
    pub(super) fn is_damaged(&self) -> bool {
        self.losses.entries().any(|entry| self.losses.is_damaged(entry.at))
    }

    /// Whether the log has a readable entry with an event.
    pub(crate) fn has(&self, event: &Event) -> bool {
        self.segments.readable().any(|entry| stores(&entry.bytes, event))
    }
}
