//! The events whose ages are unknown, because a broker has held them through a downtime that it could not measure.
//!
//! Such an event still carries the measured part of its age, which decides its expiry. Ranges of positions mark the
//! events separately. The log stores both types, so their encoding never changes.

use super::stream::Numbers;
use crate::{BrokerId, EventId, Position};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Beyond this number, the two oldest ranges of a source are joined. The events between them lose their ages too.
const MAX_RANGES: usize = 4;
/// The marks of further sources are ignored.
const MAX_SOURCES: usize = 1 << 17;

/// The events of one source from `first` to `last`, including both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EventRange {
    pub(crate) source: BrokerId,
    pub(crate) first: Position,
    pub(crate) last: Position,
}

impl EventRange {
    pub(crate) fn of_event(id: EventId) -> EventRange {
        EventRange { source: id.origin, first: id.into(), last: id.into() }
    }

    pub(crate) fn up_to(source: BrokerId, last: Position) -> EventRange {
        EventRange { source, first: Position::default(), last }
    }

    fn covers(self, other: EventRange) -> bool {
        self.source == other.source && self.first <= other.first && other.last <= self.last
    }

    pub(super) fn numbers(self) -> [u64; 5] {
        [self.source.0, self.first.incarnation, self.first.number, self.last.incarnation, self.last.number]
    }

    pub(super) fn read(numbers: &mut Numbers) -> Option<EventRange> {
        let range =
            EventRange { source: BrokerId(numbers.number()?), first: numbers.position()?, last: numbers.position()? };
        (range.first <= range.last).then_some(range)
    }
}

/// The marked ranges of each source, disjoint and ascending.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UnknownAges(BTreeMap<BrokerId, Vec<EventRange>>);

impl UnknownAges {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    pub(crate) fn contains(&self, id: EventId) -> bool {
        self.covering(EventRange::of_event(id)).is_some()
    }

    #[inline]
    pub(crate) fn covering(&self, range: EventRange) -> Option<EventRange> {
        self.0.get(&range.source)?.iter().copied().find(|marked| marked.covers(range))
    }

    pub(crate) fn insert(&mut self, mut range: EventRange) {
        if self.0.len() >= MAX_SOURCES && !self.0.contains_key(&range.source) {
            return;
        }
        let ranges = self.0.entry(range.source).or_default();
        let start = ranges.partition_point(|it| it.last < range.first);
        let end = ranges.partition_point(|it| it.first <= range.last).max(start);
        for overlapping in ranges.drain(start..end) {
            range.first = range.first.min(overlapping.first);
            range.last = range.last.max(overlapping.last);
        }
        ranges.insert(start, range);
        if ranges.len() > MAX_RANGES {
            let oldest = ranges.remove(0);
            ranges[0].first = oldest.first;
        }
    }

    /// The range that must precede an event on its way to a receiver, unless the last `announced` one covers it. It
    /// begins at that event, because the receiver may have got the earlier ones with their right ages.
    #[inline]
    pub(crate) fn announce(&self, id: EventId, announced: &mut Option<EventRange>) -> Option<EventRange> {
        let event = EventRange::of_event(id);
        let marked = self.covering(event)?;
        if announced.is_some_and(|range| range.covers(event)) {
            return None;
        }
        *announced = Some(EventRange { last: marked.last, ..event });
        *announced
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(sequence: u64) -> EventId {
        EventId { origin: BrokerId(1), incarnation: 1, sequence }
    }

    fn range(first: u64, last: u64) -> EventRange {
        EventRange { last: id(last).into(), ..EventRange::of_event(id(first)) }
    }

    #[test]
    fn joining_ranges_never_drops_a_mark() {
        let mut unknown = UnknownAges::default();
        let marked = |unknown: &UnknownAges| Vec::from_iter((0..20).filter(|it| unknown.contains(id(*it))));
        for [first, last] in [[8, 9], [1, 1], [5, 6], [6, 8], [3, 3], [12, 12]] {
            unknown.insert(range(first, last));
        }
        assert_eq!(marked(&unknown), [1, 3, 5, 6, 7, 8, 9, 12]);
        unknown.insert(range(15, 15));
        assert_eq!(marked(&unknown), [1, 2, 3, 5, 6, 7, 8, 9, 12, 15]);
        assert!(!unknown.contains(EventId { origin: BrokerId(2), ..id(1) }));
    }

    #[test]
    fn a_range_is_announced_once_from_its_first_sent_event() {
        let mut unknown = UnknownAges::default();
        unknown.insert(range(1, 5));
        let mut announced = None;
        let sent = [3, 5, 6].map(|sequence| unknown.announce(id(sequence), &mut announced));
        assert_eq!(sent, [Some(range(3, 5)), None, None]);
    }
}
