//! The file of a fleet scenario.

use super::HUBS;
use crate::report::logs::DEFAULT_RETENTION_BYTES;
use crate::scenario::error::ensure;
use crate::{Scenario, ScenarioError, read_text};
use enroute_broker::{ClientIds, Config};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

/// The age limit of events and sessions in a fleet's settings.
const RETENTION: Duration = Duration::from_hours(60 * 24);
/// The most time that a scenario may skip. Together with the error of a clock, it stays below [`RETENTION`].
const MAX_SKIPPED_DAYS: u64 = 50;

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
    /// Whether every broker has an invitation, and that of each site confines it to its own topics.
    closed: bool,
    /// The probability that a site starts with a wrong wall clock.
    pub(super) wrong_clocks: f64,
}

impl Default for Sites {
    fn default() -> Sites {
        let (client_ids, retained) = (ClientIds::Network, Retained::All);
        Sites {
            leaves: 10,
            delay_ms: 10,
            payload_bytes: 60,
            client_ids,
            retained,
            keep_unwanted_local: false,
            closed: false,
            wrong_clocks: 0.0,
        }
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
    /// Half of the leaves are suspended, are sent a command, and resume after so many hours.
    Suspend { hours: u16 },
    /// Half of the leaves stop or lose their power, are sent a command, and start again after so many days.
    LongSleep { days: u16 },
    /// The leaves' hub stops cleanly and starts again, while they cannot reach the other one.
    Restart {},
    /// The leaves' hub is killed, and returns after they have moved to the other one.
    Failover {},
    /// The leaves' hub is killed, and returns with only its key.
    DiskLoss {},
}

impl Phase {
    /// The time that passes in an instant during this phase.
    pub(super) fn skipped(self) -> Duration {
        match self {
            Phase::Suspend { hours } => Duration::from_hours(hours.into()),
            Phase::LongSleep { days } => Duration::from_hours(24) * days.into(),
            Phase::Idle { .. }
            | Phase::Readings { .. }
            | Phase::Commands { .. }
            | Phase::Sleep {}
            | Phase::Restart {}
            | Phase::Failover {}
            | Phase::DiskLoss {} => Duration::ZERO,
        }
    }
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
        ensure(plan.delay() < Duration::from_mins(1), "fleet.delay_ms must be below 60000 (one minute)")?;
        ensure((0.0..=1.0).contains(&plan.fleet.wrong_clocks), "fleet.wrong_clocks must be between 0 and 1")?;
        ensure(
            plan.skipped() <= Duration::from_hours(24 * MAX_SKIPPED_DAYS),
            format!("the phases `suspend` and `long-sleep` may last at most {MAX_SKIPPED_DAYS} days together"),
        )?;
        Ok(Some(plan))
    }

    /// Whether the network is closed, and each site is confined to its own topics.
    pub fn is_closed(&self) -> bool {
        self.fleet.closed
    }

    /// Whether a run sets the clocks of its brokers.
    pub fn moves_clocks(&self) -> bool {
        self.fleet.wrong_clocks > 0.0 || !self.skipped().is_zero()
    }

    fn skipped(&self) -> Duration {
        self.phases.iter().map(|phase| phase.skipped()).sum()
    }

    /// The numbers of the leaves.
    pub fn leaves(&self) -> Range<usize> {
        HUBS..HUBS + self.fleet.leaves
    }

    /// The one-way delay of an uplink.
    pub fn delay(&self) -> Duration {
        Duration::from_millis(self.fleet.delay_ms.into())
    }

    /// The settings of a real broker. In a closed fleet, they override those of its file.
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
        let mut settings = toml::Table::try_from(settings).expect("settings are plain data");
        if !self.is_closed() {
            let retention = format!("{}d", RETENTION.as_secs() / 86_400);
            let gateway = toml::toml! {
                http = "127.0.0.1:0"
                mqtt = "127.0.0.1:0"
                limits = { max_session_expiry = (retention.clone()) }
            };
            settings.extend([("history_age".into(), retention.into()), ("gateway".into(), gateway.into())]);
        }
        settings
    }

    /// The same network as an ordinary scenario, whose steps only give the brokers their settings.
    pub(super) fn scenario(&self) -> Scenario {
        let Sites { closed, keep_unwanted_local, .. } = self.fleet;
        let last_site = self.fleet.leaves - 1;
        let delay_us = self.delay().as_micros();
        let wanted_retained = self.fleet.retained == Retained::Wanted;
        let site_client_ids = self.fleet.client_ids == ClientIds::Site;
        let own = "\"topic.l1 = '{name}'\"";
        let bound = format!("{{ for = 'sites', broker = '{{name}}', publish = {own}, subscribe = {own} }}");
        let text = format!(
            "closed = {closed}
            names.hubs = ['hub-0', 'hub-1']
            names.sites = 'site-{{00000..{last_site:05}}}'
            topology = {{ names = ['hub-0', 'hub-1'], links = [['hub-0', 'hub-1', 200]] }}
            links.compression = 'auto'
            links.dial = 'both'
            links.delay_us = [{delay_us}, {delay_us}]
            links.detection_us = [{delay_us}, {delay_us}]
            leaf = [{{ for = 'sites', name = '{{name}}', uplinks = ['hub-0', 'hub-1'] }}]
            bound = [{bounds}]
            step = [
                {{ for = 'hubs', do = 'configure', broker = '{{name}}', named = true }},
                {{ for = 'hubs', do = 'set-archive', broker = '{{name}}', enabled = {archive} }},
                {{ for = 'hubs', do = 'start-gateway', broker = '{{name}}' }},
                {{ for = 'sites', do = 'configure', broker = '{{name}}', named = true, metered = true, \
                   keep_unwanted_local = {keep_unwanted_local} }},
                {{ for = 'sites', do = 'start-gateway', broker = '{{name}}', wanted_retained = {wanted_retained}, \
                   site_client_ids = {site_client_ids} }},
                {{ for = ['hubs', 'sites'], do = 'set-retention', broker = '{{name}}', \
                   bytes = {DEFAULT_RETENTION_BYTES}, age_ms = {age_ms} }},
            ]",
            bounds = if closed { &bound } else { "" },
            archive = self.archive,
            age_ms = RETENTION.as_millis(),
        );
        Scenario::parse(&text).expect("the text has only numbers and flags from the plan")
    }
}
