//! Attaching to a parent, and losing it.
//!
//! A leaf has one uplink at a time. It asks to be taken in, and gets the parent's path to the core. If the parent has
//! lost its path, the leaf waits a little for another one; a path that leads through the leaf itself it does not
//! accept.

use super::Parent;
use crate::broker::Broker;
use crate::interest::sync::sender::Told;
use crate::routing::LinkCounts;
use crate::timers::Timer;
use crate::{Attach, BrokerId, CloseReason, LeafMessage, LinkId, MAX_PATH, Neighbour, Output, is_reliable};

impl Broker {
    /// A dial to an uplink has succeeded: asks to be taken in, if no other one is in use.
    pub(crate) fn on_parent_up(&mut self, link: LinkId, neighbour: Neighbour) {
        let reason = match &self.uplink {
            None => Some(CloseReason::Violation("a core broker has no uplink".into())),
            Some(_) if neighbour.broker == self.identity.id => Some(CloseReason::Oneself),
            Some(_) if BrokerId::of_peer(&neighbour.peer_id) != neighbour.broker => {
                Some(CloseReason::Violation("the broker id is not the hash of the peer id".into()))
            }
            Some(uplink) if uplink.parent.is_some() => Some(CloseReason::Duplicate),
            Some(_) => None,
        };
        if let Some(reason) = reason {
            self.out.push(Output::CloseLink { link, reason });
            return;
        }
        let table = self.config.leaf_table;
        let Some(uplink) = &mut self.uplink else { return };
        uplink.epoch += 1;
        let attach = Attach { epoch: uplink.epoch, previous: uplink.previous.clone(), table };
        let (id, peer_id, asks) = (neighbour.broker, neighbour.peer_id, is_reliable(neighbour.start_nonce));
        let (path, counts) = (Vec::new(), LinkCounts::default());
        uplink.parent = Some(Parent { link, id, peer_id, attached: false, asks, path, counts });
        self.send_up(LeafMessage::Attach(attach));
    }

    pub(crate) fn on_message_from_parent(&mut self, link: LinkId, message: LeafMessage) {
        let Some(parent) = self.uplink.as_mut().and_then(|uplink| uplink.parent.as_mut()) else { return };
        parent.counts.control_received += 1;
        match message {
            LeafMessage::Path(path) => self.on_path(link, path),
            _ if !parent.attached => {
                let what = "the parent sent a message before it accepted the leaf";
                self.close(link, CloseReason::Violation(what.into()));
            }
            LeafMessage::Interest(interest) => self.on_interest_from_parent(link, interest),
            LeafMessage::Held { step, brokers, missing } => self.on_held(step, brokers, missing),
            LeafMessage::Lease { number, lasts_us } => self.on_lease(number, lasts_us),
            LeafMessage::Revoke => self.end_lease(),
            LeafMessage::Detach(detach) if detach.path.len() <= MAX_PATH => self.on_detach(detach, false),
            LeafMessage::Detach(_) | LeafMessage::Attach(_) | LeafMessage::Scope { .. } | LeafMessage::Renew { .. } => {
                let what = "the parent sent a message that only a leaf may send, or a path that is too long";
                self.close(link, CloseReason::Violation(what.into()));
            }
        }
    }

    fn on_path(&mut self, link: LinkId, path: Vec<BrokerId>) {
        let own = self.identity.id;
        let Some(uplink) = &mut self.uplink else { return };
        let Some(parent) = &mut uplink.parent else { return };
        let refusal = if path.len() > MAX_PATH || path.first().is_some_and(|&first| first != parent.id) {
            Some(CloseReason::Violation("the parent's path is too long, or does not start with the parent".into()))
        } else if path.contains(&own) {
            Some(CloseReason::Cycle)
        } else if path.is_empty() && !parent.attached {
            Some(CloseReason::NoPath)
        } else {
            None
        };
        if let Some(reason) = refusal {
            return self.close(link, reason);
        }
        let lost = path.is_empty();
        if !lost {
            uplink.previous = path.clone();
            uplink.cut_off = false;
        }
        parent.path = path;
        if !std::mem::replace(&mut parent.attached, true) {
            self.on_attached();
        }
        let deadline = lost.then_some(self.now + self.config.path_wait);
        self.timers.set(Timer::Path, deadline);
        self.tell_path();
        if !lost {
            self.begin_streams_up();
        }
    }

    /// A parent has taken this leaf in: it is told everything.
    fn on_attached(&mut self) {
        self.announce_up();
        if !self.interests.scope().is_nobody() {
            self.tell_scope_up();
        }
        self.end_start();
        self.view_changed();
        self.scopes_changed();
        self.time_publications();
    }

    /// There has been no way up for long enough: another parent than the present one may have a path, and whoever waits
    /// for an answer is told that there is none.
    pub(crate) fn on_path_overdue(&mut self) {
        let Some(uplink) = &mut self.uplink else { return };
        uplink.cut_off = true;
        if let Some(link) = uplink.attached().map(|parent| parent.link) {
            self.close(link, CloseReason::NoPath);
        }
        self.check_waits();
    }

    /// The uplink is gone. What others want stays until the next parent says it anew, but is not relied on.
    pub(crate) fn forget_parent(&mut self) {
        let Some(uplink) = &mut self.uplink else { return };
        let had_path = !uplink.path().is_empty();
        let parent = uplink.parent.take();
        uplink.told = Told::default();
        uplink.told.tell_whole(0);
        uplink.missing.clear();
        uplink.lease.questions.clear();
        self.interests.lose_parent();
        parent.into_iter().for_each(|parent| self.on_gone(parent.id));
        self.timers.set(Timer::Renew, None);
        self.end_lease();
        self.view_changed();
        self.scopes_changed();
        if had_path {
            self.timers.set(Timer::Path, Some(self.now + self.config.path_wait));
            self.tell_path();
        }
    }
}
