//! The links over which the stream messages of the leaves below this broker arrive.

use crate::{BrokerId, LinkId};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(crate) struct SourceLinks {
    by_leaf: BTreeMap<BrokerId, LinkId>,
    /// No set is empty.
    by_link: BTreeMap<LinkId, BTreeSet<BrokerId>>,
    /// The previous link of each leaf whose path has not ended there, and whether the leaf has returned from it. Delayed
    /// messages can move a leaf to a path that it has left.
    displaced: BTreeMap<BrokerId, (LinkId, bool)>,
}

impl SourceLinks {
    pub(crate) fn len(&self) -> usize {
        self.by_leaf.len()
    }

    pub(crate) fn link_to(&self, leaf: BrokerId) -> Option<LinkId> {
        self.by_leaf.get(&leaf).copied()
    }

    pub(crate) fn leaves_on(&self, link: LinkId) -> Vec<BrokerId> {
        self.by_link.get(&link).into_iter().flatten().copied().collect()
    }

    pub(crate) fn link_count(&self) -> usize {
        self.by_link.len()
    }

    pub(crate) fn is_alone_on(&self, link: LinkId, leaf: BrokerId) -> bool {
        self.by_link.get(&link).is_some_and(|leaves| leaves.len() == 1 && leaves.contains(&leaf))
    }

    /// Sets the link of a leaf, and returns its previous one.
    pub(crate) fn insert(&mut self, leaf: BrokerId, link: LinkId) -> Option<LinkId> {
        let earlier = self.link_to(leaf);
        if earlier != Some(link) {
            let has_returned = self.remove(leaf) == Some(link);
            self.displaced.extend(earlier.map(|earlier| (leaf, (earlier, has_returned))));
            self.by_leaf.insert(leaf, link);
            self.by_link.entry(link).or_default().insert(leaf);
        }
        earlier
    }

    /// Removes a leaf, and returns the other link on which it may still be.
    pub(crate) fn remove(&mut self, leaf: BrokerId) -> Option<LinkId> {
        let link = self.by_leaf.remove(&leaf)?;
        if self.by_link.get_mut(&link).is_some_and(|leaves| leaves.remove(&leaf) && leaves.is_empty()) {
            self.by_link.remove(&link);
        }
        self.displaced.remove(&leaf).map(|(link, _)| link)
    }

    /// Ends a leaf's previous path. Returns its link if delayed messages of that path have interrupted the current one.
    pub(crate) fn end_displaced(&mut self, leaf: BrokerId, link: LinkId) -> Option<LinkId> {
        let &(_, has_returned) = self.displaced.get(&leaf).filter(|it| it.0 == link)?;
        self.displaced.remove(&leaf);
        self.link_to(leaf).filter(|_| has_returned)
    }
}
