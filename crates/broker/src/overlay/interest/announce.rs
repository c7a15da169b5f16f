//! Announces this broker's interest to the core brokers that publish.
//!
//! The interest is the set of roots of the covering forest over all local subscriptions, after merging. A publishing
//! broker receives the part that overlaps its scope: a full sync, and then incremental steps. A change of that scope is
//! one more step, unless a full sync is smaller. See [`InterestSender`].

use super::Interests;
use super::local::LocalInterest;
use super::sync::difference::Difference;
use super::sync::sender::{FILTER_OVERHEAD, InterestSender};
use super::sync::snapshot::ChunkedSnapshots;
use crate::context::Context;
use crate::overlay::routing::{CHANNEL_WINDOW, Router, ScopeView};
use crate::{AnnouncedFilter, BrokerId, Interest, InterestPart, Payload, ScopeRecord, Version};
use enroute_collections::Order;
use enroute_covering::RootChange;
use enroute_filter::{Conjunction, Filter};
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

/// The largest full sync that is encoded in one go. Each filter counts as [`FILTER_OVERHEAD`] more.
const MAX_INLINE_SYNC_BYTES: usize = 1 << 20;

/// The state of the announcements to all core brokers.
#[derive(Debug, Default)]
pub(crate) struct Announcements {
    /// Incremented with each change of the interest.
    pub(super) version: u64,
    /// The marked filters of group members. All other announced filters are in the forests.
    marked: BTreeMap<AnnouncedFilter, Arc<Conjunction>>,
    /// The core brokers that have signalled their statements in their current incarnations.
    pub(super) stated: BTreeSet<BrokerId>,
    senders: BTreeMap<BrokerId, InterestSender>,
    /// The parts of the last step, while a channel still holds them. Equal steps for other brokers share them.
    last: Vec<Weak<InterestPart>>,
    /// The interest's version if `last` is an unrestricted full sync.
    full_sync_version: Option<u64>,
    snapshots: ChunkedSnapshots,
}

impl Announcements {
    /// The number of filters announced to a broker.
    pub(crate) fn announced_to(&self, broker: BrokerId) -> u64 {
        self.senders.get(&broker).map_or(0, InterestSender::filters)
    }

    /// The sum of the filters announced to all brokers.
    pub(crate) fn total_announced(&self) -> u64 {
        self.senders.values().map(InterestSender::filters).sum()
    }

    /// Whether a broker has acknowledged the interest up to `version`, for this version of its scope.
    pub(super) fn has_acked(&self, broker: BrokerId, version: u64, scope_version: u64) -> bool {
        self.senders
            .get(&broker)
            .is_some_and(|senders| senders.scope_version == scope_version && senders.has_acked(version))
    }

    /// Whether a full sync with a broker is due or unacknowledged.
    pub(crate) fn is_syncing(&self, broker: BrokerId) -> bool {
        self.senders.get(&broker).is_some_and(|sender| !sender.has_acked(0))
    }

    pub(super) fn update_group_filters(&mut self, marked: &RootChange) {
        self.marked.extend(marked.added.iter().map(|it| (AnnouncedFilter::of(it), it.clone())));
        for it in &marked.removed {
            self.marked.remove(&AnnouncedFilter::of(it));
        }
    }

    /// Wraps the parts of a step for sending, and reuses those of the last step if they are equal.
    fn share(&mut self, parts: Vec<InterestPart>) -> Vec<Arc<InterestPart>> {
        let last: Vec<_> = self.last.iter().filter_map(Weak::upgrade).collect();
        if last.iter().map(|part| &**part).eq(&parts) {
            return last;
        }
        let parts: Vec<_> = parts.into_iter().map(Arc::new).collect();
        self.last = parts.iter().map(Arc::downgrade).collect();
        parts
    }

    /// All announced filters, sorted.
    pub(super) fn all(&self, local: &LocalInterest) -> Vec<AnnouncedFilter> {
        let mut announced: Vec<_> = local.announced().map(AnnouncedFilter::of).collect();
        announced.extend(self.marked.keys().cloned());
        announced.order();
        announced
    }

    pub(super) fn forget(&mut self, broker: BrokerId) {
        self.senders.remove(&broker);
        self.drop_unused_snapshots();
    }

    /// Drops the snapshots that are no longer being sent to any broker.
    fn drop_unused_snapshots(&mut self) {
        if !self.snapshots.is_empty() {
            // `collect` would add a sort to the binary of small nodes.
            let mut senders = BTreeSet::new();
            senders.extend(self.senders.values().filter_map(InterestSender::snapshot_in_progress).map(|(of, _)| of));
            self.snapshots.retain(|of| senders.contains(of));
        }
    }
}

impl Interests {
    /// The number of announced filters.
    pub(crate) fn announced_count(&self) -> usize {
        self.local.announced_count() + self.announcements.marked.len()
    }

    /// Whether this broker's interest overlaps a filter.
    pub(crate) fn announces_part_of(&self, filter: &Filter) -> bool {
        let part = ScopeView::Filters(filter.conjunctions().iter().map(Conjunction::without_formulas).collect());
        self.local.announced().any(|conjunction| part.overlaps(conjunction))
    }

    /// The number of conjunctions that a limit has cost their tests: at all publishers, or here.
    pub(crate) fn widened_count(&self) -> usize {
        let received = self.remote.filters.widened() + self.leaves.matcher.widened();
        self.local.marked.widened + self.marked_members.widened() + received
    }

    /// See [`RemoteFilters::untested`](crate::RemoteFilters::untested).
    pub(crate) fn untested(&self) -> u64 {
        self.remote.filters.untested() + self.leaves.matcher.untested()
    }

    /// Records the signal with a core broker's statement. Returns whether it is that broker's first.
    pub(crate) fn note_statement(&mut self, of: BrokerId) -> bool {
        self.announcements.stated.insert(of)
    }
}

/// The filters of a full sync, if all its parts are still alive.
fn filters_of_full_sync(parts: &[Weak<InterestPart>]) -> Option<Vec<AnnouncedFilter>> {
    let parts: Vec<_> = parts.iter().map(Weak::upgrade).collect::<Option<_>>()?;
    Some(parts.iter().flat_map(|part| part.added.iter().cloned()).collect())
}

/// The announced conjunctions that overlap a scope, in arbitrary order.
fn overlapping<'a>(
    local: &'a LocalInterest,
    marked: &'a BTreeMap<AnnouncedFilter, Arc<Conjunction>>,
    scope: &'a ScopeView,
) -> impl Iterator<Item = &'a Conjunction> {
    let all = local.announced().chain(marked.values().map(|conjunction| &**conjunction));
    all.filter(|conjunction| scope.overlaps(conjunction))
}

/// Encodes and sorts conjunctions. Returns `None` if there are enough to stall the broker.
fn encode_if_small<'a>(wanted: impl Iterator<Item = &'a Conjunction>) -> Option<Vec<AnnouncedFilter>> {
    let mut budget = MAX_INLINE_SYNC_BYTES;
    let mut all = Vec::new();
    for filter in wanted.map(AnnouncedFilter::of) {
        budget = budget.checked_sub(filter.0.len() + FILTER_OVERHEAD)?;
        all.push(filter);
    }
    all.order();
    Some(all)
}

impl Interests {
    /// Announces a change under the current version, to the brokers whose scope it overlaps and to the parent.
    pub(super) fn announce_change(&mut self, change: &RootChange, router: &mut Router, cx: &mut Context) {
        if change.is_empty() {
            return;
        }
        let version = self.announcements.version;
        let added = change.added.iter().map(|conjunction| (conjunction, true));
        for (conjunction, is_added) in added.chain(change.removed.iter().map(|conjunction| (conjunction, false))) {
            let filter = LazyCell::new(|| AnnouncedFilter::of(conjunction));
            for (&broker, senders) in &mut self.announcements.senders {
                if router.topology().scope(broker).overlaps(conjunction) {
                    senders.queue_change(&filter, is_added, version);
                }
            }
            if let Some(uplink) = &mut self.uplink {
                uplink.queue_change(&filter, is_added, version);
            }
        }
        let mut brokers: Vec<BrokerId> = self.announcements.senders.keys().copied().collect();
        // One step per broker and round, so that equal steps follow each other and share their parts.
        while !brokers.is_empty() {
            brokers.retain(|broker| self.announce_step(*broker, router, cx));
        }
        self.announce_up(cx);
    }

    /// Starts a full sync with a broker if it publishes. The sync waits while the step window is full.
    pub(crate) fn start_full_sync(&mut self, to: BrokerId, router: &mut Router, cx: &mut Context) {
        if matches!(router.topology().scope(to), ScopeView::Nobody) {
            return self.withdraw_announcement(to, router, cx);
        }
        let scope_version = router.topology().scope_version(to).sequence;
        let sender = self.announcements.senders.entry(to).or_default();
        sender.request_full_sync(scope_version);
        self.announce_next(to, router, cx);
    }

    /// Sends steps to a broker until none is left or the window is full.
    fn announce_next(&mut self, to: BrokerId, router: &mut Router, cx: &mut Context) {
        while self.announce_step(to, router, cx) {}
    }

    /// Sends the next step to a broker. Returns whether another step may follow immediately.
    fn announce_step(&mut self, to: BrokerId, router: &mut Router, cx: &mut Context) -> bool {
        let Interests { local, announcements, .. } = self;
        let Announcements { version, marked, senders, last, full_sync_version, snapshots, .. } = announcements;
        let Some(senders) = senders.get_mut(&to) else { return false };
        let scope = router.topology().scope(to);
        let wants_all = *scope == ScopeView::Anything;
        let mut whole = Vec::new();
        if senders.can_start_full_sync() {
            let known =
                if wants_all && *full_sync_version == Some(*version) { filters_of_full_sync(last) } else { None };
            match known.or_else(|| encode_if_small(overlapping(local, marked, scope))) {
                Some(all) => whole = all,
                None => {
                    let of = (*version, (!wants_all).then_some(to));
                    snapshots.begin(of, || overlapping(local, marked, scope).cloned().collect());
                    senders.begin_snapshot(of);
                }
            }
        }
        if senders.snapshot_in_progress().is_some() {
            self.send_snapshot_parts(to, router, cx);
            return false;
        }
        let Some(step) = senders.next_step(*version, false, || whole) else { return false };
        let scope_version = senders.scope_version;
        *full_sync_version = (wants_all && step.parts[0].whole).then_some(*version);
        let mut last_sequence = 0;
        for part in self.announcements.share(step.parts) {
            last_sequence = router.send_reliably(to, Payload::Interest(Interest { scope_version, part }), cx);
        }
        if let Some(senders) = self.announcements.senders.get_mut(&to) {
            senders.sent(last_sequence, step.since);
        }
        true
    }

    /// Sends the next parts of a chunked full sync, as far as the channel's window allows.
    fn send_snapshot_parts(&mut self, to: BrokerId, router: &mut Router, cx: &mut Context) {
        while router.unacknowledged(to) < CHANNEL_WINDOW
            && let Announcements { senders, snapshots, .. } = &mut self.announcements
            && let Some(senders) = senders.get_mut(&to)
            && let Some((of, number)) = senders.snapshot_in_progress()
            && let Some(part) = snapshots.part(of, number)
        {
            senders.sent_part(&part);
            let scope_version = senders.scope_version;
            let last = part.last;
            let sequence = router.send_reliably(to, Payload::Interest(Interest { scope_version, part }), cx);
            if last && let Some(senders) = self.announcements.senders.get_mut(&to) {
                senders.sent(sequence, 0);
                self.announcements.drop_unused_snapshots();
            }
        }
    }

    /// Stops announcing to a broker that no longer publishes, and drops the steps in flight.
    fn withdraw_announcement(&mut self, to: BrokerId, router: &mut Router, cx: &mut Context) {
        if self.announcements.senders.remove(&to).is_some_and(|senders| senders.in_flight() > 0) {
            self.announcements.drop_unused_snapshots();
            router.restart_channel(to, cx);
            // The dropped messages may include a request for a full sync.
            self.schedule_resync(to, cx);
        }
    }

    /// Handles a broker's acknowledgement, which can open the step window and complete confirmations. Returns false if
    /// nothing was announced to that broker.
    pub(crate) fn on_acknowledged(&mut self, by: BrokerId, router: &mut Router, cx: &mut Context) -> bool {
        let Some(acknowledged) = router.acknowledged(by) else { return false };
        let Some(senders) = self.announcements.senders.get_mut(&by) else { return false };
        senders.acknowledge(acknowledged);
        self.announce_next(by, router, cx);
        self.on_interest_acked(by, router, cx);
        true
    }

    /// Whether a broker has acknowledged the current interest, or has announced that it publishes nothing.
    pub(crate) fn has_current_interest(&self, broker: BrokerId, router: &Router) -> bool {
        let Announcements { version, .. } = self.announcements;
        let topology = router.topology();
        let scope_version = topology.scope_version(broker);
        let publishes_nothing = scope_version != Version::default() && *topology.scope(broker) == ScopeView::Nobody;
        publishes_nothing || self.announcements.has_acked(broker, version, scope_version.sequence)
    }

    /// Answers a broker's new scope, which replaces the `earlier` one.
    pub(crate) fn answer_scope(
        &mut self,
        of: BrokerId,
        earlier: Option<&ScopeRecord>,
        router: &mut Router,
        cx: &mut Context,
    ) {
        let topology = router.topology();
        let Announcements { version, marked, senders, .. } = &mut self.announcements;
        let scope = topology.scope(of);
        let current = topology.scope_version(of);
        let earlier = earlier.filter(|it| it.version.incarnation == current.incarnation && *scope != ScopeView::Nobody);
        let sender = senders.get_mut(&of).filter(|_| topology.incarnation(of) == Some(current.incarnation));
        let Some((sender, earlier)) = sender.zip(earlier).filter(|(it, earlier)| it.follows(earlier.version.sequence))
        else {
            return self.sync_if_scope_changed(of, router, cx);
        };
        let all = overlapping(&self.local, marked, &ScopeView::Anything);
        let difference = Difference::between(&ScopeView::read(&earlier.scope), scope, all);
        if earlier.version != current {
            difference.queue(sender, current.sequence, *version);
            self.announce_next(of, router, cx);
        } else if !difference.is_empty() {
            // A signed copy of a record can replace one that another broker has widened, under the same version.
            self.start_full_sync(of, router, cx);
        }
    }

    /// Hastens the withdrawals of a leaving broker. Returns whether all reachable publishers have acknowledged them.
    pub(crate) fn finish_withdrawal(&mut self, router: &mut Router, cx: &mut Context) -> bool {
        let remaining = self.announced_count();
        let senders = &self.announcements.senders;
        let behind = senders.iter().filter(|(_, sender)| sender.queued_removals() > remaining);
        for broker in Vec::from_iter(behind.map(|(broker, _)| *broker)) {
            self.start_full_sync(broker, router, cx);
        }
        let Announcements { senders, version, .. } = &self.announcements;
        senders.iter().all(|(broker, sender)| sender.has_acked(*version) || router.topology().route(*broker).is_none())
    }

    /// Starts a full sync with a broker unless its current scope has been answered, or is about to be.
    pub(crate) fn sync_if_scope_changed(&mut self, of: BrokerId, router: &mut Router, cx: &mut Context) {
        let version = router.topology().scope_version(of).sequence;
        let answered = self.announcements.senders.get(&of).is_some_and(|sender| sender.answers(version));
        let known = router.topology().incarnation(of) == Some(router.topology().scope_version(of).incarnation);
        if !answered && known && of != cx.identity.id {
            self.start_full_sync(of, router, cx);
        }
    }

    /// Whether a broker can serve a fetch, which requires that it knows the current interest. This broker always can,
    /// as the proxy of its leaves.
    pub(crate) fn can_fetch_from(&self, speaker: BrokerId, router: &Router, cx: &Context) -> bool {
        speaker == cx.identity.id
            || router.topology().route(speaker).is_some() && self.has_current_interest(speaker, router)
    }

    /// Whether a reachable broker may have durable events that this core broker has not heard of. A source prompts a
    /// reader as soon as it has that reader's subscriptions.
    pub(crate) fn may_discover_sources(&self, router: &Router, cx: &Context) -> bool {
        let topology = router.topology();
        let is_pending = |broker| {
            broker != cx.identity.id && topology.route(broker).is_some() && !self.has_current_interest(broker, router)
        };
        self.uplink.is_none() && (router.is_starting() || topology.publishers().any(|(broker, _)| is_pending(broker)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overlay::interest::Network;
    use crate::overlay::interest::sync::sender::STEP_WINDOW;
    use crate::{BrokerIncarnation, Config, LinkId, Routed, RoutedBody, Scope, ScopeRecord};
    use enroute_matcher::SubscriptionId;

    const PUBLISHER: BrokerId = BrokerId(2);

    /// A broker that knows the first incarnation of [`PUBLISHER`], but has no route to it.
    fn network() -> Network {
        let mut net = Network::for_test("a", Config::default());
        net.router.add_known_broker(PUBLISHER);
        net
    }

    fn receive_scope(Network { cx, interest, router }: &mut Network, incarnation: u64, sequence: u64, scope: Scope) {
        let record = ScopeRecord { origin: PUBLISHER, version: Version { incarnation, sequence }, scope, seal: None };
        router.accept_scope(LinkId(1), Arc::new(record), cx);
        interest.sync_if_scope_changed(PUBLISHER, router, cx);
    }

    #[test]
    fn the_scope_of_a_new_incarnation_may_precede_its_link_state() {
        let mut net = network();
        let filter = |text: &str| Filter::parse(text).expect("a filter");
        let subscription = [(SubscriptionId(1), Arc::new(filter("x = 2")))];
        receive_scope(&mut net, 1, 1, Scope::Filters(vec![AnnouncedFilter::of(&filter("x = 1").conjunctions()[0])]));
        net.interest.replace_subscriptions(&subscription, &[], &mut net.router, &mut net.cx);
        receive_scope(&mut net, 2, 1, Scope::Anything);
        net.interest.replace_subscriptions(&[], &subscription, &mut net.router, &mut net.cx);
        assert_eq!(net.interest.announcements.announced_to(PUBLISHER), 0);
    }

    #[test]
    fn repeated_full_syncs_wait_for_acknowledgements() {
        let mut net = network();
        receive_scope(&mut net, 1, 1, Scope::Anything);
        let Network { cx, interest, router } = &mut net;
        for _ in 0..100 {
            interest.start_full_sync(PUBLISHER, router, cx);
        }
        let sender = &interest.announcements.senders[&PUBLISHER];
        assert_eq!((sender.in_flight(), sender.all_sent()), (STEP_WINDOW, false));

        let [source, destination] =
            [PUBLISHER, cx.identity.id].map(|broker| BrokerIncarnation { broker, incarnation: 1 });
        let body = RoutedBody::Ack { epoch: 1, received: STEP_WINDOW as u64 };
        router.on_routed(Routed { source, destination, passed: 0, body, mac: None }, cx);
        interest.on_acknowledged(PUBLISHER, router, cx);
        let sender = &interest.announcements.senders[&PUBLISHER];
        assert_eq!((sender.in_flight(), sender.all_sent()), (1, true));

        // A scope that keeps appearing and disappearing does not fill the channel either.
        for sequence in 2..100 {
            receive_scope(&mut net, 1, sequence, if sequence % 2 == 0 { Scope::Nobody } else { Scope::Anything });
            assert!(net.router.unacknowledged(PUBLISHER) <= STEP_WINDOW);
        }
    }
}
