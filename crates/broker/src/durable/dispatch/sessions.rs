//! The changes of sessions that also concern retention, retained messages or durable subscriptions.

use super::Durables;
use crate::Refusal;
use crate::context::Context;
use crate::durable::homes::announce_home;
use crate::durable::lower::Lower;
use crate::durable::memory::{check_retained_memory, check_subscriber_memory};
use crate::durable::migrate::{Adopted, remove_adopted_by};
use crate::durable::stores::stores;
use crate::envelope::max_event_bytes;
use crate::envelope::session::{Edit, SessionDelivery, Then};
use crate::journal::{Journal, LogRecord, OnCommit, SessionRecord, Step};
use crate::overlay::interest::Network;
use enroute_filter::Event;
use std::sync::Arc;

impl Durables {
    /// Refuses an edit that exceeds a limit, or that the log cannot store.
    pub(crate) fn check_edit(
        &mut self,
        name: &str,
        edit: &Edit,
        journal: &mut Journal,
        cx: &mut Context,
    ) -> Result<(), Refusal> {
        self.sessions.check_limits(name, edit, journal, cx)?;
        if let Some(event) = &edit.publish {
            if event.as_bytes().len() > max_event_bytes() {
                return Err(Refusal::Limit {
                    what: "bytes of a durable event".into(),
                    limit: max_event_bytes() as u64,
                });
            }
            if journal.has_log() {
                journal.check_storage(event.as_bytes().len(), cx)?;
                self.retention.check_event(event, &mut self.sets, journal, cx)?;
            }
            self.retained.check_retained_limits(event, journal, cx)?;
        }
        Ok(())
    }

    /// Refuses a holder's edit that adds a subscription or a retained message during a shortage.
    pub(crate) fn check_edit_memory(
        &self,
        name: &str,
        edit: &Edit,
        then: Then,
        journal: &Journal,
        cx: &Context,
    ) -> Result<(), Refusal> {
        // A will leaves with the session's last edit, or with one that stores nothing. No client could get an error.
        if cx.reached_memory_limit.is_none() || then != Then::Keep || edit.change.put.is_empty() {
            return Ok(());
        }
        if let Some(session) = journal.session(name)
            && edit.change.put.iter().any(|(key, value)| value.filter.is_some() && session.get(key).is_none())
        {
            check_subscriber_memory("subscriptions of stored sessions", cx)?;
        }
        let published = edit.publish.as_ref().filter(|_| self.retained.keeps_retained());
        published.map_or(Ok(()), |event| check_retained_memory(event, journal, cx))
    }

    /// Adds the events of a superseded session to a queue, if the log has room for them.
    pub(crate) fn merge_events(
        &mut self,
        name: &Arc<str>,
        events: Vec<SessionDelivery>,
        journal: &mut Journal,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        if journal.has_log() {
            journal.check_storage(0, &net.cx)?;
            self.retention.check_room(events.iter().map(|it| it.event.as_bytes().len()).sum(), journal, &mut net.cx)?;
        }
        self.sessions.queue_merged(name, events, journal, net);
        Ok(())
    }

    /// Applies a change that the caller appends next. Returns whether it has changed any filter.
    pub(crate) fn apply_edit(&mut self, record: &SessionRecord, journal: &mut Journal, net: &mut Network) -> bool {
        remove_adopted_by(record, &mut self.subscriptions, journal, net);
        self.sessions.apply_edit(record, journal, net)
    }

    /// Appends a change with its event. Without a working log, it returns the event for the caller to publish.
    pub(crate) fn publish_for_session(
        &mut self,
        record: SessionRecord,
        event: Event,
        journal: &mut Journal,
        net: &mut Network,
    ) -> Option<Event> {
        net.interest.keep_in_scope(&event, &mut net.router, &mut net.cx);
        net.cx.counters.published += 1;
        if journal.is_logging() {
            let names = self.subscriptions.add_to_backlog(&event, journal, &net.cx);
            let action = OnCommit::DeadLetter(event.clone(), names);
            stores!(self).append_published(&LogRecord::Session(record), &event, action, journal, net);
            None
        } else {
            self.retained.retain_local(&event, journal, &mut net.cx);
            Some(event)
        }
    }

    /// Whether a session has an event to deliver or an adoption to finish.
    #[inline]
    pub(crate) fn has_session_work(&self) -> bool {
        self.sessions.has_ready_session() || self.adoptions.has_news()
    }

    pub(crate) fn take_adoption_news(&mut self) -> bool {
        self.adoptions.take_news()
    }

    pub(crate) fn abandon_adoption(&mut self, names: &[Arc<str>]) {
        self.adoptions.abandon(names);
    }

    /// Starts to collect the backlogs of subscriptions, and returns whether all are complete.
    pub(crate) fn collect_backlogs(&mut self, names: &[Arc<str>], lower: &mut Lower, net: &mut Network) -> bool {
        let is_complete = self.adoptions.collect(names, lower.journal);
        self.scan_for_adoption(lower, net);
        is_complete
    }

    /// Ends the subscriptions whose backlogs are complete, and returns the step that the caller has to apply.
    pub(crate) fn adopt(&mut self, names: &[Arc<str>], lower: &mut Lower, net: &mut Network) -> Result<Step, Refusal> {
        let Adopted { subscriptions, events } = self.adoptions.take(names, lower.journal)?;
        for name in &subscriptions {
            self.subscriptions.forget_start(name);
            self.consumers.end(name, None, &mut net.cx);
            self.backfills.stop(name, lower, net);
            announce_home(name, false, net);
        }
        Ok(Step::Adopt { subscriptions, events })
    }
}
