//! The local interest, which consists of the filters of clients and leaves, and the propagation of its changes.

use super::marking::MarkedSubscriptions;
use super::{Interests, Subscribed};
use crate::context::{Context, Timer};
use crate::envelope::{is_mark, without_marker};
use crate::overlay::routing::Router;
use crate::{AnnouncedFilter, Changes, LinkId};
use enroute_covering::{Forest, Joined, Merging, MergingConfig, Part, PredicateSummary, RootChange};
use enroute_filter::keys::is_scanned;
use enroute_filter::{Conjunction, Event};
use enroute_matcher::SubscriptionId;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

/// A filter that covers very many others replaces them at its fourth tick, when it has lasted for 45 to 60 s.
const WITHDRAWAL_TICK: Duration = Duration::from_secs(15);

/// The origin of a filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// This broker's clients.
    Clients,
    /// The leaf on this link, and all leaves below it.
    Leaf(LinkId),
    /// The rest of the network.
    Remote,
}

/// One covering forest for the filters of clients, and one for those of leaves. Their joint roots are announced, after
/// optional merging.
#[derive(Debug)]
pub(crate) struct LocalInterest {
    forests: Joined,
    merging: Option<Merging>,
    pub(super) marked: MarkedSubscriptions,
    /// The number of the clients' conjunctions that no index can find by a key.
    pub(crate) scanned: usize,
}

/// The clients' forest comes first, because it can be much larger.
const CLIENTS: Part = Part::First;
const LEAVES: Part = Part::Second;

impl LocalInterest {
    pub(super) fn new(config: MergingConfig) -> LocalInterest {
        let mut merging = (config != MergingConfig::default()).then(|| Merging::new(config));
        merging.iter_mut().for_each(Merging::postpone_withdrawals);
        let mut forests = Joined::default();
        forests.postpone_withdrawals();
        LocalInterest { forests, merging, marked: MarkedSubscriptions::default(), scanned: 0 }
    }

    /// The forest over the clients' subscriptions.
    pub(crate) fn clients(&self) -> &Forest {
        self.forests.forest(CLIENTS)
    }

    /// The number of joint roots.
    pub(crate) fn root_count(&self) -> usize {
        self.forests.root_count()
    }

    /// The announced conjunctions, without those of groups.
    pub(super) fn announced(&self) -> Box<dyn Iterator<Item = &Conjunction> + '_> {
        match &self.merging {
            Some(merging) => Box::new(merging.announced()),
            None => Box::new(self.forests.roots()),
        }
    }

    /// The length of [`LocalInterest::announced`].
    pub(super) fn announced_count(&self) -> usize {
        self.merging.as_ref().map_or_else(|| self.forests.root_count(), |merging| merging.announced().len())
    }

    /// The number of announced conjunctions beyond the budget of inexact merging.
    pub(crate) fn unmerged(&self, cx: &Context) -> usize {
        cx.config.merging.imperfect.map_or(0, |budget| self.announced_count().saturating_sub(budget.filters))
    }

    /// A summary of the predicates of the joint roots or of the clients' roots, per attribute.
    pub(crate) fn predicates(&self, includes_leaves: bool) -> Vec<PredicateSummary> {
        let all = if includes_leaves { self.forests.predicates() } else { self.clients().predicates() };
        all.into_iter().filter(|summary| !is_mark(&summary.attribute)).collect()
    }

    /// The estimated share of sampled events that match an announced filter but no subscription.
    pub(crate) fn false_interest(&self) -> Option<f64> {
        self.merging.as_ref()?.false_interest()
    }

    /// Samples a matched event for merging. Returns whether the merged filters should change.
    pub(super) fn observe(&mut self, event: &Event) -> bool {
        self.merging.as_mut().is_some_and(|merging| merging.observe(event))
    }

    /// Converts a change of the joint roots to a change of the announced filters.
    fn merge<'a>(&mut self, roots: &'a RootChange) -> Cow<'a, RootChange> {
        match &mut self.merging {
            Some(merging) if !roots.is_empty() => Cow::Owned(merging.apply(roots)),
            Some(_) | None => Cow::Borrowed(roots),
        }
    }

    /// Adds and removes client subscriptions. Returns the change of the roots of the clients' forest.
    pub(super) fn change(&mut self, added: &[Subscribed], removed: &[Subscribed]) -> RootChange {
        let scanned =
            |all: &[Subscribed]| all.iter().flat_map(|it| it.1.conjunctions()).filter(|it| is_scanned(it)).count();
        self.scanned = (self.scanned + scanned(added)).saturating_sub(scanned(removed));
        let removed: Vec<_> = removed.iter().map(|(id, filter)| (id.0, self.marked.remove(*id, filter))).collect();
        let added: Vec<_> = added.iter().map(|(id, filter)| (id.0, self.marked.add(*id, filter))).collect();
        let [added, removed] = [&added, &removed]
            .map(|filters| filters.iter().flat_map(|(id, filter)| filter.iter().map(|conjunction| (*id, conjunction))));
        self.forests.forest_mut(CLIENTS).change(added, removed)
    }

    pub(super) fn prefetch(&mut self, conjunctions: &[&Conjunction]) {
        self.forests.forest_mut(CLIENTS).prefetch(conjunctions);
    }

    /// Whether the forests have finished all incremental changes.
    pub(crate) fn is_settled(&self) -> bool {
        self.forests.is_settled()
    }

    /// Whether a wide filter waits before it replaces those that it covers.
    pub(crate) fn postpones_withdrawals(&self) -> bool {
        self.forests.needs_ticks() || self.merging.as_ref().is_some_and(Merging::needs_ticks)
    }

    /// Adds and removes filters of a leaf. Returns the change of the joint roots.
    pub(super) fn change_leaf_filters(
        &mut self,
        added: &[(Arc<Conjunction>, SubscriptionId)],
        removed: &[(Arc<Conjunction>, SubscriptionId)],
    ) -> RootChange {
        let [added, removed] =
            [added, removed].map(|filters| filters.iter().map(|(conjunction, id)| (id.0, &**conjunction)));
        let roots = self.forests.forest_mut(LEAVES).change(added, removed);
        self.forests.apply(LEAVES, &roots)
    }
}

impl Interests {
    /// Continues the incremental changes of the forests.
    pub(crate) fn settle_forests(&mut self, router: &mut Router, cx: &mut Context) {
        let change = self.local.forests.forest_mut(CLIENTS).settle();
        self.clients_interest_changed(&change, router, cx);
        let change = self.local.forests.forest_mut(LEAVES).settle();
        let roots = self.local.forests.apply(LEAVES, &change);
        for roots in [roots, self.local.forests.settle()] {
            if !roots.is_empty() {
                self.propagate_change(Source::Clients, &RootChange::default(), &roots, router, cx);
            }
        }
        self.schedule_settling(cx);
    }

    /// Starts to withdraw the filters that a wide one has covered for long enough.
    pub(crate) fn tick_withdrawals(&mut self, router: &mut Router, cx: &mut Context) {
        self.local.forests.tick();
        self.local.merging.iter_mut().for_each(Merging::tick);
        self.announce_remerged(router, cx);
        self.schedule_settling(cx);
    }

    /// Propagates a change of the roots of the clients' forest.
    pub(crate) fn clients_interest_changed(&mut self, change: &RootChange, router: &mut Router, cx: &mut Context) {
        if !change.is_empty() {
            let roots = self.local.forests.apply(CLIENTS, change);
            self.propagate_change(Source::Clients, change, &roots, router, cx);
        }
        self.schedule_settling(cx);
    }

    /// Schedules a cleanup step if the forests have unfinished changes, and a tick if they have postponed some.
    pub(crate) fn schedule_settling(&self, cx: &mut Context) {
        if !self.local.is_settled() {
            cx.schedule_cleanup();
        }
        if self.local.postpones_withdrawals() {
            cx.timers.start(Timer::WithdrawCovered, cx.now + WITHDRAWAL_TICK);
        }
    }

    /// Propagates a `change` of one source's filters to watches and leaves, and the resulting change of the joint
    /// `roots` to other brokers.
    pub(crate) fn propagate_change(
        &mut self,
        source: Source,
        change: &RootChange,
        roots: &RootChange,
        router: &mut Router,
        cx: &mut Context,
    ) {
        self.watches.note(source, change.added.iter().map(|it| &**it), change.removed.iter().map(|it| &**it));
        let announced = self.local.merge(roots);
        if !announced.is_empty() || self.leaves.are_quenched() {
            self.announcements.version += 1;
        }
        self.announce_change(&announced, router, cx);
        self.announce_to_leaves(source, change, cx);
    }

    /// Announces a change of the local group members. Other brokers get the marked filters. Leaves get the plain ones,
    /// so their events go up even for their own members, because the core assigns events to members.
    pub(crate) fn announce_group_change(
        &mut self,
        marked: &RootChange,
        plain: &RootChange,
        router: &mut Router,
        cx: &mut Context,
    ) {
        self.propagate_change(Source::Clients, plain, &RootChange::default(), router, cx);
        if !marked.is_empty() {
            self.announcements.version += 1;
            self.announcements.update_group_filters(marked);
            self.announce_change(marked, router, cx);
        }
    }

    /// Propagates a change of the remote interest to watches, leaves and higher layers.
    pub(crate) fn remote_interest_changed(&mut self, changes: Changes, router: &mut Router, cx: &mut Context) {
        if self.leaves.are_quenched() || !self.watches.is_empty() {
            let all = |list: &[(AnnouncedFilter, _)]| {
                list.iter().map(|(filter, _)| Arc::new(without_marker(filter))).collect()
            };
            let change = RootChange { added: all(&changes.added), removed: all(&changes.removed) };
            self.propagate_change(Source::Remote, &change, &RootChange::default(), router, cx);
        }
        self.changes.remote.push(changes);
    }

    /// Announces the changes that merging has derived from sampled events, or had postponed.
    pub(super) fn announce_remerged(&mut self, router: &mut Router, cx: &mut Context) {
        let Some(merging) = &mut self.local.merging else { return };
        let change = merging.apply(&RootChange::default());
        if !change.is_empty() {
            self.announcements.version += 1;
            self.announce_change(&change, router, cx);
        }
    }
}
