//! Redelivery and dead letters of shared durable subscriptions.
//!
//! An event is redelivered immediately if its consumer disconnects or times out, and after a backoff if it is rejected,
//! so that whatever the work depends on can recover. When a consumer disconnects, only its oldest event counts as
//! failed. After the subscription's `max_attempts` failures, the event is published again as a **dead letter**.

use super::{Durables, Lower};
use crate::context::{Context, Timer};
use crate::envelope::max_event_bytes;
use crate::envelope::reserved::attribute::{EVENT, FAILED, ORIGINAL_PREFIX, REASON};
use crate::interest::Network;
use crate::streams::journal::{Journal, LogRecord, OnCommit};
use crate::{ClientId, EventId, Position, Refusal, Reply, RequestId, Time};
use enroute_filter::{Event, Limits};
use std::sync::Arc;
use std::time::Duration;

const MAX_REASON_BYTES: usize = 256;

/// The delay before another attempt to read or write the log.
pub(super) const DISK_RETRY_DELAY: Duration = Duration::from_secs(5);

/// A scheduled task of a durable subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ScheduledTask {
    /// An event's backoff ends.
    Retry(Position),
    /// A consumer's ack timeout may have passed.
    AckTimeout(ClientId),
    /// A failed read is repeated.
    Read,
    /// A failed read for the stored session of this name is repeated.
    SessionRead,
    /// Keys may move away from a consumer that holds them up.
    Handover,
    /// A backfill resumes after a restart.
    Backfill,
    /// The open backfills review their sources.
    ReviewBackfills,
    /// A failed count of backlogs is repeated. It belongs to no subscription.
    Count,
    /// The next subscription names are announced. It belongs to no subscription.
    Announce,
    /// Events that were dropped for lack of room are reported. It belongs to no subscription.
    Dropped,
    /// The shared read of backlogs has taken too long. It belongs to no subscription.
    ReadOverdue,
    /// More entries of this shared read are distributed. It belongs to no subscription.
    Distribute(u64),
    /// The entries that were read for absent consumers are dropped. It belongs to no subscription.
    StopExpecting,
    /// More filters of deleted sets are freed. It belongs to no subscription.
    FreeSets,
}

impl Durables {
    /// Handles a consumer's negative acknowledgement.
    pub(crate) fn on_nack(
        &mut self,
        (client, request): (ClientId, RequestId),
        name: &Arc<str>,
        at: Position,
        reason: &str,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        let consumer = self.consumers.get_mut(name).filter(|it| it.is_shared && it.has(client));
        let Some((consumer, subscription)) = consumer.zip(journal.ledger().subscriptions.get(name)) else {
            return net.cx.refuse(client, request, Refusal::TakenOver { name: name.clone() });
        };
        let reason = &reason[..reason.floor_char_boundary(MAX_REASON_BYTES)];
        match consumer.refuse(client, at, reason, &subscription.details.settings, net.cx.now) {
            Some(Duration::ZERO) => consumer.end_backoff(at),
            Some(backoff) => self.schedule(net.cx.now + backoff, name, ScheduledTask::Retry(at), &mut net.cx),
            None => {}
        }
        net.cx.reply(client, request, Reply::Stored);
        self.dispatch(name, journal, net);
    }

    pub(super) fn schedule(&mut self, at: Time, name: &Arc<str>, due: ScheduledTask, cx: &mut Context) {
        self.due.insert((at, name.clone(), due));
        self.set_task_timer(cx);
    }

    pub(super) fn cancel(&mut self, at: Time, name: &Arc<str>, due: ScheduledTask, cx: &mut Context) {
        self.due.remove(&(at, name.clone(), due));
        self.set_task_timer(cx);
    }

    fn set_task_timer(&self, cx: &mut Context) {
        cx.timers.set(Timer::Redelivery, self.due.first().map(|(at, ..)| *at));
    }

    pub(super) fn retry_read_later(&mut self, name: &Arc<str>, cx: &mut Context) {
        self.schedule(cx.now + DISK_RETRY_DELAY, name, ScheduledTask::Read, cx);
    }

    /// Applies a consumer's ack timeout, if it has one, and schedules the next check.
    pub(super) fn check_ack_timeout(&mut self, client: ClientId, name: &Arc<str>, cx: &mut Context) {
        let consumer = self.consumers.get_mut(name);
        if let Some(next) = consumer.and_then(|consumer| consumer.check_ack_timeout(client, cx.now)) {
            self.schedule(next, name, ScheduledTask::AckTimeout(client), cx);
        }
    }

    /// Publishes a dead letter for an event, and keeps the original for redelivery. A dead letter that fails in turn is
    /// only kept.
    pub(super) fn dead_letter(
        &mut self,
        name: &Arc<str>,
        at: Position,
        event: &Event,
        age: Duration,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        let has_room = journal.check_storage(2 * event.as_bytes().len(), &net.cx).is_ok();
        let Some(consumer) = self.consumers.get_mut(name) else { return };
        if !has_room {
            consumer.postpone(at);
            return self.schedule(net.cx.now + DISK_RETRY_DELAY, name, ScheduledTask::Retry(at), &mut net.cx);
        }
        let Some(open) = consumer.get(at) else { return };
        let (id, matched, reason) = (open.id, open.matched.clone(), open.reason.clone().unwrap_or_default());
        consumer.given_up += 1;
        net.cx.counters.given_up += 1;
        if event.get(FAILED).is_none() {
            let letter = dead_letter_of(name, id, event, &reason, &net.cx.config.limits);
            // The scope did not include dead letters, so other brokers have not announced their filters for them.
            if !std::mem::replace(&mut self.has_dead_letters, true) {
                net.interest.widen_scope_to_anything(&mut net.router, &mut net.cx);
            }
            let names = self.add_to_backlog(&letter, journal, &net.cx);
            let record = LogRecord::Published { publisher: None };
            self.append_published(&record, &letter.clone(), OnCommit::DeadLetter(letter, names), journal, net);
        }
        let record = LogRecord::dead_lettered(name.clone(), id, age, matched);
        journal.append(&record, Some(event), OnCommit::Nothing, &mut net.cx);
        self.end_event(name, at, journal, &mut net.cx);
    }

    pub(crate) fn on_tasks_due(&mut self, lower: &mut Lower, net: &mut Network) {
        while let Some(first) = self.due.first().filter(|(at, ..)| *at <= net.cx.now).cloned() {
            self.due.remove(&first);
            let (_, name, due) = first;
            match (due, self.consumers.get_mut(&name)) {
                (ScheduledTask::Retry(at), Some(consumer)) => consumer.end_backoff(at),
                (ScheduledTask::Handover, Some(consumer)) => consumer.hand_over_keys(net.cx.now),
                (ScheduledTask::AckTimeout(client), _) => self.check_ack_timeout(client, &name, &mut net.cx),
                (ScheduledTask::SessionRead, _) => self.sessions.end_session_read(&name),
                (ScheduledTask::Backfill, _) => self.resume_backfill(&name, false, lower, net),
                (ScheduledTask::ReviewBackfills, _) => self.review_backfills(lower, net),
                (ScheduledTask::Dropped, _) => self.report_dropped(lower.journal, &mut net.cx),
                (ScheduledTask::ReadOverdue, _) => self.on_read_overdue(lower.journal, &mut net.cx),
                (ScheduledTask::Distribute(read), _) => self.distribute_read(read, lower.journal, net),
                (ScheduledTask::StopExpecting, _) => self.catch_up.stop_expecting(),
                (ScheduledTask::FreeSets, _) => self.free_deleted_sets(net),
                (ScheduledTask::Count, _) => self.count_backlogs(lower, net),
                (ScheduledTask::Announce, _) => self.announce_some_homes(lower.journal, net),
                (ScheduledTask::Retry(_) | ScheduledTask::Handover | ScheduledTask::Read, _) => {}
            }
            self.dispatch(&name, lower.journal, net);
        }
        self.set_task_timer(&mut net.cx);
    }
}

/// The dead letter of an event. If the original is as large as an event may be, the dead letter only names it.
fn dead_letter_of(name: &str, id: EventId, event: &Event, reason: &str, limits: &Limits) -> Event {
    let about = || {
        let about = Event::builder().attribute(FAILED, name).attribute(REASON, reason);
        about.attribute(EVENT, id.to_string())
    };
    let own = event.attributes().map(|(name, value)| (format!("{ORIGINAL_PREFIX}{name}"), value.to_value()));
    let whole = own.fold(about(), |builder, (name, value)| builder.attribute(name, value)).payload(event.payload());
    let whole = whole.build_with(limits).ok().filter(|event| event.as_bytes().len() <= max_event_bytes());
    whole.unwrap_or_else(|| about().build().expect("three short attributes are within all limits"))
}
