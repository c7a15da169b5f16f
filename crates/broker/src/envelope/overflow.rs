//! The rules for a frame between a leaf broker and its parent when the queue of that link is full.
//!
//! The **copy** of a reliable or durable event has neither a number nor a window, so a leaf that relies on it cannot
//! notice its loss. That is a leaf of release 0.1.7, or one on a path with such a broker.
//!
//! 1. A dropped copy leaves a **report** in its place, which such a leaf turns into a gap. The report thus precedes all
//!    later copies of its stream.
//! 2. Until that report leaves the queue, it also covers the further copies of its stream that are dropped.
//! 3. A copy can also be a message of the leaf's feed or relays. A message out of order then makes the leaf request
//!    those again, even if no other follows.
//! 4. The queue keeps all other messages of streams. They have windows, or are few.
//! 5. So does the queue to a parent, which has no copies. Nothing would reveal the loss of a stream's last message.

use super::{Envelope, Missed, Origin, Signal, StreamEnvelope, StreamMessage};
use crate::{EventFrame, EventId, Position, Role, Time};
use bytes::Bytes;
use enroute_filter::Limits;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The treatment of a frame for which a queue has no room.
#[derive(Debug, PartialEq, Eq)]
pub enum Overflow {
    /// Queue it nevertheless.
    Keep,
    /// Drop it as on any other link.
    Drop,
    /// Drop it, count it, and queue these frames in its place.
    Replace(Vec<EventFrame>),
}

/// The dropped copies of one link whose reports are still in its queue. It has at most one entry for each stream.
#[derive(Debug, Default)]
pub struct DroppedCopies {
    ranges: BTreeMap<Origin, DroppedRange>,
    /// The feeds and relays to which rule 3 has been applied since the last report left.
    broken_feeds: BTreeSet<Position>,
}

#[derive(Debug)]
struct DroppedRange {
    /// The id of the report's frame, which is that of the copy in whose place it waits.
    report: EventId,
    first: Position,
    last: Position,
    /// The time of the latest drop.
    dropped_at: Time,
}

impl DroppedCopies {
    /// Whether no report waits in the queue.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Decides on a frame for which the queue to a neighbour with this role has no room.
    pub fn on_overflow(&mut self, to: Role, frame: &EventFrame, now: Time) -> Overflow {
        match to {
            Role::Core => Overflow::Drop,
            Role::Parent if stream_message(frame).is_some() => Overflow::Keep,
            Role::Parent => Overflow::Drop,
            Role::Leaf => self.on_overflow_to_leaf(frame, now),
        }
    }

    fn on_overflow_to_leaf(&mut self, frame: &EventFrame, now: Time) -> Overflow {
        let Some(StreamEnvelope { stream, named, message }) = stream_message(frame) else { return Overflow::Drop };
        let feeds = match message {
            // The leaf's rights have removed the event.
            StreamMessage::Live { event, .. } if event.is_empty() => return Overflow::Drop,
            StreamMessage::Live { .. } => Vec::new(),
            StreamMessage::SharedFeedEvent { feed, event, .. } if !event.is_empty() => vec![feed],
            StreamMessage::SharedReplay(shared) if shared.is_plain_copy() && !shared.event.is_empty() => {
                shared.member_ids().collect()
            }
            _ => return Overflow::Keep,
        };
        let mut frames = Vec::from_iter(self.add((frame.id.origin, stream), frame, now));
        for feed in feeds.into_iter().filter(|feed| self.broken_feeds.insert(*feed)) {
            let message = StreamMessage::FeedEvent { feed, number: u64::MAX, age: Duration::ZERO, event: Bytes::new() };
            frames.push(EventFrame { event: message.to_bytes(stream, named), ..frame.clone() });
        }
        Overflow::Replace(frames)
    }

    /// Adds a copy to the range of its stream. Returns the report, unless that is in the queue already.
    fn add(&mut self, origin: Origin, copy: &EventFrame, now: Time) -> Option<EventFrame> {
        let at = Position::from(copy.id);
        match self.ranges.entry(origin) {
            Entry::Vacant(entry) => {
                let range = entry.insert(DroppedRange { report: copy.id, first: at, last: at, dropped_at: now });
                Some(EventFrame { event: range.encode(origin, now), ..copy.clone() })
            }
            Entry::Occupied(entry) => {
                let range = entry.into_mut();
                // The events that a proxy has fetched can be older than those that were pushed.
                range.first = range.first.min(at);
                range.last = range.last.max(at);
                range.dropped_at = now;
                None
            }
        }
    }

    /// Sees a frame that leaves the queue. If that is a report, returns its final form, which has the same size.
    pub fn complete(&mut self, frame: &EventFrame, now: Time) -> Option<EventFrame> {
        if self.is_empty() {
            return None;
        }
        let StreamEnvelope { stream, message, .. } = stream_message(frame)?;
        let origin = (frame.id.origin, stream);
        let is_report = matches!(message, StreamMessage::Signal(Signal::Missed(..)))
            && self.ranges.get(&origin).is_some_and(|range| range.report == frame.id);
        if !is_report {
            return None;
        }
        self.broken_feeds.clear();
        let range = self.ranges.remove(&origin)?;
        Some(EventFrame { event: range.encode(origin, now), ..frame.clone() })
    }
}

impl DroppedRange {
    /// The report names no leaf and no first event, so that it is a gap at once, also for all lower leaves.
    fn encode(&self, (source, stream): Origin, now: Time) -> Bytes {
        let after = Position { number: self.first.number.saturating_sub(1), ..self.first };
        let missed = Missed { source, after, until: self.last, first: None, age: now.since(self.dropped_at) };
        StreamMessage::Signal(Signal::Missed(missed, None)).to_bytes(stream, None)
    }
}

fn stream_message(frame: &EventFrame) -> Option<StreamEnvelope> {
    match Envelope::read(frame, &Limits::default()) {
        Envelope::Stream(envelope) => Some(envelope),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BrokerId;
    use crate::envelope::{SharedReplay, Stream};

    const LEAF: BrokerId = BrokerId(9);

    fn at(number: u64) -> Position {
        Position { incarnation: 1, number }
    }

    fn frame(source: u64, sequence: u64, event: Bytes) -> EventFrame {
        let id = EventId { origin: BrokerId(source), incarnation: 1, sequence };
        EventFrame { hop_limit: 0, destinations: [LEAF].into_iter().collect(), id, event }
    }

    fn copy(source: u64, stream: Stream, sequence: u64) -> EventFrame {
        let message = StreamMessage::Live { previous: Position::default(), event: Bytes::from_static(b"e") };
        frame(source, sequence, message.to_bytes(stream, None))
    }

    fn feed_event(feed: u64) -> StreamMessage {
        StreamMessage::FeedEvent { feed: at(feed), number: 1, age: Duration::ZERO, event: Bytes::from_static(b"e") }
    }

    fn replace(dropped: &mut DroppedCopies, frame: &EventFrame, now: u64) -> Vec<EventFrame> {
        let Overflow::Replace(frames) = dropped.on_overflow(Role::Leaf, frame, Time(now)) else { panic!("no copy") };
        frames
    }

    fn message(frame: &EventFrame) -> StreamMessage {
        stream_message(frame).expect("a stream message").message
    }

    #[test]
    fn one_report_covers_the_copies_of_a_stream_until_it_leaves() {
        let mut dropped = DroppedCopies::default();
        let report = replace(&mut dropped, &copy(1, Stream::Durable, 5), 10).remove(0);
        for sequence in [8, 3] {
            assert_eq!(replace(&mut dropped, &copy(1, Stream::Durable, sequence), 20), []);
        }
        assert_eq!(dropped.complete(&copy(1, Stream::Durable, 5), Time(50)), None);
        let complete = dropped.complete(&report, Time(50)).expect("it is the report");
        let age = Duration::from_micros(30);
        let missed = Missed { source: BrokerId(1), after: at(2), until: at(8), first: None, age };
        assert_eq!(message(&complete), StreamMessage::Signal(Signal::Missed(missed, None)));
        assert_eq!(complete.event.len(), report.event.len());
        assert!(dropped.is_empty());
        assert_eq!(replace(&mut dropped, &copy(1, Stream::Durable, 9), 60).len(), 1);
    }

    #[test]
    fn each_stream_has_its_own_report() {
        let mut dropped = DroppedCopies::default();
        for (source, stream) in [(1, Stream::Durable), (1, Stream::Reliable), (2, Stream::Durable)] {
            let reports = replace(&mut dropped, &copy(source, stream, 5), 0);
            assert_eq!(stream_message(&reports[0]).map(|it| it.stream), Some(stream));
        }
    }

    #[test]
    fn a_shared_copy_breaks_each_of_its_feeds_once() {
        let mut shared = SharedReplay::of(&feed_event(1)).expect("it can be shared");
        assert!(shared.add(&feed_event(2), Duration::ZERO));
        let body = shared.into_plain_copy().encode(Stream::Durable, Some(LEAF), true);
        let mut dropped = DroppedCopies::default();
        let frames = replace(&mut dropped, &frame(1, 5, body.clone()), 0);
        let broken = frames.iter().filter_map(|frame| match message(frame) {
            StreamMessage::FeedEvent { feed, number: u64::MAX, .. } => Some(feed),
            _ => None,
        });
        assert_eq!(broken.collect::<Vec<_>>(), [at(1), at(2)]);
        assert_eq!(replace(&mut dropped, &frame(1, 6, body), 0), []);
    }

    #[test]
    fn only_the_other_messages_of_streams_are_kept() {
        let gap = StreamMessage::Signal(Signal::Missed(Missed::unreachable(BrokerId(1)), None));
        let withheld = StreamMessage::Live { previous: Position::default(), event: Bytes::new() };
        let mut dropped = DroppedCopies::default();
        for (body, expected) in [
            (feed_event(1).to_bytes(Stream::Durable, Some(LEAF)), Overflow::Keep),
            (gap.to_bytes(Stream::Reliable, None), Overflow::Keep),
            (withheld.to_bytes(Stream::Durable, None), Overflow::Drop),
            (Bytes::from_static(&[1, 0]), Overflow::Drop),
        ] {
            assert_eq!(dropped.on_overflow(Role::Leaf, &frame(1, 5, body), Time(0)), expected);
        }
        assert!(dropped.is_empty());
    }

    #[test]
    fn the_queue_to_a_parent_keeps_the_messages_of_streams() {
        let ack = frame(1, 5, StreamMessage::Ack { upto: at(1) }.to_bytes(Stream::Durable, None));
        let event = copy(1, Stream::Durable, 5);
        let best_effort = frame(1, 5, Bytes::from_static(&[1, 0]));
        let decide = |to, frame| DroppedCopies::default().on_overflow(to, frame, Time(0));
        assert_eq!(decide(Role::Parent, &ack), Overflow::Keep);
        assert_eq!(decide(Role::Parent, &event), Overflow::Keep);
        assert_eq!(decide(Role::Parent, &best_effort), Overflow::Drop);
        assert_eq!(decide(Role::Core, &ack), Overflow::Drop);
        assert_eq!(decide(Role::Core, &event), Overflow::Drop);
    }
}
