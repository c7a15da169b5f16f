//! The three lowest layers together, because every higher layer borrows all of them.

use super::{Interests, RemoteFilters};
use crate::BrokerId;
use crate::context::{Context, MAX_ROUND_TRIP, Timer};
use crate::overlay::routing::Router;
use std::time::Duration;

/// A broker's place in the network: its context, its routes, and the subscriptions that it exchanges with others.
pub(crate) struct Network {
    pub(crate) cx: Context,
    pub(crate) router: Router,
    pub(crate) interest: Interests,
}

impl Network {
    /// Whether a broker is known to run a supported release. Any other peer may yet state that, unless it is too old.
    pub(crate) fn is_confirmed(&self, broker: BrokerId) -> bool {
        broker == self.cx.identity.id || self.cx.confirmed.contains_key(&broker)
    }

    /// Whether all brokers on the path between this one and another have plain feeds, that one included.
    pub(crate) fn has_plain_feeds(&self, broker: BrokerId) -> bool {
        self.cx.confirmed.get(&broker).is_some_and(|path| path.has_plain_feeds())
    }

    /// Whether this is a leaf whose core broker has answered its statement on the current path.
    pub(crate) fn has_confirmed_path(&self) -> bool {
        let core = self.interest.uplink.as_ref().and_then(|uplink| uplink.path().last());
        core.is_some_and(|core| self.cx.confirmed.contains_key(core))
    }

    /// A broker without links. `filters` stores the filters of other brokers.
    pub(crate) fn new(mut cx: Context, filters: Box<dyn RemoteFilters>) -> Network {
        let mut router = Router::new(cx.identity.id, cx.config.brokers);
        cx.timers.set(Timer::PathDeadline, cx.config.leaf.then_some(cx.now + cx.config.path_wait));
        router.begin_start(&mut cx);
        Network { interest: Interests::new(&cx.config, filters), router, cx }
    }

    /// The estimated time from a message to a broker until its response, or zero if nothing is known. A leaf cannot
    /// measure beyond its uplink, so it assumes that each link of its path to the core is as slow.
    pub(crate) fn round_trip(&self, broker: BrokerId) -> Duration {
        let leaves = &self.interest.leaves;
        match leaves.link_to(broker).or_else(|| leaves.link_to_source(broker)) {
            Some(link) => self.cx.round_trips.of_link(link),
            None if self.interest.uplink.is_some() => self.uplink_round_trip(),
            None if self.router.topology().route(broker).is_some() => self.router.round_trip(broker, &self.cx),
            // It may be a leaf of any other broker.
            None => self.cx.round_trips.across_core(),
        }
    }

    /// The estimated round trip from a leaf to the core. It is zero at a core broker.
    pub(crate) fn uplink_round_trip(&self) -> Duration {
        let links = self.interest.uplink.as_ref().map_or(0, |uplink| uplink.path().len().max(1));
        (self.cx.round_trips.across_core() * links as u32).min(MAX_ROUND_TRIP)
    }

    /// The estimated round trip to the most distant broker.
    pub(crate) fn longest_round_trip(&self) -> Duration {
        self.cx.round_trips.longest().max(self.uplink_round_trip())
    }

    /// The time after which a message to a broker counts as unanswered.
    pub(crate) fn retry_delay(&self, broker: BrokerId, at_least: Duration) -> Duration {
        at_least.max(3 * self.round_trip(broker))
    }

    /// The network layers of a peer without links, at time 0.
    #[cfg(test)]
    pub(crate) fn for_test(peer: &str, config: crate::Config) -> Network {
        Network::new(Context::for_test(peer, config), Box::new(super::PrivateFilters::default()))
    }
}
