//! The first step of a start: checks the configuration, and derives the limits that follow from it.

use crate::config::memory_limit::Shares;
use crate::config::validator::Validator;
use crate::open_files::{MAX_COUNTED_FILES, raise_open_file_limit};
use crate::{NodeConfig, NodeError, Settings};
use enroute_broker::Config;
use enroute_transport::{Handover, TransportOptions};
use libp2p::Multiaddr;

/// The checked configuration of a node that is starting.
pub(super) struct Plan {
    pub(super) config: NodeConfig,
    pub(super) settings: Settings,
    pub(super) core: Config,
    /// `None` without a memory limit.
    pub(super) shares: Option<Shares>,
    pub(super) transport: TransportOptions,
    is_replicated: bool,
}

impl Plan {
    pub(super) fn new(
        mut config: NodeConfig,
        settings: Settings,
        core: Option<Config>,
        is_replicated: bool,
    ) -> Result<Plan, NodeError> {
        Validator { config: &config, settings: &settings, is_replicated }.check_start()?;
        let shares = Shares::of(&config, &settings, is_replicated)?;
        let transport = settings.transport_options()?;
        config.keep_alive_ms = settings.link_profile.keep_alive_ms(&config);
        let mut core = core.unwrap_or_else(|| default_core(shares.as_ref()));
        core.leaf = !config.leaf.is_empty();
        core.merging = config.merging();
        core.kept_events = config.kept_events;
        core.kept_bytes = config.kept_bytes;
        Ok(Plan { config, settings, core, shares, transport, is_replicated })
    }

    pub(super) fn warn_of_file_limits(&self) {
        Validator { config: &self.config, settings: &self.settings, is_replicated: self.is_replicated }
            .warn_of_file_limits();
    }

    /// See [`NodeBuilder::proxied`](crate::NodeBuilder::proxied).
    pub(super) fn use_proxy(&mut self, handover: Handover, mut replicas: Vec<Multiaddr>) {
        self.transport.handover = Some(handover);
        replicas.retain(|address| !self.config.announce.contains(address));
        self.config.announce.append(&mut replicas);
    }
}

fn default_core(shares: Option<&Shares>) -> Config {
    let mut core = Config::default();
    if let Some(shares) = shares {
        shares.lower(&mut core);
    }
    // Each connection to a gateway may become a client, and these must not lock out the others.
    core.clients += raise_open_file_limit().min(MAX_COUNTED_FILES) as usize;
    core
}
