//! Retention, as far as it concerns unacknowledged events.
//!
//! The driver decides when the oldest segment exceeds a limit. Before it may delete the segment, the core **sweeps**
//! it: it reads the segment and counts each subscription's unacknowledged events. Under [`RetentionPolicy::Evict`]
//! those are recorded as lost. Under [`RetentionPolicy::Refuse`] they keep the segment, and a full log refuses
//! publishers. Either way, the cursors of subscriptions that had nothing in the segment move past it, so they see no
//! false gap.

use super::scan::{Outcome, Scan, Task};
use super::{Durables, Lower};
use crate::common::is_expired;
use crate::context::Context;
use crate::interest::Network;
use crate::output::Output;
use crate::streams::gaps::{Audience, Cause, report};
use crate::streams::journal::{Entry, Eviction, Journal, LogRecord, OnCommit, Subscription};
use crate::streams::sources::Sources;
use crate::{After, Gap, Position, Refusal, RejectionKind, RetentionPolicy, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// A kept segment is swept again after this time, because its events may have expired.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

pub(super) const UNSENT_EVICTION: &str = "retention deleted durable events that this leaf may not have sent yet";

/// Subscriptions, each with its last unacknowledged event in a segment.
type Blockers = Vec<(Arc<str>, Position)>;

#[derive(Debug, Default)]
pub(super) struct Retention {
    /// The end of the segment that is being swept.
    sweeping: Option<Position>,
    /// Whether that sweep counts events for eviction, so that consumers must not open any of them.
    is_counting: bool,
    /// The subscriptions that keep the oldest segment, and the time of that sweep.
    blockers: Option<(Blockers, Time)>,
    is_over_size: bool,
    /// Whether the log exceeds its size limit and nothing may be deleted.
    pub(super) is_full: bool,
    /// The time of the last eviction, and a subscription that lost events then.
    pub(super) last_eviction: Option<(Time, Arc<str>)>,
    /// The last time at which a leaf broker deleted events that it may not have sent.
    pub(super) last_unsent_eviction: Option<Time>,
}

impl Retention {
    /// The position up to which consumers must not open events at the moment.
    pub(super) fn counting_upto(&self) -> Position {
        self.sweeping.filter(|_| self.is_counting).unwrap_or_default()
    }

    /// Whether events from other brokers have to wait. They do only for local subscriptions: two full brokers that keep
    /// events for each other would otherwise never read them.
    pub(super) fn holds_back_sources(&self) -> bool {
        self.is_full && self.blockers.as_ref().is_some_and(|(blockers, _)| !blockers.is_empty())
    }

    /// The cause of a full log, for a message.
    pub(super) fn describe_blocker(&self) -> String {
        match self.blockers.as_ref().and_then(|(blockers, _)| blockers.first()) {
            Some((name, _)) => format!("the durable subscription '{name}' has not acknowledged its oldest events"),
            None => {
                "an MQTT session or another broker, which may be down, has not received its oldest events".to_owned()
            }
        }
    }
}

/// One scan of a segment.
#[derive(Debug)]
pub(super) struct Sweep {
    upto: Position,
    /// The last entry that had been appended at the start.
    started: Position,
    tallies: BTreeMap<Arc<str>, Tally>,
    /// The position of the last loss that is recorded in the segment.
    last_missing: Position,
    /// The gaps of open delays in the segment, with their positions.
    delays: Vec<(Position, Gap)>,
    pub(super) has_unreadable: bool,
}

#[derive(Debug, Default)]
struct Tally {
    /// The events that were open at the start. They count only if they still are unacknowledged at the end.
    open: BTreeSet<Position>,
    found: u64,
    last: Position,
    expired: u64,
    dead_letters: u64,
}

impl Durables {
    /// Refuses a durable event of this size while the log is full of unacknowledged ones, or the disk is nearly full.
    pub(super) fn check_retention(
        &mut self,
        bytes: usize,
        journal: &mut Journal,
        cx: &mut Context,
    ) -> Result<(), Refusal> {
        if !self.retention.is_full {
            return journal.check_space(bytes, cx);
        }
        cx.counters_ext.refused_log_full += 1;
        Err(RejectionKind::LogFull.refusal(format_args!(
            "the broker's log is full: {}, and retention_policy is \"refuse\"; publish again when they are consumed",
            self.retention.describe_blocker()
        )))
    }

    pub(super) fn visit_for_sweep(&mut self, sweep: &mut Sweep, entry: &Entry, journal: &Journal, cx: &Context) {
        match &entry.record {
            LogRecord::GapForAll(gap) if journal.log_history().is_delay(*gap) => sweep.delays.push((entry.at, *gap)),
            // The events of this delay have arrived.
            LogRecord::GapForAll(gap) if gap.is_unreachable() && !journal.log_history().was_unreachable(gap.after) => {}
            LogRecord::GapForAll(_) => sweep.last_missing = entry.at,
            record if let Some((name, ..)) = record.as_dead_letter() => {
                let subscription = journal.ledger().subscriptions.get(name);
                let is_pending = subscription.is_some_and(|it| it.details.redelivered_upto < entry.at);
                if let Some(tally) = sweep.tallies.get_mut(name) {
                    tally.dead_letters += u64::from(is_pending);
                }
            }
            _ => {
                for (name, age) in self.backlogs_with(entry, journal, cx) {
                    let Some(tally) = sweep.tallies.get_mut(&name).filter(|it| !it.open.contains(&entry.at)) else {
                        continue;
                    };
                    match entry.event.as_ref().is_some_and(|event| is_expired(event, age)) {
                        true => tally.expired += 1,
                        false => (tally.found, tally.last) = (tally.found + 1, entry.at),
                    }
                }
            }
        }
    }

    /// Records how far the reachable brokers with durable subscriptions have read. The next checkpoint stores it.
    pub(crate) fn update_remote_homes(&self, sources: &Sources, journal: &mut Journal, net: &Network) {
        let stored = journal.last_stored();
        journal.remote_homes_mut().retain(|broker, needs_after| {
            let progress = sources.progress_of(*broker, net);
            if let Some(progress) = progress {
                *needs_after = progress.min(stored).max(*needs_after);
            }
            net.cx.config_ext.retention == RetentionPolicy::Refuse
                && (progress.is_none() || self.lookups.homes.has_any(*broker))
        });
    }

    pub(crate) fn on_retention_due(
        &mut self,
        upto: Position,
        is_over_size: bool,
        lower: &mut Lower,
        net: &mut Network,
    ) {
        lower.sources.report_skipped_events(upto, lower.pacer, net);
        let is_needed_elsewhere = self.is_needed_elsewhere(upto, lower, net);
        let retention = &mut self.retention;
        retention.is_over_size = is_over_size;
        if retention.sweeping.is_some() || upto > lower.journal.last_stored() {
            return;
        }
        let subscriptions = &lower.journal.ledger().subscriptions;
        let still_blocks =
            |(name, last): &(Arc<str>, Position)| subscriptions.get(name).is_some_and(|it| it.cursor() < *last);
        if let Some((blockers, swept)) = &mut retention.blockers {
            blockers.retain(still_blocks);
            let is_kept = (is_needed_elsewhere || !blockers.is_empty()) && net.cx.now < *swept + SWEEP_INTERVAL;
            lower.journal.set_blocked(retention.holds_back_sources());
            if is_kept {
                return self.set_log_full(is_over_size, lower, net);
            }
        }
        let is_evicting = net.cx.config_ext.retention == RetentionPolicy::Evict;
        let last_missing = lower.journal.ledger().last_missing;
        let may_lose = |it: &Subscription| {
            let has_backlog = it.waiting > 0 || it.details.needs_count || it.cursor() < last_missing;
            it.cursor() < upto && has_backlog || it.details.dead_letters > 0
        };
        let mut sweep = Sweep {
            upto,
            started: lower.journal.last_appended(),
            tallies: BTreeMap::new(),
            last_missing: Position::default(),
            delays: Vec::new(),
            has_unreadable: false,
        };
        let mut after = upto;
        for (name, subscription) in lower.journal.ledger().subscriptions.iter().filter(|(_, it)| may_lose(it)) {
            let open = self.consumers.get(name).into_iter().flat_map(|it| it.open_upto(upto)).collect();
            sweep.tallies.insert(name.clone(), Tally { open, ..Tally::default() });
            after = after.min(subscription.cursor());
            if subscription.details.dead_letters > 0 {
                after = after.min(subscription.details.redelivered_upto);
            }
        }
        (self.retention.sweeping, self.retention.is_counting) = (Some(upto), is_evicting);
        let after = After::Position(after.max(lower.journal.ledger().evicted_upto));
        self.continue_scan(Box::new(Scan { after, end: upto, task: Task::Sweep(sweep) }), lower, net);
    }

    pub(super) fn finish_sweep(&mut self, sweep: Sweep, outcome: Outcome, lower: &mut Lower, net: &mut Network) {
        self.retention.sweeping = None;
        // After a failed read, the driver's next reminder starts another sweep.
        if outcome == Outcome::Complete && !has_moved_back(&sweep, lower.journal) {
            let losses = losses_of(&sweep, lower.journal, &net.cx);
            let blockers =
                losses.iter().filter(|(loss, _)| loss.events > 0).map(|(loss, last)| (loss.name.clone(), *last));
            let blockers: Vec<_> = blockers.collect();
            let is_needed_elsewhere = self.is_needed_elsewhere(sweep.upto, lower, net);
            if net.cx.config_ext.retention == RetentionPolicy::Refuse && (!blockers.is_empty() || is_needed_elsewhere) {
                self.retention.blockers = Some((blockers, net.cx.now));
                self.set_log_full(self.retention.is_over_size, lower, net);
            } else {
                self.keep_delays(&sweep, lower.journal, &mut net.cx);
                self.evict(sweep.upto, losses.into_iter().map(|(loss, _)| loss).collect(), lower, net);
            }
        }
        for name in self.consumers.keys().cloned().collect::<Vec<_>>() {
            self.dispatch(&name, lower.journal, net);
        }
    }

    /// Whether a stored session or another broker may still need events up to a position.
    fn is_needed_elsewhere(&mut self, upto: Position, lower: &mut Lower, net: &Network) -> bool {
        self.update_remote_homes(lower.sources, lower.journal, net);
        let ledger = lower.journal.ledger();
        let has_absent_home = ledger.remote_homes.values().any(|needs_after| *needs_after < upto);
        self.sessions.has_queued_upto(upto)
            || ledger.publishes && (has_absent_home || lower.sources.has_reader_before(upto, lower.pacer, net))
    }

    /// Stores the open delays of a segment again, for the subscriptions that have not acknowledged them.
    fn keep_delays(&mut self, sweep: &Sweep, journal: &mut Journal, cx: &mut Context) {
        for &(at, gap) in &sweep.delays {
            for name in sweep.tallies.keys() {
                if journal.ledger().subscriptions.get(name).is_some_and(|it| it.cursor() < at) {
                    self.record_gap(name, gap, journal, cx);
                }
            }
        }
    }

    /// Records the deletion and allows it. That does not wait for the disk, which may need the room.
    fn evict(&mut self, upto: Position, losses: Vec<Eviction>, lower: &mut Lower, net: &mut Network) {
        for Eviction { name, events, expired, dead_letters, gap } in &losses {
            net.cx.counters_ext.evicted += events;
            net.cx.counters_ext.expired += expired;
            if let Some(gap) = gap {
                // The entry of the eviction stores the gap for later consumers.
                let audience = Audience { has_others: true, ..Audience::of(self.consumers_of(name)) };
                report(*gap, Cause::Loss, audience, &mut net.cx);
            }
            if events + dead_letters > 0 {
                self.retention.last_eviction = Some((net.cx.now, name.clone()));
                net.cx.out.push(Output::Warning(format!(
                    "retention deleted {events} unacknowledged events and {dead_letters} dead letters of the durable \
                     subscription {name:?}"
                )));
            }
        }
        if net.interest.uplink.is_some()
            && lower.journal.ledger().publishes
            && lower.sources.has_reader_before(upto, lower.pacer, net)
        {
            self.retention.last_unsent_eviction = Some(net.cx.now);
            net.cx.out.push(Output::Warning(UNSENT_EVICTION.into()));
        }
        self.sessions.evict_queued(upto, lower.journal, &mut net.cx);
        for consumer in self.consumers.values_mut() {
            consumer.discard_upto(upto, net.cx.now);
        }
        if lower.journal.ledger().subscriptions.is_empty() {
            lower.journal.note_evicted(upto);
        } else if upto > lower.journal.ledger().evicted_upto {
            lower.journal.append(&LogRecord::Evicted { upto, losses }, None, OnCommit::Nothing, &mut net.cx);
        }
        net.cx.out.push(Output::Release { upto });
        self.retention.blockers = None;
        self.set_log_full(false, lower, net);
    }

    fn set_log_full(&mut self, is_full: bool, lower: &mut Lower, net: &mut Network) {
        let was_full = std::mem::replace(&mut self.retention.is_full, is_full);
        lower.journal.set_blocked(self.retention.holds_back_sources());
        if is_full && !was_full {
            let blocker = self.retention.describe_blocker();
            net.cx.out.push(Output::Warning(format!("the log is full and refuses durable events: {blocker}")));
        } else if was_full {
            self.resume_sources(lower, net);
        }
    }

    pub(crate) fn on_disk_room(&mut self, bytes: u64, lower: &mut Lower, net: &mut Network) {
        let was_holding_back = lower.journal.holds_back_sources();
        lower.journal.set_room(bytes, &mut net.cx);
        if was_holding_back {
            self.resume_sources(lower, net);
        }
    }

    /// Asks other brokers for the events that had to wait, unless they still have to.
    fn resume_sources(&mut self, lower: &mut Lower, net: &mut Network) {
        if !lower.journal.holds_back_sources() {
            lower.leaf_streams.acknowledge_feed(lower.journal, net);
            self.acknowledge_backfills(lower, net);
            self.report_dropped(lower.journal, &mut net.cx);
        }
    }
}

/// Whether a subscription that reaches into the segment was changed or moved during the sweep.
fn has_moved_back(sweep: &Sweep, journal: &Journal) -> bool {
    let mut subscriptions = journal.ledger().subscriptions.values();
    subscriptions.any(|it| it.defined_at > sweep.started && it.cursor() < sweep.upto)
}

/// The effects of deleting the segment, each with the subscription's last unacknowledged event in it.
fn losses_of(sweep: &Sweep, journal: &Journal, cx: &Context) -> Vec<(Eviction, Position)> {
    let loss_of = |(name, tally): (&Arc<str>, &Tally)| {
        let subscription = journal.ledger().subscriptions.get(name)?;
        let cursor = subscription.cursor();
        let open: Vec<_> = tally.open.iter().copied().filter(|at| !subscription.acked.has(*at)).collect();
        let events = open.len() as u64 + if cursor < tally.last { tally.found } else { 0 };
        let expired = if cursor < sweep.upto { tally.expired } else { 0 };
        let has_gap = events > 0 || cursor < sweep.last_missing || sweep.has_unreadable && cursor < sweep.upto;
        let gap = has_gap.then(|| Gap { after: cx.own_id(cursor), until: cx.own_id(sweep.upto) });
        let loss = Eviction { name: name.clone(), events, expired, dead_letters: tally.dead_letters, gap };
        let last = open.last().map_or(tally.last, |last| tally.last.max(*last));
        (has_gap || expired + tally.dead_letters > 0).then_some((loss, last))
    };
    sweep.tallies.iter().filter_map(loss_of).collect()
}
