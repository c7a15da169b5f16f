//! Per-key order in groups with an ordering key, also while members join and leave.
//!
//! An assignment makes up to two kinds of hop: from the chooser to a broker, and from a broker to a client or a leaf
//! broker. Each sender keeps a [queue](super::queues) for each key and follows the same rules.
//!
//! 1. The recipient of a key's unconfirmed assignments is its **holder**. The key moves to another recipient only after
//!    the holder has confirmed or returned all of them. Other keys are not held up.
//! 2. A returned assignment goes back to its old place in the queue, and the sender stops until the holder has drained.
//! 3. A broker that returns an assignment also returns the key's later assignments, including those still on their way
//!    to it, until the sender starts a new [run](Run). An assignment that no member there wants is returned alone.
//! 4. A sender stops waiting for a holder that is unreachable or confirms nothing for [`DRAIN_TIMEOUT`].
//! 5. An assignment or its confirmation can be lost although the holder stays reachable. So while a key is held up, the
//!    chooser [probes](Probe) the holder, and stops waiting for the assignments that the holder does not have.

use super::chooser::MAX_ATTEMPTS;
use super::members::{MAX_QUEUE_TIME, TICK_INTERVAL, count_lost, discard};
use super::queues::{DRAIN_TIMEOUT, InFlight, KeyId, KeyQueues, Place};
use super::{Consumer, Groups};
use crate::context::{Context, Timer};
use crate::envelope::{Assignment, AssignmentKind, MAX_UNWANTED, Probe, Run, Ticket};
use crate::overlay::interest::Network;
use crate::requests::Requests;
use crate::{BrokerId, Time};
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long the chooser tries to deliver an assignment before it counts it as lost.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// The state of all groups that have an ordering key.
#[derive(Debug, Default)]
pub(super) struct Keyed {
    /// Assignments for which this broker is the chooser.
    pub(super) outbound: KeyQueues<BrokerId>,
    /// Assignments for the members at and below this broker.
    pub(super) inbound: KeyQueues<Consumer>,
    /// The keys whose assignments go back to a sender (rule 3), and until when.
    fences: BTreeMap<(KeyId, BrokerId), Time>,
    /// A confirmation by this broker itself calls the dispatcher again. The flag turns that recursion into a loop.
    is_dispatching: bool,
}

/// The chooser's side.
impl Groups {
    /// Queues an assignment behind the earlier ones of its key.
    pub(super) fn enqueue_keyed(
        &mut self,
        key: u64,
        assignment: Assignment,
        requests: &mut Requests,
        net: &mut Network,
    ) {
        if exceeds_backlog(&self.keyed.outbound, &assignment, &net.cx) {
            return count_lost(&assignment, requests, net);
        }
        let key = (assignment.group.clone(), key);
        self.keyed.outbound.push(&key, assignment, net.cx.now + DELIVERY_TIMEOUT);
        net.cx.timers.start(Timer::AssignmentDeadline, net.cx.now + TICK_INTERVAL);
        self.dispatch_key(&key, requests, net);
    }

    fn dispatch_key(&mut self, key: &KeyId, requests: &mut Requests, net: &mut Network) {
        if !std::mem::replace(&mut self.keyed.is_dispatching, true) {
            while self.dispatch_head(key, requests, net).is_some() {}
            self.keyed.is_dispatching = false;
        }
    }

    /// Sends the oldest assignment of a key, or returns `None` if it has to wait.
    fn dispatch_head(&mut self, key: &KeyId, requests: &mut Requests, net: &mut Network) -> Option<()> {
        let head = self.keyed.outbound.head(key)?.1.clone();
        let candidates = self.candidates_for(&head, net);
        let Some(broker) = self.choose(&head, &candidates, net) else {
            // An assignment that waits for a new member must not block later ones that a present member wants.
            let newest = self.keyed.outbound.newest(key)?.clone();
            if self.candidates_for(&newest, net).is_empty() {
                return None;
            }
            let assignment = self.keyed.outbound.pop(key)?;
            self.enqueue(assignment, &mut net.cx);
            return Some(());
        };
        let queues = &mut self.keyed.outbound;
        if !queues.may_send(key, broker) {
            return None;
        }
        let assignment = if broker == net.cx.identity.id || candidates.confirms(broker) {
            let (assignment, run) = queues.send(key, broker, net.cx.now)?;
            // `DELIVERY_TIMEOUT` limits these attempts, because rule 3 returns assignments that have not waited at all.
            Assignment {
                key: Some(key.1),
                run: Some(run),
                attempts: assignment.attempts.min(MAX_ATTEMPTS - 2),
                ..assignment
            }
        } else {
            queues.pop(key)?
        };
        self.send_to_chosen(broker, assignment, requests, net);
        Some(())
    }

    /// Takes back an assignment that was in flight to another broker, or to this one.
    pub(super) fn requeue_outbound(
        &mut self,
        InFlight { key, mut place, .. }: InFlight,
        kind: AssignmentKind,
        assignment: Assignment,
        requests: &mut Requests,
        net: &mut Network,
    ) {
        if kind == AssignmentKind::Gone {
            // The time that it spent with a member that has left must not cost its chance with the next one.
            place.expires = place.expires.max(net.cx.now + MAX_QUEUE_TIME);
        }
        if kind != AssignmentKind::Unwanted {
            self.keyed.outbound.insert(&key, place, assignment);
            return self.keyed.outbound.recall(&key);
        }
        if self.candidates_for(&assignment, net).is_empty() {
            discard(&assignment, requests, net);
        } else if assignment.unwanted_at.len() >= MAX_UNWANTED {
            count_lost(&assignment, requests, net);
        } else {
            self.keyed.outbound.insert(&key, place, assignment);
        }
        self.dispatch_key(&key, requests, net);
    }

    /// A broker reports that a member has finished with an assignment.
    pub(super) fn on_confirmation(
        &mut self,
        from: BrokerId,
        ticket: &Ticket,
        requests: &mut Requests,
        net: &mut Network,
    ) {
        if let Some(settled) = self.keyed.outbound.settle(ticket.id, &ticket.group, from, net.cx.now) {
            self.dispatch_key(&settled.key, requests, net);
        }
    }

    /// Handles a probe at the holder, or its answer at the chooser (rule 5).
    pub(super) fn on_probe(&mut self, from: BrokerId, probe: Probe, requests: &mut Requests, net: &mut Network) {
        let key = (probe.ticket.group.clone(), probe.key);
        let id = probe.ticket.id;
        if probe.is_answer {
            // The answer is stale if the assignment was returned and sent again in the meantime.
            if self.keyed.outbound.is_probed(&key, id) {
                self.on_confirmation(from, &probe.ticket, requests, net);
            }
        } else if !self.keyed.inbound.contains(&key, id) {
            net.router.send_control(SmallVec::from([from]), Probe { is_answer: true, ..probe }.to_bytes(), &mut net.cx);
        }
    }
}

/// The members' side.
impl Groups {
    /// Queues an assignment for the member that its key belongs to.
    pub(super) fn offer_keyed(&mut self, key: u64, assignment: Assignment, requests: &mut Requests, net: &mut Network) {
        let key = (assignment.group.clone(), key);
        net.cx.timers.start(Timer::AssignmentDeadline, net.cx.now + TICK_INTERVAL);
        if assignment.run == Some(Run::Start) {
            let fence = fence_of(&key, &assignment, net);
            self.keyed.fences.remove(&fence);
        }
        if self.is_fenced(&key, &assignment, net) || exceeds_backlog(&self.keyed.inbound, &assignment, &net.cx) {
            return self.return_with_fence(&key, assignment, AssignmentKind::Full, requests, net);
        }
        self.keyed.inbound.push(&key, assignment, net.cx.now + MAX_QUEUE_TIME);
        self.serve_key(&key, requests, net);
    }

    /// Gives out the waiting assignments of a key, as far as its member has room.
    pub(super) fn serve_key(&mut self, key: &KeyId, requests: &mut Requests, net: &mut Network) {
        while let Some((place, head)) = self.keyed.inbound.head(key).cloned() {
            let targets = self.connected_members(&head, net);
            let Some(consumer) = self.local.get(&key.0).and_then(|group| group.owner(key.1, &targets)) else {
                if self.reason_to_return(&head, net) != AssignmentKind::Unwanted {
                    return self.return_key(key, AssignmentKind::Gone, requests, net);
                }
                self.keyed.inbound.pop(key);
                self.return_assignment(head, AssignmentKind::Unwanted, requests, net);
                continue;
            };
            let Some(group) = self.local.get_mut(&key.0) else { return };
            let queues = &mut self.keyed.inbound;
            if !queues.may_send(key, consumer) || !group.reserve(consumer, place.sequence, key.1) {
                return;
            }
            let confirms = group.confirms(consumer);
            let Some((assignment, run)) = queues.send(key, consumer, net.cx.now) else { return };
            let ticket = assignment.ticket();
            self.deliver(consumer, Assignment { run: confirms.then_some(run), ..assignment }, requests, net);
            if !confirms {
                self.settle_inbound(consumer, &ticket, requests, net);
            }
        }
    }

    /// The members of a group have changed, so its keys may belong to others.
    pub(super) fn rebalance(&mut self, group: &Arc<str>, requests: &mut Requests, net: &mut Network) {
        for key in self.keyed.inbound.waiting_keys(group) {
            self.serve_key(&key, requests, net);
        }
    }

    /// A member has finished with an assignment. Returns its key, if the assignment was awaited.
    pub(super) fn settle_inbound(
        &mut self,
        consumer: Consumer,
        ticket: &Ticket,
        requests: &mut Requests,
        net: &mut Network,
    ) -> Option<KeyId> {
        let settled = self.keyed.inbound.settle(ticket.id, &ticket.group, consumer, net.cx.now)?;
        if settled.run.is_some() {
            self.confirm(&settled.ticket, requests, net);
        }
        Some(settled.key)
    }

    /// Takes back an assignment from a member. Returns it if it has no key or its key is no longer known.
    pub(super) fn requeue_inbound(
        &mut self,
        consumer: Consumer,
        kind: AssignmentKind,
        assignment: Assignment,
        requests: &mut Requests,
        net: &mut Network,
    ) -> Option<Assignment> {
        let queues = &mut self.keyed.inbound;
        let (key, mut place, run) =
            match (queues.settle(assignment.id, &assignment.group, consumer, net.cx.now), assignment.key) {
                (Some(InFlight { key, place, run, .. }), _) => (key, place, run),
                // The member has held it beyond the drain timeout, so it is older than all that wait.
                (None, Some(key)) => {
                    ((assignment.group.clone(), key), Place { sequence: 0, expires: net.cx.now }, None)
                }
                (None, None) => return Some(assignment),
            };
        let is_client = matches!(consumer, Consumer::Client(_));
        if is_client {
            place.expires = net.cx.now + MAX_QUEUE_TIME;
        }
        let assignment = Assignment { key: Some(key.1), run, ..assignment };
        let is_fenced = self.is_fenced(&key, &assignment, net);
        self.keyed.inbound.insert(&key, place, assignment);
        net.cx.timers.start(Timer::AssignmentDeadline, net.cx.now + TICK_INTERVAL);
        if is_fenced {
            self.return_key(&key, AssignmentKind::Gone, requests, net);
        } else if kind == AssignmentKind::Unwanted {
            self.serve_key(&key, requests, net);
        } else if !is_client {
            self.keyed.inbound.recall(&key);
        }
        None
    }

    /// Tells the sender of an assignment that it no longer holds its key.
    pub(super) fn confirm(&mut self, ticket: &Ticket, requests: &mut Requests, net: &mut Network) {
        if net.interest.uplink.is_some() {
            net.interest.send_control_to_parent(ticket.to_bytes(), &mut net.cx);
        } else if ticket.chooser == net.cx.identity.id {
            self.on_confirmation(ticket.chooser, ticket, requests, net);
        } else {
            net.router.send_control(SmallVec::from([ticket.chooser]), ticket.to_bytes(), &mut net.cx);
        }
    }

    /// Returns all waiting assignments of a key to their senders.
    fn return_key(&mut self, key: &KeyId, kind: AssignmentKind, requests: &mut Requests, net: &mut Network) {
        let assignments: Vec<Assignment> = std::iter::from_fn(|| self.keyed.inbound.pop(key)).collect();
        for assignment in assignments {
            self.return_with_fence(key, assignment, kind, requests, net);
        }
    }

    fn return_with_fence(
        &mut self,
        key: &KeyId,
        assignment: Assignment,
        kind: AssignmentKind,
        requests: &mut Requests,
        net: &mut Network,
    ) {
        if assignment.run.is_some() {
            let fence = fence_of(key, &assignment, net);
            self.keyed.fences.insert(fence, net.cx.now + DRAIN_TIMEOUT);
        }
        self.return_assignment(assignment, kind, requests, net);
    }

    fn is_fenced(&self, key: &KeyId, assignment: &Assignment, net: &Network) -> bool {
        assignment.run.is_some() && self.keyed.fences.contains_key(&fence_of(key, assignment, net))
    }

    /// Applies all timeouts. Returns whether another tick is needed.
    pub(super) fn tick_keyed(&mut self, requests: &mut Requests, net: &mut Network) -> bool {
        self.tick_inbound(requests, net);
        self.tick_outbound(requests, net);
        let Keyed { outbound, inbound, fences, .. } = &self.keyed;
        !(outbound.is_empty() && inbound.is_empty() && fences.is_empty())
    }

    fn tick_inbound(&mut self, requests: &mut Requests, net: &mut Network) {
        let now = net.cx.now;
        self.keyed.fences.retain(|_, until| *until > now);
        let (abandoned, resumed) = self.keyed.inbound.tick(now, |consumer| match consumer {
            Consumer::Client(_) => true,
            Consumer::Leaf(link) => net.interest.leaves.leaf_on(link).is_some(),
        });
        for in_flight in abandoned.iter().filter(|in_flight| in_flight.run.is_some()) {
            self.confirm(&in_flight.ticket, requests, net);
        }
        for key in self.keyed.inbound.expired_keys(now) {
            self.return_key(&key, AssignmentKind::Full, requests, net);
        }
        for key in resumed {
            self.serve_key(&key, requests, net);
        }
        for (name, group) in &mut self.local {
            let inbound = &self.keyed.inbound;
            group.retain_blocked(|sequence, key| {
                inbound.head(&(name.clone(), key)).is_some_and(|(place, _)| place.sequence == sequence)
            });
        }
    }

    fn tick_outbound(&mut self, requests: &mut Requests, net: &mut Network) {
        let now = net.cx.now;
        let own = net.cx.identity.id;
        let topology = net.router.topology();
        self.keyed.outbound.tick(now, |broker| broker == own || topology.route(broker).is_some());
        for key in self.keyed.outbound.expired_keys(now) {
            while let Some(assignment) = self.keyed.outbound.pop_expired(&key, now) {
                count_lost(&assignment, requests, net);
            }
        }
        for (holder, probe) in self.keyed.outbound.due_probes(now, net.longest_round_trip()) {
            if holder != own {
                net.router.send_control(SmallVec::from([holder]), probe.to_bytes(), &mut net.cx);
            }
        }
        for key in self.keyed.outbound.idle_keys() {
            self.dispatch_key(&key, requests, net);
        }
    }
}

fn exceeds_backlog<T: Copy + Eq>(queues: &KeyQueues<T>, assignment: &Assignment, cx: &Context) -> bool {
    queues.backlog(&assignment.group).bytes + assignment.event.as_bytes().len() > cx.config.waiting_bytes / 4
}

/// A leaf broker gets the assignments of all choosers from one sender, its parent.
fn fence_of(key: &KeyId, assignment: &Assignment, net: &Network) -> (KeyId, BrokerId) {
    (key.clone(), if net.interest.uplink.is_some() { net.cx.identity.id } else { assignment.chooser })
}
