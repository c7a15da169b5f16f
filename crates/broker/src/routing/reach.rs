//! Which brokers can be reached, and what follows when that changes.

use crate::BrokerId;
use crate::broker::Broker;
use crate::timers::Timer;

impl Broker {
    /// Draws the consequences of changes of the own links, and of anybody's.
    pub(crate) fn settle_mesh(&mut self) {
        while self.mesh.unsettled.links || self.mesh.unsettled.routes {
            if std::mem::take(&mut self.mesh.unsettled.links) {
                self.update_link_state();
            }
            if std::mem::take(&mut self.mesh.unsettled.routes) {
                self.update_routes();
            }
            self.end_start_if_ready();
        }
        for message in std::mem::take(&mut self.mesh.unsettled.stray) {
            self.forward_control(message);
        }
    }

    fn update_routes(&mut self) {
        let change = self.mesh.topology.update_routes(self.now);
        for &broker in change.vanished.iter().chain(&change.appeared) {
            self.view_changed_by(broker);
        }
        for &broker in &change.vanished {
            self.on_gone(broker);
            self.timers.set(Timer::Unreachable(broker), Some(self.now + self.config.unreachable));
            self.timers.set(Timer::Purge(broker), Some(self.now + self.config.grace));
        }
        for &broker in &change.appeared {
            self.timers.set(Timer::Unreachable(broker), None);
            self.timers.set(Timer::Purge(broker), None);
            self.on_appeared(broker);
        }
        for &broker in change.appeared.iter().chain(&change.moved) {
            self.on_path_changed(broker);
        }
        self.scopes_changed();
        self.view_changed();
        self.unpark();
    }

    /// There is a path to a broker and was none. A neighbour may not know of it: what is out of reach is not offered.
    fn on_appeared(&mut self, broker: BrokerId) {
        if self.mesh.topology.take_withheld(broker) {
            for link in self.mesh.links.ids() {
                self.send_link_state(link, broker);
                self.send_scope(link, broker);
            }
        }
        self.answer_scope(broker);
        self.announce_homes_to(broker);
    }

    /// What a broker says is not let in.
    pub(crate) fn on_outsider(&mut self, broker: BrokerId) {
        self.mesh.topology.exclude(broker);
        self.view_changed();
    }

    /// Forgets a broker that has been out of reach for the time of grace.
    pub(crate) fn purge(&mut self, broker: BrokerId) {
        self.mesh.topology.purge(broker);
        self.forget_life(broker);
        self.timers.set(Timer::Unreachable(broker), None);
        self.scopes_changed();
    }
}
