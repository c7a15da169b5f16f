//! Sends a new event to all its readers behind one link in one frame, as a best-effort event is sent.
//!
//! 1. Readers that have the same predecessor share an ordinary message. The predecessors of readers with different
//!    filters are listed in the message.
//! 2. An event that has to wait for one reader's window waits in the outbox of each such reader, with the list of its
//!    **companions**. The first window that opens sends it for all of them.
//! 3. A companion may overdraw its window for that, and for its own earlier events.
//! 4. A slower companion reaches the limit of its overdraft, and is then a **straggler**. It continues at its own pace,
//!    or in a [convoy](super::convoy), until it has caught up with the others.

use super::{FRAME_OVERHEAD_BYTES, Flow, Outgoing, Pacer, Waiting};
use crate::envelope::{FetchResponse, Origin, StreamMessage, max_event_bytes};
use crate::overlay::interest::Network;
use crate::{BrokerId, EventId, Position};
use bytes::Bytes;
use enroute_collections::Order;
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most bytes that a listed predecessor takes, and the usual number.
const MAX_LISTED_BYTES: usize = 28;
const LISTED_BYTES: usize = 10;

/// Readers, each with the position of the previous event that it has been sent.
pub(crate) type Predecessors = SmallVec<(BrokerId, Position), 4>;

/// Whether a frame has room for the predecessors of some readers beside an event.
pub(super) fn can_list(event_bytes: usize, readers: usize) -> bool {
    event_bytes + MAX_LISTED_BYTES * readers <= max_event_bytes()
}

/// A new event of a stream.
#[derive(Clone, Debug)]
pub(crate) struct LiveEvent {
    pub(crate) origin: Origin,
    pub(crate) id: EventId,
    pub(crate) event: Bytes,
}

impl LiveEvent {
    fn for_reader(&self, (to, previous): (BrokerId, Position)) -> Outgoing {
        let message = StreamMessage::Live { previous, event: self.event.clone() };
        Outgoing { to, origin: self.origin, flow: Flow::Stream(self.origin.0), id: self.id, message }
    }
}

/// The property that the readers of one frame have in common.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Form {
    /// They read a list of predecessors. A list that outweighs the event is split by region, because every copy of a
    /// frame carries all of it.
    Listed(Option<Arc<str>>),
    Plain {
        previous: Position,
        is_packed: bool,
    },
}

impl Pacer {
    /// Sends a new event to its readers, after their earlier messages.
    pub(crate) fn send_live(&mut self, live: &LiveEvent, readers: &[(BrokerId, Position)], net: &mut Network) {
        if let [only] = readers {
            return self.send_in_order(live.for_reader(*only), net);
        }
        let mut by_link: SmallVec<_, 4> = readers.iter().map(|it| (net.router.link_towards(it.0, None), *it)).collect();
        by_link.order();
        for group in by_link.chunk_by(|(a, _), (b, _)| a == b && a.is_some()) {
            match group {
                [(_, only)] => self.send_in_order(live.for_reader(*only), net),
                _ => self.send_over_link(live, group.iter().map(|(_, reader)| *reader).collect(), net),
            }
        }
    }

    /// Sends a new event to the readers behind one link whose windows are open, and queues it for the others.
    fn send_over_link(&mut self, live: &LiveEvent, readers: Predecessors, net: &mut Network) {
        let is_open = |to| self.outbox((to, live.origin.1)).is_none_or(|it| !it.is_busy() && it.has_room());
        let (ready, blocked): (Predecessors, Predecessors) = readers.into_iter().partition(|(to, _)| is_open(*to));
        let companions: Option<Arc<[BrokerId]>> =
            (!blocked.is_empty()).then(|| blocked.iter().map(|it| it.0).collect());
        if companions.is_some() {
            // The bytes may be a slice of a much larger read buffer, which they would keep alive.
            let live = LiveEvent { event: Bytes::copy_from_slice(&live.event), ..live.clone() };
            for reader in blocked {
                let waiting =
                    Waiting { outgoing: live.for_reader(reader), since: net.cx.now, companions: companions.clone() };
                if let Some(outbox) = self.outbox_mut((reader.0, live.origin.1)) {
                    outbox.push(waiting);
                }
            }
        }
        if !ready.is_empty() {
            self.send_with_companions(live, ready, companions.as_deref().unwrap_or_default(), net);
        }
    }

    /// Sends an event that has left an outbox, together with the copies of its companions.
    pub(super) fn send_waiting_live(&mut self, waiting: Waiting, net: &mut Network) {
        let Waiting { outgoing: Outgoing { to, origin, id, message, .. }, companions, .. } = waiting;
        let StreamMessage::Live { previous, event } = message else { return };
        let (live, companions) = (LiveEvent { origin, id, event }, companions.as_deref().unwrap_or_default());
        self.send_with_companions(&live, [(to, previous)].into_iter().collect(), companions, net);
    }

    /// Sends an event to some readers, and to its companions after their earlier events.
    pub(super) fn send_with_companions(
        &mut self,
        live: &LiveEvent,
        mut readers: Predecessors,
        companions: &[BrokerId],
        net: &mut Network,
    ) {
        for &companion in companions {
            while let Some(waiting) = self.take_live((companion, live.origin), live.id.into(), net) {
                match waiting.outgoing.message {
                    StreamMessage::Live { previous, .. } if waiting.outgoing.id == live.id => {
                        readers.push((companion, previous))
                    }
                    _ if waiting.companions.is_none() => self.send_in_window(&waiting.outgoing, net),
                    _ => self.send_waiting_live(waiting, net),
                }
            }
        }
        readers.order();
        self.send_frames(live, &readers, net);
    }

    /// Takes a companion's next message if that is a new event up to a position, and rules 3 and 4 allow it. It also
    /// takes an earlier position or a leaf's delay, which would otherwise keep the events behind it from sharing frames.
    fn take_live(&mut self, (to, origin): (BrokerId, Origin), upto: Position, net: &Network) -> Option<Waiting> {
        let is_in_convoy = self.convoys.has((to, origin.1), Flow::Stream(origin.0));
        let outbox = self.outbox_mut((to, origin.1))?;
        let queue = outbox.queues.get(&Flow::Stream(origin.0))?;
        let next = &queue.front()?.outgoing;
        let is_in_the_way = |part: &FetchResponse| part.event.is_empty() && (part.at <= upto || part.delay().is_some());
        // A response continues when its queue has drained, which only the reader's own turn reports.
        if queue.len() > 1 && matches!(&next.message, StreamMessage::FetchResponse(part) if is_in_the_way(part)) {
            return outbox.pop_from(Flow::Stream(origin.0));
        }
        let at = Position::from(next.id);
        if !matches!(next.message, StreamMessage::Live { .. }) || at > upto {
            return None;
        }
        outbox.is_straggler = (outbox.is_straggler || is_in_convoy) && at < upto || !outbox.window.can_overdraw();
        if outbox.is_straggler {
            self.join_convoy(to, origin, net);
            return None;
        }
        let waiting = outbox.pop_from(Flow::Stream(origin.0));
        self.convoys.leave((to, origin.1), Flow::Stream(origin.0));
        waiting
    }

    /// Sends an event in as few frames as its readers understand, and counts it against their windows.
    fn send_frames(&mut self, live: &LiveEvent, readers: &[(BrokerId, Position)], net: &mut Network) {
        let stream = live.origin.1;
        let all: SmallVec<BrokerId, 4> = readers.iter().map(|(to, _)| *to).collect();
        self.measure_bases(&all, stream, net);
        let can_list = can_list(live.event.len(), readers.len());
        let is_long = LISTED_BYTES * readers.len() > live.event.len();
        let is_uniform = readers.iter().all(|(_, previous)| *previous == readers[0].1);
        let mut frames: BTreeMap<Form, Predecessors> = BTreeMap::new();
        for &(to, previous) in readers.iter().filter(|(to, _)| net.router.topology().route(*to).is_some()) {
            let form = match !is_uniform && can_list && net.is_confirmed(to) {
                true => Form::Listed(net.router.placement(to, &net.cx).region.clone().filter(|_| is_long)),
                false => Form::Plain { previous, is_packed: self.is_paced(to) },
            };
            frames.entry(form).or_default().push((to, previous));
        }
        let named = (live.origin.0 != net.cx.identity.id).then_some(live.origin.0);
        for (form, readers) in frames {
            let (previous, event) = (readers[0].1, live.event.clone());
            let others: Vec<_> = readers.iter().copied().filter(|(_, own)| *own != previous).collect();
            let message = match others.is_empty() {
                true => StreamMessage::Live { previous, event },
                false => StreamMessage::SharedLive { previous, others, event },
            };
            let body = message.encode(stream, named, !matches!(form, Form::Plain { is_packed: false, .. }));
            for (to, _) in &readers {
                if let Some(outbox) = self.outbox_mut((*to, stream)) {
                    outbox.window.on_sent(body.len() + FRAME_OVERHEAD_BYTES);
                }
            }
            net.router.send_to(readers.iter().map(|(to, _)| *to).collect(), live.id, body, &mut net.cx);
        }
        self.probe_where(&all, stream, |window| window.needs_probe(), net);
    }
}
