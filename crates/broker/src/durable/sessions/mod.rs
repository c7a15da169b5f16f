//! The sessions whose home is this broker: their values, subscriptions, queues and alarms.
//!
//! Each change is one entry of the log, together with the event that it publishes, so a crash cannot leave half of it.
//! [`SessionStore::apply_session`] applies an entry both when it is appended and when it is recovered. Without a working
//! log the same state lives in memory only.
//!
//! The layer above decides who may change a session, and carries the deliveries to the holders.

mod losses;
mod merge;
mod overlap;
mod passing;
mod queue;
mod retention;
mod status;

pub(crate) use queue::Body;

use super::memory::checkpoint_room;
use crate::common::invariants::{Checked, check_one_read_each, ensure};
use crate::common::{Batch, Expense, FilterIndex};
use crate::context::Context;
use crate::envelope::has_reserved_constraint;
use crate::envelope::session::{Change, Edit, SessionValue};
use crate::journal::{Journal, Session, SessionRecord, Step, has_lenient_sessions, value_size};
use crate::overlay::interest::Network;
use crate::{Position, Refusal, StatusExt, Time};
use enroute_filter::Filter;
use losses::Losses;
use overlap::Overlaps;
use queue::Queues;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The most sessions of a broker.
const MAX_SESSIONS: usize = 1_000_000;
/// The most bytes of one session's values. As JSON they have to fit into one reply.
const MAX_SESSION_BYTES: usize = 3 << 20;
/// The most bytes of the values of all sessions. They share a checkpoint with the retained messages, and the log fails
/// if a checkpoint exceeds 1 GiB.
const MAX_TOTAL_SESSION_BYTES: usize = 384 << 20;
/// The most bytes of changes that are appended while the log stores nothing, as on a full disk.
const MAX_UNSTORED_BYTES: usize = 64 << 20;
/// The size that a change counts for besides its keys, values and acknowledgements.
const CHANGE_OVERHEAD: usize = 256;
/// A session that stays due is reported again after this time.
const ALARM_INTERVAL: Duration = Duration::from_secs(10);
/// A shorter downtime is not worth an entry for each session.
const MIN_EXCUSED_DOWNTIME: Duration = Duration::from_secs(10);

/// The state that is derived from the sessions in the ledger, or that ends with the incarnation.
#[derive(Debug, Default)]
pub(crate) struct SessionStore {
    filters: FilterIndex<FilterKey>,
    filter_count: usize,
    pub(crate) losses: Losses,
    /// The number of changes of `filters`.
    filter_changes: u64,
    /// The size of the values of all sessions.
    bytes: usize,
    /// The size of the changes since the log last stored anything.
    unstored_bytes: usize,
    alarms: BTreeSet<(Duration, Arc<str>)>,
    queues: Queues,
    pub(crate) overlaps: Overlaps,
    /// The pending reads, by number.
    reads: BTreeMap<u64, SessionRead>,
    /// The sessions that have a pending read, or wait to repeat one that has failed.
    reading: BTreeSet<Arc<str>>,
}

/// Identifies a subscription of a session.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct FilterKey {
    session: Arc<str>,
    key: Arc<str>,
}

/// A read of a queued event that is not cached.
#[derive(Debug)]
pub(crate) struct SessionRead {
    pub(crate) session: Arc<str>,
    needed: Position,
}

impl SessionStore {
    pub(crate) fn match_batch(&mut self, batch: &mut Batch) {
        self.filters.match_batch(batch);
    }

    pub(super) fn check_invariants(&self, journal: &Journal) -> Checked {
        let sessions = || journal.ledger().sessions.sessions.values();
        ensure!(self.bytes == sessions().map(|it| it.bytes).sum::<usize>(), "the size of the sessions is miscounted");
        let filters: u64 = sessions().map(|it| it.subscriptions).sum();
        ensure!(self.filter_count as u64 == filters, "the subscriptions of the sessions are miscounted");
        let alarms = sessions().filter(|it| it.due_at.is_some()).count();
        ensure!(self.alarms.len() == alarms, "the alarms differ from the sessions that will be due");
        let queued: usize = sessions().map(|it| it.queue.len()).sum();
        ensure!(self.queues.total() == queued, "the queued events of the sessions are miscounted");
        check_one_read_each(self.reads.values().map(|read| &read.session))
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn filter_count(&self) -> usize {
        self.filter_count
    }

    /// The number of events in all queues. An event counts once for each session.
    pub(super) fn queued(&self) -> usize {
        self.queues.total()
    }

    pub(crate) fn has_filters(&self) -> bool {
        self.filter_count > 0
    }

    /// Replaces the filter of a key in the matcher and in the network.
    fn set_filter(&mut self, name: &Arc<str>, key: &Arc<str>, filter: Option<&Arc<Filter>>, net: &mut Network) {
        let key = FilterKey { session: name.clone(), key: key.clone() };
        let added = filter.map(|filter| (net.cx.new_subscription_id(), filter.clone()));
        let removed = match &added {
            Some((id, filter)) => self.filters.insert(*id, key, filter),
            None => self.filters.remove(&key),
        };
        self.filter_count = self.filter_count + usize::from(added.is_some()) - usize::from(removed.is_some());
        self.filter_changes += 1;
        net.interest.replace_subscriptions(added.as_slice(), removed.as_slice(), &mut net.router, &mut net.cx);
    }

    fn set_due(&mut self, name: &Arc<str>, session: &mut Session, due_at: Option<Duration>) {
        if let Some(old) = std::mem::replace(&mut session.due_at, due_at) {
            self.alarms.remove(&(old, name.clone()));
        }
        self.alarms.extend(due_at.map(|at| (at, name.clone())));
    }

    fn set_alarm(&mut self, name: &Arc<str>, session: &mut Session) {
        let due_at = session.released_at.zip(session.alarm).map(|(at, alarm)| at.saturating_add(alarm));
        self.set_due(name, session, due_at);
    }
}

/// The approximate memory of a change that waits for the log.
fn change_size(Change { put, remove, ack, .. }: &Change) -> usize {
    let values: usize = put.iter().map(|(key, value)| value_size(key, value)).sum();
    CHANGE_OVERHEAD + values + remove.iter().map(|key| key.len()).sum::<usize>() + size_of_val(ack.as_slice())
}

impl SessionStore {
    pub(super) fn most_expensive(&self) -> Option<Expense<'_>> {
        self.filters.most_expensive(|FilterKey { session, .. }| format!("a subscription of the session '{session}'"))
    }

    pub(super) fn add_session_status(&self, status: &mut StatusExt, journal: &Journal, cx: &Context) {
        status.sessions = journal.ledger().sessions.sessions.len() as u64;
        status.sessions_waiting = self.queues.total() as u64;
        status.problems.extend(self.losses.problems(cx.now));
    }

    /// The time until the next session is due.
    pub(crate) fn next_alarm(&self, journal: &Journal, cx: &Context) -> Option<Duration> {
        self.alarms.first().map(|(at, _)| at.saturating_sub(journal.session_clock(cx)))
    }

    /// Returns up to `most` sessions that are due, and schedules their next report.
    pub(crate) fn take_due_sessions(&mut self, most: usize, journal: &mut Journal, cx: &Context) -> Vec<Arc<str>> {
        let now = journal.session_clock(cx);
        let due = self.alarms.iter().take_while(|(at, _)| *at <= now).take(most);
        let names: Vec<Arc<str>> = due.map(|(_, name)| name.clone()).collect();
        for name in &names {
            self.postpone_alarm(name, ALARM_INTERVAL, journal, cx);
        }
        names
    }

    /// Keeps a session from being reported as due for some time.
    pub(crate) fn postpone_alarm(&mut self, name: &Arc<str>, delay: Duration, journal: &mut Journal, cx: &Context) {
        let earliest = journal.session_clock(cx) + delay;
        if let Some(session) = journal.sessions_mut().sessions.get_mut(name) {
            let due_at = session.due_at.map(|at| at.max(earliest));
            self.set_due(name, session, due_at);
        }
    }

    /// Refuses an edit that exceeds a limit of the sessions.
    pub(super) fn check_limits(&self, name: &str, edit: &Edit, journal: &Journal, cx: &Context) -> Result<(), Refusal> {
        let limit = |what: &str, limit: u64| Err(Refusal::Limit { what: what.into(), limit });
        let (session, Change { put, remove, .. }) = (journal.session(name), &edit.change);
        if session.is_none() && journal.ledger().sessions.sessions.len() >= MAX_SESSIONS {
            return limit("sessions of this broker", MAX_SESSIONS as u64);
        }
        if put.iter().flat_map(|(_, it)| &it.filter).flat_map(|it| it.conjunctions()).any(has_reserved_constraint) {
            return Err(Refusal::Reserved);
        }
        // A holder can always leave, which takes only one entry for each that its opening took.
        let adds_entries = session.is_none() || edit.change != Change::default();
        if adds_entries && self.unstored_bytes > MAX_UNSTORED_BYTES {
            return limit("bytes of changes of sessions that wait for the disk", MAX_UNSTORED_BYTES as u64);
        }
        let removed = remove.iter().map(|key| (key, None));
        let result: BTreeMap<_, Option<&SessionValue>> =
            removed.chain(put.iter().map(|(key, value)| (key, Some(value)))).collect();
        let (old_bytes, old_subscriptions) = session.map_or((0, 0), |it| (it.bytes, it.subscriptions));
        let (mut bytes, mut subscriptions) = (old_bytes, old_subscriptions);
        for (key, new) in result {
            if let Some(old) = session.and_then(|session| session.get(key)) {
                bytes -= value_size(key, &old.value);
                subscriptions -= u64::from(old.value.filter.is_some());
            }
            bytes += new.map_or(0, |new| value_size(key, new));
            subscriptions += u64::from(new.is_some_and(|new| new.filter.is_some()));
        }
        if bytes > MAX_SESSION_BYTES {
            return limit("bytes of a session's state", MAX_SESSION_BYTES as u64);
        }
        // Only stored tables can take a part of the sessions' share.
        let max_bytes = match journal.ledger().states.bytes() {
            0 => MAX_TOTAL_SESSION_BYTES,
            _ => MAX_TOTAL_SESSION_BYTES.min(self.bytes + checkpoint_room(self.bytes, journal, cx)),
        };
        if bytes > old_bytes && self.bytes + (bytes - old_bytes) > max_bytes {
            return limit("bytes of the state of all sessions of this broker", max_bytes as u64);
        }
        if let Some(most) = edit.max_subscriptions.filter(|most| subscriptions > old_subscriptions.max(*most)) {
            return limit("subscriptions of a session", most);
        }
        Ok(())
    }

    /// Applies a change that the caller appends next. Returns whether it has changed any filter.
    pub(super) fn apply_edit(&mut self, record: &SessionRecord, journal: &mut Journal, net: &mut Network) -> bool {
        let changes = self.filter_changes;
        if let SessionRecord::Changed { change, .. } = record
            && journal.is_logging()
        {
            self.unstored_bytes += change_size(change);
        }
        self.apply_session(record, net.cx.now, journal, net);
        changes != self.filter_changes
    }

    /// Applies an entry, apart from its event. `now` is 0 during recovery.
    pub(super) fn apply_session(
        &mut self,
        record: &SessionRecord,
        now: Time,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        match record {
            SessionRecord::Changed { name, step: Step::Delete, .. } => self.remove_session(name, journal, net),
            SessionRecord::Changed { name, step, change } => self.apply_change(name, step, change, now, journal, net),
            SessionRecord::Dropped { name, after, upto } => _ = self.apply_drop(name.as_ref(), *after, *upto, journal),
            SessionRecord::Orphaned { at } => {
                let held = journal.ledger().sessions.sessions.iter().filter(|(_, it)| it.released_at.is_none());
                for (name, sent) in held.map(|(name, it)| (name.clone(), it.last_sequence)).collect::<Vec<_>>() {
                    self.apply_change(&name, &Step::Release { at: *at, sent }, &Change::default(), now, journal, net);
                }
            }
            SessionRecord::Located { name, home, place } => journal.sessions_mut().directory.set(name, *home, *place),
            SessionRecord::Peer(peer, Some(role)) => _ = journal.sessions_mut().peers.insert(*peer, *role),
            SessionRecord::Peer(peer, None) => _ = journal.sessions_mut().peers.remove(peer),
        }
    }

    fn apply_change(
        &mut self,
        name: &Arc<str>,
        step: &Step,
        change: &Change,
        now: Time,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        // An adopted subscription is older than its entry, and must get the events that are still on their way.
        let now = if matches!(step, Step::Adopt { .. }) { Time(0) } else { now };
        let sessions = &mut journal.sessions_mut().sessions;
        if matches!(step, Step::Claim { .. }) {
            sessions.entry(name.clone()).or_insert_with(|| Box::new(Session::new()));
        }
        let Some(session) = sessions.get_mut(name) else { return };
        self.bytes -= session.bytes;
        let removed = change.remove.iter().map(|key| (key, None));
        for (key, value) in removed.chain(change.put.iter().map(|(key, value)| (key, Some(value)))) {
            let (old, new) = (session.set(key, value, now), value.and_then(|it| it.filter.as_ref()));
            if old.and_then(|it| it.filter).as_ref() != new {
                self.set_filter(name, key, new, net);
            }
        }
        self.bytes += session.bytes;
        for at in change.ack.iter().filter_map(|sequence| session.acknowledge(*sequence)) {
            self.queues.release(at);
        }
        let timing = (session.alarm, session.released_at);
        session.standing.is_persistent = change.is_persistent.unwrap_or(session.standing.is_persistent);
        session.alarm = change.alarm.unwrap_or(session.alarm);
        session.max_queued = change.max_queued.unwrap_or(session.max_queued);
        match step {
            Step::Claim { stamp } => (session.standing.stamp, session.released_at) = (*stamp, None),
            Step::Release { at, sent } => (session.released_at, session.sent) = (Some(*at), session.sent.max(*sent)),
            // Limits do not apply here, because these events have been accepted for the subscriber already.
            Step::Adopt { events, .. } => {
                for at in events {
                    self.queues.push(name, session, *at);
                }
                // An imported session loses to any claim. Of two, the one with the shorter queue is transferred.
                if session.standing.stamp == 0 {
                    session.standing.stamp = 1 + session.backlog();
                }
            }
            Step::Update | Step::Delete => {}
        }
        if timing != (session.alarm, session.released_at) {
            self.set_alarm(name, session);
        }
        if session.released_at.is_some() && !session.is_kept() {
            self.remove_session(name, journal, net);
        }
    }

    fn remove_session(&mut self, name: &Arc<str>, journal: &mut Journal, net: &mut Network) {
        let Some(mut session) = journal.sessions_mut().sessions.remove(name) else { return };
        self.bytes -= session.bytes;
        self.set_due(name, &mut session, None);
        self.stop_delivering(name);
        self.forget_merges(name);
        for (_, at) in &session.queue {
            self.queues.release(*at);
        }
        for it in session.values.iter().filter(|it| it.value.filter.is_some()) {
            self.set_filter(name, &it.key, None, net);
        }
    }

    /// Builds the index for the sessions of a checkpoint.
    pub(super) fn index_sessions(&mut self, journal: &mut Journal, net: &mut Network) {
        journal.sessions_mut().directory.index_homes();
        for (name, session) in &mut journal.sessions_mut().sessions {
            self.bytes += session.bytes;
            self.set_alarm(name, session);
            for (_, at) in &session.queue {
                self.queues.retain(*at);
            }
            for it in session.values.iter().filter(|it| it.value.filter.is_some()) {
                self.set_filter(name, &it.key, it.value.filter.as_ref(), net);
            }
        }
    }

    /// Releases the sessions that had a holder when the broker stopped, which was `downtime` ago.
    pub(super) fn orphan_sessions(&mut self, downtime: Duration, journal: &mut Journal, net: &mut Network) {
        let mut absence = downtime;
        if has_lenient_sessions(&net.cx) {
            self.excuse_absence(std::mem::take(&mut absence), journal, net);
        }
        if journal.ledger().sessions.sessions.values().any(|session| session.released_at.is_none()) {
            let record = SessionRecord::Orphaned { at: journal.session_clock(&net.cx).saturating_sub(absence) };
            self.apply_session(&record, Time(0), journal, net);
            journal.append_session(record, &mut net.cx);
        }
    }

    /// Deducts the broker's downtime from the time for which sessions have had no holder.
    fn excuse_absence(&mut self, downtime: Duration, journal: &mut Journal, net: &mut Network) {
        let sessions = journal.ledger().sessions.sessions.iter();
        let timed = sessions.filter(|(_, it)| it.alarm.is_some() && downtime >= MIN_EXCUSED_DOWNTIME);
        let records = timed.filter_map(|(name, it)| {
            let step = Step::Release { at: it.released_at?.saturating_add(downtime), sent: it.sent };
            Some(SessionRecord::Changed { name: name.clone(), step, change: Change::default() })
        });
        for record in records.collect::<Vec<_>>() {
            self.apply_session(&record, Time(0), journal, net);
            journal.append_session(record, &mut net.cx);
        }
    }
}
