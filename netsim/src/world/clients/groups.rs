//! Members of queue groups, which join, process events and leave. A client rejoins after a reconnect.

use crate::world::SimEvent;
use crate::world::clients::PendingRequest;
use crate::{Ticket, World};
use enroute_filter::{Event, Filter, Limits};
use enroute_types::{ClientId, Command, Delivery, MemberOptions, Position};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The most unacknowledged events per member, unless consumers are prompt.
const MAX_IN_FLIGHT: u16 = 2;

/// A client's state as a member of groups.
#[derive(Debug, Default)]
pub(crate) struct Memberships {
    /// The filter and the ordering key for each group.
    pub(crate) wanted: BTreeMap<Arc<str>, (Filter, Option<Arc<str>>)>,
    /// The unacknowledged events of the current connection, with their publication numbers.
    in_flight: VecDeque<(Arc<str>, Position, Option<usize>)>,
}

impl World {
    /// Adds a client to a group, or changes its filter. Returns `None` while the client is disconnected.
    pub fn join(&mut self, client: usize, group: &str, filter: Filter, by: Option<&str>) -> Option<Ticket> {
        self.oracle.disturb();
        let (name, by): (Arc<str>, Option<Arc<str>>) = (group.into(), by.map(Into::into));
        self.clients[client].memberships.wanted.insert(name.clone(), (filter.clone(), by.clone()));
        self.clients[client].session?;
        self.oracle.groups.join(&(client, name.clone()), &filter);
        let at_once = if self.has_prompt_consumers() { MemberOptions::default().at_once } else { MAX_IN_FLIGHT };
        let sharing = MemberOptions { at_once, by };
        self.ask(client, PendingRequest::Member((client, name.clone())), Command::Join { name, filter, sharing })
    }

    /// Removes a client from a group, if it is a member. It acknowledges its oldest event and leaves the rest to other
    /// members.
    pub fn leave(&mut self, client: usize, group: &str) -> Option<Ticket> {
        self.oracle.disturb();
        let (name, _) = self.clients[client].memberships.wanted.remove_entry(group)?;
        self.clients[client].session?;
        let in_flight = std::mem::take(&mut self.clients[client].memberships.in_flight);
        let (of_group, others): (VecDeque<_>, _) = in_flight.into_iter().partition(|(group, ..)| *group == name);
        self.clients[client].memberships.in_flight = others;
        for (place, (name, upto, number)) in of_group.into_iter().enumerate() {
            match place {
                0 => drop(self.ask(client, PendingRequest::Done, Command::Acknowledge { name, upto })),
                _ => self.oracle.groups.released(number, &name),
            }
        }
        self.oracle.groups.leave(&(client, name.clone()));
        self.ask(client, PendingRequest::Done, Command::Unsubscribe { name })
    }

    /// Removes all clients from all groups.
    pub fn leave_all(&mut self) {
        for client in 0..self.clients.len() {
            for group in self.clients[client].memberships.wanted.clone().keys() {
                self.leave(client, group);
            }
        }
    }

    /// Rejoins the groups of a client that has connected.
    pub(crate) fn rejoin(&mut self, client: usize) {
        for (name, (filter, by)) in self.clients[client].memberships.wanted.clone() {
            self.join(client, &name, filter, by.as_deref());
        }
    }

    /// Ends the memberships of a client whose connection has ended.
    pub(crate) fn end_memberships(&mut self, client: usize) {
        self.clients[client].memberships.in_flight.clear();
        for group in self.clients[client].memberships.wanted.keys() {
            self.oracle.groups.leave(&(client, group.clone()));
        }
    }

    /// Handles a delivery to a member, which acknowledges it a few milliseconds later unless it is prompt.
    pub(crate) fn on_group_delivery(&mut self, session: ClientId, group: &Arc<str>, at: Position, delivery: &Delivery) {
        let Some(client) = self.clients.of(session) else {
            return self.complain(format!("a group event was delivered to the closed connection {session:?}"));
        };
        let event = Event::from_bytes(delivery.event.clone(), &Limits::default());
        let number =
            event.ok().and_then(|event| self.oracle.delivered_to_group(&(client, group.clone()), delivery, &event));
        if !self.clients[client].memberships.wanted.contains_key(group) {
            // The client has asked to leave, so the event goes to another member.
            return self.oracle.groups.released(number, group);
        }
        self.on_request_delivered(session, delivery);
        self.clients[client].memberships.in_flight.push_back((group.clone(), at, number));
        let work = Duration::from_millis(if self.has_prompt_consumers() { 0 } else { 1 + at.number % 16 });
        self.schedule(self.now + work, SimEvent::MemberDone { client, session });
    }

    /// Acknowledges a member's oldest event.
    pub(crate) fn on_member_done(&mut self, client: usize, session: ClientId) {
        if self.clients[client].session == Some(session)
            && let Some((name, upto, _)) = self.clients[client].memberships.in_flight.pop_front()
        {
            self.ask(client, PendingRequest::Done, Command::Acknowledge { name, upto });
        }
    }
}
