//! Members of queue groups, which join, process events and leave. A client rejoins after a reconnect.

use crate::world::Happening;
use crate::world::clients::Answer;
use crate::{Ticket, World};
use enroute_broker::{ClientId, Command, Delivery, Position, Sharing};
use enroute_filter::{Event, Filter, Limits};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The most unacknowledged events per member.
const AT_ONCE: u16 = 2;

/// A client's state as a member of groups.
#[derive(Debug, Default)]
pub(crate) struct Memberships {
    /// The filter and the ordering key for each group.
    pub(crate) wishes: BTreeMap<Arc<str>, (Filter, Option<Arc<str>>)>,
    /// The unacknowledged events of the current connection, with their publication numbers.
    in_hand: VecDeque<(Arc<str>, Position, Option<usize>)>,
}

impl World {
    /// Adds a client to a group, or changes its filter. Returns `None` while the client is disconnected.
    pub fn join(&mut self, client: usize, group: &str, filter: Filter, by: Option<&str>) -> Option<Ticket> {
        self.oracle.disturb();
        let (name, by): (Arc<str>, Option<Arc<str>>) = (group.into(), by.map(Into::into));
        self.clients[client].memberships.wishes.insert(name.clone(), (filter.clone(), by.clone()));
        self.clients[client].session?;
        self.oracle.sharing.join(&(client, name.clone()), &filter);
        let sharing = Sharing { at_once: AT_ONCE, by };
        self.ask(client, Answer::Member((client, name.clone())), Command::Join { name, filter, sharing })
    }

    /// Removes a client from a group, if it is a member. It acknowledges its oldest event and leaves the rest to other
    /// members.
    pub fn leave(&mut self, client: usize, group: &str) -> Option<Ticket> {
        self.oracle.disturb();
        let (name, _) = self.clients[client].memberships.wishes.remove_entry(group)?;
        self.clients[client].session?;
        let in_hand = std::mem::take(&mut self.clients[client].memberships.in_hand);
        let (of_group, others): (VecDeque<_>, _) = in_hand.into_iter().partition(|(group, ..)| *group == name);
        self.clients[client].memberships.in_hand = others;
        for (place, (name, upto, number)) in of_group.into_iter().enumerate() {
            match place {
                0 => drop(self.ask(client, Answer::Done, Command::Acknowledge { name, upto })),
                _ => self.oracle.sharing.not_taken(number, &name),
            }
        }
        self.oracle.sharing.leave(&(client, name.clone()));
        self.ask(client, Answer::Done, Command::Unsubscribe { name })
    }

    /// Removes all clients from all groups.
    pub fn leave_all(&mut self) {
        for client in 0..self.clients.len() {
            for group in self.clients[client].memberships.wishes.clone().keys() {
                self.leave(client, group);
            }
        }
    }

    /// Rejoins the groups of a client that has connected.
    pub(crate) fn join_again(&mut self, client: usize) {
        for (name, (filter, by)) in self.clients[client].memberships.wishes.clone() {
            self.join(client, &name, filter, by.as_deref());
        }
    }

    /// Ends the memberships of a client whose connection has ended.
    pub(crate) fn stop_sharing(&mut self, client: usize) {
        self.clients[client].memberships.in_hand.clear();
        for group in self.clients[client].memberships.wishes.keys() {
            self.oracle.sharing.leave(&(client, group.clone()));
        }
    }

    /// Handles a delivery to a member, which acknowledges it a few milliseconds later.
    pub(crate) fn on_share(&mut self, session: ClientId, group: &Arc<str>, at: Position, delivery: &Delivery) {
        let Some(client) = self.clients.of(session) else {
            return self.complain(format!("a group event was delivered to the closed connection {session:?}"));
        };
        let event = Event::from_bytes(delivery.event.clone(), &Limits::default());
        let number = event.ok().and_then(|event| self.oracle.shared_with(&(client, group.clone()), delivery, &event));
        if !self.clients[client].memberships.wishes.contains_key(group) {
            // The client has asked to leave, so the event goes to another member.
            return self.oracle.sharing.not_taken(number, group);
        }
        self.hear_question(session, delivery);
        self.clients[client].memberships.in_hand.push_back((group.clone(), at, number));
        let work = Duration::from_millis(1 + at.number % 16);
        self.schedule(self.now + work, Happening::Done { client, session });
    }

    /// Acknowledges a member's oldest event.
    pub(crate) fn on_done(&mut self, client: usize, session: ClientId) {
        if self.clients[client].session == Some(session)
            && let Some((name, upto, _)) = self.clients[client].memberships.in_hand.pop_front()
        {
            self.ask(client, Answer::Done, Command::Acknowledge { name, upto });
        }
    }
}
