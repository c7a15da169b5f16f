//! Moves the backlogs of durable subscriptions into a session's queue.
//!
//! Release 0.1.1 kept one durable subscription for each topic filter of an MQTT session. A scan **collects** the
//! positions of their unacknowledged events, and events that are appended meanwhile are added. One entry then deletes
//! the subscriptions and queues the events, so a crash leaves either the old form or the new one.

use crate::common::invariants::{Checked, ensure};
use crate::context::Context;
use crate::durable::scan::{Outcome, Scan};
use crate::durable::subscriptions::{SubscriptionStore, Waiting};
use crate::journal::{Entry, Journal, SessionRecord, Step};
use crate::overlay::interest::Network;
use crate::{After, Position, Refusal};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(crate) struct Adoptions {
    backlogs: BTreeMap<Arc<str>, Backlog>,
    /// The subscriptions for the next scan.
    queued: BTreeSet<Arc<str>>,
    is_scanning: bool,
    /// Whether a scan has ended since [`Adoptions::take_news`].
    has_news: bool,
}

#[derive(Debug, Default)]
struct Backlog {
    events: BTreeSet<Position>,
    outcome: Option<Outcome>,
}

/// The subscriptions of one scan.
#[derive(Debug)]
pub(crate) struct AdoptionScan {
    names: BTreeSet<Arc<str>>,
}

/// The subscriptions that move into a session, and their unacknowledged events.
pub(crate) struct Adopted {
    pub(crate) subscriptions: Vec<Arc<str>>,
    pub(crate) events: Vec<Position>,
}

impl Adoptions {
    pub(crate) fn check_invariants(&self) -> Checked {
        ensure!(self.is_scanning || self.queued.is_empty(), "a backlog waits for a scan that does not start");
        Ok(())
    }

    #[inline]
    pub(crate) fn has_news(&self) -> bool {
        self.has_news
    }

    pub(crate) fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    /// Adds the event that has just been appended to the backlogs that are being collected.
    pub(crate) fn collect_appended(&mut self, journal: &Journal) {
        if !self.backlogs.is_empty() {
            for name in journal.last_recipients() {
                if let Some(backlog) = self.backlogs.get_mut(name) {
                    backlog.events.insert(journal.last_appended());
                }
            }
        }
    }

    /// Discards the collected backlogs of an adoption that does not take place.
    pub(crate) fn abandon(&mut self, names: &[Arc<str>]) {
        for name in names {
            self.backlogs.remove(name);
        }
    }

    /// Starts to collect the backlogs of subscriptions, and returns whether all are complete.
    pub(crate) fn collect(&mut self, names: &[Arc<str>], journal: &Journal) -> bool {
        let mut is_complete = true;
        for name in names {
            let subscription = journal.ledger().subscriptions.get(name);
            let Some(subscription) = subscription.filter(|it| it.set.is_none()) else { continue };
            let is_empty = subscription.waiting == 0 && !subscription.details.needs_count;
            let backlog = self.backlogs.entry(name.clone()).or_insert_with(|| {
                self.queued.extend((!is_empty).then(|| name.clone()));
                Backlog { events: BTreeSet::new(), outcome: is_empty.then_some(Outcome::Complete) }
            });
            is_complete &= backlog.outcome.is_some();
        }
        is_complete
    }

    /// Returns a scan for the queued subscriptions, unless one is running.
    pub(crate) fn begin_scan(&mut self, journal: &Journal) -> Option<Scan<AdoptionScan>> {
        if self.is_scanning || self.queued.is_empty() {
            return None;
        }
        self.is_scanning = true;
        let (names, end) = (std::mem::take(&mut self.queued), journal.last_appended());
        let cursors = names.iter().filter_map(|name| Some(journal.ledger().subscriptions.get(name)?.cursor()));
        let after = After::Position(cursors.min().unwrap_or(end));
        Some(Scan { after, end, task: AdoptionScan { names } })
    }

    pub(crate) fn visit(
        &mut self,
        scan: &AdoptionScan,
        entry: &Entry,
        subscriptions: &mut SubscriptionStore,
        journal: &Journal,
        cx: &Context,
    ) {
        for Waiting { name, .. } in subscriptions.backlogs_with(entry, journal, cx) {
            if let Some(backlog) = self.backlogs.get_mut(&name).filter(|_| scan.names.contains(&name)) {
                backlog.events.insert(entry.at);
            }
        }
    }

    pub(crate) fn finish_scan(&mut self, scan: AdoptionScan, outcome: Outcome) {
        (self.is_scanning, self.has_news) = (false, true);
        // A subscription that is queued again has lost a part of this scan.
        for name in scan.names.difference(&self.queued) {
            if let Some(backlog) = self.backlogs.get_mut(name) {
                backlog.outcome = Some(outcome);
            }
        }
    }

    /// Takes the backlogs of subscriptions, which must be complete.
    pub(crate) fn take(&mut self, names: &[Arc<str>], journal: &Journal) -> Result<Adopted, Refusal> {
        let (mut subscriptions, mut events) = (Vec::new(), BTreeSet::new());
        for name in names {
            let backlog = self.backlogs.remove(name);
            let Some((backlog, subscription)) = backlog.zip(journal.ledger().subscriptions.get(name)) else {
                continue;
            };
            if backlog.outcome != Some(Outcome::Complete) {
                return Err(Refusal::StorageFailed { reason: format!("cannot read the backlog of '{name}'") });
            }
            events.extend(backlog.events.into_iter().filter(|at| !subscription.acked.has(*at)));
            subscriptions.push(name.clone());
        }
        Ok(Adopted { subscriptions, events: events.into_iter().collect() })
    }
}

/// Removes the subscriptions that an entry moves into a session, before that entry is applied.
pub(crate) fn remove_adopted_by(
    record: &SessionRecord,
    store: &mut SubscriptionStore,
    journal: &mut Journal,
    net: &mut Network,
) {
    if let SessionRecord::Changed { step: Step::Adopt { subscriptions, .. }, .. } = record {
        for subscription in subscriptions {
            store.unregister(subscription, net);
            journal.remove_adopted(subscription);
        }
    }
}
