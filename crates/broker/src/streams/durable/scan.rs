//! Scans: reads of a range of the log, piece by piece, for tasks other than delivery.

use super::compat::AdoptionScan;
use super::counting::Count;
use super::inspect::{Locate, Peek, Redeliver, finish_peek, visit_for_locate, visit_for_peek};
use super::retention::Sweep;
use super::{Durables, Lower, ReadPurpose};
use crate::context::Context;
use crate::interest::Network;
use crate::streams::journal::{Entry, Journal, OnCommit, READ_BYTES, ReadResult};
use crate::{After, Position, Refusal};
use std::sync::Arc;
use std::time::Duration;

/// The size of a read for retention, which has to keep up with the publishers.
const SWEEP_READ_BYTES: usize = 8 * READ_BYTES;

/// A scan that is under way.
#[derive(Debug)]
pub(crate) struct Scan {
    pub(super) after: After,
    /// The last position to visit.
    pub(super) end: Position,
    pub(super) task: Task,
}

impl Scan {
    /// Answers the client, if one waits for this scan, when the scan cannot start.
    pub(super) fn refuse(&self, refusal: Refusal, cx: &mut Context) {
        if let Task::Peek(Peek { caller, .. }) | Task::Redeliver(Redeliver { caller, .. }) = &self.task {
            cx.refuse(caller.client, caller.request, refusal);
        }
    }
}

#[derive(Debug)]
pub(super) enum Task {
    Count(Count),
    Sweep(Sweep),
    Peek(Peek),
    Locate(Locate),
    Redeliver(Redeliver),
    Adopt(AdoptionScan),
}

/// The way a scan ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Complete,
    /// The disk does not return the entries at the moment.
    Unreadable,
}

impl Durables {
    /// Returns false if the task needs no more entries.
    fn visit(&mut self, task: &mut Task, entry: &Entry, journal: &mut Journal, cx: &mut Context) -> bool {
        match task {
            Task::Count(count) => self.visit_for_count(count, entry, journal, cx),
            Task::Sweep(sweep) => self.visit_for_sweep(sweep, entry, journal, cx),
            Task::Adopt(scan) => self.visit_for_adoption(scan, entry, journal, cx),
            Task::Peek(peek) => return visit_for_peek(peek, entry, journal, cx),
            Task::Locate(locate) => return visit_for_locate(locate, entry, journal, cx),
            Task::Redeliver(redeliver) => return self.visit_for_redelivery(redeliver, entry, journal, cx),
        }
        true
    }

    /// The subscriptions that have an entry's event in their backlog, expired or not.
    pub(super) fn backlogs_with(
        &mut self,
        entry: &Entry,
        journal: &Journal,
        cx: &Context,
    ) -> Vec<(Arc<str>, Duration)> {
        let Some(event) = &entry.event else { return Vec::new() };
        let names = match entry.record.as_queued() {
            Some(message) => vec![message.set.clone()],
            None => self.subscriptions.matches(event),
        };
        let with_age = |name: Arc<str>| {
            let subscription = journal.ledger().subscriptions.get(&name).filter(|it| !it.acked.has(entry.at))?;
            let (_, age) = subscription.offer(&name, cx.identity.id, entry)?;
            Some((name, age + journal.age_with_downtime(entry.at, entry.stored, cx)))
        };
        names.into_iter().filter_map(with_age).collect()
    }

    /// Starts a scan when all appended entries are stored.
    pub(super) fn scan_when_stored(&mut self, scan: Scan, lower: &mut Lower, net: &mut Network) {
        self.waiting_scans.push_back(scan);
        self.when_stored(OnCommit::Scan, lower, net);
    }

    /// Reads the next piece, or finishes the task.
    pub(super) fn continue_scan(&mut self, scan: Box<Scan>, lower: &mut Lower, net: &mut Network) {
        if matches!(scan.after, After::Position(after) if after >= scan.end) {
            return self.finish_scan(scan.task, Outcome::Complete, lower, net);
        }
        let (after, bytes) =
            (scan.after, if matches!(scan.task, Task::Sweep(_)) { SWEEP_READ_BYTES } else { READ_BYTES });
        self.reads.insert(lower.journal.start_read(after, bytes, &mut net.cx), ReadPurpose::Scan(scan));
    }

    pub(super) fn on_read_for_scan(
        &mut self,
        mut scan: Box<Scan>,
        found: ReadResult,
        lower: &mut Lower,
        net: &mut Network,
    ) {
        let lost = found.lost.map(|(lost, _)| lost);
        let Some(last) = found.entries.last().map(|entry| entry.at).or(lost) else {
            // A read by time finds nothing if all entries are older.
            let is_complete = matches!(scan.after, After::Ran(_));
            return self.finish_scan(
                scan.task,
                if is_complete { Outcome::Complete } else { Outcome::Unreadable },
                lower,
                net,
            );
        };
        if let Some(lost) = lost {
            match &mut scan.task {
                Task::Count(count) => count.lost = Some(lost),
                Task::Sweep(sweep) => sweep.has_unreadable = true,
                Task::Locate(locate) => locate.lost = Some(lost),
                Task::Peek(_) | Task::Redeliver(_) | Task::Adopt(_) => {}
            }
        }
        scan.after = After::Position(last);
        for entry in found.entries.iter().take_while(|entry| entry.at <= scan.end) {
            if !self.visit(&mut scan.task, entry, lower.journal, &mut net.cx) {
                return self.finish_scan(scan.task, Outcome::Complete, lower, net);
            }
        }
        self.continue_scan(scan, lower, net);
    }

    fn finish_scan(&mut self, task: Task, outcome: Outcome, lower: &mut Lower, net: &mut Network) {
        match task {
            Task::Count(count) => self.finish_count(count, outcome, lower, net),
            Task::Sweep(sweep) => self.finish_sweep(sweep, outcome, lower, net),
            Task::Adopt(scan) => self.finish_adoption_scan(scan, outcome, lower, net),
            Task::Peek(peek) => finish_peek(peek, outcome, &mut net.cx),
            Task::Locate(locate) => self.finish_locate(locate, outcome, lower, net),
            Task::Redeliver(redeliver) => self.finish_redelivery(redeliver, outcome, lower, net),
        }
    }
}
