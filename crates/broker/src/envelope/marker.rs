//! Brokers announce their group members in the same filter sets as all other interest.
//!
//! A group's filter has an extra constraint, the **marker**, on an attribute that no event has. No event
//! therefore matches the filter as a subscription. The attribute's name encodes the group, the broker, and
//! the number of members that have this filter.

use super::is_mark;
use super::reserved::attribute::{GROUP_PREFIX, INTERNAL_PREFIX};
use crate::{AnnouncedFilter, BrokerId};
use enroute_filter::{Conjunction, Constraint, Filter, Test};
use std::sync::Arc;

/// The most bytes in the name of a group and the name of its ordering key together.
pub(crate) const MAX_GROUP_NAME_BYTES: usize = 200;

/// Describes the members of a group at one broker that share a filter.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GroupMarker {
    pub(crate) group: Arc<str>,
    pub(crate) broker: BrokerId,
    /// Their approximate number.
    pub(crate) members: u32,
    /// The group's ordering key.
    pub(crate) ordering_key: Option<Arc<str>>,
}

impl GroupMarker {
    /// Adds this marker to a member's filter, for announcing it.
    pub(crate) fn attach(&self, conjunction: &Conjunction) -> Option<Conjunction> {
        let GroupMarker { group, broker, members, ordering_key } = self;
        // Without the leading zero, release 0.1.7 does not wait for the confirmations of keyed assignments.
        let flag = if ordering_key.is_some() { "0" } else { "" };
        let ordering_key = ordering_key.as_deref().unwrap_or_default();
        let name = format!("{GROUP_PREFIX}{broker}\u{1}{flag}{members}\u{1}{ordering_key}\u{1}{group}");
        let marker = Constraint::new(name, Test::Present);
        Conjunction::new(conjunction.constraints().iter().cloned().chain([marker]))
    }

    /// Splits an announced filter into its marker and the member's filter. Returns `None` if it has no marker.
    pub(crate) fn detach(filter: &AnnouncedFilter) -> Option<(GroupMarker, Conjunction)> {
        if !has_group_marker(filter) {
            return None;
        }
        let conjunction = filter.conjunction().ok()?;
        let (first, rest) = conjunction.constraints().split_first()?;
        let mut parts = first.attribute().strip_prefix(GROUP_PREFIX)?.splitn(4, '\u{1}');
        let broker = BrokerId(u64::from_str_radix(parts.next()?, 16).ok()?);
        let members = parts.next()?.parse().ok()?;
        let ordering_key = parts.next().filter(|ordering_key| !ordering_key.is_empty()).map(Into::into);
        let marker = GroupMarker { group: parts.next()?.into(), broker, members, ordering_key };
        Some((marker, Conjunction::new(rest.iter().cloned())?))
    }
}

/// Whether an announced filter belongs to a group. Most do not, so this check avoids decoding the filter.
pub(crate) fn has_group_marker(filter: &AnnouncedFilter) -> bool {
    let begin = &filter.0[..filter.0.len().min(GROUP_PREFIX.len() + 16)];
    begin.windows(GROUP_PREFIX.len()).any(|bytes| bytes == GROUP_PREFIX.as_bytes())
}

/// An announced filter without its group marker, if it has one.
pub(crate) fn without_marker(filter: &AnnouncedFilter) -> Conjunction {
    GroupMarker::detach(filter).map_or_else(|| filter.or_always(), |(_, conjunction)| conjunction)
}

/// Whether a filter uses the reserved marker attribute, which clients may not do.
pub(crate) fn uses_reserved_attribute(filter: &Filter) -> bool {
    let mut firsts = filter.conjunctions().iter().filter_map(|conjunction| conjunction.constraints().first());
    firsts.any(|first| first.attribute().starts_with(INTERNAL_PREFIX))
}

/// Whether an announced conjunction has a reserved attribute that is not the mark of a test, such as a group's marker.
pub(crate) fn has_reserved_constraint(conjunction: &Conjunction) -> bool {
    let mut names = conjunction.constraints().iter().map(Constraint::attribute);
    names.any(|name| name.starts_with(INTERNAL_PREFIX) && !is_mark(name))
}

/// Rounds a member count down to three significant bits, so that not every join or leave is announced to all brokers.
pub(crate) fn round_member_count(members: usize) -> u32 {
    let members = u32::try_from(members).unwrap_or(u32::MAX);
    let dropped = (u32::BITS - members.leading_zeros()).saturating_sub(3);
    members >> dropped << dropped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_round_trips() {
        let filter = Filter::parse("kind = 'image' and size > 5").unwrap();
        for ordering_key in [None, Some("customer".into())] {
            let marker =
                GroupMarker { group: "resize / small".into(), broker: BrokerId(0xe5), members: 12, ordering_key };
            let marked = marker.attach(&filter.conjunctions()[0]).unwrap();
            assert!(uses_reserved_attribute(&marked.clone().into()) && !uses_reserved_attribute(&filter));
            let announced = AnnouncedFilter::of(&marked);
            assert_eq!(GroupMarker::detach(&announced), Some((marker, filter.conjunctions()[0].clone())));
            assert_eq!(without_marker(&announced), filter.conjunctions()[0]);
        }
        let plain = AnnouncedFilter::of(&filter.conjunctions()[0]);
        assert_eq!((GroupMarker::detach(&plain), without_marker(&plain)), (None, filter.conjunctions()[0].clone()));
    }

    #[test]
    fn small_member_counts_are_exact() {
        let told: Vec<u32> = [0, 1, 7, 8, 9, 10, 13, 100, 5_000].map(round_member_count).to_vec();
        assert_eq!(told, [0, 1, 7, 8, 8, 10, 12, 96, 4_096]);
    }
}
