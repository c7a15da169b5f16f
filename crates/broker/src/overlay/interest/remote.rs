//! Receives the interest of other brokers in the events that are published here.

use super::Interests;
use super::bounds::Bounds;
use super::filters::RemoteFilters;
use super::summary::{Summary, memory_of};
use super::sync::receiver::{Changes, InterestReceiver, Progress, Step};
use crate::common::CleanupBudget;
use crate::context::{Context, Timer, stretch};
use crate::envelope::is_core_owner;
use crate::envelope::may_be_widened;
use crate::envelope::reserved::PARENT;
use crate::output::Output;
use crate::overlay::routing::Router;
use crate::{AnnouncedFilter, BrokerId, Interest, Notice, Payload};
use enroute_filter::{Conjunction, Event};
use enroute_matcher::Owner;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The number of consecutive full syncs that may fail their digest before the next one is delayed.
const MAX_FAILED_SYNCS: u32 = 2;

/// The length of that delay.
const RESYNC_DELAY: Duration = Duration::from_secs(60);

/// The state of the sync with one remote broker.
#[derive(Debug, Default)]
pub(super) struct PeerSync {
    pub(super) interest: InterestReceiver,
    /// The estimated memory of its stored filters.
    pub(super) bytes: usize,
    pub(super) summary: Option<Box<Summary>>,
    /// Whether a requested full sync is outstanding.
    is_resync_requested: bool,
    /// The number of consecutive full syncs that failed their digest.
    failures: u32,
    /// Whether it has sent a widened filter in or since its last full sync.
    has_widened: bool,
}

/// The filters of all other brokers.
pub(crate) struct RemoteInterest {
    pub(super) peers: BTreeMap<BrokerId, PeerSync>,
    pub(crate) filters: Box<dyn RemoteFilters>,
    /// The estimated memory of the filters, and of their [copies](super::absent).
    pub(crate) bytes: usize,
    /// The origins that have a [summary](super::summary).
    pub(crate) summarised: BTreeSet<BrokerId>,
    /// The core brokers whose answer to a new scope has arrived only in part. A large answer can take longer than
    /// publications wait, so these brokers get every event meanwhile.
    pub(super) answering: BTreeSet<BrokerId>,
    /// A reusable buffer for the result of [`RemoteInterest::interested`].
    interested: Vec<Owner>,
}

impl RemoteInterest {
    pub(super) fn new(filters: Box<dyn RemoteFilters>) -> RemoteInterest {
        RemoteInterest {
            peers: BTreeMap::new(),
            filters,
            bytes: 0,
            summarised: BTreeSet::new(),
            answering: BTreeSet::new(),
            interested: Vec::new(),
        }
    }

    pub(super) fn count_memory(&mut self, of: BrokerId, changes: &Changes) {
        let [added, removed] = [&changes.added, &changes.removed].map(|it| memory_of(it.iter().map(|it| &it.0)));
        if let Some(peer) = self.peers.get_mut(&of) {
            peer.bytes = peer.bytes + added - removed;
            self.bytes = self.bytes + added - removed;
        }
    }

    /// Discards a broker's filters. A later cleanup frees them.
    pub(super) fn forget_filters_of(&mut self, broker: BrokerId) {
        self.bytes -= self.peers.get_mut(&broker).map_or(0, |peer| std::mem::take(&mut peer.bytes));
        self.filters.forget(broker);
    }

    /// The number of filters that a broker has announced.
    pub(crate) fn count(&self, of: BrokerId) -> u64 {
        self.filters.count(of) as u64
    }

    pub(crate) fn filters_of(&self, broker: BrokerId) -> impl Iterator<Item = AnnouncedFilter> {
        self.filters.of(broker)
    }

    /// The number of filters that all core brokers have announced, or the parent.
    pub(super) fn filter_count(&self) -> usize {
        self.peers.keys().map(|&broker| self.filters.count(broker)).sum()
    }

    /// The number of filters that all core brokers have announced.
    pub(crate) fn total(&self) -> u64 {
        self.peers.keys().filter(|broker| is_core_owner(**broker)).map(|&broker| self.count(broker)).sum()
    }

    /// Whether a broker has announced its interest for this version of the scope, with a correct digest.
    pub(crate) fn answered(&self, by: BrokerId, scope_version: u64) -> bool {
        let answers = |interest: &InterestReceiver| interest.is_verified && interest.scope_version == scope_version;
        self.peers.get(&by).is_some_and(|peer| answers(&peer.interest))
    }

    /// Whether it has done so for this version or a later one.
    pub(super) fn has_answered_since(&self, by: BrokerId, scope_version: u64) -> bool {
        self.peers
            .get(&by)
            .is_some_and(|peer| peer.interest.is_verified && peer.interest.scope_version >= scope_version)
    }

    /// Whether a broker widens its filters, as release 0.1.7 does until it has this broker's statement.
    pub(crate) fn is_widened_by(&self, broker: BrokerId) -> bool {
        self.peers.get(&broker).is_some_and(|peer| peer.has_widened)
    }

    /// The filters of all brokers, with repetitions.
    pub(crate) fn filters(&self) -> impl Iterator<Item = AnnouncedFilter> {
        self.filters.filters()
    }

    /// The sorted brokers that may match an event and may receive it.
    pub(super) fn interested(&mut self, event: &Event, bounds: &Bounds) -> &[Owner] {
        self.interested.clear();
        self.filters.interested(event, &mut self.interested);
        for owner in self.answering.iter().map(|broker| Owner(broker.0)) {
            if let Err(place) = self.interested.binary_search(&owner) {
                self.interested.insert(place, owner);
            }
        }
        bounds.narrow(&mut self.interested, event);
        &self.interested
    }

    /// Discards a broker's incomplete step, because its channel has restarted.
    pub(crate) fn discard_partial_step(&mut self, broker: BrokerId) {
        if let Some(peer) = self.peers.get_mut(&broker) {
            peer.interest.discard_partial_step();
            peer.summary.iter_mut().for_each(|summary| summary.discard_partial_step());
        }
    }

    /// Marks the parent's interest as outdated. Its filters stay until the next parent replaces them.
    pub(crate) fn lose_parent(&mut self) {
        self.discard_partial_step(PARENT);
        if let Some(peer) = self.peers.get_mut(&PARENT) {
            peer.interest.scope_version = 0;
        }
    }
}

impl Interests {
    /// Applies a part of the interest of a core broker or of [`PARENT`], which may have at most `limit` filters.
    /// Returns `None` if the part refers to an obsolete scope, because it may build on filters that were dropped.
    pub(crate) fn apply_interest(
        &mut self,
        from: BrokerId,
        interest: Interest,
        limit: usize,
        router: &mut Router,
        cx: &mut Context,
    ) -> Option<Progress> {
        if self.scope.is_obsolete(interest.scope_version) {
            return None;
        }
        let Interest { scope_version, part } = interest;
        let summary = self.remote.peers.get(&from).and_then(|peer| peer.summary.as_ref());
        let (progress, changes) = if summary.is_some_and(|summary| summary.continues_with(&part)) {
            self.apply_summarised(from, scope_version, &part, limit)
        } else {
            self.end_summary(from);
            let RemoteInterest { peers, filters, .. } = &mut self.remote;
            let PeerSync { interest: received, has_widened, .. } = peers.entry(from).or_default();
            received.apply(scope_version, part, limit, |Step { whole, added, removed }| {
                *has_widened = (*has_widened && !whole) || added.iter().any(may_be_widened);
                (filters.change(from, whole, added, removed), filters.count(from))
            })
        };
        self.remote.count_memory(from, &changes);
        self.remote_interest_changed(changes, router, cx);
        if progress != Progress::TooMany {
            self.review_filter_memory(router, cx);
        }
        Some(progress)
    }

    /// Handles a part of another core broker's interest. Returns whether it has completed a step.
    pub(crate) fn on_interest(
        &mut self,
        from: BrokerId,
        interest: Interest,
        router: &mut Router,
        cx: &mut Context,
    ) -> bool {
        // Without publishers here, the sender would never withdraw this interest.
        if self.scope.is_nobody() {
            return false;
        }
        let version = interest.part.version;
        let whole = interest.part.whole;
        let scope_version = interest.scope_version;
        let limit = cx.config.filters_per_broker;
        let before = self.remote.peers.get(&from).map_or(0, |peer| peer.interest.scope_version);
        if scope_version != before {
            self.absent.invalidate(from);
        }
        match self.apply_interest(from, interest, limit, router, cx) {
            Some(Progress::Incomplete) if scope_version > before => {
                self.remote.answering.insert(from);
                return false;
            }
            None | Some(Progress::Incomplete) => return false,
            Some(Progress::Complete) => self.check_digest(from, version, scope_version, whole, router, cx),
            Some(Progress::TooMany) => {
                let what = format!("the announced subscriptions exceed the limit of {limit} filters");
                cx.out.push(Output::Notice(Notice::Unreadable { broker: from, what }));
                self.assume_match_all(from, scope_version, router, cx);
            }
        }
        self.remote.answering.remove(&from);
        if scope_version > before {
            // A response to any newer scope counts, because the sender is not to blame if the scope keeps changing.
            self.view.response_deadlines.answered(from);
        }
        true
    }

    /// Discards a broker's interest.
    pub(crate) fn drop_remote_interest(&mut self, broker: BrokerId) {
        self.absent.invalidate(broker);
        self.remote.forget_filters_of(broker);
        self.remote.peers.remove(&broker);
        self.remote.summarised.remove(&broker);
        self.remote.answering.remove(&broker);
    }

    /// Frees discarded remote filters until the budget is spent.
    pub(crate) fn collect_remote_filters(&mut self, budget: &mut CleanupBudget, router: &mut Router, cx: &mut Context) {
        let changes = self.remote.filters.forget_some(budget);
        if !changes.removed.is_empty() {
            self.remote_interest_changed(changes, router, cx);
            self.review_filter_memory(router, cx);
        }
    }

    /// Drops the interest of all other brokers, including their group members. They announce it again if this broker
    /// has a scope.
    pub(crate) fn clear_remote_interest(&mut self, router: &Router, cx: &mut Context) {
        for broker in Vec::from_iter(self.remembered_absent()) {
            self.copy_absent_filters(broker, cx);
        }
        self.remote.peers.clear();
        self.remote.bytes = self.absent.bytes;
        self.remote.summarised.clear();
        self.remote.answering.clear();
        self.remote.filters.clear();
        self.changes.remote.clear();
        self.changes.is_remote_cleared = true;
        self.reset_view(router, cx);
        self.watches.recheck_remote();
        self.resync_leaves(cx);
    }

    /// Checks the digest after a step. On a mismatch the origin is right, so a full sync is requested. After two failed
    /// full syncs, the next one is delayed.
    fn check_digest(
        &mut self,
        from: BrokerId,
        version: u64,
        scope_version: u64,
        whole: bool,
        router: &mut Router,
        cx: &mut Context,
    ) {
        let Some(peer) = self.remote.peers.get_mut(&from) else { return };
        if peer.interest.is_verified {
            peer.is_resync_requested = false;
            peer.failures = 0;
            if !self.has_room_for(from, cx) {
                cx.timers.set(Timer::Resync(from), None);
            }
            return;
        }
        // Steps that were sent before the requested full sync cannot match their digest.
        if peer.is_resync_requested && !whole {
            return;
        }
        peer.failures += u32::from(whole);
        if peer.failures < MAX_FAILED_SYNCS {
            peer.is_resync_requested = true;
            router.send_reliably(from, Payload::Resync { version }, cx);
        } else {
            cx.out.push(Output::Notice(Notice::DigestMismatch { broker: from }));
            self.assume_match_all(from, scope_version, router, cx);
        }
    }

    /// Temporarily replaces an unusable interest with a match-all filter. This costs traffic but loses no event.
    fn assume_match_all(&mut self, from: BrokerId, scope_version: u64, router: &mut Router, cx: &mut Context) {
        self.drop_remote_interest(from);
        let mut budget = CleanupBudget::default();
        self.collect_remote_filters(&mut budget, router, cx);
        if budget.is_spent() {
            cx.schedule_cleanup();
        }
        let everything = vec![AnnouncedFilter::of(&Conjunction::always())];
        let changes = self.remote.filters.change(from, true, everything, Vec::new());
        let interest = InterestReceiver::trusted(scope_version, &changes);
        self.remote.peers.insert(from, PeerSync { interest, failures: MAX_FAILED_SYNCS, ..PeerSync::default() });
        self.remote.count_memory(from, &changes);
        self.remote_interest_changed(changes, router, cx);
        cx.timers.start(Timer::Resync(from), cx.now + RESYNC_DELAY);
    }

    /// Requests a full sync from a broker unless its interest arrives soon. This broker may have purged it without its
    /// knowledge.
    pub(crate) fn schedule_resync(&self, from: BrokerId, cx: &mut Context) {
        if !self.scope.is_nobody() && !self.remote.answered(from, self.scope.version()) {
            cx.timers.start(Timer::Resync(from), cx.now + stretch(2 * cx.config.resend, cx.round_trips.across_core()));
        }
    }

    /// Requests a full sync after the delay for failed syncs, if a broker's interest is still missing, or if
    /// there is room for its exact filters again.
    pub(crate) fn on_resync_due(&mut self, from: BrokerId, router: &mut Router, cx: &mut Context) {
        if !is_core_owner(from) {
            // A parent answers a repeated scope with a full sync.
            if self.has_room_for(from, cx) {
                self.announce_new_scope_version(router, cx);
            }
            return;
        }
        let had_failed = self.remote.peers.get_mut(&from).is_some_and(|peer| std::mem::take(&mut peer.failures) > 0);
        let answered = self.scope.is_nobody() || self.remote.answered(from, self.scope.version());
        if had_failed || (!answered || self.has_room_for(from, cx)) && router.topology().route(from).is_some() {
            router.send_reliably(from, Payload::Resync { version: 0 }, cx);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overlay::interest::Network;
    use crate::{Config, Digest, InterestPart};
    use enroute_filter::Filter;

    const SENDER: BrokerId = BrokerId(2);
    const WRONG: Option<Digest> = Some(Digest(7));

    /// Adds or withdraws an advertisement of all events, after the pause between two scope announcements.
    fn advertise(Network { cx, interest, router }: &mut Network, is_added: bool) {
        cx.now = cx.now + cx.config.scope_pause;
        match is_added {
            true => interest.widen_scope(1, &[Conjunction::always()], router, cx),
            false => interest.drop_advertisement(1, &[Conjunction::always()], router, cx),
        }
    }

    /// Receives a step with one filter, and returns the number of full syncs that it makes the broker request.
    fn receive(net: &mut Network, scope_version: u64, whole: bool, filter: &str, digest: Option<Digest>) -> usize {
        let added = vec![AnnouncedFilter::of(&Filter::parse(filter).expect("a filter").conjunctions()[0])];
        let digest = digest.unwrap_or_else(|| Digest::default().with(&added[0]));
        let before = net.router.unacknowledged(SENDER);
        let part = InterestPart { version: 1, whole, added, removed: vec![], last: true, digest };
        net.interest.on_interest(SENDER, Interest::new(scope_version, part), &mut net.router, &mut net.cx);
        net.router.unacknowledged(SENDER) - before
    }

    fn has_reported_mismatch(net: &Network) -> bool {
        net.cx.out.iter().any(|output| matches!(output, Output::Notice(Notice::DigestMismatch { .. })))
    }

    #[test]
    fn an_interest_is_not_stored_without_a_scope() {
        let mut net = Network::for_test("a", Config::default());
        receive(&mut net, 1, true, "x = 1", None);
        assert_eq!(net.interest.remote.count(SENDER), 0);
    }

    #[test]
    fn a_broker_gets_every_event_until_its_answer_is_complete() {
        let mut net = Network::for_test("a", Config::default());
        advertise(&mut net, true);
        let event = Event::builder().attribute("x", 2).build().expect("an event");
        let begin_full_sync = |net: &mut Network| {
            let (added, removed, digest) = Default::default();
            let part = InterestPart { version: 1, whole: true, added, removed, last: false, digest };
            net.interest.on_interest(SENDER, Interest::new(1, part), &mut net.router, &mut net.cx);
        };
        begin_full_sync(&mut net);
        assert_eq!(net.interest.interested(&event), [Owner(SENDER.0)]);
        receive(&mut net, 1, true, "x = 1", None);
        assert_eq!(net.interest.interested(&event), []);
        begin_full_sync(&mut net);
        assert_eq!(net.interest.interested(&event), [], "the earlier answer to the same scope still holds");
    }

    #[test]
    fn steps_for_an_obsolete_scope_are_ignored() {
        let mut net = Network::for_test("a", Config::default());
        advertise(&mut net, true);
        assert_eq!((receive(&mut net, 1, true, "x = 1", None), net.interest.remote.count(SENDER)), (0, 1));
        advertise(&mut net, false);
        advertise(&mut net, true);
        assert_eq!((net.interest.scope.version(), net.interest.remote.count(SENDER)), (3, 0));
        for filter in ["x = 2", "x = 3", "x = 4", "x = 5"] {
            assert_eq!([receive(&mut net, 1, false, filter, WRONG), receive(&mut net, 1, true, filter, None)], [0, 0]);
        }
        assert_eq!(net.interest.remote.count(SENDER), 0);
        assert_eq!(receive(&mut net, 3, true, "x = 2", None), 0);
        assert!(net.interest.remote.answered(SENDER, 3) && !has_reported_mismatch(&net));
    }

    #[test]
    fn two_failed_full_syncs_delay_the_next_one() {
        let mut net = Network::for_test("a", Config::default());
        advertise(&mut net, true);
        assert_eq!(receive(&mut net, 1, true, "x = 1", None), 0);
        // Steps in flight do not repeat the request, and do not count as failures.
        assert_eq!(["x = 2", "x = 3", "x = 4"].map(|filter| receive(&mut net, 1, false, filter, WRONG)), [1, 0, 0]);
        assert_eq!([receive(&mut net, 1, true, "x = 1", WRONG), receive(&mut net, 1, false, "x = 2", WRONG)], [1, 0]);
        assert!(!has_reported_mismatch(&net));
        assert_eq!(receive(&mut net, 1, true, "x = 1", WRONG), 0);
        assert!(has_reported_mismatch(&net));
        assert!(net.interest.remote.answered(SENDER, 1), "the match-all filter counts as an answer");
    }
}
