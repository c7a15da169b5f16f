//! The configured peers with their fixed costs, and the broker's region.

use crate::{NodeConfig, NodeError, Settings};
use enroute_broker::MAX_FIXED_COST;
use enroute_transport::parse_address;
use enroute_types::Placement;
use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;
use std::collections::BTreeMap;

/// A broker to keep a link to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConfiguredPeer {
    pub(crate) address: Multiaddr,
    pub(crate) cost: Option<u32>,
}

/// Whether a key of `peer_costs` names a peer. It may omit the peer id.
fn names(key: &Multiaddr, peer: &Multiaddr) -> bool {
    key == peer || peer.iter().filter(|part| !matches!(part, Protocol::P2p(_))).eq(key.iter())
}

fn invalid_cost(reason: String) -> NodeError {
    NodeError::Config(format!("peer_costs: {reason}"))
}

/// Reads an entry of `peer_costs`.
pub(super) fn address_with_cost(text: &str, cost: u32) -> Result<Multiaddr, NodeError> {
    if !(1..=MAX_FIXED_COST).contains(&cost) {
        return Err(invalid_cost(format!("the cost of '{text}' is {cost}, but must be from 1 to {MAX_FIXED_COST}")));
    }
    parse_address(text).map_err(|error| invalid_cost(error.to_string()))
}

/// Gives each peer its cost.
pub(crate) fn with_costs(peers: &[Multiaddr], costs: &BTreeMap<String, u32>) -> Result<Vec<ConfiguredPeer>, NodeError> {
    let mut all: Vec<_> = peers.iter().map(|address| ConfiguredPeer { address: address.clone(), cost: None }).collect();
    for (text, &cost) in costs {
        let key = address_with_cost(text, cost)?;
        if !peers.iter().any(|peer| names(&key, peer)) {
            return Err(invalid_cost(format!("'{text}' is not among the `peers`: add it there, or remove its cost")));
        }
        for peer in all.iter_mut().filter(|peer| names(&key, &peer.address)) {
            if peer.cost.replace(cost).is_some() {
                return Err(invalid_cost(format!("'{text}' is listed twice")));
            }
        }
    }
    Ok(all)
}

impl Settings {
    /// Refuses an invalid region, a region at a leaf broker, and a cost without its peer.
    ///
    /// # Errors
    /// [`NodeError::Config`]
    #[doc(hidden)]
    pub fn check_links(&self, config: &NodeConfig) -> Result<(), NodeError> {
        self.check_region_name()?;
        if self.region.is_some() && !config.leaf.is_empty() {
            let text =
                "region applies only to a core broker, and a leaf belongs to the region of its parent: remove it";
            return Err(NodeError::Config(text.into()));
        }
        with_costs(&config.peers, &self.peer_costs).map(drop)
    }

    pub(super) fn check_region_name(&self) -> Result<(), NodeError> {
        match self.region.as_deref().filter(|name| !Placement::is_region_name(name)) {
            Some(name) => Err(NodeError::Config(format!(
                "region is {name:?}, but must have 1 to 63 ASCII letters, digits, '-', '_' or '.', as in \"eu-west\""
            ))),
            None => Ok(()),
        }
    }

    /// The placement of a core broker. Names that differ only in case are the same region.
    pub(crate) fn placement(&self, config: &NodeConfig) -> Placement {
        let region = self.region.as_ref().map(|name| name.to_ascii_lowercase().into());
        Placement { region, has_fixed_links: !config.mesh }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn costs(text: &str) -> Result<Vec<Option<u32>>, String> {
        let (config, settings) = Settings::from_toml(text).map_err(|error| error.to_string())?;
        settings.check_links(&config).map_err(|error| error.to_string())?;
        Ok(with_costs(&config.peers, &settings.peer_costs).unwrap().iter().map(|peer| peer.cost).collect())
    }

    #[test]
    fn a_cost_belongs_to_the_peer_that_it_names_in_either_form_of_a_table() {
        let peers = format!("peers = ['a.example:7440', '/dns/b.example/tcp/7440/p2p/{}']\n", libp2p::PeerId::random());
        for table in ["peer_costs = { 'b.example:7440' = 500 }", "[peer_costs]\n'b.example:7440' = 500\n"] {
            assert_eq!(costs(&format!("{peers}{table}")), Ok(vec![None, Some(500)]), "{table}");
        }
        assert_eq!(costs(&format!("peer_costs.'a.example:7440' = 7\n{peers}")), Ok(vec![Some(7), None]));
    }

    #[test]
    fn a_setting_without_an_effect_is_refused() {
        for (text, reason) in [
            ("peers = 'a:1'\npeer_costs = { 'a:2' = 5 }", "not among the `peers`"),
            ("peers = 'a:1'\npeer_costs = { 'a:1' = 0 }", "from 1 to 10000"),
            ("peers = 'a:1'\npeer_costs = { 'a:1' = 10001 }", "from 1 to 10000"),
            ("peers = 'a:1'\npeer_costs = { 'a:1' = 5, '/dns/a/tcp/1' = 6 }", "listed twice"),
            ("leaf = 'a:1'\nregion = 'west'", "only to a core broker"),
            ("region = ''", "1 to 63"),
            ("region = 'us east'", "1 to 63"),
        ] {
            assert!(costs(text).unwrap_err().contains(reason), "{text}");
        }
    }
}
