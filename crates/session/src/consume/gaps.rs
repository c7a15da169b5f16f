//! Gaps on their way from the broker to the application.

use crate::ConnectionStatus;
use enroute_protocol::Gap;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use tokio::sync::{Notify, watch};

/// The most unread gaps that are kept apart. Further ones widen an earlier gap of the same broker.
const MAX_SEPARATE_GAPS: usize = 4_096;

/// Unread gaps, in bounded memory. None is ever dropped.
#[derive(Clone, Debug, Default)]
pub(crate) struct GapList(pub(crate) VecDeque<Gap>);

impl GapList {
    pub(crate) fn push(&mut self, gap: Gap) {
        if self.0.len() >= MAX_SEPARATE_GAPS
            && let Some(earlier) = self.0.iter_mut().rev().find(|earlier| earlier.until.origin == gap.until.origin)
        {
            *earlier = Gap { after: earlier.after.min(gap.after), until: earlier.until.max(gap.until) };
        } else {
            self.0.push_back(gap);
        }
    }
}

/// The gaps of one session.
#[derive(Default)]
pub(crate) struct Gaps {
    state: Mutex<State>,
    changed: Notify,
    /// Weak, because the status channel must close when the session's task ends.
    status: Weak<watch::Sender<ConnectionStatus>>,
    /// The gaps of the session that opened this one for a consumer.
    parent: OnceLock<Weak<Gaps>>,
}

#[derive(Default)]
struct State {
    unread: GapList,
    has_ended: bool,
}

impl Gaps {
    pub(crate) fn new(status: &Arc<watch::Sender<ConnectionStatus>>) -> Gaps {
        Gaps { status: Arc::downgrade(status), ..Gaps::default() }
    }

    /// Reports all later gaps to another session too.
    pub(crate) fn forward_to(&self, parent: &Arc<Gaps>) {
        let _ = self.parent.set(Arc::downgrade(parent));
    }

    pub(crate) fn report(&self, gap: Gap) {
        self.lock().unread.push(gap);
        self.changed.notify_waiters();
        if let Some(status) = self.status.upgrade() {
            status.send_modify(|status| (status.gaps, status.last_gap) = (status.gaps + 1, Some(gap)));
        }
        if let Some(parent) = self.parent.get().and_then(Weak::upgrade) {
            parent.report(gap);
        }
    }

    pub(crate) fn end(&self) {
        self.lock().has_ended = true;
        self.changed.notify_waiters();
    }

    pub(crate) fn try_next(&self) -> Option<Gap> {
        self.lock().unread.0.pop_front()
    }

    pub(crate) async fn next(&self) -> Option<Gap> {
        loop {
            let changed = self.changed.notified();
            {
                let mut state = self.lock();
                if !state.unread.0.is_empty() || state.has_ended {
                    return state.unread.0.pop_front();
                }
            }
            changed.await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_protocol::{BrokerId, EventId};

    fn gap(origin: u64, after: u64, until: u64) -> Gap {
        let id = |sequence| EventId { origin: BrokerId(origin), incarnation: 1, sequence };
        Gap { after: id(after), until: id(until) }
    }

    #[test]
    fn a_full_list_widens_a_gap_instead_of_dropping_one() {
        let (mut list, most) = (GapList::default(), MAX_SEPARATE_GAPS as u64);
        for number in 1..=most + 2 {
            list.push(gap(1, 10 * number, 10 * number + 1));
        }
        list.push(gap(2, 1, 2));
        let last: Vec<_> = list.0.into_iter().skip(MAX_SEPARATE_GAPS - 1).collect();
        assert_eq!(last, [gap(1, 10 * most, 10 * most + 21), gap(2, 1, 2)]);
    }
}
