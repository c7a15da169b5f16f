//! The commands of `enroute fleet` that write the keys, invitations and settings of a closed fleet.
//!
//! None replaces a member's file, and all remove their new files again if they fail.

mod clients;
mod files;
mod hubs;
mod list;
mod migrate;
mod regions;
mod site_regions;
mod sites;
mod update;

pub(super) use clients::report_token;

use super::network::records;
use crate::failure::{Context, Failure};
use crate::input::read_text;
use crate::output::print;
use crate::table::Table;
use clap::Subcommand;
use enroute_node::{Invitation, Keypair, PeerId, parse_address};
use serde::Deserialize;
use std::path::{Path, PathBuf};

/// The file beside the network key from which `fleet add` learns the hubs.
const FLEET_FILE: &str = "fleet.toml";
pub(super) const CONFIG_FILE: &str = "enroute.toml";
pub(super) const DEVICE_TOKEN_FILE: &str = "device.token";
/// A broker's data directory, as its settings name it.
const DATA_DIR: &str = "data";
/// The team of all sites, which the hubs' access rules name.
const SITES_TEAM: &str = "sites";

#[derive(Subcommand)]
pub(crate) enum ProvisionCommand {
    /// Create a closed fleet: write the files of its hubs, and the credentials of an operator and a backend
    Init(hubs::Options),
    /// Write the directory of each new site, with its key, its settings and an invitation to its own topics
    Add(Box<sites::Options>),
    /// Write the directory of a further hub, which joins the others and copies their archive
    AddHub(hubs::AddOptions),
    /// Take a hub's address out of the lists that `fleet add` and `fleet update` give to sites
    RemoveHub(hubs::RemoveOptions),
    /// Sign new rights or a new list of hubs for sites. Prints the orders for `enroute fleet apply`
    Update(Box<update::Options>),
    /// Write a new key, invitation and token for the operator or the backend, after `network revoke` of the old ones
    ReplaceClient(clients::Options),
}

pub(crate) fn run(command: &ProvisionCommand) -> Result<(), Failure> {
    match command {
        ProvisionCommand::Init(options) => hubs::run(options),
        ProvisionCommand::Add(options) => sites::run(options),
        ProvisionCommand::AddHub(options) => hubs::add(options),
        ProvisionCommand::RemoveHub(options) => hubs::remove(options),
        ProvisionCommand::Update(options) => update::run(options),
        ProvisionCommand::ReplaceClient(options) => clients::replace(options),
    }
}

/// The contents of [`FLEET_FILE`].
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Fleet {
    /// The addresses that the sites dial.
    hubs: Vec<String>,
    /// The address of each hub, if the sites dial one host name for all.
    addresses: Option<Vec<String>>,
    #[serde(default)]
    regions: regions::Regions,
}

impl Fleet {
    fn read(key_dir: &Path) -> Result<Fleet, Failure> {
        let file = key_dir.join(FLEET_FILE);
        if !file.try_exists().context(format!("cannot read {}", file.display()))? {
            return Err(Failure::new(format!("there is no fleet in {}", key_dir.display()))
                .hint("create one with `enroute fleet init`, or pass its directory to --network-key"));
        }
        let invalid = || Failure::new(format!("in {}", file.display()));
        let mut fleet: Fleet =
            toml::from_str(&read_text(&file)?).map_err(|error| invalid().showing(error.to_string()))?;
        if fleet.hubs.is_empty() {
            return Err(invalid().showing("`hubs` is empty"));
        }
        for hub in fleet.hubs.iter().chain(fleet.addresses.iter().flatten()) {
            parse_address(hub).map_err(|error| invalid().because(&error))?;
        }
        fleet.regions = fleet.regions.checked(fleet.hub_addresses()).map_err(|error| invalid().showing(error))?;
        Ok(fleet)
    }

    /// The addresses at which the hubs reach each other.
    fn hub_addresses(&self) -> &[String] {
        self.addresses.as_deref().unwrap_or(&self.hubs)
    }

    fn text(&self) -> String {
        let comment = "# The hubs that `enroute fleet add` gives to each new site, in failover order.";
        let hubs = format!("{comment}\nhubs = {}\n", toml::Value::from(self.hubs.clone()));
        let comment = "# The address of each hub, which `enroute fleet add-hub` gives to a new one.";
        let addresses =
            self.addresses.clone().map(|all| format!("\n{comment}\naddresses = {}\n", toml::Value::from(all)));
        hubs + &addresses.unwrap_or_default() + &self.regions.text()
    }
}

/// The addresses on which a broker serves the programs of its own machine.
#[derive(Clone, Copy)]
struct LocalAddresses {
    native: &'static str,
    http: &'static str,
    mqtt: &'static str,
}

impl LocalAddresses {
    const USUAL: LocalAddresses =
        LocalAddresses { native: "127.0.0.1:7440", http: "127.0.0.1:7480", mqtt: "127.0.0.1:1883" };
    /// For brokers that share a machine. Each prints its ports when it starts.
    const ANY_PORT: LocalAddresses = LocalAddresses { native: "127.0.0.1:0", http: "127.0.0.1:0", mqtt: "127.0.0.1:0" };
}

/// A hub, site or client with a new invitation.
struct Member {
    name: String,
    directory: PathBuf,
    peer: PeerId,
    invitation: String,
}

impl Member {
    fn invite(name: &str, directory: PathBuf, invitation: &Invitation, key: &Keypair) -> Result<Member, Failure> {
        let line = invitation.sign(key).map_err(|reason| Failure::new(format!("cannot invite '{name}': {reason}")))?;
        Ok(Member { name: name.to_owned(), directory, peer: invitation.peer, invitation: line })
    }
}

/// The files and the members that one command creates.
struct Writer {
    key: Keypair,
    /// The days until the invitations expire.
    days: u32,
    files: files::NewFiles,
    members: Vec<Member>,
}

impl Writer {
    /// Records the members, keeps their files, and lists them.
    fn finish(self, key_dir: &Path) -> Result<(), Failure> {
        record(&self.members, key_dir)?;
        self.files.keep()?;
        print_members(&self.members)
    }
}

/// Records the invitations beside the network key, so that they can be renewed and revoked by name.
fn record(members: &[Member], key_dir: &Path) -> Result<(), Failure> {
    members.iter().try_for_each(|member| records::add_invitation(key_dir, &member.invitation, Some(&member.name)))
}

fn print_members(members: &[Member]) -> Result<(), Failure> {
    let mut table = Table::new(&["directory", "peer id"]);
    for member in members {
        table.row([member.directory.display().to_string(), member.peer.to_string()]);
    }
    print(table)
}

/// The path of a directory for the members of one kind, without a leading `./`.
fn subdirectory(output: Option<&Path>, kind: &str) -> PathBuf {
    output.unwrap_or(Path::new("")).join(kind)
}
