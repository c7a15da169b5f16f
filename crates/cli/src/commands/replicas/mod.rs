//! `enroute replicas`, and the settings that make `enroute run` a replica.
//!
//! Builds without the feature `replicas` have the same commands and settings, and explain how to get it.

#[cfg(feature = "replicas")]
mod set;
mod settings;

#[cfg(feature = "replicas")]
pub(crate) use set::{check_exposure, invitation, read_and_check};
pub(crate) use settings::{Config, SETTINGS};

use super::config::Configuration;
use super::status::{no_status, problems, replicas_table};
use crate::connection::BrokerOption;
use crate::failure::Failure;
use crate::output::Output;
use clap::Subcommand;
use enroute_client::ReplicaSetStatus;
use enroute_node::PeerId;
use std::path::{Path, PathBuf};

#[derive(Subcommand)]
pub(crate) enum ReplicasCommand {
    /// Print the file of a new replica set. It holds the broker's private key, and every replica needs a copy
    New {
        /// The three addresses at which the replicas reach each other: HOST or HOST:PORT [default port: 7441]
        #[arg(value_name = "ADDRESS", required = true)]
        addresses: Vec<String>,
        /// Convert the stopped broker in this data directory, keeping its identity and data
        #[arg(long, value_name = "DIR")]
        from: Option<PathBuf>,
    },
    /// Show the role and the lag of each replica. Exits with 1 if there is no leader
    Status {
        /// Ask each replica of this set directly instead of the broker, which also works without a majority
        #[arg(long, value_name = "FILE")]
        replicas: Option<PathBuf>,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        broker: BrokerOption,
    },
    /// Replace a replica by an empty one that runs at another address, and update the file
    Move {
        /// The set's file
        #[arg(long, value_name = "FILE")]
        replicas: PathBuf,
        /// The address of the replica to remove, which may be down
        old: String,
        /// The address of the new replica
        new: String,
    },
    /// Turn a replica's data directory into that of an ordinary broker. Stop all replicas first
    Detach {
        /// The data directory of the replica that has the most data
        #[arg(value_name = "DIR")]
        data_dir: PathBuf,
    },
}

pub(crate) fn run(command: ReplicasCommand) -> Result<(), Failure> {
    match command {
        ReplicasCommand::Status { replicas: None, json, broker } => broker.with_client(async |client| {
            let set = client.status_report().await.map_err(no_status)?.replicas.ok_or_else(|| {
                Failure::new("this broker is not replicated")
                    .hint("name a replica with --broker, or pass --replicas FILE")
            })?;
            print_status(&set, json)
        }),
        #[cfg(feature = "replicas")]
        ReplicasCommand::Status { replicas: Some(file), json, broker } => match broker.is_given() {
            true => Err(Failure::usage("--replicas and --broker are alternatives").hint("remove one of them")),
            false => print_status(&set::query(&file)?, json),
        },
        #[cfg(feature = "replicas")]
        ReplicasCommand::New { addresses, from } => set::create(&addresses, from.as_deref()),
        #[cfg(feature = "replicas")]
        ReplicasCommand::Move { replicas, old, new } => set::move_replica(&replicas, &old, &new),
        #[cfg(feature = "replicas")]
        ReplicasCommand::Detach { data_dir } => set::detach(&data_dir),
        #[cfg(not(feature = "replicas"))]
        _ => Err(unavailable()),
    }
}

/// Fails if a replica would not start with this configuration.
#[cfg(feature = "replicas")]
pub(crate) fn check(configuration: &Configuration) -> Result<(), Failure> {
    set::check_stated_exposure(configuration, &read_and_check(configuration)?)
}

#[cfg(not(feature = "replicas"))]
pub(crate) fn check(_: &Configuration) -> Result<(), Failure> {
    Err(unavailable())
}

/// Returns the peer id of the broker that a set's file describes.
#[cfg(feature = "replicas")]
pub(crate) fn peer_id(file: &Path) -> Result<PeerId, Failure> {
    Ok(set::read(file)?.peer_id())
}

#[cfg(not(feature = "replicas"))]
pub(crate) fn peer_id(_: &Path) -> Result<PeerId, Failure> {
    Err(unavailable())
}

#[cfg(not(feature = "replicas"))]
pub(crate) fn unavailable() -> Failure {
    Failure::new("this build of enroute does not include replicas").hint(
        "use the Debian package, the container image or a release archive, or build it with \
         `cargo install --locked --path crates/cli --features replicas`",
    )
}

fn print_status(set: &ReplicaSetStatus, as_json: bool) -> Result<(), Failure> {
    let mut output = Output::new();
    let printed = if as_json {
        output.json(set)
    } else {
        let leader = set.leader.as_deref().map_or("there is no leader".to_owned(), |it| format!("the leader is {it}"));
        let ready = format!("{} of {} replicas are ready", set.ready(), set.replicas.len());
        output.line(format_args!("{ready}, and {leader}{}\n\n{}", problems(&set.problems), replicas_table(set)))
    };
    let printed = printed.and_then(|()| output.flush());
    // This comes first, because a closed pipe counts as success.
    if set.leader.is_none() {
        return Err(Failure::new("the replica set has no leader, so the broker is down"));
    }
    printed
}
