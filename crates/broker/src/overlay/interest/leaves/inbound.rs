//! Handles the interest and the scope that a leaf announces.
//!
//! A parent treats a leaf much like a client. The leaf's filters join the parent's interest, and its scope widens the
//! parent's. The filters of a confined leaf are [narrowed](super::narrowing) first.

use super::narrowing::Narrowing;
use super::{Leaf, LeafFilters};
use crate::common::CleanupBudget;
use crate::context::Context;
use crate::envelope::has_group_marker;
use crate::overlay::interest::sync::receiver::Progress;
use crate::overlay::interest::sync::sender::MAX_STEPS_IN_FLIGHT;
use crate::overlay::interest::{Changes, Interests, Source};
use crate::overlay::routing::{Router, ScopeView};
use crate::{AnnouncedFilter, Bound, BrokerId, CloseReason, Interest, LinkId, Scope};
use enroute_covering::RootChange;
use enroute_filter::Conjunction;
use enroute_matcher::SubscriptionId;
use std::sync::Arc;

/// A change of a leaf's filters, which the groups have to apply too.
#[derive(Debug)]
pub(crate) struct LeafUpdate {
    pub(crate) link: LinkId,
    /// All changed filters, including those of group members.
    pub(crate) changes: Changes,
    /// The step that is complete and has to be acknowledged, if any, or the leaf's violation of the protocol.
    pub(crate) outcome: Result<Option<u64>, CloseReason>,
}

/// A leaf whose link is gone, and whose scope is still to be released.
#[derive(Debug)]
pub(crate) struct RemovedLeaf {
    pub(crate) id: BrokerId,
    scope_number: u64,
    scope: ScopeView,
}

impl Interests {
    /// Applies a part of a leaf's interest, and announces the result.
    pub(crate) fn on_leaf_interest(
        &mut self,
        link: LinkId,
        interest: Interest,
        router: &mut Router,
        cx: &mut Context,
    ) -> Option<LeafUpdate> {
        let Interest { scope_version, part } = interest;
        let step = part.version;
        let limit = cx.config.filters_per_broker;
        let Leaf { interest: received, filters, .. } = self.leaves.by_link.get_mut(&link)?;
        let LeafFilters { announced, narrowing } = filters;
        let last_id = &mut cx.ids.last_filter;
        let (progress, changes) =
            received.apply(scope_version, part, limit, |step| (announced.change(step, last_id), announced.len()));
        let narrowed = narrowing.as_mut().map(|it| it.apply(&changes, last_id));
        let has_valid_digest = progress == Progress::Incomplete || received.is_verified;
        let [added, removed] = [&changes.added, &changes.removed].map(|filters| decode_plain(filters));
        let readable = changes.added.iter().filter(|(filter, _)| !has_group_marker(filter)).count() == added.len();
        let good = readable && has_valid_digest && self.waits.pending_acks_of_leaf(link) < MAX_STEPS_IN_FLIGHT;
        self.change_leaf_interest(link, [added, removed], narrowed, router, cx);
        let outcome = match progress {
            Progress::TooMany => Err(format!("the announced subscriptions exceed the limit of {limit} filters")),
            _ if !good => Err(
                "the leaf's subscription update is malformed, fails its digest, or did not wait for an acknowledgement"
                    .into(),
            ),
            _ => Ok((progress == Progress::Complete).then_some(step)),
        };
        Some(LeafUpdate { link, changes, outcome: outcome.map_err(CloseReason::Violation) })
    }

    /// Matches events against the leaf's own filters from now on, and passes on those or their `narrowed` form.
    fn change_leaf_interest(
        &mut self,
        link: LinkId,
        [added, removed]: [Vec<DecodedFilter>; 2],
        narrowed: Option<Changes>,
        router: &mut Router,
        cx: &mut Context,
    ) {
        for (conjunction, id) in &added {
            self.leaves.matcher.insert(link, *id, conjunction);
        }
        for (_, id) in &removed {
            self.leaves.matcher.remove(*id);
        }
        let [added, removed] = match narrowed {
            Some(changes) => [decode_plain(&changes.added), decode_plain(&changes.removed)],
            None => [added, removed],
        };
        let roots = self.local.change_leaf_filters(&added, &removed);
        let [added, removed] = [added, removed].map(|known| known.iter().map(|(it, _)| it.clone()).collect());
        self.propagate_change(Source::Leaf(link), &RootChange { added, removed }, &roots, router, cx);
        self.schedule_settling(cx);
    }

    /// Applies the filters of a leaf's invitation.
    pub(crate) fn on_leaf_bound(&mut self, link: LinkId, bound: Arc<Bound>, cx: &mut Context) {
        let Some(leaf) = self.leaves.by_link.get_mut(&link) else { return };
        // A filter must be withdrawn in the form in which it was passed on.
        if leaf.filters.announced.len() == 0 {
            leaf.filters.narrowing = Narrowing::of(&bound).map(Box::new);
        }
        let has_changed = leaf.bound.as_ref().is_none_or(|before| before.publish != bound.publish);
        leaf.bound = Some(bound);
        if has_changed {
            self.resync_leaf(link, cx);
        }
    }

    pub(crate) fn on_leaf_scope(
        &mut self,
        link: LinkId,
        version: u64,
        scope: &Scope,
        router: &mut Router,
        cx: &mut Context,
    ) -> Result<(), CloseReason> {
        cx.ids.last_filter += 1;
        let number = cx.ids.last_filter;
        let Some(leaf) = self.leaves.by_link.get_mut(&link) else { return Ok(()) };
        if version <= leaf.scope_version {
            return Err(CloseReason::Violation("the leaf's advertised filters have an outdated version".into()));
        }
        let earlier = std::mem::replace(&mut leaf.scope_version, version);
        let scope = ScopeView::read(scope);
        let before = std::mem::replace(&mut leaf.scope, scope.clone());
        let number_before = std::mem::replace(&mut leaf.scope_number, number);
        self.leaves.has_had_advertisements |= matches!(scope, ScopeView::Filters(_));
        self.scope.replace_leaf_scope(number_before, &before, number, &scope);
        self.announce_scope(router, cx);
        self.quench(link, earlier, &before, router, cx);
        Ok(())
    }

    /// Removes the leaf on a link, and queues its filters for garbage collection. [`Interests::release_scope`] must
    /// follow.
    pub(crate) fn remove_leaf(&mut self, link: LinkId, cx: &mut Context) -> Option<RemovedLeaf> {
        let Leaf { id, filters, scope, scope_number, .. } = self.leaves.remove(link)?;
        self.waits.drop_waits_of_leaf(link, cx);
        self.pause_deadlines(id, cx);
        self.leaves.garbage.push_back((link, filters));
        Some(RemovedLeaf { id, scope_number, scope })
    }

    /// Releases the scope of a removed leaf, and the acknowledgements that waited for it.
    pub(crate) fn release_scope(&mut self, leaf: &RemovedLeaf, router: &mut Router, cx: &mut Context) {
        self.retire_scope_of_leaf(leaf.scope_number, &leaf.scope, cx);
        self.on_quenching_ended(router, cx);
        self.scopes_changed();
    }

    /// Removes as many filters of one removed leaf as the budget allows.
    pub(crate) fn collect_leaf_filters(
        &mut self,
        budget: &mut CleanupBudget,
        router: &mut Router,
        cx: &mut Context,
    ) -> Option<LeafUpdate> {
        let (link, mut filters) = self.leaves.garbage.pop_front_if(|_| !budget.is_spent())?;
        let changes = Changes { added: Vec::new(), removed: filters.announced.drain_within(budget) };
        let narrowed = filters.narrowing.as_mut().map(|it| it.apply(&changes, &mut cx.ids.last_filter));
        if filters.announced.len() > 0 {
            self.leaves.garbage.push_front((link, filters));
        }
        let removed = decode_plain(&changes.removed);
        self.change_leaf_interest(link, [Vec::new(), removed], narrowed, router, cx);
        Some(LeafUpdate { link, changes, outcome: Ok(None) })
    }
}

/// A conjunction with its local id.
type DecodedFilter = (Arc<Conjunction>, SubscriptionId);

/// Decodes the filters of plain subscriptions. Skips those of group members and malformed ones.
fn decode_plain(filters: &[(AnnouncedFilter, SubscriptionId)]) -> Vec<DecodedFilter> {
    let filters = filters.iter().filter(|(filter, _)| !has_group_marker(filter));
    filters.filter_map(|(filter, id)| Some((Arc::new(filter.conjunction().ok()?), *id))).collect()
}
