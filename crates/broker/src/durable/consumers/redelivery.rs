//! Redelivery and dead letters of shared durable subscriptions.
//!
//! An event is redelivered immediately if its consumer disconnects or times out, and after a backoff if it is rejected,
//! so that whatever the work depends on can recover. When a consumer disconnects, only its oldest event counts as
//! failed. After the subscription's `max_attempts` failures, the event is published again as a **dead letter**.
//!
//! A rejection may replace its backoff with a delay, or count as the last attempt. Neither is stored.

use super::Consumers;
use crate::context::Context;
use crate::durable::requests::Caller;
use crate::durable::schedule::{DISK_RETRY_DELAY, NamedTask, Schedule, Task};
use crate::durable::stores::{Incoming, Stores};
use crate::envelope::max_event_bytes;
use crate::envelope::reserved::attribute::{EVENT, FAILED, ORIGINAL_PREFIX, REASON};
use crate::journal::{Journal, LogRecord, OnCommit};
use crate::overlay::interest::Network;
use crate::{ClientId, EventId, Nack, Position, Refusal, Time};
use enroute_filter::{Event, Limits};
use std::sync::Arc;
use std::time::Duration;

const MAX_REASON_BYTES: usize = 256;

impl Consumers {
    /// Refuses a rejection from a client that does not share the subscription.
    pub(crate) fn check_may_nack(&self, Caller { client, name, .. }: &Caller) -> Result<(), Refusal> {
        let is_attached = self.by_name.get(name).is_some_and(|it| it.is_shared && it.has(*client));
        if is_attached { Ok(()) } else { Err(Refusal::TakenOver { name: name.clone() }) }
    }

    /// Handles a consumer's negative acknowledgement.
    pub(crate) fn on_nack(
        &mut self,
        &Caller { client, ref name, .. }: &Caller,
        &Nack { at, ref reason, retry, .. }: &Nack,
        stores: &mut Stores,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        let Some((consumer, subscription)) = self.by_name.get_mut(name).zip(journal.ledger().subscriptions.get(name))
        else {
            return;
        };
        let reason = &reason[..reason.floor_char_boundary(MAX_REASON_BYTES)];
        match consumer.refuse(client, at, reason, retry, &subscription.details.settings, net.cx.now) {
            Some(Duration::ZERO) => consumer.end_backoff(at, net.cx.now),
            Some(backoff) => stores.schedule.add_for(net.cx.now + backoff, name, NamedTask::Retry(at), &mut net.cx),
            None => {}
        }
        stores.schedule.sweep_retries(net.cx.now, |name, at, time| {
            self.by_name.get(name).and_then(|consumer| consumer.get(at)).is_some_and(|open| open.retry_at == time)
        });
        self.dispatch(name, stores, journal, net);
    }

    /// Frees the timer of an event that a consumer acknowledges during its delay. It could otherwise stay for a day.
    pub(super) fn cancel_retry(
        &self,
        client: ClientId,
        name: &Arc<str>,
        at: Position,
        schedule: &mut Schedule,
        cx: &mut Context,
    ) {
        if let Some(consumer) = self.by_name.get(name).filter(|it| it.is_shared)
            && let Some(open) = consumer.get(at).filter(|open| open.retry_at > cx.now)
            && consumer.has(client)
        {
            schedule.cancel(open.retry_at, Task::Named(name.clone(), NamedTask::Retry(at)), cx);
        }
    }

    /// Applies a consumer's ack timeout, if it has one, and schedules the next check.
    pub(crate) fn check_ack_timeout(
        &mut self,
        client: ClientId,
        name: &Arc<str>,
        schedule: &mut Schedule,
        cx: &mut Context,
    ) {
        let consumer = self.by_name.get_mut(name);
        if let Some(next) = consumer.and_then(|consumer| consumer.check_ack_timeout(client, cx.now)) {
            schedule.add_for(next, name, NamedTask::AckTimeout(client), cx);
        }
    }

    /// Publishes a dead letter for an event, and keeps the original for redelivery. A dead letter that fails in turn is
    /// only kept.
    pub(super) fn dead_letter(
        &mut self,
        name: &Arc<str>,
        at: Position,
        Incoming { id, age, event }: Incoming,
        stores: &mut Stores,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        let has_room = journal.check_storage(2 * event.as_bytes().len(), &net.cx).is_ok();
        let Some(consumer) = self.by_name.get_mut(name) else { return };
        if !has_room {
            consumer.postpone(at);
            return stores.schedule.add_for(net.cx.now + DISK_RETRY_DELAY, name, NamedTask::Retry(at), &mut net.cx);
        }
        let Some(open) = consumer.get(at) else { return };
        let (matched, reason) =
            (journal.remaining_names(name, at, &open.matched), open.reason.clone().unwrap_or_default());
        consumer.given_up += 1;
        net.cx.counters.given_up += 1;
        if event.get(FAILED).is_none() {
            let letter = dead_letter_of(name, id, event, &reason, &net.cx.config.limits);
            net.interest.keep_in_scope(&letter, &mut net.router, &mut net.cx);
            let names = stores.subscriptions.add_to_backlog(&letter, journal, &net.cx);
            journal.count_taken_dead_letter(name, &names);
            let record = LogRecord::Published { publisher: None };
            stores.append_published(&record, &letter.clone(), OnCommit::DeadLetter(letter, names), journal, net);
        }
        journal.carry_unknown_age(id, at, &mut net.cx);
        let record = LogRecord::dead_lettered(name.clone(), id, age, matched);
        journal.append(&record, Some(event), OnCommit::Nothing, &mut net.cx);
        self.end_event(name, at, journal, &mut net.cx);
    }

    pub(crate) fn end_backoff(&mut self, name: &str, at: Position, now: Time) {
        if let Some(set) = self.by_name.get_mut(name) {
            set.end_backoff(at, now);
        }
    }

    pub(crate) fn hand_over_keys(&mut self, name: &str, now: Time) {
        if let Some(set) = self.by_name.get_mut(name) {
            set.hand_over_keys(now);
        }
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
