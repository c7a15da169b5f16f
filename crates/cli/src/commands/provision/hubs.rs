//! `enroute fleet init`: the network key, the hubs and the first two clients.

use super::files::{NewFiles, check_absent};
use super::{
    CONFIG_FILE, DATA_DIR, FLEET_FILE, Fleet, LocalAddresses, Member, SITES_TEAM, print_members, record, subdirectory,
};
use crate::clock::unix_seconds;
use crate::commands::network::{NetworkKey, load_or_create_key};
use crate::connection::IDENTITY_INVITATION;
use crate::failure::Failure;
use crate::output::tell;
use crate::values;
use clap::Args;
use enroute_gateway::TokenHash;
use enroute_node::{Invitation, Invited, Keypair};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

#[derive(Args)]
pub(crate) struct Options {
    /// The address at which the sites reach each hub, as HOST:PORT, in failover order
    #[arg(value_name = "HUB", required = true, value_parser = HubAddress::parse)]
    hubs: Vec<HubAddress>,
    /// Days until the invitations of the hubs and clients expire
    #[arg(long, value_name = "N", default_value_t = 3_650, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
    /// Create `hubs` and `clients` in this directory [default: the working directory]
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
    #[command(flatten)]
    key: NetworkKey,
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

/// The hashes of the tokens with which the two clients use a hub's gateway.
struct Tokens {
    operator: TokenHash,
    backend: TokenHash,
}

/// The state of one run of the command.
struct Writer<'a> {
    options: &'a Options,
    key: Keypair,
    files: NewFiles,
    members: Vec<Member>,
}

pub(super) fn run(options: &Options) -> Result<(), Failure> {
    let key_dir = options.key.dir();
    let [hubs, clients] = ["hubs", "clients"].map(|kind| subdirectory(options.output.as_deref(), kind));
    check(options)?;
    [&hubs, &clients].into_iter().try_for_each(|directory| check_absent(directory))?;

    let mut files = NewFiles::default();
    let key = if key_dir.exists() { load_or_create_key(key_dir)? } else { files.key(key_dir)? };
    let fleet = Fleet { hubs: options.hubs.iter().map(HubAddress::to_string).collect() };
    files.file(&key_dir.join(FLEET_FILE), &fleet.text())?;
    let mut writer = Writer { options, key, files, members: Vec::new() };
    let tokens =
        Tokens { operator: writer.client("operator", &clients)?, backend: writer.client("backend", &clients)? };
    for (number, address) in (1..).zip(&options.hubs) {
        writer.hub(&format!("hub-{number}"), address, &tokens, &hubs)?;
    }
    record(&writer.members, key_dir)?;
    writer.files.keep();

    print_members(&writer.members)?;
    tell(format_args!(
        "the network key is in {}. It admits brokers: back it up and keep it offline",
        key_dir.display()
    ));
    tell(format_args!("copy each hub's directory to its machine, and run `enroute run --config DIR/{CONFIG_FILE}`"));
    Ok(())
}

fn check(options: &Options) -> Result<(), Failure> {
    let hubs = &options.hubs;
    if let Some((_, hub)) = hubs.iter().enumerate().find(|(index, hub)| hubs[..*index].contains(hub)) {
        return Err(Failure::usage(format!("two hubs have the address {hub}")));
    }
    if options.key.dir().join(FLEET_FILE).exists() {
        return Err(Failure::new(format!(
            "{} already has a fleet, so nothing was written",
            options.key.dir().display()
        ))
        .hint("add sites with `enroute fleet add`, or choose another directory with --network-key"));
    }
    Ok(())
}

impl Writer<'_> {
    /// Writes a client whose team has the same name, and returns the hash of its token.
    fn client(&mut self, name: &str, parent: &Path) -> Result<TokenHash, Failure> {
        let directory = parent.join(name);
        let peer = self.files.identity(&directory)?;
        let mut invitation = Invitation::new(&self.key, peer, Invited::Client, unix_seconds(), self.options.days);
        invitation.team = Some(name.to_owned());
        let member = Member::invite(name, directory, &invitation, &self.key)?;
        self.files.file(&member.directory.join(IDENTITY_INVITATION), &format!("{}\n", member.invitation))?;
        let token = self.files.token(&member.directory.join("token"))?;
        self.members.push(member);
        Ok(token)
    }

    fn hub(&mut self, name: &str, address: &HubAddress, tokens: &Tokens, parent: &Path) -> Result<(), Failure> {
        let directory = parent.join(name);
        self.files.directory(&directory)?;
        let peer = self.files.identity(&directory.join(DATA_DIR))?;
        let invitation = Invitation::new(&self.key, peer, Invited::Core, unix_seconds(), self.options.days);
        let member = Member::invite(name, directory, &invitation, &self.key)?;
        let others = self.options.hubs.iter().filter(|other| *other != address);
        let local = address.local_addresses(&self.options.hubs);
        let settings = format!(
            include_str!("hub.toml.in"),
            name = name,
            listen = address.listen(),
            address = address,
            peers = toml::Value::from(others.map(HubAddress::to_string).collect::<Vec<_>>()),
            invitation = member.invitation,
            sites_team = SITES_TEAM,
            http = local.http,
            mqtt = local.mqtt,
            operator_token = tokens.operator,
            backend_token = tokens.backend,
        );
        self.files.file(&member.directory.join(CONFIG_FILE), &settings)?;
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
