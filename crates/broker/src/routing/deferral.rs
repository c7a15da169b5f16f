//! Defers the changes of a link state that do not affect reachability, so that several share one flood.
//!
//! A flood crosses every link of the network, and many brokers that join together each gain several links and correct
//! their costs many times. This broker routes by its own link state too, so it agrees with the others meanwhile.
//!
//! 1. Nothing is deferred in a network of up to [`SMALL_NETWORK`] core brokers.
//! 2. A further link to a reachable broker waits for [`LINK_DELAY`], and a corrected cost for [`COST_DELAY`].
//! 3. Any other change is listed immediately, and takes the deferred ones with it.

use super::Router;
use super::flood::announceable;
use crate::context::{Context, Timer};
use crate::{LONG_WAY, LinkEnd};
use std::time::Duration;

const SMALL_NETWORK: usize = 32;
const LINK_DELAY: Duration = Duration::from_secs(2);
/// A new link's cost can fall for this long.
const COST_DELAY: Duration = Duration::from_secs(60);

impl Router {
    /// Returns whether the current changes of the links can wait, and schedules them if so.
    pub(super) fn defer_links(&self, cx: &mut Context) -> bool {
        let can_wait = self.topology.len() > SMALL_NETWORK && self.has_only_improvements(cx);
        if can_wait {
            cx.timers.start(Timer::ListLinks, cx.now + LINK_DELAY);
        }
        can_wait
    }

    /// Returns whether a corrected cost can wait, and schedules it if so.
    pub(super) fn defer_costs(&self, cx: &mut Context) -> bool {
        let can_wait = self.topology.len() > SMALL_NETWORK;
        if can_wait {
            cx.timers.start(Timer::ListCosts, cx.now + COST_DELAY);
        }
        can_wait
    }

    fn has_only_improvements(&self, cx: &Context) -> bool {
        let Some(listed) = self.topology.link_state(cx.identity.id) else { return false };
        let current = self.links.listed();
        // Routes must avoid a restricted neighbour immediately.
        let kind = |link: &LinkEnd| (link.nonce, link.cost >= LONG_WAY);
        let has = |links: &[LinkEnd], link: &LinkEnd| {
            links
                .binary_search_by_key(&link.neighbour, |it| it.neighbour)
                .is_ok_and(|at| kind(&links[at]) == kind(link))
        };
        listed.starting == self.starting
            && listed.addresses == announceable(&cx.identity.addresses)
            && listed.links.iter().all(|link| has(&current, link))
            && current.iter().all(|link| has(&listed.links, link) || self.topology.route(link.neighbour).is_some())
    }
}
