//! The scan that finds what each subscription would lose with a segment. [`retention`](super::retention) acts on it.

use super::consumers::Consumers;
use super::scan::Scan;
use super::subscriptions::{SubscriptionStore, Waiting};
use crate::common::is_expired;
use crate::context::Context;
use crate::envelope::Stream;
use crate::journal::{Carried, Entry, Eviction, Journal, LogRecord, Subscription};
use crate::streams::gaps::{Cause, report};
use crate::{After, Gap, Position, RetentionPolicy, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The reasons for which a segment stays.
#[derive(Debug)]
pub(super) struct Kept {
    pub(super) upto: Position,
    pub(super) blockers: Vec<Blocker>,
    pub(super) swept_at: Time,
}

/// A subscription that keeps a segment.
#[derive(Debug)]
pub(super) struct Blocker {
    pub(super) name: Arc<str>,
    /// Its last unacknowledged event in that segment.
    pub(super) last: Position,
}

/// One scan of a segment.
#[derive(Debug)]
pub(super) struct Sweep {
    pub(super) upto: Position,
    policy: RetentionPolicy,
    /// The last entry that had been appended at the start.
    started: Position,
    tallies: BTreeMap<Arc<str>, Tally>,
    /// The losses and the open delays that are recorded in the segment.
    gaps: Vec<StoredGap>,
    has_unreadable: bool,
    pub(super) carried: Carried,
}

#[derive(Debug, Default)]
struct Tally {
    /// The events that were open at the start. They count only if they still are unacknowledged at the end.
    open: BTreeSet<Position>,
    found: u64,
    /// The last of the events that were found.
    last: Option<Position>,
    expired: u64,
    dead_letters: u64,
}

/// A gap of all subscriptions, with the position of its entry.
#[derive(Clone, Copy, Debug)]
struct StoredGap {
    at: Position,
    gap: Gap,
}

/// The effect that deleting a segment has on one subscription.
pub(super) struct Loss {
    pub(super) eviction: Eviction,
    /// Its last unacknowledged event in the segment.
    last: Option<Position>,
}

impl Sweep {
    /// The scan of the segment that ends at `upto`. It does not count the messages of the `sets` that will be carried.
    pub(super) fn scan(
        upto: Position,
        policy: RetentionPolicy,
        sets: BTreeSet<Arc<str>>,
        consumers: &Consumers,
        journal: &Journal,
    ) -> Scan<Sweep> {
        let (last_missing, evicted) = (journal.ledger().last_missing, journal.evicted_upto());
        let may_lose = |it: &Subscription| {
            let has_backlog = it.waiting > 0 || it.details.needs_count || it.cursor() < last_missing;
            it.cursor() < upto && has_backlog || it.details.dead_letters > 0
        };
        let mut tallies = BTreeMap::new();
        let mut after = upto;
        let in_bundles = journal.carried_backlogs();
        for (name, subscription) in journal.ledger().subscriptions.iter().filter(|(_, it)| may_lose(it)) {
            let (mut tally, cursor) = (Tally::default(), subscription.cursor());
            if !sets.contains(name) {
                tally.open = consumers.open_upto(name, upto);
                after = after.min(if in_bundles.contains_key(name) { cursor } else { cursor.max(evicted) });
            } else if cursor < last_missing {
                after = after.min(cursor.max(evicted));
            }
            if subscription.details.dead_letters > 0 {
                after = after.min(subscription.details.redelivered_upto.max(evicted));
            }
            tallies.insert(name.clone(), tally);
        }
        let sweep = Sweep {
            upto,
            policy,
            started: journal.last_appended(),
            tallies,
            gaps: Vec::new(),
            has_unreadable: false,
            carried: Carried { sets, bundles: Vec::new() },
        };
        Scan { after: After::Position(after), end: upto, task: sweep }
    }

    pub(super) fn note_unreadable(&mut self) {
        self.has_unreadable = true;
    }

    pub(super) fn visit(
        &mut self,
        entry: &Entry,
        subscriptions: &mut SubscriptionStore,
        journal: &Journal,
        cx: &Context,
    ) {
        match &entry.record {
            LogRecord::GapForAll(gap) if journal.is_past_delay(*gap) => {}
            LogRecord::GapForAll(gap) => self.gaps.push(StoredGap { at: entry.at, gap: *gap }),
            record if let Some((name, ..)) = record.as_dead_letter() => {
                let subscription = journal.ledger().subscriptions.get(name);
                let is_pending = subscription.is_some_and(|it| it.details.redelivered_upto < entry.at);
                if let Some(tally) = self.tallies.get_mut(name) {
                    tally.dead_letters += u64::from(is_pending);
                }
            }
            _ => {
                for Waiting { name, age } in subscriptions.backlogs_with(entry, journal, cx) {
                    if self.carried.sets.contains(&name) {
                        continue;
                    }
                    let Some(tally) = self.tallies.get_mut(&name).filter(|it| !it.open.contains(&entry.at)) else {
                        continue;
                    };
                    match entry.event.as_ref().is_some_and(|event| is_expired(event, age)) {
                        true => tally.expired += 1,
                        false => (tally.found, tally.last) = (tally.found + 1, Some(entry.at)),
                    }
                }
            }
        }
    }

    /// Whether a subscription that reaches into the segment was changed or moved during the sweep.
    pub(super) fn has_moved_back(&self, journal: &Journal) -> bool {
        let mut subscriptions = journal.ledger().subscriptions.values();
        subscriptions.any(|it| it.defined_at > self.started && it.cursor() < self.upto)
    }

    /// The position after which a complete sweep has messages to carry, unless it has none or keeps its segment.
    pub(super) fn start_of_carrying(
        &self,
        is_needed_elsewhere: bool,
        journal: &Journal,
        cx: &Context,
    ) -> Option<Position> {
        let sets = self.carried.sets.iter().filter_map(|name| journal.ledger().subscriptions.get(name));
        let start = sets.map(Subscription::cursor).min()?.max(journal.evicted_upto());
        self.kept(&losses_of(self, journal, cx), is_needed_elsewhere, cx).is_none().then_some(start)
    }

    pub(super) fn kept(&self, losses: &[Loss], is_needed_elsewhere: bool, cx: &Context) -> Option<Kept> {
        let blocker = |loss: &Loss| Some(Blocker { name: loss.eviction.name.clone(), last: loss.last? });
        let blockers: Vec<_> = losses.iter().filter(|loss| loss.eviction.events > 0).filter_map(blocker).collect();
        let is_kept = self.policy == RetentionPolicy::Refuse && (!blockers.is_empty() || is_needed_elsewhere);
        is_kept.then_some(Kept { upto: self.upto, blockers, swept_at: cx.now })
    }

    /// Stores the gaps of a segment again, for the subscriptions that have not acknowledged them.
    pub(super) fn keep_gaps(&self, consumers: &Consumers, journal: &mut Journal, cx: &mut Context) {
        for &StoredGap { at, gap } in &self.gaps {
            let is_delay = journal.log_history().is_delay(gap);
            // Earlier releases have stored some losses without an end.
            let gap = if gap.is_unreachable() && !is_delay { Gap::dismissed(gap.after) } else { gap };
            let lacks = |it: &Subscription| it.cursor() < at && (is_delay || !it.details.pending_gaps.contains(&gap));
            let names = self.tallies.keys().filter(|name| journal.ledger().subscriptions.get(*name).is_some_and(lacks));
            let names: Vec<Arc<str>> = names.cloned().collect();
            if !names.is_empty() {
                let cause = if is_delay { Cause::Outage(Stream::Durable) } else { Cause::Stored };
                report(gap, cause, consumers.audience_named(names, journal), cx);
            }
        }
    }
}

/// The effects of deleting the segment.
pub(super) fn losses_of(sweep: &Sweep, journal: &Journal, cx: &Context) -> Vec<Loss> {
    let loss_of = |(name, tally): (&Arc<str>, &Tally)| {
        let subscription = journal.ledger().subscriptions.get(name)?;
        let cursor = subscription.cursor();
        let open: Vec<_> = tally.open.iter().copied().filter(|at| !subscription.acked.has(*at)).collect();
        let events = open.len() as u64 + if Some(cursor) < tally.last { tally.found } else { 0 };
        let expired = if cursor < sweep.upto { tally.expired } else { 0 };
        let has_gap = events > 0 || sweep.has_unreadable && cursor < sweep.upto;
        let gap = has_gap.then(|| Gap { after: cx.own_id(cursor), until: cx.own_id(sweep.upto) });
        let eviction = Eviction { name: name.clone(), events, expired, dead_letters: tally.dead_letters, gap };
        let last = tally.last.max(open.last().copied());
        (has_gap || expired + tally.dead_letters > 0).then_some(Loss { eviction, last })
    };
    sweep.tallies.iter().filter_map(loss_of).collect()
}
