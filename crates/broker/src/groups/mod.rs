//! Groups, also known as queue groups: clients at any brokers share the work, and an event that several members want
//! goes to only one of them.
//!
//! The core broker at which an event enters the core is its **chooser**. For each group, it selects one broker with
//! members that want the event, and sends it an **assignment**, which that broker delivers to one member. If no member
//! has room for some time, the assignment returns to the chooser, which selects again. An assignment is in one place at
//! a time and is never copied, so no failure can duplicate it.
//!
//! - The [envelope](crate::envelope) defines how brokers announce their members and how assignments travel.
//! - [`hashing`] maps the values of an ordering key to members, and [`keyed`] keeps their order when members change.
//! - [`chooser`] is the chooser's side, and [`members`] is the side of the members' broker.
//! - To its parent, a leaf broker counts as the members at and below it. Events that are published at or below a leaf
//!   go upstream, and the core assigns them.

mod chooser;
mod hashing;
mod keyed;
mod members;
mod queues;
mod rights;

use crate::common::{Batch, Expense, FilterIndex};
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
    /// The [untested](Groups::untested) events of remote members that have been cleared.
    earlier_untested: u64,
    keyed: Keyed,
    /// For each restricted leaf broker, the filters that an event must all match for the leaf to read it.
    readable: BTreeMap<LinkId, Vec<Filter>>,
}

impl Groups {
    /// Whether any local or remote member wants an event.
    pub(crate) fn matches_any(&mut self, event: &Event) -> bool {
        !self.index.matches(event).is_empty() || self.remote_members.matches_any(event)
    }

    pub(crate) fn match_batch(&mut self, batch: &mut Batch) {
        self.index.match_batch(batch);
        self.remote_members.index.match_batch(batch);
    }

    /// Removes all remote members, because the interest of all other brokers is about to be synchronised again.
    pub(crate) fn clear_remote_members(&mut self) {
        self.earlier_untested += std::mem::take(&mut self.remote_members).index.untested();
    }

    /// See [`PeerIndex::untested`](crate::common::PeerIndex::untested).
    pub(crate) fn untested(&self) -> u64 {
        self.earlier_untested + self.remote_members.index.untested() + self.index.untested()
    }

    pub(crate) fn most_expensive(&self) -> Option<Expense<'_>> {
        self.index.most_expensive(|(group, ..)| format!("a member of the queue group '{group}'"))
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
        for (filter, _) in &changes.added {
            self.remote_members.insert(filter);
        }
        if self.remote_members.count() > before && !self.local.is_empty() {
            self.reassign_orphans(requests, net);
        }
        for (filter, _) in &changes.removed {
            self.remote_members.remove(filter);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::Output;
    use crate::{Config, RequestId, Sharing};

    /// A group of two members with room for one event each, after three events.
    fn busy_group() -> (Groups, Requests, Network) {
        let (mut groups, mut requests) = (Groups::default(), Requests::default());
        let mut net = Network::for_test("here", Config::default());
        for client in [ClientId(1), ClientId(2)] {
            let sharing = Sharing { at_once: 1, by: None };
            groups.on_join((client, RequestId(1)), &"jobs".into(), Filter::always(), sharing, &mut requests, &mut net);
        }
        for _ in 0..3 {
            let (id, event) = (net.cx.next_event_id(), Event::builder().build().expect("an event"));
            groups.assign(id, &event, &mut requests, &mut net);
        }
        (groups, requests, net)
    }

    /// The client and the event's sequence number of each delivery.
    fn deliveries(net: &Network) -> Vec<(u64, u64)> {
        let delivery = |output: &Output| match output {
            Output::DeliverDurably { client, delivery, .. } => Some((client.0, delivery.id.sequence)),
            _ => None,
        };
        net.cx.out.iter().filter_map(delivery).collect()
    }

    #[test]
    fn an_event_waits_until_a_member_has_room() {
        let (mut groups, mut requests, mut net) = busy_group();
        assert_eq!(deliveries(&net), [(1, 1), (2, 2)]);
        groups.acknowledge_assignment(ClientId(2), &"jobs".into(), net.cx.own_position(2), &mut requests, &mut net);
        assert_eq!(deliveries(&net), [(1, 1), (2, 2), (2, 3)]);
    }

    #[test]
    fn a_member_that_leaves_returns_its_event_and_one_that_disconnects_loses_it() {
        let (mut groups, mut requests, mut net) = busy_group();
        groups.leave_group(ClientId(1), &"jobs".into(), &mut requests, &mut net);
        assert_eq!((groups.status()[0].waiting, net.cx.counters.lost_with_member), (2, 0));
        groups.leave_groups(ClientId(2), &mut requests, &mut net);
        assert_eq!(net.cx.counters.lost_with_member, 1);
    }
}
