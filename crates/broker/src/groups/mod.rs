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
//! - [`group`] chooses among the members at one broker, where the clients with equal filters form [`pools`].
//! - To its parent, a leaf broker counts as the members at and below it. Events that are published at or below a leaf
//!   go upstream, and the core assigns them.

mod chooser;
mod group;
mod hashing;
mod keyed;
mod members;
mod pools;
mod queues;
mod rights;

use crate::common::{Batch, Expense, FilterIndex};
use crate::overlay::interest::Network;
use crate::requests::Requests;
use crate::{Changes, ClientId, GroupStatus, LinkId};
use chooser::RemoteMembers;
use enroute_filter::{Event, Filter};
use group::Group;
use keyed::Keyed;
use pools::PoolId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A local recipient of a group's assignments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Consumer {
    Client(ClientId),
    /// The leaf broker on a link, on behalf of the members at and below it.
    Leaf(LinkId),
}

/// The members that a filter in the index stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    Pool(PoolId),
    Leaf(LinkId),
}

/// Identifies a filter by its group, its target and its id. The only filter of a pool has the id 0.
type FilterKey = (Arc<str>, Target, u64);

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

    pub(crate) fn most_expensive(&self, includes_leaves: bool) -> Option<Expense<'_>> {
        let mut is_at_leaf = false;
        let expense = self.index.most_expensive(|(group, target, _)| {
            is_at_leaf = matches!(target, Target::Leaf(_));
            format!("a member of the queue group '{group}'")
        });
        expense.filter(|_| includes_leaves || !is_at_leaf)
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
    use crate::{Config, MemberOptions, RequestId};

    /// A group of two members with room for one event each, after three events.
    fn busy_group() -> (Groups, Requests, Network) {
        let (mut groups, mut requests) = (Groups::default(), Requests::default());
        let mut net = Network::for_test("here", Config::default());
        for client in [ClientId(1), ClientId(2)] {
            let sharing = MemberOptions { at_once: 1, by: None };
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
    fn clients_with_equal_filters_share_an_entry_and_are_chosen_as_if_each_had_its_own() {
        struct Model {
            least: i64,
            room: usize,
            served: u64,
            held: Vec<u64>,
        }
        let (mut groups, mut requests) = (Groups::default(), Requests::default());
        let mut net = Network::for_test("here", Config::default());
        let random = &mut enroute_testkit::Random(enroute_testkit::seed(1));
        let name: Arc<str> = "jobs".into();
        let mut models: BTreeMap<u64, Model> = BTreeMap::new();
        for _ in 0..5_000 {
            let client = ClientId(random.below(20));
            let n = random.below(3) as i64;
            match random.below(16) {
                0 => {
                    groups.leave_groups(&[client], &mut requests, &mut net);
                    models.remove(&client.0);
                }
                1..3 => {
                    let room = 1 + random.below(3) as usize;
                    let filter = Filter::parse(&format!("n >= {n}")).expect("a filter");
                    let sharing = MemberOptions { at_once: room as _, by: None };
                    groups.on_join((client, RequestId(1)), &name, filter, sharing, &mut requests, &mut net);
                    let lowest = models.values().map(|it| it.served).min().unwrap_or(0);
                    let (served, held) =
                        models.remove(&client.0).map_or((lowest, Vec::new()), |it| (it.served, it.held));
                    models.insert(client.0, Model { least: n, room, served, held });
                }
                3..10 => {
                    let Some(done) = models.get_mut(&client.0).and_then(|it| it.held.pop()) else { continue };
                    groups.acknowledge_assignment(client, &name, net.cx.own_position(done), &mut requests, &mut net);
                }
                _ => {
                    let event = Event::builder().attribute("n", n).build().expect("an event");
                    assert!(groups.index.matches(&event).len() <= 3);
                    let ready = models.iter_mut().filter(|(_, it)| it.least <= n && it.held.len() < it.room);
                    let Some((expected, model)) = ready.min_by_key(|(_, it)| it.served) else { continue };
                    let id = net.cx.next_event_id();
                    net.cx.out.clear();
                    groups.assign(id, &event, &mut requests, &mut net);
                    assert_eq!(deliveries(&net), [(*expected, id.sequence)]);
                    model.served += 1;
                    model.held.push(groups.deliveries);
                }
            }
        }
        groups.leave_groups(&Vec::from_iter((0..20).map(ClientId)), &mut requests, &mut net);
        assert!(groups.deliveries > 1_000 && groups.index.is_empty() && groups.local.is_empty());
    }

    #[test]
    fn a_key_belongs_to_the_client_with_the_highest_score_in_any_pool() {
        let (mut groups, mut requests) = (Groups::default(), Requests::default());
        let mut net = Network::for_test("here", Config::default());
        for client in 0..30 {
            let filter = Filter::parse(&format!("n >= -{}", client % 3)).expect("a filter");
            let sharing = MemberOptions { at_once: 100, by: Some("n".into()) };
            groups.on_join((ClientId(client), RequestId(1)), &"jobs".into(), filter, sharing, &mut requests, &mut net);
        }
        for n in 0..100 {
            let event = Event::builder().attribute("n", n).build().expect("an event");
            groups.assign(net.cx.next_event_id(), &event, &mut requests, &mut net);
            let owner = (0..30).max_by_key(|client| hashing::highest_score(hashing::hash_key(&event, "n"), *client, 1));
            assert_eq!(deliveries(&net).pop().map(|(client, _)| client), owner);
        }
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
        groups.leave_groups(&[ClientId(2)], &mut requests, &mut net);
        assert_eq!(net.cx.counters.lost_with_member, 1);
    }
}
