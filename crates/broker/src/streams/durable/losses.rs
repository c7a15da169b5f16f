//! Writes the log's [lineage](super::lineage): its runs, its losses, and the marker of reliable events.

use super::lineage::{Branch, Positions, Run};
use super::{LOG_FORMAT, LogRecord, OnCommit, Storage};
use crate::context::Context;
use crate::envelope::{LostRange, Trail};
use crate::interest::Network;
use crate::output::Output;
use crate::recipients::Recipients;
use crate::streams::Streams;
use crate::{BrokerId, Position};
use std::sync::Arc;

impl Storage {
    pub(crate) fn positions(&self, cx: &Context) -> Positions<'_> {
        let (history, lineage) = (&self.ledger.history, &self.ledger.lineage);
        Positions { history, lineage, stored: self.stored, incarnation: cx.identity.incarnation }
    }

    /// Whether new entries may describe the lineage.
    fn records_lineage(&self, cx: &Context) -> bool {
        self.log_format >= LOG_FORMAT && self.is_logging() && cx.config_ext.run.is_some()
    }

    pub(crate) fn on_log_format(&mut self, format: u32, cx: &mut Context) {
        self.log_format = self.log_format.max(format);
        self.begin_run(cx);
    }

    /// Records the current incarnation. An empty log waits for its first entry, so that it takes no space.
    pub(crate) fn begin_run(&mut self, cx: &mut Context) {
        if self.appended() != Position::default() {
            self.record_run(cx);
        }
    }

    pub(super) fn record_run(&mut self, cx: &mut Context) {
        let incarnation = cx.identity.incarnation;
        if self.recorded_run == incarnation || !self.records_lineage(cx) {
            return;
        }
        self.recorded_run = incarnation;
        let earlier = self.ledger.history.incarnations.range(..incarnation).next_back();
        let predecessor = earlier.map(|(&incarnation, run)| Position { incarnation, number: run.last });
        let is_clock_behind =
            incarnation == cx.first_incarnation && cx.config_ext.run.is_some_and(|it| it.is_clock_behind);
        let run =
            Run { id: cx.run_id(), predecessor: predecessor.unwrap_or_default(), base: cx.ids.base, is_clock_behind };
        self.append(&LogRecord::Run(run), None, OnCommit::Milestone(None), cx);
    }

    /// Records the branch that another copy of this log has taken, if there is one.
    pub(crate) fn on_log_copy(&mut self, ends: Vec<Position>, cx: &mut Context) {
        if let Some(branch) = self.positions(cx).examine(&Trail::unlimited(ends), Position::default()).branch {
            self.record_branch(branch, cx);
        }
    }

    /// Records a branch that a reader has revealed.
    pub(crate) fn record_branch(&mut self, branch: Branch, cx: &mut Context) {
        if !self.records_lineage(cx) {
            return;
        }
        let range = branch.until.map(|until| LostRange { after: branch.fork, until });
        if let Some(range) = range {
            let gap = range.to_gap(cx.identity.id);
            let cause = "another broker or a replica has seen events that this log no longer has, as after a restore";
            cx.out.push(Output::Warning(format!("{cause}; subscribers are notified of the gap: {gap}")));
            self.report_own_loss(range, cx);
        }
        self.append(&LogRecord::Abandoned(branch), None, OnCommit::Milestone(range), cx);
    }

    /// Counts a loss of this log, and stores it for the durable subscriptions, including later ones that start before it.
    fn report_own_loss(&mut self, range: LostRange, cx: &mut Context) {
        cx.counters.gaps += 1;
        cx.counters_ext.log_gaps += 1;
        let gap = range.to_gap(cx.identity.id);
        self.store_gap(gap, cx);
        if self.subscriptions.is_empty() {
            self.append(&LogRecord::GapForAll(gap), None, OnCommit::Nothing, cx);
        }
    }

    /// Reports the losses after a subscription's new cursor that have no entry for it to read. Release 0.1.2 stored
    /// such an entry only while it had a subscription.
    pub(super) fn report_unannounced_losses(&mut self, name: &Arc<str>, cx: &mut Context) {
        let Some(cursor) = self.ledger.subscriptions.get(name).map(|it| it.cursor()) else { return };
        let read_from = cursor.max(self.ledger.last_missing).max(self.ledger.evicted_upto);
        let losses: Vec<_> = self.positions(cx).losses().filter(|loss| read_from < loss.until).collect();
        for loss in losses {
            self.record_gap(name, loss.range.to_gap(cx.identity.id), cx);
        }
    }

    /// Whether retention, and not damage, explains why the log lacks the entries up to a position.
    pub(crate) fn may_have_evicted(&self, upto: Position) -> bool {
        upto <= self.ledger.evicted_upto || !self.ledger.history.is_complete()
    }

    /// Stores this broker's trail in another broker's log, unless that alone would begin this log.
    pub(crate) fn store_trail(&mut self, source: BrokerId, trail: &Trail, cx: &mut Context) {
        let is_news = self.ledger.lineage.trails.get(&source) != Some(trail);
        if is_news && self.appended() != Position::default() && self.records_lineage(cx) {
            self.append(&LogRecord::Trail { source, trail: trail.clone() }, None, OnCommit::Nothing, cx);
        }
    }

    /// Whether reliable events may be acknowledged now. The first call of an incarnation stores the marker, which lets
    /// the next start report those events to the readers that have never heard of them.
    pub(crate) fn mark_reliable_events(&mut self, cx: &mut Context) -> bool {
        if !self.records_lineage(cx) {
            return true;
        }
        if self.ledger.lineage.unconfirmed_reliable != Some(cx.identity.incarnation) {
            self.append(&LogRecord::ReliableEvents { are_confirmed: false }, None, OnCommit::Marker, cx);
            self.awaited_marker = self.appended();
        }
        self.awaited_marker <= self.stored
    }

    /// Lets reliable events pass without their marker, because the disk has not stored it in time.
    pub(crate) fn stop_waiting_for_marker(&mut self) {
        self.awaited_marker = Position::default();
    }

    /// Clears the marker, because all readers have the reliable events or have been notified of their loss.
    pub(crate) fn confirm_reliable_events(&mut self, cx: &mut Context) {
        if self.ledger.lineage.unconfirmed_reliable.is_some() && self.records_lineage(cx) {
            self.append(&LogRecord::ReliableEvents { are_confirmed: true }, None, OnCommit::Nothing, cx);
        }
    }
}

impl Streams {
    /// Records a range of the log that is lost through damage or a restore.
    pub(crate) fn on_log_gap(&mut self, after: Position, until: Position, local: &mut Recipients, net: &mut Network) {
        if self.storage.ledger.history.gaps.get(&after).is_none_or(|known| *known < until) {
            // The gap comes first: after a crash between the two entries, the driver reports the loss again.
            let range = self.storage.positions(&net.cx).loss(after, until).range;
            self.storage.report_own_loss(range, &mut net.cx);
            self.storage.append(&LogRecord::Lost { after, until }, None, OnCommit::Nothing, &mut net.cx);
            if self.storage.ledger.publishes {
                self.resume_own_stream(net);
            }
            self.recount_all(local, net);
        }
    }
}
