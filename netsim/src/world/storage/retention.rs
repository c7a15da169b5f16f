//! The driver's side of retention. It tells the broker that the oldest segment exceeds a limit, and deletes the segment
//! when the broker releases it.

use crate::oracle::loss::Cause;
use crate::world::SimEvent;
use crate::world::failover::Failover;
use crate::{SweepStep, World};
use enroute_broker::{Config, Input, Keeping, RetentionPolicy};
use enroute_types::{Position, Time};
use std::num::{NonZeroU64, NonZeroUsize};
use std::time::Duration;

/// The interval at which the driver checks the limits and repeats its request.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The size limit from which a broker that refuses derives its budget for the backlogs of sets.
const NOMINAL_SIZE: u64 = 256 << 10;

/// A limit in bytes has this many segments, as that of a node does.
pub(crate) const SEGMENTS_PER_LIMIT: u64 = 8;

/// An interruption lapses after this time.
const INTERRUPTION_TIME: Duration = Duration::from_secs(1);

/// A crash or a failover that waits for a step of carrying.
#[derive(Clone, Copy, Debug)]
pub(super) struct Interruption {
    after: SweepStep,
    is_failover: bool,
    until: Time,
}

/// The retention settings of one broker.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Retention {
    pub(crate) max_segments: Option<NonZeroUsize>,
    pub(crate) max_bytes: Option<NonZeroU64>,
    /// The number of segments from which the disk is nearly full.
    pub(crate) disk_segments: Option<NonZeroUsize>,
    pub(crate) max_age: Option<Duration>,
    /// The bytes of waiting events that outlive their segments.
    pub(crate) budget: u64,
    pub(crate) policy: RetentionPolicy,
}

impl Retention {
    pub(crate) fn of_size(max_segments: Option<NonZeroUsize>) -> Retention {
        Retention { max_segments, ..Retention::default() }
    }

    pub(crate) fn has_limit(&self) -> bool {
        self.may_evict() || self.disk_segments.is_some()
    }

    fn may_evict(&self) -> bool {
        self.max_segments.is_some() || self.max_bytes.is_some() || self.max_age.is_some()
    }

    pub(super) fn segment_bytes(&self) -> Option<u64> {
        self.max_bytes.map(|bytes| bytes.get().div_ceil(SEGMENTS_PER_LIMIT))
    }

    fn keeping(&self, log_bytes: u64) -> Keeping {
        let excess = self.max_bytes.map_or(0, |max| log_bytes.saturating_sub(max.get()));
        Keeping { budget: self.budget, room: u64::MAX, excess, may_copy: true, ..Keeping::default() }
    }

    /// Adds these settings to a broker's configuration.
    pub(crate) fn config(&self, mut config: Config, has_archive: bool) -> Config {
        config.retention = self.policy;
        config.retention_size = (self.policy == RetentionPolicy::Refuse).then_some(NOMINAL_SIZE);
        config.history_age = self.max_age;
        config.archive = has_archive.then(Default::default);
        config
    }
}

impl World {
    /// Changes a broker's retention settings. A real broker needs a restart for that. The simulated one restarts only
    /// if it may be refusing events, or if a sweep of the old policy may be under way when the policy becomes `refuse`.
    pub(crate) fn set_retention(&mut self, host: usize, retention: Retention) {
        self.oracle.disturb();
        let may_sweep = self.hosts[host].disk.log.closed().next().is_some();
        let is_about_to_refuse = retention.policy == RetentionPolicy::Refuse && may_sweep;
        let needs_restart = self.hosts[host].core.is_some() && (self.refuses_when_full(host) || is_about_to_refuse);
        self.hosts[host].disk.retention = retention;
        self.begin_audit(host);
        self.oracle.gap_causes.refusing.extend((retention.policy == RetentionPolicy::Refuse).then_some(host));
        self.oracle.uploads.note_policy(host, self.refuses_when_full(host), self.oracle.history.moment());
        if needs_restart {
            return self.restart_with_settings(host);
        }
        self.reconfigure(host);
        self.watch_retention(host, Duration::ZERO);
    }

    /// Changes a broker's setting `archive`, which takes a restart.
    pub(crate) fn set_archive(&mut self, host: usize, is_enabled: bool) {
        if self.net.is_leaf(host) {
            return self.complain(format!("{} is a leaf, and cannot archive", self.hosts[host].name));
        }
        self.oracle.uploads.note_archive(host, is_enabled, self.oracle.history.moment());
        if std::mem::replace(&mut self.hosts[host].has_archive, is_enabled) != is_enabled
            && self.hosts[host].core.is_some()
        {
            self.restart_with_settings(host);
        }
    }

    /// Enforces the limits of a broker that has just started.
    pub(crate) fn begin_retention(&mut self, host: usize) {
        self.hosts[host].retention_check = None;
        self.watch_retention(host, Duration::ZERO);
    }

    pub(crate) fn refuses_when_full(&self, host: usize) -> bool {
        self.hosts[host].disk.retention.policy == RetentionPolicy::Refuse
    }

    pub(crate) fn is_over_size(&self, host: usize) -> bool {
        let disk = &self.hosts[host].disk;
        let has_too_many_bytes = disk.retention.max_bytes.is_some_and(|max| disk.log.bytes() > max.get());
        disk.retention.max_segments.is_some_and(|max| disk.log.closed().count() >= max.get())
            || has_too_many_bytes && disk.log.closed().next().is_some()
    }

    pub(crate) fn needs_room(&self, host: usize) -> bool {
        let disk = &self.hosts[host].disk;
        disk.retention.disk_segments.is_some_and(|max| disk.log.closed().count() >= max.get())
    }

    /// Schedules a check, if the oldest segment exceeds a limit or will do so.
    pub(crate) fn watch_retention(&mut self, host: usize, delay: Duration) {
        let disk = &self.hosts[host].disk;
        let age = disk.log.closed().next().map(|last| disk.ran(self.now).saturating_sub(last.ran));
        let until_too_old = disk.retention.max_age.zip(age).map(|(max, age)| max.saturating_sub(age));
        let Some(left) = (self.is_over_size(host) || self.needs_room(host)).then_some(Duration::ZERO).or(until_too_old)
        else {
            return;
        };
        let at = self.now + left.max(delay);
        if self.hosts[host].retention_check.is_none_or(|scheduled| at + CHECK_INTERVAL < scheduled) {
            self.hosts[host].retention_check = Some(at);
            self.schedule(at, SimEvent::Retention { host, generation: self.hosts[host].generation });
        }
    }

    pub(crate) fn on_retention_check(&mut self, host: usize, generation: u64, at: Time) {
        let machine = &self.hosts[host];
        if machine.generation != generation || machine.core.is_none() || machine.retention_check != Some(at) {
            return;
        }
        let (is_over_size, disk) = (self.is_over_size(host), &self.hosts[host].disk);
        let is_too_old = |ran| disk.retention.max_age.is_some_and(|max| disk.ran(self.now).saturating_sub(ran) > max);
        let due = disk.log.closed().next().filter(|last| is_over_size || is_too_old(last.ran)).map(|last| last.at);
        let oldest = disk.log.closed().next().map(|last| last.at);
        let keeping = disk.retention.keeping(disk.log.bytes());
        self.hosts[host].retention_check = None;
        if let Some(upto) = due {
            self.oracle.gap_causes.over_limit.insert(host, upto);
            self.note_deletion(host, upto);
            self.audit_request(host, upto);
            self.feed_alone(host, Input::RetentionDue { upto, is_over_size, keeping });
        } else if let Some(upto) = oldest.filter(|_| self.needs_room(host)) {
            self.feed_alone(host, Input::RoomNeeded { upto, keeping });
        }
        self.watch_retention(host, CHECK_INTERVAL);
    }

    /// Makes a broker crash and restart, or fail over, if it soon takes a step of carrying.
    pub(crate) fn interrupt_sweep(&mut self, host: usize, after: SweepStep, is_failover: bool) {
        self.hosts[host].disk.interruption =
            Some(Interruption { after, is_failover, until: self.now + INTERRUPTION_TIME });
    }

    /// Carries out the interruption that waits for this step. The disk keeps any prefix of its unfinished writes.
    pub(crate) fn interrupt_at(&mut self, host: usize, step: SweepStep) {
        let is_due = |it: &mut Interruption| it.after == step && self.now <= it.until;
        let Some(Interruption { is_failover, .. }) = self.hosts[host].disk.interruption.take_if(is_due) else { return };
        self.oracle.history.count(match (step, is_failover) {
            (SweepStep::Copy, false) => "crashes_after_a_copy",
            (SweepStep::Record, false) => "crashes_after_a_record",
            (SweepStep::Release, false) => "crashes_after_a_release",
            (SweepStep::Copy, true) => "failovers_after_a_copy",
            (SweepStep::Record, true) => "failovers_after_a_record",
            (SweepStep::Release, true) => "failovers_after_a_release",
        });
        let interrupt = move |world: &mut World| {
            if is_failover {
                let [election, frozen, runs] = [100, 0, 300].map(Duration::from_millis);
                return world.fail_over(host, Failover { election, frozen, runs });
            }
            world.crash(host);
            world.start(host);
        };
        self.later(Duration::ZERO, Box::new(interrupt));
    }

    /// Deletes the segments that a broker has released.
    pub(crate) fn release(&mut self, host: usize, upto: Position) {
        let retention = self.hosts[host].disk.retention;
        // A limit may have been lifted while the broker was sweeping the segment.
        let was_over_limit = self.oracle.gap_causes.over_limit.get(&host) == Some(&upto);
        let has_no_limit = !retention.may_evict() && !was_over_limit;
        let cause = if self.refuses_when_full(host) || has_no_limit || retention.budget > 0 {
            Cause::Released
        } else {
            Cause::Evicted
        };
        self.hosts[host].disk.commit_before_deletion(self.now);
        let deleted = self.hosts[host].disk.log.release(upto);
        self.check_release(host, upto, &deleted);
        if !deleted.is_empty() {
            self.note_deletion(host, upto);
            // The next segment does not wait for the interval.
            self.hosts[host].retention_check = None;
        }
        let carried = self.log(host).carried_among(&deleted);
        if !carried.is_empty() {
            if !self.oracle.history.exercised.contains_key("carries") {
                self.oracle.history.count("runs_with_carries");
            }
            self.oracle.history.count("carries");
            self.interrupt_at(host, SweepStep::Release);
        }
        if let Some(upto) = self.hosts[host].disk.log.released_upto() {
            self.audit_deletion(host, upto);
        }
        self.hosts[host].disk.losses.add(deleted, cause);
        self.hosts[host].disk.losses.note_carried(carried);
        self.watch_retention(host, Duration::ZERO);
    }
}
