//! Changes that take long, in pieces.
//!
//! A conjunction may come to cover hundreds of thousands of roots, or leave as many behind. Nobody else is to wait for all of them to be
//! moved. So a change moves as many as take some milliseconds, and [`Forest::settle`] goes on. Meanwhile others are told of more than
//! the roots, never of less:
//!
//! - a root that may still cover others stands beside them;
//! - a node that nobody wants any more stays as long as it has children, and gets no new ones from elsewhere;
//! - TRUE stands as long as there are roots of which others are not told.

use super::{Everything, Forest, Moves, RootChange, RootDifference, is_above, sorted};
use crate::budget::WorkBudget;
use crate::forest::nodes::NodeId;
use crate::index::{Narrowest, Query};
use enroute_filter::Conjunction;
use std::collections::BTreeSet;
use std::sync::Arc;

/// What is left to do.
#[derive(Clone, Debug, Default)]
pub(super) struct Deferred {
    /// Roots that may cover other roots.
    pub(super) covering: BTreeSet<NodeId>,
    /// Nodes that nobody wants any more.
    pub(super) unowned: BTreeSet<NodeId>,
    /// Others are not told of roots with lesser numbers, as TRUE covers them.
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
        self.everything.as_ref().is_none_or(|it| !it.owners.is_empty() && self.hides_all())
    }

    /// Ends what a change began, and says how all of it together changes the roots, sorted.
    pub(super) fn settled_after(&mut self, change: RootChange) -> RootChange {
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

    /// Whether others are told of TRUE alone.
    pub(super) fn hides_all(&self) -> bool {
        self.deferred.hidden == u32::MAX
    }

    /// Whether others are told of a root.
    pub(super) fn is_announced(&self, root: NodeId) -> bool {
        root.0 >= self.deferred.hidden
    }

    /// Roots that another one covers, as many as may be moved. If that is not all of them, it is noted.
    pub(super) fn covered_within_budget(
        &mut self,
        id: NodeId,
        query: &Query,
        narrowest: &Narrowest,
        budget: &WorkBudget,
    ) -> Vec<NodeId> {
        let nodes = &self.nodes;
        let is_covered = |root| root != id && is_above(nodes, id, root, budget);
        let mut covered = Vec::new();
        for root in self.index.find_covered(query, narrowest, budget, is_covered) {
            if !budget.may_move(nodes.conjunction(root)) {
                self.deferred.covering.insert(id);
                break;
            }
            covered.push(root);
        }
        covered
    }

    /// Hangs more roots under one that covers them.
    fn demote_more(&mut self, id: NodeId, budget: &WorkBudget) -> RootChange {
        let query = self.index.analyze(self.nodes.conjunction(id));
        let narrowest = self.index.narrowest(&query).expect("TRUE is no node");
        let covered = self.covered_within_budget(id, &query, &narrowest, budget);
        let mut moves = Moves::with(budget);
        self.demote(covered, id, &mut moves);
        self.announce(moves, None)
    }

    /// Finds new places for the children of a node that nobody wants, as many as may be moved. Without children it goes.
    pub(super) fn release(&mut self, id: NodeId, budget: &WorkBudget) -> RootChange {
        let may_move = |child: &NodeId| budget.may_move(self.nodes.conjunction(*child));
        let children: Vec<NodeId> = self.nodes.children(id).take_while(may_move).collect();
        for &child in &children {
            self.nodes.take(child);
        }
        let is_last = self.nodes.children(id).next().is_none();
        // If all went at once, then none of the children covers a root that was there beside the node.
        let is_first = !self.deferred.unowned.remove(&id);
        let may_cover_roots = !(is_first && is_last) || self.deferred.covering.contains(&id);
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

    /// Somebody wants a node again that was about to go.
    pub(super) fn revive(&mut self, id: NodeId, owner: u64) {
        self.nodes.set_owner(id, owner);
        if self.nodes.is_root(id) {
            // Some of what it covers have become roots.
            self.deferred.covering.insert(id);
        }
    }

    pub(super) fn insert_everything(&mut self, owner: u64, conjunction: &Conjunction) -> RootChange {
        if let Some(everything) = &mut self.everything {
            everything.owners.insert(owner);
            return RootChange::default();
        }
        self.everything = Some(Everything { conjunction: conjunction.clone(), owners: BTreeSet::from([owner]) });
        self.root_count += 1;
        RootChange { added: vec![Arc::new(conjunction.clone())], removed: Vec::new() }
    }

    pub(super) fn remove_everything(&mut self, owner: u64) -> RootChange {
        if let Some(everything) = &mut self.everything {
            everything.owners.remove(&owner);
        }
        RootChange::default()
    }

    /// Tells others of fewer roots while somebody wants everything, of more while nobody does, and then no longer of TRUE.
    fn update_hidden(&mut self, budget: &WorkBudget) -> RootChange {
        let Some(everything) = &self.everything else { return RootChange::default() };
        let (is_wanted, slots) = (!everything.owners.is_empty(), self.nodes.slots());
        let (mut hidden, mut roots) = (self.deferred.hidden.min(slots), Vec::new());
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
            // Those that come later are hidden, too.
            self.deferred.hidden = if hidden == slots { u32::MAX } else { hidden };
            RootChange { added: Vec::new(), removed: roots }
        } else {
            self.deferred.hidden = hidden;
            let everything = self.everything.take_if(|_| hidden == 0).map(|it| Arc::new(it.conjunction));
            RootChange { added: roots, removed: everything.into_iter().collect() }
        };
        self.count_announced(&change);
        change
    }
}
