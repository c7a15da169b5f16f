//! What a leaf tells its parent: the interest and the scope of all that hangs here and below.

use crate::context::Context;
use crate::context::Timer;
use crate::interest::Interests;
use crate::routing::Router;
use crate::{BrokerId, Interest, LeafMessage, LinkId, Scope};
use std::time::Duration;

/// How long changes gather when much is under way that the parent has not acknowledged. It may be waiting for a broker
/// far away, and meanwhile leaves below must not go without what they want.
const MAX_BATCHING_DELAY: Duration = Duration::from_millis(250);

impl Interests {
    /// Tells the parent the next steps of the own interest, if there are any, until much is under way.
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

    /// The parent, and all beyond that it concerns, hold a step of the own interest.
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
        parent.into_iter().for_each(|parent| self.on_interest_acked(parent, router, cx));
    }

    /// Some broker beyond had not acknowledged the interest in time: asks once more, with the whole of it.
    pub(crate) fn resync_if_partial(&mut self, cx: &mut Context) {
        if let Some(uplink) = &mut self.uplink
            && !std::mem::take(&mut uplink.missing).is_empty()
        {
            uplink.sender.request_full_sync(0);
            self.announce_up(cx);
        }
    }

    /// Acknowledges a step of others' interest, if it came over the present uplink.
    pub(crate) fn send_ack_up(&mut self, link: LinkId, step: u64, cx: &mut Context) {
        if self.is_uplink(link) {
            self.send_up(LeafMessage::Held { step, brokers: 0, missing: Vec::new() }, cx);
        }
    }

    /// Tells the parent the own scope; until it answers with a lease, nothing is known of what others want of it.
    pub(crate) fn announce_scope_up(&mut self, cx: &mut Context) {
        let Some(uplink) = &mut self.uplink else { return };
        if uplink.attached().is_none() {
            return;
        }
        let (version, scope) = (self.scope().version(), self.scope().announced().clone());
        let publishes = scope != Scope::Nobody;
        self.end_lease(cx);
        self.send_up(LeafMessage::Scope { version, scope }, cx);
        if publishes {
            self.request_lease(cx);
        }
    }
}
