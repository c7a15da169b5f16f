//! The links over which the stream messages of the leaves below this broker arrive.

use crate::{BrokerId, LinkId};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(crate) struct SourceLinks {
    by_leaf: BTreeMap<BrokerId, LinkId>,
    by_link: BTreeSet<(LinkId, BrokerId)>,
}

impl SourceLinks {
    pub(crate) fn len(&self) -> usize {
        self.by_leaf.len()
    }

    pub(crate) fn link_to(&self, leaf: BrokerId) -> Option<LinkId> {
        self.by_leaf.get(&leaf).copied()
    }

    pub(crate) fn leaves_on(&self, link: LinkId) -> Vec<BrokerId> {
        self.by_link.range((link, BrokerId(0))..=(link, BrokerId(u64::MAX))).map(|(_, leaf)| *leaf).collect()
    }

    /// Sets the link of a leaf, and returns its previous one.
    pub(crate) fn insert(&mut self, leaf: BrokerId, link: LinkId) -> Option<LinkId> {
        let earlier = self.link_to(leaf);
        if earlier != Some(link) {
            self.remove(leaf);
            self.by_leaf.insert(leaf, link);
            self.by_link.insert((link, leaf));
        }
        earlier
    }

    pub(crate) fn remove(&mut self, leaf: BrokerId) {
        if let Some(link) = self.by_leaf.remove(&leaf) {
            self.by_link.remove(&(link, leaf));
        }
    }
}
