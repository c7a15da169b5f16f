//! Tracks the publications whose receipts Python does not wait for, so that no failure goes unnoticed.

use crate::failure::Failure;
use crate::waker::Waiters;
use enroute_client::{ClientError, Publication};
use futures::FutureExt;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Context, Poll};

#[derive(Default)]
pub(crate) struct Outbox {
    state: Mutex<State>,
    waiters: Waiters,
}

#[derive(Default)]
struct State {
    /// The session's backpressure limits the length.
    pending: VecDeque<Publication>,
    /// The number of publications that have left `pending`.
    completed: u64,
    /// The first unreported error, and the number of publications that have failed since the last report.
    failed: Option<(ClientError, u64)>,
}

impl Outbox {
    pub(crate) fn push(&self, publication: Publication) {
        self.state.lock().pending.push_back(publication);
    }

    /// Reports the failures that are known by now, once.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        let mut state = self.state.lock();
        state.collect(&mut Context::from_waker(&self.waiters.waker()));
        let Some((error, count)) = state.failed.take() else { return Ok(()) };
        let Failure { code, cause } = error.into();
        let events = if count == 1 { "event" } else { "events" };
        Err(Failure::new(code, format_args!("{count} earlier {events} from publish_nowait failed: {cause}")))
    }

    /// Waits for the results of the publications that were queued before this call.
    pub(crate) async fn flush(&self) -> Result<(), Failure> {
        let target = {
            let state = self.state.lock();
            state.completed + state.pending.len() as u64
        };
        let is_done = |context: &mut Context<'_>| {
            let mut state = self.state.lock();
            state.collect(context);
            if state.completed >= target { Poll::Ready(()) } else { Poll::Pending }
        };
        poll_fn(|context| self.waiters.poll(context, is_done)).await;
        self.check()
    }
}

impl State {
    fn collect(&mut self, context: &mut Context<'_>) {
        while let Some(oldest) = self.pending.front_mut()
            && let Poll::Ready(result) = oldest.poll_unpin(context)
        {
            self.pending.pop_front();
            self.completed += 1;
            if let Err(error) = result {
                self.failed.get_or_insert((error, 0)).1 += 1;
            }
        }
    }
}
