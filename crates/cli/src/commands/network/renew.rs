//! `enroute network renew`: signs a later invitation with the same rights for every peer that is not revoked.

use super::records::{self, Issued};
use super::{DAY, NetworkKey, await_next_second, warn_if_unrecorded};
use crate::clock::unix_seconds;
use crate::failure::{Context, Failure};
use crate::output::{Output, tell};
use crate::table::printable;
use clap::Args;
use enroute_node::{Invitation, Keypair};
use std::collections::BTreeSet;
use std::path::PathBuf;

/// A hub reports an invitation that expires within this many days.
const WARNING_DAYS: u64 = 14;

#[derive(Args)]
pub(crate) struct RenewOptions {
    /// Renew only these members. The result still has the latest invitations of the others
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Days until the new invitations expire, unless the current ones last longer [default: as many as each had]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: Option<u32>,
    /// Write the invitations to this file instead of standard output
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    key: NetworkKey,
}

impl RenewOptions {
    fn selects(&self, issued: &Issued) -> bool {
        self.names.is_empty() || self.names.iter().any(|name| is_named(issued, name))
    }
}

pub(super) fn run(options: &RenewOptions, output: &mut Output) -> Result<(), Failure> {
    let key = options.key.read()?;
    let (revoked, valid): (Vec<_>, Vec<_>) =
        records::invitations(&options.key.dir)?.into_iter().partition(|issued| issued.is_revoked);
    // The name of a revoked member may have passed to its replacement.
    let current: BTreeSet<&String> = valid.iter().filter_map(|issued| issued.name.as_ref()).collect();
    let is_replaced = |issued: &Issued| issued.name.as_ref().is_some_and(|name| current.contains(name));
    for issued in revoked.iter().filter(|issued| options.selects(issued) && !is_replaced(issued)) {
        tell(format_args!("skipping {}, which is revoked", label(issued)));
    }
    if valid.is_empty() {
        let file = options.key.dir.join(records::INVITATIONS);
        return Err(Failure::new(format!("{} lists no invitation that can be renewed", file.display()))
            .hint("add the invitations that an earlier release has issued to that file, one in each line"));
    }
    if let Some(name) = options.names.iter().find(|name| !valid.iter().any(|issued| is_named(issued, name))) {
        return Err(Failure::new(format!("no member that can be renewed has the name '{}'", printable(name))));
    }
    if valid.iter().any(|issued| issued.invitation.since == unix_seconds()) {
        await_next_second();
    }
    let now = unix_seconds();
    let (mut lines, mut renewed) = (Vec::new(), Vec::new());
    for issued in &valid {
        check(issued, now, &key)?;
        let is_chosen = options.selects(issued);
        let invitation =
            if is_chosen { renew(&issued.invitation, options.days, now) } else { issued.invitation.clone() };
        if invitation.until < now + WARNING_DAYS * DAY {
            tell(format_args!(
                "warning: the invitation of {} expires within {WARNING_DAYS} days; see --days",
                label(issued)
            ));
        }
        let name = issued.name.clone().unwrap_or_else(|| invitation.peer.to_string());
        let line = records::with_name(&invitation.sign(&key).map_err(Failure::new)?, Some(&name));
        renewed.extend(is_chosen.then(|| line.clone()));
        lines.push(line);
    }
    // The next renewal starts from these, so that it cannot take back an extension.
    let recorded = records::add_invitation(&options.key.dir, &renewed.join("\n"), None);
    warn_if_unrecorded(recorded, "could shorten these invitations next time");
    match &options.output {
        Some(file) => {
            std::fs::write(file, lines.join("\n") + "\n").context(format!("cannot write {}", file.display()))?
        }
        None => lines.iter().try_for_each(|line| output.line(line))?,
    }
    let plural = if renewed.len() == 1 { "" } else { "s" };
    tell(format_args!(
        "renewed {} invitation{plural}: hand the result to any hub with `enroute fleet apply`",
        renewed.len()
    ));
    Ok(())
}

pub(crate) fn is_named(issued: &Issued, name: &str) -> bool {
    issued.name.as_deref() == Some(name) || issued.invitation.peer.to_string() == name
}

/// Fails unless this key can renew an invitation now.
pub(crate) fn check(issued: &Issued, now: u64, key: &Keypair) -> Result<(), Failure> {
    let earlier = &issued.invitation;
    if earlier.network != key.public().to_peer_id() {
        return Err(Failure::new(format!("{} is invited to another network, {}", label(issued), earlier.network))
            .hint("remove its line from the file `invitations` beside the network key"));
    }
    if earlier.since >= now {
        return Err(Failure::new(format!("the invitation of {} was issued in the future", label(issued)))
            .hint("check the clock of this machine"));
    }
    Ok(())
}

pub(crate) fn renew(earlier: &Invitation, days: Option<u32>, now: u64) -> Invitation {
    let length = days.map_or(earlier.until.saturating_sub(earlier.since), |days| u64::from(days) * DAY);
    Invitation { since: now, until: now.saturating_add(length).max(earlier.until), ..earlier.clone() }
}

pub(crate) fn label(issued: &Issued) -> String {
    issued.name.as_deref().map_or_else(|| issued.invitation.peer.to_string(), |name| printable(name).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_node::Invited;

    #[test]
    fn a_renewal_never_ends_before_the_invitation_that_it_replaces() {
        let peer = Keypair::generate_ed25519().public().to_peer_id();
        let (since, until) = (DAY, 101 * DAY);
        let earlier = Invitation {
            network: peer,
            peer,
            role: Invited::Leaf,
            since,
            until,
            team: None,
            publish: None,
            subscribe: None,
        };
        let days_left = |days| renew(&earlier, days, 11 * DAY).until / DAY - 11;
        assert_eq!([None, Some(2), Some(365)].map(days_left), [100, 90, 365]);
    }
}
