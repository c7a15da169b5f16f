//! Clients that stop reading. A full queue drops its oldest delivery, and gives durable events back to the broker.

use crate::World;
use enroute_broker::Input;
use enroute_broker::output::Output;
use enroute_types::{BrokerId, ClientId, Delivery, EventId, MatchedSubscriptions, Time};
use std::collections::BTreeSet;
use std::time::Duration;

/// The time that a report of a queue takes to reach the core.
const REPORT_TIME: Duration = Duration::from_millis(2);

/// The queue of one client.
#[derive(Default)]
pub(crate) struct Queue {
    stalled_until: Time,
    /// The deliveries that still fit during that stall.
    room: usize,
    /// The durable deliveries of the current connection that the core has yet to get back.
    postponed: Vec<(EventId, Time)>,
    /// The sources of which that connection has had any.
    postponed_sources: BTreeSet<BrokerId>,
    /// Whether the request for the next postponed events is scheduled.
    will_ask: bool,
    /// The deliveries that it has dropped.
    pub(crate) dropped: u64,
}

impl Queue {
    /// Receives a delivery.
    pub(crate) fn push(&mut self, now: Time) {
        self.dropped += u64::from(self.is_full(now));
        self.room = self.room.saturating_sub(1);
    }

    fn is_full(&self, now: Time) -> bool {
        now < self.stalled_until && self.room == 0
    }

    pub(super) fn end_stall(&mut self) {
        self.stalled_until = Time::default();
    }

    pub(super) fn reconnect(&mut self) {
        self.postponed.clear();
        self.postponed_sources.clear();
        self.will_ask = false;
    }
}

impl World {
    /// Makes a client stop reading for a while. Its queue holds `room` deliveries.
    pub fn stall_client(&mut self, client: usize, span: Duration, room: usize) {
        let queue = &mut self.clients[client].queue;
        queue.stalled_until = self.now + span;
        queue.room = room;
    }

    /// Whether a connection has had to get events of a source from its log.
    pub(crate) fn has_postponed(&self, session: ClientId, source: BrokerId) -> bool {
        self.clients.of(session).is_some_and(|it| self.clients[it].queue.postponed_sources.contains(&source))
    }

    /// Takes the durable deliveries of the clients with a full queue out of a broker's outputs.
    pub(crate) fn postpone_deliveries(&mut self, outputs: &mut [Output]) {
        for output in outputs {
            if let Output::FanOutWithAge { id, recipients, dated, .. } = output {
                recipients.retain(|(session, matched)| !self.postpone(*session, matched, (*id, *dated)));
            }
        }
    }

    fn postpone(&mut self, session: ClientId, matched: &MatchedSubscriptions, event: (EventId, Time)) -> bool {
        let Some(number) = self.clients.of(session) else { return false };
        let client = &mut self.clients[number];
        if client.queue.postponed.is_empty() && !client.queue.is_full(self.now) {
            return false;
        }
        if let MatchedSubscriptions::Handles(handles) = matched {
            client.handles.extend(handles.definitions.iter().cloned());
        }
        client.queue.postponed.push(event);
        client.queue.postponed_sources.insert(event.0.origin);
        if client.queue.postponed.len() == 1 {
            self.while_connected(number, REPORT_TIME, move |world, host| {
                let events = std::mem::take(&mut world.clients[number].queue.postponed);
                world.feed_alone(host, Input::Postponed { client: session, events });
                world.ask_when_reading(number);
            });
        }
        true
    }

    /// Handles a postponed event that the broker has read again.
    pub(crate) fn on_rewound(&mut self, host: usize, session: ClientId, delivery: Delivery) {
        self.oracle.history.count("postponed events delivered");
        if let Some(client) = self.clients.of(session) {
            // It needs no room in the queue.
            self.clients[client].queue.room += 1;
            self.ask_when_reading(client);
        }
        self.perform(host, Output::Deliver { client: session, delivery });
    }

    fn ask_when_reading(&mut self, number: usize) {
        let queue = &mut self.clients[number].queue;
        if std::mem::replace(&mut queue.will_ask, true) {
            return;
        }
        let wait = queue.stalled_until.since(self.now) + REPORT_TIME;
        self.while_connected(number, wait, move |world, host| {
            let client = &mut world.clients[number];
            client.queue.will_ask = false;
            match client.session.filter(|_| client.queue.stalled_until <= world.now) {
                Some(session) => world.feed_alone(host, Input::Reading(session)),
                None => world.ask_when_reading(number),
            }
        });
    }

    /// Runs an operation at a client's broker after some time, unless the client's connection has ended by then.
    fn while_connected(
        &mut self,
        number: usize,
        after: Duration,
        act: impl FnOnce(&mut World, usize) + Send + 'static,
    ) {
        let (host, session) = (self.clients[number].host, self.clients[number].session);
        let checked = move |world: &mut World| {
            if session.is_some() && world.clients[number].session == session {
                act(world, host);
            }
        };
        self.plan(after, Box::new(move |world| world.when_awake(host, checked)));
    }
}
