//! Gaps on their way from the broker to the application.

use crate::connection::request::Request;
use crate::connection::state::SourceDelay;
use crate::mailbox::Mailbox;
use crate::{Client, ConnectionStatus};
use enroute_types::{BrokerId, Command, EventId, Gap};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use tokio::sync::{oneshot, watch};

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
    /// The start of the last gap of each source that this session's own broker has reported as unreachable.
    awaited: BTreeMap<BrokerId, EventId>,
}

impl Drop for GapListeners {
    /// The parent keeps the delays of a closed consumer, until the notice for another consumer ends them.
    fn drop(&mut self) {
        let parent = self.parent.as_ref().filter(|_| !self.awaited.is_empty()).and_then(Weak::upgrade);
        let Some(parent) = parent else { return };
        parent.change_statuses(&|status| {
            for source in self.awaited.keys() {
                status.delays.entry(*source).and_modify(|delay| delay.sessions = delay.sessions.saturating_sub(1));
            }
        });
    }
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

    pub(crate) fn begin_delay(&self, after: EventId) {
        let is_new = self.lock().state.awaited.insert(after.origin, after).is_none();
        self.change_statuses(&|status| {
            let delay = status.delays.entry(after.origin).or_default();
            let sessions = delay.sessions + usize::from(is_new);
            *delay = SourceDelay { sessions, earlier_gaps: status.gaps, is_lost: false };
        });
    }

    /// Handles the gap that turns a delay into a loss. The source stays incomplete.
    pub(crate) fn end_in_loss(&self, source: BrokerId) {
        let was_awaited = self.lock().state.awaited.remove(&source).is_some();
        self.change_statuses(&|status| {
            if let Some(delay) = status.delays.get_mut(&source) {
                delay.sessions = delay.sessions.saturating_sub(usize::from(was_awaited));
                delay.is_lost = delay.sessions == 0;
            }
        });
    }

    /// Handles the notice that a source is complete again.
    pub(crate) fn end_delay(&self, source: BrokerId) {
        if self.lock().state.awaited.remove(&source).is_none() {
            return;
        }
        self.change_statuses(&|status| match status.delays.get_mut(&source) {
            Some(delay) if delay.sessions > 1 => delay.sessions -= 1,
            _ => _ = status.delays.remove(&source),
        });
    }

    /// The request with which a new connection continues the delays.
    pub(crate) fn restore_request(&self) -> Option<Request> {
        let starts: Vec<EventId> = self.lock().state.awaited.values().copied().collect();
        let command = (!starts.is_empty()).then(|| Box::new(Command::AwaitSources(starts)))?;
        Some(Request::Command { command, answer: oneshot::channel().0 })
    }

    fn change_statuses(&self, change: &dyn Fn(&mut ConnectionStatus)) {
        let contents = self.lock();
        let (status, parent) =
            (contents.state.status.upgrade(), contents.state.parent.as_ref().and_then(Weak::upgrade));
        drop(contents);
        if let Some(status) = status {
            status.send_modify(change);
        }
        if let Some(parent) = parent {
            parent.change_statuses(change);
        }
    }

    pub(crate) fn report(&self, gap: Gap) {
        let mut contents = self.lock();
        push_gap(&mut contents.items, gap);
        let (status, parent) =
            (contents.state.status.upgrade(), contents.state.parent.as_ref().and_then(Weak::upgrade));
        self.wake(contents);
        if let Some(status) = status {
            status.send_modify(|status| {
                (status.gaps, status.last_gap) = (status.gaps + 1, Some(gap));
                status.bounded_gaps += u64::from(!gap.is_unreachable());
            });
        }
        if let Some(parent) = parent {
            parent.report(gap);
        }
    }
}

impl Client {
    /// Waits until one of these sources is complete, and returns it. Returns `None` if the session ends first, or if the
    /// delayed events of all of them have been reported as lost. This method is cancel safe.
    ///
    /// A source is incomplete from a gap that reports it as [unreachable](Gap::is_unreachable) until the broker has sent
    /// this client all of its events, apart from those in other gaps. Some of them may still be buffered.
    ///
    /// A second gap reports the loss if the source is retired, or if a client with a plain subscription reconnects during
    /// the delay. The source then stays incomplete.
    pub async fn source_complete(&self, sources: &[BrokerId]) -> Option<BrokerId> {
        let find = |status: &ConnectionStatus| sources.iter().copied().find(|it| !status.delays.contains_key(it));
        let are_lost = |status: &ConnectionStatus| {
            !sources.is_empty() && sources.iter().all(|it| status.delays.get(it).is_some_and(|delay| delay.is_lost))
        };
        let mut connection = self.connection();
        find(&*connection.wait_for(|status| find(status).is_some() || are_lost(status)).await.ok()?)
    }

    /// Continues the delays of another session. Only the gateway needs this, for a browser that reconnects.
    ///
    /// # Errors
    /// As [`Client::execute`]. The sources then stay incomplete.
    #[doc(hidden)]
    pub async fn await_sources(&self, sources: &[BrokerId]) -> Result<(), crate::ClientError> {
        let starts: Vec<_> = sources.iter().map(|&origin| EventId { origin, incarnation: 0, sequence: 0 }).collect();
        for after in &starts {
            self.shared.gaps.begin_delay(*after);
        }
        self.execute(Command::AwaitSources(starts)).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gap(origin: u64, after: u64, until: u64) -> Gap {
        let id = |sequence| EventId { origin: BrokerId(origin), incarnation: 1, sequence };
        Gap { after: id(after), until: id(until) }
    }

    #[test]
    fn a_lost_source_stays_incomplete_and_is_not_awaited_again() {
        let status = Arc::new(watch::Sender::new(ConnectionStatus::new()));
        let (gaps, after) = (Gaps::new(&status), gap(1, 1, 2).after);
        let is_lost = || status.borrow().delays.get(&after.origin).map(|delay| delay.is_lost);
        gaps.begin_delay(after);
        assert_eq!((is_lost(), gaps.restore_request().is_some()), (Some(false), true));
        gaps.end_in_loss(after.origin);
        gaps.end_delay(after.origin);
        assert_eq!((is_lost(), gaps.restore_request().is_some()), (Some(true), false));
        gaps.begin_delay(after);
        gaps.end_delay(after.origin);
        assert_eq!(is_lost(), None);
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
