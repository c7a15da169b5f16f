//! Finds the diallers that cannot choose another link, such as those behind a firewall.
//!
//! Such a dialler demands a link that this broker has closed, although it has another path. It must do so twice in a
//! row, because a single demand can come from a view that does not show that path yet.

use super::Member;
use crate::BrokerId;
use std::collections::BTreeMap;

/// The brokers whose links this one has closed.
#[derive(Debug, Default)]
pub struct Demands(BTreeMap<BrokerId, Closed>);

#[derive(Debug)]
struct Closed {
    incarnation: Option<u64>,
    has_demanded: bool,
}

fn incarnation_of(member: &Member) -> Option<u64> {
    member.record.as_ref().map(|record| record.version.incarnation)
}

impl Demands {
    pub fn on_closed(&mut self, id: BrokerId, member: Option<&Member>) {
        self.0.entry(id).or_insert(Closed { incarnation: member.and_then(incarnation_of), has_demanded: false });
    }

    /// Forgets the brokers that have restarted or are no longer known.
    pub fn update<'a>(&mut self, member: impl Fn(&BrokerId) -> Option<&'a Member>) {
        self.0.retain(|id, closed| member(id).map(incarnation_of) == Some(closed.incarnation));
    }

    /// Records a new link, and returns whether it has the [reason](super::Reason) `Demanded`.
    pub fn on_link_up(&mut self, id: BrokerId, member: Option<&Member>, is_demanded: bool) -> bool {
        let counts = is_demanded && member.is_some_and(|it| it.reachable);
        self.0.get_mut(&id).is_some_and(|closed| std::mem::replace(&mut closed.has_demanded, counts) && counts)
    }
}
