//! Finds the peer id that has a name, so that a site can be revoked by it.

use super::records;
use crate::connection::BrokerOption;
use crate::failure::{Context, Failure};
use crate::table::printable;
use enroute_client::{FleetBroker, Standing};
use enroute_node::PeerId;
use std::path::Path;

/// A peer that has the name.
struct Holder {
    peer: PeerId,
    is_revoked: bool,
}

/// The records beside the network key come first, because a site chooses the name that its hub lists.
pub(super) fn peer_named(name: &str, key_dir: &Path, broker: &BrokerOption) -> Result<PeerId, Failure> {
    let recorded = records::invitations(key_dir)?.into_iter().filter(|it| it.name.as_deref() == Some(name));
    let mut holders: Vec<_> =
        recorded.map(|it| Holder { peer: it.invitation.peer, is_revoked: it.is_revoked }).collect();
    let unrecorded = format!("no invitation in {} has the name '{}'", key_dir.display(), printable(name));
    if holders.is_empty() {
        let mut fleet = Vec::new();
        let asked = broker.with_client(async |client| {
            fleet = client.fleet().await.context("cannot list the brokers")?;
            Ok(())
        });
        asked.inspect_err(|_| crate::output::tell(format_args!("{unrecorded}, so a hub has to supply the peer id")))?;
        holders = listed(name, &fleet)?;
    }
    // A site and its revoked predecessor may have the same name.
    if holders.iter().any(|it| !it.is_revoked) {
        holders.retain(|it| !it.is_revoked);
    }
    match &holders[..] {
        [only] => Ok(only.peer),
        [] => Err(Failure::new(format!("{unrecorded}, and the hub lists no such broker"))
            .hint("`enroute fleet list` shows the names and peer ids")),
        [one, other, ..] => Err(Failure::new(format!(
            "several peers are named '{}', such as {} and {}",
            printable(name),
            one.peer,
            other.peer
        ))
        .hint("choose one with --peer")),
    }
}

/// The brokers with a name or a broker id.
fn listed(name: &str, fleet: &[FleetBroker]) -> Result<Vec<Holder>, Failure> {
    let named = fleet.iter().filter(|it| it.name == name || it.id == name);
    let holders = named.map(|broker| {
        let peer = broker.peer_id.as_deref().and_then(|it| it.parse().ok()).ok_or_else(|| {
            Failure::new(format!("the hub does not know the peer id of broker {}", printable(&broker.id)))
                .hint("a hub learns it when the site connects directly; until then, pass --peer")
        })?;
        Ok(Holder { peer, is_revoked: broker.standing == Some(Standing::Revoked) })
    });
    holders.collect()
}
