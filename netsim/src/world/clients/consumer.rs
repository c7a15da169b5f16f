//! The clients' use of durable subscriptions: attaching, acknowledging and deleting.
//!
//! After a reconnect, a client attaches again and repeats the deletions that it could not complete.

use crate::oracle::durable::seek::Seek;
use crate::oracle::durable::{Attempt, DurableId};
use crate::oracle::shared::InFlight;
use crate::world::clients::PendingRequest;
use crate::{Ticket, World};
use enroute_broker::{Input, is_window_full};
use enroute_filter::Filter;
use enroute_types::{
    Attachment, ClientId, Command, ConsumerLimits, Delivery, DurableCommand, FilterChange, Position, Refusal,
    RejectionKind, Reply, Time,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The most unacknowledged events per consumer of a shared durable subscription, unless consumers are prompt.
const MAX_IN_FLIGHT: u16 = 3;

/// A client's state as a consumer of durable subscriptions.
#[derive(Debug, Default)]
pub(crate) struct Consumer {
    /// The filter of each subscription, and whether it is shared. `None` marks a pending deletion.
    pub(crate) wanted: BTreeMap<Arc<str>, Option<(Filter, bool)>>,
    /// The ordering keys that it asks for, by subscription name.
    pub(crate) keys: BTreeMap<Arc<str>, Arc<str>>,
    /// The events of its own subscriptions that were delivered over the current connection.
    received: BTreeMap<Arc<str>, Received>,
    /// The unacknowledged events of shared subscriptions on the current connection.
    pub(crate) in_flight: InFlight,
}

/// The deliveries to the sole consumer of a subscription.
#[derive(Debug, Default)]
struct Received {
    /// The log position and the size of each.
    events: Vec<(Position, usize)>,
    /// The number of those that it has acknowledged.
    acknowledged: usize,
    unacknowledged_bytes: usize,
}

impl Received {
    fn is_window_full(&self) -> bool {
        is_window_full(self.events.len() - self.acknowledged, self.unacknowledged_bytes)
    }

    /// Marks all but the last events as acknowledged, and returns the position of the last marked one.
    fn acknowledge(&mut self, but: usize) -> Option<Position> {
        let count = self.events.len().checked_sub(but)?;
        let (upto, _) = *self.events[..count].last()?;
        let newly = self.events.get(self.acknowledged..count).unwrap_or_default();
        self.unacknowledged_bytes -= newly.iter().map(|(_, bytes)| bytes).sum::<usize>();
        self.acknowledged += newly.len();
        Some(upto)
    }
}

/// A request about a durable subscription that awaits its reply.
#[derive(Clone, Debug)]
pub(crate) enum DurableRequest {
    /// An attachment with this filter, after this many changes of the filter.
    Attach(DurableId, Filter, usize),
    /// A filter change. The number counts the changes of the filter, including this one.
    Changed(DurableId, Filter, usize),
    /// The creation of a subscription that starts with the oldest event.
    Created { place: DurableId, filter: Filter, client: usize },
    /// A cumulative acknowledgement.
    Acknowledged(DurableId, Position),
    /// A move to another position.
    Seek(DurableId, Seek),
    /// A deletion.
    End(DurableId),
    /// The acknowledgement of one event of a shared subscription.
    Done(DurableId, Position),
    /// A nack of one event of a shared subscription.
    Refused(DurableId),
}

impl DurableRequest {
    /// Whether the broker replies even after the client has disconnected.
    pub(crate) fn is_answered_after_disconnect(&self) -> bool {
        !matches!(self, DurableRequest::Attach(..) | DurableRequest::Changed(..) | DurableRequest::Created { .. })
    }

    /// The subscription that the request is about.
    pub(crate) fn place(&self) -> &DurableId {
        match self {
            DurableRequest::Attach(place, ..)
            | DurableRequest::Changed(place, ..)
            | DurableRequest::Created { place, .. }
            | DurableRequest::Acknowledged(place, _)
            | DurableRequest::Seek(place, _)
            | DurableRequest::End(place)
            | DurableRequest::Done(place, _)
            | DurableRequest::Refused(place) => place,
        }
    }

    /// The broker that received the request.
    pub(crate) fn host(&self) -> usize {
        self.place().0
    }
}

impl World {
    /// Attaches a client to a durable subscription, exclusively or shared, and creates it if needed. Returns `None`
    /// while the client is disconnected or the request has to wait, and attaches afterwards.
    pub fn subscribe_durably(&mut self, client: usize, name: &str, filter: Filter, shares: bool) -> Option<Ticket> {
        self.oracle.disturb();
        let place = self.clients.durable_id(client, name);
        self.clients[client].consumer.wanted.insert(place.1.clone(), Some((filter.clone(), shares)));
        let session = self.clients[client].session.filter(|_| !self.clients.seeks.contains_key(&place))?;
        if self.is_suspended(place.0) && self.oracle.durable.has_consumer(&place, session.0) {
            self.when_awake(place.0, move |world| world.repeat_attachment(client, session, &place));
            return None;
        }
        self.clients[client].consumer.received.remove(name);
        let is_unchanged = self.oracle.durable.confirmed_filter(&place) == Some(&filter);
        self.oracle.durable.attach(&place, self.net.is_leaf(place.0), client, session.0, &filter, shares);
        let at_once = if self.has_prompt_consumers() { ConsumerLimits::default().at_once } else { MAX_IN_FLIGHT };
        let shared = shares.then_some(ConsumerLimits { at_once, within: None });
        let (name, changes) = (place.1.clone(), self.oracle.durable.filter_changes(&place));
        let answer = PendingRequest::Durable(DurableRequest::Attach(place, filter.clone(), changes));
        let key = self.clients[client].consumer.keys.get(&name).filter(|_| shares).cloned();
        if is_unchanged && key.is_none() {
            return self.ask(client, answer, Command::SubscribeDurably { name, filter, shared });
        }
        let mut attachment = Attachment::default();
        attachment.key = key;
        attachment.filter = Some(filter);
        attachment.shared = shared;
        attachment.change = FilterChange::Force;
        self.ask_alone(client, answer, Command::Durable { name, command: DurableCommand::Attach(attachment) })
    }

    /// Attaches a consumer again whose broker has woken. The redeliveries that became due meanwhile belong to the
    /// earlier attachment, so they must reach the oracle before that ends.
    fn repeat_attachment(&mut self, client: usize, session: ClientId, (host, name): &DurableId) {
        self.feed(*host, Input::Timer);
        if self.clients[client].session == Some(session)
            && let Some(Some((filter, shares))) = self.clients[client].consumer.wanted.get(name).cloned()
        {
            self.subscribe_durably(client, name, filter, shares);
        }
    }

    /// Acknowledges the events that were delivered over the current connection, except for the last `but` of them.
    pub fn acknowledge(&mut self, client: usize, name: &str, but: usize) -> Option<Ticket> {
        let upto = self.clients[client].consumer.received.get_mut(name)?.acknowledge(but)?;
        let place = self.clients.durable_id(client, name);
        if self.oracle.durable.has_consumer(&place, self.clients[client].session?.0) {
            self.oracle.durable.acknowledge(&place, upto);
        }
        let command = Command::Acknowledge { name: place.1.clone(), upto };
        self.ask(client, PendingRequest::Durable(DurableRequest::Acknowledged(place, upto)), command)
    }

    /// Deletes a durable subscription, even if it has consumers. Returns `None` while the client is disconnected.
    pub fn forget(&mut self, client: usize, name: &str) -> Option<Ticket> {
        self.oracle.disturb();
        let place = self.clients.durable_id(client, name);
        if self.clients[client].session.is_none() {
            self.clients[client].consumer.wanted.insert(place.1, None);
            return None;
        }
        for other in self.clients.iter_mut().filter(|other| other.host == place.0) {
            other.consumer.wanted.remove(name);
        }
        self.clients[client].consumer.wanted.insert(place.1.clone(), None);
        self.oracle.durable.forget(&place);
        self.ask(client, PendingRequest::Durable(DurableRequest::End(place.clone())), Command::Forget { name: place.1 })
    }

    /// Deletes all durable subscriptions.
    pub fn forget_all(&mut self) {
        let current = self.oracle.durable.subscriptions();
        let current: Vec<(usize, Arc<str>)> = current.map(|((_, name), client, _)| (client, name.clone())).collect();
        for (client, name) in current {
            self.forget(client, &name);
        }
    }

    /// Looks up the home of a durable subscription among the other brokers.
    pub fn find_durable(&mut self, client: usize, name: &str) -> Option<Ticket> {
        let name: Arc<str> = name.into();
        let (calm_at, asked) = (self.oracle.calm.then_some(self.now), self.oracle.history.moment());
        let answer = PendingRequest::Home { client, name: name.clone(), calm_at, asked };
        self.ask(client, answer, Command::FindDurable { name })
    }

    /// Checks the result of a lookup. It must be correct if the network had converged.
    pub(crate) fn on_home(&mut self, client: usize, name: &Arc<str>, calm_at: Option<Time>, reply: &Reply) {
        let host = self.clients[client].host;
        let places = self.oracle.durable.subscriptions().filter(|((_, known), ..)| known == name);
        let places: Vec<usize> = places.map(|((at, _), ..)| *at).collect();
        let is_own = self.net.is_leaf(host) || places.contains(&host);
        let parts = self.net.graph_with_leaves().parts();
        let others = places.into_iter().filter(|&at| !is_own && !self.net.is_leaf(at) && parts[at] == parts[host]);
        let others: BTreeSet<&str> = others.map(|at| &*self.hosts[at].name).collect();
        let reported = match reply {
            Reply::Home(home) => home.iter().map(|home| &*home.peer_id).collect(),
            Reply::Refused(Refusal::SeveralHomes { brokers, .. }) => brokers.iter().map(|broker| &**broker).collect(),
            _ => vec!["an unexpected reply"],
        };
        let reported: BTreeSet<&str> = reported.into_iter().collect();
        // If the subscription does not exist, concurrent lookups all name one broker at which to create it.
        let is_first = others.is_empty() && reported.len() == 1;
        // On slow links, the lookup times out before the last replies arrive.
        let is_late = calm_at.is_some_and(|at| self.now.since(at) >= Duration::from_secs(2));
        let is_part = is_late && !reported.is_empty() && reported.is_subset(&others);
        if calm_at.is_some() && self.oracle.calm && !is_first && !is_part && reported != others {
            let complaint = format!(
                "the lookup of {name} returned the homes {reported:?} to client {client} instead of {others:?}"
            );
            self.complain(complaint);
        }
    }

    /// Resumes the durable subscriptions of a client that has connected.
    pub(crate) fn reattach(&mut self, client: usize) {
        for (name, filter) in self.clients[client].consumer.wanted.clone() {
            match filter {
                Some((filter, shares)) => self.subscribe_durably(client, &name, filter, shares),
                None => self.forget(client, &name),
            };
        }
    }

    /// Detaches a client whose connection has ended.
    pub(crate) fn detach(&mut self, client: usize, session: ClientId) {
        self.clients[client].consumer.received.clear();
        self.clients[client].consumer.in_flight.clear();
        self.oracle.durable.session_ends(session.0);
    }

    /// Handles a delivery from a durable subscription.
    pub(crate) fn on_durable_delivery(&mut self, session: ClientId, attempt: Attempt, delivery: &Delivery) {
        let Some(client) = self.clients.of(session) else {
            return self.complain(format!("a durable event was delivered to the closed connection {session:?}"));
        };
        for name in delivery.subscriptions.iter() {
            let place = self.clients.durable_id(client, name);
            // With a failed disk, a requested takeover cannot complete, so the previous consumer still receives events.
            if self.hosts[place.0].disk.has_failed() && !self.oracle.durable.has_consumer(&place, session.0) {
                continue;
            }
            self.oracle.delivered_durably(&place, session, attempt, delivery);
            if self.oracle.durable.shared(&place).is_some() {
                self.check_key_order(client, &place, attempt.at, delivery);
                self.on_shared_delivery(client, session, &place, attempt);
            } else {
                self.on_sole_delivery(client, name, attempt.at, delivery.event.len());
            }
        }
    }

    /// Records a delivery to a sole consumer, which acknowledges by itself only when its window is full.
    fn on_sole_delivery(&mut self, client: usize, name: &Arc<str>, at: Position, bytes: usize) {
        let received = self.clients[client].consumer.received.entry(name.clone()).or_default();
        received.events.push((at, bytes));
        received.unacknowledged_bytes += bytes;
        if received.is_window_full() {
            let name = name.clone();
            let acknowledge = move |world: &mut World| {
                if world.clients[client].consumer.received.get(&name).is_some_and(Received::is_window_full) {
                    world.acknowledge(client, &name, 0);
                }
            };
            // The broker's other outputs for this input come first.
            self.later(Duration::ZERO, Box::new(acknowledge));
        }
    }

    /// Whether shared consumers and the members of groups acknowledge each event immediately. A scenario that counts the
    /// bytes on the wire predicts a real network. Any other tests the brokers, with slow consumers that reject events.
    pub(crate) fn has_prompt_consumers(&self) -> bool {
        self.net.transport.compression.is_some()
    }

    /// Checks that a detached consumer was really replaced, or that its subscription was moved or deleted.
    pub(crate) fn on_taken_over(&mut self, session: ClientId, name: &Arc<str>) {
        let place = self.clients.of(session).map(|client| self.clients.durable_id(client, name));
        if let Some((client, place)) = self.clients.of(session).zip(place.as_ref())
            && self.clients.seeks.contains_key(place)
        {
            self.clients[client].consumer.received.remove(name);
            self.clients[client].consumer.in_flight.retain(|(other, _)| other != place);
            self.oracle.durable.detach(place, session.0);
        }
        if place.is_none_or(|place| self.oracle.durable.has_consumer(&place, session.0)) {
            self.complain(format!(
                "connection {session:?} was detached from {name} although no other consumer took over"
            ));
        }
    }

    pub(crate) fn on_durable_reply(&mut self, session: ClientId, request: &DurableRequest, reply: &Reply) {
        let moment = self.oracle.history.moment();
        self.oracle.uploads.note_reply(moment, self.now);
        match (request, reply) {
            (DurableRequest::Attach(place, filter, changes), Reply::InForce { .. } | Reply::Partial { .. }) => {
                self.oracle.durable.answered(place, session.0, filter, *changes, moment);
            }
            (DurableRequest::Changed(place, filter, changes), Reply::InForce { .. } | Reply::Partial { .. }) => {
                self.oracle.durable.filter_is_active(place, filter, *changes, moment);
            }
            (DurableRequest::Created { place, filter, client }, Reply::InForce { .. } | Reply::Partial { .. }) => {
                self.oracle.durable.starts_with_oldest(place, filter, moment);
                let (client, place) = (*client, place.clone());
                self.later(Duration::ZERO, Box::new(move |world| world.attach_if_wanted(client, &place)));
            }
            // Another client has created it while the broker searched its log.
            (DurableRequest::Created { .. }, Reply::Refused(refusal))
                if refusal.rejection().is_some_and(|rejection| rejection.kind == RejectionKind::AlreadyExists) => {}
            (DurableRequest::Changed(..), Reply::Refused(refusal))
                if refusal.rejection().is_some_and(|rejection| rejection.kind == RejectionKind::FilterChange) => {}
            (DurableRequest::Done(place, at), Reply::Stored) => self.on_shared_ack_stored(place, *at),
            (DurableRequest::Refused(_), Reply::Stored) => {}
            (request, Reply::Refused(Refusal::StorageFailed { .. }))
                if self.hosts[request.host()].disk.has_failed() =>
            {
                if let DurableRequest::Done(place, at) = request {
                    self.on_shared_ack_refused(place, *at);
                }
            }
            (DurableRequest::Seek(place, seek), reply) => self.on_seek_reply(place, seek, reply),
            (DurableRequest::Acknowledged(place, upto), Reply::Stored) => {
                self.oracle.durable.acknowledged(place, *upto, moment)
            }
            (
                DurableRequest::Acknowledged(place, _)
                | DurableRequest::Done(place, _)
                | DurableRequest::Refused(place),
                Reply::Refused(Refusal::TakenOver { .. } | Refusal::UnknownName { .. }),
            ) if !self.oracle.durable.has_consumer(place, session.0) => {}
            // The refusal has waited for a fence, while the consumer began to create the subscription again.
            (
                DurableRequest::Acknowledged(place, _)
                | DurableRequest::Done(place, _)
                | DurableRequest::Refused(place),
                Reply::Refused(Refusal::UnknownName { .. }),
            ) if self.hosts[place.0].is_replicated && self.oracle.durable.confirmed_at(place).is_none() => {}
            (
                DurableRequest::End(place @ (host, name)),
                Reply::Stored | Reply::Refused(Refusal::UnknownName { .. }),
            ) => {
                self.oracle.durable.forgotten(place);
                for client in self.clients.iter_mut().filter(|client| client.host == *host) {
                    if client.consumer.wanted.get(name) == Some(&None) {
                        client.consumer.wanted.remove(name);
                    }
                }
            }
            _ => self.complain(format!("an unexpected reply: {request:?}, {reply:?}")),
        }
    }
}
