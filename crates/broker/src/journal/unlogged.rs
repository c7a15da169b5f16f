//! The changes of the ledger that no entry makes by itself. They need the matcher or the network, or have to work
//! without a log. The next checkpoint stores them.

use super::Journal;
use super::retained::RetainedMap;
use super::sessions::SessionTable;
use super::span::Span;
use super::subscription::Subscription;
use crate::context::Context;
use crate::{BrokerId, Position, Time};
use std::collections::BTreeMap;
use std::sync::Arc;

impl Journal {
    /// Adds an event that is about to be appended to backlogs.
    pub(crate) fn count_waiting(&mut self, names: &[Arc<str>], bytes: u64, cx: &Context) {
        for name in names {
            if let Some(subscription) = self.ledger.subscriptions.get_mut(name) {
                subscription.add_to_backlog(cx.uptime(), bytes);
                subscription.unstored += 1;
            }
        }
    }

    /// Adds an event that an earlier incarnation has stored to backlogs.
    pub(crate) fn count_recovered(&mut self, names: &[Arc<str>], at: Position, stored: Time, bytes: u64) {
        for name in names {
            if let Some(subscription) = self.ledger.subscriptions.get_mut(name) {
                subscription.add_to_backlog(stored, bytes);
                subscription.extend_span(at);
            }
        }
    }

    /// Notes that the notice of a subscription's next dead letter joins the backlogs of these subscriptions.
    pub(crate) fn count_taken_dead_letter(&mut self, name: &str, takers: &[Arc<str>]) {
        if takers.iter().any(|taker| **taker != *name) {
            self.ledger.change(name, |it| {
                it.weights.taken_dead_letters = it.weights.taken_dead_letters.min(it.details.dead_letters) + 1;
            });
        }
    }

    /// Counts an event of a subscription's backlog as stored, and returns the subscription.
    pub(crate) fn count_stored(&mut self, name: &str, at: Position) -> Option<&Subscription> {
        let subscription = self.ledger.subscriptions.get_mut(name)?;
        subscription.unstored = subscription.unstored.saturating_sub(1);
        subscription.extend_span(at);
        Some(subscription)
    }

    /// Notes that a count has read a subscription's whole span. If it found nothing, no consumer has to read it again.
    pub(crate) fn note_complete_count(&mut self, name: &str) {
        let subscription = self.ledger.subscriptions.get_mut(name);
        if let Some(subscription) = subscription.filter(|it| it.has_nothing_to_read(self.ledger.last_missing)) {
            subscription.span = Span::default();
        }
    }

    /// Removes a subscription whose backlog a session has adopted.
    pub(crate) fn remove_adopted(&mut self, name: &str) {
        self.ledger.subscriptions.remove(name);
    }

    /// The sessions, to which the caller applies their entries.
    pub(crate) fn sessions_mut(&mut self) -> &mut SessionTable {
        &mut self.ledger.sessions
    }

    pub(crate) fn remote_homes_mut(&mut self) -> &mut BTreeMap<BrokerId, Position> {
        &mut self.ledger.remote_homes
    }

    /// Stops waiting for a broker that has deleted its last durable subscription.
    pub(crate) fn forget_home(&mut self, broker: BrokerId) {
        self.ledger.homes.remove(&broker);
    }

    pub(crate) fn retained_mut(&mut self) -> &mut RetainedMap {
        &mut self.ledger.retained
    }
}
