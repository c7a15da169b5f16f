//! The copies of a stream's events that have reached this leaf, and the places between them where others may be missing.
//!
//! Copies come from the core broker, or directly from a leaf of this site. Each such **route** delivers in order, but
//! the last copy proves nothing about the events that should have taken another route.
//!
//! 1. The copies of one route form a **span**, in which no wanted event is missing.
//! 2. That holds only once the source has the interest. The earlier copies of a path are therefore listed singly.
//! 3. The place before a new span is a **seam**. An audit starts before the seams that are as recent as its outage.

use crate::envelope::{PositionKind, Reported, is_same_run};
use crate::{Position, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// After an audit's request, this many further copies are listed. They may have been queued before the interest arrived.
const QUEUED_COPIES: usize = 64;
/// The most listed copies of a stream. An earlier one can cause a gap although it has arrived.
const MAX_LISTED: usize = 4_096;
const MAX_SPANS: usize = 16;

/// The way that a copy has taken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Route {
    /// The number of this leaf's path, or `None` for the event of a lower leaf.
    pub(super) path: Option<u64>,
    /// The [chain](super::transit) of an event that has not left this site.
    pub(super) chain: Option<Position>,
}

/// The arrival of a copy.
#[derive(Clone, Copy, Debug)]
pub(super) struct Arrival {
    pub(super) at: Position,
    pub(super) route: Route,
    pub(super) time: Time,
    pub(super) trust: Trust,
    /// The time to which an audit would reach back if the path failed now.
    pub(super) horizon: Time,
}

/// The evidence that a copy gives about the earlier events of its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trust {
    /// The source may have lacked the interest.
    Nothing,
    /// The source has the interest, but may have sent this copy before.
    Interest,
    /// No event is missing since the previous copy of the route.
    Route,
    /// An audit has also accounted for the events before this path.
    Past,
}

#[derive(Clone, Copy, Debug)]
struct Span {
    last: Position,
    arrived_at: Time,
    route: Route,
    /// Whether only its listed copies are known to have arrived.
    is_listed: bool,
}

/// The position before the lowest of some seams, and the time of the latest one.
#[derive(Clone, Copy, Debug)]
struct Seam {
    after: Position,
    time: Time,
}

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct Arrivals {
    /// The spans by their first positions.
    spans: BTreeMap<Position, Span>,
    seam: Option<Seam>,
    /// The last chain that has brought a copy.
    chain: Option<Position>,
    /// The end of the last gap on the current path.
    reported_until: Position,
    /// The range from the first gap on any path to the end of the last one, and the time of that.
    gaps: Option<(Range<Position>, Time)>,
    listed: BTreeSet<Position>,
    /// The copies with [`Trust::Interest`] on the current path.
    queued_copies: usize,
}

impl Arrivals {
    pub(super) fn begin_path(&mut self) {
        (self.queued_copies, self.reported_until) = Default::default();
    }

    /// Records a copy. Returns whether it is the first of a chain that may overtake earlier events.
    pub(super) fn note(&mut self, Arrival { at, route, time, trust, horizon }: Arrival) -> bool {
        let is_overtaking = route.chain.is_some_and(|it| self.chain.replace(it) != Some(it) && it.is_entry());
        self.end_gaps_at(at);
        let previous = self.spans.range_mut(..=at).next_back().map(|(_, span)| span);
        let (after, chain) = previous.as_ref().map(|span| (span.last, span.route.chain)).unwrap_or_default();
        self.queued_copies += usize::from(trust == Trust::Interest);
        let is_listed = trust == Trust::Nothing || trust == Trust::Interest && self.queued_copies <= QUEUED_COPIES;
        let is_in_listed = previous.as_ref().filter(|_| at <= after).map_or(is_listed, |span| span.is_listed);
        if is_in_listed && self.listed.insert(at) && self.listed.len() > MAX_LISTED {
            self.listed.pop_first();
        }
        let span = Span { last: at, arrived_at: time, route, is_listed };
        match previous {
            Some(_) if at <= after => {}
            Some(previous) if (previous.route, previous.is_listed) == (route, is_listed) && is_same_run(after, at) => {
                *previous = span
            }
            _ => {
                self.insert(at, span);
                let has_left_run = after.is_set() && !is_same_run(after, at);
                let is_seamless = trust == Trust::Past && chain == route.chain && !has_left_run;
                if !is_seamless {
                    self.open_seam(after, at, time, horizon);
                }
            }
        }
        if is_listed && after < at {
            self.open_seam(after, at, time, horizon);
        }
        is_overtaking
    }

    /// Ends the reported range at the first new copy, so that the events of a later outage get a gap of their own. The
    /// age of the report cannot ensure that, because a slow uplink makes it seem younger.
    fn end_gaps_at(&mut self, at: Position) {
        let is_within = self.gaps.as_ref().is_some_and(|(range, _)| range.contains(&at));
        if is_within
            && self.highest() < at
            && let Some((range, _)) = &mut self.gaps
        {
            range.end = at;
        }
    }

    fn open_seam(&mut self, after: Position, at: Position, time: Time, horizon: Time) {
        if self.reported_until < at {
            let after = after.max(self.reported_until);
            let earlier = self.seam.filter(|seam| seam.time >= horizon);
            self.seam = Some(Seam { after: earlier.map_or(after, |seam| seam.after.min(after)), time });
        }
    }

    fn insert(&mut self, first: Position, span: Span) {
        if self.spans.len() >= MAX_SPANS
            && let Some((&oldest, &Span { last, .. })) = self.spans.iter().min_by_key(|(_, span)| span.arrived_at)
        {
            self.spans.remove(&oldest);
            self.listed.retain(|at| !(oldest..=last).contains(at));
        }
        self.spans.insert(first, span);
    }

    /// Reduces a span to its last copy, because it has turned out to lack one.
    pub(super) fn dissolve_span(&mut self, at: Position) {
        if let Some((&first, &span)) = self.spans.range(..=at).next_back() {
            self.spans.remove(&first);
            self.spans.insert(span.last, span);
        }
    }

    /// The position up to which all wanted events have arrived, if the one at `at` has.
    pub(super) fn end_of_span(&self, at: Position) -> Option<Position> {
        let (_, span) = self.spans.range(..=at).next_back().filter(|(_, span)| at <= span.last)?;
        if span.is_listed { self.listed.get(&at).copied() } else { Some(span.last) }
    }

    /// The first position of the span that includes a position.
    pub(super) fn start_of_span(&self, at: Position) -> Option<Position> {
        self.spans.range(..=at).next_back().filter(|(_, span)| at <= span.last).map(|(first, _)| *first)
    }

    pub(super) fn listed_after(&self, after: Position) -> impl Iterator<Item = Position> {
        self.listed.range(after..).copied().filter(move |at| *at != after)
    }

    /// The end of the last span before a position, or that position if a span includes it.
    pub(super) fn last_upto(&self, at: Position) -> Position {
        self.spans.range(..=at).next_back().map(|(_, span)| span.last.min(at)).unwrap_or_default()
    }

    pub(super) fn highest(&self) -> Position {
        self.spans.values().next_back().map(|span| span.last).unwrap_or_default()
    }

    /// The position at which an audit starts that reaches back to a time. Without one, that time decides.
    pub(super) fn audit_position(&self, start: Time) -> Option<Position> {
        let latest = self.spans.values().max_by_key(|span| span.arrived_at).filter(|span| span.arrived_at >= start)?;
        let seam = self.seam.filter(|seam| seam.time >= start);
        Some(seam.map_or(latest.last, |seam| seam.after)).filter(Position::is_set)
    }

    /// The position of the last copy, if that arrived before a time.
    pub(super) fn last_before(&self, time: Time) -> Option<Position> {
        self.spans.values().max_by_key(|span| span.arrived_at).filter(|span| span.arrived_at < time).map(|it| it.last)
    }

    /// Notes that the highest copy is known to be the last one up to this time.
    pub(super) fn renew(&mut self, time: Time) {
        if let Some(span) = self.spans.values_mut().next_back() {
            span.arrived_at = time;
        }
    }

    /// Forgets the seams before a time, because an audit has crossed them.
    pub(super) fn close_seams(&mut self, time: Time) {
        self.seam.take_if(|seam| seam.time <= time);
    }

    /// The gaps that a finding after this position may repeat.
    pub(super) fn reported(&self, after: Position, now: Time) -> Option<Reported> {
        let (range, time) = self.gaps.as_ref().filter(|(range, _)| range.contains(&after))?;
        Some(Reported { until: range.end, age: now.since(*time) })
    }

    /// Records a gap from the first missing event on, which makes the seams up to its end irrelevant.
    pub(super) fn note_gap(&mut self, [after, until]: [Position; 2], time: Time) {
        self.gaps = Some((self.gaps.as_ref().map_or(after, |(range, _)| range.start.min(after))..until, time));
        let has_later_span = until < self.highest();
        self.seam = self.seam.filter(|_| has_later_span).map(|seam| Seam { after: until, ..seam });
        self.reported_until = until;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::at;

    /// Records a copy that arrives at the time of its number.
    fn note(arrivals: &mut Arrivals, number: u64, chain: Option<u64>, trust: Trust) -> bool {
        let route = Route { path: Some(1), chain: chain.map(at) };
        arrivals.note(Arrival { at: at(number), route, time: Time(number), trust, horizon: Time(0) })
    }

    #[test]
    fn an_audit_starts_before_a_recent_change_of_route() {
        let mut arrivals = Arrivals::default();
        let copies = [(1, None), (3, None), (8, Some(6)), (9, Some(6))];
        assert_eq!(
            copies.map(|(number, chain)| note(&mut arrivals, number, chain, Trust::Past)),
            [false, false, true, false]
        );
        assert_eq!([2, 5, 8].map(|number| arrivals.end_of_span(at(number))), [Some(at(3)), None, Some(at(9))]);
        assert_eq!([8, 9, 10].map(|start| arrivals.audit_position(Time(start))), [Some(at(3)), Some(at(9)), None]);
    }

    #[test]
    fn copies_prove_nothing_about_others_until_the_source_has_the_interest() {
        let mut arrivals = Arrivals::default();
        for number in (2..=2_000).step_by(2) {
            note(&mut arrivals, number, None, if number <= 1_000 { Trust::Nothing } else { Trust::Interest });
        }
        let ends = [900, 901, 1_003, 1_500].map(|number| arrivals.end_of_span(at(number)));
        assert_eq!(ends, [Some(at(900)), None, None, Some(at(2_000))]);
        assert_eq!(arrivals.listed_after(at(1_000)).count(), QUEUED_COPIES);
    }
}
