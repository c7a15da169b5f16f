//! Validates the positions of readers against the source's log.
//!
//! A position names an incarnation and a number in it. After a restore from an older copy, with an emptied data
//! directory, or beside a clone, a reader can hold a position that this log never had. A repaired log also has ranges
//! that are known to be lost. Both get a response with [`FetchStatus::Gap`], which leads to the position where the log
//! continues. That position is lower than the reader's if the source's clock has gone back as well.

use super::{Response, Streams};
use crate::context::Context;
use crate::envelope::{Age, FetchStatus, Stream};
use crate::interest::Network;
use crate::streams::durable::{ReadPurpose, ReadResult};
use crate::{After, BrokerId, Position};
use std::ops::Bound::{Excluded, Unbounded};

/// A check of whether a lost range directly precedes the first entry of a time window, and so may reach into it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Probe {
    /// The end of the lost range.
    until: Position,
    /// The first entry of the window.
    first: Position,
}

impl Streams {
    /// Whether a source's durable stream has been offered, by the source or its proxy, and can be fetched now.
    pub(crate) fn can_fetch_from(&self, source: BrokerId, net: &Network) -> bool {
        let origin = (source, Stream::Durable);
        match self.cursors.get(&origin).and_then(|cursor| cursor.proxy()) {
            Some(proxy) if proxy == net.cx.identity.id => self.sources[origin].evicted.is_some(),
            Some(proxy) => net.router.topology().route(proxy).is_some(),
            None => false,
        }
    }

    /// Moves the start of the durable events in memory past all lost ranges. Every reader that crosses one is then
    /// served from the log, which reports the gap. The proxy of a leaf forwards such fetches to it.
    pub(super) fn move_past_log_gaps(&mut self, cx: &Context) {
        let Some(&until) = self.storage.log_history().gaps.values().max() else { return };
        // Number 0 would mean that the stream has no past. Entry 1 of an incarnation is never an event.
        let end = Position { number: until.number.max(1), ..until };
        let own = cx.own_stream(Stream::Durable);
        self.sources[own].evict_up_to(end);
    }

    /// Reports a gap if a response for a local stream starts at an unknown position or in a lost range, and moves the
    /// response past it.
    pub(super) fn skip_lost_positions(&mut self, response: &mut Response, net: &mut Network) {
        let (at, current) = (response.at, net.cx.identity.incarnation);
        let is_durable = response.origin.1 == Stream::Durable;
        if at.incarnation > current || (is_durable && self.is_unknown_position(at, &net.cx)) {
            let later = self.storage.log_history().incarnations.range((Excluded(at.incarnation), Unbounded)).next();
            let incarnation = later.map_or(current, |(incarnation, _)| *incarnation);
            if is_durable && let Some(end) = self.end_of_run_beside(at.incarnation, incarnation, &net.cx) {
                // The reader has followed a clone, and may lack any event that this broker published meanwhile.
                self.respond_with_gap(response, end, Age::default(), net);
            }
            self.respond_with_gap(response, Position { incarnation, number: 0 }, Age::default(), net);
        }
        while is_durable && let Some(until) = self.end_of_log_gap_at(response.at) {
            self.respond_with_gap(response, until, age_of_log_gaps(&net.cx), net);
        }
    }

    /// The last position of a local incarnation that was still writing when an unknown one started. Incarnations are
    /// start times in milliseconds, and `next` is the first local one after the unknown one.
    fn end_of_run_beside(&self, unknown: u64, next: u64, cx: &Context) -> Option<Position> {
        let incarnations = &self.storage.log_history().incarnations;
        let (&incarnation, run) = incarnations.range(..=unknown).next_back()?;
        let end = Position { incarnation, number: run.last };
        let downtime = match incarnations.get(&next) {
            Some(next) => next.downtime.saturating_sub(run.downtime),
            None => self.storage.age_with_downtime(end, cx.uptime(), cx),
        };
        let ended_at = u128::from(next).saturating_sub(downtime.as_millis());
        // A broker that jumps above the unknown incarnation has run with an earlier clock, perhaps since an earlier start.
        let has_jumped = next > cx.first_incarnation;
        let overlaps = has_jumped || downtime.is_zero() || u128::from(unknown) < ended_at;
        (incarnation < unknown.min(next) && overlaps).then_some(end)
    }

    fn is_unknown_position(&self, at: Position, cx: &Context) -> bool {
        let history = self.storage.log_history();
        let has_stream = self.sources[cx.own_stream(Stream::Durable)].evicted.is_some();
        let has_log = has_stream || !history.incarnations.is_empty();
        at.number > 0 && self.end_of_log_gap_at(at).is_none() && !(has_log && history.may_contain(at))
    }

    /// The end of the lost range that a reader at this position would enter next without another entry in between.
    fn end_of_log_gap_at(&self, at: Position) -> Option<Position> {
        self.storage.log_history().next_gap(at).filter(|(after, _)| *after <= at).map(|(_, until)| until)
    }

    /// Ends a response if a lost range lies before `next`, and returns whether it did. The reader's next fetch starts
    /// at the range. A leaf's proxy handles a loss correctly only at the start of a response.
    pub(super) fn stops_at_log_gap(&mut self, response: &mut Response, next: Position, net: &mut Network) -> bool {
        if response.origin != net.cx.own_stream(Stream::Durable) || response.at == Position::default() {
            return false;
        }
        let Some((after, _)) = self.storage.log_history().next_gap(response.at).filter(|(after, _)| *after < next)
        else {
            return false;
        };
        response.at = response.at.max(after);
        self.end_response(response, FetchStatus::HasMore, net);
        true
    }

    /// Reports a lost range at the start of a response that begins at a time. Returns `None` if the response needs
    /// another read first, and otherwise the response, which continues with `found`.
    pub(super) fn check_window_start(
        &mut self,
        mut response: Response,
        found: &ReadResult,
        net: &mut Network,
    ) -> Option<Response> {
        let first = found.entries.first().map(|entry| entry.at).filter(|_| found.lost.is_none());
        let set_cursor = match response.probe.take() {
            Some(probe) if first == Some(probe.first) => {
                self.respond_with_gap(&mut response, probe.until, age_of_log_gaps(&net.cx), net);
                return Some(response);
            }
            Some(probe) => {
                response.at = Position { number: probe.first.number.saturating_sub(1), ..probe.first };
                response.at
            }
            None => {
                let Some(first) = first.filter(|_| response.at == Position::default()) else { return Some(response) };
                let ends = self.storage.log_history().gaps.values().copied();
                let Some(until) = ends.filter(|until| *until < first).max() else { return Some(response) };
                response.probe = Some(Probe { until, first });
                until
            }
        };
        self.storage.fetch(ReadPurpose::Response(response), After::Position(set_cursor), &mut net.cx);
        None
    }
}

/// Losses are found at startup, so the lost events are at least as old as this run.
fn age_of_log_gaps(cx: &Context) -> Age {
    Age::uptime(cx.now.since(cx.started_at))
}
