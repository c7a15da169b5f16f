//! Backfills: fetching the older durable events of other brokers for a subscription that starts in the past.
//!
//! A backfill is a replay whose receiver is the broker itself. Each of its events is
//! appended to the log for that one subscription. While it runs, the subscription gets other brokers' durable events
//! only from the replay, which keeps each source in order. The ledger has the last event of each source, so a restart
//! resumes there.
//!
//! An unreachable source is reported as a gap without an end, and its events follow when it returns. The
//! [handover] decides when the backfill ends.

pub(super) mod handover;
mod retired;

use super::consumers::Consumers;
use super::lower::{Lower, start_of_gap};
use super::schedule::{NamedTask, Schedule, Task};
use super::stores::{Incoming, Stores};
use crate::common::invariants::{Checked, ensure};
use crate::context::{Context, Crossing, Received, Receiver, Subsystem};
use crate::envelope::event_id;
use crate::envelope::{PositionKind, Stream, Trail, is_same_run};
use crate::journal::{Journal, LogRecord, OnCommit, Subscription};
use crate::overlay::interest::Network;
use crate::streams::base::base;
use crate::streams::replay::{AsksLeaves, Key, Namespace, ReplayOptions, ReplayRequest, Replays, Selection};
use crate::{BrokerId, EventId, Gap, Position, RequestId, Time};
use enroute_filter::{Event, Filter};
use handover::{Debts, schedule_review};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// After a restart, a backfill waits this long, so that brokers which are about to be linked do not count as
/// unreachable.
const RESUME_DELAY: Duration = Duration::from_secs(5);

/// A backfill stores only the events that come in order, and hands over by position in every source.
const OPTIONS: ReplayOptions = ReplayOptions {
    asks_leaves: AsksLeaves::Always,
    adds_interest: true,
    reads_archive: true,
    reports_every_absence: true,
    expects_members: true,
    doubts_downtime: true,
    ..ReplayOptions::MINIMAL
};

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct Backfills {
    /// The backfills that run, by the namespaces of their replays.
    running: BTreeMap<Namespace, Backfill>,
    /// The number of backfills so far.
    started: u64,
    /// The subscriptions whose backfills a restart has interrupted, until they resume.
    interrupted: Vec<Arc<str>>,
    /// The last event that any backfill has stored of each source.
    stored_upto: BTreeMap<BrokerId, Position>,
    /// The run of each source that a backfill may have found before the cursor has noticed a restore.
    restored_runs: BTreeMap<BrokerId, RestoredRun>,
    /// How far each subscription's backfill has read a run that a restore has abandoned, and the entry that had
    /// defined the subscription. A further restore can bring that run back.
    abandoned: BTreeMap<(Arc<str>, BrokerId), (Position, Position)>,
    /// The [retired] sources whose history some subscription lacks.
    skipped: BTreeSet<BrokerId>,
}

/// A run below the cursor's, which a restore may have begun. No prompt names it: a leaf gets none, and a restored
/// source can change its incarnation before its first.
#[derive(Clone, Copy, Debug)]
struct RestoredRun {
    at: Position,
    /// The incarnation that has served it. Only core brokers know that of each other.
    served_in: Option<u64>,
}

#[derive(Debug)]
struct Backfill {
    /// Its number as a [`Subsystem`].
    number: u64,
    name: Arc<str>,
    /// The last position of the replay, if it has not been acknowledged because the disk is busy.
    unacknowledged: Option<Position>,
    requested: Option<Requested>,
    /// The sources that the replay has reported as unreachable.
    unreachable: BTreeSet<BrokerId>,
    /// The owed sources that were retired before its request.
    retired: Debts,
    /// The last event that it has stored of each run.
    trails: BTreeMap<BrokerId, Trail>,
    /// The incarnation of each source that has served its last event.
    served_in: BTreeMap<BrokerId, Option<u64>>,
    stage: Stage,
    /// The earliest time at which it stores its positions again.
    next_store: Time,
}

#[derive(Clone, Debug)]
enum Stage {
    Fetching,
    /// The replay has all that is available. A leaf may still wait for a path, or for its feed.
    CaughtUp,
    HandingOver(Debts),
}

/// The moment at which a backfill was requested, if it replaces no unacknowledged events. A restart forgets it.
#[derive(Clone, Debug)]
struct Requested {
    at: Time,
    /// The positions that the sources are known to have reached by then.
    positions: BTreeMap<BrokerId, Position>,
    /// The ends of the gaps that damage or a restore has caused, and not retention.
    losses: BTreeSet<EventId>,
}

impl Backfill {
    fn position_at_request(&self, source: BrokerId) -> Option<&Position> {
        self.requested.as_ref()?.positions.get(&source)
    }

    fn key(&self) -> Key {
        (namespace_of(self.number), self.name.clone())
    }

    /// Adds the runs of a source that only this backfill has read to the cursor's trail.
    fn extend_trail(&self, source: BrokerId, lower: &mut Lower, net: &mut Network) {
        if let Some(read) = self.trails.get(&source) {
            let served_in = self.served_in.get(&source).copied().flatten();
            lower.readers.prepend_runs(source, read, served_in, lower.journal, net);
        }
    }
}

fn namespace_of(number: u64) -> Namespace {
    Namespace::of_subsystem(Subsystem::Backfill(number))
}

impl Backfills {
    pub(super) fn check_invariants(&self, schedule: &Schedule, journal: &Journal, replays: &Replays) -> Checked {
        for backfill in self.running.values() {
            let (name, key) = (&backfill.name, backfill.key());
            ensure!(replays.has_replay(&key), "the backfill of {name} has lost its replay");
            ensure!(self.key_of(name) == Some(key), "{name} has two backfills");
            ensure!(
                journal.ledger().subscriptions.get(name).is_some_and(|it| it.details.backfill.is_some()),
                "a restart would not resume the backfill of {name}"
            );
        }
        ensure!(self.is_empty() || schedule.has(&Task::ReviewBackfills), "the backfills are no longer reviewed");
        Ok(())
    }

    /// Whether no backfill runs.
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    /// The subscriptions whose backfills wait to resume after a restart.
    pub(super) fn interrupted<'a>(&'a self, journal: &'a Journal) -> impl Iterator<Item = &'a Arc<str>> {
        let subscriptions = &journal.ledger().subscriptions;
        self.interrupted.iter().filter(|name| subscriptions.get(*name).is_some_and(|it| it.details.backfill.is_some()))
    }

    /// Learns from the recovered ledger how far earlier backfills have come.
    pub(super) fn recover(&mut self, journal: &Journal) {
        for (source, at) in journal.ledger().subscriptions.values().flat_map(|it| &it.details.backfilled) {
            self.note_stored(*source, *at);
        }
        self.skipped.extend(journal.ledger().subscriptions.values().flat_map(|it| &it.details.skipped_sources));
    }

    fn note_stored(&mut self, source: BrokerId, at: Position) {
        let upto = self.stored_upto.entry(source).or_default();
        *upto = at.max(*upto);
    }

    /// Learns from the age of lost events that a source had published them before a backfill was requested. A new
    /// broker has no positions that would show this. A loss of the source must be reported however old it is.
    fn learn_from_gap(&mut self, number: u64, gap: Gap, Crossing { resume, latest, is_damage }: Crossing) {
        let requested = self.running.get_mut(&namespace_of(number)).and_then(|backfill| backfill.requested.as_mut());
        let Some(requested) = requested else { return };
        requested.losses.extend(is_damage.then_some(gap.until));
        if latest < requested.at {
            let position = requested.positions.entry(resume.origin).or_default();
            *position = Position::from(resume).max(*position);
        }
    }

    /// Notes the run of an event if a restored source may have led a backfill to it, and not yet the cursor.
    fn note_restored_run(&mut self, name: &str, id: EventId, lower: &Lower, net: &Network) {
        let last = lower.journal.ledger().subscriptions.get(name).and_then(|it| it.details.backfilled.get(&id.origin));
        let cursor = || lower.readers.cursors().get(&(id.origin, Stream::Durable));
        let served_in = net.router.topology().incarnation(id.origin);
        if (served_in.is_some() || last > Some(&id.into()))
            && cursor().is_some_and(|it| id.incarnation < it.offset().incarnation)
        {
            self.restored_runs.insert(id.origin, RestoredRun { at: id.into(), served_in });
        }
    }

    /// Completes the trail that the cursor is about to present to a source. A backfill can stay open for long.
    pub(super) fn extend_trail(&self, source: BrokerId, lower: &mut Lower, net: &mut Network) {
        for backfill in self.running.values() {
            backfill.extend_trail(source, lower, net);
        }
    }

    /// Takes the position in a restored source's new run, if a backfill has found that run first.
    pub(super) fn take_restored_run(&mut self, source: BrokerId) -> Option<Position> {
        self.restored_runs.remove(&source).map(|run| run.at)
    }

    /// A position in an earlier run that an incarnation of a source has served, and therefore has in its log.
    fn run_served_in(&self, source: BrokerId, incarnation: u64) -> Option<Position> {
        self.restored_runs.get(&source).filter(|run| run.served_in == Some(incarnation)).map(|run| run.at)
    }

    /// Remembers the last events that a move of the cursor leaves behind.
    fn note_abandoned(&mut self, source: BrokerId, to: Position, journal: &Journal) {
        for (name, subscription) in &journal.ledger().subscriptions {
            if let Some(&last) = subscription.details.backfilled.get(&source).filter(|last| !is_same_run(**last, to))
                && to < last
            {
                self.abandoned.insert((name.clone(), source), (last, subscription.defined_at));
            }
        }
    }

    /// Takes the last events that backfills have stored of a run to which the cursor returns.
    fn take_abandoned(&mut self, source: BrokerId, to: Position, journal: &Journal) -> Vec<(Arc<str>, Position)> {
        let subscriptions = &journal.ledger().subscriptions;
        self.abandoned.retain(|(name, _), (_, at)| subscriptions.get(name).is_some_and(|it| it.defined_at == *at));
        let returned = self.abandoned.extract_if(.., |(_, of), (last, _)| *of == source && is_same_run(*last, to));
        returned.map(|((name, _), (last, _))| (name, last)).filter(|(_, last)| to < *last).collect()
    }

    /// Excludes the subscriptions with a backfill from a received event, even if it does not match them. After a change
    /// of filter, they would get it from both the log and the backfill.
    pub(super) fn exclude_open(&self, excluded: &mut Vec<Arc<str>>, journal: &Journal) {
        if !self.is_empty() || !self.interrupted.is_empty() {
            excluded.extend(self.interrupted(journal).cloned());
            let running = self.running.values().map(|backfill| backfill.name.clone());
            let names: BTreeSet<Arc<str>> = excluded.drain(..).chain(running).collect();
            excluded.extend(names);
        }
    }

    /// Whether a subscription gets an event from its backfill, and not from the stream.
    pub(super) fn has_passed(&self, name: &Arc<str>, subscription: &Subscription, id: EventId) -> bool {
        // A cursor that was led back can find that the source still has the backfill's run.
        let has_read = |&(last, defined_at): &(Position, Position)| {
            defined_at == subscription.defined_at && is_same_run(last, id.into()) && Position::from(id) <= last
        };
        subscription.is_backfilled(id)
            || !self.abandoned.is_empty() && self.abandoned.get(&(name.clone(), id.origin)).is_some_and(has_read)
    }

    /// Excludes the subscriptions whose backfills have passed an event, even if it does not match them. A later change
    /// of filter would deliver it after its successors.
    pub(super) fn exclude_overtakers(&self, id: EventId, excluded: &mut Vec<Arc<str>>, journal: &Journal) {
        if self.stored_upto.get(&id.origin).is_some_and(|upto| Position::from(id) <= *upto) {
            let ahead = journal.ledger().subscriptions.iter().filter(|(name, it)| self.has_passed(name, it, id));
            excluded.extend(ahead.map(|(name, _)| name.clone()));
            excluded.sort_unstable();
            excluded.dedup();
        }
    }

    /// Whether a backfill has once had all that was available.
    pub(super) fn is_waiting(&self, name: &str) -> bool {
        self.running.values().any(|backfill| *backfill.name == *name && !matches!(backfill.stage, Stage::Fetching))
    }

    /// The key of the replay that fetches a subscription's history, while it runs.
    pub(super) fn key_of(&self, name: &str) -> Option<Key> {
        self.running.values().find(|it| *it.name == *name).map(Backfill::key)
    }

    /// Schedules the backfills that a restart has interrupted.
    pub(super) fn schedule_interrupted(&mut self, schedule: &mut Schedule, journal: &Journal, cx: &mut Context) {
        let backfilling = journal.ledger().subscriptions.iter().filter(|(_, it)| it.details.backfill.is_some());
        for name in backfilling.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            schedule.add_for(cx.now + RESUME_DELAY, &name, NamedTask::Backfill, cx);
            self.interrupted.push(name);
        }
    }

    /// Starts the replay that a subscription's ledger asks for, if it asks for one and none runs. With
    /// `is_harmless`, it replaces no unacknowledged events, so those that a source has deleted already are no loss.
    pub(super) fn resume(
        &mut self,
        name: &Arc<str>,
        is_harmless: bool,
        schedule: &mut Schedule,
        lower: &mut Lower,
        net: &mut Network,
    ) {
        self.interrupted.retain(|it| it != name);
        let positions = lower.durable_offsets().collect();
        let requested = is_harmless.then_some(Requested { at: net.cx.now, positions, losses: BTreeSet::new() });
        let Some(subscription) = lower.journal.ledger().subscriptions.get(name) else { return };
        let Some(reach) = &subscription.details.backfill else { return };
        if self.running.values().any(|backfill| backfill.name == *name) {
            return;
        }
        let lifetime = lower.journal.lifetime(&net.cx);
        let since = reach.length(lifetime);
        let subscribed_for = Some(lifetime.saturating_sub(reach.measured_at));
        let id = |(&origin, at): (_, &Position)| EventId { origin, incarnation: at.incarnation, sequence: at.number };
        let mut after: Vec<EventId> = subscription.details.backfilled.iter().map(id).collect();
        // The subscription reads this broker's own events straight from the log.
        after.extend(lower.journal.ledger().publishes.then(|| net.cx.own_id(lower.journal.last_stored())));
        let filter = Filter::clone(&subscription.filter);
        let number = self.started;
        self.started += 1;
        let backfill = Backfill {
            number,
            name: name.clone(),
            unacknowledged: None,
            requested,
            unreachable: BTreeSet::new(),
            retired: Debts::new(),
            trails: subscription
                .details
                .backfilled
                .iter()
                .map(|(source, at)| (*source, Trail::from_iter([*at])))
                .collect(),
            served_in: BTreeMap::new(),
            stage: Stage::Fetching,
            next_store: net.cx.now,
        };
        self.running.insert(namespace_of(number), backfill);
        schedule_review(schedule, &mut net.cx);
        let request = ReplayRequest {
            receiver: Receiver::Internal(Subsystem::Backfill(number)),
            name: name.clone(),
            selection: Selection::after_events(filter, since, after),
            options: ReplayOptions { subscribed_for, ..OPTIONS },
        };
        lower.replays.on_replay(request, RequestId(0), base!(lower), net);
    }

    pub(super) fn stop(&mut self, name: &Arc<str>, lower: &mut Lower, net: &mut Network) {
        let stopped = self.running.extract_if(.., |_, backfill| backfill.name == *name).next();
        if let Some((namespace, Backfill { number, .. })) = stopped {
            net.interest.drop_waits_of_subsystem(Subsystem::Backfill(number), &mut net.cx);
            lower.replays.end_replay(&(namespace, name.clone()), base!(lower), net);
            net.cx.queues.backfills.retain(|(of, _)| *of != number);
        }
    }

    /// Takes the results of the backfills' replays. Returns whether there were any, or a backfill has advanced.
    pub(super) fn run(
        &mut self,
        consumers: &Consumers,
        stores: &mut Stores,
        lower: &mut Lower,
        net: &mut Network,
    ) -> bool {
        if self.is_empty() {
            return false;
        }
        let results = std::mem::take(&mut net.cx.queues.backfills);
        // A later gap can show that an earlier one is old too.
        for (number, received) in &results {
            if let Received::Gap(gap, Some(crossing)) = received {
                self.learn_from_gap(*number, *gap, *crossing);
            }
        }
        let has_results = !results.is_empty();
        for (number, received) in results {
            self.on_result(number, received, consumers, stores, lower, net);
        }
        let has_changes = self.advance_all(consumers, stores, lower, net);
        if has_results {
            self.acknowledge(lower, net);
        }
        has_results || has_changes
    }

    fn on_result(
        &mut self,
        number: u64,
        received: Received,
        consumers: &Consumers,
        stores: &mut Stores,
        lower: &mut Lower,
        net: &mut Network,
    ) {
        let Some(backfill) = self.running.get_mut(&namespace_of(number)) else { return };
        let name = backfill.name.clone();
        match received {
            Received::Event { at, id, event, is_durable, age } => {
                backfill.unacknowledged = Some(at);
                let is_remote = is_durable && id.origin != net.cx.identity.id;
                if is_remote && let Ok(event) = Event::from_bytes(event, &net.cx.config.limits) {
                    let trail = backfill.trails.entry(id.origin).or_default();
                    let is_new_run = !trail.positions().any(|it| is_same_run(it, id.into()));
                    trail.push(id.into());
                    // A leaf has no link state, and only a live cursor is known to have its current prompt.
                    let cursor = lower.readers.cursors().get(&(id.origin, Stream::Durable));
                    let offered_in = cursor.filter(|it| it.accepts_live()).map(|it| it.prompt().incarnation);
                    let served_in = net.router.topology().incarnation(id.origin).or(offered_in);
                    backfill.served_in.insert(id.origin, served_in);
                    if is_new_run {
                        // After a restart, the backfill knows only its last run.
                        backfill.extend_trail(id.origin, lower, net);
                    }
                    self.note_restored_run(&name, id, lower, net);
                    let record = LogRecord::Backfilled { name: name.clone(), id, age };
                    self.note_stored(id.origin, id.into());
                    stores.append_for(
                        vec![name],
                        &record,
                        Incoming { id, age, event: &event },
                        lower.journal,
                        &mut net.cx,
                    );
                }
            }
            // Each new relay repeats the report.
            Received::Gap(gap, _) if gap.is_unreachable() && !backfill.unreachable.insert(gap.until.origin) => {}
            Received::Gap(gap, _) => {
                let requested_at = backfill.position_at_request(gap.until.origin);
                let is_old = requested_at.is_some_and(|at| Position::from(gap.until) <= *at);
                let is_loss = backfill.requested.as_ref().is_some_and(|it| it.losses.contains(&gap.until));
                let details = lower.journal.ledger().subscriptions.get(&name).map(|it| &it.details);
                let is_from_start = details.and_then(|it| it.backfill.as_ref()).is_some_and(|it| it.since.is_none());
                // "The start" is the oldest event that was retained at the request. Nothing before it is missing.
                let is_before_start = is_from_start && start_of_gap(gap).is_none() && is_old && !is_loss;
                // The subscription reads this broker's own log directly, and finds its gaps there.
                let is_own = gap.until.origin == net.cx.identity.id && !gap.is_unreachable();
                if !is_own && !is_before_start {
                    consumers.record_gap(&name, gap, lower.journal, &mut net.cx);
                }
            }
            Received::CaughtUp => backfill.stage = Stage::CaughtUp,
            Received::Copy { .. } | Received::Reply => {}
        }
    }

    /// Lets the replays continue, if the disk keeps up.
    pub(super) fn acknowledge(&mut self, lower: &mut Lower, net: &mut Network) {
        if self.is_empty() || lower.journal.is_disk_behind(&net.cx) {
            return;
        }
        let due = |it: &mut Backfill| Some((it.key(), it.unacknowledged.take()?));
        for (key, upto) in self.running.values_mut().filter_map(due).collect::<Vec<_>>() {
            lower.replays.acknowledge_replay(&key, upto, base!(lower), net);
        }
    }
}

/// Records that a source's cursor has crossed a gap. If that led back, the last events of earlier backfills must
/// no longer hide the events below them, unless they are in the run of the source's `prompt` or in one that it has
/// served. An open backfill also keeps its place in a lost run that the archive has, or it would get those events again.
pub(super) fn note_rewind(
    backfills: &mut Backfills,
    source: BrokerId,
    [from, to]: [Position; 2],
    prompt: Position,
    journal: &mut Journal,
    cx: &mut Context,
) {
    let returned = backfills.take_abandoned(source, to, journal);
    if to < from {
        backfills.note_abandoned(source, to, journal);
        let head = journal.archive().head(source);
        let is_archived =
            |last: Position| !head.has_diverged && last <= head.at && head.at.incarnation <= prompt.incarnation;
        // The start of an incarnation does not show the base of its numbers.
        let is_start = !prompt.is_entry() && prompt.incarnation < from.incarnation;
        let served = backfills.run_served_in(source, prompt.incarnation);
        let is_current = |last: Position| {
            is_same_run(last, prompt)
                || served.is_some_and(|run| is_same_run(last, run))
                || is_start && last.incarnation == prompt.incarnation
        };
        let current = journal.ledger().subscriptions.iter().filter_map(|(name, it)| {
            let stays = |last: &&Position| is_current(**last) || it.details.backfill.is_some() && is_archived(**last);
            let last = it.details.backfilled.get(&source).filter(stays)?;
            Some(LogRecord::Backfilled { name: name.clone(), id: event_id(source, *last), age: Duration::ZERO })
        });
        for record in [LogRecord::Rewound { source, from, to }].into_iter().chain(current).collect::<Vec<_>>() {
            journal.append(&record, None, OnCommit::Nothing, cx);
        }
    }
    for (name, last) in returned {
        retired::store_position(&name, event_id(source, last), journal, cx);
    }
}
