//! Notices that wait for the application.

use crate::Notice;
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;

/// So many are kept for an application that does not ask for them.
const MAX_NOTICES: usize = 1024;

/// Filled by the session's task, emptied by the application.
#[derive(Default)]
pub(crate) struct Notices {
    state: Mutex<State>,
    /// Something to take, or the end.
    filled: Notify,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<Notice>,
    ended: bool,
}

impl Notices {
    /// Appends one; if there are too many, the oldest goes.
    pub(crate) fn push(&self, notice: Notice) {
        let mut state = self.lock();
        if state.waiting.len() == MAX_NOTICES {
            state.waiting.pop_front();
        }
        state.waiting.push_back(notice);
        drop(state);
        self.filled.notify_one();
    }

    /// No more will come.
    pub(crate) fn end(&self) {
        self.lock().ended = true;
        self.filled.notify_one();
    }

    /// Waits for the next one; `None` after the end.
    pub(crate) async fn next(&self) -> Option<Notice> {
        loop {
            {
                let mut state = self.lock();
                let next = state.waiting.pop_front();
                if next.is_some() || state.ended {
                    if !state.waiting.is_empty() || state.ended {
                        // Somebody else may wait too, and only one was woken.
                        self.filled.notify_one();
                    }
                    return next;
                }
            }
            self.filled.notified().await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_protocol::BrokerId;
    use futures::FutureExt;

    #[test]
    fn of_too_many_the_newest_are_kept() {
        let notices = Notices::default();
        let notice = |number| Notice::Reconnected { broker: BrokerId(number) };
        (0..=MAX_NOTICES as u64).for_each(|number| notices.push(notice(number)));
        notices.end();
        for number in 1..=MAX_NOTICES as u64 {
            assert_eq!(notices.next().now_or_never(), Some(Some(notice(number))));
        }
        assert_eq!(notices.next().now_or_never(), Some(None));
        assert_eq!(notices.next().now_or_never(), Some(None));
    }
}
