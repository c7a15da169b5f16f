//! How brokers tell each other of the members of groups: in the same sets of filters as all that they want.
//!
//! A filter of a group has one more constraint, on an attribute that no event has. So brokers that do not know groups hold it, and
//! nothing matches it. The attribute's name says which group it is, at which broker, and how many members want this.

use super::reserved::attribute::{GROUP_PREFIX, INTERNAL_PREFIX};
use crate::{AnnouncedFilter, BrokerId};
use enroute_filter::{Conjunction, Constraint, Filter, Test};
use std::sync::Arc;

/// Bytes that the names of a group and of the attribute that orders it may have together.
pub(crate) const MAX_NAMES: usize = 200;

/// Members of a group at one broker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Mark {
    pub(crate) group: Arc<str>,
    pub(crate) broker: BrokerId,
    /// How many they are, about.
    pub(crate) members: u32,
    /// The attribute whose values each go to one member.
    pub(crate) by: Option<Arc<str>>,
    /// Whether the broker confirms [keyed](crate::groups) shares. It is written as a leading zero of `members`, which
    /// brokers of release 0.1.1 read as the same number.
    pub(crate) confirms: bool,
}

impl Mark {
    /// A filter of the group, as it is announced.
    pub(crate) fn put_on(&self, conjunction: &Conjunction) -> Option<Conjunction> {
        let Mark { group, broker, members, by, confirms } = self;
        let (flag, by) = (if *confirms { "0" } else { "" }, by.as_deref().unwrap_or_default());
        let name = format!("{GROUP_PREFIX}{broker}\u{1}{flag}{members}\u{1}{by}\u{1}{group}");
        let mark = Constraint::new(name, Test::Present);
        Conjunction::new(conjunction.constraints().iter().cloned().chain([mark]))
    }

    /// The mark of an announced filter, and the filter without it; none if it is no group's.
    pub(crate) fn take_off(filter: &AnnouncedFilter) -> Option<(Mark, Conjunction)> {
        if !is_of_group(filter) {
            return None;
        }
        let conjunction = filter.conjunction().ok()?;
        let (first, rest) = conjunction.constraints().split_first()?;
        let mut parts = first.attribute().strip_prefix(GROUP_PREFIX)?.splitn(4, '\u{1}');
        let broker = BrokerId(u64::from_str_radix(parts.next()?, 16).ok()?);
        let count = parts.next()?;
        let (members, confirms) = (count.parse().ok()?, count.starts_with('0'));
        let by = parts.next().filter(|by| !by.is_empty()).map(Into::into);
        let mark = Mark { group: parts.next()?.into(), broker, members, by, confirms };
        Some((mark, Conjunction::new(rest.iter().cloned())?))
    }
}

/// Whether a filter that has been announced is of a group: mostly it is not, and need not be read to see that.
pub(crate) fn is_of_group(filter: &AnnouncedFilter) -> bool {
    let begin = &filter.0[..filter.0.len().min(GROUP_PREFIX.len() + 16)];
    begin.windows(GROUP_PREFIX.len()).any(|bytes| bytes == GROUP_PREFIX.as_bytes())
}

/// What a filter that has been announced lets through, whoever it is for.
pub(crate) fn without_mark(filter: &AnnouncedFilter) -> Conjunction {
    Mark::take_off(filter).map_or_else(|| filter.or_always(), |(_, conjunction)| conjunction)
}

/// Whether a client pretends to be a broker.
pub(crate) fn is_marked(filter: &Filter) -> bool {
    let mut firsts = filter.conjunctions().iter().filter_map(|conjunction| conjunction.constraints().first());
    firsts.any(|first| first.attribute().starts_with(INTERNAL_PREFIX))
}

/// So many members are told of for as many as there are: not each one that comes or goes is news to everybody.
pub(crate) fn about(members: usize) -> u32 {
    let members = u32::try_from(members).unwrap_or(u32::MAX);
    let dropped = (u32::BITS - members.leading_zeros()).saturating_sub(3);
    members >> dropped << dropped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_comes_off_as_it_was_put_on() {
        let filter = Filter::parse("kind = 'image' and size > 5").unwrap();
        for by in [None, Some("customer".into())] {
            let confirms = by.is_some();
            let mark = Mark { group: "resize / small".into(), broker: BrokerId(0xe5), members: 12, by, confirms };
            let marked = mark.put_on(&filter.conjunctions()[0]).unwrap();
            assert!(is_marked(&marked.clone().into()) && !is_marked(&filter));
            let announced = AnnouncedFilter::of(&marked);
            assert_eq!(Mark::take_off(&announced), Some((mark, filter.conjunctions()[0].clone())));
            assert_eq!(without_mark(&announced), filter.conjunctions()[0]);
        }
        let plain = AnnouncedFilter::of(&filter.conjunctions()[0]);
        assert_eq!((Mark::take_off(&plain), without_mark(&plain)), (None, filter.conjunctions()[0].clone()));
    }

    #[test]
    fn few_members_are_told_exactly() {
        let told: Vec<u32> = [0, 1, 7, 8, 9, 10, 13, 100, 5_000].map(about).to_vec();
        assert_eq!(told, [0, 1, 7, 8, 8, 10, 12, 96, 4_096]);
    }
}
