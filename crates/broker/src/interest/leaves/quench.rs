//! Quenching, the parent's side: leaves that publish are told what others want of it, so that they need not send the
//! rest.
//!
//! A leaf with a scope holds what overlaps it of everybody else's interest: that of the clients here, of the other
//! leaves, and of the network beyond. It may rely on that while it has a lease. As long as it has one, the parent
//! acknowledges nobody's interest, nor answers a subscription, before the leaf holds it too; the parent reckons with
//! the lease for longer than the leaf does. Leases are given while the view of what others want is complete, and
//! revoked when it no longer is.

use super::Leaves;
use crate::context::Context;
use crate::context::Timer;
use crate::envelope::{has_group_marker, without_marker};
use crate::interest::Interests;
use crate::interest::Source;
use crate::interest::deadlines::ResponseDeadlines;
use crate::interest::sync::sender::InterestSender;
use crate::interest::uplink::Uplink;
use crate::routing::CHANNEL_WINDOW;
use crate::routing::Router;
use crate::routing::ScopeView;
use crate::{AnnouncedFilter, BrokerId, Interest, LeafMessage, LinkId, RoutedBody, Time};
use enroute_covering::RootChange;
use enroute_filter::Conjunction;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// How one leaf is quenched.
#[derive(Debug, Default)]
pub(super) struct Quenched {
    pub(super) sender: InterestSender,
    /// Whether it is told "anything", since the rest is more than it can hold.
    is_match_all: bool,
    /// The last question for a lease, and when it came; none if it is answered.
    lease_request: Option<(u64, Time)>,
    /// Whether the last word was a lease.
    granted: bool,
    /// Until when the leaf is reckoned with.
    until: Time,
}

impl Quenched {
    /// Whether the leaf does not rely on less than the interest as it was at a version.
    pub(super) fn holds(&self, version: u64, now: Time) -> bool {
        self.until <= now || self.sender.holds(version)
    }
}

/// A filter that is wanted.
#[derive(Debug)]
struct WantedFilter {
    conjunction: Arc<Conjunction>,
    /// How many want it: the clients together, each leaf, each broker beyond.
    sources: usize,
}

/// An acknowledgement that waits until the quenched leaves hold what it acknowledges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeferredAck {
    /// To another core broker.
    Channel { to: BrokerId, epoch: u64, received: u64 },
    /// To the own parent.
    Uplink { link: LinkId, step: u64 },
}

impl DeferredAck {
    /// Whether both are to the same broker, so that the later one says what the earlier one would.
    fn is_to_same(&self, other: &DeferredAck) -> bool {
        match (self, other) {
            (DeferredAck::Channel { to, .. }, DeferredAck::Channel { to: other, .. }) => to == other,
            (DeferredAck::Uplink { link, .. }, DeferredAck::Uplink { link: other, .. }) => link == other,
            (DeferredAck::Channel { .. }, DeferredAck::Uplink { .. })
            | (DeferredAck::Uplink { .. }, DeferredAck::Channel { .. }) => false,
        }
    }
}

/// What all leaves that are quenched have in common.
#[derive(Debug, Default)]
pub(super) struct Quench {
    /// What anybody wants; kept only while a leaf is quenched.
    wanted: Option<BTreeMap<AnnouncedFilter, WantedFilter>>,
    /// Each with the version that it acknowledges, which do not descend; at most [`CHANNEL_WINDOW`] to one broker. Whoever
    /// keeps to the rules waits for these before it says more.
    deferred_acks: VecDeque<(u64, DeferredAck)>,
    /// Until when each leaf may have a lease that does not acknowledge what it is told.
    pub(super) response_deadlines: ResponseDeadlines,
}

impl Quench {
    pub(super) fn is_active(&self) -> bool {
        self.wanted.is_some()
    }

    /// Forgets the acknowledgements that a broker is still to get.
    pub(super) fn forget_deferred_acks(&mut self, broker: BrokerId) {
        self.deferred_acks.retain(|(_, ack)| !matches!(ack, DeferredAck::Channel { to, .. } if *to == broker));
    }
}

impl Leaves {
    fn send_steps_to_all(&mut self, cx: &mut Context) {
        for link in self.attached() {
            self.send_steps(link, cx);
        }
    }

    /// Sends a quenched leaf the next steps, if there are any, until much is under way.
    fn send_steps(&mut self, link: LinkId, cx: &mut Context) {
        let Quench { wanted: Some(wanted), response_deadlines, .. } = &mut self.quench else { return };
        let Some(leaf) = self.by_link.get_mut(&link) else { return };
        let (scope, own, table) = (&leaf.scope, &leaf.filters, leaf.table);
        let Some(Quenched { sender, is_match_all, .. }) = &mut leaf.quenched else { return };
        if sender.peak_filters() > table as u64 && !*is_match_all {
            sender.request_full_sync(sender.scope_version);
        }
        let of_others = |(filter, wanted): &(&AnnouncedFilter, &WantedFilter)| {
            wanted.sources > usize::from(own.contains(filter)) && scope.overlaps(&wanted.conjunction)
        };
        let number = sender.next_number();
        let step = sender.next_step(number, false, || {
            let wanted = wanted.iter().filter(of_others).map(|(filter, _)| filter.clone());
            let wanted: Vec<AnnouncedFilter> = wanted.take(table.saturating_add(1)).collect();
            *is_match_all = wanted.len() > table;
            if *is_match_all { vec![AnnouncedFilter::of(&Conjunction::always())] } else { wanted }
        });
        let Some(step) = step else { return };
        sender.sent(number, step.since);
        response_deadlines.wait_for(leaf.id, cx.now, cx.now + 2 * cx.config.lease_margin);
        let scope_version = sender.scope_version;
        for part in step.parts {
            self.send_to_leaf(link, LeafMessage::Interest(Interest::new(scope_version, part)), cx);
        }
        self.send_steps(link, cx);
    }

    fn leaves_hold(&self, version: u64, cx: &Context) -> bool {
        self.by_link.values().filter_map(|leaf| leaf.quenched.as_ref()).all(|it| it.holds(version, cx.now))
    }
}

impl Interests {
    /// A leaf has a new scope: it is told anew what others want of it.
    pub(super) fn quench(&mut self, link: LinkId, scope_version: u64, router: &mut Router, cx: &mut Context) {
        let Some(leaf) = self.leaves.by_link.get_mut(&link) else { return };
        if leaf.scope == ScopeView::Nobody {
            leaf.quenched = None;
            return self.on_quenching_ended(router, cx);
        }
        let quenched = leaf.quenched.get_or_insert_default();
        quenched.is_match_all = false;
        quenched.sender.request_full_sync(scope_version);
        if !self.leaves.quench.is_active() {
            self.collect_wanted();
        }
        self.leaves.send_steps(link, cx);
    }

    /// A leaf is not quenched any more.
    pub(super) fn on_quenching_ended(&mut self, router: &mut Router, cx: &mut Context) {
        if self.leaves.by_link.values().all(|leaf| leaf.quenched.is_none()) {
            self.leaves.quench.wanted = None;
        }
        self.send_deferred_acks(router, cx);
    }

    /// Collects what everybody wants.
    fn collect_wanted(&mut self) {
        let mut wanted: BTreeMap<AnnouncedFilter, WantedFilter> = BTreeMap::new();
        let mut add = |conjunction: &Conjunction| {
            let new = || WantedFilter { conjunction: Arc::new(conjunction.clone()), sources: 0 };
            wanted.entry(AnnouncedFilter::of(conjunction)).or_insert_with(new).sources += 1;
        };
        self.local().clients().unsorted_roots().for_each(&mut add);
        self.leaves.filters().filter(|filter| !has_group_marker(filter)).for_each(|filter| add(&filter.or_always()));
        self.member_filters().for_each(&mut add);
        self.remote().filters().for_each(|filter| add(&without_marker(&filter)));
        self.leaves.quench.wanted = Some(wanted);
    }

    /// All that is known of others' interest has been forgotten or replaced.
    pub(crate) fn resync_leaves(&mut self, cx: &mut Context) {
        if self.leaves.quench.is_active() {
            self.collect_wanted();
            for leaf in self.leaves.by_link.values_mut() {
                let scope_version = leaf.quenched.as_ref().map_or(0, |quenched| quenched.sender.scope_version);
                leaf.quenched.iter_mut().for_each(|quenched| quenched.sender.request_full_sync(scope_version));
            }
            self.leaves.send_steps_to_all(cx);
        }
    }

    /// What a source wants has changed: the leaves whose scope it overlaps are told, but for that source. What several
    /// want is told once.
    pub(crate) fn announce_to_leaves(&mut self, source: Source, change: &RootChange, cx: &mut Context) {
        let version = self.version();
        let Some(wanted) = &mut self.leaves.quench.wanted else { return };
        let added = change.added.iter().map(|conjunction| (conjunction, true));
        for (conjunction, is_added) in added.chain(change.removed.iter().map(|conjunction| (conjunction, false))) {
            let filter = AnnouncedFilter::of(conjunction);
            let new = || WantedFilter { conjunction: conjunction.clone(), sources: 0 };
            let entry = wanted.entry(filter.clone()).or_insert_with(new);
            let without_it = if is_added { entry.sources } else { entry.sources.saturating_sub(1) };
            entry.sources = without_it + usize::from(is_added);
            for (_, leaf) in self.leaves.by_link.iter_mut().filter(|(link, _)| source != Source::Leaf(**link)) {
                let others = without_it - usize::from(leaf.filters.contains(&filter)).min(without_it);
                let Some(quenched) = leaf.quenched.as_mut().filter(|quenched| !quenched.is_match_all) else { continue };
                if others == 0 && leaf.scope.overlaps(conjunction) {
                    quenched.sender.queue_change(&filter, is_added, version);
                }
            }
            if entry.sources == 0 {
                wanted.remove(&filter);
            }
        }
        self.leaves.send_steps_to_all(cx);
    }

    /// A quenched leaf holds a step.
    pub(crate) fn on_leaf_ack(&mut self, link: LinkId, step: u64, router: &mut Router, cx: &mut Context) {
        let Some(leaf) = self.leaves.by_link.get_mut(&link) else { return };
        let id = leaf.id;
        let Some(quenched) = &mut leaf.quenched else { return };
        quenched.sender.acknowledge(step);
        self.leaves.quench.response_deadlines.answered(id);
        if quenched.sender.in_flight() > 0 {
            self.leaves.quench.response_deadlines.wait_for(id, cx.now, cx.now + 2 * cx.config.lease_margin);
        }
        self.leaves.send_steps(link, cx);
        self.update_lease(link, false, router, cx);
        self.on_interest_acked(id, router, cx);
        self.send_deferred_acks(router, cx);
    }

    /// Acknowledges at once, or when the quenched leaves hold the present version.
    pub(crate) fn ack_when_leaves_hold(&mut self, ack: DeferredAck, router: &mut Router, cx: &mut Context) {
        let (version, all) = (self.version(), &mut self.leaves.quench.deferred_acks);
        let same = (0..all.len()).filter(|&place| all[place].1.is_to_same(&ack));
        let (count, last) = same.fold((0, None), |(count, _), place| (count + 1, Some(place)));
        match last {
            // Said again; the earlier one says as much, and sooner.
            Some(place) if all[place].1 == ack => {}
            Some(place) if all[place].0 == version => all[place].1 = ack,
            Some(place) if count == CHANNEL_WINDOW => {
                all.remove(place);
                all.push_back((version, ack));
            }
            Some(_) | None => all.push_back((version, ack)),
        }
        self.send_deferred_acks(router, cx);
    }

    fn send_deferred_acks(&mut self, router: &mut Router, cx: &mut Context) {
        while let Some(&(version, ack)) = self.leaves.quench.deferred_acks.front()
            && self.leaves.leaves_hold(version, cx)
        {
            self.leaves.quench.deferred_acks.pop_front();
            match ack {
                DeferredAck::Channel { to, epoch, received } => {
                    router.send_routed(to, RoutedBody::Ack { epoch, received }, cx);
                }
                DeferredAck::Uplink { link, step } => self.send_ack_up(link, step, cx),
            }
        }
    }

    pub(crate) fn on_renew(&mut self, link: LinkId, number: u64, router: &Router, cx: &mut Context) {
        let now = cx.now;
        if let Some(quenched) = self.leaves.by_link.get_mut(&link).and_then(|leaf| leaf.quenched.as_mut()) {
            quenched.lease_request = Some((number, now));
            self.update_lease(link, false, router, cx);
        }
    }

    /// The view has changed, or the own lease is renewed: leases are revoked, or those that are asked for given.
    pub(crate) fn update_leases(&mut self, renewed: bool, router: &Router, cx: &mut Context) {
        for link in self.leaves.attached() {
            self.update_lease(link, renewed, router, cx);
        }
    }

    /// In a leaf broker, whoever below has a lease already gets the next one when the own one is `renewed`, so that it
    /// lasts as long, however many leaves there are in between.
    fn update_lease(&mut self, link: LinkId, renewed: bool, router: &Router, cx: &mut Context) {
        let complete = self.view_is_complete(router, cx);
        let own = self.uplink.as_ref().map(Uplink::lease_until);
        let Some(leaf) = self.leaves.by_link.get_mut(&link) else { return };
        // Those who wait for a leaf must not wait for ever for one that renews its lease and acknowledges nothing.
        let stalled = self.leaves.quench.response_deadlines.is_overdue(leaf.id, cx.now);
        let Some(quenched) = &mut leaf.quenched else { return };
        if complete && quenched.sender.all_sent() && !stalled {
            let is_deferred = own.is_some() && quenched.granted && !renewed;
            let Some((number, asked_at)) = quenched.lease_request.take_if(|_| !is_deferred) else { return };
            // No longer than the own one: whoever gave that reckons with nobody below.
            let lasts = own.map_or(cx.config.lease, |until| until.since(asked_at));
            quenched.granted = true;
            quenched.until = cx.now + cx.config.lease_margin;
            cx.timers.set(Timer::LeafLeaseEnd(link), Some(quenched.until));
            let lasts_us = u64::try_from(lasts.as_micros()).unwrap_or(u64::MAX);
            self.leaves.send_to_leaf(link, LeafMessage::Lease { number, lasts_us }, cx);
        } else if !complete && std::mem::take(&mut quenched.granted) {
            self.leaves.send_to_leaf(link, LeafMessage::Revoke, cx);
        }
    }

    /// A leaf's lease has run out for sure: nobody waits for it any more.
    pub(crate) fn on_lease_over(&mut self, link: LinkId, router: &mut Router, cx: &mut Context) {
        if let Some(leaf) = self.leaves.by_link.get(&link) {
            self.end_waits_for(leaf.id, router, cx);
            self.send_deferred_acks(router, cx);
        }
    }
}
