//! The own interest: what the clients and the leaves below want of the rest of the network, and who is told of a
//! change.

use super::Interests;
use super::{Subscribed, announced};
use crate::context::Context;
use crate::envelope::without_marker;
use crate::routing::Router;
use crate::{AnnouncedFilter, Changes, LinkId};
use enroute_covering::{Forest, Joined, Merging, MergingConfig, Part, PredicateSummary, RootChange};
use enroute_filter::{Conjunction, Event};
use enroute_matcher::SubscriptionId;
use std::borrow::Cow;
use std::sync::Arc;

/// Where interest comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// The own clients.
    Clients,
    /// The leaf broker at the other end of this link, and all below it.
    Leaf(LinkId),
    /// The rest of the network.
    Remote,
}

/// Covering, hop by hop: a forest over what the clients want, and one over what the leaves below want. The roots of both
/// together are announced, merged or as they are.
#[derive(Debug)]
pub(crate) struct LocalInterest {
    forests: Joined,
    merging: Option<Merging>,
}

/// Where the clients' forest is, which may be much the larger one.
const CLIENTS: Part = Part::First;
const LEAVES: Part = Part::Second;

impl LocalInterest {
    pub(super) fn new(config: MergingConfig) -> LocalInterest {
        let merging = (config != MergingConfig::default()).then(|| Merging::new(config));
        LocalInterest { forests: Joined::default(), merging }
    }

    /// The forest over the clients' subscriptions.
    pub(crate) fn clients(&self) -> &Forest {
        self.forests.forest(CLIENTS)
    }

    /// How many roots there are over all.
    pub(crate) fn root_count(&self) -> usize {
        self.forests.root_count()
    }

    /// What is announced, but for what groups want.
    pub(super) fn announced(&self) -> Box<dyn Iterator<Item = &Conjunction> + '_> {
        match &self.merging {
            Some(merging) => Box::new(merging.announced()),
            None => Box::new(self.forests.roots()),
        }
    }

    /// How many filters that are.
    pub(super) fn announced_count(&self) -> usize {
        self.merging.as_ref().map_or_else(|| self.forests.root_count(), |merging| merging.announced().len())
    }

    /// What the roots over all say of their attributes.
    pub(crate) fn predicates(&self) -> Vec<PredicateSummary> {
        self.forests.predicates()
    }

    /// The share of the seen events that match what is announced though nobody wants them, as merging estimates it.
    pub(crate) fn false_interest(&self) -> Option<f64> {
        self.merging.as_ref()?.false_interest()
    }

    /// An event has been matched here. Says whether something else is to be announced for what it teaches.
    pub(super) fn observe(&mut self, event: &Event) -> bool {
        self.merging.as_mut().is_some_and(|merging| merging.observe(event))
    }

    /// What a change of the roots over all changes for others.
    fn merge<'a>(&mut self, roots: &'a RootChange) -> Cow<'a, RootChange> {
        match &mut self.merging {
            Some(merging) if !roots.is_empty() => Cow::Owned(merging.apply(roots)),
            Some(_) | None => Cow::Borrowed(roots),
        }
    }

    /// Clients want some of this, each by the subscription with that id, and do not want the rest any more.
    pub(super) fn change(&mut self, added: &[Subscribed], removed: &[Subscribed]) -> RootChange {
        let [added, removed] = [added, removed].map(|subscriptions| {
            subscriptions.iter().map(|(id, filter)| (id.0, announced(filter))).collect::<Vec<_>>()
        });
        let [added, removed] = [&added, &removed]
            .map(|filters| filters.iter().flat_map(|(id, filter)| filter.iter().map(|conjunction| (*id, conjunction))));
        self.forests.forest_mut(CLIENTS).change(added, removed)
    }

    pub(super) fn prefetch(&mut self, conjunctions: &[&Conjunction]) {
        self.forests.forest_mut(CLIENTS).expect(conjunctions);
    }

    /// Whether all changes are complete.
    pub(crate) fn is_settled(&self) -> bool {
        self.forests.is_settled()
    }

    /// A leaf wants some of this, and does not want the rest any more.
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
    /// Goes on with changes of what is wanted here and below that took too long.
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
    }

    /// The roots of the clients' forest have changed.
    pub(crate) fn clients_interest_changed(&mut self, change: &RootChange, router: &mut Router, cx: &mut Context) {
        if !change.is_empty() {
            let roots = self.local.forests.apply(CLIENTS, change);
            self.propagate_change(Source::Clients, change, &roots, router, cx);
        }
        self.schedule_settling(cx);
    }

    /// Sees to it that what a change leaves to be done is done.
    pub(crate) fn schedule_settling(&self, cx: &mut Context) {
        if !self.local.is_settled() {
            cx.schedule_cleanup();
        }
    }

    /// What one source wants has changed, and with it the roots over all: who is concerned is told.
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

    /// Members of groups here want something else. Others are told by marked filters, and the leaves below what those let through: what
    /// they publish goes up, also for their own members, since the core shares it out.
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

    /// What the rest of the network wants has changed.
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

    /// Events have shown that the same roots should be announced otherwise.
    pub(super) fn announce_remerged(&mut self, router: &mut Router, cx: &mut Context) {
        let Some(merging) = &mut self.local.merging else { return };
        let change = merging.apply(&RootChange::default());
        if !change.is_empty() {
            self.announcements.version += 1;
            self.announce_change(&change, router, cx);
        }
    }
}
