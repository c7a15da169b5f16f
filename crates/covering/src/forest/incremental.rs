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
use crate::budget::Effort;
use crate::forest::nodes::NodeId;
use crate::index::{Narrowest, Reading};
use enroute_filter::Conjunction;
use std::collections::BTreeSet;
use std::sync::Arc;

/// What is left to do.
#[derive(Clone, Debug, Default)]
pub(super) struct Late {
    /// Roots that may cover other roots.
    pub(super) above: BTreeSet<NodeId>,
    /// Nodes that nobody wants any more.
    pub(super) gone: BTreeSet<NodeId>,
    /// Others are not told of roots with lesser numbers, as TRUE covers them.
    hidden: u32,
}

impl Forest {
    /// Continues deferred work for at most a few milliseconds, and returns the roots that changed, in the order in
    /// which they changed.
    pub fn settle(&mut self) -> RootChange {
        let mut roots = RootDifference::default();
        self.settle_with(&Effort::default(), &mut roots);
        roots.in_order_of_change()
    }

    /// Returns whether no deferred work remains. Until then there may be more roots than necessary.
    pub fn is_settled(&self) -> bool {
        self.late.above.is_empty() && self.late.gone.is_empty() && self.everything_is_settled()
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

    pub(super) fn settle_with(&mut self, effort: &Effort, roots: &mut RootDifference) {
        while effort.may_move_more() && !self.is_settled() {
            roots.apply(if let Some(&id) = self.late.gone.first() {
                self.release(id, effort)
            } else if let Some(id) = self.late.above.pop_first() {
                self.lower_more(id, effort)
            } else {
                self.hide_or_show(effort)
            });
        }
    }

    /// Whether others are told of TRUE alone.
    pub(super) fn hides_all(&self) -> bool {
        self.late.hidden == u32::MAX
    }

    /// Whether others are told of a root.
    pub(super) fn is_told(&self, root: NodeId) -> bool {
        root.0 >= self.late.hidden
    }

    /// Roots that another one covers, as many as may be moved. If that is not all of them, it is noted.
    pub(super) fn some_covered(
        &mut self,
        id: NodeId,
        reading: &Reading,
        narrowest: &Narrowest,
        effort: &Effort,
    ) -> Vec<NodeId> {
        let nodes = &self.nodes;
        let is_covered = |root| root != id && is_above(nodes, id, root, effort);
        let mut covered = Vec::new();
        for root in self.index.find_covered(reading, narrowest, effort, is_covered) {
            if !effort.may_move(nodes.conjunction(root)) {
                self.late.above.insert(id);
                break;
            }
            covered.push(root);
        }
        covered
    }

    /// Hangs more roots under one that covers them.
    fn lower_more(&mut self, id: NodeId, effort: &Effort) -> RootChange {
        let reading = self.index.read(self.nodes.conjunction(id));
        let narrowest = self.index.narrowest(&reading).expect("TRUE is no node");
        let covered = self.some_covered(id, &reading, &narrowest, effort);
        let mut moves = Moves::with(effort);
        self.lower(covered, id, &mut moves);
        self.tell(moves, None)
    }

    /// Finds new places for the children of a node that nobody wants, as many as may be moved. Without children it goes.
    pub(super) fn release(&mut self, id: NodeId, effort: &Effort) -> RootChange {
        let may_move = |child: &NodeId| effort.may_move(self.nodes.conjunction(*child));
        let children: Vec<NodeId> = self.nodes.children(id).take_while(may_move).collect();
        for &child in &children {
            self.nodes.take(child);
        }
        let is_last = self.nodes.children(id).next().is_none();
        // If all went at once, then none of the children covers a root that was there beside the node.
        let is_first = !self.late.gone.remove(&id);
        let may_cover_roots = !(is_first && is_last) || self.late.above.contains(&id);
        let mut moves = Moves::with(effort);
        if !is_last {
            self.late.gone.insert(id);
        }
        let leaving = match self.nodes.parent(id) {
            Some(parent) => {
                for child in children {
                    self.nodes.hang(child, parent);
                }
                if is_last {
                    self.nodes.take(id);
                }
                None
            }
            None => {
                if is_last {
                    self.index.remove(id, &self.nodes);
                    self.late.above.remove(&id);
                }
                self.place_orphans(children, may_cover_roots, &mut moves);
                is_last.then_some(id)
            }
        };
        let change = self.tell(moves, leaving);
        if is_last {
            self.nodes.remove(id);
        }
        change
    }

    /// Somebody wants a node again that was about to go.
    pub(super) fn take_back(&mut self, id: NodeId, owner: u64) {
        self.nodes.set_owner(id, owner);
        if self.nodes.is_root(id) {
            // Some of what it covers have become roots.
            self.late.above.insert(id);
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
    fn hide_or_show(&mut self, effort: &Effort) -> RootChange {
        let Some(everything) = &self.everything else { return RootChange::default() };
        let (is_wanted, slots) = (!everything.owners.is_empty(), self.nodes.slots());
        let (mut hidden, mut roots) = (self.late.hidden.min(slots), Vec::new());
        while effort.may_move_more() && hidden != if is_wanted { slots } else { 0 } {
            let id = NodeId(if is_wanted { hidden } else { hidden - 1 });
            hidden = if is_wanted { hidden + 1 } else { hidden - 1 };
            effort.look();
            if self.nodes.is_root(id) {
                effort.may_move(self.nodes.conjunction(id));
                roots.push(Arc::new(self.nodes.conjunction(id).clone()));
            }
        }
        let change = if is_wanted {
            // Those that come later are hidden, too.
            self.late.hidden = if hidden == slots { u32::MAX } else { hidden };
            RootChange { added: Vec::new(), removed: roots }
        } else {
            self.late.hidden = hidden;
            let everything = self.everything.take_if(|_| hidden == 0).map(|it| Arc::new(it.conjunction));
            RootChange { added: roots, removed: everything.into_iter().collect() }
        };
        self.count_told(&change);
        change
    }
}
