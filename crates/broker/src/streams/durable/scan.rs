//! Scans: reads of a range of the log, piece by piece, for tasks other than delivery.

use super::counting::Count;
use super::inspect::{Locate, Peek, Redeliver, finish_peek};
use super::retention::Sweep;
use super::{Entry, READ_BYTES, ReadPurpose, ReadResult, Storage};
use crate::context::Context;
use crate::interest::Network;
use crate::recipients::Recipients;
use crate::streams::Streams;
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
    Adopt(super::sessions::AdoptionScan),
}

/// The way a scan ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Complete,
    /// The disk does not return the entries at the moment.
    Unreadable,
}

impl Storage {
    /// Returns false if the task needs no more entries.
    fn visit(&mut self, task: &mut Task, entry: &Entry, cx: &mut Context) -> bool {
        match task {
            Task::Count(count) => self.visit_for_count(count, entry, cx),
            Task::Sweep(sweep) => self.visit_for_sweep(sweep, entry, cx),
            Task::Adopt(scan) => self.visit_for_adoption(scan, entry, cx),
            Task::Peek(peek) => return self.visit_for_peek(peek, entry, cx),
            Task::Locate(locate) => return self.visit_for_locate(locate, entry, cx),
            Task::Redeliver(redeliver) => return self.visit_for_redelivery(redeliver, entry, cx),
        }
        true
    }

    /// The subscriptions that have an entry's event in their backlog, expired or not.
    pub(super) fn backlogs_with(&mut self, entry: &Entry, cx: &Context) -> Vec<(Arc<str>, Duration)> {
        let Some(event) = &entry.event else { return Vec::new() };
        let names = self.subscriptions.matches(event);
        let with_age = |name: Arc<str>| {
            let subscription = self.ledger.subscriptions.get(&name).filter(|it| !it.acked.has(entry.at))?;
            let (_, age) = subscription.offer(&name, cx.identity.id, entry)?;
            Some((name, age + self.age_with_downtime(entry.at, entry.stored, cx)))
        };
        names.into_iter().filter_map(with_age).collect()
    }
}

impl Streams {
    /// Reads the next piece, or finishes the task.
    pub(super) fn continue_scan(&mut self, scan: Box<Scan>, local: &mut Recipients, net: &mut Network) {
        if matches!(scan.after, After::Position(after) if after >= scan.end) {
            return self.finish_scan(scan.task, Outcome::Complete, local, net);
        }
        let (after, bytes) =
            (scan.after, if matches!(scan.task, Task::Sweep(_)) { SWEEP_READ_BYTES } else { READ_BYTES });
        self.storage.fetch_bytes(ReadPurpose::Scan(scan), after, bytes, &mut net.cx);
    }

    pub(super) fn on_read_for_scan(
        &mut self,
        mut scan: Box<Scan>,
        found: ReadResult,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let lost = found.lost.map(|(lost, _)| lost);
        let Some(last) = found.entries.last().map(|entry| entry.at).or(lost) else {
            // A read by time finds nothing if all entries are older.
            let is_complete = matches!(scan.after, After::Ran(_));
            return self.finish_scan(
                scan.task,
                if is_complete { Outcome::Complete } else { Outcome::Unreadable },
                local,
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
            if !self.storage.visit(&mut scan.task, entry, &mut net.cx) {
                return self.finish_scan(scan.task, Outcome::Complete, local, net);
            }
        }
        self.continue_scan(scan, local, net);
    }

    fn finish_scan(&mut self, task: Task, outcome: Outcome, local: &mut Recipients, net: &mut Network) {
        match task {
            Task::Count(count) => self.finish_count(count, outcome, local, net),
            Task::Sweep(sweep) => self.finish_sweep(sweep, outcome, net),
            Task::Adopt(scan) => self.finish_adoption_scan(scan, outcome, local, net),
            Task::Peek(peek) => finish_peek(peek, outcome, &mut net.cx),
            Task::Locate(locate) => self.finish_locate(locate, outcome, local, net),
            Task::Redeliver(redeliver) => self.finish_redelivery(redeliver, outcome, local, net),
        }
    }
}
