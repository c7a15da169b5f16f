//! Defers the changes of a link state so that several share one flood, and omits needless copies.
//!
//! A flood crosses every link of the network, and many brokers that join together each gain several links and correct
//! their costs many times. This broker routes by its own link state too, so it agrees with the others meanwhile.
//!
//! 1. Nothing is deferred or omitted in a network of up to [`SMALL_NETWORK`] core brokers.
//! 2. A further link to a reachable broker waits for [`LINK_DELAY`], unless it replaces a path through a leaving broker
//!    or another region. A corrected cost waits for [`COST_DELAY`].
//! 3. Any other change is listed immediately, and takes the deferred ones with it.
//! 4. A starting broker floods when its start phase ends, or after [`START_DELAY`]. A link state without links is
//!    forwarded only if it ends a route, because a newer one follows the sync.
//! 5. A link state is not forwarded to its origin's neighbours. They receive it directly, and if their link fails first,
//!    the origin floods a newer one without that link.

use super::Router;
use super::departure::LEAVING;
use super::flood::announceable;
use super::link_states::length;
use super::surcharges::CROSSING;
use crate::context::{Context, Timer};
use crate::{BrokerId, LONG_WAY, LinkEnd, LinkState, Time};
use std::time::Duration;

const SMALL_NETWORK: usize = 32;
const LINK_DELAY: Duration = Duration::from_secs(5);
/// A new link's cost can fall for this long.
const COST_DELAY: Duration = Duration::from_secs(60);
const START_DELAY: Duration = Duration::from_secs(1);

impl Router {
    /// The time at which a new version of this broker's link state is flooded.
    pub(super) fn flood_due(&self, cx: &Context) -> Time {
        if self.starting && self.topology.len() > SMALL_NETWORK {
            return cx.now + START_DELAY;
        }
        self.flooded_at.map_or(cx.now, |at| at + cx.config.coalesce)
    }

    /// Whether another broker's link state need not be forwarded to a neighbour.
    pub(super) fn can_omit(&self, record: &LinkState, neighbour: BrokerId) -> bool {
        let is_direct = || self.topology.link_state(neighbour).is_some_and(|other| length(record, other).is_some());
        let changes_no_route = record.links.is_empty() && self.topology.route(record.origin).is_none();
        self.topology.len() > SMALL_NETWORK && (changes_no_route || is_direct())
    }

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
        let current = self.listed_links();
        // Routes must avoid a restricted neighbour or a leaving broker immediately.
        let kind = |link: &LinkEnd| (link.nonce, link.cost / LONG_WAY);
        let has = |links: &[LinkEnd], link: &LinkEnd| {
            links
                .binary_search_by_key(&link.neighbour, |it| it.neighbour)
                .is_ok_and(|at| kind(&links[at]) == kind(link))
        };
        // So must the routes within a region keep out of other regions.
        let is_further = |link: &LinkEnd| {
            let most = if cx.config.placement.region.is_some() { link.cost.saturating_add(CROSSING) } else { LEAVING };
            self.topology.route(link.neighbour).is_some_and(|route| route.distance.cost < most.into())
        };
        listed.starting == self.starting
            && listed.addresses == announceable(&cx.identity.addresses)
            && listed.links.iter().all(|link| has(&current, link))
            && current.iter().all(|link| has(&listed.links, link) || is_further(link))
    }
}
