//! The changes of sessions that also concern retention, retained messages or durable subscriptions.

use super::change_size;
use crate::Refusal;
use crate::context::Context;
use crate::envelope::max_event_bytes;
use crate::envelope::session::{Edit, SessionDelivery};
use crate::interest::Network;
use crate::streams::durable::Durables;
use crate::streams::journal::{Journal, LogRecord, OnCommit, SessionRecord};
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
                self.check_retention(event.as_bytes().len(), journal, cx)?;
            }
            self.retained.check_retained_limits(event, journal, cx)?;
        }
        Ok(())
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
            self.check_retention(events.iter().map(|it| it.event.as_bytes().len()).sum(), journal, &mut net.cx)?;
        }
        self.sessions.queue_merged(name, events, journal, net);
        Ok(())
    }

    /// Applies a change that the caller appends next. Returns whether it has changed any filter.
    pub(crate) fn apply_edit(&mut self, record: &SessionRecord, journal: &mut Journal, net: &mut Network) -> bool {
        let changes = self.sessions.filter_changes;
        if let SessionRecord::Changed { change, .. } = record
            && journal.is_logging()
        {
            self.sessions.unstored_bytes += change_size(change);
        }
        self.remove_adopted_by(record, journal, net);
        self.sessions.apply_session(record, net.cx.now, journal, net);
        changes != self.sessions.filter_changes
    }

    /// Appends a change with its event. Without a working log, it returns the event for the caller to publish.
    pub(crate) fn publish_for_session(
        &mut self,
        record: SessionRecord,
        event: Event,
        journal: &mut Journal,
        net: &mut Network,
    ) -> Option<Event> {
        if !std::mem::replace(&mut self.sessions.has_published, true) {
            net.interest.widen_scope_to_anything(&mut net.router, &mut net.cx);
        }
        net.cx.counters.published += 1;
        if journal.is_logging() {
            let names = self.add_to_backlog(&event, journal, &net.cx);
            let action = OnCommit::DeadLetter(event.clone(), names);
            self.append_published(&LogRecord::Session(record), &event, action, journal, net);
            None
        } else {
            self.retained.retain_local(&event, journal, &mut net.cx);
            Some(event)
        }
    }
}
