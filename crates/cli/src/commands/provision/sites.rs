//! `enroute fleet add`: the directories of new sites.

use super::files::{NewFiles, check_absent};
use super::hubs::HubAddress;
use super::list::{self, Site};
use super::{
    CONFIG_FILE, DATA_DIR, DEVICE_TOKEN_FILE, Fleet, LocalAddresses, Member, SITES_TEAM, print_members, record,
    regions, subdirectory,
};
use crate::clock::unix_seconds;
use crate::commands::network::{NetworkKey, records};
use crate::failure::Failure;
use crate::filter_text::Parameters;
use crate::output::tell;
use crate::table::printable;
use crate::values;
use clap::Args;
use enroute_gateway::parse_mqtt_address;
use enroute_node::{Invitation, Invited, Keypair, PeerId};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// The filter for the MQTT topics `NAME/#`.
const OWN_TOPICS: &str = "topic.l1 = :site";
/// The team that the hubs' access rules give all topics.
const BACKEND_TEAM: &str = "backend";
const MIN_MEMORY_MIB: u64 = 32;
const MIN_DISK_MIB: u64 = 8;

#[derive(Args)]
pub(crate) struct Options {
    /// The name of each site, which is also the first level of its MQTT topics
    #[arg(value_name = "NAME", value_parser = list::name, required_unless_present = "from")]
    names: Vec<String>,
    /// Read the sites from this file, or from standard input for -. Each line has a name, and optionally a peer id
    #[arg(long, value_name = "FILE", conflicts_with = "names")]
    from: Option<PathBuf>,
    /// Invite the key that `enroute key --data-dir NAME/data` has made on the device, instead of creating one
    #[arg(long, value_name = "PEER_ID", value_parser = values::peer_id, conflicts_with = "from")]
    peer: Option<PeerId>,
    /// Let the sites dial only the hubs of this region [default: all hubs, or their host name]
    #[arg(long, value_name = "NAME", value_parser = regions::name)]
    region: Option<String>,
    /// Write a leaf for the backend instead, with all topics and an ordinary link. Its subscriptions survive any hub
    #[arg(long, conflicts_with_all = ["publish", "subscribe"])]
    backend: bool,
    /// The events that may leave a site. The parameter :site is its name
    #[arg(long, value_name = "FILTER", default_value = OWN_TOPICS)]
    publish: String,
    /// The events that a site may receive. The parameter :site is its name
    #[arg(long, value_name = "FILTER", default_value = OWN_TOPICS)]
    subscribe: String,
    /// The address on which a site serves MQTT. 0.0.0.0:1883 serves its local network [default: 127.0.0.1:1883]
    #[arg(long, value_name = "ADDRESS", value_parser = parse_mqtt_address)]
    mqtt: Option<SocketAddr>,
    /// The memory that the broker may use on a device, from 32MiB [default: no limit]
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| mebibytes(text, MIN_MEMORY_MIB))]
    memory: Option<u64>,
    /// The free disk space that it may use, as `df` shows it, from 8MiB. Its log gets five eighths of that [default: a log of 1 GiB]
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| mebibytes(text, MIN_DISK_MIB))]
    disk: Option<u64>,
    /// Days until the invitations expire
    #[arg(long, value_name = "N", default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
    /// Write below `sites` in this directory [default: the working directory]
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
    #[command(flatten)]
    key: NetworkKey,
}

/// Parses a size as the configuration file does, and rounds it down to whole mebibytes.
fn mebibytes(text: &str, min: u64) -> Result<u64, String> {
    let bytes: u64 =
        enroute_client_core::units::size(toml::Value::from(text)).map_err(|error| error.message().to_owned())?;
    Some(bytes >> 20)
        .filter(|mib| *mib >= min)
        .ok_or_else(|| format!("that is {bytes} bytes, but it must be at least {min}MiB"))
}

pub(super) fn run(options: &Options) -> Result<(), Failure> {
    let sites = options.sites()?;
    let (fleet, key) = (Fleet::read(options.key.dir())?, options.key.read()?);
    let parent = subdirectory(options.output.as_deref(), "sites");
    check_distinct(&sites)?;
    check_unknown(&sites, options.key.dir(), &key)?;
    sites.iter().try_for_each(|site| check_absent(&parent.join(&site.name)))?;
    options.warn_of_filters(&sites[0].name);

    let mut files = NewFiles::default();
    let members = sites.iter().map(|site| options.write(site, parent.join(&site.name), &fleet, &key, &mut files));
    let members = members.collect::<Result<Vec<_>, _>>()?;
    record(&members, options.key.dir())?;
    if !fleet.regions.is_empty() {
        super::site_regions::add(options.key.dir(), members.iter().map(|it| it.peer), options.region.as_deref())?;
    }
    files.keep()?;

    print_members(&members)?;
    tell(format_args!("copy each site's directory to its device, and run `enroute run --config DIR/{CONFIG_FILE}`"));
    if sites.iter().any(|site| site.peer.is_some()) {
        tell(format_args!("a key that was made on a device must be in DIR/{DATA_DIR} there"));
    }
    options.warn_of_hubs(&fleet);
    Ok(())
}

impl Options {
    /// Returns at least one site.
    fn sites(&self) -> Result<Vec<Site>, Failure> {
        let Some(file) = &self.from else {
            if self.peer.is_some() && self.names.len() > 1 {
                return Err(Failure::usage("--peer is the key of one site, but there are several names")
                    .hint("list each name with its peer id in a file, and pass that to --from"));
            }
            return Ok(self.names.iter().map(|name| Site { name: name.clone(), peer: self.peer }).collect());
        };
        list::read(file)
    }

    fn warn_of_filters(&self, site: &str) {
        for (option, text) in [("--publish", &self.publish), ("--subscribe", &self.subscribe)] {
            for warning in Parameters::one("site", site).warnings(text) {
                tell(format_args!("warning: in {option}: {warning}"));
            }
        }
    }

    fn warn_of_hubs(&self, fleet: &Fleet) {
        let has_host_name = fleet.addresses.is_some();
        match &self.region {
            Some(region) if has_host_name => tell(format_args!(
                "warning: these sites dial the present hubs of the region '{region}' instead of {}, so they do not \
                 follow changes of that name",
                fleet.hubs.join(", ")
            )),
            None if !has_host_name && !fleet.regions.is_empty() => tell(format_args!(
                "warning: without --region, these sites dial all hubs, beginning with {}; {}",
                fleet.hubs[0],
                fleet.regions.listing()
            )),
            Some(_) | None => {}
        }
    }

    fn write(
        &self,
        site: &Site,
        directory: PathBuf,
        fleet: &Fleet,
        key: &Keypair,
        files: &mut NewFiles,
    ) -> Result<Member, Failure> {
        let hubs = self.region.as_ref().map_or(Ok(&fleet.hubs[..]), |region| fleet.regions.hubs_of(region))?;
        let parameters = Parameters::one("site", &site.name);
        let right = |text: &str| (!self.backend).then(|| parameters.parse(text)).transpose();
        let (publish, subscribe) = (right(&self.publish)?, right(&self.subscribe)?);
        let [shown_publish, shown_subscribe] =
            [&publish, &subscribe].map(|filter| filter.as_ref().map_or("all".into(), |it| printable(&it.to_string())));
        files.directory(&directory)?;
        let peer = site.peer.map_or_else(|| files.identity(&directory.join(DATA_DIR)), Ok)?;
        let mut invitation = Invitation::new(key, peer, Invited::Leaf, unix_seconds(), self.days);
        invitation.team = Some(if self.backend { BACKEND_TEAM } else { SITES_TEAM }.to_owned());
        invitation.publish = publish;
        invitation.subscribe = subscribe;
        let member = Member::invite(&site.name, directory, &invitation, key)?;

        // A site whose hub is on loopback shares that hub's machine.
        let is_trial =
            fleet.hub_addresses().iter().any(|hub| HubAddress::parse(hub).is_ok_and(|hub| hub.is_loopback()));
        let local = if is_trial { LocalAddresses::ANY_PORT } else { LocalAddresses::USUAL };
        let settings = format!(
            include_str!("site.toml.in"),
            name = site.name,
            hubs = toml::Value::from(hubs.to_vec()),
            link_profile = if self.backend { "standard" } else { "metered" },
            listen = local.native,
            publish = shown_publish,
            subscribe = shown_subscribe,
            invitation = member.invitation,
            http = local.http,
            mqtt = self.mqtt.map_or_else(|| local.mqtt.to_owned(), |address| address.to_string()),
            // The rest is for the reserve, the next segment, the summaries and the file system itself.
            retention_size = self.disk.map_or_else(|| "1 GiB".to_owned(), |mib| format!("{} MiB", mib * 5 / 8)),
            memory_limit = self.memory.map(|mib| format!("\nmemory_limit = \"{mib} MiB\"\n")).unwrap_or_default(),
            token_file = DEVICE_TOKEN_FILE,
            token = files.token(&member.directory.join(DEVICE_TOKEN_FILE))?,
        );
        files.file(&member.directory.join(CONFIG_FILE), &settings)?;
        Ok(member)
    }
}

/// Fails if a name or a key appears twice. Names that differ only in case would share a directory on some systems.
fn check_distinct(sites: &[Site]) -> Result<(), Failure> {
    let (mut names, mut peers) = (BTreeSet::new(), BTreeMap::new());
    for Site { name, peer } in sites {
        if !names.insert(name.to_lowercase()) {
            return Err(Failure::new(format!("the name '{name}' is listed twice")));
        }
        if let Some(other) = peer.and_then(|peer| peers.insert(peer, name)) {
            return Err(Failure::new(format!("'{other}' and '{name}' have the same peer id"))
                .hint("make a new key on each device, and keep the data directory out of device images"));
        }
    }
    Ok(())
}

/// Fails if a name is in use, or if a key is already known. A new invitation for a revoked key would admit it again.
fn check_unknown(sites: &[Site], key_dir: &Path, key: &Keypair) -> Result<(), Failure> {
    let issued = records::invitations(key_dir)?;
    let current = issued.iter().filter(|issued| !issued.is_revoked);
    let names: BTreeSet<_> = current.filter_map(|issued| Some(issued.name.as_ref()?.to_lowercase())).collect();
    let mut peers: BTreeSet<_> = issued.iter().map(|issued| issued.invitation.peer).collect();
    peers.insert(key.public().to_peer_id());
    for Site { name, peer } in sites {
        if names.contains(&name.to_lowercase()) {
            return Err(Failure::new(format!("the fleet already has a member named '{name}', so nothing was written"))
                .hint("choose a name that differs in more than its case; the name of a revoked site is free again"));
        }
        if let Some(peer) = peer.filter(|peer| peers.contains(peer)) {
            return Err(Failure::new(format!("the key of '{name}', {peer}, has been used in this network before"))
                .hint("make a new one on the device with `enroute key --data-dir DIR --rotate`"));
        }
    }
    Ok(())
}
