//! Attaching leaf brokers, and letting them go.
//!
//! A leaf is taken in if this broker has a path to the core that does not lead through the leaf. A later attachment of
//! the leaf, here or elsewhere, ends an earlier one.

use super::Leaf;
use crate::broker::Broker;
use crate::interest::sync::receiver::{FilterSet, Received};
use crate::routing::{LinkCounts, ScopeView, not_begun};
use crate::{
    Attach, BrokerId, CloseReason, Detach, LeafMessage, LinkId, MAX_PATH, Neighbour, Output, Payload, is_reliable,
};

/// Messages to another core broker that may wait before no more leaves are taken leave of there.
const MAX_DETACHES: usize = 64;

impl Broker {
    /// A leaf has dialled; it is taken in when it asks for it.
    pub(crate) fn on_leaf_up(&mut self, link: LinkId, neighbour: Neighbour) {
        let limit = self.config.leaves;
        let reason = if neighbour.broker == self.identity.id {
            CloseReason::Oneself
        } else if BrokerId::of_peer(&neighbour.peer_id) != neighbour.broker {
            CloseReason::Violation("the broker id is not the hash of the peer id".into())
        } else if !self.accepts_authenticated(neighbour.incarnation) {
            CloseReason::Violation(not_begun(neighbour.incarnation))
        } else if self.leaves.by_link.len() >= limit {
            CloseReason::Full { limit: limit as u64 }
        } else {
            let leaf = Leaf {
                id: neighbour.broker,
                peer_id: neighbour.peer_id,
                incarnation: neighbour.incarnation,
                asks: is_reliable(neighbour.start_nonce),
                epoch: None,
                only_here: false,
                table: 0,
                interest: Received::default(),
                filters: FilterSet::default(),
                scope_version: 0,
                scope: ScopeView::Nobody,
                scope_number: 0,
                quenched: None,
                counts: LinkCounts::default(),
            };
            self.leaves.by_link.insert(link, leaf);
            return;
        };
        self.out.push(Output::CloseLink { link, reason });
    }

    pub(crate) fn on_message_from_leaf(&mut self, link: LinkId, message: LeafMessage) {
        let Some(leaf) = self.leaves.by_link.get_mut(&link) else { return };
        leaf.counts.control_received += 1;
        if leaf.epoch.is_some() == matches!(message, LeafMessage::Attach(_)) {
            let what = "the leaf sent a message before it attached, or attached twice";
            return self.close(link, CloseReason::Violation(what.into()));
        }
        match message {
            LeafMessage::Attach(attach) => self.on_attach(link, attach),
            LeafMessage::Interest(interest) => self.on_leaf_interest(link, interest),
            LeafMessage::Held { step, brokers: _, missing: _ } => self.on_leaf_holds(link, step),
            LeafMessage::Scope { version, scope } => self.on_leaf_scope(link, version, &scope),
            LeafMessage::Renew { number } => self.on_renew(link, number),
            LeafMessage::Detach(detach) if detach.path.len() <= MAX_PATH => self.on_detach(detach, true),
            LeafMessage::Detach(_) | LeafMessage::Path(_) | LeafMessage::Lease { .. } | LeafMessage::Revoke => {
                let what = "the leaf sent a message that only a parent may send, or a path that is too long";
                self.close(link, CloseReason::Violation(what.into()));
            }
        }
    }

    fn on_attach(&mut self, link: LinkId, attach: Attach) {
        let path = self.live_path();
        let Some(leaf) = self.leaves.by_link.get_mut(&link) else { return };
        let (id, incarnation, epoch) = (leaf.id, leaf.incarnation, attach.epoch);
        let refusal = if attach.previous.len() > MAX_PATH {
            Some(CloseReason::Violation(format!("the leaf's path is longer than {MAX_PATH} brokers")))
        } else if path.is_empty() {
            Some(CloseReason::NoPath)
        } else if path.contains(&id) {
            Some(CloseReason::Cycle)
        } else if path.len() >= MAX_PATH {
            Some(CloseReason::Full { limit: MAX_PATH as u64 })
        } else {
            None
        };
        if let Some(reason) = refusal {
            return self.close(link, reason);
        }
        if let Some(held) = self.leaves.to(id) {
            if !self.is_earlier(held, incarnation, epoch) {
                return self.close(link, CloseReason::Moved);
            }
            self.let_go(held);
        }
        if let Some(leaf) = self.leaves.by_link.get_mut(&link) {
            (leaf.epoch, leaf.table) = (Some(epoch), attach.table as usize);
            leaf.only_here = attach.previous.is_empty();
        }
        self.leaves.attached.insert(id, link);
        self.send_to_leaf(link, LeafMessage::Path(path));
        if attach.previous.first().is_some_and(|&old| old != self.identity.id) {
            self.on_detach(Detach { leaf: id, incarnation, epoch, path: attach.previous }, true);
        }
    }

    /// The own path to the core, oneself first; empty if there is none.
    fn live_path(&self) -> Vec<BrokerId> {
        match &self.uplink {
            None => vec![self.identity.id],
            Some(uplink) if uplink.path().is_empty() => Vec::new(),
            Some(uplink) => [&[self.identity.id], uplink.path()].concat(),
        }
    }

    /// The own path has changed: all leaves are told.
    pub(crate) fn tell_path(&mut self) {
        let path = self.live_path();
        for link in self.leaves.attached() {
            self.send_to_leaf(link, LeafMessage::Path(path.clone()));
        }
    }

    /// Whether what is attached by a link is an earlier attachment than the one given.
    fn is_earlier(&self, link: LinkId, incarnation: u64, epoch: u64) -> bool {
        let attachment = |leaf: &Leaf| Some((leaf.incarnation, leaf.epoch?));
        self.leaves.by_link.get(&link).and_then(attachment).is_some_and(|held| held < (incarnation, epoch))
    }

    /// A leaf is attached elsewhere; what it had sent before still counts.
    fn let_go(&mut self, link: LinkId) {
        self.close(link, CloseReason::Moved);
        self.leaves.note_moved(link);
    }

    /// A leaf has moved. Goes up until it meets the old path, or over the core to where that ends, and down along it.
    pub(crate) fn on_detach(&mut self, detach: Detach, from_below: bool) {
        if !self.can_have_begun(detach.incarnation) {
            return;
        }
        if let Some(link) = self.leaves.to(detach.leaf)
            && self.is_earlier(link, detach.incarnation, detach.epoch)
        {
            self.let_go(link);
        }
        match detach.path.iter().position(|&broker| broker == self.identity.id) {
            Some(0) => {}
            Some(place) => {
                if let Some(link) = self.leaves.to(detach.path[place - 1]) {
                    self.send_to_leaf(link, LeafMessage::Detach(detach));
                }
            }
            None if !from_below => {}
            None if self.uplink.is_some() => self.send_up(LeafMessage::Detach(detach)),
            None => {
                // Without a path to the old core broker the epoch settles it when they meet.
                let core = detach.path.last().copied().filter(|&core| self.mesh.topology().route(core).is_some());
                let room = |core: &BrokerId| self.mesh.unacknowledged(*core) < MAX_DETACHES;
                if let Some(core) = core.filter(room) {
                    self.tell(core, Payload::Detach(detach));
                }
            }
        }
    }
}
