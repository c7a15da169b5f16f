//! The administration of durable subscriptions, and the oracle's rules for it.
//!
//! - A broker refuses a filter that would discard a waiting event, and accepts one that covers the current filter.
//! - After a purge, no event that was in the log is delivered, and every later event is.
//! - A subscription that starts with the oldest event gets every retained event of every source, including those that
//!   are unreachable or unknown at its creation.

use crate::oracle::durable::DurableId;
use crate::world::clients::PendingRequest;
use crate::world::clients::consumer::DurableRequest;
use crate::{Ticket, World};
use enroute_covering::filter_covers;
use enroute_filter::Filter;
use enroute_types::{Command, DurableCommand, DurableOptions, FilterChange, StartPosition};

impl World {
    pub(super) fn administer(
        &mut self,
        client: usize,
        request: DurableRequest,
        command: DurableCommand,
    ) -> Option<Ticket> {
        self.oracle.disturb();
        let name = request.place().1.clone();
        self.ask_alone(client, PendingRequest::Durable(request), Command::Durable { name, command })
    }

    /// Asks for a new filter without forcing it.
    pub(crate) fn change_filter(&mut self, client: usize, name: &str, filter: Filter) {
        let (place, durable) = (self.clients.durable_id(client, name), &self.oracle.durable);
        let Some(current) = durable.confirmed_filter(&place).filter(|current| **current != filter) else { return };
        if self.clients.seeks.contains_key(&place) {
            return;
        }
        let is_wider = filter_covers(&filter, current);
        let discarded = durable.discarded_by(&place, &filter, &self.oracle.reliable, self.log(place.0));
        let request = DurableRequest::Changed(place.clone(), filter.clone(), durable.filter_changes(&place) + 1);
        let (options, change) = (DurableOptions::default(), FilterChange::Safe);
        let command = DurableCommand::Update { filter: Some(filter.clone()), options, change };
        let host = place.0;
        // A broker decides immediately, but its reply may wait for the log.
        let Some(core) = self.administer(client, request, command).and(self.hosts[host].core.as_mut()) else { return };
        let subscriptions = core.brief_status().durable.subscriptions;
        if !subscriptions.iter().any(|it| it.name == name && it.filter == filter.to_string()) {
            if is_wider && !self.hosts[host].disk.has_failed() {
                self.complain(format!("a wider filter was refused for {name} at broker {host}"));
            }
            return;
        }
        if let Some(number) = discarded {
            self.complain(format!("a filter change discarded waiting publication {number} of {name} at broker {host}"));
        }
        self.oracle.durable.change_filter(&place, &filter);
        for client in self.clients.iter_mut().filter(|client| client.host == host) {
            if let Some(Some((wanted, _))) = client.consumer.wanted.get_mut(name) {
                wanted.clone_from(&filter);
            }
        }
    }

    /// Discards the backlog of a subscription.
    pub(crate) fn purge(&mut self, client: usize, name: &str) {
        let place = self.clients.durable_id(client, name);
        let is_stable =
            self.oracle.durable.confirmed_filter(&place).is_some() && !self.clients.seeks.contains_key(&place);
        if self.clients[client].session.is_none() || !is_stable {
            return;
        }
        let stored = self.hosts[place.0].disk.log.stored();
        self.oracle.durable.purge(&place, &self.oracle.reliable);
        self.administer(client, DurableRequest::Acknowledged(place, stored), DurableCommand::Purge);
    }

    /// Creates a subscription that starts with the oldest retained event, unless the name is in use.
    pub(crate) fn create_from_start(&mut self, client: usize, name: &str, filter: Filter) {
        let place = self.clients.durable_id(client, name);
        let mut local = self.clients.iter().filter(|other| other.host == place.0);
        let is_in_use =
            local.any(|it| it.consumer.wanted.contains_key(name)) || self.clients.seeks.contains_key(&place);
        if self.clients[client].session.is_none() || is_in_use {
            return;
        }
        self.clients[client].consumer.wanted.insert(place.1.clone(), Some((filter.clone(), false)));
        self.oracle.durable.adopt(&place, self.net.is_leaf(place.0), client, &filter);
        let (start, options) = (StartPosition::Start, DurableOptions::default());
        let request = DurableRequest::Created { place, filter: filter.clone(), client };
        self.administer(client, request, DurableCommand::Create { filter, start, options });
    }

    /// Attaches a client to a subscription that it has asked for, unless that was deleted meanwhile.
    pub(crate) fn attach_if_wanted(&mut self, client: usize, place: &DurableId) {
        if let Some(Some((filter, shares))) = self.clients[client].consumer.wanted.get(&place.1).cloned() {
            self.subscribe_durably(client, &place.1, filter, shares);
        }
    }

    /// Attaches a client to a shared subscription with an ordering key.
    pub(crate) fn consume_by_key(&mut self, client: usize, name: &str, filter: Filter, key: &str) {
        self.clients[client].consumer.keys.insert(name.into(), key.into());
        self.subscribe_durably(client, name, filter, true);
    }
}
