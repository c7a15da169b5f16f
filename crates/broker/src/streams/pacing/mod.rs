//! Paces the events that streams send, so that a backlog waits at its sender and not in the queues of a slow link.
//!
//! A broker has one **outbox** for each receiver and kind of stream. The outbox has a [window], and a queue for
//! each **flow** that waits for room in it. Flows take turns, and each keeps its order. Other traffic bypasses the
//! outboxes, so it finds short queues on the links. Requests and acknowledgements bypass them too.
//!
//! A broker is paced from its first control frame on, and the proxy of a leaf from the offer on. Until then, it gets its
//! events without a window. A new event crosses each link only [once](multicast), and the readers that are
//! behind share a [second copy](convoy). So do the [replays] of one receiver, and the feeds that [join](joining) on a link.

mod convoy;
mod fronts;
mod invariants;
mod joining;
mod lag_reports;
mod membership;
mod multicast;
mod outbox;
mod replays;
#[cfg(test)]
mod tests;
mod window;

pub(crate) use convoy::resume_soon;
pub(crate) use multicast::{LiveEvent, Predecessors};
pub(crate) use outbox::Outbox;
pub(crate) use replays::can_share_replays;

use crate::context::Timer;
use crate::envelope::is_control_id;
use crate::envelope::{FeedKind, Origin, Signal, Stream, StreamMessage};
use crate::overlay::interest::Network;
use crate::{BrokerId, EventId, Position, Time};
use bytes::Bytes;
use membership::Convoys;
use outbox::Waiting;
use smallvec::SmallVec;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use window::SendWindow;

/// The size of an event frame without its body.
const FRAME_OVERHEAD_BYTES: usize = 45;
/// A shared frame takes little of the window for the work that it causes. Other inputs get a turn after this many members.
const MAX_SHARED_MESSAGES: usize = 4_096;
/// The longest delay of an acknowledgement while its receiver sends probes, which show it that the path works.
pub(crate) const PACED_ACK_DELAY: Duration = Duration::from_secs(2);

/// Identifies an outbox by its receiver and kind of stream. Drivers may reorder the messages of different kinds.
pub(crate) type Destination = (BrokerId, Stream);

/// The flows whose last waiting messages have been sent, each with its receiver.
pub(crate) type Drained = SmallVec<(BrokerId, Flow), 1>;

/// A sequence of messages that must stay in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Flow {
    /// All messages to a reader of this source's stream.
    Stream(BrokerId),
    /// The archive, for a hub that follows it.
    Archive,
    /// The response to a replay's fetch.
    Replay(Position),
    /// A feed or a relay.
    Feed(Position),
}

impl Flow {
    /// The flows from this one on follow the rules of [replays].
    const FIRST_REPLAY: Flow = Flow::Replay(Position { incarnation: 0, number: 0 });

    /// Whether this is a feed, and not a relay.
    pub(crate) fn is_feed(self) -> bool {
        matches!(self, Flow::Feed(id) if !FeedKind::of(id).is_relay())
    }

    fn is_replay(self) -> bool {
        self >= Flow::FIRST_REPLAY
    }
}

/// A message and its addressing.
#[derive(Debug)]
pub(crate) struct Outgoing {
    pub(crate) to: BrokerId,
    pub(crate) origin: Origin,
    pub(crate) flow: Flow,
    pub(crate) id: EventId,
    pub(crate) message: StreamMessage,
}

/// A broker that is paced.
#[derive(Debug, Default)]
struct Peer {
    outboxes: [Outbox; 2],
    /// The time of the last probe from it.
    probed_at: Option<Time>,
}

/// The outboxes of this broker.
#[derive(Debug, Default)]
pub(crate) struct Pacer {
    peers: BTreeMap<BrokerId, Peer>,
    convoys: Convoys,
    last_probe: u64,
    /// Messages that this broker has sent to itself.
    loopback: VecDeque<(EventId, Bytes)>,
}

impl Pacer {
    /// Whether a broker has outboxes here.
    pub(crate) fn is_paced(&self, broker: BrokerId) -> bool {
        self.peers.contains_key(&broker)
    }

    pub(crate) fn pace(&mut self, broker: BrokerId) {
        self.peers.entry(broker).or_default();
    }

    pub(crate) fn outbox(&self, (broker, stream): Destination) -> Option<&Outbox> {
        Some(&self.peers.get(&broker)?.outboxes[stream as usize])
    }

    fn outbox_mut(&mut self, (broker, stream): Destination) -> Option<&mut Outbox> {
        Some(&mut self.peers.get_mut(&broker)?.outboxes[stream as usize])
    }

    /// Discards the unsent part of a flow.
    pub(crate) fn drop_flow(&mut self, destination: Destination, flow: Flow) {
        if let Some(outbox) = self.outbox_mut(destination) {
            outbox.drop_flow(flow);
        }
        self.convoys.leave(destination, flow);
    }

    pub(crate) fn forget(&mut self, broker: BrokerId) {
        self.peers.remove(&broker);
        for stream in Stream::ALL {
            self.convoys.leave_all((broker, stream));
        }
    }

    pub(crate) fn forget_all(&mut self) {
        self.peers.clear();
    }

    /// Whether a broker has sent a probe so recently that it does not need an immediate acknowledgement.
    pub(crate) fn is_probed_by(&self, broker: BrokerId, now: Time) -> bool {
        self.peers.get(&broker).and_then(|peer| peer.probed_at).is_some_and(|at| now.since(at) < PACED_ACK_DELAY)
    }

    /// The time that an acknowledgement may take longer because events were being paced at `sent_at`.
    pub(crate) fn ack_allowance(&self, destination: Destination, sent_at: Time) -> Duration {
        let latest = self.outbox(destination).and_then(|outbox| outbox.window.latest());
        let recent = latest.filter(|it| sent_at.since(it.measured_at) < PACED_ACK_DELAY);
        recent.map_or(Duration::ZERO, |it| 2 * it.round_trip + PACED_ACK_DELAY)
    }

    /// Sends a message without a new event to one broker. Without a route it is dropped, and a retry recovers it.
    pub(crate) fn send_message(&mut self, to: BrokerId, origin: Origin, message: &StreamMessage, net: &mut Network) {
        let id = net.cx.next_control_id();
        self.send_to_one(to, id, origin, message, net);
    }

    /// Sends a signal, if the receiver is paced.
    pub(crate) fn send_signal(&mut self, to: BrokerId, origin: Origin, signal: Signal, net: &mut Network) {
        if self.is_paced(to) {
            self.send_message(to, origin, &StreamMessage::Signal(signal), net);
        }
    }

    /// Sends a message to a core broker, or to a leaf broker below. Returns the size of its encoding.
    fn send_to_one(
        &mut self,
        to: BrokerId,
        id: EventId,
        (source, stream): Origin,
        message: &StreamMessage,
        net: &mut Network,
    ) -> usize {
        let (own, is_paced) = (net.cx.identity.id, self.is_paced(to));
        if net.interest.uplink.is_some() {
            let body = message.encode(stream, Some(to), is_paced);
            let bytes = body.len();
            net.interest.send_stream_frame_up(id, body, &mut net.cx);
            return bytes;
        }
        let (leaves, has_route) = (&net.interest.leaves, net.router.topology().route(to).is_some());
        let link = if has_route { None } else { leaves.link_to_source(to) };
        let body = match link {
            Some(_) => message.encode(stream, Some(to), is_paced),
            None => message.encode(stream, (source != own && source != to).then_some(source), is_paced),
        };
        let bytes = body.len();
        match link {
            _ if to == own => self.loopback.push_back((id, body)),
            Some(link) => leaves.send_to_child(link, id, body, &mut net.cx),
            None if has_route => _ = net.router.send_to(SmallVec::from([to]), id, body, &mut net.cx),
            None => {}
        }
        bytes
    }

    /// Sends a message after the earlier ones of its flow. One with an event also waits for room in the window.
    pub(crate) fn send_in_order(&mut self, mut outgoing: Outgoing, net: &mut Network) {
        let destination = (outgoing.to, outgoing.origin.1);
        let is_open = |outbox: &&Outbox| !outbox.is_busy() && outbox.has_room();
        match self.outbox(destination).filter(is_open).filter(|_| outgoing.message.is_bulk()) {
            // The responses that have shared the last frame may get this event too, later in this input.
            Some(outbox) if outbox.is_sharing && matches!(outgoing.flow, Flow::Replay(_)) => {
                resume_soon(destination, net);
                self.queue_event(outgoing, None, net);
            }
            Some(_) => self.send_in_window(&outgoing, net),
            None => self.queue_event(outgoing, None, net),
        }
    }

    /// Queues a message for a paced receiver, unless it has neither an event nor an earlier message to wait for.
    fn queue_event(&mut self, mut outgoing: Outgoing, companions: Option<Arc<[BrokerId]>>, net: &mut Network) {
        let Outgoing { to, origin, flow, id, .. } = outgoing;
        let outbox = self.outbox_mut((to, origin.1)).filter(|it| outgoing.message.is_bulk() || it.has_queued(flow));
        let Some(outbox) = outbox else {
            self.send_to_one(to, id, origin, &outgoing.message, net);
            return;
        };
        if let StreamMessage::Live { event, .. } = &mut outgoing.message {
            // The bytes may be a slice of a much larger read buffer, which they would keep alive.
            *event = Bytes::copy_from_slice(event);
        }
        if flow.is_replay() && !outbox.has_queued(flow) {
            outbox.can_share = can_share_replays(to, net);
        }
        outbox.push(Waiting { outgoing, since: net.cx.now, companions });
    }

    /// Sends a message without an event to the reader of a stream, after all earlier ones.
    pub(crate) fn send_to_reader(&mut self, to: BrokerId, origin: Origin, message: StreamMessage, net: &mut Network) {
        let id = net.cx.next_control_id();
        self.send_in_order(Outgoing { to, origin, flow: Flow::Stream(origin.0), id, message }, net);
    }

    fn send_in_window(&mut self, outgoing: &Outgoing, net: &mut Network) {
        let bytes = self.send_counted(outgoing, net);
        if outgoing.flow.is_replay()
            && let Some(outbox) = self.outbox_mut((outgoing.to, outgoing.origin.1))
        {
            outbox.yield_to_streams(bytes + FRAME_OVERHEAD_BYTES);
        }
    }

    /// Sends a message, and counts it against the window. Returns the size of its body.
    fn send_counted(&mut self, Outgoing { to, origin, id, message, .. }: &Outgoing, net: &mut Network) -> usize {
        self.measure_base((*to, origin.1), net);
        let bytes = self.send_to_one(*to, *id, *origin, message, net);
        self.count_sent((*to, origin.1), bytes, net);
        bytes
    }

    /// Sends a probe if the window needs one ahead of its events.
    pub(crate) fn measure_base(&mut self, destination: Destination, net: &mut Network) {
        if self.outbox(destination).is_some_and(|outbox| outbox.window.needs_base()) {
            self.send_probe(destination, net);
        }
    }

    /// The same for the receivers of one frame. Those that are still draining would not find the path empty again.
    fn measure_bases(&mut self, all: &[BrokerId], stream: Stream, net: &mut Network) {
        if all.iter().any(|to| self.outbox((*to, stream)).is_some_and(|it| it.window.needs_base())) {
            for to in all {
                if let Some(outbox) = self.outbox_mut((*to, stream)) {
                    outbox.window.end_drain();
                }
            }
            self.probe_where(all, stream, SendWindow::needs_base, net);
        }
    }

    /// Counts a message with a body of this size against the window.
    pub(crate) fn count_sent(&mut self, destination: Destination, bytes: usize, net: &mut Network) {
        let Some(outbox) = self.outbox_mut(destination) else { return };
        outbox.window.on_sent(bytes + FRAME_OVERHEAD_BYTES);
        if outbox.window.needs_probe() {
            self.send_probe(destination, net);
        }
    }

    fn send_probe(&mut self, (to, stream): Destination, net: &mut Network) {
        self.last_probe += 1;
        self.await_echo((to, stream), net);
        self.send_signal(to, net.cx.own_stream(stream), Signal::Probe(self.last_probe), net);
    }

    /// Sends one probe to those of some core brokers, in ascending order, whose windows need one.
    fn probe_where(&mut self, all: &[BrokerId], stream: Stream, is_due: fn(&SendWindow) -> bool, net: &mut Network) {
        let due = all.iter().copied().filter(|to| self.outbox((*to, stream)).is_some_and(|it| is_due(&it.window)));
        let mut due: SmallVec<BrokerId, 2> = due.collect();
        self.last_probe += u64::from(!due.is_empty());
        for &to in &due {
            self.await_echo((to, stream), net);
        }
        due.retain(|to| net.router.topology().route(*to).is_some());
        if !due.is_empty() {
            let probe = StreamMessage::Signal(Signal::Probe(self.last_probe));
            net.router.send_control(due, probe.encode(stream, None, true), &mut net.cx);
        }
    }

    /// Records the latest probe in a window.
    fn await_echo(&mut self, (to, stream): Destination, net: &mut Network) {
        let number = self.last_probe;
        let Some(outbox) = self.outbox_mut((to, stream)) else { return };
        let timeout = outbox.window.timeout(net.retry_delay(to, Duration::ZERO));
        if !outbox.window.has_probes() {
            net.cx.timers.set(Timer::Probe(to, stream), None);
        }
        net.cx.timers.start(Timer::Probe(to, stream), net.cx.now + timeout);
        outbox.window.on_probe_sent(number, net.cx.now);
    }

    pub(crate) fn on_probe(&mut self, (from, stream): Destination, number: u64, net: &mut Network) {
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.probed_at = Some(net.cx.now);
        }
        self.send_signal(from, net.cx.own_stream(stream), Signal::Echo(number), net);
    }

    /// Handles an echo. Returns false if its sender is not paced.
    pub(crate) fn on_echo(&mut self, (from, stream): Destination, number: u64, net: &mut Network) -> bool {
        let Some(Outbox { window, .. }) = self.outbox_mut((from, stream)) else { return false };
        window.on_echo(number, net.cx.now);
        let timeout = window.has_probes().then(|| window.timeout(net.retry_delay(from, Duration::ZERO)));
        net.cx.timers.set(Timer::Probe(from, stream), timeout.map(|timeout| net.cx.now + timeout));
        // A window that has shrunk may be full of bytes that no probe follows.
        if window.needs_probe() {
            self.send_probe((from, stream), net);
        }
        true
    }

    /// Handles the timeout of a probe, which may have been lost with a link. Returns whether the receiver is unreachable,
    /// so that its outbox has been emptied.
    pub(crate) fn check_probe(&mut self, to: BrokerId, stream: Stream, net: &mut Network) -> bool {
        let Some(peer) = self.peers.get_mut(&to) else { return false };
        let outbox = &mut peer.outboxes[stream as usize];
        let is_reachable = net.interest.has_path_to_core()
            || net.router.topology().route(to).is_some()
            || net.interest.leaves.link_to_source(to).is_some();
        if !is_reachable {
            *outbox = Outbox::default();
            self.convoys.leave_all((to, stream));
            return true;
        }
        if outbox.window.has_probes() {
            outbox.window.on_timeout();
            self.send_probe((to, stream), net);
        }
        false
    }

    /// Paces the sender of a control frame from now on.
    pub(crate) fn note_sender(&mut self, id: EventId) {
        if is_control_id(id) {
            self.pace(id.origin);
        }
    }

    pub(crate) fn paced_brokers(&self) -> Vec<BrokerId> {
        self.peers.keys().copied().collect()
    }

    /// Starts a new window. Without a route, the waiting messages are dropped too.
    pub(crate) fn restart_window(&mut self, destination: Destination, has_route: bool) {
        match self.outbox_mut(destination) {
            Some(outbox) if has_route => outbox.restart_window(),
            Some(outbox) => {
                *outbox = Outbox::default();
                self.convoys.leave_all(destination);
            }
            None => {}
        }
    }

    pub(crate) fn remove_limit(&mut self, destination: Destination) {
        if let Some(outbox) = self.outbox_mut(destination) {
            outbox.window.remove_limit();
        }
    }

    /// Sends all waiting messages of an outbox that has only feeds, because its link is about to close.
    pub(crate) fn flush(&mut self, destination: Destination, net: &mut Network) {
        self.remove_limit(destination);
        while self.send_next(destination, net).is_some() {}
    }

    /// Sends a waiting message for the flow whose turn it is, if the window has room.
    pub(crate) fn send_next(&mut self, destination: Destination, net: &mut Network) -> Option<Drained> {
        let outbox = self.outbox_mut(destination).filter(|outbox| outbox.can_send())?;
        if outbox.shared_messages >= MAX_SHARED_MESSAGES {
            outbox.shared_messages = 0;
            resume_soon(destination, net);
            return None;
        }
        let flow = outbox.next_flow(net.cx.now)?;
        let mut drained = Drained::new();
        match self.convoys.shared_by(destination, flow) {
            Some(convoy) => self.drive_convoy(convoy, destination.0, &mut drained, net),
            None => self.send_front(destination, flow, &mut drained, net),
        }
        Some(drained)
    }

    /// Sends the first waiting message of a flow.
    fn send_front(&mut self, destination: Destination, flow: Flow, drained: &mut Drained, net: &mut Network) {
        if flow.is_replay() {
            return self.send_replayed(destination, flow, drained, net);
        }
        let Some(mut waiting) = self.take_front(destination, flow, drained) else { return };
        if waiting.companions.is_some() {
            self.send_waiting_live(waiting, net);
        } else {
            waiting.outgoing.message.add_age(net.cx.now.since(waiting.since));
            self.send_in_window(&waiting.outgoing, net);
        }
    }

    fn take_front(&mut self, destination: Destination, flow: Flow, drained: &mut Drained) -> Option<Waiting> {
        let outbox = self.outbox_mut(destination)?;
        let waiting = outbox.pop_from(flow)?;
        if !outbox.has_queued(flow) {
            drained.push((destination.0, flow));
        }
        Some(waiting)
    }

    #[inline]
    pub(crate) fn has_own_messages(&self) -> bool {
        !self.loopback.is_empty()
    }

    /// Takes the messages that this broker has sent to itself.
    pub(crate) fn take_own_messages(&mut self) -> VecDeque<(EventId, Bytes)> {
        std::mem::take(&mut self.loopback)
    }
}
