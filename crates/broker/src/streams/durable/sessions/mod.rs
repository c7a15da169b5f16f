//! The sessions whose home is this broker: their values, subscriptions, queues and alarms.
//!
//! Each change is one entry of the log, together with the event that it publishes, so a crash cannot leave half of it.
//! [`Storage::apply_session`] applies an entry both when it is appended and when it is recovered. Without a working
//! log the same state lives in memory only.
//!
//! The layer above decides who may change a session, and carries the deliveries to the holders.

mod adopt;
mod directory;
mod merge;
mod queue;
mod status;
mod table;

pub(super) use adopt::AdoptionScan;
pub(super) use queue::Body;
pub(crate) use table::{Session, SessionRecord, SessionTable, Step};

use super::homes::{SESSIONS_NAME, announce_home};
use super::{LogRecord, OnCommit, Storage};
use crate::common::FilterIndex;
use crate::context::Context;
use crate::envelope::session::{Change, Edit, SessionValue, Snapshot, Standing};
use crate::envelope::{has_reserved_constraint, max_event_bytes};
use crate::interest::Network;
use crate::recipients::Recipients;
use crate::streams::Streams;
use crate::{Position, Refusal, SessionInfo, SessionPage, StatusExt, Time};
use adopt::Adoptions;
use bytes::Bytes;
use enroute_filter::{Event, Filter};
use queue::Queues;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;
use table::value_size;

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
/// A leaf broker with more subscriptions of sessions asks for all durable events instead of joining their filters.
const MAX_JOINED_FILTERS: usize = 1_024;
/// A session that stays due is reported again after this time.
const ALARM_INTERVAL: Duration = Duration::from_secs(10);
/// A page of a listing ends with this many sessions or bytes, and omits values above the last size.
const MAX_PAGE_SESSIONS: usize = 1_000;
const MAX_PAGE_BYTES: usize = 512 << 10;
const MAX_LISTED_VALUE_BYTES: usize = 1 << 10;

/// The state that is derived from the [`SessionTable`], or that ends with the incarnation.
#[derive(Debug, Default)]
pub(super) struct SessionIndex {
    /// The subscriptions, by session and key.
    filters: FilterIndex<(Arc<str>, Arc<str>)>,
    filter_count: usize,
    /// The number of changes of `filters`.
    filter_changes: u64,
    /// The size of the values of all sessions.
    bytes: usize,
    /// The size of the changes since the log last stored anything.
    unstored_bytes: usize,
    alarms: BTreeSet<(Duration, Arc<str>)>,
    queues: Queues,
    adoptions: Adoptions,
    /// Whether a session has published in this incarnation.
    has_published: bool,
}

impl SessionIndex {
    pub(super) fn has_filters(&self) -> bool {
        self.filter_count > 0
    }

    /// Replaces the filter of a key in the matcher and in the network.
    fn set_filter(&mut self, name: &Arc<str>, key: &Arc<str>, filter: Option<&Arc<Filter>>, net: &mut Network) {
        let key = (name.clone(), key.clone());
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

/// Reading sessions.
impl Storage {
    /// The broker's running time plus its downtime, which measures how long a session has had no holder.
    pub(crate) fn session_clock(&self, cx: &Context) -> Duration {
        cx.uptime().since(Time(0)) + self.ledger.downtime
    }

    pub(crate) fn session(&self, name: &str) -> Option<&Session> {
        self.ledger.sessions.sessions.get(name).map(|session| &**session)
    }

    /// Whether the log has anything about sessions.
    pub(crate) fn has_session_state(&self) -> bool {
        !self.ledger.sessions.is_empty()
    }

    pub(crate) fn session_standings(&self) -> Vec<(Arc<str>, Standing)> {
        self.ledger.sessions.sessions.iter().map(|(name, session)| (name.clone(), session.standing)).collect()
    }

    fn idle_time(&self, session: &Session, cx: &Context) -> Duration {
        session.released_at.map_or(Duration::ZERO, |at| self.session_clock(cx).saturating_sub(at))
    }

    pub(crate) fn session_snapshot(&self, name: &str, cx: &Context) -> Snapshot {
        let Some(session) = self.session(name) else { return Snapshot::default() };
        Snapshot {
            is_present: true,
            values: session.visible_values().map(|it| (it.key.clone(), it.value.bytes.clone())).collect(),
            idle: self.idle_time(session, cx),
            backlog: session.backlog(),
            lost: session.lost,
        }
    }

    /// The sessions after a name, without their holders.
    pub(crate) fn session_page(&self, after: Option<&str>, cx: &Context) -> SessionPage {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let (mut page, mut bytes) = (SessionPage::default(), 0);
        for (name, session) in self.ledger.sessions.sessions.range::<str, _>((start, Bound::Unbounded)) {
            let is_full = page.sessions.len() == MAX_PAGE_SESSIONS || bytes + session.bytes > MAX_PAGE_BYTES;
            if let Some(last) = page.sessions.last().filter(|_| is_full) {
                page.next = Some(last.name.clone());
                break;
            }
            bytes += session.bytes;
            let shown = |bytes: &Bytes| if bytes.len() > MAX_LISTED_VALUE_BYTES { Bytes::new() } else { bytes.clone() };
            let mut info = SessionInfo::default();
            (info.name, info.is_persistent) = (name.clone(), session.standing.is_persistent);
            (info.idle, info.backlog, info.lost) = (self.idle_time(session, cx), session.backlog(), session.lost);
            info.entries = session.visible_values().map(|it| (it.key.clone(), shown(&it.value.bytes))).collect();
            page.sessions.push(info);
        }
        page
    }

    pub(super) fn add_session_status(&self, status: &mut StatusExt, cx: &Context) {
        status.sessions = self.ledger.sessions.sessions.len() as u64;
        status.sessions_waiting = self.sessions.queues.total() as u64;
        status.problems.extend(self.sessions.queues.problem(cx));
    }

    /// The filters of all sessions, or `None` if they are too many to join.
    pub(super) fn session_filters(&self) -> Option<Vec<&Arc<Filter>>> {
        let sessions = self.ledger.sessions.sessions.values().filter(|session| session.subscriptions > 0);
        let filters = sessions.flat_map(|session| &session.values).filter_map(|it| it.value.filter.as_ref());
        (self.sessions.filter_count <= MAX_JOINED_FILTERS).then(|| filters.collect())
    }

    /// The time until the next session is due.
    pub(crate) fn next_alarm(&self, cx: &Context) -> Option<Duration> {
        self.sessions.alarms.first().map(|(at, _)| at.saturating_sub(self.session_clock(cx)))
    }

    /// Returns up to `most` sessions that are due, and schedules their next report.
    pub(crate) fn take_due_sessions(&mut self, most: usize, cx: &Context) -> Vec<Arc<str>> {
        let now = self.session_clock(cx);
        let due = self.sessions.alarms.iter().take_while(|(at, _)| *at <= now).take(most);
        let names: Vec<Arc<str>> = due.map(|(_, name)| name.clone()).collect();
        for name in &names {
            self.postpone_alarm(name, ALARM_INTERVAL, cx);
        }
        names
    }

    /// Keeps a session from being reported as due for some time.
    pub(crate) fn postpone_alarm(&mut self, name: &Arc<str>, delay: Duration, cx: &Context) {
        let earliest = self.session_clock(cx) + delay;
        if let Some(session) = self.ledger.sessions.sessions.get_mut(name) {
            let due_at = session.due_at.map(|at| at.max(earliest));
            self.sessions.set_due(name, session, due_at);
        }
    }

    /// The position that has to be stored before everything that has happened so far survives a crash.
    pub(crate) fn last_appended(&self) -> Position {
        self.appended()
    }

    /// The refusal for requests that wait for the log, if it has failed.
    pub(crate) fn log_failure(&self) -> Option<Refusal> {
        self.check_log().err().filter(|_| self.has_log)
    }
}

/// Changing sessions.
impl Storage {
    /// Refuses an edit that exceeds a limit, or that the log cannot store.
    pub(crate) fn check_edit(&mut self, name: &str, edit: &Edit, cx: &mut Context) -> Result<(), Refusal> {
        let limit = |what: &str, limit: u64| Err(Refusal::Limit { what: what.into(), limit });
        let (session, Change { put, remove, .. }) = (self.session(name), &edit.change);
        if session.is_none() && self.ledger.sessions.sessions.len() >= MAX_SESSIONS {
            return limit("sessions of this broker", MAX_SESSIONS as u64);
        }
        if put.iter().flat_map(|(_, it)| &it.filter).flat_map(|it| it.conjunctions()).any(has_reserved_constraint) {
            return Err(Refusal::Reserved);
        }
        // A holder can always leave, which takes only one entry for each that its opening took.
        let adds_entries = session.is_none() || edit.change != Change::default();
        if adds_entries && self.sessions.unstored_bytes > MAX_UNSTORED_BYTES {
            return limit("bytes of changes of sessions that wait for the disk", MAX_UNSTORED_BYTES as u64);
        }
        let removed = remove.iter().map(|key| (key, None));
        let result: BTreeMap<_, Option<&SessionValue>> =
            removed.chain(put.iter().map(|(key, value)| (key, Some(value)))).collect();
        let before = session.map_or((0, 0), |it| (it.bytes, it.subscriptions));
        let (mut bytes, mut subscriptions) = before;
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
        if bytes > before.0 && self.sessions.bytes + (bytes - before.0) > MAX_TOTAL_SESSION_BYTES {
            return limit("bytes of the state of all sessions of this broker", MAX_TOTAL_SESSION_BYTES as u64);
        }
        if let Some(most) = edit.max_subscriptions.filter(|most| subscriptions > before.1.max(*most)) {
            return limit("subscriptions of a session", most);
        }
        if let Some(event) = &edit.publish {
            if event.as_bytes().len() > max_event_bytes() {
                return limit("bytes of a durable event", max_event_bytes() as u64);
            }
            if self.has_log {
                self.check_storage(event.as_bytes().len(), cx)?;
                self.check_retention(event.as_bytes().len(), cx)?;
            }
            self.check_retained(event, cx)?;
        }
        Ok(())
    }

    /// Appends an entry that has been applied.
    fn append_session(&mut self, record: SessionRecord, cx: &mut Context) {
        if self.is_logging() {
            self.append(&LogRecord::Session(record), None, OnCommit::Nothing, cx);
        }
    }

    /// Applies an entry, apart from its event. `now` is 0 during recovery.
    pub(super) fn apply_session(&mut self, record: &SessionRecord, now: Time, net: &mut Network) {
        match record {
            SessionRecord::Changed { name, step: Step::Delete, .. } => self.remove_session(name, net),
            SessionRecord::Changed { name, step, change } => self.apply_change(name, step, change, now, net),
            SessionRecord::Dropped { name, after, upto } => _ = self.apply_drop(name.as_ref(), *after, *upto),
            SessionRecord::Orphaned { at } => {
                let held = self.ledger.sessions.sessions.iter().filter(|(_, it)| it.released_at.is_none());
                for (name, sent) in held.map(|(name, it)| (name.clone(), it.last_sequence)).collect::<Vec<_>>() {
                    self.apply_change(&name, &Step::Release { at: *at, sent }, &Change::default(), now, net);
                }
            }
            SessionRecord::Located { name, home, place } => self.ledger.sessions.directory.set(name, *home, *place),
            SessionRecord::Peer(peer, Some(role)) => _ = self.ledger.sessions.peers.insert(*peer, *role),
            SessionRecord::Peer(peer, None) => _ = self.ledger.sessions.peers.remove(peer),
        }
    }

    fn apply_change(&mut self, name: &Arc<str>, step: &Step, change: &Change, now: Time, net: &mut Network) {
        if let Step::Adopt { subscriptions, .. } = step {
            for subscription in subscriptions {
                self.remove_durable(subscription, net);
                self.ledger.subscriptions.remove(subscription);
            }
        }
        // An adopted subscription is older than its entry, and must get the events that are still on their way.
        let now = if matches!(step, Step::Adopt { .. }) { Time(0) } else { now };
        let (sessions, index) = (&mut self.ledger.sessions.sessions, &mut self.sessions);
        if matches!(step, Step::Claim { .. }) {
            sessions.entry(name.clone()).or_insert_with(|| Box::new(Session::new()));
        }
        let Some(session) = sessions.get_mut(name) else { return };
        index.bytes -= session.bytes;
        let removed = change.remove.iter().map(|key| (key, None));
        for (key, value) in removed.chain(change.put.iter().map(|(key, value)| (key, Some(value)))) {
            let (old, new) = (session.set(key, value, now), value.and_then(|it| it.filter.as_ref()));
            if old.and_then(|it| it.filter).as_ref() != new {
                index.set_filter(name, key, new, net);
            }
        }
        index.bytes += session.bytes;
        for at in change.ack.iter().filter_map(|sequence| session.acknowledge(*sequence)) {
            index.queues.release(at);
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
                    index.queues.push(name, session, *at);
                }
                // An imported session loses to any claim. Of two, the one with the shorter queue is transferred.
                if session.standing.stamp == 0 {
                    session.standing.stamp = 1 + session.backlog();
                }
            }
            Step::Update | Step::Delete => {}
        }
        if timing != (session.alarm, session.released_at) {
            index.set_alarm(name, session);
        }
        if session.released_at.is_some() && !session.is_kept() {
            self.remove_session(name, net);
        }
    }

    fn remove_session(&mut self, name: &Arc<str>, net: &mut Network) {
        let Some(mut session) = self.ledger.sessions.sessions.remove(name) else { return };
        self.sessions.bytes -= session.bytes;
        self.sessions.set_due(name, &mut session, None);
        self.stop_delivering(name);
        self.drop_inventory(name);
        for (_, at) in &session.queue {
            self.sessions.queues.release(*at);
        }
        for it in session.values.iter().filter(|it| it.value.filter.is_some()) {
            self.sessions.set_filter(name, &it.key, None, net);
        }
    }

    /// Builds the index for the sessions of a checkpoint.
    pub(super) fn index_sessions(&mut self, net: &mut Network) {
        self.ledger.sessions.directory.index_homes();
        for (name, session) in &mut self.ledger.sessions.sessions {
            self.sessions.bytes += session.bytes;
            self.sessions.set_alarm(name, session);
            for (_, at) in &session.queue {
                self.sessions.queues.retain(*at);
            }
            for it in session.values.iter().filter(|it| it.value.filter.is_some()) {
                self.sessions.set_filter(name, &it.key, it.value.filter.as_ref(), net);
            }
        }
    }

    /// Releases the sessions that had a holder when the broker stopped, which was `downtime` ago.
    pub(super) fn orphan_sessions(&mut self, downtime: Duration, net: &mut Network) {
        if self.ledger.sessions.sessions.values().any(|session| session.released_at.is_none()) {
            let record = SessionRecord::Orphaned { at: self.session_clock(&net.cx).saturating_sub(downtime) };
            self.apply_session(&record, Time(0), net);
            self.append_session(record, &mut net.cx);
        }
    }
}

impl Streams {
    /// Changes a session and publishes an event, atomically. The caller has [checked](Storage::check_edit) both.
    pub(crate) fn change_session(
        &mut self,
        name: &Arc<str>,
        step: Step,
        change: Change,
        event: Option<Event>,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let (changes, had_filters) = (self.storage.sessions.filter_changes, self.storage.sessions.has_filters());
        if self.storage.is_logging() {
            self.storage.sessions.unstored_bytes += change_size(&change);
        }
        let record = SessionRecord::Changed { name: name.clone(), step, change };
        self.storage.apply_session(&record, net.cx.now, net);
        let has_new_filters = changes != self.storage.sessions.filter_changes;
        if has_new_filters {
            // Otherwise a crash would bring the new filters events that are older than they are.
            self.store_cursors(&mut net.cx);
        }
        match event {
            Some(event) => self.publish_for_session(record, event.unshared(), local, net),
            None => self.storage.append_session(record, &mut net.cx),
        }
        if has_new_filters {
            self.update_feed(net);
        }
        if had_filters != self.storage.sessions.has_filters() {
            announce_home(SESSIONS_NAME, !had_filters, net);
        }
    }

    fn publish_for_session(&mut self, record: SessionRecord, event: Event, local: &mut Recipients, net: &mut Network) {
        if !std::mem::replace(&mut self.storage.sessions.has_published, true) {
            net.interest.widen_scope_to_anything(&mut net.router, &mut net.cx);
        }
        net.cx.counters.published += 1;
        if self.storage.is_logging() {
            let names = self.storage.add_to_backlog(&event, &net.cx);
            let action = OnCommit::DeadLetter(event.clone(), names);
            self.storage.append(&LogRecord::Session(record), Some(&event), action, &mut net.cx);
        } else {
            self.storage.retain_local(&event, &mut net.cx);
            let id = net.cx.next_event_id();
            self.deliver(id, &event, None, local, net);
            self.publish_in_stream(crate::envelope::Stream::Reliable, id, &event, net);
            local.groups.assign(id, &event, &mut local.requests, net);
        }
    }
}
