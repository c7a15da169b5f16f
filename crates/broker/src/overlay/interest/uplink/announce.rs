//! Announces the interest and the scope of a leaf, including those of its own leaves, to its parent.

use crate::context::{Context, Timer};
use crate::overlay::interest::Interests;
use crate::overlay::routing::Router;
use crate::{BrokerId, Interest, LeafMessage, LinkId, Scope};
use std::time::Duration;

/// The longest time that changes are queued while the step window is full. The parent may be waiting for a distant
/// broker, which must not keep lower leaves from their events.
const MAX_BATCHING_DELAY: Duration = Duration::from_millis(250);

impl Interests {
    /// Sends steps to the parent until none is left or the window is full.
    pub(crate) fn announce_up(&mut self, cx: &mut Context) {
        let Some(uplink) = &mut self.uplink else { return };
        if uplink.attached().is_none() {
            return;
        }
        let number = uplink.sender.next_number();
        let urgent_at = uplink.announced_at + MAX_BATCHING_DELAY;
        let is_urgent = urgent_at <= cx.now;
        let Some(step) = uplink.sender.next_step(number, is_urgent, || self.announcements.all(&self.local)) else {
            let gathers = !uplink.sender.all_sent() && !is_urgent;
            return cx.timers.set(Timer::AnnounceUp, gathers.then_some(urgent_at));
        };
        uplink.sender.sent(number, step.since);
        uplink.announced_at = cx.now;
        let scope_version = uplink.sender.scope_version;
        for part in step.parts {
            self.send_up(LeafMessage::Interest(Interest::new(scope_version, part)), cx);
        }
        self.announce_up(cx);
    }

    /// Handles the acknowledgement of a step, which has reached the parent and all relevant brokers beyond it.
    pub(crate) fn on_parent_ack(
        &mut self,
        step: u64,
        brokers: u32,
        missing: Vec<BrokerId>,
        router: &Router,
        cx: &mut Context,
    ) {
        let Some(uplink) = &mut self.uplink else { return };
        uplink.sender.acknowledge(step);
        uplink.brokers = brokers.saturating_add(1);
        uplink.missing = missing;
        let parent = uplink.parent.as_ref().map(|parent| parent.id);
        self.announce_up(cx);
        if let Some(parent) = parent {
            self.on_interest_acked(parent, router, cx);
        }
    }

    /// Whether the current parent has acknowledged this version of the interest.
    pub(crate) fn parent_has_acked(&self, version: u64) -> bool {
        self.uplink.as_ref().is_some_and(|uplink| uplink.attached().is_some() && uplink.sender.has_acked(version))
    }

    /// Starts a full sync if the last acknowledgement was partial, so that the missing brokers get another chance.
    pub(crate) fn resync_if_partial(&mut self, cx: &mut Context) {
        if let Some(uplink) = &mut self.uplink
            && !std::mem::take(&mut uplink.missing).is_empty()
        {
            uplink.sender.request_full_sync(0);
            self.announce_up(cx);
        }
    }

    /// Acknowledges a step of the parent's interest, if it came over the current uplink.
    pub(crate) fn send_ack_up(&mut self, link: LinkId, step: u64, cx: &mut Context) {
        if self.is_uplink(link) {
            self.send_up(LeafMessage::Held { step, brokers: 0, missing: Vec::new() }, cx);
        }
    }

    /// Announces the scope to the parent. The remote interest in it is unknown until the parent grants a lease.
    pub(crate) fn announce_scope_up(&mut self, cx: &mut Context) {
        let Some(uplink) = &mut self.uplink else { return };
        if uplink.attached().is_none() {
            return;
        }
        let version = self.scope().version();
        let scope = self.scope().announced().clone();
        let publishes = scope != Scope::Nobody;
        self.end_lease(cx);
        if publishes {
            self.offer_match_all(cx);
        }
        self.send_up(LeafMessage::Scope { version, scope }, cx);
        if publishes {
            self.request_lease(cx);
        }
    }
}
