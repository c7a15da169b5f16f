//! Lets the feeds of several leaves behind one link share the frame of a new event.
//!
//! Each leaf keeps its own window, because the links further down differ. A leaf whose window is full still joins the
//! frame of another, up to a limited overdraft. The feeds of a site thus stay together on a narrow uplink.

use super::{Drained, FRAME_OVERHEAD_BYTES, Flow, Outgoing, Pacer};
use crate::envelope::{FeedKind, JoinedFeeds, StreamMessage};
use crate::overlay::interest::Network;
use crate::{BrokerId, EventId, LinkId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The leaves that get the same event over the same link, for each event that has several.
pub(super) struct Companions(BTreeMap<(LinkId, EventId), Arc<[BrokerId]>>);

/// The link and the event of a message that may join others.
fn key_of(Outgoing { to, id, message, .. }: &Outgoing, net: &Network) -> Option<(LinkId, EventId)> {
    let StreamMessage::FeedEvent { feed, event, .. } = message else { return None };
    let can_join = !event.is_empty() && !FeedKind::of(*feed).is_relay() && net.has_plain_feeds(*to);
    Some((net.interest.leaves.link_to_source(*to).filter(|_| can_join)?, *id))
}

impl Companions {
    pub(super) fn of(messages: &[Outgoing], net: &Network) -> Companions {
        let mut leaves = BTreeMap::<_, Vec<BrokerId>>::new();
        if messages.len() > 1 && net.interest.leaves.has_lower_leaves() {
            for (key, to) in messages.iter().filter_map(|it| Some((key_of(it, net)?, it.to))) {
                leaves.entry(key).or_default().push(to);
            }
        }
        Companions(leaves.into_iter().filter(|(_, all)| all.len() > 1).map(|(key, all)| (key, all.into())).collect())
    }

    pub(super) fn get(&self, outgoing: &Outgoing, net: &Network) -> Option<Arc<[BrokerId]>> {
        if self.0.is_empty() { None } else { self.0.get(&key_of(outgoing, net)?).cloned() }
    }
}

impl Pacer {
    /// Sends a feed's event together with those of the companions that have it next. Returns false if there is none.
    pub(super) fn send_joined(
        &mut self,
        first: &Outgoing,
        companions: &[BrokerId],
        drained: &mut Drained,
        net: &mut Network,
    ) -> bool {
        let (stream, leaves) = (first.origin.1, &net.interest.leaves);
        let Some((mut joined, link)) = JoinedFeeds::of(first.to, &first.message).zip(leaves.link_to_source(first.to))
        else {
            return false;
        };
        for &leaf in companions.iter().filter(|it| **it != first.to && leaves.link_to_source(**it) == Some(link)) {
            let outbox = self.outbox((leaf, stream)).filter(|it| it.has_room() || it.window.can_overdraw());
            let fronts = outbox.into_iter().flat_map(|it| it.queues.values().filter_map(|queue| queue.front()));
            let mut same = fronts.filter(|it| it.outgoing.id == first.id && it.companions.is_some());
            if let Some(front) = same.find(|it| matches!(it.outgoing.flow, Flow::Feed(_)))
                && joined.add(leaf, &front.outgoing.message, net.cx.now.since(front.since))
            {
                self.take_front((leaf, stream), front.outgoing.flow, drained);
            }
        }
        if joined.members.len() == 1 {
            return false;
        }
        let members = Vec::from_iter(joined.members.iter().map(|it| (it.leaf, stream)));
        for &destination in &members {
            self.measure_base(destination, net);
        }
        let body = StreamMessage::JoinedFeeds(joined).to_bytes(stream, None);
        let bytes = body.len();
        net.interest.leaves.send_to_child(link, first.id, body, &mut net.cx);
        for destination in members {
            self.count_sent(destination, bytes, net);
            if let Some(outbox) = self.outbox_mut(destination) {
                outbox.yield_to_streams(bytes + FRAME_OVERHEAD_BYTES);
            }
        }
        true
    }
}
