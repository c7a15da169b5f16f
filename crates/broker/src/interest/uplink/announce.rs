//! What a leaf tells its parent: the interest and the scope of all that hangs here and below.

use crate::context::Context;
use crate::context::Timer;
use crate::interest::Interests;
use crate::routing::Router;
use crate::{BrokerId, Interest, LeafMessage, LinkId, Scope};
use std::time::Duration;

/// How long changes gather when much is under way that the parent has not acknowledged. It may be waiting for a broker
/// far away, and meanwhile leaves below must not go without what they want.
const GATHERING: Duration = Duration::from_millis(250);

impl Interests {
    /// Tells the parent the next steps of the own interest, if there are any, until much is under way.
    pub(crate) fn announce_up(&mut self, cx: &mut Context) {
        let Some(uplink) = &mut self.uplink else { return };
        if uplink.attached().is_none() {
            return;
        }
        let number = uplink.told.next_number();
        let pressing_at = uplink.told_at + GATHERING;
        let pressing = pressing_at <= cx.now;
        let Some(step) = uplink.told.next_step(number, pressing, || self.announcements.all(&self.local)) else {
            let gathers = !uplink.told.all_sent() && !pressing;
            return cx.timers.set(Timer::AnnounceUp, gathers.then_some(pressing_at));
        };
        uplink.told.sent(number, step.since);
        uplink.told_at = cx.now;
        let scope_version = uplink.told.scope_version;
        for part in step.parts {
            self.send_up(LeafMessage::Interest(Interest::new(scope_version, part)), cx);
        }
        self.announce_up(cx);
    }

    /// The parent, and all beyond that it concerns, hold a step of the own interest.
    pub(crate) fn on_held(
        &mut self,
        step: u64,
        brokers: u32,
        missing: Vec<BrokerId>,
        router: &Router,
        cx: &mut Context,
    ) {
        let Some(uplink) = &mut self.uplink else { return };
        uplink.told.acknowledge(step);
        uplink.brokers = brokers.saturating_add(1);
        uplink.missing = missing;
        let parent = uplink.parent.as_ref().map(|parent| parent.id);
        self.announce_up(cx);
        parent.into_iter().for_each(|parent| self.on_held_by(parent, router, cx));
    }

    /// Some broker beyond had not acknowledged the interest in time: asks once more, with the whole of it.
    pub(crate) fn ask_again_if_partial(&mut self, cx: &mut Context) {
        if let Some(uplink) = &mut self.uplink
            && !std::mem::take(&mut uplink.missing).is_empty()
        {
            uplink.told.tell_whole(0);
            self.announce_up(cx);
        }
    }

    /// Acknowledges a step of others' interest, if it came over the present uplink.
    pub(crate) fn send_held_up(&mut self, link: LinkId, step: u64, cx: &mut Context) {
        if self.is_uplink(link) {
            self.send_up(LeafMessage::Held { step, brokers: 0, missing: Vec::new() }, cx);
        }
    }

    /// Tells the parent the own scope; until it answers with a lease, nothing is known of what others want of it.
    pub(crate) fn tell_scope_up(&mut self, cx: &mut Context) {
        let Some(uplink) = &mut self.uplink else { return };
        if uplink.attached().is_none() {
            return;
        }
        let (version, scope) = (self.scope().version(), self.scope().told().clone());
        let publishes = scope != Scope::Nobody;
        self.end_lease(cx);
        self.send_up(LeafMessage::Scope { version, scope }, cx);
        if publishes {
            self.renew(cx);
        }
    }
}
