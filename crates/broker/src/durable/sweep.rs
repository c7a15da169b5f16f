//! The sweep of a segment. Its first scan counts what the [plan](super::budget) takes from each subscription, and its
//! second one [copies](super::carrying) the rest. [`retention`](super::retention) acts on the result.

use super::budget::{Cut, Plan};
use super::carrying::Copies;
use super::consumers::Consumers;
use super::scan::Scan;
use super::subscriptions::{SubscriptionStore, Waiting};
use crate::common::is_expired;
use crate::context::Context;
use crate::envelope::{PositionKind, Stream};
use crate::journal::{Deletion, Entry, Eviction, Journal, LogRecord, Subscription, Weight, before, entry_size};
use crate::streams::gaps::{Cause, report};
use crate::{After, Gap, Position, RetentionPolicy};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A subscription that keeps a segment.
#[derive(Debug)]
pub(super) struct Blocker {
    pub(super) name: Arc<str>,
    /// The last event that it would lose.
    pub(super) last: Position,
}

/// See the [module documentation](self).
#[derive(Debug)]
pub(super) struct Sweep {
    pub(super) plan: Plan,
    /// The last entry that had been appended at the start.
    started: Position,
    /// The journal's appended bytes then.
    pub(super) appended_bytes: u64,
    backlogs: BTreeMap<Arc<str>, Tally>,
    dead_letters: BTreeMap<Arc<str>, Tally>,
    /// The losses and the open delays that are recorded in the segment, by their entries.
    gaps: BTreeMap<Position, Gap>,
    pub(super) copies: Copies,
}

/// The entries that one owner loses.
#[derive(Debug, Default)]
struct Tally {
    /// The owner had nothing up to here at the start.
    after: Position,
    /// It loses everything up to here.
    upto: Position,
    /// The bytes that it has yet to lose.
    excess: u64,
    /// The events that were open at the start. They count only if they still are unacknowledged at the end.
    open: BTreeSet<Position>,
    found: u64,
    /// The last of the events that were found.
    last: Option<Position>,
    expired: u64,
    /// All entries that it loses, including the open and the expired ones.
    weight: Weight,
    /// The sizes of the open ones among them.
    open_sizes: Vec<(Position, u64)>,
    has_unreadable: bool,
}

impl Tally {
    fn new(cut: &Cut) -> Tally {
        Tally { after: cut.after, upto: cut.upto, excess: cut.bytes, ..Tally::default() }
    }

    /// Whether the owner may lose an entry after a position.
    fn continues_after(&self, at: Position) -> bool {
        self.excess > 0 || at < self.upto
    }

    /// Returns whether the owner loses its next entry, and counts it if so.
    fn take(&mut self, entry: &Entry) -> bool {
        let is_lost = self.excess > 0 || entry.at <= self.upto;
        if is_lost {
            let bytes = entry_size(&entry.record, entry.event.as_ref());
            self.upto = self.upto.max(entry.at);
            self.excess = self.excess.saturating_sub(bytes);
            self.weight.add(bytes);
            self.open_sizes.extend(self.open.get(&entry.at).map(|at| (*at, bytes)));
        }
        is_lost
    }

    /// The entries that a subscription loses, without those that it has acknowledged during the sweep.
    fn unacknowledged(&self, subscription: &Subscription) -> Weight {
        let acknowledged = self.open_sizes.iter().filter(|(at, _)| subscription.acked.has(*at));
        acknowledged.fold(self.weight, |rest, (_, bytes)| Weight { events: rest.events - 1, bytes: rest.bytes - bytes })
    }

    /// The number of unacknowledged events that a subscription loses, and the last of them.
    fn events(&self, subscription: &Subscription) -> (u64, Option<Position>) {
        let open = self.open.range(..=self.upto).copied().filter(|at| !subscription.acked.has(*at));
        let found = if Some(subscription.cursor()) < self.last { self.found } else { 0 };
        (open.clone().count() as u64 + found, self.last.max(open.max()))
    }
}

/// The first scan.
impl Sweep {
    /// Begins a sweep. Under `evict`, the subscriptions that lose events open none of them meanwhile.
    pub(super) fn scan(plan: Plan, consumers: &mut Consumers, journal: &Journal) -> Scan<Box<Sweep>> {
        let upto = plan.due.upto;
        let mut backlogs = BTreeMap::new();
        for (name, cut) in &plan.backlogs {
            backlogs.insert(name.clone(), Tally { open: consumers.open_upto(name, upto), ..Tally::new(cut) });
            if plan.policy == RetentionPolicy::Evict {
                consumers.pause(name, upto);
            }
        }
        let sweep = Sweep {
            started: journal.last_appended(),
            appended_bytes: journal.appended_bytes(),
            backlogs,
            dead_letters: plan.dead_letters.iter().map(|(name, cut)| (name.clone(), Tally::new(cut))).collect(),
            gaps: BTreeMap::new(),
            copies: Copies::default(),
            plan,
        };
        Scan { after: After::Position(sweep.skip(Position::default())), end: upto, task: Box::new(sweep) }
    }

    pub(super) fn upto(&self) -> Position {
        self.plan.due.upto
    }

    fn tallies_mut(&mut self) -> impl Iterator<Item = &mut Tally> {
        self.backlogs.values_mut().chain(self.dead_letters.values_mut())
    }

    /// The position after which the scan continues, when it has visited the entries up to `at`.
    pub(super) fn skip(&self, at: Position) -> Position {
        let unfinished = self.backlogs.values().chain(self.dead_letters.values()).filter(|it| it.continues_after(at));
        unfinished.map(|tally| tally.after.max(at)).min().unwrap_or(self.upto())
    }

    /// Notes that the entries after one position and up to another are unreadable.
    pub(super) fn note_unreadable(&mut self, after: Position, lost: Position) {
        let lost = lost.min(self.upto());
        for tally in self.tallies_mut().filter(|tally| tally.continues_after(after) && tally.after < lost) {
            tally.has_unreadable = true;
            tally.upto = tally.upto.max(lost);
            // The excess may be the size of those entries. The next sweep counts the rest.
            tally.excess = 0;
        }
    }

    /// Remembers the gap that an entry records, if it has one that still applies.
    pub(super) fn note_gap(&mut self, entry: &Entry, journal: &Journal) {
        if let LogRecord::GapForAll(gap) = entry.record
            && !journal.is_past_delay(gap)
        {
            self.gaps.insert(entry.at, gap);
        }
    }

    pub(super) fn visit(
        &mut self,
        entry: &Entry,
        subscriptions: &mut SubscriptionStore,
        consumers: &mut Consumers,
        journal: &Journal,
        cx: &Context,
    ) {
        self.note_gap(entry, journal);
        if let Some((name, ..)) = entry.record.as_dead_letter() {
            if let Some(tally) = self.dead_letters.get_mut(name).filter(|tally| tally.after < entry.at) {
                tally.take(entry);
            }
            return;
        }
        for Waiting { name, age } in subscriptions.backlogs_with(entry, journal, cx) {
            let Some(tally) = self.backlogs.get_mut(&name).filter(|tally| tally.after < entry.at) else { continue };
            if !tally.take(entry) || tally.open.contains(&entry.at) {
                continue;
            }
            if entry.event.as_ref().is_some_and(|event| is_expired(event, age)) {
                tally.expired += 1;
                // Its consumers would remove the event from the backlog a second time.
                consumers.pause(&name, self.plan.due.upto);
            } else {
                tally.found += 1;
                tally.last = Some(entry.at);
            }
        }
    }

    /// Ends the scan. An owner that has not lost enough yet loses all that it has up to the end of the segment.
    pub(super) fn end_count(&mut self) {
        let upto = self.upto();
        for tally in self.tallies_mut().filter(|tally| tally.excess > 0) {
            tally.upto = upto;
        }
    }

    /// The position up to which a subscription loses its backlog.
    pub(super) fn cut_of_backlog(&self, name: &str) -> Position {
        self.backlogs.get(name).map(|tally| tally.upto).unwrap_or_default()
    }

    /// The same for its dead letters.
    pub(super) fn cut_of_dead_letters(&self, name: &str) -> Position {
        self.dead_letters.get(name).map(|tally| tally.upto).unwrap_or_default()
    }

    /// The subscriptions that would lose events.
    pub(super) fn blockers(&self, journal: &Journal) -> Vec<Blocker> {
        let blocker = |(name, tally): (&Arc<str>, &Tally)| {
            let (events, last) = tally.events(journal.ledger().subscriptions.get(name)?);
            Some(Blocker { name: name.clone(), last: last.filter(|_| events > 0)? })
        };
        self.backlogs.iter().filter_map(blocker).collect()
    }
}

/// The result of both scans.
impl Sweep {
    /// Whether the counts no longer hold: a subscription that reaches into the segment was changed or moved, counted dead
    /// letters were redelivered, or a reader of this leaf needs earlier events again.
    pub(super) fn is_outdated(&self, uploaded: Position, journal: &Journal) -> bool {
        let subscriptions = &journal.ledger().subscriptions;
        let was_redelivered = |(name, tally): (&Arc<str>, &Tally)| {
            subscriptions.get(name).is_some_and(|it| it.details.redelivered_upto != tally.after)
        };
        uploaded < self.plan.uploaded
            || subscriptions.values().any(|it| it.defined_at > self.started && it.cursor() < self.upto())
            || self.dead_letters.iter().any(was_redelivered)
    }

    /// The subscriptions that have had anything up to the end of the segment.
    fn names(&self) -> BTreeSet<&Arc<str>> {
        self.backlogs.keys().chain(self.dead_letters.keys()).chain(self.copies.backlogs.keys()).collect()
    }

    /// Stores the gaps of the segment again, for the subscriptions that have not acknowledged them.
    pub(super) fn keep_gaps(&self, consumers: &Consumers, journal: &mut Journal, cx: &mut Context) {
        let concerned = self.names();
        for (&at, &gap) in &self.gaps {
            // A delay can end while the copies are stored.
            if journal.is_past_delay(gap) {
                continue;
            }
            let is_delay = journal.log_history().is_delay(gap);
            // Earlier releases have stored some losses without an end.
            let gap = if gap.is_unreachable() && !is_delay { Gap::dismissed(gap.after) } else { gap };
            let lacks = |it: &Subscription| it.cursor() < at && (is_delay || !it.details.pending_gaps.contains(&gap));
            let names = concerned.iter().filter(|name| journal.ledger().subscriptions.get(**name).is_some_and(lacks));
            let names: Vec<Arc<str>> = names.copied().cloned().collect();
            if !names.is_empty() {
                let cause = if is_delay { Cause::Outage(Stream::Durable) } else { Cause::Stored };
                report(gap, cause, consumers.audience_named(names, journal), cx);
            }
        }
    }

    /// Describes the deletion of the segment, and removes the sizes of what it takes from the estimates.
    pub(super) fn conclude(&self, journal: &mut Journal, cx: &Context) -> Deletion {
        let unsent = self.plan.unsent.filter(|_| self.plan.due.may_copy(journal));
        let mut deletion = Deletion {
            upto: self.upto(),
            bundles: self.copies.unreadable_bundles(self.upto(), journal),
            obsolete: self.copies.obsolete,
            unsent_after: unsent.map(|it| it.after.max(self.copies.last_lost_unsent)),
            ..Deletion::default()
        };
        let spared = journal.ledger().bundles().filter(|it| deletion.spares(it, journal.evicted_upto()));
        let last_unread = spared.chain(deletion.bundles.iter().copied()).map(|it| it.last).max().unwrap_or_default();
        for name in self.names() {
            self.conclude_for(name, last_unread, &mut deletion, journal, cx);
        }
        deletion.bundles.extend(&self.copies.bundles);
        deletion
    }

    /// Adds the effects on one subscription. The surviving bundles that this sweep has not read end at `last_unread`.
    fn conclude_for(
        &self,
        name: &Arc<str>,
        last_unread: Position,
        deletion: &mut Deletion,
        journal: &mut Journal,
        cx: &Context,
    ) {
        let Some(subscription) = journal.ledger().subscriptions.get(name) else { return };
        let nothing = Tally::default();
        let tally = self.backlogs.get(name).unwrap_or(&nothing);
        let dead_letters = self.dead_letters.get(name).unwrap_or(&nothing);
        let rest = self.copies.backlogs.get(name);
        let dropped = rest.map(|it| it.expired).unwrap_or_default();
        let cursor = subscription.cursor();
        let (events, _) = tally.events(subscription);
        let expired = if cursor < self.upto() { tally.expired + dropped.events } else { 0 };
        let is_empty = !subscription.details.needs_count && subscription.waiting <= events + expired;
        let unread = rest.map(|it| it.after).filter(|after| *after < last_unread && !is_empty);
        let copied = rest.and_then(|it| it.first_copy).map(before);
        let kept_after = unread.into_iter().chain(copied).min();
        let passed = kept_after.unwrap_or(self.upto());
        // A subscription with a backlog gets this gap when it reads the range.
        let misses_gap = is_empty && cursor < journal.ledger().last_missing && !deletion.bundles.is_empty();
        let has_gap = events > 0 || (tally.has_unreadable || misses_gap) && cursor < passed;
        let gap = has_gap.then(|| Gap { after: cx.own_id(cursor), until: cx.own_id(passed) });
        deletion.cursors.extend(kept_after.map(|at| (name.clone(), at)));
        if dead_letters.upto.is_set() {
            deletion.dead_letters.insert(name.clone(), dead_letters.upto);
        }
        if has_gap || expired + dead_letters.weight.events > 0 {
            let cut = tally.unacknowledged(subscription);
            let lost = Weight { events: cut.events + dropped.events, bytes: cut.bytes + dropped.bytes };
            // Otherwise the size of the backlog becomes rough.
            let lost = if lost.events == events + expired { lost } else { Weight::default() };
            journal.remove_weights(name, lost, dead_letters.weight);
            if tally.has_unreadable {
                journal.doubt_size(name);
            }
            let dead_letters = dead_letters.weight.events;
            deletion.losses.push(Eviction { name: name.clone(), events, expired, dead_letters, gap });
        }
    }
}
