//! The regions of a fleet's hubs, and the peers that follow from them.

use super::hubs::HubAddress;
use crate::failure::Failure;
use crate::output::tell;
use enroute_node::{NodeConfig, Settings};
use serde::Deserialize;
use std::collections::BTreeMap;

/// A hub with a region lists at least so many others, so that one of them may be down.
const MIN_PEERS: usize = 2;

/// Parses the name of a region, in which case does not count.
pub(super) fn name(text: &str) -> Result<String, String> {
    let name = text.trim().to_ascii_lowercase();
    let mut settings = Settings::default();
    settings.region = Some(name.clone());
    settings.check_links(&NodeConfig::default()).map_err(|error| error.to_string())?;
    Ok(name)
}

/// One value of `fleet init --region`.
#[derive(Clone)]
pub(super) struct RegionOption {
    pub(super) name: String,
    pub(super) hubs: Vec<HubAddress>,
}

impl RegionOption {
    pub(super) const EXAMPLE: &str = "eu=hub1.example.org:7440,hub2.example.org:7440";

    pub(super) fn parse(text: &str) -> Result<RegionOption, String> {
        let (region, list) = text.split_once('=').unwrap_or((text, ""));
        let addresses = list.split([',', ' ']).filter(|address| !address.is_empty());
        let parse = |address| HubAddress::parse(address).map_err(|error| format!("in {address:?}: {error}"));
        let hubs = addresses.map(parse).collect::<Result<Vec<_>, _>>()?;
        if hubs.is_empty() {
            return Err(format!("expected a region with its hubs, such as {}", RegionOption::EXAMPLE));
        }
        Ok(RegionOption { name: name(region)?, hubs })
    }
}

/// The addresses of each region's hubs, in failover order.
#[derive(Default, Deserialize)]
pub(super) struct Regions(BTreeMap<String, Vec<String>>);

impl Regions {
    /// Checks the regions of a file that may have been edited, and spells their addresses as in `hubs`.
    pub(super) fn checked(&self, hubs: &[String]) -> Result<Regions, String> {
        let mut checked = Regions::default();
        for (region, addresses) in &self.0 {
            let region = name(region)?;
            for address in addresses {
                let hub = hubs.iter().find(|hub| hub.eq_ignore_ascii_case(address)).ok_or_else(|| {
                    format!("only the region '{region}' lists {address}: change or remove a hub in both of its places")
                })?;
                if checked.region_of(hub).is_some() {
                    return Err(format!("`regions` lists {address} twice"));
                }
                checked.add(&region, hub.clone());
            }
        }
        Ok(checked)
    }

    pub(super) fn add(&mut self, region: &str, hub: String) {
        self.0.entry(region.to_owned()).or_default().push(hub);
    }

    /// Keeps only these hubs, and the regions that still have one.
    pub(super) fn retain(&mut self, is_kept: impl Fn(&String) -> bool) {
        self.0.retain(|_, hubs| {
            hubs.retain(&is_kept);
            !hubs.is_empty()
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn region_of(&self, hub: &str) -> Option<&str> {
        self.0.iter().find(|(_, hubs)| hubs.iter().any(|it| it == hub)).map(|(region, _)| region.as_str())
    }

    pub(super) fn hubs_of(&self, region: &str) -> Result<&[String], Failure> {
        let hint = || match self.is_empty() {
            true => "its hubs have no regions, so omit --region".to_owned(),
            false => self.listing(),
        };
        let unknown = || Failure::usage(format!("the fleet has no region '{region}'")).hint(hint());
        self.0.get(region).map(Vec::as_slice).ok_or_else(unknown)
    }

    /// Names all regions, for a message.
    pub(super) fn listing(&self) -> String {
        format!("the fleet's regions are: {}", self.0.keys().map(String::as_str).collect::<Vec<_>>().join(", "))
    }

    /// The warning for the removal of a hub, if its region is then left with too few.
    pub(super) fn warning_without(&self, hub: &str) -> Option<String> {
        let (region, hubs) = self.0.iter().find(|(_, hubs)| hubs.iter().any(|it| it == hub))?;
        match hubs.len() {
            1 => Some(format!(
                "warning: the region '{region}' has no hub left, so move its sites with `enroute fleet update --region`"
            )),
            2 => Some(format!("warning: the region '{region}' has one hub left, so its sites cannot fail over")),
            _ => None,
        }
    }

    /// A mistyped name makes a region of its own, which this reveals.
    pub(super) fn warn_if_alone(&self, hub: &HubAddress) {
        let Some((region, _)) = self.0.iter().find(|(_, hubs)| **hubs == [hub.to_string()]) else { return };
        tell(format_args!(
            "warning: {hub} is the only hub of the region '{region}', so sites of that region cannot fail over; {}",
            self.listing()
        ));
    }

    /// The peers of one of these hubs. A hub without a region lists all others.
    ///
    /// The regions form a ring, and so do the hubs of each. A hub lists its two predecessors in its region, and at least
    /// one hub before that region. The rest is thus connected without any one hub, and also after hubs were added.
    pub(super) fn peers(&self, hub: &str, all: &[String]) -> Vec<String> {
        let Some(region) = self.region_of(hub) else {
            return all.iter().filter(|other| *other != hub).cloned().collect();
        };
        let without_region = all.iter().filter(|other| self.region_of(other).is_none());
        let ring: Vec<&String> = without_region.chain(self.0.values().flatten()).collect();
        let place = ring.iter().take_while(|other| **other != hub).count();
        let predecessors = ring[..place].iter().rev().chain(ring[place + 1..].iter().rev()).copied();
        let (mut near, mut far): (Vec<_>, Vec<_>) = predecessors.partition(|it| self.region_of(it) == Some(region));

        // Links between regions cannot stand in for each other if they end at the same hub.
        let rank = self.0[region].iter().take_while(|other| *other != hub).count();
        let shift = rank.checked_rem(far.len()).unwrap_or(0);
        far.rotate_left(shift);
        near.truncate(MIN_PEERS);
        far.truncate(if near.is_empty() { MIN_PEERS } else { 1 });
        near.into_iter().chain(far).cloned().collect()
    }

    /// The table for the fleet's file. A fleet without regions has none.
    pub(super) fn text(&self) -> String {
        if self.is_empty() {
            return String::new();
        }
        let table: toml::Table = self.0.iter().map(|(region, hubs)| (region.clone(), hubs.clone().into())).collect();
        let comment = "# The hubs that `enroute fleet add --region` gives to each new site. Each is also listed above.";
        format!("\n{comment}\n[regions]\n{table}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    type Peers = BTreeMap<String, Vec<String>>;

    fn is_connected_without(peers: &Peers, dead: &str) -> bool {
        let links = peers.iter().flat_map(|(hub, others)| others.iter().map(move |other| [hub, other]));
        let links: Vec<_> = links.filter(|link| link.iter().all(|hub| *hub != dead)).collect();
        let mut reached: BTreeSet<_> = peers.keys().filter(|hub| *hub != dead).take(1).collect();
        while let Some(link) = links.iter().find(|[one, other]| reached.contains(one) != reached.contains(other)) {
            reached.extend(link);
        }
        reached.len() == peers.len() - 1
    }

    #[test]
    fn few_peers_connect_a_fleet_without_any_one_hub() {
        // Each digit places a hub. The first hubs come from `fleet init`, and each further one from `add-hub`.
        for digits in 0..3_u32.pow(6) {
            let hubs: Vec<_> = (0..6).map(|n| format!("hub{n}:1")).collect();
            let places: Vec<_> = (0..6).map(|n| ["b", "a", "c"][(digits / 3_u32.pow(n) % 3) as usize]).collect();
            for (initial, has_regions) in [(1, false), (2, false), (1, true), (3, true), (6, true)] {
                let mut regions = Regions::default();
                let mut peers = Peers::new();
                for count in 1..=hubs.len() {
                    if has_regions || count > initial {
                        regions.add(places[count - 1], hubs[count - 1].clone());
                    }
                    if count < initial {
                        continue;
                    }
                    for hub in &hubs[peers.len()..count] {
                        let listed = regions.peers(hub, &hubs[..count]);
                        let distinct: BTreeSet<_> = listed.iter().filter(|other| *other != hub).collect();
                        assert_eq!(distinct.len(), listed.len(), "{places:?}: {listed:?}");
                        assert!((MIN_PEERS.min(count - 1)..=3).contains(&listed.len()), "{places:?}: {listed:?}");
                        peers.insert(hub.clone(), listed);
                    }
                    assert!(peers.keys().all(|dead| is_connected_without(&peers, dead)), "{places:?}: {peers:?}");
                }
            }
        }
    }
}
