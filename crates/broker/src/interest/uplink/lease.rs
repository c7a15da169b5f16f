//! The leaf's side of quenching. The parent announces the remote interest in the leaf's scope, and a lease says how
//! long the leaf may rely on it. See [`leaves`](crate::interest::leaves) for the parent's side.

use crate::context::{Context, Timer};
use crate::envelope::reserved::PARENT;
use crate::interest::Interests;
use crate::interest::leaves::DeferredAck;
use crate::interest::sync::receiver::Progress;
use crate::routing::Router;
use crate::{CloseReason, Interest, LeafMessage, LinkId, Time};
use std::collections::VecDeque;
use std::time::Duration;

/// The maximum number of outstanding lease requests.
const MAX_LEASE_REQUESTS: usize = 8;

/// The current lease and the requests for the next one.
#[derive(Debug, Default)]
pub(super) struct Lease {
    /// The numbers and send times of the outstanding requests.
    pub(super) requests: VecDeque<(u64, Time)>,
    last_request: u64,
    /// The time at which the lease expires.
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
        // Even an empty table needs room for the match-all filter.
        let limit = cx.config.leaf_table.max(1) as usize;
        match self.apply_interest(PARENT, interest, limit, router, cx) {
            // A step for an obsolete scope is not acknowledged. The parent drops it when it learns of the new scope,
            // and restarts its numbering.
            None | Some(Progress::Incomplete) => return Ok(()),
            Some(Progress::Complete) if self.remote().answered(PARENT, scope_version) => {
                self.ack_after_leaves(DeferredAck::Uplink { link, step }, router, cx);
                return Ok(());
            }
            // The wrong set stays until the next parent replaces it, so that all its users remain consistent with each
            // other.
            Some(Progress::Complete) => {}
            // A full table would leave no room for the next parent's filters.
            Some(Progress::TooMany) => self.clear_remote_interest(router, cx),
        }
        let what = "the parent's subscription update fails its digest, or exceeds this leaf's filter limit";
        Err(CloseReason::Violation(what.into()))
    }

    /// Requests a lease and schedules the next request.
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

    /// Handles a granted lease, and returns whether it is valid. The lease runs from the time of the request, which is
    /// earlier than the parent's start for it.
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
            if let Some(parent) = parent {
                self.view.response_deadlines.answered(parent);
            }
            self.view_changed();
        }
        true
    }

    /// Ends the lease. The remote interest is not relied on until the next one.
    pub(crate) fn end_lease(&mut self, cx: &mut Context) {
        if let Some(uplink) = &mut self.uplink {
            uplink.lease.until = Time::default();
            cx.timers.set(Timer::LeaseEnd, None);
            self.view_changed();
        }
    }

    /// Whether this leaf has a valid lease.
    pub(crate) fn is_leased(&self, cx: &Context) -> bool {
        self.uplink.as_ref().is_some_and(|uplink| uplink.lease.until > cx.now)
    }
}
