//! Ends links and evicts peers, and gives the core the events that a link has not sent.

use super::EventLoop;
use enroute_broker::Input;
use enroute_types::{BrokerId, CloseReason, LinkId};
use enroute_wire::{Goodbye, ShortText};

/// The reason that a peer receives when it is evicted.
const EVICTION_REASON: &str = "the invitation is revoked or has expired";

impl EventLoop {
    pub(super) fn on_link_ended(&mut self, link: LinkId) {
        let (ended, known) = match self.links.remove(&link) {
            Some(ended) => (Some(ended), true),
            None => (self.closing.remove(&link), false),
        };
        if let Some(ended) = &ended {
            self.count_region_bytes(ended);
        }
        let awaited = ended.filter(|ended| !ended.is_to_stopped_leaf());
        let unsent = awaited.map(|ended| ended.events.take_unsent()).unwrap_or_default();
        // For a link that the core closed itself, it only needs the events that were not sent.
        if known || !unsent.is_empty() {
            self.handle(Input::LinkDown { link, unsent });
        }
    }

    pub(super) fn close_link(&mut self, link: LinkId, reason: CloseReason) {
        let Some(closed) = self.links.remove(&link) else { return };
        let neighbour = closed.neighbour_name();
        if matches!(reason, CloseReason::Duplicate) {
            tracing::debug!(link = link.0, neighbour, %reason, "closing a link");
        } else if matches!(reason, CloseReason::NewIncarnation) {
            tracing::info!(link = link.0, neighbour, %reason, "closing a link");
        } else if self.context.refusals.record(closed.neighbour.peer_id.to_string(), reason.to_string()) {
            tracing::warn!(link = link.0, neighbour, %reason, "closing a link");
        }
        closed.close(Goodbye::Closed(reason));
        self.closing.insert(link, closed);
    }

    /// Disconnects a peer, whether it is a client or a broker. If it reconnects, it goes through admission again.
    pub(super) fn evict(&mut self, peer_id: &str) {
        self.fan_out.flush();
        for entry in self.clients.values().filter(|entry| entry.peer_id == peer_id) {
            entry.dismiss(EVICTION_REASON);
        }
        let broker = BrokerId::of_peer(peer_id);
        self.drop_link(broker, EVICTION_REASON);
        self.handle(Input::Outsider(broker));
    }

    /// Closes a link and sends the reason to the neighbour. The core reroutes the queued events.
    pub(super) fn drop_link(&mut self, neighbour: BrokerId, reason: &str) {
        if let Some(link) = self.links.values().find(|link| link.neighbour.broker == neighbour) {
            self.drop_link_by_id(link.id, reason);
        }
    }

    pub(super) fn drop_link_by_id(&mut self, link: LinkId, reason: &str) {
        let Some(dropped) = self.links.remove(&link) else { return };
        tracing::info!(link = dropped.id.0, neighbour = dropped.neighbour_name(), "dropping a link: {reason}");
        dropped.close(Goodbye::Other(ShortText::clip(reason)));
        let unsent = dropped.events.take_unsent();
        self.handle(Input::LinkDown { link: dropped.id, unsent });
        self.closing.insert(dropped.id, dropped);
    }
}
