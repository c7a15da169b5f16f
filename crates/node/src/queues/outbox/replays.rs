//! The deliveries of a client's replays that wait for its acknowledgements.
//!
//! The core sends durable events at the client's pace, because they wait in a log. Other events cannot wait there, so
//! they wait here once the replay's window is full. They count towards the client's queue, whose policy may drop them.
//! A replay's other frames queue behind them, because the client discards a delivery that arrives out of order.

use super::replies::ReplyQueue;
use bytes::Bytes;
use enroute_wire::ServerFrame;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The most events that are not durable, and their bytes, that a replay may leave unacknowledged. Released clients
/// acknowledge after 512 events or 4 MiB.
const WINDOW_EVENTS: usize = 4_096;
const WINDOW_BYTES: usize = 8 << 20;

/// The replays of one client that have received an event which is not durable.
#[derive(Default)]
pub(super) struct ReplayQueues {
    by_name: BTreeMap<Arc<str>, ReplayQueue>,
}

#[derive(Default)]
struct ReplayQueue {
    /// The number of the last delivery.
    last: u64,
    /// The numbers and sizes of the unacknowledged events that are not durable.
    in_flight: VecDeque<(u64, usize)>,
    in_flight_bytes: usize,
    /// The waiting events that are not durable.
    droppable: VecDeque<Waiting>,
    /// The frames that wait behind those, each with the number of the last delivery. The core's window limits them.
    held: VecDeque<(u64, ServerFrame)>,
}

struct Waiting {
    number: u64,
    size: usize,
    frame: ServerFrame,
}

/// A number of events that have left the queue, and their size.
pub(super) type Removed = (usize, usize);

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
        self.in_flight.len() < WINDOW_EVENTS && self.in_flight_bytes < WINDOW_BYTES
    }

    fn is_empty(&self) -> bool {
        self.droppable.is_empty() && self.held.is_empty()
    }

    fn send(&mut self, Waiting { number, size, frame }: Waiting, replies: &mut ReplyQueue) {
        self.in_flight.push_back((number, size));
        self.in_flight_bytes += size;
        replies.push(frame, None);
    }

    fn waiting(&self) -> Removed {
        (self.droppable.len(), self.droppable.iter().map(|waiting| waiting.size).sum())
    }
}

impl ReplayQueues {
    /// Discards the queue of a replay that this frame shows to have been replaced, because its numbers start again.
    pub(super) fn forget_replaced(&mut self, frame: &ServerFrame) -> Removed {
        let Some((name, Some(number))) = address(frame) else { return (0, 0) };
        let Some(queue) = self.by_name.get_mut(name) else { return (0, 0) };
        let replaced = (number <= queue.last).then(|| std::mem::take(queue));
        queue.last = number;
        replaced.map_or((0, 0), |replaced| replaced.waiting())
    }

    /// Keeps a frame that must not be dropped if earlier events of its replay wait. Otherwise returns it.
    pub(super) fn hold(&mut self, frame: ServerFrame) -> Option<ServerFrame> {
        let queue = address(&frame).and_then(|(name, _)| self.by_name.get_mut(name));
        Self::hold_in(queue, frame)
    }

    /// The same for a frame that does not show its replay.
    pub(super) fn hold_for(&mut self, name: &str, frame: ServerFrame) -> Option<ServerFrame> {
        Self::hold_in(self.by_name.get_mut(name), frame)
    }

    fn hold_in(queue: Option<&mut ReplayQueue>, frame: ServerFrame) -> Option<ServerFrame> {
        let Some(queue) = queue.filter(|queue| !queue.is_empty()) else { return Some(frame) };
        queue.held.push_back((queue.last, frame));
        None
    }

    fn queue_of(&mut self, frame: &ServerFrame) -> Option<&mut ReplayQueue> {
        let (name, number) = address(frame)?;
        let new = || ReplayQueue { last: number.unwrap_or(0), ..ReplayQueue::default() };
        Some(self.by_name.entry(name.clone()).or_insert_with(new))
    }

    /// Sends an event that is not durable if its replay has room. Otherwise returns it.
    pub(super) fn try_send(
        &mut self,
        frame: ServerFrame,
        size: usize,
        replies: &mut ReplyQueue,
    ) -> Option<ServerFrame> {
        let Some(queue) = self.queue_of(&frame).filter(|it| it.is_empty() && it.has_room()) else { return Some(frame) };
        queue.send(Waiting { number: queue.last, size, frame }, replies);
        None
    }

    /// Queues an event that [`ReplayQueues::try_send`] has returned.
    pub(super) fn push(&mut self, mut frame: ServerFrame, size: usize) {
        if let ServerFrame::DurableDelivery { delivery, .. } = &mut frame {
            // The event may be a small part of a large read buffer.
            delivery.event = Bytes::copy_from_slice(&delivery.event);
        }
        if let Some(queue) = self.queue_of(&frame) {
            queue.droppable.push_back(Waiting { number: queue.last, size, frame });
        }
    }

    /// Drops the oldest event of the longest queue, and returns its size.
    pub(super) fn drop_oldest(&mut self) -> Option<usize> {
        let longest = self.by_name.values_mut().max_by_key(|queue| queue.droppable.len())?;
        longest.droppable.pop_front().map(|waiting| waiting.size)
    }

    /// Handles the acknowledgement of a replay's deliveries up to a number, and sends the frames that now fit.
    pub(super) fn acknowledge(&mut self, name: &str, upto: u64, replies: &mut ReplyQueue) -> Removed {
        let (mut events, mut bytes) = (0, 0);
        let Some(queue) = self.by_name.get_mut(name) else { return (0, 0) };
        while let Some((_, size)) = queue.in_flight.pop_front_if(|(number, _)| *number <= upto) {
            queue.in_flight_bytes -= size;
        }
        loop {
            let next = queue.droppable.front().map_or(u64::MAX, |waiting| waiting.number);
            while let Some((_, frame)) = queue.held.pop_front_if(|(number, _)| *number < next) {
                replies.push(frame, None);
            }
            let has_room = queue.has_room();
            let Some(waiting) = queue.droppable.pop_front_if(|_| has_room) else { return (events, bytes) };
            (events, bytes) = (events + 1, bytes + waiting.size);
            queue.send(waiting, replies);
        }
    }

    /// Discards the queues of the replays that have ended.
    pub(super) fn retain(&mut self, exists: impl Fn(&Arc<str>) -> bool) -> Removed {
        let ended = self.by_name.extract_if(.., |name, _| !exists(name)).map(|(_, queue)| queue.waiting());
        ended.fold((0, 0), |sum, (events, bytes)| (sum.0 + events, sum.1 + bytes))
    }
}
