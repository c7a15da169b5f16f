//! `enroute fleet init`, `add-hub` and `remove-hub`: the network key and the hubs.

use super::files::{NewFiles, check_absent};
use super::regions::{self, RegionOption};
use super::{
    CONFIG_FILE, DATA_DIR, FLEET_FILE, Fleet, LocalAddresses, Member, SITES_TEAM, Writer, clients, subdirectory,
};
use crate::clock::unix_seconds;
use crate::commands::gateway::client_tokens::{ClientTokens, TOKENS_FILE};
use crate::commands::network::{NetworkKey, load_or_create_key, records};
use crate::failure::Failure;
use crate::input::read_text;
use crate::output::tell;
use crate::values;
use clap::Args;
use enroute_node::{Invitation, Invited};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

#[derive(Args)]
pub(crate) struct Options {
    /// The public address of each hub, as HOST:PORT. Without --host, the sites dial these in order
    #[arg(value_name = "HUB", required_unless_present = "regions", value_parser = HubAddress::parse)]
    hubs: Vec<HubAddress>,
    /// Name the hubs by region instead, as in eu=hub1.example.org:7440,hub2.example.org:7440. Repeat it for each region
    #[arg(long = "region", value_name = "NAME=HUBS", value_parser = RegionOption::parse)]
    regions: Vec<RegionOption>,
    /// Let the sites dial this host name, which resolves to all hubs, so that hubs can be added and removed later
    #[arg(long, value_name = "NAME", value_parser = host_name)]
    host: Option<String>,
    /// Days until the invitations of the hubs and clients expire
    #[arg(long, value_name = "N", default_value_t = 3_650, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
    /// Create `hubs` and `clients` in this directory [default: the working directory]
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
    #[command(flatten)]
    key: NetworkKey,
}

#[derive(Args)]
pub(crate) struct AddOptions {
    /// The public address of the new hub, as HOST:PORT
    #[arg(value_name = "HUB", value_parser = HubAddress::parse)]
    hub: HubAddress,
    /// The hub's region, which may be a new one. Required if the fleet has regions
    #[arg(long, value_name = "NAME", value_parser = regions::name)]
    region: Option<String>,
    /// Let new sites dial this host name, which resolves to all hubs [default: the one that the fleet has]
    #[arg(long, value_name = "NAME", value_parser = host_name)]
    host: Option<String>,
    /// Days until the invitation expires
    #[arg(long, value_name = "N", default_value_t = 3_650, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
    /// Write below `hubs` in this directory [default: the working directory]
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
    #[command(flatten)]
    key: NetworkKey,
}

#[derive(Args)]
pub(crate) struct RemoveOptions {
    /// The public address of the hub, as HOST:PORT
    #[arg(value_name = "HUB", value_parser = HubAddress::parse)]
    hub: HubAddress,
    #[command(flatten)]
    key: NetworkKey,
}

impl Options {
    /// Each hub with its region, in the order of their names.
    fn placed_hubs(&self) -> Vec<(&HubAddress, Option<&str>)> {
        let in_regions = self.regions.iter().flat_map(|it| it.hubs.iter().map(|hub| (hub, Some(it.name.as_str()))));
        self.hubs.iter().map(|hub| (hub, None)).chain(in_regions).collect()
    }
}

fn host_name(text: &str) -> Result<String, String> {
    let host = HubAddress::parse(&format!("{text}:1")).ok().map(|address| address.host);
    host.filter(|host| host.parse::<IpAddr>().is_err())
        .ok_or_else(|| "expected a host name without a port, such as hubs.example.org".to_owned())
}

/// The public address of a hub.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HubAddress {
    /// An IP address, or a host name in lower case.
    host: String,
    port: u16,
}

impl HubAddress {
    pub(super) fn parse(text: &str) -> Result<HubAddress, String> {
        let address = values::address(text)?.to_string();
        let ["", _, host, "tcp", port] = address.split('/').collect::<Vec<_>>()[..] else {
            return Err("expected HOST:PORT, without a peer id or WebSocket".into());
        };
        let port = port.parse().ok().filter(|port| *port != 0).ok_or("the sites need a fixed port, such as 7440")?;
        let hub = HubAddress { host: host.to_ascii_lowercase(), port };
        if hub.ip().is_some_and(|ip| ip.is_unspecified()) {
            return Err("the sites cannot dial this address: give the hub's host name or IP address".into());
        }
        Ok(hub)
    }

    fn ip(&self) -> Option<IpAddr> {
        if self.host == "localhost" { Some(Ipv4Addr::LOCALHOST.into()) } else { self.host.parse().ok() }
    }

    pub(super) fn is_loopback(&self) -> bool {
        self.ip().is_some_and(|ip| ip.is_loopback())
    }

    /// A hub listens on all interfaces, because its public address may be that of a NAT router.
    fn listen(&self) -> SocketAddr {
        let ip = match self.ip() {
            Some(ip) if ip.is_loopback() => ip,
            Some(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
            Some(IpAddr::V4(_)) | None => Ipv4Addr::UNSPECIFIED.into(),
        };
        SocketAddr::new(ip, self.port)
    }

    /// The gateway gets the usual ports, unless another broker or the hub itself may need them.
    fn local_addresses(&self, all: &[HubAddress]) -> LocalAddresses {
        let usual = LocalAddresses::USUAL;
        let takes_port = [usual.http, usual.mqtt].iter().any(|address| address.ends_with(&format!(":{}", self.port)));
        let shares_host = all.iter().any(|other| other != self && other.host == self.host);
        if self.is_loopback() || shares_host || takes_port { LocalAddresses::ANY_PORT } else { usual }
    }
}

impl fmt::Display for HubAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let HubAddress { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

impl Fleet {
    /// Adds a hub. `host` becomes the name of all hubs.
    fn add_hub(&mut self, hub: &HubAddress, region: Option<&str>, host: Option<&str>) -> Result<(), Failure> {
        let others = parse_all(self.hub_addresses());
        if others.contains(hub) {
            return Err(Failure::usage(format!("two hubs have the address {hub}")));
        }
        if let Some(host) = host {
            self.addresses = Some(self.hub_addresses().to_vec());
            self.hubs = vec![format!("{host}:{}", hub.port)];
        }
        if let Some(other) = others.iter().find(|other| self.addresses.is_some() && other.port != hub.port) {
            return Err(Failure::usage(format!("{other} and {hub} share a host name, so they need the same port")));
        }
        self.addresses.as_mut().unwrap_or(&mut self.hubs).push(hub.to_string());
        if let Some(region) = region {
            self.regions.add(region, hub.to_string());
        }
        Ok(())
    }
}

/// Omits the addresses of reverse proxies.
fn parse_all(addresses: &[String]) -> Vec<HubAddress> {
    addresses.iter().filter_map(|address| HubAddress::parse(address).ok()).collect()
}

pub(super) fn run(options: &Options) -> Result<(), Failure> {
    let key_dir = options.key.dir();
    let [hubs_dir, clients_dir] = ["hubs", "clients"].map(|kind| subdirectory(options.output.as_deref(), kind));
    if let Some(hub) = options.hubs.first().filter(|_| !options.regions.is_empty()) {
        return Err(Failure::usage(format!("{hub} has no region, but other hubs have one"))
            .hint(format!("list a region's hubs without spaces, as in --region {}", RegionOption::EXAMPLE)));
    }
    let hubs = options.placed_hubs();
    let mut fleet = Fleet::default();
    hubs.iter().try_for_each(|(hub, region)| fleet.add_hub(hub, *region, options.host.as_deref()))?;
    if key_dir.join(FLEET_FILE).exists() {
        return Err(Failure::new(format!("{} already has a fleet, so nothing was written", key_dir.display()))
            .hint("extend it with `enroute fleet add` or `add-hub`, or choose another directory with --network-key"));
    }
    [&hubs_dir, &clients_dir].into_iter().try_for_each(|directory| check_absent(directory))?;

    let mut files = NewFiles::default();
    let key = if key_dir.exists() { load_or_create_key(key_dir)? } else { files.key(key_dir)? };
    files.file(&key_dir.join(FLEET_FILE), &fleet.text())?;
    let mut writer = Writer { key, days: options.days, files, members: Vec::new() };
    let mut tokens = ClientTokens::default();
    for name in clients::NAMES {
        tokens.clients.push(writer.client(name, &clients_dir)?);
    }
    writer.files.update(&key_dir.join(TOKENS_FILE), &tokens.to_string())?;
    for (number, (address, _)) in (1..).zip(&hubs) {
        writer.hub(&format!("hub-{number}"), address, &fleet, &tokens, &hubs_dir)?;
    }
    writer.finish(key_dir)?;

    tell(format_args!(
        "the network key is in {}. It admits brokers: back it up and keep it offline",
        key_dir.display()
    ));
    tell(format_args!("copy each hub's directory to its machine, and run `enroute run --config DIR/{CONFIG_FILE}`"));
    for (hub, _) in hubs {
        fleet.regions.warn_if_alone(hub);
    }
    Ok(())
}

pub(super) fn add(options: &AddOptions) -> Result<(), Failure> {
    let (key_dir, output) = (options.key.dir(), options.output.as_deref());
    let mut fleet = Fleet::read(key_dir)?;
    let region = options.region.as_deref();
    if region.is_none() && !fleet.regions.is_empty() {
        return Err(Failure::usage("the hub needs --region, because other hubs have one").hint(fleet.regions.listing()));
    }
    let dialled = fleet.hubs.clone();
    fleet.add_hub(&options.hub, region, options.host.as_deref()).map_err(|failure| {
        failure.hint(format!("if the other hub is gone, remove it from {}", key_dir.join(FLEET_FILE).display()))
    })?;
    let (name, parent) = (next_name(key_dir)?, subdirectory(output, "hubs"));
    let tokens = clients::known_tokens(key_dir, output)?;

    let mut writer =
        Writer { key: options.key.read()?, days: options.days, files: NewFiles::default(), members: Vec::new() };
    writer.hub(&name, &options.hub, &fleet, &tokens, &parent)?;
    // The hub must refuse revoked members even before its first link. It reads neither comments nor an empty file.
    let record = key_dir.join(records::REVOCATIONS);
    let text = if record.exists() { read_text(&record)? } else { String::new() };
    let lines = text.lines().map(str::trim).filter(|line| enroute_node::read_revocation(line).is_some());
    let revocations: String = lines.flat_map(|line| [line, "\n"]).collect();
    if !revocations.is_empty() {
        writer.files.file(&parent.join(&name).join(DATA_DIR).join(records::REVOCATIONS), &revocations)?;
    }
    writer.files.update(&key_dir.join(TOKENS_FILE), &tokens.to_string())?;
    writer.files.update(&key_dir.join(FLEET_FILE), &fleet.text())?;
    writer.finish(key_dir)?;

    tell(format_args!("copy the hub's directory to its machine, and run `enroute run --config DIR/{CONFIG_FILE}`"));
    if dialled == fleet.hubs {
        tell(format_args!("then add its IP address to the host name that the sites dial, {}", dialled.join(", ")));
    }
    tell("to move existing sites onto it, apply the orders of `enroute fleet update --all --balance`");
    fleet.regions.warn_if_alone(&options.hub);
    if !revocations.is_empty() {
        tell(format_args!(
            "the hub will spread every revocation in {} to the fleet, even one that you have not published",
            record.display()
        ));
    }
    Ok(())
}

pub(super) fn remove(RemoveOptions { hub, key }: &RemoveOptions) -> Result<(), Failure> {
    let mut fleet = Fleet::read(key.dir())?;
    let is_removed = |address: &String| HubAddress::parse(address).is_ok_and(|it| it == *hub);
    match fleet.hub_addresses() {
        all if !all.iter().any(is_removed) => {
            return Err(Failure::usage(format!("the fleet has no hub at {hub}"))
                .hint(format!("its hubs are: {}", all.join(", "))));
        }
        [_] => return Err(Failure::usage(format!("{hub} is the last hub")).hint("add another one first")),
        _ => {}
    }
    fleet.addresses.as_mut().unwrap_or(&mut fleet.hubs).retain(|it| !is_removed(it));
    let warning = fleet.regions.warning_without(&hub.to_string());
    fleet.regions.retain(|it| !is_removed(it));
    let mut files = NewFiles::default();
    files.update(&key.dir().join(FLEET_FILE), &fleet.text())?;
    files.keep()?;
    warning.into_iter().for_each(tell);
    tell("to move the sites away from it, apply the orders of `enroute fleet update --all --balance`");
    Ok(())
}

/// The name after those of all hubs so far, including revoked ones.
fn next_name(key_dir: &Path) -> Result<String, Failure> {
    let number = |name: String| name.to_lowercase().strip_prefix("hub-")?.parse::<u32>().ok();
    let last = records::invitations(key_dir)?.into_iter().filter_map(|issued| number(issued.name?)).max();
    Ok(format!("hub-{}", u64::from(last.unwrap_or(0)) + 1))
}

impl Writer {
    fn hub(
        &mut self,
        name: &str,
        address: &HubAddress,
        fleet: &Fleet,
        tokens: &ClientTokens,
        parent: &Path,
    ) -> Result<(), Failure> {
        let directory = parent.join(name);
        self.files.directory(&directory)?;
        let peer = self.files.identity(&directory.join(DATA_DIR))?;
        let invitation = Invitation::new(&self.key, peer, Invited::Core, unix_seconds(), self.days);
        let member = Member::invite(name, directory, &invitation, &self.key)?;
        let own = address.to_string();
        let comment =
            "# The hub finds all others through its peers, and one link carries the traffic between two regions.";
        let region = fleet.regions.region_of(&own).map(|region| format!("\n{comment}\nregion = \"{region}\"\n"));
        let local = address.local_addresses(&parse_all(fleet.hub_addresses()));
        let [operator_token, backend_token] = clients::NAMES.map(|user| {
            let latest = tokens.clients.iter().rfind(|client| client.name == user).map(|client| client.token);
            latest.ok_or_else(|| Failure::new(format!("{TOKENS_FILE} has no token for '{user}'")))
        });
        let settings = format!(
            include_str!("hub.toml.in"),
            name = name,
            listen = address.listen(),
            address = address,
            peers = toml::Value::from(fleet.regions.peers(&own, fleet.hub_addresses())),
            region = region.unwrap_or_default(),
            invitation = member.invitation,
            sites_team = SITES_TEAM,
            http = local.http,
            mqtt = local.mqtt,
            tokens_file = TOKENS_FILE,
            operator_token = operator_token?,
            backend_token = backend_token?,
        );
        self.files.file(&member.directory.join(CONFIG_FILE), &settings)?;
        self.files.file(&member.directory.join(TOKENS_FILE), &tokens.to_string())?;
        self.members.push(member);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hub_listens_where_its_sites_dial() {
        for (text, dialled, listen) in [
            ("Hub.example.org:7440", "hub.example.org:7440", "0.0.0.0:7440"),
            ("/ip4/192.0.2.1/tcp/443", "192.0.2.1:443", "0.0.0.0:443"),
            ("[2001:db8::1]:7440", "[2001:db8::1]:7440", "[::]:7440"),
            ("127.0.0.2:7441", "127.0.0.2:7441", "127.0.0.2:7441"),
        ] {
            let hub = HubAddress::parse(text).unwrap();
            assert_eq!([hub.to_string(), hub.listen().to_string()], [dialled, listen]);
        }
        assert!(HubAddress::parse("localhost:7440").unwrap().listen().ip().is_loopback());
        for text in ["hub", "hub:0", "0.0.0.0:7440", "wss://hub.example.org/enroute"] {
            assert!(HubAddress::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn only_a_hub_with_its_own_machine_gets_the_usual_ports() {
        let hubs = ["a:7440", "b:7440", "b:7441", "c:1883", "127.0.0.1:7440"].map(|it| HubAddress::parse(it).unwrap());
        let is_usual = |hub: &HubAddress| hub.local_addresses(&hubs).mqtt == LocalAddresses::USUAL.mqtt;
        assert_eq!(hubs.each_ref().map(is_usual), [true, false, false, false, false]);
    }
}
