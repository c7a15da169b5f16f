//! The offline buffer of a leaf, for events that wait for an uplink.

use crate::common::is_expired;
use crate::envelope::reserved::attribute::MQTT_AT;
use crate::{EventId, Time};
use enroute_filter::Event;
use std::collections::VecDeque;

#[derive(Debug)]
pub(super) struct QueuedEvent {
    pub(super) id: EventId,
    pub(super) hop_limit: u16,
    pub(super) event: Event,
    pub(super) queued_at: Time,
}

impl QueuedEvent {
    /// Whether it is an MQTT message whose expiry interval has ended here. Its frame would carry no age.
    pub(super) fn has_expired(&self, now: Time) -> bool {
        is_expired(&self.event, now.since(self.queued_at)) && self.event.get(MQTT_AT).is_some()
    }
}

/// The buffered events, oldest first.
#[derive(Debug, Default)]
pub(super) struct OutgoingQueue {
    events: VecDeque<QueuedEvent>,
    bytes: usize,
}

impl OutgoingQueue {
    pub(super) fn len(&self) -> usize {
        self.events.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = EventId> {
        self.events.iter().map(|queued| queued.id)
    }

    pub(super) fn push(&mut self, mut queued: QueuedEvent) {
        queued.event = queued.event.unshared();
        self.bytes += queued.event.as_bytes().len();
        self.events.push_back(queued);
    }

    /// Buffers an event that a lost uplink had not sent, ahead of all others.
    pub(super) fn push_front(&mut self, mut queued: QueuedEvent) {
        queued.event = queued.event.unshared();
        self.bytes += queued.event.as_bytes().len();
        self.events.push_front(queued);
    }

    /// Removes the oldest event.
    pub(super) fn pop(&mut self) -> Option<QueuedEvent> {
        let queued = self.events.pop_front()?;
        self.bytes -= queued.event.as_bytes().len();
        Some(queued)
    }

    /// Drops the oldest events until both limits hold. Returns the number of dropped events.
    pub(super) fn trim(&mut self, events: usize, bytes: usize) -> u64 {
        let mut dropped = 0;
        while (self.events.len() > events || self.bytes > bytes) && self.pop().is_some() {
            dropped += 1;
        }
        dropped
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BrokerId;

    #[test]
    fn the_oldest_go_first_by_count_and_by_bytes() {
        let event = Event::builder().attribute("x", 1).build().expect("an event");
        let size = event.as_bytes().len();
        let id = |sequence| EventId { origin: BrokerId(1), incarnation: 1, sequence };
        let queued =
            |sequence| QueuedEvent { id: id(sequence), hop_limit: 9, event: event.clone(), queued_at: Time(0) };
        let mut queue = OutgoingQueue::default();
        for sequence in 2..=5 {
            queue.push(queued(sequence));
        }
        queue.push_front(queued(1));
        assert_eq!(queue.trim(4, 100 * size), 1);
        assert_eq!(queue.trim(4, 3 * size + 1), 1);
        let left: Vec<u64> = std::iter::from_fn(|| queue.pop()).map(|queued| queued.id.sequence).collect();
        assert_eq!((left, queue.bytes, queue.is_empty()), (vec![3, 4, 5], 0, true));
    }
}
