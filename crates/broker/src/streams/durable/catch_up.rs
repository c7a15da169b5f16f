//! Runs the reads that the [queues](super::read_ahead) of durable subscriptions share.
//!
//! Consumers tend to return together, but not at the same instant. When those of two subscriptions return to a backlog
//! within [`RETURN_WINDOW`], the other subscriptions with a backlog get queues too, for the same length of time.

use super::read_ahead::ReadAhead;
use super::redelivery::{DISK_RETRY_DELAY, ScheduledTask};
use super::{Durables, ReadPurpose};
use crate::context::Context;
use crate::interest::Network;
use crate::streams::journal::{Entry, Journal, READ_BYTES, ReadResult, Subscription};
use crate::{After, Position, Time};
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
    pub(super) queues: ReadAhead,
    /// The read that the next one waits for.
    current: Option<Read>,
    /// The entries that have not been distributed yet, by the number of their read.
    found: BTreeMap<u64, VecDeque<Entry>>,
    /// The last subscription whose consumer returned to a backlog, and the time.
    last_return: Option<(Arc<str>, Time)>,
    /// Whether absent consumers have been given queues.
    is_expecting: bool,
}

#[derive(Clone, Copy, Debug)]
struct Read {
    number: u64,
    after: Position,
    overdue_at: Time,
}

impl CatchUp {
    /// Drops the queues of the consumers that have not returned.
    pub(super) fn stop_expecting(&mut self) {
        self.is_expecting = false;
        self.queues.remove_unclaimed();
    }
}

impl Durables {
    /// Notes that a consumer has attached, and reads ahead for the absent ones if they are likely to follow.
    pub(super) fn expect_consumers(&mut self, name: &Arc<str>, journal: &Journal, cx: &mut Context) {
        let (subscriptions, stored) = (&journal.ledger().subscriptions, journal.last_stored());
        let start_of = |name: &str, subscription: &Subscription| {
            let offset = self.consumers.get(name).map_or(subscription.cursor(), |consumer| consumer.offset);
            Some(subscription.span.skip(offset, stored)).filter(|start| *start < stored)
        };
        if subscriptions.get(name).and_then(|it| start_of(name, it)).is_none() {
            return;
        }
        let previous = self.catch_up.last_return.replace((name.clone(), cx.now));
        let follows_another = previous.is_some_and(|(other, at)| other != *name && cx.now < at + RETURN_WINDOW);
        if follows_another && !std::mem::replace(&mut self.catch_up.is_expecting, true) {
            let behind = subscriptions.iter().filter_map(|(name, it)| Some((name, &it.filter, start_of(name, it)?)));
            for (name, filter, start) in behind.take(MAX_EXPECTED) {
                self.catch_up.queues.add(name, filter, start);
            }
            self.schedule(cx.now + RETURN_WINDOW, &"".into(), ScheduledTask::StopExpecting, cx);
        }
    }

    /// Starts a read if a consumer waits for one, and none is under way.
    pub(super) fn read_backlogs(&mut self, journal: &mut Journal, cx: &mut Context) {
        if self.catch_up.current.is_none()
            && let Some(after) = self.catch_up.queues.next_start()
        {
            let number = journal.start_read(After::Position(after), READ_BYTES, cx);
            let overdue_at = cx.now + DISK_RETRY_DELAY;
            self.reads.insert(number, ReadPurpose::Backlogs(after));
            self.catch_up.queues.begin_read(number, after);
            self.catch_up.current = Some(Read { number, after, overdue_at });
            self.schedule(overdue_at, &"".into(), ScheduledTask::ReadOverdue, cx);
        }
    }

    /// Lets the other consumers continue, because a driver repeats a read for as long as its segment is inaccessible.
    pub(super) fn on_read_overdue(&mut self, journal: &mut Journal, cx: &mut Context) {
        if let Some(Read { number, after, .. }) = self.catch_up.current.take() {
            self.catch_up.queues.leave_read(number, after);
            self.read_backlogs(journal, cx);
        }
    }

    pub(super) fn on_read_for_backlogs(
        &mut self,
        read: u64,
        after: Position,
        found: ReadResult,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        if found.lost.is_some() || found.entries.is_empty() {
            for name in self.catch_up.queues.fail_read(read, after) {
                match found.lost {
                    Some((lost, _)) => self.skip_lost(&name, lost, journal, net),
                    // The disk does not return the entries at the moment.
                    None => self.retry_read_later(&name, &mut net.cx),
                }
            }
            self.end_read(read, journal, net);
        } else {
            self.catch_up.found.insert(read, found.entries.into());
            self.distribute_read(read, journal, net);
        }
    }

    /// Passes the next entries of a read to the consumers.
    pub(super) fn distribute_read(&mut self, read: u64, journal: &mut Journal, net: &mut Network) {
        let Some(mut entries) = self.catch_up.found.remove(&read) else { return };
        for name in self.catch_up.queues.distribute(read, &mut entries, &mut self.subscriptions) {
            self.dispatch(&name, journal, net);
        }
        if entries.is_empty() {
            return self.end_read(read, journal, net);
        }
        self.catch_up.found.insert(read, entries);
        self.schedule(net.cx.now + STEP_PAUSE, &"".into(), ScheduledTask::Distribute(read), &mut net.cx);
    }

    /// Chooses the next read, after all consumers have taken what they can from this one.
    fn end_read(&mut self, read: u64, journal: &mut Journal, net: &mut Network) {
        if let Some(done) = self.catch_up.current.take_if(|current| current.number == read) {
            self.cancel(done.overdue_at, &"".into(), ScheduledTask::ReadOverdue, &mut net.cx);
        }
        self.read_backlogs(journal, &mut net.cx);
    }
}
