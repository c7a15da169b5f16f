//! The helpers for positions, gaps and times that several owners use.

use crate::common::{FOREVER, MAX_COVER_BYTES, cover};
use crate::envelope::reserved::PARENT;
use crate::envelope::{EventRange, FeedRequest, LostRange, PositionKind, Signal, StreamMessage};
use crate::envelope::{event_id, from_bookmark, is_bookmark};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::{BrokerId, EventId, Gap, Position, Time};
use std::time::Duration;

/// The gap of a message that moves a reader from `before` to `resume`, and may name the lost range.
pub(crate) fn gap_of(source: BrokerId, [before, resume]: [Position; 2], lost: Option<LostRange>) -> Gap {
    if is_bookmark(resume) {
        let [(hub, before), (_, resume)] = [before, resume].map(|at| from_bookmark(source, at));
        return gap_between(hub, before, resume);
    }
    lost.map_or_else(|| gap_between(source, before, resume), |lost| lost.to_gap(source))
}

/// The gap when a reader's position moves from `before` to `resume` without the events in between.
fn gap_between(source: BrokerId, before: Position, resume: Position) -> Gap {
    if before <= resume {
        return Gap { after: event_id(source, before), until: event_id(source, resume) };
    }
    // The source has gone back, and the point where the two histories diverge is unknown.
    let until = Position::start_of(before.incarnation.saturating_add(1).min(u64::MAX - 1));
    Gap { after: event_id(source, Position::default()), until: event_id(source, until) }
}

/// Replaces the starts of a request with one filter that also covers theirs.
pub(crate) fn drop_starts(request: &mut FeedRequest) {
    let starts = std::mem::take(&mut request.starts);
    if !starts.is_empty() {
        let filters = starts.iter().map(|start| &start.filter).chain([&request.filter]);
        request.filter = cover(filters.flat_map(|filter| filter.conjunctions()), MAX_COVER_BYTES);
    }
}

/// The core broker at the end of this leaf's path.
pub(crate) fn core_of(net: &Network) -> BrokerId {
    net.interest.uplink.as_ref().and_then(|uplink| uplink.path().last().copied()).unwrap_or(PARENT)
}

pub(crate) fn before(time: Time, span: Duration) -> Time {
    Time(time.0.saturating_sub(span.min(FOREVER).as_micros() as u64))
}

/// The message that must precede an event of unknown age, unless the receiver has it or cannot read it.
pub(crate) fn unknown_age_mark(
    to: BrokerId,
    event: EventId,
    announced: &mut Option<EventRange>,
    net: &Network,
) -> Option<StreamMessage> {
    if net.cx.unknown_ages.is_empty() || to == net.cx.identity.id || !net.is_confirmed(to) {
        return None;
    }
    let range = net.cx.unknown_ages.announce(event, announced)?;
    Some(StreamMessage::Signal(Signal::UnknownAges(range)))
}

/// Whether this broker is configured and able to archive.
pub(crate) fn is_archiving(journal: &Journal, net: &Network) -> bool {
    net.cx.config.archive.is_some()
        && !net.cx.config.leaf
        && journal.records_lineage()
        && !net.interest.is_restricted(net.cx.identity.id)
}
