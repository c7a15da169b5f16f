//! Durable subscriptions, producers, stored sessions and retained messages: the users of the [journal](super::journal).
//!
//! Their stored state is in the journal's ledger. [`Durables`] has the state that ends with the incarnation, such as
//! consumers, indexes and scans, and decides which entries are appended.

mod admin;
mod backfill;
mod catch_up;
mod compat;
mod consumer;
mod counting;
mod delivery;
mod feed;
mod gaps;
mod handover;
mod homes;
mod inspect;
mod intake;
mod invariants;
mod lookup;
mod losses;
mod memory;
mod producers;
mod publish;
mod read_ahead;
mod redelivery;
mod retained;
mod retention;
mod scan;
mod sessions;
mod sets;
mod state;
mod status;
mod subscriptions;
#[cfg(test)]
mod tests;

pub(crate) use homes::{SESSIONS_NAME, announce_home};
pub(crate) use intake::Arrival;
pub(crate) use memory::check_memory;
pub(crate) use retained::Urgency;

use super::gaps::{Audience, Cause, report};
use super::journal::{BackfillRange, Deferral, Journal, LogRecord, OnCommit, read_entry, report_unreadable_entry};
use super::leaf::LeafStreams;
use super::pacing::Pacer;
use super::readers::Readers;
use super::replay::{Namespace, Replays};
use super::sources::Sources;
use crate::common::{FilterIndex, PeerFilter};
use crate::context::Context;
use crate::interest::{Network, Requester};
use crate::subscribers::ANY_TIME;
use crate::{BrokerId, ClientId, Fetched, Gap, LogEntry, Position, ReadFilter, Time};
use backfill::Backfill;
use catch_up::CatchUp;
use compat::Adoptions;
use consumer::ConsumerSet;
use counting::Counting;
use enroute_filter::{Event, Filter};
use lookup::Lookups;
use producers::Producers;
use publish::acknowledge_duplicate;
use redelivery::{DISK_RETRY_DELAY, ScheduledTask};
use retained::RetainedStore;
use retention::Retention;
use scan::{Scan, Task};
use sessions::SessionStore;
use sets::{LastEvent, SetIndex};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(crate) struct Durables {
    /// The pending reads, by number.
    reads: BTreeMap<u64, ReadPurpose>,
    /// The scans that wait for [`OnCommit::Scan`], oldest first.
    waiting_scans: VecDeque<Scan>,
    /// The creation times of the subscriptions that this incarnation has created.
    created: BTreeMap<Arc<str>, Time>,
    /// The [histories](handover) of the subscriptions that this incarnation has moved into the past.
    histories: BTreeMap<Arc<str>, BackfillRange>,
    /// For a subscription whose filter has changed: the time, and the filter that the feed has served before.
    replaced_filters: BTreeMap<Arc<str>, (Time, Arc<Filter>)>,
    /// The filters of the subscriptions that are not sets.
    subscriptions: FilterIndex<Arc<str>>,
    /// The last event that any backfill has stored of each source.
    backfilled_upto: BTreeMap<BrokerId, Position>,
    /// A position in the new run of each restored source that a backfill has found first. A leaf gets no prompts.
    restored_runs: BTreeMap<BrokerId, Position>,
    sets: SetIndex,
    /// The consumers of each durable subscription.
    consumers: BTreeMap<Arc<str>, ConsumerSet>,
    catch_up: CatchUp,
    /// The scheduled tasks, each with its time and subscription.
    due: BTreeSet<(Time, Arc<str>, ScheduledTask)>,
    /// Whether this incarnation has published a dead letter.
    has_dead_letters: bool,
    /// The events of each origin that were dropped for lack of room, and whose gap is not stored yet.
    dropped: BTreeMap<BrokerId, Gap>,
    pub(crate) lookups: Lookups,
    counting: Counting,
    retention: Retention,
    /// The backfills that run, by the namespaces of their replays.
    backfills: BTreeMap<Namespace, Backfill>,
    started_backfills: u64,
    /// The subscriptions whose backfills a restart has interrupted, until they resume.
    interrupted_backfills: Vec<Arc<str>>,
    pub(crate) sessions: SessionStore,
    adoptions: Adoptions,
    pub(crate) retained: RetainedStore,
    producers: Producers,
    /// The clients that use the log.
    clients: BTreeMap<ClientId, ClientState>,
}

/// The lower owners, for the methods that need most of them. A change of a subscription, for example, stores the
/// cursors, restarts the feed and begins a replay.
pub(crate) struct Lower<'a> {
    pub(crate) journal: &'a mut Journal,
    pub(crate) pacer: &'a mut Pacer,
    pub(crate) sources: &'a mut Sources,
    pub(crate) readers: &'a mut Readers,
    pub(crate) replays: &'a mut Replays,
    pub(crate) leaf_streams: &'a mut LeafStreams,
}

impl Lower<'_> {
    /// Whether a backlog of durable events is known to be on its way.
    fn is_catching_up(&self, net: &Network) -> bool {
        self.leaf_streams.is_catching_up(self.readers, self.sources, self.pacer, net)
            || self.replays.archive.is_catching_up(net)
    }
}

/// A client's use of the log.
#[derive(Debug, Default)]
struct ClientState {
    /// If it is a stored table: its subscription, and the parts of its next block.
    state: Option<(Arc<str>, Vec<u8>)>,
    /// The durable subscriptions that it consumes, or consumed until another client took over.
    consumes: BTreeSet<Arc<str>>,
}

/// The purpose of a read from the log.
#[derive(Debug)]
enum ReadPurpose {
    /// The entries after a position, for the subscriptions that are behind.
    Backlogs(Position),
    /// An open event of a subscription that is no longer in memory.
    OpenEvent(Arc<str>, Position),
    Scan(Box<Scan>),
}

impl Durables {
    /// Restores the state from the journal's checkpoint and the entries after it.
    pub(super) fn recover(
        &mut self,
        entries: Vec<LogEntry>,
        downtime: Duration,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        self.register_recovered(journal, net);
        self.sessions.index_sessions(journal, net);
        let mut last_event = LastEvent::default();
        for entry in entries {
            match read_entry(&entry.bytes) {
                Some((record, event)) => {
                    last_event.note(entry.at, Time(0) + entry.ran, &record, event.as_ref(), &net.cx);
                    self.recover_entry(entry.at, Time(0) + entry.ran, &record, event.as_ref(), journal, net)
                }
                None => {
                    report_unreadable_entry(entry.at, &mut net.cx);
                    self.on_storage_failed("the log has an entry of a newer version".to_owned(), journal, &mut net.cx);
                }
            }
        }
        journal.add_downtime(downtime);
        self.recover_sets(last_event, journal, net);
        for (source, at) in journal.ledger().subscriptions.values().flat_map(|it| &it.details.backfilled) {
            self.note_backfilled(*source, *at);
        }
        self.sessions.orphan_sessions(downtime, journal, net);
    }

    fn recover_entry(
        &mut self,
        at: Position,
        stored: Time,
        record: &LogRecord,
        event: Option<&Event>,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        if let LogRecord::Session(record) = record {
            self.remove_adopted_by(record, journal, net);
            self.sessions.apply_session(record, Time(0), journal, net);
        }
        if let Some(event) = event {
            self.sessions.recover_queued(at, record, event, journal);
        }
        match (record, event) {
            (LogRecord::Published { .. } | LogRecord::PublishedOnce(_) | LogRecord::Session(_), Some(event)) => {
                let names = self.subscriptions.matches(event);
                journal.count_recovered(&names, at, stored);
            }
            (LogRecord::Backfilled { name, .. } | LogRecord::Redelivered { name, .. }, Some(_)) => {
                journal.count_recovered(std::slice::from_ref(name), at, stored);
            }
            (LogRecord::Received { excluded, .. } | LogRecord::ReceivedLate { excluded, .. }, Some(event)) => {
                let mut names = self.subscriptions.matches(event);
                names.retain(|name| !excluded.contains(name));
                journal.count_recovered(&names, at, stored);
            }
            _ if let Some(message) = record.as_queued() => {
                journal.count_recovered(std::slice::from_ref(&message.set), at, stored);
            }
            (LogRecord::Defined { name, .. }, _) if journal.ledger().is_set(name) => {}
            (LogRecord::Subscribed { name, filter } | LogRecord::Defined { name, filter, .. }, _) => {
                self.register_durable(name, &Arc::new(filter.clone()), net)
            }
            (LogRecord::Deleted { name }, _) => self.remove_durable(name, net),
            _ => {}
        }
        journal.note_expiry(stored, event, &net.cx);
        journal.apply_recovered(at, record, event);
    }

    /// Marks the log as failed, and refuses all requests that wait for it.
    pub(crate) fn on_storage_failed(&mut self, reason: String, journal: &mut Journal, cx: &mut Context) {
        let unstored = journal.fail(&reason);
        self.sessions.wake_unstored_sessions();
        for action in unstored.chain(self.counting.take_replies()) {
            self.abandon(action, journal, cx);
        }
    }

    /// Ends an action whose entry will never be stored, because the log has failed.
    fn abandon(&mut self, action: OnCommit, journal: &mut Journal, cx: &mut Context) {
        match action {
            OnCommit::Confirm(client, ..) if !self.clients.contains_key(&client) => {}
            OnCommit::Gap(gap) => {
                report(gap, Cause::Stored, Audience::of(self.consumers.values().flat_map(ConsumerSet::clients)), cx)
            }
            OnCommit::Deliver(id, ..) => self.note_dropped(id, journal, cx),
            OnCommit::Scan => {
                if let Some(scan) = self.waiting_scans.pop_front()
                    && let Err(refusal) = journal.check_log()
                {
                    scan.refuse(refusal, cx);
                }
            }
            other => journal.refuse_action(&other, cx),
        }
    }

    /// The names of the durable subscriptions that match an event.
    pub(crate) fn matching_durable_names(&mut self, event: &Event) -> Vec<String> {
        let mut names = self.subscriptions.matches(event);
        names.extend(self.sets.matches(event, ANY_TIME).into_iter().map(|hit| hit.set));
        names.iter().map(ToString::to_string).collect()
    }

    /// Whether a durable subscription or a stored session wants any events.
    pub(super) fn has_durable_subscriptions(&self) -> bool {
        !self.subscriptions.is_empty() || !self.sets.is_empty() || self.sessions.has_filters()
    }

    /// Runs an action when all appended entries are stored. That may be immediately, unless the broker needs a fence.
    pub(super) fn when_stored(&mut self, action: OnCommit, lower: &mut Lower, net: &mut Network) {
        match lower.journal.queue_until_stored(action, &mut net.cx) {
            Deferral::Queued => {}
            Deferral::Ready(action) => self.run_on_commit(lower.journal.last_stored(), action, lower, net),
            Deferral::Failed(action) => self.abandon(action, lower.journal, &mut net.cx),
        }
    }

    pub(super) fn run_on_commit(&mut self, at: Position, action: OnCommit, lower: &mut Lower, net: &mut Network) {
        match action {
            OnCommit::Receipt(client, request) => acknowledge_duplicate(client, request, &mut net.cx),
            OnCommit::Deliver(id, age, event, matched, names) => {
                self.deliver_stored(at, (id, age), (&event, &matched), &names, lower.journal, net)
            }
            // The client has disconnected meanwhile, so no reply is needed.
            OnCommit::Confirm(client, ..) if !self.clients.contains_key(&client) => {}
            OnCommit::Confirm(client, request, filter) => {
                net.interest.await_propagation(Requester::Client(client, request), filter, &net.router, &mut net.cx)
            }
            OnCommit::Reply(client, request, reply) => net.cx.reply(client, request, reply),
            OnCommit::ReplyExt(client, request, reply) => net.cx.reply_ext(client, request, reply),
            OnCommit::Scan => {
                if let Some(scan) = self.waiting_scans.pop_front() {
                    self.continue_scan(Box::new(scan), lower, net);
                }
            }
            OnCommit::Gap(gap) => self.deliver_stored_gap(at, gap, &mut net.cx),
            OnCommit::Admit(client, name) => self.admit_consumer(client, &name, lower.journal, net),
            OnCommit::Lookup(asker, number, name) => {
                self.lookups.answer_lookup(asker, number, &name, &self.sessions, lower.journal, net)
            }
            // The dispatcher runs the actions that concern the streams.
            OnCommit::Publish(..)
            | OnCommit::DeadLetter(..)
            | OnCommit::Respond
            | OnCommit::Verdict(..)
            | OnCommit::Milestone(_)
            | OnCommit::Marker
            | OnCommit::Archived(_)
            | OnCommit::Nothing => {}
        }
    }

    /// Handles the result of a read for a session, a subscription or a scan.
    pub(super) fn on_read(&mut self, read: u64, fetched: Fetched, lower: &mut Lower, net: &mut Network) {
        if let Some(read) = self.sessions.take_session_read(read) {
            let found = lower.journal.decode_read(fetched, &mut net.cx);
            if found.entries.is_empty() && found.lost.is_none() {
                // The disk does not return the entries at the moment.
                return self.schedule(
                    net.cx.now + DISK_RETRY_DELAY,
                    &read.session,
                    ScheduledTask::SessionRead,
                    &mut net.cx,
                );
            }
            self.sessions.on_read_for_session(read, found, lower.journal, &mut net.cx);
        } else if let Some(purpose) = self.reads.remove(&read) {
            let found = lower.journal.decode_read(fetched, &mut net.cx);
            match purpose {
                ReadPurpose::Backlogs(after) => self.on_read_for_backlogs(read, after, found, lower.journal, net),
                ReadPurpose::OpenEvent(name, at) => self.on_reread(&name, read, at, &found, lower.journal, net),
                ReadPurpose::Scan(scan) => self.on_read_for_scan(scan, found, lower, net),
            }
        }
    }

    /// The filters of a pending read, if that needs only the events of certain subscriptions.
    pub(super) fn filters_of_read(&self, read: u64, journal: &Journal) -> Option<ReadFilter> {
        let mut needed = ReadFilter { filters: Vec::new(), sets: Vec::new(), is_optional: false };
        let mut add = |name: &Arc<str>, filter: &Arc<PeerFilter>| match journal.ledger().is_set(name) {
            true => needed.sets.push(name.clone()),
            false => needed.filters.push(filter.clone()),
        };
        match self.reads.get(&read)? {
            ReadPurpose::Backlogs(_) => {
                for (name, filter) in self.catch_up.queues.filters_of(read) {
                    add(name, filter);
                }
            }
            ReadPurpose::Scan(scan) if let Task::Count(count) = &scan.task => {
                let (name, subscription) = journal.ledger().subscriptions.get_key_value(count.only_name()?)?;
                add(name, &Arc::new(PeerFilter::exact(&subscription.filter)));
            }
            ReadPurpose::OpenEvent(..) | ReadPurpose::Scan(_) => return None,
        }
        Some(needed)
    }

    pub(super) fn has_sets(&self) -> bool {
        !self.sets.is_empty()
    }

    pub(super) fn on_store_cursors_due(&mut self, readers: &Readers, journal: &mut Journal, cx: &mut Context) {
        if self.has_durable_subscriptions() {
            readers.store_cursors(journal, cx);
        }
    }
}
