//! Reloading the configuration of a running broker, on SIGHUP or `enroute access reload`.
//!
//! Both ask the node to read its access rules again, and the node calls [`Reloader::read`] for them. That function
//! applies the gateway's settings and the peers from the same reading of the file. A replica has a node only while it leads, so one
//! reloader outlives many nodes.
//!
//! A reload that changes a setting which needs a restart applies the rest, and then fails.

use super::{Options, restart};
use crate::commands::config::{Configuration, Environment};
use crate::commands::gateway;
use crate::runtime::Hangups;
use enroute_node::{AccessRules, Invitation, Multiaddr, Node, NodeBuilder, NodeConfig, NodeError, Settings};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval};

const RELOAD_FAILED: &str = "reload_failed";
const RESTART_NEEDED: &str = "restart_needed";
const CERTIFICATE_EXPIRING: &str = "certificate_expiring";
const NO_RULES_LEFT: &str = "the file no longer has any access rules";
/// How often the certificate's expiry is compared with the clock.
const CERTIFICATE_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The configured peers of a core broker, with their costs.
#[derive(PartialEq)]
struct Peers {
    addresses: Vec<Multiaddr>,
    costs: BTreeMap<String, u32>,
}

impl Peers {
    /// `None` for a leaf broker.
    fn of(Configuration { node, settings, .. }: &Configuration) -> Option<Peers> {
        node.leaf.is_empty().then(|| Peers { addresses: node.peers.clone(), costs: settings.peer_costs.clone() })
    }
}

pub(super) struct Reloader {
    options: Options,
    /// The variables cannot change, but the files that they name can.
    environment: Environment,
    /// The configuration with which the process has started.
    start: Configuration,
    /// The settings that the last successful reading has changed, and that need a restart.
    unapplied: Mutex<Vec<String>>,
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
    pub(super) fn new(options: Options, environment: Environment, start: &Configuration) -> Reloader {
        Reloader {
            options,
            environment,
            start: restart::as_started(start),
            unapplied: Mutex::default(),
            rules: Mutex::new(start.access.clone()),
            peers: Mutex::new(Peers::of(start)),
            invitation: None,
            observer: Box::new(|_| {}),
            running: Mutex::default(),
            is_gateway_stale: AtomicBool::new(false),
        }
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
        let checker = Arc::clone(self);
        let builder = builder.check_reload(move || checker.check_applied());
        let reloader = Arc::clone(self);
        let first = Mutex::new(Some(self.rules.lock().clone()));
        builder.access(move || {
            let first = first.lock().take();
            first.map_or_else(|| reloader.read().inspect_err(|error| reloader.report_failure(error)), Ok)
        })
    }

    pub(super) fn attach(&self, node: &Arc<Node>, gateway: &Arc<gateway::Running>) {
        *self.running.lock() = (Arc::downgrade(node), Arc::downgrade(gateway));
        check_certificate(node, gateway);
        self.report_unapplied();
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
        self.options.config.is_some() || !self.environment.is_empty()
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
        let result = result.and_then(|()| self.check_applied());
        if let Some(file) = &self.options.reload_result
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
        let new = self.options.load(&self.environment).map_err(|failure| failure.text())?;
        if self.applies_peers_of(&new) {
            new.settings.check_links(&new.node).map_err(reason)?;
        }
        // The first gateway user of an open broker needs a further setting, as it would at a start.
        if new.settings.open_network {
            new.check_exposure().map_err(reason)?;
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
        if let Some((peers, new)) = self.peers.lock().as_mut().zip(Peers::of(new))
            && *peers != new
        {
            tracing::info!(peers = new.addresses.len(), costs = new.costs.len(), "reloaded the peers");
            *peers = new;
        }
        self.rules.lock().clone_from(&new.access);
        (self.observer)(new);
        let mut unapplied = restart::changed_settings(&self.start, new);
        if self.applies_peers_of(new) && self.running().is_some_and(|(node, _)| node.has_unlisted_broker()) {
            unapplied.push("peers (a broker that only its entry has admitted stays in the network)".to_owned());
        }
        *self.unapplied.lock() = unapplied;
        if let Err(error) = self.check_applied() {
            tracing::error!("{error}");
        }
        self.report_unapplied();
    }

    /// Fails if the last reading has changed a setting that needs a restart.
    fn check_applied(&self) -> Result<(), String> {
        let names = self.unapplied.lock().join(", ");
        if names.is_empty() {
            return Ok(());
        }
        Err(format!("all other changes are in effect, but these settings take effect only after a restart: {names}"))
    }

    fn report_unapplied(&self) {
        let Some((node, _)) = self.running() else { return };
        let names = self.unapplied.lock().join(", ");
        if names.is_empty() {
            return node.clear_problem(RESTART_NEEDED);
        }
        let cause = format!("These changed settings take effect only after a restart: {names}");
        node.report_problem(RESTART_NEEDED, cause, "Restart the broker, or restore those settings and reload.");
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

/// The text of an error, without the words that the reply to a reload adds.
fn reason(error: NodeError) -> String {
    match error {
        NodeError::Config(reason) => reason,
        other => other.to_string(),
    }
}

/// Writes a line in such a way that a reader never sees a part of it.
fn write_whole(file: &Path, line: &str) -> std::io::Result<()> {
    let mut partial = file.as_os_str().to_owned();
    partial.push(".partial");
    std::fs::write(&partial, format!("{line}\n"))?;
    std::fs::rename(partial, file)
}
