//! Announces the filters of the group members at and below this broker.

use super::Interests;
use crate::context::Context;
use crate::envelope::{GroupMarker, round_member_count};
use crate::overlay::routing::Router;
use enroute_covering::RootChange;
use enroute_filter::{Conjunction, Filter};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The filter of one or more group members.
#[derive(Clone, Debug)]
pub(crate) struct MemberFilter {
    /// The part of `requested` that the members may read.
    pub(crate) filter: Filter,
    pub(crate) requested: Filter,
    /// Whether the members acknowledge keyed assignments.
    pub(crate) confirms: bool,
    /// The number of members with this filter.
    pub(crate) members: usize,
    /// The attribute that is their ordering key.
    pub(crate) ordering_key: Option<Arc<str>>,
}

/// The number of members for each group, ordering key and conjunction.
pub(super) type MemberCounts = BTreeMap<(Arc<str>, Option<Arc<str>>, Conjunction), usize>;

impl Interests {
    /// Adds or removes a member filter, and announces the change.
    pub(crate) fn update_member_filter(
        &mut self,
        group: &Arc<str>,
        MemberFilter { filter, members, ordering_key, .. }: &MemberFilter,
        is_added: bool,
        router: &mut Router,
        cx: &mut Context,
    ) {
        let mut marked = RootChange::default();
        let mut plain = RootChange::default();
        let broker = cx.identity.id;
        let mark = |members| GroupMarker { group: group.clone(), broker, members, ordering_key: ordering_key.clone() };
        for conjunction in filter.conjunctions() {
            let conjunction = self.marked_members.update(conjunction, is_added);
            let wish = self.members.entry((group.clone(), ordering_key.clone(), conjunction.clone())).or_default();
            let before =
                std::mem::replace(wish, if is_added { *wish + members } else { wish.saturating_sub(*members) });
            let now = *wish;
            if now == 0 {
                self.members.remove(&(group.clone(), ordering_key.clone(), conjunction.clone()));
            }
            match (before, now) {
                (0, 0) => {}
                (0, _) => plain.added.push(Arc::new(conjunction.clone())),
                (_, 0) => plain.removed.push(Arc::new(conjunction.clone())),
                _ => {}
            }
            let [before, now] = [before, now].map(round_member_count);
            if before != now {
                let on = |members| mark(members).attach(&conjunction).filter(|_| members > 0).map(Arc::new);
                marked.added.extend(on(now));
                marked.removed.extend(on(before));
            }
        }
        self.announce_group_change(&marked, &plain, router, cx);
    }

    /// The conjunctions of all members.
    pub(super) fn member_filters(&self) -> impl Iterator<Item = &Conjunction> {
        self.members.keys().map(|(_, _, conjunction)| conjunction)
    }
}
