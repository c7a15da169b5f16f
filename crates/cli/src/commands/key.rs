//! `enroute key`: show, create or rotate the key in a data directory.

use crate::failure::Failure;
use crate::output::{Output, tell};
use clap::Args;
use enroute_broker::BrokerId;
use enroute_node::{DataDir, Keypair, read_keypair};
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
    let failed = |error| Failure::new("cannot read or create the key").because(&error);
    // Reading takes no lock, so it works while the broker runs.
    let keypair = match read_keypair(&options.data_dir).map_err(failed)? {
        Some(old) if options.rotate => rotate(&options.data_dir, &old)?,
        Some(keypair) => keypair,
        None if options.rotate => {
            return Err(Failure::new(format!("there is no key to rotate in {}", options.data_dir.display())));
        }
        None => {
            let keypair = DataDir::open(&options.data_dir).and_then(|dir| dir.keypair()).map_err(failed)?;
            tell(format_args!("created a new identity in {}", options.data_dir.display()));
            keypair
        }
    };
    let peer = keypair.public().to_peer_id().to_string();
    let id = BrokerId::of_peer(&peer).to_string();
    let mut output = Output::new();
    if options.json {
        output.json(&json!({ "id": id, "peer": peer }))?;
    } else {
        output.line(format_args!("id {id}\npeer {peer}"))?;
    }
    output.flush()
}

/// Keeps the old key under another name, so that a rotation by mistake can be undone.
fn rotate(dir: &Path, old: &Keypair) -> Result<Keypair, Failure> {
    const FAILED: &str = "cannot rotate the key";
    let locked = DataDir::open(dir).map_err(|error| Failure::new(FAILED).because(&error))?;
    let old = old.public().to_peer_id();
    let retired = dir.join(format!("identity-{old}.key"));
    std::fs::rename(dir.join("identity.key"), &retired).map_err(|error| Failure::new(FAILED).because(&error))?;
    let new = locked.keypair().map_err(|error| {
        Failure::new(FAILED).because(&error).hint(format!("the old key is now in {}", retired.display()))
    })?;
    tell(format_args!(
        "moved the old key to {}. In a closed network, invite the new peer id and revoke the old one, {old}",
        retired.display()
    ));
    Ok(new)
}
