//! The owners that an appended event reaches, borrowed together, because consumers and backfills append events too.

use super::migrate::Adoptions;
use super::retained::RetainedStore;
use super::schedule::Schedule;
use super::sessions::SessionStore;
use super::sets::{FilterSets, Hit, messages};
use super::subscriptions::SubscriptionStore;
use crate::EventId;
use crate::context::Context;
use crate::journal::{Journal, LogRecord, OnCommit, entry_size};
use crate::overlay::interest::Network;
use crate::overlay::subscribers::ANY_TIME;
use enroute_filter::Event;
use std::sync::Arc;
use std::time::Duration;

/// The owners that consumers, backfills and scans borrow.
pub(super) struct Stores<'a> {
    pub(super) schedule: &'a mut Schedule,
    pub(super) retained: &'a mut RetainedStore,
    pub(super) sessions: &'a mut SessionStore,
    pub(super) sets: &'a mut FilterSets,
    pub(super) subscriptions: &'a mut SubscriptionStore,
    pub(super) adoptions: &'a mut Adoptions,
}

/// Borrows [`Stores`] from the fields of a struct. Unlike a method, it leaves the other fields available.
macro_rules! stores {
    ($owners:ident) => {
        (&mut $crate::durable::stores::Stores {
            schedule: &mut $owners.schedule,
            retained: &mut $owners.retained,
            sessions: &mut $owners.sessions,
            sets: &mut $owners.sets,
            subscriptions: &mut $owners.subscriptions,
            adoptions: &mut $owners.adoptions,
        })
    };
}
pub(super) use stores;

/// An event that is about to join a backlog.
#[derive(Clone, Copy)]
pub(super) struct Incoming<'a> {
    pub(super) id: EventId,
    pub(super) age: Duration,
    pub(super) event: &'a Event,
}

impl Stores<'_> {
    /// Appends a durable event of this broker.
    pub(super) fn append_published(
        &mut self,
        record: &LogRecord,
        event: &Event,
        mut action: OnCommit,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        journal.record_scope(event, net);
        let is_uploadable = net.interest.is_uploadable(event);
        let cx = &mut net.cx;
        journal.begin_incarnation(cx);
        // The map's entry goes first, so that no crash can leave an acknowledged message without it.
        self.retained.retain_local(event, journal, cx);
        if let OnCommit::Publish(_, _, copy, _) = &mut action {
            journal.retained().share_memory_with(copy);
        }
        journal.append(record, Some(event), action, cx);
        if journal.failure().is_none() {
            self.adoptions.collect_appended(journal);
            let at = journal.last_appended();
            if is_uploadable {
                journal.count_uploadable(at, event);
            }
            self.sessions.offer_published(at, event, journal, cx);
            let hits = self.sets.matches(event, ANY_TIME);
            self.append_messages(&hits, Incoming { id: cx.own_id(at), age: Duration::ZERO, event }, journal, cx);
        }
    }

    /// Appends an event to the backlogs of some subscriptions.
    pub(super) fn append_for(
        &mut self,
        names: Vec<Arc<str>>,
        record: &LogRecord,
        Incoming { id, age, event }: Incoming,
        journal: &mut Journal,
        cx: &mut Context,
    ) {
        journal.count_waiting(&names, entry_size(record, Some(event)), cx);
        journal.append(record, Some(event), OnCommit::Deliver(id, age, event.unshared(), record.matched(), names), cx);
        self.adoptions.collect_appended(journal);
    }

    /// Appends the messages of the sets for an event that has just been appended.
    pub(super) fn append_messages(
        &mut self,
        hits: &[Hit],
        incoming: Incoming,
        journal: &mut Journal,
        cx: &mut Context,
    ) {
        for message in messages(hits, incoming.id, incoming.age, incoming.event) {
            self.append_for(vec![message.set.clone()], &LogRecord::SetMessage(message), incoming, journal, cx);
        }
    }
}
