//! Groups: clients that share the work, at any brokers. An event that several of them want goes to one.
//!
//! The core broker at which an event enters the core **chooses**, for each group, one broker that has members who want it; the event's
//! **share** for the group goes there, and to one member. If no member has room for some time the share goes back, and the chooser
//! chooses again. A share is in one place at a time and is never copied, so that no failure makes two of it.
//!
//! - The [envelope](crate::envelope) defines how brokers announce their members and how assignments travel.
//! - [`order`] assigns the values of an ordering key to members, and [`keyed`] keeps their order when members change.
//! - `choice.rs` is the chooser's part, `members.rs` the members' broker's.
//! - A leaf broker is to its parent so many members. What is published at or below one goes up, and is shared out by the core.

mod chooser;
mod keyed;

mod hashing;
mod members;
mod queues;
mod rights;

use crate::common::FilterIndex;
use crate::interest::Network;
use crate::requests::Requests;
use crate::{Changes, ClientId, GroupStatus, LinkId};
use chooser::RemoteMembers;
use enroute_filter::{Event, Filter};
use keyed::Keyed;
use members::Group;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Who takes shares of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Consumer {
    Client(ClientId),
    /// The leaf broker at the other end of a link, for members there and below.
    Leaf(LinkId),
}

/// A filter of a member: its group, whose it is, and a number that tells several apart.
type FilterKey = (Arc<str>, Consumer, u64);

/// All that is known of groups.
#[derive(Debug, Default)]
pub(crate) struct Groups {
    local: BTreeMap<Arc<str>, Group>,
    /// What the members here want.
    index: FilterIndex<FilterKey>,

    remote_members: RemoteMembers,
    /// Counts what members here have been given.
    deliveries: u64,
    keyed: Keyed,
    /// For each restricted leaf broker, the filters that an event must all match for the leaf to read it.
    readable: BTreeMap<LinkId, Vec<Filter>>,
}

impl Groups {
    /// Whether a member anywhere wants an event.
    pub(crate) fn matches_any(&mut self, event: &Event) -> bool {
        !self.index.matches(event).is_empty() || self.remote_members.matches_any(event)
    }

    /// What all other brokers want has been forgotten, to hear it anew.
    pub(crate) fn clear_remote_members(&mut self) {
        self.remote_members = RemoteMembers::default();
    }

    /// How each group that has members here stands.
    pub(crate) fn status(&self) -> Vec<GroupStatus> {
        let Keyed { outbound, inbound, .. } = &self.keyed;
        let names: BTreeSet<_> = self.local.keys().chain(outbound.groups()).collect();
        let status = |name: &Arc<str>| {
            let mut status = self.local.get(name).unwrap_or(&Group::default()).status(name);
            status.waiting += (outbound.backlog(name).assignments + inbound.backlog(name).assignments) as u64;
            status
        };
        names.into_iter().map(status).collect()
    }

    /// What other brokers want has changed, and perhaps what members of groups there do.
    pub(crate) fn update_remote_members(&mut self, changes: &Changes, requests: &mut Requests, net: &mut Network) {
        let before = self.remote_members.count();
        changes.added.iter().for_each(|(filter, _)| self.remote_members.insert(filter));
        if self.remote_members.count() > before && !self.local.is_empty() {
            self.reassign_orphans(requests, net);
        }
        changes.removed.iter().for_each(|(filter, _)| self.remote_members.remove(filter));
    }
}
