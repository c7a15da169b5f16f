//! Runs the reads that the [queues](super::read_ahead) of durable subscriptions share.
//!
//! Consumers tend to return together, but not at the same instant. When those of two subscriptions return to a backlog
//! within [`RETURN_WINDOW`], the other subscriptions with a backlog get queues too, for the same length of time.

use super::read_ahead::{Next, ReadAhead};
use super::slices::Slices;
use crate::common::PeerFilter;
use crate::common::invariants::{Checked, ensure};
use crate::context::Context;
use crate::durable::schedule::{DISK_RETRY_DELAY, Schedule, Task};
use crate::durable::subscriptions::SubscriptionStore;
use crate::journal::{Entry, Journal, ReadOwner, Subscription};
use crate::{After, Position, Time};
use enroute_filter::Filter;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

const RETURN_WINDOW: Duration = Duration::from_secs(30);
/// The pause between two steps of distributing a read, in which the core handles other inputs.
const STEP_PAUSE: Duration = Duration::from_millis(1);
/// The most subscriptions that get a queue before their consumer asks for one.
const MAX_EXPECTED: usize = 4_096;

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct CatchUp {
    queues: ReadAhead,
    pub(super) slices: Slices,
    /// The position after which each pending read starts, by its number.
    starts: BTreeMap<u64, Position>,
    /// The read that the next one waits for.
    current: Option<Read>,
    /// The entries that have not been distributed yet, by the number of their read.
    found: BTreeMap<u64, VecDeque<Entry>>,
    last_return: Option<Return>,
    /// Whether absent consumers have been given queues.
    is_expecting: bool,
}

#[derive(Clone, Copy, Debug)]
struct Read {
    number: u64,
    after: Position,
    overdue_at: Time,
}

/// The return of a subscription's consumer to a backlog.
#[derive(Debug)]
struct Return {
    name: Arc<str>,
    at: Time,
}

impl CatchUp {
    pub(super) fn check_invariants(&self, schedule: &Schedule) -> Checked {
        ensure!(self.current.is_none() || schedule.has(&Task::ReadOverdue), "the shared read has no deadline");
        for read in self.found.keys() {
            ensure!(schedule.has(&Task::Distribute(*read)), "the distribution of a read has stopped");
        }
        ensure!(!self.is_expecting || schedule.has(&Task::StopExpecting), "absent consumers are expected for ever");
        self.slices.check_invariants(schedule)
    }

    /// See [`ReadAhead::next`].
    pub(super) fn next(&mut self, name: &Arc<str>, filter: &Arc<Filter>, offset: Position) -> Next {
        self.queues.next(name, filter, offset)
    }

    /// See [`ReadAhead::remove`].
    pub(super) fn remove(&mut self, name: &str) {
        self.queues.remove(name);
    }

    /// Notes that a consumer has attached, and reads ahead for the absent ones if they are likely to follow.
    /// `offset_of` returns how far the consumers of a subscription have read.
    pub(super) fn expect_consumers(
        &mut self,
        name: &Arc<str>,
        offset_of: impl Fn(&str) -> Option<Position>,
        schedule: &mut Schedule,
        journal: &Journal,
        cx: &mut Context,
    ) {
        let (subscriptions, stored) = (&journal.ledger().subscriptions, journal.last_stored());
        let start_of = |name: &str, subscription: &Subscription| {
            let offset = offset_of(name).unwrap_or(subscription.cursor());
            Some(subscription.span.skip(offset, stored)).filter(|start| *start < stored)
        };
        if subscriptions.get(name).and_then(|it| start_of(name, it)).is_none() {
            return;
        }
        let previous = self.last_return.replace(Return { name: name.clone(), at: cx.now });
        let follows_another = previous.is_some_and(|it| it.name != *name && cx.now < it.at + RETURN_WINDOW);
        if follows_another && !std::mem::replace(&mut self.is_expecting, true) {
            let behind = subscriptions.iter().filter_map(|(name, it)| Some((name, &it.filter, start_of(name, it)?)));
            for (name, filter, start) in behind.take(MAX_EXPECTED) {
                self.queues.add(name, filter, start);
            }
            schedule.add(cx.now + RETURN_WINDOW, Task::StopExpecting, cx);
        }
    }

    /// Drops the queues of the consumers that have not returned.
    pub(super) fn stop_expecting(&mut self) {
        self.is_expecting = false;
        self.queues.remove_unclaimed();
    }

    /// Starts a read if a consumer waits for one. While others wait for their turn, the end of the slice decides.
    pub(super) fn read_backlogs(&mut self, schedule: &mut Schedule, journal: &mut Journal, cx: &mut Context) {
        if !self.slices.has_waiting() {
            self.start_read(schedule, journal, cx);
        }
    }

    /// Reads on between two slices. With many consumers, one read has few events for each, and delivering those of
    /// several reads together saves system calls and acknowledgements.
    pub(super) fn end_slice(&mut self, schedule: &mut Schedule, journal: &mut Journal, cx: &mut Context) {
        if self.current.is_none() && self.queues.has_room_before(|name| self.slices.is_waiting(name), &cx.reader_memory)
        {
            self.start_read(schedule, journal, cx);
        }
    }

    fn start_read(&mut self, schedule: &mut Schedule, journal: &mut Journal, cx: &mut Context) {
        if self.current.is_none()
            && let Some(after) = self.queues.next_start(&cx.reader_memory)
        {
            let bytes = self.queues.read_size(after, &cx.reader_memory);
            // The memory of the read itself must not exclude the queue for which it starts.
            let takes_part = self.queues.read_test(after, &cx.reader_memory);
            let number = journal.start_read(ReadOwner::Consumers, After::Position(after), bytes, cx);
            let overdue_at = cx.now + DISK_RETRY_DELAY;
            self.starts.insert(number, after);
            self.queues.begin_read(number, takes_part);
            self.current = Some(Read { number, after, overdue_at });
            schedule.add(overdue_at, Task::ReadOverdue, cx);
        }
    }

    /// Lets the other consumers continue, because a driver repeats a read for as long as its segment is inaccessible.
    pub(super) fn on_read_overdue(&mut self, schedule: &mut Schedule, journal: &mut Journal, cx: &mut Context) {
        if let Some(Read { number, after, .. }) = self.current.take() {
            self.queues.leave_read(number, after);
            self.read_backlogs(schedule, journal, cx);
        }
    }

    pub(super) fn has_read(&self, read: u64) -> bool {
        self.starts.contains_key(&read)
    }

    /// See [`ReadAhead::filters_of`].
    pub(super) fn filters_of(&self, read: u64) -> impl Iterator<Item = (&Arc<str>, &Arc<PeerFilter>)> {
        self.queues.filters_of(read)
    }

    /// Notes that the start of a read was unreadable, and returns the subscriptions that were waiting exactly there.
    pub(super) fn on_read_failed(&mut self, read: u64) -> Vec<Arc<str>> {
        self.starts.remove(&read).map_or_else(Vec::new, |after| self.queues.fail_read(read, after))
    }

    pub(super) fn on_read(&mut self, read: u64, entries: Vec<Entry>) {
        self.starts.remove(&read);
        self.found.insert(read, entries.into());
    }

    /// Distributes the next entries of a read, and returns the subscriptions whose wait is over.
    pub(super) fn distribute(
        &mut self,
        read: u64,
        subscriptions: &mut SubscriptionStore,
        cx: &Context,
    ) -> Option<Vec<Arc<str>>> {
        let entries = self.found.get_mut(&read)?;
        Some(self.queues.distribute(read, entries, |event| subscriptions.matches(event), &cx.reader_memory))
    }

    /// Schedules the next step of a read or chooses the next read, after all consumers have taken what they can.
    pub(super) fn end_step(&mut self, read: u64, schedule: &mut Schedule, journal: &mut Journal, cx: &mut Context) {
        if self.found.get(&read).is_some_and(|entries| !entries.is_empty()) {
            return schedule.add(cx.now + STEP_PAUSE, Task::Distribute(read), cx);
        }
        self.found.remove(&read);
        if let Some(done) = self.current.take_if(|current| current.number == read) {
            schedule.cancel(done.overdue_at, Task::ReadOverdue, cx);
        }
        self.read_backlogs(schedule, journal, cx);
    }
}
