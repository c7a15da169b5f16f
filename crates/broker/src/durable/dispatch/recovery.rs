//! Restores the owners from the log.

use super::Durables;
use crate::durable::migrate::remove_adopted_by;
use crate::durable::sets::{CutOff, LastEvent};
use crate::durable::stores::{Incoming, stores};
use crate::envelope::reserved::attribute::FAILED;
use crate::journal::{Journal, LogRecord, entry_size, read_entry, report_unreadable_entry};
use crate::overlay::interest::Network;
use crate::{LogEntry, Position, Time};
use enroute_filter::{Event, ValueRef};
use std::sync::Arc;
use std::time::Duration;

impl Durables {
    /// Restores the state from the journal's checkpoint and the entries after it.
    pub(crate) fn recover(
        &mut self,
        entries: impl Iterator<Item = LogEntry>,
        downtime: Duration,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        self.subscriptions.register_recovered(journal, net);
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
        net.cx.unknown_ages = journal.ledger().unknown_ages.clone();
        self.recover_sets(last_event, journal, net);
        self.backfills.recover(journal);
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
            remove_adopted_by(record, &mut self.subscriptions, journal, net);
            self.sessions.apply_session(record, Time(0), journal, net);
        }
        if let Some(event) = event {
            self.sessions.recover_queued(at, record, event, journal);
        }
        let bytes = entry_size(record, event);
        match (record, event) {
            (LogRecord::Published { .. } | LogRecord::PublishedOnce(_) | LogRecord::Session(_), Some(event)) => {
                let names = self.subscriptions.matches(event);
                if let Some(ValueRef::String(failed)) = event.get(FAILED) {
                    journal.count_taken_dead_letter(failed, &names);
                }
                if net.interest.is_uploadable(event) {
                    journal.count_uploadable(at, event);
                }
                journal.count_recovered(&names, at, stored, bytes);
            }
            (LogRecord::Backfilled { name, .. } | LogRecord::Redelivered { name, .. }, Some(_)) => {
                journal.count_recovered(std::slice::from_ref(name), at, stored, bytes);
            }
            (LogRecord::Received { excluded, .. } | LogRecord::ReceivedLate { excluded, .. }, Some(event)) => {
                let mut names = self.subscriptions.matches(event);
                names.retain(|name| !excluded.contains(name));
                journal.count_recovered(&names, at, stored, bytes);
            }
            _ if let Some(message) = record.as_queued() => {
                journal.count_recovered(std::slice::from_ref(&message.set), at, stored, bytes);
            }
            (LogRecord::Defined { name, .. }, _) if journal.ledger().is_set(name) => {}
            (LogRecord::Defined { name, filter, .. }, _) => {
                self.subscriptions.register(name, &Arc::new(filter.clone()), net)
            }
            (LogRecord::Deleted { name }, _) => self.subscriptions.unregister(name, net),
            _ => {}
        }
        journal.note_expiry(stored, event, &net.cx);
        journal.apply_recovered(at, record, event);
    }

    /// Indexes the sets of the recovered ledger, and appends the messages that its last event lacks.
    fn recover_sets(&mut self, last: LastEvent, journal: &mut Journal, net: &mut Network) {
        if !self.sets.index_recovered(journal, net) {
            self.on_storage_failed("a filter set has a filter of a newer version".into(), journal, &mut net.cx);
        } else if let Some(CutOff { id, age, event, hits }) = self.sets.find_cut_off(last, journal, &net.cx) {
            stores!(self).append_messages(&hits, Incoming { id, age, event: &event }, journal, &mut net.cx);
        }
    }
}
