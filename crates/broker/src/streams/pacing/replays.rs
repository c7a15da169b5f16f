//! Lets the replays, feeds and relays of one receiver share the frames of their events. With a copy for each, a narrow
//! link would never recover. Each keeps its own queue, positions and credit, so only the encoding of its messages changes.
//!
//! 1. **Share.** A frame serves every flow of the outbox whose next event it is.
//! 2. **Oldest first**, so that the flows in front wait until the others have reached them.
//! 3. **Other messages stay private**, and precede the events of other flows. So do all messages for a receiver that
//!    cannot read shared frames.
//! 4. **A short catch-up precedes a long one**, as in a [convoy](super::convoy).
//! 5. **No flow starves.** Some turns go to the one that has waited longest.
//! 6. **New events come first.** All these flows together have one turn in the outbox, and get no more bytes than the
//!    other flows that are waiting. A feed is one of those while its events are new. If several of them wait, it takes
//!    only a short list of relays along, because a long one could fill the link.

use super::fronts::{NextEvent, Published};
use super::joining::Companions;
use super::{Destination, Drained, Flow, Outgoing, Pacer, Waiting};
use crate::BrokerId;
use crate::envelope::event_id;
use crate::envelope::{SharedReplay, StreamMessage};
use crate::overlay::interest::Network;
use std::collections::{BTreeMap, BTreeSet};

/// Whether this broker may send shared frames to another.
pub(crate) fn can_share_replays(to: BrokerId, net: &Network) -> bool {
    !net.cx.config.leaf && net.is_confirmed(to)
}

impl Waiting {
    /// The event of a message that can be shared.
    pub(super) fn next_event(&self) -> Option<NextEvent> {
        let Outgoing { origin, id, message, .. } = &self.outgoing;
        let published = Published::before(self.since, SharedReplay::age_in(message)?);
        let id = match message {
            StreamMessage::ReplayResponse(part) => event_id(origin.0, part.at),
            _ => *id,
        };
        Some(NextEvent { id, published })
    }
}

impl Pacer {
    /// Sends the messages that one input has produced for feeds and relays. Those for one leaf are all queued first, so
    /// that they share their frames even if the window has room.
    pub(crate) fn send_to_feeds(&mut self, messages: Vec<Outgoing>, net: &mut Network) {
        let mut leaves = leaves_with_several_flows(&messages, net);
        let all_companions = Companions::of(&messages, net);
        for outgoing in messages {
            let (destination, companions) = ((outgoing.to, outgoing.origin.1), all_companions.get(&outgoing, net));
            leaves.extend(companions.is_some().then_some(destination));
            match leaves.contains(&destination) {
                true => self.queue_event(outgoing, companions, net),
                false => self.send_in_order(outgoing, net),
            }
        }
        for destination in leaves {
            while self.send_next(destination, net).is_some() {}
        }
    }

    /// Sends the first waiting message of a flow, together with those of its companions.
    pub(super) fn send_replayed(
        &mut self,
        destination: Destination,
        flow: Flow,
        drained: &mut Drained,
        net: &mut Network,
    ) {
        let Some(outbox) = self.outbox(destination) else { return };
        let companions = outbox.fronts.companions(flow);
        let is_live = outbox.live_feed() == Some(flow);
        let is_pressed = is_live && outbox.queue_length(flow) > 1;
        let Some(Waiting { mut outgoing, since, companions: leaves }) = self.take_front(destination, flow, drained)
        else {
            return;
        };
        outgoing.message.add_age(net.cx.now.since(since));
        if leaves.is_some_and(|leaves| self.send_joined(&outgoing, &leaves, drained, net)) {
            return;
        }
        let mut members = 1;
        if !companions.is_empty()
            && let Some(mut shared) = SharedReplay::of(&outgoing.message)
        {
            for companion in companions {
                if is_pressed && shared.has_long_list() {
                    break;
                }
                let front = self.outbox(destination).and_then(|outbox| outbox.front(companion));
                if front.is_some_and(|it| shared.add(&it.outgoing.message, net.cx.now.since(it.since))) {
                    self.take_front(destination, companion, drained);
                }
            }
            members = shared.member_count();
            outgoing.message = shared.into_message();
        }
        if let Some(outbox) = self.outbox_mut(destination) {
            outbox.is_sharing = members > 1;
            outbox.shared_messages += members - 1;
        }
        if is_live {
            self.send_counted(&outgoing, net);
        } else {
            self.send_in_window(&outgoing, net);
        }
    }
}

/// The outboxes in which some of these messages may share a frame.
fn leaves_with_several_flows(messages: &[Outgoing], net: &Network) -> BTreeSet<Destination> {
    let mut first_flows = BTreeMap::new();
    let mut leaves = BTreeSet::new();
    if messages.len() == 1 {
        return leaves;
    }
    for &Outgoing { to, origin, flow, .. } in messages {
        if *first_flows.entry(to).or_insert(flow) != flow {
            leaves.insert((to, origin.1));
        }
    }
    leaves.retain(|(to, _)| can_share_replays(*to, net));
    leaves
}
