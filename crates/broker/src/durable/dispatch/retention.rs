//! Runs the steps of [retention](crate::durable::retention): the sweep, the carrying and the eviction.

use super::Durables;
use super::scans::ScanTask;
use crate::durable::budget::{Due, Plan};
use crate::durable::carrying::Owners;
use crate::durable::counting::needs_count;
use crate::durable::lower::Lower;
use crate::durable::retention::is_needed_by_readers;
use crate::durable::scan::Scan;
use crate::durable::schedule::Task;
use crate::durable::stores::stores;
use crate::durable::sweep::Sweep;
use crate::journal::{OnCommit, ReadResult};
use crate::output::Output;
use crate::overlay::interest::Network;
use crate::{After, Position};
use std::sync::Arc;
use std::time::Duration;

/// The interval at which full sets are reviewed.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

impl Durables {
    pub(crate) fn on_retention_due(&mut self, due: Due, lower: &mut Lower, net: &mut Network) {
        if net.interest.uplink.is_some() {
            lower.sources.on_segment_due(due.upto, lower.pacer, lower.journal, net);
            self.retention.note_holdup(due.upto, lower, net);
        }
        if !self.retention.admit(due, lower.journal, &mut net.cx) {
            return;
        }
        let is_cramped = self.retention.is_cramped(due);
        let plan = Plan::new(due, is_cramped, &self.consumers, &self.sessions, lower.sources, lower.journal, net);
        let rough = plan.rough_backlogs(lower.journal);
        if !rough.is_empty() {
            return self.count_before_retention(&rough, lower, net);
        }
        let is_needed = self.is_needed_elsewhere(&plan, lower, net);
        let was_full = self.retention.is_full();
        let Durables { retention, consumers, sessions, .. } = self;
        let scan = retention.begin_sweep(plan, is_needed, consumers, sessions, lower.journal, &mut net.cx);
        if was_full {
            self.resume_sources(lower, net);
        }
        if let Some(scan) = scan {
            self.continue_scan(scan.map(ScanTask::Sweep), lower, net);
        }
    }

    /// Counts backlogs, unless that is under way. The driver's next reminder finds their sizes.
    fn count_before_retention(&mut self, names: &[Arc<str>], lower: &mut Lower, net: &mut Network) {
        for name in names {
            if !needs_count(name, lower.journal) {
                lower.journal.require_count(name);
                self.consumers.fall_behind(name);
                self.counting.queue(name, true, lower.journal);
            }
        }
        self.count_backlogs(lower, net);
    }

    /// Whether a plan takes events from a session or from another broker.
    fn is_needed_elsewhere(&self, plan: &Plan, lower: &mut Lower, net: &Network) -> bool {
        is_needed_by_readers(plan.due.upto, &self.lookups.homes, lower, net)
            || plan.takes_from_others(&self.sessions, lower.sources, lower.journal, &net.cx)
    }

    /// Ends the refusals of a full log without waiting for the driver, if a set that causes them has got a worker.
    pub(super) fn review_full_log(&mut self, lower: &mut Lower, net: &mut Network) {
        if let Some(due) = self.retention.request_to_review(&self.consumers, lower.journal, &net.cx) {
            self.on_retention_due(due, lower, net);
        }
    }

    pub(super) fn review_full_sets(&mut self, lower: &mut Lower, net: &mut Network) {
        let had_any = self.retention.has_full_sets();
        self.retention.review_full_sets(&self.consumers, lower.journal, &net.cx);
        if self.retention.has_full_sets() {
            self.schedule.add(net.cx.now + REVIEW_INTERVAL, Task::ReviewFullSets, &mut net.cx);
        } else if had_any {
            self.resume_sources(lower, net);
        }
    }

    /// Follows the first scan of a sweep with the second, unless the segment stays.
    pub(super) fn on_counted(&mut self, mut sweep: Box<Sweep>, lower: &mut Lower, net: &mut Network) {
        sweep.end_count();
        if !self.may_delete(&sweep, lower, net) {
            return self.end_sweep(&sweep, lower, net);
        }
        self.sessions.evict_queued(sweep.plan.erased, sweep.plan.level, sweep.upto(), lower.journal, &mut net.cx);
        let (after, end) = sweep.begin_copying(&self.sessions, lower.journal);
        self.continue_scan(Scan { after: After::Position(after), end, task: ScanTask::Carry(sweep) }, lower, net);
    }

    /// Whether a sweep is current, and its segment need not stay.
    fn may_delete(&mut self, sweep: &Sweep, lower: &mut Lower, net: &mut Network) -> bool {
        if sweep.is_outdated(lower.sources.uploaded(), lower.journal) {
            return false;
        }
        let is_needed = self.is_needed_elsewhere(&sweep.plan, lower, net);
        let was_full = self.retention.is_full();
        let is_kept = self.retention.keep(sweep, is_needed, lower.journal, &mut net.cx);
        if was_full {
            self.resume_sources(lower, net);
        }
        !is_kept
    }

    /// Copies the waiting entries of a read that began after a position. The scan continues when they are stored.
    pub(super) fn carry(
        &mut self,
        mut scan: Scan<Box<Sweep>>,
        after: Position,
        found: &ReadResult,
        lower: &mut Lower,
        net: &mut Network,
    ) {
        let appended = lower.journal.last_appended();
        if self.copy(&mut scan, after, found, lower, net).is_none() {
            self.end_sweep(&scan.task, lower, net);
        } else if lower.journal.last_appended() == appended {
            self.continue_scan(scan.map(ScanTask::Carry), lower, net);
        } else {
            self.scan_when_stored(scan.map(ScanTask::Carry), lower, net);
        }
    }

    /// Returns `None` if the disk has no room.
    fn copy(
        &mut self,
        scan: &mut Scan<Box<Sweep>>,
        after: Position,
        found: &ReadResult,
        lower: &mut Lower,
        net: &mut Network,
    ) -> Option<()> {
        let Durables { subscriptions, consumers, sessions, .. } = self;
        let mut owners = Owners { subscriptions, consumers, sessions };
        if let Some(lost) = found.lost {
            scan.task.skip_unreadable(after, lost, lower.journal, &mut net.cx)?;
        }
        for entry in found.entries.iter().take_while(|entry| entry.at <= scan.end) {
            scan.task.copy(entry, &mut owners, lower.journal, net)?;
        }
        if scan.is_at_end() { scan.task.end_copying(lower.journal, &mut net.cx) } else { Some(()) }
    }

    /// Deletes the segment of a sweep whose copies are stored, unless it has to stay after all.
    pub(super) fn on_carried(&mut self, sweep: &Sweep, lower: &mut Lower, net: &mut Network) {
        if self.may_delete(sweep, lower, net) {
            match self.retention.evict(sweep, &mut self.consumers, lower, net) {
                true => net.cx.out.push(Output::Release { upto: sweep.upto() }),
                false => self.when_stored(OnCommit::Release(sweep.upto()), lower, net),
            }
        }
        self.end_sweep(sweep, lower, net);
    }

    /// Ends a sweep. If its segment is still there, the driver's next reminder starts another.
    pub(super) fn end_sweep(&mut self, sweep: &Sweep, lower: &mut Lower, net: &mut Network) {
        self.retention.end_sweep(sweep);
        // Otherwise the next review is scheduled.
        if !self.retention.has_full_sets() {
            self.review_full_sets(lower, net);
        }
        self.consumers.resume(stores!(self), lower.journal, net);
        self.review_full_log(lower, net);
    }

    pub(crate) fn on_disk_room(&mut self, bytes: u64, lower: &mut Lower, net: &mut Network) {
        let was_holding_back = lower.journal.holds_back_sources();
        lower.journal.set_room(bytes, &mut net.cx);
        if was_holding_back {
            self.resume_sources(lower, net);
        }
    }

    /// Asks other brokers for the events that had to wait, unless they still have to.
    fn resume_sources(&mut self, lower: &mut Lower, net: &mut Network) {
        if !lower.journal.holds_back_sources() {
            if !lower.journal.is_disk_behind(&net.cx) {
                lower.leaf_streams.acknowledge_feed(crate::envelope::Stream::Durable, net);
            }
            self.acknowledge_backfills(lower, net);
            self.report_dropped(lower.journal, &mut net.cx);
        }
    }
}
