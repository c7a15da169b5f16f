//! Events that have been sent and have no receipt yet.

use enroute_client::{Client, ClientError, Publication, Publisher};
use enroute_filter::Event;
use enroute_types::{Mode, Receipt};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

const MAX_EVENTS: usize = 1024;
const MAX_BYTES: usize = 16 << 20;

/// The line of an event, the event, and its receipt.
pub(super) type Answered = (u64, Event, Result<Receipt, ClientError>);

/// The events in flight, in order. Each is kept so that it can be resent.
#[derive(Default)]
pub(super) struct InFlight {
    mode: Mode,
    /// The idempotent producer, which assigns sequence numbers.
    publisher: Option<Publisher>,
    events: VecDeque<PendingEvent>,
    bytes: usize,
}

struct PendingEvent {
    line: u64,
    event: Event,
    receipt: Publication,
}

impl InFlight {
    pub(super) fn new(mode: Mode, publisher: Option<Publisher>) -> InFlight {
        InFlight { mode, publisher, ..InFlight::default() }
    }

    pub(super) fn has_producer(&self) -> bool {
        self.publisher.is_some()
    }

    pub(super) fn len(&self) -> usize {
        self.events.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    pub(super) fn has_room(&self) -> bool {
        self.events.len() < MAX_EVENTS && self.bytes < MAX_BYTES
    }

    /// Publishes the event of a line. Fails if the session has ended.
    pub(super) async fn publish(&mut self, client: &Client, line: u64, event: Event) -> Result<(), ClientError> {
        let receipt = match &mut self.publisher {
            Some(publisher) => publisher.publish_nowait(event.clone()).await?,
            None => client.publish_as_nowait(self.mode, event.clone()).await?,
        };
        self.bytes += event.as_bytes().len();
        self.events.push_back(PendingEvent { line, event, receipt });
        Ok(())
    }

    /// Waits for the oldest event's receipt, and removes the event. Cancel safe. Never returns if nothing is in flight.
    pub(super) async fn first(&mut self) -> Answered {
        poll_fn(|context| self.poll_first(context).map_or(Poll::Pending, Poll::Ready)).await
    }

    /// Removes the oldest event if its receipt has arrived.
    pub(super) fn try_first(&mut self) -> Option<Answered> {
        self.poll_first(&mut Context::from_waker(Waker::noop()))
    }

    fn poll_first(&mut self, context: &mut Context<'_>) -> Option<Answered> {
        let Poll::Ready(receipt) = Pin::new(&mut self.events.front_mut()?.receipt).poll(context) else { return None };
        let PendingEvent { line, event, .. } = self.events.pop_front()?;
        self.bytes -= event.as_bytes().len();
        Some((line, event, receipt))
    }
}
