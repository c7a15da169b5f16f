//! The parent's side of attaching and detaching leaves.
//!
//! A leaf may attach if this broker has a path to the core that does not lead through that leaf. A later attachment of
//! the leaf, here or elsewhere, ends the earlier one.

use super::{Leaf, LeafFilters, Leaves};
use crate::context::Context;
use crate::overlay::interest::Interests;
use crate::overlay::interest::sync::receiver::InterestReceiver;
use crate::overlay::routing::{LinkCounts, Router, ScopeView, accepts_authenticated, implausible_incarnation};
use crate::{Attach, BrokerId, CloseReason, Detach, LeafMessage, LinkId, MAX_PATH, Neighbour, Payload};

/// No `Detach` is sent to a core broker that has this many unacknowledged messages.
const MAX_DETACHES: usize = 64;

impl Leaves {
    /// Registers a connection from a leaf, which then has to send `Attach`.
    pub(crate) fn on_leaf_up(&mut self, link: LinkId, neighbour: Neighbour, cx: &mut Context) {
        let limit = cx.config.leaves;
        let reason = if neighbour.broker == cx.identity.id {
            CloseReason::Oneself
        } else if BrokerId::of_peer(&neighbour.peer_id) != neighbour.broker {
            CloseReason::Violation("the broker id is not the hash of the peer id".into())
        } else if !accepts_authenticated(neighbour.incarnation) {
            CloseReason::Violation(implausible_incarnation(neighbour.incarnation))
        } else if self.by_link.len() >= limit {
            CloseReason::Full { limit: limit as u64 }
        } else {
            let leaf = Leaf {
                id: neighbour.broker,
                peer_id: neighbour.peer_id,
                incarnation: neighbour.incarnation,
                is_confirmed: false,
                readable: Vec::new(),
                stated_bounds: Default::default(),
                epoch: None,
                has_never_moved: false,
                table: 0,
                budget: None,
                parent: cx.identity.peer_id.clone(),
                bound: None,
                interest: InterestReceiver::default(),
                filters: LeafFilters::default(),
                scope_version: 0,
                scope: ScopeView::Nobody,
                scope_number: 0,
                quenched: None,
                counts: LinkCounts::default(),
            };
            self.by_link.insert(link, leaf);
            return;
        };
        cx.close_link(link, reason);
    }

    /// Counts a message from a leaf, and checks that the leaf attaches first and only once.
    pub(crate) fn check_leaf_message(&mut self, link: LinkId, message: &LeafMessage) -> Result<(), CloseReason> {
        let Some(leaf) = self.by_link.get_mut(&link) else { return Ok(()) };
        leaf.counts.control_received += 1;
        if leaf.epoch.is_some() == matches!(message, LeafMessage::Attach(_)) {
            return Err(CloseReason::Violation("the leaf sent a message before it attached, or attached twice".into()));
        }
        Ok(())
    }

    /// The id and the incarnation of the leaf on a link.
    pub(crate) fn incarnation_on(&self, link: LinkId) -> Option<(BrokerId, u64)> {
        self.by_link.get(&link).map(|leaf| (leaf.id, leaf.incarnation))
    }

    /// Records a statement that came over a link, if it is that of the leaf at its end.
    pub(crate) fn note_statement(&mut self, link: LinkId, of: BrokerId) {
        if let Some(leaf) = self.by_link.get_mut(&link).filter(|leaf| leaf.id == of) {
            leaf.is_confirmed = true;
        }
    }

    /// Whether the statement of the leaf on a link has arrived.
    pub(crate) fn is_confirmed(&self, link: LinkId) -> bool {
        self.by_link.get(&link).is_some_and(|leaf| leaf.is_confirmed)
    }

    /// Whether the attachment on a link is older than the given one.
    fn is_earlier(&self, link: LinkId, incarnation: u64, epoch: u64) -> bool {
        let attachment = |leaf: &Leaf| Some((leaf.incarnation, leaf.epoch?));
        self.by_link.get(&link).and_then(attachment).is_some_and(|held| held < (incarnation, epoch))
    }

    /// The link of an attachment that a leaf's move has superseded.
    pub(crate) fn superseded_link(&self, detach: &Detach) -> Option<LinkId> {
        self.link_to(detach.leaf).filter(|link| self.is_earlier(*link, detach.incarnation, detach.epoch))
    }
}

impl Interests {
    /// Checks whether a leaf may attach. Returns the link of its earlier attachment, which the caller must close first.
    pub(crate) fn check_attach(
        &self,
        link: LinkId,
        attach: &Attach,
        cx: &Context,
    ) -> Result<Option<LinkId>, CloseReason> {
        let path = self.live_path(cx);
        let Some(leaf) = self.leaves.by_link.get(&link) else { return Ok(None) };
        match self.leaves.link_to(leaf.id) {
            _ if attach.previous.len() > MAX_PATH => {
                Err(CloseReason::Violation(format!("the leaf's path is longer than {MAX_PATH} brokers")))
            }
            _ if path.is_empty() => Err(CloseReason::NoPath),
            _ if path.contains(&leaf.id) => Err(CloseReason::Cycle),
            _ if path.len() >= MAX_PATH => Err(CloseReason::Full { limit: MAX_PATH as u64 }),
            Some(held) if !self.leaves.is_earlier(held, leaf.incarnation, attach.epoch) => Err(CloseReason::Moved),
            earlier => Ok(earlier),
        }
    }

    /// Attaches a leaf. Returns the notice for its previous parent, if that was another broker.
    pub(crate) fn attach_leaf(&mut self, link: LinkId, attach: Attach, cx: &mut Context) -> Option<Detach> {
        let leaf = self.leaves.by_link.get_mut(&link)?;
        leaf.epoch = Some(attach.epoch);
        leaf.table = attach.table as usize;
        leaf.has_never_moved = attach.previous.is_empty();
        let detach =
            Detach { leaf: leaf.id, incarnation: leaf.incarnation, epoch: attach.epoch, path: attach.previous };
        self.leaves.attached.insert(detach.leaf, link);
        self.leaves.send_to_leaf(link, LeafMessage::Path(self.live_path(cx)), cx);
        detach.path.first().is_some_and(|&old| old != cx.identity.id).then_some(detach)
    }

    /// This broker's path to the core, starting with itself. It is empty if there is none.
    fn live_path(&self, cx: &Context) -> Vec<BrokerId> {
        match &self.uplink {
            None => vec![cx.identity.id],
            Some(uplink) if uplink.path().is_empty() => Vec::new(),
            Some(uplink) => [&[cx.identity.id], uplink.path()].concat(),
        }
    }

    /// Sends this broker's path to all its leaves.
    pub(crate) fn announce_path(&mut self, cx: &mut Context) {
        let path = self.live_path(cx);
        for link in self.leaves.attached() {
            self.leaves.send_to_leaf(link, LeafMessage::Path(path.clone()), cx);
        }
    }

    /// Forwards the notice of a leaf's move: up until it meets the old path, or across the core to the end of that
    /// path, and then down along it.
    pub(crate) fn forward_detach(&mut self, detach: Detach, from_below: bool, router: &mut Router, cx: &mut Context) {
        match detach.path.iter().position(|&broker| broker == cx.identity.id) {
            Some(0) => {}
            Some(place) => {
                if let Some(link) = self.leaves.link_to(detach.path[place - 1]) {
                    self.leaves.send_to_leaf(link, LeafMessage::Detach(detach), cx);
                }
            }
            None if !from_below => {}
            None if self.uplink.is_some() => self.send_up(LeafMessage::Detach(detach), cx),
            None => {
                // If the old core broker is unreachable, the epoch resolves the conflict later.
                let core = detach.path.last().copied().filter(|&core| router.topology().route(core).is_some());
                let room = |core: &BrokerId| router.unacknowledged(*core) < MAX_DETACHES;
                if let Some(core) = core.filter(room) {
                    router.send_reliably(core, Payload::Detach(detach), cx);
                }
            }
        }
    }
}
