//! The chooser's side: selects the broker that gets a group's assignment.
//!
//! Near brokers are preferred, and among them the load is spread in proportion to their members. A broker that has
//! returned an assignment is skipped for a short time.

use super::Groups;
use super::hashing::{hash_group, hash_key, highest_score};
use super::members::{count_lost, discard};
use crate::common::FilterIndex;
use crate::envelope::reserved::attribute::REVOCATION_LIST;
use crate::envelope::{Assignment, AssignmentKind, GroupMarker, is_revocation_request, max_group_event_bytes};
use crate::overlay::interest::Network;
use crate::overlay::routing::{LONG_WAY, Route, SentCopies};
use crate::requests::Requests;
use crate::{AnnouncedFilter, BrokerId, EventId, Time};
use enroute_filter::{Event, Filter};
use enroute_matcher::SubscriptionId;
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// A broker counts as near if its route costs at most this many milliseconds more than that of the nearest.
const NEAR_MARGIN_MS: u64 = 8;

/// The most attempts to place an assignment. With the waits at each broker, they take up to a minute.
pub(super) const MAX_ATTEMPTS: u8 = 17;

/// A broker whose members were full is skipped for this long, multiplied by the assignment's attempts so far.
const FULL_BROKER_BACKOFF: Duration = Duration::from_millis(250);

/// The group members at other brokers.
#[derive(Debug, Default)]
pub(super) struct RemoteMembers {
    pub(super) index: FilterIndex<(GroupMarker, AnnouncedFilter)>,
    /// A reference count for each filter, because a filter can be announced again before its old copy is removed.
    refcounts: BTreeMap<AnnouncedFilter, usize>,
    last_id: u64,
    /// The time until which a broker is skipped for a group.
    full: BTreeMap<(Arc<str>, BrokerId), Time>,
    /// The state of the weighted round robin, as a fraction of the total number of members.
    turn: u64,
}

/// The brokers with members of one group that want an event.
#[derive(Debug, Default)]
pub(super) struct Candidates {
    /// The number of such members at each broker.
    members: BTreeMap<BrokerId, u32>,
    /// The group's ordering key.
    ordering_key: Option<Arc<str>>,
    /// The other brokers that confirm keyed assignments.
    confirming: BTreeSet<BrokerId>,
}

impl Candidates {
    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(super) fn confirms(&self, broker: BrokerId) -> bool {
        self.confirming.contains(&broker)
    }

    fn add(&mut self, broker: BrokerId, members: u32, ordering_key: Option<Arc<str>>) {
        *self.members.entry(broker).or_default() += members;
        // Members should name the same key. If they do not, all brokers must still pick the same one.
        self.ordering_key = self.ordering_key.take().into_iter().chain(ordering_key).min();
    }
}

impl RemoteMembers {
    pub(super) fn insert(&mut self, filter: &AnnouncedFilter) {
        let Some((marker, conjunction)) = GroupMarker::detach(filter) else { return };
        let refcounts = self.refcounts.entry(filter.clone()).or_default();
        *refcounts += 1;
        if *refcounts == 1 {
            self.last_id += 1;
            let filter = (marker, filter.clone());
            self.index.insert_for_peer(SubscriptionId(self.last_id), filter, &Arc::new(Filter::from(conjunction)));
        }
    }

    pub(super) fn remove(&mut self, filter: &AnnouncedFilter) {
        let Some(refcounts) = self.refcounts.get_mut(filter) else { return };
        *refcounts -= 1;
        if *refcounts == 0 {
            self.refcounts.remove(filter);
            if let Some((marker, _)) = GroupMarker::detach(filter) {
                self.index.remove(&(marker, filter.clone()));
            }
        }
    }

    /// The number of distinct filters of remote members.
    pub(super) fn count(&self) -> usize {
        self.refcounts.len()
    }

    pub(super) fn matches_any(&mut self, event: &Event) -> bool {
        !self.index.matches(event).is_empty()
    }

    /// Picks the next broker, each in proportion to its number of members.
    fn next(&mut self, candidates: &BTreeMap<BrokerId, u32>) -> Option<BrokerId> {
        let all: u64 = candidates.values().map(|members| u64::from(*members)).sum();
        // Steps of the golden ratio are spread evenly over any number of consecutive picks.
        self.turn = self.turn.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut place = ((u128::from(self.turn) * u128::from(all)) >> 64) as u64;
        candidates.iter().find_map(|(broker, members)| {
            let is_it = place < u64::from(*members);
            place = place.wrapping_sub(u64::from(*members));
            is_it.then_some(*broker)
        })
    }
}

impl Groups {
    /// Creates an assignment for each group that wants an event which has entered the core. Returns those groups.
    #[inline]
    pub(crate) fn assign(
        &mut self,
        id: EventId,
        event: &Event,
        requests: &mut Requests,
        net: &mut Network,
    ) -> SentCopies {
        self.assign_with_age(id, event, None, requests, net)
    }

    /// As [`Groups::assign`], with the age of a durable event.
    #[inline]
    pub(crate) fn assign_with_age(
        &mut self,
        id: EventId,
        event: &Event,
        age: Option<Duration>,
        requests: &mut Requests,
        net: &mut Network,
    ) -> SentCopies {
        let nobody = self.index.is_empty() && self.remote_members.refcounts.is_empty();
        if nobody || net.interest.uplink.is_some() {
            SentCopies::default()
        } else {
            self.assign_to_groups(id, event, age, requests, net)
        }
    }

    fn assign_to_groups(
        &mut self,
        id: EventId,
        event: &Event,
        age: Option<Duration>,
        requests: &mut Requests,
        net: &mut Network,
    ) -> SentCopies {
        let mut sent = SentCopies::default();
        let own = net.cx.identity.id;
        let mut candidates = self.candidates_by_group(event, net);
        if is_revocation_request(id, event) {
            candidates.retain(|group, _| **group == *REVOCATION_LIST);
        }
        for (group, candidates) in candidates {
            sent.add(hash_group(&group));
            let assignment = Assignment {
                id,
                group,
                chooser: own,
                chosen: own,
                attempts: 0,
                unwanted_at: Vec::new(),
                event: event.unshared(),
                key: None,
                run: None,
                age: age.map(|age| (age, net.cx.now)),
            };
            match event.as_bytes().len() <= max_group_event_bytes() {
                true => self.dispatch(assignment, &candidates, requests, net),
                false => count_lost(&assignment, requests, net),
            }
        }
        sent
    }

    /// The names of the groups that have a known member that wants an event.
    pub(crate) fn matching_group_names(&mut self, event: &Event, net: &Network) -> Vec<String> {
        self.candidates_by_group(event, net).into_keys().map(|group| group.to_string()).collect()
    }

    /// For each group, the reachable brokers with members that want an event.
    fn candidates_by_group(&mut self, event: &Event, net: &Network) -> BTreeMap<Arc<str>, Candidates> {
        let mut candidates: BTreeMap<Arc<str>, Candidates> = BTreeMap::new();
        for (name, target) in self.matching_members(event) {
            let Some(group) = self.local.get(&name) else { continue };
            let ordering_key = group.ordering_key_of(target).cloned();
            candidates.entry(name).or_default().add(net.cx.identity.id, group.size_of(target), ordering_key);
        }
        for (GroupMarker { group, broker, members, ordering_key }, _) in self.remote_members.index.matches(event) {
            let may_get = net.interest.bounds().may_get(broker, event);
            if may_get && net.router.topology().route(broker).is_some() {
                let candidates = candidates.entry(group).or_default();
                candidates.confirming.extend(ordering_key.is_some().then_some(broker));
                candidates.add(broker, members, ordering_key);
            }
        }
        candidates
    }

    /// The brokers whose members may still want an assignment.
    pub(super) fn candidates_for(&mut self, assignment: &Assignment, net: &Network) -> Candidates {
        let mut candidates =
            self.candidates_by_group(&assignment.event, net).remove(&assignment.group).unwrap_or_default();
        candidates.members.retain(|broker, _| !assignment.unwanted_at.contains(broker));
        candidates
    }

    /// Sends an assignment to one of the candidates.
    fn dispatch(
        &mut self,
        assignment: Assignment,
        candidates: &Candidates,
        requests: &mut Requests,
        net: &mut Network,
    ) {
        if let Some(ordering_key) = candidates.ordering_key.as_ref().filter(|_| assignment.attempts < MAX_ATTEMPTS) {
            return self.enqueue_keyed(hash_key(&assignment.event, ordering_key), assignment, requests, net);
        }
        let Some(broker) = self.choose(&assignment, candidates, net).filter(|_| assignment.attempts < MAX_ATTEMPTS)
        else {
            return count_lost(&assignment, requests, net);
        };
        self.send_to_chosen(broker, assignment, requests, net);
    }

    pub(super) fn send_to_chosen(
        &mut self,
        broker: BrokerId,
        mut assignment: Assignment,
        requests: &mut Requests,
        net: &mut Network,
    ) {
        assignment.attempts += 1;
        assignment.chosen = broker;
        if broker == net.cx.identity.id {
            return self.offer(assignment, requests, net);
        }
        net.router.send_control(SmallVec::from([broker]), assignment.to_bytes(AssignmentKind::Deliver), &mut net.cx);
    }

    pub(super) fn choose(
        &mut self,
        Assignment { group, event, .. }: &Assignment,
        Candidates { members, ordering_key, .. }: &Candidates,
        net: &Network,
    ) -> Option<BrokerId> {
        let now = net.cx.now;
        self.remote_members.full.retain(|_, until| *until > now);
        let full = |broker: &BrokerId| self.remote_members.full.get(&(group.clone(), *broker)).copied();
        // The routing penalty of a restricted broker does not make its members count as farther away.
        let cost = |route: &Route| route.distance.cost % u64::from(LONG_WAY);
        let distance = |broker: &BrokerId| net.router.topology().route(*broker).map_or(0, cost);
        let free = members.keys().filter(|broker| full(broker).is_none()).copied();
        let free: Vec<(BrokerId, u64)> = free.map(|broker| (broker, distance(&broker))).collect();
        let Some(nearest) = free.iter().map(|(_, distance)| *distance).min() else {
            // All are full, so pick the one that may have room again first.
            return members.keys().copied().min_by_key(|broker| full(broker));
        };
        if let Some(ordering_key) = ordering_key {
            // A broker's score takes one hash for each of its members.
            if let [(only, _)] = free[..] {
                return Some(only);
            }
            let key = hash_key(event, ordering_key);
            return free
                .iter()
                .map(|(broker, _)| *broker)
                .max_by_key(|broker| highest_score(key, broker.0, members[broker]));
        }
        let near = free.iter().filter(|(_, distance)| *distance <= nearest + NEAR_MARGIN_MS);
        let near = near.map(|(broker, _)| (*broker, members[broker])).collect();
        self.remote_members.next(&near)
    }

    /// Places a returned assignment at another broker. If there is none, it waits here for a new member.
    pub(super) fn reassign(
        &mut self,
        kind: AssignmentKind,
        assignment: Assignment,
        requests: &mut Requests,
        net: &mut Network,
    ) {
        let mut assignment = Assignment { key: None, run: None, ..assignment };
        match kind {
            AssignmentKind::Unwanted => assignment.unwanted_at.push(assignment.chosen),
            AssignmentKind::Deliver | AssignmentKind::Full | AssignmentKind::Gone => {
                let until = net.cx.now + FULL_BROKER_BACKOFF * u32::from(assignment.attempts);
                self.remote_members.full.insert((assignment.group.clone(), assignment.chosen), until);
            }
        }
        if let Some(in_flight) =
            self.keyed.outbound.settle(assignment.id, &assignment.group, assignment.chosen, net.cx.now)
        {
            return self.requeue_outbound(in_flight, kind, assignment, requests, net);
        }
        let candidates = self.candidates_for(&assignment, net);
        if !candidates.is_empty() {
            self.dispatch(assignment, &candidates, requests, net);
        } else if kind == AssignmentKind::Unwanted {
            discard(&assignment, requests, net);
        } else if assignment.attempts >= MAX_ATTEMPTS {
            count_lost(&assignment, requests, net);
        } else {
            assignment.attempts += 1;
            self.enqueue(assignment, &mut net.cx);
        }
    }
}
