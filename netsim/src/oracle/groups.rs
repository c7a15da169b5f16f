//! The oracle for queue groups. A group receives each event at most once despite faults, and exactly once in a
//! converged network.

use crate::oracle::history::History;
use enroute_filter::{Event, Filter};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A client and its group.
pub(crate) type Member = (usize, Arc<str>);

/// A member's filter.
#[derive(Clone, Debug)]
struct Membership {
    filter: Filter,
    /// The moment of its confirmation.
    answered: Option<u64>,
}

/// The members and deliveries of all groups.
#[derive(Debug, Default)]
pub(crate) struct GroupOracle {
    members: BTreeMap<Member, Membership>,
    /// All filters that members have had.
    wanted: BTreeMap<Member, Vec<Filter>>,
    /// The client that received each publication, per group.
    came: BTreeMap<(usize, Arc<str>), usize>,
}

impl GroupOracle {
    pub(crate) fn is_used(&self) -> bool {
        !self.wanted.is_empty()
    }

    /// Whether a name is that of a group.
    pub(crate) fn is_group(&self, name: &str) -> bool {
        self.wanted.keys().any(|(_, group)| **group == *name)
    }

    pub(crate) fn join(&mut self, member: &Member, filter: &Filter) {
        self.members.insert(member.clone(), Membership { filter: filter.clone(), answered: None });
        self.wanted.entry(member.clone()).or_default().push(filter.clone());
    }

    pub(crate) fn answered(&mut self, member: &Member, moment: u64) {
        if let Some(membership) = self.members.get_mut(member) {
            membership.answered = Some(moment);
        }
    }

    pub(crate) fn leave(&mut self, member: &Member) {
        self.members.remove(member);
    }

    /// Records and checks a delivery to a member.
    pub(crate) fn delivered(&mut self, member: &Member, number: usize, event: &Event, history: &mut History) {
        let (client, group) = member;
        if let Some(other) = self.came.insert((number, group.clone()), *client) {
            history.verdict_mut(*client).duplicates += 1;
            history.complain(format!(
                "group {group} received publication {number} twice: client {other}, then client {client}"
            ));
        }
        let is_wanted = self.wanted.get(member).is_some_and(|all| all.iter().any(|filter| filter.matches(event)));
        if !is_wanted {
            history.verdict_mut(*client).wrong += 1;
            history.complain(format!(
                "client {client} of group {group} received publication {number} without a matching filter"
            ));
        }
    }

    /// Records that a member has left without processing a publication.
    pub(crate) fn released(&mut self, number: Option<usize>, group: &Arc<str>) {
        if let Some(number) = number {
            self.came.remove(&(number, group.clone()));
        }
    }

    /// Whether any member's filter matches an event.
    pub(crate) fn wants(&self, event: &Event) -> bool {
        self.members.values().any(|membership| membership.filter.matches(event))
    }

    /// Checks a finished publication of a converged network. Each group with a reachable member that matched it at
    /// `moment` must have received it.
    pub(crate) fn judge(
        &self,
        number: usize,
        event: &Event,
        moment: u64,
        is_in_reach: impl Fn(usize) -> bool,
        history: &mut History,
    ) {
        for ((client, group), Membership { filter, answered }) in &self.members {
            let must = answered.is_some_and(|answered| answered < moment) && filter.matches(event);
            if must && is_in_reach(*client) && !self.came.contains_key(&(number, group.clone())) {
                history.verdict_mut(*client).missed += 1;
                history
                    .complain(format!("group {group} missed publication {number}, which matches its member {client}"));
            }
        }
    }
}
