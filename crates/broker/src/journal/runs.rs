//! Writes the log's [lineage](super::lineage): its runs, its trails, and the marker of reliable events.

use super::Journal;
use super::commit::OnCommit;
use super::entry::{LOG_FORMAT, LogRecord};
use super::lineage::{Positions, Run};
use crate::context::Context;
use crate::envelope::{PositionKind, Trail};
use crate::overlay::interest::Network;
use crate::{BrokerId, Position};
use enroute_filter::Event;

impl Journal {
    pub(crate) fn positions(&self, cx: &Context) -> Positions<'_> {
        let (history, lineage) = (&self.ledger.history, &self.ledger.lineage);
        Positions { history, lineage, stored: self.stored, incarnation: cx.identity.incarnation }
    }

    /// Whether new entries may describe the lineage.
    pub(crate) fn records_lineage(&self) -> bool {
        self.log_format >= LOG_FORMAT && self.is_logging()
    }

    /// Whether the entries so far include the record of a run. During recovery, this tells what
    /// [`Journal::records_lineage`] returned when the current entry was written.
    pub(crate) fn has_recorded_run(&self, incarnation: u64) -> bool {
        self.ledger.lineage.runs.contains_key(&incarnation)
    }

    /// Whether a restart has found the wall clock unset or behind, or its time was refuted, so that its downtime is
    /// unknown.
    pub(crate) fn has_unmeasured_downtime(&self, cx: &Context) -> bool {
        self.ledger.lineage.runs.values().skip(1).any(|run| run.is_clock_behind)
            || cx.wall_clock.is_start_refuted()
            || cx.unknown_ages.contains(cx.own_id(Position::default()))
    }

    pub(crate) fn on_log_format(&mut self, format: u32, cx: &mut Context) {
        self.log_format = self.log_format.max(format);
        self.begin_run(cx);
        self.review_downtime(cx);
    }

    /// Records the current incarnation. An empty log waits for its first entry, so that it takes no space.
    pub(crate) fn begin_run(&mut self, cx: &mut Context) {
        if self.last_appended().is_set() {
            self.record_run(cx);
        }
    }

    pub(super) fn record_run(&mut self, cx: &mut Context) {
        let incarnation = cx.identity.incarnation;
        if self.recorded_run == incarnation || !self.records_lineage() {
            return;
        }
        self.recorded_run = incarnation;
        let earlier = self.ledger.history.incarnations.range(..incarnation).next_back();
        let predecessor = earlier.map(|(&incarnation, run)| Position { incarnation, number: run.last });
        let is_clock_behind = incarnation == cx.first_incarnation && cx.config.run.is_clock_behind;
        let run =
            Run { id: cx.run_id(), predecessor: predecessor.unwrap_or_default(), base: cx.ids.base, is_clock_behind };
        self.append(&LogRecord::Run(run), None, OnCommit::Milestone(None), cx);
    }

    /// Whether retention, and not damage, explains why the log lacks the entries up to a position.
    pub(crate) fn may_have_evicted(&self, upto: Position) -> bool {
        upto <= self.ledger.evicted_upto || !self.ledger.history.is_complete()
    }

    /// Whether a reader at `after` is known to need none of the entries up to `until`.
    pub(crate) fn has_nothing_published(&self, after: Position, until: Position) -> bool {
        !self.may_have_published(after, until) && self.ledger.history.gaps.values().all(|end| *end <= after)
    }

    /// Whether an event of this broker may lie after `after` and up to `until`.
    pub(crate) fn may_have_published(&self, after: Position, until: Position) -> bool {
        let lineage = &self.ledger.lineage;
        lineage.runs.is_empty() || lineage.published.may_lie_between(after, until)
    }

    /// Whether a sealed segment that ends by `until` has events that were published after `after`.
    pub(crate) fn has_sealed_between(&self, after: Position, until: Position) -> bool {
        self.ledger.lineage.published.has_sealed_between(after, until)
    }

    /// Stores this broker's trail in another broker's log, unless that alone would begin this log.
    pub(crate) fn store_trail(&mut self, source: BrokerId, trail: &Trail, cx: &mut Context) {
        let is_news = self.ledger.lineage.trails.get(&source) != Some(trail);
        if is_news && self.last_appended().is_set() && self.records_lineage() {
            self.append(&LogRecord::Trail { source, trail: trail.clone() }, None, OnCommit::Nothing, cx);
        }
    }

    /// Whether the marker of a reliable event is stored. The first call of an incarnation appends it. It lets the next
    /// start report those events to the readers that have never heard of them. The log must record its lineage.
    pub(crate) fn mark_reliable_events(&mut self, event: &Event, net: &mut Network) -> bool {
        if self.extend_marker(event, net) {
            self.awaited_marker = self.last_appended();
        }
        self.awaited_marker <= self.stored
    }

    /// Whether the next start will find the marker, and so report the reliable events.
    pub(crate) fn has_marker(&self) -> bool {
        self.records_lineage() && self.ledger.lineage.unconfirmed_reliable.is_some()
    }

    /// Clears the marker, because all readers have the reliable events or have been notified of their loss.
    pub(crate) fn confirm_reliable_events(&mut self, cx: &mut Context) {
        if self.has_marker() {
            self.append(&LogRecord::ReliableEvents { are_confirmed: true }, None, OnCommit::Nothing, cx);
        }
    }
}
