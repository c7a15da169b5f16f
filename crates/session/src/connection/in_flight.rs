//! What is asked on a connection and not answered yet.

use crate::ClientError;
use crate::connection::task::{Request, Waiter};
use enroute_protocol::RequestId;
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;

/// Requests taken from the handles: those that are still to be sent, and those that are.
pub(crate) struct InFlight {
    state: Mutex<Window>,
    /// How many may be sent and not answered.
    max_requests: usize,
    /// There is room for more, or the last waiter is gone.
    answered: Notify,
}

/// What is sent, and what is next: numbers follow each other.
#[derive(Default)]
pub(crate) struct Window {
    /// Taken, and not sent.
    pub(crate) unsent: VecDeque<Request>,
    /// The number of the first of `waiters`.
    first: u64,
    /// None if it has been answered; the first has not.
    waiters: VecDeque<Option<Waiter>>,
    unanswered: usize,
}

/// What a connection leaves behind when it ends.
pub(crate) struct Abandoned {
    /// Who waits for answers: whether the broker has taken these requests in, nobody knows.
    pub(crate) sent: Vec<Waiter>,
    /// Requests that have not left.
    pub(crate) unsent: VecDeque<Request>,
}

impl InFlight {
    pub(crate) fn new(max_requests: usize, unsent: VecDeque<Request>) -> InFlight {
        let state = Window { unsent, first: 1, ..Window::default() };
        InFlight { state: Mutex::new(state), max_requests, answered: Notify::new() }
    }

    /// Waits until everything is answered.
    pub(crate) async fn settled(&self) {
        while self.lock().unanswered > 0 {
            self.answered.notified().await;
        }
    }

    /// Waits until the broker takes one more.
    pub(crate) async fn room(&self) {
        while !self.has_room(&self.lock()) {
            self.answered.notified().await;
        }
    }

    pub(crate) fn has_room(&self, sent: &Window) -> bool {
        sent.unanswered < self.max_requests
    }

    /// Requests whose numbers follow each other have answers; the broker takes as many more.
    pub(crate) fn answered(
        &self,
        first: RequestId,
        count: u32,
        mut each: impl FnMut(RequestId, Waiter),
    ) -> Result<(), ClientError> {
        let mut sent = self.lock();
        let was_full = !self.has_room(&sent);
        // Mostly they are the oldest.
        let mut oldest = 0;
        if first.0 == sent.first {
            oldest = sent.waiters.iter().take(count as usize).take_while(|waiter| waiter.is_some()).count();
            (first.0..).zip(sent.waiters.drain(..oldest).flatten()).for_each(|(at, it)| each(RequestId(at), it));
            sent.first += oldest as u64;
            sent.unanswered -= oldest;
            sent.pop_answered();
        }
        for request in (first.0..=u64::MAX).take(count as usize).skip(oldest).map(RequestId) {
            let waiter = sent.take(request);
            let unasked = || ClientError::protocol(format!("a reply to the unknown request {}", request.0));
            each(request, waiter.ok_or_else(unasked)?);
        }
        if was_full || sent.unanswered == 0 {
            self.answered.notify_one();
        }
        Ok(())
    }

    /// All that nobody will answer any more.
    pub(crate) fn abandoned(&self) -> Abandoned {
        let Window { unsent, waiters, .. } = std::mem::take(&mut *self.lock());
        Abandoned { sent: waiters.into_iter().flatten().collect(), unsent }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Window> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Window {
    /// The number of the next request.
    pub(crate) fn next(&self) -> RequestId {
        RequestId(self.first + self.waiters.len() as u64)
    }

    /// A request has got the next number.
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

    /// Forgets the oldest requests, as far as they are answered.
    fn pop_answered(&mut self) {
        while self.waiters.front().is_some_and(Option::is_none) {
            self.waiters.pop_front();
            self.first += 1;
        }
    }
}
