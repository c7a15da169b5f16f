//! The file of a fleet scenario.

use super::HUBS;
use crate::scenario::error::ensure;
use crate::{ScenarioError, read_text};
use enroute_broker::{ClientIds, Config, ConfigExt};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

/// The keep-alive interval of the metered link profile.
pub(super) const KEEP_ALIVE: Duration = Duration::from_secs(60);

/// A fleet scenario.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// The random seed.
    #[serde(default = "crate::one")]
    pub seed: u64,
    /// Whether the hubs keep an archive.
    #[serde(default)]
    pub(super) archive: bool,
    pub(super) fleet: Sites,
    pub(super) usage: Option<Usage>,
    /// The phases after the sites have joined.
    #[serde(default, rename = "phase")]
    pub phases: Vec<Phase>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Sites {
    pub(super) leaves: usize,
    delay_ms: u16,
    pub(super) payload_bytes: u16,
    client_ids: ClientIds,
    retained: Retained,
    keep_unwanted_local: bool,
}

impl Default for Sites {
    fn default() -> Sites {
        let (client_ids, retained) = (ClientIds::Network, Retained::All);
        Sites { leaves: 10, delay_ms: 10, payload_bytes: 60, client_ids, retained, keep_unwanted_local: false }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Retained {
    All,
    Wanted,
}

/// The everyday traffic of one site.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Usage {
    pub(super) readings_per_hour: u16,
    pub(super) commands_per_hour: u16,
}

/// A part of a run that is measured separately.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(tag = "do", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Phase {
    /// No client does anything.
    Idle { seconds: u32 },
    /// Each device publishes `count` readings.
    Readings { count: u16, interval_ms: u32 },
    /// Each device is sent `count` commands.
    Commands { count: u16, interval_ms: u32 },
    /// All leaves stop cleanly, are sent a command, and start again.
    Sleep {},
    /// The leaves' hub stops cleanly and starts again, while they cannot reach the other one.
    Restart {},
    /// The leaves' hub is killed, and returns after they have moved to the other one.
    Failover {},
    /// The leaves' hub is killed, and returns with only its key.
    DiskLoss {},
}

impl Plan {
    /// Reads a scenario file, and overrides its number of leaves and its seed. Returns `None` if it has no `[fleet]`.
    ///
    /// # Errors
    /// If the file is unreadable or invalid, or if `leaves` is given for another kind of scenario.
    pub fn read(path: &Path, leaves: Option<usize>, seed: Option<u64>) -> Result<Option<Plan>, ScenarioError> {
        let text = read_text(path)?;
        let text = text.trim_start_matches('\u{feff}');
        match text.parse::<toml::Table>() {
            Ok(table) if table.contains_key("fleet") => {}
            Err(error) if leaves.is_some() => return Err(error.into()),
            _ => return ensure(leaves.is_none(), "--leaves needs a scenario with a [fleet]").map(|()| None),
        }
        let mut plan: Plan = toml::from_str(text)?;
        (plan.fleet.leaves, plan.seed) = (leaves.unwrap_or(plan.fleet.leaves), seed.unwrap_or(plan.seed));
        let limit = Config::default().leaves;
        ensure((1..=limit).contains(&plan.fleet.leaves), format!("a fleet must have between 1 and {limit} leaves"))?;
        Ok(Some(plan))
    }

    /// The numbers of the leaves.
    pub fn leaves(&self) -> Range<usize> {
        HUBS..HUBS + self.fleet.leaves
    }

    /// The one-way delay of an uplink.
    pub fn delay(&self) -> Duration {
        Duration::from_millis(self.fleet.delay_ms.into())
    }

    /// The settings in a real broker's configuration file.
    pub fn settings(&self, broker: usize) -> toml::Table {
        let Sites { client_ids, retained, keep_unwanted_local, .. } = self.fleet;
        let name = super::name(broker);
        let settings = match broker < HUBS {
            true => serde_json::json!({ "name": name, "archive": self.archive }),
            false => serde_json::json!({
                "name": name,
                "link_profile": "metered",
                "client_ids": client_ids,
                "retained": retained,
                "keep_unwanted_local": keep_unwanted_local,
            }),
        };
        toml::Table::try_from(settings).expect("settings are plain data")
    }

    /// The same settings for a simulated broker.
    pub(super) fn config(&self, broker: usize) -> ConfigExt {
        let mut config = ConfigExt::default();
        config.name = super::name(broker);
        config.retained.is_kept_from_start = true;
        config.archive = (self.archive && broker < HUBS).then(Default::default);
        if broker >= HUBS {
            config.keep_alive = KEEP_ALIVE;
            config.client_ids = self.fleet.client_ids;
            config.retained.is_wanted_only = self.fleet.retained == Retained::Wanted;
            config.keep_unwanted_local = self.fleet.keep_unwanted_local;
        }
        config
    }
}
