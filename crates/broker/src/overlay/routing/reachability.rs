//! Route updates, reachability, and queries about this broker's scope.

use super::{RouteChange, Router, ScopeView};
use crate::BrokerId;
use crate::context::{Context, Timer};
use enroute_covering::covers;
use enroute_filter::{Event, Filter};
use std::time::Duration;

impl Router {
    /// Whether links or link states have changed since the routes were computed.
    pub(crate) fn has_stale_routes(&self) -> bool {
        self.unsettled.links || self.unsettled.routes || self.surcharges.is_stale()
    }

    /// Updates this broker's link state if its links have changed, and returns whether they had.
    pub(crate) fn update_own_links(&mut self, cx: &mut Context) -> bool {
        let has_changed = std::mem::take(&mut self.unsettled.links);
        if self.update_surcharges(cx) || has_changed && !self.defer_links(cx) {
            self.update_link_state(cx);
        }
        has_changed
    }

    /// Routes the control messages again that were batched for links which are gone.
    pub(crate) fn reroute_control(&mut self, cx: &mut Context) {
        for message in std::mem::take(&mut self.unsettled.orphaned) {
            self.forward_control(message, cx);
        }
    }

    /// Recomputes the routes if a link state has changed.
    pub(crate) fn update_routes(&mut self, cx: &mut Context) -> Option<RouteChange> {
        if !std::mem::take(&mut self.unsettled.routes) {
            return None;
        }
        let change = self.topology.update_routes(cx.now);
        if cx.config.measured {
            cx.round_trips.farthest_route = self.topology.longest_delay();
        }
        // A link that is not listed yet may have become the only way to its neighbour.
        self.unsettled.links |= !change.vanished.is_empty() && cx.timers.is_running(Timer::ListLinks);
        self.note_reachability(change.vanished.iter().chain(&change.appeared).copied());
        for &broker in &change.vanished {
            cx.timers.set(Timer::Unreachable(broker), Some(cx.now + cx.config.unreachable));
            cx.timers.set(Timer::Purge(broker), Some(cx.now + cx.config.grace));
        }
        for &broker in &change.appeared {
            cx.timers.set(Timer::Unreachable(broker), None);
            cx.timers.set(Timer::Purge(broker), None);
        }
        Some(change)
    }

    /// The estimated round trip to a core broker, or zero without a route.
    pub(crate) fn round_trip(&self, broker: BrokerId, cx: &Context) -> Duration {
        let Some(route) = self.topology.route(broker) else { return Duration::ZERO };
        let first_link = self.links.to(route.next_hop).map_or(Duration::ZERO, |link| cx.round_trips.of_link(link));
        if cx.config.measured { first_link.max(route.delay()) } else { first_link }
    }

    /// Floods the records of a broker that has become reachable, if they were left out of an offer.
    pub(crate) fn send_withheld_records(&mut self, broker: BrokerId, cx: &mut Context) {
        if self.topology.take_withheld(broker) {
            for link in self.links.ids() {
                self.send_link_state(link, broker, cx);
                self.send_scope(link, broker, cx);
            }
        }
    }

    /// Stops waiting for a broker that the driver does not admit.
    pub(crate) fn on_outsider(&mut self, broker: BrokerId) {
        self.topology.exclude(broker);
    }

    /// Removes a broker whose grace period has expired.
    pub(crate) fn purge(&mut self, broker: BrokerId, cx: &mut Context) {
        self.remember_region(broker, cx);
        self.topology.purge(broker);
        self.surcharges.forget(broker);
        cx.timers.set(Timer::Unreachable(broker), None);
    }

    /// Whether this broker has the link state of another.
    pub(crate) fn knows(&self, broker: BrokerId) -> bool {
        self.topology().link_state(broker).is_some()
    }

    /// The ids on the path to a broker, ending with that broker. It is empty if there is no path.
    pub(crate) fn path_to(&self, broker: BrokerId, cx: &Context) -> Vec<String> {
        let topology = self.topology();
        let last = topology.route(broker).map(|_| broker);
        let back = std::iter::successors(last, |&at| topology.predecessor(at)).take_while(|&at| at != cx.identity.id);
        let mut path: Vec<String> = back.map(|at| at.to_string()).collect();
        path.reverse();
        path
    }

    /// Whether the announced scope covers a filter.
    pub(crate) fn has_in_scope(&self, filter: &Filter, cx: &Context) -> bool {
        match self.topology().scope(cx.identity.id) {
            ScopeView::Nobody => false,
            ScopeView::Anything => true,
            ScopeView::Filters(roots) => {
                filter.conjunctions().iter().all(|own| roots.iter().any(|root| covers(root, own)))
            }
        }
    }

    /// Whether the announced scope contains an event.
    pub(crate) fn has_event_in_scope(&self, event: &Event, cx: &Context) -> bool {
        self.topology().scope(cx.identity.id).contains(event)
    }
}
