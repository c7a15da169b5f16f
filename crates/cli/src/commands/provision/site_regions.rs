//! The file in the network key's directory that records the region of each site.
//!
//! It is only appended to. A line has a site's peer id, and the region of its hubs or `*` for all hubs.

use crate::commands::network::records;
use crate::failure::Failure;
use enroute_node::PeerId;
use std::collections::BTreeMap;
use std::path::Path;

const SITE_REGIONS: &str = "site-regions";
const ALL_HUBS: &str = "*";

/// Records the region of some sites. `None` stands for all hubs.
pub(super) fn add(dir: &Path, sites: impl Iterator<Item = PeerId>, region: Option<&str>) -> Result<(), Failure> {
    let lines = Vec::from_iter(sites.map(|site| format!("{site} {}", region.unwrap_or(ALL_HUBS))));
    records::append(&dir.join(SITE_REGIONS), &lines.join("\n"))
}

/// The last recorded region of each site.
pub(super) fn read(dir: &Path) -> Result<BTreeMap<PeerId, Option<String>>, Failure> {
    let parse = |line: &str| {
        let (site, region) = line.split_once(char::is_whitespace)?;
        Some((site.parse().ok()?, Some(region.trim().to_owned()).filter(|it| it != ALL_HUBS)))
    };
    Ok(records::read(&dir.join(SITE_REGIONS), "site with its region", parse)?.into_iter().collect())
}
