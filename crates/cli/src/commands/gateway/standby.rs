//! The gateway of a replica. The proxy owns its ports for the whole process, and they lead to the leader's gateway.

use super::{ClientTokens, Config, Running, connector};
use crate::failure::{Context, Failure};
use enroute_gateway::{Accepted, Endpoint, GatewayConfig, StandbyGateway};
use enroute_node::{Multiaddr, Node};
use enroute_replicas::{GatewayPort, Incoming, Proxy, Replica};
use futures::{FutureExt, StreamExt, future, stream};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::mpsc;

pub(crate) struct Standby {
    /// `None` if neither HTTP nor MQTT is served.
    gateway: Option<StandbyGateway>,
    secure: &'static str,
    /// Shared with the running gateway, whose reloads also hold for its successors.
    tokens: Arc<Mutex<ClientTokens>>,
}

impl Standby {
    /// Checks the configuration and reads its files.
    pub(crate) fn new(config: &Config) -> Result<Standby, Failure> {
        let gateway = config.listen_addresses().next().map(|_| StandbyGateway::new(&config.gateway));
        Ok(Standby {
            gateway: gateway.transpose().context("cannot start the gateway")?,
            secure: config.scheme_suffix(),
            tokens: Arc::new(Mutex::new(config.tokens.clone())),
        })
    }

    fn endpoints(&self) -> impl Iterator<Item = &Endpoint> {
        self.gateway.iter().flat_map(StandbyGateway::endpoints)
    }

    /// Opens the gateway's ports, and the broker's ports in `listen`.
    pub(crate) fn start_proxy(&self, replica: &Replica, listen: &[Multiaddr]) -> Result<Proxy, Failure> {
        let port = |it: &Endpoint| GatewayPort { address: it.address, scheme: it.scheme, only_v6: it.is_one_family() };
        let gateway = self.gateway.clone();
        let refuse = move |incoming, reason| match &gateway {
            Some(gateway) => gateway.refuse(accepted(incoming), reason),
            None => future::ready(()).boxed(),
        };
        let ports = self.endpoints().map(port).collect();
        Proxy::start(replica.proxy_link(), listen, ports, refuse).context("cannot start the replica")
    }

    pub(crate) fn announcements(&self) -> Vec<String> {
        self.endpoints().map(|endpoint| format!("gateway {}://{}", endpoint.scheme, endpoint.address)).collect()
    }

    pub(crate) fn reload(&self, config: &Config) -> Result<(), String> {
        let Some(gateway) = &self.gateway else { return Ok(()) };
        gateway.reload(&config.gateway).map_err(|error| error.to_string())?;
        *self.tokens.lock() = config.tokens.clone();
        Ok(())
    }

    /// Starts the gateway for one tenure as the leader.
    pub(crate) async fn start(
        &self,
        node: &Arc<Node>,
        mut incoming: mpsc::Receiver<Incoming>,
    ) -> Result<Running, Failure> {
        let Some(gateway) = &self.gateway else { return Ok(Running(None)) };
        gateway.revoke_tokens(&self.tokens.lock().revoked_at(node));
        let connections = stream::poll_fn(move |cx| incoming.poll_recv(cx)).map(accepted).boxed();
        Running::new(gateway.start(connections, connector(node)).await, node, self.secure, Arc::clone(&self.tokens))
    }
}

fn accepted(incoming: Incoming) -> Accepted {
    Accepted { endpoint: incoming.port, stream: Box::new(incoming.stream), client: incoming.client }
}

impl Config {
    /// The reloadable settings that must be equal on all replicas, by name. Addresses and paths may differ.
    pub(crate) fn shared_settings(&self) -> Vec<(String, String)> {
        let GatewayConfig { anonymous, users, views, limits, .. } = &self.gateway;
        let mut settings = vec![
            ("gateway.anonymous", anonymous.to_string()),
            ("gateway.users", format!("{users:?}")),
            ("gateway.views", format!("{views:?}")),
            ("gateway.limits", format!("{limits:?}")),
        ];
        let mut issuers = self.gateway.issuers.clone();
        for issuer in &mut issuers {
            issuer.key_file.clear();
        }
        // Every release omits this setting if it is empty.
        settings.extend((!issuers.is_empty()).then(|| ("gateway.issuers", format!("{issuers:?}"))));
        settings.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }
}
