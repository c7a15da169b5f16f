//! The buffer for publications while a session is disconnected.

use crate::connection::request::{Outgoing, Request};
use crate::publish::receipts::Ticket;
use parking_lot::Mutex;
use std::collections::VecDeque;
use tokio::sync::oneshot;

/// The maximum total size of the buffered events.
const MAX_BYTES: usize = 64 << 20;

/// The maximum number of an idempotent producer's buffered events. Their sequence must have no holes, so the newest is
/// dropped on overflow.
const MAX_NUMBERED: usize = 65_536;

/// A bounded queue that drops the oldest publication on overflow.
pub(crate) struct OfflineBuffer {
    state: Mutex<State>,
    capacity: usize,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<Outgoing>,
    bytes: usize,
    /// An idempotent producer's events, which are buffered even if `capacity` is 0.
    numbered: VecDeque<Outgoing>,
    /// Set if the session is to be closed after these publications.
    closing: Option<oneshot::Sender<()>>,
}

impl OfflineBuffer {
    pub(crate) fn new(capacity: usize) -> OfflineBuffer {
        OfflineBuffer { state: Mutex::default(), capacity }
    }

    /// Buffers a publication, and returns the tickets of those that overflow.
    pub(crate) fn put(&self, outgoing: Outgoing) -> Vec<Ticket> {
        let mut state = self.state.lock();
        if outgoing.is_numbered() {
            if state.numbered.len() >= MAX_NUMBERED {
                return vec![outgoing.ticket];
            }
            state.numbered.push_back(outgoing);
            return Vec::new();
        }
        state.bytes += outgoing.event.as_bytes().len();
        state.waiting.push_back(outgoing);
        let mut dropped = Vec::new();
        while state.waiting.len() > self.capacity || state.bytes > MAX_BYTES {
            let Some(Outgoing { event, ticket, .. }) = state.waiting.pop_front() else { break };
            state.bytes -= event.as_bytes().len();
            dropped.push(ticket);
        }
        dropped
    }

    /// Closes the session once the buffered events are published.
    pub(crate) fn close(&self, done: oneshot::Sender<()>) {
        self.state.lock().closing = Some(done);
    }

    pub(crate) fn is_empty(&self) -> bool {
        let state = self.state.lock();
        state.waiting.is_empty() && state.numbered.is_empty()
    }

    /// Takes all buffered requests, in order.
    pub(crate) fn take(&self) -> Vec<Request> {
        let State { waiting, numbered, closing, .. } = std::mem::take(&mut *self.state.lock());
        let publications = numbered.into_iter().chain(waiting).map(Request::Publish);
        publications.chain(closing.map(|done| Request::Close { done })).collect()
    }
}
