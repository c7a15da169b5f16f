//! The events that wait for the holders of sessions without being stored, and the limit on all of them together.
//!
//! An event counts once, however many sessions wait for it. At the limit the longest queues lose their oldest events,
//! so a session whose holder keeps up loses nothing because others have stalled.

use super::Body;
use crate::Position;
use std::collections::VecDeque;
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct Passing {
    /// The sequence number of the queued event before it.
    pub(super) after: u64,
    /// The position that has to be stored before it may leave, if any.
    pub(super) at: Option<Position>,
    pub(super) body: Arc<Body>,
}

/// The passing events of one session.
#[derive(Debug, Default)]
pub(super) struct PassingQueue {
    events: VecDeque<Passing>,
    bytes: usize,
}

/// The memory of the passing events of all sessions.
#[derive(Debug, Default)]
pub(super) struct PassingMemory {
    bytes: usize,
    /// The lowest size since the queues were last shortened. Their newest events alone can exceed the limit.
    floor: usize,
}

impl PassingQueue {
    pub(super) fn front(&self) -> Option<&Passing> {
        self.events.front()
    }

    pub(super) fn push(&mut self, passing: Passing, memory: &mut PassingMemory) {
        self.bytes += passing.body.size();
        memory.bytes += size_of::<Passing>();
        self.events.push_back(passing);
    }

    pub(super) fn pop(&mut self, memory: &mut PassingMemory) -> Option<Body> {
        let shared = self.events.pop_front()?.body;
        let body = Body::clone(&shared);
        self.bytes -= body.size();
        memory.bytes -= size_of::<Passing>();
        memory.release(shared);
        Some(body)
    }

    /// Drops the oldest events until the rest fits into `bytes`, but keeps `least`. Returns the number of drops.
    pub(super) fn shorten(&mut self, bytes: usize, least: usize, memory: &mut PassingMemory) -> u64 {
        let before = self.events.len();
        while self.bytes > bytes && self.events.len() > least {
            self.pop(memory);
        }
        (before - self.events.len()) as u64
    }
}

impl PassingMemory {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Counts an event until its last reference is [released](PassingMemory::release).
    pub(super) fn add(&mut self, body: &Body) {
        self.bytes += body.size();
    }

    pub(super) fn release(&mut self, body: Arc<Body>) {
        self.bytes -= Arc::into_inner(body).map_or(0, |body| body.size());
        self.floor = self.floor.min(self.bytes);
    }

    /// Shortens the longest queues if the limit is exceeded, and returns the number of drops. It frees an eighth of the
    /// limit, so that it rarely has to visit all queues.
    pub(super) fn enforce<'a>(&mut self, limit: usize, queues: impl Iterator<Item = &'a mut PassingQueue>) -> u64 {
        let margin = limit / 8;
        if self.bytes <= limit.max(self.floor + margin) {
            return 0;
        }
        let mut queues: Vec<_> = queues.filter(|queue| queue.bytes > 0).collect();
        let equal_share = (limit - margin) / queues.len().max(1);
        let (mut ceiling, mut dropped) = (queues.iter().map(|queue| queue.bytes).max().unwrap_or(0), 0);
        while self.bytes > limit - margin && ceiling > equal_share {
            ceiling = (ceiling - ceiling.div_ceil(8)).max(equal_share);
            dropped += queues.iter_mut().map(|queue| queue.shorten(ceiling, 1, self)).sum::<u64>();
        }
        for queue in queues {
            queue.events.shrink_to(2 * queue.events.len());
        }
        self.floor = self.bytes;
        dropped
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BrokerId, EventId, Time};
    use enroute_filter::Event;
    use std::time::Duration;

    const LIMIT: usize = 1 << 20;

    /// Passes an event of 1 kB to some queues, and returns the number of drops.
    fn pass(queues: &mut [PassingQueue], to: std::ops::Range<usize>, memory: &mut PassingMemory) -> u64 {
        let id = EventId { origin: BrokerId(1), incarnation: 1, sequence: 1 };
        let event = Event::builder().payload(vec![0; 1_000]).build().unwrap();
        let body = Arc::new(Body { id, event, stored: Time(0), age: Duration::ZERO, is_durable: false });
        memory.add(&body);
        for queue in &mut queues[to] {
            queue.push(Passing { after: 0, at: None, body: Arc::clone(&body) }, memory);
        }
        memory.release(body);
        memory.enforce(LIMIT, queues.iter_mut())
    }

    #[test]
    fn a_shared_event_counts_once() {
        let (mut queues, mut memory) = (<[PassingQueue; 10]>::default(), PassingMemory::default());
        assert_eq!((0..500).map(|_| pass(&mut queues, 0..10, &mut memory)).sum::<u64>(), 0);
        for queue in &mut queues {
            assert!(memory.bytes() > 500_000);
            assert_eq!(queue.shorten(0, 0, &mut memory), 500);
        }
        assert_eq!(memory.bytes(), 0);
    }

    #[test]
    fn stalled_sessions_make_room_for_a_burst_of_another() {
        let (mut queues, mut memory) = (<[PassingQueue; 4]>::default(), PassingMemory::default());
        for stalled in (0..3_000).map(|number| number % 3) {
            pass(&mut queues, stalled..stalled + 1, &mut memory);
        }
        assert!((0..190).map(|_| pass(&mut queues, 3..4, &mut memory)).sum::<u64>() > 0);
        assert_eq!(queues[3].events.len(), 190);
        assert!(memory.bytes() <= LIMIT);
    }
}
