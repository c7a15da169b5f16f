//! Incarnations: which are believed, and what a broker does about another that speaks under its name.
//!
//! An unsigned record carries no proof of who wrote it. It is accepted only if its incarnation has begun by the
//! driver's clock, so that its victim can always start a later one. For the same reason such a record never ends a
//! broker: the broker asks its driver, which may know whether there is a second one.
//!
//! A signed record and an authenticated neighbour speak for themselves, so the clock does not limit them. A broker whose
//! clock was once far ahead has to keep its high incarnation, because the positions in its log must ascend.

use crate::broker::Broker;
use crate::timers::Timer;
use crate::{BrokerId, LinkId, Notice, Output, Time};
use std::collections::VecDeque;
use std::time::Duration;

/// Without a clock every incarnation up to this one is believed. As milliseconds since 1970 it is thousands of years
/// away, and very many follow it.
const LAST: u64 = 1 << 48;

/// A broker that hears somebody else speak under its name jumps above it at once this often within [`JUMPS_WITHIN`].
/// After that it lets [`PAUSE`] pass before each time.
const JUMPS: usize = 2;

/// See [`JUMPS`].
const JUMPS_WITHIN: Duration = Duration::from_secs(60);

/// See [`JUMPS`].
const PAUSE: Duration = Duration::from_secs(10);

/// A neighbour that has told a life that is not believed is asked for its records again after this: the clock may have
/// been set.
const OFFER_AGAIN: Duration = Duration::from_secs(60);

/// See the module's page.
#[derive(Debug, Default)]
pub(super) struct Lives {
    /// The latest incarnation that is believed, and when that was so.
    latest: Option<(Time, u64)>,
    /// When this broker has jumped above another that speaks under its name.
    jumps: VecDeque<Time>,
    /// The latest life that others speak of and that it has still to jump above.
    above: Option<u64>,
}

impl Lives {
    /// Incarnations are at least the Unix time in milliseconds at which they begin: the limit moves on with the time.
    fn latest(&self, now: Time) -> u64 {
        self.latest.map_or(LAST, |(at, latest)| latest.saturating_add(now.since(at).as_millis() as u64).min(LAST))
    }
}

impl Broker {
    /// Tells the latest incarnation that another broker can have at `now`: the Unix time in milliseconds, and as much
    /// more as clocks may differ by. Later ones are refused in unsigned records.
    ///
    /// To be called before the first input, and again every minute or when the clock has been set. The limit moves on
    /// with the time by itself and never falls, so that a clock that is set back shuts out nobody. A driver without a
    /// usable clock never calls this.
    pub fn set_latest_incarnation(&mut self, latest: u64, now: Time) {
        if self.mesh.lives.latest.is_none() || latest > self.mesh.lives.latest(now) {
            self.mesh.lives.latest = Some((now, latest));
        }
    }

    /// Whether a broker can be in that life.
    pub(crate) fn can_have_begun(&self, incarnation: u64) -> bool {
        incarnation <= self.mesh.lives.latest(self.now)
    }

    /// Whether an incarnation is acceptable from the broker that has it.
    pub(crate) fn accepts_authenticated(&self, incarnation: u64) -> bool {
        incarnation <= LAST
    }

    /// Whether what a neighbour passes on is of a life that can have begun. If not, it is forgotten, and the neighbour
    /// is asked again later.
    pub(super) fn believes(&mut self, link: LinkId, origin: BrokerId, incarnation: u64, is_signed: bool) -> bool {
        if self.can_have_begun(incarnation) || (is_signed && self.accepts_authenticated(incarnation)) {
            return true;
        }
        if self.timers.start(Timer::OfferAgain(link), self.now + OFFER_AGAIN) {
            self.out.push(Output::Notice(Notice::Unreadable { broker: origin, what: not_begun(incarnation) }));
        }
        false
    }

    /// The pause before a neighbour is asked again is over.
    pub(crate) fn on_offer_again_due(&mut self, link: LinkId) {
        if self.mesh.has_link(link) {
            self.offer(link);
        }
    }

    /// Another life speaks under this broker's name, which must not yield to it.
    pub(super) fn on_impersonated(&mut self, incarnation: u64) {
        let Lives { jumps, above, .. } = &mut self.mesh.lives;
        while jumps.pop_front_if(|at| self.now.since(*at) > JUMPS_WITHIN).is_some() {}
        if jumps.len() < JUMPS {
            return self.jump_above(incarnation);
        }
        *above = (*above).max(Some(incarnation));
        if self.timers.start(Timer::Jump, self.now + PAUSE) {
            self.out.push(Output::IdentityInUse);
        }
    }

    /// Forgets all that was said by, and to, an earlier life of a broker.
    pub(super) fn forget_life(&mut self, broker: BrokerId) {
        self.drop_channel(broker);
        self.interests.forget_told(broker);
        self.forget_interest(broker);
        self.forget_reader(broker);
        self.timers.set(Timer::Resync(broker), None);
        self.view_changed_by(broker);
    }

    /// The pause before another jump is over.
    pub(crate) fn on_jump_due(&mut self) {
        if let Some(above) = self.mesh.lives.above.take().filter(|&above| above >= self.identity.incarnation) {
            self.jump_above(above);
        }
    }

    /// Begins a life above another one that speaks under this broker's name, and says everything again.
    fn jump_above(&mut self, incarnation: u64) {
        self.mesh.lives.jumps.push_back(self.now);
        let incarnation = incarnation + 1;
        self.identity.incarnation = incarnation;
        self.out.push(Output::StoreIncarnation(incarnation));
        self.out.push(Output::Notice(Notice::Impersonated { incarnation }));
        let others: Vec<BrokerId> = self.mesh.channels.keys().copied().collect();
        for broker in others {
            self.drop_channel(broker);
            self.interests.forget_told(broker);
        }
        self.forget_all_interest();
        self.forget_readers();
        self.events.begin_life();
        self.mesh.link_state_sequence = 0;
        self.renew_link_state();
        self.flood_link_state();
        self.tell_scope_anew();
        let publishers: Vec<BrokerId> = self.mesh.topology.publishers().map(|(broker, _)| broker).collect();
        for broker in publishers {
            self.answer_scope(broker);
        }
    }
}

/// What is wrong with a life that is not believed.
pub(crate) fn not_begun(incarnation: u64) -> String {
    format!(
        "incarnation {incarnation} is ahead of this broker's clock: one of the clocks is wrong, or the message is forged"
    )
}
