//! The parent's side of quenching, which lets a leaf suppress unwanted events at the source.
//!
//! A leaf receives the filters of everyone else that overlap its scope and its invitation: those of the parent's
//! clients, the other leaves and the rest of the network. It may rely on them while it has a lease. During that lease,
//! the parent acknowledges no interest and confirms no subscription until the leaf has it too. The parent honours a
//! lease for longer than the leaf uses it. It grants leases while its own view is complete, and revokes them when the
//! view becomes incomplete.
//!
//! A lease can last minutes. A failed leaf must not hold up the control channels of other brokers for that long, so the
//! parent cancels the lease of a leaf that keeps an acknowledgement waiting for too long, as if its link had failed.

use super::budget::{Budget, step_size};
use super::wanted::{Wanted, WantedFilter, of_others};
use super::{Leaf, Leaves, may_serve};
use crate::context::{Context, Timer};
use crate::envelope::LeaseRequest;
use crate::overlay::interest::deadlines::ResponseDeadlines;
use crate::overlay::interest::sync::difference::Difference;
use crate::overlay::interest::sync::sender::InterestSender;
use crate::overlay::interest::uplink::Uplink;
use crate::overlay::interest::{Interests, Source};
use crate::overlay::routing::{CHANNEL_WINDOW, Router, ScopeView};
use crate::{AnnouncedFilter, BrokerId, Config, Interest, LeafMessage, LinkId, RoutedBody, Time};
use enroute_covering::RootChange;
use enroute_filter::Conjunction;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// The longest lease that a leaf can ask for.
pub(crate) const MAX_LEASE: Duration = Duration::from_secs(3_600);

/// The longest time for which any leaf may hold up an acknowledgement. A leaf controls its own round trip and the pace
/// of its acknowledgements, so no timeout that follows those is a limit.
const MAX_ACK_DELAY: Duration = Duration::from_secs(20);

/// The duration that a lease request asks for.
pub(crate) fn requested_lease(number: u64, config: &Config) -> Duration {
    Duration::from_secs(LeaseRequest::of(number).seconds).min(MAX_LEASE).max(config.lease)
}

/// The time for which a parent honours a lease of this duration. Clock rates differ by far less than 1 %.
pub(crate) fn honoured(lease: Duration, config: &Config) -> Duration {
    config.lease_margin + lease.saturating_sub(config.lease) * 101 / 100
}

/// The time for which a leaf may leave a step unacknowledged and still get leases.
fn ack_timeout(link: LinkId, cx: &Context) -> Duration {
    2 * cx.config.lease_margin + 3 * cx.round_trips.of_link(link)
}

/// The quenching state of one leaf.
#[derive(Debug, Default)]
pub(super) struct Quenched {
    pub(super) sender: InterestSender,
    /// Whether the leaf was sent a match-all filter, because the real filters exceed its table or its budget.
    pub(super) is_match_all: bool,
    /// The number and arrival time of the pending lease request.
    lease_request: Option<(u64, Time)>,
    /// Whether a lease was granted and has not been revoked.
    granted: bool,
    /// The time until which this broker honours the lease.
    until: Time,
    /// The time until which the last grant lets the leaf use it.
    usable_until: Time,
    /// The duration that the last request asked for.
    requested: Duration,
    /// The time since which the leaf has owed an acknowledgement without sending any.
    owes_since: Time,
}

impl Quenched {
    /// Whether the leaf has acknowledged this version of the interest, or its lease has expired.
    pub(super) fn has_acked(&self, version: u64, now: Time) -> bool {
        self.until <= now || self.sender.has_acked(version)
    }
}

/// An acknowledgement that waits until the quenched leaves have the acknowledged filters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeferredAck {
    /// For another core broker.
    Channel { to: BrokerId, epoch: u64, received: u64 },
    /// For this leaf's parent.
    Uplink { link: LinkId, step: u64 },
}

impl DeferredAck {
    /// Whether both go to the same broker, so that the later one implies the earlier one.
    fn is_to_same(&self, other: &DeferredAck) -> bool {
        match (self, other) {
            (DeferredAck::Channel { to, .. }, DeferredAck::Channel { to: other, .. }) => to == other,
            (DeferredAck::Uplink { link, .. }, DeferredAck::Uplink { link: other, .. }) => link == other,
            _ => false,
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct WaitingAck {
    ack: DeferredAck,
    /// The version of the interest that the leaves must have first.
    version: u64,
    since: Time,
}

/// The state that all quenched leaves share.
#[derive(Debug, Default)]
pub(super) struct Quench {
    /// Whether any leaf is quenched.
    pub(super) is_active: bool,
    /// The filters of all sources. It is `None` while no leaf gets real filters.
    pub(super) wanted: Option<Wanted>,
    /// The quenched leaves, except for those that can rely only on a match-all filter. Only these are concerned with a
    /// change of the filters, and a large metered fleet has few of them.
    pub(super) following: BTreeSet<(BrokerId, LinkId)>,
    /// In ascending order of their versions. One broker has at most [`CHANNEL_WINDOW`] entries, since a correct sender
    /// waits for those before it sends more.
    deferred_acks: VecDeque<WaitingAck>,
    /// Limits how long a leaf that does not acknowledge its steps is still granted leases.
    pub(super) response_deadlines: ResponseDeadlines,
}

impl Leaves {
    /// Drops the deferred acknowledgements for a core broker.
    pub(crate) fn drop_deferred_acks(&mut self, broker: BrokerId) {
        self.quench.deferred_acks.retain(|it| !matches!(it.ack, DeferredAck::Channel { to, .. } if to == broker));
    }

    /// The longest lease that any leaf currently asks for.
    pub(crate) fn longest_lease_request(&self) -> Duration {
        self.by_link.values().filter_map(|leaf| Some(leaf.quenched.as_ref()?.requested)).max().unwrap_or_default()
    }

    /// Whether all quenched leaves accept a match-all filter.
    pub(crate) fn accept_match_all(&self) -> bool {
        self.by_link.values().all(|leaf| leaf.quenched.is_none() || leaf.budget.is_some())
    }

    /// See [`Quench::following`].
    pub(super) fn following(&self) -> impl Iterator<Item = &Leaf> {
        self.quench.following.iter().filter_map(|(_, link)| self.by_link.get(link))
    }

    /// Sends steps to a quenched leaf until none is left or the window is full.
    pub(super) fn send_steps(&mut self, link: LinkId, cx: &mut Context) {
        let Quench { wanted, following, response_deadlines, .. } = &mut self.quench;
        let Some(leaf) = self.by_link.get_mut(&link) else { return };
        let serves = |wanted: &Conjunction| may_serve(&leaf.scope, leaf.bound.as_deref(), &leaf.parent, wanted);
        let own = leaf.filters.passed();
        let table = leaf.table;
        let Some(Quenched { sender, is_match_all, owes_since, until, .. }) = &mut leaf.quenched else { return };
        let budget = &mut leaf.budget;
        if let Some(budget) = budget {
            budget.adapt_to(self.attached.len());
        }
        let is_too_costly = budget
            .as_mut()
            .zip(sender.ready_changes())
            .is_some_and(|(budget, changes)| !budget.spend(step_size(changes)));
        if (sender.peak_filters() > table as u64 || is_too_costly) && !*is_match_all {
            sender.resync();
        }
        let number = sender.next_number();
        // A leaf acknowledges only complete steps, so the answer to its scope must be a single one.
        let step = sender.next_step(number, sender.is_changing_scope(), || {
            let match_all = || vec![AnnouncedFilter::of(&Conjunction::always())];
            let Some(wanted) = wanted else { return match_all() };
            let limit =
                budget.as_ref().map_or(table, |budget| table.min(budget.room_for(of_others(wanted, own, serves))));
            let wanted: Vec<_> = of_others(wanted, own, serves).take(limit.saturating_add(1)).cloned().collect();
            *is_match_all = wanted.len() > table || budget.as_mut().is_some_and(|it| !it.spend(step_size(&wanted)));
            if *is_match_all { match_all() } else { wanted }
        });
        // A leaf without a lease gets its next one behind the match-all filter, so nothing has to wait for it.
        if *is_match_all && step.is_none() && sender.all_sent() && (sender.in_flight() == 0 || *until <= cx.now) {
            following.remove(&(leaf.id, link));
        } else {
            following.insert((leaf.id, link));
        }
        let Some(step) = step else { return };
        if sender.in_flight() == 0 {
            *owes_since = cx.now;
        }
        sender.sent(number, step.since);
        response_deadlines.wait_for(leaf.id, cx.now, cx.now + ack_timeout(link, cx));
        let scope_version = sender.scope_version;
        if *is_match_all {
            self.drop_unused_copy();
        }
        for part in step.parts {
            self.send_to_leaf(link, LeafMessage::Interest(Interest::new(scope_version, part)), cx);
        }
        self.send_steps(link, cx);
    }

    fn have_all_acked(&self, version: u64, cx: &Context) -> bool {
        self.following().filter_map(|leaf| leaf.quenched.as_ref()).all(|it| it.has_acked(version, cx.now))
    }
}

impl Interests {
    /// Answers a leaf's new scope, or stops quenching the leaf if that is empty. It had the scope `before` under the
    /// version `earlier`. A leaf that repeats its scope asks for a full sync.
    pub(super) fn quench(
        &mut self,
        link: LinkId,
        earlier: u64,
        before: &ScopeView,
        router: &mut Router,
        cx: &mut Context,
    ) {
        let version = self.version();
        let Some(leaf) = self.leaves.by_link.get_mut(&link) else { return };
        if leaf.scope == ScopeView::Nobody {
            leaf.quenched = None;
            self.leaves.quench.following.remove(&(leaf.id, link));
            return self.on_quenching_ended(router, cx);
        }
        if let (Some(Quenched { sender, is_match_all: false, .. }), Some(wanted)) =
            (&mut leaf.quenched, &self.leaves.quench.wanted)
            && sender.follows(earlier)
            && leaf.scope != *before
        {
            let of_others = wanted.iter().filter(|(filter, it)| {
                it.is_of_others(filter, leaf.filters.passed())
                    && may_serve(&ScopeView::Anything, leaf.bound.as_deref(), &leaf.parent, &it.conjunction)
            });
            let difference = Difference::between(before, &leaf.scope, of_others.map(|(_, it)| &*it.conjunction));
            difference.queue(sender, leaf.scope_version, version);
        } else {
            let quenched = leaf.quenched.get_or_insert_default();
            quenched.sender.request_full_sync(leaf.scope_version);
            self.prepare_full_sync(link);
        }
        self.leaves.quench.is_active = true;
        self.leaves.send_steps(link, cx);
    }

    /// Cleans up after a leaf has stopped being quenched.
    pub(super) fn on_quenching_ended(&mut self, router: &mut Router, cx: &mut Context) {
        self.leaves.quench.is_active = self.leaves.by_link.values().any(|leaf| leaf.quenched.is_some());
        self.leaves.drop_unused_copy();
        self.send_deferred_acks(router, cx);
    }

    /// Starts a full sync with all quenched leaves, after the remote interest has been cleared.
    pub(crate) fn resync_leaves(&mut self, cx: &mut Context) {
        self.leaves.quench.wanted = None;
        for link in self.leaves.links() {
            self.resync_leaf(link, cx);
        }
    }

    /// Announces a change of one source's filters to the other leaves whose scope it overlaps. A filter of several
    /// sources is announced once.
    pub(crate) fn announce_to_leaves(&mut self, source: Source, change: &RootChange, cx: &mut Context) {
        let version = self.version();
        let Some(wanted) = &mut self.leaves.quench.wanted else { return };
        let following: Vec<LinkId> = self.leaves.quench.following.iter().map(|&(_, link)| link).collect();
        let added = change.added.iter().map(|conjunction| (conjunction, true));
        for (conjunction, is_added) in added.chain(change.removed.iter().map(|conjunction| (conjunction, false))) {
            let filter = AnnouncedFilter::of(conjunction);
            let new = || WantedFilter { conjunction: conjunction.clone(), sources: 0 };
            let entry = wanted.entry(filter.clone()).or_insert_with(new);
            let without_it = if is_added { entry.sources } else { entry.sources.saturating_sub(1) };
            entry.sources = without_it + usize::from(is_added);
            for link in following.iter().filter(|link| source != Source::Leaf(**link)) {
                let Some(leaf) = self.leaves.by_link.get_mut(link) else { continue };
                let others = without_it - usize::from(leaf.filters.passed().contains(&filter)).min(without_it);
                let Some(quenched) = leaf.quenched.as_mut().filter(|quenched| !quenched.is_match_all) else { continue };
                if others == 0 && may_serve(&leaf.scope, leaf.bound.as_deref(), &leaf.parent, conjunction) {
                    quenched.sender.queue_change(&filter, is_added, version);
                }
            }
            if entry.sources == 0 {
                wanted.remove(&filter);
            }
        }
        for link in following {
            self.leaves.send_steps(link, cx);
        }
    }

    /// Handles a quenched leaf's acknowledgement of a step.
    pub(crate) fn on_leaf_ack(&mut self, link: LinkId, step: u64, router: &mut Router, cx: &mut Context) {
        let Some(leaf) = self.leaves.by_link.get_mut(&link) else { return };
        let id = leaf.id;
        let Some(quenched) = &mut leaf.quenched else { return };
        quenched.sender.acknowledge(step);
        quenched.owes_since = cx.now;
        self.leaves.quench.response_deadlines.answered(id);
        if quenched.sender.in_flight() > 0 {
            self.leaves.quench.response_deadlines.wait_for(id, cx.now, cx.now + ack_timeout(link, cx));
        }
        self.leaves.send_steps(link, cx);
        self.update_lease(link, false, router, cx);
        self.on_interest_acked(id, router, cx);
        self.send_deferred_acks(router, cx);
    }

    /// Sends an acknowledgement as soon as all quenched leaves have the current version.
    pub(crate) fn ack_after_leaves(&mut self, ack: DeferredAck, router: &mut Router, cx: &mut Context) {
        let version = self.version();
        let all = &mut self.leaves.quench.deferred_acks;
        let same = (0..all.len()).filter(|&place| all[place].ack.is_to_same(&ack));
        let (count, last) = same.fold((0, None), |(count, _), place| (count + 1, Some(place)));
        let waiting = WaitingAck { ack, version, since: cx.now };
        match last {
            // This is a retransmission, and the earlier entry is sent sooner.
            Some(place) if all[place].ack == ack => {}
            Some(place) if all[place].version == version => all[place].ack = ack,
            Some(place) if count == CHANNEL_WINDOW => {
                all.remove(place);
                all.push_back(waiting);
            }
            Some(_) | None => all.push_back(waiting),
        }
        self.send_deferred_acks(router, cx);
    }

    fn send_deferred_acks(&mut self, router: &mut Router, cx: &mut Context) {
        while let Some(&WaitingAck { ack, version, .. }) = self.leaves.quench.deferred_acks.front()
            && self.leaves.have_all_acked(version, cx)
        {
            self.leaves.quench.deferred_acks.pop_front();
            match ack {
                DeferredAck::Channel { to, epoch, received } => {
                    router.send_routed(to, RoutedBody::Ack { epoch, received }, cx);
                }
                DeferredAck::Uplink { link, step } => self.send_ack_up(link, step, cx),
            }
        }
        if self.leaves.quench.deferred_acks.is_empty() {
            cx.timers.set(Timer::CheckStalledLeaves, None);
        } else {
            cx.timers.start(Timer::CheckStalledLeaves, cx.now + cx.config.lease_margin);
        }
    }

    /// Cancels the leases of the leaves that have held up acknowledgements for longer than a default lease could.
    pub(crate) fn cancel_stalled_leases(&mut self, router: &mut Router, cx: &mut Context) {
        let overdue = self.leaves.quench.deferred_acks.iter().take_while(|it| it.since + MAX_ACK_DELAY <= cx.now);
        let overdue_version = overdue.last().map(|it| it.version);
        for link in self.leaves.attached() {
            let Some(leaf) = self.leaves.by_link.get(&link) else { continue };
            let Some(quenched) = leaf.quenched.as_ref().filter(|it| it.sender.in_flight() > 0) else { continue };
            let deadline = quenched.owes_since + ack_timeout(link, cx) + cx.config.lease_margin;
            let is_overdue = overdue_version.is_some_and(|version| !quenched.sender.has_acked(version));
            if deadline <= cx.now || is_overdue {
                self.cancel_lease(link, router, cx);
            }
        }
        self.send_deferred_acks(router, cx);
    }

    /// Handles a confirmation that has not waited for a broker. At a leaf, that cancels the lease of a lower one,
    /// because the core broker serves the subscription and knows of no missing acknowledgement.
    pub(crate) fn on_unconfirmed(&mut self, broker: BrokerId, router: &mut Router, cx: &mut Context) {
        if let Some(link) = self.leaves.link_to(broker).filter(|_| self.uplink.is_some()) {
            self.cancel_lease(link, router, cx);
        }
    }

    fn cancel_lease(&mut self, link: LinkId, router: &mut Router, cx: &mut Context) {
        let Some(leaf) = self.leaves.by_link.get_mut(&link) else { return };
        let Some(quenched) = leaf.quenched.as_mut().filter(|it| cx.now < it.until) else { return };
        quenched.until = cx.now;
        quenched.granted = false;
        let id = leaf.id;
        self.note_cancelled_lease(id, cx);
        self.leaves.send_to_leaf(link, LeafMessage::Revoke, cx);
        self.on_lease_over(link, router, cx);
    }

    /// Notes that a leaf, or one below it, relies on a cancelled lease until the revocation arrives. Its stream may skip
    /// wanted events meanwhile, which the core broker has to know.
    pub(crate) fn note_cancelled_lease(&mut self, leaf: BrokerId, cx: &mut Context) {
        match self.uplink {
            // Steps are counted from 1, so this acknowledges nothing.
            Some(_) => self.send_up(LeafMessage::Held { step: 0, brokers: 0, missing: vec![leaf] }, cx),
            None => self.changes.cancelled_leases.push(leaf),
        }
    }

    /// Records whether a leaf accepts a match-all filter, and replaces one that it no longer accepts.
    fn set_budget(&mut self, link: LinkId, is_accepted: bool, cx: &mut Context) {
        let Some(leaf) = self.leaves.by_link.get_mut(&link).filter(|leaf| leaf.budget.is_some() != is_accepted) else {
            return;
        };
        leaf.budget = is_accepted.then(Budget::default);
        if !is_accepted && leaf.quenched.as_ref().is_some_and(|it| it.is_match_all) {
            self.resync_leaf(link, cx);
        }
    }

    pub(crate) fn on_renew(&mut self, link: LinkId, number: u64, router: &Router, cx: &mut Context) {
        let accepts_match_all = LeaseRequest::of(number).accepts_match_all;
        self.set_budget(link, accepts_match_all, cx);
        if !accepts_match_all {
            self.require_real_filters(cx);
        }
        if let Some(quenched) = self.leaves.by_link.get_mut(&link).and_then(|leaf| leaf.quenched.as_mut()) {
            quenched.lease_request = Some((number, cx.now));
            quenched.requested = requested_lease(number, &cx.config);
            self.update_lease(link, false, router, cx);
        }
    }

    /// Grants or revokes the leases of all leaves, after the view has changed or this broker's own lease was renewed.
    pub(crate) fn update_leases(&mut self, renewed: bool, router: &Router, cx: &mut Context) {
        for link in self.leaves.attached() {
            self.update_lease(link, renewed, router, cx);
        }
    }

    /// Grants or revokes one lease. At a leaf broker, a request to extend a lease waits until the broker's own has been
    /// `renewed`, unless that is long enough already. Leases are therefore equally long at any depth.
    fn update_lease(&mut self, link: LinkId, renewed: bool, router: &Router, cx: &mut Context) {
        let complete = self.view_is_complete(router, cx);
        let own = self.uplink.as_ref().map(Uplink::lease_until);
        let Some(leaf) = self.leaves.by_link.get_mut(&link) else { return };
        // A leaf that renews its lease without acknowledging must not delay confirmations forever.
        let stalled = self.leaves.quench.response_deadlines.is_overdue(leaf.id, cx.now);
        let Some(quenched) = &mut leaf.quenched else { return };
        if complete && quenched.sender.all_sent() && !stalled {
            let honoured = honoured(quenched.requested, &cx.config);
            // A metered leaf renews so rarely that a much shorter lease below it would expire first.
            let long_enough = (cx.now + honoured).min(quenched.usable_until + cx.config.lease);
            let is_deferred = own.is_some_and(|until| until <= long_enough) && quenched.granted && !renewed;
            let Some((number, asked_at)) = quenched.lease_request.take_if(|_| !is_deferred) else { return };
            // The lease must not outlast this leaf's own, because the parent knows nothing of lower leaves.
            let lasts = own.map_or(quenched.requested, |until| until.since(asked_at).min(honoured));
            quenched.granted = true;
            quenched.usable_until = asked_at + lasts;
            quenched.until = quenched.until.max(cx.now + honoured);
            cx.timers.set(Timer::LeafLeaseEnd(link), Some(quenched.until));
            let lasts_us = u64::try_from(lasts.as_micros()).unwrap_or(u64::MAX);
            self.leaves.send_to_leaf(link, LeafMessage::Lease { number, lasts_us }, cx);
        } else if !complete && std::mem::take(&mut quenched.granted) {
            self.leaves.send_to_leaf(link, LeafMessage::Revoke, cx);
        }
    }

    /// Completes the confirmations and acknowledgements that waited for a leaf whose lease has expired.
    pub(crate) fn on_lease_over(&mut self, link: LinkId, router: &mut Router, cx: &mut Context) {
        if let Some(leaf) = self.leaves.by_link.get(&link) {
            self.end_waits_for(leaf.id, router, cx);
            self.send_deferred_acks(router, cx);
        }
    }
}
