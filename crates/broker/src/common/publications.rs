//! Publications that wait, in order, until a condition holds or their deadline passes.

use crate::{Config, Refusal, Time};
use enroute_filter::Event;
use std::collections::VecDeque;

/// A bounded queue of publications. `P` identifies the publisher.
#[derive(Debug)]
pub(crate) struct PublicationQueue<P> {
    queue: VecDeque<(P, Event, Time)>,
    bytes: usize,
}

impl<P> Default for PublicationQueue<P> {
    fn default() -> Self {
        PublicationQueue { queue: VecDeque::new(), bytes: 0 }
    }
}

impl<P> PublicationQueue<P> {
    pub(crate) fn len(&self) -> usize {
        self.queue.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(crate) fn publishers(&self) -> impl Iterator<Item = &P> {
        self.queue.iter().map(|(publisher, ..)| publisher)
    }

    /// The oldest event and its deadline.
    pub(crate) fn front(&self) -> Option<(Event, Time)> {
        self.queue.front().map(|(_, event, deadline)| (event.clone(), *deadline))
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.queue.front().map(|(.., deadline)| *deadline)
    }

    /// Queues a publication until a deadline, or refuses it if the queue is full.
    pub(crate) fn push_until(
        &mut self,
        publisher: P,
        event: &Event,
        until: Time,
        config: &Config,
    ) -> Result<(), Refusal> {
        let bytes = self.bytes + event.as_bytes().len();
        let (what, limit) = if self.len() >= config.waiting_publications {
            ("publications waiting for other brokers", config.waiting_publications)
        } else if bytes > config.waiting_bytes {
            ("bytes of publications waiting for other brokers", config.waiting_bytes)
        } else {
            self.bytes = bytes;
            // The event must not keep a whole read buffer alive while it waits.
            self.queue.push_back((publisher, event.unshared(), until));
            return Ok(());
        };
        Err(Refusal::Limit { what: what.into(), limit: limit as u64 })
    }

    pub(crate) fn pop(&mut self) -> Option<P> {
        let (publisher, event, _) = self.queue.pop_front()?;
        self.bytes -= event.as_bytes().len();
        Some(publisher)
    }
}
