//! Counts a backlog again after its filter or cursor has changed, or after a part of the log was lost.
//!
//! One scan serves all subscriptions that need it. They open no events meanwhile, so the result is exact: the events
//! that the scan finds, those that were open at its start and still are unacknowledged, and those appended since.

use super::redelivery::{DISK_RETRY_DELAY, ScheduledTask};
use super::scan::{Outcome, Scan, Task};
use super::{Durables, Lower};
use crate::context::Context;
use crate::interest::Network;
use crate::streams::journal::{Entry, Journal, LogRecord, OnCommit};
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
    pub(super) lost: Option<Position>,
}

#[derive(Debug)]
struct Tally {
    is_moved: bool,
    /// The events that were open at the start.
    open: BTreeSet<Position>,
    /// The subscription's `added` at the start.
    added: u64,
    found: u64,
    oldest: Option<Time>,
}

impl Count {
    /// The subscription that is counted, unless there are several.
    pub(super) fn only_name(&self) -> Option<&str> {
        self.tallies.keys().next().filter(|_| self.tallies.len() == 1).map(|name| &**name)
    }
}

impl Counting {
    /// Takes the replies that wait, when the log has failed.
    pub(super) fn take_replies(&mut self) -> impl Iterator<Item = OnCommit> + use<> {
        std::mem::take(&mut self.replies).into_values().flatten()
    }
}

impl Durables {
    pub(super) fn visit_for_count(&mut self, count: &mut Count, entry: &Entry, journal: &Journal, cx: &Context) {
        for (name, _) in self.backlogs_with(entry, journal, cx) {
            if let Some(tally) = count.tallies.get_mut(&name).filter(|tally| !tally.open.contains(&entry.at)) {
                tally.found += 1;
                tally.oldest.get_or_insert(entry.stored);
            }
        }
    }

    /// Counts a subscription's backlog if it needs that, and invalidates a count of it that is under way.
    pub(super) fn recount(&mut self, name: &Arc<str>, is_moved: bool, lower: &mut Lower, net: &mut Network) {
        if needs_count(name, lower.journal) || self.counting.is_running {
            *self.counting.queued.entry(name.clone()).or_default() |= is_moved;
        }
        if !needs_count(name, lower.journal) {
            self.send_counted_replies(name, lower, net);
        }
        self.count_backlogs(lower, net);
    }

    /// Counts all backlogs that need it, after a restart or a loss.
    pub(crate) fn recount_all(&mut self, lower: &mut Lower, net: &mut Network) {
        for (name, _) in lower.journal.ledger().subscriptions.iter().filter(|(_, it)| it.details.needs_count) {
            self.counting.queued.insert(name.clone(), true);
            if let Some(consumer) = self.consumers.get_mut(name) {
                consumer.is_live = false;
            }
        }
        self.count_backlogs(lower, net);
    }

    /// Runs an action when a subscription's definition and the size of its backlog are stored.
    pub(super) fn when_counted(&mut self, name: &Arc<str>, action: OnCommit, lower: &mut Lower, net: &mut Network) {
        match needs_count(name, lower.journal) {
            true => self.counting.replies.entry(name.clone()).or_default().push(action),
            false => self.when_stored(action, lower, net),
        }
    }

    fn send_counted_replies(&mut self, name: &str, lower: &mut Lower, net: &mut Network) {
        for action in self.counting.replies.remove(name).unwrap_or_default() {
            self.when_stored(action, lower, net);
        }
    }

    /// Starts a scan for the queued subscriptions, unless one is running.
    pub(super) fn count_backlogs(&mut self, lower: &mut Lower, net: &mut Network) {
        if self.counting.is_running || self.counting.queued.is_empty() {
            return;
        }
        let end = lower.journal.last_appended();
        let (mut tallies, mut after) = (BTreeMap::new(), end);
        for (name, is_moved) in std::mem::take(&mut self.counting.queued) {
            let Some(subscription) = lower.journal.ledger().subscriptions.get(&name) else { continue };
            if subscription.details.needs_count {
                let consumer = self.consumers.get(&name);
                let open = consumer.into_iter().flat_map(|consumer| consumer.open_upto(end)).collect();
                let oldest = consumer.and_then(|consumer| consumer.oldest());
                after = after.min(subscription.cursor());
                tallies.insert(name, Tally { is_moved, open, added: subscription.added, found: 0, oldest });
            }
        }
        if !tallies.is_empty() {
            self.counting.is_running = true;
            let task = Task::Count(Count { tallies, lost: None });
            self.scan_when_stored(Scan { after: After::Position(after), end, task }, lower, net);
        }
    }

    pub(super) fn finish_count(&mut self, count: Count, outcome: Outcome, lower: &mut Lower, net: &mut Network) {
        if outcome == Outcome::Unreadable {
            self.counting.is_running = false;
            for (name, tally) in count.tallies {
                *self.counting.queued.entry(name).or_default() |= tally.is_moved;
            }
            return self.schedule(net.cx.now + DISK_RETRY_DELAY, &"".into(), ScheduledTask::Count, &mut net.cx);
        }
        for (name, tally) in count.tallies {
            // A subscription that has changed again is counted by the next scan.
            let is_current = !self.counting.queued.contains_key(&name);
            let Some(subscription) = lower.journal.ledger().subscriptions.get(&name).filter(|_| is_current) else {
                continue;
            };
            let open = tally.open.iter().filter(|at| !subscription.acked.has(**at)).count() as u64;
            let waiting = tally.found + open + (subscription.added - tally.added);
            let oldest = tally.oldest.or(Some(net.cx.uptime())).filter(|_| waiting > 0);
            let (cursor, shrinkage) = (subscription.cursor(), subscription.waiting.saturating_sub(waiting));
            match count.lost.filter(|lost| *lost > cursor && shrinkage > 0) {
                Some(lost) => self.record_gap(
                    &name,
                    Gap { after: net.cx.own_id(cursor), until: net.cx.own_id(lost) },
                    lower.journal,
                    &mut net.cx,
                ),
                None if tally.is_moved => {}
                None => net.cx.counters_ext.discarded += shrinkage,
            }
            lower.journal.append(
                &LogRecord::Counted { name: name.clone(), waiting, oldest },
                None,
                OnCommit::Nothing,
                &mut net.cx,
            );
            if count.lost.is_none() {
                lower.journal.note_complete_count(&name);
            }
            self.send_counted_replies(&name, lower, net);
            self.dispatch(&name, lower.journal, net);
        }
        self.counting.is_running = false;
        self.count_backlogs(lower, net);
    }
}

fn needs_count(name: &str, journal: &Journal) -> bool {
    journal.ledger().subscriptions.get(name).is_some_and(|it| it.details.needs_count)
}
