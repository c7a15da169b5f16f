//! Brokers that begin in the middle of a network at rest, as a start from nothing would have left them: for simulations
//! of networks whose start from nothing takes longer than what is to be seen in them.

use super::records::Records;
use crate::broker::Broker;
use crate::context::Timer;
use crate::{LinkId, LinkState, Neighbour};
use std::sync::Arc;

/// The link states of all brokers of a network at rest.
#[derive(Clone, Debug, Default)]
pub struct Members(Records);

impl Members {
    /// Gathers link states, one of each broker.
    pub fn new(records: impl IntoIterator<Item = Arc<LinkState>>) -> Members {
        let mut members = Records::default();
        for record in records {
            members.insert(record);
        }
        Members(members)
    }
}

impl Broker {
    /// See [`Broker::link_settled`](crate::Broker::link_settled).
    pub(crate) fn link_at_once(
        &mut self,
        links: impl IntoIterator<Item = (LinkId, Neighbour)>,
    ) -> Option<&Arc<LinkState>> {
        for (link, neighbour) in links {
            self.use_link(link, neighbour, true, None);
        }
        (self.mesh.starting, self.mesh.peers_tried) = (false, true);
        self.cx.timers.set(Timer::Started, None);
        self.renew_link_state();
        self.mesh.topology.link_state(self.cx.identity.id)
    }

    /// See [`Broker::know_settled`](crate::Broker::know_settled).
    pub(crate) fn know_members(&mut self, members: &Members) {
        self.mesh.topology.begin(members.0.clone(), self.cx.now);
        (self.mesh.unsettled.links, self.mesh.unsettled.routes) = (false, false);
    }
}
