//! Starts brokers in an already converged network. Simulations use this when a cold start would take longer than the
//! scenario itself.

use super::Router;
use super::link_states::LinkStateDb;
use crate::context::{Context, Timer};
use crate::{LinkId, LinkState, Neighbour};
use std::sync::Arc;

/// The link states of all brokers of a converged network.
#[derive(Clone, Debug, Default)]
pub struct Members(LinkStateDb);

impl Members {
    /// Collects one link state per broker.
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
        self.starting = false;
        self.peers_tried = true;
        cx.timers.set(Timer::StartPhaseEnd, None);
        self.renew_link_state(cx);
        self.topology.link_state(cx.identity.id)
    }

    /// See [`Broker::know_settled`](crate::Broker::know_settled).
    pub(crate) fn load_members(&mut self, members: &Members, cx: &Context) {
        self.topology.load(members.0.clone(), cx.now);
        self.unsettled.links = false;
        self.unsettled.routes = false;
    }
}
