//! The old names of renamed items.

use crate::{ProxyLink, Replica};

/// Old name of [`Proxy`](crate::Proxy).
pub use crate::Proxy as Relay;
/// Old name of [`ProxyLink`].
pub use crate::ProxyLink as RelayLink;

impl Replica {
    /// Old name of [`Replica::proxy_link`].
    pub fn relay_link(&self) -> ProxyLink {
        self.proxy_link()
    }
}
