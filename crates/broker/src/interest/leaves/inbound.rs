//! What leaf brokers tell of themselves: what they want, and what they may publish.
//!
//! To its parent a leaf is much like a client: what it wants stands in the same matcher, what it may publish widens the
//! same scope.

use super::Leaf;
use crate::broker::Broker;
use crate::common::Room;
use crate::envelope::is_of_group;
use crate::interest::Asker;
use crate::interest::Source;
use crate::interest::sync::receiver::Taken;
use crate::interest::sync::sender::MOST_STEPS;
use crate::routing::ScopeView;
use crate::{AnnouncedFilter, CloseReason, Interest, LinkId, Scope};
use enroute_covering::RootChange;
use enroute_filter::{Conjunction, Filter};
use enroute_matcher::SubscriptionId;
use std::sync::Arc;

impl Broker {
    pub(super) fn on_leaf_interest(&mut self, link: LinkId, interest: Interest) {
        let Interest { scope_version, part } = interest;
        let step = part.version;
        let limit = self.config.filters_per_broker;
        let Some(Leaf { interest: received, filters, .. }) = self.leaves.by_link.get_mut(&link) else { return };
        let last_id = self.clients.last_id();
        let (taken, changes) =
            received.take(scope_version, part, limit, |step| (filters.change(step, last_id), filters.len()));
        let is_right = taken == Taken::Part || received.right;
        let [added, removed] = [&changes.added, &changes.removed].map(|filters| read_all(filters));
        let readable = changes.added.iter().filter(|(filter, _)| !is_of_group(filter)).count() == added.len();
        let good = readable && is_right && self.interests.asked_by_leaf(link) < MOST_STEPS;
        // First, so that what is told of members is judged by what the leaf wants besides.
        self.change_leaf_interest(link, added, removed);
        self.note_members_of_leaf(link, &changes.added, true);
        self.note_members_of_leaf(link, &changes.removed, false);
        if taken == Taken::TooMany {
            let what = format!("the announced subscriptions exceed the limit of {limit} filters");
            return self.close(link, CloseReason::Violation(what));
        }
        if !good {
            let what =
                "the leaf's subscription update is malformed, fails its digest, or did not wait for an acknowledgement";
            return self.close(link, CloseReason::Violation(what.into()));
        }
        if taken == Taken::Step {
            let everything = Arc::new(Filter::always());
            self.await_force(Asker::Leaf { link, step }, everything);
        }
    }

    fn change_leaf_interest(&mut self, link: LinkId, added: Vec<Known>, removed: Vec<Known>) {
        added.iter().for_each(|(conjunction, id)| self.clients.subscribers.insert_of_leaf(link, *id, conjunction));
        removed.iter().for_each(|(_, id)| self.clients.subscribers.remove_of_leaf(*id));
        let roots = self.interests.change_of_leaf(&added, &removed);
        let [added, removed] = [added, removed].map(|known| known.into_iter().map(|(it, _)| it).collect());
        self.tell_interest(Source::Leaf(link), &RootChange { added, removed }, &roots);
        self.settle_soon();
    }

    pub(super) fn on_leaf_scope(&mut self, link: LinkId, version: u64, scope: &Scope) {
        *self.clients.last_id() += 1;
        let number = *self.clients.last_id();
        let Some(leaf) = self.leaves.by_link.get_mut(&link) else { return };
        if version <= leaf.scope_version {
            return self
                .close(link, CloseReason::Violation("the leaf's advertised filters have an outdated version".into()));
        }
        leaf.scope_version = version;
        let scope = ScopeView::read(scope);
        let before = std::mem::replace(&mut leaf.scope, scope.clone());
        let number_before = std::mem::replace(&mut leaf.scope_number, number);
        self.replace_scope_of_leaf((number_before, &before), (number, &scope));
        self.quench(link, version);
    }

    /// A leaf is gone, with all it wanted.
    pub(crate) fn forget_leaf(&mut self, link: LinkId) {
        let Some(leaf) = self.leaves.remove(link) else { return };
        self.drop_waits_of_leaf(link);
        self.end_streams_below(link);
        self.on_gone(leaf.id);
        self.leaves.forgotten.push_back((link, leaf.filters));
        self.forget_wants();
        self.retire_scope_of_leaf(leaf.scope_number, &leaf.scope);
        self.on_quenching_ended();
        self.scopes_changed();
    }

    /// Forgets as much as there is room for of what leaves wanted that are gone.
    pub(crate) fn forget_leaves(&mut self, room: &mut Room) {
        while !room.is_full()
            && let Some((link, mut filters)) = self.leaves.forgotten.pop_front()
        {
            let some = filters.take_some(room);
            if filters.len() > 0 {
                self.leaves.forgotten.push_front((link, filters));
            }
            self.change_leaf_interest(link, Vec::new(), read_all(&some));
            self.note_members_of_leaf(link, &some, false);
        }
    }
}

/// A conjunction with the id that it is known by here.
type Known = (Arc<Conjunction>, SubscriptionId);

/// Those that can be read, but not what members of groups want.
fn read_all(filters: &[(AnnouncedFilter, SubscriptionId)]) -> Vec<Known> {
    let filters = filters.iter().filter(|(filter, _)| !is_of_group(filter));
    filters.filter_map(|(filter, id)| Some((Arc::new(filter.conjunction().ok()?), *id))).collect()
}
