//! The events that wait for a link. As in the node, their [lanes](Lane) take turns while the link is slow, and
//! [urgent](is_urgent) frames get every second write.

use enroute_broker::{Lane, is_urgent};
use enroute_link::urgent::{Turns, URGENT_RESERVE_BYTES};
use enroute_types::{EventFrame, Time};
use enroute_wire::{MAX_BLOCK_BYTES, event_frame_size};
use std::collections::VecDeque;

/// Each event has the time from which it can be written.
#[derive(Default)]
pub(super) struct Queue {
    unsorted: VecDeque<(Time, EventFrame)>,
    /// The sorted events, which are older than the others.
    lanes: [VecDeque<(Time, EventFrame)>; Lane::COUNT],
    next_lane: usize,
    urgent: VecDeque<(Time, EventFrame)>,
    turns: Turns,
    bytes: usize,
}

impl Queue {
    pub(super) fn push(&mut self, frame: EventFrame, ready_at: Time) {
        self.bytes += event_frame_size(&frame);
        let queue = if is_urgent(&frame) { &mut self.urgent } else { &mut self.unsorted };
        queue.push_back((ready_at, frame));
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn has_reserve_for(&self, frame: &EventFrame) -> bool {
        is_urgent(frame) && self.urgent.iter().map(|(_, it)| event_frame_size(it)).sum::<usize>() < URGENT_RESERVE_BYTES
    }

    /// The time from which [`Queue::take`] returns an event.
    pub(super) fn ready_at(&self) -> Option<Time> {
        self.urgent.front().map(|(at, _)| *at).into_iter().chain(self.others_ready_at()).min()
    }

    fn others_ready_at(&self) -> Option<Time> {
        self.lanes.iter().chain([&self.unsorted]).find_map(VecDeque::front).map(|(at, _)| *at)
    }

    /// Takes the events for one write: at least one, and otherwise at most `limit` bytes.
    pub(super) fn take(&mut self, limit: usize, is_slow: bool, now: Time) -> Vec<(Time, EventFrame)> {
        while let Some(event) = self.unsorted.pop_front_if(|(at, _)| is_slow && *at <= now) {
            self.lanes[Lane::of(&event.1) as usize].push_back(event);
        }
        let has_urgent = self.urgent.front().is_some_and(|(at, _)| *at <= now);
        let has_others = self.others_ready_at().is_some_and(|at| at <= now);
        let is_urgent_next = self.turns.is_urgent_next(has_urgent, has_others);
        let mut turns = (0..Lane::COUNT).map(|turn| (self.next_lane + turn) % Lane::COUNT);
        let (source, limit) = match turns.find(|lane| !self.lanes[*lane].is_empty()) {
            _ if is_urgent_next => (&mut self.urgent, limit.min(MAX_BLOCK_BYTES)),
            Some(lane) => {
                self.next_lane = lane + 1;
                (&mut self.lanes[lane], limit.min(MAX_BLOCK_BYTES))
            }
            None => (&mut self.unsorted, limit),
        };
        let (mut taken, mut bytes) = (Vec::new(), 0);
        while let Some(event) =
            source.pop_front_if(|(at, frame)| bytes == 0 || *at <= now && bytes + event_frame_size(frame) <= limit)
        {
            bytes += event_frame_size(&event.1);
            taken.push(event);
        }
        self.bytes -= bytes;
        taken
    }

    /// All events, in order within each lane.
    pub(super) fn into_frames(self) -> impl Iterator<Item = EventFrame> {
        self.urgent.into_iter().chain(self.lanes.into_iter().flatten()).chain(self.unsorted).map(|(_, frame)| frame)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_types::{BrokerId, EventId};

    #[test]
    fn urgent_frames_get_every_second_write() {
        for is_slow in [false, true] {
            let mut queue = Queue::default();
            for (sequence, body) in (1..).zip([[1, 0], [1, 0], [0xe5, 80], [0xe5, 190]]) {
                let id = EventId { origin: BrokerId(1), incarnation: 1, sequence };
                let frame =
                    EventFrame { hop_limit: 1, destinations: Default::default(), id, event: body.to_vec().into() };
                assert_eq!(queue.has_reserve_for(&frame), sequence > 2);
                queue.push(frame, Time(0));
            }
            let written = (0..4).flat_map(|_| queue.take(1, is_slow, Time(0)));
            assert_eq!(written.map(|(_, frame)| frame.id.sequence).collect::<Vec<_>>(), [3, 1, 4, 2]);
        }
    }
}
