//! Leaves with the settings of a site, and the devices whose client ids belong to one.
//!
//! Devices with one client id at different sites are separate devices for the oracles, so each must keep its own session
//! and receive its own messages. A site also opens such a session itself and without delay, whatever its uplink does.

use super::Mqtt;
use crate::World;
use crate::oracle::require;
use enroute_broker::{ClientIds, Config};
use enroute_types::Time;
use std::time::Duration;

/// A claim may wait for a stalled connection and for a lower leaf, but not for the timeout of an uplink as well.
const MAX_OPENING_TIME: Duration = Duration::from_secs(8);

/// The settings of a leaf.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SiteSettings {
    pub(crate) wanted_retained: bool,
    pub(crate) site_client_ids: bool,
}

/// The client id of a device.
pub(super) struct ScopedId {
    session_name: String,
    /// The leaf to which it belongs, or `None` for the network.
    site: Option<usize>,
}

impl Mqtt {
    pub(super) fn settings(&self, host: usize) -> SiteSettings {
        self.sites.get(&host).copied().unwrap_or_default()
    }

    /// Adds the settings of a site to a broker's configuration.
    pub(crate) fn configure(&self, host: usize, mut config: Config) -> Config {
        config.retained.is_wanted_only = self.settings(host).wanted_retained;
        config.client_ids = if self.settings(host).site_client_ids { ClientIds::Site } else { ClientIds::Network };
        config
    }

    fn site(&self, host: usize) -> Option<usize> {
        self.settings(host).site_client_ids.then_some(host)
    }

    fn scoped_id(&self, device: &str) -> Option<&ScopedId> {
        self.devices.get(device)?.client_id.as_ref()
    }

    pub(super) fn session_name<'a>(&'a self, device: &'a str) -> &'a str {
        self.scoped_id(device).map_or(device, |id| &id.session_name)
    }

    /// Whether a broker may be the home of a device's session.
    pub(super) fn may_be_home(&self, device: &str, home: usize) -> bool {
        self.scoped_id(device).is_none_or(|id| id.site == self.site(home))
    }
}

impl World {
    /// Starts a gateway. New settings restart its broker if that may have sessions or retained messages already.
    pub(crate) fn start_gateway_with(&mut self, host: usize, settings: SiteSettings) {
        if settings != self.mqtt.settings(host) {
            if !self.net.is_leaf(host) {
                return self
                    .complain(format!("{} has the settings of a site, but is not a leaf", self.hosts[host].name));
            }
            self.mqtt.sites.insert(host, settings);
            let is_late = self.mqtt.gateways.iter().any(|(at, gateway)| *at == host || gateway.started < self.now);
            if is_late && self.hosts[host].core.is_some() {
                self.crash(host);
                self.start(host);
            } else {
                self.reconfigure(host);
            }
        }
        self.start_gateway(host);
    }

    pub(crate) fn set_client_id(&mut self, device: &str, host: usize, client_id: &str) {
        let id = ScopedId { session_name: format!("mqtt \"\" {client_id:?}"), site: self.mqtt.site(host) };
        self.mqtt.device(device).client_id = Some(id);
    }

    /// Checks the home of a session, and the duration of its claim at a site.
    pub(super) fn check_site_opening(&mut self, device: &str, [host, home]: [usize; 2], began: Time) {
        let mut checked = require(self.mqtt.may_be_home(device, home), "got the session of another site");
        if let Some(site) = self.mqtt.scoped_id(device).and_then(|id| id.site) {
            self.oracle.history.count("sessions_opened_at_sites");
            let began = began.max(self.hosts[site].woke_at).max(self.hosts[host].woke_at);
            let is_prompt = self.now.since(began) <= MAX_OPENING_TIME || self.hosts[site].disk.has_had_fault;
            checked = checked.and(require(is_prompt, "waited for a session of its own site"));
        }
        self.report(format_args!("device {device}"), checked);
    }

    /// A site may refuse a claim only if its disk has failed, or if the claim has timed out during a suspend.
    pub(super) fn check_site_refusal(&mut self, device: &str, began: Time) {
        let site = self.mqtt.scoped_id(device).and_then(|id| id.site).map(|it| &self.hosts[it]);
        if site.is_some_and(|it| !it.disk.has_had_fault && it.woke_at.since(began) <= MAX_OPENING_TIME) {
            self.complain(format!("device {device} was refused by its own site"));
        }
    }
}
