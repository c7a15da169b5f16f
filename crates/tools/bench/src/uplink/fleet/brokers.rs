//! A hub and its sites, each with an MQTT port. Only the first site's uplink leads through the proxy.

use crate::Failure;
use crate::forward::network::free_port;
use crate::forward::process::Process;
use crate::uplink::enroute::tcp_port;
use crate::uplink::mosquitto::Launcher;
use crate::uplink::site::{Setup, System};
use enroute_gateway::{Gateway, GatewayConfig};
use enroute_node::{Node, Settings};
use enroute_real::Proxy;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;

/// The configuration that the manual recommends for a site.
const SITE: &str = "link_profile = 'metered'\nkeep_unwanted_local = true\nretained = 'wanted'\nclient_ids = 'site'";

#[derive(Default)]
pub(super) struct Fleet {
    pub(super) hub_port: u16,
    pub(super) site_ports: Vec<u16>,
    nodes: Vec<(Gateway, Arc<Node>)>,
    processes: Vec<Process>,
}

impl Fleet {
    pub(super) async fn start(system: System, setup: &Setup, link: &Proxy, sites: usize) -> Result<Fleet, Failure> {
        let (directory, mut fleet) = (setup.new_directory(system, link)?, Fleet::default());
        let uplinks = |hub: u16| {
            link.lead_to((Ipv4Addr::LOCALHOST, hub).into());
            (0..sites).map(move |site| (site, if site == 0 { link.address().port() } else { hub }))
        };
        if system == System::Enroute {
            fleet.hub_port = fleet.add_node(&directory.join("hub"), "listen = '127.0.0.1:0'").await?;
            for (site, uplink) in uplinks(tcp_port(&fleet.nodes[0].1)?) {
                let text = format!("listen = []\nleaf = '127.0.0.1:{uplink}'\n{SITE}");
                let port = fleet.add_node(&directory.join(site.to_string()), &text).await?;
                fleet.site_ports.push(port);
            }
        } else {
            let launcher = Launcher { directory: &directory, in_flight: system.in_flight(), keep_alive: None };
            let tls_port = free_port()?;
            fleet.hub_port = free_port()?;
            fleet.processes.push(launcher.hub(fleet.hub_port, tls_port)?);
            for (site, uplink) in uplinks(tls_port) {
                let (port, topics) = (free_port()?, format!("topic up/# out 1\ntopic down/{site}/# in 1\n"));
                fleet.processes.push(launcher.edge(&format!("site-{site}"), port, uplink, &topics)?);
                fleet.site_ports.push(port);
            }
        }
        Ok(fleet)
    }

    /// Starts a broker with a gateway, and returns its MQTT port.
    async fn add_node(&mut self, data_dir: &Path, configuration: &str) -> Result<u16, Failure> {
        let (config, settings) = Settings::from_toml(configuration)?;
        let node = Arc::new(Node::builder().config(config).settings(settings).data_dir(data_dir).start().await?);
        let (mut config, broker) = (GatewayConfig::default(), node.clone());
        config.mqtt = Some((Ipv4Addr::LOCALHOST, 0).into());
        let connect = move |_, options| {
            let broker = broker.clone();
            async move { broker.client_with(options).await }
        };
        let gateway = Gateway::start(config, connect).await?;
        let port = gateway.mqtt_address().ok_or("the gateway has no MQTT port")?.port();
        self.nodes.push((gateway, node));
        Ok(port)
    }

    pub(super) async fn stop(self) {
        for (gateway, node) in self.nodes.into_iter().rev() {
            gateway.shutdown().await;
            node.shutdown().await;
        }
    }
}
