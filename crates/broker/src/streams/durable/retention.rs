//! Retention, as far as it concerns unacknowledged events.
//!
//! The driver decides when the oldest segment exceeds a limit. Before it may delete the segment, the core **sweeps**
//! it: it reads the segment and counts each subscription's unacknowledged events. Under [`RetentionPolicy::Evict`]
//! those are recorded as lost. Under [`RetentionPolicy::Refuse`] they keep the segment, and a full log refuses
//! publishers. Either way, the cursors of subscriptions that had nothing in the segment move past it, so they see no
//! false gap.

use super::consumers::Consumers;
use super::homes::Homes;
use super::lower::Lower;
use super::scan::Scan;
use super::sessions::SessionStore;
use super::subscriptions::{SubscriptionStore, Waiting};
use crate::common::is_expired;
use crate::context::Context;
use crate::interest::Network;
use crate::output::Output;
use crate::streams::gaps::{Audience, Cause, report};
use crate::streams::invariants::{Checked, ensure};
use crate::streams::journal::{Entry, Eviction, Journal, LogRecord, OnCommit, Subscription};
use crate::streams::sources::Sources;
use crate::{After, Gap, Position, Problem, Refusal, RejectionKind, RetentionPolicy, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// A kept segment is swept again after this time, because its events may have expired.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// An eviction makes the broker degraded for this long.
const EVICTION_ALERT_TIME: Duration = Duration::from_secs(3_600);

const UNSENT_EVICTION: &str = "retention deleted durable events that this leaf may not have sent yet";

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct Retention {
    is_sweeping: bool,
    /// The result of the last sweep, if that has kept the oldest segment.
    kept: Option<Kept>,
    is_over_size: bool,
    /// Whether the log exceeds its size limit and nothing may be deleted.
    is_full: bool,
    last_eviction: Option<LastEviction>,
    /// The last time at which a leaf broker deleted events that it may not have sent.
    last_unsent_eviction: Option<Time>,
}

#[derive(Debug)]
struct Kept {
    blockers: Vec<Blocker>,
    swept_at: Time,
}

/// A subscription that keeps a segment.
#[derive(Debug)]
struct Blocker {
    name: Arc<str>,
    /// Its last unacknowledged event in that segment.
    last: Position,
}

#[derive(Debug)]
struct LastEviction {
    at: Time,
    /// A subscription that lost events then.
    name: Arc<str>,
}

/// The answer to the driver's report that a segment exceeds a limit.
pub(super) enum Decision {
    /// Another sweep is running, or the segment is not stored yet.
    Wait,
    /// The last sweep still holds, so the segment stays.
    Keep,
    Sweep(Scan<Sweep>),
}

/// One scan of a segment.
#[derive(Debug)]
pub(super) struct Sweep {
    upto: Position,
    /// The last entry that had been appended at the start.
    started: Position,
    tallies: BTreeMap<Arc<str>, Tally>,
    /// The position of the last loss that is recorded in the segment.
    last_missing: Option<Position>,
    /// The gaps of open delays in the segment.
    delays: Vec<Delay>,
    has_unreadable: bool,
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

/// The stored gap of an open delay.
#[derive(Clone, Copy, Debug)]
struct Delay {
    at: Position,
    gap: Gap,
}

/// The effect that deleting a segment has on one subscription.
struct Loss {
    eviction: Eviction,
    /// Its last unacknowledged event in the segment.
    last: Option<Position>,
}

impl Sweep {
    /// The end of the segment.
    pub(super) fn upto(&self) -> Position {
        self.upto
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
            LogRecord::GapForAll(gap) if journal.log_history().is_delay(*gap) => {
                self.delays.push(Delay { at: entry.at, gap: *gap })
            }
            // The events of this delay have arrived.
            LogRecord::GapForAll(gap) if gap.is_unreachable() && !journal.log_history().was_unreachable(gap.after) => {}
            LogRecord::GapForAll(_) => self.last_missing = Some(entry.at),
            record if let Some((name, ..)) = record.as_dead_letter() => {
                let subscription = journal.ledger().subscriptions.get(name);
                let is_pending = subscription.is_some_and(|it| it.details.redelivered_upto < entry.at);
                if let Some(tally) = self.tallies.get_mut(name) {
                    tally.dead_letters += u64::from(is_pending);
                }
            }
            _ => {
                for Waiting { name, age } in subscriptions.backlogs_with(entry, journal, cx) {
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

    /// Stores the open delays of a segment again, for the subscriptions that have not acknowledged them.
    fn keep_delays(&self, consumers: &Consumers, journal: &mut Journal, cx: &mut Context) {
        for &Delay { at, gap } in &self.delays {
            for name in self.tallies.keys() {
                if journal.ledger().subscriptions.get(name).is_some_and(|it| it.cursor() < at) {
                    consumers.record_gap(name, gap, journal, cx);
                }
            }
        }
    }
}

impl Retention {
    /// `has_sweep` is whether a scan for a sweep is under way.
    pub(super) fn check_invariants(&self, has_sweep: bool, consumers: &Consumers) -> Checked {
        ensure!(self.is_sweeping == has_sweep, "a sweep and its scan have not ended together");
        ensure!(self.is_sweeping || !consumers.is_paused(), "the consumers wait for a sweep that has ended");
        ensure!(!self.is_full || self.kept.is_some(), "the log is full, although no segment is kept");
        Ok(())
    }

    pub(super) fn is_full(&self) -> bool {
        self.is_full
    }

    /// Whether events from other brokers have to wait. They do only for local subscriptions: two full brokers that keep
    /// events for each other would otherwise never read them.
    fn holds_back_sources(&self) -> bool {
        self.is_full && self.kept.as_ref().is_some_and(|kept| !kept.blockers.is_empty())
    }

    /// The cause of a full log, for a message.
    fn describe_blocker(&self) -> String {
        match self.kept.as_ref().and_then(|kept| kept.blockers.first()) {
            Some(Blocker { name, .. }) => {
                format!("the durable subscription '{name}' has not acknowledged its oldest events")
            }
            None => {
                "an MQTT session or another broker, which may be down, has not received its oldest events".to_owned()
            }
        }
    }

    /// Refuses a durable event of this size while the log is full of unacknowledged ones, or the disk is nearly full.
    pub(super) fn check_room(&self, bytes: usize, journal: &mut Journal, cx: &mut Context) -> Result<(), Refusal> {
        if !self.is_full {
            return journal.check_space(bytes, cx);
        }
        cx.counters_ext.refused_log_full += 1;
        Err(RejectionKind::LogFull.refusal(format_args!(
            "the broker's log is full: {}, and retention_policy is \"refuse\"; publish again when they are consumed",
            self.describe_blocker()
        )))
    }

    /// Decides on the segment that ends at `upto`. Consumers open none of its events while a sweep counts them for
    /// eviction.
    pub(super) fn on_due(
        &mut self,
        upto: Position,
        is_over_size: bool,
        is_needed_elsewhere: bool,
        consumers: &mut Consumers,
        journal: &mut Journal,
        cx: &mut Context,
    ) -> Decision {
        self.is_over_size = is_over_size;
        if self.is_sweeping || upto > journal.last_stored() {
            return Decision::Wait;
        }
        let subscriptions = &journal.ledger().subscriptions;
        let still_blocks =
            |Blocker { name, last }: &Blocker| subscriptions.get(name).is_some_and(|it| it.cursor() < *last);
        if let Some(Kept { blockers, swept_at }) = &mut self.kept {
            blockers.retain(still_blocks);
            let is_kept = (is_needed_elsewhere || !blockers.is_empty()) && cx.now < *swept_at + SWEEP_INTERVAL;
            journal.set_blocked(self.holds_back_sources());
            if is_kept {
                self.set_full(is_over_size, journal, cx);
                return Decision::Keep;
            }
        }
        let last_missing = journal.ledger().last_missing;
        let may_lose = |it: &Subscription| {
            let has_backlog = it.waiting > 0 || it.details.needs_count || it.cursor() < last_missing;
            it.cursor() < upto && has_backlog || it.details.dead_letters > 0
        };
        let mut sweep = Sweep {
            upto,
            started: journal.last_appended(),
            tallies: BTreeMap::new(),
            last_missing: None,
            delays: Vec::new(),
            has_unreadable: false,
        };
        let mut after = upto;
        for (name, subscription) in journal.ledger().subscriptions.iter().filter(|(_, it)| may_lose(it)) {
            let open = consumers.open_upto(name, upto);
            sweep.tallies.insert(name.clone(), Tally { open, ..Tally::default() });
            after = after.min(subscription.cursor());
            if subscription.details.dead_letters > 0 {
                after = after.min(subscription.details.redelivered_upto);
            }
        }
        self.is_sweeping = true;
        if cx.config_ext.retention == RetentionPolicy::Evict {
            consumers.pause_upto(upto);
        }
        let after = After::Position(after.max(journal.ledger().evicted_upto));
        Decision::Sweep(Scan { after, end: upto, task: sweep })
    }

    /// Allows the next sweep.
    pub(super) fn end_sweep(&mut self) {
        self.is_sweeping = false;
    }

    /// Keeps or evicts the segment of a complete sweep.
    pub(super) fn apply_sweep(
        &mut self,
        sweep: &Sweep,
        is_needed_elsewhere: bool,
        consumers: &mut Consumers,
        sessions: &mut SessionStore,
        lower: &mut Lower,
        net: &mut Network,
    ) {
        let losses = losses_of(sweep, lower.journal, &net.cx);
        let blocker = |loss: &Loss| Some(Blocker { name: loss.eviction.name.clone(), last: loss.last? });
        let blockers: Vec<_> = losses.iter().filter(|loss| loss.eviction.events > 0).filter_map(blocker).collect();
        if net.cx.config_ext.retention == RetentionPolicy::Refuse && (!blockers.is_empty() || is_needed_elsewhere) {
            self.kept = Some(Kept { blockers, swept_at: net.cx.now });
            self.set_full(self.is_over_size, lower.journal, &mut net.cx);
        } else {
            sweep.keep_delays(consumers, lower.journal, &mut net.cx);
            let losses = losses.into_iter().map(|loss| loss.eviction).collect();
            self.evict(sweep.upto, losses, consumers, sessions, lower, net);
        }
    }

    /// Records the deletion and allows it. That does not wait for the disk, which may need the room.
    fn evict(
        &mut self,
        upto: Position,
        losses: Vec<Eviction>,
        consumers: &mut Consumers,
        sessions: &mut SessionStore,
        lower: &mut Lower,
        net: &mut Network,
    ) {
        for Eviction { name, events, expired, dead_letters, gap } in &losses {
            net.cx.counters_ext.evicted += events;
            net.cx.counters_ext.expired += expired;
            if let Some(gap) = gap {
                // The entry of the eviction stores the gap for later consumers.
                let audience = Audience { has_others: true, ..Audience::of(consumers.clients_of(name)) };
                report(*gap, Cause::Loss, audience, &mut net.cx);
            }
            if events + dead_letters > 0 {
                self.last_eviction = Some(LastEviction { at: net.cx.now, name: name.clone() });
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
            self.last_unsent_eviction = Some(net.cx.now);
            net.cx.out.push(Output::Warning(UNSENT_EVICTION.into()));
        }
        sessions.evict_queued(upto, lower.journal, &mut net.cx);
        consumers.discard_all_upto(upto, net.cx.now);
        if lower.journal.ledger().subscriptions.is_empty() {
            lower.journal.note_evicted(upto);
        } else if upto > lower.journal.ledger().evicted_upto {
            lower.journal.append(&LogRecord::Evicted { upto, losses }, None, OnCommit::Nothing, &mut net.cx);
        }
        net.cx.out.push(Output::Release { upto });
        self.kept = None;
        self.set_full(false, lower.journal, &mut net.cx);
    }

    fn set_full(&mut self, is_full: bool, journal: &mut Journal, cx: &mut Context) {
        let was_full = std::mem::replace(&mut self.is_full, is_full);
        journal.set_blocked(self.holds_back_sources());
        if is_full && !was_full {
            let blocker = self.describe_blocker();
            cx.out.push(Output::Warning(format!("the log is full and refuses durable events: {blocker}")));
        }
    }

    pub(super) fn problems(&self, cx: &Context) -> impl Iterator<Item = Problem> {
        let recent = self.last_eviction.as_ref().filter(|it| cx.now < it.at + EVICTION_ALERT_TIME);
        let evicted = recent.map(|LastEviction { name, .. }| {
            Problem::new(
                "events_evicted",
                format!("retention deleted unacknowledged events or dead letters, most recently of the durable subscription '{name}'"),
                "run or add consumers, raise retention_size or retention_age, or set retention_policy = \"refuse\"",
            )
        });
        let full = self.is_full.then(|| {
            Problem::new(
                "log_full",
                format!("the log is full and refuses durable events: {}", self.describe_blocker()),
                "run the consumers, purge or delete an abandoned subscription, or raise retention_size",
            )
        });
        let unsent = self.last_unsent_eviction.filter(|at| cx.now < *at + EVICTION_ALERT_TIME).map(|_| {
            let remedy =
                "restore the uplink, raise retention_size or retention_age, or set retention_policy = \"refuse\"";
            Problem::new("events_evicted", UNSENT_EVICTION, remedy)
        });
        evicted.into_iter().chain(unsent).chain(full)
    }
}

/// Records how far the reachable brokers with durable subscriptions have read. The next checkpoint stores it.
pub(super) fn update_remote_homes(homes: &Homes, sources: &Sources, journal: &mut Journal, net: &Network) {
    let stored = journal.last_stored();
    journal.remote_homes_mut().retain(|broker, needs_after| {
        let progress = sources.progress_of(*broker, net);
        if let Some(progress) = progress {
            *needs_after = progress.min(stored).max(*needs_after);
        }
        net.cx.config_ext.retention == RetentionPolicy::Refuse && (progress.is_none() || homes.has_any(*broker))
    });
}

/// Whether a stored session or another broker may still need events up to a position.
pub(super) fn is_needed_elsewhere(
    upto: Position,
    sessions: &SessionStore,
    homes: &Homes,
    lower: &mut Lower,
    net: &Network,
) -> bool {
    update_remote_homes(homes, lower.sources, lower.journal, net);
    let ledger = lower.journal.ledger();
    let has_absent_home = ledger.remote_homes.values().any(|needs_after| *needs_after < upto);
    sessions.has_queued_upto(upto)
        || ledger.publishes && (has_absent_home || lower.sources.has_reader_before(upto, lower.pacer, net))
}

/// The effects of deleting the segment.
fn losses_of(sweep: &Sweep, journal: &Journal, cx: &Context) -> Vec<Loss> {
    let loss_of = |(name, tally): (&Arc<str>, &Tally)| {
        let subscription = journal.ledger().subscriptions.get(name)?;
        let cursor = subscription.cursor();
        let open: Vec<_> = tally.open.iter().copied().filter(|at| !subscription.acked.has(*at)).collect();
        let events = open.len() as u64 + if Some(cursor) < tally.last { tally.found } else { 0 };
        let expired = if cursor < sweep.upto { tally.expired } else { 0 };
        let has_gap = events > 0 || Some(cursor) < sweep.last_missing || sweep.has_unreadable && cursor < sweep.upto;
        let gap = has_gap.then(|| Gap { after: cx.own_id(cursor), until: cx.own_id(sweep.upto) });
        let eviction = Eviction { name: name.clone(), events, expired, dead_letters: tally.dead_letters, gap };
        let last = tally.last.max(open.last().copied());
        (has_gap || expired + tally.dead_letters > 0).then_some(Loss { eviction, last })
    };
    sweep.tallies.iter().filter_map(loss_of).collect()
}
