//! Retention, as far as it concerns unacknowledged events.
//!
//! The driver decides when the oldest segment exceeds a limit. Before it may delete the segment, the core
//! [sweeps](super::sweep) it. Waiting entries are [carried](super::carrying) into the newest segment, as far as the
//! [budget](super::budget) allows. Under [`RetentionPolicy::Evict`] the others are recorded as lost. Under
//! [`RetentionPolicy::Refuse`] they keep the segment, and a full log refuses publishers. Either way, the cursors of
//! subscriptions that keep nothing from the segment move past it, so they see no false gap.

use super::budget::{Due, Plan, full_sets};
use super::carrying::Debt;
use super::consumers::Consumers;
use super::homes::Homes;
use super::lower::Lower;
use super::scan::Scan;
use super::sessions::SessionStore;
use super::sets::FilterSets;
use super::sweep::{Blocker, Sweep};
use crate::common::invariants::{Checked, ensure};
use crate::context::Context;
use crate::journal::{Eviction, Journal, Subscription};
use crate::output::Output;
use crate::overlay::interest::Network;
use crate::overlay::subscribers::ANY_TIME;
use crate::streams::gaps::{Audience, Cause, report};
use crate::streams::sources::{Holdup, Sources};
use crate::{Position, Problem, Refusal, RejectionKind, RetentionPolicy, Time};
use enroute_filter::Event;
use std::collections::BTreeSet;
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
    /// The driver's last request.
    due: Option<Due>,
    /// The end of the last segment whose copies have exceeded the room on the disk.
    overflowed: Option<Position>,
    /// The entry of the last deletion that lists new bundles. Their originals must stay until it is stored.
    listed_at: Position,
    /// Whether the log exceeds its size limit and nothing may be deleted.
    is_full: bool,
    last_eviction: Option<LastEviction>,
    /// At a leaf broker: why the events of the segment that is due are not known to be stored elsewhere.
    holdup: Option<Holdup>,
    /// The last time at which it deleted such events, and the reason then.
    last_unsent_eviction: Option<(Time, Holdup)>,
    debt: Debt,
    /// See [`full_sets`].
    full_sets: BTreeSet<Arc<str>>,
}

/// The reasons for which a segment stays.
#[derive(Debug)]
struct Kept {
    blockers: Vec<Blocker>,
    swept_at: Time,
}

#[derive(Debug)]
struct LastEviction {
    at: Time,
    /// A subscription that lost events then.
    name: Arc<str>,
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
        self.is_full && self.kept.as_ref().is_some_and(|kept| !kept.blockers.is_empty()) || self.has_full_sets()
    }

    pub(super) fn has_full_sets(&self) -> bool {
        !self.full_sets.is_empty()
    }

    pub(super) fn review_full_sets(&mut self, consumers: &Consumers, journal: &mut Journal, cx: &Context) {
        self.full_sets = full_sets(consumers, journal, cx);
        journal.set_blocked(self.holds_back_sources());
    }

    /// The request that has made the log full, if a set that keeps its segment can now be carried.
    pub(super) fn request_to_review(&self, consumers: &Consumers, journal: &Journal, cx: &Context) -> Option<Due> {
        let Kept { blockers, .. } = self.kept.as_ref().filter(|_| self.is_full)?;
        self.due.filter(|due| blockers.iter().any(|it| due.carries_whole(&it.name, consumers, journal, cx)))
    }

    /// The bytes that the backlogs may take, if the log has a limit. A small disk shows only in the driver's requests.
    pub(super) fn budget(&self, cx: &Context) -> Option<u64> {
        let requested = self.due.map(|due| due.keeping.budget).filter(|budget| *budget > 0);
        requested.or(cx.config.retention_size.map(|bytes| bytes / 2))
    }

    /// Notes what a leaf waits for before it may delete the segment that ends at `upto`.
    pub(super) fn note_holdup(&mut self, upto: Position, lower: &Lower, net: &Network) {
        self.holdup =
            lower.sources.lacks_upload(upto, lower.journal, &net.cx).then(|| lower.sources.holdup(lower.pacer, net));
    }

    /// The cause of a full log and its remedy, for a message.
    fn describe_blocker(&self) -> Holdup {
        let cause = match (self.kept.as_ref().and_then(|kept| kept.blockers.first()), &self.holdup) {
            (Some(Blocker { name, .. }), _) => {
                format!("the durable subscription '{name}' has not acknowledged its oldest events")
            }
            (None, Some(holdup)) => return holdup.clone(),
            (None, None) => {
                "an MQTT session or another broker, which may be down, has not received its oldest events".to_owned()
            }
        };
        Holdup {
            cause,
            remedy: "run the consumers, purge or delete an abandoned subscription, or raise retention_size",
        }
    }

    /// Refuses a durable event of this size while the log is full of unacknowledged ones, or the disk is nearly full.
    pub(super) fn check_room(&self, bytes: usize, journal: &mut Journal, cx: &mut Context) -> Result<(), Refusal> {
        if !self.is_full {
            return journal.check_space(bytes, cx);
        }
        cx.counters_ext.refused_log_full += 1;
        Err(RejectionKind::LogFull.refusal(format_args!(
            "the broker's log is full: {}, and retention_policy is \"refuse\"; publish again when it has room",
            self.describe_blocker().cause
        )))
    }

    /// As [`Retention::check_room`], and also refuses an event that a full set matches.
    pub(super) fn check_event(
        &self,
        event: &Event,
        sets: &mut FilterSets,
        journal: &mut Journal,
        cx: &mut Context,
    ) -> Result<(), Refusal> {
        if self.has_full_sets()
            && let Some(hit) = sets.matches(event, ANY_TIME).iter().find(|hit| self.full_sets.contains(&hit.set))
        {
            cx.counters_ext.refused_log_full += 1;
            let cause = describe_full_set(&hit.set);
            return Err(
                RejectionKind::LogFull.refusal(format_args!("{cause}; publish again when its workers have caught up"))
            );
        }
        self.check_room(event.as_bytes().len(), journal, cx)
    }

    /// Takes a request of the driver. Returns whether its segment is stored, and no sweep has dealt with it or is running.
    pub(super) fn admit(&mut self, due: Due, journal: &mut Journal, cx: &mut Context) -> bool {
        self.due = Some(due);
        if self.is_sweeping || due.upto.max(self.listed_at) > journal.last_stored() {
            return false;
        }
        // A restart can come between the record of a deletion and the deletion itself.
        if due.upto <= journal.evicted_upto() {
            cx.out.push(Output::Release { upto: due.upto });
            return false;
        }
        true
    }

    /// Whether the disk is known to lack room for the copies of a segment.
    pub(super) fn is_cramped(&self, due: Due) -> bool {
        due.lacks_room() && self.overflowed == Some(due.upto)
    }

    /// Begins a sweep, unless the last one still holds or copying has to wait.
    pub(super) fn begin_sweep(
        &mut self,
        plan: Plan,
        is_needed_elsewhere: bool,
        consumers: &mut Consumers,
        sessions: &SessionStore,
        journal: &mut Journal,
        cx: &mut Context,
    ) -> Option<Scan<Box<Sweep>>> {
        self.kept.take_if(|_| plan.policy == RetentionPolicy::Evict);
        let subscriptions = &journal.ledger().subscriptions;
        let still_blocks = |Blocker { name, last }: &Blocker| {
            // A change of the filter can end a backlog without moving the cursor.
            let has_backlog = |it: &Subscription| it.waiting > 0 || it.details.needs_count;
            plan.backlogs.contains_key(name)
                && subscriptions.get(name).is_some_and(|it| it.cursor() < *last && has_backlog(it))
        };
        if let Some(Kept { blockers, swept_at }) = &mut self.kept {
            blockers.retain(still_blocks);
            let is_kept = (is_needed_elsewhere || !blockers.is_empty()) && cx.now < *swept_at + SWEEP_INTERVAL;
            journal.set_blocked(self.holds_back_sources());
            if is_kept {
                self.set_full(plan.due.would_refuse(cx), journal, cx);
                return None;
            }
        }
        let is_in_debt = self.budget(cx).is_some_and(|budget| self.debt.exceeds(budget, journal, cx));
        if plan.may_copy_any(sessions, journal) {
            // Publishers do not wait for the copies.
            if self.kept.take_if(|kept| kept.blockers.is_empty() && !is_needed_elsewhere).is_some() {
                self.set_full(false, journal, cx);
            }
            // A burst can leave more history behind the backlogs than the log may keep.
            let is_overfull =
                plan.policy == RetentionPolicy::Evict && plan.due.keeping.excess > plan.due.keeping.budget;
            if self.kept.is_none() && is_in_debt && !is_overfull {
                return None;
            }
        }
        self.is_sweeping = true;
        Some(Sweep::scan(plan, consumers, journal))
    }

    /// Allows the next sweep.
    pub(super) fn end_sweep(&mut self, sweep: &Sweep) {
        self.is_sweeping = false;
        self.overflowed = self.overflowed.max(sweep.copies.has_overflowed.then(|| sweep.upto()));
        self.debt.add(&sweep.copies.bundles);
    }

    /// Returns whether a segment stays for what its sweep has counted, and records that.
    pub(super) fn keep(
        &mut self,
        sweep: &Sweep,
        is_needed_elsewhere: bool,
        journal: &mut Journal,
        cx: &mut Context,
    ) -> bool {
        let blockers = sweep.blockers(journal);
        let is_kept = sweep.plan.policy == RetentionPolicy::Refuse && (!blockers.is_empty() || is_needed_elsewhere);
        self.kept = is_kept.then_some(Kept { blockers, swept_at: cx.now });
        self.set_full(is_kept && sweep.plan.due.would_refuse(cx), journal, cx);
        is_kept
    }

    /// Records the deletion of a swept segment. Returns whether the driver may delete it before that record is stored,
    /// because the disk may need the room.
    pub(super) fn evict(
        &mut self,
        sweep: &Sweep,
        consumers: &mut Consumers,
        lower: &mut Lower,
        net: &mut Network,
    ) -> bool {
        sweep.keep_gaps(consumers, lower.journal, &mut net.cx);
        let deletion = sweep.conclude(lower.journal, &net.cx);
        for Eviction { name, events, expired, dead_letters, gap } in &deletion.losses {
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
        if sweep.loses_unsent(lower.sources.uploaded(), lower.journal) {
            self.last_unsent_eviction = Some((net.cx.now, lower.sources.holdup(lower.pacer, net)));
            net.cx.out.push(Output::Warning(UNSENT_EVICTION.into()));
            lower.journal.record_lost_upload(false, &mut net.cx);
        }
        consumers.discard_deleted(&deletion, net.cx.now);
        lower.journal.append_deletion(deletion, &mut net.cx);
        if !sweep.copies.bundles.is_empty() {
            self.listed_at = lower.journal.last_appended();
        }
        sweep.copies.bundles.is_empty()
    }

    fn set_full(&mut self, is_full: bool, journal: &mut Journal, cx: &mut Context) {
        let was_full = std::mem::replace(&mut self.is_full, is_full);
        journal.set_blocked(self.holds_back_sources());
        if is_full && !was_full {
            let blocker = self.describe_blocker().cause;
            cx.out.push(Output::Warning(format!("the log is full and refuses durable events: {blocker}")));
        }
    }

    pub(super) fn problems(&self, cx: &Context) -> impl Iterator<Item = Problem> {
        let recent = self.last_eviction.as_ref().filter(|it| cx.now < it.at + EVICTION_ALERT_TIME);
        let evicted = recent.map(|LastEviction { name, .. }| {
            Problem::new(
                "events_evicted",
                format!("retention deleted unacknowledged events or dead letters, most recently of the durable subscription '{name}'"),
                "run or add consumers, raise retention_size, raise or remove retention_age, or set retention_policy = \"refuse\"",
            )
        });
        let full = self.is_full.then(|| {
            let Holdup { cause, remedy } = self.describe_blocker();
            Problem::new("log_full", format!("the log is full and refuses durable events: {cause}"), remedy)
        });
        let full = full.or_else(|| {
            let remedy = "add workers, purge the set, or raise retention_size";
            Some(Problem::new("log_full", describe_full_set(self.full_sets.first()?), remedy))
        });
        let unsent = self.last_unsent_eviction.as_ref().filter(|(at, _)| cx.now < *at + EVICTION_ALERT_TIME);
        let unsent = unsent.map(|(_, Holdup { cause, remedy })| {
            let prevention =
                "raise retention_size, raise or remove retention_age, or set retention_policy = \"refuse\"";
            let cause = format!("{UNSENT_EVICTION} (the cause at that time: {cause})");
            Problem::new("events_evicted", cause, format!("{remedy}; to keep events for longer, {prevention}"))
        });
        evicted.into_iter().chain(unsent).chain(full)
    }
}

fn describe_full_set(name: &str) -> String {
    format!("the log is full for the filter set '{name}', and refuses the durable events that it matches")
}

/// Records how far the reachable brokers with durable subscriptions have read. The next checkpoint stores it.
pub(super) fn update_remote_homes(homes: &Homes, sources: &Sources, journal: &mut Journal, net: &Network) {
    let stored = journal.last_stored();
    journal.remote_homes_mut().retain(|broker, needs_after| {
        let progress = sources.progress_of(*broker, net);
        if let Some(progress) = progress {
            *needs_after = progress.min(stored).max(*needs_after);
        }
        net.cx.config.retention == RetentionPolicy::Refuse && (progress.is_none() || homes.has_any(*broker))
    });
}

/// Whether another broker may still need events of this core broker up to a position. Those are not carried, because a
/// source cannot know which of them are wanted.
pub(super) fn is_needed_by_readers(upto: Position, homes: &Homes, lower: &mut Lower, net: &Network) -> bool {
    update_remote_homes(homes, lower.sources, lower.journal, net);
    let ledger = lower.journal.ledger();
    let is_behind = |at: &Position| *at < upto && !lower.journal.has_nothing_published(*at, upto);
    // The proxy of a leaf knows the readers and the homes, and includes them in its answer.
    net.interest.uplink.is_none()
        && ledger.publishes
        && (ledger.remote_homes.values().any(is_behind) || lower.sources.has_reader_before(upto, lower.journal, net))
}
