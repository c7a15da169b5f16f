//! Validates the positions of readers against the source's log.
//!
//! A position names an incarnation and a number in it. After a restore from an older copy, with an emptied data
//! directory, or beside a clone, a reader can hold a position that this log never had. A repaired log also has ranges
//! that are known to be lost. Both get a response with [`FetchStatus::Gap`], which leads to the position where the log
//! continues. That position is lower than the reader's if the source's clock has gone back as well.
//!
//! A core broker has its position corrected [before it fetches](super::lineage). This module serves the positions that
//! come without a trail: those of resume tokens and of leaf brokers.

use super::Sources;
use super::outlets::Outlets;
use super::response::Response;
use crate::context::Context;
use crate::envelope::{Age, FetchStatus, LostRange, PositionKind, Stream};
use crate::journal::{Journal, Loss, READ_BYTES, ReadResult};
use crate::overlay::interest::Network;
use crate::{After, Position};

/// A check of whether a lost range directly precedes the first entry of a time window, and so may reach into it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Probe {
    loss: Loss,
    /// The first entry of the window.
    first: Position,
}

impl Sources {
    /// Moves the start of the durable events in memory past all lost ranges. Every reader that crosses one is then
    /// served from the log, which reports the gap. The proxy of a leaf forwards such fetches to it.
    pub(super) fn move_past_log_gaps(&mut self, journal: &Journal, cx: &Context) {
        let Some(until) = journal.positions(cx).losses().map(|loss| loss.until).max() else { return };
        // Number 0 would mean that the stream has no past. Entry 1 of an incarnation is never an event.
        let end = Position { number: until.number.max(1), ..until };
        let own = cx.own_stream(Stream::Durable);
        self.streams[own].evict_up_to(end);
    }

    /// Reports a gap if a response for a local stream starts at an unknown position or in a lost range, and moves the
    /// response past it.
    pub(super) fn skip_lost_positions(&mut self, response: &mut Response, outlets: &mut Outlets, net: &mut Network) {
        let (at, current) = (response.at, net.cx.identity.incarnation);
        if response.origin.1 == Stream::Reliable {
            let is_foreign = at.number > net.cx.ids.last_event || (1..=net.cx.ids.base).contains(&at.number);
            if at.incarnation > current || at.incarnation == current && is_foreign {
                self.respond_with_gap(response, net.cx.own_position(0), Age::default(), outlets, net);
            }
            return self.skip_runs_without_events(response);
        }
        if at.incarnation > current || self.is_unknown_position(at, outlets.journal, &net.cx) {
            self.leave_branch(response, outlets, net);
        }
        while let Some(loss) = loss_at(response.at, outlets.journal, &net.cx) {
            let is_in_lineage = response.at == loss.after || outlets.journal.positions(&net.cx).has_run_of(response.at);
            let after = match is_in_lineage {
                true if loss.range.after == loss.after => response.at,
                true => loss.range.after,
                // An unknown run may belong to any copy of the log, so its reader may lack any earlier event.
                false => Position::default(),
            };
            let lost = Some(LostRange { after, ..loss.range });
            self.respond_with_loss(response, loss.until, lost, age_of_log_gaps(&net.cx), outlets, net);
        }
    }

    /// Moves a response from a position on an abandoned branch to this log.
    fn leave_branch(&mut self, response: &mut Response, outlets: &mut Outlets, net: &mut Network) {
        let (at, positions) = (response.at, outlets.journal.positions(&net.cx));
        let known = positions.end_of_fork_run(at);
        // This process began below the position, so the reader has none of its events.
        let own_start = Position::start_of(net.cx.first_incarnation);
        let likely = || positions.likely_fork(at).or((own_start < at).then_some(own_start));
        let can_go_back = response.to == net.cx.identity.id || outlets.pacer.is_paced(response.to);
        let fork = known.or_else(likely).filter(|fork| can_go_back && positions.has_entries_between(*fork, at));
        let next = positions.next_start(at).unwrap_or(net.cx.own_position(0));
        if let Some(fork) = fork {
            // The reader may have left this log before the fork, so the gap covers the events before it too.
            let lost = LostRange { after: Position::default(), until: positions.end_of_branch(fork, at) };
            // A response at position 0.0 would begin at a time.
            let fork = fork.max(Position::start_of(1));
            return self.respond_with_loss(response, fork, Some(lost), Age::default(), outlets, net);
        }
        // A start with a slow clock does not bound the branch. An empty log has no record of this start yet.
        let is_behind = next == own_start && net.cx.config.run.is_clock_behind;
        let is_open = can_go_back && at < next && (is_behind || positions.is_on_open_branch(at));
        let is_foreign = can_go_back && at < next && positions.shared_part(at).is_none();
        if let Some(end) = end_of_run_beside(at.incarnation, next.incarnation, outlets.journal, &net.cx) {
            // The reader has followed a clone, and may lack any event that this broker published meanwhile.
            self.respond_with_gap(response, end, Age::default(), outlets, net);
        }
        // A reader of a run that this log never had may have left it at any point.
        let after = if is_foreign { Position::default() } else { response.at };
        let lost = (is_open || is_foreign)
            .then_some(LostRange { after, until: if is_open { LostRange::OPEN_END } else { next } });
        self.respond_with_loss(response, next, lost, Age::default(), outlets, net);
    }

    fn is_unknown_position(&self, at: Position, journal: &Journal, cx: &Context) -> bool {
        let history = journal.log_history();
        let has_stream = self.serves(cx.own_stream(Stream::Durable));
        let has_log = has_stream || !history.incarnations.is_empty();
        let positions = journal.positions(cx);
        let is_abandoned_start =
            !at.is_entry() && !history.incarnations.contains_key(&at.incarnation) && positions.known_fork(at).is_some();
        (at.is_entry() && !(has_log && positions.contains(at)) || is_abandoned_start)
            && loss_at(at, journal, cx).is_none()
    }

    /// Ends a response if a lost range lies before `next`, and returns whether it did. The reader's next fetch starts
    /// at the range. A leaf's proxy handles a loss correctly only at the start of a response.
    pub(super) fn stops_at_log_gap(
        &mut self,
        response: &mut Response,
        next: Position,
        outlets: &mut Outlets,
        net: &mut Network,
    ) -> bool {
        if response.origin != net.cx.own_stream(Stream::Durable) || response.at.is_unset() {
            return false;
        }
        let Some(Loss { after, .. }) =
            outlets.journal.positions(&net.cx).next_loss(response.at).filter(|it| it.after < next)
        else {
            return false;
        };
        response.at = response.at.max(after);
        self.end_response(response, FetchStatus::HasMore, outlets, net);
        true
    }

    /// Reports a lost range at the start of a response that begins at a time. Returns `None` if the response needs
    /// another read first, and otherwise the response, which continues with `found`.
    pub(super) fn check_window_start(
        &mut self,
        mut response: Response,
        found: &ReadResult,
        outlets: &mut Outlets,
        net: &mut Network,
    ) -> Option<Response> {
        let first = found.entries.first().map(|entry| entry.at).filter(|_| found.lost.is_none());
        let after = match response.probe.take() {
            // Retention can delete the first entry of the window between the two reads.
            Some(probe) if first == Some(probe.first) || found.lost.is_some_and(|(until, _)| probe.first <= until) => {
                let Loss { until, range, .. } = probe.loss;
                self.respond_with_loss(&mut response, until, Some(range), age_of_log_gaps(&net.cx), outlets, net);
                return Some(response);
            }
            Some(probe) => {
                response.at = Position { number: probe.first.number.saturating_sub(1), ..probe.first };
                response.at
            }
            None => {
                let Some(first) = first.filter(|_| response.at.is_unset()) else { return Some(response) };
                let earlier = outlets.journal.positions(&net.cx).losses().filter(|loss| loss.until < first);
                let Some(loss) = earlier.max_by_key(|loss| loss.until) else { return Some(response) };
                response.probe = Some(Probe { loss, first });
                loss.until
            }
        };
        self.read_for_response(response, After::Position(after), READ_BYTES, outlets.journal, net);
        None
    }
}

/// Losses are found at startup, so the lost events are at least as old as this run.
fn age_of_log_gaps(cx: &Context) -> Age {
    Age::uptime(cx.now.since(cx.started_at))
}

/// The last position of a local incarnation that was still writing when an unknown one started. Incarnations are
/// start times in milliseconds, and `next` is the first local one after the unknown one.
fn end_of_run_beside(unknown: u64, next: u64, journal: &Journal, cx: &Context) -> Option<Position> {
    let incarnations = &journal.log_history().incarnations;
    let (&incarnation, run) = incarnations.range(..=unknown).next_back()?;
    let end = Position { incarnation, number: run.last };
    let downtime = match incarnations.get(&next) {
        Some(next) => next.downtime.saturating_sub(run.downtime),
        None => journal.age_with_downtime(end, cx.uptime(), cx),
    };
    let ended_at = u128::from(next).saturating_sub(downtime.as_millis());
    // A broker that jumps above the unknown incarnation has run with an earlier clock, perhaps since an earlier start.
    let has_jumped = next > cx.first_incarnation;
    let overlaps = has_jumped || downtime.is_zero() || u128::from(unknown) < ended_at;
    (incarnation < unknown.min(next) && overlaps).then_some(end)
}

/// The loss that a reader at this position would enter next without another entry in between.
fn loss_at(at: Position, journal: &Journal, cx: &Context) -> Option<Loss> {
    journal.positions(cx).next_loss(at).filter(|loss| loss.after <= at)
}
