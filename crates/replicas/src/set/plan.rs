//! The decisions about membership, as functions of the replicas' reports. The crate's page states their rules.

use super::file::REPLICAS;
use super::report::{Move, Report, Reports, Stage};
use crate::ReplicaId;
use crate::machine::{ENTRY_FORMAT, FIRST_FORMAT};
use crate::types::{Member, StoredMembership, Types};
use openraft::RaftMetrics;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the stage of a replica.
pub(super) fn stage_of(metrics: &RaftMetrics<Types>, holds_converted_log: bool) -> Stage {
    match metrics.membership_config.get_joint_config().first() {
        Some(voters) if voters.len() > 1 => Stage::Formed,
        Some(voters) => Stage::Forming { founder: voters.first().copied().unwrap_or_default() },
        // A new learner hears from its leader before it receives a membership.
        None if metrics.current_term > 0 => Stage::Forming { founder: metrics.vote.leader_id.node_id },
        None if holds_converted_log => Stage::Converted,
        None => Stage::Empty,
    }
}

/// Returns the replica that must found the set, or the reason why none may.
///
/// The choice depends on addresses and not on ids, so that a replica that restarts empty does not change it.
pub(super) fn founder(addresses: &[String], converted: bool, reports: &Reports) -> Result<ReplicaId, String> {
    if let Some((address, _)) = reports.iter().find(|(_, report)| has_state(report)) {
        return Err(format!("the replica at {address} already belongs to the set"));
    }
    let ids = distinct_ids(addresses, reports)?;
    // Replicas with different lists could each choose a different founder.
    let listed = BTreeSet::from_iter(addresses.iter().cloned());
    if let Some((address, _)) = reports.iter().find(|(_, report)| report.listed != listed) {
        return Err(format!("the set file at {address} lists other addresses"));
    }
    let holds_log = |address: &&String| reports[*address].stage == Stage::Converted;
    let founder = match addresses.iter().filter(holds_log).collect::<Vec<_>>()[..] {
        [] if converted => return Err("no replica runs on the data directory that was converted".to_owned()),
        [] => addresses.iter().min(),
        [holder] => Some(holder),
        [first, second, ..] => return Err(format!("both {first} and {second} hold a converted log; only one may")),
    };
    founder.map(|address| ids[address]).ok_or_else(|| "the set has no addresses".to_owned())
}

fn has_state(report: &Report) -> bool {
    !matches!(report.stage, Stage::Empty | Stage::Converted)
}

/// Returns the id at each address, if all have answered and are different replicas.
fn distinct_ids(addresses: &[String], reports: &Reports) -> Result<BTreeMap<String, ReplicaId>, String> {
    let mut ids: BTreeMap<String, ReplicaId> = BTreeMap::new();
    for address in addresses {
        let id = reports.get(address).and_then(|report| report.id);
        let id = id.ok_or_else(|| format!("the replica at {address} has not answered"))?;
        if let Some((other, _)) = ids.iter().find(|(_, other)| **other == id) {
            return Err(format!("{other} and {address} lead to the same replica, or to copies of one directory"));
        }
        ids.insert(address.clone(), id);
    }
    Ok(ids)
}

/// Whether the founder lost its data before the set had formed. Nothing was acknowledged yet, and the others cannot
/// elect a leader without the founder, so they must start again.
pub(super) fn is_abandoned(addresses: &[String], reports: &Reports) -> bool {
    let Ok(ids) = distinct_ids(addresses, reports) else { return false };
    reports.values().all(|report| match report.stage {
        Stage::Empty | Stage::Converted => true,
        Stage::Forming { founder } => !ids.values().any(|id| *id == founder),
        Stage::Formed => false,
    })
}

/// Whether the set works without a damaged replica, so that its files are not needed for a recovery by hand.
pub(super) fn can_spare_a_replica(converted: bool, reports: &Reports) -> bool {
    let is_founding = |report: &Report| report.leadership.is_some() && report.stage != Stage::Formed;
    // Two empty replicas prove nothing, because they may have lost their data. Two that are forming do.
    let others: BTreeMap<_, _> = reports.values().filter_map(|report| Some((report.id?, report.stage))).collect();
    let is_start = |stage: &Stage| if converted { *stage == Stage::Converted } else { *stage != Stage::Empty };
    if others.len() == REPLICAS - 1
        && others.values().all(|stage| *stage != Stage::Formed)
        && others.values().any(is_start)
    {
        return true;
    }
    let ready: BTreeSet<_> = reports.values().filter(|report| report.ready).map(|report| report.id).collect();
    ready.len() > REPLICAS / 2 || reports.values().any(is_founding)
}

/// Returns the newest format that all voters and learners read. A member that does not answer may read only the first.
pub(super) fn common_format(membership: &StoredMembership, reports: &Reports) -> u32 {
    let stated = membership.nodes().map(|(_, member)| Some(reports.get(&member.address)?.entry_format));
    stated.min().flatten().map_or(FIRST_FORMAT, |format| format.clamp(FIRST_FORMAT, ENTRY_FORMAT))
}

/// Updates the addresses of the members that cannot read bundles. One that has never answered is not among them: an old
/// release could only not lead, whereas waiting for a member that is down would cost waiting events.
pub(super) fn update_old_readers(old: &mut BTreeSet<String>, membership: &StoredMembership, reports: &Reports) {
    let is_old = |address: &&String| reports.get(*address).map_or(old.contains(*address), |it| !it.reads_bundles);
    *old = membership.nodes().map(|(_, member)| &member.address).filter(is_old).cloned().collect();
}

/// Returns the most room for events that one of these replicas has, unless that is ample or unknown.
pub(super) fn most_room(replicas: &[Report]) -> Option<u64> {
    let rooms = replicas.iter().filter(|report| report.is_working()).map(|report| report.room);
    rooms.max_by_key(|room| room.unwrap_or(u64::MAX))?
}

/// Returns the reason why a leader's disk should make it hand over to one of the other voters.
pub(super) fn disk_trouble(own: &Report, others: &[Report]) -> Option<&'static str> {
    /// A leader with less room than this hands over if the other two have twice as much.
    const MIN_ROOM_BYTES: u64 = 32 << 20;
    let has_room = |report: &&Report| report.room.is_none_or(|room| room >= 2 * MIN_ROOM_BYTES);
    if own.disk_full {
        Some("the disk is full")
    } else if own.disk_stalled {
        // This replica cannot store its vote, so the election needs both others.
        (others.iter().filter(|report| report.is_working()).count() == REPLICAS - 1)
            .then_some("the disk does not respond")
    } else {
        (own.room? < MIN_ROOM_BYTES && others.iter().filter(has_room).count() == REPLICAS - 1)
            .then_some("the disk is nearly full")
    }
}

/// Returns the address at which each voter runs, given those of the membership at an index.
///
/// A voter has moved if it answers only at another address. It cannot take the address of a voter that has not moved,
/// because stale DNS or a copy of its directory would look the same.
/// Nor does it return to an address that it has left, unless it knows of leaving: an old copy may still run there.
pub(super) fn locate(
    stored: &BTreeMap<String, ReplicaId>,
    index: u64,
    reports: &Reports,
) -> BTreeMap<String, ReplicaId> {
    let located = stored.iter().map(|(address, id)| {
        let is_left_behind = |at: &String, report: &Report| {
            at != address && report.voter_address() == Some(at) && report.membership_index < index
        };
        let answers = |at: &&String| reports.get(*at).is_some_and(|it| it.id == Some(*id) && !is_left_behind(at, it));
        (std::iter::once(address).chain(reports.keys()).find(answers).unwrap_or(address).clone(), *id)
    });
    let located: BTreeMap<_, _> = located.collect();
    if located.len() == stored.len() { located } else { stored.clone() }
}

/// One change of the membership.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    AddLearner(ReplicaId, Member),
    RemoveLearner(ReplicaId),
    /// Records that voters have taken their data to other addresses.
    Readdress(BTreeMap<String, ReplicaId>),
    SetVoters(BTreeSet<ReplicaId>),
    /// The leader itself is to be moved, which its successor will do.
    HandOver,
}

/// The state from which a leader chooses a [`Step`].
pub(super) struct Situation<'a> {
    pub(super) own: ReplicaId,
    /// The committed membership. No other is pending.
    pub(super) membership: &'a StoredMembership,
    /// The addresses of the set file.
    pub(super) file: &'a [String],
    pub(super) reports: &'a Reports,
    pub(super) in_sync: &'a BTreeSet<ReplicaId>,
    pub(super) relocate: Option<Move>,
}

impl Situation<'_> {
    /// Returns the next step towards a membership in which the replica at each address is a voter.
    pub(super) fn next_step(&self) -> Option<Step> {
        let voters = match &self.membership.get_joint_config()[..] {
            [voters] => voters,
            // An earlier leader was interrupted between the two steps of a change.
            configs => return configs.last().cloned().map(Step::SetVoters),
        };
        let address_of = |id: &ReplicaId| self.membership.get_node(id).map(|member| member.address.clone());
        let stored: BTreeMap<_, _> = voters.iter().filter_map(|id| Some((address_of(id)?, *id))).collect();
        let mut moved = locate(&stored, self.membership.log_id().map_or(0, |entry| entry.index), self.reports);
        moved.retain(|address, id| stored.get(address) != Some(id));
        if !moved.is_empty() {
            return Some(Step::Readdress(moved));
        }
        // Each place is an address that should have a voter, with the voter that fills it so far.
        let mut places: BTreeMap<_, _> = stored.into_iter().map(|(address, id)| (address, Some(id))).collect();
        if voters.len() < REPLICAS {
            for address in self.file {
                places.entry(address.clone()).or_default();
            }
        } else if let Some(Move { old, new }) = &self.relocate
            && !places.contains_key(new)
            && let Some(arrived) = self.reports.get(new).and_then(|report| report.id)
            && let Some(voter) = places.remove(old)
        {
            if voter == Some(self.own) {
                return Some(Step::HandOver);
            } else if voter == Some(arrived) {
                return Some(Step::Readdress(BTreeMap::from([(new.clone(), arrived)])));
            }
            places.insert(new.clone(), voter);
        }

        let answering = |address: &String| self.reports.get(address).and_then(|report| report.id);
        for learner in self.membership.membership().non_write_voter_ids() {
            let is_wanted = address_of(&learner).is_some_and(|address| {
                places.contains_key(&address) && answering(&address).is_none_or(|id| id == learner)
            });
            if !is_wanted {
                return Some(Step::RemoveLearner(learner));
            }
        }
        let mut promoted = BTreeSet::new();
        for (address, voter) in &places {
            // A voter that answers at another's address, as stale DNS can cause, replaces no voter.
            let newcomer = answering(address).filter(|id| !voters.contains(id) && *voter != Some(self.own));
            match newcomer {
                Some(id) if self.membership.get_node(&id).is_none() => {
                    return Some(Step::AddLearner(id, Member { address: address.clone() }));
                }
                Some(id) if self.in_sync.contains(&id) && address_of(&id).as_ref() == Some(address) => {
                    promoted.insert(id);
                }
                _ => promoted.extend(*voter),
            }
        }
        (promoted.len() == REPLICAS && promoted != *voters).then_some(Step::SetVoters(promoted))
    }
}

/// Returns the time at which a tenure begins: the median of three clocks, or the earlier of two. One clock alone is not
/// trusted, because incarnations never go back, and other brokers refuse one from the future.
pub(super) fn agreed_clock(own: ReplicaId, own_clock: u64, reports: &Reports) -> Option<u64> {
    let age = |report: &Report| report.received.map_or(0, |received| received.elapsed().as_millis() as u64);
    let others = reports.values().filter(|report| report.id.is_some_and(|id| id != own));
    let mut clocks: Vec<u64> = others.map(|report| report.clock.saturating_add(age(report))).collect();
    clocks.push(own_clock);
    clocks.sort_unstable();
    (clocks.len() > 1).then(|| clocks[(clocks.len() - 1) / 2])
}
