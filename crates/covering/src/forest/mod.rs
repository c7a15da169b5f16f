//! The covering forest: conjunctions ordered by covering. Only its roots need to be announced to other brokers.
//!
//! Each distinct conjunction is one node with a set of owners. A covered node is the child of *one* node that covers
//! it. Any such node will do, because the forest only has to know its roots. The invariants are:
//!
//! 1. a parent covers its children;
//! 2. no root is covered by any other node;
//! 3. each node has an owner.
//!
//! It follows that the roots are the maximal conjunctions, regardless of the order of insertions and removals.
//!
//! **Insert.** If a root covers the new conjunction, the conjunction becomes its child. Otherwise it becomes a root,
//! and the roots that it covers become its children, with their subtrees. The [index](crate::index) finds both.
//!
//! **Remove.** The children of an inner node move to its parent, which also covers them. The children of a root are
//! reinserted with their subtrees, each after all that could cover it: those with few constraints first, and among them
//! the wide ones first. So none of them covers an existing root. Reinsertion keeps a *trail*, a stack of the last child
//! and its ancestors. Most children can be attached to a node on the trail without an index lookup. A popped node never
//! returns, so the trail's cost is linear in the number of children. In a chain `a >= 1`, `a >= 2`, ... each link ends
//! up below the previous one, and removing the root moves one node. With bounds on two attributes the trees are
//! Cartesian trees, in which most nodes have few children.
//!
//! **Equivalent conjunctions.** With patterns, two different conjunctions can cover each other. The smaller one by
//! [`Ord`] becomes the parent, so the root does not depend on which came first.
//!
//! **Very many patterns.** One change, whether of a single conjunction or a batch, stops comparing patterns after a few
//! milliseconds. A conjunction that was not compared counts as not covered, and becomes a redundant root. The same
//! holds for candidates that a lookup has not reached when it gives up among hundreds of lists or patterns.
//!
//! **TRUE** covers everything and is stored apart from the nodes, so adding or removing it moves none of them.
//!
//! **Long operations** are split into steps: see [`incremental`].

mod incremental;
pub(crate) mod joined;
pub(crate) mod nodes;
mod postponed;
pub(crate) mod summary;

use crate::budget::WorkBudget;
use crate::forest::nodes::{NodeId, Nodes};
use crate::forest::summary::{PredicateSummary, RootSummary};
use crate::index::{RootIndex, Width, predicates};
use crate::relation::covers_with;
use enroute_collections::Order;
use enroute_filter::Conjunction;
use incremental::Deferred;
use postponed::Postponed;
use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// An index of conjunctions and their owners, ordered by covering. A root is a conjunction that no other one covers.
/// The set of roots depends only on the contents, not on the order of insertion.
///
/// Owners are opaque ids that the caller chooses.
#[derive(Clone, Debug, Default)]
pub struct Forest {
    nodes: Nodes,
    index: RootIndex,
    /// TRUE, for as long as it is announced.
    everything: Option<Everything>,
    /// The number of announced roots.
    root_count: usize,
    deferred: Deferred,
}

/// Larger forests are not searched for their largest roots.
const MAX_SUMMARIZED_NODES: usize = 1 << 14;

/// Smaller forests fit in the CPU cache and need no prefetching. It is low in tests, so that they reach it.
const PREFETCH_THRESHOLD: usize = if cfg!(test) { 1 } else { 8_192 };

/// TRUE and its owners. There are no owners while it is being removed.
#[derive(Clone, Debug)]
struct Everything {
    conjunction: Conjunction,
    owners: BTreeSet<u64>,
}

/// The difference that an insertion or removal made to the set of roots.
///
/// No conjunction is in both lists. The lists are sorted unless the function that returns them says otherwise. When
/// announcing a change, apply `added` before `removed`, so that no event is missed in between.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RootChange {
    /// The conjunctions that became roots.
    pub added: Vec<Arc<Conjunction>>,
    /// The conjunctions that are no longer roots.
    pub removed: Vec<Arc<Conjunction>>,
}

impl RootChange {
    /// Returns whether the roots are unchanged.
    pub fn is_empty(&self) -> bool {
        self.added.is_empty() && self.removed.is_empty()
    }
}

/// Accumulates several [`RootChange`]s into one. An addition and a removal of the same root cancel out.
#[derive(Clone, Debug, Default)]
pub struct RootDifference {
    /// For each root, whether it was added, and its sequence number among the changes.
    changes: HashMap<Arc<Conjunction>, (bool, u64), foldhash::fast::RandomState>,
    /// The first change, while it is the only one. This common case needs no hashing.
    only: RootChange,
    last: u64,
}

/// The nodes that one change has promoted to roots, and the roots that it has demoted to children.
struct Moves<'a> {
    promoted: Vec<NodeId>,
    demoted: Vec<NodeId>,
    budget: &'a WorkBudget,
}

impl Moves<'_> {
    fn with(budget: &WorkBudget) -> Moves<'_> {
        Moves { promoted: Vec::new(), demoted: Vec::new(), budget }
    }
}

impl Forest {
    /// Creates an empty forest.
    pub fn new() -> Forest {
        Forest::default()
    }

    /// Adds `conjunction` for `owner`. This has no effect if the owner already has it.
    ///
    /// The cost is one look-up for a covering root and, if there is none, one for the roots that it covers.
    pub fn insert(&mut self, owner: u64, conjunction: &Conjunction) -> RootChange {
        let change = self.insert_with(owner, conjunction, &WorkBudget::default());
        self.settled_after(change)
    }

    /// Removes `conjunction` for `owner`. This has no effect if the owner does not have it.
    ///
    /// Removing a root costs at most one [insertion](Forest::insert) for each of its children.
    pub fn remove(&mut self, owner: u64, conjunction: &Conjunction) -> RootChange {
        let change = self.remove_with(owner, conjunction, &WorkBudget::default());
        self.settled_after(change)
    }

    /// Applies a batch of insertions and then a batch of removals, each a conjunction with its owner. The call takes at
    /// most a few milliseconds. If the forest is not [settled](Forest::is_settled) afterwards, [`Forest::settle`]
    /// continues the work.
    ///
    /// The roots are listed in the deterministic order in which they changed, because sorting large ones is slow.
    pub fn change<'a>(
        &mut self,
        wanted: impl IntoIterator<Item = (u64, &'a Conjunction)>,
        unwanted: impl IntoIterator<Item = (u64, &'a Conjunction)>,
    ) -> RootChange {
        let budget = WorkBudget::default();
        let mut roots = RootDifference::default();
        for (owner, it) in wanted {
            roots.apply(self.insert_with(owner, it, &budget));
        }
        for (owner, it) in unwanted {
            roots.apply(self.remove_with(owner, it, &budget));
        }
        self.settle_with(&budget, &mut roots);
        roots.in_order_of_change()
    }

    /// Prefetches the memory that inserting these conjunctions will touch. This is worthwhile for the next few dozen
    /// insertions, and never changes a result.
    pub fn prefetch(&mut self, conjunctions: &[&Conjunction]) {
        if self.len() >= PREFETCH_THRESHOLD {
            for conjunction in conjunctions {
                self.nodes.prefetch_lookup(conjunction);
            }
        }
        if self.root_count >= PREFETCH_THRESHOLD && !cfg!(enroute_small) {
            self.index.prefetch(conjunctions);
        }
    }

    fn insert_with(&mut self, owner: u64, conjunction: &Conjunction, budget: &WorkBudget) -> RootChange {
        if is_everything(conjunction) {
            return self.insert_everything(owner, conjunction);
        }
        let hash = self.nodes.hash(conjunction);
        if let Some(id) = self.nodes.find(conjunction, hash) {
            match self.deferred.unowned.remove(&id) {
                true => self.revive(id, owner),
                false => self.nodes.add_owner(id, owner),
            }
            return RootChange::default();
        }
        let id = self.nodes.add(conjunction.clone(), hash, owner);
        let mut moves = Moves::with(budget);
        self.place(id, true, &mut moves);
        self.announce(moves, None)
    }

    fn remove_with(&mut self, owner: u64, conjunction: &Conjunction, budget: &WorkBudget) -> RootChange {
        if is_everything(conjunction) {
            return self.remove_everything(owner);
        }
        let hash = self.nodes.hash(conjunction);
        let Some(id) = self.nodes.find(conjunction, hash) else { return RootChange::default() };
        if self.deferred.unowned.contains(&id) || !self.nodes.remove_owner(id, owner) {
            return RootChange::default();
        }
        self.release(id, budget)
    }

    /// Returns the roots in sorted order. This visits every conjunction.
    pub fn roots(&self) -> impl ExactSizeIterator<Item = &Conjunction> {
        let mut roots: Vec<&Conjunction> = self.unsorted_roots().collect();
        roots.order();
        roots.into_iter()
    }

    /// Returns the roots in an arbitrary but deterministic order, which avoids the cost of sorting.
    pub fn unsorted_roots(&self) -> impl Iterator<Item = &Conjunction> {
        let everything = self.everything.iter().map(|everything| &everything.conjunction);
        let announced = self.nodes.roots().filter(|id| self.is_announced(*id));
        everything.chain(announced.map(|id| self.nodes.conjunction(id)))
    }

    /// Returns the number of distinct conjunctions.
    pub fn len(&self) -> usize {
        self.nodes.len() + usize::from(self.everything.is_some())
    }

    /// Returns whether the forest is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of roots. Until the forest is settled, this is the number currently announced.
    pub fn root_count(&self) -> usize {
        self.root_count
    }

    /// Summarises the predicates of the roots for the 32 most used attributes, most used first. TRUE is not counted.
    ///
    /// This visits every attribute and sorts at most 4,096 predicates, starting with the most used attributes, which
    /// takes a few milliseconds.
    pub fn predicates(&self) -> Vec<PredicateSummary> {
        predicates(&[self.index_and_nodes()])
    }

    pub(crate) fn index_and_nodes(&self) -> (&RootIndex, &Nodes) {
        (&self.index, &self.nodes)
    }

    /// Finds an announced root that covers or equals `conjunction` and satisfies `is_wanted`.
    pub(crate) fn find_root_above(
        &self,
        conjunction: &Conjunction,
        budget: &WorkBudget,
        is_wanted: impl Fn(&Conjunction) -> bool,
    ) -> Option<&Conjunction> {
        let everything = self.everything.iter().map(|everything| &everything.conjunction).find(|it| is_wanted(it));
        if everything.is_some() || is_everything(conjunction) {
            return everything;
        }
        let is_wanted = |root| self.is_announced(root) && is_wanted(self.nodes.conjunction(root));
        let is_above = |root| is_wanted(root) && dominates(self.nodes.conjunction(root), conjunction, budget);
        let equal = self.find_root(conjunction).filter(|root| is_wanted(*root));
        let found =
            equal.or_else(|| self.index.find_coverer(conjunction, &self.index.analyze(conjunction), budget, is_above));
        found.map(|root| self.nodes.conjunction(root))
    }

    /// Returns whether `conjunction` is an announced root.
    pub(crate) fn announces(&self, conjunction: &Conjunction) -> bool {
        match is_everything(conjunction) {
            true => self.everything.is_some(),
            false => self.find_root(conjunction).is_some_and(|root| self.is_announced(root)),
        }
    }

    /// Finds the root that equals `conjunction`.
    fn find_root(&self, conjunction: &Conjunction) -> Option<NodeId> {
        let found = self.nodes.find(conjunction, self.nodes.hash(conjunction));
        found.filter(|id| self.nodes.is_root(*id))
    }

    /// Finds the roots that `conjunction` covers or equals and that satisfy `is_wanted`, as many as the budget allows
    /// to move. TRUE is never among them. There are none if their move is postponed.
    fn find_roots_below(
        &self,
        conjunction: &Arc<Conjunction>,
        postponed: &mut Postponed<Arc<Conjunction>>,
        is_wanted: impl Fn(&Conjunction) -> bool,
        budget: &WorkBudget,
    ) -> Vec<&Conjunction> {
        if self.hides_all() {
            return Vec::new();
        }
        let may_move = |root: &&Conjunction| budget.may_move(root);
        if is_everything(conjunction) {
            let wanted = self.unsorted_roots().filter(|root| !is_everything(root) && is_wanted(root));
            return postponed.admit(conjunction, wanted, budget).into_iter().flatten().take_while(may_move).collect();
        }
        let query = self.index.analyze(conjunction);
        let narrowest = self.index.narrowest(&query);
        let equal = self.find_root(conjunction);
        let is_below = |id| {
            let root = self.nodes.conjunction(id);
            self.is_announced(id) && is_wanted(root) && (equal == Some(id) || dominates(conjunction, root, budget))
        };
        let found = self.index.find_covered(&query, narrowest.as_ref(), budget, is_below);
        let found = postponed.admit(conjunction, found, budget).into_iter().flatten();
        found.map(|root| self.nodes.conjunction(root)).take_while(may_move).collect()
    }

    /// Returns up to `most` roots, ordered by the number of owners that they represent. Returns `None` if the forest
    /// has more than 16,384 conjunctions, because the search would take too long.
    pub fn largest_roots(&self, most: usize) -> Option<Vec<RootSummary>> {
        if self.len() > MAX_SUMMARIZED_NODES {
            return None;
        }
        // Ties are broken by node id, because comparing conjunctions can be slow.
        let mut roots: Vec<(usize, NodeId)> = self.nodes.roots().map(|root| (self.owners_below(root), root)).collect();
        if let Some(Everything { conjunction, owners }) = &self.everything {
            let example = roots.first().map(|(_, root)| self.nodes.conjunction(*root).clone());
            let owners = owners.len() + roots.iter().map(|(owners, _)| owners).sum::<usize>();
            return Some(vec![RootSummary { conjunction: conjunction.clone(), owners, example }]);
        }
        roots.order_by_key(|&(owners, root)| (Reverse(owners), root));
        let summary = |(owners, root): (usize, NodeId)| {
            let example = self.nodes.children(root).next().map(|child| self.nodes.conjunction(child).clone());
            RootSummary { conjunction: self.nodes.conjunction(root).clone(), owners, example }
        };
        Some(roots.into_iter().take(most).map(summary).collect())
    }

    /// Counts the owners of a root and of its descendants.
    fn owners_below(&self, root: NodeId) -> usize {
        let mut owners = 0;
        let mut rest = vec![root];
        while let Some(id) = rest.pop() {
            owners += self.nodes.owner_count(id);
            rest.extend(self.nodes.children(id));
        }
        owners
    }

    /// Inserts a detached node with its subtree. Returns its new parent, or `None` if it became a root.
    ///
    /// If `may_cover_roots` is false, the search for covered roots is skipped.
    fn place(&mut self, id: NodeId, may_cover_roots: bool, moves: &mut Moves) -> Option<NodeId> {
        let nodes = &self.nodes;
        let unowned = &self.deferred.unowned;
        let budget = moves.budget;
        let mut query = self.index.analyze_next(nodes.conjunction(id));
        let may_cover = |root| !unowned.contains(&root) && is_above(nodes, root, id, budget);
        if let Some(root) = self.index.find_coverer(nodes.conjunction(id), &query, budget, may_cover) {
            self.nodes.attach(id, root);
            return Some(root);
        }
        let narrowest = self.index.narrowest(&query);
        let covered = match may_cover_roots {
            true if !self.deferred.unowned.contains(&id) => {
                self.covered_within_budget(id, &query, narrowest.as_ref(), budget)
            }
            true | false => Vec::new(),
        };
        let number = self.index.insert(id, &mut query, narrowest.as_ref(), &self.nodes);
        self.nodes.set_root_id(id, number);
        moves.promoted.push(id);
        self.demote(covered, id, moves);
        None
    }

    /// Attaches roots to a parent that covers them.
    fn demote(&mut self, roots: Vec<NodeId>, parent: NodeId, moves: &mut Moves) {
        for root in roots {
            self.index.remove(root, &self.nodes);
            self.nodes.attach(root, parent);
            // The parent covers everything that this root covers.
            self.deferred.covering.remove(&root);
            self.deferred.postponed.remove(&root);
            moves.demoted.push(root);
        }
    }

    /// Reinserts the children of a removed root. `may_cover_roots` says whether any of them could cover a root for a
    /// reason other than patterns.
    fn place_orphans(&mut self, orphans: Vec<NodeId>, may_cover_roots: bool, moves: &mut Moves) {
        let width = |id: NodeId| (self.index.analyze(self.nodes.conjunction(id)).width(), id);
        let mut orphans: Vec<(Width, NodeId)> = orphans.into_iter().map(width).collect();
        orphans.order();
        let mut trail: Vec<NodeId> = Vec::new();
        let mut last_width = None;
        for (width, id) in orphans {
            while trail.last().is_some_and(|&last| !is_above(&self.nodes, last, id, moves.budget)) {
                trail.pop();
            }
            match trail.last() {
                Some(&parent) => self.nodes.attach(id, parent),
                None => {
                    // Among orphans of equal width, a later one may cover an earlier one. With patterns covering is not
                    // transitive: an orphan may be known to cover a root although its former parent was not.
                    let may_cover_roots = may_cover_roots
                        || last_width.as_ref() == Some(&width)
                        || self.nodes.conjunction(id).has_patterns();
                    trail.extend(self.place(id, may_cover_roots, moves));
                }
            }
            if !self.deferred.unowned.contains(&id) {
                trail.push(id);
            }
            last_width = Some(width);
        }
    }

    /// Converts the moves, and the removal of the root `leaving`, into the change to announce.
    fn announce(&mut self, mut moves: Moves, leaving: Option<NodeId>) -> RootChange {
        // A node that was promoted and then demoted was not a root before.
        moves.promoted.order();
        moves.demoted.order();
        moves.demoted.retain(|id| moves.promoted.binary_search(id).is_err());
        moves.promoted.retain(|&id| self.nodes.is_root(id));
        moves.demoted.extend(leaving);
        let all = |ids: Vec<NodeId>| {
            let announced = ids.into_iter().filter(|id| self.is_announced(*id));
            announced.map(|id| Arc::new(self.nodes.conjunction(id).clone())).collect()
        };
        let change = RootChange { added: all(moves.promoted), removed: all(moves.demoted) };
        self.count_announced(&change);
        change
    }

    fn count_announced(&mut self, change: &RootChange) {
        self.root_count = self.root_count + change.added.len() - change.removed.len();
    }
}

/// Returns whether this is TRUE. An expression such as `EXISTS a.*` has no constraints either.
fn is_everything(conjunction: &Conjunction) -> bool {
    conjunction.constraints().is_empty() && conjunction.formulas().is_empty()
}

fn sorted(mut change: RootChange) -> RootChange {
    change.added.order();
    change.removed.order();
    change
}

/// Returns whether `a` covers `b` and, if each covers the other, sorts first.
fn dominates(a: &Conjunction, b: &Conjunction, budget: &WorkBudget) -> bool {
    #[cfg(test)]
    tests::COMPARISONS.set(tests::COMPARISONS.get() + 1);
    covers_with(a, b, budget) && (!a.has_patterns() && !b.has_patterns() || a < b || !covers_with(b, a, budget))
}

fn is_above(nodes: &Nodes, a: NodeId, b: NodeId, budget: &WorkBudget) -> bool {
    dominates(nodes.conjunction(a), nodes.conjunction(b), budget)
}

impl RootDifference {
    /// Adds a change.
    pub fn apply(&mut self, change: RootChange) {
        if self.last == 0 && change.added.len() + change.removed.len() == 1 {
            self.only = change;
            self.last = 1;
            return;
        }
        for root in change.added {
            self.add(root);
        }
        for root in change.removed {
            self.remove(root);
        }
    }

    /// Returns the net change.
    pub fn into_change(self) -> RootChange {
        sorted(self.in_order_of_change())
    }

    /// Returns the net change without sorting it.
    pub(crate) fn in_order_of_change(self) -> RootChange {
        if self.changes.is_empty() {
            return self.only;
        }
        let mut changes: Vec<_> = self.changes.into_iter().collect();
        changes.order_by_key(|(_, (_, place))| *place);
        let (added, removed): (Vec<_>, Vec<_>) = changes.into_iter().partition(|(_, (is_added, _))| *is_added);
        let [added, removed] = [added, removed].map(|changes| changes.into_iter().map(|(root, _)| root).collect());
        RootChange { added, removed }
    }

    pub(crate) fn add(&mut self, root: Arc<Conjunction>) {
        self.note(root, true);
    }

    pub(crate) fn remove(&mut self, root: Arc<Conjunction>) {
        self.note(root, false);
    }

    fn note(&mut self, root: Arc<Conjunction>, is_added: bool) {
        self.changes.extend(self.only.added.pop().map(|root| (root, (true, 1))));
        self.changes.extend(self.only.removed.pop().map(|root| (root, (false, 1))));
        self.last += 1;
        if self.changes.get(&root).is_some_and(|(was_added, _)| *was_added != is_added) {
            self.changes.remove(&root);
        } else {
            self.changes.insert(root, (is_added, self.last));
        }
    }
}

#[cfg(test)]
mod tests;
