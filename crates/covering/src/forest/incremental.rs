//! Splits long changes to a forest into short steps.
//!
//! One conjunction can cover hundreds of thousands of roots, or leave as many behind when it is removed. To avoid
//! blocking the broker, a change moves nodes for a few milliseconds only, and [`Forest::settle`] continues. Meanwhile
//! the forest announces more than the true roots, never less:
//!
//! - A new root coexists with the roots that it covers but that have not moved yet, or whose move is
//!   [postponed](super::postponed).
//! - A node without owners remains until it has no children, and receives no new ones from elsewhere.
//! - TRUE remains as long as any root is unannounced.

use super::postponed::Postponed;
use super::{Everything, Forest, Moves, RootChange, RootDifference, is_above, sorted};
use crate::budget::WorkBudget;
use crate::forest::nodes::NodeId;
use crate::index::{Narrowest, Query};
use enroute_filter::Conjunction;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Stands for TRUE among the postponed roots. No node has this id.
const EVERYTHING: NodeId = NodeId(u32::MAX);

/// Work that remains to be done.
#[derive(Clone, Debug, Default)]
pub(super) struct Deferred {
    /// Roots that may cover other roots.
    pub(super) covering: BTreeSet<NodeId>,
    pub(super) postponed: Postponed<NodeId>,
    /// Nodes that have lost their last owner.
    pub(super) unowned: BTreeSet<NodeId>,
    /// Roots with lower ids are not announced, because TRUE covers them.
    hidden: u32,
}

impl Forest {
    /// Continues deferred work for at most a few milliseconds, and returns the roots that changed, in the order in
    /// which they changed.
    pub fn settle(&mut self) -> RootChange {
        let mut roots = RootDifference::default();
        self.settle_with(&WorkBudget::default(), &mut roots);
        roots.in_order_of_change()
    }

    /// Returns whether no deferred work remains. Until then there may be more roots than necessary.
    pub fn is_settled(&self) -> bool {
        self.deferred.covering.is_empty() && self.deferred.unowned.is_empty() && self.everything_is_settled()
    }

    fn everything_is_settled(&self) -> bool {
        let is_idle = || self.hides_all() || self.deferred.postponed.is_waiting(&EVERYTHING);
        self.everything.as_ref().is_none_or(|it| !it.owners.is_empty() && is_idle())
    }

    /// See [`Joined::postpone_withdrawals`](crate::Joined::postpone_withdrawals).
    pub(crate) fn postpone_withdrawals(&mut self) {
        self.deferred.postponed.is_enabled = true;
    }

    pub(crate) fn needs_ticks(&self) -> bool {
        self.deferred.postponed.needs_ticks()
    }

    pub(crate) fn tick(&mut self) {
        self.deferred.covering.extend(self.deferred.postponed.tick().into_iter().filter(|id| *id != EVERYTHING));
    }

    /// Finishes all deferred work, and returns the sorted net change, including `change`.
    pub(crate) fn settled_after(&mut self, change: RootChange) -> RootChange {
        if self.is_settled() {
            return sorted(change);
        }
        let mut roots = RootDifference::default();
        roots.apply(change);
        while !self.is_settled() {
            roots.apply(self.settle());
        }
        roots.into_change()
    }

    pub(super) fn settle_with(&mut self, budget: &WorkBudget, roots: &mut RootDifference) {
        while budget.may_move_more() && !self.is_settled() {
            roots.apply(if let Some(&id) = self.deferred.unowned.first() {
                self.release(id, budget)
            } else if let Some(id) = self.deferred.covering.pop_first() {
                self.demote_more(id, budget)
            } else {
                self.update_hidden(budget)
            });
        }
    }

    /// Returns whether TRUE is the only announced root.
    pub(super) fn hides_all(&self) -> bool {
        self.deferred.hidden == u32::MAX
    }

    pub(super) fn is_announced(&self, root: NodeId) -> bool {
        root.0 >= self.deferred.hidden
    }

    /// Finds the roots that `id` covers, as many as the budget allows to move. If more remain, the search is deferred.
    pub(super) fn covered_within_budget(
        &mut self,
        id: NodeId,
        query: &Query,
        narrowest: Option<&Narrowest>,
        budget: &WorkBudget,
    ) -> Vec<NodeId> {
        let nodes = &self.nodes;
        let is_covered = |root| root != id && is_above(nodes, id, root, budget);
        let mut covered = Vec::new();
        let found = self.index.find_covered(query, narrowest, budget, is_covered);
        let Some(found) = self.deferred.postponed.admit(&id, found, budget) else { return covered };
        for root in found {
            if !budget.may_move(nodes.conjunction(root)) {
                self.deferred.covering.insert(id);
                break;
            }
            covered.push(root);
        }
        self.index.note_search(query, !covered.is_empty());
        covered
    }

    /// Continues to attach covered roots to `id`.
    fn demote_more(&mut self, id: NodeId, budget: &WorkBudget) -> RootChange {
        let query = self.index.analyze(self.nodes.conjunction(id));
        let narrowest = self.index.narrowest(&query);
        let covered = self.covered_within_budget(id, &query, narrowest.as_ref(), budget);
        let mut moves = Moves::with(budget);
        self.demote(covered, id, &mut moves);
        self.announce(moves, None)
    }

    /// Moves the children of a node without owners, as far as the budget allows. The node is removed once it has none.
    pub(super) fn release(&mut self, id: NodeId, budget: &WorkBudget) -> RootChange {
        let may_move = |child: &NodeId| budget.may_move(self.nodes.conjunction(*child));
        let children: Vec<NodeId> = self.nodes.children(id).take_while(may_move).collect();
        for &child in &children {
            self.nodes.take(child);
        }
        let is_last = self.nodes.children(id).next().is_none();
        // If all children move in one step, none of them covers a root that existed beside this node.
        let is_first = !self.deferred.unowned.remove(&id);
        let may_cover_roots =
            !(is_first && is_last) || self.deferred.covering.contains(&id) || self.deferred.postponed.is_waiting(&id);
        let mut moves = Moves::with(budget);
        if !is_last {
            self.deferred.unowned.insert(id);
        }
        let leaving = match self.nodes.parent(id) {
            Some(parent) => {
                for child in children {
                    self.nodes.attach(child, parent);
                }
                if is_last {
                    self.nodes.take(id);
                }
                None
            }
            None => {
                if is_last {
                    self.index.remove(id, &self.nodes);
                    self.deferred.covering.remove(&id);
                    self.deferred.postponed.remove(&id);
                }
                self.place_orphans(children, may_cover_roots, &mut moves);
                is_last.then_some(id)
            }
        };
        let change = self.announce(moves, leaving);
        if is_last {
            self.nodes.remove(id);
        }
        change
    }

    /// Gives an owner to a node that was being removed.
    pub(super) fn revive(&mut self, id: NodeId, owner: u64) {
        self.nodes.set_owner(id, owner);
        if self.nodes.is_root(id) {
            // Some of its former children have become roots.
            self.deferred.covering.insert(id);
        }
    }

    pub(super) fn insert_everything(&mut self, owner: u64, conjunction: &Conjunction) -> RootChange {
        if let Some(everything) = &mut self.everything {
            everything.owners.insert(owner);
            return RootChange::default();
        }
        self.everything = Some(Everything { conjunction: conjunction.clone(), owners: BTreeSet::from([owner]) });
        self.deferred.postponed.admit(&EVERYTHING, 0..self.root_count, &WorkBudget::default());
        self.root_count += 1;
        RootChange { added: vec![Arc::new(conjunction.clone())], removed: Vec::new() }
    }

    pub(super) fn remove_everything(&mut self, owner: u64) -> RootChange {
        if let Some(everything) = &mut self.everything {
            everything.owners.remove(&owner);
        }
        RootChange::default()
    }

    /// Withdraws some roots while TRUE has owners. Once it has none, announces them again and finally withdraws TRUE.
    fn update_hidden(&mut self, budget: &WorkBudget) -> RootChange {
        let Some(everything) = &self.everything else { return RootChange::default() };
        let is_wanted = !everything.owners.is_empty();
        let slots = self.nodes.slots();
        let mut hidden = self.deferred.hidden.min(slots);
        let mut roots = Vec::new();
        while budget.may_move_more() && hidden != if is_wanted { slots } else { 0 } {
            let id = NodeId(if is_wanted { hidden } else { hidden - 1 });
            hidden = if is_wanted { hidden + 1 } else { hidden - 1 };
            budget.charge_visit();
            if self.nodes.is_root(id) {
                budget.may_move(self.nodes.conjunction(id));
                roots.push(Arc::new(self.nodes.conjunction(id).clone()));
            }
        }
        let change = if is_wanted {
            // `u32::MAX` also hides the nodes that are added later.
            self.deferred.hidden = if hidden == slots { u32::MAX } else { hidden };
            RootChange { added: Vec::new(), removed: roots }
        } else {
            self.deferred.hidden = hidden;
            self.deferred.postponed.remove(&EVERYTHING);
            let everything = self.everything.take_if(|_| hidden == 0).map(|it| Arc::new(it.conjunction));
            RootChange { added: roots, removed: everything.into_iter().collect() }
        };
        self.count_announced(&change);
        change
    }
}
