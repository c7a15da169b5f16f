//! Applies the core's rules for a full queue between a leaf and its parent: [`DroppedCopies`] decides, and this module queues.

use crate::queues::backlog::{Backlog, PushOutcome, Queued, WakeUp};
use crate::queues::event_queue::decode;
use bytes::{Bytes, BytesMut};
use enroute_broker::{DroppedCopies, Overflow};
use enroute_types::{EventFrame, Role, Time};
use enroute_wire::{encode_event_frame, event_frame_size, first_frame_size};
use tokio::time::Instant;

/// The messages that must not be dropped may exceed the queue's limit by this much, which is two of the largest send
/// windows. The windows of a slow link are far smaller. A link whose queue gets beyond that is closed.
const RESERVE_BYTES: usize = 32 << 20;

/// The reports that wait in the queue of one link.
pub(super) struct LeafOverflow {
    dropped: DroppedCopies,
    /// The start of the clock that dates the drops.
    created: Instant,
}

impl LeafOverflow {
    pub(super) fn new() -> LeafOverflow {
        LeafOverflow { dropped: DroppedCopies::default(), created: Instant::now() }
    }

    /// Handles a frame that the queue has rejected with the result `rejected`, and has not counted.
    #[cold]
    pub(super) fn on_rejected(
        &mut self,
        to: Role,
        frame: &EventFrame,
        rejected: Queued,
        queue: &mut Backlog,
    ) -> Queued {
        let kept = match self.dropped.on_overflow(to, frame, self.now()) {
            Overflow::Drop => Vec::new(),
            Overflow::Keep => vec![frame.clone()],
            Overflow::Replace(frames) => {
                queue.dropped += 1;
                frames
            }
        };
        if kept.is_empty() {
            return rejected;
        }
        let has_room = queue.queued().bytes < queue.max_bytes.saturating_add(RESERVE_BYTES);
        let mut push = |frame| queue.events.push(event_frame_size(frame), |out| encode_event_frame(frame, out));
        let is_queued = has_room && kept.iter().all(|frame| push(frame).is_ok());
        let outcome = if is_queued { rejected.outcome } else { PushOutcome::Disconnect };
        Queued { outcome, wake_up: WakeUp::AfterBatch }
    }

    /// Gives the reports among the frames of a write their final ranges.
    #[inline]
    pub(super) fn complete_reports(&mut self, mut frames: Bytes) -> Bytes {
        if self.dropped.is_empty() {
            return frames;
        }
        let now = self.now();
        let mut completed = BytesMut::with_capacity(frames.len());
        while !frames.is_empty() {
            let frame = frames.split_to(first_frame_size(&frames));
            let report = decode(&frame).and_then(|frame| self.dropped.complete(&frame, now));
            if report.is_none_or(|report| encode_event_frame(&report, &mut completed).is_err()) {
                completed.extend_from_slice(&frame);
            }
        }
        completed.freeze()
    }

    fn now(&self) -> Time {
        Time::default() + self.created.elapsed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::FullLink;
    use crate::queues::event_queue::{EventQueue, share_among};
    use enroute_types::{BrokerId, EventId};
    use enroute_wire::{FrameReader, Traffic};

    /// The kinds of a durable copy, of a signal, and of an event in a feed.
    const COPY: u8 = 18;
    const SIGNAL: u8 = 16;
    const FEED_EVENT: u8 = 89;

    fn frame(kind: u8, sequence: u64, size: usize) -> EventFrame {
        let id = EventId { origin: BrokerId(1), incarnation: 1, sequence };
        let event = [&[0xe5, kind][..], &vec![0; size]].concat().into();
        EventFrame { hop_limit: 0, destinations: [BrokerId(2)].into_iter().collect(), id, event }
    }

    fn push_copies(queue: &EventQueue, sequences: impl IntoIterator<Item = u64>) {
        for sequence in sequences {
            assert_ne!(queue.push_to(Role::Leaf, &frame(COPY, sequence, 100)).outcome, PushOutcome::Disconnect);
        }
    }

    /// Takes at most `count` frames. It shows a report as its range of sequence numbers.
    fn take(queue: &EventQueue, count: usize, is_slow: bool) -> Vec<String> {
        let mut frames = FrameReader::new(Traffic::Data);
        std::iter::from_fn(|| queue.take(1, is_slow)).take(count).for_each(|bytes| frames.push(&bytes));
        let describe = |frame: EventFrame| {
            let number = |index: usize| u64::from_le_bytes(frame.event[2 + 8 * index..][..8].try_into().unwrap());
            match frame.event[1] {
                SIGNAL => format!("missed {}-{}", number(5) + 1, number(7)),
                _ => frame.id.sequence.to_string(),
            }
        };
        std::iter::from_fn(|| frames.next_event()).map(describe).collect()
    }

    #[test]
    fn dropped_copies_are_counted_and_reported_before_any_later_one() {
        for is_slow in [false, true] {
            let queue = EventQueue::new(FullLink::Drop, 2, usize::MAX);
            push_copies(&queue, 1..=5);
            assert_eq!(take(&queue, 2, is_slow), ["1", "2"]);
            push_copies(&queue, 6..=8);
            assert_eq!(take(&queue, 1, is_slow), ["missed 3-8"]);
            push_copies(&queue, 9..=10);
            assert_eq!(take(&queue, 9, is_slow), ["6", "9", "missed 10-10"]);
            assert_eq!(queue.dropped(), 6);
        }
    }

    #[test]
    fn a_blocking_queue_and_a_memory_limit_report_their_drops_too() {
        let blocking = EventQueue::new(FullLink::PushBack, 1, usize::MAX);
        push_copies(&blocking, 1..=4);
        assert_eq!(take(&blocking, 9, false), ["1", "2", "missed 3-4"]);
        let limited = EventQueue::new(FullLink::Drop, 100, usize::MAX);
        share_among([&limited].into_iter(), 200, usize::MAX);
        push_copies(&limited, 1..=4);
        assert_eq!(take(&limited, 9, false), ["1", "missed 2-4"]);
    }

    #[test]
    fn a_full_queue_keeps_a_feed_until_its_reserve_is_spent() {
        let queue = EventQueue::new(FullLink::Drop, 1, 1_000);
        let push = |sequence| queue.push_to(Role::Leaf, &frame(FEED_EVENT, sequence, 1 << 20)).outcome;
        let kept = (0..100).take_while(|sequence| push(*sequence) == PushOutcome::Done).count();
        assert_eq!((kept, queue.waiting(), queue.dropped()), (RESERVE_BYTES >> 20, kept, 0));
    }
}
