//! A broker counts as starting until it has found its place in the mesh: others do not take its view for complete
//! before.

use super::links::Link;
use crate::broker::Broker;
use crate::interest::uplink::Uplink;
use crate::timers::Timer;

impl Broker {
    /// Begins with oneself alone.
    pub(crate) fn begin_start(&mut self) {
        self.timers.set(Timer::Started, Some(self.now + self.config.starting));
        self.renew_link_state();
        self.mesh.topology.update_routes(self.now);
    }

    /// Every configured peer has been dialled.
    pub(crate) fn on_peers_tried(&mut self) {
        self.mesh.peers_tried = true;
        self.end_start_if_ready();
    }

    /// Every configured peer has been tried, and every link is in sync and in the topology: before the neighbour has
    /// listed it too, those behind it would not be waited for. A leaf broker is not about to be taken in.
    pub(super) fn end_start_if_ready(&mut self) {
        if !self.mesh.starting {
            return;
        }
        let stands = |link: &Link| link.in_sync() && self.mesh.topology.route(link.neighbour.broker).is_some();
        let attaching = self.uplink.as_ref().is_some_and(Uplink::is_attaching);
        if self.mesh.peers_tried && !attaching && self.mesh.links.iter().all(|(_, link)| stands(link)) {
            self.end_start();
        }
    }

    pub(crate) fn end_start(&mut self) {
        if std::mem::take(&mut self.mesh.starting) {
            self.timers.set(Timer::Started, None);
            self.links_changed();
            self.view_changed();
            self.begin_searches();
            self.watch_stored_sources();
        }
    }
}
