//! Restricted brokers. They ignore their own publish and subscribe limits, so the other brokers must enforce them.

use crate::World;
use enroute_broker::{Bound, Input};
use enroute_filter::Event;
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
    /// Gives a starting broker the restrictions of the other brokers.
    pub(crate) fn send_restrictions(&mut self, host: usize) {
        let others = self.settings.bounds.iter().filter(|(bound, _)| **bound != host);
        let told = others.map(|(&other, bound)| (self.hosts[other].id, bound.clone())).collect::<Vec<_>>();
        for (broker, bound) in told {
            self.feed(host, Input::Bound { broker, bound: Some(bound) });
        }
    }
}
