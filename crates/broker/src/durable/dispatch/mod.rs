//! Passes the inputs to the owners, and runs the changes that concern several of them.

mod admin;
mod arrivals;
mod calls;
mod definitions;
mod feed;
mod gaps;
mod publish;
mod recovery;
mod retention;
mod scans;
mod sessions;
mod sets;
mod status;
#[cfg(test)]
mod tests;

pub(crate) use arrivals::Arrival;

use super::backfills::Backfills;
use super::consumers::{Consumers, StoredEvent};
use super::counting::Counting;
use super::lookup::Lookups;
use super::lower::Lower;
use super::migrate::Adoptions;
use super::producers::Producers;
use super::retained::RetainedStore;
use super::retention::Retention;
use super::scan::Scans;
use super::schedule::{DISK_RETRY_DELAY, NamedTask, Schedule, Task};
use super::sessions::SessionStore;
use super::sets::FilterSets;
use super::stores::stores;
use super::subscriptions::SubscriptionStore;
use super::tables::Tables;
use crate::common::PeerFilter;
use crate::common::invariants::{Checked, ensure};
use crate::context::Context;
use crate::journal::{Deferral, Journal, OnCommit, ReadResult};
use crate::output::Output;
use crate::overlay::interest::{Network, Requester};
use crate::streams::gaps::{Audience, Cause, report};
use crate::streams::replay::Replays;
use crate::{BrokerId, ClientId, Gap, Position, ReadFilter};
use publish::acknowledge_duplicate;
use scans::ScanTask;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// See the [documentation of the layer](super).
#[derive(Debug, Default)]
pub(crate) struct Durables {
    schedule: Schedule,
    producers: Producers,
    tables: Tables,
    pub(crate) retained: RetainedStore,
    pub(crate) sessions: SessionStore,
    pub(crate) lookups: Lookups,
    sets: FilterSets,
    subscriptions: SubscriptionStore,
    scans: Scans<ScanTask>,
    adoptions: Adoptions,
    consumers: Consumers,
    backfills: Backfills,
    counting: Counting,
    retention: Retention,
    /// The connected clients that have sent a command of administration.
    clients: BTreeSet<ClientId>,
    /// The events of each origin that were dropped for lack of room, and whose gap is not stored yet.
    dropped: BTreeMap<BrokerId, Gap>,
    /// The run of each source whose reliable events are being dropped, and have their gap.
    dropped_runs: BTreeMap<BrokerId, u64>,
}

impl Durables {
    /// Checks the invariants of all owners, lowest first.
    pub(crate) fn check_invariants(&self, journal: &Journal, replays: &Replays) -> Checked {
        self.producers.check_invariants()?;
        self.tables.check_invariants(&self.clients)?;
        self.sessions.check_invariants(journal)?;
        self.lookups.check_invariants(&self.schedule)?;
        self.sets.check_invariants(&self.schedule, journal)?;
        self.subscriptions.check_invariants(journal)?;
        self.scans.check_invariants()?;
        self.adoptions.check_invariants()?;
        self.consumers.check_invariants(&self.schedule, journal)?;
        self.backfills.check_invariants(&self.schedule, journal, replays)?;
        self.counting.check_invariants(&self.schedule)?;
        let has_sweep = self.scans.tasks().any(|task| matches!(task, ScanTask::Sweep(_) | ScanTask::Carry(_)));
        self.retention.check_invariants(has_sweep, &self.consumers)?;
        ensure!(self.dropped.is_empty() || self.schedule.has(&Task::Dropped), "dropped events are not reported");
        Ok(())
    }

    /// Whether a client that has used the log is still connected.
    fn is_connected(&self, client: ClientId) -> bool {
        self.clients.contains(&client) || self.consumers.knows(client)
    }

    /// Detaches the consumers whose connections the driver is ending.
    pub(crate) fn dismiss(&mut self, clients: &[ClientId], journal: &mut Journal, net: &mut Network) {
        self.consumers.dismiss(clients, stores!(self), journal, net);
    }

    /// Releases the subscriptions and the producer id of a client that has disconnected.
    pub(crate) fn on_client_disconnected(&mut self, client: ClientId, journal: &mut Journal, net: &mut Network) {
        self.lookups.cancel_lookups(client);
        self.producers.on_client_disconnected(client);
        self.tables.on_client_disconnected(client);
        self.clients.remove(&client);
        self.consumers.on_client_disconnected(client, stores!(self), journal, net);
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
            OnCommit::Confirm(client, ..) if !self.is_connected(client) => {}
            OnCommit::Gap(gap) => report(gap, Cause::Stored, Audience::of(self.consumers.all_clients()), cx),
            OnCommit::Deliver(id, ..) => self.note_dropped(id, journal, cx),
            OnCommit::Scan => {
                if let Some(scan) = self.scans.take_queued()
                    && let Err(refusal) = journal.check_log()
                {
                    scan.task.refuse(refusal, cx);
                    if let ScanTask::Carry(sweep) = &scan.task {
                        self.retention.end_sweep(sweep);
                        self.consumers.end_pause();
                    }
                }
            }
            other => journal.refuse_action(&other, cx),
        }
    }

    /// Whether a durable subscription or a stored session wants any events.
    pub(crate) fn has_durable_subscriptions(&self) -> bool {
        !self.subscriptions.is_empty() || !self.sets.is_empty() || self.sessions.has_filters()
    }

    pub(crate) fn has_interrupted_backfills(&self, journal: &Journal) -> bool {
        self.backfills.interrupted(journal).next().is_some()
    }

    /// Whether a backfill has yet to bring events that are available now.
    pub(crate) fn is_backfill_behind(&self, lower: &Lower, net: &Network) -> bool {
        self.has_interrupted_backfills(lower.journal) || self.backfills.is_any_incomplete(lower, net)
    }

    /// The events that wait for the durable subscriptions.
    pub(crate) fn count_waiting(&self, journal: &Journal) -> u64 {
        journal.ledger().subscriptions.values().map(|it| it.waiting).sum()
    }

    pub(crate) fn has_sets(&self) -> bool {
        !self.sets.is_empty()
    }

    /// Runs an action when all appended entries are stored. That may be immediately, unless the broker needs a fence.
    pub(crate) fn when_stored(&mut self, action: OnCommit, lower: &mut Lower, net: &mut Network) {
        match lower.journal.queue_until_stored(action, &mut net.cx) {
            Deferral::Queued => {}
            Deferral::Ready(action) => self.run_on_commit(lower.journal.last_stored(), action, lower, net),
            Deferral::Failed(action) => self.abandon(action, lower.journal, &mut net.cx),
        }
    }

    pub(crate) fn run_on_commit(&mut self, at: Position, action: OnCommit, lower: &mut Lower, net: &mut Network) {
        match action {
            OnCommit::Receipt(client, request) => acknowledge_duplicate(client, request, &mut net.cx),
            OnCommit::Deliver(id, age, event, matched, names) => {
                let stored = StoredEvent { at, id, age, event: &event, matched: &matched };
                self.deliver_stored(stored, &names, lower.journal, net)
            }
            // The client has disconnected meanwhile, so no reply is needed.
            OnCommit::Confirm(client, ..) if !self.is_connected(client) => {}
            OnCommit::Confirm(client, request, filter) => {
                net.interest.await_propagation(Requester::Client(client, request), filter, &net.router, &mut net.cx)
            }
            OnCommit::Reply(client, request, reply) => net.cx.reply(client, request, reply),
            OnCommit::Scan => {
                if let Some(scan) = self.scans.take_queued() {
                    self.continue_scan(scan, lower, net);
                }
            }
            OnCommit::Release(upto) => net.cx.out.push(Output::Release { upto }),
            OnCommit::Gap(gap) => self.consumers.deliver_stored_gap(at, gap, &mut net.cx),
            OnCommit::Admit(client, name) => self.consumers.admit(client, &name, stores!(self), lower.journal, net),
            OnCommit::Lookup(asker, number, name) => {
                self.lookups.answer_lookup(asker, number, &name, &self.sessions, lower.journal, net)
            }
            // The dispatcher runs the actions that concern the streams.
            OnCommit::Publish(..)
            | OnCommit::DeadLetter(..)
            | OnCommit::Respond
            | OnCommit::Verdict(..)
            | OnCommit::StoredAnswer(_)
            | OnCommit::Rejoin(_)
            | OnCommit::Milestone(_)
            | OnCommit::Marker
            | OnCommit::Archived(_)
            | OnCommit::Nothing => {}
        }
    }

    pub(crate) fn on_session_read(&mut self, read: u64, found: ReadResult, journal: &mut Journal, cx: &mut Context) {
        let Some(read) = self.sessions.take_session_read(read) else { return };
        if found.entries.is_empty() && found.lost.is_none() {
            // The disk does not return the entries at the moment.
            return self.schedule.add_for(cx.now + DISK_RETRY_DELAY, &read.session, NamedTask::SessionRead, cx);
        }
        self.sessions.on_read_for_session(read, found, journal, cx);
    }

    pub(crate) fn on_consumers_read(&mut self, read: u64, found: ReadResult, journal: &mut Journal, net: &mut Network) {
        if self.consumers.has_read(read) {
            self.consumers.on_read(read, found, stores!(self), journal, net);
        }
    }

    pub(crate) fn on_scan_read(&mut self, read: u64, found: ReadResult, lower: &mut Lower, net: &mut Network) {
        if let Some(scan) = self.scans.take_read(read) {
            self.on_read_for_scan(scan, found, lower, net);
        }
    }

    /// The filters of a pending read, if that needs only the events of certain subscriptions.
    pub(crate) fn filters_of_read(&self, read: u64, journal: &Journal) -> Option<ReadFilter> {
        let mut needed = ReadFilter { filters: Vec::new(), sets: Vec::new(), is_optional: false };
        let mut add = |name: &Arc<str>, filter: &Arc<PeerFilter>| match journal.ledger().is_set(name) {
            true => needed.sets.push(name.clone()),
            false => needed.filters.push(filter.clone()),
        };
        if let Some(filters) = self.consumers.filters_of_read(read) {
            for (name, filter) in filters {
                add(name, filter);
            }
        } else {
            let ScanTask::Count(count) = self.scans.task_of_read(read)? else { return None };
            let (name, subscription) = journal.ledger().subscriptions.get_key_value(count.only_name()?)?;
            add(name, &Arc::new(PeerFilter::exact(&subscription.filter)));
        }
        Some(needed)
    }

    pub(crate) fn on_tasks_due(&mut self, lower: &mut Lower, net: &mut Network) {
        while let Some(task) = self.schedule.take_due(&mut net.cx) {
            match task {
                Task::ReviewBackfills => self.review_backfills(lower, net),
                Task::Count => self.count_backlogs(lower, net),
                Task::Announce => {
                    let has_sessions = self.sessions.has_filters();
                    self.lookups.homes.announce_some(has_sessions, &mut self.schedule, lower.journal, net);
                }
                Task::Dropped => self.report_dropped(lower.journal, &mut net.cx),
                Task::ReadOverdue => self.consumers.on_read_overdue(&mut self.schedule, lower.journal, &mut net.cx),
                Task::Distribute(read) => self.consumers.distribute_read(read, stores!(self), lower.journal, net),
                Task::NextSlice => self.run_slice(lower.journal, net),
                Task::StopExpecting => self.consumers.stop_expecting(),
                Task::FreeSets => self.sets.free_deleted(&mut self.schedule, net),
                Task::ReviewFullSets => self.review_full_sets(lower, net),
                Task::Named(name, task) => self.run_named_task(&name, task, lower, net),
            }
        }
    }

    fn run_named_task(&mut self, name: &Arc<str>, task: NamedTask, lower: &mut Lower, net: &mut Network) {
        match task {
            NamedTask::Retry(at) => self.consumers.end_backoff(name, at, net.cx.now),
            NamedTask::AckTimeout(client) => {
                self.consumers.check_ack_timeout(client, name, &mut self.schedule, &mut net.cx)
            }
            NamedTask::Read => {}
            NamedTask::SessionRead => self.sessions.end_session_read(name),
            NamedTask::Handover => self.consumers.hand_over_keys(name, net.cx.now),
            NamedTask::Backfill => self.backfills.resume(name, false, &mut self.schedule, lower, net),
        }
        self.consumers.dispatch(name, stores!(self), lower.journal, net);
    }
}
