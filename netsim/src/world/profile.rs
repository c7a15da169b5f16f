//! The settings in which the brokers of one network differ.

use crate::World;
use enroute_broker::{Config, DeliveryToken, Input};
use enroute_filter::Filter;
use enroute_types::Time;
use std::collections::BTreeMap;
use std::time::Duration;

/// The keep-alive interval of the metered link profile.
const METERED_KEEP_ALIVE: Duration = Duration::from_secs(60);
/// The time after which a client has taken a delivery that its broker counts.
const TAKING_TIME: Duration = Duration::from_millis(1);

/// See [`Step::Configure`](crate::Step::Configure).
#[derive(Clone, Debug, Default)]
pub(crate) struct Profile {
    pub(crate) keep_unwanted_local: bool,
    pub(crate) metered: bool,
    pub(crate) tombstone_bytes: Option<usize>,
    pub(crate) remote_filter_bytes: Option<usize>,
    pub(crate) key_bytes: Option<usize>,
    pub(crate) reader_bytes: Option<usize>,
    /// The fixed cost of the link to each of these brokers.
    pub(crate) peer_costs: BTreeMap<usize, u32>,
    pub(crate) no_log: bool,
    pub(crate) named: bool,
    pub(crate) publish_rule: Option<Filter>,
}

impl World {
    /// The configuration of a broker's current run.
    pub(crate) fn config_of(&self, host: usize, boot_clock: Duration) -> Config {
        let broker = &self.hosts[host];
        let config =
            Config { leaf: self.settings.uplinks.contains_key(&host), run: broker.run, ..self.settings.config.clone() };
        let mut config = self.mqtt.configure(host, broker.disk.retention.config(config, broker.has_archive));
        config.boot_clock = Some((1, boot_clock));
        config.keep_unwanted_local = broker.profile.keep_unwanted_local;
        config.tombstone_bytes = broker.profile.tombstone_bytes;
        config.remote_filter_bytes = broker.profile.remote_filter_bytes;
        config.key_bytes = broker.profile.key_bytes;
        config.reader_bytes = broker.profile.reader_bytes;
        if broker.profile.named {
            config.name = broker.name.to_string();
        }
        config.placement = self.placement(broker.id).cloned().unwrap_or_default();
        if self.net.transport.compression.is_some() {
            config.keep_alive = self.keep_alive_of(host);
        } else if broker.profile.metered {
            config.keep_alive = METERED_KEEP_ALIVE;
        }
        config
    }

    /// Gives a broker that has just started the fixed costs of its links.
    pub(crate) fn send_peer_costs(&mut self, host: usize) {
        let costs = self.hosts[host].profile.peer_costs.iter().map(|(peer, cost)| (self.hosts[*peer].id, *cost));
        let costs = BTreeMap::from_iter(costs);
        if !costs.is_empty() {
            self.feed_alone(host, Input::FixedCosts(costs));
        }
    }

    /// Returns a token to the run of the broker that has issued it. Only a broker with `reader_bytes` issues any.
    pub(crate) fn take_later(&mut self, host: usize, token: DeliveryToken) {
        let generation = self.hosts[host].generation;
        let take = move |world: &mut World| {
            if world.hosts[host].generation == generation {
                world.feed_alone(host, Input::Taken(vec![token]));
            }
        };
        self.later(TAKING_TIME, Box::new(move |world| world.when_awake(host, take)));
    }

    /// Gives a running broker its current configuration.
    pub(crate) fn reconfigure(&mut self, host: usize) {
        let Some(core) = &self.hosts[host].core else { return };
        let config = Config { gather: core.config().gather, ..self.config_of(host, core.boot_clock()) };
        if let Some(core) = &mut self.hosts[host].core {
            core.reconfigure(config);
        }
    }

    /// Changes a broker's profile, which takes a restart.
    pub(crate) fn set_profile(&mut self, host: usize, profile: Profile) {
        if profile.keep_unwanted_local && !self.net.is_leaf(host) {
            return self.complain(format!("{} has keep_unwanted_local, but is not a leaf", self.hosts[host].name));
        }
        if profile.publish_rule.is_some() && !self.net.is_leaf(host) {
            return self.complain(format!("{} has a publish_rule, but is not a leaf", self.hosts[host].name));
        }
        self.hosts[host].profile = profile;
        self.note_key_share(host);
        if self.hosts[host].core.is_some() {
            self.restart_with_settings(host);
        }
    }

    /// Restarts a broker whose settings have changed. Before any time has passed, that is no outage of the workload.
    pub(crate) fn restart_with_settings(&mut self, host: usize) {
        let usage = self.metrics.usage.take_if(|_| self.now == Time(0));
        self.crash(host);
        self.start(host);
        if usage.is_some() {
            self.metrics.usage = usage;
        }
    }
}
