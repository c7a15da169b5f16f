//! Which brokers can be reached, and what follows when that changes.

use crate::BrokerId;
use crate::broker::Broker;
use crate::context::Timer;
use crate::routing::{RouteChange, ScopeView};
use enroute_covering::covers;
use enroute_filter::{Event, Filter};

impl Broker {
    /// Whether links or link states have changed since the routes were computed.
    pub(crate) fn has_stale_routes(&self) -> bool {
        self.mesh.unsettled.links || self.mesh.unsettled.routes
    }

    /// Updates the own link state if the own links have changed, and returns whether they had.
    pub(crate) fn update_own_links(&mut self) -> bool {
        let has_changed = std::mem::take(&mut self.mesh.unsettled.links);
        if has_changed {
            self.update_link_state();
        }
        has_changed
    }

    /// Routes the control messages again that were batched for links which are gone.
    pub(crate) fn reroute_control(&mut self) {
        for message in std::mem::take(&mut self.mesh.unsettled.stray) {
            self.forward_control(message);
        }
    }

    /// Recomputes the routes if a link state has changed.
    pub(crate) fn update_routes(&mut self) -> Option<RouteChange> {
        if !std::mem::take(&mut self.mesh.unsettled.routes) {
            return None;
        }
        let change = self.mesh.topology.update_routes(self.cx.now);
        for &broker in &change.vanished {
            self.cx.timers.set(Timer::Unreachable(broker), Some(self.cx.now + self.cx.config.unreachable));
            self.cx.timers.set(Timer::Purge(broker), Some(self.cx.now + self.cx.config.grace));
        }
        for &broker in &change.appeared {
            self.cx.timers.set(Timer::Unreachable(broker), None);
            self.cx.timers.set(Timer::Purge(broker), None);
        }
        Some(change)
    }

    /// There is a path to a broker and was none. A neighbour may not know of it: what is out of reach is not offered.
    pub(crate) fn send_withheld_records(&mut self, broker: BrokerId) {
        if self.mesh.topology.take_withheld(broker) {
            for link in self.mesh.links.ids() {
                self.send_link_state(link, broker);
                self.send_scope(link, broker);
            }
        }
    }

    /// What a broker says is not let in.
    pub(crate) fn on_outsider(&mut self, broker: BrokerId) {
        self.mesh.topology.exclude(broker);
    }

    /// Forgets a broker that has been out of reach for the time of grace.
    pub(crate) fn purge(&mut self, broker: BrokerId) {
        self.mesh.topology.purge(broker);

        self.cx.timers.set(Timer::Unreachable(broker), None);
    }

    /// Whether a broker knows streams.
    pub(crate) fn knows_streams(&self, broker: BrokerId) -> bool {
        self.mesh.topology().link_state(broker).is_some_and(|record| record.is_reliable())
    }

    /// The brokers on the way to another one, itself last; none if there is no way.
    pub(crate) fn path_to(&self, broker: BrokerId) -> Vec<String> {
        let topology = self.mesh.topology();
        let last = topology.route(broker).map(|_| broker);
        let back = std::iter::successors(last, |&at| topology.before(at)).take_while(|&at| at != self.cx.identity.id);
        let mut path: Vec<String> = back.map(|at| at.to_string()).collect();
        path.reverse();
        path
    }

    /// Whether everything that matches a filter is within the scope that others know.
    pub(crate) fn has_in_scope(&self, filter: &Filter) -> bool {
        match self.mesh.topology().scope(self.cx.identity.id) {
            ScopeView::Nobody => false,
            ScopeView::Anything => true,
            ScopeView::Filters(roots) => {
                filter.conjunctions().iter().all(|own| roots.iter().any(|root| covers(root, own)))
            }
        }
    }

    /// Whether an event is within the scope that others know.
    pub(crate) fn has_event_in_scope(&self, event: &Event) -> bool {
        match self.mesh.topology().scope(self.cx.identity.id) {
            ScopeView::Nobody => false,
            ScopeView::Anything => true,
            ScopeView::Filters(roots) => roots.iter().any(|root| root.matches(event)),
        }
    }

    /// Whether a broker can be a reader. Of leaf brokers' streams, whoever speaks for them is one itself.
    pub(crate) fn reads_streams(&self, broker: BrokerId) -> bool {
        broker == self.cx.identity.id || self.knows_streams(broker)
    }
}
