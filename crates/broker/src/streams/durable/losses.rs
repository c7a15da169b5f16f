//! Records the losses of this broker's log, and reports them to the durable subscriptions.

use super::{Durables, Lower};
use crate::Position;
use crate::context::Context;
use crate::envelope::{LostRange, Trail};
use crate::interest::Network;
use crate::output::Output;
use crate::streams::gaps::{Cause, Subscriptions, report};
use crate::streams::journal::{Branch, Journal, LogRecord, OnCommit};

impl Durables {
    /// Records the branch that another copy of this log has taken, if there is one.
    pub(crate) fn on_log_copy(&mut self, ends: Vec<Position>, journal: &mut Journal, cx: &mut Context) {
        for branch in journal.positions(cx).examine(&Trail::unlimited(ends), Position::default()).branches {
            self.record_branch(branch, journal, cx);
        }
    }

    /// Records a branch that a reader has revealed.
    pub(crate) fn record_branch(&mut self, branch: Branch, journal: &mut Journal, cx: &mut Context) {
        if !journal.records_lineage(cx) {
            return;
        }
        let range = branch.until.map(|until| LostRange { after: branch.fork, until });
        if let Some(range) = range {
            let gap = range.to_gap(cx.identity.id);
            let cause = "another broker or a replica has seen events that this log no longer has, as after a restore";
            cx.out.push(Output::Warning(format!("{cause}; subscribers are notified of the gap: {gap}")));
            self.report_own_loss(range, journal, cx);
        }
        journal.append(&LogRecord::Abandoned(branch), None, OnCommit::Milestone(range), cx);
    }

    /// Counts a loss of this log, and stores it for the durable subscriptions, including later ones that start before it.
    fn report_own_loss(&mut self, range: LostRange, journal: &mut Journal, cx: &mut Context) {
        cx.counters_ext.log_gaps += 1;
        let gap = range.to_gap(cx.identity.id);
        let mut audience = self.audience(gap, |_, _| true, journal, cx);
        audience.stored = audience.stored.map(|(_, journal)| (Subscriptions::All, journal));
        report(gap, Cause::Loss, audience, cx);
    }

    /// Records a range of the log that is lost through damage or a restore.
    pub(crate) fn on_log_gap(&mut self, after: Position, until: Position, lower: &mut Lower, net: &mut Network) {
        if lower.journal.ledger().history.gaps.get(&after).is_none_or(|known| *known < until) {
            // The gap comes first: after a crash between the two entries, the driver reports the loss again.
            let mut range = lower.journal.positions(&net.cx).loss(after, until).range;
            // An empty log has no record of this start yet.
            if until == net.cx.own_position(0) && net.cx.config_ext.run.is_some_and(|run| run.is_clock_behind) {
                range.until = LostRange::OPEN_END;
            }
            self.report_own_loss(range, lower.journal, &mut net.cx);
            lower.journal.append(&LogRecord::Lost { after, until }, None, OnCommit::Nothing, &mut net.cx);
            if lower.journal.ledger().publishes {
                lower.sources.resume_own_stream(lower.pacer, lower.journal, net);
            }
            self.recount_all(lower, net);
        }
    }
}
