//! The events that wait for a link. As in the node, their [lanes](Lane) take turns while the link is slow.

use enroute_broker::{EventFrame, Lane, Time};
use enroute_wire::{MAX_BLOCK_BYTES, event_frame_size};
use std::collections::VecDeque;

/// Each event has the time from which it can be written.
#[derive(Default)]
pub(super) struct Queue {
    unsorted: VecDeque<(Time, EventFrame)>,
    /// The sorted events, which are older than the others.
    lanes: [VecDeque<(Time, EventFrame)>; Lane::COUNT],
    next_lane: usize,
    bytes: usize,
}

impl Queue {
    pub(super) fn push(&mut self, frame: EventFrame, ready_at: Time) {
        self.bytes += event_frame_size(&frame);
        self.unsorted.push_back((ready_at, frame));
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The time from which [`Queue::take`] returns an event.
    pub(super) fn ready_at(&self) -> Option<Time> {
        self.lanes.iter().chain([&self.unsorted]).find_map(VecDeque::front).map(|(at, _)| *at)
    }

    /// Takes the events for one write: at least one, and otherwise at most `limit` bytes.
    pub(super) fn take(&mut self, limit: usize, is_slow: bool, now: Time) -> Vec<(Time, EventFrame)> {
        while let Some(event) = self.unsorted.pop_front_if(|(at, _)| is_slow && *at <= now) {
            self.lanes[Lane::of(&event.1) as usize].push_back(event);
        }
        let mut turns = (0..Lane::COUNT).map(|turn| (self.next_lane + turn) % Lane::COUNT);
        let (source, limit) = match turns.find(|lane| !self.lanes[*lane].is_empty()) {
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
        self.lanes.into_iter().flatten().chain(self.unsorted).map(|(_, frame)| frame)
    }
}
