//! Converts the directory of `enroute fleet init` and `enroute fleet add` to a short scenario.

mod directory;
mod workload;
mod write;

use super::{Import, Imported};
use crate::scenario::error::ensure;
use crate::{Scenario, ScenarioError, Script};
use enroute_types::units::duration_argument;
use std::path::{Path, PathBuf};
use std::time::Duration;
use workload::Workload;

/// The one-way delay of an uplink, unless an option gives it.
const DEFAULT_DELAY_US: u64 = 50_000;

/// The links and the workload of a fleet, which its directory does not describe.
#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
#[command(next_help_heading = "Options for a fleet")]
pub struct FleetOptions {
    /// The rate of each uplink in each direction, such as "32 kbit/s". Default: no limit.
    #[arg(long, value_name = "RATE", value_parser = bandwidth)]
    pub bandwidth: Option<String>,
    /// The outages of the uplinks. With 30m/40m, they are down for 30 minutes of every 40.
    #[arg(long, value_name = "DOWN/PERIOD")]
    pub offline: Option<Outages>,
    /// The sites' events, in any format that `enroute pub` reads. Default: one small reading, repeated.
    #[arg(long, value_name = "FILE", requires = "by")]
    pub events: Option<PathBuf>,
    /// The field of those events that has the name of the site.
    #[arg(long, value_name = "FIELD", requires = "events")]
    pub by: Option<String>,
    /// The field of those events that has their time.
    #[arg(long, value_name = "FIELD", requires = "events", conflicts_with = "interval")]
    pub time: Option<String>,
    /// The time between two events of a site, if no field has their time. Default: 1m.
    #[arg(long, value_name = "DURATION", value_parser = duration_argument)]
    pub interval: Option<Duration>,
    /// The topic of those events, in which {FIELD} is the value of a field. Default: their `topic`, or SITE/reading.
    #[arg(long, requires = "events")]
    pub topic: Option<String>,
}

fn bandwidth(text: &str) -> Result<String, &'static str> {
    crate::scenario::units::parse_rate(text).map(|_| text.to_owned()).ok_or("expected a rate such as \"32 kbit/s\"")
}

/// A pattern of outages. Each period ends with one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outages {
    down: Duration,
    period: Duration,
}

impl std::str::FromStr for Outages {
    type Err = String;

    fn from_str(text: &str) -> Result<Outages, String> {
        let (down, period) = text.split_once('/').ok_or("expected an outage and its period, such as 30m/40m")?;
        let outages = Outages { down: duration_argument(down)?, period: duration_argument(period)? };
        match (1..outages.period.as_millis()).contains(&outages.down.as_millis()) {
            true => Ok(outages),
            false => Err("the outage must last at least 1 ms, and be shorter than its period".into()),
        }
    }
}

pub(super) fn scenario(path: &Path, import: &Import) -> Result<Imported, ScenarioError> {
    ensure(import.places.is_none() && import.unit.is_none(), "--places and --unit are for a topology file")?;
    let mut fleet = directory::read(path)?;
    ensure(!fleet.hubs.is_empty(), "all hubs are revoked or handed over")?;
    ensure(fleet.sites.iter().any(|site| !site.is_backend()), "the fleet has no site that could publish readings")?;
    let mut notes = std::mem::take(&mut fleet.notes);
    let workload = Workload::of(&fleet, &import.fleet, &mut notes)?;
    let uplink = write::Uplink {
        delay_us: import.delay_us.unwrap_or(DEFAULT_DELAY_US),
        bandwidth: import.fleet.bandwidth.as_deref(),
    };
    if import.delay_us.is_none() {
        notes.push("each uplink is assumed to have a one-way delay of 50 ms; set --delay-us".into());
    }
    if uplink.bandwidth.is_none() {
        notes.push("the uplinks have no limit on their rate; set --bandwidth".into());
    }
    let absolute = std::fs::canonicalize(path).map_err(ScenarioError::Read)?;
    let name = absolute.file_name().map_or_else(|| "fleet".into(), |name| name.to_string_lossy());
    let toml = write::scenario(&name, &fleet, uplink, &workload, &mut notes)?;
    let checked = Scenario::parse(&toml).and_then(|scenario| Script::new(&scenario, scenario.seed));
    checked.map_err(ScenarioError::without_line)?;
    Ok(Imported { toml, notes })
}
