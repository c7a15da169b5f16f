//! The consequences of messages between a leaf broker and its parent.

use crate::broker::Broker;
use crate::mqtt::sessions::PeerKind;
use crate::overlay::interest::{LeafUpdate, Network, Requester};
use crate::streams::check_key;
use crate::{CloseReason, Detach, LeafMessage, LinkId, MAX_PATH};
use enroute_filter::Filter;
use std::sync::Arc;

impl Broker {
    pub(super) fn on_message_from_leaf(&mut self, link: LinkId, message: LeafMessage) -> Result<(), CloseReason> {
        let Network { cx, interest, router } = &mut self.net;
        interest.leaves.check_leaf_message(link, &message)?;
        match message {
            LeafMessage::Attach(attach) => {
                check_key(link, &mut self.net);
                if let Some(earlier) = self.net.interest.check_attach(link, &attach, &self.net.cx)? {
                    self.close_moved(earlier);
                }
                if let Some(detach) = self.net.interest.attach_leaf(link, attach, &mut self.net.cx) {
                    self.on_detach(detach, true);
                }
                self.streams.on_leaf_attached(link, &mut self.net);
            }
            LeafMessage::Interest(part) => {
                let Some(update) = interest.on_leaf_interest(link, part, router, cx) else { return Ok(()) };
                self.apply_leaf_update(&update);
                if let Some(step) = update.outcome? {
                    let requester = Requester::Leaf { link, step };
                    let filter = Arc::new(Filter::always());
                    self.net.interest.await_propagation(requester, filter, &self.net.router, &mut self.net.cx);
                }
            }
            LeafMessage::Held { step: 0, missing, .. } if !missing.is_empty() => {
                if let Some((leaf, _)) = interest.leaves.incarnation_on(link) {
                    interest.note_cancelled_lease(leaf, cx);
                }
            }
            LeafMessage::Held { step, .. } => interest.on_leaf_ack(link, step, router, cx),
            LeafMessage::Scope { version, scope } => interest.on_leaf_scope(link, version, &scope, router, cx)?,
            LeafMessage::Renew { number } => interest.on_renew(link, number, router, cx),
            LeafMessage::Detach(detach) if detach.path.len() <= MAX_PATH => self.on_detach(detach, true),
            LeafMessage::Detach(_) | LeafMessage::Path(_) | LeafMessage::Lease { .. } | LeafMessage::Revoke => {
                let what = "the leaf sent a message that only a parent may send, or a path that is too long";
                return Err(CloseReason::Violation(what.into()));
            }
        }
        Ok(())
    }

    pub(super) fn on_leaf_rights(&mut self, link: LinkId, readable: Vec<Filter>) {
        let Broker { net, local, retained, .. } = self;
        net.interest.leaves.note_rights(link, &readable);
        retained.on_leaf_rights(link, &readable, net);
        local.groups.on_leaf_rights(link, readable, &mut local.requests, net)
    }

    pub(super) fn on_leaf_trust(&mut self, link: LinkId, is_restricted: bool) {
        let leaf = self.net.interest.leaves.leaf_on(link).unwrap_or(self.net.cx.identity.id);
        self.sessions.set_restricted(leaf, PeerKind::Leaf(link), is_restricted)
    }

    pub(super) fn apply_leaf_update(&mut self, LeafUpdate { link, changes, .. }: &LeafUpdate) {
        let Broker { net, local, .. } = self;
        local.groups.update_leaf_members(*link, &changes.added, true, &mut local.requests, net);
        local.groups.update_leaf_members(*link, &changes.removed, false, &mut local.requests, net);
    }

    pub(super) fn on_message_from_parent(&mut self, link: LinkId, message: LeafMessage) -> Result<(), CloseReason> {
        let Network { cx, interest, router } = &mut self.net;
        interest.check_parent_message(&message)?;
        match message {
            LeafMessage::Path(path) => {
                let change = interest.on_path(path, cx)?;
                cx.note_path(change.has_path);
                self.sessions.on_network_changed();
                if change.has_attached {
                    self.end_start();
                    self.schedule_publish_deadline();
                }
                if change.has_path {
                    self.streams.on_new_path(&self.local, &mut self.net);
                    self.retained.on_new_path(&self.streams, &mut self.net);
                    // Requests may have waited for the path.
                    self.net.interest.view_changed();
                } else {
                    self.streams.on_path_lost(&mut self.net);
                }
            }
            LeafMessage::Interest(part) => interest.on_interest_from_parent(link, part, router, cx)?,
            LeafMessage::Held { step, brokers, missing } => {
                interest.on_parent_ack(step, brokers, missing, router, cx);
                self.streams.release_feed_requests(&mut self.net);
            }
            LeafMessage::Lease { number, lasts_us } => {
                if interest.on_lease(number, lasts_us, router, cx) {
                    self.streams.send_streams_upstream(&mut self.net);
                }
            }
            LeafMessage::Revoke => interest.on_revoke(cx),
            LeafMessage::Detach(detach) if detach.path.len() <= MAX_PATH => self.on_detach(detach, false),
            LeafMessage::Detach(_) | LeafMessage::Attach(_) | LeafMessage::Scope { .. } | LeafMessage::Renew { .. } => {
                let what = "the parent sent a message that only a leaf may send, or a path that is too long";
                return Err(CloseReason::Violation(what.into()));
            }
        }
        Ok(())
    }

    /// A leaf has attached to another parent.
    pub(super) fn on_detach(&mut self, detach: Detach, from_below: bool) {
        if !self.net.router.is_plausible(detach.incarnation, &self.net.cx) {
            return;
        }
        if let Some(link) = self.net.interest.leaves.superseded_link(&detach) {
            self.close_moved(link);
        }
        self.net.interest.forward_detach(detach, from_below, &mut self.net.router, &mut self.net.cx);
    }

    fn close_moved(&mut self, link: LinkId) {
        self.close(link, CloseReason::Moved);
        self.net.interest.leaves.note_moved(link);
    }

    pub(crate) fn on_leaf_gone(&mut self, link: LinkId) {
        let Some(leaf) = self.net.interest.remove_leaf(link, &mut self.net.cx) else { return };
        self.retained.on_leaf_gone(leaf.id, link);
        self.local.groups.on_leaf_gone(link);
        self.sessions.set_restricted(leaf.id, PeerKind::Leaf(link), false);
        self.streams.end_leaf_streams(link, &mut self.net);
        self.streams.on_leaf_detached(leaf.id, &mut self.net);
        self.streams.resync_streams(leaf.id, &mut self.net);
        self.collect_garbage();
        self.net.interest.release_scope(&leaf, &mut self.net.router, &mut self.net.cx);
    }

    pub(super) fn on_parent_gone(&mut self) {
        self.sessions.on_network_changed();
        self.retained.on_parent_gone();
        if self.net.interest.uplink.as_ref().is_some_and(|it| it.parent().is_some() && it.path().len() != 1) {
            self.net.cx.note_departure_from_site();
        }
        self.net.cx.note_path(false);
        if let Some(parent) = self.net.interest.remove_parent(&mut self.net.cx) {
            self.streams.resync_streams(parent, &mut self.net);
            self.streams.on_path_lost(&mut self.net);
        }
    }
}
