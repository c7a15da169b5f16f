//! Members at restricted leaf brokers. Such a member is chosen only for events that its leaf may read, so that it
//! takes nothing away from the other members.

use super::{Consumer, Groups, Target};
use crate::LinkId;
use crate::overlay::interest::Network;
use crate::requests::Requests;
use enroute_filter::{Event, Filter, Limits};
use std::sync::Arc;

impl Groups {
    /// The members here that want an event and may read it, with their groups.
    pub(super) fn matching_members(&mut self, event: &Event) -> Vec<(Arc<str>, Target)> {
        let wanting = self.index.matches(event).into_iter().map(|(group, target, _)| (group, target));
        let readers = wanting.filter(|(_, target)| match target {
            Target::Pool(_) => true,
            Target::Leaf(link) => self.readable.get(link).into_iter().flatten().all(|filter| filter.matches(event)),
        });
        readers.collect()
    }

    /// Narrows a member's filter to the rights of its leaf, so that other brokers do not send the rest here. If the
    /// result would be too large, the filter stays wider and [`Groups::matching_members`] checks each event.
    pub(super) fn readable_part(&self, link: LinkId, requested: &Filter) -> Filter {
        let rights = self.readable.get(&link).into_iter().flatten();
        rights.fold(requested.clone(), |filter, right| filter.and(right, &Limits::default()).unwrap_or(filter))
    }

    /// From now on, the leaf broker on a link may read only the events that match all of these filters.
    pub(crate) fn on_leaf_rights(
        &mut self,
        link: LinkId,
        readable: Vec<Filter>,
        requests: &mut Requests,
        net: &mut Network,
    ) {
        if !net.interest.leaves.has_link(link) || self.readable.get(&link).map_or(&[][..], Vec::as_slice) == readable {
            return;
        }
        self.readable.insert(link, readable);
        let names: Vec<Arc<str>> = self.local.keys().cloned().collect();
        for name in names {
            self.narrow_members(&name, link, net);
            self.rebalance(&name, requests, net);
        }
    }

    pub(crate) fn on_leaf_gone(&mut self, link: LinkId) {
        self.readable.remove(&link);
    }

    fn narrow_members(&mut self, name: &Arc<str>, link: LinkId, net: &mut Network) {
        let consumer = Consumer::Leaf(link);
        let filters = self.local.get(name).map(|group| group.filters_of(consumer)).unwrap_or_default();
        for (number, old) in filters {
            let mut new = old.clone();
            new.filter = self.readable_part(link, &old.requested);
            // The new filter is announced first, so that the part that both have is never withdrawn.
            net.interest.update_member_filter(name, &new, true, &mut net.router, &mut net.cx);
            net.interest.update_member_filter(name, &old, false, &mut net.router, &mut net.cx);
            let id = net.cx.new_subscription_id();
            let key = (name.clone(), Target::Leaf(link), number);
            self.index.remove(&key);
            self.index.insert_for_peer(id, key, &Arc::new(new.filter.clone()));
            if let Some(group) = self.local.get_mut(name) {
                group.replace_filter(consumer, number, new);
            }
        }
    }
}
