//! Moves the backlogs of durable subscriptions into a session's queue.
//!
//! Release 0.1.1 kept one durable subscription for each topic filter of an MQTT session. A scan **collects** the
//! positions of their unacknowledged events, and events that are appended meanwhile are added. One entry then deletes
//! the subscriptions and queues the events, so a crash leaves either the old form or the new one.

use crate::context::Context;
use crate::interest::Network;
use crate::streams::durable::homes::announce_home;
use crate::streams::durable::scan::{Outcome, Scan, Task};
use crate::streams::durable::{Durables, Lower};
use crate::streams::journal::{Entry, Journal, SessionRecord, Step};
use crate::{After, Position, Refusal};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Debug, Default)]
pub(crate) struct Adoptions {
    backlogs: BTreeMap<Arc<str>, Backlog>,
    /// The subscriptions for the next scan.
    queued: BTreeSet<Arc<str>>,
    is_scanning: bool,
    /// Whether a scan has ended since [`Durables::take_adoption_news`].
    has_news: bool,
}

#[derive(Debug, Default)]
struct Backlog {
    events: BTreeSet<Position>,
    outcome: Option<Outcome>,
}

/// The subscriptions of one scan.
#[derive(Debug)]
pub(crate) struct AdoptionScan(BTreeSet<Arc<str>>);

impl Durables {
    /// Adds the event that has just been appended to the backlogs that are being collected.
    pub(crate) fn collect_appended(&mut self, journal: &Journal) {
        let backlogs = &mut self.adoptions.backlogs;
        if !backlogs.is_empty() {
            for name in journal.last_recipients() {
                if let Some(backlog) = backlogs.get_mut(name) {
                    backlog.events.insert(journal.last_appended());
                }
            }
        }
    }

    pub(crate) fn visit_for_adoption(&mut self, scan: &AdoptionScan, entry: &Entry, journal: &Journal, cx: &Context) {
        for (name, _) in self.backlogs_with(entry, journal, cx) {
            if let Some(backlog) = self.adoptions.backlogs.get_mut(&name).filter(|_| scan.0.contains(&name)) {
                backlog.events.insert(entry.at);
            }
        }
    }

    pub(crate) fn take_adoption_news(&mut self) -> bool {
        std::mem::take(&mut self.adoptions.has_news)
    }

    /// Discards the collected backlogs of an adoption that does not take place.
    pub(crate) fn abandon_adoption(&mut self, names: &[Arc<str>]) {
        for name in names {
            self.adoptions.backlogs.remove(name);
        }
    }

    /// Starts to collect the backlogs of subscriptions, and returns whether all are complete.
    pub(crate) fn collect_backlogs(&mut self, names: &[Arc<str>], lower: &mut Lower, net: &mut Network) -> bool {
        let adoptions = &mut self.adoptions;
        let mut is_complete = true;
        for name in names {
            let subscription = lower.journal.ledger().subscriptions.get(name);
            let Some(subscription) = subscription.filter(|it| it.set.is_none()) else { continue };
            let is_empty = subscription.waiting == 0 && !subscription.details.needs_count;
            let backlog = adoptions.backlogs.entry(name.clone()).or_insert_with(|| {
                adoptions.queued.extend((!is_empty).then(|| name.clone()));
                Backlog { events: BTreeSet::new(), outcome: is_empty.then_some(Outcome::Complete) }
            });
            is_complete &= backlog.outcome.is_some();
        }
        self.scan_for_adoption(lower, net);
        is_complete
    }

    fn scan_for_adoption(&mut self, lower: &mut Lower, net: &mut Network) {
        let adoptions = &mut self.adoptions;
        if adoptions.is_scanning || adoptions.queued.is_empty() {
            return;
        }
        adoptions.is_scanning = true;
        let (names, end) = (std::mem::take(&mut adoptions.queued), lower.journal.last_appended());
        let cursors = names.iter().filter_map(|name| Some(lower.journal.ledger().subscriptions.get(name)?.cursor()));
        let after = After::Position(cursors.min().unwrap_or(end));
        let scan = Scan { after, end, task: Task::Adopt(AdoptionScan(names)) };
        self.scan_when_stored(scan, lower, net);
    }

    pub(crate) fn finish_adoption_scan(
        &mut self,
        scan: AdoptionScan,
        outcome: Outcome,
        lower: &mut Lower,
        net: &mut Network,
    ) {
        let adoptions = &mut self.adoptions;
        (adoptions.is_scanning, adoptions.has_news) = (false, true);
        // A subscription that is queued again has lost a part of this scan.
        for name in scan.0.difference(&adoptions.queued) {
            if let Some(backlog) = adoptions.backlogs.get_mut(name) {
                backlog.outcome = Some(outcome);
            }
        }
        self.scan_for_adoption(lower, net);
    }

    /// Ends the subscriptions whose backlogs are complete, and returns the step that the caller has to apply.
    pub(crate) fn adopt(&mut self, names: &[Arc<str>], lower: &mut Lower, net: &mut Network) -> Result<Step, Refusal> {
        let (mut subscriptions, mut events) = (Vec::new(), BTreeSet::new());
        for name in names {
            let backlog = self.adoptions.backlogs.remove(name);
            let Some((backlog, subscription)) = backlog.zip(lower.journal.ledger().subscriptions.get(name)) else {
                continue;
            };
            if backlog.outcome != Some(Outcome::Complete) {
                return Err(Refusal::StorageFailed { reason: format!("cannot read the backlog of '{name}'") });
            }
            events.extend(backlog.events.into_iter().filter(|at| !subscription.acked.has(*at)));
            subscriptions.push(name.clone());
        }
        for name in &subscriptions {
            self.created.remove(name);
            self.histories.remove(name);
            self.replaced_filters.remove(name);
            self.end_consumers(name, None, &mut net.cx);
            self.stop_backfill(name, lower, net);
            announce_home(name, false, net);
        }
        Ok(Step::Adopt { subscriptions, events: events.into_iter().collect() })
    }

    /// Removes the subscriptions that an entry moves into a session, before that entry is applied.
    pub(crate) fn remove_adopted_by(&mut self, record: &SessionRecord, journal: &mut Journal, net: &mut Network) {
        if let SessionRecord::Changed { step: Step::Adopt { subscriptions, .. }, .. } = record {
            for subscription in subscriptions {
                self.remove_durable(subscription, net);
                journal.remove_adopted(subscription);
            }
        }
    }

    /// Whether a session has an event to deliver or an adoption to finish.
    #[inline]
    pub(crate) fn has_session_work(&self) -> bool {
        self.sessions.has_ready_session() || self.adoptions.has_news
    }
}
