//! `enroute network renew`: signs a later invitation with the same rights for every peer that is not revoked.

use super::records::{self, Issued};
use super::{NetworkKey, await_next_second};
use crate::clock::unix_seconds;
use crate::failure::{Context, Failure};
use crate::output::{Output, tell};
use crate::table::printable;
use clap::Args;
use enroute_node::{Invitation, Keypair};
use std::path::PathBuf;

const DAY: u64 = 86_400;

#[derive(Args)]
pub(crate) struct RenewOptions {
    /// Days until the new invitations expire [default: as long as each was first issued for]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: Option<u32>,
    /// Write the invitations to this file instead of standard output
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    key: NetworkKey,
}

pub(super) fn run(options: &RenewOptions, output: &mut Output) -> Result<(), Failure> {
    let key = options.key.read()?;
    let (revoked, valid): (Vec<_>, Vec<_>) =
        records::invitations(&options.key.dir)?.into_iter().partition(|issued| issued.is_revoked);
    for issued in &revoked {
        tell(format_args!("skipping {}, which is revoked", label(issued)));
    }
    if valid.is_empty() {
        let file = options.key.dir.join(records::INVITATIONS);
        return Err(Failure::new(format!("{} lists no invitation that can be renewed", file.display()))
            .hint("add the invitations that an earlier release has issued to that file, one in each line"));
    }
    if valid.iter().any(|issued| issued.invitation.since == unix_seconds()) {
        await_next_second();
    }
    let now = unix_seconds();
    let lines = valid.iter().map(|issued| renew(issued, options.days, now, &key)).collect::<Result<Vec<_>, _>>()?;
    match &options.output {
        Some(file) => {
            std::fs::write(file, lines.join("\n") + "\n").context(format!("cannot write {}", file.display()))?
        }
        None => lines.iter().try_for_each(|line| output.line(line))?,
    }
    let plural = if lines.len() == 1 { "" } else { "s" };
    tell(format_args!(
        "renewed {} invitation{plural}: copy the result to the file `renewals` in the data directory of each hub",
        lines.len()
    ));
    Ok(())
}

/// The line with the renewal of an invitation.
fn renew(issued: &Issued, days: Option<u32>, now: u64, key: &Keypair) -> Result<String, Failure> {
    let earlier = &issued.invitation;
    if earlier.network != key.public().to_peer_id() {
        return Err(Failure::new(format!("{} is invited to another network, {}", label(issued), earlier.network))
            .hint("remove its line from the file `invitations` beside the network key"));
    }
    if earlier.since >= now {
        return Err(Failure::new(format!("the invitation of {} was issued in the future", label(issued)))
            .hint("check the clock of this machine"));
    }
    let length = days.map_or(earlier.until.saturating_sub(earlier.since), |days| u64::from(days) * DAY);
    let renewal = Invitation { since: now, until: now.saturating_add(length), ..earlier.clone() };
    let name = issued.name.clone().unwrap_or_else(|| earlier.peer.to_string());
    Ok(records::with_name(&renewal.sign(key).map_err(Failure::new)?, Some(&name)))
}

fn label(issued: &Issued) -> String {
    issued.name.as_deref().map_or_else(|| issued.invitation.peer.to_string(), |name| printable(name).to_string())
}
