//! Lets the readers that are behind share their catch-up. With a copy for each, a narrow link would never recover.
//!
//! A **convoy** consists of the readers of one stream behind one link that are fetching, or are
//! [stragglers](super::multicast). Each keeps its own queue, credit and window.
//!
//! 1. **Share.** A frame serves every member whose next event it is.
//! 2. **Oldest first.** A window that opens sends the convoy's oldest event, even if only other members need it. The
//!    bytes count against the windows of all, so those in front wait until the others have reached them.
//! 3. **A slow member delays no other.** One that has used up its overdraft is left out until its echoes arrive. The
//!    windows of the others meet no queue then, so they grow until they have room for their own events.
//! 4. **A short catch-up precedes a long one.** Members that lag far more than the best one wait until that is live.
//! 5. **Rare events pass an overload.** Some turns go to the member that has been sent the least.

use super::membership::ConvoyId;
use super::multicast::{LiveEvent, Predecessors, can_list};
use super::{Destination, Drained, FRAME_OVERHEAD_BYTES, Flow, Outgoing, Pacer, Waiting};
use crate::context::Timer;
use crate::envelope::{FetchResponse, FetchStatus, Origin, PositionKind, SharedResponse, StreamMessage};
use crate::overlay::interest::Network;
use crate::{BrokerId, Position, Time};
use std::time::Duration;

/// Lags that differ by less count as equal. Rule 4 applies beyond twice the least lag.
pub(super) const LAG_TOLERANCE: Duration = Duration::from_secs(2);
/// Rule 5 takes one of this many turns.
pub(super) const LIGHT_TURN_INTERVAL: u64 = 16;

/// The next event of a member.
#[derive(Clone, Copy, Debug)]
struct Next {
    reader: BrokerId,
    previous: Position,
    at: Position,
    size: usize,
    lag: Duration,
    /// See [`Member::bytes`](super::membership::Member::bytes).
    served: usize,
}

impl Next {
    /// Returns `None` for a message that cannot be shared.
    fn of(waiting: &Waiting, served: usize, now: Time) -> Option<Next> {
        let reader = waiting.outgoing.to;
        let lag = now.since(waiting.since);
        match &waiting.outgoing.message {
            StreamMessage::Live { previous, event } => Some(Next {
                reader,
                previous: *previous,
                at: waiting.outgoing.id.into(),
                size: event.len(),
                lag,
                served,
            }),
            // A reader without a position could not be sent the private message that has to come first.
            StreamMessage::FetchResponse(part) if !part.event.is_empty() && part.previous.is_set() => {
                let lag = lag.saturating_add(part.age);
                Some(Next { reader, previous: part.previous, at: part.at, size: part.event.len(), lag, served })
            }
            _ => None,
        }
    }
}

/// The longest lag that need not wait under rule 4.
pub(super) fn longest_near_lag(least_lag: Duration) -> Duration {
    least_lag.saturating_mul(2).saturating_add(LAG_TOLERANCE)
}

/// Applies rules 2, 4 and 5.
fn choose(candidates: &[Next], turn: u64) -> Option<Next> {
    let least_lag = candidates.iter().map(|it| it.lag).min()?;
    let near = candidates.iter().filter(|it| it.lag <= longest_near_lag(least_lag));
    match turn % LIGHT_TURN_INTERVAL {
        0 => candidates.iter().min_by_key(|it| it.served).copied(),
        _ => near.min_by_key(|it| it.at).copied(),
    }
}

impl Pacer {
    /// Sends an event of the response to a cursor, after the earlier messages of its flow.
    pub(crate) fn send_fetched(&mut self, outgoing: Outgoing, net: &mut Network) {
        let destination = (outgoing.to, outgoing.origin.1);
        let is_new = self.join_convoy(outgoing.to, outgoing.origin, net);
        let Some(convoy) = self.convoys.shared_by(destination, outgoing.flow) else {
            return self.send_in_order(outgoing, net);
        };
        if is_new {
            self.hold_newcomer(convoy, destination, net);
        }
        let Some(outbox) = self.outbox_mut(destination) else { return };
        // The other members may get the same event during this input.
        if outbox.has_room() {
            resume_soon(destination, net);
        }
        outbox.push(Waiting { outgoing, since: net.cx.now, companions: None });
    }

    /// Adds a capable reader to its convoy, and returns whether it is new there.
    pub(super) fn join_convoy(&mut self, reader: BrokerId, origin: Origin, net: &Network) -> bool {
        let Some(link) = net.router.link_towards(reader, None) else { return false };
        let is_capable = net.is_confirmed(reader) && self.is_paced(reader);
        is_capable && self.convoys.join((origin, link), reader)
    }

    /// Closes a new member's window for a round trip if the convoy is busy. Readers that return together would
    /// otherwise each get a whole window for themselves.
    fn hold_newcomer(&mut self, convoy: ConvoyId, destination: Destination, net: &mut Network) {
        let is_full = |reader: &BrokerId| self.outbox((*reader, destination.1)).is_some_and(|it| !it.has_room());
        if self.convoys.members(convoy).any(|(reader, _)| is_full(reader)) {
            self.send_probe(destination, net);
            if let Some(outbox) = self.outbox_mut(destination) {
                outbox.window.hold();
            }
        }
    }

    /// Takes a turn of a convoy, for which the window of the `driver` has room.
    pub(super) fn drive_convoy(
        &mut self,
        convoy: ConvoyId,
        driver: BrokerId,
        drained: &mut Drained,
        net: &mut Network,
    ) {
        let ((_, stream), _) = convoy;
        for reader in self.advance_convoy(convoy, drained, net).into_iter().filter(|reader| *reader != driver) {
            self.serve_other_flow((reader, stream), driver, drained, net);
        }
    }

    /// Sends the next message of a convoy. Returns the members whose windows have been charged for a shared one.
    fn advance_convoy(&mut self, convoy: ConvoyId, drained: &mut Drained, net: &mut Network) -> Vec<BrokerId> {
        let (origin @ (source, stream), _) = convoy;
        let candidates = self.candidates(convoy, net.cx.now).unwrap_or_else(|reader| {
            self.send_front((reader, stream), Flow::Stream(source), drained, net);
            Vec::new()
        });
        let Some(chosen) = choose(&candidates, self.convoys.count_turn(convoy)) else { return Vec::new() };
        let all = Vec::from_iter(candidates.iter().map(|it| it.reader));
        let can_list = can_list(chosen.size, all.len());
        // A proxy counts a leaf's delay as downtime for a cached event, but as age for one that it has fetched.
        let has_same_age = |it: &Next| it.lag.abs_diff(chosen.lag) <= LAG_TOLERANCE;
        let shares = |it: &Next| it.at == chosen.at && has_same_age(it) && (can_list || it.previous == chosen.previous);
        let (served, passed): (Vec<Next>, Vec<Next>) = candidates.into_iter().partition(shares);

        self.measure_bases(&all, stream, net);
        let bytes = self.send_to_members(origin, &served, drained, net);
        for Next { reader, .. } in passed {
            if let Some(outbox) = self.outbox_mut((reader, stream)) {
                outbox.window.on_ceded(bytes);
            }
        }
        if all.iter().any(|reader| self.outbox((*reader, stream)).is_some_and(|it| it.window.needs_probe())) {
            self.probe_where(&all, stream, |_| true, net);
        }
        all
    }

    /// The next events of the members that keep up, or a member whose next message is private.
    fn candidates(&self, convoy: ConvoyId, now: Time) -> Result<Vec<Next>, BrokerId> {
        let ((source, stream), _) = convoy;
        let fronts = self.convoys.members(convoy).filter_map(|(&reader, member)| {
            let outbox = self.outbox((reader, stream)).filter(|outbox| outbox.window.can_overdraw())?;
            Some(Next::of(outbox.front(Flow::Stream(source))?, member.bytes, now).ok_or(reader))
        });
        fronts.collect()
    }

    /// Sends some members their common next event, and returns the size of its frame.
    fn send_to_members(&mut self, origin: Origin, served: &[Next], drained: &mut Drained, net: &mut Network) -> usize {
        let (source, stream) = origin;
        let flow = Flow::Stream(source);
        let Next { previous, at, size, .. } = served[0];
        let taken = Vec::from_iter(served.iter().filter_map(|it| self.take_front((it.reader, stream), flow, drained)));
        for waiting in &taken {
            self.note_served(&waiting.outgoing, size, net);
        }
        let readers = Predecessors::from_iter(served.iter().map(|it| (it.reader, it.previous)));
        let fetched = taken.iter().find(|it| matches!(it.outgoing.message, StreamMessage::FetchResponse(_)));
        let Waiting { outgoing, companions, .. } = fetched.unwrap_or(&taken[0]);
        match &outgoing.message {
            StreamMessage::FetchResponse(part) => {
                let others = readers.iter().copied().filter(|(_, own)| *own != previous).collect();
                // An age that is too long would withhold the event from a new subscription.
                let age = served.iter().map(|it| it.lag).min().unwrap_or_default();
                let shared = SharedResponse { previous, others, at, age, event: part.event.clone() };
                self.send_shared(origin, &readers, shared, net)
            }
            // Stragglers that have reached the other live readers share their frame again.
            StreamMessage::Live { event, .. } => {
                let live = LiveEvent { origin, id: outgoing.id, event: event.clone() };
                self.send_with_companions(&live, readers, companions.as_deref().unwrap_or_default(), net);
                size + FRAME_OVERHEAD_BYTES
            }
            _ => 0,
        }
    }

    /// Counts an event for a member. Before its first one, a reminder of its position names the fetch.
    fn note_served(&mut self, outgoing: &Outgoing, size: usize, net: &mut Network) {
        let Some(member) = self.convoys.member_mut((outgoing.to, outgoing.origin.1), outgoing.flow) else { return };
        member.bytes = member.bytes.saturating_add(size);
        if let StreamMessage::FetchResponse(part) = &outgoing.message
            && member.introduced.replace(part.fetch_id) != Some(part.fetch_id)
        {
            let reminder = FetchResponse::empty(part.fetch_id, part.previous, part.previous, FetchStatus::Continues);
            self.send_message(outgoing.to, outgoing.origin, &StreamMessage::FetchResponse(reminder), net);
        }
    }

    fn send_shared(
        &mut self,
        (source, stream): Origin,
        readers: &Predecessors,
        shared: SharedResponse,
        net: &mut Network,
    ) -> usize {
        let named = (source != net.cx.identity.id).then_some(source);
        let body = StreamMessage::SharedResponse(shared).encode(stream, named, true);
        let bytes = body.len() + FRAME_OVERHEAD_BYTES;
        for (reader, _) in readers {
            if let Some(outbox) = self.outbox_mut((*reader, stream)) {
                outbox.window.on_sent(bytes);
            }
        }
        net.router.send_control(readers.iter().map(|(reader, _)| *reader).collect(), body, &mut net.cx);
        bytes
    }

    /// Gives a member's next flow a turn, unless the driver's turns serve it too. The convoy can keep the member's
    /// window overdrawn, which would stop its replays and its live events of other sources.
    fn serve_other_flow(&mut self, member: Destination, driver: BrokerId, drained: &mut Drained, net: &mut Network) {
        let Some(flow) = self.outbox_mut(member).and_then(|outbox| outbox.next_flow(net.cx.now)) else { return };
        match self.convoys.shared_by(member, flow) {
            Some(convoy) if Some(convoy) == self.convoys.shared_by((driver, member.1), flow) => {}
            Some(convoy) => _ = self.advance_convoy(convoy, drained, net),
            None => self.send_front(member, flow, drained, net),
        }
    }

    /// Repeats the private message for a member that has heard nothing, because it may have been lost.
    pub(crate) fn introduce_again(&mut self, destination: Destination, flow: Flow) {
        if let Some(member) = self.convoys.member_mut(destination, flow) {
            member.introduced = None;
        }
    }

    pub(crate) fn leave_convoy(&mut self, destination: Destination, flow: Flow) {
        self.convoys.leave(destination, flow);
    }
}

/// Continues the work for a destination after the current input.
pub(crate) fn resume_soon((to, stream): Destination, net: &mut Network) {
    net.cx.timers.hasten(Timer::Resume(to, stream), net.cx.now + Duration::from_micros(1));
}
