//! The oracle's rules for the events that a leaf deletes from its log, which hold in every scenario.
//!
//! An event is **uploaded** when it is in the committed log of each core broker whose durable subscription is owed it,
//! and in the committed archive of the leaf's proxy.
//!
//! 1. Under `refuse`, disk pressure or within its share of the [budget](super::backlogs), a leaf deletes only uploaded events. No gap
//!    excuses a violation.
//! 2. Otherwise, a leaf that deletes any other event raises the alarm.
//! 3. In a converged network whose brokers can all store, a leaf keeps no segment for another broker. It is within its
//!    limits, and it deletes the segments that it has sealed by then without the alarm. A full leaf prevents convergence
//!    until it has asked its proxy again, which it must do within a minute.
//! 4. When a wait for the upload succeeds, the events that the leaf had acknowledged before it are uploaded. Under
//!    either policy, that includes the absent homes. An event that rules 1 and 2 have let the leaf delete is owed only
//!    to the archive of a proxy. The [rules for calls](super::calls) add to this.
//!
//! # Exceptions
//!
//! - Local events stay at their site, and readers get a gap for those that a hub's rule forbids.
//! - A subscription or an archive that began after the event gets what remains, and so does a subscription at a leaf.
//! - The proxy [awaits](World::awaits) an absent home only for a leaf under `refuse` or for rule 4, and only if it knows that home.
//! - Under `evict`, rule 4 omits a home with an archive if the proxy has one too.
//! - After a call has reported a loss, later calls owe nothing for the segments that were deleted with the alarm.
//! - A leaf that was restored may delete events that no archive could take, and a call that has failed has reported them.
//! - The proxy cannot [know](World::may_be_unknown) a subscription that was created or widened during that absence. The rules
//!   for durable subscriptions then demand a gap.
//! - A broker cannot tell what a leaf has deleted during its absence, so it gets a gap even if it wanted none of that.
//! - Nothing is promised for the events from before a restore or damage, for those of a retired leaf, or in a network
//!   with a clone.

use super::bundles::has_copy;
use super::durable::DurableId;
use super::reliable::ReliableEvent;
use crate::World;
use crate::world::restrictions::is_permitted;
use enroute_broker::LogEntry;
use enroute_types::{Position, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A part of the warning that accompanies the problem `events_evicted` of a leaf.
const ALARM: &str = "this leaf may not have sent yet";

/// The least time for which a proxy awaits an absent home. It records a contact only once a day.
const AWAITED_TIME: Duration = Duration::from_hours(6 * 24);

/// The longest time between two questions of a leaf whose segment waits for its deletion.
const QUESTION_INTERVAL: Duration = Duration::from_secs(60);

/// The state of these rules. Brokers are identified by their indices.
#[derive(Debug, Default)]
pub(crate) struct Uploads {
    /// The end of the last segment that exceeded a limit under `evict`.
    evictable: BTreeMap<usize, Position>,
    /// The leaves that have raised the alarm since their last release.
    alarmed: BTreeSet<usize>,
    /// The end of the last segment that a leaf has deleted with the alarm. Bundles can keep the events that it has lost.
    alarmed_upto: BTreeMap<usize, Position>,
    /// The end of the last segment that was sealed when rule 3 applied.
    releasable: BTreeMap<usize, Position>,
    /// The moments at which the brokers took the policy `refuse`, began to archive, and last lost a part of their logs.
    refuses_since: BTreeMap<usize, u64>,
    archives_since: BTreeMap<usize, u64>,
    damaged_at: BTreeMap<usize, u64>,
    /// The times of the moments at which requests about durable subscriptions were answered.
    reply_times: BTreeMap<u64, Time>,
    /// The core brokers in whose absence a leaf has deleted an event that they had not announced an interest in.
    passed_over: BTreeSet<usize>,
    /// The publications that were uploaded when their leaves deleted them. A bundle may keep one for another owner.
    released: BTreeSet<usize>,
    /// The moments at which the calls of each leaf have reported a loss, and its `alarmed_upto` then.
    reported_losses: BTreeMap<usize, Vec<(u64, Option<Position>)>>,
    /// The last failure of each leaf's calls, unless one has succeeded since.
    pub(crate) failures: BTreeMap<usize, String>,
}

impl Uploads {
    pub(crate) fn note_policy(&mut self, host: usize, refuses: bool, moment: u64) {
        if refuses {
            self.refuses_since.entry(host).or_insert(moment);
        } else {
            self.refuses_since.remove(&host);
        }
    }

    pub(crate) fn note_archive(&mut self, host: usize, is_enabled: bool, moment: u64) {
        if is_enabled {
            self.archives_since.entry(host).or_insert(moment);
        } else {
            self.archives_since.remove(&host);
        }
    }

    pub(crate) fn note_damage(&mut self, host: usize, moment: u64) {
        self.damaged_at.insert(host, moment);
        self.evictable.remove(&host);
        self.alarmed_upto.remove(&host);
        self.releasable.remove(&host);
    }

    pub(super) fn note_reported_loss(&mut self, leaf: usize, moment: u64) {
        self.reported_losses.entry(leaf).or_default().push((moment, self.alarmed_upto.get(&leaf).copied()));
    }

    fn reported_losses(&self, leaf: usize) -> impl Iterator<Item = (u64, Option<Position>)> {
        self.reported_losses.get(&leaf).into_iter().flatten().copied()
    }

    pub(crate) fn note_reply(&mut self, moment: u64, now: Time) {
        self.reply_times.insert(moment, now);
    }

    /// Whether a broker may have got a gap for events that a leaf did not have to keep for it.
    pub(crate) fn was_passed_over(&self, host: usize) -> bool {
        self.passed_over.contains(&host)
    }

    pub(crate) fn note_evictable(&mut self, host: usize, upto: Position) {
        self.evictable.insert(host, upto);
    }

    /// The position up to which a leaf must know that its events are uploaded.
    pub(super) fn known_upto(&self, leaf: usize) -> Position {
        self.releasable.get(&leaf).copied().unwrap_or_default()
    }

    pub(crate) fn note_warning(&mut self, host: usize, warning: &str) {
        if warning.contains(ALARM) {
            self.alarmed.insert(host);
        }
    }

    /// Notes that a leaf hears from a network that has changed, in which a new reader may need its earlier segments.
    pub(super) fn note_changed_readers(&mut self, leaf: usize) {
        self.releasable.remove(&leaf);
    }

    pub(super) fn has_archived_since(&self, host: usize, event: &ReliableEvent) -> bool {
        has_had_setting(&self.archives_since, host, event)
    }

    pub(super) fn is_damaged_since(&self, host: usize, event: &ReliableEvent) -> bool {
        self.damaged_at.get(&host).is_some_and(|moment| event.is_older(*moment))
    }
}

/// The reason for which a leaf takes its events for uploaded.
#[derive(Clone, Copy, PartialEq)]
enum Asker {
    Retention,
    Client,
}

/// Whether a broker has had a setting from before an event on.
fn has_had_setting(since: &BTreeMap<usize, u64>, host: usize, event: &ReliableEvent) -> bool {
    since.get(&host).is_some_and(|moment| !event.is_older(*moment))
}

impl World {
    /// Checks the release of a broker's log up to a position, which has deleted these entries.
    pub(crate) fn check_release(&mut self, host: usize, upto: Position, deleted: &[LogEntry]) {
        let has_alarm = self.oracle.uploads.alarmed.remove(&host);
        if !self.net.is_leaf(host) || self.has_clone() {
            return;
        }
        self.oracle.history.count("leaf_releases_checked");
        self.note_absent_brokers(host, deleted);
        let is_uploaded = |it: &(usize, &ReliableEvent)| {
            !self.proxies_since(host, it.1.time).is_empty()
                && self.missing_upload(host, [*it], Asker::Retention).is_none()
        };
        let released = Vec::from_iter(self.events_among(host, deleted).filter(is_uploaded).map(|(number, _)| number));
        self.oracle.uploads.released.extend(released);
        let uploads = &self.oracle.uploads;
        let may_evict = uploads.evictable.get(&host) == Some(&upto);
        let is_releasable = uploads.releasable.get(&host).is_some_and(|end| upto <= *end);
        let name = self.hosts[host].name.clone();
        if has_alarm && is_releasable {
            self.complain(format!("leaf {name} raises a false alarm for a segment that a converged network had read"));
        }
        if has_alarm && may_evict {
            self.oracle.uploads.alarmed_upto.insert(host, upto);
            return;
        }
        let alarmed_upto = self.oracle.uploads.alarmed_upto.get(&host).copied();
        let events = self.events_deleted_with(host, deleted).filter(|(_, it)| alarmed_upto < it.id.map(Position::from));
        if let Some(missing) = self.missing_upload(host, events, Asker::Retention) {
            let verb = if may_evict { "evicts without an alarm" } else { "deletes an event too early:" };
            self.complain(format!("leaf {name} {verb} {missing}"));
        }
    }

    /// Checks rule 4 for a wait that began at a moment.
    pub(crate) fn check_confirmed_upload(&mut self, host: usize, asked: u64) {
        self.oracle.uploads.failures.remove(&host);
        if self.has_clone() {
            return;
        }
        self.oracle.history.count("uploads_confirmed");
        let entries = Vec::from_iter(self.hosts[host].disk.log.entries().cloned());
        let uploads = &self.oracle.uploads;
        let lost_upto =
            uploads.reported_losses(host).filter(|(moment, _)| *moment <= asked).map(|(_, upto)| upto).last();
        let is_due = |event: &ReliableEvent| {
            event.was_acknowledged_by(asked) && lost_upto.flatten() < event.id.map(Position::from)
        };
        let events = self.events_among(host, &entries).filter(|(_, event)| is_due(event));
        if let Some(missing) = self.missing_upload(host, events, Asker::Client) {
            let name = &self.hosts[host].name;
            self.complain(format!("leaf {name} confirms the upload of {missing}"));
        }
    }

    /// Notes the core brokers that a refusing leaf has not waited for.
    fn note_absent_brokers(&mut self, leaf: usize, deleted: &[LogEntry]) {
        if !self.refuses_when_full(leaf) {
            return;
        }
        let mut passed_over = BTreeSet::new();
        let mut has_missed_event = false;
        for (number, event) in self.events_deleted_with(leaf, deleted) {
            let proxies = self.proxies_since(leaf, event.time);
            let is_absent = |host: &usize| {
                !self.net.is_leaf(*host)
                    && proxies.iter().any(|it| it != host && !self.net.paths.joined(*it, *host, event.time, self.now))
            };
            for host in (0..self.hosts.len()).filter(is_absent) {
                let owed: Vec<_> = self.subscriptions_owed(number, event).filter(|(home, _)| *home == host).collect();
                if owed.iter().all(|place| proxies.iter().any(|proxy| self.may_be_unknown(place, *proxy, event))) {
                    passed_over.insert(host);
                    has_missed_event |= owed.iter().any(|it| !self.log(host).has_committed_for(&event.event, &it.1));
                }
            }
        }
        if passed_over.iter().any(|host| self.net.paths.connected_since(leaf, *host, self.now).is_none()) {
            self.oracle.history.count("leaf_releases_without_a_broker");
        }
        if has_missed_event {
            self.oracle.history.count("leaf_releases_before_a_new_filter");
        }
        self.oracle.uploads.passed_over.append(&mut passed_over);
    }

    /// Checks rule 3 in a converged network.
    pub(crate) fn check_leaves_have_room(&mut self) {
        for leaf in self.leaves_owed_room() {
            let Some(sealed) = self.hosts[leaf].disk.log.closed().last().map(|last| last.at) else { continue };
            self.oracle.uploads.releasable.insert(leaf, sealed);
            if self.is_log_full(leaf) && !self.has_backlog(leaf) {
                let name = &self.hosts[leaf].name;
                self.complain(format!("leaf {name} stays full, although all brokers can store its events"));
            }
        }
    }

    /// Runs a quiet network until the leaves that would break rule 3 have room, or their next questions are overdue.
    /// Returns whether there are any.
    pub(crate) fn await_questions_of_full_leaves(&mut self) -> bool {
        let mut full = self.leaves_owed_room();
        full.retain(|leaf| self.is_log_full(*leaf) && !self.has_backlog(*leaf));
        let overdue_at = self.now + QUESTION_INTERVAL;
        while self.now < overdue_at && full.iter().any(|leaf| self.is_log_full(*leaf)) {
            self.run_for(Duration::from_secs(1));
        }
        !full.is_empty()
    }

    /// The leaves to which rule 3 applies.
    fn leaves_owed_room(&mut self) -> Vec<usize> {
        let has_limit = |leaf: &usize| self.hosts[*leaf].disk.retention.has_limit() && !self.is_gone(*leaf);
        let leaves: Vec<usize> = self.net.leaves.iter().copied().filter(has_limit).collect();
        if leaves.is_empty() || self.has_clone() || !self.can_all_store() { Vec::new() } else { leaves }
    }

    fn is_log_full(&self, host: usize) -> bool {
        self.is_over_size(host) || self.needs_room(host)
    }

    pub(crate) fn has_clone(&self) -> bool {
        self.hosts.iter().any(|it| it.has_clone)
    }

    /// Whether the brokers that are not retired are all connected, and have working disks and room in their logs.
    pub(crate) fn can_all_store(&mut self) -> bool {
        let parts = self.net.graph_with_leaves().parts();
        let expected: Vec<usize> = (0..self.hosts.len()).filter(|host| !self.is_gone(*host)).collect();
        expected.iter().all(|&host| {
            let is_connected = self.net.reaches_core(host) && parts[host] == parts[expected[0]];
            let is_working = self.hosts[host].core.is_some() && !self.hosts[host].disk.has_failed();
            let is_blocked = self.refuses_when_full(host) && self.is_over_size(host) && self.has_backlog(host);
            is_connected && is_working && !is_blocked
        })
    }

    /// Whether a broker's own subscriptions or sessions have unacknowledged events or dead letters.
    fn has_backlog(&mut self, host: usize) -> bool {
        let status = self.hosts[host].core.as_mut().map(|core| core.status_ext());
        status.is_some_and(|it| {
            it.durable_waiting + it.sessions_waiting > 0 || it.problems.iter().any(|it| it.kind == "dead_letters")
        })
    }

    /// Describes the first event among those of a leaf that is not uploaded.
    fn missing_upload<'a>(
        &self,
        leaf: usize,
        events: impl IntoIterator<Item = (usize, &'a ReliableEvent)>,
        asker: Asker,
    ) -> Option<String> {
        if self.oracle.gap_causes.retired.contains_key(&leaf) {
            return None;
        }
        let is_promised = |event: &ReliableEvent| {
            !event.has_expired(self.now)
                && !self.oracle.uploads.is_damaged_since(leaf, event)
                && self.site_of_local(event).is_none()
                && !event.is_forbidden
        };
        events.into_iter().filter(|(_, event)| is_promised(event)).find_map(|(number, event)| {
            let proxies = self.proxies_since(leaf, event.time);
            let is_released = asker == Asker::Client && self.oracle.uploads.released.contains(&number);
            let reader = self
                .lacking_subscription(number, event, &proxies, asker)
                .filter(|_| !is_released)
                .or_else(|| self.lacking_archive(event, &proxies, asker, is_released))?;
            let id = event.id.map_or(String::new(), |id| format!(" ({id})"));
            Some(format!("publication {number}{id}, which is not stored for {reader}"))
        })
    }

    /// The acknowledged durable events among a leaf's entries, with their numbers.
    fn events_among(&self, leaf: usize, entries: &[LogEntry]) -> impl Iterator<Item = (usize, &ReliableEvent)> {
        self.oracle.reliable.acknowledged().filter(move |(_, event)| {
            event.host == leaf
                && event.is_durable
                && event.id.is_some_and(|id| entries.iter().any(|it| it.at == id.into() || has_copy(it, id.into())))
        })
    }

    /// Those of deleted entries, unless the leaf has carried them.
    fn events_deleted_with(&self, leaf: usize, deleted: &[LogEntry]) -> impl Iterator<Item = (usize, &ReliableEvent)> {
        let is_carried = move |event: &ReliableEvent| event.id.is_some_and(|id| self.log(leaf).carries(id.into()));
        self.events_among(leaf, deleted).filter(move |(_, event)| !is_carried(event))
    }

    /// The stored subscriptions that are owed an event.
    pub(super) fn subscriptions_owed(&self, number: usize, event: &ReliableEvent) -> impl Iterator<Item = DurableId> {
        self.oracle.durable.owed(number, event).chain(self.readers.owed(number, event))
    }

    /// Whether a subscription has matched an event only since a time from which its home was apart from a proxy, until
    /// the event.
    fn may_be_unknown(&self, place: &DurableId, proxy: usize, event: &ReliableEvent) -> bool {
        let moment = self.oracle.durable.matches_since(place, &event.event);
        let confirmed_at = moment.and_then(|it| self.oracle.uploads.reply_times.get(&it));
        confirmed_at
            .is_some_and(|at| self.net.paths.connected_since(proxy, place.0, *at).is_none_or(|it| it > event.time))
    }

    /// The core brokers that may have answered a leaf since a time.
    fn proxies_since(&self, leaf: usize, time: Time) -> BTreeSet<usize> {
        let ids = self.oracle.reliable.hubs.since(leaf, time);
        ids.filter_map(|id| self.hosts.iter().position(|it| it.id == id)).collect()
    }

    /// Describes an awaited subscription that is owed an event, and whose broker has not committed it.
    fn lacking_subscription(
        &self,
        number: usize,
        event: &ReliableEvent,
        proxies: &BTreeSet<usize>,
        asker: Asker,
    ) -> Option<String> {
        let (home, name) = self.subscriptions_owed(number, event).find(|place @ (home, name)| {
            !self.net.is_leaf(*home)
                && !(asker == Asker::Client && self.may_rely_on_archive(*home, event, proxies))
                && is_permitted(&self.settings.bounds, [event.host, *home], &event.event)
                && proxies
                    .iter()
                    .all(|proxy| self.awaits(*proxy, *home, event, asker) && !self.may_be_unknown(place, *proxy, event))
                && !self.log(*home).has_committed_for(&event.event, name)
        })?;
        Some(format!("{name} at broker {home}"))
    }

    /// Whether a call may leave a home to copy an event from the archive of a proxy.
    fn may_rely_on_archive(&self, home: usize, event: &ReliableEvent, proxies: &BTreeSet<usize>) -> bool {
        let has_had_archive = |host: usize| self.hosts[host].has_archive || self.log(host).has_any_archive();
        !has_had_setting(&self.oracle.uploads.refuses_since, event.host, event)
            && !self.hosts[event.host].profile.keep_unwanted_local
            && has_had_archive(home)
            && proxies.iter().any(|proxy| *proxy != home && has_had_archive(*proxy))
    }

    /// Whether a proxy must have the answer of a home before it confirms an event.
    fn awaits(&self, proxy: usize, home: usize, event: &ReliableEvent, asker: Asker) -> bool {
        if proxy == home || self.net.paths.joined(proxy, home, event.time, self.now) {
            return true;
        }
        let uploads = &self.oracle.uploads;
        let disk = &self.hosts[proxy].disk;
        let is_in_force = |record: &LogEntry| {
            disk.was_committed_before(record.at, event.time) && disk.ran(self.now) < record.ran + AWAITED_TIME
        };
        self.log(proxy).records_of_home(self.hosts[home].id).any(is_in_force)
            && (asker == Asker::Client || has_had_setting(&uploads.refuses_since, event.host, event))
            && !uploads.is_damaged_since(proxy, event)
            && !self.oracle.gap_causes.retired.contains_key(&home)
    }

    /// Describes a proxy's archive, if all proxies have one that covers an event and none has committed it.
    fn lacking_archive(
        &self,
        event: &ReliableEvent,
        proxies: &BTreeSet<usize>,
        asker: Asker,
        is_released: bool,
    ) -> Option<String> {
        let leaf = &self.hosts[event.host];
        let uploads = &self.oracle.uploads;
        let may_diverge = leaf.was_restored || uploads.damaged_at.contains_key(&event.host);
        let is_reported = uploads.reported_losses(event.host).any(|(moment, _)| event.is_older(moment));
        let is_passed_over = may_diverge && (asker == Asker::Retention || is_reported);
        let is_covered = !leaf.profile.keep_unwanted_local && !is_passed_over && self.settings.bounds.is_empty();
        let lacks = |proxy: &usize| {
            has_had_setting(&self.oracle.uploads.archives_since, *proxy, event)
                && !self.log(*proxy).has_archived(&event.event)
        };
        let proxy = proxies.first().filter(|_| is_covered)?;
        if proxies.iter().all(lacks) {
            return Some(format!("the archive at broker {proxy}"));
        }
        (asker == Asker::Client && !is_released && proxies.len() == 1 && self.lacks_second_archive(event, *proxy))
            .then(|| "a second archive".into())
    }
}
