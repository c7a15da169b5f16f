//! Decides which incarnations are plausible, and how a broker reacts when another party uses its identity.
//!
//! An unsigned record does not prove its author. It is accepted only if its incarnation is plausible by the driver's
//! clock, so that the victim of a forgery can always start a higher one. Such a record also never stops a broker. The
//! broker only notifies its driver, which may know whether a second broker has the same key.
//!
//! The clock does not limit signed records and authenticated neighbours. A broker whose clock was once far ahead has to
//! keep its high incarnation, because the positions in its log must ascend.
//!
//! A replicated broker may have heard of its own successor. It jumps only when its log has stored the new incarnation,
//! which never happens to a deposed leader. No output can therefore name an incarnation that the next leader does not
//! exceed.

use super::Router;
use crate::context::{Context, Timer};
use crate::output::Output;
use crate::{BrokerId, LinkId, Notice, Position, Time};
use std::collections::VecDeque;
use std::time::Duration;

/// The highest incarnation that is accepted, even without a clock. As Unix milliseconds it is thousands of years away,
/// and it leaves room for many higher ones.
const MAX_INCARNATION: u64 = 1 << 48;

/// The number of times within [`JUMP_WINDOW`] that a broker supersedes an impersonator immediately. Further jumps wait
/// for [`JUMP_DELAY`].
const MAX_IMMEDIATE_JUMPS: usize = 2;

const JUMP_WINDOW: Duration = Duration::from_secs(60);

const JUMP_DELAY: Duration = Duration::from_secs(10);

/// The delay before a neighbour that sent an implausible incarnation is asked for its records again. A clock may have
/// been corrected by then.
const OFFER_RETRY_DELAY: Duration = Duration::from_secs(60);

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct Incarnations {
    /// A point in time, and the highest plausible incarnation at that time.
    latest: Option<(Time, u64)>,
    /// The times of the recent jumps above an impersonator.
    jumps: VecDeque<Time>,
    /// The highest forged incarnation that this broker has not superseded yet.
    above: Option<u64>,
    /// The position that a jump waits for, and the incarnation that it supersedes.
    fenced: Option<(Position, u64)>,
}

impl Incarnations {
    fn may_jump_now(&mut self, now: Time) -> bool {
        while self.jumps.pop_front_if(|at| now.since(*at) > JUMP_WINDOW).is_some() {}
        self.jumps.len() < MAX_IMMEDIATE_JUMPS
    }

    /// The highest plausible incarnation. It advances with time, because incarnations start at the Unix time in
    /// milliseconds.
    fn latest(&self, now: Time) -> u64 {
        self.latest.map_or(MAX_INCARNATION, |(at, latest)| {
            latest.saturating_add(now.since(at).as_millis() as u64).min(MAX_INCARNATION)
        })
    }
}

impl Router {
    /// See [`Broker::set_latest_incarnation`](crate::Broker::set_latest_incarnation).
    pub(crate) fn limit_incarnations(&mut self, latest: u64, now: Time) {
        if self.incarnations.latest.is_none() || latest > self.incarnations.latest(now) {
            self.incarnations.latest = Some((now, latest));
        }
    }

    /// Whether an incarnation is plausible by the driver's clock.
    pub(crate) fn is_plausible(&self, incarnation: u64, cx: &Context) -> bool {
        incarnation <= self.incarnations.latest(cx.now)
    }

    /// Returns whether a flooded record has an acceptable incarnation. If not, the neighbour is asked for its records
    /// again later.
    pub(super) fn check_incarnation(
        &self,
        link: LinkId,
        origin: BrokerId,
        incarnation: u64,
        is_signed: bool,
        cx: &mut Context,
    ) -> bool {
        if self.is_plausible(incarnation, cx) || (is_signed && accepts_authenticated(incarnation)) {
            return true;
        }
        if cx.timers.start(Timer::ResendOffer(link), cx.now + OFFER_RETRY_DELAY) {
            cx.out.push(Output::Notice(Notice::Unreadable {
                broker: origin,
                what: implausible_incarnation(incarnation),
            }));
        }
        false
    }

    /// Repeats the offer on a link, so that the neighbour resends the rejected records.
    pub(crate) fn on_offer_again_due(&mut self, link: LinkId, cx: &mut Context) {
        if self.has_link(link) {
            self.offer(link, cx);
        }
    }

    /// Another broker uses this identity. Returns an incarnation to [jump above](Router::jump_above) now, if any.
    pub(crate) fn note_impersonation(&mut self, incarnation: u64, cx: &mut Context) -> Option<u64> {
        let is_fenced = self.incarnations.fenced.is_some();
        if !is_fenced && self.incarnations.may_jump_now(cx.now) {
            return Some(incarnation);
        }
        self.incarnations.above = self.incarnations.above.max(Some(incarnation));
        if !is_fenced && cx.timers.start(Timer::JumpIncarnation, cx.now + JUMP_DELAY) {
            cx.out.push(Output::IdentityInUse);
        }
        None
    }

    /// Schedules the jump of a leaf above an incarnation that an earlier copy of its log has used.
    pub(crate) fn request_jump(&mut self, incarnation: u64, cx: &mut Context) {
        if incarnation < MAX_INCARNATION {
            self.incarnations.above = self.incarnations.above.max(Some(incarnation));
            // Two running copies would otherwise outbid each other without a pause.
            let delay = if self.incarnations.may_jump_now(cx.now) { Duration::ZERO } else { JUMP_DELAY };
            cx.timers.start(Timer::JumpIncarnation, cx.now + delay);
        }
    }

    /// Ends the delay between jumps. Returns an incarnation to jump above, if one still has to be superseded.
    pub(crate) fn take_delayed_jump(&mut self, cx: &Context) -> Option<u64> {
        let Incarnations { above, fenced, .. } = &mut self.incarnations;
        above.take_if(|_| fenced.is_none()).filter(|&above| above >= cx.identity.incarnation)
    }

    /// Postpones the jump above an incarnation until the log is stored up to a position.
    pub(crate) fn fence_jump(&mut self, incarnation: u64, fence: Position) {
        self.incarnations.fenced = Some((fence, incarnation));
    }

    /// Returns the incarnation to jump above, if a jump has waited for this part of the log.
    pub(crate) fn take_fenced_jump(&mut self, stored: Position) -> Option<u64> {
        self.incarnations.fenced.take_if(|(fence, _)| *fence <= stored).map(|(_, incarnation)| incarnation)
    }

    /// Starts an incarnation above another one. Returns the brokers whose channels were dropped.
    pub(crate) fn jump_above(&mut self, incarnation: u64, cx: &mut Context) -> Vec<BrokerId> {
        self.incarnations.jumps.push_back(cx.now);
        let incarnation = incarnation + 1;
        cx.identity.incarnation = incarnation;
        cx.begin_sequence();
        cx.out.push(Output::StoreIncarnation(incarnation));
        if cx.config.leaf {
            return Vec::new();
        }
        cx.out.push(Output::Notice(Notice::Impersonated { incarnation }));
        let peers: Vec<BrokerId> = self.channels.keys().copied().collect();
        for &broker in &peers {
            self.drop_channel(broker, cx);
        }
        self.link_state_sequence = 0;
        self.renew_link_state(cx);
        self.flood_link_state(cx);
        peers
    }
}

/// The error message for an implausible incarnation.
pub(crate) fn implausible_incarnation(incarnation: u64) -> String {
    format!(
        "incarnation {incarnation} is ahead of this broker's clock: one of the clocks is wrong, or the message is forged"
    )
}

/// Whether an incarnation is acceptable from its authenticated owner.
pub(crate) fn accepts_authenticated(incarnation: u64) -> bool {
    incarnation <= MAX_INCARNATION
}
