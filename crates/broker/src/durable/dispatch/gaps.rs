//! The durable subscriptions and stored sessions as the audience of [gaps](crate::streams::gaps), and the losses of this
//! broker's own log.

use super::Durables;
use crate::context::Context;
use crate::durable::lower::Lower;
use crate::envelope::{LostRange, Stream, Trail};
use crate::journal::{Branch, Journal, LogRecord, OnCommit};
use crate::output::Output;
use crate::overlay::interest::Network;
use crate::streams::gaps::{Audience, Cause, Subscriptions, report};
use crate::{Gap, Position, Time};
use enroute_filter::Filter;
use std::sync::Arc;

impl Durables {
    /// The subscriptions and sessions that `wants` selects by their filters and times of creation. Those of earlier runs
    /// have no such time. The operator is warned on behalf of the sessions.
    pub(crate) fn audience<'a>(
        &mut self,
        gap: Gap,
        wants: impl Fn(&Filter, Option<Time>) -> bool,
        journal: &'a mut Journal,
        cx: &mut Context,
    ) -> Audience<'a> {
        let ledger = journal.ledger();
        let mut values = ledger.sessions.sessions.values().flat_map(|session| &session.values);
        let has_sessions = self.sessions.has_filters()
            && values.any(|it| it.value.filter.as_ref().is_some_and(|filter| wants(filter, Some(it.subscribed_at))));
        if has_sessions {
            self.sessions.note_session_gap(gap, cx);
        }
        let wanting =
            ledger.subscriptions.iter().filter(|(name, it)| wants(&it.filter, self.subscriptions.created_at(name)));
        let names: Vec<Arc<str>> = wanting.map(|(name, _)| name.clone()).collect();
        // The consumers cannot read a gap from a log that has failed.
        let audience = if !names.is_empty() && names.len() == ledger.subscriptions.len() && journal.failure().is_none()
        {
            Audience { stored: Some((Subscriptions::All, journal)), ..Audience::default() }
        } else {
            self.consumers.audience_named(names, journal)
        };
        Audience { has_sessions, ..audience }
    }

    /// Reports a gap to all durable subscriptions and stored sessions.
    pub(super) fn record_gap_for_all(&mut self, gap: Gap, journal: &mut Journal, cx: &mut Context) {
        report(gap, Cause::of(gap, Stream::Durable), self.audience(gap, |_, _| true, journal, cx), cx);
    }

    /// Reports a loss to one subscription.
    pub(crate) fn record_gap(&self, name: &Arc<str>, gap: Gap, journal: &mut Journal, cx: &mut Context) {
        self.consumers.record_gap(name, gap, journal, cx);
    }

    /// The audience of a gap from before this run.
    pub(crate) fn audience_of_history<'a>(
        &self,
        gap: Gap,
        is_retention: bool,
        journal: &'a mut Journal,
    ) -> Audience<'a> {
        let (events, mut names) = (journal.gap_filter(gap), self.subscriptions.missing_history(is_retention));
        names.retain(|name| journal.ledger().subscriptions.get(name).is_none_or(|it| events.concerns(&it.filter)));
        self.consumers.audience_named(names, journal)
    }

    /// Records the branch that another copy of this log has taken, if there is one.
    pub(crate) fn on_log_copy(&mut self, ends: Vec<Position>, journal: &mut Journal, cx: &mut Context) {
        for branch in journal.positions(cx).examine(&Trail::unlimited(ends), Position::default()).branches {
            self.record_branch(branch, journal, cx);
        }
    }

    /// Records a branch that a reader has revealed.
    pub(crate) fn record_branch(&mut self, branch: Branch, journal: &mut Journal, cx: &mut Context) {
        if !journal.records_lineage() {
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
            if until == net.cx.own_position(0) && net.cx.ids.base > 0 {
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
