//! A leaf broker and its parent, embedded in this process, each with a log on disk.

use super::site::{Arrivals, Guarantee, Key};
use crate::Failure;
use enroute_filter::JsonReader;
use enroute_node::{Client, Compression, Mode, Node, NodeConfig, Settings};
use enroute_real::Proxy;
use libp2p::multiaddr::Protocol;
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;
use tokio::task::JoinSet;

/// The subscriber acknowledges cumulatively, after this many events.
const ACK_INTERVAL: u64 = 256;
/// The most publications that await their receipts.
const MAX_IN_FLIGHT: usize = 2_048;

pub(super) struct EnrouteSite {
    leaf: Node,
    hub: Node,
    publisher: Client,
    subscribers: JoinSet<()>,
}

impl EnrouteSite {
    pub(super) async fn start(
        directory: &Path,
        link: &Proxy,
        compression: Compression,
        keep_alive: Option<Duration>,
        arrivals: &Arrivals,
    ) -> Result<EnrouteSite, Failure> {
        let builder = |name: &str| {
            let (mut config, mut settings) = (NodeConfig::default(), Settings::default());
            config.keep_alive_ms = keep_alive.map_or(config.keep_alive_ms, |interval| interval.as_millis() as u64);
            settings.compression = Some(compression);
            Node::builder().config(config).settings(settings).data_dir(directory.join(name))
        };
        let hub = builder("hub").listen("/ip4/127.0.0.1/tcp/0".parse()?).start().await?;
        link.lead_to((Ipv4Addr::LOCALHOST, tcp_port(&hub)?).into());
        let mut subscribers = JoinSet::new();
        let reader = hub.client().await?;
        let durable_arrivals = arrivals.clone();
        let mut records = reader.consumer("alarm IS NULL".parse()?).durable("records").ignore_losses().await?;
        subscribers.spawn(async move {
            let mut count = 0;
            while let Some(Ok(message)) = records.next().await {
                durable_arrivals.record(message.event().as_bytes());
                count += 1;
                if count % ACK_INTERVAL == 0 && message.ack_cumulative().await.is_err() {
                    return;
                }
            }
        });
        let (alarms, alarm_arrivals) = (hub.client().await?, arrivals.clone());
        alarms.subscribe("alarms", "alarm IS NOT NULL".parse()?).await?;
        subscribers.spawn(async move {
            while let Some(delivery) = alarms.next().await {
                alarm_arrivals.record(delivery.event.as_bytes());
            }
        });
        let uplink = format!("/ip4/127.0.0.1/tcp/{}", link.address().port()).parse()?;
        let leaf = builder("leaf").leaf([uplink]).start().await?;
        let publisher = leaf.client().await?;
        Ok(EnrouteSite { leaf, hub, publisher, subscribers })
    }

    /// Returns when the leaf has accepted all records.
    pub(super) async fn publish(&self, guarantee: Guarantee, records: &[String]) -> Result<Vec<Key>, Failure> {
        let mode = match guarantee {
            Guarantee::Durable => Mode::Durable,
            Guarantee::BestEffort => Mode::BestEffort,
        };
        let (reader, mut keys) = (JsonReader::default(), Vec::new());
        for batch in records.chunks(MAX_IN_FLIGHT) {
            let mut receipts = Vec::new();
            for record in batch {
                let event = reader.read(record)?;
                keys.push(Key::of(event.as_bytes()));
                receipts.push(self.publisher.publish_as_nowait(mode, event).await?);
            }
            for receipt in receipts {
                receipt.await?;
            }
        }
        Ok(keys)
    }

    pub(super) async fn stop(mut self) {
        self.subscribers.shutdown().await;
        self.leaf.shutdown().await;
        self.hub.shutdown().await;
    }
}

pub(super) fn tcp_port(hub: &Node) -> Result<u16, Failure> {
    match hub.addresses()[0].iter().nth(1) {
        Some(Protocol::Tcp(port)) => Ok(port),
        _ => Err("the hub has no TCP port".into()),
    }
}
