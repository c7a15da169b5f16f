//! A scenario's network as plain data, from which `netsim real` and `netsim up` start processes.

use crate::scenario::{mesh, setup, units};
use crate::{Names, Scenario, ScenarioError, Settings};
use std::collections::BTreeMap;

/// The brokers, links and regions of a scenario.
pub struct Layout {
    /// The brokers, the uplinks and the properties of the links.
    pub settings: Settings,
    /// The links of the core and then the uplinks, as [`Names::link`] numbers them. A leaf is the first end.
    pub links: Vec<[usize; 2]>,
    /// The region of each broker that has one.
    pub regions: BTreeMap<usize, String>,
    /// The delay that is added to a link between regions, unless it has its own.
    pub between_us: u64,
    /// Whether some brokers are meant to open further links.
    pub has_mesh: bool,
    /// The indices of the brokers and links.
    pub names: Names,
}

impl Layout {
    /// Validates the network of a scenario, but not its clients and steps.
    ///
    /// # Errors
    /// If the network is invalid.
    pub fn of(scenario: &Scenario, seed: u64) -> Result<Layout, ScenarioError> {
        let settings = setup::network(scenario, seed)?;
        let names = Names::of(&settings, &[]);
        let mesh = mesh::plan(scenario, &settings, &names).map_err(|error| scenario.lines.name_step(0, error))?;
        let region = |broker| Some((broker, mesh.as_ref()?.region(broker)?.to_owned()));
        Ok(Layout {
            links: settings.pairs().collect(),
            regions: (0..settings.brokers.len()).filter_map(region).collect(),
            between_us: mesh.as_ref().map_or(0, |mesh| mesh.between_us),
            has_mesh: mesh.iter().flat_map(|mesh| mesh.placements.values()).any(|it| !it.has_fixed_links),
            names,
            settings,
        })
    }

    /// Whether real brokers need invitations, which are also what restricts them.
    pub fn is_closed(&self) -> bool {
        self.settings.closed || !self.settings.bounds.is_empty()
    }
}

/// Reads a bandwidth as a scenario has it: bytes per second, or a rate such as `10 Mbit/s`.
pub fn parse_bandwidth(text: &str) -> Option<u64> {
    text.parse().ok().or_else(|| units::parse_rate(text))
}
