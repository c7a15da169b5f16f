//! The state of one group at a broker with members, and the choice among those members.

use super::hashing::{hash_key, highest_score, score};
use super::pools::{PoolId, Pools};
use super::{Consumer, Target};
use crate::envelope::Assignment;
use crate::overlay::interest::MemberFilter;
use crate::{ClientId, GroupStatus, LinkId, Position, Time};
use enroute_filter::Event;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The local part of a group.
#[derive(Debug, Default)]
pub(super) struct Group {
    pub(super) members: BTreeMap<Consumer, Member>,
    pub(super) pools: Pools,
    /// Assignments that no member has room for, each with the end of its wait.
    pub(super) waiting: VecDeque<(Time, Assignment)>,
    pub(super) waiting_bytes: usize,
    /// The number of events that local members have acknowledged.
    done: u64,
}

/// A client, or a leaf broker that has members.
#[derive(Debug, Default)]
pub(super) struct Member {
    /// A client has one filter, and a leaf broker may have several.
    pub(super) filters: BTreeMap<u64, MemberFilter>,
    /// The pool of a client.
    pool: Option<PoolId>,
    ordering_key: Option<Arc<str>>,
    /// The most events that it may leave unacknowledged.
    max_in_flight: usize,
    in_flight: VecDeque<(Position, Assignment)>,
    /// Grows with each assignment. The member with the lowest value gets the next one.
    served: u64,
    /// The time until which a leaf broker counts as full.
    pub(super) full_until: Time,
    /// The keys that wait only for room at this member, ordered by the sequence number of their oldest assignment.
    blocked: BTreeSet<(u64, u64)>,
}

impl Member {
    fn has_room(&self, now: Time) -> bool {
        self.in_flight.len() < self.max_in_flight && self.full_until <= now
    }

    /// The pool of a client that has room, and its rank there.
    fn turn(&self) -> Option<(PoolId, u64)> {
        self.pool.filter(|_| self.in_flight.len() < self.max_in_flight).map(|pool| (pool, self.served))
    }
}

impl Group {
    /// Adds a filter to a member, which may be new.
    pub(super) fn add_filter(&mut self, consumer: Consumer, number: u64, filter: MemberFilter, max_in_flight: usize) {
        if !self.members.contains_key(&consumer) {
            let served = self.members.values().map(|member| member.served).min().unwrap_or(0);
            self.members.insert(consumer, Member { served, ..Member::default() });
        }
        self.update(consumer, |member| {
            member.max_in_flight = max_in_flight;
            member.ordering_key = filter.ordering_key.clone();
            member.filters.insert(number, filter);
        });
    }

    /// Adds a client that has no pool to the one for a filter. Returns that pool if it is new.
    pub(super) fn join_pool(&mut self, client: ClientId, filter: &MemberFilter) -> Option<PoolId> {
        let pool = self.pools.join(client, filter);
        self.update(Consumer::Client(client), |member| member.pool = Some(pool));
        (self.pools.clients(pool).len() == 1).then_some(pool)
    }

    /// Removes a client from its pool. Returns that pool if it has ended.
    pub(super) fn leave_pool(&mut self, client: ClientId) -> Option<PoolId> {
        let pool = self.update(Consumer::Client(client), |member| member.pool.take())??;
        self.pools.leave(pool, client);
        self.pools.clients(pool).is_empty().then_some(pool)
    }

    /// Removes a member that has no pool, and returns its unacknowledged assignments.
    pub(super) fn remove_member(&mut self, consumer: Consumer) -> VecDeque<(Position, Assignment)> {
        self.members.remove(&consumer).map(|member| member.in_flight).unwrap_or_default()
    }

    /// Counts a delivery. A client holds its assignment until it acknowledges the position.
    pub(super) fn note_delivery(&mut self, consumer: Consumer, held: Option<(Position, Assignment)>) {
        // A leaf broker gets as many events for each of its members as a client does.
        let members = self.members_of(consumer).max(1);
        self.update(consumer, |member| {
            member.served += 1_000_000 / u64::from(members);
            member.in_flight.extend(held);
        });
    }

    /// Returns the assignment that a member has acknowledged, if it held it.
    pub(super) fn acknowledge(&mut self, consumer: Consumer, done: Position) -> Option<Assignment> {
        let (_, assignment) = self.update(consumer, |member| {
            let index = member.in_flight.iter().position(|(at, _)| *at == done)?;
            member.in_flight.remove(index)
        })??;
        self.done += 1;
        Some(assignment)
    }

    /// Changes a member. Every change that affects [`Member::turn`] goes through here, which keeps the pools in order.
    fn update<T>(&mut self, consumer: Consumer, change: impl FnOnce(&mut Member) -> T) -> Option<T> {
        let member = self.members.get_mut(&consumer)?;
        let before = member.turn();
        let result = change(member);
        if let Consumer::Client(client) = consumer {
            self.pools.move_turn(client, before, member.turn());
        }
        Some(result)
    }

    pub(super) fn enqueue(&mut self, until: Time, assignment: Assignment) {
        self.waiting_bytes += assignment.event.as_bytes().len();
        self.waiting.push_back((until, assignment));
    }

    pub(super) fn take(&mut self, place: usize) {
        let taken = self.waiting.remove(place);
        self.waiting_bytes -= taken.map_or(0, |(_, assignment)| assignment.event.as_bytes().len());
    }

    pub(super) fn take_waiting(&mut self) -> VecDeque<(Time, Assignment)> {
        self.waiting_bytes = 0;
        std::mem::take(&mut self.waiting)
    }

    /// Whether any member has room.
    pub(super) fn has_room(&self, now: Time) -> bool {
        let mut leaves = self.members.range(Consumer::Leaf(LinkId(0))..);
        self.pools.have_room() || leaves.any(|(_, leaf)| leaf.has_room(now))
    }

    /// The member that gets an assignment, if it has room: the owner of its key, or else the least served one.
    pub(super) fn next_member(&self, assignment: &Assignment, targets: &[Target], now: Time) -> Option<Consumer> {
        match assignment.key.or_else(|| self.key_for(&assignment.event, targets)) {
            Some(key) => self.owner(key, targets).filter(|owner| self.with_room(*owner, now).is_some()),
            None => self.least_served(targets, now),
        }
    }

    fn with_room(&self, consumer: Consumer, now: Time) -> Option<&Member> {
        self.members.get(&consumer).filter(|member| member.has_room(now))
    }

    /// The least served member of these targets that has room.
    pub(super) fn least_served(&self, targets: &[Target], now: Time) -> Option<Consumer> {
        let first = |target: &Target| match *target {
            Target::Pool(pool) => self.pools.first(pool).map(|(served, client)| (served, Consumer::Client(client))),
            Target::Leaf(link) => Some((self.with_room(Consumer::Leaf(link), now)?.served, Consumer::Leaf(link))),
        };
        targets.iter().filter_map(first).min().map(|(_, consumer)| consumer)
    }

    /// The member of these targets that owns a key. This computes one hash for each member.
    pub(super) fn owner(&self, key: u64, targets: &[Target]) -> Option<Consumer> {
        let best = |target: &Target| match *target {
            Target::Pool(pool) => {
                let scores = self.pools.clients(pool).iter().map(|client| (score(key, client.0, 0), *client));
                scores.max().map(|(score, client)| (score, Consumer::Client(client)))
            }
            Target::Leaf(link) => Some((highest_score(key, !link.0, self.size_of(*target)), Consumer::Leaf(link))),
        };
        targets.iter().filter_map(best).max().map(|(_, consumer)| consumer)
    }

    /// The hash of an event's ordering key, if one of these targets names a key.
    pub(super) fn key_for(&self, event: &Event, targets: &[Target]) -> Option<u64> {
        let ordering_key = targets.iter().filter_map(|target| self.ordering_key_of(*target)).min();
        ordering_key.map(|ordering_key| hash_key(event, ordering_key))
    }

    pub(super) fn ordering_key_of(&self, target: Target) -> Option<&Arc<str>> {
        match target {
            Target::Pool(pool) => self.pools.ordering_key(pool),
            Target::Leaf(link) => self.members.get(&Consumer::Leaf(link))?.ordering_key.as_ref(),
        }
    }

    /// The number of members that a target represents.
    pub(super) fn size_of(&self, target: Target) -> u32 {
        match target {
            Target::Pool(pool) => self.pools.clients(pool).len() as u32,
            Target::Leaf(link) => self.members_of(Consumer::Leaf(link)),
        }
    }

    /// The number of members that a consumer represents.
    fn members_of(&self, consumer: Consumer) -> u32 {
        let filters = self.members.get(&consumer).into_iter().flat_map(|member| member.filters.values());
        filters.map(|member_filter| member_filter.members as u32).max().unwrap_or(0)
    }

    /// Whether a member has room for a keyed assignment. If not, the key is served when the member next acknowledges.
    pub(super) fn reserve(&mut self, consumer: Consumer, sequence: u64, key: u64) -> bool {
        let Some(member) = self.members.get_mut(&consumer) else { return false };
        let has_room = member.in_flight.len() < member.max_in_flight;
        if !has_room {
            member.blocked.insert((sequence, key));
        }
        has_room
    }

    /// The key that has waited longest for a member, if that member has room.
    pub(super) fn next_blocked(&mut self, consumer: Consumer) -> Option<u64> {
        let member = self.members.get_mut(&consumer).filter(|member| member.in_flight.len() < member.max_in_flight)?;
        member.blocked.pop_first().map(|(_, key)| key)
    }

    pub(super) fn retain_blocked(&mut self, still_waits: impl Fn(u64, u64) -> bool) {
        for member in self.members.values_mut() {
            member.blocked.retain(|(sequence, key)| still_waits(*sequence, *key));
        }
    }

    pub(super) fn confirms(&self, consumer: Consumer) -> bool {
        self.members
            .get(&consumer)
            .is_some_and(|member| member.filters.values().any(|member_filter| member_filter.confirms))
    }

    pub(super) fn filters_of(&self, consumer: Consumer) -> BTreeMap<u64, MemberFilter> {
        self.members.get(&consumer).map(|member| member.filters.clone()).unwrap_or_default()
    }

    pub(super) fn replace_filter(&mut self, consumer: Consumer, number: u64, member_filter: MemberFilter) {
        if let Some(member) = self.members.get_mut(&consumer) {
            member.filters.insert(number, member_filter);
        }
    }

    pub(super) fn status(&self, name: &Arc<str>) -> GroupStatus {
        GroupStatus {
            name: name.to_string(),
            members: self.members.keys().map(|consumer| u64::from(self.members_of(*consumer))).sum(),
            in_hand: self.members.values().map(|member| member.in_flight.len() as u64).sum(),
            waiting: self.waiting.len() as u64,
            done: self.done,
        }
    }
}
