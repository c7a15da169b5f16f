//! `enroute network` and `enroute invite`: closed networks, which admit brokers by invitation.

pub(crate) mod invite;
mod names;
pub(super) mod records;
pub(super) mod renew;

use crate::clock::{since_epoch, unix_seconds};
use crate::connection::BrokerOption;
use crate::failure::{Context, Failure};
use crate::output::{Output, tell};
use crate::table::printable;
use crate::values;
use clap::{Args, Subcommand};
use enroute_node::{DataDir, Keypair, PeerId, REVOCATION, Settings, Timestamp, read_keypair, revoke};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The default directory of the network key.
const DEFAULT_KEY_DIR: &str = "enroute-network";
const DAY: u64 = 86_400;

#[derive(Subcommand)]
pub(crate) enum NetworkCommand {
    /// Create the key of a closed network. It signs invitations and revocations, so keep it offline
    Init {
        #[command(flatten)]
        key: NetworkKey,
    },
    /// Revoke the invitations of a broker or client. Prints an event to pipe to `enroute pub`
    #[command(mut_args = ignore_empty_variable)]
    Revoke {
        /// The name of a site, hub or client. Unless the network key's directory records it, the hub of --broker is asked
        #[arg(value_name = "NAME", value_parser = values::name, required_unless_present = "peer", conflicts_with = "peer")]
        name: Option<String>,
        /// The peer id to revoke
        #[arg(long, value_name = "PEER_ID", value_parser = values::peer_id)]
        peer: Option<PeerId>,
        #[command(flatten)]
        key: NetworkKey,
        #[command(flatten)]
        broker: BrokerOption,
    },
    /// Renew all invitations that are not revoked, with the same rights. Hubs hand the result to their sites
    Renew(renew::RenewOptions),
    /// List the revocations that a running broker enforces
    Revocations {
        /// Print one JSON object per revocation
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        broker: BrokerOption,
    },
}

/// `revoke --peer` connects to no broker, so an empty `ENROUTE_BROKER` or the like must not fail it.
fn ignore_empty_variable(argument: clap::Arg) -> clap::Arg {
    let is_empty = argument.get_env().and_then(std::env::var_os).is_some_and(|value| value.is_empty());
    if is_empty { argument.env(None) } else { argument }
}

/// The location of the network key.
#[derive(Args)]
pub(crate) struct NetworkKey {
    /// The directory that holds the network key
    #[arg(long = "network-key", value_name = "DIR", default_value = DEFAULT_KEY_DIR)]
    dir: PathBuf,
}

/// The options of `enroute run` that change the membership settings stored in the data directory.
#[derive(Args)]
pub(crate) struct MembershipOptions {
    /// Let anybody connect from other machines. This discards the invitation and allow-list stored in the data directory
    #[arg(long, conflicts_with_all = ["invitation", "allow"])]
    open_network: bool,
    /// Refuse clients without an invitation. Stored in the data directory; --require-client-invitation=false admits all
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    require_client_invitation: Option<bool>,
}

impl MembershipOptions {
    pub(crate) fn apply(&self, settings: &mut Settings) {
        settings.open_network |= self.open_network;
        settings.require_client_invitation = self.require_client_invitation.or(settings.require_client_invitation);
    }
}

pub(crate) fn run(command: NetworkCommand) -> Result<(), Failure> {
    let mut output = Output::new();
    match command {
        NetworkCommand::Init { key } => {
            let is_new = !key.dir.exists();
            let network = load_or_create_key(&key.dir)?.public().to_peer_id();
            let dir = key.dir.display();
            if is_new {
                tell(format_args!(
                    "created the network key in {dir}. It admits brokers: back it up and keep it offline"
                ));
            } else {
                tell(format_args!("{dir} already exists; using the key in it"));
            }
            output.line(format_args!("network {network}"))?;
        }
        NetworkCommand::Revoke { name, peer, key, broker } => {
            let signer = key.read()?;
            let peer = match (peer, name) {
                (Some(_), _) if broker.is_given() => {
                    return Err(Failure::usage("--broker only looks up a name: pass it to `enroute pub` instead"));
                }
                (Some(peer), _) => peer,
                (None, Some(name)) => names::peer_named(&name, &key.dir, &broker)
                    .inspect(|peer| tell(format_args!("revoking '{}', whose peer id is {peer}", printable(&name))))?,
                (None, None) => return Err(Failure::usage("a name or --peer is required")),
            };
            let line = revoke(&signer, peer, unix_seconds()).map_err(Failure::new)?;
            warn_if_unrecorded(records::add_revocation(&key.dir, &line), "would renew this peer's invitation");
            #[cfg(feature = "gateway")]
            super::provision::report_token(&key.dir, peer);
            // The revocation covers the whole current second, and must not cover an invitation that is issued next.
            await_next_second();
            output.json(&json!({ REVOCATION: line }))?;
            if output.is_terminal() {
                tell("this revocation has no effect until it is published: pipe it to `enroute pub`");
            }
        }
        NetworkCommand::Renew(options) => renew::run(&options, &mut output)?,
        NetworkCommand::Revocations { json, broker } => list_revocations(&broker, json, &mut output)?,
    }
    output.flush()
}

/// Invitations and revocations are ordered by whole seconds.
pub(super) fn await_next_second() {
    std::thread::sleep(Duration::from_millis(1_001 - u64::from(since_epoch().subsec_millis()))); // sleep: see above
}

/// The network key may be on a medium that is read-only, which must not keep it from signing.
fn warn_if_unrecorded(recorded: Result<(), Failure>, consequence: &str) {
    if recorded.is_err() {
        tell(format_args!(
            "warning: cannot write a record beside the network key, so `enroute network renew` {consequence}"
        ));
    }
}

fn list_revocations(broker: &BrokerOption, as_json: bool, output: &mut Output) -> Result<(), Failure> {
    let mut revocations = Vec::new();
    broker.with_client(async |client| {
        revocations = client.revocations().await.context("cannot list the revocations")?;
        Ok(())
    })?;
    if revocations.is_empty() && !as_json {
        tell("no revocations");
    }
    revocations.sort_by_key(|revocation| revocation.revoked_at);
    for revocation in revocations {
        if as_json {
            output.json(&revocation)?;
        } else {
            let time =
                Timestamp(i64::try_from(revocation.revoked_at).unwrap_or(i64::MAX).saturating_mul(1_000_000_000));
            output.line(format_args!("{}  revoked {time}", printable(&revocation.peer)))?;
        }
    }
    Ok(())
}

impl NetworkKey {
    #[cfg(feature = "gateway")]
    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(super) fn read(&self) -> Result<Keypair, Failure> {
        let key = read_keypair(&self.dir).context("cannot read the network key")?;
        key.ok_or_else(|| {
            Failure::new(format!("there is no network key in {}", self.dir.display()))
                .hint("create one with `enroute network init`, or pass its directory to --network-key")
        })
    }
}

/// Returns the key in a directory, creating it if needed. Reading takes no lock, so a broker may be running there.
pub(super) fn load_or_create_key(dir: &Path) -> Result<Keypair, Failure> {
    let failed = |error| Failure::new("cannot read or create the key").because(&error);
    match read_keypair(dir).map_err(failed)? {
        Some(key) => Ok(key),
        None => DataDir::open(dir).and_then(|dir| dir.keypair()).map_err(failed),
    }
}
