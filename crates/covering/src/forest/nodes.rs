//! The nodes of a forest: conjunctions with their owners, and the trees they form.

use enroute_collections::{Directory, Pages, prefetch};
use enroute_filter::Conjunction;
use std::collections::{BTreeMap, BTreeSet};

/// Identifies a node. The id of a removed node is reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeId(pub(crate) u32);

/// Identifies a root in the index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RootId(pub(crate) u32);

/// Marks a missing link.
const NONE: NodeId = NodeId(u32::MAX);

/// The parent of a vacant node.
const UNUSED: NodeId = NodeId(u32::MAX - 1);

/// A node takes only 40 bytes, because there can be millions.
#[derive(Clone, Debug)]
struct Node {
    conjunction: Conjunction,
    /// One owner. Any others are in [`Nodes::more_owners`].
    owner: u64,
    /// [`NONE`] for a root.
    parent: NodeId,
    first_child: NodeId,
    /// The next sibling. A root has no siblings, and stores its [`RootId`] here.
    next: NodeId,
    previous: NodeId,
}

/// All nodes of a forest, with a hash index by conjunction.
#[derive(Clone, Debug, Default)]
pub(crate) struct Nodes {
    nodes: Pages<Node>,
    directory: Directory,
    more_owners: BTreeMap<NodeId, BTreeSet<u64>>,
}

impl Nodes {
    pub(crate) fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Returns an exclusive upper bound on node ids.
    pub(crate) fn slots(&self) -> u32 {
        self.nodes.bound() as u32
    }

    /// Returns the hash that [`find`](Self::find) and [`add`](Self::add) take.
    pub(crate) fn hash(&self, conjunction: &Conjunction) -> u32 {
        self.directory.hash(conjunction)
    }

    pub(crate) fn prefetch_lookup(&self, conjunction: &Conjunction) {
        self.directory.prefetch(self.hash(conjunction));
    }

    pub(crate) fn prefetch(&self, id: NodeId) {
        prefetch(self.node(id));
    }

    pub(crate) fn find(&self, conjunction: &Conjunction, hash: u32) -> Option<NodeId> {
        self.directory.find(hash, |id| self.conjunction(NodeId(id)) == conjunction).map(NodeId)
    }

    /// Adds a detached node for a conjunction that has none.
    pub(crate) fn add(&mut self, conjunction: Conjunction, hash: u32, owner: u64) -> NodeId {
        let node = Node { conjunction, owner, parent: NONE, first_child: NONE, next: NONE, previous: NONE };
        let id = self.nodes.insert(node);
        self.directory.insert(hash, id);
        NodeId(id)
    }

    /// Removes a node that has neither parent nor children.
    pub(crate) fn remove(&mut self, id: NodeId) {
        self.directory.remove(self.hash(self.conjunction(id)), id.0);
        let node = self.node_mut(id);
        node.parent = UNUSED;
        node.conjunction = Conjunction::always();
        self.nodes.vacate(id.0);
        if self.len() == 0 {
            // Frees the memory of a forest that was once large.
            *self = Nodes::default();
        }
    }

    pub(crate) fn conjunction(&self, id: NodeId) -> &Conjunction {
        &self.node(id).conjunction
    }

    /// Replaces the node's only owner.
    pub(crate) fn set_owner(&mut self, id: NodeId, owner: u64) {
        self.node_mut(id).owner = owner;
    }

    pub(crate) fn add_owner(&mut self, id: NodeId, owner: u64) {
        if self.node(id).owner != owner {
            self.more_owners.entry(id).or_default().insert(owner);
        }
    }

    /// Removes an owner, and returns whether it was the last. The last owner stays recorded until the node is removed.
    pub(crate) fn remove_owner(&mut self, id: NodeId, owner: u64) -> bool {
        let is_first = self.node(id).owner == owner;
        let Some(others) = self.more_owners.get_mut(&id) else { return is_first };
        if is_first {
            let heir = others.pop_first().expect("no set of owners is empty");
            self.nodes[id.0].owner = heir;
        } else {
            others.remove(&owner);
        }
        if others.is_empty() {
            self.more_owners.remove(&id);
        }
        false
    }

    pub(crate) fn owner_count(&self, id: NodeId) -> usize {
        1 + self.more_owners.get(&id).map_or(0, BTreeSet::len)
    }

    pub(crate) fn is_root(&self, id: NodeId) -> bool {
        self.node(id).parent == NONE
    }

    pub(crate) fn roots(&self) -> impl Iterator<Item = NodeId> {
        (0..self.slots()).map(NodeId).filter(|&id| self.is_root(id))
    }

    pub(crate) fn root_id(&self, root: NodeId) -> RootId {
        debug_assert!(self.is_root(root));
        RootId(self.node(root).next.0)
    }

    pub(crate) fn set_root_id(&mut self, root: NodeId, number: RootId) {
        self.node_mut(root).next = NodeId(number.0);
    }

    pub(crate) fn parent(&self, id: NodeId) -> Option<NodeId> {
        Some(self.node(id).parent).filter(|&parent| parent != NONE)
    }

    /// Returns the children, most recently attached first.
    pub(crate) fn children(&self, id: NodeId) -> impl Iterator<Item = NodeId> {
        let some = |id: NodeId| (id != NONE).then_some(id);
        std::iter::successors(some(self.node(id).first_child), move |&child| some(self.node(child).next))
    }

    /// Attaches a detached node, with its subtree, to a parent.
    pub(crate) fn attach(&mut self, child: NodeId, parent: NodeId) {
        let next = std::mem::replace(&mut self.node_mut(parent).first_child, child);
        if next != NONE {
            self.node_mut(next).previous = child;
        }
        let node = self.node_mut(child);
        node.parent = parent;
        node.previous = NONE;
        node.next = next;
    }

    /// Detaches a node from its parent.
    pub(crate) fn take(&mut self, child: NodeId) {
        let Node { parent, previous, next, .. } = *self.node(child);
        if previous == NONE {
            self.node_mut(parent).first_child = next;
        } else {
            self.node_mut(previous).next = next;
        }
        if next != NONE {
            self.node_mut(next).previous = previous;
        }
        self.node_mut(child).parent = NONE;
    }

    fn node(&self, id: NodeId) -> &Node {
        &self.nodes[id.0]
    }

    fn node_mut(&mut self, id: NodeId) -> &mut Node {
        &mut self.nodes[id.0]
    }
}
