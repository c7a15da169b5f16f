//! `enroute key`: show, create or rotate the key in a data directory.

use crate::failure::{Context, Failure};
use crate::output::{print, tell};
use clap::Args;
use enroute_node::{DataDir, Keypair, read_keypair};
use enroute_types::BrokerId;
use serde_json::json;
use std::path::{Path, PathBuf};

#[derive(Args)]
pub(crate) struct Options {
    /// The broker's data directory, or the client's identity directory
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Replace the key with a new one, which changes the peer id. The broker must be stopped
    #[arg(long)]
    rotate: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    // Reading takes no lock, so it works while the broker runs.
    let keypair = match read_keypair(&options.data_dir).context("cannot read or create the key")? {
        Some(old) if options.rotate => rotate(&options.data_dir, &old)?,
        Some(keypair) => keypair,
        None if options.rotate => {
            return Err(Failure::new(format!("there is no key to rotate in {}", options.data_dir.display())));
        }
        None => {
            let keypair = super::network::load_or_create_key(&options.data_dir)?;
            tell(format_args!("created a new identity in {}", options.data_dir.display()));
            keypair
        }
    };
    let peer = keypair.public().to_peer_id().to_string();
    let id = BrokerId::of_peer(&peer).to_string();
    if options.json { print(json!({ "id": id, "peer": peer })) } else { print(format_args!("id {id}\npeer {peer}")) }
}

/// Keeps the old key under another name, so that a rotation by mistake can be undone.
fn rotate(dir: &Path, old: &Keypair) -> Result<Keypair, Failure> {
    const FAILED: &str = "cannot rotate the key";
    let locked = DataDir::open(dir).context(FAILED)?;
    let old = old.public().to_peer_id();
    let retired = dir.join(format!("identity-{old}.key"));
    std::fs::rename(dir.join("identity.key"), &retired).context(FAILED)?;
    let new = locked.keypair().map_err(|error| {
        Failure::new(FAILED).because(&error).hint(format!("the old key is now in {}", retired.display()))
    })?;
    tell(format_args!(
        "moved the old key to {}. In a closed network, invite the new peer id and revoke the old one, {old}",
        retired.display()
    ));
    Ok(new)
}
