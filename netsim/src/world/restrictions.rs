//! Restricted brokers. A core broker ignores its own publish and subscribe limits, so the other brokers must enforce
//! them. A leaf keeps its forbidden events local, and its parent enforces what it may receive.

use crate::World;
use enroute_broker::{Bound, Input};
use enroute_filter::Event;
use enroute_types::LinkId;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The restrictions of brokers, by broker index.
pub type Bounds = BTreeMap<usize, Arc<Bound>>;

/// Whether an event may travel from its source broker to another one. Local delivery is never restricted.
pub(crate) fn is_permitted(bounds: &Bounds, [from, to]: [usize; 2], event: &Event) -> bool {
    let may_leave = || bounds.get(&from).is_none_or(|bound| bound.may_publish(event));
    let may_enter = || bounds.get(&to).is_none_or(|bound| bound.may_get(event));
    from == to || may_leave() && may_enter()
}

impl World {
    /// Gives a starting broker the restrictions of the other core brokers, and a leaf its own.
    pub(crate) fn send_restrictions(&mut self, host: usize) {
        if let Some(own) = self.settings.bounds.get(&host).filter(|_| self.net.is_leaf(host)).cloned() {
            self.feed_alone(host, Input::KeepForbiddenLocal(Some(own)));
        }
        let others = self.settings.bounds.iter().filter(|(other, _)| **other != host && !self.net.is_leaf(**other));
        let told = others.map(|(&other, bound)| (self.hosts[other].id, bound.clone())).collect::<Vec<_>>();
        for (broker, bound) in told {
            self.feed(host, Input::Bound { broker, bound: Some(bound) });
        }
    }

    /// Gives a parent the restriction of the leaf on a new link.
    pub(crate) fn send_leaf_restriction(&mut self, [leaf, parent]: [usize; 2], link: LinkId) {
        if let Some(bound) = self.settings.bounds.get(&leaf).cloned() {
            self.feed_alone(parent, Input::LeafBound { link, bound });
        }
    }
}
