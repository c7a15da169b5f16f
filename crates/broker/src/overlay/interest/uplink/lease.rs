//! The leaf's side of quenching. The parent announces the remote interest in the leaf's scope, and a lease says how
//! long the leaf may rely on it. See [`leaves`](crate::overlay::interest::leaves) for the parent's side.
//!
//! A lease must outlast the interval between two requests and the delay of a response. A leaf therefore asks for a
//! longer one if its keep-alive interval or its round trip is long. The duration is part of the request's number, which
//! an old parent repeats without reading it.

use crate::context::{Context, MAX_ROUND_TRIP, Timer};
use crate::envelope::LeaseRequest;
use crate::envelope::reserved::PARENT;
use crate::overlay::interest::Interests;
use crate::overlay::interest::leaves::{DeferredAck, MAX_LEASE, honoured, requested_lease};
use crate::overlay::interest::sync::receiver::Progress;
use crate::overlay::routing::Router;
use crate::{CloseReason, Interest, LeafMessage, LinkId, Time};
use std::collections::VecDeque;
use std::time::Duration;

/// The maximum number of outstanding lease requests.
const MAX_LEASE_REQUESTS: usize = 8;
/// A leaf with at least this keep-alive interval is taken to pay for its traffic.
const METERED_KEEP_ALIVE: Duration = Duration::from_secs(30);

/// The current lease and the requests for the next one.
#[derive(Debug, Default)]
pub(super) struct Lease {
    /// The numbers and send times of the outstanding requests.
    requests: VecDeque<(u64, Time)>,
    last_request: u32,
    /// Whether the parent has been told that this leaf accepts a match-all filter.
    accepts_match_all: bool,
    requested_at: Time,
    /// The duration of the parent's last grant. It is zero if that was revoked or came too late.
    granted: Option<Duration>,
    /// The recent delay of grants, as far as the default lease is too short for it.
    delay: Duration,
    /// The time at which the lease expires.
    pub(super) until: Time,
}

impl Lease {
    /// Drops the state that refers to a lost parent.
    pub(super) fn forget_parent(&mut self) {
        *self = Lease { last_request: self.last_request, until: self.until, ..Lease::default() };
    }

    fn measure(&mut self, delay: Duration, cx: &Context) {
        let sample = if delay > cx.config.lease / 2 { delay.min(MAX_ROUND_TRIP) } else { Duration::ZERO };
        self.delay = sample.max(self.delay / 2);
    }

    /// The interval between requests if the parent grants what is wanted, and the time that a lease must last beyond it.
    fn interval_and_reserve(&self, cx: &Context) -> (Duration, Duration) {
        let keep_alive = cx.config.keep_alive;
        let round_trip = self.delay.max(cx.round_trips.across_core());
        // A request shortly before every fourth heartbeat replaces that heartbeat.
        let (interval, reserve) = match keep_alive > cx.config.lease / 2 {
            true => (keep_alive * 97 / 25, keep_alive * 28 / 25),
            false => (cx.config.lease / 4, Duration::ZERO),
        };
        (interval.max(round_trip), reserve.max(3 * round_trip))
    }

    /// The duration to ask for. `below` is the longest that a lower leaf has asked for, which this lease must contain
    /// at all times.
    fn wanted(&self, below: Duration, cx: &Context) -> Duration {
        let (interval, reserve) = self.interval_and_reserve(cx);
        let for_leaves = if below > cx.config.lease { honoured(below, &cx.config) } else { Duration::ZERO };
        (interval + reserve + for_leaves).min(MAX_LEASE)
    }

    fn schedule_request(&self, cx: &mut Context) {
        let (mut interval, reserve) = self.interval_and_reserve(cx);
        if let Some(granted) = self.granted.filter(|granted| *granted < interval + reserve) {
            interval = interval.min(granted.max(cx.config.lease) / 4);
        }
        // The uplink loses no request. Another one only keeps a late grant from being out of date.
        let unanswered = self.requests.front().map_or(Duration::ZERO, |&(_, sent)| self.requested_at.since(sent));
        let interval = interval.max((unanswered / 2).min(MAX_ROUND_TRIP));
        cx.timers.set(Timer::RenewLease, Some(cx.now.max(self.requested_at + interval)));
    }
}

impl Interests {
    pub(crate) fn on_interest_from_parent(
        &mut self,
        link: LinkId,
        interest: Interest,
        router: &mut Router,
        cx: &mut Context,
    ) -> Result<(), CloseReason> {
        let scope_version = interest.scope_version;
        let step = interest.part.version;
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

    /// Whether this is a metered leaf that needs the remote interest only to save best-effort uploads.
    fn accepts_match_all(&self, cx: &Context) -> bool {
        let is_metered = cx.config.keep_alive >= METERED_KEEP_ALIVE;
        is_metered && !cx.config.keep_unwanted_local && !self.watches.is_used() && self.leaves.accept_match_all()
    }

    /// Tells the parent before the first scope that a match-all filter is acceptable. This request gets no lease.
    pub(super) fn offer_match_all(&mut self, cx: &mut Context) {
        if self.accepts_match_all(cx)
            && let Some(uplink) = &mut self.uplink
            && !std::mem::replace(&mut uplink.lease.accepts_match_all, true)
        {
            let number = LeaseRequest { accepts_match_all: true, ..LeaseRequest::default() }.number();
            self.send_up(LeafMessage::Renew { number }, cx);
        }
    }

    /// Renews the lease at once if the parent believes that a match-all filter is acceptable.
    pub(crate) fn require_real_filters(&self, cx: &mut Context) {
        if self.uplink.as_ref().is_some_and(|uplink| uplink.lease.accepts_match_all) {
            cx.timers.set(Timer::RenewLease, Some(cx.now));
        }
    }

    /// Requests a lease and schedules the next request.
    pub(crate) fn request_lease(&mut self, cx: &mut Context) {
        let publishes = !self.scope().is_nobody();
        let accepts_match_all = self.accepts_match_all(cx);
        let Some(uplink) = self.uplink.as_mut().filter(|uplink| publishes && uplink.attached().is_some()) else {
            return;
        };
        let lease = &mut uplink.lease;
        let wanted = lease.wanted(self.leaves.longest_lease_request(), cx);
        let seconds = if wanted > cx.config.lease { wanted.as_millis().div_ceil(1_000) as u64 } else { 0 };
        lease.last_request = (lease.last_request + 1) % LeaseRequest::COUNT_LIMIT;
        lease.accepts_match_all = accepts_match_all;
        let number = LeaseRequest { seconds, accepts_match_all, count: lease.last_request }.number();
        lease.requested_at = cx.now;
        lease.requests.push_back((number, cx.now));
        if lease.requests.len() > MAX_LEASE_REQUESTS {
            lease.requests.pop_front();
        }
        lease.schedule_request(cx);
        self.send_up(LeafMessage::Renew { number }, cx);
    }

    /// Ends a revoked lease, and makes sure that the parent has a request to grant when its view is complete again.
    pub(crate) fn on_revoke(&mut self, cx: &mut Context) {
        self.end_lease(cx);
        if let Some(lease) = self.uplink.as_mut().map(|uplink| &mut uplink.lease) {
            lease.granted = Some(Duration::ZERO);
            lease.schedule_request(cx);
        }
    }

    /// Handles a granted lease, and returns whether it is valid. The lease runs from the time of the request, which is
    /// earlier than the parent's start for it.
    pub(crate) fn on_lease(&mut self, number: u64, lasts_us: u64, router: &Router, cx: &mut Context) -> bool {
        let Some(lease) = self.uplink.as_mut().map(|uplink| &mut uplink.lease) else { return false };
        let Some(place) = lease.requests.iter().position(|&(asked, _)| asked == number) else { return false };
        let Some((_, sent)) = lease.requests.drain(..=place).next_back() else { return false };
        let lasts = Duration::from_micros(lasts_us).min(honoured(requested_lease(number, &cx.config), &cx.config));
        let until = sent + lasts;
        let is_valid = until > cx.now && self.remote.answered(PARENT, self.scope.version());
        lease.measure(cx.now.since(sent), cx);
        lease.granted = Some(if is_valid { lasts } else { Duration::ZERO });
        lease.schedule_request(cx);
        if !is_valid {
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
