//! Runs the [scans](crate::durable::scan) of all owners, and passes their results on.

use super::Durables;
use crate::context::Context;
use crate::durable::counting::{Count, needs_count};
use crate::durable::inspect::{Fate, Locate, Located, Peek, Redeliver, check_outcome};
use crate::durable::lower::Lower;
use crate::durable::migrate::AdoptionScan;
use crate::durable::requests::Caller;
use crate::durable::scan::{Outcome, Scan};
use crate::durable::stores::stores;
use crate::durable::sweep::Sweep;
use crate::journal::{Entry, Journal, OnCommit, READ_BYTES, ReadOwner, ReadResult};
use crate::overlay::interest::Network;
use crate::{After, Position, Refusal, Reply, StartPosition};
use std::sync::Arc;

/// The most scans that run for clients at a time.
const MAX_SCANS: usize = 64;

#[derive(Debug)]
pub(super) enum ScanTask {
    Count(Count),
    Sweep(Box<Sweep>),
    Carry(Box<Sweep>),
    Peek(Peek),
    Locate(Locate),
    Redeliver(Redeliver),
    Adopt(AdoptionScan),
}

impl ScanTask {
    /// Answers the client, if one waits for this scan, when the scan cannot start.
    pub(super) fn refuse(&self, refusal: Refusal, cx: &mut Context) {
        let caller = match self {
            ScanTask::Peek(peek) => peek.caller(),
            ScanTask::Redeliver(redeliver) => redeliver.caller(),
            ScanTask::Count(_) | ScanTask::Sweep(_) | ScanTask::Carry(_) | ScanTask::Locate(_) | ScanTask::Adopt(_) => {
                return;
            }
        };
        cx.refuse(caller.client, caller.request, refusal);
    }
}

/// All scans.
impl Durables {
    /// Starts a scan when all appended entries are stored.
    pub(super) fn scan_when_stored(&mut self, scan: Scan<ScanTask>, lower: &mut Lower, net: &mut Network) {
        self.scans.queue(scan);
        self.when_stored(OnCommit::Scan, lower, net);
    }

    /// Reads the next piece, or finishes the task.
    pub(super) fn continue_scan(&mut self, scan: Scan<ScanTask>, lower: &mut Lower, net: &mut Network) {
        if scan.is_at_end() {
            return self.finish_scan(scan.task, Outcome::Complete, lower, net);
        }
        let for_client = READ_BYTES.min(net.cx.reader_memory.portion());
        let (owner, bytes) = match &scan.task {
            ScanTask::Carry(_) => (ReadOwner::Scan, READ_BYTES),
            ScanTask::Sweep(_) | ScanTask::Count(_) | ScanTask::Adopt(_) => (ReadOwner::BacklogScan, READ_BYTES),
            ScanTask::Locate(locate) if !locate.reads_bundles() => (ReadOwner::Scan, for_client),
            ScanTask::Locate(_) | ScanTask::Peek(_) | ScanTask::Redeliver(_) => (ReadOwner::BacklogScan, for_client),
        };
        self.scans.read(scan, owner, bytes, lower.journal, &mut net.cx);
    }

    pub(super) fn on_read_for_scan(
        &mut self,
        mut scan: Scan<ScanTask>,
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
        let after = match std::mem::replace(&mut scan.after, After::Position(last)) {
            After::Position(after) => after,
            After::Ran(_) => Position::default(),
        };
        if let Scan { after: next, end, task: ScanTask::Carry(task) } = scan {
            return self.carry(Scan { after: next, end, task }, after, &found, lower, net);
        }
        if let Some(lost) = lost {
            match &mut scan.task {
                ScanTask::Count(count) => count.note_lost(lost),
                ScanTask::Sweep(sweep) => sweep.note_unreadable(after, lost),
                ScanTask::Locate(locate) => locate.note_lost(lost),
                ScanTask::Carry(_) | ScanTask::Peek(_) | ScanTask::Redeliver(_) | ScanTask::Adopt(_) => {}
            }
        }
        for entry in found.entries.iter().take_while(|entry| entry.at <= scan.end) {
            if !self.visit(&mut scan.task, entry, lower.journal, &mut net.cx) {
                return self.finish_scan(scan.task, Outcome::Complete, lower, net);
            }
        }
        if let ScanTask::Sweep(sweep) = &scan.task {
            scan.after = After::Position(sweep.skip(last));
        }
        self.continue_scan(scan, lower, net);
    }

    /// Returns false if the task needs no more entries.
    fn visit(&mut self, task: &mut ScanTask, entry: &Entry, journal: &mut Journal, cx: &mut Context) -> bool {
        match task {
            ScanTask::Count(count) => count.visit(entry, &mut self.subscriptions, journal, cx),
            ScanTask::Sweep(sweep) => sweep.visit(entry, &mut self.subscriptions, &mut self.consumers, journal, cx),
            // It takes whole reads.
            ScanTask::Carry(_) => {}
            ScanTask::Adopt(scan) => self.adoptions.visit(scan, entry, &mut self.subscriptions, journal, cx),
            ScanTask::Peek(peek) => return peek.visit(entry, journal, cx),
            ScanTask::Locate(locate) => return locate.visit(entry, journal, cx),
            ScanTask::Redeliver(redeliver) => return redeliver.visit(entry, stores!(self), journal, cx),
        }
        true
    }

    fn finish_scan(&mut self, task: ScanTask, outcome: Outcome, lower: &mut Lower, net: &mut Network) {
        match task {
            ScanTask::Count(count) => self.finish_count(count, outcome, lower, net),
            ScanTask::Sweep(sweep) if outcome == Outcome::Complete => self.on_counted(sweep, lower, net),
            ScanTask::Carry(sweep) if outcome == Outcome::Complete => self.on_carried(&sweep, lower, net),
            ScanTask::Sweep(sweep) | ScanTask::Carry(sweep) => self.end_sweep(&sweep, lower, net),
            ScanTask::Adopt(scan) => {
                self.adoptions.finish_scan(scan, outcome);
                self.scan_for_adoption(lower, net);
            }
            ScanTask::Peek(peek) => peek.finish(outcome, &mut net.cx),
            ScanTask::Locate(locate) => {
                if let Err(refusal) = check_outcome(outcome).and_then(|()| self.apply_located(&locate, lower, net)) {
                    let Caller { client, request, .. } = *locate.caller();
                    lower.journal.refuse_fenced(client, request, refusal, &mut net.cx);
                }
            }
            ScanTask::Redeliver(redeliver) => {
                let Caller { client, request, .. } = *redeliver.caller();
                match redeliver.finish(outcome, lower.journal, &mut net.cx) {
                    Ok(events) => self.when_stored(OnCommit::Reply(client, request, Reply::Count(events)), lower, net),
                    Err(refusal) => net.cx.refuse(client, request, refusal),
                }
            }
        }
    }

    pub(super) fn scan_for_adoption(&mut self, lower: &mut Lower, net: &mut Network) {
        if let Some(scan) = self.adoptions.begin_scan(lower.journal) {
            self.scan_when_stored(scan.map(ScanTask::Adopt), lower, net);
        }
    }
}

/// Scans for clients.
impl Durables {
    fn check_scan_limit(&self) -> Result<(), Refusal> {
        match self.scans.tasks().count() < MAX_SCANS {
            true => Ok(()),
            false => {
                Err(Refusal::Limit { what: "commands that read the log at a time".into(), limit: MAX_SCANS as u64 })
            }
        }
    }

    pub(super) fn peek(
        &mut self,
        caller: Caller,
        limit: u32,
        lower: &mut Lower,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        let scan = Peek::scan(caller, limit, lower.journal)?;
        self.check_scan_limit()?;
        self.scan_when_stored(scan.map(ScanTask::Peek), lower, net);
        Ok(())
    }

    /// Finds a start position, and then creates or moves the subscription.
    pub(super) fn locate(
        &mut self,
        caller: Caller,
        start: StartPosition,
        action: Located,
        lower: &mut Lower,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        let scan = Locate::scan(caller, start, action, lower.journal, &net.cx)?;
        self.check_scan_limit()?;
        self.continue_scan(scan.map(ScanTask::Locate), lower, net);
        Ok(())
    }

    pub(super) fn take_dead_letters(
        &mut self,
        caller: Caller,
        fate: Fate,
        lower: &mut Lower,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        let scan = Redeliver::scan(caller, fate, lower.journal)?;
        self.check_scan_limit()?;
        self.scan_when_stored(scan.map(ScanTask::Redeliver), lower, net);
        Ok(())
    }
}

/// Counts of backlogs.
impl Durables {
    /// Counts a subscription's backlog if it needs that, and invalidates a count of it that is under way.
    pub(super) fn recount(&mut self, name: &Arc<str>, is_moved: bool, lower: &mut Lower, net: &mut Network) {
        self.counting.queue(name, is_moved, lower.journal);
        if !needs_count(name, lower.journal) {
            self.send_counted_replies(name, lower, net);
        }
        self.count_backlogs(lower, net);
    }

    /// Counts all backlogs that need it, after a restart or a loss.
    pub(crate) fn recount_all(&mut self, lower: &mut Lower, net: &mut Network) {
        self.counting.queue_all(&mut self.consumers, lower.journal);
        self.count_backlogs(lower, net);
    }

    /// Runs an action when a subscription's definition and the size of its backlog are stored.
    pub(super) fn when_counted(&mut self, name: &Arc<str>, action: OnCommit, lower: &mut Lower, net: &mut Network) {
        if let Some(action) = self.counting.defer(name, action, lower.journal) {
            self.when_stored(action, lower, net);
        }
    }

    fn send_counted_replies(&mut self, name: &str, lower: &mut Lower, net: &mut Network) {
        for action in self.counting.take_replies_of(name) {
            self.when_stored(action, lower, net);
        }
    }

    pub(super) fn count_backlogs(&mut self, lower: &mut Lower, net: &mut Network) {
        if let Some(scan) = self.counting.begin_scan(&self.consumers, lower.journal) {
            self.scan_when_stored(scan.map(ScanTask::Count), lower, net);
        }
    }

    fn finish_count(&mut self, mut count: Count, outcome: Outcome, lower: &mut Lower, net: &mut Network) {
        if outcome == Outcome::Unreadable {
            return self.counting.retry_later(count, &mut self.schedule, &mut net.cx);
        }
        while let Some(name) = self.counting.store_next(&mut count, &self.consumers, lower.journal, &mut net.cx) {
            self.send_counted_replies(&name, lower, net);
            self.consumers.dispatch(&name, stores!(self), lower.journal, net);
        }
        self.count_backlogs(lower, net);
    }
}
