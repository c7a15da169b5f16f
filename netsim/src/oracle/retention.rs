//! Applies the rules for [backlogs](super::backlogs) and [limits](super::limits) to each broker that has a budget.
//!
//! The record of a loss is checked when the broker appends it. A gap then excuses only the entries that this owner has
//! lost by that record. Besides, a replay must not deliver an event that its source has only in a bundle.

use super::backlogs::{Backlogs, Owner};
use super::limits::Limits;
use crate::{SweepStep, World};
use bytes::Bytes;
use enroute_broker::Effect;
use enroute_types::{ClientId, EventId, Position, Time};
use std::collections::BTreeMap;

/// The state of these rules for one broker.
#[derive(Debug, Default)]
pub(crate) struct Audit {
    pub(crate) backlogs: Backlogs,
    limits: Limits,
    /// For each connection, the time of its last request for a replay, and the end of the deleted log then.
    replays: BTreeMap<ClientId, (Time, Position)>,
}

impl World {
    fn budget(&self, host: usize) -> Option<u64> {
        Some(self.hosts[host].disk.retention.budget).filter(|budget| *budget > 0)
    }

    /// Begins the audit of a log whose limits have been set.
    pub(crate) fn begin_audit(&mut self, host: usize) {
        let disk = &mut self.hosts[host].disk;
        let ran = disk.ran(self.now);
        disk.audit.limits.reset(disk.log.bytes(), ran);
        self.count_backlogs(host);
    }

    /// Continues it with the log that a starting broker has found.
    pub(crate) fn resume_audit(&mut self, host: usize) {
        self.hosts[host].disk.audit.limits.note_start();
        if self.hosts[host].is_rolled_back { self.begin_audit(host) } else { self.count_backlogs(host) }
    }

    fn count_backlogs(&mut self, host: usize) {
        if self.budget(host).is_some() {
            let disk = &mut self.hosts[host].disk;
            disk.audit.backlogs = Backlogs::of_log(disk.appended(), disk.log.released_upto().unwrap_or_default());
        }
    }

    /// Checks the limits at a request to delete the segment that ends at a position.
    pub(crate) fn audit_request(&mut self, host: usize, upto: Position) {
        if self.assess_backlogs(host, Owner::Upload) {
            self.oracle.uploads.note_evictable(host, upto);
        }
        let Some(budget) = self.budget(host).filter(|_| !self.refuses_when_full(host)) else { return };
        let disk = &mut self.hosts[host].disk;
        if !disk.is_working(self.now) {
            return disk.audit.limits.note_outage();
        }
        let checked = disk.audit.limits.check_request(upto, budget);
        self.report(format_args!("broker {}", self.hosts[host].name.clone()), checked);
        self.audit_size(host);
    }

    fn audit_size(&mut self, host: usize) {
        let disk = &mut self.hosts[host].disk;
        let Some(limit) = disk.retention.max_bytes.filter(|_| disk.is_working(self.now)) else { return };
        let ran = disk.ran(self.now);
        let checked = disk.audit.limits.check_size(disk.log.bytes(), limit.get(), ran);
        self.report(format_args!("broker {}", self.hosts[host].name.clone()), checked);
    }

    /// Updates the allowances, and returns whether the policy `evict` may take anything from an owner.
    fn assess_backlogs(&mut self, host: usize, owner: Owner) -> bool {
        let Some(budget) = self.budget(host) else { return !self.refuses_when_full(host) };
        let uploaded = self.net.is_leaf(host).then(|| self.oracle.uploads.known_upto(host));
        self.hosts[host].disk.audit.backlogs.assess(budget, uploaded);
        !self.refuses_when_full(host) && self.hosts[host].disk.audit.backlogs.may_lose(&owner, 1)
    }

    /// Checks and counts an entry that a broker appends.
    pub(crate) fn audit_entry(&mut self, host: usize, at: Position, entry: &Bytes) {
        let Some(budget) = self.budget(host) else { return };
        let bytes = entry.len() as u64;
        let effects = Effect::of_entry(at, entry);
        let limits = &mut self.hosts[host].disk.audit.limits;
        match effects.last() {
            Some(Effect::Bundle(_)) => {
                limits.note_bundle(bytes);
                self.interrupt_at(host, SweepStep::Copy);
            }
            Some(Effect::Deletion { .. }) => {
                limits.note_deletion(bytes);
                if self.hosts[host].disk.audit.backlogs.has_bundles() {
                    self.interrupt_at(host, SweepStep::Record);
                }
            }
            _ => limits.note_entry(bytes),
        }
        for effect in &effects {
            self.check_losses(host, effect);
            self.count_operation(host, effect);
        }
        let disk = &mut self.hosts[host].disk;
        for effect in effects {
            disk.audit.backlogs.apply(at, bytes, effect);
        }
        // A node lowers its budget to half of a small disk, but the simulated driver does not.
        if disk.retention.max_bytes.is_some() && disk.retention.disk_segments.is_none() {
            let checked = disk.audit.limits.check_writes(budget, disk.retention.max_age, disk.ran(self.now));
            self.report(format_args!("broker {}", self.hosts[host].name.clone()), checked);
        }
    }

    /// Notes that the segments up to a position are deleted.
    pub(crate) fn audit_deletion(&mut self, host: usize, upto: Position) {
        self.hosts[host].disk.audit.backlogs.delete(upto);
        if !self.refuses_when_full(host) {
            self.audit_size(host);
        }
    }

    fn check_losses(&mut self, host: usize, effect: &Effect) {
        match effect {
            Effect::Loss { name, events, dead_letters, gap } => {
                if let Some(gap) = gap.filter(|_| *events > 0) {
                    self.check_trim(host, Owner::Subscription(name.clone()), *events, gap.after, gap.until);
                }
                let owner = Owner::DeadLetters(name.clone());
                if let Some(last) = self.hosts[host].disk.audit.backlogs.last_of_oldest(&owner, *dead_letters) {
                    self.check_trim(host, owner, *dead_letters, Position::default(), last);
                }
            }
            // A session that cannot read an event drops it.
            Effect::SessionLoss { after, .. } if *after > Position::default() && self.log(host).is_damaged() => {}
            Effect::SessionLoss { after, upto, .. } => self.check_trim(host, Owner::Sessions, 1, *after, *upto),
            _ => {}
        }
    }

    /// Checks that an owner may lose this number of entries in a range, and excuses their loss.
    fn check_trim(
        &mut self,
        host: usize,
        owner: Owner,
        entries: u64,
        after: impl Into<Position>,
        upto: impl Into<Position>,
    ) {
        self.assess_backlogs(host, owner.clone());
        let checked = self.hosts[host].disk.audit.backlogs.check_loss(&owner, entries, after.into());
        self.report(format_args!("the backlog {owner:?} of {}", self.hosts[host].name.clone()), checked);
        self.oracle.history.count(match owner {
            Owner::Subscription(_) => "trims_of_subscriptions",
            Owner::DeadLetters(_) => "trims_of_dead_letters",
            Owner::Sessions | Owner::Upload => "trims_of_sessions",
        });
        // Under `refuse`, retention takes only dead letters.
        if matches!(owner, Owner::DeadLetters(_)) || !self.refuses_when_full(host) {
            self.hosts[host].disk.losses.note_trimmed(owner, upto.into());
        }
    }

    /// Counts an operation for the report, if it meets a carried backlog.
    fn count_operation(&mut self, host: usize, effect: &Effect) {
        let backlogs = &self.hosts[host].disk.audit.backlogs;
        let operation = match effect {
            Effect::Defined { name, filter, cursor } if backlogs.is_carried(&Owner::Subscription(name.clone())) => {
                match cursor {
                    Some(cursor) if backlogs.has_waiting_after(name, *cursor) => "carried_backlogs_rewound",
                    Some(_) => "carried_backlogs_purged",
                    None if filter.as_ref() != backlogs.filter_of(name) => "carried_backlogs_refiltered",
                    None => return,
                }
            }
            Effect::Redelivered { name, .. } if backlogs.is_carried(&Owner::DeadLetters(name.clone())) => {
                "carried_dead_letters_redelivered"
            }
            Effect::Session { name, merged, .. }
                if !merged.is_empty()
                    && self.hosts.iter().any(|it| it.disk.audit.backlogs.is_session_carried(name)) =>
            {
                "carried_sessions_merged"
            }
            _ => return,
        };
        self.oracle.history.count(operation);
    }

    /// Notes what each log has deleted when a connection asks for a replay.
    pub(crate) fn audit_replay_request(&mut self, session: ClientId) {
        for disk in self.hosts.iter_mut().map(|host| &mut host.disk).filter(|disk| disk.retention.budget > 0) {
            disk.audit.replays.insert(session, (self.now, disk.log.released_upto().unwrap_or_default()));
        }
    }

    /// Checks that a replay has not got an event from a bundle. Only a leaf reads those for other brokers.
    pub(crate) fn audit_replayed(&mut self, session: ClientId, id: EventId) {
        let is_source = |host: &usize| self.hosts[*host].id == id.origin && !self.net.is_leaf(*host);
        let Some(source) = (0..self.hosts.len()).find(is_source).map(|host| &self.hosts[host]) else { return };
        let Some(&(asked_at, deleted_upto)) = source.disk.audit.replays.get(&session) else { return };
        // A recent event may come from memory, and a restore may have brought the original back.
        let remembered_since = asked_at.0.saturating_sub(2 * self.settings.config.stream_age.as_micros() as u64);
        let is_old = source.disk.was_committed_before(id.into(), Time(remembered_since));
        if is_old && Position::from(id) <= deleted_upto && !source.was_restored {
            self.complain(format!("a replay delivered the deleted event {id}"));
        }
    }
}
