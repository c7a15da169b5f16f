//! `enroute run`: runs a broker until it is interrupted.

mod reload;

use super::config::{self, Configuration, Environment};
use super::gateway;
use crate::arguments;
use crate::failure::{Context, Failure};
use crate::output::{Output, tell};
use crate::runtime::{Hangups, Interrupts, multi_thread};
use crate::table::counted;
use clap::Args;
use enroute_node::{Multiaddr, Node, NodeConfig, PeerId};
use reload::Reloader;
use std::path::PathBuf;
use std::sync::Arc;

/// The default listen address, which is also the default `--broker` of the other commands.
pub(crate) const DEFAULT_LISTEN: &str = "/ip4/127.0.0.1/tcp/7440";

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
    /// Stay connected to this broker (/p2p/ID is optional); repeatable. One peer is enough to join a network
    #[arg(long, value_name = "ADDRESS", value_parser = arguments::address)]
    peer: Vec<Multiaddr>,
    /// Also announce this address to other brokers, for example behind NAT or a reverse proxy; repeatable
    #[arg(long, value_name = "ADDRESS", value_parser = arguments::address)]
    announce: Vec<Multiaddr>,
    /// Trust the certificates in this PEM file for wss:// addresses, instead of the system's
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Connect only to the configured peers, and not to other brokers of the network
    #[arg(long)]
    no_mesh: bool,
    /// Run as a leaf broker, attached to the first of these brokers that is reachable
    #[arg(long, value_name = "ADDRESS", num_args = 1.., value_parser = arguments::address, conflicts_with = "peer")]
    leaf: Vec<Multiaddr>,
    /// Store the identity, durable events and durable subscriptions in this directory, creating it if needed
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Accept broker links only from this peer id and from the configured peers or parents; repeatable
    #[arg(long, value_name = "PEER_ID", value_parser = arguments::peer_id)]
    allow: Vec<PeerId>,
    /// Join a closed network with this output of `enroute invite`. It is stored in the data directory, so later
    /// starts need not repeat it
    #[arg(long, value_name = "LINE")]
    invitation: Option<String>,
    #[command(flatten)]
    membership: super::network::MembershipOptions,
    #[command(flatten)]
    gateway: gateway::GatewayOptions,
}

pub(crate) fn run(options: Options) -> Result<(), Failure> {
    crate::memory::spawn_purge_thread();
    let ignores_loss = options.ignore_lost_backlog;
    multi_thread(async {
        // First of all, because SIGHUP would otherwise end the process. A reload requested now happens after the start.
        let hangups = Hangups::new();
        let environment = Environment::of_process();
        let loaded = config::load(options.config.as_deref(), &environment)?;
        if !environment.is_empty() {
            tracing::info!("settings from the environment: {}", environment.names().join(", "));
        }
        let (file, result_file) = (options.config.clone(), options.reload_result.clone());
        let reloader = Arc::new(Reloader::new(file, environment, &loaded, result_file));
        let Configuration { node: config, settings, gateway, access, tables, .. } = configuration(options, loaded)?;
        let mut interrupts = Interrupts::new()?;
        let node = reloader.install(Node::builder().config(config).settings(settings), access).start().await;
        let node = Arc::new(node.context("cannot start the broker")?);
        #[cfg(target_os = "linux")]
        tokio::spawn(crate::memory::defer_huge_pages(Arc::clone(&node)));
        let mut tables = tables.start(&node).await?;
        let gateway = Arc::new(gateway.start(&node).await?);
        reloader.attach(&node, &gateway);
        announce(&node, gateway.announcements());
        let mut failed_table = None;
        let stopped = tokio::select! {
            biased;
            () = interrupts.next() => None,
            () = reloader.serve(&node, &gateway, hangups) => None,
            reason = node.stopped() => Some(reason),
            Some(ended) = tables.join_next() => {
                failed_table = Some(ended.unwrap_or_else(|error| Failure::new("a table has stopped").because(&error)));
                None
            }
        };
        drop(tables);
        match stopped {
            None => {
                tell("shutting down; interrupt again to stop immediately");
                let shutdown = async {
                    gateway.shutdown().await;
                    node.shutdown().await;
                };
                tokio::select! {
                    () = shutdown => match failed_table {
                        Some(failure) => Err(failure),
                        None if ignores_loss => Ok(()),
                        None => check_nothing_lost(&node),
                    },
                    () = interrupts.next() => Err(Failure::Interrupted),
                }
            }
            Some(reason) => Err(Failure::new(format!("the broker stopped: {reason}"))),
        }
    })
}

fn check_nothing_lost(node: &Node) -> Result<(), Failure> {
    match node.lost_at_shutdown() {
        0 => Ok(()),
        events => {
            let events = counted(events, "event", "events");
            Err(Failure::new(format!("the broker has stopped, and lost {events} that it could not send"))
                .hint("raise `shutdown_timeout` for a slow link, or publish durable events"))
        }
    }
}

/// Lets the command line override the file and the variables.
fn configuration(options: Options, mut loaded: Configuration) -> Result<Configuration, Failure> {
    let Configuration { node: config, settings, .. } = &mut loaded;
    if !options.listen.is_empty() {
        config.listen = options.listen;
    }
    if config.listen.is_empty() {
        let default = DEFAULT_LISTEN.parse().context("invalid default address")?;
        config.listen.push(default);
    }
    // Either option also overrides the file's choice between core and leaf.
    if !options.peer.is_empty() {
        (config.peers, config.leaf) = (options.peer, Vec::new());
    }
    if !options.leaf.is_empty() {
        (config.leaf, config.peers) = (options.leaf, Vec::new());
    }
    if !options.announce.is_empty() {
        config.announce = options.announce;
    }
    config.mesh &= !options.no_mesh;
    if !options.allow.is_empty() {
        config.allow = options.allow;
    }
    config.data_dir = options.data_dir.or(config.data_dir.take());
    settings.ca_file = options.ca_file.or(settings.ca_file.take());
    settings.name = options.name.or(settings.name.take());
    settings.invitation = options.invitation.or(settings.invitation.take());
    options.membership.apply(settings);
    let gateway = loaded.gateway.with(&options.gateway);
    loaded.settings.expects_mqtt = gateway.serves_mqtt();
    Ok(Configuration { gateway, ..loaded })
}

/// Prints the broker's identity and addresses for users and scripts. A blocked or closed standard output must not stop
/// the broker, so this writes from another thread.
fn announce(node: &Node, gateway: Vec<String>) {
    let mut lines = vec![format!("id {}", node.id()), format!("peer {}", node.peer_id())];
    lines.extend(node.addresses().iter().map(|address| format!("listening {address}")));
    lines.extend(gateway);
    let print = move || {
        let mut output = Output::new();
        let printed = lines.iter().try_for_each(|line| output.line(line)).and_then(|()| output.flush());
        if let Err(failure @ Failure::Problem(_)) = printed {
            failure.report();
        }
    };
    tokio::task::spawn_blocking(print);
}
