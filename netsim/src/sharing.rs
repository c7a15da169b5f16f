//! The oracle of groups: of each event a group gets one copy at most, whatever fails; and in a network at rest, one.

use crate::book::Book;
use enroute_filter::{Event, Filter};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A client and its group.
pub(crate) type Member = (usize, Arc<str>);

/// What a member wants.
#[derive(Clone, Debug)]
struct Membership {
    filter: Filter,
    /// The moment since when it must be reckoned with.
    answered: Option<u64>,
}

/// See the module's page.
#[derive(Debug, Default)]
pub(crate) struct Sharing {
    members: BTreeMap<Member, Membership>,
    /// All filters that members have had.
    wanted: BTreeMap<Member, Vec<Filter>>,
    /// Who has got which publication, by group.
    came: BTreeMap<(usize, Arc<str>), usize>,
}

impl Sharing {
    /// Whether a name is that of a group.
    pub(crate) fn is_group(&self, name: &str) -> bool {
        self.wanted.keys().any(|(_, group)| **group == *name)
    }

    pub(crate) fn join(&mut self, member: &Member, filter: &Filter) {
        self.members.insert(member.clone(), Membership { filter: filter.clone(), answered: None });
        self.wanted.entry(member.clone()).or_default().push(filter.clone());
    }

    pub(crate) fn answered(&mut self, member: &Member, moment: u64) {
        self.members.get_mut(member).into_iter().for_each(|membership| membership.answered = Some(moment));
    }

    pub(crate) fn leave(&mut self, member: &Member) {
        self.members.remove(member);
    }

    /// A member gets a publication.
    pub(crate) fn delivered(&mut self, member: &Member, number: usize, event: &Event, book: &mut Book) {
        let (client, group) = member;
        if let Some(other) = self.came.insert((number, group.clone()), *client) {
            book.verdict_mut(*client).duplicates += 1;
            book.complain(format!(
                "group {group} received publication {number} twice: client {other}, then client {client}"
            ));
        }
        let is_wanted = self.wanted.get(member).is_some_and(|all| all.iter().any(|filter| filter.matches(event)));
        if !is_wanted {
            book.verdict_mut(*client).wrong += 1;
            book.complain(format!(
                "client {client} of group {group} received publication {number} without a matching filter"
            ));
        }
    }

    /// A member has left before it took a publication.
    pub(crate) fn not_taken(&mut self, number: Option<usize>, group: &Arc<str>) {
        number.into_iter().for_each(|number| _ = self.came.remove(&(number, group.clone())));
    }

    /// Whether some member anywhere wants an event.
    pub(crate) fn wants(&self, event: &Event) -> bool {
        self.members.values().any(|membership| membership.filter.matches(event))
    }

    /// A publication of a network at rest is over. Each group must have got it that has a member who wanted it at that `moment`, in reach.
    pub(crate) fn judge(
        &self,
        (number, event, moment): (usize, &Event, u64),
        is_in_reach: impl Fn(usize) -> bool,
        book: &mut Book,
    ) {
        for ((client, group), Membership { filter, answered }) in &self.members {
            let must = answered.is_some_and(|answered| answered < moment) && filter.matches(event);
            if must && is_in_reach(*client) && !self.came.contains_key(&(number, group.clone())) {
                book.verdict_mut(*client).missed += 1;
                book.complain(format!("group {group} missed publication {number}, which matches its member {client}"));
            }
        }
    }
}
