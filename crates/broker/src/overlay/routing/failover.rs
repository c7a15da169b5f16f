//! The failover of a replicated broker, as the other brokers see it: a restart on another machine, while the links to
//! the old leader may still be up.

use super::Router;
use crate::context::Context;
use crate::{BrokerId, LinkId, LinkState, Time, is_replicated};
use std::time::Duration;

/// The longest time for which a search for the home of a name waits for a failover.
pub(crate) const FAILOVER_TIMEOUT: Duration = Duration::from_secs(10);

impl Router {
    pub(crate) fn is_replicated(&self, broker: BrokerId) -> bool {
        self.topology().link_state(broker).is_some_and(|record| is_replicated(record.start_nonce))
    }

    /// The replicated brokers that have just become unreachable, each with the end of the wait for its successor.
    pub(crate) fn failing_over(&self, cx: &Context) -> impl Iterator<Item = (BrokerId, Time)> {
        let absent = self.topology.unreachable().map(|(broker, since)| (broker, since + FAILOVER_TIMEOUT));
        absent.filter(|(broker, until)| cx.now < *until && self.is_replicated(*broker))
    }

    /// The link to a leader that the author of a link state has replaced. The driver does not dial the successor while
    /// that link is up. An unsigned record does not prove its author, and so closes no link.
    pub(crate) fn link_to_predecessor(&self, record: &LinkState) -> Option<LinkId> {
        let link = self.links.to(record.origin).filter(|_| record.seal.is_some())?;
        let old = &self.links.get(link)?.neighbour;
        let is_replaced = old.start_nonce != record.start_nonce && old.incarnation < record.version.incarnation;
        (is_replaced && is_replicated(old.start_nonce)).then_some(link)
    }
}
