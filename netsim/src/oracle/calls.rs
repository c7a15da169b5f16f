//! The oracle's rules for `wait-uploaded` and `sync`, besides that for the [uploads](super::uploads).
//!
//! 1. After a success, two archives have each event if a second hub could store it.
//! 2. After a successful `sync`, the leaf's durable subscriptions have the events that a reachable core broker had
//!    accepted or archived before the leaf's path began.
//! 3. In a converged network whose brokers can all store, `sync` succeeds, or reports a loss and then succeeds.

use super::reliable::ReliableEvent;
use crate::World;
use crate::world::restrictions::is_permitted;
use enroute_types::{Refusal, RejectionKind, Time};
use std::time::Duration;

/// Core brokers know each other after they have been connected for this long.
const ACQUAINTANCE_TIME: Duration = Duration::from_secs(60);
/// The longest commit of a simulated disk, so that an event has been accepted this long after its publication.
const COMMIT_TIME: Duration = Duration::from_secs(5);
/// The log entry which says that a call has reported a loss.
const LOSS_REPORT: [u8; 2] = [45, 1];

impl World {
    pub(crate) fn note_failed_call(&mut self, leaf: usize, refusal: &Refusal) {
        self.oracle.history.count("uploads_unconfirmed");
        self.oracle.uploads.failures.insert(leaf, refusal.to_string());
        if refusal.rejection().is_some_and(|it| it.kind == RejectionKind::UploadLost) {
            self.oracle.history.count("upload_losses_reported");
        }
    }

    /// Notes the entry with which a leaf fails its calls for a loss. A crash can end those before their replies.
    pub(crate) fn note_loss_report(&mut self, leaf: usize, entry: &[u8]) {
        if entry == LOSS_REPORT {
            self.oracle.uploads.note_reported_loss(leaf, self.oracle.history.moment());
        }
    }

    /// Whether two core brokers have been connected from well before a time until now.
    fn have_known_each_other(&self, one: usize, other: usize, time: Time) -> bool {
        one == other
            || self.net.paths.connected_since(one, other, self.now).is_some_and(|it| it + ACQUAINTANCE_TIME <= time)
    }

    /// Applies rule 1 to an event of a leaf that has had one proxy since.
    pub(super) fn lacks_second_archive(&self, event: &ReliableEvent, proxy: usize) -> bool {
        let uploads = &self.oracle.uploads;
        let mut others = (0..self.hosts.len()).filter(|hub| *hub != proxy && !self.net.is_leaf(*hub));
        let could_store = |hub: usize| {
            let disk = &self.hosts[hub].disk;
            uploads.has_archived_since(hub, event)
                && self.have_known_each_other(proxy, hub, event.time)
                && !(disk.has_had_fault || disk.retention.has_limit())
        };
        uploads.has_archived_since(proxy, event)
            && others.clone().any(could_store)
            && !others.any(|hub| self.log(hub).has_archived(&event.event))
    }

    /// Checks a `sync` that began at a moment.
    pub(crate) fn check_sync(&mut self, leaf: usize, asked: u64) {
        self.check_confirmed_upload(leaf, asked);
        self.oracle.history.count("syncs_confirmed");
        let hubs = &self.oracle.reliable.hubs;
        let hub = hubs.last(leaf).and_then(|id| self.hosts.iter().position(|it| it.id == id));
        let Some((hub, began)) = hub.zip(hubs.attached_at(leaf)).filter(|_| !self.has_clone()) else { return };
        let settled = Time(began.0.saturating_sub(COMMIT_TIME.as_micros() as u64));
        let is_whole = |core: usize| !self.hosts[core].disk.retention.has_limit();
        // Only the comparisons bypass a hub whose disk hangs.
        let are_disks_sound = self.hosts.iter().all(|it| !it.disk.has_had_fault);
        let has_offered = |core: usize, event: &ReliableEvent| {
            let has_archived = || {
                let archived = self.log(core).archived_at(&event.event);
                are_disks_sound
                    && [core, hub]
                        .into_iter()
                        .all(|it| is_whole(it) && self.oracle.uploads.has_archived_since(it, event))
                    && archived.is_some_and(|at| self.hosts[core].disk.was_committed_before(at, settled))
            };
            !self.net.is_leaf(core)
                && self.have_known_each_other(hub, core, began)
                && (core == event.host || has_archived())
        };
        let is_due = |event: &ReliableEvent| {
            let is_intact = |host: usize| !self.hosts[host].disk.has_had_fault;
            event.is_durable
                && event.was_acknowledged_by(asked)
                && event.time + COMMIT_TIME <= began
                && !event.has_expired(self.now)
                && (0..self.hosts.len()).any(|core| has_offered(core, event))
                && is_permitted(&self.settings.bounds, [event.host, leaf], &event.event)
                && is_intact(leaf)
                && is_intact(event.host)
                && self.log(event.host).lost(event).is_none()
        };
        let mut due = self.oracle.reliable.acknowledged().filter(|(_, event)| is_due(event));
        let missing = due.find_map(|(number, event)| {
            let mut owed = self.subscriptions_owed(number, event).filter(|(home, _)| *home == leaf);
            let (_, name) = owed.find(|(_, name)| !self.log(leaf).has_committed_for(&event.event, name))?;
            Some(format!("leaf {} has synced without publication {number} for {name}", self.hosts[leaf].name))
        });
        drop(due);
        if let Some(complaint) = missing {
            self.complain(complaint);
        }
    }
}
