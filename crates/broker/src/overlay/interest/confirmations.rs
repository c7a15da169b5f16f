//! Pending confirmations of subscriptions and advertisements.
//!
//! A subscription is confirmed when every broker with an overlapping scope has acknowledged it. An advertisement is
//! confirmed when every reachable broker has announced its interest in it. After a timeout, either gets a partial
//! confirmation.

use super::Interests;
use super::deadlines::ResponseDeadlines;
use super::uplink::Uplink;
use super::view::answer_deadline;
use crate::context::{Context, Received, Receiver, Subsystem, Timer, stretch};
use crate::overlay::routing::{Router, ScopeView};
use crate::{BrokerId, ClientId, LeafMessage, LinkId, Reply, RequestId, Time};
use enroute_filter::Filter;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The condition for a confirmation.
#[derive(Debug)]
enum Condition {
    /// Every broker whose scope overlaps the filter has acknowledged this version of the interest.
    Propagated { filter: Arc<Filter>, version: u64, missing: BTreeSet<BrokerId> },
    /// The view is complete for this version of the scope.
    ViewComplete { scope_version: u64 },
}

/// The recipient of a confirmation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Requester {
    Client(ClientId, RequestId),
    Internal(Subsystem),
    /// The response with this number to the holder of a stored session.
    Session(u64),
    /// A leaf, which gets the acknowledgement of one step of its interest.
    Leaf {
        link: LinkId,
        step: u64,
    },
}

impl Requester {
    pub(crate) fn of(receiver: Receiver, request: RequestId) -> Requester {
        match receiver {
            Receiver::Client(client) => Requester::Client(client, request),
            Receiver::Internal(subsystem) => Requester::Internal(subsystem),
        }
    }
}

#[derive(Debug)]
struct Wait {
    requester: Requester,
    deadline: Time,
    condition: Condition,
}

/// All pending confirmations, numbered in the order of their requests.
#[derive(Debug, Default)]
pub(super) struct Waits {
    waits: BTreeMap<u64, Wait>,
    /// The waits for each missing broker. They are in version order, so they complete from the front.
    by_missing: BTreeMap<BrokerId, BTreeSet<u64>>,
    /// The number of waits of each leaf.
    by_leaf: BTreeMap<LinkId, usize>,
    deadlines: BTreeSet<(Time, u64)>,
    /// Limits how long subscriptions wait for each broker.
    response_deadlines: ResponseDeadlines,
    last: u64,
}

impl Waits {
    pub(super) fn pending_acks_of_leaf(&self, link: LinkId) -> usize {
        self.by_leaf.get(&link).copied().unwrap_or(0)
    }

    fn insert(&mut self, wait: Wait) -> u64 {
        self.last += 1;
        if let Requester::Leaf { link, .. } = wait.requester {
            *self.by_leaf.entry(link).or_default() += 1;
        }
        self.deadlines.insert((wait.deadline, self.last));
        self.waits.insert(self.last, wait);
        self.last
    }

    fn remove(&mut self, number: u64) -> Option<Wait> {
        let wait = self.waits.remove(&number)?;
        self.deadlines.remove(&(wait.deadline, number));
        if let Requester::Leaf { link, .. } = wait.requester
            && let Entry::Occupied(mut asked) = self.by_leaf.entry(link)
        {
            *asked.get_mut() -= 1;
            if *asked.get() == 0 {
                asked.remove();
            }
        }
        if let Condition::Propagated { missing, .. } = &wait.condition {
            for &broker in missing {
                self.unindex(broker, number);
            }
        }
        Some(wait)
    }

    fn postpone(&mut self, number: u64, until: Time) {
        if let Some(wait) = self.waits.get_mut(&number) {
            self.deadlines.remove(&(std::mem::replace(&mut wait.deadline, until), number));
            self.deadlines.insert((until, number));
        }
    }

    /// Removes a wait from the index of a broker.
    fn unindex(&mut self, broker: BrokerId, number: u64) {
        if let Some(numbers) = self.by_missing.get_mut(&broker) {
            numbers.remove(&number);
            if numbers.is_empty() {
                self.by_missing.remove(&broker);
            }
        }
    }

    /// Replaces the set of brokers that a wait depends on.
    fn set_missing(&mut self, number: u64, now_missing: BTreeSet<BrokerId>) {
        let Some(Wait { condition: Condition::Propagated { missing, .. }, .. }) = self.waits.get_mut(&number) else {
            return;
        };
        let before = std::mem::replace(missing, now_missing.clone());
        for &broker in before.difference(&now_missing) {
            self.unindex(broker, number);
        }
        for &broker in now_missing.difference(&before) {
            self.by_missing.entry(broker).or_default().insert(number);
        }
    }

    fn schedule_deadline(&self, cx: &mut Context) {
        cx.timers.set(Timer::ConfirmDeadline, self.deadlines.first().map(|&(at, _)| at));
    }

    /// Drops the waits of a departed leaf.
    pub(crate) fn drop_waits_of_leaf(&mut self, link: LinkId, cx: &mut Context) {
        self.drop_waits(|requester| matches!(requester, Requester::Leaf { link: asks, .. } if asks == link), cx);
    }

    fn drop_waits(&mut self, which: impl Fn(Requester) -> bool, cx: &mut Context) {
        let numbers: Vec<u64> =
            self.waits.iter().filter(|(_, wait)| which(wait.requester)).map(|(&number, _)| number).collect();
        for number in numbers {
            self.remove(number);
        }
        self.schedule_deadline(cx);
    }
}

impl Interests {
    /// Confirms a subscription once it has propagated.
    pub(crate) fn await_propagation(
        &mut self,
        requester: Requester,
        filter: Arc<Filter>,
        router: &Router,
        cx: &mut Context,
    ) {
        // The links above a leaf's parent are unknown, and are assumed to be as slow as its own.
        let links = self.uplink.as_ref().map_or(1, |uplink| uplink.path().len() as u32 + 1);
        let timeout = stretch(cx.config.subscribe_wait, cx.round_trips.longest() * links);
        let wait = match requester {
            Requester::Client(..) | Requester::Internal(_) | Requester::Session(_) => timeout,
            // The shorter timeout lets a leaf learn the missing brokers before its own timeout expires.
            Requester::Leaf { .. } => timeout * 3 / 4,
        };
        let deadline = cx.now + wait;
        let version = self.announcements.version;
        let is_propagated =
            !router.is_starting() && self.unacknowledged_publishers(&filter, version, router, cx).next().is_none();
        let wait = Wait {
            requester,
            deadline,
            condition: Condition::Propagated { filter, version, missing: BTreeSet::new() },
        };
        if is_propagated {
            return self.confirm(wait, router, cx);
        }
        let number = self.waits.insert(wait);
        self.check_wait(number, router, cx);
        self.waits.schedule_deadline(cx);
    }

    /// Confirms an advertisement once the other brokers have announced their interest in it.
    pub(crate) fn await_view(&mut self, requester: Requester, router: &Router, cx: &mut Context) {
        let deadline = answer_deadline(cx);
        let condition = Condition::ViewComplete { scope_version: self.scope.version() };
        let number = self.waits.insert(Wait { requester, deadline, condition });
        self.check_wait(number, router, cx);
        self.waits.schedule_deadline(cx);
    }

    /// Drops the waits of a departed client.
    pub(crate) fn drop_waits_of_client(&mut self, client: ClientId, cx: &mut Context) {
        self.waits.drop_waits(|requester| matches!(requester, Requester::Client(asks, _) if asks == client), cx);
    }

    /// Drops the waits of a subsystem that has ended its replay.
    pub(crate) fn drop_waits_of_subsystem(&mut self, subsystem: Subsystem, cx: &mut Context) {
        self.waits.drop_waits(|requester| requester == Requester::Internal(subsystem), cx);
    }

    /// Checks all waits again, after the topology, a scope or the view has changed.
    pub(crate) fn check_waits(&mut self, router: &Router, cx: &mut Context) {
        let numbers: Vec<u64> = self.waits.waits.keys().copied().collect();
        for number in numbers {
            self.check_wait(number, router, cx);
        }
        self.waits.schedule_deadline(cx);
    }

    fn check_wait(&mut self, number: u64, router: &Router, cx: &mut Context) {
        let Some(wait) = self.waits.waits.get(&number) else { return };
        let deadline = wait.deadline;
        let over = match &wait.condition {
            Condition::Propagated { filter, version, .. } => {
                let missing: BTreeSet<BrokerId> =
                    self.unacknowledged_publishers(filter, *version, router, cx).collect();
                let is_there = |broker: &&BrokerId| router.topology().unreachable_since(**broker).is_none();
                for &broker in missing.iter().filter(is_there) {
                    self.waits.response_deadlines.wait_for(broker, cx.now, deadline);
                }
                let over = self.can_confirm(&missing, router, cx);
                self.waits.set_missing(number, missing);
                over
            }
            Condition::ViewComplete { scope_version } => {
                self.scope.version() >= *scope_version && !self.waits_for_view(router, cx)
            }
        };
        if over {
            self.finish_wait(number, router, cx);
        }
    }

    /// The brokers that may publish matching events and have not acknowledged this version. They are core brokers,
    /// leased leaves and, at a leaf, the parent, which represents all brokers beyond it. A leaf without a parent lists
    /// itself.
    fn unacknowledged_publishers(
        &self,
        filter: &Filter,
        version: u64,
        router: &Router,
        cx: &Context,
    ) -> impl Iterator<Item = BrokerId> {
        let above = self.uplink.as_ref().map(|uplink| uplink.parent().unwrap_or(cx.identity.id));
        let all = self
            .overlapping_publishers(filter, router, cx)
            .chain(self.leaves.overlapping_publishers(filter))
            .chain(above);
        all.filter(move |&broker| !self.has_acked(broker, version, router, cx))
    }

    /// Whether none of the missing brokers is awaited any longer.
    fn can_confirm(&self, missing: &BTreeSet<BrokerId>, router: &Router, cx: &Context) -> bool {
        let is_awaited = |broker: BrokerId| match broker == cx.identity.id {
            true => self.waits_for_uplink(),
            false => !self.waits.response_deadlines.is_overdue(broker, cx.now),
        };
        !router.is_starting() && !missing.iter().any(|&broker| is_awaited(broker))
    }

    /// Whether this is a leaf that has only just lost its path to the core.
    fn waits_for_uplink(&self) -> bool {
        self.uplink.as_ref().is_some_and(Uplink::waits_for_path)
    }

    /// Whether an advertisement still waits for the interest of other brokers.
    fn waits_for_view(&mut self, router: &Router, cx: &Context) -> bool {
        self.scope.is_pending() || self.waits_for_uplink() || self.waits_for_answers(router, cx)
    }

    /// Whether a broker has acknowledged this version of the interest, or is a leaf without a lease.
    fn has_acked(&self, broker: BrokerId, version: u64, router: &Router, cx: &Context) -> bool {
        if let Some(holds) = self.leaves.has_acked(broker, version, cx.now) {
            return holds;
        }
        match &self.uplink {
            Some(uplink) => uplink.has_acked(broker, version),
            None => self.announcements.has_acked(broker, version, router.topology().scope_version(broker).sequence),
        }
    }

    /// The brokers whose scope overlaps a filter, except those that have left or have long been unreachable.
    fn overlapping_publishers(&self, filter: &Filter, router: &Router, cx: &Context) -> impl Iterator<Item = BrokerId> {
        let is_reachable = |broker: BrokerId| match router.topology().unreachable_since(broker) {
            None => true,
            Some(since) => cx.now < since + cx.config.unreachable && !router.has_left(broker),
        };
        let concerned = move |&(broker, scope): &(BrokerId, &ScopeView)| {
            broker != cx.identity.id && is_reachable(broker) && scope.overlaps_any(filter)
        };
        router.topology().publishers().filter(concerned).map(|(broker, _)| broker)
    }

    /// Handles a broker's acknowledgement of the interest.
    pub(crate) fn on_interest_acked(&mut self, broker: BrokerId, router: &Router, cx: &mut Context) {
        self.waits.response_deadlines.answered(broker);
        self.end_waits_for(broker, router, cx);
    }

    /// Pauses the response deadlines of a core broker, leaf or parent that has become unreachable.
    pub(crate) fn pause_deadlines(&mut self, broker: BrokerId, cx: &Context) {
        for response_deadlines in [&mut self.waits.response_deadlines, &mut self.view.response_deadlines] {
            response_deadlines.pause(broker, cx.now);
        }
        self.leaves.pause(broker, cx.now);
    }

    /// Removes a broker from the waits that it has satisfied, and confirms those that depend on no other.
    pub(crate) fn end_waits_for(&mut self, broker: BrokerId, router: &Router, cx: &mut Context) {
        let Some(numbers) = self.waits.by_missing.get(&broker) else { return };
        let numbers: Vec<u64> = numbers.iter().copied().collect();
        for number in numbers {
            let Some(Wait { condition: Condition::Propagated { version, .. }, .. }) = self.waits.waits.get(&number)
            else {
                continue;
            };
            if !self.has_acked(broker, *version, router, cx) {
                break;
            }
            let Some(Wait { condition: Condition::Propagated { missing, .. }, .. }) = self.waits.waits.get_mut(&number)
            else {
                continue;
            };
            missing.remove(&broker);
            self.waits.unindex(broker, number);
            if let Condition::Propagated { missing, .. } = &self.waits.waits[&number].condition
                && self.can_confirm(missing, router, cx)
            {
                self.finish_wait(number, router, cx);
            }
        }
        self.waits.schedule_deadline(cx);
    }

    /// Ends a wait with a full or partial confirmation, according to the current state.
    fn finish_wait(&mut self, number: u64, router: &Router, cx: &mut Context) {
        if let Some(wait) = self.waits.remove(number) {
            self.confirm(wait, router, cx);
        }
    }

    fn confirm(&mut self, wait: Wait, router: &Router, cx: &mut Context) {
        let here = match &wait.condition {
            Condition::Propagated { filter, .. } => self.overlapping_publishers(filter, router, cx).count(),
            Condition::ViewComplete { .. } => router.topology().reachable().count(),
        };
        let mut missing: Vec<BrokerId> = match wait.condition {
            Condition::Propagated { missing, .. } => missing.into_iter().collect(),
            Condition::ViewComplete { .. } => self.unanswered(router, cx).into_iter().collect(),
        };
        let mut brokers = here as u32;
        if let Some(uplink) = &self.uplink {
            let (in_force, not_yet) = uplink.last_confirmation();
            brokers = in_force;
            missing.extend(not_yet);
        }
        self.changes.unconfirmed.extend(&missing);
        if !matches!(wait.requester, Requester::Leaf { .. }) {
            cx.pauses.note_confirmation();
        }
        match wait.requester {
            Requester::Client(client, request) => {
                let reply = if missing.is_empty() { Reply::InForce { brokers } } else { Reply::Partial { missing } };
                cx.reply(client, request, reply);
            }
            Requester::Internal(subsystem) => cx.queues.push(subsystem, Received::Reply),
            Requester::Session(number) => cx.queues.sessions.push(number),
            Requester::Leaf { link, step } => {
                self.leaves.send_to_leaf(link, LeafMessage::Held { step, brokers, missing }, cx)
            }
        }
    }

    /// Ends all waits that have timed out. A broker that is still starting cannot name the missing brokers, so it waits
    /// on. Slow links lengthen the start phase, but it has its own timeout.
    pub(crate) fn on_confirmations_due(&mut self, router: &Router, cx: &mut Context) {
        while let Some(&(at, number)) = self.waits.deadlines.first()
            && at <= cx.now
        {
            match router.is_starting() {
                true => self.waits.postpone(number, answer_deadline(cx).max(cx.now + cx.config.starting)),
                false => self.finish_wait(number, router, cx),
            }
        }
        self.waits.schedule_deadline(cx);
    }
}
