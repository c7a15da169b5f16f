//! A broker counts as starting until it has found its place in the mesh: others do not take its view for complete
//! before.

use super::links::Link;
use crate::broker::Broker;

use crate::context::Timer;

impl Broker {
    /// Begins with oneself alone.
    pub(crate) fn begin_start(&mut self) {
        self.cx.timers.set(Timer::Started, Some(self.cx.now + self.cx.config.starting));
        self.renew_link_state();
        self.mesh.topology.update_routes(self.cx.now);
    }

    /// Every configured peer has been dialled.
    pub(crate) fn on_peers_tried(&mut self) {
        self.mesh.peers_tried = true;
    }

    /// Whether the start phase can end: every configured peer has been dialled, and every link is in sync and in the
    /// topology. Until the neighbour lists a link too, publications would not wait for the brokers behind it.
    pub(crate) fn is_ready_to_start(&self) -> bool {
        let stands = |link: &Link| link.in_sync() && self.mesh.topology.route(link.neighbour.broker).is_some();
        self.mesh.starting && self.mesh.peers_tried && self.mesh.links.iter().all(|(_, link)| stands(link))
    }

    /// Ends the start phase. Returns false if it had ended already.
    pub(crate) fn leave_start_phase(&mut self) -> bool {
        let was_starting = std::mem::take(&mut self.mesh.starting);
        if was_starting {
            self.cx.timers.set(Timer::Started, None);
            self.links_changed();
        }
        was_starting
    }
}
