//! Counts a backlog again after its filter or cursor has changed, or after a part of the log was lost.
//!
//! One scan serves all subscriptions that need it. They open no events meanwhile, so the result is exact: the events
//! that the scan finds, those that were open at its start and still are unacknowledged, and those appended since.

use super::consumers::Consumers;
use super::scan::Scan;
use super::schedule::{DISK_RETRY_DELAY, Schedule, Task};
use super::subscriptions::{SubscriptionStore, Waiting};
use crate::common::invariants::{Checked, ensure};
use crate::context::Context;
use crate::journal::{Entry, Journal, LogRecord, OnCommit, Weight, entry_size};
use crate::{After, Gap, Position, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The subscriptions whose backlogs have to be counted.
#[derive(Debug, Default)]
pub(super) struct Counting {
    /// Those for the next scan, each with whether its cursor has moved. If not, a smaller backlog counts as discarded.
    queued: BTreeMap<Arc<str>, bool>,
    is_running: bool,
    /// Replies that wait until a subscription's count is stored.
    replies: BTreeMap<Arc<str>, Vec<OnCommit>>,
}

/// One scan.
#[derive(Debug)]
pub(super) struct Count {
    tallies: BTreeMap<Arc<str>, Tally>,
    /// The end of the last range that the log did not have.
    lost: Option<Position>,
}

#[derive(Debug)]
struct Tally {
    is_moved: bool,
    /// The events that were open at the start.
    open: BTreeSet<Position>,
    /// The sizes of those among them that the scan has found.
    open_sizes: BTreeMap<Position, u64>,
    /// The subscription's `added` at the start.
    added: Weight,
    found: Weight,
    oldest: Option<Time>,
}

impl Count {
    /// The subscription that is counted, unless there are several.
    pub(super) fn only_name(&self) -> Option<&str> {
        self.tallies.keys().next().filter(|_| self.tallies.len() == 1).map(|name| &**name)
    }

    pub(super) fn note_lost(&mut self, upto: Position) {
        self.lost = Some(upto);
    }

    pub(super) fn visit(
        &mut self,
        entry: &Entry,
        subscriptions: &mut SubscriptionStore,
        journal: &Journal,
        cx: &Context,
    ) {
        for Waiting { name, .. } in subscriptions.backlogs_with(entry, journal, cx) {
            let Some(tally) = self.tallies.get_mut(&name) else { continue };
            let bytes = entry_size(&entry.record, entry.event.as_ref());
            if tally.open.contains(&entry.at) {
                tally.open_sizes.insert(entry.at, bytes);
            } else {
                tally.found.add(bytes);
                tally.oldest.get_or_insert(entry.stored);
            }
        }
    }
}

impl Counting {
    pub(super) fn check_invariants(&self, schedule: &Schedule) -> Checked {
        let will_start = self.queued.is_empty() || self.is_running || schedule.has(&Task::Count);
        ensure!(will_start, "a backlog waits for a count that does not start");
        Ok(())
    }

    /// Queues a subscription if it needs a count, and invalidates a count of it that is under way.
    pub(super) fn queue(&mut self, name: &Arc<str>, is_moved: bool, journal: &Journal) {
        if needs_count(name, journal) || self.is_running {
            *self.queued.entry(name.clone()).or_default() |= is_moved;
        }
    }

    /// Queues all subscriptions that need a count.
    pub(super) fn queue_all(&mut self, consumers: &mut Consumers, journal: &Journal) {
        for (name, _) in journal.ledger().subscriptions.iter().filter(|(_, it)| it.details.needs_count) {
            self.queued.insert(name.clone(), true);
            consumers.fall_behind(name);
        }
    }

    /// Keeps a reply until a subscription is counted, or returns it if the subscription needs no count.
    pub(super) fn defer(&mut self, name: &Arc<str>, reply: OnCommit, journal: &Journal) -> Option<OnCommit> {
        if !needs_count(name, journal) {
            return Some(reply);
        }
        self.replies.entry(name.clone()).or_default().push(reply);
        None
    }

    /// Takes the replies that have waited for the count of a subscription.
    pub(super) fn take_replies_of(&mut self, name: &str) -> Vec<OnCommit> {
        self.replies.remove(name).unwrap_or_default()
    }

    /// Takes the replies that wait, when the log has failed.
    pub(super) fn take_replies(&mut self) -> impl Iterator<Item = OnCommit> + use<> {
        std::mem::take(&mut self.replies).into_values().flatten()
    }

    /// Returns a scan for the queued subscriptions, unless one is running.
    pub(super) fn begin_scan(&mut self, consumers: &Consumers, journal: &Journal) -> Option<Scan<Count>> {
        if self.is_running || self.queued.is_empty() {
            return None;
        }
        let end = journal.last_appended();
        let (mut tallies, mut after) = (BTreeMap::new(), end);
        for (name, is_moved) in std::mem::take(&mut self.queued) {
            let Some(subscription) = journal.ledger().subscriptions.get(&name) else { continue };
            if subscription.details.needs_count {
                let (open, oldest) = (consumers.open_upto(&name, end), consumers.oldest(&name));
                after = after.min(subscription.cursor());
                let (open_sizes, found) = Default::default();
                tallies.insert(name, Tally { is_moved, open, open_sizes, added: subscription.added, found, oldest });
            }
        }
        self.is_running = !tallies.is_empty();
        self.is_running.then_some(Scan { after: After::Position(after), end, task: Count { tallies, lost: None } })
    }

    /// Ends a scan that the disk has interrupted, and schedules another.
    pub(super) fn retry_later(&mut self, count: Count, schedule: &mut Schedule, cx: &mut Context) {
        self.is_running = false;
        for (name, tally) in count.tallies {
            *self.queued.entry(name).or_default() |= tally.is_moved;
        }
        schedule.add(cx.now + DISK_RETRY_DELAY, Task::Count, cx);
    }

    /// Appends the next result of a complete scan, and returns its subscription. The scan ends with `None`.
    pub(super) fn store_next(
        &mut self,
        count: &mut Count,
        consumers: &Consumers,
        journal: &mut Journal,
        cx: &mut Context,
    ) -> Option<Arc<str>> {
        while let Some((name, tally)) = count.tallies.pop_first() {
            // A subscription that has changed again is counted by the next scan.
            let is_current = !self.queued.contains_key(&name);
            let Some(subscription) = journal.ledger().subscriptions.get(&name).filter(|_| is_current) else {
                continue;
            };
            let mut weight = tally.found;
            // Retention carries no open event that a new filter excludes, so that one has no size.
            for at in tally.open.iter().filter(|at| !subscription.acked.has(**at)) {
                weight.add(tally.open_sizes.get(at).copied().unwrap_or_default());
            }
            weight.events += subscription.added.events - tally.added.events;
            weight.bytes += subscription.added.bytes - tally.added.bytes;
            let waiting = weight.events;
            let oldest = tally.oldest.or(Some(cx.uptime())).filter(|_| waiting > 0);
            let (cursor, shrinkage) = (subscription.cursor(), subscription.waiting.saturating_sub(waiting));
            match count.lost.filter(|lost| *lost > cursor && shrinkage > 0) {
                Some(lost) => {
                    consumers.record_gap(&name, Gap { after: cx.own_id(cursor), until: cx.own_id(lost) }, journal, cx)
                }
                None if tally.is_moved => {}
                None => cx.counters_ext.discarded += shrinkage,
            }
            journal.append(&LogRecord::Counted { name: name.clone(), waiting, oldest }, None, OnCommit::Nothing, cx);
            journal.set_counted_weight(&name, weight);
            if count.lost.is_none() {
                journal.note_complete_count(&name);
            }
            return Some(name);
        }
        self.is_running = false;
        None
    }
}

pub(super) fn needs_count(name: &str, journal: &Journal) -> bool {
    journal.ledger().subscriptions.get(name).is_some_and(|it| it.details.needs_count)
}
