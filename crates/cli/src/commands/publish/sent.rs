//! Events on their way to the broker.

use enroute_broker::{Mode, Receipt};
use enroute_client::{Client, ClientError, Publication, Publisher};
use enroute_filter::Event;
use std::collections::VecDeque;
use std::future::pending;

/// What may be on its way at a time.
const EVENTS: usize = 1024;
const BYTES: usize = 16 << 20;

/// What has no receipt yet, in order. Each event is kept so that it can be published again.
#[derive(Default)]
pub(super) struct Sent {
    /// What is promised of them.
    mode: Mode,
    /// Numbers them, if the publisher has a name.
    publisher: Option<Publisher>,
    events: VecDeque<Sending>,
    bytes: usize,
}

struct Sending {
    line: u64,
    event: Event,
    receipt: Publication,
}

impl Sent {
    /// Nothing yet.
    pub(super) fn promised(mode: Mode, publisher: Option<Publisher>) -> Sent {
        Sent { mode, publisher, ..Sent::default() }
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
        self.events.len() < EVENTS && self.bytes < BYTES
    }

    /// Publishes the event of a line.
    ///
    /// # Errors
    /// If the session is over.
    pub(super) async fn publish(&mut self, client: &Client, line: u64, event: Event) -> Result<(), ClientError> {
        let receipt = match &mut self.publisher {
            Some(publisher) => publisher.publish_nowait(event.clone()).await?,
            None => client.publish_as_nowait(self.mode, event.clone()).await?,
        };
        self.bytes += event.as_bytes().len();
        self.events.push_back(Sending { line, event, receipt });
        Ok(())
    }

    /// What has become of the first, which is on its way no more. Cancelling the wait loses nothing; without anything on its way it is
    /// endless.
    pub(super) async fn first(&mut self) -> (u64, Event, Result<Receipt, ClientError>) {
        let Some(first) = self.events.front_mut() else { return pending().await };
        let (line, event, receipt) = (first.line, first.event.clone(), (&mut first.receipt).await);
        self.events.pop_front();
        self.bytes -= event.as_bytes().len();
        (line, event, receipt)
    }
}
