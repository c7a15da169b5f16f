//! `enroute run`: runs a broker until it is interrupted.

mod reload;
#[cfg(feature = "replicas")]
mod replica;
mod restart;
mod systemd;

use super::config::{self, Configuration, Environment};
use super::{gateway, replicas, tables};
use crate::connection::DEFAULT_LISTEN;
use crate::failure::{Context, Failure};
use crate::memory::SmallPages;
use crate::output::{Output, report, tell};
use crate::runtime::{Hangups, Interrupts, multi_thread};
use crate::table::counted;
use crate::values;
use clap::Args;
use enroute_node::{Multiaddr, Node, NodeConfig, PeerId, StopReason};
use enroute_types::BrokerId;
use futures::future::OptionFuture;
use reload::Reloader;
use std::path::PathBuf;
use std::sync::{Arc, mpsc};
use tokio::task::JoinSet;

const SHUTTING_DOWN: &str = "shutting down; interrupt again to stop immediately";
const LOCAL_ONLY: &str =
    "only this machine can connect to the broker's port; for other machines, use --listen 0.0.0.0:PORT";
const NOTHING_STORED: &str = "this broker stores nothing, and loses its queued events when it stops; for durable \
    events and stored MQTT sessions, use --data-dir DIR";

/// Options override environment variables, which override the configuration file.
#[derive(Args)]
#[command(after_help = "Every setting can also be an environment variable: ENROUTE_RUN_PEERS=a:7440,b:7440, \
                        ENROUTE_RUN_GATEWAY_HTTP=7480.\nOptions override variables, which override the file.")]
pub(crate) struct Options {
    /// The TOML configuration file, which options override. `enroute config example` prints one
    #[arg(long, value_name = "FILE", env = config::CONFIG_VARIABLE, value_parser = config::path_parser())]
    config: Option<PathBuf>,
    /// After each SIGHUP, write `ok` or the error to this file, so that a service manager can report a failed reload
    #[arg(long, value_name = "FILE", requires = "config")]
    reload_result: Option<PathBuf>,
    /// Exit with 0 even if the shutdown loses events that could not be sent
    #[arg(long)]
    ignore_lost_backlog: bool,
    /// The broker's name in logs and status [default: the host name]
    #[arg(long)]
    name: Option<String>,
    /// Listen for brokers and clients on this address; repeatable [default: /ip4/127.0.0.1/tcp/7440]
    #[arg(long, value_name = "ADDRESS", value_parser = NodeConfig::parse_listen)]
    listen: Vec<Multiaddr>,
    /// Stay connected to this broker (/p2p/ID is optional); repeatable. One peer is enough to join a network,
    /// if the other brokers can dial this one at --listen or --announce
    #[arg(long, value_name = "ADDRESS", value_parser = values::address)]
    peer: Vec<Multiaddr>,
    /// Also announce this address to other brokers, for example behind NAT or a reverse proxy; repeatable
    #[arg(long, value_name = "ADDRESS", value_parser = values::address)]
    announce: Vec<Multiaddr>,
    /// Trust the certificates in this PEM file for wss:// addresses, instead of the system's
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Connect only to the configured peers, and not to other brokers of the network
    #[arg(long)]
    no_mesh: bool,
    /// Link to the brokers of this region, and reach each other region over one link
    #[arg(long, value_name = "NAME", conflicts_with = "leaf")]
    region: Option<String>,
    /// Run as a leaf broker, attached to the first of these brokers that is reachable
    #[arg(long, value_name = "ADDRESS", num_args = 1.., value_parser = values::address, conflicts_with = "peer")]
    leaf: Vec<Multiaddr>,
    /// Store the identity, durable events and durable subscriptions in this directory, creating it if needed
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Accept broker links only from this peer id and from the configured peers or hubs; repeatable
    #[arg(long, value_name = "PEER_ID", value_parser = values::peer_id)]
    allow: Vec<PeerId>,
    /// Join a closed network with this output of `enroute invite`. It is stored in the data directory, so later
    /// starts need not repeat it
    #[arg(long, value_name = "LINE")]
    invitation: Option<String>,
    #[command(flatten)]
    membership: super::network::MembershipOptions,
    #[command(flatten)]
    gateway: gateway::GatewayOptions,
    #[command(flatten)]
    replicas: replicas::Config,
}

pub(crate) fn run(options: Options) -> Result<(), Failure> {
    // Huge pages would keep the memory of the recovery resident.
    let small_pages = SmallPages::begin();
    crate::memory::spawn_purge_thread();
    let ignores_loss = options.ignore_lost_backlog;
    multi_thread(async {
        // First of all, because SIGHUP would otherwise end the process. A reload requested now happens after the start.
        let mut hangups = Hangups::new();
        let environment = Environment::of_process();
        let configuration = options.load(&environment)?;
        if !environment.is_empty() {
            tracing::info!("settings from the environment: {}", environment.names().join(", "));
        }
        if let Some(relative) = &configuration.relative_data_dir {
            relative.check_start(configuration.node.data_dir.as_deref()).context("cannot start the broker")?;
        }
        let reloader = Reloader::new(options, environment, &configuration);
        if is_local_only(&configuration.node) {
            tracing::info!("{LOCAL_ONLY}");
        }
        if configuration.node.data_dir.is_none() {
            tracing::info!("{NOTHING_STORED}");
        }
        crate::memory::set_tight(configuration.settings.memory_limit.is_some());
        if configuration.replicas.is_replicated()? {
            #[cfg(feature = "replicas")]
            return replica::run(configuration, reloader, hangups, ignores_loss, small_pages).await;
            #[cfg(not(feature = "replicas"))]
            return Err(replicas::unavailable());
        }
        let Configuration { node: config, settings, gateway, tables, .. } = configuration;
        let (reloader, mut interrupts) = (Arc::new(reloader), Interrupts::new()?);
        let node = reloader.builder(config, settings).start().await;
        let node = Arc::new(node.context("cannot start the broker")?);
        let mut broker = Broker::start(&node, &tables, gateway.start(&node), &reloader).await?;
        let mut lines = identity_lines(node.peer_id(), &node.addresses());
        lines.extend(broker.gateway.announcements());
        Announcer::new().print(lines);
        drop(small_pages);
        let watched = Arc::downgrade(&node);
        systemd::report_ready(move || {
            let node = watched.upgrade();
            async move { OptionFuture::from(node.as_ref().map(|node| node.filter_count())).await.flatten().is_some() }
        });
        let stop = broker.serve(&reloader, &mut hangups, &mut interrupts).await;
        broker.finish(stop, &mut interrupts, ignores_loss).await
    })
}

/// A node with its tables and its gateway.
struct Broker {
    node: Arc<Node>,
    tables: JoinSet<Failure>,
    gateway: Arc<gateway::Running>,
}

/// The reason why a broker stops serving.
enum Stop {
    Requested,
    TableFailed(Failure),
    NodeStopped(StopReason),
}

impl Broker {
    async fn start(
        node: &Arc<Node>,
        tables: &tables::Config,
        start_gateway: impl Future<Output = Result<gateway::Running, Failure>>,
        reloader: &Reloader,
    ) -> Result<Broker, Failure> {
        #[cfg(target_os = "linux")]
        tokio::spawn(crate::memory::defer_huge_pages(Arc::clone(node), SmallPages::begin()));
        tokio::spawn(crate::memory::purge_near_limit(Arc::clone(node)));
        let tables = tables.start(node).await?;
        let gateway = Arc::new(start_gateway.await?);
        reloader.attach(node, &gateway);
        Ok(Broker { node: Arc::clone(node), tables, gateway })
    }

    /// Handles reloads until the broker has to stop. Cancel safe.
    async fn serve(&mut self, reloader: &Reloader, hangups: &mut Hangups, interrupts: &mut Interrupts) -> Stop {
        tokio::select! {
            biased;
            () = interrupts.next() => Stop::Requested,
            () = reloader.serve(&self.node, &self.gateway, hangups) => Stop::Requested,
            reason = self.node.stopped() => Stop::NodeStopped(reason),
            Some(ended) = self.tables.join_next() => {
                Stop::TableFailed(ended.unwrap_or_else(|error| Failure::new("a table has stopped").because(&error)))
            }
        }
    }

    /// Shuts down gracefully, and returns the result of the command.
    async fn finish(self, stop: Stop, interrupts: &mut Interrupts, ignores_loss: bool) -> Result<(), Failure> {
        let Broker { node, tables, gateway } = self;
        drop(tables);
        if let Stop::NodeStopped(reason) = stop {
            let reason = node.failure().map_or_else(|| reason.to_string(), str::to_owned);
            return Err(Failure::new(format!("the broker stopped: {reason}")));
        }
        tell(SHUTTING_DOWN);
        systemd::report_stopping();
        let shutdown = async {
            gateway.shutdown().await;
            node.shutdown().await;
            match stop {
                Stop::TableFailed(failure) => Err(failure),
                _ if ignores_loss => Ok(()),
                _ => check_nothing_lost(&node),
            }
        };
        interrupts.interruptible(shutdown).await
    }
}

fn check_nothing_lost(node: &Node) -> Result<(), Failure> {
    match node.lost_at_shutdown() {
        0 => Ok(()),
        events => {
            let events = counted(events, "event", "events");
            Err(Failure::new(format!("the broker has stopped, and may have lost {events} that it could not send"))
                .hint("raise `shutdown_timeout` for a slow link, or publish durable events"))
        }
    }
}

impl Options {
    /// Reads the configuration, and lets the command line override the file and the variables.
    fn load(&self, environment: &Environment) -> Result<Configuration, Failure> {
        let mut loaded = config::load(self.config.as_deref(), environment)?;
        let Configuration { node: config, settings, tables, relative_data_dir, .. } = &mut loaded;
        if !self.listen.is_empty() {
            config.listen = self.listen.clone();
        }
        if config.listen.is_empty() {
            let default = DEFAULT_LISTEN.parse().context("invalid default address")?;
            config.listen.push(default);
        }
        // Either option also overrides the file's choice between core and leaf.
        if !self.peer.is_empty() || !self.leaf.is_empty() {
            config.peers = self.peer.clone();
            config.leaf = self.leaf.clone();
        }
        if !self.announce.is_empty() {
            config.announce = self.announce.clone();
        }
        config.mesh &= !self.no_mesh;
        if !self.allow.is_empty() {
            config.allow = self.allow.clone();
        }
        if self.data_dir.is_some() {
            config.data_dir = self.data_dir.clone();
            *relative_data_dir = None;
        }
        tables.joins_network = !config.peers.is_empty() || !config.leaf.is_empty();
        let is_core = config.leaf.is_empty();
        if config.data_dir.is_none() {
            tables.check_without_log()?;
        }
        settings.ca_file = self.ca_file.clone().or(settings.ca_file.take());
        settings.region = self.region.clone().or(settings.region.take());
        settings.name = self.name.clone().or(settings.name.take());
        settings.invitation = self.invitation.clone().or(settings.invitation.take());
        self.membership.apply(settings);
        let gateway = loaded.gateway.with(&self.gateway);
        loaded.settings.expects_mqtt = gateway.serves_mqtt();
        loaded.tables.reads_retained = is_core || gateway.serves_mqtt();
        Ok(Configuration { gateway, replicas: self.replicas.clone().or(loaded.replicas), ..loaded })
    }
}

/// Whether the broker listens only on loopback. One that announces an address has a proxy in front of it.
fn is_local_only(config: &NodeConfig) -> bool {
    config.announce.is_empty() && config.exposed_listener().is_none()
}

fn identity_lines(peer: PeerId, addresses: &[Multiaddr]) -> Vec<String> {
    let mut lines = vec![format!("id {}", BrokerId::of_peer(&peer.to_string())), format!("peer {peer}")];
    lines.extend(addresses.iter().map(|address| format!("listening {address}")));
    lines
}

/// Prints the broker's identity and addresses for users and scripts. A blocked or closed standard output must not stop
/// the broker, so this writes from another thread.
struct Announcer(mpsc::Sender<Vec<String>>);

impl Announcer {
    fn new() -> Announcer {
        let (sender, receiver) = mpsc::channel::<Vec<String>>();
        tokio::task::spawn_blocking(move || {
            let mut output = Output::new();
            let print =
                |lines: Vec<String>| lines.iter().try_for_each(|line| output.line(line)).and_then(|()| output.flush());
            if let Err(failure @ Failure::Problem(_)) = receiver.into_iter().try_for_each(print) {
                report(&failure);
            }
        });
        Announcer(sender)
    }

    fn print(&self, lines: Vec<String>) {
        // The thread has ended if the output is closed.
        let _ = self.0.send(lines);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_is_local_if_it_listens_only_on_loopback_and_announces_nothing() {
        for (settings, expected) in [
            ("listen = ['localhost:1', '[::1]:1', '127.0.0.2:1']", true),
            ("listen = ['127.0.0.1:1', '0.0.0.0:2']", false),
            ("listen = ['127.0.0.1:1']\nannounce = ['proxy.example.org:1']", false),
        ] {
            assert_eq!(is_local_only(&NodeConfig::from_toml(settings).unwrap()), expected, "{settings}");
        }
    }
}
