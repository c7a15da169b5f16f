//! Enroute's broker, publisher and subscriber processes.

use crate::Failure;
use crate::allocation;
use crate::forward::input::{Events, moment_in, wanted};
use crate::forward::role::{Command, Meter, Sender, answer, commands, serve_publisher, serve_subscriber, tell_ready};
use enroute_client::{Builder, Client, Mode, SlowSubscriber};
use enroute_filter::Filter;
use enroute_node::{FullLink, Node, NodeConfig};
use futures::StreamExt;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::runtime;

/// Maximum subscribe requests in flight per client. With a small window, the broker would wait for the client.
pub(crate) const MAX_IN_FLIGHT: usize = 4_096;

/// Runs a broker until the standard input ends.
///
/// # Errors
/// If it does not start.
pub fn serve_broker(port: u16, upstream: Option<&str>, data_dir: Option<PathBuf>) -> Result<(), Failure> {
    let runtime = runtime::Builder::new_multi_thread().enable_all().build()?;
    let node = runtime.block_on(start_broker(port, upstream, data_dir))?;
    tell_ready(&node.addresses()[0].to_string());
    for command in commands() {
        if let Command::Allocations = command {
            answer(&allocation::blocks());
        }
    }
    runtime.block_on(node.shutdown());
    Ok(())
}

/// The settings of all brokers. They apply backpressure instead of dropping events, as the other systems do.
pub(crate) fn broker_config() -> NodeConfig {
    let (slow_subscriber, full_link) = (SlowSubscriber::PushBack, FullLink::PushBack);
    NodeConfig { slow_subscriber, full_link, mesh: false, ..NodeConfig::default() }
}

async fn start_broker(port: u16, upstream: Option<&str>, data_dir: Option<PathBuf>) -> Result<Node, Failure> {
    let config = NodeConfig { data_dir, ..broker_config() };
    let builder = Node::builder().config(config).listen(format!("/ip4/127.0.0.1/tcp/{port}").parse()?);
    let builder = match upstream {
        Some(address) => builder.peer(address.parse()?),
        None => builder,
    };
    Ok(builder.start().await?)
}

/// Runs a publisher until standard input ends. With a `window`, it waits for the receipts after that many events.
///
/// # Errors
/// If it cannot connect.
pub fn publish(address: &str, mode: Mode, events: Events, window: Option<usize>) -> Result<(), Failure> {
    let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
    let client = runtime.block_on(enroute_client::connect(address.parse()?))?;
    tell_ready("");
    serve_publisher(&mut Publisher { runtime, client, mode, events, window, unconfirmed: 0 });
    Ok(())
}

struct Publisher {
    runtime: runtime::Runtime,
    client: Client,
    mode: Mode,
    events: Events,
    window: Option<usize>,
    /// The number of events since the last wait for receipts.
    unconfirmed: usize,
}

impl Sender for Publisher {
    fn send(&mut self, moments: &[u64]) {
        self.runtime.block_on(async {
            for &moment in moments {
                let event = self.events.next(moment);
                self.client.publish_as_nowait(self.mode, event).await.expect("the session lives");
            }
        });
        self.unconfirmed += moments.len();
        if self.window.is_some_and(|window| self.unconfirmed >= window) {
            self.finish();
        }
    }

    /// Waits until every event is acknowledged.
    fn finish(&mut self) {
        self.runtime.block_on(self.client.pending_publications().answered());
        self.unconfirmed = 0;
    }
}

/// Runs a subscriber that counts events. With `is_inline`, its sessions run on the counting thread.
///
/// # Errors
/// If it cannot connect or subscribe.
pub fn subscribe(address: &str, connections: usize, is_inline: bool) -> Result<(), Failure> {
    let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
    let meter = Arc::new(Meter::default());
    let clients = runtime.block_on(async {
        let mut clients = Vec::new();
        for _ in 0..connections {
            let builder = Builder::new(address.parse()?);
            let client = if is_inline { builder.runtime(runtime.handle().clone()) } else { builder }.connect().await?;
            client.subscribe("all", wanted()).await?;
            clients.push(client);
        }
        Ok::<_, Failure>(clients)
    })?;
    for client in clients {
        runtime.spawn(count(client, Arc::clone(&meter)));
    }
    std::thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
    tell_ready("");
    serve_subscriber(&meter);
    Ok(())
}

async fn count(client: Client, meter: Arc<Meter>) {
    let mut moments = Vec::new();
    while let Some(delivery) = client.next().await {
        moments.push(moment_in(&delivery.event));
        while let Some(delivery) = client.try_next() {
            moments.push(moment_in(&delivery.event));
        }
        meter.take(&moments);
        moments.clear();
    }
}

/// Subscribes with up to `window` requests in flight, and waits until all subscriptions are active.
pub(crate) async fn subscribe_all(
    client: &Client,
    filters: impl Iterator<Item = Filter>,
    window: usize,
) -> Result<(), Failure> {
    let subscribe =
        |(number, filter): (usize, Filter)| async move { client.subscribe(&number.to_string(), filter).await };
    let mut placing = futures::stream::iter(filters.enumerate()).map(subscribe).buffer_unordered(window);
    while placing.next().await.transpose()?.is_some() {}
    Ok(())
}
