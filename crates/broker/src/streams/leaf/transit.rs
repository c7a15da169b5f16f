//! The events of lower leaves that this leaf has delivered on their way to the core.
//!
//! The proxy sends down the events that it has had to fetch, which can be far older than the pushed ones and can repeat
//! some of them long afterwards. The window for duplicates would drop the former and forget the latter.
//!
//! Pushed events that follow each other form a **chain**, which is named after the position before it. Their copies carry
//! that name down to the other leaves of the site. Release 0.1.7 thus notices that a new chain may overtake fetched events.

use crate::envelope::{Origin, Stream, is_same_run};
use crate::{EventId, Position};
use std::collections::BTreeMap;

/// The most ranges that are remembered for a stream.
const MAX_RANGES: usize = 16;

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct Transit(BTreeMap<Origin, Pushed>);

#[derive(Debug, Default)]
struct Pushed {
    /// The unbroken ranges of delivered events, each with the position before it and its last event.
    ranges: Vec<[Position; 2]>,
    /// The last event, and its chain.
    last: Option<Position>,
    chain: Position,
}

impl Transit {
    pub(super) fn contains(&self, id: EventId, stream: Stream) -> bool {
        let (at, mut ranges) =
            (Position::from(id), self.0.get(&(id.origin, stream)).into_iter().flat_map(|it| &it.ranges));
        ranges.any(|[after, last]| *after < at && at <= *last)
    }

    /// Adds a pushed event, which follows the position `previous`, to its chain. Returns that.
    pub(super) fn extend_chain(
        &mut self,
        id: EventId,
        stream: Stream,
        previous: Position,
        max_streams: usize,
    ) -> Position {
        if self.0.len() >= max_streams && !self.0.contains_key(&(id.origin, stream)) {
            self.0.pop_first();
        }
        let pushed = self.0.entry((id.origin, stream)).or_default();
        if pushed.last.replace(id.into()) != Some(previous) {
            pushed.chain = previous;
        }
        pushed.chain
    }

    /// Records that such an event is delivered.
    pub(super) fn record(&mut self, id: EventId, stream: Stream, previous: Position) {
        let Some(Pushed { ranges, .. }) = self.0.get_mut(&(id.origin, stream)) else { return };
        let at = Position::from(id);
        match ranges.last_mut() {
            Some([_, last]) if *last == previous && is_same_run(previous, at) => *last = at,
            _ => ranges.push([Position { number: at.number.saturating_sub(1), ..at }, at]),
        }
        if ranges.len() > MAX_RANGES {
            ranges.remove(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BrokerId;

    #[test]
    fn a_backlog_between_pushed_events_is_not_covered() {
        let (mut transit, id) =
            (Transit::default(), |sequence| EventId { origin: BrokerId(7), incarnation: 1, sequence });
        for (previous, pushed) in [(0, 1), (1, 3), (100_000, 100_001)] {
            transit.extend_chain(id(pushed), Stream::Durable, id(previous).into(), 1);
            transit.record(id(pushed), Stream::Durable, id(previous).into());
        }
        let covered = [1, 3, 4, 100_000, 100_001].map(|sequence| transit.contains(id(sequence), Stream::Durable));
        assert_eq!(covered, [true, true, false, false, true]);
    }
}
