//! The deliveries of a client's replays that wait for its acknowledgements.
//!
//! The core sends durable events at the client's pace, because they wait in a log. Other events cannot wait there, so
//! they wait here once the replay's window is full. They count towards the client's queue, whose policy may drop them.
//! A replay's other frames queue behind them, because the client discards a delivery that arrives out of order.
//!
//! A gateway's stream has a narrow window, because the events share their memory with other recipients only here.

use super::replies::{QueuedFrame, ReplyQueue};
use crate::queues::backlog::Amount;
use bytes::Bytes;
use enroute_client_core::memory;
use enroute_wire::ServerFrame;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};

/// The most events that are not durable, and their bytes, that a replay may leave unacknowledged. Released clients
/// acknowledge after 512 events or 4 MiB.
const WINDOW_EVENTS: usize = 4_096;
const WINDOW_BYTES: usize = 8 << 20;
/// A client with a narrow window acknowledges after [`memory::WINDOW_BYTES`] of events, not counting their frames.
const NARROW_WINDOW_BYTES: usize = 4 * memory::WINDOW_BYTES;
/// The number of waiting events from which a queue estimates its savings.
const SAMPLES: usize = 16;

/// The copy of the event that was queued last. Its other recipients follow directly, and share it.
#[derive(Default)]
pub(super) struct LastCopy(Mutex<Weak<Bytes>>);

impl LastCopy {
    /// Returns a copy, because the event may be a small part of a large read buffer.
    fn of(&self, event: &[u8]) -> Arc<Bytes> {
        let mut last = self.0.lock();
        last.upgrade().filter(|copy| copy[..] == *event).unwrap_or_else(|| {
            let copy = Arc::new(Bytes::copy_from_slice(event));
            *last = Arc::downgrade(&copy);
            copy
        })
    }
}

/// The replays of one client that have received an event which is not durable.
#[derive(Default)]
pub(super) struct ReplayQueues {
    by_name: BTreeMap<Arc<str>, ReplayQueue>,
}

#[derive(Default)]
struct ReplayQueue {
    /// The number of the last delivery.
    last: u64,
    is_narrow: bool,
    /// The numbers and sizes of the unacknowledged events that are not durable.
    in_flight: VecDeque<(u64, usize)>,
    in_flight_bytes: usize,
    /// The waiting events that are not durable, each with a reference that counts the holders of its copy.
    droppable: VecDeque<(Waiting, Arc<Bytes>)>,
    /// The frames that wait behind those, each with the number of the last delivery. The core's window limits them.
    held: VecDeque<(u64, QueuedFrame)>,
}

struct Waiting {
    number: u64,
    size: usize,
    frame: ServerFrame,
}

/// Returns the name of the replay that a frame may belong to, and its number if it is a delivery.
fn address(frame: &ServerFrame) -> Option<(&Arc<str>, Option<u64>)> {
    match frame {
        ServerFrame::DurableDelivery { at, delivery, .. } => Some((delivery.subscriptions.first()?, Some(at.number))),
        ServerFrame::CaughtUp(name) => Some((name, None)),
        _ => None,
    }
}

impl ReplayQueue {
    fn has_room(&self) -> bool {
        let window = if self.is_narrow { NARROW_WINDOW_BYTES } else { WINDOW_BYTES };
        self.in_flight.len() < WINDOW_EVENTS && self.in_flight_bytes < window
    }

    fn is_empty(&self) -> bool {
        self.droppable.is_empty() && self.held.is_empty()
    }

    fn send(&mut self, Waiting { number, size, frame }: Waiting, replies: &mut ReplyQueue) {
        self.in_flight.push_back((number, size));
        self.in_flight_bytes += size;
        replies.push(frame);
    }

    /// Sends the held frames that precede the delivery with the number `next`.
    fn send_held(&mut self, next: u64, replies: &mut ReplyQueue) {
        while let Some((_, frame)) = self.held.pop_front_if(|(number, _)| *number < next) {
            replies.push(frame);
        }
    }

    fn waiting(&self) -> Amount {
        Amount { events: self.droppable.len(), bytes: self.droppable.iter().map(|(waiting, _)| waiting.size).sum() }
    }

    fn saved_bytes(&self) -> usize {
        let mut count = 0;
        let mut saved = 0;
        for (_, copy) in self.droppable.iter().step_by(self.droppable.len() / SAMPLES + 1) {
            let memory = copy.len() / Arc::strong_count(copy) + size_of::<Waiting>();
            count += 1;
            saved += copy.len().saturating_sub(memory);
        }
        (saved / count.max(1)).saturating_mul(self.droppable.len())
    }
}

impl ReplayQueues {
    /// Discards the queue of a replay that this frame shows to have been replaced, because its numbers start again.
    /// Returns the events that were waiting in it.
    pub(super) fn forget_replaced(&mut self, frame: &ServerFrame) -> Amount {
        let Some((name, Some(number))) = address(frame) else { return Amount::default() };
        let Some(queue) = self.by_name.get_mut(name) else { return Amount::default() };
        let replaced = (number <= queue.last).then(|| std::mem::take(queue));
        queue.last = number;
        replaced.map_or(Amount::default(), |replaced| replaced.waiting())
    }

    /// Keeps a frame that must not be dropped if earlier events of its replay wait. Otherwise returns it.
    pub(super) fn hold(&mut self, queued: QueuedFrame) -> Option<QueuedFrame> {
        let queue = address(&queued.frame).and_then(|(name, _)| self.by_name.get_mut(name));
        Self::hold_in(queue, queued)
    }

    /// The same for a frame that does not show its replay.
    pub(super) fn hold_for(&mut self, name: &str, frame: ServerFrame) -> Option<QueuedFrame> {
        Self::hold_in(self.by_name.get_mut(name), frame.into())
    }

    /// Keeps a notice if events wait for a narrow window, or discards it if `limit` frames do. Otherwise returns it.
    pub(super) fn hold_notice(&mut self, frame: ServerFrame, limit: usize) -> Option<QueuedFrame> {
        match self.by_name.values_mut().find(|queue| queue.is_narrow && !queue.is_empty()) {
            Some(queue) if queue.held.len() >= limit => None,
            queue => Self::hold_in(queue, frame.into()),
        }
    }

    /// The frames that wait and must not be dropped.
    pub(super) fn held(&self) -> impl Iterator<Item = &QueuedFrame> {
        self.by_name.values().flat_map(|queue| &queue.held).map(|(_, frame)| frame)
    }

    fn hold_in(queue: Option<&mut ReplayQueue>, frame: QueuedFrame) -> Option<QueuedFrame> {
        let Some(queue) = queue.filter(|queue| !queue.is_empty()) else { return Some(frame) };
        queue.held.push_back((queue.last, frame));
        None
    }

    fn queue_of(&mut self, frame: &ServerFrame) -> Option<&mut ReplayQueue> {
        let (name, number) = address(frame)?;
        let new = || ReplayQueue { last: number.unwrap_or(0), ..ReplayQueue::default() };
        Some(self.by_name.entry(name.clone()).or_insert_with(new))
    }

    /// Sends an event if its replay has room. Otherwise returns it.
    pub(super) fn try_send(
        &mut self,
        frame: ServerFrame,
        size: usize,
        is_narrow: bool,
        replies: &mut ReplyQueue,
    ) -> Option<ServerFrame> {
        let Some(queue) = self.queue_of(&frame) else { return Some(frame) };
        queue.is_narrow = is_narrow;
        if !(queue.is_empty() && queue.has_room()) {
            return Some(frame);
        }
        queue.send(Waiting { number: queue.last, size, frame }, replies);
        None
    }

    /// Queues an event that [`ReplayQueues::try_send`] has returned.
    pub(super) fn push(&mut self, mut frame: ServerFrame, size: usize, last: &LastCopy) {
        let ServerFrame::DurableDelivery { delivery, .. } = &mut frame else { return };
        let copy = last.of(&delivery.event);
        delivery.event = Bytes::clone(&copy);
        if let Some(queue) = self.queue_of(&frame) {
            queue.droppable.push_back((Waiting { number: queue.last, size, frame }, copy));
        }
    }

    /// Estimates the bytes of waiting events that take no memory, because other clients wait for the same.
    pub(super) fn saved_bytes(&self) -> usize {
        self.by_name.values().map(ReplayQueue::saved_bytes).fold(0, usize::saturating_add)
    }

    /// Drops the oldest event of the longest queue, and returns its size.
    pub(super) fn drop_oldest(&mut self) -> Option<usize> {
        let longest = self.by_name.values_mut().max_by_key(|queue| queue.droppable.len())?;
        longest.droppable.pop_front().map(|(waiting, _)| waiting.size)
    }

    /// Handles the acknowledgement of a replay's deliveries up to a number, and sends the frames that now fit.
    /// Returns the events that no longer wait.
    pub(super) fn acknowledge(&mut self, name: &str, upto: u64, replies: &mut ReplyQueue) -> Amount {
        let mut sent = Amount::default();
        let Some(queue) = self.by_name.get_mut(name) else { return sent };
        while let Some((_, size)) = queue.in_flight.pop_front_if(|(number, _)| *number <= upto) {
            queue.in_flight_bytes -= size;
        }
        loop {
            let next = queue.droppable.front().map_or(u64::MAX, |(waiting, _)| waiting.number);
            queue.send_held(next, replies);
            let has_room = queue.has_room();
            let Some((waiting, _)) = queue.droppable.pop_front_if(|_| has_room) else { return sent };
            sent += Amount { events: 1, bytes: waiting.size };
            queue.send(waiting, replies);
        }
    }

    /// Discards the queues of the replays that have ended, and returns the events that were waiting in them.
    pub(super) fn retain(&mut self, exists: impl Fn(&Arc<str>) -> bool) -> Amount {
        let mut discarded = Amount::default();
        for (_, queue) in self.by_name.extract_if(.., |name, _| !exists(name)) {
            discarded += queue.waiting();
        }
        discarded
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_types::{BrokerId, Delivery, EventId, Gap};
    use std::time::Duration;

    #[test]
    fn a_narrow_window_keeps_the_order_of_events_and_notices() {
        let (mut queues, mut replies) = (ReplayQueues::default(), ReplyQueue::default());
        let id = |sequence| EventId { origin: BrokerId(1), incarnation: 1, sequence };
        let frames = [(1, false), (2, false), (3, true), (4, false)].map(|(number, durable)| {
            let (event, subscriptions) = (vec![0; NARROW_WINDOW_BYTES].into(), ["1".into()].into());
            let delivery = Delivery { id: id(number), event, subscriptions };
            ServerFrame::DurableDelivery { at: id(number).into(), delivery, durable, age: Duration::ZERO, tries: 0 }
        });
        for frame in frames.clone() {
            queues.forget_replaced(&frame);
            if matches!(frame, ServerFrame::DurableDelivery { durable: true, .. }) {
                assert!(queues.hold(frame.into()).is_none());
            } else if let Some(frame) = queues.try_send(frame, NARROW_WINDOW_BYTES, true, &mut replies) {
                queues.push(frame, NARROW_WINDOW_BYTES, &LastCopy::default());
            }
        }
        let gap = ServerFrame::Gap(Gap::unreachable(id(4)));
        assert!(queues.hold_notice(gap.clone(), 10).is_none());
        for (number, sent) in [(1, 1), (2, 3)] {
            assert_eq!(replies.len(), sent);
            queues.acknowledge("1", number, &mut replies);
        }
        assert!(replies.frames().map(|queued| &queued.frame).eq(frames.iter().chain([&gap])));
    }
}
