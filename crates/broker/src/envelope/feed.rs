//! The meaning of the numbered messages of feeds and relays, and of their ids.
//!
//! The wire has only a [feed event](StreamMessage::FeedEvent) and a [feed gap](StreamMessage::FeedGap).
//! The other items are those two without an event, at position 0.0, or with the age
//! [`DISPENSABLE`].

use super::reserved::{BRIEF_FEED_BIT, DISPENSABLE, FIRST_RELAY_NUMBER, LIVE_RELAY_BIT};
use super::{LostRange, Missed, StreamMessage};
use crate::{BrokerId, EventId, Position};
use bytes::Bytes;
use std::time::Duration;

/// The kind of a request, which the number in its id shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FeedKind {
    /// A feed whose request names all positions.
    Feed,
    /// A feed whose request omits the dispensable positions.
    BriefFeed,
    /// A relay that waits for the events that leaves have not sent yet.
    Relay,
    /// The relay of a replay that starts now or has caught up.
    LiveRelay,
}

impl FeedKind {
    pub(crate) fn of(feed: Position) -> FeedKind {
        match feed.number {
            number @ FIRST_RELAY_NUMBER.. if number & LIVE_RELAY_BIT != 0 => FeedKind::LiveRelay,
            FIRST_RELAY_NUMBER.. => FeedKind::Relay,
            number if number & BRIEF_FEED_BIT != 0 => FeedKind::BriefFeed,
            _ => FeedKind::Feed,
        }
    }

    /// The number in the id of a request, from the leaf's count of its feeds or relays.
    pub(crate) fn number(self, count: u64) -> u64 {
        match self {
            FeedKind::Feed => count,
            FeedKind::BriefFeed => count | BRIEF_FEED_BIT,
            FeedKind::Relay => count | FIRST_RELAY_NUMBER,
            FeedKind::LiveRelay => count | FIRST_RELAY_NUMBER | LIVE_RELAY_BIT,
        }
    }

    pub(crate) fn is_relay(self) -> bool {
        matches!(self, FeedKind::Relay | FeedKind::LiveRelay)
    }
}

/// One numbered message of a feed or relay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FeedItem {
    /// The age omits the source's downtime.
    Event {
        id: EventId,
        age: Duration,
        event: Bytes,
    },
    /// The leaf has all its events of a source up to here. The position can be a bookmark.
    Position(EventId),
    /// The same, and later requests may omit this position. Only a feed has it.
    Dispensable(EventId),
    /// A request must name its position in this source. Only a feed has it.
    Required(BrokerId),
    /// The downtime of the source since the following events.
    Downtime {
        source: BrokerId,
        downtime: Duration,
    },
    /// The leaf has been sent a position for every reachable source. A relay has a status message instead.
    CaughtUp {
        /// The number of the absent sources that may have further events. Release 0.1.7 states none.
        absent: u64,
    },
    Gap(FeedGap),
    Unreachable(Absence),
}

/// A source that the proxy has given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Absence {
    pub(crate) source: BrokerId,
    /// The time since then, or since its loss. Release 0.1.7 states neither that nor the loss.
    pub(crate) age: Duration,
    /// Whether it is no longer expected.
    pub(crate) is_lost: bool,
}

/// The move of a feed or relay across lost events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FeedGap {
    pub(crate) after: Position,
    pub(crate) until: EventId,
    /// The least age of the lost events, or zero if it is unknown.
    pub(crate) age: Duration,
    pub(crate) lost: Option<LostRange>,
}

impl FeedItem {
    /// Decodes a feed event for a leaf. `id` is that of its frame.
    pub(crate) fn of_event(kind: FeedKind, leaf: BrokerId, id: EventId, age: Duration, event: Bytes) -> FeedItem {
        let is_marked = !kind.is_relay() && event.is_empty() && age == DISPENSABLE;
        match Position::from(id) == Position::default() {
            true if is_marked => FeedItem::Required(id.origin),
            _ if !kind.is_relay() && id.origin == leaf => FeedItem::CaughtUp { absent: id.sequence },
            true => FeedItem::Downtime { source: id.origin, downtime: age },
            false if is_marked => FeedItem::Dispensable(id),
            false if event.is_empty() => FeedItem::Position(id),
            false => FeedItem::Event { id, age, event },
        }
    }

    /// Decodes a feed gap.
    pub(crate) fn of_gap(gap: FeedGap) -> FeedItem {
        match Position::from(gap.until) == Position::default() {
            true => FeedItem::Unreachable(Absence {
                source: gap.until.origin,
                age: gap.age,
                is_lost: gap.after == Missed::NO_END,
            }),
            false => FeedItem::Gap(gap),
        }
    }

    /// The position that it moves a reader to, unless it is a gap.
    pub(crate) fn position(&self) -> Option<EventId> {
        match *self {
            FeedItem::Event { id, .. } | FeedItem::Position(id) | FeedItem::Dispensable(id) => Some(id),
            _ => None,
        }
    }

    /// The size of its event.
    pub(crate) fn bytes(&self) -> usize {
        if let FeedItem::Event { event, .. } = self { event.len() } else { 0 }
    }

    /// Encodes the item for a leaf, and returns the id of its frame with the message.
    pub(crate) fn into_message(self, leaf: BrokerId, feed: Position, number: u64) -> (EventId, StreamMessage) {
        let nowhere = |origin| EventId { origin, incarnation: 0, sequence: 0 };
        let empty = |age| StreamMessage::FeedEvent { feed, number, age, event: Bytes::new() };
        let gap = |after, age, lost| StreamMessage::FeedGap { feed, number, after, age, lost, scope: None };
        match self {
            FeedItem::Event { id, age, event } => (id, StreamMessage::FeedEvent { feed, number, age, event }),
            FeedItem::Position(id) => (id, empty(Duration::ZERO)),
            FeedItem::Dispensable(id) => (id, empty(DISPENSABLE)),
            FeedItem::Required(source) => (nowhere(source), empty(DISPENSABLE)),
            FeedItem::Downtime { source, downtime } => (nowhere(source), empty(downtime)),
            FeedItem::CaughtUp { absent } => (EventId { sequence: absent, ..nowhere(leaf) }, empty(Duration::ZERO)),
            FeedItem::Gap(FeedGap { after, until, age, lost }) => (until, gap(after, age, lost)),
            FeedItem::Unreachable(Absence { source, age, is_lost }) => {
                (nowhere(source), gap(if is_lost { Missed::NO_END } else { Position::default() }, age, None))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEAF: BrokerId = BrokerId(1);
    const SOURCE: BrokerId = BrokerId(2);

    fn transmit(item: FeedItem, kind: FeedKind) -> FeedItem {
        match item.into_message(LEAF, Position { incarnation: 1, number: kind.number(3) }, 1) {
            (id, StreamMessage::FeedEvent { feed, age, event, .. }) => {
                FeedItem::of_event(FeedKind::of(feed), LEAF, id, age, event)
            }
            (until, StreamMessage::FeedGap { after, age, lost, .. }) => {
                FeedItem::of_gap(FeedGap { after, until, age, lost })
            }
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn each_item_of_a_feed_arrives_as_it_was_sent() {
        let (id, age) = (EventId { origin: SOURCE, incarnation: 4, sequence: 5 }, Duration::from_secs(6));
        let items = [
            FeedItem::Event { id, age: DISPENSABLE, event: Bytes::from_static(b"event") },
            FeedItem::Position(id),
            FeedItem::Dispensable(id),
            FeedItem::Required(SOURCE),
            FeedItem::Downtime { source: SOURCE, downtime: age },
            FeedItem::CaughtUp { absent: 0 },
            FeedItem::CaughtUp { absent: 2 },
            FeedItem::Gap(FeedGap { after: Position::default(), until: id, age, lost: None }),
            FeedItem::Unreachable(Absence { source: SOURCE, age, is_lost: false }),
            FeedItem::Unreachable(Absence { source: SOURCE, age, is_lost: true }),
        ];
        for item in items {
            assert_eq!(transmit(item.clone(), FeedKind::BriefFeed), item);
        }
    }

    #[test]
    fn the_shortest_downtime_is_no_mark_in_a_relay() {
        let item = FeedItem::Downtime { source: SOURCE, downtime: DISPENSABLE };
        assert_eq!(transmit(item.clone(), FeedKind::LiveRelay), item);
    }
}
