//! Gaps on their way from the broker to the application.

use crate::ConnectionStatus;
use crate::mailbox::Mailbox;
use enroute_protocol::Gap;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use tokio::sync::watch;

/// The most unread gaps that are kept apart. Further ones widen an earlier gap of the same broker.
const MAX_SEPARATE_GAPS: usize = 4_096;

/// Appends a gap to a list of bounded size, without ever dropping one.
pub(crate) fn push_gap(gaps: &mut VecDeque<Gap>, gap: Gap) {
    if gaps.len() >= MAX_SEPARATE_GAPS
        && let Some(earlier) = gaps.iter_mut().rev().find(|earlier| earlier.until.origin == gap.until.origin)
    {
        *earlier = Gap { after: earlier.after.min(gap.after), until: earlier.until.max(gap.until) };
    } else {
        gaps.push_back(gap);
    }
}

/// The unread gaps of one session.
pub(crate) type Gaps = Mailbox<Gap, GapListeners>;

/// The other places to which a session's gaps are reported.
#[derive(Default)]
pub(crate) struct GapListeners {
    /// Weak, because the status channel must close when the session's task ends.
    status: Weak<watch::Sender<ConnectionStatus>>,
    /// The gaps of the session that opened this one for a consumer.
    parent: Option<Weak<Gaps>>,
}

impl Gaps {
    pub(crate) fn new(status: &Arc<watch::Sender<ConnectionStatus>>) -> Gaps {
        let gaps = Gaps::default();
        gaps.lock().state.status = Arc::downgrade(status);
        gaps
    }

    /// Reports all later gaps to another session too.
    pub(crate) fn forward_to(&self, parent: &Arc<Gaps>) {
        self.lock().state.parent.get_or_insert_with(|| Arc::downgrade(parent));
    }

    pub(crate) fn report(&self, gap: Gap) {
        let mut contents = self.lock();
        push_gap(&mut contents.items, gap);
        let (status, parent) =
            (contents.state.status.upgrade(), contents.state.parent.as_ref().and_then(Weak::upgrade));
        self.wake(contents);
        if let Some(status) = status {
            status.send_modify(|status| (status.gaps, status.last_gap) = (status.gaps + 1, Some(gap)));
        }
        if let Some(parent) = parent {
            parent.report(gap);
        }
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
        let (mut list, most) = (VecDeque::new(), MAX_SEPARATE_GAPS as u64);
        for number in 1..=most + 2 {
            push_gap(&mut list, gap(1, 10 * number, 10 * number + 1));
        }
        push_gap(&mut list, gap(2, 1, 2));
        let last: Vec<_> = list.into_iter().skip(MAX_SEPARATE_GAPS - 1).collect();
        assert_eq!(last, [gap(1, 10 * most, 10 * most + 21), gap(2, 1, 2)]);
    }
}
