//! Retention, as far as it concerns unacknowledged events.
//!
//! The driver decides when the oldest segment exceeds a limit. Before it may delete the segment, the core **sweeps**
//! it: it reads the segment and counts each subscription's unacknowledged events. Under [`RetentionPolicy::Evict`]
//! those are recorded as lost. Under [`RetentionPolicy::Refuse`] they keep the segment, and a full log refuses
//! publishers. Either way, the cursors of subscriptions that had nothing in the segment move past it, so they see no
//! false gap. The messages of a filter set with a worker are [carried](super::carrying) instead, by a second scan.

use super::carrying::{Copier, full_sets, sets_to_carry};
use super::consumers::Consumers;
use super::homes::Homes;
use super::lower::Lower;
use super::scan::Scan;
use super::sessions::SessionStore;
use super::sets::FilterSets;
use super::sweep::{Blocker, Kept, Sweep, losses_of};
use crate::common::invariants::{Checked, ensure};
use crate::context::Context;
use crate::journal::{Entry, Eviction, Journal, Subscription};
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

/// The reason why the driver wants to delete a segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Pressure {
    #[default]
    Age,
    Size,
    /// The disk is nearly full, although the log is within its limits. That evicts nothing under either policy.
    Disk,
}

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct Retention {
    is_sweeping: bool,
    /// The result of the last sweep, if that has kept the oldest segment.
    kept: Option<Kept>,
    pressure: Pressure,
    /// Whether the log exceeds its size limit and nothing may be deleted.
    is_full: bool,
    last_eviction: Option<LastEviction>,
    /// At a leaf broker: why the events of the segment that is due are not known to be stored elsewhere.
    holdup: Option<Holdup>,
    /// The last time at which it deleted such events, and the reason then.
    last_unsent_eviction: Option<(Time, Holdup)>,
    copier: Copier,
    /// See [`full_sets`].
    full_sets: BTreeSet<Arc<str>>,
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
    /// The last sweep still holds, or copying has to wait, so the segment stays.
    Keep,
    Sweep(Scan<Sweep>),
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

    /// The end of the segment that makes the log full, if a set that keeps it can now be carried.
    pub(super) fn segment_to_review(&self, consumers: &Consumers, journal: &Journal, cx: &Context) -> Option<Position> {
        let Kept { upto, blockers, .. } = self.kept.as_ref().filter(|_| self.is_full)?;
        let sets = sets_to_carry(*upto, consumers, journal, cx);
        blockers.iter().any(|blocker| sets.contains(&blocker.name)).then_some(*upto)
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

    /// Decides on the segment that ends at `upto`. Consumers open none of its events while a sweep counts them for
    /// eviction.
    pub(super) fn on_due(
        &mut self,
        upto: Position,
        pressure: Pressure,
        is_needed_elsewhere: bool,
        consumers: &mut Consumers,
        journal: &mut Journal,
        cx: &mut Context,
    ) -> Decision {
        let is_over_size = pressure == Pressure::Size;
        let policy = if pressure == Pressure::Disk { RetentionPolicy::Refuse } else { cx.config.retention };
        self.pressure = pressure;
        if self.is_sweeping || upto > journal.last_stored() {
            return Decision::Wait;
        }
        self.kept.take_if(|_| policy == RetentionPolicy::Evict);
        let sets = match is_over_size {
            // The eviction is on record already, and must not take what it has carried.
            _ if upto <= journal.evicted_upto() => journal.carried_backlogs().into_keys().collect(),
            true => sets_to_carry(upto, consumers, journal, cx),
            false => BTreeSet::new(),
        };
        let subscriptions = &journal.ledger().subscriptions;
        let still_blocks = |Blocker { name, last }: &Blocker| {
            // A change of the filter can end a backlog without moving the cursor.
            let has_backlog = |it: &Subscription| it.waiting > 0 || it.details.needs_count;
            !sets.contains(name) && subscriptions.get(name).is_some_and(|it| it.cursor() < *last && has_backlog(it))
        };
        if let Some(Kept { blockers, swept_at, .. }) = &mut self.kept {
            blockers.retain(still_blocks);
            let is_kept = (is_needed_elsewhere || !blockers.is_empty()) && cx.now < *swept_at + SWEEP_INTERVAL;
            journal.set_blocked(self.holds_back_sources());
            if is_kept {
                self.set_full(is_over_size, journal, cx);
                return Decision::Keep;
            }
        }
        if !sets.is_empty() {
            // The workers' output does not wait for the copies.
            if self.kept.take_if(|kept| kept.blockers.is_empty() && !is_needed_elsewhere).is_some() {
                self.set_full(false, journal, cx);
            }
            if self.kept.is_none() && self.copier.must_wait(journal, cx) {
                return Decision::Keep;
            }
        }
        self.is_sweeping = true;
        if policy == RetentionPolicy::Evict {
            consumers.pause_upto(upto);
        }
        Decision::Sweep(Sweep::scan(upto, policy, sets, consumers, journal))
    }

    /// Carries the messages among some entries of a swept segment. Returns `None` if the disk has no room.
    pub(super) fn carry(
        &mut self,
        sweep: &mut Sweep,
        entries: Vec<Entry>,
        journal: &mut Journal,
        cx: &mut Context,
    ) -> Option<()> {
        self.copier.copy(entries, &mut sweep.carried, journal, cx)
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
        self.kept = sweep.kept(&losses, is_needed_elsewhere, &net.cx);
        if self.kept.is_some() {
            // Under `evict`, the next reminder deletes the segment.
            let is_full = self.pressure == Pressure::Size && net.cx.config.retention == RetentionPolicy::Refuse;
            self.set_full(is_full, lower.journal, &mut net.cx);
        } else {
            sweep.keep_gaps(consumers, lower.journal, &mut net.cx);
            let losses = losses.into_iter().map(|loss| loss.eviction).collect();
            self.evict(sweep, losses, consumers, sessions, lower, net);
        }
    }

    /// Records the deletion and allows it. That does not wait for the disk, which may need the room.
    fn evict(
        &mut self,
        &Sweep { upto, ref carried, .. }: &Sweep,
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
            && lower.sources.has_unstored_events(upto, lower.journal, &net.cx)
        {
            self.last_unsent_eviction = Some((net.cx.now, lower.sources.holdup(lower.pacer, net)));
            net.cx.out.push(Output::Warning(UNSENT_EVICTION.into()));
        }
        sessions.evict_queued(upto, lower.journal, &mut net.cx);
        let mut spared = carried.sets.clone();
        if lower.journal.ledger().subscriptions.is_empty() {
            lower.journal.note_evicted(upto);
        } else if upto > lower.journal.ledger().evicted_upto {
            spared = lower.journal.append_eviction(upto, losses, carried.clone(), &mut net.cx);
        }
        consumers.discard_all_upto(upto, &spared, net.cx.now);
        net.cx.out.push(Output::Release { upto });
        self.set_full(false, lower.journal, &mut net.cx);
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
                "run or add consumers, raise retention_size or retention_age, or set retention_policy = \"refuse\"",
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
            let prevention = "raise retention_size or retention_age, or set retention_policy = \"refuse\"";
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
    let is_behind = |at: &Position| *at < upto && !lower.journal.has_nothing_published(*at, upto);
    // The proxy of a leaf knows the homes, and includes them in its answer.
    let has_absent_home = net.interest.uplink.is_none() && ledger.remote_homes.values().any(is_behind);
    sessions.has_queued_upto(upto)
        || ledger.publishes && (has_absent_home || lower.sources.has_reader_before(upto, lower.journal, net))
}
