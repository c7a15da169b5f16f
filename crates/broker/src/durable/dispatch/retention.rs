//! Runs the steps of [retention](crate::durable::retention): the sweep, the carrying and the eviction.

use super::Durables;
use super::scans::ScanTask;
use crate::durable::lower::Lower;
use crate::durable::retention::{Decision, Pressure, is_needed_elsewhere};
use crate::durable::scan::{Outcome, Scan};
use crate::durable::schedule::Task;
use crate::durable::stores::stores;
use crate::durable::sweep::Sweep;
use crate::journal::Entry;
use crate::overlay::interest::Network;
use crate::{After, Position};
use std::time::Duration;

/// The interval at which full sets are reviewed.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

impl Durables {
    pub(crate) fn on_retention_due(
        &mut self,
        upto: Position,
        pressure: Pressure,
        lower: &mut Lower,
        net: &mut Network,
    ) {
        if net.interest.uplink.is_some() {
            lower.sources.on_segment_due(upto, lower.pacer, lower.journal, net);
            self.retention.note_holdup(upto, lower, net);
        }
        let is_needed = is_needed_elsewhere(upto, &self.sessions, &self.lookups.homes, lower, net);
        let was_full = self.retention.is_full();
        match self.retention.on_due(upto, pressure, is_needed, &mut self.consumers, lower.journal, &mut net.cx) {
            Decision::Keep if was_full => self.resume_sources(lower, net),
            Decision::Keep | Decision::Wait => {}
            Decision::Sweep(scan) => {
                if was_full && !self.retention.is_full() {
                    self.resume_sources(lower, net);
                }
                self.continue_scan(scan.map(ScanTask::Sweep), lower, net);
            }
        }
    }

    /// Ends the refusals of a full log without waiting for the driver, if a set that causes them has got a worker.
    pub(super) fn review_full_log(&mut self, lower: &mut Lower, net: &mut Network) {
        if let Some(upto) = self.retention.segment_to_review(&self.consumers, lower.journal, &net.cx) {
            self.on_retention_due(upto, Pressure::Size, lower, net);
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

    /// Follows the first scan of a segment with a second one, if messages have to be carried out of it.
    pub(super) fn on_swept(&mut self, sweep: Sweep, lower: &mut Lower, net: &mut Network) {
        let is_needed = is_needed_elsewhere(sweep.upto, &self.sessions, &self.lookups.homes, lower, net);
        match sweep.start_of_carrying(is_needed, lower.journal, &net.cx).map(After::Position) {
            Some(after) => {
                self.continue_scan(Scan { after, end: sweep.upto, task: ScanTask::Carry(sweep) }, lower, net)
            }
            None => self.finish_sweep(&sweep, Outcome::Complete, lower, net),
        }
    }

    /// Carries the messages of one read. The scan continues when their copies are stored.
    pub(super) fn carry(&mut self, mut scan: Scan<Sweep>, entries: Vec<Entry>, lower: &mut Lower, net: &mut Network) {
        let appended = lower.journal.last_appended();
        let copied = self.retention.carry(&mut scan.task, entries, lower.journal, &mut net.cx);
        if copied.is_none() || !lower.journal.is_logging() {
            self.finish_sweep(&scan.task, Outcome::Unreadable, lower, net);
        } else if lower.journal.last_appended() == appended {
            self.continue_scan(scan.map(ScanTask::Carry), lower, net);
        } else {
            self.scan_when_stored(scan.map(ScanTask::Carry), lower, net);
        }
    }

    pub(super) fn finish_sweep(&mut self, sweep: &Sweep, outcome: Outcome, lower: &mut Lower, net: &mut Network) {
        self.retention.end_sweep();
        // After a failed read, the driver's next reminder starts another sweep.
        if outcome == Outcome::Complete && !sweep.has_moved_back(lower.journal) {
            let is_needed = is_needed_elsewhere(sweep.upto, &self.sessions, &self.lookups.homes, lower, net);
            let was_full = self.retention.is_full();
            self.retention.apply_sweep(sweep, is_needed, &mut self.consumers, &mut self.sessions, lower, net);
            // Otherwise the next review is scheduled.
            if !self.retention.has_full_sets() {
                self.review_full_sets(lower, net);
            }
            if was_full {
                self.resume_sources(lower, net);
            }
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
