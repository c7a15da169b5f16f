//! The clients' use of durable subscriptions: attaching, acknowledging and deleting.
//!
//! After a reconnect, a client attaches again and repeats the deletions that it could not complete.

use crate::oracle::durable::{Attempt, Place};
use crate::oracle::shared::InHand;
use crate::world::clients::Answer;
use crate::{Ticket, World};
use enroute_broker::{
    Attachment, ClientId, Command, CommandExt, Delivery, DurableCommand, FilterChange, Portion, Position, Refusal,
    RejectionKind, Reply, Time,
};
use enroute_filter::Filter;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The most unacknowledged events per consumer of a shared durable subscription.
const AT_ONCE: u16 = 3;

/// A client's state as a consumer of durable subscriptions.
#[derive(Debug, Default)]
pub(crate) struct Taking {
    /// The filter of each subscription, and whether it is shared. `None` marks a pending deletion.
    pub(crate) wishes: BTreeMap<Arc<str>, Option<(Filter, bool)>>,
    /// The ordering keys that it asks for, by subscription name.
    pub(crate) keys: BTreeMap<Arc<str>, Arc<str>>,
    /// The log positions that were delivered over the current connection.
    came: BTreeMap<Arc<str>, Vec<Position>>,
    /// The unacknowledged events of shared subscriptions on the current connection.
    pub(crate) in_hand: InHand,
}

/// A request about a durable subscription that awaits its reply.
#[derive(Clone, Debug)]
pub(crate) enum About {
    /// An attachment with this filter.
    Force(Place, Filter),
    /// A filter change. The number counts the changes of the filter, including this one.
    Changed(Place, Filter, usize),
    /// The creation of a subscription that starts with the oldest event. Its broker knew these sources at the request.
    Created { place: Place, filter: Filter, client: usize, sources: BTreeSet<usize> },
    /// A cumulative acknowledgement.
    Acknowledged(Place, Position),
    /// A deletion.
    End(Place),
    /// The acknowledgement of one event of a shared subscription.
    Done(Place, Position),
    /// A nack of one event of a shared subscription.
    Refused(Place),
}

impl About {
    /// Whether the broker replies even after the client has disconnected.
    pub(crate) fn is_answered_anyway(&self) -> bool {
        !matches!(self, About::Force(..) | About::Changed(..) | About::Created { .. })
    }

    /// The subscription that the request is about.
    pub(crate) fn place(&self) -> &Place {
        match self {
            About::Force(place, _)
            | About::Changed(place, ..)
            | About::Created { place, .. }
            | About::Acknowledged(place, _)
            | About::End(place)
            | About::Done(place, _)
            | About::Refused(place) => place,
        }
    }

    /// The broker that received the request.
    pub(crate) fn host(&self) -> usize {
        self.place().0
    }
}

impl World {
    /// Attaches a client to a durable subscription, exclusively or shared, and creates it if needed. Returns `None`
    /// while the client is disconnected.
    pub fn subscribe_durably(&mut self, client: usize, name: &str, filter: Filter, shares: bool) -> Option<Ticket> {
        self.oracle.disturb();
        let place = self.clients.place_of(client, name);
        self.clients[client].taking.wishes.insert(place.1.clone(), Some((filter.clone(), shares)));
        let session = self.clients[client].session?;
        self.clients[client].taking.came.remove(name);
        let is_unchanged = self.oracle.gathered.confirmed_filter(&place) == Some(&filter);
        self.oracle.gathered.take(&place, self.net.is_leaf(place.0), client, session.0, &filter, shares);
        let shared = shares.then_some(Portion { at_once: AT_ONCE, within: None });
        let (name, answer) = (place.1.clone(), Answer::Durable(About::Force(place, filter.clone())));
        let key = self.clients[client].taking.keys.get(&name).filter(|_| shares).cloned();
        if is_unchanged && key.is_none() {
            return self.ask(client, answer, Command::SubscribeDurably { name, filter, shared });
        }
        let mut attachment = Attachment::default();
        attachment.key = key;
        (attachment.filter, attachment.shared, attachment.change) = (Some(filter), shared, FilterChange::Force);
        self.ask_ext(client, answer, CommandExt::Durable { name, command: DurableCommand::Attach(attachment) })
    }

    /// Acknowledges the events that were delivered over the current connection, except for the last `but` of them.
    pub fn acknowledge(&mut self, client: usize, name: &str, but: usize) -> Option<Ticket> {
        let came = self.clients[client].taking.came.get(name)?;
        let upto = *came.get(came.len().checked_sub(1 + but)?)?;
        let place = self.clients.place_of(client, name);
        if self.oracle.gathered.is_taken_by(&place, self.clients[client].session?.0) {
            self.oracle.gathered.acknowledge(&place, upto);
        }
        let command = Command::Acknowledge { name: place.1.clone(), upto };
        self.ask(client, Answer::Durable(About::Acknowledged(place, upto)), command)
    }

    /// Deletes a durable subscription, even if it has consumers. Returns `None` while the client is disconnected.
    pub fn forget(&mut self, client: usize, name: &str) -> Option<Ticket> {
        self.oracle.disturb();
        let place = self.clients.place_of(client, name);
        if self.clients[client].session.is_none() {
            self.clients[client].taking.wishes.insert(place.1, None);
            return None;
        }
        for other in self.clients.iter_mut().filter(|other| other.host == place.0) {
            other.taking.wishes.remove(name);
        }
        self.clients[client].taking.wishes.insert(place.1.clone(), None);
        self.oracle.gathered.forget(&place);
        self.ask(client, Answer::Durable(About::End(place.clone())), Command::Forget { name: place.1 })
    }

    /// Deletes all durable subscriptions.
    pub fn forget_all(&mut self) {
        let standing = self.oracle.gathered.standing();
        let standing: Vec<(usize, Arc<str>)> = standing.map(|((_, name), client, _)| (client, name.clone())).collect();
        for (client, name) in standing {
            self.forget(client, &name);
        }
    }

    /// Looks up the home of a durable subscription among the other brokers.
    pub fn find_durable(&mut self, client: usize, name: &str) -> Option<Ticket> {
        let name: Arc<str> = name.into();
        let answer = Answer::Home { client, name: name.clone(), calm_at: self.oracle.calm.then_some(self.now) };
        self.ask(client, answer, Command::FindDurable { name })
    }

    /// Checks the result of a lookup. It must be correct if the network had converged.
    pub(crate) fn on_home(&mut self, client: usize, name: &Arc<str>, calm_at: Option<Time>, reply: &Reply) {
        let host = self.clients[client].host;
        let places = self.oracle.gathered.standing().filter(|((_, known), ..)| known == name);
        let places: Vec<usize> = places.map(|((at, _), ..)| *at).collect();
        let is_own = self.net.is_leaf(host) || places.contains(&host);
        let parts = self.net.whole_graph().parts();
        let others = places.into_iter().filter(|&at| !is_own && !self.net.is_leaf(at) && parts[at] == parts[host]);
        let others: BTreeSet<&str> = others.map(|at| &*self.hosts[at].name).collect();
        let said = match reply {
            Reply::Home(home) => home.iter().map(|home| &*home.peer_id).collect(),
            Reply::Refused(Refusal::SeveralHomes { brokers, .. }) => brokers.iter().map(|broker| &**broker).collect(),
            _ => vec!["an unexpected reply"],
        };
        let said: BTreeSet<&str> = said.into_iter().collect();
        // If the subscription does not exist, concurrent lookups all name one broker at which to create it.
        let is_first = others.is_empty() && said.len() == 1;
        // On slow links, the lookup times out before the last replies arrive.
        let is_late = calm_at.is_some_and(|at| self.now.since(at) >= Duration::from_secs(2));
        let is_part = is_late && !said.is_empty() && said.is_subset(&others);
        if calm_at.is_some() && self.oracle.calm && !is_first && !is_part && said != others {
            let complaint =
                format!("the lookup of {name} returned the homes {said:?} to client {client} instead of {others:?}");
            self.complain(complaint);
        }
    }

    /// Resumes the durable subscriptions of a client that has connected.
    pub(crate) fn take_again(&mut self, client: usize) {
        for (name, filter) in self.clients[client].taking.wishes.clone() {
            match filter {
                Some((filter, shares)) => self.subscribe_durably(client, &name, filter, shares),
                None => self.forget(client, &name),
            };
        }
    }

    /// Detaches a client whose connection has ended.
    pub(crate) fn stop_taking(&mut self, client: usize, session: ClientId) {
        self.clients[client].taking.came.clear();
        self.clients[client].taking.in_hand.clear();
        self.oracle.gathered.session_ends(session.0);
    }

    /// Handles a delivery from a durable subscription.
    pub(crate) fn on_durable_delivery(&mut self, session: ClientId, attempt: Attempt, delivery: &Delivery) {
        let Some(client) = self.clients.of(session) else {
            return self.complain(format!("a durable event was delivered to the closed connection {session:?}"));
        };
        for name in delivery.subscriptions.iter() {
            let place = self.clients.place_of(client, name);
            // With a failed disk, a requested takeover cannot complete, so the previous consumer still receives events.
            if self.hosts[place.0].disk.has_failed() && !self.oracle.gathered.is_taken_by(&place, session.0) {
                continue;
            }
            self.oracle.gathered_for(&place, session, attempt, delivery);
            if self.oracle.gathered.tasks(&place).is_some() {
                self.check_key_order(client, &place, attempt.at, delivery);
                self.on_task(client, session, &place, attempt);
            } else {
                self.clients[client].taking.came.entry(name.clone()).or_default().push(attempt.at);
            }
        }
    }

    /// Checks that a detached consumer was really replaced, or that its subscription was deleted.
    pub(crate) fn on_taken_over(&mut self, session: ClientId, name: &Arc<str>) {
        let place = self.clients.of(session).map(|client| self.clients.place_of(client, name));
        if place.is_none_or(|place| self.oracle.gathered.is_taken_by(&place, session.0)) {
            self.complain(format!(
                "connection {session:?} was detached from {name} although no other consumer took over"
            ));
        }
    }

    pub(crate) fn on_durable_reply(&mut self, session: ClientId, about: &About, reply: &Reply) {
        let moment = self.oracle.book.moment();
        match (about, reply) {
            (About::Force(place, filter), Reply::InForce { .. } | Reply::Partial { .. }) => {
                self.oracle.gathered.answered(place, session.0, filter, moment);
            }
            (About::Changed(place, filter, changes), Reply::InForce { .. } | Reply::Partial { .. }) => {
                self.oracle.gathered.filter_is_active(place, filter, *changes, moment);
            }
            (About::Created { place, filter, client, sources }, Reply::InForce { .. } | Reply::Partial { .. }) => {
                self.oracle.gathered.starts_with_oldest(place, filter, sources, moment);
                let (client, place) = (*client, place.clone());
                self.later(Duration::ZERO, Box::new(move |world| world.attach_creator(client, &place)));
            }
            // Another client has created it while the broker searched its log.
            (About::Created { .. }, Reply::Refused(refusal))
                if refusal.rejection().is_some_and(|rejection| rejection.kind == RejectionKind::AlreadyExists) => {}
            (About::Changed(..), Reply::Refused(refusal))
                if refusal.rejection().is_some_and(|rejection| rejection.kind == RejectionKind::FilterChange) => {}
            (About::Done(place, at), Reply::Stored) => self.on_task_stored(place, *at),
            (About::Refused(_), Reply::Stored) => {}
            (about, Reply::Refused(Refusal::StorageFailed { .. })) if self.hosts[about.host()].disk.has_failed() => {}
            (About::Acknowledged(place, upto), Reply::Stored) => {
                self.oracle.gathered.acknowledged(place, *upto, moment)
            }
            (
                About::Acknowledged(place, _) | About::Done(place, _) | About::Refused(place),
                Reply::Refused(Refusal::TakenOver { .. } | Refusal::UnknownName { .. }),
            ) if !self.oracle.gathered.is_taken_by(place, session.0) => {}
            (About::End(place @ (host, name)), Reply::Stored | Reply::Refused(Refusal::UnknownName { .. })) => {
                self.oracle.gathered.forgotten(place);
                for client in self.clients.iter_mut().filter(|client| client.host == *host) {
                    if client.taking.wishes.get(name) == Some(&None) {
                        client.taking.wishes.remove(name);
                    }
                }
            }
            _ => self.complain(format!("an unexpected reply: {about:?}, {reply:?}")),
        }
    }
}
