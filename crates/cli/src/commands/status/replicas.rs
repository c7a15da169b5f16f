//! The table of a replicated broker's replicas.

use crate::table::{Table, count};
use enroute_client::{ReplicaRole, ReplicaSetStatus};

pub(crate) fn replicas_table(set: &ReplicaSetStatus) -> Table {
    let mut table = Table::new(&["replica", "role", "ready", "lag", "term", "applied", "version"]);
    let or_dash = |cell: Option<String>| cell.unwrap_or_else(|| "-".to_owned());
    for replica in &set.replicas {
        let if_reachable = |number| or_dash((replica.role != ReplicaRole::Unreachable).then(|| count(number)));
        table.row([
            replica.address.clone(),
            replica.role.to_string(),
            if replica.ready { "yes" } else { "no" }.to_owned(),
            or_dash(replica.lag.map(count)),
            if_reachable(replica.term),
            if_reachable(replica.applied),
            or_dash(replica.version.clone()),
        ]);
    }
    table
}
