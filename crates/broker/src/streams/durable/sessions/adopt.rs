//! Moves the backlogs of durable subscriptions into a session's queue.
//!
//! Release 0.1.1 kept one durable subscription for each topic filter of an MQTT session. A scan **collects** the
//! positions of their unacknowledged events, and events that are appended meanwhile are added. One entry then deletes
//! the subscriptions and queues the events, so a crash leaves either the old form or the new one.

use super::table::Step;
use crate::context::Context;
use crate::interest::Network;
use crate::recipients::Recipients;
use crate::streams::Streams;
use crate::streams::durable::homes::announce_home;
use crate::streams::durable::scan::{Outcome, Scan, Task};
use crate::streams::durable::{Entry, OnCommit, Storage};
use crate::{After, Position, Refusal};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Debug, Default)]
pub(super) struct Adoptions {
    backlogs: BTreeMap<Arc<str>, Backlog>,
    /// The subscriptions for the next scan.
    queued: BTreeSet<Arc<str>>,
    is_scanning: bool,
    /// Whether a scan has ended since [`Storage::take_adoption_news`].
    pub(super) has_news: bool,
}

#[derive(Debug, Default)]
struct Backlog {
    events: BTreeSet<Position>,
    outcome: Option<Outcome>,
}

/// The subscriptions of one scan.
#[derive(Debug)]
pub(crate) struct AdoptionScan(BTreeSet<Arc<str>>);

impl Storage {
    /// Adds an event that is being appended to the backlogs that are being collected.
    pub(in crate::streams::durable) fn collect_appended(&mut self, at: Position, action: &OnCommit) {
        let backlogs = &mut self.sessions.adoptions.backlogs;
        if let OnCommit::Publish(.., names) | OnCommit::DeadLetter(_, names) | OnCommit::Deliver(.., names) = action
            && !backlogs.is_empty()
        {
            for name in names {
                if let Some(backlog) = backlogs.get_mut(name) {
                    backlog.events.insert(at);
                }
            }
        }
    }

    pub(crate) fn visit_for_adoption(&mut self, scan: &AdoptionScan, entry: &Entry, cx: &Context) {
        for (name, _) in self.backlogs_with(entry, cx) {
            if let Some(backlog) = self.sessions.adoptions.backlogs.get_mut(&name).filter(|_| scan.0.contains(&name)) {
                backlog.events.insert(entry.at);
            }
        }
    }

    pub(crate) fn take_adoption_news(&mut self) -> bool {
        std::mem::take(&mut self.sessions.adoptions.has_news)
    }

    /// Discards the collected backlogs of an adoption that does not take place.
    pub(crate) fn abandon_adoption(&mut self, names: &[Arc<str>]) {
        for name in names {
            self.sessions.adoptions.backlogs.remove(name);
        }
    }
}

impl Streams {
    /// Starts to collect the backlogs of subscriptions, and returns whether all are complete.
    pub(crate) fn collect_backlogs(&mut self, names: &[Arc<str>], local: &mut Recipients, net: &mut Network) -> bool {
        let adoptions = &mut self.storage.sessions.adoptions;
        let mut is_complete = true;
        for name in names {
            let Some(subscription) = self.storage.ledger.subscriptions.get(name) else { continue };
            let is_empty = subscription.waiting == 0 && !subscription.details.needs_count;
            let backlog = adoptions.backlogs.entry(name.clone()).or_insert_with(|| {
                adoptions.queued.extend((!is_empty).then(|| name.clone()));
                Backlog { events: BTreeSet::new(), outcome: is_empty.then_some(Outcome::Complete) }
            });
            is_complete &= backlog.outcome.is_some();
        }
        self.scan_for_adoption(local, net);
        is_complete
    }

    fn scan_for_adoption(&mut self, local: &mut Recipients, net: &mut Network) {
        let adoptions = &mut self.storage.sessions.adoptions;
        if adoptions.is_scanning || adoptions.queued.is_empty() {
            return;
        }
        adoptions.is_scanning = true;
        let (names, end) = (std::mem::take(&mut adoptions.queued), self.storage.appended());
        let cursors = names.iter().filter_map(|name| Some(self.storage.ledger.subscriptions.get(name)?.cursor()));
        let after = After::Position(cursors.min().unwrap_or(end));
        let scan = Scan { after, end, task: Task::Adopt(AdoptionScan(names)) };
        self.when_stored(OnCommit::Scan(Box::new(scan)), local, net);
    }

    pub(in crate::streams::durable) fn finish_adoption_scan(
        &mut self,
        scan: AdoptionScan,
        outcome: Outcome,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let adoptions = &mut self.storage.sessions.adoptions;
        (adoptions.is_scanning, adoptions.has_news) = (false, true);
        // A subscription that is queued again has lost a part of this scan.
        for name in scan.0.difference(&adoptions.queued) {
            if let Some(backlog) = adoptions.backlogs.get_mut(name) {
                backlog.outcome = Some(outcome);
            }
        }
        self.scan_for_adoption(local, net);
    }

    /// Ends the subscriptions whose backlogs are complete, and returns the step that the caller has to apply.
    pub(crate) fn adopt(&mut self, names: &[Arc<str>], net: &mut Network) -> Result<Step, Refusal> {
        let (mut subscriptions, mut events) = (Vec::new(), BTreeSet::new());
        for name in names {
            let backlog = self.storage.sessions.adoptions.backlogs.remove(name);
            let Some((backlog, subscription)) = backlog.zip(self.storage.ledger.subscriptions.get(name)) else {
                continue;
            };
            if backlog.outcome != Some(Outcome::Complete) {
                return Err(Refusal::StorageFailed { reason: format!("cannot read the backlog of '{name}'") });
            }
            events.extend(backlog.events.into_iter().filter(|at| !subscription.acked.has(*at)));
            subscriptions.push(name.clone());
        }
        for name in &subscriptions {
            self.storage.created.remove(name);
            self.storage.end_consumers(name, None, &mut net.cx);
            self.stop_backfill(name, net);
            announce_home(name, false, net);
        }
        Ok(Step::Adopt { subscriptions, events: events.into_iter().collect() })
    }
}
