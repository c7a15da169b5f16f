//! Incarnations: which are believed, and what a broker does about another that speaks under its name.
//!
//! An unsigned record carries no proof of who wrote it. It is accepted only if its incarnation has begun by the
//! driver's clock, so that its victim can always start a later one. For the same reason such a record never ends a
//! broker: the broker asks its driver, which may know whether there is a second one.
//!
//! A signed record and an authenticated neighbour speak for themselves, so the clock does not limit them. A broker whose
//! clock was once far ahead has to keep its high incarnation, because the positions in its log must ascend.

use super::Router;
use crate::context::Context;
use crate::context::Timer;
use crate::{BrokerId, LinkId, Notice, Output, Time};
use std::collections::VecDeque;
use std::time::Duration;

/// Without a clock every incarnation up to this one is believed. As milliseconds since 1970 it is thousands of years
/// away, and very many follow it.
const MAX_INCARNATION: u64 = 1 << 48;

/// A broker that hears somebody else speak under its name jumps above it at once this often within [`JUMP_WINDOW`].
/// After that it lets [`JUMP_DELAY`] pass before each time.
const MAX_IMMEDIATE_JUMPS: usize = 2;

/// See [`MAX_IMMEDIATE_JUMPS`].
const JUMP_WINDOW: Duration = Duration::from_secs(60);

/// See [`MAX_IMMEDIATE_JUMPS`].
const JUMP_DELAY: Duration = Duration::from_secs(10);

/// A neighbour that has told a life that is not believed is asked for its records again after this: the clock may have
/// been set.
const OFFER_RETRY_DELAY: Duration = Duration::from_secs(60);

/// See the module's page.
#[derive(Debug, Default)]
pub(super) struct Incarnations {
    /// The latest incarnation that is believed, and when that was so.
    latest: Option<(Time, u64)>,
    /// When this broker has jumped above another that speaks under its name.
    jumps: VecDeque<Time>,
    /// The latest life that others speak of and that it has still to jump above.
    above: Option<u64>,
}

impl Incarnations {
    /// Incarnations are at least the Unix time in milliseconds at which they begin: the limit moves on with the time.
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

    /// Whether a broker can be in that life.
    pub(crate) fn is_plausible(&self, incarnation: u64, cx: &Context) -> bool {
        incarnation <= self.incarnations.latest(cx.now)
    }

    /// Whether what a neighbour passes on is of a life that can have begun. If not, it is forgotten, and the neighbour
    /// is asked again later.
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

    /// The pause before a neighbour is asked again is over.
    pub(crate) fn on_offer_again_due(&mut self, link: LinkId, cx: &mut Context) {
        if self.has_link(link) {
            self.offer(link, cx);
        }
    }

    /// Another broker uses this identity. Returns an incarnation to [jump above](Router::jump_above) now, if any.
    pub(crate) fn note_impersonation(&mut self, incarnation: u64, cx: &mut Context) -> Option<u64> {
        let Incarnations { jumps, above, .. } = &mut self.incarnations;
        while jumps.pop_front_if(|at| cx.now.since(*at) > JUMP_WINDOW).is_some() {}
        if jumps.len() < MAX_IMMEDIATE_JUMPS {
            return Some(incarnation);
        }
        *above = (*above).max(Some(incarnation));
        if cx.timers.start(Timer::JumpIncarnation, cx.now + JUMP_DELAY) {
            cx.out.push(Output::IdentityInUse);
        }
        None
    }

    /// Ends the pause between jumps. Returns an incarnation to jump above, if one is still in the way.
    pub(crate) fn take_delayed_jump(&mut self, cx: &Context) -> Option<u64> {
        self.incarnations.above.take().filter(|&above| above >= cx.identity.incarnation)
    }

    /// Starts an incarnation above that of an impersonator. Returns the brokers whose channels were dropped.
    pub(crate) fn jump_above(&mut self, incarnation: u64, cx: &mut Context) -> Vec<BrokerId> {
        self.incarnations.jumps.push_back(cx.now);
        let incarnation = incarnation + 1;
        cx.identity.incarnation = incarnation;
        cx.ids.last_event = 0;
        cx.out.push(Output::StoreIncarnation(incarnation));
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

/// What is wrong with a life that is not believed.
pub(crate) fn implausible_incarnation(incarnation: u64) -> String {
    format!(
        "incarnation {incarnation} is ahead of this broker's clock: one of the clocks is wrong, or the message is forged"
    )
}

/// Whether an incarnation is acceptable from the broker that has it.
pub(crate) fn accepts_authenticated(incarnation: u64) -> bool {
    incarnation <= MAX_INCARNATION
}
