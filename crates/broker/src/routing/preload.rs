//! Brokers that begin in the middle of a network at rest, as a start from nothing would have left them: for simulations
//! of networks whose start from nothing takes longer than what is to be seen in them.

use super::Router;
use super::link_states::LinkStateDb;
use crate::context::Context;
use crate::context::Timer;
use crate::{LinkId, LinkState, Neighbour};
use std::sync::Arc;

/// The link states of all brokers of a network at rest.
#[derive(Clone, Debug, Default)]
pub struct Members(LinkStateDb);

impl Members {
    /// Gathers link states, one of each broker.
    pub fn new(records: impl IntoIterator<Item = Arc<LinkState>>) -> Members {
        let mut members = LinkStateDb::default();
        for record in records {
            members.insert(record);
        }
        Members(members)
    }
}

impl Router {
    /// See [`Broker::link_settled`](crate::Broker::link_settled).
    pub(crate) fn add_synced_links(
        &mut self,
        links: impl IntoIterator<Item = (LinkId, Neighbour)>,
        cx: &mut Context,
    ) -> Option<&Arc<LinkState>> {
        for (link, neighbour) in links {
            self.insert_link(link, neighbour, true, None, cx);
        }
        (self.starting, self.peers_tried) = (false, true);
        cx.timers.set(Timer::StartPhaseEnd, None);
        self.renew_link_state(cx);
        self.topology.link_state(cx.identity.id)
    }

    /// See [`Broker::know_settled`](crate::Broker::know_settled).
    pub(crate) fn load_members(&mut self, members: &Members, cx: &Context) {
        self.topology.load(members.0.clone(), cx.now);
        (self.unsettled.links, self.unsettled.routes) = (false, false);
    }
}
