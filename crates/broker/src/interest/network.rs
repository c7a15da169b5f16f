//! The three lowest layers together, because every higher layer borrows all of them.

use super::{Interests, RemoteFilters};
use crate::context::{Context, Timer};
use crate::routing::Router;

/// A broker's place in the network: its context, its routes, and the subscriptions that it exchanges with others.
pub(crate) struct Network {
    pub(crate) cx: Context,
    pub(crate) router: Router,
    pub(crate) interest: Interests,
}

impl Network {
    /// A broker without links. `filters` stores the filters of other brokers.
    pub(crate) fn new(mut cx: Context, filters: Box<dyn RemoteFilters>) -> Network {
        let mut router = Router::new(cx.identity.id, cx.config.brokers);
        cx.timers.set(Timer::PathDeadline, cx.config.leaf.then_some(cx.now + cx.config.path_wait));
        router.begin_start(&mut cx);
        Network { interest: Interests::new(&cx.config, filters), router, cx }
    }

    /// The network layers of a peer without links, at time 0.
    #[cfg(test)]
    pub(crate) fn for_test(peer: &str, config: crate::Config) -> Network {
        Network::new(Context::for_test(peer, config), Box::new(super::PrivateFilters::default()))
    }
}
