//! The leaf's side of attaching to a parent and losing it.
//!
//! A leaf has one uplink at a time. It sends `Attach` and receives the parent's path to the core. If the parent loses
//! its path, the leaf waits briefly for a new one. It rejects a path that leads through itself.

use super::Parent;
use crate::context::{Context, Timer};
use crate::overlay::interest::Interests;
use crate::overlay::interest::sync::sender::InterestSender;
use crate::overlay::routing::LinkCounts;
use crate::{Attach, BrokerId, CloseReason, LeafMessage, LinkId, MAX_PATH, Neighbour};

/// The result of a path message from the parent.
#[derive(Debug, Default)]
pub(crate) struct PathChange {
    /// Whether the parent has just accepted this leaf.
    pub(crate) has_attached: bool,
    /// Whether there is a path to the core.
    pub(crate) has_path: bool,
}

impl Interests {
    /// Sends `Attach` on a new uplink, unless another one is in use.
    pub(crate) fn on_parent_up(&mut self, link: LinkId, neighbour: Neighbour, cx: &mut Context) {
        let own = cx.identity.id;
        let mut refuse = |reason| cx.close_link(link, reason);
        let uplink = match &mut self.uplink {
            None => return refuse(CloseReason::Violation("a core broker has no uplink".into())),
            Some(_) if neighbour.broker == own => return refuse(CloseReason::Oneself),
            Some(_) if BrokerId::of_peer(&neighbour.peer_id) != neighbour.broker => {
                return refuse(CloseReason::Violation("the broker id is not the hash of the peer id".into()));
            }
            Some(uplink) if uplink.parent.is_some() => return refuse(CloseReason::Duplicate),
            Some(uplink) => uplink,
        };
        let table = cx.config.leaf_table;
        uplink.epoch += 1;
        let attach = Attach { epoch: uplink.epoch, previous: uplink.previous.clone(), table };
        uplink.parent = Some(Parent {
            link,
            id: neighbour.broker,
            peer_id: neighbour.peer_id,
            attached: false,
            path: Vec::new(),
            counts: LinkCounts::default(),
        });
        self.send_up(LeafMessage::Attach(attach), cx);
    }

    /// Counts a message from the parent, and checks that its first one accepts this leaf.
    pub(crate) fn check_parent_message(&mut self, message: &LeafMessage) -> Result<(), CloseReason> {
        let Some(parent) = self.uplink.as_mut().and_then(|uplink| uplink.parent.as_mut()) else { return Ok(()) };
        parent.counts.control_received += 1;
        if !parent.attached && !matches!(message, LeafMessage::Path(_)) {
            return Err(CloseReason::Violation("the parent sent a message before it accepted the leaf".into()));
        }
        Ok(())
    }

    pub(crate) fn on_path(&mut self, path: Vec<BrokerId>, cx: &mut Context) -> Result<PathChange, CloseReason> {
        let own = cx.identity.id;
        let Some(uplink) = &mut self.uplink else { return Ok(PathChange::default()) };
        let Some(parent) = &mut uplink.parent else { return Ok(PathChange::default()) };
        if path.len() > MAX_PATH || path.first().is_some_and(|&first| first != parent.id) {
            let what = "the parent's path is too long, or does not start with the parent";
            return Err(CloseReason::Violation(what.into()));
        } else if path.contains(&own) {
            return Err(CloseReason::Cycle);
        } else if path.is_empty() && !parent.attached {
            return Err(CloseReason::NoPath);
        }
        let lost = path.is_empty();
        if !lost {
            uplink.previous = path.clone();
            uplink.is_offline = false;
        }
        parent.path = path;
        let has_attached = !std::mem::replace(&mut parent.attached, true);
        if has_attached {
            self.on_attached(cx);
        }
        let deadline = lost.then_some(cx.now + cx.config.path_wait);
        cx.timers.set(Timer::PathDeadline, deadline);
        self.announce_path(cx);
        Ok(PathChange { has_attached, has_path: !lost })
    }

    /// Announces the interest and the scope to a new parent.
    fn on_attached(&mut self, cx: &mut Context) {
        self.announce_up(cx);
        if !self.scope().is_nobody() {
            self.announce_scope_up(cx);
        }

        self.view_changed();
        self.scopes_changed();
    }

    /// Stops waiting for a path to the core. Returns the link to the parent, which the caller closes because another
    /// parent may have a path.
    pub(crate) fn give_up_path(&mut self) -> Option<LinkId> {
        let uplink = self.uplink.as_mut()?;
        uplink.is_offline = true;
        uplink.attached().map(|parent| parent.link)
    }

    /// Handles the loss of the uplink, and returns the former parent. The remote interest stays until the next parent
    /// replaces it, but is not relied on.
    pub(crate) fn remove_parent(&mut self, cx: &mut Context) -> Option<BrokerId> {
        let uplink = self.uplink.as_mut()?;
        let had_path = !uplink.path().is_empty();
        let parent = uplink.parent.take()?.id;
        uplink.sender = InterestSender::default();
        uplink.sender.request_full_sync(0);
        uplink.missing.clear();
        uplink.lease.forget_parent();
        self.remote.lose_parent();
        self.pause_deadlines(parent, cx);
        cx.timers.set(Timer::RenewLease, None);
        self.end_lease(cx);
        self.view_changed();
        self.scopes_changed();
        if had_path {
            cx.timers.set(Timer::PathDeadline, Some(cx.now + cx.config.path_wait));
            self.announce_path(cx);
        }
        Some(parent)
    }
}
