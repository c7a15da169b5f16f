//! The members' side: selects the member that gets an assignment, and queues assignments while all members are full.

use super::group::Group;
use super::hashing::hash_group;
use super::{Consumer, Groups, Target};
use crate::context::{Context, Timer};
use crate::envelope::{
    Assignment, AssignmentKind, GroupMarker, GroupMessage, MAX_GROUP_NAME_BYTES, MAX_UNWANTED, uses_reserved_attribute,
};
use crate::output::Output;
use crate::overlay::interest::{MemberFilter, Network, Requester};
use crate::requests::Requests;
use crate::{AnnouncedFilter, BrokerId, ClientId, Delivery, LinkId, MemberOptions, Position, Refusal, RequestId};
use enroute_collections::Order;
use enroute_filter::Filter;
use enroute_matcher::SubscriptionId;
use smallvec::SmallVec;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The most group members at one broker.
const MAX_MEMBERS: usize = 65_536;

/// The time that an assignment waits here on its first attempt. It quadruples with each attempt, up to
/// [`MAX_QUEUE_TIME`].
const INITIAL_QUEUE_TIME: Duration = Duration::from_millis(100);
/// The longest time that an assignment waits at one broker.
pub(super) const MAX_QUEUE_TIME: Duration = Duration::from_secs(4);

/// The wait stops growing after this many attempts.
const MAX_BACKOFF_STEPS: u32 = 5;

/// The most waiting assignments that are skipped when a member has room again.
const MAX_SKIPPED: usize = 1_024;

/// The interval at which waiting assignments are checked for their timeout.
pub(super) const TICK_INTERVAL: Duration = Duration::from_millis(100);

/// A leaf broker that has returned an assignment gets no more for this long.
const FULL_LEAF_BACKOFF: Duration = Duration::from_millis(250);

impl Groups {
    /// The members that are clients of this broker, each with its group and its filter.
    pub(crate) fn client_filters(&self) -> impl Iterator<Item = (ClientId, &str, &Filter)> {
        self.local.iter().flat_map(|(name, group)| {
            group.members.iter().filter_map(move |(consumer, member)| match consumer {
                Consumer::Client(client) => Some((*client, &**name, &member.filters.values().next()?.filter)),
                Consumer::Leaf(_) => None,
            })
        })
    }

    /// Adds a client to a group, or replaces its filter if it is a member already.
    pub(crate) fn on_join(
        &mut self,
        (client, request): (ClientId, RequestId),
        name: &Arc<str>,
        filter: Filter,
        sharing: MemberOptions,
        requests: &mut Requests,
        net: &mut Network,
    ) {
        let ordering_key = sharing.by.filter(|ordering_key| !ordering_key.is_empty());
        let names = name.len() + ordering_key.as_deref().map_or(0, str::len);
        let members: usize = self.local.values().map(|group| group.members.len()).sum();
        let limits = [
            ("bytes in a group's name and ordering key", names, MAX_GROUP_NAME_BYTES),
            ("group members at this broker", members + 1, MAX_MEMBERS),
        ];
        let exceeded = limits.into_iter().find(|(_, found, limit)| found > limit);
        if let Some((what, _, limit)) = exceeded {
            let refusal = Refusal::Limit { what: what.into(), limit: limit as u64 };
            return net.cx.refuse(client, request, refusal);
        }
        if uses_reserved_attribute(&filter) || name.contains(char::is_control) {
            return net.cx.refuse(client, request, Refusal::Reserved);
        }
        let consumer = Consumer::Client(client);
        let max_in_flight = usize::from(sharing.at_once.max(1));
        // A member that joins again keeps its unacknowledged events.
        let before = self.filter_ids_of(name, consumer);
        let number = net.cx.new_subscription_id().0;
        let member_filter = MemberFilter {
            filter: filter.clone(),
            requested: filter.clone(),
            confirms: true,
            members: 1,
            ordering_key,
        };
        self.add_filter(name, consumer, number, member_filter, max_in_flight, net);
        for number in before {
            self.remove_filter(name, consumer, number, net);
        }
        net.interest.await_propagation(Requester::Client(client, request), Arc::new(filter), &net.router, &mut net.cx);
        self.serve(name, requests, net);
        self.rebalance(name, requests, net);
    }

    /// The ids of a member's filters.
    fn filter_ids_of(&self, name: &Arc<str>, consumer: Consumer) -> Vec<u64> {
        let member = self.local.get(name).and_then(|group| group.members.get(&consumer));
        member.map_or(Vec::new(), |member| member.filters.keys().copied().collect())
    }

    /// Adds a filter with its own id to a member.
    fn add_filter(
        &mut self,
        name: &Arc<str>,
        consumer: Consumer,
        number: u64,
        member_filter: MemberFilter,
        max_in_flight: usize,
        net: &mut Network,
    ) {
        let id: SubscriptionId = net.cx.new_subscription_id();
        let filter = Arc::new(member_filter.filter.clone());
        self.leave_pool(name, consumer);
        let group = self.local.entry(name.clone()).or_default();
        group.add_filter(consumer, number, member_filter.clone(), max_in_flight);
        match consumer {
            Consumer::Client(client) => {
                if let Some(new) = group.join_pool(client, &member_filter) {
                    self.index.insert(id, (name.clone(), Target::Pool(new), 0), &filter);
                }
            }
            Consumer::Leaf(link) => {
                _ = self.index.insert_for_peer(id, (name.clone(), Target::Leaf(link), number), &filter)
            }
        }
        net.interest.update_member_filter(name, &member_filter, true, &mut net.router, &mut net.cx);
    }

    /// Removes a client from its pool, and an empty pool from the index.
    fn leave_pool(&mut self, name: &Arc<str>, consumer: Consumer) {
        if let Consumer::Client(client) = consumer
            && let Some(ended) = self.local.get_mut(name).and_then(|group| group.leave_pool(client))
        {
            self.index.remove(&(name.clone(), Target::Pool(ended), 0));
        }
    }

    /// Removes one filter of a member.
    fn remove_filter(&mut self, name: &Arc<str>, consumer: Consumer, number: u64, net: &mut Network) {
        if let Consumer::Leaf(link) = consumer {
            self.index.remove(&(name.clone(), Target::Leaf(link), number));
        }
        let member = self.local.get_mut(name).and_then(|group| group.members.get_mut(&consumer));
        if let Some(member_filter) = member.and_then(|member| member.filters.remove(&number)) {
            net.interest.update_member_filter(name, &member_filter, false, &mut net.router, &mut net.cx);
        }
    }

    /// Removes a member, and returns its unacknowledged assignments.
    fn remove_member(
        &mut self,
        name: &Arc<str>,
        consumer: Consumer,
        net: &mut Network,
    ) -> VecDeque<(Position, Assignment)> {
        for number in self.filter_ids_of(name, consumer) {
            self.remove_filter(name, consumer, number, net);
        }
        self.leave_pool(name, consumer);
        self.local.get_mut(name).map(|group| group.remove_member(consumer)).unwrap_or_default()
    }

    /// Removes a client from a group, and reassigns its unacknowledged events. Returns whether it was a member.
    pub(crate) fn leave_group(
        &mut self,
        client: ClientId,
        name: &Arc<str>,
        requests: &mut Requests,
        net: &mut Network,
    ) -> bool {
        let consumer = Consumer::Client(client);
        let is_member = self.local.get(name).is_some_and(|group| group.members.contains_key(&consumer));
        if is_member {
            let in_flight = self.remove_member(name, consumer, net);
            // Keyed assignments all return to their queues before any of them is given out again.
            let requeue =
                |(_, assignment)| self.requeue_inbound(consumer, AssignmentKind::Gone, assignment, requests, net);
            let unkeyed: Vec<Assignment> = in_flight.into_iter().filter_map(requeue).collect();
            for assignment in unkeyed {
                self.offer(assignment, requests, net);
            }
            self.remove_group_if_empty(name, requests, net);
            self.rebalance(name, requests, net);
        }
        is_member
    }

    /// Removes disconnected clients from all groups, so that none of them gets the events that wait. Their
    /// unacknowledged events count as lost, because they may have processed them.
    pub(crate) fn leave_groups(&mut self, clients: &[ClientId], requests: &mut Requests, net: &mut Network) {
        let mut changed = BTreeSet::new();
        let mut lost = Vec::new();
        for consumer in clients.iter().copied().map(Consumer::Client) {
            let is_member =
                |(name, group): (&Arc<str>, &Group)| group.members.contains_key(&consumer).then(|| name.clone());
            for name in self.local.iter().filter_map(is_member).collect::<Vec<_>>() {
                lost.extend(self.remove_member(&name, consumer, net).into_iter().map(|(_, held)| (consumer, held)));
                changed.insert(name);
            }
        }
        net.cx.counters.lost_with_member += lost.len() as u64;
        for (consumer, assignment) in lost {
            self.settle_inbound(consumer, &assignment.ticket(), requests, net);
        }
        for name in changed {
            self.remove_group_if_empty(&name, requests, net);
            self.rebalance(&name, requests, net);
        }
    }

    /// Removes a group that has no local members left, and returns its waiting assignments to their senders.
    fn remove_group_if_empty(&mut self, name: &Arc<str>, requests: &mut Requests, net: &mut Network) {
        if self.local.get(name).is_some_and(|group| group.members.is_empty()) {
            let group = self.local.remove(name);
            let waiting = group.into_iter().flat_map(|mut group| group.take_waiting());
            for (_, assignment) in waiting {
                self.return_assignment(assignment, AssignmentKind::Gone, requests, net);
            }
        }
    }

    /// Delivers an assignment to a local member that wants it and has room, or queues it.
    pub(super) fn offer(&mut self, assignment: Assignment, requests: &mut Requests, net: &mut Network) {
        if let Some(key) = assignment.key {
            return self.offer_keyed(key, assignment, requests, net);
        }
        let targets = self.connected_members(&assignment, net);
        let Some(group) = self.local.get_mut(&assignment.group).filter(|_| !targets.is_empty()) else {
            let kind = self.reason_to_return(&assignment, net);
            return self.return_assignment(assignment, kind, requests, net);
        };
        if let Some(key) = group.key_for(&assignment.event, &targets) {
            self.offer_keyed(key, Assignment { key: Some(key), ..assignment }, requests, net);
        } else if let Some(consumer) = group.least_served(&targets, net.cx.now) {
            self.deliver(consumer, assignment, requests, net);
        } else if group.waiting_bytes + assignment.event.as_bytes().len() > net.cx.config.waiting_bytes / 4 {
            self.return_assignment(assignment, AssignmentKind::Full, requests, net);
        } else {
            self.enqueue(assignment, &mut net.cx);
        }
    }

    /// The reason why no member here takes an assignment.
    pub(super) fn reason_to_return(&mut self, assignment: &Assignment, net: &Network) -> AssignmentKind {
        let has_members = self.local.get(&assignment.group).is_some_and(|group| !group.members.is_empty());
        // The only matching members that remain may be disconnected leaf brokers.
        if has_members && self.interested_members(assignment, net).is_empty() {
            AssignmentKind::Unwanted
        } else {
            AssignmentKind::Gone
        }
    }

    /// Queues an assignment until a member has room or its wait ends.
    pub(super) fn enqueue(&mut self, assignment: Assignment, cx: &mut Context) {
        let group = self.local.entry(assignment.group.clone()).or_default();
        let attempts = u32::from(assignment.attempts.max(1));
        let wait = INITIAL_QUEUE_TIME * 4_u32.pow(attempts.min(MAX_BACKOFF_STEPS) - 1);
        group.enqueue(cx.now + wait.min(MAX_QUEUE_TIME), assignment);
        cx.timers.start(Timer::AssignmentDeadline, cx.now + TICK_INTERVAL);
    }

    /// Places the assignments again that waited here without any member, because a remote member has joined.
    pub(super) fn reassign_orphans(&mut self, requests: &mut Requests, net: &mut Network) {
        let held = self.local.values_mut().filter(|group| group.members.is_empty());
        let held: Vec<Assignment> =
            held.flat_map(|group| group.take_waiting()).map(|(_, assignment)| assignment).collect();
        for assignment in held {
            self.return_assignment(assignment, AssignmentKind::Full, requests, net);
        }
        self.remove_empty_groups();
    }

    fn remove_empty_groups(&mut self) {
        self.local.retain(|_, group| !group.members.is_empty() || !group.waiting.is_empty());
    }

    /// The members that want an assignment and may read it, except for leaf brokers that have returned it as unwanted.
    fn interested_members(&mut self, assignment: &Assignment, net: &Network) -> Vec<Target> {
        let has_declined = |target: &Target| match target {
            Target::Pool(_) => false,
            Target::Leaf(link) => {
                net.interest.leaves.leaf_on(*link).is_some_and(|leaf| assignment.unwanted_at.contains(&leaf))
            }
        };
        let wanting =
            self.matching_members(&assignment.event).into_iter().filter(|(name, _)| *name == assignment.group);
        wanting.map(|(_, target)| target).filter(|target| !has_declined(target)).collect()
    }

    /// The members here that could take an assignment, each once.
    pub(super) fn connected_members(&mut self, assignment: &Assignment, net: &Network) -> Vec<Target> {
        let mut targets = self.interested_members(assignment, net);
        // The filters of a disconnected leaf broker may still be registered.
        targets.retain(|target| match target {
            Target::Pool(_) => true,
            Target::Leaf(link) => net.interest.leaves.leaf_on(*link).is_some(),
        });
        targets.order();
        targets.dedup();
        targets
    }

    pub(super) fn deliver(
        &mut self,
        consumer: Consumer,
        assignment: Assignment,
        requests: &mut Requests,
        net: &mut Network,
    ) {
        let Some(group) = self.local.get_mut(&assignment.group) else { return };
        match consumer {
            Consumer::Leaf(link) => {
                group.note_delivery(consumer, None);
                let id = net.cx.next_control_id();
                net.interest.leaves.send_to_child(link, id, assignment.to_bytes(AssignmentKind::Deliver), &mut net.cx);
            }
            Consumer::Client(client) => {
                self.deliveries += 1;
                let at = net.cx.own_position(self.deliveries);
                let id = assignment.id;
                let group_hash = hash_group(&assignment.group);
                let event = assignment.event.as_bytes().clone();
                let delivery = Delivery { id, event, subscriptions: [assignment.group.clone()].into() };
                // Zero stands for an unknown age.
                let age = assignment.age.map_or(Duration::ZERO, |(age, then)| {
                    age.saturating_add(net.cx.now.since(then)).max(Duration::from_micros(1))
                });
                group.note_delivery(consumer, Some((at, assignment)));
                net.cx.counters.delivered += 1;
                net.cx.out.push(Output::DeliverDurably { client, at, delivery, durable: false, age, tries: 0 });
                if id.is_request() {
                    requests.report_group_responders(id, group_hash, 1, net);
                }
            }
        }
    }

    /// Handles a member's acknowledgement of one event. Returns whether the client is a member.
    pub(crate) fn acknowledge_assignment(
        &mut self,
        client: ClientId,
        name: &Arc<str>,
        done: Position,
        requests: &mut Requests,
        net: &mut Network,
    ) -> bool {
        let consumer = Consumer::Client(client);
        let Some(group) = self.local.get_mut(name).filter(|it| it.members.contains_key(&consumer)) else {
            return false;
        };
        let assignment = group.acknowledge(consumer, done);
        // The keys that have waited longest come first, so that a busy key cannot starve them.
        while let Some(key) = self.local.get_mut(name).and_then(|group| group.next_blocked(consumer)) {
            self.serve_key(&(name.clone(), key), requests, net);
        }
        let keyed = assignment.filter(|assignment| assignment.key.is_some());
        if let Some(key) =
            keyed.and_then(|assignment| self.settle_inbound(consumer, &assignment.ticket(), requests, net))
        {
            self.serve_key(&key, requests, net);
        }
        self.serve(name, requests, net);
        true
    }

    /// Delivers waiting assignments in order, as far as the members have room.
    fn serve(&mut self, name: &Arc<str>, requests: &mut Requests, net: &mut Network) {
        let now = net.cx.now;
        let mut place = 0;
        while place < MAX_SKIPPED
            && let Some(group) = self.local.get(name)
            && group.has_room(now)
            && let Some(assignment) = group.waiting.get(place).map(|(_, assignment)| assignment.clone())
        {
            let targets = self.connected_members(&assignment, net);
            let Some(group) = self.local.get_mut(name) else { break };
            match group.next_member(&assignment, &targets, now) {
                Some(consumer) => {
                    group.take(place);
                    self.deliver(consumer, assignment, requests, net);
                }
                None => place += 1,
            }
        }
    }

    /// Returns the assignments whose wait has ended to their senders.
    pub(crate) fn on_assignments_due(&mut self, requests: &mut Requests, net: &mut Network) {
        let now = net.cx.now;
        let mut due = Vec::new();
        for group in self.local.values_mut() {
            for (until, assignment) in group.take_waiting() {
                match until <= now {
                    true => due.push(assignment),
                    false => group.enqueue(until, assignment),
                }
            }
        }
        for assignment in due {
            self.return_assignment(assignment, AssignmentKind::Full, requests, net);
        }
        self.remove_empty_groups();
        if self.tick_keyed(requests, net) || self.local.values().any(|group| !group.waiting.is_empty()) {
            net.cx.timers.start(Timer::AssignmentDeadline, now + TICK_INTERVAL);
        }
    }

    /// Returns an assignment to its sender: the parent of a leaf, or otherwise the chooser.
    pub(super) fn return_assignment(
        &mut self,
        assignment: Assignment,
        kind: AssignmentKind,
        requests: &mut Requests,
        net: &mut Network,
    ) {
        if net.interest.uplink.is_some() {
            let is_sent = net.interest.send_control_to_parent(assignment.to_bytes(kind), &mut net.cx);
            net.cx.counters.lost_shares += u64::from(!is_sent);
        } else if assignment.chooser == net.cx.identity.id {
            self.reassign(kind, assignment, requests, net);
        } else {
            net.router.send_control(SmallVec::from([assignment.chooser]), assignment.to_bytes(kind), &mut net.cx);
        }
    }

    /// Handles a group message from another core broker or from the parent.
    pub(crate) fn on_group_message(
        &mut self,
        from: BrokerId,
        message: GroupMessage,
        requests: &mut Requests,
        net: &mut Network,
    ) {
        match message {
            GroupMessage::Assignment(AssignmentKind::Deliver, assignment)
                if !net.interest.is_authorized(assignment.chooser, &assignment.event, &mut net.cx) =>
            {
                if assignment.run.is_some() {
                    self.confirm(&assignment.ticket(), requests, net);
                }
                discard(&assignment, requests, net);
            }
            GroupMessage::Assignment(AssignmentKind::Deliver, assignment) => self.offer(assignment, requests, net),
            GroupMessage::Assignment(kind, assignment) => self.reassign(kind, assignment, requests, net),
            GroupMessage::Confirmation(ticket) => self.on_confirmation(from, &ticket, requests, net),
            GroupMessage::Probe(probe) => self.on_probe(from, probe, requests, net),
        }
    }

    /// Handles an assignment that a leaf broker returns, or its confirmation of one.
    pub(crate) fn on_group_message_from_leaf(
        &mut self,
        link: LinkId,
        message: GroupMessage,
        requests: &mut Requests,
        net: &mut Network,
    ) {
        let consumer = Consumer::Leaf(link);
        let GroupMessage::Assignment(mut kind, assignment) = message else {
            if let GroupMessage::Confirmation(ticket) = message
                && let Some(key) = self.settle_inbound(consumer, &ticket, requests, net)
            {
                self.serve_key(&key, requests, net);
            }
            return;
        };
        let mut assignment = Assignment { key: None, run: None, ..assignment };
        match net.interest.leaves.leaf_on(link) {
            Some(leaf) if kind == AssignmentKind::Unwanted && assignment.unwanted_at.len() < MAX_UNWANTED => {
                assignment.unwanted_at.push(leaf);
            }
            _ => {
                kind = AssignmentKind::Full;
                let until = net.cx.now + FULL_LEAF_BACKOFF;
                if let Some(member) =
                    self.local.get_mut(&assignment.group).and_then(|group| group.members.get_mut(&consumer))
                {
                    member.full_until = until;
                }
            }
        }
        if let Some(assignment) = self.requeue_inbound(consumer, kind, assignment, requests, net) {
            self.offer(assignment, requests, net);
        }
    }

    /// Adds or removes the filters of the group members at and below a leaf broker.
    pub(crate) fn update_leaf_members(
        &mut self,
        link: LinkId,
        filters: &[(AnnouncedFilter, SubscriptionId)],
        is_added: bool,
        requests: &mut Requests,
        net: &mut Network,
    ) {
        let mut changed = BTreeSet::new();
        for (filter, id) in filters {
            let consumer = Consumer::Leaf(link);
            match GroupMarker::detach(filter) {
                Some((GroupMarker { group, members, ordering_key, .. }, conjunction)) if is_added => {
                    let requested = Filter::from(conjunction);
                    let filter = self.readable_part(link, &requested);
                    let member_filter = MemberFilter {
                        filter,
                        requested,
                        confirms: ordering_key.is_some(),
                        members: members as usize,
                        ordering_key,
                    };
                    self.add_filter(&group, consumer, id.0, member_filter, usize::MAX, net);
                    changed.insert(group);
                }
                Some((GroupMarker { group, .. }, _)) => {
                    self.remove_filter(&group, consumer, id.0, net);
                    if self.filter_ids_of(&group, consumer).is_empty() {
                        self.remove_member(&group, consumer, net);
                        self.remove_group_if_empty(&group, requests, net);
                    }
                    changed.insert(group);
                }
                None => {}
            }
        }
        for group in changed {
            self.rebalance(&group, requests, net);
        }
    }
}

/// Counts an assignment as lost: members want it, but none has accepted it.
pub(super) fn count_lost(assignment: &Assignment, requests: &mut Requests, net: &mut Network) {
    net.cx.counters.lost_shares += 1;
    discard(assignment, requests, net);
}

/// Ends an assignment that no member has received.
pub(super) fn discard(assignment: &Assignment, requests: &mut Requests, net: &mut Network) {
    if assignment.id.is_request() {
        requests.report_group_responders(assignment.id, hash_group(&assignment.group), 0, net);
    }
}
