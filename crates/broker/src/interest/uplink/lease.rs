//! Quenching, the leaf's side: the parent tells what others want of the events that may be published here and below, and
//! the lease says for how long that can be relied on. See [`leaves`](crate::interest::leaves) for the other side.

use crate::context::Context;
use crate::context::Timer;
use crate::envelope::reserved::PARENT;
use crate::interest::Interests;
use crate::interest::leaves::DeferredAck;
use crate::interest::sync::receiver::Progress;
use crate::routing::Router;
use crate::{CloseReason, Interest, LeafMessage, LinkId, Time};
use std::collections::VecDeque;
use std::time::Duration;

/// Questions for a lease that may be unanswered at a time.
const MAX_LEASE_REQUESTS: usize = 8;

/// The lease, and the questions for the next one.
#[derive(Debug, Default)]
pub(super) struct Lease {
    /// Those that are not answered: their numbers, and when they were sent.
    pub(super) requests: VecDeque<(u64, Time)>,
    last_request: u64,
    /// Until when the interest can be relied on.
    pub(super) until: Time,
}

impl Interests {
    pub(crate) fn on_interest_from_parent(
        &mut self,
        link: LinkId,
        interest: Interest,
        router: &mut Router,
        cx: &mut Context,
    ) -> Result<(), CloseReason> {
        let (scope_version, step) = (interest.scope_version, interest.part.version);
        // What stands for too much to be told is one filter itself.
        let limit = cx.config.leaf_table.max(1) as usize;
        match self.apply_interest(PARENT, interest, limit, router, cx) {
            // What is forgotten is not acknowledged either: the parent forgets that step when it hears of the scope, and counts anew.
            None | Some(Progress::Incomplete) => return Ok(()),
            Some(Progress::Complete) if self.remote().answered(PARENT, scope_version) => {
                self.ack_when_leaves_hold(DeferredAck::Uplink { link, step }, router, cx);
                return Ok(());
            }
            // It stays for the next parent, though it is wrong: all that goes by it must go by the same.
            Some(Progress::Complete) => {}
            // Else the next parent could not tell anything new.
            Some(Progress::TooMany) => self.clear_remote_interest(router, cx),
        }
        let what = "the parent's subscription update fails its digest, or exceeds this leaf's filter limit";
        Err(CloseReason::Violation(what.into()))
    }

    /// Asks for a lease, and goes on asking.
    pub(crate) fn request_lease(&mut self, cx: &mut Context) {
        let now = cx.now;
        let publishes = !self.scope().is_nobody();
        let Some(uplink) = self.uplink.as_mut().filter(|uplink| publishes && uplink.attached().is_some()) else {
            return;
        };
        let lease = &mut uplink.lease;
        lease.last_request += 1;
        let number = lease.last_request;
        lease.requests.push_back((number, now));
        if lease.requests.len() > MAX_LEASE_REQUESTS {
            lease.requests.pop_front();
        }
        self.send_up(LeafMessage::Renew { number }, cx);
        cx.timers.set(Timer::RenewLease, Some(now + cx.config.lease / 4));
    }

    /// The interest can be relied on, from the time that the question was sent: the parent reckons from later.
    /// Returns whether the lease is valid.
    pub(crate) fn on_lease(&mut self, number: u64, lasts_us: u64, router: &Router, cx: &mut Context) -> bool {
        let Some(lease) = self.uplink.as_mut().map(|uplink| &mut uplink.lease) else { return false };
        let Some(place) = lease.requests.iter().position(|&(asked, _)| asked == number) else { return false };
        let Some((_, sent)) = lease.requests.drain(..=place).next_back() else { return false };
        let until = sent + Duration::from_micros(lasts_us).min(cx.config.lease_margin);
        if until <= cx.now || !self.remote.answered(PARENT, self.scope.version()) {
            return false;
        }
        let renewed = std::mem::replace(&mut lease.until, until) > cx.now;
        cx.timers.set(Timer::LeaseEnd, Some(until));

        if renewed {
            self.update_leases(true, router, cx);
        } else {
            let parent = self.uplink.as_ref().and_then(|uplink| uplink.attached()).map(|parent| parent.id);
            parent.into_iter().for_each(|parent| self.answered(parent));
            self.view_changed();
        }
        true
    }

    /// The interest cannot be relied on any more, until the next lease.
    pub(crate) fn end_lease(&mut self, cx: &mut Context) {
        if let Some(uplink) = &mut self.uplink {
            uplink.lease.until = Time::default();
            cx.timers.set(Timer::LeaseEnd, None);
            self.view_changed();
        }
    }

    /// Whether this leaf knows what others want of what is published here and below.
    pub(crate) fn is_leased(&self, cx: &Context) -> bool {
        self.uplink.as_ref().is_some_and(|uplink| uplink.lease.until > cx.now)
    }
}
