//! The requests of a connection that have no reply yet.

use super::request::{ClaimAnswer, Request, Waiter};
use crate::ClientError;
use crate::publish::receipts::Ticket;
use enroute_types::RequestId;
use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use tokio::sync::Notify;

/// The requests that a connection has taken from the queue, whether sent or not.
pub(crate) struct InFlight {
    state: Mutex<Window>,
    /// The broker's limit on outstanding requests.
    max_requests: usize,
    /// Signals that the window has room again, or that it is empty.
    answered: Notify,
}

/// A sliding window of requests with consecutive numbers.
#[derive(Default)]
pub(crate) struct Window {
    /// Requests that wait to be sent.
    pub(crate) unsent: VecDeque<Request>,
    /// The caller that waits for the claim in progress, which takes several requests.
    pub(crate) claimant: Option<ClaimAnswer>,
    /// The request number of the first entry of `waiters`.
    first: u64,
    /// `None` for a request that has its reply. The first entry is never `None`.
    waiters: VecDeque<Option<Waiter>>,
    unanswered: usize,
    /// The number of those that a close has found it need not wait for.
    dispensable: usize,
}

/// The unfinished requests of a connection that has ended.
pub(crate) struct Abandoned {
    /// The waiters of sent requests, which the broker may or may not have processed.
    pub(crate) sent: Vec<Waiter>,
    /// Requests that were never sent.
    pub(crate) unsent: VecDeque<Request>,
}

impl InFlight {
    pub(crate) fn new(max_requests: usize, unsent: VecDeque<Request>) -> InFlight {
        let state = Window { unsent, first: 1, ..Window::default() };
        InFlight { state: Mutex::new(state), max_requests, answered: Notify::new() }
    }

    /// Waits until every request has its reply, apart from those that only wait.
    pub(crate) async fn settled(&self) {
        while !self.lock().settle() {
            self.answered.notified().await;
        }
    }

    /// Waits until the window has room for another request.
    pub(crate) async fn room(&self) {
        while !self.has_room(&self.lock()) {
            self.answered.notified().await;
        }
    }

    pub(crate) fn has_room(&self, sent: &Window) -> bool {
        sent.unanswered < self.max_requests
    }

    /// Removes the waiters of `count` consecutive requests and passes them to `each`.
    pub(crate) fn answered(
        &self,
        first: RequestId,
        count: u32,
        mut each: impl FnMut(RequestId, Waiter),
    ) -> Result<(), ClientError> {
        let mut sent = self.lock();
        let was_full = !self.has_room(&sent);
        // Replies usually arrive in order, so try the oldest requests first.
        let mut oldest = 0;
        if first.0 == sent.first {
            oldest = sent.waiters.iter().take(count as usize).take_while(|waiter| waiter.is_some()).count();
            for (number, waiter) in (first.0..).zip(sent.waiters.drain(..oldest).flatten()) {
                each(RequestId(number), waiter);
            }
            sent.first += oldest as u64;
            sent.unanswered -= oldest;
            sent.pop_answered();
        }
        for request in (first.0..=u64::MAX).take(count as usize).skip(oldest).map(RequestId) {
            let waiter = sent.take(request);
            let unasked = || ClientError::protocol(format!("a reply to the unknown request {}", request.0));
            each(request, waiter.ok_or_else(unasked)?);
        }
        if was_full || sent.unanswered <= sent.dispensable {
            self.answered.notify_one();
        }
        Ok(())
    }

    /// The ticket of a request, if it is the oldest one and a publication.
    pub(crate) fn oldest_ticket(&self, request: RequestId) -> Option<Ticket> {
        let sent = self.lock();
        match sent.waiters.front()? {
            Some(Waiter::Publish { ticket, .. }) if sent.first == request.0 => Some(*ticket),
            _ => None,
        }
    }

    /// Takes all unfinished requests.
    pub(crate) fn abandoned(&self) -> Abandoned {
        let Window { unsent, waiters, claimant, .. } = std::mem::take(&mut *self.lock());
        let claimant = claimant.map(|answer| Waiter::Claim { answer });
        Abandoned { sent: waiters.into_iter().flatten().chain(claimant).collect(), unsent }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Window> {
        self.state.lock()
    }
}

impl Window {
    /// Returns whether a close can go on.
    fn settle(&mut self) -> bool {
        self.dispensable = self.waiters.iter().flatten().filter(|waiter| waiter.is_dispensable()).count();
        self.unanswered == self.dispensable
    }

    /// The number of the next request.
    pub(crate) fn next(&self) -> RequestId {
        RequestId(self.first + self.waiters.len() as u64)
    }

    /// A number that grows with each reply.
    pub(crate) fn progress(&self) -> u64 {
        self.next().0 - self.unanswered as u64
    }

    /// Adds the waiter for the request with the [next](Window::next) number.
    #[inline(always)]
    pub(crate) fn push(&mut self, waiter: Waiter) {
        self.waiters.push_back(Some(waiter));
        self.unanswered += 1;
    }

    #[inline(always)]
    fn take(&mut self, request: RequestId) -> Option<Waiter> {
        let index = usize::try_from(request.0.checked_sub(self.first)?).ok()?;
        let waiter = self.waiters.get_mut(index)?.take()?;
        self.unanswered -= 1;
        self.pop_answered();
        Some(waiter)
    }

    /// Advances the window past the requests that have their replies.
    fn pop_answered(&mut self) {
        while self.waiters.front().is_some_and(Option::is_none) {
            self.waiters.pop_front();
            self.first += 1;
        }
    }
}
