//! Reloading the configuration of a running broker, on SIGHUP or `enroute access reload`.
//!
//! Both ask the node to read its access rules again, and the node calls [`Reloader::read`] for them. That function
//! applies the gateway's settings and the peers from the same reading of the file. A replica has a node only while it leads, so one
//! reloader outlives many nodes.

use crate::commands::config::{self, Configuration, Environment};
use crate::commands::{gateway, replicas, tables};
use crate::runtime::Hangups;
use enroute_node::{AccessRules, Invitation, Multiaddr, Node, NodeBuilder, NodeConfig, Settings};
use parking_lot::Mutex;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval};

const RELOAD_FAILED: &str = "reload_failed";
const CERTIFICATE_EXPIRING: &str = "certificate_expiring";
const NO_RULES_LEFT: &str = "the file no longer has any access rules";
/// How often the certificate's expiry is compared with the clock.
const CERTIFICATE_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The configured peers of a core broker, with their costs.
struct Peers {
    addresses: Vec<Multiaddr>,
    costs: BTreeMap<String, u32>,
    /// Whether the command line gives the addresses, which then override those of the file.
    is_option: bool,
}

pub(super) struct Reloader {
    file: Option<PathBuf>,
    /// The variables cannot change, but the files that they name can.
    environment: Environment,
    /// The file that receives the result of each SIGHUP.
    result_file: Option<PathBuf>,
    /// The file's settings at the start, to detect changes that need a restart.
    initial: (NodeConfig, Settings, gateway::Config, tables::Config, replicas::Config),
    /// The access rules of the last successful reading.
    rules: Mutex<AccessRules>,
    /// The peers of the last successful reading. `None` for a leaf broker.
    peers: Mutex<Option<Peers>>,
    /// The invitation of a replica, which restricts the rules.
    invitation: Option<Invitation>,
    /// Called with the configuration of each successful reading.
    observer: Box<dyn Fn(&Configuration) + Send + Sync>,
    /// Set once both have started. The references are weak because the node owns this reloader.
    running: Mutex<(Weak<Node>, Weak<gateway::Running>)>,
    /// A client has requested a reload while the gateway was starting.
    is_gateway_stale: AtomicBool,
}

impl Reloader {
    pub(super) fn new(
        file: Option<PathBuf>,
        environment: Environment,
        initial: &Configuration,
        result_file: Option<PathBuf>,
    ) -> Reloader {
        Reloader {
            file,
            environment,
            result_file,
            initial: (
                initial.node.clone(),
                initial.settings.clone(),
                initial.gateway.clone(),
                initial.tables.clone(),
                initial.replicas.clone(),
            ),
            rules: Mutex::new(initial.access.clone()),
            peers: Mutex::default(),
            invitation: None,
            observer: Box::new(|_| {}),
            running: Mutex::default(),
            is_gateway_stale: AtomicBool::new(false),
        }
    }

    /// Records the peers with which the broker starts.
    pub(super) fn with_peers(self, start: &Configuration, is_option: bool) -> Reloader {
        let peers = Peers { addresses: start.node.peers.clone(), costs: start.settings.peer_costs.clone(), is_option };
        Reloader { peers: Mutex::new(start.node.leaf.is_empty().then_some(peers)), ..self }
    }

    /// Makes a node start with the rules and the peers that are already loaded, and read the file on each reload.
    pub(super) fn builder(self: &Arc<Reloader>, mut config: NodeConfig, mut settings: Settings) -> NodeBuilder {
        if let Some(peers) = &*self.peers.lock() {
            (config.peers, settings.peer_costs) = (peers.addresses.clone(), peers.costs.clone());
        }
        let builder = Node::builder().config(config).settings(settings);
        if !self.has_sources() {
            return builder;
        }
        let (reloader, first) = (Arc::clone(self), Mutex::new(Some(self.rules.lock().clone())));
        builder.access(move || {
            let first = first.lock().take();
            first.map_or_else(|| reloader.read().inspect_err(|error| reloader.report_failure(error)), Ok)
        })
    }

    pub(super) fn attach(&self, node: &Arc<Node>, gateway: &Arc<gateway::Running>) {
        *self.running.lock() = (Arc::downgrade(node), Arc::downgrade(gateway));
        check_certificate(node, gateway);
    }

    /// Handles SIGHUP and watches the certificate. Returns when the terminal has closed.
    pub(super) async fn serve(&self, node: &Node, gateway: &gateway::Running, hangups: &mut Hangups) {
        if self.is_gateway_stale.swap(false, Ordering::SeqCst) {
            self.reload(node);
        }
        let mut checks = interval(CERTIFICATE_CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                has_terminal = hangups.next() => match has_terminal {
                    true => self.reload(node),
                    false => return,
                },
                _ = checks.tick(), if gateway.has_certificate() => check_certificate(node, gateway),
            }
        }
    }

    fn has_sources(&self) -> bool {
        self.file.is_some() || !self.environment.is_empty()
    }

    fn reload(&self, node: &Node) {
        self.handle_hangup(|| node.reload_access().map(drop).map_err(|error| error.to_string()));
    }

    /// Runs a reload that SIGHUP has requested, and reports its result.
    pub(super) fn handle_hangup(&self, reload: impl FnOnce() -> Result<(), String>) {
        if !self.has_sources() {
            return tracing::warn!("ignoring SIGHUP: the broker was started without --config");
        }
        let result = reload();
        if let Err(error) = &result {
            self.report_failure(error);
            tracing::error!("reload failed, keeping the previous configuration: {error}");
        }
        if let Some(file) = &self.result_file
            && let Err(error) = write_whole(file, result.as_ref().map_or_else(String::as_str, |()| "ok"))
        {
            tracing::error!("cannot write the result of the reload to {}: {error}", file.display());
        }
    }

    /// Reads the file, applies the gateway's settings and the peers, and returns the access rules for the node to apply.
    fn read(&self) -> Result<AccessRules, String> {
        let new = self.load()?;
        if self.drops_all_rules(&new) {
            // The node refuses to drop all its rules, so the gateway must not change either.
            self.report_failure(NO_RULES_LEFT);
            return Ok(new.access);
        }
        match self.running() {
            Some((node, gateway)) => {
                gateway.reload(&new.gateway)?;
                if self.applies_peers_of(&new) {
                    node.set_peers(&new.node.peers, &new.settings.peer_costs).map_err(|error| error.to_string())?;
                }
                node.clear_problem(RELOAD_FAILED);
                check_certificate(&node, &gateway);
            }
            None => self.is_gateway_stale.store(true, Ordering::SeqCst),
        }
        self.accept(&new);
        Ok(new.access)
    }

    fn load(&self) -> Result<Configuration, String> {
        let mut new = config::load(self.file.as_deref(), &self.environment).map_err(|failure| failure.text())?;
        if let Some(peers) = &*self.peers.lock() {
            if peers.is_option {
                (new.node.peers, new.node.leaf) = (peers.addresses.clone(), Vec::new());
            }
            new.settings.check_links(&new.node).map_err(|error| match error {
                enroute_node::NodeError::Config(reason) => reason,
                other => other.to_string(),
            })?;
        }
        // Rules that a node would refuse must not be kept for the next one.
        if let Some(invitation) = &self.invitation {
            new.access.check_with_invitation(invitation).map_err(|error| error.to_string())?;
        }
        Ok(new)
    }

    fn drops_all_rules(&self, new: &Configuration) -> bool {
        new.access.count() == 0 && self.rules.lock().count() > 0
    }

    /// A change between core and leaf needs a restart.
    fn applies_peers_of(&self, new: &Configuration) -> bool {
        self.peers.lock().is_some() && new.node.leaf.is_empty()
    }

    fn accept(&self, new: &Configuration) {
        if let Some(peers) = self.peers.lock().as_mut().filter(|_| new.node.leaf.is_empty()) {
            if (&peers.addresses, &peers.costs) != (&new.node.peers, &new.settings.peer_costs) {
                tracing::info!(
                    peers = new.node.peers.len(),
                    costs = new.settings.peer_costs.len(),
                    "reloaded the peers"
                );
            }
            (peers.addresses, peers.costs) = (new.node.peers.clone(), new.settings.peer_costs.clone());
        }
        self.rules.lock().clone_from(&new.access);
        (self.observer)(new);
        let changed = self.changes_needing_restart(new);
        if !changed.is_empty() {
            tracing::warn!("these changed settings take effect only after a restart: {}", changed.join(", "));
        }
    }

    fn changes_needing_restart(&self, new: &Configuration) -> Vec<String> {
        let (node, settings, gateway, tables, replicas) = &self.initial;
        let of_gateway = gateway.changes_needing_restart(&new.gateway).into_iter().map(str::to_owned);
        let of_node = changed_fields(node, &new.node).chain(changed_fields(settings, &new.settings));
        let is_applied = |name: &str| self.applies_peers_of(new) && ["peers", "peer_costs", "leaf"].contains(&name);
        let of_node = of_node.filter(|name| !is_applied(name)).chain(changed_fields(replicas, &new.replicas));
        of_node.chain(of_gateway).chain((*tables != new.tables).then(|| "table".to_owned())).collect()
    }

    pub(super) fn report_failure(&self, error: &str) {
        if let Some((node, _)) = self.running() {
            let cause = format!("The last reload failed, so the previous configuration is still in use: {error}");
            node.report_problem(RELOAD_FAILED, cause, "Correct the file and reload again.");
        }
    }

    fn running(&self) -> Option<(Arc<Node>, Arc<gateway::Running>)> {
        let (node, gateway) = &*self.running.lock();
        node.upgrade().zip(gateway.upgrade())
    }
}

#[cfg(feature = "replicas")]
impl Reloader {
    pub(super) fn for_replica(
        self,
        invitation: Option<Invitation>,
        observer: impl Fn(&Configuration) + Send + Sync + 'static,
    ) -> Reloader {
        Reloader { invitation, observer: Box::new(observer), ..self }
    }

    /// Reloads while this replica runs no node. The next node starts with the result.
    pub(super) fn reload_standby(&self, gateway: &gateway::standby::Standby) -> Result<(), String> {
        if !self.has_sources() {
            return Ok(());
        }
        let new = self.load()?;
        if self.drops_all_rules(&new) {
            return Err(format!("{NO_RULES_LEFT}, which would allow all clients everything: restart to confirm"));
        }
        gateway.reload(&new.gateway)?;
        self.accept(&new);
        Ok(())
    }
}

fn check_certificate(node: &Node, gateway: &gateway::Running) {
    match gateway.certificate_warning() {
        Some(cause) => {
            let remedy = "Renew the gateway's certificate, then send SIGHUP or run `enroute access reload`.";
            node.report_problem(CERTIFICATE_EXPIRING, cause, remedy);
        }
        None => node.clear_problem(CERTIFICATE_EXPIRING),
    }
}

/// The names of the fields that differ. Their values are left out because some are secret.
fn changed_fields<T: Serialize>(old: &T, new: &T) -> impl Iterator<Item = String> {
    let [old, new] = [old, new].map(|value| toml::Table::try_from(value).unwrap_or_default());
    let names: BTreeSet<String> = old.keys().chain(new.keys()).cloned().collect();
    names.into_iter().filter(move |name| old.get(name) != new.get(name))
}

/// Writes a line in such a way that a reader never sees a part of it.
fn write_whole(file: &Path, line: &str) -> std::io::Result<()> {
    let mut partial = file.as_os_str().to_owned();
    partial.push(".partial");
    std::fs::write(&partial, format!("{line}\n"))?;
    std::fs::rename(partial, file)
}
