//! Reads the `choose-links` step.

use super::error::ensure;
use super::link_plan::MAX_DELAY_US;
use crate::scenario::Step;
use crate::world::network::mesh::MeshPlan;
use crate::{Names, Scenario, ScenarioError, Settings};
use enroute_broker::mesh::LinkLimits;
use enroute_types::Placement;
use std::collections::{BTreeMap, BTreeSet};

/// The plan of a scenario that begins with that step.
pub(super) fn plan(scenario: &Scenario, settings: &Settings, names: &Names) -> Result<Option<MeshPlan>, ScenarioError> {
    let first = scenario.steps.first().cloned();
    let Some(Step::ChooseLinks { regions, split, between_us, firewalled, fixed, min_links, max_links }) = first else {
        return Ok(None);
    };
    let is_plain = !scenario.settled && !scenario.links.self_dials && scenario.clones.is_empty();
    ensure(is_plain, "`choose-links` cannot be combined with `settled`, `links.self_dials` or a [[clone]]")?;
    ensure(between_us < MAX_DELAY_US, "between_us must be below 60000000 (one minute)")?;
    ensure((1..=max_links).contains(&min_links), "min_links must be from 1 to max_links")?;
    let core_broker = |name: &String| {
        let host = names.broker(name)?;
        ensure(!settings.uplinks.contains_key(&host), format!("{name} is a leaf, which does not choose its links"))?;
        Ok::<_, ScenarioError>(host)
    };
    let core = (0..settings.brokers.len()).filter(|host| !settings.uplinks.contains_key(host));
    let mut region_of = BTreeMap::new();
    for (region, brokers) in &regions {
        ensure(Placement::is_region_name(region), format!("{region:?} cannot be the name of a region"))?;
        for name in brokers {
            let is_new = region_of.insert(core_broker(name)?, region.clone()).is_none();
            ensure(is_new, format!("{name} is listed twice in `regions`"))?;
        }
    }
    let others = Vec::from_iter(core.clone().filter(|host| !region_of.contains_key(host)));
    ensure(split <= others.len(), format!("split is {split}, but only {} brokers have no region", others.len()))?;
    if split > 0 {
        region_of
            .extend(others.iter().enumerate().map(|(at, host)| (*host, format!("r{}", 1 + at * split / others.len()))));
    }
    let fixed = fixed.iter().map(core_broker).collect::<Result<BTreeSet<_>, _>>()?;
    let placement = |host| Placement {
        region: region_of.get(&host).map(|name| name.as_str().into()),
        has_fixed_links: fixed.contains(&host),
    };
    Ok(Some(MeshPlan {
        placements: core.map(|host| (host, placement(host))).collect(),
        firewalled: firewalled.iter().map(core_broker).collect::<Result<_, _>>()?,
        between_us,
        limits: LinkLimits { min: min_links as usize, max: max_links as usize },
    }))
}
