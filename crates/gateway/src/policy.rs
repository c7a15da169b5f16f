//! The settings that a reload replaces while the gateway runs.

use crate::access::Access;
use crate::config::{GatewayConfig, View};
use crate::tls::Tls;
use std::sync::Arc;
use tokio::sync::watch;

/// One consistent version of these settings.
pub(crate) struct Policy {
    pub(crate) access: Access,
    pub(crate) hosts: Vec<String>,
    pub(crate) origins: Vec<String>,
    pub(crate) views: Vec<View>,
    pub(crate) tls: Tls,
}

/// The current policy. Clones share it.
#[derive(Clone)]
pub(crate) struct SharedPolicy(watch::Sender<Arc<Policy>>);

impl Policy {
    fn new(config: &GatewayConfig, access: Access, tls: Tls) -> Policy {
        let GatewayConfig { hosts, origins, views, .. } = config.clone();
        Policy { access, hosts, origins, views, tls }
    }
}

impl SharedPolicy {
    pub(crate) fn new(config: &GatewayConfig, tls: Tls) -> SharedPolicy {
        SharedPolicy(watch::Sender::new(Arc::new(Policy::new(config, Access::of(config), tls))))
    }

    pub(crate) fn get(&self) -> Arc<Policy> {
        Arc::clone(&self.0.borrow())
    }

    /// Applies a configuration, and revokes the callers whose entries it changes or removes.
    pub(crate) fn replace(&self, config: &GatewayConfig, tls: Tls) {
        self.0.send_modify(|policy| *policy = Arc::new(Policy::new(config, policy.access.reloaded(config), tls)));
    }
}
