//! Faults of a broker's data directory and wall clock: backups, restores, damaged segments and clock steps.
//!
//! The module [`loss`](crate::oracle::loss) has the oracle's rule for them.

use crate::oracle::bundles::has_copy;
use crate::oracle::loss::{Cause, stores};
use crate::oracle::replays::ClockJump;
use crate::oracle::undetectable::Undetectable;
use crate::world::storage::segments::Segments;
use crate::{Damage, World, read_filter};
use enroute_types::Position;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The largest clock error in seconds. Brokers accept clocks that differ from each other by up to a day.
pub(crate) const MAX_CLOCK_OFFSET_S: u32 = 12 * 60 * 60;

/// A copy of a data directory.
#[derive(Clone, Debug)]
pub(crate) struct Backup {
    log: Segments,
    incarnation: u64,
    /// The oracle's moment of the copy.
    moment: u64,
    /// The number of the broker's runs until then.
    runs: usize,
    is_plain: bool,
}

/// A reader can find its place in a restored log among this many of the source's last runs.
const REMEMBERED_RUNS: usize = 16;

impl World {
    /// Copies the stored part of a broker's data directory.
    pub(crate) fn backup(&mut self, host: usize, name: String, is_plain: bool) {
        self.oracle.history.tick();
        let machine = &mut self.hosts[host];
        let mut log = machine.disk.log.clone();
        let incarnation = machine.incarnation;
        let moment = self.oracle.history.moment();
        if !is_plain {
            log.mark_lost_tail();
        }
        let runs = machine.used_incarnations.len();
        machine.backups.insert(name, Backup { log, incarnation, moment, runs, is_plain });
    }

    /// Stops a broker and replaces its data directory with a copy.
    pub(crate) fn restore(&mut self, host: usize, name: &str) {
        let Some(backup) = self.hosts[host].backups.get(name).cloned() else { return };
        self.stop_for(host, "restore");
        let (machine, stored) = (&mut self.hosts[host], backup.log.stored());
        let unmarked = Cause::PlainRestore(self.oracle.history.moment());
        let replaced = std::mem::replace(&mut machine.disk.log, backup.log);
        // A plain copy stands for the rollback of two replicas. The third presents its log to each new leader.
        let outvoted = replaced.entries().filter(|_| machine.is_replicated && backup.is_plain);
        let ends: BTreeMap<u64, Position> = outvoted.map(|entry| (entry.at.incarnation, entry.at)).collect();
        machine.disk.outvoted = ends.into_values().collect();
        let kept: BTreeSet<Position> = machine.disk.log.entries().map(|entry| entry.at).collect();
        for entry in replaced.entries().filter(|entry| !kept.contains(&entry.at)) {
            let is_marked = !backup.is_plain && entry.at > stored;
            machine.disk.losses.add([entry.clone()], if is_marked { Cause::Detectable } else { unmarked });
        }
        let had: BTreeSet<Position> = replaced.readable().map(|entry| entry.at).collect();
        let returned: Vec<_> = machine.disk.log.readable().filter(|entry| !had.contains(&entry.at)).collect();
        let moment = self.oracle.history.moment();
        self.oracle.reliable.revive(host, moment, |it| {
            let is_carried = |entry| it.id.is_some_and(|id| has_copy(entry, id.into()));
            returned.iter().any(|entry| stores(&entry.bytes, &it.event) || is_carried(entry))
        });
        if backup.is_plain {
            machine.disk.losses.reassign_after(stored, unmarked);
        }
        machine.incarnation = backup.incarnation;
        machine.was_restored = true;
        machine.restored_at = self.now;
        if machine.used_incarnations.len() >= backup.runs + REMEMBERED_RUNS {
            machine.has_outrun_trails = true;
            self.let_sessions_diverge();
        }
        self.roll_back(host, backup.moment);
    }

    /// Stops a broker and damages its log.
    pub(crate) fn damage_log(&mut self, host: usize, damage: Damage) {
        self.stop_for(host, "damage the log of");
        let disk = &mut self.hosts[host].disk;
        let (lost, is_tail) = match damage {
            Damage::Truncated => (disk.log.truncate(), true),
            Damage::LastSegmentMissing => (disk.log.remove_newest(), true),
            Damage::SegmentMissing => (disk.log.destroy_closed(true), false),
            Damage::SegmentCorrupt => (disk.log.destroy_closed(false), false),
        };
        let tail_moment = lost.first().filter(|_| is_tail).map(|first| disk.moment_of(first.at));
        disk.losses.add(lost, Cause::Detectable);
        if let Some(moment) = tail_moment {
            disk.log.mark_lost_tail();
            self.roll_back(host, moment);
        }
    }

    /// The time that brokers may need to notice a restore without any traffic. Only timeouts reveal that a source
    /// has lost its whole stream, or that a leaf has gone back to an earlier incarnation.
    pub(crate) fn restore_detection_time(&self) -> Option<Duration> {
        let has_restored = self.hosts.iter().any(|host| host.was_restored);
        has_restored.then(|| self.settings.config.stream_age + self.settings.config.grace)
    }

    /// Sets the error of a broker's wall clock.
    pub(crate) fn set_clock(&mut self, host: usize, offset_s: i32) {
        self.trace(host, &("clock offset", offset_s));
        let offset_us = i64::from(offset_s) * 1_000_000;
        let previous_us = std::mem::replace(&mut self.hosts[host].disk.clock_offset_us, offset_us);
        self.oracle.retained.has_wrong_clock |= offset_s != 0;
        self.show_wall_clock(host);
        if let Ok(jump_us) = u64::try_from(offset_us - previous_us) {
            let machine = &mut self.hosts[host];
            let by = Duration::from_micros(jump_us);
            machine.clock_jumps.push(ClockJump { host, has_archive: machine.has_archive, at: self.now, by });
        }
    }

    /// Advances the sequence number of a running broker.
    pub(crate) fn skip_ids(&mut self, host: usize, count: u32) {
        self.trace(host, &("skipped ids", count));
        if let Some(core) = &mut self.hosts[host].core {
            core.skip_event_ids(count);
        }
    }

    fn stop_for(&mut self, host: usize, fault: &str) {
        // An operator stops all replicas first.
        self.deposed.retain(|_, leader| leader.host != host);
        self.crash(host);
        self.oracle.disturb();
        self.oracle.absences.note_fault();
        self.oracle.uploads.note_damage(host, self.oracle.history.moment());
        self.trace(host, &fault);
        self.metrics.incidents.add(self.now, || format!("{fault} {}", self.hosts[host].name));
    }

    /// Tells the oracle that a broker has lost everything that it stored from a moment on.
    fn roll_back(&mut self, host: usize, moment: u64) {
        (self.hosts[host].is_rolled_back, self.hosts[host].disk.has_had_fault) = (true, true);
        self.forget_known_sources(host);
        self.roll_back_gateway(host, moment);
        let stored = self.hosts[host].disk.log.entries().map(|entry| entry.at).collect();
        let undone = self.oracle.durable.roll_back(host, moment, &stored, &self.oracle.reliable);
        self.oracle.history.excuse(Undetectable::UndoneSubscription, undone);
        for client in self.clients.iter_mut().filter(|client| client.host == host) {
            client.producer.roll_back();
        }
    }

    /// Registers the durable subscriptions that a restore has brought back or changed back. A client deletes those that
    /// no client wants any more, as an operator would.
    pub(crate) fn adopt_restored_subscriptions(&mut self, host: usize) {
        if !std::mem::take(&mut self.hosts[host].is_rolled_back) {
            return;
        }
        let Some(operator) = self.clients.iter().position(|client| client.host == host) else { return };
        for subscription in self.status(host).map(|status| status.durable.subscriptions).unwrap_or_default() {
            let Ok(filter) = read_filter(&subscription.filter) else { continue };
            let place = (host, subscription.name.into());
            self.oracle.durable.adopt(&place, self.net.is_leaf(host), operator, &filter);
            if !self.clients.iter().any(|client| client.host == host && client.consumer.wanted.contains_key(&place.1)) {
                self.clients[operator].consumer.wanted.insert(place.1, None);
            }
        }
    }
}
