//! Turns the replicas' reports into the status that operators see.

use super::file::SetFile;
use super::plan;
use super::report::{self, Report, Reports, Stage};
use enroute_client_core::{ReplicaRole, ReplicaSetStatus, ReplicaStatus};
use enroute_node::Problem;
use enroute_node::replication::{OLDEST_RELEASE, is_too_old};
use std::collections::BTreeSet;

/// Every kind of problem that [`of_set`] reports.
pub(super) const PROBLEM_KINDS: [&str; 10] = [
    "replica_not_formed",
    "replica_no_leader",
    "replica_unreachable",
    "replica_too_old",
    "replica_damaged",
    "replica_diverged",
    "replica_disk_full",
    "replica_disk_stalled",
    "replica_catching_up",
    "replica_settings_differ",
];

/// A disk with less room for events than this is reported as nearly full.
const MIN_ROOM_BYTES: u64 = 1 << 20;

/// Describes a set, given the replicas that have answered.
pub(super) fn of_set(set: &SetFile, reports: &Reports) -> ReplicaSetStatus {
    let addresses = report::current_addresses(&set.addresses, reports.values());
    let mut status = ReplicaSetStatus::default();
    let leader = report::leader(reports).filter(|(_, leader)| leader.stage == Stage::Formed);
    status.leader = leader.map(|(address, leader)| leader.voter_address().unwrap_or(address).clone());
    if leader.is_none() {
        status.problems.push(without_leader(set, &addresses, reports));
    }
    let leader = leader.map(|(_, leader)| leader);
    for address in &addresses {
        let report = reports.get(address);
        status.replicas.push(of_replica(address, report, leader));
        let Some(problem) = problem_of(address, report, leader) else { continue };
        // A broker keeps one problem of each kind.
        match status.problems.iter_mut().find(|earlier| earlier.kind == problem.kind) {
            Some(earlier) => earlier.cause = format!("{}; {}", earlier.cause, problem.cause),
            None => status.problems.push(problem),
        }
    }
    status.problems.extend(divergence(reports));
    status.problems.extend(differing_settings(addresses.iter().filter_map(|address| reports.get(address))));
    status
}

/// Describes one replica. `report` is `None` if it has not answered.
pub(super) fn of_replica(address: &str, report: Option<&Report>, leader: Option<&Report>) -> ReplicaStatus {
    let mut status = ReplicaStatus::new(address, ReplicaRole::Unreachable);
    let id = report.map_or_else(|| leader?.voters.get(address).copied(), |report| report.id);
    let lags = leader.and_then(|leader| leader.leadership.as_ref()).map_or(&[][..], |leadership| &leadership.lag);
    status.id = id.map(|id| id.to_string());
    status.lag = lags.iter().find(|(member, _)| Some(*member) == id).map(|(_, lag)| *lag);
    status.problem = problem_of(address, report, leader).map(|problem| problem.cause);
    if let Some(report) = report {
        let is_deposed = report.role == ReplicaRole::Leader && leader.is_some_and(|leader| leader.id != report.id);
        status.role = if is_deposed { ReplicaRole::Candidate } else { report.role };
        status.ready = report.ready && !is_deposed;
        status.term = report.term;
        status.applied = report.applied;
        status.version = Some(report.version.clone());
        status.sync_us = report.sync_latency.map(|latency| latency.as_micros() as u64);
        status.election_timeout_ms = report.election_timeout.map(|timeout| timeout.as_millis() as u64);
    }
    status
}

fn problem_of(address: &str, report: Option<&Report>, leader: Option<&Report>) -> Option<Problem> {
    let Some(report) = report else {
        let remedy = "Start it with this set's file, or start an empty replica at its address to replace it";
        return Some(Problem::new("replica_unreachable", format!("the replica at {address} does not answer"), remedy));
    };
    if is_too_old(&report.version) {
        return Some(too_old(address, report));
    }
    if let Some(damage) = &report.damage {
        let remedy = "Check its disk. It is replaced automatically once the other two replicas are ready. If the set \
                      has never stored anything, empty its data directory";
        return Some(Problem::new(
            "replica_damaged",
            format!("the replica at {address} has stopped: {damage}"),
            remedy,
        ));
    }
    if report.disk_full {
        let cause = format!("the disk of the replica at {address} is full");
        let remedy = "Free space on it, or enlarge it. If the other two are ready, you can also stop it \
                      and start it with an empty directory";
        return Some(Problem::new("replica_disk_full", cause, remedy));
    }
    if report.disk_stalled {
        let cause = format!("the disk of the replica at {address} does not complete its operations");
        let remedy = "Check its disk. The replica resumes when the disk does. To replace it, start an empty one";
        return Some(Problem::new("replica_disk_stalled", cause, remedy));
    }
    if report.room.is_some_and(|room| room < MIN_ROOM_BYTES) {
        let cause = format!("the disk of the replica at {address} is nearly full");
        let remedy = "Free space on it, or lower `retention_size` on all replicas and restart them";
        return Some(Problem::new("replica_disk_full", cause, remedy));
    }
    let leader = leader.filter(|_| !report.ready)?;
    let is_too_slow = leader.leadership.as_ref().zip(report.id).is_some_and(|(state, id)| state.too_slow.contains(&id));
    let (cause, remedy) = match leader.voters.contains_key(address) {
        true if is_too_slow => (
            "is falling further behind, because its link or its disk is too slow for the traffic",
            "Give it a faster link or disk, or publish less. Do not stop another replica until it is ready",
        ),
        true => ("is catching up or verifying its data", "Wait until it is ready before you stop another replica"),
        false => ("is not a member of the set", "Stop it, or add it with `enroute replicas move`"),
    };
    Some(Problem::new("replica_catching_up", format!("the replica at {address} {cause}"), remedy))
}

/// The problem of a replica whose release is too old for this one.
pub(super) fn too_old(address: &str, report: &Report) -> Problem {
    let cause = format!(
        "the replica at {address} runs release {}, which is too old to replicate with release {}",
        report.version,
        env!("CARGO_PKG_VERSION")
    );
    let remedy = format!("Upgrade all replicas to {OLDEST_RELEASE} before you upgrade any of them further");
    Problem::new("replica_too_old", cause, remedy)
}

fn without_leader(set: &SetFile, addresses: &[String], reports: &Reports) -> Problem {
    let has_formed = reports.values().any(|report| report.stage == Stage::Formed);
    if reports.is_empty() {
        let remedy = "Check that the replicas run, and that this is their set file: they do not answer to another";
        return Problem::new("replica_no_leader", "no replica of this set answers", remedy);
    }
    if has_formed {
        let remedy = "Start the other replicas, with their current addresses in the set file. If two lost their data, \
                      run `enroute replicas detach` on the third";
        return Problem::new("replica_no_leader", "the set has no leader, so the broker is unavailable", remedy);
    }
    let cause = match plan::founder(addresses, set.converted, reports) {
        Err(reason) if !reports.values().any(|report| matches!(report.stage, Stage::Forming { .. })) => {
            format!("the set has not formed: {reason}")
        }
        _ => "the set is forming".to_owned(),
    };
    let remedy = match set.converted {
        true => "Start all three replicas with the same set file, one of them on the converted data directory",
        false => "Start all three replicas with the same set file",
    };
    Problem::new("replica_not_formed", cause, remedy)
}

fn divergence(reports: &Reports) -> Option<Problem> {
    let mut pairs = reports.iter().flat_map(|one| reports.iter().map(move |other| (one, other)));
    let ((one, _), (other, _)) = pairs.find(|((_, one), (_, other))| one.lineage.diverges_from(&other.lineage))?;
    let cause = format!("the logs of the replicas at {one} and {other} have diverged, as after the rollback of a disk");
    let remedy = "Run all three replicas, and the majority's log prevails. If no two agree, back up \
                  each, and run `enroute replicas detach` on the one to keep";
    Some(Problem::new("replica_diverged", cause, remedy))
}

fn differing_settings<'a>(reports: impl Iterator<Item = &'a Report>) -> Option<Problem> {
    let reports: Vec<&Report> = reports.collect();
    let mut names = BTreeSet::new();
    for (one, other) in reports.iter().flat_map(|one| reports.iter().map(move |other| (one, other))) {
        // During an upgrade, one release may have settings that the other lacks.
        let differs = |name: &&String| match other.settings.get(*name) {
            Some(value) => one.settings[*name] != *value,
            None => one.version == other.version,
        };
        names.extend(one.settings.keys().filter(differs).map(String::as_str));
    }
    let names = names.into_iter().collect::<Vec<_>>().join(", ");
    let remedy = "Give all replicas the same configuration; otherwise the broker's behaviour changes at a failover";
    let cause = format!("these settings differ between the replicas: {names}");
    (!names.is_empty()).then(|| Problem::new("replica_settings_differ", cause, remedy))
}
