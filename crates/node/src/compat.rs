//! The old names of renamed methods.

use crate::{NodeBuilder, Permit};
use enroute_broker::Denial;
use enroute_transport::Handover;
use libp2p::Multiaddr;

impl NodeBuilder {
    /// Old name of [`NodeBuilder::proxied`].
    #[doc(hidden)]
    #[must_use]
    pub fn relayed(self, handover: Handover, replicas: Vec<Multiaddr>) -> NodeBuilder {
        self.proxied(handover, replicas)
    }
}

impl Permit {
    /// Old name of [`Permit::admin`].
    ///
    /// # Errors
    /// As [`Permit::admin`].
    #[doc(hidden)]
    pub fn operate(&self) -> Result<(), Denial> {
        self.admin()
    }
}
