//! Groups, also known as queue groups: clients at any brokers share the work, and an event that several members want
//! goes to only one of them.
//!
//! The core broker at which an event enters the core is its **chooser**. For each group, it selects one broker with
//! members that want the event, and sends it an **assignment**, which that broker delivers to one member. If no member
//! has room for some time, the assignment returns to the chooser, which selects again. An assignment is in one place at
//! a time and is never copied, so no failure can duplicate it.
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

/// A local recipient of a group's assignments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Consumer {
    Client(ClientId),
    /// The leaf broker on a link, on behalf of the members at and below it.
    Leaf(LinkId),
}

/// Identifies a member's filter by its group, its consumer and its id.
type FilterKey = (Arc<str>, Consumer, u64);

/// The state of all groups.
#[derive(Debug, Default)]
pub(crate) struct Groups {
    local: BTreeMap<Arc<str>, Group>,
    /// The filters of the local members.
    index: FilterIndex<FilterKey>,

    remote_members: RemoteMembers,
    /// The number of deliveries to local members.
    deliveries: u64,
    keyed: Keyed,
    /// For each restricted leaf broker, the filters that an event must all match for the leaf to read it.
    readable: BTreeMap<LinkId, Vec<Filter>>,
}

impl Groups {
    /// Whether any local or remote member wants an event.
    pub(crate) fn matches_any(&mut self, event: &Event) -> bool {
        !self.index.matches(event).is_empty() || self.remote_members.matches_any(event)
    }

    /// Removes all remote members, because the interest of all other brokers is about to be synchronised again.
    pub(crate) fn clear_remote_members(&mut self) {
        self.remote_members = RemoteMembers::default();
    }

    /// The status of each group that has local members or waiting assignments.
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

    /// Applies changes in the interest of other brokers to the remote members.
    pub(crate) fn update_remote_members(&mut self, changes: &Changes, requests: &mut Requests, net: &mut Network) {
        let before = self.remote_members.count();
        changes.added.iter().for_each(|(filter, _)| self.remote_members.insert(filter));
        if self.remote_members.count() > before && !self.local.is_empty() {
            self.reassign_orphans(requests, net);
        }
        changes.removed.iter().for_each(|(filter, _)| self.remote_members.remove(filter));
    }
}
