//! The operator's commands, which ask the replicas directly and so work without a majority.

use super::file::{SetFile, parse_address};
use super::report::{self, Move, Reports, Request};
use super::status;
use super::view::ask_all;
use crate::Error;
use crate::net::Dialer;
use enroute_client_core::ReplicaSetStatus;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a move waits for a leader, or for the replica at the new address.
const ABSENCE_TIMEOUT: Duration = Duration::from_secs(10);

/// Asks each replica for its state. One that does not answer within two seconds is listed as unreachable.
///
/// # Errors
/// If the key cannot be used for TLS.
pub async fn query_status(set: &SetFile) -> Result<ReplicaSetStatus, Error> {
    Ok(status::of_set(set, &survey(&dialer(set)?, set, None).await))
}

/// Makes the replica that runs at `new` a voter in place of the one at `old`, which need not run. Returns the set file
/// with the new address when the change is committed, which takes as long as copying the log. It may be repeated after
/// an interruption.
///
/// # Errors
/// [`Error::Set`] if an address is wrong, the set has no leader, or no replica answers at `new`.
pub async fn move_replica(set: &SetFile, old: &str, new: &str) -> Result<SetFile, Error> {
    relocate(&dialer(set)?, set, old, new).await
}

fn dialer(set: &SetFile) -> Result<Dialer, Error> {
    Dialer::tls(set.keypair()).map_err(|error| Error::Set(format!("cannot use the set's key: {error}")))
}

pub(super) async fn relocate(dialer: &Dialer, set: &SetFile, old: &str, new: &str) -> Result<SetFile, Error> {
    let (old, new) = (parse_address(old).map_err(Error::Set)?, parse_address(new).map_err(Error::Set)?);
    let refuse = |reason: &str| Err(Error::Set(format!("cannot move the replica at {old} to {new}: {reason}")));
    if old == new {
        return refuse("the addresses are equal; to replace a machine, start an empty replica at its address");
    }
    let wanted = Move { old: old.clone(), new: new.clone() };
    let mut was_listed = set.addresses.contains(&old);
    let mut last_progress = Instant::now();
    loop {
        let reports = survey(dialer, set, Some(&wanted)).await;
        let leader = report::leader(&reports).map(|(_, leader)| leader);
        let arrived = reports.get(&new).and_then(|report| report.id);
        if let Some(leader) = leader.filter(|leader| leader.leadership.as_ref().is_some_and(|state| state.settled)) {
            let members = leader.voters.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
            let is_other_voter = leader.voters.iter().any(|(address, id)| *address != old && Some(*id) == arrived);
            match (leader.voters.contains_key(&old), leader.voters.contains_key(&new)) {
                (false, true) if was_listed => {
                    let mut moved = set.clone();
                    moved.addresses = report::current_addresses(&set.addresses, [leader]);
                    return Ok(moved);
                }
                (false, _) => return refuse(&format!("{old} is not a member; the members are {members}")),
                (true, is_member) if is_member || is_other_voter => return refuse(&format!("{new} is a member")),
                (true, _) => was_listed = true,
            }
        }
        if leader.is_some() && arrived.is_some() {
            last_progress = Instant::now();
        } else if last_progress.elapsed() > ABSENCE_TIMEOUT {
            return refuse(match leader {
                None => "the set has no leader; `enroute replicas status` shows why",
                Some(_) => "no replica of this set answers there; start one with this set file",
            });
        }
        tokio::time::sleep(POLL_INTERVAL).await; // sleep: the request must be repeated, as the leader can change
    }
}

/// Asks the addresses of the file, and then those to which replicas have moved since it was written.
pub(super) async fn survey(dialer: &Dialer, set: &SetFile, relocate: Option<&Move>) -> Reports {
    let request = |_: &str| Request { set: set.id, relocate: relocate.cloned(), ..Request::default() };
    let listed: BTreeSet<String> = set.addresses.iter().chain(relocate.map(|wanted| &wanted.new)).cloned().collect();
    let mut reports = ask_all(dialer, &listed, ANSWER_TIMEOUT, request).await;
    let current = BTreeSet::from_iter(report::current_addresses(&set.addresses, reports.values()));
    reports.extend(ask_all(dialer, &(&current - &listed), ANSWER_TIMEOUT, request).await);
    reports
}
