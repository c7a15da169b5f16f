//! Publications that wait for a connection.

use crate::connection::task::{Outgoing, Request};
use crate::publish::receipts::Ticket;
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::oneshot;

/// Bytes that wait at most, however few events they are.
const MAX_BYTES: usize = 64 << 20;

/// Numbered publications that wait at most. They keep their order, so that the newest has to go.
const MAX_NUMBERED: usize = 65_536;

/// A bounded queue. When it is full the oldest publication has to go.
pub(crate) struct OfflineBuffer {
    state: Mutex<State>,
    capacity: usize,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<Outgoing>,
    bytes: usize,
    /// Those that have a number wait also where nothing else does.
    numbered: VecDeque<Outgoing>,
    /// The session is to be closed behind them.
    closing: Option<oneshot::Sender<()>>,
}

impl OfflineBuffer {
    /// Has room for so many publications.
    pub(crate) fn new(capacity: usize) -> OfflineBuffer {
        OfflineBuffer { state: Mutex::default(), capacity }
    }

    /// Takes in a publication; gives those for which there is no room any more.
    pub(crate) fn put(&self, outgoing: Outgoing) -> Vec<Ticket> {
        let mut state = self.lock();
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

    /// The session is to be closed when all that waits is published.
    pub(crate) fn close(&self, done: oneshot::Sender<()>) {
        self.lock().closing = Some(done);
    }

    pub(crate) fn is_empty(&self) -> bool {
        let state = self.lock();
        state.waiting.is_empty() && state.numbered.is_empty()
    }

    /// All that waits, in order.
    pub(crate) fn take(&self) -> Vec<Request> {
        let State { waiting, numbered, closing, .. } = std::mem::take(&mut *self.lock());
        let publications = numbered.into_iter().chain(waiting).map(Request::Publish);
        publications.chain(closing.map(|done| Request::Close { done })).collect()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
