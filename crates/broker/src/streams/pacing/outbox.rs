//! The queues of the flows that wait for one window, and the order of their turns.

use super::convoy::LAG_TOLERANCE;
use super::fronts::Fronts;
use super::window::SendWindow;
use super::{Flow, Outgoing};
use crate::envelope::{SharedReplay, StreamMessage};
use crate::{BrokerId, Time};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::Excluded;
use std::sync::Arc;

/// A message in an outbox.
#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) outgoing: Outgoing,
    pub(super) since: Time,
    /// For a new event, the readers behind the same link for which it waits.
    pub(super) companions: Option<Arc<[BrokerId]>>,
}

#[derive(Debug, Default)]
pub(crate) struct Outbox {
    pub(super) window: SendWindow,
    /// See [`lag_reports`](super::lag_reports).
    pub(super) lag_checked_at: Option<Time>,
    /// No queue is empty.
    pub(super) queues: BTreeMap<Flow, VecDeque<Waiting>>,
    last_served: Option<Flow>,
    /// The latest feed of the receiver, which is then a leaf.
    feed: Option<Flow>,
    /// See [`multicast`](super::multicast).
    pub(super) is_straggler: bool,
    /// The next messages of the [replays](super::replays).
    pub(super) fronts: Fronts,
    /// Whether the receiver reads shared frames.
    pub(super) can_share: bool,
    /// Whether the last frame from a replay's queue was shared.
    pub(super) is_sharing: bool,
    /// The messages that have joined the frame of another since the last pause.
    pub(super) shared_messages: usize,
    /// While other flows wait, the replays skip their turn until the window has sent this many bytes.
    replays_resume_at: u64,
}

impl Outbox {
    /// Whether the receiver has answered a probe.
    pub(crate) fn has_echo(&self) -> bool {
        self.window.latest().is_some()
    }

    pub(crate) fn has_queued(&self, flow: Flow) -> bool {
        self.queues.contains_key(&flow)
    }

    /// The waiting messages of a flow, which its receiver cannot have yet, whatever it acknowledges.
    pub(crate) fn queued(&self, flow: Flow) -> impl Iterator<Item = &StreamMessage> {
        self.queues.get(&flow).into_iter().flatten().map(|waiting| &waiting.outgoing.message)
    }

    pub(crate) fn queue_length(&self, flow: Flow) -> usize {
        self.queues.get(&flow).map_or(0, VecDeque::len)
    }

    /// The waiting messages of the longest flow. Several responses can have the same events, so a sum would be too high.
    pub(crate) fn queued_count(&self) -> usize {
        self.queues.values().map(VecDeque::len).max().unwrap_or(0)
    }

    /// The time since which the oldest message waits.
    pub(crate) fn waiting_since(&self) -> Option<Time> {
        self.queues.values().filter_map(|queue| Some(queue.front()?.since)).min()
    }

    pub(crate) fn is_busy(&self) -> bool {
        !self.queues.is_empty()
    }

    pub(crate) fn has_room(&self) -> bool {
        self.window.has_room()
    }

    /// Whether a message is waiting although the window has room.
    pub(crate) fn can_send(&self) -> bool {
        self.is_busy() && self.has_room()
    }

    pub(super) fn push(&mut self, waiting: Waiting) {
        let flow = waiting.outgoing.flow;
        let queue = self.queues.entry(flow).or_default();
        if flow.is_replay() && queue.is_empty() {
            self.fronts.insert(flow, waiting.next_event().filter(|_| self.can_share));
            if flow.is_feed() {
                self.feed = Some(flow);
                self.window.serves_feed = true;
            }
        }
        queue.push_back(waiting);
    }

    /// The feed, if its next event was new when it began to wait.
    pub(super) fn live_feed(&self) -> Option<Flow> {
        let age = SharedReplay::age_in(&self.front(self.feed?)?.outgoing.message)?;
        self.feed.filter(|_| age <= LAG_TOLERANCE)
    }

    /// Passes the turn to the next flow. All replays have one turn, which follows those of the other flows.
    pub(super) fn next_flow(&mut self, now: Time) -> Option<Flow> {
        if let Some(feed) = self.live_feed() {
            let may_replay = self.last_served == Some(feed) && self.window.sent() >= self.replays_resume_at;
            self.last_served = if may_replay { self.fronts.choose(now) } else { Some(feed) };
            return self.last_served;
        }
        let last_other = self.last_served.filter(|flow| !flow.is_replay());
        let later =
            last_other.and_then(|last| self.queues.range((Excluded(last), Excluded(Flow::FIRST_REPLAY))).next());
        let first = self.queues.keys().next().copied().filter(|flow| !flow.is_replay());
        let may_replay = first.is_none() || last_other.is_some() && self.window.sent() >= self.replays_resume_at;
        let next = match later {
            Some((flow, _)) => *flow,
            None if may_replay => self.fronts.choose(now).or(first)?,
            None => first?,
        };
        self.last_served = Some(next);
        self.last_served
    }

    /// Lets the other flows send as many bytes as a replay has just sent.
    pub(super) fn yield_to_streams(&mut self, bytes: usize) {
        self.replays_resume_at = self.window.sent() + bytes as u64;
    }

    pub(super) fn restart_window(&mut self) {
        self.window = SendWindow::default();
        self.replays_resume_at = 0;
    }

    pub(super) fn front(&self, flow: Flow) -> Option<&Waiting> {
        self.queues.get(&flow)?.front()
    }

    pub(super) fn pop_from(&mut self, flow: Flow) -> Option<Waiting> {
        let queue = self.queues.get_mut(&flow)?;
        let waiting = queue.pop_front();
        match queue.front() {
            // The queues of its companions may only be empty until their responses continue.
            Some(next) if flow.is_replay() => {
                self.fronts.advance(flow, !self.is_sharing, || next.next_event().filter(|_| self.can_share));
            }
            Some(_) => {}
            None => self.drop_flow(flow),
        }
        waiting
    }

    pub(super) fn drop_flow(&mut self, flow: Flow) {
        self.queues.remove(&flow);
        self.fronts.remove(flow);
    }
}
